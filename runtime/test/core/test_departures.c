/* Members join and leave. The cluster must forget departed members only when that is safe, and
 * other nodes must be able to reuse their addresses. */
#include "consensus/leader/command_submission.h"
#include "consensus/leader/controller.h"
#include "control_kit.h"
#include "platform/memory.h"

#define VISITOR 3 /* The host of the nodes that join and leave. */

static void remember_at_most(unsigned count)
{
    for (unsigned host = 0; host < cluster.count; host++)
        if (core_of(host)) core_of(host)->controller->options.departed_members_max = count;
}

static bool is_forgotten(void *id)
{
    return !myco_state_member(core_of(0)->state, *(uint64_t *)id);
}

static bool is_member(void *id)
{
    return !is_forgotten(id);
}

static uint64_t start_visitor(void)
{
    cluster.nodes[VISITOR].options.labels = "voter=false";
    start_node(VISITOR);
    await_ready();
    return core_of(VISITOR)->identity.id;
}

static void test_bounded_state(void)
{
    cluster_start(4, 1, NO_STORE);
    remember_at_most(4);
    uint64_t first = 0, last = 0;
    for (unsigned i = 0; i < 12; i++) {
        char name[16];
        snprintf(name, sizeof name, "job-%u", i);
        cluster.nodes[VISITOR].options.name = name;
        last = start_visitor();
        if (!first) first = last;
        if (i % 2) stop_gracefully(VISITOR);
        wipe_node(VISITOR);
        run_for(500);
    }
    run_for(32000);
    is_int(core_of(0)->state->members.count, 1 + 4, "only the latest departures are remembered");
    ok(is_forgotten(&first) && is_member(&last), "the oldest departure is forgotten first");
    check_status_documents();
    cluster_stop();
}

static void test_last_copy(void)
{
    struct reply reply = {0};
    cluster_start(5, 3, NO_STORE);
    uint64_t holder = start_visitor();
    start_node(4);
    await_ready();
    uint64_t other = core_of(4)->identity.id;
    put_keys(0, create_septum("single", "kind=durable hyphae=16 replicas=0"), 0, 64, 8);
    kill_node(VISITOR);
    stop_gracefully(4);
    remember_at_most(0);
    run_for(45000);
    ok(is_member(&holder), "a member with the last replica of a shard is not forgotten");
    ok(is_member(&other),
        "a departed member that may have a replica is not forgotten while a shard is unavailable");
    myco_core_remove_member(core_of(0), name_of(4), false, 0, on_reply, &reply);
    require(&reply, "remove a member");
    run_until(is_forgotten, &other, "a removed member to be forgotten");
    start_visitor();
    is_int(count_keys(0, "single"), 64, "the member returns with its data");
    start_node(4);
    run_for(5000);
    ok(core_of(4)->failed && is_forgotten(&other),
        "a removed member cannot rejoin, even after the cluster has forgotten it");
    cluster_stop();
}

static void test_vote(void)
{
    cluster_start(3, 3, NO_STORE);
    uint64_t voter = core_of(2)->identity.id;
    kill_node(2);
    remember_at_most(0);
    for (unsigned host = 0; host < 2; host++)
        core_of(host)->controller->options.dead_server_ms = 3000;
    while (myco_raft_log_role(core_of(0)->log, voter) != MYCO_ROLE_NONE && is_member(&voter))
        run_for(1);
    ok(is_member(&voter), "a member is not forgotten while it has a vote");
    run_until(is_forgotten, &voter, "a former voter to be forgotten");
    start_node(2);
    await_ready();
    run_for(3000);
    is_int(myco_raft_log_role(core_of(0)->log, voter), MYCO_ROLE_VOTER,
        "a forgotten voter rejoins and becomes a voter again");
    cluster_stop();
}

/* The commands that the visitor has submitted, as the leader received them. */
static struct myco_buf sent_commands[16];
static unsigned sent_count;
static bool is_visitor_deaf;

static bool record_commands(unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    bool is_from_visitor = core_of(VISITOR) && peer == core_of(VISITOR)->identity.id;
    if (is_from_visitor && type == MYCO_MESSAGE_SUBMIT && sent_count < 16 && !is_visitor_deaf)
        myco_buf_bytes(&sent_commands[sent_count++], payload.data, payload.size);
    return host != VISITOR || !is_visitor_deaf;
}

