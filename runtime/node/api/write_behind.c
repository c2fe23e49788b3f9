/* The public functions for write-behind, which passes a septum's changes to the host in batches. */

#include "core/cache/write_behind.h"
#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "core/cache/write_behind_flush.h"
#include "node/api/blocking.h"

struct myco_write_behind_writer {
    struct node_handle handle;
    struct core_writer *core_writer; /* Used only on the loop */
    struct myco_septum *septum;
    const char *name; /* `name`, `options` and `err` are valid only during creation. */
    const struct myco_write_behind_options *options;
    struct myco_err *err;
    myco_batch_cb cb;
    void *data;
};

static void on_batch(struct myco_batch *batch, void *data)
{
    struct myco_write_behind_writer *writer = data;
    batch->owner = writer->handle.node;
    writer->cb(batch, writer->data);
}

static int open_core_writer(struct myco *node, void *arg)
{
    struct myco_write_behind_writer *writer = arg;
    int rc = core_writer_check_prefix(node->core, writer->septum->id, writer->septum->name,
        writer->name, writer->options->prefix, writer->err);
    if (rc) return rc;
    writer->core_writer = core_writer_new(node->core, writer->septum->id, writer->septum->name,
        writer->name, writer->options, on_batch, writer);
    return 0;
}

int myco_write_behind(struct myco_septum *septum, const char *name,
    const struct myco_write_behind_options *user_options, myco_batch_cb cb, void *data,
    struct myco_write_behind_writer **writer_out, struct myco_err *err)
{
    NODE_REQUIRE(name, err);
    NODE_REQUIRE(cb, err);
    struct myco_write_behind_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_write_behind_options, user_options, err);
    if (!rc) rc = core_writer_check_options(septum->name, name, &options, err);
    if (!rc) rc = node_check_not_deleted(septum, err);
    if (rc) return rc;
    struct myco_write_behind_writer *behind = myco_alloc(sizeof *behind);
    *behind = (struct myco_write_behind_writer){
        .septum = septum, .name = name, .options = &options, .err = err, .cb = cb, .data = data};
    *writer_out = behind;
    rc = node_handle_start(&behind->handle, septum->node, open_core_writer, behind);
    if (rc == 0) return 0;
    *writer_out = NULL;
    if (rc == MYCO_ECONFLICT) return rc;
    return myco_err(err, rc, "write-behind %s: %s", name, node_strerror(septum->node, rc));
}

struct flush_call {
    struct node_request base;
    struct myco_septum *septum;
};

static void begin_flush(struct myco *node, struct node_request *base)
{
    const struct flush_call *call = MYCO_CONTAINER(base, struct flush_call, base);
    core_writers_flush(node->core, call->septum->id, base->cb, base->data);
}

int myco_write_behind_flush_async(struct myco_septum *septum, myco_result_cb cb, void *data)
{
    int rc = node_check_not_deleted(septum, myco_thread_err());
    if (rc) return rc;
    struct flush_call *call = myco_alloc(sizeof *call);
    *call = (struct flush_call){{.begin = begin_flush, .cb = cb, .data = data}, septum};
    return node_request(septum->node, &call->base);
}

int myco_write_behind_flush(struct myco_septum *septum, struct myco_err *err)
{
    struct node_blocking_call call = {septum->node, err};
    return NODE_BLOCK(&call, myco_write_behind_flush_async, septum);
}

static int close_writer(struct myco *node, void *arg)
{
    struct myco_write_behind_writer *writer = arg;
    (void)node;
    core_writer_free(writer->core_writer);
    return 0;
}

void myco_write_behind_close(
    struct myco_write_behind_writer *behind, void (*done)(void *data), void *data)
{
    if (!behind) return;
    node_call_teardown(behind->handle.node, close_writer, behind);
    node_handle_free(&behind->handle);
    if (done) done(data);
}

struct batch_result_post {
    struct node_post post;
    struct myco_batch *batch;
    int status;
    char message[160];
};

/* Completes the batch on the event loop. If the node has closed, the batch is already freed. */
static void run_batch_result(struct myco *node, struct node_post *post, bool closed)
{
    struct batch_result_post *result = MYCO_CONTAINER(post, struct batch_result_post, post);
    (void)node;
    if (!closed) core_writer_complete_batch(result->batch, result->status, result->message);
    myco_free(result);
}

/* Always queues the result, so that a batch cannot complete inside the writer's callback. */
void myco_batch_complete(struct myco_batch *batch, int status, const char *message)
{
    struct batch_result_post *result = myco_alloc(sizeof *result);
    result->post = (struct node_post){.run = run_batch_result, .runs_while_closing = true};
    result->batch = batch;
    result->status = status;
    myco_text_copy(
        result->message, sizeof result->message, message ? message : myco_strerror(status));
    if (node_post(batch->owner, &result->post)) myco_free(result);
}
