/* Encodes the record of a segment in a partition's table. A segment is an immutable run of
 * messages, stored as a file on each replica and as an object in the store (segment_file.h). */
#pragma once

#include "base/buf.h"
#include "stream/message_codec.h"
#include "stream/offsets.h"

#define MYCO_SEGMENT_KEY_PREFIX   't' /* The record's key is this letter and the first offset. */
#define MYCO_SEGMENT_NAME_SIZE    96
#define MYCO_SEGMENT_MESSAGES_MAX 32768u /* The most messages in one segment. */
/* Removals per segment, as version 0.2 limits them. The cluster feature `subject_index` lifts it. */
#define MYCO_SEGMENT_REMOVED_MAX 4096u

struct myco_segment {
    uint64_t first, last;       /* The offsets of its first and last message. */
    uint64_t first_ms, last_ms; /* The times of its first and last message. */
    uint64_t file_size;
    uint32_t crc;           /* CRC32C of the file. */
    uint32_t initial_count; /* The messages that the segment was created with. */
    uint64_t bytes;         /* The sum of myco_message_bytes() of its initial messages. */
    uint32_t catalog_position, directory_position;
    bool is_offloaded; /* Only the object store has it. */
    /* The segment is from version 0.2 or earlier: it is only in the object store, `initial_count`
     * and `bytes` are upper bounds, and it lacks the indexes of segment_file.h. */
    bool is_legacy_format;
    char name[MYCO_SEGMENT_NAME_SIZE]; /* The key of the object. */
};

/* Returns the bytes that a message adds to its stream's size: its entry plus an 8-byte offset. */
static inline uint64_t myco_message_bytes(size_t entry_size)
{
    return entry_size + sizeof(uint64_t);
}

/* Encodes a segment's record. `members` has its message offsets; those out of range are ignored. */
void myco_segment_write(
    const struct myco_segment *segment, const struct myco_offsets *members, struct myco_buf *out);
/* Decodes a segment's record, adding its offsets to the optional `members`. False if malformed. */
bool myco_segment_read(
    struct myco_slice bytes, struct myco_segment *segment, struct myco_offsets *members);
