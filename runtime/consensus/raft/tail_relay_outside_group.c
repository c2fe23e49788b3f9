/* Relays applied Raft entries to nodes that subscribe from outside the Raft group (raft/tail.c).
 *
 * Subscribers form a tree, of three or four levels for 2,000 nodes. The leader accepts the fewest
 * subscribers, other Raft servers more, and subscribers the most. A full node rejects a new one
 * with a list of its own subscribers to try. Entries are forwarded in the same loop iteration, with
 * the age of the last leader contact. When idle, the Raft servers send a keep-alive once a
 * second. */
#include "base/internal_limits.h"
#include "consensus/raft/internal.h"

#define LEADER_TAIL_FOLLOWERS_MAX 4
#define RAFT_SERVER_FOLLOWERS_MAX 16
#define KEEP_ALIVE_MS             1000
#define CONTACT_MARGIN_MS         100
#define SNAPSHOT_RETAIN_MS        2000 /* How long a snapshot is kept after its last chunk request. */

/* Returns whether this node follows the leader through Raft, and not through a neighbour. */
static bool has_direct_leader_contact(const struct myco_raft_log *log)
{
    return myco__tail_is_raft_server(log) && myco__tail_has_leader_contact(log) &&
           !(myco__tail_is_blocked_by_disk(log) && myco__tail_has_upstream(log));
}

/* A stalled node still relays the entries that it can apply, and changes of the leader. It may get
 * no further entry, so it accepts no subscription and sends no keep-alive. */
static bool is_stalled(const struct myco_raft_log *log)
{
    return myco__tail_is_blocked_by_disk(log) && !myco__tail_has_upstream(log);
}

uint8_t myco__tail_hops_to_leader(const struct myco_raft_log *log)
{
    if (log->failed != 0) return MYCO__TAIL_HOPS_DISCONNECTED;
    if (myco_raft_log_is_leader(log)) return 0;
    if (has_direct_leader_contact(log)) return 1;
    return myco__tail_has_upstream(log) ? log->tail.leader_hops : MYCO__TAIL_HOPS_DISCONNECTED;
}

static unsigned followers_max(const struct myco_raft_log *log)
{
    if (myco_raft_log_is_leader(log)) return LEADER_TAIL_FOLLOWERS_MAX;
    return myco__tail_is_raft_server(log) ? RAFT_SERVER_FOLLOWERS_MAX : MYCO__TAIL_FOLLOWERS_MAX;
}

/* Returns an applied entry, received by Raft or by relay, or NULL if it is no longer cached. */
static const struct myco__raft_entry *entry_at(const struct myco_raft_log *log, uint64_t index)
{
    if (index > log->applied) return NULL;
    const struct myco__raft_entry *entry =
        index <= log->config_scanned_index ? myco__raft_cache_at(&log->cache, index) : NULL;
    return entry != NULL ? entry : myco__raft_cache_at(&log->tail.cache, index);
}

/* Returns the term of the applied entry at `index`, or 0 if it is no longer known. */
static uint64_t term_at(const struct myco_raft_log *log, uint64_t index)
{
    const struct myco__raft_entry *entry = entry_at(log, index);
    if (entry != NULL) return entry->term;
    if (index == log->applied) return log->applied_term;
    if (index == log->tail.base_index) return log->tail.base_term;
    return index == log->snapshot.index && index <= log->applied ? log->snapshot.term : 0;
}

static void fill_tail_header(struct myco_raft_log *log, struct myco__tail_message *msg)
{
    uint64_t now_ms = myco__raft_now_ms(log);
    msg->leader_hops = myco__tail_hops_to_leader(log);
    msg->leader = myco_raft_log_leader(log);
    msg->applied = log->applied;
    bool has_direct_contact = msg->leader_hops == 0 || has_direct_leader_contact(log);
    uint64_t leader_contact_ms =
        has_direct_contact ? log->leader_contact_ms : log->tail.leader_contact_ms;
    msg->term = has_direct_contact ? myco_raft_log_term(log) : log->tail.term;
    if (has_direct_contact)
        log->tail.announced_contact_ms = msg->leader_hops ? leader_contact_ms : now_ms;
    if (msg->leader_hops != 0)
        msg->age_ms = (uint32_t)(now_ms > leader_contact_ms ? now_ms - leader_contact_ms : 0);
}

