/* See threads.h. */
#include "sim/threads.h"

#include "base/assert.h"
#include "base/mem.h"
#include "core/client/direct_calls.h"
#include "core/serve/batch_codec.h"
#include "core/serve/direct_read_gate.h"
#include "core/serve/direct_read_steps.h"
#include "env/sim/calls.h"
#include "wire/message.h"

#define RANDOM_STREAM      2000
#define CONNECTION_POLL_NS (10 * MYCO_SIM_MS) /* How often a waiting thread checks its socket. */
#define WAKE_UP_NS_MAX     MYCO_SIM_MS

struct sim_thread {
    struct sim_threads *threads;
    struct sim_node *node;
    enum { IDLE, READING, CALLING, AWAITING_REPLY, AWAITING_LOOP } state;
    uint64_t runs_at_ns; /* The time of its next step. A step at any other time is obsolete. */
    struct sim_call call;
    struct core_gates *gates;
    bool has_result[SIM_CALL_KEYS_MAX];
    /* READING */
    struct core_read_batch batch;
    struct myco_slice keys[SIM_CALL_KEYS_MAX];
    struct myco_value values[SIM_CALL_KEYS_MAX];
    int statuses[SIM_CALL_KEYS_MAX];
    /* CALLING and AWAITING_REPLY */
    struct core_direct_call direct;
    struct myco_changed changed;
    uint64_t tag, session;
    bool has_lost_reply; /* See loses_reply(). */
};

struct sim_threads {
    struct myco_sim_random random;
    uint64_t last_tag;
    /* By caller and peer: the session in which the peer has said that it is leaving. */
    uint64_t stopped_sessions[SIM_NODES_MAX][SIM_NODES_MAX];
    unsigned count;
    struct sim_thread all[];
};

static void run_thread(void *data);

static void run_after(struct sim_thread *thread, uint64_t delay_ns)
{
    struct myco_sim *sim = thread->node->world->sim;
    thread->runs_at_ns = myco_sim_now_ns(sim) + delay_ns;
    myco_sim_schedule(sim, delay_ns, run_thread, thread);
}

/* Most delays are short. Some let the loop apply a write buffer, and a few outlast a lease. */
static void deschedule(struct sim_thread *thread)
{
    struct myco_sim_random *random = &thread->threads->random;
    uint64_t choice = myco_sim_random_below(random, 256);
    uint64_t delay_us_max = choice == 0 && !thread->call.never_waits ? 1500000
                            : choice < 32                            ? 3000
                                                                     : 20;
    run_after(thread, 1 + myco_sim_random_below(random, delay_us_max * 1000));
}

static uint64_t host_now_ns(const struct sim_thread *thread)
{
    return myco_sim_host_now_ns(thread->node->world->sim, thread->node->host);
}

static void reach(const struct sim_thread *thread, enum sim_mark mark)
{
    sim_reach(thread->node->world, mark);
}

static void mark_shortcut(const struct sim_thread *thread, enum sim_mark mark)
{
    reach(thread, mark);
    sim_mark_exercised(thread->node->world, SIM_SHORTCUTS);
    if (thread->node->is_old_version) reach(thread, SIM_MARK_SHORTCUT_WITH_OLD_NODE);
}

/* Returns whether the gate is open for a primary that the Raft leader has already replaced. */
static bool is_primary_replaced(const struct sim_thread *thread, const struct core_gate *gate)
{
    const struct myco_core *leader = sim_find_leader(thread->node->world);
    const struct myco_septum_record *septum =
        leader ? myco_state_septum(leader->state, thread->gates->septum) : NULL;
    return septum && gate->kind == CORE_GATE_PRIMARY &&
           septum->shards[gate - thread->gates->gates].set.primary != thread->node->identity.id;
}

static void deliver(struct sim_thread *thread, size_t index, const struct myco_result *result)
{
    bool is_last = true;
    thread->has_result[index] = true;
    for (size_t i = 0; i < thread->call.count; i++) is_last &= thread->has_result[i];
    if (is_last) thread->state = IDLE;
    thread->call.on_result(index, result, thread->call.data);
}

static void fail_call(struct sim_thread *thread, int status)
{
    for (size_t i = 0; i < thread->call.count; i++)
        if (!thread->has_result[i]) deliver(thread, i, &(struct myco_result){status, ""});
}

