/* Fast batch publishing: see fast_publish.h. Messages are stored as usual, but their responses are
 * replaced with cumulative acknowledgements. A batch's messages and pings ("steps") are queued and
 * answered in order. The first gap or failure ends the batch, so an acknowledgement covers only
 * stored messages. */
#include "nats/fast_publish.h"

#include <inttypes.h>
#include <string.h>

#include "base/json.h"
#include "base/mem.h"
#include "base/parse_units.h"

enum {
    OPEN_BATCHES_MAX = 1000,                   /* Per connection. */
    QUEUED_STEPS_MAX = 2 * NATS_IN_FLIGHT_MAX, /* Per connection, before reading pauses. */
    ACK_INTERVAL_DEFAULT = 10,
    ACK_INTERVAL_MAX = 500,
    IDLE_TIMEOUT_MS = 10000
};

enum {
    ERR_BATCHING_DISABLED = 10205,
    ERR_INVALID_REPLY = 10206,
    ERR_INVALID_BATCH_ID = 10207,
    ERR_UNKNOWN_BATCH = 10208
};
enum batch_operation { OP_START, OP_ADD, OP_ADD_AND_COMMIT, OP_COMMIT, OP_PING };

/* The fields of the reply subject PREFIX.ID.INTERVAL.GAP_MODE.SEQUENCE.OPERATION.$FI. */
struct fast_publish_request {
    struct myco_slice id;
    uint64_t ack_interval, sequence, operation;
    bool allows_gaps;
};

struct fast_batch {
    struct nats_client *client; /* NULL if it has disconnected. */
    struct myco_list steps;
    uint64_t key, last_used_ms;
    uint64_t ack_interval;               /* The number of messages per acknowledgement. */
    uint64_t last_admitted, last_stored; /* Sequence numbers within the batch. */
    uint64_t last_maybe_stored; /* The highest sequence number that may have been stored. */
    uint64_t offset;            /* The stream sequence of the last stored message. */
    size_t largest_payload;
    unsigned in_flight;
    bool allows_gaps;
    bool is_closed; /* No more messages are admitted. */
    bool has_ended; /* The final response was sent. */
    char stream[NATS_LONG_NAME_MAX], id[NATS_BATCH_ID_MAX + 1];
};

struct nats_fast_step {
    struct myco_list link;
    struct fast_batch *batch;
    enum batch_operation operation;
    enum { STEP_EMPTY, STEP_GAP, STEP_IN_FLIGHT, STEP_STORED, STEP_DUPLICATE, STEP_FAILED } state;
    uint64_t sequence, offset;
    struct myco_buf error; /* The JSON "error" member, if the step failed. */
    char reply[];
};

static void send_rejection(struct nats_client *client, struct myco_slice reply, const char *stream,
    int api_code, const char *reason)
{
    struct myco_result result = {.status = MYCO_EINVAL, .message = reason};
    if (client) nats_send_pub_ack(client, reply, stream, &result, api_code);
}

/* Terminates the JSON object, sends it, and frees it. Sending can disconnect the client. */
static void send_response(const struct nats_fast_step *step, struct myco_buf *json)
{
    struct nats_client *client = step->batch->client;
    myco_buf_u8(json, '}');
    struct myco_msg msg = {
        .subject = myco_str(step->reply), .data = myco_buf_unchecked_slice(json)};
    if (!json->failed && !step->error.failed) nats_reply(client, &msg, myco_bytes(NULL, 0));
    myco_buf_free(json);
}

static void send_flow_control_ack(const struct nats_fast_step *step)
{
    const struct fast_batch *batch = step->batch;
    struct myco_buf json = {0};
    myco_buf_printf(&json, "{\"type\":\"ack\",\"seq\":%" PRIu64 ",\"msgs\":%" PRIu64,
        batch->last_stored - batch->last_stored % batch->ack_interval, batch->ack_interval);
    send_response(step, &json);
}

