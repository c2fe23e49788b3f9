/* Changes Raft membership (one server at a time), transfers leadership, and starts an election
 * early when the leader is known to be dead. */
#include "consensus/raft/internal.h"

#include "base/array.h"

#define CANDIDACY_DELAY_MS 25 /* Delay between the voters' candidacies, to avoid a split vote. */
#define ELECTION_RETRY_WHILE_WRITING_MS                                                            \
    5 /* Retry delay, as libraft starts no election while it writes. */

static int submit_config(struct myco_raft_log *log, const struct myco__raft_config *config)
{
    struct raft_buffer body;
    myco__raft_config_encode(config, &body);
    return myco__raft_translate_error(myco__raft_submit_entry(log, RAFT_CHANGE, &body));
}

/* Copies the current configuration, with one server added, removed or given a new role. */
static int build_changed_config(const struct myco_raft_log *log, uint64_t id, enum myco_role role,
    struct myco__raft_config *config)
{
    *config = log->config;
    size_t index = 0;
    while (index < config->server_count && config->servers[index].id != id) index++;
    bool is_in_config = index < config->server_count;
    if (!is_in_config && role == MYCO_ROLE_NONE) return MYCO_ENOTFOUND;
    if (!is_in_config && role == MYCO_ROLE_VOTER) return MYCO_EINVAL; /* It must be added first. */
    if (!is_in_config && config->server_count == MYCO__RAFT_SERVERS_MAX) return MYCO_EFULL;
    if (role == MYCO_ROLE_NONE) {
        MYCO_ARRAY_REMOVE(config->servers, config->server_count, index, 1);
    } else {
        config->servers[index] = (struct myco_raft_server){.id = id, .role = role};
        if (!is_in_config) config->server_count++;
    }
    return myco__raft_config_is_valid(config) ? 0 : MYCO_EINVAL; /* EINVAL: no voter remains. */
}

static bool is_caught_up(struct myco_raft_log *log, uint64_t id)
{
    raft_index match = 0;
    return raft_match_index(&log->raft, id, &match) == 0 && match == raft_last_index(&log->raft);
}

int myco_raft_log_assign_role(struct myco_raft_log *log, uint64_t id, enum myco_role role)
{
    struct myco__raft_config config;
    if (log->failed != 0) return MYCO_ECLOSED;
    if (id == 0 || (unsigned)role > MYCO_ROLE_NONE) return MYCO_EINVAL;
    if (!myco_raft_log_is_leader(log) || myco__raft_is_transferring(log)) return MYCO_ENOTLEADER;
    if (!log->is_leadership_established || log->promotion_candidate_id != 0 ||
        log->raft.configuration_uncommitted_index != 0)
        return MYCO_EBUSY;
    if (role != MYCO_ROLE_NONE && myco__raft_config_role(&log->config, id) == role) return 0;
    /* The leader must transfer leadership before it is demoted. Otherwise it would have the longest
     * log but could not be a candidate, and with two voters nobody could be elected. */
    if (id == log->self) return MYCO_EINVAL;
    int status = build_changed_config(log, id, role, &config);
    if (status != 0) return status;

    if (role == MYCO_ROLE_VOTER && !is_caught_up(log, id)) {
        struct raft_event event = {.type = RAFT_CATCH_UP, .catch_up = {.server_id = id}};
        status = myco__raft_translate_error(myco__raft_step(log, &event));
        if (status == 0) log->promotion_candidate_id = id;
    } else {
        status = submit_config(log, &config);
    }
    myco__raft_after_step(log);
    return status;
}

/* Promotes a server that has caught up. If it failed to catch up, it keeps its role. */
static void advance_promotion(struct myco_raft_log *log)
{
    int catch_up_state = RAFT_CATCH_UP_NONE;
    struct myco__raft_config config;
    uint64_t id = log->promotion_candidate_id;
    if (id == 0 || raft_catch_up(&log->raft, id, &catch_up_state) != 0) return;
    if (catch_up_state == RAFT_CATCH_UP_RUNNING) return;
    log->promotion_candidate_id = 0;
    if (catch_up_state != RAFT_CATCH_UP_FINISHED) {
        MYCO_WARN(log->env->log, "consensus",
            "a node could not become a voter, because it did not catch up with the consensus log",
            "server=%016llx", (unsigned long long)id);
        return;
    }
    int status = build_changed_config(log, id, MYCO_ROLE_VOTER, &config);
    if (status == 0) status = submit_config(log, &config);
    if (status != 0)
        MYCO_WARN(log->env->log, "consensus",
            "could not promote a server to voter in the consensus group", "server=%016llx error=%s",
            (unsigned long long)id, myco_errname(status));
}

bool myco__raft_is_transferring(const struct myco_raft_log *log)
{
    return log->handover.to != 0 || raft_transferee(&log->raft) != 0;
}

