/* The `redis` library for scripts: redis.call() and its relatives. */
#include <stdio.h>
#include <string.h>

#include "base/sha1.h"
#include "platform/optional_result.h"
#include "redis/scripting/engine.h"

#define EMULATED_REDIS_VERSION  "7.2.4"
#define EMULATED_VERSION_NUMBER 0x070204
#define STACK_ARGUMENTS_MAX     16

/* Pushes { err = "CODE text" }. A text of one word has no code, so it gets the prefix ERR. */
static int push_error(lua_State *L, const char *text)
{
    size_t text_size = strlen(text);
    while (text_size && (text[text_size - 1] == '\r' || text[text_size - 1] == '\n')) text_size--;
    lua_createtable(L, 0, 1);
    lua_pushstring(L, memchr(text, ' ', text_size) ? "" : "ERR ");
    lua_pushlstring(L, text, text_size);
    lua_concat(L, 2);
    lua_setfield(L, -2, "err");
    return 1;
}

/* Returns the number of values that it has pushed. */
MYCO_OPTIONAL_RESULT static int push_generic_error(lua_State *L, const char *message)
{
    return push_error(L, lua_pushfstring(L, "ERR %s", message));
}

_Noreturn int engine_raise(lua_State *L, const char *message)
{
    push_generic_error(L, message);
    lua_error(L);
    abort(); /* lua_error() does not return, but is not declared so. */
}

/* Converts an argument to a string. Numbers keep all digits, whereas Lua would write only 14. */
static bool read_argument(lua_State *L, int index, struct myco_slice *argument)
{
    if (lua_type(L, index) == LUA_TNUMBER) {
        char buffer[32];
        struct myco_slice text = engine_format_number(lua_tonumber(L, index), buffer);
        lua_pushlstring(L, text.data, text.size);
        lua_replace(L, index);
    }
    argument->data = lua_tolstring(L, index, &argument->size);
    return argument->data != NULL;
}

/* Runs the command on the stack and pushes its reply. Returns false if the reply is an error. */
static bool run_command(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    struct redis_script_host *host = engine->job->host;
    int argc = lua_gettop(L);
    struct myco_slice on_stack[STACK_ARGUMENTS_MAX];
    struct myco_slice *arguments =
        argc > STACK_ARGUMENTS_MAX ? lua_newuserdata(L, (size_t)argc * sizeof *on_stack) : on_stack;
    const char *error =
        argc ? NULL : "Please specify at least one argument for this redis lib call";
    for (int i = 0; i < argc && !error; i++)
        if (!read_argument(L, i + 1, &arguments[i]))
            error = "Command arguments must be strings or integers";
    if (error) {
        push_generic_error(L, error);
        return false;
    }
    struct myco_slice reply = {NULL, 0};
    if (!host->call(host, engine->resp_version, (uint32_t)argc, arguments, &reply))
        engine_abort(L, REDIS_JOB_NO_MEMORY);
    struct myco_reader in = myco_reader(reply.data, reply.size);
    lua_settop(L, 0); /* Makes room for the reply, as the arguments may have filled the stack. */
    engine_push_reply(L, &in);
    return !reply.size || *(const char *)reply.data != '-';
}

static int redis_call(lua_State *L)
{
    return run_command(L) ? 1 : lua_error(L);
}

static int redis_pcall(lua_State *L)
{
    /* An error reply is returned like any other. */
    (void)run_command(L);
    return 1;
}

static int redis_acl_check_cmd(lua_State *L)
{
    struct redis_script_host *host = engine_of(L)->job->host;
    struct myco_slice name;
    if (!lua_gettop(L))
        return engine_raise(L, "Please specify at least one argument for this redis lib call");
    int is_allowed = read_argument(L, 1, &name) ? host->is_allowed(host, name) : -1;
    if (is_allowed < 0) return engine_raise(L, "Invalid command passed to redis.acl_check_cmd()");
    lua_pushboolean(L, is_allowed);
    return 1;
}

static int redis_setresp(lua_State *L)
{
    if (lua_gettop(L) != 1) return engine_raise(L, "redis.setresp() requires one argument.");
    lua_Integer version = lua_tointeger(L, 1);
    if (version != 2 && version != 3) return engine_raise(L, "RESP version must be 2 or 3.");
    engine_of(L)->resp_version = (unsigned)version;
    return 0;
}

