/* Moves the Raft group towards the desired one (voter_selection.c), one server at a time. The
 * reachable voters remain a majority at every step.
 *
 * A dead voter is normally removed after `dead_server_ms`. It is removed sooner (`dead_voter_ms`)
 * if an up-to-date standby can replace it, or if the number of voters is even, so that the quorum
 * shrinks. Its replacement is promoted only after the removal, so there are never too many voters.
 * If the removed node turns out to be alive, it returns as a standby.
 *
 * A live voter is demoted only after its replacement has been promoted:
 *
 *     stable → add a standby → it catches up → promote it (one voter extra) → demote the old one
 *
 * So every step tolerates as many failures as before, and a new leader can continue from any step.
 * The leader is replaced last: it transfers leadership to a remaining voter, which waits for
 * stability again. "Stable" means that every voter is alive, and the leader and the desired voters
 * have not changed for `voters_stable_ms`. So flapping members or an indecisive policy cause no
 * changes.
 *
 * Between any two changes of the voters, a majority must confirm the leader, so that a later leader
 * learns of all granted leases. Majorities overlap only if their groups differ by one change. */
#include "base/hash.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "consensus/leader/controller.h"

/* Entries that a standby may lack and still count as up to date. */
#define STANDBY_LAG_ENTRIES_MAX   256
#define DEAD_VOTER_TIMEOUT_MS_MIN 1000
#define DEAD_VOTER_TIMEOUT_MS_MAX 3600000

struct group_view {
    struct myco_raft_server servers[MYCO_RAFT_LOG_SERVERS_MAX];
    size_t count, voter_count, reachable_voters, reachable_standbys;
    uint64_t required_index; /* The voters that remain after a demotion must have this entry. */
};

/* Returns whether the server can acknowledge Raft entries. That includes a live leaving member. */
static bool is_reachable(const struct myco_controller *controller, uint64_t id)
{
    return myco__controller_is_present(controller, id) ||
           myco_swim_has_state(controller->options.swim, id, MYCO_MEMBER_ALIVE);
}

static void build_raft_group_view(struct myco_controller *controller, struct group_view *group)
{
    uint64_t voters_hash = 1;
    *group = (struct group_view){0};
    group->count =
        myco_raft_log_servers(controller->options.log, group->servers, MYCO_RAFT_LOG_SERVERS_MAX);
    for (size_t i = 0; i < group->count; i++) {
        bool is_voter = group->servers[i].role == MYCO_ROLE_VOTER,
             reachable = is_reachable(controller, group->servers[i].id);
        if (reachable) myco_free(myco_map_del(&controller->dead_since, group->servers[i].id));
        group->voter_count += is_voter;
        group->reachable_voters += is_voter && reachable;
        group->reachable_standbys += !is_voter && reachable;
        if (is_voter) voters_hash = myco_hash_mix(voters_hash, group->servers[i].id);
    }
    if (voters_hash == controller->voters_hash) return;
    /* A new leader records time 0, because all its quorum checks come after the last change. */
    controller->voters_changed_ns =
        controller->voters_hash ? myco_now_ns(controller->options.env) : 0;
    controller->voters_hash = voters_hash;
}

static bool is_caught_up(const struct myco_controller *controller, uint64_t id)
{
    uint64_t last_index = myco_raft_log_last_index(controller->options.log), match = 0;
    return myco__controller_is_alive(controller, id) &&
           myco_raft_log_match_index(controller->options.log, id, &match) &&
           match + STANDBY_LAG_ENTRIES_MAX >= last_index;
}

static bool has_caught_up_standby(
    const struct myco_controller *controller, const struct group_view *group)
{
    for (size_t i = 0; i < group->count; i++)
        if (group->servers[i].role == MYCO_ROLE_STANDBY &&
            is_caught_up(controller, group->servers[i].id))
            return true;
    return false;
}

static uint64_t dead_timeout_ms(const struct myco_controller *controller,
    const struct group_view *group, const struct myco_raft_server *server)
{
    uint64_t policy_ms = controller->desired_group.dead_voter_timeout_ms;
    if (server->role != MYCO_ROLE_VOTER ||
        (group->voter_count % 2 == 1 && !has_caught_up_standby(controller, group)))
        return controller->options.dead_server_ms;
    bool is_in_range =
        policy_ms >= DEAD_VOTER_TIMEOUT_MS_MIN && policy_ms <= DEAD_VOTER_TIMEOUT_MS_MAX;
    return is_in_range ? policy_ms : controller->options.dead_voter_ms;
}

