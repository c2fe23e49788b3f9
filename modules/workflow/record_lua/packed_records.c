/* Stores a record as a MessagePack value (util/value.lua) without loss. Lua programs read it as an
 * ordinary table, and a workflow reads the original record.
 *
 * Fields keep their order, and nulls are included. The map's first entry has the value nil, so it
 * does not appear in a table. Its key holds the rest: the byte 1, the record's types
 * (typed_json.h), and "\0N:TEXT" for the Nth value if that is a number which Lua would change. */
#include <math.h>
#include <stdlib.h>

#include "bridge/bind/bind.h"
#include "record/float.h"
#include "record/json.h"
#include "record/json_string.h"
#include "record/nested_json.h"
#include "record/typed_json.h"
#include "record/value.h"
#include "record_lua/bindings.h"
#include "sandbox/msgpack.h"

#define VALUE_MARK "\xc1M"

enum {
    TAG_FIXMAP = 0x80,
    TAG_FIXARRAY = 0x90,
    TAG_FIXSTR = 0xa0,
    TAG_NIL = 0xc0,
    TAG_FALSE = 0xc2,
    TAG_TRUE = 0xc3,
    TAG_BIN32 = 0xc6,
    TAG_FLOAT64 = 0xcb,
    TAG_INT32 = 0xd2,
    TAG_INT64 = 0xd3,
    TAG_STR32 = 0xdb,
    TAG_ARRAY32 = 0xdd,
    TAG_MAP32 = 0xdf
};

struct packer {
    struct rec_batch *batch;
    struct myco_buf *out, *notes;
    unsigned value_count;
};

static void put_tagged(struct myco_buf *out, uint8_t tag, uint64_t value, int size)
{
    myco_buf_u8(out, tag);
    while (size--) myco_buf_u8(out, (uint8_t)(value >> size * 8));
}

static void put_count(struct myco_buf *out, uint8_t tag, size_t count)
{
    uint8_t short_tag = tag == TAG_STR32   ? TAG_FIXSTR
                        : tag == TAG_MAP32 ? TAG_FIXMAP
                                           : TAG_FIXARRAY;
    if (tag != TAG_BIN32 && count < (tag == TAG_STR32 ? 32u : 16u))
        myco_buf_u8(out, short_tag | (uint8_t)count);
    else
        put_tagged(out, tag, count, 4);
}

static void put_string(struct myco_buf *out, uint8_t tag, struct myco_slice text)
{
    put_count(out, tag, text.size);
    myco_buf_bytes(out, text.data, text.size);
}

/* A number that Lua would round is a string if it is a field of the record, as in batch:rows(). */
static void pack_number(struct packer *packer, struct rec_cell value, bool is_field)
{
    struct myco_slice text = rec_cell_text(packer->batch, value), printed;
    char digits[REC_FLOAT_TEXT_MAX] = "";
    if (value.type == REC_INTEGER && text.size < sizeof digits)
        memcpy(digits, text.data, text.size);
    int64_t integer = strtoll(digits, NULL, 10);
    printed = myco_bytes(digits, rec_integer_write(integer, digits));
    if (value.type == REC_INTEGER && rec_number_compare(printed, text) == 0) {
        if (integer >= 0 && integer < TAG_FIXMAP)
            myco_buf_u8(packer->out, (uint8_t)integer);
        else if (integer == (int32_t)integer)
            put_tagged(packer->out, TAG_INT32, (uint64_t)integer, 4);
        else
            put_tagged(packer->out, TAG_INT64, (uint64_t)integer, 8);
    } else {
        double number = rec_float_read(text.data, text.size);
        uint64_t bits;
        memcpy(&bits, &number, sizeof bits);
        printed.size = isfinite(number) ? rec_float_write(number, digits) : 0;
        if (is_field && (!printed.size || rec_number_compare(printed, text) != 0))
            put_string(packer->out, TAG_STR32, text);
        else
            put_tagged(packer->out, TAG_FLOAT64, bits, 8);
    }
    if (printed.size == text.size && memcmp(digits, text.data, text.size) == 0) return;
    myco_buf_u8(packer->notes, 0);
    myco_buf_printf(packer->notes, "%u:", packer->value_count);
    myco_buf_bytes(packer->notes, text.data, text.size);
}

