/* The interface of the stream component. A stream is a durable septum whose entries are messages,
 * and whose shards are its partitions. So streams have everything that shards have: replicas,
 * journals, recovery, snapshots, backups and moves. A partition's table has these keys:
 *
 *     'm' offset     a message (stream/message_codec.h); offsets are assigned as 1, 2, 3, …
 *     'h'            u64: the first retained offset, once messages have been dropped
 *     'e'            u64: the highest offset that was the newest when its message was deleted
 *     'g', 'c' …     the state of a consumer group (group_persistence.h)
 *     's'            u64: the messages up to this offset are in segments (segments.h)
 *     't' offset     the record of a segment (stream/segment.h)
 *     'r' offset     a tombstone: messages that were removed from segments (delete_and_purge.c)
 *     'z' offset     that segment has a message to erase (erasure.h)
 *     'x' offset     when that message expires (message_ttl.h)
 *     'i' offset     the IDs of removed messages (removed_ids.h)
 *     'p' producer   u64: its mark, or last sequence number (core/serve/producer_marks.h)
 *
 *     partition.c           the offsets and sizes that are derived from a partition's table
 *     partition_rebuild.c   rebuilds that state from the table, in steps
 *     append*.c             append messages: plain, in batches, or with sequence numbers
 *     trim_and_retention.c  drops the oldest messages
 *     delete_and_purge.c             removes single messages
 *     work_queue_and_subject_limits.c   finds the messages that the options no longer retain
 *     subject_index_build.c, query.c   the subject index; reads, counts and purges by subject
 *     deduplication.c       message IDs, for detecting duplicates
 *     segments.h            older messages, in files and in the object store
 *     consumer_group_driver.c     consumer groups on a partition's primary
 *     dead_letters.c        messages that have exhausted their attempts in a group
 *     requests.c            serves requests on the primary, or parks them until it can reply
 *     stream_client.c       the client side of appends, reads and trims
 *     sequenced_publish_client.c  the client side of publishing with sequence numbers
 *     subject_bindings.c    maps subjects to the streams that store them
 *     consumer.c            a local consumer: fetches, delivers and acknowledges messages
 *     pull_consumer.c       pull consumers, which fetch only on demand */
#pragma once

#include "core/common/context.h"
#include "core/common/pending_work.h"
#include "core/common/publish.h"
#include "core/serve/request.h"

struct core_partition;
struct myco_segment;

#define CORE_FETCH_COUNT_MAX 1024u

/* The reply to a pull or guest fetch starts with the u64 count of messages lost to retention. A
 * guest does not change the options of an existing group. Release 0.4.0 treats it as a pull. */
enum core_fetch_kind { CORE_FETCH_PUSH, CORE_FETCH_PULL, CORE_FETCH_GUEST };

/* The operation of a request to a partition, which is the first byte of the request's value. */
enum core_stream_verb {
    /* u64 publisher, u64 expected_next_offset, slice subject, slice id, slice headers, the data */
    CORE_VERB_APPEND = 1,
    CORE_VERB_READ, /* u8 from, u64 at, u32 count, u32 wait_ms */
    /* str group, u64 member, u8 from, u64 at, u32 count (0 only creates the group), u32 wait_ms,
     * options. With the feature `questions`: u32 fetch number. With `subject_index`: an optional u8
     * enum core_fetch_kind. */
    CORE_VERB_FETCH,
    /* str group, u64 member, and per message: u64 offset, u8 kind, u32 after_ms, str reason.
     * Without messages, it is the member's keep-alive. */
    CORE_VERB_ACK,
    /* str group, u64 member, u8 whether to delete the group. With the option `relayed`, the u32
     * number of the unanswered fetch follows, and then an optional u64 owner. */
    CORE_VERB_LEAVE,
    /* Argument: optional str group. Describes the partition and its group(s) in MessagePack. */
    CORE_VERB_INSPECT,
    /* u64 offset, optional u8 erases (needs the feature `intact_copies`). Deletes one message. */
    CORE_VERB_DROP,
    /* The following verbs need the cluster feature `readers`. */
    /* u64 offset. Drops earlier messages. Reply: u8 has_more; `version` is the first offset. */
    CORE_VERB_TRIM,
    /* u64 publisher, u64 expected_next_offset, slice id, u32 count, and for each message: slice
     * subject, slice headers, slice data. */
    CORE_VERB_APPEND_MANY,
    /* str group, u64 offset, optional u8 is_ack (needs the feature `subject_index`). Acknowledges
     * all messages up to that offset. If is_ack is set, the group must already exist. */
    CORE_VERB_ACK_UP_TO,
    /* The following verbs need the cluster feature `producers`. */
    /* u64 publisher, slice producer, u64 after, u64 upto, u32 count, and for each message: u64
     * sequence, slice subject, key, headers and data. Returns the producer's last sequence number
     * as the version. */
    CORE_VERB_APPEND_SEQUENCED,
    CORE_VERB_GET_MARK,    /* slice producer. Returns its last sequence number (MessagePack). */
    CORE_VERB_DELETE_MARK, /* slice producer. Deletes its last sequence number. */
    /* The following verbs need the cluster feature `subject_index`. */
    /* u8 rollup, slice if_subject, u64 if_subject_last, slice if_last_id, u64 ttl_ms, and then an
     * APPEND or APPEND_MANY. */
    CORE_VERB_APPEND_OPTIONS,
    CORE_VERB_SELECT, /* This verb and the next three are in core/stream/query.c. */
    CORE_VERB_COUNT,
    CORE_VERB_SUBJECTS,
    CORE_VERB_PURGE,
    CORE_VERB_IN_ORDER, /* u64 previous, u64 number, then an append: core/stream/append_order.c */
    CORE_VERB_SEEK,     /* str group, u64 offset */
    CORE_VERB_APPEND_BATCH /* u64 publisher, u64 expected_next_offset, u32 count, items: see append_batch.c */
};

