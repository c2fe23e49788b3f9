/* See store_lease.h. Each renewal writes a new object, whose key sorts after all earlier ones:
 *
 *     cluster/lease-<incarnation>-<Raft term>-<number>-<period in ms>
 *
 * It contains u64 cluster ID, the leader's address, u64 takeover_ms, u64 backup_ms and u32 CRC32C.
 * Safety depends only on the keys, which no late or repeated request can turn back. */
#include "core/object_store/store_lease.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/parse_units.h"
#include "consensus/leader/lease.h"
#include "core/object_store/store_internal.h"
#include "core/object_store/uploads.h"

#define LEASE_PREFIX           MYCO_MARKER_PREFIX "lease-"
#define RENEWALS_PER_PERIOD    4
#define POLLS_PER_PERIOD       20
#define NODE_LEASES_PER_PERIOD 4 /* The period is at least this many node leases long. */
#define REQUESTS_MAX           8 /* Requests overlap, so that a slow one does not end the lease. */
#define RELEASE_TIMEOUT_MS     2000
#define NS_PER_MS              UINT64_C(1000000)

/* A renewal, or if `incarnation` is 0, only a listing. */
struct lease_request {
    struct myco_core *core;
    uint64_t incarnation, term, began_ns;
    uint32_t period_ms;
    char key[STORE_LEASE_KEY_SIZE];
};

/* The lease objects in a listing. */
struct lease_summary {
    uint64_t signature; /* A hash of their keys, or 0 if there are none. */
    uint64_t period_ms; /* The longest period. */
    const char *newest_key;
};

struct core_store_lease *core_store_lease(const struct myco_core *core)
{
    return &core->store_check->lease;
}

/* Returns the incarnation in the key of a lease object, or 0 for any other key. */
static uint64_t incarnation_of(const char *key)
{
    if (strncmp(key, LEASE_PREFIX, strlen(LEASE_PREFIX)) != 0) return 0;
    return strtoull(key + strlen(LEASE_PREFIX), NULL, 16);
}

static struct lease_summary summarize_leases(
    const struct myco_object_info *infos, size_t count, uint64_t ignored_incarnation)
{
    struct lease_summary leases = {0};
    for (size_t i = 0; i < count; i++) {
        const char *key = infos[i].key;
        if (!incarnation_of(key) || incarnation_of(key) == ignored_incarnation) continue;
        uint64_t period_ms = (uint32_t)strtoul(strrchr(key, '-') + 1, NULL, 10);
        if (period_ms > leases.period_ms) leases.period_ms = period_ms;
        leases.signature = myco_hash_mix(leases.signature, myco_hash_str(key)) | 1;
        leases.newest_key = key;
    }
    return leases;
}

static void end_request(struct lease_request *request, int status, const char *message)
{
    struct core_store *store = request->core->store_check;
    store->lease.request_count--;
    myco_free(request);
    if (store->stopped) return;
    if (status)
        store_record_failure(store, &store->lease_failure, message);
    else
        store_record_success(store, &store->lease_failure);
    core_schedule_state_refresh(store->core);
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
    struct core_store_owner owner = {.incarnation = incarnation_of(request->key)};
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

/* Updates how long the other clusters' lease objects have been unchanged. */
static void measure_silence(const struct lease_request *request, const struct lease_summary *leases)
{
    struct myco_core *core = request->core;
    struct core_store_lease *lease = core_store_lease(core);
    struct myco_store_silence *silence = &lease->silence;
    uint64_t now_ns = myco_now_ns(core->env), own_period_ms = core->options.store_lease_ms;
    /* After an outage of the store, the owner gets a whole period in which to renew. */
    bool was_interrupted = now_ns - silence->listed_ns > own_period_ms / 2 * NS_PER_MS;
    if (leases->signature != silence->signature || was_interrupted) silence->since_ns = now_ns;
    silence->signature = leases->signature;
    silence->listed_ns = now_ns;
    lease->listing_began_ns = request->began_ns;
    /* A rival that has just claimed the store gets a period in which to write its first object. */
    uint64_t since_ns = max_u64(silence->since_ns, request->incarnation ? 0 : silence->claimed_ns);
    /* A member waits even if there is no lease object, as its cluster may be electing a leader. */
    uint64_t period_ms = leases->signature || !core->joined ? leases->period_ms : own_period_ms;
    lease->has_expired = !period_ms || request->began_ns >= since_ns + myco_lease_add_clock_drift(
                                                                           period_ms * NS_PER_MS);
}

/* Ignores the result, because the next renewal deletes the object again. */
static void on_old_lease_deleted(int status, const char *message, void *data)
{
    (void)status, (void)message, (void)data;
}

/* The new object outlasts every node lease that was granted under an older one. */
static void delete_older_leases(
    const struct lease_request *request, const struct myco_object_info *infos, size_t count)
{
    struct myco_object_store *store = core_backup_store(request->core);
    for (size_t i = 0; i < count && strcmp(infos[i].key, request->key) < 0; i++) {
        uint64_t incarnation = incarnation_of(infos[i].key);
        /* A founder, whose term is 0, is still waiting for the other clusters' leases. */
        if (incarnation && (request->term || incarnation == request->incarnation))
            store->ops->del(store, infos[i].key, on_old_lease_deleted, NULL);
    }
}

static void on_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct lease_request *request = data;
    struct myco_core *core = request->core;
    struct core_store_lease *lease = core_store_lease(core);
    if (status) {
        end_request(request, status, message);
        return;
    }
    uint64_t claimed = myco_markers_summarize(infos, count, 0).claimed_incarnation;
    struct lease_summary leases = summarize_leases(infos, count, request->incarnation);
    if (claimed > lease->silence.claimed) {
        lease->silence.claimed = claimed;
        lease->silence.claimed_ns = myco_now_ns(core->env);
    }
    if (request->incarnation == lease->claimed_incarnation &&
        request->began_ns >= lease->listing_began_ns)
        measure_silence(request, &leases);
    if (request->incarnation && claimed <= request->incarnation) {
        if (request->term && !lease->release_ms)
            myco_lease_extend_limit(
                core->lease, request->term, request->began_ns, request->period_ms * NS_PER_MS);
        delete_older_leases(request, infos, count);
    }
    if (seeks_owner(core) && leases.newest_key && incarnation_of(leases.newest_key) == claimed) {
        struct myco_object_store *store = core_backup_store(core);
        myco_text_copy(request->key, sizeof request->key, leases.newest_key);
        store->ops->get(store, request->key, 0, 0, on_owner_read, request);
    } else {
        end_request(request, 0, "");
    }
}

