/* HyperLogLog: about how many different elements there were, in 12 KiB at most. Values are strings
 * as Redis has them, and elements are hashed as there: so one that is imported goes on counting.
 *
 *     "HYLL" │ u8 is sparse │ 3 bytes 0 │ u64 the count; with its highest bit set: not known │ …
 *
 *     dense    16,384 registers of 6 bits, the lowest bit first
 *     sparse   runs of them:  00nnnnnn  n + 1 zeros     01nnnnnn nnnnnnnn  n + 1 zeros
 *                             1vvvvvnn  n + 1 times v + 1
 *
 * The estimate is that of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
 * sketches" (2017). */
#include <math.h>
#include <string.h>

#include "core/redis/types.h"

#define INDEX_BITS  14
#define REGISTERS   (1u << INDEX_BITS)
#define RANK_MAX    (64 - INDEX_BITS + 1)
#define HEAD_SIZE   16
#define DENSE_SIZE  (HEAD_SIZE + REGISTERS * 6 / 8)
#define SPARSE_MAX  3000 /* bytes: what is longer becomes dense */
#define SPARSE_RANK 32   /* likewise what has a higher register */
#define NOT_KNOWN   0x80 /* in the last byte of the head */

struct sketch {
    uint8_t registers[REGISTERS];
    bool dense;
};

/* ── elements ── */

/* MurmurHash64A, with Redis' seed. */
static uint64_t hash_of(struct myco_slice element)
{
    const uint64_t factor = UINT64_C(0xc6a4a7935bd1e995);
    struct myco_reader in = myco_reader(element.data, element.size);
    uint64_t hash = UINT64_C(0xadc83b19) ^ element.size * factor;
    while (myco_read_left(&in) >= 8) {
        uint64_t word = myco_read_u64(&in) * factor;
        hash = (hash ^ (word ^ word >> 47) * factor) * factor;
    }
    for (unsigned shift = 0; myco_read_left(&in); shift += 8)
        hash ^= (uint64_t)myco_read_u8(&in) << shift;
    if (element.size % 8) hash *= factor;
    hash = (hash ^ hash >> 47) * factor;
    return hash ^ hash >> 47;
}

/* Whether the register was lower. */
static bool raise_to(struct sketch *sketch, unsigned index, unsigned rank)
{
    if (sketch->registers[index] >= rank) return false;
    sketch->registers[index] = (uint8_t)rank;
    return true;
}

static bool add(struct sketch *sketch, struct myco_slice element)
{
    uint64_t hash = hash_of(element), rest = hash >> INDEX_BITS | UINT64_C(1) << (RANK_MAX - 1);
    return raise_to(sketch, hash % REGISTERS, (unsigned)__builtin_ctzll(rest) + 1);
}

/* ── values ── */

static void merge_dense(struct sketch *sketch, const uint8_t *bytes)
{
    for (unsigned index = 0; index < REGISTERS; bytes += 3) {
        uint32_t four = bytes[0] | (uint32_t)bytes[1] << 8 | (uint32_t)bytes[2] << 16;
        for (unsigned i = 0; i < 4; i++) raise_to(sketch, index++, four >> 6 * i & 63);
    }
    sketch->dense = true;
}

/* false: its runs are not all registers. */
static bool merge_sparse(struct sketch *sketch, struct myco_reader in)
{
    unsigned index = 0;
    while (myco_read_left(&in)) {
        unsigned byte = myco_read_u8(&in), rank = byte & 0x80 ? (byte >> 2 & 31) + 1 : 0;
        unsigned count = 1 + (rank ? byte & 3 : byte & 63);
        if (!rank && byte & 0x40) count = 1 + ((byte & 63) << 8 | myco_read_u8(&in));
        if (count > REGISTERS - index) return false;
        for (unsigned i = 0; rank && i < count; i++) raise_to(sketch, index + i, rank);
        index += count;
    }
    return index == REGISTERS && !in.bad;
}

/* Adds what a key has. false: the reply says what is wrong with that. */
static bool merge(struct redis_call *call, uint32_t argument, struct sketch *sketch,
    struct redis_entry *entry, bool *there)
{
    if (!redis_string(call, call->arguments[argument], entry, there)) return false;
    if (!*there) return true;
    const uint8_t *bytes = entry->value.data;
    size_t size = entry->value.size;
    if (size < HEAD_SIZE || memcmp(bytes, "HYLL", 4) != 0 || bytes[4] > 1 ||
        (!bytes[4] && size != DENSE_SIZE))
        return redis_refuse(call, "WRONGTYPE Key is not a valid HyperLogLog string value.");
    if (!bytes[4]) merge_dense(sketch, bytes + HEAD_SIZE);
    return !bytes[4] || merge_sparse(sketch, myco_reader(bytes + HEAD_SIZE, size - HEAD_SIZE)) ||
           redis_refuse(call, "INVALIDOBJ Corrupted HLL object detected");
}

