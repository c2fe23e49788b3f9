/* Runs callbacks on a thread of the host. mycorrizal_callback_queue.h has the contract.
 *
 * A call from a thread that uses a queue gives the core a *forwarder* in place of the host's
 * callback, with a handle as its data. The forwarder copies its arguments to an entry of the queue,
 * and the host's thread later *delivers* the entry. A *call* is a handle for a single completion,
 * which frees it. Without a queue, the core calls the host's callback directly.
 *
 * callback_queue.c has the queue and its limits, and callback_forwarders.c the forwarders whose
 * callbacks need no flow control. The others are in the files of their handles. */
#pragma once

#include "node/handle.h"

extern unsigned node_open_queue_count; /* Atomic; spares other hosts a thread-local lookup */
struct myco_callback_queue *node_find_thread_queue(const struct myco *node);

/* Returns the queue for the callbacks of this thread's calls. The node's own thread has none. */
static inline struct myco_callback_queue *node_thread_queue(const struct myco *node)
{
    return __atomic_load_n(&node_open_queue_count, __ATOMIC_RELAXED) ? node_find_thread_queue(node)
                                                                     : NULL;
}

/* These functions accept NULL for the queue, and then do nothing. */
struct myco_callback_queue *node_queue_ref(struct myco_callback_queue *queue);
void node_queue_unref(struct myco_callback_queue *queue);
int node_queue_check_capacity(struct myco_callback_queue *queue, struct myco_err *err); /* EFULL */

/* Waits while another thread runs a queued callback of the handle. The loop never waits. */
void node_queue_wait_for_callback(struct node_handle *handle);

/* ── Calls ── */

struct node_handle *node_queue_call_new(
    struct myco_callback_queue *queue, struct myco *node, union node_callback cb, void *data);
/* Replaces a host's completion callback with a forwarder, and returns the new call. Returns NULL if
 * there is no queue or no such callback. */
struct node_handle *node_queue_redirect(
    struct myco_callback_queue *queue, struct myco *node, myco_result_cb *cb, void **data);
/* Returns `rc`. If that is an error, no completion will come, and this frees the call, if any. */
int node_queue_call_submitted(struct node_handle *call, int rc);

/* For an asynchronous function whose callback does not pass through node_request(). If this thread
 * uses a queue, replaces `cb` and `data`, and returns the result of `again`, which repeats the
 * function's call while the thread has no queue. `kind` is a member of union node_callback. */
#define NODE_USE_QUEUE(node, kind, cb, data, again)                                                \
    do {                                                                                           \
        struct myco_callback_queue *queue = node_thread_queue(node);                               \
        if (!queue) break;                                                                         \
        if (node_queue_check_capacity(queue, myco_thread_err())) return MYCO_EFULL;                \
        struct node_handle *queued_call =                                                          \
            (cb) ? node_queue_call_new(queue, (node), (union node_callback){.kind = (cb)}, (data)) \
                 : NULL;                                                                           \
        if (queued_call) (cb) = node_forward_##kind, (data) = queued_call;                         \
        myco_callback_queue_use(NULL);                                                             \
        int queued_status = (again);                                                               \
        myco_callback_queue_use(queue);                                                            \
        return node_queue_call_submitted(queued_call, queued_status);                              \
    } while (0)

/* ── Entries ── */

/* Makes a deep copy in one block. A node_copy_fn runs twice: to measure, and then to copy. */
struct node_copier;
typedef void node_copy_fn(struct node_copier *copier, void *value);
/* Returns the copy, or while measuring the original. */
void *node_copy_bytes(struct node_copier *copier, const void *bytes, size_t size);
void node_copy_slice(struct node_copier *copier, struct myco_slice *slice);
void node_copy_text(struct node_copier *copier, const char **text);
node_copy_fn node_copy_result, node_copy_msg, node_copy_record, node_copy_page,
    node_copy_stream_page;
const struct myco_change_event *node_copy_changes(
    struct node_copier *copier, const struct myco_change_event *changes, size_t count);
/* Returns how many bytes `value` points to. */
size_t node_copy_size(node_copy_fn *copy, void *value);
/* Copies those bytes to `block`, and makes `value` point there. */
void node_copy_to(node_copy_fn *copy, void *value, void *block);
/* Does both with a new block, which starts with `header_size` unused bytes. NULL means ENOMEM. */
void *node_copy_new(node_copy_fn *copy, void *value, size_t header_size);

struct node_entry_kind {
    size_t size; /* Of the arguments */
    void (*deliver)(struct node_handle *handle, void *arguments);
    node_copy_fn *copy;               /* NULL if the arguments borrow nothing */
    void (*discard)(void *arguments); /* Replaces `deliver` after a close; may be NULL */
    bool ends_call;                   /* The entry is a call's completion. */
    bool is_state;                    /* In a backlog, it displaces the handle's oldest entry. */
    bool is_needed_to_close;          /* A closing node waits for its callback. */
};
/* Until the node has shut down, runs the callbacks in this thread's queue that it waits for. */
void node_queue_serve_close(struct myco *node);
/* Copies the arguments to the handle's queue. Returns false if they do not fit in memory, or in the
 * limit for results. Arguments with less than 4 KiB always fit. */
bool node_queue_push(
    struct node_handle *handle, const struct node_entry_kind *kind, void *arguments);
/* Like node_queue_push(), for arguments that always fit. */
void node_queue_push_small(
    struct node_handle *handle, const struct node_entry_kind *kind, void *arguments);
/* Returns whether the handle has so many entries that its source must pause or drop. */
bool node_queue_has_backlog(struct node_handle *handle);
size_t node_queue_entry_count(struct node_handle *handle); /* Without one that is being delivered */

/* ── Forwarders ── */

/* The callback and the data to give to the core for a handle. */
#define NODE_CALLBACK(handle, kind)                                                                \
    ((handle)->queue && (handle)->cb.kind ? node_forward_##kind : (handle)->cb.kind)
#define NODE_CALLBACK_DATA(handle) ((handle)->queue ? (void *)(handle) : (handle)->data)

void node_forward_result(const struct myco_result *result, void *call);
void node_forward_results(const struct myco_result *results, size_t count, void *call);
void node_forward_page(const struct myco_page *page, void *call);
void node_forward_stream_page(const struct myco_stream_page *page, void *call);
void node_forward_septum(struct myco_septum *septum, int status, const char *message, void *call);
void node_forward_stream(struct myco_stream *stream, int status, const char *message, void *call);
void node_forward_job(const struct myco_job *job, int status, const char *message, void *call);
void node_forward_reply(const struct myco_msg *msg, void *call);
void node_forward_election(const struct myco_election_state *state, void *handle);
void node_forward_leadership(const struct myco_leadership *leadership, void *handle);
void node_forward_lock(const struct myco_lock_state *state, void *handle);
void node_forward_event(const struct myco_event *event, void *handle);
void node_forward_failure(const struct myco_failure *failure, void *handle);
void node_forward_log(
    int level, const char *subsystem, const char *message, const char *fields, void *handle);

/* Queues a message for `cb`. If `ack` is not NULL, it runs on the loop when the source may deliver
 * its next message: immediately, or after the delivery if there is a backlog. Returns false if the
 * message was lost for lack of memory. */
bool node_queue_message(struct node_handle *handle, const struct myco_msg *msg, myco_msg_cb cb,
    void *data, void (*ack)(const struct node_handle_task *task));
