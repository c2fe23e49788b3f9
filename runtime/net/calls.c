/* The pool of connections on which application threads call other nodes directly (calls.h). The
 * thread that replaces a connection's entry in `idle` by 0 owns the connection. Only the event loop
 * closes sockets, so it can safely interrupt a caller with a shutdown at any time. */
#include "net/calls.h"

#include "base/descriptors.h"
#include "base/mem.h"
#include "net/net_private.h"
#include "platform/descriptors.h"
#include "platform/socket.h"
#include "wire/message.h"

#define RECEIVE_BUF_SIZE (16 * 1024)
#define READ_TIMEOUT_MS  10    /* The longest a read blocks before the caller switches to a wait. */
#define IDLE_TIMEOUT_MS  60000 /* After this time, an idle connection is closed. */
/* A connection that was idle for this long is checked before use. Checking one that is in constant
 * use would cost each call a system call, and could only find a close that is still in transit. */
#define CHECK_AFTER_IDLE_NS 100000
#define SLOT_MUST_CLOSE     UINT64_MAX /* An `idle` entry whose connection the loop must close. */

#define LOAD_ACQUIRE(at)         __atomic_load_n((at), __ATOMIC_ACQUIRE)
#define STORE_RELEASE(at, value) __atomic_store_n((at), (value), __ATOMIC_RELEASE)

struct myco_call_conn {
    struct myco_metrics *metrics;
    uint64_t *idle; /* This connection's entry in the pool's `idle` array. */
    uint64_t peer, tag;
    myco_socket_t socket;
    struct myco__tls *tls;
    struct myco_frame_parser frames;
    struct myco_buf request;
    bool awaits_reply;       /* A request was sent, at least in part, and has no reply yet. */
    bool is_ended, was_used; /* Both atomic: must be closed; was used since the last tick. */
    uint64_t released_ns;    /* When its last call ended, or 0. */
    uint64_t active_ms;      /* Used only by the loop. */
    uint8_t receive_buf[RECEIVE_BUF_SIZE];
};

struct myco_call_pool {
    /* Atomic. An idle connection's peer ID, SLOT_MUST_CLOSE, or 0. */
    uint64_t idle[MYCO_CALLS_MAX];
    struct myco_call_conn *conns[MYCO_CALLS_MAX];
    unsigned conn_count;
    /* Atomic. A peer for which a caller found no idle connection. */
    uint64_t peer_needing_connection;
    struct myco_metrics *metrics;
};

static bool claim_idle_connection(uint64_t *idle, uint64_t peer)
{
    return LOAD_ACQUIRE(idle) == peer &&
           __atomic_compare_exchange_n(idle, &peer, 0, false, __ATOMIC_ACQUIRE, __ATOMIC_RELAXED);
}

/* ── Called by application threads ── */

/* A peer sends nothing on an idle connection, so one that is readable has been closed. */
static bool is_usable(const struct myco_call_conn *conn)
{
    if (LOAD_ACQUIRE(&conn->is_ended)) return false;
    return uv_hrtime() - conn->released_ns < CHECK_AFTER_IDLE_NS ||
           !myco_os_socket_wait(conn->socket, MYCO_OS_READABLE, 0);
}

struct myco_call_conn *myco_call_conn_acquire(struct myco_call_pool *calls, uint64_t peer)
{
    for (unsigned i = 0; i < MYCO_CALLS_MAX; i++) {
        if (!claim_idle_connection(&calls->idle[i], peer)) continue;
        if (is_usable(calls->conns[i])) return calls->conns[i];
        STORE_RELEASE(&calls->idle[i], SLOT_MUST_CLOSE);
    }
    STORE_RELEASE(&calls->peer_needing_connection, peer);
    return NULL;
}

void myco_call_retire(struct myco_call_conn *conn)
{
    STORE_RELEASE(&conn->is_ended, true);
}

void myco_call_release(struct myco_call_conn *conn)
{
    if (conn->request.capacity > RECEIVE_BUF_SIZE || conn->request.failed)
        myco_buf_free(&conn->request);
    myco_frame_parser_free(&conn->frames); /* It holds the last reply, which may be large. */
    if (conn->awaits_reply) myco_os_socket_shutdown(conn->socket);
    conn->released_ns = uv_hrtime();
    STORE_RELEASE(&conn->was_used, true);
    STORE_RELEASE(conn->idle, conn->awaits_reply ? SLOT_MUST_CLOSE : conn->peer);
}

struct myco_buf *myco_call_begin_request(struct myco_call_conn *conn, uint64_t *tag)
{
    static const uint8_t header[MYCO_FRAME_HEADER_SIZE];
    *tag = conn->tag;
    myco_buf_clear(&conn->request);
    myco_buf_bytes(&conn->request, header, sizeof header);
    return &conn->request;
}

