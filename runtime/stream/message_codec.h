/* The stored form of a stream message: an entry in the partition's table, keyed by its offset. */
#pragma once

#include "base/buf.h"

#define MYCO_ENTRY_KIND             'm'
#define MYCO_ENTRY_KEY_SIZE         9  /* 'm' and the big-endian offset, so keys sort by offset. */
#define MYCO_ENTRY_HEADER_SIZE      22 /* The bytes before the subject. */
#define MYCO_ENTRY_OFFSET_MAX       ((UINT64_C(1) << 48) - 1)
#define MYCO_ENTRY_TEXT_MAX         255 /* The most bytes in a message's partition key or ID. */
#define MYCO_ENTRY_HEADERS_SIZE_MAX 65535

struct myco_stream_entry {
    uint64_t time_ms;      /* When it was stored. Never decreases within a partition. */
    uint64_t publisher_id; /* A node id. */
    struct myco_slice subject, key, id, headers, data;
};

/* Encodes an entry. The caller has checked the sizes of its fields. */
void myco_entry_write(const struct myco_stream_entry *entry, struct myco_buf *out);
/* Decodes an entry, whose fields point into `bytes`. Returns false if it is malformed. */
bool myco_entry_read(struct myco_slice bytes, struct myco_stream_entry *entry);

/* Returns the offset in a message's key, or 0 if it is another kind of key. */
uint64_t myco_entry_offset_from_key(struct myco_slice key);
/* Build and parse the key of a message (`kind` is MYCO_ENTRY_KIND), or of its metadata. */
struct myco_slice myco_offset_key(uint8_t kind, uint64_t offset, uint8_t key[MYCO_ENTRY_KEY_SIZE]);
uint64_t myco_offset_from_key(uint8_t kind, struct myco_slice key);
