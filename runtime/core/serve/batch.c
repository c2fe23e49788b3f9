/* Serves a batch of changes on the primary of their shards. Each change is checked and logged
 * independently, and the response is sent when the last one has finished. */
#include <string.h>

#include "base/internal_limits.h"
#include "core/serve/atomic_update.h"
#include "core/serve/batch_codec.h"
#include "core/serve/direct_reads.h"
#include "core/serve/value_compression.h"
#include "core/serve/write_receipts.h"
#include "store/container.h"

struct batch_result {
    struct myco_result result; /* result.message is NULL or points to `owned_message`. */
    char *owned_message;
    struct myco_buf value;
};

struct core_batch {
    struct myco_core *core;
    struct core_token caller;
    uint32_t unfinished_count, count;
    size_t reply_size; /* The bytes of the values in the results. */
    bool has_writes;   /* Among the changes that were served so far. */
    bool is_full;      /* A result did not fit, so the client must resend the remaining changes. */
    bool follows_unsettled;
    struct batch_result items[];
};

static void finish_batch(struct core_batch *batch)
{
    struct myco_buf out = {0};
    for (uint32_t i = 0; i < batch->count; i++) {
        struct batch_result *item = &batch->items[i];
        item->result.value = myco_buf_unchecked_slice(&item->value);
        out.failed |= item->value.failed;
        core_change_result_write(&item->result, &out);
        myco_buf_free(&item->value);
        myco_free(item->owned_message);
    }
    struct myco_result response = {.message = "", .value = myco_buf_unchecked_slice(&out)};
    if (out.failed)
        response.status = MYCO_EUNKNOWN,
        response.message =
            "out of memory for the replies to a batch; the changes may have been applied";
    if (batch->caller.on_result) batch->caller.on_result(&batch->caller, &response);
    myco_buf_free(&out);
    myco_free(batch);
}

static void set_result(struct core_batch *batch, uint32_t index, const struct myco_result *result)
{
    struct batch_result *item = &batch->items[index];
    item->result = *result;
    if (result->message && *result->message) item->owned_message = myco_strdup(result->message);
    item->result.message = item->owned_message;
    myco_buf_bytes(&item->value, result->value.data, result->value.size);
    batch->reply_size += item->value.size;
    if (--batch->unfinished_count == 0) finish_batch(batch);
}

static void on_change_result(const struct core_token *token, const struct myco_result *result)
{
    set_result(token->batch, token->batch_index, result);
}

/* The result's value may point into `scratch`. */
static int serve_get(struct core_batch *batch, const struct myco_septum_record *septum,
    struct core_replica *replica, struct myco_slice key, struct myco_buf *scratch,
    struct myco_result *result)
{
    struct myco_table_item item;
    uint64_t now_ms = core_expiry_now(replica);
    MYCO_METRIC_ADD(batch->core->env->metrics, GETS, 1);
    if (!batch->caller.node) core_gate_open(replica);
    if (!core_limits_find(batch->core, replica, key, &item)) return MYCO_ENOTFOUND;
    size_t value_size;
    if (core_is_paged_string(&item) && batch->reply_size &&
        MYCO_OVER_LIMIT(
            BATCH_REPLY_BYTES, batch->reply_size + myco_container_string_length(item.container)))
        return MYCO_EFULL;
    if (core_flatten_paged_string(&item, scratch)) return MYCO_ENOMEM;
    if (item.container) result->message = core_wrong_type_message(item.container);
    if (item.container) return MYCO_EINVAL;
    int rc = core_uncompressed_size(&septum->options, item.value, &value_size);
    if (rc) return rc;
    if (batch->reply_size && MYCO_OVER_LIMIT(BATCH_REPLY_BYTES, batch->reply_size + value_size))
        return MYCO_EFULL;
    rc = core_decompress_value(&septum->options, item.value, scratch, &result->value);
    if (rc) return rc;
    result->version = item.version;
    result->expires_in_ms = item.expires_ms ? item.expires_ms - now_ms : 0;
    return 0;
}