/* Waits for the socket. Returns false at the deadline. The next read or write reports any error. */
static bool wait_for_socket(myco_socket_t socket, int event, uint64_t until_ns)
{
    uint64_t now_ns = uv_hrtime();
    if (now_ns >= until_ns) return false;
    uint64_t left_ms = (until_ns - now_ns + 999999) / 1000000;
    /* The caller retries its transfer in either case. */
    (void)myco_os_socket_wait(socket, event, left_ms < 1000 ? (int)left_ms : 1000);
    return true;
}

static bool send_all(const struct myco_call_conn *conn, struct myco_slice bytes, uint64_t until_ns)
{
    MYCO_METRIC_ADD(conn->metrics, BYTES_OUT, bytes.size);
    for (size_t done = 0; done < bytes.size;) {
        ptrdiff_t sent =
            myco_os_socket_send(conn->socket, (const char *)bytes.data + done, bytes.size - done);
        if (sent > 0)
            done += (size_t)sent;
        else if (sent != UV_EAGAIN || !wait_for_socket(conn->socket, MYCO_OS_WRITABLE, until_ns))
            return false;
    }
    return true;
}

bool myco_call_send(struct myco_call_conn *conn, uint64_t until_ns)
{
    struct myco_buf *request = &conn->request;
    if (request->failed || request->size > MYCO_FRAME_HEADER_SIZE + MYCO_FRAME_PAYLOAD_MAX)
        return false;
    myco_frame_encode(request->data,
        &(struct myco_frame){.size = (uint32_t)(request->size - MYCO_FRAME_HEADER_SIZE),
            .version = conn->frames.version,
            .type = MYCO_MESSAGE_REQUEST,
            .lane = MYCO_LANE_DATA});
    conn->awaits_reply = true;
    MYCO_METRIC_ADD(conn->metrics, FRAMES_OUT, 1);
    if (!conn->tls) return send_all(conn, myco_buf_as_slice(request), until_ns);
    if (myco__tls_rekey_if_due(conn->tls)) MYCO_METRIC_ADD(conn->metrics, TLS_KEYS, 1);
    if (myco__tls_write(conn->tls, myco_buf_as_slice(request))) return false;
    /* The ciphertext of a large request comes in several pieces. */
    for (struct myco_slice piece; (piece = myco__tls_pending_output(conn->tls)).size > 0;) {
        if (!send_all(conn, piece, until_ns)) return false;
        myco__tls_consume_output(conn->tls, piece.size);
    }
    return true;
}

/* Returns 1 and sets `reply`, 0 if more bytes are needed, or an error. So does decrypt_reply(). */
static int parse_reply(struct myco_call_conn *conn, size_t size, struct myco_slice *reply)
{
    struct myco_slice bytes = myco_bytes(conn->receive_buf, size);
    struct myco_frame_message message;
    int rc = myco_frame_parser_next(&conn->frames, &bytes, &message, NULL);
    if (rc != 1) return rc;
    if (message.lane != MYCO_LANE_DATA || message.type != MYCO_MESSAGE_RESPONSE) return MYCO_EPROTO;
    if (bytes.size) STORE_RELEASE(&conn->is_ended, true); /* Extra bytes can only be GOODBYE. */
    *reply = message.payload;
    return 1;
}

static int decrypt_reply(struct myco_call_conn *conn, size_t size, struct myco_slice *reply)
{
    int rc = myco__tls_receive(conn->tls, myco_bytes(conn->receive_buf, size));
    while (rc == 0 && (rc = myco__tls_read(conn->tls, conn->receive_buf, RECEIVE_BUF_SIZE)) > 0)
        rc = parse_reply(conn, (size_t)rc, reply);
    return rc;
}

int myco_call_receive(struct myco_call_conn *conn, uint64_t until_ns, uint64_t spin_until_ns,
    struct myco_slice *reply)
{
    for (int rc = 0, tries = 0; rc != 1; tries++) {
        uint64_t now_ns = uv_hrtime();
        bool should_spin = now_ns < spin_until_ns;
        bool should_block =
            !should_spin && tries == 0 && now_ns + READ_TIMEOUT_MS * UINT64_C(1000000) <= until_ns;
        ptrdiff_t size =
            myco_os_socket_receive(conn->socket, conn->receive_buf, RECEIVE_BUF_SIZE, should_block);
        if (size <= 0 && size != UV_EAGAIN) return MYCO_ENOTCONN;
        if (size < 0 && !should_spin && !wait_for_socket(conn->socket, MYCO_OS_READABLE, until_ns))
            return MYCO_ETIMEDOUT;
        if (size < 0) continue;
        MYCO_METRIC_ADD(conn->metrics, BYTES_IN, (uint64_t)size);
        rc = (conn->tls ? decrypt_reply : parse_reply)(conn, (size_t)size, reply);
        if (rc < 0) return MYCO_ENOTCONN;
    }
    MYCO_METRIC_ADD(conn->metrics, FRAMES_IN, 1);
    conn->awaits_reply = false;
    return 0;
}

