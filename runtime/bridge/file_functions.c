/* See file_functions.h. The functions that can be built from these are in standard_library.lua. */
#include "bridge/file_functions.h"

#include <errno.h>
#include <lauxlib.h>
#include <string.h>

#include "base/err.h"
#include "base/text_file.h"
#include "bridge/state.h"
#include "platform/file.h"
#include "platform/process.h"

struct source_file {
    const char *path;
    FILE *file;
    int encoding_status;
    struct myco_err encoding_error;
    bool has_started, is_in_first_line_comment;
    char block[4096];
};

/* Like Lua, skips a byte order mark and a first line that starts with #. */
static const char *read_source(lua_State *L, void *data, size_t *size)
{
    struct source_file *source = data;
    size_t count = fread(source->block, 1, sizeof source->block, source->file);
    if (!source->has_started) {
        source->encoding_status =
            myco_text_file_decode(source->path, source->block, &count, &source->encoding_error);
        source->is_in_first_line_comment = count > 0 && source->block[0] == '#';
        source->has_started = true;
    }
    const char *start = source->block, *end = start + count;
    if (source->is_in_first_line_comment && start < end) {
        start = memchr(start, '\n', (size_t)(end - start));
        if (!start) return read_source(L, data, size);
        source->is_in_first_line_comment = false;
    }
    *size = (size_t)(end - start);
    return start;
}

static int push_file_error(lua_State *L, const char *operation, const char *path, int error)
{
    lua_pushfstring(L, "cannot %s %s: %s", operation, path, strerror(error));
    return LUA_ERRFILE;
}

int myco__load_file(lua_State *L, const char *path, const char *mode)
{
    const char *chunk_name = lua_pushfstring(L, "@%s", path);
    int name_index = lua_gettop(L), status;
    struct source_file source = {.path = path, .file = myco_os_fopen(path, "r")};
    if (source.file) {
        status = lua_load(L, read_source, &source, chunk_name, mode);
        int error = ferror(source.file) ? errno : 0;
        fclose(source.file);
        if (error) {
            lua_pop(L, 1);
            status = push_file_error(L, "read", path, error);
        } else if (source.encoding_status) {
            lua_pop(L, 1);
            lua_pushstring(L, source.encoding_error.message);
            status = LUA_ERRSYNTAX;
        }
    } else {
        status = push_file_error(L, "open", path, errno);
    }
    lua_remove(L, name_index);
    return status;
}

/* load_file(path, mode): returns the chunk, or nil and a message. */
static int load_file(lua_State *L)
{
    if (myco__load_file(L, luaL_checkstring(L, 1), luaL_optstring(L, 2, NULL)) == LUA_OK) return 1;
    luaL_pushfail(L);
    lua_insert(L, -2);
    return 2;
}

static int close_file(lua_State *L)
{
    luaL_Stream *stream = luaL_checkudata(L, 1, LUA_FILEHANDLE);
    return luaL_fileresult(L, fclose(stream->f) == 0, NULL);
}

static bool is_valid_mode(const char *mode)
{
    if (*mode == '\0' || !strchr("rwa", *mode++)) return false;
    if (*mode == '+') mode++;
    return mode[strspn(mode, "b")] == '\0';
}

static int io_open(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1), *mode = luaL_optstring(L, 2, "r");
    luaL_argcheck(L, is_valid_mode(mode), 2, "invalid mode");
    luaL_Stream *stream = lua_newuserdatauv(L, sizeof *stream, 0);
    stream->closef = NULL; /* This marks the file as closed. */
    luaL_setmetatable(L, LUA_FILEHANDLE);
    stream->f = myco_os_fopen(path, mode);
    if (!stream->f) return luaL_fileresult(L, 0, path);
    stream->closef = close_file;
    return 1;
}

static int push_status(lua_State *L, int rc, const char *path)
{
    errno = -rc;
    return luaL_fileresult(L, rc == 0, path);
}

static int os_remove(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1);
    return push_status(L, myco_os_remove(path), path);
}

static int os_rename(lua_State *L)
{
    return push_status(L, myco_os_rename(luaL_checkstring(L, 1), luaL_checkstring(L, 2), 0), NULL);
}

static int os_getenv(lua_State *L)
{
    lua_pushstring(L, myco_os_getenv(luaL_checkstring(L, 1)));
    return 1;
}

void myco__replace_file_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {{"open", io_open}, {"load_file", load_file},
        {"remove", os_remove}, {"rename", os_rename}, {"getenv", os_getenv}, {NULL, NULL}};
    int top = lua_gettop(L);
    myco__load_library_lua_file(L, "mycorrizal/io/standard_library.lua");
    lua_call(L, 0, 1);
    luaL_newlib(L, functions);
    lua_call(L, 1, 0);
    lua_settop(L, top);
}
