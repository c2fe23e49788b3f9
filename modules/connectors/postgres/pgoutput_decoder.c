/* Decodes the stream of PostgreSQL's pgoutput plugin into records. See "Streaming Replication
 * Protocol" and "Logical Replication Message Formats" in PostgreSQL's manual.
 *
 * A position (LSN, n) covers all transactions that committed before the LSN, and the first n
 * changes of the one that committed at it. After a commit or a keepalive message, the position is
 * (the message's end LSN, 0). */
#include "pgoutput_decoder.h"

#include <libpq-fe.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "connectors/batch.h"
#include "connectors/lua_type.h"
#include "sandbox/lua_numbers.h"

#define DECODER_TYPE "mycorrizal.postgres.changes"

/* Whether decoding continues after a message, or why it returns to Lua. */
enum decode_result {
    DECODE_CONTINUE,
    DECODE_FULL,
    DECODE_RELATION,
    DECODE_MARKER,
    DECODE_MALFORMED
};

static struct change_decoder *check_decoder(lua_State *L)
{
    return luaL_checkudata(L, 1, DECODER_TYPE);
}

/* Advances the position to `lsn`, or to the stop position if that comes first. */
static enum decode_result advance_to(struct change_decoder *changes, uint64_t lsn)
{
    bool has_reached_stop = changes->stop.lsn > changes->position.lsn && changes->stop.lsn <= lsn;
    if (changes->stop.change_count)
        has_reached_stop = false; /* read_message() stops mid-transaction. */
    changes->position = (struct change_log_position){has_reached_stop ? changes->stop.lsn : lsn, 0};
    return has_reached_stop ? DECODE_FULL : DECODE_CONTINUE;
}

static enum decode_result read_begin(struct change_decoder *changes, struct pg_message message)
{
    changes->commit_lsn = pg_message_read_uint(&message, 8);
    changes->commit_time_us = pg_message_read_uint(&message, 8);
    changes->xid = (uint32_t)pg_message_read_uint(&message, 4);
    changes->in_transaction = true;
    changes->change_count = 0;
    changes->skip_count =
        changes->commit_lsn == changes->position.lsn ? changes->position.change_count : 0;
    changes->time_offset = CHANGE_NO_OFFSET;
    seen_xids_add(&changes->seen_xids, changes->xid);
    if (message.is_malformed) return DECODE_MALFORMED;
    bool is_past_stop =
        changes->stop.lsn > changes->position.lsn && changes->stop.lsn <= changes->commit_lsn;
    return is_past_stop && !changes->stop.change_count ? advance_to(changes, changes->stop.lsn)
                                                       : DECODE_CONTINUE;
}

static enum decode_result read_commit(struct change_decoder *changes, struct pg_message message)
{
    pg_message_read_uint(
        &message, 9); /* Skip the flags and the commit LSN, which Begin also has. */
    uint64_t end_lsn = pg_message_read_uint(&message, 8);
    changes->in_transaction = false;
    if (message.is_malformed) return DECODE_MALFORMED;
    enum decode_result result = advance_to(changes, end_lsn);
    if (!changes->saw_marker) return result;
    changes->saw_marker = false;
    return DECODE_MARKER;
}

/* Counts a change. Returns false if it was already delivered before the stream resumed. */
static bool count_change_and_check_new(struct change_decoder *changes)
{
    if (++changes->change_count <= changes->skip_count) return false;
    changes->position = (struct change_log_position){changes->commit_lsn, changes->change_count};
    return true;
}

/* Reports even unchanged Relation messages, as they may follow DDL that changed a table's rows. */
static enum decode_result read_relation(struct change_decoder *changes, struct pg_message message)
{
    changes->relation_oid = (uint32_t)pg_message_read_uint(&message, 4);
    return DECODE_RELATION;
}

static void read_wal_marker(struct change_decoder *changes, struct pg_message message)
{
    pg_message_read_uint(&message, 9);
    const char *prefix = message_read_string(&message);
    size_t marker_size = (size_t)pg_message_read_uint(&message, 4);
    const char *chunk_marker = changes->chunk.wal_marker;
    if (message.is_malformed || !changes->chunk.rows || strcmp(prefix, "mycorrizal") != 0) return;
    changes->saw_marker = marker_size == strlen(chunk_marker) &&
                          marker_size <= (size_t)(message.end - message.pos) &&
                          memcmp(message.pos, chunk_marker, marker_size) == 0;
}

