/* The heartbeat interval and the election timeout. The timeout is the configured value, plus twice
 * the measured time of a vote, doubled for each further term that begins before a leader is stable.
 *
 * Backoff covers latency that has not been measured yet. Only new terms count, and a server that
 * cannot reach a majority begins none, because it fails the pre-vote. So a partition does not slow
 * down the election after it. */
#include "base/numbers.h"
#include "consensus/raft/internal.h"

#define DEFAULT_ELECTION_MS  100
#define DEFAULT_HEARTBEAT_MS 50
#define BACKOFF_MS_MAX       4000
#define BACKOFF_TERMS_MAX    8

void myco__raft_set_timing(struct myco_raft_log *log, const struct myco_raft_log_options *options)
{
    log->election_ms = or_default_u32(options->election_ms, DEFAULT_ELECTION_MS);
    log->backoff.base_ms = log->election_ms;
    log->heartbeat_ms = or_default_u32(options->heartbeat_ms, DEFAULT_HEARTBEAT_MS);
}

uint64_t myco__raft_vote_latency_ms(const struct myco_raft_log *log)
{
    return (uint64_t)log->env->voter_latency.rtt_ms + log->env->voter_latency.fsync_ms;
}

static bool is_leader_stable(const struct myco_raft_log *log)
{
    uint64_t stable_at_ms = log->backoff.term_ms + 2 * (uint64_t)log->election_ms;
    if (log->is_leadership_established) return log->now_ms >= stable_at_ms;
    return log->leader_term == log->backoff.term && log->leader_contact_ms >= stable_at_ms;
}

void myco__raft_update_election_timeout(struct myco_raft_log *log)
{
    uint64_t term = raft_current_term(&log->raft);
    if (term != log->backoff.term) {
        if (log->backoff.term != 0 && log->backoff.term_count < BACKOFF_TERMS_MAX)
            log->backoff.term_count++;
        log->backoff.term = term;
        log->backoff.term_ms = log->now_ms;
    } else if (is_leader_stable(log)) {
        log->backoff.term_count = 0;
    }
    uint64_t timeout_ms = log->backoff.base_ms + 2 * myco__raft_vote_latency_ms(log);
    for (unsigned i = 1; i < log->backoff.term_count && 2 * timeout_ms <= BACKOFF_MS_MAX; i++)
        timeout_ms *= 2;
    MYCO_METRIC_SET(log->env->metrics, ELECTION_TIMEOUT, timeout_ms);
    if (timeout_ms == log->election_ms) return;
    log->election_ms = (unsigned)timeout_ms;
    raft_set_election_timeout(&log->raft, log->election_ms);
}
