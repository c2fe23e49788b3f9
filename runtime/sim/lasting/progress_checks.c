/* Checks that the cluster makes progress under faults that never heal (--lasting).
 *
 * This phase creates its own septa and injects the faults of faults.h. "The majority" is the
 * connected, working nodes. Shards with a verified in-sync replica there are checked by a deadline:
 *
 *   1. Every node of the majority can write to every checked shard. Those nodes pass their health
 *      checks, and isolated nodes fail theirs.
 *   2. Each checked shard has as many replicas as its septum and the majority allow, none moving.
 *   3. A resharding and a drain finish, and 1 and 2 hold again.
 *
 * A shard with a replica on a node at its memory limit rejects new data by design, so it must serve
 * a deletion instead. Every fourth seed cuts only the link between a primary and its replica, and
 * then no write may fail for longer than OUTAGE_MS_MAX. */
#include <string.h>

#include "base/err.h"
#include "consensus/leader/command_submission.h"
#include "core/client/client.h"
#include "core/member/member_state.h"
#include "core/reshard/reshard.h"
#include "sim/lasting/faults.h"

#define PROGRESS_TIMEOUT_MS      60000
#define OUTAGE_MS_MAX            5000
#define RESHARD_ATTEMPTS_MAX     10
#define POLL_MS                  50
#define PROBE_INTERVAL_MS        1000 /* Delay between successful writes from a node to a shard. */
#define TIMEOUT_MS               2000
#define TRANSIENT_FAULT_PHASE_MS 2500 /* How long brief faults run before the permanent ones. */
#define RESHARD_TARGET_SHARDS    16
#define SHARDS_MAX               (11 + RESHARD_TARGET_SHARDS)
#define BULK_SEPTUM_KEY_COUNT    128
#define BULK_VALUE_SIZE          4096

/* SEPTUM_BULK is last, because resharding adds shards to it. */
enum { SEPTUM_STRICT, SEPTUM_TRIPLE, SEPTUM_SINGLE, SEPTUM_CACHE, SEPTUM_BULK, SEPTUM_COUNT };
static const struct {
    const char *name, *spec;
} septa[SEPTUM_COUNT] = {
    {"lasting-strict", "kind=durable hyphae=4 replicas=1 min_in_sync=2"},
    {"lasting-triple", "kind=durable hyphae=2 replicas=2"},
    {"lasting-single", "kind=durable hyphae=3 replicas=0"},
    {"lasting-cache", "kind=cache hyphae=2 replicas=1"},
    {"lasting-bulk", "kind=durable hyphae=4 replicas=1"},
};

struct shard {
    unsigned septum;
    uint32_t index;
    char key[16];
    bool needs_write_probe;
};

/* Tracks the repeated test writes from one node to one shard. */
struct write_probe {
    struct sim_progress_checker *checker;
    const struct shard *shard;
    bool pending, use_delete;
    int status;
    uint64_t sent_ms;          /* when the last write was sent */
    uint64_t last_success_ms;  /* when the last successful write was sent */
    uint64_t waiting_since_ms; /* when the first write after `last_success_ms` was sent, or 0 */
};

struct bulk_key {
    struct sim_progress_checker *checker;
    bool is_stored;
};

struct sim_progress_checker {
    struct sim_world *world;
    struct sim_faults faults;
    char fault_description[160];
    char unmet_reason[256]; /* Describes the condition that the phase is waiting for. */
    struct shard shards[SHARDS_MAX];
    unsigned shard_count;
    struct write_probe probes[SIM_NODES_MAX][SHARDS_MAX];
    uint64_t round_start_ms; /* Only writes sent since this time show that a shard is writable. */
    uint64_t longest_outage_ms;
    unsigned commands_in_flight;
    unsigned stored_key_count;
    struct bulk_key bulk_keys[BULK_SEPTUM_KEY_COUNT];
    unsigned drained_host; /* MYCO_SIM_NO_HOST if no host is drained */
    bool can_reshard;
    uint32_t reshard_attempts;
};

/* Records why a condition does not hold yet, and evaluates to false. */
#define UNMET(lasting, ...)                                                                        \
    (snprintf((lasting)->unmet_reason, sizeof(lasting)->unmet_reason, __VA_ARGS__), false)

