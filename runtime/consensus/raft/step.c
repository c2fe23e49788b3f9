/* Passes events to libraft, and executes the resulting updates.
 *
 * raft_step() does no I/O. Its update is executed before the next step, in this order: start
 * writing the term and vote (raft/vote_storage.c holds back all that depends on them), cache and
 * start writing entries, send messages, and act on the new commit index. A leader's messages may
 * overtake its own write. A follower's acknowledgement cannot, because libraft creates it at
 * PERSISTED_ENTRIES.
 *
 * The following comes from the source of libraft 0.22.1. It is undocumented, and later versions
 * differ.
 *
 * - Entries. In step mode, libraft keeps only the index and term of each entry (raft.trail). An
 *   outgoing APPEND_ENTRIES has only a start and a count, and the sender fills in the rest.
 * - Ownership. RECEIVE of an append: we keep `entries`, and libraft takes the batch that holds the
 *   bodies. It returns the batch as update.entries[0].batch (with `entries` pointing into our
 *   array) or frees it, also on errors. SUBMIT: it takes the batch only on success, and returns it
 *   the same way, as it does for its own barrier. START: it takes neither, but frees both on
 *   errors. RECEIVE of an install: it takes the configuration, and returns it in
 *   update.snapshot. CONFIGURATION, SNAPSHOT, PERSISTED_SNAPSHOT and START take the configuration.
 *   update.messages, with its addresses, is valid until the next step.
 * - Barrier. libraft appends one at the start of a term only if some entries are not known to be
 *   committed, and never as the only voter. Otherwise submit_barrier() adds one.
 * - Commit. A CONFIGURATION event must follow the commit of a RAFT_CHANGE, and is ignored once the
 *   next RAFT_CHANGE has arrived. Also, libraft records a RAFT_CHANGE under the index of the first
 *   new entry in its message. So raft/validate_message.c splits messages before each RAFT_CHANGE,
 *   and report_committed_config() runs between the parts, before entries are applied.
 * - PERSISTED_ENTRIES must increase, and must not include entries that were truncated while they
 *   were being written. raft/log_writer.c ensures this.
 * - The only voter becomes leader without a new term. After a crash, it would lead the same term
 *   again, and could reuse an index that it had sent but not stored. So it first votes for itself
 *   in the next term: at startup in the meta file, and later with a REQUEST_VOTE from itself.
 * - After TIMEOUT_NOW, a candidate sets disrupt_leader in every later round too. We allow that for
 *   one round, after which it uses pre-votes like any candidate.
 * - A leader's raft_timeout() can stay in the past, because a server that was demoted to spare is
 *   never sent anything again. So our timer has a minimum delay.
 * - Debian compiles out the assertions. raft/validate_message.c rejects the input they guard. */
#include "consensus/raft/internal.h"

#include <stdio.h>

#include "base/assert.h"
#include "base/internal_limits.h"
#include "base/numbers.h"

#define SLOW_CANDIDACY_DELAY_MS      1000 /* How long a slow node delays its candidacy. */
#define GRACE_AFTER_PROCESS_PAUSE_MS 2    /* Time to read pending messages after a pause. */
/* A leader without a quorum steps down after this many election timeouts. */
#define ELECTION_TIMEOUTS_WITHOUT_QUORUM 3
/* The timer interval of a server that cannot be a candidate. */
#define NON_VOTER_TICK_MS 1000

/* Formats an ID in hex by hand: it runs per message, and snprintf() costs more than a heartbeat. */
void myco__raft_format_address(uint64_t id, char text[MYCO__RAFT_ADDRESS_SIZE])
{
    for (int i = 0; i < 16; i++) text[i] = "0123456789abcdef"[id >> (60 - 4 * i) & 15];
    text[16] = '\0';
}

int myco__raft_translate_error(int raft_code)
{
    switch (raft_code) {
    case 0: return 0;
    case RAFT_NOTLEADER: return MYCO_ENOTLEADER;
    case RAFT_CANTCHANGE: return MYCO_EBUSY;
    case RAFT_NOTFOUND: return MYCO_ENOTFOUND;
    case RAFT_BADID:
    case RAFT_BADROLE: return MYCO_EINVAL;
    case RAFT_SHUTDOWN: return MYCO_ECORRUPT; /* A committed entry differs from the leader's. */
    case RAFT_MALFORMED: return MYCO_EPROTO;
    default: return MYCO_EIO;
    }
}

