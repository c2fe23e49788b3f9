/* The faults that the simulator tolerates until they are fixed. */
#pragma once

#include <stdbool.h>

/* Returns whether spec/known_failures.txt had the line "sim/NAME: …" when the program was built. */
bool sim_is_known_failure(const char *name);
