/* What an application thread on a simulated host needs: the event loop's queue, and call
 * connections (net/calls.h). A call connection is not ordered with the main connection, and ends
 * with it. A request can still arrive after its caller has stopped waiting. */
#pragma once

#include "env/sim/sim.h"

/* Calls `cb` on the host's event loop after `delay_ns`, or once a pause ends. A crash drops it. */
void myco_sim_post(
    struct myco_sim *sim, unsigned host, uint64_t delay_ns, void (*cb)(void *data), void *data);

struct myco_sim_call_options {
    uint8_t request_type, reply_type;
    /* Receives the replies whose ID has MYCO_DIRECT_CALL_ID_BIT, instead of the host's core. */
    void (*on_reply)(struct myco_slice reply, void *data);
    void *data;
};
void myco_sim_enable_calls(struct myco_sim *sim, const struct myco_sim_call_options *options);

/* Returns a number that identifies the host's current connection to `peer`, or 0 if it has none. */
uint64_t myco_sim_session(struct myco_sim *sim, unsigned host, uint64_t peer);
/* Sends a request to a peer with which the host has a session. */
void myco_sim_call_send(
    struct myco_sim *sim, unsigned host, uint64_t peer, struct myco_slice request);
