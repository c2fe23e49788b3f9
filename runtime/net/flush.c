/* Writes queued data to the sockets. Connections with data are on a dirty list, which is flushed
 * before and after the loop polls, so that the output of one loop iteration shares one write.
 *
 * uv_try_write() takes what the kernel accepts, which TCP_NOTSENT_LOWAT keeps small. Only the chunk
 * that was begun goes to uv_write(), whose callback marks the connection dirty again. So an urgent
 * message waits for at most one chunk.
 *
 * Both plaintext write paths shrink the queues through complete_written(), which calls on_drain. */
#include "net/net_private.h"

#define CHUNKS_PER_WRITE    16
#define BYTES_PER_WRITE_MAX (256 * 1024)
#define BYTES_PER_FLUSH_MAX (1024 * 1024) /* Per connection and loop iteration, for fairness. */

static void on_written(uv_write_t *request, int status);

void myco__conn_mark_dirty(struct myco__conn *conn)
{
    struct myco_net *net = conn->net;
    if (!myco_list_empty(&conn->dirty_link)) return;
    /* A reply to a blocked application thread goes first, before this iteration's other traffic. */
    myco_list_append(
        conn->state == MYCO__CONN_SERVING_CALLS ? net->dirty.next : &net->dirty, &conn->dirty_link);
}

/* Calls on_drain for once-full queues now half empty. The callback may send, unlink or close. */
static void notify_drained(struct myco__conn *conn)
{
    for (int i = 0; i < MYCO_LANE_COUNT && conn->state == MYCO__CONN_UP; i++) {
        struct myco__lane *lane = &conn->lanes[i];
        if (!lane->was_full || lane->size > lane->size_max / 2) continue;
        lane->was_full = false;
        const struct myco_transport_events *events = &conn->net->events;
        events->on_drain(conn->id, (enum myco_lane)i, events->data);
    }
}

static void record_bytes_sent(struct myco__conn *conn, size_t size)
{
    conn->ticks_since_write = 0;
    MYCO_METRIC_ADD(conn->net->options.metrics, BYTES_OUT, size);
}

/* Records that the kernel has accepted `written` bytes of these chunks. */
static void complete_written(
    struct myco__conn *conn, const struct myco__send_chunk *chunks, size_t count, size_t written)
{
    record_bytes_sent(conn, written);
    for (size_t i = 0; i < count; i++) {
        size_t left = myco__chunk_size(&chunks[i]) - chunks[i].written_size;
        if (written < left) {
            /* A chunk that was not begun stays queued, so that a more urgent one can go first. */
            if (chunks[i].written_size + written == 0) break;
            conn->chunk = chunks[i];
            conn->chunk.written_size += written;
            break;
        }
        written -= left;
        myco__chunk_mark_written(conn, &chunks[i]);
    }
    notify_drained(conn);
}

/* Returns the number of bytes written, which is short if the socket is full, or a libuv error. */
static int try_write(struct myco__conn *conn, const uv_buf_t *bufs, unsigned count)
{
    int written_size = uv_try_write((uv_stream_t *)&conn->tcp, bufs, count);
    return written_size == UV_EAGAIN ? 0 : written_size;
}

static void start_async_write(struct myco__conn *conn, const uv_buf_t *bufs, unsigned count)
{
    conn->write.data = conn;
    int status = uv_write(&conn->write, (uv_stream_t *)&conn->tcp, bufs, count, on_written);
    if (status == 0)
        conn->is_writing = true;
    else
        myco__conn_abort(conn, MYCO_DOWN_RESET);
}

static bool can_write(const struct myco__conn *conn)
{
    return !conn->is_writing && conn->state != MYCO__CONN_DIALLING &&
           conn->state != MYCO__CONN_CLOSED;
}

/* For a full socket: hands libuv the partly written chunk, or else the most urgent one. */
static void write_when_ready(struct myco__conn *conn)
{
    struct myco__send_chunk next_chunk;
    if (!can_write(conn) || myco__lanes_gather(conn, &next_chunk, 1, 1) == 0) return;
    conn->chunk = next_chunk;
    uv_buf_t bufs[2];
    unsigned buf_count = myco__chunk_fill_write_buffers(&conn->chunk, bufs);
    start_async_write(conn, bufs, buf_count);
}

/* Writes the next chunks. Returns the bytes written, or a libuv error. */
static int write_next_chunks(
    struct myco__conn *conn, struct myco__send_chunk *chunks, size_t *count, size_t *size)
{
    uv_buf_t bufs[CHUNKS_PER_WRITE * 2];
    unsigned buf_count = 0;
    *size = 0;
    *count = myco__lanes_gather(conn, chunks, CHUNKS_PER_WRITE, BYTES_PER_WRITE_MAX);
    for (size_t i = 0; i < *count; i++) {
        buf_count += myco__chunk_fill_write_buffers(&chunks[i], bufs + buf_count);
        *size += myco__chunk_size(&chunks[i]) - chunks[i].written_size;
    }
    return *count ? try_write(conn, bufs, buf_count) : 0;
}

