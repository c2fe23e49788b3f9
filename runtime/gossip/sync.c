/* Full-state sync, which lets a node join, repairs lost gossip, and heals partitions.
 *
 *   A → B   SYNC request, with the digest of A's list, A's own record, and B's unless B is a seed
 *   B → A   equal digests:  SYNC reply, and nothing more
 *           otherwise:      SYNC reply + want, B's list      in as many datagrams as needed,
 *   A → B                   SYNC reply, A's list             each complete in itself
 *
 * The exchange uses the TCP connection to that node if there is one, and otherwise UDP.
 *
 * Requests go to:
 *   every 10 s   a random live member; every 20 s with more than 32 members, 30 s with more than
 *                64, and so on up to 70 s with 2,000
 *   after 1–2 s  the same for a new node, and again after 2, 4 and 8 s, because gossip misses some
 *                nodes when thousands start at once
 *   every 1 s    the seeds, while no other member is alive, or a silent seed has had fewer than
 *                four attempts
 *   after 0.5 s  the seeds once more, because the first of many joiners get short lists
 *   every 30 s   the seeds at which no live member is known, in case a cluster of the same name has
 *                formed there
 *   every 1 s    one dead member, in turn, until it is forgotten
 *
 * In an idle cluster, only dead members cost anything, which is one datagram per second. If a
 * datagram is lost, the next exchange supplies its part of the list. */
#include "gossip/swim_private.h"

#define MEMBER_LIST_SYNC_INTERVAL_MS 10000
/* Each doubling of the cluster beyond this adds an interval. */
#define MEMBERS_AT_BASE_SYNC_INTERVAL 32
#define INITIAL_SYNC_MS               1000 /* A new node's first sync interval. It then keeps doubling. */
#define SEED_RETRY_MS                 1000
#define SECOND_SYNC_DELAY_MS          500
#define SEED_RECHECK_MS               30000
#define DEAD_MEMBER_RETRY_MS          1000
#define JUST_JOINED_PERIOD_MS         1000
#define RECORDS_PER_SECOND_MAX        16384 /* Rate limit of member lists. Refused requesters retry. */

void myco__sync_request_members(
    struct myco_swim *swim, const struct myco__swim_path *to, const struct myco__member *member)
{
    struct myco__swim_message request = {
        .type = MYCO__SYNC, .flags = MYCO__SYNC_REQUEST, .digest = myco__members_digest(swim)};
    myco__begin_datagram_with(swim, &request);
    myco__encode_member(swim, &swim->self, true);
    if (member) myco__encode_member(swim, member, false); /* Names the target (addressing.c). */
    if (member && !to->tcp_peer && myco__send_tcp(swim, member->pub.id)) return;
    myco__send_via_udp_or_tcp(swim, to);
}

static void begin_sync_reply(
    struct myco_swim *swim, const struct myco__swim_path *to, uint8_t flags, uint64_t target)
{
    flags |= MYCO__SYNC_REPLY | MYCO__SYNC_NAMES_TARGET;
    struct myco__swim_message reply = {.type = MYCO__SYNC, .flags = flags, .digest = target};
    myco__begin_datagram_with(swim, &reply);
    if (to->tcp_peer)
        swim->out_buffer_bytes_max = MYCO_SWIM_TCP_SIZE_MAX - MYCO_ENCRYPTION_OVERHEAD;
}

static void send_member_list(
    struct myco_swim *swim, const struct myco__swim_path *to, uint8_t flags, uint64_t target)
{
    begin_sync_reply(swim, to, flags, target);
    myco__encode_member(swim, &swim->self, true);
    MYCO_MAP_EACH (struct myco__member, member, &swim->members) {
        if (myco__is_departed_client(member->pub.state, member->pub.generation)) continue;
        if (myco__encode_member(swim, member, true)) continue;
        myco__send_via_udp_or_tcp(swim, to);
        begin_sync_reply(swim, to, 0, target);
        myco__encode_member(swim, member, true);
    }
    myco__send_via_udp_or_tcp(swim, to);
}

