/* Reads a configuration file, which is a Lua program that returns a table. It can use env(NAME [,
 * default]), secret(FILE), and the parts of Lua's standard library that do no I/O. It does not need
 * the library's Lua code, so that `mycorrizal check` works anywhere. */
#include <ctype.h>
#include <lauxlib.h>
#include <lualib.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/text_file.h"
#include "bridge/bridge.h"
#include "bridge/file_functions.h"
#include "bridge/join_option_format.h"
#include "consensus/state/state.h"
#include "platform/file.h"
#include "platform/path.h"
#include "platform/process.h"
#include "platform/text.h"
#include "sandbox/c_strings.h"
#include "sandbox/lua_values.h"
#include "sandbox/msgpack.h"

#define TABLE_DEPTH_MAX 16
#define SECRET_SIZE_MAX (64 << 10)

/* Limits on the configuration program: a node reruns it on SIGHUP, and must survive any mistake. */
#define INSTRUCTIONS_MAX  50000000
#define CONFIG_MEMORY_MAX (64 << 20)

struct config_reader {
    const char *path;
    myco_config_set_cb set_option;
    void *data;
    struct myco_buf *declarations;
    struct myco_err *err;
    int status;
};

static int config_getenv(lua_State *L)
{
    const char *name = myco__check_text(L, 1), *value = myco_os_getenv(name);
    lua_settop(L, 2);
    if (value && *value)
        lua_pushstring(L, value);
    else if (lua_isnil(L, 2))
        return luaL_error(L, "the environment variable %s is not set", name);
    return 1;
}

/* secret(name): returns a file's contents without trailing whitespace. A relative name is resolved
 * against the directory of the configuration file. */
static int config_read_secret_file(lua_State *L)
{
    const char *file = lua_tostring(L, lua_upvalueindex(1)), *name = myco__check_text(L, 1);
    size_t directory_size =
        myco_os_path_root_size(name) ? 0 : (size_t)(myco_os_path_name(file) - file);
    char text[SECRET_SIZE_MAX + 1];
    lua_pushlstring(L, file, directory_size);
    lua_pushstring(L, name);
    lua_concat(L, 2);
    FILE *source = myco_os_fopen(lua_tostring(L, -1), "r");
    size_t secret_size = source ? fread(text, 1, sizeof text, source) : 0;
    bool is_read = source && !ferror(source);
    if (source) fclose(source);
    if (!is_read) return luaL_error(L, "cannot read the secret file %s", lua_tostring(L, -1));
    if (secret_size > SECRET_SIZE_MAX)
        return luaL_error(L, "the secret file %s is too large", lua_tostring(L, -1));
    struct myco_err err;
    if (myco_text_file_decode(lua_tostring(L, -1), text, &secret_size, &err))
        return luaL_error(L, "%s", err.message);
    while (secret_size > 0 && isspace((unsigned char)text[secret_size - 1])) secret_size--;
    lua_pushlstring(L, text, secret_size);
    return 1;
}

static void push_allowed_globals(lua_State *L, const char *file)
{
    static const char *const names[] = {"assert", "error", "ipairs", "pairs", "select", "tonumber",
        "tostring", "type", "math", "string", "table"};
    lua_newtable(L);
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        lua_getglobal(L, names[i]);
        lua_setfield(L, -2, names[i]);
    }
    myco__set_function_field(L, "env", config_getenv);
    lua_pushstring(L, file);
    lua_pushcclosure(L, config_read_secret_file, 1);
    lua_setfield(L, -2, "secret");
}

/* Returns true if `line` contains NAME = or ["NAME"] =. A Lua table does not record the lines of
 * its entries, so error locations are found by searching the file. */

static bool line_defines_entry(const char *line, const char *name)
{
    size_t name_size = strlen(name);
    const char *comment_start = strstr(line, "--");
    for (const char *cursor = line;
         (cursor = strstr(cursor, name)) && (!comment_start || cursor < comment_start); cursor++) {
        if (cursor > line &&
            (isalnum((unsigned char)cursor[-1]) || cursor[-1] == '_' || cursor[-1] == '.'))
            continue;
        const char *after = cursor + name_size;
        after += strspn(after, "\"'] \t");
        if (*after == '=' && after[1] != '=') return true;
    }
    return false;
}

