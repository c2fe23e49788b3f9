/* The queue of callbacks for a host's thread: see node/callback_queue.h. Nobody holds its mutex
 * during a callback or a copy, so the event loop never waits for the host. */
#include "base/assert.h"
#include "base/mem.h"
#include "node/call.h"
#include "platform/clock.h"
#include "platform/race_detector.h"
#include "platform/wakeup.h"

#define MIB                    ((size_t)1024 * 1024)
#define RESULT_BYTES_FULL      (64 * MIB)  /* New calls are rejected above this. */
#define RESULT_BYTES_MAX       (256 * MIB) /* Large results are replaced by errors above this. */
#define BACKLOG_ENTRIES        8192        /* Per handle */
#define BACKLOG_BYTES          (4 * MIB)   /* Per handle */
#define BINDING_BACKLOG_FACTOR 8
#define CLOSE_POLL_US          1000
#define ENTRIES_PER_RUN_MAX    1024 /* So that the host's other events are handled too */

struct entry {
    struct myco_list link;
    struct node_handle *handle; /* The entry holds a reference to it and to its node. */
    const struct node_entry_kind *kind;
    size_t size;
    uint64_t arguments[]; /* Followed by the bytes that they point to */
};

struct myco_callback_queue {
    unsigned refcount;   /* Atomic; one for the host, and one per handle */
    unsigned call_count; /* Atomic; the calls whose completion has not been taken */
    unsigned fork_count_at_open;
    struct myco_os_wakeup wakeup; /* Set while there are entries */
    void (*wake)(void *data);     /* Replaces `wakeup` in the queue of a binding */
    void *wake_data;
    size_t result_bytes_max;
    bool has_node; /* Atomic; a node was opened with it */

    myco_mutex wake_mutex; /* Keeps the queue open during a wake-up without `mutex` */
    myco_mutex mutex;      /* Guards the following fields */
    myco_cond callback_ended;
    struct myco_list entries;
    size_t result_bytes; /* The size of the entries of calls */
    bool is_closed;      /* Also atomic */
    bool is_running;
    bool is_woken;                  /* The host knows that it must run the queue. */
    const struct myco *waking_node; /* It will run wake_after_batch(), or NULL */
    myco_thread running_thread;
    const struct node_handle *running_handle;
};

unsigned node_open_queue_count;
_Thread_local bool node_is_nested_call;
static _Thread_local struct myco_callback_queue *thread_queue;
/* Why `thread_queue` has its value: the host chose it, opened it or a node with it, is running it,
 * or has closed its queue. */
enum queue_choice { QUEUE_CHOSEN, QUEUE_OPENED, QUEUE_RUNNING, QUEUE_CLOSED };
static _Thread_local enum queue_choice thread_state;

static bool is_forked(const struct myco_callback_queue *queue)
{
    return queue->fork_count_at_open != node_fork_count;
}

/* Two plug-ins on one thread each open a queue and a node. Neither takes over the other's calls by
 * opening its queue, or sends them to the node's thread by closing it. */
static bool prefers_opening_queue(const struct myco *node)
{
    bool belongs_to_other_node = thread_queue
                                     ? __atomic_load_n(&thread_queue->has_node, __ATOMIC_RELAXED)
                                     : thread_state == QUEUE_CLOSED;
    return belongs_to_other_node && thread_state != QUEUE_CHOSEN && node->opening_queue &&
           myco_thread_is_current(node->opening_thread) &&
           !__atomic_load_n(&node->opening_queue->is_closed, __ATOMIC_RELAXED);
}

struct myco_callback_queue *node_find_thread_queue(const struct myco *node)
{
    struct myco_callback_queue *queue =
        prefers_opening_queue(node) ? node->opening_queue : thread_queue;
    return !queue || node_is_nested_call || node_is_forked(node) || node_on_loop(node) ? NULL
                                                                                       : queue;
}

void node_queue_add_node(struct myco_callback_queue *queue, struct myco *node)
{
    if (!queue || queue->wake || is_forked(queue)) return;
    __atomic_store_n(&queue->has_node, true, __ATOMIC_RELAXED);
    node->opening_queue = myco__queue_ref(queue);
    node->opening_thread = myco_thread_self();
    if (thread_state == QUEUE_CHOSEN) thread_state = QUEUE_OPENED;
}

bool node_queue_is_for_binding(const struct myco_callback_queue *queue)
{
    return queue && queue->wake;
}

