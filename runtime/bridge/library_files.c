/* Lets Lua load the library's own files (sandbox/lua_files.h): a searcher for `require`, and the
 * module mycorrizal.library_files for code that reads them as text. */
#include <lauxlib.h>
#include <string.h>

#include "bridge/state.h"
#include "sandbox/lua_files.h"
#include "sandbox/lua_values.h"
#include "sandbox/msgpack.h"

#define OVERRIDE_DIR_KEY  "mycorrizal.lua_path"
#define INSTALLED_DIR_KEY "mycorrizal.installed_path"

const char *myco__library_override_dir(lua_State *L)
{
    lua_getfield(L, LUA_REGISTRYINDEX, OVERRIDE_DIR_KEY);
    const char *override_dir = lua_tostring(L, -1);
    lua_pop(L, 1); /* The registry keeps the string alive. */
    return override_dir;
}

static bool is_in_directory(lua_State *L, const char *path, const char *registry_key)
{
    size_t size;
    lua_getfield(L, LUA_REGISTRYINDEX, registry_key);
    const char *directory = lua_tolstring(L, -1, &size);
    lua_pop(L, 1);
    return size && strncmp(path, directory, size) == 0 && path[size] == '/';
}

enum myco__code_kind myco__code_kind(lua_State *L, lua_Debug *frame)
{
    lua_getinfo(L, "S", frame);
    if (frame->source[0] != '@')
        return frame->what[0] == 'C' ? MYCO__CODE_LIBRARY : MYCO__CODE_USER;
    const char *path = frame->source + 1;
    if (strstr(path, "mycorrizal/task.lua") || strstr(path, "mycorrizal/util/scheduler.lua") ||
        strstr(path, "mycorrizal/io/loop.lua") || strstr(path, "mycorrizal/util/byte_reader.lua"))
        return MYCO__CODE_SCHEDULER;
    bool is_ours = strncmp(path, "mycorrizal/", strlen("mycorrizal/")) == 0 ||
                   is_in_directory(L, path, OVERRIDE_DIR_KEY) ||
                   is_in_directory(L, path, INSTALLED_DIR_KEY);
    return is_ours ? MYCO__CODE_LIBRARY : MYCO__CODE_USER;
}

static int push_chunk(lua_State *L, struct myco_slice source, const char *path)
{
    const char *chunk_name = lua_pushfstring(L, "@%s", path);
    if (luaL_loadbufferx(L, source.data, source.size, chunk_name, "t") != LUA_OK)
        return lua_error(L);
    lua_remove(L, -2);
    return 1;
}

static int push_source_text(lua_State *L, struct myco_slice source, const char *path)
{
    (void)path;
    lua_pushlstring(L, source.data, source.size);
    return 1;
}

/* Pushes the file, converted by `push`, and its path. Returns 2, or 0 if there is no such file. */
static int push_library_file(lua_State *L, const char *name,
    int (*push)(lua_State *L, struct myco_slice source, const char *path))
{
    char path[MYCO_LUA_PATH_MAX];
    struct myco_err err;
    struct myco_buf *source = myco__new_buf(L);
    int rc = myco_lua_file_read(myco__library_override_dir(L), name, source, path, &err);
    if (rc == MYCO_ENOTFOUND) return 0;
    if (rc) return luaL_error(L, "%s", err.message);
    (void)push(L, myco_buf_as_slice(source), path); /* It pushes one value, or raises an error. */
    /* Free it now: the garbage collector does not know its size, and would free it late. */
    myco_buf_free(source);
    lua_pushstring(L, path);
    return 2;
}

static int push_module(lua_State *L, const char *module,
    int (*push)(lua_State *L, struct myco_slice source, const char *path))
{
    const char *path_stem = luaL_gsub(L, module, ".", "/");
    int result_count = push_library_file(L, lua_pushfstring(L, "%s.lua", path_stem), push);
    return result_count ? result_count
                        : push_library_file(L, lua_pushfstring(L, "%s/init.lua", path_stem), push);
}

