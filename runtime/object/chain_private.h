/* Private state of the manifest chain, and the tasks that run its asynchronous operations. */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "env/completion.h"
#include "object/chain.h"
#include "platform/text.h"

/* How long an object is kept once the backup no longer uses it. A shorter backup retention takes
 * precedence. If no septum sets a retention, this is used as one. */
#define MYCO_CHAIN_DELETION_GRACE_MS (10 * 60 * 1000)
/* With more objects awaiting deletion, old restore points are dropped. */
#define MYCO_CHAIN_UNUSED_OBJECTS_MAX 262144
#define MYCO_CHAIN_RETRIES_MAX        64 /* Retries after a lost race or a stale listing. */

struct myco_chain {
    struct myco_object_store *store;
    struct myco_list tasks;
    uint64_t deletion_grace_ms;
    /* This writer's manifests have nonces in [nonce_first, nonce_first + nonce_count). */
    uint64_t nonce_first, nonce_count;
    uint64_t epoch;             /* The epoch of the last takeover, or 0. */
    uint64_t empty_since_epoch; /* The oldest claimed epoch if the store has no manifest, or 0. */
    bool is_fenced;
    uint64_t next_sequence;
    char last_key[64]; /* The key of the newest committed manifest, or "". */
    uint64_t
        committed_at_ms; /* When this writer learned of its newest manifest, by myco_now_ms(). */
    bool writing, taking_over, pruning;
    bool incremental, wants_checkpoint, salvage_mode;
    bool has_read_latest;
    struct myco_catalog catalog; /* The newest committed manifest, and objects to delete. */
    struct myco_map drop_index;  /* Maps the hash of each key in catalog.drops to the key. */
    size_t dropped_objects_max;
    /* Manifests from this number on may exist despite an error. */
    uint64_t first_unconfirmed_sequence;
    /* The last manifest that changed definitions or retention. */
    uint64_t last_definition_sequence;
    uint64_t manifest_and_base_sizes
        [MYCO_CATALOG_DEPTH_MAX]; /* Sizes of the newest manifest and those it is a delta of. */
    struct myco_thinning_rule *thinning_rules;
    size_t thinning_rule_count;
    struct myco_backup_history_stats history;
};

struct listed_manifest {
    uint64_t epoch, sequence, modified_ms;
};

struct chain_task;
typedef void (*chain_step_fn)(struct chain_task *task);

/* One asynchronous operation on the sequence of manifests (the chain). Each step sends one request
 * to the store and names the next step; the last calls myco__chain_finish(). If the chain is freed
 * first, the task only waits for the store's response. */
/* How a cleanup deletes a batch of keys. After a failed batch, it falls back to the next method. */
enum chain_delete_method { DELETE_IN_ONE_REQUEST, DELETE_CONCURRENTLY, DELETE_ONE_AT_A_TIME };

struct chain_task {
    struct myco_list link;
    struct myco_chain *chain; /* NULL once the chain is freed. */
    struct myco_deferred deferred;
    bool request_in_flight;
    bool *busy_flag; /* A flag of the chain that is cleared when the task ends. */
    myco_chain_cb manifest_cb;
    myco_object_cb status_cb;
    void *data;
    chain_step_fn next, after_put, after_probe, after_claim;
    /* The status and message of the last request to the object store. */
    int status;
    char message[252];
    struct myco_manifest found; /* The manifest that was read, or that conflicted with a put. */
    /* The state of myco__chain_put_manifest_if_absent(). */
    char key[64];
    struct myco_buf bytes;
    uint64_t nonce;
    int put_status;
    char put_error_message[252];
    /* The last listing, and the position of the backward walk through it. */
    struct listed_manifest *entries;
    size_t entry_count, index;
    size_t key_count;                    /* Including keys that are not manifests. */
    uint64_t highest_listed_incarnation; /* The highest n among the listed keys cluster/<n>. */
    unsigned retry_count;
    /* Each of the remaining fields belongs to one kind of operation. */
    uint64_t epoch, walk_epoch, seal_sequence; /* takeover */
    struct myco_manifest newest_manifest;
    struct myco_catalog loaded_catalog;
    struct myco_manifest manifest; /* A write's new manifest; a claim's cluster and incarnation. */
    struct myco_backup_object_provenance *origins; /* For a write: one per object of `manifest`. */
    uint64_t checkpoint_seq; /* write: the sequence of the last full manifest */
    char **keys_to_delete;   /* Cleanup: the keys to delete. The already deleted ones come first. */
    size_t delete_count, deleted_count, batch_size, deletes_in_flight;
    enum chain_delete_method delete_method;
};

