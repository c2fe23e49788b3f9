/* A host under load for scripts/bench/rolling: a node, and threads that read and write through it
 * as an application's would. It does what its standard input says, a line at a time, and answers
 * each line with one of JSON.
 *
 *     fill FROM TO          stores these keys
 *     verify FROM TO        reads them back: how many are missing or wrong
 *     load                  starts the threads
 *     mark                  what they did since the last mark: counts, errors, latencies
 *     stop                  ends them once their requests are answered; what each one wrote
 *     check WRITER LAST     whether all that this writer was acknowledged is there
 *     leave                 closes the node, and ends (so does the end of the input)
 *
 * A writer owns RING keys and puts 1, 2, 3, … into them in turn: after LAST acknowledgements each
 * must hold the last number that it was given. */
#include <inttypes.h>
#include <mycorrizal.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>
#include <unistd.h>

#include "bench.h"

#define READERS   2
#define WRITERS   2
#define THREADS   (READERS + WRITERS)
#define RING      512u
#define BATCH     1000u
#define PAUSE_US  1000u /* between two requests of a thread */
#define BUCKETS   512u  /* 16 to each doubling of microseconds */
#define TEXT_SIZE 128u
#define SLOW_US   20000u /* such a request is logged */

struct worker {
    pthread_t thread;
    bool writes;
    char name[80];
    uint64_t written;                                  /* acknowledged */
    uint64_t latency[BUCKETS], done, failed, worst_us; /* since the last mark */
    char error[TEXT_SIZE * 2];                         /* the first one */
    uint64_t seed;
};

static struct myco *node;
static struct myco_septum *septum;
static struct worker workers[THREADS];
static uint64_t keys; /* filled by somebody */
static bool running;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* ── Latencies: a bucket is a 16th of a doubling ── */

static unsigned bucket_of(uint64_t us)
{
    if (us < 16) return (unsigned)us;
    unsigned doubling = 63u - (unsigned)__builtin_clzll(us);
    unsigned bucket = (doubling - 3) * 16 + (unsigned)((us >> (doubling - 4)) & 15);
    return bucket < BUCKETS ? bucket : BUCKETS - 1;
}

static uint64_t bucket_us(unsigned bucket)
{
    if (bucket < 16) return bucket;
    return (uint64_t)(16 + bucket % 16) << (bucket / 16 - 1);
}

static void say_log(
    int level, const char *subsystem, const char *message, const char *fields, void *data)
{
    (void)data;
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
    fprintf(stderr, "%ld.%03ld %d %s: %s %s\n", (long)time.tv_sec, time.tv_nsec / 1000000, level,
        subsystem, message, fields);
}

static void note(struct worker *worker, uint64_t began_ns, int status, const char *message)
{
    uint64_t us = (now_ns() - began_ns) / 1000;
    if (us > SLOW_US) {
        char took[32];
        snprintf(took, sizeof took, "us=%" PRIu64, us);
        say_log(2, "bench", worker->writes ? "slow put" : "slow get", took, NULL);
    }
    pthread_mutex_lock(&lock);
    worker->done++;
    worker->latency[bucket_of(us)]++;
    if (us > worker->worst_us) worker->worst_us = us;
    if (status && !worker->failed++)
        snprintf(worker->error, sizeof worker->error, "%s: %s", myco_errname(status), message);
    pthread_mutex_unlock(&lock);
}

/* ── Load ── */

static struct myco_slice key_text(char *text, uint64_t number)
{
    return myco_bytes(text, (size_t)snprintf(text, TEXT_SIZE, "key-%08" PRIu64, number));
}

static struct myco_slice value_text(char *text, uint64_t number)
{
    int size =
        snprintf(text, TEXT_SIZE, "the value of key %08" PRIu64 ", and some more of it", number);
    return myco_bytes(text, (size_t)size);
}

static struct myco_slice ring_text(char *text, const char *writer, uint64_t number)
{
    int size = snprintf(text, TEXT_SIZE, "ring-%s-%" PRIu64, writer, number % RING);
    return myco_bytes(text, (size_t)size);
}

