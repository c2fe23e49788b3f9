/* Converts between MessagePack and Lua values, for documents passed between C and Lua, frames of
 * the admin protocol, and tables stored in septa.
 *
 * Encoding: a table whose keys are 1 to n, or an empty table, is an array. Any other table is a map
 * with sorted keys (numbers, strings, booleans), so that equal tables produce equal bytes. A string
 * is `str` if it is valid UTF-8, and otherwise `bin`.
 *
 * Decoding: `str` and `bin` become strings, and nil inside a container is an absent element. An
 * empty map gets a metatable so that it is encoded as a map again.
 *
 * Extension types, functions, userdata and nesting deeper than 64 levels are rejected. */
#pragma once

#include <lua.h>

#include "base/buf.h"
#include "platform/optional_result.h"

/* The metatable of an empty table that is a map, not an array. */
#define MYCO_LUA_MAP_METATABLE "mycorrizal.map"

#define MYCO_MSGPACK_DEPTH_MAX 64

/* Pushes the first value in `bytes`, and returns the number of bytes consumed. On failure, pushes
 * nothing, sets `*error`, and returns 0. Raises an error if Lua runs out of memory, so call it in
 * protected mode. */
size_t myco__msgpack_push(lua_State *L, struct myco_slice bytes, const char **error);

/* Appends the value at `index` to `out`. On failure, sets `*error`, returns false, and may leave
 * partial data. It may also raise a Lua error, so use myco__new_buf() for `out` to avoid a leak. */
bool myco__msgpack_pack(lua_State *L, int index, struct myco_buf *out, const char **error);

/* Like myco__msgpack_pack(), for untrusted values. A table is encoded once for each reference to
 * it, so a few nested tables could exhaust the memory. Encodes at most `count_max` values, where
 * every 64 bytes of a string count as one. */
bool myco__msgpack_pack_limited(
    lua_State *L, int index, struct myco_buf *out, size_t count_max, const char **error);

/* These convert the input and the result of an entry processor, and fail if that would take too
 * long. Each value counts as 1, plus 1 for every 64 bytes of a string. A table, an entry of a map
 * and a string as its key take longer, and add these costs. */
#define MYCO_MSGPACK_TABLE_COST      1
#define MYCO_MSGPACK_ENTRY_COST      2
#define MYCO_MSGPACK_STRING_KEY_COST 3
size_t myco__msgpack_push_bounded(
    lua_State *L, struct myco_slice bytes, size_t cost_max, const char **error);
bool myco__msgpack_pack_bounded(
    lua_State *L, int index, struct myco_buf *out, size_t cost_max, const char **error);

/* Pushes a buffer that is freed with its userdata, so that a raised error does not leak it. */
struct myco_buf *myco__new_buf(lua_State *L);

/* Pushes a sorted array of the table's keys (numbers, strings, booleans). If a key has another
 * type, pushes nothing and returns false. */
bool myco__push_sorted_keys(lua_State *L, int index, size_t *count);
size_t myco__count_keys(lua_State *L, int index); /* `index` must be positive. */
bool myco__is_marked_as_map(lua_State *L, int index);

/* Pushes the module mycorrizal.msgpack, and always returns 1. */
MYCO_OPTIONAL_RESULT int myco__open_msgpack(lua_State *L);
