/* The native Lua module `rdb`, which parses RDB files. It splits each value into parts of about 128
 * KiB, which Lua passes to the command `restorepart` as opaque bytes. */
#include "base/clamp_size.h"
#include "redis/engine/slots.h"
#include "redis/formats/rdb.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

#include <lauxlib.h>
#include <lua.h>

#define READER_METATABLE "mycorrizal.rdb_reader"
#define VALUE_PART_BYTES (128u * 1024)
#define BYTES_PER_CALL   (1024u * 1024) /* A call returns once it has read this many item bytes. */

struct lua_rdb_reader {
    struct rdb_reader *rdb;
    struct rdb_item key;            /* The current key. Its name is valid until the key ends. */
    enum rdb_import_part_mode mode; /* how the next part applies to the key */
    bool has_non_expiring_element;  /* The key has an element that does not expire. */
    struct myco_buf encoded_items;
};

static struct myco_slice check_slice(lua_State *L, int index)
{
    struct myco_slice slice;
    slice.data = luaL_checklstring(L, index, &slice.size);
    return slice;
}

static int close_reader(lua_State *L)
{
    struct lua_rdb_reader *reader = luaL_checkudata(L, 1, READER_METATABLE);
    rdb_reader_free(reader->rdb);
    reader->rdb = NULL;
    myco_buf_free(&reader->encoded_items);
    return 0;
}

/* reader(string_size_max, version): reads a DUMP payload, or an RDB file if `version` is nil. */
static int new_reader(lua_State *L)
{
    size_t string_size_max = myco_clamp_size(myco__check_u64(L, 1, "string_size_max"));
    lua_Integer version = myco__opt_integer(L, 2, "version", -1, INT_MAX, -1);
    struct lua_rdb_reader *reader = lua_newuserdatauv(L, sizeof *reader, 0);
    *reader = (struct lua_rdb_reader){0};
    if (luaL_newmetatable(L, READER_METATABLE)) {
        myco__set_function_field(L, "__gc", close_reader);
        myco__set_function_field(L, "__close", close_reader);
    }
    lua_setmetatable(L, -2);
    reader->rdb = version < 0 ? rdb_file_reader_new(string_size_max)
                              : rdb_payload_reader_new((unsigned)version, string_size_max);
    return 1;
}

static void push_event(lua_State *L, const char *kind, const struct rdb_item *item)
{
    lua_createtable(L, 0, 6);
    myco__set_slice_field(L, "kind", myco_str(kind));
    if (item->name.data) myco__set_slice_field(L, "key", item->name);
    if (item->value.data) myco__set_slice_field(L, "text", item->value);
}

static void push_key_part_event(lua_State *L, struct lua_rdb_reader *reader, bool is_last)
{
    if (reader->encoded_items.failed) luaL_error(L, "not enough memory");
    push_event(L, "part", &reader->key);
    myco__set_integer_field(L, "expires_ms", is_last ? reader->key.number : 0);
    myco__set_integer_field(L, "type", reader->key.type);
    myco__set_integer_field(L, "mode", reader->mode);
    myco__set_slice_field(L, "items", myco_buf_as_slice(&reader->encoded_items));
    myco_buf_clear(&reader->encoded_items);
    reader->mode = reader->has_non_expiring_element ? RDB_PART_EXTENDS : RDB_PART_MAY_CREATE;
}

static void add_to_part(lua_State *L, struct lua_rdb_reader *reader, const struct rdb_item *item)
{
    if (item->name.size + item->value.size > MYCO_VALUE_SIZE_MAX) {
        push_event(L, "oversized", &reader->key);
        return;
    }
    if (reader->encoded_items.size >= VALUE_PART_BYTES) push_key_part_event(L, reader, false);
    rdb_item_encode(&reader->encoded_items, item);
    reader->has_non_expiring_element |= reader->key.type != MYCO_TYPE_HASH || !item->number;
}

