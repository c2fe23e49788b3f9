/* Compressed files for Lua (record/compress.h, record/decompress.h). */
#include "bridge/bind/decompress.h"

#include "base/err.h"
#include "bridge/bind/bind.h"
#include "bridge/bind/record.h"
#include "record/compress.h"

#define PACK "myco.pack"

/* unpack_open(kind): "gzip", "zstd", "zlib" or "deflate" */
static int unpack_open(lua_State *L)
{
    const char *kind = myco__check_text(L, 1);
    struct myco_err err = {0};
    return rec_unpack_new(myco__push_unpack(L), kind, &err) == 0 ? 1 : myco__push_err(L, &err);
}

/* unpack_next(unpack, packed, from, size): up to `size` bytes, where the packed ones go on, and whether the
 * file may end there. */
static int unpack_next(lua_State *L)
{
    struct rec_unpack **unpack = luaL_checkudata(L, 1, MYCO_LUA_UNPACK);
    struct myco_slice packed = myco__check_slice(L, 2);
    lua_Integer from = luaL_checkinteger(L, 3), size = luaL_checkinteger(L, 4);
    struct myco_buf out = {0};
    struct myco_err err = {0};
    size_t taken = 0;
    luaL_argcheck(L, *unpack != NULL, 1, "the compressor or decompressor is closed");
    luaL_argcheck(L, from >= 1 && (size_t)from <= packed.size + 1, 3,
        "the start position is outside the compressed data");
    luaL_argcheck(L, size > 0 && size <= INT32_MAX, 4,
        "the size limit for the decompressed data must be from 1 byte to 2 GiB");
    packed = myco_bytes((const char *)packed.data + from - 1, packed.size - (size_t)from + 1);
    int rc = rec_unpack_next(*unpack, packed, &taken, (size_t)size, &out, &err);
    if (rc == 0) {
        lua_pushlstring(L, out.size ? (const char *)out.data : "", out.size);
        lua_pushinteger(L, from + (lua_Integer)taken);
        lua_pushboolean(L, rec_unpack_is_whole(*unpack));
    }
    myco_buf_free(&out);
    return rc == 0 ? 3 : myco__push_err(L, &err);
}

/* unpack_into(unpack, packed, batch, size_max): decompresses all of `packed` into the input of a batch,
 * without creating a Lua string. Returns the number of bytes. After an error, `unpack` is unusable. */
static int unpack_into(lua_State *L)
{
    struct rec_unpack **unpack = luaL_checkudata(L, 1, MYCO_LUA_UNPACK);
    struct myco_slice packed = myco__check_slice(L, 2);
    struct rec_batch *batch = &myco__check_record_batch(L, 3)->batch;
    lua_Integer size_max = luaL_checkinteger(L, 4);
    struct myco_err err = {0};
    if (!*unpack || (*unpack)->is_broken)
        return luaL_argerror(L, 1, "the decompressor is closed or has failed");
    luaL_argcheck(
        L, !batch->row_count, 3, "the output batch must be empty, but it already has records");
    luaL_argcheck(L, size_max > 0 && size_max <= INT32_MAX, 4,
        "the size limit for the decompressed data must be from 1 byte to 2 GiB");
    size_t size = (size_t)size_max, taken = 0;
    uint8_t *room = rec_batch_room(batch, (uint32_t)size);
    int rc = room ? (*unpack)->next(*unpack, packed, &taken, room, &size, &err)
                  : myco_err(&err, MYCO_ENOMEM,
                        "cannot allocate memory: the batch has no room for the decompressed data");
    if (rc == 0 && (taken < packed.size || !rec_unpack_is_whole(*unpack)))
        rc = myco_err(&err, MYCO_ECORRUPT, "the compressed data is truncated or too large");
    (*unpack)->is_broken = rc != 0;
    if (rc != 0) return myco__push_err(L, &err);
    rec_batch_filled(batch, (uint32_t)size);
    lua_pushinteger(L, (lua_Integer)size);
    return 1;
}

/* unpack_close(unpack): at once, since Lua does not know how much memory it has. */
static int unpack_close(lua_State *L)
{
    return myco__unpack_gc(L);
}

static int pack_gc(lua_State *L)
{
    struct rec_pack **pack = luaL_checkudata(L, 1, PACK);
    if (*pack) rec_pack_free(*pack);
    *pack = NULL;
    return 0;
}

/* pack_open(kind): "gzip", "zstd" or "deflate" */
static int pack_open(lua_State *L)
{
    const char *kind = myco__check_text(L, 1);
    struct rec_pack **pack = lua_newuserdatauv(L, sizeof(struct rec_pack *), 0);
    struct myco_err err = {0};
    *pack = NULL;
    if (luaL_newmetatable(L, PACK)) {
        lua_pushcfunction(L, pack_gc);
        lua_setfield(L, -2, "__gc");
    }
    lua_setmetatable(L, -2);
    return rec_pack_new(pack, kind, &err) == 0 ? 1 : myco__push_err(L, &err);
}

/* pack_next(pack, bytes, is_end [, from, to]): what is ready of the compressed file. `from` and `to`
 * select a part of the bytes. */
static int pack_next(lua_State *L)
{
    struct rec_pack **pack = luaL_checkudata(L, 1, PACK);
    struct myco_slice bytes = myco__check_slice(L, 2);
    struct myco_buf out = {0};
    struct myco_err err = {0};
    lua_Integer from = luaL_optinteger(L, 4, 1),
                to = luaL_optinteger(L, 5, (lua_Integer)bytes.size);
    luaL_argcheck(L, *pack != NULL, 1, "the compressor or decompressor is closed");
    luaL_argcheck(L, from >= 1 && from - 1 <= to && (size_t)to <= bytes.size, 4,
        "the byte range to compress is outside the data");
    bytes = myco_bytes((const char *)bytes.data + from - 1, (size_t)(to - from + 1));
    int rc = rec_pack_next(*pack, bytes, lua_toboolean(L, 3), &out, &err);
    if (rc == 0) lua_pushlstring(L, out.size ? (const char *)out.data : "", out.size);
    myco_buf_free(&out);
    return rc == 0 ? 1 : myco__push_err(L, &err);
}

/* pack_crc(before, bytes): the checksum of an archive's files, from 0 on. */
static int pack_crc(lua_State *L)
{
    uint32_t before = (uint32_t)luaL_checkinteger(L, 1);
    lua_pushinteger(L, rec_pack_crc(before, myco__check_slice(L, 2)));
    return 1;
}

const luaL_Reg myco__bind_unpack[] = {{"unpack_open", unpack_open}, {"unpack_close", unpack_close},
    {"unpack_next", unpack_next}, {"unpack_into", unpack_into}, {"pack_open", pack_open},
    {"pack_next", pack_next}, {"pack_close", pack_gc}, {"pack_crc", pack_crc}, {NULL, NULL}};
