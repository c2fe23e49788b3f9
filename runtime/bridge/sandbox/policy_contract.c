/* The contract of a policy file:
 *
 *     return {
 *       kind = "placement",
 *       doc = "One sentence.",
 *       options = { spread = { type = "string", default = "zone", doc = "…" } },  -- optional
 *       place = function(input, options) … end,  -- the name depends on the kind
 *       examples = { { given = input, expect = value or function(result, given) … end }, … },
 *     }
 *
 * If an example's `expect` is a function, the example fails if it raises an error or returns
 * false. */
#include "sandbox/policy_contract.h"

#include <lauxlib.h>

#include "consensus/state/state.h"
#include "sandbox/c_strings.h"
#include "sandbox/lint_result.h"
#include "sandbox/msgpack.h"
#include "sandbox/sandbox.h"
#include "sandbox/validate_result.h"

static bool is_known_field(const char *field, int kind)
{
    static const char *const fields[] = {"kind", "doc", "options", "examples"};
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        if (strcmp(field, fields[i]) == 0) return true;
    if (strcmp(field, "fail_closed") == 0 || strcmp(field, "measure_ms") == 0)
        return kind == MYCO_POLICY_PLACEMENT;
    return strcmp(field, myco_policy_function_name(kind)) == 0;
}

struct myco_placement_policy_settings myco__contract_placement_settings(lua_State *L, int policy)
{
    struct myco_placement_policy_settings settings = {0};
    int type = lua_getfield(L, policy, "fail_closed");
    if (type != LUA_TNIL && type != LUA_TBOOLEAN)
        luaL_error(L, "the field 'fail_closed' must be true or false");
    settings.fail_closed = lua_toboolean(L, -1);
    type = lua_getfield(L, policy, "measure_ms");
    lua_Integer measure_ms = type == LUA_TNUMBER ? lua_tointeger(L, -1) : 0;
    if (type != LUA_TNIL && (measure_ms < 1000 || measure_ms > 3600000))
        luaL_error(L, "the field 'measure_ms' must be an integer between 1000 and 3600000");
    settings.measure_ms = (uint32_t)measure_ms;
    lua_pop(L, 2);
    return settings;
}

static void check_no_unknown_field(lua_State *L, int policy, int kind)
{
    for (lua_pushnil(L); lua_next(L, policy); lua_pop(L, 1)) {
        if (lua_type(L, -2) != LUA_TSTRING)
            luaL_error(L, "the policy has a field whose name is not a string");
        const char *field = myco__to_text(L, -2);
        if (!is_known_field(field, kind))
            luaL_error(L,
                "the policy has an unknown field '%s' (known: kind, doc, options, %s, examples%s)",
                field, myco_policy_function_name(kind),
                kind == MYCO_POLICY_PLACEMENT ? ", fail_closed, measure_ms" : "");
    }
}

static void check_kind(lua_State *L, int policy, int kind)
{
    const char *expected_kind = myco_policy_kind_name(kind);
    if (lua_getfield(L, policy, "kind") != LUA_TSTRING)
        luaL_error(L, "the policy has no field 'kind'");
    if (strcmp(myco__to_text(L, -1), expected_kind) != 0)
        luaL_error(L, "the policy is of kind '%s', not '%s'", lua_tostring(L, -1), expected_kind);
    lua_pop(L, 1);
    if (!myco__is_policy_kind_supported(kind))
        luaL_error(L, "policies of kind '%s' are not supported yet", expected_kind);
}

/* Checks the field `doc`. `subject` names an option, or is NULL for the policy itself. */
static void check_doc(lua_State *L, int table, const char *subject)
{
    if (lua_getfield(L, table, "doc") != LUA_TSTRING || lua_rawlen(L, -1) == 0)
        luaL_error(L,
            subject ? "%s has no doc field: add a description"
                    : "the field 'doc' is missing: add a description of the policy",
            subject);
    lua_pop(L, 1);
}

