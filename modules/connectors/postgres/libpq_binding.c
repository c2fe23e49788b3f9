/* Lua bindings of libpq's non-blocking interface. No call blocks; each returns what to wait for.
 *
 * Call connect(), and then step() until it returns "ready". Run a query with send() and flush(),
 * and call take() until it returns nil. If take() returns "copy", send the rows with put(),
 * put_end() and flush(), and then continue with take(). */
#include <libpq-fe.h>
#include <stdlib.h>
#include <string.h>

#include "connectors/lua_type.h"
#include "platform/clock.h"
#include "platform/optional_result.h"
#include "platform/socket_set.h"
#include "platform/uv_errno.h"
#include "postgres.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

#define SESSION_TYPE        "mycorrizal.postgres.session"
#define CONN_PARAMS_MAX     64
#define COPY_CHUNK_SIZE     (32 * 1024) /* Keeps libpq's send buffer at twice this size. */
#define BULK_READ_BUDGET_NS 2000000

struct session {
    PGconn *conn;
    struct myco_os_socket_set *sockets;
    myco_socket_t watched; /* The socket in the set, or MYCO_NO_SOCKET. */
    PGresult *result;      /* Kept here so that a Lua error does not leak it. */
};

static void clear_result(struct session *session)
{
    PQclear(session->result);
    session->result = NULL;
}

static void unwatch_socket(struct session *session)
{
    if (session->watched != MYCO_NO_SOCKET)
        (void)myco_os_socket_set_watch(session->sockets, session->watched, 0); /* Cannot fail. */
    session->watched = MYCO_NO_SOCKET;
}

static int raise_poll_error(lua_State *L, int uv_error)
{
    return luaL_error(L, "cannot poll the PostgreSQL session's socket: %s",
        strerror(myco_os_errno_from_uv(uv_error)));
}

static int close_session(lua_State *L)
{
    struct session *session = luaL_checkudata(L, 1, SESSION_TYPE);
    clear_result(session);
    if (session->sockets) myco_os_socket_set_free(session->sockets);
    session->sockets = NULL;
    PQfinish(session->conn);
    session->conn = NULL;
    return 0;
}

static struct session *check_session(lua_State *L)
{
    struct session *session = luaL_checkudata(L, 1, SESSION_TYPE);
    luaL_argcheck(L, session->conn, 1, "the session is closed");
    return session;
}

/* Pushes nil and libpq's error message, without its trailing newline.
 * Always returns 2, the number of values. */
MYCO_OPTIONAL_RESULT static int push_libpq_error(lua_State *L, const struct session *session)
{
    const char *message = PQerrorMessage(session->conn);
    size_t message_size = strlen(message);
    while (message_size > 0 && message[message_size - 1] == '\n') message_size--;
    lua_pushnil(L);
    lua_pushlstring(L, message, message_size);
    return 2;
}

static void ignore_notice(void *data, const PGresult *result)
{
    (void)data, (void)result;
}

/* connect({host = …, …}): starts to connect, and returns the session. */
static int connect_start(lua_State *L)
{
    const char *names[CONN_PARAMS_MAX + 1] = {NULL}, *values[CONN_PARAMS_MAX + 1] = {NULL};
    int param_count = 0;
    luaL_checktype(L, 1, LUA_TTABLE);
    for (lua_pushnil(L); lua_next(L, 1); lua_pop(L, 1)) {
        luaL_argcheck(L, param_count < CONN_PARAMS_MAX, 1, "too many parameters");
        luaL_argcheck(L, lua_type(L, -2) == LUA_TSTRING && lua_type(L, -1) == LUA_TSTRING, 1,
            "parameter names and values must be strings");
        names[param_count] = lua_tostring(L, -2); /* The table keeps both strings alive. */
        values[param_count++] = lua_tostring(L, -1);
    }
    struct session *session = record_new_userdata(L, sizeof *session, SESSION_TYPE, 0);
    session->watched = MYCO_NO_SOCKET;
    int rc = myco_os_socket_set_new(&session->sockets);
    if (rc) return raise_poll_error(L, rc);
    session->conn = PQconnectStartParams(names, values, 0);
    if (!session->conn) return luaL_error(L, "out of memory while opening a PostgreSQL session");
    if (PQstatus(session->conn) == CONNECTION_BAD) return push_libpq_error(L, session);
    PQsetNoticeReceiver(session->conn, ignore_notice, NULL);
    /* Makes messages include the SQLSTATE, because their text may be translated. */
    PQsetErrorVerbosity(session->conn, PQERRORS_VERBOSE);
    return 1;
}

