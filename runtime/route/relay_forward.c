/* Handles incoming RELAY messages: delivers those for this node, and forwards the others unread,
 * once per next hop. If data cannot be forwarded, its sender gets a BREAK message for each
 * destination. If the BREAK is lost too, the sender times out. */
#include "route/route_private.h"
#include "wire/message.h"

static void drop_message(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest, uint64_t prev, enum myco_route_drop_reason reason)
{
    struct myco__peer *prev_peer = myco__route_find_peer(route, prev);
    route->stats.dropped[reason]++;
    MYCO_METRIC_ADD(route->env->metrics, RELAY_DROPPED, 1);
    MYCO_TRACE(route->env->log, "route", "could not relay a message",
        "from=%016llx to=%016llx why=\"%s\"", (unsigned long long)relay->sender_id,
        (unsigned long long)dest->node_id, myco_route_drop_reason_text(reason));
    if (relay->kind != MYCO__RELAY_DATA || !prev_peer || !prev_peer->up) return;
    struct myco_buf payload = {0};
    myco_buf_u64(&payload, dest->node_id);
    myco_buf_u32(&payload, dest->tag);
    myco_buf_u8(&payload, (uint8_t)reason);
    /* If this is lost, the sender notices that its data is not acknowledged. */
    (void)myco__flow_send_control(
        route, prev_peer, relay->sender_id, MYCO__RELAY_BREAK, 0, &payload);
}

/* Sends one copy of the message for all destinations that have the same next hop as `first`. */
static void forward_to_next_hop(struct myco_route *route, const struct myco__relay_message *relay,
    uint16_t first, uint64_t prev)
{
    struct myco__peer *hop = route->next_hops[first];
    struct myco__relay_message next = *relay;
    struct myco_buf buf = {0};
    next.hops_left--;
    next.dest_count = 0;
    myco_buf_reserve(&buf, relay->payload.size + MYCO__RELAY_DEST_SIZE + MYCO__RELAY_TRAILER_SIZE);
    myco_buf_bytes(&buf, relay->payload.data, relay->payload.size);
    for (uint16_t i = first; i < relay->dest_count; i++) {
        struct myco__relay_dest dest = myco__relay_dest(relay, i);
        if (route->next_hops[i] != hop) continue;
        myco__relay_put_destination(&buf, &dest);
        next.dest_count++;
    }
    myco__relay_put_trailer(&buf, &next, next.dest_count);
    size_t message_size = buf.size;
    int rc = route->lower->ops->send(route->lower, hop->id, next.lane, MYCO_MESSAGE_RELAY, &buf);
    if (rc == 0) {
        route->stats.relayed_messages++;
        route->stats.relayed_bytes += message_size;
        MYCO_METRIC_ADD(route->env->metrics, RELAYED_MESSAGES, 1);
        MYCO_METRIC_ADD(route->env->metrics, RELAYED_BYTES, message_size);
    }
    for (uint16_t i = first; i < relay->dest_count; i++) {
        if (route->next_hops[i] != hop) continue;
        struct myco__relay_dest dest = myco__relay_dest(relay, i);
        route->next_hops[i] = NULL;
        if (rc) drop_message(route, relay, &dest, prev, MYCO_ROUTE_DROP_FULL);
    }
}

static void forward_message(
    struct myco_route *route, const struct myco__relay_message *relay, uint64_t prev)
{
    for (uint16_t i = 0; i < relay->dest_count; i++) {
        struct myco__relay_dest dest = myco__relay_dest(relay, i);
        route->next_hops[i] = NULL;
        if (dest.node_id == route->options.self) continue;
        bool can_forward = relay->hops_left > 0 && relay->sender_id != route->options.self;
        if (can_forward) route->next_hops[i] = myco__forwarding_hop(route, dest.node_id, prev);
        if (!route->next_hops[i])
            drop_message(route, relay, &dest, prev,
                can_forward ? MYCO_ROUTE_DROP_NO_PATH : MYCO_ROUTE_DROP_LOOP);
    }
    for (uint16_t i = 0; i < relay->dest_count; i++)
        if (route->next_hops[i]) forward_to_next_hop(route, relay, i, prev);
}

static void deliver_locally(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest, uint64_t prev)
{
    if (relay->kind == MYCO__RELAY_DATA) myco__flow_on_data(route, relay, dest, prev);
    if (relay->kind == MYCO__RELAY_OPEN)
        myco__session_on_open(route, relay->sender_id, prev, relay->payload);
    if (relay->kind == MYCO__RELAY_ACK) myco__flow_on_ack(route, relay, dest);
    if (relay->kind == MYCO__RELAY_BREAK) myco__session_on_break_message(route, relay->payload);
    if (relay->sender_id != prev)
        return; /* The other kinds concern the connection that carries them. */
    if (relay->kind == MYCO__RELAY_TO_RELAY) myco__switch_on_to_relay(route, prev, relay->payload);
    if (relay->kind == MYCO__RELAY_ECHO) myco__switch_on_echo(route, prev, relay->payload);
    if (relay->kind == MYCO__RELAY_TO_DIRECT)
        myco__switch_on_to_direct(route, prev, relay->payload);
}

void myco__relay_receive(struct myco_route *route, uint64_t prev, struct myco_slice bytes)
{
    struct myco__relay_message relay;
    if (myco__relay_decode(&relay, bytes) != 0) {
        MYCO_METRIC_ADD(route->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    /* Any message but ECHO proves that the neighbour uses this connection, so end its probe. */
    if (relay.kind != MYCO__RELAY_ECHO) myco__start_using_probed_link(route, prev);
    forward_message(route, &relay, prev);
    if (relay.sender_id == route->options.self) return;
    for (uint16_t i = 0; i < relay.dest_count; i++) {
        struct myco__relay_dest dest = myco__relay_dest(&relay, i);
        if (dest.node_id != route->options.self) continue;
        deliver_locally(route, &relay, &dest, prev);
        return; /* Deliver it once, even if this node is listed twice. */
    }
}
