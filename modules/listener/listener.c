/* Opens the listening sockets, accepts clients, and closes clients that stop reading. */
#include "listener/listener.h"

#include <string.h>

#include "base/descriptors.h"
#include "base/err.h"
#include "base/mem.h"
#include "listener/address.h"

enum { BACKLOG = 511, STALL_CHECK_MS = 1000 };

void listener_ref(struct listener *listener)
{
    listener->refs++;
}

void listener_unref(struct listener *listener)
{
    if (--listener->refs) return;
    struct listener_events events = listener->events;
    listener_tls_free(listener->tls);
    myco_map_free(&listener->clients_by_id);
    myco_free(listener);
    if (events.on_freed) events.on_freed(events.data);
}

struct listener_client *listener_find_client(struct listener *listener, uint64_t id)
{
    return myco_map_get(&listener->clients_by_id, id);
}

static void on_connection(uv_stream_t *socket, int status)
{
    struct listener *listener = socket->data;
    bool is_framed = socket == (uv_stream_t *)&listener->framed.socket;
    if (status) {
        myco_descriptors_count_shortage();
        return;
    }
    struct listener_client *client = myco_alloc(listener->events.client_size);
    client->listener = listener;
    client->id = ++listener->next_id;
    client->last_received_ms = uv_now(listener->loop);
    uv_tcp_init(listener->loop, &client->socket);
    client->socket.data = client->write_request.data = client;
    listener_ref(listener);
    myco_list_append(&listener->clients, &client->link);
    myco_map_put(&listener->clients_by_id, client->id, client);
    myco_list_init(&client->ready);
    listener->client_count++;
    if (myco_os_accept(
            is_framed ? listener->framed.acceptor : listener->acceptor, &client->socket) ||
        !myco_descriptors_admit(myco_os_socket_of(&client->socket), MYCO_DESCRIPTOR_CLIENT) ||
        listener->client_count > listener->options.clients_max) {
        const char *rejection = listener->options.rejection;
        if (!is_framed) {
            /* The connection is closed whether or not the client gets the reason. */
            (void)myco_os_socket_send(
                myco_os_socket_of(&client->socket), rejection, strlen(rejection));
        }
        listener->rejected++;
        listener_disconnect(client);
        return;
    }
    listener->accepted++;
    uv_tcp_nodelay(&client->socket, 1);
    uv_tcp_keepalive(&client->socket, 1, 300);
    client->is_remote =
        !listener_read_peer(&client->socket, client->address, sizeof client->address);
    if (is_framed) client->framing_state = listener->framed.framing->new_state();
    if (listener->tls && (!listener->options.greets_before_tls || client->framing_state))
        listener_start_tls(client);
    listener->events.opened(client);
    listener_resume(client);
}

static void close_stalled_clients(uv_timer_t *timer)
{
    struct listener *listener = timer->data;
    uint64_t now_ms = uv_now(listener->loop);
    unsigned waiting_count = 0;
    MYCO_LIST_EACH (link, &listener->clients) {
        struct listener_client *client = MYCO_CONTAINER(link, struct listener_client, link);
        if (!client->sending.size) continue;
        size_t unsent = uv_stream_get_write_queue_size((uv_stream_t *)&client->socket);
        if (unsent != client->last_unsent_size) client->last_output_read_ms = now_ms;
        client->last_unsent_size = unsent;
        if (now_ms - client->last_output_read_ms >= listener->options.write_timeout_ms) {
            listener->timed_out_count++;
            listener_disconnect(client);
        } else {
            waiting_count++;
        }
    }
    if (!waiting_count) uv_timer_stop(timer);
}

static void flush_ready_clients(uv_prepare_t *prepare)
{
    struct listener *listener = prepare->data;
    uv_prepare_stop(prepare);
    while (!myco_list_empty(&listener->ready)) {
        struct listener_client *client =
            MYCO_CONTAINER(myco_list_pop(&listener->ready), struct listener_client, ready);
        listener_flush(client);
    }
}

