/* The phase in which members come and go (departures.c). */
#pragma once

#include "sim/world.h"

/* Call it while the workloads run, and no faults are injected. */
void sim_run_departures(struct sim_world *world);
