/* See store_lease.h. A lease object contains u64 cluster ID, the leader's address, u64 takeover_ms,
 * u64 backup_ms and u32 CRC32C. A request takes these steps, as far as they apply:
 *
 *     PUT a lease object         A renewal
 *     PUT an existing key        A poll that has found the owner silent, to test for an outage
 *     GET the next claim         A node that knows no claim yet lists them instead.
 *     LIST that claim            Unless the GET has shown that it is missing
 *     LIST the heads             Not on the leader
 *     LIST the newest block
 *     GET the newest head        A node that has not joined */
#include "core/object_store/store_lease.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/parse_units.h"
#include "consensus/leader/command_submission.h"
#include "consensus/leader/lease.h"
#include "core/object_store/store_internal.h"
#include "core/object_store/store_lease_keys.h"
#include "core/object_store/uploads.h"
#include "object/chain.h"

#define RENEWALS_PER_BLOCK     1000 /* So one page lists a block. */
#define RENEWALS_PER_PERIOD    4
#define POLLS_PER_PERIOD       20
#define NODE_LEASES_PER_PERIOD 4 /* The period is at least this many node leases long. */
#define REQUESTS_MAX           8 /* Requests overlap, so that a slow one does not end the lease. */
#define RELEASE_TIMEOUT_MS     4000 /* For a renewal in flight, a listing and the deletions. */
#define CLOCK_JUMP_MS          500
#define NS_PER_MS              UINT64_C(1000000)

struct lease_request {
    struct myco_core *core;
    struct lease_renewal renewal; /* Zeroed in a poll. */
    uint64_t began_ns;
    uint64_t next_claim; /* The claim that is being read. */
    char claim_key[STORE_LEASE_KEY_SIZE];
    bool was_claim_read; /* The GET has returned an object. */
    /* Of the other clusters' objects: a hash of their keys (0 if none), and the longest period. */
    uint64_t signature, period_ms;
    char newest_head[STORE_LEASE_KEY_SIZE];
    struct myco_err write_error; /* Of a poll, which continues to read. */
};

struct core_store_lease *core_store_lease(const struct myco_core *core)
{
    return &core->store_check->lease;
}

static void end_request(struct lease_request *request, int status, const char *message)
{
    struct core_store *store = request->core->store_check;
    store->lease.request_count--;
    if (status && request->renewal.incarnation) store_lease_schedule_cleanup(&store->lease);
    if (!store->stopped) {
        if (status || request->write_error.code)
            store_record_failure(
                store, &store->lease_failure, status ? message : request->write_error.message);
        else
            store_record_success(store, &store->lease_failure);
        core_schedule_state_refresh(store->core);
    }
    myco_free(request);
}

static void encode_owner(const struct myco_core *core, struct myco_buf *out)
{
    const struct core_store_owner *owner = &core_store_lease(core)->owner;
    myco_buf_u64(out, core->state->cluster);
    myco_buf_addr(out, &core->addr);
    myco_buf_u64(out, owner->takeover_ms);
    myco_buf_u64(out, owner->backup_ms);
    myco_buf_u32(out, myco_crc32c(0, out->data, out->size));
}

static bool decode_owner(const struct myco_buf *bytes, struct core_store_owner *owner)
{
    struct myco_reader in = myco_reader(bytes->data, bytes->size);
    owner->cluster = myco_read_u64(&in);
    owner->addr = myco_read_addr(&in);
    owner->takeover_ms = myco_read_u64(&in);
    owner->backup_ms = myco_read_u64(&in);
    uint32_t crc = myco_crc32c(0, bytes->data, bytes->size - myco_read_left(&in));
    return myco_read_u32(&in) == crc && !in.failed;
}

/* Returns whether this node may still choose the cluster that it joins. */
static bool seeks_owner(const struct myco_core *core)
{
    return !core->joined && !core_store_lease(core)->claimed_incarnation;
}

