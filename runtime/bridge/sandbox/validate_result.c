/* Validates policy results, with one function for each kind (see consensus/state/policy.h). */
#include "sandbox/validate_result.h"
#include "sandbox/sandbox.h"

#include <lauxlib.h>
#include <string.h>

#include "base/cron.h"
#include "consensus/state/state.h"
#include "sandbox/c_strings.h"
#include "sandbox/msgpack.h"
#include "stream/subjects.h"

static lua_Integer input_integer_field(
    lua_State *L, int input, const char *field, lua_Integer fallback)
{
    lua_getfield(L, input, field);
    int is_integer;
    lua_Integer value = lua_tointegerx(L, -1, &is_integer);
    if (!is_integer && (fallback < 0 || !lua_isnil(L, -1)))
        luaL_error(L, "the policy's input field '%s' is not an integer", field);
    lua_pop(L, 1);
    return is_integer ? value : fallback;
}

/* Pushes the set of IDs in the input's list `field`, and returns their number. */
static size_t push_id_set(lua_State *L, int input, const char *field)
{
    lua_newtable(L);
    if (lua_getfield(L, input, field) != LUA_TTABLE)
        luaL_error(L, "the policy's input has no list '%s'", field);
    size_t item_count = lua_rawlen(L, -1);
    for (size_t i = 1; i <= item_count; i++) {
        lua_geti(L, -1, (lua_Integer)i);
        if (!lua_istable(L, -1) || lua_getfield(L, -1, "id") != LUA_TSTRING)
            luaL_error(L, "an item of the input list '%s' has no id", field);
        lua_pushboolean(L, 1);
        lua_rawset(L, -5);
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
    return item_count;
}

/* Returns the size of the list on top of the stack. Raises an error unless its keys are 1 to n. */
static size_t check_list_and_get_length(lua_State *L, const char *description)
{
    if (!lua_istable(L, -1))
        luaL_error(
            L, "invalid policy result: %s is a %s, not a list", description, luaL_typename(L, -1));
    size_t item_count = lua_rawlen(L, -1), found = 0;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) found++;
    if (found != item_count)
        luaL_error(L, "invalid policy result: %s is not a list: it has gaps or non-integer keys",
            description);
    return item_count;
}

/* Checks that the list on top of the stack has distinct IDs from the set at index `known`, and adds
 * them to the set at index `seen`. */
static void check_ids(lua_State *L, size_t count, int known, int seen, const char *description)
{
    for (size_t i = 1; i <= count; i++) {
        if (lua_geti(L, -1, (lua_Integer)i) != LUA_TSTRING)
            luaL_error(L, "invalid policy result: %s contains a %s, not an id", description,
                luaL_typename(L, -1));
        lua_pushvalue(L, -1);
        if (lua_rawget(L, known) == LUA_TNIL)
            luaL_error(L,
                "in the policy's result, %s names '%s', which is not in the policy's input",
                description, lua_tostring(L, -2));
        lua_pop(L, 1);
        lua_pushvalue(L, -1);
        if (lua_rawget(L, seen) != LUA_TNIL)
            luaL_error(L, "%s names '%s' twice", description, lua_tostring(L, -2));
        lua_pop(L, 1);
        lua_pushboolean(L, 1);
        lua_rawset(L, seen);
    }
}

static void check_placement(lua_State *L, int input, int result)
{
    lua_Integer shard_count = input_integer_field(L, input, "hyphae", -1),
                replicas_max = input_integer_field(L, input, "copies", 1);
    push_id_set(L, input, "members");
    int known_ids = lua_gettop(L);
    lua_pushvalue(L, result);
    size_t result_count = check_list_and_get_length(L, "the result");
    if ((lua_Integer)result_count != shard_count)
        luaL_error(L, "the policy returned placements for %d hyphae (shards) instead of %d",
            (int)result_count, (int)shard_count);
    for (lua_Integer h = 1; h <= shard_count; h++) {
        const char *description = lua_pushfstring(L, "hypha %d", (int)h);
        lua_newtable(L);
        int seen = lua_gettop(L);
        lua_geti(L, result, h);
        size_t replica_count = check_list_and_get_length(L, description);
        if ((lua_Integer)replica_count > replicas_max)
            luaL_error(L,
                "invalid policy result: %s is assigned to %d nodes, but the maximum is %d",
                description, (int)replica_count, (int)replicas_max);
        check_ids(L, replica_count, known_ids, seen, description);
        lua_settop(L, known_ids + 1);
    }
}

