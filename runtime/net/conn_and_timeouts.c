/* The lifecycle of one connection: starting, reading, timeouts and closing.
 *
 *     DIALLING ──→ HANDSHAKE ──→ WAITING ──→ UP
 *        │            │             │         │      peer.c makes these transitions
 *        └────────────┴─────┬───────┴─────────┘
 *                           ↓
 *               (LINGERING) → CLOSED → freed in uv_close's callback
 *
 * Timeouts count the ticks of a running loop, and not clock time. So a process that was stopped for
 * a minute sees only one tick, reads its sockets, and declares no peer dead. */
#include "base/assert.h"
#include "base/err.h"
#include "base/fault_injection.h"
#include "base/mem.h"
#include "net/net_private.h"
#include "platform/descriptors.h"
#include "platform/race_detector.h"
#include "platform/socket.h"
#include "wire/feature.h"
#include "wire/message.h"

#define NOTSENT_LOWAT        (16 * 1024) /* Limits the unsent bytes in the kernel. */
#define LINGER_TICKS_MAX     2
#define TLS_HANDSHAKE_RECORD 22

bool myco__conn_is_being_accepted(const struct myco__conn *conn)
{
    bool in_handshake = conn->state == MYCO__CONN_HANDSHAKE || conn->state == MYCO__CONN_WAITING;
    return in_handshake && !conn->is_outbound;
}

void myco__conn_set_state(struct myco__conn *conn, enum myco__conn_state state)
{
    if (conn->state == MYCO__CONN_SERVING_CALLS)
        myco_map_del(&conn->net->call_conns, conn->call_request_id);
    conn->net->incoming_count -= myco__conn_is_being_accepted(conn);
    conn->state = state;
    conn->state_ticks = 0;
    conn->net->incoming_count += myco__conn_is_being_accepted(conn);
}

struct myco__conn *myco__conn_new(struct myco_net *net, bool dialled)
{
    struct myco__conn *conn = myco_alloc(sizeof *conn);
    conn->net = net;
    conn->is_outbound = dialled;
    conn->state = MYCO__CONN_DIALLING;
    int status = uv_tcp_init(net->loop, &conn->tcp);
    MYCO_ASSERT(status == 0); /* It cannot fail, because it creates no socket yet. */
    conn->tcp.data = conn;
    myco_list_append(&net->conns, &conn->link);
    myco_list_init(&conn->dirty_link);
    myco__lanes_init(conn);
    return conn;
}

static void set_socket_options(struct myco__conn *conn)
{
    myco_socket_t socket = myco_os_socket_of(&conn->tcp);
    uv_tcp_nodelay(&conn->tcp, 1);
    myco_os_close_on_fork(socket);
    myco_os_tcp_limit_unsent(socket, NOTSENT_LOWAT);
    myco_os_tcp_set_user_timeout(socket, conn->net->options.timeout_ms);
}

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *buf)
{
    (void)hint;
    struct myco__conn *conn = handle->data;
    *buf = uv_buf_init((char *)conn->net->shared_read_buffer, MYCO__READ_SIZE);
}

static void on_read(uv_stream_t *stream, ssize_t size, const uv_buf_t *buf);

static bool start_tls(struct myco__conn *conn)
{
    conn->tls = myco__tls_new(
        conn->net->tls_context, conn->is_outbound, conn->net->options.tls_records_max);
    return conn->tls != NULL && myco__tls_start(conn->tls) == 0;
}

static bool apply_tls_mode(struct myco__conn *conn)
{
    enum myco_tls_mode mode = conn->net->options.tls_mode;
    if (conn->net->tls_context == NULL) return true;
    if (conn->is_outbound)
        return (mode == MYCO_TLS_ACCEPT && !conn->requests_keys) || start_tls(conn);
    conn->tls_undecided = mode != MYCO_TLS_REQUIRE;
    return conn->tls_undecided || start_tls(conn);
}

/* The dialling side sends HELLO first. The other side replies once it knows the peer. */
void myco__conn_start(struct myco__conn *conn)
{
    set_socket_options(conn);
    if (!apply_tls_mode(conn) || uv_read_start((uv_stream_t *)&conn->tcp, on_alloc, on_read) != 0) {
        myco__conn_abort(conn, MYCO_DOWN_RESET);
        return;
    }
    if (conn->requests_keys)
        myco__request_gossip_keys(conn);
    else if (conn->is_outbound)
        myco__conn_send_hello(conn);
    myco__conn_mark_dirty(conn);
}

bool myco__conn_is_closing(const struct myco__conn *conn)
{
    return conn->state == MYCO__CONN_LINGERING || conn->state == MYCO__CONN_CLOSED;
}

