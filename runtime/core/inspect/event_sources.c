/* Emits events for changes of members, elections, the Raft group and the lease.
 * event_sources_shards.c covers septa, shards, features and policies. */
#include "core/inspect/event_sources.h"

#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/parse_units.h"
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "core/common/event_log.h"
#include "core/election/election.h"
#include "core/inspect/inspect_internal.h"
#include "core/inspect/status.h"
#include "core/member/loop_lag_and_slow_node.h"
#include "core/member/member.h"
#include "core/shards/replicas.h"

#define QUORUM_LOST_MS 1000 /* After this long without a leader, the quorum counts as lost. */

static void emit_member_joined(struct myco_core *core, const struct myco_member *member)
{
    char addr_text[MYCO_ADDR_TEXT_MAX];
    struct event_builder event = event_builder(MYCO_EVENT_MEMBER_JOINED, member->name);
    event_add_number(&event, "generation", member->generation);
    event_add_text(&event, "addr", myco_addr_text(&member->addr, addr_text));
    event_log_emit(core->event_log, &event, "%s joined at %s, generation %llu", member->name,
        addr_text, (unsigned long long)member->generation);
}

static void emit_member_suspected(struct myco_core *core, const struct myco_member *member)
{
    uint64_t accuser_ids[8];
    char names[160] = "";
    size_t count = myco_swim_get_accusers(core->swim, member->id, accuser_ids, 8), length = 0;
    for (size_t i = 0; i < count; i++) {
        int size = snprintf(names + length, sizeof names - length, "%s%s", i ? "," : "",
            core_node_name(core, accuser_ids[i]));
        length = length + (size_t)size < sizeof names ? length + (size_t)size : sizeof names - 1;
    }
    struct event_builder event = event_builder(MYCO_EVENT_MEMBER_SUSPECTED, member->name);
    event_add_number(&event, "generation", member->generation);
    event_add_text(&event, "by", names);
    event_add_number(&event, "accusers", count);
    event_log_emit(core->event_log, &event, "%s is suspected by %s: it does not respond to probes",
        member->name, *names ? names : "another node");
}

static void emit_member_dead(
    struct myco_core *core, const struct myco_member *previous, const char *reason)
{
    struct event_builder event = event_builder(MYCO_EVENT_MEMBER_DEAD, previous->name);
    event_add_number(&event, "generation", previous->generation);
    event_add_text(&event, "reason", reason);
    event_log_emit(core->event_log, &event, "%s is dead: %s", previous->name, reason);
}

static void emit_member_left(struct myco_core *core, const struct myco_member *member)
{
    struct event_builder event = event_builder(MYCO_EVENT_MEMBER_LEFT, member->name);
    event_add_number(&event, "generation", member->generation);
    event_log_emit(core->event_log, &event, "%s left the cluster gracefully", member->name);
}

/* Reports a dead member. The cause is the error that it gossiped, if any, or else `detection`. */
static void emit_member_failure(
    struct myco_core *core, const struct myco_member *member, const char *detection)
{
    struct myco_slice cause = myco_node_meta_of(member).failure_text;
    char reason[MYCO_MEMBER_META_SIZE_MAX];
    if (cause.size)
        snprintf(reason, sizeof reason, "%.*s", (int)cause.size, (const char *)cause.data);
    emit_member_dead(core, member, cause.size ? reason : detection);
}

static const char *describe_death(const struct myco_core *core, const struct myco_member *member,
    const struct myco_member *previous)
{
    if (core_gossip_port_refused(core, member->id)) return "the node's port refuses connections";
    if (previous->state == MYCO_MEMBER_SUSPECT)
        return "the node was suspected of failure, and did not respond in time";
    return "another node reported the failure";
}

