/* A peer whose frames a test sends and reads one by one, with or without TLS. It shares the loop of
 * the node under test, and each function runs that loop until it has its result. */
#pragma once

#include "net/net_private.h"
#include "net_kit.h"
#include "os_kit.h"

struct peer_listener {
    uv_tcp_t tcp;
    struct myco_addr addr;
    bool has_connection;
};

struct peer {
    uv_tcp_t tcp;
    struct myco__tls *tls;
    struct myco_frame_parser frames;
    struct myco_buf input; /* Plaintext, of which `parsed_size` bytes have been consumed. */
    size_t parsed_size;
    struct myco_frame_message frame; /* The last frame that peer_receive() returned. */
    bool has_ended;
};

/* Runs the loop until the condition holds. Unlike kit_until(), this does not count as a test. */
#define peer_await(loop, condition)                                                                \
    for (uint64_t until_ms = kit_now_ms() + KIT_WAIT_MS; !(condition); peer_turn(loop))            \
        if (kit_now_ms() > until_ms) bail_out("timed out waiting for: %s", #condition)

static inline void peer_turn(uv_loop_t *loop)
{
    uv_run(loop, UV_RUN_NOWAIT);
    kit_sleep_ms(1);
}

static inline void peer_on_handle_closed(uv_handle_t *handle)
{
    handle->data = NULL;
}

static inline void peer_close_handle(uv_tcp_t *tcp)
{
    uv_close((uv_handle_t *)tcp, peer_on_handle_closed);
    while (tcp->data) uv_run(tcp->loop, UV_RUN_NOWAIT);
}

static inline void peer_on_connection(uv_stream_t *stream, int status)
{
    if (status) bail_out("cannot accept a connection: %s", uv_strerror(status));
    ((struct peer_listener *)stream->data)->has_connection = true;
}

static inline void peer_listen(struct peer_listener *listener, uv_loop_t *loop)
{
    struct sockaddr_storage address;
    int size = sizeof address;
    *listener = (struct peer_listener){.addr = {.ip = {127, 0, 0, 1}, .family = 4}};
    myco_addr_to_sockaddr(&listener->addr, &address);
    if (uv_tcp_init(loop, &listener->tcp) ||
        uv_tcp_bind(&listener->tcp, (struct sockaddr *)&address, 0) ||
        uv_listen((uv_stream_t *)&listener->tcp, 16, peer_on_connection) ||
        uv_tcp_getsockname(&listener->tcp, (struct sockaddr *)&address, &size))
        bail_out("cannot listen on the loopback address");
    listener->tcp.data = listener;
    myco_addr_from_sockaddr(&listener->addr, &address);
}

/* Bypasses TLS. The bytes must fit in the socket's buffer. */
static inline void peer_send_raw(struct peer *peer, struct myco_slice bytes)
{
    uv_buf_t buf = uv_buf_init((char *)(uintptr_t)bytes.data, (unsigned)bytes.size);
    if (bytes.size && uv_try_write((uv_stream_t *)&peer->tcp, &buf, 1) != (int)bytes.size)
        peer->has_ended = true;
}

static inline void peer_flush_tls(struct peer *peer)
{
    struct myco_slice output = myco__tls_pending_output(peer->tls);
    peer_send_raw(peer, output);
    myco__tls_consume_output(peer->tls, output.size);
}

static inline void peer_on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *buf)
{
    static char bytes[16 * 1024];
    (void)handle, (void)hint;
    *buf = uv_buf_init(bytes, sizeof bytes);
}

static inline void peer_on_read(uv_stream_t *stream, ssize_t size, const uv_buf_t *buf)
{
    struct peer *peer = stream->data;
    if (size < 0) peer->has_ended = true;
    if (size <= 0) return;
    if (!peer->tls) {
        myco_buf_bytes(&peer->input, buf->base, (size_t)size);
        return;
    }
    int rc = myco__tls_receive(peer->tls, myco_bytes(buf->base, (size_t)size));
    while (rc >= 0 && (rc = myco__tls_read(peer->tls, (uint8_t *)buf->base, buf->len)) > 0)
        myco_buf_bytes(&peer->input, buf->base, (size_t)rc);
    peer_flush_tls(peer);
    if (rc < 0) peer->has_ended = true;
}

static inline void peer_start(struct peer *peer, void *tls_context, bool is_dialler)
{
    peer->tcp.data = peer;
    peer->frames.version = MYCO_WIRE_VERSION_HIGHEST;
    uv_tcp_nodelay(&peer->tcp, 1);
    uv_read_start((uv_stream_t *)&peer->tcp, peer_on_alloc, peer_on_read);
    if (!tls_context) return;
    peer->tls = myco__tls_new(tls_context, is_dialler, 0);
    if (!peer->tls || myco__tls_start(peer->tls)) bail_out("cannot start TLS");
    peer_flush_tls(peer);
    peer_await(peer->tcp.loop, myco__tls_is_established(peer->tls) || peer->has_ended);
}