struct myco_callback_queue *myco__queue_ref(struct myco_callback_queue *queue)
{
    if (queue) __atomic_add_fetch(&queue->refcount, 1, __ATOMIC_RELAXED);
    return queue;
}

void myco__queue_unref(struct myco_callback_queue *queue)
{
    if (!queue || !MYCO_DROP_REFERENCE(&queue->refcount)) return;
    myco_cond_destroy(&queue->callback_ended);
    myco_mutex_destroy(&queue->mutex);
    myco_mutex_destroy(&queue->wake_mutex);
    myco_free(queue);
}

/* ── Limits ── */

static bool results_exceed(struct myco_callback_queue *queue, size_t more_bytes, size_t limit)
{
    myco_mutex_lock(&queue->mutex);
    bool exceeds = queue->result_bytes + more_bytes > limit;
    myco_mutex_unlock(&queue->mutex);
    return exceeds;
}

void node_queue_count_calls(struct myco_callback_queue *queue, int change)
{
    if (queue && !queue->wake) /* A binding's calls have no limit. */
        __atomic_add_fetch(&queue->call_count, (unsigned)change, __ATOMIC_RELAXED);
}

int node_queue_admit(struct myco_callback_queue *queue, bool is_ending, struct myco_err *err)
{
    if (queue && is_forked(queue))
        return myco_err(err, MYCO_EFORKED,
            "the callback queue belongs to the parent process: open the queue after fork() or "
            "daemon()");
    if (!queue || is_ending || queue->wake) return 0;
    if (__atomic_load_n(&queue->call_count, __ATOMIC_RELAXED) < MYCO_CALLBACK_QUEUE_CALLS_MAX &&
        !results_exceed(queue, 0, RESULT_BYTES_FULL))
        return 0;
    return myco_err(err, MYCO_EFULL,
        "cannot start the call: too many calls or results are waiting for this thread's callback "
        "queue; call myco_callback_queue_run(), and retry");
}

static bool has_backlog(const struct node_handle *handle)
{
    /* A binding's consumers and loaders must reach their own limits first. */
    size_t factor = node_queue_is_for_binding(handle->queue) ? BINDING_BACKLOG_FACTOR : 1;
    return handle->queued_count >= factor * BACKLOG_ENTRIES ||
           handle->queued_bytes >= factor * BACKLOG_BYTES;
}

bool node_queue_has_backlog(struct node_handle *handle)
{
    myco_mutex_lock(&handle->queue->mutex);
    bool result = has_backlog(handle);
    myco_mutex_unlock(&handle->queue->mutex);
    return result;
}

size_t node_queue_entry_count(struct node_handle *handle)
{
    if (!handle->queue) return 0;
    myco_mutex_lock(&handle->queue->mutex);
    size_t count = handle->queued_count;
    myco_mutex_unlock(&handle->queue->mutex);
    return count;
}

/* ── Entries ── */

static bool is_call(const struct node_handle *handle)
{
    return handle->role != NODE_HANDLE;
}

static void wake_host(struct myco_callback_queue *queue)
{
    queue->is_woken = true;
    if (queue->wake)
        queue->wake(queue->wake_data);
    else
        myco_os_wakeup_signal(&queue->wakeup);
}

/* Wakes without the mutex, on which the woken thread would block. */
static void wake_after_batch(void *data)
{
    struct myco_callback_queue *queue = data;
    myco_mutex_lock(&queue->mutex);
    bool must_wake = !queue->is_woken && !queue->is_running && !myco_list_empty(&queue->entries);
    queue->is_woken |= must_wake;
    queue->waking_node = NULL;
    myco_mutex_unlock(&queue->mutex);
    myco_mutex_lock(&queue->wake_mutex);
    if (must_wake && !queue->is_closed) queue->wake(queue->wake_data);
    myco_mutex_unlock(&queue->wake_mutex);
    myco__queue_unref(queue);
}

/* One commit completes many calls, so a binding is woken after the last of them. A state or a log
 * line does not wait, because the loop may be about to stall. */
static bool defer_wake(struct myco_callback_queue *queue, const struct entry *entry)
{
    struct myco *node = entry->handle->node;
    if (!queue->wake || !node || entry->kind->is_state || !node_on_loop(node)) return false;
    if (queue->waking_node) return queue->waking_node == node;
    if (myco_post(node, wake_after_batch, queue)) return false;
    queue->waking_node = node;
    myco__queue_ref(queue);
    return true;
}

