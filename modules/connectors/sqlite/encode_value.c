/* Encodes a value for an SQLite column. A column accepts any type, but its affinity converts text
 * that looks like a number: "0123" becomes 123, and 0.30000000000000001 becomes 0.3. This file
 * rejects values that SQLite would alter. */
#include <stdlib.h>
#include <string.h>

#include "connectors/sql/exact_number.h"
#include "platform/optional_result.h"
#include "record/json_string.h"
#include "record/number.h"
#include "sqlite.h"

/* Always returns ROWS_WRITTEN. A lack of memory marks `out` as failed. */
MYCO_OPTIONAL_RESULT static enum rows_write_result write_tagged_bytes(
    struct myco_buf *out, uint8_t type, struct myco_slice bytes)
{
    myco_buf_u8(out, type);
    myco_buf_slice(out, bytes);
    return ROWS_WRITTEN;
}

static void write_integer(struct myco_buf *out, int64_t value)
{
    myco_buf_u8(out, SQ_TAG_INTEGER);
    myco_buf_u64(out, (uint64_t)value);
}

/* Writes a number if SQLite can store it exactly, or else as text if the column allows that. */
static enum rows_write_result write_number(
    struct myco_buf *out, struct myco_slice text, enum sq_affinity kind, struct myco_buf *reason)
{
    char integer[NUMBER_INTEGER_TEXT_MAX], digits[96] = {0};
    if (kind == SQ_TEXT) return write_tagged_bytes(out, SQ_TAG_TEXT, text);
    if (kind != SQ_REAL && number_scale(text) <= 0 && !number_overflows_integer(text, 8) &&
        number_format_integer(text, integer)) {
        write_integer(out, strtoll(integer, NULL, 10));
        return ROWS_WRITTEN;
    }
    if (text.size < sizeof digits) memcpy(digits, text.data, text.size);
    bool is_big_integer = kind != SQ_REAL && !strpbrk(digits, ".eE"); /* Beyond 64 bits. */
    if (digits[0] && !is_big_integer && number_fits_float(text, 8)) {
        double value = strtod(digits, NULL);
        if (value - value == 0) { /* The value is finite. */
            myco_buf_u8(out, SQ_TAG_FLOAT);
            myco_buf_bytes(out, &value, sizeof value);
            return ROWS_WRITTEN;
        }
    }
    if (kind == SQ_BLOB) return write_tagged_bytes(out, SQ_TAG_TEXT, text);
    myco_buf_printf(reason,
        "%.*s%s has more digits than SQLite can store in a number; use a TEXT column",
        text.size < 40 ? (int)text.size : 40, (const char *)text.data, text.size > 40 ? "…" : "");
    return ROWS_REJECTED;
}

static bool is_blank(char c)
{
    return strchr(" \t\n\v\f\r", c) != NULL;
}

/* Writes a string, unless a numeric column would alter it by converting it to a number. */
static enum rows_write_result write_string(struct myco_buf *out, const struct rec_cell *cell,
    struct myco_slice text, enum sq_affinity kind, struct myco_buf *reason)
{
    const char *start = text.data, *end = start + text.size;
    if (kind == SQ_TEXT || kind == SQ_BLOB) return write_tagged_bytes(out, SQ_TAG_TEXT, text);
    while (start < end && is_blank(*start)) start++;
    while (start < end && is_blank(end[-1])) end--;
    struct myco_slice number_text = {start, (size_t)(end - start)};
    if (!rec_is_number(number_text)) return write_tagged_bytes(out, SQ_TAG_TEXT, text);
    const char *after_minus = *start == '-' ? start + 1 : start;
    bool is_plain = number_text.size == text.size && *after_minus != '+' &&
                    !(after_minus[0] == '0' && after_minus + 1 < end && after_minus[1] >= '0' &&
                        after_minus[1] <= '9');
    if (is_plain || cell->flags & REC_UNTYPED) return write_number(out, number_text, kind, reason);
    myco_buf_printf(reason,
        "'%.*s' would be altered if it were stored as a number; use a TEXT column",
        text.size < 40 ? (int)text.size : 40, (const char *)text.data);
    return ROWS_REJECTED;
}

static enum rows_write_result write_json_string(struct myco_buf *out, struct myco_slice text)
{
    struct myco_buf quoted = {0};
    rec_json_quote(&quoted, text);
    write_tagged_bytes(out, SQ_TAG_TEXT, myco_buf_unchecked_slice(&quoted));
    if (quoted.failed) out->failed = true;
    myco_buf_free(&quoted);
    return ROWS_WRITTEN;
}

static enum rows_write_result write_value(struct myco_buf *out, struct rec_batch *batch,
    const struct rec_cell *cell, const struct rows_column *column, struct myco_buf *reason)
{
    enum sq_affinity kind = (enum sq_affinity)column->kind;
    if (kind == SQ_JSON && cell->type == REC_STRING)
        return write_json_string(out, rec_plain_text(batch, cell));
    if (kind == SQ_JSON) kind = SQ_TEXT;
    if (cell->type == REC_NULL) {
        myco_buf_u8(out, SQ_TAG_NULL);
        return ROWS_WRITTEN;
    }
    if (cell->type == REC_TRUE || cell->type == REC_FALSE) {
        const char *literal = cell->type == REC_TRUE ? "true" : "false";
        if (kind == SQ_TEXT) return write_tagged_bytes(out, SQ_TAG_TEXT, myco_str(literal));
        write_integer(out, cell->type == REC_TRUE);
        return ROWS_WRITTEN;
    }
    struct myco_slice text = rec_plain_text(batch, cell);
    switch (cell->type) {
    case REC_INTEGER:
    case REC_DECIMAL: return write_number(out, text, kind, reason);
    case REC_BYTES: return write_tagged_bytes(out, SQ_TAG_BYTES, text);
    case REC_STRING: return write_string(out, cell, text, kind, reason);
    default: return write_tagged_bytes(out, SQ_TAG_TEXT, text);
    }
}

static const char *const kind_names[] = {
    "text", "integer", "real", "numeric", "blob", "json", NULL};

const struct rows_format sq_rows_format = {.type_name = "mycorrizal.sqlite.rows",
    .kinds = kind_names,
    .separator = "",
    .terminator = "",
    .keeps_input_order = true,
    .write = write_value};
