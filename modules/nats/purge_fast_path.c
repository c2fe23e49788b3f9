/* Serves JetStream purges by subject filter in C, because NATS object stores send one for each
 * replaced or deleted object. catalog.lua registers the streams that allow purges, each with the
 * version of its metadata entry. If that entry has changed or is not local, jetstream.lua
 * responds. */
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "nats/batch.h"
#include "nats/flat_json.h"
#include "stream/subjects.h"

#define PURGE_PREFIX  "$JS.API.STREAM.PURGE."
#define RESPONSE_TYPE "io.nats.jetstream.api.v1.stream_purge_response"

struct purge_request {
    struct nats_server *server;
    uint64_t client_id;
    struct myco_msg msg; /* Points into `bytes`. */
    char bytes[];
};

void nats_register_purgeable_stream(
    struct nats_server *server, const char *name, const struct nats_purgeable_stream *stream)
{
    uint64_t hash = myco_hash(name, strlen(name));
    myco_free(myco_map_del(&server->purgeable_streams, hash));
    if (!stream) return;
    struct nats_purgeable_stream *stream_copy = myco_memdup(stream, sizeof *stream);
    myco_text_copy(stream_copy->name, sizeof stream_copy->name, name);
    myco_map_put(&server->purgeable_streams, hash, stream_copy);
}

static struct myco_stream *find_stream(const struct nats_server *server, struct myco_slice subject)
{
    struct myco_slice name = subject;
    if (!nats_skip_prefix(&name, myco_str(PURGE_PREFIX)) || !name.size) return NULL;
    const struct nats_purgeable_stream *found =
        myco_map_get(&server->purgeable_streams, nats_hash_slice(name));
    if (!found || !myco__bytes_equal(name, myco_str(found->name))) return NULL;
    struct myco_value metadata = {0};
    int rc =
        server->options.calls->try_get(found->metadata, myco_str(found->metadata_key), &metadata);
    bool is_current = (!rc || rc == MYCO_ENOTFOUND) && metadata.version == found->metadata_version;
    server->options.calls->value_release(&metadata);
    return is_current ? found->stream : NULL;
}

static void send_purge_response(
    struct nats_client *client, struct myco_slice subject, const struct myco_result *result)
{
    struct myco_buf json = {0};
    myco_buf_u8(&json, '{');
    if (result->status)
        nats_write_error(&json, result, 0);
    else
        myco_buf_printf(
            &json, "\"purged\":%llu,\"success\":true", (unsigned long long)result->count);
    myco_buf_printf(&json, ",\"type\":\"" RESPONSE_TYPE "\"}");
    struct myco_msg msg = {.subject = subject, .data = myco_buf_unchecked_slice(&json)};
    if (!json.failed) nats_reply(client, &msg, myco_bytes(NULL, 0));
    myco_buf_free(&json);
}

/* If the stream was deleted (ECLOSED), Lua retries the purge, as a new stream may have its name. */
static void on_purged(const struct myco_result *result, void *data)
{
    struct purge_request *purge = data;
    struct nats_server *server = purge->server;
    struct nats_client *client = nats_find_client(server, purge->client_id);
    if (client && result->status == MYCO_ECLOSED) {
        nats_forward_to_lua(client, &purge->msg);
    } else if (client) {
        server->stats.purges++;
        server->stats.failed_purges += result->status != 0;
        send_purge_response(client, purge->msg.reply, result);
        nats_end_in_flight_operation(client, purge->msg.data.size);
    }
    listener_unref(server->listener);
    myco_free(purge);
}

static struct purge_request *copy_request(struct nats_client *client, const struct myco_msg *msg)
{
    struct purge_request *purge =
        myco_try_alloc(sizeof *purge + msg->subject.size + msg->reply.size + msg->data.size);
    if (!purge) return NULL;
    *purge = (struct purge_request){.server = client->server, .client_id = client->conn.id};
    nats_copy_request(&purge->msg, purge->bytes, msg);
    return purge;
}

bool nats_try_purge_request(struct nats_client *client, const struct myco_msg *msg)
{
    char filter[MYCO_LONG_SUBJECT_SIZE_MAX + 1];
    const struct nats_json_field fields[] = {
        {"filter", .text = filter, .text_capacity = sizeof filter}, {0}};
    struct myco_stream_query query = {.size = sizeof query, .filter = filter};
    if (client->has_queued_requests || !client->is_unrestricted || msg->headers.size) return false;
    struct myco_stream *stream = find_stream(client->server, msg->subject);
    filter[0] = 0;
    if (!stream || nats_read_flat_json(msg->data, fields, NULL)) return false;
    /* A purge of all messages is left to stream.lua, which can drop whole segment files. */
    if (strcmp(filter, ">") == 0 || myco_subject_check_lenient(myco_str(filter), true, NULL))
        return false;
    struct purge_request *purge = copy_request(client, msg);
    if (!purge) return false;
    if (client->server->options.calls->purge(stream, &query, on_purged, purge)) {
        myco_free(purge);
        return false;
    }
    listener_ref(client->server->listener);
    return true;
}