uint64_t myco__raft_last_term(struct myco_raft_log *log)
{
    uint64_t last_index = raft_last_index(&log->raft);
    const struct myco__raft_entry *entry = myco__raft_cache_at(&log->cache, last_index);
    if (entry != NULL) return entry->term;
    return last_index == log->snapshot.index ? log->snapshot.term : 0;
}

struct raft_server *myco__raft_find_server(const struct myco_raft_log *log, uint64_t id)
{
    const struct raft_configuration *configuration = &log->raft.configuration;
    for (unsigned i = 0; i < configuration->n; i++)
        if (configuration->servers[i].id == id) return &configuration->servers[i];
    return NULL;
}

bool myco__raft_is_voter(const struct myco_raft_log *log, uint64_t id)
{
    const struct raft_server *server = myco__raft_find_server(log, id);
    return server != NULL && server->role == RAFT_VOTER;
}

bool myco__raft_is_only_voter(const struct myco_raft_log *log)
{
    const struct raft_configuration *configuration = &log->raft.configuration;
    for (unsigned i = 0; i < configuration->n; i++)
        if (configuration->servers[i].role == RAFT_VOTER &&
            configuration->servers[i].id != log->self)
            return false;
    return myco__raft_is_voter(log, log->self);
}

void myco__raft_stop_timers(struct myco_raft_log *log)
{
    myco_timer_stop(&log->timer);
    myco_timer_stop(&log->dead_leader.timer);
    myco_timer_stop(&log->notice.timer);
    myco_timer_stop(&log->store.retry_timer);
    myco_timer_stop(&log->store.progress_timer);
}

void myco__raft_fail(struct myco_raft_log *log, int status, const char *format, ...)
{
    if (log->failed != 0) return;
    log->failed = status;
    va_list args;
    va_start(args, format);
    vsnprintf(log->failure_text, sizeof log->failure_text, format, args);
    va_end(args);
    log->is_leadership_established = false;
    myco__raft_stop_timers(log);
    MYCO_ERROR(log->env->log, "consensus", "the consensus log has failed", "error=%s reason=\"%s\"",
        myco_errname(status), log->failure_text);
    myco__raft_schedule_callbacks(log);
}

void myco__raft_fail_on_error(struct myco_raft_log *log, int code, const char *action)
{
    if (code == 0) return;
    myco__raft_fail(log, myco__raft_translate_error(code), "%s: %s", action, raft_strerror(code));
}

/* ── Sending messages ── */

void myco__raft_send(
    struct myco_raft_log *log, uint64_t to, bool bulk, const struct myco__raft_message *msg)
{
    struct myco_buf payload = {0};
    myco__raft_message_write(&payload, msg);
    if (payload.failed)
        myco_buf_free(&payload); /* Out of memory: Raft tolerates a lost message. */
    else if (log->vote.is_writing)
        myco__raft_hold_message(log, to, bulk, &payload);
    else
        log->events.send(to, bulk, &payload, log->events.data);
}

/* Returns the index of an uncommitted entry that demotes voter `to`, or 0. It is withheld from `to`
 * until it commits. Otherwise, if the leader failed, `to` would neither stand for election (it is
 * demoted) nor vote for the others (its log is longer), which could block the election. */
static uint64_t pending_demotion_index(const struct myco_raft_log *log, uint64_t to)
{
    if (myco__raft_config_role(&log->config, to) != MYCO_ROLE_VOTER) return 0;
    if (myco__raft_is_voter(log, to)) return 0;
    return log->raft.configuration_uncommitted_index;
}

