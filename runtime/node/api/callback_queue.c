/* The queue of callbacks for a host's thread: see node/callback_queue.h. Nobody holds its mutex
 * during a callback or a copy, so the event loop never waits for the host. */
#include "base/assert.h"
#include "base/mem.h"
#include "node/call.h"
#include "platform/clock.h"
#include "platform/race_detector.h"
#include "platform/wakeup.h"

#define MIB                 ((size_t)1024 * 1024)
#define RESULT_BYTES_FULL   (64 * MIB)  /* New calls are rejected above this. */
#define RESULT_BYTES_MAX    (256 * MIB) /* Large results are replaced by errors above this. */
#define BACKLOG_ENTRIES     8192        /* Per handle */
#define BACKLOG_BYTES       (4 * MIB)   /* Per handle */
#define CLOSE_POLL_US       1000
#define ENTRIES_PER_RUN_MAX 1024 /* So that the host's other events are handled too */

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

    myco_mutex mutex; /* Guards the following fields */
    myco_cond callback_ended;
    struct myco_list entries;
    size_t result_bytes; /* The size of the entries of calls */
    bool is_closed, is_running;
    myco_thread running_thread;
    const struct node_handle *running_handle;
};

unsigned node_open_queue_count;
static _Thread_local struct myco_callback_queue *thread_queue;

static bool is_forked(const struct myco_callback_queue *queue)
{
    return queue->fork_count_at_open != node_fork_count;
}

struct myco_callback_queue *node_find_thread_queue(const struct myco *node)
{
    struct myco_callback_queue *queue = thread_queue;
    if (!queue || is_forked(queue)) return NULL;
    return node_is_forked(node) || node_on_loop(node) ? NULL : queue;
}

struct myco_callback_queue *node_queue_ref(struct myco_callback_queue *queue)
{
    if (queue) __atomic_add_fetch(&queue->refcount, 1, __ATOMIC_RELAXED);
    return queue;
}