enum core_ack_kind { CORE_ACK_DONE, CORE_ACK_FAILED, CORE_ACK_IN_PROGRESS, CORE_ACK_RETURN };

/* ── The client side ── */

/* Returns the ID of the stream that stores the subject, or 0. */
uint64_t core_stream_id_for_subject(struct myco_core *core, struct myco_slice subject);
bool core_stream_can_store_subject(struct myco_slice subject);
/* Appends a message to the stream that stores its subject. Returns false, and does not call `cb`,
 * if there is no such stream. */
bool core_stream_store_message(
    struct myco_core *core, const struct myco_msg *msg, myco_result_cb cb, void *data);

/* Sends the verb to all partitions, followed by `producer` unless that is NULL. The result is a
 * MessagePack array of their replies. */
void core_stream_request_all(struct myco_core *core, uint64_t septum, enum core_stream_verb verb,
    const char *producer, unsigned timeout_ms, myco_result_cb cb, void *data);

struct core_append {
    struct myco_slice subject, key, id, headers, data;
    uint64_t expected_next_offset;
    struct myco_slice if_subject, if_last_id;
    uint64_t if_subject_last, ttl_ms;
    enum myco_rollup rollup;
    bool keeps_append_order; /* The append does not overtake this node's earlier ordered appends. */
    unsigned timeout_ms;
    struct myco_fence fence; /* Its name is NULL if there is no fencing token. */
};
/* Returns the message's partition key, which points into `append`. */
struct myco_slice core_stream_partition_key(
    const struct myco_core *core, uint64_t septum, const struct core_append *append);
/* Appends a message. Copies all arguments. The result is that of myco_stream_publish_async(). */
void core_stream_append(struct myco_core *core, uint64_t septum, const struct core_append *append,
    myco_result_cb cb, void *data);
/* Validates the publish options, and copies their conditions to `append` (borrowing strings). */
int core_append_set_conditions(struct core_append *append,
    const struct myco_stream_publish_options *options, struct myco_err *err);
/* Appends several messages atomically. append->data holds the u32 count and the messages, as in
 * CORE_VERB_APPEND_MANY. append->subject is the first message's subject. */
void core_stream_append_many(struct myco_core *core, uint64_t septum,
    const struct core_append *append, myco_result_cb cb, void *data);
/* Like core_stream_append_many(), but `append->data` has a u32 count and that many items from
 * core_batch_item_write(). The result is that of myco_stream_relay_batch(). */
void core_stream_append_batch(struct myco_core *core, uint64_t septum,
    const struct core_append *append, myco_result_cb cb, void *data);
void core_batch_item_write(const struct core_append *item, bool is_increment, struct myco_buf *out);
/* Sends one request, which begins with its verb, to a partition, and empties `request`. The request
 * is retried until it gets a reply or times out. */
