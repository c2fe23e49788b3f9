/* A septum with loaders and write-behind on three simulated nodes, checked against a model.
 *
 * The model is the list of values that each key has had. A read must return a value that was current
 * at some time during the read, and the database must end up with the last one.
 *
 *     test_caching [FIRST_SEED [COUNT]] */
#include <stdlib.h>

#include "core/client/backing.h"
#include "core/client/read_through.h"
#include "core/client/write_behind.h"
#include "core/reshard/reshard.h"
#include "core/serve/direct_reads.h"
#include "core/serve/key_update.h"
#include "core/shards/replicas.h"
#include "core_kit.h"

#define KEYS     24
#define STEPS    400
#define HISTORY  (STEPS + 8)
#define LIMIT_MS 60000
#define EXTERNAL 1000000 /* Values from here on were written directly to the database. */

struct key {
    char name[8];
    unsigned history[HISTORY]; /* 0 means absent. */
    unsigned count, settled;   /* history[settled] is the last write that has completed. */
    unsigned row;              /* in the database */
    uint64_t row_version;
};

struct pending_load {
    struct myco_load *load;
    unsigned host, row;
    uint64_t due_ms;
};

static struct world {
    struct core_trio trio;
    struct myco_sim_random random;
    uint64_t septum, masked;
    struct key keys[KEYS];
    struct core_loader *loaders[CORE_TRIO];
    struct core_behind *writers[CORE_TRIO];
    struct myco_batch *batches[CORE_TRIO];
    struct pending_load loads[CORE_TRIO * 64];
    unsigned load_count, next_value, violations, reads, delivered;
    bool database_down, reads_may_lag, memory_short;
} world;

static unsigned below(unsigned bound)
{
    return (unsigned)myco_sim_random_below(&world.random, bound);
}

static struct myco_core *core_of(unsigned host)
{
    return world.trio.nodes[host].core;
}

static unsigned any_host(void)
{
    unsigned host = below(CORE_TRIO);
    return world.loaders[host] ? host : (host + 1) % CORE_TRIO;
}

static void violation(const struct key *key, const char *what, unsigned value)
{
    if (world.violations++ < 5)
        printf("# %llu ms: %s: %s %u; the model has %u\n",
            (unsigned long long)myco_sim_now_ms(world.trio.sim), key->name, what, value,
            key->history[key->count - 1]);
}

static unsigned number_of(struct myco_slice text)
{
    char digits[16];
    snprintf(digits, sizeof digits, "%.*s", (int)text.size, text.size ? (char *)text.data : "");
    return (unsigned)strtoul(digits, NULL, 10);
}

static struct key *key_of(struct myco_slice name)
{
    return &world.keys[number_of(name)];
}

static bool has_had(const struct key *key, unsigned from, unsigned value)
{
    for (unsigned i = from; i < key->count; i++)
        if (key->history[i] == value) return true;
    return false;
}

/* ── The database ── */

static void on_load(struct myco_load *load, void *host)
{
    world.loads[world.load_count++] = (struct pending_load){load, (unsigned)(uintptr_t)host,
        key_of(load->key)->row, myco_sim_now_ms(world.trio.sim) + below(300)};
}

static void on_batch(struct myco_batch *batch, void *host)
{
    world.batches[(uintptr_t)host] = batch;
}

/* It ignores outdated versions, as the manual recommends for a writer that has lost its election. */
static void write_batch(const struct myco_batch *batch)
{
    for (size_t i = 0; i < batch->count; i++) {
        const struct myco_change_event *change = &batch->changes[i];
        struct key *key = key_of(change->key);
        unsigned value = number_of(change->value);
        if (value >= EXTERNAL || !has_had(key, 1, value))
            violation(key, "write-behind delivered", value);
        world.delivered++;
        if (change->version <= key->row_version) continue;
        key->row = value;
        key->row_version = change->version;
    }
}

static void serve_database(void)
{
    for (unsigned i = world.load_count; i-- > 0;) {
        struct pending_load load = world.loads[i];
        char text[16];
        if (load.due_ms > myco_sim_now_ms(world.trio.sim)) continue;
        world.loads[i] = world.loads[--world.load_count];
        snprintf(text, sizeof text, "%u", load.row);
        core_load_answer(
            load.load, load.row ? 0 : MYCO_ENOTFOUND, "", myco_str(load.row ? text : ""), 0);
    }
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        struct myco_batch *batch = world.batches[host];
        if (!batch || below(4)) continue;
        world.batches[host] = NULL;
        if (!world.database_down) write_batch(batch);
        core_batch_answer(batch, world.database_down ? MYCO_EIO : 0, "the database is down");
    }
}

