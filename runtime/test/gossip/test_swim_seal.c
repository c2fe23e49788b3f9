/* A SWIM cluster with encryption keys, and with connections beside UDP. Would catch: a key change
 * that causes a suspicion; a node with a wrong key or none that is admitted or not counted; a
 * replayed datagram that is accepted; a joiner that is ignored because its key is no longer the
 * primary; a node that is declared dead although only its UDP is lost; and member lists that are
 * sent although nothing differs. */
#include "swim_world.h"

#define NODES 6

static struct myco_keyring *rings[NODES];
static uint8_t recorded[1400];
static size_t recorded_size;
static unsigned in_clear;

static void look(const struct myco_addr *to, struct myco_slice bytes)
{
    struct myco_addr first = myco_sim_addr(1);
    in_clear += memcmp(bytes.data, "MYCG", 4) == 0;
    if (!myco_addr_equal(to, &first)) return;
    memcpy(recorded, bytes.data, bytes.size);
    recorded_size = bytes.size;
}

static void set_ring(unsigned node, const char *seeds)
{
    struct myco_cipher_key keys[4];
    unsigned count = 0;
    for (; *seeds; seeds++) memset(keys[count++].bytes, *seeds, sizeof keys[0].bytes);
    myco_keyring_set(rings[node], keys, count);
}

static struct world *sealed_world(uint64_t seed, unsigned count)
{
    struct world *world = world_new(seed, count);
    for (unsigned i = 0; i < count; i++) {
        world->nodes[i].keyring = rings[i] = myco_keyring_new();
        set_ring(i, "a");
    }
    return world;
}

static void end_world(struct world *world)
{
    unsigned count = world->count;
    world_free(world);
    for (unsigned i = 0; i < count; i++) myco_keyring_free(rings[i]);
}

static uint64_t metric(struct world *world, unsigned host, enum myco_metric which)
{
    return myco_sim_env(world->sim, host)->metrics->values[which];
}

/* The last two are outsiders: one has another key, and one has none. */
static void test_strangers(void)
{
    struct world *world = sealed_world(1, NODES);
    set_ring(4, "x");
    set_ring(5, "");
    world->on_send = look;
    for (unsigned i = 0; i < 4; i++) myco_sim_start(world->sim, i);
    world_converge(world, 5000);
    is_int(in_clear, 0, "no datagram is sent unencrypted");
    myco_sim_start(world->sim, 4);
    myco_sim_start(world->sim, 5);
    myco_sim_run_for(world->sim, 10000);
    unsigned seen = 0;
    for (unsigned i = 0; i < 4; i++) seen += world_view(world, i, 4) || world_view(world, i, 5);
    is_int(seen, 0, "nodes with a wrong key or no key are not admitted");
    ok(metric(world, 0, MYCO_METRIC_GOSSIP_FOREIGN) >= 5, "datagrams with a wrong key are counted");
    ok(metric(world, 0, MYCO_METRIC_GOSSIP_UNSEALED) >= 5, "unencrypted datagrams are counted");
    is_int(world_suspicions(world), 0, "the rejected datagrams cause no suspicion");
    end_world(world);
}

static void test_replay(void)
{
    struct world *world = sealed_world(2, 3);
    struct myco_addr from = myco_sim_addr(0);
    world->on_send = look;
    world_start(world);
    world_converge(world, 5000);
    myco_sim_run_for(world->sim, 2000);
    size_t size = recorded_size;
    uint8_t copy[1400];
    memcpy(copy, recorded, size);
    myco_sim_run_for(world->sim, 1000);
    uint64_t before = metric(world, 1, MYCO_METRIC_GOSSIP_REPLAYED);
    for (int i = 0; i < 5; i++)
        myco_swim_receive(world->nodes[1].swim, &from, myco_bytes(copy, size));
    is_int(metric(world, 1, MYCO_METRIC_GOSSIP_REPLAYED) - before, 5,
        "a replayed datagram is counted and dropped");
    end_world(world);
}

/* Adds a key, makes it primary and removes the old key, on one node at a time. */
static void test_rotation(void)
{
    struct world *world = sealed_world(3, NODES);
    static const char *const steps[] = {"ab", "ba", "b"};
    world_start(world);
    world_converge(world, 5000);
    for (int step = 0; step < 3; step++) {
        for (unsigned i = 0; i < NODES; i++) {
            set_ring(i, steps[step]);
            myco_sim_run_for(world->sim, 700);
        }
    }
    myco_sim_run_for(world->sim, 10000);
    is_int(world_suspicions(world), 0, "a key rotation causes no suspicion");
    uint64_t foreign = 0;
    for (unsigned i = 0; i < NODES; i++) foreign += metric(world, i, MYCO_METRIC_GOSSIP_FOREIGN);
    is_int(foreign, 0, "every datagram can be decrypted during a key rotation");
    end_world(world);
}