static uint64_t now_ms(const struct sim_progress_checker *lasting)
{
    return myco_sim_now_ms(lasting->world->sim);
}

/* Returns the node that receives the operator's commands, and whose state is checked. */
static struct myco_core *observer_core(const struct sim_progress_checker *lasting)
{
    uint64_t host_mask = lasting->faults.is_active ? lasting->faults.eligible_hosts : 1;
    return lasting->world->nodes[__builtin_ctzll(host_mask)].core;
}

static const struct myco_septum_record *septum_of(const struct myco_core *core, unsigned septum)
{
    return myco_state_septum_named(core->state, septa[septum].name);
}

static const struct myco_shard_record *shard_record(
    const struct myco_core *core, const struct shard *shard)
{
    return &septum_of(core, shard->septum)->shards[shard->index];
}

static uint64_t replica_mask(const struct sim_world *world, const struct myco_replica_set *set)
{
    uint64_t host_mask = 0;
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (myco_set_has_in_sync(set, world->nodes[i].identity.id, 0)) host_mask |= sim_host_bit(i);
    return host_mask;
}

/* Rebuilds the list of shards. Known shards keep their `needs_write_probe` flag. New shards always
 * get it, because they come from resharding shards that were checked. */
static void list_shards(struct sim_progress_checker *lasting)
{
    unsigned shard_count = 0;
    for (unsigned s = 0; s < SEPTUM_COUNT; s++) {
        const struct myco_septum_record *septum = septum_of(observer_core(lasting), s);
        for (uint32_t index = 0; index < septum->options.shard_count; index++) {
            struct shard *shard = &lasting->shards[shard_count++];
            unsigned n = 0;
            shard->septum = s;
            shard->index = index;
            shard->needs_write_probe |= shard_count > lasting->shard_count;
            do snprintf(shard->key, sizeof shard->key, "k%u", n++);
            while (myco_shard_for_key(septum, myco_str(shard->key)) != index);
        }
    }
    lasting->shard_count = shard_count;
}

/* ── Probe writes ── */

static void on_written(const struct myco_result *result, void *data)
{
    struct write_probe *probe = data;
    struct sim_progress_checker *lasting = probe->checker;
    bool is_delete = probe->use_delete;
    probe->pending = probe->use_delete = false;
    probe->status = result->status;
    if (result->status == MYCO_ECLOSED || !lasting->faults.is_active) return;
    if (result->status == MYCO_ENOMEM && observer_core(lasting)) {
        uint64_t hosts =
            replica_mask(lasting->world, &shard_record(observer_core(lasting), probe->shard)->set);
        probe->use_delete =
            hosts & lasting->faults.majority_hosts & ~lasting->faults.eligible_hosts;
    }
    if (result->status && !(is_delete && result->status == MYCO_ENOTFOUND)) return;
    if (now_ms(lasting) - probe->waiting_since_ms > lasting->longest_outage_ms)
        lasting->longest_outage_ms = now_ms(lasting) - probe->waiting_since_ms;
    probe->last_success_ms = probe->sent_ms;
    probe->waiting_since_ms = 0;
}

static void send_probe(struct sim_progress_checker *lasting, unsigned host, unsigned index)
{
    struct myco_core *core = lasting->world->nodes[host].core;
    struct write_probe *probe = &lasting->probes[host][index];
    const struct shard *shard = &lasting->shards[index];
    const struct myco_put_options options = {.timeout_ms = TIMEOUT_MS};
    bool too_soon = probe->last_success_ms >= lasting->round_start_ms && !probe->waiting_since_ms &&
                    now_ms(lasting) < probe->sent_ms + PROBE_INTERVAL_MS;
    if (!core || !shard->needs_write_probe || probe->pending || too_soon) return;
    uint64_t septum = septum_of(core, shard->septum)->origin_id;
    probe->checker = lasting;
    probe->shard = shard;
    probe->pending = true;
    probe->sent_ms = now_ms(lasting);
    if (!probe->waiting_since_ms) probe->waiting_since_ms = probe->sent_ms;
    if (probe->use_delete)
        myco_core_del(core, septum, myco_str(shard->key), &options, on_written, probe);
    else
        myco_core_put(
            core, septum, myco_str(shard->key), myco_str("value"), &options, on_written, probe);
}