static void add_policy_version(struct reply *reply)
{
    struct myco_buf body = {0};
    myco_command_policy(&body, MYCO_POLICY_QUEUE, "test", myco_str("return {}"), "test", 1);
    myco_core_submit(core_of(VISITOR), MYCO_COMMAND_POLICY, &body, 100000, on_reply, reply);
}

static unsigned policy_versions(void)
{
    return core_of(0)->state->policies[MYCO_POLICY_QUEUE].version_count;
}

static void replay_commands(unsigned first)
{
    struct myco_core *leader = core_of(leader_host(0, "nodosum"));
    for (unsigned i = first; i < sent_count; i++)
        if (myco_raft_log_submit(leader->log, myco_buf_as_slice(&sent_commands[i])))
            bail_out("cannot append a command");
    run_for(200);
}

/* Grows the Raft log until it is compacted. A lagging node must then catch up from a snapshot,
 * which lacks the results of its commands. */
static void compact_log(void)
{
    for (unsigned i = 1; i <= 2500; i++) {
        myco_core_catch_up(core_of(0), 0, NULL, NULL);
        if (i % 500 == 0) run_for(100);
    }
}

static void ignore_election(const struct myco_election_state *state, void *data)
{
    (void)state, (void)data;
}

static void test_old_commands(void)
{
    struct reply reply = {0};
    cluster_start(4, 3, NO_STORE);
    cluster.accepts = record_commands;
    uint64_t id = start_visitor();
    myco_core_campaign(core_of(VISITOR), "job", ignore_election, NULL);
    add_policy_version(&reply);
    require(&reply, "add a policy version");
    is_visitor_deaf = true;
    add_policy_version(&reply);
    run_for(100);
    is_int(policy_versions(), 2, "a command is applied although its sender receives no reply");
    myco_sim_isolate(cluster.sim, VISITOR);
    remember_at_most(0);
    run_until(is_forgotten, &id, "a disconnected member to be forgotten");
    remember_at_most(64);
    replay_commands(sent_count - 1);
    is_int(policy_versions(), 2, "a forgotten member's command is rejected");
    replay_commands(0);
    ok(is_member(&id) && policy_versions() == 2,
        "a delayed JOIN does not cause old commands to be applied again");
    remember_at_most(0);
    run_until(is_forgotten, &id, "the member to be forgotten again");
    compact_log();
    is_visitor_deaf = false;
    myco_sim_heal(cluster.sim);
    run_until(is_member, &id, "the forgotten node to join again");
    run_for(3000);
    expect(&reply, MYCO_EUNKNOWN, "dropped this node",
        "a forgotten node's pending command fails with EUNKNOWN when it rejoins");
    is_int(policy_versions(), 2, "the pending command is not applied a second time");
    add_policy_version(&reply);
    run_for(500);
    ok(await(&reply) == 0 && policy_versions() == 3,
        "the rejoined node's new commands are applied");
    is_int(leader_host(0, "job"), VISITOR, "the rejoined node wins its election again");
    while (sent_count) myco_buf_free(&sent_commands[--sent_count]);
    cluster_stop();
}

static void test_return_with_directory(void)
{
    struct reply reply = {0};
    cluster_start(4, 3, NO_STORE);
    uint64_t id = start_visitor(), septum = create_septum("data", "kind=durable hyphae=8");
    put_keys(VISITOR, septum, 0, 20, 8);
    stop_gracefully(VISITOR);
    remember_at_most(0);
    run_until(is_forgotten, &id, "a member that has left to be forgotten");
    put_keys(0, septum, 20, 40, 8);
    start_node(VISITOR);
    add_policy_version(&reply);
    run_for(3000);
    ok(await(&reply) == 0 && policy_versions() == 1,
        "a command submitted before the node has rejoined is applied once");
    await_ready();
    is_int(count_keys(VISITOR, "data"), 40,
        "a forgotten node rejoins with its old data directory, and reads all keys");
    cluster_stop();
}

/* Starts an empty node on the host, whose only seed is a host that never runs. */
static void start_stranger(unsigned host)
{
    struct myco_addr absent_seed = myco_sim_addr(cluster.count - 1);
    wipe_node(host);
    cluster.nodes[host].options.name = "stranger";
    start_node(host);
    myco_core_set_join_addrs(core_of(host), &absent_seed, 1);
}

