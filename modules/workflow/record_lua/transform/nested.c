/* Converts nested values between JSON and Lua (see nested.h). A table is merged with the text that
 * it was read from, wherever it has moved. That preserves member order, nulls and digits. */
#include "record_lua/transform/nested.h"

#include <lauxlib.h>

#include "platform/optional_result.h"
#include "record/field_ref.h"
#include "record/json.h"
#include "record/nested_json.h"
#include "record/writer.h"
#include "record_lua/bindings.h"
#include "sandbox/msgpack.h"

struct merge {
    lua_State *L;
    struct rec_batch *batch;
    struct myco__origins *origins;
    struct myco_buf *out;
    int depth, new_depth;      /* The number of enclosing tables, and of new ones among them. */
    bool has_ambiguous_number; /* In the current list. */
};

static const struct rec_cell absent = {.type = REC_ABSENT};

/* Writes a value that takes the place of `previous`. Returns true if it is the same value. */
MYCO_OPTIONAL_RESULT static bool merge_value(
    struct merge *merge, int value, const struct rec_cell *previous);

static void put_comma(struct merge *merge, size_t begin)
{
    if (merge->out->size > begin) myco_buf_u8(merge->out, ',');
}

/* Writes the members that are not in the table `seen`. Returns true if there are none. */
static bool write_added_members(struct merge *merge, int table, int seen, size_t begin)
{
    lua_State *L = merge->L;
    size_t key_count, start = merge->out->size;
    if (!myco__push_sorted_keys(L, table, &key_count))
        luaL_error(L, "a map key must not be a table or a function");
    int keys = lua_gettop(L);
    for (size_t i = 1; i <= key_count; i++, lua_settop(L, keys)) {
        lua_rawgeti(L, keys, (lua_Integer)i);
        lua_pushvalue(L, -1);
        if (lua_rawget(L, seen) != LUA_TNIL) continue;
        put_comma(merge, begin);
        myco__write_json_key(L, merge->out, keys + 1);
        lua_pushvalue(L, keys + 1);
        lua_rawget(L, table);
        merge_value(merge, lua_gettop(L), &absent);
    }
    lua_pop(L, 1);
    return merge->out->size == start;
}

static bool merge_map(struct merge *merge, int table, const struct rec_cell *original)
{
    lua_State *L = merge->L;
    struct rec_json_iter iter = rec_json_iter(merge->batch, original);
    bool is_same = true;
    lua_newtable(L);
    int seen = lua_gettop(L);
    myco_buf_u8(merge->out, '{');
    size_t start = merge->out->size;
    for (; rec_json_iter_next(&iter); lua_settop(L, seen)) {
        struct rec_cell member = rec_json_iter_cell(&iter);
        myco__push_json_string(L, iter.data + iter.key_offset + 1);
        lua_pushvalue(L, -1);
        lua_pushboolean(L, 1);
        lua_rawset(L, seen);
        if (lua_rawget(L, table) == LUA_TNIL && member.type != REC_NULL) {
            is_same = false;
            continue;
        }
        put_comma(merge, start);
        myco_buf_bytes(merge->out, iter.data + iter.key_offset, iter.offset - iter.key_offset);
        is_same &= merge_value(merge, seen + 1, &member);
        merge->has_ambiguous_number = false; /* Its key identifies it. */
        iter.data = merge->batch->data;
    }
    is_same &= write_added_members(merge, table, seen, start);
    lua_pop(L, 1);
    myco_buf_u8(merge->out, '}');
    return is_same;
}

static bool merge_list(
    struct merge *merge, int table, lua_Integer size, const struct rec_cell *original)
{
    struct rec_json_iter iter = rec_json_iter(merge->batch, original);
    bool is_same = true;
    myco_buf_u8(merge->out, '[');
    for (lua_Integer i = 1; i <= size; i++) {
        struct rec_cell member = rec_json_iter_next(&iter) ? rec_json_iter_cell(&iter) : absent;
        if (i > 1) myco_buf_u8(merge->out, ',');
        lua_rawgeti(merge->L, table, i);
        is_same &= merge_value(merge, lua_gettop(merge->L), &member);
        lua_pop(merge->L, 1);
        iter.data = merge->batch->data;
    }
    myco_buf_u8(merge->out, ']');
    is_same &= !rec_json_iter_next(&iter);
    if (merge->has_ambiguous_number && !is_same) myco__raise_ambiguous_number(merge->L);
    return is_same;
}

