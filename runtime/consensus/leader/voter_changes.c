/* The consensus group becomes what the policy wants (leader/voter_selection.c), one server at a time, and
 * never so that the voters that are there are no majority.
 *
 * A dead voter leaves the group soon (dead_voter_ms) when a stand-by that has the log can take its
 * place, or when their number is even, so that fewer are enough afterwards; else much later
 * (forget_ms): of an odd number there is nothing to be won. Only then somebody else gets its vote:
 * two changes, and never more voters than there may be. It comes back as a stand-by when it turns
 * out to live.
 *
 * A voter that lives, and is to vote no more, first sees another in its place:
 *
 *     calm → stand by → has the log → votes, one more than wanted → the old one stands by
 *
 * So the group bears as many losses as before at each step; whoever leads next finds it whole, and
 * goes on. The leader's own turn comes last: it hands over to one that stays, which waits for calm
 * anew. Calm is when every voter lives, and the same are wanted under the same leader for calm_ms:
 * members that come and go, or a policy that can't make up its mind, move nobody.
 *
 * Two changes of the voters have a round of leases between them. Majorities of two groups that are
 * one change apart have a voter in common, who tells a new leader of the last lease that was
 * granted; two changes apart they need not. */
#include "base/hash.h"
#include "base/log.h"
#include "base/mem.h"
#include "consensus/leader/leader.h"

#define LAG_MAX     256 /* entries that a stand-by may lack and still take a place soon */
#define SOON_MS_MIN 1000
#define SOON_MS_MAX 3600000

/* As it is in this round. */
struct group {
    struct myco_log_server servers[MYCO_RLOG_SERVERS_MAX];
    size_t count, voters, present, standing; /* present: voters; standing: the others. Reachable */
};

/* Present, or leaving and not gone yet: it still confirms what is committed. */
static bool reachable(const struct myco_council *council, uint64_t id)
{
    if (myco__council_present(council, id)) return true;
    const struct myco_member *member = myco_swim_get(council->options.swim, id);
    return member && member->state == MYCO_MEMBER_ALIVE;
}

static void see(struct myco_council *council, struct group *group)
{
    uint64_t hash = 1;
    *group = (struct group){0};
    group->count = myco_rlog_servers(council->options.log, group->servers, MYCO_RLOG_SERVERS_MAX);
    for (size_t i = 0; i < group->count; i++) {
        bool votes = group->servers[i].role == MYCO_ROLE_VOTER,
             here = reachable(council, group->servers[i].id);
        if (here) myco_free(myco_map_del(&council->dead_since, group->servers[i].id));
        group->voters += votes;
        group->present += votes && here;
        group->standing += !votes && here;
        if (votes) hash = myco_hash_mix(hash, group->servers[i].id);
    }
    if (hash == council->voters_hash) return;
    /* in a new reign any round counts: it began after the last change */
    council->voters_ns = council->voters_hash ? myco_now_ns(council->options.env) : 0;
    council->voters_hash = hash;
}

static bool has_log(const struct myco_council *council, uint64_t id)
{
    uint64_t last = myco_rlog_last_index(council->options.log), match = 0;
    return myco__council_lives(council, id) && myco_rlog_match(council->options.log, id, &match) &&
           match + LAG_MAX >= last;
}

/* ── the dead ── */

/* A stand-by that could vote at once. */
static bool has_successor(const struct myco_council *council, const struct group *group)
{
    for (size_t i = 0; i < group->count; i++)
        if (group->servers[i].role == MYCO_ROLE_STANDBY && has_log(council, group->servers[i].id))
            return true;
    return false;
}

/* How long a dead server stays. */
static uint64_t patience_ms(const struct myco_council *council, const struct group *group,
    const struct myco_log_server *server)
{
    uint64_t said_ms = council->wanted.dead_voter_ms;
    if (server->role != MYCO_ROLE_VOTER ||
        (group->voters % 2 == 1 && !has_successor(council, group)))
        return council->options.forget_ms;
    bool valid = said_ms >= SOON_MS_MIN && said_ms <= SOON_MS_MAX;
    return valid ? said_ms : council->options.dead_voter_ms;
}

static bool forgotten(struct myco_council *council, uint64_t id, uint64_t patience)
{
    uint64_t now = myco_now_ms(council->options.env);
    uint64_t *since = myco_map_get(&council->dead_since, id);
    if (!since) {
        since = myco_alloc(sizeof *since);
        *since = now;
        myco_map_put(&council->dead_since, id, since);
    }
    const struct myco_member_record *record = myco_state_member(council->options.state, id);
    bool left = record && record->left; /* on purpose: the group must not count on it any more */
    return left || myco__council_replaced(council, id) || now - *since >= patience;
}

