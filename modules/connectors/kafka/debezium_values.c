/* Converts values from the encodings that Debezium's schemas name: days since 1970, decimals in
 * base64, and so on. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "connectors/kafka/debezium.h"
#include "platform/optional_result.h"
#include "record/datetime.h"
#include "record/json.h"
#include "record/json_string.h"
#include "record/nested_json.h"
#include "record/value.h"
#include "record/writer.h"

enum { DEPTH_MAX = 8, SCALE_MAX = 1 << 17, DECIMAL_BYTES_MAX = 1 << 16, BITS_MAX = 1 << 24 };

#define TIMESTAMP_SECONDS_MIN INT64_C(-62135596800) /* start of the year 1 */
#define UNIX_SECONDS_MAX      INT64_C(253402300799) /* end of the year 9999 */

struct rec_cell debezium_get_member(
    const struct rec_batch *batch, struct rec_cell map, const char *name)
{
    size_t name_size = strlen(name);
    struct rec_json_iter iter = rec_json_iter(batch, &map);
    while (!iter.is_list && rec_json_iter_next(&iter)) {
        const uint8_t *key = iter.data + iter.key_offset + 1;
        if (name_size < iter.offset - iter.key_offset && memcmp(key, name, name_size) == 0 &&
            key[name_size] == '"')
            return rec_json_iter_cell(&iter);
    }
    return (struct rec_cell){.type = REC_ABSENT};
}

bool debezium_equals(const struct rec_batch *batch, struct rec_cell value, const char *expected)
{
    return value.type == REC_STRING && rec_text_equals(rec_cell_text(batch, value), expected);
}

bool debezium_parse_json(struct rec_batch *batch, struct rec_cell text, struct rec_cell *value)
{
    uint32_t copy_offset = rec_batch_add_padded(batch, rec_cell_text(batch, text));
    if (batch->failed) return false;
    for (uint8_t *pos = batch->data + copy_offset, *end = pos + text.size; pos < end; pos++)
        if (*pos == '\n' || *pos == '\r') *pos = ' '; /* A record's JSON has to fit on one line. */
    struct rec_json_parser json = {.batch = batch};
    *value = rec_null();
    uint32_t value_end =
        rec_json_parse_value(&json, rec_json_skip_space(&json, copy_offset), value);
    value->flags |= REC_DIRTY;
    return value_end && rec_json_skip_space(&json, value_end) == copy_offset + text.size;
}

bool debezium_read_bytes(struct rec_batch *batch, struct rec_cell *value)
{
    if (value->type != REC_STRING) return false;
    struct rec_cell text = rec_cell_unescaped(batch, *value);
    uint8_t *decoded = rec_batch_reserve(batch, text.size);
    if (!decoded || text.size % 4) return false;
    int64_t size =
        rec_read_base64(decoded, (struct myco_slice){batch->data + text.offset, text.size});
    if (size < 0) return false;
    *value = rec_commit_string(batch, (uint32_t)size, false);
    value->type = REC_BYTES;
    return true;
}

bool debezium_is_toast_placeholder(struct myco_slice text)
{
    /* Debezium's placeholder for an unchanged value has a different form for each column type. */
    static const char *const forms[] = {DEBEZIUM_UNAVAILABLE, DEBEZIUM_UNAVAILABLE_BASE64,
        "[\"" DEBEZIUM_UNAVAILABLE "\"]", "[\"" DEBEZIUM_UNAVAILABLE_BASE64 "\"]",
        "{\"" DEBEZIUM_UNAVAILABLE "\":\"" DEBEZIUM_UNAVAILABLE "\"}",
        "{\\\"" DEBEZIUM_UNAVAILABLE "\\\":\\\"" DEBEZIUM_UNAVAILABLE "\\\"}",
        "[\"b68a35a7-17ad-35b3-af2a-ae46edb4545a\"]",
        ("[95,95,100,101,98,101,122,105,117,109,95,117,110,97,118,97,105,108,97,98,108,101,95,118,"
         "97,108,117,101]")};
    if (text.size < sizeof DEBEZIUM_UNAVAILABLE - 1) return false;
    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++)
        if (rec_text_equals(text, forms[i])) return true;
    return false;
}

bool debezium_read_integer(const struct rec_batch *batch, struct rec_cell value, int64_t *number)
{
    char text[24], *end;
    if (value.type != REC_INTEGER && value.type != REC_STRING) return false;
    if (value.size == 0 || value.size >= sizeof text) return false;
    memcpy(text, batch->data + value.offset, value.size);
    text[value.size] = 0;
    *number = strtoll(text, &end, 10);
    return *end == 0 && *number != INT64_MAX && *number != INT64_MIN;
}