static void link_entry(struct myco_callback_queue *queue, struct entry *entry)
{
    if (!queue->is_woken && !queue->is_running && !defer_wake(queue, entry)) wake_host(queue);
    myco_list_append(&queue->entries, &entry->link);
    entry->handle->queued_count++;
    entry->handle->queued_bytes += entry->size;
    if (is_call(entry->handle)) queue->result_bytes += entry->size;
}

static struct entry *unlink_entry(struct myco_callback_queue *queue, struct entry *entry)
{
    myco_list_remove(&entry->link);
    entry->handle->queued_count--;
    entry->handle->queued_bytes -= entry->size;
    if (is_call(entry->handle)) queue->result_bytes -= entry->size;
    if (entry->kind->ends_call) node_queue_count_calls(queue, -1);
    return entry;
}

/* Removes the oldest entry of `handle`, or of any handle for NULL. The caller holds the mutex. */
static struct entry *take_entry(struct myco_callback_queue *queue, const struct node_handle *handle)
{
    MYCO_LIST_EACH_OF (struct entry, entry, &queue->entries, link)
        if (!handle || entry->handle == handle) return unlink_entry(queue, entry);
    return NULL;
}

static void free_entry(struct entry *entry)
{
    struct myco *node = entry->handle->node;
    if (entry->kind->ends_call) {
        node_call_end(entry->handle);
    } else {
        node_handle_unref(entry->handle);
        myco_unref(node);
    }
    myco_free(entry);
}

/* A binding frees the data of a call in its completion, so that runs even after the close. */
static void discard_entry(struct entry *entry)
{
    if (entry->kind->fail) entry->kind->fail(entry->arguments);
    if (entry->kind->ends_call && entry->handle->queue->wake)
        entry->kind->deliver(entry->handle, entry->arguments);
    free_entry(entry);
}

static struct entry *new_entry(
    struct node_handle *handle, const struct node_entry_kind *kind, void *arguments)
{
    size_t word_count = (kind->size + sizeof(uint64_t) - 1) / sizeof(uint64_t);
    size_t copy_size = kind->copy ? node_copy_size(kind->copy, arguments) : 0;
    size_t size = sizeof(struct entry) + word_count * sizeof(uint64_t) + copy_size;
    bool is_small = copy_size <= MYCO_SMALL_BLOCK_SIZE_MAX;
    if (!is_small && is_call(handle) &&
        results_exceed(handle->queue, size, handle->queue->result_bytes_max))
        return NULL;
    struct entry *entry = is_small ? myco_alloc(size) : myco_try_alloc(size);
    if (!entry) return NULL;
    *entry = (struct entry){.handle = handle, .kind = kind, .size = size};
    memcpy(entry->arguments, arguments, kind->size);
    if (kind->copy) node_copy_to(kind->copy, entry->arguments, entry->arguments + word_count);
    if (kind->ends_call) return entry; /* It takes over the call's references. */
    node_handle_ref(handle);
    if (handle->node) myco_ref(handle->node);
    return entry;
}

bool node_queue_push(
    struct node_handle *handle, const struct node_entry_kind *kind, void *arguments)
{
    struct myco_callback_queue *queue = handle->queue;
    if (!queue) {
        node_deliver(handle, kind, arguments);
        if (kind->ends_call) node_call_end(handle);
        return true;
    }
    MYCO_DEFER_CANCEL();
    struct entry *entry = new_entry(handle, kind, arguments), *discarded = NULL;
    if (!entry) return false;
    myco__queue_ref(queue); /* Once the entry is linked, its delivery may free the queue. */
    myco_mutex_lock(&queue->mutex);
    if (queue->is_closed) {
        discarded = entry;
    } else {
        if (kind->is_state && has_backlog(handle)) discarded = take_entry(queue, handle);
        link_entry(queue, entry);
    }
    myco_mutex_unlock(&queue->mutex);
    myco__queue_unref(queue);
    if (discarded) discard_entry(discarded);
    return true;
}

void node_queue_push_small(
    struct node_handle *handle, const struct node_entry_kind *kind, void *arguments)
{
    bool is_queued = node_queue_push(handle, kind, arguments);
    MYCO_ASSERT(is_queued);
}

void node_queue_wait_for_callback(struct node_handle *handle)
{
    struct myco_callback_queue *queue = handle->queue;
    if (!queue || is_forked(queue) || node_on_loop(handle->node)) return;
    MYCO_DEFER_CANCEL();
    myco_mutex_lock(&queue->mutex);
    while (queue->running_handle == handle && !myco_thread_is_current(queue->running_thread))
        myco_cond_wait(&queue->callback_ended, &queue->mutex);
    myco_mutex_unlock(&queue->mutex);
}

