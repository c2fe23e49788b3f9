/* A batch holds a few hundred records: the input bytes, and the location of each field in them.
 *
 * `data` has four regions: parsed input (up to `parsed`), the start of the next record (up to
 * `input_size`), padding, and text that steps have produced (up to `size`). A cell is one field: a
 * key, a type, and the value's location in `data`. A row is one record: a range of cells, the ID of
 * its sequence of field names (its "shape"; see field_names.h), and the raw input line.
 *
 * Cells store offsets rather than pointers, because `data` may move when it grows. It is never
 * overwritten, so raw lines stay intact until the batch is reset. Values stay text until a step
 * calculates with them, so an untouched number is written exactly as it was read. */
#pragma once

#include "record/field_names.h"

#include "platform/text.h"

enum rec_type {
    REC_ABSENT, /* The field was removed, or a later field has the same key. */
    REC_NULL,
    REC_FALSE,
    REC_TRUE,
    REC_INTEGER,   /* JSON syntax, of any length. */
    REC_DECIMAL,   /* JSON syntax with a point or an exponent, digits unchanged. */
    REC_STRING,    /* UTF-8 */
    REC_BYTES,     /* Arbitrary bytes; written to JSON as base64. */
    REC_DATE,      /* 2026-12-24 */
    REC_TIME,      /* 18:30:00.123456789 */
    REC_TIMESTAMP, /* 2026-12-24T18:30:00.123456789+01:00; the zone is optional. */
    REC_UUID,      /* 32 hex digits with dashes. */
    REC_MAP,       /* Raw JSON text. */
    REC_LIST,      /* Raw JSON text. */
    REC_UNCHANGED  /* In a database change: an unchanged value that was not sent. */
};

enum {
    REC_ESCAPED = 1,     /* The string still contains JSON backslash escapes. */
    REC_JSON_SAFE = 2,   /* The string needs no escaping in JSON. */
    REC_DIRTY = 4,       /* Its JSON must be re-encoded, not copied from the input line. */
    REC_UNTYPED = 8,     /* From a text-only format; may be read as a number or date. */
    REC_EXACT = 16,      /* The number is from a decimal column, not from a floating-point one. */
    REC_UNRELIABLE = 32, /* In a delete (CDC): the deleted row may have had another value. */
    REC_SQL_COLUMN = 64  /* Expressions treat it as SQL does. Such a string is a padded char(n). */
};

struct rec_cell {
    uint32_t key_offset;   /* Offset of the quoted name. Stale in a REC_DIRTY cell with an `id`. */
    uint32_t offset, size; /* The value's location in `data`, without a string's quotes. */
    uint8_t type, flags;
    uint16_t id; /* The field ID, or REC_NO_ID. */
};

enum { REC_DROPPED = 1, REC_FAILED = 2 };
enum { REC_FIELDS_MAX = 65472 }; /* The limit for one parsed record. */

struct rec_row {
    uint32_t shape_id;
    uint32_t first_cell;
    uint16_t cell_count, flags;
    uint32_t line_offset, line_size; /* The raw input line, without its line ending. */
    uint32_t original;               /* The first cell saved by rec_save_originals(), or 0. */
};

struct rec_row_failure {
    uint32_t row;
    uint32_t reason_offset, reason_size; /* The message's location in `data`. */
    uint16_t failed_step;
};

struct rec_batch {
    struct rec_keys *keys; /* The table of field names; not owned. */
    uint8_t *data;
    uint32_t parsed, input_size, size, capacity, size_max;
    uint32_t scanned_end; /* Parsers found no record end before this offset; 0 if unknown. */
    uint32_t counted_size, counted_lines; /* Caches the newline count of a prefix of `data`. */
    uint64_t input_offset;                /* The position of data[0] in the input. */
    uint64_t lines_before_batch;          /* The number of input lines before data[0]. */
    uint64_t generation;                  /* A unique ID, renewed when step output is discarded. */
    struct myco_slice name;               /* The input's name, such as a file path. Owned. */
    struct rec_cell *cells;
    struct rec_row *rows;
    struct rec_row_failure *failures;
    uint32_t cell_count, cell_capacity, row_count, row_capacity, failure_count, failure_capacity;
    uint8_t encoding; /* The original input's enum rec_encoding. `data` is always UTF-8. */
    uint8_t partial_char[3], partial_size; /* An incomplete character at the end of the input. */
    uint16_t running_step; /* The transform step that new failures are attributed to. */
    bool matches_input;    /* Parsing the raw lines again would give the same records. */
    bool failed;           /* Out of memory or over size_max. A reset clears it. */
    uint8_t spare_cells, next_spare_cells; /* Unused cells given to each row: now; after a reset. */
};

