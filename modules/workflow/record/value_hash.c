/* Hashes of column values. See value_hash.h. */
#include "record/value_hash.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "record/datetime.h"
#include "record/float.h"
#include "record/json.h"
#include "record/json_string.h"
#include "record/number.h"
#include "record/remove_nul.h"

/* Each class of values has its own seed, so that NULL differs from 'null', and 1 from "1". */
enum hash_seed {
    SEED_NULL = 1,
    SEED_TEXT,
    SEED_NUMBER,
    SEED_FLOAT,
    SEED_DATETIME,
    SEED_LITERAL,
    SEED_LIST,
    SEED_MAP
};

enum { EXPONENT_MAX = 100000000 };

static uint64_t hash_bytes(enum hash_seed seed, struct myco_slice text)
{
    return myco_hash_mix(seed, myco_hash(text.size ? text.data : "", text.size));
}

static bool read_exponent(const char *pos, const char *end, int64_t *exponent)
{
    if (pos == end) return true;
    if (*pos != 'e' && *pos != 'E') return false;
    bool is_negative = ++pos < end && *pos == '-';
    if (pos < end && (*pos == '-' || *pos == '+')) pos++;
    if (pos == end) return false;
    int64_t value = 0;
    for (; pos < end && rec_is_digit(*pos) && value < EXPONENT_MAX; pos++)
        value = value * 10 + *pos - '0';
    *exponent += is_negative ? -value : value;
    return pos == end;
}

/* Hashes the sign, the significant digits and the exponent of a number of any length. */
static bool hash_number(struct myco_slice text, struct myco_buf *digits, uint64_t *hash)
{
    if (text.size == 0) return false;
    const char *pos = text.data, *end = pos + text.size;
    bool is_negative = *pos == '-', is_fraction = false;
    int64_t exponent = 0;
    pos += is_negative;
    if (pos == end || !rec_is_digit(*pos) || !myco_buf_reserve(digits, text.size)) return false;
    size_t digit_count = 0;
    for (; pos < end && (rec_is_digit(*pos) || (*pos == '.' && !is_fraction)); pos++) {
        if (*pos == '.') {
            is_fraction = true;
            continue;
        }
        exponent -= is_fraction;
        if (digit_count > 0 || *pos != '0') digits->data[digit_count++] = (uint8_t)*pos;
    }
    if (!read_exponent(pos, end, &exponent)) return false;
    for (; digit_count > 0 && digits->data[digit_count - 1] == '0'; digit_count--) exponent++;
    *hash = hash_bytes(SEED_NUMBER, (struct myco_slice){digits->data, digit_count});
    if (digit_count > 0) *hash = myco_hash_mix(*hash, (uint64_t)exponent * 2 + is_negative);
    return true;
}

static uint64_t hash_float(struct myco_slice text, enum rec_hash_kind kind)
{
    double value = rec_float_read(text.data, text.size);
    if (kind == REC_HASH_FLOAT32 && fabs(value) < 0x1.ffffffp127) value = (double)(float)value;
    value += 0.0; /* Turns -0.0 into 0.0, as not every database stores that sign. */
    return hash_bytes(SEED_FLOAT, (struct myco_slice){&value, sizeof value});
}

static struct myco_slice trim_fraction_zeros(struct myco_slice text)
{
    const char *bytes = text.data;
    if (text.size == 0 || !memchr(bytes, '.', text.size)) return text;
    while (bytes[text.size - 1] == '0') text.size--;
    text.size -= bytes[text.size - 1] == '.';
    return text;
}

static uint64_t hash_datetime(struct myco_slice text)
{
    struct rec_datetime datetime;
    if (text.size > 0 && rec_datetime_read(&datetime, text) && datetime.has_date) {
        int64_t second = datetime.seconds - (datetime.has_zone ? datetime.offset_s : 0);
        return myco_hash_mix(myco_hash_mix(SEED_DATETIME, (uint64_t)second), datetime.nanos);
    }
    text = trim_fraction_zeros(text);
    /* PostgreSQL tables store MySQL's zero date as -infinity. */
    bool is_zero =
        rec_text_equals(text, "0000-00-00") || rec_text_equals(text, "0000-00-00 00:00:00");
    return hash_bytes(SEED_TEXT, is_zero ? myco_str("-infinity") : text);
}

