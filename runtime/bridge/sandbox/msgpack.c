/* See msgpack.h. Encoding uses libmsgpack's packer. Decoding creates Lua values directly, because
 * libmsgpack's unpacker would first allocate a tree whose size comes from untrusted length
 * fields. */
#include "sandbox/msgpack.h"

#include <lauxlib.h>
#include <msgpack.h>

#include "base/utf8.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

struct budget {
    size_t left;
    bool is_weighted; /* Tables and their entries cost extra */
};

struct msgpack_decoder {
    const uint8_t *cursor, *end;
    const char *error;
    struct budget budget;
};

/* Returns false, and sets `*error`, if the budget is exhausted. */
static bool spend(struct budget *budget, uint64_t cost, const char **error)
{
    if (cost <= budget->left) {
        budget->left -= (size_t)cost;
        return true;
    }
    *error = budget->is_weighted
                 ? "the data has too many elements for an entry processor: split it among several "
                   "keys, or use a hash, list or set"
                 : "the data contains too many values to encode as MessagePack";
    return false;
}

static bool spend_on_table(struct budget *budget, uint64_t entry_count, const char **error)
{
    return !budget->is_weighted ||
           spend(budget, MYCO_MSGPACK_TABLE_COST + entry_count * MYCO_MSGPACK_ENTRY_COST, error);
}

/* Charges for the key of a map, which is on top of the stack. */
static bool spend_on_key(lua_State *L, struct budget *budget, const char **error)
{
    return !budget->is_weighted || lua_type(L, -1) != LUA_TSTRING ||
           spend(budget, MYCO_MSGPACK_STRING_KEY_COST, error);
}

static uint64_t read_big_endian(struct msgpack_decoder *source, size_t size)
{
    uint64_t value = 0;
    if ((size_t)(source->end - source->cursor) < size) {
        source->error = "the MessagePack data ends in the middle of a value";
        source->cursor = source->end;
        return 0;
    }
    for (size_t i = 0; i < size; i++) value = value << 8 | *source->cursor++;
    return value;
}

static int64_t read_signed(struct msgpack_decoder *source, size_t size)
{
    uint64_t value = read_big_endian(source, size);
    unsigned unused_bits = 64 - (unsigned)size * 8;
    return (int64_t)(value << unused_bits) >> unused_bits;
}

static void push_float(lua_State *L, struct msgpack_decoder *source, size_t size)
{
    uint64_t bits = read_big_endian(source, size);
    uint32_t single_bits = (uint32_t)bits;
    float float32_value;
    double number;
    memcpy(&float32_value, &single_bits, sizeof float32_value);
    memcpy(&number, &bits, sizeof number);
    lua_pushnumber(L, size == 4 ? (double)float32_value : number);
}

static void push_string(lua_State *L, struct msgpack_decoder *source, uint64_t size)
{
    if (size > (uint64_t)(source->end - source->cursor)) {
        source->error = "a string extends beyond the end of the MessagePack data";
        return;
    }
    if (!spend(&source->budget, size / 64, &source->error)) return;
    lua_pushlstring(L, (const char *)source->cursor, size);
    source->cursor += size;
}

static void push_value(lua_State *L, struct msgpack_decoder *source, int depth);

/* Returns the size to preallocate for a table. It is capped, because `count` is untrusted. */
static int table_size_hint(const struct msgpack_decoder *source, uint64_t count)
{
    uint64_t bytes_left = (uint64_t)(source->end - source->cursor);
    if (count > bytes_left) count = bytes_left;
    uint64_t count_max = source->budget.is_weighted ? source->budget.left : 1024;
    return (int)(count < count_max ? count : count_max);
}

static void push_array(lua_State *L, struct msgpack_decoder *source, uint64_t count, int depth)
{
    if (!spend_on_table(&source->budget, 0, &source->error)) return;
    lua_createtable(L, table_size_hint(source, count), 0);
    for (uint64_t i = 1; i <= count && !source->error; i++) {
        push_value(L, source, depth + 1);
        if (!source->error) lua_rawseti(L, -2, (lua_Integer)i);
    }
}

static void push_map_entry(lua_State *L, struct msgpack_decoder *source, int depth)
{
    push_value(L, source, depth + 1);
    if (source->error || !spend_on_key(L, &source->budget, &source->error)) return;
    int type = lua_type(L, -1);
    if (type != LUA_TSTRING && type != LUA_TNUMBER && type != LUA_TBOOLEAN) {
        source->error = "a map key must be a string, number or boolean";
        return;
    }
    if (type == LUA_TNUMBER && lua_tonumber(L, -1) != lua_tonumber(L, -1)) {
        source->error = "a map key is NaN (not a number), which Lua tables do not allow";
        return;
    }
    push_value(L, source, depth + 1);
    if (!source->error) lua_rawset(L, -3);
}

