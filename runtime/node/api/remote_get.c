/* A get of what another node leads, asked by the caller's own thread: it writes the request to the
 * peer's connection itself (net/direct_send.c), so only the answer costs this node's loop a turn.
 *
 *     caller                               loop                              primary
 *     joins `asking`, writes the request ───────────────────────────────────→ answers
 *     waits                                takes it out of `asking`, wakes ←─┘
 *
 * Who leads a hypha is what the loop knew when it last asked for it. Nothing rests on that, nor on
 * the answer coming: a get can be asked twice. So whatever goes wrong (another node leads, the
 * connection is busy or breaks) sends the call to the loop, with the time that is left. */
#include "base/err.h"
#include "core/client/op.h"
#include "node/call.h"
#include "wire/message.h"

#define TIMEOUT_MS 5000

struct asking {
    struct myco_list link; /* node->far.asking */
    uint64_t request, peer;
    struct node_waiter waiter;
};

void node_far_init(struct node_far *far)
{
    pthread_mutex_init(&far->mutex, NULL);
    myco_list_init(&far->asking);
}

void node_far_free(struct node_far *far)
{
    pthread_mutex_destroy(&far->mutex);
}

/* ── the loop ── */

void node_far_replied(uint64_t from, uint64_t request, const struct myco_result *result, void *data)
{
    struct myco *node = data;
    struct asking *asking = NULL;
    pthread_mutex_lock(&node->far.mutex);
    MYCO_LIST_EACH (link, &node->far.asking) {
        asking = MYCO_CONTAINER(link, struct asking, link);
        if (asking->request == request && asking->peer == from) break;
        asking = NULL;
    }
    if (asking) myco_list_remove(&asking->link);
    pthread_mutex_unlock(&node->far.mutex);
    if (!asking) return; /* it gave up */
    MYCO_METRIC_ADD(&node->metrics, GETS_ASKED, 1);
    node_waiter_wake(result, &asking->waiter);
}

void node_far_lost(uint64_t peer, void *data)
{
    struct myco *node = data;
    struct myco_result lost = {
        .status = MYCO_EUNAVAILABLE, .message = myco_strerror(MYCO_EUNAVAILABLE)};
    pthread_mutex_lock(&node->far.mutex);
    MYCO_LIST_EACH (link, &node->far.asking) {
        struct asking *asking = MYCO_CONTAINER(link, struct asking, link);
        if (peer && asking->peer != peer) continue;
        myco_list_remove(link);
        node_waiter_wake(&lost, &asking->waiter);
    }
    pthread_mutex_unlock(&node->far.mutex);
}

/* ── the caller ── */

/* Who is counted before `closing` is set is waited for, and woken, before the node goes. */
static bool join(struct myco *node, struct asking *asking)
{
    __atomic_fetch_add(&node->posting, 1, __ATOMIC_SEQ_CST);
    pthread_mutex_lock(&node->far.mutex);
    bool closing = __atomic_load_n(&node->closing, __ATOMIC_SEQ_CST);
    asking->request = ++node->far.requests | MYCO_REQUEST_FAR;
    if (!closing) myco_list_append(&node->far.asking, &asking->link);
    pthread_mutex_unlock(&node->far.mutex);
    return !closing;
}

/* false: the loop is about to wake it, or has. */
static bool withdraw(struct myco *node, struct asking *asking)
{
    pthread_mutex_lock(&node->far.mutex);
    bool asks = !myco_list_empty(&asking->link);
    myco_list_remove(&asking->link);
    pthread_mutex_unlock(&node->far.mutex);
    return asks;
}

static bool send_get(const struct myco_septum *septum, const struct core_gates *gates,
    uint32_t hypha, struct myco_slice key, const struct asking *asking)
{
    struct myco_buf out = {0};
    myco_core_write_get(&out, asking->request, core_reads_septum(gates), hypha, key);
    bool sent = !out.failed && myco_line_send(septum->node->lines, asking->peer,
                                   MYCO_MESSAGE_REQUEST, myco_buf_as_slice(&out));
    myco_buf_free(&out);
    return sent;
}

/* EUNAVAILABLE: the loop has to be asked. */
static int ask(struct myco_septum *septum, const struct core_gates *gates, struct myco_slice key,
    uint64_t until_ns, struct myco_value *value, struct myco_err *err)
{
    struct myco *node = septum->node;
    struct asking asking = {0};
    uint32_t hypha;
    asking.peer = core_reads_leader(gates, key, &hypha);
    if (!asking.peer) return MYCO_EUNAVAILABLE;
    int rc = MYCO_EUNAVAILABLE;
    myco_list_init(&asking.link);
    node_waiter_init(&asking.waiter, node, err, value);
    if (join(node, &asking)) {
        bool sent = send_get(septum, gates, hypha, key, &asking);
        bool answered = sent && node_waiter_done(&asking.waiter, until_ns);
        if (answered || !withdraw(node, &asking)) {
            node_waiter_done(&asking.waiter, 0);
            rc = asking.waiter.result.status;
        } else if (sent) {
            rc = myco_err(err, MYCO_ETIMEDOUT, "timed out waiting for the primary to reply");
        }
    }
    __atomic_fetch_sub(&node->posting, 1, __ATOMIC_RELEASE);
    node_waiter_free(&asking.waiter);
    if (rc == 0) rc = core_reads_load(gates, value);
    return core_op_again(rc) ? MYCO_EUNAVAILABLE : rc;
}

int node_get_far(struct myco_septum *septum, struct myco_slice key, struct myco_value *value,
    struct myco_err *err)
{
    struct core_gates *gates = __atomic_load_n(&septum->gates, __ATOMIC_ACQUIRE);
    unsigned timeout_ms = septum->node->options.timeout_ms;
    uint64_t until_ns = uv_hrtime() + (timeout_ms ? timeout_ms : TIMEOUT_MS) * UINT64_C(1000000);
    int rc = gates ? ask(septum, gates, key, until_ns, value, err) : MYCO_EUNAVAILABLE;
    if (rc != MYCO_EUNAVAILABLE) return rc;
    uint64_t now_ns = uv_hrtime(), left_ns = until_ns > now_ns ? until_ns - now_ns : 0;
    struct myco_get_options options = {.timeout_ms = (unsigned)(left_ns / 1000000) + 1};
    return myco_get_with(septum, key, &options, value, err);
}
