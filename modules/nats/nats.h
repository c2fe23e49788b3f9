/* A server for the NATS protocol. It maps subjects, queue groups, replies and headers to those of
 * Cytoplasm (the message bus), so a message reaches subscribers on any node and of any protocol.
 *
 * protocol.c parses the commands, and core_publish.c routes each PUB:
 * - An ordinary message goes to the bus, and from there through subscriptions.c to the subscribers.
 * - A message that a stream stores also goes to jetstream_publish.c.
 * - A key-value put or get goes to kv_fast_path.c, and a purge by filter to purge_fast_path.c.
 * - A pull request or an acknowledgement goes to its consumer (consumer.h).
 * - Any other request on a $JS or $KV subject goes to jetstream.lua.
 *
 * authentication.lua authenticates clients and decides on their permissions. */
#pragma once

#include <string.h>

#include "base/hash.h"
#include "base/map.h"
#include "bridge/module_calls.h"
#include "listener/listener.h"
#include "platform/optional_result.h"
#include "platform/text.h"

enum {
    NATS_API_LEVEL = 4, /* Must match version.lua. */
    NATS_LINE_MAX = 4096,
    NATS_NAME_MAX = 64,               /* Maximum size of a user, stream or group name. */
    NATS_LONG_NAME_MAX = 256,         /* Maximum size of a JetStream stream or consumer name. */
    NATS_SID_MAX = 32,                /* Maximum size of a subscription ID. */
    NATS_PERMISSION_CACHE_MAX = 4096, /* Cached permission checks per client. */
    NATS_IN_FLIGHT_MAX = 1024,        /* JetStream operations per client, before reading pauses. */
    NATS_IN_FLIGHT_BYTES_MAX = 4 * 1024 * 1024
};

/* Subject prefix of this module's messages between nodes. No stream stores _admin subjects. */
#define NATS_INTERNAL_PREFIX "_admin.nats."
#define NATS_PULL_PREFIX     "$JS.API.CONSUMER.MSG.NEXT."

struct nats_client;

struct nats_events {
    /* A client sent CONNECT. The handler must call nats_admit_client() or nats_reject_client(). */
    void (*connect)(struct nats_client *client, struct myco_slice options, void *data);
    /* Checks the client's permission for a subject or a bucket name. The result is cached. */
    bool (*is_allowed)(const struct nats_client *client, bool is_write, struct myco_slice name,
        bool is_bucket, void *data);
    /* Handles a JetStream request, whose headers are in NATS wire format. The handler must call
     * nats_end_in_flight_operation(). */
    void (*request)(struct nats_client *client, const struct myco_msg *msg, void *data);
    void (*subscribed)(struct myco_slice subject, void *data);
    /* Returns true if a web page from this origin may open a WebSocket. */
    bool (*allows_origin)(struct myco_slice origin, void *data);
    void (*on_error)(const char *message, void *data); /* The certificate cannot be reloaded. */
    void (*closed)(void *data);
    void *data;
};

struct nats_options {
    const struct myco_module_calls *calls;
    struct myco *node;
    size_t payload_max, unread_bytes_max;
    unsigned subscriptions_max; /* Per client. */
    uint64_t ping_interval_ms;  /* Silence after which a client is sent a PING. */
    uint64_t stall_timeout_ms;  /* Longest pause of a publisher for a slow subscriber; 0: never. */
};

struct nats_stats {
    uint64_t messages_in, messages_out, dropped; /* Numbers of messages. */
    uint64_t in_bytes, out_bytes;                /* Bytes of headers and payloads. */
    uint64_t slow_clients, stalls;  /* Slow clients disconnected, and publisher pauses. */
    uint64_t purges, failed_purges; /* Purge requests that purge_fast_path.c served. */
};

struct nats_server {
    struct listener *listener;
    struct nats_options options;
    struct nats_events events;
    uv_timer_t ping_timer;
    uv_timer_t stall_timer; /* Checks whether paused publishers can resume. */
    struct myco_list stalled_clients;
    struct nats_client *current_publisher; /* The sender of the message being delivered, or NULL. */
    struct myco_buf info_json;             /* The INFO JSON, without its closing brace. */
    struct myco_buf websocket_info;        /* The INFO JSON for WebSocket clients. */
    struct myco_buf bus_headers;       /* Scratch space for headers in the message bus's format. */
    struct myco_buf wire_headers;      /* Scratch space for headers in NATS wire format. */
    struct myco_map kv_buckets;        /* Buckets that kv_fast_path.c serves, by name hash. */
    struct myco_map purgeable_streams; /* For purge_fast_path.c, by name hash. */
    struct myco_map consumers;         /* Open JetStream consumers, by the hash of their address. */
    struct nats_pull_directory *pull_directory; /* The cluster's open pull requests. */
    uint64_t instance_id;                       /* Lets a server recognise its own messages. */
    bool requires_auth;
    bool allows_remote_clients; /* Whether other machines may connect if no login is required. */
    size_t batched_bytes;       /* Total bytes buffered in uncommitted atomic publish batches. */
    struct nats_stats stats;
};

