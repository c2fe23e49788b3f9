/* How commands read hashes that may still hold expired fields (store/hash_expiry.h). */
#pragma once

#include "platform/optional_result.h"
#include "redis/engine/containers.h"
#include "store/hash_expiry.h"

/* Finds the value of a field that has not expired. `hash` may be NULL.
 * Returns false, and leaves *value unchanged, if there is no such field. */
MYCO_OPTIONAL_RESULT static inline bool redis_hash_find(const struct redis_run *run,
    const struct myco_container *hash, struct myco_slice field, struct myco_slice *value)
{
    struct myco__element element;
    if (!hash || !myco_container_find(hash, field, &element, NULL)) return false;
    if (myco_hash_field_is_expired(hash, field, run->now_ms)) return false;
    *value = element.value;
    return true;
}

static inline uint64_t redis_hash_unexpired_count(
    const struct redis_run *run, const struct myco_container *hash)
{
    return redis_count(hash) - myco_hash_expired_count(hash, run->now_ms);
}

/* Replaces a hash in *container with a view without expired fields, for commands that read by
 * position. Accepts NULL and other types. The view is valid until the next call or the end of
 * `run`. Returns false if `run` cannot continue. */
bool redis_hide_expired_fields(struct redis_run *run, const struct myco_container **container);

/* Appends an edit that sets a field of `hash` and retains its TTL, unless that has expired. */
void redis_put_keeping_ttl(const struct redis_run *run, const struct myco_container *hash,
    const struct myco__element *field, struct myco_buf *edits);

/* Checks that all nodes can store field TTLs. Returns false after an error reply. */
bool redis_require_field_ttl_feature(const struct redis_call *call);