/* `tls_context` is an SSL_CTX, or NULL for plain TCP. */
static inline void peer_dial(
    struct peer *peer, uv_loop_t *loop, const struct myco_addr *addr, void *tls_context)
{
    myco_socket_t socket;
    *peer = (struct peer){0};
    if (myco_os_tcp_connect(addr, KIT_WAIT_MS, &socket) || uv_tcp_init(loop, &peer->tcp) ||
        uv_tcp_open(&peer->tcp, (uv_os_sock_t)socket))
        bail_out("cannot connect to the node");
    peer_start(peer, tls_context, true);
}

static inline void peer_accept(struct peer *peer, struct peer_listener *listener, void *tls_context)
{
    *peer = (struct peer){0};
    peer_await(listener->tcp.loop, listener->has_connection);
    listener->has_connection = false;
    if (uv_tcp_init(listener->tcp.loop, &peer->tcp) ||
        uv_accept((uv_stream_t *)&listener->tcp, (uv_stream_t *)&peer->tcp))
        bail_out("cannot accept the node's connection");
    peer_start(peer, tls_context, false);
}

static inline void peer_close(struct peer *peer)
{
    peer_close_handle(&peer->tcp);
    myco__tls_free(peer->tls);
    myco_frame_parser_free(&peer->frames);
    myco_buf_free(&peer->input);
}

/* Sends the frames, and frees them. */
static inline void peer_send(struct peer *peer, struct myco_buf *frames)
{
    if (!peer->tls)
        peer_send_raw(peer, myco_buf_as_slice(frames));
    else if (myco__tls_write(peer->tls, myco_buf_as_slice(frames)) == 0)
        peer_flush_tls(peer);
    myco_buf_free(frames);
}

static inline void peer_put_frame(
    struct myco_buf *frames, uint8_t lane, uint8_t type, struct myco_slice payload)
{
    uint8_t header[MYCO_FRAME_HEADER_SIZE];
    myco_frame_encode(
        header, &(struct myco_frame){.size = (uint32_t)payload.size,
                    .version = lane == MYCO_FRAME_LANE_LINK ? 0 : MYCO_WIRE_VERSION_HIGHEST,
                    .type = type,
                    .lane = lane});
    myco_buf_bytes(frames, header, sizeof header);
    myco_buf_bytes(frames, payload.data, payload.size);
}

static inline void peer_send_frame(
    struct peer *peer, uint8_t lane, uint8_t type, struct myco_slice payload)
{
    struct myco_buf frames = {0};
    peer_put_frame(&frames, lane, type, payload);
    peer_send(peer, &frames);
}

static inline void peer_send_hello(struct peer *peer, struct myco_hello hello)
{
    struct myco_buf frames = {0};
    myco_link_put_hello(&frames, &hello);
    peer_send(peer, &frames);
}

static inline void peer_send_goodbye(struct peer *peer, uint8_t reason)
{
    peer_send_frame(peer, MYCO_FRAME_LANE_LINK, MYCO_LINK_GOODBYE, myco_bytes(&reason, 1));
}

/* The HELLO of a peer named "peer" that has linked the node. */
static inline struct myco_hello peer_hello(uint64_t id)
{
    return (struct myco_hello){.version_lowest = MYCO_WIRE_VERSION_LOWEST,
        .version_highest = MYCO_WIRE_VERSION_HIGHEST,
        .features = {{UINT64_MAX >> 1}},
        .cluster = 42,
        .id = id,
        .generation = 1,
        .session = 1,
        .name = "peer"};
}

static inline bool peer_parse(struct peer *peer, uint8_t lane, uint8_t type)
{
    while (peer->parsed_size < peer->input.size) {
        struct myco_slice rest =
            myco_bytes(peer->input.data + peer->parsed_size, peer->input.size - peer->parsed_size);
        int rc = myco_frame_parser_next(&peer->frames, &rest, &peer->frame, NULL);
        peer->parsed_size = peer->input.size - rest.size;
        if (rc < 0) bail_out("the node sent an invalid frame");
        if (rc == 1 && peer->frame.lane == lane && peer->frame.type == type) return true;
    }
    return false;
}

/* Skips frames until one of this type arrives. Returns false if the connection ends first. */
static inline bool peer_receive(struct peer *peer, uint8_t lane, uint8_t type)
{
    bool is_found;
    peer_await(peer->tcp.loop, (is_found = peer_parse(peer, lane, type)) || peer->has_ended);
    return is_found;
}

static inline void peer_expect(struct peer *peer, enum myco_link_frame type)
{
    if (!peer_receive(peer, MYCO_FRAME_LANE_LINK, type))
        bail_out("the node closed the connection instead of sending link frame %d", type);
}

/* Returns the reason in the node's GOODBYE, or 0 if the connection ends without one. */
static inline uint8_t peer_goodbye_reason(struct peer *peer)
{
    uint8_t reason = 0;
    if (peer_receive(peer, MYCO_FRAME_LANE_LINK, MYCO_LINK_GOODBYE))
        myco_link_get_goodbye(&reason, peer->frame.payload);
    return reason;
}
