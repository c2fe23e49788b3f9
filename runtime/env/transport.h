/* The interface for messages between nodes. Each pair of linked peers has one connection, which
 * preserves order while it is up. A message is delivered whole or not at all. When a connection
 * breaks, its queued messages are lost and on_down() is called. It is implemented by net/ (TCP,
 * TLS) and by the simulator. Use it only on the event-loop thread. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "base/addr.h"
#include "base/buf.h"
#include "base/feature_set.h"

/* The priority lanes of a connection. Lanes with lower numbers are sent first, in chunks of at most
 * 64 KiB. Order is preserved only within a lane. */
enum myco_lane { MYCO_LANE_CONTROL, MYCO_LANE_DATA, MYCO_LANE_BULK, MYCO_LANE_COUNT };

#define MYCO_MESSAGE_SIZE_MAX (16 * 1024 * 1024) /* payload of one message */

/* This bit is set in the ID of a request that an application thread sends on its own connection
 * (net/calls.h). The reply starts with the same ID, and goes back on that connection. */
#define MYCO_DIRECT_CALL_ID_BIT (UINT64_C(1) << 62)

enum myco_down_reason {
    MYCO_DOWN_CLOSED,    /* unlinked locally, or closed cleanly by the peer */
    MYCO_DOWN_RESET,     /* The connection broke, and is being redialled. */
    MYCO_DOWN_REFUSED,   /* No process listens on the peer's port. */
    MYCO_DOWN_TIMEOUT,   /* The peer is unreachable, or was silent for too long. */
    MYCO_DOWN_FOREIGN,   /* The address belongs to another cluster or version. */
    MYCO_DOWN_DISPLACED, /* The address belongs to another node of this cluster. */
};

struct myco_transport_events {
    /* The connection is established. `generation` and `features` are from the peer's handshake. */
    void (*on_up)(uint64_t peer, uint64_t generation, struct myco_features features, void *data);
    /* The connection is lost or, if `was_up` is false, a connect attempt failed (may repeat). */
    void (*on_down)(uint64_t peer, bool was_up, enum myco_down_reason reason, void *data);
    /* A message has arrived. `payload` is valid only during the call. */
    void (*on_message)(uint64_t peer, uint8_t type, struct myco_slice payload, void *data);
    /* A lane on which a send failed with EFULL accepts messages again. */
    void (*on_drain)(uint64_t peer, enum myco_lane lane, void *data);
    /* A node for which link() was not called has tried to connect. To accept it, call link() now or
     * later, because it retries. May be NULL. */
    void (*on_unlinked_peer)(uint64_t peer, void *data);
    void *data;
};

struct myco_transport;
struct myco_transport_ops {
    /* Keeps a connection to `peer`, redialling with backoff. Call it again to change `addr`. */
    void (*link)(struct myco_transport *transport, uint64_t peer, const struct myco_addr *addr);
    /* Closes the connection cleanly, and drops its queued messages. */
    void (*unlink)(struct myco_transport *transport, uint64_t peer);
    bool (*is_up)(struct myco_transport *transport, uint64_t peer);
    /* Queues a message, and takes ownership of `payload` even on failure. Fails with ENOTCONN,
     * ETOOBIG, or EFULL if the lane is at its limit, in which case nothing is sent. */
    int (*send)(struct myco_transport *transport, uint64_t peer, enum myco_lane lane, uint8_t type,
        struct myco_buf *payload);
    /* Suspends the detection of silent peers for `ms`, because all nodes are in idle mode. A value
     * of 0 resumes it. May be NULL. */
    void (*idle_sleep)(struct myco_transport *transport, unsigned ms);
};
struct myco_transport {
    const struct myco_transport_ops *ops;
};