void events_on_member(
    struct myco_core *core, const struct myco_member *member, const struct myco_member *previous)
{
    if (myco_generation_is_client(member->generation)) return; /* They would flood the log. */
    bool has_restarted = previous && previous->generation != member->generation;
    if (has_restarted && previous->state <= MYCO_MEMBER_SUSPECT)
        emit_member_dead(core, previous, "it has restarted");
    enum myco_member_state old_state =
        previous && !has_restarted ? previous->state : MYCO_MEMBER_LEFT;
    bool was_alive = old_state <= MYCO_MEMBER_SUSPECT;
    if (old_state == member->state) return;
    if (member->state <= MYCO_MEMBER_SUSPECT && !was_alive) emit_member_joined(core, member);
    if (member->state == MYCO_MEMBER_SUSPECT) emit_member_suspected(core, member);
    if (member->state == MYCO_MEMBER_DEAD && was_alive)
        emit_member_failure(core, member, describe_death(core, member, previous));
    if (member->state == MYCO_MEMBER_LEFT && was_alive) emit_member_left(core, member);
    if (member->state != MYCO_MEMBER_ALIVE || old_state != MYCO_MEMBER_SUSPECT) return;
    struct event_builder event = event_builder(MYCO_EVENT_MEMBER_REFUTED, member->name);
    event_add_number(&event, "generation", member->generation);
    event_add_number(&event, "incarnation", member->incarnation);
    event_log_emit(core->event_log, &event,
        "%s is alive: it responded after being suspected of failure", member->name);
}

const struct observed_election *observed_election(
    const struct myco_core *core, const char *election)
{
    return myco_map_get(&core->inspect->observed->elections, myco_hash_str(election));
}

static bool has_gossip_state(
    const struct myco_core *core, uint64_t node, enum myco_member_state state)
{
    return core->swim && myco_swim_has_state(core->swim, node, state);
}

/* Returns "left", "restarted", "died" or NULL, from gossip and the Raft command being applied. */
const char *events_departure_reason(
    const struct myco_core *core, uint64_t node, uint64_t generation)
{
    const struct myco_member_record *record = myco_state_member(core->state, node);
    const struct myco_member *member = core->swim ? myco_swim_get(core->swim, node) : NULL;
    if ((record && record->has_left) || has_gossip_state(core, node, MYCO_MEMBER_LEFT))
        return "left";
    if ((generation && record && record->generation > generation) ||
        (generation && member && member->generation > generation) ||
        core->applying_command_kind == MYCO_COMMAND_JOIN)
        return "restarted";
    if (has_gossip_state(core, node, MYCO_MEMBER_DEAD)) return "died";
    return NULL;
}

static bool is_raft_election(const struct myco_election_record *election)
{
    return strcmp(election->name, "nodosum") == 0;
}

static bool is_node_slow(const struct myco_core *core, uint64_t node)
{
    if (node == core->identity.id) return core_loop_lag(core)->is_slow;
    return core->swim && myco_node_meta_of(myco_swim_get(core->swim, node)).is_slow;
}

/* Sets known->reason to why the previous leader lost the election. */
static void set_election_loss_reason(const struct myco_core *core, struct observed_election *known,
    const struct myco_election_record *election)
{
    const char *departure_reason = events_departure_reason(core, known->leader, known->generation);
    const char *name = core_node_name(core, known->leader);
    if (core->applying_command_kind == MYCO_COMMAND_RESIGN)
        snprintf(known->reason, sizeof known->reason, "%s resigned", name);
    else if (core->applying_command_kind == MYCO_COMMAND_RELEASE && known->transfer_target &&
             is_node_slow(core, known->leader))
        snprintf(known->reason, sizeof known->reason, "%s is slow", name);
    else if (core->applying_command_kind == MYCO_COMMAND_RELEASE && known->transfer_target)
        snprintf(known->reason, sizeof known->reason, "%s was preferred",
            core_node_name(core, known->transfer_target));
    else if (core->applying_command_kind == MYCO_COMMAND_RELEASE)
        snprintf(known->reason, sizeof known->reason, "%s released the leadership", name);
    else if (is_raft_election(election))
        snprintf(known->reason, sizeof known->reason, "the consensus leader changed");
    else if (departure_reason)
        snprintf(known->reason, sizeof known->reason, "%s %s", name, departure_reason);
    else
        snprintf(known->reason, sizeof known->reason, "%s did not renew its lease", name);
}

