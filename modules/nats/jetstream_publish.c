/* Handles a JetStream publish: parses the message's ID and conditions, stores it in its stream, and
 * acknowledges it on its reply subject once it is committed. */
#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "nats/batch.h"
#include "nats/fast_publish.h"
#include "nats/republish.h"
#include "nats/subject_transform.h"
#include "stream/subjects.h"

#define EXPECTED_LAST_HEADER "Nats-Expected-Last-Subject-Sequence"
#define TTL_MS_MAX           9e12 /* About the longest TTL that fits in NATS's int64 nanoseconds. */

enum {
    ERR_BAD_REQUEST = 10003,
    ERR_UNAVAILABLE = 10008,
    ERR_MESSAGE_TOO_LARGE = 10054,
    ERR_STREAM_MISMATCH = 10060,
    ERR_WRONG_LAST_ID = 10070,
    ERR_WRONG_LAST_SEQUENCE = 10071,
    ERR_NOT_STORED = 10077,
    ERR_STREAM_SEALED = 10109,
    ERR_ROLLUP_FAILED = 10111,
    ERR_TTL_INVALID = 10165,
    ERR_TTL_DISABLED = 10166,
    ERR_SCHEDULES_DISABLED = 10188,
    ERR_SCHEDULER_INVALID = 10212
};

struct pending_publish {
    struct nats_server *server;
    uint64_t client_id;
    size_t charged_bytes;
    struct nats_republish *republish; /* What to republish once it is stored, or NULL. */
    /* The message has Nats-Expected-Last-Msg-Id, which may cause a conflict. */
    bool has_expected_id_header;
    uint64_t if_next;
    struct nats_fast_step *fast_step; /* If set, it gets the result, and `reply` does not. */
    char stream[NATS_LONG_NAME_MAX];
    char reply[]; /* Empty if no acknowledgement is wanted. */
};

static void put_literal(struct myco_buf *out, const char *json)
{
    myco_buf_bytes(out, json, strlen(json));
}

static void put_escaped_text(struct myco_buf *out, const char *text)
{
    for (const char *cursor = text; *cursor; cursor++) {
        if (*cursor == '"' || *cursor == '\\') myco_buf_u8(out, '\\');
        myco_buf_u8(out, (uint8_t)*cursor < ' ' ? ' ' : (uint8_t)*cursor);
    }
}

static void put_error(struct myco_buf *out, int code, int api_code, const char *description)
{
    myco_buf_printf(
        out, "\"error\":{\"code\":%d,\"err_code\":%d,\"description\":\"", code, api_code);
    put_escaped_text(out, description);
    put_literal(out, "\"}");
}

void nats_write_error(struct myco_buf *out, const struct myco_result *result, int api_code)
{
    char description[64];
    if (api_code) {
        bool is_busy =
            api_code == NATS_ERR_TOO_MANY_BATCHES || api_code == NATS_ERR_TOO_MANY_FAST_BATCHES;
        int code = api_code == NATS_ERR_API_TOO_OLD ? 412 : 400;
        put_error(out, is_busy ? 429 : code, api_code, result->message);
        return;
    }
    switch (result->status) {
    case MYCO_ECONFLICT:
        snprintf(description, sizeof description, "wrong last sequence: %llu",
            (unsigned long long)result->version);
        put_error(out, 400, ERR_WRONG_LAST_SEQUENCE, description);
        break;
    case MYCO_EEXISTS: put_error(out, 400, ERR_STREAM_MISMATCH, result->message); break;
    case MYCO_EINVAL: put_error(out, 400, ERR_BAD_REQUEST, result->message); break;
    case MYCO_ETOOBIG: put_error(out, 400, ERR_MESSAGE_TOO_LARGE, result->message); break;
    case MYCO_ENOTSUP: put_error(out, 500, ERR_ROLLUP_FAILED, result->message); break;
    case MYCO_ENOSPC: put_error(out, 503, ERR_NOT_STORED, result->message); break;
    default: put_error(out, 503, ERR_UNAVAILABLE, result->message);
    }
}

void nats_send_pub_ack(struct nats_client *client, struct myco_slice reply, const char *stream,
    const struct myco_result *result, int api_code)
{
    struct myco_msg msg = {.subject = reply};
    struct myco_buf json = {0};
    if (!reply.size) return;
    put_literal(&json, "{\"stream\":\"");
    put_escaped_text(&json, stream);
    put_literal(&json, "\",");
    if (result->status) {
        nats_write_error(&json, result, api_code);
        put_literal(&json, ",\"seq\":0}");
    } else {
        put_literal(&json, "\"seq\":");
        nats_write_number_and_char(&json, result->version, result->value.size ? ',' : '}');
        if (result->value.size) put_literal(&json, "\"duplicate\":true}");
    }
    msg.data = myco_buf_unchecked_slice(&json);
    if (!json.failed) nats_reply(client, &msg, myco_bytes(NULL, 0));
    myco_buf_free(&json);
}

