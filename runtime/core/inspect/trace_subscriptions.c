/* Traces where a message on a subject would go: to which nodes, with what latency, and to which
 * subscriptions. Nothing is published, but the queries travel on the same channel as messages. */

#include "consensus/state/policy_msgpack.h"
#include "core/inspect/inspect_internal.h"
#include "core/inspect/status.h"
#include "core/member/member.h"
#include "core/serve/trace.h"
#include "core/stream/stream.h"
#include "pubsub/bus.h"

#define TRACE_TIMEOUT_MS       2000
#define TRACE_POLL_INTERVAL_MS 20
#define SUBSCRIPTIONS_MAX      256

/* A node that has a subscription matching the subject, and its reply. */
struct traced_node {
    uint64_t node, round_trip_ns;
    bool has_replied;
    uint32_t entry_count;
    struct myco_buf entries;
};

struct subject_trace {
    struct myco_list link; /* In core->inspect->subject_traces. */
    struct myco_core *core;
    uint64_t trace_id, began_ns, deadline_ns;
    struct myco_buf subject;
    struct myco_map traced_nodes; /* Node ID → struct traced_node */
    struct myco_timer poll_timer;
    myco_result_cb cb;
    void *data;
};

/* Builds a node's reply: a u32 count, and for each subscription: slice pattern, slice queue, u32
 * subscriptions, u64 waiting, u64 dropped, u8 blocked. */

struct subscription_list_encoder {
    const struct myco_core *core;
    struct myco_buf *out;
    uint32_t entry_count;
};

static void encode_own_subscription(const struct myco_bus_interest *interest, void *data)
{
    struct subscription_list_encoder *listing = data;
    if (interest->node != listing->core->identity.id || listing->entry_count == SUBSCRIPTIONS_MAX)
        return;
    listing->entry_count++;
    myco_buf_slice(listing->out, interest->pattern);
    myco_buf_slice(listing->out, interest->queue);
    myco_buf_u32(listing->out, (uint32_t)interest->subscriptions);
    myco_buf_u64(listing->out, interest->waiting);
    myco_buf_u64(listing->out, interest->dropped_count);
    myco_buf_u8(listing->out, interest->is_blocked);
}

static uint32_t encode_subscriptions(
    struct myco_core *core, struct myco_slice subject, struct myco_buf *out)
{
    struct subscription_list_encoder listing = {core, out, 0};
    myco_bus_each_matching_interest(core->bus, subject, encode_own_subscription, &listing);
    return listing.entry_count;
}

void core_subject_trace_on_query(
    struct myco_core *core, uint64_t to, uint64_t trace_id, struct myco_reader *in)
{
    struct myco_slice subject = myco_read_slice(in);
    struct myco_buf entries = {0};
    if (!myco_read_done(in) || myco_subject_check_short_only(subject, NULL)) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    uint32_t entry_count = encode_subscriptions(core, subject, &entries);
    struct myco_buf out = myco_buf_message(CORE_TRACE_SUBJECT_REPLY, trace_id);
    myco_buf_u32(&out, entry_count);
    myco_buf_append(&out, &entries);
    myco_buf_free(&entries);
    core_send(core, to, MYCO_MESSAGE_TRACE, &out);
}

void core_subject_trace_pack(msgpack_packer *pack, struct myco_slice entries, uint32_t count)
{
    struct myco_reader in = myco_reader(entries.data, entries.size);
    msgpack_pack_array(pack, count);
    for (uint32_t i = 0; i < count; i++) {
        msgpack_pack_map(pack, 6);
        myco_pack_key_slice(pack, "subject", myco_read_slice(&in));
        myco_pack_key_slice(pack, "queue", myco_read_slice(&in));
        myco_pack_key_u64(pack, "subscribers", myco_read_u32(&in));
        myco_pack_key_u64(pack, "waiting", myco_read_u64(&in));
        myco_pack_key_u64(pack, "dropped", myco_read_u64(&in));
        myco_pack_key_bool(pack, "blocked", myco_read_u8(&in));
    }
}

/* Packs the stream that stores the subject, and the key that selects the partition. */
static void pack_stream(msgpack_packer *pack, struct myco_core *core, struct myco_slice subject)
{
    uint64_t id = core_stream_id_for_subject(core, subject);
    const struct myco_septum_record *stream = id ? myco_state_septum(core->state, id) : NULL;
    myco_pack_key_str(pack, "stream", stream ? stream->name : "");
    myco_pack_key_slice(pack, "key",
        core_stream_partition_key(core, id, &(struct core_append){.subject = subject}));
}

static void pack_trace_report(struct subject_trace *trace, struct myco_buf *out)
{
    msgpack_packer pack;
    myco_pack_init(&pack, out);
    msgpack_pack_map(&pack, 4);
    myco_pack_key_slice(&pack, "subject", myco_buf_as_slice(&trace->subject));
    pack_stream(&pack, trace->core, myco_buf_as_slice(&trace->subject));
    myco_pack_key_array(&pack, "nodes", trace->traced_nodes.count);
    MYCO_MAP_EACH (struct traced_node, peer, &trace->traced_nodes) {
        msgpack_pack_map(&pack, 4);
        myco_pack_key_str(&pack, "node", core_node_name(trace->core, peer->node));
        myco_pack_key_bool(&pack, "answered", peer->has_replied);
        myco_pack_key_u64(&pack, "took_ns", peer->round_trip_ns);
        myco_pack_str(&pack, "subscriptions");
        core_subject_trace_pack(&pack, myco_buf_as_slice(&peer->entries), peer->entry_count);
    }
}

