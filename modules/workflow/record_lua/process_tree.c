/* Lets connector/subprocess.lua stop a program together with the programs that it has started. */
#include "platform/process_tree.h"

#include <limits.h>

#include "base/err.h"
#include "bridge/bind/bind.h"
#include "platform/uv_errno.h"
#include "record_lua/bindings.h"

#define TREE_METATABLE "mycorrizal.record.process_tree"

struct process_tree {
    myco_os_process_tree handle;
    bool is_open;
};

/* process_tree(pid, memory_max): see myco_os_process_tree_open(). */
static int open_tree(lua_State *L)
{
    lua_Integer pid = luaL_checkinteger(L, 1), memory_max = luaL_checkinteger(L, 2);
    luaL_argcheck(L, pid > 1 && pid <= INT_MAX, 1, "not the ID of a child process");
    struct process_tree *tree = record_new_userdata(L, sizeof *tree, TREE_METATABLE, 0);
    int rc = myco_os_process_tree_open((int)pid, (uint64_t)memory_max, &tree->handle);
    tree->is_open = rc == 0;
    if (tree->is_open) return 1;
    struct myco_err err = {0};
    myco_err_sys(&err, myco_os_errno_from_uv(rc), "cannot limit the program's memory");
    return myco__push_err(L, &err);
}

/* stop(is_forced) */
static int stop_tree(lua_State *L)
{
    struct process_tree *tree = luaL_checkudata(L, 1, TREE_METATABLE);
    if (tree->is_open) myco_os_process_tree_stop(tree->handle, lua_toboolean(L, 2));
    return 0;
}

static int close_tree(lua_State *L)
{
    struct process_tree *tree = luaL_checkudata(L, 1, TREE_METATABLE);
    if (tree->is_open) myco_os_process_tree_close(tree->handle);
    tree->is_open = false;
    return 0;
}

void myco__define_process_tree(lua_State *L)
{
    static const luaL_Reg methods[] = {{"stop", stop_tree}, {"close", close_tree}, {NULL, NULL}};
    myco__define_record_type(L, TREE_METATABLE, methods, close_tree);
    lua_pushcfunction(L, open_tree);
}
