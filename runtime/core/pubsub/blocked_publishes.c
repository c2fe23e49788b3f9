/* Publishing with backpressure. If a subscriber blocks or a connection is congested, a message
 * waits until the bus reports free capacity or its deadline passes. Later messages for the same
 * subscriber wait behind it, which preserves their order (publish_queues.c). Other subjects do not
 * wait.
 *
 * A message is *forwarded* if a stream has stored it, or a committed write has produced it. It waits
 * like any other, but its publish can no longer fail. At its deadline, it is therefore forced on
 * the subscribers (MYCO_BUS_FORCED). That happens earlier if the copies of forwarded messages use
 * too much memory, or the node is about to close. Any other error is reported to the subscribers as a gap. */
#include <limits.h>

#include "base/fixed_sizeof.h"
#include "core/common/closing.h"
#include "core/common/held_calls.h"
#include "core/pubsub/pubsub.h"
#include "core/pubsub/pubsub_internal.h"
#include "core/stream/stream.h"
#include "pubsub/bus.h"
#include "stream/subjects.h"

#define TIMEOUT_CHECK_MS   50
#define FAILED_RETRIES_MAX 64 /* Per run of the timer. */
#define COPIED_BYTES_MAX   (16 * 1024 * 1024)
/* Forcing frees more than necessary, because it can visit every waiting message. */
#define COPIED_BYTES_AFTER_FORCING (12 * 1024 * 1024)
#define BACKLOG_BYTES_MIN          (1024 * 1024)

static unsigned flags_of(const struct myco_pending_publish *pending)
{
    return pending->is_relayed ? MYCO_BUS_RELAYED : 0;
}

static void finish_publish(struct myco_pending_publish *pending, int status, const char *message)
{
    if (status && pending->is_forwarded) {
        core_publish_report_loss(pending->core, &pending->msg, status);
        status = 0;
        message = "";
    }
    pending->on_done(pending, status, message);
}

static void end_wait(struct myco_pending_publish *pending, int status, const char *message)
{
    core_publish_queue_remove(pending->core, pending);
    finish_publish(pending, status, message);
}

int core_publish_check_streams_known(
    struct myco_core *core, const struct myco_msg *msg, struct myco_err *err)
{
    if (core->joined && myco_list_empty(&core->held_calls[CORE_NEEDS_STREAMS]) &&
        myco_list_empty(&core->held_calls[CORE_NEEDS_STATE]))
        return 0;
    return core_stream_can_store_subject(msg->subject)
               ? core_check_need(core, CORE_NEEDS_STREAMS, err)
               : 0;
}

/* Tries to publish now. Returns false if the message must be queued, or else sets `*status`. */
static bool try_publish(struct myco_core *core, unsigned flags, const struct myco_msg *msg,
    size_t *receivers, int *status, struct myco_err *err)
{
    if (!(flags & MYCO_BUS_RELAYED) && core_publish_check_streams_known(core, msg, NULL))
        return false;
    *status = core_check_subjects(core, msg, err);
    if (*status) return true;
    if (!(flags & MYCO_BUS_RELAYED) && core_stream_id_for_subject(core, msg->subject)) return false;
    if (core_publish_must_queue(core, msg)) return false;
    *status = core_publish_message(core, flags, msg, receivers, err);
    return *status != MYCO_EFULL;
}

bool myco_core_publish_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err)
{
    return try_publish(core, MYCO_BUS_NOW, msg, receivers, status, err);
}

bool myco_core_relay_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err)
{
    return try_publish(core, MYCO_BUS_NOW | MYCO_BUS_RELAYED, msg, receivers, status, err);
}

static bool has_too_many_copies(const struct myco_core *core)
{
    return core->messages->copied_bytes > COPIED_BYTES_MAX;
}

static void add_to_queue(struct myco_core *core, struct myco_pending_publish *pending)
{
    struct myco_timer *timer = &core->messages->blocked_publish_timer;
    pending->deadline_ms = myco_now_ms(core->env) + core->timeout_ms;
    core_publish_queue_add(core, pending);
    if (has_too_many_copies(core))
        myco_timer_start(timer, 0, 0);
    else if (!myco_timer_active(timer))
        myco_timer_start(timer, TIMEOUT_CHECK_MS, 0);
}

