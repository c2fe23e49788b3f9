/* Single-key calls that bypass this node's event loop: a write to a cache whose primary is here
 * (core/serve/direct_writes.h), or a request sent straight to a remote primary (net/calls.h).
 *
 * A call goes to the primary that the event loop last used, which rejects it if it is no longer the
 * primary. A call that certainly had no effect is retried through the event loop. */
#include "base/mem.h"
#include "core/client/op.h"
#include "core/serve/atomic_update.h"
#include "core/serve/direct_reads.h"
#include "core/serve/direct_writes.h"
#include "mycorrizal_ffi.h"
#include "node/call.h"
#include "platform/thread.h"
#include "wire/frame.h"

#define WAIT_STEP_NS 10000000 /* Wait per step in myco_change_begin() and myco_change_wait() */

/* A request that has been sent. While it exists, the node does not finish closing. */
struct myco_pending {
    struct myco *node;
    const struct core_gates *gates;
    struct myco_call_conn *conn;
    uint64_t started_ns, deadline_ns;
    bool is_write;
};

/* Returns NULL if the call must use the event loop, as a write must when other calls are queued. */
static struct core_gates *get_direct_gates(const struct myco_septum *septum, bool is_write)
{
    const struct myco *node = septum->node;
    if (__atomic_load_n(&node->is_closing, __ATOMIC_SEQ_CST)) return NULL;
    if (is_write && __atomic_load_n(&node->ordered_posts, __ATOMIC_ACQUIRE)) return NULL;
    return __atomic_load_n(&septum->gates, __ATOMIC_ACQUIRE);
}

static int write_locally(struct myco *node, struct core_gates *gates,
    const struct myco_change *change, struct myco_changed *changed, struct myco_err *err)
{
    bool wakes_loop = false;
    int rc = core_write_directly(gates, change, changed, &wakes_loop, err);
    if (wakes_loop) node_wake(node);
    return rc;
}

static struct myco_buf borrow_as_buf(struct myco_slice bytes)
{
    return (struct myco_buf){.data = (uint8_t *)(uintptr_t)bytes.data, .size = bytes.size};
}

/* Encodes the request. A plain put or delete costs the primary less than a general change, and its
 * value is compressed here. */
static void write_request(struct myco_buf *out, struct core_op *op, const struct core_gates *gates,
    const struct myco_change *change, bool is_plain)
{
    struct myco_buf value = {0};
    op->key = borrow_as_buf(change->key);
    if (change->kind == MYCO_CHANGE_GET) {
        op->kind = MYCO_REQUEST_GET;
    } else if (is_plain) {
        op->kind = change->kind == MYCO_CHANGE_PUT ? MYCO_REQUEST_PUT : MYCO_REQUEST_DEL;
        op->options = (struct myco_put_options){.ttl_ms = change->ttl_ms,
            .if_version = change->if_version,
            .if_absent = change->if_absent};
        op->value = borrow_as_buf(change->value);
        if (op->kind == MYCO_REQUEST_PUT && core_reads_compress_value(gates, change->value, &value))
            op->value = value;
    } else {
        op->kind = MYCO_REQUEST_CHANGE;
        core_change_write(change, &value);
        op->value = value;
    }
    core_request_write(out, op);
    out->failed |= value.failed;
    myco_buf_free(&value);
}

static void end_call(struct myco_pending *call)
{
    if (call->conn) myco_call_release(call->conn);
    __atomic_fetch_sub(&call->node->posting_thread_count, 1, __ATOMIC_RELEASE);
}

static bool send_call(
    struct myco_pending *call, const struct myco_change *change, bool is_plain, unsigned timeout_ms)
{
    struct myco *node = call->node;
    struct core_op op = {0};
    uint64_t peer =
        core_gates_primary_id(call->gates, change->key, call->is_write, &op.septum, &op.shard);
    if (!peer || change->kind >= MYCO_CHANGE_PROCESS) return false;
    if (change->key.size + change->value.size > MYCO_FRAME_PAYLOAD_MAX) return false;
    __atomic_fetch_add(&node->posting_thread_count, 1, __ATOMIC_SEQ_CST);
    if (!__atomic_load_n(&node->is_closing, __ATOMIC_SEQ_CST))
        call->conn = myco_call_conn_acquire(node->call_pool, peer);
    if (call->conn) {
        if (!timeout_ms) timeout_ms = core_reads_timeout_ms(node->reads);
        call->started_ns = uv_hrtime();
        call->deadline_ns = call->started_ns + timeout_ms * UINT64_C(1000000);
        write_request(myco_call_begin_request(call->conn, &op.request_id), &op, call->gates, change,
            is_plain);
        if (myco_call_send(call->conn, call->deadline_ns)) return true;
    }
    end_call(call);
    return false;
}

static int handle_reply(const struct myco_pending *call, const struct myco_result *result,
    struct myco_changed *changed, struct myco_err *err)
{
    struct myco *node = call->node;
    uint64_t elapsed_ns = uv_hrtime() - call->started_ns;
    if (core_status_is_retryable(result->status)) return MYCO_EUNAVAILABLE;
    node_record_blocking_call_duration(node, elapsed_ns);
    core_reads_record_latency(node->reads, call->is_write, elapsed_ns);
    if (call->is_write)
        MYCO_METRIC_ADD(&node->metrics, WRITES_DIRECT, 1);
    else
        MYCO_METRIC_ADD(&node->metrics, GETS_ASKED, 1);
    if (result->status)
        return myco_err(err, result->status, "%s",
            *result->message ? result->message : myco_strerror(result->status));
    changed->count = result->count;
    if (myco_value_copy(&changed->value, result->value, result->version, result->expires_in_ms))
        return myco_err(err, call->is_write ? MYCO_EUNKNOWN : MYCO_ENOMEM,
            "out of memory for a value of %zu bytes", result->value.size);
    return call->is_write ? 0 : core_reads_decompress(call->gates, &changed->value);
}

