/* The SWIM instance: creation, the timer, incoming datagrams, and leaving.
 *
 * A node requests the member list from its seed addresses (sync.c), merges it (members.c), and then
 * probes the members in turn (failure_detection.c). Updates are piggybacked on the probes
 * (broadcast_queue.c).
 *
 * Failures are handled as follows:
 *   malformed or foreign datagram   it is counted, and dropped as a whole (codec.c)
 *   lost datagram                   others probe too, and updates are sent several times
 *   slow member, or slow self       suspicion and refutation; the local health score (failure_detection.c)
 *   this process was paused         the timer detects it, and extends all deadlines
 *   network partition               dead members are contacted again, one per second (sync.c)
 *   all nodes restarted             generations (members.c)
 *   copied data directory           copy_check.c, and on_duplicate_id
 *   this node's address was reused  datagrams for its former owner are ignored (addressing.c)
 *   ping from an unknown peer       its member list is requested
 *   forged or replayed datagram     encryption (datagram_encryption.c); without a key, there is no defence
 *   UDP blocked, but TCP open       probes and lists use the TCP connection (failure_detection.c) */
#include "gossip/swim_private.h"

#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "base/slice.h"

#define DEFAULT_FORGET_AFTER_MS  (24 * 3600 * 1000ull)
#define FORGET_CHECK_INTERVAL_MS 60000
#define LEAVE_REPEATS            2
#define WARN_EVERY_MS            10000 /* Between warnings about rejected datagrams. */
#define AGE_TIE_MS               1000  /* How much a datagram's delay can falsify an age. */

static uint64_t next_due_ms(const struct myco_swim *swim)
{
    if (swim->self.pub.state == MYCO_MEMBER_LEFT) {
        return swim->leave_repeats_left > 0 ? swim->leave_gossip_due_ms : MYCO__NEVER;
    }
    uint64_t due_ms = min_u64(swim->gossip_due_ms, swim->forget_due_ms);
    due_ms = min_u64(due_ms, myco__probe_due_ms(swim));
    due_ms = min_u64(due_ms, myco__suspicion_due_ms(swim));
    return min_u64(due_ms, myco__member_sync_due_ms(swim));
}

void myco__swim_schedule_timer(struct myco_swim *swim)
{
    uint64_t due_ms = next_due_ms(swim), now_ms = myco_now_ms(swim->env);
    if (due_ms < now_ms) due_ms = now_ms; /* A past due time would look like a process pause. */
    if (due_ms == swim->timer_due_ms && myco_timer_active(&swim->timer)) return;
    swim->timer_due_ms = due_ms;
    if (due_ms == MYCO__NEVER) {
        myco_timer_stop(&swim->timer);
    } else {
        myco_timer_start_at(&swim->timer, due_ms * 1000000);
    }
}

/* If the timer fired late, this process was paused, and replies may still wait unread in the
 * socket. So this extends all deadlines by the pause, plus a grace period to read them. The grace
 * period is given only once, so that a loop that always lags still detects dead members. */
static void handle_process_pause(struct myco_swim *swim, uint64_t now_ms)
{
    uint64_t late_ms = now_ms > swim->timer_due_ms ? now_ms - swim->timer_due_ms : 0;
    if (late_ms <= MYCO__PROBE_TIMEOUT_MS / 2) return;
    MYCO_WARN(swim->env->log, "gossip", "this node's process was paused or stalled", "ms=%llu",
        (unsigned long long)late_ms);
    myco__probe_extend_deadlines(swim, late_ms);
    myco__suspicion_extend(swim, late_ms);
    myco__local_health_score_add(swim, 1);
}

static void repeat_leave(struct myco_swim *swim, uint64_t now_ms)
{
    if (swim->leave_repeats_left == 0 || now_ms < swim->leave_gossip_due_ms) return;
    swim->leave_repeats_left--;
    swim->leave_gossip_due_ms = now_ms + MYCO__PROBE_MS / 4;
    myco__broadcast_now(swim, &swim->self);
}

