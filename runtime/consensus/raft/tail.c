/* Tailing: a node outside the Raft group receives the committed log from a neighbour, its upstream.
 *
 *     leader ── group (at most 7) ── tailer ── tailer ── …      each has a bounded fan-out
 *
 *   follower                        upstream
 *     subscribe after entry 41 →      accepts, or rejects and lists its own followers
 *     ←  entries 42 …                 immediately, then after each apply, or else once a second
 *     ←  snapshot chunk               if entry 42 is no longer cached
 *     next chunk               →
 *
 * An upstream sends only what it has applied, so all entries are committed. Raft and tailing share
 * one applied index, and an entry that arrives twice is skipped. So a node that joins the group
 * continues where its tail ended, and a node that was removed from the group tails from there.
 *
 * To prevent cycles, each message carries the sender's distance to the leader, and how long ago a
 * Raft server last heard from the leader. A node accepts a subscriber only if its own leader
 * contact is more recent, which is never true in the subscriber's subtree. If a cycle forms anyway,
 * the age grows, and its nodes look for another upstream after UPSTREAM_STALE_MS.
 *
 * A tailing node stores only the marker file "tail", which records that it is in a cluster, and the
 * Raft group. The file stops tailing nodes from bootstrapping a new cluster if they start while the
 * group is unreachable. After a restart, the node receives the state as a snapshot. */
#include "consensus/raft/internal.h"

#include <stdio.h>

#include "base/backoff.h"
#include "base/numbers.h"

#define LEADER_CONTACT_VALID_MS       1000 /* How long a message proves contact with the leader. */
#define UPSTREAM_STALE_MS             3500 /* Without leader news for this long, drop the log source. */
#define REPLY_TIMEOUT_MS              500 /* For the first response, and for each snapshot chunk. */
#define TICK_MS                       500 /* Timer interval unless looking for a node to relay the log. */
#define SUBSCRIBE_RETRY_MS            20 /* The initial delay between subscription attempts. */
#define RETRY_MS_MAX                  1000
#define REDIRECTS_MAX                 16 /* Consecutive redirects that are followed immediately. */
#define ATTEMPTS_BEFORE_NON_NEIGHBOUR 24 /* Failed attempts before subscribing through a relay. */
#define TAIL_MARKER_FILE_NAME         "tail"

/* ── Status ── */

static uint64_t reply_timeout_ms(const struct myco_raft_log *log)
{
    return REPLY_TIMEOUT_MS + 2 * (uint64_t)log->env->latency.rtt_ms;
}

bool myco__tail_is_enabled(const struct myco_raft_log *log)
{
    return log->events.send_tail != NULL;
}

static uint64_t raft_config_index(const struct myco_raft_log *log)
{
    uint64_t pending_index = log->raft.configuration_uncommitted_index;
    return pending_index != 0 ? pending_index : log->raft.configuration_committed_index;
}

const struct myco__raft_config *myco__tailed_raft_config(const struct myco_raft_log *log)
{
    return log->tail.config.index > log->config.index ? &log->tail.config : &log->config;
}

bool myco__tail_is_raft_server(const struct myco_raft_log *log)
{
    if (log->tail.config.index > raft_config_index(log))
        return myco__raft_config_role(&log->tail.config, log->self) != MYCO_ROLE_NONE;
    return myco__raft_find_server(log, log->self) != NULL;
}

size_t myco_raft_log_server_ids(const struct myco_raft_log *log, uint64_t *ids, size_t max)
{
    struct myco_raft_server servers[MYCO__RAFT_SERVERS_MAX];
    size_t server_count = myco_raft_log_latest_servers(log, servers, MYCO__RAFT_SERVERS_MAX);
    if (server_count > max) server_count = max;
    for (size_t i = 0; i < server_count; i++) ids[i] = servers[i].id;
    return server_count;
}

size_t myco_raft_log_latest_servers(
    const struct myco_raft_log *log, struct myco_raft_server *servers, size_t max)
{
    struct myco__raft_config config = log->tail.config;
    if (config.index <= raft_config_index(log))
        myco__raft_config_from_libraft(&config, &log->raft.configuration, raft_config_index(log));
    size_t count = config.server_count < max ? config.server_count : max;
    memcpy(servers, config.servers, count * sizeof *servers);
    return count;
}

