/* A server for the Redis protocol. Only the node's event-loop thread may use it.
 *
 *     socket → connection.c → command_dispatch.c ─→ batches of commands, to their database's primary
 *        ↑                        │         (engine/run.c); request_batching.c merges short ones
 *        └──────── replies ───────┴─→ commands about the connection: handled here or in Lua
 *
 * A connection has one request in flight at a time, so its replies are in order. While it waits, or
 * while its client does not read the replies, the server reads no more than fits into its buffer.
 *
 * Push messages come from the cluster's bus (pubsub.c, keyspace_event_delivery.c) or from a watch of the
 * database (key_change_feed.c). subscriber_lists.h records which connections receive them. */
#pragma once

#include <uv.h>

#include "base/list.h"
#include "base/map.h"
#include "bridge/module_calls.h"
#include "listener/input_deadline.h"
#include "listener/tls.h"
#include "platform/acceptor.h"
#include "platform/optional_result.h"
#include "platform/socket.h"
#include "redis/batch_delay.h"
#include "redis/engine/command_table.h"
#include "redis/engine/run_report.h"
#include "redis/engine/slots.h"
#include "redis/formats/resp.h"
#include "redis/slowlog_latency_monitor.h"
#include "redis/subscriber_lists.h"

#define REDIS_DATABASES_MAX    64
#define REDIS_COMMAND_SIZE_MAX (12u * 1024 * 1024) /* total bytes of one command's arguments */
#define REDIS_USER_NAME_SIZE   64
#define REDIS_SEPTUM_NAME_SIZE 128

/* A Redis database. It is backed by a septum, which is opened on first use. */
struct redis_database {
    struct redis_server *server;
    char name[REDIS_SEPTUM_NAME_SIZE];
    struct myco_septum *septum; /* NULL if not open */
    bool is_opening;
    bool has_watch_started_late;  /* The watch could not start in time, so changes may be missed. */
    uint64_t septum_reopen_count; /* how often `septum` has been replaced */
    struct myco_watch *watch;     /* reports key changes; NULL if not started */
    unsigned watch_user_count;
    uint64_t watch_last_used_ms;
    uint64_t watch_pages; /* batches of changes that the watch has delivered */
    uint64_t owner_node;  /* cluster mode: the node last seen to serve this shard */
};

/* What a client may do. `readable` and `writable` have one bit for each database. */
struct redis_permissions {
    uint64_t readable, writable;
    bool can_subscribe, can_publish;
};

struct redis_options {
    const char *host;                          /* a numeric IP address */
    int port;                                  /* 0 selects a free port */
    const char *certificate, *key, *client_ca; /* paths of PEM files, or NULL */
    unsigned connections_max;
    unsigned database_count;
    /* Redis Cluster mode, in which the databases are shards (cluster_redirects.c). */
    bool is_cluster;
    bool delays_batches; /* whether to sleep briefly to batch commands (batch_delay.h) */
    unsigned value_size_max;
    unsigned primary_wait_ms; /* how long a command waits for a primary */
    uint64_t send_timeout_ms; /* how long a client may take to read its replies */
    size_t unsent_bytes_max;  /* bytes of unsent replies at which reading stops */
};

/* Callbacks into Lua. They return immediately, and report their results later. */
struct redis_lua_callbacks {
    /* Handles a server or login command, and later calls redis_reply_from_lua(). */
    void (*on_command)(struct redis_connection *connection, const struct myco_slice *arguments,
        uint32_t count, void *data);
    /* Opens a database, creating it only if `may_create`, and then calls
     * redis_server_set_septum(). */
    void (*on_open)(unsigned database, bool may_create, void *data);
    void (*on_error)(const char *message, void *data); /* The certificate cannot be reloaded. */
    void (*on_closed)(void *data); /* All handles are closed, and the server is freed. */
    void *data;
};

struct redis_server_counters {
    uint64_t connections, rejected, commands; /* rejected: over the connection limit */
    uint64_t slow_client_disconnects;         /* closed because they did not read their messages */
    uint64_t batch_delay_count;               /* sleeps to wait for more commands */
    uint64_t bytes_in, bytes_out;
};

