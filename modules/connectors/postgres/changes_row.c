/* Converts changes to records. The columns become fields, and the metadata of the change is in
 * fields that begin with `_`:
 *
 * {"_op":"update","_table":"public.orders","_time":"…","id":8,"cents":900,"_old":{"id":7}} */
#include <libpq-fe.h>
#include <string.h>

#include "base/mem.h"
#include "pgoutput_decoder.h"
#include "record/datetime.h"
#include "record/json_string.h"
#include "record/writer.h"

void change_begin_batch(struct change_decoder *changes, struct rec_batch *batch)
{
    if (batch->row_count) return;
    for (int i = 0; i < OP_COUNT; i++) changes->op_offsets[i] = CHANGE_NO_OFFSET;
    changes->time_offset = CHANGE_NO_OFFSET;
    for (uint32_t i = 0; i < changes->table_count; i++)
        changes->tables[i]->name_offset = CHANGE_NO_OFFSET;
    if (changes->chunk.table) changes->chunk.table->name_offset = CHANGE_NO_OFFSET;
}

static struct rec_cell shared_string_cell(
    struct rec_batch *batch, uint32_t *pos, struct myco_slice text)
{
    if (*pos == CHANGE_NO_OFFSET) *pos = rec_batch_add_text(batch, text.data, (uint32_t)text.size);
    return (struct rec_cell){
        .type = REC_STRING, .flags = REC_DIRTY, .offset = *pos, .size = (uint32_t)text.size};
}

static struct rec_cell make_op_cell(
    struct change_decoder *changes, struct rec_batch *batch, enum change_op op)
{
    static const char *const op_names[] = {"insert", "update", "delete", "truncate", "copy"};
    struct myco_slice name = {op_names[op], strlen(op_names[op])};
    return shared_string_cell(batch, &changes->op_offsets[op], name);
}

/* Returns the commit time, which the server sends in microseconds since the year 2000. */
static struct rec_cell make_time_cell(struct change_decoder *changes, struct rec_batch *batch)
{
    if (changes->time_offset == CHANGE_NO_OFFSET) {
        char text[REC_DATETIME_TEXT_MAX];
        struct rec_datetime moment =
            rec_datetime_utc((int64_t)(changes->commit_time_us / 1000000) + 946684800,
                (uint32_t)(changes->commit_time_us % 1000000) * 1000, 6);
        changes->time_size = (uint32_t)rec_datetime_write(&moment, text);
        changes->time_offset = rec_batch_add_text(batch, text, changes->time_size);
    }
    return (struct rec_cell){.type = REC_TIMESTAMP,
        .flags = REC_DIRTY,
        .offset = changes->time_offset,
        .size = changes->time_size};
}

static struct rec_row *add_row(struct change_decoder *changes, struct rec_batch *batch,
    struct change_table *table, enum change_op op, struct rec_cell *cells)
{
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct change_column *column = &table->columns[i];
        if (column->is_ignored || cells[i].type == REC_UNCHANGED) cells[i].type = REC_ABSENT;
        cells[i].flags = REC_DIRTY;
        cells[i].id = column->id;
        if (cells[i].type == REC_STRING)
            pg_decode_value(
                batch, &cells[i], (enum pg_decoding)column->decoding_code, &changes->scratch);
        if (column->id == REC_NO_ID) cells[i].key_offset = rec_batch_add_key(batch, column->name);
    }
    struct rec_cell meta[CHANGE_META_FIELDS] = {{0}};
    if (table->meta_count) {
        meta[0] = make_op_cell(changes, batch, op);
        meta[1] = shared_string_cell(batch, &table->name_offset, table->name);
        if (op != OP_COPY && changes->commit_time_us)
            meta[2] = make_time_cell(changes, batch); /* With no commit time, `_time` is absent. */
    }
    for (int i = 0; i < CHANGE_META_FIELDS; i++) meta[i].id = changes->field_ids[i];
    struct rec_row *row = rec_row_add(batch, 0, 0);
    if (!row || !rec_cells_reserve(batch, table->meta_count + table->column_count)) return NULL;
    struct rec_cell *to = batch->cells + batch->cell_count;
    memcpy(to, meta, table->meta_count * sizeof *meta);
    memcpy(to + table->meta_count, cells, table->column_count * sizeof *cells);
    row->cell_count = (uint16_t)(table->meta_count + table->column_count);
    row->shape_id = table->full_row_shape_id;
    batch->cell_count += row->cell_count;
    return row;
}