/* Fills `msg` with as many cached entries after msg->index as fit, ending before `stop_index`. */
static size_t fill_message_with_entries(
    struct myco_raft_log *log, struct myco__raft_message *msg, size_t count, uint64_t stop_index)
{
    size_t body_bytes = 0;
    msg->entry_count = 0;
    while (msg->entry_count < count) {
        uint64_t index = msg->index + 1 + msg->entry_count;
        const struct myco__raft_entry *entry = myco__raft_cache_at(&log->cache, index);
        if (entry == NULL || index == stop_index) break;
        if (body_bytes > 0 && MYCO_OVER_LIMIT(RAFT_MESSAGE_BYTES, body_bytes + entry->body_size))
            break;
        body_bytes += entry->body_size;
        msg->entries[msg->entry_count++] = (struct myco__raft_entry_view){.term = entry->term,
            .type = entry->type,
            .body = myco_bytes(entry->body, entry->body_size)};
    }
    return msg->entry_count;
}

/* Sends libraft's AppendEntries request, split into several messages if it is too large. */
static void send_append(
    struct myco_raft_log *log, uint64_t to, const struct raft_append_entries *args)
{
    struct myco__raft_entry_view entries[MYCO_DEFAULT_LIMIT_RAFT_UNACKED_ENTRIES];
    struct myco__raft_message msg = {.type = RAFT_APPEND_ENTRIES,
        .term = args->term,
        .index = args->prev_log_index,
        .index_term = args->prev_log_term,
        .commit_index = args->leader_commit,
        .entries = entries};
    size_t entries_left = args->n_entries;
    uint64_t demotion_index = pending_demotion_index(log, to);
    if (MYCO_AT_LIMIT(RAFT_UNACKED_ENTRIES, entries_left))
        MYCO_ASSERT(entries_left == MYCO_LIMIT(RAFT_UNACKED_ENTRIES));
    if (entries_left == 0 && myco__raft_can_skip_heartbeat(log, to)) return;
    do {
        size_t count = fill_message_with_entries(log, &msg, entries_left, demotion_index);
        if (count == 0 && entries_left > 0 && msg.index != args->prev_log_index) return;
        myco__raft_send(log, to, false, &msg);
        myco__raft_record_commit_notice(log, to, msg.commit_index, msg.index + count);
        if (count == 0) return;
        msg.index += count;
        msg.index_term = entries[count - 1].term;
        entries_left -= count;
    } while (entries_left > 0);
}

static void send_message(struct myco_raft_log *log, const struct raft_message *message)
{
    struct myco__raft_message msg = {.type = (uint8_t)message->type};
    uint64_t target_id = message->server_id;
    if (target_id == log->self) return; /* Drop the reply to this node's own vote request. */
    switch (message->type) {
    case RAFT_APPEND_ENTRIES: send_append(log, target_id, &message->append_entries); return;
    case RAFT_INSTALL_SNAPSHOT:
        myco__raft_snapshot_send(log, target_id, message->install_snapshot.last_index);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        msg.term = message->append_entries_result.term;
        msg.rejected_index = message->append_entries_result.rejected;
        msg.index = message->append_entries_result.last_log_index;
        break;
    case RAFT_REQUEST_VOTE:
        msg.term = message->request_vote.term;
        msg.index = message->request_vote.last_log_index;
        msg.index_term = message->request_vote.last_log_term;
        msg.disrupt_leader = message->request_vote.disrupt_leader;
        msg.pre_vote = message->request_vote.pre_vote;
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        msg.term = message->request_vote_result.term;
        msg.granted = message->request_vote_result.vote_granted;
        msg.pre_vote = message->request_vote_result.pre_vote;
        break;
    case RAFT_TIMEOUT_NOW:
        msg.term = message->timeout_now.term;
        msg.index = message->timeout_now.last_log_index;
        msg.index_term = message->timeout_now.last_log_term;
        break;
    }
    myco__raft_send(log, target_id, false, &msg);
}

/* ── Executing updates ── */

static void cache_entry(struct myco_raft_log *log, const struct raft_entry *entry)
{
    struct myco_slice body = myco_bytes(entry->buf.base, entry->buf.len);
    struct myco_buf config = {0};
    if (entry->type == RAFT_CHANGE) {
        myco__raft_change_from_libraft(&entry->buf, &config);
        body = myco_buf_as_slice(&config);
    }
    myco__raft_cache_append(&log->cache, entry->term, (uint8_t)entry->type, body);
    myco_buf_free(&config);
}

