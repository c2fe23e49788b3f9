/* Batches of independent changes. The changes for one primary travel in one request. */
#pragma once

#include "core/common/context.h"

#define MYCO_BATCH_COUNT_MAX 65536u              /* The changes in one call. */
#define MYCO_BATCH_SIZE_MAX  (64u * 1024 * 1024) /* The total key and value bytes in one call. */

/* Encodes changes: u32 count, then a key slice and a change (serve/atomic_update.h) for each. */
void core_change_list_encode(
    const struct myco_change *const *changes, uint32_t count, struct myco_buf *out);
/* Decodes changes, which point into `bytes`. The caller frees the array. Fails with MYCO_ENOMEM, or
 * with MYCO_EPROTO if the list is malformed, empty or longer than `count_max`. `outbox` gets the
 * messages and jobs that follow a transaction's changes (core/outbox/item.h), and is NULL for a
 * batch. */
int core_changes_read(struct myco_slice bytes, uint32_t count_max, struct myco_change **changes,
    uint32_t *count, struct myco_slice *outbox);

/* Encodes the result of one change: u32 status, u64 version, u64 expires_in_ms, u64 count, str
 * message, slice value. */
void core_change_result_write(const struct myco_result *result, struct myco_buf *out);
/* Decodes one result. `message` must hold 160 bytes. The value points into the input. */
bool core_batch_result_decode(struct myco_reader *in, struct myco_result *result, char *message);
/* Returns whether a change of a batch is a get with a condition or a fencing token. */
bool core_is_checked_get(const struct myco_change *change, const struct myco_fence *fence);
