/* The `apply` step: a Lua function that declares the fields it uses, to avoid lookups by name. */
#include <lauxlib.h>

#include "base/err.h"
#include "base/mem.h"
#include "record/field_ref.h"
#include "record/option.h"
#include "record_lua/bindings.h"
#include "record_lua/transform/lua_sandbox.h"
#include "record_lua/transform/record_view.h"

struct myco__apply_step {
    unsigned read_count, write_count;
    struct rec_lookup lookups[]; /* The read fields, then the written ones. */
};

static int init_lookups(struct myco__apply_step *apply, struct rec_keys *keys,
    struct rec_options given, const char *name, unsigned *count, struct myco_err *err)
{
    const struct rec_option *option;
    int result = 0;
    for (size_t cursor = 0; !result && (option = rec_options_next(given, name, &cursor)); ++*count)
        result = rec_lookup_init(
            &apply->lookups[apply->read_count + apply->write_count], keys, option->value, err);
    return result;
}

int myco__apply_step_new(struct myco__apply_step **apply, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    if (given.item_count > 100)
        return myco_err(err, MYCO_EINVAL, "at most 100 fields are allowed in an apply step");
    struct myco__apply_step *created =
        myco_alloc(sizeof *created + given.item_count * sizeof *created->lookups);
    int result = init_lookups(created, keys, given, "reads", &created->read_count, err);
    if (!result) result = init_lookups(created, keys, given, "writes", &created->write_count, err);
    if (result)
        myco_free(created);
    else
        *apply = created;
    return result;
}

static void write_field(lua_State *L, struct record_view *view, struct rec_batch *batch,
    struct rec_row *row, struct rec_lookup *lookup, int index)
{
    int type = lua_type(L, index); /* A missing result counts as nil. */
    int field = rec_lookup_find(lookup, batch, row);
    if (type <= LUA_TNIL) {
        if (field >= 0) rec_remove_field(batch, row, field);
        return;
    }
    struct rec_cell value = myco__view_make_cell(L, view, field, index, type);
    struct rec_cell *cell = field >= 0 ? &batch->cells[row->first_cell + (uint32_t)field]
                                       : rec_lookup_add_cell_to_row(lookup, batch, row);
    if (cell)
        rec_cell_assign(cell, value);
    else
        luaL_error(L, "cannot add a field: out of memory, or too many fields");
}

static void call_with_field_values(lua_State *L, struct record_view *view, struct rec_batch *batch,
    struct rec_row *row, void *data)
{
    struct myco__apply_step *apply = data;
    luaL_checkstack(L, (int)apply->read_count + 8, "too many fields");
    lua_pushvalue(L, 2);
    for (unsigned i = 0; i < apply->read_count; i++) {
        int index = rec_lookup_find(&apply->lookups[i], batch, row);
        if (index >= 0)
            myco__view_push_field(L, view, 4, index);
        else
            lua_pushnil(L);
    }
    lua_call(L, (int)apply->read_count, LUA_MULTRET);
    if (lua_gettop(L) == 4) {
        row->flags |= REC_DROPPED;
        return;
    }
    for (unsigned i = 0; i < apply->write_count; i++)
        write_field(L, view, batch, row, &apply->lookups[apply->read_count + i], (int)i + 5);
    myco__view_write_back(L, view, 4);
}

void myco__transform_apply(struct myco__transform *transform, int function,
    struct myco__apply_step *apply, struct rec_batch *batch)
{
    myco__transform_each_row(transform, function, batch, call_with_field_values, apply);
}
