/* The member table, and the rules for merging updates into it. Updates are ordered by:
 *
 *   generation   Increases with every process start. A newer one overrides any older state, so
 *                nodes that restart with incarnation 0 are not held back by their own tombstones.
 *   incarnation  Only the member itself raises it, to refute a suspicion or change its metadata.
 *   state        alive < suspect < dead < left.
 *
 * An alive update always carries the address, name and metadata, so a node that considers a member
 * alive has the details of that incarnation. A suspicion that overtakes such an update is harmless,
 * because it ends in a refutation, with details, or in death.
 *
 * A gossiped death is accepted, as its origin has just waited for the suspicion timeout. A death in
 * a peer's full member list counts only as a suspicion: after a partition heals, each side lists
 * the other as dead, and members need time to refute.
 *
 * Dead and departed members are kept as tombstones for `forget_ms`, so that late messages do not
 * revive them. Records carry their age, so that two nodes do not trade a tombstone forever. When
 * there are many, the table stops growing: a new live member displaces the oldest tombstone.
 *
 * Client nodes come and go far more often, so their tombstones are short-lived, and are not passed
 * on in member lists. If a late message revives one, it is probed and declared dead again. */
#include "gossip/swim_private.h"

#include <string.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"

#define CLIENT_TOMBSTONE_MS 2000

const char *myco_member_state_name(enum myco_member_state state)
{
#define X(symbol, text) text,
    static const char *const names[] = {MYCO_MEMBER_STATES(X)};
#undef X
    return state <= MYCO_MEMBER_LEFT ? names[state] : "?";
}

struct myco__member *myco__member_get(const struct myco_swim *swim, uint64_t id)
{
    return myco_map_get(&swim->members, id);
}

bool myco__member_is_live(const struct myco__member *member)
{
    return member->pub.state == MYCO_MEMBER_ALIVE || member->pub.state == MYCO_MEMBER_SUSPECT;
}

bool myco__is_departed_client(enum myco_member_state state, uint64_t generation)
{
    return state >= MYCO_MEMBER_DEAD && myco_generation_is_client(generation);
}

static void count_member(struct myco_swim *swim, const struct myco_member *member, int change)
{
    swim->state_counts[member->state] += (size_t)change;
    if (myco_generation_is_client(member->generation))
        swim->client_counts[member->state] += (size_t)change;
}

/* Makes the next search for expired tombstones come in time for that of a client node. */
static void schedule_client_expiry(struct myco_swim *swim, const struct myco_member *member)
{
    if (!myco__is_departed_client(member->state, member->generation)) return;
    swim->forget_due_ms = min_u64(swim->forget_due_ms, member->changed_ms + CLIENT_TOMBSTONE_MS);
}

size_t myco__live_member_count(const struct myco_swim *swim)
{
    return swim->state_counts[MYCO_MEMBER_ALIVE] + swim->state_counts[MYCO_MEMBER_SUSPECT] + 1;
}

/* Inserts at a random position, so that new members are not probed in order of arrival. */
static void insert_into_probe_order(struct myco_swim *swim, struct myco__member *member)
{
    uint32_t last_index = swim->order_count;
    MYCO_ARRAY_PUSH(swim->probe_order, swim->order_count, swim->order_capacity, member);
    uint32_t index = (uint32_t)myco_random_below(swim->env, swim->order_count);
    swim->probe_order[last_index] = swim->probe_order[index];
    swim->probe_order[index] = member;
}

static void remove_from_probe_order(struct myco_swim *swim, const struct myco__member *member)
{
    uint32_t index = 0;
    while (swim->probe_order[index] != member) index++;
    MYCO_ARRAY_REMOVE(swim->probe_order, swim->order_count, index, 1);
    if (swim->order_index > index) swim->order_index--;
}

static void shuffle_probe_order(struct myco_swim *swim)
{
    for (uint32_t i = swim->order_count; i > 1; i--) {
        uint32_t j = (uint32_t)myco_random_below(swim->env, i);
        struct myco__member *member = swim->probe_order[i - 1];
        swim->probe_order[i - 1] = swim->probe_order[j];
        swim->probe_order[j] = member;
    }
    swim->order_index = 0;
}