static void emit_election_lost(
    struct myco_core *core, const struct observed_election *known, uint64_t from)
{
    struct event_builder event = event_builder(MYCO_EVENT_ELECTION_LOST, known->name);
    event_add_text(&event, "from", core_node_name(core, from));
    event_add_number(&event, "epoch", known->epoch);
    event_add_text(&event, "reason", known->reason);
    event_log_emit(core->event_log, &event, "election %s has no leader; the last leader was %s: %s",
        known->name, core_node_name(core, from), known->reason);
}

static void emit_election_won(struct myco_core *core, const struct observed_election *known)
{
    const char *leader_name = core_node_name(core, known->leader);
    bool has_moved = known->previous_leader && !known->reported_no_leader;
    struct event_builder event = event_builder(
        has_moved ? MYCO_EVENT_ELECTION_MOVED : MYCO_EVENT_ELECTION_GAINED, known->name);
    event_add_text(&event, "to", leader_name);
    if (has_moved) event_add_text(&event, "from", core_node_name(core, known->previous_leader));
    event_add_number(&event, "epoch", known->epoch);
    event_add_text(&event, "reason", known->reason);
    if (has_moved)
        event_log_emit(core->event_log, &event,
            "leadership of %s moved from %s to %s, epoch %llu: %s", known->name,
            core_node_name(core, known->previous_leader), leader_name,
            (unsigned long long)known->epoch, known->reason);
    else
        event_log_emit(core->event_log, &event, "%s leads %s, epoch %llu: %s", leader_name,
            known->name, (unsigned long long)known->epoch, known->reason);
}

/* A leadership transfer (a release, then a grant) produces one event, when it is complete. */
void events_on_election(struct myco_core *core, const struct myco_election_record *election)
{
    struct myco_map *all = &core->inspect->observed->elections;
    if (all->count > 2 * core->state->election_count) /* The state has forgotten many. */
        MYCO_MAP_EACH_PAIR (struct observed_election, known, key, all)
            if (!myco_state_election(core->state, known->name)) myco_free(myco_map_del(all, key));
    struct observed_election *observed =
        myco_map_ensure(all, myco_hash_str(election->name), sizeof *observed);
    if (!*observed->name) myco_text_copy(observed->name, sizeof observed->name, election->name);
    uint64_t old_leader = observed->leader;
    bool is_unchanged = old_leader == election->holder && observed->epoch == election->epoch;
    bool is_handover = old_leader && !election->holder && election->transfer_to;
    if (!is_unchanged && old_leader) {
        set_election_loss_reason(core, observed, election);
        observed->previous_leader = old_leader;
        observed->reported_no_leader = false;
    } else if (!is_unchanged && (!observed->previous_leader || observed->reported_no_leader)) {
        myco_text_copy(observed->reason, sizeof observed->reason,
            is_raft_election(election) ? "the consensus leader changed"
            : election->candidate_count > 1
                ? "the election had no leader, so the election policy chose one of the candidates"
                : "the election had no leader and only one candidate");
    }
    observed->leader = election->holder;
    observed->generation = election->holder_generation;
    observed->epoch = election->epoch;
    observed->transfer_target = election->transfer_to;
    if (is_unchanged) return;
    observed->since_wall_ms = core->joined ? core->env->ops->wall_ms(core->env) : 0;
    if (!core->joined) return;
    observed->reported_no_leader |= !observed->leader && !is_handover;
    if (observed->leader)
        emit_election_won(core, observed);
    else if (observed->reported_no_leader)
        emit_election_lost(core, observed, old_leader);
}

