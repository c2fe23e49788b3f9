/* Requests the transfer of a leadership to another candidate. */
#include <string.h>

#include "core/election/election_internal.h"

static uint64_t find_candidate_by_name(
    const struct myco_core *core, const struct myco_election_record *election, const char *name)
{
    for (uint32_t i = 0; i < election->candidate_count; i++)
        if (strcmp(core_member_name_or(core, election->candidate_ids[i], ""), name) == 0)
            return election->candidate_ids[i];
    return 0;
}

void myco_core_transfer_leadership(struct myco_core *core, const char *name, const char *to,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    const struct myco_election_record *election = myco_state_election(core->state, name);
    uint64_t node = election ? find_candidate_by_name(core, election, to) : 0;
    struct myco_err err = {0};
    if (!election || !election->holder)
        myco_err(&err, MYCO_ENOTFOUND, "election '%.63s' has no leader", name);
    else if (!node)
        myco_err(&err, MYCO_ENOTFOUND, "%.63s is not a candidate in election '%.63s'", to, name);
    else if (strcmp(name, "nodosum") == 0)
        myco_err(&err, MYCO_EINVAL,
            "cannot transfer 'nodosum' like an ordinary election, because that name stands for the "
            "Raft leadership");
    if (err.code) {
        core_fail_later(core, err.code, err.message, cb, data);
        return;
    }
    struct myco_buf body = {0};
    myco_command_transfer_leadership(&body, name, node);
    myco_core_submit(core, MYCO_COMMAND_TRANSFER, &body, timeout_ms, cb, data);
}