bool myco__tail_has_leader_contact(const struct myco_raft_log *log)
{
    struct raft *raft = (struct raft *)&log->raft; /* Only read, so dropping const is safe. */
    if (raft_state(raft) == RAFT_LEADER) return true;
    return log->leader_contact_ms != 0 && log->leader_term == raft_current_term(raft) &&
           myco__raft_now_ms(log) < log->leader_contact_ms + LEADER_CONTACT_VALID_MS;
}

bool myco__tail_has_upstream(const struct myco_raft_log *log)
{
    const struct myco__log_tailing_state *tail = &log->tail;
    return tail->upstream_id != 0 && tail->is_subscription_accepted &&
           myco__raft_now_ms(log) < tail->leader_contact_ms + UPSTREAM_STALE_MS;
}

bool myco__tail_is_blocked_by_disk(const struct myco_raft_log *log)
{
    return (log->env->is_sync_overdue || log->store.temporary_error) &&
           !myco_raft_log_is_leader(log);
}

/* Returns whether to fetch the log from a neighbour. Raft servers first wait for the leader. */
static bool needs_upstream(const struct myco_raft_log *log)
{
    if (log->failed != 0 || !myco__tail_is_enabled(log) || log->tail.is_paused) return false;
    if (!myco__tail_is_raft_server(log))
        return !myco_raft_log_is_empty(log) || log->tail.gossip_leader_id != 0;
    /* A follower that cannot store entries gets none from the leader, so it needs a neighbour. */
    bool cannot_store =
        (log->env->is_disk_hung || log->store.temporary_error) && !myco_raft_log_is_leader(log);
    if (myco__tail_has_leader_contact(log))
        return cannot_store || log->config_scanned_index < log->applied;
    uint64_t last_contact_ms = max_u64(log->leader_contact_ms, log->tail.started_ms);
    return myco__raft_now_ms(log) >= last_contact_ms + LEADER_CONTACT_VALID_MS;
}

/* ── The file "tail", which records that a node outside the Raft group is in a cluster ── */

static void tail_marker_path(const struct myco_raft_log *log, char path[MYCO__RAFT_PATH_MAX])
{
    snprintf(path, MYCO__RAFT_PATH_MAX, "%s/%s", log->dir, TAIL_MARKER_FILE_NAME);
}

static int write_tail_marker_file(struct myco_raft_log *log, uint64_t index, uint64_t term)
{
    struct myco__raft_snapshot marker = {.index = index, .term = term, .config = log->tail.config};
    struct myco_buf bytes = {0};
    char path[MYCO__RAFT_PATH_MAX];
    if (!myco_raft_log_is_empty(log)) return 0; /* The cluster membership is already on disk. */
    tail_marker_path(log, path);
    myco__raft_snapshot_write(&bytes, &marker);
    int status = bytes.failed
                     ? MYCO_ENOMEM
                     : log->disk->ops->put_blocking(log->disk, path, myco_buf_as_slice(&bytes), 0);
    myco_buf_free(&bytes);
    log->tail.has_tail_file = myco__raft_check_write(log, status, "record the cluster membership");
    log->tail.is_paused = status != 0;
    return status;
}

/* A snapshot that could not be recorded was dropped, and is now fetched again. */
void myco__tail_resume(struct myco_raft_log *log)
{
    if (!log->tail.is_paused) return;
    log->tail.is_paused = false;
    /* A failure pauses the tail again. */
    if (log->applied > 0) (void)write_tail_marker_file(log, log->applied, log->applied_term);
    myco__raft_schedule_callbacks(log);
}

static int read_tail_marker_file(struct myco_raft_log *log, struct myco_err *err)
{
    struct myco__raft_snapshot marker;
    struct myco_buf bytes = {0};
    struct myco_file *file = NULL;
    char path[MYCO__RAFT_PATH_MAX];
    tail_marker_path(log, path);
    int status = myco__raft_read_file(log, path, 0, &file, &bytes, err);
    if (file != NULL) log->disk->ops->close(file);
    /* A corrupt file still proves the membership, and a neighbour sends the configuration. */
    if (status == 0 && myco__raft_snapshot_read(myco_buf_as_slice(&bytes), &marker) == 0)
        log->tail.config = marker.config;
    myco_buf_free(&bytes);
    log->tail.has_tail_file = status == 0;
    if (status != MYCO_ENOTFOUND) return status;
    if (err != NULL) *err = (struct myco_err){0};
    return 0;
}

