/* Lua bindings of the Kafka client. The connector's Lua code submits requests and awaits them. */
#include <errno.h>
#include <string.h>

#include "base/system_files.h"
#include "connectors/kafka/lua_client.h"
#include "connectors/lua_type.h"
#include "platform/process.h"
#include "record_lua/bindings.h"
#include "sandbox/lua_numbers.h"

MYCO_API int luaopen_kafka(lua_State *L);

struct ka_lua_client *ka_check_client(lua_State *L)
{
    struct ka_lua_client *self = luaL_checkudata(L, 1, KA_CLIENT_METATABLE);
    luaL_argcheck(L, self->client, 1, "the Kafka client is closed");
    return self;
}

static int close_client(lua_State *L)
{
    struct ka_lua_client *self = luaL_checkudata(L, 1, KA_CLIENT_METATABLE);
    if (self->client) ka_close(self->client);
    self->client = NULL;
    myco_buf_free(&self->transaction_messages);
    myco_buf_free(&self->scratch);
    myco_buf_free(&self->key);
    myco_buf_free(&self->old_key);
    myco_buf_free(&self->schema);
    return 0;
}

/* Sets a fallback CA file, unless the user chose the CAs with ssl.ca.pem or SSL_CERT_DIR. */
static void set_default_ca(lua_State *L, int settings, rd_kafka_conf_t *conf)
{
    char path_buffer[MYCO_INSTALLED_PATH_MAX];
    bool has_ca =
        lua_getfield(L, settings, "ssl.ca.pem") != LUA_TNIL || myco_os_getenv("SSL_CERT_DIR");
    lua_pop(L, 1);
    const char *ca_file = has_ca ? NULL : myco_fallback_ca_file(path_buffer);
    if (ca_file) rd_kafka_conf_set(conf, "ssl.ca.location", ca_file, NULL, 0);
}

/* Builds a configuration. For an invalid setting, pushes nil and a message, and returns NULL. */
static rd_kafka_conf_t *read_settings(lua_State *L, int table)
{
    char reason[KA_TEXT_MAX];
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set_default_ca(L, table, conf);
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) {
        const char *name = lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) : "?";
        const char *value = lua_tostring(L, -1); /* converts a number in place */
        if (value && !rd_kafka_conf_set(conf, name, value, reason, sizeof reason)) continue;
        rd_kafka_conf_destroy(conf);
        lua_pushnil(L);
        lua_pushstring(L,
            value ? reason : "each value of a Kafka client setting must be a string or a number");
        return NULL;
    }
    return conf;
}

/* open(is_producer, timeout_ms, settings): returns a client. Call take() to learn if it opened. */
static int open_client(lua_State *L)
{
    bool is_producer = lua_toboolean(L, 1);
    lua_Integer timeout_ms = myco__check_integer(L, 2, "timeout", 0, INT64_MAX);
    luaL_checktype(L, 3, LUA_TTABLE);
    struct ka_lua_client *self = record_new_userdata(L, sizeof *self, KA_CLIENT_METATABLE, 0);
    rd_kafka_conf_t *conf = read_settings(L, 3);
    if (!conf) return 2;
    self->client = ka_open(conf, is_producer, timeout_ms);
    if (!self->client)
        return luaL_error(L, "cannot start a thread for the Kafka client: %s", strerror(errno));
    return 1;
}

/* event(): returns a descriptor, for io/poll.lua, that is readable when a response is ready. */
static int push_response_fd(lua_State *L)
{
    lua_pushinteger(L, ka_response_wakeup(ka_check_client(L)->client));
    return 1;
}

/* arrived(): returns a descriptor that is readable when messages or asynchronous errors arrive. */
static int push_message_fd(lua_State *L)
{
    lua_pushinteger(L, ka_arrival_wakeup(ka_check_client(L)->client));
    return 1;
}

static void append_string_arg(lua_State *L, struct myco_buf *args, int index)
{
    struct myco_slice text;
    text.data = lua_tolstring(L, index, &text.size);
    myco_buf_slice(args, text);
}

struct partition_offset {
    uint32_t partition;
    int64_t offset;
};

/* Reads a partition and an offset from the list on top of the stack, starting at `index`. */
static struct partition_offset read_position(lua_State *L, int index)
{
    lua_rawgeti(L, -1, index);
    lua_rawgeti(L, -2, index + 1);
    struct partition_offset position = {
        .partition = (uint32_t)myco__check_integer(L, -2, "partition", 0, INT32_MAX),
        .offset = myco__check_i64(L, -1, "offset")};
    lua_pop(L, 2);
    return position;
}

