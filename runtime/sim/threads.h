/* Simulated application threads that make blocking calls. Like the functions in node/api/, a thread
 * tries a direct read, then a direct call (core/client/direct_calls.h), and then the event loop. It
 * is descheduled for a random time before each step, and keeps running while its loop is paused. */
#pragma once

#include "sim/world.h"

#define SIM_SHORTCUT_THREADS 3 /* Per node, for shortcuts.c. The next is for ordered_writes.c. */
#define SIM_THREADS_PER_NODE (SIM_SHORTCUT_THREADS + 1)
#define SIM_CALL_KEYS_MAX    3

/* A septum's handle on every node. Like a host's handle, it keeps the gates that it got last. */
struct sim_handle {
    struct sim_septum septum;
    struct core_gates *gates[SIM_NODES_MAX];
    unsigned start_counts[SIM_NODES_MAX]; /* The node's process to which its gates belong. */
};

struct sim_call {
    struct sim_handle *handle;
    /* One change, or the gets of a myco_get_many(). Their bytes must last until the results. */
    struct myco_change changes[SIM_CALL_KEYS_MAX];
    size_t count;
    bool is_plain;    /* The call is myco_put() or myco_del(). */
    bool never_waits; /* Like myco_try_get(), it fails with EUNAVAILABLE instead of waiting. */
    unsigned timeout_ms;
    /* Runs once for each change, with EUNKNOWN if the node dies. It must not start a call. */
    void (*on_result)(size_t index, const struct myco_result *result, void *data);
    void *data;
};

/* Starts a call on a thread that has none. Thread `n` is on the node n / SIM_THREADS_PER_NODE,
 * which must be running. */
void sim_thread_call(struct sim_world *world, unsigned thread, const struct sim_call *call);
/* The core's event `stop_calls`. Its argument is a struct sim_node. */
bool sim_threads_stop_calls(uint64_t peer, void *node);

extern const struct sim_actor_hooks sim_threads_actor;