static void probe_shards_and_run(struct sim_progress_checker *lasting)
{
    for (unsigned host = 0; lasting->faults.is_active && host < lasting->world->options.nodes;
         host++)
        for (unsigned i = 0; i < lasting->shard_count; i++)
            if (lasting->faults.majority_hosts & sim_host_bit(host)) send_probe(lasting, host, i);
    myco_sim_run_for(lasting->world->sim, POLL_MS);
}

static bool await_condition(
    struct sim_progress_checker *lasting, bool (*is_met)(struct sim_progress_checker *lasting))
{
    struct sim_world *world = lasting->world;
    uint64_t deadline_ms = now_ms(lasting) + PROGRESS_TIMEOUT_MS;
    while (!world->violation[0]) {
        /* Check only once the node has joined, because until then its state is out of date. */
        if (observer_core(lasting) && observer_core(lasting)->joined
                ? is_met(lasting)
                : UNMET(lasting, "a sound node is down"))
            break;
        if (now_ms(lasting) >= deadline_ms)
            sim_fail(world, "%s after %u s (%s)", lasting->unmet_reason, PROGRESS_TIMEOUT_MS / 1000,
                lasting->fault_description);
        probe_shards_and_run(lasting);
    }
    return !world->violation[0];
}

/* ── Conditions ── */

static bool all_shards_writable(struct sim_progress_checker *lasting)
{
    for (unsigned host = 0; host < lasting->world->options.nodes; host++) {
        for (unsigned i = 0; i < lasting->shard_count; i++) {
            const struct shard *shard = &lasting->shards[i];
            const struct write_probe *probe = &lasting->probes[host][i];
            if (lasting->faults.majority_hosts & sim_host_bit(host) && shard->needs_write_probe &&
                probe->last_success_ms < lasting->round_start_ms)
                return UNMET(lasting, "n%u cannot write to %s/%u (%s)", host + 1,
                    septa[shard->septum].name, shard->index, myco_errname(probe->status));
        }
    }
    return true;
}

static bool health_checks_match_faults(struct sim_progress_checker *lasting)
{
    const struct sim_faults *faults = &lasting->faults;
    for (unsigned i = 0; i < lasting->world->options.nodes; i++) {
        struct myco_core *core = lasting->world->nodes[i].core;
        char reason[128] = "it knows no leader";
        if (!core || myco_sim_is_paused(lasting->world->sim, i)) continue;
        bool healthy =
            myco_commands_leader(core->commands) && !core_is_cut_off(core, reason, sizeof reason);
        if (!healthy && faults->majority_hosts & sim_host_bit(i))
            return UNMET(lasting, "n%u fails its health check, because %s", i + 1, reason);
        if (healthy && faults->isolated_hosts & sim_host_bit(i) &&
            !sim_has_feature(lasting->world, SIM_CLIENT_NODES)) /* A client node can relay. */
            return UNMET(lasting, "n%u is isolated, but passes its health check", i + 1);
    }
    return true;
}

static uint64_t drained_host_mask(const struct sim_progress_checker *lasting)
{
    return lasting->drained_host == MYCO_SIM_NO_HOST ? 0 : sim_host_bit(lasting->drained_host);
}

static bool is_shard_stable(
    struct sim_progress_checker *lasting, const struct shard *shard, uint64_t eligible_hosts)
{
    const struct myco_shard_record *record = shard_record(observer_core(lasting), shard);
    const char *name = septa[shard->septum].name;
    unsigned wanted_replicas =
        septum_of(observer_core(lasting), shard->septum)->options.replica_count;
    unsigned eligible_count = (unsigned)__builtin_popcountll(eligible_hosts);
    if (record->set.in_sync_count <
        (eligible_count < wanted_replicas ? eligible_count : wanted_replicas))
        return UNMET(lasting, "%s/%u has %u of %u copies, although %u nodes can hold one", name,
            shard->index, record->set.in_sync_count, wanted_replicas, eligible_count);
    /* With too few healthy nodes, accept a shard that uses a faulty or drained node. */
    if (eligible_count < wanted_replicas) return true;
    if (record->set.joining_count || record->set.in_sync_count > record->target_count)
        return UNMET(lasting, "%s/%u is still moving", name, shard->index);
    if (replica_mask(lasting->world, &record->set) & drained_host_mask(lasting))
        return UNMET(lasting, "%s/%u is still on the drained node n%u", name, shard->index,
            lasting->drained_host + 1);
    return true;
}

