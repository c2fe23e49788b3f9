/* Validates each Raft message before libraft sees it.
 *
 * libraft trusts its peers, and relies on assertions that Debian compiles out. This file rejects or
 * repairs messages that are delayed, duplicated, or sent by a faulty peer:
 *
 *     append, install  Rejected by a leader of the same term, because a term has one leader.
 *     append           Entries before our snapshot are committed, so they are dropped, and the
 *                      message is anchored at the snapshot. Otherwise, after compaction, a message
 *                      that starts at entry 1 would be appended at the wrong index. The message
 *                      is also split before each RAFT_CHANGE; see raft/step.c.
 *     append result    A rejection of acknowledged entries is stale, and is dropped. Its hint is
 *                      raised to the match index, so that `next` stays above `match`. If such
 *                      rejections persist, the follower has lost entries, and a new term begins.
 *     vote             The candidate is always the sender.
 *     vote result      Only a candidate gets it: libraft reads a candidate's fields in any state.
 *     install          Dropped while another snapshot is being installed, which libraft would leak.
 *     timeout now      Dropped by the only voter, which would lead in the sender's term. */
#include "consensus/raft/internal.h"

#include "base/mem.h"

#define LOST_ENTRY_WAIT_MS 1000 /* The least time before a follower's entries count as lost. */

struct raft_sender {
    uint64_t id;
    char address[MYCO__RAFT_ADDRESS_SIZE];
};

static bool reject_message(struct myco_raft_log *log)
{
    MYCO_METRIC_ADD(log->env->metrics, FRAMES_REFUSED, 1);
    return false;
}

static int pass_message_to_libraft(
    struct myco_raft_log *log, const struct raft_sender *from, struct raft_message *message)
{
    message->server_id = from->id;
    message->server_address = from->address;
    struct raft_event event = {.type = RAFT_RECEIVE, .receive = {.message = message}};
    int raft_code = myco__raft_step(log, &event);
    if (raft_code != 0)
        myco__raft_fail(log, myco__raft_translate_error(raft_code),
            "cannot process a Raft message from server %s: %s", from->address,
            raft_code == RAFT_SHUTDOWN
                ? "the sender's consensus log conflicts with an entry that is already committed"
                : raft_strerror(raft_code));
    return raft_code;
}

struct raft_entry *myco__raft_batch_entries(
    const struct myco__raft_entry_view *views, size_t count, struct raft_buffer config)
{
    struct raft_entry *entries = myco_alloc(count * sizeof *entries);
    size_t batch_size = config.len + 1;
    for (size_t i = 0; i < count; i++) batch_size += views[i].body.size;
    uint8_t *batch = raft_malloc(batch_size), *cursor = batch;
    for (size_t i = 0; i < count; i++) {
        struct myco_slice body = views[i].body;
        if (views[i].type == RAFT_CHANGE) body = myco_bytes(config.base, config.len);
        if (body.size > 0) memcpy(cursor, body.data, body.size);
        entries[i] = (struct raft_entry){.term = views[i].term,
            .type = (enum raft_entry_type)views[i].type,
            .buf = {.base = cursor, .len = body.size},
            .batch = batch};
        cursor += body.size;
    }
    return entries;
}

/* Passes `count` entries from position `start` to libraft. Only the first may be a RAFT_CHANGE. */
static int step_append_part(struct myco_raft_log *log, const struct raft_sender *from,
    const struct myco__raft_message *msg, size_t start, size_t count)
{
    const struct myco__raft_entry_view *entry_views = msg->entries + start;
    struct raft_message message = {.type = RAFT_APPEND_ENTRIES,
        .append_entries = {.term = msg->term,
            .prev_log_index = msg->index + start,
            .prev_log_term = start == 0 ? msg->index_term : entry_views[-1].term,
            .leader_commit = msg->commit_index,
            .n_entries = (unsigned)count}};
    struct raft_buffer config = {0};
    struct raft_entry *entries = NULL;
    if (count > 0) {
        if (entry_views[0].type == RAFT_CHANGE)
            myco__raft_change_to_libraft(entry_views[0].body, &config);
        entries = myco__raft_batch_entries(entry_views, count, config);
    }
    message.append_entries.entries = entries;
    int raft_status = pass_message_to_libraft(log, from, &message);
    myco_free(entries);
    raft_free(config.base);
    return raft_status;
}

static bool has_entry(struct myco_raft_log *log, uint64_t index, uint64_t term)
{
    const struct myco__raft_entry *entry = myco__raft_cache_at(&log->cache, index);
    return entry != NULL && entry->term == term;
}

