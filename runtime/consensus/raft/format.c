/* The file formats of the Raft log. All are little-endian, and protected by CRC32C.
 *
 *     consensus/meta              always 1,024 bytes, overwritten in place by one synced write
 *     consensus/log-<sequence>    append-only segments; the last one is being written
 *     consensus/snapshot-<index>  whole files, written atomically
 *
 * The meta file has two identical copies, each padded with zeros to its own sector:
 *
 *     "MYCM" │ u32 version │ u64 sequence │ u64 self │ u64 term │ u64 vote │ u64 segment
 *            │ u64 synced │ u32 crc
 *
 * Every write updates both. If they alternated, a corrupted newer copy would look like a torn
 * write, and falling back to the older one would forget a vote. So a crash leaves at least one copy
 * intact, which is the older one only if the write never returned, and each copy can repair the
 * other. `synced` is how much of `segment` was durable at the time; a shorter segment is corrupt.
 * Soon after each append, those two fields of the first copy are updated without a sync.
 *
 * A segment has a header, followed by records:
 *
 *     "MYCORLOG" │ u32 version │ u32 flags │ u64 sequence │ u64 base │ u64 previous_segment_size
 *                │ u32 crc │ u32 0
 *
 *     u32 head_crc │ u32 body_crc │ u32 size │ u32 type │ u64 index │ u64 term │ u64 synced │ body
 *
 * head_crc covers the rest of the header, so that the size can be trusted before the body is read.
 * A record whose index is not above the previous one replaces that entry and all later ones. So a
 * conflicting suffix is truncated without overwriting any byte. Only one write is in flight at a
 * time, so only the last one can be torn; `synced` is how much was durable before it.
 *
 * A power failure can leave any contents in the sectors of that write. So the last segment is
 * truncated at its first invalid record, with a warning, unless the meta file or a later record says
 * that it had been synced. Any other CRC mismatch is corruption.
 *
 * A snapshot has the same format on disk and on the wire:
 *
 *     "MYCOSNAP" │ u32 version │ u64 index │ u64 term │ u64 config index │ slice config
 *                │ slice state │ u32 crc */
#include "consensus/raft/internal.h"

#include "base/hash.h"
#include "platform/bytes.h"

#define RAFT_METADATA_FILE_MAGIC 0x4d43594du           /* "MYCM" */
#define SEGMENT_MAGIC            0x474f4c524f43594dull /* "MYCORLOG" */
#define SNAPSHOT_MAGIC           0x50414e534f43594dull /* "MYCOSNAP" */
#define FORMAT_VERSION           1
#define METADATA_USED_BYTES      60 /* Bytes used in each copy of the metadata, including its CRC. */
#define FLAG_OBSOLETES_OLDER     1

static void append_crc(struct myco_buf *buf, size_t start)
{
    if (!buf->failed) myco_buf_u32(buf, myco_crc32c(0, buf->data + start, buf->size - start));
}

void myco__raft_meta_write(struct myco_buf *buf, const struct myco__raft_meta *meta)
{
    for (int copy = 0; copy < 2; copy++) {
        size_t start = buf->size;
        myco_buf_u32(buf, RAFT_METADATA_FILE_MAGIC);
        myco_buf_u32(buf, FORMAT_VERSION);
        myco_buf_u64(buf, meta->sequence);
        myco_buf_u64(buf, meta->self);
        myco_buf_u64(buf, meta->term);
        myco_buf_u64(buf, meta->vote);
        myco_buf_u64(buf, meta->segment);
        myco_buf_u64(buf, meta->synced_size);
        append_crc(buf, start);
        for (int i = METADATA_USED_BYTES; i < MYCO__RAFT_META_SLOT_SIZE; i++) myco_buf_u8(buf, 0);
    }
}

static bool read_metadata(const uint8_t *slot, struct myco__raft_meta *meta)
{
    struct myco_reader reader = myco_reader(slot, METADATA_USED_BYTES);
    uint32_t magic = myco_read_u32(&reader), version = myco_read_u32(&reader);
    meta->sequence = myco_read_u64(&reader);
    meta->self = myco_read_u64(&reader);
    meta->term = myco_read_u64(&reader);
    meta->vote = myco_read_u64(&reader);
    meta->segment = myco_read_u64(&reader);
    meta->synced_size = myco_read_u64(&reader);
    uint32_t crc = myco_read_u32(&reader);
    return magic == RAFT_METADATA_FILE_MAGIC && version == FORMAT_VERSION &&
           crc == myco_crc32c(0, slot, METADATA_USED_BYTES - 4);
}

int myco__raft_meta_read(struct myco_slice bytes, struct myco__raft_meta *meta)
{
    if (bytes.size != MYCO__RAFT_META_SIZE) return MYCO_ECORRUPT;
    struct myco__raft_meta second_slot;
    const uint8_t *slot_bytes = bytes.data;
    bool is_first_slot_valid = read_metadata(slot_bytes, meta);
    bool is_second_slot_valid = read_metadata(slot_bytes + MYCO__RAFT_META_SLOT_SIZE, &second_slot);
    if (!is_first_slot_valid && !is_second_slot_valid) return MYCO_ECORRUPT;
    if (!is_first_slot_valid || (is_second_slot_valid && second_slot.sequence > meta->sequence))
        *meta = second_slot;
    return is_first_slot_valid && is_second_slot_valid ? 0 : 1;
}

