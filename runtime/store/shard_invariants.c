/* The invariants of a shard's log, of its role, and of a primary's members. */
#include "base/internal_limits.h"
#include "store/invariants.h"
#include "store/shard_internal.h"

static void check_log_invariants(const struct myco__log *log)
{
    MYCO_ASSERT(log->base <= log->applied);
    MYCO_ASSERT(log->applied <= log->commit);
    MYCO_ASSERT(log->commit <= log->last);
    MYCO_ASSERT(log->durable_offset <= log->last);
    MYCO_ASSERT(log->applied_count <= log->count);
    MYCO_ASSERT(log->count <= log->ring_capacity);
    MYCO_ASSERT(log->mark_count <= log->mark_capacity);
    MYCO_ASSERT(log->epoch_count <= MYCO__EPOCHS_MAX);
    MYCO_ASSERT(log->large_size <= log->pending_size);
    MYCO_ASSERT((log->applied_count == log->count) == (log->pending_size == 0));
    MYCO_ASSERT_IF(log->pending_size, myco__log_at(log, log->count - 1)->offset == log->last);
}

static void check_records(const struct myco__log *log)
{
    size_t applied_size = 0, pending_size = 0, large_size = 0;
    uint64_t offset = log->base, epoch = 0;
    for (size_t i = 0; i < log->count; i++) {
        const struct myco__record *record = myco__log_at(log, i);
        size_t cost = myco__record_memory_bytes(record);
        bool is_applied = i < log->applied_count;
        MYCO_ASSERT(record->offset > offset);
        MYCO_ASSERT(record->epoch >= epoch);
        MYCO_ASSERT_IF(record->epoch == epoch, record->offset == offset + 1);
        MYCO_ASSERT(record->time_ms <= log->time_ms);
        MYCO_ASSERT(is_applied == (record->offset <= log->applied));
        MYCO_ASSERT_IF(is_applied, !record->completions);
        *(is_applied ? &applied_size : &pending_size) += cost;
        if (!is_applied && myco__is_large_write(record)) large_size += cost;
        offset = record->offset;
        epoch = record->epoch;
    }
    MYCO_ASSERT(applied_size == log->applied_size);
    MYCO_ASSERT(pending_size == log->pending_size);
    MYCO_ASSERT(large_size == log->large_size);
    MYCO_ASSERT_IF(log->count, epoch == myco__log_last_epoch(log));
}

static void check_epochs(const struct myco__log *log)
{
    struct myco__epoch_range previous = {0};
    for (size_t i = 0; i < log->epoch_count; previous = log->epochs[i++]) {
        MYCO_ASSERT(log->epochs[i].epoch > previous.epoch);
        MYCO_ASSERT(log->epochs[i].first > previous.last);
        MYCO_ASSERT(log->epochs[i].first <= log->epochs[i].last);
    }
    MYCO_ASSERT(previous.last <= log->last);
}

static void check_durable_marks(const struct myco__log *log)
{
    uint64_t previous_sequence = 0;
    for (size_t i = 0; i < log->mark_count; i++) {
        const struct myco__durable_mark *mark =
            &log->durable_marks[(log->mark_head + i) & (log->mark_capacity - 1)];
        MYCO_ASSERT(mark->sequence >= previous_sequence);
        MYCO_ASSERT(mark->offset >= log->durable_offset);
        MYCO_ASSERT(mark->offset <= log->last);
        previous_sequence = mark->sequence;
    }
}

static void check_unacked_record_invariants(const struct myco__member *member)
{
    uint64_t last_offset = 0;
    uint32_t unacked_size = 0, records = 0;
    MYCO_ASSERT(member->unacked_count <= MYCO__UNACKED_MESSAGES_MAX);
    MYCO_ASSERT(member->unacked_records <= MYCO_LIMIT(REPLICATION_WINDOW_RECORDS));
    MYCO_ASSERT_IF(
        member->unacked_count > 1, member->unacked_size <= MYCO_LIMIT(REPLICATION_WINDOW_BYTES));
    for (uint32_t i = 0; i < member->unacked_count; i++) {
        const struct myco__unacked_append *append =
            &member->unacked[(member->unacked_head + i) % MYCO__UNACKED_MESSAGES_MAX];
        MYCO_ASSERT(append->last_offset > last_offset);
        last_offset = append->last_offset;
        unacked_size += append->size;
        records += append->records;
    }
    MYCO_ASSERT(unacked_size == member->unacked_size);
    MYCO_ASSERT(records == member->unacked_records);
    MYCO_ASSERT_IF(member->unacked_count, last_offset == member->sent_offset);
}

