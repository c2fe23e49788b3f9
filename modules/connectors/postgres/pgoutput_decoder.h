/* Internal interface of the PostgreSQL change decoder: table descriptions, the current chunk of the
 * initial copy, and the position in the replication stream. */
#pragma once

#include "postgres.h"

/* Reads a server message's big-endian fields. Reading past the end sets `is_malformed`. */
struct pg_message {
    const uint8_t *pos, *end;
    bool is_malformed;
};
uint64_t pg_message_read_uint(struct pg_message *message, size_t bytes);
const char *message_read_string(struct pg_message *message); /* A C string; "" on error. */

struct change_column {
    struct myco_slice name;
    size_t server_name_size; /* The column's name on the server is this prefix of `name`. */
    uint16_t id;             /* The field ID in the batch's keys, or REC_NO_ID. */
    uint8_t decoding_code;
    bool is_key, is_ignored;
    bool is_needed; /* A step needs the value, even if an update leaves it unchanged. */
};

/* A PostgreSQL snapshot, which tells whose changes a query saw. An XID is a transaction ID. */
struct snapshot {
    uint32_t xmin, xmax;    /* XIDs below `xmin` had ended; those from `xmax` on had not. */
    uint32_t *running_xids; /* The XIDs in between that were running, sorted. Owned. */
    uint32_t running_count;
};
/* Parses the text of pg_current_snapshot(). */
struct snapshot snapshot_parse(const char *text);
bool snapshot_sees_transaction(const struct snapshot *snapshot, uint32_t transaction);

struct change_table {
    uint32_t oid, column_count;
    uint32_t full_row_shape_id; /* The ID of the field list: metadata, then all columns. */
    uint32_t name_offset;       /* Offset of `name` in the batch's data, or CHANGE_NO_OFFSET. */
    uint16_t meta_count;        /* CHANGE_META_FIELDS, or 0 for plain rows without metadata. */
    bool is_copying;            /* The initial copy is unfinished, so rows may be missing. */
    bool is_ignored;            /* No destination needs its changes any more. */
    uint32_t root_oid;          /* The table named in records: this one, or its partition root. */
    bool is_keyless;
    bool awaits_copy;              /* Skip changes, because a later copy will include them. */
    struct snapshot copy_snapshot; /* The snapshot in which a keyless table was copied. */
    uint64_t copy_snapshot_lsn;    /* All changes in `copy_snapshot` committed before this LSN. */
    struct myco_slice name;
    struct change_column columns[];
};

enum { CHANGE_META_FIELDS = 3 }; /* _op, _table and _time come first. */
enum { CHANGE_NO_OFFSET = UINT32_MAX };

/* Creates a table from the Lua table at `index`:
 * {oid =, name =, plain =, copying =, ignore =, columns = {{name =, form =, key =, ignore =}, …}}
 * Optional fields are a column's needed, root, keyless, awaits_copy and copied = {snapshot =, lsn =}. Raises errors
 * only before it has allocated anything. */
struct change_table *change_table_new(
    lua_State *L, int index, struct rec_keys *keys, const uint16_t fields[CHANGE_META_FIELDS]);
void change_table_free(struct change_table *table);
/* Pushes a Relation message as {oid =, name =, full =, columns = {{name =, type =, key =}, …}}. */
void change_push_relation_message(lua_State *L, struct pg_message message);

/* A chunk of a table's initial copy: the rows of one query. They are held back until a marker,
 * written to the WAL after the query, arrives in the change stream. See
 * changes_merge_copy_chunks.c. */
struct copy_chunk {
    struct pg_result *rows; /* NULL if there is no chunk. */
    struct change_table *table;
    char wal_marker[64];
    uint32_t *row_slots;  /* Hash table from a key to its row index + 1. */
    uint64_t *key_hashes; /* Each row's key hash; 0 once the row is emitted. */
    uint32_t slot_mask;
    struct snapshot snapshot;
    bool is_new_to_all_destinations; /* No destination has these rows yet. */
};
void copy_chunk_free(struct copy_chunk *chunk);
/* Returns the chunk's row that has the key in `cells`, or -1 if it is absent or already emitted. */
int copy_chunk_find_row(const struct copy_chunk *chunk, const struct change_table *table,
    const struct rec_batch *batch, const struct rec_cell *cells);
