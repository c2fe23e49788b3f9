/* The Lua methods of a batch: adding input, and inspecting records and failures. */
#include <stdio.h>

#include "base/err.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "record/number.h"
#include "record/typed_json.h"
#include "record/writer.h"
#include "record_lua/bindings.h"

enum { RENUMBER_USERVALUE = 2 }; /* The first user value is the engine. */

struct record_batch *myco__push_batch(lua_State *L, int engine)
{
    struct record_batch **shared =
        record_new_userdata(L, sizeof *shared, MYCO_LUA_BATCH_METATABLE, engine);
    *shared = myco_alloc(sizeof **shared);
    (*shared)->ref_count = 1;
    rec_batch_init(&(*shared)->batch, &myco__check_record_engine(L, engine)->keys, 0);
    return *shared;
}

struct record_batch *myco__check_record_batch(lua_State *L, int index)
{
    struct record_batch *shared =
        *(struct record_batch **)luaL_checkudata(L, index, MYCO_LUA_BATCH_METATABLE);
    luaL_argcheck(L, !shared->is_being_filled, index,
        "the batch cannot be used while it is being filled by a read");
    return shared;
}

static struct rec_batch *check_batch(lua_State *L)
{
    return &myco__check_record_batch(L, 1)->batch;
}

void myco__check_batch_has_no_rows(lua_State *L, const struct rec_batch *batch)
{
    luaL_argcheck(L, !batch->row_count, 1,
        "cannot add input to a batch that still has records: first call batch:turn(), which "
        "removes them");
}

void myco__record_batch_unref(struct record_batch *shared)
{
    if (--shared->ref_count) return;
    rec_batch_free(&shared->batch);
    myco_buf_free(&shared->encode_buffer);
    myco_free(shared);
}

static int batch_gc(lua_State *L)
{
    struct record_batch **shared = lua_touserdata(L, 1);
    if (*shared) myco__record_batch_unref(*shared);
    *shared = NULL;
    return 0;
}

/* fill(bytes): appends input. Returns true, or nil, a message and a code if it does not fit. */
static int batch_append_input(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    struct myco_slice bytes = myco__check_slice(L, 2);
    myco__check_batch_has_no_rows(L, batch);
    if (bytes.size > batch->size_max || !rec_batch_add_input(batch, bytes.data, bytes.size))
        return myco__push_failure(L, MYCO_ENOMEM, "the input exceeds the size limit of a batch");
    lua_pushboolean(L, 1);
    return 1;
}

static int batch_reset(lua_State *L)
{
    rec_batch_clear_records(check_batch(L));
    return 0;
}

static int batch_shrink(lua_State *L)
{
    struct record_batch *record_batch = myco__check_record_batch(L, 1);
    rec_batch_shrink(&record_batch->batch);
    myco_buf_free(&record_batch->encode_buffer);
    return 0;
}

static struct rec_batch *check_empty_batch_argument(lua_State *L)
{
    struct rec_batch *batch = check_batch(L), *spare = &myco__check_record_batch(L, 2)->batch;
    luaL_argcheck(L, spare != batch && !spare->input_size && !spare->row_count, 2,
        "the batch passed as the argument must be empty, and must not be the batch on which the "
        "method is called");
    return spare;
}

static int batch_lend_memory(lua_State *L)
{
    struct rec_batch *spare = check_empty_batch_argument(L);
    rec_batch_lend_memory(check_batch(L), spare);
    return 0;
}

static int batch_borrow_memory(lua_State *L)
{
    struct rec_batch *spare_batch = check_empty_batch_argument(L);
    myco__check_batch_has_no_rows(L, check_batch(L));
    rec_batch_borrow_memory(check_batch(L), spare_batch);
    return 0;
}

/* seek(begin [, lines]): sets the input's byte offset and line count; see rec_batch_seek(). */
static int batch_seek(lua_State *L)
{
    lua_Integer begin = myco__check_i64(L, 2, "offset"), lines = myco__opt_i64(L, 3, "lines", 0);
    luaL_argcheck(L, begin >= 0, 2, "the offset must not be negative");
    luaL_argcheck(L, lines >= 0, 3, "the line count must not be negative");
    rec_batch_seek(check_batch(L), (uint64_t)begin, (uint64_t)lines);
    lua_pushnil(L);
    lua_setiuservalue(L, 1, RENUMBER_USERVALUE);
    return 0;
}

