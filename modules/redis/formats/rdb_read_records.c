/* The parser steps for the records of an RDB file, and for all values except streams. */
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "platform/text.h"
#include "redis/formats/rdb_reader.h"

enum { NODE_PLAIN = 1, NODE_PACKED };
enum { MODULE_END, MODULE_SIGNED, MODULE_UNSIGNED, MODULE_FLOAT, MODULE_DOUBLE, MODULE_STRING };
enum { ARRAY_STRING, ARRAY_INTEGER, ARRAY_DOUBLE, ARRAY_SHORT_STRING };

static rdb_step read_next_record, step_element, step_packed_node;

/* How to read each RDB type. `read_unit` reads one part: an element, or a packed group of them. */
static const struct encoding {
    enum myco_type type;
    bool is_counted; /* The value starts with a count of its parts. Otherwise it has one part. */
    rdb_step *read_unit;
    enum rdb_packing packing;
} encodings[] = {
    [RDB_STRING] = {MYCO_TYPE_STRING, false, step_element},
    [RDB_LIST] = {MYCO_TYPE_LIST, true, step_element},
    [RDB_LIST_ZIPLIST] = {MYCO_TYPE_LIST, false, step_packed_node, RDB_ZIPLIST},
    [RDB_LIST_ZIPLISTS] = {MYCO_TYPE_LIST, true, step_packed_node, RDB_ZIPLIST},
    [RDB_LIST_NODES] = {MYCO_TYPE_LIST, true, step_packed_node, RDB_LISTPACK},
    [RDB_SET] = {MYCO_TYPE_SET, true, step_element},
    [RDB_SET_INTSET] = {MYCO_TYPE_SET, false, step_packed_node, RDB_INTSET},
    [RDB_SET_LISTPACK] = {MYCO_TYPE_SET, false, step_packed_node, RDB_LISTPACK},
    [RDB_SORTED] = {MYCO_TYPE_SORTED, true, step_element},
    [RDB_SORTED_ZIPLIST] = {MYCO_TYPE_SORTED, false, step_packed_node, RDB_ZIPLIST},
    [RDB_SORTED_LISTPACK] = {MYCO_TYPE_SORTED, false, step_packed_node, RDB_LISTPACK},
    [RDB_HASH] = {MYCO_TYPE_HASH, true, step_element},
    [RDB_HASH_ZIPLIST] = {MYCO_TYPE_HASH, false, step_packed_node, RDB_ZIPLIST},
    [RDB_HASH_LISTPACK] = {MYCO_TYPE_HASH, false, step_packed_node, RDB_LISTPACK},
    [RDB_HASH_TTL_VALKEY] = {MYCO_TYPE_HASH, true, step_element},
    [RDB_HASH_TTL] = {MYCO_TYPE_HASH, true, step_element},
    [RDB_HASH_TTL_LISTPACK] = {MYCO_TYPE_HASH, false, step_packed_node, RDB_LISTPACK},
    [RDB_STREAM] = {MYCO_TYPE_STREAM, true, rdb_step_stream_node},
    [RDB_STREAM_COUNTERS] = {MYCO_TYPE_STREAM, true, rdb_step_stream_node},
    [RDB_STREAM_ACTIVITY] = {MYCO_TYPE_STREAM, true, rdb_step_stream_node},
    [RDB_STREAM_PRODUCERS] = {MYCO_TYPE_STREAM, true, rdb_step_stream_node},
    [RDB_STREAM_RELEASED] = {MYCO_TYPE_STREAM, true, rdb_step_stream_node},
};

/* Converts an RDB expiry time, in which -1 means no expiry and 0 is a time in the past. */
static uint64_t decode_expiry_ms(int64_t time_ms)
{
    return time_ms > 0 ? (uint64_t)time_ms : time_ms != -1;
}

static bool has_named_elements(enum myco_type type)
{
    return type != MYCO_TYPE_STRING && type != MYCO_TYPE_LIST;
}

static bool has_element_values(enum myco_type type)
{
    return type != MYCO_TYPE_SET && type != MYCO_TYPE_SORTED;
}

static void finish_element(struct rdb_reader *reader, struct rdb_item *item)
{
    enum myco_type type = encodings[reader->code].type;
    item->kind = RDB_ITEM_ELEMENT;
    if (type == MYCO_TYPE_LIST) item->number = reader->position.element_count;
    if (type == MYCO_TYPE_SORTED) rdb_require(reader, !isnan(item->score), "a score is invalid");
    reader->position.element_count++;
}

static void step_element(struct rdb_reader *reader, struct rdb_item *item)
{
    enum myco_type type = encodings[reader->code].type;
    if (!rdb_next_loop_iteration(reader, 0, rdb_step_key_end)) return;
    uint64_t expiry_delta = reader->code == RDB_HASH_TTL ? rdb_take_length(reader) : 0;
    if (expiry_delta) item->number = reader->field_expiry_base_ms + expiry_delta - 1;
    if (has_named_elements(type)) item->name = rdb_take_string(reader, &reader->name);
    if (has_element_values(type)) item->value = rdb_take_string(reader, &reader->value);
    if (type == MYCO_TYPE_SORTED) item->number = rdb_take_u64(reader); /* raw bits of the double */
    if (reader->code == RDB_HASH_TTL_VALKEY)
        item->number = decode_expiry_ms((int64_t)rdb_take_u64(reader));
    finish_element(reader, item);
}

