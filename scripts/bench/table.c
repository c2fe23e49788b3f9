/* Gets on the caller's thread against GLib's hash table, in turn and in one run, and what a key
 * costs in memory.
 *
 *     bench_table [ROUNDS [REDIS]]       REDIS: its bytes of RSS for each such key with a TTL
 *
 * 16-byte keys, 100-byte values, asked for in random order, of a node by myco_get(). That copies
 * the value out, and is safe beside a writer; GLib's is asked bare, and once more with a mutex and
 * a copy, which is what it would take to give the same. Times are the thread's own, the median of
 * the rounds; the ratios are what counts.
 *
 * With a million keys a get is little more than waiting for memory, twice: for the index, which no
 * cache holds, then for the entry that it names. So it is with GLib's. Ours is short enough for a
 * processor that looks some 400 instructions ahead, as recent ones do, to begin the next one
 * meanwhile, unless its key is only known from the value before. Then, and on one that looks less
 * far (AMD's Zen 3: 256), both take the same. How long one wait takes is printed beside. */
#include <pthread.h>
#include <unistd.h>

#ifdef HAVE_GLIB
#include <glib.h>
#endif

#include "../../runtime/test/store/whole_calls.h"
#include "base/hash.h"
#include "node.h"
#include "store/table.h"

#define KEY_SIZE   16
#define VALUE_SIZE 100
#define ROUNDS_MAX 99
#define GETS       (200 * 1000)

static double rss_bytes(void)
{
    long pages = 0, resident = 0;
    FILE *file = fopen("/proc/self/statm", "r");
    if (file == NULL || fscanf(file, "%ld %ld", &pages, &resident) != 2) exit(1);
    fclose(file);
    return (double)resident * (double)sysconf(_SC_PAGESIZE);
}

static void key_make(char key[KEY_SIZE + 1], uint32_t number)
{
    snprintf(key, KEY_SIZE + 1, "%016llx",
        (unsigned long long)myco_hash_mix(number, 1) & 0xffffffffffffffffull);
}

/* ── One table, and one of GLib's with the same in it ────────────────────────────────────────── */

struct both {
    uint32_t count;
    char (*keys)[KEY_SIZE + 1];
    char (*asked)[KEY_SIZE + 1]; /* in the order of the gets: who asks has the key at hand */
    struct myco_reclaim_domain *domain;
    struct myco_table *table;
    struct myco_septum *septum; /* of a node */
#ifdef HAVE_GLIB
    GHashTable *glib;
#endif
    char value[VALUE_SIZE];
    uint64_t sum; /* so that nothing is optimised away */
};

static void fill_ours(struct both *both, uint64_t expires_ms)
{
    both->domain = myco_domain_new();
    both->table = myco_table_new(both->domain);
    for (uint32_t i = 0; i < both->count; i++) {
        myco_table_put(both->table, myco_bytes(both->keys[i], KEY_SIZE),
            myco_bytes(both->value, VALUE_SIZE), i + 1, expires_ms, NULL);
    }
}

static void empty_ours(struct both *both)
{
    myco_table_free(both->table);
    myco_domain_free(both->domain);
}

static double find_ours(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0; i < GETS; i++) {
        struct myco_table_item item;
        struct myco_slice key = myco_bytes(both->asked[i], KEY_SIZE);
        if (!myco_table_find(both->table, key, &item)) abort();
        both->sum += *(const unsigned char *)item.value.data;
    }
    return (double)(cpu_ns() - begin) / GETS;
}

#define MANY 1000

static void fill_node(struct both *both, struct myco *node, const char *name)
{
    static struct myco_slice keys[MANY], values[MANY];
    struct myco_err err = {0};
    if (myco_septum(node, name, "kind=cache replicas=0", &both->septum, &err)) fail(err.message);
    for (uint32_t i = 0; i < both->count; i += MANY) {
        for (uint32_t k = 0; k < MANY; k++) {
            keys[k] = myco_bytes(both->keys[i + k], KEY_SIZE);
            values[k] = myco_bytes(both->value, VALUE_SIZE);
        }
        if (myco_put_many(both->septum, keys, values, MANY, &err)) fail(err.message);
    }
}

