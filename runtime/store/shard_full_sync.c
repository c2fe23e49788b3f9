/* Full sync: sends the whole state to a member that cannot catch up from the log.
 *
 * The primary writes a streaming snapshot (shard_streaming_snapshot.h), and sends it in pieces as
 * bulk traffic. Changes are sent as they are applied. The table scan also advances while the link
 * is idle, as far as the host allows (full_sync_budget). The member appends the pieces to its
 * journal and loads them into a separate table. Its old state stays valid, in memory and in the
 * journal, until it swaps at the end. It acknowledges a piece once that is on its disk, so the
 * limit on unacknowledged bytes also limits its unsynced journal data.
 *
 * An older member gets a point-in-time snapshot (shard_snapshot.c), and then the later records. */
#include "base/internal_limits.h"
#include "store/shard_internal.h"

#define BUDGET_BYTES_MIN        (4u * 1024)   /* With a smaller byte budget, nothing is sent. */
#define SYNC_STEP_BYTES         (256u * 1024) /* The bytes that one step of a full sync generates. */
#define STEPS_PER_ITERATION_MAX 4             /* Full sync steps per event-loop iteration. */

static uint64_t total_encoded_bytes(const struct myco__full_sync *sync)
{
    return sync->base + sync->pieces.size;
}

uint64_t myco__full_sync_unsent_bytes(const struct myco__full_sync *sync)
{
    return total_encoded_bytes(sync) - sync->sent;
}

uint64_t myco__full_sync_needed_offset(const struct myco__full_sync *sync)
{
    if (sync->feed != NULL) return myco__feed_last_handled_offset(sync->feed);
    if (sync->image != NULL) return myco_image_last_offset(sync->image);
    return sync->complete ? sync->offset : UINT64_MAX;
}

static void free_feed_and_image(struct myco__full_sync *sync)
{
    myco_feed_free(sync->feed);
    myco_shard_image_free(sync->image);
    sync->feed = NULL;
    sync->image = NULL;
}

void myco__full_sync_end(struct myco__member *member)
{
    free_feed_and_image(&member->full_sync);
    myco_buf_free(&member->full_sync.pieces);
    member->full_sync = (struct myco__full_sync){0};
}

static void open_sync_source(struct myco_shard *shard, struct myco__member *member, bool is_feed)
{
    struct myco__full_sync *sync = &member->full_sync;
    sync->is_feed = is_feed;
    if (is_feed)
        sync->feed = myco__feed_new(shard, &sync->pieces);
    else
        sync->image = myco__shard_image_new(shard, false);
    sync->table_size = myco_table_bytes(shard->table) + myco_table_count(shard->table) * 8;
    myco__pace_note_full_sync(shard, member);
}

/* Returns how many bytes of the table a full sync may send now: 0 unless the link is idle. */
static size_t full_sync_bytes_allowed(struct myco_shard *shard, const struct myco__member *member)
{
    const struct myco__full_sync *sync = &member->full_sync;
    size_t budget_bytes = SYNC_STEP_BYTES;
    if (myco__full_sync_unsent_bytes(sync) > 0 ||
        MYCO_AT_LIMIT(REPLICATION_WINDOW_BYTES, sync->sent - sync->acked))
        return 0;
    if (shard->apply_progress.is_partly_applied ||
        (sync->feed != NULL && myco_feed_backlog(sync->feed) > 0))
        return 0;
    /* Only members outside the in-sync set are throttled: writes or reads wait for the others. */
    if (shard->effects.full_sync_budget && !member->in_sync)
        budget_bytes = shard->effects.full_sync_budget(shard->effects.data);
    return budget_bytes < BUDGET_BYTES_MIN  ? 0
           : budget_bytes < SYNC_STEP_BYTES ? budget_bytes
                                            : SYNC_STEP_BYTES;
}