/* ── Finding an upstream ── */

void myco__tail_send(struct myco_raft_log *log, uint64_t to, const struct myco__tail_message *msg)
{
    struct myco_buf payload = {0};
    myco__tail_message_write(&payload, msg);
    if (payload.failed)
        myco_buf_free(&payload); /* Treat it as lost in the network. */
    else
        log->events.send_tail(to, msg->kind == MYCO__TAIL_SNAPSHOT, &payload, log->events.data);
}

static bool has_unapplied_entries(const struct myco_raft_log *log)
{
    const struct myco__raft_cache *cache = &log->tail.cache;
    return cache->count > 0 && cache->first <= log->applied + 1 &&
           myco__raft_cache_last(cache) > log->applied;
}

static uint64_t last_received_index(const struct myco_raft_log *log)
{
    return has_unapplied_entries(log) ? myco__raft_cache_last(&log->tail.cache) : log->applied;
}

static uint64_t term_at(const struct myco_raft_log *log, uint64_t index)
{
    const struct myco__raft_entry *entry = myco__raft_cache_at(&log->tail.cache, index);
    if (entry != NULL) return entry->term;
    return index == log->applied ? log->applied_term : 0;
}

/* Returns the time since the last known contact with the leader, direct or via the upstream. If the
 * disk blocks this node, only the contact that its subtree knows counts, so that others accept it. */
static uint32_t leader_contact_age_ms(const struct myco_raft_log *log)
{
    uint64_t direct_ms = myco__tail_is_blocked_by_disk(log) ? log->tail.announced_contact_ms
                                                            : log->leader_contact_ms;
    uint64_t contact_ms = max_u64(log->tail.leader_contact_ms, direct_ms);
    uint64_t age_ms = saturating_sub(myco__raft_now_ms(log), contact_ms);
    return contact_ms == 0 || age_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)age_ms;
}

static void subscribe_to(struct myco_raft_log *log, uint64_t node)
{
    struct myco__log_tailing_state *tail = &log->tail;
    uint64_t index = last_received_index(log);
    struct myco__tail_message msg = {.kind = MYCO__TAIL_SUBSCRIBE,
        .index = index,
        .index_term = term_at(log, index),
        .age_ms = leader_contact_age_ms(log)};
    if (tail->upstream_id != node) tail->is_subscription_accepted = false;
    tail->upstream_id = node;
    tail->awaiting_reply = true;
    tail->last_request_sent_ms = myco__raft_now_ms(log);
    myco__tail_send(log, node, &msg);
}

static uint64_t next_hop(const struct myco_raft_log *log, uint64_t node)
{
    return log->events.next_hop != NULL ? log->events.next_hop(node, log->events.data) : node;
}

/* Returns whether `node` is a neighbour or, unless `only_neighbours`, reachable through a relay. */
static bool can_subscribe_to(const struct myco_raft_log *log, uint64_t node, bool only_neighbours)
{
    uint64_t next_hop_id = node != 0 && node != log->self ? next_hop(log, node) : 0;
    return next_hop_id == node ? node != 0 : next_hop_id != 0 && !only_neighbours;
}

static uint64_t pop_random_upstream(struct myco_raft_log *log)
{
    struct myco__log_tailing_state *tail = &log->tail;
    while (tail->upstream_hint_count > 0) {
        unsigned position = (unsigned)myco_random_below(log->env, tail->upstream_hint_count);
        uint64_t id = tail->upstream_hints[position];
        tail->upstream_hints[position] = tail->upstream_hints[--tail->upstream_hint_count];
        if (can_subscribe_to(log, id, true)) return id;
    }
    return 0;
}

static uint64_t random_neighbour(struct myco_raft_log *log)
{
    uint32_t cursor = 0, count = 0;
    uint64_t id;
    if (log->events.next_peer == NULL) return 0;
    while (log->events.next_peer(&cursor, &id, log->events.data)) count++;
    if (count == 0) return 0;
    uint64_t index = myco_random_below(log->env, count);
    cursor = 0;
    while (log->events.next_peer(&cursor, &id, log->events.data) && index > 0) index--;
    return id;
}