/* Appends a metadata field. Its value is `true` for REC_TRUE, or else the JSON in `scratch`. */
static void add_meta_field(struct change_decoder *changes, struct rec_batch *batch,
    struct rec_row *row, int field, enum rec_type type)
{
    struct rec_cell *cell = rec_cell_add(batch, row, changes->field_ids[field]);
    if (!cell) return;
    cell->type = REC_TRUE;
    if (type != REC_TRUE) rec_set_text(batch, cell, type, myco_buf_as_slice(&changes->scratch));
}

/* Writes to `scratch` a JSON list of the columns that the server omitted because the update did not
 * change them, such as ["photo","text"]. Returns false if there are none. */
static bool list_unchanged_columns(
    struct change_decoder *changes, const struct change_table *table, const struct rec_cell *cells)
{
    struct myco_buf *names_json = &changes->scratch;
    myco_buf_clear(names_json);
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (cells[i].type != REC_UNCHANGED || table->columns[i].is_ignored) continue;
        myco_buf_bytes(names_json, names_json->size ? ",\"" : "[\"", 2);
        rec_json_escape(names_json, table->columns[i].name);
        myco_buf_u8(names_json, '"');
    }
    if (!names_json->size) return false;
    myco_buf_u8(names_json, ']');
    return true;
}

/* Writes the row's previous key to `scratch` as JSON, such as {"id":7}. */
static void format_old_key(struct change_decoder *changes, struct rec_batch *batch,
    const struct change_table *table, struct rec_cell *old)
{
    struct myco_buf json = {0};
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct change_column *column = &table->columns[i];
        if (!column->is_key || column->is_ignored || old[i].type != REC_STRING) continue;
        old[i].flags = REC_DIRTY;
        pg_decode_value(batch, &old[i], (enum pg_decoding)column->decoding_code, &changes->scratch);
        myco_buf_bytes(&json, json.size ? ",\"" : "{\"", 2);
        rec_json_escape(&json, column->name);
        myco_buf_bytes(&json, "\":", 2);
        rec_write_json_value(&json, batch, &old[i]);
    }
    if (!json.size) myco_buf_u8(&json, '{');
    myco_buf_u8(&json, '}');
    if (json.failed) batch->failed = true;
    myco_buf_free(&changes->scratch);
    myco_buf_move(&changes->scratch, &json);
}

struct change_table *change_find_table(
    const struct change_decoder *changes, uint32_t oid, uint32_t *index)
{
    uint32_t low = 0, to = changes->table_count;
    while (low < to) {
        uint32_t middle = low + (to - low) / 2;
        if (changes->tables[middle]->oid < oid)
            low = middle + 1;
        else
            to = middle;
    }
    if (index) *index = low;
    return low < changes->table_count && changes->tables[low]->oid == oid ? changes->tables[low]
                                                                          : NULL;
}

void change_reserve_cells(struct change_decoder *changes, uint32_t count)
{
    if (count <= changes->cell_capacity) return;
    changes->cells = myco_realloc(changes->cells, count * sizeof *changes->cells);
    changes->old = myco_realloc(changes->old, count * sizeof *changes->old);
    changes->cell_capacity = count;
}

/* Reads a tuple's undecoded values into `cells`, as offsets into the batch's copy of the message.
 * `base` is the offset in that copy that corresponds to the pointer `from`. */
static void read_tuple(struct pg_message *message, const struct change_table *table, uint32_t base,
    const uint8_t *from, struct rec_cell *cells)
{
    if (pg_message_read_uint(message, 2) != table->column_count) message->is_malformed = true;
    for (uint32_t i = 0; i < table->column_count && !message->is_malformed; i++) {
        uint64_t kind = pg_message_read_uint(message, 1);
        cells[i] = (struct rec_cell){.type = kind == 'u' ? REC_UNCHANGED : REC_NULL};
        if (kind == 'n' || kind == 'u') continue;
        uint64_t size = pg_message_read_uint(message, 4);
        if (kind != 't' || size > (uint64_t)(message->end - message->pos)) {
            message->is_malformed = true;
            return;
        }
        cells[i].type = REC_STRING;
        cells[i].offset = base + (uint32_t)(message->pos - from);
        cells[i].size = (uint32_t)size;
        message->pos += size;
    }
}