/* Caches new entries, which replace any existing entries from their index on. */
static void cache_entries(struct myco_raft_log *log, struct raft_update *update)
{
    uint64_t index = update->entries.index;
    myco__raft_cache_truncate_from(&log->cache, index);
    myco__raft_store_on_entries_changed(log, index);
    bool is_leader = raft_state(&log->raft) == RAFT_LEADER;
    for (unsigned i = 0; i < update->entries.n; i++) {
        const struct raft_entry *entry = &update->entries.batch[i];
        cache_entry(log, entry);
        if (is_leader && entry->type == RAFT_BARRIER && log->barrier_index == 0)
            log->barrier_index = index + i;
    }
    raft_free(update->entries.batch[0].batch);
}

static void reset_leader_state(struct myco_raft_log *log)
{
    log->barrier_index = 0;
    log->barrier_term = raft_current_term(&log->raft);
    log->is_leadership_established = false;
    log->promotion_candidate_id = 0;
    log->handover.to = 0;
    memset(log->snapshot.sent, 0, sizeof log->snapshot.sent);
    memset(log->notice.notified, 0, sizeof log->notice.notified);
}

static void apply_raft_update(struct myco_raft_log *log, struct raft_update *update)
{
    if (update->flags & (RAFT_UPDATE_CURRENT_TERM | RAFT_UPDATE_VOTED_FOR))
        myco__raft_start_vote_write(log);
    if (update->flags & RAFT_UPDATE_STATE) reset_leader_state(log);
    if (update->flags & RAFT_UPDATE_ENTRIES) cache_entries(log, update);
    if (update->flags & RAFT_UPDATE_SNAPSHOT) myco__raft_install_begin(log, update);
    if (log->failed != 0) return; /* Send nothing that may depend on data that was not stored. */
    if (update->flags & RAFT_UPDATE_MESSAGES)
        for (unsigned i = 0; i < update->messages.n; i++)
            send_message(log, &update->messages.batch[i]);
}

int myco__raft_step(struct myco_raft_log *log, struct raft_event *event)
{
    struct raft_update update = {0};
    uint64_t now_ms = myco__raft_now_ms(log);
    if (now_ms > log->now_ms) log->now_ms = now_ms;
    event->time = log->now_ms;
    event->capacity = 0;
    int code = raft_step(&log->raft, event, &update);
    if (code == 0) apply_raft_update(log, &update);
    return code;
}

int myco__raft_submit_entry(struct myco_raft_log *log, uint8_t type, struct raft_buffer *body)
{
    struct raft_entry entry = {.term = raft_current_term(&log->raft),
        .type = (enum raft_entry_type)type,
        .buf = *body,
        .batch = body->base};
    struct raft_event event = {.type = RAFT_SUBMIT, .submit = {.entries = &entry, .n = 1}};
    int raft_status = myco__raft_step(log, &event);
    if (raft_status != 0) raft_free(body->base);
    return raft_status;
}

/* ── Work after a step ── */

/* Reports the next committed configuration to libraft. Returns false if there is none. */
static bool report_committed_config(struct myco_raft_log *log)
{
    uint64_t commit_index = raft_commit_index(&log->raft);
    if (log->install.active) return false;
    while (log->config_scanned_index < commit_index) {
        const struct myco__raft_entry *entry =
            myco__raft_cache_at(&log->cache, log->config_scanned_index + 1);
        if (entry == NULL) return false;
        log->config_scanned_index++;
        if (entry->type != RAFT_CHANGE) continue;

        struct raft_event event = {
            .type = RAFT_CONFIGURATION, .configuration = {.index = log->config_scanned_index}};
        struct myco__raft_config config;
        int status = myco__raft_config_read(myco_bytes(entry->body, entry->body_size), &config);
        MYCO_ASSERT(status == 0); /* Entries were validated on arrival. */
        config.index = log->config_scanned_index;
        log->config = config;
        myco__raft_config_to_libraft(&config, &event.configuration.conf);
        myco__raft_fail_on_error(
            log, myco__raft_step(log, &event), "cannot apply the cluster configuration");
        return log->failed == 0;
    }
    return false;
}

