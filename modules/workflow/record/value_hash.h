/* Hashes of column values that do not depend on the database that stored them. */
#pragma once

#include "record/batch.h"

/* What a column's values mean. A value that does not fit its kind is hashed as text. */
enum rec_hash_kind {
    REC_HASH_TEXT,    /* The bytes must be identical. */
    REC_HASH_PADDED,  /* Trailing spaces are ignored. */
    REC_HASH_NUMBER,  /* 1.50 equals 1.5, and true equals 1. */
    REC_HASH_FLOAT32, /* Values are rounded to a 32-bit float before they are hashed. */
    REC_HASH_FLOAT64,
    REC_HASH_BOOLEAN,
    REC_HASH_DATETIME,     /* A date or timestamp. Without a zone, it is in UTC. */
    REC_HASH_TIME,         /* Trailing zeros of the fraction are ignored. */
    REC_HASH_UUID,         /* Hyphens and case are ignored. */
    REC_HASH_MICROSECONDS, /* The duration 00:00:01.5 equals 1500000. */
    REC_HASH_JSON /* Whitespace, escapes and the order of an object's members are ignored. */
};

/* Returns the text of a value, borrowed until the batch changes. */
struct myco_slice rec_value_bytes(struct rec_batch *batch, const struct rec_cell *cell);

/* Hashes a value as `kind`. If `without_nul` is not NULL, NUL characters are ignored. If memory
 * runs out, sets `failed` in one of the buffers or in the batch. */
uint64_t rec_value_hash(struct rec_batch *batch, const struct rec_cell *cell,
    enum rec_hash_kind kind, struct myco_buf *scratch, struct myco_buf *without_nul);
