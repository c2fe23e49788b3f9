/* What the files of the outbox share: the stored entries, and the primary's index of them.
 *
 * An entry of the shard's internal table is one item. Its version is its sequence number.
 *
 *     key        producer, u64 offset near that of the record, u16 position (big-endian)
 *     producer   u64 origin of the septum, u16 shard, u16 incarnation of the cluster
 *     value      u64 time_ms, str name of the stream (or ""), item
 *
 * A *lane* is the entries for one stream partition, for one queue, or for the delayed messages in
 * one shard of `_timed`. Lanes do not wait for each other. They exist only in the primary's
 * memory. */
#pragma once

#include "core/common/context.h"
#include "core/outbox/item.h"

#define CORE_OUTBOX_PRODUCER_SIZE 12
#define CORE_OUTBOX_KEY_SIZE      (CORE_OUTBOX_PRODUCER_SIZE + 8 + 2)

/* The decoded value of an outbox entry. */
struct core_outbox_value {
    uint64_t time_ms;
    char stream[MYCO_STATE_NAME_MAX + 1];
    struct core_outbox_item item;
};

struct core_outbox_entry {
    struct myco_list link;
    uint64_t version; /* UINT64_MAX until its transaction is logged. */
    uint64_t time_ms;
    size_t size;
    uint8_t key[CORE_OUTBOX_KEY_SIZE];
    bool is_forwarded; /* Subscribers were sent its message, or a gap. */
};

struct core_lane {
    struct core_outbox *outbox;
    uint64_t hash;
    enum core_outbox_kind kind;
    char name[MYCO_STATE_NAME_MAX + 1]; /* The name of the stream or queue. */
    uint64_t target_septum;             /* The target septum's ID, or 0 if it does not exist. */
    uint32_t shard;
    struct myco_list entries; /* In commit order. A lane is freed with its last entry. */
    size_t count, size;

    struct core_op *op;         /* The delivery in flight, or NULL. */
    uint32_t entries_in_flight; /* The number of entries in the delivery `op`. */
    uint32_t window_entries; /* The maximum entries per delivery. One transaction may exceed it. */
    uint64_t last_progress_ms; /* When the first entry was added, or a delivery last succeeded. */
    uint64_t retry_at_ms;
    bool has_rejected_transaction; /* A transaction was rejected since the last progress. */
    char error[160];               /* Why the last delivery failed, or "". */
};

/* The primary's index of a shard's outbox, valid for one epoch. It includes entries that are not
 * committed yet, and excludes those whose removal has been logged. */
struct core_outbox {
    struct core_replica *replica;
    uint64_t epoch;
    char septum[MYCO_STATE_NAME_MAX + 1];
    struct myco_map lanes; /* By hash. */
    size_t count, size;
    struct myco_deferred deferred_delivery;
};

/* lanes.c */
/* Returns the index of the shard's outbox, building it if necessary. The shard must be serving. */
struct core_outbox *core_outbox_of(struct core_replica *replica);
/* Returns whether this outbox index was built in the epoch in which the shard is served now. */
bool core_outbox_is_current(const struct core_outbox *outbox);
void core_outbox_free(struct core_replica *replica);
/* Regroups the entries by target if a target stream was created or deleted. */
void core_outbox_reassign_lanes(struct core_outbox *outbox);
/* Decodes an entry into `value`, valid until the shard's next write. Returns false if malformed. */
bool core_outbox_read(const struct core_outbox *outbox, const struct core_outbox_entry *entry,
    struct core_outbox_value *value);

/* Appends an entry to its target's queue (lane), which takes ownership of it. */
struct core_lane *core_lane_append(struct core_outbox *outbox, struct core_outbox_entry *entry,
    const struct core_outbox_value *value);
/* Frees an entry. If it was the last in `lane`, also frees the lane and cancels its delivery. */
void core_lane_remove(struct core_lane *lane, struct core_outbox_entry *entry);
struct core_outbox_entry *core_lane_first(const struct core_lane *lane);
bool core_lane_is_stalled(const struct core_lane *lane);
/* Appends a `struct myco_write` that deletes each of the first `count` entries. */
void core_lane_write_deletions(const struct core_lane *lane, size_t count, struct myco_buf *writes);
/* Frees the first `count` entries, and also the lane if it becomes empty. */
void core_lane_remove_first(struct core_lane *lane, size_t count);
/* Returns "stream", "queue" or "delayed messages". */
const char *core_lane_kind_name(const struct core_lane *lane);

/* discard.c */
int core_outbox_serve_discard(
    struct core_replica *replica, struct myco_reader *in, const struct core_token *token);
