/* Reads keys on the caller's thread, with a protocol like a seqlock.
 *
 * Each shard has a gate: its table, and a sequence number that is odd while this node may serve the
 * shard. The loop opens the gate after it has served a get itself, and closes it before anything
 * that would make a read wrong. So only the first get of a shard goes through the loop.
 *
 *     reader                                  loop
 *     1  load the sequence: is it odd?        close: sequence + 1 (even), then release the table
 *     2  look the key up, copy the value      open:  set the table, then sequence + 1 (odd)
 *     3  load the lease deadline, the clock   lease: close lost shards, then extend the deadline
 *     4  is the clock before the deadline?
 *     5  is the sequence unchanged?           After any "no", the get is sent to the loop.
 *
 * The value was the newest at step 2, because another node may write to the shard only if:
 *
 * - This node handed it over. The gate is closed before the handover is proposed. Step 5 saw it
 *   open, so step 2 came before the proposal.
 * - This node's lease expired, by its own clock, which is at most 1 % slow. Step 3 reads the clock
 *   after the value, so the deadline had not passed at step 2. There may have been a gap between
 *   two leases, in which another node wrote. But after a gap, the deadline moves only once this
 *   node has applied all commands committed in it (lease.c), which closed the gate. So if step 3
 *   sees the later deadline, step 5 finds another sequence.
 * - This process died, or an operator removed this node while it was running.
 *
 * Every load that step 5 validates is an acquire, and every store that opens a gate is a release.
 * Otherwise, a weakly ordered CPU could pair the old sequence with the fields of a later opening.
 *
 * A transaction changes its keys in the table one by one. The gate is closed before the first, so
 * that no reader sees only some of them.
 *
 * Step 3 uses the quick clock (env/quick_clock.h), which is never behind the true one, or its
 * underlying cycle counter.
 *
 * A thread may pause between any two steps: the value was still the newest at some time during the
 * call, and a gate that was reopened has another sequence. A write is in the table before this node
 * acknowledges it (shard.c), so every later read sees it.
 *
 * Entries, buckets and tables are freed after a grace period (store/table_reclaim.c). So are the
 * gates of a deleted septum. Neither the loop nor a reader ever waits for the other.
 *
 * A cache's newest writes may still be in its write buffer, so that is searched before the table
 * (serve/direct_writes.h).
 *
 * On a replica, the read lease replaces the node's lease, and a key with an unapplied record is not
 * served (serve/replica_reads.c).
 *
 * A gate may also serve stale data (read=local, read=near). client/local_reads.c then sets its
 * deadline, and closes it before any caller gets a result that is newer than the table.
 *
 * TTLs are checked against the same clock reading, plus the wall clock's offset at the last tick.
 * The loop decides from a few milliseconds before an expiry, and if an entry may be idle too long. */
#include <string.h>

#include "base/hash.h"
#include "base/zstd_value.h"
#include "core/serve/direct_read_gate.h"
#include "core/serve/direct_read_steps.h"
#include "store/shard_read_lease.h"
#include "store/table_lookup.h"

/* Records a key for the hot-key statistics. The sample is dropped if its shared slot is in use. */
static __attribute__((noinline)) void record_sample(struct core_gates *gates,
    const struct core_gate *gate, struct myco_slice key, uint64_t slot_hint)
{
    struct key_sample_slot *slot = &gates->reads->sample_slots[slot_hint % CORE_KEY_SAMPLE_SLOTS];
    if (key.size > CORE_SAMPLE_KEY_MAX || !claim_slot(&slot->state)) return;
    slot->sample.septum = gates->septum;
    slot->sample.shard = (uint32_t)(gate - gates->gates);
    slot->sample.key_size = (uint16_t)key.size;
    memcpy(slot->sample.key, key.data, key.size);
    STORE_RELEASE(&slot->state, SLOT_FULL);
}

/* Increments a counter. If only this thread writes it (`is_exclusive`), skips the atomic add. */
static inline __attribute__((always_inline)) uint64_t increment_counter(
    uint64_t *counter, bool is_exclusive)
{
    if (!is_exclusive) return __atomic_add_fetch(counter, 1, __ATOMIC_RELAXED);
    uint64_t new_count = LOAD_RELAXED(counter) + 1;
    STORE_RELAXED(counter, new_count);
    return new_count;
}