void myco__raft_segment_write(struct myco_buf *buf, const struct myco__raft_segment *segment)
{
    size_t start_offset = buf->size;
    myco_buf_u64(buf, SEGMENT_MAGIC);
    myco_buf_u32(buf, FORMAT_VERSION);
    myco_buf_u32(buf, segment->obsoletes_older ? FLAG_OBSOLETES_OLDER : 0);
    myco_buf_u64(buf, segment->sequence);
    myco_buf_u64(buf, segment->base_index);
    myco_buf_u64(buf, segment->previous_segment_size);
    append_crc(buf, start_offset);
    myco_buf_u32(buf, 0);
}

int myco__raft_segment_read(struct myco_slice bytes, struct myco__raft_segment *segment)
{
    struct myco_reader reader = myco_reader(bytes.data, bytes.size);
    uint64_t magic = myco_read_u64(&reader);
    uint32_t version = myco_read_u32(&reader), flags = myco_read_u32(&reader);
    segment->obsoletes_older = (flags & FLAG_OBSOLETES_OLDER) != 0;
    segment->sequence = myco_read_u64(&reader);
    segment->base_index = myco_read_u64(&reader);
    segment->previous_segment_size = myco_read_u64(&reader);
    uint32_t crc = myco_read_u32(&reader), zero = myco_read_u32(&reader);
    if (!myco_read_done(&reader) || magic != SEGMENT_MAGIC || version != FORMAT_VERSION ||
        zero != 0 || crc != myco_crc32c(0, bytes.data, MYCO__RAFT_SEGMENT_HEADER_SIZE - 8))
        return MYCO_ECORRUPT;
    return 0;
}

void myco__raft_record_write(
    struct myco_buf *buf, uint64_t index, const struct myco__raft_entry *entry, uint64_t synced)
{
    size_t start_offset = buf->size;
    myco_buf_u32(buf, 0); /* head_crc, filled in below. */
    myco_buf_u32(buf, myco_crc32c(0, entry->body, entry->body_size));
    myco_buf_u32(buf, entry->body_size);
    myco_buf_u32(buf, entry->type);
    myco_buf_u64(buf, index);
    myco_buf_u64(buf, entry->term);
    myco_buf_u64(buf, synced);
    if (buf->failed) return;
    uint32_t crc = myco_crc32c(0, buf->data + start_offset + 4, MYCO__RAFT_RECORD_HEADER_SIZE - 4);
    myco_store_le(buf->data + start_offset, crc, 4);
    myco_buf_bytes(buf, entry->body, entry->body_size);
}

int myco__raft_record_read(struct myco_slice head, struct myco__raft_record *record)
{
    struct myco_reader reader = myco_reader(head.data, head.size);
    uint32_t crc = myco_read_u32(&reader);
    record->crc = myco_read_u32(&reader);
    record->size = myco_read_u32(&reader);
    uint32_t type = myco_read_u32(&reader);
    record->type = (uint8_t)type;
    record->index = myco_read_u64(&reader);
    record->term = myco_read_u64(&reader);
    record->synced_size = myco_read_u64(&reader);
    if (!myco_read_done(&reader) ||
        crc != myco_crc32c(0, (const uint8_t *)head.data + 4, MYCO__RAFT_RECORD_HEADER_SIZE - 4))
        return MYCO_ECORRUPT;
    if (type < RAFT_COMMAND || type > RAFT_CHANGE || record->index == 0 || record->term == 0)
        return MYCO_ECORRUPT;
    return 0;
}

void myco__raft_snapshot_write(struct myco_buf *buf, const struct myco__raft_snapshot *snapshot)
{
    struct myco_buf config = {0};
    myco__raft_config_write(&config, &snapshot->config);

    size_t start_offset = buf->size;
    myco_buf_u64(buf, SNAPSHOT_MAGIC);
    myco_buf_u32(buf, FORMAT_VERSION);
    myco_buf_u64(buf, snapshot->index);
    myco_buf_u64(buf, snapshot->term);
    myco_buf_u64(buf, snapshot->config.index);
    myco_buf_nest(buf, &config);
    myco_buf_slice(buf, snapshot->state_bytes);
    append_crc(buf, start_offset);
    myco_buf_free(&config);
}

int myco__raft_snapshot_read(struct myco_slice bytes, struct myco__raft_snapshot *snapshot)
{
    struct myco_reader reader = myco_reader(bytes.data, bytes.size);
    uint64_t magic = myco_read_u64(&reader);
    uint32_t version = myco_read_u32(&reader);
    snapshot->index = myco_read_u64(&reader);
    snapshot->term = myco_read_u64(&reader);
    uint64_t config_index = myco_read_u64(&reader);
    struct myco_slice config = myco_read_slice(&reader);
    snapshot->state_bytes = myco_read_slice(&reader);
    uint32_t crc = myco_read_u32(&reader);
    if (!myco_read_done(&reader) || magic != SNAPSHOT_MAGIC || version != FORMAT_VERSION ||
        crc != myco_crc32c(0, bytes.data, bytes.size - 4))
        return MYCO_ECORRUPT;
    if (snapshot->index == 0 || snapshot->term == 0 || config_index == 0 ||
        config_index > snapshot->index || myco__raft_config_read(config, &snapshot->config) != 0)
        return MYCO_ECORRUPT;
    snapshot->config.index = config_index;
    return 0;
}
