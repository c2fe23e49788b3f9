/* Lua bindings of MySQL sessions. Lua code submits a request and waits for its response. */
#include <errno.h>
#include <mysql.h>
#include <string.h>

#include "base/mem.h"
#include "connectors/lua_type.h"
#include "connectors/mysql/binlog.h"
#include "mycorrizal.h"
#include "platform/thread.h"
#include "sandbox/lua_numbers.h"

#define SESSION_METATABLE "mycorrizal.mysql.session"

MYCO_API int luaopen_mysql(lua_State *L);

static struct my_session *check_session(lua_State *L)
{
    struct my_session **session = luaL_checkudata(L, 1, SESSION_METATABLE);
    luaL_argcheck(L, *session, 1, "the session is closed");
    return *session;
}

static int close_session(lua_State *L)
{
    struct my_session **session = luaL_checkudata(L, 1, SESSION_METATABLE);
    if (*session) my_session_close(*session);
    *session = NULL;
    return 0;
}

static char *dup_string_field(lua_State *L, const char *name)
{
    lua_getfield(L, 1, name);
    const char *text = luaL_optstring(L, -1, NULL);
    char *copy = text ? myco_strdup(text) : NULL;
    lua_pop(L, 1);
    return copy;
}

/* connect({host = …, port = …, patience = seconds, …}): the first response reports the outcome. */
static int open_session(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    struct my_server_config server = {
        .port = (unsigned)myco__opt_integer_field(L, 1, "port", 0, UINT16_MAX, 0),
        .timeout_s = myco__u32_field(L, 1, "patience"),
        .disables_tls = record_get_boolean(L, 1, "plain"),
        .verifies_tls = record_get_boolean(L, 1, "verified")};
    struct my_session **session = record_new_userdata(L, sizeof *session, SESSION_METATABLE, 0);
    server.host = dup_string_field(L, "host");
    server.socket = dup_string_field(L, "socket");
    server.user = dup_string_field(L, "user");
    server.password = dup_string_field(L, "password");
    server.database = dup_string_field(L, "database");
    server.ca_file = dup_string_field(L, "ca");
    server.certificate = dup_string_field(L, "certificate");
    *session = my_session_open(&server);
    if (!*session)
        return luaL_error(L, "cannot start a thread for the MySQL session: %s", strerror(errno));
    return 1;
}

/* event(): returns a descriptor, for io/poll.lua, that is readable when a response is ready. */
static int push_wakeup(lua_State *L)
{
    lua_pushinteger(L, my_response_wakeup(check_session(L)));
    return 1;
}

/* Submits the SQL in Lua argument 2. When rows are read, argument 3 is the page size in bytes. */
static int submit_request(lua_State *L, enum my_request request)
{
    struct my_session *session = check_session(L);
    lua_Integer page_size = request == MY_REQUEST_SQL
                                ? 0
                                : myco__check_integer(L, 3, "page_size", 0, MYCO_LUA_SIZE_MAX);
    struct myco_buf sql = {0};
    size_t text_size;
    const char *text = luaL_checklstring(L, 2, &text_size);
    myco_buf_bytes(&sql, text, text_size);
    if (sql.failed) luaL_error(L, "out of memory while building an SQL statement");
    my_submit_request(session, request, &sql, (size_t)page_size);
    return 0;
}

/* is_closed(): returns whether the server has closed the session. No request may be in flight. */
static int is_disconnected(lua_State *L)
{
    lua_pushboolean(L, my_is_disconnected(check_session(L)));
    return 1;
}

static int execute_sql(lua_State *L)
{
    return submit_request(L, MY_REQUEST_SQL);
}

/* page(sql, size, is_cursor): requests about `size` bytes of a query's rows. */
static int request_page(lua_State *L)
{
    return submit_request(L, lua_toboolean(L, 4) ? MY_REQUEST_CURSOR : MY_REQUEST_PAGE);
}