static void emit_voter_change(
    struct myco_core *core, uint64_t id, enum myco_role old_role, enum myco_role role)
{
    enum myco_event_kind kind = old_role == MYCO_ROLE_NONE ? MYCO_EVENT_VOTER_ADDED
                                : role == MYCO_ROLE_NONE   ? MYCO_EVENT_VOTER_REMOVED
                                                           : MYCO_EVENT_VOTER_CHANGED;
    const char *name = core_node_name(core, id);
    struct event_builder event = event_builder(kind, name);
    event_add_text(&event, "from", myco_role_name(old_role));
    event_add_text(&event, "to", myco_role_name(role));
    if (kind == MYCO_EVENT_VOTER_REMOVED)
        event_log_emit(core->event_log, &event, "%s was removed from the consensus group", name);
    else if (kind == MYCO_EVENT_VOTER_ADDED)
        event_log_emit(core->event_log, &event, "%s joined the consensus group as %s", name,
            myco_role_name(role));
    else
        event_log_emit(core->event_log, &event,
            "%s is now a %s in the consensus group (previously %s)", name, myco_role_name(role),
            myco_role_name(old_role));
}

static void emit_raft_role_changes(struct myco_core *core)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    struct myco_raft_server servers[RAFT_SERVERS_MAX];
    size_t server_count = myco_raft_log_servers(core->log, servers, RAFT_SERVERS_MAX);
    for (size_t i = 0; core->joined && i < server_count; i++) {
        enum myco_role old_role =
            myco_raft_find_role(observed->servers, observed->server_count, servers[i].id);
        if (old_role != servers[i].role)
            emit_voter_change(core, servers[i].id, old_role, servers[i].role);
    }
    for (size_t i = 0; core->joined && i < observed->server_count; i++) {
        const struct myco_raft_server *previous = &observed->servers[i];
        if (myco_raft_find_role(servers, server_count, previous->id) == MYCO_ROLE_NONE)
            emit_voter_change(core, previous->id, previous->role, MYCO_ROLE_NONE);
    }
    uint64_t last_contact_ms[RAFT_SERVERS_MAX] = {0};
    for (size_t i = 0; i < server_count; i++)
        last_contact_ms[i] = events_last_contact_ms(core, servers[i].id);
    memcpy(observed->last_contact_ms, last_contact_ms, sizeof last_contact_ms);
    memcpy(observed->servers, servers, server_count * sizeof *servers);
    observed->server_count = server_count;
}

void events_record_raft_contact(struct myco_core *core, uint64_t peer)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    for (size_t i = 0; i < observed->server_count; i++)
        if (observed->servers[i].id == peer) observed->last_contact_ms[i] = myco_now_ms(core->env);
}

uint64_t events_last_contact_ms(const struct myco_core *core, uint64_t peer)
{
    const struct last_observed_cluster_state *observed = core->inspect->observed;
    for (size_t i = 0; i < observed->server_count; i++)
        if (observed->servers[i].id == peer) return observed->last_contact_ms[i];
    return 0;
}

static void emit_leader_change(struct myco_core *core, uint64_t leader, uint64_t term)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    uint64_t old_leader = observed->leader == leader ? 0 : observed->leader;
    const char *name = core_node_name(core, leader), *departure = NULL;
    char reason[100] = "";
    struct event_builder event = event_builder(MYCO_EVENT_LEADER_CHANGED, name);
    event_add_text(&event, "to", name);
    event_add_number(&event, "term", term);
    if (old_leader) {
        departure = events_departure_reason(core, old_leader, 0);
        snprintf(reason, sizeof reason, ", replacing %s%s%s", core_node_name(core, old_leader),
            departure ? ", which " : "", departure ? departure : "");
        event_add_text(&event, "from", core_node_name(core, old_leader));
    }
    if (departure) event_add_text(&event, "reason", departure);
    event_log_emit(core->event_log, &event, "%s leads the consensus group in term %llu%s", name,
        (unsigned long long)term, reason);
}