/* chain_task.c */
struct chain_task *myco__chain_task_new(
    struct myco_chain *chain, myco_chain_cb manifest_cb, myco_object_cb status_cb, void *data);
void myco__chain_finish(
    struct chain_task *task, int status, const char *message, struct myco_manifest *manifest);
/* Finishes the task with the result of its last request. Passes `manifest` only on success. */
void myco__chain_end(struct chain_task *task, struct myco_manifest *manifest);
void myco__chain_fail(struct chain_task *task, int status, const char *format, ...)
    MYCO_PRINTF(3, 4);
/* Finishes the task in a later loop iteration, so the callback never runs inside the API call. */
void myco__chain_finish_deferred(struct chain_task *task, int status, const char *message);
void myco__chain_task_cancel(struct chain_task *task);
uint64_t myco__chain_next_nonce(struct myco_chain *chain);
bool myco__chain_is_own_nonce(const struct myco_chain *chain, uint64_t nonce);
/* The asynchronous functions below set task->status and task->message, and then call `next`. */
/* Reads the manifest at task->key into task->found. */
void myco__chain_read(struct chain_task *task, chain_step_fn next);
/* Lists the objects under `prefix` into task->entries. An error fails the task. */
void myco__chain_list(struct chain_task *task, const char *prefix, chain_step_fn next);
/* Sets task->highest_listed_incarnation to the n of the newest ownership claim (`cluster/<n>`), and
 * reads that claim into task->found. If there is none, n and the status are 0. */
void myco__chain_read_newest_claim(struct chain_task *task, chain_step_fn next);
void myco__chain_delete_objects(
    struct chain_task *task, const char *const *keys, size_t count, chain_step_fn next);
/* Reads a whole manifest into `loaded_catalog`. In contrast, myco__chain_read() reads only the
 * header of a manifest in format 2. */
void myco__chain_load_whole_manifest(struct chain_task *task, chain_step_fn next);
/* Puts the manifest if task->key is absent, and sets manifest->nonce. Status 0: it is stored.
 * EEXISTS: another manifest is stored, and is in `found`. Otherwise the outcome is unknown. */
void myco__chain_put_manifest_if_absent(
    struct chain_task *task, struct myco_manifest *manifest, chain_step_fn next);
/* Puts bytes with the given put `flags`. Unlike myco__chain_put_manifest_if_absent(), never reads
 * the object back. */
void myco__chain_put_bytes(struct chain_task *task, const char *key, struct myco_slice bytes,
    int flags, chain_step_fn next);

/* Calls `next` if the store supports put-if-absent, and otherwise fails the task. */
void myco__chain_require_put_if_absent(struct chain_task *task, chain_step_fn next);

/* Implemented in chain_drops.c. */
/* Stops tracking an unused object. Call myco__chain_reindex_dropped_objects() before using
 * `drop_index`. */
void myco__chain_forget_dropped_object(struct myco_dropped_object *drop);
void myco__chain_reindex_dropped_objects(struct myco_chain *chain);
/* Write task->manifest in three steps. Staging fails with EINVAL if it lists a discarded object. */
int myco__chain_stage_manifest(struct chain_task *task, struct myco_err *err);
void myco__chain_encode_manifest(struct chain_task *task);
void myco__chain_commit_manifest(struct chain_task *task);
