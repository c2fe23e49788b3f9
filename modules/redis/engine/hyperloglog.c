/* HyperLogLog estimates the number of distinct elements in at most 12 KiB. The encoding and the
 * hash function are those of Redis, so an imported value continues to count correctly.
 *
 *     "HYLL" │ u8 is sparse │ 3 zero bytes │ u64 cached count, invalid if its top bit is set │ …
 *
 *     dense    16,384 registers of 6 bits, the lowest bit first
 *     sparse   runs of registers:  00nnnnnn  n + 1 zeros     01nnnnnn nnnnnnnn  n + 1 zeros
 *                                  1vvvvvnn  n + 1 times v + 1
 *
 * The estimator is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
 * sketches" (2017). */
#include <math.h>
#include <string.h>

#include "platform/optional_result.h"
#include "redis/engine/string_value.h"
#include "redis/engine/work_budget.h"

#define REGISTER_INDEX_BITS       14
#define REGISTER_COUNT            (1u << REGISTER_INDEX_BITS)
#define RANK_MAX                  (64 - REGISTER_INDEX_BITS + 1)
#define HEADER_SIZE               16
#define DENSE_VALUE_SIZE          (HEADER_SIZE + REGISTER_COUNT * 6 / 8)
#define SPARSE_SIZE_MAX           3000 /* A larger sparse value is converted to dense. */
#define SPARSE_REGISTER_VALUE_MAX 32   /* A register above this value needs the dense encoding. */
#define CARDINALITY_STALE         0x80 /* Flag in the header's last byte: the cached count is stale. */

#define SKETCH_PASS_WORK_UNITS 2000 /* The work budget charged for one pass over all registers. */
/* Adding more elements decodes a sparse value instead of editing it. */
#define IN_PLACE_ELEMENTS_MAX      32
#define SPARSE_RUN_SPLIT_BYTES_MAX 5 /* Splitting a sparse run yields at most this many bytes. */

struct hll_sketch {
    uint8_t registers[REGISTER_COUNT];
    bool is_dense;
};

/* MurmurHash64A, with Redis' seed. */
static uint64_t murmur_hash(struct myco_slice element)
{
    const uint64_t multiplier = UINT64_C(0xc6a4a7935bd1e995);
    struct myco_reader in = myco_reader(element.data, element.size);
    uint64_t hash = UINT64_C(0xadc83b19) ^ element.size * multiplier;
    while (myco_read_left(&in) >= 8) {
        uint64_t word = myco_read_u64(&in) * multiplier;
        hash = (hash ^ (word ^ word >> 47) * multiplier) * multiplier;
    }
    for (unsigned shift = 0; myco_read_left(&in); shift += 8)
        hash ^= (uint64_t)myco_read_u8(&in) << shift;
    if (element.size % 8) hash *= multiplier;
    hash = (hash ^ hash >> 47) * multiplier;
    return hash ^ hash >> 47;
}

/* Returns whether the register has changed. */
MYCO_OPTIONAL_RESULT static bool raise_register(
    struct hll_sketch *sketch, unsigned index, unsigned rank)
{
    if (sketch->registers[index] >= rank) return false;
    sketch->registers[index] = (uint8_t)rank;
    return true;
}

/* Returns the element's rank, and the register that it belongs to in *index. */
static unsigned element_rank(struct myco_slice element, unsigned *index)
{
    uint64_t hash = murmur_hash(element);
    uint64_t high_bits = hash >> REGISTER_INDEX_BITS | UINT64_C(1) << (RANK_MAX - 1);
    *index = hash % REGISTER_COUNT;
    return (unsigned)__builtin_ctzll(high_bits) + 1;
}

static bool charge_element(struct redis_run *run, struct myco_slice element)
{
    return redis_charge(run, 3 + element.size / 32);
}

static void merge_dense(struct hll_sketch *sketch, const uint8_t *bytes)
{
    for (unsigned index = 0; index < REGISTER_COUNT; bytes += 3) {
        uint32_t packed = bytes[0] | (uint32_t)bytes[1] << 8 | (uint32_t)bytes[2] << 16;
        for (unsigned i = 0; i < 4; i++) raise_register(sketch, index++, packed >> 6 * i & 63);
    }
    sketch->is_dense = true;
}