/* renumber(function): until the next seek(), a failure's number is function(offset). */
static int batch_renumber(lua_State *L)
{
    check_batch(L);
    luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_settop(L, 2);
    lua_setiuservalue(L, 1, RENUMBER_USERVALUE);
    return 0;
}

/* name([text]): returns the input's name, after setting it if `text` is given. */
static int batch_input_name(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    if (!lua_isnoneornil(L, 2)) rec_batch_set_input_name(batch, myco__check_slice(L, 2));
    lua_pushlstring(L, batch->name.size ? batch->name.data : "", batch->name.size);
    return 1;
}

static int batch_input_offset(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)check_batch(L)->input_offset);
    return 1;
}

/* used(): returns the size of the parsed input, in bytes of its original encoding. */
static int batch_parsed_size(lua_State *L)
{
    const struct rec_batch *batch = check_batch(L);
    lua_pushinteger(
        L, (lua_Integer)(rec_batch_input_offset(batch, batch->parsed) - batch->input_offset));
    return 1;
}

/* lines(): returns the number of input lines before the unparsed input. */
static int batch_parsed_lines(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)rec_count_parsed_lines(check_batch(L)));
    return 1;
}

/* left(): returns the size of the unparsed input, which is the start of an incomplete record. */
static int batch_unparsed_size(lua_State *L)
{
    const struct rec_batch *batch = check_batch(L);
    lua_pushinteger(L, batch->input_size - batch->parsed);
    return 1;
}

/* copy([into]): returns another batch with the same records, for another branch of the workflow. */
static int batch_copy(lua_State *L)
{
    const struct rec_batch *batch = check_batch(L);
    bool has_target_batch = !lua_isnoneornil(L, 2);
    lua_settop(L, 2);
    lua_getiuservalue(L, 1, 1);
    struct record_batch *copy =
        has_target_batch ? myco__check_record_batch(L, 2) : myco__push_batch(L, lua_gettop(L));
    if (has_target_batch) {
        luaL_argcheck(L, copy->batch.keys == batch->keys && &copy->batch != batch, 2,
            "the argument must be another batch from the same record.engine()");
        lua_settop(L, 2);
    }
    if (rec_batch_copy(&copy->batch, batch)) return luaL_error(L, "out of memory");
    lua_getiuservalue(L, 1, RENUMBER_USERVALUE);
    lua_setiuservalue(L, -2, RENUMBER_USERVALUE);
    return 1;
}

uint32_t myco__batch_live_row_count(const struct rec_batch *batch)
{
    uint32_t live_rows = 0;
    for (uint32_t i = 0; i < batch->row_count; i++) live_rows += !batch->rows[i].flags;
    return live_rows;
}

static int live_row_count(lua_State *L)
{
    lua_pushinteger(L, myco__batch_live_row_count(check_batch(L)));
    return 1;
}

static int batch_bytes(lua_State *L)
{
    lua_pushinteger(L, check_batch(L)->size);
    return 1;
}

/* In the table on top of the stack, replaces each number that Lua would round with its text. */
static void preserve_exact_numbers(lua_State *L, struct rec_batch *batch, const struct rec_row *row)
{
    for (uint32_t i = row->first_cell; i < row->first_cell + row->cell_count; i++) {
        const struct rec_cell *cell = &batch->cells[i];
        if (cell->type != REC_DECIMAL && (cell->type != REC_INTEGER || cell->size < 19)) continue;
        struct myco_slice text = rec_plain_text(batch, cell), name = rec_cell_name(batch, cell);
        lua_pushlstring(L, name.data, name.size);
        lua_pushvalue(L, -1);
        lua_rawget(L, -3);
        lua_Number value = lua_tonumber(L, -1);
        bool is_exact = lua_isinteger(L, -1);
        lua_pop(L, 1);
        for (int digits = 15; !is_exact && digits <= 17; digits++) {
            char printed[32];
            int size = snprintf(printed, sizeof printed, "%.*g", digits, value);
            struct myco_slice number = {printed, (size_t)size};
            is_exact = rec_is_number(number) && rec_number_compare(number, text) == 0;
        }
        if (is_exact) {
            lua_pop(L, 1);
            continue;
        }
        lua_pushlstring(L, text.data, text.size);
        lua_rawset(L, -3);
    }
}

