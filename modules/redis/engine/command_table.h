/* The table of Redis commands: their arity, flags and key positions, and where they run. Both the
 * engine on the primary and the listener use it.
 *
 * To add a command, add a line here, and write redis_do_NAME() in the file of its family, such as
 * strings.c. run.h declares what a command may use. */
#pragma once

#include "mycorrizal.h"
#include "redis/engine/command_table_scripts.h"
#include "redis/engine/command_table_server.h"
#include "redis/engine/command_table_types.h"

enum redis_command_flag {
    REDIS_READ = 1,         /* only reads committed data */
    REDIS_WRITE = 2,        /* may write */
    REDIS_FAST = 4,         /* Its cost does not depend on the number of keys. */
    REDIS_DENYOOM = 8,      /* may use more memory; shown by COMMAND INFO */
    REDIS_HIDDEN = 16,      /* internal, between nodes; unknown to clients */
    REDIS_MULTI_STEP = 32,  /* takes many requests, so it cannot be atomic */
    REDIS_NO_AUTH = 64,     /* allowed before authentication */
    REDIS_BLOCKS = 128,     /* retried after an empty reply (blocking_commands.c) */
    REDIS_NO_SCRIPT = 256,  /* not allowed in scripts */
    REDIS_LOCAL = 512,      /* runs on the client's node, except in transactions and scripts */
    REDIS_ALL_KEYS = 1024,  /* reads all keys, so earlier writes must be committed first */
    REDIS_PUBLISH = 2048,   /* needs the permission to publish */
    REDIS_SUBSCRIBE = 4096, /* needs the permission to subscribe */
};

/* X(name, arity, flags, first, last, step, family, description). The arity includes the name, and
 * is a minimum if negative. first, last and step locate the keys (negative: from the end). */

