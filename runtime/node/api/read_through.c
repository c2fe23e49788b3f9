/* The public functions for loaders, which read missing keys from the host's database. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "core/cache/read_through.h"
#include "node/call.h"

struct myco_loader {
    struct node_handle handle;
    struct core_loader *loader; /* Used only on the loop; NULL once closed */
    struct myco_septum *septum;
    struct myco_loader_options options;
    myco_load_cb cb;
    void *data;
    struct node_post free_post;
};

static void on_load(struct myco_load *load, void *data)
{
    struct myco_loader *loader = data;
    load->owner = loader->handle.node;
    loader->cb(load, loader->data);
}

static int open_core_loader(struct myco *node, void *arg)
{
    struct myco_loader *loader = arg;
    node_enable_direct_access(loader->septum);
    loader->loader =
        core_loader_new(node->core, loader->septum->id, &loader->options, on_load, loader);
    return 0;
}

int myco_loader(struct myco_septum *septum, const struct myco_loader_options *user_options,
    myco_load_cb cb, void *data, struct myco_loader **loader_out, struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    struct myco_loader_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_loader_options, user_options, err);
    if (!rc) rc = node_check_not_deleted(septum, err);
    if (rc) return rc;
    struct myco_loader *loader = myco_alloc(sizeof *loader);
    loader->septum = septum;
    loader->options = options;
    loader->cb = cb;
    loader->data = data;
    *loader_out = loader;
    rc = node_handle_start(&loader->handle, septum->node, open_core_loader, loader);
    if (rc == 0) return 0;
    *loader_out = NULL;
    return myco_err(err, rc, "loader of %s: %s", septum->name, node_strerror(septum->node, rc));
}

static int close_loader(struct myco *node, void *arg)
{
    struct myco_loader *loader = arg;
    (void)node;
    core_loader_free(loader->loader);
    loader->loader = NULL;
    return 0;
}

static void run_free_loader(struct myco *node, struct node_post *post, bool closed)
{
    struct myco_loader *loader = MYCO_CONTAINER(post, struct myco_loader, free_post);
    (void)node;
    if (!closed) node_handle_free(&loader->handle); /* A closed node frees its handles itself. */
}

/* Posts the freeing of the handle, so that the calls already posted for it run first. */
void myco_loader_close(struct myco_loader *loader, void (*done)(void *data), void *data)
{
    if (!loader) return;
    node_call_teardown(loader->handle.node, close_loader, loader);
    loader->free_post = (struct node_post){.run = run_free_loader, .runs_while_closing = true};
    if (node_post(loader->handle.node, &loader->free_post)) node_handle_free(&loader->handle);
    if (done) done(data);
}

struct load_request {
    struct node_request base;
    struct myco_loader *loader;
    struct myco_slice key;
};

static void begin_loader_get(struct myco *node, struct node_request *base)
{
    const struct load_request *request = MYCO_CONTAINER(base, struct load_request, base);
    struct core_loader *loader = request->loader->loader;
    struct myco_result closed_result = {.status = MYCO_ECLOSED, .message = "the loader is closed"};
    (void)node;
    if (loader)
        core_loader_get(loader, request->key, base->cb, base->data);
    else
        base->cb(&closed_result, base->data);
}

int myco_loader_get_async(
    struct myco_loader *loader, struct myco_slice key, myco_result_cb cb, void *data)
{
    if (key.size == 0) return node_fail(MYCO_EINVAL, "the key is empty");
    if (key.size > MYCO_KEY_SIZE_MAX)
        return node_fail(MYCO_ETOOBIG, "the key is longer than 64 KiB");
    struct load_request request = {
        {.begin = begin_loader_get, .cb = cb, .data = data}, loader, key};
    return NODE_SUBMIT(loader->handle.node, &request, .slices = {&request.key});
}

int myco_loader_get(struct myco_loader *loader, struct myco_slice key, struct myco_value *value,
    struct myco_err *err)
{
    struct node_waiter waiter;
    int rc = node_check_can_block(loader->handle.node, err);
    if (rc) return rc;
    rc = myco_try_get(loader->septum, key, value);
    if (rc == 0) return 0;
    if (rc == MYCO_EINVAL || rc == MYCO_ETOOBIG)
        return myco_err(err, rc, "cannot load: the key is %s",
            rc == MYCO_EINVAL ? "empty" : "longer than 64 KiB");
    node_waiter_init(&waiter, loader->handle.node, err, value);
    rc = myco_loader_get_async(loader, key, node_waiter_wake, &waiter);
    return node_waiter_wait(&waiter, rc, "load");
}

struct load_result_post {
    struct node_post post;
    struct myco_load *load;
    int status;
    uint64_t ttl_ms;
    char message[160];
    size_t value_size;
    char value[];
};

/* Completes the load on the event loop. If `closed`, the node has already freed the load. */
static void complete_load_on_loop(struct myco *node, struct node_post *post, bool closed)
{
    struct load_result_post *result = MYCO_CONTAINER(post, struct load_result_post, post);
    (void)node;
    if (!closed)
        core_load_complete(result->load, result->status, result->message,
            myco_bytes(result->value, result->value_size), result->ttl_ms);
    myco_free(result);
}

/* Always queues the result, so that a load cannot complete inside the loader's callback. */
static void post_load_result(struct load_result_post *result)
{
    result->post = (struct node_post){.run = complete_load_on_loop, .runs_while_closing = true};
    if (node_post(result->load->owner, &result->post)) myco_free(result);
}

void myco_load_failed(struct myco_load *load, int status, const char *message)
{
    struct load_result_post *result = myco_alloc(sizeof *result);
    result->load = load;
    result->status = status ? status : MYCO_EINVAL;
    myco_text_copy(
        result->message, sizeof result->message, message ? message : myco_strerror(result->status));
    post_load_result(result);
}

void myco_load_complete(struct myco_load *load, struct myco_slice value, uint64_t ttl_ms)
{
    if (value.size > node_value_size_max(load->owner)) {
        myco_load_failed(load, MYCO_ETOOBIG,
            "the loaded value is larger than the node's limit (option value_size_max)");
        return;
    }
    struct load_result_post *result = myco_try_alloc(sizeof *result + value.size);
    if (!result) {
        myco_load_failed(load, MYCO_ENOMEM, NULL);
        return;
    }
    *result = (struct load_result_post){.load = load, .ttl_ms = ttl_ms, .value_size = value.size};
    if (value.size) memcpy(result->value, value.data, value.size);
    post_load_result(result);
}