/* The iterator of batch:rows(). Returns the next row not dropped or failed, and its number. */
static int next_row(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, lua_upvalueindex(1))->batch;
    lua_Integer number = lua_tointeger(L, lua_upvalueindex(2)) + 1;
    while (number <= batch->row_count && batch->rows[number - 1].flags) number++;
    if (number > batch->row_count) return 0;
    lua_pushinteger(L, number);
    lua_replace(L, lua_upvalueindex(2));
    myco__push_row(L, batch, &batch->rows[number - 1]);
    preserve_exact_numbers(L, batch, &batch->rows[number - 1]);
    lua_pushinteger(L, number);
    return 2;
}

static int batch_rows(lua_State *L)
{
    check_batch(L);
    lua_settop(L, 1);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, next_row, 2);
    return 1;
}

/* sample(first, limit): returns a table from row number to JSON, with up to `limit` records from
 * row `first` on, except dropped and failed ones. Also returns the batch's total row count. */
static int batch_sample(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    lua_Integer number = myco__check_i64(L, 2, "row"), limit = myco__check_i64(L, 3, "limit");
    struct myco_buf *out = &myco__record_engine_of(L, 1)->scratch;
    luaL_argcheck(L, number >= 1, 2, "the row number is out of range");
    lua_newtable(L);
    for (; number <= batch->row_count && limit > 0; number++) {
        const struct rec_row *row = &batch->rows[number - 1];
        if (row->flags) continue;
        myco_buf_clear(out);
        rec_write_json_row(out, batch, row);
        if (out->failed) return luaL_error(L, "out of memory while encoding records");
        lua_pushlstring(L, (const char *)out->data, out->size);
        lua_rawseti(L, -2, number);
        limit--;
    }
    lua_pushinteger(L, batch->row_count);
    return 2;
}

/* names(): lists the field names of rows not dropped or failed, in order of first occurrence. */
static int batch_field_names(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    lua_newtable(L);
    lua_newtable(L);
    lua_Integer count = 0;
    uint32_t last_shape = REC_SHAPE_UNKNOWN;
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        if (row->flags) continue;
        bool is_known = row->shape_id == last_shape && last_shape != REC_SHAPE_UNKNOWN;
        last_shape = row->shape_id;
        for (uint32_t index = 0; index < row->cell_count; index++) {
            const struct rec_cell *cell = &batch->cells[row->first_cell + index];
            if (cell->type == REC_ABSENT) {
                last_shape = REC_SHAPE_UNKNOWN; /* Other rows of this shape may have the field. */
                continue;
            }
            if (is_known) continue;
            struct myco_slice name = rec_cell_name(batch, cell);
            lua_pushlstring(L, name.data, name.size);
            lua_pushvalue(L, -1);
            if (lua_rawget(L, -3) == LUA_TNIL) {
                lua_pushvalue(L, -2);
                lua_rawseti(L, -5, ++count);
                lua_pushvalue(L, -2);
                lua_pushboolean(L, 1);
                lua_rawset(L, -5);
            }
            lua_pop(L, 2);
        }
    }
    lua_pop(L, 1);
    return 1;
}

/* Sets `offset` and `number` from the row's input line. `line` is that line if it reproduces the
 * record. Otherwise it is JSON with the `types` that JSON lacks, and `is_json` marks a replaced
 * input line. */
static void set_origin_fields(lua_State *L, struct rec_batch *batch, const struct rec_row *row)
{
    if (row->line_size) {
        lua_Integer offset = (lua_Integer)rec_batch_input_offset(batch, row->line_offset);
        myco__set_integer_field(L, "offset", offset);
        if (lua_getiuservalue(L, 1, RENUMBER_USERVALUE) == LUA_TFUNCTION) {
            lua_pushinteger(L, offset);
            lua_call(L, 1, 1);
        } else {
            lua_pop(L, 1);
            lua_pushinteger(L, (lua_Integer)rec_line_number(batch, row->line_offset));
        }
        lua_setfield(L, -2, "number");
    }
    if (row->line_size && !row->original) {
        myco__set_slice_field(
            L, "line", myco_bytes(batch->data + row->line_offset, row->line_size));
        return;
    }
    struct myco_buf *out = &myco__record_engine_of(L, 1)->scratch;
    struct rec_row original = rec_original_row(batch, row);
    myco_buf_clear(out);
    rec_write_json_row(out, batch, &original);
    size_t line_size = out->size;
    rec_write_types(out, batch, &original);
    if (out->failed) luaL_error(L, "out of memory while encoding a failed record");
    myco__set_slice_field(L, "line", myco_bytes(out->data, line_size));
    if (row->line_size) myco__set_boolean(L, "is_json", true);
    if (out->size > line_size)
        myco__set_slice_field(L, "types", myco_bytes(out->data + line_size, out->size - line_size));
}

