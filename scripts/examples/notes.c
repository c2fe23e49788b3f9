/* An HTTP service on libevent that runs as several instances. The instances share their notes, tell
 * each other about changes, and elect a leader. All callbacks run on the main thread, through a
 * callback queue, so the program needs no mutex.
 *
 *     cc notes.c $(pkg-config --cflags --libs mycorrizal libevent) -o notes
 *     ./notes 1 & ./notes 2 & ./notes 3 &
 *     curl -X PUT -d tea localhost:8101/shopping
 *     curl localhost:8102/shopping
 *     curl localhost:8103/              # reports the role and the last change
 */
#include <event2/buffer.h>
#include <event2/event.h>
#include <event2/http.h>
#include <mycorrizal.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#define NOTE_SIZE_MAX 65536

static struct event_base *loop;
static struct myco *node;         /* NULL once it is closing */
static struct myco_septum *notes; /* NULL until the cluster is ready */
static bool is_leader;
static char last_change[128] = "none";
static int exit_status;

/* ── Shutdown ── */

static void on_closed(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->status) fprintf(stderr, "%s\n", result->message);
    event_base_loopbreak(loop);
}

/* The loop keeps running while the node hands its data and its leadership over. */
static void stop(int status)
{
    if (!node) return;
    exit_status = status;
    int rc = myco_close_async(node, on_closed, NULL);
    if (rc) exit(myco_perror(myco_last_error(rc)));
    node = NULL;
}

static void on_signal(evutil_socket_t number, short events, void *data)
{
    (void)number, (void)events, (void)data;
    stop(0);
}

/* ── HTTP ── */

static void respond(struct evhttp_request *request, int status, struct myco_slice body)
{
    int code = status == 0 ? HTTP_OK : status == MYCO_ENOTFOUND ? HTTP_NOTFOUND : HTTP_SERVUNAVAIL;
    evbuffer_add(evhttp_request_get_output_buffer(request), body.data, body.size);
    evhttp_send_reply(request, code, NULL, NULL);
}

static void on_result(const struct myco_result *result, void *request)
{
    respond(request, result->status, result->status ? myco_str(result->message) : result->value);
}

static struct myco_slice key_of(const struct evhttp_request *request)
{
    return myco_str(evhttp_request_get_uri(request));
}

static void on_stored(const struct myco_result *result, void *request)
{
    if (node && result->status == 0) {
        int rc = myco_publish_async(node, "notes.changed", key_of(request), NULL, NULL, NULL);
        if (rc) myco_perror(myco_last_error(rc));
    }
    on_result(result, request);
}

static int start_request(struct evhttp_request *request)
{
    if (evhttp_request_get_command(request) == EVHTTP_REQ_GET)
        return myco_get_async(notes, key_of(request), 0, on_result, request);
    struct evbuffer *body = evhttp_request_get_input_buffer(request);
    struct myco_slice note = myco_bytes(evbuffer_pullup(body, -1), evbuffer_get_length(body));
    return myco_put_async(notes, key_of(request), note, NULL, on_stored, request);
}

static void on_request(struct evhttp_request *request, void *data)
{
    char report[200];
    (void)data;
    if (!node || !notes) {
        respond(request, MYCO_EUNAVAILABLE, myco_str("the service is starting or stopping\n"));
    } else if (strcmp(evhttp_request_get_uri(request), "/") == 0) {
        snprintf(report, sizeof report, "%s, last change: %s\n", is_leader ? "leader" : "follower",
            last_change);
        respond(request, 0, myco_str(report));
    } else {
        int rc = start_request(request); /* MYCO_EFULL passes backpressure on to the client. */
        if (rc) respond(request, rc, myco_str(myco_last_error(rc)->message));
    }
}

/* ── The cluster ── */

static void on_started(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->status == 0 || !node) return;
    fprintf(stderr, "%s\n", result->message);
    stop(1);
}

static void on_notes(struct myco_septum *septum, int status, const char *message, void *data)
{
    notes = septum;
    on_started(&(struct myco_result){.status = status, .message = message}, data);
}

static void on_ready(const struct myco_result *result, void *data)
{
    on_started(result, data);
    int rc =
        node ? myco_septum_async(node, "notes", "kind=durable replicas=2", 0, on_notes, NULL) : 0;
    if (rc) stop(myco_perror(myco_last_error(rc)));
}

static void on_change(const struct myco_msg *msg, void *data)
{
    (void)data;
    snprintf(
        last_change, sizeof last_change, "%.*s", (int)msg->data.size, (const char *)msg->data.data);
}

static void on_election(const struct myco_election_state *state, void *data)
{
    (void)data;
    is_leader = state->held;
}

static bool join_cluster(int number, struct myco_err *err)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco_sub *changes;
    struct myco_election *election; /* Closing the node frees both handles. */
    char name[32], listen[32];
    snprintf(name, sizeof name, "notes-%d", number);
    snprintf(listen, sizeof listen, "127.0.0.1:%d", 17200 + number);
    options.name = name;
    options.cluster = "notes";
    options.listen = listen;
    options.join = "127.0.0.1:17201,127.0.0.1:17202,127.0.0.1:17203";
    options.expect = 3;
    if (myco_open(&node, &options, err) ||
        myco_subscribe_async(
            node, "notes.changed", NULL, on_change, NULL, on_started, NULL, &changes, err) ||
        myco_campaign_async(
            node, "notes", NULL, on_election, NULL, on_started, NULL, &election, err))
        return false;
    int rc = myco_wait_ready_async(node, 60000, on_ready, NULL);
    if (rc) *err = *myco_last_error(rc);
    return rc == 0;
}

static void run_callbacks(evutil_socket_t fd, short events, void *queue)
{
    (void)fd, (void)events;
    myco_callback_queue_run(queue);
}

int main(int argc, char **argv)
{
    int number = argc == 2 ? atoi(argv[1]) : 0;
    struct myco_callback_queue *queue;
    struct myco_err err;
    if (number < 1 || number > 3) {
        fprintf(stderr, "usage: %s 1|2|3\n", argv[0]);
        return 2;
    }
    signal(SIGPIPE, SIG_IGN);
    if (myco_callback_queue_open(&queue, &err)) return myco_perror(&err);

    loop = event_base_new();
    struct evhttp *http = evhttp_new(loop);
    struct event *term = evsignal_new(loop, SIGTERM, on_signal, NULL);
    struct event *callbacks = event_new(loop, (evutil_socket_t)myco_callback_queue_fd(queue),
        EV_READ | EV_PERSIST, run_callbacks, queue);
    evhttp_set_allowed_methods(http, EVHTTP_REQ_GET | EVHTTP_REQ_PUT);
    evhttp_set_max_body_size(http, NOTE_SIZE_MAX);
    evhttp_set_gencb(http, on_request, NULL);
    if (event_add(term, NULL) || event_add(callbacks, NULL) ||
        evhttp_bind_socket(http, "127.0.0.1", (uint16_t)(8100 + number))) {
        perror("cannot start the HTTP server");
        return 1;
    }
    if (!join_cluster(number, &err)) return myco_perror(&err);
    event_base_dispatch(loop);

    evhttp_free(http);
    event_free(callbacks);
    event_free(term);
    event_base_free(loop);
    myco_callback_queue_close(queue);
    return exit_status;
}
