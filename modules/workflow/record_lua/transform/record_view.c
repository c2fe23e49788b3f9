/* A record as a Lua function sees it: `record.x` reads a field, `record.x = 1` writes it, and nil
 * removes it. One userdata serves all records, and is valid only during the call.
 *
 * A field's index is cached by name and shape. Lua interns short strings, so a name's address
 * identifies it for as long as the view keeps the string alive. */
#include "record_lua/transform/record_view.h"

#include <lauxlib.h>
#include <string.h>

#include "record/field_ref.h"
#include "record/value.h"
#include "record_lua/bindings.h"
#include "record_lua/transform/lua_sandbox.h"
#include "record_lua/transform/nested.h"
#include "record_lua/transform/record_methods.h"

enum { FIELD_CACHE_SIZE = 1024 };
/* Upvalues of the view's metamethods: the cached names, and the nested tables (nested.c). */
#define NAMES_UPVALUE         lua_upvalueindex(1)
#define NESTED_TABLES_UPVALUE lua_upvalueindex(2)
/* The record methods by name, for __index. */
#define METHODS_UPVALUE lua_upvalueindex(3)

/* Caches a field's index in records of one shape (list of field names); -1 if they lack it. */
struct field_slot {
    const void *name;
    uint32_t shape_id;
    int32_t index;
    uint32_t shape_id_after_append; /* The shape after this field is added, or 0 if not cached. */
    uint16_t id;
};

struct record_view {
    struct record_engine *engine;
    struct rec_batch *batch; /* NULL between calls. */
    struct rec_row *row;
    struct field_slot slots[FIELD_CACHE_SIZE];
    struct myco__nested_cache nested_cache;
    struct myco__method_cache methods;
};

/* Returns the userdata for the current record, or raises an error outside a step's function. */
static inline struct record_view *check_view(lua_State *L)
{
    struct record_view *view = myco__transform_of(L)->view;
    if (!view->batch)
        luaL_error(L, "a record is valid only during the function call: to keep data for later, "
                      "copy the record's values");
    return view;
}

static struct field_slot *fill_slot(lua_State *L, struct record_view *view, struct field_slot *slot)
{
    struct myco_slice name;
    name.data = lua_tolstring(L, 2, &name.size); /* Also converts a number. */
    if (!name.data) luaL_error(L, "a field name must be a string, not a %s", luaL_typename(L, 2));
    uint32_t shape_id = view->row->shape_id;
    uint16_t id = rec_find_field_name_id(&view->engine->keys, name);
    int index = shape_id == REC_SHAPE_UNKNOWN ? rec_find_by_name(view->batch, view->row, name)
                : id == REC_NO_ID             ? -1
                                              : rec_shape_find(&view->engine->keys, shape_id, id);
    *slot = (struct field_slot){lua_topointer(L, 2), shape_id, index, 0, id};
    if (shape_id == REC_SHAPE_UNKNOWN || id == REC_NO_ID)
        slot->name = NULL; /* Do not cache the result. */
    lua_pushvalue(L, 2);
    lua_rawseti(L, NAMES_UPVALUE, slot - view->slots + 1);
    return slot;
}

static inline struct field_slot *find_slot(lua_State *L, struct record_view *view)
{
    const void *name = lua_topointer(L, 2);
    /* Multiply to spread the bits, because name addresses and shape IDs are both clustered. */
    uint64_t hash = ((uintptr_t)name + view->row->shape_id) * 0x9e3779b97f4a7c15 >> 32;
    struct field_slot *slot = &view->slots[hash % FIELD_CACHE_SIZE];
    bool is_cached = slot->name == name && slot->shape_id == view->row->shape_id && name;
    return is_cached ? slot : fill_slot(L, view, slot);
}

void myco__view_push_field(lua_State *L, struct record_view *view, int tables, int index)
{
    const struct rec_cell *cell = &view->batch->cells[view->row->first_cell + (uint32_t)index];
    if (cell->type == REC_STRING && !(cell->flags & REC_ESCAPED)) {
        lua_pushlstring(L, (const char *)view->batch->data + cell->offset, cell->size);
        return;
    }
    if (cell->type == REC_MAP || cell->type == REC_LIST) {
        myco__push_nested_field(L, &view->nested_cache, tables, view->batch, view->row, index);
        return;
    }
    myco__push_cell(L, view->batch, cell);
    if (cell->type == REC_STRING) return;
    int type = lua_type(L, -1);
    if (type == LUA_TSTRING || (type == LUA_TNUMBER && !lua_isinteger(L, -1)))
        myco__origins_add(L, &view->nested_cache.origins, tables, cell);
}