struct myco__member *myco__members_next_probe(struct myco_swim *swim)
{
    struct myco__member *member = myco__member_get(swim, swim->priority_probe_id);
    swim->priority_probe_id = 0;
    if (member && myco__member_is_live(member)) return member;
    for (uint32_t tries = 2 * swim->order_count; tries > 0; tries--) {
        if (swim->order_index >= swim->order_count) shuffle_probe_order(swim);
        member = swim->probe_order[swim->order_index++];
        if (myco__member_is_live(member)) return member;
    }
    return NULL;
}

static bool try_pick(struct myco__member *member, uint64_t except, unsigned picked_count,
    struct myco__member **picked)
{
    if (!myco__member_is_live(member) || member->pub.id == except) return false;
    for (unsigned i = 0; i < picked_count; i++) {
        if (picked[i] == member) return false;
    }
    picked[picked_count] = member;
    return true;
}

/* Tries random members first. If that finds too few live ones, scans from a random position. */
unsigned myco__members_pick_random(
    struct myco_swim *swim, uint64_t except, unsigned count, struct myco__member **picked)
{
    unsigned picked_count = 0;
    uint32_t n = swim->order_count;
    if (n == 0) return 0;
    for (unsigned tries = 4 * count; tries > 0 && picked_count < count; tries--) {
        picked_count += try_pick(
            swim->probe_order[myco_random_below(swim->env, n)], except, picked_count, picked);
    }
    uint32_t index = (uint32_t)myco_random_below(swim->env, n);
    for (uint32_t i = 0; i < n && picked_count < count; i++) {
        picked_count += try_pick(swim->probe_order[(index + i) % n], except, picked_count, picked);
    }
    return picked_count;
}

static void update_alive_metric(struct myco_swim *swim)
{
    MYCO_METRIC_SET(swim->env->metrics, MEMBERS_ALIVE, myco_swim_count(swim, MYCO_MEMBER_ALIVE));
}

static bool members_differ(const struct myco_member *a, const struct myco_member *b)
{
    return a->state != b->state || a->generation != b->generation ||
           !myco_addr_equal(&a->addr, &b->addr) || strcmp(a->name, b->name) != 0 ||
           a->meta_size != b->meta_size || memcmp(a->meta, b->meta, a->meta_size) != 0;
}

/* Logs and reports a member's change. Call it last: the callback may call SWIM functions. */
static void notify_change(
    struct myco_swim *swim, struct myco__member *member, const struct myco_member *previous)
{
    update_alive_metric(swim);
    const struct myco_member *public_info = &member->pub;
    if (previous && !members_differ(public_info, previous)) return;
    char text[MYCO_ADDR_TEXT_MAX];
    bool is_routine = myco_generation_is_client(public_info->generation) ||
                      (previous && previous->state == public_info->state &&
                          previous->generation == public_info->generation);
    MYCO_LOG_AT(swim->env->log, is_routine ? MYCO_LOG_DEBUG : MYCO_LOG_INFO, "gossip",
        "member changed", "name=%s id=%016llx generation=%llu incarnation=%u state=%s addr=%s",
        public_info->name, (unsigned long long)public_info->id,
        (unsigned long long)public_info->generation, public_info->incarnation,
        myco_member_state_name(public_info->state), myco_addr_text(&public_info->addr, text));
    if (swim->events.on_member) swim->events.on_member(public_info, previous, swim->events.data);
}

char *myco__member_set_details(
    struct myco__member *member, const char *name, struct myco_slice meta)
{
    size_t name_size = strlen(name) + 1;
    char *old_details = member->name_and_meta, *details = myco_alloc(name_size + meta.size);
    memcpy(details, name, name_size);
    if (meta.size > 0) memcpy(details + name_size, meta.data, meta.size);
    member->name_and_meta = details;
    member->pub.name = details;
    member->pub.meta = (uint8_t *)details + name_size;
    member->pub.meta_size = (uint16_t)meta.size;
    return old_details;
}

static char *update_details(struct myco__member *member, const struct myco__member_update *record)
{
    member->pub.addr = record->addr;
    return myco__member_set_details(member, record->name, record->meta);
}

