/* Internal interface of the PostgreSQL connector. The rows of a batch are encoded in COPY's text
 * format, and a session sends them. Nothing here blocks: session.lua waits on the socket. */
#pragma once

#include "connectors/batch.h"
#include "connectors/sql/rows.h"

/* A column's type, which selects its encoding. Below, `size` means rows_column.type_modifier. */
enum pg_column_kind {
    PG_TEXT,    /* Sent as is, for the server to validate. At most `size` characters, unless 0. */
    PG_INTEGER, /* `size` bytes wide. */
    PG_NUMERIC, /* The type modifier is precision << 16 | scale, or -1 for unlimited. */
    PG_FLOAT,   /* `size` bytes wide. */
    PG_MONEY,   /* `size` is the decimal separator << 8 | decimal places. */
    PG_BYTES,
    PG_JSON,
    PG_NAME,     /* At most `size` bytes. */
    PG_INTERVAL, /* `size` is the index in `interval_steps` of the smallest step that it stores. */
    PG_ARRAY,    /* This and the next two have `parts`. */
    PG_BOUNDS,   /* A range, a multirange or a geometric shape. */
    PG_COMPOSITE,
    PG_DATE,
    PG_TIME_ZONE,
    PG_TIME,      /* From PG_TIME_ZONE on, `size` counts fractional digits. */
    PG_TIMESTAMP, /* Has no time zone. */
    PG_TIMESTAMP_ZONE
};

extern const struct rows_format pg_rows_format; /* COPY's text format. */

/* How to decode the text that the server returns for a column. A value that records cannot
 * represent, such as infinity or a year BC, stays a string, which the server accepts again. */
enum pg_decoding {
    PG_DECODE_TEXT,
    PG_DECODE_BOOLEAN,
    PG_DECODE_NUMBER,
    PG_DECODE_BYTES,
    PG_DECODE_JSON,
    PG_DECODE_DATE,
    PG_DECODE_TIME,
    PG_DECODE_TIMESTAMP, /* With or without a time zone; the session's zone is UTC. */
    PG_DECODE_UUID,
    PG_DECODE_DECIMAL,
    PG_DECODE_LIST = 16 /* An array is PG_DECODE_LIST plus the decoding of its elements. */
};
/* Decodes a cell in place; its text must be in the batch's data. May overwrite `scratch`. */
void pg_decode_value(struct rec_batch *batch, struct rec_cell *cell, enum pg_decoding decoding,
    struct myco_buf *scratch);

struct pg_conn *pg_connection(lua_State *L, int index); /* Returns a session's PGconn. */
/* Returns the result that session:take(true) retained, or NULL. Free it with PQclear(). */
struct pg_result *pg_take_result(lua_State *L, int index);

/* These functions add their constructors to the table on top of the stack. */
void pg_register_session(lua_State *L);
void pg_register_changes(lua_State *L);