/* String and generic commands, which the database's primary runs. */
#define REDIS_BASIC_COMMANDS(X)                                                                    \
    X(append, 3, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                        \
        "Appends a string to the value of a key")                                                  \
    X(decr, 2, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                          \
        "Decrements an integer by one")                                                            \
    X(decrby, 3, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                        \
        "Decrements an integer by a given amount")                                                 \
    X(get, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, string, "Returns the value of a key")              \
    X(getdel, 2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, string,                                        \
        "Returns the value of a key, and deletes it")                                              \
    X(getex, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, string,                                        \
        "Returns the value of a key, and sets when it expires")                                    \
    X(getrange, 4, REDIS_READ, 1, 1, 1, string, "Returns a part of a value")                       \
    X(getset, 3, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                        \
        "Sets a key and returns its previous value")                                               \
    X(incr, 2, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                          \
        "Increments an integer by one")                                                            \
    X(incrby, 3, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                        \
        "Increments an integer by a given amount")                                                 \
    X(incrbyfloat, 3, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                   \
        "Increments a floating-point number by a given amount")                                    \
    X(mget, -2, REDIS_READ | REDIS_FAST, 1, -1, 1, string, "Returns the values of several keys")   \
    X(mset, -3, REDIS_WRITE | REDIS_DENYOOM, 1, -1, 2, string, "Sets several keys atomically")     \
    X(msetnx, -3, REDIS_WRITE | REDIS_DENYOOM, 1, -1, 2, string,                                   \
        "Sets several keys atomically if none of them exists")                                     \
    X(psetex, 4, REDIS_WRITE | REDIS_DENYOOM, 1, 1, 1, string,                                     \
        "Sets a key with a TTL in milliseconds")                                                   \
    X(set, -3, REDIS_WRITE | REDIS_DENYOOM, 1, 1, 1, string, "Sets the value of a key")            \
    X(setex, 4, REDIS_WRITE | REDIS_DENYOOM, 1, 1, 1, string, "Sets a key with a TTL in seconds")  \
    X(setnx, 3, REDIS_WRITE | REDIS_FAST | REDIS_DENYOOM, 1, 1, 1, string,                         \
        "Sets a key if it does not exist")                                                         \
    X(setrange, 4, REDIS_WRITE | REDIS_DENYOOM, 1, 1, 1, string,                                   \
        "Overwrites part of a value, starting at an offset")                                       \
    X(strlen, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, string, "Returns the length of a value")        \
    X(substr, 4, REDIS_READ, 1, 1, 1, string, "Returns a part of a value")                         \
    X(copy, -3, REDIS_WRITE | REDIS_DENYOOM, 1, 2, 1, generic,                                     \
        "Copies the value of a key to another key")                                                \
    X(dbsize, 1, REDIS_READ | REDIS_FAST | REDIS_ALL_KEYS, 0, 0, 0, server,                        \
        "Returns the number of keys")                                                              \
    X(del, -2, REDIS_WRITE, 1, -1, 1, generic, "Deletes keys")                                     \
    X(dump, 2, REDIS_READ, 1, 1, 1, generic, "Returns the serialized value of a key")              \
    X(exists, -2, REDIS_READ | REDIS_FAST, 1, -1, 1, generic,                                      \
        "Returns how many of the given keys exist")                                                \
    X(expire, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic, "Sets the TTL of a key in seconds")  \
    X(expireat, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                    \
        "Sets the expiry of a key as a Unix time")                                                 \
    X(expiretime, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                    \
        "Returns the Unix time at which a key expires")                                            \
    X(object, -2, REDIS_READ, 2, 2, 1, generic, "Returns internal details of a value")             \
    X(persist, 2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic, "Removes the TTL of a key")          \
    X(pexpire, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                     \
        "Sets the TTL of a key in milliseconds")                                                   \
    X(pexpireat, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, generic,                                   \
        "Sets the expiry of a key as a Unix time in milliseconds")                                 \
    X(pexpiretime, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                   \
        "Returns the Unix time in milliseconds at which a key expires")                            \
    X(pttl, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic,                                          \
        "Returns the TTL of a key in milliseconds")                                                \
    X(randomkey, 1, REDIS_READ | REDIS_ALL_KEYS, 0, 0, 0, generic, "Returns a random key")         \
    X(rename, 3, REDIS_WRITE, 1, 2, 1, generic, "Renames a key")                                   \
    X(renamenx, 3, REDIS_WRITE | REDIS_FAST, 1, 2, 1, generic,                                     \
        "Renames a key if the new name does not exist")                                            \
    X(restore, -4, REDIS_WRITE | REDIS_DENYOOM, 1, 1, 1, generic,                                  \
        "Creates a key from a serialized value")                                                   \
    X(scan, -2, REDIS_READ | REDIS_ALL_KEYS, 0, 0, 0, generic,                                     \
        "Iterates over the keys with a cursor")                                                    \
    X(touch, -2, REDIS_READ | REDIS_FAST, 1, -1, 1, generic,                                       \
        "Updates the access time of keys, and returns how many exist")                             \
    X(ttl, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic, "Returns the TTL of a key in seconds")    \
    X(type, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, generic, "Returns the type of a key's value")     \
    X(unlink, -2, REDIS_WRITE | REDIS_FAST, 1, -1, 1, generic, "Deletes keys")                     \
    /* clear CURSOR: deletes some keys, and returns the next cursor */                             \
    X(clear, 2, REDIS_WRITE | REDIS_HIDDEN, 0, 0, 0, server, "")                                   \
    /* For pulse export and pulse import: see snapshot.c, dump.c and restore.c. */                 \
    X(snapshot, -3, REDIS_READ | REDIS_HIDDEN, 0, 0, 0, server, "")                                \
    X(dumprecord, 2, REDIS_READ | REDIS_HIDDEN, 1, 1, 1, generic, "")                              \
    X(restorepart, 6, REDIS_WRITE | REDIS_DENYOOM | REDIS_HIDDEN, 1, 1, 1, generic, "")            \
    /* versions KEY …: returns each key's version, or 0 if it is absent */                       \
    X(versions, -2, REDIS_READ | REDIS_HIDDEN, 1, -1, 1, transactions, "")                         \
    /* unchanged KEY VERSION …: aborts the transaction if a version differs */                   \
    X(unchanged, -3, REDIS_READ | REDIS_HIDDEN, 1, -1, 2, transactions, "")

/* Blocking commands. The primary runs them without waiting, and may return an empty reply. */
#define REDIS_BLOCKING_COMMANDS(X)                                                                 \
    X(blmove, 6, REDIS_WRITE | REDIS_DENYOOM | REDIS_BLOCKS, 1, 2, 1, list,                        \
        "Blocking variant of LMOVE")                                                               \
    X(blpop, -3, REDIS_WRITE | REDIS_BLOCKS, 1, -2, 1, list,                                       \
        "Blocking variant of LPOP, for the first non-empty list")                                  \
    X(blmpop, -5, REDIS_WRITE | REDIS_BLOCKS, 0, 0, 0, list, "Blocking variant of LMPOP")          \
    X(brpop, -3, REDIS_WRITE | REDIS_BLOCKS, 1, -2, 1, list,                                       \
        "Blocking variant of RPOP, for the first non-empty list")                                  \
    X(brpoplpush, 4, REDIS_WRITE | REDIS_DENYOOM | REDIS_BLOCKS, 1, 2, 1, list,                    \
        "Blocking variant of RPOPLPUSH")                                                           \
    X(bzmpop, -5, REDIS_WRITE | REDIS_BLOCKS, 0, 0, 0, sorted_set, "Blocking variant of ZMPOP")    \
    X(bzpopmax, -3, REDIS_WRITE | REDIS_FAST | REDIS_BLOCKS, 1, -2, 1, sorted_set,                 \
        "Blocking variant of ZPOPMAX, for the first non-empty sorted set")                         \
    X(bzpopmin, -3, REDIS_WRITE | REDIS_FAST | REDIS_BLOCKS, 1, -2, 1, sorted_set,                 \
        "Blocking variant of ZPOPMIN, for the first non-empty sorted set")

