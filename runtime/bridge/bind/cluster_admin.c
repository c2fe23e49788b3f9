/* Lua bindings for cluster administration: policies, members, backups and tracing. */
#include "bridge/bind/bind.h"
#include "bridge/script_support.h"
#include "consensus/state/state.h"

/* Reads the policy version that must be active: 0 means the built-in policy, and nil means any. */
static uint64_t opt_expected_version(lua_State *L, int index)
{
    lua_Integer version = myco__opt_integer(L, index, "if_version", 0, INT64_MAX, -1);
    return version > 0 ? (uint64_t)version : version == 0 ? MYCO_POLICY_BUILT_IN : 0;
}

/* policy_apply(node, kind, name, source, author, reason, if_version, combine, timeout_ms, callback):
 * yields the new version. */
static int admin_policy_apply(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *kind = myco__check_text(L, 2), *name = myco__check_text(L, 3);
    struct myco_slice source = myco__check_slice(L, 4);
    struct myco_policy_options options = {.size = sizeof options,
        .author = myco__check_text(L, 5),
        .reason = myco__optional_message(L, 6, ""),
        .if_version = opt_expected_version(L, 7),
        .combine = lua_toboolean(L, 8) != 0};
    unsigned timeout_ms = myco__optional_ms(L, 9, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 10, myco__on_version_result, myco_policy_apply_with_async, node, kind,
        name, source, &options, timeout_ms);
}

/* policy_rollback(node, kind, author, reason, to, failed, if_version, timeout_ms, callback): yields
 * the active version. `to` is a version, 0 (the built-in policy) or -1 (the previous one). */
static int admin_policy_rollback(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *kind = myco__check_text(L, 2);
    struct myco_policy_options options = {.size = sizeof options,
        .author = myco__check_text(L, 3),
        .reason = myco__optional_message(L, 4, "")};
    lua_Integer target = myco__check_integer(L, 5, "to", -1, INT64_MAX);
    options.version = target > 0 ? (uint64_t)target : target == 0 ? MYCO_POLICY_BUILT_IN : 0;
    options.failed = myco__check_u64(L, 6, "failed");
    options.if_version = opt_expected_version(L, 7);
    unsigned timeout_ms = myco__optional_ms(L, 8, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 9, myco__on_version_result, myco_policy_rollback_with_async, node,
        kind, &options, timeout_ms);
}

/* sync(node, timeout_ms, callback): yields true once the node's cluster state is up to date. */
static int admin_await_cluster_state(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned timeout_ms = myco__optional_ms(L, 2, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_done_result, myco_sync_async, node, timeout_ms);
}

/* set_lease(node, lease_ms, timeout_ms, callback): yields the lease duration in effect, in ms. */
static int admin_set_lease(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned lease_ms = myco__optional_ms(L, 2, "lease"),
             timeout_ms = myco__optional_ms(L, 3, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, 4, myco__on_version_result, myco_set_lease_async, node, lease_ms, timeout_ms);
}

/* activate_features(node, force, timeout_ms, callback): the callback gets true. */
static int admin_activate_features(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned flags = lua_toboolean(L, 2) ? MYCO_ACTIVATE_FORCE : 0;
    unsigned timeout_ms = myco__optional_ms(L, 3, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, 4, myco__on_done_result, myco_activate_features_async, node, flags, timeout_ms);
}

/* remove(node, member, force, timeout_ms, callback): removes a member. The callback gets true. */
static int admin_remove_member(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *member = myco__check_text(L, 2);
    unsigned flags = lua_toboolean(L, 3) ? MYCO_REMOVE_FORCE : 0;
    unsigned timeout_ms = myco__optional_ms(L, 4, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, 5, myco__on_done_result, myco_remove_member_async, node, member, flags, timeout_ms);
}

static int push_member_id(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    char id[17];
    if (result->status) return myco__push_failed_result(L, result);
    snprintf(id, sizeof id, "%016llx", (unsigned long long)result->version);
    lua_pushstring(L, id);
    return 1;
}

static void on_member_id(const struct myco_result *result, void *data)
{
    myco__callback_finish(data, push_member_id, result);
}

/* drain(node, member, undo, timeout_ms, callback): yields the member's ID. */
static int admin_drain(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *member = myco__check_text(L, 2);
    unsigned flags = lua_toboolean(L, 3) ? MYCO_DRAIN_UNDO : 0;
    unsigned timeout_ms = myco__optional_ms(L, 4, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 5, on_member_id, myco_drain_async, node, member, flags, timeout_ms);
}

static int push_report(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status) return myco__push_failed_result(L, result);
    return myco__push_document(L, result->value);
}

