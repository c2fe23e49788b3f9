/* The overlay on simulated hosts. Catches: a message that is lost without notice to either side,
 * reordered, duplicated or from an ended session; a hub's death that separates other nodes; an
 * unbounded lane; a large message that delays small ones; a multicast that crosses a connection
 * twice; a routing loop; and traffic between idle nodes. */
#include "route_world.h"
#include "wire/message.h"

static void test_stars(void)
{
    struct world world;
    struct myco_route_stats leaf, hub;
    world_open(&world, 1);
    world_start(&world);
    ok(myco_sim_run_until(world.sim, all_up, &world, 5000), "all hosts reach each other");
    myco_sim_run_for(world.sim, 3000);
    myco_route_stats(world.hosts[2].route, &leaf);
    myco_route_stats(world.hosts[0].route, &hub);
    ok(leaf.links == 2 && leaf.sessions == 6, "a leaf connects only to its hub and standby");
    ok(hub.links == 6, "a hub connects to the other hubs, the standbys and its leaves");
    for (int round = 0; round < 20; round++) {
        all_to_all(&world);
        myco_sim_run_for(world.sim, 20);
    }
    myco_sim_run_for(world.sim, 1000);
    ok(nothing_lost(&world) && !world.wrong, "all messages arrive in order");
    uint64_t before = relayed(&world);
    myco_sim_run_for(world.sim, 10000);
    ok(relayed(&world) == before, "idle hosts relay no messages");
    world_close(&world);
}

static void test_lazy_sessions(void)
{
    struct world world;
    world_open(&world, 7);
    world.gossip = true;
    for (unsigned i = 0; i < HOSTS; i++) world.hosts[i].generation = 1;
    world_start(&world);
    for (int i = 0; i < 20; i++) {
        gossip(&world);
        myco_sim_run_for(world.sim, 100);
    }
    ok(all_up(&world) && relayed(&world) == 0, "gossip marks peers up without relay traffic");
    send(&world.hosts[2], 8, MYCO_LANE_DATA, 100);
    send(&world.hosts[8], 2, MYCO_LANE_DATA, 100);
    send(&world.hosts[2], 5, MYCO_LANE_BULK, 100000);
    send(&world.hosts[2], 5, MYCO_LANE_CONTROL, 100);
    myco_sim_run_for(world.sim, 20);
    ok(nothing_lost(&world) && world.hosts[5].messages == 2, "the first message opens the session");
    ok(!world.wrong, "opening a session is transparent: %s", world.what ? world.what : "");
    uint64_t life = world.hosts[2].pairs[5].life;
    myco_sim_crash_kind(world.sim, 5, MYCO_SIM_KILL);
    myco_sim_start(world.sim, 5);
    for (int i = 0; i < 40; i++) {
        gossip(&world);
        myco_sim_run_for(world.sim, 100);
    }
    ok(world.hosts[2].pairs[5].life == life + 1 && world.hosts[2].pairs[5].up,
        "a peer's restart is detected");
    send(&world.hosts[5], 2, MYCO_LANE_DATA, 100);
    myco_sim_run_for(world.sim, 100);
    myco_sim_isolate(world.sim, 8);
    send(&world.hosts[1], 8, MYCO_LANE_DATA, 100);
    myco_sim_run_for(world.sim, 4000);
    ok(!world.hosts[1].pairs[8].up && !world.wrong, "an unreachable peer is reported down");
    world_close(&world);
}

static void test_hub_dies(void)
{
    struct world world;
    world_open(&world, 2);
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_run_for(world.sim, 3000);
    uint64_t life = world.hosts[2].pairs[8].life;
    myco_sim_crash_kind(world.sim, 0, MYCO_SIM_KILL);
    myco_sim_run_for(world.sim, 1000);
    ok(world.hosts[2].pairs[8].up && world.hosts[2].pairs[8].life == life,
        "an idle session fails over to the standby");
    all_to_all(&world);
    myco_sim_run_for(world.sim, 3000);
    ok(all_up(&world) && nothing_lost(&world), "the standby relays messages");
    for (int i = 0; i < 10; i++) { /* in flight when the standby dies too */
        send(&world.hosts[2], 8, MYCO_LANE_DATA, 100000);
        if (i == 5) myco_sim_crash_kind(world.sim, 1, MYCO_SIM_POWER_LOSS);
    }
    myco_sim_run_for(world.sim, 5000);
    ok(!world.hosts[2].pairs[8].up, "a leaf without hubs reports its peers down");
    myco_sim_start(world.sim, 0);
    ok(myco_sim_run_until(world.sim, all_up, &world, 10000), "a restarted hub reconnects all");
    all_to_all(&world);
    myco_sim_run_for(world.sim, 3000);
    ok(nothing_lost(&world) && !world.wrong, "no message is lost after the hub's restart");
    world_close(&world);
}