static bool try_consume_sync_rate_budget(struct myco_swim *swim)
{
    uint64_t now_ms = myco_now_ms(swim->env);
    if (now_ms >= swim->sync_rate_window_start_ms + 1000) {
        swim->sync_rate_window_start_ms = now_ms;
        swim->sync_records_this_second = 0;
    }
    swim->sync_records_this_second += swim->members.count + 1;
    return swim->sync_records_this_second <= RECORDS_PER_SECOND_MAX;
}

/* A node that has just joined does not gossip the member list it gets: the others know it. */
static void on_sync_reply(struct myco_swim *swim)
{
    if (myco__live_member_count(swim) > 1) return;
    uint64_t now_ms = myco_now_ms(swim->env);
    swim->just_joined_until_ms = now_ms + JUST_JOINED_PERIOD_MS;
    swim->join_due_ms = now_ms + SECOND_SYNC_DELAY_MS;
}

void myco__sync_receive(struct myco_swim *swim, const struct myco__swim_path *from, uint64_t sender,
    const struct myco__swim_message *message)
{
    uint8_t flags = message->flags;
    if (flags & MYCO__SYNC_REPLY) on_sync_reply(swim);
    if (flags & MYCO__SYNC_REQUEST) {
        if (message->digest == myco__members_digest(swim)) {
            begin_sync_reply(swim, from, 0, sender);
            myco__send_via_udp_or_tcp(swim, from);
        } else if (try_consume_sync_rate_budget(swim)) {
            send_member_list(swim, from, MYCO__SYNC_WANT_LIST, sender);
        }
    } else if ((flags & MYCO__SYNC_WANT_LIST) && try_consume_sync_rate_budget(swim)) {
        send_member_list(swim, from, 0, sender);
    }
}

static struct myco__member *next_dead_member(struct myco_swim *swim)
{
    for (unsigned round = 0; round < 2; round++) {
        struct myco__member *member;
        while ((member = myco_map_next(&swim->members, &swim->dead_member_cursor, NULL))) {
            if (member->pub.state == MYCO_MEMBER_DEAD) return member;
        }
        swim->dead_member_cursor = 0;
    }
    return NULL;
}

static bool has_live_member_at(const struct myco_swim *swim, const struct myco_addr *addr)
{
    for (uint32_t i = 0; i < swim->order_count; i++) {
        const struct myco__member *member = swim->probe_order[i];
        if (myco__member_is_live(member) && myco_addr_equal(&member->pub.addr, addr)) return true;
    }
    return false;
}

/* Skips a seed whose node is a known live member, since thousands of nodes may share that seed. */
static void contact_seeds(struct myco_swim *swim)
{
    for (unsigned i = 0; i < swim->seed_count; i++) {
        struct myco__seed *seed = &swim->seeds[i];
        if (seed->is_self || (seed->attempt_count >= 2 && has_live_member_at(swim, &seed->addr)))
            continue;
        if (seed->attempt_count < MYCO__SEED_JOIN_ATTEMPTS_MAX) seed->attempt_count++;
        struct myco__member owner = {.pub.id = seed->owner_id}; /* Generation 0 changes nothing. */
        myco__sync_request_members(
            swim, &(struct myco__swim_path){.addr = seed->addr}, seed->owner_id ? &owner : NULL);
    }
}

/* Contacts a dead member. At a seed's address any node is welcome, as the seed may have a new ID. */
static void retry_dead_member(struct myco_swim *swim, const struct myco__member *member)
{
    struct myco__swim_path path = {.addr = member->pub.addr};
    for (unsigned i = 0; i < swim->seed_count; i++)
        if (!swim->seeds[i].owner_id && myco_addr_equal(&swim->seeds[i].addr, &path.addr))
            member = NULL;
    myco__sync_request_members(swim, &path, member);
}

