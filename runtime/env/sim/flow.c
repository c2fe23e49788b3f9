/* Data transfer over a simulated connection, with bounded queues, limited bandwidth and ordering.
 *
 *     send → bounded lane → burst of at most 64 KiB, lower lanes first → in-order delivery
 *
 * A message that is larger than a burst is sent in pieces and delivered with its last piece, so
 * control messages can overtake bulk data. Sending stops at WINDOW_BYTES in flight, so a paused
 * receiver or a cut link makes the lanes fill up. A burst that is blocked by a cut link is
 * delivered after the link is repaired, like a TCP retransmission. */
#include "base/internal_limits.h"
#include "env/sim/private.h"

#define FRAME_HEADER_SIZE 16
#define BURST_BYTES_MAX   (64 * 1024)
#define WINDOW_BYTES      (1024 * 1024)

struct message_burst {
    struct myco_list messages;
    size_t size;
    uint64_t sequence;
};

static void free_messages(struct myco_list *messages)
{
    struct myco_list *item;
    while ((item = myco_list_pop(messages)) != NULL) {
        struct sim_message *message = MYCO_CONTAINER(item, struct sim_message, link);
        myco_buf_free(&message->payload);
        myco_free(message);
    }
}

static void free_burst(struct sim_event *event)
{
    struct message_burst *burst = event->payload;
    if (burst == NULL) return;
    free_messages(&burst->messages);
    myco_free(burst);
}

static size_t lane_limit(const struct sim_link *link, unsigned lane)
{
    const struct myco_sim_options *options = &link->host->sim->options;
    return lane == MYCO_LANE_CONTROL ? options->control_lane_size_max : options->lane_size_max;
}

static size_t framed_size(const struct sim_message *message)
{
    return message->payload.size + FRAME_HEADER_SIZE;
}

static void schedule_send(struct sim_link *link);

static void deliver_burst(struct sim_link *link, struct message_burst *burst)
{
    struct sim_host *host = link->host;
    const struct myco_transport_events *events = &host->transport.events;
    uint64_t session = link->session;
    struct myco_list *item;
    while (link->connected && link->session == session &&
           (item = myco_list_pop(&burst->messages)) != NULL) {
        struct sim_message *message = MYCO_CONTAINER(item, struct sim_message, link);
        struct myco_slice bytes = myco_buf_as_slice(&message->payload);
        myco__sim_trace(host->sim, SIM_TRACE_MESSAGE, host->index, link->remote_host, bytes.size,
            myco_hash_mix(myco_hash(bytes.data, bytes.size), message->type));
        host->traffic.messages_in++;
        host->traffic.message_bytes_in += bytes.size + FRAME_HEADER_SIZE;
        myco__sim_enter_host(host);
        if (events->on_message != NULL)
            events->on_message(link->peer, message->type, bytes, events->data);
        myco__sim_leave_host(host);
        myco_buf_free(&message->payload);
        myco_free(message);
    }
}

/* Acknowledges `size` received bytes, which reopens the sender's window. */
static void ack_bytes(struct sim_link *link, size_t size)
{
    struct sim_link *peer_end = myco__sim_link_peer_end(link);
    if (peer_end == NULL) return;
    peer_end->in_flight_bytes -= size;
    schedule_send(peer_end);
}

static void accept_burst(struct sim_link *link, struct sim_event *event)
{
    struct message_burst *burst = event->payload;
    link->next_expected_burst++;
    ack_bytes(link, burst->size);
    deliver_burst(link, burst);
}

static struct sim_event *pop_next_in_order(struct sim_link *link)
{
    MYCO_LIST_EACH (item, &link->out_of_order_bursts) {
        struct sim_event *event = MYCO_CONTAINER(item, struct sim_event, link);
        if (((struct message_burst *)event->payload)->sequence == link->next_expected_burst) {
            myco_list_remove(item);
            return event;
        }
    }
    return NULL;
}

/* Returns a copy of `event` that takes over its payload, so that the payload outlives the event. */
static struct sim_event *copy_event(struct sim_event *event)
{
    struct sim_event *copy = myco__sim_event_new(event->sim, event->at_ns, event->run);
    copy->host = event->host;
    copy->boot_count = event->boot_count;
    copy->free_payload = event->free_payload;
    copy->arg1 = event->arg1;
    copy->arg2 = event->arg2;
    copy->arg3 = event->arg3;
    copy->payload = event->payload;
    event->payload = NULL;
    return copy;
}