static void check_election_policy_result(lua_State *L, int input, int result)
{
    size_t candidate_count = push_id_set(L, input, "candidates");
    if (lua_isnil(L, result) && candidate_count == 0) return;
    if (lua_type(L, result) != LUA_TSTRING)
        luaL_error(
            L, "the policy returned a %s, not the id of a candidate", luaL_typename(L, result));
    lua_pushvalue(L, result);
    if (lua_rawget(L, -2) == LUA_TNIL)
        luaL_error(
            L, "the policy returned '%s', which is not a candidate", lua_tostring(L, result));
}

static void check_voter_list(lua_State *L, int result, const char *field, int known, int seen,
    size_t minimum, lua_Integer maximum)
{
    lua_settop(L, seen);
    lua_getfield(L, result, field);
    size_t id_count = check_list_and_get_length(L, field);
    if (id_count < minimum) luaL_error(L, "%s is empty", field);
    if ((lua_Integer)id_count > maximum)
        luaL_error(L, "invalid policy result: %s has %d ids, but the maximum is %d", field,
            (int)id_count, (int)maximum);
    check_ids(L, id_count, known, seen, field);
}

static void check_field_range(
    lua_State *L, int result, const char *field, lua_Integer low, lua_Integer high)
{
    lua_getfield(L, result, field);
    int is_integer;
    lua_Integer value = lua_tointegerx(L, -1, &is_integer);
    if (!is_integer || lua_type(L, -1) != LUA_TNUMBER)
        luaL_error(
            L, "invalid policy result: %s is a %s, not an integer", field, luaL_typename(L, -1));
    if (!lua_isinteger(L, -1)) { /* Such as 2000 / 2. The result's readers expect an integer. */
        lua_pushinteger(L, value);
        lua_setfield(L, result, field);
    }
    if (value < low || value > high)
        luaL_error(L, "invalid policy result: %s is %I, but must be from %I to %I", field, value,
            low, high);
    lua_pop(L, 1);
}

/* Raises an error for an invalid field. Returns whether the field is set. */
MYCO_OPTIONAL_RESULT static bool check_optional_range(
    lua_State *L, int result, const char *field, lua_Integer low, lua_Integer high)
{
    lua_getfield(L, result, field);
    bool is_set = !lua_isnil(L, -1);
    lua_pop(L, 1);
    if (is_set) check_field_range(L, result, field, low, high);
    return is_set;
}

static void check_voters(lua_State *L, int input, int result)
{
    lua_Integer voters_max = input_integer_field(L, input, "voters_max", 5),
                standbys_max = input_integer_field(L, input, "standbys_max", 2);
    size_t member_count = push_id_set(L, input, "members");
    int known_ids = lua_gettop(L);
    lua_newtable(L); /* One set for both lists: no member may be a voter and a standby. */
    if (!lua_istable(L, result))
        luaL_error(L, "the policy returned a %s, not a table with the fields voters and standbys",
            luaL_typename(L, result));
    check_voter_list(L, result, "voters", known_ids, known_ids + 1, member_count > 0, voters_max);
    check_voter_list(L, result, "standbys", known_ids, known_ids + 1, 0, standbys_max);
    check_optional_range(L, result, "dead_voter_ms", 1000, 60 * 60 * 1000);
}

#define DAY_MS (24 * 60 * 60 * 1000LL)

/* Checks the backup triggers other than every_ms. Returns true if any is set. */
static bool check_backup_triggers(lua_State *L, int result)
{
    bool has_bytes = check_optional_range(L, result, "bytes", 1, 1LL << 40);
    bool has_writes = check_optional_range(L, result, "writes", 1, 1LL << 40);
    lua_getfield(L, result, "cron");
    bool has_cron = !lua_isnil(L, -1);
    struct myco_cron parsed_cron;
    struct myco_err err = {0};
    if (has_cron && lua_type(L, -1) != LUA_TSTRING)
        luaL_error(L, "in the policy's result, cron is a %s, not a string", luaL_typename(L, -1));
    if (has_cron && myco_cron_parse(&parsed_cron, myco__to_text(L, -1), &err))
        luaL_error(L, "%s", err.message);
    lua_pop(L, 1);
    return has_bytes || has_writes || has_cron;
}