static inline __attribute__((always_inline)) void count_call(struct core_gates *gates,
    const struct core_gate *gate, struct myco_slice key, unsigned thread_index,
    enum core_call_count kind)
{
    bool owns_counters = thread_index < THREAD_COUNTERS;
    uint64_t *counts = gates->counters[owns_counters ? thread_index : THREAD_COUNTERS].counts;
    uint64_t call_count = increment_counter(&counts[kind], owns_counters);
    if (call_count % CORE_READS_PER_KEY_SAMPLE == 0)
        record_sample(gates, gate, key, call_count / CORE_READS_PER_KEY_SAMPLE);
}

void core_gate_count_call(struct core_gates *gates, const struct core_gate *gate,
    struct myco_slice key, const struct myco_table_reader *reader, enum core_call_count kind)
{
    count_call(gates, gate, key, myco_table_reader_index(reader), kind);
}

static inline __attribute__((always_inline)) void count_lookup(struct core_gates *gates,
    const struct core_gate *gate, struct myco_slice key, unsigned thread_index, int status)
{
    if (status && status != MYCO_ENOTFOUND) return;
    count_call(gates, gate, key, thread_index, status ? CORE_COUNT_MISSES : CORE_COUNT_HITS);
}

static inline bool has_unrecorded_reply(const struct core_gate *gate)
{
    return LOAD_ACQUIRE(&gate->replies) == CORE_REPLY_UNRECORDED;
}

/* Step 1 of a direct read: loads the shard's seqlock counter and, if access is open, its table. */
static inline void begin_read(
    struct core_gates *gates, struct myco_slice key, uint64_t hash, struct direct_read *lookup)
{
    lookup->hash = hash;
    lookup->gate = &gates->gates[shard_of_key(gates, key, hash)];
    lookup->sequence = LOAD_ACQUIRE(&lookup->gate->sequence);
    lookup->table = lookup->sequence % 2 ? LOAD_ACQUIRE(&lookup->gate->table) : NULL;
    lookup->kind = LOAD_ACQUIRE(&lookup->gate->kind);
}

static int copy_decompressed(struct myco_slice stored, uint64_t version, struct myco_value *value)
{
    struct myco_buf scratch = {0};
    struct myco_slice uncompressed;
    int rc = myco_decompress(stored, MYCO_VALUE_SIZE_MAX, &scratch, &uncompressed);
    if (rc == 0) rc = myco_value_copy(value, uncompressed, version, 0);
    myco_buf_free(&scratch);
    return rc == MYCO_ECORRUPT ? MYCO_EUNAVAILABLE : rc; /* The loop rereads it and reports this. */
}

/* Copies a compressed septum's value, and decompresses it unless the near cache already did. */
static __attribute__((noinline)) int copy_from_compressed(
    const struct direct_read *lookup, struct myco_value *value)
{
    const struct myco_table_item *item = &lookup->item;
    return lookup->kind == CORE_GATE_NEAR ? myco_value_copy(value, item->value, item->version, 0)
                                          : copy_decompressed(item->value, item->version, value);
}

static inline int copy_value(
    const struct direct_read *lookup, bool is_compressed, struct myco_value *value)
{
    return is_compressed ? copy_from_compressed(lookup, value)
                         : myco_value_copy(value, lookup->item.value, lookup->item.version, 0);
}

