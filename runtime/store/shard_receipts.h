/* Receipts: a shard's record of which writes it has logged, and with which results. They let a
 * client find out what became of a write whose reply it did not get, as the completion records of
 * RIFL do (Lee, Park, Kejriwal, Matsushita, Ousterhout 2015).
 *
 * A client gives every attempt to write a new, higher sequence number. The receipt is part of the
 * write's log record, so no replica, snapshot or backup has one without the other. Each write also
 * carries the client's floor, below which it waits for no more results. The shard drops the
 * receipts below the floor, and never accepts a write below it. To stay within its limits, the
 * shard can raise a floor itself.
 *
 * A result with a value is also dropped once the client's timeout has passed. Each replica counts
 * that time by itself, and starts again after a restart.
 *
 * Only log receipts if the cluster feature `receipts` is active. */
#pragma once

#include "store/shard.h"

/* Sequence numbers follow the wall clock at this rate, so that a shard can tell which clients it
 * has not heard from for long. No guarantee depends on the clock. */
#define MYCO_SEQUENCES_PER_MS 4096

struct myco_receipt {
    uint64_t client, sequence, floor; /* None is 0. */
    /* The status and version with which the write completes. A status of ECANCELED means that the
     * client has revoked the attempt, and ECOMPACTED that the result was too large to keep. */
    int status;
    uint64_t version;
    struct myco_slice result[2]; /* The caller's own bytes. They are stored as one piece. */
    uint16_t keep_s;   /* If not 0, the result expires after this time. Needs `receipt_expiry`. */
    bool is_committed; /* Set by myco_shard_find_receipt(). */
    bool keeps_rejection; /* If a condition fails, the receipt is logged by itself. */
};

/* Like myco_shard_write(), or myco_shard_write_group() if `group_size` is not 0. Whatever the call
 * logs includes the receipt, which may be NULL. Fails with EUNAVAILABLE unless the sequence number
 * is unused. Only a NOOP can have a receipt with a status, which is ignored in that case. */
int myco_shard_write_with_receipt(struct myco_shard *shard, const struct myco_write *writes,
    size_t group_size, const struct myco_receipt *receipt, uint64_t token);
/* Finds a receipt, even an uncommitted one. Its result[0] is valid until the next call on the
 * shard. Returns ENOTFOUND if the sequence number is unused, and ECOMPACTED if that is no longer
 * known. Always sets receipt->floor. */
int myco_shard_find_receipt(const struct myco_shard *shard, uint64_t client, uint64_t sequence,
    struct myco_receipt *receipt);

/* Counts one second against the time for which results are kept, and drops the expired ones. Their
 * receipts stay, with the status ECOMPACTED. Returns whether any result has yet to expire. */
bool myco_shard_age_results(struct myco_shard *shard);
/* Returns whether a result that has yet to expire belongs to one of the client's writes below `floor`. */
bool myco_shard_has_result_below(const struct myco_shard *shard, uint64_t client, uint64_t floor);
size_t myco_shard_receipts_bytes(const struct myco_shard *shard);

/* Returns whether an uncommitted write changes a key from `first` up to, but excluding, `*end`. An
 * empty `*end` sets no limit. If `end` is NULL, the range has only the key `first`. */
bool myco_shard_has_pending_write(
    const struct myco_shard *shard, struct myco_slice first, const struct myco_slice *end);

/* For resharding: returns a number that rises whenever a record with receipts is logged. */
uint64_t myco_shard_receipts_offset(const struct myco_shard *shard);
/* Encodes the committed receipts. If they exceed about `size_max`, raises floors instead. */
void myco_shard_export_receipts(
    const struct myco_shard *shard, size_t size_max, struct myco_buf *out);
/* Logs the receipts of another shard. Fails with EPROTO, or like myco_shard_write(). */
int myco_shard_import_receipts(struct myco_shard *shard, struct myco_slice bytes, uint64_t token);
