/* Most functions of the C API are measured through the Lua API and the modules, which call them.
 * These steps call the others. Each step can be repeated, and leaves the state at its size. */
#include "c_operations.h"

#include <errno.h>
#include <semaphore.h>
#include <string.h>

#include "../bench.h"
#include "mycorrizal_relay.h"

#define WAIT_MS 60000

static struct myco *node;
static struct myco_septum *septum;
static struct myco_stream *stream;
static struct myco_consumer *consumer;
static struct myco_slice key, prefix, text, fresh;
static unsigned middle;

/* The results of a step. */
static struct myco_err err;
static struct myco_value value;
static struct myco_changed changed;
static struct myco_position position;
static struct myco_stream_page kept;
static struct myco_page page;
static uint64_t count;
static const struct myco_job *job;
static sem_t completed;

static const struct myco_scan_options last_keys = {sizeof last_keys, .limit = 10, .reverse = true};

static int check(int status)
{
    if (status) fail(err.code ? err.message : myco_strerror(status));
    return 0;
}

/* Waits for the callback of an asynchronous call that returned `status`. */
static int await(int status)
{
    check(status);
    while (sem_wait(&completed))
        if (errno != EINTR) fail("cannot wait for a callback");
    return 0;
}

static void on_result(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->status) fail(result->message);
    sem_post(&completed);
}

static void on_scanned(const struct myco_page *scanned, void *data)
{
    on_result(&(struct myco_result){.status = scanned->status, .message = scanned->message}, data);
}

static void on_results(const struct myco_result *results, size_t size, void *data)
{
    (void)size;
    on_result(results, data);
}

static void on_job(const struct myco_job *next, int status, const char *message, void *data)
{
    job = next;
    on_result(&(struct myco_result){.status = status, .message = message}, data);
}

static void on_closed(void *data)
{
    on_result(&(struct myco_result){0}, data);
}

static void on_duty(const struct myco_election_state *duty, void *data)
{
    if (duty->held) on_closed(data);
}

static void on_lock(const struct myco_lock_state *state, void *data)
{
    if (state->held) on_closed(data);
}

static void on_message(const struct myco_msg *msg, void *data)
{
    (void)msg;
    on_closed(data);
}

static void on_channel(uint64_t from, struct myco_slice bytes, void *data)
{
    (void)from, (void)bytes, (void)data;
}

static bool on_changes(const struct myco_watch_page *changes, void *data)
{
    if (changes->status) fail(changes->message);
    if (changes->ready) on_closed(data);
    return true;
}

static void on_event(const struct myco_event *event, void *data)
{
    (void)event, (void)data;
}

static void on_load(struct myco_load *load, void *data)
{
    (void)data;
    if (load->key.size == fresh.size)
        myco_load_complete(load, text, 0);
    else
        myco_load_failed(load, MYCO_ENOTFOUND, "absent");
}

static void on_batch(struct myco_batch *batch, void *data)
{
    myco_batch_complete(batch, 0, NULL);
    on_closed(data);
}

static int load(void)
{
    struct myco_loader *loader;
    check(myco_loader(septum, NULL, on_load, NULL, &loader, &err));
    check(myco_loader_get(loader, fresh, &value, &err));
    if (myco_loader_get(loader, myco_str("absent key"), &changed.value, NULL) != MYCO_ENOTFOUND)
        fail("a loader returned an absent key");
    myco_loader_close(loader, on_closed, NULL);
    return await(myco_invalidate(septum, fresh, &err));
}

static int write_behind(void)
{
    struct myco_write_behind_options options = {.size = sizeof options, .wait_ms = 1};
    struct myco_write_behind_writer *behind;
    check(myco_write_behind(septum, "c", &options, on_batch, NULL, &behind, &err));
    await(myco_put(septum, key, text, NULL, NULL, &err));
    check(myco_write_behind_flush(septum, &err));
    myco_write_behind_close(behind, on_closed, NULL);
    await(0);
    return myco_write_behind_remove(septum, "c", &err);
}