/* Receives a batch of messages. arg1 = sender's ID, arg2 = session, arg3 = sender's host. */
static void on_burst_arrival(struct sim_event *event)
{
    struct sim_host *host = event->sim->hosts[event->host];
    struct sim_link *link = myco__sim_event_link(event);
    if (link == NULL) return;
    if (myco_sim_is_cut(event->sim, (unsigned)event->arg3, host->index)) {
        struct sim_link *sender =
            myco__sim_find_link(event->sim->hosts[event->arg3], host->transport.id);
        if (sender != NULL && sender->connected && sender->session == event->arg2) {
            myco_list_append(&sender->blocked_bursts, &copy_event(event)->link);
        }
        return;
    }
    if (((struct message_burst *)event->payload)->sequence != link->next_expected_burst) {
        myco_list_append(&link->out_of_order_bursts, &copy_event(event)->link);
        return;
    }
    accept_burst(link, event);
    struct sim_event *buffered_burst;
    while (link->connected && link->session == event->arg2 &&
           (buffered_burst = pop_next_in_order(link)) != NULL) {
        accept_burst(link, buffered_burst);
        myco__sim_event_free(buffered_burst);
    }
}

static void on_lane_drained(struct sim_event *event)
{
    struct sim_host *host = event->sim->hosts[event->host];
    struct sim_link *link = myco__sim_event_link(event);
    const struct myco_transport_events *events = &host->transport.events;
    if (link == NULL || events->on_drain == NULL) return;
    myco__sim_trace(
        event->sim, SIM_TRACE_DRAIN, host->index, link->remote_host, event->arg3 + 1, 0);
    myco__sim_enter_host(host);
    events->on_drain(link->peer, (enum myco_lane)event->arg3, events->data);
    myco__sim_leave_host(host);
}

/* Adds up to `capacity` bytes from one lane to the burst, and returns how many it added. A message
 * moves to the burst that carries its last byte. */
static size_t take_from_lane(
    struct sim_link *link, unsigned lane_index, struct message_burst *burst, size_t capacity)
{
    struct sim_lane *lane = &link->lanes[lane_index];
    size_t free_bytes = capacity;
    while (free_bytes > 0 && !myco_list_empty(&lane->messages)) {
        struct sim_message *message = MYCO_CONTAINER(lane->messages.next, struct sim_message, link);
        size_t unsent = framed_size(message) - message->sent_bytes,
               piece_size = unsent < free_bytes ? unsent : free_bytes;
        message->sent_bytes += piece_size;
        lane->queued_bytes -= piece_size;
        free_bytes -= piece_size;
        if (piece_size < unsent) break;
        myco_list_remove(&message->link);
        myco_list_append(&burst->messages, &message->link);
    }
    if (lane->needs_drain_event && lane->queued_bytes <= lane_limit(link, lane_index) / 2) {
        lane->needs_drain_event = false;
        myco__sim_push_link_event(link->host, link->peer, link->session, lane_index,
            link->host->sim->now_ns, on_lane_drained);
    }
    return capacity - free_bytes;
}

static uint64_t random_arrival_ns(struct sim_link *link)
{
    struct myco_sim *sim = link->host->sim;
    const struct myco_sim_path *path = myco__sim_path(sim, link->host->index, link->remote_host);
    uint64_t at_ns =
        link->busy_until_ns + myco__sim_random_delay(sim, link->host->index, link->remote_host);
    if (myco_sim_random_chance(&sim->net_random, path->loss_ppm))
        at_ns += MYCO_SIM_RETRANSMIT_DELAY_NS;
    return at_ns > link->last_arrival_ns ? at_ns : link->last_arrival_ns;
}

static void transmit_burst(struct sim_link *link, struct message_burst *burst)
{
    struct myco_sim *sim = link->host->sim;
    uint64_t picoseconds_per_byte =
        myco__sim_path(sim, link->host->index, link->remote_host)->picoseconds_per_byte;
    link->busy_until_ns = sim->now_ns + burst->size * picoseconds_per_byte / 1000;
    link->last_arrival_ns = random_arrival_ns(link);
    link->in_flight_bytes += burst->size;
    burst->sequence = link->bursts_sent++;
    struct sim_event *event = myco__sim_host_event_new(
        sim->hosts[link->remote_host], link->last_arrival_ns, on_burst_arrival);
    event->arg1 = link->host->transport.id;
    event->arg2 = link->session;
    event->arg3 = link->host->index;
    event->payload = burst;
    event->free_payload = free_burst;
    myco__sim_event_push(event);
}