static void list_leases(int status, const char *message, void *data)
{
    struct lease_request *request = data;
    struct myco_object_store *store = core_backup_store(request->core);
    if (status)
        end_request(request, status, message);
    else
        store->ops->list(store, MYCO_MARKER_PREFIX, on_listed, request);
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
    uint32_t period_ms_min = NODE_LEASES_PER_PERIOD * core->state->lease.longest_running_lease_ms;
    request->incarnation = incarnation;
    request->term = lease->term = term;
    request->period_ms = (uint32_t)max_u64(core->options.store_lease_ms, period_ms_min);
    snprintf(request->key, sizeof request->key,
        LEASE_PREFIX "%04x-%016" PRIx64 "-%08" PRIx32 "-%" PRIu32, (unsigned)incarnation, term,
        ++lease->renewal_count, request->period_ms);
    myco_text_copy(lease->key, sizeof lease->key, request->key);
    encode_owner(core, &bytes);
    myco_object_put_buf(core_backup_store(core), request->key, &bytes, 0, list_leases, request);
}

static void finish_release(int status, const char *message, void *data)
{
    struct core_store *store = data;
    void (*done)(void *data) = store->lease.on_released;
    if (store->stopped || !done) return;
    if (status) store_record_failure(store, &store->lease_failure, message);
    store->lease.on_released = NULL;
    done(store->lease.release_data);
}

static bool is_only_member(const struct myco_core *core)
{
    return store_cluster_info_for(core, core->identity.id).is_only_member &&
           !core->state->clients.count;
}

/* Deletes this node's lease object, once the node leases that it covers have expired. */
static void advance_release(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    struct myco_object_store *store = core_backup_store(core);
    uint64_t waited_ms = myco_now_ms(core->env) - lease->release_ms;
    uint64_t wait_ms =
        is_only_member(core)
            ? 0
            : myco_lease_add_clock_drift(core->state->lease.longest_running_lease_ms) + 2;
    if (waited_ms >= wait_ms + RELEASE_TIMEOUT_MS) {
        finish_release(MYCO_ETIMEDOUT, "the object store does not reply", core->store_check);
    } else if (waited_ms >= wait_ms && *lease->key && !lease->request_count) {
        store->ops->del(store, lease->key, finish_release, core->store_check);
        *lease->key = 0;
    }
}

bool core_store_lease_release(struct myco_core *core, void (*done)(void *data), void *data)
{
    struct core_store_lease *lease = core_store_lease(core);
    if (!*lease->key) return false;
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

void core_store_lease_advance(struct myco_core *core)
{
    struct core_store_lease *lease = core_store_lease(core);
    uint64_t waited_ms = myco_now_ms(core->env) - lease->request_ms;
    bool is_poll_due =
        !lease->request_ms || waited_ms >= core->options.store_lease_ms / POLLS_PER_PERIOD;
    if (core->state->cluster && lease->claimed_incarnation) {
        lease->claimed_incarnation = 0;
        lease->has_expired = false;
    }
    if (lease->release_ms) advance_release(core);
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
    } else if (core_has_reachable_leader(core)) {
        lease->has_expired = false;
    } else if (is_poll_due) {
        list_leases(0, "", new_request(core));
    }
}

void core_store_lease_set_claim(struct myco_core *core, uint64_t incarnation)
{
    struct core_store_lease *lease = core_store_lease(core);
    lease->claimed_incarnation = incarnation;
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
            "joining the owner of the object store at %s, or waiting for its lease to expire",
            myco_addr_text(&lease->owner.addr, addr));
    else
        snprintf(reason, size, "waiting for a new cluster to take over the object store");
    return true;
}