static int watch_keys(void)
{
    struct myco_watch *watch;
    await(myco_watch_keys(septum, prefix, on_changes, NULL, &watch, &err));
    myco_unwatch(watch, on_closed, NULL);
    return await(0);
}

static int follow(void)
{
    struct myco_event_watch *follower;
    check(myco_watch_events(node, UINT64_MAX, on_event, NULL, &follower, &err));
    myco_unwatch_events(follower, on_closed, NULL);
    return await(0);
}

static int edit(void)
{
    struct myco_edit put = {.kind = MYCO_EDIT_PUT, .element = {.key = key, .value = text}};
    struct myco_query query = {.keys = &key, .key_count = 1};
    struct myco_edited edited;
    struct myco_elements elements;
    check(myco_edit(septum, myco_str("hash"), MYCO_TYPE_HASH, &put, 1, NULL, &edited, &err));
    check(myco_elements(septum, myco_str("hash"), &query, NULL, &elements, &err));
    myco_elements_release(&edited.taken);
    myco_elements_release(&elements);
    return 0;
}

static int create_septum(void)
{
    struct myco_septum *created;
    check(myco_septum(node, "c", "hyphae=1", &created, &err));
    return myco_septum_delete(node, "c", &err);
}

static int create_stream(void)
{
    struct myco_stream *created;
    check(myco_stream(node, "c", "hyphae=1", &created, &err));
    await(myco_stream_set_subjects_async(created, "bound.>", 0, on_result, NULL));
    return myco_stream_delete(node, "c", &err);
}

static int subscribe(void)
{
    struct myco_sub *sub;
    check(myco_subscribe(node, "c.*", NULL, on_message, NULL, &sub, &err));
    await(myco_publish(node, "c.1", text, NULL, &err));
    await(myco_publish_with(node, "c.2", text, NULL, &err));
    myco_unsubscribe(sub, on_closed, NULL);
    return await(0);
}

static int fetch(void)
{
    check(myco_stream_publish(stream, "orders.c", text, NULL, &position, &err));
    check(myco_fetch(consumer, 1, WAIT_MS, &kept, &err));
    return myco_ack(consumer, &kept.items[0].position);
}

static int settle_through(void)
{
    check(myco_stream_publish(stream, "orders.c", text, NULL, &position, &err));
    check(myco_fetch(consumer, 1, WAIT_MS, &kept, &err));
    return await(myco_stream_ack_through_async(stream, "c", &position, 0, on_result, NULL));
}

static int join_group(void)
{
    struct myco_consume_options options = {.size = sizeof options, .from = MYCO_FROM_END};
    struct myco_consumer *member;
    check(myco_consume(stream, "c-joined", &options, NULL, NULL, &member, &err));
    myco_consumer_close(member, on_closed, NULL);
    return await(0);
}

static int work(void)
{
    struct myco_schedule push = {.size = sizeof push, .verb = MYCO_SCHEDULE_PUSH, .queue = "mail"};
    struct myco_worker *worker;
    check(myco_schedule(node, &push, &value, &err));
    check(myco_worker_open(node, "mail", &worker, &err));
    check(myco_worker_next(worker, WAIT_MS, &job, &err));
    check(myco_job_progress(job, 50, NULL));
    check(myco_job_watch(job, on_result, NULL));
    await(myco_job_finish(job, MYCO_JOB_DONE, NULL, &err));
    await(myco_worker_next_async(worker, WAIT_MS, on_job, NULL));
    await(myco_job_finish_async(job, MYCO_JOB_RELEASE, NULL, on_result, NULL));
    check(myco_worker_next(worker, WAIT_MS, &job, &err));
    check(myco_job_finish_delayed(job, MYCO_JOB_RELEASE, 1, NULL, &err));
    check(myco_worker_next(worker, WAIT_MS, &job, &err));
    await(myco_job_finish_delayed_async(job, MYCO_JOB_RELEASE, 1, NULL, on_result, NULL));
    myco_worker_stop(worker);
    myco_worker_close(worker);
    return 0;
}

