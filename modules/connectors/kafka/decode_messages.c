/* Converts received Kafka messages to records. */
#include "base/hash.h"
#include "base/utf8.h"
#include "connectors/batch.h"
#include "connectors/kafka/debezium.h"
#include "record/datetime.h"
#include "record/json_string.h"
#include "sandbox/lua_numbers.h"

/* Adds a field to the last record. Returns NULL if the field is not wanted, or without memory. */
static struct rec_cell *add_field(struct rec_batch *batch, struct myco_slice name)
{
    return name.data ? rec_ensure_by_name(batch, &batch->rows[batch->row_count - 1], name) : NULL;
}

static void put_text(
    struct rec_batch *batch, struct myco_slice name, enum rec_type type, struct myco_slice text)
{
    struct rec_cell *cell = add_field(batch, name);
    if (cell) rec_set_text(batch, cell, type, text);
}

static void put_number_field(struct rec_batch *batch, struct myco_slice name, int64_t number)
{
    char digits[24];
    int text_size = snprintf(digits, sizeof digits, "%lld", (long long)number);
    put_text(batch, name, REC_INTEGER, (struct myco_slice){digits, (size_t)text_size});
}

/* Stores valid UTF-8 as a string, and anything else as bytes. `flags` are added to the cell. */
static void put_bytes(
    struct rec_batch *batch, struct myco_slice name, struct myco_slice bytes, uint8_t flags)
{
    struct rec_cell *cell = add_field(batch, name);
    if (!cell) return;
    rec_set_text(batch, cell, myco_is_utf8(bytes.data, bytes.size) ? REC_STRING : REC_BYTES, bytes);
    cell->flags |= flags;
}

void ka_put_time(struct rec_batch *batch, struct myco_slice name, int64_t ms)
{
    char text[REC_DATETIME_TEXT_MAX];
    if (!name.data || ms < 0) return;
    struct rec_datetime moment = rec_datetime_utc(ms / 1000, (uint32_t)(ms % 1000) * 1000000, 3);
    put_text(
        batch, name, REC_TIMESTAMP, (struct myco_slice){text, rec_datetime_write(&moment, text)});
}

static void write_header_as_json_string(struct myco_buf *out, struct myco_slice value)
{
    myco_buf_u8(out, '"');
    if (myco_is_utf8(value.data, value.size))
        rec_json_escape(out, value);
    else
        rec_write_base64(out, value);
    myco_buf_u8(out, '"');
}

/* Stores the headers as a map, such as {"trace":"7f"}. If a name repeats, the last value wins. */
static void put_headers(struct rec_batch *batch, struct myco_slice name,
    const rd_kafka_message_t *message, struct myco_buf *out)
{
    rd_kafka_headers_t *headers;
    const char *key;
    const void *value;
    size_t value_size;
    if (!name.data || rd_kafka_message_headers(message, &headers)) return;
    myco_buf_clear(out);
    myco_buf_u8(out, '{');
    for (size_t i = 0; !rd_kafka_header_get_all(headers, i, &key, &value, &value_size); i++) {
        const void *last = NULL;
        size_t last_size;
        rd_kafka_header_get_last(headers, key, &last, &last_size);
        if (last != value) continue;
        if (out->size > 1) myco_buf_u8(out, ',');
        write_header_as_json_string(out, myco_str(key));
        myco_buf_u8(out, ':');
        if (value)
            write_header_as_json_string(out, (struct myco_slice){value, value_size});
        else
            myco_buf_bytes(out, "null", 4);
    }
    myco_buf_u8(out, '}');
    put_text(batch, name, REC_MAP, myco_buf_as_slice(out));
}

struct field_names { /* A name whose `data` is NULL omits the field. */
    struct myco_slice key, value, topic, partition, offset, time, headers;
};

struct myco_slice ka_get_string(lua_State *L, int table, const char *field)
{
    struct myco_slice name = {0};
    lua_getfield(L, table, field);
    name.data = lua_tolstring(L, -1, &name.size); /* The table keeps the string alive. */
    lua_pop(L, 1);
    return name;
}

struct myco_slice ka_table_name_from_header(const rd_kafka_message_t *message)
{
    rd_kafka_headers_t *headers;
    struct myco_slice name = {0};
    if (rd_kafka_message_headers(message, &headers) ||
        rd_kafka_header_get_last(headers, KA_TABLE_HEADER, &name.data, &name.size) ||
        !myco_is_utf8(name.data, name.size))
        return (struct myco_slice){0};
    return name;
}

