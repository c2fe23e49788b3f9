/* Batches that are so large that they need several requests to one primary. Catches: a shutdown
 * that drops the later requests or waits for them forever, a timeout that is reported as the
 * primary's fault, requests that wait for the object store sequentially, and a response that is
 * too large for a message. */
#include "control_kit.h"
#include "core/serve/atomic_update.h"
#include "core/serve/batch_codec.h"
#include "store/container.h"

#define CHANGES    24
#define VALUE_SIZE (1024 * 1024) /* Only one value fits in a request. */

static unsigned success_count;

static void on_results(const struct myco_result *results, size_t count, void *reply)
{
    success_count = 0;
    for (size_t i = 0; i < count; i++) success_count += results[i].status == 0;
    on_reply(&results[count - 1], reply);
}

/* `reply` receives the result of the last change. */
static void start_changes(unsigned node, uint64_t septum, struct myco_change change,
    unsigned timeout_ms, struct reply *reply)
{
    char keys[CHANGES][8];
    struct myco_change changes[CHANGES];
    const struct myco_change *pointers[CHANGES];
    struct myco_buf list = {0};
    for (unsigned i = 0; i < CHANGES; i++) {
        snprintf(keys[i], sizeof keys[i], "k%u", i);
        changes[i] = change;
        changes[i].key = myco_str(keys[i]);
        pointers[i] = &changes[i];
    }
    core_change_list_encode(pointers, CHANGES, &list);
    myco_core_write_batch(
        core_of(node), septum, myco_buf_as_slice(&list), timeout_ms, NULL, on_results, reply);
    myco_buf_free(&list);
}

static void start_batch(uint64_t septum, unsigned timeout_ms, struct reply *reply)
{
    struct myco_change put = {.kind = MYCO_CHANGE_PUT, .value = zeros(VALUE_SIZE)};
    start_changes(0, septum, put, timeout_ms, reply);
}

static void test_shutdown(void)
{
    struct reply reply = {0};
    cluster_start(1, 1, NO_STORE);
    start_batch(create_septum("s", "kind=durable hyphae=1"), 60000, &reply);
    stop_gracefully(0);
    is_int(success_count, CHANGES, "a shutdown completes all requests of a batch");
    cluster_stop();
}

static void test_shutdown_without_progress(void)
{
    struct reply reply = {0};
    cluster_start(1, 1, NO_STORE);
    start_batch(create_septum("s", "kind=durable hyphae=1 min_in_sync=2"), 3600000, &reply);
    stop_gracefully(0);
    is_int(await(&reply), MYCO_ECLOSED,
        "a batch that makes no progress fails with ECLOSED at shutdown");
    cluster_stop();
}

static void test_shutdown_leaves_time_for_upload(void)
{
    struct reply reply = {0};
    struct myco_sim_disk_options slow = {.write_min_ns = 200000000, .write_max_ns = 200000000};
    cluster_start(1, 1, SHARED_STORE);
    uint64_t septum = create_septum("s", "kind=durable hyphae=1");
    core_of(0)->options.shutdown_upload_ms = 3000;
    myco_sim_disk_options(myco_sim_disk(cluster.sim, 0), &slow);
    start_batch(septum, 60000, &reply);
    myco_core_leave(core_of(0), 10000, NULL, NULL);
    run_for(20000);
    ok(success_count > 0, "a shutdown waits for a part of a slow batch");
    is_int(myco_core_leave_result(core_of(0))->code, 0,
        "a shutdown during a slow batch still completes its final upload");
    cluster_stop();
}

static void test_timeout(void)
{
    struct reply reply = {0};
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("s", "kind=durable hyphae=1");
    run_for(3000);
    start_batch(septum, 2, &reply);
    expect(&reply, MYCO_ETIMEDOUT, "timed out", "a change that was never sent reports a timeout");
    is_int(core_paced_change_count(core_of(0)), 0,
        "a batch that has timed out no longer delays a shutdown");
    cluster_stop();
}

static void test_object_level(void)
{
    struct reply reply = {0};
    struct myco_sim_disk_options slow = {.write_min_ns = 200000000, .write_max_ns = 200000000};
    cluster_start(1, 1, SHARED_STORE);
    uint64_t septum = create_septum("s", "kind=durable hyphae=1 level=object");
    put_keys(0, septum, 0, 1, 1);
    myco_sim_disk_options(myco_sim_shared_disk(cluster.sim, 0), &slow);
    start_batch(septum, 8000, &reply);
    await(&reply);
    is_int(success_count, CHANGES,
        "the requests of a batch at level=object wait for the object store concurrently");
    cluster_stop();
}

/* Returns the number of changes that have succeeded. */
static unsigned run_changes(
    unsigned node, uint64_t septum, enum myco_change_kind kind, struct myco_slice value)
{
    struct reply reply = {0};
    start_changes(node, septum, (struct myco_change){.kind = kind, .value = value}, 10000, &reply);
    await(&reply);
    return success_count;
}

static void test_large_results(void)
{
    static const uint8_t query[] = {CORE_QUERY_POSITIONS, 0, 0};
    struct myco_buf insert = {0}, removal = {0};
    myco_edits_begin(&insert, MYCO_TYPE_LIST);
    myco_edit_insert(&insert, 0, zeros(VALUE_SIZE));
    myco_edits_begin(&removal, MYCO_TYPE_LIST);
    myco_edit_remove_range(&removal, 0, 1);
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("s", "kind=durable hyphae=1 replicas=1 types=yes");
    run_for(3000);
    uint64_t primary = myco_state_septum(core_of(0)->state, septum)->shards[0].set.primary;
    unsigned client = primary == core_of(0)->identity.id;
    run_changes(!client, septum, MYCO_CHANGE_EDIT, myco_buf_as_slice(&insert));
    is_int(run_changes(client, septum, MYCO_CHANGE_ELEMENTS, myco_bytes(query, sizeof query)),
        CHANGES, "a batch returns more elements than fit in a message");
    is_int(run_changes(client, septum, MYCO_CHANGE_EDIT, myco_buf_as_slice(&removal)), CHANGES,
        "a batch returns more removed elements than fit in a message");
    run_changes(!client, septum, MYCO_CHANGE_PUT, zeros(VALUE_SIZE));
    is_int(run_changes(client, septum, MYCO_CHANGE_TAKE, myco_bytes(NULL, 0)), CHANGES,
        "a batch returns more taken values than fit in a message");
    myco_buf_free(&insert);
    myco_buf_free(&removal);
    cluster_stop();
}

int main(void)
{
    test_shutdown();
    test_shutdown_without_progress();
    test_shutdown_leaves_time_for_upload();
    test_timeout();
    test_object_level();
    test_large_results();
    return plan_done();
}
