/* Opens, starts, ticks and frees a core, which owns the Raft log, replicated state, lease, gossip,
 * connections and bus. The rest is in components, which it notifies of events (subsystem.h). */
#include "core/core.h"
#include "base/parse_units.h"
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "consensus/leader/command_submission.h"
#include "core/assembly.h"
#include "core/cache/read_through.h"
#include "core/client/direct_calls.h"
#include "core/common/held_calls.h"
#include "core/lifecycle/diskless.h"
#include "core/lifecycle/idle_sleep.h"
#include "core/object_store/same_store_proof.h"
#include "core/shards/active_replicas.h"
#include "env/null_disk.h"
#include "env/time_slice.h"
#include "object/object.h"
#include "pubsub/bus.h"
#include "route/route.h"

#define IDLE_SKIPPED_TICKS 3  /* An idle node skips three ticks out of four. */
#define RECLAIM_POLLS_MAX  32 /* Most calls per loop iteration to free removed table entries. */
#define RECLAIM_PAUSE_MS   1  /* The pause while there is more to free. */
#define RECLAIM_GRACE_MS   10 /* The pause while readers may still see retired memory. */
#define DEFAULT_LEASE_MS   300

void myco_core_cancel(struct myco_core *core, const void *caller)
{
    core_held_calls_cancel(core, caller);
    core_ops_cancel(core, caller);
    core_inbox_cancel(core, caller);
    core_loaders_cancel_gets_of_caller(core, caller);
}

static void refresh_derived_state(void *data)
{
    struct myco_core *core = data;
    if (!core->swim) return;
    core_cluster_id_refresh(core);
    myco_lease_set_holds_role(core->lease, !core->is_asleep && core_needs_lease(core));
    core_gossip_update_meta(core);
    core_replicas_remove_dead(core);
    if (core_is_client_node(core))
        core_client_node_refresh(core);
    else
        core_diskless_advance(core);
    core_bootstrap_advance(core);
    core_update_readiness(core);
    core_ops_retry(core);
    core_held_calls_advance(core);
}

/* Frees memory that lock-free readers no longer use. Works in steps, as whole tables may be due. */
static void free_retired_memory(void *data)
{
    struct myco_core *core = data;
    uint64_t started_ns = myco_now_ns(core->env);
    bool has_more = myco_domain_poll(core->domain);
    for (int i = 1;
         has_more && i < RECLAIM_POLLS_MAX && !myco_time_slice_expired(core->env, started_ns, 0);
         i++)
        has_more = myco_domain_poll(core->domain);
    if (has_more || myco_domain_retired_count(core->domain))
        myco_timer_start(
            &core->assembly->reclaim_timer, has_more ? RECLAIM_PAUSE_MS : RECLAIM_GRACE_MS, 0);
}

static bool can_skip_ticks(struct myco_core *core)
{
    if (!core->ready || core->leaving || core->failed || core_lag_is_elevated(core)) return false;
    for (int i = 0; i < CORE_COMPONENT_COUNT; i++)
        if (core_components[i]->is_idle && !core_components[i]->is_idle(core)) return false;
    return myco_commands_pending_count(core->commands) == 0;
}

/* Runs this tick's share of the components. Returns whether all of them have now had their turn. */
static bool tick_components(struct myco_core *core)
{
    struct core_assembly *assembly = core->assembly;
    if (assembly->tick_turn == 0) assembly->tick_period = core_tick_period(core);
    for (uint32_t i = assembly->tick_turn; i < CORE_COMPONENT_COUNT; i += assembly->tick_period)
        CORE_CALL_HOOK(core, i, on_tick);
    assembly->tick_turn = (assembly->tick_turn + 1) % assembly->tick_period;
    return assembly->tick_turn == 0;
}

/* The periodic tick. Checks the node's own health first, because its leaderships depend on it. An
 * idle node skips most ticks, since looking for work would dominate its CPU time, but it always
 * runs failure detection and the check for event-loop lag. */
static void on_tick(void *data)
{
    struct myco_core *core = data;
    if (core->ticks_to_skip > 0 && !core_lag_is_elevated(core)) {
        core_skip_ticks(core, core->ticks_to_skip - 1);
        myco_swim_tick(core->swim, myco_raft_log_leader(core->log));
        return;
    }
    MYCO_METRIC_SET(core->env->metrics, RAFT_TERM, myco_raft_log_term(core->log));
    MYCO_METRIC_SET(core->env->metrics, RAFT_COMMIT, myco_raft_log_commit_index(core->log));
    if (!myco_timer_active(&core->assembly->reclaim_timer)) free_retired_memory(core);
    core_join_check_membership(core);
    core_loop_lag_tick(core);
    myco_swim_tick(core->swim, myco_raft_log_leader(core->log));
    if (!tick_components(core)) return;
    CORE_NOTIFY(core, after_tick);
    refresh_derived_state(core);
    MYCO_CHECK_INVARIANTS(core_check_invariants(core));
    core_skip_ticks(core, can_skip_ticks(core) ? IDLE_SKIPPED_TICKS : 0);
    core_idle_tick(core, core->ticks_to_skip > 0);
}

