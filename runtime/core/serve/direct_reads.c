/* Reading keys on the caller's own thread.
 *
 * Each hypha has a gate: a number that is odd while this node may answer for it, and the table. The
 * loop opens it when it has just answered a get itself, and closes it before anything that would
 * make an answer wrong. So the first get of a hypha goes through the loop, and the next ones don't.
 *
 *     reader                                   loop
 *     1  turn = gate.turn, odd?                closes: turn + 1 (even), then lets go
 *     2  looks the key up, copies the value    opens:  table, then turn + 1 (odd)
 *     3  deadline = lease; now = clock         lease:  closes what was lost, then a later deadline
 *     4  now < deadline?
 *     5  gate.turn == turn?                    any "no": the loop is asked, as if nothing was read
 *
 * Why what is returned was the newest value at the moment of step 2. Another node may write to the
 * hypha only when
 *
 *   - this node gave it away. The gate is closed before the offer is sent (shards/replicas.c). Step 5
 *     saw it open, so step 2 came before the offer.
 *   - this node's lease ran out, by its own clock, which is no slower than 1 % (PROTOCOL.md, 7).
 *     Step 3 reads the clock after the value, so at step 2 the lease that ends at `deadline` was
 *     not over. Was it that lease already, though, or had there been a gap, in which another node
 *     led and wrote? After a gap the deadline moves only once this node applied all that was agreed
 *     on in it (lease.c), and that closed the gate. Step 3 sees the later deadline only together
 *     with the closed gate, and step 5 comes after step 3: it finds another turn.
 *   - this process died, or an operator removed this node while it runs.
 *
 * A transaction changes several keys in the table one after the other: the gate is closed before
 * the first, so that nobody sees some of them new and others old.
 *
 * The clock of step 3 is the quick one (env/quick_clock.h), which is never behind the true one, or
 * the counter that it goes by.
 *
 * However long the thread stands still between two steps: an old value returned late was the newest
 * within the call. A gate that was closed and opened again has another turn. What this node itself
 * acknowledged lies in the table before the acknowledgement leaves (shard.c), and so is seen by who
 * heard of it.
 *
 * Memory: entries, buckets and tables are freed after a grace period (store/table_reclaim.c); gates and
 * this file's structures live until no call can be under way. The loop never waits for a reader,
 * and a reader waits for nobody.
 *
 * A gate may also lend what can be behind (read=local, read=near: client/near_cache.c). Then another
 * deadline takes the place of the lease's: the loop moves it on as long as the node is in touch.
 *
 * Time to live is judged by the same clock reading, moved by what the wall clock was ahead at the
 * last tick; in the few milliseconds around the end of an entry, and when it may have been idle for
 * too long, the loop decides. */
#include <string.h>

#include "base/compress.h"
#include "base/hash.h"
#include "base/mem.h"
#include "core/internal.h"
#include "core/serve/direct_reads.h"
#include "core/serve/serve.h"
#include "core/serve/value_compression.h"
#include "core/shards/replicas.h"
#include "env/quick_clock.h"
#include "store/table_lookup.h"

#define COUNTERS      16 /* the first threads have one each */
#define BATCH         16
#define END_SLACK_MS  5 /* so close to the end of an entry the loop decides */
#define IDLE_SLACK_MS 1000
#define FRESH_NS      1000000000 /* the loop may stand still for so long */

struct core_gate {
    uint64_t turn;            /* odd: open */
    struct myco_table *table; /* NULL: closed */
    uint64_t kept_ms;         /* of the log: store/shard.h */
    uint64_t idle_ms;
    uint64_t leader; /* another node, to be asked while it is closed; 0: ask the loop */
    enum core_gate_kind kind;
    const uint64_t *until; /* of core_reads; NULL: what is idle for too long ends */
};

struct counter {
    _Alignas(64) uint64_t hits;
    uint64_t misses;
};