/* Appends an empty entry, as a leader grants nothing until an entry of its term is committed. */
static void submit_barrier(struct myco_raft_log *log)
{
    if (raft_state(&log->raft) != RAFT_LEADER || log->barrier_index != 0) return;
    struct raft_buffer body = {.base = raft_calloc(1, 8), .len = 8};
    int code = myco__raft_submit_entry(log, RAFT_BARRIER, &body);
    myco__raft_fail_on_error(log, code, "cannot begin this node's term as Raft leader");
}

/* Returns whether libraft gets timeouts, as only a voter or the leader may. On other nodes, libraft
 * never advances the deadline, and a voter removed while offline would campaign forever. */
static bool runs_raft_timeouts(struct myco_raft_log *log)
{
    if (raft_state(&log->raft) == RAFT_LEADER) return true;
    return myco__tail_is_raft_server(log) && myco__raft_is_voter(log, log->self);
}

static void arm_timer(struct myco_raft_log *log)
{
    if (log->vote.is_writing && raft_state(&log->raft) != RAFT_LEADER) {
        myco_timer_stop(&log->timer); /* No election timeout until the vote is on disk. */
        return;
    }
    uint64_t due_ms = raft_timeout(&log->raft);
    uint64_t floor_ms = log->last_timeout_ms + (log->heartbeat_ms < 8 ? 2 : log->heartbeat_ms / 4);
    if (due_ms < floor_ms) due_ms = floor_ms;
    uint64_t non_voter_due_ms = myco__raft_now_ms(log) + NON_VOTER_TICK_MS;
    if (!runs_raft_timeouts(log) && due_ms < non_voter_due_ms) due_ms = non_voter_due_ms;
    if (log->is_slow_node && raft_state(&log->raft) == RAFT_FOLLOWER)
        due_ms += SLOW_CANDIDACY_DELAY_MS;
    if (due_ms < log->pause_grace_until_ms) due_ms = log->pause_grace_until_ms;
    log->timer_due_ms = due_ms;
    uint64_t due_ns = myco__raft_to_env_time_ns(log, due_ms);
    if (raft_state(&log->raft) == RAFT_LEADER)
        due_ns = myco_round_to_tick_ns(log->env, due_ns, log->heartbeat_ms);
    myco_timer_start_at(&log->timer, due_ns);
}

void myco__raft_after_step(struct myco_raft_log *log)
{
    if (log->failed == 0) submit_barrier(log);
    while (log->failed == 0 && report_committed_config(log)) continue;
    if (log->failed == 0) myco__raft_advance_membership_change(log);
    if (log->failed != 0) return;
    myco__raft_update_election_timeout(log);
    arm_timer(log);
    myco__raft_notify_commits(log);
    myco__raft_flush_log_to_disk(log);
    MYCO_METRIC_SET(log->env->metrics, RAFT_TERM, raft_current_term(&log->raft));
    MYCO_METRIC_SET(log->env->metrics, RAFT_COMMIT, raft_commit_index(&log->raft));
    myco__raft_schedule_callbacks(log);
}

/* ── Timeouts ── */

/* Makes the only voter begin a new term, so that no other server can have led that term. */
static int vote_for_self(struct myco_raft_log *log)
{
    struct raft_message message = {.type = RAFT_REQUEST_VOTE,
        .server_id = log->self,
        .server_address = log->address,
        .request_vote = {.version = 2,
            .term = raft_current_term(&log->raft) + 1,
            .candidate_id = log->self,
            .last_log_index = raft_last_index(&log->raft),
            .last_log_term = myco__raft_last_term(log),
            .disrupt_leader = true}};
    struct raft_event event = {.type = RAFT_RECEIVE, .receive = {.message = &message}};
    int code = myco__raft_step(log, &event);
    log->own_vote_term = raft_current_term(&log->raft);
    return code;
}

/* If this process was paused, delays the Raft timeout once, and returns true. Timers run before the
 * socket is read, so messages that arrived during the pause would otherwise be seen too late: a
 * follower would start an election, and a leader would step down. */