static double score_of(struct rdb_packed_element cell)
{
    char text[128], *end;
    if (!cell.string.data) return (double)cell.integer;
    if (!cell.string.size || cell.string.size >= sizeof text) return (double)NAN;
    memcpy(text, cell.string.data, cell.string.size);
    text[cell.string.size] = 0;
    struct myco_locale *previous = myco_use_c_locale();
    double score = strtod(text, &end);
    myco_restore_locale(previous);
    return end == text + cell.string.size ? score : (double)NAN;
}

static void step_packed_element(struct rdb_reader *reader, struct rdb_item *item)
{
    enum myco_type type = encodings[reader->code].type;
    struct rdb_packed_cursor *pack = &reader->packed_cursor;
    if (!rdb_pack_has_more(pack)) {
        reader->position.step = step_packed_node;
        return;
    }
    if (has_named_elements(type)) item->name = rdb_cell_text(reader, pack, &reader->name);
    if (has_element_values(type)) item->value = rdb_cell_text(reader, pack, &reader->value);
    if (type == MYCO_TYPE_SORTED) item->score = score_of(rdb_pack_next_element(pack));
    if (reader->code == RDB_HASH_TTL_LISTPACK) item->number = rdb_pack_next_integer(pack);
    finish_element(reader, item);
}

static void step_packed_node(struct rdb_reader *reader, struct rdb_item *item)
{
    if (!rdb_next_loop_iteration(reader, 0, rdb_step_key_end)) return;
    uint64_t node = reader->code == RDB_LIST_NODES ? rdb_take_length(reader) : NODE_PACKED;
    if (node == NODE_PLAIN) {
        item->value = rdb_take_string(reader, &reader->value);
        finish_element(reader, item);
    } else if (rdb_require(reader, node == NODE_PACKED, "a list node is invalid")) {
        rdb_read_packed_value(reader, encodings[reader->code].packing);
        reader->position.step = step_packed_element;
    }
}

/* ── Modules ── Their data consists of tagged fields, so it can be skipped. */

static void step_module_field(struct rdb_reader *reader, struct rdb_item *item)
{
    (void)item;
    switch (rdb_take_length(reader)) {
    case MODULE_END: reader->position = (struct rdb_parse_state){.step = read_next_record}; break;
    case MODULE_SIGNED:
    case MODULE_UNSIGNED: rdb_take_length(reader); break;
    case MODULE_FLOAT: rdb_take(reader, 4); break;
    case MODULE_DOUBLE: rdb_take(reader, 8); break;
    case MODULE_STRING: rdb_take_string(reader, &reader->value); break;
    default: rdb_require(reader, false, "the data of a module is invalid");
    }
}

/* Reports a module's data as unsupported. The upper 54 bits of its ID are its 9-character name. */
static void report_unsupported_module(struct rdb_reader *reader, struct rdb_item *item)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    uint64_t id = rdb_take_length(reader);
    char name[10] = "";
    for (int i = 0; i < 9; i++) name[i] = digits[id >> (58 - 6 * i) & 63];
    myco_buf_clear(&reader->value);
    myco_buf_printf(&reader->value, "the module type %s is not supported", name);
    item->kind = RDB_ITEM_UNSUPPORTED;
    item->value = rdb_buffer_contents(reader, &reader->value);
    reader->position.step = step_module_field;
}

/* ── Arrays ── They are skipped too. Each element has an index, a tag and a value. */

static void step_array_element(struct rdb_reader *reader, struct rdb_item *item)
{
    (void)item;
    if (!rdb_next_loop_iteration(reader, 0, read_next_record)) return;
    rdb_take_length(reader);
    switch (rdb_take_length(reader)) {
    case ARRAY_STRING:
    case ARRAY_SHORT_STRING: rdb_take_string(reader, &reader->value); break;
    case ARRAY_INTEGER:
    case ARRAY_DOUBLE: rdb_take(reader, 8); break;
    default: rdb_require(reader, false, "an element of an array is invalid");
    }
}

static void report_unsupported_array(struct rdb_reader *reader, struct rdb_item *item)
{
    reader->position.expires_ms = 0;
    rdb_begin_loop(reader, 0, step_array_element);
    if (rdb_take_length(reader)) rdb_take_length(reader); /* the position for ARINSERT */
    item->kind = RDB_ITEM_UNSUPPORTED;
    item->value = myco_str("the type array is not supported");
}

static bool is_known_type(const struct rdb_reader *reader)
{
    enum rdb_type_or_opcode code = reader->code;
    if (code >= sizeof encodings / sizeof *encodings || !encodings[code].read_unit) return false;
    if (reader->version == RDB_VERSION_VALKEY) return code <= RDB_HASH_TTL_VALKEY;
    return code != RDB_HASH_TTL_VALKEY;
}

