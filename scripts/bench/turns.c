/* The longest turn of the loop while a large hypha is saved: see scripts/bench/turns. */
#include <uv.h>

#include "../../runtime/test/store/whole_calls.h"
#include "bench.h"
#include "env/time_slice.h"
#include "env/uv_disk.h"
#include "env/uv_env.h"
#include "store/journal.h"
#include "store/shard_streaming_snapshot.h"

#define ROUNDS    5
#define WRITES    20 /* in each turn */
#define TURNS_MAX 1000000

static struct {
    uv_loop_t loop;
    struct myco_disk *disk;
    struct myco_uv_env *env;
    struct myco_metrics metrics;
    struct myco_journal *journal;
    struct myco_reclaim_domain *domain;
    struct myco_shard *hypha;
    uint64_t keys;
    size_t value_size;
    bool written, closed;
} bench;

/* ── Nobody else is there ── */

static int no_send(uint64_t node, bool bulk, struct myco_buf *payload, void *data)
{
    (void)node, (void)bulk, (void)data;
    myco_buf_free(payload);
    return 0;
}

static void on_complete(uint64_t token, int status, uint64_t version, void *data)
{
    (void)token, (void)version, (void)data;
    if (status != 0) fail(myco_strerror(status));
}

static void no_propose(
    enum myco_in_sync_request what, uint64_t node, uint64_t generation, void *data)
{
    (void)what, (void)node, (void)generation, (void)data;
}

static void no_committed(
    uint64_t epoch, uint64_t offset, const struct myco_write *write, uint64_t time_ms, void *data)
{
    (void)epoch, (void)offset, (void)write, (void)time_ms, (void)data;
}

static int on_load(uint64_t stream, uint64_t position, struct myco_slice bytes, void *data)
{
    (void)stream, (void)position, (void)bytes, (void)data;
    return 0;
}

static int on_record(
    uint64_t stream, uint64_t position, uint8_t kind, struct myco_slice bytes, void *data)
{
    (void)kind;
    return on_load(stream, position, bytes, data);
}

static void on_durable(uint64_t sequence, void *data)
{
    (void)sequence, (void)data;
}

static void on_failed(int status, void *data)
{
    (void)data;
    fail(myco_strerror(status));
}

static void on_wanted(uint64_t stream, void *data)
{
    (void)stream, (void)data;
}

/* ── A hypha of that size ── */

static void put(uint64_t key)
{
    static const char value[64 * 1024];
    char text[32];
    struct myco_write write = {.op = MYCO_OP_PUT,
        .key = myco_bytes(
            text, (size_t)snprintf(text, sizeof text, "key-%08llu", (unsigned long long)key)),
        .value = myco_bytes(value, bench.value_size)};
    int rc = myco_shard_write(bench.hypha, &write, key);
    if (rc != 0) fail(myco_strerror(rc));
}

static void open_all(const char *folder, uint64_t size)
{
    struct myco_err err = {0};
    uv_loop_init(&bench.loop);
    if (myco_uv_disk_open(&bench.loop, folder, &bench.disk, &err)) fail(err.message);
    if (myco_uv_env_open(&bench.env, &bench.loop, NULL, NULL, NULL, &bench.metrics, &err))
        fail(err.message);
    struct myco_journal_options journal = {
        .disk = bench.disk, .env = myco_uv_env(bench.env), .dir = "journal"};
    struct myco_journal_events events = {
        on_load, on_record, on_durable, on_failed, on_wanted, NULL};
    if (myco_journal_open(&journal, &events, &bench.journal, &err)) fail(err.message);
    bench.domain = myco_domain_new();
    struct myco_shard_options options = {.env = myco_uv_env(bench.env),
        .domain = bench.domain,
        .self = 1,
        .generation = 1,
        .level = MYCO_LEVEL_MEMORY};
    struct myco_shard_host_callbacks effects = {.send = no_send,
        .complete = on_complete,
        .propose = no_propose,
        .on_committed = no_committed};
    struct myco_replica_set set = {
        .epoch = 1, .version = 1, .primary = 1, .in_sync_count = 1, .in_sync = {{1, 1}}};
    bench.hypha = myco_shard_new(&options, &effects);
    myco_shard_configure(bench.hypha, &set);
    while (myco_table_bytes(myco_shard_table(bench.hypha)) < size) {
        for (int i = 0; i < 1000; i++) put(bench.keys++);
        myco_shard_tick(bench.hypha);
    }
}

