/* Executes a read-modify-write on the key's primary. It reads the key's latest write, committed or
 * not, and logs the result in the same loop iteration, so updates of one key never conflict. A
 * rejection may be based on an uncommitted value, so its reply must wait for that value's commit.
 * To that end, it is queued in the shard as a write that logs nothing. */
#include "base/parse_units.h"
#include "core/serve/atomic_update.h"
#include "core/serve/load_leases_and_invalidation.h"
#include "core/serve/maintenance.h"
#include "core/serve/trace.h"
#include "core/serve/value_compression.h"
#include "store/hash_expiry.h"
#include "store/shard_time.h"

void core_reply_free(struct core_reply *reply)
{
    if (!reply) return;
    myco_buf_free(&reply->value);
    myco_buf_free(&reply->post_commit_events);
    core_trace_free(reply->trace);
    myco_free(reply);
}

static struct core_reply *reply_from_outcome(const struct core_outcome *outcome)
{
    struct core_reply *reply = myco_alloc(sizeof *reply);
    reply->is_read_only = !outcome->must_log_write;
    reply->status = outcome->status;
    myco_text_copy(reply->message, sizeof reply->message, outcome->message);
    reply->count = outcome->count;
    reply->expires_in_ms = outcome->expires_in_ms;
    myco_buf_bytes(&reply->value, outcome->reply_value.data, outcome->reply_value.size);
    return reply;
}

int core_outcome_apply_edits(struct core_replica *replica, const struct core_change_input *input,
    struct core_outcome *outcome)
{
    if (!outcome->must_log_write || outcome->op != MYCO_OP_EDIT) return 0;
    bool starts_empty = !input->item || myco_edits_replace_value(outcome->value);
    int rc = myco_shard_edit_container(replica->shard, starts_empty ? NULL : input->item->container,
        outcome->value, &outcome->edited);
    bool is_collection = !rc && outcome->edited && outcome->edited->type != MYCO_TYPE_STRING;
    outcome->count = is_collection ? outcome->edited->element_count : 0;
    return rc;
}

void core_outcome_free(struct core_replica *replica, struct core_outcome *outcome)
{
    if (outcome->edited) myco_shard_unref_container(replica->shard, outcome->edited);
    myco_buf_free(&outcome->owned_bytes);
}

struct myco_write core_outcome_write(struct myco_slice key, const struct core_outcome *outcome)
{
    return (struct myco_write){.op = outcome->must_log_write ? outcome->op : MYCO_OP_DEL,
        .key = key,
        .value = outcome->value,
        .expires_ms = outcome->expires_at_ms,
        .cache_only = outcome->skips_write_behind,
        .is_barrier = !outcome->must_log_write,
        .edited = outcome->edited,
        .has_edited_container = outcome->must_log_write && outcome->op == MYCO_OP_EDIT};
}

int core_outcome_writes_set_view(struct core_replica *replica, struct myco_write *writes,
    size_t count, struct myco_read_view *view)
{
    bool has_edits = false;
    for (size_t i = 0; i < count; i++) has_edits |= writes[i].has_edited_container;
    if (!has_edits) return 0;
    int rc = core_expire_is_due(replica) ? core_expire_overwritten_keys(replica, writes, count) : 0;
    *view = (struct myco_read_view){
        .offset = myco_shard_last_offset(replica->shard), .now_ms = core_expiry_now(replica)};
    writes->view = view;
    return rc;
}

int core_log_outcome(struct myco_core *core, struct core_replica *replica, struct myco_slice key,
    const struct core_outcome *outcome, const struct myco_fence *fence,
    const struct core_token *token)
{
    struct myco_read_view view;
    struct myco_write writes[2];
    writes[0] = core_outcome_write(key, outcome);
    int rc = core_outcome_writes_set_view(replica, writes, 1, &view);
    if (rc) return rc;
    writes[0].fence_name = myco_str(fence->name);
    writes[0].fence_epoch = fence->epoch;
    struct core_token reply_token = *token;
    reply_token.reply = reply_from_outcome(outcome);
    reply_token.fence = core_fence_new(replica, fence);
    if (reply_token.reply->value.failed) {
        rc = MYCO_ENOMEM;
    } else if (outcome->also_deleted_key.size) {
        writes[1] = (struct myco_write){.op = MYCO_OP_DEL, .key = outcome->also_deleted_key};
        rc = core_log_group(core, replica, writes, 2, &reply_token);
    } else {
        rc = core_log_write(core, replica, writes, &reply_token);
    }
    if (rc == 0) return 0;
    core_reply_free(reply_token.reply);
    myco_free(reply_token.fence);
    return rc;
}