static bool is_due_for_removal(struct myco_controller *controller, uint64_t id, uint64_t timeout_ms)
{
    uint64_t now_ms = myco_now_ms(controller->options.env);
    uint64_t *since_ms = myco_map_get(&controller->dead_since, id);
    if (!since_ms)
        myco_map_put(&controller->dead_since, id, since_ms = myco_memdup(&now_ms, sizeof now_ms));
    const struct myco_member_record *record = myco_state_member(controller->options.state, id);
    /* A member that has left is removed without waiting for the timeout. */
    bool has_left = record && record->has_left;
    return has_left || myco__controller_is_replaced(controller, id) ||
           now_ms - *since_ms >= timeout_ms;
}

/* Demotes a reachable voter that is leaving to a standby, so that it still receives the log but the
 * quorum does not depend on it. Returns whether the server is leaving and reachable. */
static bool demote_if_leaving(
    struct myco_controller *controller, const struct myco_raft_server *server)
{
    const struct myco_member_record *record =
        myco_state_member(controller->options.state, server->id);
    if (!record || !record->has_left || !is_reachable(controller, server->id)) return false;
    if (server->role == MYCO_ROLE_VOTER && server->id != controller->options.self)
        /* If another change is in progress, the next round tries again. */
        (void)myco_raft_log_assign_role(controller->options.log, server->id, MYCO_ROLE_STANDBY);
    return true;
}

/* A disk that has just begun to hang is not reported yet, but its server lacks `required_index`. That
 * index stays fixed while a demotion waits, so a server that is only slow reaches it. A server whose
 * disk is known to be full or hung counts only while it keeps up with the log. */
static bool can_acknowledge(
    const struct myco_controller *controller, const struct group_view *group, uint64_t id)
{
    const struct myco_raft_log *log = controller->options.log;
    uint64_t match = 0, index = group->required_index;
    if (myco__controller_is_unfit_to_vote(controller, id)) index = myco_raft_log_commit_index(log);
    return is_reachable(controller, id) && myco_raft_log_match_index(log, id, &match) &&
           match >= index;
}

/* Returns whether a majority of the other voters can acknowledge entries. Otherwise removing `server`
 * would never commit, because a new configuration already applies when it is appended. */
static bool keeps_quorum_without(struct myco_controller *controller, const struct group_view *group,
    const struct myco_raft_server *server)
{
    size_t count = 0;
    if (server->role != MYCO_ROLE_VOTER) return true;
    for (const struct myco_raft_server *other = group->servers;
         other < group->servers + group->count; other++)
        count += other != server && other->role == MYCO_ROLE_VOTER &&
                 can_acknowledge(controller, group, other->id);
    if (count > (group->voter_count - 1) / 2) return true;
    controller->demotion_index = group->required_index;
    return false;
}

/* Removes one long-dead server. Returns whether it tried, as only one change runs at a time. */
static bool remove_dead_server(struct myco_controller *controller, const struct group_view *group)
{
    for (size_t i = 0; i < group->count; i++) {
        const struct myco_raft_server *server = &group->servers[i];
        if (myco__controller_is_present(controller, server->id) ||
            !is_due_for_removal(controller, server->id, dead_timeout_ms(controller, group, server)))
            continue;
        if (group->reachable_voters <= group->voter_count / 2) break;
        if (!keeps_quorum_without(controller, group, server) ||
            demote_if_leaving(controller, server))
            continue;
        MYCO_INFO(controller->options.env->log, "nodosum",
            "removing a dead server from the consensus group", "id=%016llx",
            (unsigned long long)server->id);
        if (myco_raft_log_assign_role(controller->options.log, server->id, MYCO_ROLE_NONE) == 0)
            MYCO_METRIC_ADD(controller->options.env->metrics, SERVERS_REMOVED, 1);
        return true;
    }
    return false;
}

static bool voters_stable(const struct myco_controller *controller, const struct group_view *group)
{
    uint64_t since_ms = controller->desired_group.stable_since_ms;
    if (since_ms < controller->term_start_ms) since_ms = controller->term_start_ms;
    if (myco_now_ms(controller->options.env) - since_ms < controller->options.voters_stable_ms)
        return false;
    for (size_t i = 0; i < group->count; i++)
        if (group->servers[i].role == MYCO_ROLE_VOTER &&
            !myco__controller_is_alive(controller, group->servers[i].id))
            return false;
    return true;
}