/* Validates the policy option whose name and definition are on top of the stack. */
static void check_option_definition(lua_State *L)
{
    if (lua_type(L, -2) != LUA_TSTRING) luaL_error(L, "option names must be strings");
    const char *subject = lua_pushfstring(L, "option '%s'", myco__to_text(L, -2));
    int option_index = lua_gettop(L) - 1;
    if (!lua_istable(L, option_index))
        luaL_error(
            L, "the policy's %s must be a table with the fields type, default and doc", subject);
    check_doc(L, option_index, subject);
    if (lua_getfield(L, option_index, "type") != LUA_TSTRING)
        luaL_error(L,
            "the policy's %s has no type field: set it to string, number, integer or boolean",
            subject);
    const char *type = myco__to_text(L, -1);
    int value = lua_getfield(L, option_index, "default");
    bool has_declared_type = strcmp(type, "integer") == 0
                                 ? lua_isinteger(L, -1)
                                 : strcmp(type, lua_typename(L, value)) == 0;
    bool is_supported_type = value == LUA_TSTRING || value == LUA_TNUMBER || value == LUA_TBOOLEAN;
    if (!has_declared_type || !is_supported_type)
        luaL_error(L,
            "%s: the default is not of type '%s' (valid types: string, number, integer, boolean)",
            subject, type);
    lua_settop(L, option_index);
}

static void check_options(lua_State *L, int policy)
{
    int type = lua_getfield(L, policy, "options");
    if (type != LUA_TNIL && type != LUA_TTABLE)
        luaL_error(L, "the field 'options' must be a table");
    if (type == LUA_TTABLE)
        for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) check_option_definition(L);
    lua_pop(L, 1);
}

static void check_examples(lua_State *L, int policy)
{
    if (lua_getfield(L, policy, "examples") != LUA_TTABLE || lua_rawlen(L, -1) == 0)
        luaL_error(L, "the policy has no examples: add at least one, as in examples = { { given = "
                      "INPUT, expect = RESULT } }");
    size_t example_count = lua_rawlen(L, -1);
    for (size_t i = 1; i <= example_count; i++) {
        if (lua_geti(L, -1, (lua_Integer)i) != LUA_TTABLE)
            luaL_error(L,
                "example %d is not a table: write each example as { given = …, expect = … }",
                (int)i);
        if (lua_getfield(L, -1, "given") != LUA_TTABLE)
            luaL_error(L, "example %d has no 'given' field with the policy's input", (int)i);
        if (lua_getfield(L, -2, "expect") == LUA_TNIL)
            luaL_error(L, "example %d has no 'expect' field with the expected result", (int)i);
        lua_pop(L, 3);
    }
    lua_pop(L, 1);
}

/* Checks the policy's function. Entry processors have a table of named functions instead. */
static void check_policy_function(lua_State *L, int policy, int kind)
{
    const char *name = myco_policy_function_name(kind);
    int type = lua_getfield(L, policy, name);
    if (kind != MYCO_POLICY_PROCESSOR) {
        if (type != LUA_TFUNCTION) luaL_error(L, "the policy has no function '%s'", name);
    } else {
        if (type != LUA_TTABLE)
            luaL_error(L, "the policy has no table of functions named '%s'", name);
        for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1))
            if (lua_type(L, -2) != LUA_TSTRING || !lua_isfunction(L, -1))
                luaL_error(L, "the table '%s' must contain only functions with string keys", name);
    }
    lua_pop(L, 1);
}

void myco__contract_check(lua_State *L, int kind)
{
    int policy_index = lua_gettop(L);
    luaL_checkstack(L, 20, "contract");
    if (!lua_istable(L, policy_index))
        luaL_error(L, "the file returns a %s, not a policy table", luaL_typename(L, policy_index));
    check_no_unknown_field(L, policy_index, kind);
    check_kind(L, policy_index, kind);
    check_doc(L, policy_index, NULL);
    check_options(L, policy_index);
    check_policy_function(L, policy_index, kind);
    myco__contract_placement_settings(L, policy_index);
    check_examples(L, policy_index);
}

static void push_default_options(lua_State *L, int policy)
{
    lua_newtable(L);
    if (lua_getfield(L, policy, "options") == LUA_TTABLE) {
        for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
            lua_pushvalue(L, -2);
            lua_getfield(L, -2, "default");
            lua_rawset(L, -6);
        }
    }
    lua_pop(L, 1);
}

static bool results_equal(struct myco_buf *scratch, size_t first, size_t second)
{
    size_t first_size = second - first;
    return scratch->size - second == first_size &&
           memcmp(scratch->data + first, scratch->data + second, first_size) == 0;
}