static uint64_t hash_uuid(struct myco_slice text)
{
    const char *chars = text.data;
    char digits[36];
    size_t count = 0;
    if (text.size > sizeof digits) return hash_bytes(SEED_TEXT, text);
    for (size_t i = 0; i < text.size; i++)
        if (chars[i] != '-') digits[count++] = (char)(chars[i] | (chars[i] >= 'A' ? 0x20 : 0));
    return hash_bytes(SEED_TEXT, myco_bytes(digits, count));
}

/* Hashes a duration of the form [-]H:MM:SS[.F] like its number of microseconds. */
static uint64_t hash_microseconds(struct myco_slice text)
{
    char chars[32] = {0}, *pos = chars;
    if (text.size == 0 || text.size >= sizeof chars || !memchr(text.data, ':', text.size))
        return hash_bytes(SEED_TEXT, text);
    memcpy(chars, text.data, text.size);
    bool is_negative = *pos == '-';
    uint64_t count = strtoull(pos + is_negative, &pos, 10);
    for (int i = 0; i < 2 && *pos == ':'; i++) count = count * 60 + strtoull(pos + 1, &pos, 10);
    pos += *pos == '.';
    for (int i = 0; i < 6; i++)
        count = count * 10 + (uint64_t)(rec_is_digit(*pos) ? *pos++ - '0' : 0);
    if (*pos) return hash_bytes(SEED_TEXT, text);
    snprintf(chars, sizeof chars, "%s%llu", is_negative ? "-" : "", (unsigned long long)count);
    return hash_bytes(SEED_TEXT, myco_str(chars));
}

struct json_hasher {
    struct myco_json json;
    struct myco_buf *scratch;
    struct myco_buf members; /* A stack of struct member for the open objects. */
};

struct hashed_json_member {
    uint64_t name_hash, value_hash, order;
};

static int compare_members(const void *a, const void *b)
{
    const struct hashed_json_member *left = a, *right = b;
    if (left->name_hash != right->name_hash) return left->name_hash < right->name_hash ? -1 : 1;
    return left->order < right->order ? -1 : left->order > right->order;
}

/* Hashes and pops the object members on `stack` from byte `begin` on. Their order does not affect
 * the hash. If a name is repeated, only its last value counts, as in PostgreSQL and MySQL. */
static uint64_t hash_members(struct myco_buf *stack, size_t begin)
{
    size_t member_count = (stack->size - begin) / sizeof(struct hashed_json_member);
    if (member_count == 0) return 0;
    struct hashed_json_member *members = (void *)(stack->data + begin);
    qsort(members, member_count, sizeof *members, compare_members);
    uint64_t hash = 0;
    for (size_t i = 0; i < member_count; i++)
        if (i + 1 == member_count || members[i + 1].name_hash != members[i].name_hash)
            hash += myco_hash_mix(members[i].name_hash, members[i].value_hash);
    stack->size = begin;
    return hash;
}

static uint64_t hash_json_string(struct myco_buf *scratch, struct myco_slice escaped)
{
    if (!myco_buf_reserve(scratch, escaped.size + 1)) return 0;
    return hash_bytes(
        SEED_TEXT, myco_bytes(scratch->data, rec_json_unescape(scratch->data, escaped)));
}