#define RETENTION_SCHEDULE_STEPS_MAX 8

static void check_restore_point_thinning(lua_State *L, int result)
{
    lua_Integer after_ms = -1;
    if (lua_getfield(L, result, "thin") == LUA_TNIL) return;
    size_t step_count = check_list_and_get_length(L, "thin");
    if (step_count > RETENTION_SCHEDULE_STEPS_MAX)
        luaL_error(L, "the policy's retention schedule 'thin' has %d steps, but the maximum is %d",
            (int)step_count, RETENTION_SCHEDULE_STEPS_MAX);
    for (size_t i = 1; i <= step_count; i++) {
        if (lua_geti(L, -1, (lua_Integer)i) != LUA_TTABLE)
            luaL_error(L,
                "step %d of the policy's retention schedule 'thin' must be a table with after_ms "
                "and every_ms",
                (int)i);
        check_field_range(L, lua_gettop(L), "after_ms", 0, 3650 * DAY_MS);
        check_field_range(L, lua_gettop(L), "every_ms", 1000, 3650 * DAY_MS);
        lua_getfield(L, -1, "after_ms");
        if (lua_tointeger(L, -1) <= after_ms)
            luaL_error(L, "the steps of the policy's retention schedule 'thin' are not in "
                          "ascending order of after_ms");
        after_ms = lua_tointeger(L, -1);
        lua_pop(L, 2);
    }
}

static void check_persistence_policy_result(lua_State *L, int input, int result)
{
    (void)input;
    if (!lua_istable(L, result))
        luaL_error(L, "the policy's result is a %s, not a table", luaL_typename(L, result));
    bool has_other_trigger = check_backup_triggers(L, result);
    lua_getfield(L, result, "every_ms");
    bool needs_interval = !has_other_trigger || !lua_isnil(L, -1);
    lua_pop(L, 1);
    if (needs_interval) check_field_range(L, result, "every_ms", 100, DAY_MS);
    check_field_range(L, result, "snapshot_segments", 1, 1000000);
    check_field_range(L, result, "retain_ms", 0, 3650 * DAY_MS);
    check_restore_point_thinning(L, result);
}

/* Checks that the result's list `field` has one entry per member, and that each is a member's
 * index. If `minimum` is 0, an entry may also be 0, for "no member". */
static void check_member_indexes(
    lua_State *L, int result, const char *field, lua_Integer members, lua_Integer minimum)
{
    lua_getfield(L, result, field);
    if ((lua_Integer)check_list_and_get_length(L, field) != members)
        luaL_error(L,
            "invalid policy result: %s has %d items for %d members: it needs one item per member",
            field, (int)lua_rawlen(L, -1), (int)members);
    for (lua_Integer i = 1; i <= members; i++) {
        int is_integer;
        lua_geti(L, -1, i);
        lua_Integer number = lua_tointegerx(L, -1, &is_integer);
        if (!is_integer || number < minimum || number > members)
            luaL_error(L,
                "invalid policy result: %s: item %d is not a valid index into the list of members",
                field, (int)i);
        lua_pop(L, 1);
    }
}

/* Checks that no hub is assigned to another hub, and that each standby hub differs from the hub. */
static void check_hub_assignments(lua_State *L, int result, lua_Integer members)
{
    lua_getfield(L, result, "hubs");
    lua_getfield(L, result, "standbys");
    for (lua_Integer i = 1; i <= members; i++) {
        lua_geti(L, -2, i);
        lua_Integer hub = lua_tointeger(L, -1);
        lua_geti(L, -3, hub);
        lua_geti(L, -3, i);
        if (lua_tointeger(L, -2) != hub)
            luaL_error(L,
                "invalid topology: member %d cannot be the hub (relay node) of member %d, because "
                "the hub itself connects through another hub",
                (int)hub, (int)i);
        if (lua_tointeger(L, -1) == hub)
            luaL_error(L,
                "invalid topology: member %d is both the hub and the standby hub of member %d; "
                "choose a different standby",
                (int)hub, (int)i);
        lua_pop(L, 3);
    }
}

