/* Atomic batch publishing (allow_atomic and the headers Nats-Batch-*). The client's node holds the
 * messages in memory, and the commit stores them in one append, so a batch that is cut off earlier
 * leaves nothing behind. An invalid message is reported only in the response to the commit, because
 * most messages of a batch have no reply subject. */
#include <string.h>

#include "base/err.h"
#include "base/json.h"
#include "base/mem.h"
#include "nats/advisory_publish.h"
#include "nats/batch.h"

enum {
    BATCH_MESSAGES_MAX = 1000,
    OPEN_BATCHES_MAX = 50, /* Per connection. */
    BATCH_SIZE_MAX = 8 * 1024 * 1024,
    NODE_STAGED_SIZE_MAX = 128 * 1024 * 1024,
    IDLE_TIMEOUT_MS = 10000
};

/* JetStream error codes. */
enum {
    ERR_WRONG_LAST_SEQUENCE = 10071,
    ERR_STREAM_SEALED = 10109,
    ERR_ROLLUP_FAILED = 10111,
    ERR_MISPLACED_CONDITION = 10164,
    ERR_ATOMIC_DISABLED = 10174,
    ERR_NO_SEQUENCE = 10175,
    ERR_UNSUPPORTED_HEADER = 10177,
    ERR_INVALID_BATCH_ID = 10179,
    ERR_BATCH_TOO_LARGE = 10199,
    ERR_INVALID_COMMIT = 10200
};

struct staged_batch {
    struct nats_client *client;
    struct nats_batch *batch;
    uv_timer_t timer;
    uint64_t key, sequence;
    size_t charged_bytes; /* The bytes that it adds to the server's `batched_bytes`. */
    struct myco_err err; /* Why the commit will fail. No more messages are staged once it is set. */
    int jetstream_error_code;
};

struct batch_headers {
    struct myco_slice id;
    uint64_t sequence;
    enum { ACTION_ADD, ACTION_ADD_AND_COMMIT, ACTION_COMMIT, ACTION_INVALID } action;
};

static void on_timer_closed(uv_handle_t *timer)
{
    listener_unref(timer->data);
    myco_free(MYCO_CONTAINER(timer, struct staged_batch, timer));
}

/* Stops collecting messages for a batch, and returns the batch, which the caller then owns. */
static struct nats_batch *unstage_batch(struct staged_batch *staged)
{
    staged->client->server->batched_bytes -= staged->charged_bytes;
    myco_map_del(&staged->client->atomic_batches, staged->key);
    uv_close((uv_handle_t *)&staged->timer, on_timer_closed);
    return staged->batch;
}

/* Discards the batch, and publishes an advisory unless `reason` is NULL. */
static void abandon_batch(struct staged_batch *staged, const char *reason)
{
    struct nats_batch *batch = unstage_batch(staged);
    batch->server->stats.dropped += batch->count;
    if (reason) {
        struct myco_buf json = nats_begin_advisory_json(
            batch->server, "advisory.v1.stream_batch_abandoned", myco_str(batch->stream));
        myco_buf_printf(&json, ",\"reason\":\"%s\",\"batch\":", reason);
        myco_buf_json(&json, batch->id, strlen(batch->id));
        nats_event_publish(batch->server, "ADVISORY.STREAM.BATCH_ABANDONED", batch->stream, &json);
    }
    nats_batch_free(batch);
}

/* Abandons an idle batch, unless the server itself has paused reading from the client. */
static void on_idle_timeout(uv_timer_t *timer)
{
    struct staged_batch *staged = MYCO_CONTAINER(timer, struct staged_batch, timer);
    if (!staged->client->is_throttled) abandon_batch(staged, "timeout");
}

static struct staged_batch *open_staged_batch(
    const struct nats_publication *first, struct myco_slice id, uint64_t key)
{
    struct listener *listener = first->server->listener;
    struct staged_batch *staged = myco_alloc(sizeof *staged);
    staged->client = first->client;
    staged->key = key;
    staged->batch = nats_batch_new(first);
    memcpy(staged->batch->id, id.data, id.size);
    uv_timer_init(listener->loop, &staged->timer);
    staged->timer.data = listener;
    listener_ref(listener);
    myco_map_put(&first->client->atomic_batches, key, staged);
    return staged;
}

void nats_atomic_discard_batches(struct nats_client *client)
{
    struct myco_map batches = client->atomic_batches;
    client->atomic_batches = (struct myco_map){0};
    MYCO_MAP_EACH (struct staged_batch, staged, &batches) abandon_batch(staged, NULL);
    myco_map_free(&batches);
}

static bool has_subject(const struct nats_batch *batch, struct myco_slice subject)
{
    for (size_t i = 0; i < batch->count; i++)
        if (myco__bytes_equal(subject, myco_str(batch->messages[i].stored_subject))) return true;
    return false;
}

