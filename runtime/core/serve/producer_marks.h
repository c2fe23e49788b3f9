/* Deduplicates messages and jobs by their producer's sequence numbers. A producer's *mark* is the
 * highest number that the receiving shard has stored; any number up to it is a duplicate. The mark
 * is logged in the same record as the data, so every later primary or restore has both or
 * neither. */
#pragma once

#include "core/common/context.h"
#include "stream/message_codec.h"

struct core_producer_mark {
    uint8_t key[1 + MYCO_ENTRY_TEXT_MAX]; /* 'p', then the name of the producer. */
    size_t key_size;
    bool is_internal; /* Set for an outbox, whose sequence number is hidden from table readers. */
    uint8_t value[8];
};

/* Builds the key of a producer's last sequence number. Name limit: MYCO_ENTRY_TEXT_MAX bytes. */
struct core_producer_mark core_producer_mark_for(struct myco_slice producer, bool internal);
struct myco_slice core_mark_key(const struct core_producer_mark *mark);
/* Decodes a producer's stored sequence number. */
uint64_t core_mark_decode_sequence(struct myco_slice value);
/* Returns the producer's highest stored sequence number, committed or not, or 0 if unknown. */
uint64_t core_mark_latest(
    const struct core_replica *replica, const struct core_producer_mark *mark);
/* Returns a write that stores `number` as the producer's last. The write points into `mark`. */
struct myco_write core_mark_make_write(struct core_producer_mark *mark, uint64_t number);