static void on_timer(void *data)
{
    struct myco_swim *swim = data;
    uint64_t now_ms = myco_now_ms(swim->env);
    if (swim->self.pub.state == MYCO_MEMBER_LEFT) {
        repeat_leave(swim, now_ms);
        myco__swim_schedule_timer(swim);
        return;
    }
    handle_process_pause(swim, now_ms);
    myco__probe_tick(swim, now_ms);
    myco__suspicion_tick(swim, now_ms);
    myco__sync_tick(swim, now_ms);
    myco__queue_tick(swim, now_ms);
    if (now_ms >= swim->forget_due_ms) {
        swim->forget_due_ms = now_ms + min_u64(FORGET_CHECK_INTERVAL_MS, swim->forget_ms);
        myco__members_expire(swim, now_ms);
    }
    myco__swim_schedule_timer(swim);
}

static void init_self(struct myco_swim *swim, const struct myco_swim_options *options)
{
    struct myco_member *self = &swim->self.pub;
    self->id = options->id;
    self->generation = options->generation;
    self->addr = options->addr;
    self->changed_ms = myco_now_ms(swim->env);
    char name[MYCO_NAME_SIZE_MAX + 1] = "";
    if (options->name) myco_text_copy(name, sizeof name, options->name);
    /* There are no old details to free. */
    (void)myco__member_set_details(&swim->self, name, myco_bytes(NULL, 0));
    myco_list_init(&swim->self.queue_link);
}

/* The first probe is at a random time, so that nodes that start together do not probe together. */
static void init_due_times(struct myco_swim *swim)
{
    uint64_t now_ms = myco_now_ms(swim->env);
    swim->probe_due_ms = now_ms + myco_random_below(swim->env, MYCO__PROBE_MS);
    swim->gossip_due_ms = MYCO__NEVER;
    myco__sync_init(swim, now_ms);
    swim->forget_due_ms = now_ms + min_u64(FORGET_CHECK_INTERVAL_MS, swim->forget_ms);
    swim->timer_due_ms = MYCO__NEVER;
    swim->probe_sequence = (uint32_t)myco_random_u64(swim->env);
}

struct myco_swim *myco_swim_new(struct myco_env *env, const struct myco_swim_options *options,
    const struct myco_swim_events *events)
{
    MYCO_ASSERT(options->id != 0);
    struct myco_swim *swim = myco_alloc(sizeof(*swim));
    swim->env = env;
    swim->events = *events;
    for (unsigned i = 0; i < MYCO__TRANSMITS_MAX; i++) myco_list_init(&swim->queue[i]);
    myco_list_init(&swim->suspects);
    swim->cluster_hash = options->cluster_hash;
    swim->forget_ms = or_default(options->forget_ms, DEFAULT_FORGET_AFTER_MS);
    swim->is_ticked_externally = options->uses_external_tick;
    swim->keyring = options->keyring;
    myco__advance_nonce_counter(swim);
    init_self(swim, options);
    init_due_times(swim);
    myco_timer_init(&swim->timer, env, on_timer, swim);
    myco__queue_add(swim, &swim->self);
    myco__swim_schedule_timer(swim);
    MYCO_METRIC_SET(env->metrics, MEMBERS_ALIVE, 1);
    return swim;
}

void myco_swim_free(struct myco_swim *swim)
{
    if (!swim) return;
    myco_timer_stop(&swim->timer);
    myco__members_free(swim);
    myco_free(swim->self.name_and_meta);
    myco_buf_free(&swim->out);
    myco_buf_free(&swim->ciphertext);
    myco_free(swim);
}

/* Logs a rejected datagram: as a warning at most every WARN_EVERY_MS, and else at debug level. */
static void log_rejection(struct myco_swim *swim, const struct myco_addr *from, const char *reason)
{
    char text[MYCO_ADDR_TEXT_MAX];
    uint64_t now_ms = myco_now_ms(swim->env) + 1; /* 0 is reserved for "never". */
    bool rate_limited =
        swim->last_warning_ms != 0 && now_ms - swim->last_warning_ms < WARN_EVERY_MS;
    if (!rate_limited) swim->last_warning_ms = now_ms;
    MYCO_LOG_AT(swim->env->log, rate_limited ? MYCO_LOG_DEBUG : MYCO_LOG_WARN, "gossip",
        "rejected a gossip datagram", "from=%s why=\"%s\"", myco_addr_text(from, text), reason);
}