struct core_op *core_stream_request(struct myco_core *core, uint64_t septum, uint32_t partition,
    struct myco_buf *request, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_delete_message(struct myco_core *core, uint64_t septum,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Like core_stream_delete_message(), but also erases the message (erasure.h). */
void core_stream_erase_message(struct myco_core *core, uint64_t septum,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_trim(struct myco_core *core, uint64_t septum, const struct myco_position *to,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_ack_up_to(struct myco_core *core, uint64_t septum, const char *reader,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_delete_reader(struct myco_core *core, uint64_t septum, const char *reader,
    uint32_t partition, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_read(struct myco_core *core, uint64_t septum, uint32_t partition,
    enum myco_from from, uint64_t start, unsigned count, unsigned wait_ms, myco_stream_page_cb cb,
    void *data);

struct core_sequenced_batch {
    struct myco_slice producer_name;
    uint64_t previous_mark, new_mark;
    struct myco_slice data; /* The messages, encoded as in CORE_VERB_APPEND_SEQUENCED. */
    unsigned timeout_ms;
};
/* Sends each partition its share of a producer's sequenced messages. Copies all arguments. The
 * result is that of myco_stream_publish_sequenced_async(). */
void core_stream_publish_sequenced(struct myco_core *core, uint64_t septum,
    const struct core_sequenced_batch *batch, myco_result_cb cb, void *data);

/* Like myco_core_stream_open(), but takes the option `subjects` (or NULL) apart from `spec`. */
void core_stream_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Sets the stream's subjects (space-separated patterns). EEXISTS if another stream stores one. */
void core_stream_bind(struct myco_core *core, uint64_t septum, const char *subjects,
    unsigned timeout_ms, myco_result_cb cb, void *data);

struct core_consumer;
/* Creates a consumer, copying `options`, which must be valid. `ready_cb` is called once, later. */
struct core_consumer *core_consumer_open(struct myco_core *core, uint64_t septum, const char *name,
    const struct myco_consume_options *options, myco_consume_cb cb, void *data,
    myco_result_cb ready_cb, void *ready_data);
void core_consumer_ack(struct core_consumer *consumer, const struct myco_position *position,
    enum core_ack_kind ack_kind, uint32_t after_ms, const char *reason);
/* Fetches messages for a pull consumer (one without a callback). See pull_consumer.c. */
void core_consumer_fetch(struct core_consumer *consumer, unsigned count, unsigned wait_ms,
    myco_stream_page_cb cb, void *data);
void core_consumer_close(struct core_consumer *consumer); /* Safe in the consumer's callback. */

/* Sends a SELECT query. Like core_stream_query(), copies arguments and replies as the API does. */
void core_stream_select_messages(struct myco_core *core, uint64_t septum,
    const struct myco_stream_query *query, myco_stream_page_cb cb, void *data);
/* Sends COUNT, SUBJECTS or PURGE. */
void core_stream_query(struct myco_core *core, uint64_t septum, enum core_stream_verb verb,
    const struct myco_stream_query *query, myco_result_cb cb, void *data);

/* ── Partitions on this node ── */

void core_partition_tick(struct core_replica *replica); /* Runs periodic work, such as retention. */
/* Frees the partition state that was built from the replica's table. */
void core_partition_free(struct core_replica *replica);
void core_stream_on_full_copy(struct core_replica *replica); /* A copy has replaced its state. */
/* Serves a partition request. `value` starts with a CORE_VERB_*. */
core_request_handler core_serve_stream;
extern const struct core_retry_rule core_stream_retry_rule;
/* Returns the replica's partition state, which the first call builds from the table. Returns NULL
 * if the septum is not a stream, or while a large table is still being read. */
struct core_partition *core_partition_get(struct core_replica *replica);
/* Initialises the primary's state once per epoch. Call this only on a serving replica. */
void core_partition_init_primary(struct core_partition *partition);
/* Returns whether the replica lacks segment files. It is the shard's `lacks_files` callback. */
bool core_stream_lacks_files(void *replica);
/* Returns whether the replica's table may be replaced or deleted. For a stream, that requires its
 * messages to be saved in files first. Repeat the call until it returns true. */
bool core_stream_save_unsealed(struct core_replica *replica);
/* Replays a journal record of MYCO_SHARD_KIND_EVICTION. */
int core_stream_replay_eviction(struct core_replica *replica, uint64_t position,
    struct myco_slice record, struct myco_err *err);
/* Returns how many bytes each replica may use for data that it could do without. */
uint64_t core_stream_memory_share(const struct myco_core *core);
/* Returns whether a snapshot can begin now: each segment must be in the object store, or have its
 * messages included in the snapshot. If not, call it again soon. With `distrusts_store`, first
 * lists the store to find lost objects. Always true for a shard that is not part of a stream.
 * A snapshot that `is_urgent` does not wait for a stranded segment. Any other does, because the
 * records that it replaces may have that segment's messages. */
bool core_stream_can_back_up(struct core_replica *replica, bool distrusts_store, bool is_urgent);
void core_segment_fetch_receive(struct myco_core *core, uint64_t peer, struct myco_slice payload);
void core_takeover_receive(struct myco_core *core, uint64_t peer, struct myco_slice payload);
/* Call this when the node stops being the primary. */
void core_groups_close(struct core_partition *partition);
void core_streams_tick(struct myco_core *core);
/* Runs a pass of the scrub (scrub.h) at full speed. The result is that of myco_scrub_async(). */
void core_scrub_now(struct myco_core *core, myco_result_cb cb, void *data);

/* Returns the time until core_partition_tick() next has work, assuming no new requests. Returns
 * UINT64_MAX if it never has, or if the replica does not belong to a stream. */
uint64_t core_partition_maintenance_delay_ms(const struct core_replica *replica);
void core_partition_add_work(struct core_replica *primary, struct core_pending_work *work);
void core_consumers_add_work(struct myco_core *core, struct core_pending_work *work);
/* For a shutdown: all consumers stop fetching, and return their messages to their groups. */
void core_consumers_leave(struct myco_core *core);
/* Returns whether an open or closed consumer has acknowledgements or a leave to finish. */
bool core_consumers_have_pending_acks(const struct myco_core *core);
void core_consumers_schedule(struct myco_core *core); /* Lets paused consumers check the time. */
/* Updates the partition's share of the node's stream metrics (inspect.c). */
void core_partition_update_metrics(struct core_replica *replica);
/* Packs the inspect topic `consumer_lag`: the lag of each group on this node's primaries. */
void core_consumer_lag_pack(struct myco_core *core, struct msgpack_packer *pack);
/* Packs an array of this node's consumer groups whose oldest message keeps failing. */
void core_streams_pack_failing_messages(struct myco_core *core, struct msgpack_packer *pack);
/* Returns an estimate of the memory that the partition's subject index uses, or 0. */
uint64_t core_partition_index_memory(const struct core_replica *replica);
/* Tells the backup that the consumer groups may have moved messages to dead-letter streams. */
void core_groups_record_dead_letter_moves(struct core_replica *replica);
/* Visits the segments that the object store should have, if this node is the primary. */
void core_stream_each_uploaded_segment(const struct core_replica *replica,
    void (*visit)(const struct core_replica *replica, const struct myco_segment *segment));
enum core_upload_state {
    CORE_UPLOAD_WAITING,
    CORE_UPLOAD_RUNNING,
    CORE_UPLOAD_DONE,
    CORE_UPLOAD_IMPOSSIBLE /* Neither a node nor the object store has the segment. */
};
/* On a serving primary, visits the segments with live messages that begin before offset `*end`. If
 * that is 0, first sets it to include the present segments. Returns false if the partition is still
 * loading. A shard that is not part of a stream has no segments. */
bool core_stream_each_needed_segment(struct core_replica *replica, uint64_t *end,
    void (*visit)(const struct myco_segment *segment, enum core_upload_state state, void *data),
    void *data);
/* Returns whether a segment or a backup waits for an upload or a listing by this node. Such a
 * request is retried until it succeeds. */
bool core_streams_await_store(struct myco_core *core);
/* Returns whether the shard has a segment whose damaged object has yet to be uploaded again. */
bool core_stream_awaits_reupload(const struct core_replica *replica);
/* Reports that the backup object `key` (a segment ending at offset `last`) is missing or corrupt,
 * and uploads it again if possible. Returns true if it is still needed but no node has a copy. */
bool core_stream_on_corrupt_object(
    const struct core_replica *replica, uint64_t last, const char *key);
/* ── core/stream/partition.c ── */
void core_partition_on_commit(struct core_replica *replica, const struct myco_write *write);

/* Creates or opens a stream. The callback receives the ID of its septum in result->version. */
void myco_core_stream_open(struct myco_core *core, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── For the test kit (consumer_test_kit.c) ── */

/* Returns a number that changes with each write to a stream's replica on this node. */
uint64_t core_streams_count_writes(struct myco_core *core);
/* `targets` keeps the count of polls that each consumer must reach. Empty it after a change. */
void core_consumer_polls_add_work(
    struct myco_core *core, struct myco_map *targets, struct core_pending_work *work);

/* ── Offsets that a restore skips (offset_gap.c) ── */

/* A scan of the restored table for its last offset. A zeroed struct starts one. */
struct core_offset_gap {
    uint64_t cursor, last_offset;
    bool is_scanned, is_stored;
};

/* Advances the scan, and stores the gap at its end. Call it after the import, and before the table
 * is journaled, until `gap->is_stored` is set. The backup ends at `backup_offset` in the shard's
 * log, in `backup_epoch`. Both are 0 if it lacks the shard. Fails with ENOMEM. */
int core_offset_gap_step(struct core_offset_gap *gap, struct core_replica *replica,
    uint64_t backup_epoch, uint64_t backup_offset);

/* Returns whether the septum's shards need such a gap after a loss. */
bool core_offset_gap_applies(const struct myco_core *core, const struct myco_septum_record *septum);
