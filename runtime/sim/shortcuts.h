/* The workload of the shortcuts for blocking calls (--shortcuts). See shortcuts.c. */
#pragma once

#include "sim/world.h"

/* The workload's durable septum, which it also reshards. */
#define SIM_DIRECT_SEPTUM "direct"
#define SIM_DIRECT_SPEC   "kind=durable hyphae=2 replicas=1"

extern const struct sim_actor_hooks sim_shortcuts_actor;

/* Receives the core's trace events, to learn when the cache may have lost writes. */
void sim_shortcuts_on_trace(
    struct sim_node *node, const char *event, uint64_t shard, uint64_t epoch);