enum redis_pause { REDIS_PAUSE_NONE, REDIS_PAUSE_WRITES, REDIS_PAUSE_ALL };
enum redis_reply_mode { REDIS_REPLIES_ON, REDIS_REPLIES_OFF, REDIS_REPLIES_SKIP };

#define REDIS_SPARE_BUFFERS_MAX   64
#define REDIS_TOPOLOGY_PROBES_MAX 256

/* A closed connection that only read the cluster topology. See cluster_stale_clients.c. */
struct redis_topology_probe {
    uint32_t client_hash; /* hash of the client's host and library name */
    uint64_t topology_version;
};

/* Delays a client's INFO and CLIENT until the clients that its writes unblocked are served. */
struct redis_unblocked_clients_barrier {
    uv_timer_t timeout_timer;
    size_t pending_client_count; /* blocked clients that the barrier still waits for */
    uint64_t last_ticket; /* Only blocked clients up to this arrival number are waited for. */
};

struct redis_server {
    uv_tcp_t socket;
    struct myco_os_acceptor *acceptor;
    uv_timer_t idle_check_timer; /* closes stalled or idle clients, and stops unused watches */
    uv_timer_t block_timer;      /* fires at the earliest timeout of a blocked client */
    uint64_t block_deadline_ms;
    uv_idle_t deferred_work_handle; /* runs deferred work in the next iteration (deferred_work.c) */
    uv_check_t send_replies_handle; /* sends replies after this iteration's reads */
    uv_prepare_t batch_delay_hook;  /* sleeps before the loop polls (batch_delay.h) */
    struct redis_batch_delay batch_delay;
    uv_loop_t *loop;
    struct myco *node;
    uint64_t lowest_listener;       /* cluster mode: lowest listening node ID */
    struct myco_map node_addresses; /* cluster mode: node ID → address */
    uint64_t topology_version;
    const struct myco_module_calls *calls;
    struct redis_lua_callbacks callbacks;
    struct redis_options options;
    struct listener_tls *tls; /* NULL without TLS */
    char address[80];         /* the bound HOST:PORT */
    struct myco_list connections, deferred, unsent, blocked, bundles;
    struct myco_map clients_by_id; /* connection ID → connection */
    struct myco_map topics_by_hash;
    struct redis_counted_list topics[REDIS_KIND_COUNT];
    size_t topic_bytes[REDIS_KIND_COUNT];
    struct myco_sub *all_channels, *key_events; /* bus subscriptions; NULL if not needed */
    char event_classes[24];                     /* the letters of notify-keyspace-events */
    unsigned connection_count, ref_count;       /* `ref_count` counts libuv handles and requests. */
    uint64_t next_id;
    struct redis_database databases[REDIS_DATABASES_MAX];
    /* What each command requires: REDIS_READ, REDIS_WRITE, REDIS_SUBSCRIBE and REDIS_PUBLISH. */
    unsigned required_permissions[REDIS_COMMAND_COUNT];
    struct redis_permissions anonymous; /* the permissions of unauthenticated clients */
    struct input_deadline input_deadline;
    bool requires_auth;
    bool is_loading;    /* The node does not know the cluster's users yet. */
    bool allows_remote; /* Anonymous clients may connect from other machines. */
    bool is_closing;
    bool is_unhealthy; /* The last health check failed. */
    struct redis_server_counters counts;
    enum redis_pause pause;
    uint64_t paused_until_ms;
    uv_timer_t pause_timer;
    uint64_t next_health_check_ms; /* When PING next runs the health check in health.lua. */
    uint64_t next_ticket;          /* counter that numbers blocked commands in arrival order */
    /* Duration of the merged request whose replies are being handled. */
    uint64_t merged_request_duration_ns;
    struct myco_map monitor_clients;             /* connections that ran MONITOR, by ID */
    struct myco_map clients_awaiting_script;     /* connections that wait for a script, by ID */
    uint64_t busy_ms, idle_ms, tracked_keys_max; /* settings of CONFIG SET; 0: no limit */
    struct redis_unblocked_clients_barrier barrier;
    struct redis_diagnostics diagnostics;
    struct myco_buf spare_buffers[REDIS_SPARE_BUFFERS_MAX];
    unsigned spare_count, probe_count;
    struct redis_topology_probe topology_probes[REDIS_TOPOLOGY_PROBES_MAX]; /* the oldest first */
    char read_buffer[64 * 1024]; /* shared by all connections */
};

