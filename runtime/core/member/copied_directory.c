/* Keeps a copy of a data directory, such as a cloned machine, from running beside the original.
 *
 * The file `address` has the address at which the node last joined, and a u8 for whether it was the
 * only member. If a node starts at the same address, its original is not running there. Any other
 * start is a move or a copy, and gossip first looks for the original (gossip/copy_check.c). If a
 * network partition hides the original, both run until they learn of each other, and one stops. */
#include "core/member/member_state.h"
#include "core/shards/replicas.h"

static const struct core_small_file address_file = {
    .path = "address", .risk = "a copy of the data directory may displace this node"};

void core_copy_check_start(struct myco_core *core)
{
    struct core_membership_state *member = core->member;
    uint8_t bytes[32];
    size_t size;
    if (core_is_client_node(core) || core->options.store_lease_ms) return; /* Its ID is new. */
    int rc = myco_disk_read_start(
        core->options.disk, address_file.path, bytes, sizeof bytes, &size, NULL);
    struct myco_reader in = myco_reader(bytes, rc ? 0 : size);
    struct myco_addr previous = myco_read_addr(&in);
    member->is_saved_as_only_member = myco_read_u8(&in) == 1;
    if (in.failed) previous = (struct myco_addr){0};
    /* Such a node contacts no other node, so its copy is simply a separate cluster. */
    bool is_standalone = member->is_saved_as_only_member && !core->options.has_seeds;
    member->must_save_address = !is_standalone && !myco_addr_equal(&previous, &core->addr);
    if (member->must_save_address && rc != MYCO_ENOTFOUND)
        myco_swim_start_copy_check(core->swim, &previous);
}

void core_copy_check_tick(struct myco_core *core)
{
    struct core_membership_state *member = core->member;
    bool is_only_member = core->state->members.count == 1;
    if (!member->must_save_address && (is_only_member || !member->is_saved_as_only_member)) return;
    if (!core->joined || core->failed || myco_swim_is_checking_copy(core->swim)) return;
    member->must_save_address = false;
    member->is_saved_as_only_member = is_only_member;
    struct myco_buf out = {0};
    myco_buf_addr(&out, &core->addr);
    myco_buf_u8(&out, is_only_member);
    core_small_file_save(core, &address_file, myco_buf_as_slice(&out));
    myco_buf_free(&out);
}

void core_on_duplicate_identity(uint64_t generation, bool has_precedence, void *data)
{
    struct myco_core *core = data;
    /* Raft admits only one process per generation, unless each has a Raft group of its own. */
    if (generation == core->identity.generation && core->ready &&
        !(has_precedence && myco_raft_log_is_sole_voter(core->log)))
        return;
    /* A copy gives its generation back, or its next start would supersede the running original. */
    struct myco_identity previous = core->identity;
    previous.generation--;
    if (generation > core->identity.generation ||
        (!core->joined && myco_identity_write(core->options.disk, &previous)))
        core_mark_journal_incomplete(core);
    /* A file with this node's own address would exempt the next start from the check. */
    if (!myco_swim_is_checking_copy(core->swim))
        core_small_file_save(core, &address_file, myco_str(""));
    myco_swim_mute(core->swim); /* Other members would take its gossip for that of the original. */
    core_fail_node_permanently(core, MYCO_EDENIED,
        "another process is running with this node's identity, because the data directory was "
        "copied. If this directory was restored from an older copy, move it away to join as a new "
        "node");
}
