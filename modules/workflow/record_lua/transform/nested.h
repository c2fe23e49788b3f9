/* Exposes a record's maps and lists as Lua tables, so `order.address.city = "Oslo"` changes it. */
#pragma once

#include "record_lua/transform/origins.h"

struct record_engine;

/* What the user's Lua function has read from the current record. */
struct myco__nested_cache {
    struct record_engine *engine;
    struct myco__origins origins;
    struct myco_buf fields; /* The map and list fields, as an array of struct nested_field. */
    uint32_t field_count;
};

/* Pushes a map or list field as a table, cached in the table at stack index `tables`. */
void myco__push_nested_field(lua_State *L, struct myco__nested_cache *nested, int tables,
    struct rec_batch *batch, const struct rec_row *row, int index);
/* Converts the table at stack index `value` to a cell. */
struct rec_cell myco__nested_to_cell(
    lua_State *L, struct myco__nested_cache *nested, struct rec_batch *batch, int value);
/* Writes the changes in the tables back to the record, after the function has returned. */
void myco__nested_write_back(lua_State *L, struct myco__nested_cache *nested, int tables,
    struct rec_batch *batch, struct rec_row *row);
