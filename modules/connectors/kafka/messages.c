/* Messages as records, and records as messages. */
#include <string.h>

#include "base/hash.h"
#include "connectors/batch.h"
#include "connectors/kafka/lua_client.h"
#include "record/datetime.h"
#include "record/json_string.h"
#include "record/nested_json.h"
#include "record/writer.h"

static struct myco_slice slice_of(const char *text)
{
    return (struct myco_slice){text, strlen(text)};
}

/* ── Messages as records ── */

/* A field that the message gives; NULL: nobody wants it, or there is no memory. */
static struct rec_cell *field(struct rec_batch *batch, struct myco_slice name)
{
    return name.data ? rec_field_name(batch, &batch->rows[batch->row_count - 1], name) : NULL;
}

static void put_text(
    struct rec_batch *batch, struct myco_slice name, enum rec_type type, struct myco_slice text)
{
    struct rec_cell *cell = field(batch, name);
    if (cell) rec_set_text(batch, cell, type, text);
}

static void put_number(struct rec_batch *batch, struct myco_slice name, int64_t number)
{
    char digits[24];
    int size = snprintf(digits, sizeof digits, "%lld", (long long)number);
    put_text(batch, name, REC_INTEGER, (struct myco_slice){digits, (size_t)size});
}

/* What is no text are bytes. A key may be a number that was written as text. */
static void put_bytes(
    struct rec_batch *batch, struct myco_slice name, struct myco_slice bytes, uint8_t flags)
{
    struct rec_cell *cell = field(batch, name);
    if (!cell) return;
    rec_set_text(batch, cell, rec_is_utf8(bytes.data, bytes.size) ? REC_STRING : REC_BYTES, bytes);
    cell->flags |= flags;
}

static void put_time(
    struct rec_batch *batch, struct myco_slice name, const rd_kafka_message_t *message)
{
    rd_kafka_timestamp_type_t type;
    int64_t ms = rd_kafka_message_timestamp(message, &type);
    char text[REC_MOMENT_TEXT_MAX];
    if (!name.data || type == RD_KAFKA_TIMESTAMP_NOT_AVAILABLE || ms < 0) return;
    struct rec_moment moment = {.second = ms / 1000,
        .nano = (uint32_t)(ms % 1000) * 1000000,
        .digits = 3,
        .date = true,
        .time = true,
        .zone = true};
    put_text(
        batch, name, REC_TIMESTAMP, (struct myco_slice){text, rec_moment_write(&moment, text)});
}

static void write_header(struct myco_buf *out, struct myco_slice value)
{
    myco_buf_u8(out, '"');
    if (rec_is_utf8(value.data, value.size))
        rec_escape(out, value);
    else
        rec_base64(out, value);
    myco_buf_u8(out, '"');
}

/* As a map: {"trace":"7f"}; of several with one name the last one counts. */
static void put_headers(struct rec_batch *batch, struct myco_slice name,
    const rd_kafka_message_t *message, struct myco_buf *out)
{
    rd_kafka_headers_t *headers;
    const char *key;
    const void *value;
    size_t size;
    if (!name.data || rd_kafka_message_headers(message, &headers)) return;
    myco_buf_clear(out);
    myco_buf_u8(out, '{');
    for (size_t i = 0; !rd_kafka_header_get_all(headers, i, &key, &value, &size); i++) {
        const void *last = NULL;
        size_t last_size;
        rd_kafka_header_get_last(headers, key, &last, &last_size);
        if (last != value) continue;
        if (out->size > 1) myco_buf_u8(out, ',');
        write_header(out, slice_of(key));
        myco_buf_u8(out, ':');
        if (value)
            write_header(out, (struct myco_slice){value, size});
        else
            myco_buf_bytes(out, "null", 4);
    }
    myco_buf_u8(out, '}');
    put_text(batch, name, REC_MAP, myco_buf_as_slice(out));
}