/* Merges a sparse value into the sketch. Returns false unless it covers exactly all registers. */
static bool merge_sparse(struct hll_sketch *sketch, struct myco_reader in)
{
    unsigned index = 0;
    while (myco_read_left(&in)) {
        unsigned byte = myco_read_u8(&in), rank = byte & 0x80 ? (byte >> 2 & 31) + 1 : 0;
        unsigned count = 1 + (rank ? byte & 3 : byte & 63);
        if (!rank && byte & 0x40) count = 1 + ((byte & 63) << 8 | myco_read_u8(&in));
        if (count > REGISTER_COUNT - index) return false;
        for (unsigned i = 0; rank && i < count; i++) raise_register(sketch, index + i, rank);
        index += count;
    }
    return index == REGISTER_COUNT && !in.failed;
}

/* Opens a key and reads its header. Returns false after replying with an error. */
static bool open_sketch(struct redis_call *call, uint32_t argument, struct redis_string *string,
    uint8_t header[HEADER_SIZE])
{
    if (!redis_string_open(call, call->arguments[argument], string)) return false;
    redis_string_read(&string->entry, 0, HEADER_SIZE, header);
    bool is_valid = string->size >= HEADER_SIZE && memcmp(header, "HYLL", 4) == 0 &&
                    header[4] <= 1 && (header[4] || string->size == DENSE_VALUE_SIZE);
    return !string->exists || is_valid ||
           redis_reject(call, "WRONGTYPE Key is not a valid HyperLogLog string value.");
}

/* Merges a key's value into the sketch. Returns false after an error reply. */
static bool merge_into_sketch(struct redis_call *call, uint32_t argument, struct hll_sketch *sketch,
    struct redis_string *string)
{
    uint8_t header[HEADER_SIZE], buffer[DENSE_VALUE_SIZE - HEADER_SIZE];
    if (!redis_charge(call->run, 10) || !open_sketch(call, argument, string, header)) return false;
    if (!string->exists) return true;
    if (!redis_charge(call->run, SKETCH_PASS_WORK_UNITS)) return false;
    size_t body_size = string->size - HEADER_SIZE;
    if (body_size > sizeof buffer && !redis_string_flatten(call->run, &string->entry)) return false;
    const uint8_t *bytes = redis_string_view(&string->entry, HEADER_SIZE, body_size, buffer);
    if (!header[4]) merge_dense(sketch, bytes);
    return !header[4] || merge_sparse(sketch, myco_reader(bytes, body_size)) ||
           redis_reject(call, "INVALIDOBJ Corrupted HLL object detected");
}

/* Writes one run of the sparse encoding, unless it is empty. Returns its end. */
static uint8_t *write_run(uint8_t *to, unsigned rank, unsigned count)
{
    if (count > 64) *to++ = (uint8_t)(0x40 | (count - 1) >> 8);
    if (count) *to++ = (uint8_t)(rank ? 0x80 | (rank - 1) << 2 | (count - 1) : count - 1);
    return to;
}

/* Writes the sparse encoding. Returns its end, or NULL if the sketch must be dense. */
static uint8_t *write_sparse(const struct hll_sketch *sketch, uint8_t *to, const uint8_t *end)
{
    for (unsigned index = 0, count; index < REGISTER_COUNT; index += count) {
        unsigned rank = sketch->registers[index], count_max = rank ? 4 : REGISTER_COUNT;
        for (count = 1; count < count_max && index + count < REGISTER_COUNT; count++)
            if (sketch->registers[index + count] != rank) break;
        if (rank > SPARSE_REGISTER_VALUE_MAX || to + (count > 64 ? 2 : 1) > end) return NULL;
        to = write_run(to, rank, count);
    }
    return to;
}

static uint8_t *write_dense(const struct hll_sketch *sketch, uint8_t *to)
{
    for (unsigned index = 0; index < REGISTER_COUNT;) {
        uint32_t packed = 0;
        for (unsigned i = 0; i < 4; i++) packed |= (uint32_t)sketch->registers[index++] << 6 * i;
        for (unsigned i = 0; i < 3; i++) *to++ = (uint8_t)(packed >> 8 * i);
    }
    return to;
}

static bool store_sketch(
    struct redis_call *call, const struct hll_sketch *sketch, struct redis_string *string)
{
    uint8_t bytes[DENSE_VALUE_SIZE] = {'H', 'Y', 'L', 'L', [HEADER_SIZE - 1] = CARDINALITY_STALE};
    const uint8_t *end = sketch->is_dense
                             ? NULL
                             : write_sparse(sketch, bytes + HEADER_SIZE, bytes + SPARSE_SIZE_MAX);
    bytes[4] = end != NULL;
    if (!end) end = write_dense(sketch, bytes + HEADER_SIZE);
    return redis_charge(call->run, SKETCH_PASS_WORK_UNITS) &&
           redis_string_replace(call, string, myco_bytes(bytes, (size_t)(end - bytes)));
}

