/* The interface of the TCP transport: open, link, send and close. See net.h. */
#include "net/net.h"

#include "base/assert.h"
#include "base/descriptors.h"
#include "base/err.h"
#include "base/internal_limits.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "net/net_private.h"
#include "platform/descriptors.h"

#define SHORTAGE_LOG_INTERVAL_MS 10000

static struct myco_net *net_of(struct myco_transport *transport)
{
    return MYCO_CONTAINER(transport, struct myco_net, transport);
}

static void link_peer(struct myco_transport *transport, uint64_t id, const struct myco_addr *addr)
{
    struct myco_net *net = net_of(transport);
    MYCO_ASSERT(id != 0 && id != net->options.id);
    struct myco__peer *peer = myco__peer_get(net, id);
    if (peer != NULL) {
        bool addr_changed = !myco_addr_equal(&peer->addr, addr);
        peer->addr = *addr;
        if (!addr_changed || peer->main_conn != NULL) return;
        if (peer->dial_conn != NULL)
            myco__conn_send_goodbye(peer->dial_conn, MYCO_GOODBYE_UNLINKED);
        peer->dial_conn = NULL;
        peer->backoff_ms = 0;
    } else {
        peer = myco_alloc(sizeof *peer);
        *peer = (struct myco__peer){.id = id, .addr = *addr, .last_refusal = MYCO__NO_REFUSAL};
        peer->session = ++net->last_session;
        myco_map_put(&net->peers, id, peer);
    }
    myco__dial_soon(net, peer);
}

/* Does not call on_down, because the caller requested the disconnect. */
static void unlink_peer(struct myco_transport *transport, uint64_t id)
{
    struct myco_net *net = net_of(transport);
    struct myco__peer *peer = myco_map_del(&net->peers, id);
    if (peer == NULL) return;
    if (peer->main_conn != NULL)
        MYCO_METRIC_SET(net->options.metrics, PEERS_CONNECTED, --net->up_count);
    myco__calls_peer_lost(net, id);
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &net->conns, link)
        if (conn->id == id) myco__conn_send_goodbye(conn, MYCO_GOODBYE_UNLINKED);
    myco_free(peer);
}

static bool is_up(struct myco_transport *transport, uint64_t id)
{
    const struct myco__peer *peer = myco__peer_get(net_of(transport), id);
    return peer != NULL && peer->main_conn != NULL;
}

static int send_message(struct myco_transport *transport, uint64_t id, enum myco_lane lane,
    uint8_t type, struct myco_buf *payload)
{
    const struct myco__peer *peer = myco__peer_get(net_of(transport), id);
    struct myco__conn *conn =
        peer && peer->main_conn ? myco__calls_select_conn(peer, type, payload) : NULL;
    int status = 0;
    if (payload->failed)
        status = MYCO_ENOMEM;
    else if (payload->size > MYCO_MESSAGE_SIZE_MAX)
        status = MYCO_ETOOBIG;
    else if (conn == NULL)
        status = MYCO_ENOTCONN;
    else
        status = myco__lane_enqueue_message(conn, lane, type, payload);
    if (status == 0) myco__conn_mark_dirty(conn);
    myco_buf_free(payload); /* Already empty if the queue took over a large message's buffer. */
    return status;
}

static void set_idle_sleep(struct myco_transport *transport, unsigned ms);

static const struct myco_transport_ops ops = {.link = link_peer,
    .unlink = unlink_peer,
    .is_up = is_up,
    .send = send_message,
    .idle_sleep = set_idle_sleep};

static void on_late_tick(uv_timer_t *timer);

/* Periodic work normally runs whenever the event loop wakes, which is many times a second. This
 * timer is a fallback: it fires only if that work is late by a quarter of its period. */
static void arm_tick_timer(struct myco_net *net)
{
    unsigned tick_ms = net->options.ping_ms / 2;
    uv_timer_start(&net->tick_timer, on_late_tick, net->idle_sleep_ms + tick_ms + tick_ms / 4, 0);
}