/* The caller holds the mutex, which is released during the callback. */
static void deliver_entry(struct myco_callback_queue *queue, struct entry *entry)
{
    const struct node_handle *outer_handle = queue->running_handle;
    queue->running_handle = entry->handle;
    myco_mutex_unlock(&queue->mutex);
    node_deliver(entry->handle, entry->kind, entry->arguments);
    free_entry(entry);
    myco_mutex_lock(&queue->mutex);
    queue->running_handle = outer_handle;
    myco_cond_broadcast(&queue->callback_ended);
}

/* Takes the oldest entry of a handle for which the node waits. That may be the handle's `ready`. */
static struct entry *take_entry_for_close(
    struct myco_callback_queue *queue, const struct myco *node)
{
    MYCO_LIST_EACH_OF (struct entry, needed, &queue->entries, link) {
        if (!needed->kind->is_needed_to_close || needed->handle->node != node) continue;
        MYCO_LIST_EACH_OF (struct entry, entry, &queue->entries, link)
            if (entry->handle == needed->handle || entry->handle->owner == needed->handle)
                return unlink_entry(queue, entry);
    }
    return NULL;
}

void node_queue_serve_close(struct myco *node)
{
    struct myco_callback_queue *queue = node_thread_queue(node);
    if (!queue || queue->wake || is_forked(queue)) return;
    myco__queue_ref(queue);
    while (!__atomic_load_n(&node->is_shut_down, __ATOMIC_SEQ_CST)) {
        myco_mutex_lock(&queue->mutex);
        bool was_running = queue->is_running;
        bool runs_elsewhere = was_running && !myco_thread_is_current(queue->running_thread);
        struct entry *entry = runs_elsewhere ? NULL : take_entry_for_close(queue, node);
        if (entry) {
            queue->is_running = true;
            queue->running_thread = myco_thread_self();
            deliver_entry(queue, entry);
            queue->is_running = was_running;
            if (!queue->is_closed) wake_host(queue); /* For the entries of the meantime */
        }
        myco_mutex_unlock(&queue->mutex);
        if (!entry) myco_os_sleep_us(CLOSE_POLL_US);
    }
    myco__queue_unref(queue);
}

/* ── The public functions ── */

static struct myco_callback_queue *new_queue(struct myco_callback_queue initial)
{
    struct myco_callback_queue *queue = myco_memdup(&initial, sizeof initial);
    queue->refcount = 1;
    queue->fork_count_at_open = node_fork_count;
    myco_mutex_init_adaptive(&queue->mutex);
    myco_mutex_init(&queue->wake_mutex);
    myco_cond_init(&queue->callback_ended);
    myco_list_init(&queue->entries);
    __atomic_add_fetch(&node_open_queue_count, 1, __ATOMIC_RELAXED);
    return queue;
}

int myco_callback_queue_open(struct myco_callback_queue **queue_out, struct myco_err *err)
{
    MYCO_DEFER_CANCEL();
    struct myco_os_wakeup wakeup;
    int rc = myco_os_wakeup_open(&wakeup);
    if (rc)
        return myco_err(err, rc == UV_EMFILE || rc == UV_ENFILE ? MYCO_EMFILE : MYCO_EIO,
            "cannot create the descriptor of a callback queue: %s", uv_strerror(rc));
    *queue_out = new_queue(
        (struct myco_callback_queue){.wakeup = wakeup, .result_bytes_max = RESULT_BYTES_MAX});
    thread_queue = *queue_out;
    thread_state = QUEUE_OPENED;
    return 0;
}

struct myco_callback_queue *myco_callback_queue_for_binding(
    size_t result_bytes_max, void (*wake)(void *data), void *data)
{
    MYCO_ASSERT(wake);
    return new_queue((struct myco_callback_queue){.wakeup = {MYCO_NO_SOCKET, MYCO_NO_SOCKET},
        .wake = wake,
        .wake_data = data,
        .result_bytes_max = result_bytes_max});
}

struct myco_callback_queue *myco_callback_queue_use(struct myco_callback_queue *queue)
{
    static _Thread_local struct myco_callback_queue *displaced; /* It had QUEUE_OPENED. */
    struct myco_callback_queue *previous = thread_queue;
    bool is_restoring = thread_state == QUEUE_CHOSEN && queue && queue == displaced;
    if (thread_state != QUEUE_CHOSEN)
        displaced = thread_state == QUEUE_OPENED && queue != previous ? previous : NULL;
    thread_queue = queue;
    thread_state = is_restoring ? QUEUE_OPENED : QUEUE_CHOSEN;
    return previous;
}

