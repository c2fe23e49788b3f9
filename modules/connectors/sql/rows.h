/* Maps the fields of a batch to a table's columns, and encodes the values for a database. In Lua:
 *
 * local rows = library.rows { { name = "id", kind = "integer", size = 8, key = true }, … }
 * local count, rejected, unknown = rows:take(batch, ignore)
 * for _, group in ipairs(rows:groups()) do … group.from, group.to, group.columns … end */
#pragma once

#include <lauxlib.h>

#include "record/batch.h"

struct rows_column {
    int kind;          /* An index into the format's `kinds`. */
    int type_modifier; /* A size or precision, whose meaning depends on the format. */
    /* The types inside this one, such as that of an array's elements. */
    struct rows_column *parts;
    size_t part_count;
    /* The table was created from the description of its source table. */
    bool is_created_from_source;
    bool removes_nul;     /* NUL characters are removed from text and JSON. */
    bool is_microseconds; /* An integer is a duration in microseconds. */
};

enum rows_write_result {
    ROWS_WRITTEN,
    ROWS_REJECTED, /* The database would alter the value; see `reason`. */
    ROWS_TOO_WIDE, /* Rejected too, but a wider column could store the value. */
};

struct rows_format {
    const char *type_name;    /* The name of the Lua userdata type. */
    const char *const *kinds; /* The names of the column kinds, NULL-terminated. */
    const char *separator, *terminator;
    bool prefixes_row_number; /* Start a row with its number if it has a key or is a delete. */
    bool keeps_input_order;   /* Keep the input order instead of grouping by column set. */
    /* Appends one cell's value to `out`, or explains in `reason` why it is rejected. */
    enum rows_write_result (*write)(struct myco_buf *out, struct rec_batch *batch,
        const struct rec_cell *cell, const struct rows_column *column, struct myco_buf *reason);
};

/* Adds the encoder's constructor, as `rows`, to the Lua table on top of the stack. */
void rows_register_lua_encoder(lua_State *L, const struct rows_format *format);
/* Returns encoded rows `from` to `to`, counted from 1. The encoder is at Lua stack `index`. */
struct myco_slice rows_encoded_text(
    lua_State *L, const struct rows_format *format, int index, lua_Integer from, lua_Integer to);
/* Returns whether `text` has more than `limit` characters. A limit of 0 means unlimited. */
bool rows_is_text_too_long(struct myco_slice text, size_t limit, struct myco_buf *reason);