static void reject_datagram(
    struct myco_swim *swim, const struct myco_addr *from, const char *reason)
{
    MYCO_METRIC_ADD(swim->env->metrics, GOSSIP_REFUSED, 1);
    log_rejection(swim, from, reason);
}

static bool is_well_formed_datagram(struct myco_reader reader)
{
    struct myco__swim_message message;
    while (myco_read_left(&reader) > 0) {
        if (!myco__decode_message(&reader, &message)) return false;
    }
    return true;
}

/* Handles a datagram from a process that runs on a copy of this node's data directory: it has this
 * node's ID, and the same or an older generation. If it requests a sync, reply with this node's
 * record and address, as no other node may be there to tell it that it is a duplicate. Returns
 * false if the datagram may be this node's own. */
static bool receive_from_duplicate(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_header *header, struct myco_reader reader)
{
    struct myco__swim_message message;
    bool has_sync_request = false, is_duplicate = header->generation < swim->self.pub.generation;
    while (myco__decode_message(&reader, &message)) {
        has_sync_request |= message.type == MYCO__SYNC && (message.flags & MYCO__SYNC_REQUEST);
        if (!myco__is_duplicate_of(&swim->self.pub, &message.record)) continue;
        /* The older process stays. A reply wins a tie, because its sender has decided to stay. */
        uint64_t age_ms = (uint64_t)message.record.age_ms + (has_sync_request ? 0 : AGE_TIE_MS);
        myco__report_duplicate_id(swim, header->generation, age_ms > myco_swim_uptime_ms(swim));
        is_duplicate = true;
    }
    if (!has_sync_request || !is_duplicate) return is_duplicate;
    myco__begin_datagram(swim);
    myco__encode_member(swim, &swim->self, true);
    myco__send_via_udp_or_tcp(swim, from);
    return true;
}

/* Handles a datagram with this node's ID. Either the node sent it to itself, and that seed address
 * is skipped from now on, or it comes from another process with the same ID. */
static void handle_datagram_from_own_id(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_header *header, struct myco_reader reader)
{
    struct myco__member_update claim = {.id = header->id, .generation = header->generation};
    if (header->generation > swim->self.pub.generation) {
        myco__members_merge(swim, &claim, header->id, false);
    } else if (!receive_from_duplicate(swim, from, header, reader) && !from->tcp_peer) {
        for (unsigned i = 0; i < swim->seed_count; i++)
            swim->seeds[i].is_self |= myco_addr_equal(&swim->seeds[i].addr, &from->addr);
    }
}

/* Tells a sender that another process has its node ID and a newer generation, as after a data
 * directory is copied. If the datagram merely came late, nobody gets the reply. */
static void notify_outdated_sender(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__member *newer, struct myco_reader reader)
{
    struct myco__swim_message message;
    if (!myco__decode_message(&reader, &message)) return;
    bool is_request = message.type == MYCO__SYNC && (message.flags & MYCO__SYNC_REQUEST);
    if (!is_request && message.type != MYCO__PING) return;
    myco__begin_datagram(swim);
    myco__encode_member(swim, newer, false);
    myco__send_via_udp_or_tcp(swim, from);
}

static void receive_messages(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_header *header, struct myco_reader reader)
{
    struct myco__swim_message message;
    bool is_sync = false, was_pinged = false;
    while (myco__decode_message(&reader, &message)) {
        switch (message.type) {
        case MYCO__MEMBER:
        case MYCO__UPDATE: myco__members_merge(swim, &message.record, header->id, is_sync); break;
        case MYCO__SYNC:
            is_sync = true;
            myco__sync_receive(swim, from, header->id, &message);
            break;
        default:
            was_pinged |= message.type == MYCO__PING;
            myco__probe_receive(swim, from, header, &message);
        }
    }
    /* If an unknown node pings this one, request its state, so that both know each other. */
    const struct myco__member *sender = myco__member_get(swim, header->id);
    bool is_sender_unknown = !sender || sender->pub.generation < header->generation;
    if (was_pinged && is_sender_unknown && swim->self.pub.state == MYCO_MEMBER_ALIVE) {
        myco__sync_request_members(swim, from, NULL);
    }
}

