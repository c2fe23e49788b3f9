/* What the files of the command `run` share: running a node, and reloading and showing its options. */
#pragma once

#include "cli/command.h"
#include "cli/options.h"
#include "platform/service.h"

/* Implements `run`, and a module's command that has the same options. With `needs_control`, the
 * option --control is required. */
int myco_run_node(int argc, char **argv, bool needs_control, struct myco_err *err);

/* Registers the function "program.options" for Lua and pulse. It returns [{option, value, source,
 * default, doc}]. `options` must remain valid until the node is closed. */
int myco_register_options_function(
    struct myco *node, const struct myco_run_options *options, struct myco_err *err);

/* Applies the reloadable options of `new_options` to the node and moves them into `running`, which
 * `pulse config` shows. If err->code is set, the configuration could not be read, and only that
 * failure is reported. Blocks until the node's loop is done. */
void myco_reload_options(struct myco *node, struct myco_run_options *running,
    struct myco_run_options *new_options, struct myco_err *err);

/* Reports the program's status to the service manager, if one has started it. Prints any failure on
 * stderr, to explain why the manager keeps waiting for the report. */
void myco_report_service_status(enum myco_os_service_state state, const char *status);
