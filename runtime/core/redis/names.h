/* Redis' commands by name: how many arguments each takes, where its keys stand, and who answers it.
 * For primaries, which run commands, and for modules/redis, which speaks with clients.
 *
 * To add one: a line here, and its function in the file of its family (strings.c, keys.c, …), as
 * redis_NAME(). What it may use is in run.h. */
#ifndef MYCO_CORE_REDIS_NAMES_H
#define MYCO_CORE_REDIS_NAMES_H

#include "core/redis/names_scripts.h"
#include "core/redis/names_types.h"
#include "mycorrizal.h"

enum redis_flag {
    REDIS_READ = 1,    /* what is committed is its answer */
    REDIS_WRITE = 2,   /* may write */
    REDIS_FAST = 4,    /* takes as long for many keys in the database as for few */
    REDIS_GROWS = 8,   /* refused first when there is no memory */
    REDIS_HIDDEN = 16, /* from node to node: clients have no such command */
    REDIS_ALONE = 32,  /* takes many runs, one after the other: not in a transaction */
    REDIS_EARLY = 64,  /* also before a client has said who it is */
    REDIS_WAITS = 128, /* when its reply is none, the node of the client may ask again: waits.c */
    REDIS_NO_SCRIPT = 256, /* scripts can't call it */
    REDIS_HERE = 512,   /* outside of transactions and scripts the node of the client answers it */
    REDIS_WHOLE = 1024, /* goes over the keys that are committed: it begins a run of its own */
    REDIS_TELLS = 2048, /* takes the right to publish */
    REDIS_LISTENS = 4096, /* … to subscribe */
};

/* X(name, arity, flags, first, last, step, family, "what it does")
 *
 * arity: with the name; negative: at least so many. first, last, step: where keys stand; last -1:
 * to the end. */

/* The primary of the database runs these. */
#define REDIS_COMMANDS(X)                                                                          \
    X(append, 3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                          \
        "Appends a string to the value of a key")                                                  \
    X(decr, 2, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                            \
        "Takes one from a whole number")                                                           \
    X(decrby, 3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                          \
        "Takes a number from a whole number")                                                      \
    X(get, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, string, "Returns the value of a key")              \
    X(getdel, 2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, string,                                        \
        "Returns the value of a key, and deletes it")                                              \
    X(getex, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, string,                                        \
        "Returns the value of a key, and sets when it expires")                                    \
    X(getrange, 4, REDIS_READ, 1, 1, 1, string, "Returns a part of a value")                       \
    X(getset, 3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                          \
        "Returns the former value of a key, and sets another")                                     \
    X(incr, 2, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                            \
        "Adds one to a whole number")                                                              \
    X(incrby, 3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                          \
        "Adds a number to a whole number")                                                         \
    X(incrbyfloat, 3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                     \
        "Adds to a number that may have a fraction")                                               \
    X(mget, -2, REDIS_READ | REDIS_FAST, 1, -1, 1, string, "Returns the values of several keys")   \
    X(mset, -3, REDIS_WRITE | REDIS_GROWS, 1, -1, 2, string, "Sets several keys at once")          \
    X(msetnx, -3, REDIS_WRITE | REDIS_GROWS, 1, -1, 2, string,                                     \
        "Sets several keys at once, if none of them is there")                                     \
    X(psetex, 4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, string,                                       \
        "Sets a key that expires after so many milliseconds")                                      \
    X(set, -3, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, string, "Sets the value of a key")              \
    X(setex, 4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, string,                                        \
        "Sets a key that expires after so many seconds")                                           \
    X(setnx, 3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, string,                           \
        "Sets a key if it is not there")                                                           \
    X(setrange, 4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, string,                                     \
        "Writes over a part of a value, from an offset on")                                        \
    X(strlen, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, string, "Returns how long a value is")          \
    X(substr, 4, REDIS_READ, 1, 1, 1, string, "Returns a part of a value")                         \
    X(copy, -3, REDIS_WRITE | REDIS_GROWS, 1, 2, 1, generic,                                       \
        "Copies the value of a key to another")                                                    \
    X(dbsize, 1, REDIS_READ | REDIS_FAST | REDIS_WHOLE, 0, 0, 0, server,                           \
        "Returns how many keys there are")                                                         \
    X(del, -2, REDIS_WRITE, 1, -1, 1, generic, "Deletes keys")                                     \
    X(exists, -2, REDIS_READ | REDIS_FAST, 1, -1, 1, generic,                                      \
        "Returns how many of these keys are there")                                                \
    X(expire, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                      \
        "Sets in how many seconds a key expires")                                                  \
    X(expireat, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                    \
        "Sets at which Unix time a key expires")                                                   \
    X(expiretime, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                    \
        "Returns the Unix time at which a key expires")                                            \
    X(object, -2, REDIS_READ, 2, 2, 1, generic, "Tells how a value is kept")                       \
    X(persist, 2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic, "Has a key never expire")            \
    X(pexpire, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                     \
        "Sets in how many milliseconds a key expires")                                             \
    X(pexpireat, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                   \
        "Sets at which Unix time in milliseconds a key expires")                                   \
    X(pexpiretime, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                   \
        "Returns the Unix time in milliseconds at which a key expires")                            \
    X(pttl, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                          \
        "Returns in how many milliseconds a key expires")                                          \
    X(randomkey, 1, REDIS_READ | REDIS_WHOLE, 0, 0, 0, generic, "Returns any key")                 \
    X(rename, 3, REDIS_WRITE, 1, 2, 1, generic, "Gives a key another name")                        \
    X(renamenx, 3, REDIS_WRITE | REDIS_FAST, 1, 2, 1, generic,                                     \
        "Gives a key another name, if nothing has that")                                           \
    X(scan, -2, REDIS_READ | REDIS_WHOLE, 0, 0, 0, generic,                                        \
        "Returns some of the keys, and where to go on")                                            \
    X(touch, -2, REDIS_READ | REDIS_FAST, 1, -1, 1, generic,                                       \
        "Returns how many of these keys are there, and has them count as used")                    \
    X(ttl, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                           \
        "Returns in how many seconds a key expires")                                               \
    X(type, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic, "Returns what kind of value a key has")  \
    X(unlink, -2, REDIS_WRITE | REDIS_FAST, 1, -1, 1, generic, "Deletes keys")                     \
    /* clear CURSOR: deletes some keys; where to go on */                                          \
    X(clear, 2, REDIS_WRITE | REDIS_HIDDEN, 0, 0, 0, server, "")                                   \
    /* versions KEY …: of each key its version, 0 when it is absent */                           \
    X(versions, -2, REDIS_READ | REDIS_HIDDEN, 1, -1, 1, transactions, "")                         \
    /* unchanged KEY VERSION …: else the whole transaction is refused */                         \
    X(unchanged, -3, REDIS_READ | REDIS_HIDDEN, 1, -1, 2, transactions, "")