intptr_t myco_callback_queue_fd(const struct myco_callback_queue *queue)
{
    return queue->wakeup.reader;
}

/* The `done` of a handle is queued after its last completion has run, so it can be behind that of
 * its node. */
static bool is_early_done(struct myco_callback_queue *queue, const struct node_handle *call)
{
    if (call->role != NODE_DONE_OF_NODE) return false;
    MYCO_LIST_EACH_OF (const struct entry, entry, &queue->entries, link)
        if (entry->handle->node == call->node && entry->handle != call) return true;
    return false;
}

/* The caller holds the mutex, which is released during each callback. */
static int deliver_entries(struct myco_callback_queue *queue)
{
    int count = 0;
    while (count < ENTRIES_PER_RUN_MAX && !myco_list_empty(&queue->entries)) {
        struct entry *entry = MYCO_CONTAINER(queue->entries.next, struct entry, link);
        if (is_early_done(queue, entry->handle)) {
            myco_list_append(&queue->entries, myco_list_pop(&queue->entries));
        } else {
            deliver_entry(queue, unlink_entry(queue, entry));
            count++;
        }
    }
    return count;
}

int myco_callback_queue_run(struct myco_callback_queue *queue)
{
    if (node_queue_admit(queue, true, myco_thread_err())) return MYCO_EFORKED;
    MYCO_DEFER_CANCEL();
    myco_mutex_lock(&queue->mutex);
    if (queue->is_running) {
        myco_mutex_unlock(&queue->mutex);
        return node_fail(MYCO_EBUSY, "the callback queue is already running: do not run it from "
                                     "one of its callbacks, or on two threads");
    }
    myco__queue_ref(queue); /* A callback may close it. */
    queue->is_running = true;
    queue->running_thread = myco_thread_self();
    bool is_lent = !thread_queue && !queue->wake; /* To the calls that the callbacks make */
    enum queue_choice outer_state = thread_state;
    if (is_lent) thread_queue = queue, thread_state = QUEUE_RUNNING;
    int count = deliver_entries(queue);
    if (is_lent && thread_state == QUEUE_RUNNING) thread_queue = NULL, thread_state = outer_state;
    queue->is_running = queue->is_woken = false;
    if (!queue->is_closed && !queue->wake) myco_os_wakeup_clear(&queue->wakeup);
    /* Setting the flag again also wakes an edge-triggered poll. */
    if (!myco_list_empty(&queue->entries)) wake_host(queue);
    myco_mutex_unlock(&queue->mutex);
    myco__queue_unref(queue);
    return count;
}

void myco_callback_queue_close(struct myco_callback_queue *queue)
{
    if (queue && thread_queue == queue) thread_queue = NULL, thread_state = QUEUE_CLOSED;
    if (!queue || is_forked(queue)) return;
    MYCO_DEFER_CANCEL();
    myco_mutex_lock(&queue->mutex);
    myco_mutex_lock(&queue->wake_mutex);
    __atomic_store_n(&queue->is_closed, true, __ATOMIC_RELAXED);
    myco_mutex_unlock(&queue->wake_mutex);
    if (!queue->wake) myco_os_wakeup_close(&queue->wakeup);
    for (struct entry *entry; (entry = take_entry(queue, NULL));) {
        myco_mutex_unlock(&queue->mutex);
        discard_entry(entry);
        myco_mutex_lock(&queue->mutex);
    }
    myco_mutex_unlock(&queue->mutex);
    __atomic_sub_fetch(&node_open_queue_count, 1, __ATOMIC_RELAXED);
    myco__queue_unref(queue);
}

/* ── Messages between Lua states ── */

int myco__queue_post(
    struct myco_callback_queue *queue, struct myco_slice value, myco_result_cb cb, void *data)
{
    if (value.size && results_exceed(queue, value.size, queue->result_bytes_max))
        return node_fail(MYCO_EFULL, "too many messages are queued for the receiving thread");
    struct node_handle *call;
    int rc = node_call_redirect((struct node_call_options){.queue = queue}, &cb, &data, &call);
    if (rc == 0) cb(&(struct myco_result){.message = "", .value = value}, data);
    return rc;
}