/* Delivers the result of a shortcut, and releases its value. */
static void deliver_value(
    struct sim_thread *thread, size_t index, int status, struct myco_value *value, uint64_t count)
{
    struct myco_result result = {.status = status, .message = "", .count = count};
    if (!status) result.value = myco_bytes(value->data, value->size);
    if (!status) result.version = value->version;
    deliver(thread, index, &result);
    if (!status) myco_value_release(value);
}

/* ── The event loop ── */

/* Takes the results of the changes that have none yet. */
static void on_loop_results(const struct myco_result *results, size_t count, void *data)
{
    struct sim_thread *thread = data;
    if (thread->state != AWAITING_LOOP) return; /* The node has died. */
    for (size_t i = 0, taken = 0; taken < count; i++)
        if (!thread->has_result[i]) deliver(thread, i, &results[taken++]);
}

static void on_loop_result(const struct myco_result *result, void *data)
{
    on_loop_results(result, 1, data);
}

static void get_remaining_keys(struct sim_thread *thread)
{
    const struct sim_call *call = &thread->call;
    const struct myco_change *gets[SIM_CALL_KEYS_MAX];
    struct myco_buf encoded = {0};
    uint32_t count = 0;
    for (size_t i = 0; i < call->count; i++)
        if (!thread->has_result[i]) gets[count++] = &call->changes[i];
    core_change_list_encode(gets, count, &encoded);
    myco_core_write_batch(thread->node->core, call->handle->septum.id, myco_buf_as_slice(&encoded),
        call->timeout_ms, &(struct myco_fence){0}, on_loop_results, thread);
    myco_buf_free(&encoded);
}

static void run_on_loop(void *data)
{
    struct sim_thread *thread = data;
    const struct sim_node *node = thread->node;
    const struct sim_call *call = &thread->call;
    const struct myco_change *change = call->changes;
    uint64_t septum = call->handle->septum.id;
    struct myco_put_options put = {.ttl_ms = change->ttl_ms,
        .if_version = change->if_version,
        .if_absent = change->if_absent,
        .timeout_ms = call->timeout_ms};
    call->handle->gates[node->host] = core_gates_of(node->core, septum);
    call->handle->start_counts[node->host] = node->start_count;
    if (call->count > 1)
        get_remaining_keys(thread);
    else if (change->kind == MYCO_CHANGE_GET)
        myco_core_get(node->core, septum, change->key, call->timeout_ms, on_loop_result, thread);
    else if (call->is_plain)
        myco_core_write(node->core, septum, change->key, change->value,
            MYCO_WRITE_AWAITED | (change->kind == MYCO_CHANGE_DEL ? MYCO_WRITE_DELETES : 0), &put,
            on_loop_result, thread);
    else
        myco_core_change_with_options(node->core, septum, change, MYCO_WRITE_AWAITED,
            call->timeout_ms, NULL, on_loop_result, thread);
}

static void post(struct sim_thread *thread, void (*task)(void *data), void *data)
{
    myco_sim_post(thread->node->world->sim, thread->node->host,
        myco_sim_random_below(&thread->threads->random, WAKE_UP_NS_MAX), task, data);
}

static void use_loop(struct sim_thread *thread)
{
    if (thread->call.never_waits) {
        fail_call(thread, MYCO_EUNAVAILABLE);
        return;
    }
    thread->state = AWAITING_LOOP;
    post(thread, run_on_loop, thread);
}

static void poll_direct_calls(void *core)
{
    core_direct_calls_poll(core);
}

/* ── A direct call ── */

static void repeat_on_loop(struct sim_thread *thread)
{
    thread->call.timeout_ms = core_direct_call_remaining_ms(
        &thread->direct, thread->call.timeout_ms, host_now_ns(thread));
    use_loop(thread);
}

static void on_settled(const struct myco_result *result, void *data)
{
    struct sim_thread *thread = data;
    if (thread->state != AWAITING_LOOP) return; /* The node has died. */
    if (result->status != MYCO_EUNKNOWN) reach(thread, SIM_MARK_CALL_SETTLED);
    if (result->status == MYCO_EUNAVAILABLE)
        repeat_on_loop(thread);
    else
        deliver(thread, 0, result);
}

static void settle_on_loop(void *data)
{
    struct sim_thread *thread = data;
    core_direct_call_settle(thread->node->core, &thread->direct, thread->call.handle->septum.id,
        core_direct_call_settle_ms(&thread->direct, host_now_ns(thread)), on_settled, thread);
}