/* Tells libraft that the previous configuration is committed, as it requires before a new one. */
static int commit_previous_configuration(struct myco_raft_log *log, const struct raft_sender *from,
    const struct myco__raft_message *msg, size_t start)
{
    uint64_t index = msg->index + start + 1;
    if (log->raft.configuration_uncommitted_index == 0 ||
        has_entry(log, index, msg->entries[start].term) ||
        msg->commit_index <= raft_commit_index(&log->raft))
        return 0;
    int raft_code = step_append_part(log, from, msg, start, 0);
    myco__raft_after_step(log);
    return raft_code;
}

static void step_append_in_parts(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    size_t part_start = 0;
    do {
        size_t count = 0;
        while (part_start + count < msg->entry_count &&
               (count == 0 || msg->entries[part_start + count].type != RAFT_CHANGE))
            count++;
        if (count > 0 && msg->entries[part_start].type == RAFT_CHANGE &&
            commit_previous_configuration(log, from, msg, part_start) != 0)
            return;
        if (log->failed != 0 || step_append_part(log, from, msg, part_start, count) != 0) return;
        part_start += count;
        /* After the last part, the caller calls myco__raft_after_step(). */
        if (part_start < msg->entry_count) myco__raft_after_step(log);
    } while (log->failed == 0 && part_start < msg->entry_count &&
             has_entry(log, msg->index + part_start, msg->entries[part_start - 1].term));
}

static void drop_entries_in_snapshot(struct myco_raft_log *log, struct myco__raft_message *msg)
{
    uint64_t snapshot_index = log->snapshot.index;
    if (msg->index >= snapshot_index) return;
    uint64_t drop_count = snapshot_index - msg->index;
    if (drop_count > msg->entry_count) drop_count = msg->entry_count;
    msg->entry_count -= drop_count;
    if (msg->entry_count > 0)
        memmove(msg->entries, msg->entries + drop_count, msg->entry_count * sizeof *msg->entries);
    msg->index = snapshot_index;
    msg->index_term = log->snapshot.term;
}

static bool is_leader_of_term(struct myco_raft_log *log, uint64_t term)
{
    return raft_state(&log->raft) == RAFT_LEADER && term == raft_current_term(&log->raft);
}

/* Tells a stale leader the current term. libraft's own reply would have an uninitialised field. */
static bool send_current_term(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    struct myco__raft_message response = {.type = RAFT_APPEND_ENTRIES_RESULT,
        .term = raft_current_term(&log->raft),
        .rejected_index = msg->index};
    myco__raft_send(log, from->id, false, &response);
    return true;
}

/* Sends an extra heartbeat response during a slow disk write, so that this follower does not seem
 * dead. libraft responds to entries only once they are durable, and the leader sends no heartbeats
 * while it is sending entries. */
static void respond_during_disk_write(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    size_t count = msg->entry_count;
    if (log->failed != 0 || count == 0 || !log->store.is_busy) return;
    if (log->now_ms < log->store.write_start_ms + log->heartbeat_ms / 2) return;
    if (has_entry(log, msg->index + count, msg->entries[count - 1].term))
        /* This only adds a heartbeat response, whose loss is harmless. */
        (void)step_append_part(log, from, msg, count, 0);
}

static void track_log_mismatch(struct myco_raft_log *log, const struct myco__raft_message *msg)
{
    uint64_t last_index = raft_last_index(&log->raft);
    if (msg->index <= log->snapshot.index || has_entry(log, msg->index, msg->index_term)) {
        log->stall.term = 0;
    } else if (log->stall.term != msg->term || log->stall.last_index != last_index) {
        log->stall.term = msg->term;
        log->stall.last_index = last_index;
        log->stall.since_ms = myco__raft_now_ms(log);
    }
}

static bool on_append_entries(
    struct myco_raft_log *log, const struct raft_sender *from, struct myco__raft_message *msg)
{
    if (is_leader_of_term(log, msg->term)) return reject_message(log);
    if (msg->term < raft_current_term(&log->raft)) return send_current_term(log, from, msg);
    drop_entries_in_snapshot(log, msg);
    /* drop_entries_in_snapshot() may have dropped entries, so check again that terms never
     * decrease. */
    if (msg->entry_count > 0 && msg->entries[0].term < msg->index_term) return reject_message(log);
    track_log_mismatch(log, msg);
    step_append_in_parts(log, from, msg);
    respond_during_disk_write(log, from, msg);
    return true;
}

/* Returns whether a follower has lost entries it had acknowledged, as after a disk rollback. The
 * sign is that it keeps rejecting them; delayed rejections would stop. Tracks one follower. */