static void on_send_due(struct sim_event *event)
{
    struct sim_link *link = myco__sim_event_link(event);
    if (link == NULL) return;
    link->send_scheduled = false;
    struct message_burst *burst = myco_alloc(sizeof(*burst));
    myco_list_init(&burst->messages);
    for (unsigned lane = 0; lane < MYCO_LANE_COUNT; lane++) {
        burst->size += take_from_lane(link, lane, burst, BURST_BYTES_MAX - burst->size);
    }
    transmit_burst(link, burst);
    schedule_send(link);
}

static bool has_messages(const struct sim_link *link)
{
    for (unsigned lane = 0; lane < MYCO_LANE_COUNT; lane++) {
        if (!myco_list_empty(&link->lanes[lane].messages)) return true;
    }
    return false;
}

static void schedule_send(struct sim_link *link)
{
    if (link->send_scheduled || link->in_flight_bytes >= WINDOW_BYTES || !has_messages(link))
        return;
    link->send_scheduled = true;
    myco__sim_push_link_event(
        link->host, link->peer, link->session, 0, link->busy_until_ns, on_send_due);
}

int myco__sim_flow_send(
    struct sim_link *link, enum myco_lane lane_index, uint8_t type, struct myco_buf *payload)
{
    struct sim_lane *lane = &link->lanes[lane_index];
    if (payload->failed) return MYCO_ENOMEM;
    if (payload->size > MYCO_MESSAGE_SIZE_MAX) return MYCO_ETOOBIG;
    if (lane->queued_bytes > 0 && MYCO_LIMIT_REACHED(SEND_QUEUE_BYTES,
                                      lane->queued_bytes + payload->size + FRAME_HEADER_SIZE >
                                          lane_limit(link, lane_index))) {
        lane->needs_drain_event = true;
        return MYCO_EFULL;
    }
    struct sim_message *message = myco_alloc(sizeof(*message));
    myco_buf_move(&message->payload, payload);
    message->type = type;
    link->host->traffic.messages_out++;
    link->host->traffic.message_bytes_out += framed_size(message);
    link->host->traffic.type_bytes_out[type] += framed_size(message);
    lane->queued_bytes += framed_size(message);
    myco_list_append(&lane->messages, &message->link);
    schedule_send(link);
    return 0;
}

void myco__sim_flow_init(struct sim_link *link)
{
    for (unsigned lane = 0; lane < MYCO_LANE_COUNT; lane++)
        myco_list_init(&link->lanes[lane].messages);
    myco_list_init(&link->blocked_bursts);
    myco_list_init(&link->out_of_order_bursts);
}

void myco__sim_flow_start(struct sim_link *link, uint64_t first_arrival_ns)
{
    myco__sim_flow_discard_queued(link);
    link->busy_until_ns = link->host->sim->now_ns;
    link->last_arrival_ns = first_arrival_ns;
    link->bursts_sent = link->next_expected_burst = 0;
}

void myco__sim_flow_discard_queued(struct sim_link *link)
{
    for (unsigned lane = 0; lane < MYCO_LANE_COUNT; lane++) {
        free_messages(&link->lanes[lane].messages);
        link->lanes[lane].queued_bytes = 0;
        link->lanes[lane].needs_drain_event = false;
    }
    myco__sim_free_events(&link->blocked_bursts);
    myco__sim_free_events(&link->out_of_order_bursts);
    link->in_flight_bytes = 0;
    link->send_scheduled = false;
}

void myco__sim_flow_resend_blocked(struct sim_link *link)
{
    struct myco_sim *sim = link->host->sim;
    uint64_t at_ns =
        sim->now_ns + myco_sim_random_below(&sim->net_random, MYCO_SIM_RETRANSMIT_DELAY_NS);
    struct myco_list *item;
    while ((item = myco_list_pop(&link->blocked_bursts)) != NULL) {
        struct sim_event *event = MYCO_CONTAINER(item, struct sim_event, link);
        event->at_ns = at_ns;
        myco__sim_event_push(event);
    }
}