static void apply_member_state(
    struct myco_swim *swim, struct myco__member *member, const struct myco__member_update *record)
{
    struct myco_member *public_info = &member->pub;
    if (public_info->state != record->state || public_info->generation != record->generation) {
        uint64_t now_ms = myco_now_ms(swim->env);
        public_info->changed_ms = now_ms > record->age_ms ? now_ms - record->age_ms : 0;
    }
    count_member(swim, public_info, -1);
    public_info->generation = record->generation;
    public_info->incarnation = record->incarnation;
    public_info->state = record->state;
    count_member(swim, public_info, 1);
    schedule_client_expiry(swim, public_info);
    myco__suspicion_stop(member);
    if (public_info->state != MYCO_MEMBER_SUSPECT) return;
    myco__suspicion_start(swim, member, record->accuser_ids, record->accuser_count);
}

static void apply_update(struct myco_swim *swim, struct myco__member *member,
    const struct myco__member_update *record, bool should_gossip)
{
    struct myco_member previous = member->pub;
    char *old_details = NULL; /* Freed at the end, because `previous` points into it. */
    bool has_restarted = record->generation != member->pub.generation;
    if (record->has_member_details && (record->state == MYCO_MEMBER_ALIVE || has_restarted)) {
        old_details = update_details(member, record);
    }
    if (has_restarted) member->tcp_only_acks = member->had_connection_refused = 0;
    apply_member_state(swim, member, record);
    if (should_gossip) {
        myco__queue_add(swim, member);
    } else {
        myco__queue_remove(swim, member);
    }
    notify_change(swim, member, &previous);
    myco_free(old_details);
}

static struct myco__member *oldest_tombstone(const struct myco_swim *swim)
{
    struct myco__member *oldest = NULL;
    MYCO_MAP_EACH (struct myco__member, member, &swim->members) {
        if (myco__member_is_live(member)) continue;
        if (!oldest || member->pub.changed_ms < oldest->pub.changed_ms) oldest = member;
    }
    return oldest;
}

/* Returns whether to add an unknown member, and makes room for it. Skips a long-dead one, which is
 * soon forgotten. */
static bool admit_new_member(struct myco_swim *swim, const struct myco__member_update *record)
{
    size_t tombstones =
        myco_swim_count(swim, MYCO_MEMBER_DEAD) + myco_swim_count(swim, MYCO_MEMBER_LEFT);
    bool is_crowded = tombstones >= MYCO__TOMBSTONES_MAX ||
                      (tombstones && swim->members.count == MYCO__MEMBERS_MAX);
    if (!record->has_member_details) return false;
    if (myco__is_departed_client(record->state, record->generation)) return false;
    if (record->state >= MYCO_MEMBER_DEAD && (is_crowded || record->age_ms >= swim->forget_ms / 2))
        return false;
    if (is_crowded) myco__members_drop(swim, oldest_tombstone(swim));
    if (swim->members.count < MYCO__MEMBERS_MAX) return true;
    MYCO_ERROR(swim->env->log, "gossip", "ignoring a new member: the cluster has too many members",
        "name=%s max=%d", record->name, MYCO__MEMBERS_MAX);
    MYCO_METRIC_ADD(swim->env->metrics, GOSSIP_REFUSED, 1);
    return false;
}

static void add_member(
    struct myco_swim *swim, const struct myco__member_update *record, bool should_gossip)
{
    if (!admit_new_member(swim, record)) return;
    struct myco__member *member = myco_alloc(sizeof(*member));
    member->pub.id = record->id;
    member->pub.state = MYCO_MEMBER_ALIVE;
    myco_list_init(&member->queue_link);
    count_member(swim, &member->pub, 1);
    myco_map_put(&swim->members, record->id, member);
    insert_into_probe_order(swim, member);
    uint64_t now_ms = myco_now_ms(swim->env);
    member->pub.changed_ms = now_ms > record->age_ms ? now_ms - record->age_ms : 0;
    (void)update_details(member, record); /* A new member has no old details to free. */
    apply_member_state(swim, member, record);
    if (should_gossip) myco__queue_add(swim, member);
    notify_change(swim, member, NULL);
}

/* Compares a gossiped update with the known state `pub`. Positive: the update is newer. */
static int compare_versions(const struct myco__member_update *record, const struct myco_member *pub)
{
    if (record->generation != pub->generation) return record->generation < pub->generation ? -1 : 1;
    if (record->incarnation == pub->incarnation) return (int)record->state - (int)pub->state;
    return record->incarnation < pub->incarnation ? -1 : 1;
}

