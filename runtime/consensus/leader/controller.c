/* The controller's main loop. Each iteration (round) runs its steps in order of priority. */
#include "consensus/leader/controller.h"

#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "consensus/leader/shard_load.h"

#define CONTROL_LOOP_INTERVAL_MS 50
#define IDLE_AFTER_ROUNDS        40 /* The controller becomes idle after this many unchanged checks. */
/* An idle controller checks the cluster this many times less often. */
#define IDLE_TICKS_PER_ROUND 4
#define STARTUP_GRACE_MS     500  /* How long a new leader waits for members to join. */
#define PROPOSAL_TIMEOUT_MS  2000 /* Abandoning a proposal is safe: each is a compare-and-set. */

static void run_round(void *data);
static void on_lease_expired(void *data);

struct myco_controller *myco_controller_new(const struct myco_controller_options *options)
{
    struct myco_controller *controller = myco_alloc(sizeof *controller);
    controller->options = *options;
    controller->options.unresponsive_timeout_ms =
        or_default_u32(options->unresponsive_timeout_ms, 3000);
    controller->options.dead_server_ms = or_default_u32(options->dead_server_ms, 30000);
    controller->options.dead_voter_ms = or_default_u32(options->dead_voter_ms, 5000);
    controller->options.voters_stable_ms = or_default_u32(options->voters_stable_ms, 5000);
    controller->options.departed_members_max = or_default_u32(options->departed_members_max, 64);
    myco_timer_init(&controller->timer, options->env, run_round, controller);
    myco_timer_init(&controller->lease_timer, options->env, on_lease_expired, controller);
    myco_timer_start_aligned(&controller->timer, CONTROL_LOOP_INTERVAL_MS);
    return controller;
}

void myco_controller_free(struct myco_controller *controller)
{
    if (!controller) return;
    myco_timer_stop(&controller->timer);
    myco_timer_stop(&controller->lease_timer);
    myco_map_free_with_values(&controller->dead_since);
    myco_map_free_with_values(&controller->role_holders);
    myco_map_free_with_values(&controller->role_counts);
    myco_map_free_with_values(&controller->successors);
    myco_map_free_with_values(&controller->summary.primary_nodes);
    myco__controller_reset_placement(controller);
    myco_capacity_free(&controller->capacity);
    myco__load_clear(controller);
    myco_buf_free(&controller->proposed_grants);
    myco_free(controller->members);
    myco_free(controller);
}

static int compare_member_ids(const void *a, const void *b)
{
    const struct myco_controller_member *left = a, *right = b;
    return left->record->id < right->record->id ? -1 : left->record->id > right->record->id;
}

static bool is_member_generation_live(
    const struct myco_controller *controller, const struct myco_member_record *record)
{
    if (record->id == controller->options.self)
        return record->generation == controller->options.generation;
    const struct myco_member *member = myco_swim_get(controller->options.swim, record->id);
    return member && member->state <= MYCO_MEMBER_SUSPECT &&
           member->generation == record->generation;
}

static uint64_t hash_members(const struct myco_controller *controller)
{
    uint64_t hash = 1;
    for (size_t i = 0; i < controller->member_count; i++) {
        const struct myco_controller_member *member = &controller->members[i];
        if (!member->is_present) continue;
        const char *labels = myco_member_labels(member->record);
        bool lacks_engine = myco_member_lacks_engine(controller->options.swim, member->record->id);
        hash = myco_hash_mix(hash, member->record->id ^ member->is_transient);
        hash = myco_hash_mix(hash, member->can_hold_shards + 2u * lacks_engine);
        hash = myco_hash_mix(hash, myco_hash(labels, strlen(labels)));
    }
    return hash;
}

static void refresh_members(struct myco_controller *controller)
{
    const struct myco_state *state = controller->options.state;
    controller->members =
        myco_realloc(controller->members, (state->members.count + 1) * sizeof *controller->members);
    controller->member_count = 0;
    MYCO_MAP_EACH (struct myco_member_record, record, &state->members) {
        if (record->has_left) continue;
        /* A node that cannot run an active policy is about to stop, so it gets no role. */
        bool is_present = is_member_generation_live(controller, record) &&
                          myco_controller_missing_policy(controller, record->id) < 0;
        controller->members[controller->member_count++] =
            (struct myco_controller_member){.record = record, .is_present = is_present};
    }
    qsort(controller->members, controller->member_count, sizeof *controller->members,
        compare_member_ids);
    myco__controller_mark_transient(controller);
    myco__controller_exclude_draining_members(controller);
    controller->members_hash = hash_members(controller);
}

