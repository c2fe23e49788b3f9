/* Persists the Raft term and vote asynchronously, so that a slow or hung disk does not stall the
 * event loop. Until they are durable, nothing that depends on them may be visible to others or
 * survive a crash: libraft's messages are held back, and no entry or snapshot is written. To the
 * other servers, this looks like a network delay. That includes the retries after a temporary error. */
#include "consensus/raft/internal.h"

#include "base/fault_injection.h"

#define PROGRESS_INTERVAL_MS 50 /* The shortest time between two writes of the log's progress. */

static struct myco__raft_meta next_vote_metadata(
    const struct myco_raft_log *log, uint64_t term, uint64_t vote)
{
    const struct myco__raft_disk_state *store = &log->store;
    return (struct myco__raft_meta){.sequence = store->saved.sequence + 1,
        .self = log->self,
        .term = term,
        .vote = vote,
        .segment = store->file_count > 0 ? store->files[store->file_count - 1].sequence : 0,
        .synced_size = store->offset};
}

static int encode_meta(struct myco_buf *bytes, const struct myco__raft_meta *meta)
{
    myco__raft_meta_write(bytes, meta);
    if (bytes->failed) return MYCO_ENOMEM;
    return MYCO_FAULT("consensus.vote") ? MYCO_EIO : 0;
}

/* The file is closed after an error, because a file whose sync has failed rejects all writes. */
static int open_meta_if_closed(struct myco_raft_log *log)
{
    char path[MYCO__RAFT_PATH_MAX];
    if (log->store.meta != NULL) return 0;
    myco__raft_meta_path(log, path);
    return log->disk->ops->open(log->disk, path, 0, &log->store.meta, NULL);
}

int myco__raft_store_vote(struct myco_raft_log *log, uint64_t term, uint64_t vote)
{
    struct myco__raft_meta meta = next_vote_metadata(log, term, vote);
    struct myco_buf bytes = {0};
    int status = encode_meta(&bytes, &meta);
    if (status == 0) status = open_meta_if_closed(log);
    if (status == 0)
        status = log->disk->ops->write_sync(log->store.meta, 0, myco_buf_as_slice(&bytes));
    myco_buf_free(&bytes);
    if (status == 0)
        log->store.saved = meta;
    else
        myco__raft_close_file(log, &log->store.meta);
    return status;
}

static void on_progress_written(struct myco_raft_log *log, int status, struct myco__raft_io *io)
{
    (void)io;
    log->store.is_writing_progress = false;
    /* The file may now reject writes. Its other copy is intact, and the next append tries again. */
    if (status != 0) myco__raft_close_file(log, &log->store.meta);
    myco__raft_record_progress(log);
}

/* Overwrites only the first copy, and changes only its end of the log. Whether that write is lost or
 * torn, the term and vote remain. */
void myco__raft_record_progress(void *data)
{
    struct myco_raft_log *log = data;
    struct myco__raft_disk_state *store = &log->store;
    struct myco__raft_meta meta = next_vote_metadata(log, store->saved.term, store->saved.vote);
    meta.sequence = store->saved.sequence;
    if (meta.segment == store->saved.segment && meta.synced_size == store->saved.synced_size)
        return;
    if (log->failed != 0 || log->vote.is_writing || store->is_writing_progress ||
        myco_timer_active(&store->progress_timer) || open_meta_if_closed(log) != 0)
        return;
    struct myco__raft_io *io = myco__raft_io_new(log, on_progress_written);
    store->saved = meta;
    store->is_writing_progress = true;
    myco_timer_start(&store->progress_timer, PROGRESS_INTERVAL_MS, 0);
    myco__raft_meta_write(&io->bytes, &meta);
    if (io->bytes.failed)
        myco__raft_io_done(MYCO_ENOMEM, io);
    else
        log->disk->ops->write(store->meta, 0, myco_bytes(io->bytes.data, MYCO__RAFT_META_SLOT_SIZE),
            false, myco__raft_io_done, io);
}

bool myco_raft_log_is_term_durable(const struct myco_raft_log *log)
{
    return !log->vote.is_writing || log->store.saved.term == raft_current_term(&log->raft);
}

static void send_held_messages(struct myco_raft_log *log)
{
    for (unsigned i = 0; i < log->vote.held_message_count; i++) {
        struct myco__raft_held_message *held = &log->vote.held[i];
        log->events.send(held->to, held->bulk, &held->payload, log->events.data);
    }
    log->vote.held_message_count = 0;
}

static void on_vote_written(struct myco_raft_log *log, int status, struct myco__raft_io *io)
{
    (void)io;
    if (!myco__raft_check_write(log, status, "write the Raft term and vote")) {
        myco__raft_close_file(log, &log->store.meta);
        log->vote.awaits_retry = true;
        return;
    }
    log->store.saved = log->vote.meta;
    log->vote.is_writing = false;
    myco__raft_start_vote_write(log);
    if (log->vote.is_writing) return;
    myco__raft_record_progress(log);
    send_held_messages(log);
    uint64_t now_ms = myco__raft_now_ms(log);
    if (now_ms > log->now_ms) log->now_ms = now_ms;
    /* Restarts the election timeout, because the other servers only now learn of the vote. */
    if (raft_state(&log->raft) != RAFT_LEADER) log->raft.election_timer_start = log->now_ms;
    myco__raft_install_continue(log);
    myco__raft_after_step(log);
}

static void write_vote(struct myco_raft_log *log)
{
    struct myco__raft_io *io = myco__raft_io_new(log, on_vote_written);
    log->vote.is_writing = true;
    log->vote.awaits_retry = false;
    log->vote.meta =
        next_vote_metadata(log, raft_current_term(&log->raft), raft_voted_for(&log->raft));
    int status = encode_meta(&io->bytes, &log->vote.meta);
    if (status == 0) status = open_meta_if_closed(log);
    if (status != 0)
        myco__raft_io_done(status, io);
    else
        log->disk->ops->write(
            log->store.meta, 0, myco_buf_as_slice(&io->bytes), true, myco__raft_io_done, io);
}

void myco__raft_start_vote_write(struct myco_raft_log *log)
{
    bool is_saved = raft_current_term(&log->raft) == log->store.saved.term &&
                    raft_voted_for(&log->raft) == log->store.saved.vote;
    if (!log->vote.is_writing && !is_saved) write_vote(log);
}

void myco__raft_retry_vote_write(struct myco_raft_log *log)
{
    if (log->vote.awaits_retry) write_vote(log);
}

/* Queues a message until the vote is durable. A full queue drops it, which Raft tolerates. */
void myco__raft_hold_message(
    struct myco_raft_log *log, uint64_t to, bool bulk, struct myco_buf *payload)
{
    if (log->vote.held_message_count == MYCO__RAFT_MESSAGES_AWAITING_VOTE_SYNC_MAX) {
        myco_buf_free(payload);
        return;
    }
    struct myco__raft_held_message *held = &log->vote.held[log->vote.held_message_count++];
    *held = (struct myco__raft_held_message){.to = to, .bulk = bulk};
    myco_buf_move(&held->payload, payload);
}

void myco__raft_vote_close(struct myco_raft_log *log)
{
    while (log->vote.held_message_count > 0)
        myco_buf_free(&log->vote.held[--log->vote.held_message_count].payload);
}