static bool has_key_changed(const struct change_table *table, const struct rec_batch *batch,
    const struct rec_cell *old, const struct rec_cell *cells)
{
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!table->columns[i].is_key || old[i].type != REC_STRING) continue;
        if (cells[i].type != REC_STRING || cells[i].size != old[i].size ||
            memcmp(batch->data + cells[i].offset, batch->data + old[i].offset, old[i].size) != 0)
            return true;
    }
    return false;
}

/* Orders a change relative to the same row in the pending chunk of the initial copy. If the change
 * is newer, emits the copied row first. Returns true if the copy makes the change redundant. */
static bool reconcile_with_chunk(struct change_decoder *changes, struct rec_batch *batch,
    const struct change_table *table, const struct rec_cell *cells)
{
    struct copy_chunk *chunk = &changes->chunk;
    if (!chunk->rows || chunk->table->oid != table->oid) return false;
    int row = copy_chunk_find_row(chunk, table, batch, cells);
    if (row < 0) return false;
    if (snapshot_sees_transaction(&chunk->snapshot, changes->xid))
        return chunk->is_new_to_all_destinations;
    struct rec_cell *row_cells = myco_alloc((chunk->table->column_count + 1) * sizeof *row_cells);
    copy_chunk_read_row(chunk, (uint32_t)row, batch, row_cells);
    add_row(changes, batch, chunk->table, OP_COPY, row_cells);
    myco_free(row_cells);
    chunk->key_hashes[row] = 0;
    return false;
}

/* Returns whether every column is marked as a key, as happens in a table without a key. */
static bool are_all_columns_keys(const struct change_table *table)
{
    for (uint32_t i = 0; i < table->column_count; i++)
        if (!table->columns[i].is_key) return false;
    return true;
}

static void add_update(struct change_decoder *changes, struct rec_batch *batch,
    struct change_table *table, bool key_changed, bool is_superseded)
{
    struct rec_cell *cells = changes->cells, *old = changes->old;
    struct myco_buf unchanged_columns = {0};
    bool has_unchanged_columns = list_unchanged_columns(changes, table, cells);
    if (has_unchanged_columns) myco_buf_move(&unchanged_columns, &changes->scratch);
    struct rec_row *row = add_row(changes, batch, table, OP_UPDATE, cells);
    if (row && key_changed) {
        format_old_key(changes, batch, table, old);
        add_meta_field(changes, batch, row, FIELD_OLD, REC_MAP);
    }
    if (row && has_unchanged_columns) {
        myco_buf_free(&changes->scratch);
        myco_buf_move(&changes->scratch, &unchanged_columns);
        add_meta_field(changes, batch, row, FIELD_UNCHANGED, REC_LIST);
    }
    if (row &&
        (is_superseded || (table->is_copying && (has_unchanged_columns || table->is_keyless))))
        add_meta_field(changes, batch, row, FIELD_COPYING, REC_TRUE);
    myco_buf_free(&unchanged_columns);
}

/* Returns whether a step needs a value that the update omits. Any change of the key counts as well,
 * because the lookups of earlier updates may have found no row, or another one, at the old key. */
static bool needs_lookup(
    const struct change_table *table, const struct rec_cell *cells, bool key_changed)
{
    for (uint32_t i = 0; i < table->column_count; i++)
        if (table->columns[i].is_needed && (key_changed || cells[i].type == REC_UNCHANGED))
            return true;
    return false;
}