/* Returns whether a get follows a write to its key in the batch, which is not committed yet. */
static bool follows_write(
    const struct core_batch *batch, const struct core_replica *replica, struct myco_slice key)
{
    return batch->has_writes &&
           core_latest_version(replica, key) > myco_shard_applied_offset(replica->shard);
}

int core_batch_reserve_reply(struct core_batch *batch, size_t size)
{
    batch->is_full =
        size && batch->reply_size && MYCO_OVER_LIMIT(BATCH_REPLY_BYTES, batch->reply_size + size);
    if (batch->is_full) return MYCO_EFULL;
    batch->reply_size += size;
    return 0;
}

/* Serves one change. Returns true if its result is in `*result`, and false if that follows later.
 * A get that has an order, or that the committed value cannot answer, goes through the log. */
static bool serve_change(struct core_batch *batch, const struct myco_septum_record *septum,
    uint32_t index, uint64_t order, const struct myco_change *change,
    const struct myco_fence *fence, struct myco_buf *scratch, struct myco_result *result)
{
    struct core_replica *replica;
    struct myco_slice key = change->key;
    bool is_get = change->kind == MYCO_CHANGE_GET;
    result->status =
        core_serve_acquire(batch->core, septum->id, myco_shard_for_key(septum, key), &replica);
    if (!result->status && batch->follows_unsettled &&
        myco_shard_has_pending_write(replica->shard, key, NULL))
        result->status = MYCO_EUNAVAILABLE;
    if (!result->status && batch->is_full) result->status = MYCO_EFULL;
    if (result->status) return true;
    if (is_get && !order && !core_is_checked_get(change, fence) &&
        !follows_write(batch, replica, key)) {
        result->status = serve_get(batch, septum, replica, key, scratch, result);
        if (result->status != MYCO_ENOTFOUND || !core_miss_is_uncommitted(replica, key))
            return true;
    }
    batch->has_writes |= !is_get;
    struct core_token token = {.on_result = on_change_result, .batch = batch, .batch_index = index};
    token.write_id = batch->caller.write_id;
    token.write_id.sequence += index;
    token.write_id.order = order;
    if (!core_receipts_admit(replica, &token, myco_bytes(NULL, 0))) return false;
    result->status = core_serve_decoded_change(batch->core, replica, change, fence, &token);
    core_receipts_on_rejection(replica, &token, result->status);
    return result->status != 0;
}

static void discard_response(void *data)
{
    struct core_batch *batch = data;
    batch->caller.on_result = NULL;
}

int core_serve_batch(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    (void)replica;
    struct myco_core *core = token->core;
    const struct myco_septum_record *septum = myco_state_septum(core->state, request->septum);
    uint32_t change_count;
    if (!septum) return MYCO_EUNAVAILABLE; /* This node does not know the new septum yet. */
    struct myco_change *changes;
    int rc = core_changes_read(request->value, MYCO_BATCH_COUNT_MAX, &changes, &change_count, NULL);
    if (rc) return rc;
    size_t size = sizeof(struct core_batch) + change_count * sizeof(struct batch_result);
    struct core_batch *batch = myco_try_alloc(size);
    if (!batch) {
        myco_free(changes);
        return MYCO_ENOMEM;
    }
    memset(batch, 0, size);
    batch->core = core;
    batch->caller = *token;
    batch->caller.id_out = NULL;
    batch->count = change_count;
    batch->follows_unsettled = request->follows_unsettled;
    /* One extra count keeps the batch from being freed during the loop below. */
    batch->unfinished_count = change_count + 1;
    if (token->wait) *token->wait = (struct core_wait){discard_response, batch};
    struct myco_buf scratch = {0};
    struct myco_reader order_reader = myco_reader(request->orders.data, request->orders.size);
    for (uint32_t i = 0; i < change_count; i++) {
        struct myco_result result = {.message = ""};
        uint64_t order = request->orders.size ? myco_varint_read(&order_reader) : 0;
        if (!serve_change(batch, septum, i, order, &changes[i], &request->fence, &scratch, &result))
            continue;
        if (result.status && !*result.message) result.message = myco_strerror(result.status);
        set_result(batch, i, &result);
    }
    myco_buf_free(&scratch);
    myco_free(changes);
    if (--batch->unfinished_count == 0) finish_batch(batch);
    return 0;
}
