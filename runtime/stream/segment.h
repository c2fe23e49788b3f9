/* A segment: messages of a partition that left its table for an object of the store. The object has
 * them in their order; the table keeps a record of it, under the offset of its first message. */
#ifndef MYCO_STREAM_SEGMENT_H
#define MYCO_STREAM_SEGMENT_H

#include "base/buf.h"
#include "stream/entry.h"

#define MYCO_SEGMENT_KEY_SIZE  9       /* 't', then the first offset, big-endian */
#define MYCO_SEGMENT_SPAN_MAX  262144u /* offsets of one segment */
#define MYCO_SEGMENT_GONE_MAX  4096u   /* More removed messages need the feature subject_index. */
#define MYCO_SEGMENT_NAME_SIZE 96

struct myco_segment {
    uint64_t first, last;       /* offsets */
    uint64_t first_ms, last_ms; /* times of the log */
    uint64_t size;              /* of the object, in bytes */
    uint32_t crc;               /* CRC32C of it */
    uint32_t gone_count;
    uint8_t *gone; /* Owned. One bit per offset, set if it has no message. May be NULL. */
    char name[MYCO_SEGMENT_NAME_SIZE]; /* the key of the object */
};

void myco_segment_key(uint64_t first, uint8_t key[MYCO_SEGMENT_KEY_SIZE]);
/* 0: it is not the key of a segment. */
uint64_t myco_segment_first(struct myco_slice key);

/* The record. */
void myco_segment_write(const struct myco_segment *segment, struct myco_buf *out);
size_t myco_segment_record_size(const struct myco_segment *segment);
/* false: malformed; then nothing is owned. Else free it. */
bool myco_segment_read(struct myco_slice bytes, struct myco_segment *segment);
void myco_segment_free(struct myco_segment *segment);

bool myco_segment_is_gone(const struct myco_segment *segment, uint64_t offset);
/* The offset must be within the segment. */
void myco_segment_add_gone(struct myco_segment *segment, uint64_t offset);

/* The object: a format, then u64 offset and slice entry of each message. */
void myco_segment_begin(struct myco_buf *object);
void myco_segment_append(struct myco_buf *object, uint64_t offset, struct myco_slice entry);
/* Where each message is: `places[offset - first]`, 0: not there. Gives; NULL: malformed. */
uint32_t *myco_segment_index(struct myco_slice object, uint64_t first, uint64_t last);
/* Lends; the place is not 0. */
struct myco_slice myco_segment_at(struct myco_slice object, uint32_t place);

#endif
