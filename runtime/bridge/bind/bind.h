/* Helpers shared by the Lua bindings. Each file binds one part of <mycorrizal.h> and has no logic:
 * it checks the arguments, makes one call, and returns. For an asynchronous function, the comment
 * "f(…, callback): yields X" means that the callback receives X, or nil, message and code. */
#pragma once

#include <lauxlib.h>
#include <lua.h>

#include "bridge/state.h"
#include "mycorrizal.h"
#include "sandbox/c_strings.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

int myco__open_core(lua_State *L);     /* mycorrizal.core */
int myco__open_policies(lua_State *L); /* mycorrizal.policies */

extern const luaL_Reg myco__node_functions[], myco__key_value_functions[], myco__pubsub_functions[],
    myco__election_functions[], myco__admin_functions[], myco__key_update_functions[],
    myco__watch_functions[], myco__cluster_event_functions[], myco__discovery_functions[],
    myco__tls_functions[], myco__http_rule_functions[], myco__compression_functions[],
    myco__job_functions[], myco__stream_functions[], myco__service_functions[],
    myco__access_functions[], myco__runner_functions[], myco__loader_functions[],
    myco__native_module_functions[], myco__module_call_functions[], myco__redis_functions[],
    myco__container_functions[], myco__json_functions[], myco__descriptor_functions[],
    myco__lookup_functions[], myco__durable_file_functions[], myco__process_tree_functions[],
    myco__windows_functions[], myco__byte_functions[], myco__testing_functions[],
    myco__job_worker_functions[];

#define MYCO_LUA_NODE "mycorrizal.node"
/* The Lua userdata of a node, opened by Lua or by a host. It holds a reference to the node. */
struct myco__lua_node {
    struct myco_list link; /* In the state's `open_nodes` if Lua opened it */
    struct myco *node;     /* NULL once closed */
    struct myco_log log;
};
void myco__push_node(lua_State *L, struct myco *node); /* For a node that the host owns */
int myco__node_gc(lua_State *L);
/* Starts closing the nodes that Lua opened. Returns the number that have not closed yet. */
unsigned myco__close_nodes(struct myco__lua_state *state);
struct myco *myco__check_node(lua_State *L, int index);
struct myco_test *myco__check_test(lua_State *L, int index);
/* Returns true if the node runs on a different event loop than `L`. Its callbacks are then queued
 * for the Lua thread, and cannot return a Lua value to the node. */
bool myco__is_on_other_loop(lua_State *L, struct myco *node);
/* Pushes the error that `feature` is not supported for a node on another event loop. */
int myco__push_other_loop_error(lua_State *L, const char *feature);
/* Raises an error if the userdata at `index` belongs to a closed node (its first user value). */
void myco__check_node_open(lua_State *L, int index);

/* Something that Lua has registered with a node, such as a subscription, a candidacy or an exposed
 * function. Garbage collection does not end it: it lasts until release() is called, or until its
 * node or the Lua state closes. */
struct myco__resource {
    struct myco_list link;            /* In the state's `resources` */
    struct myco__resource **userdata; /* NULL after garbage collection */
    struct myco *node;
    struct myco__callback *callback; /* NULL if it has no callback */
    struct myco__callback *on_ready; /* Until the handle has opened. Releasing withdraws it. */
    void *handle;
    void (*release)(struct myco__resource *resource); /* Closes `handle` */
};
/* Creates a resource and pushes its userdata. `node` is NULL, or is at stack index 1. */
struct myco__resource *myco__resource_new(lua_State *L, struct myco *node,
    struct myco__callback *callback, void (*release)(struct myco__resource *resource));
/* Ends a binding that has created a resource. If `status` is 0, sets the resource's handle and returns
 * its userdata. Otherwise frees the resource, and returns the error. */
int myco__resource_finish(lua_State *L, struct myco__resource *resource, int status, void *handle,
    const struct myco_err *err);
/* Releases the resources of `node`, or of all nodes if it is NULL. */
void myco__release_resources(struct myco__lua_state *state, const struct myco *node);
int myco__lua_release_resource(lua_State *L);
struct myco__resource *myco__check_resource(lua_State *L, int index); /* NULL if released */

/* The arguments of open(node, name, spec or nil, timeout_ms, callback), whose callback gets a
 * septum or stream handle (bind/open_handle.c). Pass the callback to myco__push_start_status(), and
 * then to myco__finish_handle_open(). */
struct myco__open_arguments {
    struct myco *node;
    const char *name, *spec; /* Borrowed from the Lua arguments */
    unsigned timeout_ms;
};
struct myco__callback *myco__begin_handle_open(
    lua_State *L, const char *type, struct myco__open_arguments *arguments);
void myco__finish_handle_open(
    void *handle, int status, const char *message, struct myco__callback *callback);