static void send_lease_message(uint64_t to, struct myco_buf *payload, void *data)
{
    core_send(data, to, MYCO_MESSAGE_LEASE, payload);
}

static void on_lease_gained(void *data)
{
    struct myco_core *core = data;
    CORE_NOTIFY(core, on_lease, true);
}

static void on_lease_lost(void *data)
{
    struct myco_core *core = data;
    CORE_NOTIFY(core, on_lease, false);
}

static void on_lease_extended(uint64_t deadline_ns, void *data)
{
    struct myco_core *core = data;
    core_reads_set_lease(core->reads, deadline_ns);
}

static void send_command(uint64_t to, uint8_t type, struct myco_buf *payload, void *data)
{
    core_send(data, to, type, payload);
}

static int check_admission(struct myco_slice command, struct myco_err *err, void *data)
{
    struct myco_core *core = data;
    int rc = core_diskless_check_command(core, command, err);
    return rc ? rc : myco_controller_check_command(core->controller, command, err);
}

static void copy_options(struct myco_core *core, const struct myco_core_options *options)
{
    core->options = *options;
    core->env = options->env;
    if (core_is_client_node(core)) {
        core->options.disk = myco_null_disk_new(core->env);
        core->assembly->unused_store = options->store;
        core->options.store = NULL;
    }
    if (!core->options.lease_ms) core->options.lease_ms = DEFAULT_LEASE_MS;
    if (!core->options.value_size_max) core->options.value_size_max = MYCO_VALUE_SIZE_MAX;
    myco_text_copy(core->name, sizeof core->name, options->name);
    myco_text_copy(core->cluster, sizeof core->cluster, options->cluster);
}

static void create_layers(struct myco_core *core)
{
    uint64_t self = core->identity.id, generation = core->identity.generation;
    struct myco_state_events state_events = core_state_event_handlers(core);
    core->reads = core->options.reads ? core->options.reads : core_reads_new(core->env);
    core->domain = core_reads_domain(core->reads);
    core->state = myco_state_new(&state_events);
    core->state->features_supported = myco_features_without(
        myco_features_union(myco_features_supported(), core->options.added_features),
        core->options.hidden_features);
    core->commands = myco_commands_new(core->env, self, generation,
        &(struct myco_commands_events){.send = send_command,
            .data = core,
            .state = core->state,
            .check_command = check_admission});
    core->lease = myco_lease_new(core->env, self,
        &(struct myco_lease_events){
            send_lease_message, on_lease_lost, on_lease_gained, core, on_lease_extended});
    myco_lease_set_clock(core->lease, core_reads_clock(core->reads));
    if (core->options.store_lease_ms) myco_lease_require_limit(core->lease);
    core_bus_create(core);
}

static int open_raft_log(struct myco_core *core, struct myco_err *err)
{
    uint64_t cluster_id;
    int rc = myco_cluster_id_read(core->options.disk, &cluster_id, err);
    struct myco_raft_log_options options = {.env = core->env,
        .disk = core->options.disk,
        .dir = "consensus",
        .self = core->identity.id,
        .must_exist = cluster_id != 0};
    struct myco_raft_log_events events = core_log_events(core);
    return rc ? rc : myco_raft_log_open(&options, &events, &core->log, err);
}

int myco_core_open(const struct myco_core_options *options, const struct myco_identity *identity,
    const struct myco_core_events *events, struct myco_core **core_out, struct myco_err *err)
{
    struct myco_core *core = myco_alloc(sizeof *core);
    core->assembly = myco_alloc(sizeof *core->assembly);
    core->events = *events;
    core->identity = *identity;
    copy_options(core, options);
    core->components = core_components;
    core->request_kinds = core_request_kinds;
    core->peer_events = core_peer_events(core);
    core->refresh_state = refresh_derived_state;
    core->progress = myco_progress_new(core->env);
    core_context_open(core);
    core->started_ms = myco_now_ms(core->env);
    create_layers(core);
    myco_timer_init(&core->assembly->tick_timer, core->env, on_tick, core);
    myco_timer_init(&core->assembly->reclaim_timer, core->env, free_retired_memory, core);
    CORE_NOTIFY(core, open);
    int rc = core_store_proof_load(core, err);
    if (rc == 0) rc = core_keys_open(core, err);
    core->options.gossip_keys = NULL;           /* Drop the pointer: the caller owns these keys. */
    if (rc == 0) rc = open_raft_log(core, err); /* Replays the log to the opened components. */
    if (rc == 0) rc = core_cluster_id_open(core, err);
    if (rc == 0 && !core_is_client_node(core)) rc = core_replicas_open(core, err);
    if (rc) {
        myco_core_free(core);
        return rc;
    }
    *core_out = core;
    return 0;
}