/* step(): continues connecting. Returns "ready", the socket event to wait for before the next call
 * ("read" or "write"), or nil and an error. */
static int connect_step(lua_State *L)
{
    struct session *session = check_session(L);
    unwatch_socket(session); /* libpq may close it now. */
    switch (PQconnectPoll(session->conn)) {
    case PGRES_POLLING_READING: lua_pushliteral(L, "read"); return 1;
    case PGRES_POLLING_WRITING: lua_pushliteral(L, "write"); return 1;
    case PGRES_POLLING_OK: break;
    default: return push_libpq_error(L, session);
    }
    if (PQsetnonblocking(session->conn, 1)) return push_libpq_error(L, session);
    lua_pushliteral(L, "ready");
    return 1;
}

/* event(): returns a descriptor, for io/poll.lua, that is readable once watch() is satisfied. The
 * socket itself cannot be polled, because libpq replaces it when it tries the next host. */
static int push_descriptor(lua_State *L)
{
    lua_pushinteger(L, myco_os_socket_set_descriptor(check_session(L)->sockets));
    return 1;
}

/* watch(write): call it before each wait until the socket is readable or, with `write`, writable. */
static int watch_socket(lua_State *L)
{
    struct session *session = check_session(L);
    int events = MYCO_OS_READABLE | (lua_toboolean(L, 2) ? MYCO_OS_WRITABLE : 0);
    session->watched = PQsocket(session->conn);
    int rc = myco_os_socket_set_watch(session->sockets, session->watched, events);
    return rc ? raise_poll_error(L, rc) : 0;
}

static int send_query(lua_State *L)
{
    struct session *session = check_session(L);
    if (!PQsendQuery(session->conn, luaL_checkstring(L, 2))) return push_libpq_error(L, session);
    lua_pushboolean(L, 1);
    return 1;
}

/* flush(): returns true if everything is sent, or false to retry after the next socket event. */
static int flush_output(lua_State *L)
{
    struct session *session = check_session(L);
    int flush_status = PQflush(session->conn);
    if (flush_status < 0) return push_libpq_error(L, session);
    lua_pushboolean(L, flush_status == 0);
    return 1;
}

/* read(is_bulk): consumes the available input. The server sends a large result in 8 KiB chunks, and
 * returning to the event loop for each costs more than parsing it. With `is_bulk`, this therefore
 * also consumes the chunks that follow immediately. */
static int consume_input(lua_State *L)
{
    struct session *session = check_session(L);
    if (!PQconsumeInput(session->conn)) return push_libpq_error(L, session);
    uint64_t deadline_ns = lua_toboolean(L, 2) ? myco_os_monotonic_ns() + BULK_READ_BUDGET_NS : 0;
    while (deadline_ns && PQisBusy(session->conn) && myco_os_monotonic_ns() < deadline_ns &&
           myco_os_socket_wait(PQsocket(session->conn), MYCO_OS_READABLE, 1))
        if (!PQconsumeInput(session->conn)) return push_libpq_error(L, session);
    lua_pushboolean(L, 1);
    return 1;
}

/* Pushes the error as {message =, state =, …}. `state` is absent if the connection was lost. */
static void push_error(lua_State *L, const struct session *session)
{
    static const struct {
        int code;
        const char *name;
    } fields[] = {{PG_DIAG_SQLSTATE, "state"}, {PG_DIAG_MESSAGE_PRIMARY, "message"},
        {PG_DIAG_MESSAGE_DETAIL, "detail"}, {PG_DIAG_MESSAGE_HINT, "hint"},
        {PG_DIAG_CONTEXT, "context"}, {PG_DIAG_COLUMN_NAME, "column"},
        {PG_DIAG_CONSTRAINT_NAME, "constraint"}};
    lua_createtable(L, 0, 4);
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        myco__set_string_field(
            L, fields[i].name, PQresultErrorField(session->result, fields[i].code));
    if (PQresultErrorField(session->result, PG_DIAG_MESSAGE_PRIMARY)) return;
    push_libpq_error(L, session);
    lua_setfield(L, -3, "message");
    lua_pop(L, 1);
}