static void end_direct_call(struct sim_thread *thread)
{
    const struct core_direct_call *direct = &thread->direct;
    if (direct->wakes_loop) post(thread, poll_direct_calls, thread->node->core);
    if (direct->step == CORE_DIRECT_DONE) {
        deliver_value(thread, 0, direct->status, &thread->changed.value, thread->changed.count);
    } else if (direct->step == CORE_DIRECT_SETTLE) {
        thread->state = AWAITING_LOOP;
        post(thread, settle_on_loop, thread);
    } else {
        repeat_on_loop(thread);
    }
}

static void end_wait(struct sim_thread *thread, int rc, struct myco_slice reply)
{
    struct core_direct_call *direct = &thread->direct;
    core_direct_call_on_reply(direct, rc, reply, host_now_ns(thread), &thread->changed, NULL);
    if (rc || direct->step == CORE_DIRECT_SETTLE) thread->tag = 0; /* The connection is closed. */
    if (rc)
        reach(
            thread, rc == MYCO_ETIMEDOUT ? SIM_MARK_CALL_TIMED_OUT : SIM_MARK_CALL_CONNECTION_LOST);
    else if (direct->step == CORE_DIRECT_USE_LOOP)
        reach(thread, SIM_MARK_CALL_REFUSED_BY_PEER);
    else
        mark_shortcut(thread, direct->is_write ? SIM_MARK_CALL_WRITE : SIM_MARK_CALL_GET);
    end_direct_call(thread);
}

/* Returns whether a resharding is going to replace the shard that the thread has called. */
static bool is_switch_pending(const struct sim_thread *thread)
{
    const struct myco_septum_record *septum =
        myco_state_septum(thread->node->core->state, thread->gates->septum);
    return septum && septum->reshard && septum->reshard->phase != MYCO_RESHARD_RETIRE;
}

/* Before a resharding switches, some call connections lose the reply to a write, and only break
 * after the switch. A new shard must then settle the write. The random faults rarely cause that. */
static bool loses_reply(const struct sim_thread *thread)
{
    const struct sim_world *world = thread->node->world;
    return world->options.inject_faults && sim_has_feature(world, SIM_RESHARD) &&
           thread->direct.is_write && is_switch_pending(thread) &&
           myco_sim_random_below(&thread->threads->random, 3) == 0;
}

static void receive_reply(struct sim_thread *thread, struct myco_slice reply)
{
    thread->has_lost_reply = loses_reply(thread);
    if (thread->has_lost_reply)
        myco_sim_note(thread->node->world->sim, thread->node->host, "a call loses its reply");
    else
        end_wait(thread, 0, reply);
}

static void on_reply(struct myco_slice reply, void *data)
{
    struct sim_threads *threads = data;
    struct myco_reader reader = myco_reader(reply.data, reply.size);
    uint64_t tag = myco_read_u64(&reader);
    for (struct sim_thread *thread = threads->all; thread < threads->all + threads->count; thread++)
        if (thread->state == AWAITING_REPLY && thread->tag == tag) receive_reply(thread, reply);
}

static uint64_t current_session(const struct sim_thread *thread)
{
    return myco_sim_session(thread->node->world->sim, thread->node->host, thread->direct.peer);
}

static void check_connection(struct sim_thread *thread)
{
    if (current_session(thread) != thread->session ||
        (thread->has_lost_reply && !is_switch_pending(thread)))
        end_wait(thread, MYCO_ENOTCONN, myco_bytes(NULL, 0));
    else if (host_now_ns(thread) >= thread->direct.deadline_ns)
        end_wait(thread, MYCO_ETIMEDOUT, myco_bytes(NULL, 0));
    else
        run_after(thread, CONNECTION_POLL_NS);
}

static uint64_t *stopped_session(const struct sim_node *node, uint64_t peer)
{
    const struct sim_world *world = node->world;
    return &world->threads->stopped_sessions[node->host][sim_find_host_of_node(world, peer)];
}

bool sim_threads_stop_calls(uint64_t peer, void *data)
{
    const struct sim_node *node = data;
    const struct sim_thread *first = &node->world->threads->all[node->host * SIM_THREADS_PER_NODE];
    *stopped_session(node, peer) = myco_sim_session(node->world->sim, node->host, peer);
    for (const struct sim_thread *thread = first; thread < first + SIM_THREADS_PER_NODE; thread++)
        if (thread->state == AWAITING_REPLY && thread->direct.peer == peer) return true;
    return false;
}

