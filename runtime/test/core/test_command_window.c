/* A node's command window limits its pending Raft commands. While the window is full, further
 * commands are rejected asynchronously. The node's internal work must resume once the window has
 * free space. */
#include "base/internal_limits.h"
#include "consensus/leader/command_submission.h"
#include "control_kit.h"
#include "core/replication/replication_internal.h"
#include "core/shards/replicas.h"

/* The host whose commands the leader does not receive, or UINT_MAX. */
static unsigned muted_host = UINT_MAX;

static bool drop_commands(unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    (void)host, (void)payload;
    return type != MYCO_MESSAGE_SUBMIT || muted_host == UINT_MAX ||
           peer != core_of(muted_host)->identity.id;
}

static void fill_window(unsigned host)
{
    struct myco_buf body = {0};
    while (myco_commands_submit(
               core_of(host)->commands, MYCO_COMMAND_BARRIER, &body, 60000, NULL, NULL) == 0) {
    }
}

/* Fills a follower's window of pending Raft commands, and keeps it full until unblock_window(). */
static void block_window(unsigned host)
{
    muted_host = host;
    cluster.accepts = drop_commands;
    fill_window(host);
}

static void unblock_window(void)
{
    muted_host = UINT_MAX;
}

static bool holds_within(uint64_t ms, bool (*holds)(void *data), void *data)
{
    return myco_sim_run_until(cluster.sim, holds, data, ms);
}

static unsigned follower_host(void)
{
    return (leader_host(0, "nodosum") + 1) % 3;
}

struct retrying_caller {
    struct myco_core *core;
    unsigned calls;
    int status;
};

static void retry_if_full(const struct myco_result *result, void *data)
{
    struct retrying_caller *caller = data;
    caller->status = result->status;
    if (++caller->calls < 100 && result->status == MYCO_EFULL)
        myco_core_catch_up(caller->core, 0, retry_if_full, caller);
}

static void test_refusal(void)
{
    struct reply reply = {0};
    cluster_start(3, 3, NO_STORE);
    unsigned host = follower_host();
    block_window(host);
    myco_core_catch_up(core_of(host), 0, on_reply, &reply);
    is_int(reply.calls, 0, "the rejection of a command is not delivered inside the call");
    expect(&reply, MYCO_EFULL, "too many cluster commands",
        "a command fails with EFULL while the window is full");

    struct retrying_caller caller = {core_of(host)};
    myco_core_catch_up(core_of(host), 0, retry_if_full, &caller);
    unblock_window();
    kill_node(host);
    is_int(caller.calls, 2,
        "closing the node delivers a pending rejection, and fails the caller's retry");
    is_int(caller.status, MYCO_ECLOSED, "the retry fails with ECLOSED");
    cluster_stop();
}

static bool has_no_replicas(void *core)
{
    return ((struct myco_core *)core)->replicas.count == 0;
}

static bool has_frozen_replica(void *data)
{
    struct myco_core *core = data;
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas)
        if (replica->replication.frozen_barrier) return true;
    return false;
}

/* A node deletes a replica that has moved to another node only after it has committed a no-op Raft
 * command. */
static void test_unwanted_replicas(void)
{
    struct reply reply = {0};
    cluster_start(3, 3, NO_STORE);
    create_septum("rows", "kind=durable hyphae=1 replicas=3");
    unsigned primary = host_of(septum_named(0, "rows")->shards[0].set.primary);
    unsigned leader = leader_host(0, "nodosum"), host = 0;
    while (host == primary || host == leader) host++;
    block_window(host);
    myco_core_septum_alter(
        core_of(leader), "rows", MYCO_CORE_ANY_VERSION, "replicas=2", 0, on_reply, &reply);
    require(&reply, "alter the septum");
    myco_core_drain(core_of(leader), name_of(host), false, 0, on_reply, &reply);
    require(&reply, "drain a node");
    run_until(has_frozen_replica, core_of(host), "a replica to move away");
    uint64_t events_before = myco_sim_event_count(cluster.sim);
    run_for(1000);
    ok(has_frozen_replica(core_of(host)),
        "a replica that has moved away is not deleted while the command window is full");
    ok(myco_sim_event_count(cluster.sim) - events_before < 20000,
        "the node does not retry the command in a busy loop");
    unblock_window();
    ok(holds_within(5000, has_no_replicas, core_of(host)),
        "the replica is deleted once the command window has space");
    cluster_stop();
}

static unsigned deaf_host;
static uint64_t passing_sequence_max;

/* Drops the replication messages to `deaf_host`, and the commands of `muted_host` whose sequence
 * number exceeds `passing_sequence_max`. */
static bool drop_newer_commands(
    unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    struct myco_command_header head;
    if (type == MYCO_MESSAGE_REPLICATION) return host != deaf_host;
    return drop_commands(host, peer, type, payload) ||
           (myco_command_read_header(payload, &head) && head.sequence <= passing_sequence_max);
}

/* A primary proposes changes to its in-sync set. If it mistook the rejection of an old proposal for
 * that of its current proposal, it would stop waiting for a replica that may still become in sync,
 * and would submit another proposal. */