static bool is_alone(unsigned host)
{
    uint32_t cursor = 0;
    return !myco_swim_next_member(core_of(host)->swim, &cursor) && !core_of(host)->peers.count;
}

static void test_reused_address(void)
{
    struct myco_addr remembered = myco_sim_addr(2);
    cluster_start(4, 3, NO_STORE);
    uint64_t former_owner = core_of(2)->identity.id;
    start_stranger(2);
    run_for(40000);
    ok(is_alone(2), "an unrelated node at a dead member's address is not added to the cluster");
    myco_core_add_seed_address(core_of(1), &remembered);
    myco_swim_set_seed_owner(core_of(1)->swim, &remembered, former_owner);
    run_for(5000);
    ok(is_alone(2),
        "an unrelated node is not added through an address saved from a member's last run");
    myco_swim_set_seed_owner(core_of(1)->swim, &remembered, 0);
    run_for(3000);
    ok(myco_core_is_ready(core_of(2)),
        "the node joins once a member has its address as an ordinary seed");
    cluster_stop();
}

/* A node contacts a paused seed. When the reply arrives, another node has the sender's address. */
static void test_late_reply(void)
{
    cluster_start(4, 1, NO_STORE);
    myco_sim_pause(cluster.sim, 0, 500);
    start_node(2);
    run_for(100);
    start_stranger(2);
    run_for(5000);
    ok(is_alone(2), "a new node ignores a reply to the former owner of its address");
    cluster_stop();
}

/* Gossip about a node that has no cluster yet carries no cluster ID by which to reject it. */
static void test_gossip_of_unformed_cluster(void)
{
    struct myco_addr seed = myco_sim_addr(0);
    cluster_create(4, 4, NO_STORE);
    for (unsigned host = 0; host < 2; host++) start_node(host);
    myco_core_set_join_addrs(core_of(0), NULL, 0);
    myco_core_set_join_addrs(core_of(1), &seed, 1);
    run_for(3000);
    myco_sim_isolate(cluster.sim, 1);
    wipe_node(1);
    cluster.nodes[1].options.expected_nodes = 1;
    start_node(1);
    myco_core_set_join_addrs(core_of(1), NULL, 0);
    run_for(300);
    myco_sim_heal(cluster.sim);
    myco_swim_announce_metadata(core_of(0)->swim);
    run_for(5000);
    ok(core_of(1)->joined && !core_of(0)->joined &&
            !myco_swim_get(core_of(0)->swim, core_of(1)->identity.id),
        "a new cluster at a peer's former address does not admit a node that has no cluster yet");
    cluster_stop();
}

static void test_exchanged_addresses(void)
{
    struct myco_addr remembered = myco_sim_addr(1);
    cluster_start(2, 2, NO_STORE);
    for (unsigned host = 0; host < 2; host++) kill_node(host);
    for (unsigned host = 0; host < 2; host++) start_node(host);
    myco_core_set_join_addrs(core_of(1), NULL, 0);
    myco_swim_set_seed_owner(core_of(0)->swim, &remembered, 42);
    run_for(5000);
    ok(are_running_nodes_ready(NULL), "a member responds at another member's former address");
    cluster_stop();
}

static bool lacks_committed_entries(unsigned leader, unsigned host)
{
    uint64_t match = 0;
    const struct myco_raft_log *log = core_of(leader)->log;
    return myco_raft_log_match_index(log, core_of(host)->identity.id, &match) &&
           match < myco_raft_log_commit_index(log);
}

/* One voter restarts while another has a full disk. If the restarting voter gave up its vote, the
 * quorum would depend on the voter that cannot store any entry. */
