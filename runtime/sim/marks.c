/* Counts the runs that reach each situation. See marks.h. */
#include "sim/marks.h"

#include <inttypes.h>
#include <string.h>

#include "core/client/client.h"
#include "sim/world.h"

void sim_reach(struct sim_world *world, enum sim_mark mark)
{
    world->marks.runs[mark] = 1;
}

void sim_marks_read_metrics(struct sim_world *world)
{
    static const struct {
        enum myco_metric metric;
        enum sim_mark mark;
    } sources[] = {
        {MYCO_METRIC_LEASE_LOST, SIM_MARK_LEASE_LOST},
        {MYCO_METRIC_MOVED_BYTES, SIM_MARK_SHARD_COPIED},
        {MYCO_METRIC_RELAYED_MESSAGES, SIM_MARK_MESSAGE_RELAYED},
        {MYCO_METRIC_FENCED, SIM_MARK_TOKEN_STALE},
    };
    for (size_t i = 0; i < sizeof sources / sizeof *sources; i++)
        if (sim_sum_metric(world, sources[i].metric)) sim_reach(world, sources[i].mark);
}

void sim_marks_on_crash(const struct sim_node *node)
{
    struct sim_world *world = node->world;
    sim_marks_read_metrics(world); /* The crash resets this node's metrics. */
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct myco_core *core = world->nodes[i].core;
        if (core && core_ops_has_pending_write_to(core, node->identity.id))
            sim_reach(world, SIM_MARK_CRASH_WITH_WRITE);
    }
}

void sim_marks_on_trace(const struct sim_node *node, const char *event, uint64_t a, uint64_t b)
{
    struct sim_world *world = node->world;
    if (strcmp(event, "out of order") == 0) sim_reach(world, SIM_MARK_OUT_OF_ORDER);
    if (strcmp(event, "release") == 0) sim_reach(world, SIM_MARK_RESULT_RELEASED);
    if (strcmp(event, "read follows unsettled") == 0)
        sim_reach(world, SIM_MARK_READ_FOLLOWED_UNSETTLED);
    if (strcmp(event, "attempt follows") == 0) sim_reach(world, SIM_MARK_SETTLED_RESHARDED);
    if (strcmp(event, "attempt") != 0) return;
    bool is_revoked = a, has_caller = b;
    sim_reach(world, !has_caller  ? SIM_MARK_SETTLED_ABANDONED
                     : is_revoked ? SIM_MARK_SETTLED_REVOKED
                                  : SIM_MARK_SETTLED_APPLIED);
    if (sim_has_feature(world, SIM_UPGRADE)) sim_reach(world, SIM_MARK_SETTLED_UPGRADED);
}

void sim_marks_add(struct sim_marks *total, const struct sim_marks *run)
{
    for (unsigned i = 0; i < SIM_MARK_COUNT; i++) total->runs[i] += run->runs[i];
}

void sim_marks_print(const struct sim_marks *marks, FILE *file)
{
#define X(symbol, name, features) {name, features},
    static const char *const texts[SIM_MARK_COUNT][2] = {SIM_MARKS(X)};
#undef X
    for (unsigned i = 0; i < SIM_MARK_COUNT; i++)
        fprintf(file, "mark %s %s %" PRIu64 "\n", texts[i][0], texts[i][1], marks->runs[i]);
}
