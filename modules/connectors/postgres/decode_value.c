/* Converts PostgreSQL's text output to record values: the inverse of encode_value.c. session.lua
 * configures the session to print times in UTC, bytes in hex, and floats in their shortest exact
 * form. */
#include <string.h>

#include "connectors/sql/result_page.h"
#include "postgres.h"
#include "record/json_string.h"
#include "record/number.h"

/* Decodes bytea in hex format, such as \x6869, in place. Returns the number of bytes. */
static uint32_t decode_hex(uint8_t *text, uint32_t size)
{
    uint32_t decoded_size = 0;
    for (uint32_t pos = 2; pos + 1 < size; pos += 2) {
        uint8_t high = text[pos], low = text[pos + 1];
        high = rec_is_digit(high) ? high - '0' : high - 'a' + 10;
        low = rec_is_digit(low) ? low - '0' : low - 'a' + 10;
        text[decoded_size++] = (uint8_t)(high << 4 | low);
    }
    return decoded_size;
}

/* Returns whether the text starts with a date such as 2026-12-24: a four-digit year, and not BC. */
static bool is_date(const uint8_t *text, uint32_t size)
{
    return size >= 10 && rec_is_digit(text[0]) && text[4] == '-' && text[7] == '-' &&
           rec_is_digit(text[size - 1]);
}

/* Converts 2026-12-24 18:30:00.5+00 to 2026-12-24T18:30:00.5Z in place. */
static void decode_timestamp(uint8_t *text, struct rec_cell *cell)
{
    if (!is_date(text, cell->size) || cell->size < 19 || text[10] != ' ') return;
    text[10] = 'T';
    cell->type = REC_TIMESTAMP;
    if (text[cell->size - 3] != '+') return;
    cell->size -= 2;
    text[cell->size - 1] = 'Z';
}

static void write_element(
    struct myco_buf *out, const uint8_t *text, size_t size, enum pg_decoding decoding)
{
    if (decoding == PG_DECODE_BOOLEAN && size == 1) {
        myco_buf_printf(out, "%s", *text == 't' ? "true" : "false");
        return;
    }
    bool is_number = decoding == PG_DECODE_NUMBER || decoding == PG_DECODE_DECIMAL;
    bool is_raw =
        decoding == PG_DECODE_JSON || (is_number && page_number_type(text, size) != REC_STRING);
    if (is_raw)
        myco_buf_bytes(out, text, size);
    else
        rec_json_quote(out, (struct myco_slice){text, size});
}

/* Removes the backslashes of \" and \\ in place, and returns the new length. */
static size_t unescape_in_place(uint8_t *text, const uint8_t *end)
{
    uint8_t *write_pos = text;
    for (const uint8_t *pos = text; pos < end; pos++) {
        if (*pos == '\\' && pos + 1 < end) pos++;
        *write_pos++ = *pos;
    }
    return (size_t)(write_pos - text);
}

/* Converts {1,NULL,{"a b"}} to [1,null,["a b"]]. Fails for explicit bounds, as in [0:1]={1,2}. */
static bool array_to_json(
    uint8_t *pos, const uint8_t *end, enum pg_decoding decoding, struct myco_buf *out)
{
    if (pos == end || *pos != '{') return false;
    while (pos < end) {
        if (*pos == '{' || *pos == '}' || *pos == ',') {
            myco_buf_u8(out, *pos == '{' ? '[' : *pos == '}' ? ']' : ',');
            pos++;
            continue;
        }
        bool quoted = *pos == '"';
        uint8_t *from = pos += quoted;
        while (pos < end && (quoted ? *pos != '"' : !strchr(",}", *pos)))
            pos += *pos == '\\' ? 2 : 1;
        if (pos > end) return false;
        if (!quoted && pos - from == 4 && memcmp(from, "NULL", 4) == 0)
            myco_buf_bytes(out, "null", 4);
        else
            write_element(
                out, from, quoted ? unescape_in_place(from, pos) : (size_t)(pos - from), decoding);
        pos += quoted;
    }
    return !out->failed;
}

static void decode_array(struct rec_batch *batch, struct rec_cell *cell, enum pg_decoding decoding,
    struct myco_buf *scratch)
{
    /* Parses a copy, because parsing modifies the text and the original is needed on failure. */
    uint32_t copy_offset = rec_batch_add_text(batch, batch->data + cell->offset, cell->size);
    if (batch->failed) return;
    uint8_t *array_text = batch->data + copy_offset;
    myco_buf_clear(scratch);
    if (!array_to_json(array_text, array_text + cell->size, decoding, scratch)) return;
    uint32_t json_offset = rec_batch_add_text(batch, scratch->data, (uint32_t)scratch->size);
    if (batch->failed) return;
    cell->offset = json_offset, cell->size = (uint32_t)scratch->size;
    cell->type = REC_LIST;
}

void pg_decode_value(struct rec_batch *batch, struct rec_cell *cell, enum pg_decoding decoding,
    struct myco_buf *scratch)
{
    uint8_t *text = batch->data + cell->offset;
    cell->type = REC_STRING;
    switch (decoding) {
    case PG_DECODE_TEXT: return;
    case PG_DECODE_BOOLEAN: cell->type = text[0] == 't' ? REC_TRUE : REC_FALSE; return;
    case PG_DECODE_NUMBER: cell->type = (uint8_t)page_number_type(text, cell->size); return;
    case PG_DECODE_DECIMAL:
        cell->type = (uint8_t)page_number_type(text, cell->size);
        cell->flags |= REC_EXACT;
        return;
    case PG_DECODE_BYTES:
        cell->type = REC_BYTES;
        cell->size = decode_hex(text, cell->size);
        return;
    case PG_DECODE_JSON: page_decode_json(text, cell); return;
    case PG_DECODE_DATE:
        if (cell->size == 10 && is_date(text, cell->size)) cell->type = REC_DATE;
        return;
    case PG_DECODE_TIME: cell->type = REC_TIME; return;
    case PG_DECODE_TIMESTAMP: decode_timestamp(text, cell); return;
    case PG_DECODE_UUID: cell->type = REC_UUID; return;
    default: decode_array(batch, cell, decoding - PG_DECODE_LIST, scratch);
    }
}