static bool follower_lost_entries(struct myco_raft_log *log, uint64_t id, uint64_t term)
{
    uint64_t now_ms = myco__raft_now_ms(log), period_ms = LOST_ENTRY_WAIT_MS + 2 * log->election_ms;
    if (!log->regressed.id || log->regressed.term != term ||
        now_ms - log->regressed.last_ms > period_ms / 2) {
        log->regressed.id = id;
        log->regressed.term = term;
        log->regressed.first_ms = now_ms;
    }
    if (log->regressed.id != id) return false;
    log->regressed.last_ms = now_ms;
    return now_ms - log->regressed.first_ms >= period_ms;
}

/* Steps down after a follower lost entries: libraft lowers a match index only in a new term. */
static bool step_down(
    struct myco_raft_log *log, const struct raft_sender *from, struct raft_message *result)
{
    MYCO_WARN(log->env->log, "consensus",
        "a server has lost log entries that it had acknowledged; the leader is stepping down so "
        "that a new leader can resend them",
        "server=%016llx", (unsigned long long)from->id);
    result->append_entries_result.term++;
    return pass_message_to_libraft(log, from, result) == 0;
}

static bool on_append_entries_reply(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    struct raft_message message = {.type = RAFT_APPEND_ENTRIES_RESULT,
        .append_entries_result = {.version = 2,
            .term = msg->term,
            .rejected = msg->rejected_index,
            .last_log_index = msg->index}};
    raft_index match = 0;
    bool has_match =
        is_leader_of_term(log, msg->term) && raft_match_index(&log->raft, from->id, &match) == 0;
    if (has_match && msg->rejected_index == 0 && log->regressed.id == from->id &&
        msg->index >= match)
        log->regressed.id = 0;
    if (has_match && msg->rejected_index > 0) {
        if (msg->rejected_index <= match)
            return follower_lost_entries(log, from->id, msg->term) ? step_down(log, from, &message)
                                                                   : reject_message(log);
        uint64_t rejected = myco__raft_fix_rejected_index(log, from->id, msg->rejected_index);
        if (rejected > match) message.append_entries_result.rejected = rejected;
        if (message.append_entries_result.last_log_index < match)
            message.append_entries_result.last_log_index = match;
    }
    return pass_message_to_libraft(log, from, &message) == 0;
}

static bool can_replace_leader(struct myco_raft_log *log, uint64_t candidate)
{
    if (raft_state(&log->raft) != RAFT_FOLLOWER) return false;
    uint64_t leader = myco__raft_known_leader(log), now_ms = myco__raft_now_ms(log);
    return leader == candidate || now_ms >= log->leader_contact_ms + log->election_ms;
}

/* Returns whether to ignore a rival's pre-vote request. With long round trips, two requests often
 * cross and both succeed, which splits the vote. So for one round trip after its own request, a
 * server ignores rivals with a higher ID, unless their log is ahead. */
static bool outranks_candidate(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    struct raft *raft = &log->raft;
    if (raft_state(raft) != RAFT_CANDIDATE || !raft->candidate_state.in_pre_vote) return false;
    uint64_t rtt_ms = log->env->voter_latency.rtt_ms, term = myco__raft_last_term(log);
    bool ahead =
        msg->index_term > term || (msg->index_term == term && msg->index > raft_last_index(raft));
    return from->id > log->self && !ahead &&
           myco__raft_now_ms(log) < raft->election_timer_start + rtt_ms * 5 / 4;
}

static bool on_vote_request(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    if (msg->pre_vote && msg->term < raft_current_term(&log->raft)) {
        struct myco__raft_message response = {.type = RAFT_REQUEST_VOTE_RESULT,
            .term = raft_current_term(&log->raft),
            .pre_vote = true};
        myco__raft_send(log, from->id, false, &response);
        return true;
    }
    if (msg->pre_vote && outranks_candidate(log, from, msg)) return true;
    struct raft_message message = {.type = RAFT_REQUEST_VOTE,
        .request_vote = {.version = 2,
            .term = msg->term,
            .candidate_id = from->id,
            .last_log_index = msg->index,
            .last_log_term = msg->index_term,
            .disrupt_leader = msg->disrupt_leader || can_replace_leader(log, from->id),
            .pre_vote = msg->pre_vote}};
    struct raft_server *self = myco__raft_find_server(log, log->self);
    int *role = self != NULL ? &self->role : NULL, saved_role = role != NULL ? *role : 0;
    if (role != NULL) *role = RAFT_VOTER;
    int code = pass_message_to_libraft(log, from, &message);
    if (role != NULL) *role = saved_role; /* `role` is valid: a vote changes no configuration. */
    return code == 0;
}

