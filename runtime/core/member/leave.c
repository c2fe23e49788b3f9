/* Leaving on purpose: flush what the store wants, wait while nobody else has what this node has,
 * say LEAVE in the log, hand over, say goodbye.
 *
 *   FLUSH → WAIT → DEPART → HAND_OVER → FAREWELL → GOODBYE; each is cut short by the deadline */
#include "base/log.h"
#include "core/duty/duty.h"
#include "core/hypha/copies.h"
#include "core/hypha/moves.h"
#include "core/internal.h"
#include "core/member/member.h"
#include "core/member/nap.h"
#include "core/persist/persist.h"

#define DEPART_MS     1500 /* for the LEAVE command */
#define FAREWELL_MS   1000 /* for peers to say that they wait for nothing more */
#define LEADERLESS_MS 1000 /* without a consensus leader nothing can be handed over */

static void left(void *data)
{
    struct myco_core *core = data;
    void (*done)(void *) = core->member->left;
    core->member->closing = NULL;
    core->member->left = NULL;
    if (done) done(core->member->left_data);
}

static void close_journal(void *data)
{
    struct myco_core *core = data;
    struct myco_journal *journal = core->journal;
    core_saves_stop(core);
    core->journal = NULL;
    core->member->closing = journal;
    if (journal)
        myco_journal_close(journal, left, core);
    else
        left(core);
}

/* ── Who stays ── when all are stopped together, nobody does: then nothing is handed over, or it
 * would go round among those that leave */

static bool is_here(struct myco_core *core, uint64_t id)
{
    const struct myco_member_record *record = myco_state_member(core->state, id);
    const struct myco_member *member = myco_swim_get(core->swim, id);
    if (id == core->identity.id || !record || !member || !core_is_up(core, id)) return false;
    return !record->left || member->generation > record->generation; /* it left, and is back */
}

/* A visitor does only for another one, or if it votes. */
static bool stays(struct myco_core *core, uint64_t id)
{
    if (!is_here(core, id)) return false;
    bool enough = myco_council_enough_stay(core->council);
    return !myco_council_visits(core->council, id, enough) ||
           myco_council_visits(core->council, core->identity.id, enough) ||
           myco_rlog_role(core->log, id) == MYCO_ROLE_VOTER;
}

static bool anybody_stays(struct myco_core *core)
{
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        if (stays(core, record->id)) return true;
    return false;
}

/* Then this node goes as if it were to be back in a moment, with its vote and its copies: visitors
 * could decide nothing with them, and both would end with the visitors. */
static bool leaves_visitors(struct myco_core *core)
{
    bool somebody = false;
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        somebody |= is_here(core, record->id);
    return somebody && !anybody_stays(core);
}

/* To a voter that stays, the one with the longest log. */
static void hand_over_lead(struct myco_core *core)
{
    struct myco_log_server servers[MYCO_RLOG_SERVERS_MAX];
    uint64_t heir = 0, most = 0, match;
    if (!myco_rlog_is_leader(core->log)) return;
    size_t count = myco_rlog_servers(core->log, servers, MYCO_RLOG_SERVERS_MAX);
    for (size_t i = 0; i < count; i++) {
        if (servers[i].role != MYCO_ROLE_VOTER || !stays(core, servers[i].id)) continue;
        if (!myco_rlog_match(core->log, servers[i].id, &match) || (heir && match <= most)) continue;
        heir = servers[i].id;
        most = match;
    }
    if (!heir) return;
    myco_lease_prepare(core->lease);
    myco_rlog_transfer(core->log, heir);
}

static void say_goodbye(struct myco_core *core)
{
    core->member->leave_stage = LEAVE_GOODBYE;
    hand_over_lead(core);
    myco_swim_leave(core->swim);
    close_journal(core);
}

/* A voter that is gone is still counted: of two, the other could never decide anything again. So
 * the leader takes our vote away first, once it is another. */
static bool has_vote(struct myco_core *core)
{
    if (myco_rlog_role(core->log, core->identity.id) != MYCO_ROLE_VOTER) return false;
    hand_over_lead(core);
    return true;
}