static void run(unsigned ms)
{
    for (unsigned passed = 0; passed < ms; passed += 5) {
        myco_sim_run(world.trio.sim, 5);
        serve_database();
    }
}

/* ── The cluster ── */

struct answer {
    bool done;
    int status;
    uint64_t version;
    unsigned value;
    char message[160];
};

static void on_answer(const struct myco_result *result, void *data)
{
    struct answer *answer = data;
    *answer = (struct answer){true, result->status, result->version, number_of(result->value)};
    snprintf(answer->message, sizeof answer->message, "%s", result->message);
}

static int await(struct answer *answer)
{
    for (unsigned ms = 0; !answer->done; ms += 5) {
        if (ms > LIMIT_MS) bail_out("an operation got no answer");
        run(5);
    }
    answer->done = false;
    return answer->status;
}

static bool measure_memory(uint64_t configured, struct myco_memory_usage *usage)
{
    (void)configured;
    *usage = (struct myco_memory_usage){
        .limit = 100 << 20, .used = (world.memory_short ? 73 : 50) << 20, .source = "the test"};
    return true;
}

static void on_start(struct myco_sim *sim, unsigned host, void *data)
{
    struct myco_addr seed = myco_sim_addr((host + 1) % CORE_TRIO);
    struct myco_core_options options = {.cluster = "trio",
        .expect = CORE_TRIO,
        .features_masked = world.masked,
        .measure_memory = measure_memory};
    (void)data;
    core_kit_start_with(&world.trio.nodes[host], sim, host, options, &world.trio.events);
    myco_core_join(core_of(host), &seed);
}

static void on_crash(struct myco_sim *sim, unsigned host, void *data)
{
    core_trio_on_crash(sim, host, data);
    world.loaders[host] = NULL;
    world.writers[host] = NULL;
    world.batches[host] = NULL;
    for (unsigned i = world.load_count; i-- > 0;)
        if (world.loads[i].host == host) world.loads[i] = world.loads[--world.load_count];
}

static bool is_healthy(void)
{
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        if (!myco_core_ready(core_of(host))) return false;
        const struct myco_septum_record *septum =
            myco_state_septum_current(core_of(host)->state, world.septum);
        for (uint32_t i = 0; septum && i < septum->options.hyphae; i++)
            if (septum->hyphae[i].set.in_sync_count < septum->options.copies) return false;
    }
    return true;
}

static void await_health(void)
{
    run(2000);
    for (unsigned ms = 0; !is_healthy(); ms += 100) {
        if (ms > LIMIT_MS) bail_out("the cluster did not recover");
        run(100);
    }
}

static void start_loader(unsigned host)
{
    struct myco_loader_options options = {.ttl_ms = 3000};
    world.loaders[host] =
        core_loader_new(core_of(host), world.septum, &options, on_load, (void *)(uintptr_t)host);
}

static void start_writer(unsigned host)
{
    struct myco_behind_options options = {.wait_ms = 100, .count_max = 5};
    world.writers[host] = core_behind_new(
        core_of(host), world.septum, "rows", "db", &options, on_batch, (void *)(uintptr_t)host);
}

static void start_world(uint64_t seed, const char *spec, uint64_t masked)
{
    struct myco_sim_options options;
    struct answer created = {0};
    world = (struct world){.masked = masked};
    myco_sim_random_init(&world.random, seed, 1);
    for (unsigned i = 0; i < KEYS; i++) {
        struct key *key = &world.keys[i];
        snprintf(key->name, sizeof key->name, "%u", i);
        key->history[key->count++] = key->row = i % 2 ? EXTERNAL + i : 0;
    }
    world.next_value = KEYS;
    myco_sim_options_init(&options, seed, CORE_TRIO);
    options.on_start = on_start;
    options.on_crash = on_crash;
    options.data = &world.trio;
    world.trio.sim = myco_sim_new(&options);
    for (unsigned host = 0; host < CORE_TRIO; host++) myco_sim_start(world.trio.sim, host);
    await_health();
    myco_core_septum(core_of(0), "rows", spec, 5000, on_answer, &created);
    if (await(&created)) bail_out("cannot create the septum: %s", created.message);
    world.septum = created.version;
    await_health();
    for (unsigned host = 0; host < CORE_TRIO; host++) start_loader(host);
}

/* ── Operations ── */

enum operation { PUT, PUT_WITH_TTL, DEL, DEL_AS_CHANGE, DEL_BY_REDIS, INVALIDATE };

