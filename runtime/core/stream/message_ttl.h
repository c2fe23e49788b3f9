/* Expiry of single messages: per-message TTLs, and markers (messages that report that a subject's
 * last message has expired).
 *
 * A message's deadline is a separate table entry (key 'x' and its offset), written in the same log
 * record, so it stays when the message moves to the object store. Every replica indexes deadlines.
 * The primary removes the messages that are due, and the deadlines of removed messages.
 *
 * trim_and_retention.c normally applies the stream's option `ttl`, by dropping the oldest messages.
 * This file does so instead if the stream writes markers or has a message that never expires. */
#pragma once

#include "core/common/context.h"
#include "stream/message_codec.h"

struct core_partition;

#define CORE_DEADLINE_KEY_PREFIX 'x'

struct core_deadline_write_buffer {
    uint8_t key[MYCO_ENTRY_KEY_SIZE], value[9];
};

void core_message_deadlines_init(struct core_partition *partition);
void core_message_deadlines_free(struct core_partition *partition);
/* Returns the write that stores a new message's deadline; it points into `bytes`. Set
 * `is_tombstone` for a message that marks a deletion, so that its expiry adds no new marker. */
struct myco_write core_make_deadline_write(const struct core_partition *partition, uint64_t offset,
    uint64_t ttl_ms, bool is_tombstone, struct core_deadline_write_buffer *bytes);
/* Updates the index of message expiry times if `key` stores one. `value` is empty if deleted. */
void core_message_deadline_on_entry_stored(
    struct core_partition *partition, struct myco_slice key, struct myco_slice value);
/* Call this when the removal of these messages has committed. */
void core_deadlines_on_removed(struct core_partition *partition, uint64_t first, uint64_t last);

/* Returns whether the stream's `ttl` expires messages one by one, not by trimming the log. */
bool core_expires_ttl_per_message(
    const struct core_partition *partition, const struct myco_septum_options *options);
/* Returns the time until core_deadlines_run() has work, or UINT64_MAX. */
uint64_t core_deadlines_delay_ms(
    const struct core_partition *partition, const struct myco_septum_options *options);
/* Expires one batch of messages on the primary, and schedules the next. */
void core_deadlines_run(
    struct core_partition *partition, const struct myco_septum_options *options);