/* Returns the other voter with the longest log, or 0. */
static uint64_t pick_successor(const struct myco_raft_log *log)
{
    const struct raft_configuration *configuration = &log->raft.configuration;
    uint64_t best_id = 0;
    raft_index best_match_index = 0, match = 0;
    for (unsigned i = 0; i < configuration->n; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->id == log->self || server->role != RAFT_VOTER) continue;
        if (raft_match_index(&log->raft, server->id, &match) != 0) continue;
        if (best_id != 0 && match <= best_match_index) continue;
        best_id = server->id;
        best_match_index = match;
    }
    return best_id;
}

int myco_raft_log_transfer_leadership(struct myco_raft_log *log, uint64_t to)
{
    if (log->failed != 0) return MYCO_ECLOSED;
    if (!myco_raft_log_is_leader(log)) return MYCO_ENOTLEADER;
    if (myco__raft_is_transferring(log)) return MYCO_EBUSY;
    if (to == 0 && (to = pick_successor(log)) == 0) return MYCO_ENOTFOUND;
    if (myco__raft_config_role(&log->config, to) != MYCO_ROLE_VOTER || to == log->self)
        return MYCO_EINVAL;
    log->handover.to = to;
    log->handover.since_ms = log->now_ms;
    myco__raft_after_step(log);
    return 0;
}

/* Starts a requested leadership transfer once the successor has caught up. New entries are rejected
 * until then. Without this wait, libraft would send TIMEOUT_NOW after any acknowledgement, and a
 * successor that still lacks entries would ignore it. */
static void advance_leader_transfer(struct myco_raft_log *log)
{
    if (log->handover.to == 0 || log->batch_count > 0) return;
    if (is_caught_up(log, log->handover.to)) {
        struct raft_event event = {
            .type = RAFT_TRANSFER, .transfer = {.server_id = log->handover.to}};
        log->handover.to = 0;
        (void)myco__raft_step(log, &event); /* If this fails, this node stays the leader. */
    } else if (log->now_ms - log->handover.since_ms >= log->election_ms) {
        log->handover.to = 0;
    }
}

void myco__raft_advance_membership_change(struct myco_raft_log *log)
{
    advance_promotion(log);
    if (log->failed == 0) advance_leader_transfer(log);
}

static bool is_follower_of(struct myco_raft_log *log, uint64_t leader)
{
    uint64_t known_leader = myco__raft_known_leader(log);
    return raft_state(&log->raft) == RAFT_FOLLOWER && known_leader == leader && leader != 0;
}

/* Returns how many voters, except `dead_leader`, have a lower ID. */
static size_t count_lower_id_voters(const struct myco_raft_log *log, uint64_t dead_leader)
{
    const struct raft_configuration *configuration = &log->raft.configuration;
    size_t lower_id_count = 0;
    for (unsigned i = 0; i < configuration->n; i++) {
        const struct raft_server *server = &configuration->servers[i];
        lower_id_count +=
            server->role == RAFT_VOTER && server->id != dead_leader && server->id < log->self;
    }
    return lower_id_count;
}

/* Starts an election at once, as if the leader had sent TIMEOUT_NOW. The normal Raft election rules
 * apply, so if the leader is alive after all, the only cost is one leader change. Does nothing if
 * this node has meanwhile voted in a newer term, or heard from the leader. */
static void on_leader_died(void *data)
{
    struct myco_raft_log *log = data;
    if (!is_follower_of(log, log->dead_leader.leader) ||
        log->leader_contact_ms > log->dead_leader.at_ms)
        return;
    if (raft_current_term(&log->raft) != log->dead_leader.term && raft_voted_for(&log->raft) != 0)
        return;
    if (myco__raft_is_only_voter(log)) return;
    uint64_t last_index = raft_last_index(&log->raft);
    if (log->raft.last_stored < last_index || log->install.active) {
        myco_timer_start(&log->dead_leader.timer, ELECTION_RETRY_WHILE_WRITING_MS, 0);
        return;
    }
    struct raft_message message = {.type = RAFT_TIMEOUT_NOW,
        .server_id = log->dead_leader.leader,
        .server_address = "",
        .timeout_now = {.term = raft_current_term(&log->raft),
            .last_log_index = last_index,
            .last_log_term = myco__raft_last_term(log)}};
    struct raft_event event = {.type = RAFT_RECEIVE, .receive = {.message = &message}};
    myco__raft_fail_on_error(log, myco__raft_step(log, &event), "cannot start an election");
    myco__raft_after_step(log);
}

void myco__raft_fast_election_init(struct myco_raft_log *log)
{
    myco_timer_init(&log->dead_leader.timer, log->env, on_leader_died, log);
}

void myco_raft_log_leader_died(struct myco_raft_log *log, uint64_t leader)
{
    if (log->failed != 0 || !is_follower_of(log, leader) || !myco__raft_is_voter(log, log->self))
        return;
    size_t rank = count_lower_id_voters(log, leader);
    if (myco_timer_active(&log->dead_leader.timer) && log->dead_leader.leader == leader) return;
    log->dead_leader.leader = leader;
    log->dead_leader.term = raft_current_term(&log->raft);
    log->dead_leader.at_ms = myco__raft_now_ms(log);
    myco_timer_start(
        &log->dead_leader.timer, rank * (CANDIDACY_DELAY_MS + myco__raft_vote_latency_ms(log)), 0);
}
