/* A line is what other threads know of a connection: enough to write a small message to its socket.
 * Only plain connections that are up have one, and only the first LINES of them.
 *
 *     loop             holds the line while it gathers and writes; `busy` from a write that the
 *                      kernel did not take whole until the rest has gone
 *     another thread   holds it for one write, and only while it is not busy
 *
 * So frames don't mix. When the kernel takes but a part of a thread's frame, that thread does not
 * wait: the frame is left to the loop as a piece that has begun, which goes before any other.
 *
 * Who holds a line waits for nobody, so the loop waits for one write at most. Should the thread
 * lose its processor meanwhile, it inherits the loop's priority. */
#include "net/direct_send.h"

#include <pthread.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "base/fault.h"
#include "base/mem.h"
#include "base/os.h"
#include "net/net_private.h"

#define LINES 64

struct myco__line {
    uint64_t peer; /* atomic: looked for without the lock; 0: free */
    pthread_mutex_t mutex;
    int fd;
    uint8_t version;
    bool busy;              /* the loop has begun a piece */
    struct myco_buf rest;   /* a frame that a thread has begun */
    size_t done;            /* bytes of it */
    uint64_t frames, bytes; /* written by threads, not counted yet */
};

struct myco_lines {
    struct myco__line lines[LINES];
};

struct myco_lines *myco_lines_new(void)
{
    struct myco_lines *lines = myco_alloc(sizeof *lines);
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
    pthread_mutexattr_setprotocol(&attributes, PTHREAD_PRIO_INHERIT);
    for (int i = 0; i < LINES; i++) pthread_mutex_init(&lines->lines[i].mutex, &attributes);
    pthread_mutexattr_destroy(&attributes);
    return lines;
}

void myco_lines_free(struct myco_lines *lines)
{
    if (!lines) return;
    for (int i = 0; i < LINES; i++) pthread_mutex_destroy(&lines->lines[i].mutex);
    myco_free(lines);
}

/* ── Other threads ──────────────────────────────────────────────────────────────────────────── */

static struct myco__line *find(struct myco_lines *lines, uint64_t peer)
{
    for (int i = 0; i < LINES; i++)
        if (__atomic_load_n(&lines->lines[i].peer, __ATOMIC_RELAXED) == peer)
            return &lines->lines[i];
    return NULL;
}

/* Without memory for it the connection has to end: nothing can follow half a frame. */
static void leave_rest(
    struct myco__line *line, const uint8_t *header, struct myco_slice payload, size_t done)
{
    myco_buf_bytes(&line->rest, header, MYCO_FRAME_HEADER_SIZE);
    myco_buf_bytes(&line->rest, payload.data, payload.size);
    if (line->rest.failed) shutdown(line->fd, SHUT_RDWR);
    line->done = done;
    line->busy = true;
}

static bool write_frame(struct myco__line *line, uint8_t type, struct myco_slice payload)
{
    struct myco_frame frame = {.size = (uint32_t)payload.size,
        .version = line->version,
        .type = type,
        .lane = MYCO_LANE_DATA};
    uint8_t header[MYCO_FRAME_HEADER_SIZE];
    myco_frame_encode(header, &frame);
    struct iovec parts[] = {
        {header, sizeof header}, {(void *)(uintptr_t)payload.data, payload.size}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = 2};
    if (MYCO_FAULT("net.part")) parts[1].iov_len /= 2;
    ssize_t written = myco_os_send(line->fd, &message);
    if (written <= 0) return false; /* full, or broken: the loop will find out */
    bool whole = (size_t)written == sizeof header + payload.size;
    if (!whole) leave_rest(line, header, payload, (size_t)written);
    line->frames += whole;
    line->bytes += (size_t)written;
    return whole;
}

bool myco_line_send(
    struct myco_lines *lines, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    struct myco__line *line = find(lines, peer);
    if (!line || payload.size > MYCO_LINE_MESSAGE_MAX) return false;
    pthread_mutex_lock(&line->mutex);
    bool sent = line->peer == peer && !line->busy && write_frame(line, type, payload);
    pthread_mutex_unlock(&line->mutex);
    return sent;
}

/* ── The loop ───────────────────────────────────────────────────────────────────────────────── */

void myco__line_open(struct myco__conn *conn)
{
    struct myco_lines *lines = conn->net->options.lines;
    struct myco__line *line = lines && !conn->tls ? find(lines, 0) : NULL;
    int fd;
    if (!line || uv_fileno((uv_handle_t *)&conn->tcp, &fd)) return;
    pthread_mutex_lock(&line->mutex);
    line->fd = fd;
    line->version = conn->version;
    line->busy = true; /* until the loop has written: what makes it the link goes first */
    __atomic_store_n(&line->peer, conn->id, __ATOMIC_RELAXED);
    pthread_mutex_unlock(&line->mutex);
    conn->line = line;
}

void myco__line_hold(struct myco__conn *conn)
{
    struct myco__line *line = conn->line;
    if (!line) return;
    pthread_mutex_lock(&line->mutex);
    if (line->rest.size) myco__lane_begun(conn, MYCO_LANE_DATA, &line->rest, line->done);
}

void myco__line_release(struct myco__conn *conn, bool busy)
{
    struct myco__line *line = conn->line;
    if (!line) return;
    line->busy = busy;
    pthread_mutex_unlock(&line->mutex);
}

void myco__line_written(struct myco__conn *conn)
{
    if (!conn->line) return;
    pthread_mutex_lock(&conn->line->mutex);
    myco__line_release(conn, false);
}

static uint64_t count(struct myco__conn *conn)
{
    struct myco__line *line = conn->line;
    uint64_t frames = line->frames, bytes = line->bytes;
    line->frames = line->bytes = 0;
    MYCO_METRIC_ADD(conn->net->options.metrics, FRAMES_OUT, frames);
    MYCO_METRIC_ADD(conn->net->options.metrics, BYTES_OUT, bytes);
    return bytes;
}

bool myco__line_tick(struct myco__conn *conn)
{
    if (!conn->line) return false;
    pthread_mutex_lock(&conn->line->mutex);
    bool used = count(conn) > 0;
    if (conn->line->rest.size) myco__conn_dirty(conn);
    pthread_mutex_unlock(&conn->line->mutex);
    return used;
}

void myco__line_close(struct myco__conn *conn)
{
    struct myco__line *line = conn->line;
    if (!line) return;
    myco__line_hold(conn); /* what a thread has begun is the loop's now */
    count(conn);
    myco_buf_free(&line->rest); /* without memory it has failed, but the next one's may not */
    __atomic_store_n(&line->peer, 0, __ATOMIC_RELAXED);
    myco__line_release(conn, false);
    conn->line = NULL;
}