struct nats_client {
    struct listener_client conn; /* Must be first, so that it can be cast to a client. */
    struct nats_server *server;
    struct myco_map subscriptions;    /* By the hash of the subscription ID. */
    struct myco_trie *subject_index;  /* Subscriptions by subject; NULL until a reply needs it. */
    uint64_t total_subscribe_count;   /* Subscriptions made since it connected. */
    struct myco_map permission_cache; /* Keyed by a hash of the subject and direction. */
    struct myco_map atomic_batches;   /* The client's open batches (atomic_publish.c). */
    struct myco_map fast_batches; /* Open batches of JetStream fast publishing (fast_publish.c). */
    struct myco_list pull_requests;   /* Its waiting pull requests (struct nats_receiver). */
    unsigned fast_batch_queued_count; /* Messages and pings queued in all of its `fast_batches`. */
    bool is_connected, is_authenticating; /* CONNECT is accepted, or still being checked. */
    bool is_verbose, is_pedantic, wants_headers, wants_no_responders, wants_no_echo;
    bool is_unrestricted;
    bool has_stale_info; /* INFO changed during the handshake; resend it after the first PONG. */
    /* Reading pauses until some in-flight operations end, or all if `waits_for_all` is set. */
    bool is_throttled, waits_for_all;
    /* The client has requests queued in jetstream.lua, so C must not serve later ones first. */
    bool has_queued_requests;
    /* The client is being disconnected: it starts no commands, and closes once the rest finish. */
    bool is_disconnecting;
    bool is_too_slow; /* Publishers no longer pause for this client, until it has caught up. */
    struct {
        struct myco_list link;
        uint64_t subscriber_id, until_ms;
    } stall; /* While paused for a slow subscriber: that subscriber, and the deadline. */
    unsigned in_flight_count;
    size_t in_flight_bytes;
    /* Subject of its unfinished no-reply stream publishes, or 0. */
    uint64_t no_reply_publish_subject_hash;
    unsigned unanswered_pings;
    uint64_t credentials_set_ms; /* When the credentials it logged in with were last set. */
    char user[NATS_NAME_MAX];
};

struct nats_subscription {
    struct nats_client *client;
    struct myco_sub *sub;
    uint64_t max_messages, delivered_count; /* Auto-unsubscribe limit (0: none); messages so far. */
    const char *queue_group; /* The queue group's name, or "" if none. Stored after `subject`. */
    char sid[NATS_SID_MAX];
    char subject[]; /* May contain wildcards. */
};

static inline struct nats_server *nats_server_of(const struct listener *listener)
{
    return listener->events.data;
}

/* Returns the client with this ID, or NULL if it has disconnected. */
static inline struct nats_client *nats_find_client(const struct nats_server *server, uint64_t id)
{
    return (struct nats_client *)listener_find_client(server->listener, id);
}

static inline struct nats_client *nats_client_of_link(struct myco_list *link)
{
    return MYCO_CONTAINER(link, struct nats_client, conn.link);
}

static inline uint64_t nats_hash_slice(struct myco_slice text)
{
    return myco_hash(text.data, text.size);
}

/* Removes `prefix` if the text starts with it, and returns whether it did. */
MYCO_OPTIONAL_RESULT static inline bool nats_skip_prefix(
    struct myco_slice *text, struct myco_slice prefix)
{
    if (text->size < prefix.size || memcmp(text->data, prefix.data, prefix.size) != 0) return false;
    *text = myco_bytes((const char *)text->data + prefix.size, text->size - prefix.size);
    return true;
}

/* Returns the text up to the first `separator` or the end, and advances `text` past both. */
static inline struct myco_slice nats_take_token(struct myco_slice *text, char separator)
{
    const char *begin = text->data, *end = memchr(begin, separator, text->size);
    size_t token_size = end ? (size_t)(end - begin) : text->size, used = token_size + (end != NULL);
    *text = myco_bytes(begin + used, text->size - used);
    return myco_bytes(begin, token_size);
}

/* Starts the NATS server. This group of functions is in server.c. */

struct nats_server *nats_open(uv_loop_t *loop, const struct listener_options *listener_options,
    const struct nats_options *options, const struct nats_events *events, struct myco_err *err);
/* Closes the server asynchronously, and then frees it and calls `events.closed`. */
void nats_close(struct nats_server *server);
/* Sets the INFO for either TCP or WebSocket clients, and sends it to them if it has changed. */
void nats_set_info(struct nats_server *server, struct myco_slice info, bool is_websocket);
/* Gracefully disconnects all but the newest `keep_count` clients. Call it repeatedly: each call
 * closes only the clients that have no request in flight. */