static struct answer attempt(unsigned host, enum operation operation, const struct key *key)
{
    struct answer answer = {0};
    struct myco_slice name = myco_str(key->name);
    struct myco_put_options options = {.ttl_ms = operation == PUT_WITH_TTL ? 1 + below(200) : 0};
    struct myco_change change = {.kind = MYCO_CHANGE_DEL, .key = name};
    char text[16], command[48];
    snprintf(text, sizeof text, "%u", key->history[key->count - 1]);
    snprintf(command, sizeof command, "*2\r\n$3\r\nDEL\r\n$%zu\r\n%s\r\n", name.size, key->name);
    if (operation == DEL)
        myco_core_del(core_of(host), world.septum, name, NULL, on_answer, &answer);
    else if (operation == DEL_AS_CHANGE)
        myco_core_change(core_of(host), world.septum, &change, 0, NULL, on_answer, &answer);
    else if (operation == DEL_BY_REDIS)
        myco_core_redis(core_of(host), world.septum, myco_str(command), 0, 0, on_answer, &answer);
    else if (operation == INVALIDATE)
        core_invalidate(core_of(host), world.septum, name, 0, on_answer, &answer);
    else
        myco_core_put(
            core_of(host), world.septum, name, myco_str(text), &options, on_answer, &answer);
    await(&answer);
    return answer;
}

/* An operation that waits for the database ends its outage. */
static void insist(unsigned host, enum operation operation, const struct key *key)
{
    for (unsigned tries = 0;; tries++) {
        struct answer answer = attempt(host, operation, key);
        if (!answer.status || answer.status == MYCO_ENOTFOUND) return;
        if (tries == 20) bail_out("operation %d on %s: %s", operation, key->name, answer.message);
        world.database_down = false;
    }
}

static void change(unsigned host, enum operation operation, struct key *key)
{
    key->history[key->count++] = operation <= PUT_WITH_TTL ? ++world.next_value : 0;
    insist(host, operation, key);
    key->settled = key->count - 1;
}

/* Another application changes a row that has no pending write. */
static void change_row(struct key *key)
{
    insist(any_host(), INVALIDATE, key);
    key->history[key->count++] = key->row = below(4) ? EXTERNAL + ++world.next_value : 0;
    insist(any_host(), INVALIDATE, key);
    key->settled = key->count - 1;
}

struct read {
    const struct key *key;
    unsigned from;
};

static void on_read(const struct myco_result *result, void *data)
{
    struct read *read = data;
    if (!result->status || result->status == MYCO_ENOTFOUND) {
        unsigned value = result->status ? 0 : number_of(result->value);
        world.reads++;
        if (!has_had(read->key, read->from, value)) violation(read->key, "a read returned", value);
    }
    free(read);
}

static void start_read(unsigned host, const struct key *key)
{
    struct read *read = malloc(sizeof *read);
    *read = (struct read){key, world.reads_may_lag ? 0 : key->settled};
    core_loader_get(world.loaders[host], myco_str(key->name), on_read, read);
}

/* ── Operations on loaded and expired entries ── */

/* `lines` has one command per line. K stands for the key, and V for its newest value in the model. */
static int redis(const char *lines, const struct key *key)
{
    struct answer answer = {0};
    struct myco_buf commands = {0};
    char text[16];
    snprintf(text, sizeof text, "%u", key->history[key->count - 1]);
    for (const char *at = lines; *at;) {
        const char *end = at + strcspn(at, "\n");
        unsigned count = 1;
        for (const char *c = at; c < end; c++) count += *c == ' ';
        myco_buf_printf(&commands, "*%u\r\n", count);
        for (; count > 0; count--) {
            struct myco_slice word = myco_bytes(at, strcspn(at, " \n"));
            if (word.size == 1 && (*at == 'K' || *at == 'V'))
                word = myco_str(*at == 'K' ? key->name : text);
            myco_buf_printf(
                &commands, "$%zu\r\n%.*s\r\n", word.size, (int)word.size, (const char *)word.data);
            at += strcspn(at, " \n");
            at += *at != 0;
        }
    }
    myco_core_redis(
        core_of(any_host()), world.septum, myco_buf_as_slice(&commands), 0, 0, on_answer, &answer);
    int status = await(&answer);
    myco_buf_free(&commands);
    return status;
}

static int apply(struct myco_change change, const struct key *key)
{
    struct answer answer = {0};
    change.key = myco_str(key->name);
    myco_core_change(core_of(any_host()), world.septum, &change, 0, NULL, on_answer, &answer);
    return await(&answer);
}

static struct answer load(const struct key *key)
{
    struct answer answer = {0};
    core_loader_get(world.loaders[any_host()], myco_str(key->name), on_answer, &answer);
    await(&answer);
    return answer;
}