/* Changes a server's Raft role. While enough voters are reachable, repeats are backed off. */
static bool assign_role(struct myco_controller *controller, const struct group_view *group,
    uint64_t id, enum myco_role role)
{
    const struct myco_member_record *record = myco_state_member(controller->options.state, id);
    struct myco_progress *progress = controller->options.progress;
    uint64_t key = myco_hash_mix(myco_hash_mix(id, record ? record->generation : 0), role);
    if (group->reachable_voters >= controller->desired_group.voter_count &&
        myco_progress_backoff_ms(progress, MYCO_LOOP_VOTERS, key))
        return false;
    if (myco_raft_log_assign_role(controller->options.log, id, role)) return false;
    myco_progress_record_action(progress, MYCO_LOOP_VOTERS, key, record ? record->name : "");
    MYCO_INFO(controller->options.env->log, "nodosum",
        "changing a node's role in the consensus group", "name=%s role=%s",
        record ? record->name : "?", myco_role_name(role));
    return true;
}

static enum myco_role desired_role(const struct myco_controller *controller, uint64_t id)
{
    return myco_raft_find_role(
        controller->desired_group.servers, controller->desired_group.count, id);
}

/* Returns whether this node is the only voter and is shutting down, so a successor is urgent. */
static bool is_sole_voter_leaving(
    const struct myco_controller *controller, const struct group_view *group)
{
    const struct myco_member_record *self =
        myco_state_member(controller->options.state, controller->options.self);
    return group->voter_count == 1 && self && self->has_left;
}

/* Returns whether a standby may be promoted. All voters must be reachable. To replace a voter, the
 * standby must also have caught up, and the Raft group must be stable (see voters_stable()). */
static bool can_promote(const struct myco_controller *controller, const struct group_view *group,
    uint64_t id, bool stable)
{
    if (group->reachable_voters < group->voter_count) return false;
    if (group->voter_count < controller->desired_group.voter_count) return true;
    return stable && group->voter_count == controller->desired_group.voter_count &&
           is_caught_up(controller, id);
}

static bool can_add_standby(const struct myco_controller *controller,
    const struct group_view *group, enum myco_role desired, bool stable)
{
    if (desired == MYCO_ROLE_VOTER)
        return stable || group->reachable_voters < controller->desired_group.voter_count;
    return group->reachable_standbys < myco__controller_standbys_max(controller);
}

/* Adds or promotes one server of the desired Raft group. A new voter becomes a standby first. */
static bool add_or_promote_server(
    struct myco_controller *controller, const struct group_view *group, bool stable)
{
    for (size_t i = 0; i < controller->desired_group.count; i++) {
        const struct myco_raft_server *desired = &controller->desired_group.servers[i];
        enum myco_role role = myco_raft_find_role(group->servers, group->count, desired->id);
        if (role == MYCO_ROLE_VOTER || role == desired->role) continue;
        if (role == MYCO_ROLE_STANDBY && can_promote(controller, group, desired->id, stable))
            return assign_role(controller, group, desired->id, MYCO_ROLE_VOTER);
        if (role != MYCO_ROLE_STANDBY && can_add_standby(controller, group, desired->role, stable))
            return assign_role(controller, group, desired->id, MYCO_ROLE_STANDBY);
    }
    return false;
}

static int transfer_leadership(struct myco_controller *controller, uint64_t to)
{
    struct myco_progress *progress = controller->options.progress;
    if (myco_progress_backoff_ms(progress, MYCO_LOOP_RAFT_LEADER, 0)) return MYCO_EBUSY;
    myco_progress_record_action(progress, MYCO_LOOP_RAFT_LEADER, 0, "");
    myco_lease_extend_before_leader_transfer(controller->options.lease);
    return myco_raft_log_transfer_leadership(controller->options.log, to);
}

