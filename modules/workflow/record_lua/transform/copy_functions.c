/* Copies functions from the state that defines a workflow to the sandbox state. Everything that
 * they use is serialized first and deserialized afterwards, so neither state is entered while the
 * other might raise an error. Variables and tables that two functions share stay shared.
 *
 * A serialized value is one of:
 * - "n", "t", "f", "i" integer, "d" double or "s" text: a scalar.
 * - "#" number: an object that was already copied.
 * - "T" number (key value)* "." value: a table, and its metatable or nil.
 * - "F" number bytecode (name value)* "." upvalue*: a function, and the globals that it names.
 * - "C" pointer name: a C function, which works if the sandbox's libraries have it.
 * An upvalue is "e" (the globals), "v" value, or "j" number index (shared with another
 * function). */
#include <lauxlib.h>
#include <string.h>

#include "base/err.h"
#include "platform/text.h"
#include "record_lua/bindings.h"
#include "record_lua/transform/lua_sandbox.h"

enum { DEPTH_MAX = 60, PACKED_SIZE_MAX = 16 * 1024 * 1024 };

struct function_packer {
    lua_State *L;
    struct myco_buf *out;
    int object_numbers_stack_index; /* Stack index of the table that numbers the copied objects and upvalues. */
    int depth;
};

static void pack_value(struct function_packer *packer, int index, const char *name);

/* Returns a new object number. Numbers are never reused, even after a copy has failed midway. */
static lua_Integer new_object_number(struct function_packer *packer)
{
    lua_rawgeti(packer->L, packer->object_numbers_stack_index, 0);
    lua_Integer number = lua_tointeger(packer->L, -1) + 1;
    lua_pushinteger(packer->L, number);
    lua_rawseti(packer->L, packer->object_numbers_stack_index, 0);
    lua_pop(packer->L, 1);
    return number;
}

/* Writes a reference to an already copied object, and returns true. Otherwise numbers the object,
 * and writes `kind` and that number. */
static bool pack_reference_if_copied(struct function_packer *packer, int index, char kind)
{
    lua_State *L = packer->L;
    lua_pushvalue(L, index);
    bool is_already_packed = lua_rawget(L, packer->object_numbers_stack_index) == LUA_TNUMBER;
    lua_Integer number = is_already_packed ? lua_tointeger(L, -1) : new_object_number(packer);
    lua_pop(L, 1);
    myco_buf_u8(packer->out, is_already_packed ? '#' : (uint8_t)kind);
    myco_buf_u64(packer->out, (uint64_t)number);
    if (is_already_packed) return true;
    lua_pushvalue(L, index);
    lua_pushinteger(L, number);
    lua_rawset(L, packer->object_numbers_stack_index);
    return false;
}

static void pack_table(struct function_packer *packer, int index)
{
    lua_State *L = packer->L;
    if (pack_reference_if_copied(packer, index, 'T')) return;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) {
        int key = lua_gettop(L) - 1;
        const char *name = lua_type(L, key) == LUA_TSTRING ? lua_tostring(L, key) : "it";
        pack_value(packer, key, name);
        pack_value(packer, key + 1, name);
    }
    myco_buf_u8(packer->out, '.');
    if (!lua_getmetatable(L, index)) lua_pushnil(L);
    pack_value(packer, lua_gettop(L), "a metatable");
    lua_pop(L, 1);
}

static int write_bytecode(lua_State *L, const void *bytes, size_t size, void *out)
{
    (void)L;
    myco_buf_bytes(out, bytes, size);
    return 0;
}

