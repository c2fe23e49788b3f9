/* Nine simulated hosts that run the routing overlay, and each host's view of the others. */
#pragma once

#include "base/mem.h"
#include "env/sim/sim.h"
#include "feature_kit.h"
#include "route/relay_codec.h"
#include "route/route.h"
#include "tap.h"
#include "wire/message.h"

#define HOSTS 9
#define TYPE  7

/* One host's view of a peer. `life` counts the calls of on_up, and messages are numbered per life
 * and lane. */
struct pair {
    uint64_t life;
    /* The peer's current life (0 before its first message), and its previous life. */
    uint64_t heard_life, over;
    uint32_t sent[MYCO_LANE_COUNT], heard[MYCO_LANE_COUNT];
    bool up;
};

struct host {
    struct world *world;
    unsigned index;
    struct myco_route *route;
    uint64_t generation;
    struct pair pairs[HOSTS];
    uint64_t known[HOSTS];   /* the peers' generations, as learned from gossip */
    unsigned refused[HOSTS]; /* refused dials while the peer was up */
    unsigned messages, drains;
    uint8_t last_lane;
};

struct world {
    struct myco_sim *sim;
    struct host hosts[HOSTS];
    struct myco_route_position places[HOSTS];
    unsigned count;
    bool mesh, gossip, older; /* older: no host supports lossless route changes */
    /* Like real nodes, hosts start without known generations, and send a message on each on_up. */
    bool as_cores;
    unsigned hosts_without_extension; /* A mask of the hosts whose features end at 62. */
    unsigned downs, moved;
    unsigned wrong; /* The number of violations. `what` describes the last one. */
    const char *what;
};

static uint64_t id_of(unsigned index)
{
    return 1000 + index * 7;
}

static unsigned index_of(uint64_t id)
{
    return (unsigned)((id - 1000) / 7);
}

static void wrong(struct world *world, const char *what)
{
    world->what = what;
    world->wrong++;
}

/* ── a host ── */

static int send(struct host *host, unsigned to, unsigned lane, size_t size);

static struct myco_features host_features(const struct world *world, unsigned index)
{
    struct myco_features features = FEATURES_OF(FEATURE_MASK(MYCO_FEATURE_RELAY));
    if (!world->older) myco_features_add(&features, MYCO_FEATURE_MOVES);
    if (!(world->hosts_without_extension >> index & 1)) myco_features_add(&features, 130);
    return features;
}

static void on_up(uint64_t peer, uint64_t generation, struct myco_features features, void *data)
{
    struct host *host = data;
    struct pair *pair = &host->pairs[index_of(peer)];
    if (pair->up) wrong(host->world, "on_up was called twice");
    struct myco_features own = host_features(host->world, host->index);
    struct myco_features common =
        myco_features_common(own, host_features(host->world, index_of(peer)));
    if (!features_equal(myco_features_common(own, features), common) || !generation)
        wrong(host->world, "on_up reported the wrong features or generation");
    pair->up = true;
    pair->life++;
    if (pair->heard_life) pair->over = pair->heard_life;
    pair->heard_life = 0;
    memset(pair->sent, 0, sizeof pair->sent);
    if (host->world->as_cores) send(host, index_of(peer), MYCO_LANE_CONTROL, 100);
}

static void on_down(uint64_t peer, bool was_up, enum myco_down_reason reason, void *data)
{
    struct host *host = data;
    struct pair *pair = &host->pairs[index_of(peer)];
    if (was_up && !pair->up) wrong(host->world, "on_down was called for a peer that was not up");
    host->refused[index_of(peer)] += !was_up && pair->up && reason == MYCO_DOWN_REFUSED;
    host->world->downs += was_up;
    if (was_up) pair->up = false;
}