/* request_events(command, size): requests about `size` bytes of binary log events. */
static int request_events(lua_State *L)
{
    return submit_request(L, MY_REQUEST_EVENTS);
}

enum { SQL_HEAD, SQL_BEFORE, SQL_BETWEEN, SQL_AFTER, SQL_TAIL, SQL_PART_COUNT };

/* Appends the values of `size` rows from `pos` on, between the SQL_BEFORE and SQL_AFTER text. */
static void append_values_item(lua_State *L, struct myco_buf *sql, const struct myco_slice *parts,
    lua_Integer pos, lua_Integer size)
{
    myco_buf_bytes(sql, parts[SQL_BEFORE].data, parts[SQL_BEFORE].size);
    for (lua_Integer i = 0; i < size; i++) {
        struct myco_slice text = rows_encoded_text(L, &my_rows_format, 3, pos + i, pos + i);
        if (i) myco_buf_u8(sql, ',');
        myco_buf_bytes(sql, text.data, text.size);
    }
    myco_buf_bytes(sql, parts[SQL_AFTER].data, parts[SQL_AFTER].size);
}

/* write({head, before, between, after, tail}, rows, from, to, size, max_bytes): sends one statement
 * of at most `max_bytes`, in the form HEAD BEFORE 1,'a' AFTER BETWEEN BEFORE 2,'b' AFTER TAIL, with
 * `size` rows per BEFORE/AFTER pair. Returns the first unsent row, or nil if no row fits. */
static int write_rows(lua_State *L)
{
    struct my_session *session = check_session(L);
    struct myco_slice parts[SQL_PART_COUNT];
    lua_Integer from = myco__check_i64(L, 4, "from"), to = myco__check_i64(L, 5, "to"), pos = from;
    lua_Integer size = myco__check_i64(L, 6, "size"),
                max_bytes = myco__check_i64(L, 7, "max_bytes");
    luaL_argcheck(L, size > 0 && (to - from + 1) % size == 0, 6,
        "cannot split the rows into equal groups: the row count is not a multiple of the group "
        "size");
    rows_encoded_text(L, &my_rows_format, 3, from, to); /* Validates before `sql` can leak. */
    for (int i = 0; i < SQL_PART_COUNT; i++) {
        lua_rawgeti(L, 2, i + 1);
        /* The table keeps the string alive. */
        parts[i].data = luaL_checklstring(L, -1, &parts[i].size);
        lua_pop(L, 1);
    }
    struct myco_buf sql = {0};
    myco_buf_bytes(&sql, parts[SQL_HEAD].data, parts[SQL_HEAD].size);
    for (; pos <= to; pos += size) {
        size_t previous_size = sql.size;
        if (pos > from) myco_buf_bytes(&sql, parts[SQL_BETWEEN].data, parts[SQL_BETWEEN].size);
        append_values_item(L, &sql, parts, pos, size);
        if (sql.size + parts[SQL_TAIL].size <= (size_t)max_bytes) continue;
        sql.size = previous_size;
        break;
    }
    myco_buf_bytes(&sql, parts[SQL_TAIL].data, parts[SQL_TAIL].size);
    if (sql.failed || pos == from) {
        bool failed = sql.failed;
        myco_buf_free(&sql);
        if (failed) return luaL_error(L, "out of memory while encoding a batch of rows");
        return 0;
    }
    my_submit_request(session, MY_REQUEST_SQL, &sql, 0);
    lua_pushinteger(L, pos);
    return 1;
}

static void push_rows(lua_State *L, MYSQL_RES *rows)
{
    unsigned columns = rows ? mysql_num_fields(rows) : 0;
    lua_Integer count = 0;
    lua_newtable(L);
    for (MYSQL_ROW row; rows && (row = mysql_fetch_row(rows)) != NULL;) {
        const unsigned long *sizes = mysql_fetch_lengths(rows);
        lua_createtable(L, (int)columns, 0);
        for (unsigned i = 0; i < columns; i++) {
            if (!row[i]) continue;
            lua_pushlstring(L, row[i], sizes[i]);
            lua_rawseti(L, -2, (lua_Integer)i + 1);
        }
        lua_rawseti(L, -2, ++count);
    }
}