/* Copies the globals whose names occur in the function's bytecode. False positives are harmless. */
static void pack_globals(struct function_packer *packer, int environment, struct myco_slice code)
{
    lua_State *L = packer->L;
    size_t code_offset = (size_t)((const uint8_t *)code.data - packer->out->data);
    for (lua_pushnil(L); lua_next(L, environment); lua_pop(L, 1)) {
        int key = lua_gettop(L) - 1;
        if (lua_type(L, key) != LUA_TSTRING) continue;
        size_t size;
        const char *name = lua_tolstring(L, key, &size);
        if (!myco_memmem(packer->out->data + code_offset, code.size, name, size) ||
            myco__transform_has_global(name))
            continue;
        lua_pushvalue(L, key);
        bool is_copied = lua_rawget(L, packer->object_numbers_stack_index) != LUA_TNIL;
        lua_pop(L, 1);
        if (is_copied) continue; /* Copy a global only once: the sandbox may have changed it. */
        lua_pushvalue(L, key);
        lua_pushboolean(L, 1);
        lua_rawset(L, packer->object_numbers_stack_index);
        pack_value(packer, key, name);
        pack_value(packer, key + 1, name);
    }
}

static void pack_upvalue(struct function_packer *packer, int function, int number)
{
    lua_State *L = packer->L;
    const char *name = lua_getupvalue(L, function, number);
    int value = lua_gettop(L);
    if (strcmp(name, "_ENV") == 0) {
        myco_buf_u8(packer->out, 'e');
        lua_pop(L, 1);
        return;
    }
    /* A shared upvalue is encoded as 256 * its first function's number + its index there. */
    void *upvalue_id = lua_upvalueid(L, function, number);
    if (lua_rawgetp(L, packer->object_numbers_stack_index, upvalue_id) == LUA_TNUMBER) {
        myco_buf_u8(packer->out, 'j');
        myco_buf_u64(packer->out, (uint64_t)lua_tointeger(L, -1));
        lua_pop(L, 2);
        return;
    }
    lua_pushvalue(L, function);
    lua_rawget(L, packer->object_numbers_stack_index);
    lua_pushinteger(L, lua_tointeger(L, -1) * 256 + number);
    lua_rawsetp(L, packer->object_numbers_stack_index, upvalue_id);
    lua_settop(L, value);
    myco_buf_u8(packer->out, 'v');
    pack_value(packer, value, name);
    lua_pop(L, 1);
}

static void pack_function(struct function_packer *packer, int index, const char *name)
{
    lua_State *L = packer->L;
    struct myco_buf *out = packer->out;
    if (lua_iscfunction(L, index)) {
        myco_buf_u8(out, 'C');
        myco_buf_u64(out, (uint64_t)(uintptr_t)lua_tocfunction(L, index));
        myco_buf_str(out, name);
        return;
    }
    if (pack_reference_if_copied(packer, index, 'F')) return;
    size_t size_offset = out->size;
    myco_buf_u32(out, 0);
    lua_pushvalue(L, index);
    lua_dump(L, write_bytecode, out, 0);
    lua_pop(L, 1);
    if (out->failed) return;
    uint32_t code_size = (uint32_t)(out->size - size_offset - 4);
    memcpy(out->data + size_offset, &code_size, sizeof code_size);
    for (int i = 1; (name = lua_getupvalue(L, index, i)); i++) {
        if (strcmp(name, "_ENV") == 0 && lua_istable(L, -1))
            pack_globals(
                packer, lua_gettop(L), (struct myco_slice){out->data + size_offset + 4, code_size});
        lua_pop(L, 1);
    }
    myco_buf_u8(out, '.');
    for (int i = 1; lua_getupvalue(L, index, i); i++) {
        lua_pop(L, 1);
        pack_upvalue(packer, index, i);
    }
}