/* failures(): returns a list of {line =, reason =, step =, row =, offset =, number =}. */
static int batch_failures(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    lua_createtable(L, (int)batch->failure_count, 0);
    for (uint32_t i = 0; i < batch->failure_count; i++) {
        const struct rec_row_failure *failure = &batch->failures[i];
        lua_createtable(L, 0, 6);
        set_origin_fields(L, batch, &batch->rows[failure->row]);
        myco__set_slice_field(
            L, "reason", myco_bytes(batch->data + failure->reason_offset, failure->reason_size));
        myco__set_integer_field(L, "step", failure->failed_step);
        myco__set_integer_field(L, "row", failure->row + 1);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}

/* origin(row): returns {row =, line =, offset =, number =} for a record that one destination
 * rejects. It does not fail the row, because other destinations may share the batch. */
static int batch_get_row_origin(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    lua_Integer row = myco__check_i64(L, 2, "row");
    luaL_argcheck(L, row >= 1 && row <= batch->row_count, 2, "the row number is out of range");
    lua_createtable(L, 0, 8);
    set_origin_fields(L, batch, &batch->rows[row - 1]);
    myco__set_integer_field(L, "row", row);
    return 1;
}

/* fail(row, reason): marks a record as failed, for a destination that rejects it. */
static int batch_mark_row_failed(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    lua_Integer row = myco__check_i64(L, 2, "row");
    luaL_argcheck(L, row >= 1 && row <= batch->row_count, 2, "the row number is out of range");
    rec_fail_row(batch, &batch->rows[row - 1], "%s", luaL_checkstring(L, 3));
    return 0;
}

/* keep_failures(count): undoes all but the first `count` failures. */
static int batch_keep_failures(lua_State *L)
{
    struct rec_batch *batch = check_batch(L);
    lua_Integer count = myco__check_i64(L, 2, "count");
    while (batch->failure_count && batch->failure_count > count)
        batch->rows[batch->failures[--batch->failure_count].row].flags &= (uint16_t)~REC_FAILED;
    return 0;
}

void myco__define_batch_type(lua_State *L)
{
    static const luaL_Reg methods[] = {{"fill", batch_append_input}, {"turn", batch_reset},
        {"shrink", batch_shrink}, {"lend", batch_lend_memory}, {"borrow", batch_borrow_memory},
        {"seek", batch_seek}, {"name", batch_input_name}, {"begin", batch_input_offset},
        {"used", batch_parsed_size}, {"lines", batch_parsed_lines}, {"left", batch_unparsed_size},
        {"copy", batch_copy}, {"count", live_row_count}, {"size", batch_bytes},
        {"rows", batch_rows}, {"sample", batch_sample}, {"names", batch_field_names},
        {"json", myco__batch_to_json_lines}, {"failures", batch_failures},
        {"fail", batch_mark_row_failed}, {"keep_failures", batch_keep_failures},
        {"origin", batch_get_row_origin}, {"encoding", myco__batch_get_or_set_encoding},
        {"read", myco__batch_read_from_fd}, {"read_now", myco__batch_read_from_page_cache},
        {"decompress", myco__batch_decompress}, {"write", myco__batch_write},
        {"write_fd", myco__batch_write_fd}, {"write_now", myco__batch_write_blocking},
        {"write_bulk", myco__batch_write_direct_io}, {"keyed", myco__batch_row_keys},
        {"column", myco__batch_column_values}, {"take", myco__batch_copy_fields},
        {"drop", myco__batch_drop_row}, {"types", myco__batch_types},
        {"column_types", myco__batch_column_types}, {"restore_types", myco__batch_restore_types},
        {"save_originals", myco__batch_save_originals},
        {"replace", myco__batch_replace_with_replies}, {"packed", myco__batch_pack_records},
        {"summarize", myco__batch_summarize}, {"arrange", myco__batch_arrange_fields},
        {"restore", myco__batch_restore_row}, {"distrust", myco__batch_distrust_fields},
        {"to_delete", myco__batch_turn_into_delete}, {"split_updates", myco__batch_split_updates},
        {"mark_column", myco__batch_mark_sql_column}, {"hashes", myco__batch_hash_rows},
        {"renumber", batch_renumber}, {NULL, NULL}};
    myco__define_record_type(L, MYCO_LUA_BATCH_METATABLE, methods, batch_gc);
}
