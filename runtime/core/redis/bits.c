/* Commands of the bits of a string. Bit 0 is the highest of its first byte; behind its end are
 * zeros. */
#include <string.h>

#include "core/redis/types.h"

#define NO_OFFSET "ERR bit offset is not an integer or out of range"
#define BITS_MAX  (INT64_C(1) << 32) /* what Redis has, and may be read; values are shorter here */

static unsigned byte_at(struct myco_slice value, uint64_t at)
{
    return at < value.size ? ((const uint8_t *)value.data)[at] : 0;
}

static uint64_t get_bits(struct myco_slice value, uint64_t from, unsigned count)
{
    uint64_t bits = 0;
    for (uint64_t at = from; at < from + count; at++)
        bits = bits << 1 | (byte_at(value, at / 8) >> (7 - at % 8) & 1);
    return bits;
}

static void set_bits(uint8_t *bytes, uint64_t from, unsigned count, uint64_t bits)
{
    for (uint64_t at = from + count; at-- > from; bits >>= 1) {
        unsigned mask = 0x80u >> at % 8;
        bytes[at / 8] = (uint8_t)(bits & 1 ? bytes[at / 8] | mask : bytes[at / 8] & ~mask);
    }
}

/* `width` not 0: "#3" is three times that. */
static bool read_offset(
    const struct redis_call *call, uint32_t argument, unsigned width, uint64_t *offset)
{
    struct myco_slice text = call->arguments[argument];
    bool counts = width && text.size && *(const char *)text.data == '#';
    int64_t number, unit = counts ? width : 1;
    if (counts) text = myco_bytes((const char *)text.data + 1, text.size - 1);
    if (!myco_resp_number(text, &number) || number < 0 || number > (BITS_MAX - 1) / unit)
        return redis_refuse(call, NO_OFFSET);
    *offset = (uint64_t)(number * unit);
    return true;
}

/* ── single bits ── */

void redis_do_getbit(struct redis_call *call)
{
    struct redis_entry entry;
    uint64_t offset = 0;
    bool there;
    if (read_offset(call, 2, 0, &offset) && redis_string(call, call->arguments[1], &entry, &there))
        myco_resp_integer(call->out, (int64_t)get_bits(entry.value, offset, 1));
}

void redis_do_setbit(struct redis_call *call)
{
    struct redis_entry entry;
    uint64_t offset = 0, bit = redis_is_word(call->arguments[3], "1");
    bool there;
    if (!read_offset(call, 2, 0, &offset)) return;
    if (!bit && !redis_is_word(call->arguments[3], "0")) {
        myco_resp_error(call->out, "ERR bit is not an integer or out of range");
        return;
    }
    if (!redis_string(call, call->arguments[1], &entry, &there)) return;
    uint64_t former = get_bits(entry.value, offset, 1);
    if (bit != former || offset / 8 >= entry.value.size) {
        uint8_t *bytes = redis_widen(call, &entry.value, offset / 8 + 1);
        if (!bytes) return;
        set_bits(bytes, offset, 1, bit);
        if (!redis_put_again(call, &entry, there)) return;
    }
    myco_resp_integer(call->out, (int64_t)former);
}

/* ── ranges ── */

struct range {
    int64_t first, last; /* as they were given; then bits, both within the value */
    bool of_bits;
};

/* [first [last [BYTE|BIT]]] */
static bool read_range(const struct redis_call *call, uint32_t at, struct range *range)
{
    *range = (struct range){0, -1, false};
    if (call->count > at + 3) return redis_refuse(call, REDIS_SYNTAX);
    if (call->count > at && !redis_integer(call, at, &range->first)) return false;
    if (call->count > at + 1 && !redis_integer(call, at + 1, &range->last)) return false;
    if (call->count < at + 3) return true;
    range->of_bits = redis_is_word(call->arguments[at + 2], "bit");
    return range->of_bits || redis_is_word(call->arguments[at + 2], "byte") ||
           redis_refuse(call, REDIS_SYNTAX);
}

/* false: it is empty. */
static bool place_range(struct range *range, size_t size)
{
    int64_t unit = range->of_bits ? 1 : 8, all = (int64_t)size * 8 / unit;
    if (range->first < 0) range->first = range->first < -all ? 0 : range->first + all;
    if (range->last < 0) range->last = range->last < -all ? 0 : range->last + all;
    if (range->last >= all) range->last = all - 1;
    if (range->first > range->last) return false;
    range->first *= unit;
    range->last = range->last * unit + unit - 1;
    return true;
}

/* The bits of a byte that lie in the range. */
static unsigned mask_at(const struct range *range, int64_t at)
{
    unsigned mask = at == range->first / 8 ? 0xffu >> (range->first & 7) : 0xffu;
    return at == range->last / 8 ? mask & 0xff80u >> (range->last & 7) : mask;
}

