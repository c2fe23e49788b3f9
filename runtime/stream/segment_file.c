/* See segment_file.h. All numbers are little-endian.
 *
 *     frame       u32 size │ u32 crc │ that many bytes
 *     block       the entries │ for each: u32 offset - first offset, u32 end of the entry │ u32 count
 *     directory   for each block: u64 first offset, u64 first time, u32 position, u32 size
 *     catalog     for each message, as varints: offset - previous offset, size of the entry, bytes
 *                 that the subject shares with the previous one, size of the rest; then the rest
 *
 * A frame's CRC32C starts from the segment's name and the frame's position, so that it also detects
 * a file that was replaced by another, and a write that reached the wrong place. */
#include "stream/segment_file.h"

#include <string.h>

#include "base/hash.h"
#include "base/varint.h"
#include "platform/bytes.h"

#define BLOCK_SIZE         ((size_t)16 * 1024)
#define FRAME_HEADER_SIZE  8u
#define INDEX_SLOT_SIZE    8u
#define DIRECTORY_ROW_SIZE 24u
#define LEGACY_FORMAT      1

static uint32_t frame_crc(const char *name, size_t position, const uint8_t *payload, size_t size)
{
    return myco_crc32c((uint32_t)(myco_hash(name, strlen(name)) + position), payload, size);
}

static struct myco_slice frame_payload(struct myco_slice frame)
{
    if (frame.size < FRAME_HEADER_SIZE) return myco_str("");
    return myco_bytes(
        (const uint8_t *)frame.data + FRAME_HEADER_SIZE, frame.size - FRAME_HEADER_SIZE);
}

static size_t begin_frame(struct myco_buf *file)
{
    size_t frame_start = file->size;
    myco_buf_u64(file, 0);
    return frame_start;
}

/* Ends the frame that starts at `position`: appends `trailer`, and fills in its size and CRC. */
static void end_frame(
    struct myco_segment_builder *builder, size_t position, struct myco_buf *trailer)
{
    struct myco_buf *file = &builder->file_bytes;
    myco_buf_append(file, trailer);
    myco_buf_clear(trailer);
    if (file->failed) return;
    size_t payload_size = file->size - position - FRAME_HEADER_SIZE;
    uint64_t crc = frame_crc(
        builder->segment.name, position, file->data + position + FRAME_HEADER_SIZE, payload_size);
    myco_store_le(file->data + position, crc << 32 | payload_size, FRAME_HEADER_SIZE);
}

static void end_block(struct myco_segment_builder *builder)
{
    if (!builder->block_first_offset) return;
    myco_buf_u32(&builder->slots, (uint32_t)(builder->slots.size / INDEX_SLOT_SIZE));
    end_frame(builder, builder->block_position, &builder->slots);
    myco_buf_u64(&builder->directory, builder->block_first_offset);
    myco_buf_u64(&builder->directory, builder->block_ms);
    myco_buf_u32(&builder->directory, (uint32_t)builder->block_position);
    myco_buf_u32(
        &builder->directory, (uint32_t)(builder->file_bytes.size - builder->block_position));
    builder->block_first_offset = 0;
}

static void add_message_to_segment_catalog(
    struct myco_segment_builder *builder, uint64_t offset, size_t size, struct myco_slice subject)
{
    struct myco_buf *prev_subject = &builder->last_subject, *catalog = &builder->catalog;
    const uint8_t *bytes = subject.data;
    size_t prefix_size = 0;
    while (prefix_size < subject.size && prefix_size < prev_subject->size &&
           bytes[prefix_size] == prev_subject->data[prefix_size])
        prefix_size++;
    myco_varint_write(catalog, offset - builder->segment.last);
    myco_varint_write(catalog, size);
    myco_varint_write(catalog, prefix_size);
    myco_varint_write(catalog, subject.size - prefix_size);
    prev_subject->size = prefix_size;
    if (prefix_size == subject.size) return;
    myco_buf_bytes(catalog, bytes + prefix_size, subject.size - prefix_size);
    myco_buf_bytes(prev_subject, bytes + prefix_size, subject.size - prefix_size);
}