/* A message is stored before it is published, so that no subscriber acts on a message that is then
 * lost. */
static void on_stored(const struct myco_result *result, void *data)
{
    struct myco_pending_publish *pending = data;
    int status = result->status;
    pending->offset = result->version;
    pending->partition = (uint32_t)result->count;
    if (!status) pending->is_relayed = pending->is_forwarded = true;
    if (status || try_publish(pending->core, flags_of(pending), &pending->msg, NULL, &status, NULL))
        finish_publish(pending, status, result->message);
    else
        add_to_queue(pending->core, pending);
}

static void resume_publish(
    struct myco_core *core, const struct myco_result *failure, unsigned timeout_ms, void *data)
{
    struct myco_pending_publish *pending = data;
    struct myco_err err = {0};
    int status;
    (void)timeout_ms;
    pending->core = core;
    if (failure)
        finish_publish(pending, failure->status, failure->message);
    else if (try_publish(core, 0, &pending->msg, NULL, &status, &err))
        finish_publish(pending, status, err.message);
    else
        myco_core_publish_enqueue(core, pending);
}

void myco_core_publish_enqueue(struct myco_core *core, struct myco_pending_publish *pending)
{
    pending->core = core;
    if (!pending->is_relayed && core_publish_check_streams_known(core, &pending->msg, NULL))
        core_hold_call(core, CORE_NEEDS_STREAMS, 0, pending, resume_publish, pending);
    else if (pending->is_relayed ||
             !core_stream_store_message(core, &pending->msg, on_stored, pending))
        add_to_queue(core, pending);
}

static void on_refused(const struct myco_result *result, void *data)
{
    struct myco_pending_publish *pending = data;
    pending->on_done(pending, result->status, result->message);
}

/* Publishes a message, or queues it under backpressure. Subscribers receive it in a later loop
 * iteration, because the waiting publisher may hold a lock that they need. */
void myco_core_publish_or_enqueue(struct myco_core *core, struct myco_pending_publish *pending)
{
    struct myco_err err = {0};
    int status;
    if (!try_publish(core, flags_of(pending), &pending->msg, NULL, &status, &err))
        myco_core_publish_enqueue(core, pending);
    else if (status)
        core_fail_later(core, status, err.message, on_refused, pending);
    else
        pending->on_done(pending, 0, ""); /* A successful publish completes inline. */
}

struct copied_message {
    struct myco_pending_publish pending;
    char bytes[];
};

static size_t copy_size(const struct myco_msg *msg)
{
    return MYCO_FIXED_SIZEOF(struct copied_message, 200) + myco_msg_size(msg);
}

static void free_copy(struct myco_pending_publish *pending, int status, const char *message)
{
    (void)message;
    MYCO_ASSERT(status == 0); /* A forwarded message does not fail. */
    pending->core->messages->copied_bytes -= copy_size(&pending->msg);
    myco_free(MYCO_CONTAINER(pending, struct copied_message, pending));
}

/* Forwards a message for which no publisher waits. Copies it only if it has to wait. */
static void forward_message(struct myco_core *core, unsigned flags, const struct myco_msg *msg)
{
    int status;
    if (try_publish(core, flags, msg, NULL, &status, NULL)) {
        if (status) core_publish_report_loss(core, msg, status);
        return;
    }
    struct copied_message *copy = myco_try_alloc(sizeof *copy + myco_msg_size(msg));
    if (!copy) {
        core_publish_report_loss(core, msg, MYCO_ENOMEM);
        return;
    }
    copy->pending = (struct myco_pending_publish){
        .on_done = free_copy, .is_forwarded = true, .is_relayed = flags & MYCO_BUS_RELAYED};
    myco_msg_copy(&copy->pending.msg, msg, copy->bytes);
    core->messages->copied_bytes += copy_size(msg);
    myco_core_publish_enqueue(core, &copy->pending);
}

void core_publish_committed(struct myco_core *core, const struct myco_msg *msg)
{
    forward_message(core, 0, msg);
}

