/* Runs libs3 on a libuv loop, by calling S3_runonce_request_context() repeatedly. libs3 exposes its
 * sockets only as fd_sets, so each step queries the sets again and creates new polls. The old polls
 * are closed, because a descriptor number may refer to another socket by then. */
#include "base/err.h"
#include "base/mem.h"
#include "s3-libs3/private.h"

#define POLL_INTERVAL_MS_MAX 1000
#define POLL_INTERVAL_MS_MIN 20 /* while there is no socket, as during a DNS lookup */

struct libs3_loop {
    uv_loop_t *loop;
    S3RequestContext *context;
    uv_timer_t timer;
    struct socket_poll *polls;
    unsigned handle_count; /* libuv handles that are not closed yet */
    bool closing, in_step;
    void (*closed)(void *data);
    void *closed_data;
};

struct socket_poll {
    uv_poll_t handle;
    struct libs3_loop *loop;
    struct socket_poll *next;
};

static void drive_s3_requests(struct libs3_loop *loop);

static void release_handle(struct libs3_loop *loop)
{
    if (--loop->handle_count > 0 || !loop->closing) return;
    void (*closed)(void *data) = loop->closed;
    void *data = loop->closed_data;
    myco_free(loop);
    closed(data);
}

static void on_poll_closed(uv_handle_t *handle)
{
    struct socket_poll *poll = handle->data;
    struct libs3_loop *loop = poll->loop;
    myco_free(poll);
    release_handle(loop);
}

static void on_timer_closed(uv_handle_t *handle)
{
    release_handle(handle->data);
}

static void drop_polls(struct libs3_loop *loop)
{
    for (struct socket_poll *poll = loop->polls, *next; poll != NULL; poll = next) {
        next = poll->next;
        uv_poll_stop(&poll->handle);
        uv_close((uv_handle_t *)&poll->handle, on_poll_closed);
    }
    loop->polls = NULL;
}

static void on_poll(uv_poll_t *handle, int status, int events)
{
    struct socket_poll *poll = handle->data;
    (void)status, (void)events;
    drive_s3_requests(poll->loop);
}

static void on_timer(uv_timer_t *timer)
{
    drive_s3_requests(timer->data);
}

static void add_poll(struct libs3_loop *loop, int fd, int events)
{
    struct socket_poll *poll = myco_alloc(sizeof(*poll));
    poll->loop = loop;
    if (uv_poll_init(loop->loop, &poll->handle, fd) != 0) { /* A timer polls the socket instead. */
        myco_free(poll);
        return;
    }
    poll->handle.data = poll;
    poll->next = loop->polls;
    loop->polls = poll;
    loop->handle_count++;
    uv_poll_start(&poll->handle, events, on_poll);
}

static bool poll_request_sockets(struct libs3_loop *loop)
{
    fd_set reads, writes, errors;
    int max_fd = -1;
    FD_ZERO(&reads);
    FD_ZERO(&writes);
    FD_ZERO(&errors);
    if (S3_get_request_context_fdsets(loop->context, &reads, &writes, &errors, &max_fd) !=
        S3StatusOK)
        return false;
    for (int fd = 0; fd <= max_fd; fd++) {
        int events =
            (FD_ISSET(fd, &reads) ? UV_READABLE : 0) | (FD_ISSET(fd, &writes) ? UV_WRITABLE : 0);
        if (events) add_poll(loop, fd, events);
    }
    return loop->polls != NULL;
}

static void drive_s3_requests(struct libs3_loop *loop)
{
    int requests_left = 0;
    if (loop->in_step || loop->closing) return;
    loop->in_step = true;
    drop_polls(loop);
    S3_runonce_request_context(loop->context, &requests_left);
    loop->in_step = false;
    if (loop->closing) return;
    uv_timer_stop(&loop->timer);
    if (requests_left == 0) return;
    int64_t wait_ms = S3_get_request_context_timeout(loop->context);
    if (wait_ms < 0 || wait_ms > POLL_INTERVAL_MS_MAX) wait_ms = POLL_INTERVAL_MS_MAX;
    if (!poll_request_sockets(loop) && wait_ms > POLL_INTERVAL_MS_MIN)
        wait_ms = POLL_INTERVAL_MS_MIN;
    uv_update_time(loop->loop);
    uv_timer_start(&loop->timer, on_timer, (uint64_t)(wait_ms > 0 ? wait_ms : 1), 0);
}

int libs3_loop_open(uv_loop_t *uv, struct libs3_loop **out, struct myco_err *err)
{
    struct libs3_loop *loop = myco_alloc(sizeof(*loop));
    S3Status status = S3_initialize("mycorrizal", S3_INIT_ALL, S3_DEFAULT_HOSTNAME);
    if (status == S3StatusOK) status = S3_create_request_context(&loop->context);
    if (status != S3StatusOK) {
        myco_free(loop);
        return myco_err(err, MYCO_EIO, "cannot initialise libs3: %s", S3_get_status_name(status));
    }
    loop->loop = uv;
    uv_timer_init(uv, &loop->timer);
    loop->timer.data = loop;
    loop->handle_count = 1;
    *out = loop;
    return 0;
}

S3RequestContext *libs3_loop_context(struct libs3_loop *loop)
{
    return loop->context;
}

void libs3_loop_wake(struct libs3_loop *loop)
{
    if (!loop->in_step && !loop->closing) uv_timer_start(&loop->timer, on_timer, 0, 0);
}

void libs3_loop_abort(struct libs3_loop *loop)
{
    drop_polls(loop);
    loop->in_step = true; /* prevents new steps */
    S3_destroy_request_context(loop->context);
    loop->context = NULL;
    loop->in_step = false;
    loop->closing = true;
}

void libs3_loop_close(struct libs3_loop *loop, void (*closed)(void *data), void *data)
{
    if (loop->context != NULL) libs3_loop_abort(loop);
    S3_deinitialize();
    loop->closed = closed;
    loop->closed_data = data;
    uv_close((uv_handle_t *)&loop->timer, on_timer_closed);
}