/* ── Called by the event loop ── */

struct myco_call_pool *myco_call_pool_new(struct myco_metrics *metrics)
{
    struct myco_call_pool *calls = myco_alloc_cache_aligned(sizeof *calls);
    calls->metrics = metrics;
    return calls;
}

static void close_conn(struct myco_call_pool *calls, unsigned index)
{
    struct myco_call_conn *conn = calls->conns[index];
    myco_os_socket_close(conn->socket);
    myco__tls_free(conn->tls);
    myco_frame_parser_free(&conn->frames);
    myco_buf_free(&conn->request);
    myco_free(conn);
    calls->conns[index] = NULL;
    calls->conn_count--;
}

void myco_call_pool_free(struct myco_call_pool *calls)
{
    for (unsigned i = 0; calls && i < MYCO_CALLS_MAX; i++)
        if (calls->conns[i]) close_conn(calls, i);
    myco_free(calls);
}

/* Closes the connection and returns true, unless a caller is using it. */
static bool close_if_idle(struct myco_call_pool *calls, unsigned index)
{
    if (!claim_idle_connection(&calls->idle[index], calls->conns[index]->peer) &&
        !claim_idle_connection(&calls->idle[index], SLOT_MUST_CLOSE))
        return false;
    close_conn(calls, index);
    return true;
}

bool myco__calls_close_idle(struct myco_call_pool *calls, uint64_t peer, bool interrupt)
{
    bool is_busy = false;
    for (unsigned i = 0; calls && calls->conn_count && i < MYCO_CALLS_MAX; i++) {
        struct myco_call_conn *conn = calls->conns[i];
        if (!conn || (peer && conn->peer != peer)) continue;
        STORE_RELEASE(&conn->is_ended, true);
        if (close_if_idle(calls, i)) continue;
        is_busy = true;
        if (interrupt) myco_os_socket_shutdown(conn->socket);
    }
    return is_busy;
}

void myco__calls_tick(struct myco_call_pool *calls, uint64_t now_ms)
{
    for (unsigned i = 0; calls && calls->conn_count && i < MYCO_CALLS_MAX; i++) {
        struct myco_call_conn *conn = calls->conns[i];
        if (!conn) continue;
        if (__atomic_exchange_n(&conn->was_used, false, __ATOMIC_RELAXED)) conn->active_ms = now_ms;
        if (LOAD_ACQUIRE(&conn->is_ended) || LOAD_ACQUIRE(&calls->idle[i]) == SLOT_MUST_CLOSE ||
            now_ms - conn->active_ms >= IDLE_TIMEOUT_MS)
            (void)close_if_idle(calls, i); /* A later tick closes a connection that is in use. */
    }
}

uint64_t myco__calls_next_peer_to_dial(struct myco_call_pool *calls)
{
    if (!calls || !__atomic_load_n(&calls->peer_needing_connection, __ATOMIC_RELAXED)) return 0;
    uint64_t peer = __atomic_exchange_n(&calls->peer_needing_connection, 0, __ATOMIC_RELAXED);
    return calls->conn_count < MYCO_CALLS_MAX ? peer : 0;
}

bool myco__calls_adopt_connection(struct myco_call_pool *calls, struct myco__conn *from)
{
    unsigned index = 0;
    myco_socket_t socket = myco_os_socket_of(&from->tcp);
    if (calls->conn_count == MYCO_CALLS_MAX ||
        !myco_connection_pool_may_keep_fd(socket, calls->conn_count) ||
        myco_os_socket_allow_blocking(socket, READ_TIMEOUT_MS) ||
        myco_os_socket_duplicate(socket, &socket))
        return false;
    myco_os_close_on_fork(socket);
    while (calls->conns[index]) index++;
    struct myco_call_conn *conn = calls->conns[index] = myco_alloc(sizeof *conn);
    conn->metrics = calls->metrics;
    conn->idle = &calls->idle[index];
    conn->peer = from->id;
    conn->tag = from->call_request_id;
    conn->socket = socket;
    conn->tls = from->tls;
    conn->frames.version = from->protocol_version;
    conn->was_used = true;
    from->tls = NULL;
    calls->conn_count++;
    STORE_RELEASE(conn->idle, conn->peer);
    return true;
}