static uint64_t disk_write_ms(const struct myco_controller *controller)
{
    return myco_latency_write_ms(controller->options.env->latency);
}

bool myco__controller_in_startup_grace(const struct myco_controller *controller)
{
    return myco_now_ms(controller->options.env) - controller->term_start_ms <
           STARTUP_GRACE_MS + 2 * disk_write_ms(controller);
}

bool myco__controller_is_present(const struct myco_controller *controller, uint64_t id)
{
    for (size_t i = 0; i < controller->member_count; i++)
        if (controller->members[i].record->id == id) return controller->members[i].is_present;
    const struct myco_member_record *client = myco_map_get(&controller->options.state->clients, id);
    return client && is_member_generation_live(controller, client);
}

/* Returns whether a live member has taken this one's name, which means that it will not return. */
bool myco__controller_is_replaced(const struct myco_controller *controller, uint64_t id)
{
    const struct myco_member_record *old_member = myco_state_member(controller->options.state, id);
    for (size_t i = 0; old_member && i < controller->member_count; i++) {
        const struct myco_member_record *record = controller->members[i].record;
        if (controller->members[i].is_present && record->id != id &&
            strcmp(record->name, old_member->name) == 0)
            return true;
    }
    return false;
}

/* Returns whether another live node now uses the member's address. */
static bool is_displaced(const struct myco_controller *controller, const struct myco_member *member)
{
    MYCO_SWIM_EACH (other_member, controller->options.swim)
        if (other_member->id != member->id && other_member->state == MYCO_MEMBER_ALIVE &&
            myco_addr_equal(&other_member->addr, &member->addr))
            return true;
    return false;
}

bool myco__controller_is_alive(const struct myco_controller *controller, uint64_t id)
{
    if (id == controller->options.self) return true;
    const struct myco_member *member = myco_swim_get(controller->options.swim, id);
    return myco__controller_is_present(controller, id) && member->state == MYCO_MEMBER_ALIVE &&
           !myco__controller_is_replaced(controller, id) && !is_displaced(controller, member);
}

/* Records that the node is a leader, lock holder or primary, and so must renew its lease. */

static void mark_role_holder(struct myco_controller *controller, uint64_t node, uint64_t now)
{
    if (!node) return;
    struct myco_controller_role_holder *holder =
        myco_map_ensure(&controller->role_holders, node, sizeof *holder);
    if (!holder->since_ns) holder->since_ns = now;
    holder->holds_role = true;
}

static void refresh_role_holders(struct myco_controller *controller)
{
    uint64_t now_ns = myco_now_ns(controller->options.env);
    MYCO_MAP_EACH (struct myco_controller_role_holder, holder, &controller->role_holders)
        holder->holds_role = false;
    if (myco__controller_index_holders(controller)) controller->elections_stable = false;
    MYCO_MAP_EACH (struct myco_controller_role_counts, holdings, &controller->role_counts)
        mark_role_holder(controller, holdings->node, now_ns);
    MYCO_MAP_EACH (struct myco_replica_holder, primary, &controller->summary.primary_nodes)
        mark_role_holder(controller, primary->node, now_ns);
    MYCO_MAP_EACH (struct myco_controller_role_holder, holder, &controller->role_holders)
        if (!holder->holds_role) holder->since_ns = 0;
}

static uint64_t unresponsive_for_ms(const struct myco_controller *controller, uint64_t id)
{
    const struct myco_controller_role_holder *holder = myco_map_get(&controller->role_holders, id);
    uint64_t now_ns = myco_now_ns(controller->options.env);
    uint64_t holding_ms = holder && holder->since_ns ? (now_ns - holder->since_ns) / 1000000 : 0;
    uint64_t since_grant_ms = myco_lease_ms_since_grant(controller->options.lease, id);
    return since_grant_ms < holding_ms ? since_grant_ms : holding_ms;
}

void myco__controller_penalize_node(struct myco_controller *controller, uint64_t id)
{
    struct myco_controller_role_holder *holder = myco_map_get(&controller->role_holders, id);
    uint64_t penalty_ns = (uint64_t)controller->options.unresponsive_timeout_ms * 10 * 1000000;
    if (holder) holder->penalized_until_ns = myco_now_ns(controller->options.env) + penalty_ns;
}

