/* Failure sweeps, after SQLite's anomaly tests. A sweep runs the scenario once without faults, to
 * find its call sites. It then runs it again for each failure point, in a new process: one call at
 * one site fails with one error, either once or together with all similar calls for a while.
 *
 * A run fails if it crashes, hangs, leaks, or violates a check of scenario.h. It may abort after a
 * failed allocation, as far as mycorrizal.h allows. Its data must then open in another process.
 *
 * SWEEP_JOBS sets the number of concurrent runs. The test programs accept these arguments:
 *
 *     TEXT     Run only the points whose description contains the text.
 *     --list   Only print the descriptions.
 *     --all    Fail the first, the middle and the last call at each site, with every error, both once
 *              and for a while. By default, only the first call fails, and if a site has several
 *              errors, every second one lasts. */
#pragma once

#include <stdbool.h>

struct sweep_options {
    bool fails_allocations; /* Otherwise, the sweep fails system calls. */
    unsigned node_count;
};

/* Prints TAP, and returns the exit status. */
int sweep_main(const struct sweep_options *options, int argc, char **argv);
