/* The module mycorrizal.policies: checks, describes and evaluates policy source without a node. */

#include "bridge/bind/bind.h"
#include "consensus/state/state.h"
#include "sandbox/msgpack.h"
#include "sandbox/policy_source.h"

static int check_policy_kind(lua_State *L, int index)
{
    const char *name = myco__check_text(L, index);
    int kind = myco_policy_kind_from_name(myco_str(name));
    if (kind < 0) luaL_argerror(L, index, "unknown policy kind");
    return kind;
}

/* check(kind, name, source): returns true, or nil and the reason why the policy is invalid. */
static int policies_check(lua_State *L)
{
    struct myco_err err = {0};
    int kind = check_policy_kind(L, 1);
    int rc = myco__policy_check(kind, myco__check_text(L, 2), myco__check_slice(L, 3), &err);
    return myco__push_status(L, rc, &err);
}

/* describe(name, source): returns {kind, name, doc, options, source}. */
static int policies_describe(lua_State *L)
{
    struct myco_err err = {0};
    const char *name = myco__check_text(L, 1);
    struct myco_slice source = myco__check_slice(L, 2);
    struct myco_buf *out = myco__new_buf(L);
    if (myco__policy_describe(name, source, out, &err)) return myco__push_err(L, &err);
    return myco__push_document(L, myco_buf_as_slice(out));
}

/* Evaluates the policy in the Lua arguments, and returns a buffer on the stack with its result. On
 * failure, pushes nil, message and code, and returns NULL. */
static struct myco_buf *evaluate_policy_from_args(lua_State *L, struct myco__policy_cost *cost)
{
    struct myco_err err = {0};
    const char *error;
    int kind = check_policy_kind(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco_slice source = myco__check_slice(L, 3);
    luaL_checktype(L, 4, LUA_TTABLE);
    struct myco_buf *input = myco__new_buf(L), *result = myco__new_buf(L);
    if (!myco__msgpack_pack(L, 4, input, &error))
        luaL_error(L, "cannot encode the policy's input: %s", error);
    if (!myco__policy_evaluate(kind, name, source, myco_buf_as_slice(input), result, cost, &err))
        return result;
    myco__push_err(L, &err);
    return NULL;
}

/* ask(kind, name, source, input): returns the policy's result, as the cluster would receive it. */
static int policies_evaluate(lua_State *L)
{
    struct myco_buf *result = evaluate_policy_from_args(L, NULL);
    return result ? myco__push_document(L, myco_buf_as_slice(result)) : 3;
}

/* cost(kind, name, source, input): returns the {instructions, bytes} that one evaluation uses. */
static int policies_measure_cost(lua_State *L)
{
    struct myco__policy_cost cost;
    if (!evaluate_policy_from_args(L, &cost)) return 3;
    lua_createtable(L, 0, 2);
    myco__set_integer_field(L, "instructions", cost.instruction_count);
    myco__set_integer_field(L, "bytes", cost.peak_bytes);
    return 1;
}

/* shards_of(result, shards, keys): returns each key's shard, given a sharding policy's result. */
static int policies_compute_key_shards(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_septum_record septum = {0};
    const char *error;
    lua_Integer shard_count = myco__check_integer(L, 2, "the number of shards", 1, MYCO_SHARDS_MAX);
    luaL_checktype(L, 3, LUA_TTABLE);
    int key_count = (int)lua_rawlen(L, 3);
    struct myco_buf *result = myco__new_buf(L), *table = myco__new_buf(L);
    septum.options.shard_count = (uint32_t)shard_count;
    if (!myco__msgpack_pack(L, 1, result, &error))
        return myco__push_failure(L, MYCO_EPOLICY, error);
    if (myco_sharding_compile(myco_buf_as_slice(result), septum.options.shard_count, table, &err))
        return myco__push_err(L, &err);
    for (int i = 1; i <= key_count; i++) {
        luaL_argcheck(
            L, lua_rawgeti(L, 3, i) == LUA_TSTRING, 3, "the argument must be a list of strings");
        lua_pop(L, 1);
    }
    lua_createtable(L, key_count, 0); /* Allocate first, so that no Lua error leaks `sharding`. */
    if (!myco_sharding_decode(
            myco_buf_as_slice(table), septum.options.shard_count, &septum.sharding))
        return myco__push_failure(L, MYCO_EPOLICY, "the sharding policy returned an invalid table");
    for (int i = 1; i <= key_count; i++) {
        lua_rawgeti(L, 3, i);
        lua_pushinteger(L, myco_shard_for_key(&septum, myco__check_slice(L, lua_gettop(L))));
        lua_rawseti(L, -3, i);
        lua_pop(L, 1);
    }
    myco_sharding_free(septum.sharding);
    return 1;
}

/* kinds(): returns a list of { kind =, asks = function name, default = policy name or nil }. */
static int policies_kinds(lua_State *L)
{
    lua_newtable(L);
    for (int kind = 0; kind < MYCO_POLICY_KIND_COUNT; kind++) {
        lua_createtable(L, 0, 2);
        myco__set_string_field(L, "kind", myco_policy_kind_name(kind));
        myco__set_string_field(L, "asks", myco_policy_function_name(kind));
        myco__set_string_field(L, "default", myco__default_policy_name(kind));
        lua_rawseti(L, -2, kind + 1);
    }
    return 1;
}

int myco__open_policies(lua_State *L)
{
    static const luaL_Reg functions[] = {{"check", policies_check}, {"describe", policies_describe},
        {"ask", policies_evaluate}, {"cost", policies_measure_cost}, {"kinds", policies_kinds},
        {"shards_of", policies_compute_key_shards}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
