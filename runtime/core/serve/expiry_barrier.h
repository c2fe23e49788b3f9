/* Delays the report of an expiry until the shard's log has committed it. See expiry_barrier.c. */
#pragma once

#include "core/serve/serve.h"

/* Added to a token's ID to identify the completion of one of its barriers. */
#define CORE_TOKEN_EXPIRY_BARRIER (UINT64_C(1) << 62)

/* Returns whether the item, or a field of it, has expired by `now_ms`, but could still return. */
bool core_expiry_is_uncommitted(
    const struct core_replica *replica, const struct myco_table_item *item, uint64_t now_ms);
/* Returns whether a key that core_limits_find() did not find could still return. */
bool core_miss_is_uncommitted(const struct core_replica *replica, struct myco_slice key);
/* Call it after a get has missed. If the miss is uncommitted, repeats the get on the key's latest
 * value and returns true. `token` then gets the result, with the value in its stored form. */
bool core_retry_miss_in_log(
    struct core_replica *replica, struct myco_slice key, const struct core_token *token);

/* Makes a stored token's read or rejection wait until the shard has committed the time `now_ms`. */
void core_expiry_barrier_add(struct core_replica *replica, uint64_t token_id, uint64_t now_ms);
/* Adds a barrier if the latest value of one of the writes' keys has an uncommitted expiry. */
void core_expiry_barrier_add_for_keys(
    struct core_replica *replica, uint64_t token_id, const struct myco_write *writes, size_t count);
void core_expiry_barrier_on_complete(struct myco_core *core, uint64_t token_id, int status);