/* A refused connection reveals a death immediately, whichever nodes might still relay messages. */
static void test_refused(void)
{
    struct world world;
    world_open(&world, 9);
    world.gossip = true;
    for (unsigned i = 0; i < HOSTS; i++) world.hosts[i].generation = 1;
    world_start(&world);
    for (int i = 0; i < 40; i++) {
        gossip(&world);
        myco_sim_run_for(world.sim, 100);
    }
    myco_sim_crash_kind(world.sim, 1, MYCO_SIM_KILL);
    myco_sim_run_for(world.sim, 200);
    ok(world.hosts[2].refused[1] && !world.wrong, "a leaf detects its standby's death");
    world_close(&world);
}

/* The path through the old hub is slow, and the standby takes over while messages are on it. */
static void test_other_hub(void)
{
    struct world world;
    struct myco_sim_path slow = {
        .delay_min_ns = 80 * MYCO_SIM_MS, .delay_max_ns = 80 * MYCO_SIM_MS};
    world_open(&world, 12);
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_run_for(world.sim, 3000);
    myco_sim_set_path(world.sim, 2, 0, &slow);
    send(&world.hosts[2], 8, MYCO_LANE_DATA, 100);
    for (unsigned i = 0; i < 3; i++) {
        world.places[i].hub = id_of(1);
        world.places[i].standby = id_of(0);
    }
    for (unsigned i = 0; i < HOSTS; i++) set_topology(&world.hosts[i]);
    for (int i = 0; i < 50; i++) {
        send(&world.hosts[2], 8, MYCO_LANE_DATA, 100);
        myco_sim_run_for(world.sim, 10);
    }
    myco_sim_run_for(world.sim, 3000);
    ok(world.hosts[8].messages == 51 && !world.downs && !world.wrong,
        "a change of hub neither reorders nor loses messages (%u sessions ended)", world.downs);
    world_close(&world);
}

/* Host 2 talks to 5 through the hubs 0 and 3, and is the last to link with it in the mesh. Host 0
 * learns of the mesh with the others, or only after 5 has dialled it; or both are voters, and were
 * already linked. */
static void test_short_cut(bool hub_knows, bool voters)
{
    struct world world;
    struct myco_sim_path slow = {
        .delay_min_ns = 80 * MYCO_SIM_MS, .delay_max_ns = 80 * MYCO_SIM_MS};
    uint64_t direct[] = {id_of(0), id_of(5)};
    struct myco_route_topology stars = {.positions = world.places,
        .position_count = HOSTS,
        .direct_ids = direct,
        .direct_count = voters ? 2 : 0};
    world_open(&world, 14);
    world_start(&world);
    for (unsigned i = 0; i < HOSTS; i++) myco_route_set_topology(world.hosts[i].route, &stars);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_run_for(world.sim, 3000);
    unsigned downs = world.downs;
    myco_sim_set_path(world.sim, 0, voters ? 5 : 3, &slow);
    myco_sim_set_path(world.sim, 2, 5, &slow);
    myco_sim_set_path(world.sim, 5, 2, &slow);
    for (int i = 0; i < 100; i++) {
        send(&world.hosts[2], 5, MYCO_LANE_DATA, 100);
        myco_sim_run_for(world.sim, 10);
        if (i != 10) continue;
        world.mesh = true;
        for (unsigned j = !hub_knows; j < HOSTS; j++) set_topology(&world.hosts[j]);
    }
    myco_sim_run_for(world.sim, 3000);
    ok(world.hosts[5].messages == 100 && world.downs == downs && !world.wrong,
        "a switch to a mesh loses nothing (hub knows: %d, voters: %d): %u of 100 arrived",
        hub_knows, voters, world.hosts[5].messages);
    world_close(&world);
}