void events_on_raft_change(struct myco_core *core)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    uint64_t leader = myco_raft_log_leader(core->log), term = myco_raft_log_term(core->log);
    emit_raft_role_changes(core);
    if (!leader) return;
    if (leader != observed->leader || term != observed->term)
        emit_leader_change(core, leader, term);
    observed->leader = leader;
    observed->term = term;
}

void events_on_raft_snapshot(struct myco_core *core, bool installed, uint64_t index)
{
    if (!core->swim) return; /* The node is still starting. */
    struct event_builder event = event_builder(
        installed ? MYCO_EVENT_SNAPSHOT_INSTALLED : MYCO_EVENT_SNAPSHOT_TAKEN, core->name);
    event_add_number(&event, "index", index);
    event_log_emit(core->event_log, &event,
        "%s a snapshot of the cluster state up to log entry %llu", installed ? "installed" : "took",
        (unsigned long long)index);
}

/* Emits an event after QUORUM_LOST_MS without a Raft leader, and another when a leader returns. */
static void emit_quorum_changes(struct myco_core *core)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!core->joined || core->leaving || myco_raft_log_leader(core->log))
        observed->leader_seen_ms = now_ms;
    bool is_lost = now_ms - observed->leader_seen_ms >= QUORUM_LOST_MS;
    if (is_lost == observed->quorum_lost) return;
    observed->quorum_lost = is_lost;
    unsigned voter_count = 0, alive = 0;
    for (size_t i = 0; i < observed->server_count; i++) {
        uint64_t id = observed->servers[i].id;
        if (observed->servers[i].role != MYCO_ROLE_VOTER) continue;
        voter_count++;
        alive += id == core->identity.id || has_gossip_state(core, id, MYCO_MEMBER_ALIVE);
    }
    struct event_builder event =
        event_builder(is_lost ? MYCO_EVENT_QUORUM_LOST : MYCO_EVENT_QUORUM_REGAINED, core->cluster);
    event_add_number(&event, "voters", voter_count);
    event_add_number(&event, "alive", alive);
    char missing_names[400] = "";
    if (is_lost && core_voters_missing(core, missing_names, sizeof missing_names))
        event_log_emit(core->event_log, &event,
            "the consensus group has had no leader for %d ms: %s", QUORUM_LOST_MS, missing_names);
    else if (is_lost)
        event_log_emit(core->event_log, &event,
            "the consensus group has had no leader for %d ms: %u of %u voters are alive",
            QUORUM_LOST_MS, alive, voter_count);
    else
        event_log_emit(core->event_log, &event, "the consensus group has a leader again: %s",
            core_node_name(core, myco_raft_log_leader(core->log)));
}

void events_on_lease(struct myco_core *core, bool valid)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    if (valid != observed->lease_lost || core->leaving) return;
    observed->lease_lost = !valid;
    uint32_t primary_count = core_primary_count(core), leaderships = core_leadership_count(core);
    struct event_builder event =
        event_builder(valid ? MYCO_EVENT_LEASE_REGAINED : MYCO_EVENT_LEASE_LOST, core->name);
    event_add_number(&event, "primaries", primary_count);
    event_add_number(&event, "leads", leaderships);
    event_log_emit(core->event_log, &event,
        valid ? "this node's lease is valid again: it serves %u shards and leads %u elections"
              : "this node's lease expired: it has stopped serving %u shards and leading %u "
                "elections",
        primary_count, leaderships);
}

struct event_follower *myco_core_follow_events(
    struct myco_core *core, uint64_t from, myco_event_cb cb, void *data)
{
    return event_log_follow(core->event_log, from, cb, data);
}

void events_tick(struct myco_core *core)
{
    emit_quorum_changes(core);
    events_flush_shard_moves(core);
}