static void begin_key(struct rdb_reader *reader, struct rdb_item *item)
{
    bool is_array = reader->code == RDB_ARRAY && reader->version != RDB_VERSION_VALKEY;
    if (reader->code != RDB_MODULE && !is_array && !is_known_type(reader)) {
        rdb_fail(reader, MYCO_ENOTSUP, "type %u of RDB version %u is not supported", reader->code,
            reader->version);
        return;
    }
    if (reader->is_file) item->name = rdb_take_string_copy(reader, &reader->key);
    if (reader->code == RDB_MODULE || is_array) {
        (is_array ? report_unsupported_array : report_unsupported_module)(reader, item);
        return;
    }
    const struct encoding *encoding = &encodings[reader->code];
    if (reader->code == RDB_HASH_TTL || reader->code == RDB_HASH_TTL_LISTPACK)
        reader->field_expiry_base_ms = rdb_take_u64(reader);
    reader->position.iterations_left[0] = encoding->is_counted ? rdb_take_length(reader) : 1;
    reader->position.step = encoding->read_unit;
    item->kind = RDB_ITEM_KEY;
    item->type = encoding->type;
    item->number = reader->position.expires_ms;
}

void rdb_step_key_end(struct rdb_reader *reader, struct rdb_item *item)
{
    item->kind = RDB_ITEM_KEY_END;
    reader->position = (struct rdb_parse_state){.step = read_next_record};
}

/* Verifies the file's checksum. A server with `rdbchecksum no` writes zero, which is accepted. */
static void verify_checksum(struct rdb_reader *reader, struct rdb_item *item)
{
    uint64_t declared_crc = rdb_take_u64(reader);
    rdb_require(
        reader, !declared_crc || declared_crc == reader->crc, "the checksum does not match");
    item->kind = RDB_ITEM_END;
}

static void skip_lengths(struct rdb_reader *reader, int count)
{
    while (count--) rdb_take_length(reader);
}

static void read_next_record(struct rdb_reader *reader, struct rdb_item *item)
{
    uint8_t code = (uint8_t)rdb_decode_signed(rdb_take(reader, 1));
    struct rdb_parse_state *state = &reader->position;
    reader->code = code;
    if (!reader->is_file && code != RDB_OP_LIBRARY) {
        begin_key(reader, item);
        return;
    }
    switch (code) {
    case RDB_OP_SLOT_SIZES: skip_lengths(reader, 3); break;
    case RDB_OP_TABLE_SIZES: skip_lengths(reader, 2); break;
    case RDB_OP_IDLE: skip_lengths(reader, 1); break;
    case RDB_OP_FREQUENCY: rdb_take(reader, 1); break;
    case RDB_OP_EXPIRY_MS:
        state->expires_ms = decode_expiry_ms(rdb_decode_signed(rdb_take(reader, 8)));
        break;
    case RDB_OP_EXPIRY_S:
        state->expires_ms = decode_expiry_ms(rdb_decode_signed(rdb_take(reader, 4)) * 1000);
        break;
    case RDB_OP_MODULE_DATA: report_unsupported_module(reader, item); break;
    case RDB_OP_END: state->step = verify_checksum; break;
    case RDB_OP_PROPERTY:
        rdb_take_string(reader, &reader->name);
        rdb_take_string(reader, &reader->value);
        break;
    case RDB_OP_LIBRARY:
        item->kind = RDB_ITEM_LIBRARY;
        item->value = rdb_take_string(reader, &reader->value);
        break;
    case RDB_OP_DATABASE:
        item->kind = RDB_ITEM_DATABASE;
        item->number = rdb_take_length(reader);
        break;
    default: begin_key(reader, item);
    }
}

static void step_header(struct rdb_reader *reader, struct rdb_item *item)
{
    char text[RDB_HEADER_SIZE + 1] = "";
    struct myco_slice header = rdb_take(reader, RDB_HEADER_SIZE);
    (void)item;
    memcpy(text, header.data, header.size);
    size_t magic_size = memcmp(text, "REDIS", 5) == 0 ? 5 : memcmp(text, "VALKEY", 6) == 0 ? 6 : 0;
    if (!magic_size || magic_size + strspn(text + magic_size, "0123456789") != RDB_HEADER_SIZE)
        rdb_fail(reader, MYCO_ECORRUPT, "this is not an RDB file of Redis or Valkey");
    reader->version = (unsigned)strtoul(text + magic_size, NULL, 10);
    if (!rdb_version_supported(reader->version))
        rdb_fail(reader, MYCO_ENOTSUP, "RDB version %u is not supported", reader->version);
    reader->position.step = read_next_record;
}

struct rdb_reader *rdb_file_reader_new(size_t string_max)
{
    struct rdb_reader *reader = myco_alloc(sizeof *reader);
    *reader = (struct rdb_reader){
        .position.step = step_header, .string_max = string_max, .is_file = true};
    return reader;
}

struct rdb_reader *rdb_payload_reader_new(unsigned version, size_t string_max)
{
    struct rdb_reader *reader = myco_alloc(sizeof *reader);
    *reader = (struct rdb_reader){
        .position.step = read_next_record, .string_max = string_max, .version = version};
    return reader;
}
