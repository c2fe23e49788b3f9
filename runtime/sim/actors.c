/* Who takes part in a run: one table, in the order in which they act. */
#include "sim/outbox.h"
#include "sim/scale_in.h"
#include "sim/world.h"

static const struct sim_actor *const actors[] = {
    &sim_clients_actor,
    &sim_changes_actor,
    &sim_containers_actor,
    &sim_collections_actor,
    &sim_scans_actor,
    &sim_cache_actor,
    &sim_nearby_actor,
    &sim_deletion_actor,
    &sim_scale_in_actor,
    &sim_events_actor,
    &sim_fence_actor,
    &sim_chronicle_actor,
    &sim_locks_actor,
    &sim_lock_fences_actor,
    &sim_timed_actor,
    &sim_streams_actor,
    &sim_buffer_actor,
    &sim_producer_actor,
    &sim_outbox_actor,
    &sim_topology_actor,
    &sim_policy_actor,
    &sim_voters_actor,
    &sim_disks_actor,
    &sim_latency_actor,
    &sim_lasting_actor,
    &sim_acts_actor,
    &sim_reshard_actor,
    &sim_readers_actor,
};

#define COUNT (sizeof actors / sizeof *actors)

void sim_actors_open(struct sim_world *world)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->open) actors[i]->open(world);
}

void sim_actors_close(struct sim_world *world)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->close) actors[i]->close(world);
}

void sim_actors_node_up(struct sim_node *node)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->node_up) actors[i]->node_up(node);
}

void sim_actors_node_down(struct sim_node *node)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->node_down) actors[i]->node_down(node);
}

void sim_actors_start(struct sim_world *world)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->start) actors[i]->start(world);
}

void sim_actors_stop(struct sim_world *world)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->stop) actors[i]->stop(world);
}

bool sim_actors_idle(const struct sim_world *world)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->idle && !actors[i]->idle(world)) return false;
    return true;
}

void sim_actors_verify(struct sim_world *world)
{
    for (size_t i = 0; i < COUNT && !world->violation[0]; i++)
        if (actors[i]->verify) actors[i]->verify(world);
}

void sim_actors_report(struct sim_world *world, FILE *file)
{
    for (size_t i = 0; i < COUNT; i++)
        if (actors[i]->report) actors[i]->report(world, file);
}