struct core_gates {
    struct counter counters[COUNTERS + 1]; /* the last one is everybody's */
    struct core_gates *next;
    struct core_reads *reads;
    uint64_t septum;
    struct myco_sharding *sharding; /* An own copy, because readers can outlive the septum. */
    uint32_t hyphae;
    uint32_t
        store_min; /* of values that are to be compressed; 0: none is (serve/value_compression.h) */
    bool straight; /* none is, and the counter can be asked */
    struct core_gate gates[];
};

enum { EMPTY, FILLING, FULL };
struct place {
    int state;
    struct core_sample sample;
};

struct core_reads {
    struct myco_domain *domain;
    struct myco_env *env; /* may be gone: only for its ops */
    const struct myco_env_ops *ops;
    uint64_t deadline_ns; /* of the lease */
    uint64_t fresh_ns;    /* until then answers may be behind: all that counts was heard lately */
    /* What myco_plain_count() is then; 0: only the clock can say. */
    uint64_t lease_until, fresh_until;
    struct myco_quick_clock clock;
    uint64_t wall_ms; /* ahead of the other clock */
    uint64_t told;    /* reads that were counted */
    struct core_gates *septa;
    struct myco_map by_septum; /* The same gates by septum ID, for the event loop. */
    struct place places[CORE_SAMPLES];
};

#define LOAD(at)         __atomic_load_n((at), __ATOMIC_ACQUIRE)
#define STORE(at, value) __atomic_store_n((at), (value), __ATOMIC_RELEASE)
#define LOOK(at)         __atomic_load_n((at), __ATOMIC_RELAXED)
#define SET(at, value)   __atomic_store_n((at), (value), __ATOMIC_RELAXED)

/* ── of a node ── */

struct core_reads *core_reads_new(struct myco_env *env)
{
    struct core_reads *reads = myco_alloc(sizeof *reads);
    reads->domain = myco_domain_new();
    reads->env = env;
    reads->ops = env->ops;
    core_reads_tick(reads, false);
    return reads;
}

void core_reads_free(struct core_reads *reads)
{
    if (!reads) return;
    for (struct core_gates *gates = reads->septa, *next; gates; gates = next) {
        next = gates->next;
        myco_sharding_free(gates->sharding);
        myco_free(gates);
    }
    myco_map_free(&reads->by_septum);
    myco_domain_free(reads->domain);
    myco_free(reads);
}

struct myco_domain *core_reads_domain(struct core_reads *reads)
{
    return reads->domain;
}

void core_reads_lease(struct core_reads *reads, uint64_t deadline_ns)
{
    STORE(&reads->deadline_ns, deadline_ns);
    STORE(&reads->lease_until, myco_quick_clock_count(&reads->clock, reads->ops, deadline_ns));
}

/* ── gates, for the loop ── */

static struct core_gates *find(const struct core_reads *reads, uint64_t septum)
{
    return myco_map_get(&reads->by_septum, septum);
}

static void know_options(struct core_gates *gates, const struct myco_septum_options *options)
{
    if (options->compressed) SET(&gates->store_min, (uint32_t)core_store_min(options));
    if (gates->store_min) SET(&gates->straight, false);
}

struct core_gates *core_gates_of(struct myco_core *core, uint64_t septum)
{
    const struct myco_septum_record *record = myco_state_septum_current(core->state, septum);
    if (record) septum = record->id;
    struct core_gates *gates = find(core->reads, septum);
    if (gates || !record) return gates;
    uint32_t hyphae = record->options.hyphae;
    gates = myco_alloc_lines(sizeof *gates + hyphae * sizeof gates->gates[0]);
    gates->reads = core->reads;
    gates->septum = septum;
    gates->hyphae = hyphae;
    gates->sharding = myco_sharding_copy(record->sharding);
    know_options(gates, &record->options);
    gates->next = core->reads->septa;
    myco_map_put(&core->reads->by_septum, septum, gates);
    return core->reads->septa = gates;
}

