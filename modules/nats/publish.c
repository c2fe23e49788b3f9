/* Messages of clients, into the bus: at once, and when there is no room, or a stream keeps them, the client waits. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "nats/nats.h"

struct waiting {
    struct nats_server *server;
    uint64_t client;
};

static void on_published(const struct myco_result *result, void *data)
{
    struct waiting *waiting = data;
    struct nats_server *server = waiting->server;
    struct door_client *client = door_find(server->door, waiting->client);
    myco_free(waiting);
    if (result->status) server->counts.dropped++;
    if (client) door_go_on(client);
    door_drop(server->door);
}

/* Nothing else of this client is taken meanwhile, so its messages stay in their order. */
static int wait(struct nats_client *client, const struct myco_msg *msg)
{
    struct nats_server *server = client->server;
    struct myco_header headers[MYCO_HEADERS_MAX];
    struct myco_publish_options options = MYCO_PUBLISH_OPTIONS_INIT;
    char subject[MYCO_SUBJECT_SIZE_MAX + 1], reply[MYCO_SUBJECT_SIZE_MAX + 1];
    snprintf(
        subject, sizeof subject, "%.*s", (int)msg->subject.size, (const char *)msg->subject.data);
    snprintf(reply, sizeof reply, "%.*s", (int)msg->reply.size,
        msg->reply.size ? (const char *)msg->reply.data : "");
    for (size_t at = 0; myco_msg_header_next(msg, &at, &headers[options.header_count]);)
        options.header_count++;
    options.headers = headers;
    if (*reply) options.reply = reply;
    struct waiting *waiting = myco_alloc(sizeof *waiting);
    *waiting = (struct waiting){server, client->door.id};
    door_hold(&client->door);
    door_keep(server->door);
    int rc = server->options.calls->publish_async(
        server->options.node, subject, msg->data, &options, on_published, waiting);
    if (!rc) return 0;
    myco_free(waiting);
    door_drop(server->door);
    door_go_on(&client->door);
    return rc;
}

/* Who asks hears at once that nobody is there. */
static void tell_nobody(struct nats_client *client, struct myco_slice reply)
{
    struct nats_server *server = client->server;
    struct myco_msg msg = {.subject = reply};
    myco_buf_clear(&server->headers);
    nats_read_headers(&server->headers, myco_str("NATS/1.0 503\r\n\r\n"), NULL, NULL);
    msg.headers = myco_buf_as_slice(&server->headers);
    server->options.calls->publish_now(server->options.node, &msg, NULL, NULL);
}

void nats_publish(struct nats_client *client, struct myco_slice subject, struct myco_slice reply,
    struct myco_slice headers, struct myco_slice data)
{
    struct nats_server *server = client->server;
    struct myco_msg msg = {.subject = subject, .reply = reply, .data = data};
    struct myco_err err = {0};
    size_t receivers = 0;
    char from[48];
    int rc = 0;
    if (!nats_may(client, true, subject)) {
        nats_error(client, "Permissions Violation for Publish to \"%.*s\"", (int)subject.size,
            (const char *)subject.data);
        return;
    }
    nats_agree(client);
    myco_buf_clear(&server->headers);
    snprintf(from, sizeof from, "%llx.%llu", (unsigned long long)server->mark,
        (unsigned long long)client->door.id);
    if (headers.size || client->wants_no_echo)
        rc =
            nats_read_headers(&server->headers, headers, client->wants_no_echo ? from : NULL, &err);
    msg.headers = myco_buf_as_slice(&server->headers);
    server->counts.in++;
    if (!rc) rc = server->options.calls->publish_now(server->options.node, &msg, &receivers, &err);
    if (rc == MYCO_EBUSY) rc = wait(client, &msg);
    if (rc)
        nats_error(client, "%s", *err.message ? err.message : server->options.calls->strerror(rc));
    else if (!receivers && reply.size && client->wants_no_responders && !client->door.is_held)
        tell_nobody(client, reply);
}
