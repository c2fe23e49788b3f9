/* The client and embedded node of scripts/bench/embedded and scripts/bench/hazelcast, which
 * describe the method.
 *
 *     embedded DIRECTORY PORT NODES THREADS ROUNDS TIME_MS SCALE "PID..." [OPERATION...]
 *
 * If HAZELCAST_PIDS is set, the peer is HazelcastMember.java instead of Valkey. It receives
 * requests from file descriptor 3 and replies to file descriptor 4.
 *
 * If TAKES_TURNS is set, the peer is this program with another release of the library: see bench.h.
 */
#include <hiredis/hiredis.h>
#include <math.h>
#include <mycorrizal.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>

#include "bench.h"

enum { THREADS_MAX = 16, ROUNDS_MAX = 99, KEY_SIZE = 32, LOAD_BATCH = 1000, SCANNED = 100 };
enum { CACHE_PORT = 3, DURABLE_PORT = 4 };

struct dataset {
    const char *name, *spec;
    struct myco_septum *septum; /* NULL until an operation needs it. */
};

struct caller {
    pthread_t thread;
    const struct operation *operation;
    redisContext *valkey; /* NULL: the embedded node */
    unsigned seed;
    long calls;
};

struct operation {
    const char *name;
    void (*call)(struct caller *caller);
    struct dataset *dataset;
    int valkey_port;
    double goals[2], cpu_goal; /* for one node and three; for three. 0 means none. */
};

static struct dataset cache = {"cache", "kind=cache", NULL},
                      durable = {"durable", "kind=durable", NULL},
                      everywhere = {"everywhere", "kind=durable replicas=2", NULL},
                      ordered = {"ordered", "kind=durable", NULL};
static struct myco *node;
static const char *server_pids, *hazelcast_pids;
static int port, node_count, rounds, time_ms;
static unsigned key_count;
static double *zipf_sums;
static char value[100];
static bool has_valkey;
static atomic_bool is_over;

static void check(int status, const struct myco_err *err)
{
    if (status) fail(err->message);
}

/* ── Valkey ── */

static redisContext *connect_valkey(int offset)
{
    redisContext *valkey = redisConnect("127.0.0.1", port + offset);
    if (!valkey || valkey->err) fail("cannot connect to Valkey");
    return valkey;
}

static void read_replies(redisContext *valkey, int count)
{
    for (void *reply; count > 0; count--) {
        if (redisGetReply(valkey, &reply)) fail(valkey->errstr);
        if (((redisReply *)reply)->type == REDIS_REPLY_ERROR) fail(((redisReply *)reply)->str);
        freeReplyObject(reply);
    }
}

/* Sends the appended write, and waits for the replica too if the write is durable. */
static void finish_write(const struct caller *caller)
{
    bool waits = node_count > 1 && caller->operation->valkey_port == DURABLE_PORT;
    if (waits) redisAppendCommand(caller->valkey, "WAIT 1 0");
    read_replies(caller->valkey, 1 + waits);
}

/* ── Operations ── */

static unsigned draw(struct caller *caller, unsigned bound)
{
    return (unsigned)rand_r(&caller->seed) % bound;
}

static void get_key(const struct caller *caller, unsigned number)
{
    char key[KEY_SIZE];
    snprintf(key, sizeof key, "key:%06u", number);
    if (caller->valkey) {
        redisAppendCommand(caller->valkey, "GET %s", key);
        read_replies(caller->valkey, 1);
        return;
    }
    struct myco_value found;
    struct myco_err err;
    check(myco_get(caller->operation->dataset->septum, myco_str(key), &found, &err), &err);
    myco_value_release(&found);
}

static void put_key(const struct caller *caller, unsigned number)
{
    char key[KEY_SIZE];
    snprintf(key, sizeof key, "key:%06u", number);
    if (caller->valkey) {
        redisAppendCommand(caller->valkey, "SET %s %b", key, value, sizeof value);
        finish_write(caller);
        return;
    }
    struct myco_err err;
    struct myco_septum *septum = caller->operation->dataset->septum;
    check(myco_put(septum, myco_str(key), myco_bytes(value, sizeof value), NULL, NULL, &err), &err);
}

static void get(struct caller *caller)
{
    get_key(caller, draw(caller, key_count));
}

static void put(struct caller *caller)
{
    put_key(caller, draw(caller, key_count));
}