static enum decode_result read_message(
    struct change_decoder *changes, struct rec_batch *batch, struct pg_message message, size_t size)
{
    uint64_t kind = pg_message_read_uint(&message, 1);
    enum decode_result result = DECODE_CONTINUE;
    changes->previous_relation_oid = changes->relation_oid;
    if (kind != 'Y') changes->relation_oid = 0; /* Type ('Y') precedes its Relation message. */
    switch (kind) {
    case 'B': return read_begin(changes, message);
    case 'C': result = read_commit(changes, message); break;
    case 'R': return read_relation(changes, message);
    case 'M': read_wal_marker(changes, message); return DECODE_CONTINUE;
    case 'I':
    case 'U':
    case 'D':
    case 'T':
        if (!count_change_and_check_new(changes)) return DECODE_CONTINUE;
        result =
            change_read_row(changes, batch, message, kind) ? DECODE_CONTINUE : DECODE_MALFORMED;
        size *= 2; /* Allow twice the size mid-transaction, so batches tend to end at a commit. */
        if (changes->position.lsn == changes->stop.lsn &&
            changes->position.change_count == changes->stop.change_count)
            result = result == DECODE_CONTINUE ? DECODE_FULL : result;
        break;
    default: return DECODE_CONTINUE; /* Ignore Type and Origin messages. */
    }
    return result == DECODE_CONTINUE && batch->size >= size ? DECODE_FULL : result;
}

static enum decode_result read_copy_data(
    struct change_decoder *changes, struct rec_batch *batch, struct pg_message message, size_t size)
{
    uint64_t kind = pg_message_read_uint(&message, 1);
    if (kind == 'w') {
        pg_message_read_uint(&message, 8);
        uint64_t end_lsn = pg_message_read_uint(&message, 8);
        pg_message_read_uint(&message, 8);
        if (end_lsn > changes->server_lsn) changes->server_lsn = end_lsn;
        return message.is_malformed ? DECODE_MALFORMED
                                    : read_message(changes, batch, message, size);
    }
    if (kind != 'k') return DECODE_MALFORMED;
    uint64_t end_lsn = pg_message_read_uint(&message, 8);
    pg_message_read_uint(&message, 8);
    if (pg_message_read_uint(&message, 1)) changes->needs_reply = true;
    if (end_lsn > changes->server_lsn) changes->server_lsn = end_lsn;
    if (message.is_malformed) return DECODE_MALFORMED;
    return !changes->in_transaction && end_lsn > changes->position.lsn
               ? advance_to(changes, end_lsn)
               : DECODE_CONTINUE;
}

static void forget_tables(struct change_decoder *changes)
{
    for (uint32_t i = 0; i < changes->table_count; i++) change_table_free(changes->tables[i]);
    changes->table_count = 0;
    changes->table = NULL;
}

/* start(lsn, change, xid): resets the decoder to resume after this position, and discards the chunk
 * being copied. Transactions that began before `xid` may already have been delivered. */
static int reset_decoder(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    changes->position = (struct change_log_position){
        (uint64_t)myco__check_i64(L, 2, "lsn"), myco__check_u32(L, 3, "count")};
    changes->in_transaction = changes->saw_marker = changes->has_pending_update = false;
    forget_tables(changes); /* The server describes the tables again in a new stream. */
    changes->seen_xids.horizon_xid = myco__opt_u32(L, 4, "horizon_xid", 0);
    changes->seen_xids.added_count = 0;
    copy_chunk_free(&changes->chunk);
    return 0;
}

/* stop([lsn, change]): makes a batch end exactly at this position, or clears the position. */
static int set_stop_position(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    changes->stop = (struct change_log_position){
        (uint64_t)myco__opt_i64(L, 2, "lsn", 0), myco__opt_u32(L, 3, "count", 0)};
    return 0;
}

/* define(batch, table): defines how a table's changes are decoded. See change_table_new(). */
static int define_table_decoding(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    luaL_checktype(L, 3, LUA_TTABLE);
    luaL_argcheck(L, batch->keys == changes->keys, 2,
        "the batch and the change decoder must be created by the same record.engine()");
    struct change_table *table = change_table_new(L, 3, changes->keys, changes->field_ids);
    change_reserve_cells(changes, table->column_count);
    uint32_t index;
    struct change_table *previous = change_find_table(changes, table->oid, &index);
    if (previous) {
        change_table_free(previous);
    } else {
        size_t size = (changes->table_count + 1) * sizeof *changes->tables;
        changes->tables = myco_realloc(changes->tables, size);
        memmove(changes->tables + index + 1, changes->tables + index,
            (changes->table_count - index) * sizeof *changes->tables);
        changes->table_count++;
    }
    changes->tables[index] = table;
    changes->table = NULL;
    return 0;
}