/* Encodes more of the shard for a member's full sync. Returns EBUSY if that must wait. */
static int encode_full_sync_pieces(struct myco_shard *shard, struct myco__member *member)
{
    const struct myco_shard_host_callbacks *effects = &shard->effects;
    struct myco__full_sync *sync = &member->full_sync;
    if (sync->complete) return MYCO_EBUSY;
    size_t budget_bytes = full_sync_bytes_allowed(shard, member);
    if (sync->feed == NULL && budget_bytes == 0) return MYCO_EBUSY;
    if (sync->feed == NULL && sync->image == NULL)
        open_sync_source(
            shard, member, !effects->has_old_members || !effects->has_old_members(effects->data));
    if (myco__full_sync_unsent_bytes(sync) >= shard->options.backlog_size_max) return MYCO_EBUSY;
    int rc;
    if (sync->feed != NULL) {
        myco__feed_add_budget(sync->feed, budget_bytes);
        rc = myco_feed_read(sync->feed, SYNC_STEP_BYTES, &sync->pieces, &sync->complete);
        sync->offset = myco__feed_last_handled_offset(sync->feed);
        sync->table_sent = myco__feed_walked_size(sync->feed);
    } else {
        rc = myco_image_read(sync->image, budget_bytes, &sync->pieces, &sync->complete);
        sync->offset = myco_image_last_offset(sync->image);
        sync->table_sent = total_encoded_bytes(sync);
    }
    if (sync->complete) free_feed_and_image(sync);
    if (sync->offset < shard->log.base) return MYCO_ECOMPACTED;
    return rc == MYCO_EBUSY && budget_bytes > 0
               ? 0
               : rc; /* Not an error: an earlier large value had overdrawn the budget. */
}

static int send_full_sync_chunk(struct myco_shard *shard, struct myco__member *member, size_t size)
{
    const struct myco__full_sync *sync = &member->full_sync;
    struct myco_buf payload = {0};
    myco_buf_reserve(&payload, 64 + size);
    myco__member_write_header(shard, member, MYCO__MSG_PIECE, &payload);
    myco_buf_u64(&payload, sync->sent);
    myco_buf_slice(&payload, myco_bytes(sync->pieces.data + (sync->sent - sync->base), size));
    return myco__member_send(shard, member, true, &payload);
}

static bool send_full_sync_pieces(struct myco_shard *shard, struct myco__member *member)
{
    struct myco__full_sync *sync = &member->full_sync;
    while (myco__full_sync_unsent_bytes(sync) > 0 &&
           !MYCO_AT_LIMIT(REPLICATION_WINDOW_BYTES, sync->sent - sync->acked)) {
        uint64_t unsent_bytes = myco__full_sync_unsent_bytes(sync);
        size_t size = MYCO_CAP_AT_LIMIT(FULL_SYNC_PIECE_BYTES, unsent_bytes);
        if (send_full_sync_chunk(shard, member, size) != 0) return false;
        sync->sent += size;
    }
    return true;
}

void myco__full_sync_send(struct myco_shard *shard, struct myco__member *member)
{
    for (unsigned steps = 0; send_full_sync_pieces(shard, member); steps++) {
        if (steps == STEPS_PER_ITERATION_MAX) {
            myco__shard_schedule_flush(shard);
            return;
        }
        int rc = encode_full_sync_pieces(shard, member);
        if (rc == MYCO_EBUSY) return;
        if (rc == 0) continue;
        /* Memory ran out, or needed log records are gone. Start over at the next tick. */
        myco__member_restart_session(shard, member);
        member->send_blocked = true;
        return;
    }
}

/* Sends an empty message to get an ack. It queues behind the data, so delay is not seen as loss. */
void myco__full_sync_request_ack(struct myco_shard *shard, struct myco__member *member)
{
    (void)send_full_sync_chunk(
        shard, member, 0); /* If this fails, it is retried at the next timeout. */
}

void myco__full_sync_on_ack(
    struct myco_shard *shard, struct myco__member *member, struct myco_reader *reader)
{
    struct myco__full_sync *sync = &member->full_sync;
    uint64_t offset = myco_read_u64(reader);
    bool wants_resend = myco_read_u8(reader) != 0;
    if (!myco_read_done(reader) || offset > total_encoded_bytes(sync) || offset < sync->acked) {
        myco__shard_count_bad_message(shard);
        return;
    }
    if (offset > sync->acked) myco__pace_note_progress(shard, member, offset - sync->acked);
    sync->acked = offset;
    if (wants_resend || offset > sync->sent) sync->sent = offset;
    /* Dropping acknowledged bytes moves the rest of the buffer, so do it only in large batches. */
    if (2 * (offset - sync->base) >= total_encoded_bytes(sync) - offset) {
        myco_buf_drop_front(&sync->pieces, offset - sync->base);
        sync->base = offset;
    }
    if (!sync->complete || offset < total_encoded_bytes(sync)) return;
    member->stage = MYCO__STAGE_STREAMING;
    member->sent_offset = sync->offset;
    myco__full_sync_end(member);
}