static void finish_trace(struct subject_trace *trace, int status)
{
    struct myco_buf out = {0};
    if (!status) pack_trace_report(trace, &out);
    struct myco_result result = {.status = status,
        .message = status ? "the node is closing" : "",
        .value = myco_buf_as_slice(&out)};
    MYCO_COMPLETE(trace->cb, trace->data, &result);
    myco_buf_free(&out);
    MYCO_MAP_EACH (struct traced_node, peer, &trace->traced_nodes) myco_buf_free(&peer->entries);
    myco_map_free_with_values(&trace->traced_nodes);
    myco_buf_free(&trace->subject);
    myco_timer_stop(&trace->poll_timer);
    myco_list_remove(&trace->link);
    myco_free(trace);
}

/* Ends the trace when every node that is still connected has replied, or at its deadline. */
static void check_trace_done(void *data)
{
    struct subject_trace *trace = data;
    bool is_waiting = false;
    MYCO_MAP_EACH (struct traced_node, peer, &trace->traced_nodes)
        is_waiting |= !peer->has_replied && core_peer_is_up(trace->core, peer->node);
    if (!is_waiting || myco_now_ns(trace->core->env) >= trace->deadline_ns) finish_trace(trace, 0);
}

bool core_subject_trace_is_valid(struct myco_slice entries, uint32_t count)
{
    struct myco_reader in = myco_reader(entries.data, entries.size);
    for (uint32_t i = 0; i < count && !in.failed; i++) {
        myco_read_slice(&in);
        myco_read_slice(&in);
        myco_read_bytes(&in, 4 + 8 + 8 + 1);
    }
    return count <= SUBSCRIPTIONS_MAX && myco_read_done(&in);
}

void core_subject_trace_on_reply(
    struct myco_core *core, uint64_t from, uint64_t trace_id, struct myco_reader *in)
{
    uint32_t entry_count = myco_read_u32(in);
    struct myco_slice entries = myco_read_bytes(in, myco_read_left(in));
    if (in->failed || !core_subject_trace_is_valid(entries, entry_count)) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    MYCO_LIST_EACH_OF (struct subject_trace, trace, &core->inspect->subject_traces, link) {
        struct traced_node *peer =
            trace->trace_id == trace_id ? myco_map_get(&trace->traced_nodes, from) : NULL;
        if (!peer || peer->has_replied) continue;
        peer->has_replied = true;
        peer->round_trip_ns = myco_now_ns(core->env) - trace->began_ns;
        peer->entry_count = entry_count;
        myco_buf_bytes(&peer->entries, entries.data, entries.size);
        myco_timer_start(&trace->poll_timer, 0, TRACE_POLL_INTERVAL_MS);
    }
}

static void add_interested_node(const struct myco_bus_interest *interest, void *data)
{
    struct subject_trace *trace = data;
    struct traced_node *peer = myco_map_ensure(&trace->traced_nodes, interest->node, sizeof *peer);
    peer->node = interest->node;
}

static void query_nodes(struct subject_trace *trace)
{
    struct myco_core *core = trace->core;
    MYCO_MAP_EACH (struct traced_node, peer, &trace->traced_nodes) {
        if (peer->node == core->identity.id) {
            peer->has_replied = true;
            peer->entry_count =
                encode_subscriptions(core, myco_buf_as_slice(&trace->subject), &peer->entries);
            continue;
        }
        struct myco_buf out = myco_buf_message(CORE_TRACE_SUBJECT_QUERY, trace->trace_id);
        myco_buf_nest(&out, &trace->subject);
        core_send(core, peer->node, MYCO_MESSAGE_TRACE, &out);
    }
}

void myco_core_trace_subject(
    struct myco_core *core, struct myco_slice subject, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_err err = {0};
    if (myco_subject_check_short_only(subject, &err)) {
        core_fail_later(core, err.code, err.message, cb, data);
        return;
    }
    struct subject_trace *trace = myco_alloc(sizeof *trace);
    *trace = (struct subject_trace){.core = core,
        .trace_id = ++core->inspect->last_trace_id,
        .began_ns = myco_now_ns(core->env),
        .cb = cb,
        .data = data};
    trace->deadline_ns = trace->began_ns + (uint64_t)TRACE_TIMEOUT_MS * 1000000;
    myco_buf_bytes(&trace->subject, subject.data, subject.size);
    myco_timer_init(&trace->poll_timer, core->env, check_trace_done, trace);
    myco_list_append(&core->inspect->subject_traces, &trace->link);
    myco_bus_each_matching_interest(core->bus, subject, add_interested_node, trace);
    query_nodes(trace);
    myco_timer_start(&trace->poll_timer, 0, TRACE_POLL_INTERVAL_MS);
}

void core_subject_traces_close(struct myco_core *core)
{
    while (!myco_list_empty(&core->inspect->subject_traces))
        finish_trace(MYCO_CONTAINER(core->inspect->subject_traces.next, struct subject_trace, link),
            MYCO_ECLOSED);
}