static void send_final_batch_ack(const struct nats_fast_step *step)
{
    const struct fast_batch *batch = step->batch;
    struct myco_buf json = {0};
    bool is_duplicate = step->state == STEP_DUPLICATE && step->sequence == 1;
    myco_buf_printf(&json, "{\"stream\":");
    myco_buf_json(&json, batch->stream, strlen(batch->stream));
    myco_buf_printf(&json, ",\"seq\":%" PRIu64 ",\"count\":%" PRIu64 ",%s\"batch\":",
        is_duplicate ? step->offset : batch->offset, batch->last_stored,
        is_duplicate ? "\"duplicate\":true," : "");
    myco_buf_json(&json, batch->id, strlen(batch->id));
    send_response(step, &json);
}

/* Sends a message's error. If `is_final`, omits "type", which tells clients the batch has ended. */
static void report_error(const struct nats_fast_step *step, bool is_final)
{
    struct myco_buf json = {0};
    myco_buf_u8(&json, '{');
    myco_buf_bytes(&json, step->error.data, step->error.size);
    if (is_final) {
        myco_buf_printf(&json, ",\"seq\":0,\"stream\":");
        myco_buf_json(&json, step->batch->stream, strlen(step->batch->stream));
    } else {
        myco_buf_printf(&json, ",\"type\":\"err\",\"seq\":%" PRIu64, step->sequence);
    }
    send_response(step, &json);
}

/* Reports a failure. Clients resume from the count of stored messages, so the count is sent only if
 * no later message can have been stored. In gap mode it is never sent, as it means success. */
static void report_publish_failure(const struct nats_fast_step *step)
{
    const struct fast_batch *batch = step->batch;
    if (batch->last_stored) report_error(step, false);
    if (batch->last_stored && batch->last_maybe_stored == batch->last_stored && !batch->allows_gaps)
        send_final_batch_ack(step);
    else
        report_error(step, true);
}

static void report_gap(const struct nats_fast_step *step)
{
    const struct fast_batch *batch = step->batch;
    struct myco_buf json = {0};
    myco_buf_printf(&json, "{\"type\":\"gap\",\"last_seq\":%" PRIu64 ",\"seq\":%" PRIu64,
        batch->last_stored + 1, step->sequence + (step->operation == OP_PING));
    send_response(step, &json);
    if (batch->allows_gaps)
        send_rejection(batch->client, myco_str(step->reply), batch->stream, ERR_UNKNOWN_BATCH,
            "continuing after a gap is not supported: start a new batch");
    else
        send_final_batch_ack(step);
}

/* Records the result of a message or ping, and acks if due. Returns true if the batch ends. */
static bool record_publish_result(struct fast_batch *batch, const struct nats_fast_step *step)
{
    if (step->state == STEP_STORED) batch->offset = step->offset;
    if (step->state == STEP_STORED || step->state == STEP_DUPLICATE)
        batch->last_stored = step->sequence;
    if (step->state == STEP_GAP) {
        report_gap(step);
    } else if (step->state == STEP_FAILED) {
        report_publish_failure(step);
    } else if (step->operation == OP_ADD_AND_COMMIT || step->operation == OP_COMMIT) {
        send_final_batch_ack(step);
    } else {
        if (step->operation == OP_PING || batch->last_stored % batch->ack_interval == 0)
            send_flow_control_ack(step);
        return false;
    }
    return true;
}

static void free_batch(struct fast_batch *batch)
{
    if (batch->client) myco_map_del(&batch->client->fast_batches, batch->key);
    myco_free(batch);
}

/* Responds to the finished messages and pings at the head of the queue. May free the batch. */
static void respond_to_finished_steps(struct fast_batch *batch)
{
    MYCO_LIST_EACH (link, &batch->steps) {
        struct nats_fast_step *step = MYCO_CONTAINER(link, struct nats_fast_step, link);
        if (step->state == STEP_IN_FLIGHT || (step->state == STEP_FAILED && batch->in_flight))
            return;
        if (batch->has_ended)
            send_rejection(batch->client, myco_str(step->reply), batch->stream, ERR_UNKNOWN_BATCH,
                "the batch has ended: start a new batch");
        else
            batch->has_ended = record_publish_result(batch, step);
        if (batch->client) batch->client->fast_batch_queued_count--;
        myco_list_remove(link);
        myco_buf_free(&step->error);
        myco_free(step);
    }
    if (batch->has_ended || !batch->client) free_batch(batch);
}