/* Likewise: each is a command that does not wait, whose reply may be none. */
#define REDIS_WAITING(X)                                                                           \
    X(blmove, 6, REDIS_WRITE | REDIS_GROWS | REDIS_WAITS, 1, 2, 1, list,                           \
        "LMOVE, once there is something")                                                          \
    X(blpop, -3, REDIS_WRITE | REDIS_WAITS, 1, -2, 1, list,                                        \
        "LPOP of the first list that has something, once one has")                                 \
    X(blmpop, -5, REDIS_WRITE | REDIS_WAITS, 0, 0, 0, list, "LMPOP, once there is something")      \
    X(brpop, -3, REDIS_WRITE | REDIS_WAITS, 1, -2, 1, list,                                        \
        "RPOP of the first list that has something, once one has")                                 \
    X(brpoplpush, 4, REDIS_WRITE | REDIS_GROWS | REDIS_WAITS, 1, 2, 1, list,                       \
        "RPOPLPUSH, once there is something")                                                      \
    X(bzmpop, -5, REDIS_WRITE | REDIS_WAITS, 0, 0, 0, sorted_set,                                  \
        "ZMPOP, once there is something")                                                          \
    X(bzpopmax, -3, REDIS_WRITE | REDIS_FAST | REDIS_WAITS, 1, -2, 1, sorted_set,                  \
        "ZPOPMAX of the first sorted set that has something, once one has")                        \
    X(bzpopmin, -3, REDIS_WRITE | REDIS_FAST | REDIS_WAITS, 1, -2, 1, sorted_set,                  \
        "ZPOPMIN of the first sorted set that has something, once one has")

/* Likewise, but only in transactions and scripts. */
#define REDIS_INSIDE(X)                                                                            \
    X(echo, 2, REDIS_HERE | REDIS_FAST, 0, 0, 0, connection, "Returns what was given")             \
    X(flushdb, -1, REDIS_HERE | REDIS_WRITE, 0, 0, 0, server, "Deletes all keys of this database") \
    X(keys, 2, REDIS_HERE | REDIS_READ, 0, 0, 0, generic, "Returns all keys that fit a pattern")   \
    X(ping, -1, REDIS_HERE | REDIS_FAST, 0, 0, 0, connection, "Returns PONG, or what was given")   \
    X(publish, 3, REDIS_HERE | REDIS_FAST | REDIS_TELLS, 0, 0, 0, pubsub,                          \
        "Sends a message to who listens to a channel")                                             \
    X(spublish, 3, REDIS_HERE | REDIS_FAST | REDIS_TELLS, 1, 1, 1, pubsub,                         \
        "Sends a message to who listens to a channel of a shard")                                  \
    X(time, 1, REDIS_HERE | REDIS_FAST, 0, 0, 0, server, "Returns the time")                       \
    X(unwatch, 1, REDIS_HERE | REDIS_FAST | REDIS_NO_SCRIPT, 0, 0, 0, transactions,                \
        "Forgets what is watched")

#define REDIS_AT_PRIMARY(X)                                                                        \
    REDIS_COMMANDS(X) REDIS_CONTAINERS(X) REDIS_WAITING(X) REDIS_INSIDE(X) REDIS_SCRIPTS(X)