static void read_update(struct change_decoder *changes, struct rec_batch *batch,
    struct change_table *table, bool has_old)
{
    struct rec_cell *cells = changes->cells, *old = changes->old;
    for (uint32_t i = 0; i < table->column_count && has_old; i++)
        if (cells[i].type == REC_UNCHANGED && old[i].type == REC_STRING) cells[i] = old[i];
    bool key_changed =
        has_old && (are_all_columns_keys(table) || has_key_changed(table, batch, old, cells));
    uint32_t rows_before = batch->row_count;
    if (reconcile_with_chunk(changes, batch, table, key_changed ? old : cells) && !key_changed)
        return;
    bool may_be_missing = table->is_copying && batch->row_count == rows_before;
    changes->pending_changes_key = key_changed;
    changes->has_pending_update =
        ((key_changed && may_be_missing) || needs_lookup(table, cells, key_changed)) &&
        list_unchanged_columns(changes, table, cells);
    if (!changes->has_pending_update) add_update(changes, batch, table, key_changed, false);
}

static bool is_value_missing(const struct change_decoder *changes, uint32_t column)
{
    return changes->cells[column].type == REC_UNCHANGED &&
           !changes->table->columns[column].is_ignored;
}

void change_describe_pending_update(
    lua_State *L, const struct change_decoder *changes, const struct rec_batch *batch)
{
    const struct change_table *table = changes->table;
    lua_Integer list_length = 0;
    lua_createtable(L, 0, 4);
    myco__set_integer_field(L, "oid", table->oid);
    myco__set_integer_field(L, "transaction", changes->xid);
    myco__set_boolean(L, "changes_key", changes->pending_changes_key);
    myco__set_boolean(
        L, "is_needed", needs_lookup(table, changes->cells, changes->pending_changes_key));
    lua_newtable(L); /* key */
    lua_newtable(L); /* missing */
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct rec_cell *cell = &changes->cells[i];
        bool is_key = table->columns[i].is_key && cell->type == REC_STRING;
        if (!is_key && !is_value_missing(changes, i)) continue;
        lua_pushlstring(L, table->columns[i].name.data, table->columns[i].server_name_size);
        if (is_key) {
            lua_pushlstring(L, (const char *)batch->data + cell->offset, cell->size);
            lua_rawset(L, -4);
        } else {
            lua_rawseti(L, -2, ++list_length);
        }
    }
    lua_setfield(L, -3, "missing");
    lua_setfield(L, -2, "key");
}

void change_add_pending_update(
    lua_State *L, struct change_decoder *changes, struct rec_batch *batch, int values)
{
    lua_Integer count = 0;
    for (uint32_t i = 0; i < changes->table->column_count && lua_istable(L, values); i++) {
        if (!is_value_missing(changes, i)) continue;
        size_t size = 0;
        lua_rawgeti(L, values, ++count);
        const char *text = lua_tolstring(L, -1, &size);
        changes->cells[i] =
            (struct rec_cell){.type = text ? REC_STRING : REC_NULL, .size = (uint32_t)size};
        if (text) changes->cells[i].offset = rec_batch_add_text(batch, text, (uint32_t)size);
        lua_pop(L, 1);
    }
    changes->has_pending_update = false;
    if (!batch->failed)
        add_update(
            changes, batch, changes->table, changes->pending_changes_key, !lua_istable(L, values));
}

static void read_delete(struct change_decoder *changes, struct rec_batch *batch,
    struct change_table *table, bool has_full_row)
{
    struct rec_cell *old = changes->old;
    /* A delete is emitted even if the copy makes it redundant. */
    (void)reconcile_with_chunk(changes, batch, table, old);
    for (uint32_t i = 0; i < table->column_count && !has_full_row; i++)
        if (!table->columns[i].is_key) old[i].type = REC_ABSENT;
    struct rec_row *row = add_row(changes, batch, table, OP_DELETE, old);
    if (row && table->is_copying && table->is_keyless)
        add_meta_field(changes, batch, row, FIELD_COPYING, REC_TRUE);
}

/* Returns whether the initial copy of a keyless table already includes this transaction. */
static bool is_in_initial_copy(
    const struct change_decoder *changes, const struct change_table *table)
{
    if (table->awaits_copy) return true;
    return changes->commit_lsn < table->copy_snapshot_lsn &&
           snapshot_sees_transaction(&table->copy_snapshot, changes->xid);
}

