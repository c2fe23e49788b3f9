/* A node: a core running on libuv, a Lua state, and its own event-loop thread unless the host
 * provides a loop. Other threads post their calls to a lock-free list that the loop takes as a
 * whole. Only a post to an empty list wakes the loop, so a burst of calls costs one wake-up. */
#pragma once

#include <uv.h>

#include "base/list.h"
#include "base/log_ring.h"
#include "bridge/bridge.h"
#include "consensus/state/state.h"
#include "core/core.h"
#include "env/uv_disk.h"
#include "env/uv_env.h"
#include "env/wakeup.h"
#include "mycorrizal.h"
#include "mycorrizal_uv.h"
#include "net/calls.h"
#include "net/net.h"
#include "node/diskless.h"
#include "node/failures.h"
#include "node/handle.h"
#include "node/object_store_open.h"
#include "node/security.h"
#include "platform/path.h"
#include "platform/thread.h"
#include "sandbox/policies.h"

/* A task for the event loop. `run` is called once, and frees the post. If `closed` is true, the
 * node is closing, and the task must fail with ECLOSED. */
struct node_post {
    struct node_post *next;
    void (*run)(struct myco *node, struct node_post *post, bool closed);
    bool runs_while_closing; /* Also runs while the node closes, until its core is freed. */
    bool is_teardown;        /* The task cancels something, so even a closing node accepts it. */
    bool is_unordered; /* Direct writes may overtake it: its caller blocks, or it writes no key. */
};

struct myco_septum {
    struct myco *node;
    struct myco_septum *next;
    uint64_t id;
    uint64_t
        reference; /* `id`, with a name tag if the handle is bound (core/serve/name_binding.h) */
    bool is_deleted, is_renamed; /* Atomic */
    struct core_gates *gates;    /* Atomic; gives threads direct access. NULL until the first get */
    /* Atomic; replaces `gates` in a bound handle that SWAPDB could rename, and serves only gets. */
    struct core_gates *name_checked_gates;
    char name[MYCO_STATE_NAME_MAX + 1];
};

/* A stream is a septum, so its handle wraps a septum's handle. */
struct myco_stream {
    struct myco_septum septum;
};

struct node_host_function {
    struct node_host_function *next;
    char name[64];
    myco_function_cb cb;
    void *data;
};

#define NODE_SUBJECT_HASH_BUCKETS 64

/* Published messages that are queued for the loop: see api/publish_queue.c. */
struct node_publish_queue {
    /* Atomic. The bytes that are blocked by backpressure, in total and by subject hash. */
    size_t blocked_bytes, blocked_by_subject[NODE_SUBJECT_HASH_BUCKETS];
    myco_mutex mutex;
    struct publish_batch *open_batch, *spare_batches;
    unsigned spare_count, spare_count_min; /* Unused batches: now, and the minimum since a trim */
    struct myco_timer trim_timer;
};
void node_publish_queue_init(struct node_publish_queue *queue);
void node_publish_queue_free(struct node_publish_queue *queue);

/* Incremented in the child process after each fork. A node that was opened before a fork is thus
 * detected: it has no event loop or threads in the child. */
extern unsigned node_fork_count;

struct myco {
    unsigned fork_count_at_open; /* The value of node_fork_count at opening */
    /* The options as given. The node owns the copies of their strings below. */
    struct myco_options options;
    char *name, *cluster, *listen, *advertise, *admin, *join, *data, *store, *labels, *tls, *key,
        *store_key, *lua_path, *config;
    char *absolute_data_dir; /* The data directory's absolute path, for other processes */
    char *rejoin_dir;        /* Used instead of `data` while `data` is corrupt (data_directory.h) */
    struct myco_disk *corrupt_disk; /* The corrupt data directory, kept open during the rejoin */
    uint64_t feature_hold_ms;       /* The option `feature_hold`, or 0 if it is not set */
    uint64_t rejoin_cluster_id;     /* The only cluster that it may rejoin, or 0 for any */
    struct myco_addr advertised;    /* What peers connect to: see advertised_address.h */
    char listen_text[MYCO_ADDR_TEXT_MAX], admin_text[MYCO_ADDR_TEXT_MAX];
    char socket_path[MYCO_OS_PATH_MAX];

    struct myco_log log;            /* Writes into `recent_log` */
    struct myco_log host_log;       /* The host's sink, which gets the lines at its level */
    struct node_handle *queued_log; /* The data of `host_log`, if that uses a callback queue */
    struct myco_log_ring recent_log;
    struct myco_callback_queue *opening_queue; /* What `opening_thread` used then, or NULL */
    myco_thread opening_thread;
    struct myco_metrics metrics;
    uv_loop_t own_loop, *loop;
    myco_thread thread;
    bool has_own_thread;
    bool has_thread_ended;  /* Atomic; a new thread may have the ID `thread` */
    bool is_standalone;     /* The process runs nothing but this node */
    struct node_test *test; /* NULL unless a test cluster opened it: see testing/hooks.h */