bool myco_segment_add(
    struct myco_segment_builder *builder, uint64_t offset, struct myco_slice entry)
{
    struct myco_segment *segment = &builder->segment;
    struct myco_buf *file = &builder->file_bytes;
    struct myco_stream_entry parsed;
    if (offset <= segment->last || offset > MYCO_ENTRY_OFFSET_MAX ||
        !myco_entry_read(entry, &parsed))
        return false;
    if (file->size - builder->block_position + entry.size > BLOCK_SIZE ||
        offset - builder->block_first_offset > UINT32_MAX)
        end_block(builder);
    if (!builder->block_first_offset) {
        builder->block_position = begin_frame(file);
        builder->block_first_offset = offset;
        builder->block_ms = parsed.time_ms;
    }
    myco_buf_bytes(file, entry.data, entry.size);
    uint64_t entry_end = file->size - builder->block_position - FRAME_HEADER_SIZE;
    myco_buf_u64(&builder->slots, entry_end << 32 | (offset - builder->block_first_offset));
    add_message_to_segment_catalog(builder, offset, entry.size, parsed.subject);
    if (!segment->initial_count++) segment->first = offset, segment->first_ms = parsed.time_ms;
    segment->last = offset;
    segment->last_ms = parsed.time_ms;
    segment->bytes += myco_message_bytes(entry.size);
    return true;
}

int myco_segment_builder_finish(struct myco_segment_builder *builder)
{
    struct myco_segment *segment = &builder->segment;
    struct myco_buf *file = &builder->file_bytes;
    if (!segment->initial_count) return MYCO_ENOTFOUND;
    end_block(builder);
    segment->catalog_position = (uint32_t)begin_frame(file);
    end_frame(builder, segment->catalog_position, &builder->catalog);
    segment->directory_position = (uint32_t)begin_frame(file);
    end_frame(builder, segment->directory_position, &builder->directory);
    if (file->failed || builder->last_subject.failed) return MYCO_ENOMEM;
    segment->file_size = file->size;
    segment->crc = myco_crc32c(0, file->data, file->size);
    return 0;
}

void myco_segment_builder_free(struct myco_segment_builder *builder)
{
    myco_buf_free(&builder->file_bytes);
    myco_buf_free(&builder->slots);
    myco_buf_free(&builder->catalog);
    myco_buf_free(&builder->directory);
    myco_buf_free(&builder->last_subject);
}

/* A legacy object is a u8 format, and then the u64 offset and the slice of each entry. */
bool myco_segment_add_legacy(struct myco_segment_builder *builder, struct myco_slice object)
{
    struct myco_reader in = myco_reader(object.data, object.size);
    bool is_valid = myco_read_u8(&in) == LEGACY_FORMAT;
    while (is_valid && myco_read_left(&in)) {
        uint64_t offset = myco_read_u64(&in);
        struct myco_slice entry = myco_read_slice(&in);
        is_valid = !in.failed && myco_segment_add(builder, offset, entry);
    }
    return is_valid;
}

size_t myco_segment_intact_size(const char *name, uint32_t position, struct myco_slice bytes)
{
    size_t pos = 0;
    while (bytes.size - pos >= FRAME_HEADER_SIZE) {
        const uint8_t *frame = (const uint8_t *)bytes.data + pos;
        size_t size = (uint32_t)myco_load_le(frame, 4);
        if (!size || size > bytes.size - pos - FRAME_HEADER_SIZE ||
            (uint32_t)myco_load_le(frame + 4, 4) !=
                frame_crc(name, position + pos, frame + FRAME_HEADER_SIZE, size))
            break;
        pos += FRAME_HEADER_SIZE + size;
    }
    return pos;
}

void myco_segment_merge(
    const char *name, const struct myco_buf *copies, size_t count, struct myco_buf *file)
{
    size_t position;
    do {
        position = file->size;
        for (size_t i = 0; i < count; i++) {
            if (copies[i].size <= file->size) continue;
            struct myco_slice rest =
                myco_bytes(copies[i].data + file->size, copies[i].size - file->size);
            myco_buf_bytes(
                file, rest.data, myco_segment_intact_size(name, (uint32_t)file->size, rest));
        }
    } while (file->size > position);
}

/* Finds the last block whose first offset or time (selected by `column`) is below `limit`. */
static bool find_block(
    struct myco_slice directory, size_t column, uint64_t limit, struct myco_segment_block *block)
{
    struct myco_slice rows = frame_payload(directory);
    const uint8_t *row = rows.data;
    size_t row_count = rows.size / DIRECTORY_ROW_SIZE, low = 0;
    if (!row_count) return false;
    for (size_t high = row_count; high - low > 1;) {
        size_t middle = low + (high - low) / 2;
        if (myco_load_le(row + middle * DIRECTORY_ROW_SIZE + column, 8) < limit)
            low = middle;
        else
            high = middle;
    }
    row += low * DIRECTORY_ROW_SIZE;
    *block = (struct myco_segment_block){.first = myco_load_le(row, 8),
        .last = low + 1 < row_count ? myco_load_le(row + DIRECTORY_ROW_SIZE, 8) - 1
                                    : MYCO_ENTRY_OFFSET_MAX,
        .position = (uint32_t)myco_load_le(row + 16, 4),
        .size = (uint32_t)myco_load_le(row + 20, 4)};
    return true;
}

