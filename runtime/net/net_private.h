/* The private state and functions of net/: the transport, its peers, and their connections. */
#pragma once

#include <uv.h>

#include "base/list.h"
#include "base/map.h"
#include "net/net.h"
#include "platform/acceptor.h"
#include "platform/optional_result.h"
#include "wire/frame.h"

_Static_assert(MYCO_LANE_COUNT == MYCO_FRAME_LANE_COUNT,
    "the network layer and the wire format must have the same number of traffic lanes");
/* NOLINTNEXTLINE(misc-redundant-expression): both sides are meant to be equal */
_Static_assert(MYCO_MESSAGE_SIZE_MAX == MYCO_FRAME_MESSAGE_SIZE_MAX,
    "the network layer and the wire format must have the same maximum message size");

#define MYCO__READ_SIZE (64 * 1024)
/* The send queues of a connection: one per priority, and one for handshake and ping frames. */
#define MYCO__SEND_QUEUE_COUNT     (MYCO_LANE_COUNT + 1)
#define MYCO__PRE_HELLO_BYTES_MAX  (32 * 1024) /* Bytes accepted before a valid HELLO. */
#define MYCO__PING_INTERVAL_MS_MAX 60000 /* The longest ping interval that a peer may announce. */
#define MYCO__NEVER                UINT64_MAX
#define MYCO__NO_REFUSAL           MYCO_NET_REFUSED_COUNT

struct myco__send_buffer; /* See send_queue.c. */
struct myco__tls;

struct myco__lane {
    struct myco_list buffers;
    size_t size, size_max; /* Queued bytes, and their limit. */
    bool was_full;         /* A send failed with EFULL, so on_drain must be called. */
};

/* Bytes that are written without interleaving: a batch of small frames, or one large frame. */
struct myco__send_chunk {
    struct myco__send_buffer *buffer; /* NULL if this struct is unused. */
    uint8_t lane;
    uint8_t header[MYCO_FRAME_HEADER_SIZE]; /* Used if the chunk is a frame of a large message. */
    size_t header_size;  /* 0 for a batch, whose frame headers are already in `buffer`. */
    size_t begin, end;   /* The range of the buffer's bytes. */
    size_t written_size; /* Bytes written so far, including the header. */
};

enum myco__conn_state {
    MYCO__CONN_DIALLING,  /* Waiting for the TCP connect. */
    MYCO__CONN_HANDSHAKE, /* Waiting for TLS, and then for the peer's HELLO. */
    MYCO__CONN_WAITING,   /* After HELLO, waits until both nodes want the link, and for ACCEPT. */
    MYCO__CONN_UP,        /* It is the peer's main connection. */
    MYCO__CONN_SERVING_CALLS, /* It receives the requests of a peer's application thread (calls.h). */
    MYCO__CONN_LINGERING,     /* GOODBYE is being sent, and input is discarded. */
    MYCO__CONN_CLOSED,        /* uv_close() was called. Only its callback frees the connection. */
};

struct myco__conn {
    uv_tcp_t tcp;
    struct myco_net *net;
    struct myco_list link;       /* In net->conns. */
    struct myco_list dirty_link; /* In net->dirty while there is data to send. */
    enum myco__conn_state state;
    bool is_outbound;   /* This node dialled it. */
    bool requests_keys; /* Dialled only to request gossip keys; never a main connection. */
    bool tls_undecided; /* Incoming, and its first byte will show whether it uses TLS. */
    struct myco_addr addr;
    struct myco_addr advertised_address; /* The address that the peer advertises. */
    uint64_t id; /* The peer's ID. For an incoming connection, it is 0 until HELLO. */
    uint64_t generation, session;  /* The peer's. `session` is 0 until it links us. */
    struct myco_features features; /* Those that both sides have. */
    uint64_t enrolment_id;         /* Set if the client requested a certificate. */
    size_t pre_hello_bytes;        /* Bytes received before a valid HELLO. */
    char name[MYCO_HELLO_NAME_MAX + 1];
    uint8_t protocol_version;
    bool ready_sent; /* The peer was told that this node wants the connection. */
    unsigned state_ticks, ticks_since_read, ticks_since_write;
    unsigned ping_interval_ms, peer_timeout_ms; /* Zero means the default from the options. */
    struct myco_frame_parser frames;
    uint64_t frames_added_to_metric;
    struct myco__lane lanes[MYCO__SEND_QUEUE_COUNT];
    struct myco__send_chunk chunk; /* A partly written chunk, which is finished before any other. */
    bool is_writing;               /* A uv_write() of `chunk` or of TLS data is in flight. */
    bool is_shut_down;
    struct myco__tls *tls;    /* NULL for plain TCP. */
    uint64_t call_request_id; /* The request ID of a call connection (calls.h), or 0. */
    uv_connect_t connect_request;
    uv_write_t write;
    uv_shutdown_t shutdown;
};

