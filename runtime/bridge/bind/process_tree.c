/* Lets Lua stop a program together with the programs that it has started. */
#include "platform/process_tree.h"

#include <limits.h>

#include "base/err.h"
#include "bridge/bind/bind.h"
#include "platform/uv_errno.h"

#define TREE_METATABLE "mycorrizal.process_tree"

struct process_tree {
    myco_os_process_tree handle;
    bool is_open;
};

/* tree:stop(is_forced) */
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

/* process_tree(pid [, memory_max]): returns an object with the methods stop() and close(), or nil,
 * message and code. See myco_os_process_tree_open(). */
static int open_tree(lua_State *L)
{
    static const luaL_Reg methods[] = {{"stop", stop_tree}, {"close", close_tree}, {NULL, NULL}};
    struct myco_err err;
    int pid = (int)myco__check_integer(L, 1, "the ID of a child process", 2, INT_MAX);
    uint64_t memory_max = myco__opt_u64(L, 2, "memory", 0);
    struct process_tree *tree = myco__new_userdata(L, sizeof *tree, TREE_METATABLE, close_tree);
    lua_getmetatable(L, -1);
    luaL_newlib(L, methods);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 1);
    int rc = myco_os_process_tree_open(pid, memory_max, &tree->handle);
    tree->is_open = rc == 0;
    if (tree->is_open) return 1;
    myco_err_sys(&err, myco_os_errno_from_uv(rc), "cannot take control of the program's processes");
    return myco__push_err(L, &err);
}

const luaL_Reg myco__process_tree_functions[] = {{"process_tree", open_tree}, {NULL, NULL}};