/* Step 2 of a direct read: copies the value. Entries without eviction statistics need the loop. */
static inline int lookup_key(
    struct direct_read *lookup, struct myco_slice key, bool is_compressed, struct myco_value *value)
{
    struct myco_table_item *item = &lookup->item;
    if (!lookup->table || has_unrecorded_reply(lookup->gate)) return MYCO_EUNAVAILABLE;
    struct myco_unapplied_keys *unapplied = LOAD_ACQUIRE(&lookup->gate->unapplied_keys);
    if (unapplied && myco_key_may_be_unapplied(unapplied, lookup->hash)) return MYCO_EUNAVAILABLE;
    const struct myco_write_buffer *buffer = LOAD_ACQUIRE(&lookup->gate->buffer);
    const struct myco_buffered_write *write =
        buffer ? myco_write_buffer_find(buffer, key, lookup->hash) : NULL;
    if (write)
        return core_buffered_write_to_item(write, item) ? copy_value(lookup, is_compressed, value)
                                                        : MYCO_ENOTFOUND;
    if (!myco_table_lookup(lookup->table, key, lookup->hash, item))
        return lookup->kind == CORE_GATE_NEAR ? MYCO_EUNAVAILABLE : MYCO_ENOTFOUND;
    if (!item->usage_hint && lookup->kind == CORE_GATE_PRIMARY &&
        myco_table_tracks_usage(lookup->table))
        return MYCO_EUNAVAILABLE;
    if (item->container) return MYCO_EUNAVAILABLE; /* The event loop reports the type error. */
    if (item->expires_ms && lookup->kind == CORE_GATE_REPLICA) return MYCO_EUNAVAILABLE;
    return copy_value(lookup, is_compressed, value);
}

/* Step 3 of a direct read. The order matters: first the value (by an acquire load, see
 * store/table_hash_index.c), then the deadlines, and then the clock. */
static inline struct clock_reading read_clock_and_deadlines(struct core_reads *reads)
{
    struct clock_reading clock = {.lease_ns = LOAD_ACQUIRE(&reads->lease_deadline_ns)};
    clock.now_ns = myco_quick_clock_ns(&reads->clock, reads->ops, reads->env);
    return clock;
}

/* Returns EUNAVAILABLE if the entry may have expired, which only the loop reports. */
static int check_expiry(const struct core_reads *reads, const struct direct_read *lookup,
    uint64_t now_ns, struct myco_value *value)
{
    const struct myco_table_item *item = &lookup->item;
    uint64_t idle_timeout_ms = LOAD_RELAXED(&lookup->gate->idle_expiry_ms);
    uint64_t unused_ms =
        idle_timeout_ms ? (uint64_t)myco_table_idle_seconds(lookup->table, item) * 1000 : 0;
    uint64_t now_ms = expiry_now_ms(reads, lookup->gate, now_ns / 1000000);
    if (idle_timeout_ms && unused_ms + IDLE_SLACK_MS >= idle_timeout_ms) return MYCO_EUNAVAILABLE;
    if (!item->expires_ms) return 0;
    if (item->expires_ms <= now_ms + EXPIRY_SLACK_MS) return MYCO_EUNAVAILABLE;
    value->expires_in_ms = item->expires_ms - now_ms;
    return 0;
}

/* Checks that the lease and the gate's sequence are still valid, and then the entry's expiry. */
static inline int validate_read(const struct core_reads *reads, const struct direct_read *lookup,
    const struct clock_reading *clock, struct myco_value *value)
{
    const struct myco_table_item *item = &lookup->item;
    uint64_t until_ns =
        lookup->kind == CORE_GATE_PRIMARY ? clock->lease_ns : LOAD_ACQUIRE(&lookup->gate->until_ns);
    bool is_valid =
        clock->now_ns < until_ns && LOAD_ACQUIRE(&lookup->gate->sequence) == lookup->sequence;
    int status = is_valid ? lookup->status : MYCO_EUNAVAILABLE;
    if (lookup->status) return status;
    if (is_valid && (item->expires_ms || LOAD_RELAXED(&lookup->gate->idle_expiry_ms)))
        status = check_expiry(reads, lookup, clock->now_ns, value);
    if (status)
        myco_value_release(value);
    else if (lookup->kind == CORE_GATE_PRIMARY || !LOAD_RELAXED(&lookup->gate->idle_expiry_ms))
        myco_table_touch_from_reader(
            lookup->table, item->usage_hint, (uint32_t)(clock->now_ns >> 4));
    return status;
}

