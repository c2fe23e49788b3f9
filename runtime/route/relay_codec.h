/* The wire format of a RELAY message. The addressing is a trailer, so that neither the sender nor a
 * hub has to move a large payload:
 *
 *      payload …
 *      for each destination:  u64 to   u32 tag   u32 sequence        16 bytes
 *      trailer:  u64 from   u8 kind   u8 type   u8 lane   u8 hops   u16 count   u16 zero
 *
 * kind      What the payload is: a relayed message (DATA), or one of the control messages below.
 * type      The type of the relayed message, or else 0.
 * lane      The lane that it uses on every hop.
 * hops      How many more times it may be forwarded, which prevents loops.
 * tag       Identifies the session (session.c). `sequence` numbers the messages of each lane.
 *
 * The payloads of control messages:
 *      OPEN       u64 sender's session number, u64 receiver's (0: unknown), u64 generation,
 *                 u64 features, and their extension if the receiver can read it (session.c)
 *      ACK        for each lane, u64 units received so far (see flow_control.c)
 *      BREAK      u64 unreachable node, u32 tag, u8 reason (enum myco_route_drop_reason)
 *      TO_RELAY   u64 sender's number for the next session, u64 receiver's (0: unknown); sent on
 *                 the connection that is closing
 *      ECHO       u64 sender's time in ms, u64 0 (request) or 1 (reply); measures queueing delay
 *      TO_DIRECT  the two numbers of the open session (0: none); sent on a new connection */
#pragma once

#include "base/feature_set.h"

#define MYCO__RELAY_DESTS_MAX    1024 /* The most destinations of one relayed message. */
#define MYCO__RELAY_DEST_SIZE    16
#define MYCO__RELAY_TRAILER_SIZE 16
#define MYCO__RELAY_HOPS_MAX     5 /* 3 suffice, unless nodes disagree about the topology. */

enum myco__relay_kind {
    MYCO__RELAY_DATA = 1,
    MYCO__RELAY_OPEN,
    MYCO__RELAY_ACK,
    MYCO__RELAY_BREAK,
    MYCO__RELAY_TO_RELAY,
    MYCO__RELAY_ECHO,
    MYCO__RELAY_TO_DIRECT,
    MYCO__RELAY_KIND_COUNT
};

struct myco__relay_dest {
    uint64_t node_id;
    uint32_t tag, sequence;
};

struct myco__relay_message {
    uint64_t sender_id;
    uint8_t kind, type, lane, hops_left;
    uint16_t dest_count;
    struct myco_slice payload; /* Points into the decoded bytes. */
    const uint8_t *encoded_destinations;
};

/* Parses a RELAY message. Fails with EPROTO if it is malformed. */
int myco__relay_decode(struct myco__relay_message *relay, struct myco_slice bytes);
struct myco__relay_dest myco__relay_dest(const struct myco__relay_message *relay, uint16_t index);
/* These append to the payload in `buf`: first each destination, and then the trailer. */
void myco__relay_put_destination(struct myco_buf *buf, const struct myco__relay_dest *dest);
void myco__relay_put_trailer(
    struct myco_buf *buf, const struct myco__relay_message *relay, uint16_t count);

struct myco__session_open {
    /* The two `_number` fields together identify the session. */
    uint64_t sender_number, receiver_number, generation;
    struct myco_features features;
    bool omits_extension; /* Only the first word of `features` is in the message. */
};
void myco__session_open_write(struct myco_buf *buf, const struct myco__session_open *open);
/* Parses the payload of an OPEN message. Fails with EPROTO if it is malformed. */
int myco__session_open_read(struct myco__session_open *open, struct myco_slice payload);