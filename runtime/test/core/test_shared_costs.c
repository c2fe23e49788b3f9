/* Idle septa, watches and client nodes must share a node's memory, polls and connections, so that
 * the cost does not grow with their number. */
#include "base/internal_limits.h"
#include "control_kit.h"
#include "core/client/client_internal.h"
#include "core/client/op.h"
#include "core/reshard/reshard.h"
#include "core/shards/active_replicas.h"
#include "platform/memory.h"
#include "pubsub/bus.h"
#include "route/route.h"
#include "store/shard_log_holds.h"

#define MIB (UINT64_C(1) << 20)
#define WATCHERS                                                                                   \
    1100 /* With a poll for each of 64 shards, they would exceed the operations' limit. */
#define SHARDS  64
#define CLIENTS 12

/* ── Log records ── */

/* Returns the bytes that the logs of a septum retain on n0, or those of all septa if it is 0. */
static uint64_t retained_bytes(uint64_t septum)
{
    uint64_t bytes = 0;
    MYCO_MAP_EACH (struct core_replica, replica, &core_of(0)->replicas)
        if (!septum || replica->septum == septum) bytes += myco_shard_retained_size(replica->shard);
    return bytes;
}

static uint64_t used_memory;

static bool measure_memory(uint64_t limit, struct myco_memory_usage *usage)
{
    *usage = (struct myco_memory_usage){used_memory, limit, "--memory"};
    return true;
}

static void trim_nothing(void)
{
}

static void test_log_budget(void)
{
    const uint64_t budget = 2 * MIB, checked_every = budget / 8;
    uint64_t septa[4];
    cluster_create(1, 1, NO_STORE);
    cluster.nodes[0].options.memory_max = 32 * budget;
    cluster.nodes[0].options.measure_memory = measure_memory;
    cluster.nodes[0].options.trim_memory = trim_nothing;
    used_memory = 20 * MIB;
    start_node(0);
    await_ready();
    for (unsigned i = 0; i < 4; i++) {
        septa[i] = create_septum(name_of(i), "kind=durable shards=4");
        put_keys(0, septa[i], 0, 64, 16384);
        run_for(i < 3 ? 100 : 20000);
    }
    ok(retained_bytes(0) <= budget + checked_every,
        "the in-memory logs of all septa fit in one shared budget");
    ok(retained_bytes(0) >= budget / 4,
        "the in-memory logs use at least a quarter of their budget");
    put_keys(0, septa[0], 0, 128, 16384);
    run_for(100);
    ok(retained_bytes(septa[0]) > MIB * 3 / 4,
        "a septum that is being written takes over log memory from idle septa");
    kill_node(0);
    start_node(0);
    ok(retained_bytes(0) <= budget + checked_every,
        "the logs fit in their budget after the journal's replay");
    await_ready();
    used_memory = 50 * MIB;
    run_for(2000);
    ok(retained_bytes(0) <= budget / 8, "the logs shrink when the node is short of memory");
    cluster_stop();
}

/* ── Restarts ── */

static void set_flag(void *flag)
{
    *(bool *)flag = true;
}

static bool is_flag_set(void *flag)
{
    return *(bool *)flag;
}

static bool hold_back_one_copy(
    unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    (void)host, (void)peer;
    struct myco_reader in = myco_reader(payload.data, payload.size);
    bool is_replication = type == MYCO_MESSAGE_REPLICATION || type == MYCO_MESSAGE_REPLICATION_BULK;
    return !is_replication || myco_read_u64(&in) != septum_named(0, "single")->id;
}

static void test_long_leave(void)
{
    bool has_left = false;
    cluster_start(3, 3, NO_STORE);
    create_septum("rows", "kind=durable");
    create_septum("single", "kind=durable shards=6 replicas=0");
    cluster.accepts = hold_back_one_copy;
    myco_core_leave(core_of(2), 30000, set_flag, &has_left);
    run_for(5000);
    unsigned active_count = 0;
    CORE_EACH_ACTIVE (replica, core_of(2)) active_count++;
    ok(!has_left && active_count <= 6,
        "a stopping node's ticks visit only the shards that it has not handed over (%u)",
        active_count);
    cluster.accepts = NULL;
    run_until(is_flag_set, &has_left, "the leave");
    cluster_stop();
}

