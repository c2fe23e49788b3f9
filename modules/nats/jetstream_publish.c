/* Messages that a stream keeps, published as JetStream's clients do: with an id, on a condition, and acknowledged to
 * their reply subject once they are safe. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "nats/nats.h"
#include "stream/subjects.h"

#define EXPECTED_LAST "Nats-Expected-Last-Subject-Sequence"

/* JetStream's numbers. */
enum {
    BAD_REQUEST = 10003,
    UNAVAILABLE = 10008,
    TOO_LARGE = 10054,
    OTHER_STREAM = 10060,
    WRONG_LAST = 10071,
    NOT_STORED = 10077,
    ROLLUP_FAILED = 10111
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
    case MYCO_ENOTSUP: put_error(out, 500, ROLLUP_FAILED, result->message); break;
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
    char subject[MYCO_SUBJECT_SIZE_MAX + 1];
    struct myco_stream_publish_options options;
};

static int refuse_unknown(struct myco_slice headers, struct myco_err *err)
{
    static const char *const names[] = {
        "Nats-Expected-Last-Msg-Id", "Nats-TTL", "Nats-Batch-Id", "Nats-Schedule", "Nats-Incr"};
    struct myco_slice value;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (nats_header(headers, names[i], &value))
            return myco_err(err, MYCO_EINVAL, "the header %s is not supported", names[i]);
    return 0;
}

static bool is_text(struct myco_slice value, const char *text)
{
    return value.size == strlen(text) && memcmp(value.data, text, value.size) == 0;
}

static int read_subject_conditions(struct myco_slice headers, struct myco_slice subject,
    struct conditions *read, struct myco_err *err)
{
    struct myco_slice value;
    if (nats_header(headers, "Nats-Rollup", &value)) {
        if (!is_text(value, "sub") && !is_text(value, "all"))
            return myco_err(err, MYCO_ENOTSUP, "Nats-Rollup must be 'sub' or 'all'");
        read->options.rollup = is_text(value, "sub") ? MYCO_ROLLUP_SUBJECT : MYCO_ROLLUP_ALL;
    }
    bool has_subject = nats_header(headers, EXPECTED_LAST "-Subject", &subject);
    if (!nats_header(headers, EXPECTED_LAST, &value))
        return has_subject ? myco_err(err, MYCO_EINVAL, "the header " EXPECTED_LAST " is missing")
                           : 0;
    if (!nats_read_number(value, &read->options.if_subject_last))
        return myco_err(err, MYCO_EINVAL, EXPECTED_LAST " must be a number");
    if (myco_subject_check_lenient(subject, true, err)) return MYCO_EINVAL;
    read->options.if_subject = memcpy(read->subject, subject.data, subject.size);
    return 0;
}

static int read_conditions(
    struct myco_slice headers, const char *stream, struct conditions *read, struct myco_err *err)
{
    struct myco_slice value;
    if (nats_header(headers, "Nats-Expected-Stream", &value) && !is_text(value, stream))
        return myco_err(err, MYCO_EEXISTS, "expected stream does not match");
    if (nats_header(headers, "Nats-Expected-Last-Sequence", &value)) {
        if (!nats_read_number(value, &read->options.if_next))
            return myco_err(err, MYCO_EINVAL, "Nats-Expected-Last-Sequence must be a number");
        read->options.if_next++;
    }
    if (nats_header(headers, "Nats-Msg-Id", &value)) {
        if (value.size >= sizeof read->id || memchr(value.data, 0, value.size))
            return myco_err(err, MYCO_EINVAL, "Nats-Msg-Id must be a string of at most 255 bytes");
        memcpy(read->id, value.data, value.size);
    }
    return refuse_unknown(headers, err);
}

void nats_keep(struct nats_server *server, struct nats_client *client, const char *stream,
    const struct myco_msg *given, struct myco_slice headers)
{
    struct keeping *keeping = myco_alloc(sizeof *keeping + given->reply.size + 1);
    struct conditions conditions = {.options = MYCO_STREAM_PUBLISH_OPTIONS_INIT};
    struct myco_msg msg = *given;
    struct myco_err err = {0};
    keeping->server = server;
    keeping->client = client ? client->door.id : 0;
    keeping->size = headers.size + msg.data.size;
    snprintf(keeping->stream, sizeof keeping->stream, "%s", stream);
    if (msg.reply.size) memcpy(keeping->reply, msg.reply.data, msg.reply.size);
    door_keep(server->door);
    if (client) nats_begin(client, keeping->size, !msg.reply.size);
    int rc = headers.size ? read_conditions(headers, stream, &conditions, &err) : 0;
    if (!rc && headers.size) rc = read_subject_conditions(headers, msg.subject, &conditions, &err);
    msg.id = conditions.id;
    if (!rc)
        rc = server->options.calls->keep(
            server->options.node, &msg, NULL, &conditions.options, on_kept, keeping, &err);
    if (rc) on_kept(&(struct myco_result){.status = rc, .message = err.message}, keeping);
}
