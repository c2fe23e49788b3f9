/* Simulated call connections. See calls.h. */
#include "env/sim/calls.h"

#include "env/sim/private.h"

struct call_message {
    uint8_t type;
    size_t size;
    uint8_t bytes[];
};

void myco_sim_enable_calls(struct myco_sim *sim, const struct myco_sim_call_options *options)
{
    sim->calls = *options;
}

uint64_t myco_sim_session(struct myco_sim *sim, unsigned host, uint64_t peer)
{
    const struct sim_link *link = myco__sim_find_link(myco__sim_host(sim, host), peer);
    return link != NULL && link->connected ? link->session : 0;
}

static void on_arrival(struct sim_event *event);

/* Schedules the arrival of `message` at `to`, and takes ownership of it. */
static void schedule_arrival(struct sim_host *to, uint64_t sender, uint64_t session,
    uint64_t delay_ns, struct call_message *message)
{
    struct sim_event *event = myco__sim_host_event_new(to, to->sim->now_ns + delay_ns, on_arrival);
    event->arg1 = sender;
    event->arg2 = session;
    event->payload = message;
    event->free_payload = myco__sim_free_payload;
    myco__sim_event_push(event);
}

static void on_arrival(struct sim_event *event)
{
    struct myco_sim *sim = event->sim;
    struct sim_host *host = sim->hosts[event->host];
    const struct sim_link *link = myco__sim_event_link(event);
    struct call_message *message = event->payload;
    if (link == NULL) return;
    if (myco_sim_is_cut(sim, link->remote_host, host->index)) {
        schedule_arrival(host, link->peer, link->session, MYCO_SIM_RETRANSMIT_DELAY_NS, message);
        event->payload = NULL;
        return;
    }
    struct myco_slice bytes = myco_bytes(message->bytes, message->size);
    myco__sim_trace(sim, SIM_TRACE_MESSAGE, host->index, link->remote_host, bytes.size,
        myco_hash_mix(myco_hash(bytes.data, bytes.size), message->type));
    if (message->type == sim->calls.reply_type) {
        sim->calls.on_reply(bytes, sim->calls.data);
        return;
    }
    myco__sim_enter_host(host);
    host->transport.events.on_message(
        link->peer, message->type, bytes, host->transport.events.data);
    myco__sim_leave_host(host);
}

static void transmit(const struct sim_link *link, uint8_t type, struct myco_slice bytes)
{
    struct myco_sim *sim = link->host->sim;
    unsigned from = link->host->index, to = link->remote_host;
    uint64_t delay_ns = myco__sim_random_delay(sim, from, to);
    if (myco_sim_random_chance(&sim->net_random, myco__sim_path(sim, from, to)->loss_ppm))
        delay_ns += MYCO_SIM_RETRANSMIT_DELAY_NS;
    struct call_message *message = myco_alloc(sizeof *message + bytes.size);
    message->type = type;
    message->size = bytes.size;
    memcpy(message->bytes, bytes.data, bytes.size);
    schedule_arrival(sim->hosts[to], link->host->transport.id, link->session, delay_ns, message);
}

void myco_sim_call_send(
    struct myco_sim *sim, unsigned host, uint64_t peer, struct myco_slice request)
{
    const struct sim_link *link = myco__sim_find_link(myco__sim_host(sim, host), peer);
    MYCO_ASSERT(link != NULL && link->connected);
    transmit(link, sim->calls.request_type, request);
}

bool myco__sim_call_send_reply(
    const struct sim_link *link, uint8_t type, const struct myco_buf *payload)
{
    const struct myco_sim_call_options *calls = &link->host->sim->calls;
    if (calls->on_reply == NULL || type != calls->reply_type || payload->failed) return false;
    struct myco_reader reader = myco_reader(payload->data, payload->size);
    if (!(myco_read_u64(&reader) & MYCO_DIRECT_CALL_ID_BIT)) return false;
    transmit(link, type, myco_buf_as_slice(payload));
    return true;
}
