/* Holds keep committed records in a shard's in-memory log for its readers, which are watches.
 *
 * A hold begins with a reader's request, and outlasts the response: the reader will request the
 * records after `next_offset`, or those after `offset` again if the response is lost. The shard sets
 * no limit on memory. Its host does, by calling myco_shard_update_holds(). */
#pragma once

#include "base/list.h"
#include "store/shard.h"

struct myco_log_hold {
    struct myco_list link; /* shard->holds */
    /* After the response: a ring of the holds with the same reader and `next_offset`. */
    struct myco_list equivalent_link;
    uint64_t reader; /* The reader's node. */
    uint64_t offset, next_offset;
    uint64_t responded_ms; /* 0 until the response. */
    uint64_t expires_ms;
};

/* Retains the records after `offset`, in place of the hold that this reader's last response left.
 * The hold is valid until it is passed to one of the next two functions. */
struct myco_log_hold *myco_shard_hold_log(
    struct myco_shard *shard, uint64_t reader, uint64_t offset);
/* Keeps the hold until the reader's next request, for at most `duration_ms`. */
void myco_shard_await_reader(
    struct myco_shard *shard, struct myco_log_hold *hold, unsigned duration_ms);
void myco_shard_release_hold(struct myco_shard *shard, struct myco_log_hold *hold);
/* Retains the records after `offset` for at least `duration_ms`, for unknown readers. Calls that
 * follow each other closely share the returned hold, which is valid until the next update. */
struct myco_log_hold *myco_shard_retain_log(
    struct myco_shard *shard, uint64_t offset, unsigned duration_ms);

/* The tail is the committed records that a shard retains without a hold. These set and get its limit,
 * and get its current size, in bytes. */
#define MYCO_SHARD_TAIL_SIZE_MAX (256u * 1024) /* The default limit. */
void myco_shard_set_tail_size(struct myco_shard *shard, size_t size);
size_t myco_shard_tail_size(const struct myco_shard *shard);
size_t myco_shard_retained_size(const struct myco_shard *shard);

/* Releases expired holds, and frees the records that no hold needs. Returns the bytes that holds
 * retain beyond options.tail_size_max. */
uint64_t myco_shard_update_holds(struct myco_shard *shard);
/* Makes the next update ignore the oldest offset that the last update retained. */
void myco_shard_abandon_slowest_reader(struct myco_shard *shard);
/* Returns false once every hold was released, and an update has freed its records. */
bool myco_shard_has_holds(const struct myco_shard *shard);
/* Returns whether a reader that got a response in the last `within_ms` has more records to read. */
bool myco_shard_has_reader_behind(const struct myco_shard *shard, unsigned within_ms);
