/* The contents of a segment, which are the same in its file and in its object:
 *
 *     block │ block │ … │ catalog │ directory
 *
 * A block holds about 16 KiB of messages. The directory has the first offset, the first time and
 * the position of each block, so reading one message takes two small reads. The catalog has the
 * offset, size and subject of each message, for indexing and accounting without the payloads.
 *
 * Each of these parts is a frame with its own checksum. The functions below take whole frames. */
#pragma once

#include "stream/segment.h"

/* ── Building ── The same name and messages always give the same bytes. */

/* To build a segment: zero this, set `segment.name`, add messages in order, finish and free. */
struct myco_segment_builder {
    struct myco_segment segment;
    struct myco_buf file_bytes;
    /* Private. */
    struct myco_buf slots, catalog, directory, last_subject;
    size_t block_position;
    uint64_t block_first_offset, block_ms;
};

/* Appends a message to the segment. Returns false if the entry is malformed. */
bool myco_segment_add(
    struct myco_segment_builder *builder, uint64_t offset, struct myco_slice entry);
/* Completes `segment` and `file_bytes`. Returns ENOMEM, or ENOTFOUND if there is no message. */
int myco_segment_builder_finish(struct myco_segment_builder *builder);
void myco_segment_builder_free(struct myco_segment_builder *builder);
/* Adds the messages of a segment from version 0.2 or earlier. Returns false if it is malformed. */
bool myco_segment_add_legacy(struct myco_segment_builder *builder, struct myco_slice object);
/* Adds the next of the `members` from another segment's `file`, for as long as that has them. The
 * file may be damaged, so the caller must compare the checksum of the result. */
void myco_segment_add_from_file(struct myco_segment_builder *builder,
    const struct myco_offsets *members, struct myco_slice file);

/* ── Reading ── */

/* Returns how many leading `bytes`, read from file offset `position`, pass their checksums. */
size_t myco_segment_intact_size(const char *name, uint32_t position, struct myco_slice bytes);

/* Extends `file`, which is empty or ends with an intact frame, with the frames that follow, for as
 * long as one of the damaged `copies` has the next frame intact. */
void myco_segment_merge(
    const char *name, const struct myco_buf *copies, size_t count, struct myco_buf *file);

struct myco_segment_block {
    uint64_t first, last; /* The range of offsets that it covers. */
    uint32_t position, size;
};

/* Finds the block with `offset`. If all start later, finds the first. False if there are none. */
bool myco_segment_find_block_by_offset(
    struct myco_slice directory, uint64_t offset, struct myco_segment_block *block);
/* Like myco_segment_find_block_by_offset(), but finds the last block that begins before
 * `time_ms`. */
bool myco_segment_find_block_before_time(
    struct myco_slice directory, uint64_t time_ms, struct myco_segment_block *block);
/* Points *entry at the entry with this offset inside `frame`. Returns false if there is none. */
bool myco_block_find(const struct myco_segment_block *block, struct myco_slice frame,
    uint64_t offset, struct myco_slice *entry);

struct myco_segment_catalog_reader {
    struct myco_reader in;
    uint64_t offset;
    size_t entry_size;
    size_t subject_size;
    char subject[MYCO_LONG_SUBJECT_SIZE_MAX];
};

void myco_catalog_reader_init(
    struct myco_segment_catalog_reader *reader, struct myco_slice catalog);
bool myco_catalog_next(struct myco_segment_catalog_reader *reader);