struct names { /* of fields; without data: it is not wanted */
    struct myco_slice key, value, topic, partition, offset, time, headers;
};

static struct myco_slice name_of(lua_State *L, int table, const char *word)
{
    struct myco_slice name = {0};
    lua_getfield(L, table, word);
    name.data = lua_tolstring(L, -1, &name.size); /* the table keeps it */
    lua_pop(L, 1);
    return name;
}

static void add_record(struct rec_batch *batch, const struct names *names,
    const rd_kafka_message_t *message, struct myco_buf *scratch)
{
    if (!rec_row_add(batch, 0, 0)) return;
    if (message->key)
        put_bytes(
            batch, names->key, (struct myco_slice){message->key, message->key_len}, REC_UNTYPED);
    if (message->payload)
        put_bytes(batch, names->value, (struct myco_slice){message->payload, message->len}, 0);
    else /* what this key had is gone */
        put_text(batch, slice_of("_op"), REC_STRING, slice_of("delete"));
    put_text(batch, names->topic, REC_STRING, slice_of(rd_kafka_topic_name(message->rkt)));
    put_number(batch, names->partition, message->partition);
    put_number(batch, names->offset, message->offset);
    put_time(batch, names->time, message);
    put_headers(batch, names->headers, message, scratch);
}

/* Identifies a message, so that another one at the same offset is noticed. */
struct mark {
    int64_t offset, time_ms, hash;
};

static struct mark mark_of(const rd_kafka_message_t *message)
{
    uint64_t key = myco_hash(message->key ? message->key : "", message->key_len);
    uint64_t value = myco_hash(message->payload ? message->payload : "", message->len);
    /* 48 bits are exact in every JSON parser that may read a position. */
    return (struct mark){message->offset, rd_kafka_message_timestamp(message, NULL),
        (int64_t)(myco_hash_mix(key, value) >> 16)};
}

static void push_mark(lua_State *L, struct mark mark)
{
    lua_createtable(L, 0, 3);
    lua_pushinteger(L, mark.offset);
    lua_setfield(L, -2, "offset");
    lua_pushinteger(L, mark.time_ms);
    lua_setfield(L, -2, "time");
    lua_pushinteger(L, mark.hash);
    lua_setfield(L, -2, "hash");
}

static int push_error(lua_State *L, const rd_kafka_message_t *message)
{
    struct ka_trouble trouble = {.code = message->err};
    snprintf(trouble.message, sizeof trouble.message, "%s", rd_kafka_message_errstr(message));
    return ka_push_trouble(L, &trouble);
}

/* peek(place): returns the mark of a partition's next message, without consuming it. Returns false
 * if nothing has arrived, and nil and an error otherwise, which can be the partition's end. */
int ka_peek(lua_State *L)
{
    struct ka_bound *bound = ka_check(L);
    lua_Integer place = luaL_checkinteger(L, 2);
    luaL_argcheck(L, place >= 1 && (size_t)place <= ka_count(bound->client), 2,
        "the Kafka message index is out of range");
    const rd_kafka_message_t *message = ka_next(bound->client, (size_t)place - 1);
    if (message && message->err) return push_error(L, message);
    if (message)
        push_mark(L, mark_of(message));
    else
        lua_pushboolean(L, 0);
    return 1;
}

/* read(place, batch, names, size, stop): the next messages of a partition as records, up to about `size` bytes, and
 * to the offset `stop`. Where it goes on; and whether that is the end of it for now; and the mark of
 * the last message, if any. nil, trouble: it goes no further. */