/* Returns whether the change reads the entry's value, and not only its existence. */
static bool needs_value(enum myco_change_kind kind)
{
    return kind != MYCO_CHANGE_PUT && kind != MYCO_CHANGE_DEL && kind != MYCO_CHANGE_CHECK &&
           kind != MYCO_CHANGE_EXPIRE && kind < MYCO_CHANGE_EDIT;
}

int core_change_read_current_entry(struct myco_core *core, struct core_replica *replica,
    const struct myco_septum_record *septum, const struct myco_change *change,
    struct core_latest_entry *latest, struct core_change_input *input)
{
    *input = (struct core_change_input){.now_ms = core_expiry_now(replica),
        .ttl_ms = septum->options.ttl_ms,
        .allows_collections = septum->options.has_collections,
        .value_size_max = core->options.value_size_max};
    if (!core_limits_find_latest(core, replica, change->key, &latest->item)) return 0;
    bool sees_fields = change->kind == MYCO_CHANGE_EDIT || change->kind == MYCO_CHANGE_ELEMENTS;
    if (sees_fields && myco_hash_has_expired_fields(latest->item.container, input->now_ms)) {
        int rc = core_drop_expired_hash_fields(replica, change->key);
        if (rc || !core_limits_find_latest(core, replica, change->key, &latest->item)) return rc;
    }
    input->item = &latest->item;
    input->is_cached_row = core_backing_is_cached_row(replica, septum, input->item);
    input->has_loader_expiry = core_backing_has_loader_expiry(septum, input->item->from_loader);
    latest->stored_value = latest->item.value;
    if (!needs_value(change->kind)) return 0;
    return core_read_plain_value(&septum->options, &latest->item, &latest->scratch);
}

int core_change_compress(const struct myco_septum_record *septum, struct core_latest_entry *latest,
    struct core_outcome *outcome, struct myco_buf *scratch)
{
    if (!outcome->must_log_write || outcome->op != MYCO_OP_PUT) return 0;
    if (latest->stored_value.size && outcome->value.data == latest->item.value.data) {
        outcome->value = latest->stored_value; /* Unchanged, so reuse its compressed form. */
        return 0;
    }
    return core_compress_value(&septum->options, outcome->value, scratch, &outcome->value);
}

int core_serve_decoded_change(struct myco_core *core, struct core_replica *replica,
    const struct myco_change *change, const struct myco_fence *fence,
    const struct core_token *token)
{
    const struct myco_septum_record *septum = core_septum_of(replica);
    const char *reason;
    if (!septum) return MYCO_ENOTFOUND;
    int rc = core_change_check(change, core->options.value_size_max, &reason);
    if (rc) return rc;
    if (fence->name && septum->options.kind != MYCO_SEPTUM_DURABLE) return MYCO_ENOTSUP;
    if (fence->name && core_fence_newer_epoch(core, fence)) return MYCO_EFENCED;
    struct core_latest_entry latest = {0};
    struct core_change_input input;
    struct core_outcome outcome = {0};
    struct myco_buf scratch = {0};
    MYCO_METRIC_ADD(core->env->metrics, CHANGES, 1);
    myco_shard_freeze_time(replica->shard);
    rc = core_change_read_current_entry(core, replica, septum, change, &latest, &input);
    if (rc == 0) core_change_run_with_processor(core, septum, change, &input, &outcome);
    if (rc == 0 && token->batch)
        rc = core_batch_reserve_reply(token->batch, outcome.reply_value.size);
    if (rc == 0) core_backing_db_delete_uncached_key(replica, septum, change, &outcome);
    if (rc == 0) rc = core_change_compress(septum, &latest, &outcome, &scratch);
    if (rc == 0) rc = core_outcome_apply_edits(replica, &input, &outcome);
    if (rc == 0) rc = core_log_outcome(core, replica, change->key, &outcome, fence, token);
    if (rc == 0 && input.item && !outcome.must_log_write && !outcome.status)
        (void)core_limits_record_key_access(replica, change->key); /* No item is used later. */
    myco_shard_unfreeze_clock(replica->shard);
    core_outcome_free(replica, &outcome);
    myco_buf_free(&latest.scratch);
    myco_buf_free(&scratch);
    return rc;
}

int core_serve_change(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    struct myco_reader in = myco_reader(request->value.data, request->value.size);
    struct myco_change change;
    if (!core_change_read(&in, &change) || !myco_read_done(&in)) return MYCO_EPROTO;
    change.key = request->key;
    return core_serve_decoded_change(replica->core, replica, &change, &request->fence, token);
}