static bool all_shards_stable(struct sim_progress_checker *lasting)
{
    uint64_t eligible_hosts = lasting->faults.eligible_hosts & ~drained_host_mask(lasting);
    for (unsigned i = 0; i < lasting->shard_count; i++)
        if (lasting->shards[i].needs_write_probe &&
            !is_shard_stable(lasting, &lasting->shards[i], eligible_hosts))
            return false;
    return true;
}

static bool await_availability(struct sim_progress_checker *lasting)
{
    lasting->round_start_ms = now_ms(lasting);
    return await_condition(lasting, all_shards_writable) &&
           await_condition(lasting, health_checks_match_faults);
}

/* ── Operator commands. Each ensure_*() resends its command until the state shows the effect. ── */

static void on_command_done(const struct myco_result *result, void *data)
{
    (void)result;
    ((struct sim_progress_checker *)data)->commands_in_flight--;
}

static bool try_reserve_command_slot(struct sim_progress_checker *lasting)
{
    return lasting->commands_in_flight == 0 && ++lasting->commands_in_flight;
}

static bool ensure_septa_exist(struct sim_progress_checker *lasting)
{
    for (unsigned s = 0; s < SEPTUM_COUNT; s++) {
        if (septum_of(observer_core(lasting), s)) continue;
        if (try_reserve_command_slot(lasting))
            myco_core_septum_open(observer_core(lasting), septa[s].name, septa[s].spec, TIMEOUT_MS,
                on_command_done, lasting);
        return UNMET(lasting, "%s does not exist", septa[s].name);
    }
    return true;
}

static bool ensure_septa_deleted(struct sim_progress_checker *lasting)
{
    for (unsigned s = 0; s < SEPTUM_COUNT; s++) {
        if (!septum_of(observer_core(lasting), s)) continue;
        if (try_reserve_command_slot(lasting))
            core_septum_delete(
                observer_core(lasting), septa[s].name, false, TIMEOUT_MS, on_command_done, lasting);
        return UNMET(lasting, "%s is not deleted", septa[s].name);
    }
    return true;
}

static void on_bulk_put(const struct myco_result *result, void *data)
{
    struct bulk_key *key = data;
    key->is_stored = result->status == 0;
    key->checker->commands_in_flight--;
    key->checker->stored_key_count += key->is_stored;
}

/* With small limits, only some of the puts fit at once, so each round repeats the refused ones. */
static bool ensure_bulk_filled(struct sim_progress_checker *lasting)
{
    static const char value[BULK_VALUE_SIZE];
    struct myco_core *core = observer_core(lasting);
    if (lasting->stored_key_count == BULK_SEPTUM_KEY_COUNT) return true;
    bool is_idle = !lasting->commands_in_flight;
    for (uint32_t key = 0; is_idle && key < BULK_SEPTUM_KEY_COUNT; key++) {
        if (lasting->bulk_keys[key].is_stored) continue;
        lasting->bulk_keys[key].checker = lasting;
        lasting->commands_in_flight++;
        myco_core_put(core, septum_of(core, SEPTUM_BULK)->origin_id, myco_bytes(&key, sizeof key),
            myco_bytes(value, sizeof value), NULL, on_bulk_put, &lasting->bulk_keys[key]);
    }
    return UNMET(
        lasting, "%s has stored only %u keys", septa[SEPTUM_BULK].name, lasting->stored_key_count);
}

static const struct myco_member_record *drained_member(const struct sim_progress_checker *lasting)
{
    return myco_state_member(
        observer_core(lasting)->state, lasting->world->nodes[lasting->drained_host].identity.id);
}

static bool observer_knows_of_drain(struct sim_progress_checker *lasting)
{
    return lasting->drained_host == MYCO_SIM_NO_HOST || drained_member(lasting)->is_draining ||
           UNMET(lasting, "a healed node does not learn of the drain");
}