/* Transfers Raft leadership to a node that will stay a voter. A failure is retried later. */
static bool transfer_to_remaining_voter(
    struct myco_controller *controller, const struct group_view *group, bool to_slow)
{
    for (size_t i = 0; i < group->count; i++) {
        uint64_t id = group->servers[i].id;
        if (group->servers[i].role != MYCO_ROLE_VOTER || id == controller->options.self ||
            desired_role(controller, id) != MYCO_ROLE_VOTER || !is_caught_up(controller, id) ||
            myco__controller_is_slow(controller, id) != to_slow ||
            transfer_leadership(controller, id))
            continue;
        MYCO_INFO(controller->options.env->log, "nodosum",
            "transferring consensus leadership, because another node will replace this one as a "
            "voter",
            "to=%016llx", (unsigned long long)id);
        controller->desired_group.stable_since_ms = myco_now_ms(controller->options.env);
        return true;
    }
    return false;
}

/* Demotes an unwanted surplus voter. If that is the leader, it transfers leadership instead. */
static bool demote_extra_voter(struct myco_controller *controller, const struct group_view *group)
{
    if (group->voter_count <= controller->desired_group.voter_count) return false;
    for (size_t i = 0; i < group->count; i++) {
        const struct myco_raft_server *server = &group->servers[i];
        if (server->role == MYCO_ROLE_VOTER && server->id != controller->options.self &&
            desired_role(controller, server->id) != MYCO_ROLE_VOTER &&
            keeps_quorum_without(controller, group, server))
            return assign_role(controller, group, server->id, MYCO_ROLE_STANDBY);
    }
    if (desired_role(controller, controller->options.self) == MYCO_ROLE_VOTER) return false;
    /* Prefer a voter that is not slow, but a drain must finish even if all other voters are
     * slow. */
    const struct myco_member_record *self =
        myco_state_member(controller->options.state, controller->options.self);
    return transfer_to_remaining_voter(controller, group, false) ||
           (self && self->is_draining && transfer_to_remaining_voter(controller, group, true));
}

/* Removes a surplus standby from the Raft group. A neighbour then relays the log to that node. */
static bool remove_extra_standby(
    struct myco_controller *controller, const struct group_view *group, bool stable)
{
    if (!stable || !myco__controller_can_relay_raft_log(controller)) return false;
    for (size_t i = 0; i < group->count; i++) {
        uint64_t id = group->servers[i].id;
        if (group->servers[i].role == MYCO_ROLE_STANDBY &&
            myco__controller_is_present(controller, id) &&
            desired_role(controller, id) == MYCO_ROLE_NONE)
            return assign_role(controller, group, id, MYCO_ROLE_NONE);
    }
    return false;
}

static bool matches_desired_group(
    const struct myco_controller *controller, const struct group_view *group)
{
    for (size_t i = 0; i < group->count; i++)
        if (desired_role(controller, group->servers[i].id) != group->servers[i].role) return false;
    return group->count == controller->desired_group.count;
}

bool myco__controller_has_all_voters(const struct myco_controller *controller)
{
    struct myco_raft_log *log = controller->options.log;
    struct myco_raft_voters voters = myco_raft_log_voters(log);
    for (size_t i = 0; i < voters.count; i++) {
        uint64_t id = voters.ids[i], match = 0;
        if (id == controller->options.self) continue;
        if (!myco__controller_is_present(controller, id) ||
            !myco_raft_log_match_index(log, id, &match) || match < controller->last_join_index)
            return false;
    }
    return voters.count >= controller->desired_group.voter_count;
}

bool myco__controller_adjust_voters(struct myco_controller *controller)
{
    struct group_view group;
    if (controller->has_only_transient_members) return false;
    build_raft_group_view(controller, &group);
    myco__controller_select_voters(controller, group.servers, group.count);
    if (!myco_lease_confirm_quorum(controller->options.lease, controller->voters_changed_ns))
        return false;
    group.required_index =
        or_default(controller->demotion_index, myco_raft_log_commit_index(controller->options.log));
    controller->demotion_index = 0;
    if (remove_dead_server(controller, &group)) return true;
    bool has_converged = matches_desired_group(controller, &group);
    myco_progress_record_wait(controller->options.progress, MYCO_LOOP_VOTERS,
        controller->voters_hash, "", !has_converged && group.reachable_voters == group.voter_count);
    if (has_converged) return false;
    bool is_group_stable =
        voters_stable(controller, &group) || is_sole_voter_leaving(controller, &group);
    return remove_extra_standby(controller, &group, is_group_stable) ||
           add_or_promote_server(controller, &group, is_group_stable) ||
           (is_group_stable && demote_extra_voter(controller, &group));
}