static void test_commands_of_restart(void)
{
    enum { SEPTA = 16 };
    bool has_left = false;
    cluster_start(3, 3, NO_STORE);
    for (unsigned i = 0; i < SEPTA; i++) create_septum(name_of(i), "kind=durable shards=32");
    uint64_t index = myco_raft_log_commit_index(core_of(0)->log);
    myco_core_leave(core_of(2), 30000, set_flag, &has_left);
    run_until(is_flag_set, &has_left, "the leave");
    kill_node(2);
    start_node(2);
    await_ready();
    unsigned command_count = (unsigned)(myco_raft_log_commit_index(core_of(0)->log) - index);
    ok(command_count < SEPTA * 32 / 2,
        "a node's restart batches the changes of many shards into few Raft commands (%u)",
        command_count);
    cluster_stop();
}

static void test_restart_at_memory_limit(void)
{
    bool has_left = false;
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("rows", "kind=durable shards=4 replicas=2");
    struct reply reply = {0};
    for (unsigned i = 0; i < 64;
         i++) { /* Writes so much that a replica cannot catch up from the logs. */
        put_keys(0, septum, i, i + 1, 65536);
        myco_core_del(core_of(0), septum, key_of(i), NULL, on_reply, &reply);
        require(&reply, "delete a key");
    }
    myco_core_leave(core_of(2), 30000, set_flag, &has_left);
    run_until(is_flag_set, &has_left, "the leave");
    wipe_node(2);
    cluster.nodes[2].options = (struct myco_core_options){
        .memory_max = 64 * MIB, .measure_memory = measure_memory, .trim_memory = trim_nothing};
    used_memory = 60 * MIB;
    start_node(2);
    run_for(10000);
    unsigned in_sync_count = 0;
    for (unsigned i = 0; i < 4; i++)
        in_sync_count += septum_named(0, "rows")->shards[i].set.in_sync_count;
    ok(myco_core_is_ready(core_of(2)) && in_sync_count == 12,
        "a node that is short of memory receives empty shards, and becomes ready");
    cluster_stop();
}

/* ── Watches ── */

static struct watcher {
    struct core_watch *watch;
    unsigned events, gaps;
    int end_status;
    bool is_ready, pauses;
} watchers[WATCHERS];

static bool on_page(const struct myco_watch_page *page, void *data)
{
    struct watcher *watcher = data;
    watcher->events += (unsigned)page->count;
    watcher->gaps += page->status == MYCO_ECOMPACTED;
    watcher->is_ready |= page->ready;
    if (page->status && page->status != MYCO_ECOMPACTED) watcher->end_status = page->status;
    return !watcher->pauses;
}

/* Opens watcher `number`, whose prefix matches only the key k(number + 10000). */
static void open_watcher(unsigned host, uint64_t septum, unsigned number, struct myco_slice token)
{
    watchers[number] = (struct watcher){myco_core_watch(
        core_of(host), septum, key_of(10000 + number), token, on_page, &watchers[number], NULL)};
}

static void put_watched_keys(uint64_t septum, unsigned first, unsigned end)
{
    put_keys(0, septum, 10000 + first, 10000 + end, 1);
    run_for(100);
}

static unsigned operation_count(unsigned host)
{
    unsigned count = 0;
    MYCO_LIST_EACH (link, &core_of(host)->client->pending_ops) count++;
    return count;
}

/* Returns whether the first `count` watchers have had `events` events, and all others none. */
static bool have_events(unsigned count, unsigned events)
{
    for (unsigned i = 0; i < WATCHERS; i++)
        if (watchers[i].events != (i < count ? events : 0) || watchers[i].gaps ||
            watchers[i].end_status || !watchers[i].is_ready) {
            note("watcher %u has %u events and %u gaps", i, watchers[i].events, watchers[i].gaps);
            return false;
        }
    return true;
}

static bool has_resharded(void *unused)
{
    (void)unused;
    const struct myco_septum_record *septum = septum_named(1, "rows");
    return septum->reshard_count && !septum->reshard;
}