/* Returns whether a cell has a type or digits that its Lua value does not show. */
static inline bool has_hidden_details(const struct rec_cell *cell)
{
    return cell->flags & (REC_UNTYPED | REC_EXACT) || cell->type > REC_STRING ||
           cell->type == REC_DECIMAL || (cell->type == REC_INTEGER && cell->size >= 19);
}

/* Returns the cell that the Lua value at `index` was read from, or a REC_ABSENT cell. `previous` is
 * the cell that the value replaces, or NULL. */
__attribute__((noinline)) static struct rec_cell find_original_cell(
    lua_State *L, struct record_view *view, const struct rec_cell *previous, int index)
{
    struct rec_batch *batch = view->batch;
    struct myco__origins *origins = &view->nested_cache.origins;
    int type = lua_type(L, index);
    bool is_ambiguous = false;
    struct rec_cell cell = {.type = REC_ABSENT};
    if (type == LUA_TSTRING ? origins->has_strings : origins->count > 0)
        cell = myco__origins_find(L, origins, batch, index, &is_ambiguous);
    if (previous) {
        /* A rounded number may be another field's, and only look like the previous one. */
        bool is_other_number = type == LUA_TNUMBER && cell.type != REC_ABSENT && !is_ambiguous &&
                               rec_cell_compare(batch, cell, *previous) != REC_ORDER_EQUAL;
        if ((has_hidden_details(previous) || cell.type != REC_ABSENT) && !is_other_number &&
            myco__cell_equals_value(L, batch, previous, index))
            return *previous;
    }
    if (is_ambiguous) myco__raise_ambiguous_number(L);
    return cell;
}

struct rec_cell myco__view_make_cell(
    lua_State *L, struct record_view *view, int field, int index, int type)
{
    struct rec_batch *batch = view->batch;
    if (type == LUA_TTABLE) return myco__nested_to_cell(L, &view->nested_cache, batch, index);
    const struct myco__origins *origins = &view->nested_cache.origins;
    const struct rec_cell *previous =
        field >= 0 ? &batch->cells[view->row->first_cell + (uint32_t)field] : NULL;
    bool may_have_origin =
        type == LUA_TSTRING ? origins->has_strings : type == LUA_TNUMBER && origins->count > 0;
    struct rec_cell cell;
    if (may_have_origin || (previous && has_hidden_details(previous))) {
        cell = find_original_cell(L, view, previous, index);
        if (cell.type != REC_ABSENT) return cell;
    }
    if (type != LUA_TSTRING) return myco__cell_from_lua_value(L, index, type, view->engine, batch);
    myco__make_string_cell(L, index, batch, &cell);
    return cell;
}

static int record_view_get(lua_State *L)
{
    struct record_view *view = check_view(L);
    const struct field_slot *slot = find_slot(L, view);
    if (slot->index >= 0) {
        myco__view_push_field(L, view, NESTED_TABLES_UPVALUE, slot->index);
        return 1;
    }
    lua_pushvalue(L, 2); /* No such field, so try the methods. */
    lua_rawget(L, METHODS_UPVALUE);
    return 1;
}

/* Implements a method call such as record:mask("email"). */
static int call_method(lua_State *L)
{
    struct record_view *view = lua_touserdata(L, lua_upvalueindex(1));
    unsigned kind = myco__check_u32(L, lua_upvalueindex(2), "kind");
    if (lua_touserdata(L, 1) != view)
        return luaL_error(L, "call record methods with a colon, as in record:mask(\"email\")");
    check_view(L);
    myco__run_record_method(L, &view->methods, kind, lua_upvalueindex(3), view->batch, view->row);
    return 0;
}

/* Appends the slot's field to the row, and caches the ID of the resulting field list (shape). */
static struct rec_cell *add_field(struct record_view *view, struct field_slot *slot)
{
    struct rec_row *row = view->row;
    if (!slot->name) return rec_cell_add(view->batch, row, slot->id);
    if (!slot->shape_id_after_append)
        slot->shape_id_after_append = rec_shape_append(view->batch->keys, row->shape_id, slot->id);
    return rec_cell_add_with_shape(view->batch, row, slot->id, slot->shape_id_after_append);
}