static bool on_vote_result(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    struct raft_message message = {.type = RAFT_REQUEST_VOTE_RESULT,
        .request_vote_result = {.version = 2,
            .term = msg->term,
            .vote_granted = msg->granted,
            .pre_vote = msg->pre_vote}};
    if (raft_state(&log->raft) != RAFT_CANDIDATE) return true; /* Late, but not invalid. */
    if (msg->pre_vote && msg->granted && msg->term > raft_current_term(&log->raft) + 1)
        return reject_message(log);
    return pass_message_to_libraft(log, from, &message) == 0;
}

static bool on_install_snapshot(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    struct myco__raft_snapshot snapshot;
    if (is_leader_of_term(log, msg->term)) return reject_message(log);
    if (msg->term < raft_current_term(&log->raft)) return send_current_term(log, from, msg);
    if (log->install.active || log->install.needs_restore) return true;
    if (myco__raft_snapshot_read(msg->snapshot, &snapshot) != 0) return reject_message(log);
    if (snapshot.term > msg->term) return reject_message(log);

    struct raft_message message = {.type = RAFT_INSTALL_SNAPSHOT,
        .install_snapshot = {.term = msg->term,
            .last_index = snapshot.index,
            .last_term = snapshot.term,
            .conf_index = snapshot.config.index}};
    /* libraft does not read the bytes, so they bypass it and its allocator, which aborts. */
    void *copy = myco_try_alloc(msg->snapshot.size);
    if (copy == NULL) return true; /* The leader sends the snapshot again. */
    memcpy(copy, msg->snapshot.data, msg->snapshot.size);
    log->install.bytes = (struct raft_buffer){.base = copy, .len = msg->snapshot.size};
    myco__raft_config_to_libraft(&snapshot.config, &message.install_snapshot.conf);
    int raft_code = pass_message_to_libraft(log, from, &message);
    if (!log->install.active) myco__raft_install_free(log); /* libraft has declined it. */
    return raft_code == 0;
}

static bool on_timeout_now(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    struct raft_message message = {.type = RAFT_TIMEOUT_NOW,
        .timeout_now = {
            .term = msg->term, .last_log_index = msg->index, .last_log_term = msg->index_term}};
    if (myco__raft_is_only_voter(log)) return true;
    return pass_message_to_libraft(log, from, &message) == 0;
}

/* Records contact with the leader, and aligns timers with its heartbeats to save wake-ups. */
static void record_leader_contact(
    struct myco_raft_log *log, const struct raft_sender *from, const struct myco__raft_message *msg)
{
    if (msg->type != RAFT_APPEND_ENTRIES && msg->type != RAFT_INSTALL_SNAPSHOT) return;
    if (myco__raft_known_leader(log) != from->id) return;
    log->leader_term = raft_current_term(&log->raft);
    log->leader_contact_ms = log->now_ms;
    if (msg->entry_count == 0) myco_env_align_ticks(log->env, log->heartbeat_ms);
}

void myco_raft_log_receive(struct myco_raft_log *log, uint64_t from_id, struct myco_slice payload)
{
    struct myco__raft_message msg;
    struct raft_sender from = {.id = from_id};
    if (log->failed != 0) return;
    myco__raft_format_address(from_id, from.address);
    if (from_id == 0 || from_id == log->self || myco__raft_message_read(payload, &msg) != 0) {
        (void)reject_message(log); /* It always returns false. */
        return;
    }
    bool is_accepted = false;
    log->last_message_at_ms = myco__raft_now_ms(log);
    switch (msg.type) {
    case RAFT_APPEND_ENTRIES: is_accepted = on_append_entries(log, &from, &msg); break;
    case RAFT_APPEND_ENTRIES_RESULT: is_accepted = on_append_entries_reply(log, &from, &msg); break;
    case RAFT_REQUEST_VOTE: is_accepted = on_vote_request(log, &from, &msg); break;
    case RAFT_REQUEST_VOTE_RESULT: is_accepted = on_vote_result(log, &from, &msg); break;
    case RAFT_INSTALL_SNAPSHOT: is_accepted = on_install_snapshot(log, &from, &msg); break;
    case RAFT_TIMEOUT_NOW: is_accepted = on_timeout_now(log, &from, &msg); break;
    }
    if (is_accepted && log->failed == 0 && msg.term == raft_current_term(&log->raft))
        record_leader_contact(log, &from, &msg);
    myco__raft_message_free(&msg);
    if (log->failed == 0) myco__raft_after_step(log);
}
