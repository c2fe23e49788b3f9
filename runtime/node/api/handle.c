/* See node/handle.h. */
#include "base/assert.h"
#include "base/mem.h"
#include "node/call.h"
#include "platform/race_detector.h"

void node_handle_register(struct node_handle *handle, struct myco *node)
{
    handle->node = node;
    handle->refcount = 1;
    myco_mutex_lock(&node->mutex);
    myco_list_append(&node->handles, &handle->link);
    myco_mutex_unlock(&node->mutex);
}

void node_handle_ref(struct node_handle *handle)
{
    __atomic_add_fetch(&handle->refcount, 1, __ATOMIC_RELAXED);
}

static void free_handle(struct node_handle *handle)
{
    if (handle->type && handle->type->release) handle->type->release(handle);
    node_queue_unref(handle->queue);
    myco_free(handle);
}

static void release_handle(struct node_handle *handle);

void node_handle_unref(struct node_handle *handle)
{
    if (!MYCO_DROP_REFERENCE(&handle->refcount)) return;
    if (handle->type && handle->queue && !node_on_loop(handle->node)) {
        node_handle_ref(handle); /* Its last queued callback may have posted calls for it. */
        release_handle(handle);
        return;
    }
    if (handle->node) { /* The handle of the log callback has none. */
        myco_mutex_lock(&handle->node->mutex);
        myco_list_remove(&handle->link);
        myco_mutex_unlock(&handle->node->mutex);
    }
    free_handle(handle);
}

void node_handles_mark_closed(struct myco *node, const struct myco_callback_queue *kept)
{
    myco_mutex_lock(&node->mutex);
    MYCO_LIST_EACH (link, &node->handles) {
        struct node_handle *handle = MYCO_CONTAINER(link, struct node_handle, link);
        if (handle->type && handle->queue != kept)
            __atomic_store_n(&handle->is_closed, true, __ATOMIC_RELEASE);
    }
    myco_mutex_unlock(&node->mutex);
}

void node_handles_free(struct myco *node)
{
    MYCO_LIST_EACH (link, &node->handles)
        free_handle(MYCO_CONTAINER(link, struct node_handle, link));
}

/* ── Tasks ── */

struct posted_task {
    struct node_post post;
    struct node_handle_task task;
};

static struct posted_task *task_of(struct node_post *post)
{
    return MYCO_CONTAINER(post, struct posted_task, post);
}

static void free_task(struct posted_task *posted)
{
    node_handle_unref(posted->task.handle);
    myco_free(posted);
}

static void complete_task(const struct node_handle_task *task, int status, const char *message)
{
    if (task->cb) task->cb(&(struct myco_result){.status = status, .message = message}, task->data);
}

/* Posts a task, whose callback will run through `queue` unless that is NULL. */
static int post_task(
    struct node_post post, struct node_handle_task task, struct myco_callback_queue *queue)
{
    struct myco *node = task.handle->node;
    if (node_is_forked(node)) return MYCO_EFORKED;
    struct node_handle *call = node_queue_redirect(queue, node, &task.cb, &task.data);
    struct posted_task *posted = myco_alloc(sizeof *posted);
    *posted = (struct posted_task){post, task};
    node_handle_ref(task.handle);
    int rc = node_post(node, &posted->post);
    if (rc) free_task(posted);
    return node_queue_call_submitted(call, rc);
}

static void run_task(struct myco *node, struct node_post *post, bool closed)
{
    const struct node_handle_task *task = &task_of(post)->task;
    (void)node;
    if (!closed && task->handle->is_running)
        task->run(task);
    else
        complete_task(task, MYCO_ECLOSED, "the handle or its node is closed");
    free_task(task_of(post));
}

int node_handle_run(struct node_handle_task task)
{
    struct myco *node = task.handle->node;
    if (!task.cb && node_on_loop(node) && node->core && task.handle->is_running) {
        task.run(&task);
        return 0;
    }
    struct myco_callback_queue *queue = task.cb ? node_thread_queue(node) : NULL;
    struct node_post post = {.run = run_task, .runs_while_closing = !task.cb, .is_unordered = true};
    int rc = node_queue_check_capacity(queue, myco_thread_err());
    return rc ? rc : post_task(post, task, queue);
}

/* ── Opening ── */

struct start_arguments {
    struct node_handle *handle;
    struct myco_err err;
};

static int start_handle(struct myco *node, void *arg)
{
    struct start_arguments *args = arg;
    struct node_handle *handle = args->handle;
    if (node_handle_is_closed(handle))
        return myco_err(&args->err, MYCO_ECANCELED, "the handle was closed before it started");
    int rc = handle->type->start(node, handle, &args->err);
    handle->is_running = rc == 0;
    return rc;
}

