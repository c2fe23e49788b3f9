/* See commit.h. */
#include "redis/engine/commit.h"

static bool is_large_writes_feature_active(const struct redis_run *run)
{
    return myco_state_feature(run->host->state, MYCO_FEATURE_LARGE_WRITES);
}

struct redis_write_limits redis_write_limits(const struct redis_run *run)
{
    if (is_large_writes_feature_active(run))
        return (struct redis_write_limits){MYCO_LARGE_WRITE_KEYS_MAX, MYCO_LARGE_WRITE_SIZE_MAX};
    return (struct redis_write_limits){MYCO_LARGE_WRITE_GROUP_MAX, MYCO_VALUE_SIZE_MAX};
}

bool redis_writes_fit_log(const struct redis_run *run)
{
    struct redis_write_limits limits = redis_write_limits(run);
    return run->pending.write_count <= limits.keys_max &&
           (run->pending.write_count < 2 || run->pending.total_bytes <= limits.max_bytes);
}

void redis_reply_now(const struct redis_run *run, size_t done_size, const struct core_token *token)
{
    struct myco_result result = {
        .message = "", .value = myco_buf_unchecked_slice(&run->reply), .count = done_size};
    redis_core.respond(token, &result);
}

static int compress_values(struct redis_run *run)
{
    struct myco_buf scratch = {0};
    struct myco_slice stored_value;
    int rc = 0;
    for (uint32_t i = 0; i < run->pending.write_count && !rc; i++) {
        struct myco_write *write = &run->pending.writes[i];
        if (write->op != MYCO_OP_PUT) continue;
        rc = redis_core.compress(&run->septum->options, write->value, &scratch, &stored_value);
        char *copy = rc ? NULL : redis_alloc(run, stored_value.size);
        if (copy && stored_value.size) memcpy(copy, stored_value.data, stored_value.size);
        write->value = myco_bytes(copy, stored_value.size);
        if (!copy && !rc) rc = MYCO_ENOMEM;
    }
    myco_buf_free(&scratch);
    return rc;
}

/* Returns whether to log a single write instead of a group. For a delete, the key must exist. */
static bool is_single_write(
    const struct redis_run *run, const struct myco_write *writes, uint32_t count)
{
    struct myco_table_item item;
    if (writes->op == MYCO_OP_EDIT && writes->value.size > MYCO_VALUE_SIZE_MAX) return false;
    return count == 1 &&
           (writes->op == MYCO_OP_PUT || writes->op == MYCO_OP_NOOP || writes->is_barrier ||
               redis_core.find_latest(run->host->core, run->shard.replica, writes->key, &item));
}

/* Without a record, and so without a receipt, a lost reply would make the run publish again. */
static bool needs_receipt_for_messages(const struct redis_run *run)
{
    return run->may_write && run->commit_effects.size &&
           myco_state_feature(run->host->state, MYCO_FEATURE_RECEIPTS);
}

int redis_commit(struct redis_run *run, size_t done_size, const struct myco_buf *kept_reply,
    const struct core_token *token)
{
    static const struct myco_write barrier = {.op = MYCO_OP_NOOP};
    bool is_read_only = !run->pending.write_count;
    const struct myco_write *writes = is_read_only ? run->keyspace.reads : run->pending.writes;
    uint32_t write_count = is_read_only ? run->keyspace.read_count : run->pending.write_count;
    if (is_read_only && (run->keyspace.has_unlisted_reads || needs_receipt_for_messages(run)))
        writes = &barrier, write_count = 1;
    if (!write_count) {
        redis_core.apply_effects(run->host->core, myco_buf_as_slice(&run->commit_effects));
        redis_reply_now(run, done_size, token);
        return 0;
    }
    int rc = !is_read_only && run->septum->options.is_compressed ? compress_values(run) : 0;
    if (!rc && (run->has_keyspace_subscriber || redis_core.expiry_is_due(run->shard.replica)))
        rc = redis_core.expire_replaced(run->shard.replica, writes, write_count);
    if (rc) return rc;
    struct myco_read_view view = {.offset = myco_shard_last_offset(run->shard.shard),
        .now_ms = run->now_ms,
        .allows_multi_record_write = is_large_writes_feature_active(run)};
    if (!is_read_only) run->pending.writes[0].view = &view;
    struct core_engine_outcome outcome = {.writes = writes,
        .write_count = write_count,
        .is_transaction = !is_single_write(run, writes, write_count),
        .is_read_only = is_read_only,
        .executed_command_bytes = done_size,
        .reply = &run->reply,
        .effects = &run->commit_effects,
        .kept_reply = kept_reply,
        .kept_command_bytes = run->kept.command_bytes};
    rc = redis_core.commit(run->shard.replica, &outcome, token);
    if (!is_read_only) run->pending.writes[0].view = NULL;
    return rc;
}