/* Picks a random Raft server to get the log from, and returns the next hop to it, or 0 if there is
 * no route. After ATTEMPTS_BEFORE_NON_NEIGHBOUR failed attempts, returns the server itself. */
static uint64_t next_hop_to_raft_server(struct myco_raft_log *log)
{
    const struct myco__raft_config *config = myco__tailed_raft_config(log);
    uint64_t node = log->tail.gossip_leader_id;
    if (config->server_count != 0)
        node = config->servers[myco_random_below(log->env, config->server_count)].id;
    if (node == 0 || node == log->self) return 0;
    return log->tail.attempt_count < ATTEMPTS_BEFORE_NON_NEIGHBOUR ? next_hop(log, node) : node;
}

static void try_next_upstream(struct myco_raft_log *log)
{
    struct myco__log_tailing_state *tail = &log->tail;
    uint64_t node = pop_random_upstream(log);
    tail->upstream_id = 0;
    tail->awaiting_reply = false;
    tail->attempt_count++;
    if (node == 0 && tail->attempt_count % 2 != 0) node = next_hop_to_raft_server(log);
    if (node == 0) node = random_neighbour(log); /* The next hop may be full or disconnected. */
    if (can_subscribe_to(log, node, false)) subscribe_to(log, node);
}

static uint64_t retry_delay_ms(struct myco_raft_log *log)
{
    uint64_t delay_ms = myco_backoff(SUBSCRIBE_RETRY_MS, RETRY_MS_MAX, log->tail.attempt_count / 4);
    return delay_ms / 2 + myco_random_below(log->env, delay_ms);
}

static void unsubscribe(struct myco_raft_log *log)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__tail_message msg = {.kind = MYCO__TAIL_STOP};
    if (tail->upstream_id != 0) myco__tail_send(log, tail->upstream_id, &msg);
    tail->upstream_id = 0;
    tail->awaiting_reply = false;
    tail->attempt_count = 0;
    tail->leader_hops = MYCO__TAIL_HOPS_DISCONNECTED;
    tail->snapshot.index = 0;
    tail->snapshot.complete = false;
    myco_buf_free(&tail->snapshot.bytes);
    myco__raft_cache_reset(&tail->cache, log->applied + 1);
}

static void on_tick(void *data)
{
    struct myco_raft_log *log = data;
    struct myco__log_tailing_state *tail = &log->tail;
    uint64_t now_ms = myco__raft_now_ms(log), next_ms = TICK_MS;
    if (log->failed != 0) return;
    if (!needs_upstream(log)) {
        if (tail->upstream_id != 0) unsubscribe(log);
    } else if (myco__tail_has_upstream(log)) {
        if (tail->awaiting_reply && now_ms >= tail->last_request_sent_ms + reply_timeout_ms(log))
            subscribe_to(log, tail->upstream_id);
    } else if (tail->upstream_id != 0 && tail->awaiting_reply &&
               now_ms < tail->last_request_sent_ms + reply_timeout_ms(log)) {
        next_ms = tail->last_request_sent_ms + reply_timeout_ms(log) - now_ms;
    } else {
        try_next_upstream(log);
        next_ms = tail->upstream_id != 0 ? reply_timeout_ms(log) : retry_delay_ms(log);
    }
    myco__tail_server_tick(log, now_ms);
    if (myco__tail_is_raft_server(log) && tail->cache.count > 0 && tail->upstream_id == 0)
        myco__raft_cache_reset(&tail->cache, log->applied + 1);
    myco_timer_start(&tail->timer, next_ms, 0);
    myco__raft_schedule_callbacks(log); /* The known leader may have changed. */
}

void myco__tail_set_idle_sleep_ms(struct myco_raft_log *log, unsigned ms)
{
    if (myco_timer_active(&log->tail.timer)) myco_timer_start(&log->tail.timer, ms + TICK_MS, 0);
}

void myco_raft_log_tail_set_leader_hint(struct myco_raft_log *log, uint64_t leader)
{
    struct myco__log_tailing_state *tail = &log->tail;
    if (log->failed != 0 || !myco__tail_is_enabled(log) || leader == 0) return;
    bool is_new_hint = tail->gossip_leader_id != leader;
    tail->gossip_leader_id = leader;
    if (!is_new_hint || tail->upstream_id != 0 || !needs_upstream(log)) return;
    tail->attempt_count = 0;
    myco_timer_start(&tail->timer, 1 + myco_random_below(log->env, SUBSCRIBE_RETRY_MS), 0);
}