/* 0: but only the value says so. */
static uint32_t step_of(const struct both *both, const char *value)
{
    return (uint32_t)(unsigned char)value[0] - (unsigned char)both->value[0];
}

static double get_from_node(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0; i < GETS; i++) {
        struct myco_value value;
        struct myco_slice key = myco_bytes(both->asked[i], KEY_SIZE);
        if (myco_get(both->septum, key, &value, NULL) != 0) abort();
        both->sum += value.version;
        myco_value_release(&value);
    }
    return (double)(cpu_ns() - begin) / GETS;
}

/* Each key is known only once the value before it is there, as in most programs: the processor
 * can't wait for the memory of two gets at once. */
static double follow_node(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0, at = 0; i < GETS; i++) {
        struct myco_value value;
        struct myco_slice key = myco_bytes(both->asked[at], KEY_SIZE);
        if (myco_get(both->septum, key, &value, NULL) != 0) abort();
        at = i + 1 + step_of(both, value.data);
        myco_value_release(&value);
    }
    return (double)(cpu_ns() - begin) / GETS;
}

static double get_many_from_node(struct both *both)
{
    static struct myco_slice keys[MANY];
    static struct myco_value values[MANY];
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0; i < GETS; i += MANY) {
        for (uint32_t k = 0; k < MANY; k++) keys[k] = myco_bytes(both->asked[i + k], KEY_SIZE);
        if (myco_get_many(both->septum, keys, MANY, values, NULL) != 0) abort();
        for (uint32_t k = 0; k < MANY; k++) {
            both->sum += values[k].version;
            myco_value_release(&values[k]);
        }
    }
    return (double)(cpu_ns() - begin) / GETS;
}

/* A byte of memory as large as all entries; where, says the one before. */
static double wait_for_memory(struct both *both)
{
    size_t size = (size_t)both->count * (KEY_SIZE + VALUE_SIZE + 32);
    char *bytes = malloc(size);
    if (!bytes) fail("no memory");
    memset(bytes, 1, size);
    uint64_t begin = cpu_ns(), at = 0;
    for (uint32_t i = 0; i < GETS; i++) at = myco_hash_mix(i + (uint64_t)bytes[at], 1) % size;
    double ns = (double)(cpu_ns() - begin) / GETS;
    both->sum += at;
    free(bytes);
    return ns;
}

static double read_ours(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0; i < GETS; i++) {
        struct myco_value value;
        struct myco_slice key = myco_bytes(both->asked[i], KEY_SIZE);
        if (myco_table_read(both->table, key, 1, &value) != 0) abort();
        both->sum += value.version;
        myco_value_release(&value);
    }
    return (double)(cpu_ns() - begin) / GETS;
}

#ifdef HAVE_GLIB
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* of GLib's */

static void fill_glib(struct both *both)
{
    both->glib = g_hash_table_new_full(g_str_hash, g_str_equal, g_free, g_free);
    for (uint32_t i = 0; i < both->count; i++) {
        void *value = g_malloc(VALUE_SIZE);
        memcpy(value, both->value, VALUE_SIZE);
        g_hash_table_insert(both->glib, g_strdup(both->keys[i]), value);
    }
}

static double find_glib(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0; i < GETS; i++) {
        const char *value = g_hash_table_lookup(both->glib, both->asked[i]);
        both->sum += (unsigned char)value[0];
    }
    return (double)(cpu_ns() - begin) / GETS;
}

static double read_glib(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0; i < GETS; i++) {
        pthread_mutex_lock(&lock);
        const char *value = g_hash_table_lookup(both->glib, both->asked[i]);
        char *copy = malloc(VALUE_SIZE);
        memcpy(copy, value, VALUE_SIZE);
        pthread_mutex_unlock(&lock);
        both->sum += (unsigned char)copy[0];
        free(copy);
    }
    return (double)(cpu_ns() - begin) / GETS;
}

static double follow_glib(struct both *both)
{
    uint64_t begin = cpu_ns();
    for (uint32_t i = 0, at = 0; i < GETS; i++) {
        pthread_mutex_lock(&lock);
        const char *value = g_hash_table_lookup(both->glib, both->asked[at]);
        char *copy = malloc(VALUE_SIZE);
        memcpy(copy, value, VALUE_SIZE);
        pthread_mutex_unlock(&lock);
        at = i + 1 + step_of(both, copy);
        free(copy);
    }
    return (double)(cpu_ns() - begin) / GETS;
}
#endif