/* Raises an error for an invalid position, before the caller has a buffer that it would leak. */
static void check_positions(lua_State *L, int list, int index)
{
    luaL_checktype(L, list, LUA_TTABLE);
    for (lua_Integer i = 1; lua_rawgeti(L, list, i) == LUA_TTABLE; i++) {
        read_position(L, index);
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
}

static void append_position(struct myco_buf *args, struct partition_offset position)
{
    myco_buf_u32(args, position.partition);
    myco_buf_u64(args, (uint64_t)position.offset);
}

static int submit_for_topic(lua_State *L, enum ka_request_type type)
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_buf args = {0};
    luaL_checkstring(L, 2);
    append_string_arg(L, &args, 2);
    ka_submit(self->client, type, &args);
    return 0;
}

static int get_partitions(lua_State *L) /* Lua: list_partitions(topic) */
{
    return submit_for_topic(L, KA_GET_PARTITIONS);
}

static int get_cleanup_policy(lua_State *L) /* Lua: topic_config(topic) */
{
    return submit_for_topic(L, KA_GET_CLEANUP_POLICY);
}

static int offsets_for_time(lua_State *L) /* Lua: find(topic, ms) */
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_buf args = {0};
    luaL_checkstring(L, 2);
    lua_Integer time_ms = myco__check_i64(L, 3, "time_ms");
    append_string_arg(L, &args, 2);
    myco_buf_u64(&args, (uint64_t)time_ms);
    ka_submit(self->client, KA_FIND_OFFSETS, &args);
    return 0;
}

static int start_consuming(lua_State *L) /* Lua: start(topic, { { partition, offset }, … }) */
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_buf args = {0};
    luaL_checkstring(L, 2);
    check_positions(L, 3, 1);
    append_string_arg(L, &args, 2);
    myco_buf_u32(&args, (uint32_t)lua_rawlen(L, 3));
    for (lua_Integer i = 1; lua_rawgeti(L, 3, i) == LUA_TTABLE; i++) {
        append_position(&args, read_position(L, 1));
        lua_pop(L, 1);
    }
    ka_submit(self->client, KA_START_CONSUMING, &args);
    return 0;
}

static int resume_fetch(lua_State *L) /* Lua: wake_fetcher(index) */
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_buf args = {0};
    lua_Integer index = myco__check_i64(L, 2, "index");
    luaL_argcheck(L, index >= 1 && (size_t)index <= ka_partition_count(self->client), 2,
        "the Kafka message index is out of range");
    myco_buf_u32(&args, (uint32_t)index - 1);
    ka_submit(self->client, KA_RESUME_FETCH, &args);
    return 0;
}

/* Lua: commit_offsets({ { topic, partition, offset }, … }) */
static int commit_offsets(lua_State *L)
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_buf args = {0};
    check_positions(L, 2, 2);
    myco_buf_u32(&args, (uint32_t)lua_rawlen(L, 2));
    for (lua_Integer i = 1; lua_rawgeti(L, 2, i) == LUA_TTABLE; i++) {
        lua_rawgeti(L, 3, 1);
        append_string_arg(L, &args, 4);
        lua_pop(L, 1);
        append_position(&args, read_position(L, 2));
        lua_pop(L, 1);
    }
    ka_submit(self->client, KA_COMMIT_OFFSETS, &args);
    return 0;
}

/* Lua: create_topic(topic, partitions, { { name, value }, … }) */
static int create_topic(lua_State *L)
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_buf args = {0};
    luaL_checkstring(L, 2);
    lua_Integer partitions = myco__check_integer(L, 3, "partitions", INT32_MIN, INT32_MAX);
    luaL_checktype(L, 4, LUA_TTABLE);
    append_string_arg(L, &args, 2);
    myco_buf_u32(&args, (uint32_t)partitions);
    myco_buf_u32(&args, (uint32_t)lua_rawlen(L, 4));
    for (lua_Integer i = 1; lua_rawgeti(L, 4, i) == LUA_TTABLE; i++) {
        lua_rawgeti(L, 5, 1);
        lua_rawgeti(L, 5, 2);
        append_string_arg(L, &args, 6);
        append_string_arg(L, &args, 7);
        lua_pop(L, 3);
    }
    ka_submit(self->client, KA_CREATE_TOPIC, &args);
    return 0;
}