static void push_map(lua_State *L, struct msgpack_decoder *source, uint64_t count, int depth)
{
    if (!spend_on_table(&source->budget, count, &source->error)) return;
    lua_createtable(L, 0, table_size_hint(source, count));
    if (count == 0) luaL_setmetatable(L, MYCO_LUA_MAP_METATABLE);
    for (uint64_t i = 0; i < count && !source->error; i++) push_map_entry(L, source, depth);
}

/* Pushes an unsigned integer. A value of 2^63 or more, such as a node ID, keeps its bits and is
 * negative in Lua: format it with %x, or compare it with math.ult. */
static void push_unsigned(lua_State *L, struct msgpack_decoder *source, size_t size)
{
    lua_pushinteger(L, (lua_Integer)read_big_endian(source, size));
}

static void push_tagged(lua_State *L, struct msgpack_decoder *source, uint8_t tag, int depth)
{
    switch (tag) {
    case 0xc0: lua_pushnil(L); break;
    case 0xc2: lua_pushboolean(L, 0); break;
    case 0xc3: lua_pushboolean(L, 1); break;
    case 0xc4:
    case 0xc5:
    case 0xc6: push_string(L, source, read_big_endian(source, 1u << (tag - 0xc4))); break;
    case 0xca: push_float(L, source, 4); break;
    case 0xcb: push_float(L, source, 8); break;
    case 0xcc:
    case 0xcd:
    case 0xce:
    case 0xcf: push_unsigned(L, source, 1u << (tag - 0xcc)); break;
    case 0xd0:
    case 0xd1:
    case 0xd2:
    case 0xd3: lua_pushinteger(L, read_signed(source, 1u << (tag - 0xd0))); break;
    case 0xd9:
    case 0xda:
    case 0xdb: push_string(L, source, read_big_endian(source, 1u << (tag - 0xd9))); break;
    case 0xdc:
    case 0xdd: push_array(L, source, read_big_endian(source, 2u << (tag - 0xdc)), depth); break;
    case 0xde:
    case 0xdf: push_map(L, source, read_big_endian(source, 2u << (tag - 0xde)), depth); break;
    default: source->error = "the MessagePack data contains an unsupported type";
    }
}

/* Pushes exactly one value. If it sets `source->error`, the caller must discard what was pushed. */
static void push_value(lua_State *L, struct msgpack_decoder *source, int depth)
{
    if (depth > MYCO_MSGPACK_DEPTH_MAX || !lua_checkstack(L, 8)) {
        source->error = "the MessagePack data is nested too deeply";
        return;
    }
    uint8_t type_byte = (uint8_t)read_big_endian(source, 1);
    if (source->error || !spend(&source->budget, 1, &source->error)) return;
    if (type_byte < 0x80)
        lua_pushinteger(L, type_byte);
    else if (type_byte < 0x90)
        push_map(L, source, type_byte & 15, depth);
    else if (type_byte < 0xa0)
        push_array(L, source, type_byte & 15, depth);
    else if (type_byte < 0xc0)
        push_string(L, source, type_byte & 31);
    else if (type_byte >= 0xe0)
        lua_pushinteger(L, (int8_t)type_byte);
    else
        push_tagged(L, source, type_byte, depth);
}

static size_t decode(
    lua_State *L, struct myco_slice bytes, struct budget budget, const char **error)
{
    int saved_top = lua_gettop(L);
    struct msgpack_decoder source = {
        bytes.data, (const uint8_t *)bytes.data + bytes.size, NULL, budget};
    push_value(L, &source, 0);
    *error = source.error;
    if (!source.error) return (size_t)(source.cursor - (const uint8_t *)bytes.data);
    lua_settop(L, saved_top);
    return 0;
}

size_t myco__msgpack_push(lua_State *L, struct myco_slice bytes, const char **error)
{
    return decode(L, bytes, (struct budget){SIZE_MAX, false}, error);
}

size_t myco__msgpack_push_bounded(
    lua_State *L, struct myco_slice bytes, size_t cost_max, const char **error)
{
    return decode(L, bytes, (struct budget){cost_max, true}, error);
}

struct msgpack_encoder {
    msgpack_packer packer;
    struct myco_buf *out;
    const char *error;
    struct budget budget;
    bool
        calls_pairs; /* Not for the limited results of policies, which are validated as they are. */
};