/* copying(oid, on): sets whether the destinations may lack rows of this table. */
static int set_table_is_copying(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    uint32_t table_oid = myco__check_u32(L, 2, "oid");
    for (uint32_t i = 0; i < changes->table_count; i++)
        if (changes->tables[i]->root_oid == table_oid)
            changes->tables[i]->is_copying = lua_toboolean(L, 3);
    return 0;
}

static int push_result(lua_State *L, struct change_decoder *changes, enum decode_result result,
    struct pg_message message)
{
    static const char *const result_names[] = {[DECODE_FULL] = "full",
        [DECODE_RELATION] = "table",
        [DECODE_MARKER] = "mark",
        [DECODE_MALFORMED] = "broken"};
    lua_pushstring(L, result_names[result]);
    if (result != DECODE_RELATION) return 1;
    message.pos += 26; /* Skip the XLogData header and the message type. */
    change_push_relation_message(L, message);
    myco__set_integer_field(L, "after", changes->previous_relation_oid);
    myco__set_integer_field(L, "commit", changes->commit_lsn);
    return 2;
}

static int push_pending_update(lua_State *L, struct change_decoder *changes,
    struct rec_batch *batch, enum decode_result result)
{
    lua_pushliteral(L, "partial");
    change_describe_pending_update(L, changes, batch);
    lua_pushboolean(L, result == DECODE_FULL);
    return 3;
}

/* take(session, batch, size): adds the received changes to the batch, and returns why it stopped:
 * - "full": the batch has `size` bytes. "wait": no more input is available.
 * - "table" and a description: call define() next. "mark": the chunk's marker has arrived.
 * - "ended": the server stopped streaming. "broken": the input is not valid pgoutput.
 * - "partial", a description and whether the batch is full: call complete() next. */
static int decode_changes(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    PGconn *conn = pg_connection(L, 2);
    struct rec_batch *batch = connector_check_batch(L, 3);
    size_t batch_limit = myco__check_size(L, 4, "limit");
    change_begin_batch(changes, batch);
    for (bool has_polled = false;;) {
        char *bytes;
        int count = PQgetCopyData(conn, &bytes, 1);
        if (count == 0 && !has_polled && PQconsumeInput(conn)) {
            has_polled = true;
            continue;
        }
        if (count <= 0) {
            lua_pushstring(L, count == 0 && has_polled ? "wait" : "ended");
            return 1;
        }
        has_polled = false;
        struct pg_message message = {(uint8_t *)bytes, (uint8_t *)bytes + count, false};
        enum decode_result result = read_copy_data(changes, batch, message, batch_limit);
        int results = result == DECODE_CONTINUE ? 0 : push_result(L, changes, result, message);
        PQfreemem(bytes);
        if (batch->failed) return luaL_error(L, "a change exceeds the maximum batch size");
        if (changes->has_pending_update) return push_pending_update(L, changes, batch, result);
        if (results) return results;
    }
}

/* hold(session, table, snapshot, wal_marker, is_new_to_all_destinations): keeps the query's rows as
 * a table copy's chunk. Returns the row count and last key, or false if `snapshot` is too old. */
static int hold_copy_chunk(lua_State *L)
{
    struct change_decoder *decoder = check_decoder(L);
    luaL_checktype(L, 3, LUA_TTABLE);
    luaL_checkstring(L, 4);
    const char *chunk_marker = luaL_checkstring(L, 5);
    struct copy_chunk *chunk = &decoder->chunk;
    copy_chunk_free(chunk);
    chunk->table = change_table_new(L, 3, decoder->keys, decoder->field_ids);
    chunk->rows = pg_take_result(L, 2);
    luaL_argcheck(L, chunk->rows, 2, "the PostgreSQL session has no result rows to read");
    chunk->is_new_to_all_destinations = lua_toboolean(L, 6);
    snprintf(chunk->wal_marker, sizeof chunk->wal_marker, "%s", chunk_marker);
    lua_settop(L, 4);
    return copy_chunk_prepare(L, chunk, &decoder->seen_xids);
}

/* rows(batch): adds what is left of the initial copy's current chunk to the batch, and frees it. */
static int emit_initial_copy_chunk(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    struct copy_chunk *chunk = &changes->chunk;
    change_begin_batch(changes, batch);
    change_add_chunk_rows(changes, batch);
    copy_chunk_free(chunk);
    if (batch->failed) return luaL_error(L, "the rows exceed the maximum batch size");
    return 0;
}

/* drop_rows(): discards the buffered rows of the initial table copy. */
static int drop_chunk(lua_State *L)
{
    copy_chunk_free(&check_decoder(L)->chunk);
    return 0;
}

