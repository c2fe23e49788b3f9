/* Encodes records as Kafka messages. See encode_messages.h. */
#include "connectors/kafka/encode_messages.h"

#include "connectors/batch.h"
#include "connectors/kafka/debezium.h"
#include "platform/clock.h"
#include "record/nested_json.h"
#include "record/value.h"
#include "record/writer.h"

struct rec_cell ka_draft_get_field(struct ka_draft *draft, struct myco_slice name)
{
    int index = name.data ? rec_find_by_name(draft->batch, draft->row, name) : -1;
    if (index < 0) return (struct rec_cell){.type = REC_ABSENT};
    return draft->batch->cells[draft->row->first_cell + (uint32_t)index];
}

bool ka_draft_field_equals(struct ka_draft *draft, const char *name, const char *expected)
{
    struct rec_cell cell = ka_draft_get_field(draft, myco_str(name));
    return cell.type == REC_STRING &&
           rec_text_equals(rec_plain_text(draft->batch, &cell), expected);
}

struct rec_cell ka_draft_old_value(
    struct ka_draft *draft, struct myco_slice name, struct rec_cell current)
{
    struct rec_batch *batch = draft->batch;
    struct rec_cell old = ka_draft_get_field(draft, myco_str("_old"));
    struct rec_json_iter iter = rec_json_iter(batch, &old);
    for (; old.type == REC_MAP && rec_json_iter_next(&iter); iter.data = batch->data) {
        struct rec_cell value = rec_json_iter_cell(&iter),
                        key_cell = {.key_offset = iter.key_offset, .id = REC_NO_ID};
        struct myco_slice key = rec_cell_name(batch, &key_cell);
        if (key.size != name.size || memcmp(key.data, name.data, key.size) != 0) continue;
        /* An old value that is not base64 stays as it is. */
        if (current.type == REC_BYTES) (void)debezium_read_bytes(batch, &value);
        return value;
    }
    return current;
}

struct myco_slice ka_draft_key_name(struct ka_draft *draft, int position)
{
    struct myco_slice name = {0};
    lua_getfield(draft->L, draft->route_index, "key");
    lua_rawgeti(draft->L, -1, position);
    name.data = lua_tolstring(draft->L, -1, &name.size); /* The Lua table keeps it alive. */
    lua_pop(draft->L, 2);
    return name;
}

static struct myco_slice cell_text(struct rec_batch *batch, struct rec_cell cell)
{
    if (rec_is_null(cell)) return (struct myco_slice){0};
    if (cell.type == REC_TRUE || cell.type == REC_FALSE)
        return myco_str(cell.type == REC_TRUE ? "true" : "false");
    return rec_plain_text(batch, &cell);
}

static void write_nullable(struct myco_buf *out, struct myco_slice bytes)
{
    myco_buf_u8(out, bytes.data != NULL);
    myco_buf_slice(out, bytes.data ? bytes : myco_str(""));
}

static void write_headers(struct ka_draft *draft, struct ka_header extra)
{
    struct myco_buf *out = &draft->owner->transaction_messages;
    struct rec_batch *batch = draft->batch;
    struct rec_cell map = ka_draft_get_field(draft, draft->headers_field);
    if (map.type != REC_MAP) map = rec_null();
    struct rec_json_iter iter = rec_json_iter(batch, &map);
    uint32_t header_count = extra.name.data != NULL;
    while (rec_json_iter_next(&iter)) header_count++;
    myco_buf_u32(out, header_count);
    for (iter = rec_json_iter(batch, &map); rec_json_iter_next(&iter); iter.data = batch->data) {
        struct rec_cell value = rec_json_iter_cell(&iter),
                        key_cell = {.key_offset = iter.key_offset, .id = REC_NO_ID};
        myco_buf_slice(out, rec_cell_name(batch, &key_cell));
        write_nullable(out, cell_text(batch, value));
    }
    if (!extra.name.data) return;
    myco_buf_slice(out, extra.name);
    write_nullable(out, extra.value);
}

void ka_draft_add_message(struct ka_draft *draft, const struct ka_message *message)
{
    struct myco_buf *out = &draft->owner->transaction_messages;
    size_t start_size = out->size;
    myco_buf_slice(out, draft->topic);
    myco_buf_u32(out, message->to_first_partition ? 0 : (uint32_t)RD_KAFKA_PARTITION_UA);
    write_nullable(out, message->key);
    write_nullable(out, message->value);
    write_headers(draft, message->header);
    if (out->size - start_size > draft->largest_size) draft->largest_size = out->size - start_size;
}

void ka_draft_add_tombstone(struct ka_draft *draft, struct myco_slice key)
{
    struct ka_message message = {.key = key};
    struct myco_slice table = ka_get_string(draft->L, draft->route_index, "name");
    if (table.size) message.header = (struct ka_header){myco_str(KA_TABLE_HEADER), table};
    ka_draft_add_message(draft, &message);
}

/* Copies a value's text into `to`, because the original moves when the batch's buffer grows. */
static struct myco_slice copy_cell_text(
    struct ka_draft *draft, struct myco_buf *to, struct rec_cell cell)
{
    struct myco_slice text = cell_text(draft->batch, cell);
    if (!text.size) return text.data ? myco_str("") : text;
    myco_buf_clear(to);
    myco_buf_bytes(to, text.data, text.size);
    return myco_buf_unchecked_slice(to);
}