/* Reads a row's columns into `cells`, as undecoded text. */
void copy_chunk_read_row(
    const struct copy_chunk *chunk, uint32_t row, struct rec_batch *batch, struct rec_cell *cells);

/* Recent transaction IDs from the stream, to detect a copy snapshot that misses one of them. */
enum { SEEN_XIDS_MAX = 1 << 16 };
struct seen_xids {
    uint32_t *xid_ring; /* Transaction IDs since the last copied chunk; NULL if no copy runs. */
    uint32_t added_count;
    uint32_t horizon_xid; /* All older XIDs are assumed to have been streamed; 0 if unset. */
};
void seen_xids_add(struct seen_xids *seen, uint32_t transaction);
/* Indexes the chunk's rows by key, and pushes its row count and last key (a list of strings).
 * Pushes false instead if its snapshot may miss a transaction that the stream has delivered. */
int copy_chunk_prepare(lua_State *L, struct copy_chunk *chunk, struct seen_xids *seen);

enum { FIELD_OP, FIELD_TABLE, FIELD_TIME, FIELD_OLD, FIELD_UNCHANGED, FIELD_COPYING, FIELD_COUNT };
enum change_op { OP_INSERT, OP_UPDATE, OP_DELETE, OP_TRUNCATE, OP_COPY, OP_COUNT };

struct change_log_position {
    uint64_t lsn;
    uint32_t change_count;
};

struct change_decoder {
    struct rec_keys *keys;
    uint16_t field_ids[FIELD_COUNT]; /* The IDs of the metadata fields. */
    uint32_t op_offsets[OP_COUNT];   /* Batch offset of each _op string, or CHANGE_NO_OFFSET. */
    uint32_t time_offset, time_size;
    struct change_table **tables; /* Sorted by OID. */
    uint32_t table_count;
    struct change_table *table; /* The table of the latest change. */
    struct change_log_position position,
        stop; /* A batch must end at `stop`, unless its lsn is 0. */
    uint64_t commit_lsn, commit_time_us, server_lsn;
    /* The transaction's ID, its changes so far, and how many to skip as already delivered. */
    uint32_t xid, change_count, skip_count;
    bool in_transaction, needs_reply, saw_marker;
    struct rec_cell *cells, *old; /* New and old values of a row; `cell_capacity` cells each. */
    uint32_t cell_capacity;
    struct myco_buf scratch;
    struct copy_chunk chunk;
    struct seen_xids seen_xids;
    uint32_t relation_oid; /* The table's OID if the last message was a Relation, or else 0. */
    uint32_t previous_relation_oid; /* The previous value of `relation_oid`. */
    /* An update that omits values is waiting for change_add_pending_update(). */
    bool has_pending_update, pending_changes_key;
    /* Pairs of a table's OID and the transaction that truncated it. */
    struct myco_buf truncated_tables;
};

/* If the batch is empty, forgets where earlier batches stored shared text, such as table names. */
void change_begin_batch(struct change_decoder *changes, struct rec_batch *batch);
/* Returns the table, or NULL if it is unknown. Sets `index` to its position or insertion point. */
struct change_table *change_find_table(
    const struct change_decoder *changes, uint32_t oid, uint32_t *index);
void change_reserve_cells(struct change_decoder *changes, uint32_t columns);
/* Adds the record for an 'I'nsert, 'U'pdate, 'D'elete or 'T'runcate. False if it is malformed. */
bool change_read_row(struct change_decoder *changes, struct rec_batch *batch,
    struct pg_message message, uint64_t kind);
/* Pushes {oid, transaction, key, missing, changes_key, is_needed} for the pending update. */
void change_describe_pending_update(
    lua_State *L, const struct change_decoder *changes, const struct rec_batch *batch);
/* Adds the pending update. Its missing values are in the Lua list at index `values`. Without that
 * list, a later record supersedes the update, which is therefore marked with `_copying`. */
void change_add_pending_update(
    lua_State *L, struct change_decoder *changes, struct rec_batch *batch, int values);
/* Adds the truncate record with which a new copy of a table begins. */
void change_add_truncate(
    struct change_decoder *changes, struct rec_batch *batch, struct change_table *table);
/* Adds the chunk's rows that have not been emitted yet. */
void change_add_chunk_rows(struct change_decoder *changes, struct rec_batch *batch);