/* Seen by all before anything that the loop does next, such as sending an offer. */
static void shut(struct core_gate *gate)
{
    if (!gate || gate->turn % 2 == 0) return;
    __atomic_store_n(&gate->turn, gate->turn + 1, __ATOMIC_SEQ_CST);
    __atomic_store_n(&gate->table, NULL, __ATOMIC_SEQ_CST);
}

static void open_gate(const struct core_reads *reads, struct core_gate *gate,
    struct myco_table *table, enum core_gate_kind kind, uint64_t kept_ms, uint64_t idle_ms)
{
    if (gate->turn % 2 && gate->table == table && gate->kind == kind) return;
    shut(gate);
    SET(&gate->kind, kind);
    SET(&gate->kept_ms, kept_ms);
    SET(&gate->idle_ms, idle_ms);
    const uint64_t *until = kind == CORE_GATE_PRIMARY ? &reads->lease_until : &reads->fresh_until;
    SET(&gate->until, idle_ms ? NULL : until);
    STORE(&gate->table, table);
    STORE(&gate->turn, gate->turn + 1);
}

static struct core_gate *gate_of(const struct myco_core *core, uint64_t septum, uint32_t hypha)
{
    struct core_gates *gates = find(core->reads, septum);
    return gates ? &gates->gates[hypha] : NULL;
}

void core_gate_open(struct core_hypha *copy)
{
    const struct myco_septum_record *septum = myco_state_septum(copy->core->state, copy->septum);
    if (!copy->gate) copy->gate = gate_of(copy->core, copy->septum, copy->index);
    if (copy->gate && septum)
        open_gate(copy->core->reads, copy->gate, myco_hypha_table(copy->hypha), CORE_GATE_PRIMARY,
            myco_hypha_kept_ms(copy->hypha), septum->options.idle_ms);
}

void core_gate_lend(struct myco_core *core, uint64_t septum, uint32_t hypha,
    struct myco_table *table, enum core_gate_kind kind, uint64_t kept_ms)
{
    struct core_gate *gate = gate_of(core, septum, hypha);
    const struct myco_septum_record *record = myco_state_septum(core->state, septum);
    uint64_t report_ms = record ? core_idle_report_ms(&record->options) : 0;
    /* A read that is due to be reported goes to the loop, like one of an entry that may be idle. */
    if (gate)
        open_gate(
            core->reads, gate, table, kind, kept_ms, report_ms ? report_ms + IDLE_SLACK_MS : 0);
}

void core_gate_shut(struct myco_core *core, uint64_t septum, uint32_t hypha)
{
    shut(gate_of(core, septum, hypha));
}

void core_gate_close(struct core_hypha *copy)
{
    if (!copy->gate) copy->gate = gate_of(copy->core, copy->septum, copy->index);
    shut(copy->gate);
}

void core_gate_led(struct myco_core *core, const struct myco_septum_record *septum, uint32_t hypha,
    uint64_t primary)
{
    struct core_gate *gate = gate_of(core, septum->id, hypha);
    bool other = primary != core->identity.id && septum->options.read == MYCO_READ_PRIMARY;
    if (gate) SET(&gate->leader, other ? primary : 0);
}

void core_gates_changed(struct myco_core *core, const struct myco_septum_record *septum)
{
    struct core_gates *gates = find(core->reads, septum->id);
    if (gates) know_options(gates, &septum->options);
    for (uint32_t i = 0; gates && i < gates->hyphae; i++) SET(&gates->gates[i].leader, 0);
    for (uint32_t i = 0; i < septum->options.hyphae; i++) {
        struct core_hypha *copy = core_hypha_find(core, septum->id, i);
        if (copy) core_gate_close(copy);
    }
}

void core_gate_time(struct core_hypha *copy)
{
    if (copy->gate) SET(&copy->gate->kept_ms, myco_hypha_kept_ms(copy->hypha));
}