void nats_drain_clients(struct nats_server *server, size_t keep_count);
void nats_send_info(struct nats_client *client);

/* Implemented in protocol.c. */

size_t nats_parse_input(struct listener_client *client, const uint8_t *bytes, size_t size);
struct nats_admit_options {
    const char *user;
    uint64_t credentials_set_ms;
    bool is_unrestricted, is_verbose, is_pedantic, wants_headers, wants_no_responders,
        wants_no_echo;
};
void nats_admit_client(struct nats_client *client, const struct nats_admit_options *admission);
void nats_reject_client(struct nats_client *client, const char *reason); /* -ERR, then closes. */
void nats_send_ok(struct nats_client *client);                           /* Only in verbose mode. */
void nats_send_error(struct nats_client *client, const char *format, ...) MYCO_PRINTF(2, 3);
bool nats_parse_number(struct myco_slice token, uint64_t *number);
bool nats_can_access_subject(struct nats_client *client, bool is_write, struct myco_slice subject);
bool nats_can_access_bucket(struct nats_client *client, bool is_write, struct myco_slice name);

/* Handles PUB and HPUB. `headers` is in NATS wire format, and may be empty. */
void nats_publish(struct nats_client *client, struct myco_slice subject, struct myco_slice reply,
    struct myco_slice headers, struct myco_slice data);

/* Stores a key-value put, whose headers are in NATS wire format. Returns false if no stream backs
 * the bucket. The caller has checked the permission. `client` is NULL if it has disconnected. */
bool nats_kv_put(struct nats_server *server, struct nats_client *client, struct myco_slice bucket,
    const struct myco_msg *put);

/* Handles a message on a $JS or $KV subject, whose headers are in NATS wire format. */
void nats_route_jetstream_request(struct nats_client *client, const struct myco_msg *msg);
/* Passes a request to jetstream.lua. The caller has called nats_begin_in_flight_operation() for
 * it. */
void nats_forward_to_lua(struct nats_client *client, const struct myco_msg *msg);
/* Copies a request's subject, reply, headers and data to `bytes`, and points `copy` to them. */
void nats_copy_request(struct myco_msg *copy, char *bytes, const struct myco_msg *msg);

/* Sends the client the error that it has no permission to publish on `subject`. */
void nats_deny_publish(struct nats_client *client, struct myco_slice subject);
/* Counts an asynchronous operation of `size` bytes as in flight until
 * nats_end_in_flight_operation(). If `wait_for_all` is true, reading pauses until all of the
 * client's operations have completed. */
void nats_begin_in_flight_operation(struct nats_client *client, size_t size, bool wait_for_all);
void nats_end_in_flight_operation(struct nats_client *client, size_t size);
/* Pauses reading until the client has no operation in flight. At least one must be in flight. */
void nats_pause_until_publishes_finish(struct nats_client *client);
/* Like nats_begin_in_flight_operation(), for a stream publish without a reply subject. Until it
 * completes, the client's next commands wait, except for further messages on the same subject. */
void nats_begin_no_reply_publish(
    struct nats_client *client, size_t size, struct myco_slice subject);

/* Stores `msg` in a stream. `headers` has its headers in NATS wire format. `client` may be NULL. */
void nats_jetstream_publish(struct nats_server *server, struct nats_client *client,
    const char *stream, const struct myco_msg *msg, struct myco_slice headers);
/* Sends JetStream's response (an ack or an error) to a publish or put. It goes to the client's
 * subscriptions that match `reply`. If `api_code` is 0, the error code is derived from `result`. */
void nats_send_pub_ack(struct nats_client *client, struct myco_slice reply, const char *stream,
    const struct myco_result *result, int api_code);

/* Implemented in kv_fast_path.c. */

/* Registers a bucket, which is a stream or a septum. If both are NULL, unregisters the name. */
void nats_register_bucket(struct nats_server *server, const char *name, struct myco_stream *stream,
    struct myco_septum *septum, size_t value_max);
/* Serves a key-value put or get that is already counted as in flight. Its headers are in NATS wire
 * format. Returns false if jetstream.lua must handle the request instead. */
bool nats_try_kv_request(struct nats_client *client, const struct myco_msg *msg);

/* A stream whose purge requests are served in C (purge_fast_path.c). */

struct nats_purgeable_stream {
    struct myco_stream *stream;
    struct myco_septum *metadata;
    uint64_t metadata_version; /* The metadata entry's version at registration; 0 if none. */
    char name[NATS_NAME_MAX], metadata_key[24];
};
/* Copies `stream`, so that purge_fast_path.c can serve its purges. NULL unregisters `name`. */
void nats_register_purgeable_stream(
    struct nats_server *server, const char *name, const struct nats_purgeable_stream *stream);