static void check_topology(lua_State *L, int input, int result)
{
    lua_Integer member_count = (lua_Integer)push_id_set(L, input, "members");
    if (!lua_istable(L, result))
        luaL_error(L,
            "the policy returned a %s, not a table with the fields hubs and standbys, or {mesh = "
            "true}",
            luaL_typename(L, result));
    lua_getfield(L, result, "mesh");
    if (lua_toboolean(L, -1)) return;
    check_member_indexes(L, result, "hubs", member_count, 1);
    check_member_indexes(L, result, "standbys", member_count, 0);
    check_hub_assignments(L, result, member_count);
}

static void check_balance_policy_result(lua_State *L, int input, int result)
{
    if (!lua_istable(L, result))
        luaL_error(L, "the policy's result is a %s, not a table", luaL_typename(L, result));
    check_field_range(L, result, "at_once", 1, 1000);
    check_field_range(L, result, "bytes_per_s", 64 * 1024, 1LL << 40);
    check_optional_range(L, result, "share", 1, 100);
    if (lua_getfield(L, result, "order") == LUA_TNIL) return;
    size_t order_length = check_list_and_get_length(L, "order");
    lua_getfield(L, input, "septa");
    if (order_length > lua_rawlen(L, -1))
        luaL_error(L, "the list 'order' in the policy's result has more septa (buckets) than the "
                      "cluster has");
    for (size_t i = 1; i <= order_length; i++)
        if (lua_geti(L, -2, (lua_Integer)i) != LUA_TSTRING)
            luaL_error(L,
                "the list 'order' in the policy's result contains a %s, not the name of a septum",
                luaL_typename(L, -1));
        else
            lua_pop(L, 1);
}

static void check_eviction_policy_result(lua_State *L, int input, int result)
{
    static const char *const algorithms[] = {"lfu", "lru", "none"};
    (void)input;
    if (!lua_istable(L, result))
        luaL_error(L, "the policy's result is a %s, not a table", luaL_typename(L, result));
    bool is_known = false;
    lua_getfield(L, result, "algorithm");
    for (int i = 0; i < 3 && lua_type(L, -1) == LUA_TSTRING; i++)
        is_known = is_known || strcmp(myco__to_text(L, -1), algorithms[i]) == 0;
    if (!is_known) luaL_error(L, "the eviction algorithm must be lfu, lru or none");
    lua_pop(L, 1);
    check_optional_range(L, result, "samples", 1, 64);
    check_optional_range(L, result, "decay_s", 0, 24 * 60 * 60);
}

/* Accepts any result of an entry processor. The encoder later rejects what it cannot encode. */
static void accept_any_processor_result(lua_State *L, int input, int result)
{
    (void)L, (void)input, (void)result;
}

static void check_slow_subscriber_policy_result(lua_State *L, int input, int result)
{
    static const char *const valid_actions[] = {
        "block", "drop_oldest", "drop_newest", "disconnect", NULL};
    (void)input;
    if (lua_type(L, result) != LUA_TSTRING)
        luaL_error(L, "the policy's result is a %s, not a string", luaL_typename(L, result));
    for (int i = 0; valid_actions[i]; i++)
        if (strcmp(valid_actions[i], myco__to_text(L, result)) == 0) return;
    luaL_error(L,
        "the policy's result '%s' is not one of block, drop_oldest, drop_newest, disconnect",
        lua_tostring(L, result));
}

/* Returns a string field of the table on top of the stack, or "" if it is optional and absent. */
static const char *text_field(lua_State *L, const char *field, bool is_optional)
{
    int type = lua_getfield(L, -1, field);
    if (type != LUA_TSTRING && !(is_optional && type == LUA_TNIL))
        luaL_error(
            L, "invalid policy result: %s is a %s, not a string", field, luaL_typename(L, -1));
    const char *text = type == LUA_TNIL ? "" : myco__to_text(L, -1);
    lua_pop(L, 1); /* The table keeps the string alive. */
    return text;
}