static void on_owner_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct lease_request *request = data;
    struct core_store_lease *lease = core_store_lease(request->core);
    struct core_store_owner owner = {
        .incarnation = store_lease_parse_head(request->newest_head).incarnation};
    if (status == 0 && !decode_owner(bytes, &owner)) {
        status = MYCO_ECORRUPT;
        message = "the lease object is corrupt, or was encrypted with a --store-key";
    }
    if (status == 0 && owner.cluster && owner.incarnation >= lease->owner.incarnation &&
        seeks_owner(request->core))
        lease->owner = owner;
    /* If the object is gone, a renewal has replaced it. */
    end_request(request, status == MYCO_ENOTFOUND ? 0 : status, message);
}

/* Returns since when the owner is known to be silent. A rival that has just claimed the store gets a
 * period in which to write its first object, and a cluster one in which to elect a leader. */
static uint64_t suspected_since_ns(const struct core_store_lease *lease)
{
    return max_u64(
        max_u64(lease->silence.since_ns, lease->silence.claimed_ns), lease->leader_seen_ns);
}

/* A member waits even if there is no lease object. */
static uint64_t awaited_period_ns(const struct lease_request *request)
{
    const struct myco_core *core = request->core;
    return (request->signature || !core->joined ? request->period_ms
                                                : core->options.store_lease_ms) *
           NS_PER_MS;
}

/* Updates how long the other clusters' lease objects have been unchanged. */
static void measure_silence(const struct lease_request *request)
{
    struct myco_core *core = request->core;
    struct core_store_lease *lease = core_store_lease(core);
    struct myco_store_silence *silence = &lease->silence;
    uint64_t now_ns = myco_now_ns(core->env),
             own_period_ns = core->options.store_lease_ms * NS_PER_MS;
    uint64_t wait_ns = myco_lease_add_clock_drift(awaited_period_ns(request));
    /* After an outage of the store, the owner gets a whole period in which to renew. A store that is
     * always slow also leaves gaps, because the number of requests is limited. */
    bool was_interrupted =
        now_ns - silence->listed_ns > own_period_ns / 2 + lease->listing_duration_ns;
    if (request->signature != silence->signature || was_interrupted) silence->since_ns = now_ns;
    silence->signature = request->signature;
    silence->listed_ns = now_ns;
    lease->listing_began_ns = request->began_ns;
    lease->listing_duration_ns = now_ns - request->began_ns;
    uint64_t since_ns =
        request->renewal.incarnation ? silence->since_ns : suspected_since_ns(lease);
    /* After an outage of writes alone, it gets long enough for several attempts. */
    bool could_renew = request->renewal.incarnation ||
                       (lease->writable_ns > since_ns &&
                           request->began_ns >= lease->writable_ns + own_period_ns / 3);
    lease->has_expired = !wait_ns || (could_renew && request->began_ns >= since_ns + wait_ns);
}

static void add_to_signature(struct lease_request *request, const char *key)
{
    request->signature = myco_hash_mix(request->signature, myco_hash_str(key)) | 1;
}

static void on_block_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct lease_request *request = data;
    struct myco_core *core = request->core;
    struct core_store_lease *lease = core_store_lease(core);
    struct myco_object_store *store = core_backup_store(core);
    if (status) {
        end_request(request, status, message);
        return;
    }
    for (size_t i = 0; i < count; i++) add_to_signature(request, infos[i].key);
    if (request->renewal.incarnation == lease->claimed_incarnation &&
        request->began_ns >= lease->listing_began_ns)
        measure_silence(request);
    if (seeks_owner(core) && request->signature &&
        store_lease_parse_head(request->newest_head).incarnation == lease->silence.claimed)
        store->ops->get(store, request->newest_head, 0, 0, on_owner_read, request);
    else
        end_request(request, 0, "");
}