static void put_message(
    struct rec_batch *batch, const struct field_names *names, const rd_kafka_message_t *message)
{
    /* A binary key can begin with \x by chance, and a bytea column would decode untyped text. */
    struct myco_slice key = {message->key, message->key_len};
    bool looks_hex = key.size >= 2 && memcmp(key.data, "\\x", 2) == 0;
    if (key.data) put_bytes(batch, names->key, key, looks_hex ? 0 : REC_UNTYPED);
    if (message->payload) {
        put_bytes(batch, names->value, (struct myco_slice){message->payload, message->len}, 0);
        return;
    }
    struct myco_slice table = ka_table_name_from_header(message);
    put_text(batch, myco_str("_op"), REC_STRING, myco_str("delete"));
    if (table.data) put_text(batch, myco_str("_table"), REC_STRING, table);
}

/* Converts a Debezium message to a change record. Returns false to stop at an invalid message. */
static bool put_change_record(struct debezium_reader *reader, struct rec_batch *batch,
    const rd_kafka_message_t *message, struct myco_buf *scratch)
{
    enum debezium_parse_result result = debezium_read(reader, batch, message, scratch);
    if (result == DEBEZIUM_CHANGE || batch->failed) return true;
    if (result == DEBEZIUM_NO_CHANGE || !reader->keeps_invalid) {
        batch->row_count--;
        return result == DEBEZIUM_NO_CHANGE;
    }
    struct rec_row *row = &batch->rows[batch->row_count - 1];
    row->line_size = (uint32_t)(message->payload ? message->len : message->key_len);
    row->line_offset = rec_batch_add_text(
        batch, message->payload ? message->payload : message->key, row->line_size);
    rec_fail_row(batch, row, "offset %lld: %s", (long long)message->offset, reader->reason);
    return true;
}

/* Adds a message as a record; `reader` is NULL for plain messages. Returns false to stop. */
static bool add_record(struct rec_batch *batch, const struct field_names *names,
    struct debezium_reader *reader, const rd_kafka_message_t *message, struct myco_buf *scratch)
{
    uint32_t rows_before = batch->row_count;
    if (!rec_row_add(batch, 0, 0)) return true;
    if (!reader)
        put_message(batch, names, message);
    else if (!put_change_record(reader, batch, message, scratch))
        return false;
    if (batch->row_count == rows_before) return true;
    put_text(batch, names->topic, REC_STRING, myco_str(rd_kafka_topic_name(message->rkt)));
    put_number_field(batch, names->partition, message->partition);
    put_number_field(batch, names->offset, message->offset);
    ka_put_time(batch, names->time, rd_kafka_message_timestamp(message, NULL));
    put_headers(batch, names->headers, message, scratch);
    return true;
}

/* Identifies a message. A different fingerprint at one offset means the topic was recreated. */
struct message_fingerprint {
    int64_t offset, time_ms, hash;
};

static struct message_fingerprint fingerprint_of(const rd_kafka_message_t *message)
{
    uint64_t key = myco_hash(message->key ? message->key : "", message->key_len);
    uint64_t value = myco_hash(message->payload ? message->payload : "", message->len);
    /* The hash is saved in a JSON checkpoint, so it is cut to 48 bits, which parsers keep exact. */
    return (struct message_fingerprint){message->offset, rd_kafka_message_timestamp(message, NULL),
        (int64_t)(myco_hash_mix(key, value) >> 16)};
}

static void push_fingerprint(lua_State *L, struct message_fingerprint fingerprint)
{
    lua_createtable(L, 0, 3);
    myco__set_integer_field(L, "offset", fingerprint.offset);
    myco__set_integer_field(L, "time", fingerprint.time_ms);
    myco__set_integer_field(L, "hash", fingerprint.hash);
}

static int push_message_error(lua_State *L, const rd_kafka_message_t *message)
{
    struct ka_error error = {.code = message->err};
    snprintf(error.message, sizeof error.message, "%s", rd_kafka_message_errstr(message));
    return ka_push_error(L, &error);
}

/* peek(index): returns the fingerprint of a partition's next message, without consuming it. Returns
 * false if none has arrived, or nil and an error. The end of the partition is an error. */
int ka_lua_peek_fingerprint(lua_State *L)
{
    struct ka_lua_client *self = ka_check_client(L);
    lua_Integer index = myco__check_i64(L, 2, "index");
    luaL_argcheck(L, index >= 1 && (size_t)index <= ka_partition_count(self->client), 2,
        "the Kafka message index is out of range");
    const rd_kafka_message_t *message = ka_peek_message(self->client, (size_t)index - 1);
    if (message && message->err) return push_message_error(L, message);
    if (message)
        push_fingerprint(L, fingerprint_of(message));
    else
        lua_pushboolean(L, 0);
    return 1;
}