static const char *const expiry_commands[] = {"PEXPIRE K 300", "PEXPIRE K 0", "PEXPIREAT K 1",
    "PERSIST K", "GETEX K PX 300", "GETEX K PXAT 1", "GETEX K PERSIST", "PERSIST K\nPEXPIRE K 50"};
#define EXPIRY_COMMANDS   (sizeof expiry_commands / sizeof *expiry_commands)
#define EXPIRY_OPERATIONS (EXPIRY_COMMANDS + 2)

static void set_expiry(unsigned operation, const struct key *key)
{
    enum myco_change_kind kind = operation % 2 ? MYCO_CHANGE_TOUCH : MYCO_CHANGE_EXPIRE;
    if (operation < EXPIRY_COMMANDS)
        redis(expiry_commands[operation], key);
    else
        apply((struct myco_change){.kind = kind, .ttl_ms = 300}, key);
}

/* The row changes behind a loaded value, whose expiry time is then set. */
static void set_expiry_of_stale_copy(unsigned operation, struct key *key)
{
    insist(any_host(), INVALIDATE, key);
    load(key);
    key->history[key->count++] = key->row = EXTERNAL + ++world.next_value;
    set_expiry(operation, key);
    run(below(2) ? 0 : 1000);
    insist(any_host(), INVALIDATE, key);
    key->settled = key->count - 1;
}

/* Writes that keep the entry's expiry time. The key can be dropped after the load, so they require it
 * to exist, and a plain put follows if it does not. */
static void load_and_modify(struct key *key)
{
    struct answer loaded = load(key);
    unsigned value = key->history[key->count++] = ++world.next_value;
    char text[16];
    snprintf(text, sizeof text, "%u", value);
    struct myco_change increment = {
        .kind = MYCO_CHANGE_INCR, .delta = (int64_t)value - loaded.value, .if_present = true};
    struct myco_change put = {
        .kind = MYCO_CHANGE_PUT, .value = myco_str(text), .keep_ttl = true, .if_present = true};
    unsigned choice = below(3);
    int status = loaded.status ? loaded.status
                 : choice == 0 ? redis("SET K V KEEPTTL", key)
                               : apply(choice == 1 ? increment : put, key);
    if (status) insist(any_host(), PUT, key);
    key->settled = key->count - 1;
}

static unsigned outdated_rows(void)
{
    unsigned count = 0;
    for (const struct key *key = world.keys; key < world.keys + KEYS; key++)
        count += key->row != key->history[key->count - 1];
    return count;
}

static bool converges(void)
{
    world.database_down = false;
    for (unsigned ms = 0; outdated_rows() && ms < LIMIT_MS; ms += 100) run(100);
    for (const struct key *key = world.keys; key < world.keys + KEYS; key++)
        if (key->row != key->history[key->count - 1]) violation(key, "the row is", key->row);
    return !world.violations;
}

/* ── Random histories ── */

/* A cache may lose the writes that its replica has not received, so it gets time to send them. */
static void crash_or_restart(bool is_cache)
{
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        if (world.loaders[host]) continue;
        myco_sim_start(world.trio.sim, host);
        await_health();
        start_loader(host);
        start_writer(host);
        return;
    }
    if (is_cache) run(50);
    myco_sim_crash(world.trio.sim, below(CORE_TRIO), MYCO_SIM_KILL);
}

static void step(bool is_cache)
{
    static unsigned recent;
    if (below(2)) recent = below(KEYS); /* Half of the steps race with the previous one. */
    struct key *key = &world.keys[recent];
    unsigned choice = below(100);
    if (choice < 5)
        set_expiry_of_stale_copy(below(EXPIRY_OPERATIONS), key);
    else if (choice < 12)
        load_and_modify(key);
    else if (choice < 15 && is_cache)
        set_expiry(below(EXPIRY_OPERATIONS), key);
    else if (choice < 40)
        start_read(any_host(), key);
    else if (choice < 65)
        change(any_host(), is_cache && choice < 50 ? PUT_WITH_TTL : PUT, key);
    else if (choice < 80)
        change(any_host(), choice < 73 ? DEL : DEL_AS_CHANGE, key);
    else if (choice < 88)
        change_row(key);
    else if (choice < 91)
        world.database_down = !world.database_down;
    else if (choice < 94)
        world.memory_short = is_cache && !world.memory_short;
    else if (choice < 96)
        crash_or_restart(is_cache);
    else
        run(below(3000));
    run(below(40));
}

static int reshard(void)
{
    struct answer answer = {0};
    core_reshard_start(core_of(0), "rows", 4, false, 0, on_answer, &answer);
    return await(&answer);
}