static void write_plain_message(struct ka_draft *draft)
{
    struct ka_lua_client *self = draft->owner;
    struct myco_slice key_name = ka_draft_key_name(draft, 1);
    struct rec_cell key = ka_draft_get_field(draft, key_name);
    struct ka_message message = {.key = copy_cell_text(draft, &self->key, key)};
    bool is_delete = message.key.data && ka_draft_field_equals(draft, "_op", "delete");
    if (!is_delete && draft->value_field.data) {
        message.value = cell_text(draft->batch, ka_draft_get_field(draft, draft->value_field));
    } else if (!is_delete) {
        myco_buf_clear(&self->scratch);
        rec_write_json_row(&self->scratch, draft->batch, draft->row);
        message.value = myco_buf_unchecked_slice(&self->scratch);
    }
    if (message.key.data && !message.value.data)
        ka_draft_add_tombstone(draft, message.key);
    else
        ka_draft_add_message(draft, &message);
    if (!message.key.data || !ka_draft_field_equals(draft, "_op", "update")) return;
    struct myco_slice old =
        copy_cell_text(draft, &self->old_key, ka_draft_old_value(draft, key_name, key));
    if (old.data &&
        (old.size != message.key.size || memcmp(old.data, message.key.data, old.size) != 0))
        ka_draft_add_tombstone(draft, old);
}

/* Pushes the topic and key settings ("route") of the record's table. If there are none, pushes nil,
 * and adds the table's name to the set at the stack index `missing`. */
static bool push_table_route(struct ka_draft *draft, int routes, int missing)
{
    lua_State *L = draft->L;
    struct rec_cell table = ka_draft_get_field(draft, myco_str("_table"));
    struct myco_slice name =
        table.type == REC_STRING ? cell_text(draft->batch, table) : myco_str("");
    lua_pushlstring(L, name.data, name.size);
    if (lua_rawget(L, routes) == LUA_TTABLE) return true;
    lua_pushlstring(L, name.data, name.size);
    lua_pushboolean(L, 1);
    lua_rawset(L, missing);
    return false;
}

static void add_rejection(
    struct ka_draft *draft, uint32_t row, lua_Integer size_max, int rejections)
{
    lua_State *L = draft->L;
    lua_createtable(L, 0, 2);
    lua_pushinteger(L, (lua_Integer)row + 1);
    lua_setfield(L, -2, "row");
    if (draft->error)
        lua_pushstring(L, draft->error);
    else
        lua_pushfstring(L,
            "the message has %I bytes, which exceeds the size limit in the `largest` option (%I "
            "bytes)",
            (lua_Integer)draft->largest_size, size_max);
    lua_setfield(L, -2, "reason");
    lua_rawseti(L, rejections, (lua_Integer)lua_rawlen(L, rejections) + 1);
}

/* draft(batch, options, routes): encodes the records as the messages of the next transaction.
 * Returns a list of { row =, reason = } for the records that cannot be sent, and the set of tables
 * that `routes` lacks. If that set is not empty, add their routes and call it again. */
int ka_draft_messages(lua_State *L)
{
    enum { OPTIONS = 3, ROUTES, REJECTIONS, MISSING, ROUTE };
    struct ka_lua_client *self = ka_check_client(L);
    struct ka_draft draft = {
        .L = L, .owner = self, .batch = connector_check_batch(L, 2), .route_index = ROUTE};
    luaL_checktype(L, OPTIONS, LUA_TTABLE);
    luaL_checktype(L, ROUTES, LUA_TTABLE);
    lua_getfield(L, OPTIONS, "largest");
    lua_Integer size_max = myco__opt_i64(L, -1, "largest", 0);
    draft.value_field = ka_get_string(L, OPTIONS, "value");
    draft.headers_field = ka_get_string(L, OPTIONS, "headers");
    bool is_debezium = rec_text_equals(ka_get_string(L, OPTIONS, "as"), "debezium");
    draft.now_ms = (int64_t)(myco_os_wall_ns() / 1000000);
    myco_buf_clear(&self->transaction_messages);
    lua_settop(L, ROUTES);
    lua_newtable(L);
    lua_newtable(L);
    for (uint32_t i = 0; i < draft.batch->row_count; i++, lua_settop(L, MISSING)) {
        size_t start_size = self->transaction_messages.size;
        draft.row = &draft.batch->rows[i];
        if (draft.row->flags || !push_table_route(&draft, ROUTES, MISSING)) continue;
        draft.topic = ka_get_string(L, ROUTE, "topic");
        draft.largest_size = 0;
        draft.error = NULL;
        (is_debezium ? debezium_write : write_plain_message)(&draft);
        if (self->transaction_messages.failed || self->scratch.failed || self->key.failed ||
            self->old_key.failed || self->schema.failed || draft.batch->failed)
            return luaL_error(L, "out of memory while encoding a batch of Kafka messages");
        if (!draft.error && draft.largest_size <= (size_t)size_max) continue;
        add_rejection(&draft, i, size_max, REJECTIONS);
        self->transaction_messages.size = start_size;
    }
    return 2;
}

/* add(topic, key, value): adds a message for the topic's first partition to the next transaction.
 * If `value` is nil, the message is a tombstone. */
int ka_lua_add_message(lua_State *L)
{
    struct ka_lua_client *self = ka_check_client(L);
    struct myco_slice topic, key, value = {0};
    topic.data = luaL_checklstring(L, 2, &topic.size);
    key.data = luaL_checklstring(L, 3, &key.size);
    if (!lua_isnoneornil(L, 4)) value.data = luaL_checklstring(L, 4, &value.size);
    myco_buf_slice(&self->transaction_messages, topic);
    myco_buf_u32(&self->transaction_messages, 0);
    write_nullable(&self->transaction_messages, key);
    write_nullable(&self->transaction_messages, value);
    myco_buf_u32(&self->transaction_messages, 0);
    if (self->transaction_messages.failed)
        return luaL_error(L, "out of memory while encoding a Kafka message");
    return 0;
}
