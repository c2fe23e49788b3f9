/* The public calls for keys and their values: asked of the loop, or read by the caller itself when
 * this node leads the key; the waiting twins. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "node/call.h"

struct op {
    struct node_ask ask;
    struct myco_septum *septum;
    struct myco_slice key, value; /* point into bytes */
    struct myco_put_options put;
    uint64_t version_min; /* get */
    unsigned timeout_ms;
    unsigned flags; /* put and delete: of myco_core_write() */
    char bytes[];
};

static struct op *op_of(struct node_ask *ask)
{
    return MYCO_CONTAINER(ask, struct op, ask);
}

static void release_op(struct node_ask *ask)
{
    myco_free((char *)op_of(ask)->put.fence.name);
}

static struct op *make_op(struct myco_septum *septum,
    void (*begin)(struct myco *node, struct node_ask *ask), struct myco_slice key,
    struct myco_slice value, myco_result_cb cb, void *data)
{
    struct op *op = myco_try_alloc(sizeof *op + key.size + value.size);
    if (!op) return NULL;
    *op = (struct op){
        .ask = {.begin = begin, .release = release_op, .cb = cb, .data = data}, .septum = septum};
    if (key.size) memcpy(op->bytes, key.data, key.size);
    if (value.size) memcpy(op->bytes + key.size, value.data, value.size);
    op->key = myco_bytes(op->bytes, key.size);
    op->value = myco_bytes(op->bytes + key.size, value.size);
    return op;
}

/* The caller's text goes with the call. */
static void keep_fence(struct op *op, const struct myco_fence *fence)
{
    op->put.fence = *fence;
    if (fence->name) op->put.fence.name = myco_strdup(fence->name);
}

static int submit(struct op *op, const struct myco_septum *septum)
{
    return op ? node_ask(septum->node, &op->ask) : MYCO_ENOMEM;
}

static int check_key(struct myco_slice key)
{
    if (key.size == 0) return node_refuse(MYCO_EINVAL, "the key is empty");
    if (key.size <= MYCO_KEY_SIZE_MAX) return 0;
    return node_refuse(
        MYCO_ETOOBIG, "the key is %zu bytes long; the limit is %d", key.size, MYCO_KEY_SIZE_MAX);
}

/* ── putting ── */

static void begin_write(struct myco *node, struct node_ask *ask)
{
    const struct op *op = op_of(ask);
    uint64_t septum = op->septum->id;
    unsigned awaited = ask->post.is_unordered ? MYCO_WRITE_AWAITED : 0;
    if (awaited || myco_core_compresses(node->core, septum)) node_let_read(op->septum);
    myco_core_write(
        node->core, septum, op->key, op->value, op->flags | awaited, &op->put, ask->cb, ask->data);
}

int myco_put_async(struct myco_septum *septum, struct myco_slice key, struct myco_slice value,
    const struct myco_put_options *options, myco_result_cb cb, void *data)
{
    uint32_t value_max = node_value_max(septum->node);
    int rc = check_key(key);
    if (rc) return rc;
    if (value.size > value_max)
        return node_refuse(MYCO_ETOOBIG, "the value is %zu bytes long; the node's limit is %u",
            value.size, value_max);
    struct core_gates *gates = __atomic_load_n(&septum->gates, __ATOMIC_ACQUIRE);
    struct myco_buf stored = {0};
    bool is_stored = gates && core_reads_store(gates, value, &stored);
    if (is_stored) value = myco_buf_as_slice(&stored);
    struct op *op = stored.failed ? NULL : make_op(septum, begin_write, key, value, cb, data);
    myco_buf_free(&stored);
    if (op && is_stored) op->flags = MYCO_WRITE_STORED;
    if (op && options) op->put = *options, keep_fence(op, &options->fence);
    return submit(op, septum);
}

int myco_del_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_put_options *options, myco_result_cb cb, void *data)
{
    int rc = check_key(key);
    if (rc) return rc;
    struct op *op = make_op(septum, begin_write, key, myco_bytes(NULL, 0), cb, data);
    if (op) op->flags = MYCO_WRITE_DELETES;
    if (op && options) op->put = *options, keep_fence(op, &options->fence);
    return submit(op, septum);
}

/* ── getting ── */

