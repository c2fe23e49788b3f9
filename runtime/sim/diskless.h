/* The simulation of diskless mode. See diskless.c. */
#pragma once

#include "sim/world.h"

void sim_diskless_run_seed(const struct sim_options *options, struct sim_outcome *outcome);