/* Serves a purge request in C. Returns false if jetstream.lua must handle it instead. */
bool nats_try_purge_request(struct nats_client *client, const struct myco_msg *msg);

/* Implemented in consumer_request.c. */

/* Handles a message for a consumer that is open on this node and that the client may use. Returns
 * false for any other message. */
bool nats_try_consumer_request(struct nats_client *client, const struct myco_msg *msg);

/* Implemented in consumer_pull.c. */

/* Ends the client's pull requests, because the server is shutting down. */
void nats_cancel_pull_requests(struct nats_client *client);

/* Implemented in pull_directory.c. */

int nats_pull_directory_open(struct nats_server *server, struct myco_err *err);
void nats_pull_directory_close(struct nats_server *server);
/* Continues or ends the pull requests that an earlier connection made with this subscription. */
void nats_pull_directory_on_subscribe(struct nats_subscription *subscription);
void nats_pull_directory_on_unsubscribe(const struct nats_subscription *subscription);
/* Continues the client's pull requests that were waiting for a sign that it is alive. */
void nats_pull_directory_on_pong(struct nats_client *client);
/* Offers a client's pull requests to its next connection. Call it before its subscriptions end. */
void nats_pull_directory_on_disconnect(struct nats_client *client);

/* Implemented in subscriptions.c. */

/* Appends a decimal number and the character `last`, without the cost of printf(). */
void nats_write_number_and_char(struct myco_buf *out, uint64_t number, uint8_t last);
/* Sends `msg` to this subscription, whether or not the subject matches. `headers` is in NATS wire
 * format. The call may free the subscription. */
void nats_deliver(
    struct nats_subscription *subscription, const struct myco_msg *msg, struct myco_slice headers);
struct nats_subscription *nats_subscription(struct nats_client *client, struct myco_slice sid);

/* Handles SUB. On failure, sends an error to the client and returns false. */
bool nats_subscribe(struct nats_client *client, struct myco_slice subject, struct myco_slice queue,
    struct myco_slice sid);
void nats_unsubscribe(struct nats_client *client, struct myco_slice sid, uint64_t max_messages);
void nats_deny_subscription(struct nats_client *client, struct myco_slice subject);
void nats_unsubscribe_all(struct nats_client *client);
/* Applies changed permissions: clears the cache, and ends the subscriptions that are now denied. */
void nats_recheck_permissions(struct nats_client *client, bool is_unrestricted);

/* Implemented in reply.c. These functions accept a NULL `client` and an empty subject. */

/* Returns one of the client's subscriptions that match the subject, or NULL. */
struct nats_subscription *nats_match_subscription(
    struct nats_client *client, struct myco_slice subject);
/* Calls nats_deliver() for the client's subscriptions that match the subject of `msg`. */
void nats_reply(struct nats_client *client, const struct myco_msg *msg, struct myco_slice headers);
/* Like nats_reply(), for the subscriptions that match `subject`. Returns their number. */
size_t nats_reply_on_subject(struct nats_client *client, struct myco_slice subject,
    const struct myco_msg *msg, struct myco_slice headers);

/* After a delivery, pauses the message's local publisher if `subscriber` is far behind. */
void nats_stall_publisher(struct nats_client *subscriber);

/* Implemented in headers.c. */

/* Converts headers from NATS wire format to the bus's format (see myco_headers_write()). Headers
 * that the bus cannot represent are wrapped in one header. `from` identifies a publisher that must
 * not receive its own message, or is NULL. Returns 0, MYCO_EINVAL or MYCO_ETOOBIG. */
int nats_convert_headers(
    struct myco_buf *out, struct myco_slice headers, const char *from, struct myco_err *err);
/* Finds the first header with this name in NATS wire format. `value` points into `headers`. */
bool nats_find_header(struct myco_slice headers, const char *name, struct myco_slice *value);
/* Returns true if Nats-Required-Api-Level is invalid or above NATS_API_LEVEL. */
bool nats_requires_newer_api(struct myco_slice headers);
/* Returns a Nats-Msg-Id as a deduplication ID: hashed if it is too long or has a zero byte. */
const char *nats_message_id(struct myco_slice value, char id[MYCO_STREAM_KEY_SIZE_MAX + 1]);
/* Writes the headers of `msg` in NATS wire format. Writes nothing if it has none. */
void nats_write_headers(struct myco_buf *out, const struct myco_msg *msg);
/* Writes the header Nats-Time-Stamp, and the empty line that ends the headers. */
void nats_end_headers(struct myco_buf *out, uint64_t time_ms);
/* This internal header names the publisher, so that a no-echo client skips its own messages. */
#define NATS_FROM_HEADER "Nats-From"
