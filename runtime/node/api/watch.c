/* The public functions for watching a septum's changes. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/client/client.h"
#include "node/call.h"

struct myco_watch {
    struct node_handle handle;
    struct myco_septum *septum;
    struct myco_slice prefix, first_token;
    bool keys_only;
    struct core_watch *watch;
    /* With a callback queue, the core's watch pauses after each page until the host has it. */
    bool is_paused;                  /* Atomic; the host has not asked for more pages */
    struct myco_buf delivered_token; /* Guarded by the node's mutex */
    unsigned undelivered_count;      /* Atomic; pages that are queued, or that were discarded */
};

static struct myco_watch *watch_of(struct node_handle *handle)
{
    return (struct myco_watch *)handle;
}

static void resume_watch(const struct node_handle_task *task)
{
    struct myco_watch *watch = watch_of(task->handle);
    if (__atomic_load_n(&watch->is_paused, __ATOMIC_SEQ_CST)) return;
    if (!task->handle->queue || node_queue_entry_count(task->handle) == 0)
        myco_core_watch_resume(watch->watch);
}

void myco_watch_resume(struct myco_watch *watch)
{
    __atomic_store_n(&watch->is_paused, false, __ATOMIC_SEQ_CST);
    /* This fails only if the node has closed, which has ended the watch. */
    (void)node_handle_run((struct node_handle_task){&watch->handle, resume_watch});
}

struct queued_page {
    struct myco_watch_page page;
    struct myco_slice token; /* The position after the page; empty if it could not be copied */
};

static void copy_page(struct node_copier *copier, void *value)
{
    struct queued_page *queued = value;
    queued->page.events = node_copy_changes(copier, queued->page.events, queued->page.count);
    node_copy_text(copier, &queued->page.message);
    node_copy_slice(copier, &queued->token);
}

static void deliver_page(struct node_handle *handle, void *arguments)
{
    const struct queued_page *queued = arguments;
    struct myco_watch *watch = watch_of(handle);
    myco_mutex_lock(&handle->node->mutex);
    if (queued->token.size) myco_buf_clear(&watch->delivered_token);
    myco_buf_bytes(&watch->delivered_token, queued->token.data, queued->token.size);
    __atomic_sub_fetch(&watch->undelivered_count, 1, __ATOMIC_RELAXED);
    myco_mutex_unlock(&handle->node->mutex);
    /* Pauses first, so that a resume during the callback is not undone. */
    bool was_paused = __atomic_exchange_n(&watch->is_paused, true, __ATOMIC_SEQ_CST);
    if (handle->cb.changes(&queued->page, handle->data) && !was_paused) myco_watch_resume(watch);
}

static bool node_forward_changes(const struct myco_watch_page *page, void *handle)
{
    static const struct node_entry_kind kind = {
        sizeof(struct queued_page), deliver_page, copy_page};
    struct myco_buf token = {0};
    __atomic_add_fetch(&watch_of(handle)->undelivered_count, 1, __ATOMIC_RELAXED);
    myco_core_watch_token(watch_of(handle)->watch, &token);
    struct queued_page queued = {*page, myco_buf_unchecked_slice(&token)};
    if (token.failed || !node_queue_push(handle, &kind, &queued)) {
        queued = (struct queued_page){{page->status ? page->status : MYCO_ECOMPACTED,
            "the watch missed changes, because memory is exhausted", .ready = page->ready}};
        node_queue_push_small(handle, &kind, &queued);
    }
    myco_buf_free(&token);
    return false;
}

static int start_watch(struct myco *node, struct node_handle *handle, struct myco_err *err)
{
    struct myco_watch *watch = watch_of(handle);
    watch->watch = myco_core_watch(node->core, watch->septum->reference, watch->prefix,
        watch->first_token, NODE_CALLBACK(handle, changes), NODE_CALLBACK_DATA(handle), err);
    if (!watch->watch) return MYCO_EINVAL;
    if (watch->keys_only) core_watch_set_keys_only(watch->watch);
    if (handle->queue) myco_core_watch_token(watch->watch, &watch->delivered_token);
    return 0;
}

static void stop_watch(struct myco *node, struct node_handle *handle)
{
    (void)node;
    myco_core_unwatch(watch_of(handle)->watch);
}

static void release_watch(struct node_handle *handle)
{
    myco_buf_free(&watch_of(handle)->delivered_token);
}