struct sparse_hyperloglog {
    uint8_t bytes[SPARSE_SIZE_MAX + SPARSE_RUN_SPLIT_BYTES_MAX];
    size_t byte_count;
    bool has_changed;
};

/* Joins adjacent runs of equal nonzero rank that start in [at, end). */
static void join_runs(struct sparse_hyperloglog *sparse, size_t at, size_t end)
{
    uint8_t *bytes = sparse->bytes;
    while (at < end && at + 1 < sparse->byte_count) {
        unsigned a = bytes[at], b = bytes[at + 1];
        if (a & 0x80 && a >> 2 == b >> 2 && (a & 3) + (b & 3) + 2 <= 4) {
            bytes[at] = (uint8_t)(a + (b & 3) + 1);
            memmove(bytes + at + 1, bytes + at + 2, --sparse->byte_count - at - 1);
        } else {
            at += a >> 6 == 1 ? 2 : 1;
        }
    }
}

/* Raises a register by splitting its run. False if the value must become dense, or is corrupt. */
static bool raise_sparse(struct sparse_hyperloglog *sparse, unsigned index, unsigned rank)
{
    uint8_t *bytes = sparse->bytes, split[SPARSE_RUN_SPLIT_BYTES_MAX];
    size_t previous_run_offset = HEADER_SIZE, at = HEADER_SIZE, width;
    unsigned run_length;
    for (;; index -= run_length, previous_run_offset = at, at += width) {
        if (at >= sparse->byte_count) return false;
        unsigned byte = bytes[at];
        width = byte >> 6 == 1 ? 2 : 1;
        if (at + width > sparse->byte_count) return false;
        run_length =
            1 + (width == 2 ? (byte & 63) << 8 | bytes[at + 1] : byte & (byte & 0x80 ? 3 : 63));
        if (index < run_length) break;
    }
    unsigned old_rank = bytes[at] & 0x80 ? (bytes[at] >> 2 & 31u) + 1 : 0;
    if (old_rank >= rank) return true;
    if (rank > SPARSE_REGISTER_VALUE_MAX) return false;
    uint8_t *split_end = write_run(write_run(split, old_rank, index), rank, 1);
    size_t split_size = (size_t)(write_run(split_end, old_rank, run_length - index - 1) - split);
    memmove(bytes + at + split_size, bytes + at + width, sparse->byte_count - at - width);
    memcpy(bytes + at, split, split_size);
    sparse->byte_count = sparse->byte_count + split_size - width;
    join_runs(sparse, previous_run_offset, at + split_size);
    sparse->has_changed = true;
    return sparse->byte_count <= SPARSE_SIZE_MAX;
}

/* Adds elements to a copy of a sparse or missing value. On false, use add_to_decoded_sketch(). */
static bool try_add_to_sparse_sketch(
    struct redis_call *call, const struct redis_string *string, struct sparse_hyperloglog *sparse)
{
    static const uint8_t empty[] = {'H', 'Y', 'L', 'L', 1, [HEADER_SIZE] = 0x7f, 0xff};
    if (call->argc - 2 > IN_PLACE_ELEMENTS_MAX || string->size > SPARSE_SIZE_MAX) return false;
    sparse->byte_count = string->exists ? string->size : sizeof empty;
    sparse->has_changed = !string->exists;
    if (string->exists)
        redis_string_read(&string->entry, 0, string->size, sparse->bytes);
    else
        memcpy(sparse->bytes, empty, sizeof empty);
    sparse->bytes[HEADER_SIZE - 1] |= CARDINALITY_STALE;
    for (uint32_t i = 2; i < call->argc; i++) {
        unsigned index, rank = element_rank(call->arguments[i], &index);
        if (!redis_charge(call->run, sparse->byte_count / 16) ||
            !charge_element(call->run, call->arguments[i]) || !raise_sparse(sparse, index, rank))
            return false;
    }
    return true;
}

/* Runs PFADD on a dense-encoded value, in place. `flags` is the last byte of the value's header. */
static void pfadd_dense(struct redis_call *call, struct redis_string *string, uint8_t flags)
{
    bool has_changed = false;
    string->write_count = call->argc - 2;
    for (uint32_t i = 2; i < call->argc; i++) {
        if (!charge_element(call->run, call->arguments[i])) return;
        unsigned index, rank = element_rank(call->arguments[i], &index), shift = index * 6 % 8;
        size_t offset = HEADER_SIZE + index * 6 / 8, size = shift > 2 ? 2 : 1;
        uint8_t bytes[2] = {0};
        redis_string_read(&string->entry, offset, size, bytes);
        unsigned word = bytes[0] | (unsigned)bytes[1] << 8;
        if ((word >> shift & 63) >= rank) continue;
        word = (word & ~(63u << shift)) | rank << shift;
        bytes[0] = (uint8_t)word;
        bytes[1] = (uint8_t)(word >> 8);
        if (!redis_string_write(call, string, offset, myco_bytes(bytes, size))) return;
        has_changed = true;
    }
    if (has_changed && !(flags & CARDINALITY_STALE)) {
        flags |= CARDINALITY_STALE;
        if (!redis_string_write(call, string, HEADER_SIZE - 1, myco_bytes(&flags, 1))) return;
    }
    myco_resp_integer(call->out, has_changed);
}

