/* Tests nodes outside the Raft group, which tail the committed entries of an upstream neighbour.
 * Would catch: an entry that is applied twice, out of order or uncommitted; a snapshot that rewinds
 * a node that was ahead of it; and a tailing node that loses its position when it joins or leaves
 * the group, considers itself new after a restart, never leaves a dead upstream, or is repeatedly
 * sent entries that it already has. */
#include "consensus/raft/internal.h"
#include "log_cluster.h"
#include "tap.h"

#define VOTERS 3
#define ALL    8

static bool same(struct world *world, unsigned count)
{
    for (unsigned i = 0; i < count; i++) world_submit(world, "tailed");
    world_run(world, 100);
    return world_await_applied(world, 15000);
}

static void begin(struct world *world, uint64_t seed)
{
    world_init(world, ALL, seed);
    world->tails = true;
    world->options.snapshot_threshold = 60;
    world->options.retained_trailing_entries = 10;
    world_bootstrap(world, VOTERS);
    world_announce_leader(world);
}

static void follows(void)
{
    struct world world;
    struct myco_raft_log_tail_status tail;
    begin(&world, 3);
    ok(same(&world, 10), "five nodes tail the log of three voters");
    is_int(world.servers[7].commands, 10, "a tailing node applies the log from the beginning");
    ok(!myco_raft_log_is_empty(world.servers[7].log),
        "a tailing node knows that it belongs to a cluster");
    struct server *leader = world_leader(&world);
    myco_raft_log_tail_status(leader->log, &tail);
    ok(tail.follower_count <= 4, "at most four nodes tail the leader directly");
    world_crash(&world, 7);
    ok(same(&world, 700), "the others compact their logs while a tailing node is down");
    is_int(world_start(&world, 7, NULL), 0, "the tailing node restarts");
    ok(!myco_raft_log_is_empty(world.servers[7].log),
        "the restarted node remembers that it belongs to a cluster");
    ok(same(&world, 5), "the restarted node catches up");
    ok(world.servers[7].restores > 0, "the restarted node catches up from a snapshot");
    is_str(world.violation, "", "no Raft invariant was violated");
    world_free(&world);
}

static void joins_and_leaves(void)
{
    struct world world;
    begin(&world, 8);
    ok(same(&world, 80), "a node tails beyond a snapshot of the group");
    unsigned restores = world.servers[4].restores;
    struct server *leader = world_await_leader(&world, 3000);
    is_int(myco_raft_log_assign_role(leader->log, 5, MYCO_ROLE_STANDBY), 0,
        "the tailing node is added as a standby");
    ok(same(&world, 20), "the standby continues from its position");
    is_int(world.servers[4].restores, restores, "the standby is not rewound by a snapshot");
    leader = world_await_leader(&world, 3000);
    is_int(myco_raft_log_assign_role(leader->log, 5, MYCO_ROLE_NONE), 0,
        "the standby is removed from the group");
    ok(same(&world, 20), "the removed node tails the log again");
    is_int(myco_raft_log_role(world.servers[4].log, 5), MYCO_ROLE_NONE,
        "the removed node knows that it has no role");
    is_str(world.violation, "", "no Raft invariant was violated");
    world_free(&world);
}

static void part(struct world *world, size_t at, size_t other, bool cut)
{
    world->cut[at][other] = world->cut[other][at] = cut;
}

/* An upstream node forwards a snapshot that it has itself installed, so its log lacks the
 * snapshot's last entry. */
static void behind_a_snapshot(void)
{
    struct world world;
    const size_t feeder = 6, last = 7;
    begin(&world, 21);
    world_crash(&world, feeder);
    world_crash(&world, last);
    ok(same(&world, 700), "the others compact their logs while two tailing nodes are down");
    world_start(&world, feeder, NULL);
    world_announce_leader(&world);
    ok(same(&world, 0), "the first node catches up from a snapshot");
    for (size_t i = 0; i < feeder; i++) part(&world, last, i, true);
    world_start(&world, last, NULL);
    world_announce_leader(&world);
    for (int i = 0; i < 600 && world.servers[last].restores == 0; i++) world_run(&world, 100);
    ok(world.servers[last].restores == 1, "the second node receives the snapshot from the first");
    unsigned restores = world.servers[last].restores;
    part(&world, last, feeder, true);
    for (int i = 0; i < 5; i++) world_submit(&world, "missed");
    world_run(&world, 300);
    part(&world, last, feeder, false);
    world_submit(&world, "heard");
    world_run(&world, 700);
    ok(world.servers[last].applied_index == world.servers[feeder].applied_index,
        "the second node catches up promptly after a short partition");
    is_int(world.servers[last].restores, restores,
        "the second node catches up without another snapshot");
    is_str(world.violation, "", "no Raft invariant was violated");
    world_free(&world);
}