/* Processes one item, and pushes at most one event. */
static void handle_item(lua_State *L, struct lua_rdb_reader *reader, const struct rdb_item *item)
{
    switch (item->kind) {
    case RDB_ITEM_NONE: break;
    case RDB_ITEM_KEY:
        reader->key = *item;
        reader->mode = RDB_PART_REPLACES;
        reader->has_non_expiring_element = false;
        break;
    case RDB_ITEM_KEY_END: push_key_part_event(L, reader, true); break;
    case RDB_ITEM_DATABASE:
        push_event(L, "database", item);
        myco__set_integer_field(L, "number", item->number);
        break;
    case RDB_ITEM_LIBRARY: push_event(L, "library", item); break;
    case RDB_ITEM_UNSUPPORTED: push_event(L, "unsupported", item); break;
    case RDB_ITEM_END: push_event(L, "end", item); break;
    default: add_to_part(L, reader, item);
    }
}

/* read(reader, bytes): returns a list of events, the number of bytes used, and the minimum number
 * of bytes for the next call. A failure has the number of bytes used as its fourth result. */
static int read_events(lua_State *L)
{
    struct lua_rdb_reader *reader = luaL_checkudata(L, 1, READER_METATABLE);
    struct myco_slice bytes = check_slice(L, 2), input = bytes;
    struct rdb_item item = {0};
    lua_Integer count = 0;
    int rc = 0;
    luaL_argcheck(L, reader->rdb, 1, "the reader is closed");
    lua_newtable(L);
    int events_index = lua_gettop(L);
    for (size_t size = 0; size < BYTES_PER_CALL && item.kind != RDB_ITEM_END;) {
        rc = rdb_read_next_item(reader->rdb, &input, &item);
        if (rc) break;
        handle_item(L, reader, &item);
        if (lua_gettop(L) > events_index) lua_rawseti(L, events_index, ++count);
        size += sizeof item + item.name.size + item.value.size + item.group.size;
    }
    bool failed = rc && rc != MYCO_EBUSY;
    if (failed) {
        const char *message = rdb_reader_error(reader->rdb);
        lua_pushnil(L);
        lua_pushstring(L, *message ? message : myco_strerror(rc));
        lua_pushstring(L, myco_errname(rc));
    }
    lua_pushinteger(L, (lua_Integer)(bytes.size - input.size));
    if (failed) return 4;
    lua_pushinteger(L, rc ? (lua_Integer)rdb_reader_needed_size(reader->rdb) : 0);
    return 3;
}

/* crc(crc, bytes): returns the updated checksum. */
static int continue_crc(lua_State *L)
{
    uint64_t crc = (uint64_t)myco__check_i64(L, 1, "crc");
    lua_pushinteger(L, (lua_Integer)rdb_crc(crc, check_slice(L, 2)));
    return 1;
}

/* slot(key): returns the key's hash slot in Redis Cluster. */
static int push_slot(lua_State *L)
{
    lua_pushinteger(L, redis_slot_of(check_slice(L, 1)));
    return 1;
}

/* Encodes a record: ("header", version), ("database", number), ("library", code) or ("end"). */
static int encode_record(lua_State *L)
{
    static const char *const names[] = {"header", "database", "library", "end", NULL};
    static const uint8_t codes[] = {0, RDB_OP_DATABASE, RDB_OP_LIBRARY, RDB_OP_END};
    uint8_t code = codes[luaL_checkoption(L, 1, NULL, names)];
    struct myco_slice text = code == RDB_OP_LIBRARY ? check_slice(L, 2) : myco_str("");
    uint64_t operand =
        code == RDB_OP_LIBRARY ? text.size : (uint64_t)myco__opt_i64(L, 2, "operand", 0);
    struct myco_buf out = {0};
    if (code)
        myco_buf_u8(&out, code);
    else
        rdb_write_header(&out, myco__opt_u32(L, 2, "version", 0));
    if (code && code != RDB_OP_END) rdb_write_length(&out, operand);
    bool failed = out.failed;
    lua_pushlstring(L, (const char *)out.data, out.size);
    myco_buf_free(&out);
    if (failed) return luaL_error(L, "not enough memory");
    lua_pushlstring(L, text.data, text.size);
    lua_concat(L, 2);
    return 1;
}

MYCO_API int luaopen_rdb(lua_State *L);
int luaopen_rdb(lua_State *L)
{
    static const luaL_Reg functions[] = {{"reader", new_reader}, {"read", read_events},
        {"crc", continue_crc}, {"encode", encode_record}, {"slot", push_slot}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