static bool is_rejection(int status)
{
    return status == MYCO_ECONFLICT || status == MYCO_EEXISTS || status == MYCO_EINVAL ||
           status == MYCO_ETOOBIG || status == MYCO_ENOTSUP || status == MYCO_ENOSPC;
}

void nats_fast_complete(struct nats_fast_step *step, const struct myco_result *result, int api_code)
{
    struct fast_batch *batch = step->batch;
    step->state = result->status ? STEP_FAILED : result->value.size ? STEP_DUPLICATE : STEP_STORED;
    step->offset = result->version;
    if (result->status) {
        nats_write_error(&step->error, result, api_code);
        batch->is_closed = true;
    }
    if (!is_rejection(result->status) && step->sequence > batch->last_maybe_stored)
        batch->last_maybe_stored = step->sequence;
    batch->in_flight--;
    respond_to_finished_steps(batch);
}

void nats_fast_discard_batches(struct nats_client *client)
{
    MYCO_MAP_EACH (struct fast_batch, batch, &client->fast_batches) {
        batch->client = NULL;
        if (myco_list_empty(&batch->steps)) free_batch(batch);
    }
    myco_map_free(&client->fast_batches);
}

bool nats_is_fast_batch_reply(struct myco_slice reply)
{
    return reply.size > 4 && memcmp((const char *)reply.data + reply.size - 4, ".$FI", 4) == 0;
}

static struct myco_slice pop_token(struct myco_slice *subject)
{
    const char *text = subject->data;
    size_t token_end = subject->size, start = token_end;
    while (start && text[start - 1] != '.') start--;
    subject->size = start ? start - 1 : 0;
    return myco_bytes(text + start, token_end - start);
}

static bool parse_reply_subject(struct myco_slice reply, struct fast_publish_request *request)
{
    pop_token(&reply);
    if (!nats_parse_number(pop_token(&reply), &request->operation) ||
        !nats_parse_number(pop_token(&reply), &request->sequence))
        return false;
    struct myco_slice gap_mode = pop_token(&reply);
    request->allows_gaps = myco__bytes_equal(gap_mode, myco_str("ok"));
    if (!nats_parse_number(pop_token(&reply), &request->ack_interval) || !request->ack_interval)
        request->ack_interval = ACK_INTERVAL_DEFAULT;
    request->id = pop_token(&reply);
    if (!reply.size || !(request->allows_gaps || myco__bytes_equal(gap_mode, myco_str("fail"))))
        return false;
    if (request->operation == OP_START) return request->sequence == 1;
    if (request->operation == OP_ADD || request->operation == OP_COMMIT)
        return request->sequence > 1;
    return request->operation <= OP_PING && request->sequence;
}

/* Returns true if the client may open another batch, evicting an idle one if it is at the limit.
 * Idle batches are evicted only here, because they hold no messages. */
static bool reserve_batch_slot(struct nats_client *client)
{
    if (client->fast_batches.count < OPEN_BATCHES_MAX) return true;
    uint64_t now_ms = uv_now(client->server->listener->loop);
    MYCO_MAP_EACH (struct fast_batch, batch, &client->fast_batches) {
        if (batch->in_flight || now_ms - batch->last_used_ms < IDLE_TIMEOUT_MS) continue;
        free_batch(batch);
        return true;
    }
    return false;
}

static struct fast_batch *reject_message(
    const struct nats_publication *publication, int api_code, const char *reason)
{
    send_rejection(
        publication->client, publication->msg->reply, publication->stream, api_code, reason);
    return NULL;
}