/* Loaded values must keep their mark in the new shards, and when they are loaded without a writer. */
static void reshard_loaded_values(void)
{
    struct answer answer = {0};
    while (!world.loaders[0] || !world.loaders[1] || !world.loaders[2]) crash_or_restart(false);
    for (unsigned i = 0; i < KEYS; i++) insist(0, INVALIDATE, &world.keys[i]);
    struct myco_loader_options options = {.ttl_ms = 20000};
    struct core_loader *loader = core_loader_new(core_of(0), world.septum, &options, on_load, NULL);
    for (unsigned i = 0; i < KEYS; i++) {
        if (i == KEYS / 2) {
            for (unsigned host = 0; host < CORE_TRIO; host++) core_behind_free(world.writers[host]);
            core_writer_remove(core_of(0), world.septum, "db", on_answer, &answer);
            await(&answer);
        }
        core_loader_get(loader, myco_str(world.keys[i].name), on_answer, &answer);
        await(&answer);
    }
    if (reshard()) bail_out("cannot reshard");
    run(6000);
    if (!myco_state_septum_named(core_of(0)->state, "rows")->layout) bail_out("no new shards");
    start_writer(0);
    run(22000);
}

static void test_history(uint64_t seed)
{
    static const char *const specs[] = {"kind=cache hyphae=2 entries=10",
        "kind=durable hyphae=3 compression=zstd", "kind=cache hyphae=2 idle=1s read=near"};
    const char *spec = specs[seed % 3];
    start_world(seed, spec, 0);
    world.reads_may_lag = strstr(spec, "near") != NULL;
    for (unsigned host = 0; host < CORE_TRIO; host++) start_writer(host);
    for (unsigned i = 0; i < STEPS; i++) step(strstr(spec, "cache") != NULL);
    converges();
    run(8000);
    world.reads_may_lag = false;
    for (unsigned i = 0; i < KEYS; i++) start_read(any_host(), &world.keys[i]);
    run(8000);
    if (!strstr(spec, "cache")) reshard_loaded_values();
    ok(converges() && world.reads > STEPS / 4, "seed %llu, %s: %u reads, %u changes delivered",
        (unsigned long long)seed, spec, world.reads, world.delivered);
    myco_sim_free(world.trio.sim);
}

/* ── Scenarios ── */

static void test_slow_load(void)
{
    start_world(4, "kind=cache hyphae=1", 0);
    for (enum operation operation = DEL; operation <= INVALIDATE; operation++) {
        struct key *key = &world.keys[2 * operation + 1];
        start_read(0, key);
        while (!world.load_count) myco_sim_run(world.trio.sim, 1);
        world.loads[0].due_ms = myco_sim_now_ms(world.trio.sim) + 1000;
        key->history[key->count++] = key->row = 0;
        insist(1, operation, key);
        key->settled = 1;
        start_read(0, key);
        run(2000);
        start_read(2, key);
        run(1000);
    }
    ok(!world.violations && world.reads == 12, "without a writer, a slow load undoes no deletion");
    myco_sim_free(world.trio.sim);
}

static void test_late_load(void)
{
    struct answer answer = {0};
    start_world(8, "kind=cache hyphae=1", 0);
    start_read(0, &world.keys[3]); /* The first load creates the septum of claims. */
    run(3000);
    struct core_loader *loader = core_loader_new(
        core_of(0), world.septum, &(struct myco_loader_options){.timeout_ms = 100}, on_load, NULL);
    core_loader_get(loader, myco_str("1"), on_answer, &answer);
    myco_sim_run(world.trio.sim, 200);
    ok(world.load_count == 1 && answer.status == MYCO_ETIMEDOUT, "a slow load times out");
    core_load_answer(world.loads[0].load, 0, "", myco_str("7"), 0);
    core_loader_get(loader, myco_str("1"), on_answer, &answer);
    myco_sim_run(world.trio.sim, 50);
    if (world.load_count == 2) core_load_answer(world.loads[1].load, 0, "", myco_str("8"), 0);
    myco_sim_run(world.trio.sim, 50);
    ok(!answer.status && answer.value == 8, "its result is dropped, and the key is loaded again");
    myco_sim_free(world.trio.sim);
}

static struct key *key_with_row(unsigned index, unsigned row)
{
    struct key *key = &world.keys[index];
    key->history[key->count++] = key->row = row;
    return key;
}

static void expect(struct key *key, unsigned value)
{
    key->history[key->count++] = value;
}