void myco__load_library_lua_file(lua_State *L, const char *name)
{
    if (!push_library_file(L, name, push_chunk)) luaL_error(L, "the library has no file %s", name);
    lua_pop(L, 1);
}

/* The searcher for `require`. A name in the library's namespaces that is not a library file is
 * passed to mycorrizal.modules.searcher, which knows old names and installed modules. */
static int search_library(lua_State *L)
{
    const char *name = luaL_checkstring(L, 1);
    int result_count = push_module(L, name, push_chunk);
    bool is_library_namespace = strncmp(name, "mycorrizal.", strlen("mycorrizal.")) == 0 ||
                                strncmp(name, "pulse.", strlen("pulse.")) == 0;
    if (result_count > 0 || !is_library_namespace) return result_count;
    lua_getglobal(L, "require");
    lua_pushliteral(L, "mycorrizal.modules.searcher");
    lua_call(L, 1, 1);
    lua_pushstring(L, name);
    lua_call(L, 1, 2);
    return 2;
}

/* read(name): returns the text and the path of a library file, or nothing. */
static int read_file(lua_State *L)
{
    return push_library_file(L, luaL_checkstring(L, 1), push_source_text);
}

/* read_module(module): like read(), for a module name as passed to `require`. */
static int read_module(lua_State *L)
{
    return push_module(L, luaL_checkstring(L, 1), push_source_text);
}

/* names([prefix]): returns the names of the compiled-in files that start with `prefix`. */
static int list_file_names(lua_State *L)
{
    size_t prefix_size;
    const char *prefix = luaL_optlstring(L, 1, "", &prefix_size);
    lua_Integer count = 0;
    lua_newtable(L);
    for (size_t i = 0; myco__lua_archives[i]; i++) {
        for (const struct myco_lua_file *file = myco__lua_archives[i]->files; file->name; file++) {
            if (strncmp(file->name, prefix, prefix_size) != 0) continue;
            lua_pushstring(L, file->name);
            lua_rawseti(L, -2, ++count);
        }
    }
    return 1;
}

/* override(): returns the directory whose files take precedence, or nil. */
static int push_override_directory(lua_State *L)
{
    const char *override_dir = myco__library_override_dir(L);
    lua_pushstring(L, *override_dir ? override_dir : NULL);
    return 1;
}

/* installed(): returns share/mycorrizal/lua, which has the optional modules, or nil. */
static int push_installed_directory(lua_State *L)
{
    lua_getfield(L, LUA_REGISTRYINDEX, INSTALLED_DIR_KEY);
    return 1;
}

static int open_module(lua_State *L)
{
    static const luaL_Reg functions[] = {{"read", read_file}, {"read_module", read_module},
        {"names", list_file_names}, {"override", push_override_directory},
        {"installed", push_installed_directory}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}

void myco__register_library(lua_State *L, const char *override)
{
    char installed[MYCO_LUA_PATH_MAX];
    lua_pushstring(L, myco_lua_installed_dir(installed) ? installed : NULL);
    lua_setfield(L, LUA_REGISTRYINDEX, INSTALLED_DIR_KEY);
    lua_pushstring(L, override);
    lua_setfield(L, LUA_REGISTRYINDEX, OVERRIDE_DIR_KEY);
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_PRELOAD_TABLE);
    myco__set_function_field(L, "mycorrizal.library_files", open_module);

    /* Search right after package.preload, so that no file on package.path replaces a module. */
    lua_getglobal(L, "package");
    lua_getfield(L, -1, "searchers");
    for (lua_Integer i = luaL_len(L, -1); i >= 2; i--) {
        lua_rawgeti(L, -1, i);
        lua_rawseti(L, -2, i + 1);
    }
    lua_pushcfunction(L, search_library);
    lua_rawseti(L, -2, 2);
    lua_pop(L, 3);
}