static bool is_known_address(const struct myco_swim *swim, const struct myco_addr *addr)
{
    for (uint32_t i = 0; i < swim->order_count; i++)
        if (myco_addr_equal(&swim->probe_order[i]->pub.addr, addr)) return true;
    return myco_addr_equal(&swim->self.pub.addr, addr);
}

void myco_swim_set_lookup_pending(struct myco_swim *swim, bool pending)
{
    swim->is_seed_lookup_pending = pending;
}

bool myco_swim_awaits_seeds(const struct myco_swim *swim)
{
    if (swim->is_seed_lookup_pending) return true;
    for (unsigned i = 0; i < swim->seed_count; i++) {
        const struct myco__seed *seed = &swim->seeds[i];
        if (!seed->is_self && seed->attempt_count < MYCO__SEED_JOIN_ATTEMPTS_MAX &&
            !is_known_address(swim, &seed->addr))
            return true;
    }
    return false;
}

static uint64_t sync_interval_ms(const struct myco_swim *swim)
{
    uint64_t scale_factor = 1;
    for (size_t live = myco__live_member_count(swim); live > MEMBERS_AT_BASE_SYNC_INTERVAL;
         live = (live + 1) / 2)
        scale_factor++;
    return scale_factor * MEMBER_LIST_SYNC_INTERVAL_MS;
}

static uint64_t next_sync_ms(struct myco_swim *swim)
{
    uint64_t normal_ms = sync_interval_ms(swim);
    if (swim->early_sync_interval_ms < normal_ms) swim->early_sync_interval_ms *= 2;
    return swim->early_sync_interval_ms < normal_ms ? swim->early_sync_interval_ms : normal_ms;
}

uint64_t myco__member_sync_due_ms(const struct myco_swim *swim)
{
    uint64_t due_ms = min_u64(swim->sync_due_ms, swim->join_due_ms);
    if (swim->state_counts[MYCO_MEMBER_DEAD] == 0) return due_ms;
    return min_u64(due_ms, swim->dead_retry_ms);
}

void myco__sync_init(struct myco_swim *swim, uint64_t now_ms)
{
    swim->early_sync_interval_ms = INITIAL_SYNC_MS;
    swim->sync_due_ms = now_ms + INITIAL_SYNC_MS + myco_random_below(swim->env, INITIAL_SYNC_MS);
    swim->join_due_ms = MYCO__NEVER;
    swim->dead_retry_ms = now_ms;
}

void myco__sync_tick(struct myco_swim *swim, uint64_t now_ms)
{
    if (now_ms >= swim->join_due_ms && myco_swim_is_checking_copy(swim))
        myco__copy_check_tick(swim, now_ms);
    if (now_ms >= swim->join_due_ms) {
        contact_seeds(swim);
        /* A cluster that restarts does not look for its client nodes, so they look for it. */
        bool retry_soon = myco__live_member_count(swim) == 1 || myco_swim_awaits_seeds(swim) ||
                          myco_generation_is_client(swim->self.pub.generation);
        swim->join_due_ms = now_ms + (retry_soon ? SEED_RETRY_MS : SEED_RECHECK_MS);
    }
    if (now_ms >= swim->sync_due_ms) {
        swim->sync_due_ms = now_ms + next_sync_ms(swim);
        struct myco__member *member;
        if (myco__members_pick_random(swim, 0, 1, &member))
            myco__sync_request_members(
                swim, &(struct myco__swim_path){.addr = member->pub.addr}, member);
    }
    if (now_ms >= swim->dead_retry_ms && swim->state_counts[MYCO_MEMBER_DEAD] > 0) {
        swim->dead_retry_ms = now_ms + DEAD_MEMBER_RETRY_MS;
        struct myco__member *member = next_dead_member(swim);
        if (member) retry_dead_member(swim, member);
    }
}