static int64_t count_ones(const uint8_t *bytes, const struct range *range)
{
    int64_t count = 0;
    for (int64_t at = range->first / 8; at <= range->last / 8; at++) {
        count += __builtin_popcount(bytes[at] & mask_at(range, at));
        for (uint64_t word; at + 8 < range->last / 8; at += 8) { /* what lies between the ends */
            memcpy(&word, bytes + at + 1, sizeof word);
            count += __builtin_popcountll(word);
        }
    }
    return count;
}

void redis_do_bitcount(struct redis_call *call)
{
    struct redis_entry entry;
    struct range range;
    bool there;
    if (!read_range(call, 2, &range)) return;
    if (call->count == 3) {
        myco_resp_error(call->out, REDIS_SYNTAX);
        return;
    }
    if (!redis_string(call, call->arguments[1], &entry, &there)) return;
    bool is_backwards = range.first < 0 && range.first > range.last;
    bool has_any = !is_backwards && place_range(&range, entry.value.size);
    myco_resp_integer(call->out, has_any ? count_ones(entry.value.data, &range) : 0);
}

/* -1: nowhere. */
static int64_t find_bit(const uint8_t *bytes, const struct range *range, bool bit)
{
    for (int64_t at = range->first / 8; at <= range->last / 8; at++) {
        unsigned found = (bit ? bytes[at] : ~(unsigned)bytes[at]) & mask_at(range, at);
        if (found) return at * 8 + __builtin_clz(found) - 24;
    }
    return -1;
}

/* Who names no end finds a zero behind the value. */
void redis_do_bitpos(struct redis_call *call)
{
    struct redis_entry entry;
    struct range range;
    int64_t bit;
    bool there;
    if (!redis_integer(call, 2, &bit)) return;
    if (bit != 0 && bit != 1) {
        myco_resp_error(call->out, "ERR The bit argument must be 1 or 0.");
        return;
    }
    if (!read_range(call, 3, &range) || !redis_string(call, call->arguments[1], &entry, &there))
        return;
    int64_t found = there || bit ? -1 : 0;
    if (place_range(&range, entry.value.size)) {
        found = find_bit(entry.value.data, &range, bit);
        if (found < 0 && !bit && call->count < 5) found = range.last + 1;
    }
    myco_resp_integer(call->out, found);
}

/* ── BITOP ── */

enum operation { AND, OR, XOR, NOT, OPERATIONS };

static void operate(enum operation operation, uint8_t *bytes, size_t size, struct myco_slice value)
{
    for (size_t i = 0; i < (operation == AND ? size : value.size); i++) {
        unsigned byte = byte_at(value, i);
        if (operation == AND)
            bytes[i] &= (uint8_t)byte;
        else if (operation == OR)
            bytes[i] |= (uint8_t)byte;
        else
            bytes[i] ^= (uint8_t)byte;
    }
}

static bool read_operation(const struct redis_call *call, enum operation *operation)
{
    static const char *const words[] = {"and", "or", "xor", "not"};
    *operation = AND;
    while (*operation < OPERATIONS && !redis_is_word(call->arguments[1], words[*operation]))
        ++*operation;
    if (*operation == OPERATIONS) return redis_refuse(call, REDIS_SYNTAX);
    return *operation != NOT || call->count == 4 ||
           redis_refuse(call, "ERR BITOP NOT must be called with a single source key.");
}

void redis_do_bitop(struct redis_call *call)
{
    struct redis_run *run = call->run;
    struct redis_entry entry;
    enum operation operation;
    size_t size = 0;
    bool there;
    if (!read_operation(call, &operation)) return;
    struct myco_slice *values =
        (struct myco_slice *)(void *)redis_make(run, call->count * sizeof *values);
    if (!values) return;
    for (uint32_t i = 3; i < call->count; i++) {
        if (!redis_string(call, call->arguments[i], &entry, &there)) return;
        values[i] = entry.value;
        if (entry.value.size > size) size = entry.value.size;
    }
    uint8_t *bytes = (uint8_t *)redis_make(run, size);
    if (!bytes) return;
    memset(bytes, operation == AND || operation == NOT ? 0xff : 0, size);
    for (uint32_t i = 3; i < call->count; i++) operate(operation, bytes, size, values[i]);
    struct myco_slice key = call->arguments[2];
    if (size && !redis_put(call, key, myco_bytes(bytes, size), redis_default_expiry(run))) return;
    if (!size && redis_look(run, key, &entry)) redis_del(run, key);
    myco_resp_integer(call->out, (int64_t)size);
}

/* ── BITFIELD ── */

enum overflow { WRAP, SATURATE, FAIL };

struct field {
    enum { GET, SET, ADD, NOTHING } what;
    enum overflow overflow; /* stays for those that follow */
    bool has_sign;
    unsigned width;
    uint64_t offset;
    int64_t number;
};

