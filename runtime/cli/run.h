/* The commands `run` (runs a node until it is stopped) and `check` (validates a config file). */
#pragma once

#include "cli/command.h"

/* Implements `run`, and a module's command that has the same options. With `needs_control`, the
 * option --control is required. */
int myco_run_node(int argc, char **argv, bool needs_control, struct myco_err *err);
