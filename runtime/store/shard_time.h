/* A shard's clock and what depends on it. It is frozen during an atomic operation, so that no key
 * expires in the middle. */
#pragma once

#include "store/key_range.h"
#include "store/shard.h"

/* Returns the shard's time, and freezes it until the matching myco_shard_unfreeze_clock(). Calls
 * nest. Records written meanwhile have that time, so replicas expire the same keys as the
 * caller. */
uint64_t myco_shard_freeze_time(struct myco_shard *shard);
void myco_shard_unfreeze_clock(struct myco_shard *shard);
/* Keeps the time frozen until the records written so far are applied. Call it before thawing.
 * Otherwise a reader could see a key expire that a pending write has renewed. */
void myco_shard_freeze_until_applied(struct myco_shard *shard);
/* On a serving primary, returns the time of the last applied record. The clock of every later
 * primary is at least this far. */
uint64_t myco_shard_applied_time_ms(const struct myco_shard *shard);

/* The shard's clock never goes back, so that expired keys stay expired. To undo a wrong clock, the
 * shard instead stores by how much its clock is ahead for good, as the epoch of this reserved fencing
 * token. Subtract that from a time to get a date. It needs the feature `agreed_clock`. */
#define MYCO_CLOCK_LEAD_NAME "\001clock"
uint64_t myco_shard_clock_lead_ms(const struct myco_shard *shard);
static inline bool myco_is_clock_lead(struct myco_slice fence_name)
{
    return myco_key_compare(fence_name, myco_str(MYCO_CLOCK_LEAD_NAME)) == 0;
}
/* Returns the shard's time as a date. */
static inline uint64_t myco_shard_date_ms(const struct myco_shard *shard)
{
    return myco_shard_log_time_ms(shard) - myco_shard_clock_lead_ms(shard);
}

/* Finds the latest value of a key, if it has expired and its deletion is not logged yet. */
bool myco_shard_find_expired(
    struct myco_shard *shard, struct myco_slice key, struct myco_table_item *item);