bool myco_segment_find_block_by_offset(
    struct myco_slice directory, uint64_t offset, struct myco_segment_block *block)
{
    return find_block(directory, 0, offset + 1, block);
}

bool myco_segment_find_block_before_time(
    struct myco_slice directory, uint64_t time_ms, struct myco_segment_block *block)
{
    return find_block(directory, sizeof(uint64_t), time_ms, block);
}

bool myco_block_find(const struct myco_segment_block *block, struct myco_slice frame,
    uint64_t offset, struct myco_slice *entry)
{
    struct myco_slice payload = frame_payload(frame);
    const uint8_t *bytes = payload.data;
    if (payload.size < sizeof(uint32_t) || offset < block->first) return false;
    size_t data_size = payload.size - sizeof(uint32_t),
           count = (uint32_t)myco_load_le(bytes + data_size, 4), low = 0;
    if (count > data_size / INDEX_SLOT_SIZE) return false;
    data_size -= count * INDEX_SLOT_SIZE;
    for (size_t high = count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if ((uint32_t)myco_load_le(bytes + data_size + middle * INDEX_SLOT_SIZE, 4) <
            offset - block->first)
            low = middle + 1;
        else
            high = middle;
    }
    const uint8_t *slot = bytes + data_size + low * INDEX_SLOT_SIZE;
    if (low == count || (uint32_t)myco_load_le(slot, 4) != offset - block->first) return false;
    size_t entry_start = low ? (uint32_t)myco_load_le(slot - INDEX_SLOT_SIZE + 4, 4) : 0,
           end = (uint32_t)myco_load_le(slot + 4, 4);
    if (entry_start > end || end > data_size) return false;
    *entry = myco_bytes(bytes + entry_start, end - entry_start);
    return true;
}

static struct myco_slice last_frame(struct myco_slice file)
{
    struct myco_reader in = myco_reader(file.data, file.size);
    struct myco_slice frame = file;
    while (!in.failed && myco_read_left(&in)) {
        frame = myco_bytes(in.at, myco_read_left(&in));
        myco_read_bytes(&in, (uint32_t)myco_read_u64(&in));
    }
    return frame;
}

void myco_segment_add_from_file(struct myco_segment_builder *builder,
    const struct myco_offsets *members, struct myco_slice file)
{
    struct myco_slice directory = last_frame(file), entry;
    struct myco_segment_block block;
    MYCO_OFFSETS_EACH (offset, members, builder->segment.last + 1, UINT64_MAX) {
        if (!myco_segment_find_block_by_offset(directory, offset, &block) ||
            (uint64_t)block.position + block.size > file.size)
            return;
        struct myco_slice frame =
            myco_bytes((const uint8_t *)file.data + block.position, block.size);
        if (!myco_block_find(&block, frame, offset, &entry) ||
            !myco_segment_add(builder, offset, entry))
            return;
    }
}

void myco_catalog_reader_init(struct myco_segment_catalog_reader *reader, struct myco_slice catalog)
{
    struct myco_slice payload = frame_payload(catalog);
    reader->in = myco_reader(payload.data, payload.size);
    reader->offset = reader->entry_size = reader->subject_size = 0;
}

bool myco_catalog_next(struct myco_segment_catalog_reader *reader)
{
    struct myco_reader *in = &reader->in;
    uint64_t distance = myco_varint_read(in);
    reader->offset += distance;
    uint64_t entry_size = myco_varint_read(in);
    if (distance > INT64_MAX || entry_size > PTRDIFF_MAX) return false;
    reader->entry_size = (size_t)entry_size;
    uint64_t prefix_size = myco_varint_read(in), suffix_size = myco_varint_read(in);
    if (prefix_size > reader->subject_size || suffix_size > sizeof reader->subject - prefix_size)
        return false;
    struct myco_slice suffix = myco_read_bytes(in, (size_t)suffix_size);
    if (in->failed) return false;
    if (suffix.size) memcpy(reader->subject + prefix_size, suffix.data, suffix.size);
    reader->subject_size = prefix_size + suffix.size;
    return true;
}