/* Steps 2 to 5 of a direct read. */
static inline __attribute__((always_inline)) int finish_read(struct core_gates *gates,
    struct myco_slice key, struct direct_read *lookup, struct myco_value *value,
    struct myco_table_reader *reader)
{
    lookup->status = lookup_key(lookup, key, LOAD_RELAXED(&gates->compress_min_bytes) != 0, value);
    struct clock_reading clock = read_clock_and_deadlines(gates->reads);
    int status = validate_read(gates->reads, lookup, &clock, value);
    count_lookup(gates, lookup->gate, key, myco_table_reader_index(reader), status);
    myco_domain_leave(reader);
    return status;
}

static __attribute__((noinline)) int read_slow_path(struct core_gates *gates, struct myco_slice key,
    uint64_t hash, struct myco_value *value, struct myco_table_reader *reader)
{
    struct direct_read lookup;
    begin_read(gates, key, hash, &lookup);
    return finish_read(gates, key, &lookup, value, reader);
}

/* Reads a short value without a TTL, the common case. Returns false if it read nothing. Keep it
 * short: a recent CPU has about 400 instructions in flight, so the cache misses of consecutive
 * short gets overlap. Only 30 more instructions make it a third slower (scripts/bench/table). */
static inline __attribute__((always_inline)) bool read_fast_path(struct core_gates *gates,
    struct myco_slice key, uint64_t hash, bool hinted, struct myco_value *value,
    struct myco_table_reader *reader)
{
    struct core_gate *gate = &gates->gates[shard_of_key(gates, key, hash)];
    struct myco_table_item item;

    uint64_t sequence = LOAD_ACQUIRE(&gate->sequence);
    const struct myco_table *table = LOAD_ACQUIRE(&gate->table);
    const uint64_t *deadline = LOAD_ACQUIRE(&gate->deadline_cycles);
    const struct myco_write_buffer *buffer = LOAD_ACQUIRE(&gate->buffer);
    struct myco_unapplied_keys *unapplied = LOAD_ACQUIRE(&gate->unapplied_keys);
    if (sequence % 2 == 0 || !table || !deadline || !LOAD_RELAXED(&gates->has_fast_path) ||
        has_unrecorded_reply(gate) || myco__table_tracks_usage(table) != hinted ||
        (buffer && !myco_write_buffer_is_empty(buffer)) ||
        (unapplied && myco_key_may_be_unapplied(unapplied, hash)) ||
        !myco_table_lookup_fast(table, key, hash, hinted, &item) ||
        myco_value_copy(value, item.value, item.version, 0))
        return false;

    uint64_t deadline_cycles = LOAD_ACQUIRE(deadline), now_cycles = myco_read_tsc();
    bool in_time = now_cycles < deadline_cycles &&
                   !myco_quick_clock_went_back(&gates->reads->clock, now_cycles);
    if (!in_time || LOAD_ACQUIRE(&gate->sequence) != sequence) {
        myco_value_release(value);
        return false;
    }
    if (hinted) myco_table_touch_from_reader(table, item.usage_hint, (uint32_t)(now_cycles >> 6));
    count_lookup(gates, gate, key, myco_table_reader_index(reader), 0);
    myco_domain_leave(reader);
    return true;
}

/* Reads from a table that records each use, for eviction or as a near cache. */
static __attribute__((noinline)) int read_hinted(struct core_gates *gates, struct myco_slice key,
    uint64_t hash, struct myco_value *value, struct myco_table_reader *reader)
{
    if (read_fast_path(gates, key, hash, true, value, reader)) return 0;
    return read_slow_path(gates, key, hash, value, reader);
}

static int leave_without_gates(struct myco_table_reader *reader)
{
    myco_domain_leave(reader);
    return MYCO_EUNAVAILABLE;
}

int core_reads_load_and_get(struct core_reads *reads, struct core_gates *const *pointer,
    struct myco_slice key, struct myco_value *value)
{
    struct myco_table_reader *reader = myco_domain_enter(reads->domain);
    struct core_gates *gates = LOAD_ACQUIRE(pointer);
    if (!gates) return leave_without_gates(reader);
    uint64_t hash = myco_hash(key.data, key.size);
    if (read_fast_path(gates, key, hash, false, value, reader)) return 0;
    return read_hinted(gates, key, hash, value, reader);
}

int core_reads_get(struct core_gates *gates, struct myco_slice key, struct myco_value *value)
{
    return core_reads_load_and_get(gates->reads, &gates, key, value);
}