/* Replaces the value on top of the stack with a copy that shares none of its tables. */
static void copy_value(lua_State *L, int depth)
{
    int source = lua_gettop(L);
    if (!lua_istable(L, source)) return;
    if (depth > MYCO_MSGPACK_DEPTH_MAX) luaL_error(L, "the value is nested too deeply");
    luaL_checkstack(L, 5, NULL);
    size_t count = myco__count_keys(L, source), length = lua_rawlen(L, source);
    if (length > count) length = count;
    lua_createtable(L, (int)length, (int)(count - length));
    if (!count && myco__is_marked_as_map(L, source)) luaL_setmetatable(L, MYCO_LUA_MAP_METATABLE);
    for (lua_pushnil(L); lua_next(L, source);) {
        copy_value(L, depth + 1);
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
        lua_rawset(L, source + 1);
    }
    lua_replace(L, source);
}

/* Returns whether a copy from copy_value() has the same encoding as another value. */
static bool encodes_equally(lua_State *L, int copy, int other)
{
    int type = lua_type(L, copy);
    if (type != lua_type(L, other)) return false;
    if (type == LUA_TNUMBER && !lua_isinteger(L, copy)) {
        lua_Number a = lua_tonumber(L, copy), b = lua_tonumber(L, other);
        /* NOLINTNEXTLINE(bugprone-suspicious-memory-comparison): the encoding has all bits */
        return !lua_isinteger(L, other) && memcmp(&a, &b, sizeof a) == 0;
    }
    if (type == LUA_TNUMBER && !lua_isinteger(L, other)) return false;
    if (type != LUA_TTABLE) return lua_rawequal(L, copy, other);
    luaL_checkstack(L, 5, NULL);
    int key = lua_gettop(L) + 1;
    size_t count = 0;
    bool is_equal = true;
    for (lua_pushnil(L); is_equal && lua_next(L, copy); lua_pop(L, 2), count++) {
        lua_pushvalue(L, key);
        lua_rawget(L, other);
        is_equal = encodes_equally(L, key + 1, key + 2);
    }
    lua_settop(L, key - 1);
    return is_equal && count == myco__count_keys(L, other) &&
           (count || myco__is_marked_as_map(L, copy) == myco__is_marked_as_map(L, other));
}

/* Calls an entry processor, and pushes {value =, result =}. If input.compare is set and the
 * processor returns its input, the table has `unchanged` instead of `value`, because encoding it
 * again might not reproduce the stored bytes. */
static void call_processor(lua_State *L, int policy, int input)
{
    lua_getfield(L, input, "compare");
    bool should_compare = lua_toboolean(L, -1);
    lua_pushnil(L);
    lua_setfield(L, input, "compare");
    lua_getfield(L, input, "value");
    if (should_compare) copy_value(L, 0);
    int old_value = lua_gettop(L);
    myco__sandbox_reset_budget(L); /* The copy does not count against the processor's time. */
    lua_getfield(L, policy, myco_policy_function_name(MYCO_POLICY_PROCESSOR));
    lua_getfield(L, input, "name");
    const char *name = myco__to_text(L, -1);
    if (!name || lua_getfield(L, -2, name) != LUA_TFUNCTION)
        luaL_error(L, "unknown processor '%s'", name ? name : "?");
    lua_getfield(L, input, "value");
    lua_getfield(L, input, "args");
    lua_pushvalue(L, input);
    lua_call(L, 3, 2);
    bool is_unchanged = should_compare && encodes_equally(L, old_value, lua_gettop(L) - 1);
    if (is_unchanged) {
        lua_pushboolean(L, true);
        lua_replace(L, -3);
    }
    lua_createtable(L, 0, 2);
    lua_insert(L, -3);
    lua_setfield(L, -3, "result");
    lua_setfield(L, -2, is_unchanged ? "unchanged" : "value");
    lua_replace(L, input + 1);
    lua_settop(L, input + 1);
}

static double read_count_field(lua_State *L, int input, const char *field, double maximum)
{
    lua_getfield(L, input, field);
    double field_value = lua_tonumber(L, -1);
    lua_pop(L, 1);
    return field_value >= 1 && field_value <= maximum ? field_value : 1;
}

