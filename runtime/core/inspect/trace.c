/* Traces a read or a write. The primary records each step as it happens, and the requesting node
 * merges those steps with its own. Clocks of two nodes are never compared: the primary's times
 * count from its receipt of the request, and the network delay is assumed to be symmetric. */
#include "core/serve/trace.h"

#include "consensus/state/policy_msgpack.h"
#include "core/client/op.h"
#include "core/inspect/inspect_internal.h"
#include "core/member/member.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"

static void record_step(struct core_trace *trace, enum core_trace_step step, uint64_t node)
{
    myco_buf_u8(&trace->encoded_steps, (uint8_t)step);
    myco_buf_u64(&trace->encoded_steps, node);
    myco_buf_u64(&trace->encoded_steps, myco_now_ns(trace->core->env) - trace->began_ns);
}

void core_trace_free(struct core_trace *trace)
{
    if (!trace) return;
    myco_list_remove(&trace->link);
    myco_buf_free(&trace->encoded_steps);
    myco_free(trace);
}

static struct core_trace *trace_new(struct myco_core *core, const struct core_replica *replica)
{
    struct core_trace *trace = myco_alloc(sizeof *trace);
    *trace = (struct core_trace){.core = core,
        .trace_id = ++core->inspect->last_trace_id,
        .replica_id = replica->journal_stream,
        .began_ns = myco_now_ns(core->env)};
    myco_list_init(&trace->link);
    record_step(trace, CORE_STEP_TAKEN, core->identity.id);
    return trace;
}

static void send_trace_message(struct myco_core *core, uint64_t to, uint8_t kind, uint64_t trace_id)
{
    struct myco_buf out = {0};
    myco_buf_u8(&out, kind);
    myco_buf_u64(&out, trace_id);
    core_send(core, to, MYCO_MESSAGE_TRACE, &out);
}

static int serve_read(struct myco_core *core, struct core_replica *replica, struct myco_slice key,
    const struct core_token *token)
{
    struct core_trace *trace = trace_new(core, replica);
    struct myco_table_item item;
    bool has_key = core_limits_find_latest(core, replica, key, &item);
    record_step(trace, CORE_STEP_FOUND, core->identity.id);
    struct myco_result result = {
        .message = "", .count = has_key, .value = myco_buf_as_slice(&trace->encoded_steps)};
    token->on_result(token, &result);
    core_trace_free(trace);
    return 0;
}

int core_serve_trace(struct myco_core *core, struct core_replica *replica, struct myco_slice key,
    bool is_read, const struct core_token *token)
{
    if (is_read) return serve_read(core, replica, key, token);
    struct core_trace *trace = trace_new(core, replica);
    struct core_token traced_token = *token;
    traced_token.reply = myco_alloc(sizeof *traced_token.reply);
    *traced_token.reply = (struct core_reply){.trace = trace};
    int rc = core_log_write(core, replica, &(struct myco_write){.op = MYCO_OP_NOOP}, &traced_token);
    if (rc) {
        core_reply_free(traced_token.reply);
        return rc;
    }
    trace->offset = myco_shard_last_offset(replica->shard);
    record_step(trace, CORE_STEP_LOGGED, core->identity.id);
    myco_list_append(&core->inspect->traces, &trace->link);
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        if (set->in_sync[i].node != core->identity.id)
            send_trace_message(core, set->in_sync[i].node, CORE_TRACE_ECHO, trace->trace_id);
    return 0;
}

static bool is_recorded_as_stored(const struct core_trace *trace, uint64_t node)
{
    for (unsigned i = 0; i < trace->stored_node_count; i++)
        if (trace->stored_on[i] == node) return true;
    return false;
}