static void on_heads_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct lease_request *request = data;
    struct myco_object_store *store = core_backup_store(request->core);
    char newest_block[STORE_LEASE_KEY_SIZE] = "";
    for (size_t i = 0; !status && i < count; i++) {
        struct lease_renewal head = store_lease_parse_head(infos[i].key);
        if (!head.incarnation || head.incarnation == request->renewal.incarnation) continue;
        request->period_ms = max_u64(request->period_ms, head.period_ms);
        add_to_signature(request, infos[i].key);
        myco_text_copy(request->newest_head, sizeof request->newest_head, infos[i].key);
        if (head.block) store_lease_block_prefix(newest_block, &head);
    }
    if (*newest_block)
        store->ops->list(store, newest_block, on_block_listed, request);
    else
        on_block_listed(status, message, NULL, 0, request);
}

static void note_claim(struct myco_core *core, uint64_t incarnation)
{
    struct myco_store_silence *silence = &core_store_lease(core)->silence;
    if (incarnation <= silence->claimed) return;
    silence->claimed = incarnation;
    silence->claimed_ns = myco_now_ns(core->env);
}

static void on_claims_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct lease_request *request = data;
    if (!status)
        note_claim(request->core, myco_markers_summarize(infos, count, 0).claimed_incarnation);
    on_heads_listed(status, message, infos, count, request);
}

static enum core_lease_object object_kind(const struct lease_renewal *renewal)
{
    return renewal->block && renewal->block != renewal->number ? CORE_LEASE_ENTRY : CORE_LEASE_HEAD;
}

/* The newer of two objects outlasts every node lease that was granted under the older one. */
static void replace_previous_object(struct myco_core *core, const struct lease_renewal *renewal)
{
    char key[STORE_LEASE_KEY_SIZE], *kept = core_store_lease(core)->keys[object_kind(renewal)];
    store_lease_key(key, object_kind(renewal), renewal);
    bool is_newer = strcmp(key, kept) > 0;
    store_lease_delete(core, is_newer ? kept : key);
    if (is_newer) myco_text_copy(kept, sizeof key, key);
}

static void on_renewed(const struct lease_request *request)
{
    struct myco_core *core = request->core;
    struct core_store_lease *lease = core_store_lease(core);
    const struct lease_renewal *renewal = &request->renewal;
    replace_previous_object(core, renewal);
    if (!renewal->term || lease->release_ms) return; /* A founder still waits for older leases. */
    bool could_grant = myco_lease_can_grant(core->lease);
    myco_lease_extend_limit(
        core->lease, renewal->term, request->began_ns, renewal->period_ms * NS_PER_MS);
    lease->renewed_ms = myco_now_ms(core->env);
    /* The previous leader, or an outage, may have left objects behind. */
    if ((!could_grant || store_lease_is_cleanup_due(lease)) && myco_lease_can_grant(core->lease))
        store_lease_clean_up(core, renewal);
}

static void read_next_claim(struct lease_request *request, uint64_t incarnation);

static void on_claim_missing(struct lease_request *request)
{
    struct myco_object_store *store = core_backup_store(request->core);
    if (request->renewal.incarnation) on_renewed(request);
    if (request->renewal.term)
        end_request(request, 0, "");
    else
        store->ops->list(store, LEASE_HEAD_PREFIX, on_heads_listed, request);
}

static void on_next_claim_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct lease_request *request = data;
    if (status) {
        end_request(request, status, message);
    } else if (myco_object_find(infos, count, request->claim_key)) {
        note_claim(request->core, request->next_claim);
        if (request->renewal.incarnation)
            end_request(request, 0, "");
        else
            read_next_claim(request, request->next_claim);
    } else if (request->was_claim_read) {
        end_request(request, MYCO_EUNAVAILABLE, "the store returns a claim that it does not list");
    } else {
        on_claim_missing(request);
    }
}

/* Some stores deny the read of a missing key, and a proxy may answer it with a page of its own. */
static void on_claim_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct lease_request *request = data;
    struct myco_object_store *store = core_backup_store(request->core);
    (void)bytes;
    request->was_claim_read = !status || myco_chain_is_unreadable(status, message);
    if (status == MYCO_ENOTFOUND)
        on_claim_missing(request);
    else if (request->was_claim_read || status == MYCO_EDENIED)
        store->ops->list(store, request->claim_key, on_next_claim_listed, request);
    else
        end_request(request, status, message);
}