/* Two threads at once, as programs have them. By the clock on the wall: who waits for a lock uses
 * no time of its own. */
struct other {
    struct both both;
    double (*gets)(struct both *both);
};

static void *get_beside(void *data)
{
    struct other *other = data;
    other->gets(&other->both);
    return NULL;
}

static double get_by_two(struct both *both, double (*gets)(struct both *both))
{
    struct other other = {*both, gets};
    pthread_t thread;
    uint64_t begin = now_ns();
    if (pthread_create(&thread, NULL, get_beside, &other)) fail("no thread");
    gets(both);
    pthread_join(thread, NULL);
    both->sum += other.both.sum;
    return (double)(now_ns() - begin) / GETS;
}

static double get_from_node_by_two(struct both *both)
{
    return get_by_two(both, get_from_node);
}

#ifdef HAVE_GLIB
static double read_glib_by_two(struct both *both)
{
    return get_by_two(both, read_glib);
}
#endif

static void init(struct both *both, uint32_t count)
{
    *both = (struct both){.count = count};
    both->keys = malloc(count * sizeof(both->keys[0]));
    both->asked = malloc(GETS * sizeof(both->asked[0]));
    for (uint32_t i = 0; i < count; i++) key_make(both->keys[i], i);
    memset(both->value, 'v', sizeof(both->value));
}

enum {
    FIND,
    FIND_GLIB,
    READ,
    READ_GLIB,
    GET,
    GET_MANY,
    FOLLOW,
    FOLLOW_GLIB,
    TWO,
    TWO_GLIB,
    WAIT,
    KINDS
};

/* Other keys each time: nobody finds in the processor's cache what the one before him asked for. */
static double measure(struct both *both, double (*gets)(struct both *both))
{
    static uint64_t seed;
    seed++;
    for (uint32_t i = 0; i < GETS; i++)
        memcpy(both->asked[i], both->keys[myco_hash_mix(i, seed) % both->count], KEY_SIZE + 1);
    begin_turn();
    double ns = gets(both);
    end_turn();
    return ns;
}

static void print_get_turns(const char *operation, uint32_t count, const double *ns, int rounds)
{
    char row[64];
    snprintf(row, sizeof row, "%s, %u keys", operation, count);
    print_turns(row, ns, rounds);
}

static void print_get(const double *ns, uint32_t count)
{
    printf("%u keys: look-up %.1f ns (GLib %.1f), read %.1f ns (GLib, mutex and copy: %.1f)\n",
        count, ns[FIND], ns[FIND_GLIB], ns[READ], ns[READ_GLIB]);
    if (count < 10000) {
        goal("get by the caller's thread, 1,000 keys", ns[GET], "ns", 60);
        return;
    }
    printf("%u keys: get %.1f ns, one wait for memory %.1f ns\n", count, ns[GET], ns[WAIT]);
    goal("many gets at once, 1,000,000 keys, each", ns[GET_MANY], "ns", 100);
#ifdef HAVE_GLIB
    printf("%u keys, each known only from the value before: get %.1f ns, %.2f x GLib's\n", count,
        ns[FOLLOW], ns[FOLLOW] / ns[FOLLOW_GLIB]);
    printf(
        "%u keys, by two threads at once: get %.1f ns (GLib %.1f)\n", count, ns[TWO], ns[TWO_GLIB]);
    goal("get, 1,000,000 keys, against GLib's with mutex and copy", ns[GET] / ns[READ_GLIB], "x",
        1.1);
    goal("the same, by two threads at once", ns[TWO] / ns[TWO_GLIB], "x", 0.7);
#else
    printf("GLib is not there to compare with: scripts/setup --bench\n");
#endif
}

