/* Lua bindings of SQLite databases. Lua code submits a request and waits for its response. */
#include <errno.h>
#include <sqlite3.h>
#include <string.h>

#include "connectors/lua_type.h"
#include "mycorrizal.h"
#include "sandbox/lua_numbers.h"
#include "sqlite.h"

#define DATABASE_TYPE "mycorrizal.sqlite.database"

MYCO_API int luaopen_sqlite(lua_State *L);

static struct sq_database *check_database(lua_State *L)
{
    struct sq_database **database = luaL_checkudata(L, 1, DATABASE_TYPE);
    luaL_argcheck(L, *database, 1, "the database is closed");
    return *database;
}

static int close_database(lua_State *L)
{
    struct sq_database **database = luaL_checkudata(L, 1, DATABASE_TYPE);
    if (*database) sq_close(*database);
    *database = NULL;
    return 0;
}

/* open(path, busy_ms, mode): `mode` is "write", "read", or "make", which creates a missing file.
 * The first response reports the outcome. */
static int open_database(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1);
    static const char *const mode_names[] = {"write", "make", "read", NULL};
    static const int mode_flags[] = {
        SQLITE_OPEN_READWRITE, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, SQLITE_OPEN_READONLY};
    int flags = mode_flags[luaL_checkoption(L, 3, "write", mode_names)];
    struct sq_database **database = record_new_userdata(L, sizeof *database, DATABASE_TYPE, 0);
    *database = sq_open(path, flags, (int)myco__check_integer(L, 2, "patience", 0, INT_MAX));
    if (!*database)
        return luaL_error(L, "cannot start a thread for the SQLite database: %s", strerror(errno));
    return 1;
}

/* event(): returns a descriptor, for io/poll.lua, that is readable when a response is ready. */
static int push_wakeup(lua_State *L)
{
    lua_pushinteger(L, sq_response_wakeup(check_database(L)));
    return 1;
}

static int execute_sql(lua_State *L)
{
    sq_execute(check_database(L), luaL_checkstring(L, 2), 0);
    return 0;
}

/* page(sql, size): requests about `size` bytes of rows. Call take() and then fill() for them. */
static int request_row_page(lua_State *L)
{
    lua_Integer size = myco__check_integer(L, 3, "page_size", 1, MYCO_LUA_SIZE_MAX);
    sq_execute(check_database(L), luaL_checkstring(L, 2), (size_t)size);
    return 0;
}

static int fill_batch(lua_State *L)
{
    const struct sq_response *response = sq_response(check_database(L));
    luaL_argcheck(L, response && response->has_row_page && !response->error_code, 1,
        "cannot convert rows to records: no query result has been read yet");
    return sq_add_page_rows_to_batch(L, response);
}

/* columns(): returns the column names of the latest page. */
static int push_columns(lua_State *L)
{
    const struct sq_response *response = sq_response(check_database(L));
    luaL_argcheck(L, response && response->has_row_page && !response->error_code, 1,
        "cannot convert rows to records: no query result has been read yet");
    struct myco_reader columns = myco_reader(response->columns.data, response->columns.size);
    lua_createtable(L, (int)response->column_count, 0);
    for (uint32_t i = 0; i < response->column_count; i++) {
        myco__push_slice(L, myco_read_slice(&columns));
        lua_pushvalue(L, -1);
        lua_rawseti(L, -3, (lua_Integer)i + 1);
        myco_read_u8(&columns);
        myco__push_slice(L, myco_read_slice(&columns));
        lua_rawset(L, -3); /* The list also maps each name to its declared type. */
    }
    return 1;
}

/* write(sql, rows, from, to, columns, size, must_find): runs `sql` for the rows `from` to `to`,
 * binding `size` rows of `columns` values each time. */
static int write_rows(lua_State *L)
{
    struct sq_database *database = check_database(L);
    const char *sql = luaL_checkstring(L, 2);
    lua_Integer from = myco__check_i64(L, 4, "from"), to = myco__check_i64(L, 5, "to");
    lua_Integer columns = myco__check_integer(L, 6, "columns", 0, INT32_MAX),
                size = myco__check_integer(L, 7, "size", 1, INT32_MAX / (columns + 1));
    struct myco_slice rows = rows_encoded_text(L, &sq_rows_format, 3, from, to);
    if (!sq_write_rows(database, sql, rows, (uint32_t)((to - from + 1) / size),
            (uint32_t)(columns * size), lua_toboolean(L, 8)))
        return luaL_error(L, "out of memory while encoding a batch of rows");
    return 0;
}

static void push_value(lua_State *L, struct myco_reader *values)
{
    switch (myco_read_u8(values)) {
    case SQ_TAG_NULL: lua_pushnil(L); return;
    case SQ_TAG_INTEGER: lua_pushinteger(L, (lua_Integer)myco_read_u64(values)); return;
    case SQ_TAG_FLOAT: lua_pushnumber(L, sq_read_float(values)); return;
    default: myco__push_slice(L, myco_read_slice(values));
    }
}

static void push_rows(lua_State *L, const struct sq_response *response)
{
    struct myco_reader values =
        myco_reader(response->encoded_values.data, response->encoded_values.size);
    lua_createtable(L, (int)response->row_count, 0);
    for (uint32_t row = 0; row < response->row_count; row++) {
        lua_createtable(L, (int)response->column_count, 0);
        for (uint32_t column = 0; column < response->column_count; column++) {
            push_value(L, &values);
            lua_rawseti(L, -2, (lua_Integer)column + 1);
        }
        lua_rawseti(L, -2, (lua_Integer)row + 1);
    }
}

static void push_failures(lua_State *L, const struct sq_response *response)
{
    struct myco_reader failures =
        myco_reader(response->rejected_rows.data, response->rejected_rows.size);
    lua_createtable(L, (int)response->failure_count, 0);
    for (uint32_t i = 0; i < response->failure_count; i++) {
        lua_createtable(L, 0, 2);
        myco__set_integer_field(L, "number", myco_read_u32(&failures));
        struct myco_slice reason = myco_read_slice(&failures);
        if (reason.size > 0)
            myco__set_slice_field(L, "reason", myco_bytes(reason.data, reason.size));
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
}

/* take(): returns the last result set and the failed rows, as {number = 0-based index, reason =}.
 * Returns true after page(), false if not ready, or nil and {code =, message =}. */
static int take_response(lua_State *L)
{
    const struct sq_response *response = sq_response(check_database(L));
    if (!response) {
        lua_pushboolean(L, 0);
        return 1;
    }
    if (response->error_code) {
        lua_pushnil(L);
        lua_createtable(L, 0, 2);
        myco__set_integer_field(L, "code", response->error_code);
        myco__set_string_field(L, "message", response->message);
        return 2;
    }
    if (response->has_row_page) {
        lua_pushboolean(L, 1);
        return 1;
    }
    push_rows(L, response);
    push_failures(L, response);
    return 2;
}

int luaopen_sqlite(lua_State *L)
{
    static const luaL_Reg methods[] = {{"event", push_wakeup}, {"query", execute_sql},
        {"write", write_rows}, {"page", request_row_page}, {"fill", fill_batch},
        {"columns", push_columns}, {"take", take_response}, {"close", close_database},
        {"__gc", close_database}, {"__close", close_database}, {NULL, NULL}};
    connector_define_type(L, DATABASE_TYPE, methods);
    lua_newtable(L);
    lua_pushcfunction(L, open_database);
    lua_setfield(L, -2, "open");
    rows_register_lua_encoder(L, &sq_rows_format);
    return 1;
}