/* Writes a table that was read from `original`, which may be absent. True if it has not changed. */
static bool merge_table(struct merge *merge, int table, const struct rec_cell *original)
{
    size_t start = merge->out->size;
    lua_Integer size;
    bool is_list = myco__is_list(merge->L, table, &size), is_new = original->type == REC_ABSENT;
    bool had_ambiguous_number = merge->has_ambiguous_number;
    if (original->type == REC_MAP && !size) is_list = false;
    merge->has_ambiguous_number = false;
    if (++merge->depth > REC_JSON_DEPTH_MAX || (merge->new_depth += is_new) > MYCO_TABLE_DEPTH_MAX)
        luaL_error(merge->L, "a table is more than %d levels deep", MYCO_TABLE_DEPTH_MAX);
    if (original->type != (is_list ? REC_LIST : REC_MAP)) original = &absent;
    bool is_same =
        is_list ? merge_list(merge, table, size, original) : merge_map(merge, table, original);
    merge->depth--, merge->new_depth -= is_new;
    merge->has_ambiguous_number = had_ambiguous_number;
    if (!is_same || original == &absent) return false;
    merge->out->size = start;
    rec_write_json_value(merge->out, merge->batch, original);
    return true;
}

static bool merge_value(struct merge *merge, int value, const struct rec_cell *previous)
{
    lua_State *L = merge->L;
    bool is_ambiguous = false;
    luaL_checkstack(L, 12, "a field's value is nested too deeply");
    struct rec_cell origin =
        myco__origins_find(L, merge->origins, merge->batch, value, &is_ambiguous);
    if (lua_istable(L, value))
        return merge_table(merge, value, &origin) && origin.offset == previous->offset;
    bool is_same = myco__cell_equals_value(L, merge->batch, previous, value);
    if (is_ambiguous && !is_same) myco__raise_ambiguous_number(L);
    merge->has_ambiguous_number |= is_ambiguous;
    if (is_same || origin.type != REC_ABSENT)
        rec_write_json_value(merge->out, merge->batch, is_same ? previous : &origin);
    else
        myco__write_json(L, merge->out, value, 0);
    return is_same;
}

struct rec_cell myco__nested_to_cell(
    lua_State *L, struct myco__nested_cache *nested, struct rec_batch *batch, int value)
{
    struct myco_buf *out = &nested->engine->scratch;
    struct merge merge = {L, batch, &nested->origins, out, 0, 0, false};
    struct rec_cell cell = myco__origins_find(L, merge.origins, batch, value, NULL);
    myco_buf_clear(out);
    if (merge_table(&merge, value, &cell)) return cell;
    if (!out->failed)
        rec_set_text(batch, &cell, *out->data == '[' ? REC_LIST : REC_MAP, myco_buf_as_slice(out));
    if (out->failed || batch->failed) luaL_error(L, "out of memory while storing a value");
    return cell;
}

struct nested_field {
    int index;
    uint32_t table;       /* Its table's index among the anchored tables. */
    struct rec_cell cell; /* The field's cell when it was cached, to detect changes. */
};

static struct nested_field *cached_fields(const struct myco__nested_cache *nested)
{
    return (struct nested_field *)nested->fields.data;
}

static bool is_field_unchanged(const struct nested_field *field, const struct rec_cell *cell)
{
    return field->cell.offset == cell->offset && field->cell.size == cell->size &&
           field->cell.type == cell->type;
}

void myco__push_nested_field(lua_State *L, struct myco__nested_cache *nested, int tables,
    struct rec_batch *batch, const struct rec_row *row, int index)
{
    struct nested_field field = {index, 0, batch->cells[row->first_cell + (uint32_t)index]};
    for (uint32_t i = 0; i < nested->field_count; i++) {
        if (cached_fields(nested)[i].index != index ||
            !is_field_unchanged(&cached_fields(nested)[i], &field.cell))
            continue;
        lua_rawgeti(L, tables, cached_fields(nested)[i].table);
        return;
    }
    myco__push_json(L, batch, &field.cell, &nested->origins, tables);
    if (!lua_istable(L, -1)) return;           /* A JSON column's null. */
    field.table = nested->origins.table_count; /* A table is anchored after its members. */
    if (!nested->field_count) myco_buf_clear(&nested->fields);
    myco_buf_bytes(&nested->fields, &field, sizeof field);
    if (nested->fields.failed) luaL_error(L, "out of memory while reading a field");
    nested->field_count++;
}

void myco__nested_write_back(lua_State *L, struct myco__nested_cache *nested, int tables,
    struct rec_batch *batch, struct rec_row *row)
{
    uint32_t field_count = nested->field_count;
    nested->field_count = 0; /* Reset first, in case a value raises an error. */
    for (uint32_t i = 0; i < field_count; i++) {
        struct nested_field field = cached_fields(nested)[i];
        struct rec_cell *cell = &batch->cells[row->first_cell + (uint32_t)field.index];
        if (!is_field_unchanged(&field, cell)) continue;
        lua_rawgeti(L, tables, field.table);
        struct rec_cell result = myco__nested_to_cell(L, nested, batch, lua_gettop(L));
        if (!is_field_unchanged(&field, &result)) rec_cell_assign(cell, result);
        lua_pop(L, 1);
    }
}
