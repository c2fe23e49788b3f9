/* See encoder.h. parquet_spool.lua and parquet_named_rows.lua are its users. */
#include "encoder.h"

#include <errno.h>

#include "base/utf8.h"
#include "column_set.h"
#include "connectors/batch.h"
#include "platform/file.h"
#include "record/json_string.h"
#include "record/value.h"
#include "sandbox/lua_numbers.h"
#include "scalar.h"

#define ENCODER_TYPE "mycorrizal.parquet.columns"
#define BUFFER_TYPE  "mycorrizal.parquet.buffer"

/* The results of find_column(), apart from a column's index. */
enum { OMITTED = -2, INVALID_NAME = -3, NOT_CACHED = -4 };

enum { BUFFER_KEPT_MAX = 4 << 20 };

struct encoder {
    struct pq_column_set set;
    enum pq_changes allowed_changes;
    struct myco_buf out, warnings;
};

static struct encoder *check_encoder(lua_State *L)
{
    return luaL_checkudata(L, 1, ENCODER_TYPE);
}

static int free_encoder(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    pq_columns_free(&encoder->set);
    myco_buf_free(&encoder->out);
    myco_buf_free(&encoder->warnings);
    return 0;
}

/* Pushes a buffer's content, and frees the buffer. */
static void push_buffer(lua_State *L, struct myco_buf *buffer)
{
    bool is_complete = !buffer->failed;
    if (is_complete) myco__push_slice(L, myco_buf_as_slice(buffer));
    myco_buf_free(buffer);
    if (!is_complete) luaL_error(L, "out of memory while encoding records");
}

/* columns(changes, saved, is_new_series) returns a column set, or nil if `saved` is corrupt. */
static int new_encoder(lua_State *L)
{
    static const char *const changes[] = {"stop", "add", "widen", NULL};
    size_t saved_size = 0;
    const char *saved = luaL_optlstring(L, 2, NULL, &saved_size);
    int allowed_changes = luaL_checkoption(L, 1, "add", changes);
    bool is_new_series = lua_toboolean(L, 3);
    struct encoder *encoder = record_new_userdata(L, sizeof *encoder, ENCODER_TYPE, 0);
    encoder->allowed_changes = (enum pq_changes)allowed_changes;
    if (!saved) return 1;
    uint8_t *packed = lua_newuserdatauv(L, saved_size, 0);
    int64_t size = pq_base64_decode(packed, (struct myco_slice){saved, saved_size});
    struct myco_reader in = myco_reader(packed, size < 0 ? 0 : (size_t)size);
    if (!pq_columns_unpack(&encoder->set, &in)) return 0;
    if (is_new_series) pq_columns_unpublish(&encoder->set);
    lua_pop(L, 1);
    return 1;
}

/* columns:save() returns the state as text. */
static int save_columns(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    struct myco_buf packed = {0};
    pq_columns_pack(&encoder->set, &packed);
    rec_write_base64(&encoder->out, myco_buf_unchecked_slice(&packed));
    encoder->out.failed |= packed.failed;
    myco_buf_free(&packed);
    push_buffer(L, &encoder->out);
    return 1;
}

static struct pq_type check_packed_type(lua_State *L, int index)
{
    size_t size;
    const char *packed = luaL_checklstring(L, index, &size);
    struct myco_reader in = myco_reader(packed, size);
    struct pq_type type = {0};
    if (pq_type_unpack(&type, &in, -1)) return type;
    pq_type_free(&type);
    luaL_argerror(L, index, "not a packed type");
    return type;
}

/* columns:select(packed_struct) */
static int select_columns(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    struct pq_type names = check_packed_type(L, 2);
    pq_columns_select(&encoder->set, &names);
    pq_type_free(&names);
    return 0;
}

/* columns:declare(packed_struct, is_required) */
static int declare_columns(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    struct pq_type declared = check_packed_type(L, 2);
    pq_columns_declare(&encoder->set, &declared, lua_toboolean(L, 3));
    pq_type_free(&declared);
    return 0;
}

static int find_column(struct pq_column_set *set, struct myco_slice name, uint32_t hint)
{
    if (!set->is_selective)
        return myco_is_utf8(name.data, name.size) ? pq_columns_find(set, name, hint) : INVALID_NAME;
    int index = pq_type_find_child(&set->types, name, hint);
    return index >= 0 && set->columns[index].rank ? index : OMITTED;
}

/* Validates text of a batch. Its padding lets the usual short ASCII string be read in words. */
static bool is_utf8(struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    uint64_t bits = 0, word;
    for (size_t i = 0; text.size <= 64 && i < text.size; i += sizeof word, bits |= word)
        memcpy(&word, bytes + i, sizeof word);
    return (text.size <= 64 && !(bits & 0x8080808080808080)) || myco_is_utf8(bytes, text.size);
}