/* Hashes the value whose first token was just read. */
static uint64_t hash_json_value(struct json_hasher *hasher) /* NOLINT(misc-no-recursion) */
{
    struct myco_json *json = &hasher->json;
    uint64_t hash = 0;
    if (json->token == MYCO_JSON_STRING) return hash_json_string(hasher->scratch, json->text);
    if (json->token == MYCO_JSON_ARRAY) {
        while (myco_json_next_element(json)) hash = myco_hash_mix(hash, hash_json_value(hasher));
        return myco_hash_mix(SEED_LIST, hash);
    }
    if (json->token != MYCO_JSON_OBJECT)
        return hash_number(json->text, hasher->scratch, &hash)
                   ? hash
                   : hash_bytes(SEED_LITERAL, json->text);
    size_t members_start = hasher->members.size;
    for (struct myco_slice name; myco_json_next_member(json, &name);) {
        struct hashed_json_member member = {
            .name_hash = hash_json_string(hasher->scratch, name), .order = hasher->members.size};
        member.value_hash = hash_json_value(hasher);
        myco_buf_bytes(&hasher->members, &member, sizeof member);
    }
    return myco_hash_mix(SEED_MAP, hash_members(&hasher->members, members_start));
}

/* Hashes a cell as JSON. A cell that is escaped, or that is not valid JSON, is hashed as the
 * content of a JSON string. (JSON columns are already decoded; a text column may hold either.) */
static uint64_t hash_json(
    struct myco_slice text, const struct rec_cell *cell, struct myco_buf *scratch)
{
    if (cell->flags & REC_ESCAPED || text.size == 0) return hash_bytes(SEED_TEXT, text);
    struct json_hasher hasher = {
        .json = myco_json_reader(text, REC_JSON_DEPTH_MAX), .scratch = scratch};
    hasher.json.allow_flags =
        MYCO_JSON_ALLOW_LONE_HIGH_SURROGATES | MYCO_JSON_ALLOW_LONE_LOW_SURROGATES;
    uint64_t hash = myco_json_next_value(&hasher.json) ? hash_json_value(&hasher) : 0;
    if (hasher.members.failed) scratch->failed = true;
    myco_buf_free(&hasher.members);
    return myco_json_finish(&hasher.json) ? hash : hash_bytes(SEED_TEXT, text);
}

struct myco_slice rec_value_bytes(struct rec_batch *batch, const struct rec_cell *cell)
{
    if (cell->type == REC_NULL) return myco_str("");
    if (cell->type == REC_TRUE) return myco_str("true");
    return cell->type == REC_FALSE ? myco_str("false") : rec_plain_text(batch, cell);
}

uint64_t rec_value_hash(struct rec_batch *batch, const struct rec_cell *cell,
    enum rec_hash_kind kind, struct myco_buf *scratch, struct myco_buf *without_nul)
{
    if (cell->type == REC_NULL) return SEED_NULL;
    struct myco_slice text = rec_value_bytes(batch, cell);
    bool is_json_text = kind == REC_HASH_JSON && !(cell->flags & REC_ESCAPED);
    if (without_nul) text = rec_remove_nul(text, is_json_text, without_nul);
    uint64_t hash;
    switch (kind) {
    case REC_HASH_PADDED:
        while (text.size > 0 && ((const char *)text.data)[text.size - 1] == ' ') text.size--;
        break;
    case REC_HASH_NUMBER:
    case REC_HASH_BOOLEAN:
        if (kind == REC_HASH_BOOLEAN || cell->type == REC_TRUE || cell->type == REC_FALSE) {
            if (rec_text_equals(text, "true")) text = myco_str("1");
            if (rec_text_equals(text, "false")) text = myco_str("0");
        }
        if (hash_number(text, scratch, &hash)) return hash;
        break;
    case REC_HASH_FLOAT32:
    case REC_HASH_FLOAT64:
        if (hash_number(text, scratch, &hash)) return hash_float(text, kind);
        break;
    case REC_HASH_JSON: return hash_json(text, cell, scratch);
    case REC_HASH_UUID: return hash_uuid(text);
    case REC_HASH_MICROSECONDS: return hash_microseconds(text);
    case REC_HASH_DATETIME: return hash_datetime(text);
    case REC_HASH_TIME: text = trim_fraction_zeros(text); break;
    default: break;
    }
    return hash_bytes(SEED_TEXT, text);
}