enum redis_connection_state { REDIS_OPEN, REDIS_CLOSING, REDIS_CLOSED };

/* A connection's transaction: its queued commands and watched keys. See multi_exec.c. */
struct redis_multi {
    bool is_open, has_error, has_writes;
    unsigned required_permissions; /* permissions of all queued commands; EXEC checks them again */
    bool has_slot;                 /* cluster mode: all queued keys are in `hash_slot` */
    unsigned hash_slot;
    struct myco_buf commands;
    uint32_t command_count;
    unsigned watched_db;
    struct myco_buf watched_keys;    /* keys and versions, encoded as RESP arguments */
    struct myco_map watched_offsets; /* by hash of the key: 1 + its offset in `watched_keys` */
    uint32_t watched_count;
    struct myco_septum *watched_septum; /* the watched keys' septum; NULL if it did not exist */
    bool spans_databases; /* A command that uses several databases or shards was queued. */
    unsigned initial_db, target_db; /* database selected at MULTI; the one its commands use */
    bool changes_scripts;
    bool is_delayed_by_write_pause; /* CLIENT PAUSE WRITE delays this transaction's EXEC. */
    /* The queued commands that this node runs itself, after the primary has replied. Each is stored
     * as a u32 (how many of the primary's commands precede it) and a slice. */
    struct myco_buf local_commands;
    uint32_t local_count, reply_count; /* the numbers of local and of all queued commands */
    bool is_replying;                  /* The reply of EXEC is being assembled. */
    struct myco_buf primary_replies;   /* received from the primary */
    size_t local_offset, reply_offset; /* positions in `local_commands` and `primary_replies` */
    uint32_t consumed_reply_count;
};

/* The progress of KEYS, FLUSHDB or FLUSHALL, which take many requests. See keys_and_flush.c. */
struct redis_key_scan {
    enum redis_command command;
    uint64_t database_mask; /* bit mask of the databases to scan */
    unsigned database_index;
    uint64_t cursor;
    struct myco_buf keys; /* the keys found so far, in RESP */
    size_t key_count;
    struct myco_buf pattern;
    unsigned pass_count; /* passes over all databases so far; a SWAPDB forces another pass */
    uint64_t open_count; /* total `septum_reopen_count` of the databases when the scan began */
};

/* A connection's blocking command. See blocking_commands.c. */
struct redis_blocked_command {
    struct myco_list link;   /* in server->blocked */
    struct myco_buf command; /* empty if the connection is not blocked */
    enum redis_command name;
    uint64_t deadline_ms; /* 0 for no timeout */
    uint64_t rival_group; /* shared by clients that compete for the same elements, or 0 */
    bool has_waited;      /* The command has been tried at least once, and found nothing. */
    bool is_parked;       /* The client is blocked, and no retry of its command is in flight. */
    bool needs_retry;     /* A key has changed since the last attempt began. */
    bool has_timed_out, is_unblocked;
    bool primary_lacks_wait_queue; /* The primary's release is too old to queue blocked clients. */
    bool ignores_wrongtype;        /* Keep waiting if a key is replaced by one of another type. */
    uint8_t barrier_attempts; /* pending retries that the unblocking client's INFO must await */
};

enum redis_tracking_mode {
    REDIS_TRACKING_OFF,
    REDIS_TRACKING_ON,
    REDIS_TRACKING_OPTIN,
    REDIS_TRACKING_OPTOUT,
    REDIS_TRACKING_BCAST
};

#define REDIS_OWN_WRITE_VERSIONS_MAX 8 /* how many of a client's own writes tracking remembers */

