/* Transient members come and go, so they get no vote, even when all permanent members have shut
 * down gracefully. A member is transient if it has the label voter=false. An embedded node (in a
 * tool or a job, say) is also transient if the cluster has at least three standalone nodes
 * (`mycorrizal run`); with fewer, any voter is better than none. Standalone nodes that shut down
 * gracefully count, because they will be back, but dead ones do not. */
#include <string.h>

#include "consensus/leader/bootstrap_expected_nodes.h"
#include "consensus/leader/controller.h"

#define PERMANENT_MEMBERS_MIN 3 /* Three voters tolerate one failure. */
#define NON_VOTER_LABEL       "voter=false"

static bool has_non_voter_label(const struct myco_member_record *record)
{
    const char *cursor = myco_member_labels(record);
    for (; *cursor; cursor += strcspn(cursor, ","), cursor += *cursor == ',')
        if (strcspn(cursor, ",") == sizeof NON_VOTER_LABEL - 1 &&
            strncmp(cursor, NON_VOTER_LABEL, sizeof NON_VOTER_LABEL - 1) == 0)
            return true;
    return false;
}

static bool is_permanent_member(
    const struct myco_controller *controller, const struct myco_member_record *record)
{
    const struct myco_member *member = myco_swim_get(controller->options.swim, record->id);
    return member && member->state != MYCO_MEMBER_DEAD && !myco_node_meta_of(member).is_embedded &&
           !has_non_voter_label(record) &&
           !(record->has_left && myco__controller_is_replaced(controller, record->id));
}

bool myco_controller_has_enough_permanent_members(const struct myco_controller *controller)
{
    unsigned permanent_count = 0;
    MYCO_MAP_EACH (struct myco_member_record, record, &controller->options.state->members)
        if (is_permanent_member(controller, record) && ++permanent_count == PERMANENT_MEMBERS_MIN)
            return true;
    return false;
}

/* Returns whether any voter is a permanent member, meaning one that returns after going offline. */
static bool has_permanent_voter(const struct myco_controller *controller, bool enough_permanent)
{
    struct myco_raft_voters voters = myco_raft_log_voters(controller->options.log);
    for (size_t i = 0; i < voters.count; i++)
        if (!myco_controller_is_transient(controller, voters.ids[i], enough_permanent)) return true;
    return false;
}

/* Flags the members that get no vote (`is_transient`), unless no running member could then vote. */
void myco__controller_mark_transient(struct myco_controller *controller)
{
    bool enough_permanent = myco_controller_has_enough_permanent_members(controller),
         any_permanent = false;
    for (size_t i = 0; i < controller->member_count; i++) {
        struct myco_controller_member *member = &controller->members[i];
        member->is_transient =
            myco_controller_is_transient(controller, member->record->id, enough_permanent);
        any_permanent |= member->is_present && !member->is_transient;
    }
    controller->has_only_transient_members =
        !any_permanent && has_permanent_voter(controller, enough_permanent);
    for (size_t i = 0; i < controller->member_count && !any_permanent; i++)
        controller->members[i].is_transient = false;
}

bool myco_controller_is_transient(
    const struct myco_controller *controller, uint64_t id, bool enough_permanent)
{
    const struct myco_member_record *record = myco_state_member(controller->options.state, id);
    if (record && has_non_voter_label(record)) return true;
    return enough_permanent &&
           myco_node_meta_of(myco_swim_get(controller->options.swim, id)).is_embedded;
}
