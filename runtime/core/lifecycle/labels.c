/* Changes this node's labels by sending its JOIN command again. Every released version treats a
 * repeated JOIN as an update of the member's record, so no new command is needed. */
#include <string.h>

#include "base/parse_units.h"
#include "consensus/leader/command_submission.h"
#include "core/member/member_internal.h"

void core_labels_set(struct myco_core *core, const char *labels)
{
    if (strcmp(core->labels, labels) == 0) return;
    myco_text_copy(core->labels, sizeof core->labels, labels);
    core->member->labels_changed = true;
    core_labels_tick(core);
}

void core_labels_tick(struct myco_core *core)
{
    struct core_membership_state *member = core->member;
    if (!member->labels_changed || member->join_sent || !core->joined || core->failed) return;
    const struct myco_member_record *record = myco_state_member(core->state, core->identity.id);
    /* Labels are updated by a JOIN, which would bring a leaving node back into the cluster. */
    if (!record || record->has_left || member->leave_stage != LEAVE_NONE) return;
    if (strcmp(myco_member_labels(record), core->labels) == 0)
        member->labels_changed = false;
    else if (myco_commands_leader(core->commands))
        core_join_update(core);
}