/* Records a step for each in-sync replica that has stored the write since the last check. */
static void trace_replica_acks(struct core_trace *trace)
{
    const struct core_replica *replica = myco_map_get(&trace->core->replicas, trace->replica_id);
    if (!replica) return;
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        uint64_t node = set->in_sync[i].node;
        if (is_recorded_as_stored(trace, node) || trace->stored_node_count > MYCO_REPLICAS_MAX ||
            myco_shard_acked_offset(replica->shard, node) < trace->offset)
            continue;
        trace->stored_on[trace->stored_node_count++] = node;
        record_step(trace, CORE_STEP_HELD, node);
    }
}

void core_trace_on_record_acked(struct myco_core *core)
{
    MYCO_LIST_EACH (item, &core->inspect->traces)
        trace_replica_acks(MYCO_CONTAINER(item, struct core_trace, link));
}

void core_trace_move_steps_to_reply(struct core_reply *reply)
{
    struct core_trace *trace = reply->trace;
    trace_replica_acks(trace);
    record_step(trace, CORE_STEP_COMMITTED, trace->core->identity.id);
    myco_buf_move(&reply->value, &trace->encoded_steps);
}

static void on_echo_reply(struct myco_core *core, uint64_t from, uint64_t trace_id)
{
    MYCO_LIST_EACH (item, &core->inspect->traces) {
        struct core_trace *trace = MYCO_CONTAINER(item, struct core_trace, link);
        if (trace->trace_id == trace_id) record_step(trace, CORE_STEP_REACHED, from);
    }
}

void core_trace_receive(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint8_t kind = myco_read_u8(&in);
    uint64_t trace_id = myco_read_u64(&in);
    if (in.failed || kind < CORE_TRACE_ECHO || kind > CORE_TRACE_SUBJECT_REPLY)
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
    else if (kind == CORE_TRACE_ECHO)
        send_trace_message(core, from, CORE_TRACE_ECHO_REPLY, trace_id);
    else if (kind == CORE_TRACE_ECHO_REPLY)
        on_echo_reply(core, from, trace_id);
    else if (kind == CORE_TRACE_SUBJECT_QUERY)
        core_subject_trace_on_query(core, from, trace_id, &in);
    else
        core_subject_trace_on_reply(core, from, trace_id, &in);
}

struct trace_request {
    struct myco_core *core;
    uint64_t septum, began_ns, sent_ns, primary;
    struct myco_buf key;
    myco_result_cb cb;
    void *data;
};

void core_trace_on_sent(struct core_op *op)
{
    struct trace_request *request = op->data;
    request->sent_ns = myco_now_ns(op->core->env) - request->began_ns;
    request->primary = op->sent_to;
}

static void pack_step(msgpack_packer *pack, const struct myco_core *core, enum core_trace_step step,
    uint64_t node, uint64_t at_ns)
{
    static const char *const names[] = {
#define X(symbol, number, name) [number] = name,
        CORE_TRACE_STEPS(X)
#undef X
    };
    msgpack_pack_map(pack, 3);
    myco_pack_key_str(pack, "step", names[step]);
    myco_pack_key_str(pack, "node", core_node_name(core, node));
    myco_pack_key_u64(pack, "at_ns", at_ns);
}

#define ENCODED_STEP_SIZE 17

/* Packs this node's trace steps, and inserts the primary's between the request and the reply. */
static void pack_steps(msgpack_packer *pack, const struct trace_request *request,
    struct myco_slice steps, uint64_t end_ns)
{
    const struct myco_core *core = request->core;
    struct myco_reader in = myco_reader(steps.data, steps.size);
    uint64_t self = core->identity.id, primary_ns = 0;
    size_t step_count = steps.size / ENCODED_STEP_SIZE;
    if (step_count) {
        struct myco_reader last =
            myco_reader((const char *)steps.data + (step_count - 1) * ENCODED_STEP_SIZE + 9, 8);
        primary_ns = myco_read_u64(&last);
    }
    uint64_t round_trip_ns = end_ns - request->sent_ns;
    uint64_t received_ns =
        request->sent_ns + (round_trip_ns > primary_ns ? (round_trip_ns - primary_ns) / 2 : 0);
    msgpack_pack_array(pack, step_count + 2 + (request->primary != 0));
    pack_step(pack, core, CORE_STEP_ASKED, self, 0);
    if (request->primary) pack_step(pack, core, CORE_STEP_SENT, self, request->sent_ns);
    for (size_t i = 0; i < step_count; i++) {
        uint8_t step = myco_read_u8(&in);
        uint64_t node = myco_read_u64(&in), ns = myco_read_u64(&in);
        pack_step(pack, core, step <= CORE_STEP_ANSWERED ? step : CORE_STEP_TAKEN, node,
            received_ns + ns);
    }
    pack_step(pack, core, CORE_STEP_ANSWERED, self, end_ns);
}

