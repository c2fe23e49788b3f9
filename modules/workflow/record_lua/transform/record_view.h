/* The userdata through which a Lua function accesses a record. It is bound to each row in turn. */
#pragma once

#include <lua.h>

#include "record/batch.h"

struct record_engine;
struct record_view;

/* Pushes a new view. `tables` is the stack index of the table that caches nested values. */
void myco__push_record_view(lua_State *L, struct record_engine *engine, int tables);
/* Call these before and after each call of the Lua step. A NULL batch invalidates the view. */
void myco__view_begin(struct record_view *view, struct rec_batch *batch, struct rec_row *row);
void myco__view_write_back(lua_State *L, struct record_view *view, int tables);
void myco__view_push_field(lua_State *L, struct record_view *view, int tables, int index);
/* Converts a Lua value of type `type` to a cell for the field at `field`, or -1 for a new one. */
struct rec_cell myco__view_make_cell(
    lua_State *L, struct record_view *view, int field, int index, int type);