static void bench_get(struct myco *node, uint32_t count, int rounds)
{
    struct both both;
    double ns[KINDS][ROUNDS_MAX] = {0}, middle[KINDS];
    init(&both, count);
    fill_ours(&both, 0);
    fill_node(&both, node, count < 10000 ? "small" : "large");
#ifdef HAVE_GLIB
    fill_glib(&both);
#endif
    measure(&both, get_from_node); /* the first get of each hypha goes through the loop */
    for (int round = 0; round < rounds; round++) {
        ns[FIND][round] = measure(&both, find_ours);
        ns[READ][round] = measure(&both, read_ours);
        ns[GET][round] = measure(&both, get_from_node);
        ns[GET_MANY][round] = measure(&both, get_many_from_node);
        ns[FOLLOW][round] = measure(&both, follow_node);
        ns[TWO][round] = measure(&both, get_from_node_by_two);
        ns[WAIT][round] = wait_for_memory(&both);
#ifdef HAVE_GLIB
        ns[FIND_GLIB][round] = measure(&both, find_glib);
        ns[READ_GLIB][round] = measure(&both, read_glib);
        ns[FOLLOW_GLIB][round] = measure(&both, follow_glib);
        ns[TWO_GLIB][round] = measure(&both, read_glib_by_two);
#endif
    }
    print_get_turns("look-up", count, ns[FIND], rounds);
    print_get_turns("read", count, ns[READ], rounds);
    print_get_turns("get", count, ns[GET], rounds);
    print_get_turns("get in batches", count, ns[GET_MANY], rounds);
    print_get_turns("dependent gets", count, ns[FOLLOW], rounds);
    print_get_turns("get by two threads", count, ns[TWO], rounds);
    for (int kind = 0; kind < KINDS; kind++) middle[kind] = median(ns[kind], (size_t)rounds);
    print_get(middle, count);
#ifdef HAVE_GLIB
    g_hash_table_destroy(both.glib);
#endif
    empty_ours(&both);
    free(both.keys);
    free(both.asked);
    if (both.sum == 1) printf("\n");
}

/* Fills a new table in each round, for the comparison with the previous release. */
static void bench_put(const char *row, uint64_t expires_ms, int rounds)
{
    struct both both;
    double ns[ROUNDS_MAX];
    init(&both, 100000);
    for (int round = 0; round < rounds; round++) {
        begin_turn();
        uint64_t begin = cpu_ns();
        fill_ours(&both, expires_ms);
        ns[round] = (double)(cpu_ns() - begin) / both.count;
        empty_ours(&both);
        end_turn();
    }
    print_turns(row, ns, rounds);
    free(both.keys);
    free(both.asked);
}

/* ── Memory ──────────────────────────────────────────────────────────────────────────────────── */

static void bench_memory(uint32_t count, bool expires, double redis)
{
    struct both both;
    init(&both, count);
    double before = rss_bytes();
    uint64_t begin = cpu_ns();
    fill_ours(&both, expires ? UINT64_C(1900000000000) : 0);
    double each = (double)(cpu_ns() - begin) / count;
    double bytes = (rss_bytes() - before) / count;
    printf("memory, %u x (16 + 100)%s: put %.0f ns\n", count, expires ? " with TTL" : "", each);
    goal(expires ? "RSS for each key, with a TTL" : "RSS for each key", bytes, "bytes", 170);
    if (expires && redis > 0) {
        printf("Redis: %.1f bytes\n", redis);
        goal("RSS for each key with a TTL, against Redis", bytes / redis, "x", 0.75);
    }
    empty_ours(&both);
    free(both.keys);
    free(both.asked);
}

/* ── Pauses ──────────────────────────────────────────────────────────────────────────────────────
 * The same steps several times, and of each step the shortest time: what the table does at some
 * step it does there each time, and what the machine does (interrupts, other work, memory that the
 * host has yet to find) comes now here, now there. By the thread's own clock. */

#define REPEATS 5

struct steps {
    uint32_t *ns, count; /* of each, the shortest */
};

static void step_done(struct steps *steps, uint32_t at, uint64_t begin)
{
    uint64_t took = cpu_ns() - begin;
    if (at < steps->count && took < steps->ns[at]) steps->ns[at] = (uint32_t)took;
}

static struct steps steps_new(uint32_t count)
{
    struct steps steps = {malloc(count * sizeof(uint32_t)), count};
    memset(steps.ns, 0xff, count * sizeof(uint32_t));
    return steps;
}