/* Returns true if `if_next` is the sequence that the batch's next message is expected to get. */
static bool matches_first_sequence(const struct nats_batch *batch, uint64_t if_next)
{
    uint64_t first_sequence = batch->messages->options->if_next;
    return first_sequence && if_next == first_sequence + batch->count;
}

/* Checks that a message may join the batch. Returns a JetStream error code, or 0. */
static int check_message(const struct nats_batch *batch, const struct nats_publication *publication,
    struct myco_err *err)
{
    const struct myco_stream_publish_options *options = publication->options;
    if (options->if_last_id.size || nats_has_header(publication->headers, "Nats-Schedule") ||
        nats_has_header(publication->headers, "Nats-Scheduler"))
        return nats_fail_with_code(err, ERR_UNSUPPORTED_HEADER,
            "a batch cannot use Nats-Expected-Last-Msg-Id, Nats-Schedule or Nats-Scheduler");
    if (options->if_next && batch->count)
        return nats_fail_with_code(err,
            matches_first_sequence(batch, options->if_next) ? ERR_MISPLACED_CONDITION
                                                            : ERR_WRONG_LAST_SEQUENCE,
            "only the first message of a batch can have Nats-Expected-Last-Sequence");
    if (options->if_subject && has_subject(batch, myco_str(options->if_subject)))
        return nats_fail_with_code(err, ERR_MISPLACED_CONDITION,
            "a batch cannot expect the last sequence of a subject that it has already written");
    if (options->rollup && batch->count &&
        (options->rollup == MYCO_ROLLUP_ALL || has_subject(batch, publication->stored_subject)))
        return nats_fail_with_code(
            err, ERR_ROLLUP_FAILED, "a roll-up cannot replace a message of its own batch");
    size_t message_size = publication->headers.size + publication->msg->data.size;
    if (batch->allocated_bytes + message_size > BATCH_SIZE_MAX)
        return nats_fail_with_code(err, ERR_BATCH_TOO_LARGE, "the batch exceeds 8 MiB: split it");
    if (batch->server->batched_bytes + message_size > NODE_STAGED_SIZE_MAX)
        return nats_fail_with_code(err, NATS_ERR_TOO_MANY_BATCHES,
            "the open batches of this node exceed 128 MiB: retry later");
    return 0;
}

static void stage_message(struct staged_batch *staged, const struct nats_publication *publication,
    const struct myco_err *err, int api_code)
{
    staged->err = *err;
    staged->jetstream_error_code =
        err->code ? api_code : check_message(staged->batch, publication, &staged->err);
    if (!staged->err.code) nats_batch_add(staged->batch, publication);
    size_t memory_size = sizeof *staged + staged->batch->allocated_bytes;
    publication->server->batched_bytes += memory_size - staged->charged_bytes;
    staged->charged_bytes = memory_size;
}

/* Adds Nats-Batch-Commit to the last message. Consumers recognise the end of a batch by this
 * header, even if the commit message itself is not stored. */
static void mark_last_message(struct nats_batch *batch, struct myco_err *err)
{
    struct myco_msg *last_message = &batch->messages[batch->count - 1].msg;
    struct myco_buf text = {0}, encoded = {0};
    struct myco_slice sender_id;
    bool has_sender_header = myco_msg_header(last_message, NATS_FROM_HEADER, &sender_id);
    nats_write_headers(&text, last_message);
    if (text.size >= 2) text.size -= 2; /* Removes the final empty line. */
    myco_buf_printf(&text, "Nats-Batch-Commit: 1\r\n\r\n");
    /* The caller finds a failure in `err`. */
    (void)nats_convert_headers(&encoded, myco_buf_unchecked_slice(&text),
        has_sender_header ? nats_batch_copy_bytes(batch, sender_id).data : NULL, err);
    if (text.failed || encoded.failed) myco_err(err, MYCO_ENOMEM, "out of memory for the batch");
    last_message->headers = nats_batch_copy_bytes(batch, myco_buf_unchecked_slice(&encoded));
    myco_buf_free(&text);
    myco_buf_free(&encoded);
}

static int parse_batch_headers(
    const struct nats_publication *publication, struct batch_headers *step, struct myco_err *err)
{
    struct myco_slice value;
    if (nats_has_header(publication->settings, "Sealed"))
        return nats_fail_with_code(
            err, ERR_STREAM_SEALED, "a sealed stream does not accept batches");
    if (!nats_has_header(publication->settings, "Atomic"))
        return nats_fail_with_code(
            err, ERR_ATOMIC_DISABLED, "Nats-Batch-Id requires the stream setting allow_atomic");
    if (!nats_find_header(publication->headers, "Nats-Batch-Id", &step->id) || !step->id.size ||
        step->id.size > NATS_BATCH_ID_MAX || memchr(step->id.data, 0, step->id.size))
        return nats_fail_with_code(
            err, ERR_INVALID_BATCH_ID, "Nats-Batch-Id must be a string of 1 to 64 bytes");
    if (!nats_find_header(publication->headers, "Nats-Batch-Sequence", &value) ||
        !nats_parse_number(value, &step->sequence))
        return nats_fail_with_code(
            err, ERR_NO_SEQUENCE, "Nats-Batch-Id requires a number in Nats-Batch-Sequence");
    if (nats_find_header(publication->headers, "Nats-Batch-Commit", &value))
        step->action = myco__bytes_equal(value, myco_str("1"))     ? ACTION_ADD_AND_COMMIT
                       : myco__bytes_equal(value, myco_str("eob")) ? ACTION_COMMIT
                                                                   : ACTION_INVALID;
    return 0;
}

