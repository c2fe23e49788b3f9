/* The types of message between nodes, in one list, with the lane each travels on. The payload of
 * each is written and read by the folder that owns it, with base/buf.h. */
#ifndef MYCO_WIRE_MESSAGE_H
#define MYCO_WIRE_MESSAGE_H

#include "wire/feature.h"

/* X(symbol, number, lane, feature, owner) — numbers are for ever. It is sent only to peers that
 * announced the feature (wire/feature.h); NONE: all versions know it. */
#define MYCO_MESSAGES(X)                                                                           \
    X(RAFT, 1, CONTROL, NONE, "consensus: libraft's messages in our encoding")                     \
    X(PLEDGE, 2, CONTROL, NONE, "consensus: bootstrap pledges and the first configuration")        \
    X(SUBMIT, 3, CONTROL, NONE, "consensus: a command for the leader's log")                       \
    X(SUBMIT_REFUSED, 4, CONTROL, NONE, "consensus: not the leader, or full")                      \
    X(LEASE, 5, CONTROL, NONE, "consensus: renewals, rounds, grants")                              \
    X(LATENCY, 118, CONTROL, TIMING, "host: round-trip probes, with the state of the disk")        \
    X(RAFT_BULK, 6, BULK, NONE, "consensus: snapshots")                                            \
    X(TAIL, 10, CONTROL, TAIL, "consensus: what is committed, for nodes outside of the group")     \
    X(TAIL_BULK, 11, BULK, TAIL, "consensus: snapshots for them")                                  \
    X(HYPHA, 16, DATA, NONE, "store: appends and acknowledgements of hyphae")                      \
    X(HYPHA_BULK, 17, BULK, NONE, "store: snapshots of hyphae")                                    \
    X(FAREWELL, 18, DATA, ROLLING, "host: who leaves wants to be asked nothing more")              \
    X(REQUEST, 24, DATA, NONE, "host: get, put, del, count, scan for a primary")                   \
    X(RESPONSE, 25, DATA, NONE, "host: their answers")                                             \
    X(INTEREST, 32, CONTROL, NONE, "stream: subscriptions of a node")                              \
    X(PUBLISH, 33, DATA, NONE, "stream: one message")                                              \
    X(PUBLISH_FENCED, 34, DATA, TOPIC_FENCES, "stream: one message that shows an epoch")           \
    X(PUBLISH_HEADED, 35, DATA, HEADERS, "stream: one message with headers")                       \
    X(NO_RESPONDERS, 36, DATA, HEADERS, "stream: a request found nobody at a node")                \
    X(MARK, 37, DATA, CREDIT, "stream: what was published so far to one interest")                 \
    X(CREDIT, 38, CONTROL, CREDIT, "stream: how far it was taken, and how busy they are")          \
    X(TALLY, 90, DATA, TALLIES, "stream: how much was published before this connection")           \
    X(GOSSIP, 48, CONTROL, PUSH_PULL, "gossip: what else goes by UDP; whole lists of members")     \
    X(COPIES, 26, DATA, ACCEPT_LOSS, "host: which copies lie on a node, and how far they go")      \
    X(COMPARE, 114, DATA, COMPARE_REPLICAS, "host: where the logs of restarted shards end")        \
    X(PERSIST, 40, CONTROL, NONE, "object: what primaries uploaded, what the manifest holds")      \
    X(STORE, 122, CONTROL, STORE_IDENTITY, "object: proofs that two nodes share one store")        \
    X(RELAY, 56, CONTROL, RELAY, "route: a message of others, in the lane it came in")             \
    X(PUBLISH_ONCE, 74, DATA, TIMED, "stream: one message with an id")                             \
    X(HEARD, 75, DATA, TIMED, "stream: a message with an id was handed over")                      \
    X(TRACE, 106, DATA, TRACE, "host: the way of one operation, for who traces it")

enum myco_message {
#define X(symbol, number, lane, feature, owner) MYCO_MESSAGE_##symbol = number,
    MYCO_MESSAGES(X)
#undef X
};

#endif
