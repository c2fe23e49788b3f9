/* See shard_read_lease.h.
 *
 *     replica ── LEASE_REQUEST (stamp, reads) ──────────▶ primary
 *             ◀─ LEASE_GRANT (stamp, duration, commit) ──
 *             ◀─ LEASE_REVOKE ───────────────────────────
 *             ── LEASE_RELEASE (stamp) ─────────────────▶
 *
 * The stamp is the replica's time of the request, and its lease counts from then. A release covers
 * every request up to its stamp. A lost message only causes a delay. */
#include "store/shard_internal.h"

#include "base/mem.h"

/* Shortens a duration by 2 %, because each of the two nodes' clocks may drift by 1 %. */
static uint64_t subtract_drift(uint64_t ns)
{
    return ns - ns / 50;
}

static void send_read_lease_release(struct myco_shard *shard)
{
    struct myco_buf payload = {0};
    myco__follower_write_header(shard, MYCO__MSG_LEASE_RELEASE, &payload);
    myco_buf_u64(&payload, shard->read_lease.released_ns);
    /* If this is lost, the primary waits until the lease expires. */
    (void)myco__follower_send(shard, shard->primary_node, &payload);
}

void myco__read_lease_on_record(struct myco_shard *shard, const struct myco__record *record)
{
    struct myco_unapplied_keys *unapplied = shard->read_lease.unapplied_keys;
    if (!unapplied) return;
    for (uint32_t i = 0; i < record->change_count; i++)
        __atomic_store_n(&unapplied->offsets[myco_unapplied_key_bucket(record->changes[i].hash)],
            record->offset, __ATOMIC_RELEASE);
    __atomic_store_n(&unapplied->newest, record->offset, __ATOMIC_RELEASE);
}

void myco__read_lease_on_applied(struct myco_shard *shard)
{
    struct myco_unapplied_keys *unapplied = shard->read_lease.unapplied_keys;
    if (unapplied) __atomic_store_n(&unapplied->applied, shard->log.applied, __ATOMIC_RELEASE);
}

void myco_shard_request_read_lease(struct myco_shard *shard, uint64_t reads)
{
    struct myco_buf payload = {0};
    struct myco__read_lease *lease = &shard->read_lease;
    if (shard->role != MYCO__ROLE_FOLLOWER || !shard->log_matched) return;
    if (!lease->unapplied_keys) {
        lease->unapplied_keys = myco_alloc_cache_aligned(sizeof *lease->unapplied_keys);
        myco__read_lease_on_applied(shard);
        for (size_t i = shard->log.applied_count; i < shard->log.count; i++)
            myco__read_lease_on_record(shard, myco__log_at(&shard->log, i));
    }
    uint64_t now_ns = myco_now_ns(shard->env);
    lease->requested_ns = now_ns > lease->requested_ns ? now_ns : lease->requested_ns + 1;
    myco__follower_write_header(shard, MYCO__MSG_LEASE_REQUEST, &payload);
    myco_buf_u64(&payload, lease->requested_ns);
    myco_buf_u64(&payload, reads);
    /* Without a lease, reads go to the primary, and later ones request it again. */
    (void)myco__follower_send(shard, shard->primary_node, &payload);
}

void myco__read_lease_drop(struct myco_shard *shard)
{
    struct myco__read_lease *lease = &shard->read_lease;
    struct myco_unapplied_keys *unapplied = lease->unapplied_keys;
    if (!unapplied) return;
    *lease = (struct myco__read_lease){
        .requested_ns = lease->requested_ns, .released_ns = lease->requested_ns};
    shard->effects.read_lease_changed(shard->effects.data);
    myco_domain_retire(shard->options.domain, unapplied, sizeof *unapplied);
}

void myco_shard_release_read_lease(struct myco_shard *shard)
{
    bool may_hold_lease = shard->read_lease.unapplied_keys != NULL;
    myco__read_lease_drop(shard);
    if (may_hold_lease) send_read_lease_release(shard);
}

void myco__read_lease_on_revoke(struct myco_shard *shard)
{
    myco__read_lease_drop(shard);
    send_read_lease_release(shard);
}

/* Accepts a read lease, unless this replica lacks committed records (possible after data loss). */
void myco__read_lease_on_grant(struct myco_shard *shard, struct myco_reader *reader)
{
    struct myco__read_lease *lease = &shard->read_lease;
    uint64_t request_ns = myco_read_u64(reader), duration_ns = myco_read_u64(reader);
    uint64_t commit_offset = myco_read_u64(reader);
    if (!myco_read_done(reader) || duration_ns > MYCO_READ_LEASE_MS * UINT64_C(1000000)) {
        myco__shard_count_bad_message(shard);
        return;
    }
    if (request_ns <= lease->released_ns || request_ns > lease->requested_ns) return;
    if (shard->log.last < commit_offset || request_ns + duration_ns <= lease->until_ns) return;
    lease->until_ns = request_ns + duration_ns;
    shard->effects.read_lease_changed(shard->effects.data);
}