static void test_modified_loaded_values(void)
{
    static const struct {
        const char *command;
        unsigned result;
    } writes[] = {{"INCR K", 11}, {"DECRBY K 3", 7}, {"INCRBYFLOAT K 2", 12}, {"APPEND K 5", 105},
        {"SETRANGE K 0 2", 20}, {"SETBIT K 6 1", 30}, {"SET K 9 KEEPTTL", 9}, {"GETSET K 8", 8},
        {"PEXPIRE K 500\nINCR K", 11}};
    unsigned count = sizeof writes / sizeof *writes;
    start_world(9, "kind=durable hyphae=1", 0);
    start_writer(0);
    for (unsigned i = 0; i < count; i++) {
        struct key *key = key_with_row(i, 10);
        load(key);
        expect(key, writes[i].result);
        redis(writes[i].command, key);
    }
    load(key_with_row(count, 10));
    expect(&world.keys[count], 107);
    apply((struct myco_change){.kind = MYCO_CHANGE_APPEND, .value = myco_str("7")},
        &world.keys[count]);
    load(key_with_row(20, 10));
    expect(&world.keys[20], 0);
    expect(&world.keys[21], 10);
    expect(&world.keys[22], 10);
    redis("COPY K 22\nRENAME K 21", &world.keys[20]);
    run(8000);
    ok(converges(), "a value that is computed from a loaded one outlives the loader's TTL");
    myco_sim_free(world.trio.sim);
}

static void test_expiry_of_copies(const char *spec)
{
    start_world(10, spec, 0);
    start_writer(0);
    for (unsigned i = 0; i < EXPIRY_OPERATIONS; i++)
        set_expiry_of_stale_copy(i, &world.keys[2 * i + 1]);
    load(&world.keys[21]);
    load(&world.keys[23]);
    redis("PEXPIRE 21 300\nPEXPIRE 23 300", &world.keys[0]);
    run(5000);
    load(&world.keys[21]);
    redis("clear 0", &world.keys[0]);
    is_int(apply((struct myco_change){.kind = MYCO_CHANGE_GET}, &world.keys[21]), MYCO_ENOTFOUND,
        "FLUSHDB drops a loaded value");
    run(2000);
    ok(converges() && !world.delivered, "%s: the TTL of a loaded value never reaches a writer",
        spec);
    myco_sim_free(world.trio.sim);
}

static void test_expiry_of_written_entries(void)
{
    start_world(11, "kind=cache hyphae=1", 0);
    start_writer(0);
    for (unsigned i = 0; i < EXPIRY_OPERATIONS; i++) change(0, PUT, &world.keys[i]);
    converges();
    run(1000);
    for (unsigned i = 0; i < EXPIRY_OPERATIONS; i++) set_expiry(i, key_with_row(i, EXTERNAL));
    run(3000);
    ok(converges(), "a new TTL for a written entry of a cache does not overwrite a newer row");
    world.database_down = true;
    for (unsigned i = 0; i < EXPIRY_OPERATIONS; i++) {
        change(0, PUT, &world.keys[i]);
        set_expiry(i, &world.keys[i]);
    }
    change(0, PUT, &world.keys[20]);
    redis("clear 0", &world.keys[0]);
    expect(&world.keys[21], 5);
    redis("SET K V PXAT 1", &world.keys[21]);
    ok(converges(), "an unwritten entry reaches the database, whatever ends its life in the cache");
    myco_sim_free(world.trio.sim);
}

static void test_load_of_expired_entry(bool is_cache)
{
    start_world(12, is_cache ? "kind=cache hyphae=1 compression=zstd" : "kind=durable hyphae=1", 0);
    struct key *key = &world.keys[1];
    start_writer(0);
    world.database_down = true;
    change(0, PUT_WITH_TTL, key);
    run(1000);
    unsigned expected = is_cache ? key->history[key->count - 1] : 0;
    is_int(load(key).value, expected,
        "an entry that expired while unwritten is loaded from a cache, and is absent from a "
        "durable septum");
    expect(key, expected + 1);
    apply((struct myco_change){.kind = MYCO_CHANGE_INCR, .delta = 1}, key);
    ok(converges(), "an increment continues from what the loader returned");
    myco_sim_free(world.trio.sim);
}

static void test_redis_delete(void)
{
    start_world(5, "kind=cache hyphae=1 idle=1s", 0);
    start_writer(0);
    change(0, PUT, &world.keys[0]);
    for (unsigned host = 0; host < CORE_TRIO; host++)
        change(host, DEL_BY_REDIS, &world.keys[2 * host + 1]);
    ok(converges(), "a Redis DEL of an uncached key deletes the row");
    world.database_down = true;
    change(0, PUT, &world.keys[0]);
    run(3000);
    world.keys[0].history[world.keys[0].count++] = 0;
    is_int(attempt(0, DEL_BY_REDIS, &world.keys[0]).status, 0, "so does one of an idle key");
    ok(converges(), "whose earlier value is still unwritten");
    myco_sim_free(world.trio.sim);
}