static void receive_decrypted(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco_decrypt_result *decrypted)
{
    struct myco__swim_header header;
    struct myco_reader reader = myco_reader(decrypted->plaintext.data, decrypted->plaintext.size);
    if (!myco__decode_header(&reader, &header)) {
        reject_datagram(swim, &from->addr,
            "the UDP packet is not a gossip datagram, or has an unsupported version");
    } else if (header.cluster != swim->cluster_hash) {
        reject_datagram(swim, &from->addr, "the datagram was sent by another cluster");
    } else if (!is_well_formed_datagram(reader)) {
        reject_datagram(swim, &from->addr, "malformed");
    } else if (decrypted->status == MYCO_DECRYPT_OK &&
               (header.id != decrypted->id || header.generation != decrypted->generation)) {
        reject_datagram(swim, &from->addr,
            "the gossip datagram was encrypted by a node other than its stated sender");
    } else if (myco_swim_is_checking_copy(swim)) {
        myco__copy_check_receive(swim, header.id, reader);
    } else if (header.id == swim->self.pub.id) {
        handle_datagram_from_own_id(swim, from, &header, reader);
    } else if (!from->tcp_peer && !myco__is_datagram_welcome(swim, header.id, reader)) {
        char text[MYCO_ADDR_TEXT_MAX];
        MYCO_DEBUG(swim->env->log, "gossip",
            "ignored a gossip datagram for a former owner of this node's address", "from=%s",
            myco_addr_text(&from->addr, text));
    } else {
        const struct myco__member *sender = myco__member_get(swim, header.id);
        if (sender && sender->pub.generation > header.generation) {
            reject_datagram(swim, &from->addr,
                "the gossip datagram is outdated: it was sent before its sender's last restart");
            notify_outdated_sender(swim, from, sender, reader);
            return;
        }
        receive_messages(swim, from, &header, reader);
        myco__swim_schedule_timer(swim);
    }
}

static void receive_datagram(
    struct myco_swim *swim, struct myco__swim_path *from, struct myco_slice bytes)
{
    struct myco_decrypt_result decrypted = {.status = MYCO_DECRYPT_PLAINTEXT, .plaintext = bytes};
    if (swim->keyring) decrypted = myco_keyring_decrypt(swim->keyring, bytes);
    from->key = decrypted.key;
    bool is_encrypted = decrypted.status == MYCO_DECRYPT_BAD_KEY;
    if ((is_encrypted || decrypted.status == MYCO_DECRYPT_UNENCRYPTED) && !from->tcp_peer)
        swim->rejected_datagram =
            (struct myco_swim_rejected_datagram){from->addr, myco_now_ms(swim->env), is_encrypted};
    switch (decrypted.status) {
    case MYCO_DECRYPT_OK:
    case MYCO_DECRYPT_PLAINTEXT: receive_decrypted(swim, from, &decrypted); break;
    case MYCO_DECRYPT_UNENCRYPTED:
        MYCO_METRIC_ADD(swim->env->metrics, GOSSIP_UNSEALED, 1);
        log_rejection(swim, &from->addr,
            "a gossip datagram is not encrypted, but this node requires encryption: check that the "
            "sender has the gossip key");
        break;
    case MYCO_DECRYPT_BAD_KEY:
        MYCO_METRIC_ADD(swim->env->metrics, GOSSIP_FOREIGN, 1);
        log_rejection(swim, &from->addr,
            "a gossip datagram is encrypted with a key that this node does not have");
        break;
    case MYCO_DECRYPT_REPLAYED: MYCO_METRIC_ADD(swim->env->metrics, GOSSIP_REPLAYED, 1); break;
    }
}