int ka_read(lua_State *L)
{
    struct ka_bound *bound = ka_check(L);
    lua_Integer place = luaL_checkinteger(L, 2), size = luaL_checkinteger(L, 5);
    lua_Integer stop = luaL_checkinteger(L, 6), next = -1;
    struct rec_batch *batch = connector_batch(L, 3);
    luaL_checktype(L, 4, LUA_TTABLE);
    luaL_argcheck(L, place >= 1 && (size_t)place <= ka_count(bound->client), 2,
        "the Kafka message index is out of range");
    struct names names = {name_of(L, 4, "key"), name_of(L, 4, "value"), name_of(L, 4, "topic"),
        name_of(L, 4, "partition"), name_of(L, 4, "offset"), name_of(L, 4, "time"),
        name_of(L, 4, "headers")};
    const rd_kafka_message_t *message;
    bool is_end = false;
    struct mark last = {.offset = -1};
    while (batch->size < size && (message = ka_next(bound->client, (size_t)place - 1)) != NULL) {
        bool is_eof = message->err == RD_KAFKA_RESP_ERR__PARTITION_EOF;
        if (is_eof && message->offset <= stop) {
            is_end = true;
            next = message->offset; /* This passes the markers that end transactions. */
        } else if (message->err && !is_eof) {
            if (next >= 0) break; /* they come first */
            int results = push_error(L, message);
            ka_pass(bound->client, (size_t)place - 1);
            return results;
        } else if (message->offset >= stop) {
            is_end = false;
            next = stop;
            break;
        } else {
            is_end = false;
            next = message->offset + 1;
            last = mark_of(message);
            add_record(batch, &names, message, &bound->scratch);
            if (batch->failed)
                return luaL_error(L, "the Kafka messages exceed the maximum batch size");
        }
        ka_pass(bound->client, (size_t)place - 1);
    }
    lua_pushinteger(L, next);
    lua_pushboolean(L, is_end);
    if (last.offset < 0) return 2;
    push_mark(L, last);
    return 3;
}

/* ── Records as messages ── */

struct form {
    struct myco_slice topic, key, value, headers; /* fields; without data: not said */
    uint16_t operation;
};

/* false: the record has no such field, or it is null. */
static bool find(struct rec_batch *batch, const struct rec_row *row, struct myco_slice name,
    struct rec_cell *cell)
{
    int at = name.data ? rec_find_name(batch, row, name) : -1;
    if (at >= 0) *cell = batch->cells[row->first + (uint32_t)at];
    return at >= 0 && cell->type != REC_NULL && cell->type != REC_GONE;
}

static struct myco_slice text_of(
    struct rec_batch *batch, const struct rec_cell *cell, struct myco_buf *scratch)
{
    if (cell->type != REC_TRUE && cell->type != REC_FALSE) return rec_plain(batch, cell);
    myco_buf_clear(scratch);
    rec_write_json_value(scratch, batch, cell);
    return myco_buf_as_slice(scratch);
}

static void write_headers(struct myco_buf *out, struct rec_batch *batch, const struct rec_cell *map,
    struct myco_buf *scratch)
{
    struct rec_inner inner = rec_inner(batch, map);
    uint32_t count = 0;
    while (rec_inner_next(&inner)) count++;
    myco_buf_u32(out, count);
    for (inner = rec_inner(batch, map); rec_inner_next(&inner); inner.data = batch->data) {
        struct rec_cell value = rec_inner_cell(&inner), named = {.key = inner.key, .id = REC_NO_ID};
        myco_buf_slice(out, rec_key(batch, &named));
        myco_buf_u8(out, value.type != REC_NULL);
        myco_buf_slice(out, text_of(batch, &value, scratch));
    }
}

/* What was deleted is a message without a value: that is how Kafka forgets a key. */
static bool is_deleted(struct rec_batch *batch, const struct rec_row *row, uint16_t operation)
{
    int at = rec_find(batch, row, operation);
    if (at < 0) return false;
    struct myco_slice word = rec_plain(batch, &batch->cells[row->first + (uint32_t)at]);
    return word.size == 6 && memcmp(word.data, "delete", 6) == 0;
}

