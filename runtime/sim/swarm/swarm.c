/* Swarm testing (Groce, Zhang, Eide, Chen and Regehr, ISSTA 2012): picks random features
 * (workloads, faults, phases) and options for a run, and counts which pairs of features overlap.
 * Two overlap if they actually take effect within FEATURE_OVERLAP_WINDOW_MS of each other; being
 * enabled is not enough. A phase also overlaps every feature that took effect before it. */
#include "sim/swarm/swarm.h"

#include <inttypes.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "platform/text.h"

#define FEATURE_OVERLAP_WINDOW_MS 1000

static const struct {
    const char *name;
    enum sim_feature_kind kind;
    unsigned weight, min_nodes;
} features[] = {
#define X(symbol, name, kind, weight, nodes) {name, SIM_##kind, weight, nodes},
    SIM_FEATURES(X)
#undef X
};

#define FEATURES_NEEDING_STORE                                                                     \
    (SIM_BIT(OBJECT_LEVEL) | SIM_BIT(OFFLOADING) | SIM_BIT(BACKUP) | SIM_BIT(STORE_OUTAGE) |       \
        SIM_BIT(STORE_BITS) | SIM_BIT(STORE_REQUESTS) | SIM_BIT(RESTORE))
#define FEATURES_NEEDING_LUA (SIM_BIT(POLICY) | SIM_BIT(TOPOLOGY))

/* The first feature of each pair requires the second, because it uses that feature's data. */
static const enum sim_feature prerequisites[][2] = {
    {SIM_OBJECT_LEVEL, SIM_TRANSACTIONS},
    {SIM_LOCK_FENCES, SIM_FENCES},
    {SIM_OFFLOADING, SIM_BUFFER},
    {SIM_SEGMENT_DAMAGE, SIM_GROUPS},
    {SIM_SWAPDB, SIM_REDIS},
    {SIM_SEPTUM_RESTORE, SIM_BACKUP},
    {SIM_LOST_OBJECTS, SIM_RESTORE},
};

static uint64_t feature_bit(unsigned feature)
{
    return UINT64_C(1) << feature;
}

int sim_features_parse(char *list, uint64_t *mask, struct myco_err *err)
{
    for (const char *name; (name = myco_strsep(&list, ","));) {
        unsigned i = 0;
        while (i < SIM_FEATURE_COUNT && strcmp(features[i].name, name) != 0) i++;
        if (i == SIM_FEATURE_COUNT)
            return myco_err(err, MYCO_EINVAL,
                "unknown feature \"%.40s\": --swarm --pairs lists the features", name);
        *mask |= feature_bit(i);
    }
    return 0;
}

unsigned sim_choose_below(const struct sim_options *options, const char *name, unsigned bound)
{
    return (unsigned)(myco_hash_mix(myco_hash(name, strlen(name)), options->seed) % bound);
}

#define CHOOSE_FROM(options, name, list)                                                           \
    ((list)[sim_choose_below(options, name, sizeof(list) / sizeof *(list))])

static uint64_t choose_features(const struct sim_options *options)
{
    /* A feature is enabled with a probability of its weight times one of these percentages. */
    static const unsigned percents[] = {3, 3, 5, 5, 7, 12};
    unsigned density_percent = CHOOSE_FROM(options, "density", percents);
    uint64_t feature_mask = options->required_features;
    for (unsigned i = 0; i < SIM_FEATURE_COUNT; i++)
        if (sim_choose_below(options, features[i].name, 100) < features[i].weight * density_percent)
            feature_mask |= feature_bit(i);
    feature_mask &= ~options->excluded_features;
    if (!options->has_store) feature_mask &= ~FEATURES_NEEDING_STORE;
    if (!options->lua_path) feature_mask &= ~FEATURES_NEEDING_LUA;
    for (size_t i = 0; i < sizeof prerequisites / sizeof *prerequisites; i++) {
        uint64_t feature = feature_bit(prerequisites[i][0]),
                 prerequisite = feature_bit(prerequisites[i][1]);
        if (prerequisite & options->excluded_features ||
            (prerequisite & FEATURES_NEEDING_STORE && !options->has_store))
            feature_mask &= ~feature;
        if (feature_mask & feature) feature_mask |= prerequisite;
    }
    return feature_mask;
}

/* Chooses a random cluster size. Raises it to the minimum of each feature that --with requested or
 * that needs over three nodes. Then disables the features for which it is still too small. */