static void set_idle_sleep(struct myco_transport *transport, unsigned ms)
{
    struct myco_net *net = net_of(transport);
    net->idle_sleep_ms = ms;
    if (!net->is_closing) arm_tick_timer(net);
}

/* Reports the descriptor shortages of all listeners, most of which have no access to the log. */
static void report_descriptor_shortages(struct myco_net *net)
{
    uint64_t count = __atomic_load_n(myco_descriptors_shortage_counter(), __ATOMIC_RELAXED);
    MYCO_METRIC_SET(net->options.metrics, DESCRIPTOR_SHORTAGES, count);
    if (count == net->shortages.logged_count || uv_now(net->loop) < net->shortages.next_log_ms)
        return;
    MYCO_WARN(net->options.log, "net",
        "cannot accept more connections, because the process is short of file descriptors: raise "
        "the limit (ulimit -n, or LimitNOFILE= for systemd)",
        "connections=%llu limit=%llu", (unsigned long long)(count - net->shortages.logged_count),
        (unsigned long long)myco_os_raise_descriptor_limit(0));
    net->shortages.logged_count = count;
    net->shortages.next_log_ms = uv_now(net->loop) + SHORTAGE_LOG_INTERVAL_MS;
}

static void run_tick(struct myco_net *net)
{
    net->tick_due_ms = uv_now(net->loop) + net->options.ping_ms / 2;
    arm_tick_timer(net);
    myco__certificates_tick(net);
    report_descriptor_shortages(net);
    myco__calls_tick(net->options.call_pool, uv_now(net->loop));
    MYCO_LIST_EACH (link, &net->conns)
        myco__conn_tick(MYCO_CONTAINER(link, struct myco__conn, link));
}

static void on_late_tick(uv_timer_t *timer)
{
    run_tick(timer->data);
}

static void on_before_poll(uv_prepare_t *handle)
{
    myco__flush_all(handle->data);
}

static void on_after_poll(uv_check_t *handle)
{
    struct myco_net *net = handle->data;
    if (uv_now(net->loop) >= net->tick_due_ms && !uv_is_closing((uv_handle_t *)&net->tick_timer))
        run_tick(net);
    myco__calls_dial(net);
    myco__flush_all(net);
}

static void set_default(unsigned *value, unsigned fallback)
{
    if (*value == 0) *value = fallback;
}

static void set_options(struct myco_net *net, const struct myco_net_options *requested)
{
    struct myco_net_options *options = &net->options;
    *options = *requested;
    const size_t lanes[] = {16 << 20, MYCO_LIMIT(SEND_QUEUE_BYTES), MYCO_LIMIT(SEND_QUEUE_BYTES)};
    for (int i = 0; i < MYCO_LANE_COUNT; i++) {
        if (options->lane_size_max[i] == 0) options->lane_size_max[i] = lanes[i];
    }
    set_default(&options->ping_ms, 500);
    if (options->ping_ms < 2) options->ping_ms = 2;
    set_default(&options->pings_per_s_max, 60);
    set_default(&options->timeout_ms, 3000);
    set_default(&options->handshake_timeout_ms, 2000);
    set_default(&options->unlinked_timeout_ms, 5000);
    set_default(&options->backoff_min_ms, 20);
    set_default(&options->backoff_max_ms, 1000);
    set_default(&options->incoming_max, 256);
    set_default(&options->incoming_per_addr_max, 64);
    set_default(&options->tls_poll_interval_ms, 5000);
    myco_text_copy(net->name, sizeof net->name, requested->name != NULL ? requested->name : "");
    options->name = options->tls_dir = NULL;
}

static void init_handles(struct myco_net *net)
{
    uv_loop_t *loop = net->loop = net->options.loop;
    uv_tcp_init(loop, &net->listener);
    uv_timer_init(loop, &net->tick_timer);
    uv_timer_init(loop, &net->dial_timer);
    uv_prepare_init(loop, &net->before_poll_hook);
    uv_check_init(loop, &net->after_poll);
    uv_idle_init(loop, &net->pending_flush_idle_handle);
    net->listener.data = net->tick_timer.data = net->dial_timer.data = net;
    net->before_poll_hook.data = net->after_poll.data = net->pending_flush_idle_handle.data = net;
    net->handle_count = 6;
}