static bool ensure_drain_state(struct sim_progress_checker *lasting, bool draining)
{
    if (lasting->drained_host == MYCO_SIM_NO_HOST) return true;
    struct myco_core *core = observer_core(lasting);
    const struct myco_member_record *member = drained_member(lasting);
    if (member->is_draining == draining) return true;
    if (try_reserve_command_slot(lasting))
        myco_core_drain(core, member->name, !draining, TIMEOUT_MS, on_command_done, lasting);
    return UNMET(lasting, "the command to drain %s, or to undo that, has no effect", member->name);
}

static bool ensure_draining(struct sim_progress_checker *lasting)
{
    return ensure_drain_state(lasting, true);
}

static bool ensure_not_draining(struct sim_progress_checker *lasting)
{
    return ensure_drain_state(lasting, false);
}

static bool is_any_node_short_of_memory(const struct sim_progress_checker *lasting)
{
    for (unsigned host = 0; host < lasting->world->options.nodes; host++)
        if (lasting->faults.node_faults[host] == SIM_NODE_MEMORY_FULL ||
            lasting->faults.node_faults[host] == SIM_NODE_MEMORY_CRITICAL)
            return true;
    return false;
}

static bool ensure_resharded(struct sim_progress_checker *lasting)
{
    struct myco_core *core = observer_core(lasting);
    const struct myco_septum_record *septum = septum_of(core, SEPTUM_BULK);
    if (!lasting->can_reshard || (septum->reshard_count && !septum->reshard)) return true;
    if (strstr(septum->reshard_error, "raise --memory") && is_any_node_short_of_memory(lasting))
        return true;
    bool has_clock_faults = sim_has_feature(lasting->world, SIM_WRONG_CLOCKS) ||
                            sim_has_feature(lasting->world, SIM_CLOCK_JUMP);
    if (strstr(septum->reshard_error, "clock reset") && has_clock_faults) return true;
    if (septum->reshard) lasting->reshard_attempts = septum->reshard->attempts;
    if (lasting->reshard_attempts > RESHARD_ATTEMPTS_MAX)
        sim_fail(lasting->world, "the resharding has reached attempt %u (%s)",
            lasting->reshard_attempts, lasting->fault_description);
    else if (septum->reshard_error[0])
        sim_fail(lasting->world, "the resharding was cancelled: %s (%s)", septum->reshard_error,
            lasting->fault_description);
    else if (!septum->reshard && try_reserve_command_slot(lasting))
        core_reshard_start(
            core, septum->name, RESHARD_TARGET_SHARDS, false, TIMEOUT_MS, on_command_done, lasting);
    return UNMET(lasting, "the resharding is unfinished at attempt %u", lasting->reshard_attempts);
}

/* ── The phase ── */

/* Returns true if all nodes have applied the leader's log, and so agree on all replica sets. */
static bool all_nodes_caught_up(struct sim_progress_checker *lasting)
{
    struct sim_world *world = lasting->world;
    const struct myco_core *leader = sim_find_leader(world);
    if (!leader) return UNMET(lasting, "the cluster has no leader");
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct myco_core *core = world->nodes[i].core;
        if (!core || !core->joined || !septum_of(core, SEPTUM_BULK) ||
            myco_raft_log_applied_index(core->log) != myco_raft_log_last_index(leader->log))
            return UNMET(lasting, "n%u has not caught up with the leader", i + 1);
    }
    return true;
}

static bool is_fully_replicated(struct sim_progress_checker *lasting)
{
    uint32_t missing_count;
    for (unsigned s = 0; s < SEPTUM_COUNT; s++)
        if (!core_septum_is_fully_replicated(
                observer_core(lasting), septum_of(observer_core(lasting), s), &missing_count))
            return UNMET(lasting, "%u shards of %s lack replicas", missing_count, septa[s].name);
    return all_nodes_caught_up(lasting);
}

static bool is_placement_target(const struct myco_shard_record *record, uint64_t node)
{
    for (uint8_t i = 0; i < record->target_count; i++)
        if (record->target_nodes[i] == node) return true;
    return false;
}

/* Returns true if a working, connected node has a verified in-sync replica. A replica that is about
 * to be replaced does not count, because its move may finish before a fault is detected. */