static void run_start(struct myco *node, struct node_post *post, bool closed)
{
    struct node_handle_task *task = &task_of(post)->task;
    struct start_arguments args = {task->handle};
    int rc = closed ? MYCO_ECLOSED : start_handle(node, &args);
    if (rc && task->handle->type->on_start_failed && !node_handle_is_closed(task->handle)) {
        task->cb = task->handle->type->on_start_failed;
        task->data = task->handle;
    }
    complete_task(task, rc, rc && !args.err.code ? node_strerror(node, rc) : args.err.message);
    free_task(task_of(post));
}

void node_wait_for_start(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
    MYCO_ASSERT(false);
}

static int request_start(struct start_arguments *args, const struct node_opening *opening)
{
    struct node_handle *handle = args->handle;
    const struct node_handle_type *type = handle->type;
    if (opening->ready == node_wait_for_start) return node_call(handle->node, start_handle, args);
    int rc = opening->ready ? node_queue_check_capacity(handle->queue, &args->err) : 0;
    if (rc) return rc;
    return post_task((struct node_post){.run = run_start, .is_unordered = type->is_unordered},
        (struct node_handle_task){handle, .cb = opening->ready, .data = opening->ready_data},
        handle->queue);
}

int node_handle_open(struct node_handle *initial, size_t size,
    const struct node_borrowed_fields *borrowed, const struct node_opening *opening)
{
    struct myco *node = initial->node;
    struct start_arguments args = {0};
    int rc = node_is_forked(node)              ? MYCO_EFORKED
             : initial->type->works_if_stopped ? 0
                                               : node_check_not_stopped(node, NULL);
    if (rc == 0) args.handle = node_copy_with_fields(initial, size, borrowed);
    if (rc == 0 && !args.handle) rc = MYCO_ENOMEM;
    if (rc == 0) {
        args.handle->queue = node_queue_ref(node_thread_queue(node));
        node_handle_register(args.handle, node);
        /* A callback may use the handle, or even close it, before the start returns here. */
        memcpy(opening->out, &args.handle, sizeof(void *));
        rc = request_start(&args, opening);
        if (rc == 0) return 0;
        node_handle_unref(args.handle);
    }
    memset(opening->out, 0, sizeof(void *));
    if (args.err.code) return myco_err(opening->err, rc, "%s", args.err.message);
    return myco_err(opening->err, rc, "%s%s%s: %s", initial->type->operation,
        opening->name ? " " : "", opening->name ? opening->name : "", node_strerror(node, rc));
}

/* ── Closing ── */

static int stop_handle(struct myco *node, void *arg)
{
    struct node_handle *handle = arg;
    bool was_running = handle->is_running;
    handle->is_running = false;
    if (was_running) handle->type->stop(node, handle);
    return 0;
}

static void run_release(struct myco *node, struct node_post *post, bool closed)
{
    (void)node, (void)closed;
    free_task(task_of(post));
}

/* Hands a reference to a post. If the node is closing, it frees the handle itself. */
static void release_handle(struct node_handle *handle)
{
    struct posted_task *posted = myco_alloc(sizeof *posted);
    *posted = (struct posted_task){{.run = run_release, .is_unordered = true}, {handle}};
    if (node_post(handle->node, &posted->post)) myco_free(posted);
}

void node_handle_close(void *pointer, void (*done)(void *data), void *data)
{
    struct node_handle *handle = pointer;
    if (!handle) return;
    __atomic_store_n(&handle->is_closed, true, __ATOMIC_RELEASE);
    /* This fails only if the node has closed, which calls the handle no more. */
    (void)node_call_teardown(handle->node, stop_handle, handle);
    node_queue_wait_for_callback(handle);
    release_handle(handle);
    if (done) done(data);
}

static void run_close(struct myco *node, struct node_post *post, bool closed)
{
    const struct node_handle_task *task = &task_of(post)->task;
    if (task->run && closed) {
        complete_task(task, MYCO_ECLOSED, "the node is closing");
    } else if (task->run && task->handle->is_running) {
        task->handle->is_running = false;
        task->run(task);
    } else {
        if (!closed) (void)stop_handle(node, task->handle); /* It always returns 0. */
        complete_task(task, 0, "");
    }
    release_handle(task->handle);
    free_task(task_of(post));
}

int node_handle_close_with(struct node_handle_task task)
{
    struct node_handle *handle = task.handle;
    if (!handle) return node_fail(MYCO_EINVAL, "cannot close the handle: it is NULL");
    struct node_post post = {
        .run = run_close, .runs_while_closing = true, .is_teardown = true, .is_unordered = true};
    __atomic_store_n(&handle->is_closed, true, __ATOMIC_RELEASE);
    if (task.cb == node_waiter_wake) node_queue_wait_for_callback(handle);
    if (!task.cb) task.cb = node_ignore_result;
    return post_task(post, task, handle->queue ? handle->queue : node_thread_queue(handle->node));
}

int node_handle_close_async(void *handle, myco_result_cb done, void *data)
{
    return node_handle_close_with((struct node_handle_task){handle, .cb = done, .data = data});
}