/* The node that the client is connected to answers these. */
#define REDIS_TALK(X)                                                                              \
    X(acl, -2, 0, 0, 0, 0, server, "Tells who the user of this connection is, and what there is")  \
    X(asking, 1, REDIS_FAST, 0, 0, 0, cluster, "Does nothing: no slot is half moved")              \
    X(auth, -2, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection, "Says who the client is")           \
    X(client, -2, 0, 0, 0, 0, connection, "Names this connection, and lists or ends others")       \
    X(cluster, -2, 0, 0, 0, 0, cluster, "Tells which node has which slots")                        \
    X(command, -1, 0, 0, 0, 0, server, "Describes the commands that there are")                    \
    X(config, -2, 0, 0, 0, 0, server,                                                              \
        "Returns what is configured, and says which events are told")                              \
    X(discard, 1, REDIS_FAST, 0, 0, 0, transactions, "Forgets what was queued since MULTI")        \
    X(exec, 1, 0, 0, 0, 0, transactions, "Runs what was queued since MULTI, all at once")          \
    X(flushall, -1, REDIS_WRITE | REDIS_ALONE, 0, 0, 0, server,                                    \
        "Deletes all keys of all databases")                                                       \
    X(hello, -1, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection,                                    \
        "Chooses the version of the protocol, and tells what this server is")                      \
    X(info, -1, 0, 0, 0, 0, server, "Returns facts about the server")                              \
    X(module, -2, 0, 0, 0, 0, server, "Returns no modules: there are none of Redis'")              \
    X(multi, 1, REDIS_FAST, 0, 0, 0, transactions, "Begins a transaction")                         \
    X(psubscribe, -2, REDIS_LISTENS, 0, 0, 0, pubsub, "Listens to channels that fit patterns")     \
    X(pubsub, -2, REDIS_LISTENS, 0, 0, 0, pubsub, "Tells who listens to what at this node")        \
    X(punsubscribe, -1, 0, 0, 0, 0, pubsub, "Listens to patterns no more")                         \
    X(quit, -1, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection, "Ends the connection")              \
    X(readonly, 1, REDIS_FAST, 0, 0, 0, cluster, "Does nothing: primaries answer")                 \
    X(readwrite, 1, REDIS_FAST, 0, 0, 0, cluster, "Does nothing: primaries answer")                \
    X(reset, 1, REDIS_FAST | REDIS_EARLY, 0, 0, 0, connection,                                     \
        "Has the connection be as it was at first")                                                \
    X(select, 2, REDIS_FAST, 0, 0, 0, connection, "Chooses the database")                          \
    X(ssubscribe, -2, REDIS_LISTENS, 1, -1, 1, pubsub, "Listens to channels of a shard")           \
    X(subscribe, -2, REDIS_LISTENS, 0, 0, 0, pubsub, "Listens to channels")                        \
    X(sunsubscribe, -1, 0, 1, -1, 1, pubsub, "Listens to channels of a shard no more")             \
    X(unsubscribe, -1, 0, 0, 0, 0, pubsub, "Listens to channels no more")                          \
    X(wait, 3, 0, 0, 0, 0, generic, "Returns how many copies have what was acknowledged")          \
    X(watch, -2, REDIS_FAST, 1, -1, 1, transactions,                                               \
        "Has the next transaction be refused if one of these keys changes before")

enum redis_command {
#define X(name, arity, flags, first, last, step, family, doc) REDIS_DO_##name,
    REDIS_AT_PRIMARY(X) REDIS_TALK(X) REDIS_SCRIPT_TALK(X)
#undef X
        REDIS_COMMAND_COUNT
};
#define REDIS_FIRST_TALK REDIS_DO_acl

struct redis_name {
    const char *name;
    int arity;
    unsigned flags;
    int first, last, step;
    const char *family, *doc;
};

extern const struct redis_name redis_names[REDIS_COMMAND_COUNT];

/* Upper and lower case are the same. REDIS_COMMAND_COUNT: there is none of that name. */
enum redis_command redis_find_command(struct myco_slice name);
/* The same, and faster when it is the former one again, as in most pipelines. */
enum redis_command redis_find_again(struct myco_slice name, enum redis_command former);
bool redis_arity_fits(enum redis_command command, size_t count);

/* Which arguments are keys: `count` of them, from `first` on; and `also`, unless that is 0. */
struct redis_keys {
    uint32_t first, count, step, also;
};
/* Of a command whose arity fits. Where its arguments make no sense there are none. */
struct redis_keys redis_keys_of(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count);
bool redis_keys_move(enum redis_command command); /* the table alone does not say where they are */
static inline uint32_t redis_keys_count(struct redis_keys keys)
{
    return keys.count + (keys.also != 0);
}
/* The argument that is the key of that number, from 0 on. */
static inline uint32_t redis_keys_at(struct redis_keys keys, uint32_t number)
{
    return number < keys.count ? keys.first + number * keys.step : keys.also;
}

/* How long a command that waits may do so: "0.5", in seconds. NULL, or the error for its client. */
const char *redis_read_patience(struct myco_slice seconds, uint64_t *ms);

/* "SET", "set", "Set": the word, in lower case, is this. */
bool redis_is_word(struct myco_slice given, const char *word);

#endif