static void add_to_decoded_sketch(struct redis_call *call)
{
    struct hll_sketch sketch = {0};
    struct redis_string string;
    if (!merge_into_sketch(call, 1, &sketch, &string)) return;
    bool has_changed = !string.exists;
    for (uint32_t i = 2; i < call->argc; i++) {
        if (!charge_element(call->run, call->arguments[i])) return;
        unsigned index, rank = element_rank(call->arguments[i], &index);
        has_changed |= raise_register(&sketch, index, rank);
    }
    if (!has_changed || store_sketch(call, &sketch, &string))
        myco_resp_integer(call->out, has_changed);
}

/* Ertl's sigma function, which corrects for the fraction of registers that are 0. */
static double ertl_sigma(double fraction)
{
    double sum = fraction, previous_sum, weight = 1;
    do {
        fraction *= fraction;
        previous_sum = sum;
        sum += fraction * weight;
        weight *= 2;
    } while (sum != previous_sum);
    return sum;
}

/* Ertl's tau function, which corrects the estimate for saturated registers. */
static double ertl_tau(double fraction)
{
    double sum = 1 - fraction, previous_sum, weight = 1;
    if (fraction == 0) return 0;
    do {
        fraction = sqrt(fraction);
        previous_sum = sum;
        weight /= 2;
        sum -= (1 - fraction) * (1 - fraction) * weight;
    } while (sum != previous_sum);
    return sum / 3;
}

static int64_t estimate_cardinality(const struct hll_sketch *sketch)
{
    const double register_count = REGISTER_COUNT;
    unsigned rank_counts[64] = {0};
    for (unsigned i = 0; i < REGISTER_COUNT; i++) rank_counts[sketch->registers[i]]++;
    if (rank_counts[0] == REGISTER_COUNT) return 0;
    double sum = register_count * ertl_tau(1 - rank_counts[RANK_MAX] / register_count);
    for (unsigned rank = RANK_MAX - 1; rank > 0; rank--) sum = (sum + rank_counts[rank]) / 2;
    sum += register_count * ertl_sigma(rank_counts[0] / register_count);
    double estimate = sum > 0 ? register_count * register_count / (2 * M_LN2) / sum : INFINITY;
    return estimate < 0x1p63 ? llround(estimate) : INT64_MAX;
}

void redis_do_pfadd(struct redis_call *call)
{
    struct redis_string string;
    struct sparse_hyperloglog sparse;
    uint8_t header[HEADER_SIZE];
    if (!open_sketch(call, 1, &string, header)) return;
    if (string.exists && !header[4])
        pfadd_dense(call, &string, header[HEADER_SIZE - 1]);
    else if (!try_add_to_sparse_sketch(call, &string, &sparse))
        add_to_decoded_sketch(call);
    else if (!sparse.has_changed ||
             redis_string_replace(call, &string, myco_bytes(sparse.bytes, sparse.byte_count)))
        myco_resp_integer(call->out, sparse.has_changed);
}

/* Unlike Redis, PFCOUNT does not cache the count in the value, so it never writes. */
void redis_do_pfcount(struct redis_call *call)
{
    struct hll_sketch sketch = {0};
    struct redis_string string;
    for (uint32_t i = 1; i < call->argc; i++)
        if (!merge_into_sketch(call, i, &sketch, &string)) return;
    if (redis_charge(call->run, SKETCH_PASS_WORK_UNITS))
        myco_resp_integer(call->out, estimate_cardinality(&sketch));
}

void redis_do_pfmerge(struct redis_call *call)
{
    struct hll_sketch sketch = {0};
    struct redis_string string, other;
    if (!merge_into_sketch(call, 1, &sketch, &string)) return;
    for (uint32_t i = 2; i < call->argc; i++)
        if (!merge_into_sketch(call, i, &sketch, &other)) return;
    if (store_sketch(call, &sketch, &string)) myco_resp_text(call->out, "OK");
}
