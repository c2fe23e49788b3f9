/* Serves puts and gets without Lua, for buckets that are streams and for septa without a history.
 * jetstream.lua registers these buckets, and handles all other requests to a bucket. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "base/slice.h"
#include "nats/nats.h"
#include "stream/subjects.h"

#define KV_PUT_SUBJECT_PREFIX    "$KV."
#define KV_GET_SUBJECT_PREFIX    "$JS.API.DIRECT.GET.KV_"
#define EXPECTED_SEQUENCE_PREFIX "NATS/1.0\r\nNats-Expected-Last-Subject-Sequence:"

struct nats_bucket {
    struct myco_stream *stream; /* Exactly one of `stream` and `septum` is set. */
    struct myco_septum *septum;
    size_t value_max;
    char name[];
};

struct kv_request {
    struct nats_server *server;
    uint64_t client_id;
    struct myco_msg msg;           /* Points into `bytes`. */
    struct myco_slice bucket, key; /* Point into the subject. */
    char bytes[];
};

void nats_register_bucket(struct nats_server *server, const char *name, struct myco_stream *stream,
    struct myco_septum *septum, size_t value_max)
{
    myco_free(myco_map_del(&server->kv_buckets, nats_hash_slice(myco_str(name))));
    if (!stream && !septum) return;
    size_t name_size = strlen(name) + 1;
    struct nats_bucket *bucket = myco_alloc(sizeof *bucket + name_size);
    bucket->stream = stream;
    bucket->septum = septum;
    bucket->value_max = value_max;
    memcpy(bucket->name, name, name_size);
    myco_map_put(&server->kv_buckets, nats_hash_slice(myco_str(name)), bucket);
}

static bool take_token(struct myco_slice *text, struct myco_slice *token)
{
    const char *dot = memchr(text->data, '.', text->size);
    if (!dot) return false;
    *token = myco_bytes(text->data, (size_t)(dot - (const char *)text->data));
    return nats_skip_prefix(text, myco_bytes(token->data, token->size + 1));
}

/* Parses $KV.BUCKET.KEY (a put) or $JS.API.DIRECT.GET.KV_BUCKET.$KV.BUCKET.KEY (a get). */
static bool parse_kv_subject(
    struct myco_slice subject, bool *is_put, struct myco_slice *bucket, struct myco_slice *key)
{
    struct myco_slice stream = {0};
    *is_put = !nats_skip_prefix(&subject, myco_str(KV_GET_SUBJECT_PREFIX));
    if (!*is_put && !take_token(&subject, &stream)) return false;
    *key = subject;
    return !myco_subject_check_lenient(subject, false, NULL) &&
           nats_skip_prefix(key, myco_str(KV_PUT_SUBJECT_PREFIX)) && take_token(key, bucket) &&
           (*is_put || myco__bytes_equal(stream, *bucket));
}

/* Parses a put's headers. Returns false if there is any but the expected revision. */
static bool parse_put_condition(struct myco_slice headers, struct myco_put_options *options)
{
    if (!headers.size) return true;
    if (!nats_skip_prefix(&headers, myco_str(EXPECTED_SEQUENCE_PREFIX))) return false;
    nats_skip_prefix(&headers, myco_str(" "));
    if (headers.size < 4) return false;
    struct myco_slice version_text = myco_bytes(headers.data, headers.size - 4);
    if (!nats_parse_number(version_text, &options->if_version)) return false;
    options->if_absent = !options->if_version;
    return nats_skip_prefix(&headers, version_text) &&
           myco__bytes_equal(headers, myco_str("\r\n\r\n"));
}

static struct kv_request *new_kv_request(struct nats_client *client, const struct myco_msg *msg)
{
    size_t message_size = msg->subject.size + msg->reply.size + msg->headers.size + msg->data.size;
    struct kv_request *request = myco_try_alloc(sizeof *request + message_size);
    bool is_put;
    if (!request) return NULL;
    *request = (struct kv_request){.server = client->server, .client_id = client->conn.id};
    nats_copy_request(&request->msg, request->bytes, msg);
    /* The caller has parsed the original of this subject. */
    (void)parse_kv_subject(request->msg.subject, &is_put, &request->bucket, &request->key);
    listener_ref(client->server->listener);
    return request;
}

/* Frees the request. Unless `is_handled`, first forwards it, still unexecuted, to jetstream.lua. */
static void finish_request(struct kv_request *request, bool is_handled)
{
    struct nats_client *client = nats_find_client(request->server, request->client_id);
    if (client && is_handled)
        nats_end_in_flight_operation(client, request->msg.headers.size + request->msg.data.size);
    else if (client)
        nats_forward_to_lua(client, &request->msg);
    listener_unref(request->server->listener);
    myco_free(request);
}

