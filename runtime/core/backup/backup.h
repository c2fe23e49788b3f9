/* Uploads shards to the object store, and loads them back. backup_internal.h has the protocol. */
#pragma once

#include "core/common/context.h"

struct myco_chain;

void core_backup_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);
/* Returns whether this node still has data or a manifest to write to the store. */
bool core_backup_has_pending_work(struct myco_core *core);
/* Returns the log offset up to which the shard is backed up, as far as this node knows. */
uint64_t core_backup_offset(struct myco_core *core, uint64_t septum, uint32_t shard);
struct myco_object_store *core_backup_store(struct myco_core *core); /* NULL without a store. */
/* Tells the manifest's writer that `count` objects are unused. Frees `names`, their keys. */
void core_backup_report_unused_keys(struct myco_core *core, uint32_t count, struct myco_buf *names);
/* Frees `chain` (the manifest reader and writer) later, so the chain's callbacks may call this. */
void core_backup_free_chain_later(struct myco_core *core, struct myco_chain *chain);

/* Returns the first value of the counter that this process puts in object keys. It differs in each
 * run, so that a node restored from an old data directory does not overwrite earlier objects. */
uint64_t core_backup_object_number_base(const struct myco_core *core);

/* Returns the extra time that a write at level=object may take, given the store's latency. */
uint64_t core_backup_extra_timeout_ms(const struct myco_core *core);

void core_backup_load_shard(struct myco_core *core, struct core_replica *replica);
/* Schedules more work on loading shards from the object store. Call it after each journal sync. */
void core_backup_schedule_loads(struct core_backup *backup);

/* Returns EUNAVAILABLE or EFULL, with a `reason`, if a level=object septum cannot take writes. */
int core_backup_check_writable(
    struct myco_core *core, const struct myco_septum_record *septum, char *reason, size_t size);
/* Called when a write has committed. Returns true if its acknowledgement must wait for the object
 * store, in which case the write is completed later. */
bool core_backup_delay_ack(struct core_replica *replica, uint64_t token, uint64_t offset);
/* Returns the offset up to which the backup contains this primary's log. */
uint64_t core_backup_backed_up_offset(const struct core_replica *replica);
/* Returns whether writes await an upload before they are acknowledged, which a change of primary
 * would fail. Returns false while the object store is not working. */
bool core_backup_has_pending_acks(const struct core_replica *replica);

/* Uploads all writes of this node's primaries for a shutdown. Calls `done`, possibly at once, when
 * the backup has them, the uploads have stalled, or the deadline has passed. `is_last` means that
 * no other node will upload them later, so the node tolerates a longer stall. */
void core_backup_begin_flush(struct myco_core *core, bool is_last, uint64_t deadline_ms,
    void (*done)(void *data), void *data);
/* Returns whether the backup lacks records that the replica had when the latest flush began, or
 * awaits the repair of an object that holds some. */
bool core_backup_lacks_writes(const struct core_replica *replica);
/* Names what the latest flush could not store, apart from the shards' writes. NULL if nothing. */
const char *core_backup_describe_gap(const struct myco_core *core);

/* Makes the septum's upload due immediately. A `septum` of 0 selects all septa. */
void backup_upload_now(struct core_backup *backup, uint64_t septum);

/* These record the outcome of an object store request. A run of failures is logged only once. */
void backup_record_failure(
    struct core_backup *backup, const char *log_message, const char *message);
void backup_record_success(struct core_backup *backup);
void core_backup_inspect(struct myco_core *core, struct msgpack_packer *pack); /* Topic "backup". */

#define CORE_MOVE_ANY_SHARD UINT32_MAX

/* Records that data moves from `source` to another shard (see cross_shard_upload_holds.h). Call
 * this after the target has committed the write, and before the source removes the data. */
void core_backup_record_data_move(struct core_replica *source, uint64_t septum, uint32_t shard);
