/* Adapts the lease to the round-trip time, which includes the recurring pauses of nodes. It grows as
 * soon as round trips need it, and shrinks once they have been clearly shorter for a while. Disks do
 * not matter here: a renewal writes nothing. */
#include "consensus/leader/leader.h"

#define SHRINK_AFTER_MS  10000
#define PROPOSE_MS       2000 /* A proposal that was not applied by then is made again. */
#define STEP_MS          100
#define RECORDED_FROM_MS 300 /* the default lease */

static void propose(struct myco_council *council, enum myco_lease_change change, uint64_t value)
{
    struct myco_buf body = {0};
    myco_command_lease(&body, change, value);
    myco__council_propose(council, MYCO_COMMAND_LEASE, &body);
    council->lease_proposed_ms = myco_now_ms(council->options.env);
}

void myco__council_adapt_lease(struct myco_council *council)
{
    const struct myco_council_options *options = &council->options;
    const struct myco_state *state = options->state;
    uint64_t now_ms = myco_now_ms(options->env);
    uint64_t again_ms = PROPOSE_MS + 2 * myco_latency_write_ms(options->env->voter_latency);
    if (!myco_state_feature(state, MYCO_FEATURE_TIMING)) return;
    if (council->lease_proposed_ms && now_ms < council->lease_proposed_ms + again_ms) return;

    /* One more round trip than needed, so that jitter does not change the lease again. */
    uint32_t rtt_ms = options->lease_rtt_ms ? *options->lease_rtt_ms : 0;
    uint32_t needed_ms = myco_lease_needed_ms(rtt_ms);
    uint32_t wanted_ms = (needed_ms + rtt_ms + STEP_MS - 1) / STEP_MS * STEP_MS;
    if (3 * wanted_ms >= 2 * state->lease.adaptive_ms) council->lease_needed_ms = now_ms;
    /* Recorded even below a long minimum, which the operator may lower at any time. */
    bool grows = needed_ms > state->lease.adaptive_ms &&
                 (needed_ms > state->lease_ms || needed_ms > RECORDED_FROM_MS);
    bool shrinks = !grows && now_ms >= council->lease_needed_ms + SHRINK_AFTER_MS &&
                   !myco_progress_backoff_ms(options->progress, MYCO_LOOP_LEASE, 0);
    if (shrinks) myco_progress_act(options->progress, MYCO_LOOP_LEASE, 0, "");
    if (grows || shrinks)
        propose(council, MYCO_LEASE_ADAPTIVE, wanted_ms);
    else if (state->lease.bound_ms > state->lease_ms && myco_lease_longer_over(options->lease))
        propose(council, MYCO_LEASE_SETTLE, state->lease.version);
}