static void send_request(struct sim_thread *thread)
{
    struct core_direct_call *direct = &thread->direct;
    struct myco_buf request = {0};
    thread->session = current_session(thread);
    if (!thread->session || thread->session == *stopped_session(thread->node, direct->peer)) {
        reach(thread, SIM_MARK_CALL_NO_CONNECTION);
        end_direct_call(thread);
        return;
    }
    if (!thread->tag) thread->tag = ++thread->threads->last_tag | MYCO_DIRECT_CALL_ID_BIT;
    core_direct_call_write_request(
        direct, thread->tag, thread->call.timeout_ms, host_now_ns(thread), &request);
    myco_sim_call_send(
        thread->node->world->sim, thread->node->host, direct->peer, myco_buf_as_slice(&request));
    myco_buf_free(&request);
    thread->state = AWAITING_REPLY;
    thread->has_lost_reply = false;
    run_after(thread, CONNECTION_POLL_NS);
}

/* Returns the reason why `step` has sent the call to the loop. */
static enum sim_mark call_refusal(const struct sim_thread *thread, enum core_direct_step step)
{
    const struct core_direct_call *direct = &thread->direct;
    switch (step) {
    case CORE_DIRECT_ADMIT: return SIM_MARK_WRITE_BEHIND_ASYNC;
    case CORE_DIRECT_LOOK_UP: return SIM_MARK_WRITE_GATE_CHANGED;
    case CORE_DIRECT_VALIDATE:
        if (direct->gate->sequence != direct->write.sequence) return SIM_MARK_WRITE_GATE_CHANGED;
        return is_primary_replaced(thread, direct->gate) ? SIM_MARK_WRITE_PRIMARY_REPLACED
                                                         : SIM_MARK_WRITE_LEASE_EXPIRED;
    case CORE_DIRECT_COMPUTE: return SIM_MARK_WRITE_KEY_EXPIRING;
    case CORE_DIRECT_ROUTE: return SIM_MARK_CALL_NO_ROUTE;
    default: return SIM_MARK_WRITE_BUFFER_CLOSED;
    }
}

static void run_call_step(struct sim_thread *thread)
{
    struct core_direct_call *direct = &thread->direct;
    enum core_direct_step step = direct->step;
    if (step == CORE_DIRECT_SEND) {
        (thread->call.never_waits ? use_loop : send_request)(thread);
    } else if (core_direct_call_step(direct, &thread->changed, NULL) ||
               direct->step == CORE_DIRECT_SEND) {
        if (step == CORE_DIRECT_ADD) reach(thread, SIM_MARK_WRITE_REPEATED);
        deschedule(thread);
    } else {
        if (direct->step == CORE_DIRECT_USE_LOOP)
            reach(thread, call_refusal(thread, step));
        else
            mark_shortcut(thread, direct->status ? SIM_MARK_WRITE_REJECTED : SIM_MARK_WRITE);
        end_direct_call(thread);
    }
}

static void begin_direct_call(struct sim_thread *thread)
{
    thread->state = CALLING;
    thread->changed = (struct myco_changed){0};
    core_direct_call_init(
        &thread->direct, thread->gates, thread->call.changes, thread->call.is_plain);
    run_call_step(thread);
}

/* ── A direct read ── */

/* Returns the reason why a key's read has been sent on. */
static enum sim_mark read_refusal(const struct sim_thread *thread, const struct direct_read *read)
{
    if (!read->table) return SIM_MARK_GET_GATE_CLOSED;
    if (read->gate->sequence != read->sequence) return SIM_MARK_GET_GATE_CHANGED;
    if (read->status == MYCO_EUNAVAILABLE) return SIM_MARK_GET_UNAPPLIED;
    if (read->item.expires_ms) return SIM_MARK_GET_KEY_EXPIRING;
    return is_primary_replaced(thread, read->gate) ? SIM_MARK_GET_PRIMARY_REPLACED
                                                   : SIM_MARK_GET_LEASE_EXPIRED;
}

