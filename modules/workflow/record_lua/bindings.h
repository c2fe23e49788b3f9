/* Internal interface of the Lua module mycorrizal.record, through which connectors and runners use
 * the record engine. An engine holds the table of one workflow's field names. It creates parsers,
 * batches, steps and writers, which keep it alive. Invalid options or data return nil, a message
 * and a code, while incorrect calls raise an error. */
#pragma once

#include <lauxlib.h>
#include <lua.h>
#include <string.h>

#include "record/batch.h"
#include "record/step.h"
#include "record_lua/transform/lua_sandbox.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

#define MYCO_LUA_RECORD_ENGINE   "mycorrizal.record.engine"
#define MYCO_LUA_BATCH_METATABLE "mycorrizal.record.batch"

/* The functions that the core library offers to this module (bridge/lua_host.h). Every Lua state
 * that opens the module stores the same address here. */
extern const struct myco__lua_host *_Atomic myco__record_host;

#define MYCO_TABLE_DEPTH_MAX 100 /* The nesting limit for tables that Lua code has built. */

struct myco__origins;

struct record_engine {
    struct rec_keys keys;
    struct myco_buf scratch;          /* Owned here so that a Lua error leaks nothing. */
    struct myco__transform transform; /* The sandbox for Lua steps, opened on first use. */
    size_t memory_max; /* This and `batch_time_limit_ms` limit the sandbox; 0 = default. */
    unsigned batch_time_limit_ms;
};
struct record_engine *myco__check_record_engine(lua_State *L, int index);
/* Returns the engine that created the userdata at `index`. It is stored as the first user value. */
struct record_engine *myco__record_engine_of(lua_State *L, int index);
/* Raises if its engine is not argument 1's. */
void myco__check_same_record_engine(lua_State *L, int index);

/* A reference-counted batch, shared by its userdata and by any read or write in flight. */
struct record_batch {
    struct rec_batch batch;
    unsigned ref_count;
    bool is_being_filled;          /* A read is filling it. */
    struct myco_buf encode_buffer; /* The encoding buffer, reused for the next write. */
};
struct record_batch *myco__push_batch(lua_State *L, int engine);
struct record_batch *myco__check_record_batch(lua_State *L, int index); /* Raises if busy. */
void myco__record_batch_unref(struct record_batch *shared);
void myco__check_batch_has_no_rows(lua_State *L, const struct rec_batch *batch);
uint32_t myco__batch_live_row_count(const struct rec_batch *batch); /* Not dropped or failed. */

/* Converts an option table such as { fields = { ts = "time" } } to step.h's flat list, ignoring its
 * array part. The list lives as long as the table and the userdata that this pushes. */
struct rec_options myco__record_options_from_table(lua_State *L, int index);

/* value.c converts between cells and Lua values. Maps and lists are tables, and null is nil. */
void myco__push_cell(lua_State *L, struct rec_batch *batch, const struct rec_cell *cell);
void myco__push_row(lua_State *L, struct rec_batch *batch, const struct rec_row *row);
/* Converts a non-nil Lua value of type `type` to a cell without a key, or raises an error. */
struct rec_cell myco__cell_from_lua_value(
    lua_State *L, int value, int type, struct record_engine *engine, struct rec_batch *batch);
void myco__make_string_cell(
    lua_State *L, int value, struct rec_batch *batch, struct rec_cell *cell);
/* JSON helpers for nested.c. `text` points just after a string's opening quote. */
const uint8_t *myco__push_json_string(lua_State *L, const uint8_t *text);
void myco__write_json(lua_State *L, struct myco_buf *out, int index, int depth);
void myco__write_json_key(lua_State *L, struct myco_buf *out, int key);
/* Pushes a map or list, and adds its tables and floats to `origins` unless that is NULL. */
void myco__push_json(lua_State *L, const struct rec_batch *batch, const struct rec_cell *cell,
    struct myco__origins *origins, int tables);
/* Returns whether reading the cell gives the value at `index`. It is false for a map or list. */
bool myco__cell_equals_value(
    lua_State *L, struct rec_batch *batch, const struct rec_cell *cell, int index);
bool myco__is_list(lua_State *L, int table, lua_Integer *size);
/* Appends the table at `index` to the batch as a new row. */
void myco__add_row(lua_State *L, int index, struct record_engine *engine, struct rec_batch *batch);

/* lists.c. Makes each nil up to the position `end` an element of the list. */
void myco__mark_nulls(lua_State *L, int list, lua_Integer end);
lua_Integer myco__length_with_nulls(lua_State *L, int list); /* 0 if it has no marked nulls. */
/* Makes ipairs() and the table library respect nulls, in the globals on top of the stack. */
void myco__wrap_list_functions(lua_State *L);