static void on_message(uint64_t peer, uint8_t type, struct myco_slice payload, void *data)
{
    struct host *host = data;
    struct pair *pair = &host->pairs[index_of(peer)];
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint64_t generation = myco_read_u64(&in), life = myco_read_u64(&in) | generation << 32;
    unsigned lane = myco_read_u8(&in);
    uint32_t number = myco_read_u32(&in);
    if (type != TYPE || !pair->up) wrong(host->world, "a message arrived from a peer that is down");
    if (life != pair->heard_life) { /* The first message of a new session. */
        if (life <= pair->over || pair->heard_life)
            wrong(host->world, "a message arrived from an ended session");
        pair->heard_life = life;
        memset(pair->heard, 0, sizeof pair->heard);
    }
    if (number != pair->heard[lane])
        wrong(host->world, "a message was lost silently, or reordered");
    pair->heard[lane] = number + 1;
    host->messages++;
    host->last_lane = (uint8_t)lane;
}

static void on_drain(uint64_t peer, enum myco_lane lane, void *data)
{
    (void)peer, (void)lane;
    ((struct host *)data)->drains++;
}

static bool knows(uint64_t peer, uint64_t *generation, struct myco_features *features, void *data)
{
    const struct host *host = data;
    *generation = host->known[index_of(peer)];
    *features = host_features(host->world, index_of(peer));
    return host->world->gossip && *generation;
}

static void on_moved(uint64_t peer, void *data)
{
    struct host *host = data;
    if (!host->pairs[index_of(peer)].up)
        wrong(host->world, "a route change was reported for a peer that is down");
    host->world->moved++;
}

static void set_topology(struct host *host)
{
    struct world *world = host->world;
    struct myco_route_topology topology = {.positions = world->places,
                                   .position_count = world->count},
                               mesh = {0};
    myco_route_set_topology(host->route, world->mesh ? &mesh : &topology);
}

/* Counts the OPEN messages that arrive at the hosts without the extension. */
static struct myco_transport_events overlay_events;
static unsigned opens_received, extensions_received;

static void count_opens(uint64_t peer, uint8_t type, struct myco_slice payload, void *data)
{
    struct myco__relay_message relay;
    if (type == MYCO_MESSAGE_RELAY && myco__relay_decode(&relay, payload) == 0 &&
        relay.kind == MYCO__RELAY_OPEN) {
        opens_received++;
        extensions_received += relay.payload.size != 4 * sizeof(uint64_t);
    }
    overlay_events.on_message(peer, type, payload, data);
}

static void on_start(struct myco_sim *sim, unsigned index, void *data)
{
    struct world *world = data;
    struct host *host = &world->hosts[index];
    struct myco_route_options options = {.env = myco_sim_env(sim, index),
        .self = id_of(index),
        .generation = ++host->generation,
        .features = host_features(world, index),
        .lookup_peer = knows,
        .on_switched_to_relay = on_moved,
        .data = host};
    struct myco_transport_events events = {.on_up = on_up,
        .on_down = on_down,
        .on_message = on_message,
        .on_drain = on_drain,
        .data = host};
    memset(host->pairs, 0, sizeof host->pairs);
    host->route = myco_route_new(&options, &events);
    struct myco_transport_events below = myco_route_events(host->route);
    overlay_events = below;
    if (!myco_features_has_extension(options.features)) below.on_message = count_opens;
    myco_sim_attach(sim, index, options.self, options.generation, options.features, &below);
    myco_route_start(host->route, myco_sim_transport(sim, index));
    set_topology(host);
    struct myco_transport *transport = myco_route_transport(host->route);
    for (unsigned i = 0; i < world->count; i++) {
        struct myco_addr addr = myco_sim_addr(i);
        host->known[i] = world->as_cores ? 0 : world->hosts[i].generation;
        if (i != index) transport->ops->link(transport, id_of(i), &addr);
    }
}

static void on_crash(struct myco_sim *sim, unsigned index, void *data)
{
    struct world *world = data;
    (void)sim;
    myco_route_free(world->hosts[index].route);
    world->hosts[index].route = NULL;
}

/* Forms three cohorts of three: 0, 3 and 6 are the hubs, and 1, 4 and 7 the standbys. */
static void stars(struct world *world)
{
    for (unsigned i = 0; i < world->count; i++)
        world->places[i] = (struct myco_route_position){
            id_of(i), id_of(i / 3 * 3), i / 3 * 3 + 1 < world->count ? id_of(i / 3 * 3 + 1) : 0};
}

