/* Detours on simulated hosts. A link that breaks, flaps or drops large packets must not separate
 * two nodes. */
#include "black_hole.h"
#include "route_world.h"
#include "wire/message.h"

static void mesh_start(struct world *world, uint64_t seed, unsigned count)
{
    world_open(world, seed);
    world->mesh = true;
    world->count = count;
    world_start(world);
    myco_sim_run_until(world->sim, all_up, world, 5000);
    myco_sim_run_for(world->sim, 1000);
}

static struct myco_route_peer_info view_of(const struct world *world, unsigned from, unsigned to)
{
    struct myco_route_peer_info view = {0};
    uint32_t cursor = 0;
    while (myco_route_next_peer(world->hosts[from].route, &cursor, &view) && view.id != id_of(to)) {
    }
    return view;
}

static uint64_t links_broken(const struct world *world, unsigned host)
{
    return myco_sim_env(world->sim, host)->metrics->values[MYCO_METRIC_LINKS_BROKEN];
}

static void talk(struct world *world, unsigned ms)
{
    for (unsigned i = 0; i < ms / 100; i++) {
        all_to_all(world);
        myco_sim_run_for(world->sim, 100);
    }
}

static bool all_delivered(struct world *world)
{
    talk(world, 100);
    myco_sim_run_for(world->sim, 300);
    return all_up(world) && nothing_lost(world) && !world->wrong;
}

static void test_broken_link(bool one_way)
{
    struct world world;
    mesh_start(&world, 31, 3);
    ok(all_delivered(&world) && relayed(&world) == 0, "a healthy mesh relays nothing");
    myco_sim_cut_link(world.sim, 0, 1);
    if (!one_way) myco_sim_cut_link(world.sim, 1, 0);
    talk(&world, 1300);
    ok(all_delivered(&world), "a broken link is bypassed as soon as its connection times out");
    talk(&world, 1000);
    struct myco_route_peer_info view = view_of(&world, 0, 1);
    ok(view.is_broken && view.via == id_of(2), "the third node relays");
    ok(links_broken(&world, 0) == 1 && links_broken(&world, 2) == 0,
        "only the ends count the broken link");
    unsigned downs = world.downs;
    myco_sim_repair_all_links(world.sim);
    talk(&world, 3000);
    ok(view_of(&world, 0, 1).direct && links_broken(&world, 0) == 0, "a healed link is used again");
    ok(all_delivered(&world) && world.downs == downs, "the switch back loses nothing");
    world_close(&world);
}

static void test_relay_dies(enum myco_sim_crash_kind how)
{
    struct world world;
    mesh_start(&world, 32, 4);
    myco_sim_cut_both_ways(world.sim, 0, 1);
    talk(&world, 2000);
    uint64_t relay = view_of(&world, 0, 1).via;
    myco_sim_crash_kind(world.sim, relay ? index_of(relay) : 2, how);
    talk(&world, 2000);
    ok(all_delivered(&world), "another neighbour replaces a relay that dies");
    world_close(&world);
}

static void test_chain(void)
{
    struct world world;
    mesh_start(&world, 33, 5);
    for (unsigned a = 0; a < 5; a++)
        for (unsigned b = a + 2; b < 5; b++) myco_sim_cut_both_ways(world.sim, a, b);
    talk(&world, 4000);
    ok(all_delivered(&world), "a detour may pass through other detours");
    world_close(&world);
}

/* With gossip, the link breaks while no session has been opened yet. */
static void test_broken_link_in_stars(unsigned a, unsigned b, bool has_standbys, bool with_gossip)
{
    struct world world;
    world_open(&world, 37);
    world.gossip = with_gossip;
    for (unsigned i = 0; i < HOSTS; i++) {
        world.hosts[i].generation = 1;
        if (!has_standbys) world.places[i].standby = 0;
    }
    world_start(&world);
    for (int i = 0; i < 30; i++) {
        gossip(&world);
        myco_sim_run_for(world.sim, 100);
    }
    myco_sim_cut_both_ways(world.sim, a, b);
    if (!with_gossip) talk(&world, 100);
    myco_sim_run_for(world.sim, 5000);
    ok(all_up(&world) && all_delivered(&world),
        "stars bypass the broken link %u-%u (standbys: %d, gossip: %d)", a, b, has_standbys,
        with_gossip);
    world_close(&world);
}

static void test_lost_detour_between_hubs(void)
{
    struct world world;
    world_open(&world, 37);
    world.gossip = true;
    for (unsigned i = 0; i < HOSTS; i++) {
        world.hosts[i].generation = 1;
        world.places[i].standby = 0;
    }
    world_start(&world);
    settle(&world);
    myco_sim_cut_both_ways(world.sim, 0, 3);
    myco_sim_run_for(world.sim, 6000);
    ok(world.hosts[0].pairs[4].up, "a hub reaches a leaf through the detour to that leaf's hub");
    myco_sim_crash_kind(world.sim, 3, MYCO_SIM_KILL);
    myco_sim_run_for(world.sim, 1000);
    send(&world.hosts[0], 3, 1, 30);
    myco_sim_run_for(world.sim, 10000);
    ok(!world.hosts[0].pairs[4].up, "the leaf is reported as down when that detour closes");
    world_close(&world);
}

