/* Joins the cluster, by submitting the Raft command JOIN until this node has applied it. Submits it
 * again later if the node may have been removed or forgotten without being told. */
#include "base/internal_limits.h"
#include "base/parse_units.h"
#include "consensus/leader/command_submission.h"
#include "core/election/election.h"
#include "core/lifecycle/lifecycle_internal.h"
#include "core/member/adaptive_latency.h"
#include "core/object_store/same_store_proof.h"
#include "core/replication/replication.h"
#include "core/shards/replicas.h"

#define REPEAT_JOIN_AFTER_MS 3000

static bool handle_join_result(struct myco_core *core, const struct myco_result *result)
{
    core->join_sent = false;
    if (result->status != MYCO_EDENIED && result->status != MYCO_EVERSION)
        return result->status == 0; /* After any other error, the JOIN is retried. */
    core_fail_node_permanently(core, result->status, result->message);
    return false;
}

static void on_campaigned(const struct myco_result *result, void *data)
{
    struct myco_core *core = data;
    int status = result->status;
    if (status == MYCO_EFULL || status == MYCO_ETIMEDOUT || status == MYCO_EUNKNOWN)
        core->lifecycle->must_campaign = true;
}

static void campaign_in_system_elections(struct myco_core *core)
{
    static const char *const subsystems[] = {"mycel", "cytoplasm"};
    if (core_is_client_node(core)) return;
    for (int i = 0; i < 2; i++) {
        struct myco_buf body = {0};
        myco_command_write_election_name(&body, subsystems[i]);
        myco_core_submit(core, MYCO_COMMAND_CAMPAIGN, &body, 60000, on_campaigned, core);
    }
}

void core_system_campaigns_tick(struct myco_core *core)
{
    if (!core->lifecycle->must_campaign || core->leaving || core->failed) return;
    core->lifecycle->must_campaign = false;
    campaign_in_system_elections(core);
}

/* Stops the node if it has data of a septum that an up-to-date Raft state has never heard of. The next
 * new septum would get that ID, and the data with it. */
static bool check_septum_ids(struct myco_core *core)
{
    MYCO_MAP_EACH (const struct core_replica, replica, &core->replicas)
        if (replica->septum >= core->state->next_septum_id)
            core_fail_node_permanently(core, MYCO_ECORRUPT,
                "the consensus log has lost entries: the journal has data of a septum that it does "
                "not know. Keep the data directory, and restore its newest `consensus` files");
    return !core->failed;
}

/* Creating tens of thousands of replicas takes several steps. Until the last one, the node behaves
 * as if it had not applied its JOIN yet. Configuring that many also has a step of its own. */
static void finish_join(struct myco_core *core)
{
    bool needs_own_step = !core->lifecycle->is_finishing_join &&
                          core->replicas.count >= MYCO_LIMIT(NEW_REPLICAS_PER_STEP);
    core->join_sent = core->lifecycle->is_finishing_join =
        needs_own_step || !core_replicas_create_missing(core);
    if (core->lifecycle->is_finishing_join) {
        myco_timer_start(&core->lifecycle->join_timer, 1, 0);
        return;
    }
    core->joined = true;
    myco_timer_stop(&core->lifecycle->join_timer);
    if (core->events.on_joined) core->events.on_joined(core->events.data);
    core_topology_changed(core);
    core_replicas_reconcile(core);
    campaign_in_system_elections(core);
    core_schedule_state_refresh(core);
}

static void on_joined(const struct myco_result *result, void *data)
{
    if (handle_join_result(data, result) && check_septum_ids(data)) finish_join(data);
}

static void submit_join(struct myco_core *core, myco_result_cb cb)
{
    struct myco_member_record member = {
        .addr = core->addr, .features = core->state->features_supported, .labels = core->labels};
    struct myco_buf body = {0};
    myco_text_copy(member.name, sizeof member.name, core->name);
    myco_text_copy(member.version, sizeof member.version, myco_version());
    myco_command_join(&body, &member, core->lifecycle->has_clean_journal);
    core_compare_add_join_fields(core, &body);
    myco_features_write_extension(&body, member.features);
    core->join_sent = true;
    myco_core_submit(core, MYCO_COMMAND_JOIN, &body, 5000, cb, core);
}

/* Returns whether a restarted node must delay its JOIN until the read leases that it granted before
 * the restart have expired. The JOIN lets other nodes take over its shards at once. */
static bool must_await_read_leases(struct myco_core *core)
{
    if (core->identity.generation == 1) return false;
    if (myco_raft_log_is_leader(core->log) && core->state->members.count <= 1) return false;
    return myco_now_ms(core->env) < core->controller->options.old_read_leases_end_ms;
}

void core_join_try(void *data)
{
    struct myco_core *core = data;
    if (core->lifecycle->is_finishing_join && !core->failed) finish_join(core);
    if (core->joined || core->join_sent || core->failed || !myco_commands_leader(core->commands))
        return;
    if (myco_raft_log_is_leader(core->log) && !myco_raft_log_can_grant_leases(core->log)) return;
    if (!core->member->own_cluster.id) return; /* The cluster must be bootstrapped first. */
    if (myco_swim_is_checking_copy(core->swim)) return; /* An only voter could join meanwhile. */
    if (core_is_client_node(core)) {
        if (core_client_node_may_join(core)) submit_join(core, on_joined);
        return;
    }
    if (core->state->cluster && myco_raft_log_is_leader(core->log) && !check_septum_ids(core))
        return;
    if (core_store_allows_join(core) && core_clock_compare(core) && !must_await_read_leases(core))
        submit_join(core, on_joined);
}

void core_join_start(struct myco_core *core)
{
    myco_timer_start(&core->lifecycle->join_timer, 1, 20);
}

static void on_repeated_join(const struct myco_result *result, void *data)
{
    (void)handle_join_result(data, result); /* core_labels_tick() repeats a failed update. */
}

void core_join_update(struct myco_core *core)
{
    submit_join(core, on_repeated_join);
}

static void on_rejoined(const struct myco_result *result, void *data)
{
    struct myco_core *core = data;
    if (!handle_join_result(core, result) || core->failed) return;
    core->lifecycle->must_repeat_join = false;
    campaign_in_system_elections(core);
    core_campaigns_resubmit(core);
}

/* If gossip names a leader that has not contacted this node for long, the node may have been
 * removed or forgotten while it was cut off. It then submits another JOIN, whose result tells. */
void core_join_check_membership(struct myco_core *core)
{
    bool leader_ok = !core->member->leader_hint || core->member->leader_hint == core->identity.id ||
                     myco_raft_log_leader(core->log);
    uint64_t now_ms = myco_now_ms(core->env);
    if (leader_ok || !core->joined || !core->lifecycle->repeat_join_at_ms)
        core->lifecycle->repeat_join_at_ms = now_ms + REPEAT_JOIN_AFTER_MS;
    bool is_forgotten = core->joined && !myco_state_member(core->state, core->identity.id);
    if (is_forgotten || now_ms >= core->lifecycle->repeat_join_at_ms)
        core->lifecycle->must_repeat_join = true;
    if (!core->lifecycle->must_repeat_join || core->join_sent || core->failed) return;
    if (core->leaving) return; /* A JOIN would undo this node's LEAVE command. */
    core->lifecycle->repeat_join_at_ms = now_ms + REPEAT_JOIN_AFTER_MS;
    submit_join(core, on_rejoined);
}