static void world_open_with(struct world *world, struct myco_sim_options options)
{
    memset(world, 0, sizeof *world);
    world->count = HOSTS;
    stars(world);
    options.on_start = on_start;
    options.on_crash = on_crash;
    options.data = world;
    world->sim = myco_sim_new(&options);
    for (unsigned i = 0; i < HOSTS; i++)
        world->hosts[i] = (struct host){.world = world, .index = i};
}

static inline void world_open(struct world *world, uint64_t seed)
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, seed, HOSTS);
    world_open_with(world, options);
}

static void world_start(struct world *world)
{
    for (unsigned i = 0; i < world->count; i++) myco_sim_start(world->sim, i);
}

static void world_close(struct world *world)
{
    myco_sim_free(world->sim);
}

/* One round of gossip: each host learns the current generations of some of the others. */
static inline void gossip(struct world *world)
{
    for (unsigned i = 0; i < world->count; i++) {
        struct host *host = &world->hosts[i];
        for (unsigned j = 0; j < world->count; j++) {
            struct myco_addr addr = myco_sim_addr(j);
            if (i == j || !host->route || host->known[j] == world->hosts[j].generation) continue;
            if (myco_sim_random_below(myco_sim_random(world->sim), 4)) continue;
            host->known[j] = world->hosts[j].generation;
            struct myco_transport *transport = myco_route_transport(host->route);
            transport->ops->link(transport, id_of(j), &addr);
        }
    }
}

/* ── sending ── */

static void write_message(
    const struct host *host, unsigned to, unsigned lane, size_t size, struct myco_buf *out)
{
    const struct pair *pair = &host->pairs[to];
    myco_buf_u64(out, host->generation);
    myco_buf_u64(out, pair->life);
    myco_buf_u8(out, (uint8_t)lane);
    myco_buf_u32(out, pair->sent[lane]);
    myco_buf_reserve(out, size);
    while (out->size < size) myco_buf_u64(out, 0);
}

static int send(struct host *host, unsigned to, unsigned lane, size_t size)
{
    struct myco_buf payload = {0};
    struct myco_transport *transport = myco_route_transport(host->route);
    write_message(host, to, lane, size, &payload);
    int rc = transport->ops->send(transport, id_of(to), (enum myco_lane)lane, TYPE, &payload);
    if (rc == 0) host->pairs[to].sent[lane]++;
    return rc;
}

static bool all_up(void *data)
{
    struct world *world = data;
    for (unsigned i = 0; i < world->count; i++)
        for (unsigned j = 0; j < world->count; j++)
            if (i != j && world->hosts[i].route && world->hosts[j].route &&
                !world->hosts[i].pairs[j].up)
                return false;
    return true;
}

/* Returns whether all messages of the current sessions have arrived. */
static bool nothing_lost(const struct world *world)
{
    for (unsigned i = 0; i < world->count; i++) {
        for (unsigned j = 0; j < world->count; j++) {
            const struct host *from = &world->hosts[i];
            const struct pair *out = &from->pairs[j], *in = &world->hosts[j].pairs[i];
            if (i == j || !from->route || !world->hosts[j].route) continue;
            bool same = in->heard_life == (out->life | from->generation << 32);
            for (unsigned lane = 0; lane < MYCO_LANE_COUNT; lane++)
                if (out->sent[lane] && (!same || in->heard[lane] != out->sent[lane])) return false;
        }
    }
    return true;
}

static inline void all_to_all(struct world *world)
{
    for (unsigned i = 0; i < world->count; i++)
        for (unsigned j = 0; j < world->count; j++)
            if (i != j && world->hosts[i].route)
                send(&world->hosts[i], j, (i + j) % 3, (i * j) % 7 ? 100 : 50000);
}

static inline uint64_t relayed(const struct world *world)
{
    uint64_t messages = 0;
    for (unsigned i = 0; i < world->count; i++) {
        struct myco_route_stats stats;
        if (!world->hosts[i].route) continue;
        myco_route_stats(world->hosts[i].route, &stats);
        messages += stats.relayed_messages;
    }
    return messages;
}

static inline void settle(struct world *world)
{
    for (int i = 0; i < 30; i++) {
        gossip(world);
        myco_sim_run_for(world->sim, 100);
    }
}
