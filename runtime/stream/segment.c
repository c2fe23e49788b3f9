/* Encodes and decodes the record that describes a segment:
 *
 *     u8 format │ u64 first │ u64 last │ u64 first_ms │ u64 last_ms │ u64 size │ u32 crc │ str name
 *
 * Format 3 continues with u8 offloaded, u64 bytes, u32 catalog_position and u32 directory_position,
 * and two varints for each run of members: the gap before it, and its length minus one.
 *
 * The legacy formats continue with the u32 number of offsets that have no message. Format 1 lists
 * them as u64, and format 2 has one bit for each offset of the segment. */
#include "stream/segment.h"

#include <string.h>

#include "base/varint.h"

enum { FORMAT_LIST = 1, FORMAT_BITMAP = 2, FORMAT_RUNS = 3 };

#define LEGACY_SPAN_MAX 262144u

static void write_header_and_offset_runs(
    const struct myco_segment *segment, const struct myco_offsets *members, struct myco_buf *out)
{
    uint64_t next_offset = segment->first;
    myco_buf_u8(out, segment->is_offloaded);
    myco_buf_u64(out, segment->bytes);
    myco_buf_u32(out, segment->catalog_position);
    myco_buf_u32(out, segment->directory_position);
    MYCO_OFFSET_RUNS_EACH (run, members, segment->first) {
        if (run.first > segment->last) break;
        if (run.last > segment->last) run.last = segment->last;
        myco_varint_write(out, run.first - next_offset);
        myco_varint_write(out, run.last - run.first);
        next_offset = run.last + 1;
    }
}

static void write_offset_gaps(const struct myco_segment *segment,
    const struct myco_offsets *members, bool as_bitmap, struct myco_buf *out)
{
    uint8_t bits = 0;
    for (uint64_t offset = segment->first; offset <= segment->last; offset++) {
        unsigned bit = (unsigned)((offset - segment->first) % 8);
        bool is_removed = !myco_offsets_has(members, offset);
        bits |= (uint8_t)(is_removed << bit);
        if (is_removed && !as_bitmap) myco_buf_u64(out, offset);
        if (bit < 7 && offset < segment->last) continue;
        if (as_bitmap) myco_buf_u8(out, bits);
        bits = 0;
    }
}

void myco_segment_write(
    const struct myco_segment *segment, const struct myco_offsets *members, struct myco_buf *out)
{
    uint64_t removed_count = segment->last + 1 - segment->first -
                             myco_offsets_count(members, segment->first, segment->last);
    bool as_bitmap = removed_count > MYCO_SEGMENT_REMOVED_MAX;
    myco_buf_u8(out, !segment->is_legacy_format ? FORMAT_RUNS
                     : as_bitmap                ? FORMAT_BITMAP
                                                : FORMAT_LIST);
    myco_buf_u64(out, segment->first);
    myco_buf_u64(out, segment->last);
    myco_buf_u64(out, segment->first_ms);
    myco_buf_u64(out, segment->last_ms);
    myco_buf_u64(out, segment->file_size);
    myco_buf_u32(out, segment->crc);
    myco_buf_str(out, segment->name);
    if (!segment->is_legacy_format) {
        write_header_and_offset_runs(segment, members, out);
        return;
    }
    myco_buf_u32(out, (uint32_t)removed_count);
    write_offset_gaps(segment, members, as_bitmap, out);
}

static bool read_segment_with_offset_runs(
    struct myco_reader *in, struct myco_segment *segment, struct myco_offsets *members)
{
    uint64_t next_offset = segment->first;
    segment->is_offloaded = myco_read_u8(in);
    segment->bytes = myco_read_u64(in);
    segment->catalog_position = myco_read_u32(in);
    segment->directory_position = myco_read_u32(in);
    while (myco_read_left(in) && !in->failed) {
        uint64_t first = next_offset + myco_varint_read(in), extra = myco_varint_read(in);
        if (first < next_offset || first > segment->last || extra > segment->last - first ||
            extra >= MYCO_SEGMENT_MESSAGES_MAX - segment->initial_count)
            return false;
        if (members) myco_offsets_add(members, first, first + extra, NULL);
        segment->initial_count += (uint32_t)extra + 1;
        next_offset = first + extra + 1;
    }
    return !in->failed && next_offset == segment->last + 1 &&
           segment->catalog_position < segment->directory_position &&
           segment->directory_position < segment->file_size && segment->file_size <= UINT32_MAX;
}

static bool read_offset_gaps(struct myco_reader *in, bool as_bitmap, struct myco_segment *segment,
    struct myco_offsets *members)
{
    uint64_t offset_span = segment->last + 1 - segment->first, next = segment->first;
    uint32_t removed_count = myco_read_u32(in), found = 0;
    if (offset_span > LEGACY_SPAN_MAX || as_bitmap != (removed_count > MYCO_SEGMENT_REMOVED_MAX))
        return false;
    struct myco_slice bitmap = myco_read_bytes(in, as_bitmap ? (offset_span + 7) / 8 : 0);
    for (uint64_t i = 0; !in->failed && i < (as_bitmap ? offset_span : removed_count); i++) {
        if (as_bitmap && !(((const uint8_t *)bitmap.data)[i / 8] >> i % 8 & 1)) continue;
        uint64_t removed = as_bitmap ? segment->first + i : myco_read_u64(in);
        if (removed < next || removed > segment->last) return false;
        if (members) myco_offsets_add(members, next, removed - 1, NULL);
        next = removed + 1;
        found++;
    }
    if (members) myco_offsets_add(members, next, segment->last, NULL);
    segment->is_legacy_format = segment->is_offloaded = true;
    segment->initial_count = (uint32_t)offset_span;
    segment->bytes = segment->file_size;
    return myco_read_done(in) && found == removed_count;
}

bool myco_segment_read(
    struct myco_slice bytes, struct myco_segment *segment, struct myco_offsets *members)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    uint8_t format = myco_read_u8(&in);
    memset(segment, 0, sizeof *segment);
    segment->first = myco_read_u64(&in);
    segment->last = myco_read_u64(&in);
    segment->first_ms = myco_read_u64(&in);
    segment->last_ms = myco_read_u64(&in);
    segment->file_size = myco_read_u64(&in);
    segment->crc = myco_read_u32(&in);
    myco_read_str(&in, segment->name, sizeof segment->name);
    if (in.failed || !segment->first || segment->last < segment->first ||
        segment->last > MYCO_ENTRY_OFFSET_MAX)
        return false;
    if (format == FORMAT_RUNS) return read_segment_with_offset_runs(&in, segment, members);
    return (format == FORMAT_LIST || format == FORMAT_BITMAP) &&
           read_offset_gaps(&in, format == FORMAT_BITMAP, segment, members);
}
