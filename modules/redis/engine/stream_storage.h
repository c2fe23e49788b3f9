/* Stores a Redis stream in a container whose elements are ordered by the bytes of their keys:
 *
 *                key                                  value
 *     ENTRY      0 │ id                               fields with their values, as elements
 *     HEAD       1                                    last id │ max deleted id │ u64 entries added
 *     GROUP      2 │ name                             last delivered id │ u64 entries read
 *     CONSUMER   3 │ slice group │ name               u64 seen_ms │ u64 active_ms
 *     PENDING    4 │ slice group │ id                 u64 delivered_ms │ u64 deliveries │ consumer
 *     OWNED      5 │ slice group │ slice consumer │ id
 *
 * An ID is two big-endian 8-byte numbers. So entries have the indexes 0, 1, …, and whatever a
 * command counts or iterates is contiguous. HEAD keeps an empty stream in existence, and its IDs
 * increasing regardless of the clock. Programs can edit the elements directly, so any content is
 * accepted: missing or short data reads as zeros. */
#pragma once

#include "platform/optional_result.h"
#include "redis/engine/containers.h"
#include "redis/engine/work_budget.h"

/* ── IDs ── */

struct stream_id {
    uint64_t ms, sequence;
};
#define STREAM_ID_MIN     ((struct stream_id){0, 0})
#define STREAM_ID_MAX     ((struct stream_id){UINT64_MAX, UINT64_MAX})
#define STREAM_INVALID_ID "ERR Invalid stream ID specified as stream command argument"

int stream_id_compare(struct stream_id a, struct stream_id b);
bool stream_id_next(struct stream_id *id); /* Increments it; false if it is the maximum. */
/* Parses "5-1", or "5" with `default_seq` as its sequence. Returns false if the text is invalid. */
bool stream_id_parse(struct myco_slice text, uint64_t default_seq, struct stream_id *id);
/* Parse an entry ID, or a range bound ("-", "+" and "(5-1" too). False after an error reply. */
bool stream_read_id(const struct redis_call *call, uint32_t argument, struct stream_id *id);
bool stream_read_bound(
    const struct redis_call *call, uint32_t argument, bool upper, struct stream_id *id);
void stream_reply_id(struct myco_buf *out, struct stream_id id);

/* ── An open stream ── */

struct stream {
    struct redis_call *call;
    struct myco_slice key;
    const struct myco_container *container; /* NULL if the key is absent */
    uint64_t length, added;
    struct stream_id last_id, max_deleted;
    /* private */
    struct myco_buf edits, key_buf, value_buf;
};

/* The element indexes [from, end). */
struct stream_span {
    uint64_t from, end;
};
/* Returns the first `count` elements of a span, or all of them if `count` is 0. */
struct stream_span stream_span_limit(struct stream_span span, uint64_t count);

/* Returns false after replying WRONGTYPE. The caller must close the stream in either case. */
bool stream_open(struct redis_call *call, struct myco_slice key, struct stream *stream);
/* Opens a stream's container for searches only. It must be closed. */
void stream_open_read_only(
    struct redis_call *call, const struct myco_container *container, struct stream *stream);
/* Applies the collected edits, but does not update `length`. Fails like redis_apply_edits(). */
MYCO_OPTIONAL_RESULT bool stream_apply_edits(struct stream *stream);
void stream_close(struct stream *stream);
/* Opens the stream that an argument names, calls `handler`, and closes the stream. */
void stream_open_and_run_handler(
    struct redis_call *call, uint32_t argument, void (*handler)(struct stream *stream));

/* Charges the work budget for this many searches. Returns false if the command must stop. */
static inline bool stream_charge(const struct stream *stream, uint64_t searches)
{
    return redis_charge(stream->call->run, searches * REDIS_SEARCH_WORK);
}