static void end_read(struct sim_thread *thread)
{
    size_t count = thread->call.count;
    for (size_t i = 0; i < count; i++) {
        const struct direct_read *read = &thread->batch.lookups[i];
        const struct myco_write_buffer *buffer = read->gate->buffer;
        if (thread->statuses[i] == MYCO_EUNAVAILABLE) {
            reach(thread, read_refusal(thread, read));
            continue;
        }
        mark_shortcut(thread, count > 1 ? SIM_MARK_GET_BATCH : SIM_MARK_GET);
        if (read->kind == CORE_GATE_REPLICA) reach(thread, SIM_MARK_GET_ON_REPLICA);
        const struct myco_buffered_write *buffered =
            buffer ? myco_write_buffer_find(buffer, thread->keys[i], read->hash) : NULL;
        if (buffered && buffered->version == read->item.version)
            reach(thread, SIM_MARK_GET_FROM_BUFFER);
        deliver_value(thread, i, thread->statuses[i], &thread->values[i], 0);
    }
    if (thread->state != IDLE) (count > 1 ? use_loop : begin_direct_call)(thread);
}

static void run_read_step(struct sim_thread *thread)
{
    if (!core_read_batch_step(&thread->batch)) {
        end_read(thread);
        return;
    }
    /* A read whose gate was closed has nothing to race with, so it wastes no time. */
    if (thread->batch.count == 1 && !thread->batch.lookups[0].table)
        run_read_step(thread);
    else
        deschedule(thread);
}

static void begin_read(struct sim_thread *thread)
{
    for (size_t i = 0; i < thread->call.count; i++) thread->keys[i] = thread->call.changes[i].key;
    thread->state = READING;
    thread->batch = (struct core_read_batch){.gates = thread->gates,
        .keys = thread->keys,
        .count = thread->call.count,
        .values = thread->values,
        .statuses = thread->statuses};
    run_read_step(thread);
}

/* ── Threads ── */

static void run_thread(void *data)
{
    struct sim_thread *thread = data;
    if (thread->runs_at_ns != myco_sim_now_ns(thread->node->world->sim)) return;
    thread->runs_at_ns = 0;
    if (thread->state == READING)
        run_read_step(thread);
    else if (thread->state == CALLING)
        run_call_step(thread);
    else if (thread->state == AWAITING_REPLY)
        check_connection(thread);
}

void sim_thread_call(struct sim_world *world, unsigned number, const struct sim_call *call)
{
    struct sim_thread *thread = &world->threads->all[number];
    const struct sim_node *node = thread->node;
    MYCO_ASSERT(thread->state == IDLE && node->core);
    bool has_gates = call->handle->start_counts[node->host] == node->start_count;
    thread->call = *call;
    thread->gates = has_gates ? call->handle->gates[node->host] : NULL;
    memset(thread->has_result, 0, sizeof thread->has_result);
    if (!thread->gates)
        use_loop(thread);
    else if (call->changes[0].kind == MYCO_CHANGE_GET)
        begin_read(thread);
    else
        begin_direct_call(thread);
}

/* Runs the remaining steps, which release what the thread holds, and discards their results. */
static void kill_thread(struct sim_thread *thread)
{
    if (thread->state == READING) {
        while (core_read_batch_step(&thread->batch)) continue;
        for (size_t i = 0; i < thread->call.count; i++)
            if (thread->statuses[i] == 0) myco_value_release(&thread->values[i]);
    } else if (thread->state == CALLING && thread->direct.step < CORE_DIRECT_SEND) {
        core_direct_call_run_steps(&thread->direct, &thread->changed, NULL);
        if (thread->direct.status == 0) myco_value_release(&thread->changed.value);
    }
    if (thread->state != IDLE) fail_call(thread, MYCO_EUNKNOWN);
    thread->tag = 0;
}

static void on_node_down(struct sim_node *node)
{
    for (unsigned i = 0; i < SIM_THREADS_PER_NODE; i++)
        kill_thread(&node->world->threads->all[node->host * SIM_THREADS_PER_NODE + i]);
}

static void open_threads(struct sim_world *world)
{
    unsigned count = world->options.nodes * SIM_THREADS_PER_NODE;
    struct sim_threads *threads = world->threads =
        sim_alloc(world, sizeof *threads + count * sizeof *threads->all);
    threads->count = count;
    myco_sim_random_init(&threads->random, world->options.seed, RANDOM_STREAM);
    for (unsigned i = 0; i < count; i++) {
        threads->all[i].threads = threads;
        threads->all[i].node = &world->nodes[i / SIM_THREADS_PER_NODE];
    }
    myco_sim_enable_calls(world->sim, &(struct myco_sim_call_options){MYCO_MESSAGE_REQUEST,
                                          MYCO_MESSAGE_RESPONSE, on_reply, threads});
}

const struct sim_actor_hooks sim_threads_actor = {.open = open_threads, .node_down = on_node_down};