static void flush_plain(struct myco__conn *conn)
{
    struct myco__send_chunk chunks[CHUNKS_PER_WRITE];
    size_t flushed_size = 0, count, size;
    while (can_write(conn)) {
        if (flushed_size >= BYTES_PER_FLUSH_MAX) {
            myco__conn_mark_dirty(conn);
            return;
        }
        int written = write_next_chunks(conn, chunks, &count, &size);
        if (written < 0) {
            myco__conn_abort(conn, MYCO_DOWN_RESET);
            return;
        }
        if (count == 0) return;
        flushed_size += (size_t)written;
        complete_written(conn, chunks, count, (size_t)written);
        if ((size_t)written < size) {
            write_when_ready(conn);
            return;
        }
    }
}

/* Writes the pending TLS output. Returns false if the socket is full or the connection broke. */
static bool flush_ciphertext(struct myco__conn *conn)
{
    struct myco_slice ciphertext = myco__tls_pending_output(conn->tls);
    if (ciphertext.size == 0) return true;
    uv_buf_t buf = uv_buf_init((char *)(uintptr_t)ciphertext.data, (unsigned)ciphertext.size);
    int written_size = try_write(conn, &buf, 1);
    if (written_size < 0) {
        myco__conn_abort(conn, MYCO_DOWN_RESET);
        return false;
    }
    record_bytes_sent(conn, (size_t)written_size);
    myco__tls_consume_output(conn->tls, (size_t)written_size);
    if ((size_t)written_size == ciphertext.size) return true;
    buf = uv_buf_init(buf.base + written_size, (unsigned)(ciphertext.size - (size_t)written_size));
    start_async_write(conn, &buf, 1);
    return false;
}

static int encrypt_chunk(struct myco__conn *conn, const struct myco__send_chunk *chunk)
{
    uv_buf_t bufs[2];
    unsigned buf_count = myco__chunk_fill_write_buffers(chunk, bufs);
    int status = 0;
    if (myco__tls_rekey_if_due(conn->tls)) MYCO_METRIC_ADD(conn->net->options.metrics, TLS_KEYS, 1);
    for (unsigned i = 0; i < buf_count && status == 0; i++)
        status = myco__tls_write(conn->tls, myco_bytes(bufs[i].base, bufs[i].len));
    return status;
}

/* Encrypts a chunk only once the previous one is written, so urgent data can still go first. */
static void flush_tls(struct myco__conn *conn)
{
    size_t flushed_size = 0;
    while (can_write(conn) && flush_ciphertext(conn) && myco__tls_is_established(conn->tls)) {
        struct myco__send_chunk chunk;
        if (myco__lanes_gather(conn, &chunk, 1, 1) == 0) return;
        if (flushed_size >= BYTES_PER_FLUSH_MAX) {
            myco__conn_mark_dirty(conn);
            return;
        }
        if (encrypt_chunk(conn, &chunk) != 0) {
            myco__conn_abort(conn, MYCO_DOWN_RESET);
            return;
        }
        flushed_size += myco__chunk_size(&chunk);
        myco__chunk_mark_written(conn, &chunk);
        notify_drained(conn);
    }
}

static void on_shutdown(uv_shutdown_t *request, int status)
{
    (void)request, (void)status; /* The connection stays open until the peer closes or times out. */
}

static void flush_conn(struct myco__conn *conn)
{
    if (!can_write(conn)) return;
    if (conn->tls != NULL)
        flush_tls(conn);
    else
        flush_plain(conn);
    bool done =
        conn->state == MYCO__CONN_LINGERING && can_write(conn) && myco__lanes_are_empty(conn);
    if (!done || conn->is_shut_down) return;
    conn->is_shut_down = true;
    if (uv_shutdown(&conn->shutdown, (uv_stream_t *)&conn->tcp, on_shutdown) != 0)
        myco__conn_close(conn);
}

static void on_written(uv_write_t *request, int status)
{
    struct myco__conn *conn = request->data;
    conn->is_writing = false;
    if (conn->state == MYCO__CONN_CLOSED) return;
    if (status != 0) {
        myco__conn_abort(conn, MYCO_DOWN_RESET);
        return;
    }
    if (conn->tls != NULL) {
        size_t size = myco__tls_pending_output(conn->tls).size;
        record_bytes_sent(conn, size);
        myco__tls_consume_output(conn->tls, size);
    } else {
        struct myco__send_chunk chunk = conn->chunk;
        complete_written(conn, &chunk, 1, myco__chunk_size(&chunk) - chunk.written_size);
    }
    if (conn->state != MYCO__CONN_CLOSED) myco__conn_mark_dirty(conn);
}

static void on_flush_idle(uv_idle_t *idle)
{
    (void)idle; /* Nothing to do: the handle only exists to keep the loop's poll from blocking. */
}

/* Flushes the connections that have output at the start of the call. Later output waits for the
 * next, non-blocking loop iteration, so that an on_drain callback cannot monopolize the loop. */
void myco__flush_all(struct myco_net *net)
{
    struct myco_list conns_to_flush;
    myco_list_init(&conns_to_flush);
    myco_list_move_all(&conns_to_flush, &net->dirty);
    for (struct myco_list *link; (link = myco_list_pop(&conns_to_flush)) != NULL;)
        flush_conn(MYCO_CONTAINER(link, struct myco__conn, dirty_link));
    if (myco_list_empty(&net->dirty))
        uv_idle_stop(&net->pending_flush_idle_handle);
    else
        uv_idle_start(&net->pending_flush_idle_handle, on_flush_idle);
}
