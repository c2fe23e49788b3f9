/* Puts and gets of buckets that have no history: from the client to the septum, and back. catalog.lua says which these
 * are. Whatever else is asked of a bucket, and whatever is refused, jetstream.lua answers. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "nats/nats.h"
#include "stream/subjects.h"

#define PUT      "$KV."
#define GET      "$JS.API.DIRECT.GET.KV_"
#define EXPECTED "NATS/1.0\r\nNats-Expected-Last-Subject-Sequence:"

struct nats_bucket {
    struct myco_septum *septum;
    size_t value_max;
    char name[];
};

/* A request that the septum has. */
struct asked {
    struct nats_server *server;
    uint64_t client;
    struct myco_msg msg;           /* as it came, in `bytes` */
    struct myco_slice bucket, key; /* in its subject */
    char bytes[];
};

/* ── Buckets ── */

static uint64_t key_of(struct myco_slice name)
{
    return myco_hash(name.data, name.size);
}

void nats_note_bucket(
    struct nats_server *server, const char *name, struct myco_septum *septum, size_t value_max)
{
    myco_free(myco_map_del(&server->buckets, key_of(myco_str(name))));
    if (!septum) return;
    size_t size = strlen(name) + 1;
    struct nats_bucket *bucket = myco_alloc(sizeof *bucket + size);
    bucket->septum = septum;
    bucket->value_max = value_max;
    memcpy(bucket->name, name, size);
    myco_map_put(&server->buckets, key_of(myco_str(name)), bucket);
}

void nats_forget_buckets(struct nats_server *server)
{
    MYCO_MAP_EACH (struct nats_bucket, bucket, &server->buckets) myco_free(bucket);
    myco_map_free(&server->buckets);
}

/* ── What is asked ── */

/* Takes these bytes from its beginning; false: it begins otherwise. */
static bool skip(struct myco_slice *text, struct myco_slice word)
{
    if (text->size < word.size || memcmp(text->data, word.data, word.size) != 0) return false;
    *text = myco_bytes((const char *)text->data + word.size, text->size - word.size);
    return true;
}

static bool is_same(struct myco_slice text, struct myco_slice other)
{
    return skip(&text, other) && !text.size;
}

static bool take_word(struct myco_slice *text, struct myco_slice *word)
{
    const char *dot = memchr(text->data, '.', text->size);
    if (!dot) return false;
    *word = myco_bytes(text->data, (size_t)(dot - (const char *)text->data));
    return skip(text, myco_bytes(word->data, word->size + 1));
}

/* $KV.BUCKET.KEY, or $JS.API.DIRECT.GET.KV_BUCKET.$KV.BUCKET.KEY */
static bool read_subject(
    struct myco_slice subject, bool *is_put, struct myco_slice *bucket, struct myco_slice *key)
{
    struct myco_slice stream = {0};
    *is_put = !skip(&subject, myco_str(GET));
    if (!*is_put && !take_word(&subject, &stream)) return false;
    *key = subject;
    return !myco_subject_check(subject, false, NULL) && skip(key, myco_str(PUT)) &&
           take_word(key, bucket) && (*is_put || is_same(stream, *bucket));
}

/* None, or the revision that is expected and nothing else. */
static bool read_condition(struct myco_slice headers, struct myco_put_options *options)
{
    if (!headers.size) return true;
    if (!skip(&headers, myco_str(EXPECTED))) return false;
    skip(&headers, myco_str(" "));
    if (headers.size < 4) return false;
    struct myco_slice number = myco_bytes(headers.data, headers.size - 4);
    if (!nats_read_number(number, &options->if_version)) return false;
    options->if_absent = !options->if_version;
    return skip(&headers, number) && is_same(headers, myco_str("\r\n\r\n"));
}

static struct myco_slice copy(char **to, struct myco_slice from)
{
    struct myco_slice kept = myco_bytes(*to, from.size);
    if (from.size) memcpy(*to, from.data, from.size);
    *to += from.size;
    return kept;
}