/* A hub delivers a delayed OPEN message of an earlier session. */
static void test_late_open(void)
{
    struct world world;
    world_open(&world, 13);
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    struct host *host = &world.hosts[2];
    struct myco__session_open open = {.sender_number = world.hosts[8].generation << 32,
        .generation = 1,
        .features = host_features(&world, 8)};
    struct myco__relay_message relay = {
        .sender_id = id_of(8), .kind = MYCO__RELAY_OPEN, .hops_left = 1};
    struct myco_buf payload = {0};
    myco__session_open_write(&payload, &open);
    myco__relay_put_destination(&payload, &(struct myco__relay_dest){id_of(2), 0, 0});
    myco__relay_put_trailer(&payload, &relay, 1);
    struct myco_transport_events below = myco_route_events(host->route);
    below.on_message(id_of(0), MYCO_MESSAGE_RELAY, myco_buf_as_slice(&payload), below.data);
    myco_buf_free(&payload);
    ok(host->pairs[8].up && !world.downs, "a late OPEN of an old session is ignored");
    world_close(&world);
}

/* Release 0.3.0 rejects an OPEN with the extension. on_up() checks that newer hosts do get it. */
static void test_feature_extension(void)
{
    struct world world;
    world_open(&world, 14);
    world.hosts_without_extension = 1 << 5;
    world_start(&world);
    ok(myco_sim_run_until(world.sim, all_up, &world, 5000) && !world.wrong,
        "older and newer hosts learn each other's features without gossip");
    ok(opens_received && !extensions_received, "the older host is never sent the extension");
    world_close(&world);
}

/* Host 0 has lost the old process of 3, and greets the new one through other hosts, which it
 * accepts. Then the direct connection returns, long before 0 could learn that from the others. */
static void test_started_again(void)
{
    struct world world;
    struct myco_sim_path near = {.delay_min_ns = 2 * MYCO_SIM_MS, .delay_max_ns = 2 * MYCO_SIM_MS},
                         far = {.delay_min_ns = 90 * MYCO_SIM_MS, .delay_max_ns = 90 * MYCO_SIM_MS};
    world_open(&world, 10);
    world.gossip = world.as_cores = true;
    world_start(&world);
    settle(&world);
    for (unsigned i = 1; i < HOSTS; i++) myco_sim_set_path(world.sim, i, 0, i == 3 ? &near : &far);
    myco_sim_set_path(world.sim, 0, 3, &near);
    myco_sim_crash_kind(world.sim, 3, MYCO_SIM_POWER_LOSS);
    myco_sim_start(world.sim, 3);
    settle(&world);
    ok(all_up(&world) && nothing_lost(&world) && !world.wrong,
        "a direct session survives earlier relayed messages: %s", world.what ? world.what : "");
    world_close(&world);
}

static void test_full(void)
{
    struct world world;
    unsigned sent = 0;
    int rc = 0;
    world_open(&world, 3);
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_pause(world.sim, 8, 600);
    while ((rc = send(&world.hosts[2], 8, MYCO_LANE_DATA, 100000)) == 0 && sent < 1000) sent++;
    ok(rc == MYCO_EFULL && sent > 10, "a paused peer's lane fills after %u messages", sent);
    ok(send(&world.hosts[2], 8, MYCO_LANE_CONTROL, 100) == 0, "other lanes accept messages");
    myco_sim_run_for(world.sim, 4000);
    ok(world.hosts[2].drains > 0, "on_drain is called when the peer resumes");
    ok(nothing_lost(&world) && world.hosts[8].messages == sent + 1, "all queued messages arrive");
    ok(send(&world.hosts[2], 8, MYCO_LANE_BULK, MYCO_MESSAGE_SIZE_MAX) == MYCO_ETOOBIG,
        "a message without space for its relay header fails with ETOOBIG");
    ok(send(&world.hosts[2], 8, MYCO_LANE_BULK, 12 << 20) == 0, "12 MiB are accepted");
    send(&world.hosts[2], 8, MYCO_LANE_CONTROL, 100);
    myco_sim_run_for(world.sim, 10);
    ok(world.hosts[8].messages == sent + 2, "a control message overtakes the large message");
    myco_sim_run_for(world.sim, 3000);
    ok(nothing_lost(&world) && world.hosts[8].last_lane == MYCO_LANE_BULK && !world.wrong,
        "the large message arrives last and intact");
    send(&world.hosts[2], 8, MYCO_LANE_DATA, 100);
    ok(send(&world.hosts[2], 8, MYCO_LANE_DATA, 9 << 20) == 0,
        "a message larger than its lane's window does not wait until the lane is idle");
    myco_sim_run_for(world.sim, 3000);
    ok(nothing_lost(&world), "the message larger than the window arrives");
    world_close(&world);
}