/* Checks one stream definition, as myco_stream() and myco_stream_set_subjects_async() would. */
static void check_stream_definition(lua_State *L, int number)
{
    struct myco_septum_options options;
    struct myco_slice pattern;
    struct myco_err err = {0};
    if (!lua_istable(L, -1))
        luaL_error(L, "invalid policy result: stream %d is a %s, not a table", number,
            luaL_typename(L, -1));
    const char *name = text_field(L, "name", false), *subjects = text_field(L, "subjects", true);
    const char *options_text = text_field(L, "options", true);
    if (!myco__state_name_is_valid(name))
        luaL_error(L, "stream %d: the name must be 1 to 63 printable characters", number);
    if (myco_septum_options_parse_unchecked(&options, MYCO_STREAM_DEFAULTS, options_text, &err) ||
        myco_septum_options_check(&options, &err))
        luaL_error(L, "stream '%s': %s", name, err.message);
    if (strlen(subjects) > MYCO_SUBJECTS_MAX)
        luaL_error(L, "stream '%s': the list of subjects is longer than %d bytes", name,
            MYCO_SUBJECTS_MAX);
    for (const char *cursor = subjects; myco_subjects_next(&cursor, &pattern);)
        if (myco_subject_check(pattern, true, &err))
            luaL_error(L, "stream '%s': %s", name, err.message);
}

static void check_topics(lua_State *L, int input, int result)
{
    (void)input;
    if (!lua_istable(L, result))
        luaL_error(L, "the policy's result is a %s, not a table of the form {streams = {…}}",
            luaL_typename(L, result));
    lua_getfield(L, result, "streams");
    size_t stream_count = check_list_and_get_length(L, "streams");
    if (stream_count > MYCO_TOPICS_MAX)
        luaL_error(L, "the policy's result has more than %d streams", MYCO_TOPICS_MAX);
    for (size_t i = 1; i <= stream_count; i++) {
        lua_geti(L, -1, (lua_Integer)i);
        check_stream_definition(L, (int)i);
        lua_pop(L, 1);
    }
}

/* Checks that the result maps member IDs to weights. */
static void check_queue_policy_result(lua_State *L, int input, int result)
{
    push_id_set(L, input, "members");
    if (!lua_istable(L, result))
        luaL_error(L, "the policy's result is a %s, not a table that maps member IDs to weights",
            luaL_typename(L, result));
    for (lua_pushnil(L); lua_next(L, result); lua_pop(L, 1)) {
        int is_integer;
        lua_Integer weight = lua_tointegerx(L, -1, &is_integer);
        if (lua_type(L, -2) != LUA_TSTRING)
            luaL_error(L, "in the table that the policy returns, the keys must be member ids");
        if (!is_integer || weight < 0 || weight > 1000)
            luaL_error(
                L, "the weight of '%s' must be an integer from 0 to 1000", lua_tostring(L, -2));
        lua_pushvalue(L, -2);
        if (lua_rawget(L, -4) == LUA_TNIL)
            luaL_error(
                L, "the policy's result names '%s', which is not a member", lua_tostring(L, -3));
        lua_pop(L, 1);
    }
}

#define PERMISSIONS_MAX 1024

/* Checks that an authorization policy returned a list of SYSTEM:METHOD:NAME permissions. */
static void check_authorization_result(lua_State *L, int input, int result)
{
    (void)input;
    lua_pushvalue(L, result);
    size_t permission_count = check_list_and_get_length(L, "the result");
    if (permission_count > PERMISSIONS_MAX)
        luaL_error(L, "the policy's result has more than %d permissions", PERMISSIONS_MAX);
    for (size_t i = 1; i <= permission_count; i++) {
        lua_geti(L, -1, (lua_Integer)i);
        const char *permission = lua_type(L, -1) == LUA_TSTRING ? myco__to_text(L, -1) : "";
        const char *method = strchr(permission, ':'),
                   *name = method ? strchr(method + 1, ':') : NULL;
        if (!name || name[1] == '\0')
            luaL_error(
                L, "permission %d is not SYSTEM:METHOD:NAME, such as mycel:read:carts", (int)i);
        lua_pop(L, 1);
    }
}