static void test_many_watches(void)
{
    struct myco_buf token = {0};
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("rows", "kind=durable shards=64 replicas=1");
    put_watched_keys(septum, 0, 50);
    for (unsigned i = 0; i < WATCHERS; i++) open_watcher(1, septum, i, myco_str(""));
    ok(operation_count(1) <= MYCO_DEFAULT_LIMIT_WATCH_POLLS_PER_SEPTUM + 2 * SHARDS,
        "watches that start together share their first polls");
    run_for(11000);
    ok(have_events(0, 0), "all watches become ready, and receive no earlier changes");
    is_int(operation_count(1), SHARDS, "idle watches share one poll for each shard");
    put_watched_keys(septum, 0, 50);
    ok(have_events(50, 1), "a change reaches only the watches of its key");
    is_int(operation_count(1), SHARDS, "the watches share their polls again after the changes");

    watchers[0].pauses = true;
    put_watched_keys(septum, 0, 50);
    put_watched_keys(septum, 0, 50);
    for (unsigned i = 0; i < 4; i++) put_keys(0, septum, 10000, 10001, 200000);
    run_for(3000);
    watchers[0].pauses = false;
    myco_core_watch_resume(watchers[0].watch);
    run_for(100);
    watchers[0].events -= 4;
    ok(have_events(50, 3), "a paused watch receives all changes when it resumes");

    myco_core_watch_token(watchers[1].watch, &token);
    myco_core_unwatch(watchers[1].watch);
    put_watched_keys(septum, 0, 50);
    open_watcher(1, septum, 1, myco_buf_as_slice(&token));
    watchers[1].events = 3;
    run_for(100);
    ok(have_events(50, 4),
        "a watch resumes from the token of an idle watch without missing a change");

    kill_node(2);
    run_for(3000);
    put_watched_keys(septum, 0, 50);
    ok(have_events(50, 5), "all watches continue after a failover");
    core_reshard_start(core_of(0), "rows", 8, false, 0, core_ignore_result, NULL);
    put_watched_keys(septum, 0, 50);
    run_until(has_resharded, NULL, "the resharding");
    put_watched_keys(septum, 0, 50);
    ok(have_events(50, 7), "all watches continue after a resharding");
    run_for(11000);
    is_int(operation_count(1), 8, "idle watches share one poll per new shard");

    delete_septum(0, "rows");
    run_for(1000);
    unsigned closed_count = 0;
    for (unsigned i = 0; i < WATCHERS; i++) closed_count += watchers[i].end_status == MYCO_ECLOSED;
    is_int(closed_count, WATCHERS, "deleting the septum closes all its watches");
    myco_buf_free(&token);
    cluster_stop();
}

static void test_gap_for_idle_watches(void)
{
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("rows", "kind=cache shards=8 replicas=0");
    for (unsigned i = 0; i < WATCHERS; i++) open_watcher(1, septum, i, myco_str(""));
    run_for(11000);
    kill_node(2);
    run_for(3000);
    put_watched_keys(septum, 0, 50);
    unsigned informed_count = 0;
    for (unsigned i = 0; i < WATCHERS; i++)
        informed_count += watchers[i].gaps && watchers[i].events == (i < 50);
    is_int(informed_count, WATCHERS,
        "idle watches report a gap when a cache shard is lost, and continue");
    cluster_stop();
}

static unsigned request_count;

static bool lose_first_request(
    unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    (void)host, (void)peer, (void)payload;
    return type != MYCO_MESSAGE_REQUEST || ++request_count > 1;
}

/* The watch that makes its group large starts the shared polls, and then asks for its positions. */
static void test_late_first_shared_poll(void)
{
    const unsigned last = MYCO_DEFAULT_LIMIT_WATCH_POLLS_PER_SEPTUM / SHARDS;
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("rows", "kind=durable shards=64 replicas=1");
    for (unsigned i = 0; i < last; i++) open_watcher(1, septum, i, myco_str(""));
    run_for(1000);
    cluster.accepts = lose_first_request;
    open_watcher(1, septum, last, myco_str(""));
    run_for(100);
    unsigned earlier_count = request_count;
    run_for(1000);
    ok(!watchers[last].is_ready, "a new watch waits for a shared poll whose request was lost");
    is_int(request_count - earlier_count, 0, "the watch sends no requests while it waits");
    run_for(20000);
    ok(watchers[last].is_ready, "the watch becomes ready once the shared poll has been repeated");
    is_int(operation_count(1), SHARDS, "the watch then shares the polls of the others");
    put_watched_keys(septum, last, last + 1);
    ok(watchers[last].events == 1 && !watchers[last].gaps, "the watch receives its changes");
    cluster.accepts = NULL;
    cluster_stop();
}