/* Initialises an empty batch. `size_max` limits the bytes of data; 0 means 64 MiB. */
void rec_batch_init(struct rec_batch *batch, struct rec_keys *keys, uint32_t size_max);
void rec_batch_free(struct rec_batch *batch);

/* Returns a buffer for the next `size` bytes of input, or NULL if they do not fit. The batch must
 * have no rows. rec_batch_commit_input() then converts the bytes to UTF-8 if necessary. */
uint8_t *rec_batch_input_buffer(struct rec_batch *batch, uint32_t size);
void rec_batch_commit_input(struct rec_batch *batch, uint32_t size);
/* Copies bytes into the batch's input, converting to UTF-8. Returns false if they do not fit. */
bool rec_batch_add_input(struct rec_batch *batch, const void *bytes, size_t size);
/* Discards all records, and moves the unparsed input to the front. */
void rec_batch_clear_records(struct rec_batch *batch);
/* Resets the batch, and frees all memory except the unparsed input. */
void rec_batch_shrink(struct rec_batch *batch);
/* Discards all records and input. The next input starts at offset `begin`, after `lines` lines. */
void rec_batch_seek(struct rec_batch *batch, uint64_t begin, uint64_t lines);
/* These functions let many idle batches share one allocation, held by the otherwise unused batch
 * `spare`. Lending resets the batch and hands its memory over; borrow it back when input arrives.
 * Neither fails: a batch that cannot borrow uses its own memory. */
void rec_batch_lend_memory(struct rec_batch *batch, struct rec_batch *spare);
void rec_batch_borrow_memory(struct rec_batch *batch, struct rec_batch *spare);
/* Copies `from` into `to`. Both must use the same table of field names. Fails with ENOMEM. */
int rec_batch_copy(struct rec_batch *to, const struct rec_batch *from);
/* Sets the input's name, which is copied and survives resets. */
void rec_batch_set_input_name(struct rec_batch *batch, struct myco_slice name);
/* Converts an offset in `data` to a byte offset in the input, in the input's own encoding. */
uint64_t rec_batch_input_offset(const struct rec_batch *batch, uint32_t pos);

/* Reserves padded space for text at the end of `data`, or returns NULL. After writing there, call
 * rec_batch_commit_reserved(), which returns the text's offset. */
uint8_t *rec_batch_reserve_slow(struct rec_batch *batch, uint32_t size);
static inline uint8_t *rec_batch_reserve(struct rec_batch *batch, uint32_t size)
{
    uint64_t end_offset = (uint64_t)batch->size + size;
    if (end_offset + REC_PAD <= batch->capacity && end_offset <= batch->size_max)
        return batch->data + batch->size;
    return rec_batch_reserve_slow(batch, size);
}
static inline uint32_t rec_batch_commit_reserved(struct rec_batch *batch, uint32_t size)
{
    uint32_t start_offset = batch->size;
    batch->size += size;
    return start_offset;
}
/* Appends a copy of the bytes, and returns its offset. */
uint32_t rec_batch_add_text(struct rec_batch *batch, const void *bytes, uint32_t size);
/* Like rec_batch_add_text(), but also appends the zero bytes at which the JSON parser stops. */
uint32_t rec_batch_add_padded(struct rec_batch *batch, struct myco_slice text);
/* Appends a JSON-quoted name, for a cell whose name has no field ID. Returns its offset. */
uint32_t rec_batch_add_key(struct rec_batch *batch, struct myco_slice name);

/* rec_row_add() appends an empty row, and rec_cell_add() a cell. NULL means out of memory. */
bool rec_rows_reserve_slow(struct rec_batch *batch);
static inline struct rec_row *rec_row_add(
    struct rec_batch *batch, uint32_t line, uint32_t line_size)
{
    if ((batch->row_count == batch->row_capacity || !batch->cells) && !rec_rows_reserve_slow(batch))
        return NULL;
    struct rec_row *row = &batch->rows[batch->row_count++];
    *row = (struct rec_row){.first_cell = batch->cell_count,
        .line_offset = line,
        .line_size = line_size,
        .shape_id = REC_SHAPE_EMPTY};
    return row;
}
struct rec_cell *rec_cell_add(struct rec_batch *batch, struct rec_row *row, uint16_t id);
/* Like rec_cell_add(), for callers that already know the result of rec_shape_append(). */
struct rec_cell *rec_cell_add_with_shape(
    struct rec_batch *batch, struct rec_row *row, uint16_t id, uint32_t shape);