/* "i16", "u8" */
static bool read_type(const struct redis_call *call, uint32_t argument, struct field *field)
{
    const char *text = call->arguments[argument].data;
    size_t size = call->arguments[argument].size;
    int64_t width = 0;
    field->has_sign = size && (*text | 32) == 'i';
    bool right = (field->has_sign || (size && (*text | 32) == 'u')) &&
                 myco_resp_number(myco_bytes(text + 1, size - 1), &width) && width >= 1 &&
                 width <= 63 + field->has_sign;
    field->width = right ? (unsigned)width : 1;
    return right || redis_refuse(call, "ERR Invalid bitfield type. Use something like i16 u8. "
                                       "Note that u64 is not supported but i64 is.");
}

static bool read_overflow(const struct redis_call *call, uint32_t argument, struct field *field)
{
    struct myco_slice word = call->arguments[argument];
    field->overflow = redis_is_word(word, "sat") ? SATURATE : WRAP;
    if (redis_is_word(word, "fail")) field->overflow = FAIL;
    return field->overflow != WRAP || redis_is_word(word, "wrap") ||
           redis_refuse(call, "ERR Invalid OVERFLOW type specified");
}

/* The one at *at, which goes on to the next. */
static bool read_field(const struct redis_call *call, uint32_t *at, struct field *field)
{
    static const char *const words[] = {"get", "set", "incrby", "overflow"};
    static const uint32_t counts[] = {3, 4, 4, 2};
    uint32_t from = *at;
    field->what = GET;
    while (field->what < NOTHING && !redis_is_word(call->arguments[from], words[field->what]))
        field->what++;
    *at += counts[field->what];
    if (*at > call->count || !redis_is_word(call->arguments[from], words[field->what]))
        return redis_refuse(call, REDIS_SYNTAX);
    if (field->what == NOTHING) return read_overflow(call, from + 1, field);
    return read_type(call, from + 1, field) &&
           read_offset(call, from + 2, field->width, &field->offset) &&
           (field->what == GET || redis_integer(call, from + 3, &field->number));
}

/* What its lowest bits are as such a field. */
static int64_t number_of(const struct field *field, uint64_t bits)
{
    uint64_t top = UINT64_C(1) << (field->width - 1);
    bits &= top | (top - 1);
    return (int64_t)(field->has_sign ? (bits ^ top) - top : bits);
}

/* false: it does not fit, and is to fail then. */
static bool compute(const struct field *field, int64_t former, int64_t *next)
{
    int64_t max = (int64_t)((UINT64_C(1) << (field->width - field->has_sign)) - 1);
    int64_t min = field->has_sign ? -max - 1 : 0;
    bool is_beyond = __builtin_add_overflow(field->what == ADD ? former : 0, field->number, next);
    if (!is_beyond && *next >= min && *next <= max) return true;
    bool is_low = field->number < 0 && (field->has_sign || field->what == ADD);
    *next = field->overflow == WRAP ? number_of(field, (uint64_t)*next) : is_low ? min : max;
    return field->overflow != FAIL;
}

/* `bytes` are those of the value, when it is written. Whether that became another. */
static bool run_field(const struct redis_call *call, const struct field *field,
    struct myco_slice value, uint8_t *bytes)
{
    int64_t former = number_of(field, get_bits(value, field->offset, field->width)), next = former;
    if (field->what != GET && !compute(field, former, &next)) {
        myco_resp_null(call->out, call->run->version);
        return false;
    }
    if (bytes && next != former) set_bits(bytes, field->offset, field->width, (uint64_t)next);
    myco_resp_integer(call->out, field->what == ADD ? next : former);
    return next != former;
}

void redis_do_bitfield(struct redis_call *call)
{
    struct redis_entry entry;
    struct field field = {.width = 1};
    size_t count = 0, size = 0; /* size: bytes that are written to */
    bool there;
    for (uint32_t at = 2; at < call->count; count += field.what != NOTHING) {
        if (!read_field(call, &at, &field)) return;
        size_t end = (field.offset + field.width + 7) / 8;
        if ((field.what == SET || field.what == ADD) && end > size) size = end;
    }
    if (size && call->command == REDIS_DO_bitfield_ro) {
        myco_resp_error(call->out, "ERR BITFIELD_RO only supports the GET subcommand");
        return;
    }
    if (!redis_string(call, call->arguments[1], &entry, &there)) return;
    bool changed = size > entry.value.size;
    uint8_t *bytes = size ? redis_widen(call, &entry.value, size) : NULL;
    if (size && !bytes) return;
    if (changed && !redis_put_again(call, &entry, there)) return; /* or nothing is replied */
    myco_resp_array(call->out, count);
    field.overflow = WRAP;
    for (uint32_t at = 2; at < call->count && read_field(call, &at, &field);)
        if (field.what != NOTHING) changed |= run_field(call, &field, entry.value, bytes);
    if (changed) redis_put_again(call, &entry, there);
}

void redis_do_bitfield_ro(struct redis_call *call)
{
    redis_do_bitfield(call);
}
