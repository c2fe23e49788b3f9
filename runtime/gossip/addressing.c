/* Ignores datagrams that are meant for a former owner of this node's address. Platforms reuse
 * addresses, and a cluster keeps contacting those of its dead members. A node that responded would
 * join that cluster, although none of its seeds leads there.
 *
 * A PING and a SYNC reply name their target. So does a SYNC request, in the record that follows the
 * sender's own. A request without that record goes to a seed, and welcomes any node. The transport
 * needs no such rule, because it links only the members that gossip has admitted. */
#include "gossip/swim_private.h"

static bool is_welcome_sync_request(struct myco_swim *swim, struct myco_reader reader)
{
    struct myco__swim_message sender, target;
    if (!myco__decode_message(&reader, &sender) || !myco__decode_message(&reader, &target) ||
        target.record.id == swim->self.pub.id)
        return true;
    /* The members of one cluster may have exchanged their addresses. */
    struct myco_member candidate = myco__member_of_update(&sender.record);
    return swim->events.shares_cluster(&candidate, swim->events.data);
}

/* Other gossip names no target, so it may introduce only members of this node's cluster. */
static bool is_about_own_cluster(struct myco_swim *swim, struct myco_reader reader)
{
    struct myco__swim_message message;
    while (myco_read_left(&reader) && myco__decode_message(&reader, &message)) {
        if (message.type != MYCO__MEMBER || myco_swim_get(swim, message.record.id)) continue;
        struct myco_member candidate = myco__member_of_update(&message.record);
        if (!swim->events.shares_cluster(&candidate, swim->events.data)) return false;
    }
    return swim->events.shares_cluster(NULL, swim->events.data);
}

bool myco__is_datagram_welcome(struct myco_swim *swim, uint64_t sender, struct myco_reader reader)
{
    struct myco__swim_message first;
    struct myco_reader rest = reader;
    if (!swim->events.shares_cluster || myco__member_get(swim, sender) ||
        !myco__decode_message(&rest, &first))
        return true;
    if (first.type == MYCO__PING) return first.id == swim->self.pub.id;
    if (first.type != MYCO__SYNC) return is_about_own_cluster(swim, reader);
    if (first.flags & MYCO__SYNC_NAMES_TARGET) return first.digest == swim->self.pub.id;
    return !(first.flags & MYCO__SYNC_REQUEST) || is_welcome_sync_request(swim, rest);
}