/* ── reading ── */

static inline uint32_t shard_at(
    const struct core_gates *gates, struct myco_slice key, uint64_t hash)
{
    if (__builtin_expect(gates->sharding != NULL, 0))
        return myco_sharding_shard(gates->sharding, key);
    return myco_hypha_at(gates->hyphae, key, hash);
}

/* The place is anybody's: who finds it taken leaves nothing. */
static __attribute__((noinline)) void leave_sample(
    struct core_gates *gates, const struct core_gate *gate, struct myco_slice key, uint64_t dice)
{
    struct place *place = &gates->reads->places[dice % CORE_SAMPLES];
    int empty = EMPTY;
    if (key.size > CORE_SAMPLE_KEY_MAX) return;
    if (!__atomic_compare_exchange_n(
            &place->state, &empty, FILLING, false, __ATOMIC_ACQUIRE, __ATOMIC_RELAXED))
        return;
    place->sample.septum = gates->septum;
    place->sample.hypha = (uint32_t)(gate - gates->gates);
    place->sample.size = (uint16_t)key.size;
    memcpy(place->sample.key, key.data, key.size);
    STORE(&place->state, FULL);
}

/* Each of the first threads has a counter alone, and need not lock it. */
static inline uint64_t count(uint64_t *at, bool alone)
{
    if (!alone) return __atomic_add_fetch(at, 1, __ATOMIC_RELAXED);
    uint64_t sum = LOOK(at) + 1;
    SET(at, sum);
    return sum;
}

static inline void tally(struct core_gates *gates, const struct core_gate *gate,
    struct myco_slice key, unsigned number, int status)
{
    bool alone = number < COUNTERS;
    struct counter *counter = &gates->counters[alone ? number : COUNTERS];
    if (status && status != MYCO_ENOTFOUND) return;
    uint64_t sum = count(status ? &counter->misses : &counter->hits, alone);
    if (sum % CORE_SAMPLED == 0) leave_sample(gates, gate, key, sum / CORE_SAMPLED);
}

bool core_reads_sample(struct core_reads *reads, unsigned index, struct core_sample *sample)
{
    struct place *place = &reads->places[index];
    if (LOAD(&place->state) != FULL) return false;
    *sample = place->sample;
    STORE(&place->state, EMPTY);
    return true;
}

void core_reads_sum(
    const struct core_reads *reads, uint64_t septum, uint64_t *hits, uint64_t *misses)
{
    const struct core_gates *gates = find(reads, septum);
    *hits = *misses = 0;
    for (int i = 0; gates && i <= COUNTERS; i++) {
        *hits += LOOK(&gates->counters[i].hits);
        *misses += LOOK(&gates->counters[i].misses);
    }
}

bool core_reads_fresh(const struct core_reads *reads)
{
    return reads->ops->now_ns(reads->env) < reads->fresh_ns;
}

const struct myco_quick_clock *core_reads_clock(const struct core_reads *reads)
{
    return &reads->clock;
}

/* No thread answers any more before the clock goes on: by it the deadlines would not be over. */
bool core_reads_stood(struct core_reads *reads)
{
    if (!myco_quick_clock_stood(&reads->clock, reads->env)) return false;
    core_reads_lease(reads, 0);
    STORE(&reads->fresh_ns, 0);
    STORE(&reads->fresh_until, 0);
    return true;
}