/* A voter that leaves on purpose hears the log to the end, and has no vote any more: the group does
 * not need it when it is gone. */
static bool unseat(struct myco_council *council, const struct myco_log_server *server)
{
    const struct myco_member_record *record = myco_state_member(council->options.state, server->id);
    if (!record || !record->left || !reachable(council, server->id)) return false;
    if (server->role == MYCO_ROLE_VOTER && server->id != council->options.self)
        myco_rlog_assign(council->options.log, server->id, MYCO_ROLE_STANDBY);
    return true;
}

/* Could those who stay decide anything? A change of the group counts from when it is appended, and
 * one that its own voters can't commit would never come to an end. */
static bool can_spare(const struct myco_council *council, const struct group *group,
    const struct myco_log_server *server)
{
    if (server->role != MYCO_ROLE_VOTER) return true;
    return group->present - reachable(council, server->id) > (group->voters - 1) / 2;
}

/* Returns whether one is to leave; then nothing else happens in this round. */
static bool remove_dead(struct myco_council *council, const struct group *group)
{
    for (size_t i = 0; i < group->count; i++) {
        const struct myco_log_server *server = &group->servers[i];
        if (myco__council_present(council, server->id) ||
            !forgotten(council, server->id, patience_ms(council, group, server)))
            continue;
        if (group->present <= group->voters / 2) break;
        if (!can_spare(council, group, server) || unseat(council, server)) continue;
        MYCO_INFO(council->options.env->log, "nodosum",
            "removing a dead server from the consensus group", "id=%016llx",
            (unsigned long long)server->id);
        if (myco_rlog_assign(council->options.log, server->id, MYCO_ROLE_NONE) == 0)
            MYCO_METRIC_ADD(council->options.env->metrics, SERVERS_REMOVED, 1);
        return true;
    }
    return false;
}

/* ── the living ── */

static bool is_calm(const struct myco_council *council, const struct group *group)
{
    uint64_t since_ms = council->wanted.since_ms > council->reign_began_ms
                            ? council->wanted.since_ms
                            : council->reign_began_ms;
    if (myco_now_ms(council->options.env) - since_ms < council->options.calm_ms) return false;
    for (size_t i = 0; i < group->count; i++)
        if (group->servers[i].role == MYCO_ROLE_VOTER &&
            !myco__council_lives(council, group->servers[i].id))
            return false;
    return true;
}

/* A change that has been made repeatedly waits for its backoff, unless a voter is missing. */
static bool assign(
    struct myco_council *council, const struct group *group, uint64_t id, enum myco_role role)
{
    const struct myco_member_record *record = myco_state_member(council->options.state, id);
    struct myco_progress *progress = council->options.progress;
    uint64_t key = myco_hash_mix(myco_hash_mix(id, record ? record->generation : 0), role);
    if (group->present >= council->wanted.voters &&
        myco_progress_backoff_ms(progress, MYCO_LOOP_VOTERS, key))
        return false;
    if (myco_rlog_assign(council->options.log, id, role)) return false;
    myco_progress_act(progress, MYCO_LOOP_VOTERS, key, record ? record->name : "");
    MYCO_INFO(council->options.env->log, "nodosum", "changing a node's role in the consensus group",
        "name=%s role=%s", record ? record->name : "?", myco_role_name(role));
    return true;
}

static enum myco_role wanted_role(const struct myco_council *council, uint64_t id)
{
    return myco__role_in(council->wanted.servers, council->wanted.count, id);
}

/* The only voter is this node, and it is shutting down: its successor cannot wait for calm. */
static bool sole_voter_leaves(const struct myco_council *council, const struct group *group)
{
    const struct myco_member_record *self =
        myco_state_member(council->options.state, council->options.self);
    return group->voters == 1 && self && self->left;
}

/* The dead leave first. A place that no living voter has is filled at once, any other in calm. */
static bool may_vote(
    const struct myco_council *council, const struct group *group, uint64_t id, bool calm)
{
    if (group->present < group->voters) return false;
    if (group->voters < council->wanted.voters) return true;
    return calm && group->voters == council->wanted.voters && has_log(council, id);
}

static bool may_stand_by(
    const struct myco_council *council, const struct group *group, enum myco_role wanted, bool calm)
{
    if (wanted == MYCO_ROLE_VOTER) return calm || group->present < council->wanted.voters;
    return group->standing < myco__council_standbys_max(council);
}