static void farewell(struct myco_core *core)
{
    uint64_t until_ms = myco_now_ms(core->env) + FAREWELL_MS;
    if (until_ms < core->member->leave_deadline_ms) core->member->leave_deadline_ms = until_ms;
    core->member->leave_stage = LEAVE_FAREWELL;
    core_farewell_begin(core);
}

/* Who failed takes no part any more: nothing that it asks for would be applied here. */
static bool is_heard(const struct myco_core *core)
{
    return core->joined && core->up.count && !core->failed;
}

/* While peers are there, and the log can say so: otherwise there is nobody to take anything
 * over. */
static void leave_step(struct myco_core *core)
{
    uint64_t now = myco_now_ms(core->env);
    if (core->member->leave_stage == LEAVE_FAREWELL &&
        (core_farewell_over(core) || now >= core->member->leave_deadline_ms))
        say_goodbye(core);
    if (core->member->leave_stage != LEAVE_HAND_OVER) return;
    if (myco_commands_leader(core->commands)) core->member->leader_seen_ms = now;
    bool late = now >= core->member->leave_deadline_ms ||
                now - core->member->leader_seen_ms > LEADERLESS_MS;
    bool heard = is_heard(core) && anybody_stays(core);
    bool more = heard && core_hyphae_hand_over(core, true), votes = heard && has_vote(core);
    if ((more || votes) && !late) return;
    if (more || votes)
        MYCO_WARN(core->env->log, "hypha", "left without handing everything over",
            "primaries=%u vote=%s", core_hyphae_primary_count(core), votes ? "yes" : "no");
    farewell(core);
    leave_step(core);
}

static void departed(const struct myco_result *result, void *data)
{
    struct myco_core *core = data;
    if (result->status == MYCO_ECLOSED) return;
    core->member->leave_stage = LEAVE_HAND_OVER;
    core->member->leader_seen_ms = myco_now_ms(core->env);
    leave_step(core);
}

/* From now on nobody hands anything to this node, and its duties are over; what it is primary of it
 * still serves, until it is handed over. */
static void depart(void *data)
{
    struct myco_core *core = data;
    bool awaited = is_heard(core) && core_hyphae_awaited(core);
    core->member->leave_stage =
        LEAVE_WAIT; /* as a member like others, until somebody else has it all */
    if (awaited && myco_now_ms(core->env) < core->member->leave_deadline_ms) return;
    core->leaving = true;
    core->member->leave_stage = LEAVE_DEPART;
    core_duties_lease(core); /* told as lost; the handles stay until the core is freed */
    core_locks_lease(core);
    bool last = is_heard(core) && leaves_visitors(core);
    if (!is_heard(core) || awaited || last) {
        if (awaited)
            MYCO_WARN(core->env->log, "hypha", "went without leaving: it is awaited", NULL);
        if (last)
            MYCO_WARN(core->env->log, "hypha",
                "went without leaving: only members that come and go are left, and wait for who "
                "votes",
                NULL);
        say_goodbye(core);
        return;
    }
    hand_over_lead(core); /* who stays takes our vote away */
    struct myco_buf body = {0};
    myco_core_submit(core, MYCO_COMMAND_LEAVE, &body, DEPART_MS, departed, core);
}

void myco_core_leave(
    struct myco_core *core, unsigned deadline_ms, void (*done)(void *data), void *data)
{
    core->member->left = done;
    core->member->left_data = data;
    if (!core->transport) { /* was never started: there is nobody to take leave of */
        close_journal(core);
        return;
    }
    core->member->leave_deadline_ms = myco_now_ms(core->env) + deadline_ms;
    core->member->leave_stage = LEAVE_FLUSH;
    core_stir(core);
    core_store_flush(core, depart, core);
}

void core_leave_tick(struct myco_core *core)
{
    if (core->member->leave_stage == LEAVE_WAIT) depart(core);
    leave_step(core);
}

void core_leave_close(struct myco_core *core)
{
    if (core->member->closing) myco_journal_disown(core->member->closing);
}