/* Makes room for `count` more cells without changing `cell_count`. The cell array may move. */
bool rec_cells_reserve_slow(struct rec_batch *batch, uint32_t count);
static inline bool rec_cells_reserve(struct rec_batch *batch, uint32_t count)
{
    return (uint64_t)batch->cell_count + count <= batch->cell_capacity ||
           rec_cells_reserve_slow(batch, count);
}
/* If workflow steps added fields to earlier batches, parsers leave spare cells (REC_FREE_CELL)
 * after each row. Without a spare cell, adding a field has to move the whole row. */
enum { REC_FREE_CELL = 0xff, REC_SPARE_CELLS_STEP = 3 /* cells */ };
static inline void rec_add_spare_cells(struct rec_batch *batch)
{
    uint32_t spare_count = batch->spare_cells;
    if (batch->cell_count + spare_count > batch->cell_capacity) return;
    struct rec_cell *cell = batch->cells + batch->cell_count;
    batch->cell_count += spare_count;
    for (; spare_count; spare_count -= REC_SPARE_CELLS_STEP, cell += REC_SPARE_CELLS_STEP)
        for (int i = 0; i < REC_SPARE_CELLS_STEP; i++) cell[i].type = REC_FREE_CELL;
}
/* Removes all but the last of the fields with the same name. Code that fills cells directly must
 * call this if the row's `shape_id` is REC_SHAPE_UNKNOWN or lists a name twice. */
void rec_remove_duplicate_fields(struct rec_batch *batch, struct rec_row *row);

/* Returns the field's index among the row's cells, or -1 if it is absent. */
int rec_find_field(const struct rec_batch *batch, const struct rec_row *row, uint16_t id);
/* Returns the field's cell for writing, and appends one if it is absent. Cells may move. */
struct rec_cell *rec_ensure_field(struct rec_batch *batch, struct rec_row *row, uint16_t id);
/* Like rec_find_field() and rec_ensure_field(), but by name, so they also work for names without an
 * ID. Adding a field returns NULL if memory runs out or the row has too many fields. */
int rec_find_by_name(struct rec_batch *batch, const struct rec_row *row, struct myco_slice name);
struct rec_cell *rec_ensure_by_name(
    struct rec_batch *batch, struct rec_row *row, struct myco_slice name);
void rec_remove_field(struct rec_batch *batch, struct rec_row *row, int index);
void rec_set_text(
    struct rec_batch *batch, struct rec_cell *cell, enum rec_type type, struct myco_slice text);

/* Copies the fields of a row in another batch with the same keys into `row`, replacing fields with
 * the same name. Fails with ENOMEM. */
int rec_row_copy_fields(struct rec_batch *batch, struct rec_row *row, struct rec_batch *other,
    const struct rec_row *from);
void rec_row_clear(struct rec_batch *batch, struct rec_row *row); /* Removes all fields. */

/* Returns a cell's unescaped text, or a map's or list's JSON. Valid until the batch changes. */
struct myco_slice rec_plain_text(struct rec_batch *batch, const struct rec_cell *cell);
/* Returns a cell's unescaped field name. Valid until the batch changes. */
struct myco_slice rec_cell_name(struct rec_batch *batch, const struct rec_cell *cell);

/* Returns the number of complete input lines that have been parsed, and caches the count. */
uint64_t rec_count_parsed_lines(struct rec_batch *batch);
/* Returns the input line, counted from 1, that contains this offset of `data`. */
uint64_t rec_line_number(const struct rec_batch *batch, uint32_t pos);
/* Marks the row as failed, so that later steps skip it, and records the reason and the step. */
void rec_fail_row(struct rec_batch *batch, struct rec_row *row, const char *format, ...)
    MYCO_PRINTF(3, 4);

/* In an input with mixed encodings (REC_MIXED), each non-UTF-8 record is converted separately, so
 * that one stray byte does not change how other records are read. */
bool rec_has_mixed_encoding(const struct rec_batch *batch);
/* Appends a UTF-8 copy of the text at `*pos` to the batch, followed by a newline that is not
 * counted, and sets `*pos` and `*size` to the copy. Returns false if the batch is full. */
bool rec_mixed_text_to_utf8(struct rec_batch *batch, uint32_t *pos, uint32_t *size);