bool myco__controller_is_slow(const struct myco_controller *controller, uint64_t id)
{
    if (id == controller->options.self)
        return controller->options.is_local_node_slow && *controller->options.is_local_node_slow;
    return myco_node_meta_of(myco_swim_get(controller->options.swim, id)).is_slow;
}

bool myco__controller_is_penalized(const struct myco_controller *controller, uint64_t id)
{
    if (myco__controller_is_slow(controller, id)) return true;
    const struct myco_controller_role_holder *holder = myco_map_get(&controller->role_holders, id);
    return holder && myco_now_ns(controller->options.env) < holder->penalized_until_ns;
}

/* Returns true if the node has restarted since `generation`. Also returns true if its lease has
 * certainly expired, and it is either dead or has long been unresponsive. */
bool myco__controller_is_gone(
    const struct myco_controller *controller, uint64_t id, uint64_t generation)
{
    if (id == controller->options.self)
        return generation && generation != controller->options.generation;
    const struct myco_member_record *record = myco_state_member(controller->options.state, id);
    if (!record || (generation && record->generation != generation))
        return true; /* The replicated state shows that this run of the node has ended. */
    if (!myco_lease_has_expired(controller->options.lease, id)) return false;
    if (!myco_swim_is_live(controller->options.swim, id)) return true;
    return unresponsive_for_ms(controller, id) >
           controller->options.unresponsive_timeout_ms + 4 * disk_write_ms(controller);
}

static int submit_command(struct myco_controller *controller, struct myco_buf *command)
{
    int rc = myco_raft_log_submit(controller->options.log, myco_buf_as_slice(command));
    if (rc == 0) {
        controller->pending_proposals++;
        controller->last_proposal_ns = myco_now_ns(controller->options.env);
    }
    myco_buf_free(command);
    return rc;
}

void myco__controller_propose(
    struct myco_controller *controller, uint8_t kind, struct myco_buf *body)
{
    struct myco_buf command = {0};
    myco_command_begin(&command, kind, controller->options.self, controller->options.generation, 0);
    myco_buf_append(&command, body);
    myco_buf_free(body);
    if (submit_command(controller, &command) == 0) return;
    /* A later round repeats a refused proposal, but the passes have already moved beyond it. */
    if (kind == MYCO_COMMAND_PLACE) myco__placement_schedule(controller, 0);
    if (kind == MYCO_COMMAND_TRANSFER) controller->election_input_hash = 0;
}

/* Logs a LEAVE command on behalf of a dead member, with a sequence number that the member never
 * used. The command is rejected if the member has restarted and joined in the meantime. */
int myco__controller_log_leave(
    struct myco_controller *controller, const struct myco_member_record *record, const char *reason)
{
    struct myco_buf command = {0};
    uint64_t sequence = record->max_sequence + MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX / 2;
    myco_command_begin(&command, MYCO_COMMAND_LEAVE, record->id, record->generation, sequence);
    MYCO_INFO(controller->options.env->log, "nodosum", reason, "name=%s id=%016llx", record->name,
        (unsigned long long)record->id);
    return submit_command(controller, &command);
}

static void drop_forgotten_members(struct myco_controller *controller)
{
    const struct myco_state *state = controller->options.state;
    myco_state_prune_node_map(state, &controller->dead_since);
    myco_state_prune_node_map(state, &controller->successors);
    myco_state_prune_node_map(state, &controller->role_holders);
    if (controller->member_count) refresh_members(controller); /* It points to freed records. */
}

void myco_controller_on_applied(
    struct myco_controller *controller, const struct myco_command_header *head)
{
    bool is_own_proposal = head->node == controller->options.self &&
                           head->generation == controller->options.generation && !head->sequence;
    bool is_leave = head->kind == MYCO_COMMAND_LEAVE;
    bool is_client = myco_generation_is_client(head->generation);
    is_own_proposal |= is_leave && !is_client; /* Proposed on behalf of a dead member. */
    myco__controller_invalidate_summary(controller, head->kind);
    if (head->kind == MYCO_COMMAND_JOIN) {
        controller->last_join_index = myco_raft_log_commit_index(controller->options.log);
        myco__controller_on_join(controller, head);
    }
    if (head->kind == MYCO_COMMAND_FORGET || (is_leave && is_client))
        drop_forgotten_members(controller);
    if (is_own_proposal && head->kind == MYCO_COMMAND_LEASE) controller->lease_proposed_ms = 0;
    if (is_own_proposal && controller->pending_proposals) controller->pending_proposals--;
    if (myco_raft_log_can_grant_leases(controller->options.log)) myco_controller_wake(controller);
}