struct myco__peer {
    uint64_t id;
    struct myco_addr addr;
    uint64_t generation;                /* The newest generation seen. */
    uint64_t session;                   /* Increases each time the link is lost. */
    struct myco__conn *main_conn;       /* The main connection, or NULL. */
    struct myco__conn *dial_conn;       /* The outgoing attempt, until it succeeds or fails. */
    uint64_t dial_at_ms;                /* MYCO__NEVER if no dial is scheduled. */
    uint64_t call_conn_dial_at_ms;      /* When a call connection may be dialled, or MYCO__NEVER. */
    uint64_t backoff_ms;                /* 0 means an immediate redial. */
    enum myco_net_refusal last_refusal; /* The last rejection that was logged. */
    enum myco_down_reason last_dial_failure; /* The last dial failure that was logged. */
};

struct myco_net {
    struct myco_transport transport; /* The interface that the core uses. */
    uv_loop_t *loop;
    uv_tcp_t listener;
    struct myco_os_acceptor *acceptor;
    uv_timer_t tick_timer, dial_timer;
    unsigned idle_sleep_ms; /* Extra delay of the tick timer in idle mode. */
    uint64_t tick_due_ms;   /* On the clock of uv_now(). */
    uv_prepare_t before_poll_hook;
    uv_check_t after_poll;
    /* Active while data is left to flush, so that poll does not block. */
    uv_idle_t pending_flush_idle_handle;
    struct myco_transport_events events;
    struct myco_net_options options; /* A copy, without the strings. */
    char name[MYCO_HELLO_NAME_MAX + 1];
    void *tls_context; /* NULL for plain TCP. */
    char *tls_dir;
    struct myco_net_tls_status tls_status;
    bool can_sign;                  /* This node can issue certificates to new nodes. */
    uint64_t tls_hash, polled_hash; /* Hashes of the TLS files: those in use, and those on disk. */
    uint64_t next_tls_check_ms;     /* When the TLS directory is next checked for changes. */
    bool crl_renewal_tried, crl_warning_done;
    uint64_t last_enrolment_id;
    struct myco_map peers;
    struct myco_map call_conns; /* Connections from other nodes' application threads, by tag. */
    struct myco_list conns, dirty;
    struct myco_list spare_send_buffers;
    unsigned free_batch_count, batches_in_use, incoming_count, up_count;
    uint64_t last_session, backoff_count;
    uint64_t refusal_counts[MYCO_NET_REFUSED_COUNT], warned_ms[MYCO_NET_REFUSED_COUNT];
    struct {
        uint64_t logged_count, next_log_ms;
    } shortages; /* See base/descriptors.h. */
    bool is_closing;
    unsigned handle_count; /* The net's own handles that are still open. */
    void (*on_closed)(void *data);
    void *on_closed_data;
    uint8_t shared_read_buffer[MYCO__READ_SIZE]; /* Shared by all connections of the loop. */
};

/* accept_and_dial.c: listening and dialling. */
int myco__listen(struct myco_net *net, struct myco_addr *bound, struct myco_err *err);
void myco__dial_soon(struct myco_net *net, struct myco__peer *peer); /* Without backoff. */
void myco__dial_with_backoff(struct myco_net *net, struct myco__peer *peer);
void myco__conn_dial(struct myco__conn *conn); /* Connects to conn->addr, and starts it. */