static void receives_snapshot_in_chunks(uint64_t seed, unsigned loss_percent)
{
    struct world world;
    begin(&world, seed);
    world_crash(&world, 7);
    same(&world, 700);
    for (size_t i = 0; i < ALL; i++) world.servers[i].ballast = 3 * MYCO__TAIL_CHUNK_SIZE;
    world.loss_percent = loss_percent;
    world.duplicate_percent = loss_percent;
    world_start(&world, 7, NULL);
    world_announce_leader(&world);
    for (int i = 0; i < 300 && !world.servers[7].restores; i++) {
        world_submit(&world, "meanwhile");
        world_run(&world, 100);
    }
    ok(world.servers[7].restores && !world.servers[7].failed,
        "a snapshot of four chunks arrives with %u %% loss", loss_percent);
    world.loss_percent = 0;
    world_announce_leader(&world);
    ok(same(&world, 5), "the node then follows the log");
    is_str(world.violation, "", "no Raft invariant was violated");
    world_free(&world);
}

static bool has_unapplied_config(struct world *world, void *data)
{
    const struct myco_raft_log *log = data;
    (void)world;
    return log->config.index > log->applied;
}

/* A snapshot that is requested between the commit of a configuration and its apply is reused. */
static void subscribes_during_config_change(void)
{
    struct world world;
    struct myco__tail_message request = {.kind = MYCO__TAIL_SUBSCRIBE, .age_ms = UINT32_MAX};
    begin(&world, 5);
    for (size_t i = VOTERS + 1; i < ALL; i++) world_crash(&world, i);
    same(&world, 700);
    struct server *leader = world_leader(&world), *late = &world.servers[7];
    for (size_t i = 0; i < 7; i++) part(&world, 7, i, &world.servers[i] != leader);
    is_int(myco_raft_log_assign_role(leader->log, VOTERS + 1, MYCO_ROLE_STANDBY), 0,
        "a standby is added");
    ok(world_until(&world, has_unapplied_config, leader->log, 1000), "the change is committed");
    myco__tail_on_subscribe_request(leader->log, late->id, &request);
    world_start(&world, 7, NULL);
    world_announce_leader(&world);
    ok(same(&world, 0), "a node that subscribes at that moment catches up");
    is_int(late->metrics.values[MYCO_METRIC_FRAMES_REFUSED], 0, "it refuses no snapshot");
    world_free(&world);
}

/* A follower whose own history differs from that of its upstream node must stop. */
static void stops_at_conflict(void)
{
    struct world world;
    struct myco_buf payload = {0};
    begin(&world, 4);
    same(&world, 10);
    struct server *follower = &world.servers[7];
    struct myco__tail_message message = {.kind = MYCO__TAIL_ENTRIES,
        .index = follower->applied_index,
        .applied = follower->applied_index,
        .index_term = 99,
        .term = 99,
        .leader = world_leader(&world)->id};
    myco__tail_message_write(&payload, &message);
    myco_raft_log_tail_receive(
        follower->log, follower->log->tail.upstream_id, myco_buf_as_slice(&payload));
    world_run(&world, 100);
    ok(follower->failed == MYCO_ECORRUPT && strstr(follower->failure, "another cluster"),
        "an entry of another term stops the follower: %s", follower->failure);
    myco_buf_free(&payload);
    world_free(&world);
}

static bool accepts_subscriber(struct server *server)
{
    struct myco__tail_message request = {.kind = MYCO__TAIL_SUBSCRIBE, .age_ms = UINT32_MAX};
    unsigned count_before = server->log->tail.follower_count;
    myco__tail_on_subscribe_request(server->log, 101, &request);
    bool is_accepted = server->log->tail.follower_count > count_before;
    myco__tail_remove_follower(server->log, 101);
    return is_accepted;
}

/* Otherwise the nodes that tail such a voter would keep it, and receive nothing. */
static void hung_voter_without_upstream(void)
{
    struct world world;
    begin(&world, 6);
    same(&world, 10);
    struct server *voter = &world.servers[world_leader(&world) == &world.servers[0]];
    voter->env.is_disk_hung = true;
    ok(accepts_subscriber(voter), "a voter whose disk hung a moment ago offers the log");
    voter->env.is_sync_overdue = true;
    ok(!accepts_subscriber(voter),
        "a voter whose disk hangs does not offer the log until it has an upstream");
    world_run(&world, 10000);
    ok(accepts_subscriber(voter), "it offers the log again once it has one");
    ok(same(&world, 5), "all nodes follow the log");
    world_free(&world);
}

/* All other nodes tail one voter, and can reach no other node. Returns that voter. */
static struct server *begin_with_one_upstream(struct world *world, bool is_leader)
{
    begin(world, 9);
    size_t leader_index = (size_t)(world_await_leader(world, 3000) - world->servers);
    size_t upstream_index = is_leader ? leader_index : leader_index == 0;
    for (size_t i = VOTERS; i < ALL; i++)
        for (size_t j = 0; j < VOTERS; j++) part(world, i, j, j != upstream_index);
    world_run(world, 30000);
    if (!same(world, 5)) bail_out("the nodes do not tail the log");
    return &world->servers[upstream_index];
}