/* Frees them. */
static double longest_ms(struct steps *steps)
{
    uint32_t longest = 0;
    for (uint32_t i = 0; i < steps->count; i++)
        if (steps->ns[i] != UINT32_MAX && steps->ns[i] > longest) longest = steps->ns[i];
    free(steps->ns);
    return longest / 1e6;
}

/* Growing, then removing everything: the index splits, merges and gives memory back all the time.
 */
static void bench_longest(uint32_t count)
{
    struct both both;
    struct steps put = steps_new(count), del = steps_new(count / 2), poll = steps_new(count);
    init(&both, count);
    for (int repeat = 0; repeat < REPEATS; repeat++) {
        both.count = 0;
        fill_ours(&both, 0);
        for (uint32_t i = 0; i < count; i++) {
            struct myco_slice key = myco_bytes(both.keys[i], KEY_SIZE);
            uint64_t begin = cpu_ns();
            myco_table_put(both.table, key, myco_bytes(both.value, VALUE_SIZE), i + 1, 0, NULL);
            step_done(&put, i, begin);
        }
        for (uint32_t i = 0; i < count / 2; i++) {
            uint64_t begin = cpu_ns();
            myco_table_del(both.table, myco_bytes(both.keys[i], KEY_SIZE));
            step_done(&del, i, begin);
        }
        myco_table_clear(both.table);
        for (uint32_t i = 0; myco_domain_retired_count(both.domain) > 0; i++) {
            uint64_t begin = cpu_ns();
            myco_domain_poll(both.domain);
            step_done(&poll, i, begin);
        }
        empty_ours(&both);
    }
    goal("longest put while 1,000,000 keys come", longest_ms(&put), "ms", 1);
    goal("longest del while half of them go", longest_ms(&del), "ms", 1);
    goal("longest step after all were cleared", longest_ms(&poll), "ms", 1);
    free(both.keys);
    free(both.asked);
}

/* Every value changes its size again and again; the table's sweep runs as in a node. */
static void bench_churn(uint32_t count)
{
    struct both both;
    static char value[1024];
    init(&both, count);
    double before = rss_bytes(), live = 0, worst = 0;
    both.domain = myco_domain_new();
    both.table = myco_table_new(both.domain);
    for (uint32_t round = 0; round < 6; round++) {
        for (uint32_t i = 0; i < count; i++) {
            uint64_t size = 40 + 60 * round + myco_hash_mix(i, round) % 100;
            if (round > 0 && myco_hash_mix(i, round + 100) % 5 == 0) continue; /* some stay */
            myco_table_put(both.table, myco_bytes(both.keys[i], KEY_SIZE), myco_bytes(value, size),
                i + 1, 0, NULL);
            if (i % 256 == 0) myco_table_sweep(both.table, 1, 64, NULL, NULL);
        }
        for (uint32_t i = 0; i < count / 64; i++) {
            myco_table_sweep(both.table, 1, 32, NULL, NULL);
            myco_domain_poll(both.domain);
        }
        live = (double)myco_table_bytes(both.table);
        if ((rss_bytes() - before) / live > worst) worst = (rss_bytes() - before) / live;
    }
    goal("RSS against the live bytes, sizes changing, at worst", worst, "x", 1.4);
    empty_ours(&both);
    free(both.keys);
    free(both.asked);
}

int main(int argc, char **argv)
{
    int rounds = argc > 1 ? atoi(argv[1]) : 21;
    double redis = argc > 2 ? atof(argv[2]) : 0;
    if (rounds < 1 || rounds > ROUNDS_MAX) rounds = 21;
    if (takes_turns()) {
        bench_put("put", 0, rounds);
        bench_put("put with a TTL", UINT64_C(1900000000000), rounds);
    } else {
        bench_memory(1000000, false, redis);
        bench_memory(1000000, true, redis);
        bench_longest(1000000);
        bench_churn(500000);
    }
    struct myco *node = node_open("bench", 1, NULL);
    node_ready(node);
    bench_get(node, 1000, rounds);
    bench_get(node, 1000000, rounds);
    myco_close(node);
    return 0;
}