static int sink_write(void *data, const char *bytes, size_t size)
{
    myco_buf_bytes(data, bytes, size);
    return 0;
}

static void pack_string(lua_State *L, int index, struct msgpack_encoder *sink)
{
    size_t text_size;
    const char *text = lua_tolstring(L, index, &text_size);
    if (!spend(&sink->budget, text_size / 64, &sink->error)) return;
    if (text_size > UINT32_MAX) {
        sink->error = "a string is longer than 4 GiB";
    } else if (myco_is_utf8((const uint8_t *)text, text_size)) {
        msgpack_pack_str(&sink->packer, text_size);
        msgpack_pack_str_body(&sink->packer, text, text_size);
    } else {
        msgpack_pack_bin(&sink->packer, text_size);
        msgpack_pack_bin_body(&sink->packer, text, text_size);
    }
}

bool myco__is_marked_as_map(lua_State *L, int index)
{
    if (!lua_getmetatable(L, index)) return false;
    luaL_getmetatable(L, MYCO_LUA_MAP_METATABLE);
    bool is_map = lua_rawequal(L, -1, -2);
    lua_pop(L, 2);
    return is_map;
}

/* Returns true if the keys are 1 to n. An empty table is an array unless it is marked as a map. */
static bool is_array(lua_State *L, int index, size_t *count)
{
    lua_Unsigned n = lua_rawlen(L, index), found = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) {
        lua_Integer key = lua_isinteger(L, -2) ? lua_tointeger(L, -2) : 0;
        if (key < 1 || (lua_Unsigned)key > n) {
            lua_pop(L, 2);
            return false;
        }
        found++;
    }
    *count = n;
    return n ? found == n : !myco__is_marked_as_map(L, index);
}

static void pack_value(lua_State *L, int index, struct msgpack_encoder *sink, int depth);

static void pack_array(
    lua_State *L, int index, size_t count, struct msgpack_encoder *sink, int depth)
{
    if (!spend_on_table(&sink->budget, 0, &sink->error)) return;
    msgpack_pack_array(&sink->packer, count);
    for (size_t i = 1; i <= count && !sink->error; i++) {
        lua_rawgeti(L, index, (lua_Integer)i);
        pack_value(L, lua_gettop(L), sink, depth + 1);
        lua_pop(L, 1);
    }
}

static void pack_map(lua_State *L, int index, struct msgpack_encoder *sink, int depth)
{
    size_t key_count = sink->budget.is_weighted ? myco__count_keys(L, index) : 0;
    if (!spend_on_table(&sink->budget, key_count, &sink->error)) return;
    if (!myco__push_sorted_keys(L, index, &key_count)) {
        sink->error = "a table key must be a string, number or boolean";
        return;
    }
    int keys = lua_gettop(L);
    msgpack_pack_map(&sink->packer, key_count);
    for (size_t i = 1; i <= key_count && !sink->error; i++) {
        lua_rawgeti(L, keys, (lua_Integer)i);
        if (!spend_on_key(L, &sink->budget, &sink->error)) break;
        lua_pushvalue(L, -1);
        lua_rawget(L, index);
        pack_value(L, lua_gettop(L) - 1, sink, depth + 1);
        if (!sink->error) pack_value(L, lua_gettop(L), sink, depth + 1);
        lua_settop(L, keys);
    }
    lua_settop(L, keys - 1);
}

/* Pushes a plain table with the entries that the __pairs function on top of the stack returns. */
static void push_pairs(lua_State *L, int index)
{
    lua_newtable(L);
    lua_insert(L, -2);
    int copy = lua_gettop(L) - 1;
    lua_pushvalue(L, index);
    lua_call(L, 1, 3); /* The iterator, its state and the first key */
    for (;;) {
        for (int i = 1; i <= 3; i++) lua_pushvalue(L, copy + i);
        lua_call(L, 2, 2);
        if (lua_isnil(L, -2)) break;
        lua_copy(L, -2, copy + 3);
        lua_rawset(L, copy);
    }
    lua_settop(L, copy);
}

static void pack_table(lua_State *L, int index, struct msgpack_encoder *sink, int depth)
{
    size_t item_count;
    if (depth > MYCO_MSGPACK_DEPTH_MAX || !lua_checkstack(L, 16)) {
        sink->error = "a table is nested too deeply, or contains itself";
        return;
    }
    int top = lua_gettop(L);
    if (sink->calls_pairs && luaL_getmetafield(L, index, "__pairs") != LUA_TNIL) {
        push_pairs(L, index);
        index = lua_gettop(L);
    }
    if (is_array(L, index, &item_count))
        pack_array(L, index, item_count, sink, depth);
    else
        pack_map(L, index, sink, depth);
    lua_settop(L, top);
}