static void test_outdated_proposal(void)
{
    struct reply reply = {0};
    struct myco_buf body = {0};
    cluster_start(3, 3, NO_STORE);
    uint64_t id = create_septum("rows", "kind=durable hyphae=3 replicas=3");
    unsigned leader = leader_host(0, "nodosum"), key = 0;
    const struct myco_septum_record *septum = septum_named(leader, "rows");
    const struct myco_shard_record *shard;
    while (
        host_of((shard = &septum->shards[myco_shard_for_key(septum, key_of(key))])->set.primary) ==
        leader)
        key++;
    muted_host = host_of(shard->set.primary);
    deaf_host = 3 - leader - muted_host;
    struct myco_core *primary = core_of(muted_host);
    uint64_t last_sequence = myco_state_member(primary->state, primary->identity.id)->max_sequence;
    cluster.accepts = drop_newer_commands;
    myco_core_put(primary, id, key_of(key), zeros(1), NULL, core_ignore_result, NULL);
    run_for(5000);
    is_int(myco_commands_pending_count(primary->commands), 1,
        "the primary proposes to remove the lagging replica from the in-sync set");

    myco_command_change_set(&body, MYCO_SET_SHRINK, id, (uint32_t)(shard - septum->shards),
        shard->set.epoch, shard->set.version, core_of(leader)->identity.id, 0);
    myco_core_submit(core_of(leader), MYCO_COMMAND_SETS, &body, 0, on_reply, &reply);
    require(&reply, "change the replica set");
    run_for(5000);
    ok(primary->replication->waiting_proposals,
        "the primary queues a new proposal after the replica set changes");
    passing_sequence_max = last_sequence + 1;
    run_for(5000);
    ok(myco_commands_pending_count(primary->commands) == 1 &&
            !primary->replication->waiting_proposals,
        "the rejection of the old proposal does not cancel the new proposal");
    unblock_window();
    cluster_stop();
}

static bool is_restored(void *data)
{
    (void)data;
    const struct myco_septum_record *septum = septum_named(0, "copy");
    for (uint32_t i = 0; septum && i < septum->options.shard_count; i++)
        if (septum->shards[i].from_store) return false;
    return septum != NULL;
}

static void test_loaded_shards(void)
{
    struct reply reply = {0};
    cluster_start(3, 3, SHARED_STORE);
    put_keys(0, create_septum("rows", "kind=durable hyphae=12 replicas=1"), 0, 30, 10);
    back_up(0);
    block_window(follower_host());
    core_restore_septum(core_of(leader_host(0, "nodosum")), newest_manifest(), "rows", "copy",
        false, 0, on_reply, &reply);
    require(&reply, "restore a septum");
    ok(!holds_within(3000, is_restored, NULL), "a full command window delays a restore");
    unblock_window();
    ok(holds_within(10000, is_restored, NULL),
        "the restore completes once the command window has space");
    cluster_stop();
}

static bool is_system_candidate(void *data)
{
    const struct myco_core *core = data;
    const struct myco_election_record *election = myco_state_election(core->state, "mycel");
    for (uint32_t i = 0; election && i < election->candidate_count; i++)
        if (election->candidate_ids[i] == core->identity.id) return true;
    return false;
}

static void fill_window_of_new_node(void *data)
{
    (void)data;
    if (core_of(3)) fill_window(3);
}

static void test_system_elections(void)
{
    cluster_start(4, 3, NO_STORE);
    cluster.events.on_joined = fill_window_of_new_node;
    start_node(3);
    await_ready();
    ok(holds_within(5000, is_system_candidate, core_of(3)),
        "a node that joins with a full command window still campaigns in the system elections");
    cluster_stop();
}

static void ignore_election(const struct myco_election_state *state, void *data)
{
    (void)state, (void)data;
}

static void test_join(void)
{
    char name[16];
    cluster_create(1, 1, NO_STORE);
    start_node(0);
    for (unsigned i = 0; i < MYCO_DEFAULT_LIMIT_PENDING_COMMANDS + 10; i++) {
        snprintf(name, sizeof name, "role%u", i);
        myco_core_campaign(core_of(0), name, ignore_election, NULL);
    }
    ok(holds_within(10000, are_running_nodes_ready, NULL),
        "a node can join although commands queued before its JOIN fill the window");
    cluster_stop();
}

static void test_failing_joins(void)
{
    struct myco_buf body = {0};
    cluster_start(3, 3, NO_STORE);
    unsigned host = follower_host();
    kill_node(host);
    start_node(host);
    muted_host = host;
    cluster.accepts = drop_commands;
    while (myco_commands_submit(
               core_of(host)->commands, MYCO_COMMAND_SETS, &body, UINT32_MAX, NULL, NULL) == 0) {
    }
    run_for(340000);
    ok(!core_of(host)->joined,
        "the node has not joined after its JOIN timed out more than 64 times");
    unblock_window();
    ok(holds_within(10000, are_running_nodes_ready, NULL),
        "queued commands do not prevent the node from retrying its JOIN");
    cluster_stop();
}

int main(void)
{
    test_refusal();
    test_unwanted_replicas();
    test_outdated_proposal();
    test_loaded_shards();
    test_system_elections();
    test_join();
    test_failing_joins();
    return plan_done();
}