/* complete(batch, values): adds the pending update with the values it lacked. Returns true. */
static int complete_update(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    luaL_argcheck(L, changes->has_pending_update, 1, "no update is waiting for its values");
    change_add_pending_update(L, changes, batch, 3);
    if (batch->failed) return luaL_error(L, "a change exceeds the maximum batch size");
    lua_pushboolean(L, 1);
    return 1;
}

/* truncate(batch, table): adds a truncate record for the table. */
static int add_truncate(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    luaL_checktype(L, 3, LUA_TTABLE);
    struct change_table *table = change_table_new(L, 3, changes->keys, changes->field_ids);
    change_begin_batch(changes, batch);
    change_add_truncate(changes, batch, table);
    change_table_free(table);
    if (batch->failed) return luaL_error(L, "a change exceeds the maximum batch size");
    return 0;
}

/* truncates(): returns {oid, transaction} for each truncate streamed since the last call. */
static int take_truncates(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    uint32_t oid_and_xid[2];
    lua_newtable(L);
    for (size_t i = 0; i < changes->truncated_tables.size / sizeof oid_and_xid; i++) {
        memcpy(oid_and_xid, changes->truncated_tables.data + i * sizeof oid_and_xid,
            sizeof oid_and_xid);
        lua_createtable(L, 0, 2);
        myco__set_integer_field(L, "oid", oid_and_xid[0]);
        myco__set_integer_field(L, "transaction", oid_and_xid[1]);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    myco_buf_clear(&changes->truncated_tables);
    return 1;
}

/* watch(on): sets whether to record transaction IDs, to detect a snapshot that misses one. */
static int set_xid_tracking(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    struct seen_xids *seen_xids = &changes->seen_xids;
    if (lua_toboolean(L, 2) == (seen_xids->xid_ring != NULL)) return 0;
    myco_free(seen_xids->xid_ring);
    seen_xids->xid_ring =
        lua_toboolean(L, 2) ? myco_alloc(SEEN_XIDS_MAX * sizeof *seen_xids->xid_ring) : NULL;
    seen_xids->added_count = 0;
    return 0;
}

/* at(): returns the position (lsn, change), whether a transaction is open, and the server's LSN. */
static int get_wal_position(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    lua_pushinteger(L, (lua_Integer)changes->position.lsn);
    lua_pushinteger(L, changes->position.change_count);
    lua_pushboolean(L, changes->in_transaction);
    lua_pushinteger(L, (lua_Integer)changes->server_lsn);
    return 4;
}

/* needs_status(): returns whether the server has requested a status update since the last call. */
static int take_reply_request(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    lua_pushboolean(L, changes->needs_reply);
    changes->needs_reply = false;
    return 1;
}

static int close_decoder(lua_State *L)
{
    struct change_decoder *changes = check_decoder(L);
    copy_chunk_free(&changes->chunk);
    forget_tables(changes);
    myco_buf_free(&changes->truncated_tables);
    myco_free(changes->tables);
    myco_free(changes->cells);
    myco_free(changes->old);
    myco_free(changes->seen_xids.xid_ring);
    myco_buf_free(&changes->scratch);
    memset(changes, 0, sizeof *changes);
    return 0;
}

/* changes(batch): creates a decoder for batches from the same record engine as `batch`. */
static int new_change_decoder(lua_State *L)
{
    static const char *const names[] = {"_op", "_table", "_time", "_old", "_unchanged", "_copying"};
    struct rec_batch *batch = connector_check_batch(L, 1);
    /* The userdata references the batch, which keeps `keys` alive. */
    struct change_decoder *changes = record_new_userdata(L, sizeof *changes, DECODER_TYPE, 1);
    changes->keys = batch->keys;
    for (int i = 0; i < FIELD_COUNT; i++)
        changes->field_ids[i] = rec_intern_declared_name(batch->keys, myco_str(names[i]));
    return 1;
}

void pg_register_changes(lua_State *L)
{
    static const luaL_Reg methods[] = {{"start", reset_decoder}, {"stop", set_stop_position},
        {"define", define_table_decoding}, {"copying", set_table_is_copying},
        {"take", decode_changes}, {"hold", hold_copy_chunk}, {"rows", emit_initial_copy_chunk},
        {"watch", set_xid_tracking}, {"drop_rows", drop_chunk}, {"complete", complete_update},
        {"truncate", add_truncate}, {"truncates", take_truncates}, {"at", get_wal_position},
        {"needs_status", take_reply_request}, {"close", close_decoder}, {"__gc", close_decoder},
        {"__close", close_decoder}, {NULL, NULL}};
    connector_define_type(L, DECODER_TYPE, methods);
    lua_pushcfunction(L, new_change_decoder);
    lua_setfield(L, -2, "changes");
}
