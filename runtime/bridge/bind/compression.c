/* Lua bindings for streaming compression (base/compressor.h and base/decompressor.h). */
#include "bridge/bind/decompress.h"

#include "base/compressor.h"
#include "base/err.h"
#include "bridge/bind/bind.h"

#define COMPRESSOR_METATABLE "myco.pack"

/* unpack_open(kind): returns a decompressor for "gzip", "zstd", "zlib" or "deflate". */
static int decompressor_open(lua_State *L)
{
    const char *kind = myco__check_text(L, 1);
    struct myco_err err = {0};
    return myco_decompressor_new(myco__push_decompressor(L), kind, &err) == 0
               ? 1
               : myco__push_err(L, &err);
}

/* unpack_next(decompressor, input, from, size): returns up to `size` decompressed bytes, the next
 * position in `input`, and whether the file may validly end there. */
static int decompressor_next(lua_State *L)
{
    struct myco_decompressor **decompressor = luaL_checkudata(L, 1, MYCO_LUA_DECOMPRESSOR);
    struct myco_slice input = myco__check_slice(L, 2);
    lua_Integer from = myco__check_integer(L, 3, "from", 1, (lua_Integer)input.size + 1);
    lua_Integer size = myco__check_integer(L, 4, "size", 1, INT32_MAX);
    struct myco_buf out = {0};
    struct myco_err err = {0};
    size_t consumed_size = 0;
    luaL_argcheck(L, *decompressor != NULL, 1, "the compressor or decompressor is closed");
    input = myco_bytes((const char *)input.data + from - 1, input.size - (size_t)from + 1);
    int rc = myco_decompressor_next(*decompressor, input, &consumed_size, (size_t)size, &out, &err);
    if (rc == 0) {
        myco__push_slice(L, myco_buf_as_slice(&out));
        lua_pushinteger(L, from + (lua_Integer)consumed_size);
        lua_pushboolean(L, myco_decompressor_is_complete(*decompressor));
    }
    myco_buf_free(&out);
    return rc == 0 ? 3 : myco__push_err(L, &err);
}

static int compressor_gc(lua_State *L)
{
    struct myco_compressor **compressor = luaL_checkudata(L, 1, COMPRESSOR_METATABLE);
    if (*compressor) myco_compressor_free(*compressor);
    *compressor = NULL;
    return 0;
}

/* pack_open(kind): returns a compressor for "gzip", "zstd" or "deflate". */
static int compressor_open(lua_State *L)
{
    const char *kind = myco__check_text(L, 1);
    struct myco_compressor **compressor = myco__new_userdata(
        L, sizeof(struct myco_compressor *), COMPRESSOR_METATABLE, compressor_gc);
    struct myco_err err = {0};
    return myco_compressor_new(compressor, kind, &err) == 0 ? 1 : myco__push_err(L, &err);
}

/* pack_next(compressor, bytes, is_end [, from, to]): returns the compressed output that is ready.
 * `from` and `to` select a range of `bytes`. */
static int compressor_next(lua_State *L)
{
    struct myco_compressor **compressor = luaL_checkudata(L, 1, COMPRESSOR_METATABLE);
    struct myco_slice bytes = myco__check_slice(L, 2);
    struct myco_buf out = {0};
    struct myco_err err = {0};
    lua_Integer size = (lua_Integer)bytes.size;
    lua_Integer from = myco__opt_integer(L, 4, "from", 1, size + 1, 1);
    lua_Integer to = myco__opt_integer(L, 5, "to", from - 1, size, size);
    luaL_argcheck(L, *compressor != NULL, 1, "the compressor or decompressor is closed");
    bytes = myco_bytes((const char *)bytes.data + from - 1, (size_t)(to - from + 1));
    int rc = myco_compressor_feed(*compressor, bytes, lua_toboolean(L, 3), &out, &err);
    if (rc == 0) myco__push_slice(L, myco_buf_as_slice(&out));
    myco_buf_free(&out);
    return rc == 0 ? 1 : myco__push_err(L, &err);
}

/* pack_crc(previous, bytes): returns the updated CRC-32 of a ZIP entry. Start with 0. */
static int update_zip_crc(lua_State *L)
{
    uint32_t previous_crc = myco__check_u32(L, 1, "the CRC");
    lua_pushinteger(L, myco_zip_crc32(previous_crc, myco__check_slice(L, 2)));
    return 1;
}

/* pack_close and unpack_close free memory early, as the garbage collector cannot see its size. */
const luaL_Reg myco__compression_functions[] = {{"unpack_open", decompressor_open},
    {"unpack_close", myco__decompressor_gc}, {"unpack_next", decompressor_next},
    {"pack_open", compressor_open}, {"pack_next", compressor_next}, {"pack_close", compressor_gc},
    {"pack_crc", update_zip_crc}, {NULL, NULL}};
