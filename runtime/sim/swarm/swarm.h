/* Swarm runs (--swarm): short runs, each with its own random subset of features and small limits.
 *
 *   swarm.c           chooses the features and options, and counts which features overlap
 *   limits.c          fills memory and septa, and checks memory and disk use against the limits
 *   small_limits.c    draws tiny values for the internal limits
 *   bursts.c          fills those limits, and checks that nothing is lost or cut short
 *   background_work.c checks that background work is bounded, and that it ends
 *   backups.c         tests on-demand backups, and restores of one septum
 *   swapdb.c          tests SWAPDB */
#pragma once

#include "sim/world.h"

extern const struct sim_actor_hooks sim_limits_actor, sim_background_work_actor, sim_backups_actor,
    sim_swapdb_actor, sim_bursts_actor;

/* Counts the runs in which two features overlapped. runs[i][i]: those in which i took effect. */
struct sim_feature_pairs {
    uint64_t runs[SIM_FEATURE_COUNT][SIM_FEATURE_COUNT];
};

/* ── swarm.c ── */
/* Adds the features in the comma-separated `list`, which is modified and may be NULL. */
int sim_features_parse(char *list, uint64_t *features, struct myco_err *err);
/* Returns a random number below `bound` that depends only on the seed and `name`. Adding a feature
 * therefore does not change the other choices. */
unsigned sim_choose_below(const struct sim_options *options, const char *name, unsigned bound);
/* Replaces the options with random ones that are derived from the seed. */
void sim_swarm_choose_options(struct sim_options *options);
void sim_swarm_describe(const struct sim_world *world, FILE *file);
void sim_feature_pairs_add(struct sim_feature_pairs *pairs, const struct sim_outcome *outcome);
void sim_feature_pairs_print(const struct sim_feature_pairs *pairs, FILE *file);

/* ── limits.c ── */
void sim_set_node_resource_limits(const struct sim_node *node, struct myco_core_options *options);
/* Starts or stops the large writes and the simulated memory pressure on all nodes. */
void sim_limits_set_pressure(struct sim_world *world, bool enabled);
/* Runs the idle cluster until no node uses more disk space than its data needs. */
void sim_limits_await_disk_cleanup(struct sim_world *world);

/* ── small_limits.c ── */
/* Fails if this program's limits are constants. */
int sim_small_limits_check_build(struct myco_err *err);
/* Call these before a world is built, and after it is freed. */
void sim_small_limits_draw(const struct sim_options *options);
void sim_small_limits_restore(void);
void sim_small_limits_describe(FILE *file);
/* Prints how many runs of this process reached each limit, like sim_marks_print(). */
void sim_small_limits_print_marks(FILE *file);

/* ── bursts.c ── */
/* Runs until the watches have caught up and no node has work left. The load must have stopped. */
void sim_bursts_await_rest(struct sim_world *world);

/* ── background_work.c ── */
void sim_background_on_trace(
    struct sim_node *node, const char *event, uint64_t arg1, uint64_t arg2);
/* Runs until all background work has ended. Call it after the faults and the load have stopped. */
void sim_await_background_work_idle(struct sim_world *world);
