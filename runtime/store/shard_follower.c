/* The follower's side of the replication protocol. A follower obeys the newest epoch that it has
 * learned from consensus or from that epoch's primary, and rejects older ones. An old primary then
 * cannot commit, because that needs every member. A follower truncates its log only after a HELLO
 * and a START from its primary, and never below its commit index. After a gap in the records,
 * ENOMEM or a full journal, it ends the session and requests a new one. */
#include "base/internal_limits.h"
#include "store/shard_internal.h"

bool myco__follower_send(struct myco_shard *shard, uint64_t to, struct myco_buf *payload)
{
    if (payload->failed) {
        myco_buf_free(payload);
        return false;
    }
    return shard->effects.send(to, false, payload, shard->effects.data) == 0;
}

void myco__follower_write_header(
    const struct myco_shard *shard, uint8_t kind, struct myco_buf *payload)
{
    struct myco__message_header header = {
        kind, shard->options.generation, shard->epoch, shard->primary_session};
    myco__message_header_write(payload, &header);
}

static bool send_header_only(struct myco_shard *shard, uint64_t to, uint8_t kind)
{
    struct myco_buf payload = {0};
    myco__follower_write_header(shard, kind, &payload);
    return myco__follower_send(shard, to, &payload);
}

/* Sends the primary this log's end and its recent epochs, so it can find where the logs diverge. */
static bool send_log_end(struct myco_shard *shard)
{
    const struct myco__log *log = &shard->log;
    uint16_t epoch_count = 0;
    while (epoch_count < log->epoch_count && epoch_count < MYCO__EPOCHS_SENT_MAX) {
        epoch_count++;
        if (log->epochs[log->epoch_count - epoch_count].first <= log->commit) break;
    }
    struct myco_buf payload = {0};
    myco__follower_write_header(shard, MYCO__MSG_END, &payload);
    myco_buf_u64(&payload, log->commit);
    myco_buf_u16(&payload, epoch_count);
    for (uint16_t i = 1; i <= epoch_count; i++) {
        const struct myco__epoch_range *epoch = &log->epochs[log->epoch_count - i];
        myco_buf_u64(&payload, epoch->epoch);
        myco_buf_u64(&payload, epoch->first);
        myco_buf_u64(&payload, epoch->last);
    }
    return myco__follower_send(shard, shard->primary_node, &payload);
}

static bool send_ack(struct myco_shard *shard)
{
    struct myco_buf payload = {0};
    myco__follower_write_header(shard, MYCO__MSG_ACK, &payload);
    myco_buf_u64(&payload, shard->log.last);
    myco_buf_u64(&payload, shard->log.durable_offset);
    if (shard->effects.lacks_files && shard->effects.lacks_files(shard->effects.data))
        myco_buf_u8(&payload, true);
    return myco__follower_send(shard, shard->primary_node, &payload);
}

static bool send_piece_ack(struct myco_shard *shard)
{
    struct myco_buf payload = {0};
    myco__follower_write_header(shard, MYCO__MSG_PIECE_ACK, &payload);
    if (shard->resend_now) shard->sync_stored = shard->sync_received; /* The resend starts here. */
    myco_buf_u64(&payload, shard->sync_stored);
    myco_buf_u8(&payload, shard->resend_now);
    return myco__follower_send(shard, shard->primary_node, &payload);
}

static void update_caught_up(struct myco_shard *shard)
{
    const struct myco__log *log = &shard->log;
    if (shard->has_ever_caught_up || shard->primary_epoch == 0) return;
    /* A new primary's commit index can be too low until it commits a record of its own epoch. */
    bool has_primary_committed = myco__log_epoch_at(log, log->applied) == shard->primary_epoch;
    shard->has_ever_caught_up = has_primary_committed && log->applied >= shard->primary_commit;
}

