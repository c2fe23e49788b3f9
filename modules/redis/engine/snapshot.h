/* Point-in-time snapshots of databases, for `pulse export`. */
#pragma once

#include "redis/engine/run.h"

/* Drops the snapshots of `replica`, or all of them if it is NULL. Cancel its long run first. */
void redis_snapshots_drop(struct redis_instance *instance, const struct core_replica *replica);
