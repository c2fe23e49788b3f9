/* Messages between processes, ours or NATS', by the same measure.
 *
 *     bench_events myco|nats SUBSCRIBERS SIZE COUNT [PORT]      a publisher, so many subscribers
 *     bench_events myco|nats request SIZE COUNT [PORT]          one asks, another answers
 *
 * Each role is a process of its own, forked before anything is opened; PORT is nats-server's. The
 * clock runs from the first publish until the last subscriber has the last message. Prints
 * messages published a second, and the CPU time that all our processes used for one; of requests
 * the median of the time to an answer in microseconds, and the CPU time. */
#include "bench.h"

#include <errno.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <mycorrizal.h>
#ifdef HAVE_NATS
#include <nats/nats.h>
#endif

#define SUBJECT  "bench.events"
#define SUBS_MAX 16
#define WARM_UP  1000
#define WAIT_S   120

static const char *folder;
static unsigned port, size, count;

struct report {
    double at_ns;  /* when it had all; of the publisher: when it began */
    double cpu_ns; /* used between the start and that */
    double p50_us;
};

static double process_ns(void)
{
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return (double)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1e9 +
           (double)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) * 1e3;
}

/* ── What a subscriber counts ───────────────────────────────────────────────────────────────── */

static struct {
    unsigned heard;
    double cpu_began;
    struct report report;
    pthread_mutex_t mutex;
    pthread_cond_t done;
    bool over;
} ear = {.mutex = PTHREAD_MUTEX_INITIALIZER, .done = PTHREAD_COND_INITIALIZER};

static void hear(void)
{
    if (++ear.heard == 1) ear.cpu_began = process_ns();
    if (ear.heard != count) return;
    ear.report.at_ns = (double)now_ns();
    ear.report.cpu_ns = process_ns() - ear.cpu_began;
    pthread_mutex_lock(&ear.mutex);
    ear.over = true;
    pthread_cond_signal(&ear.done);
    pthread_mutex_unlock(&ear.mutex);
}

/* What a broken connection lost never comes. */
static void wait_all(void)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += WAIT_S;
    pthread_mutex_lock(&ear.mutex);
    while (!ear.over)
        if (pthread_cond_timedwait(&ear.done, &ear.mutex, &until)) fail("messages were lost");
    pthread_mutex_unlock(&ear.mutex);
}

/* ── Ours ───────────────────────────────────────────────────────────────────────────────────── */

static struct myco *our_open(unsigned at, unsigned nodes, unsigned base)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    struct myco_err err;
    char name[32], data[512], listen[64], join[SUBS_MAX * 32] = "";
    snprintf(name, sizeof name, "n%u", at);
    snprintf(data, sizeof data, "%s/%s", folder, name);
    snprintf(listen, sizeof listen, "127.0.0.1:%u", base + at);
    for (unsigned i = 0; i < nodes; i++)
        snprintf(join + strlen(join), sizeof join - strlen(join), "%s127.0.0.1:%u", i ? "," : "",
            base + i);
    options.name = name;
    options.data = data;
    options.listen = listen;
    options.join = join;
    options.expect = nodes;
    options.no_lua = 1;
    options.log_level = 5;
    if (myco_open(&node, &options, &err) || myco_wait_ready(node, 30000, &err)) fail(err.message);
    return node;
}

static void on_msg(const struct myco_msg *msg, void *data)
{
    (void)msg, (void)data;
    hear();
}

static void on_gap(uint64_t missed, bool ended, void *data)
{
    (void)ended, (void)data;
    fprintf(stderr, "bench: a subscriber missed %llu messages\n", (unsigned long long)missed);
    _exit(1);
}

static void on_question(const struct myco_msg *msg, void *node)
{
    char reply[256];
    snprintf(reply, sizeof reply, "%.*s", (int)msg->reply.size, (const char *)msg->reply.data);
    if (myco_publish(node, reply, msg->data, NULL, NULL)) fail("answer");
}

static void our_listen(struct myco *node, bool answers)
{
    struct myco_sub *sub;
    struct myco_err err;
    struct myco_sub_options options = {.gap = on_gap};
    if (myco_subscribe(node, SUBJECT, &options, answers ? on_question : on_msg, node, &sub, &err) ||
        myco_flush(node, &err))
        fail(err.message);
}

/* Until this node has heard of all subscribers: their flush only waits for nodes that are linked.
 */