uint64_t myco_shard_read_lease_end_ns(const struct myco_shard *shard)
{
    return shard->read_lease.until_ns;
}

struct myco_unapplied_keys *myco_shard_unapplied_keys(const struct myco_shard *shard)
{
    return shard->read_lease.unapplied_keys;
}

static struct myco__lease_grant *find_grant(
    const struct myco_shard *shard, uint64_t node, uint64_t generation)
{
    for (size_t i = 0; i < shard->grant_count; i++)
        if (shard->grants[i].node == node && shard->grants[i].generation == generation)
            return &shard->grants[i];
    return NULL;
}

/* Drops read leases that have expired, or whose holder has restarted (has a newer generation). */
static void drop_ended_grants(struct myco_shard *shard)
{
    if (!shard->grants) return;
    uint64_t now_ns = myco_now_ns(shard->env);
    for (size_t i = shard->grant_count; i-- > 0;) {
        struct myco__lease_grant *grant = &shard->grants[i];
        const struct myco__member *member = myco__member_find(shard, grant->node);
        if (now_ns >= grant->until_ns || (member && member->generation > grant->generation))
            *grant = shard->grants[--shard->grant_count];
    }
    if (shard->grant_count) return;
    myco_free(shard->grants);
    shard->grants = NULL;
}

/* All commits must be applied, so that the primary's reads are never older than the replica's. */
static bool can_grant_lease(const struct myco_shard *shard, const struct myco__member *member)
{
    return shard->effects.read_lease_window && shard->options.level != MYCO_LEVEL_MEMORY &&
           myco_shard_is_serving(shard) && !shard->sealed && !shard->suspended && member->in_sync &&
           shard->log.applied == shard->log.commit;
}

void myco__read_lease_on_request(
    struct myco_shard *shard, struct myco__member *member, struct myco_reader *reader)
{
    uint64_t request_ns = myco_read_u64(reader), reads = myco_read_u64(reader);
    if (!myco_read_done(reader)) {
        myco__shard_count_bad_message(shard);
        return;
    }
    if (!can_grant_lease(shard, member)) return;
    uint64_t window_ns = shard->effects.read_lease_window(member->node, reads, shard->effects.data);
    if (window_ns == 0) return;
    struct myco__lease_grant *grant = find_grant(shard, member->node, member->generation);
    if (!grant) {
        shard->grants = myco_realloc(shard->grants, ++shard->grant_count * sizeof *grant);
        grant = &shard->grants[shard->grant_count - 1];
        *grant = (struct myco__lease_grant){.node = member->node, .generation = member->generation};
    }
    uint64_t until_ns = myco_now_ns(shard->env) + window_ns;
    if (until_ns > grant->until_ns) grant->until_ns = until_ns;
    if (request_ns > grant->stamp) grant->stamp = request_ns;
    grant->is_revoked = false;
    struct myco_buf payload = {0};
    myco__member_write_header(shard, member, MYCO__MSG_LEASE_GRANT, &payload);
    myco_buf_u64(&payload, request_ns);
    myco_buf_u64(&payload, subtract_drift(window_ns));
    myco_buf_u64(&payload, shard->log.commit);
    myco__member_send(shard, member, false, &payload);
}

void myco__read_lease_on_release(
    struct myco_shard *shard, uint64_t node, uint64_t generation, struct myco_reader *reader)
{
    uint64_t release_ns = myco_read_u64(reader);
    struct myco__lease_grant *grant = find_grant(shard, node, generation);
    if (!myco_read_done(reader))
        myco__shard_count_bad_message(shard);
    else if (grant && grant->stamp <= release_ns)
        grant->until_ns = 0;
}

bool myco_shard_revoke_read_leases(struct myco_shard *shard)
{
    drop_ended_grants(shard);
    for (size_t i = 0; i < shard->grant_count; i++) {
        struct myco__lease_grant *grant = &shard->grants[i];
        struct myco__member *member = myco__member_find(shard, grant->node);
        struct myco_buf payload = {0};
        if (!member || grant->is_revoked) continue;
        myco__member_write_header(shard, member, MYCO__MSG_LEASE_REVOKE, &payload);
        grant->is_revoked = myco__member_send(shard, member, false, &payload) == 0;
    }
    return shard->grant_count == 0;
}

uint64_t myco__read_leases_cap_commit_offset(struct myco_shard *shard, uint64_t offset)
{
    uint64_t commit_limit = offset;
    drop_ended_grants(shard);
    for (size_t i = 0; i < shard->grant_count; i++) {
        const struct myco__lease_grant *grant = &shard->grants[i];
        const struct myco__member *member = myco__member_find(shard, grant->node);
        uint64_t acked = member ? member->acked_offset : 0;
        if (acked >= commit_limit) continue;
        commit_limit = acked;
        myco_timer_start_at(&shard->flush_timer, grant->until_ns);
    }
    return commit_limit;
}

bool myco__read_lease_is_held(const struct myco_shard *shard, const struct myco__member *member)
{
    return find_grant(shard, member->node, member->generation) != NULL;
}