/* Reads an insert, update or delete message. Returns false if it is malformed. */
static bool read_change(struct change_decoder *changes, struct rec_batch *batch,
    struct pg_message message, uint64_t kind)
{
    uint32_t table_oid = (uint32_t)pg_message_read_uint(&message, 4);
    if (!changes->table || changes->table->oid != table_oid)
        changes->table = change_find_table(changes, table_oid, NULL);
    struct change_table *table = changes->table;
    if (!table || table->is_ignored || is_in_initial_copy(changes, table)) return table != NULL;
    const uint8_t *tuple_data = message.pos;
    uint32_t text_offset =
        rec_batch_add_text(batch, tuple_data, (uint32_t)(message.end - tuple_data));
    if (batch->failed) return true;
    uint64_t tuple_kind = pg_message_read_uint(&message, 1);
    bool has_old = tuple_kind == 'K' || tuple_kind == 'O';
    if (has_old) {
        read_tuple(&message, table, text_offset, tuple_data, changes->old);
        if (kind == 'U') pg_message_read_uint(&message, 1);
    }
    if (kind != 'D') read_tuple(&message, table, text_offset, tuple_data, changes->cells);
    if (message.is_malformed || (kind == 'D' && !has_old)) return false;
    if (kind == 'U')
        read_update(changes, batch, table, has_old);
    else if (kind == 'D')
        read_delete(changes, batch, table, tuple_kind == 'O');
    else if (!reconcile_with_chunk(changes, batch, table, changes->cells))
        add_row(changes, batch, table, OP_INSERT, changes->cells);
    return true;
}

static void add_truncate_row(
    struct change_decoder *changes, struct rec_batch *batch, struct change_table *table)
{
    for (uint32_t i = 0; i < table->column_count; i++)
        changes->cells[i] = (struct rec_cell){.type = REC_ABSENT};
    add_row(changes, batch, table, OP_TRUNCATE, changes->cells);
}

void change_add_truncate(
    struct change_decoder *changes, struct rec_batch *batch, struct change_table *table)
{
    uint64_t saved_time_us = changes->commit_time_us;
    changes->commit_time_us = 0; /* The record has no commit time. */
    change_reserve_cells(changes, table->column_count);
    add_truncate_row(changes, batch, table);
    changes->commit_time_us = saved_time_us;
}

static bool read_truncate(
    struct change_decoder *changes, struct rec_batch *batch, struct pg_message message)
{
    uint64_t table_count = pg_message_read_uint(&message, 4);
    pg_message_read_uint(&message, 1); /* Skip the options: cascaded tables are listed anyway. */
    while (table_count-- && !message.is_malformed) {
        uint32_t oid = (uint32_t)pg_message_read_uint(&message, 4);
        struct change_table *table = change_find_table(changes, oid, NULL);
        if (!table) return false;
        /* Skip a partition: its truncate record would also remove the other partitions' rows. */
        if (table->is_ignored || table->root_oid != oid) continue;
        struct copy_chunk *chunk = &changes->chunk;
        bool voids_chunk = chunk->rows && chunk->table->oid == oid &&
                           !snapshot_sees_transaction(&chunk->snapshot, changes->xid);
        if (voids_chunk)
            memset(
                chunk->key_hashes, 0, (size_t)PQntuples(chunk->rows) * sizeof *chunk->key_hashes);
        if (!is_in_initial_copy(changes, table)) add_truncate_row(changes, batch, table);
        const uint32_t pair[] = {oid, changes->xid};
        myco_buf_bytes(&changes->truncated_tables, pair, sizeof pair);
        if (changes->truncated_tables.failed) batch->failed = true;
    }
    return !message.is_malformed;
}

bool change_read_row(struct change_decoder *changes, struct rec_batch *batch,
    struct pg_message message, uint64_t kind)
{
    return kind == 'T' ? read_truncate(changes, batch, message)
                       : read_change(changes, batch, message, kind);
}

void change_add_chunk_rows(struct change_decoder *changes, struct rec_batch *batch)
{
    struct copy_chunk *chunk = &changes->chunk;
    if (!chunk->rows || !chunk->table) return;
    change_reserve_cells(changes, chunk->table->column_count);
    for (int row = 0; row < PQntuples(chunk->rows); row++) {
        if (!chunk->key_hashes[row]) continue;
        copy_chunk_read_row(chunk, (uint32_t)row, batch, changes->cells);
        add_row(changes, batch, chunk->table, OP_COPY, changes->cells);
    }
}