/* Prepares a snapshot that is newer than the follower's last entry, or reuses the previous one. */
static bool make_snapshot(struct myco_raft_log *log, uint64_t follower_index)
{
    struct myco__log_tailing_state *tail = &log->tail;
    bool usable =
        tail->outgoing.bytes.size > 0 && tail->outgoing.index > follower_index &&
        (tail->outgoing.index == log->applied || entry_at(log, tail->outgoing.index + 1) != NULL);
    if (usable) return true;
    /* A configuration is known before it is applied. The push after that apply tries again. */
    const struct myco__raft_config *config = myco__tailed_raft_config(log);
    if (config->index > log->applied) return false;
    myco_buf_free(&tail->outgoing.bytes);
    tail->outgoing.index = log->applied;
    myco__raft_snapshot_encode_state(
        log, log->applied, log->applied_term, config, &tail->outgoing.bytes);
    if (tail->outgoing.bytes.failed) myco_buf_free(&tail->outgoing.bytes);
    return tail->outgoing.bytes.size > 0;
}

static void send_chunk(struct myco_raft_log *log, uint64_t to, uint64_t offset)
{
    struct myco__log_tailing_state *tail = &log->tail;
    size_t bytes_left = tail->outgoing.bytes.size - (size_t)offset;
    struct myco__tail_message msg = {.kind = MYCO__TAIL_SNAPSHOT,
        .index = tail->outgoing.index,
        .size = tail->outgoing.bytes.size,
        .offset = offset,
        .chunk = myco_bytes(tail->outgoing.bytes.data + offset,
            bytes_left < MYCO__TAIL_CHUNK_SIZE ? bytes_left : MYCO__TAIL_CHUNK_SIZE)};
    fill_tail_header(log, &msg);
    tail->outgoing.used_ms = myco__raft_now_ms(log);
    myco__tail_send(log, to, &msg);
}

static void begin_snapshot(
    struct myco_raft_log *log, struct myco__tail_follower *follower, uint64_t follower_index)
{
    if (log->applied == 0 || !make_snapshot(log, follower_index)) return;
    if (log->tail.outgoing.bytes.size > MYCO__TAIL_SNAPSHOT_SIZE_MAX) {
        MYCO_ERROR(log->env->log, "consensus",
            "the cluster state is too large to send to nodes outside the consensus group",
            "size=%zu max=%u", log->tail.outgoing.bytes.size, MYCO__TAIL_SNAPSHOT_SIZE_MAX);
        return;
    }
    follower->next_index = UINT64_MAX; /* Send no entries until it subscribes again. */
    send_chunk(log, follower->id, 0);
}

static struct myco__tail_follower *find_follower(struct myco_raft_log *log, uint64_t id)
{
    for (unsigned i = 0; i < log->tail.follower_count; i++)
        if (log->tail.followers[i].id == id) return &log->tail.followers[i];
    return NULL;
}

void myco__tail_on_next_chunk(
    struct myco_raft_log *log, uint64_t from, const struct myco__tail_message *msg)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__tail_follower *follower = find_follower(log, from);
    if (follower == NULL) return;
    if (tail->outgoing.bytes.size == 0 || tail->outgoing.index != msg->index)
        begin_snapshot(log, follower, 0); /* The requested snapshot is gone, so send a new one. */
    else if (msg->offset < tail->outgoing.bytes.size)
        send_chunk(log, from, msg->offset);
}

static void add_entries_to_tail_message(struct myco_raft_log *log, struct myco__tail_message *msg)
{
    size_t body_bytes = 0;
    while (msg->entry_count < MYCO__TAIL_ENTRIES_PER_MESSAGE_MAX) {
        const struct myco__raft_entry *entry = entry_at(log, msg->index + 1 + msg->entry_count);
        if (entry == NULL) return;
        if (body_bytes > 0 && MYCO_OVER_LIMIT(RAFT_MESSAGE_BYTES, body_bytes + entry->body_size))
            return;
        body_bytes += entry->body_size;
        msg->entries[msg->entry_count++] = (struct myco__raft_entry_view){.term = entry->term,
            .type = entry->type,
            .body = myco_bytes(entry->body, entry->body_size)};
    }
}

/* Sends one message of entries. The follower requests the rest after it has received this one. */
static void send_entries(struct myco_raft_log *log, struct myco__tail_follower *follower)
{
    struct myco__raft_entry_view entries[MYCO__TAIL_ENTRIES_PER_MESSAGE_MAX];
    struct myco__tail_message msg = {.kind = MYCO__TAIL_ENTRIES, .entries = entries};
    if (follower->next_index == UINT64_MAX) return;
    msg.index = follower->next_index - 1;
    msg.index_term = msg.index == 0 ? 0 : term_at(log, msg.index);
    bool is_follower_ahead = msg.index > log->applied;
    if (!is_follower_ahead && msg.index > 0 && msg.index_term == 0) {
        begin_snapshot(log, follower, msg.index);
        return;
    }
    fill_tail_header(log, &msg);
    if (is_follower_ahead) { /* Send a keep-alive at an index that both nodes have. */
        msg.index = log->applied;
        msg.index_term = log->applied_term;
    } else {
        add_entries_to_tail_message(log, &msg);
        if (msg.index < log->applied && msg.entry_count == 0) {
            begin_snapshot(log, follower, msg.index);
            return;
        }
        follower->next_index += msg.entry_count;
    }
    myco__tail_send(log, follower->id, &msg);
}