/* The long polls of watches could otherwise use up the node's limit of operations in flight. */
static void test_polls_leave_room(void)
{
#ifdef MYCO_LIMITS_ARE_VARIABLE
    cluster_start(3, 3, NO_STORE);
    uint64_t septum = create_septum("rows", "kind=durable shards=12 replicas=1");
    myco_small_limits[MYCO_LIMIT_ID_OPERATIONS].value = 4;
    open_watcher(1, septum, 0, myco_str(""));
    run_for(100);
    struct reply reply = {0};
    myco_core_put(core_of(1), septum, key_of(0), zeros(1), NULL, on_reply, &reply);
    is_int(await(&reply), 0, "waiting polls do not count towards the limit of operations");
    myco_small_limits[MYCO_LIMIT_ID_OPERATIONS].value = 0;
    cluster_stop();
#else
    skip("the limits of this build are constants");
#endif
}

/* ── Client nodes ── */

static unsigned links_between_clients(unsigned member_count)
{
    unsigned count = 0;
    for (unsigned host = member_count; host < cluster.count; host++) {
        uint32_t cursor = 0;
        for (uint64_t id; (id = myco_route_next_linked_peer(core_of(host)->route, &cursor));)
            count += host_of(id) > host;
    }
    return count;
}

static void count_message(const struct myco_msg *msg, void *count)
{
    (void)msg;
    ++*(unsigned *)count;
}

static void subscribe(unsigned host, const char *subject, unsigned *count)
{
    struct myco_bus_sub *sub;
    if (myco_bus_subscribe(
            core_of(host)->bus, myco_str(subject), myco_str(""), count_message, count, &sub, NULL))
        bail_out("cannot subscribe");
}

static void publish(unsigned host, const char *subject)
{
    if (myco_bus_publish(
            core_of(host)->bus, myco_str(subject), myco_str("x"), myco_str(""), NULL, NULL))
        bail_out("cannot publish");
}

static bool delay_subscriptions(
    unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    (void)peer, (void)payload;
    return host != cluster.count - 1 || type != MYCO_MESSAGE_INTEREST;
}

static void test_client_links(unsigned member_count)
{
    unsigned last = member_count + CLIENTS - 1, to_all = 0, to_one = 0;
    cluster_start(last + 1, member_count, NO_STORE);
    for (unsigned host = member_count; host <= last; host++) {
        cluster.nodes[host].is_client = true;
        start_node(host);
        await_ready();
        if (host < last) subscribe(host, "all", &to_all);
    }
    publish(last, "all");
    run_for(10000);
    is_int(to_all, CLIENTS - 1, "a new client node reaches all subscribers as soon as it is ready");
    is_int(links_between_clients(member_count), 0, "idle client nodes have no links to each other");
    subscribe(last - 1, "one", &to_one);
    run_for(1000);
    for (unsigned i = 0; i < 100; i++) {
        publish(last, "one");
        run_for(100);
    }
    is_int(links_between_clients(member_count), 1,
        "two client nodes connect directly while they exchange messages");
    run_for(10000);
    is_int(links_between_clients(member_count), 0,
        "the two client nodes disconnect when their traffic ends");
    is_int(to_one, 100, "no message is lost while client nodes connect and disconnect");

    kill_node(last);
    cluster.accepts = delay_subscriptions;
    run_for(5000);
    start_node(last);
    run_for(700);
    ok(!myco_core_is_ready(core_of(last)),
        "a client node is not ready until it has received the members' subscriptions");
    await_ready();
    cluster.accepts = NULL;

    for (unsigned host = 0; host < member_count; host++) kill_node(host);
    run_for(15000);
    publish(last - 2, "one");
    run_for(100);
    is_int(to_one, 101, "client nodes exchange messages while all members are down");
    cluster_stop();
}

int main(void)
{
    test_log_budget();
    test_long_leave();
    test_commands_of_restart();
    test_restart_at_memory_limit();
    test_many_watches();
    test_gap_for_idle_watches();
    test_late_first_shared_poll();
    test_polls_leave_room();
    test_client_links(1);
    test_client_links(3);
    return plan_done();
}