static void pack_value(struct packer *packer, struct rec_cell value, bool is_field)
{
    struct rec_batch *batch = packer->batch;
    packer->value_count++;
    if (value.type == REC_NULL || (value.type == REC_MAP && batch->data[value.offset] == 'n')) {
        myco_buf_u8(packer->out, TAG_NIL);
    } else if (value.type <= REC_TRUE) {
        myco_buf_u8(packer->out, value.type == REC_TRUE ? TAG_TRUE : TAG_FALSE);
    } else if (value.type <= REC_DECIMAL) {
        pack_number(packer, value, is_field);
    } else if (value.type < REC_MAP) {
        put_string(packer->out, value.type == REC_BYTES ? TAG_BIN32 : TAG_STR32,
            rec_plain_text(batch, &value));
    } else {
        size_t count = 0;
        struct rec_json_iter iter = rec_json_iter(batch, &value);
        while (rec_json_iter_next(&iter)) count++;
        put_count(packer->out, iter.is_list ? TAG_ARRAY32 : TAG_MAP32, count);
        for (iter = rec_json_iter(batch, &value); rec_json_iter_next(&iter);
             iter.data = batch->data) {
            struct rec_cell member = rec_json_iter_cell(&iter);
            member.key_offset = iter.key_offset;
            if (!iter.is_list) put_string(packer->out, TAG_STR32, rec_cell_name(batch, &member));
            pack_value(packer, member, false);
        }
    }
}

static void pack_row(struct packer *packer, const struct rec_row *row, struct myco_buf *message)
{
    struct rec_batch *batch = packer->batch;
    size_t entry_count = 1;
    myco_buf_u8(packer->notes, 1);
    rec_write_types(packer->notes, batch, row);
    for (uint32_t i = row->first_cell; i < row->first_cell + row->cell_count; i++) {
        if (batch->cells[i].type == REC_ABSENT || batch->cells[i].type == REC_UNCHANGED) continue;
        put_string(packer->out, TAG_STR32, rec_cell_name(batch, &batch->cells[i]));
        pack_value(packer, batch->cells[i], true);
        entry_count++;
    }
    myco_buf_bytes(message, VALUE_MARK, 2);
    put_count(message, TAG_MAP32, entry_count);
    put_string(message, TAG_STR32, myco_buf_unchecked_slice(packer->notes));
    myco_buf_u8(message, TAG_NIL);
    myco_buf_bytes(message, packer->out->data, packer->out->size);
}

/* packed(): returns { [row] = bytes }, except for dropped and failed rows. */
int myco__batch_pack_records(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_buf *message = &myco__record_engine_of(L, 1)->scratch;
    struct myco_buf *fields = myco__new_buf(L), *notes = myco__new_buf(L);
    lua_createtable(L, (int)batch->row_count, 0);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        if (batch->rows[i].flags) continue;
        myco_buf_clear(message), myco_buf_clear(fields), myco_buf_clear(notes);
        pack_row(&(struct packer){batch, fields, notes, 0}, &batch->rows[i], message);
        if (message->failed || fields->failed || notes->failed || batch->failed)
            return luaL_error(L, "out of memory while encoding records");
        myco__push_slice(L, myco_buf_as_slice(message));
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    myco_buf_free(fields), myco_buf_free(notes);
    return 1;
}

struct unpacker {
    struct myco_reader input;
    struct myco_buf *out;
    const char *note, *notes_end; /* The next number's note. The byte at `notes_end` is TAG_NIL. */
    unsigned value_count;
};

static uint64_t read_big_endian(struct myco_reader *input, int size)
{
    uint64_t value = 0;
    while (size--) value = value << 8 | myco_read_u8(input);
    return value;
}

/* Reads a tag, and returns its long form. Stores the count or the number that belongs to it. */
static uint8_t read_tag(struct myco_reader *input, uint64_t *value)
{
    uint8_t tag = myco_read_u8(input);
    *value = tag & (tag < TAG_FIXMAP ? 127 : tag < TAG_FIXSTR ? 15 : 31);
    if (tag < TAG_NIL)
        return tag < TAG_FIXMAP     ? TAG_INT64
               : tag < TAG_FIXARRAY ? TAG_MAP32
               : tag < TAG_FIXSTR   ? TAG_ARRAY32
                                    : TAG_STR32;
    if (tag > TAG_TRUE)
        *value = read_big_endian(input, tag == TAG_INT64 || tag == TAG_FLOAT64 ? 8 : 4);
    if (tag != TAG_INT32) return tag;
    *value = (uint64_t)(int64_t)(int32_t)*value;
    return TAG_INT64;
}

static struct myco_slice read_key(struct myco_reader *input)
{
    uint64_t size;
    input->failed |= read_tag(input, &size) != TAG_STR32;
    return myco_read_bytes(input, (size_t)size);
}