static void reject_subscriber(struct myco_raft_log *log, uint64_t to)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__tail_message msg = {.kind = MYCO__TAIL_REJECTED};
    unsigned count = tail->follower_count;
    uint64_t start_index = count > 0 ? myco_random_below(log->env, count) : 0;
    for (unsigned i = 0; i < count && msg.hint_count < MYCO__TAIL_HINTS_MAX; i++)
        msg.upstream_hints[msg.hint_count++] = tail->followers[(start_index + i) % count].id;
    myco__tail_send(log, to, &msg);
}

/* Returns true if relaying the log to the subscriber cannot create a cycle: this node is at most
 * two hops from the leader, or has more recent news of the leader than the subscriber does.
 * CONTACT_MARGIN_MS allows for transit time, which makes news look more recent than it is. */
static bool is_outside_subtree(struct myco_raft_log *log, uint32_t subscriber_age_ms)
{
    struct myco__tail_message head = {0};
    fill_tail_header(log, &head);
    return head.leader_hops <= 2 || (uint64_t)head.age_ms + CONTACT_MARGIN_MS <= subscriber_age_ms;
}

static bool can_accept_subscriber(
    struct myco_raft_log *log, uint64_t from, const struct myco__tail_message *msg)
{
    uint8_t distance = myco__tail_hops_to_leader(log);
    if (distance >= MYCO__TAIL_LEADER_HOPS_MAX || is_stalled(log)) return false;
    if (find_follower(log, from) == NULL && !is_outside_subtree(log, msg->age_ms)) return false;
    if (from == log->tail.upstream_id) return false;
    uint64_t term = msg->index <= log->applied ? term_at(log, msg->index) : 0;
    if (term == 0 || term == msg->index_term) return true;
    MYCO_ERROR(log->env->log, "consensus",
        "cannot replicate the consensus log to a node whose own log has different entries at the "
        "same positions",
        "node=%016llx index=%llu", (unsigned long long)from, (unsigned long long)msg->index);
    return true; /* The subscriber will see the conflicting term, and stop. */
}

void myco__tail_on_subscribe_request(
    struct myco_raft_log *log, uint64_t from, const struct myco__tail_message *msg)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__tail_follower *follower = find_follower(log, from);
    if (!can_accept_subscriber(log, from, msg) ||
        (follower == NULL && tail->follower_count >= followers_max(log))) {
        myco__tail_remove_follower(log, from);
        reject_subscriber(log, from);
        return;
    }
    if (follower == NULL) {
        follower = &tail->followers[tail->follower_count++];
        follower->id = from;
    }
    follower->next_index = msg->index + 1;
    send_entries(log, follower);
}

void myco__tail_remove_follower(struct myco_raft_log *log, uint64_t id)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__tail_follower *follower = find_follower(log, id);
    if (follower != NULL) *follower = tail->followers[--tail->follower_count];
}

void myco__tail_push_to_followers(struct myco_raft_log *log)
{
    struct myco__log_tailing_state *tail = &log->tail;
    tail->is_push_due = false;
    tail->last_push_ms = myco__raft_now_ms(log);
    if (myco__tail_hops_to_leader(log) == MYCO__TAIL_HOPS_DISCONNECTED)
        return; /* Let them time out. */
    for (unsigned i = 0; i < tail->follower_count; i++) send_entries(log, &tail->followers[i]);
}

void myco__tail_server_tick(struct myco_raft_log *log, uint64_t now_ms)
{
    struct myco__log_tailing_state *tail = &log->tail;
    if (tail->outgoing.bytes.size > 0 && now_ms >= tail->outgoing.used_ms + SNAPSHOT_RETAIN_MS)
        myco_buf_free(&tail->outgoing.bytes);
    bool is_raft_server = myco__tail_hops_to_leader(log) <= 1;
    if (is_raft_server && !is_stalled(log) && tail->follower_count > 0 &&
        now_ms + 10 >= tail->last_push_ms + KEEP_ALIVE_MS)
        myco__tail_push_to_followers(log);
}