/* Always returns true. A lack of memory marks the batch as failed. */
MYCO_OPTIONAL_RESULT static bool set_typed_text(
    struct rec_batch *batch, struct rec_cell *value, enum rec_type type, struct myco_slice text)
{
    *value = rec_copy_string(batch, text);
    value->type = (uint8_t)type;
    return true;
}

static bool set_value_and_free(
    struct rec_batch *batch, struct rec_cell *value, enum rec_type type, struct myco_buf *text)
{
    batch->failed |= text->failed;
    set_typed_text(batch, value, type, text->size ? myco_buf_unchecked_slice(text) : myco_str(""));
    myco_buf_free(text);
    return true;
}

/* Divides a big-endian number by 10 in place, and returns the remainder. */
static unsigned divide_by_ten(uint8_t *bytes, uint32_t size)
{
    unsigned remainder = 0;
    for (uint32_t i = 0; i < size; i++) {
        remainder = remainder << 8 | bytes[i];
        bytes[i] = (uint8_t)(remainder / 10);
        remainder %= 10;
    }
    return remainder;
}

/* Decodes a decimal, whose bytes are the unscaled value: big-endian, in two's complement. */
static bool read_decimal(
    struct rec_batch *batch, struct rec_cell scale_cell, struct rec_cell *value)
{
    int64_t scale;
    if (value->type == REC_INTEGER || value->type == REC_DECIMAL) return true;
    if (!debezium_read_integer(batch, scale_cell, &scale) || llabs(scale) > SCALE_MAX) return false;
    if (!debezium_read_bytes(batch, value) || !value->size || value->size > DECIMAL_BYTES_MAX)
        return false;
    uint8_t *bytes = batch->data + value->offset; /* a new copy that nothing else refers to */
    uint32_t byte_count = value->size;
    bool is_negative = bytes[0] & 0x80;
    for (unsigned i = byte_count, carry = 1; is_negative && i-- > 0; carry >>= 8) {
        carry += (uint8_t)~bytes[i];
        bytes[i] = (uint8_t)carry;
    }
    struct myco_buf text = {0}; /* built in reverse order */
    for (int64_t position = 0; byte_count > 0 || position <= scale; position++) {
        if (position == scale && position > 0) myco_buf_u8(&text, '.');
        myco_buf_u8(&text, (uint8_t)('0' + divide_by_ten(bytes, byte_count)));
        for (; byte_count > 0 && bytes[0] == 0; byte_count--) bytes++;
    }
    if (is_negative) myco_buf_u8(&text, '-');
    for (size_t i = 0; i < text.size / 2; i++) {
        uint8_t digit = text.data[i];
        text.data[i] = text.data[text.size - 1 - i];
        text.data[text.size - 1 - i] = digit;
    }
    bool is_zero = rec_text_equals(myco_buf_as_slice(&text), "0");
    for (; scale < 0 && !is_zero; scale++) myco_buf_u8(&text, '0');
    bool is_stored = set_value_and_free(batch, value, scale > 0 ? REC_DECIMAL : REC_INTEGER, &text);
    value->flags |= REC_EXACT;
    return is_stored;
}

/* Decodes little-endian bits as our own sources do: digits for PostgreSQL, an integer for MySQL. */
static bool decode_bits(
    struct rec_batch *batch, struct rec_cell length, bool is_postgres, struct rec_cell *value)
{
    int64_t bit_count;
    if (!debezium_read_integer(batch, length, &bit_count) || !debezium_read_bytes(batch, value))
        return false;
    if (bit_count < 1 || bit_count > (is_postgres ? BITS_MAX : 64)) return false;
    const uint8_t *bytes = batch->data + value->offset;
    struct myco_buf text = {0};
    uint64_t bits_value = 0;
    while (bit_count-- > 0) {
        unsigned bit = bit_count / 8 < value->size ? bytes[bit_count / 8] >> bit_count % 8 & 1u : 0;
        bits_value = bits_value << 1 | bit;
        if (is_postgres) myco_buf_u8(&text, (uint8_t)('0' + bit));
    }
    if (!is_postgres) myco_buf_printf(&text, "%" PRIu64, bits_value);
    return set_value_and_free(batch, value, is_postgres ? REC_STRING : REC_INTEGER, &text);
}