/* Returns "FILE:LINE" for the entry with the path `names`, such as "septa" and a septum's name, or
 * "FILE" if it is not found. */
static const char *find_location(const char *file, const char *const names[], char text[512])
{
    char line[1024];
    int line_number = 0, found = 0;
    FILE *source = myco_os_fopen(file, "r");
    while (source && *names && fgets(line, sizeof line, source)) {
        line_number++;
        while (*names && line_defines_entry(line, *names)) {
            found = line_number;
            names++;
        }
    }
    if (source) fclose(source);
    snprintf(text, 512, found ? "%.400s:%d" : "%.400s", file, found);
    return text;
}

/* Pushes a string, number or boolean as a string. A float such as 2^4 becomes "16". */
static void push_scalar_string(lua_State *L, int index)
{
    int is_integer;
    lua_Integer integer = lua_tointegerx(L, index, &is_integer);
    if (is_integer && lua_type(L, index) == LUA_TNUMBER)
        lua_pushfstring(L, "%I", integer);
    else
        luaL_tolstring(L, index, NULL);
}

/* Pushes a table as a string, in key order: "a,b" for a list, and "rack=7,zone=a" for a map. */
static void push_joined_table(lua_State *L, int table)
{
    size_t key_count;
    if (!myco__push_sorted_keys(L, table, &key_count))
        luaL_error(L, "the configuration uses a table as a key, which is not allowed");
    int keys_index = lua_gettop(L);
    lua_pushliteral(L, "");
    for (size_t i = 1; i <= key_count; i++) {
        lua_pushstring(L, i == 1 ? "" : ",");
        if (lua_rawgeti(L, keys_index, (lua_Integer)i) == LUA_TSTRING)
            lua_pushfstring(L, "%s=", myco__to_text(L, -1));
        else
            lua_pushliteral(L, ""); /* No prefix: converting the key to a string would change it. */
        lua_insert(L, -2);
        lua_rawget(L, table);
        push_scalar_string(L, -1);
        lua_remove(L, -2);
        lua_concat(L, 4);
    }
    lua_remove(L, keys_index);
}

static const char *push_option_as_string(lua_State *L, int index)
{
    int type = lua_type(L, index);
    if (type == LUA_TTABLE)
        push_joined_table(L, index);
    else if (type == LUA_TSTRING || type == LUA_TNUMBER || type == LUA_TBOOLEAN)
        push_scalar_string(L, index);
    else
        luaL_error(L,
            "a %s is not allowed here in the configuration: use a string, number, boolean or table",
            lua_typename(L, type));
    return myco__to_text(L, -1);
}

static void write_value(lua_State *L, int index, struct myco_buf *out, int depth);

static void write_table(lua_State *L, int index, struct myco_buf *out, int depth)
{
    size_t key_count;
    if (depth > TABLE_DEPTH_MAX)
        luaL_error(L, "a table in the configuration is nested too deeply, or contains itself");
    luaL_checkstack(L, 8, "declarations");
    if (!myco__push_sorted_keys(L, index, &key_count))
        luaL_error(L, "the configuration uses a table as a key, which is not allowed");
    int keys_index = lua_gettop(L);
    myco_buf_printf(out, "{");
    for (size_t i = 1; i <= key_count; i++) {
        lua_rawgeti(L, keys_index, (lua_Integer)i);
        myco_buf_printf(out, "[");
        write_value(L, keys_index + 1, out, depth + 1);
        myco_buf_printf(out, "]=");
        lua_rawget(L, index);
        write_value(L, keys_index + 1, out, depth + 1);
        myco_buf_printf(out, ",");
        lua_settop(L, keys_index);
    }
    myco_buf_printf(out, "}");
    lua_settop(L, keys_index - 1);
}