/* Appends a cell to the row. Returns false if its name or its value is not valid UTF-8. */
static bool encode_cell(struct pq_column_set *set, struct myco_buf *out, struct rec_batch *batch,
    const struct rec_cell *cell, uint32_t position, int16_t *column_by_id)
{
    int index = cell->id == REC_NO_ID ? NOT_CACHED : column_by_id[cell->id];
    if (index == NOT_CACHED) {
        index = find_column(set, rec_cell_name(batch, cell), position);
        if (cell->id != REC_NO_ID) column_by_id[cell->id] = (int16_t)index;
    }
    if (index < -1) return index == OMITTED;
    struct pq_field field = {.column = index < 0 ? PQ_NO_COLUMN : (uint16_t)index,
        .value = {.type = cell->type, .text = {"", 0}}};
    struct rec_cell plain = rec_cell_unescaped(batch, *cell);
    if (index < 0) field.name = rec_cell_name(batch, cell); /* It may move the batch's data. */
    if (cell->type > REC_TRUE) field.value.text = rec_cell_text(batch, plain);
    field.value.is_untyped = cell->type == REC_STRING && cell->flags & REC_UNTYPED;
    field.value.is_exact = cell->flags & REC_EXACT;
    if ((cell->type == REC_STRING || cell->type >= REC_MAP) && !is_utf8(field.value.text))
        return false;
    pq_row_add_field(out, &field);
    return true;
}

/* Appends a row to `out`, or marks the row as failed. */
static void encode_row(struct pq_column_set *set, struct myco_buf *out, struct rec_batch *batch,
    struct rec_row *row, int16_t *column_by_id)
{
    char label[PQ_TYPE_LABEL_MAX];
    size_t start = pq_entry_begin(out, PQ_ENTRY_ROW);
    for (uint32_t i = 0; i < row->cell_count; i++) {
        const struct rec_cell *cell = &batch->cells[row->first_cell + i];
        if (cell->type == REC_ABSENT || cell->type == REC_UNCHANGED) continue;
        if (encode_cell(set, out, batch, cell, i, column_by_id)) continue;
        out->size = start;
        rec_fail_row(
            batch, row, "a Parquet string must be valid UTF-8, but field %u is not", i + 1);
        return;
    }
    pq_entry_end(out, start);
    if (out->failed || batch->failed) return;
    struct pq_entry entry = {PQ_ENTRY_ROW,
        {.at = out->data + start + PQ_ENTRY_PREFIX_SIZE, .end = out->data + out->size}};
    const struct pq_type *violated = pq_columns_find_violation(set, entry);
    if (!violated) {
        pq_columns_observe(set, &entry);
        return;
    }
    out->size = start;
    rec_fail_row(batch, row, "%.200s: the value does not fit %s, which is its type in `schema`",
        violated->name, pq_type_label(violated, label));
}

/* buffer() returns memory for encoded records. Reusing it is much cheaper than a string per batch. */
static int new_buffer(lua_State *L)
{
    record_new_userdata(L, sizeof(struct myco_buf), BUFFER_TYPE, 0);
    return 1;
}

static int free_buffer(lua_State *L)
{
    myco_buf_free(luaL_checkudata(L, 1, BUFFER_TYPE));
    return 0;
}

/* buffer:text() */
static int buffer_text(lua_State *L)
{
    myco__push_slice(L, myco_buf_as_slice(luaL_checkudata(L, 1, BUFFER_TYPE)));
    return 1;
}

/* buffer:write_now(fd) appends the content to a file, and returns its size. */
static int write_buffer(lua_State *L)
{
    const struct myco_buf *buffer = luaL_checkudata(L, 1, BUFFER_TYPE);
    int error = -myco_os_file_write(myco__check_int(L, 2, "fd"), buffer->data, buffer->size);
    if (!error) {
        lua_pushinteger(L, (lua_Integer)buffer->size);
        return 1;
    }
    lua_pushnil(L);
    lua_pushfstring(L, "write: %s", strerror(error));
    lua_pushstring(L, error == ENOSPC ? "ENOSPC" : "EIO");
    return 3;
}

/* columns:encode(batch, buffer, prefix) fills the buffer with the prefix and the batch's rows. */
static int encode_batch(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    struct myco_buf *out = luaL_checkudata(L, 3, BUFFER_TYPE);
    const char *prefix = luaL_checkstring(L, 4);
    int16_t column_by_id[REC_NAMES_MAX];
    for (uint32_t id = 0; id < batch->keys->name_count; id++) column_by_id[id] = NOT_CACHED;
    if (out->capacity > BUFFER_KEPT_MAX) myco_buf_free(out);
    myco_buf_clear(out);
    myco_buf_bytes(out, prefix, lua_rawlen(L, 4));
    for (uint32_t i = 0; i < batch->row_count; i++)
        if (!batch->rows[i].flags)
            encode_row(&encoder->set, out, batch, &batch->rows[i], column_by_id);
    return out->failed || batch->failed ? luaL_error(L, "out of memory while encoding records") : 0;
}