static bool extend_timeout_after_process_pause(struct myco_raft_log *log)
{
    uint64_t now_ms = myco__raft_now_ms(log);
    bool is_leader = raft_state(&log->raft) == RAFT_LEADER;
    uint64_t awake_ms = max_u64(log->last_timeout_ms, log->last_message_at_ms);
    bool woke_late = is_leader ? now_ms > awake_ms + log->heartbeat_ms + log->heartbeat_ms / 8
                               : now_ms > log->timer_due_ms + log->election_ms / 4;
    if (raft_state(&log->raft) == RAFT_CANDIDATE || !woke_late || log->pause_grace_until_ms != 0) {
        log->pause_grace_until_ms = 0;
        return false;
    }
    log->pause_grace_until_ms = log->timer_due_ms = now_ms + GRACE_AFTER_PROCESS_PAUSE_MS;
    myco_timer_start_at(&log->timer, myco__raft_to_env_time_ns(log, log->timer_due_ms));
    return true;
}

/* Handles a timeout on the leader. libraft would step down after one election timeout without a
 * quorum. With one of three voters starved, a 100 ms pause of the other follower triggers that, and
 * no lease is renewed until there is a new leader. Waiting longer is harmless: such a leader cannot
 * commit, and others may elect a new one.
 *
 * libraft also counts a follower as lost if it has not replied since the last timeout, even if it
 * was sent nothing, and then sends it entries only with heartbeats. A dead server adds timeouts
 * between a live one's heartbeats, so here a reply counts until the next is overdue. */
static int handle_timeout_as_leader(struct myco_raft_log *log, struct raft_event *event)
{
    struct raft *raft = &log->raft;
    raft_time last_ms = raft->election_timer_start, valid_ms = log->heartbeat_ms * 3 / 2;
    raft_time now_ms = myco__raft_now_ms(log), since_ms = now_ms > valid_ms ? now_ms - valid_ms : 0;
    if (since_ms < last_ms) raft->election_timer_start = since_ms;
    raft_set_election_timeout(raft, ELECTION_TIMEOUTS_WITHOUT_QUORUM * log->election_ms);
    int code = myco__raft_step(log, event);
    if (raft->election_timer_start < last_ms) raft->election_timer_start = last_ms;
    raft_set_election_timeout(raft, log->election_ms); /* libraft re-randomizes it for followers. */
    return code;
}

void myco_raft_log_set_slow(struct myco_raft_log *log, bool slow)
{
    log->is_slow_node = slow;
}

static void on_timeout(void *data)
{
    struct myco_raft_log *log = data;
    struct raft *raft = &log->raft;
    if (extend_timeout_after_process_pause(log)) return;
    struct raft_event event = {.type = RAFT_TIMEOUT};
    int code;
    if (!runs_raft_timeouts(log)) {
        code = 0;
    } else if (raft_state(raft) == RAFT_FOLLOWER && myco__raft_is_only_voter(log) &&
               log->own_vote_term != raft_current_term(raft)) {
        code = vote_for_self(log); /* The only voter: it leads from the next timeout on. */
    } else {
        if (raft_state(raft) == RAFT_CANDIDATE) { /* Restart the election with a pre-vote. */
            raft->candidate_state.disrupt_leader = false;
            raft->candidate_state.in_pre_vote = raft->pre_vote;
        }
        /* A leadership transfer uses the normal timeout, as it blocks submits until it ends. */
        bool is_leader = raft_state(raft) == RAFT_LEADER && raft_transferee(raft) == 0;
        code = is_leader ? handle_timeout_as_leader(log, &event) : myco__raft_step(log, &event);
        log->last_timeout_ms = log->now_ms;
    }
    myco__raft_fail_on_error(log, code, "cannot process a Raft timeout");
    myco__raft_after_step(log);
}

/* ── Startup ── */

static void init_raft(struct myco_raft_log *log)
{
    struct raft *raft = &log->raft;
    myco__raft_format_address(log->self, log->address);
    memset(raft, 0, sizeof *raft);
    int code = raft_init(raft, NULL, NULL, log->self, log->address);
    MYCO_ASSERT(code == 0); /* Without I/O and state machine backends, it only allocates. */
    log->is_raft_initialized = true;
    raft->tracer = NULL; /* Otherwise every message is formatted and discarded. */
    raft_seed(raft, (unsigned)myco_random_u64(log->env));
    raft_set_election_timeout(raft, log->election_ms);
    /* Give libraft a shorter interval than the real one, so that arm_timer() can send heartbeats
     * early, together with other timers, even if the previous ones were late. */
    raft_set_heartbeat_timeout(raft, log->heartbeat_ms - log->heartbeat_ms / 5);
    raft_set_install_snapshot_timeout(raft, 10000);
    raft_set_max_inflight_entries(raft, MYCO_LIMIT(RAFT_UNACKED_ENTRIES));
    raft_set_pre_vote(raft, true);
}