static const struct node_handle_type watch_type = {
    "watch", start_watch, stop_watch, .release = release_watch};

static int open_watch(struct myco_watch *initial, const struct node_opening *opening)
{
    if (initial->prefix.size > MYCO_KEY_SIZE_MAX)
        return myco_err(
            opening->err, MYCO_ETOOBIG, "watch: the prefix exceeds the maximum key size");
    if (node_check_not_deleted(initial->septum, opening->err)) return MYCO_ECLOSED;
    return NODE_OPEN(initial, opening, .slices = {&initial->prefix, &initial->first_token});
}

int myco_watch_async(struct myco_septum *septum, struct myco_slice prefix, struct myco_slice token,
    myco_watch_cb cb, void *data, myco_result_cb ready, void *ready_data, struct myco_watch **watch,
    struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    struct myco_watch initial = {
        {&watch_type, septum->node, {.changes = cb}, data}, septum, prefix, token};
    return open_watch(&initial, &(struct node_opening){NULL, ready, ready_data, watch, err});
}

int myco_watch(struct myco_septum *septum, struct myco_slice prefix, struct myco_slice token,
    myco_watch_cb cb, void *data, struct myco_watch **watch, struct myco_err *err)
{
    return myco_watch_async(septum, prefix, token, cb, data, node_wait_for_start, NULL, watch, err);
}

int myco_watch_keys_async(struct myco_septum *septum, struct myco_slice prefix, myco_watch_cb cb,
    void *data, myco_result_cb ready, void *ready_data, struct myco_watch **watch,
    struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    struct myco_watch initial = {
        {&watch_type, septum->node, {.changes = cb}, data}, septum, prefix, .keys_only = true};
    return open_watch(&initial, &(struct node_opening){NULL, ready, ready_data, watch, err});
}

int myco_watch_keys(struct myco_septum *septum, struct myco_slice prefix, myco_watch_cb cb,
    void *data, struct myco_watch **watch, struct myco_err *err)
{
    return myco_watch_keys_async(septum, prefix, cb, data, node_wait_for_start, NULL, watch, err);
}

void myco_unwatch(struct myco_watch *watch, void (*done)(void *data), void *data)
{
    node_handle_close(watch, done, data);
}

int myco_unwatch_async(struct myco_watch *watch, myco_result_cb done, void *data)
{
    return node_handle_close_async(watch, done, data);
}

struct watch_token_args {
    struct myco_watch *watch;
    struct myco_buf out;
};

/* Until a page is delivered, the core's position is ahead of what the host has received. */
static int write_watch_token(struct myco *node, void *arg)
{
    struct watch_token_args *token = arg;
    struct myco_watch *watch = token->watch;
    if (!watch->handle.is_running) return MYCO_ECLOSED;
    if (__atomic_load_n(&watch->undelivered_count, __ATOMIC_RELAXED) > 0) {
        myco_mutex_lock(&node->mutex);
        myco_buf_bytes(&token->out, watch->delivered_token.data, watch->delivered_token.size);
        token->out.failed |= watch->delivered_token.failed;
        myco_mutex_unlock(&node->mutex);
    } else {
        myco_core_watch_token(watch->watch, &token->out);
    }
    return token->out.failed ? MYCO_ENOMEM : 0;
}

static void report_watch_token(const struct node_handle_task *task)
{
    struct watch_token_args token = {.watch = watch_of(task->handle)};
    int rc = write_watch_token(task->handle->node, &token);
    task->cb(&(struct myco_result){rc, rc ? myco_strerror(rc) : "",
                 myco_buf_unchecked_slice(&token.out)},
        task->data);
    myco_buf_free(&token.out);
}

int myco_watch_token_async(struct myco_watch *watch, myco_result_cb cb, void *data)
{
    return node_handle_run((struct node_handle_task){
        &watch->handle, report_watch_token, .cb = cb ? cb : node_ignore_result, .data = data});
}

int myco_watch_token(struct myco_watch *watch, struct myco_value *value, struct myco_err *err)
{
    struct watch_token_args token = {.watch = watch};
    int rc = node_call(watch->handle.node, write_watch_token, &token);
    if (rc == 0) rc = myco_value_copy(value, myco_buf_as_slice(&token.out), 0, 0);
    myco_buf_free(&token.out);
    return rc ? myco_err(err, rc, "watch: %s", myco_strerror(rc)) : 0;
}