uint64_t core_reads_tick(struct core_reads *reads, bool led)
{
    uint64_t now_ns = reads->ops->now_ns(reads->env), now_ms = now_ns / 1000000;
    uint64_t told = reads->told;
    myco_quick_clock_tick(&reads->clock, reads->env);
    core_reads_lease(reads, reads->deadline_ns);
    if (led) STORE(&reads->fresh_ns, now_ns + FRESH_NS);
    STORE(&reads->fresh_until, myco_quick_clock_count(&reads->clock, reads->ops, reads->fresh_ns));
    SET(&reads->wall_ms, reads->ops->wall_ms(reads->env) - now_ms);
    reads->told = 0;
    for (struct core_gates *gates = reads->septa; gates; gates = gates->next) {
        uint64_t hits, misses;
        SET(&gates->straight, !gates->store_min && (reads->lease_until || reads->fresh_until));
        core_reads_sum(reads, gates->septum, &hits, &misses);
        reads->told += hits + misses;
    }
    return reads->told - told;
}

/* One key, between step 1 and step 5. */
struct reading {
    struct core_gate *gate;
    const struct myco_table *table; /* NULL: the gate is closed */
    uint64_t turn, hash;
    enum core_gate_kind kind;
    struct myco_table_item item;
    int status;
};

/* Step 1. */
static inline void begin(
    struct core_gates *gates, struct myco_slice key, uint64_t hash, struct reading *reading)
{
    reading->hash = hash;
    reading->gate = &gates->gates[shard_at(gates, key, hash)];
    reading->turn = LOAD(&reading->gate->turn);
    reading->table = reading->turn % 2 ? LOAD(&reading->gate->table) : NULL;
    reading->kind = LOOK(&reading->gate->kind);
}

static int give_plain(struct myco_slice stored, uint64_t version, struct myco_value *value)
{
    struct myco_buf room = {0};
    struct myco_slice plain;
    int rc = myco_decompress(stored, MYCO_VALUE_SIZE_MAX, &room, &plain);
    if (rc == 0) rc = myco_value_give(value, plain, version, 0);
    myco_buf_free(&room);
    return rc == MYCO_ECORRUPT ? MYCO_EUNAVAILABLE : rc; /* the loop says why */
}

/* A near cache holds plain values. */
static __attribute__((noinline)) int give_loaded(
    const struct reading *reading, struct myco_value *value)
{
    const struct myco_table_item *item = &reading->item;
    return reading->kind == CORE_GATE_NEAR ? myco_value_give(value, item->value, item->version, 0)
                                           : give_plain(item->value, item->version, value);
}

/* Step 2. An entry without a hint that should have one gets it from the loop. */
static inline int look(
    struct reading *reading, struct myco_slice key, bool stored, struct myco_value *value)
{
    struct myco_table_item *item = &reading->item;
    if (!reading->table) return MYCO_EUNAVAILABLE;
    if (!myco_table_look(reading->table, key, reading->hash, item))
        return reading->kind == CORE_GATE_NEAR ? MYCO_EUNAVAILABLE : MYCO_ENOTFOUND;
    if (!item->hint && reading->kind == CORE_GATE_PRIMARY && myco_table_hinted(reading->table))
        return MYCO_EUNAVAILABLE;
    if (item->container) return MYCO_EUNAVAILABLE; /* the loop says what it is */
    return stored ? give_loaded(reading, value)
                  : myco_value_give(value, item->value, item->version, 0);
}

/* Step 3. What was found came by a load that orders those after it (store/table_index.c): so the
 * deadlines are read after the value, and the clock after them. */
struct moment {
    uint64_t lease_ns, fresh_ns, now_ns;
};

static inline struct moment look_up_time(struct core_reads *reads)
{
    struct moment moment = {
        .lease_ns = LOAD(&reads->deadline_ns), .fresh_ns = LOAD(&reads->fresh_ns)};
    moment.now_ns = myco_quick_clock_ns(&reads->clock, reads->ops, reads->env);
    return moment;
}

/* By which what this gate leads to expires. Near caches have no log: their entries end by the clock
 * that never jumps. */
static uint64_t expiry_now(
    const struct core_reads *reads, const struct core_gate *gate, uint64_t now_ms)
{
    uint64_t wall_ms = now_ms + LOOK(&reads->wall_ms);
    uint64_t kept_ms = LOOK(&gate->kept_ms) + myco_hypha_slow_ms(now_ms);
    if (LOOK(&gate->kind) == CORE_GATE_NEAR) return now_ms;
    return wall_ms > kept_ms ? wall_ms : kept_ms;
}