/* Converts the cached entries for libraft's START event. libraft reads the result and `*batch`, and
 * frees both if that event fails. */
static struct raft_entry *build_start_entries(struct myco_raft_log *log, void **batch)
{
    size_t count = log->cache.count;
    struct raft_entry *entries = raft_calloc(count, sizeof *entries);
    *batch = raft_malloc(1);
    for (size_t i = 0; i < count; i++) {
        const struct myco__raft_entry *source = &log->cache.items[i];
        entries[i] = (struct raft_entry){.term = source->term,
            .type = (enum raft_entry_type)source->type,
            .buf = {.base = source->body, .len = source->body_size},
            .batch = *batch};
        if (source->type == RAFT_CHANGE)
            myco__raft_change_to_libraft(
                myco_bytes(source->body, source->body_size), &entries[i].buf);
    }
    return entries;
}

static int start_libraft_with_cached_entries(struct myco_raft_log *log, struct raft_event *event)
{
    void *batch = NULL;
    struct raft_entry *entries = log->cache.count > 0 ? build_start_entries(log, &batch) : NULL;
    event->start.entries = entries;
    event->start.n_entries = (unsigned)log->cache.count;
    int code = myco__raft_step(log, event);
    if (code != 0 || entries == NULL) return code;
    for (unsigned i = 0; i < event->start.n_entries; i++)
        if (entries[i].type == RAFT_CHANGE) raft_free(entries[i].buf.base);
    raft_free(entries);
    raft_free(batch);
    return 0;
}

/* Gets the newest configuration, committed or not, which is the one that libraft will use. */
static void get_newest_config(const struct myco_raft_log *log, struct myco__raft_config *config)
{
    *config = log->config;
    for (size_t i = log->cache.count; i-- > 0;) {
        const struct myco__raft_entry *entry = &log->cache.items[i];
        uint64_t index = log->cache.first + i;
        if (entry->type != RAFT_CHANGE || index <= log->config.index) continue;
        /* The entry was validated when it was received or loaded. */
        (void)myco__raft_config_read(myco_bytes(entry->body, entry->body_size), config);
        return;
    }
}

int myco__raft_begin_term_if_only_voter(struct myco_raft_log *log)
{
    struct myco__raft_config config;
    get_newest_config(log, &config);
    if (myco__raft_config_role(&config, log->self) != MYCO_ROLE_VOTER ||
        myco__raft_config_voter_count(&config) != 1)
        return 0;
    int status = myco__raft_store_vote(log, log->store.saved.term + 1, log->self);
    if (status == 0) log->own_vote_term = log->store.saved.term;
    return status;
}

int myco__raft_start(struct myco_raft_log *log, struct myco_err *err)
{
    init_raft(log);
    myco_timer_init(&log->timer, log->env, on_timeout, log);
    myco__raft_log_writer_init(log);
    myco__raft_fast_election_init(log);
    myco__raft_commit_notice_init(log);

    struct raft_snapshot_metadata metadata = {.index = log->snapshot.index,
        .term = log->snapshot.term,
        .configuration_index = log->config.index};
    struct raft_event event = {.type = RAFT_START,
        .start = {.term = log->store.saved.term,
            .voted_for = log->store.saved.vote,
            .start_index = log->cache.first}};
    if (log->snapshot.index > 0) {
        myco__raft_config_to_libraft(&log->config, &metadata.configuration);
        event.start.metadata = &metadata;
    }
    log->config_scanned_index = log->applied = log->snapshot.index;
    int code = start_libraft_with_cached_entries(log, &event);
    if (code != 0)
        return myco_err(
            err, myco__raft_translate_error(code), "cannot start libraft: %s", raft_strerror(code));
    myco__raft_after_step(log);
    if (log->failed != 0) return myco_err(err, log->failed, "%s", log->failure_text);
    return 0;
}