static int campaign(void)
{
    struct myco_election *election;
    await(myco_campaign(node, "c", on_duty, NULL, &election, &err));
    myco_resign(election, on_closed, NULL);
    return await(0);
}

static int unlock(struct myco_lock *lock)
{
    if (!myco_lock_held(lock, NULL)) fail("a lock is not held");
    myco_unlock(lock, on_closed, NULL);
    return await(0);
}

static int lock(void)
{
    struct myco_lock *held;
    check(myco_lock(node, "c1", NULL, NULL, NULL, &held, &err));
    unlock(held);
    check(myco_lock_with(node, "c2", NULL, NULL, NULL, &held, &err));
    check(myco_lock_release(held, 0, &err));
    await(myco_lock_with_async(node, "c3", NULL, on_lock, NULL, &held, &err));
    return unlock(held);
}

static int open_channel(void)
{
    struct myco_channel *channel;
    check(myco_channel_open(node, "c", on_channel, NULL, &channel, &err));
    check(myco_channel_send(channel, NULL, 0, text, &err));
    check(myco_channel_nodes(channel, &value, &err));
    myco_channel_close(channel);
    return 0;
}

/* X(name, expression that returns a status) */
#define STEPS(X)                                                                                   \
    X(myco_get, myco_get(septum, key, &value, &err))                                               \
    X(myco_try_get, myco_try_get(septum, key, &value))                                             \
    X(myco_get_async, await(myco_get_async(septum, key, 0, on_result, NULL)))                      \
    X(myco_get_with, myco_get_with(septum, key, NULL, &value, &err))                               \
    X(myco_get_with_async, await(myco_get_with_async(septum, key, NULL, on_result, NULL)))         \
    X(myco_get_many, myco_get_many(septum, &key, 1, &value, &err))                                 \
    X(myco_read, myco_read(septum, key, NULL, &value, &err))                                       \
    X(myco_put, myco_put(septum, fresh, text, NULL, NULL, &err))                                   \
    X(myco_put_many, myco_put_many(septum, &key, &text, 1, &err))                                  \
    X(myco_del, myco_del(septum, fresh, NULL, &err))                                               \
    X(myco_incr, myco_incr(septum, key, 1, &(int64_t){0}, &err))                                   \
    X(myco_append, myco_append(septum, fresh, text, &(size_t){0}, &err))                           \
    X(myco_touch, myco_touch(septum, key, MYCO_TTL_NEVER, &value, &err))                           \
    X(myco_process, myco_process(septum, key, "keep", text, &value, &err))                         \
    X(myco_change, myco_change(septum, &swap, NULL, &changed, &err))                               \
    X(myco_change_many, myco_change_many(septum, &swap, 1, NULL, &changed, &err))                  \
    X(myco_commit, myco_commit(septum, &swap, 1, NULL, &changed, &err))                            \
    X(myco_commit_async, await(myco_commit_async(septum, &swap, 1, NULL, on_results, NULL)))       \
    X(myco_commit_outbox, myco_commit_outbox(septum, &swap, 1, &mail, 1, NULL, &changed, &err))    \
    X(myco_outbox_discard, myco_outbox_discard(septum, "orders", NULL, &count, &err))              \
    X(myco_count, myco_count(septum, &count, &err))                                                \
    X(myco_count_async, await(myco_count_async(septum, 0, on_result, NULL)))                       \
    X(myco_count_prefix, myco_count_prefix(septum, prefix, &count, &err))                          \
    X(myco_scan, myco_scan(septum, prefix, myco_str(""), 10, false, 0, &page, &err))               \
    X(myco_scan_async,                                                                             \
        await(myco_scan_async(septum, prefix, myco_str(""), 10, false, 0, on_scanned, NULL)))      \
    X(myco_scan_with, myco_scan_with(septum, &last_keys, &page, &err))                             \
    X(myco_loader, load())                                                                         \
    X(myco_write_behind, write_behind())                                                           \
    X(myco_watch_keys, watch_keys())                                                               \
    X(myco_watch_events, follow())                                                                 \
    X(myco_edit, edit())                                                                           \
    X(myco_septum, create_septum())                                                                \
    X(myco_septum_alter, myco_septum_alter(node, "data", "ttl=30d", &err))                         \
    X(myco_subscribe, subscribe())                                                                 \
    X(myco_request, myco_request(node, "echo", text, 0, &value, &err))                             \
    X(myco_request_async, await(myco_request_async(node, "echo", text, 0, on_result, NULL)))       \
    X(myco_flush, myco_flush(node, &err))                                                          \
    X(myco_stream, create_stream())                                                                \
    X(myco_stream_publish, myco_stream_publish(stream, "orders.1", text, NULL, &position, &err))   \
    X(myco_stream_publish_many,                                                                    \
        myco_stream_publish_many(stream, &message, 1, NULL, &position, &err))                      \
    X(myco_relay_deliver, await(myco_relay_deliver(node, &relayed, on_result, NULL)))              \
    X(myco_stream_read, myco_stream_read(stream, 0, MYCO_FROM_OFFSET, middle, 1, 0, &kept, &err))  \
    X(myco_consume, join_group())                                                                  \
    X(myco_fetch, fetch())                                                                         \
    X(myco_stream_ack_through_async, settle_through())                                             \
    X(myco_worker_next, work())                                                                    \
    X(myco_campaign, campaign())                                                                   \
    X(myco_lock, lock())                                                                           \
    X(myco_barrier, myco_barrier(node, "c", 1, WAIT_MS, &err))                                     \
    X(myco_sync, myco_sync(node, 0, &err))                                                         \
    X(myco_lookup, myco_lookup(node, "nats", NULL, &value, &err))                                  \
    X(myco_channel_open, open_channel())                                                           \
    X(myco_inspect, myco_inspect(node, "status", &value, &err))                                    \
    X(myco_inspect_async, await(myco_inspect_async(node, "status", on_result, NULL)))              \
    X(myco_wait_ready, myco_wait_ready(node, WAIT_MS, &err))                                       \
    X(myco_wait_ready_async, await(myco_wait_ready_async(node, WAIT_MS, on_result, NULL)))         \
    X(myco_cancel, myco_cancel(node, &count) < 0)