/* A connection's state for client-side caching. See client_tracking.c. */
struct redis_tracking {
    enum redis_tracking_mode mode;
    bool caching_flag; /* The client sent CLIENT CACHING, which affects its next command. */
    bool has_read;
    uint64_t redirect_id;           /* the connection that receives invalidations; 0 for this one */
    uint64_t watched_database_mask; /* bit mask of the databases that it watches for changes */
    struct myco_buf script_keys; /* keys tracked only because the script in flight declares them */
    bool is_tracking_script_reads; /* The request in flight has a script whose reads are tracked. */
    uint64_t pages_before; /* the database's `watch_pages` when the request in flight was sent */
    uint64_t broadcast_version; /* last version sent in BCAST mode during the current request */
    bool no_loop;
    /* The septum of the client's recent writes, below. */
    const struct myco_septum *own_writes_septum;
    uint64_t own_versions[REDIS_OWN_WRITE_VERSIONS_MAX], own_count;
    struct myco_buf held_changes; /* changes it may have made (NOLOOP): u64 version, slice key */
};

enum redis_deferred_work {
    REDIS_DEFER_INPUT = 1,
    REDIS_DEFER_SCAN = 2,
    REDIS_DEFER_RETRY = 4,
    REDIS_DEFER_CLOSE = 8
};

struct redis_connection {
    uv_tcp_t socket;
    myco_socket_t fd;
    struct myco_list link, deferred_link, unsent_link;
    unsigned deferred_flags; /* REDIS_DEFER_* flags */
    struct redis_server *server;
    struct listener_tls_session *session; /* NULL without TLS */
    uint64_t id, connected_ms, active_ms, counted_ms;
    enum redis_connection_state state;
    bool is_busy;       /* A command is in progress. */
    bool in_flight;     /* The core will call back, so the connection must not be freed. */
    bool is_processing; /* redis_process_input() is running. */
    bool in_on_read;    /* The socket's read callback is running. */
    /* Called directly by the event loop, so PUBLISH need not be deferred. */
    bool is_called_from_event_loop;
    bool is_reading;
    bool is_parsed;     /* The command that follows the batch in `in` is already parsed. */
    bool is_remote;     /* The client is on another machine. */
    bool saw_eof;       /* The client will send nothing more. */
    bool may_create_db; /* Whether `awaited_database_index` may be created if it is missing. */
    int awaited_database_index; /* The database that the client waits to have opened, or -1. */
    void (*retry)(struct redis_connection *connection); /* resends the current request */
    myco_result_cb on_reply;
    int refusal;          /* the status of a refused request that `on_reply` has yet to get, or 0 */
    size_t batch_size;    /* bytes at the start of `in` that form the current batch */
    bool batch_may_write; /* A command of the batch may write. */
    bool skips_bundle;    /* The batch must not be merged with other clients' batches. */
    bool batch_is_mixed;  /* The batch has more than one kind of command. */
    unsigned batch_count;
    struct myco_buf in, out, sending;
    struct myco_buf held_pushes;    /* push messages held until the pending reply is written */
    struct myco_buf ciphertext;     /* TLS output that is still to be sent */
    struct myco_resp_reader reader; /* parses the next command, not yet in the batch */
    uv_write_t write_request;
    uint64_t send_progress_ms; /* when the client last read data; 0 if no write is pending */
    size_t unsent_size;        /* bytes that were unsent at `send_progress_ms` */
    unsigned resp_version;     /* RESP version: 2 or 3 */
    unsigned db_index;
    struct redis_permissions permissions;
    bool is_logged_in;
    uint64_t user_since;
    char user[REDIS_USER_NAME_SIZE];
    char *name, *library, *library_version, *subcommand; /* owned; NULL if not set */
    bool no_touch, no_evict, is_paused;
    bool is_at_barrier;
    uint64_t written_databases; /* bit mask of databases written since it last inspected clients */
    bool has_read_topology, has_used_data;
    enum { REDIS_SCRIPT_UNCHECKED, REDIS_SCRIPT_READS, REDIS_SCRIPT_WRITES } paused_script;
    bool wants_report; /* The request asks the primary to report the keys used (run_report.h). */
    uint64_t script_sent_ms;     /* when the client's running script was sent, or 0 */
    bool has_special_reply_mode; /* CLIENT REPLY is in effect, or EXEC's reply is incomplete. */
    enum redis_reply_mode reply_mode;
    bool is_muted; /* Everything in `out` beyond `out_size_before_mute` is discarded. */
    size_t out_size_before_mute;
    /* The value of `command_count` when the connection was muted. */
    uint64_t command_count_when_muted;
    uint64_t batch_sent_ns; /* when the batch was sent; 0 if it joined other clients' batches */
    struct myco_buf timed_bytes; /* the command that is being timed outside of a batch */
    enum redis_command command_being_timed;
    uint64_t timing_started_ns;
    uint64_t wait_ticket;                /* its place in the queue of blocked clients */
    struct myco_buf cancel_wait_command; /* sent to the primary to give up `wait_ticket` */
    char address[64], local_address[64];
    enum redis_command last_command;
    uint64_t command_count;
    uint64_t topology_version; /* the cluster topology that the client is assumed to know */
    struct redis_multi multi;
    unsigned request_db;
    struct myco_septum *request_septum; /* target of the last request; SWAPDB does not change it */
    uint64_t large_reply, large_reply_offset; /* ID (or 0) and offset of a reply fetched in parts */
    int64_t publish_receiver_count;           /* the pending reply of PUBLISH */
    struct redis_key_scan scan;
    struct redis_blocked_command wait;
    struct redis_tracking tracking;
    struct redis_counted_list subs[REDIS_KIND_COUNT];
};

