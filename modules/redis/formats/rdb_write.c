/* Encodes the elements from which values in Redis's RDB format are built. */
#include <string.h>

#include "redis/formats/rdb.h"
#include "redis/formats/rdb_packed.h"

/* The default limits of a stream node in Redis. The entry count must fit into a one-byte cell. */
#define NODE_ENTRIES_MAX      100
#define STREAM_NODE_BYTES_MAX 4096

void rdb_write_header(struct myco_buf *out, unsigned version)
{
    myco_buf_printf(out, version < RDB_VERSION_VALKEY ? "REDIS%04u" : "VALKEY%03u", version);
}

void rdb_write_length(struct myco_buf *out, uint64_t length)
{
    if (length < 1 << 6) {
        myco_buf_u8(out, (uint8_t)length);
    } else if (length < 1 << 14) {
        myco_buf_u16(out, __builtin_bswap16((uint16_t)(0x4000 | length)));
    } else if (length <= UINT32_MAX) {
        myco_buf_u8(out, 0x80);
        myco_buf_u32(out, __builtin_bswap32((uint32_t)length));
    } else {
        myco_buf_u8(out, 0x81);
        myco_buf_u64(out, __builtin_bswap64(length));
    }
}

void rdb_write_string(struct myco_buf *out, struct myco_slice string)
{
    rdb_write_length(out, string.size);
    myco_buf_bytes(out, string.data, string.size);
}

void rdb_write_score(struct myco_buf *out, double score)
{
    uint64_t bits;
    memcpy(&bits, &score, sizeof bits);
    myco_buf_u64(out, bits);
}

void rdb_write_id(struct myco_buf *out, struct rdb_id id)
{
    rdb_write_length(out, id.ms);
    rdb_write_length(out, id.sequence);
}

void rdb_write_raw_stream_id(struct myco_buf *out, struct rdb_id id)
{
    myco_buf_u64(out, __builtin_bswap64(id.ms));
    myco_buf_u64(out, __builtin_bswap64(id.sequence));
}

/* ── Stream entries ── rdb_read_stream.c describes the layout. */

static void add_integer(struct rdb_entry_writer *writer, uint64_t integer)
{
    rdb_listpack_integer(&writer->node, (int64_t)integer);
    writer->cell_count++;
}

static void add_string(struct rdb_entry_writer *writer, struct myco_slice string)
{
    rdb_listpack_string(&writer->node, string, writer->pads_cell_sizes);
    writer->cell_count++;
}

static bool next_field(struct myco_reader *in, struct myco_slice *name, struct myco_slice *value)
{
    *name = myco_read_slice(in);
    *value = myco_read_slice(in);
    return !in->failed;
}

static size_t count_fields(struct myco_reader fields)
{
    struct myco_slice name, value;
    size_t field_count = 0;
    while (next_field(&fields, &name, &value)) field_count++;
    return field_count;
}

static bool has_same_field_names(const struct rdb_entry_writer *writer, struct myco_reader fields)
{
    struct myco_reader names =
        myco_reader(writer->first_field_names.data, writer->first_field_names.size);
    struct myco_slice name, value;
    while (next_field(&fields, &name, &value)) {
        struct myco_slice other = myco_read_slice(&names);
        if (name.size != other.size || (name.size && memcmp(name.data, other.data, name.size) != 0))
            return false;
    }
    return myco_read_done(&names);
}

static void begin_node(struct rdb_entry_writer *writer, struct rdb_id id, struct myco_reader fields)
{
    struct myco_slice name, value;
    writer->first_id = id;
    writer->cell_count = writer->first_field_names.size = 0;
    rdb_listpack_begin(&writer->node);
    add_integer(writer, 0); /* finish_stream_listpack() stores the entry count here. */
    add_integer(writer, 0);
    add_integer(writer, count_fields(fields));
    while (next_field(&fields, &name, &value)) {
        add_string(writer, name);
        myco_buf_slice(&writer->first_field_names, name);
    }
    add_integer(writer, 0);
}

static void finish_stream_listpack(struct rdb_entry_writer *writer)
{
    if (!writer->entry_count) return;
    rdb_listpack_end(&writer->node, writer->cell_count);
    writer->out->failed |= writer->node.failed || writer->first_field_names.failed;
    if (writer->out->failed) return;
    writer->node.data[RDB_LISTPACK_HEADER_SIZE] = (uint8_t)writer->entry_count;
    rdb_write_length(writer->out, sizeof writer->first_id);
    rdb_write_raw_stream_id(writer->out, writer->first_id);
    rdb_write_string(writer->out, myco_buf_as_slice(&writer->node));
    writer->listpack_count++;
    writer->entry_count = 0;
}

void rdb_entries_begin(
    struct rdb_entry_writer *writer, struct myco_buf *out, struct rdb_target target)
{
    *writer = (struct rdb_entry_writer){.out = out, .pads_cell_sizes = target.pads_cell_sizes};
}

void rdb_entries_add(struct rdb_entry_writer *writer, struct rdb_id id, struct myco_slice fields)
{
    struct myco_reader in = myco_reader(fields.data, fields.size);
    struct myco_slice name, value;
    if (!writer->entry_count++) begin_node(writer, id, in);
    bool same_names = has_same_field_names(writer, in);
    size_t first_cell = writer->cell_count;
    add_integer(writer, same_names ? RDB_ENTRY_SAME_FIELDS : 0);
    add_integer(writer, id.ms - writer->first_id.ms);
    add_integer(writer, id.sequence - writer->first_id.sequence);
    if (!same_names) add_integer(writer, count_fields(in));
    while (next_field(&in, &name, &value)) {
        if (!same_names) add_string(writer, name);
        add_string(writer, value);
    }
    add_integer(writer, writer->cell_count - first_cell);
    if (writer->entry_count == NODE_ENTRIES_MAX || writer->node.size >= STREAM_NODE_BYTES_MAX)
        finish_stream_listpack(writer);
}

uint32_t rdb_entries_end(struct rdb_entry_writer *writer)
{
    finish_stream_listpack(writer);
    myco_buf_free(&writer->node);
    myco_buf_free(&writer->first_field_names);
    return writer->listpack_count;
}