static int view_newindex(lua_State *L)
{
    struct record_view *view = check_view(L);
    struct field_slot *slot = find_slot(L, view);
    struct rec_batch *batch = view->batch;
    struct rec_row *row = view->row;
    int index = slot->index, type = lua_type(L, 3);
    if (type == LUA_TNIL) {
        if (index >= 0) rec_remove_field(batch, row, index);
        return 0;
    }
    struct rec_cell value = myco__view_make_cell(L, view, index, 3, type), *cell;
    if (index >= 0) {
        cell = &batch->cells[row->first_cell + (uint32_t)index];
    } else if (slot->id != REC_NO_ID) {
        cell = add_field(view, slot);
    } else {
        struct myco_slice name;
        name.data = lua_tolstring(L, 2, &name.size);
        cell = rec_ensure_by_name(batch, row, name);
    }
    if (!cell) return luaL_error(L, "cannot add a field: out of memory, or too many fields");
    rec_cell_assign(cell, value);
    return 0;
}

/* The iterator of pairs(record), over the fields that existed at its start. Nulls yield nil. */
static int next_field(lua_State *L)
{
    struct record_view *view = check_view(L);
    lua_Integer index = lua_tointeger(L, lua_upvalueindex(1));
    lua_Integer cell_count = lua_tointeger(L, lua_upvalueindex(3));
    const struct rec_cell *cells = view->batch->cells + view->row->first_cell;
    while (index < cell_count && cells[index].type == REC_ABSENT) index++;
    if (index >= cell_count) return 0;
    lua_pushinteger(L, index + 1);
    lua_replace(L, lua_upvalueindex(1));
    struct myco_slice name = rec_cell_name(view->batch, &cells[index]);
    lua_pushlstring(L, name.data, name.size);
    myco__view_push_field(L, view, NESTED_TABLES_UPVALUE, (int)index);
    return 2;
}

static int view_pairs(lua_State *L)
{
    const struct record_view *view = check_view(L);
    lua_pushinteger(L, 0);
    lua_pushvalue(L, NESTED_TABLES_UPVALUE);
    lua_pushinteger(L, view->row->cell_count);
    lua_pushcclosure(L, next_field, 3);
    lua_pushvalue(L, 1);
    return 2;
}

static int view_gc(lua_State *L)
{
    struct record_view *view = lua_touserdata(L, 1);
    myco_buf_free(&view->nested_cache.fields);
    myco_buf_free(&view->nested_cache.origins.entries);
    myco__method_cache_free(&view->methods);
    return 0;
}

/* Replaces the method numbers in the table on top of the stack with closures. */
static void make_method_closures(lua_State *L, int view)
{
    int methods_table = lua_gettop(L);
    lua_newtable(L); /* Keeps the methods' arguments alive. */
    for (lua_pushnil(L); lua_next(L, methods_table);) {
        lua_pushvalue(L, methods_table + 2);
        lua_pushvalue(L, view);
        lua_pushvalue(L, methods_table + 3);
        lua_pushvalue(L, methods_table + 1);
        lua_pushcclosure(L, call_method, 3);
        lua_rawset(L, methods_table);
        lua_settop(L, methods_table + 2);
    }
    lua_settop(L, methods_table);
}

void myco__push_record_view(lua_State *L, struct record_engine *engine, int tables)
{
    static const luaL_Reg methods[] = {{"__index", record_view_get}, {"__newindex", view_newindex},
        {"__pairs", view_pairs}, {"__gc", view_gc}, {NULL, NULL}};
    struct record_view *view = lua_newuserdatauv(L, sizeof *view, 0);
    int index = lua_gettop(L);
    memset(view, 0, sizeof *view);
    view->engine = view->nested_cache.engine = engine;
    luaL_newlibtable(L, methods);
    lua_createtable(L, FIELD_CACHE_SIZE, 0);
    lua_pushvalue(L, tables);
    myco__push_record_methods(L, &engine->keys);
    make_method_closures(L, index);
    luaL_setfuncs(L, methods, 3);
    myco__set_boolean(L, "__metatable", 0);
    lua_setmetatable(L, -2);
}

void myco__view_begin(struct record_view *view, struct rec_batch *batch, struct rec_row *row)
{
    view->batch = batch;
    view->row = row;
    myco__origins_clear(&view->nested_cache.origins);
    view->nested_cache.field_count = 0;
}

void myco__view_write_back(lua_State *L, struct record_view *view, int tables)
{
    if (view->nested_cache.field_count)
        myco__nested_write_back(L, &view->nested_cache, tables, view->batch, view->row);
}
