/* The row encoder's state, shared by rows.c, change_list.c and merge_changes.c. */
#pragma once

#include "connectors/batch.h"
#include "connectors/sql/rows.h"

#define TABLE_COLUMNS_MAX 1600                     /* PostgreSQL's own limit */
#define BITMAP_WORDS_MAX  (TABLE_COLUMNS_MAX / 64) /* Words in the largest column bitmap. */
#define META_COLUMN       UINT16_MAX /* Marks a metadata field in `column_by_field_id`. */

/* The operation to apply to a row. Entries with the same `stage` run in the order listed here. */
enum rows_action {
    ROWS_TRUNCATE,
    ROWS_DELETE,
    ROWS_MOVE,   /* A key change, as two rows: the old key and the new one. */
    ROWS_UPDATE, /* A partial row, which must already exist. */
    ROWS_UPSERT  /* Inserts the row, or replaces the one with the same key. */
};

struct column_set { /* A bitmap of the columns that a row has. */
    uint64_t columns[BITMAP_WORDS_MAX], hash;
};

struct row_entry {
    uint32_t row; /* The row's index in the batch. */
    uint32_t column_set;
    size_t text_offset; /* The row's offset in the encoded text. */
    /* The remaining fields are for change records. */
    uint32_t stage; /* Entries of a lower stage are executed first. */
    uint32_t input_order;
    uint32_t key_cells, cells; /* 1 + the index in `extra_cells` of its key, and of its values. */
    uint8_t action;
    bool may_be_missing; /* It is not an error if the row does not exist. */
};

/* How a column treats an empty string. An "untyped" string comes from a format without types, such
 * as CSV, where an empty field usually means that the value is missing. */
enum empty_string_rule {
    EMPTY_KEEP,    /* The column always stores the empty string. */
    EMPTY_MISSING, /* "" becomes NULL if it is untyped (as in CSV), and is otherwise stored. */
    EMPTY_REJECT,  /* An empty string becomes NULL if from CSV or the like, else an error. */
};

struct column {
    struct rows_column definition;
    enum empty_string_rule empty_rule;
    struct myco_slice name; /* Kept alive by the userdata. */
    bool is_key, is_array;
    bool rejects_codes; /* Its type is a number, and was inferred, so "007" need not mean 7. */
    bool parses_json;   /* A string is JSON text, and not a JSON string. */
    bool is_base64;     /* The column holds bytes as base64. */
    uint32_t key_index; /* The index among the key columns. */
};

struct row_encoder {
    const struct rows_format *format;
    struct column *columns;
    uint32_t column_count, key_count, bitmap_words;
    const struct rec_keys *keys; /* The name table whose IDs `column_by_field_id` uses. */
    uint16_t column_by_field_id[REC_NAMES_MAX]; /* Maps a field ID to its column index + 1. */

    uint64_t present_columns[BITMAP_WORDS_MAX]; /* The columns that the current row has. */
    uint32_t *cell_of;                          /* The current row's cell index for each column. */
    uint64_t unchanged_columns[BITMAP_WORDS_MAX]; /* Columns omitted as unchanged. */
    uint32_t meta_cells[3]; /* Cell index + 1 of the row's _old, _unchanged and _copying, or 0. */

    uint64_t null_columns[BITMAP_WORDS_MAX]; /* Columns that any change of the batch leaves null. */

    const struct change_list *changes; /* The changes to encode; NULL for a plain batch. */
    struct column_set *sets;
    struct row_entry *entries;
    struct rec_cell *extra_cells; /* Cells that belong to no row of the batch. */
    uint32_t set_count, set_capacity, entry_count, entry_capacity, extra_count, extra_capacity;
    struct myco_buf text, reason;
};

static inline bool rows_has_column(const uint64_t *set, uint32_t column)
{
    return set[column / 64] >> column % 64 & 1;
}

/* Reads the table {kind =, size =, parts = {…}} on top of the stack into a zeroed `type`. */
void rows_read_type(lua_State *L, struct rows_column *type, const char *const *kinds);
void rows_free_type(struct rows_column *type);
/* Grows an array so that it can hold one more item. Raises a Lua error if memory runs out. */
void *rows_grow_array(lua_State *L, void *items, uint32_t count, uint32_t *capacity, size_t size);
/* Returns the index + 1 of the column with this name, or 0 if there is none. */
uint32_t rows_find_column(
    const struct row_encoder *rows, const struct rec_batch *batch, struct myco_slice name);
/* Makes `row` the current row, and finds its cell for each column. Fields without a column are
 * noted in the Lua table at stack index `unknown`, unless that is 0. */
void rows_load_row(
    lua_State *L, struct row_encoder *rows, struct rec_batch *batch, uint32_t row, int unknown);
/* Rejects the current row, and returns false, if it has no columns or lacks a key column. */
bool rows_validate_row(lua_State *L, struct row_encoder *rows, const struct rec_batch *batch,
    uint32_t row, int rejected);
/* Returns the index of a column set, adding the set if it is new. Tries `guess` first. */
uint32_t rows_intern_column_set(
    lua_State *L, struct row_encoder *rows, const uint64_t *columns, uint32_t guess);
/* Appends {row =, reason =, column =, wide =} to the list at `rejected`, using rows->reason. */
void rows_reject_row(lua_State *L, struct row_encoder *rows, int rejected, uint32_t row,
    const struct column *column, bool is_too_wide);
/* Hashes a key so that values a database may treat as equal (1, 1.0; 'a', 'A') hash alike. */
uint64_t rows_hash_value(struct rec_batch *batch, const struct rec_cell *cell);

enum {
    CHANGE_OLD,
    CHANGE_UNCHANGED,
    CHANGE_COPYING,
    CHANGE_OP,
    CHANGE_TABLE,
    CHANGE_META_COUNT = 6
};

enum operation {
    RECORD_UPSERT,
    RECORD_UPDATE,
    RECORD_DELETE,
    RECORD_TRUNCATE,
    RECORD_CASCADE,
    RECORD_INVALID
};

struct change {
    uint32_t row_index;
    uint32_t table_index; /* An index into `tables`. Unused for a cascade. */
    uint8_t operation;
};

struct source_table {
    uint64_t name_hash;
    uint32_t partition, change_count;
    bool has_table_name;
};

struct change_list {
    uint16_t meta_ids[CHANGE_META_COUNT];
    struct change *items;
    struct source_table *tables;
    uint32_t count, capacity, table_count, table_capacity;
    bool has_whole_rows; /* A column that a record lacks may be reset: see omitted_columns.lua. */
};

enum change_order {
    CHANGES_MERGED,
    CHANGES_IN_ORDER,
    CHANGES_WITH_MOVES, /* In order, and a key is changed by an update. */
    CHANGES_REINSERTED, /* Merged, and rows are deleted before they are written. */
};

/* Merges a batch's changes to one destination table into their net effect, in rows->entries. */
void merge_table_changes(lua_State *L, struct row_encoder *rows, struct rec_batch *batch,
    uint32_t partition, enum change_order order, int rejected, int unknown);
void change_list_register(lua_State *L); /* Adds effect(), which creates a change list. */
struct change_list *change_list_check(lua_State *L, int index);
