/* A server that speaks Redis' protocol, on the loop of its node: no other thread sees any of it.
 *
 *     socket → connection.c → talk.c ─→ runs of commands, to the primary of their database (run.c of
 *        ↑      (door/tls.c)     │       the node's core), whose replies go back as they come
 *        └──────── replies ──────┴─→ what concerns the connection alone: here, or by a function of Lua
 *
 * A connection has one thing under way, so replies are in order. While it waits for one, or while
 * its client does not take what was sent, nothing more of it is read than fits into its buffer. */
#ifndef MYCO_MODULES_REDIS_SERVER_H
#define MYCO_MODULES_REDIS_SERVER_H

#include <uv.h>

#include "base/list.h"
#include "base/resp.h"
#include "bridge/redis.h"
#include "core/redis/names.h"
#include "door/tls.h"

#define REDIS_DATABASES_MAX 64
#define REDIS_COMMAND_MAX   (12u * 1024 * 1024) /* bytes of all arguments of one command */
#define REDIS_TEXT_MAX      64                  /* names of connections, users, libraries */

struct redis_connection;

/* A database: a septum, once somebody needed it. */
struct redis_database {
    struct myco_septum *septum; /* NULL: not open */
    bool opening;
};

/* Databases that somebody may read, or write: a bit each. */
struct redis_rights {
    uint64_t reads, writes;
};

struct redis_options {
    const char *host;                        /* numeric */
    int port;                                /* 0: any free one */
    const char *certificate, *key, *clients; /* files in PEM, or NULL */
    unsigned connections_max;
    unsigned database_count;
    unsigned value_max;   /* bytes */
    unsigned timeout_ms;  /* that a command waits for a primary */
    unsigned patience_ms; /* for a client to take its replies */
    size_t unread_max;    /* bytes of replies that it has not taken: then it is read no more */
};

/* What Lua does for a server; both return at once, and answer by the functions below. */
struct redis_events {
    /* A command that concerns the server, or who the client is: redis_answer(). */
    void (*command)(struct redis_connection *connection, const struct myco_slice *arguments,
        uint32_t count, void *data);
    /* Somebody needs a database: redis_server_opened(). makes: else only one that is there. */
    void (*open)(unsigned database, bool makes, void *data);
    void (*closed)(void *data); /* nothing of it is left on the loop */
    void *data;
};

struct redis_counts {
    uint64_t connections, refused, commands; /* refused: one too many */
};

struct redis_server {
    uv_tcp_t socket;
    uv_timer_t look; /* after clients that take nothing, while there are some that wait to */
    uv_timer_t turn; /* the next one of the loop, for walks that go on */
    uv_loop_t *loop;
    const struct myco_redis_calls *calls;
    struct redis_events events;
    struct redis_options options;
    struct door_tls *tls; /* NULL: plain */
    char address[80];     /* as bound */
    struct myco_list connections, walking;
    unsigned connection_count, handle_count; /* handles: what keeps it */
    uint64_t next_id;
    struct redis_database databases[REDIS_DATABASES_MAX];
    struct redis_rights strangers; /* who has not said who they are */
    bool secured;                  /* … and have to */
    bool serves_all;               /* also who comes from another machine, while nobody has to */
    bool closing;
    struct redis_counts counts;
    char read[64 * 1024]; /* of whichever socket is being read */
};

enum redis_end { REDIS_OPEN, REDIS_ENDING, REDIS_CLOSED }; /* ending: once all was sent */

/* What was queued since MULTI, and what is watched: queue.c. */
struct redis_queue {
    bool open, spoiled, writes;
    struct myco_buf commands;
    uint32_t count;
    unsigned database;       /* of what is watched */
    struct myco_buf watched; /* keys and versions, as arguments of one command */
    uint32_t watched_count;
};

/* A command that takes many runs: walk.c. */
struct redis_walk {
    enum redis_command command;
    unsigned database;
    uint64_t cursor;
    struct myco_buf keys; /* replies, one behind the other */
    size_t count;
    struct myco_buf pattern;
};