/* Fills `reader` from the Debezium options table at `index`. Returns NULL if there is no table. */
static struct debezium_reader *load_reader(lua_State *L, int index, struct debezium_reader *reader)
{
    if (!lua_istable(L, index)) return NULL;
    lua_getfield(L, index, "deleted");
    lua_getfield(L, index, "has_many_partitions");
    lua_getfield(L, index, "keeps_invalid");
    *reader = (struct debezium_reader){.deleted_key_hash = lua_tointeger(L, -3),
        .has_many_partitions = lua_toboolean(L, -2),
        .keeps_invalid = lua_toboolean(L, -1)};
    lua_pop(L, 3);
    return reader;
}

static int push_decode_error(lua_State *L, const rd_kafka_message_t *message, const char *reason)
{
    struct ka_error error = {.code = RD_KAFKA_RESP_ERR__VALUE_DESERIALIZATION};
    snprintf(
        error.message, sizeof error.message, "offset %lld: %s", (long long)message->offset, reason);
    return ka_push_error(L, &error);
}

/* Returns whether over one offset is missing before `message`. One may be a transaction marker. */
static bool follows_offset_gap(const rd_kafka_message_t *message, int64_t expected, int64_t stop)
{
    if (message->err && message->err != RD_KAFKA_RESP_ERR__PARTITION_EOF) return false;
    return (message->offset < stop ? message->offset : stop) - expected > 1;
}

/* read(index, batch, names, size, stop, debezium, from): appends a partition's next messages to the
 * batch, up to about `size` bytes or the offset `stop`. Returns the next offset, an end flag and
 * the last message's fingerprint, if any; or nil and an error. If the expected offset `from` is
 * given, reading stops at a gap in the offsets, with the error _NOENT if nothing was read. */
int ka_lua_read_messages(lua_State *L)
{
    struct ka_lua_client *self = ka_check_client(L);
    lua_Integer index = myco__check_i64(L, 2, "index"),
                size_max = myco__check_i64(L, 5, "size_max");
    lua_Integer stop_offset = myco__check_i64(L, 6, "stop_offset"), next = -1,
                from = myco__opt_i64(L, 8, "from", -1);
    struct rec_batch *batch = connector_check_batch(L, 3);
    luaL_checktype(L, 4, LUA_TTABLE);
    luaL_argcheck(L, index >= 1 && (size_t)index <= ka_partition_count(self->client), 2,
        "the Kafka message index is out of range");
    struct field_names names = {ka_get_string(L, 4, "key"), ka_get_string(L, 4, "value"),
        ka_get_string(L, 4, "topic"), ka_get_string(L, 4, "partition"),
        ka_get_string(L, 4, "offset"), ka_get_string(L, 4, "time"), ka_get_string(L, 4, "headers")};
    const rd_kafka_message_t *message;
    bool is_end = false;
    struct message_fingerprint last = {.offset = -1};
    struct debezium_reader state, *reader = load_reader(L, 7, &state);
    while (batch->size < size_max &&
           (message = ka_peek_message(self->client, (size_t)index - 1)) != NULL) {
        bool is_eof = message->err == RD_KAFKA_RESP_ERR__PARTITION_EOF;
        if (from >= 0 && follows_offset_gap(message, next < 0 ? from : next, stop_offset)) {
            if (next < 0)
                return ka_push_error(L, &(struct ka_error){.code = RD_KAFKA_RESP_ERR__NOENT});
            is_end = false;
            break;
        } else if (is_eof && message->offset <= stop_offset) {
            is_end = true;
            next = message->offset; /* Skips any transaction commit records at the end. */
        } else if (message->err && !is_eof) {
            if (next >= 0) break; /* Return the messages before the error; report it next time. */
            int results = push_message_error(L, message);
            ka_pop_message(self->client, (size_t)index - 1);
            return results;
        } else if (message->offset >= stop_offset) {
            is_end = false;
            next = stop_offset;
            break;
        } else if (!add_record(batch, &names, reader, message, &self->scratch)) {
            if (next < 0) return push_decode_error(L, message, state.reason);
            is_end = false;
            break;
        } else {
            is_end = false;
            next = message->offset + 1;
            last = fingerprint_of(message);
            if (batch->failed)
                return luaL_error(L, "the Kafka messages exceed the maximum batch size");
        }
        ka_pop_message(self->client, (size_t)index - 1);
    }
    if (reader) {
        lua_pushinteger(L, reader->deleted_key_hash);
        lua_setfield(L, 7, "deleted");
    }
    lua_pushinteger(L, next);
    lua_pushboolean(L, is_end);
    if (last.offset < 0) return 2;
    push_fingerprint(L, last);
    return 3;
}