void node_let_read(struct myco_septum *septum)
{
    struct core_gates *gates = core_gates_of(septum->node->core, septum->id);
    if (gates && gates != septum->gates) __atomic_store_n(&septum->gates, gates, __ATOMIC_RELEASE);
}

static void begin_get(struct myco *node, struct node_ask *ask)
{
    const struct op *op = op_of(ask);
    struct myco_read_options options = {
        .timeout_ms = op->timeout_ms, .fence = op->put.fence, .version_min = op->version_min};
    node_let_read(op->septum);
    myco_core_read(node->core, op->septum->id, op->key, &options, ask->cb, ask->data);
}

int myco_read_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_read_options *given, myco_result_cb cb, void *data)
{
    struct myco_read_options options;
    int rc = NODE_GIVEN(options, myco_read_options, given, myco_err_said());
    if (!rc) rc = check_key(key);
    if (rc) return rc;
    struct op *op = make_op(septum, begin_get, key, myco_bytes(NULL, 0), cb, data);
    if (op) {
        op->ask.post.is_unordered = true;
        op->timeout_ms = options.timeout_ms;
        op->version_min = options.version_min;
        keep_fence(op, &options.fence);
    }
    return submit(op, septum);
}

static struct myco_read_options read_options(const struct myco_get_options *options)
{
    struct myco_read_options more = MYCO_READ_OPTIONS_INIT;
    if (options) more.timeout_ms = options->timeout_ms, more.fence = options->fence;
    return more;
}

int myco_get_with_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_get_options *options, myco_result_cb cb, void *data)
{
    struct myco_read_options more = read_options(options);
    return myco_read_async(septum, key, &more, cb, data);
}

int myco_get_async(struct myco_septum *septum, struct myco_slice key, unsigned timeout_ms,
    myco_result_cb cb, void *data)
{
    return myco_get_with_async(
        septum, key, &(struct myco_get_options){.timeout_ms = timeout_ms}, cb, data);
}

/* ── giving up ── */

static void begin_cancel(struct myco *node, struct node_ask *ask)
{
    myco_core_cancel(node->core, ask->data);
}

int myco_cancel(struct myco *node, const void *data)
{
    if (!data)
        return node_refuse(MYCO_EINVAL, "cannot cancel the operation: pass the same non-NULL "
                                        "`data` pointer that you passed when you started it");
    struct node_ask *ask = myco_try_alloc(sizeof *ask);
    if (!ask) return MYCO_ENOMEM;
    *ask = (struct node_ask){.begin = begin_cancel, .data = (void *)(uintptr_t)data};
    return node_ask(node, ask);
}

/* ── the waiting twins ── */

/* EUNAVAILABLE: the loop must be asked, with *options. It also reports invalid arguments. */
static int write_directly(struct myco_septum *septum, struct myco_change change,
    struct myco_put_options *options, uint64_t *version, struct myco_err *err)
{
    struct myco_changed changed;
    if (options->fence.name || !change.key.size || change.key.size > MYCO_KEY_SIZE_MAX ||
        change.value.size > node_value_max(septum->node))
        return MYCO_EUNAVAILABLE;
    change.ttl_ms = options->ttl_ms;
    change.if_version = options->if_version;
    change.if_absent = options->if_absent && change.kind == MYCO_CHANGE_PUT;
    int rc = node_call_directly(septum, &change, true, &options->timeout_ms, &changed, err);
    if (rc) return rc;
    if (version) *version = changed.value.version;
    myco_value_release(&changed.value);
    return 0;
}

int myco_put(struct myco_septum *septum, struct myco_slice key, struct myco_slice value,
    const struct myco_put_options *given, uint64_t *version, struct myco_err *err)
{
    struct myco_put_options options = given ? *given : (struct myco_put_options){0};
    struct node_waiter waiter;
    int rc = node_refuse_on_loop(septum->node, err);
    if (rc) return rc;
    rc = write_directly(septum,
        (struct myco_change){.kind = MYCO_CHANGE_PUT, .key = key, .value = value}, &options,
        version, err);
    if (rc != MYCO_EUNAVAILABLE) return rc;
    node_waiter_init(&waiter, septum->node, err, NULL);
    rc = myco_put_async(septum, key, value, &options, node_waiter_wake, &waiter);
    rc = node_waiter_wait(&waiter, rc, "put");
    if (rc == 0 && version) *version = waiter.result.version;
    return rc;
}