static void incr(struct caller *caller)
{
    char key[KEY_SIZE];
    struct myco_err err;
    snprintf(key, sizeof key, "count:%06u", draw(caller, key_count));
    if (caller->valkey) {
        redisAppendCommand(caller->valkey, "INCR %s", key);
        finish_write(caller);
    } else {
        check(myco_incr(cache.septum, myco_str(key), 1, NULL, &err), &err);
    }
}

static void get_or_put(struct caller *caller)
{
    double target = zipf_sums[key_count - 1] * rand_r(&caller->seed) / RAND_MAX;
    unsigned low = 0, high = key_count - 1;
    while (low < high) {
        unsigned middle = (low + high) / 2;
        if (zipf_sums[middle] < target)
            low = middle + 1;
        else
            high = middle;
    }
    (draw(caller, 10) ? get_key : put_key)(caller, low);
}

static void lock_and_unlock(struct caller *caller)
{
    char name[KEY_SIZE];
    snprintf(name, sizeof name, "lock-%06u", draw(caller, key_count));
    if (caller->valkey) {
        redisAppendCommand(caller->valkey, "SET %s 1 NX PX 5000", name);
        finish_write(caller);
        redisAppendCommand(caller->valkey, "DEL %s", name);
        read_replies(caller->valkey, 1);
        return;
    }
    struct myco_lock *lock;
    struct myco_err err;
    check(myco_lock(node, name, NULL, NULL, NULL, &lock, &err), &err);
    myco_unlock(lock, NULL, NULL);
}

static void scan(struct caller *caller)
{
    char prefix[KEY_SIZE];
    snprintf(prefix, sizeof prefix, "user:%04u:", draw(caller, key_count * 10 / SCANNED));
    if (caller->valkey) {
        redisAppendCommand(caller->valkey, "ZRANGEBYLEX ordered [%s + LIMIT 0 %d", prefix, SCANNED);
        read_replies(caller->valkey, 1);
        return;
    }
    struct myco_page page = {0}, next;
    struct myco_err err;
    size_t count = 0;
    do {
        check(myco_scan(
                  ordered.septum, myco_str(prefix), page.cursor, 1000, true, 30000, &next, &err),
            &err);
        myco_page_release(&page);
        page = next;
        count += page.count;
    } while (page.cursor.size);
    myco_page_release(&page);
    if (count != SCANNED) fail("a scan returned the wrong number of keys");
}

static const struct operation operations[] = {
    {"cache-get", get, &cache, CACHE_PORT, {0, 1.3}, 0.8},
    {"cache-put", put, &cache, CACHE_PORT, {15, 1.3}, 0.8},
    {"incr", incr, &cache, CACHE_PORT, {15, 1.3}, 0.8},
    {"durable-put", put, &durable, DURABLE_PORT, {1.5, 1.5}, 0},
    {"durable-get", get, &durable, CACHE_PORT, {0, 2.5}, 0},
    {"get-replicas=2", get, &everywhere, CACHE_PORT, {0, 30}, 0},
    {"mixed", get_or_put, &durable, DURABLE_PORT, {0, 0}, 0},
    {"mixed-replicas=2", get_or_put, &everywhere, DURABLE_PORT, {0, 0}, 0},
    {"lock", lock_and_unlock, NULL, DURABLE_PORT, {1.25, 1.25}, 0},
    {"scan", scan, &ordered, CACHE_PORT, {1.5, 0.5}, 0},
};

static const struct operation hazelcast_operations[] = {
    {"cache-get", get, &cache, 0, {0, 2.5}, 0},
    {"cache-put", put, &cache, 0, {0, 2.5}, 0},
    {"lock", lock_and_unlock, NULL, 0, {0, 0}, 0},
};

/* ── Data ── */

static void load_valkey(int offset, bool is_ordered)
{
    redisContext *valkey = connect_valkey(offset);
    for (unsigned i = 0; i < key_count * (is_ordered ? 10 : 1); i++) {
        if (is_ordered)
            redisAppendCommand(valkey, "ZADD ordered 0 user:%04u:%02u", i / SCANNED, i % SCANNED);
        else
            redisAppendCommand(valkey, "SET key:%06u %b", i, value, sizeof value);
        if (i % LOAD_BATCH == LOAD_BATCH - 1) read_replies(valkey, LOAD_BATCH);
    }
    redisFree(valkey);
}