const struct myco_swim_rejected_datagram *myco_swim_rejected_datagram(const struct myco_swim *swim)
{
    return &swim->rejected_datagram;
}

void myco_swim_receive(
    struct myco_swim *swim, const struct myco_addr *from, struct myco_slice bytes)
{
    receive_datagram(swim, &(struct myco__swim_path){.addr = *from}, bytes);
}

void myco_swim_receive_tcp(struct myco_swim *swim, uint64_t peer, struct myco_slice bytes)
{
    const struct myco__member *member = myco__member_get(swim, peer);
    struct myco__swim_path from = {.tcp_peer = peer};
    if (member) from.addr = member->pub.addr;
    receive_datagram(swim, &from, bytes);
}

static const struct myco__seed *find_seed(
    const struct myco__seed *seeds, unsigned count, const struct myco_addr *addr)
{
    for (unsigned i = 0; i < count; i++) {
        if (myco_addr_equal(&seeds[i].addr, addr)) return &seeds[i];
    }
    return NULL;
}

void myco_swim_join(struct myco_swim *swim, const struct myco_addr *addr)
{
    if (find_seed(swim->seeds, swim->seed_count, addr)) return;
    struct myco__seed seed = {.addr = *addr};
    if (swim->seed_count < MYCO_SWIM_SEEDS_MAX) {
        swim->seeds[swim->seed_count++] = seed;
    } else {
        swim->seeds[swim->oldest_seed++ % MYCO_SWIM_SEEDS_MAX] = seed; /* Replaces the oldest. */
    }
    swim->join_due_ms = myco_now_ms(swim->env);
    myco__swim_schedule_timer(swim);
}

void myco_swim_set_seeds(struct myco_swim *swim, const struct myco_addr *addrs, unsigned count)
{
    struct myco__seed seeds[MYCO_SWIM_SEEDS_MAX];
    unsigned seed_count = 0;
    bool has_new_seed = false;
    for (unsigned i = 0; i < count && seed_count < MYCO_SWIM_SEEDS_MAX; i++) {
        if (find_seed(seeds, seed_count, &addrs[i])) continue;
        const struct myco__seed *known = find_seed(swim->seeds, swim->seed_count, &addrs[i]);
        seeds[seed_count++] = known ? *known : (struct myco__seed){.addr = addrs[i]};
        has_new_seed |= !known;
    }
    if (seed_count > 0) memcpy(swim->seeds, seeds, seed_count * sizeof(*seeds));
    swim->seed_count = seed_count;
    swim->oldest_seed = 0;
    if (!has_new_seed) return;
    swim->join_due_ms = myco_now_ms(swim->env);
    myco__swim_schedule_timer(swim);
}

void myco_swim_set_seed_owner(struct myco_swim *swim, const struct myco_addr *addr, uint64_t id)
{
    for (unsigned i = 0; i < swim->seed_count; i++)
        if (myco_addr_equal(&swim->seeds[i].addr, addr)) swim->seeds[i].owner_id = id;
}

void myco_swim_drop_member(struct myco_swim *swim, uint64_t id)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (!member) return;
    myco__members_drop(swim, member);
    myco__swim_schedule_timer(swim);
}

void myco_swim_set_meta(struct myco_swim *swim, struct myco_slice meta)
{
    struct myco_member *self = &swim->self.pub;
    MYCO_ASSERT(meta.size <= MYCO_MEMBER_META_SIZE_MAX);
    if (myco__bytes_equal(myco_bytes(self->meta, self->meta_size), meta)) return;
    myco_free(myco__member_set_details(&swim->self, self->name, meta));
    myco__raise_incarnation(swim, self->incarnation);
    myco__swim_schedule_timer(swim);
}

void myco_swim_report_connection_refused(struct myco_swim *swim, uint64_t id, uint64_t generation)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (!member || member->pub.generation != generation || !myco__member_is_live(member)) return;
    if (swim->self.pub.state == MYCO_MEMBER_LEFT) return;
    /* It refused a connection before and was alive, so suspect a firewall or a wrong address. */
    if (member->had_connection_refused) return;
    member->had_connection_refused = true;
    myco__member_set_state(swim, member, MYCO_MEMBER_DEAD);
    myco__broadcast_now(swim, member);
    myco__swim_schedule_timer(swim);
}