/* Who is wanted comes one step nearer: a voter is a stand-by first. */
static bool admit(struct myco_council *council, const struct group *group, bool calm)
{
    for (size_t i = 0; i < council->wanted.count; i++) {
        const struct myco_log_server *wanted = &council->wanted.servers[i];
        enum myco_role is = myco__role_in(group->servers, group->count, wanted->id);
        if (is == MYCO_ROLE_VOTER || is == wanted->role) continue;
        if (is == MYCO_ROLE_STANDBY && may_vote(council, group, wanted->id, calm))
            return assign(council, group, wanted->id, MYCO_ROLE_VOTER);
        if (is != MYCO_ROLE_STANDBY && may_stand_by(council, group, wanted->role, calm))
            return assign(council, group, wanted->id, MYCO_ROLE_STANDBY);
    }
    return false;
}

static int transfer(struct myco_council *council, uint64_t to)
{
    struct myco_progress *progress = council->options.progress;
    if (myco_progress_backoff_ms(progress, MYCO_LOOP_RAFT_LEADER, 0)) return MYCO_EBUSY;
    myco_progress_act(progress, MYCO_LOOP_RAFT_LEADER, 0, "");
    myco_lease_prepare(council->options.lease);
    return myco_rlog_transfer(council->options.log, to);
}

/* To a voter that stays. If it does not take over, it is tried again after as long a calm. */
static bool hand_over(struct myco_council *council, const struct group *group, bool to_slow)
{
    for (size_t i = 0; i < group->count; i++) {
        uint64_t id = group->servers[i].id;
        if (group->servers[i].role != MYCO_ROLE_VOTER || id == council->options.self ||
            wanted_role(council, id) != MYCO_ROLE_VOTER || !has_log(council, id) ||
            myco__council_slow(council, id) != to_slow || transfer(council, id))
            continue;
        MYCO_INFO(council->options.env->log, "nodosum",
            "transferring consensus leadership, because another node will replace this one as a "
            "voter",
            "to=%016llx", (unsigned long long)id);
        council->wanted.since_ms = myco_now_ms(council->options.env);
        return true;
    }
    return false;
}

/* Of one voter too many: whoever is not wanted, and this node last. */
static bool dismiss(struct myco_council *council, const struct group *group)
{
    if (group->voters <= council->wanted.voters) return false;
    for (size_t i = 0; i < group->count; i++) {
        const struct myco_log_server *server = &group->servers[i];
        if (server->role == MYCO_ROLE_VOTER && server->id != council->options.self &&
            wanted_role(council, server->id) != MYCO_ROLE_VOTER)
            return assign(council, group, server->id, MYCO_ROLE_STANDBY);
    }
    /* A drain must finish even if all other voters are slow. */
    const struct myco_member_record *self =
        myco_state_member(council->options.state, council->options.self);
    return hand_over(council, group, false) ||
           (self && self->draining && hand_over(council, group, true));
}

/* Stand-bys that are not wanted tail the log, as all others do. */
static bool release(struct myco_council *council, const struct group *group, bool calm)
{
    if (!calm || !myco__council_tails(council)) return false;
    for (size_t i = 0; i < group->count; i++) {
        uint64_t id = group->servers[i].id;
        if (group->servers[i].role == MYCO_ROLE_STANDBY && myco__council_present(council, id) &&
            wanted_role(council, id) == MYCO_ROLE_NONE)
            return assign(council, group, id, MYCO_ROLE_NONE);
    }
    return false;
}

static bool is_settled(const struct myco_council *council, const struct group *group)
{
    for (size_t i = 0; i < group->count; i++)
        if (wanted_role(council, group->servers[i].id) != group->servers[i].role) return false;
    return group->count == council->wanted.count;
}

bool myco__council_group(struct myco_council *council)
{
    struct group group;
    if (council->deserted) return false;
    see(council, &group);
    myco__council_voters(council, group.servers, group.count);
    if (!myco_lease_heard(council->options.lease, council->voters_ns)) return false;
    if (remove_dead(council, &group)) return true;
    bool settled = is_settled(council, &group);
    myco_progress_wait(council->options.progress, MYCO_LOOP_VOTERS, council->voters_hash, "",
        !settled && group.present == group.voters);
    if (settled) return false;
    bool calm = is_calm(council, &group) || sole_voter_leaves(council, &group);
    return release(council, &group, calm) || admit(council, &group, calm) ||
           (calm && dismiss(council, &group));
}
