/* Catches: a libs3 driver that behaves differently from the other object store drivers, loses a
 * callback when it is closed, or stalls because a socket is not polled. Needs an S3 server, like
 * test_s3_server.c. */
#include <stdlib.h>
#include <string.h>

#include "object_conformance.h"
#include "object_world.h"
#include "s3-libs3/private.h"
#include "s3/credentials.h"

static bool wait_for(bool *done, void *data)
{
    return object_world_wait(data, done);
}

static void on_closed(void *data)
{
    *(bool *)data = true;
}

/* This driver implements put-if-absent as a check followed by a put, which is correct only without
 * concurrent writers. */
static void one_writer(struct conformance *run)
{
    struct conformance_answer answer = {0};
    is_int(conformance_put(run, &answer, "once", myco_str("a"), MYCO_OBJECT_IF_ABSENT), 0,
        "put-if-absent creates a missing object");
    is_int(conformance_put(run, &answer, "once", myco_str("b"), MYCO_OBJECT_IF_ABSENT),
        MYCO_EEXISTS, "put-if-absent of an existing object fails with EEXISTS");
    ok(conformance_get(run, &answer, "once", 0, 0) == 0 && conformance_holds(&answer, "a"),
        "a failed put-if-absent leaves the object unchanged");
    conformance_del(run, &answer, "once");
    conformance_reset(&answer);
}

/* Puts more objects than fit in one page of a listing, 50 at a time, and lists them. */
static void many(struct conformance *run)
{
    enum { COUNT = 1050 };
    static struct conformance_answer answers[COUNT];
    struct conformance_answer answer = {0};
    unsigned put = 0;
    for (int i = 0; i < COUNT; i++) {
        char key[32];
        snprintf(key, sizeof key, "many/%05d", i);
        run->store->ops->put(run->store, key, myco_str("x"), 0, conformance_on_done, &answers[i]);
        if (i % 50 == 49 || i == COUNT - 1)
            for (int j = i - i % 50; j <= i; j++) run->wait(&answers[j].done, run->data);
    }
    for (int i = 0; i < COUNT; i++) put += answers[i].status == 0;
    is_int(put, COUNT, "%d puts succeed in concurrent batches of 50", COUNT);
    is_int(conformance_list(run, &answer, "many/"), 0, "a listing of more than one page succeeds");
    ok(answer.count == COUNT && answer.sorted, "the listing is complete and sorted");
}

struct proxy {
    uv_tcp_t listener, clients[32];
    unsigned client_count;
    const char *object;        /* the content that is served, or NULL for none */
    const char *const *script; /* If not NULL, the next responses. The last one repeats. */
};

static void allocate(uv_handle_t *handle, size_t size, uv_buf_t *buffer)
{
    static char bytes[4096];
    (void)handle, (void)size;
    *buffer = uv_buf_init(bytes, sizeof(bytes) - 1);
}

/* Accepts the headers of a PUT and then rejects its body, as a proxy does whose store is down. */
static void on_proxy_read(uv_stream_t *client, ssize_t size, const uv_buf_t *buffer)
{
    static char proceed[] = "HTTP/1.1 100 Continue\r\n\r\n";
    static char missing[] = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n";
    static char failed[] = "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n";
    struct proxy *proxy = client->data;
    const char *object = proxy->object;
    if (size <= 0) return;
    char found[256], method = buffer->base[0];
    char *text = method == 'P' ? proceed : method == 'H' ? missing : failed;
    if (object != NULL && (method == 'H' || method == 'G')) {
        snprintf(found, sizeof(found), "HTTP/1.1 200 OK\r\nContent-Length: %zu\r\n\r\n%s",
            strlen(object), method == 'G' ? object : "");
        text = found;
    }
    if (proxy->script != NULL) {
        const char *body = strchr(*proxy->script, '|');
        snprintf(found, sizeof(found), "HTTP/1.1 %.*s\r\nContent-Length: %zu\r\n\r\n%s",
            (int)(body - *proxy->script), *proxy->script, strlen(body + 1), body + 1);
        proxy->script += proxy->script[1] != NULL;
        text = found;
    }
    uv_buf_t response = uv_buf_init(text, (unsigned)strlen(text));
    uv_try_write(client, &response, 1);
}

static void on_proxy_connection(uv_stream_t *listener, int status)
{
    struct proxy *proxy = listener->data;
    if (status != 0 || proxy->client_count == 32) return;
    uv_tcp_t *client = &proxy->clients[proxy->client_count++];
    uv_tcp_init(listener->loop, client);
    client->data = proxy;
    uv_accept(listener, (uv_stream_t *)client);
    uv_read_start((uv_stream_t *)client, allocate, on_proxy_read);
}

#define SCRIPT(...) ((const char *const[]){__VA_ARGS__, NULL})
#define LISTING                                                                                    \
    "200 OK|<ListBucketResult><Contents><Key>k</Key><Size>4</Size></Contents></ListBucketResult>"