static void read_next_claim(struct lease_request *request, uint64_t incarnation)
{
    struct myco_object_store *store = core_backup_store(request->core);
    char *key = request->claim_key;
    request->next_claim = incarnation + 1;
    snprintf(key, STORE_LEASE_KEY_SIZE, MYCO_MARKER_PREFIX "%" PRIu64, request->next_claim);
    store->ops->get(store, key, 0, 0, on_claim_read, request);
}

static void on_object_written(int status, const char *message, void *data)
{
    struct lease_request *request = data;
    struct core_store_lease *lease = core_store_lease(request->core);
    const struct lease_renewal *renewal = &request->renewal;
    if (!status && renewal->number == renewal->block)
        lease->written_block = max_u32(lease->written_block, renewal->block);
    /* Nobody would find an entry without a head, so the next renewal then begins another block. */
    bool lacks_head = lease->written_block < renewal->block;
    if (lacks_head && lease->block == renewal->block) lease->block = 0;
    if (status || lacks_head)
        end_request(request, status, message);
    else
        read_next_claim(request, renewal->incarnation);
}

static struct lease_request *new_request(struct myco_core *core)
{
    struct lease_request *request = myco_alloc(sizeof *request);
    request->core = core;
    request->began_ns = myco_now_ns(core->env);
    core_store_lease(core)->request_count++;
    core_store_lease(core)->request_ms = myco_now_ms(core->env);
    return request;
}

static void renew(struct myco_core *core, uint64_t incarnation, uint64_t term)
{
    struct core_store_lease *lease = core_store_lease(core);
    struct lease_request *request = new_request(core);
    struct myco_buf bytes = {0};
    char key[STORE_LEASE_KEY_SIZE];
    uint32_t number = ++lease->renewal_count;
    uint32_t period_ms = max_u32(core->options.store_lease_ms,
        NODE_LEASES_PER_PERIOD * core->state->lease.longest_running_lease_ms);
    bool continues_block = lease->block && term == lease->term && period_ms == lease->period_ms &&
                           number - lease->block < RENEWALS_PER_BLOCK;
    if (!continues_block)
        lease->block =
            term && myco_state_feature(core->state, MYCO_FEATURE_LEASE_BLOCKS) ? number : 0;
    lease->term = term;
    lease->period_ms = period_ms;
    request->renewal = (struct lease_renewal){incarnation, term, number, period_ms, lease->block};
    store_lease_key(key, object_kind(&request->renewal), &request->renewal);
    encode_owner(core, &bytes);
    myco_object_put_buf(core_backup_store(core), key, &bytes, 0, on_object_written, request);
}

static void on_writes_tested(int status, const char *message, void *data)
{
    struct lease_request *request = data;
    struct core_store_lease *lease = core_store_lease(request->core);
    if (status && status != MYCO_EEXISTS)
        myco_err(&request->write_error, status, "%s", message);
    else if (lease->writable_ns <= suspected_since_ns(lease))
        lease->writable_ns = myco_now_ns(request->core->env);
    if (status == MYCO_ECANCELED)
        end_request(request, status, message);
    else
        read_next_claim(request, lease->silence.claimed);
}

/* Repeats the put-if-absent of an object that exists, so the test changes nothing. */
static void test_writes(struct lease_request *request)
{
    struct myco_object_store *store = core_backup_store(request->core);
    uint64_t claimed = core_store_lease(request->core)->silence.claimed;
    char key[STORE_LEASE_KEY_SIZE] = "probe";
    if (store->put_if_absent_verified && claimed)
        snprintf(key, sizeof key, MYCO_MARKER_PREFIX "%" PRIu64, claimed);
    store->ops->put(store, key, myco_str("test"), MYCO_OBJECT_IF_ABSENT, on_writes_tested, request);
}