static void load(struct dataset *dataset)
{
    static char keys[LOAD_BATCH][KEY_SIZE];
    static struct myco_change puts[LOAD_BATCH];
    struct myco_err err;
    if (!dataset || dataset->septum) return;
    check(myco_septum(node, dataset->name, dataset->spec, &dataset->septum, &err), &err);
    for (unsigned i = 0; i < key_count * (dataset == &ordered ? 10 : 1); i++) {
        char *key = keys[i % LOAD_BATCH];
        if (dataset == &ordered)
            snprintf(key, KEY_SIZE, "user:%04u:%02u", i / SCANNED, i % SCANNED);
        else
            snprintf(key, KEY_SIZE, "key:%06u", i);
        puts[i % LOAD_BATCH] = (struct myco_change){.kind = MYCO_CHANGE_PUT,
            .key = myco_str(key),
            .value = myco_bytes(value, sizeof value)};
        if (i % LOAD_BATCH == LOAD_BATCH - 1)
            check(myco_change_many(dataset->septum, puts, LOAD_BATCH, NULL, NULL, &err), &err);
    }
    if (dataset == &ordered && has_valkey) load_valkey(CACHE_PORT, true);
}

static void prepare_zipf(void)
{
    zipf_sums = calloc(key_count, sizeof *zipf_sums);
    if (!zipf_sums) fail("out of memory");
    for (unsigned i = 0; i < key_count; i++)
        zipf_sums[i] = (i ? zipf_sums[i - 1] : 0) + pow(i + 1, -0.99);
}

/* ── Measuring ── */

static double clock_us(clockid_t clock)
{
    struct timespec time;
    if (clock_gettime(clock, &time)) fail("a server has exited");
    return (double)time.tv_sec * 1e6 + (double)time.tv_nsec / 1e3;
}

static double cpu_us_of(const char *pids)
{
    double sum = 0;
    char *end;
    for (long pid = strtol(pids, &end, 10); pid; pid = strtol(end, &end, 10)) {
        clockid_t clock;
        if (clock_getcpuclockid((pid_t)pid, &clock)) fail("a server has exited");
        sum += clock_us(clock);
    }
    return sum;
}

static double all_cpu_us(void)
{
    return clock_us(CLOCK_PROCESS_CPUTIME_ID) + cpu_us_of(server_pids);
}

static void *run_caller(void *data)
{
    struct caller *caller = data;
    long calls = 0;
    do {
        caller->operation->call(caller);
        calls++;
    } while (!atomic_load_explicit(&is_over, memory_order_relaxed));
    caller->calls = calls;
    return NULL;
}

static void run_round(
    const struct operation *operation, int threads, bool is_valkey, double *rate, double *cpu_us)
{
    static unsigned seed;
    struct {
        _Alignas(64) struct caller caller;
    } all[THREADS_MAX];
    double began_us = clock_us(CLOCK_MONOTONIC), used_us = all_cpu_us(), calls = 0;
    atomic_store(&is_over, false);
    for (int i = 0; i < threads; i++) {
        struct caller *caller = &all[i].caller;
        *caller = (struct caller){.operation = operation, .seed = ++seed * 2654435761u};
        if (is_valkey) caller->valkey = connect_valkey(operation->valkey_port);
        if (pthread_create(&caller->thread, NULL, run_caller, caller))
            fail("cannot start a thread");
    }
    usleep((useconds_t)time_ms * 1000);
    atomic_store(&is_over, true);
    for (int i = 0; i < threads; i++) {
        pthread_join(all[i].caller.thread, NULL);
        redisFree(all[i].caller.valkey);
        calls += (double)all[i].caller.calls;
    }
    *rate = calls * 1e6 / (clock_us(CLOCK_MONOTONIC) - began_us);
    *cpu_us = (all_cpu_us() - used_us) / calls;
}

static void run_hazelcast_round(const char *name, int threads, double *rate, double *cpu_us)
{
    char reply[32] = "";
    double began_us = clock_us(CLOCK_MONOTONIC), used_us = cpu_us_of(hazelcast_pids);
    if (dprintf(3, "%s %d %d\n", name, threads, time_ms) < 0 ||
        read(4, reply, sizeof reply - 1) <= 0)
        fail("Hazelcast has exited");
    double calls = strtod(reply, NULL);
    *rate = calls * 1e6 / (clock_us(CLOCK_MONOTONIC) - began_us);
    *cpu_us = (cpu_us_of(hazelcast_pids) - used_us) / calls;
}

/* Prints each round's CPU time per call in microseconds. There is no goal, so it returns true. */
static bool measure_in_turns(const struct operation *operation, int threads)
{
    for (int round = 0; round < rounds; round++) {
        double rate, cpu_us;
        begin_turn();
        run_round(operation, threads, false, &rate, &cpu_us);
        end_turn();
        printf("%s, %d thread%s\t%.5f\n", operation->name, threads, threads > 1 ? "s" : "", cpu_us);
    }
    return true;
}