/* columns:name_rows(buffer) returns the rows that encode() has put into the buffer as named rows. */
static int name_rows(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    const struct myco_buf *rows = luaL_checkudata(L, 2, BUFFER_TYPE);
    struct myco_buf *out = &encoder->out;
    struct pq_field field = {0};
    uint32_t size;
    for (size_t at = 0; at < rows->size; at += PQ_ENTRY_PREFIX_SIZE + size) {
        memcpy(&size, rows->data + at + 1, sizeof size);
        size = myco_le32(size);
        struct pq_entry row = {
            PQ_ENTRY_ROW, myco_reader(rows->data + at + PQ_ENTRY_PREFIX_SIZE, size)};
        size_t start = pq_entry_begin(out, PQ_ENTRY_NAMED_ROW);
        while (pq_row_next_field(&row, &field)) {
            if (field.column != PQ_NO_COLUMN)
                field.name = pq_type_name(&encoder->set.types.children[field.column]);
            myco_buf_slice(out, field.name);
            myco_buf_u8(out, field.value.type);
            myco_buf_slice(out, field.value.text);
        }
        pq_entry_end(out, start);
    }
    push_buffer(L, out);
    return 1;
}

/* columns:adapt() returns warnings, or an error if the encoded rows need a forbidden change. */
static int adapt_columns(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    struct pq_failure failure = {0};
    if (pq_columns_adapt(&encoder->set, encoder->allowed_changes, &encoder->warnings, &failure)) {
        push_buffer(L, &encoder->warnings);
        return 1;
    }
    lua_pushnil(L);
    lua_pushstring(L, failure.message);
    lua_pushstring(L, failure.code);
    return 3;
}

/* columns:publish() returns the entries that complete a spool, and warnings. */
static int publish_columns(lua_State *L)
{
    struct encoder *encoder = check_encoder(L);
    pq_columns_publish(&encoder->set, &encoder->warnings);
    size_t start = pq_entry_begin(&encoder->out, PQ_ENTRY_COLUMNS);
    pq_columns_pack(&encoder->set, &encoder->out);
    pq_entry_end(&encoder->out, start);
    pq_add_trailer(&encoder->out, start);
    push_buffer(L, &encoder->out);
    push_buffer(L, &encoder->warnings);
    return 2;
}

/* tables(batch) returns the set of the values of the field `_table`. "" stands for none. */
static int list_tables(lua_State *L)
{
    struct rec_batch *batch = connector_check_batch(L, 1);
    uint16_t id = rec_find_field_name_id(batch->keys, myco_str("_table"));
    struct myco_slice previous = {"", SIZE_MAX}; /* No name has this size. */
    lua_newtable(L);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        if (row->flags) continue;
        int index = id == REC_NO_ID ? -1 : rec_find_field(batch, row, id);
        const struct rec_cell *cell =
            index < 0 ? NULL : &batch->cells[row->first_cell + (uint32_t)index];
        struct myco_slice name =
            cell && cell->type == REC_STRING ? rec_plain_text(batch, cell) : myco_str("");
        if (name.size == previous.size && memcmp(name.data, previous.data, name.size) == 0)
            continue;
        previous = (struct myco_slice){lua_pushlstring(L, name.data, name.size), name.size};
        lua_pushvalue(L, -1); /* The table keeps the string alive, as its value. */
        lua_rawset(L, -3);
    }
    return 1;
}

void pq_encoder_register(lua_State *L)
{
    static const luaL_Reg methods[] = {{"select", select_columns}, {"declare", declare_columns},
        {"encode", encode_batch}, {"adapt", adapt_columns}, {"publish", publish_columns},
        {"name_rows", name_rows}, {"save", save_columns}, {"__gc", free_encoder}, {NULL, NULL}};
    static const luaL_Reg functions[] = {
        {"columns", new_encoder}, {"buffer", new_buffer}, {"tables", list_tables}, {NULL, NULL}};
    static const luaL_Reg buffer_methods[] = {
        {"text", buffer_text}, {"write_now", write_buffer}, {"__gc", free_buffer}, {NULL, NULL}};
    connector_define_type(L, ENCODER_TYPE, methods);
    connector_define_type(L, BUFFER_TYPE, buffer_methods);
    luaL_setfuncs(L, functions, 0);
}