    struct myco_uv_env *env;
    struct myco_disk *disk;
    struct node_store backup_store; /* The object store that `store` names */
    struct node_diskless diskless;
    struct myco_policies *policies;
    struct myco_net *net;
    struct core_reads *reads;         /* Freed last, because other threads may be using it */
    struct myco_call_pool *call_pool; /* Freed last, because other threads may be using it */
    struct myco_core *core;
    struct myco_bridge *bridge;
    struct myco_identity identity;
    struct myco_object_store *object_store; /* Borrowed from the core */
    struct node_enrolment *enrolment;       /* Verifies join and login tokens; NULL without TLS */
    struct node_security security;
    struct node_password_hash_queue *password_hash_queue; /* Secrets that are being hashed */
    struct node_seed_discovery *discovery;                /* Peer discovery: see seed_addresses.h */
    uint64_t known_members_hash;       /* Hash of the stored member list: see known_members.h */
    bool is_saving_members;            /* A write of the stored member list is in flight */
    char *lua_join_entries;            /* The entries of `join` that Lua resolves */
    struct myco_timer free_core_timer; /* Defers freeing the core by one loop iteration */
    struct node_host_function *functions;

    struct myco_wakeup wakeup;
    bool is_wakeup_open;
    struct node_post *posts;          /* Atomic; tasks queued for the event loop, newest first */
    struct node_post *dequeued_posts; /* Tasks that the loop has taken but not run, oldest first */
    unsigned iteration_tasks;         /* The number of tasks run in this loop iteration */
    bool is_polling;                  /* Atomic; the loop will check for tasks without a wake-up */
    struct node_publish_queue publish_queue;
    struct myco_deferred deferred_posts;
    unsigned ordered_posts;        /* Atomic; queued tasks that direct writes must not overtake */
    unsigned posting_thread_count; /* Atomic; threads that are queuing a task right now */
    bool is_stopping;              /* The node closes once its workflows have stopped */
    bool is_closing;               /* Atomic */
    bool is_freeing_core;          /* See node_has_core(). */
    bool is_shut_down;             /* Atomic; the core is freed, and no task is accepted */
    bool has_close_begun;          /* Atomic; the host has called a closing function */
    bool is_released;              /* Atomic; see node_mark_released() */
    unsigned refcount;             /* Atomic; one for the opener, and one per myco_ref() */
    uint64_t average_wait_ns;      /* Atomic; mean duration of blocking calls, if spin_us is set */
    size_t posted_bytes;           /* Atomic; the size of the messages queued for publishing */

    struct node_failures failures;

    myco_mutex mutex; /* Guards the following fields */
    myco_cond state_changed;
    bool started, ready, has_start_failed;
    struct myco_err start_error, leave_error;
    char not_ready_reason[400];                /* Why the node is not ready yet */
    struct myco_septum *septa, *deleted_septa; /* Handles stay valid until the node is freed. */
    struct myco_list handles;

    void (*closed_cb)(void *data);
    void *closed_data;
};

static inline bool node_is_forked(const struct myco *node)
{
    return node->fork_count_at_open != node_fork_count;
}

static inline bool node_on_loop(const struct myco *node)
{
    return !node_is_forked(node) && myco_thread_is_current(node->thread) &&
           !__atomic_load_n(&node->has_thread_ended, __ATOMIC_ACQUIRE);
}

/* For the loop's thread. A core runs its last callbacks while it frees the handles' objects. */
static inline bool node_has_core(const struct myco *node)
{
    return node->core && !node->is_freeing_core;
}

static inline uint32_t node_value_size_max(const struct myco *node)
{
    return node->options.value_size_max ? node->options.value_size_max : MYCO_VALUE_SIZE_MAX;
}

/* Like myco_open(), for a process that runs only this node, which should restart and may vote. */
int node_open_standalone(
    struct myco **node, const struct myco_options *options, struct myco_err *err);
int node_open_for_test(struct myco **node, const struct myco_options *options,
    struct node_test *test, struct myco_err *err);
/* Opens the node's components (component_lifecycle.c). They must be closed even if this fails. */
int node_components_open(struct myco *node, struct myco_err *err);
/* Sets node->core to a new core, which takes ownership of `store->object`. */
int node_create_core(struct myco *node, struct myco_disk *disk, struct node_store *store,
    const struct myco_identity *identity, const struct myco_keys *keys, struct myco_err *err);
void node_components_close(struct myco *node);
void node_components_stop(struct myco *node); /* Stops the workflows, and then starts closing */
void node_on_components_closed(void *node);

int node_post(struct myco *node, struct node_post *post); /* Fails with ECLOSED or EFORKED */
/* Like node_post(), for a task that starts an operation, which a stopped node rejects. */
int node_post_operation(struct myco *node, struct node_post *post);
/* Runs a task now instead of queuing it. Call it only on the event-loop thread. */
void node_run_task_now(struct myco *node, struct node_post *post);
/* Runs the queued tasks on the loop. If `closed` is true, runs all of them, so that each fails. */
void node_run_posted_tasks(struct myco *node, bool closed);
void node_wake(struct myco *node); /* Wakes the loop from another thread, without a task */
void node_on_loop_wakeup(void *node);

/* Waits for `cond`. Returns false at the uv_hrtime() deadline `until_ns`, where 0 means none. */
bool node_cond_wait(myco_cond *cond, myco_mutex *mutex, uint64_t until_ns);