/* Where it ends; NULL: it can't be sparse. */
static uint8_t *write_sparse(const struct sketch *sketch, uint8_t *to, const uint8_t *end)
{
    for (unsigned index = 0, count; index < REGISTERS; index += count) {
        unsigned rank = sketch->registers[index], most = rank ? 4 : REGISTERS;
        for (count = 1; count < most && index + count < REGISTERS; count++)
            if (sketch->registers[index + count] != rank) break;
        if (rank > SPARSE_RANK || to + (count > 64 ? 2 : 1) > end) return NULL;
        if (count > 64) *to++ = (uint8_t)(0x40 | (count - 1) >> 8);
        *to++ = (uint8_t)(rank ? 0x80 | (rank - 1) << 2 | (count - 1) : count - 1);
    }
    return to;
}

static uint8_t *write_dense(const struct sketch *sketch, uint8_t *to)
{
    for (unsigned index = 0; index < REGISTERS;) {
        uint32_t four = 0;
        for (unsigned i = 0; i < 4; i++) four |= (uint32_t)sketch->registers[index++] << 6 * i;
        for (unsigned i = 0; i < 3; i++) *to++ = (uint8_t)(four >> 8 * i);
    }
    return to;
}

/* To the key that argument 1 is, which had that entry. */
static bool put(
    struct redis_call *call, const struct sketch *sketch, struct redis_entry *entry, bool there)
{
    uint8_t bytes[DENSE_SIZE] = {'H', 'Y', 'L', 'L', [HEAD_SIZE - 1] = NOT_KNOWN};
    const uint8_t *end =
        sketch->dense ? NULL : write_sparse(sketch, bytes + HEAD_SIZE, bytes + SPARSE_MAX);
    bytes[4] = end != NULL;
    if (!end) end = write_dense(sketch, bytes + HEAD_SIZE);
    entry->value = myco_bytes(bytes, (size_t)(end - bytes));
    return redis_widen(call, &entry->value, 0) && redis_put_again(call, entry, there);
}

/* ── the estimate ── */

/* For the share of registers that are 0. */
static double sigma(double share)
{
    double sum = share, before, weight = 1;
    do {
        share *= share;
        before = sum;
        sum += share * weight;
        weight *= 2;
    } while (sum != before);
    return sum;
}

/* For the share of those that are not full. */
static double tau(double share)
{
    double sum = 1 - share, before, weight = 1;
    if (share == 0) return 0;
    do {
        share = sqrt(share);
        before = sum;
        weight /= 2;
        sum -= (1 - share) * (1 - share) * weight;
    } while (sum != before);
    return sum / 3;
}

static int64_t estimate(const struct sketch *sketch)
{
    const double all = REGISTERS;
    unsigned counts[64] = {0};
    for (unsigned i = 0; i < REGISTERS; i++) counts[sketch->registers[i]]++;
    if (counts[0] == REGISTERS) return 0;
    double sum = all * tau(1 - counts[RANK_MAX] / all);
    for (unsigned rank = RANK_MAX - 1; rank > 0; rank--) sum = (sum + counts[rank]) / 2;
    sum += all * sigma(counts[0] / all);
    double count = sum > 0 ? all * all / (2 * M_LN2) / sum : INFINITY;
    return count < 0x1p63 ? llround(count) : INT64_MAX;
}

/* ── commands ── */

void redis_do_pfadd(struct redis_call *call)
{
    struct sketch sketch = {0};
    struct redis_entry entry;
    bool there;
    if (!merge(call, 1, &sketch, &entry, &there)) return;
    bool changed = !there;
    for (uint32_t i = 2; i < call->count; i++) changed |= add(&sketch, call->arguments[i]);
    if (!changed || put(call, &sketch, &entry, there)) myco_resp_integer(call->out, changed);
}

/* It counts each time, and does not keep the count in the value: so it only reads. */
void redis_do_pfcount(struct redis_call *call)
{
    struct sketch sketch = {0};
    struct redis_entry entry;
    bool there;
    for (uint32_t i = 1; i < call->count; i++)
        if (!merge(call, i, &sketch, &entry, &there)) return;
    myco_resp_integer(call->out, estimate(&sketch));
}

void redis_do_pfmerge(struct redis_call *call)
{
    struct sketch sketch = {0};
    struct redis_entry entry, other;
    bool there, other_there;
    if (!merge(call, 1, &sketch, &entry, &there)) return;
    for (uint32_t i = 2; i < call->count; i++)
        if (!merge(call, i, &sketch, &other, &other_there)) return;
    if (put(call, &sketch, &entry, there)) myco_resp_text(call->out, "OK");
}