static void finish_publish(struct pending_publish *publish)
{
    struct nats_client *client = nats_find_client(publish->server, publish->client_id);
    if (client) nats_end_in_flight_operation(client, publish->charged_bytes);
    listener_unref(publish->server->listener);
    nats_republish_free(publish->republish);
    myco_free(publish);
}

static void report_result(
    const struct pending_publish *publish, const struct myco_result *result, int api_code)
{
    struct nats_client *client = nats_find_client(publish->server, publish->client_id);
    if (result->status && !*publish->reply) publish->server->stats.dropped++;
    if (publish->fast_step)
        nats_fast_complete(publish->fast_step, result, api_code);
    else if (client)
        nats_send_pub_ack(client, myco_str(publish->reply), publish->stream, result, api_code);
}

static void on_republished(const struct myco_result *result, void *data)
{
    struct pending_publish *publish = data;
    if (result->status) publish->server->stats.dropped++;
    finish_publish(publish);
}

/* Reports the result. A publish counts as in flight until republished, to bound republishes. */
static void on_stored(const struct myco_result *result, void *data)
{
    struct pending_publish *publish = data;
    bool is_wrong_last_id = result->status == MYCO_ECONFLICT && publish->has_expected_id_header &&
                            (!publish->if_next || publish->if_next == result->version + 1);
    if (is_wrong_last_id)
        report_result(publish,
            &(struct myco_result){.status = result->status, .message = "wrong last msg ID"},
            ERR_WRONG_LAST_ID);
    else
        report_result(publish, result, 0);
    if (!publish->republish || result->status || result->value.size) {
        finish_publish(publish);
        return;
    }
    int rc = nats_republish_send(publish->server, publish->republish, publish->stream,
        result->version, on_republished, publish);
    if (rc) on_republished(&(struct myco_result){.status = rc}, publish);
}

struct publish_conditions {
    char id[MYCO_STREAM_KEY_SIZE_MAX + 1], last_id[MYCO_STREAM_KEY_SIZE_MAX + 1];
    char *subject; /* A separate buffer, to avoid zeroing it with this struct for each message. */
    struct myco_stream_publish_options options;
};

static int parse_subject_conditions(struct myco_slice headers, struct myco_slice subject,
    struct publish_conditions *conditions, struct myco_err *err)
{
    struct myco_slice value;
    if (nats_find_header(headers, "Nats-Rollup", &value)) {
        if (!myco__bytes_equal(value, myco_str("sub")) &&
            !myco__bytes_equal(value, myco_str("all")))
            return myco_err(err, MYCO_ENOTSUP, "Nats-Rollup must be 'sub' or 'all'");
        conditions->options.rollup =
            myco__bytes_equal(value, myco_str("sub")) ? MYCO_ROLLUP_SUBJECT : MYCO_ROLLUP_ALL;
    }
    bool has_subject = nats_find_header(headers, EXPECTED_LAST_HEADER "-Subject", &subject);
    if (!nats_find_header(headers, EXPECTED_LAST_HEADER, &value))
        return has_subject
                   ? myco_err(err, MYCO_EINVAL, "the header " EXPECTED_LAST_HEADER " is missing")
                   : 0;
    if (!nats_parse_number(value, &conditions->options.if_subject_last))
        return myco_err(err, MYCO_EINVAL, EXPECTED_LAST_HEADER " must be a number");
    if (myco_subject_check_lenient(subject, true, err)) return MYCO_EINVAL;
    conditions->subject[subject.size] = 0;
    conditions->options.if_subject = memcpy(conditions->subject, subject.data, subject.size);
    return 0;
}

static int parse_conditions(struct myco_slice headers, const char *stream,
    struct publish_conditions *conditions, struct myco_err *err)
{
    struct myco_slice value;
    if (nats_find_header(headers, "Nats-Expected-Stream", &value) &&
        !myco__bytes_equal(value, myco_str(stream)))
        return myco_err(err, MYCO_EEXISTS, "expected stream does not match");
    if (nats_find_header(headers, "Nats-Expected-Last-Sequence", &value)) {
        if (!nats_parse_number(value, &conditions->options.if_next))
            return myco_err(err, MYCO_EINVAL, "Nats-Expected-Last-Sequence must be a number");
        conditions->options.if_next++;
    }
    if (nats_find_header(headers, "Nats-Msg-Id", &value)) nats_message_id(value, conditions->id);
    if (nats_find_header(headers, "Nats-Expected-Last-Msg-Id", &value))
        conditions->options.if_last_id = myco_str(nats_message_id(value, conditions->last_id));
    return 0;
}