size_t myco_swim_get_accusers(const struct myco_swim *swim, uint64_t id, uint64_t *ids, size_t max)
{
    const struct myco__member *member = myco__member_get(swim, id);
    const struct myco__suspicion *suspicion = member ? member->suspicion : NULL;
    size_t accuser_count = suspicion ? suspicion->accuser_count : 0;
    if (accuser_count > max) accuser_count = max;
    if (accuser_count) memcpy(ids, suspicion->accuser_ids, accuser_count * sizeof *ids);
    return accuser_count;
}

void myco_swim_probe_now(struct myco_swim *swim, uint64_t id)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (!member || !myco__member_is_live(member)) return;
    if (swim->self.pub.state == MYCO_MEMBER_LEFT) return;
    myco__probe_start(swim, member);
}

void myco_swim_report_tcp_message(struct myco_swim *swim, uint64_t id)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (member) member->last_seen_ms = myco_now_ms(swim->env);
}

void myco_swim_tick(struct myco_swim *swim, uint64_t watcher)
{
    swim->watcher_id = watcher;
    if (swim->self.pub.state != MYCO_MEMBER_LEFT) myco__probe_next(swim, myco_now_ms(swim->env));
}

void myco_swim_report_connected(struct myco_swim *swim, uint64_t id, uint64_t generation)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (!member || swim->self.pub.state == MYCO_MEMBER_LEFT) return;
    bool is_newer_generation = generation > member->pub.generation;
    if (!is_newer_generation &&
        (generation < member->pub.generation || member->pub.state == MYCO_MEMBER_ALIVE))
        return;
    myco__sync_request_members(swim, &(struct myco__swim_path){.addr = member->pub.addr}, member);
}

void myco_swim_report_address_taken_over(struct myco_swim *swim, uint64_t id)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (member) myco_swim_report_connection_refused(swim, id, member->pub.generation);
}

void myco_swim_announce_metadata(struct myco_swim *swim)
{
    myco__broadcast_now(swim, &swim->self);
}

void myco_swim_leave(struct myco_swim *swim)
{
    if (swim->self.pub.state == MYCO_MEMBER_LEFT) return;
    swim->self.pub.state = MYCO_MEMBER_LEFT;
    swim->self.pub.changed_ms = myco_now_ms(swim->env);
    myco__broadcast_now(swim, &swim->self);
    swim->leave_repeats_left = LEAVE_REPEATS;
    swim->leave_gossip_due_ms = myco_now_ms(swim->env) + MYCO__PROBE_MS / 4;
    myco__swim_schedule_timer(swim);
}

void myco_swim_mute(struct myco_swim *swim)
{
    swim->is_muted = true;
}

const struct myco_member *myco_swim_get(const struct myco_swim *swim, uint64_t id)
{
    if (id == swim->self.pub.id) return &swim->self.pub;
    const struct myco__member *member = myco__member_get(swim, id);
    return member ? &member->pub : NULL;
}

const struct myco_member *myco_swim_next_member(const struct myco_swim *swim, uint32_t *cursor)
{
    const struct myco__member *member = myco_map_next(&swim->members, cursor, NULL);
    return member ? &member->pub : NULL;
}

bool myco_swim_has_state(const struct myco_swim *swim, uint64_t id, enum myco_member_state state)
{
    const struct myco_member *member = myco_swim_get(swim, id);
    return member && member->state == state;
}

bool myco_swim_is_live(const struct myco_swim *swim, uint64_t id)
{
    const struct myco_member *member = myco_swim_get(swim, id);
    return member && member->state <= MYCO_MEMBER_SUSPECT;
}

size_t myco_swim_count(const struct myco_swim *swim, enum myco_member_state state)
{
    bool includes_self = state == MYCO_MEMBER_ALIVE && swim->self.pub.state == MYCO_MEMBER_ALIVE;
    return swim->state_counts[state] - swim->client_counts[state] + includes_self;
}
