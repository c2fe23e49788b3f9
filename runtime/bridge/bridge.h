/* The Lua state of a node. It runs on the event-loop thread, with luv, the module mycorrizal.core
 * (a thin binding of <mycorrizal.h>) and the library's Lua code on top. That code implements
 * everything above the public header: tasks, the admin server for pulse, modules, and the
 * declarations of a configuration file. Use these functions only on the event-loop thread. */
#pragma once

#include "base/buf.h"
#include "base/log.h"
#include "base/metric.h"
#include "mycorrizal.h"

struct uv_loop_s;
struct myco_object_store;
struct myco_bridge;

struct myco_bridge_options {
    struct uv_loop_s *loop;
    struct myco *node;               /* Lua uses only its public API */
    const char *lua_path;            /* A directory that overrides built-in Lua files, or "" */
    const char *admin_address;       /* The admin server's TCP address, or NULL */
    const char *admin_socket_path;   /* The admin server's Unix socket path, or NULL */
    const char *config_lua_source;   /* Declared septa, policies etc. as Lua source, or NULL */
    const char *join_sources;        /* Comma-separated discovery sources, or NULL */
    struct myco_object_store *store; /* Borrowed until the bridge is closed, or NULL */
    unsigned time_limit_ms;          /* How long Lua may hold the loop, or 0 for the default */
    struct myco_log *log;
    struct myco_metrics *metrics;
    /* Reports a workflow event: "started", "stopped", "failed", "moved" (to another daemon) or
     * "returned" (to its previous version). `reason` is a message, or "". */
    void (*on_workflow)(const char *name, const char *event, const char *reason, void *data);
    /* Reports that a module has stopped for good, or with a `status` of 0, that it runs. */
    void (*on_module_status)(const char *module, int status, const char *message, void *data);
    /* Evaluates a kind's active policy (consensus/state/policy.h), with MessagePack in and out. */
    int (*evaluate_policy)(const char *kind, struct myco_slice input, struct myco_buf *result,
        struct myco_err *err, void *data);
    void *data;
};

/* Creates the Lua state and starts the admin server, whose addresses are bound on return. `*bridge`
 * may be set even if the call fails, and must then still be closed. */
int myco_bridge_open(
    const struct myco_bridge_options *options, struct myco_bridge **bridge, struct myco_err *err);
const char *myco_bridge_admin_address(const struct myco_bridge *bridge); /* "" if not bound */
/* Reports that the node is ready, which applies the configuration's declarations in a Lua task. */
void myco_bridge_on_ready(struct myco_bridge *bridge);
/* Collects Lua's garbage in short steps. Call it repeatedly while the process is short of memory. */
void myco_bridge_collect_garbage(struct myco_bridge *bridge);
/* The first step of a shutdown. Stops what still needs the whole node, such as workflows that store
 * their positions, and then calls `stopped`: immediately if there is nothing to stop, and at the
 * latest after a timeout. */
void myco_bridge_stop(struct myco_bridge *bridge, void (*stopped)(void *data), void *data);
/* Cancels all tasks, closes every luv handle, calls `closed`, and frees the bridge. */
void myco_bridge_close(struct myco_bridge *bridge, void (*closed)(void *data), void *data);

/* A C module that a program makes available to `require`. */
struct lua_State;
struct myco_bridge_module {
    const char *name; /* NULL ends the list */
    int (*open)(struct lua_State *L);
};

/* Runs a Lua program with its own state and event loop, for `mycorrizal lua FILE` and busted. The
 * program runs as a task, so it may wait. It sees `argv` as arg[1] to arg[argc]. Returns the status
 * that the program returns or passes to os.exit (0 by default), or 1 if it raises an error, which
 * is printed to stderr. */
int myco_bridge_main(const char *script, int argc, char **argv);
/* Like myco_bridge_main(), for a library file such as "pulse/main.lua". `modules` may be NULL. */
int myco_bridge_run_builtin(
    const char *name, int argc, char **argv, const struct myco_bridge_module *modules);

/* Adds `delta` to the number of nodes that failed to open on this thread's loop and are still
 * closing. An exiting interpreter runs its loop until that number is 0. */
void myco_bridge_add_failed_opens(int delta);

/* Reads a configuration file, which is a Lua program without I/O that returns a table. Each option
 * is passed to `set` as a string: a list becomes "a,b", and a table of labels "rack=7,zone=a". The
 * entries for the library's Lua code (such as septa, policies and modules) are written to
 * `declarations` as Lua source, to be run when the node is ready. An error names the file and
 * line. */
typedef int (*myco_config_set_cb)(
    const char *name, const char *value, struct myco_err *err, void *data);
int myco_bridge_read_config(const char *file, myco_config_set_cb set, void *data,
    struct myco_buf *declarations, struct myco_err *err);
