/* Segments as bytes: the record in the table, and the object. */
#include "stream/segment.h"

#include <string.h>

#include "base/mem.h"

#define FORMAT        1
#define FORMAT_BITMAP 2 /* A record with a bitmap instead of a list of removed offsets. */
#define RECORD_FIXED  (1 + 5u * 8 + 4 + 4 + 4) /* without the name, and what is gone */

/* ── keys ── */

void myco_segment_key(uint64_t first, uint8_t key[MYCO_SEGMENT_KEY_SIZE])
{
    myco_entry_key(first, key);
    key[0] = 't';
}

uint64_t myco_segment_first(struct myco_slice key)
{
    uint8_t as_entry[MYCO_SEGMENT_KEY_SIZE];
    if (key.size != sizeof as_entry || *(const char *)key.data != 't') return 0;
    memcpy(as_entry, key.data, sizeof as_entry);
    as_entry[0] = 'm';
    return myco_entry_offset(myco_bytes(as_entry, sizeof as_entry));
}

/* ── the record ── */

static size_t bitmap_size(const struct myco_segment *segment)
{
    return (segment->last - segment->first) / 8 + 1;
}

static bool needs_bitmap(const struct myco_segment *segment)
{
    return segment->gone_count > MYCO_SEGMENT_GONE_MAX;
}

void myco_segment_write(const struct myco_segment *segment, struct myco_buf *out)
{
    myco_buf_u8(out, needs_bitmap(segment) ? FORMAT_BITMAP : FORMAT);
    myco_buf_u64(out, segment->first);
    myco_buf_u64(out, segment->last);
    myco_buf_u64(out, segment->first_ms);
    myco_buf_u64(out, segment->last_ms);
    myco_buf_u64(out, segment->size);
    myco_buf_u32(out, segment->crc);
    myco_buf_str(out, segment->name);
    myco_buf_u32(out, segment->gone_count);
    if (needs_bitmap(segment)) {
        myco_buf_bytes(out, segment->gone, bitmap_size(segment));
        return;
    }
    for (uint64_t at = segment->first; segment->gone && at <= segment->last; at++)
        if (myco_segment_is_gone(segment, at)) myco_buf_u64(out, at);
}

size_t myco_segment_record_size(const struct myco_segment *segment)
{
    return RECORD_FIXED + strlen(segment->name) +
           (needs_bitmap(segment) ? bitmap_size(segment) : 8u * segment->gone_count);
}

static bool read_gone(struct myco_reader *in, struct myco_segment *segment)
{
    uint64_t before = 0;
    uint32_t count = myco_read_u32(in);
    if (in->bad || count > MYCO_SEGMENT_GONE_MAX || myco_read_left(in) != count * 8u) return false;
    while (segment->gone_count < count) {
        uint64_t offset = myco_read_u64(in);
        if (offset <= before || offset < segment->first || offset > segment->last) return false;
        myco_segment_add_gone(segment, offset);
        before = offset;
    }
    return true;
}

static bool read_bitmap(struct myco_reader *in, struct myco_segment *segment)
{
    uint32_t count = myco_read_u32(in);
    struct myco_slice bitmap = myco_read_bytes(in, bitmap_size(segment));
    if (!myco_read_done(in)) return false;
    segment->gone = myco_memdup(bitmap.data, bitmap.size);
    for (size_t i = 0; i < bitmap.size; i++)
        segment->gone_count += (uint32_t)__builtin_popcount(segment->gone[i]);
    return segment->gone_count == count && needs_bitmap(segment);
}

bool myco_segment_read(struct myco_slice bytes, struct myco_segment *segment)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    uint8_t format = myco_read_u8(&in);
    memset(segment, 0, sizeof *segment);
    segment->first = myco_read_u64(&in);
    segment->last = myco_read_u64(&in);
    segment->first_ms = myco_read_u64(&in);
    segment->last_ms = myco_read_u64(&in);
    segment->size = myco_read_u64(&in);
    segment->crc = myco_read_u32(&in);
    myco_read_str(&in, segment->name, sizeof segment->name);
    bool spans = segment->first && segment->last <= MYCO_ENTRY_OFFSET_MAX &&
                 segment->last >= segment->first &&
                 segment->last - segment->first < MYCO_SEGMENT_SPAN_MAX;
    if (!in.bad && spans && format == FORMAT && read_gone(&in, segment)) return true;
    if (!in.bad && spans && format == FORMAT_BITMAP && read_bitmap(&in, segment)) return true;
    myco_segment_free(segment);
    return false;
}

void myco_segment_free(struct myco_segment *segment)
{
    myco_free(segment->gone);
    segment->gone = NULL;
    segment->gone_count = 0;
}

/* ── what was taken out ── */

bool myco_segment_is_gone(const struct myco_segment *segment, uint64_t offset)
{
    uint64_t bit = offset - segment->first;
    if (!segment->gone || offset < segment->first || offset > segment->last) return false;
    return segment->gone[bit / 8] >> (bit % 8) & 1;
}

void myco_segment_add_gone(struct myco_segment *segment, uint64_t offset)
{
    uint64_t bit = offset - segment->first;
    if (myco_segment_is_gone(segment, offset)) return;
    if (!segment->gone) segment->gone = myco_alloc(bitmap_size(segment));
    segment->gone[bit / 8] |= (uint8_t)(1u << (bit % 8));
    segment->gone_count++;
}

/* ── the object ── */

void myco_segment_begin(struct myco_buf *object)
{
    myco_buf_u8(object, FORMAT);
}

void myco_segment_append(struct myco_buf *object, uint64_t offset, struct myco_slice entry)
{
    myco_buf_u64(object, offset);
    myco_buf_slice(object, entry);
}

uint32_t *myco_segment_index(struct myco_slice object, uint64_t first, uint64_t last)
{
    struct myco_reader in = myco_reader(object.data, object.size);
    uint64_t before = first - 1;
    uint32_t *places = myco_alloc((last - first + 1) * sizeof *places);
    bool good = object.size <= UINT32_MAX && myco_read_u8(&in) == FORMAT;
    while (good && myco_read_left(&in)) {
        uint64_t offset = myco_read_u64(&in);
        size_t place = object.size - myco_read_left(&in);
        struct myco_entry entry;
        good = myco_entry_read(myco_read_slice(&in), &entry) && !in.bad && offset > before &&
               offset <= last;
        if (good) places[offset - first] = (uint32_t)place;
        before = offset;
    }
    if (good) return places;
    myco_free(places);
    return NULL;
}

struct myco_slice myco_segment_at(struct myco_slice object, uint32_t place)
{
    struct myco_reader in = myco_reader((const char *)object.data + place, object.size - place);
    return myco_read_slice(&in);
}