static void write_message(struct ka_bound *bound, struct rec_batch *batch,
    const struct rec_row *row, const struct form *form)
{
    struct myco_buf *out = &bound->draft;
    struct rec_cell cell = {0};
    bool has_key = find(batch, row, form->key, &cell);
    myco_buf_slice(out, form->topic);
    myco_buf_u32(out, (uint32_t)RD_KAFKA_PARTITION_UA); /* the one of its key */
    myco_buf_u8(out, has_key);
    myco_buf_slice(
        out, has_key ? text_of(batch, &cell, &bound->scratch) : (struct myco_slice){"", 0});
    bool has_value = form->value.data ? find(batch, row, form->value, &cell)
                                      : !has_key || !is_deleted(batch, row, form->operation);
    myco_buf_u8(out, has_value);
    if (has_value && !form->value.data) {
        myco_buf_clear(&bound->scratch);
        rec_write_json_row(&bound->scratch, batch, row);
    }
    myco_buf_slice(out, !has_value         ? (struct myco_slice){"", 0}
                        : form->value.data ? text_of(batch, &cell, &bound->scratch)
                                           : myco_buf_as_slice(&bound->scratch));
    if (find(batch, row, form->headers, &cell) && cell.type == REC_MAP)
        write_headers(out, batch, &cell, &bound->scratch);
    else
        myco_buf_u32(out, 0);
}

/* draft(batch, { topic = …, key = …, value = …, headers = … }, most): its records as messages, to be sent. A list of
 * those that take more than `most` bytes: { row, size }. */
int ka_draft(lua_State *L)
{
    struct ka_bound *bound = ka_check(L);
    struct rec_batch *batch = connector_batch(L, 2);
    luaL_checktype(L, 3, LUA_TTABLE);
    lua_Integer most = luaL_checkinteger(L, 4), refused = 0;
    struct form form = {name_of(L, 3, "topic"), name_of(L, 3, "key"), name_of(L, 3, "value"),
        name_of(L, 3, "headers"), rec_declare(batch->keys, slice_of("_op"))};
    luaL_argcheck(
        L, form.topic.data, 3, "cannot encode the Kafka messages: the option `topic` is missing");
    myco_buf_clear(&bound->draft);
    lua_newtable(L);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        size_t before = bound->draft.size;
        if (batch->rows[i].flags) continue;
        write_message(bound, batch, &batch->rows[i], &form);
        if (bound->draft.size - before <= (size_t)most) continue;
        lua_createtable(L, 2, 0);
        lua_pushinteger(L, (lua_Integer)i + 1);
        lua_rawseti(L, -2, 1);
        lua_pushinteger(L, (lua_Integer)(bound->draft.size - before));
        lua_rawseti(L, -2, 2);
        lua_rawseti(L, -2, ++refused);
        bound->draft.size = before;
    }
    if (bound->draft.failed || bound->scratch.failed || batch->failed)
        return luaL_error(L, "out of memory while encoding a batch of Kafka messages");
    return 1;
}

/* add(topic, key, value): one more, behind them, for the topic's first partition; without a value the key is to be
 * forgotten. */
int ka_add(lua_State *L)
{
    struct ka_bound *bound = ka_check(L);
    struct myco_slice topic, key, value = {"", 0};
    topic.data = luaL_checklstring(L, 2, &topic.size);
    key.data = luaL_checklstring(L, 3, &key.size);
    if (!lua_isnoneornil(L, 4)) value.data = luaL_checklstring(L, 4, &value.size);
    myco_buf_slice(&bound->draft, topic);
    myco_buf_u32(&bound->draft, 0);
    myco_buf_u8(&bound->draft, true);
    myco_buf_slice(&bound->draft, key);
    myco_buf_u8(&bound->draft, !lua_isnoneornil(L, 4));
    myco_buf_slice(&bound->draft, value);
    myco_buf_u32(&bound->draft, 0);
    if (bound->draft.failed) return luaL_error(L, "out of memory while encoding a Kafka message");
    return 0;
}