/* ── Two ways ── */

static double cpu_ms(void)
{
    struct timespec time;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
    return (double)time.tv_sec * 1e3 + (double)time.tv_nsec / 1e6;
}

static void on_written(int status, void *data)
{
    (void)data;
    if (status != 0) fail(myco_strerror(status));
    bench.written = true;
}

static double await(double longest)
{
    while (!bench.written) {
        double begin = cpu_ms();
        uv_run(&bench.loop, UV_RUN_NOWAIT);
        if (cpu_ms() - begin > longest) longest = cpu_ms() - begin;
    }
    return longest;
}

static double one_pass(void)
{
    struct myco_buf state = {0};
    bench.written = false;
    double begin = cpu_ms();
    myco_shard_encode_snapshot(bench.hypha, &state);
    myco_journal_write_snapshot(bench.journal, 1, 1, myco_buf_as_slice(&state), on_written, NULL);
    myco_buf_free(&state);
    return await(cpu_ms() - begin);
}

/* The turn that 99 of 100 are not longer than. */
static double most(double *turns, unsigned count)
{
    qsort(turns, count, sizeof *turns, by_value);
    return turns[(size_t)count * 99 / 100];
}

static double in_turns(unsigned *turns, double *p99)
{
    static double took[TURNS_MAX];
    struct myco_buf part = {0};
    double longest = 0;
    struct myco_snapshot_feed *feed = myco_feed_new_for_journal(bench.hypha, &part);
    struct myco_journal_job *job = myco_journal_snapshot_begin(
        bench.journal, 1, 1, myco_table_bytes(myco_shard_table(bench.hypha)));
    bench.written = false;
    *turns = 0;
    for (bool whole = false; !whole && *turns < TURNS_MAX; ++*turns) {
        double begin = cpu_ms();
        uint64_t began_ns = myco_now_ns(myco_uv_env(bench.env));
        size_t done = 0;
        while (!whole && (myco_feed_backlog(feed) > 0 ||
                             !myco_time_slice_expired(myco_uv_env(bench.env), began_ns, done))) {
            if (myco_feed_read(feed, MYCO_TIME_SLICE_CHUNK, &part, &whole)) fail("read");
            myco_journal_snapshot_add(job, myco_buf_as_slice(&part));
            done += part.size;
            part.size = 0;
        }
        if (whole) myco_journal_snapshot_end(job, on_written, NULL);
        took[*turns] = cpu_ms() - begin;
        if (took[*turns] > longest) longest = took[*turns];
        for (int i = 0; i < WRITES; i++) put((uint64_t)rand() % bench.keys);
        myco_shard_tick(bench.hypha);
    }
    *p99 = most(took, *turns);
    myco_feed_free(feed);
    myco_buf_free(&part);
    return await(longest);
}

static void on_closed(void *data)
{
    (void)data;
    bench.closed = true;
}

int main(int argc, char **argv)
{
    if (argc != 4) fail("FOLDER MIB VALUE_SIZE");
    double pass[ROUNDS], turn[ROUNDS], p99[ROUNDS];
    unsigned turns = 0;
    bench.value_size = strtoull(argv[3], NULL, 10);
    open_all(argv[1], strtoull(argv[2], NULL, 10) << 20);
    for (int i = 0; i < ROUNDS; i++) {
        pass[i] = one_pass();
        turn[i] = in_turns(&turns, &p99[i]);
    }
    printf("%s MiB, %llu keys; longest turn, median of %d: one pass %.1f ms, in %u turns %.2f ms "
           "(99 of 100: %.2f)\n",
        argv[2], (unsigned long long)bench.keys, ROUNDS, median(pass, ROUNDS), turns,
        median(turn, ROUNDS), median(p99, ROUNDS));
    myco_shard_free(bench.hypha);
    myco_journal_close(bench.journal, on_closed, NULL);
    while (!bench.closed) uv_run(&bench.loop, UV_RUN_ONCE);
    myco_domain_free(bench.domain);
    return 0;
}