static const char *note_end(const struct unpacker *unpacker, const char *from)
{
    const char *end = memchr(from, 0, (size_t)(unpacker->notes_end - from));
    return end ? end : unpacker->notes_end;
}

/* Writes the current value's exact text and returns true, if it has a note. */
static bool write_noted_number(struct unpacker *unpacker)
{
    char *colon;
    if (unpacker->note == unpacker->notes_end ||
        strtoul(unpacker->note + 1, &colon, 10) != unpacker->value_count || *colon != ':')
        return false;
    unpacker->note = note_end(unpacker, colon);
    myco_buf_bytes(unpacker->out, colon + 1, (size_t)(unpacker->note - colon - 1));
    return true;
}

static void unpack_value(struct unpacker *unpacker, int depth);

static void unpack_members(struct unpacker *unpacker, uint64_t count, bool is_map, int depth)
{
    unpacker->input.failed |= depth > REC_JSON_DEPTH_MAX;
    for (uint64_t i = 0; i < count && !unpacker->input.failed; i++) {
        if (i) myco_buf_u8(unpacker->out, ',');
        if (is_map) {
            rec_json_quote(unpacker->out, read_key(&unpacker->input));
            myco_buf_u8(unpacker->out, ':');
        }
        unpack_value(unpacker, depth + 1);
    }
}

static void unpack_value(struct unpacker *unpacker, int depth)
{
    struct myco_buf *out = unpacker->out;
    struct myco_slice text = {0};
    char digits[REC_FLOAT_TEXT_MAX];
    uint64_t value;
    double number;
    uint8_t tag = read_tag(&unpacker->input, &value);
    if (tag == TAG_STR32 || tag == TAG_BIN32)
        text = myco_read_bytes(&unpacker->input, (size_t)value);
    unpacker->value_count++;
    if (write_noted_number(unpacker)) return;
    switch (tag) {
    case TAG_NIL: myco_buf_bytes(out, "null", 4); break;
    case TAG_FALSE: myco_buf_bytes(out, "false", 5); break;
    case TAG_TRUE: myco_buf_bytes(out, "true", 4); break;
    case TAG_INT64: myco_buf_bytes(out, digits, rec_integer_write((int64_t)value, digits)); break;
    case TAG_FLOAT64:
        memcpy(&number, &value, sizeof number);
        unpacker->input.failed |= !isfinite(number);
        if (isfinite(number)) myco_buf_bytes(out, digits, rec_float_write(number, digits));
        break;
    case TAG_STR32: rec_json_quote(out, text); break;
    case TAG_BIN32:
        myco_buf_u8(out, '"');
        rec_write_base64(out, text);
        myco_buf_u8(out, '"');
        break;
    case TAG_ARRAY32:
    case TAG_MAP32:
        myco_buf_u8(out, tag == TAG_MAP32 ? '{' : '[');
        unpack_members(unpacker, value, tag == TAG_MAP32, depth);
        myco_buf_u8(out, tag == TAG_MAP32 ? '}' : ']');
        break;
    default: unpacker->input.failed = true;
    }
}

/* unpack(bytes): returns the record as JSON with its types, or nil if packed() did not write it. */
int myco__engine_unpack_record(lua_State *L)
{
    struct myco_buf *out = &myco__check_record_engine(L, 1)->scratch;
    struct myco_slice bytes = myco__check_slice(L, 2);
    struct unpacker unpacker = {.input = myco_reader(bytes.data, bytes.size), .out = out};
    uint64_t count;
    if (!rec_text_equals(myco_read_bytes(&unpacker.input, 2), VALUE_MARK) ||
        read_tag(&unpacker.input, &count) != TAG_MAP32 || !count)
        return 0;
    struct myco_slice notes = read_key(&unpacker.input);
    const char *types = notes.data;
    if (myco_read_u8(&unpacker.input) != TAG_NIL || unpacker.input.failed || *types++ != 1 ||
        memchr(notes.data, '\n', notes.size))
        return 0;
    unpacker.notes_end = types + notes.size - 1;
    const char *types_end = unpacker.note = note_end(&unpacker, types);
    myco_buf_clear(out);
    myco_buf_u8(out, '{');
    unpack_members(&unpacker, count - 1, true, 0);
    if (types < types_end) {
        myco_buf_printf(out, "%s\"\\u0001types\":", count > 1 ? "," : "");
        myco_buf_bytes(out, types, (size_t)(types_end - types));
    }
    myco_buf_u8(out, '}');
    if (out->failed) return luaL_error(L, "out of memory while decoding a record");
    if (!myco_read_done(&unpacker.input)) return 0;
    myco__push_slice(L, myco_buf_as_slice(out));
    return 1;
}