static void poll_store(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    struct myco_object_store *store = core_backup_store(core);
    uint64_t since_ns = suspected_since_ns(lease);
    uint64_t half_period_ns = core->options.store_lease_ms / 2 * NS_PER_MS;
    if (core->state->cluster) note_claim(core, core->state->incarnation);
    bool is_suspicious = lease->silence.listed_ns >= since_ns + half_period_ns;
    if (is_suspicious && lease->writable_ns <= since_ns && !lease->has_expired)
        test_writes(new_request(core));
    else if (lease->silence.claimed)
        read_next_claim(new_request(core), lease->silence.claimed);
    else if (!lease->request_count) /* This listing grows with each start, so it can be slow. */
        store->ops->list(store, MYCO_MARKER_PREFIX, on_claims_listed, new_request(core));
}

static void on_claimed(int status, const char *message, struct myco_manifest *claim, void *data)
{
    struct core_store *store = data;
    if (store->stopped) return;
    store->lease.is_claiming = store->lease.has_expired = false;
    store->lease.writable_ns = 0;
    if (status && status != MYCO_EEXISTS)
        store_record_failure(store, &store->lease_failure, message);
    if (status) return; /* The next poll shows whether to try again. */
    store->lease.silence.own_claim = claim->incarnation;
    note_claim(store->core, claim->incarnation);
    core_schedule_state_refresh(store->core);
}

void core_store_lease_claim(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    lease->is_claiming = true;
    myco_chain_claim_as_founder(core->store_check->chain, core->identity.cluster_name_hash,
        lease->silence.claimed, core->identity.id, on_claimed, core->store_check);
}

bool core_store_lease_is_failing(const struct myco_core *core)
{
    return core->store_check->lease_failure.since_ms != 0;
}

static bool is_only_member(const struct myco_core *core)
{
    return store_cluster_info_for(core, core->identity.id).is_only_member &&
           !core->state->clients.count;
}

static bool has_own_objects(const struct core_store_lease *lease)
{
    return *lease->keys[CORE_LEASE_HEAD] || *lease->keys[CORE_LEASE_ENTRY];
}

static void delete_own_objects(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    uint32_t next = lease->renewal_count + 1;
    for (int kind = 0; kind < CORE_LEASE_OBJECT_KINDS; kind++) {
        store_lease_delete(core, lease->keys[kind]);
        *lease->keys[kind] = 0;
    }
    if (lease->term)
        store_lease_clean_up(
            core, &(struct lease_renewal){core->state->incarnation, lease->term, next, 0, next});
}

/* Deletes the cluster's lease objects, once the node leases that they cover have expired. */
static void advance_release(struct myco_core *core)
{
    struct core_store *store = core->store_check;
    struct core_store_lease *lease = &store->lease;
    void (*done)(void *data) = lease->on_released;
    uint64_t waited_ms = myco_now_ms(core->env) - lease->release_ms;
    uint64_t wait_ms =
        is_only_member(core)
            ? 0
            : myco_lease_add_clock_drift(core->state->lease.longest_running_lease_ms) + 2;
    bool has_objects = has_own_objects(lease) || (lease->term && store_lease_is_cleanup_due(lease));
    if (has_objects && waited_ms >= wait_ms && !lease->request_count) delete_own_objects(core);
    if (has_objects || lease->cleanup_count) {
        if (waited_ms < wait_ms + RELEASE_TIMEOUT_MS) return;
        store_record_failure(store, &store->lease_failure, "the object store does not reply");
    }
    lease->on_released = NULL;
    done(lease->release_data);
}

bool core_store_lease_release(struct myco_core *core, void (*done)(void *data), void *data)
{
    struct core_store_lease *lease = core_store_lease(core);
    if (!lease->term && !has_own_objects(lease)) return false;
    lease->cleanup_renewal = lease->renewal_count; /* A leader's first renewal may be in flight. */
    lease->release_ms = myco_now_ms(core->env);
    lease->on_released = done;
    lease->release_data = data;
    myco_lease_invalidate(core->lease);
    advance_release(core);
    return true;
}

/* A node without a vote remembers its leader forever, so this also checks the connection. */
bool core_has_reachable_leader(struct myco_core *core)
{
    uint64_t leader = myco_raft_log_leader(core->log);
    return core->joined && (leader == core->identity.id || core_peer_is_up(core, leader));
}