/* Waits for the reply or the call's timeout. Returns false if neither comes by `until_ns`. */
static bool await_call(struct myco_pending *call, uint64_t until_ns, int *status,
    struct myco_changed *changed, struct myco_err *err)
{
    struct myco_slice reply;
    struct myco_result result;
    char message[CORE_ERROR_MESSAGE_SIZE];
    if (until_ns > call->deadline_ns) until_ns = call->deadline_ns;
    int rc = myco_call_receive(
        call->conn, until_ns, call->started_ns + node_spin_ns(call->node), &reply);
    if (rc == MYCO_ETIMEDOUT && until_ns < call->deadline_ns) return false;
    if (rc == 0 && core_response_read(reply, &result, message))
        *status = handle_reply(call, &result, changed, err);
    else if (call->is_write)
        *status = myco_err(err, MYCO_EUNKNOWN, "%s; the write may have been applied",
            rc == MYCO_ETIMEDOUT ? "the primary did not reply in time"
                                 : "the connection to the primary was lost");
    else if (rc == MYCO_ETIMEDOUT)
        *status = myco_err(err, rc, "timed out waiting for the primary to reply");
    else
        *status = MYCO_EUNAVAILABLE;
    end_call(call);
    return true;
}

static int call_remotely(struct myco_pending *call, const struct myco_change *change, bool is_plain,
    unsigned *timeout_ms, struct myco_changed *changed, struct myco_err *err)
{
    MYCO_DEFER_CANCEL();
    int status = MYCO_EUNAVAILABLE;
    if (send_call(call, change, is_plain, *timeout_ms))
        await_call(call, UINT64_MAX, &status, changed, err);
    if (status != MYCO_EUNAVAILABLE || !call->deadline_ns) return status;
    uint64_t now_ns = uv_hrtime();
    *timeout_ms =
        (unsigned)(call->deadline_ns > now_ns ? (call->deadline_ns - now_ns) / 1000000 : 0) + 1;
    return status;
}

int node_call_directly(struct myco_septum *septum, const struct myco_change *change, bool is_plain,
    unsigned *timeout_ms, struct myco_changed *changed, struct myco_err *err)
{
    bool is_write = change->kind != MYCO_CHANGE_GET;
    struct core_gates *gates = get_direct_gates(septum, is_write);
    if (!gates) return MYCO_EUNAVAILABLE;
    int rc =
        is_write ? write_locally(septum->node, gates, change, changed, err) : MYCO_EUNAVAILABLE;
    if (rc != MYCO_EUNAVAILABLE) return rc;
    struct myco_pending call = {.node = septum->node, .gates = gates, .is_write = is_write};
    return call_remotely(&call, change, is_plain, timeout_ms, changed, err);
}

/* The following functions wait in short steps, so that a language binding can interrupt them. */

int myco_change_begin(struct myco_septum *septum, const struct myco_change *change,
    unsigned timeout_ms, struct myco_pending **pending, struct myco_changed *changed,
    struct myco_err *err)
{
    const char *reason;
    bool is_write = change->kind != MYCO_CHANGE_GET;
    *pending = NULL;
    *changed = (struct myco_changed){0};
    int rc = node_check_can_block(septum->node, err);
    if (rc) return rc;
    rc = core_change_check(change, node_value_size_max(septum->node), &reason);
    if (rc) return myco_err(err, rc, "%s", reason);
    struct core_gates *gates = get_direct_gates(septum, is_write);
    if (!gates || (!is_write && (change->if_version || change->if_absent)))
        return MYCO_EUNAVAILABLE;
    rc = is_write ? write_locally(septum->node, gates, change, changed, err)
                  : core_reads_get(gates, change->key, &changed->value);
    if (rc && !is_write) myco_err(err, rc, "%s", myco_strerror(rc));
    if (rc != MYCO_EUNAVAILABLE) return rc;
    MYCO_DEFER_CANCEL();
    struct myco_pending pending_call = {.node = septum->node, .gates = gates, .is_write = is_write};
    bool is_plain_put = change->kind == MYCO_CHANGE_PUT && !change->if_present && !change->keep_ttl;
    if (!send_call(&pending_call, change, is_plain_put, timeout_ms)) return MYCO_EUNAVAILABLE;
    if (await_call(&pending_call, pending_call.started_ns + 2 * WAIT_STEP_NS, &rc, changed, err))
        return rc;
    *pending = myco_memdup(&pending_call, sizeof pending_call);
    return 0;
}

int myco_change_wait(
    struct myco_pending **pending, bool cancels, struct myco_changed *changed, struct myco_err *err)
{
    MYCO_DEFER_CANCEL();
    struct myco_pending *call = *pending;
    int rc = 0;
    if (!await_call(call, cancels ? 0 : uv_hrtime() + WAIT_STEP_NS, &rc, changed, err)) {
        if (!cancels) return 0;
        rc = call->is_write
                 ? myco_err(err, MYCO_EUNKNOWN,
                       "the write was cancelled after it was sent; it may have been applied")
                 : myco_err(err, MYCO_ECANCELED, "%s", myco_strerror(MYCO_ECANCELED));
        end_call(call);
    }
    myco_free(call);
    *pending = NULL;
    return rc;
}