/* ── Receiving from the upstream ── */

static void drop_upstream(struct myco_raft_log *log)
{
    log->tail.upstream_id = 0;
    log->tail.awaiting_reply = false;
    myco_timer_start(&log->tail.timer, 1 + myco_random_below(log->env, SUBSCRIBE_RETRY_MS), 0);
    myco__raft_schedule_callbacks(log);
}

/* Stores the sender's news of the leader. Returns false if it is too old or too many hops away. */
static bool accept_tail_header(struct myco_raft_log *log, const struct myco__tail_message *msg)
{
    struct myco__log_tailing_state *tail = &log->tail;
    uint64_t now_ms = myco__raft_now_ms(log);
    if (msg->leader_hops >= MYCO__TAIL_LEADER_HOPS_MAX || msg->age_ms >= UPSTREAM_STALE_MS) {
        if (tail->awaiting_reply) drop_upstream(log); /* If not, a timeout drops it later. */
        return false;
    }
    tail->awaiting_reply = false;
    tail->is_subscription_accepted = true;
    tail->attempt_count = 0;
    tail->upstream_hint_count = 0;
    tail->term = msg->term;
    tail->leader = msg->leader;
    tail->leader_hops = (uint8_t)(msg->leader_hops + 1);
    uint64_t leader_contact_ms = now_ms > msg->age_ms ? now_ms - msg->age_ms : 0;
    if (leader_contact_ms > tail->leader_contact_ms) tail->leader_contact_ms = leader_contact_ms;
    tail->is_push_due = true;
    return true;
}

static void fail_on_conflict(struct myco_raft_log *log, uint64_t index)
{
    myco__raft_fail(log, MYCO_ECORRUPT,
        "consensus log entry %llu differs from that of node %016llx: this node's data directory "
        "belongs to another cluster. Move it away to join as a new node",
        (unsigned long long)index, (unsigned long long)log->tail.upstream_id);
}

static void cache_entry(
    struct myco_raft_log *log, uint64_t index, const struct myco__raft_entry_view *entry)
{
    if (!has_unapplied_entries(log) &&
        (log->tail.cache.count == 0 || myco__raft_cache_last(&log->tail.cache) + 1 != index))
        myco__raft_cache_reset(&log->tail.cache, index);
    myco__raft_cache_append(&log->tail.cache, entry->term, entry->type, entry->body);
}

static void on_entries(struct myco_raft_log *log, const struct myco__tail_message *msg)
{
    uint64_t last_index = last_received_index(log), known_term = term_at(log, msg->index);
    if (msg->index > last_index) { /* A message was lost. */
        subscribe_to(log, log->tail.upstream_id);
        return;
    }
    if (known_term != 0 && known_term != msg->index_term) {
        fail_on_conflict(log, msg->index);
        return;
    }
    for (size_t i = 0; i < msg->entry_count; i++) {
        uint64_t index = msg->index + 1 + i;
        if (index > last_index) cache_entry(log, index, &msg->entries[i]);
        known_term = index <= last_index ? term_at(log, index) : 0;
        if (known_term != 0 && known_term != msg->entries[i].term) fail_on_conflict(log, index);
    }
    if (msg->entry_count > 0 && msg->applied > last_received_index(log))
        subscribe_to(log, log->tail.upstream_id);
}

/* Chunks arrive in order, each on request. Another snapshot's first chunk restarts the transfer. */
static void on_snapshot_chunk(struct myco_raft_log *log, const struct myco__tail_message *msg)
{
    struct myco__log_tailing_state *tail = &log->tail;
    log->tail.last_request_sent_ms = myco__raft_now_ms(log);
    if (msg->index <= log->applied || tail->snapshot.complete) return;
    if (msg->offset == 0) {
        myco_buf_clear(&tail->snapshot.bytes);
        tail->snapshot.index = msg->index;
        tail->snapshot.size = msg->size;
    }
    if (tail->snapshot.index != msg->index || tail->snapshot.size != msg->size ||
        tail->snapshot.bytes.size != msg->offset)
        return; /* Late or duplicate. */
    myco_buf_bytes(&tail->snapshot.bytes, msg->chunk.data, msg->chunk.size);
    if (tail->snapshot.bytes.failed) {
        myco_buf_free(&tail->snapshot.bytes); /* Out of memory: request the snapshot again. */
        tail->snapshot.index = 0;
        return;
    }
    tail->snapshot.complete = tail->snapshot.bytes.size == msg->size;
    tail->awaiting_reply = true; /* Awaits the next chunk, or the entries after the snapshot. */
    struct myco__tail_message request = {
        .kind = MYCO__TAIL_NEXT_CHUNK, .index = msg->index, .offset = tail->snapshot.bytes.size};
    if (!tail->snapshot.complete) myco__tail_send(log, tail->upstream_id, &request);
}