static void check_member(const struct myco_shard *shard, const struct myco__member *member)
{
    MYCO_ASSERT(member->node != shard->options.self);
    MYCO_ASSERT(member->in_sync != member->joining);
    MYCO_ASSERT_IF(member->blocks_commits, member->joining);
    /* A proposed member may become in sync at any moment, so commits must wait for it. */
    MYCO_ASSERT_IF(member->is_proposed_for_in_sync, member->blocks_commits && shard->has_proposal);
    MYCO_ASSERT(member->session <= shard->last_session_id);
    MYCO_ASSERT(member->acked_offset <= shard->log.last);
    MYCO_ASSERT(member->sent_offset <= shard->log.last);
    MYCO_ASSERT(member->sent_commit <= shard->log.applied);
    MYCO_ASSERT_IF(member->unacked_count, member->stage == MYCO__STAGE_STREAMING);
    MYCO_ASSERT_IF(
        member->full_sync.feed || member->full_sync.image, member->stage == MYCO__STAGE_FULL_SYNC);
    MYCO_ASSERT(member->full_sync.acked <= member->full_sync.sent);
    check_unacked_record_invariants(member);
}

static void check_primary(const struct myco_shard *shard)
{
    const struct myco__log *log = &shard->log;
    unsigned in_sync_count = 1;
    MYCO_ASSERT(shard->set.primary == shard->options.self);
    MYCO_ASSERT(shard->set.epoch == shard->epoch);
    MYCO_ASSERT(shard->set.epoch > shard->deposed_epoch);
    MYCO_ASSERT(!shard->primary_node && !shard->log_matched && !shard->staging);
    MYCO_ASSERT(shard->noop_offset <= log->last);
    MYCO_ASSERT_IF(shard->noop_offset, myco__log_last_epoch(log) == shard->set.epoch);
    MYCO_ASSERT_IF(shard->serving, shard->noop_offset && log->applied >= shard->noop_offset);
    MYCO_ASSERT(shard->unindexed_record_count <= log->count - log->applied_count);
    MYCO_ASSERT_IF(shard->index_count, log->pending_size);
    for (size_t i = 0; i < shard->member_count; i++) {
        check_member(shard, shard->members[i]);
        in_sync_count += shard->members[i]->in_sync;
    }
    MYCO_ASSERT(in_sync_count == shard->set.in_sync_count);
}

static void check_non_primary_invariants(const struct myco_shard *shard)
{
    MYCO_ASSERT(!shard->serving && !shard->noop_offset && !shard->has_proposal);
    MYCO_ASSERT(!shard->member_count);
    MYCO_ASSERT(!shard->index_count && !shard->large_write);
    MYCO_ASSERT(shard->primary_node != shard->options.self);
    MYCO_ASSERT_IF(shard->log_matched, shard->primary_node && shard->role == MYCO__ROLE_FOLLOWER);
    MYCO_ASSERT(shard->sync_stored <= shard->sync_received);
}

void myco_shard_check_invariants(const struct myco_shard *shard)
{
    const struct myco__log *log = &shard->log;
    check_log_invariants(log);
    MYCO_ASSERT(shard->epoch >= shard->set.epoch);
    if (shard->role == MYCO__ROLE_PRIMARY)
        check_primary(shard);
    else
        check_non_primary_invariants(shard);
    if (!myco_invariants_sample(log->count + log->epoch_count + log->mark_count)) return;
    check_records(log);
    check_epochs(log);
    check_durable_marks(log);
}
