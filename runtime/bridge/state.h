/* A Lua state on a libuv loop: its memory limit, the protected call through which C code enters it,
 * and its pending callbacks. */
#pragma once

#include <lua.h>
#include <uv.h>

#include "base/buf.h"
#include "base/list.h"
#include "base/log.h"
#include "base/metric.h"
#include "bridge/lua_memory.h"
#include "bridge/time_limit.h"
#include "bridge/watchdog.h"
#include "platform/optional_result.h"

struct myco_object_store;
struct myco__queue_poller;

struct myco__lua_state {
    lua_State *L;
    uv_loop_t *loop;
    struct myco_log *log;            /* If NULL, errors go to stderr */
    struct myco_metrics *metrics;    /* May be NULL */
    struct myco_object_store *store; /* The object store of the state's node, or NULL */
    size_t used_bytes;
    unsigned io_in_flight;             /* Unfinished reads and writes started from C, not luv */
    struct myco_list callbacks;        /* List of struct myco__callback */
    struct myco_list open_nodes;       /* Nodes that Lua has opened and not closed */
    struct myco_list resources;        /* List of struct myco__resource (see bind.h) */
    struct myco_callback_queue *queue; /* For nodes and runners on other threads, or NULL */
    struct myco__queue_poller *poller;
    struct myco__lua_memory memory;
    struct myco__time_limit limit;
    struct myco__watchdog watchdog;
};

/* Creates a Lua state with luv on `loop`, and registers the library's modules. The files in
 * `lua_path`, which may be "", override the compiled-in ones. */
int myco__state_open(struct myco__lua_state *state, uv_loop_t *loop, const char *lua_path,
    struct myco_log *log, struct myco_err *err);
/* Like myco__state_open(), for an existing interpreter that requires the library. The interpreter's
 * luv, loop, allocator and path are used, and the state closes with it. May raise an error. */
void myco__state_adopt(lua_State *L, const char *lua_path);
/* Makes `require` find the library's Lua files (library_files.c). See sandbox/lua_files.h. */
void myco__register_library(lua_State *L, const char *override);
const char *myco__library_override_dir(lua_State *L);
/* Whose code a stack frame runs. C functions count as the library's. The scheduler, which is never
 * interrupted, includes the buffer that wakes the readers of streams. */
enum myco__code_kind { MYCO__CODE_USER, MYCO__CODE_LIBRARY, MYCO__CODE_SCHEDULER };
enum myco__code_kind myco__code_kind(lua_State *L, lua_Debug *frame);
/* Pushes a library Lua file as a function, and leaves temporaries below it. May raise an error. */
void myco__load_library_lua_file(lua_State *L, const char *name);
/* Makes os.execute() and io.popen() start their commands with no blocked signals. */
void myco__replace_shell_functions(lua_State *L);
void myco__replace_os_execute(lua_State *L);
/* Starts closing every luv handle. Returns the number of handles, requests and nodes that are still
 * open. The state may be closed once that is 0. */
unsigned myco__state_drain_open_resources(struct myco__lua_state *state);
void myco__state_close(struct myco__lua_state *state);
/* Runs the state's own loop until all that Lua opened has closed, then closes state and loop. */
void myco__state_close_with_loop(struct myco__lua_state *state);
struct myco__lua_state *myco__state_of(lua_State *L);
/* Pushes the registry's table with weak keys for `key`, and creates it if necessary. */
void myco__push_weak_table(lua_State *L, const void *key);
/* These log a message. Any lines after the first are treated as its traceback. */
void myco__state_log(struct myco__lua_state *state, int level, const char *message);
void myco__state_log_error(struct myco__lua_state *state, const char *message);

/* The only entry point from C into Lua. Calls `work` in protected mode on the main Lua thread, with
 * `data` as a light userdata. Returns 0 or MYCO_ELUA. An error is logged with its traceback, and
 * its message is stored in `err`, which may be NULL. */
int myco__state_enter(
    struct myco__lua_state *state, lua_CFunction work, void *data, struct myco_err *err);
/* The same, for the function and arguments on the stack of `L`. A failure leaves nothing there. */
int myco__state_call(
    struct myco__lua_state *state, lua_State *L, int arguments, int results, struct myco_err *err);

/* Opens the state's queue unless it is open. Call it before the state first uses a node on another
 * thread. Returns 0 or MYCO_EIO. */
int myco__state_open_queue(struct myco__lua_state *state, struct myco_err *err);
/* The state's event loop must run afterwards, to close a libuv handle. */
void myco__state_close_queue(struct myco__lua_state *state);
/* The thread uses the state's queue only between these, because a host's C code shares it. */
void myco__state_begin_call(struct myco__lua_state *state);
void myco__state_end_call(struct myco__lua_state *state);
/* Counts the expected callbacks that keep the state's loop running its queue. */
void myco__state_expect_callbacks(struct myco__lua_state *state, int change);

/* A Lua function that C code calls back, either once or until it is released (callbacks.c). */

struct myco__callback {
    struct myco_list link;
    struct myco__lua_state *state; /* NULL once the state has closed */
    int function_ref;              /* Reference in the registry */
    const char *handle_type;       /* Static metatable name if the result is a handle, or NULL */
    int node_ref; /* If the result is a handle: reference to the node that it keeps alive */
    struct myco__queue_poller *poller; /* If set, the callback keeps the state's loop alive */
};
/* For a callback that no node calls. Raises an error if `function` is not the index of a function. */
struct myco__callback *myco__local_callback_new(lua_State *L, int function);
/* For the callback of a call on a node. Also begins that call, which the binding must end through
 * myco__push_start_status() or myco__resource_finish(). */
struct myco__callback *myco__callback_new(lua_State *L, int function);
/* Declares that the callback's first argument is the address of a septum or stream. Lua receives it
 * as a userdata of `type`, which references the node (stack index 1) to keep it alive. */
void myco__callback_set_handle_type(
    lua_State *L, struct myco__callback *callback, const char *type);
/* Call the next three functions on the state's thread, unless the state has closed. */
void myco__callback_release(struct myco__callback *callback);
/* Pushes the arguments in `payload`, and returns their number. */
typedef int (*myco__push_cb)(lua_State *L, const void *payload);
void myco__callback_invoke(
    struct myco__callback *callback, myco__push_cb push, const void *payload);
/* Invokes the callback and then releases it. */
void myco__callback_finish(
    struct myco__callback *callback, myco__push_cb push, const void *payload);

/* These push nil, the message and the error's name, such as "EINVAL", and always return 3. */
MYCO_OPTIONAL_RESULT int myco__push_failure(lua_State *L, int code, const char *message);
MYCO_OPTIONAL_RESULT int myco__push_err(lua_State *L, const struct myco_err *err);