static int redis_error_reply(lua_State *L)
{
    if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING)
        return push_generic_error(L, "wrong number or type of arguments");
    const char *text = lua_tostring(L, 1);
    return push_error(L, text + (*text == '-'));
}

static int redis_status_reply(lua_State *L)
{
    if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING)
        return push_generic_error(L, "wrong number or type of arguments");
    lua_createtable(L, 0, 1);
    lua_insert(L, 1);
    lua_setfield(L, 1, "ok");
    return 1;
}

static int redis_sha1hex(lua_State *L)
{
    struct myco_slice text = {NULL, 0};
    uint8_t digest[MYCO_SHA1_SIZE];
    char digits[2 * MYCO_SHA1_SIZE + 1];
    if (lua_gettop(L) != 1) return engine_raise(L, "wrong number of arguments");
    text.data = lua_tolstring(L, 1, &text.size);
    myco_sha1(text, digest);
    for (size_t i = 0; i < sizeof digest; i++) snprintf(digits + 2 * i, 3, "%02x", digest[i]);
    lua_pushstring(L, digits);
    return 1;
}

static int redis_log(lua_State *L)
{
    struct redis_script_host *host = engine_of(L)->job->host;
    int argc = lua_gettop(L);
    if (argc < 2) return engine_raise(L, "redis.log() requires two arguments or more.");
    if (!lua_isnumber(L, 1)) return engine_raise(L, "First argument must be a number (log level).");
    lua_Integer level = lua_tointeger(L, 1);
    if (level < 0 || level > 3) return engine_raise(L, "Invalid debug level.");
    struct myco_buf *line = engine_scratch(L);
    for (int i = 2; i <= argc; i++) {
        size_t size;
        const char *text = lua_tolstring(L, i, &size);
        if (text && i > 2) myco_buf_u8(line, ' ');
        if (text) myco_buf_bytes(line, text, size);
    }
    engine_abort_if_buffer_failed(L, line);
    host->log(host, (int)level, myco_buf_as_slice(line));
    return 0;
}

/* Always returns true, because replicas always receive a script's writes, not the script itself. */
static int redis_replicate_commands(lua_State *L)
{
    lua_pushboolean(L, true);
    return 1;
}

static int redis_set_repl(lua_State *L)
{
    if (lua_gettop(L) != 1) return engine_raise(L, "redis.set_repl() requires one argument.");
    if (lua_tointeger(L, 1) & ~3)
        return engine_raise(
            L, "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    return 0;
}

/* Returns false, as Redis does when no debugger is attached. */
static int redis_breakpoint(lua_State *L)
{
    lua_pushboolean(L, false);
    return 1;
}

static int redis_debug(lua_State *L)
{
    (void)L;
    return 0;
}

static void set_integer_field(lua_State *L, const char *name, int number)
{
    lua_pushinteger(L, number);
    lua_setfield(L, -2, name);
}

void engine_open_redis_lua_library(lua_State *L, bool loading)
{
    static const char *const levels[] = {"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"};
    static const char *const repl_flags[] = {"REPL_NONE", "REPL_AOF", "REPL_REPLICA", "REPL_ALL"};
    static const luaL_Reg library_functions[] = {
        {"register_function", engine_register_function}, {"log", redis_log}, {NULL, NULL}};
    static const luaL_Reg script_functions[] = {{"call", redis_call}, {"pcall", redis_pcall},
        {"acl_check_cmd", redis_acl_check_cmd}, {"setresp", redis_setresp},
        {"error_reply", redis_error_reply}, {"status_reply", redis_status_reply},
        {"sha1hex", redis_sha1hex}, {"log", redis_log},
        {"replicate_commands", redis_replicate_commands}, {"set_repl", redis_set_repl},
        {"breakpoint", redis_breakpoint}, {"debug", redis_debug}, {NULL, NULL}};
    lua_newtable(L);
    luaL_register(L, NULL, loading ? library_functions : script_functions);
    for (int i = 0; i < 4; i++) {
        set_integer_field(L, levels[i], i);
        if (!loading) set_integer_field(L, repl_flags[i], i);
    }
    if (!loading) set_integer_field(L, "REPL_SLAVE", 2);
    set_integer_field(L, "REDIS_VERSION_NUM", EMULATED_VERSION_NUMBER);
    lua_pushliteral(L, EMULATED_REDIS_VERSION);
    lua_setfield(L, -2, "REDIS_VERSION");
}