static void pack_value(lua_State *L, int index, struct msgpack_encoder *sink, int depth)
{
    if (!spend(&sink->budget, 1, &sink->error)) return;
    switch (lua_type(L, index)) {
    case LUA_TNIL: msgpack_pack_nil(&sink->packer); break;
    case LUA_TBOOLEAN:
        lua_toboolean(L, index) ? msgpack_pack_true(&sink->packer)
                                : msgpack_pack_false(&sink->packer);
        break;
    case LUA_TNUMBER:
        if (lua_isinteger(L, index))
            msgpack_pack_int64(&sink->packer, lua_tointeger(L, index));
        else
            msgpack_pack_double(&sink->packer, lua_tonumber(L, index));
        break;
    case LUA_TSTRING: pack_string(L, index, sink); break;
    case LUA_TTABLE: pack_table(L, index, sink, depth); break;
    default: sink->error = "functions, threads and userdata cannot be encoded";
    }
    if (sink->out->failed && !sink->error) sink->error = "the value is too large";
}

static bool encode(
    lua_State *L, int index, struct myco_buf *out, struct budget budget, const char **error)
{
    struct msgpack_encoder sink = {
        .out = out, .budget = budget, .calls_pairs = budget.left == SIZE_MAX};
    msgpack_packer_init(&sink.packer, out, sink_write);
    pack_value(L, lua_absindex(L, index), &sink, 0);
    *error = sink.error;
    return !sink.error;
}

bool myco__msgpack_pack(lua_State *L, int index, struct myco_buf *out, const char **error)
{
    return myco__msgpack_pack_limited(L, index, out, SIZE_MAX, error);
}

bool myco__msgpack_pack_limited(
    lua_State *L, int index, struct myco_buf *out, size_t count_max, const char **error)
{
    return encode(L, index, out, (struct budget){count_max, false}, error);
}

bool myco__msgpack_pack_bounded(
    lua_State *L, int index, struct myco_buf *out, size_t cost_max, const char **error)
{
    return encode(L, index, out, (struct budget){cost_max, true}, error);
}

static int buf_gc(lua_State *L)
{
    myco_buf_free(lua_touserdata(L, 1));
    return 0;
}

struct myco_buf *myco__new_buf(lua_State *L)
{
    struct myco_buf *buf = lua_newuserdatauv(L, sizeof *buf, 0);
    memset(buf, 0, sizeof *buf);
    if (luaL_newmetatable(L, "mycorrizal.buf")) {
        myco__set_function_field(L, "__gc", buf_gc);
        myco__set_function_field(L, "__close", buf_gc);
    }
    lua_setmetatable(L, -2);
    return buf;
}

static int push_msgpack_error(lua_State *L, const char *error)
{
    lua_pushnil(L);
    lua_pushstring(L, error);
    lua_pushstring(L, myco_errname(MYCO_EPROTO));
    return 3;
}

static int lua_pack(lua_State *L)
{
    const char *error;
    luaL_checkany(L, 1);
    struct myco_buf *buf = myco__new_buf(L);
    if (!myco__msgpack_pack(L, 1, buf, &error)) return push_msgpack_error(L, error);
    lua_pushlstring(L, (const char *)buf->data, buf->size);
    myco_buf_free(buf);
    return 1;
}

/* unpack(bytes [, position]): returns the value and the position of the next one. */
static int lua_unpack(lua_State *L)
{
    size_t input_size;
    const char *error, *bytes = luaL_checklstring(L, 1, &input_size);
    lua_Integer position = myco__opt_integer(L, 2, "position", 1, (lua_Integer)input_size + 1, 1);
    size_t offset = (size_t)position - 1;
    size_t consumed_size =
        myco__msgpack_push(L, myco_bytes(bytes + offset, input_size - offset), &error);
    if (consumed_size == 0) return push_msgpack_error(L, error);
    lua_pushinteger(L, position + (lua_Integer)consumed_size);
    return 2;
}

/* map(): returns a table that is encoded as a map even when it is empty. */
static int new_empty_map(lua_State *L)
{
    lua_newtable(L);
    luaL_setmetatable(L, MYCO_LUA_MAP_METATABLE);
    return 1;
}

int myco__open_msgpack(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pack", lua_pack}, {"unpack", lua_unpack}, {"map", new_empty_map}, {NULL, NULL}};
    luaL_newmetatable(L, MYCO_LUA_MAP_METATABLE);
    lua_pop(L, 1);
    luaL_newlib(L, functions);
    return 1;
}