static int init_transactions(lua_State *L)
{
    ka_submit(ka_check_client(L)->client, KA_INIT_TRANSACTIONS, &(struct myco_buf){0});
    return 0;
}

static int list_topics(lua_State *L)
{
    ka_submit(ka_check_client(L)->client, KA_LIST_TOPICS, &(struct myco_buf){0});
    return 0;
}

static int stop_consuming(lua_State *L)
{
    ka_submit(ka_check_client(L)->client, KA_STOP_CONSUMING, &(struct myco_buf){0});
    return 0;
}

static int submit_shutdown(lua_State *L)
{
    ka_submit(ka_check_client(L)->client, KA_SHUT_DOWN, &(struct myco_buf){0});
    return 0;
}

static int send_transaction(lua_State *L)
{
    struct ka_lua_client *self = ka_check_client(L);
    ka_submit(self->client, KA_SEND_TRANSACTION, &self->transaction_messages);
    return 0;
}

int ka_push_error(lua_State *L, const struct ka_error *error)
{
    lua_pushnil(L);
    lua_createtable(L, 0, 3);
    myco__set_string_field(L, "name", rd_kafka_err2name(error->code));
    myco__set_string_field(L, "message", error->message);
    myco__set_boolean(L, "fatal", error->is_fatal);
    return 2;
}

/* take(): returns the response's items, false if it is not ready, or nil and an error table. */
static int take_response(lua_State *L)
{
    const struct ka_response *response = ka_response(ka_check_client(L)->client);
    if (!response) {
        lua_pushboolean(L, 0);
        return 1;
    }
    if (response->error.code) return ka_push_error(L, &response->error);
    struct myco_reader items =
        myco_reader(response->encoded_items.data, response->encoded_items.size);
    lua_newtable(L);
    for (lua_Integer count = 1; myco_read_left(&items) > 0; count++) {
        if (response->numbers_per_item == 0) {
            struct myco_slice name = myco_read_slice(&items);
            lua_pushlstring(L, name.data, name.size);
        } else {
            lua_createtable(L, (int)response->numbers_per_item, 0);
        }
        for (unsigned i = 1; i <= response->numbers_per_item; i++) {
            lua_pushinteger(L, (lua_Integer)myco_read_u64(&items));
            lua_rawseti(L, -2, i);
        }
        lua_rawseti(L, -2, count);
    }
    return 1;
}

/* take_error(): returns nil and the last asynchronous error since the previous call, or true. */
static int take_error(lua_State *L)
{
    struct ka_error error = ka_error(ka_check_client(L)->client);
    if (error.code) return ka_push_error(L, &error);
    lua_pushboolean(L, 1);
    return 1;
}

static int push_consumer_lag(lua_State *L) /* Lua: behind(index, offset) */
{
    struct ka_client *client = ka_check_client(L)->client;
    lua_Integer index = myco__check_i64(L, 2, "index");
    luaL_argcheck(L, index >= 1 && (size_t)index <= ka_partition_count(client), 2,
        "the Kafka message index is out of range");
    lua_pushinteger(L, ka_consumer_lag(client, (size_t)index - 1, myco__check_i64(L, 3, "offset")));
    return 1;
}

int luaopen_kafka(lua_State *L)
{
    static const luaL_Reg methods[] = {{"event", push_response_fd}, {"arrived", push_message_fd},
        {"list_partitions", get_partitions}, {"find", offsets_for_time}, {"start", start_consuming},
        {"stop", stop_consuming}, {"topics", list_topics}, {"peek", ka_lua_peek_fingerprint},
        {"wake_fetcher", resume_fetch}, {"commit_offsets", commit_offsets},
        {"create_topic", create_topic}, {"topic_config", get_cleanup_policy},
        {"begin", init_transactions}, {"draft", ka_draft_messages}, {"add", ka_lua_add_message},
        {"send", send_transaction}, {"take", take_response}, {"read", ka_lua_read_messages},
        {"take_error", take_error}, {"behind", push_consumer_lag}, {"finish", submit_shutdown},
        {"close", close_client}, {"__gc", close_client}, {"__close", close_client}, {NULL, NULL}};
    connector_define_type(L, KA_CLIENT_METATABLE, methods);
    lua_newtable(L);
    myco__set_function_field(L, "open", open_client);
    myco__set_integer_field(L, "version", rd_kafka_version());
    return 1;
}