int core_reads_get_without_read_lease(struct core_reads *reads, struct core_gates *const *pointer,
    struct myco_slice key, struct myco_value *value)
{
    struct myco_table_reader *reader = myco_domain_enter(reads->domain);
    struct core_gates *gates = LOAD_ACQUIRE(pointer);
    if (!gates) return leave_without_gates(reader);
    struct direct_read lookup;
    begin_read(gates, key, myco_hash(key.data, key.size), &lookup);
    if (lookup.kind == CORE_GATE_REPLICA) lookup.table = NULL;
    return finish_read(gates, key, &lookup, value, reader);
}

/* Prefetches the entries of all keys, so that the cache misses overlap. */
static void begin_batch(struct core_read_batch *batch)
{
    struct direct_read *lookups = batch->lookups;
    batch->reader = myco_domain_enter(batch->gates->reads->domain);
    for (size_t i = 0; i < batch->count; i++) {
        struct myco_slice key = batch->keys[i];
        begin_read(batch->gates, key, myco_hash(key.data, key.size), &lookups[i]);
        if (lookups[i].table) myco_table_prefetch_bucket(lookups[i].table, lookups[i].hash);
    }
    for (size_t i = 0; i < batch->count; i++)
        if (lookups[i].table) myco_table_prefetch_entry(lookups[i].table, lookups[i].hash);
}

static void look_up_batch(struct core_read_batch *batch)
{
    bool is_compressed = LOAD_RELAXED(&batch->gates->compress_min_bytes) != 0;
    for (size_t i = 0; i < batch->count; i++)
        batch->lookups[i].status =
            lookup_key(&batch->lookups[i], batch->keys[i], is_compressed, &batch->values[i]);
}

static void validate_batch(struct core_read_batch *batch)
{
    unsigned thread_index = myco_table_reader_index(batch->reader);
    for (size_t i = 0; i < batch->count; i++) {
        const struct direct_read *lookup = &batch->lookups[i];
        int status = batch->statuses[i] =
            validate_read(batch->gates->reads, lookup, &batch->clock, &batch->values[i]);
        count_lookup(batch->gates, lookup->gate, batch->keys[i], thread_index, status);
    }
    myco_domain_leave(batch->reader);
}

bool core_read_batch_step(struct core_read_batch *batch)
{
    switch (batch->step) {
    case CORE_READ_BEGIN: begin_batch(batch); break;
    case CORE_READ_LOOK_UP: look_up_batch(batch); break;
    case CORE_READ_CLOCK: batch->clock = read_clock_and_deadlines(batch->gates->reads); break;
    case CORE_READ_VALIDATE: validate_batch(batch); return false;
    }
    batch->step++;
    return true;
}

bool core_reads_compress_value(
    const struct core_gates *gates, struct myco_slice value, struct myco_buf *stored)
{
    uint32_t size_min = LOAD_RELAXED(&gates->compress_min_bytes);
    if (size_min) myco_compress(value, size_min, stored);
    return size_min != 0;
}

int core_reads_decompress(const struct core_gates *gates, struct myco_value *value)
{
    struct myco_value stored = *value;
    if (!LOAD_RELAXED(&gates->compress_min_bytes)) return 0;
    *value = (struct myco_value){0};
    int rc = copy_decompressed(myco_bytes(stored.data, stored.size), stored.version, value);
    if (rc == 0) value->expires_in_ms = stored.expires_in_ms;
    myco_value_release(&stored);
    return rc;
}

void core_reads_get_many(struct core_gates *gates, const struct myco_slice *keys, size_t count,
    struct myco_value *values, int *statuses)
{
    struct core_read_batch batch;
    for (size_t start = 0; start < count; start += batch.count) {
        size_t left = count - start;
        batch.gates = gates;
        batch.keys = keys + start;
        batch.count = left < CORE_READ_BATCH_KEYS_MAX ? left : CORE_READ_BATCH_KEYS_MAX;
        batch.values = values + start;
        batch.statuses = statuses + start;
        batch.step = CORE_READ_BEGIN;
        while (core_read_batch_step(&batch)) continue;
    }
}