/* Returns the septum or stream handle at `index`. Raises an error if its node is closed. */
void *myco__check_handle(lua_State *L, int index, const char *type);

/* Returns the code for an error name such as "ENOTFOUND", or `fallback` for an unknown name. */
int myco__error_code(const char *name, int fallback);
/* Pushes a zeroed userdata with the metatable `type`, whose finalizer is `gc`. */
void *myco__new_userdata(lua_State *L, size_t size, const char *type, lua_CFunction gc);
/* These read an optional field of the table at `index`. A string is borrowed from the table. */
struct myco_slice myco__slice_field(lua_State *L, int index, const char *name);
bool myco__boolean_field(lua_State *L, int index, const char *name);
/* Pushes a userdata with an empty value, which its finalizer releases even after a Lua error. */
struct myco_value *myco__new_value(lua_State *L);
struct myco_slice myco__check_slice(lua_State *L, int index);
struct myco_septum *myco__check_septum(lua_State *L, int index);
/* Reads the epoch of a fencing token. From incarnation 32,768 on, epochs are far below 0 in Lua. */
uint64_t myco__check_fence_epoch(lua_State *L, int index);
/* Reads a fencing token (name or nil, epoch) starting at argument `first`. The name is borrowed. */
struct myco_fence myco__check_fence(lua_State *L, int first);
struct myco__header_list {
    struct myco_header items[MYCO_HEADERS_MAX];
    size_t item_count;
};
/* Reads a table of headers, or nil. The strings are borrowed, and valid until the table changes. */
void myco__check_headers(lua_State *L, int index, struct myco__header_list *headers);
/* Pushes a list of {kind =, key =, value =, version =, time_ms =}. */
void myco__push_changes(lua_State *L, const struct myco_change_event *events, size_t count);
void myco__push_headers(lua_State *L, const struct myco_msg *msg);
/* Reads a timeout or another waiting time in milliseconds. Returns 0 for nil. */
unsigned myco__optional_ms(lua_State *L, int index, const char *name);
/* Like myco__opt_duration(), for the field `key`, which holds the programmer's option `name`. */
uint64_t myco__duration_field(
    lua_State *L, int table, const char *key, const char *name, lua_Integer max_ms);
#define MYCO_LUA_TIME_MS_MAX 1000000000000000 /* The limit for a job's or message's delay or time */
/* Reads a TTL in milliseconds, which is 0 for nil, and MYCO_TTL_NEVER for -1. */
uint64_t myco__optional_ttl(lua_State *L, int index);
/* Like myco__opt_u32(), for an upper limit. Returns UINT32_MAX for -1, or if it does not fit. */
uint32_t myco__optional_limit(lua_State *L, int index, const char *name, uint32_t fallback);
/* Returns the Lua results of starting an asynchronous operation. Pushes true if `status` is 0, in
 * which case the callback will run. Otherwise releases the callback and pushes the error. */
int myco__push_start_status(lua_State *L, int status, struct myco__callback *callback);
/* Ends a binding: calls an asynchronous `function` whose last parameters are `on_done` and its data,
 * and returns as myco__push_start_status() does. The Lua callback is at `callback_index`. Check all
 * other arguments first, because a Lua error in them would leak the callback. */
#define MYCO_LUA_RETURN_ASYNC(L, callback_index, on_done, function, ...)                           \
    do {                                                                                           \
        struct myco__callback *callback_ = myco__callback_new((L), (callback_index));              \
        return myco__push_start_status(                                                            \
            (L), (function)(__VA_ARGS__, on_done, callback_), callback_);                          \
    } while (0)
/* Pushes true if `status` is 0, and otherwise the error. */
int myco__push_status(lua_State *L, int status, const struct myco_err *err);
/* Pushes true if `rc` is 0, and otherwise nil and a message in luv's form: "EACCES: …". */
int myco__push_uv_status(lua_State *L, int rc);
/* Pushes a MessagePack document as a Lua value, or the error EPROTO if it is malformed. */
int myco__push_document(lua_State *L, struct myco_slice document);
/* Pushes nil, the message and the error name of a failed result. */
int myco__push_failed_result(lua_State *L, const struct myco_result *result);
/* On success these push true (done) or the value (bytes) of a myco_result, and else its error. */
int myco__push_true_or_failure(lua_State *L, const void *payload);
int myco__push_value_or_failure(lua_State *L, const void *payload);
/* Result callbacks whose data is a struct myco__callback. In this order, they pass to Lua: true,
 * whether the target existed, the result's version, its count, and its value. */
void myco__on_done_result(const struct myco_result *result, void *callback);
void myco__on_existed_result(const struct myco_result *result, void *callback);
void myco__on_version_result(const struct myco_result *result, void *callback);
void myco__on_count_result(const struct myco_result *result, void *callback);
void myco__on_bytes_result(const struct myco_result *result, void *callback);