static void our_await(struct myco *node, unsigned subs)
{
    for (unsigned known = 0, tries = 0; known < subs; tries++) {
        struct myco_value value;
        if (tries == 3000 || myco_inspect(node, "subscriptions", &value, NULL))
            fail("subscribers are not known");
        const char *at = value.data, *end = at + value.size;
        for (known = 0; (at = memmem(at, (size_t)(end - at), SUBJECT, strlen(SUBJECT))); at++)
            known++;
        myco_value_release(&value);
        if (known < subs) usleep(10 * 1000);
    }
}

static void our_say(struct myco *node, const char *bytes)
{
    struct myco_slice data = myco_bytes(bytes, size);
    for (unsigned i = 0; i < count; i++) {
        int rc = myco_publish_async(node, SUBJECT, data, NULL, NULL, NULL);
        if (rc == MYCO_EFULL) rc = myco_publish(node, SUBJECT, data, NULL, NULL);
        if (rc) fail(myco_strerror(rc));
    }
}

struct answer {
    pthread_mutex_t mutex;
    pthread_cond_t cond;
    bool come;
    int status;
};

static void on_answer(const struct myco_result *result, void *data)
{
    struct answer *answer = data;
    pthread_mutex_lock(&answer->mutex);
    answer->come = true;
    answer->status = result->status;
    pthread_cond_signal(&answer->cond);
    pthread_mutex_unlock(&answer->mutex);
}

static void our_ask(struct myco *node, const char *bytes)
{
    struct answer answer = {.mutex = PTHREAD_MUTEX_INITIALIZER, .cond = PTHREAD_COND_INITIALIZER};
    if (myco_request_async(node, SUBJECT, myco_bytes(bytes, size), 0, on_answer, &answer))
        fail("request");
    pthread_mutex_lock(&answer.mutex);
    while (!answer.come) pthread_cond_wait(&answer.cond, &answer.mutex);
    pthread_mutex_unlock(&answer.mutex);
    if (answer.status) fail(myco_strerror(answer.status));
}

/* ── NATS ───────────────────────────────────────────────────────────────────────────────────── */

#ifdef HAVE_NATS
static natsConnection *nats_open(void)
{
    natsConnection *connection;
    char url[64];
    snprintf(url, sizeof url, "nats://127.0.0.1:%u", port);
    if (natsConnection_ConnectTo(&connection, url)) fail("nats-server can't be reached");
    return connection;
}

static void on_nats(natsConnection *nc, natsSubscription *sub, natsMsg *msg, void *data)
{
    (void)nc, (void)sub, (void)data;
    natsMsg_Destroy(msg);
    hear();
}

static void on_nats_question(natsConnection *nc, natsSubscription *sub, natsMsg *msg, void *data)
{
    (void)sub, (void)data;
    if (natsConnection_Publish(
            nc, natsMsg_GetReply(msg), natsMsg_GetData(msg), natsMsg_GetDataLength(msg)) ||
        natsConnection_Flush(nc))
        fail("answer");
    natsMsg_Destroy(msg);
}

static void nats_listen(natsConnection *connection, bool answers)
{
    natsSubscription *sub;
    if (natsConnection_Subscribe(
            &sub, connection, SUBJECT, answers ? on_nats_question : on_nats, NULL) ||
        natsSubscription_SetPendingLimits(sub, -1, -1) || natsConnection_Flush(connection))
        fail("subscribe");
}

static void nats_say(natsConnection *connection, const char *bytes)
{
    for (unsigned i = 0; i < count; i++)
        if (natsConnection_Publish(connection, SUBJECT, bytes, (int)size)) fail("publish");
    if (natsConnection_Flush(connection)) fail("flush");
}

static void nats_ask(natsConnection *connection, const char *bytes)
{
    natsMsg *answer;
    if (natsConnection_Request(&answer, connection, SUBJECT, bytes, (int)size, 5000))
        fail("request");
    natsMsg_Destroy(answer);
}
#endif

/* ── Roles ──────────────────────────────────────────────────────────────────────────────────── */

static bool ours;
static unsigned base;

static void *connect_one(unsigned at, unsigned nodes)
{
#ifdef HAVE_NATS
    if (!ours) return nats_open();
#endif
    return our_open(at, nodes, base);
}

static void listen_one(void *connection, bool answers)
{
#ifdef HAVE_NATS
    if (!ours) {
        nats_listen(connection, answers);
        return;
    }
#endif
    our_listen(connection, answers);
}