static void on_frame(struct myco__conn *conn, const struct myco_frame_message *message)
{
    if (myco__conn_is_anonymous(conn)) {
        myco__conn_on_enrol_frame(conn, message);
        return;
    }
    if (message->lane == MYCO_FRAME_LANE_LINK) {
        if (!myco__key_exchange_on_frame(conn, message)) myco__conn_on_link_frame(conn, message);
        return;
    }
    if (conn->call_request_id && message->type != MYCO_MESSAGE_REQUEST) {
        myco__conn_refuse(conn, MYCO_NET_REFUSED_GARBAGE, "a call connection takes only requests");
        return;
    }
    /* The connection must be up here, because the frame parser rejects earlier messages. */
    const struct myco_transport_events *events = &conn->net->events;
    events->on_message(conn->id, message->type, message->payload, events->data);
}

static void receive_plaintext(struct myco__conn *conn, struct myco_slice bytes)
{
    struct myco_frame_message message;
    struct myco_err err = {0};
    int status = 1;
    while (status == 1 && !myco__conn_is_closing(conn)) {
        status = myco_frame_parser_next(&conn->frames, &bytes, &message, &err);
        if (status == 1) on_frame(conn, &message);
    }
    uint64_t new_frames = conn->frames.frame_count - conn->frames_added_to_metric;
    conn->frames_added_to_metric = conn->frames.frame_count;
    MYCO_METRIC_ADD(conn->net->options.metrics, FRAMES_IN, new_frames);
    if (status >= 0 || myco__conn_is_closing(conn)) return;
    if (status == MYCO_ENOMEM) /* Not the peer's fault. */
        myco__conn_abort(conn, MYCO_DOWN_RESET);
    else
        myco__conn_refuse(conn, MYCO_NET_REFUSED_GARBAGE, err.message);
}

static void on_tls_error(struct myco__conn *conn)
{
    if (conn->state == MYCO__CONN_UP || conn->state == MYCO__CONN_SERVING_CALLS)
        myco__conn_abort(conn, MYCO_DOWN_RESET);
    else
        myco__conn_refuse(conn, MYCO_NET_REFUSED_TLS, myco__tls_error_message(conn->tls));
}

/* OpenSSL copies the ciphertext, so its read buffer can be reused for the plaintext. */
static void receive_tls(struct myco__conn *conn, struct myco_slice ciphertext)
{
    int read_size = myco__tls_receive(conn->tls, ciphertext);
    uint8_t *plaintext = conn->net->shared_read_buffer;
    while (
        read_size == 0 && (read_size = myco__tls_read(conn->tls, plaintext, MYCO__READ_SIZE)) > 0) {
        receive_plaintext(conn, myco_bytes(plaintext, (size_t)read_size));
        if (myco__conn_is_closing(conn)) return;
        read_size = 0;
    }
    if (read_size < 0) on_tls_error(conn);
    /* There may be a handshake message or an alert to send. */
    if (conn->state != MYCO__CONN_CLOSED) myco__conn_mark_dirty(conn);
}

/* Starts TLS if the first byte is that of a TLS handshake (22). A plain connection starts with the
 * low byte of HELLO's size, which is 46 to 255. Returns false if the connection was lost. */
static bool detect_tls(struct myco__conn *conn, uint8_t first_byte)
{
    conn->tls_undecided = false;
    if (first_byte != TLS_HANDSHAKE_RECORD || start_tls(conn)) return true;
    myco__conn_abort(conn, MYCO_DOWN_RESET);
    return false;
}

static void on_read(uv_stream_t *stream, ssize_t size, const uv_buf_t *buf)
{
    struct myco__conn *conn = stream->data;
    if (size == 0 || conn->state == MYCO__CONN_CLOSED) return;
    if (size > 0 && MYCO_FAULT("net.read")) size = UV_ECONNRESET;
    if (size < 0) {
        myco__conn_abort(conn, MYCO_DOWN_RESET);
        return;
    }
    myco_race_acquire(MYCO_RACE_NODES); /* The peer may be in this process. */
    conn->ticks_since_read = 0;
    MYCO_METRIC_ADD(conn->net->options.metrics, BYTES_IN, (uint64_t)size);
    if (conn->state == MYCO__CONN_LINGERING) return;
    bool is_unidentified = conn->state == MYCO__CONN_HANDSHAKE && !conn->is_outbound;
    if (is_unidentified && (conn->pre_hello_bytes += (size_t)size) > MYCO__PRE_HELLO_BYTES_MAX) {
        myco__conn_refuse(conn, MYCO_NET_REFUSED_OVERSIZED, "");
        return;
    }
    struct myco_slice bytes = myco_bytes(buf->base, (size_t)size);
    if (conn->tls_undecided && !detect_tls(conn, (uint8_t)buf->base[0])) return;
    if (conn->tls != NULL)
        receive_tls(conn, bytes);
    else
        receive_plaintext(conn, bytes);
}