/* Acknowledges a put. If the septum was deleted, Lua retries the put in case it was recreated. */
static void on_put(const struct myco_result *result, void *data)
{
    struct kv_request *request = data;
    struct nats_client *client = nats_find_client(request->server, request->client_id);
    char stream[NATS_NAME_MAX + 3];
    bool is_closed = result->status == MYCO_ECLOSED;
    snprintf(stream, sizeof stream, "KV_%.*s", (int)request->bucket.size,
        (const char *)request->bucket.data);
    if (result->status && !is_closed && !request->msg.reply.size) request->server->stats.dropped++;
    if (client && !is_closed) nats_send_pub_ack(client, request->msg.reply, stream, result, 0);
    finish_request(request, !is_closed);
}

static void write_value_headers(
    struct myco_buf *out, const struct kv_request *request, const struct myco_stream_record *value)
{
    int bucket_size = (int)request->bucket.size;
    const char *bucket = request->bucket.data;
    nats_write_headers(out, &value->msg);
    if (out->size >= 2)
        out->size -= 2; /* Removes the final empty line. */
    else
        myco_buf_printf(out, "NATS/1.0\r\n");
    myco_buf_printf(out,
        "Nats-Stream: KV_%.*s\r\nNats-Subject: $KV.%.*s.%.*s\r\nNats-Sequence: %llu\r\n",
        bucket_size, bucket, bucket_size, bucket, (int)request->key.size,
        (const char *)request->key.data, (unsigned long long)value->position.offset);
    nats_end_headers(out, value->time_ms);
}

static void on_latest_value_selected(const struct myco_stream_page *page, void *data)
{
    struct kv_request *request = data;
    struct nats_client *client = nats_find_client(request->server, request->client_id);
    struct myco_buf *headers = &request->server->wire_headers;
    struct myco_msg msg = {.subject = request->msg.reply};
    if (client && !page->status) {
        myco_buf_clear(headers);
        if (page->count) {
            msg.data = page->items->msg.data;
            write_value_headers(headers, request, page->items);
        } else {
            myco_buf_printf(headers, "NATS/1.0 404 Message Not Found\r\n\r\n");
        }
        if (!headers->failed) nats_reply(client, &msg, myco_buf_as_slice(headers));
    }
    finish_request(request, !page->status);
}

/* Replies to a get. Septa store no write times, so it uses UNKNOWN_TIME_MS of wire.lua (1). */
static void on_septum_get(const struct myco_result *result, void *data)
{
    struct myco_stream_record value = {
        .position.offset = result->version, .msg.data = result->value, .time_ms = 1};
    struct myco_stream_page page = {.status = result->status == MYCO_ENOTFOUND ? 0 : result->status,
        .items = &value,
        .count = !result->status};
    on_latest_value_selected(&page, data);
}

static int start_get(const struct nats_bucket *bucket, struct kv_request *request)
{
    const struct myco_module_calls *calls = request->server->options.calls;
    char subject[MYCO_LONG_SUBJECT_SIZE_MAX + 1];
    struct myco_stream_query latest_query = {
        .size = sizeof latest_query, .filter = subject, .count = 1, .reverse = true};
    if (bucket->septum) return calls->get(bucket->septum, request->key, 0, on_septum_get, request);
    snprintf(subject, sizeof subject, KV_PUT_SUBJECT_PREFIX "%s.%.*s", bucket->name,
        (int)request->key.size, (const char *)request->key.data);
    return calls->select(bucket->stream, &latest_query, on_latest_value_selected, request);
}

bool nats_try_kv_request(struct nats_client *client, const struct myco_msg *msg)
{
    const struct myco_module_calls *calls = client->server->options.calls;
    struct myco_put_options options = {0};
    struct myco_slice name, key;
    bool is_put;
    if (client->has_queued_requests || !parse_kv_subject(msg->subject, &is_put, &name, &key))
        return false;
    if (!is_put && nats_requires_newer_api(msg->headers)) return false;
    if (!nats_can_access_bucket(client, is_put, name)) return false;
    const struct nats_bucket *bucket =
        myco_map_get(&client->server->kv_buckets, nats_hash_slice(name));
    if (!bucket || !myco__bytes_equal(myco_str(bucket->name), name)) return false;
    if (is_put && bucket->stream && nats_kv_put(client->server, client, name, msg)) {
        nats_end_in_flight_operation(client, msg->headers.size + msg->data.size);
        return true;
    }
    if (is_put && (!bucket->septum || msg->data.size > bucket->value_max ||
                      !parse_put_condition(msg->headers, &options)))
        return false;
    struct kv_request *request = new_kv_request(client, msg);
    if (!request) return false;
    int rc = is_put ? calls->put(bucket->septum, key, msg->data, &options, on_put, request)
                    : start_get(bucket, request);
    if (rc) finish_request(request, false);
    return true;
}