/* Prints one row, and returns whether its goals were met. */
static bool measure(const struct operation *operation, int threads, bool has_goals)
{
    if (takes_turns()) return measure_in_turns(operation, threads);
    double rates[2][ROUNDS_MAX], cpus[2][ROUNDS_MAX], rate[2], cpu[2];
    for (int round = 0; round < rounds; round++)
        for (int side = 0; side < 2; side++)
            if (side && hazelcast_pids)
                run_hazelcast_round(
                    operation->name, threads, &rates[side][round], &cpus[side][round]);
            else
                run_round(operation, threads, side, &rates[side][round], &cpus[side][round]);
    for (int side = 0; side < 2; side++) {
        rate[side] = median(rates[side], (size_t)rounds);
        cpu[side] = median(cpus[side], (size_t)rounds);
    }
    double least = has_goals ? operation->goals[node_count > 1] : 0;
    double cpu_most = has_goals && node_count > 1 ? operation->cpu_goal : 0;
    bool is_met = rate[0] >= least * rate[1] && (cpu_most == 0 || cpu[0] <= cpu_most * cpu[1]);
    printf("%-5d %-16s %7d %10.0f %8.0f %7.2f %7.1f %7.1f %6.2f", node_count, operation->name,
        threads, rate[0], rate[1], rate[0] / rate[1], cpu[0], cpu[1], cpu[0] / cpu[1]);
    if (least > 0) printf("  %g", least);
    if (cpu_most > 0) printf(" at %g", cpu_most);
    printf("%s\n", least == 0 ? "" : is_met ? " met" : " NOT MET");
    fflush(stdout);
    return is_met;
}

/* ── Setup ── */

static int number(const char *text, int least, int most)
{
    char *end;
    long parsed = strtol(text, &end, 10);
    if (*end || parsed < least || parsed > most) fail("a number is out of range: see --help");
    return (int)parsed;
}

static void open_node(const char *directory)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco_err err;
    char listen[32], join[32];
    snprintf(listen, sizeof listen, "127.0.0.1:%d", port);
    snprintf(join, sizeof join, "127.0.0.1:%d", port + 1);
    options.name = "n0";
    options.data = directory;
    options.listen = listen;
    options.join = node_count > 1 ? join : NULL;
    options.expect = (unsigned)node_count;
    check(myco_open(&node, &options, &err) || myco_wait_ready(node, 30000, &err), &err);
}

static const struct operation *find_operation(
    const struct operation *all, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp(all[i].name, name) == 0) return &all[i];
    fail("unknown operation: see --help");
}

int main(int argc, char **argv)
{
    enum { FIRST_OPERATION = 9 };
    if (argc < FIRST_OPERATION) fail("run scripts/bench/embedded");
    port = number(argv[2], 1, 65000);
    node_count = number(argv[3], 1, 3);
    int only_threads = number(argv[4], 0, THREADS_MAX), scale = number(argv[7], 1, 100);
    rounds = number(argv[5], 1, ROUNDS_MAX);
    time_ms = number(argv[6], 1, 60000);
    key_count = (unsigned)scale * LOAD_BATCH;
    server_pids = argv[8];
    hazelcast_pids = getenv("HAZELCAST_PIDS");
    has_valkey = !hazelcast_pids && !takes_turns();
    const struct operation *all = hazelcast_pids ? hazelcast_operations : operations;
    size_t count = (hazelcast_pids ? sizeof hazelcast_operations : sizeof operations) / sizeof *all;
    size_t named = (size_t)argc - FIRST_OPERATION;
    bool is_met = true;
    open_node(argv[1]);
    prepare_zipf();
    if (has_valkey) {
        load_valkey(CACHE_PORT, false);
        load_valkey(DURABLE_PORT, false);
    }
    for (size_t i = 0; i < (named ? named : count); i++) {
        const struct operation *operation =
            named ? find_operation(all, count, argv[FIRST_OPERATION + i]) : &all[i];
        load(operation->dataset);
        if (operation->call == scan) scan(&(struct caller){0}); /* It builds the index. */
        is_met &= measure(operation, only_threads ? only_threads : 1, scale == 100);
        if (!only_threads && operation->call != scan)
            is_met &= measure(operation, THREADS_MAX, scale == 100);
    }
    myco_close(node);
    free(zipf_sums);
    return !is_met;
}