static inline const struct redis_permissions *redis_permissions_of(
    const struct redis_connection *connection)
{
    return connection->is_logged_in ? &connection->permissions : &connection->server->anonymous;
}

/* Returns this node's ID. Do not keep it, as it can change in diskless mode. */
static inline uint64_t redis_node_id(const struct redis_server *server)
{
    return server->calls->id(server->node);
}

/* ── server.c ── */

/* Starts listening. Returns NULL and sets `err` to EADDRINUSE, EDENIED, EINVAL or ENOTFOUND. */
struct redis_server *redis_server_open(struct myco *node, uv_loop_t *loop,
    const struct myco_module_calls *calls, const struct redis_options *options,
    const struct redis_lua_callbacks *events, struct myco_err *err);
void redis_server_close(struct redis_server *server); /* Calls `on_closed` once it is freed. */
/* Reports the result of opening a database. On failure, `septum` is NULL and `status` is set. */
void redis_server_set_septum(struct redis_server *server, unsigned database,
    struct myco_septum *septum, int status, const char *reason);
struct redis_connection *redis_find_connection(struct redis_server *server, uint64_t id);
/* These two functions format an address, or a socket's local address, as HOST:PORT. */
void redis_local_address(const uv_tcp_t *socket, char *text, size_t text_size);
void redis_server_unref(struct redis_server *server);
void redis_server_start_check_timer(
    struct redis_server *server); /* Starts `idle_check_timer` if needed. */

/* ── connection.c ── */

void redis_connection_accept(struct redis_server *server);
void redis_connection_send(struct redis_connection *connection); /* Writes `out` to the socket. */
void redis_connection_update_reading(struct redis_connection *connection);
/* Closes the socket immediately. A request in flight still calls back. */
void redis_connection_close(struct redis_connection *connection);
void redis_close_after_reply(struct redis_connection *connection);
void redis_buffer_recycle(struct redis_server *server, struct myco_buf *buf); /* empties `buf` */
void redis_buffer_acquire(struct redis_server *server, struct myco_buf *buf); /* if unallocated */
void redis_connection_free(struct redis_connection *connection); /* once closed and not in flight */

/* ── command_dispatch.c ── */

/* Processes as many of the received commands as possible, and sends the replies. */
void redis_process_input(struct redis_connection *connection);
/* Like redis_process_input(), for direct calls from the event loop: PUBLISH is not deferred. */
void redis_process_from_loop(struct redis_connection *connection);
/* Completes a command that Lua handled, unless the connection has closed. Copies `replies`. */
void redis_reply_from_lua(struct redis_server *server, uint64_t id, struct myco_slice replies);
/* Returns whether the command uses a second database, so that this node must coordinate it. */
bool redis_spans_databases(const struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count);
/* Returns whether the client may run the command in its database. If not, replies with an error. */
bool redis_authorize(
    struct redis_connection *connection, enum redis_command command, unsigned required);