static void test_multicast(void)
{
    struct world world;
    uint64_t peers[HOSTS];
    int results[HOSTS];
    size_t count = 0;
    unsigned good = 0;
    struct myco_buf payload = {0};
    world_open(&world, 4);
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_run_for(world.sim, 3000);
    for (unsigned i = 0; i < HOSTS; i++)
        if (i != 2) peers[count++] = id_of(i);
    uint64_t life = world.hosts[2].pairs[8].life, before = relayed(&world);
    for (unsigned i = 0; i < HOSTS; i++)
        world.hosts[2].pairs[i].life = life; /* one message for all */
    write_message(&world.hosts[2], 8, MYCO_LANE_DATA, 1000, &payload);
    myco_route_send_many(
        world.hosts[2].route, peers, count, MYCO_LANE_DATA, TYPE, &payload, results);
    for (size_t i = 0; i < count; i++) good += results[i] == 0;
    myco_sim_run_for(world.sim, 50); /* before anything is acknowledged */
    unsigned heard = 0;
    for (unsigned i = 0; i < HOSTS; i++) heard += world.hosts[i].messages;
    ok(good == 8 && heard == 8, "a multicast reaches each recipient once");
    /* 2 → 0, then 0 → 3 and 0 → 6 for three each, then 3 → 5 and 6 → 8. Hosts 4 and 7 are standbys,
     * and are linked with 0. */
    ok(relayed(&world) - before <= 6, "a multicast crosses each connection once: %u relayed",
        (unsigned)(relayed(&world) - before));
    world_close(&world);
}

/* 0 and 3 each believe that the other is the hub of 8, which both can't reach. */
static void test_loop(void)
{
    struct world world;
    struct myco_route_stats a, b;
    world_open(&world, 5);
    world.places[8].standby = 0;
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_run_for(world.sim, 2500);
    for (unsigned i = 6; i < 9; i++) myco_sim_isolate(world.sim, i);
    for (unsigned i = 0; i < 6; i++) {
        struct host *host = &world.hosts[i];
        world.places[8].hub = id_of(i < 3 ? 3 : 0);
        set_topology(host);
    }
    for (int i = 0; i < 20; i++) {
        send(&world.hosts[2], 8, MYCO_LANE_DATA, 100);
        myco_sim_run_for(world.sim, 100);
    }
    uint64_t before = relayed(&world);
    myco_sim_run_for(world.sim, 5000);
    myco_route_stats(world.hosts[0].route, &a);
    myco_route_stats(world.hosts[3].route, &b);
    ok(relayed(&world) - before < 200, "messages do not loop forever: %u were relayed",
        (unsigned)(relayed(&world) - before));
    ok(!world.hosts[2].pairs[8].up, "the sender is notified that the peer is down");
    world_close(&world);
}

static void test_change(bool older)
{
    struct world world;
    struct myco_route_stats leaf;
    world_open(&world, 6);
    world.older = older;
    world.mesh = true;
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_route_stats(world.hosts[2].route, &leaf);
    ok(leaf.links == 8 && leaf.is_mesh, "the hosts start as a mesh");
    world.mesh = false;
    for (unsigned i = 0; i < HOSTS; i++) set_topology(&world.hosts[i]);
    for (int i = 0; i < 60; i++) {
        all_to_all(&world);
        myco_sim_run_for(world.sim, 50);
    }
    myco_sim_run_for(world.sim, 3000);
    myco_route_stats(world.hosts[2].route, &leaf);
    ok(leaf.links == 2 && all_up(&world), "a busy mesh changes to stars");
    /* 18 of 36 pairs stay linked: three between hubs, nine between a hub and a standby, and six
     * with leaves. */
    ok(world.moved == (older ? 0 : 2 * (36 - 18)), "both ends learn of a switch to relaying");
    ok(nothing_lost(&world) && !world.wrong, "the change to stars loses nothing silently: %s",
        world.what ? world.what : "");
    world.mesh = true;
    for (unsigned i = 0; i < HOSTS; i++) set_topology(&world.hosts[i]);
    for (int i = 0; i < 60; i++) {
        all_to_all(&world);
        myco_sim_run_for(world.sim, 50);
    }
    myco_sim_run_for(world.sim, 3000);
    myco_route_stats(world.hosts[2].route, &leaf);
    ok(leaf.links == 8 && leaf.sessions == 0, "the stars change back to a mesh");
    ok(nothing_lost(&world) && !world.wrong, "the change to a mesh loses nothing silently: %s",
        world.what ? world.what : "");
    ok(older == (world.downs > 0), "%s", older ? "older hosts get on_down" : "no session ends");
    world_close(&world);
}