/* Sends the replies that are due. One that cannot be sent is retried at the next event or tick. */
void myco__follower_flush(struct myco_shard *shard)
{
    update_caught_up(shard);
    if (shard->primary_node == 0) return;
    if (shard->needs_end && send_log_end(shard)) shard->needs_end = false;
    if (shard->needs_end) return;
    if (shard->needs_piece_ack && send_piece_ack(shard))
        shard->needs_piece_ack = shard->resend_now = false;
    if (shard->needs_piece_ack) return;
    if (!shard->log_matched) shard->needs_ack = false;
    if (shard->needs_ack && !myco__snapshots_block_writes(shard) && send_ack(shard))
        shard->needs_ack = false;
    if (!shard->needs_restart) return;
    uint64_t now_ms = myco_now_ms(shard->env);
    if (shard->restart_request_sent_ms != 0 &&
        now_ms - shard->restart_request_sent_ms < MYCO__RESTART_INTERVAL_MS)
        return;
    if (send_header_only(shard, shard->primary_node, MYCO__MSG_RESTART))
        shard->restart_request_sent_ms = now_ms;
}

void myco__follower_tick(struct myco_shard *shard)
{
    if (!shard->resend_pending) return;
    shard->resend_pending = false;
    shard->resend_now = shard->needs_piece_ack = true;
}

void myco__follower_end_session(struct myco_shard *shard)
{
    myco__read_lease_drop(shard);
    shard->primary_session = 0;
    shard->log_matched = false;
    shard->needs_end = shard->needs_piece_ack = shard->needs_ack = shard->needs_restart = false;
    shard->resend_pending = shard->resend_now = false;
    shard->sync_received = shard->sync_stored = 0;
    myco__staged_load_free(shard->staging);
    shard->staging = NULL;
}

void myco__follower_request_session(struct myco_shard *shard)
{
    myco__follower_end_session(shard);
    shard->needs_restart = true;
}

static int truncate_log(struct myco_shard *shard, uint64_t offset)
{
    struct myco__log *log = &shard->log;
    uint64_t sequence;
    if (offset == log->last) return 0;
    if (shard->options.level != MYCO_LEVEL_MEMORY) {
        int rc = shard->effects.append_journal(
            offset, MYCO__KIND_TRUNCATE, myco_bytes(NULL, 0), &sequence, shard->effects.data);
        if (rc != 0) return rc;
    }
    myco__log_truncate(log, offset);
    return 0;
}

static void receive_start(struct myco_shard *shard, struct myco_reader *reader)
{
    const struct myco__log *log = &shard->log;
    uint64_t epoch = myco_read_u64(reader), offset = myco_read_u64(reader);
    bool is_valid = myco_read_done(reader) && offset <= log->last && offset >= log->commit &&
                    myco__log_epoch_at(log, offset) == epoch;
    if (!is_valid) myco__shard_count_bad_message(shard);
    if (!is_valid || truncate_log(shard, offset) != 0) {
        myco__follower_request_session(shard);
        return;
    }
    shard->log_matched = true;
    shard->is_unmatched_after_recovery = false;
    shard->needs_ack = true;
}

/* Appends a received record. Fails with EPROTO, ENOMEM, a journal error or EFULL (backlog). */
static int append_record(struct myco_shard *shard, struct myco_slice bytes, uint64_t epoch)
{
    struct myco__log *log = &shard->log;
    bool is_memory_level = shard->options.level == MYCO_LEVEL_MEMORY;
    if (log->pending_size - log->large_size > 4 * MYCO_DEFAULT_LIMIT_UNCOMMITTED_BYTES ||
        log->large_size / 2 > MYCO_LARGE_WRITE_SIZE_MAX)
        return MYCO_EFULL;
    struct myco__record *record = NULL;
    int rc = myco__record_decode(bytes, &record);
    if (rc != 0) return rc;
    uint64_t sequence = 0;
    if (record->epoch > epoch || !myco__log_can_append(log, record))
        rc = MYCO_EPROTO;
    else if (!myco__log_reserve_record(log))
        rc = MYCO_ENOMEM;
    else if (!is_memory_level)
        rc = shard->effects.append_journal(
            record->offset, MYCO__KIND_RECORD, bytes, &sequence, shard->effects.data);
    if (rc != 0) {
        myco__record_free(record);
        return rc;
    }
    myco__log_push(log, record, sequence);
    myco__shard_update_clock(shard);
    myco__read_lease_on_record(shard, record);
    return 0;
}

