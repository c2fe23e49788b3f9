/* The primary's side of writes that happen once and in order. core/client/write_attempts.h has the
 * client's side, and store/shard_receipts.h the state.
 *
 * Every attempt to write has an ID, and the record that it logs has a receipt with its result. A
 * client that gets no reply *settles* the attempt. If the shard has the receipt, the reply is the
 * original result. Otherwise the shard logs a receipt that revokes the attempt, which can then
 * never take effect. Either reply waits for a new record, and thus for the commit of all earlier
 * ones.
 *
 * An attempt can name its predecessor, an unfinished write to the same key. It is refused until the
 * predecessor has a receipt. A rejected write normally logs nothing, so it could succeed if it were
 * repeated after a failover. If it may have a successor, its rejection is therefore logged too.
 *
 * The rest needs the feature `receipt_expiry`:
 *
 * - A client that has a result with a value sends RELEASE, and the primary logs the client's floor.
 *   If no such message comes, each replica drops the result after the client's timeout.
 * - A settlement cannot finish on a full disk. If its caller no longer waits, the primary reports
 *   that the attempt is in the log, with EUNAVAILABLE and a count of 1. The client then sends its
 *   reads as `follows_unsettled`, and the primary refuses those that cover an uncommitted write. */
#pragma once

#include "core/serve/request.h"
#include "core/serve/serve.h"
#include "store/shard_receipts.h"

/* Besides the attempt's own result or a retryable status, a settlement has these results. */
#define CORE_SETTLED_REVOKED   MYCO_ECANCELED  /* The attempt has had no effect. */
#define CORE_SETTLED_FORGOTTEN MYCO_ECOMPACTED /* It can have no further effect. */

/* The `order` of an ID is the distance to the predecessor's sequence number (0: it has none),
 * shifted left by one, plus this flag. */
#define CORE_ORDER_KEEPS_REJECTION 1

/* Any thread: the encoding is u64 client, u64 sequence, and as varints sequence - floor and order.
 * In a batch, the changes have consecutive sequence numbers. */
void core_write_id_write(const struct core_write_id *id, struct myco_buf *out);
struct core_write_id core_write_id_read(struct myco_reader *in);

/* Checks a write's ID and orders. Returns false if it has refused the write through `token`. If the
 * sequence number is too low, the refusal's version is the lowest that the shard accepts. */
bool core_receipts_admit(
    struct core_replica *replica, const struct core_token *token, struct myco_slice further_orders);
/* Call it if a write fails before it reaches the log, so that its successor need not wait. */
void core_receipts_on_rejection(
    struct core_replica *replica, const struct core_token *token, int status);
/* Serves MYCO_REQUEST_SETTLE. Unless `wants_result` is set, a write that has taken effect is
 * reported as forgotten, without waiting for min_in_sync or the object store. */
core_request_handler core_serve_settlement;

/* Serves MYCO_MESSAGE_RELEASE, which is u64 client and u64 floor. */
void core_receipts_on_release(struct myco_core *core, struct myco_slice payload);
void core_receipts_tick(struct myco_core *core);

struct core_receipt {
    struct myco_receipt stored;
    uint8_t head[256]; /* The encoded result, except for its value. */
};
/* Builds the receipt for a write that is about to be logged. Returns NULL if it needs none. */
const struct myco_receipt *core_receipt_build(
    const struct core_token *token, const struct myco_write *write, struct core_receipt *receipt);
