/* The commands that modules/redis runs on the client's own node. See command_table.h for the
 * meaning of the columns. */
#ifndef MYCO_CORE_REDIS_COMMAND_TABLE_TALK_H
#define MYCO_CORE_REDIS_COMMAND_TABLE_TALK_H

#define REDIS_FIRST_TALK REDIS_DO_acl /* the first entry of REDIS_TALK */

/* The node that the client is connected to answers these. */
#define REDIS_TALK(X)                                                                              \
    X(acl, -2, 0, 0, 0, 0, server, "Reports the current user and access control information")      \
    X(asking, 1, REDIS_FAST, 0, 0, 0, cluster,                                                     \
        "Accepted for compatibility with Redis Cluster clients; it has no effect")                 \
    X(auth, -2, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection, "Authenticates the connection")     \
    X(client, -2, 0, 0, 0, 0, connection, "Names, lists or closes client connections")             \
    X(cluster, -2, 0, 0, 0, 0, cluster, "Reports which nodes serve which hash slots")              \
    X(command, -1, 0, 0, 0, 0, server, "Describes the supported commands")                         \
    X(config, -2, 0, 0, 0, 0, server, "Returns the configuration, or sets keyspace notifications") \
    X(discard, 1, REDIS_FAST, 0, 0, 0, transactions, "Discards the commands queued since MULTI")   \
    X(exec, 1, 0, 0, 0, 0, transactions, "Atomically runs the commands queued since MULTI")        \
    X(flushall, -1, REDIS_WRITE | REDIS_ALONE, 0, 0, 0, server,                                    \
        "Deletes all keys of all databases")                                                       \
    X(hello, -1, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection,                                    \
        "Selects the protocol version and returns server details")                                 \
    X(info, -1, 0, 0, 0, 0, server, "Returns server information and statistics")                   \
    X(module, -2, 0, 0, 0, 0, server,                                                              \
        "Returns an empty list, because Redis modules are not supported")                          \
    X(multi, 1, REDIS_FAST, 0, 0, 0, transactions, "Begins a transaction")                         \
    X(psubscribe, -2, REDIS_LISTENS, 0, 0, 0, pubsub,                                              \
        "Subscribes to channels that match patterns")                                              \
    X(pubsub, -2, REDIS_LISTENS, 0, 0, 0, pubsub, "Reports the subscriptions on this node")        \
    X(punsubscribe, -1, 0, 0, 0, 0, pubsub, "Unsubscribes from patterns")                          \
    X(quit, -1, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection, "Closes the connection")            \
    X(readonly, 1, REDIS_FAST, 0, 0, 0, cluster,                                                   \
        "Accepted for compatibility; reads always go to the primary")                              \
    X(readwrite, 1, REDIS_FAST, 0, 0, 0, cluster,                                                  \
        "Accepted for compatibility; reads always go to the primary")                              \
    X(reset, 1, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection,                                     \
        "Resets the state of the connection")                                                      \
    X(select, 2, REDIS_FAST, 0, 0, 0, connection, "Selects the database")                          \
    X(ssubscribe, -2, REDIS_LISTENS, 1, -1, 1, pubsub, "Subscribes to shard channels")             \
    X(subscribe, -2, REDIS_LISTENS, 0, 0, 0, pubsub, "Subscribes to channels")                     \
    X(sunsubscribe, -1, 0, 1, -1, 1, pubsub, "Unsubscribes from shard channels")                   \
    X(unsubscribe, -1, 0, 0, 0, 0, pubsub, "Unsubscribes from channels")                           \
    X(wait, 3, 0, 0, 0, 0, generic,                                                                \
        "Returns the number of replicas that have received the acknowledged writes")               \
    X(watch, -2, REDIS_FAST, 1, -1, 1, transactions,                                               \
        "Aborts the next transaction if any of the given keys changes")

#endif
