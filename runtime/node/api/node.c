/* The public functions about the local node: readiness, inspection, flush, names and addresses. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/member/member.h"
#include "node/call.h"
#include "node/log_tail_report.h"
#include "platform/thread.h"
#include "pubsub/bus.h"

#define FLUSH_TIMEOUT_MS 5000

/* A myco_flush() in progress. It can outlive its timeout, because the pub/sub layer calls back only
 * when all nodes have confirmed, or when that layer closes. */
struct pending_flush {
    struct myco *node;
    struct myco_timer timer;
    myco_result_cb cb; /* NULL after the timeout was reported */
    void *data;
};

static void on_flush_timeout(void *data)
{
    struct pending_flush *flush = data;
    struct myco_result result = {.status = MYCO_ETIMEDOUT,
        .message =
            "the flush timed out before every node confirmed this node's subscription changes"};
    flush->cb(&result, flush->data);
    flush->cb = NULL;
}

static void on_flushed(void *data)
{
    struct pending_flush *flush = data;
    bool is_closing = flush->node->is_closing;
    struct myco_result result = {.status = is_closing ? MYCO_ECLOSED : 0,
        .message = is_closing ? "the node is closing" : ""};
    myco_timer_stop(&flush->timer);
    if (flush->cb) flush->cb(&result, flush->data);
    myco_free(flush);
}

struct flush_request {
    struct node_request base;
    unsigned timeout_ms;
};

static void begin_flush(struct myco *node, struct node_request *base)
{
    unsigned requested_ms = MYCO_CONTAINER(base, struct flush_request, base)->timeout_ms;
    unsigned default_ms = node->options.timeout_ms ? node->options.timeout_ms : FLUSH_TIMEOUT_MS;
    struct pending_flush *flush = myco_alloc(sizeof *flush);
    flush->node = node;
    flush->cb = base->cb;
    flush->data = base->data;
    myco_timer_init(&flush->timer, myco_uv_env(node->env), on_flush_timeout, flush);
    myco_timer_start(&flush->timer, requested_ms ? requested_ms : default_ms, 0);
    myco_bus_flush_subscriptions(myco_core_bus(node->core), on_flushed, flush);
}

int myco_flush_async(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct flush_request *request = myco_alloc(sizeof *request);
    *request = (struct flush_request){{.begin = begin_flush, .cb = cb, .data = data}, timeout_ms};
    return node_request(node, &request->base);
}

int myco_flush(struct myco *node, struct myco_err *err)
{
    struct node_waiter waiter;
    int rc = node_check_can_block(node, err);
    if (rc) return rc;
    node_waiter_init(&waiter, node, err, NULL);
    return node_waiter_wait(&waiter, myco_flush_async(node, 0, node_waiter_wake, &waiter), "flush");
}

struct inspect_request {
    struct node_request base;
    const char *topic;
};

static void begin_inspect(struct myco *node, struct node_request *base)
{
    struct myco_buf out = {0};
    const char *topic = MYCO_CONTAINER(base, struct inspect_request, base)->topic;
    bool is_log = strcmp(topic, "log") == 0 || strncmp(topic, "log:", 4) == 0;
    int rc = is_log ? node_log_pack(node, topic, &out)
             : strcmp(topic, "security") == 0
                 ? node_pack_security_status(node, &out)
                 : myco_core_write_status_topic(node->core, topic, &out);
    struct myco_result result = {.status = rc,
        .message = rc ? myco_strerror(rc) : "",
        .value = myco_buf_unchecked_slice(&out)};
    struct myco_err err;
    if (rc == MYCO_EUNAVAILABLE && strchr(topic, '/') && core_check_formed(node->core, &err))
        result.message = err.message;
    if (rc == MYCO_ENOTFOUND)
        result.message = "unknown topic to inspect: use members, leaders, septa, hyphae, policies, "
                         "status or metrics";
    base->cb(&result, base->data);
    myco_buf_free(&out);
}

int myco_inspect_async(struct myco *node, const char *topic, myco_result_cb cb, void *data)
{
    NODE_REQUIRE(topic, myco_thread_err());
    struct inspect_request request = {
        {.begin = begin_inspect, .works_if_stopped = true, .cb = cb, .data = data}, topic};
    return NODE_SUBMIT(node, &request, .strings = {&request.topic});
}

int myco_inspect(
    struct myco *node, const char *topic, struct myco_value *value, struct myco_err *err)
{
    NODE_REQUIRE(topic, err);
    struct node_waiter waiter;
    node_waiter_init(&waiter, node, err, value);
    if (node_on_loop(node)) { /* The result is available immediately. */
        struct inspect_request request = {{.begin = begin_inspect,
                                              .cb = node_waiter_wake,
                                              .data = &waiter,
                                              .is_on_caller_stack = true},
            topic};
        node_request_run_now(node, &request.base);
        return node_waiter_wait(&waiter, 0, "inspect");
    }
    return node_waiter_wait(
        &waiter, myco_inspect_async(node, topic, node_waiter_wake, &waiter), "inspect");
}

static void unlock_node(void *data)
{
    struct myco *node = data;
    myco_mutex_unlock(&node->mutex);
}

/* Waits until the node is ready. Call it with the mutex held; thread cancellation unlocks it. */
static void await_ready(struct myco *node, unsigned timeout_ms)
{
    MYCO_CLEANUP_PUSH(unlock_node, node);
    uint64_t until_ns = timeout_ms ? uv_hrtime() + timeout_ms * UINT64_C(1000000) : 0;
    while (!node->ready && !node_find_failure(node, NULL, NULL) &&
           node_cond_wait(&node->state_changed, &node->mutex, until_ns))
        continue;
    MYCO_CLEANUP_POP();
}

int myco_wait_ready(struct myco *node, unsigned timeout_ms, struct myco_err *err)
{
    int rc = node_check_can_block(node, err);
    if (rc) return rc;
    myco_mutex_lock(&node->mutex);
    await_ready(node, timeout_ms);
    int error_code = node_find_failure(node, NULL, err);
    bool is_ready = node->ready && !error_code;
    char reason[sizeof node->not_ready_reason];
    memcpy(reason, node->not_ready_reason, sizeof reason);
    myco_mutex_unlock(&node->mutex);
    if (is_ready) return 0;
    if (error_code) return error_code;
    return myco_err(err, MYCO_ETIMEDOUT, "not ready after %u ms: %s", timeout_ms,
        *reason ? reason : "check that the other nodes are running");
}

int myco_wait_ready_async(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    return node_request_with_timeout(node, myco_core_wait_ready, timeout_ms, cb, data);
}

bool myco_ready(const struct myco *node)
{
    if (node_is_forked(node)) return false;
    struct myco *mutable_node = (struct myco *)(uintptr_t)node; /* To lock the mutex. */
    myco_mutex_lock(&mutable_node->mutex);
    bool is_ready = mutable_node->ready && !node_check_not_stopped(node, NULL);
    myco_mutex_unlock(&mutable_node->mutex);
    return is_ready;
}

const char *myco_name(const struct myco *node)
{
    return node->name;
}

uint64_t myco_id(const struct myco *node)
{
    return __atomic_load_n(&node->identity.id, __ATOMIC_RELAXED);
}

const char *myco_listen_address(const struct myco *node)
{
    return node->listen_text;
}

const char *myco_admin_address(const struct myco *node)
{
    return node->admin_text;
}

const char *myco_data_directory(const struct myco *node)
{
    return node->absolute_data_dir;
}

const char *myco_socket_path(const struct myco *node)
{
    return node->socket_path;
}
