/* The public calls for changes of one key that the primary computes. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/serve/key_update.h"
#include "mycorrizal_ffi.h"
#include "node/call.h"

struct changing {
    struct node_ask ask;
    struct myco_change change; /* key and value point into bytes[]; processor owned */
    struct myco_septum *septum;
    unsigned timeout_ms;
    struct myco_fence fence; /* name owned */
    char bytes[];
};

static void release_change(struct node_ask *ask)
{
    struct changing *asked = MYCO_CONTAINER(ask, struct changing, ask);
    myco_free((char *)asked->fence.name);
    myco_free((char *)asked->change.processor);
}

static void begin_change(struct myco *node, struct node_ask *ask)
{
    struct changing *asked = MYCO_CONTAINER(ask, struct changing, ask);
    unsigned awaited = ask->post.is_unordered ? MYCO_WRITE_AWAITED : 0;
    if (awaited) node_let_read(asked->septum);
    myco_core_change_with(node->core, asked->septum->id, &asked->change, awaited, asked->timeout_ms,
        &asked->fence, ask->cb, ask->data);
}

static int begin(struct myco_septum *septum, const struct myco_change *change,
    const struct myco_change_options *given, bool is_awaited, myco_result_cb cb, void *data)
{
    struct myco_change_options options;
    const char *why;
    int rc = NODE_GIVEN(options, myco_change_options, given, myco_err_said());
    if (rc) return rc;
    rc = core_change_check(change, node_value_max(septum->node), &why);
    if (rc) return node_refuse(rc, "%s", why);
    size_t key_size = change->key.size, value_size = change->value.size;
    struct changing *asked = myco_try_alloc(sizeof *asked + key_size + value_size);
    if (!asked) return MYCO_ENOMEM;
    memset(asked, 0, sizeof *asked);
    asked->ask =
        (struct node_ask){.begin = begin_change, .release = release_change, .cb = cb, .data = data};
    asked->change = *change;
    memcpy(asked->bytes, change->key.data, key_size);
    if (value_size) memcpy(asked->bytes + key_size, change->value.data, value_size);
    asked->change.key = myco_bytes(asked->bytes, key_size);
    asked->change.value = myco_bytes(asked->bytes + key_size, value_size);
    if (change->processor) asked->change.processor = myco_strdup(change->processor);
    asked->septum = septum;
    asked->ask.post.is_unordered = is_awaited;
    asked->timeout_ms = options.timeout_ms;
    asked->fence.epoch = options.fence.epoch;
    if (options.fence.name) asked->fence.name = myco_strdup(options.fence.name);
    return node_ask(septum->node, &asked->ask);
}

int myco_change_async(struct myco_septum *septum, const struct myco_change *change,
    const struct myco_change_options *options, myco_result_cb cb, void *data)
{
    return begin(septum, change, options, false, cb, data);
}

int myco_change_awaited(struct myco_septum *septum, const struct myco_change *change,
    const struct myco_change_options *options, myco_result_cb cb, void *data)
{
    return begin(septum, change, options, true, cb, data);
}

int myco_change(struct myco_septum *septum, const struct myco_change *change,
    const struct myco_change_options *given, struct myco_changed *changed, struct myco_err *err)
{
    struct myco_change_options options;
    struct myco_changed unwanted;
    struct node_waiter waiter;
    const char *why;
    int rc = node_refuse_on_loop(septum->node, err);
    if (!rc) rc = NODE_GIVEN(options, myco_change_options, given, err);
    if (rc) return rc;
    if (change->kind != MYCO_CHANGE_GET && !options.fence.name &&
        !core_change_check(change, node_value_max(septum->node), &why)) {
        rc = node_call_directly(
            septum, change, false, &options.timeout_ms, changed ? changed : &unwanted, err);
        if (!rc && !changed) myco_value_release(&unwanted.value);
        if (rc != MYCO_EUNAVAILABLE) return rc;
    }
    node_waiter_init(&waiter, septum->node, err, changed ? &changed->value : NULL);
    rc = begin(septum, change, &options, true, node_waiter_wake, &waiter);
    rc = node_waiter_wait(&waiter, rc, "change");
    if (rc == 0 && changed) changed->count = waiter.result.count;
    return rc;
}

/* ── the common ones ── */

int myco_incr(struct myco_septum *septum, struct myco_slice key, int64_t delta, int64_t *sum,
    struct myco_err *err)
{
    struct myco_change change = {.kind = MYCO_CHANGE_INCR, .key = key, .delta = delta};
    struct myco_changed changed;
    int rc = myco_change(septum, &change, NULL, &changed, err);
    if (rc) return rc;
    if (sum) *sum = (int64_t)changed.count;
    myco_value_release(&changed.value);
    return 0;
}

int myco_append(struct myco_septum *septum, struct myco_slice key, struct myco_slice value,
    size_t *size, struct myco_err *err)
{
    struct myco_change change = {.kind = MYCO_CHANGE_APPEND, .key = key, .value = value};
    struct myco_changed changed;
    int rc = myco_change(septum, &change, NULL, &changed, err);
    if (rc) return rc;
    if (size) *size = (size_t)changed.count;
    myco_value_release(&changed.value);
    return 0;
}

int myco_touch(struct myco_septum *septum, struct myco_slice key, uint64_t ttl_ms,
    struct myco_value *value, struct myco_err *err)
{
    struct myco_change change = {
        .kind = value ? MYCO_CHANGE_TOUCH : MYCO_CHANGE_EXPIRE, .key = key, .ttl_ms = ttl_ms};
    struct myco_changed changed;
    int rc = myco_change(septum, &change, NULL, value ? &changed : NULL, err);
    if (rc == 0 && value) *value = changed.value;
    return rc;
}

int myco_process(struct myco_septum *septum, struct myco_slice key, const char *processor,
    struct myco_slice argument, struct myco_value *answer, struct myco_err *err)
{
    struct myco_change change = {
        .kind = MYCO_CHANGE_PROCESS, .key = key, .value = argument, .processor = processor};
    struct myco_changed changed;
    int rc = myco_change(septum, &change, NULL, answer ? &changed : NULL, err);
    if (rc == 0 && answer) *answer = changed.value;
    return rc;
}
