/* Starts or cancels a resharding, and shows its progress. */
#include "base/parse_units.h"
#include "consensus/state/policy_msgpack.h"
#include "core/client/client.h"
#include "core/election/election.h"
#include "core/reshard/reshard.h"

struct reshard_request {
    struct myco_core *core;
    char name[MYCO_STATE_NAME_MAX + 1];
    uint32_t shard_count;
    bool is_cancel;
    unsigned timeout_ms;
    myco_result_cb cb;
    void *data;
};

static void finish_request(const struct myco_result *result, void *data)
{
    struct reshard_request *request = data;
    struct myco_result reply = *result;
    struct myco_err err = {0};
    if (result->status) {
        myco_err(&err, result->status, "cannot %s %s: %s",
            request->is_cancel ? "cancel the resharding of" : "reshard", request->name,
            result->message);
        reply.message = err.message;
    }
    MYCO_COMPLETE(request->cb, request->data, &reply);
    myco_free(request);
}

static int write_reshard_command(
    const struct reshard_request *request, struct myco_buf *body, struct myco_err *err)
{
    const struct myco_septum_record *septum =
        myco_state_septum_named(request->core->state, request->name);
    if (!septum) return myco_err(err, MYCO_ENOTFOUND, "there is no septum %s", request->name);
    if (request->is_cancel) {
        myco_command_reshard_header(body, MYCO_RESHARD_CANCEL, septum->origin_id, 0);
        myco_buf_str(body, "it was cancelled");
        return 0;
    }
    struct myco_septum_options options = septum->options;
    struct myco_buf sharding_table = {0};
    if (request->shard_count) options.shard_count = request->shard_count;
    const char *rejection = myco_reshard_rejection_reason(septum, options.shard_count);
    if (rejection) return myco_err(err, MYCO_EINVAL, "%s", rejection);
    int rc = core_sharding_evaluate(request->core, request->name, &options, &sharding_table, err);
    if (rc == 0) {
        myco_command_reshard_header(body, MYCO_RESHARD_BEGIN, septum->origin_id, 0);
        myco_buf_u32(body, options.shard_count);
        myco_buf_nest(body, &sharding_table);
    }
    myco_buf_free(&sharding_table);
    return rc;
}

static void on_raft_barrier(const struct myco_result *result, void *data)
{
    struct reshard_request *request = data;
    struct myco_buf body = {0};
    struct myco_err err = {0};
    if (result->status)
        finish_request(result, request);
    else if (write_reshard_command(request, &body, &err))
        finish_request(&(struct myco_result){.status = err.code, .message = err.message}, request);
    else
        myco_core_submit(request->core, MYCO_COMMAND_RESHARD, &body, request->timeout_ms,
            finish_request, request);
}

/* Starts a resharding, after catching up with the Raft log to see the latest septum and policy. */
void core_reshard_start(struct myco_core *core, const char *name, uint32_t shards, bool cancel,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct reshard_request *request = myco_alloc(sizeof *request);
    *request = (struct reshard_request){.core = core,
        .shard_count = shards,
        .is_cancel = cancel,
        .timeout_ms = timeout_ms,
        .cb = cb,
        .data = data};
    myco_text_copy(request->name, sizeof request->name, name);
    myco_core_catch_up(core, timeout_ms, on_raft_barrier, request);
}

void core_reshard_pack_status(msgpack_packer *pack, const struct myco_septum_record *septum)
{
    static const char *const phases[] = {
        "preparing", "placing", "copying", "switching", "retiring"};
    const struct myco_reshard *reshard = septum->reshard;
    uint64_t percent_sum = 0;
    for (uint32_t i = 0; reshard && i < septum->options.shard_count; i++)
        percent_sum += reshard->reports[i].percent_done;
    msgpack_pack_map(pack, 7);
    myco_pack_key_u64(pack, "layout", septum->reshard_count);
    myco_pack_key_str(pack, "phase", reshard ? phases[reshard->phase] : "idle");
    myco_pack_key_u64(pack, "shards", reshard ? reshard->shard_count : septum->options.shard_count);
    myco_pack_key_u64(pack, "hyphae", reshard ? reshard->shard_count : septum->options.shard_count);
    myco_pack_key_u64(pack, "percent", percent_sum / septum->options.shard_count);
    myco_pack_key_u64(pack, "attempts", reshard ? reshard->attempts : 0);
    myco_pack_key_str(pack, "error", septum->reshard_error);
}
