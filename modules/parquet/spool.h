/* A spool holds the records of a Parquet file until the file is complete. Unlike a Parquet file, it
 * can be appended to, and can be truncated after a crash. It is a sequence of entries:
 *
 *     kind (1 byte), size (4 bytes, little-endian), content
 *
 * A row has these parts for each field, and parquet_spool.lua writes the header:
 *
 *     column (2 bytes), name (only for PQ_NO_COLUMN), rec_type (1 byte), size, text
 *
 * The size takes one byte, or else the byte 255 and four bytes. A complete spool ends with the
 * packed pq_column_set, to which the column numbers refer, and a trailer that holds the size of
 * that entry (4 bytes). Earlier releases and parquet_named_rows.lua write named rows instead, whose
 * fields have a name, a rec_type and a text, and declarations (packed pq_type). */
#pragma once

#include <stdatomic.h>
#include <string.h>

#include "failure.h"
#include "record/batch.h"
#include "record/nested_json.h"

enum {
    PQ_ENTRY_HEADER = 'H',
    PQ_ENTRY_ROW = 'N',
    PQ_ENTRY_COLUMNS = 'C',
    PQ_ENTRY_TRAILER = 'T',
    PQ_ENTRY_NAMED_ROW = 'R',
    PQ_ENTRY_DECLARATION = 'D',
};
enum { PQ_ENTRY_PREFIX_SIZE = 5, PQ_NO_COLUMN = 0xffff, PQ_LONG_TEXT = 255 };
enum { PQ_EXACT_BIT = 0x40, PQ_UNTYPED_BIT = 0x80 };

struct pq_value {
    uint8_t type;           /* enum rec_type */
    bool is_nested;         /* It is inside a JSON value, where bytes and times are strings. */
    bool is_key;            /* It is a map key, which JSON writes as a string whatever its type. */
    bool follows_space;     /* A null after a space is a JSON null, and otherwise an SQL NULL. */
    bool is_untyped;        /* It is a string from a format without types (REC_UNTYPED). */
    bool is_exact;          /* It is a number from a decimal column (REC_EXACT). */
    struct myco_slice text; /* The value's text, with JSON escapes decoded. */
};

struct pq_field {
    uint16_t column;
    struct myco_slice name; /* Only for PQ_NO_COLUMN. */
    struct pq_value value;
};

struct pq_entry {
    uint8_t kind;
    struct myco_reader content;
};

/* Starts an entry, and returns the offset that pq_entry_end() needs. */
size_t pq_entry_begin(struct myco_buf *out, uint8_t kind);
void pq_entry_end(struct myco_buf *out, size_t start);
/* Appends the trailer for the entry that began at `start`. */
void pq_add_trailer(struct myco_buf *out, size_t start);

/* Appends a field to a row, and leaves REC_PAD readable bytes after it. Its text must be empty, or
 * be followed by REC_PAD readable bytes. */
static inline void pq_row_add_field(struct myco_buf *out, const struct pq_field *field)
{
    struct myco_slice text = field->value.text;
    size_t size_max = field->name.size + text.size + 12 + REC_PAD;
    if (out->capacity - out->size < size_max && !myco_buf_reserve(out, size_max)) return;
    out->data[out->size] = (uint8_t)field->column;
    out->data[out->size + 1] = (uint8_t)(field->column >> 8);
    out->size += 2;
    if (field->column == PQ_NO_COLUMN) myco_buf_slice(out, field->name);
    uint8_t *at = out->data + out->size;
    at[0] = (uint8_t)(field->value.type | (field->value.is_untyped ? PQ_UNTYPED_BIT : 0) |
                      (field->value.is_exact ? PQ_EXACT_BIT : 0));
    at[1] = text.size < PQ_LONG_TEXT ? (uint8_t)text.size : PQ_LONG_TEXT;
    out->size += 2;
    if (text.size >= PQ_LONG_TEXT) myco_buf_u32(out, (uint32_t)text.size);
    if (text.size > 32)
        memcpy(out->data + out->size, text.data, text.size);
    else if (text.size)
        memcpy(out->data + out->size, text.data, 32); /* A constant size avoids a call. */
    out->size += text.size;
}

/* Reads any field. pq_row_next_field() is faster for the usual ones. */
bool pq_row_next_field_slow(struct pq_entry *row, struct pq_field *field);

/* Returns false after the last field, and sets row->content.failed if the row is corrupt. The text
 * of a value is followed by REC_PAD readable bytes. */
static inline bool pq_row_next_field(struct pq_entry *row, struct pq_field *field)
{
    const uint8_t *at = row->content.at;
    size_t left = (size_t)(row->content.end - at);
    if (!left) return false;
    if (row->kind != PQ_ENTRY_ROW || left < 4 || at[1] == PQ_NO_COLUMN >> 8 || at[2] == REC_FALSE ||
        at[2] == REC_TRUE || at[3] == PQ_LONG_TEXT || at[3] > left - 4)
        return pq_row_next_field_slow(row, field);
    field->column = (uint16_t)(at[0] | at[1] << 8);
    field->value = (struct pq_value){.type = at[2] & 15,
        .is_untyped = at[2] & PQ_UNTYPED_BIT,
        .is_exact = at[2] & PQ_EXACT_BIT,
        .text = {at + 4, at[3]}};
    row->content.at += 4 + at[3];
    return true;
}

/* Returns whether a value is a JSON `null`. A JSON column stores that as REC_MAP text. */
static inline bool pq_is_json_null(struct pq_value value)
{
    return value.type == REC_MAP && value.text.size && *(const char *)value.text.data == 'n';
}

/* Iterates over a list or an object. pq_member_iter_free() releases it. */
struct pq_member_iter {
    struct rec_json_iter json;
    struct myco_buf key_text, value_text;
    struct pq_value key, value;
};
struct pq_member_iter pq_member_iter(struct pq_value container);
bool pq_members_next(struct pq_member_iter *members);
void pq_member_iter_free(struct pq_member_iter *members);
void pq_write_json(struct myco_buf *out, struct pq_value value);

struct pq_spool {
    int fd;
    uint64_t offset; /* The file offset of the end of the buffer. */
    struct myco_buf read_buffer;
    size_t consumed_bytes;
    const atomic_bool *is_cancelled;
    struct pq_failure *failure;
};
void pq_spool_rewind(struct pq_spool *spool);
/* Moves to the entry before the trailer. Returns false after setting spool->failure. */
bool pq_spool_skip_rows(struct pq_spool *spool);
/* Reads the next entry. Returns false at the end, or after setting spool->failure. */
bool pq_spool_next(struct pq_spool *spool, struct pq_entry *entry);
/* Returns whether the next entry is in memory. If so, reading it leaves earlier entries valid. */
bool pq_spool_has_buffered_entry(const struct pq_spool *spool);