static struct asked *ask(struct nats_client *client, const struct myco_msg *msg)
{
    size_t size = msg->subject.size + msg->reply.size + msg->headers.size + msg->data.size;
    struct asked *asked = myco_try_alloc(sizeof *asked + size);
    bool is_put;
    if (!asked) return NULL;
    char *to = asked->bytes;
    *asked = (struct asked){.server = client->server, .client = client->door.id};
    asked->msg.subject = copy(&to, msg->subject);
    asked->msg.reply = copy(&to, msg->reply);
    asked->msg.headers = copy(&to, msg->headers);
    asked->msg.data = copy(&to, msg->data);
    read_subject(asked->msg.subject, &is_put, &asked->bucket, &asked->key);
    door_keep(client->server->door);
    return asked;
}

/* ── Answers ── */

static struct nats_client *client_of(const struct asked *asked)
{
    return (struct nats_client *)door_find(asked->server->door, asked->client);
}

/* is_answered false: nothing happened, and jetstream.lua takes it up. */
static void end(struct asked *asked, bool is_answered)
{
    struct nats_client *client = client_of(asked);
    if (client && is_answered)
        nats_done(client, asked->msg.headers.size + asked->msg.data.size);
    else if (client)
        nats_request(client, &asked->msg);
    door_drop(asked->server->door);
    myco_free(asked);
}

/* A septum that is closed was deleted, and there may be another of its name. */
static void on_put(const struct myco_result *result, void *data)
{
    struct asked *asked = data;
    struct nats_client *client = client_of(asked);
    char stream[NATS_NAME_MAX + 3];
    bool is_closed = result->status == MYCO_ECLOSED;
    snprintf(stream, sizeof stream, "KV_%.*s", (int)asked->bucket.size,
        (const char *)asked->bucket.data);
    if (result->status && !is_closed && !asked->msg.reply.size) asked->server->counts.dropped++;
    if (client && !is_closed) nats_acknowledge(client, asked->msg.reply, stream, result);
    end(asked, !is_closed);
}

static void tell_value(
    struct nats_subscription *inbox, const struct asked *asked, const struct myco_result *result)
{
    struct myco_buf *headers = &asked->server->block;
    struct myco_msg msg = {.subject = asked->msg.reply};
    int size = (int)asked->bucket.size;
    const char *bucket = asked->bucket.data;
    myco_buf_clear(headers);
    if (result->status) {
        myco_buf_printf(headers, "NATS/1.0 404 Message Not Found\r\n\r\n");
    } else {
        msg.data = result->value;
        myco_buf_printf(headers,
            "NATS/1.0\r\nNats-Stream: KV_%.*s\r\nNats-Subject: $KV.%.*s.%.*s\r\n"
            "Nats-Sequence: %llu\r\nNats-Time-Stamp: 1970-01-01T00:00:00.001Z\r\n\r\n",
            size, bucket, size, bucket, (int)asked->key.size, (const char *)asked->key.data,
            (unsigned long long)result->version); /* the time is not known: as wire.lua says it */
    }
    if (!headers->failed) nats_deliver(inbox, &msg, myco_buf_as_slice(headers));
}

static void on_got(const struct myco_result *result, void *data)
{
    struct asked *asked = data;
    struct nats_client *client = client_of(asked);
    struct nats_subscription *inbox = client ? nats_listener(client, asked->msg.reply) : NULL;
    bool is_known = !result->status || result->status == MYCO_ENOTFOUND;
    if (inbox && is_known) tell_value(inbox, asked, result);
    end(asked, is_known);
}

/* ── Taking ── */

bool nats_take_key(struct nats_client *client, const struct myco_msg *msg)
{
    const struct myco_nats_calls *calls = client->server->options.calls;
    struct myco_put_options options = {0};
    struct myco_slice name, key;
    bool is_put;
    if (client->is_in_line || !read_subject(msg->subject, &is_put, &name, &key)) return false;
    if (!nats_may_bucket(client, is_put, name)) return false;
    const struct nats_bucket *bucket = myco_map_get(&client->server->buckets, key_of(name));
    if (!bucket || !is_same(myco_str(bucket->name), name)) return false;
    if (is_put && (msg->data.size > bucket->value_max || !read_condition(msg->headers, &options)))
        return false;
    struct asked *asked = ask(client, msg);
    if (!asked) return false;
    int rc = is_put ? calls->put(bucket->septum, key, msg->data, &options, on_put, asked)
                    : calls->get(bucket->septum, key, 0, on_got, asked);
    if (rc) end(asked, false);
    return true;
}