static unsigned ms_to_ticks(const struct myco_net *net, unsigned ms)
{
    unsigned tick_ms = net->options.ping_ms / 2;
    return ms / tick_ms + (ms % tick_ms != 0);
}

/* A node with many links pings less often, and tells the peer its interval. That is safe: gossip
 * detects a dead node sooner, and so does the TCP user timeout if data is unacknowledged. */
static void send_ping(struct myco__conn *conn)
{
    const struct myco_net_options *options = &conn->net->options;
    struct myco_buf frame = {0};
    uint64_t interval_ms = conn->net->up_count * UINT64_C(1000) / options->pings_per_s_max;
    bool use_long_interval = interval_ms > options->ping_ms &&
                             myco_features_has(conn->features, MYCO_FEATURE_PING_INTERVAL);
    conn->ping_interval_ms = use_long_interval ? (unsigned)interval_ms : 0;
    myco_link_put_ping(&frame, conn->ping_interval_ms);
    myco__conn_send_frame(conn, &frame);
}

static void tick_main_conn(struct myco__conn *conn)
{
    const struct myco_net_options *options = &conn->net->options;
    struct myco__peer *peer = myco__peer_get(conn->net, conn->id);
    if (conn->state_ticks >= 2) peer->backoff_ms = 0; /* The link is stable: reset the backoff. */
    unsigned timeout_ms =
        conn->peer_timeout_ms > options->timeout_ms ? conn->peer_timeout_ms : options->timeout_ms;
    unsigned ping_ms = conn->ping_interval_ms ? conn->ping_interval_ms : options->ping_ms;
    if (++conn->ticks_since_read >= ms_to_ticks(conn->net, timeout_ms))
        myco__conn_abort(conn, MYCO_DOWN_TIMEOUT);
    else if (++conn->ticks_since_write >= ms_to_ticks(conn->net, ping_ms) && !conn->is_writing)
        send_ping(conn);
}

void myco__conn_tick(struct myco__conn *conn)
{
    struct myco_net *net = conn->net;
    conn->state_ticks++;
    switch (conn->state) {
    case MYCO__CONN_DIALLING:
    case MYCO__CONN_HANDSHAKE:
        if (conn->state_ticks < ms_to_ticks(net, net->options.handshake_timeout_ms)) break;
        if (conn->is_outbound)
            myco__conn_abort(conn, MYCO_DOWN_TIMEOUT);
        else
            myco__conn_refuse(conn, MYCO_NET_REFUSED_TIMEOUT, "");
        break;
    case MYCO__CONN_WAITING:
        if (conn->state_ticks >= ms_to_ticks(net, net->options.unlinked_timeout_ms))
            myco__conn_dismiss(conn, MYCO_GOODBYE_UNWANTED, MYCO_DOWN_CLOSED);
        break;
    case MYCO__CONN_UP: tick_main_conn(conn); break;
    case MYCO__CONN_LINGERING:
        if (conn->state_ticks >= LINGER_TICKS_MAX) myco__conn_close(conn);
        break;
    case MYCO__CONN_SERVING_CALLS:
    case MYCO__CONN_CLOSED: break;
    }
}

static void on_closed(uv_handle_t *handle)
{
    struct myco__conn *conn = handle->data;
    struct myco_net *net = conn->net;
    myco_list_remove(&conn->link);
    myco__lanes_free(conn);
    myco_frame_parser_free(&conn->frames);
    myco__tls_free(conn->tls);
    myco_free(conn);
    myco__net_conn_freed(net);
}

void myco__conn_close(struct myco__conn *conn)
{
    if (conn->state == MYCO__CONN_CLOSED) return;
    myco__conn_set_state(conn, MYCO__CONN_CLOSED);
    myco_list_remove(&conn->dirty_link);
    myco_os_connection_close(&conn->tcp, on_closed);
}

/* Drops the queued data, sends GOODBYE (unless `reason` is 0), and waits for the peer to close. If
 * this side closed while the peer is still sending, a reset could discard the GOODBYE. */
void myco__conn_send_goodbye(struct myco__conn *conn, uint8_t reason)
{
    if (myco__conn_is_closing(conn)) return;
    if (conn->state == MYCO__CONN_DIALLING) {
        myco__conn_close(conn);
        return;
    }
    myco__lanes_discard_queued(conn);
    struct myco_buf frame = {0};
    if (reason != 0) {
        myco_link_put_goodbye(&frame, reason);
        myco__lane_put_link_frames(conn, &frame);
    }
    myco__conn_set_state(conn, MYCO__CONN_LINGERING);
    myco__conn_mark_dirty(conn);
}

void myco__conn_dismiss(struct myco__conn *conn, uint8_t goodbye, enum myco_down_reason reason)
{
    myco__conn_send_goodbye(conn, goodbye);
    myco__conn_report_end(conn, reason);
}
