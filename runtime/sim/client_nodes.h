/* Client nodes in the simulator (client_nodes.c). They run on the hosts after those of the members. */
#pragma once

#include "sim/world.h"

extern const struct sim_actor_hooks sim_client_nodes_actor;

/* Returns the number of hosts that run a member or a client node. */
static inline unsigned sim_host_count(const struct sim_world *world)
{
    return world->options.nodes + (sim_has_feature(world, SIM_CLIENT_NODES) ? 2 : 0);
}

void sim_client_node_start(struct sim_node *node);
void sim_client_node_crash(struct sim_node *node);
/* Waits until all client nodes are ready, and no node knows any former one. */
void sim_client_nodes_await_cleanup(struct sim_world *world);