/* packed_records.c */
int myco__batch_pack_records(lua_State *L);
int myco__engine_unpack_record(lua_State *L);

/* Batch methods in io.c. */
int myco__batch_read_from_fd(lua_State *L);
int myco__batch_read_from_page_cache(lua_State *L);
int myco__batch_decompress(lua_State *L);
int myco__batch_to_json_lines(lua_State *L);
int myco__batch_write(lua_State *L);
int myco__batch_write_fd(lua_State *L);
int myco__batch_write_blocking(lua_State *L);
/* Appends the batch to `out`. The value at `index` is a writer, nil for JSON Lines, or a format
 * name, whose options are at the stack index `options`. */
void myco__write_batch(
    lua_State *L, int index, int options, struct rec_batch *batch, struct myco_buf *out);

/* direct_io_writer.c: a batch method, and a function that pushes the constructor record.bulk(). */
int myco__batch_write_direct_io(lua_State *L);
void myco__define_bulk_writer(lua_State *L);

int myco__batch_row_keys(lua_State *L);
/* Batch methods in sql_rows.c. */
int myco__batch_mark_sql_column(lua_State *L);
int myco__batch_hash_rows(lua_State *L);

/* A batch method in aggregate_binding.c. */
int myco__batch_summarize(lua_State *L);
/* Adds the JSON functions canonical() and compare() to the table on top of the stack. */
void myco__register_compare_functions(lua_State *L);

/* Batch methods in fields.c, for steps that are implemented outside the engine. */
int myco__batch_column_values(lua_State *L);
int myco__batch_copy_fields(lua_State *L);
int myco__batch_drop_row(lua_State *L);
int myco__batch_types(lua_State *L);
int myco__batch_column_types(lua_State *L);
int myco__batch_restore_types(lua_State *L);
int myco__batch_save_originals(lua_State *L);
int myco__batch_arrange_fields(lua_State *L);
int myco__batch_replace_with_replies(lua_State *L); /* replies.c */
/* Batch methods in change_rows.c. */
int myco__batch_restore_row(lua_State *L);
int myco__batch_distrust_fields(lua_State *L);
int myco__batch_turn_into_delete(lua_State *L);
int myco__batch_split_updates(lua_State *L);
/* Removes the first `count` rows, after their replacements were appended. `new_indexes` has the
 * final index of each replaced row. */
void myco__remove_leading_rows(
    struct rec_batch *batch, uint32_t count, const uint32_t *new_indexes);
/* Returns the row whose number is at `index`, or raises an error. */
struct rec_row *myco__check_row(lua_State *L, int index, struct rec_batch *batch);
/* Pushes a value as JSON text. The batch's userdata must be at stack index 1. */
void myco__push_cell_json(
    lua_State *L, const struct rec_batch *batch, const struct rec_cell *value);

/* detect_binding.c: batch:encoding(), record.find_header(), and a function that pushes
 * record.sniff(). */
int myco__batch_get_or_set_encoding(lua_State *L);
int myco__find_sheet_header(lua_State *L);
void myco__define_format_sniffer(lua_State *L);

/* compare_tables.c: pushes the module's function comparison(). */
void myco__push_comparison_function(lua_State *L);

void myco__register_text_functions(lua_State *L); /* Adds text.c's functions to the table on top. */
int myco__syslog_frames_to_lines(lua_State *L);
int myco__resp_to_lines(lua_State *L);
void myco__register_whole_file_functions(lua_State *L); /* Adds them to the table on top. */

/* These functions register the userdata types when the module is opened. */
void myco__define_record_type(
    lua_State *L, const char *type, const luaL_Reg *methods, lua_CFunction gc);
void myco__define_batch_type(lua_State *L);
void myco__define_steps_lua_type(lua_State *L);
void myco__define_writer_lua_type(lua_State *L);
void myco__define_empty_map_lua_type(lua_State *L);

int myco__engine_create_steps(lua_State *L); /* engine:steps(list) */
int myco__engine_new_writer(lua_State *L);   /* engine:writer(format [, options]) */

/* Pushes a zeroed userdata. Unless `owner` is 0, its first user value is the value at that stack
 * index, and its second one is free. */
static inline void *record_new_userdata(lua_State *L, size_t size, const char *type, int owner)
{
    void *userdata = memset(lua_newuserdatauv(L, size, owner ? 2 : 0), 0, size);
    luaL_setmetatable(L, type);
    if (!owner) return userdata;
    lua_pushvalue(L, owner);
    lua_setiuservalue(L, -2, 1);
    return userdata;
}

static inline bool record_get_boolean(lua_State *L, int table, const char *name)
{
    lua_getfield(L, table, name);
    bool value = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return value;
}