static bool follows_another_leader(struct world *world, void *data)
{
    struct server *server = data, *leader = world_leader(world);
    return leader && leader != server && myco_raft_log_leader(server->log) == leader->id;
}

/* Nodes renew their leases with the leader that they know, so they cannot wait for this news. */
static void hung_leader_announces_successor(void)
{
    struct world world;
    unsigned informed_count = 0;
    struct server *hung = begin_with_one_upstream(&world, true);
    struct server *successor = &world.servers[hung == &world.servers[0]];
    hung->log->tail.is_paused = true; /* It finds no upstream. */
    hung->env.is_disk_hung = hung->env.is_sync_overdue = true;
    if (myco_raft_log_transfer_leadership(hung->log, successor->id) ||
        !world_until(&world, follows_another_leader, hung, 3000))
        bail_out("the leader does not change");
    world_run(&world, 50);
    for (size_t i = VOTERS; i < ALL; i++)
        informed_count += myco_raft_log_leader(world.servers[i].log) == successor->id;
    is_int(informed_count, ALL - VOTERS, "a leader whose disk hangs announces its successor");
    world_free(&world);
}

static void hung_voter_relays_applied_entries(void)
{
    struct world world;
    unsigned current_count = 0, subscribed_count = 0;
    struct server *hung = begin_with_one_upstream(&world, false);
    uint64_t applied_before = hung->log->applied;
    hung->log->tail.is_paused = true; /* It finds no upstream. */
    hung->env.is_disk_hung = hung->env.is_sync_overdue = true;
    world_submit(&world, "tailed");
    world_run(&world, 200);
    for (size_t i = VOTERS; i < ALL; i++)
        current_count += world.servers[i].log->applied > applied_before;
    is_int(current_count, ALL - VOTERS, "a voter whose disk hangs relays what it can apply");
    world_run(&world, 10000);
    for (size_t i = VOTERS; i < ALL; i++)
        subscribed_count += myco__tail_has_upstream(world.servers[i].log);
    is_int(subscribed_count, 0, "it loses its subscribers when it has nothing to relay");
    world_free(&world);
}

/* The other nodes form a chain from the leader, and only its end has room for the voter. */
static void hung_voter_tails_distant_node(void)
{
    struct world world;
    struct myco__tail_message request = {.kind = MYCO__TAIL_SUBSCRIBE, .age_ms = UINT32_MAX};
    begin(&world, 7);
    struct server *leader = world_leader(&world), *last = &world.servers[ALL - 1];
    size_t leader_index = (size_t)(leader - world.servers), voter_index = leader_index == 0;
    struct server *voter = &world.servers[voter_index];
    for (size_t i = VOTERS; i < ALL; i++)
        for (size_t j = 0; j < i; j++)
            part(&world, i, j, j != (i == VOTERS ? leader_index : i - 1));
    part(&world, voter_index, VOTERS - leader_index - voter_index, true);
    world_run(&world, 30000);
    ok(same(&world, 5), "five nodes tail the log in a chain");
    for (uint64_t absent_id = 101; absent_id <= 104; absent_id++)
        myco__tail_on_subscribe_request(leader->log, absent_id, &request);
    voter->env.is_disk_hung = voter->env.is_sync_overdue = true;
    part(&world, voter_index, ALL - 1, false);
    world_run(&world, 60000);
    ok(myco__tail_has_upstream(voter->log) && voter->log->tail.upstream_id == last->id,
        "a voter whose disk hangs tails a node that is five hops from the leader");
    world_free(&world);
}

static void survives(uint64_t seed)
{
    struct world world;
    begin(&world, seed);
    world.loss_percent = 5;
    for (unsigned round = 0; round < 8; round++) {
        size_t at = (size_t)world_random(&world, ALL);
        for (int i = 0; i < 15; i++) world_submit(&world, "chaos");
        world_crash(&world, at);
        world_run(&world, 300 + world_random(&world, 1500));
        if (world_start(&world, at, NULL) != 0) break;
        world_announce_leader(&world);
    }
    world.loss_percent = 0;
    world_announce_leader(&world);
    ok(same(&world, 5), "seed %u: all nodes converge after crashes and message loss",
        (unsigned)seed);
    is_str(world.violation, "", "no Raft invariant was violated");
    world_free(&world);
}

int main(void)
{
    follows();
    joins_and_leaves();
    behind_a_snapshot();
    receives_snapshot_in_chunks(1, 0);
    for (uint64_t seed = 2; seed <= 4; seed++) receives_snapshot_in_chunks(seed, 15);
    subscribes_during_config_change();
    stops_at_conflict();
    hung_voter_without_upstream();
    hung_leader_announces_successor();
    hung_voter_relays_applied_entries();
    hung_voter_tails_distant_node();
    for (uint64_t seed = 1; seed <= 5; seed++) survives(seed);
    return plan_done();
}