/* Parses "never", a number of seconds, or a duration such as "1h2m3.5s". */
static bool parse_ttl(struct myco_slice value, uint64_t *ttl_ms)
{
    const char *cursor = value.data, *end = cursor + value.size;
    double total_ms = 0;
    *ttl_ms = UINT64_MAX;
    if (myco__bytes_equal(value, myco_str("never"))) return true;
    while (cursor < end) {
        const char *digits = cursor;
        double number = 0, scale = 1;
        while (cursor < end && isdigit((uint8_t)*cursor)) number = number * 10 + (*cursor++ - '0');
        if (cursor < end && *cursor == '.')
            for (cursor++; cursor < end && isdigit((uint8_t)*cursor); cursor++)
                number += (*cursor - '0') * (scale /= 10);
        struct myco_slice unit = myco_bytes(cursor, 0);
        for (; cursor < end && isalpha((uint8_t)*cursor); cursor++) unit.size++;
        bool is_seconds = myco__bytes_equal(unit, myco_str("s")) ||
                          (!unit.size && digits == value.data && cursor == end);
        int unit_ms = is_seconds                               ? 1000
                      : myco__bytes_equal(unit, myco_str("m")) ? 60000
                      : myco__bytes_equal(unit, myco_str("h"))
                          ? 3600000
                          : myco__bytes_equal(unit, myco_str("ms"));
        if (unit.data == digits || !unit_ms) return false;
        total_ms += number * unit_ms;
    }
    if (total_ms > TTL_MS_MAX || (total_ms > 0 && total_ms < 1000)) return false;
    *ttl_ms = (uint64_t)total_ms;
    return true;
}

static bool changes_schedule(struct myco_slice headers)
{
    return nats_has_header(headers, "Nats-Schedule") || nats_has_header(headers, "Nats-Scheduler");
}

/* Checks a message against the stream's settings (see publish_settings.lua), and parses its TTL.
 * Returns a JetStream error code, or 0. */
static int check_stream_settings(
    struct myco_slice settings, struct myco_slice headers, uint64_t *ttl_ms, struct myco_err *err)
{
    struct myco_slice ttl, schedule_next;
    if (nats_has_header(settings, "Sealed"))
        return nats_fail_with_code(err, ERR_STREAM_SEALED, "invalid operation on sealed stream");
    bool has_next = headers.size && nats_find_header(headers, "Nats-Schedule-Next", &schedule_next);
    if (has_next != nats_has_header(headers, "Nats-Scheduler") ||
        (has_next && !myco__bytes_equal(schedule_next, myco_str("purge"))))
        return nats_fail_with_code(err, ERR_SCHEDULER_INVALID,
            "Nats-Scheduler and 'Nats-Schedule-Next: purge' must be used together");
    if (changes_schedule(headers) && !nats_has_header(settings, "Schedules"))
        return nats_fail_with_code(err, ERR_SCHEDULES_DISABLED,
            "schedules require the stream setting allow_msg_schedules");
    if (!headers.size || !nats_find_header(headers, "Nats-TTL", &ttl)) return 0;
    if (!parse_ttl(ttl, ttl_ms))
        return nats_fail_with_code(err, ERR_TTL_INVALID,
            "invalid per-message TTL: Nats-TTL must be 'never' or a duration of at least 1s");
    if (!*ttl_ms || nats_has_header(settings, "TTL")) return 0;
    return nats_fail_with_code(err, ERR_TTL_DISABLED, "per-message TTL is disabled");
}

/* Returns the subject under which the stream stores a message. It may point into `mapped`. */
static struct myco_slice transform_subject(
    struct myco_slice settings, struct myco_slice subject, struct myco_buf *mapped)
{
    struct myco_slice mapping;
    bool is_mapped = settings.size && nats_find_header(settings, "Transform", &mapping) &&
                     nats_map_subject(mapping, subject, mapped);
    return is_mapped && !mapped->failed ? myco_bytes(mapped->data, mapped->size - 1) : subject;
}

/* Returns the name by which clients know a stream (see catalog.lua). It may point to `buffer`. */
static const char *jetstream_name(
    const char *stored_name, struct myco_slice settings, char buffer[NATS_LONG_NAME_MAX])
{
    struct myco_slice name;
    if (!strchr(stored_name, '.') || !settings.size || !nats_find_header(settings, "Name", &name))
        return stored_name;
    snprintf(buffer, NATS_LONG_NAME_MAX, "%.*s", (int)name.size, (const char *)name.data);
    return buffer;
}

