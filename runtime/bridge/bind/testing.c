/* Lua bindings of test clusters (mycorrizal_testing.h). Nodes are numbered from 1. */
#include "bridge/bind/bind.h"
#include "mycorrizal_testing.h"

#define TEST_TYPE "mycorrizal.test"

struct myco_test *myco__check_test(lua_State *L, int index)
{
    struct myco_test **test = luaL_checkudata(L, index, TEST_TYPE);
    if (!*test) luaL_error(L, "the test cluster is closed");
    return *test;
}

static unsigned check_index(lua_State *L, int index)
{
    return (unsigned)myco__check_integer(L, index, "the index of a node", 1, UINT32_MAX) - 1;
}

/* test_close(test) */
static int test_close(lua_State *L)
{
    struct myco_test **test = luaL_checkudata(L, 1, TEST_TYPE);
    myco_test_close(*test);
    *test = NULL;
    return 0;
}

/* test_open(nodes, has_store, timeout_ms): returns a test cluster. open{test =, test_index =}
 * starts its nodes. */
static int test_open(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_test_options options = MYCO_TEST_OPTIONS_INIT;
    options.nodes = myco__check_u32(L, 1, "nodes");
    options.store = (unsigned)lua_toboolean(L, 2);
    options.timeout_ms = myco__optional_ms(L, 3, "timeout");
    struct myco_test **test = myco__new_userdata(L, sizeof *test, TEST_TYPE, test_close);
    return myco_test_open(test, &options, &err) ? myco__push_err(L, &err) : 1;
}

/* test_time_ms(test) */
static int test_time_ms(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)myco_test_time_ms(myco__check_test(L, 1)));
    return 1;
}

/* test_step(test, until_ms): returns the number that myco_test_step() returns. */
static int test_step(lua_State *L)
{
    struct myco_err err = {0};
    int rc = myco_test_step(myco__check_test(L, 1), myco__check_u64(L, 2, "the time"), &err);
    if (rc < 0) return myco__push_err(L, &err);
    lua_pushinteger(L, rc);
    return 1;
}

/* test_crash(test, index) */
static int test_crash(lua_State *L)
{
    struct myco_err err = {0};
    return myco__push_status(
        L, myco_test_crash(myco__check_test(L, 1), check_index(L, 2), &err), &err);
}

/* test_set_link(test, a, b, is_up) */
static int test_set_link(lua_State *L)
{
    struct myco_err err = {0};
    int rc = myco_test_set_link(
        myco__check_test(L, 1), check_index(L, 2), check_index(L, 3), lua_toboolean(L, 4), &err);
    return myco__push_status(L, rc, &err);
}

/* test_set_store(test, is_up) */
static int test_set_store(lua_State *L)
{
    struct myco_err err = {0};
    int rc = myco_test_set_store(myco__check_test(L, 1), lua_toboolean(L, 2), &err);
    return myco__push_status(L, rc, &err);
}

/* time_ms(node) */
static int node_time_ms(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)myco_time_ms(myco__check_node(L, 1)));
    return 1;
}

const luaL_Reg myco__testing_functions[] = {{"test_open", test_open}, {"test_close", test_close},
    {"test_time_ms", test_time_ms}, {"test_step", test_step}, {"test_crash", test_crash},
    {"test_set_link", test_set_link}, {"test_set_store", test_set_store}, {"time_ms", node_time_ms},
    {NULL, NULL}};