static void ask_one(void *connection, const char *bytes)
{
#ifdef HAVE_NATS
    if (!ours) {
        nats_ask(connection, bytes);
        return;
    }
#endif
    our_ask(connection, bytes);
}

static void say_all(void *connection, const char *bytes)
{
#ifdef HAVE_NATS
    if (!ours) {
        nats_say(connection, bytes);
        return;
    }
#endif
    our_say(connection, bytes);
}

static void give(int to, const struct report *report)
{
    if (write(to, report, sizeof *report) != sizeof *report) fail("pipe");
}

static struct report take(int from)
{
    struct report report;
    if (read(from, &report, sizeof report) != sizeof report) fail("a process ended early");
    return report;
}

static void subscriber(unsigned at, unsigned nodes, bool answers, int ready, int go, int out)
{
    char end;
    listen_one(connect_one(at, nodes), answers);
    give(ready, &(struct report){0});
    if (answers) {
        double began = process_ns();
        if (read(go, &end, 1) < 0) fail("pipe"); /* until all was asked */
        ear.report.cpu_ns = process_ns() - began;
    } else {
        wait_all();
    }
    give(out, &ear.report);
    _exit(0);
}

static struct report ask_all(void *connection, const char *bytes)
{
    double *times = calloc(count, sizeof *times);
    for (unsigned i = 0; i < WARM_UP; i++) ask_one(connection, bytes);
    struct report report = {.at_ns = (double)now_ns(), .cpu_ns = process_ns()};
    for (unsigned i = 0; i < count; i++) {
        uint64_t from = now_ns();
        ask_one(connection, bytes);
        times[i] = (double)(now_ns() - from) / 1e3;
    }
    report.cpu_ns = process_ns() - report.cpu_ns;
    report.p50_us = median(times, count);
    free(times);
    return report;
}

int main(int argc, char **argv)
{
    if (argc < 5) fail("usage: bench_events myco|nats SUBSCRIBERS|request SIZE COUNT [PORT]");
    ours = strcmp(argv[1], "myco") == 0;
    bool asks = strcmp(argv[2], "request") == 0;
    unsigned subs = asks ? 1 : (unsigned)atoi(argv[2]);
    size = (unsigned)atoi(argv[3]);
    count = (unsigned)atoi(argv[4]);
    port = argc > 5 ? (unsigned)atoi(argv[5]) : 0;
    if (!subs || subs > SUBS_MAX || !count) fail("1 to 16 subscribers, and some messages");
    base = 20000 + (unsigned)getpid() % 10000; /* Below the ephemeral ports. */
    char name[] = "/tmp/mycorrizal-events-XXXXXX";
    folder = mkdtemp(name);
    if (!folder) fail("no folder for the nodes");
    char *bytes = calloc(1, size + 1);
    int ready[2], out[2], go[2];
    if (pipe(ready) || pipe(out) || pipe(go)) fail("pipe");
    for (unsigned i = 0; i < subs; i++) {
        if (fork() != 0) continue;
        close(go[1]);
        subscriber(i + 1, subs + 1, asks, ready[1], go[0], out[1]);
    }
    close(go[0]);
    void *connection = connect_one(0, subs + 1);
    for (unsigned i = 0; i < subs; i++) take(ready[0]);
    if (ours) our_await(connection, subs);
    usleep(300 * 1000); /* what began with the processes is over */
    struct report own = {.at_ns = (double)now_ns(), .cpu_ns = process_ns()};
    double last_ns = 0, used_ns = 0;
    if (asks) {
        own = ask_all(connection, bytes);
        used_ns = own.cpu_ns;
        close(go[1]);
    } else {
        say_all(connection, bytes);
    }
    for (unsigned i = 0; i < subs; i++) {
        struct report report = take(out[0]);
        if (report.at_ns > last_ns) last_ns = report.at_ns;
        ear.report.cpu_ns += report.cpu_ns;
    }
    if (!asks) used_ns = process_ns() - own.cpu_ns;
    used_ns += ear.report.cpu_ns;
    while (wait(NULL) > 0 || errno == EINTR) {
    }
    if (asks)
        printf("%.1f %.3f\n", own.p50_us, used_ns / count / 1e3);
    else
        printf("%.0f %.3f\n", count / ((last_ns - own.at_ns) / 1e9), used_ns / count / 1e3);
    fflush(stdout);
    free(bytes);
    char clean[600];
    snprintf(clean, sizeof clean, "rm -rf %s", folder);
    if (system(clean)) return 1;
    _exit(0);
}