void core_publish_stored(struct myco_core *core, const struct myco_msg *msg)
{
    forward_message(core, MYCO_BUS_RELAYED, msg);
}

bool core_publish_has_backlog(const struct myco_core *core, struct myco_slice subject)
{
    return core->messages->copied_bytes >= BACKLOG_BYTES_MIN &&
           core_subject_queue(core, &(struct myco_msg){.subject = subject});
}

static bool retry_publish(struct myco_pending_publish *pending)
{
    struct myco_err err = {0};
    int rc = core_publish_message(pending->core, flags_of(pending), &pending->msg, NULL, &err);
    if (rc == MYCO_EFULL) return false;
    end_wait(pending, rc, err.message);
    return true;
}

void core_publish_on_capacity_available(void *core)
{
    core_publish_queues_retry(core, retry_publish, UINT_MAX);
}

static int force_publish(struct myco_core *core, const struct myco_pending_publish *pending)
{
    return core_publish_message(
        core, flags_of(pending) | MYCO_BUS_FORCED, &pending->msg, NULL, NULL);
}

/* Fails or forces the messages whose deadline is at or before `until_ms`. They are the oldest,
 * because all messages have the same timeout. */
static void end_waits(struct myco_core *core, uint64_t until_ms, int status, const char *message)
{
    size_t copied_bytes_max = has_too_many_copies(core) ? COPIED_BYTES_AFTER_FORCING : SIZE_MAX;
    bool is_closing = core->leave_stage >= LEAVE_DRAIN_REQUESTS;
    struct myco_list *waiting = &core->messages->waiting;
    for (struct myco_list *last_kept = waiting; last_kept->next != waiting;) {
        struct myco_pending_publish *next =
            MYCO_CONTAINER(last_kept->next, struct myco_pending_publish, link);
        bool is_due = next->deadline_ms <= until_ms;
        if (!is_due && !is_closing && core->messages->copied_bytes <= copied_bytes_max) break;
        if (next->is_forwarded)
            end_wait(next, force_publish(core, next), "");
        else if (!is_due)
            last_kept = &next->link;
        /* With many blockers, the timer may not have retried the message since it arrived. */
        else if (status != MYCO_ETIMEDOUT || !retry_publish(next))
            end_wait(next, status, message);
    }
}

static void expire_publishes(void *data)
{
    struct myco_core *core = data;
    /* No event reports that a send queue, or the queue of local deliveries, has drained. */
    core_publish_queues_retry(core, retry_publish, FAILED_RETRIES_MAX);
    end_waits(core, myco_now_ms(core->env), MYCO_ETIMEDOUT,
        "timed out waiting for space in a subscriber's buffer");
    if (core->publish_queues.count)
        myco_timer_start(&core->messages->blocked_publish_timer, TIMEOUT_CHECK_MS, 0);
}

void core_publish_force_forwarded(struct myco_core *core)
{
    end_waits(core, 0, MYCO_ECLOSED, "");
}

void core_publish_take_queues(struct myco_core *core, struct myco_core *old)
{
    while (!myco_list_empty(&old->messages->waiting)) {
        struct myco_pending_publish *pending =
            MYCO_CONTAINER(old->messages->waiting.next, struct myco_pending_publish, link);
        size_t size = pending->on_done == free_copy ? copy_size(&pending->msg) : 0;
        core_publish_queue_remove(old, pending);
        old->messages->copied_bytes -= size;
        core->messages->copied_bytes += size;
        pending->core = core;
        add_to_queue(core, pending);
    }
}

void core_publish_backpressure_open(struct myco_core *core)
{
    myco_list_init(&core->messages->waiting);
    myco_list_init(&core->messages->blockers);
    myco_timer_init(&core->messages->blocked_publish_timer, core->env, expire_publishes, core);
}

void core_publish_backpressure_close(struct myco_core *core)
{
    struct myco_result closed = core_closing_result(core);
    myco_timer_stop(&core->messages->blocked_publish_timer);
    end_waits(core, UINT64_MAX, closed.status, closed.message);
    myco_map_free(&core->publish_queues);
    myco_trie_free(core->messages->blocker_patterns);
    core->messages->blocker_patterns = NULL;
}