static void on_gossip_member(
    const struct myco_member *current, const struct myco_member *previous, void *data)
{
    struct myco_core *core = data;
    uint64_t id = current ? current->id : previous->id;
    bool is_alive = current && current->state <= MYCO_MEMBER_SUSPECT;
    if (is_alive) {
        core->transport->ops->link(core->transport, id, &current->addr);
    } else {
        core->transport->ops->unlink(core->transport, id);
        if (!current) myco_route_forget_peer(core->route, id); /* Gossip has forgotten it. */
        core_peer_lost(core, id); /* The transport does not report links that we close. */
        if (!current) myco_bus_forget_peer(core->bus, id);
    }
    if (current && !is_alive && myco_raft_log_leader(core->log) == id)
        myco_raft_log_leader_died(core->log, id);
    core_gossip_on_member(core, current, previous);
    if (!current) return;
    MYCO_METRIC_SET(
        core->env->metrics, MEMBERS_ALIVE, myco_swim_count(core->swim, MYCO_MEMBER_ALIVE));
    if (core->controller) myco_controller_wake(core->controller);
    CORE_NOTIFY(core, on_gossip_member, current, previous);
    core_schedule_state_refresh(core);
}

static void on_datagram(const struct myco_addr *from, struct myco_slice bytes, void *data)
{
    struct myco_core *core = data;
    if (core->swim) myco_swim_receive(core->swim, from, bytes);
}

static void start_gossip(struct myco_core *core)
{
    core_keys_start(core);
    struct myco_swim_options options = {.cluster_hash = core->identity.cluster_name_hash,
        .id = core->identity.id,
        .generation = core->identity.generation,
        .name = core->name,
        .addr = core->addr,
        .uses_external_tick = true,
        .keyring = core->keyring};
    core->swim = myco_swim_new(core->env, &options,
        &(struct myco_swim_events){.on_member = on_gossip_member,
            .on_duplicate_id = core_on_duplicate_identity,
            .send_tcp = core_gossip_send_via_transport,
            .accepts_member = core_cluster_admits_member,
            .shares_cluster = core_cluster_is_shared_with,
            .data = core});
    core_copy_check_start(core);
    core->env->on_datagram_data = core;
    core->env->on_datagram = on_datagram;
}

static void send_bootstrap_promise(uint64_t to, struct myco_buf *payload, void *data)
{
    core_send(data, to, MYCO_MESSAGE_BOOTSTRAP, payload);
}

static void on_cluster_formed(void *data)
{
    core_cluster_id_on_formed(data);
}

static int start_bootstrap(struct myco_core *core, struct myco_err *err)
{
    struct myco_bootstrap_options options = {.env = core->env,
        .disk = core->options.disk,
        .swim = core->swim,
        .log = core->log,
        .self = core->identity.id,
        .expected_nodes = core->options.expected_nodes,
        .send = send_bootstrap_promise,
        .on_formed = on_cluster_formed,
        .data = core};
    return myco_bootstrap_new(&options, &core->assembly->bootstrap, err);
}

int myco_core_start(struct myco_core *core, struct myco_transport *transport,
    const struct myco_addr *addr, struct myco_err *err)
{
    myco_route_start(core->route, transport);
    core->transport = myco_route_transport(core->route);
    core->addr = *addr;
    start_gossip(core);
    core_controller_start(core);
    int rc =
        start_bootstrap(core, err); /* Even if it fails, the rest starts, so that it can close. */
    myco_commands_start(core->commands, core->log);
    if (core->state->cluster) core_apply_lease_duration(core);
    myco_timer_start_aligned(&core->assembly->tick_timer, CORE_TICK_MS);
    core_loop_lag_start_probe(core);
    core_join_start(core);
    core_gossip_update_meta(core);
    core_topology_changed(core); /* Members may already be known from the loaded Raft state. */
    core_schedule_state_refresh(core);
    return rc;
}

void myco_core_free(struct myco_core *core)
{
    if (!core) return;
    if (core->env->on_datagram_data == core) core->env->on_datagram = NULL;
    myco_timer_stop(&core->assembly->tick_timer);
    myco_timer_stop(&core->assembly->reclaim_timer);
    core->is_closing = true;
    core_context_close(core);
    core_run_deferred_completions(core);
    CORE_NOTIFY_REVERSE(core, stop);
    core_run_deferred_completions(core);
    myco_commands_free(core->commands);
    core_run_deferred_completions(core);
    for (int i = 0; i < CORE_COMPONENT_COUNT; i++) {
        CORE_CALL_HOOK(core, i, close);
        core_run_deferred_completions(core);
    }
    myco_controller_free(core->controller);
    myco_bootstrap_free(core->assembly->bootstrap);
    if (core->log) myco_raft_log_close(core->log);
    myco_lease_free(core->lease);
    myco_bus_free(core->bus);
    if (core->swim) myco_swim_free(core->swim);
    core_run_deferred_completions(core);
    CORE_NOTIFY_REVERSE(core, free);
    MYCO_ASSERT(myco_list_empty(&core->deferred_completions));
    if (core_is_client_node(core)) myco_null_disk_free(core->options.disk);
    struct myco_object_store *unused_store = core->assembly->unused_store;
    if (unused_store) unused_store->ops->close(unused_store);
    myco_state_free(core->state);
    if (!core->options.reads) core_reads_free(core->reads);
    myco_map_free_with_values(&core->peers);
    myco_progress_free(core->progress);
    myco_free(core->assembly);
    myco_free(core);
}
