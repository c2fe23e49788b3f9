/* Collects a batch of messages that must be stored atomically, stores it, and responds. */
#include "nats/batch.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/json.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "nats/fast_publish.h"
#include "nats/republish.h"

#define COUNTER_PAYLOAD "{\"val\":\"%.*s\"}"

/* JetStream error codes. */
enum { ERR_COUNTER_BROKEN = 10172, ERR_DUPLICATE_ID = 10201 };

static void *allocate_in_batch(struct nats_batch *batch, size_t size)
{
    struct myco_list *block = myco_alloc(sizeof *block + size);
    myco_list_append(&batch->memory_blocks, block);
    batch->allocated_bytes += sizeof *block + size;
    return block + 1;
}

struct myco_slice nats_batch_copy_bytes(struct nats_batch *batch, struct myco_slice bytes)
{
    if (!bytes.size) return myco_str("");
    return myco_bytes(
        memcpy(allocate_in_batch(batch, bytes.size + 1), bytes.data, bytes.size), bytes.size);
}

struct nats_batch *nats_batch_new(const struct nats_publication *publication)
{
    struct nats_batch *batch = myco_alloc(sizeof *batch);
    batch->server = publication->server;
    batch->client_id = publication->client ? publication->client->conn.id : 0;
    batch->allocated_bytes = sizeof *batch;
    myco_list_init(&batch->memory_blocks);
    batch->settings = nats_batch_copy_bytes(batch, publication->settings);
    myco_text_copy(batch->stream, sizeof batch->stream, publication->stream);
    myco_text_copy(batch->stored_name, sizeof batch->stored_name, publication->stored_name);
    return batch;
}

void nats_batch_free(struct nats_batch *batch)
{
    MYCO_LIST_EACH (block, &batch->memory_blocks) myco_free(block);
    myco_free(batch);
}

static void grow_messages(struct nats_batch *batch)
{
    const struct myco_relay_message *old = batch->messages;
    batch->capacity = old ? batch->capacity * 4 : 1;
    batch->messages = allocate_in_batch(batch, batch->capacity * sizeof *old);
    if (old) memcpy(batch->messages, old, batch->count * sizeof *old);
}

static const char *copy_increment(struct nats_batch *batch, struct myco_slice headers)
{
    struct myco_slice value;
    if (!nats_find_header(headers, "Nats-Incr", &value) || !value.size) return NULL;
    size_t payload_size = sizeof COUNTER_PAYLOAD + value.size;
    char *payload = allocate_in_batch(batch, payload_size);
    snprintf(payload, payload_size, COUNTER_PAYLOAD, (int)value.size, (const char *)value.data);
    return payload;
}

void nats_batch_add(struct nats_batch *batch, const struct nats_publication *publication)
{
    struct myco_stream_publish_options *options = allocate_in_batch(batch, sizeof *options);
    const struct myco_msg *msg = publication->msg;
    *options = *publication->options;
    if (options->if_subject)
        options->if_subject = nats_batch_copy_bytes(batch, myco_str(options->if_subject)).data;
    if (batch->count == batch->capacity) grow_messages(batch);
    struct myco_relay_message *copy = &batch->messages[batch->count++];
    copy->msg.subject = nats_batch_copy_bytes(batch, msg->subject);
    copy->msg.reply = nats_batch_copy_bytes(batch, msg->reply);
    copy->msg.headers = nats_batch_copy_bytes(batch, msg->headers);
    copy->msg.data = nats_batch_copy_bytes(batch, msg->data);
    copy->msg.id = nats_batch_copy_bytes(batch, myco_str(msg->id)).data;
    copy->stored_subject = nats_batch_copy_bytes(batch, publication->stored_subject).data;
    copy->increment = copy_increment(batch, publication->headers);
    copy->options = options;
}

static void unref_batch(struct nats_batch *batch)
{
    if (--batch->refcount) return;
    struct nats_client *client = nats_find_client(batch->server, batch->client_id);
    if (client) nats_end_in_flight_operation(client, batch->allocated_bytes);
    listener_unref(batch->server->listener);
    nats_batch_free(batch);
}

static void on_republished(const struct myco_result *result, void *data)
{
    struct nats_batch *batch = data;
    if (result->status) batch->server->stats.dropped++;
    unref_batch(batch);
}

static void republish_message(struct nats_batch *batch, const struct myco_relay_message *message,
    struct myco_slice payload, uint64_t sequence)
{
    struct myco_buf headers = {0};
    nats_write_headers(&headers, &message->msg);
    struct nats_republish *republish = nats_republish_new(batch->settings,
        myco_str(message->stored_subject), myco_buf_unchecked_slice(&headers), payload);
    if (republish) {
        batch->refcount++;
        if (headers.failed || nats_republish_send(batch->server, republish, batch->stream, sequence,
                                  on_republished, batch)) {
            batch->server->stats.dropped++;
            batch->refcount--;
        }
    }
    nats_republish_free(republish);
    myco_buf_free(&headers);
}

/* Sends the success response. For a counter increment outside an atomic batch, the response
 * includes the field "val" of `total`, the counter's new JSON payload, if the client may read the
 * stream. */