static void pack_value(struct function_packer *packer, int index, const char *name)
{
    lua_State *L = packer->L;
    struct myco_buf *out = packer->out;
    luaL_checkstack(L, 16, "a workflow function uses too many outer variables (upvalues)");
    if (++packer->depth > DEPTH_MAX || out->size > PACKED_SIZE_MAX) out->failed = true;
    if (out->failed) return;
    switch (lua_type(L, index)) {
    case LUA_TNIL: myco_buf_u8(out, 'n'); break;
    case LUA_TBOOLEAN: myco_buf_u8(out, lua_toboolean(L, index) ? 't' : 'f'); break;
    case LUA_TNUMBER: {
        bool is_integer = lua_isinteger(L, index);
        double number = is_integer ? 0 : lua_tonumber(L, index);
        uint64_t bits = is_integer ? (uint64_t)lua_tointeger(L, index) : 0;
        if (!is_integer) memcpy(&bits, &number, sizeof bits);
        myco_buf_u8(out, is_integer ? 'i' : 'd');
        myco_buf_u64(out, bits);
        break;
    }
    case LUA_TSTRING:
        myco_buf_u8(out, 's');
        myco_buf_slice(out, myco_bytes(lua_tostring(L, index), lua_rawlen(L, index)));
        break;
    case LUA_TTABLE: pack_table(packer, index); break;
    case LUA_TFUNCTION: pack_function(packer, index, name); break;
    default: /* Cannot be copied, so it becomes a stub that raises an error. */
        myco_buf_u8(out, 'C');
        myco_buf_u64(out, 0);
        myco_buf_str(out, name);
    }
    packer->depth--;
}

enum { GLOBALS_SLOT = 2, OBJECTS_SLOT, C_FUNCTIONS_SLOT }; /* Stack indexes of tables. */

struct function_unpacker {
    struct myco_reader reader;
    lua_Integer function_ref;
};

static void unpack_value(lua_State *L, struct function_unpacker *unpacker);

static uint8_t peek_tag(const struct function_unpacker *unpacker)
{
    return *unpacker->reader.at;
}

static void push_copied_object(lua_State *L, uint64_t number)
{
    if (lua_rawgeti(L, OBJECTS_SLOT, (lua_Integer)number) == LUA_TNIL)
        luaL_error(L, "cannot copy a workflow function: an outer variable (upvalue) that the "
                      "function uses is no longer available");
}

static void unpack_table(lua_State *L, struct function_unpacker *unpacker)
{
    lua_newtable(L);
    lua_pushvalue(L, -1);
    lua_rawseti(L, OBJECTS_SLOT, (lua_Integer)myco_read_u64(&unpacker->reader));
    while (peek_tag(unpacker) != '.') {
        unpack_value(L, unpacker);
        unpack_value(L, unpacker);
        lua_rawset(L, -3);
    }
    myco_read_u8(&unpacker->reader);
    unpack_value(L, unpacker);
    if (lua_istable(L, -1)) {
        lua_pushnil(L);
        lua_setfield(L, -2, "__gc");
        lua_setmetatable(L, -2);
    } else {
        lua_pop(L, 1);
    }
}

static void unpack_upvalue(
    lua_State *L, struct function_unpacker *unpacker, int function, int number)
{
    uint8_t kind = myco_read_u8(&unpacker->reader);
    if (kind == 'j') {
        uint64_t variable = myco_read_u64(&unpacker->reader);
        push_copied_object(L, variable / 256);
        lua_upvaluejoin(L, function, number, lua_gettop(L), (int)(variable % 256));
        lua_pop(L, 1);
        return;
    }
    if (kind == 'e')
        lua_pushvalue(L, GLOBALS_SLOT);
    else
        unpack_value(L, unpacker);
    lua_setupvalue(L, function, number);
}

static void unpack_function(lua_State *L, struct function_unpacker *unpacker)
{
    lua_Integer number = (lua_Integer)myco_read_u64(&unpacker->reader);
    struct myco_slice code = myco_read_slice(&unpacker->reader);
    if (luaL_loadbufferx(L, code.data, code.size, "a function", "b") != LUA_OK) lua_error(L);
    int function_index = lua_gettop(L);
    lua_pushvalue(L, function_index);
    lua_rawseti(L, OBJECTS_SLOT, number);
    while (peek_tag(unpacker) != '.') {
        unpack_value(L, unpacker);
        unpack_value(L, unpacker);
        lua_rawset(L, GLOBALS_SLOT);
    }
    myco_read_u8(&unpacker->reader);
    for (int i = 1; lua_getupvalue(L, function_index, i); i++) {
        lua_pop(L, 1);
        unpack_upvalue(L, unpacker, function_index, i);
    }
}

