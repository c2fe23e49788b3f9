/* Drives the RDB reader's state machine, and reads RDB's basic elements: lengths and strings. */
#include "redis/formats/rdb_reader.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/mem.h"

#define TAG_INTEGER   0xc0 /* plus 0, 1 or 2, for 1, 2 or 4 bytes */
#define TAG_LZF       0xc3
#define LZF_RATIO_MAX 88 /* Three bytes expand to at most 264. */

void rdb_fail(struct rdb_reader *reader, int status, const char *format, ...)
{
    va_list arguments;
    if (reader->status) return;
    reader->status = status;
    va_start(arguments, format);
    vsnprintf(reader->message, sizeof reader->message, format, arguments);
    va_end(arguments);
}

bool rdb_require(struct rdb_reader *reader, bool condition, const char *problem)
{
    if (!condition) rdb_fail(reader, MYCO_ECORRUPT, "the data is corrupt: %s", problem);
    return !reader->status;
}

struct myco_slice rdb_buffer_contents(struct rdb_reader *reader, const struct myco_buf *buffer)
{
    if (buffer->failed) rdb_fail(reader, MYCO_ENOMEM, "out of memory");
    return buffer->size ? myco_buf_unchecked_slice(buffer) : myco_str("");
}

struct myco_slice rdb_take(struct rdb_reader *reader, size_t size)
{
    if (!reader->status && size > reader->input.size - reader->used) {
        reader->needed_size = reader->used + size;
        rdb_fail(reader, MYCO_EBUSY, "the data is truncated");
    }
    if (reader->status || !size) return myco_str("");
    reader->used += size;
    return myco_bytes((const char *)reader->input.data + reader->used - size, size);
}

uint64_t rdb_take_u64(struct rdb_reader *reader)
{
    return (uint64_t)rdb_decode_signed(rdb_take(reader, 8));
}

static uint64_t take_big_endian(struct rdb_reader *reader, size_t size)
{
    struct myco_slice bytes = rdb_take(reader, size);
    uint64_t value = 0;
    for (size_t i = 0; i < bytes.size; i++) value = value << 8 | ((const uint8_t *)bytes.data)[i];
    return value;
}

static uint64_t read_length_after_tag(struct rdb_reader *reader, uint64_t tag)
{
    if (tag < 0x40) return tag;
    if (tag < 0x80) return (tag & 0x3f) << 8 | take_big_endian(reader, 1);
    rdb_require(reader, tag <= 0x81, "a length is invalid");
    return take_big_endian(reader, tag == 0x80 ? 4 : 8);
}

uint64_t rdb_take_length(struct rdb_reader *reader)
{
    return read_length_after_tag(reader, take_big_endian(reader, 1));
}

static size_t checked_string_size(struct rdb_reader *reader, uint64_t size)
{
    if (size <= reader->string_max) return (size_t)size;
    rdb_fail(reader, MYCO_ETOOBIG, "a string of %" PRIu64 " bytes exceeds the limit of %zu bytes",
        size, reader->string_max);
    return 0;
}

static struct myco_slice format_decimal(
    struct rdb_reader *reader, int64_t value, struct myco_buf *buffer)
{
    myco_buf_clear(buffer);
    myco_buf_printf(buffer, "%" PRId64, value);
    return rdb_buffer_contents(reader, buffer);
}

static struct myco_slice read_lzf_string(struct rdb_reader *reader, struct myco_buf *buffer)
{
    static const char problem[] = "a compressed string is invalid";
    size_t stored_size = checked_string_size(reader, rdb_take_length(reader));
    size_t plain_size = checked_string_size(reader, rdb_take_length(reader));
    struct myco_slice compressed = rdb_take(reader, stored_size);
    if (rdb_require(reader, plain_size / LZF_RATIO_MAX <= stored_size, problem) &&
        myco_buf_reserve(buffer, plain_size) &&
        rdb_require(reader, rdb_lzf_expand(compressed, buffer->data, plain_size), problem))
        buffer->size = plain_size;
    return rdb_buffer_contents(reader, buffer);
}

struct myco_slice rdb_take_string(struct rdb_reader *reader, struct myco_buf *buffer)
{
    uint64_t encoding = take_big_endian(reader, 1);
    myco_buf_clear(buffer);
    if (encoding == TAG_LZF) return read_lzf_string(reader, buffer);
    if (encoding >= TAG_INTEGER && encoding < TAG_LZF)
        return format_decimal(
            reader, rdb_decode_signed(rdb_take(reader, 1u << (encoding - TAG_INTEGER))), buffer);
    return rdb_take(reader, checked_string_size(reader, read_length_after_tag(reader, encoding)));
}

struct myco_slice rdb_take_string_copy(struct rdb_reader *reader, struct myco_buf *buffer)
{
    struct myco_slice string = rdb_take_string(reader, buffer);
    if (!buffer->size) myco_buf_bytes(buffer, string.data, string.size);
    return rdb_buffer_contents(reader, buffer);
}

void rdb_read_packed_value(struct rdb_reader *reader, enum rdb_packing packing)
{
    reader->packed_cursor = rdb_pack_open(packing, rdb_take_string_copy(reader, &reader->packed));
}

struct myco_slice rdb_cell_text(
    struct rdb_reader *reader, struct rdb_packed_cursor *pack, struct myco_buf *buffer)
{
    struct rdb_packed_element cell = rdb_pack_next_element(pack);
    return cell.string.data ? cell.string : format_decimal(reader, cell.integer, buffer);
}

void rdb_begin_loop(struct rdb_reader *reader, int depth, rdb_step *body)
{
    reader->position.iterations_left[depth] = rdb_take_length(reader);
    reader->position.step = body;
}

bool rdb_next_loop_iteration(struct rdb_reader *reader, int depth, rdb_step *after)
{
    if (!reader->position.iterations_left[depth]) {
        reader->position.step = after;
        return false;
    }
    reader->position.iterations_left[depth]--;
    return true;
}

int rdb_read_next_item(struct rdb_reader *reader, struct myco_slice *input, struct rdb_item *item)
{
    struct rdb_parse_state saved_position = reader->position;
    *item = (struct rdb_item){0};
    if (reader->status && reader->status != MYCO_EBUSY) return reader->status;
    reader->status = 0;
    reader->input = *input;
    reader->used = 0;
    reader->position.step(reader, item);
    if (!rdb_require(reader, !reader->packed_cursor.in.failed, "a packed collection is invalid")) {
        reader->position = saved_position;
        reader->packed_cursor.in.failed = false;
        return reader->status;
    }
    if (!reader->used) return 0;
    if (reader->is_file) reader->crc = rdb_crc(reader->crc, myco_bytes(input->data, reader->used));
    *input = myco_bytes((const char *)input->data + reader->used, input->size - reader->used);
    return 0;
}

size_t rdb_reader_needed_size(const struct rdb_reader *reader)
{
    return reader->needed_size;
}

const char *rdb_reader_error(const struct rdb_reader *reader)
{
    return reader->message;
}

void rdb_reader_free(struct rdb_reader *reader)
{
    if (!reader) return;
    myco_buf_free(&reader->key);
    myco_buf_free(&reader->packed);
    myco_buf_free(&reader->name);
    myco_buf_free(&reader->value);
    myco_buf_free(&reader->stream.fields);
    myco_buf_free(&reader->stream.group);
    myco_buf_free(&reader->stream.consumer);
    myco_buf_free(&reader->stream.pending_entries);
    myco_free(reader);
}
