/* Decides when shards are placed. A change of the members, the policy or a septum's replica options
 * starts a pass over all septa, which may take many controller iterations. placement.c places each
 * septum. */
#include "base/hash.h"
#include "base/internal_limits.h"
#include "base/numbers.h"
#include "consensus/leader/controller.h"

#define REJOIN_WAIT_MS    2000 /* Time allowed for a restarted member to commit its JOIN. */
#define SHARDS_PER_SEPTUM 32 /* A septum counts as at least this many, as the policy must start. */
#define CAPACITY_DELAY_MS 1000 /* The delay before placement reacts to a change of free space. */

static uint64_t placement_input_hash(const struct myco_controller *controller)
{
    const struct myco_policy_version *policy =
        myco_state_policy(controller->options.state, MYCO_POLICY_PLACEMENT);
    uint64_t hash = myco_hash_mix(controller->members_hash, policy ? policy->version : 0);
    return myco_hash_mix(hash, controller->options.state->placement_change_count);
}

static uint32_t count_unplaced_shards(const struct myco_septum_record *septum)
{
    uint32_t unplaced_count = 0;
    for (uint32_t shard_index = 0; shard_index < septum->options.shard_count; shard_index++)
        unplaced_count +=
            !septum->shards[shard_index].target_count || !septum->shards[shard_index].set.primary;
    return unplaced_count;
}

/* Returns whether the septum has more unplaced shards than the policy last left unplaced. */
static bool needs_placement(
    const struct myco_controller *controller, const struct myco_septum_record *septum)
{
    return count_unplaced_shards(septum) >
           myco_map_get_u64(&controller->unplaced_by_policy, septum->id);
}

/* Returns whether to place all septa again. A pass in progress finishes first, so none starves. */
static bool is_new_pass_due(const struct myco_controller *controller)
{
    return controller->next_placement_pass_ms &&
           myco_now_ms(controller->options.env) >= controller->next_placement_pass_ms &&
           controller->septa_placed >= controller->options.state->septum_count;
}

/* Returns whether to delay a new septum's placement because more members are about to join. If it
 * were placed now, it would accept its first writes with too few replicas. */
static bool should_wait_for_members(
    const struct myco_controller *controller, const struct myco_septum_record *septum)
{
    size_t present_count = 0;
    for (size_t i = 0; i < controller->member_count; i++)
        present_count += controller->members[i].is_present;
    return !septum->shards[0].target_count && present_count < septum->options.replica_count &&
           present_count < myco_swim_count(controller->options.swim, MYCO_MEMBER_ALIVE) &&
           myco__controller_in_startup_grace(controller);
}

/* Selects the voters first, because the last selection may be older than the newest member. */
static bool has_voters_for_members(struct myco_controller *controller)
{
    struct myco_raft_server servers[MYCO_RAFT_LOG_SERVERS_MAX];
    size_t count =
        myco_raft_log_servers(controller->options.log, servers, MYCO_RAFT_LOG_SERVERS_MAX);
    if (!controller->has_only_transient_members)
        myco__controller_select_voters(controller, servers, count);
    return myco__controller_has_all_voters(controller);
}

/* Proposes a Raft command that records that shard placement has considered the new members. A
 * member is not ready before that, because it cannot know which shards it must hold. */
static bool propose_members_placed(struct myco_controller *controller)
{
    struct myco_buf body = {0};
    if (!myco_state_feature(controller->options.state, MYCO_FEATURE_ROLLING)) return false;
    if (controller->options.readiness_awaits_voters && !has_voters_for_members(controller))
        return false;
    for (size_t i = 0; i < controller->member_count; i++) {
        const struct myco_member_record *record = controller->members[i].record;
        if (!controller->members[i].is_present ||
            record->generation_at_last_placement == record->generation)
            continue;
        myco_command_member_placed(&body, record->id, record->generation);
    }
    if (!body.size) return false;
    myco__controller_propose(controller, MYCO_COMMAND_PLACED, &body);
    return true;
}

/* Returns whether placement waits for a member that has restarted and is about to rejoin, or that
 * this node has not seen yet. After a full restart, a majority can form while other nodes still
 * load their data, so they get as much time as this node's load took. */
static bool is_awaited_member(
    const struct myco_controller *controller, const struct myco_controller_member *member)
{
    const struct myco_member *known = myco_swim_get(controller->options.swim, member->record->id);
    uint64_t now_ms = myco_now_ms(controller->options.env);
    if (member->is_present) return false;
    if (known)
        return known->state == MYCO_MEMBER_ALIVE && now_ms - known->changed_ms < REJOIN_WAIT_MS &&
               known->generation > member->record->generation;
    return myco__controller_in_startup_grace(controller) ||
           now_ms - controller->term_start_ms < controller->options.own_data_load_duration_ms;
}

/* Returns whether a member is expected back soon, so that moving its shards would be wasted. */
static bool has_awaited_members(const struct myco_controller *controller)
{
    for (size_t i = 0; i < controller->member_count; i++)
        if (is_awaited_member(controller, &controller->members[i])) return true;
    return false;
}