static void pack_in_sync_replicas(
    msgpack_packer *pack, const struct myco_core *core, const struct myco_replica_set *set)
{
    myco_pack_str(pack, "in_sync");
    msgpack_pack_array(pack, set->in_sync_count);
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        myco_pack_str(pack, core_node_name(core, set->in_sync[i].node));
}

static void pack_trace_report(const struct trace_request *request,
    const struct myco_septum_record *septum, struct myco_slice steps, struct myco_buf *out)
{
    const struct myco_core *core = request->core;
    uint64_t end_ns = myco_now_ns(core->env) - request->began_ns;
    uint32_t shard = myco_shard_for_key(septum, myco_buf_as_slice(&request->key));
    const struct myco_replica_set *set = &septum->shards[shard].set;
    msgpack_packer pack;
    myco_pack_init(&pack, out);
    msgpack_pack_map(&pack, 7);
    myco_pack_key_str(&pack, "septum", septum->name);
    myco_pack_key_u64(&pack, "shard", shard);
    myco_pack_key_u64(&pack, "hypha", shard);
    myco_pack_key_str(&pack, "level", myco_septum_level_name(&septum->options));
    myco_pack_key_str(&pack, "primary", core_node_name(core, set->primary));
    pack_in_sync_replicas(&pack, core, set);
    myco_pack_str(&pack, "steps");
    pack_steps(&pack, request, steps, end_ns);
}

static void on_trace_result(const struct myco_result *result, void *data)
{
    struct trace_request *request = data;
    struct myco_result reply = *result;
    struct myco_buf out = {0};
    const struct myco_septum_record *septum =
        myco_state_visible_septum(request->core->state, request->septum);
    if (reply.status == 0 && !septum)
        reply.status = MYCO_ENOTFOUND, reply.message = "the septum no longer exists";
    if (reply.status == 0) pack_trace_report(request, septum, result->value, &out);
    reply.value = myco_buf_as_slice(&out);
    request->cb(&reply, request->data);
    myco_buf_free(&out);
    myco_buf_free(&request->key);
    myco_free(request);
}

void myco_core_trace(struct myco_core *core, const char *name, struct myco_slice key, bool is_read,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    const struct myco_septum_record *septum = myco_state_septum_named(core->state, name);
    if (!septum) {
        struct myco_err err = {0};
        int rc = core_check_formed(core, &err);
        if (!rc) rc = myco_err(&err, MYCO_ENOTFOUND, "there is no septum %s", name);
        core_call_back_with_error(rc, err.message, cb, data);
        return;
    }
    struct trace_request *request = myco_alloc(sizeof *request);
    *request = (struct trace_request){.core = core,
        .septum = septum->id,
        .began_ns = myco_now_ns(core->env),
        .cb = cb,
        .data = data};
    myco_buf_bytes(&request->key, key.data, key.size);
    struct core_op *op =
        core_op_new(core, MYCO_REQUEST_TRACE, septum->id, timeout_ms, on_trace_result, request);
    op->required_feature = MYCO_FEATURE_TRACE;
    op->cancel_key = data;
    op->keys_only = is_read;
    op->is_write = !is_read;
    op->is_keyed = true;
    myco_buf_bytes(&op->key, key.data, key.size);
    core_op_start(op);
}