void myco__raise_incarnation(struct myco_swim *swim, uint32_t above)
{
    struct myco_member *self = &swim->self.pub;
    self->incarnation = above < UINT32_MAX - 1 ? above + 1 : UINT32_MAX - 1;
    myco__queue_add(swim, &swim->self);
}

void myco__report_duplicate_id(struct myco_swim *swim, uint64_t generation, bool has_precedence)
{
    if (generation <= swim->duplicate_node_generation) return;
    if (has_precedence) swim->duplicate_node_generation = generation;
    MYCO_ERROR(swim->env->log, "gossip",
        "another process is running with this node's ID: check whether its data directory was "
        "copied",
        "id=%016llx generation=%llu other=%llu", (unsigned long long)swim->self.pub.id,
        (unsigned long long)swim->self.pub.generation, (unsigned long long)generation);
    if (swim->events.on_duplicate_id)
        swim->events.on_duplicate_id(generation, has_precedence, swim->events.data);
}

/* A process never changes its address, so another address means a copy of its data directory. */
bool myco__is_duplicate_of(
    const struct myco_member *member, const struct myco__member_update *record)
{
    return record->id == member->id && record->generation == member->generation &&
           record->state == MYCO_MEMBER_ALIVE && record->addr.family != 0 &&
           !myco_addr_equal(&record->addr, &member->addr);
}

static void merge_own_record(struct myco_swim *swim, const struct myco__member_update *record)
{
    struct myco_member *self = &swim->self.pub;
    if (record->generation > self->generation) {
        myco__report_duplicate_id(swim, record->generation, true);
        return;
    }
    if (self->state == MYCO_MEMBER_LEFT) return;
    if (myco__is_duplicate_of(self, record))
        myco__report_duplicate_id(swim, record->generation, true);
    bool is_same_generation = record->generation == self->generation;
    if (is_same_generation && record->incarnation >= self->incarnation &&
        (record->state != MYCO_MEMBER_ALIVE || record->incarnation > self->incarnation)) {
        MYCO_INFO(swim->env->log, "gossip",
            "another node suspected that this node had failed, or declared it dead; announcing "
            "that this node is alive",
            "state=%s incarnation=%u", myco_member_state_name(record->state), record->incarnation);
        myco__local_health_score_add(swim, 1);
        myco__advance_nonce_counter(swim);
        myco__raise_incarnation(swim, record->incarnation);
    } else if (!is_same_generation || record->incarnation < self->incarnation) {
        myco__queue_add(swim, &swim->self); /* Gossip our record, as the sender's is outdated. */
    }
}

static void confirm_suspicion(
    struct myco_swim *swim, struct myco__member *member, const struct myco__member_update *record)
{
    bool has_new_accuser = false;
    for (unsigned i = 0; i < record->accuser_count; i++) {
        has_new_accuser |= myco__suspicion_confirm(swim, member, record->accuser_ids[i]);
    }
    if (has_new_accuser) myco__queue_add(swim, member);
}

struct myco_member myco__member_of_update(const struct myco__member_update *record)
{
    return (struct myco_member){.id = record->id,
        .generation = record->generation,
        .incarnation = record->incarnation,
        .state = record->state,
        .addr = record->addr,
        .name = record->name,
        .meta = record->meta.data,
        .meta_size = (uint16_t)record->meta.size};
}

/* Asks accepts_member whether the member is in this cluster. Partial records are always
 * accepted. */
static bool is_member_accepted(struct myco_swim *swim, const struct myco__member_update *record)
{
    if (!swim->events.accepts_member || !record->has_member_details) return true;
    struct myco_member candidate = myco__member_of_update(record);
    return swim->events.accepts_member(&candidate, swim->events.data);
}

/* Two IDs cannot share an address, so a new node there means that the old one is gone. If the old
 * one is alive after all, it refutes its death. */
static void displace_members_at(struct myco_swim *swim, struct myco_addr addr, uint64_t new_id)
{
    for (uint32_t i = 0; i < swim->order_count; i++) {
        const struct myco_member *member = &swim->probe_order[i]->pub;
        if (member->id != new_id && myco_addr_equal(&member->addr, &addr))
            myco_swim_report_address_taken_over(swim, member->id);
    }
}