static int push_error(lua_State *L, const struct my_response *response)
{
    lua_pushnil(L);
    lua_createtable(L, 0, 3);
    myco__set_integer_field(L, "code", response->error_code);
    myco__set_string_field(L, "state", response->sqlstate);
    myco__set_string_field(L, "message", response->message);
    return 2;
}

/* take(): returns the last result set as a list of lists of strings, and the number of rows that
 * the last statement without a result set matched. Returns false if the response is not ready, and
 * nil and {code, state, message} on error. */
static int take_query_result(lua_State *L)
{
    const struct my_response *response = my_response(check_session(L));
    if (!response) {
        lua_pushboolean(L, 0);
        return 1;
    }
    if (response->error_code) return push_error(L, response);
    push_rows(L, response->rows);
    lua_pushinteger(L, (lua_Integer)response->matched_rows);
    return 2;
}

/* pop_binlog_events(): returns the fetched events as one string, or false if not ready yet. */
static int pop_binlog_events(lua_State *L)
{
    const struct my_response *response = my_response(check_session(L));
    if (response && response->error_code) return push_error(L, response);
    if (response)
        lua_pushlstring(
            L, (const char *)response->encoded_values.data, response->encoded_values.size);
    else
        lua_pushboolean(L, 0);
    return 1;
}

/* fill(batch, extra_columns, floats): converts the latest page of rows into records in `batch`. */
static int fill_batch(lua_State *L)
{
    const struct my_response *response = my_response(check_session(L));
    luaL_argcheck(L, response && !response->error_code, 1,
        "cannot convert rows to records: no query result has been read yet");
    return my_decode_rows_into_batch(L, response);
}

/* columns(): returns {name, float, word, json} for each column of the latest page. `float` marks a
 * 4-byte float, `word` an ENUM or SET, and `json` a JSON column. */
static int list_columns(lua_State *L)
{
    const struct my_response *response = my_response(check_session(L));
    luaL_argcheck(L, response && !response->error_code, 1,
        "cannot convert rows to records: no query result has been read yet");
    struct myco_reader columns = myco_reader(response->columns.data, response->columns.size);
    lua_createtable(L, (int)response->column_count, 0);
    for (uint32_t i = 0; i < response->column_count; i++) {
        uint8_t decoding = myco_read_u8(&columns);
        lua_createtable(L, 0, 4);
        myco__set_boolean(L, "json", decoding == MY_DECODE_JSON);
        myco__set_boolean(L, "float", decoding == MY_DECODE_FLOAT);
        myco__set_boolean(L, "word", decoding == MY_DECODE_ENUM);
        struct myco_slice name = myco_read_slice(&columns);
        myco__set_slice_field(L, "name", myco_bytes(name.data, name.size));
        struct myco_slice type = myco_read_slice(&columns);
        myco__set_slice_field(L, "type", myco_bytes(type.data, type.size));
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}

static void init_library(void)
{
    mysql_server_init(0, NULL, NULL);
}

int luaopen_mysql(lua_State *L)
{
    static myco_once once = MYCO_ONCE_INIT;
    static const luaL_Reg methods[] = {{"event", push_wakeup}, {"is_closed", is_disconnected},
        {"query", execute_sql}, {"write", write_rows}, {"page", request_page}, {"fill", fill_batch},
        {"columns", list_columns}, {"take", take_query_result}, {"request_events", request_events},
        {"take_events", pop_binlog_events}, {"close", close_session}, {"__gc", close_session},
        {"__close", close_session}, {NULL, NULL}};
    myco_call_once(&once, init_library);
    connector_define_type(L, SESSION_METATABLE, methods);
    lua_newtable(L);
    lua_pushcfunction(L, open_session);
    lua_setfield(L, -2, "connect");
    rows_register_lua_encoder(L, &my_rows_format);
    binlog_register(L);
    return 1;
}
