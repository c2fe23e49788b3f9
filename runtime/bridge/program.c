/* Runs Lua programs outside a node, such as pulse, scripts and specs. Each has its own state and
 * event loop, and runs as a task. */
#include <lauxlib.h>
#include <stdio.h>

#include "bridge/bind/bind.h"
#include "bridge/bridge.h"
#include "platform/sigpipe.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_path.h"

struct lua_program {
    struct myco__lua_state state;
    const char *script;
    bool is_built_in; /* The script is one of the library's files. */
    int argc;
    char **argv;
    const struct myco_bridge_module *modules;
    bool is_done;
    int status;
};

static int on_program_done(lua_State *L)
{
    struct lua_program *program = lua_touserdata(L, lua_upvalueindex(1));
    program->status = (int)myco__opt_integer(L, 1, "the exit status", INT_MIN, INT_MAX, 0);
    program->is_done = true;
    uv_stop(program->state.loop);
    return 0;
}

static void set_arg_global(lua_State *L, const struct lua_program *program)
{
    lua_createtable(L, program->argc, 1);
    lua_pushstring(L, program->script);
    lua_rawseti(L, -2, 0);
    for (int i = 0; i < program->argc; i++) {
        lua_pushstring(L, program->argv[i]);
        lua_rawseti(L, -2, i + 1);
    }
    lua_setglobal(L, "arg");
}

static void preload_modules(lua_State *L, const struct myco_bridge_module *modules)
{
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_PRELOAD_TABLE);
    for (; modules && modules->name; modules++) {
        myco__set_function_field(L, modules->name, modules->open);
    }
    lua_pop(L, 1);
}

static int protected_start(lua_State *L)
{
    struct lua_program *program = lua_touserdata(L, 1);
    set_arg_global(L, program);
    preload_modules(L, program->modules);
    if (program->is_built_in)
        myco__load_library_lua_file(L, program->script);
    else
        lua_pushstring(L, program->script);
    lua_getglobal(L, "require");
    lua_pushliteral(L, "mycorrizal.util.run_script");
    lua_call(L, 1, 1);
    lua_insert(L, -2);
    lua_pushlightuserdata(L, program);
    lua_pushcclosure(L, on_program_done, 1);
    lua_call(L, 2, 0);
    return 0;
}

static void run_loop(struct lua_program *program)
{
    while (!program->is_done && uv_run(program->state.loop, UV_RUN_DEFAULT)) continue;
    if (program->is_done) return;
    fprintf(stderr,
        "mycorrizal: deadlock: %s is waiting for an event that cannot occur, because no timers or "
        "connections are open\n",
        program->script);
    program->status = 1;
}

static int run_program(struct lua_program *program)
{
    char lua_path[MYCO_LUA_PATH_MAX];
    struct myco_err err = {0};
    uv_loop_t loop;
    program->status = 1;
    myco_os_sigpipe_ignore();
    if (myco_lua_override_dir(NULL, lua_path, &err)) return myco_perror(&err);
    if (uv_loop_init(&loop))
        return myco_perror(&(struct myco_err){MYCO_ENOMEM, "cannot create an event loop"});
    if (myco__state_open(&program->state, &loop, lua_path, NULL, &err)) return myco_perror(&err);
    if (myco__state_enter(&program->state, protected_start, program, NULL) == 0) run_loop(program);
    myco__state_close_with_loop(&program->state);
    fflush(stdout);
    return program->status;
}

int myco_bridge_main(const char *script, int argc, char **argv)
{
    return run_program(&(struct lua_program){.script = script, .argc = argc, .argv = argv});
}

int myco_bridge_run_builtin(
    const char *name, int argc, char **argv, const struct myco_bridge_module *modules)
{
    return run_program(&(struct lua_program){
        .script = name, .is_built_in = true, .argc = argc, .argv = argv, .modules = modules});
}