static bool majority_has_replica(struct sim_progress_checker *lasting, const struct shard *shard)
{
    const struct myco_core *core = observer_core(lasting);
    const struct myco_shard_record *record = shard_record(core, shard);
    for (unsigned i = 0; i < lasting->world->options.nodes; i++) {
        const struct myco_identity *node = &lasting->world->nodes[i].identity;
        if (lasting->faults.majority_hosts & sim_host_bit(i) &&
            is_placement_target(record, node->id) &&
            myco_set_has_in_sync(&record->set, node->id, node->generation) &&
            !myco_state_is_unverified(core->state, node->id))
            return true;
    }
    return false;
}

static bool cuts_only_one_link(const struct sim_world *world)
{
    return world->options.seed % 4 == 0;
}

static void inject_lasting_faults(struct sim_progress_checker *lasting)
{
    struct sim_world *world = lasting->world;
    list_shards(lasting);
    uint64_t replica_pair =
        replica_mask(world, &shard_record(observer_core(lasting), &lasting->shards[0])->set);
    if (cuts_only_one_link(world))
        sim_faults_choose_single_link_cut(&lasting->faults, (unsigned)__builtin_ctzll(replica_pair),
            63 - (unsigned)__builtin_clzll(replica_pair));
    else
        sim_faults_choose_random(&lasting->faults);
    lasting->can_reshard = true;
    for (unsigned i = 0; i < lasting->shard_count; i++) {
        struct shard *shard = &lasting->shards[i];
        shard->needs_write_probe = majority_has_replica(lasting, shard);
        if (shard->septum == SEPTUM_BULK) lasting->can_reshard &= shard->needs_write_probe;
    }
    sim_faults_describe(
        &lasting->faults, lasting->fault_description, sizeof lasting->fault_description);
    myco_sim_note(world->sim, 0, "lasting faults begin: %s", lasting->fault_description);
    sim_faults_inject(&lasting->faults);
    sim_mark_exercised(world, SIM_LASTING);
}

/* Picks a running node to drain, or none. Skips nodes with a failed disk, as they may stop. */
static void choose_host_to_drain(struct sim_progress_checker *lasting)
{
    struct sim_faults *faults = &lasting->faults;
    unsigned host = (unsigned)myco_sim_random_below(&faults->random, lasting->world->options.nodes);
    if (faults->node_faults[host] >= SIM_NODE_DISK_FULL ||
        faults->isolated_hosts & sim_host_bit(host))
        return;
    if (__builtin_popcountll(faults->eligible_hosts & ~sim_host_bit(host)) >= 2)
        lasting->drained_host = host;
}

/* Slows the network, so that the small test shards take as long to copy as large real ones. */
static void set_slow_network(struct sim_world *world, bool slow)
{
    struct myco_sim_options defaults;
    myco_sim_options_init(&defaults, world->options.seed, world->options.nodes);
    if (slow) {
        defaults.path.delay_min_ns = 7 * MYCO_SIM_MS;
        defaults.path.delay_max_ns = defaults.path.delay_tail_ns = 9 * MYCO_SIM_MS;
        defaults.path.picoseconds_per_byte = 400000;
    }
    myco_sim_set_all_paths(world->sim, &defaults.path);
}

static bool prepare_septa(struct sim_progress_checker *lasting)
{
    return await_condition(lasting, ensure_septa_exist) &&
           await_condition(lasting, ensure_bulk_filled) &&
           await_condition(lasting, is_fully_replicated);
}

static bool check_progress_under_faults(struct sim_progress_checker *lasting)
{
    struct sim_world *world = lasting->world;
    inject_lasting_faults(lasting);
    lasting->round_start_ms = now_ms(lasting);
    while (now_ms(lasting) < lasting->round_start_ms + OUTAGE_MS_MAX) probe_shards_and_run(lasting);
    if (!await_availability(lasting)) return false;
    if (cuts_only_one_link(world) && lasting->longest_outage_ms > OUTAGE_MS_MAX)
        sim_fail(world, "writes failed for %llu ms (%s)",
            (unsigned long long)lasting->longest_outage_ms, lasting->fault_description);
    if (!await_condition(lasting, all_shards_stable)) return false;
    choose_host_to_drain(lasting);
    set_slow_network(world, true);
    if (!await_condition(lasting, ensure_draining) || !await_condition(lasting, ensure_resharded))
        return false;
    set_slow_network(world, false);
    list_shards(lasting);
    return await_condition(lasting, all_shards_stable) && await_availability(lasting);
}