enum time_kind { DAYS, TIMESTAMP, TIME, INTERVAL };

static const struct time_encoding {
    const char *name;
    enum time_kind kind;
    int fraction_digits;
} time_encodings[] = {{"io.debezium.time.Date", DAYS, 0},
    {"org.apache.kafka.connect.data.Date", DAYS, 0}, {"io.debezium.time.Timestamp", TIMESTAMP, 3},
    {"org.apache.kafka.connect.data.Timestamp", TIMESTAMP, 3},
    {"io.debezium.time.MicroTimestamp", TIMESTAMP, 6},
    {"io.debezium.time.NanoTimestamp", TIMESTAMP, 9}, {"io.debezium.time.Time", TIME, 3},
    {"org.apache.kafka.connect.data.Time", TIME, 3}, {"io.debezium.time.MicroTime", TIME, 6},
    {"io.debezium.time.NanoTime", TIME, 9}, {"io.debezium.time.MicroDuration", INTERVAL, 6}};

static int64_t power_of_ten(int exponent)
{
    int64_t power = 1;
    while (exponent-- > 0) power *= 10;
    return power;
}

/* Formats a time or interval as HH:MM:SS. It can be negative, or longer than a day. */
static bool format_duration_into_cell(struct rec_batch *batch, const struct time_encoding *encoding,
    int64_t number, struct rec_cell *value)
{
    struct myco_buf text = {0};
    int64_t per_second = power_of_ten(encoding->fraction_digits),
            seconds = llabs(number) / per_second;
    myco_buf_printf(&text, "%s%02" PRId64 ":%02d:%02d", number < 0 ? "-" : "", seconds / 3600,
        (int)(seconds / 60 % 60), (int)(seconds % 60));
    if (number % per_second)
        myco_buf_printf(
            &text, ".%0*" PRId64, encoding->fraction_digits, (int64_t)llabs(number) % per_second);
    bool is_time = encoding->kind == TIME && number >= 0 && seconds < 86400;
    return set_value_and_free(batch, value, is_time ? REC_TIME : REC_STRING, &text);
}

/* Returns NULL for a finite timestamp. Debezium 3.7 writes the limits of a 64-bit integer for the
 * infinite ones, and older versions write the numbers of PostgreSQL's JDBC driver. */
static const char *infinite_timestamp_text(const struct rec_batch *batch, struct rec_cell value)
{
    if (value.type != REC_INTEGER && value.type != REC_STRING) return NULL;
    struct myco_slice digits = rec_cell_text(batch, value);
    if (rec_text_equals(digits, "9223372036854775807") ||
        rec_text_equals(digits, "9223372036825200000"))
        return "infinity";
    if (rec_text_equals(digits, "-9223372036854775808") ||
        rec_text_equals(digits, "-9223372036832400000"))
        return "-infinity";
    return NULL;
}

static bool convert_numeric_time(
    struct rec_batch *batch, const struct time_encoding *encoding, struct rec_cell *value)
{
    int64_t number, per_second = power_of_ten(encoding->fraction_digits);
    bool is_duration = encoding->kind == TIME || encoding->kind == INTERVAL;
    const char *infinity = is_duration ? NULL : infinite_timestamp_text(batch, *value);
    if (infinity) return set_typed_text(batch, value, REC_STRING, myco_str(infinity));
    if (!debezium_read_integer(batch, *value, &number)) return false;
    if (is_duration) return format_duration_into_cell(batch, encoding, number, value);
    if (encoding->kind == DAYS && llabs(number) > INT32_MAX) return false;
    if (encoding->kind == DAYS) number *= 86400;
    int64_t subsecond = (number % per_second + per_second) % per_second;
    struct rec_datetime moment = {.seconds = number / per_second - (number % per_second < 0),
        .nanos = (uint32_t)(subsecond * power_of_ten(9 - encoding->fraction_digits)),
        .fraction_digits = (uint8_t)encoding->fraction_digits,
        .has_date = true,
        .has_time = encoding->kind == TIMESTAMP};
    if (moment.seconds < TIMESTAMP_SECONDS_MIN || moment.seconds > UNIX_SECONDS_MAX) return false;
    for (; moment.fraction_digits > 0 && subsecond % 10 == 0; subsecond /= 10)
        moment.fraction_digits--;
    char text[REC_DATETIME_TEXT_MAX];
    size_t text_size = rec_datetime_write(&moment, text);
    return set_typed_text(
        batch, value, rec_datetime_type(&moment), (struct myco_slice){text, text_size});
}