/* A machine that resumes from a snapshot may have lost the store without any time passing on its
 * monotonic clock. A step of the wall clock, or a rejected manifest, is then the first sign. */
static void detect_resume(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    int64_t offset_ms = (int64_t)(core->env->ops->wall_ms(core->env) - myco_now_ms(core->env));
    if (lease->wall_offset_ms && offset_ms > lease->wall_offset_ms + CLOCK_JUMP_MS) {
        MYCO_WARN(core->env->log, "consensus",
            "the wall clock has jumped, as after a suspension, so this node renews its leases",
            "jump_ms=%" PRId64, offset_ms - lease->wall_offset_ms);
        myco_lease_invalidate(core->lease);
        lease->request_ms = 0;
    }
    if (core->uploads->fenced && !lease->was_fenced) lease->request_ms = 0;
    lease->wall_offset_ms = offset_ms;
    lease->was_fenced = core->uploads->fenced;
}

void core_store_lease_advance(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    detect_resume(core);
    uint64_t waited_ms =
        lease->request_ms ? myco_now_ms(core->env) - lease->request_ms : UINT64_MAX;
    bool is_poll_due = waited_ms >= core->options.store_lease_ms / POLLS_PER_PERIOD;
    if (core_has_reachable_leader(core) ||
        (!core->joined && core_peer_is_up(core, myco_commands_leader(core->commands)))) {
        lease->leader_seen_ns = myco_now_ns(core->env);
        lease->has_expired = false;
    }
    if (core->state->cluster && lease->claimed_incarnation) {
        lease->claimed_incarnation = 0;
        lease->has_expired = false;
    }
    if (lease->on_released) advance_release(core);
    /* A node that is elected while it closes would write a lease object that nobody deletes. */
    if (core->leave_stage == LEAVE_CLOSE) return;
    if (lease->release_ms || core->failed || lease->request_count >= REQUESTS_MAX) return;
    if (core->state->cluster && myco_raft_log_can_grant_leases(core->log)) {
        uint64_t term = myco_raft_log_term(core->log);
        lease->has_expired = false;
        if (term != lease->term || (is_poll_due && !myco_lease_can_grant(core->lease)) ||
            waited_ms >= core->options.store_lease_ms / RENEWALS_PER_PERIOD)
            renew(core, core->state->incarnation, term);
    } else if (lease->claimed_incarnation) {
        if (is_poll_due) renew(core, lease->claimed_incarnation, 0);
    } else if (is_poll_due && !core_has_reachable_leader(core)) {
        poll_store(core);
    }
}

void core_store_lease_set_claim(struct myco_core *core, uint64_t incarnation)
{
    struct core_store_lease *lease = core_store_lease(core);
    lease->claimed_incarnation = incarnation;
    note_claim(core, incarnation);
    lease->owner = (struct core_store_owner){.incarnation = incarnation};
    lease->has_expired = false;
    lease->listing_began_ns = myco_now_ns(core->env) + 1; /* Only later listings count. */
    lease->request_ms = 0;
}

bool core_store_lease_is_superseded(const struct myco_core *core)
{
    const struct core_store_lease *lease = core_store_lease(core);
    uint64_t incarnation = core->state->cluster         ? core->state->incarnation
                           : lease->claimed_incarnation ? lease->claimed_incarnation
                                                        : lease->owner.incarnation;
    return incarnation && lease->silence.claimed > incarnation;
}

bool core_store_lease_describe_wait(const struct myco_core *core, char *reason, size_t size)
{
    const struct core_store_lease *lease = core_store_lease(core);
    char addr[MYCO_ADDR_TEXT_MAX];
    if (core->joined || !lease->silence.signature || lease->has_expired) return false;
    if (lease->owner.cluster)
        snprintf(reason, size,
            "joining the owner of the object store at %s, which must have the same gossip key and "
            "CA, or waiting for its lease to expire",
            myco_addr_text(&lease->owner.addr, addr));
    else
        snprintf(reason, size, "waiting for a new cluster to take over the object store");
    return true;
}