/* Checks that the result is the ID of a daemon, or nil. */
static void check_assignment(lua_State *L, int input, int result)
{
    push_id_set(L, input, "daemons");
    if (lua_isnil(L, result)) return;
    if (lua_type(L, result) != LUA_TSTRING)
        luaL_error(
            L, "the policy's result is a %s, not the id of a daemon", luaL_typename(L, result));
    lua_pushvalue(L, result);
    if (lua_rawget(L, -2) == LUA_TNIL)
        luaL_error(L, "the policy's result names '%s', which is not in the policy's input",
            lua_tostring(L, result));
}

static void check_rollout(lua_State *L, int input, int result)
{
    (void)input;
    if (!lua_istable(L, result))
        luaL_error(L, "the policy's result is a %s, not a table such as {next = \"wait\"}",
            luaL_typename(L, result));
    lua_pushvalue(L, result);
    const char *next = text_field(L, "next", false);
    const char *reason = text_field(L, "reason", true);
    if (strcmp(next, "wait") != 0 && strcmp(next, "on") != 0 && strcmp(next, "back") != 0)
        luaL_error(L, "in the rollout policy's result, 'next' must be 'wait', 'on' (continue) or "
                      "'back' (roll back)");
    if (strcmp(next, "back") == 0 && !*reason)
        luaL_error(L,
            "in the rollout policy's result, next = \"back\" requires a reason for the rollback");
}

static void check_sharding_policy_result(lua_State *L, int input, int result)
{
    struct myco_buf packed_result = {0}, table = {0};
    struct myco_err err = {0};
    const char *error;
    lua_Integer shard_count = input_integer_field(L, input, "hyphae", -1);
    if (shard_count < 1 || shard_count > MYCO_SHARDS_MAX)
        luaL_error(L, "the policy's input field 'hyphae' (the shard count) must be from 1 to %d",
            MYCO_SHARDS_MAX);
    int rc = myco__msgpack_pack_limited(
                 L, result, &packed_result, MYCO_SANDBOX_RESULT_VALUES_MAX, &error)
                 ? myco_sharding_compile(
                       myco_buf_as_slice(&packed_result), (uint32_t)shard_count, &table, &err)
                 : myco_err(&err, MYCO_EPOLICY, "the policy's result cannot be encoded: %s", error);
    myco_buf_free(&packed_result);
    myco_buf_free(&table);
    if (rc) luaL_error(L, "%s", err.message);
}

typedef void (*validate_cb)(lua_State *L, int input, int result);

static const validate_cb validators[MYCO_POLICY_KIND_COUNT] = {
    [MYCO_POLICY_PLACEMENT] = check_placement,
    [MYCO_POLICY_ELECTION] = check_election_policy_result,
    [MYCO_POLICY_VOTERS] = check_voters,
    [MYCO_POLICY_PERSISTENCE] = check_persistence_policy_result,
    [MYCO_POLICY_TOPOLOGY] = check_topology,
    [MYCO_POLICY_BALANCE] = check_balance_policy_result,
    [MYCO_POLICY_SLOW_SUBSCRIBER] = check_slow_subscriber_policy_result,
    [MYCO_POLICY_EVICTION] = check_eviction_policy_result,
    [MYCO_POLICY_TOPICS] = check_topics,
    [MYCO_POLICY_QUEUE] = check_queue_policy_result,
    [MYCO_POLICY_AUTHZ] = check_authorization_result,
    [MYCO_POLICY_PROCESSOR] = accept_any_processor_result,
    [MYCO_POLICY_ASSIGNMENT] = check_assignment,
    [MYCO_POLICY_ROLLOUT] = check_rollout,
    [MYCO_POLICY_SHARDING] = check_sharding_policy_result,
};

bool myco__is_policy_kind_supported(int kind)
{
    return kind >= 0 && kind < MYCO_POLICY_KIND_COUNT && validators[kind];
}

void myco__policy_result_validate(lua_State *L, int kind, int input, int result)
{
    int saved_top = lua_gettop(L);
    luaL_checkstack(L, 20, "answer");
    validators[kind](L, lua_absindex(L, input), lua_absindex(L, result));
    lua_settop(L, saved_top);
}