/* The joiner's key is still in every keyring, but is no longer the primary. Replies to the joiner
 * use that key. */
static void test_late_joiner(void)
{
    struct world *world = sealed_world(4, 4);
    for (unsigned i = 0; i < 3; i++) set_ring(i, "ba");
    for (unsigned i = 0; i < 3; i++) myco_sim_start(world->sim, i);
    world_converge(world, 5000);
    myco_sim_start(world->sim, 3);
    myco_sim_run_for(world->sim, 300);
    const struct myco_member *member = world_view(world, 3, 0);
    ok(member && member->state == MYCO_MEMBER_ALIVE,
        "a node with an older key of the keyring can join");
    set_ring(3, "ba"); /* as if it had learned the new key from the Raft log */
    world_converge(world, 5000);
    ok(world_converged(world), "the joiner remains a member with the new key");
    end_world(world);
}

static void test_udp_lost(void)
{
    struct world *world = world_new(5, 5);
    world->mesh = true;
    world_start(world);
    world_converge(world, 5000);
    world->nodes[2].no_udp = true;
    myco_sim_run_for(world->sim, 30000);
    is_int(
        world_deaths(world), 0, "a node that is reachable by TCP but not UDP is not declared dead");
    ok(metric(world, 0, MYCO_METRIC_GOSSIP_BY_TCP) > 10, "the node without UDP is probed over TCP");
    myco_sim_crash_kind(world->sim, 4, MYCO_SIM_KILL);
    uint64_t took = world_agree(world, 4, MYCO_MEMBER_DEAD, 20000);
    ok(took < 6000, "all nodes, including the one without UDP, learn of a death (%llu ms)",
        (unsigned long long)took);
    world->nodes[2].no_udp = false;
    myco_sim_run_for(world->sim, 2000);
    uint64_t before = metric(world, 0, MYCO_METRIC_GOSSIP_BY_TCP);
    myco_sim_run_for(world->sim, 10000);
    is_int(
        metric(world, 0, MYCO_METRIC_GOSSIP_BY_TCP), before, "probes use UDP again once it works");
    world_free(world);
}

/* When idle, all lists are equal, and one message in each direction confirms that. */
static void test_idle_lists(void)
{
    struct world *world = world_new(6, 20);
    world->mesh = true;
    world_start(world);
    world_converge(world, 10000);
    myco_sim_run_for(world->sim, 20000);
    uint64_t before = world->mesh_count;
    myco_sim_run_for(world->sim, 60000);
    uint64_t lists = world->mesh_count - before;
    ok(lists >= 100 && lists <= 2 * 20 * 7,
        "20 idle nodes sync their member lists with %llu messages per minute",
        (unsigned long long)lists);
    world_free(world);
}

static uint64_t first_counter;

static void note_first_counter(const struct myco_addr *to, struct myco_slice bytes)
{
    struct myco_reader in = myco_reader((const uint8_t *)bytes.data + 21, 16);
    (void)to;
    if (myco_read_u64(&in) == 8 && !first_counter) first_counter = myco_read_u64(&in);
}

/* Node 3 runs on a copy of the directory of node 2. Their counters are not random, as in a cluster
 * with older members. The counters' high bits are equal, so the receivers act as those do. */
static void test_copy_in_mixed_cluster(void)
{
    struct world *world = sealed_world(9, 4);
    world->nodes[3].id = world->nodes[2].id;
    world->nodes[3].generation = world->nodes[2].generation = 7;
    world->on_send = note_first_counter;
    for (unsigned i = 0; i < 3; i++) myco_sim_start(world->sim, i);
    myco_sim_run_for(world->sim, 10000);
    uint64_t original_counter = first_counter;
    myco_sim_pause(world->sim, 2, 5);
    first_counter = 0;
    myco_sim_start(world->sim, 3);
    myco_sim_run_for(world->sim, 4);
    ok(first_counter > original_counter + 1000000, "a copy repeats no nonce of the original");
    myco_sim_crash_kind(world->sim, 3, MYCO_SIM_KILL);
    myco_sim_run_for(world->sim, 10000);
    ok(metric(world, 0, MYCO_METRIC_GOSSIP_REPLAYED) > 0, "the copy's counter hides the original");
    uint64_t replayed = metric(world, 0, MYCO_METRIC_GOSSIP_REPLAYED);
    myco_sim_run_for(world->sim, 10000);
    is_int(metric(world, 0, MYCO_METRIC_GOSSIP_REPLAYED), replayed, "the original is heard again");
    is_int(world->nodes[0].deaths + world->nodes[1].deaths + world->nodes[2].deaths, 0,
        "no member is declared dead meanwhile");
    end_world(world);
}

int main(void)
{
    test_strangers();
    test_replay();
    test_rotation();
    test_late_joiner();
    test_udp_lost();
    test_idle_lists();
    test_copy_in_mixed_cluster();
    return plan_done();
}