static uint64_t sum_of_metric(int metric)
{
    uint64_t sum = 0;
    for (unsigned host = 0; host < CORE_TRIO; host++)
        if (world.loaders[host]) sum += core_of(host)->env->metrics->values[metric];
    return sum;
}

static void test_backlog_metrics(void)
{
    start_world(7, "kind=durable hyphae=1", 0);
    start_writer(0);
    change(0, PUT, &world.keys[0]);
    converges();
    run(1000);
    is_int(sum_of_metric(MYCO_METRIC_WRITE_BEHIND_CHANGES), 0, "written changes are no backlog");
    core_behind_free(world.writers[0]);
    for (unsigned i = 0; i < 8; i++) change(0, i < 6 ? PUT : DEL, &world.keys[i % 5]);
    run(30000);
    is_int(sum_of_metric(MYCO_METRIC_WRITE_BEHIND_CHANGES), 5, "a closed writer has a backlog");
    uint64_t age_ms = sum_of_metric(MYCO_METRIC_WRITE_BEHIND_AGE_MS);
    ok(age_ms > 25000 && age_ms < 31000, "which is %llu ms old", (unsigned long long)age_ms);
    myco_sim_crash(
        world.trio.sim, (unsigned)core_trio_primary(&world.trio, world.septum), MYCO_SIM_KILL);
    run(15000);
    is_int(sum_of_metric(MYCO_METRIC_WRITE_BEHIND_CHANGES), 5, "a new primary finds the backlog");
    start_writer(any_host());
    ok(converges(), "and delivers it");
    run(1000);
    is_int(sum_of_metric(MYCO_METRIC_WRITE_BEHIND_CHANGES) +
               sum_of_metric(MYCO_METRIC_WRITE_BEHIND_AGE_MS),
        0, "then both metrics are 0");
    myco_sim_free(world.trio.sim);
}

static int put_with_fence(const char *name)
{
    struct answer answer = {0};
    struct myco_put_options options = {.fence = {name, 1}};
    myco_core_put(
        core_of(0), world.septum, myco_str("0"), myco_str("0"), &options, on_answer, &answer);
    return await(&answer);
}

/* The largest number of fences on any copy of a septum with one shard. */
static unsigned count_fences(const char *septum)
{
    uint64_t id = myco_state_septum_named(core_of(0)->state, septum)->id, epoch;
    struct myco_slice name;
    unsigned count = 0;
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        struct core_hypha *copy = core_hypha_find(core_of(host), id, 0);
        while (copy && myco_hypha_fence_at(copy->hypha, count, &name, &epoch)) count++;
    }
    return count;
}

static void test_fence_names(void)
{
    struct answer answer = {0};
    unsigned accepted = 0;
    char name[16];
    start_world(6, "kind=durable hyphae=1", 0);
    start_writer(0);
    is_int(put_with_fence("_write-behind/1"), MYCO_EINVAL, "a fencing token cannot name a cursor");
    change(0, PUT, &world.keys[2]);
    world.keys[0].history[world.keys[0].count++] = 0;
    for (unsigned i = 0; i <= MYCO_FENCES_MAX; i++) {
        snprintf(name, sizeof name, "token%u", i);
        accepted += put_with_fence(name) == 0;
    }
    is_int(accepted, MYCO_FENCES_MAX, "a writer leaves all fence names to the application");
    for (unsigned i = 0; i < 3 && converges(); i++) {
        core_behind_free(world.writers[0]);
        core_writer_remove(core_of(0), world.septum, "db", on_answer, &answer);
        await(&answer);
        start_writer(0);
        world.keys[2].history[world.keys[2].count++] = ++world.next_value;
        is_int(attempt(0, PUT, &world.keys[2]).status, 0, "a new writer needs no free fence name");
    }
    ok(converges(), "each writer receives its changes");
    is_int(count_fences("rows"), MYCO_FENCES_MAX + 1, "the cursors of removed writers are deleted");
    is_int(count_fences("write-behind"), 0, "no fence name remains in the septum of positions");
    myco_sim_free(world.trio.sim);
}