static void on_subscribe_rejected(struct myco_raft_log *log, const struct myco__tail_message *msg)
{
    struct myco__log_tailing_state *tail = &log->tail;
    tail->upstream_hint_count = msg->hint_count;
    memcpy(
        tail->upstream_hints, msg->upstream_hints, msg->hint_count * sizeof msg->upstream_hints[0]);
    tail->upstream_id = 0;
    tail->awaiting_reply = false;
    uint64_t next =
        tail->attempt_count < REDIRECTS_MAX && needs_upstream(log) ? pop_random_upstream(log) : 0;
    if (next != 0) {
        tail->attempt_count++;
        subscribe_to(log, next);
    }
    myco_timer_start(&tail->timer, next != 0 ? reply_timeout_ms(log) : retry_delay_ms(log), 0);
    myco__raft_schedule_callbacks(log);
}

static void on_upstream_message(struct myco_raft_log *log, const struct myco__tail_message *msg)
{
    if (msg->kind == MYCO__TAIL_REJECTED)
        on_subscribe_rejected(log, msg);
    else if (msg->kind == MYCO__TAIL_ENTRIES && accept_tail_header(log, msg))
        on_entries(log, msg);
    else if (msg->kind == MYCO__TAIL_SNAPSHOT && accept_tail_header(log, msg))
        on_snapshot_chunk(log, msg);
    myco__raft_schedule_callbacks(log);
}

static void on_tail_control_message(
    struct myco_raft_log *log, uint64_t from, const struct myco__tail_message *msg)
{
    struct myco__tail_message stop_message = {.kind = MYCO__TAIL_STOP};
    switch (msg->kind) {
    case MYCO__TAIL_SUBSCRIBE: myco__tail_on_subscribe_request(log, from, msg); break;
    case MYCO__TAIL_NEXT_CHUNK: myco__tail_on_next_chunk(log, from, msg); break;
    case MYCO__TAIL_STOP: myco__tail_remove_follower(log, from); break;
    case MYCO__TAIL_REJECTED: break; /* From a node that this one no longer follows. */
    default: myco__tail_send(log, from, &stop_message);
    }
}

