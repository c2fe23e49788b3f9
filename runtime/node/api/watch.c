/* The public functions for watching a septum's changes. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/client/client.h"
#include "node/call.h"

struct myco_watch {
    struct node_handle handle;
    struct core_watch *watch;
};

struct watch_args {
    struct myco_septum *septum;
    struct myco_slice prefix, token;
    myco_watch_cb cb;
    void *data;
    struct myco_watch *handle;
    struct myco_err *err;
    bool keys_only;
};

static int start_watch(struct myco *node, void *arg)
{
    struct watch_args *args = arg;
    args->handle->watch = myco_core_watch(node->core, args->septum->reference, args->prefix,
        args->token, args->cb, args->data, args->err);
    if (args->handle->watch && args->keys_only) core_watch_set_keys_only(args->handle->watch);
    return args->handle->watch ? 0 : MYCO_EINVAL;
}

static int open_watch(struct watch_args args, struct myco_watch **watch)
{
    struct myco_septum *septum = args.septum;
    struct myco_err *err = args.err;
    if (args.prefix.size > MYCO_KEY_SIZE_MAX)
        return myco_err(err, MYCO_ETOOBIG, "watch: the prefix exceeds the maximum key size");
    if (node_check_not_deleted(septum, err)) return MYCO_ECLOSED;
    *watch = args.handle = myco_alloc(sizeof **watch);
    int rc = node_handle_start(&args.handle->handle, septum->node, start_watch, &args);
    if (rc == 0) return 0;
    *watch = NULL;
    return rc == MYCO_EINVAL ? rc : myco_err(err, rc, "watch: %s", node_strerror(septum->node, rc));
}

int myco_watch(struct myco_septum *septum, struct myco_slice prefix, struct myco_slice token,
    myco_watch_cb cb, void *data, struct myco_watch **watch, struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    return open_watch(
        (struct watch_args){septum, prefix, token, cb, data, NULL, err, false}, watch);
}

int myco_watch_keys(struct myco_septum *septum, struct myco_slice prefix, myco_watch_cb cb,
    void *data, struct myco_watch **watch, struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    return open_watch(
        (struct watch_args){septum, prefix, {NULL, 0}, cb, data, NULL, err, true}, watch);
}

struct watch_token_args {
    struct myco_watch *watch;
    struct myco_buf out;
};

static int write_watch_token(struct myco *node, void *arg)
{
    struct watch_token_args *token = arg;
    (void)node;
    myco_core_watch_token(token->watch->watch, &token->out);
    return token->out.failed ? MYCO_ENOMEM : 0;
}

int myco_watch_token(struct myco_watch *watch, struct myco_value *value, struct myco_err *err)
{
    struct watch_token_args token = {.watch = watch};
    int rc = node_call(watch->handle.node, write_watch_token, &token);
    char *bytes = rc ? NULL : myco_try_alloc(token.out.size);
    if (bytes) {
        memcpy(bytes, token.out.data, token.out.size);
        *value = (struct myco_value){bytes, token.out.size, 0, 0, bytes};
    } else if (rc == 0) {
        rc = MYCO_ENOMEM;
    }
    myco_buf_free(&token.out);
    return rc ? myco_err(err, rc, "watch: %s", myco_strerror(rc)) : 0;
}

static int resume_watch(struct myco *node, void *arg)
{
    struct myco_watch *watch = arg;
    (void)node;
    myco_core_watch_resume(watch->watch);
    return 0;
}

void myco_watch_resume(struct myco_watch *watch)
{
    node_call(watch->handle.node, resume_watch, watch);
}

static int stop_watch(struct myco *node, void *arg)
{
    struct myco_watch *watch = arg;
    (void)node;
    myco_core_unwatch(watch->watch);
    return 0;
}

/* If the core is already gone, it has released its watch, and only the handle is freed. */
void myco_unwatch(struct myco_watch *watch, void (*done)(void *data), void *data)
{
    if (!watch) return;
    node_call_teardown(watch->handle.node, stop_watch, watch);
    node_handle_free(&watch->handle);
    if (done) done(data);
}
