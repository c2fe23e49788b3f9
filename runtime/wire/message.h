/* The types of message between nodes, in one list, with the lane each travels on. The payload of
 * each is written and read by the folder that owns it, with base/buf.h. */
#ifndef MYCO_WIRE_MESSAGE_H
#define MYCO_WIRE_MESSAGE_H

#include "wire/feature.h"

/* X(symbol, number, lane, feature, owner) — numbers are for ever. It is sent only to peers that
 * announced the feature (wire/feature.h); NONE: all versions know it. */
#define MYCO_MESSAGES(X)                                                                           \
    X(RAFT, 1, CONTROL, NONE, "consensus: Raft messages")                                          \
    X(PLEDGE, 2, CONTROL, NONE,                                                                    \
        "consensus: agreement on forming a new cluster, and its first configuration")              \
    X(SUBMIT, 3, CONTROL, NONE, "consensus: a command for the leader's log")                       \
    X(SUBMIT_REFUSED, 4, CONTROL, NONE, "consensus: command rejected (not the leader, or full)")   \
    X(LEASE, 5, CONTROL, NONE, "consensus: renewals, rounds, grants")                              \
    X(LATENCY, 118, CONTROL, TIMING,                                                               \
        "host: probes that measure the round-trip time and report disk health")                    \
    X(RAFT_BULK, 6, BULK, NONE, "consensus: snapshots")                                            \
    X(TAIL, 10, CONTROL, TAIL, "consensus: committed entries, for nodes outside the group")        \
    X(TAIL_BULK, 11, BULK, TAIL, "consensus: snapshots for them")                                  \
    X(HYPHA, 16, DATA, NONE, "store: replication of shard records, and acknowledgements")          \
    X(HYPHA_BULK, 17, BULK, NONE, "store: snapshots of hyphae")                                    \
    X(FAREWELL, 18, DATA, ROLLING,                                                                 \
        "host: a node that is stopping asks peers to send no more requests")                       \
    X(REQUEST, 24, DATA, NONE, "host: a key-value request to a primary")                           \
    X(RESPONSE, 25, DATA, NONE, "host: their answers")                                             \
    X(INTEREST, 32, CONTROL, NONE, "stream: subscriptions of a node")                              \
    X(PUBLISH, 33, DATA, NONE, "stream: one message")                                              \
    X(PUBLISH_FENCED, 34, DATA, TOPIC_FENCES, "stream: one message with a fencing token")          \
    X(PUBLISH_HEADED, 35, DATA, HEADERS, "stream: one message with headers")                       \
    X(NO_RESPONDERS, 36, DATA, HEADERS,                                                            \
        "stream: reports that a node has no subscriber for a request")                             \
    X(MARK, 37, DATA, CREDIT,                                                                      \
        "stream: bytes published to a subscription so far, for flow control")                      \
    X(CREDIT, 38, CONTROL, CREDIT, "stream: the progress and load of subscribers")                 \
    X(TALLY, 90, DATA, TALLIES,                                                                    \
        "stream: messages published before a reconnection, to detect loss")                        \
    X(GOSSIP, 48, CONTROL, PUSH_PULL, "gossip: datagrams over TCP, and full member lists")         \
    X(COPIES, 26, DATA, ACCEPT_LOSS,                                                               \
        "host: lists the shard replicas on a node, with their log offsets")                        \
    X(COMPARE, 114, DATA, COMPARE_REPLICAS, "host: the last log offsets of restarted shards")      \
    X(SHARD_LOAD, 125, DATA, POLICY_TRAITS,                                                        \
        "host: the size and load of shards, for the placement policy")                             \
    X(PERSIST, 40, CONTROL, NONE,                                                                  \
        "object: reports of uploads, and the contents of the backup manifest")                     \
    X(STORE, 122, CONTROL, STORE_IDENTITY,                                                         \
        "object: checks that two nodes use the same object store")                                 \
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