void myco_raft_log_tail_receive(struct myco_raft_log *log, uint64_t from, struct myco_slice payload)
{
    struct myco__tail_message msg;
    if (log->failed != 0 || !myco__tail_is_enabled(log)) return;
    int status =
        from == 0 || from == log->self ? MYCO_EPROTO : myco__tail_message_read(payload, &msg);
    if (status != 0) {
        if (status == MYCO_EPROTO) MYCO_METRIC_ADD(log->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    bool is_reply = msg.kind == MYCO__TAIL_ENTRIES || msg.kind == MYCO__TAIL_SNAPSHOT ||
                    msg.kind == MYCO__TAIL_REJECTED;
    if (is_reply && from == log->tail.upstream_id)
        on_upstream_message(log, &msg);
    else
        on_tail_control_message(log, from, &msg);
    myco__tail_message_free(&msg);
}

void myco_raft_log_tail_peer_down(struct myco_raft_log *log, uint64_t peer)
{
    if (log->failed != 0 || !myco__tail_is_enabled(log)) return;
    myco__tail_remove_follower(log, peer);
    if (log->tail.upstream_id == peer) drop_upstream(log);
}

/* ── Applying ── */

void myco__tail_restore_snapshot(struct myco_raft_log *log)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__raft_snapshot snapshot;
    struct myco_err err = {0};
    if (!tail->snapshot.complete) return;
    struct myco_buf bytes = {0};
    myco_buf_move(&bytes, &tail->snapshot.bytes);
    tail->snapshot.complete = false;
    tail->snapshot.index = 0;
    int status = myco__raft_snapshot_read(myco_buf_as_slice(&bytes), &snapshot);
    if (status != 0) {
        MYCO_ERROR(log->env->log, "consensus", "a snapshot received from a peer is corrupted",
            "node=%016llx", (unsigned long long)tail->upstream_id);
        MYCO_METRIC_ADD(log->env->metrics, FRAMES_REFUSED, 1);
        unsubscribe(log); /* The upstream would send the same snapshot again, without a pause. */
    } else if (snapshot.index > log->applied) {
        if (snapshot.config.index > tail->config.index) tail->config = snapshot.config;
        status = write_tail_marker_file(log, snapshot.index, snapshot.term);
        if (status == 0) {
            log->applied = snapshot.index;
            log->applied_term = snapshot.term;
            tail->base_index = snapshot.index;
            tail->base_term = snapshot.term;
            myco__raft_cache_reset(&tail->cache, snapshot.index + 1);
            status =
                log->events.restore(snapshot.index, snapshot.state_bytes, &err, log->events.data);
            if (status != 0)
                myco__raft_fail(log, status, "cannot restore a snapshot: %s",
                    err.message[0] != '\0' ? err.message : myco_strerror(status));
        }
    }
    myco_buf_free(&bytes);
    if (log->failed == 0 && !tail->is_paused && tail->upstream_id != 0)
        subscribe_to(log, tail->upstream_id);
}

const struct myco__raft_entry *myco__tail_next_entry(const struct myco_raft_log *log)
{
    if (!myco__tail_is_enabled(log) || log->failed != 0 || log->tail.is_paused) return NULL;
    return myco__raft_cache_at(&log->tail.cache, log->applied + 1);
}

static void trim_cache(struct myco_raft_log *log)
{
    struct myco__raft_cache *cache = &log->tail.cache;
    uint64_t last_index = myco__raft_cache_last(cache);
    if (cache->count < 2 * MYCO__TAIL_CACHE_ENTRIES &&
        myco__raft_cache_bytes_after(cache, cache->first) < 2 * MYCO__TAIL_CACHE_BYTES)
        return;
    uint64_t drop_index = cache->first + cache->count / 2 - 1;
    if (drop_index > log->applied) drop_index = log->applied;
    if (drop_index < last_index) myco__raft_cache_drop_through(cache, drop_index);
}

/* Updates the configuration, the file "tail" and the cache after applying a fetched log entry. */
void myco__tail_on_applied(struct myco_raft_log *log, const struct myco__raft_entry *entry)
{
    struct myco__log_tailing_state *tail = &log->tail;
    struct myco__raft_config config;
    if (entry->type == RAFT_CHANGE && log->applied > tail->config.index &&
        myco__raft_config_read(myco_bytes(entry->body, entry->body_size), &config) == 0) {
        config.index = log->applied;
        tail->config = config;
    }
    if (write_tail_marker_file(log, log->applied, entry->term) == 0) trim_cache(log);
}

int myco__tail_init(struct myco_raft_log *log, struct myco_err *err)
{
    struct myco__log_tailing_state *tail = &log->tail;
    tail->cache.first = 1;
    tail->leader_hops = MYCO__TAIL_HOPS_DISCONNECTED;
    tail->started_ms = myco__raft_now_ms(log);
    myco_timer_init(&tail->timer, log->env, on_tick, log);
    if (!myco__tail_is_enabled(log)) return 0;
    myco_timer_start(&tail->timer, 1 + myco_random_below(log->env, SUBSCRIBE_RETRY_MS), 0);
    return read_tail_marker_file(log, err);
}

void myco__tail_close(struct myco_raft_log *log)
{
    struct myco__log_tailing_state *tail = &log->tail;
    myco_timer_stop(&tail->timer);
    myco__raft_cache_free(&tail->cache);
    myco_buf_free(&tail->snapshot.bytes);
    myco_buf_free(&tail->outgoing.bytes);
}

void myco_raft_log_tail_status(
    const struct myco_raft_log *log, struct myco_raft_log_tail_status *tail)
{
    *tail = (struct myco_raft_log_tail_status){
        .leader_hops = myco__tail_hops_to_leader(log), .follower_count = log->tail.follower_count};
}
