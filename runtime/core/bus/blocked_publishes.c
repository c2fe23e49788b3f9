/* Publishing with backpressure. If a subscriber blocks or a connection is congested, a message
 * waits in its subject's queue until the bus reports free capacity or its deadline passes. Later
 * messages on that subject join the queue, which preserves their order. Other subjects do not
 * wait. */
#include "core/bus/bus.h"
#include "core/bus/bus_internal.h"
#include "core/common/closing.h"
#include "core/common/publish.h"
#include "core/stream/stream.h"
#include "stream/pubsub/bus.h"

#define TIMEOUT_CHECK_MS 50

static unsigned flags_of(const struct myco_pending_publish *pending)
{
    return pending->is_relayed ? CORE_PUBLISH_RELAYED : 0;
}

static void finish_publish(struct myco_pending_publish *pending, int status, const char *message)
{
    myco_list_remove(&pending->link);
    pending->on_done(pending, status, message);
}

static void free_queue_if_empty(struct myco_core *core, uint64_t key, struct myco_list *queue)
{
    if (!myco_list_empty(queue)) return;
    myco_map_del(&core->publish_queues, key);
    myco_free(queue);
}

/* Tries to publish now. Returns false if the message must be queued, or else sets `*status`. */
static bool try_publish(struct myco_core *core, unsigned flags, const struct myco_msg *msg,
    size_t *receivers, int *status, struct myco_err *err)
{
    *status = core_check_subjects(core, msg, err);
    if (*status) return true;
    if (!(flags & CORE_PUBLISH_RELAYED) && core_stream_id_for_subject(core, msg->subject))
        return false;
    if (core_subject_queue(core, msg)) return false;
    *status = core_publish_message(core, flags, msg, receivers, err);
    return *status != MYCO_EFULL;
}

bool myco_core_publish_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err)
{
    return try_publish(core, CORE_PUBLISH_NOW, msg, receivers, status, err);
}

bool myco_core_relay_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err)
{
    return try_publish(core, CORE_PUBLISH_NOW | CORE_PUBLISH_RELAYED, msg, receivers, status, err);
}

void myco_core_publish_enqueue(struct myco_core *core, struct myco_pending_publish *pending)
{
    myco_list_init(&pending->link);
    if (!pending->is_relayed && core_stream_store_and_publish(core, pending)) return;
    struct myco_list *queue = core_subject_queue(core, &pending->msg);
    if (!queue) {
        queue = myco_alloc(sizeof *queue);
        myco_list_init(queue);
        myco_map_put(&core->publish_queues, core_subject_hash(pending->msg.subject), queue);
    }
    pending->deadline_ms = myco_now_ms(core->env) + core->options.timeout_ms;
    myco_list_append(queue, &pending->link);
    if (!myco_timer_active(&core->messages->blocked_publish_timer))
        myco_timer_start(&core->messages->blocked_publish_timer, TIMEOUT_CHECK_MS, 0);
}

/* Publishes a message, or queues it under backpressure. Subscribers receive it in a later loop
 * iteration, because the waiting publisher may hold a lock that they need. */
void myco_core_publish_or_enqueue(struct myco_core *core, struct myco_pending_publish *pending)
{
    struct myco_err err = {0};
    int status;
    if (try_publish(core, flags_of(pending), &pending->msg, NULL, &status, &err))
        pending->on_done(pending, status, err.message);
    else
        myco_core_publish_enqueue(core, pending);
}

struct pending_message {
    struct myco_pending_publish publishing;
    char bytes[];
};

/* Ignores failures: delivery is at most once, and the bus already counts dropped messages. */
static void on_published(struct myco_pending_publish *publishing, int status, const char *message)
{
    (void)status, (void)message;
    myco_free(MYCO_CONTAINER(publishing, struct pending_message, publishing));
}

void core_publish_committed(struct myco_core *core, const struct myco_msg *msg)
{
    struct pending_message *pending = myco_try_alloc(sizeof *pending + myco_msg_size(msg));
    if (!pending) {
        MYCO_WARN(core->env->log, "cytoplasm", "dropped a message: out of memory", "bytes=%zu",
            msg->data.size);
        return;
    }
    *pending = (struct pending_message){0};
    myco_msg_copy(&pending->publishing.msg, msg, pending->bytes);
    pending->publishing.on_done = on_published;
    myco_core_publish_or_enqueue(core, &pending->publishing);
}

static void retry_blocked_publishes(struct myco_core *core, struct myco_list *queue)
{
    while (!myco_list_empty(queue)) {
        struct myco_pending_publish *next =
            MYCO_CONTAINER(queue->next, struct myco_pending_publish, link);
        struct myco_err err = {0};
        int rc = core_publish_message(core, flags_of(next), &next->msg, NULL, &err);
        if (rc == MYCO_EFULL) return;
        finish_publish(next, rc, err.message);
    }
}

void core_publish_on_capacity_available(void *data)
{
    struct myco_core *core = data;
    MYCO_MAP_EACH_PAIR (struct myco_list, queue, key, &core->publish_queues) {
        retry_blocked_publishes(core, queue);
        free_queue_if_empty(core, key, queue);
    }
}

/* Fails the messages whose deadline is at or before `until_ms`. They are at the head of each queue,
 * because all messages have the same timeout. */
static void fail_publishes(
    struct myco_core *core, uint64_t until_ms, int status, const char *message)
{
    MYCO_MAP_EACH_PAIR (struct myco_list, queue, key, &core->publish_queues) {
        while (!myco_list_empty(queue)) {
            struct myco_pending_publish *next =
                MYCO_CONTAINER(queue->next, struct myco_pending_publish, link);
            if (next->deadline_ms > until_ms) break;
            finish_publish(next, status, message);
        }
        free_queue_if_empty(core, key, queue);
    }
}

static void expire_publishes(void *data)
{
    struct myco_core *core = data;
    fail_publishes(core, myco_now_ms(core->env), MYCO_ETIMEDOUT,
        "timed out waiting for space in a subscriber's buffer");
    if (core->publish_queues.count)
        myco_timer_start(&core->messages->blocked_publish_timer, TIMEOUT_CHECK_MS, 0);
}

void core_publish_backpressure_open(struct myco_core *core)
{
    myco_timer_init(&core->messages->blocked_publish_timer, core->env, expire_publishes, core);
}

void core_publish_backpressure_close(struct myco_core *core)
{
    struct myco_result closed = core_closing_result(core);
    myco_timer_stop(&core->messages->blocked_publish_timer);
    fail_publishes(core, UINT64_MAX, closed.status, closed.message);
    myco_map_free(&core->publish_queues);
}