static void receive_append(struct myco_shard *shard, uint64_t epoch, struct myco_reader *reader)
{
    struct myco__log *log = &shard->log;
    uint64_t prev_offset = myco_read_u64(reader), commit = myco_read_u64(reader);
    uint32_t record_count = myco_read_u32(reader);
    int rc = reader->failed || prev_offset != log->last ? MYCO_EPROTO : 0;
    for (uint32_t i = 0; i < record_count && rc == 0; i++) {
        struct myco_slice bytes = myco_read_slice(reader);
        rc = reader->failed ? MYCO_EPROTO : append_record(shard, bytes, epoch);
    }
    if (rc == 0 && !myco_read_done(reader)) rc = MYCO_EPROTO;
    if (rc != 0) {
        if (rc == MYCO_EPROTO) myco__shard_count_bad_message(shard);
        myco__follower_request_session(shard);
        return;
    }
    myco__log_commit(log, commit);
    myco__shard_apply_committed(shard);
    shard->primary_epoch = epoch;
    shard->primary_commit = commit;
    if (record_count > 0 && shard->options.level != MYCO_LEVEL_DISK) shard->needs_ack = true;
}

/* Returns true if the message is from our primary; a HELLO may introduce a newer one. A replica
 * outside the replica set ignores all messages. Its data may be deleted at any time, so its
 * acknowledgements must not count if the node rejoins the set. */
static bool is_from_primary(struct myco_shard *shard, uint64_t from,
    const struct myco__message_header *header, struct myco_reader *reader)
{
    if (shard->role == MYCO__ROLE_NONE) return false;
    if (header->epoch < shard->epoch) {
        /* Its next message is rejected too. */
        (void)send_header_only(shard, from, MYCO__MSG_REJECT);
        return false;
    }
    if (header->kind == MYCO__MSG_HELLO) { /* Ignore a HELLO meant for this node's previous run. */
        uint64_t generation = myco_read_u64(reader);
        if (!myco_read_done(reader)) myco__shard_count_bad_message(shard);
        if (!myco_read_done(reader) || generation != shard->options.generation) return false;
        if (header->epoch > shard->epoch) {
            myco__shard_follow_primary(shard, header->epoch, from, header->generation);
        }
    }
    if (header->epoch != shard->epoch || shard->role == MYCO__ROLE_PRIMARY) return false;
    return from == shard->primary_node && header->generation == shard->primary_generation;
}

void myco__follower_receive(struct myco_shard *shard, uint64_t from,
    const struct myco__message_header *header, struct myco_reader *reader)
{
    if (!is_from_primary(shard, from, header, reader)) return;
    if (header->kind == MYCO__MSG_HELLO) {
        myco__follower_end_session(shard);
        shard->primary_session = header->session;
        shard->needs_end = true;
        return;
    }
    bool is_current_session = header->session != 0 && header->session == shard->primary_session;
    if (header->kind == MYCO__MSG_APPEND && !(is_current_session && shard->log_matched))
        shard->needs_restart = true;
    if (header->kind == MYCO__MSG_PIECE && shard->primary_session == 0) shard->needs_restart = true;
    if (header->kind == MYCO__MSG_LEASE_REVOKE) myco__read_lease_on_revoke(shard);
    if (!is_current_session) return;
    if (header->kind == MYCO__MSG_START && !shard->log_matched && shard->staging == NULL)
        receive_start(shard, reader);
    else if (header->kind == MYCO__MSG_APPEND && shard->log_matched)
        receive_append(shard, header->epoch, reader);
    else if (header->kind == MYCO__MSG_PIECE)
        myco__full_sync_receive(shard, reader);
    else if (header->kind == MYCO__MSG_LEASE_GRANT)
        myco__read_lease_on_grant(shard, reader);
}