/* Returns the permissions that a command needs with these arguments. The arity must be valid. */
unsigned redis_required_access(const struct redis_server *server, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count);

/* Returns whether this is MEMORY STATS, which, unlike MEMORY USAGE, runs on the client's node. */
static inline bool redis_is_memory_stats(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    return command == REDIS_DO_memory && count == 2 && redis_is_word(arguments[1], "stats");
}

/* Runs a command on this node. Its arity and permissions were checked. */
void redis_run_locally(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes);

/* ── primary_requests.c ── */

/* Sends commands to a database's primary. `on_reply` gets the connection as its data, never
 * before this returns. If the database must be opened first, calls `retry` once it is open, or
 * `on_reply` with the error. A missing database is ENOTFOUND unless `may_create` is set. */
void redis_request(struct redis_connection *connection, unsigned database, bool may_create,
    struct myco_slice commands, unsigned flags, void (*retry)(struct redis_connection *connection),
    myco_result_cb on_reply);
/* Sends further commands to the last request's septum, even if SWAPDB has renamed it since. */
void redis_request_same_septum(
    struct redis_connection *connection, struct myco_slice commands, unsigned flags);
/* Passes a result to the connection's `on_reply`, or calls `retry` if the database was swapped. */
void redis_on_result(const struct myco_result *result, void *data);
/* Passes the node's refusal of a request to `on_reply` on the next loop iteration, or when the
 * connection has closed. The request stays in flight until then. */
void redis_defer_refusal(struct redis_connection *connection, int status);
/* Passes a deferred refusal to `on_reply`, if there is one. */
void redis_report_refusal(struct redis_connection *connection);
/* Must be called first in a request's callback. Returns false if the connection has closed. */
bool redis_end_request(struct redis_connection *connection);
/* Resumes processing after the reply to the current command has been appended to `out`. */
void redis_finish_command(struct redis_connection *connection);

/* ── client_pause_and_reply.c ── */

void redis_pause(struct redis_server *server, enum redis_pause pause, uint64_t ms);
void redis_unpause(struct redis_server *server);
/* Returns whether the CLIENT PAUSE that is in effect makes this command wait. */
bool redis_must_wait_for_unpause(
    struct redis_connection *connection, enum redis_command command, uint32_t count);
/* Returns whether CLIENT PAUSE WRITE applies to the connection's current command. */
bool redis_is_pausable(const struct redis_connection *connection, enum redis_command command);
/* Under CLIENT PAUSE WRITE, asks the primary if a script is read-only. Returns whether it asked. */
bool redis_ask_if_script_read_only(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments);
void redis_set_reply_mode(struct redis_connection *connection, enum redis_reply_mode mode);
void redis_discard_muted_replies(struct redis_connection *connection);
/* Mutes or unmutes replies (CLIENT REPLY). Returns false if the batch must be sent first. */
bool redis_update_reply_muting(struct redis_connection *connection);

/* ── busy_scripts.c ── */

/* Starts timing the request that is being sent, if it contains a script. */
void redis_start_timing_script(struct redis_connection *connection, struct myco_slice commands);
/* Replies BUSY and returns true if a script on this database has run for too long. */
bool redis_reject_if_script_busy(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments);

/* ── request_batching.c ── */

/* Merges the connection's batch with those of other clients, to be sent after all sockets have been
 * read. The result goes to `on_reply`. Returns false if it must be sent separately. */
bool redis_bundle_add(
    struct redis_connection *connection, struct myco_septum *septum, unsigned flags);
void redis_send_request_bundles(struct redis_server *server);

/* ── large_reply_fetch.c ── */

/* Fetches the next piece of a large reply, unless one is in flight or waits to be sent. */
void redis_large_reply_fetch_next(struct redis_connection *connection);

/* ── get_fast_path.c ── */

/* Serves the GETs at the start of the input. Returns their bytes, and their count in *served. */
size_t redis_serve_get_pipeline(struct redis_connection *connection, size_t *served);

/* ── replies.c ── */