/* Commands that the primary runs only within transactions and scripts. */
#define REDIS_NESTED_COMMANDS(X)                                                                   \
    X(echo, 2, REDIS_LOCAL | REDIS_FAST, 0, 0, 0, connection, "Returns its argument")              \
    X(flushdb, -1, REDIS_LOCAL | REDIS_WRITE, 0, 0, 0, server,                                     \
        "Deletes all keys of this database")                                                       \
    X(keys, 2, REDIS_LOCAL | REDIS_READ, 0, 0, 0, generic,                                         \
        "Returns all keys that match a pattern")                                                   \
    X(ping, -1, REDIS_LOCAL | REDIS_FAST, 0, 0, 0, connection, "Returns PONG, or its argument")    \
    X(publish, 3, REDIS_LOCAL | REDIS_FAST | REDIS_PUBLISH, 0, 0, 0, pubsub,                       \
        "Publishes a message to a channel")                                                        \
    X(spublish, 3, REDIS_LOCAL | REDIS_FAST | REDIS_PUBLISH, 1, 1, 1, pubsub,                      \
        "Publishes a message to a shard channel")                                                  \
    X(time, 1, REDIS_LOCAL | REDIS_FAST, 0, 0, 0, server, "Returns the server's time")             \
    X(unwatch, 1, REDIS_LOCAL | REDIS_FAST | REDIS_NO_SCRIPT, 0, 0, 0, transactions,               \
        "Stops watching all keys")

#define REDIS_PRIMARY_COMMANDS(X)                                                                  \
    REDIS_BASIC_COMMANDS(X)                                                                        \
    REDIS_TYPE_COMMANDS(X)                                                                         \
    REDIS_BLOCKING_COMMANDS(X)                                                                     \
    REDIS_NESTED_COMMANDS(X) REDIS_SCRIPT_COMMANDS(X) REDIS_SERVER_COMMANDS(X)

enum redis_command {
#define X(name, arity, flags, first, last, step, family, doc) REDIS_DO_##name,
    REDIS_PRIMARY_COMMANDS(X) REDIS_LOCAL_COMMANDS(X) REDIS_LOCAL_SCRIPT_COMMANDS(X)
#undef X
        REDIS_COMMAND_COUNT
};

struct redis_command_spec {
    const char *name;
    int arity;
    unsigned flags;
    int first_key, last_key, key_step;
    const char *family, *doc;
};

extern const struct redis_command_spec redis_specs[REDIS_COMMAND_COUNT];

/* Finds a command by name, ignoring case. Returns REDIS_COMMAND_COUNT if there is none. */
enum redis_command redis_find_command(struct myco_slice name);
/* Like redis_find_command(), but faster if `name` is `previous` again, as in most pipelines. */
enum redis_command redis_find_command_hinted(struct myco_slice name, enum redis_command previous);
bool redis_is_arity_valid(enum redis_command command, size_t count);

/* Key positions: `count` of them, `step` apart from `first`, plus `destination` if nonzero. */
struct redis_keys {
    uint32_t first, count, step, destination;
};
/* Returns the key positions, or none if an argument is invalid. Check the arity before calling. */
struct redis_keys redis_keys_of(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count);
bool redis_has_movable_keys(enum redis_command command); /* Are key positions variable? */
static inline uint32_t redis_keys_count(struct redis_keys keys)
{
    return keys.count + (keys.destination != 0);
}
/* Returns the argument position of the key number `index`, from 0. */
static inline uint32_t redis_key_argument_index(struct redis_keys keys, uint32_t index)
{
    if (keys.destination && keys.destination < keys.first) /* as in ZUNIONSTORE */
        return index ? keys.first + (index - 1) * keys.step : keys.destination;
    return index < keys.count ? keys.first + index * keys.step : keys.destination;
}

/* Parses a timeout in seconds, such as "0.5". Returns NULL, or the error for the client. */
const char *redis_parse_timeout(struct myco_slice seconds, uint64_t *ms);

/* Returns whether `text` equals `word`, ignoring case. `word` must be in lower case. */
bool redis_is_word(struct myco_slice text, const char *word);
