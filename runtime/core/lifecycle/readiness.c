/* Decides when a starting node is ready: the leader has assigned shards to it, and all replicas of
 * all shards are in sync. If shards have at least two copies, a rolling restart that waits for each
 * node to be ready thus loses nothing. A shard that no node can serve is ignored, because waiting
 * cannot restore it. Readiness is reported once, and later failures do not revoke it.
 *
 * In diskless mode, waiting does restore such a shard, and the leader also waits for the voters. */
#include <stdio.h>

#include "core/lifecycle/lifecycle_internal.h"
#include "core/member/adaptive_latency.h"
#include "core/object_store/same_store_proof.h"
#include "core/replication/replication.h"

#define STALLED_AFTER_MS 3000 /* A leader of this version resends missing entries sooner. */
#define LOG_INTERVAL_MS  5000 /* Between log messages about why the node is not ready. */

/* Gossip may not know yet that the node which this one replaces has crashed. */
static bool are_targets_connected(struct myco_core *core, const struct myco_shard_record *shard)
{
    for (uint8_t i = 0; i < shard->target_count; i++)
        if (shard->target_nodes[i] != core->identity.id &&
            !core_peer_is_up(core, shard->target_nodes[i]))
            return false;
    return true;
}

static bool is_fully_replicated(struct myco_core *core, const struct myco_shard_record *shard)
{
    bool is_unavailable = shard->from_store || core_replica_set_is_unreachable(core, &shard->set);
    if (core->options.store_lease_ms && (is_unavailable || !are_targets_connected(core, shard)))
        return false;
    if (is_unavailable) return true;
    if (myco_shard_is_incomplete(shard)) return true;
    for (uint8_t i = 0; i < shard->target_count; i++)
        if (!myco_set_has_in_sync(&shard->set, shard->target_nodes[i], 0)) return false;
    return shard->target_count > 0 && shard->set.primary;
}

bool core_septum_is_fully_replicated(
    struct myco_core *core, const struct myco_septum_record *septum, uint32_t *missing)
{
    *missing = 0;
    for (uint32_t h = 0; h < septum->options.shard_count; h++)
        *missing += !is_fully_replicated(core, &septum->shards[h]);
    return *missing == 0;
}

/* Returns whether a custom placement policy has left shards unplaced or on dead nodes. */
static bool is_unplaced_by_policy(struct myco_core *core, const struct myco_septum_record *septum)
{
    if (!myco_state_policy(core->state, MYCO_POLICY_PLACEMENT)) return false;
    for (uint32_t h = 0; h < septum->options.shard_count; h++) {
        const struct myco_shard_record *shard = &septum->shards[h];
        if (!shard->set.primary) return true;
        for (uint8_t i = 0; i < shard->target_count; i++)
            if (!core_member_is_running(core, shard->target_nodes[i])) return true;
    }
    return false;
}

/* Returns whether some member lacks the feature `rolling`, which records the nodes that shard
 * placement has considered. If none lacks it, all features are about to be activated. */
static bool has_outdated_member(struct myco_core *core)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &core->state->members)
        if (!member->has_left &&
            !myco_features_has(core_member_features(core, member), MYCO_FEATURE_ROLLING))
            return true;
    return false;
}

static bool was_included_in_placement(struct myco_core *core)
{
    const struct myco_member_record *self = myco_state_member(core->state, core->identity.id);
    if (!myco_state_feature(core->state, MYCO_FEATURE_ROLLING)) return has_outdated_member(core);
    return self && self->generation_at_last_placement == core->identity.generation;
}

static bool log_is_stalled(struct myco_core *core, char *reason, size_t size)
{
    if (myco_raft_log_mismatch_ms(core->log) < STALLED_AFTER_MS) return false;
    snprintf(reason, size,
        "this node lacks the consensus log after entry %llu, and the leader is not sending it. If "
        "its data directory is an older copy, change the leader: run `pulse transfer nodosum "
        "VOTER` on another node",
        (unsigned long long)myco_raft_log_last_index(core->log));
    return true;
}