static int read_on_loop(struct myco_septum *septum, struct myco_slice key,
    const struct myco_read_options *options, struct myco_value *value, struct myco_err *err)
{
    struct node_waiter waiter;
    int rc = node_refuse_on_loop(septum->node, err);
    if (rc) return rc;
    node_waiter_init(&waiter, septum->node, err, value);
    rc = myco_read_async(septum, key, options, node_waiter_wake, &waiter);
    return node_waiter_wait(&waiter, rc, "get");
}

static inline int get_now(
    struct myco_septum *septum, struct myco_slice key, struct myco_value *value)
{
    struct core_gates *gates = __atomic_load_n(&septum->gates, __ATOMIC_ACQUIRE);
    int rc = node_is_forked(septum->node) ? MYCO_EFORKED : check_key(key);
    if (rc) return rc;
    return gates ? core_reads_get(gates, key, value) : MYCO_EUNAVAILABLE;
}

int myco_get_now(struct myco_septum *septum, struct myco_slice key, struct myco_value *value)
{
    int rc = get_now(septum, key, value);
    return rc == MYCO_EUNAVAILABLE && myco_septum_deleted(septum) ? MYCO_ECLOSED : rc;
}

/* `rc` is the outcome of get_now(). */
static __attribute__((noinline)) int get_otherwise(int rc, struct myco_septum *septum,
    struct myco_slice key, unsigned timeout_ms, struct myco_value *value, struct myco_err *err)
{
    struct myco_read_options options = MYCO_READ_OPTIONS_INIT;
    options.timeout_ms = timeout_ms;
    if (rc == MYCO_ENOTFOUND) {
        if (err) *err = (struct myco_err){rc, "not found"};
        return rc;
    }
    if (rc != MYCO_EUNAVAILABLE) return read_on_loop(septum, key, &options, value, err);
    struct myco_change get = {.kind = MYCO_CHANGE_GET, .key = key};
    struct myco_changed got;
    rc = node_call_directly(septum, &get, false, &options.timeout_ms, &got, err);
    if (rc == 0) *value = got.value;
    return rc == MYCO_EUNAVAILABLE ? read_on_loop(septum, key, &options, value, err) : rc;
}

int myco_get(struct myco_septum *septum, struct myco_slice key, struct myco_value *value,
    struct myco_err *err)
{
    bool on_loop = pthread_equal(septum->node->thread, pthread_self());
    int rc = on_loop ? MYCO_EBUSY : get_now(septum, key, value);
    return rc == 0 ? 0 : get_otherwise(rc, septum, key, 0, value, err);
}

int myco_read(struct myco_septum *septum, struct myco_slice key,
    const struct myco_read_options *given, struct myco_value *value, struct myco_err *err)
{
    struct myco_read_options options;
    if (!value || node_on_loop(septum->node) ||
        NODE_GIVEN(options, myco_read_options, given, NULL) || options.fence.name ||
        options.version_min)
        return read_on_loop(septum, key, given, value, err);
    int rc = get_now(septum, key, value);
    return rc == 0 ? 0 : get_otherwise(rc, septum, key, options.timeout_ms, value, err);
}

int myco_get_with(struct myco_septum *septum, struct myco_slice key,
    const struct myco_get_options *options, struct myco_value *value, struct myco_err *err)
{
    struct myco_read_options more = read_options(options);
    return myco_read(septum, key, &more, value, err);
}

int myco_del(struct myco_septum *septum, struct myco_slice key,
    const struct myco_put_options *given, struct myco_err *err)
{
    struct myco_put_options options = given ? *given : (struct myco_put_options){0};
    struct node_waiter waiter;
    int rc = node_refuse_on_loop(septum->node, err);
    if (rc) return rc;
    rc = write_directly(
        septum, (struct myco_change){.kind = MYCO_CHANGE_DEL, .key = key}, &options, NULL, err);
    if (rc != MYCO_EUNAVAILABLE) return rc;
    node_waiter_init(&waiter, septum->node, err, NULL);
    rc = myco_del_async(septum, key, &options, node_waiter_wake, &waiter);
    return node_waiter_wait(&waiter, rc, "del");
}