void myco__members_merge(
    struct myco_swim *swim, const struct myco__member_update *record, uint64_t sender, bool sync)
{
    if (record->id == swim->self.pub.id) {
        merge_own_record(swim, record);
        return;
    }
    struct myco__member *member = myco__member_get(swim, record->id);
    /* The process that is known first stays. Member lists tell its duplicate of it. */
    if (member && member->pub.state == MYCO_MEMBER_ALIVE &&
        myco__is_duplicate_of(&member->pub, record))
        return;
    int comparison = member ? compare_versions(record, &member->pub) : 1;
    if (comparison < 0) return;
    if (comparison == 0 && record->state != MYCO_MEMBER_SUSPECT) {
        myco__queue_count_duplicate(swim, member);
        return;
    }
    if (!is_member_accepted(swim, record)) {
        if (member) myco__members_drop(swim, member);
        return;
    }
    bool just_joined = myco_now_ms(swim->env) < swim->just_joined_until_ms;
    bool should_gossip = !sync || record->id == sender || !just_joined;
    if (!member) {
        add_member(swim, record, should_gossip);
        member = myco__member_get(swim, record->id);
        if (member && record->id == sender && record->state == MYCO_MEMBER_ALIVE)
            displace_members_at(swim, member->pub.addr, sender);
        return;
    }
    struct myco__member_update update = *record;
    if (sync && update.state == MYCO_MEMBER_DEAD && myco__member_is_live(member)) {
        update.state = MYCO_MEMBER_SUSPECT;
        update.accuser_ids[0] = sender;
        update.accuser_count = 1;
        update.age_ms = 0;
        comparison = compare_versions(&update, &member->pub);
    }
    if (comparison > 0) {
        apply_update(swim, member, &update, should_gossip);
    } else if (comparison == 0 && update.state == MYCO_MEMBER_SUSPECT) {
        confirm_suspicion(swim, member, &update);
    }
}

void myco__member_set_state(
    struct myco_swim *swim, struct myco__member *member, enum myco_member_state state)
{
    struct myco__member_update record = {.id = member->pub.id,
        .generation = member->pub.generation,
        .incarnation = member->pub.incarnation,
        .state = state,
        .accuser_ids = {swim->self.pub.id},
        .accuser_count = 1};
    if (compare_versions(&record, &member->pub) > 0) {
        apply_update(swim, member, &record, true);
    } else if (state == MYCO_MEMBER_SUSPECT && member->pub.state == state) {
        confirm_suspicion(swim, member, &record);
    }
}

static uint64_t member_digest(const struct myco_member *pub)
{
    return myco_hash_mix(myco_hash_mix(pub->id, pub->generation), pub->incarnation);
}

/* The digest is equal on nodes that know the same live members, regardless of their order. */
uint64_t myco__members_digest(const struct myco_swim *swim)
{
    uint64_t digest =
        swim->self.pub.state == MYCO_MEMBER_ALIVE ? member_digest(&swim->self.pub) : 0;
    MYCO_MAP_EACH (struct myco__member, member, &swim->members) {
        if (myco__member_is_live(member)) digest ^= member_digest(&member->pub);
    }
    return digest;
}

void myco__members_drop(struct myco_swim *swim, struct myco__member *member)
{
    struct myco_member previous = member->pub;
    myco__queue_remove(swim, member);
    myco__suspicion_stop(member);
    remove_from_probe_order(swim, member);
    count_member(swim, &previous, -1);
    myco_map_del(&swim->members, previous.id);
    if (swim->events.on_member) swim->events.on_member(NULL, &previous, swim->events.data);
    myco_free(member->name_and_meta);
    myco_free(member);
    update_alive_metric(swim);
}

void myco__members_expire(struct myco_swim *swim, uint64_t now_ms)
{
    MYCO_MAP_EACH (struct myco__member, member, &swim->members) {
        bool is_client = myco_generation_is_client(member->pub.generation);
        uint64_t retention_ms = is_client ? CLIENT_TOMBSTONE_MS : swim->forget_ms;
        if (!myco__member_is_live(member) && now_ms >= member->pub.changed_ms + retention_ms) {
            myco__members_drop(swim, member);
        } else {
            schedule_client_expiry(swim, &member->pub);
        }
    }
}

void myco__members_free(struct myco_swim *swim)
{
    MYCO_MAP_EACH (struct myco__member, member, &swim->members) {
        myco__suspicion_stop(member);
        myco_free(member->name_and_meta);
        myco_free(member);
    }
    myco_map_free(&swim->members);
    myco_free(swim->probe_order);
}