void sim_run_lasting_faults_phase(struct sim_world *world)
{
    struct sim_progress_checker *lasting = world->lasting;
    if (!prepare_septa(lasting) || !check_progress_under_faults(lasting)) return;
    sim_faults_heal_all(&lasting->faults);
    /* Healing changes the observer. If the new one missed the drain, it would seem undone. */
    if (!await_condition(lasting, observer_knows_of_drain)) return;
    /* Delete the septa, because later phases assume that losing one node loses no shard. */
    if (await_condition(lasting, ensure_not_draining))
        (void)await_condition(lasting, ensure_septa_deleted); /* It reports its own violation. */
}

/* Injects transient crashes and partitions, so that the lasting faults hit a recovering cluster. */
static bool run_transient_faults(struct sim_progress_checker *lasting)
{
    struct sim_world *world = lasting->world;
    if (!world->options.inject_faults || world->options.seed % 2 == 0) return true;
    myco_sim_fault_schedule(
        world->sim, &(struct myco_sim_nemesis){.duration_ms = TRANSIENT_FAULT_PHASE_MS,
                        .crash_interval_ms = 1500,
                        .partition_ms = 2000,
                        .pause_ms = 3000});
    myco_sim_run_for(world->sim, TRANSIENT_FAULT_PHASE_MS);
    return await_condition(lasting, all_nodes_caught_up);
}

void sim_lasting_run_seed(const struct sim_options *options, struct sim_outcome *outcome)
{
    struct sim_options run_options = *options;
    run_options.lease_ms = options->seed % 5 < 3 ? 0 : 1000;
    if (options->nodes == 3) run_options.nodes += options->seed % 3;
    struct sim_world *world = sim_world_new(&run_options);
    for (unsigned i = 0; i < run_options.nodes; i++) world->nodes[i].is_old_version = false;
    sim_start_checks(world);
    if (sim_form_cluster(world) && prepare_septa(world->lasting) &&
        run_transient_faults(world->lasting))
        (void)check_progress_under_faults(world->lasting); /* It reports its own violation. */
    sim_finish_run(world, outcome);
    if (!options->quiet) sim_lasting_actor.report(world, stdout);
    sim_world_free(world);
}

/* ── Actor callbacks ── */

static void open_progress_checker(struct sim_world *world)
{
    if (!world->options.lasting_faults) return;
    world->lasting = sim_alloc(world, sizeof *world->lasting);
    world->lasting->world = world->lasting->faults.world = world;
    world->lasting->drained_host = MYCO_SIM_NO_HOST;
    snprintf(
        world->lasting->fault_description, sizeof world->lasting->fault_description, "no faults");
    myco_sim_random_init(&world->lasting->faults.random, world->options.seed, 6101);
}

static void on_node_up(struct sim_node *node)
{
    if (node->world->lasting) sim_faults_on_node_start(&node->world->lasting->faults, node);
}

static void report_progress_checks(struct sim_world *world, FILE *file)
{
    const struct sim_progress_checker *lasting = world->lasting;
    unsigned checked_count = 0;
    if (!lasting) return;
    for (unsigned i = 0; i < lasting->shard_count; i++)
        checked_count += lasting->shards[i].needs_write_probe;
    fprintf(file,
        "  lasting: %u of %u shards judged on %d of %u nodes; longest outage %llu ms; %u attempts "
        "to reshard; %s drain; %s\n",
        checked_count, lasting->shard_count, __builtin_popcountll(lasting->faults.majority_hosts),
        world->options.nodes, (unsigned long long)lasting->longest_outage_ms,
        lasting->reshard_attempts, drained_host_mask(lasting) ? "one" : "no",
        lasting->fault_description);
}

const struct sim_actor_hooks sim_lasting_actor = {
    .open = open_progress_checker, .node_up = on_node_up, .report = report_progress_checks};
