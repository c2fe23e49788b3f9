/* Resharding on a node. docs/internals/resharding.md explains the protocol.
 *
 *     start.c    starts or cancels a resharding, and shows its progress
 *     driver.c   does the current step for each shard that this node leads, and reports it
 *     sender.c   sends the keys of one old shard to the new shards
 *     import.c   writes them to a new shard */
#ifndef MYCO_CORE_RESHARD_RESHARD_H
#define MYCO_CORE_RESHARD_RESHARD_H

#include "consensus/state/policy_docs.h"
#include "core/shards/replicas.h"

/* key: u32 old shard, u64 round, u64 log time. value: entries, each with u8 op, u64 version,
 * u64 expires_ms, slice key, slice value. A NOOP is a fence: its name is the key, its epoch the
 * version. A request has either fences or keys. */
#define MYCO_REQUEST_IMPORT ((enum myco_request)107)

struct core_reshard {
    struct myco_timer timer;
    bool reporting, deciding; /* A command of that kind is in flight. */
    uint64_t progress_at_ms;  /* When progress may next be reported. */
    uint32_t turn;            /* The shard that is served first. */
    uint64_t upload_at_ms;    /* When an upload may next be requested. */
    uint32_t walkers, requests;
    bool stopped;
};

/* The copying of one old shard, in one epoch and to one hidden septum. */
struct core_sender {
    struct core_hypha *copy; /* NULL: the sender is freed when its requests have ended. */
    struct myco_core *core;
    uint64_t target, epoch;
    struct myco_table *queued; /* The keys in `queue`. NULL until the walk starts. */
    struct myco_buf queue;     /* Keys whose current value has not been sent, as slices. */
    size_t queue_at;
    uint64_t walk_at, walked_keys;
    bool walked;
    struct myco_table_item large; /* A held collection that takes several rounds. */
    struct myco_buf large_key;
    uint64_t large_at;
    uint64_t round, fences_sent;
    uint32_t requests;   /* Of the current round. */
    const char *failure; /* Why the resharding must be cancelled. Static. */
    bool has_lost_round; /* A request was given up, so this attempt cannot complete. */
    uint64_t seal_step, seal_until_ms; /* The SEAL step that it saw last, and its deadline. */
    bool pauses_writes, pauses_reads;  /* During that step. */
};

/* ── start.c ── */

/* `shards` 0 keeps the number. The result's version is the number of the new layout. */
void core_reshard_start(struct myco_core *core, const char *name, uint32_t shards, bool cancels,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_reshard_pack(msgpack_packer *pack, const struct myco_septum_record *septum);

/* ── driver.c ── */

/* Whether clients must not read, or must not write, this copy now. */
bool core_reshard_blocks(const struct core_hypha *copy, bool writes);

/* ── sender.c ── */

struct core_sender *core_sender_new(struct core_hypha *copy, uint64_t target);
void core_sender_drop(struct core_hypha *copy);
void core_sender_queue(struct core_sender *sender, struct myco_slice key);
/* Starts a round unless one is in flight. Returns the number of bytes in it. */
size_t core_sender_pump(struct core_sender *sender, const struct myco_septum_record *target);
bool core_sender_is_close(const struct core_sender *sender); /* One round can send the rest. */
bool core_sender_is_done(const struct core_sender *sender);  /* The new shards have everything. */
uint8_t core_sender_percent(const struct core_sender *sender);

/* ── import.c ── */

int core_serve_import(struct core_hypha *copy, struct myco_slice head, struct myco_slice entries,
    const struct core_token *token);

#define CORE_IMPORT_LOADED 0x10 /* In the op of an imported entry: it keeps its mark as loaded. */

#endif