/* Returns whether the node cannot get the Raft log, and if so, writes why. */
static bool lacks_raft_log(struct myco_core *core, char *reason, size_t size)
{
    if (core->joined || !core->swim || !myco_swim_is_checking_copy(core->swim))
        return core_voters_missing(core, reason, size) || log_is_stalled(core, reason, size);
    snprintf(reason, size,
        "this node's address has changed, so its data directory may be a copy. It waits while "
        "other members can reach a process with its identity");
    return true;
}

/* Writes what the node is waiting for, or "" if it is ready. */
static void find_unready_reason(struct myco_core *core, char *reason, size_t size)
{
    uint32_t members = core->state->members.count, missing;
    *reason = 0;
    if (core_is_client_node(core) && core->joined) return; /* It has no shards to wait for. */
    if (lacks_raft_log(core, reason, size)) return;
    if (!core->joined || !core->state->cluster) {
        if (!core->state->cluster && core->lifecycle->bootstrap_problem[0])
            snprintf(reason, size, "%s", core->lifecycle->bootstrap_problem);
        else if (!core_store_describe_problem(core, reason, size))
            snprintf(reason, size, "this node has not joined a cluster yet");
    } else if (core->member->is_founder && members < core->options.expected_nodes) {
        /* Only a new cluster waits for its expected members. Any that joined and left count too. */
        snprintf(reason, size, "%u of %u expected members have joined", members,
            core->options.expected_nodes);
    } else if (core->member->is_founder && core_store_awaits_first_writer(core)) {
        if (!core_store_describe_problem(core, reason, size))
            snprintf(reason, size, "the new cluster has not begun its backup in the object store");
    } else if (!was_included_in_placement(core)) {
        snprintf(reason, size, "the leader has not assigned %s yet",
            core->options.store_lease_ms ? "votes and shards to the running nodes"
                                         : "shards to this node");
    } else if (!core_compare_blocks_readiness(core, reason, size) &&
               !core_disk_or_lease_prevents_serving(core, reason, size) &&
               !core_indexing_blocks_readiness(core, reason, size)) {
        for (uint32_t i = 0; !*reason && i < core->state->septum_count; i++) {
            const struct myco_septum_record *septum = core->state->septa[i];
            if (core_septum_is_fully_replicated(core, septum, &missing) ||
                is_unplaced_by_policy(core, septum))
                continue;
            snprintf(reason, size, "%u of %u shards of %s do not have all their replicas yet",
                missing, septum->options.shard_count, septum->name);
        }
    }
}

void core_not_ready_reason(struct myco_core *core, char *reason, size_t size)
{
    if (core->failed)
        snprintf(reason, size, "%s", core->failure.message);
    else if (core->ready)
        *reason = 0;
    else if (!core_disk_describe_error(core, reason, size))
        find_unready_reason(core, reason, size);
}

static void update_unformed_message(struct myco_core *core)
{
    char reason[400];
    core_not_ready_reason(core, reason, sizeof reason);
    if (core->lifecycle->bootstrap_problem[0])
        snprintf(core->unformed_message, sizeof core->unformed_message, "%.250s", reason);
    else
        snprintf(core->unformed_message, sizeof core->unformed_message,
            "the cluster has not formed yet: %.210s", reason);
}

static unsigned count_current_members(const struct myco_core *core)
{
    unsigned count = 0;
    MYCO_MAP_EACH (const struct myco_member_record, member, &core->state->members)
        count += !member->has_left && !member->is_replaced;
    return count;
}

/* Before the node has joined, its state may still have a policy that was rolled back since. */
static void stop_if_policy_cannot_run(struct myco_core *core)
{
    struct myco_err err;
    if (!core->options.cannot_run_policies || !core->joined) return;
    int kind = myco_controller_missing_policy(core->controller, core->identity.id);
    if (kind < 0) return;
    myco_err(&err, MYCO_ENOTSUP,
        "cannot run the cluster's %s policy: this program has a Lua version that conflicts with "
        "the library's. Use the SDK, or roll the policy back",
        myco_policy_kind_name(kind));
    core_fail_node_permanently(core, err.code, err.message);
}