int myco_net_open(const struct myco_net_options *options,
    const struct myco_transport_events *events, struct myco_net **net_out, struct myco_addr *bound,
    struct myco_err *err)
{
    *net_out = NULL;
    if (options->id == 0) return myco_err(err, MYCO_EINVAL, "the node ID must not be 0");
    struct myco_net *net = myco_alloc(sizeof *net);
    net->transport.ops = &ops;
    net->events = *events;
    set_options(net, options);
    net->shortages.logged_count =
        __atomic_load_n(myco_descriptors_shortage_counter(), __ATOMIC_RELAXED);
    int status = options->tls_dir != NULL ? myco__certificates_open(net, options->tls_dir, err) : 0;
    if (status != 0) {
        myco_free(net);
        return status;
    }
    myco_list_init(&net->conns);
    myco_list_init(&net->dirty);
    myco_list_init(&net->spare_send_buffers);
    init_handles(net);
    struct myco_addr address = {0};
    status = myco__listen(net, &address, err);
    if (status != 0) {
        myco_net_close(net, NULL, NULL);
        return status;
    }
    if (net->options.advertised_addr.family == 0) net->options.advertised_addr = address;
    run_tick(net);
    uv_prepare_start(&net->before_poll_hook, on_before_poll);
    uv_check_start(&net->after_poll, on_after_poll);
    if (bound != NULL) *bound = address;
    *net_out = net;
    return 0;
}

struct myco_transport *myco_net_transport(struct myco_net *net)
{
    return &net->transport;
}

void myco_net_change_identity(
    struct myco_net *net, uint64_t id, const struct myco_transport_events *events)
{
    MYCO_MAP_EACH (struct myco__peer, peer, &net->peers) unlink_peer(&net->transport, peer->id);
    MYCO_LIST_EACH (link, &net->conns)
        myco__conn_send_goodbye(
            MYCO_CONTAINER(link, struct myco__conn, link), MYCO_GOODBYE_UNLINKED);
    net->options.id = id;
    net->events = *events;
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct myco_net *net = handle->data;
    if (--net->handle_count > 0) return;
    myco__batch_pool_free(net);
    myco_map_free(&net->call_conns);
    myco__tls_context_free(net->tls_context);
    myco_free(net->tls_dir);
    void (*on_closed)(void *data) = net->on_closed;
    void *data = net->on_closed_data;
    myco_free(net);
    if (on_closed != NULL) on_closed(data);
}

static void close_handle(void *handle)
{
    if (!uv_is_closing(handle)) uv_close(handle, on_handle_closed);
}

/* During shutdown, closes the timer and the flush handles once the last connection is gone. */
void myco__net_conn_freed(struct myco_net *net)
{
    if (!net->is_closing || !myco_list_empty(&net->conns)) return;
    close_handle(&net->tick_timer);
    close_handle(&net->before_poll_hook);
    close_handle(&net->after_poll);
    close_handle(&net->pending_flush_idle_handle);
}

void myco_net_close(struct myco_net *net, void (*cb)(void *data), void *data)
{
    MYCO_ASSERT(!net->is_closing);
    net->is_closing = true;
    net->on_closed = cb;
    net->on_closed_data = data;
    myco_map_free_with_values(&net->peers);
    myco__calls_close_idle(net->options.call_pool, 0, true);
    MYCO_METRIC_SET(net->options.metrics, PEERS_CONNECTED, 0);
    MYCO_LIST_EACH (link, &net->conns)
        myco__conn_send_goodbye(
            MYCO_CONTAINER(link, struct myco__conn, link), MYCO_GOODBYE_LEAVING);
    myco_os_acceptor_close(net->acceptor);
    close_handle(&net->listener);
    close_handle(&net->dial_timer);
    myco__net_conn_freed(net);
}