static void test_restart_beside_full_disk(void)
{
    struct reply reply = {0};
    char name[16];
    unsigned leader = 0;
    cluster_start(3, 3, NO_STORE);
    put_keys(0, create_septum("rows", "kind=durable hyphae=6"), 0, 64, 8);
    while (!myco_raft_log_is_leader(core_of(leader)->log)) leader++;
    unsigned full = (leader + 1) % 3, sound = (leader + 2) % 3;
    myco_sim_disk_options(
        myco_sim_disk(cluster.sim, full), &(struct myco_sim_disk_options){.size_max = 1});
    for (unsigned i = 0; i < 20; i++) {
        snprintf(name, sizeof name, "s%u", i);
        put_keys(leader, create_septum(name, "kind=durable hyphae=3"), 0, 8, 8);
    }
    ok(lacks_committed_entries(leader, full), "a voter with a full disk falls behind");
    stop_gracefully(sound);
    start_node(sound);
    run_for(10000);
    myco_core_septum_open(core_of(leader), "later", "kind=cache", 10000, on_reply, &reply);
    is_int(await(&reply), 0, "the cluster has a quorum again after another voter's restart");
    cluster_stop();
}

/* Without the stopping voter, the quorum would need the one whose disk hangs. If the hang has only
 * just begun, the leader has not been told of it. */
static void test_restart_beside_hung_disk(uint64_t hung_for_ms)
{
    struct reply reply = {0};
    unsigned leader = 0;
    cluster_start(3, 3, NO_STORE);
    create_septum("first", "kind=cache");
    run_for(10000);
    while (!myco_raft_log_is_leader(core_of(leader)->log)) leader++;
    unsigned hung = (leader + 1) % 3, sound = (leader + 2) % 3;
    myco_sim_disk_hang(myco_sim_disk(cluster.sim, hung), 3600000);
    myco_core_septum_open(core_of(leader), "second", "kind=cache", 10000, on_reply, &reply);
    run_for(hung_for_ms);
    ok(lacks_committed_entries(leader, hung), "a voter with a hung disk falls behind");
    stop_gracefully(sound);
    start_node(sound);
    run_for(10000);
    reply = (struct reply){0};
    myco_core_septum_open(core_of(leader), "later", "kind=cache", 10000, on_reply, &reply);
    is_int(await(&reply), 0, "the cluster has a quorum after a restart %u ms into a disk's hang",
        (unsigned)hung_for_ms);
    myco_sim_disk_hang(myco_sim_disk(cluster.sim, hung), 0);
    cluster_stop();
}

static bool measure_critical_memory(uint64_t configured, struct myco_memory_usage *usage)
{
    (void)configured;
    *usage = (struct myco_memory_usage){.limit = 1000u << 20, .used = 995u << 20};
    return true;
}

static void ignore_result(const struct myco_result *result, void *data)
{
    (void)result;
    (void)data;
}

/* A voter that lacks memory still stores Raft entries, so it counts even if it is always behind. */
static void test_drain_beside_slow_voter(void)
{
    struct reply reply = {0};
    unsigned leader = 0;
    cluster_start(3, 3, NO_STORE);
    run_for(40000);
    while (!myco_raft_log_is_leader(core_of(leader)->log)) leader++;
    struct myco_core *core = core_of(leader);
    unsigned slow = (leader + 1) % 3, drained = (leader + 2) % 3;
    core_of(slow)->options.measure_memory = measure_critical_memory;
    myco_sim_disk_options(myco_sim_disk(cluster.sim, slow),
        &(struct myco_sim_disk_options){.sync_min_ns = 100000000, .sync_max_ns = 100000000});
    run_for(10000);
    ok(myco__controller_is_unfit(core->controller, core_of(slow)->identity.id),
        "a voter with critical memory pressure receives no replicas");
    for (unsigned i = 0; i < 1000; i++) {
        struct myco_buf command = {0};
        myco_command_drain(&command, core->identity.id, false);
        myco_core_submit(core, MYCO_COMMAND_DRAIN, &command, 0, ignore_result, NULL);
        if (i == 50) myco_core_drain(core, name_of(drained), false, 5000, on_reply, &reply);
        run_for(20);
    }
    ok(myco_raft_log_role(core->log, core_of(drained)->identity.id) != MYCO_ROLE_VOTER,
        "another voter is drained under a steady load of Raft commands");
    cluster_stop();
}

int main(void)
{
    test_bounded_state();
    test_last_copy();
    test_vote();
    test_restart_beside_full_disk();
    test_restart_beside_hung_disk(10000);
    test_restart_beside_hung_disk(200);
    test_drain_beside_slow_voter();
    test_old_commands();
    run_with_each_log(test_return_with_directory);
    test_reused_address();
    test_late_reply();
    test_gossip_of_unformed_cluster();
    test_exchanged_addresses();
    return plan_done();
}