/* Pushes a C function if the sandbox's libraries have it, or else a stub that raises an error. */
static void unpack_c_function(lua_State *L, struct function_unpacker *unpacker)
{
    void *address = (void *)(uintptr_t)myco_read_u64(&unpacker->reader);
    struct myco_slice name = myco_read_slice(&unpacker->reader);
    if (address && lua_rawgetp(L, C_FUNCTIONS_SLOT, address) == LUA_TFUNCTION) return;
    if (address) lua_pop(L, 1);
    lua_pushlstring(L, name.data, name.size);
    myco__transform_push_stub(L, lua_tostring(L, -1));
    lua_remove(L, -2);
}

static void unpack_value(lua_State *L, struct function_unpacker *unpacker)
{
    struct myco_reader *reader = &unpacker->reader;
    luaL_checkstack(L, 16, "a workflow function uses too many outer variables (upvalues)");
    switch (myco_read_u8(reader)) {
    case 't': lua_pushboolean(L, 1); break;
    case 'f': lua_pushboolean(L, 0); break;
    case 'i': lua_pushinteger(L, (lua_Integer)myco_read_u64(reader)); break;
    case 'd': {
        uint64_t bits = myco_read_u64(reader);
        double number;
        memcpy(&number, &bits, sizeof number);
        lua_pushnumber(L, number);
        break;
    }
    case 's': myco__push_slice(L, myco_read_slice(reader)); break;
    case '#': push_copied_object(L, myco_read_u64(reader)); break;
    case 'T': unpack_table(L, unpacker); break;
    case 'F': unpack_function(L, unpacker); break;
    case 'C': unpack_c_function(L, unpacker); break;
    default: lua_pushnil(L);
    }
}

/* Adds the value on top if it is a C function. A wrapper (lists.c) replaces what it wraps. */
static void add_c_function(lua_State *L, int functions)
{
    int top = lua_gettop(L);
    if (!lua_iscfunction(L, top)) return;
    bool is_wrapper = lua_getupvalue(L, top, 1) && lua_iscfunction(L, -1);
    lua_CFunction address = lua_tocfunction(L, is_wrapper ? -1 : top);
    lua_settop(L, top);
    lua_pushvalue(L, top);
    lua_rawsetp(L, functions, (void *)(uintptr_t)address);
}

/* Pushes a table of the C functions in the sandbox's libraries, keyed by address. */
static void push_c_functions(lua_State *L, int globals)
{
    lua_newtable(L);
    int functions_table = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, globals); lua_pop(L, 1)) {
        int value = lua_gettop(L);
        add_c_function(L, functions_table);
        if (!lua_istable(L, value) || lua_rawequal(L, value, globals)) continue;
        for (lua_pushnil(L); lua_next(L, value); lua_pop(L, 1)) add_c_function(L, functions_table);
    }
}

static int unpack_copied_function(lua_State *L)
{
    struct function_unpacker *unpacker = lua_touserdata(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    lua_rawgeti(L, LUA_REGISTRYINDEX, MYCO_TRANSFORM_OBJECTS_REGISTRY_INDEX);
    push_c_functions(L, GLOBALS_SLOT);
    unpack_value(L, unpacker);
    unpacker->function_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    return 0;
}

int myco__transform_copy_function(
    struct myco__transform *transform, lua_State *L, int index, int copied, struct myco_err *err)
{
    struct myco_buf *out = &transform->engine->scratch;
    struct function_packer packer = {.L = L, .out = out, .object_numbers_stack_index = copied};
    myco_buf_clear(out);
    pack_value(&packer, index, "it");
    if (out->failed)
        return myco_err(err, MYCO_EINVAL,
            "the function captures too much data: the limits are 16 MiB and 60 levels of nesting");
    struct function_unpacker unpacker = {.reader = myco_reader(out->data, out->size)};
    int result = myco__transform_pcall(transform, unpack_copied_function, &unpacker, err);
    return result ? result : (int)unpacker.function_ref;
}