static void test_full_and_removed(void)
{
    struct answer answer = {0};
    start_world(1, "kind=cache hyphae=1 entries=4", 0);
    is_int(reshard(), 0, "a septum without writers can be resharded");
    start_writer(0);
    world.database_down = true;
    for (unsigned i = 0; i < 4; i++) change(0, PUT, &world.keys[i]);
    const struct myco_septum_record *septum = myco_state_septum_named(core_of(0)->state, "rows");
    ok(!septum->reshard && !septum->layout && strstr(septum->reshard_error, "write-behind"),
        "a new writer cancels the resharding");
    is_int(reshard(), MYCO_EINVAL, "and prevents another");
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        answer = attempt(host, PUT, &world.keys[4]);
        ok(answer.status == MYCO_EUNAVAILABLE && strstr(answer.message, "write-behind"),
            "a full cache keeps its unwritten entries: %s", answer.message);
    }
    is_int(
        attempt(1, INVALIDATE, &world.keys[0]).status, MYCO_EUNAVAILABLE, "so does invalidation");
    core_behind_free(world.writers[0]);
    is_int(attempt(1, PUT, &world.keys[4]).status, MYCO_EUNAVAILABLE, "also for a closed writer");
    core_writer_remove(core_of(1), world.septum, "db", on_answer, &answer);
    is_int(await(&answer), 0, "the writer is removed");
    is_int(attempt(1, PUT, &world.keys[4]).status, 0, "then the cache evicts again");
    is_int(reshard(), 0, "and can be resharded");
    myco_sim_free(world.trio.sim);
}

static void restart(unsigned host)
{
    myco_sim_crash(world.trio.sim, host, MYCO_SIM_KILL);
    myco_sim_start(world.trio.sim, host);
    await_health();
    start_loader(host);
}

static void test_upgrade(void)
{
    start_world(2, "kind=durable hyphae=2", MYCO_FEATURE_BIT(MYCO_FEATURE_BACKING));
    start_writer(0);
    run(3000);
    for (unsigned i = 0; i < 4; i++) change(1, PUT, &world.keys[i]);
    ok(converges(), "write-behind works in a cluster that lacks the feature");
    world.masked = 0;
    restart(0);
    change(1, DEL, &world.keys[0]);
    change(1, PUT, &world.keys[1]);
    restart(1);
    restart(2);
    start_writer(2);
    change(2, DEL, &world.keys[5]);
    change(2, PUT, &world.keys[2]);
    run(5000);
    ok(converges(), "changes from before and after the upgrade are delivered");
    myco_sim_free(world.trio.sim);
}

/* Reads like myco_get(): on the caller's thread if possible, and otherwise through the loop. */
static int get(unsigned host, const struct key *key, unsigned *direct)
{
    struct answer answer = {0};
    struct myco_value value = {0};
    int rc =
        core_reads_get(core_gates_of(core_of(host), world.septum), myco_str(key->name), &value);
    if (rc == 0) myco_value_release(&value);
    *direct += rc == 0;
    if (rc != MYCO_EUNAVAILABLE) return rc;
    myco_core_get(core_of(host), world.septum, myco_str(key->name), 0, on_answer, &answer);
    return await(&answer);
}

static void test_idle(const char *spec)
{
    unsigned misses = 0, direct = 0;
    start_world(3, spec, 0);
    unsigned primary = (unsigned)core_trio_primary(&world.trio, world.septum);
    unsigned reader = (primary + 1) % CORE_TRIO;
    for (unsigned i = 0; i < 2; i++) change(primary, PUT, &world.keys[i]);
    for (unsigned i = 0; i < 200; i++) {
        misses += get(reader, &world.keys[0], &direct) != 0;
        run(100);
    }
    ok(!misses && direct > 100, "%s: a key that is read stays (%u of 200 direct)", spec, direct);
    is_int(get(primary, &world.keys[1], &direct), MYCO_ENOTFOUND, "one that is not read expires");
    run(1900);
    is_int(get(primary, &world.keys[0], &direct), 0, "the idle time counts from the last read");
    myco_sim_free(world.trio.sim);
}

int main(int argc, char **argv)
{
    uint64_t first = argc > 1 ? strtoull(argv[1], NULL, 10) : 1;
    uint64_t count = argc > 2 ? strtoull(argv[2], NULL, 10) : 6;
    for (uint64_t seed = first; seed < first + count; seed++) test_history(seed);
    test_slow_load();
    test_late_load();
    test_modified_loaded_values();
    test_expiry_of_copies("kind=cache hyphae=1");
    test_expiry_of_copies("kind=durable hyphae=1");
    test_expiry_of_written_entries();
    test_load_of_expired_entry(true);
    test_load_of_expired_entry(false);
    test_redis_delete();
    test_backlog_metrics();
    test_fence_names();
    test_full_and_removed();
    test_upgrade();
    test_idle("hyphae=1 idle=2s read=local replicas=2");
    test_idle("hyphae=1 idle=2s read=near replicas=0");
    return plan_done();
}