/* Of what was found, and may have expired: has it? EUNAVAILABLE: hard to say. */
static int judge(const struct core_reads *reads, const struct reading *reading, uint64_t now_ns,
    struct myco_value *value)
{
    const struct myco_table_item *item = &reading->item;
    uint64_t idle_ms = LOOK(&reading->gate->idle_ms);
    uint64_t unused_ms = idle_ms ? (uint64_t)myco_table_idle(reading->table, item) * 1000 : 0;
    uint64_t now_ms = expiry_now(reads, reading->gate, now_ns / 1000000);
    if (idle_ms && unused_ms + IDLE_SLACK_MS >= idle_ms) return MYCO_EUNAVAILABLE;
    if (!item->expires_ms) return 0;
    if (item->expires_ms + END_SLACK_MS <= now_ms) return MYCO_ENOTFOUND;
    if (item->expires_ms <= now_ms + END_SLACK_MS) return MYCO_EUNAVAILABLE;
    value->expires_in_ms = item->expires_ms - now_ms;
    return 0;
}

/* Steps 4 and 5, and what the value was found to be. */
static inline int end(const struct core_reads *reads, const struct reading *reading,
    const struct moment *moment, struct myco_value *value)
{
    const struct myco_table_item *item = &reading->item;
    uint64_t until_ns = reading->kind == CORE_GATE_PRIMARY ? moment->lease_ns : moment->fresh_ns;
    bool open = moment->now_ns < until_ns && LOAD(&reading->gate->turn) == reading->turn;
    int status = open ? reading->status : MYCO_EUNAVAILABLE;
    if (reading->status) return status;
    if (open && (item->expires_ms || LOOK(&reading->gate->idle_ms)))
        status = judge(reads, reading, moment->now_ns, value);
    if (status)
        myco_value_release(value);
    else if (reading->kind == CORE_GATE_PRIMARY || !LOOK(&reading->gate->idle_ms))
        myco_table_visited(reading->table, item->hint, (uint32_t)(moment->now_ns >> 4));
    return status;
}

static __attribute__((noinline)) int read_one(struct core_gates *gates, struct myco_slice key,
    uint64_t hash, struct myco_value *value, struct myco_visitor *visitor)
{
    struct reading reading;
    begin(gates, key, hash, &reading);
    reading.status = look(&reading, key, LOOK(&gates->store_min) != 0, value);
    struct moment moment = look_up_time(gates->reads);
    int status = end(gates->reads, &reading, &moment, value);
    tally(gates, reading.gate, key, myco_visitor_number(visitor), status);
    myco_domain_leave(visitor);
    return status;
}

/* The same steps in a straight line, for what is read most: a short value that never ends. A
 * recent processor works on some 400 instructions at a time: when a get is shorter than that, the
 * next one's wait for memory begins before its own is over. So each more counts here: 30 of them
 * make it a third slower (scripts/bench/table). False: nothing was read. */
static inline __attribute__((always_inline)) bool read_quickly(struct core_gates *gates,
    struct myco_slice key, uint64_t hash, bool hinted, struct myco_value *value,
    struct myco_visitor *visitor)
{
    struct core_gate *gate = &gates->gates[shard_at(gates, key, hash)];
    struct myco_table_item item;

    uint64_t turn = LOAD(&gate->turn);
    const struct myco_table *table = LOAD(&gate->table);
    const uint64_t *until = LOOK(&gate->until);
    if (turn % 2 == 0 || !table || !until || !LOOK(&gates->straight) ||
        myco__table_hinted(table) != hinted ||
        !myco_table_glance(table, key, hash, hinted, &item) ||
        myco_value_give(value, item.value, item.version, 0))
        return false;

