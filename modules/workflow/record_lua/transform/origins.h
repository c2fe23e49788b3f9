/* Remembers where the values came from that a Lua function has read from the current record. Lua
 * cannot tell bytes or a timestamp from a string, rounds numbers, and forgets the order and the
 * nulls of a map. When the function stores such a value again, its origin supplies what was lost. */
#pragma once

#include <lua.h>

#include "base/buf.h"
#include "record/batch.h"

struct myco__origins {
    struct myco_buf entries;
    uint32_t count, sorted_count;
    bool has_strings;
    uint32_t table_count; /* The tables that are anchored, so that no other takes their address. */
};

static inline void myco__origins_clear(struct myco__origins *origins)
{
    origins->count = origins->sorted_count = origins->table_count = 0;
    origins->has_strings = false;
}

/* Records that the value on top of the stack was read from `cell`. A table is appended to the table
 * at the stack index `tables`. */
void myco__origins_add(
    lua_State *L, struct myco__origins *origins, int tables, const struct rec_cell *cell);
/* Returns the cell from which the value at `index` was read, or else a REC_ABSENT cell. Sets
 * *is_ambiguous if the value is a float to which different numbers were rounded. */
struct rec_cell myco__origins_find(lua_State *L, struct myco__origins *origins,
    const struct rec_batch *batch, int index, bool *is_ambiguous);
_Noreturn void myco__raise_ambiguous_number(lua_State *L);
