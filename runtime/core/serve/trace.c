/* Records the steps of a traced read or write on the primary. inspect/trace.c starts the trace. */
#include "core/serve/trace.h"
#include "base/array.h"
#include "core/serve/serve_internal.h"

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
        .trace_id = ++core->serve->last_trace_id,
        .replica_id = replica->journal_stream,
        .began_ns = myco_now_ns(core->env)};
    myco_list_init(&trace->link);
    record_step(trace, CORE_STEP_TAKEN, core->identity.id);
    return trace;
}

void core_trace_send(struct myco_core *core, uint64_t to, uint8_t kind, uint64_t trace_id)
{
    struct myco_buf out = myco_buf_message(kind, trace_id);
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

int core_serve_trace(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    struct myco_core *core = replica->core;
    if (request->fields.trace.is_read) return serve_read(core, replica, request->key, token);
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
    myco_list_append(&core->serve->traces, &trace->link);
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        if (set->in_sync[i].node != core->identity.id)
            core_trace_send(core, set->in_sync[i].node, CORE_TRACE_ECHO, trace->trace_id);
    return 0;
}

/* Records a step for each in-sync replica that has stored the write since the last check. */
static void trace_replica_acks(struct core_trace *trace)
{
    const struct core_replica *replica = myco_map_get(&trace->core->replicas, trace->replica_id);
    if (!replica) return;
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        uint64_t node = set->in_sync[i].node;
        if (myco_array_has_u64(trace->stored_on, trace->stored_node_count, node) ||
            trace->stored_node_count > MYCO_REPLICAS_MAX ||
            myco_shard_acked_offset(replica->shard, node) < trace->offset)
            continue;
        trace->stored_on[trace->stored_node_count++] = node;
        record_step(trace, CORE_STEP_HELD, node);
    }
}

void core_trace_on_record_acked(struct myco_core *core)
{
    MYCO_LIST_EACH (item, &core->serve->traces)
        trace_replica_acks(MYCO_CONTAINER(item, struct core_trace, link));
}

void core_trace_move_steps_to_reply(struct core_reply *reply)
{
    struct core_trace *trace = reply->trace;
    trace_replica_acks(trace);
    record_step(trace, CORE_STEP_COMMITTED, trace->core->identity.id);
    myco_buf_move(&reply->value, &trace->encoded_steps);
}

void core_trace_on_echo_reply(struct myco_core *core, uint64_t from, uint64_t trace_id)
{
    MYCO_LIST_EACH_OF (struct core_trace, trace, &core->serve->traces, link)
        if (trace->trace_id == trace_id) record_step(trace, CORE_STEP_REACHED, from);
}