/* conn_and_timeouts.c: the lifecycle of a connection: reading, timeouts and closing. */
struct myco__conn *myco__conn_new(struct myco_net *net, bool dialled);
void myco__conn_start(struct myco__conn *conn); /* Starts TLS, reading and HELLO. */
void myco__conn_set_state(struct myco__conn *conn, enum myco__conn_state state);
/* Both send GOODBYE and close gracefully. myco__conn_dismiss() also calls on_down, if needed. */
void myco__conn_send_goodbye(struct myco__conn *conn, uint8_t reason);
void myco__conn_dismiss(struct myco__conn *conn, uint8_t goodbye, enum myco_down_reason reason);
void myco__conn_close(struct myco__conn *conn); /* Does not call on_down. */
void myco__conn_tick(struct myco__conn *conn);
bool myco__conn_is_being_accepted(const struct myco__conn *conn); /* Limited by `incoming_max`. */
bool myco__conn_is_closing(const struct myco__conn *conn);        /* Lingering or closed. */

/* peer.c: the handshake that chooses a peer's main connection, and the peer events. */
struct myco__peer *myco__peer_get(struct myco_net *net, uint64_t id);
void myco__conn_send_frame(struct myco__conn *conn, struct myco_buf *frame); /* Takes ownership. */
void myco__conn_send_hello(struct myco__conn *conn);
void myco__conn_on_link_frame(struct myco__conn *conn, const struct myco_frame_message *message);
void myco__conn_advance_handshake(struct myco__conn *conn);
/* Updates the peer of a connection that has already ended, and calls on_down if needed. */
void myco__conn_report_end(struct myco__conn *conn, enum myco_down_reason reason);
/* Closes a broken connection, and then calls myco__conn_report_end(). */
void myco__conn_abort(struct myco__conn *conn, enum myco_down_reason reason);

/* refuse.c */
void myco__conn_refuse(struct myco__conn *conn, enum myco_net_refusal reason, const char *detail);

/* send_queue.c */
void myco__lanes_init(struct myco__conn *conn);
void myco__lanes_free(struct myco__conn *conn);
int myco__lane_enqueue_message(
    struct myco__conn *conn, enum myco_lane lane, uint8_t type, struct myco_buf *payload);
void myco__lane_put_link_frames(
    struct myco__conn *conn, struct myco_buf *frames); /* Takes ownership. */
void myco__lanes_discard_queued(
    struct myco__conn *conn); /* Drops queued data, unless partly written. */
bool myco__lanes_are_empty(const struct myco__conn *conn);
size_t myco__lanes_gather(
    struct myco__conn *conn, struct myco__send_chunk *chunks, size_t count, size_t size_max);
size_t myco__chunk_size(const struct myco__send_chunk *chunk);
/* Points `bufs` at the chunk's unwritten bytes, and returns the number of buffers used. */
unsigned myco__chunk_fill_write_buffers(const struct myco__send_chunk *chunk, uv_buf_t bufs[2]);
void myco__chunk_mark_written(struct myco__conn *conn, const struct myco__send_chunk *chunk);
void myco__batch_pool_free(struct myco_net *net);

/* flush.c: writing to sockets. */
void myco__conn_mark_dirty(struct myco__conn *conn);
void myco__flush_all(struct myco_net *net);

/* calls.c: the pool of connections for direct calls from threads. `calls` may be NULL. */
uint64_t myco__calls_next_peer_to_dial(struct myco_call_pool *calls); /* A peer to dial, or 0. */
/* Gives the pool the TLS state and a copy of the socket of `from`. The caller closes `from`. */
bool myco__calls_adopt_connection(struct myco_call_pool *calls, struct myco__conn *from);
/* Closes the connections to a peer (0: all) once they are idle. Returns whether any is in use. */
MYCO_OPTIONAL_RESULT bool myco__calls_close_idle(
    struct myco_call_pool *calls, uint64_t peer, bool interrupt);
void myco__calls_tick(struct myco_call_pool *calls, uint64_t now_ms);