static void read_one(struct worker *worker)
{
    char key[TEXT_SIZE], wanted[TEXT_SIZE];
    struct myco_err err = {0};
    struct myco_value value = {0};
    worker->seed = worker->seed * 6364136223846793005u + 1442695040888963407u;
    uint64_t number = (worker->seed >> 33) % keys, began = now_ns();
    int rc = myco_get(septum, key_text(key, number), &value, &err);
    struct myco_slice text = value_text(wanted, number);
    bool wrong = !rc && (value.size != text.size || memcmp(value.data, text.data, text.size) != 0);
    note(worker, began, wrong ? MYCO_ECORRUPT : rc, wrong ? "another value" : err.message);
    if (!rc) myco_value_release(&value);
}

static void write_one(struct worker *worker)
{
    char key[TEXT_SIZE], value[32];
    struct myco_err err = {0};
    uint64_t number = worker->written + 1, version, began = now_ns();
    snprintf(value, sizeof value, "%" PRIu64, number);
    int rc = myco_put(
        septum, ring_text(key, worker->name, number), myco_str(value), NULL, &version, &err);
    note(worker, began, rc, err.message);
    if (!rc) worker->written = number;
}

static void *work(void *data)
{
    struct worker *worker = data;
    while (__atomic_load_n(&running, __ATOMIC_RELAXED)) {
        worker->writes ? write_one(worker) : read_one(worker);
        usleep(PAUSE_US);
    }
    return NULL;
}

static void load(void)
{
    running = true;
    for (unsigned i = 0; i < THREADS; i++) {
        struct worker *worker = &workers[i];
        worker->writes = i >= READERS;
        worker->seed = myco_id(node) + i;
        snprintf(worker->name, sizeof worker->name, "%s-%016" PRIx64 "-%u", myco_name(node),
            myco_id(node), i);
        if (pthread_create(&worker->thread, NULL, work, worker)) fail("no thread");
    }
    printf("{}\n");
}

/* ── Answers ── */

static void say_workers(bool writes)
{
    uint64_t latency[BUCKETS] = {0}, done = 0, failed = 0, worst_us = 0;
    const char *error = "";
    for (unsigned i = 0; i < THREADS; i++) {
        struct worker *worker = &workers[i];
        if (worker->writes != writes) continue;
        for (unsigned b = 0; b < BUCKETS; b++) latency[b] += worker->latency[b];
        done += worker->done;
        failed += worker->failed;
        if (worker->worst_us > worst_us) worst_us = worker->worst_us;
        if (worker->failed) error = worker->error;
    }
    printf("\"%s\":{\"done\":%" PRIu64 ",\"failed\":%" PRIu64 ",\"worst_us\":%" PRIu64
           ",\"error\":\"%s\",\"latency\":[",
        writes ? "puts" : "gets", done, failed, worst_us, error);
    const char *comma = "";
    for (unsigned b = 0; b < BUCKETS; b++) {
        if (!latency[b]) continue;
        printf("%s[%" PRIu64 ",%" PRIu64 "]", comma, bucket_us(b), latency[b]);
        comma = ",";
    }
    printf("]}");
}

static void mark(void)
{
    pthread_mutex_lock(&lock);
    printf("{");
    say_workers(false);
    printf(",");
    say_workers(true);
    printf("}\n");
    for (unsigned i = 0; i < THREADS; i++) {
        struct worker *worker = &workers[i];
        memset(worker->latency, 0, sizeof worker->latency);
        worker->done = worker->failed = worker->worst_us = 0;
    }
    pthread_mutex_unlock(&lock);
}

static void stop(void)
{
    if (running) {
        __atomic_store_n(&running, false, __ATOMIC_RELAXED);
        for (unsigned i = 0; i < THREADS; i++) pthread_join(workers[i].thread, NULL);
    }
    printf("{\"written\":{");
    for (unsigned i = READERS; i < THREADS; i++)
        printf("%s\"%s\":%" PRIu64, i > READERS ? "," : "", workers[i].name, workers[i].written);
    printf("}}\n");
}

/* ── Keys ── */

struct batch {
    char key_texts[BATCH][TEXT_SIZE], value_texts[BATCH][TEXT_SIZE];
    struct myco_slice keys[BATCH], values[BATCH];
    struct myco_value found[BATCH];
};
static struct batch batch;

