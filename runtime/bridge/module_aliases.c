/* Modules of the Lua layer by the names that programs may know them by: those that moved into a
 * room are found under both, and are one module. */
#include <lauxlib.h>

#include "bridge/state.h"

static const struct {
    const char *known, *now;
} names[] = {
    {"mycorrizal.audit", "mycorrizal.admin.audit"},
    {"mycorrizal.belongings", "mycorrizal.session_resources"},
    {"mycorrizal.daemon.outbox", "mycorrizal.connector.outbox"},
    {"mycorrizal.declare", "mycorrizal.apply_config"},
    {"mycorrizal.follow", "mycorrizal.prefix_follower"},
    {"mycorrizal.http.socket", "mycorrizal.http.websocket"},
    {"mycorrizal.intake", "mycorrizal.byte_reader"},
    {"mycorrizal.io.admin", "mycorrizal.admin"},
    {"mycorrizal.io.files", "mycorrizal.io.directory"},
    {"mycorrizal.io.frame", "mycorrizal.io.admin_frame"},
    {"mycorrizal.io.host", "mycorrizal.io.connect"},
    {"mycorrizal.io.inbox", "mycorrizal.io.udp_receiver"},
    {"mycorrizal.io.input", "mycorrizal.io.stdin"},
    {"mycorrizal.io.lines", "mycorrizal.io.rotating_log"},
    {"mycorrizal.io.machine", "mycorrizal.io.system_stats"},
    {"mycorrizal.io.packed", "mycorrizal.io.decompress"},
    {"mycorrizal.io.room", "mycorrizal.io.read_budget"},
    {"mycorrizal.io.secured", "mycorrizal.io.tls"},
    {"mycorrizal.io.stream", "mycorrizal.io.socket"},
    {"mycorrizal.io.watch", "mycorrizal.io.directory_watch"},
    {"mycorrizal.io.workbook", "mycorrizal.io.xlsx_reader"},
    {"mycorrizal.io.workbook_writer", "mycorrizal.io.xlsx_writer"},
    {"mycorrizal.io.zip", "mycorrizal.io.zip_reader"},
    {"mycorrizal.known", "mycorrizal.unknown_options"},
    {"mycorrizal.listing", "mycorrizal.shard_listing"},
    {"mycorrizal.native", "mycorrizal.native_module"},
    {"mycorrizal.requests", "mycorrizal.admin.requests"},
    {"mycorrizal.rights", "mycorrizal.admin.required_rights"},
    {"mycorrizal.same", "mycorrizal.deep_equal"},
    {"mycorrizal.session", "mycorrizal.admin.repl_session"},
    {"mycorrizal.show", "mycorrizal.pretty_print"},
    {"mycorrizal.tunnel", "mycorrizal.admin.tunnel"},
    {"mycorrizal.workflow.ahead", "mycorrizal.connector.unrepeatable_source"},
    {"mycorrizal.workflow.beside", "mycorrizal.connector.relative_path"},
    {"mycorrizal.workflow.by_key", "mycorrizal.connector.sql_lookup"},
    {"mycorrizal.workflow.callers", "mycorrizal.connector.tcp_clients"},
    {"mycorrizal.workflow.fit", "mycorrizal.connector.schema"},
    {"mycorrizal.workflow.form", "mycorrizal.connector.format_detection"},
    {"mycorrizal.workflow.grown", "mycorrizal.connector.watermark"},
    {"mycorrizal.workflow.inside", "mycorrizal.connector.cluster_data"},
    {"mycorrizal.workflow.items", "mycorrizal.connector.record_encoding"},
    {"mycorrizal.workflow.keeper", "mycorrizal.connector.durable_accept"},
    {"mycorrizal.workflow.kept", "mycorrizal.connector.positions"},
    {"mycorrizal.workflow.lookup", "mycorrizal.connector.lookup_cache"},
    {"mycorrizal.workflow.partner", "mycorrizal.connector.subprocess"},
    {"mycorrizal.workflow.password", "mycorrizal.connector.password_file"},
    {"mycorrizal.workflow.piped", "mycorrizal.connector.piped_text"},
    {"mycorrizal.workflow.rows", "mycorrizal.connector.sql_source"},
    {"mycorrizal.workflow.tables", "mycorrizal.connector.sql_destination"},
};

/* What require() calls, with the name and its upvalue: the name now. */
static int load_by_name(lua_State *L)
{
    lua_getglobal(L, "require");
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_call(L, 1, 1);
    return 1;
}

void myco__offer_names(lua_State *L)
{
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_PRELOAD_TABLE);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        lua_pushstring(L, names[i].now);
        lua_pushcclosure(L, load_by_name, 1);
        lua_setfield(L, -2, names[i].known);
    }
    lua_pop(L, 1);
}