void myco__calls_dial(struct myco_net *net); /* Dials if a thread lacks an idle call connection. */
void myco__calls_accept(struct myco__conn *conn); /* Accepts a call connection after its HELLO. */
void myco__calls_add_to_pool(struct myco__conn *conn); /* Adds a dialled connection to the pool. */
/* Returns the connection on which to send a message to a peer that is up. */
struct myco__conn *myco__calls_select_conn(
    const struct myco__peer *peer, uint8_t type, const struct myco_buf *payload);
void myco__calls_peer_lost(struct myco_net *net, uint64_t id);

/* net.c */
void myco__net_conn_freed(struct myco_net *net);

/* cert_reload_and_revocation.c: reloading certificates, and enrolling clients that have none. */
int myco__certificates_open(struct myco_net *net, const char *dir, struct myco_err *err);
void myco__certificates_tick(struct myco_net *net);
bool myco__conn_is_trusted(const struct myco__conn *conn, const char *name);
bool myco__conn_is_anonymous(const struct myco__conn *conn); /* It presented no certificate. */
void myco__conn_on_enrol_frame(struct myco__conn *conn, const struct myco_frame_message *message);

/* gossip_key_catch_up.c: gossip keys for peers that have a certificate. */
void myco__request_gossip_keys(struct myco__conn *conn);
/* Handles a request for gossip keys, or its reply. Returns false for any other frame. */
bool myco__key_exchange_on_frame(struct myco__conn *conn, const struct myco_frame_message *message);

/* tls.c: OpenSSL between the socket and the frames. */
void *myco__tls_context_new(const char *dir, struct myco_err *err); /* NULL on failure. */
void myco__tls_context_free(void *context);
/* Lets a client complete the handshake without a certificate. */
int myco__tls_allow_anonymous(void *context, struct myco_err *err);
/* Fills `status` with the expiry times and the CAs. Returns EDENIED if peers with the same ca.pem
 * would reject this node's certificate under the name `name`. Ignores crl.pem. */
int myco__tls_check_own_cert(
    void *context, const char *name, struct myco_net_tls_status *status, struct myco_err *err);
/* Returns when crl.pem expires, or 0 if there is none. */
uint64_t myco__tls_crl_expires_s(void *context);
/* Creates a TLS session. `records_max` limits the records per key; 0 means 4 million. */
struct myco__tls *myco__tls_new(void *context, bool dialled, unsigned records_max);
void myco__tls_free(struct myco__tls *tls);
/* Starts the handshake, which may produce bytes to write. */
int myco__tls_start(struct myco__tls *tls);
/* Consumes bytes from the socket. On EPROTO, myco__tls_error_message() has the reason. */
int myco__tls_receive(struct myco__tls *tls, struct myco_slice ciphertext);
/* Decrypts into `bytes`. Returns the size, 0 if no more data is available, or EPROTO. */
int myco__tls_read(struct myco__tls *tls, uint8_t *bytes, size_t size);
bool myco__tls_is_established(const struct myco__tls *tls);
bool myco__tls_has_peer_cert(const struct myco__tls *tls);
/* Returns whether the peer's certificate lists `name`, or the wildcard "*". */
bool myco__tls_peer_has_name(const struct myco__tls *tls, const char *name);
/* Returns the Unix time at which the peer's certificate was signed. Only our own CA records that
 * (base/certificate_authority.h), so for other certificates it returns the start of their
 * validity. */
uint64_t myco__tls_peer_signing_time_s(const struct myco__tls *tls);
/* Returns whether this context would still accept the peer's certificate. */
bool myco__tls_peer_is_valid(const struct myco__tls *tls, void *context);
/* Updates the traffic key if it has reached its record limit. Call it before a write. */
bool myco__tls_rekey_if_due(struct myco__tls *tls);
int myco__tls_write(struct myco__tls *tls, struct myco_slice plain); /* After the handshake. */
/* Returns the bytes to write to the socket. They are valid until myco__tls_consume_output(). */
struct myco_slice myco__tls_pending_output(struct myco__tls *tls);
void myco__tls_consume_output(struct myco__tls *tls, size_t size);
const char *myco__tls_error_message(const struct myco__tls *tls);