static size_t make_batch(uint64_t from, uint64_t to)
{
    size_t count = to - from < BATCH ? (size_t)(to - from) : BATCH;
    for (size_t i = 0; i < count; i++) {
        batch.keys[i] = key_text(batch.key_texts[i], from + i);
        batch.values[i] = value_text(batch.value_texts[i], from + i);
    }
    return count;
}

static void fill(uint64_t from, uint64_t to)
{
    struct myco_err err;
    for (uint64_t at = from; at < to;) {
        size_t count = make_batch(at, to);
        if (myco_put_many(septum, batch.keys, batch.values, count, &err)) fail(err.message);
        at += count;
    }
    printf("{\"filled\":%" PRIu64 "}\n", to - from);
}

static void verify(uint64_t from, uint64_t to)
{
    struct myco_err err;
    uint64_t missing = 0, wrong = 0;
    for (uint64_t at = from; at < to;) {
        size_t count = make_batch(at, to);
        if (myco_get_many(septum, batch.keys, count, batch.found, &err)) fail(err.message);
        for (size_t i = 0; i < count; i++) {
            const struct myco_value *value = &batch.found[i];
            struct myco_slice wanted = batch.values[i];
            missing += !value->owner;
            wrong += value->owner && (value->size != wanted.size ||
                                         memcmp(value->data, wanted.data, wanted.size) != 0);
            if (value->owner) myco_value_release(&batch.found[i]);
        }
        at += count;
    }
    printf("{\"missing\":%" PRIu64 ",\"wrong\":%" PRIu64 "}\n", missing, wrong);
}

/* The last RING numbers are there, each in its key. */
static void check(const char *writer, uint64_t last)
{
    uint64_t lost = 0, first = last > RING ? last - RING + 1 : 1;
    for (uint64_t number = first; number <= last; number++) {
        char key[TEXT_SIZE], text[32] = "";
        struct myco_err err;
        struct myco_value value;
        if (myco_get(septum, ring_text(key, writer, number), &value, &err)) {
            lost++;
            continue;
        }
        if (value.size < sizeof text) memcpy(text, value.data, value.size);
        lost += strtoull(text, NULL, 10) < number; /* one that was not acknowledged may be there */
        myco_value_release(&value);
    }
    printf("{\"lost\":%" PRIu64 "}\n", lost);
}

/* ── The node ── */

static bool obey(const char *line)
{
    uint64_t from, to;
    char writer[80];
    if (sscanf(line, "fill %" SCNu64 " %" SCNu64, &from, &to) == 2)
        fill(from, to);
    else if (sscanf(line, "verify %" SCNu64 " %" SCNu64, &from, &to) == 2)
        verify(from, to);
    else if (sscanf(line, "check %79s %" SCNu64, writer, &to) == 2)
        check(writer, to);
    else if (!strcmp(line, "load\n"))
        load();
    else if (!strcmp(line, "mark\n"))
        mark();
    else if (!strcmp(line, "stop\n"))
        stop();
    else
        return false;
    fflush(stdout);
    return true;
}

int main(int argc, char **argv)
{
    if (argc != 8) fail("NAME LISTEN JOIN EXPECT DATA SPEC KEYS");
    struct myco_err err;
    struct myco_options options = MYCO_OPTIONS_INIT;
    options.name = argv[1];
    options.listen = argv[2];
    options.join = argv[3];
    options.expect = (unsigned)strtoul(argv[4], NULL, 10);
    options.data = argv[5];
    options.log = say_log;
    options.log_level = getenv("BENCH_DEBUG") ? 1 : 2;
    keys = strtoull(argv[7], NULL, 10);
    uint64_t began = now_ns();
    if (myco_open(&node, &options, &err)) return myco_perror(&err);
    if (myco_wait_ready(node, 0, &err)) return myco_perror(&err);
    if (myco_septum(node, "rolling", argv[6], &septum, &err)) return myco_perror(&err);
    printf("{\"ready_ms\":%" PRIu64 ",\"socket\":\"%s\"}\n", (now_ns() - began) / 1000000,
        myco_socket_path(node));
    fflush(stdout);
    char line[256];
    while (fgets(line, sizeof line, stdin) && obey(line)) {
    }
    if (running) stop();
    began = now_ns();
    myco_close(node);
    printf("{\"left_ms\":%" PRIu64 "}\n", (now_ns() - began) / 1000000);
    return 0;
}