static void test_flapping_link(void)
{
    struct world world;
    mesh_start(&world, 34, 3);
    for (int i = 0; i < 16; i++) {
        myco_sim_cut_both_ways(world.sim, 0, 1);
        talk(&world, 3000);
        myco_sim_repair_all_links(world.sim);
        talk(&world, 3000);
    }
    ok(world.downs <= 2 * 5, "16 link failures cause few interruptions (%u)", world.downs / 2);
    ok(!view_of(&world, 0, 1).direct && all_delivered(&world), "a flapping link is avoided");
    myco_sim_crash_kind(world.sim, 2, MYCO_SIM_KILL);
    talk(&world, 2500);
    ok(view_of(&world, 0, 1).direct && all_delivered(&world), "a flapping link is the last resort");
    world_close(&world);
}

static void talk_across_hole(struct world *world, unsigned seconds)
{
    for (unsigned i = 0, stuck_for = 0; i < seconds; i++) {
        talk(world, 1000);
        if (!(hole.stuck[0] || hole.stuck[1]) || ++stuck_for < 3) continue;
        myco_sim_break_connection(world->sim, 0, 1);
        myco_sim_break_connection(world->sim, 1, 0);
        hole.stuck[0] = hole.stuck[1] = false;
        hole.stalls++;
        stuck_for = 0;
    }
}

static void test_black_hole(bool one_way)
{
    struct world world;
    mesh_start(&world, 37, 3);
    open_hole(&world, one_way);
    talk_across_hole(&world, 11);
    ok(all_delivered(&world), "a link that drops only large packets is bypassed");
    ok(links_broken(&world, 0) == 1 && links_broken(&world, 1) == 1, "both ends count the link");
    unsigned downs = world.downs, stalls = hole.stalls;
    talk_across_hole(&world, 60);
    ok(hole.stalls == stalls + 2, "the link is retried with backoff (%u)", hole.stalls - stalls);
    ok(all_delivered(&world) && world.downs == downs, "the retries do not interrupt traffic");
    hole.drops[0] = hole.drops[1] = false;
    talk_across_hole(&world, 60);
    ok(view_of(&world, 0, 1).direct && links_broken(&world, 0) == 0, "a repaired link is used");
    ok(all_delivered(&world) && world.downs == downs, "the switch back loses nothing");
    world_close(&world);
}

static void test_black_hole_is_only_way(void)
{
    struct world world;
    mesh_start(&world, 39, 3);
    open_hole(&world, false);
    talk_across_hole(&world, 11);
    hole.drops[0] = hole.drops[1] = false;
    myco_sim_crash_kind(world.sim, 2, MYCO_SIM_KILL);
    talk(&world, 2500);
    ok(view_of(&world, 0, 1).direct && all_delivered(&world), "the link is reused without a relay");
    world_close(&world);
}

static void test_restarts_are_no_stalls(void)
{
    struct world world;
    mesh_start(&world, 38, 3);
    unsigned dialled = 0;
    for (int i = 0; i < 6; i++) {
        myco_sim_crash_kind(world.sim, 1, MYCO_SIM_KILL);
        myco_sim_run_for(world.sim, 100);
        dialled += view_of(&world, 0, 1).linked;
        myco_sim_start(world.sim, 1);
        talk(&world, 1000);
    }
    ok(dialled == 6 && view_of(&world, 0, 1).direct, "a peer that keeps restarting is dialled");
    world_close(&world);
}

static void test_slow_relay(void)
{
    struct world world;
    mesh_start(&world, 35, 4);
    myco_sim_cut_both_ways(world.sim, 0, 1);
    talk(&world, 2000);
    uint64_t slow = view_of(&world, 0, 1).via;
    for (unsigned i = 0; i < 2; i++) myco_route_set_peer_slow(world.hosts[i].route, slow, true);
    talk(&world, 500);
    ok(all_delivered(&world) && view_of(&world, 0, 1).via != slow, "a slow relay is replaced");
    myco_sim_crash_kind(world.sim, slow == id_of(2) ? 3 : 2, MYCO_SIM_KILL);
    talk(&world, 2000);
    ok(all_delivered(&world) && view_of(&world, 0, 1).via == slow,
        "a slow relay is the last resort");
    world_close(&world);
}

static void test_rejected_peer(void)
{
    struct world world;
    mesh_start(&world, 36, 3);
    myco_sim_cut_both_ways(world.sim, 0, 1);
    talk(&world, 2000);
    struct myco_transport_events below = myco_route_events(world.hosts[0].route);
    below.on_down(id_of(1), false, MYCO_DOWN_FOREIGN, below.data);
    talk(&world, 5000);
    ok(!world.hosts[0].pairs[1].up && !world.wrong, "a rejected peer gets no detour");
    world_close(&world);
}

int main(void)
{
    test_broken_link(false);
    test_broken_link(true);
    test_relay_dies(MYCO_SIM_KILL);
    test_relay_dies(MYCO_SIM_POWER_LOSS);
    test_chain();
    for (int with_gossip = 0; with_gossip < 2; with_gossip++) {
        for (unsigned a = 0; a < 3; a++) /* The hub, the standby and the leaf of one cohort. */
            for (unsigned b = a + 1; b < 6; b++) test_broken_link_in_stars(a, b, true, with_gossip);
        test_broken_link_in_stars(0, 3, false, with_gossip);
    }
    test_lost_detour_between_hubs();
    test_flapping_link();
    test_black_hole(false);
    test_black_hole(true);
    test_black_hole_is_only_way();
    test_restarts_are_no_stalls();
    test_slow_relay();
    test_rejected_peer();
    return plan_done();
}