static void send_batch_ack(
    const struct nats_batch *batch, uint64_t sequence, struct myco_slice total)
{
    struct nats_client *client =
        batch->reply.size ? nats_find_client(batch->server, batch->client_id) : NULL;
    struct myco_buf json = {0};
    if (!client) return;
    myco_buf_printf(&json, "{\"stream\":");
    myco_buf_json(&json, batch->stream, strlen(batch->stream));
    myco_buf_printf(&json, ",\"seq\":%" PRIu64, sequence);
    if (*batch->id) {
        myco_buf_printf(&json, ",\"count\":%zu,\"batch\":", batch->count);
        myco_buf_json(&json, batch->id, strlen(batch->id));
    } else if (total.size > 2 &&
               nats_can_access_subject(client, false, myco_str(batch->stored_name))) {
        myco_buf_printf(&json, ",%.*s", (int)total.size - 2, (const char *)total.data + 1);
    }
    myco_buf_u8(&json, '}');
    struct myco_msg msg = {.subject = batch->reply, .data = myco_buf_unchecked_slice(&json)};
    if (!json.failed) nats_reply(client, &msg, myco_bytes(NULL, 0));
    myco_buf_free(&json);
}

static struct myco_slice read_next_counter_total(struct myco_reader *totals)
{
    struct myco_slice total_text = myco_read_bytes(totals, 0);
    while (myco_read_u8(totals)) total_text.size++;
    return total_text;
}

static void report_success(struct nats_batch *batch, const struct myco_result *result)
{
    struct myco_reader totals = myco_reader(result->value.data, result->value.size);
    struct myco_slice total_text = {0}, mapping;
    bool has_republish = nats_find_header(batch->settings, "Republish", &mapping);
    for (size_t i = 0; i < batch->count; i++) {
        const struct myco_relay_message *message = &batch->messages[i];
        if (message->increment) total_text = read_next_counter_total(&totals);
        if (has_republish)
            republish_message(batch, message, message->increment ? total_text : message->msg.data,
                result->version + i);
    }
    if (batch->fast_step)
        nats_fast_complete(batch->fast_step, &(struct myco_result){.version = result->version}, 0);
    else
        send_batch_ack(batch, result->version + batch->count - 1, total_text);
}

/* Returns true if the largest message is neither the first nor the last. nats-server drops such a
 * message if it is oversized, and then reports the batch as incomplete. */
static bool is_largest_message_in_middle(const struct nats_batch *batch)
{
    const struct myco_relay_message *first = batch->messages, *last = first + batch->count - 1;
    for (const struct myco_relay_message *inner = first + 1; inner < last; inner++)
        if (inner->msg.data.size > first->msg.data.size &&
            inner->msg.data.size > last->msg.data.size)
            return true;
    return false;
}

static void report_batch_result(
    const struct nats_batch *batch, const struct myco_result *result, int api_code)
{
    struct nats_client *client = nats_find_client(batch->server, batch->client_id);
    if (result->status == MYCO_ETOOBIG && is_largest_message_in_middle(batch))
        api_code = NATS_ERR_INCOMPLETE_BATCH;
    if (result->status && !batch->reply.size) batch->server->stats.dropped += batch->count;
    if (batch->fast_step)
        nats_fast_complete(batch->fast_step, result, api_code);
    else if (client)
        nats_send_pub_ack(client, batch->reply, batch->stream, result, api_code);
}

static void on_committed(const struct myco_result *result, void *data)
{
    struct nats_batch *batch = data;
    struct myco_result duplicate = {.version = result->version, .value = myco_str("duplicate")};
    bool is_counter_broken = result->status == MYCO_EINVAL && batch->messages->increment;
    if (!result->status)
        report_success(batch, result);
    else if (result->status != MYCO_EEXISTS)
        report_batch_result(batch, result, is_counter_broken ? ERR_COUNTER_BROKEN : 0);
    else if (*batch->id)
        report_batch_result(batch, result, ERR_DUPLICATE_ID);
    else
        report_batch_result(batch, &duplicate, 0);
    unref_batch(batch);
}

struct myco_slice nats_reply_subject(const struct nats_publication *publication)
{
    struct myco_slice settings = publication->settings, value;
    bool is_ack_disabled = settings.size && nats_find_header(settings, "No-Ack", &value);
    return is_ack_disabled ? myco_str("") : publication->msg->reply;
}

void nats_batch_commit(struct nats_batch *batch, const struct nats_publication *last)
{
    const struct nats_options *server_options = &batch->server->options;
    struct myco_err err = {0};
    batch->reply = nats_batch_copy_bytes(batch, nats_reply_subject(last));
    batch->fast_step = last->fast_step;
    batch->refcount = 1;
    listener_ref(batch->server->listener);
    if (last->client)
        nats_begin_in_flight_operation(
            last->client, batch->allocated_bytes, !last->msg->reply.size);
    int rc = server_options->calls->store_batch(server_options->node, batch->stored_name,
        batch->messages, batch->count, on_committed, batch, &err);
    if (!rc) return;
    report_batch_result(batch, &(struct myco_result){.status = rc, .message = err.message}, 0);
    unref_batch(batch);
}