/* Records how many septa are placed. Once all are, updates the metric of blocked shards. */
static void record_pass_progress(
    struct myco_controller *controller, uint32_t septa_placed, uint32_t blocked)
{
    controller->septa_placed = septa_placed;
    if (septa_placed)
        controller->last_placed_septum = controller->options.state->septa[septa_placed - 1]->id;
    controller->refused_shard_count = septa_placed ? controller->refused_shard_count + blocked : 0;
    if (septa_placed >= controller->options.state->septum_count)
        MYCO_METRIC_SET(
            controller->options.env->metrics, PLACEMENT_BLOCKED, controller->refused_shard_count);
}

/* A deletion, also by a resharding, moves the later septa forward, and the pass must not skip one.
 * Septa are in the order of their IDs. Returns whether a placed one was deleted. */
static bool discount_deleted_septa(struct myco_controller *controller)
{
    const struct myco_state *state = controller->options.state;
    uint64_t before = controller->septa_placed, count = min_u64(before, state->septum_count);
    while (count && state->septa[count - 1]->id > controller->last_placed_septum) count--;
    controller->septa_placed = count;
    return count < before;
}

/* Schedules placement if space may have become free, or a replica in transfer may no longer fit. */
static void schedule_on_capacity_change(struct myco_controller *controller)
{
    struct myco_space_ledger ledger = {.controller = controller};
    if (myco__controller_fitness_changed(controller))
        myco__placement_schedule(controller, CAPACITY_DELAY_MS);
    if (!controller->capacity.has_new_report) return;
    controller->capacity.has_new_report = false;
    if (controller->placement_lacked_space || myco_ledger_is_overcommitted(&ledger))
        myco__placement_schedule(controller, CAPACITY_DELAY_MS);
    myco_ledger_free(&ledger);
}

/* Appends the changes of some septa to `body`: few, to keep commands small and to see membership
 * changes in between. Returns whether it has reached the last septum. */
static bool place_next_septa(
    struct myco_controller *controller, bool awaiting_members, struct myco_buf *body)
{
    const struct myco_state *state = controller->options.state;
    uint32_t evaluated_shards = 0;
    for (uint32_t i = 0; i < state->septum_count; i++) {
        const struct myco_septum_record *septum = state->septa[i];
        bool placed = !controller->summary.unplaced_shards || !needs_placement(controller, septum);
        if ((awaiting_members || i < controller->septa_placed) && placed) continue;
        if (MYCO_AT_LIMIT(PLACED_SHARDS_PER_ROUND, evaluated_shards)) return false;
        if (should_wait_for_members(controller, septum)) return false;
        struct myco_placement_result outcome = myco__place_septum(controller, septum, body);
        if (outcome.is_policy_running) return false;
        if (placed || outcome.moved)
            evaluated_shards += max_u64(septum->options.shard_count, SHARDS_PER_SEPTUM);
        bool overflows = controller->overflow.septum != 0; /* It must be evaluated again. */
        if (!awaiting_members && !overflows && i >= controller->septa_placed)
            record_pass_progress(controller, i + 1, outcome.blocked);
        if (outcome.moved)
            MYCO_INFO(controller->options.env->log, "nodosum", "assigning shards to nodes",
                "septum=%s count=%u", septum->name, outcome.moved);
        if (overflows || (outcome.moved && outcome.depends_on_sizes)) return false;
        uint32_t unplaced = outcome.moved ? 0 : count_unplaced_shards(septum);
        if (unplaced) myco_map_put_u64(&controller->unplaced_by_policy, septum->id, unplaced);
    }
    return true;
}

bool myco__controller_place_shards(struct myco_controller *controller)
{
    const struct myco_state *state = controller->options.state;
    bool awaiting_members =
        myco__capacity_awaits_reports(controller) || has_awaited_members(controller);
    uint64_t hash = placement_input_hash(controller);
    schedule_on_capacity_change(controller);
    if (discount_deleted_septa(controller) && controller->refused_shard_count)
        myco__placement_schedule(controller, 0); /* The refused shards must be counted again. */
    if (hash != controller->placement_hash || is_new_pass_due(controller)) {
        controller->placement_hash = hash;
        controller->next_placement_pass_ms = 0;
        record_pass_progress(controller, 0, 0);
        myco__controller_reset_placement(controller);
    }
    bool pass_complete = awaiting_members || controller->septa_placed >= state->septum_count;
    if (pass_complete && !controller->summary.unplaced_shards)
        return !awaiting_members && propose_members_placed(controller);
    controller->full_shard_scan_count++;
    struct myco_buf body = {0};
    bool has_reached_end = place_next_septa(controller, awaiting_members, &body);
    if (!has_reached_end) controller->idle_rounds = 0; /* Makes the next round continue. */
    if (!body.size)
        return has_reached_end && !awaiting_members && propose_members_placed(controller);
    myco__controller_propose(controller, MYCO_COMMAND_PLACE, &body);
    return true;
}
