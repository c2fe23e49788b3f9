/* Accepts incoming connections, and dials peers. A new or disconnected peer is dialled at once.
 * Retry delays start at 20 ms and double up to a second. Jitter shortens each by up to half, so
 * that nodes that were disconnected together do not reconnect together. One timer serves all
 * peers. */
#include <string.h>

#include "base/backoff.h"
#include "base/descriptors.h"
#include "base/err.h"
#include "base/hash.h"
#include "net/net_private.h"
#include "platform/socket.h"
#include "platform/uv_errno.h"

#define LISTEN_BACKLOG 128

/* Returns whether too many handshakes are pending, in total or from this connection's address. */
static bool exceeds_handshake_limits(const struct myco__conn *conn)
{
    const struct myco_net *net = conn->net;
    unsigned same_addr_conn_count = 0;
    if (net->incoming_count >= net->options.incoming_max) return true;
    if (net->incoming_count < net->options.incoming_per_addr_max) return false;
    MYCO_LIST_EACH_OF (const struct myco__conn, other, &net->conns, link)
        same_addr_conn_count += myco__conn_is_being_accepted(other) &&
                                memcmp(other->addr.ip, conn->addr.ip, sizeof conn->addr.ip) == 0;
    return same_addr_conn_count >= net->options.incoming_per_addr_max;
}

static void on_incoming(uv_stream_t *listener, int status)
{
    struct myco_net *net = listener->data;
    if (status != 0) myco_descriptors_count_shortage();
    if (status != 0 || net->is_closing) return;
    struct myco__conn *conn = myco__conn_new(net, false);
    if (myco_os_accept(net->acceptor, &conn->tcp) != 0 ||
        !myco_descriptors_admit(myco_os_socket_of(&conn->tcp), MYCO_DESCRIPTOR_PEER)) {
        myco__conn_close(conn);
        return;
    }
    struct sockaddr_storage from;
    int address_size = sizeof from;
    if (uv_tcp_getpeername(&conn->tcp, (struct sockaddr *)&from, &address_size) == 0)
        (void)myco_addr_from_sockaddr(&conn->addr, &from); /* A TCP socket has an IP address. */
    if (exceeds_handshake_limits(conn)) {
        myco__conn_refuse(conn, MYCO_NET_REFUSED_TOO_MANY, "");
        return;
    }
    myco__conn_set_state(conn, MYCO__CONN_HANDSHAKE);
    myco__conn_start(conn);
}

int myco__listen(struct myco_net *net, struct myco_addr *bound, struct myco_err *err)
{
    struct sockaddr_storage address = {0};
    if (net->options.listen.family == 0)
        return myco_err(err, MYCO_EINVAL,
            "no address to listen on for peer connections: set the option 'listen'");
    myco_addr_to_sockaddr(&net->options.listen, &address);
    myco_socket_t *socket = net->options.listening_socket;
    net->options.listening_socket = NULL;
    /* uv_tcp_bind() sets SO_REUSEADDR, so a restarted node can reuse its port. */
    int status = socket ? uv_tcp_open(&net->listener, (uv_os_sock_t)*socket)
                        : uv_tcp_bind(&net->listener, (struct sockaddr *)&address, 0);
    if (status == 0 && socket) *socket = MYCO_NO_SOCKET;
    if (status == 0)
        status = myco_os_listen(&net->acceptor, &net->listener, LISTEN_BACKLOG, on_incoming);
    int address_size = sizeof address;
    if (status == 0)
        status = uv_tcp_getsockname(&net->listener, (struct sockaddr *)&address, &address_size);
    char text[MYCO_ADDR_TEXT_MAX];
    if (status != 0) {
        myco_err(err, myco_err_from_errno(myco_os_errno_from_uv(status)), "%s: %s",
            myco_addr_text(&net->options.listen, text), uv_strerror(status));
        return myco_err_wrap(err, myco_err_code(err), "cannot listen for peers");
    }
    (void)myco_addr_from_sockaddr(bound, &address); /* A TCP socket has an IP address. */
    return 0;
}

static struct myco__peer *next_peer_to_dial(struct myco_net *net)
{
    struct myco__peer *first = NULL;
    MYCO_MAP_EACH (struct myco__peer, peer, &net->peers) {
        if (peer->dial_at_ms != MYCO__NEVER && (!first || peer->dial_at_ms < first->dial_at_ms))
            first = peer;
    }
    return first;
}

