/* The types of messages between nodes, and the lane (priority level) of each. The component that
 * owns a message encodes and decodes its payload with base/buf.h. */
#pragma once

#include "wire/feature.h"

/* X(symbol, number, lane, feature, doc). Numbers never change. A message is sent only to peers that
 * announced its feature (wire/feature.h). All releases support NONE. */
#define MYCO_MESSAGES(X)                                                                           \
    X(RAFT, 1, CONTROL, NONE, "Carries Raft messages")                                             \
    X(BOOTSTRAP, 2, CONTROL, NONE,                                                                 \
        "Lets new nodes agree on forming a cluster, and on its first members")                     \
    X(SUBMIT, 3, CONTROL, NONE, "Asks the Raft leader to append a command to its log")             \
    X(SUBMIT_REFUSED, 4, CONTROL, NONE,                                                            \
        "Rejects a Raft command, because the receiver is not the leader or is overloaded")         \
    X(LEASE, 5, CONTROL, NONE, "Renews or grants a node's lease")                                  \
    X(LATENCY, 118, CONTROL, TIMING,                                                               \
        "Measures the round-trip time between nodes, and reports disk health")                     \
    X(RAFT_BULK, 6, BULK, NONE, "Carries a Raft snapshot")                                         \
    X(TAIL, 10, CONTROL, TAIL,                                                                     \
        "Sends committed Raft log entries to nodes outside the consensus group")                   \
    X(TAIL_BULK, 11, BULK, TAIL, "Carries a Raft snapshot to a node outside the consensus group")  \
    X(REPLICATION, 16, DATA, NONE, "Replicates a shard's writes, or acknowledges them")            \
    X(REPLICATION_BULK, 17, BULK, NONE, "Carries a snapshot of a shard")                           \
    X(FAREWELL, 18, DATA, ROLLING,                                                                 \
        "Asks peers to send no more requests, because this node is stopping")                      \
    X(REQUEST, 24, DATA, NONE, "Sends a key-value request to the shard's primary")                 \
    X(RESPONSE, 25, DATA, NONE, "Replies to a key-value request")                                  \
    X(RESPONSE_DROPPED, 30, CONTROL, RECEIPT_EXPIRY,                                               \
        "Reports that the reply to a request did not fit into the send queue")                     \
    X(RELEASE, 29, DATA, RECEIPT_EXPIRY, "Reports that a client has the results of its writes")    \
    X(INTEREST, 32, CONTROL, NONE, "Announces a node's subscriptions")                             \
    X(PUBLISH, 33, DATA, NONE, "Delivers a published message")                                     \
    X(PUBLISH_FENCED, 34, DATA, TOPIC_FENCES,                                                      \
        "Delivers a published message that has a fencing token")                                   \
    X(PUBLISH_HEADED, 35, DATA, HEADERS, "Delivers a published message that has headers")          \
    X(NO_RESPONDERS, 36, DATA, HEADERS, "Reports that a node has no subscriber for a request")     \
    X(MARK, 37, DATA, CREDIT,                                                                      \
        "Reports how many bytes were published to a subscription, for flow control")               \
    X(CREDIT, 38, CONTROL, CREDIT,                                                                 \
        "Reports the progress and load of subscribers to the publishing node")                     \
    X(TALLY, 90, DATA, TALLIES,                                                                    \
        "Reports how many messages were sent before a reconnection, so that losses are detected")  \
    X(GOSSIP, 48, CONTROL, PUSH_PULL, "Carries gossip datagrams and full member lists over TCP")   \
    X(COPIES, 26, DATA, ACCEPT_LOSS, "Lists the shard replicas on a node, with their log offsets") \
    X(COMPARE, 114, DATA, COMPARE_REPLICAS,                                                        \
        "Reports the last log offset of each shard after a restart, so that replicas can be "      \
        "compared")                                                                                \
    X(SHARD_LOAD, 125, DATA, POLICY_TRAITS,                                                        \
        "Reports the size and load of shards, and a node's free space, for their placement")       \
    X(SEGMENT, 27, BULK, LARGE_DATA, "Requests or carries a part of a stream's segment file")      \
    X(GROUP_TAKEOVER, 28, DATA, GROUP_TAKEOVER,                                                    \
        "Asks a node which messages its consumers are handling, or confirms its report")           \
    X(BACKUP, 40, CONTROL, NONE,                                                                   \
        "Reports completed backup uploads to the node that coordinates backups, or carries the "   \
        "contents of the backup manifest")                                                         \
    X(STORE, 122, CONTROL, STORE_IDENTITY, "Checks that two nodes use the same object store")      \
    X(RELAY, 56, CONTROL, RELAY,                                                                   \
        "Carries a message that a hub node relays between two other nodes")                        \
    X(PUBLISH_ONCE, 74, DATA, TIMED, "Delivers a published message that has a deduplication ID")   \
    X(PUBLISH_ACK, 75, DATA, TIMED,                                                                \
        "Confirms the delivery of a message that has a deduplication ID")                          \
    X(TRACE, 106, DATA, TRACE, "Reports the steps of a traced operation")

enum myco_message {
#define X(symbol, number, lane, feature, doc) MYCO_MESSAGE_##symbol = number,
    MYCO_MESSAGES(X)
#undef X
};