/* With a round trip of 360 ms, the data in flight takes long although there is little of it. */
static void test_far(void)
{
    struct world world;
    struct myco_route_stats leaf;
    struct myco_sim_path far = {
        .delay_min_ns = 170 * MYCO_SIM_MS, .delay_max_ns = 180 * MYCO_SIM_MS};
    world_open(&world, 8);
    world.mesh = true;
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    myco_sim_set_all_paths(world.sim, &far);
    world.mesh = false;
    for (unsigned i = 0; i < HOSTS; i++) set_topology(&world.hosts[i]);
    for (int i = 0; i < 100; i++) {
        all_to_all(&world);
        myco_sim_run_for(world.sim, 100);
    }
    myco_sim_run_for(world.sim, 5000);
    myco_route_stats(world.hosts[2].route, &leaf);
    ok(leaf.links == 2, "stars form despite high latency: a leaf has %u connections", leaf.links);
    ok(nothing_lost(&world) && !world.wrong && !world.downs,
        "the change ends no session despite high latency (%u ended)", world.downs);
    world_close(&world);
}

/* Changes the topology or the hubs, and lets some hosts learn of it late. */
static void reshape(struct world *world)
{
    struct myco_sim_random *random = myco_sim_random(world->sim);
    unsigned shift = (unsigned)myco_sim_random_below(random, 3);
    world->mesh = myco_sim_random_below(random, 3) == 0;
    for (unsigned i = 0; i < world->count; i++) {
        world->places[i].hub = id_of(i / 3 * 3 + shift);
        world->places[i].standby = id_of(i / 3 * 3 + (shift + 1) % 3);
    }
    for (unsigned i = 0; i < world->count; i++) {
        if (world->hosts[i].route) set_topology(&world->hosts[i]);
        if (myco_sim_random_below(random, 4) == 0) myco_sim_run_for(world->sim, 30);
    }
}

/* Crashes, partitions, pauses and loss. Each side must be notified of a fault before it gets later
 * messages. */
static void test_chaos(uint64_t seed, bool with_gossip)
{
    struct world world;
    world_open(&world, seed);
    world.gossip = with_gossip;
    world.as_cores = seed % 3 == 0;
    world.older = seed % 5 == 0;
    world_start(&world);
    myco_sim_run_until(world.sim, all_up, &world, 5000);
    struct myco_sim_nemesis nemesis = {.duration_ms = 12000,
        .crash_interval_ms = 2500,
        .partition_ms = 2500,
        .pause_ms = 3000,
        .loss_ms = 4000};
    myco_sim_fault_schedule(world.sim, &nemesis);
    for (int i = 0; i < 240 && !world.wrong; i++) {
        for (unsigned n = 0; n < (with_gossip ? 4 : 20); n++) {
            struct myco_sim_random *random = myco_sim_random(world.sim);
            unsigned from = (unsigned)myco_sim_random_below(random, HOSTS),
                     to = (unsigned)myco_sim_random_below(random, HOSTS);
            size_t size = myco_sim_random_below(random, 10) ? 100 : 300000;
            if (from != to && world.hosts[from].route)
                send(&world.hosts[from], to, n % MYCO_LANE_COUNT, size);
        }
        if (i % 30 == 29) reshape(&world);
        gossip(&world);
        myco_sim_run_for(world.sim, 50);
    }
    myco_sim_heal(world.sim);
    for (int i = 0; i < 100; i++) {
        gossip(&world);
        myco_sim_run_for(world.sim, 50);
    }
    bool up = myco_sim_run_until(world.sim, all_up, &world, 20000);
    myco_sim_run_for(world.sim, 5000);
    ok(!world.wrong, "seed %u: %s", (unsigned)seed, world.what ? world.what : "no violation");
    ok(up && all_up(&world) && nothing_lost(&world), "seed %u: all recover after healing",
        (unsigned)seed);
    world_close(&world);
}

int main(int argc, char **argv)
{
    if (argc == 3) { /* a range of seeds */
        for (int seed = atoi(argv[1]); seed < atoi(argv[2]); seed++)
            test_chaos((uint64_t)seed, seed % 2);
        return plan_done();
    }
    test_stars();
    test_lazy_sessions();
    test_hub_dies();
    test_refused();
    test_other_hub();
    test_short_cut(true, false);
    test_short_cut(false, false);
    test_short_cut(true, true);
    test_late_open();
    test_feature_extension();
    test_started_again();
    test_full();
    test_multicast();
    test_loop();
    test_change(false);
    test_change(true);
    test_far();
    for (uint64_t seed = 1; seed <= 6; seed++) test_chaos(seed, false);
    for (uint64_t seed = 11; seed <= 22; seed++) test_chaos(seed, true);
    return plan_done();
}
