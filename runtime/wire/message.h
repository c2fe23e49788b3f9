/* The types of message between nodes, in one list, with the lane each travels on. The payload of
 * each is written and read by the folder that owns it, with base/buf.h. */
#ifndef MYCO_WIRE_MESSAGE_H
#define MYCO_WIRE_MESSAGE_H

#include "wire/feature.h"

/* X(symbol, number, lane, feature, owner) — numbers are for ever. It is sent only to peers that
 * announced the feature (wire/feature.h); NONE: all versions know it. */
#define MYCO_MESSAGES(X)                                                                           \
    X(RAFT, 1, CONTROL, NONE, "consensus: Raft messages")                                          \
    X(PLEDGE, 2, CONTROL, NONE, "consensus: bootstrap pledges and the first configuration")        \
    X(SUBMIT, 3, CONTROL, NONE, "consensus: a command for the leader's log")                       \
    X(SUBMIT_REFUSED, 4, CONTROL, NONE, "consensus: command rejected (not the leader, or full)")   \
    X(LEASE, 5, CONTROL, NONE, "consensus: renewals, rounds, grants")                              \
    X(LATENCY, 118, CONTROL, TIMING, "host: round-trip probes, with the state of the disk")        \
    X(RAFT_BULK, 6, BULK, NONE, "consensus: snapshots")                                            \
    X(TAIL, 10, CONTROL, TAIL, "consensus: committed entries, for nodes outside the group")        \
    X(TAIL_BULK, 11, BULK, TAIL, "consensus: snapshots for them")                                  \
    X(HYPHA, 16, DATA, NONE, "store: appends and acknowledgements of hyphae")                      \
    X(HYPHA_BULK, 17, BULK, NONE, "store: snapshots of hyphae")                                    \
    X(FAREWELL, 18, DATA, ROLLING, "host: a leaving node asks for no further requests")            \
    X(REQUEST, 24, DATA, NONE, "host: a key-value request to a primary")                           \
    X(RESPONSE, 25, DATA, NONE, "host: their answers")                                             \
    X(INTEREST, 32, CONTROL, NONE, "stream: subscriptions of a node")                              \
    X(PUBLISH, 33, DATA, NONE, "stream: one message")                                              \
    X(PUBLISH_FENCED, 34, DATA, TOPIC_FENCES, "stream: one message with a fencing token")          \
    X(PUBLISH_HEADED, 35, DATA, HEADERS, "stream: one message with headers")                       \
    X(NO_RESPONDERS, 36, DATA, HEADERS, "stream: a request had no subscriber on a node")           \
    X(MARK, 37, DATA, CREDIT, "stream: amount published so far to one subscription")               \
    X(CREDIT, 38, CONTROL, CREDIT, "stream: the progress and load of subscribers")                 \
    X(TALLY, 90, DATA, TALLIES, "stream: amount published before this connection")                 \
    X(GOSSIP, 48, CONTROL, PUSH_PULL, "gossip: datagrams over TCP, and full member lists")         \
    X(COPIES, 26, DATA, ACCEPT_LOSS, "host: the replicas on a node, and their offsets")            \
    X(COMPARE, 114, DATA, COMPARE_REPLICAS, "host: the last log offsets of restarted shards")      \
    X(PERSIST, 40, CONTROL, NONE, "object: upload reports, and the manifest's contents")           \
    X(STORE, 122, CONTROL, STORE_IDENTITY, "object: proofs that two nodes share one store")        \
    X(RELAY, 56, CONTROL, RELAY, "route: a message relayed for other nodes")                       \
    X(PUBLISH_ONCE, 74, DATA, TIMED, "stream: one message with an id")                             \
    X(HEARD, 75, DATA, TIMED, "stream: confirms delivery of a message with an ID")                 \
    X(TRACE, 106, DATA, TRACE, "host: the steps of one traced operation")

enum myco_message {
#define X(symbol, number, lane, feature, owner) MYCO_MESSAGE_##symbol = number,
    MYCO_MESSAGES(X)
#undef X
};

#endif