/* Writes a string or number with string.format("%q"), so that Lua reads it back exactly. */
static void write_quoted(lua_State *L, int index, struct myco_buf *out)
{
    size_t text_size;
    lua_getglobal(L, "string");
    lua_getfield(L, -1, "format");
    lua_pushliteral(L, "%q");
    lua_pushvalue(L, index);
    lua_call(L, 2, 1);
    const char *text = lua_tolstring(L, -1, &text_size);
    myco_buf_bytes(out, text, text_size);
    lua_pop(L, 2);
}

static void write_value(lua_State *L, int index, struct myco_buf *out, int depth)
{
    int type = lua_type(L, index);
    if (type == LUA_TTABLE)
        write_table(L, index, out, depth);
    else if (type == LUA_TSTRING || type == LUA_TNUMBER)
        write_quoted(L, index, out);
    else if (type == LUA_TBOOLEAN)
        myco_buf_printf(out, "%s", lua_toboolean(L, index) ? "true" : "false");
    else
        luaL_error(L,
            "the table contains a %s, which is not allowed here in the configuration: use a "
            "string, number, boolean or table",
            lua_typename(L, type));
}

static bool is_declaration_section(const char *name)
{
    static const char *const names[] = {
        "septa", "policies", "modules", "workflows", "connections", "remote"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (strcmp(name, names[i]) == 0) return true;
    return false;
}

/* Raises an error if the septum whose name and options are on top of the stack is invalid. */
static void check_septum(lua_State *L, const struct config_reader *reader)
{
    struct myco_septum_options options;
    struct myco_err err = {0};
    char text[512];
    int spec_index = lua_gettop(L);
    const char *name =
        lua_type(L, spec_index - 1) == LUA_TSTRING ? myco__to_text(L, spec_index - 1) : "";
    if (!myco__state_name_is_valid(name))
        myco_err(&err, MYCO_EINVAL,
            "the name of a septum must be 1 to 63 printable characters without spaces");
    else if (myco_septum_options_parse(&options, push_option_as_string(L, spec_index), &err) == 0)
        return;
    find_location(reader->path, (const char *const[]){"septa", name, NULL}, text);
    luaL_error(L, "\1%s: septum %s: %s", text, name, err.message);
}

static void check_septa(lua_State *L, int table, const struct config_reader *reader)
{
    size_t septum_count;
    if (!myco__push_sorted_keys(L, table, &septum_count))
        return; /* write_table() has checked the keys. */
    int sorted_keys_index = lua_gettop(L);
    for (size_t i = 1; i <= septum_count; i++) {
        lua_rawgeti(L, sorted_keys_index, (lua_Integer)i);
        lua_pushvalue(L, -1);
        lua_rawget(L, table);
        check_septum(L, reader);
        lua_settop(L, sorted_keys_index);
    }
}

/* Handles the configuration entry whose name and value are arguments 2 and 3. If this raises an
 * error, read_entry() adds the entry's name and location. */
static int protected_read_entry(lua_State *L)
{
    struct config_reader *reader = lua_touserdata(L, 1);
    if (lua_type(L, 2) != LUA_TSTRING)
        return luaL_error(L, "in the configuration table, the name must be a string");
    const char *name = myco__to_text(L, 2);
    struct myco_buf *out = reader->declarations;
    if (is_declaration_section(name)) {
        if (!lua_istable(L, 3))
            return luaL_error(L, "the value is a %s, not a table: this setting requires a table",
                luaL_typename(L, 3));
        myco_buf_printf(out, out->size ? ",%s=" : "return {%s=", name);
        write_value(L, 3, out, 0);
        if (strcmp(name, "septa") == 0) check_septa(L, 3, reader);
        return 0;
    }
    if (strcmp(name, "join") == 0) {
        myco__push_join_option(L, 3);
        lua_replace(L, 3);
    }
    reader->status =
        reader->set_option(name, push_option_as_string(L, 3), reader->err, reader->data);
    char text[512];
    if (reader->status)
        myco_err_wrap(reader->err, reader->status, "%s",
            find_location(reader->path, (const char *const[]){name, NULL}, text));
    return 0;
}

static void read_entry(lua_State *L, struct config_reader *reader, int key, int value)
{
    lua_pushcfunction(L, protected_read_entry);
    lua_pushlightuserdata(L, reader);
    lua_pushvalue(L, key);
    lua_pushvalue(L, value);
    if (lua_pcall(L, 3, 0, 0) == LUA_OK) return;
    char text[512];
    const char *error = lua_tostring(L, -1), *name = luaL_tolstring(L, key, NULL);
    if (error && *error == '\1') luaL_error(L, "%s", error + 1); /* It already has a location. */
    find_location(reader->path, (const char *const[]){name, NULL}, text);
    luaL_error(L, "%s: %s: %s", text, name, error);
}

static int protected_read_config(lua_State *L)
{
    struct config_reader *reader = lua_touserdata(L, 1);
    size_t key_count;
    luaL_openlibs(L);
    if (myco__load_file(L, reader->path, "t") != LUA_OK) return lua_error(L);
    push_allowed_globals(L, reader->path);
    lua_setupvalue(L, -2, 1);
    lua_call(L, 0, 1);
    int config_index = lua_gettop(L);
    if (!lua_istable(L, config_index))
        return luaL_error(L, "%s: the configuration returns a %s, not a table", reader->path,
            luaL_typename(L, config_index));
    if (!myco__push_sorted_keys(L, config_index, &key_count))
        return luaL_error(
            L, "%s: a table cannot be used as a key in the configuration", reader->path);
    for (size_t i = 1; i <= key_count && reader->status == 0; i++) {
        lua_rawgeti(L, config_index + 1, (lua_Integer)i);
        lua_pushvalue(L, -1);
        lua_rawget(L, config_index);
        read_entry(L, reader, config_index + 2, config_index + 3);
        lua_settop(L, config_index + 1);
    }
    if (reader->declarations->size) myco_buf_printf(reader->declarations, "}");
    return 0;
}

static void stop_endless_program(lua_State *L, lua_Debug *position)
{
    lua_getinfo(L, "Sl", position);
    luaL_error(L, "%s:%d: the configuration runs for more than %d instructions: check its loops",
        position->short_src, position->currentline, INSTRUCTIONS_MAX);
}

struct limited_allocator {
    lua_Alloc allocate;
    void *data;
    int64_t used_bytes; /* Net bytes allocated since the limit was set */
};

static void *allocate_limited(void *data, void *block, size_t old_size, size_t size)
{
    struct limited_allocator *limit = data;
    if (size > CONFIG_MEMORY_MAX) return NULL;
    int64_t used_bytes = limit->used_bytes + (int64_t)size - (block ? (int64_t)old_size : 0);
    if (used_bytes > CONFIG_MEMORY_MAX) return NULL;
    void *resized = limit->allocate(limit->data, block, old_size, size);
    if (resized || size == 0) limit->used_bytes = used_bytes;
    return resized;
}

int myco_bridge_read_config(const char *file, myco_config_set_cb set, void *data,
    struct myco_buf *declarations, struct myco_err *err)
{
    struct config_reader reader = {file, set, data, declarations, err, 0};
    lua_State *L = luaL_newstate();
    if (!L) return myco_err(err, MYCO_ENOMEM, "out of memory while starting Lua");
    struct limited_allocator limit = {0};
    limit.allocate = lua_getallocf(L, &limit.data);
    lua_setallocf(L, allocate_limited, &limit);
    lua_sethook(L, stop_endless_program, LUA_MASKCOUNT, INSTRUCTIONS_MAX);
    lua_pushcfunction(L, protected_read_config);
    lua_pushlightuserdata(L, &reader);
    struct myco_locale *host_locale = myco_use_c_locale();
    int status = lua_pcall(L, 1, 0, 0);
    myco_restore_locale(host_locale);
    if (status == LUA_ERRMEM) {
        reader.status = myco_err(err, MYCO_EINVAL,
            "%s: the configuration needs more than %d MiB of memory: check its loops", file,
            CONFIG_MEMORY_MAX >> 20);
    } else if (status != LUA_OK) {
        const char *error = lua_type(L, -1) == LUA_TSTRING
                                ? lua_tostring(L, -1)
                                : "the configuration raised an error that is not a string";
        reader.status = myco_err(err, MYCO_EINVAL, "%s", error);
    }
    lua_close(L);
    return reader.status;
}
