/* Reports the names and addresses of the unreachable voters while the Raft group has no leader.
 * After a restart, the log is not applied until there is a quorum, so the names come from the host,
 * which remembers the members of the last run. */
#include <stdio.h>

#include "core/member/member_state.h"

#define NAMES_LISTED_MAX 5

void myco_core_set_known_members(
    struct myco_core *core, const struct myco_last_run_member *known, unsigned count)
{
    core->member->known_member_count = min_u32(count, MYCO_KNOWN_MEMBERS_MAX);
    for (unsigned i = 0; i < core->member->known_member_count; i++)
        core->member->known_members[i] = known[i];
}

static const struct myco_last_run_member *find_known_member(
    const struct myco_core *core, uint64_t id)
{
    for (unsigned i = 0; i < core->member->known_member_count; i++)
        if (core->member->known_members[i].id == id) return &core->member->known_members[i];
    return NULL;
}

const char *core_node_name(const struct myco_core *core, uint64_t id)
{
    if (id == core->identity.id) return core->name;
    const struct myco_member_record *record = myco_state_member(core->state, id);
    if (record) return record->name;
    const struct myco_member *member = core->swim ? myco_swim_get(core->swim, id) : NULL;
    if (member) return member->name;
    const struct myco_last_run_member *known = find_known_member(core, id);
    return known ? known->name : "?";
}

bool core_member_addr(const struct myco_core *core, uint64_t id, struct myco_addr *addr)
{
    const struct myco_member_record *record = myco_state_member(core->state, id);
    const struct myco_member *member = core->swim ? myco_swim_get(core->swim, id) : NULL;
    const struct myco_last_run_member *known = find_known_member(core, id);
    const struct myco_addr *found = member   ? &member->addr
                                    : record ? &record->addr
                                    : known  ? &known->addr
                                             : NULL;
    if (found) *addr = *found;
    return found && found->port;
}

static void append_member(struct myco_buf *names, const struct myco_core *core, uint64_t id)
{
    struct myco_addr addr;
    char text[MYCO_ADDR_TEXT_MAX];
    const char *comma = names->size ? ", " : "";
    if (core_member_addr(core, id, &addr))
        myco_buf_printf(
            names, "%s%s (%s)", comma, core_node_name(core, id), myco_addr_text(&addr, text));
    else
        myco_buf_printf(names, "%s%016llx", comma, (unsigned long long)id);
}

bool core_voters_missing(struct myco_core *core, char *text, size_t size)
{
    struct myco_raft_server servers[MYCO_RAFT_LOG_SERVERS_MAX];
    struct myco_buf names = {0};
    unsigned voter_count = 0, running = 0;
    if (!core->swim || myco_raft_log_leader(core->log)) return false;
    size_t server_count =
        myco_raft_log_latest_servers(core->log, servers, MYCO_RAFT_LOG_SERVERS_MAX);
    for (size_t i = 0; i < server_count; i++) {
        if (servers[i].role != MYCO_ROLE_VOTER) continue;
        voter_count++;
        if (core_member_is_running(core, servers[i].id))
            running++;
        else if (voter_count - running <= NAMES_LISTED_MAX)
            append_member(&names, core, servers[i].id);
    }
    myco_buf_u8(&names, 0);
    bool lacks_quorum = running <= voter_count / 2 && voter_count && !names.failed;
    if (lacks_quorum)
        snprintf(text, size, "%u of %u voters %s reachable, and a quorum needs %u: start %s",
            running, voter_count, running == 1 ? "is" : "are", voter_count / 2 + 1,
            (const char *)names.data);
    myco_buf_free(&names);
    return lacks_quorum;
}