/* Reads an ISO 8601 time, and removes the Z that Debezium appends to a time without a zone. Other
 * strings, such as `infinity`, stay strings. */
static bool read_iso_time(struct rec_batch *batch, bool has_zone, struct rec_cell *value)
{
    struct rec_datetime datetime;
    if (value->type != REC_STRING) return false;
    *value = rec_cell_unescaped(batch, *value);
    if (!has_zone && value->size && batch->data[value->offset + value->size - 1] == 'Z')
        value->size--;
    if (rec_datetime_read(&datetime, rec_cell_text(batch, *value)))
        value->type = (uint8_t)rec_datetime_type(&datetime);
    return true;
}

// NOLINTNEXTLINE(misc-no-recursion): the depth is limited
static bool read_array(struct rec_batch *batch, struct rec_cell items, bool is_postgres, int depth,
    struct rec_cell *value)
{
    if (value->type != REC_LIST || depth == DEPTH_MAX) return false;
    struct myco_buf text = {0};
    myco_buf_u8(&text, '[');
    struct rec_json_iter iter = rec_json_iter(batch, value);
    for (; rec_json_iter_next(&iter); iter.data = batch->data) {
        struct rec_cell item = rec_json_iter_cell(&iter);
        if (!debezium_decode(batch, items, is_postgres, depth + 1, &item)) {
            myco_buf_free(&text);
            return false;
        }
        if (text.size > 1) myco_buf_u8(&text, ',');
        rec_write_json_value(&text, batch, &item);
    }
    myco_buf_u8(&text, ']');
    return set_value_and_free(batch, value, REC_LIST, &text);
}

/* Parses a JSON column. To distinguish JSON null from SQL NULL, it becomes a REC_MAP with the text
 * `null`. A list cannot hold such a value, so the JSON values in an array column stay text. */
static bool read_json(struct rec_batch *batch, int depth, struct rec_cell *value)
{
    if (value->type != REC_STRING) return false;
    if (depth > 0) return true;
    if (!debezium_parse_json(batch, rec_cell_unescaped(batch, *value), value)) return false;
    return value->type != REC_NULL || set_typed_text(batch, value, REC_MAP, myco_str("null"));
}

static struct rec_cell schema_parameter(
    struct rec_batch *batch, struct rec_cell schema, const char *name)
{
    return debezium_get_member(batch, debezium_get_member(batch, schema, "parameters"), name);
}

// NOLINTNEXTLINE(misc-no-recursion): the depth is limited
bool debezium_decode(struct rec_batch *batch, struct rec_cell schema, bool is_postgres, int depth,
    struct rec_cell *value)
{
    if (rec_is_null(*value)) return true;
    struct rec_cell name = debezium_get_member(batch, schema, "name");
    for (size_t i = 0;
         name.type == REC_STRING && i < sizeof time_encodings / sizeof *time_encodings; i++)
        if (debezium_equals(batch, name, time_encodings[i].name))
            return convert_numeric_time(batch, &time_encodings[i], value);
    if (debezium_equals(batch, name, "org.apache.kafka.connect.data.Decimal"))
        return read_decimal(batch, schema_parameter(batch, schema, "scale"), value);
    if (debezium_equals(batch, name, "io.debezium.data.VariableScaleDecimal")) {
        struct rec_cell scale = debezium_get_member(batch, *value, "scale");
        *value = debezium_get_member(batch, *value, "value");
        return read_decimal(batch, scale, value);
    }
    if (debezium_equals(batch, name, "io.debezium.data.Bits"))
        return decode_bits(batch, schema_parameter(batch, schema, "length"), is_postgres, value);
    if (debezium_equals(batch, name, "io.debezium.data.Json"))
        return read_json(batch, depth, value);
    if (debezium_equals(batch, name, "io.debezium.time.ZonedTimestamp"))
        return read_iso_time(batch, true, value);
    if (debezium_equals(batch, name, "io.debezium.time.IsoDate") ||
        debezium_equals(batch, name, "io.debezium.time.IsoTime") ||
        debezium_equals(batch, name, "io.debezium.time.IsoTimestamp"))
        return read_iso_time(batch, false, value);
    struct rec_cell schema_type = debezium_get_member(batch, schema, "type");
    if (debezium_equals(batch, schema_type, "bytes")) return debezium_read_bytes(batch, value);
    if (!debezium_equals(batch, schema_type, "array")) return true;
    return read_array(
        batch, debezium_get_member(batch, schema, "items"), is_postgres, depth, value);
}