void myco_controller_wake(struct myco_controller *controller)
{
    controller->idle_rounds = 0;
    myco_timer_start_aligned_now(&controller->timer, CONTROL_LOOP_INTERVAL_MS);
}

static void on_lease_expired(void *data)
{
    myco_controller_wake(data);
}

/* Wakes the controller when a dead node's lease expires, so that failover is immediate. */
static void start_lease_timer(struct myco_controller *controller)
{
    const struct myco_controller_options *options = &controller->options;
    uint64_t now_ns = myco_now_ns(options->env), first_ns = UINT64_MAX;
    MYCO_MAP_EACH_PAIR (
        const struct myco_controller_role_holder, holder, id, &controller->role_holders) {
        const struct myco_member *member = myco_swim_get(options->swim, id);
        if (!holder->holds_role || !member || member->state < MYCO_MEMBER_DEAD) continue;
        uint64_t expiry_ns = myco_lease_expiry_ns(options->lease, id);
        if (expiry_ns >= now_ns && expiry_ns < first_ns) first_ns = expiry_ns;
    }
    if (first_ns != UINT64_MAX) myco_timer_start_at(&controller->lease_timer, first_ns + 1);
}

/* Returns whether to skip this iteration. After two idle seconds, most are skipped to save CPU. */
static bool should_skip_round(struct myco_controller *controller)
{
    bool is_idle = controller->elections_stable && ++controller->idle_rounds > IDLE_AFTER_ROUNDS;
    return is_idle && controller->idle_rounds % IDLE_TICKS_PER_ROUND != 0;
}

static void run_round(void *data)
{
    struct myco_controller *controller = data;
    const struct myco_controller_options *options = &controller->options;
    if (!myco_raft_log_can_grant_leases(options->log)) {
        myco_timer_stop(&controller->timer); /* myco_controller_wake() restarts it. */
        MYCO_METRIC_SET(options->env->metrics, PLACEMENT_BLOCKED, 0);
        return;
    }
    if (!options->state->cluster || myco_controller_missing_policy(controller, options->self) >= 0)
        return;
    /* In a new Raft term, discard the cached decisions, so that all are made again. */
    if (controller->term != myco_raft_log_term(options->log)) {
        controller->term = myco_raft_log_term(options->log);
        controller->term_start_ms = myco_now_ms(options->env);
        controller->pending_proposals = controller->placement_hash =
            controller->election_input_hash = 0;
        controller->desired_group = (struct myco_desired_group){0};
        controller->voters_hash = controller->lease_proposed_ms = 0;
        controller->lease_last_needed_at_ms = controller->term_start_ms;
        controller->summary.is_up_to_date = false;
        myco__load_clear(controller);
        myco_map_free_with_values(&controller->dead_since);
    }
    myco__controller_adapt_lease_length(
        controller); /* First, as the other steps need working leases. */
    uint64_t waited_ms = (myco_now_ns(options->env) - controller->last_proposal_ns) / 1000000;
    if (controller->pending_proposals &&
        waited_ms < PROPOSAL_TIMEOUT_MS + 2 * disk_write_ms(controller))
        return;
    controller->pending_proposals = 0;
    if (should_skip_round(controller)) return;
    refresh_members(controller);
    myco__controller_rebuild_shard_summary(controller);
    myco_progress_record_wait(
        options->progress, MYCO_LOOP_PLACEMENT, 0, "", controller->summary.unplaced_shards);
    myco_progress_record_wait(
        options->progress, MYCO_LOOP_DRAIN, 0, "", controller->summary.replicas_on_draining_nodes);
    refresh_role_holders(controller);
    start_lease_timer(controller);
    /* The steps that restore availability run first, and may all propose in one iteration. */
    bool proposed_urgent = myco__controller_repair_replica_sets(controller);
    proposed_urgent |= myco__controller_run_elections(controller);
    proposed_urgent |= myco__controller_release_locks(controller);
    if (proposed_urgent) return;
    myco__controller_forget_members(controller); /* Constant placement must not starve it. */
    if (myco__controller_place_shards(controller)) return;
    if (myco__controller_retire_dead_members(controller) ||
        myco__controller_activate_features(controller))
        return;
    (void)myco__controller_adjust_voters(controller); /* No step follows that could be skipped. */
}