    uint64_t end = LOAD(until), count = myco_plain_count();
    bool led = count < end && !myco_quick_clock_past(&gates->reads->clock, count);
    if (!led || LOAD(&gate->turn) != turn) {
        myco_value_release(value);
        return false;
    }
    if (hinted) myco_table_visited(table, item.hint, (uint32_t)(count >> 6));
    tally(gates, gate, key, myco_visitor_number(visitor), 0);
    myco_domain_leave(visitor);
    return true;
}

/* What is evicted when it is used least, or kept near: it notes each use. */
static __attribute__((noinline)) int read_hinted(struct core_gates *gates, struct myco_slice key,
    uint64_t hash, struct myco_value *value, struct myco_visitor *visitor)
{
    if (read_quickly(gates, key, hash, true, value, visitor)) return 0;
    return read_one(gates, key, hash, value, visitor);
}

int core_reads_get(struct core_gates *gates, struct myco_slice key, struct myco_value *value)
{
    struct myco_visitor *visitor = myco_domain_enter(gates->reads->domain);
    uint64_t hash = myco_hash(key.data, key.size);
    if (read_quickly(gates, key, hash, false, value, visitor)) return 0;
    return read_hinted(gates, key, hash, value, visitor);
}

/* All are asked of memory before the first is waited for. */
static void read_batch(struct core_gates *gates, const struct myco_slice *keys, size_t count,
    struct myco_value *values, int *statuses)
{
    struct core_reads *reads = gates->reads;
    struct reading readings[BATCH];
    struct myco_visitor *visitor = myco_domain_enter(reads->domain);
    bool stored = LOOK(&gates->store_min) != 0;
    for (size_t i = 0; i < count; i++) {
        begin(gates, keys[i], myco_hash(keys[i].data, keys[i].size), &readings[i]);
        if (readings[i].table) myco_table_expect(readings[i].table, readings[i].hash);
    }
    for (size_t i = 0; i < count; i++)
        if (readings[i].table) myco_table_expect_entry(readings[i].table, readings[i].hash);
    for (size_t i = 0; i < count; i++)
        readings[i].status = look(&readings[i], keys[i], stored, &values[i]);
    struct moment moment = look_up_time(reads);
    for (size_t i = 0; i < count; i++) {
        statuses[i] = end(reads, &readings[i], &moment, &values[i]);
        tally(gates, readings[i].gate, keys[i], myco_visitor_number(visitor), statuses[i]);
    }
    myco_domain_leave(visitor);
}

bool core_reads_store(
    const struct core_gates *gates, struct myco_slice value, struct myco_buf *stored)
{
    uint32_t size_min = LOOK(&gates->store_min);
    if (size_min) myco_compress(value, size_min, stored);
    return size_min != 0;
}

uint64_t core_reads_leader(const struct core_gates *gates, struct myco_slice key, uint32_t *hypha)
{
    *hypha = shard_at(gates, key, myco_hash(key.data, key.size));
    return LOOK(&gates->gates[*hypha].leader);
}

uint64_t core_reads_septum(const struct core_gates *gates)
{
    return gates->septum;
}

int core_reads_load(const struct core_gates *gates, struct myco_value *value)
{
    struct myco_value stored = *value;
    if (!LOOK(&gates->store_min)) return 0;
    *value = (struct myco_value){0};
    int rc = give_plain(myco_bytes(stored.data, stored.size), stored.version, value);
    if (rc == 0) value->expires_in_ms = stored.expires_in_ms;
    myco_value_release(&stored);
    return rc;
}

void core_reads_get_many(struct core_gates *gates, const struct myco_slice *keys, size_t count,
    struct myco_value *values, int *statuses)
{
    for (size_t at = 0; at < count; at += BATCH) {
        size_t size = count - at < BATCH ? count - at : BATCH;
        read_batch(gates, keys + at, size, values + at, statuses + at);
    }
}