void listener_start_stall_checks(struct listener *listener)
{
    if (!listener->is_closing && !uv_is_active((uv_handle_t *)&listener->stall_timer))
        uv_timer_start(
            &listener->stall_timer, close_stalled_clients, STALL_CHECK_MS, STALL_CHECK_MS);
}

void listener_schedule_flush(struct listener *listener)
{
    if (!listener->is_closing && !uv_is_active((uv_handle_t *)&listener->flush_prepare))
        uv_prepare_start(&listener->flush_prepare, flush_ready_clients);
}

/* Replaces `address` with the one that was bound. `host` and `port` are for the error message. */
static int listen_at(uv_tcp_t *socket, struct myco_os_acceptor **acceptor, const char *host,
    int port, struct sockaddr_storage *address, struct myco_err *err)
{
    int address_size = sizeof *address;
    int rc = uv_tcp_bind(socket, (const struct sockaddr *)address, 0);
    if (!rc) rc = myco_os_listen(acceptor, socket, BACKLOG, on_connection);
    if (!rc) rc = uv_tcp_getsockname(socket, (struct sockaddr *)address, &address_size);
    return rc ? listener_listen_error(rc, host, port, err) : 0;
}

static void on_closed(uv_handle_t *handle)
{
    listener_unref(handle->data);
}

struct listener *listener_open(uv_loop_t *loop, const struct listener_options *options,
    const struct listener_events *events, struct myco_err *err)
{
    struct sockaddr_storage address;
    struct listener_tls *tls = NULL;
    if (listener_parse_address(options->host, options->port, &address, err)) return NULL;
    if (options->certificate &&
        !(tls = listener_tls_new(options->certificate, options->key, options->clients, err)))
        return NULL;
    struct listener *listener = myco_alloc(sizeof *listener);
    listener->loop = loop;
    listener->options = *options;
    listener->events = *events;
    listener->tls = tls;
    listener->refs = 3;
    myco_list_init(&listener->clients);
    myco_list_init(&listener->ready);
    uv_tcp_init(loop, &listener->socket);
    uv_prepare_init(loop, &listener->flush_prepare);
    uv_timer_init(loop, &listener->stall_timer);
    listener->socket.data = listener->flush_prepare.data = listener->stall_timer.data = listener;
    int rc = listen_at(
        &listener->socket, &listener->acceptor, options->host, options->port, &address, err);
    listener->options.port =
        listener_format_address(&address, listener->address, sizeof listener->address);
    listener->options.host = listener->options.certificate = listener->options.key =
        listener->options.clients = NULL;
    if (!rc) return listener;
    listener->events.on_freed = NULL;
    listener_close(listener);
    return NULL;
}

int listener_listen_framed(struct listener *listener, const char *host, int port,
    const struct listener_framing *framing, struct myco_err *err)
{
    struct sockaddr_storage address;
    int rc = listener_parse_address(host, port, &address, err);
    if (rc) return rc;
    uv_tcp_init(listener->loop, &listener->framed.socket);
    listener->framed.socket.data = listener;
    listener->framed.framing = framing;
    listener_ref(listener);
    rc = listen_at(&listener->framed.socket, &listener->framed.acceptor, host, port, &address, err);
    listener->framed.port = listener_format_address(
        &address, listener->framed.address, sizeof listener->framed.address);
    return rc;
}

void listener_stop_listening(struct listener *listener)
{
    if (uv_is_closing((uv_handle_t *)&listener->socket)) return;
    myco_os_acceptor_close(listener->acceptor);
    myco_os_acceptor_close(listener->framed.acceptor);
    myco_os_connection_close(&listener->socket, on_closed);
    if (listener->framed.framing) myco_os_connection_close(&listener->framed.socket, on_closed);
}

void listener_close(struct listener *listener)
{
    listener->is_closing = true;
    MYCO_LIST_EACH (link, &listener->clients)
        listener_disconnect(MYCO_CONTAINER(link, struct listener_client, link));
    uv_close((uv_handle_t *)&listener->stall_timer, on_closed);
    uv_close((uv_handle_t *)&listener->flush_prepare, on_closed);
    listener_stop_listening(listener);
}