void core_update_readiness(struct myco_core *core)
{
    char reason[400];
    stop_if_policy_cannot_run(core);
    if (!core->ready && core->member->is_founder && core_store_is_taken_over(core) &&
        !core->options.store_lease_ms)
        core_fail_node_permanently(core, MYCO_EBUSY,
            "cannot form a new cluster: another cluster has taken the object store meanwhile. "
            "Move this node's data directory away, then start it with --join or another --store");
    if (core_check_formed(core, NULL)) update_unformed_message(core);
    if (core->ready || core->failed) return;
    find_unready_reason(core, reason, sizeof reason);
    bool is_worth_logging = core->joined || lacks_raft_log(core, reason, sizeof reason);
    uint64_t now_ms = myco_now_ms(core->env);
    if (!*reason) {
        core->ready = true;
        MYCO_INFO(core->env->log, "hypha", "ready", "cluster=%s members=%u", core->cluster,
            count_current_members(core));
        if (core->events.on_ready) core->events.on_ready(core->events.data);
        core_wake_readiness_waiters(core);
        return;
    }
    if (core->events.on_not_ready) core->events.on_not_ready(reason, core->events.data);
    if (!is_worth_logging || now_ms - core->lifecycle->unready_logged_ms < LOG_INTERVAL_MS) return;
    if (core->lifecycle->unready_logged_ms)
        MYCO_INFO(core->env->log, "hypha", "not ready yet", "reason=\"%s\"", reason);
    core->lifecycle->unready_logged_ms = now_ms;
}

bool myco_core_is_ready(const struct myco_core *core)
{
    return core->ready;
}

/* A caller of myco_core_wait_ready(). When the timer fires, it is told if the node is ready. */

struct ready_waiter {
    struct myco_core *core;
    struct myco_list link; /* core->lifecycle->readiness_waiters */
    struct myco_timer timer;
    unsigned timeout_ms;
    myco_result_cb cb;
    void *data;
};

static void finish_readiness_wait(struct ready_waiter *waiter, int status, const char *message)
{
    struct myco_result result = {.status = status, .message = message};
    myco_timer_stop(&waiter->timer);
    myco_list_remove(&waiter->link);
    MYCO_COMPLETE(waiter->cb, waiter->data, &result);
    myco_free(waiter);
}

static void on_wait_timer(void *data)
{
    struct ready_waiter *waiter = data;
    struct myco_core *core = waiter->core;
    struct myco_err err;
    char reason[400];
    if (core->failed) {
        finish_readiness_wait(waiter, core->failure.code, core->failure.message);
    } else if (core->ready) {
        finish_readiness_wait(waiter, 0, "");
    } else {
        find_unready_reason(core, reason, sizeof reason);
        myco_err(&err, MYCO_ETIMEDOUT, "not ready after %u ms: %s", waiter->timeout_ms, reason);
        finish_readiness_wait(waiter, err.code, err.message);
    }
}

void core_wake_readiness_waiters(struct myco_core *core)
{
    MYCO_LIST_EACH (item, &core->lifecycle->readiness_waiters)
        myco_timer_start(&MYCO_CONTAINER(item, struct ready_waiter, link)->timer, 0, 0);
}

void myco_core_wait_ready(
    struct myco_core *core, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct ready_waiter *waiter = myco_alloc(sizeof *waiter);
    *waiter = (struct ready_waiter){.core = core, .timeout_ms = timeout_ms, .cb = cb, .data = data};
    myco_timer_init(&waiter->timer, core->env, on_wait_timer, waiter);
    myco_list_append(&core->lifecycle->readiness_waiters, &waiter->link);
    bool is_decided = core->ready || core->failed;
    if (is_decided || timeout_ms) myco_timer_start(&waiter->timer, is_decided ? 0 : timeout_ms, 0);
}

void core_readiness_take_waiters(struct myco_core *core, struct myco_core *old)
{
    MYCO_LIST_EACH (item, &old->lifecycle->readiness_waiters)
        MYCO_CONTAINER(item, struct ready_waiter, link)->core = core;
    myco_list_move_all(&core->lifecycle->readiness_waiters, &old->lifecycle->readiness_waiters);
}

void core_readiness_close(struct myco_core *core)
{
    MYCO_LIST_EACH (item, &core->lifecycle->readiness_waiters)
        finish_readiness_wait(
            MYCO_CONTAINER(item, struct ready_waiter, link), MYCO_ECLOSED, "the node is closing");
}