static void choose_cluster_size(struct sim_options *options)
{
    static const unsigned sizes[] = {1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5};
    options->nodes = CHOOSE_FROM(options, "nodes", sizes);
    for (unsigned i = 0; i < SIM_FEATURE_COUNT; i++) {
        bool may_grow_cluster =
            features[i].min_nodes > 3 || options->required_features & feature_bit(i);
        if (may_grow_cluster && options->features & feature_bit(i) &&
            options->nodes < features[i].min_nodes)
            options->nodes = features[i].min_nodes;
    }
    for (unsigned i = 0; i < SIM_FEATURE_COUNT; i++)
        if (options->nodes < features[i].min_nodes) options->features &= ~feature_bit(i);
}

void sim_swarm_choose_options(struct sim_options *options)
{
    static const unsigned leases_ms[] = {0, 0, 1000, 2500};
    static const uint64_t memory_sizes[] = {0, 1 << 20, 1 << 20, 4 << 20};
    static const char *const specs[] = {"kind=durable hyphae=2 replicas=1",
        "kind=durable hyphae=3 replicas=1", "kind=durable hyphae=2 replicas=2",
        "kind=durable hyphae=2 replicas=1 min_in_sync=2"};
    options->features = choose_features(options);
    choose_cluster_size(options);
    options->lasting_faults = options->features & SIM_BIT(LASTING);
    options->duration_s = 2 + sim_choose_below(options, "seconds", 4);
    options->lease_ms = CHOOSE_FROM(options, "lease_ms", leases_ms);
    options->memory_max = CHOOSE_FROM(options, "memory_max", memory_sizes);
    options->durable_spec = specs[sim_choose_below(options, "spec", options->nodes < 3 ? 3 : 4)];
    options->has_store &=
        options->features & FEATURES_NEEDING_STORE || sim_choose_below(options, "store", 4) == 0;
    options->topology_policy = options->features & SIM_BIT(TOPOLOGY) ? "cohort-stars" : NULL;
    if (!(options->features & FEATURES_NEEDING_LUA) && sim_choose_below(options, "lua", 8))
        options->lua_path = NULL;
}

void sim_swarm_describe(const struct sim_world *world, FILE *file)
{
    const struct sim_options *options = &world->options;
    fprintf(file,
        "  swarm: %u nodes, %u s of faults, %s Lua, %s store, memory %" PRIu64 " MiB, %s;",
        options->nodes, options->duration_s, options->lua_path ? "with" : "no",
        options->has_store ? "with" : "no", options->memory_max >> 20, options->durable_spec);
    for (unsigned i = 0; i < SIM_FEATURE_COUNT; i++) {
        if (!sim_has_feature(world, i)) continue;
        fprintf(file, world->feature_last_used_ms[i] ? " %s" : " (%s)", features[i].name);
    }
    fprintf(file, "\n");
    if (sim_has_feature(world, SIM_SMALL_LIMITS)) sim_small_limits_describe(file);
}

void sim_mark_exercised(struct sim_world *world, enum sim_feature feature)
{
    uint64_t now_ms = myco_sim_now_ms(world->sim);
    if (!world->options.is_swarm || world->is_closing) return;
    world->feature_last_used_ms[feature] = now_ms;
    world->disturbance_count += features[feature].kind != SIM_WORKLOAD;
    for (unsigned other = 0; other < SIM_FEATURE_COUNT; other++) {
        uint64_t other_ms = world->feature_last_used_ms[other];
        if (other_ms &&
            (now_ms - other_ms <= FEATURE_OVERLAP_WINDOW_MS || features[feature].kind == SIM_PHASE))
            world->overlap_masks[feature] |= feature_bit(other);
    }
}

void sim_feature_pairs_add(struct sim_feature_pairs *pairs, const struct sim_outcome *outcome)
{
    for (unsigned a = 0; a < SIM_FEATURE_COUNT; a++)
        for (unsigned b = 0; b <= a; b++)
            pairs->runs[a][b] += outcome->feature_overlap_masks[a] & feature_bit(b) ||
                                 outcome->feature_overlap_masks[b] & feature_bit(a);
}

void sim_feature_pairs_print(const struct sim_feature_pairs *pairs, FILE *file)
{
    for (unsigned a = 0; a < SIM_FEATURE_COUNT; a++) {
        fprintf(file, "pairs %s", features[a].name);
        for (unsigned b = 0; b <= a; b++) fprintf(file, " %" PRIu64, pairs->runs[a][b]);
        fprintf(file, "\n");
    }
}
