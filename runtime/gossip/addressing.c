/* Ignores datagrams that are meant for a former owner of this node's address. Platforms reuse
 * addresses, and a cluster keeps contacting those of its dead members. A node that responded would
 * join that cluster, although none of its seeds leads there.
 *
 * A PING names its target. So does a SYNC request, in the record that follows the sender's own. A
 * request without that record goes to a seed, and welcomes any node. The transport needs no such
 * rule, because it links only the members that gossip has admitted. */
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

bool myco__is_datagram_welcome(struct myco_swim *swim, uint64_t sender, struct myco_reader reader)
{
    struct myco__swim_message first;
    if (!swim->events.shares_cluster || myco__member_get(swim, sender) ||
        !myco__decode_message(&reader, &first))
        return true;
    if (first.type == MYCO__PING) return first.id == swim->self.pub.id;
    if (first.type == MYCO__SYNC)
        return !(first.flags & MYCO__SYNC_REQUEST) || is_welcome_sync_request(swim, reader);
    /* Other gossip names no target. A node that is in a cluster rejects foreign records anyway. */
    return swim->events.shares_cluster(NULL, swim->events.data);
}