void myco_shard_resume_full_syncs(struct myco_shard *shard)
{
    for (size_t i = 0; i < shard->member_count; i++) {
        if (shard->members[i]->stage != MYCO__STAGE_FULL_SYNC) continue;
        myco__member_send_pending(shard, shard->members[i]);
    }
}

/* Journals a piece of a full sync as u8 first │ bytes. Recovery ignores an incomplete sync. */
int myco__full_sync_append_to_journal(
    struct myco_shard *shard, bool first, struct myco_slice bytes, uint64_t *sequence)
{
    *sequence = 0;
    if (shard->options.level == MYCO_LEVEL_MEMORY) return 0;
    struct myco_buf record = {0};
    myco_buf_reserve(&record, 1 + bytes.size);
    myco_buf_u8(&record, first);
    myco_buf_bytes(&record, bytes.data, bytes.size);
    int rc = MYCO_ENOMEM;
    if (!record.failed) {
        rc = shard->effects.append_journal(shard->log.last, MYCO__KIND_RESET,
            myco_buf_as_slice(&record), sequence, shard->effects.data);
    }
    myco_buf_free(&record);
    return rc;
}

static void install_full_sync(struct myco_shard *shard, uint64_t sequence)
{
    myco__staged_load_install(shard);
    if (sequence > 0) myco__log_add_durable_mark(&shard->log, sequence, shard->log.last);
    shard->sync_stored = shard->sync_received; /* A later ACK will report durability. */
    shard->needs_piece_ack = shard->log_matched = true;
    shard->is_unmatched_after_recovery = false;
    shard->needs_ack = true;
    shard->effects.on_state_replaced(shard->effects.data);
}

void myco__full_sync_on_durable(struct myco_shard *shard, uint64_t sequence)
{
    struct myco__durable_mark *early = &shard->sync_marks[0], *last = &shard->sync_marks[1];
    if (shard->sync_stored == shard->sync_received || sequence < early->sequence) return;
    uint64_t stored_offset = sequence >= last->sequence ? last->offset : early->offset;
    *early = *last;
    if (stored_offset <= shard->sync_stored) return;
    shard->sync_stored = stored_offset;
    shard->needs_piece_ack = true;
}

static void note_piece_received(struct myco_shard *shard, size_t size, uint64_t sequence)
{
    bool is_first_unstored_piece = shard->sync_stored == shard->sync_received;
    shard->sync_received += size;
    shard->sync_marks[1] = (struct myco__durable_mark){sequence, shard->sync_received};
    if (is_first_unstored_piece) shard->sync_marks[0] = shard->sync_marks[1];
    if (sequence == 0) myco__full_sync_on_durable(shard, 0); /* No journal sync to wait for. */
}

/* Handles the primary's ack request. If it `sent` more bytes than arrived, asks for a resend. */
static void receive_ack_request(struct myco_shard *shard, uint64_t sent)
{
    shard->resend_pending |= sent > shard->sync_received;
    shard->needs_piece_ack = true;
    shard->needs_ack = shard->log_matched;
}

void myco__full_sync_receive(struct myco_shard *shard, struct myco_reader *reader)
{
    uint64_t offset = myco_read_u64(reader), sequence;
    struct myco_slice bytes = myco_read_slice(reader);
    if (!myco_read_done(reader) || bytes.size > MYCO__PIECE_SIZE_MAX) {
        myco__shard_count_bad_message(shard);
        return;
    }
    if (bytes.size == 0) {
        receive_ack_request(shard, offset);
        return;
    }
    if (shard->log_matched || offset != shard->sync_received) return; /* Not the expected piece. */
    if (offset == 0 && shard->staging == NULL) shard->staging = myco__snapshot_staging_new(shard);
    struct myco__staged_load *staging = shard->staging;
    if (staging == NULL) {
        myco__shard_count_bad_message(shard);
        return;
    }
    bool is_complete;
    if (!myco__log_reserve_record(&staging->log)) {
        myco__follower_request_session(shard);
        return;
    }
    if (myco__full_sync_append_to_journal(shard, offset == 0, bytes, &sequence) != 0) {
        shard->resend_pending = true;
        return;
    }
    int rc = myco__staging_parse(staging, bytes, &is_complete);
    if (rc == 0 && (staging->tail_records_left > 0 || staging->log.count > 0)) rc = MYCO_EPROTO;
    if (rc != 0) {
        if (rc == MYCO_EPROTO) myco__shard_count_bad_message(shard);
        myco__follower_request_session(shard);
        return;
    }
    note_piece_received(shard, bytes.size, sequence);
    if (is_complete) install_full_sync(shard, sequence);
}