static void push_rows(lua_State *L, const PGresult *result)
{
    int row_count = PQntuples(result), columns = PQnfields(result);
    lua_createtable(L, row_count, 0);
    for (int row = 0; row < row_count; row++) {
        lua_createtable(L, columns, 0);
        for (int column = 0; column < columns; column++) {
            if (PQgetisnull(result, row, column)) continue;
            lua_pushlstring(
                L, PQgetvalue(result, row, column), (size_t)PQgetlength(result, row, column));
            lua_rawseti(L, -2, column + 1);
        }
        lua_rawseti(L, -2, row + 1);
    }
}

/* take(keep): returns the next result, false if it has not arrived, or nil after the last one:
 * - "rows" and a list of lists of strings. With `keep`: "rows" and a count (pg_take_result()).
 * - "done" and the number of affected rows, or "error" and a table.
 * - "copy" if the server waits for rows, or "stream" if it starts to send changes. */
static int take_result(lua_State *L)
{
    struct session *session = check_session(L);
    bool keeps_result = lua_toboolean(L, 2);
    clear_result(session);
    if (PQisBusy(session->conn)) {
        lua_pushboolean(L, 0);
        return 1;
    }
    session->result = PQgetResult(session->conn);
    if (!session->result) return 0;
    switch (PQresultStatus(session->result)) {
    case PGRES_TUPLES_OK:
        lua_pushliteral(L, "rows");
        if (keeps_result) {
            lua_pushinteger(L, PQntuples(session->result));
            return 2;
        }
        push_rows(L, session->result);
        break;
    case PGRES_COMMAND_OK:
    case PGRES_EMPTY_QUERY:
        lua_pushliteral(L, "done");
        lua_pushinteger(L, strtoll(PQcmdTuples(session->result), NULL, 10));
        break;
    case PGRES_COPY_IN:
        lua_pushliteral(L, "copy");
        lua_pushnil(L);
        break;
    case PGRES_COPY_BOTH:
        lua_pushliteral(L, "stream");
        lua_pushnil(L);
        break;
    default: lua_pushliteral(L, "error"); push_error(L, session);
    }
    clear_result(session);
    return 2;
}

/* columns(): describes the result of take(true), as {{name =, type = oid, modifier =}, …}. */
static int describe_columns(lua_State *L)
{
    struct session *session = check_session(L);
    luaL_argcheck(L, session->result, 1, "the PostgreSQL session has no result rows to read");
    int column_count = PQnfields(session->result);
    lua_createtable(L, column_count, 0);
    for (int i = 0; i < column_count; i++) {
        lua_createtable(L, 0, 3);
        myco__set_string_field(L, "name", PQfname(session->result, i));
        myco__set_integer_field(L, "type", PQftype(session->result, i));
        myco__set_integer_field(L, "modifier", PQfmod(session->result, i));
        lua_rawseti(L, -2, i + 1);
    }
    return 1;
}

/* put(rows, from, to, sent_bytes): queues the next chunk of the rows' text, from that offset on.
 * Returns true and the next offset, or only true after the last chunk. */
static int put_copy_data(lua_State *L)
{
    struct session *session = check_session(L);
    struct myco_slice text = rows_encoded_text(
        L, &pg_rows_format, 2, myco__check_i64(L, 3, "from"), myco__check_i64(L, 4, "to"));
    size_t sent_bytes = myco__check_size(L, 5, "offset");
    luaL_argcheck(L, sent_bytes <= text.size, 5, "offset out of range");
    size_t chunk_size =
        text.size - sent_bytes < COPY_CHUNK_SIZE ? text.size - sent_bytes : COPY_CHUNK_SIZE;
    if (chunk_size &&
        PQputCopyData(session->conn, (const char *)text.data + sent_bytes, (int)chunk_size) != 1)
        return push_libpq_error(L, session);
    lua_pushboolean(L, 1);
    sent_bytes += chunk_size;
    if (sent_bytes == text.size) return 1;
    lua_pushinteger(L, (lua_Integer)sent_bytes);
    return 2;
}