struct redis_connection {
    uv_tcp_t socket;
    struct myco_list link, walking;
    struct redis_server *server;
    struct door_session *session; /* of TLS; NULL: plain */
    uint64_t id, since_ms, last_ms;
    enum redis_end end;
    bool busy;     /* something of it is under way */
    bool asked;    /* … at the core, which calls back: it stays until then */
    bool talking;  /* it is in redis_talk() */
    bool reading;  /* the socket is read */
    bool is_read;  /* the command at `at` was read already */
    bool is_far;   /* its client is on another machine */
    int waits_for; /* a database that is being opened; -1: none */
    void (*again)(struct redis_connection *connection); /* what it asked for then */
    myco_result_cb answered;
    size_t at;      /* `in` begins with commands for one run, which end here */
    bool at_writes; /* some of them may write */
    struct myco_buf in, out, sending;
    struct myco_buf cipher;         /* what the socket is to send, with TLS */
    struct myco_resp_reader reader; /* of the command at `at` */
    uv_write_t write;
    uint64_t sent_ms; /* when the client last took something; 0: there is nothing to take */
    size_t unsent;    /* bytes, when that was seen */
    unsigned version; /* of the protocol */
    unsigned database;
    struct redis_rights rights;
    bool is_known; /* it said who it is */
    uint64_t user_since;
    char user[REDIS_TEXT_MAX], name[REDIS_TEXT_MAX], library[REDIS_TEXT_MAX],
        library_version[REDIS_TEXT_MAX];
    char address[64];
    enum redis_command last;
    uint64_t commands;
    struct redis_queue queue;
    struct redis_walk walk;
};

/* ── server.c ── */

/* Listens. NULL: see err. EADDRINUSE, EDENIED, EINVAL, ENOTFOUND. */
struct redis_server *redis_server_open(uv_loop_t *loop, const struct myco_redis_calls *calls,
    const struct redis_options *options, const struct redis_events *events, struct myco_err *err);
void redis_server_close(struct redis_server *server); /* `closed` follows; then it is gone */
/* septum NULL: it can't be opened, as `status` and `why` say. */
void redis_server_opened(struct redis_server *server, unsigned database, struct myco_septum *septum,
    int status, const char *why);
struct redis_connection *redis_server_find(struct redis_server *server, uint64_t id); /* or NULL */
void redis_server_drop(struct redis_server *server);  /* a handle of it is closed */
void redis_server_watch(struct redis_server *server); /* somebody does not take its replies */

/* ── connection.c ── */

void redis_connection_accept(struct redis_server *server);
void redis_connection_send(struct redis_connection *connection); /* what is in `out` */
void redis_connection_read(struct redis_connection *connection); /* there is room again, or none */
/* At once; what is under way still comes back. */
void redis_connection_close(struct redis_connection *connection);
void redis_connection_end(struct redis_connection *connection);  /* once all was sent */
void redis_connection_free(struct redis_connection *connection); /* closed, and nothing under way */

/* ── talk.c ── */

/* Does what it can of what came. */
void redis_talk(struct redis_connection *connection);
/* Of the core: it calls back. false: the connection is gone, and nobody wants the answer. */
bool redis_answered(struct redis_connection *connection);
/* The answer to what was under way lies in `out`. */
void redis_done(struct redis_connection *connection);
/* The replies (copied) to what Lua was asked; the connection may be gone. */
void redis_answer(struct redis_server *server, uint64_t id, struct myco_slice replies);
/* Has the primary of a database run commands; `answered` gets the connection as data, maybe before
 * this returns. Where the database is not open yet, `again` is called once it is, or `answered` with
 * the reason why it can't be. makes: it is made when it is not there; else that is ENOTFOUND. */
void redis_ask(struct redis_connection *connection, unsigned database, bool makes,
    struct myco_slice commands, unsigned flags, void (*again)(struct redis_connection *connection),
    myco_result_cb answered);
/* May its client run this command in that database? No: it hears why. */
bool redis_may(struct redis_connection *connection, enum redis_command command);

/* ── replies.c ── answers of the core, as clients hear them */

void redis_reply_failure(
    struct redis_connection *connection, const struct myco_result *result, size_t count);
size_t redis_count_commands(struct myco_slice commands);
/* A reply of the core, read back: the number behind `sign`; false: it is another. */
bool redis_read_head(struct myco_reader *in, char sign, int64_t *number);

/* ── queue.c ── transactions */

/* Queues it, or answers what ends or begins one. false: the command has nothing to do with them. */
bool redis_queue_take(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes);
void redis_queue_clear(struct redis_queue *queue); /* also what is watched */

/* ── walk.c ── KEYS, FLUSHDB, FLUSHALL */

void redis_walk_start(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count);
void redis_walk_turn(uv_timer_t *turn); /* all that wait for it go on */

#endif
