/* Messages that a stream keeps, published as JetStream's clients do: with an id, on a condition, and acknowledged to
 * their reply subject once they are safe. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "nats/nats.h"

/* JetStream's numbers. */
enum {
    BAD_REQUEST = 10003,
    UNAVAILABLE = 10008,
    TOO_LARGE = 10054,
    OTHER_STREAM = 10060,
    WRONG_LAST = 10071,
    NOT_STORED = 10077
};

struct keeping {
    struct nats_server *server;
    uint64_t client;
    size_t size;
    char stream[NATS_NAME_MAX];
    char reply[]; /* "": nobody waits */
};

/* ── Answers ── */

static void put_text(struct myco_buf *out, const char *text)
{
    for (const char *at = text; *at; at++) {
        if (*at == '"' || *at == '\\') myco_buf_u8(out, '\\');
        myco_buf_u8(out, (uint8_t)*at < ' ' ? ' ' : (uint8_t)*at);
    }
}

static void put_error(struct myco_buf *out, int code, int number, const char *description)
{
    myco_buf_printf(out, "\"error\":{\"code\":%d,\"err_code\":%d,\"description\":\"", code, number);
    put_text(out, description);
    myco_buf_printf(out, "\"},\"seq\":0}");
}

static void put_result(struct myco_buf *out, const struct myco_result *result)
{
    char wrong[64];
    switch (result->status) {
    case 0:
        myco_buf_printf(out, "\"seq\":%llu%s}", (unsigned long long)result->version,
            result->value.size ? ",\"duplicate\":true" : "");
        break;
    case MYCO_ECONFLICT:
        snprintf(
            wrong, sizeof wrong, "wrong last sequence: %llu", (unsigned long long)result->version);
        put_error(out, 400, WRONG_LAST, wrong);
        break;
    case MYCO_EEXISTS: put_error(out, 400, OTHER_STREAM, result->message); break;
    case MYCO_EINVAL: put_error(out, 400, BAD_REQUEST, result->message); break;
    case MYCO_ETOOBIG: put_error(out, 400, TOO_LARGE, result->message); break;
    case MYCO_ENOSPC: put_error(out, 503, NOT_STORED, result->message); break;
    default: put_error(out, 503, UNAVAILABLE, result->message);
    }
}

void nats_acknowledge(struct nats_client *client, struct myco_slice reply, const char *stream,
    const struct myco_result *result)
{
    struct myco_msg msg = {.subject = reply};
    struct nats_subscription *inbox = reply.size ? nats_listener(client, reply) : NULL;
    struct myco_buf json = {0};
    if (!inbox) return;
    myco_buf_printf(&json, "{\"stream\":\"");
    put_text(&json, stream);
    myco_buf_printf(&json, "\",");
    put_result(&json, result);
    msg.data = myco_buf_as_slice(&json);
    if (!json.failed) nats_deliver(inbox, &msg, myco_bytes(NULL, 0));
    myco_buf_free(&json);
}

static void on_kept(const struct myco_result *result, void *data)
{
    struct keeping *keeping = data;
    struct nats_server *server = keeping->server;
    struct nats_client *client = (struct nats_client *)door_find(server->door, keeping->client);
    if (result->status && !*keeping->reply) server->counts.dropped++;
    if (client) nats_acknowledge(client, myco_str(keeping->reply), keeping->stream, result);
    if (client) nats_done(client, keeping->size);
    myco_free(keeping);
    door_drop(server->door);
}

/* ── What its headers ask for ── */

struct conditions {
    char id[MYCO_SUBJECT_SIZE_MAX + 1];
    uint64_t if_next;
};

static int refuse_unknown(struct myco_slice headers, struct myco_err *err)
{
    static const char *const names[] = {"Nats-Expected-Last-Msg-Id",
        "Nats-Expected-Last-Subject-Sequence", "Nats-Rollup", "Nats-TTL", "Nats-Batch-Id",
        "Nats-Schedule", "Nats-Incr"};
    struct myco_slice value;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (nats_header(headers, names[i], &value))
            return myco_err(err, MYCO_EINVAL, "the header %s is not supported", names[i]);
    return 0;
}

static int read_conditions(
    struct myco_slice headers, const char *stream, struct conditions *read, struct myco_err *err)
{
    struct myco_slice value;
    if (nats_header(headers, "Nats-Expected-Stream", &value) &&
        (value.size != strlen(stream) || memcmp(value.data, stream, value.size) != 0))
        return myco_err(err, MYCO_EEXISTS, "expected stream does not match");
    if (nats_header(headers, "Nats-Expected-Last-Sequence", &value)) {
        if (!nats_read_number(value, &read->if_next))
            return myco_err(err, MYCO_EINVAL, "Nats-Expected-Last-Sequence must be a number");
        read->if_next++;
    }
    if (nats_header(headers, "Nats-Msg-Id", &value)) {
        if (value.size >= sizeof read->id || memchr(value.data, 0, value.size))
            return myco_err(err, MYCO_EINVAL, "Nats-Msg-Id must be a string of at most 255 bytes");
        memcpy(read->id, value.data, value.size);
    }
    return refuse_unknown(headers, err);
}

void nats_keep(struct nats_client *client, const char *stream, const struct myco_msg *given,
    struct myco_slice headers)
{
    struct nats_server *server = client->server;
    struct keeping *keeping = myco_alloc(sizeof *keeping + given->reply.size + 1);
    struct conditions conditions = {.id = ""};
    struct myco_msg msg = *given;
    struct myco_err err = {0};
    keeping->server = server;
    keeping->client = client->door.id;
    keeping->size = headers.size + msg.data.size;
    snprintf(keeping->stream, sizeof keeping->stream, "%s", stream);
    if (msg.reply.size) memcpy(keeping->reply, msg.reply.data, msg.reply.size);
    door_keep(server->door);
    nats_begin(client, keeping->size, !msg.reply.size);
    int rc = headers.size ? read_conditions(headers, stream, &conditions, &err) : 0;
    msg.id = conditions.id;
    if (!rc)
        rc = server->options.calls->keep(
            server->options.node, &msg, conditions.if_next, on_kept, keeping, &err);
    if (rc) on_kept(&(struct myco_result){.status = rc, .message = err.message}, keeping);
}