/* Finds or opens the message's batch. On failure, sends an error response and returns NULL. */
static struct fast_batch *find_or_open_batch(
    const struct nats_publication *publication, struct fast_publish_request *request)
{
    struct myco_slice value;
    if (!publication->settings.size || !nats_find_header(publication->settings, "Batched", &value))
        return reject_message(publication, ERR_BATCHING_DISABLED,
            "a fast batch requires the stream setting allow_batched");
    if (!parse_reply_subject(publication->msg->reply, request))
        return reject_message(publication, ERR_INVALID_REPLY,
            "the reply subject must be PREFIX.ID.INTERVAL.GAP_MODE.SEQUENCE.OPERATION.$FI");
    if (nats_requires_newer_api(publication->headers))
        return reject_message(publication, NATS_ERR_API_TOO_OLD,
            "Nats-Required-Api-Level exceeds this node's API level");
    struct myco_slice id = request->id;
    if (id.size > NATS_BATCH_ID_MAX)
        return reject_message(
            publication, ERR_INVALID_BATCH_ID, "a batch ID can have at most 64 bytes");
    uint64_t key = nats_batch_key(publication->stream, id);
    struct fast_batch *batch = myco_map_get(&publication->client->fast_batches, key);
    if (batch) return batch;
    if (request->sequence > 1 || request->operation == OP_PING)
        return reject_message(publication, ERR_UNKNOWN_BATCH,
            "the batch is not open on this connection: start a new batch");
    if (!reserve_batch_slot(publication->client))
        return reject_message(publication, NATS_ERR_TOO_MANY_FAST_BATCHES,
            "too many open fast batches (1,000 per connection): commit one first");
    batch = myco_alloc(sizeof *batch);
    batch->client = publication->client;
    batch->key = key;
    batch->ack_interval =
        request->ack_interval < ACK_INTERVAL_MAX ? request->ack_interval : ACK_INTERVAL_MAX;
    batch->allows_gaps = request->allows_gaps;
    myco_list_init(&batch->steps);
    memcpy(batch->id, id.data, id.size);
    myco_text_copy(batch->stream, sizeof batch->stream, publication->stream);
    myco_map_put(&publication->client->fast_batches, key, batch);
    return batch;
}

static struct nats_fast_step *enqueue_step(
    struct fast_batch *batch, const struct fast_publish_request *request, struct myco_slice reply)
{
    struct nats_fast_step *step = myco_alloc(sizeof *step + reply.size + 1);
    step->batch = batch;
    step->operation = (enum batch_operation)request->operation;
    step->sequence = request->sequence;
    memcpy(step->reply, reply.data, reply.size);
    myco_list_append(&batch->steps, &step->link);
    batch->client->fast_batch_queued_count++;
    if (batch->is_closed) return step;
    if (step->operation == OP_PING)
        step->state = step->sequence > batch->last_admitted ? STEP_GAP : STEP_EMPTY;
    else if (step->sequence != batch->last_admitted + 1)
        step->state = STEP_GAP;
    else if (step->operation != OP_COMMIT)
        step->state = STEP_IN_FLIGHT;
    batch->is_closed = step->state == STEP_GAP || step->operation == OP_ADD_AND_COMMIT ||
                       step->operation == OP_COMMIT;
    return step;
}

/* Returns true if a condition or max_msg_size could reject this message. The next message must then
 * wait for its result. */
static bool may_fail_condition_or_size_limit(
    const struct fast_batch *batch, const struct nats_publication *publication)
{
    const struct myco_stream_publish_options *options = publication->options;
    return options->if_next || options->if_subject || options->if_last_id.size || options->rollup ||
           publication->msg->data.size > batch->largest_payload;
}

struct nats_fast_step *nats_fast_publish_admit(const struct nats_publication *publication)
{
    struct fast_publish_request request = {0};
    struct fast_batch *batch = find_or_open_batch(publication, &request);
    if (!batch) return NULL;
    struct nats_fast_step *step = enqueue_step(batch, &request, publication->msg->reply);
    batch->last_used_ms = uv_now(publication->server->listener->loop);
    if (batch->in_flight && publication->client->fast_batch_queued_count >= QUEUED_STEPS_MAX)
        nats_pause_until_publishes_finish(publication->client);
    if (step->state != STEP_IN_FLIGHT) {
        respond_to_finished_steps(batch);
        return NULL;
    }
    if (!batch->is_closed && may_fail_condition_or_size_limit(batch, publication))
        nats_pause_until_publishes_finish(publication->client);
    if (publication->msg->data.size > batch->largest_payload)
        batch->largest_payload = publication->msg->data.size;
    batch->last_admitted++;
    batch->in_flight++;
    if (step->operation == OP_START) send_flow_control_ack(step);
    return step;
}