/* Each response is a status line and any headers, a vertical bar, and the body. */
static void misleading(struct conformance *run, struct proxy *proxy)
{
    struct conformance_answer answer = {0};
    proxy->script = SCRIPT("200 OK\r\nContent-Type: text/html|<html>down</html>", LISTING);
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a web page is not the object");
    proxy->script = SCRIPT("200 OK|", LISTING);
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "an empty response is not the object");
    proxy->script = SCRIPT("200 OK\r\nContent-Type: text/plain|abcd", LISTING);
    ok(conformance_get(run, &answer, "k", 0, 0) == 0 && conformance_holds(&answer, "abcd"),
        "the listed size confirms a response without an ETag");
    proxy->script = SCRIPT("200 OK\r\nETag: \"1\"|abcd", LISTING);
    ok(conformance_get(run, &answer, "k", 1, 2) == 0 && conformance_holds(&answer, "bc"),
        "a range is taken from the whole object if the store ignores it");
    proxy->script = SCRIPT("404 Not Found|", LISTING);
    is_int(conformance_del(run, &answer, "k"), MYCO_EUNAVAILABLE,
        "a bare 404 does not confirm a delete if the object is listed");
    proxy->script = SCRIPT("200 OK\r\nContent-Type: text/html|<html>down</html>");
    is_int(conformance_list(run, &answer, ""), MYCO_EUNAVAILABLE,
        "a web page is not an empty listing");
    is_int(conformance_del(run, &answer, "k"), MYCO_EUNAVAILABLE,
        "a web page does not confirm a delete");
    proxy->script = SCRIPT("204 No Content\r\nContent-Type: text/html|");
    is_int(
        conformance_del(run, &answer, "k"), 0, "an empty response of any type confirms a delete");
    proxy->script = NULL;
    conformance_reset(&answer);
}

static void behind_proxy(struct object_world *world)
{
    static struct proxy proxy;
    struct libs3_loop *loop;
    bool closed = false;
    struct sockaddr_in address;
    struct myco_s3_url url;
    struct myco_s3_credentials credentials;
    struct myco_err err;
    struct conformance_answer answer = {0};
    char text[128];
    uv_ip4_addr("127.0.0.1", 0, &address);
    uv_tcp_init(&world->loop, &proxy.listener);
    proxy.listener.data = &proxy;
    uv_tcp_bind(&proxy.listener, (struct sockaddr *)&address, 0);
    uv_listen((uv_stream_t *)&proxy.listener, 4, on_proxy_connection);
    uv_tcp_getsockname(&proxy.listener, (struct sockaddr *)&address, &(int){sizeof(address)});
    snprintf(text, sizeof text,
        "s3://bucket?endpoint=http://127.0.0.1:%d&path_style=yes&signature=v2",
        ntohs(address.sin_port));
    if (myco_s3_url_parse(text, &url, &err) ||
        myco_aws_chain_get(&(struct myco_aws_chain){0}, &credentials, &err) ||
        libs3_loop_open(&world->loop, &loop, &err))
        bail_out("%s", err.message);
    struct conformance run = {
        libs3_store_new(world->env, loop, &url, "us-east-1", &credentials), wait_for, world};
    is_int(conformance_put(&run, &answer, "k", myco_str("v"), 0), MYCO_EUNAVAILABLE,
        "a put fails if a proxy rejects it after 100 Continue");
    static const char *const objects[] = {"", "v", "vx", "vvv", "vv"};
    for (size_t i = 0; i < 5; i++) {
        proxy.object = objects[i];
        is_int(conformance_put(&run, &answer, "k", myco_str("vv"), 0),
            i == 4 ? 0 : MYCO_EUNAVAILABLE, "without metadata, only equal content confirms a put");
    }
    misleading(&run, &proxy);
    conformance_reset(&answer);
    run.store->ops->close(run.store);
    myco_s3_url_release(&url);
    uv_close((uv_handle_t *)&proxy.listener, NULL);
    for (unsigned i = 0; i < proxy.client_count; i++)
        uv_close((uv_handle_t *)&proxy.clients[i], NULL);
    libs3_loop_close(loop, on_closed, &closed);
    object_world_wait(world, &closed);
}

int main(void)
{
    const char *endpoint = getenv("S3_ENDPOINT"), *bucket = getenv("S3_BUCKET");
    if (endpoint == NULL || bucket == NULL) {
        skip("no S3 server: scripts/s3-server run COMMAND starts one");
        return plan_done();
    }
    struct object_world world;
    struct libs3_loop *loop;
    struct myco_s3_url url;
    struct myco_s3_credentials credentials;
    struct myco_err err;
    char text[512];
    bool closed = false;
    snprintf(text, sizeof text, "s3://%s/libs3/deep?endpoint=%s&path_style=yes&signature=v2",
        bucket, endpoint);
    object_world_uv(&world);
    if (myco_s3_url_parse(text, &url, &err) ||
        myco_aws_chain_get(&(struct myco_aws_chain){0}, &credentials, &err) ||
        libs3_loop_open(&world.loop, &loop, &err))
        bail_out("%s", err.message);
    struct conformance run = {
        libs3_store_new(world.env, loop, &url, "us-east-1", &credentials), wait_for, &world};
    conformance_run(&run);
    one_writer(&run);
    many(&run);
    behind_proxy(&world);
    struct conformance_answer answers[3] = {{0}};
    run.store->ops->put(run.store, "k", myco_str("v"), 0, conformance_on_done, &answers[0]);
    run.store->ops->list(run.store, "", conformance_on_list, &answers[1]);
    for (int i = 0; i < 3; i++) uv_run(&world.loop, UV_RUN_NOWAIT);
    run.store->ops->get(run.store, "k", 0, 0, conformance_on_get, &answers[2]);
    run.store->ops->close(run.store);
    for (int i = 0; i < 3; i++)
        ok(answers[i].calls == 1 && answers[i].status == MYCO_ECANCELED, "close cancels call %d",
            i);
    libs3_loop_close(loop, on_closed, &closed);
    ok(object_world_wait(&world, &closed), "the libs3 event loop closes");
    myco_s3_url_release(&url);
    object_world_close(&world);
    return plan_done();
}