void node_queue_unref(struct myco_callback_queue *queue)
{
    if (!queue || !MYCO_DROP_REFERENCE(&queue->refcount)) return;
    myco_cond_destroy(&queue->callback_ended);
    myco_mutex_destroy(&queue->mutex);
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

int node_queue_check_capacity(struct myco_callback_queue *queue, struct myco_err *err)
{
    if (!queue) return 0;
    if (__atomic_load_n(&queue->call_count, __ATOMIC_RELAXED) < MYCO_CALLBACK_QUEUE_CALLS_MAX &&
        !results_exceed(queue, 0, RESULT_BYTES_FULL))
        return 0;
    return myco_err(err, MYCO_EFULL,
        "cannot start the call: too many calls or results are waiting for this thread's callback "
        "queue; call myco_callback_queue_run(), and retry");
}

static bool has_backlog(const struct node_handle *handle)
{
    return handle->queued_count >= BACKLOG_ENTRIES || handle->queued_bytes >= BACKLOG_BYTES;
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
    myco_mutex_lock(&handle->queue->mutex);
    size_t count = handle->queued_count;
    myco_mutex_unlock(&handle->queue->mutex);
    return count;
}

/* ── Calls ── */

static bool is_call(const struct node_handle *handle)
{
    return handle->node && !handle->type;
}

static void release_handle_and_node(struct node_handle *handle)
{
    struct myco *node = handle->node;
    node_handle_unref(handle);
    myco_unref(node);
}

struct node_handle *node_queue_call_new(
    struct myco_callback_queue *queue, struct myco *node, union node_callback cb, void *data)
{
    struct node_handle *call = myco_alloc(sizeof *call);
    *call = (struct node_handle){.cb = cb, .data = data, .queue = node_queue_ref(queue)};
    __atomic_add_fetch(&queue->call_count, 1, __ATOMIC_RELAXED);
    myco_ref(node);
    node_handle_register(call, node);
    return call;
}

struct node_handle *node_queue_redirect(
    struct myco_callback_queue *queue, struct myco *node, myco_result_cb *cb, void **data)
{
    if (!queue || !*cb || *cb == node_ignore_result || *cb == node_waiter_wake) return NULL;
    *data = node_queue_call_new(queue, node, (union node_callback){.result = *cb}, *data);
    *cb = node_forward_result;
    return *data;
}

int node_queue_call_submitted(struct node_handle *call, int rc)
{
    if (!call || rc == 0) return rc;
    __atomic_sub_fetch(&call->queue->call_count, 1, __ATOMIC_RELAXED);
    release_handle_and_node(call);
    return rc;
}

/* ── Entries ── */

static void link_entry(struct myco_callback_queue *queue, struct entry *entry)
{
    if (myco_list_empty(&queue->entries)) myco_os_wakeup_signal(&queue->wakeup);
    myco_list_append(&queue->entries, &entry->link);
    entry->handle->queued_count++;
    entry->handle->queued_bytes += entry->size;
    if (is_call(entry->handle)) queue->result_bytes += entry->size;
}

/* Removes the oldest entry of `handle`, or of any handle for NULL. The caller holds the mutex. */
static struct entry *take_entry(struct myco_callback_queue *queue, const struct node_handle *handle)
{
    MYCO_LIST_EACH (link, &queue->entries) {
        struct entry *entry = MYCO_CONTAINER(link, struct entry, link);
        if (handle && entry->handle != handle) continue;
        myco_list_remove(link);
        entry->handle->queued_count--;
        entry->handle->queued_bytes -= entry->size;
        if (is_call(entry->handle)) queue->result_bytes -= entry->size;
        if (entry->kind->ends_call) __atomic_sub_fetch(&queue->call_count, 1, __ATOMIC_RELAXED);
        return entry;
    }
    return NULL;
}

static void finish_entry(struct entry *entry, bool should_deliver)
{
    if (should_deliver)
        entry->kind->deliver(entry->handle, entry->arguments);
    else if (entry->kind->discard)
        entry->kind->discard(entry->arguments);
    release_handle_and_node(entry->handle);
    myco_free(entry);
}

static struct entry *new_entry(
    struct node_handle *handle, const struct node_entry_kind *kind, void *arguments)
{
    size_t word_count = (kind->size + sizeof(uint64_t) - 1) / sizeof(uint64_t);
    size_t copy_size = kind->copy ? node_copy_size(kind->copy, arguments) : 0;
    size_t size = sizeof(struct entry) + word_count * sizeof(uint64_t) + copy_size;
    bool is_small = copy_size <= MYCO_SMALL_BLOCK_SIZE_MAX;
    if (!is_small && is_call(handle) && results_exceed(handle->queue, size, RESULT_BYTES_MAX))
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
    MYCO_DEFER_CANCEL();
    struct myco_callback_queue *queue = handle->queue;
    struct entry *entry = new_entry(handle, kind, arguments), *discarded = NULL;
    if (!entry) return false;
    node_queue_ref(queue); /* Once the entry is linked, its delivery may free the queue. */
    myco_mutex_lock(&queue->mutex);
    if (queue->is_closed) {
        discarded = entry;
    } else {
        if (kind->is_state && has_backlog(handle)) discarded = take_entry(queue, handle);
        link_entry(queue, entry);
    }
    myco_mutex_unlock(&queue->mutex);
    node_queue_unref(queue);
    if (discarded) finish_entry(discarded, false);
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
    bool should_deliver = !node_handle_is_closed(entry->handle);
    queue->running_handle = entry->handle;
    myco_mutex_unlock(&queue->mutex);
    finish_entry(entry, should_deliver);
    myco_mutex_lock(&queue->mutex);
    queue->running_handle = outer_handle;
    myco_cond_broadcast(&queue->callback_ended);
}

static struct entry *take_entry_for_close(
    struct myco_callback_queue *queue, const struct myco *node)
{
    MYCO_LIST_EACH_OF (struct entry, entry, &queue->entries, link)
        if (entry->kind->is_needed_to_close && entry->handle->node == node)
            return take_entry(queue, entry->handle);
    return NULL;
}

void node_queue_serve_close(struct myco *node)
{
    struct myco_callback_queue *queue = node_queue_ref(node_thread_queue(node));
    while (queue && !__atomic_load_n(&node->is_shut_down, __ATOMIC_SEQ_CST)) {
        myco_mutex_lock(&queue->mutex);
        bool was_running = queue->is_running;
        bool runs_elsewhere = was_running && !myco_thread_is_current(queue->running_thread);
        struct entry *entry = runs_elsewhere ? NULL : take_entry_for_close(queue, node);
        if (entry) {
            queue->is_running = true;
            queue->running_thread = myco_thread_self();
            deliver_entry(queue, entry);
            queue->is_running = was_running;
        }
        myco_mutex_unlock(&queue->mutex);
        if (!entry) myco_os_sleep_us(CLOSE_POLL_US);
    }
    node_queue_unref(queue);
}

/* ── The public functions ── */

int myco_callback_queue_open(struct myco_callback_queue **queue_out, struct myco_err *err)
{
    MYCO_DEFER_CANCEL();
    struct myco_os_wakeup wakeup;
    int rc = myco_os_wakeup_open(&wakeup);
    if (rc)
        return myco_err(err, rc == UV_EMFILE || rc == UV_ENFILE ? MYCO_EMFILE : MYCO_EIO,
            "cannot create the descriptor of a callback queue: %s", uv_strerror(rc));
    node_watch_for_forks();
    struct myco_callback_queue *queue = myco_alloc(sizeof *queue);
    *queue = (struct myco_callback_queue){
        .refcount = 1, .fork_count_at_open = node_fork_count, .wakeup = wakeup};
    myco_mutex_init(&queue->mutex);
    myco_cond_init(&queue->callback_ended);
    myco_list_init(&queue->entries);
    __atomic_add_fetch(&node_open_queue_count, 1, __ATOMIC_RELAXED);
    *queue_out = thread_queue = queue;
    return 0;
}

struct myco_callback_queue *myco_callback_queue_use(struct myco_callback_queue *queue)
{
    struct myco_callback_queue *previous = thread_queue;
    thread_queue = queue;
    return previous;
}

intptr_t myco_callback_queue_fd(const struct myco_callback_queue *queue)
{
    return queue->wakeup.reader;
}

/* The caller holds the mutex, which is released during each callback. */
static int deliver_entries(struct myco_callback_queue *queue)
{
    int count = 0;
    for (struct entry *entry; count < ENTRIES_PER_RUN_MAX && (entry = take_entry(queue, NULL));
         count++)
        deliver_entry(queue, entry);
    return count;
}

int myco_callback_queue_run(struct myco_callback_queue *queue)
{
    if (is_forked(queue))
        return node_fail(MYCO_EFORKED, "the callback queue belongs to the parent process");
    MYCO_DEFER_CANCEL();
    myco_mutex_lock(&queue->mutex);
    if (queue->is_running) {
        myco_mutex_unlock(&queue->mutex);
        return node_fail(MYCO_EBUSY, "the callback queue is already running: do not run it from "
                                     "one of its callbacks, or on two threads");
    }
    node_queue_ref(queue); /* A callback may close it. */
    queue->is_running = true;
    queue->running_thread = myco_thread_self();
    int count = deliver_entries(queue);
    queue->is_running = false;
    if (!queue->is_closed) myco_os_wakeup_clear(&queue->wakeup);
    /* Setting the flag again also wakes an edge-triggered poll. */
    if (!myco_list_empty(&queue->entries)) myco_os_wakeup_signal(&queue->wakeup);
    myco_mutex_unlock(&queue->mutex);
    node_queue_unref(queue);
    return count;
}

void myco_callback_queue_close(struct myco_callback_queue *queue)
{
    if (thread_queue == queue) thread_queue = NULL;
    if (!queue || is_forked(queue)) return;
    MYCO_DEFER_CANCEL();
    myco_mutex_lock(&queue->mutex);
    queue->is_closed = true;
    myco_os_wakeup_close(&queue->wakeup);
    for (struct entry *entry; (entry = take_entry(queue, NULL));) {
        myco_mutex_unlock(&queue->mutex);
        finish_entry(entry, false);
        myco_mutex_lock(&queue->mutex);
    }
    myco_mutex_unlock(&queue->mutex);
    __atomic_sub_fetch(&node_open_queue_count, 1, __ATOMIC_RELAXED);
    node_queue_unref(queue);
}