/* Validates a message's position in its batch, and returns a JetStream error code or 0. `staged` is
 * NULL if the batch is not open. */
static int check_batch_headers(const struct staged_batch *staged,
    const struct nats_publication *publication, const struct batch_headers *step,
    struct myco_err *err)
{
    if (nats_requires_newer_api(publication->headers))
        return nats_fail_with_code(
            err, NATS_ERR_API_TOO_OLD, "Nats-Required-Api-Level exceeds this node's API level");
    if (step->action == ACTION_INVALID)
        return nats_fail_with_code(
            err, ERR_INVALID_COMMIT, "Nats-Batch-Commit must be '1' or 'eob'");
    if (step->sequence > (uint64_t)BATCH_MESSAGES_MAX + (step->action == ACTION_COMMIT))
        return nats_fail_with_code(
            err, ERR_BATCH_TOO_LARGE, "the batch exceeds 1,000 messages: split it");
    if (step->sequence != (staged ? staged->sequence + 1 : 1) ||
        (!staged && step->action == ACTION_COMMIT))
        return nats_fail_with_code(err, NATS_ERR_INCOMPLETE_BATCH,
            "the batch lacks a message, or was idle for 10 s: send all of it again on one "
            "connection");
    if (staged && !myco__bytes_equal(publication->settings, myco_str(staged->batch->settings.data)))
        return nats_fail_with_code(err, NATS_ERR_INCOMPLETE_BATCH,
            "the stream was updated during the batch: send it again");
    if (!staged && (publication->client->atomic_batches.count >= OPEN_BATCHES_MAX ||
                       publication->server->batched_bytes >= NODE_STAGED_SIZE_MAX))
        return nats_fail_with_code(err, NATS_ERR_TOO_MANY_BATCHES,
            "too many open batches (50 per connection, 128 MiB per node): commit one first");
    return 0;
}

static void reject_message(
    const struct nats_publication *publication, const struct myco_err *err, int api_code)
{
    struct myco_result result = {.status = err->code, .message = err->message};
    struct myco_slice reply = nats_reply_subject(publication);
    if (!reply.size) publication->server->stats.dropped++;
    nats_send_pub_ack(publication->client, reply, publication->stream, &result, api_code);
}

static void send_empty_reply(const struct nats_publication *publication)
{
    struct myco_msg empty = {.subject = nats_reply_subject(publication)};
    nats_reply(publication->client, &empty, myco_bytes(NULL, 0));
}

void nats_atomic_publish(const struct nats_publication *publication,
    const struct myco_err *message_err, int message_code)
{
    struct batch_headers batch_headers = {.id = myco_str("")};
    struct myco_err err = {0};
    if (!publication->client) {
        publication->server->stats.dropped++;
        return;
    }
    int api_code = parse_batch_headers(publication, &batch_headers, &err);
    uint64_t key = nats_batch_key(publication->stream, batch_headers.id);
    struct staged_batch *staged = myco_map_get(&publication->client->atomic_batches, key);
    if (!api_code) api_code = check_batch_headers(staged, publication, &batch_headers, &err);
    if (api_code) {
        if (staged) abandon_batch(staged, api_code == ERR_BATCH_TOO_LARGE ? "large" : "incomplete");
        reject_message(publication, &err, api_code);
        return;
    }
    if (!staged) staged = open_staged_batch(publication, batch_headers.id, key);
    staged->sequence++;
    if (!staged->err.code && batch_headers.action == ACTION_COMMIT)
        mark_last_message(staged->batch, &staged->err);
    else if (!staged->err.code)
        stage_message(staged, publication, message_err, message_code);
    if (batch_headers.action == ACTION_ADD) {
        uv_timer_start(&staged->timer, on_idle_timeout, IDLE_TIMEOUT_MS, IDLE_TIMEOUT_MS);
        send_empty_reply(publication);
    } else if (staged->err.code) {
        abandon_batch(staged, NULL); /* `staged` stays valid until its timer has closed. */
        reject_message(publication, &staged->err, staged->jetstream_error_code);
    } else {
        nats_batch_commit(unstage_batch(staged), publication);
    }
}