void stream_put_metadata(struct stream *stream);
/* Removes a span. Indexes refer to the last saved state, so remove several spans last to first. */
void stream_remove_span(struct stream *stream, struct stream_span span);
struct stream_id stream_id_at(const struct stream *stream, uint64_t index); /* `index` must exist */

/* ── Entries ── */

struct stream_span stream_entry_span(
    struct stream *stream, struct stream_id first, struct stream_id last);
struct stream_id stream_first_id(const struct stream *stream); /* 0-0 if it has no entries */
bool stream_find_entry(struct stream *stream, struct stream_id id, uint64_t *index);
void stream_put_entry(
    struct stream *stream, struct stream_id id, const struct myco_slice *pairs, uint32_t count);
void stream_drop_entry(struct stream *stream, struct stream_id id);
void stream_reply_entry(const struct stream *stream, uint64_t index);
void stream_reply_entries(const struct stream *stream, struct stream_span span); /* as an array */

/* ── Consumer groups ── Returned names are valid until the next stream_apply_edits(). */

#define STREAM_UNKNOWN (-1)

struct stream_group {
    struct myco_slice name;
    struct stream_id last_id;
    int64_t entries_read; /* the ordinal of `last_id` among all added entries, or STREAM_UNKNOWN */
};
struct stream_span stream_groups_span(struct stream *stream);
struct stream_group stream_group_at(const struct stream *stream, uint64_t index);
bool stream_find_group(struct stream *stream, struct myco_slice name, struct stream_group *group);
void stream_put_group(struct stream *stream, const struct stream_group *group);
void stream_drop_group(struct stream *stream, struct myco_slice name); /* Also drops consumers. */
/* Records that the entry `id`, the next after the group's last ID, was delivered to the group. */
void stream_group_record_delivery(
    const struct stream *stream, struct stream_group *group, struct stream_id id);
/* Sets *lag to the group's unread entries (< 0 after a wrong ENTRIESREAD). False if unknown. */
bool stream_lag(const struct stream *stream, const struct stream_group *group, int64_t *lag);

struct stream_consumer {
    struct myco_slice group, name;
    int64_t seen_ms, active_ms; /* last read attempt; last delivery (or STREAM_UNKNOWN) */
};
struct stream_span stream_consumers_span(struct stream *stream, struct myco_slice group);
struct stream_consumer stream_consumer_at(const struct stream *stream, uint64_t index);
/* Returns whether the consumer exists. Always fills *consumer, with `seen_ms` set to now. */
bool stream_find_consumer(struct stream *stream, struct myco_slice group, struct myco_slice name,
    struct stream_consumer *consumer);
void stream_put_consumer(struct stream *stream, const struct stream_consumer *consumer);
/* Removes a consumer and its pending entries. Returns the number of those entries. */
uint64_t stream_drop_consumer(struct stream *stream, const struct stream_consumer *consumer);

struct stream_pending_entry {
    struct myco_slice group, consumer;
    struct stream_id id;
    int64_t delivered_ms, deliveries;
};
/* Returns the pending entries of `consumer` in an ID range, or of the group if it is NULL. */
struct stream_span stream_pending_span(struct stream *stream, struct myco_slice group,
    const struct myco_slice *consumer, struct stream_id first, struct stream_id last);
static inline struct stream_span stream_all_pending(
    struct stream *stream, struct myco_slice group, const struct myco_slice *consumer)
{
    return stream_pending_span(stream, group, consumer, STREAM_ID_MIN, STREAM_ID_MAX);
}
struct stream_pending_entry stream_pending_entry_at(struct stream *stream, uint64_t index);
bool stream_find_pending(struct stream *stream, struct myco_slice group, struct stream_id id,
    struct stream_pending_entry *pending);
/* Adds or updates a pending entry, and removes it from its previous consumer. */
void stream_put_pending(struct stream *stream, const struct stream_pending_entry *pending);
void stream_drop_pending(struct stream *stream, const struct stream_pending_entry *pending);
int64_t stream_elapsed_ms(const struct stream *stream, int64_t time_ms); /* never negative */
