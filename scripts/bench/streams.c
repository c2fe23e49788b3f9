/* Messages that last, ours or JetStream's, by the same measure: published one after the other, each
 * acknowledged before the next; and with 1,024 under way.
 *
 *     streams myco JOIN ONE MANY SIZE       a node of the cluster that JOIN leads to
 *     streams nats PORT ONE MANY SIZE       a client of nats-server there
 *
 * Three copies each. Prints the median and the 99th percentile of a waiting publish in
 * microseconds, and the messages a second of the others. */
#include "bench.h"

#include <pthread.h>
#include <stdbool.h>
#include <string.h>
#include <unistd.h>

#include <mycorrizal.h>
#include <nats/nats.h>

#define WINDOW  1024
#define SUBJECT "bench.kept"
#define WAIT_MS 60000
#define WARM_UP 200

static unsigned one, many;
static struct myco_slice data;

static void report(double *waits_us, double seconds)
{
    qsort(waits_us, one, sizeof *waits_us, by_value);
    printf("%.0f %.0f %.0f\n", waits_us[one / 2], waits_us[one - 1 - one / 100], many / seconds);
}

static void quit(const char *what, const char *why)
{
    fprintf(stderr, "streams: %s: %s\n", what, why);
    exit(1);
}

/* ── ours ── */

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static unsigned answered, failed;

static void on_published(const struct myco_result *result, void *unused)
{
    (void)unused;
    pthread_mutex_lock(&mutex);
    answered++;
    failed += result->status != 0;
    pthread_cond_signal(&changed);
    pthread_mutex_unlock(&mutex);
}

static void wait_for(unsigned count)
{
    pthread_mutex_lock(&mutex);
    while (answered < count) pthread_cond_wait(&changed, &mutex);
    pthread_mutex_unlock(&mutex);
}

static void run_myco(const char *join, const char *folder)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    struct myco_stream *stream;
    struct myco_err err;
    options.name = "bench";
    options.cluster = "bench";
    options.join = join;
    options.data = folder;
    options.no_lua = 1;
    if (myco_open(&node, &options, &err) || myco_wait_ready(node, 30000, &err) ||
        myco_stream(node, "bench", "replicas=2", &stream, &err))
        quit("start", err.message);
    double *waits_us = calloc(one, sizeof *waits_us);
    for (unsigned i = 0; i < WARM_UP + one; i++) {
        uint64_t begun = now_ns();
        if (myco_stream_publish(stream, SUBJECT, data, NULL, NULL, &err))
            quit("publish", err.message);
        if (i >= WARM_UP) waits_us[i - WARM_UP] = (double)(now_ns() - begun) / 1e3;
    }
    uint64_t begun = now_ns();
    for (unsigned i = 0; i < many; i++) {
        if (i >= WINDOW) wait_for(i - WINDOW + 1);
        if (myco_stream_publish_async(stream, SUBJECT, data, NULL, on_published, NULL))
            quit("publish", "refused");
    }
    wait_for(many);
    double seconds = (double)(now_ns() - begun) / 1e9;
    if (failed) quit("publish", "some failed");
    report(waits_us, seconds);
    free(waits_us);
    myco_close(node);
}

/* ── JetStream ── */

static void check(natsStatus status, const char *what)
{
    if (status != NATS_OK) quit(what, natsStatus_GetText(status));
}

static void run_nats(const char *port)
{
    natsConnection *connection;
    jsCtx *js;
    jsOptions options;
    jsStreamConfig config;
    char url[64];
    const char *subjects[] = {SUBJECT};
    snprintf(url, sizeof url, "nats://127.0.0.1:%s", port);
    natsStatus connected = natsConnection_ConnectTo(&connection, url);
    for (int i = 0; connected != NATS_OK && i < 300; i++) { /* it was just started */
        usleep(100000);
        connected = natsConnection_ConnectTo(&connection, url);
    }
    check(connected, "connect");
    jsOptions_Init(&options);
    options.PublishAsync.MaxPending = WINDOW;
    options.PublishAsync.StallWait = WAIT_MS; /* 200 ms by default: less than a slow disk takes */
    options.Wait = WAIT_MS;
    check(natsConnection_JetStream(&js, connection, &options), "JetStream");
    jsStreamConfig_Init(&config);
    config.Name = "bench";
    config.Subjects = subjects;
    config.SubjectsLen = 1;
    config.Storage = js_FileStorage;
    config.Replicas = 3;
    natsStatus made = NATS_ERR;
    options.Wait = 2000; /* The servers ignore the request until they have elected a leader. */
    for (int i = 0; made != NATS_OK && i < 100; i++) {
        made = js_AddStream(NULL, js, &config, &options, NULL);
        if (made != NATS_OK) usleep(100000);
    }
    check(made, "make a stream");
    double *waits_us = calloc(one, sizeof *waits_us);
    for (unsigned i = 0; i < WARM_UP + one; i++) {
        uint64_t begun = now_ns();
        check(js_Publish(NULL, js, SUBJECT, data.data, (int)data.size, NULL, NULL), "publish");
        if (i >= WARM_UP) waits_us[i - WARM_UP] = (double)(now_ns() - begun) / 1e3;
    }
    uint64_t begun = now_ns();
    for (unsigned i = 0; i < many; i++)
        check(js_PublishAsync(js, SUBJECT, data.data, (int)data.size, NULL), "publish");
    check(js_PublishAsyncComplete(js, NULL), "wait for the last");
    report(waits_us, (double)(now_ns() - begun) / 1e9);
    free(waits_us);
    jsCtx_Destroy(js);
    natsConnection_Destroy(connection);
}

int main(int argc, char **argv)
{
    if (argc != 7) quit("usage", "streams myco|nats WHERE ONE MANY SIZE FOLDER");
    one = (unsigned)atoi(argv[3]);
    many = (unsigned)atoi(argv[4]);
    size_t size = (size_t)atoi(argv[5]);
    data = myco_bytes(calloc(1, size), size);
    if (strcmp(argv[1], "myco") == 0)
        run_myco(argv[2], argv[6]);
    else
        run_nats(argv[2]);
    free((void *)data.data);
    return 0;
}
