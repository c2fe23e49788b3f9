/* Replacements for os.execute() and io.popen(). platform/shell.h explains why. */
#include <errno.h>
#include <lauxlib.h>
#include <string.h>

#include "bridge/state.h"
#include "platform/shell.h"
#include "sandbox/lua_values.h"

struct command_pipe {
    luaL_Stream stream;
    struct myco_os_shell shell;
};

/* Pushes what luaL_execresult() does. */
static int push_result(lua_State *L, int error, const struct myco_os_shell *shell)
{
    errno = error;
    if (error) return luaL_fileresult(L, 0, NULL);
    if (shell->status == 0)
        lua_pushboolean(L, true);
    else
        luaL_pushfail(L);
    lua_pushstring(L, shell->is_signaled ? "signal" : "exit");
    lua_pushinteger(L, shell->status);
    return 3;
}

static int os_execute(lua_State *L)
{
    struct myco_os_shell shell;
    const char *command = luaL_optstring(L, 1, NULL);
    int error = myco_os_shell_start(&shell, command ? command : "exit 0", NULL);
    if (error == 0) error = myco_os_shell_wait(&shell);
    if (command) return push_result(L, error, &shell);
    lua_pushboolean(L, !error && !shell.status); /* Without a command: whether a shell exists. */
    return 1;
}

static int close_command(lua_State *L)
{
    struct command_pipe *command = luaL_checkudata(L, 1, LUA_FILEHANDLE);
    return push_result(L, myco_os_shell_wait(&command->shell), &command->shell);
}

static int io_popen(lua_State *L)
{
    const char *line = luaL_checkstring(L, 1), *mode = luaL_optstring(L, 2, "r");
    luaL_argcheck(L, strcmp(mode, "r") == 0 || strcmp(mode, "w") == 0, 2, "invalid mode");
    struct command_pipe *child_pipe = lua_newuserdatauv(L, sizeof *child_pipe, 0);
    child_pipe->stream.closef = NULL; /* This marks the file as closed. */
    luaL_setmetatable(L, LUA_FILEHANDLE);
    errno = myco_os_shell_start(&child_pipe->shell, line, mode);
    if (errno) return luaL_fileresult(L, 0, line);
    child_pipe->stream.f = child_pipe->shell.stream;
    child_pipe->stream.closef = close_command;
    return 1;
}

static void replace_library_function(
    lua_State *L, const char *library, const char *name, lua_CFunction function)
{
    lua_getglobal(L, library);
    myco__set_function_field(L, name, function);
    lua_pop(L, 1);
}

void myco__replace_os_execute(lua_State *L)
{
    replace_library_function(L, "os", "execute", os_execute);
}

void myco__replace_shell_functions(lua_State *L)
{
    myco__replace_os_execute(L);
    replace_library_function(L, "io", "popen", io_popen);
}