/* Appends a result's replies to `out`, or, if it failed, an error for each of `count` commands. */
void redis_reply_with_result(
    struct redis_connection *connection, const struct myco_result *result, size_t count);
/* Reads a RESP header such as "*3". Returns false if it does not start with the byte `type`. */
bool redis_read_header(struct myco_reader *in, char type, int64_t *number);

/* ── command_iterator.c: an iterator over RESP commands that were already validated ── */

struct redis_command_iter {
    enum redis_command name;
    uint32_t argument_count;
    struct myco_slice *arguments;
    /* private */
    struct myco_slice unread_input;
    struct myco_resp_reader reader;
    uint32_t capacity;
};
struct redis_command_iter redis_command_iter(struct myco_slice bytes); /* Borrows `bytes`. */
bool redis_command_iter_next(struct redis_command_iter *commands);     /* false at the end */
void redis_command_iter_free(struct redis_command_iter *commands);
size_t redis_count_commands(struct myco_slice bytes);
bool redis_runs_script(enum redis_command command); /* EVAL, FCALL and their variants */

/* ── deferred_work.c ── */

void redis_defer(struct redis_connection *connection, unsigned work);
void redis_send_soon(struct redis_connection *connection); /* after all sockets have been read */
/* Starts a push message of this type, and returns the buffer to which the caller appends `count`
 * more elements. Returns NULL if the connection is closing. */
struct myco_buf *redis_begin_push_message(
    struct redis_connection *connection, const char *type, size_t count);
/* Returns the buffer for a push message, or NULL if the connection is closing. */
struct myco_buf *redis_buffer_for_pushes(struct redis_connection *connection);
void redis_flush_deferred_pushes(
    struct redis_connection *connection); /* Call it when a request ends. */

/* ── multi_exec.c ── */

/* Handles a transaction command, or queues a command after MULTI. Otherwise returns false. */
bool redis_multi_handle(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes);
void redis_multi_clear(struct redis_multi *multi); /* also forgets the watched keys */
/* Ends a transaction without running it, and restores the database that was selected at MULTI. */
void redis_multi_discard(struct redis_connection *connection);
/* Appends the next part of EXEC's reply. This may run a queued command that sets `is_busy`. */
void redis_multi_continue_reply(struct redis_connection *connection);

/* ── keys_and_flush.c ── KEYS, FLUSHDB, FLUSHALL */

void redis_key_scan_start(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count);
void redis_key_scan_continue(struct redis_connection *connection);

/* ── cluster_redirects.c ── */

void redis_clear_node_addresses(struct redis_server *server);
void redis_add_node_address(struct redis_server *server, uint64_t node, const char *address);
struct myco_redis_placement redis_placement_of(
    const struct redis_server *server, unsigned database);
/* Returns the node that answers for a shard's keys in commands such as DBSIZE, KEYS and FLUSHDB. */
uint64_t redis_shard_owner_node(const struct redis_server *server, unsigned shard);
bool redis_owns_database(const struct redis_server *server, unsigned database);
/* Finds a command's shard. Returns false after replying MOVED, CROSSSLOT or CLUSTERDOWN. */
bool redis_route_command(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, unsigned *shard);

/* Returns whether, in cluster mode, the command covers all keys of the node's shards. */
static inline bool redis_command_spans_shards(
    const struct redis_connection *connection, enum redis_command command)
{
    return connection->server->options.is_cluster &&
           (redis_specs[command].flags & REDIS_ALL_KEYS || command == REDIS_DO_keys ||
               command == REDIS_DO_flushdb);
}

/* ── cluster_stale_clients.c ── */

/* Returns the topology's version, after incrementing it if a shard's owner has changed. */
uint64_t redis_topology_version(struct redis_server *server);
/* Returns why a Redis Cluster client must reload its slot map before this command, or NULL. */
const char *redis_refresh_reason(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments);
void redis_record_topology_probe_on_close(const struct redis_connection *connection);

/* ── key_change_feed.c ── */

void redis_change_feed_acquire(struct redis_server *server, unsigned database);
void redis_change_feed_release(struct redis_server *server, unsigned database);
void redis_change_feed_start(
    struct redis_server *server, unsigned database); /* if needed and open */
