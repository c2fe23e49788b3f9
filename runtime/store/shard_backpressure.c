/* Backpressure for uncommitted writes, for members that are catching up, and for snapshots.
 *
 * Commits do not wait for a joining member, so writes could outrun it forever. To prevent that, the
 * log keeps the records that it needs, and writes fail with EFULL (callers retry) while it is
 * options.backlog_size_max behind. That happens only if its link or disk is slower than the writes.
 *
 * A member that makes no progress for myco__shard_lag_ms() stops blocking writes. Beyond a limit of
 * kept records, it needs a new full sync. Throttling and such restarts are reported to the host. */
#include "base/internal_limits.h"
#include "base/numbers.h"
#include "store/shard_internal.h"

#define MEASURE_INTERVAL_MS               1000
#define THROTTLED_INTERVALS_BEFORE_REPORT 3

/* Returns the offset after which a lagging member needs the log, or UINT64_MAX. Ignores a member
 * that gets a point-in-time snapshot, or else writes would stop for the whole transfer. */
static uint64_t catch_up_offset(const struct myco_shard *shard, const struct myco__member *member)
{
    bool is_streaming = member->stage == MYCO__STAGE_STREAMING && member->joining;
    if (!is_streaming && !member->full_sync.is_feed) return UINT64_MAX;
    if (myco_now_ms(shard->env) - member->pace.last_progress_ms >= myco__shard_lag_ms(shard))
        return UINT64_MAX;
    return is_streaming ? member->sent_offset : myco__full_sync_needed_offset(&member->full_sync);
}

bool myco__backpressure_blocks_writes(struct myco_shard *shard)
{
    size_t pending_size = shard->log.pending_size + shard->completions_bytes;
    if (MYCO_LIMIT_REACHED(UNCOMMITTED_BYTES, pending_size >= shard->options.pending_size_max))
        return true;
    for (size_t i = 0; i < shard->member_count; i++) {
        struct myco__member *member = shard->members[i];
        const struct myco__full_sync *sync = &member->full_sync;
        uint64_t offset = catch_up_offset(shard, member);
        if (offset == UINT64_MAX) continue;
        uint64_t backlog =
            sync->feed ? myco_feed_backlog(sync->feed) : myco__log_size_after(&shard->log, offset);
        if (backlog + myco__full_sync_unsent_bytes(sync) < shard->options.backlog_size_max)
            continue;
        member->pace.has_throttled = true;
        return true;
    }
    return myco__snapshots_block_writes(shard);
}

/* Returns how many bytes of the log a member may need, even if pending_size_max is smaller. */
static uint64_t retention_limit(const struct myco_shard *shard, const struct myco__member *member)
{
    if (member->stage == MYCO__STAGE_FULL_SYNC && !member->full_sync.is_feed)
        return MYCO__SNAPSHOT_LOG_RETENTION_FACTOR * shard->options.pending_size_max;
    /* A full journal rejects the records in flight, and the next session sends them again. */
    return member->joining ? shard->options.backlog_size_max + MYCO_LIMIT(REPLICATION_WINDOW_BYTES)
                           : 0;
}

void myco__pace_trim_log(struct myco_shard *shard)
{
    struct myco__log *log = &shard->log;
    size_t tail_size = shard->options.tail_size_max;
    if (log->applied_size <= tail_size) return;
    uint64_t needed_offset = myco__members_retention_offset(shard),
             retained = myco__snapshots_needed_offset(shard);
    if (shard->held_offset < retained) retained = shard->held_offset;
    uint64_t keep_size = shard->options.pending_size_max;
    for (size_t i = 0; i < shard->member_count; i++) {
        const struct myco__member *member = shard->members[i];
        uint64_t offset = catch_up_offset(shard, member);
        if (offset < retained) retained = offset;
        keep_size = max_u64(keep_size, retention_limit(shard, member));
    }
    uint64_t retained_size = retained == UINT64_MAX ? 0 : myco__log_size_after(log, retained);
    myco__log_trim(log, needed_offset < retained ? needed_offset : retained, tail_size,
        keep_size > retained_size ? keep_size : retained_size);
}

void myco__pace_note_progress(struct myco_shard *shard, struct myco__member *member, uint64_t bytes)
{
    member->pace.last_progress_ms = myco_now_ms(shard->env);
    member->pace.acked_bytes += bytes;
}

static struct myco_full_sync_status full_sync_status(const struct myco__member *member)
{
    const struct myco__full_sync *sync = &member->full_sync;
    const struct myco__member_pace *pace = &member->pace;
    uint64_t sent_bytes = sync->table_sent < sync->acked ? sync->table_sent : sync->acked;
    return (struct myco_full_sync_status){.node = member->node,
        .sent_bytes = sent_bytes,
        .total_bytes = sync->table_size > sent_bytes ? sync->table_size : sent_bytes,
        .write_rate = pace->write_rate,
        .send_rate = pace->send_rate,
        .restart_count = pace->full_sync_count > 0 ? pace->full_sync_count - 1 : 0,
        .is_throttling_writes = pace->throttled_count >= THROTTLED_INTERVALS_BEFORE_REPORT};
}

size_t myco_shard_list_full_syncs(
    const struct myco_shard *shard, struct myco_full_sync_status *statuses, size_t max)
{
    size_t sync_count = 0;
    for (size_t i = 0; i < shard->member_count; i++) {
        if (shard->members[i]->stage != MYCO__STAGE_FULL_SYNC) continue;
        if (sync_count < max) statuses[sync_count] = full_sync_status(shard->members[i]);
        sync_count++;
    }
    return sync_count;
}

static void report_lag(const struct myco_shard *shard, const struct myco__member *member)
{
    struct myco_full_sync_status status = full_sync_status(member);
    if (shard->effects.on_full_sync_lag != NULL)
        shard->effects.on_full_sync_lag(&status, shard->effects.data);
}

void myco__pace_note_full_sync(struct myco_shard *shard, struct myco__member *member)
{
    myco__pace_note_progress(shard, member, 0);
    member->pace.throttled_count = 0;
    if (member->pace.full_sync_count++ > 0) report_lag(shard, member);
}

void myco__member_pace_tick(struct myco_shard *shard, struct myco__member *member, uint64_t now_ms)
{
    struct myco__member_pace *pace = &member->pace;
    uint64_t elapsed_ms = now_ms - pace->measure_start_ms;
    bool has_unacked = member->stage == MYCO__STAGE_FULL_SYNC
                           ? member->full_sync.acked < member->full_sync.sent
                           : member->acked_offset < member->sent_offset;
    if (!has_unacked && !member->send_blocked) pace->last_progress_ms = now_ms;
    if (pace->measure_start_ms != 0 && elapsed_ms < MEASURE_INTERVAL_MS) return;
    if (pace->measure_start_ms != 0) {
        pace->write_rate = (shard->log.applied_bytes - pace->applied_bytes) * 1000 / elapsed_ms;
        pace->send_rate = pace->acked_bytes * 1000 / elapsed_ms;
    }
    pace->measure_start_ms = now_ms;
    pace->applied_bytes = shard->log.applied_bytes;
    pace->acked_bytes = 0;
    pace->throttled_count = pace->has_throttled ? pace->throttled_count + 1 : 0;
    pace->has_throttled = false;
    if (pace->throttled_count == THROTTLED_INTERVALS_BEFORE_REPORT) report_lag(shard, member);
}