static struct pending_publish *begin_publish(struct nats_server *server, struct nats_client *client,
    const char *stream, const struct myco_msg *msg, size_t size)
{
    struct pending_publish *publish = myco_alloc(sizeof *publish + msg->reply.size + 1);
    publish->server = server;
    publish->client_id = client ? client->conn.id : 0;
    publish->charged_bytes = size;
    myco_text_copy(publish->stream, sizeof publish->stream, stream);
    if (msg->reply.size) memcpy(publish->reply, msg->reply.data, msg->reply.size);
    listener_ref(server->listener);
    if (client && msg->reply.size) nats_begin_in_flight_operation(client, size, false);
    if (client && !msg->reply.size) nats_begin_no_reply_publish(client, size, msg->subject);
    return publish;
}

/* Passes the message to schedules.lua. Reading pauses, to keep the client's messages in order. */
static void forward_schedule(
    struct nats_client *client, struct myco_msg msg, struct myco_slice headers)
{
    msg.headers = headers;
    nats_begin_in_flight_operation(client, headers.size + msg.data.size, true);
    nats_forward_to_lua(client, &msg);
}

/* Stores one message or, if `err` is already set, only reports that the message is invalid. */
static void store_message(const struct nats_publication *publication, const char *mapped_subject,
    struct myco_err *err, int api_code)
{
    const struct nats_options *config = &publication->server->options;
    const struct myco_msg *msg = publication->msg;
    struct pending_publish *publish = begin_publish(publication->server, publication->client,
        publication->stream, msg, publication->headers.size + msg->data.size);
    if (nats_has_header(publication->settings, "No-Ack")) *publish->reply = 0;
    if (publication->settings.size)
        publish->republish = nats_republish_new(
            publication->settings, publication->stored_subject, publication->headers, msg->data);
    publish->has_expected_id_header =
        publication->options->if_last_id.size && !publication->options->if_subject;
    publish->if_next = publication->options->if_next;
    publish->fast_step = publication->fast_step;
    int rc = err->code;
    if (!rc)
        rc = config->calls->store(
            config->node, msg, mapped_subject, publication->options, on_stored, publish, err);
    if (!rc) return;
    report_result(publish, &(struct myco_result){.status = rc, .message = err->message}, api_code);
    finish_publish(publish);
}

void nats_jetstream_publish(struct nats_server *server, struct nats_client *client,
    const char *stored_name, const struct myco_msg *original, struct myco_slice headers)
{
    const struct nats_options *config = &server->options;
    char if_subject[MYCO_LONG_SUBJECT_SIZE_MAX + 1], long_name[NATS_LONG_NAME_MAX];
    struct publish_conditions conditions = {
        .subject = if_subject, .options = MYCO_STREAM_PUBLISH_OPTIONS_INIT};
    struct myco_msg msg = *original;
    struct myco_buf mapped_subject = {0};
    struct myco_err err = {0};
    struct myco_slice settings = myco_str(config->calls->relay_settings(config->node, msg.subject));
    const char *stream = jetstream_name(stored_name, settings, long_name);
    struct myco_slice subject = transform_subject(settings, msg.subject, &mapped_subject);
    int api_code = check_stream_settings(settings, headers, &conditions.options.ttl_ms, &err);
    if (!api_code) api_code = nats_counter_check_increment(settings, headers, msg.data, &err);
    int rc = mapped_subject.failed ? myco_err(&err, MYCO_ENOMEM, "out of memory") : err.code;
    if (!rc && headers.size) rc = parse_conditions(headers, stream, &conditions, &err);
    if (!rc && headers.size) rc = parse_subject_conditions(headers, subject, &conditions, &err);
    msg.id = conditions.id;
    struct nats_publication publication = {server, client, stream, stored_name, &msg,
        &conditions.options, settings, subject, headers, NULL};
    bool is_fast = nats_is_fast_batch_reply(msg.reply);
    if (is_fast && !rc && changes_schedule(headers))
        rc = myco_err(&err, MYCO_EINVAL, "a batch cannot use Nats-Schedule or Nats-Scheduler");
    if (is_fast && client) publication.fast_step = nats_fast_publish_admit(&publication);
    if (is_fast && !publication.fast_step) {
        myco_buf_free(&mapped_subject);
        return;
    }
    if (!is_fast && nats_has_header(headers, "Nats-Batch-Id"))
        nats_atomic_publish(&publication, &err, api_code);
    else if (!rc && nats_has_header(settings, "Counter"))
        nats_counter_increment(&publication);
    else if (!rc && client && changes_schedule(headers))
        forward_schedule(client, msg, headers);
    else
        store_message(&publication, (const char *)mapped_subject.data, &err, api_code);
    myco_buf_free(&mapped_subject);
}