/* Raises the sandbox's limits in proportion to the input's lists and the replicas to be placed. */
static void scale_limits_for_input(lua_State *L, int kind, int input)
{
    static const char *const lists[] = {
        "members", "candidates", "daemons", "septa", "streams", "rights"};
    double list_items = 0;
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        if (lua_getfield(L, input, lists[i]) == LUA_TTABLE) list_items += (double)lua_rawlen(L, -1);
        lua_pop(L, 1);
    }
    if (kind != MYCO_POLICY_PLACEMENT) {
        myco__sandbox_scale_limits(L, list_items, list_items);
        return;
    }
    double shard_count = read_count_field(L, input, "hyphae", MYCO_SHARDS_MAX);
    double item_count =
        list_items + shard_count * read_count_field(L, input, "copies", MYCO_REPLICAS_MAX);
    myco__sandbox_scale_limits(L, item_count, item_count + shard_count * list_items);
}

void myco__contract_evaluate(lua_State *L, int kind, int policy)
{
    int input_index = lua_gettop(L);
    luaL_checkstack(L, 20, "ask");
    myco__sandbox_reset_budget(L);
    scale_limits_for_input(L, kind, input_index);
    if (kind == MYCO_POLICY_PROCESSOR) {
        call_processor(L, policy, input_index);
    } else {
        lua_getfield(L, policy, myco_policy_function_name(kind));
        lua_pushvalue(L, input_index);
        push_default_options(L, policy);
        lua_call(L, 2, 1);
    }
    myco__policy_result_validate(L, kind, input_index, input_index + 1);
    lua_replace(L, input_index);
}

static void pack_and_pop(lua_State *L, struct myco_buf *out, const char *subject)
{
    const char *error;
    if (!myco__msgpack_pack_limited(L, -1, out, MYCO_SANDBOX_RESULT_VALUES_MAX, &error))
        luaL_error(L, "%s: %s", subject, error);
    lua_pop(L, 1);
}

static void push_decoded(lua_State *L, struct myco_slice bytes)
{
    const char *error;
    if (myco__msgpack_push(L, bytes, &error) == 0)
        luaL_error(L, "cannot decode the stored value of a policy example: %s", error);
}

/* Checks a result against `expect` on top of the stack: a value, or function(result, input). */
static bool expectation_holds(lua_State *L, struct myco_buf *scratch, size_t first, size_t second)
{
    if (lua_type(L, -1) != LUA_TFUNCTION) {
        size_t expected = scratch->size;
        pack_and_pop(L, scratch, "an example's 'expect'");
        return scratch->size - expected == second - first &&
               memcmp(scratch->data + first, scratch->data + expected, second - first) == 0;
    }
    push_decoded(L, myco_bytes(scratch->data + first, second - first));
    push_decoded(L, myco_bytes(scratch->data, first));
    myco__sandbox_reset_budget(L);
    lua_call(L, 2, 1);
    bool is_met = lua_isnil(L, -1) || lua_toboolean(L, -1);
    lua_pop(L, 1);
    return is_met;
}

/* Runs one example. `scratch` receives the input, both results and the expected one, in order. */
static void run_example(lua_State *L, int kind, int policy, int number, struct myco_buf *scratch)
{
    int example_index = lua_gettop(L);
    size_t result_offsets[2];
    myco_buf_clear(scratch);
    lua_getfield(L, example_index, "given");
    pack_and_pop(L, scratch, "an example's 'given'");
    size_t input_size = scratch->size;
    for (int i = 0; i < 2; i++) {
        result_offsets[i] = scratch->size;
        push_decoded(L, myco_bytes(scratch->data, input_size));
        myco__contract_evaluate(L, kind, policy);
        pack_and_pop(L, scratch, "the result");
    }
    if (!results_equal(scratch, result_offsets[0], result_offsets[1]))
        luaL_error(L,
            "example %d: the policy is not deterministic: two evaluations gave different results",
            number);
    push_decoded(
        L, myco_bytes(scratch->data + result_offsets[0], result_offsets[1] - result_offsets[0]));
    myco__lint_policy_result(L, kind);
    lua_getfield(L, example_index, "expect");
    if (!expectation_holds(L, scratch, result_offsets[0], result_offsets[1]))
        luaL_error(
            L, "example %d: the policy's result does not match the example's 'expect'", number);
    lua_settop(L, example_index);
}

void myco__contract_run_examples(lua_State *L, int kind, struct myco_buf *scratch)
{
    int policy_index = lua_gettop(L);
    lua_getfield(L, policy_index, "examples");
    size_t example_count = lua_rawlen(L, -1);
    for (size_t i = 1; i <= example_count; i++) {
        lua_geti(L, -1, (lua_Integer)i);
        run_example(L, kind, policy_index, (int)i, scratch);
        lua_pop(L, 1);
    }
    lua_settop(L, policy_index);
}