static void on_dial_timer(uv_timer_t *timer);

static void arm_dial_timer(struct myco_net *net)
{
    struct myco__peer *first = next_peer_to_dial(net);
    if (first == NULL) {
        uv_timer_stop(&net->dial_timer);
        return;
    }
    uint64_t now_ms = uv_now(net->loop);
    uint64_t delay_ms = first->dial_at_ms > now_ms ? first->dial_at_ms - now_ms : 0;
    uv_timer_start(&net->dial_timer, on_dial_timer, delay_ms, 0);
}

void myco__dial_soon(struct myco_net *net, struct myco__peer *peer)
{
    peer->dial_at_ms = uv_now(net->loop);
    arm_dial_timer(net);
}

void myco__dial_with_backoff(struct myco_net *net, struct myco__peer *peer)
{
    const struct myco_net_options *options = &net->options;
    uint64_t backoff_ms = peer->backoff_ms;
    /* The jitter only needs to differ between nodes. */
    uint64_t jitter = myco_hash_mix(options->id ^ options->generation, ++net->backoff_count);
    uint64_t delay_ms = backoff_ms - jitter % (backoff_ms / 2 + 1);
    peer->backoff_ms =
        myco_backoff_next(options->backoff_min_ms, options->backoff_max_ms, backoff_ms);
    peer->dial_at_ms = uv_now(net->loop) + delay_ms;
    arm_dial_timer(net);
}

static enum myco_down_reason to_down_reason(int status)
{
    switch (status) {
    case UV_ECONNREFUSED: return MYCO_DOWN_REFUSED;
    case UV_ECONNRESET:
    case UV_ECONNABORTED: return MYCO_DOWN_RESET;
    default: return MYCO_DOWN_TIMEOUT; /* The host is unreachable. */
    }
}

static void on_connected(uv_connect_t *request, int status)
{
    struct myco__conn *conn = request->data;
    if (conn->state == MYCO__CONN_CLOSED) return;
    if (status != 0) {
        myco__conn_abort(conn, to_down_reason(status));
        return;
    }
    myco__conn_set_state(conn, MYCO__CONN_HANDSHAKE);
    myco__conn_start(conn);
}

void myco__conn_dial(struct myco__conn *conn)
{
    struct sockaddr_storage address = {0};
    myco_addr_to_sockaddr(&conn->addr, &address);
    conn->connect_request.data = conn;
    int status = uv_tcp_connect(
        &conn->connect_request, &conn->tcp, (struct sockaddr *)&address, on_connected);
    if (status != 0) myco__conn_abort(conn, to_down_reason(status));
}

static void dial_peer(struct myco_net *net, struct myco__peer *peer)
{
    struct myco__conn *conn = myco__conn_new(net, true);
    conn->id = peer->id;
    conn->addr = peer->addr;
    peer->dial_conn = conn;
    myco__conn_dial(conn);
}

/* Resumes incoming handshakes that were paused until this node wanted a link to the peer. Returns
 * true if there was one, in which case the peer need not be dialled. */
static bool resume_waiting_conns(struct myco_net *net, struct myco__peer *peer)
{
    bool has_waiting = false;
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &net->conns, link) {
        if (conn->id != peer->id || conn->state != MYCO__CONN_WAITING) continue;
        has_waiting = true;
        myco__conn_advance_handshake(conn);
        if (myco__peer_get(net, conn->id) != peer) return true; /* A callback unlinked it. */
    }
    return has_waiting;
}

static void try_connect(struct myco_net *net, struct myco__peer *peer)
{
    uint64_t id = peer->id;
    peer->dial_at_ms = MYCO__NEVER;
    bool has_waiting_conns = resume_waiting_conns(net, peer);
    if (myco__peer_get(net, id) != peer || peer->main_conn != NULL || peer->dial_conn != NULL)
        return;
    if (has_waiting_conns)
        peer->dial_at_ms = uv_now(net->loop) + net->options.backoff_max_ms; /* Check again later. */
    else
        dial_peer(net, peer);
}

static void on_dial_timer(uv_timer_t *timer)
{
    struct myco_net *net = timer->data;
    uint64_t now_ms = uv_now(net->loop);
    struct myco__peer *peer;
    while (
        !net->is_closing && (peer = next_peer_to_dial(net)) != NULL && peer->dial_at_ms <= now_ms)
        try_connect(net, peer);
    if (!net->is_closing) arm_dial_timer(net);
}