/* send_message(bytes): sends a replication message. If this returns false, call flush(). */
static int send_replication_message(lua_State *L)
{
    struct session *session = check_session(L);
    size_t message_size;
    const char *bytes = luaL_checklstring(L, 2, &message_size);
    if (PQputCopyData(session->conn, bytes, (int)message_size) != 1)
        return push_libpq_error(L, session);
    return flush_output(L);
}

/* put_end([why]): ends the COPY. With `why`, aborts it, and the server responds with an error. */
static int end_copy(lua_State *L)
{
    struct session *session = check_session(L);
    if (PQputCopyEnd(session->conn, luaL_optstring(L, 2, NULL)) != 1)
        return push_libpq_error(L, session);
    lua_pushboolean(L, 1);
    return 1;
}

/* name(text), text(text): quotes an SQL identifier or string literal. */
static int push_quoted(lua_State *L, char *(*quote)(PGconn *, const char *, size_t))
{
    struct session *session = check_session(L);
    size_t text_size;
    const char *text = luaL_checklstring(L, 2, &text_size);
    char *quoted = quote(session->conn, text, text_size);
    if (!quoted) return push_libpq_error(L, session);
    lua_pushstring(L, quoted); /* May leak if Lua runs out of memory, which is unlikely. */
    PQfreemem(quoted);
    return 1;
}

static int quote_sql_name(lua_State *L)
{
    return push_quoted(L, PQescapeIdentifier);
}

static int quote_sql_literal(lua_State *L)
{
    return push_quoted(L, PQescapeLiteral);
}

static int server_version(lua_State *L)
{
    lua_pushinteger(L, PQserverVersion(check_session(L)->conn));
    return 1;
}

/* pid(): the process ID that the server, or a pooler in front of it, announced at login. */
static int backend_pid(lua_State *L)
{
    lua_pushinteger(L, PQbackendPID(check_session(L)->conn));
    return 1;
}

/* is_outside_transaction(): whether the next statement starts a new transaction. */
static int is_outside_transaction(lua_State *L)
{
    lua_pushboolean(L, PQtransactionStatus(check_session(L)->conn) == PQTRANS_IDLE);
    return 1;
}

/* parse(text): returns the parameters of a URL or of "host=… dbname=…", or nil and an error. */
static int parse_conninfo(lua_State *L)
{
    char *message = NULL;
    PQconninfoOption *options = PQconninfoParse(luaL_checkstring(L, 1), &message);
    if (!options) {
        lua_pushnil(L);
        lua_pushstring(L, message ? message : "out of memory");
        PQfreemem(message);
        return 2;
    }
    lua_newtable(L);
    for (const PQconninfoOption *option = options; option->keyword; option++)
        myco__set_string_field(L, option->keyword, option->val);
    PQconninfoFree(options);
    return 1;
}

struct pg_conn *pg_connection(lua_State *L, int index)
{
    struct session *session = luaL_checkudata(L, index, SESSION_TYPE);
    luaL_argcheck(L, session->conn, index, "the session is closed");
    return session->conn;
}

struct pg_result *pg_take_result(lua_State *L, int index)
{
    struct session *session = luaL_checkudata(L, index, SESSION_TYPE);
    PGresult *result = session->result;
    session->result = NULL;
    return result;
}

void pg_register_session(lua_State *L)
{
    static const luaL_Reg methods[] = {{"step", connect_step}, {"event", push_descriptor},
        {"watch", watch_socket}, {"send", send_query}, {"flush", flush_output},
        {"read", consume_input}, {"take", take_result}, {"columns", describe_columns},
        {"put", put_copy_data}, {"put_end", end_copy}, {"send_message", send_replication_message},
        {"name", quote_sql_name}, {"text", quote_sql_literal}, {"version", server_version},
        {"pid", backend_pid}, {"is_idle", is_outside_transaction}, {"close", close_session},
        {"__gc", close_session}, {"__close", close_session}, {NULL, NULL}};
    connector_define_type(L, SESSION_TYPE, methods);
    myco__set_function_field(L, "connect", connect_start);
    myco__set_function_field(L, "parse", parse_conninfo);
}