static int run_step(const char *name)
{
    const struct myco_change swap = {.kind = MYCO_CHANGE_SWAP, .key = key, .value = text};
    const struct myco_stream_message message = {.subject = "orders.1", .data = text};
    const struct myco_msg relayed = {.subject = myco_str("idle.1"), .data = text};
    const struct myco_outbox_item mail = {.queue = "mail", .data = text};
#define X(step, expression)                                                                        \
    if (strcmp(name, #step) == 0) return expression;
    STEPS(X)
#undef X
    return MYCO_ENOTSUP;
}

void c_operations_run(const char *name)
{
    check(run_step(name));
    myco_value_release(&value);
    myco_value_release(&changed.value);
    myco_page_release(&page);
    myco_stream_page_release(&kept);
}

void c_operations_open(struct myco *opened, unsigned size)
{
    static char middle_key[32];
    struct myco_consume_options options = {
        .size = sizeof options, .from = MYCO_FROM_END, .filter = "orders.c"};
    node = opened;
    middle = size / 2;
    snprintf(middle_key, sizeof middle_key, "k%u", middle);
    key = myco_str(middle_key);
    prefix = myco_str("few");
    text = myco_str("1");
    fresh = myco_str("fresh");
    sem_init(&completed, 0, 0);
    check(myco_septum(node, "data", NULL, &septum, &err));
    check(myco_stream(node, "orders", NULL, &stream, &err));
    check(myco_consume(stream, "c", &options, NULL, NULL, &consumer, &err));
}