bool redis_stop_unused_database_watches(
    struct redis_server *server); /* true if an unused watch remains */
/* Forgets a database's septum, so that the next user opens the database again. */
void redis_database_forget(struct redis_server *server, unsigned database);
/* Returns the septum, or NULL if it must be opened (again, after a deletion, restore or swap). */
struct myco_septum *redis_database_septum(struct redis_server *server, unsigned database);

/* ── blocking_commands.c ── */

bool redis_can_block(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count);
void redis_block_start(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes);
void redis_block_resume(struct redis_connection *connection);
/* Ends a blocked command as if it had timed out. Returns false if the client is not blocked. */
MYCO_OPTIONAL_RESULT bool redis_unblock(struct redis_connection *connection, bool as_error);
/* Makes a blocked command check its permissions again, and fail if it has lost one. */
void redis_blocked_recheck_access(struct redis_connection *connection);
void redis_block_cancel(struct redis_connection *connection); /* when the connection closes */
/* Removes the client from the primary's queue of blocked clients. No request may be in flight. */
void redis_block_leave_wait_queue(struct redis_connection *connection);
void redis_wake_for_key(struct redis_server *server, unsigned database, struct myco_slice key);
/* Call it after changes may have been missed. */
void redis_wake_blocked_in_database(struct redis_server *server, unsigned database);
/* Retries the first blocked clients of each key. Delayed INFO and CLIENT commands wait for them. */
void redis_wake_for_barrier(struct redis_server *server, uint64_t databases);

/* ── blocking_wake_barrier.c ── */

/* Returns whether INFO or CLIENT must wait for the clients that this connection unblocked. */
bool redis_barrier_must_wait(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count);
/* Makes a waiting INFO or CLIENT (`server->barrier`) await this blocked client's next retry. */
void redis_barrier_await_client(struct redis_connection *blocked);
/* Reports the end of a blocked command's attempt, which INFO may await. `is_last`: no retry. */
void redis_on_blocked_attempt_ended(struct redis_connection *blocked, bool is_last);

/* ── client_tracking.c ── */

void redis_tracking_start(
    struct redis_connection *connection, enum redis_tracking_mode mode, uint64_t redirect);
void redis_tracking_stop(struct redis_connection *connection);
/* Tracks the keys that commands will read. Call it before sending them. */
void redis_tracking_on_request(struct redis_connection *connection, unsigned database,
    struct myco_slice commands, bool is_atomic);
/* Updates the tracked keys from what a request read and wrote, before its replies are sent. */
void redis_tracking_on_reply(
    struct redis_connection *connection, struct redis_run_report report, uint64_t version);
/* Invalidates a tracked key before MOVE or COPY writes it, as those report no written keys. */
void redis_tracking_before_write(struct redis_connection *connection, struct myco_slice key);
void redis_tracking_on_changes(
    struct redis_server *server, unsigned database, const struct myco_watch_page *page);
/* Invalidates and forgets the oldest tracked keys, until their number and size fit the limits. */
void redis_tracking_trim(struct redis_server *server);
/* Invalidates client caches after missed changes. `is_certain` is false if the watch just began. */
void redis_tracking_on_watch_gap(struct redis_server *server, unsigned database, bool is_certain);

/* ── pubsub.c ── */

/* Handles a pub/sub command. Returns false for any other command. */
bool redis_pubsub_handle(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count);
bool redis_is_subscriber(const struct redis_connection *connection);
void redis_unsubscribe_all(struct redis_connection *connection);
/* Sends a message to local subscribers that may read one of `databases`, or to all if it is 0. */
void redis_deliver_locally(struct redis_server *server, struct myco_slice channel,
    struct myco_slice message, uint64_t databases);

/* ── subscriber_announcements.c ── */

/* Informs the cluster of this listener's number of subscribers to a channel or pattern. */
int redis_announce_subscriber_count(struct redis_topic *topic);

/* ── keyspace_event_delivery.c ── */

/* Sets notify-keyspace-events, with "A" already expanded. Returns 0 or the subscription's error. */
int redis_set_keyspace_events(struct redis_server *server, const char *classes);