static void on_loss_report(const struct myco_result *result, void *data)
{
    myco__callback_finish(data, push_report, result);
}

/* accept_loss(node, septum, shards or nil, flags, reason, timeout_ms, cb): yields a report. */
static int admin_accept_loss(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *septum = myco__check_text(L, 2), *reason = myco__optional_message(L, 5, "");
    uint32_t shard_indexes[MYCO_ACCEPT_LOSS_SHARDS_MAX];
    unsigned flags = myco__check_u32(L, 4, "flags"),
             timeout_ms = myco__optional_ms(L, 6, "timeout");
    bool is_all_shards = lua_isnoneornil(L, 3);
    lua_Integer count = is_all_shards ? 0 : luaL_len(L, 3);
    luaL_argcheck(L, count <= MYCO_ACCEPT_LOSS_SHARDS_MAX, 3,
        "too many hyphae (shards) in one call: split the list into several calls");
    for (lua_Integer i = 0; i < count; i++) {
        lua_geti(L, 3, i + 1);
        shard_indexes[i] =
            (uint32_t)myco__check_integer(L, -1, "a hypha (shard) number", 0, MYCO_SHARDS_MAX - 1);
        lua_pop(L, 1);
    }
    struct myco__callback *callback = myco__callback_new(L, 7);
    int rc = myco_accept_loss_async(node, septum, is_all_shards ? NULL : shard_indexes,
        (unsigned)count, flags, reason, timeout_ms, on_loss_report, callback);
    return myco__push_start_status(L, rc, callback);
}

/* store_claim(node, timeout_ms, callback): takes over the object store. The callback gets true. */
static int admin_store_claim(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned timeout_ms = myco__optional_ms(L, 2, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_done_result, myco_store_claim_async, node, timeout_ms);
}

/* store_release(node, timeout_ms, callback): detaches the object store. The callback gets true. */
static int admin_detach_object_store(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned timeout_ms = myco__optional_ms(L, 2, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_done_result, myco_store_release_async, node, timeout_ms);
}

/* restore_septum(node, manifest, septum, name or nil, flags, timeout_ms, callback): yields true. */
static int admin_restore_septum(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *manifest = myco__check_text(L, 2), *septum = myco__check_text(L, 3);
    const char *name = myco__opt_text(L, 4, NULL);
    unsigned flags = myco__check_u32(L, 5, "flags"),
             timeout_ms = myco__optional_ms(L, 6, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 7, myco__on_done_result, myco_restore_septum_async, node, manifest,
        septum, name, flags, timeout_ms);
}

/* backup(node, flags, timeout_ms, callback): yields a report, or true if it only checks. */
static int admin_backup(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned flags = myco__check_u32(L, 2, "flags"),
             timeout_ms = myco__optional_ms(L, 3, "timeout");
    myco_result_cb cb = flags <= MYCO_BACKUP_FULL ? on_loss_report : myco__on_done_result;
    MYCO_LUA_RETURN_ASYNC(L, 4, cb, myco_backup_async, node, flags, timeout_ms);
}

/* clock_reset(node, callback): yields the number of shards that are still ahead. */
static int admin_clock_reset(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    MYCO_LUA_RETURN_ASYNC(L, 2, myco__on_version_result, myco__clock_reset_async, node);
}

/* scrub(node, callback): yields a report. */
static int admin_scrub(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    MYCO_LUA_RETURN_ASYNC(L, 2, on_loss_report, myco_scrub_async, node);
}

/* trace(node, septum or nil, key or subject, flags, timeout_ms, callback): yields a report. */
static int admin_trace(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    struct myco_slice key = {0};
    key.data = luaL_checklstring(L, 3, &key.size);
    unsigned flags = myco__check_u32(L, 4, "flags"),
             timeout_ms = myco__optional_ms(L, 5, "timeout");
    const char *septum = myco__opt_text(L, 2, NULL);
    MYCO_LUA_RETURN_ASYNC(
        L, 6, on_loss_report, myco_trace_async, node, septum, key, flags, timeout_ms);
}

const luaL_Reg myco__admin_functions[] = {{"policy_apply", admin_policy_apply},
    {"policy_rollback", admin_policy_rollback}, {"sync", admin_await_cluster_state},
    {"remove", admin_remove_member}, {"drain", admin_drain}, {"accept_loss", admin_accept_loss},
    {"store_claim", admin_store_claim}, {"store_release", admin_detach_object_store},
    {"restore_septum", admin_restore_septum}, {"set_lease", admin_set_lease},
    {"backup", admin_backup}, {"clock_reset", admin_clock_reset}, {"scrub", admin_scrub},
    {"trace", admin_trace}, {"activate_features", admin_activate_features}, {NULL, NULL}};
