/* One thread on each node appends numbers to a key of its own: asynchronously, in batches, in
 * transactions and with blocking calls, some with conditions that fail, and some with timeouts that
 * are too short. The value then shows which writes took effect, how often, and in which order. The
 * thread's first read after an EUNKNOWN decides that write for good. */
#include "sim/ordered_writes.h"

#include <string.h>

#include "base/mem.h"
#include "core/serve/batch_codec.h"
#include "core/serve/direct_read_gate.h"
#include "sim/shortcuts.h"
#include "sim/threads.h"

#define RANDOM_STREAM     2003
#define WRITES_PER_KEY    100
#define BURST_MAX         4 /* Asynchronous calls in a row. Each has at most two writes. */
#define THINK_TIME_NS_MAX (150 * MYCO_SIM_MS)
#define READ_TIMEOUT_MS   2000
#define ROUNDING_NS       (2 * MYCO_SIM_MS) /* Remaining timeouts are whole milliseconds. */

struct sim_deadline sim_deadline_of(const struct sim_node *node, unsigned timeout_ms)
{
    uint64_t now_ns = myco_sim_host_now_ns(node->world->sim, node->host);
    bool has_receipts = node->core->reads->next_sequence != 0;
    return (struct sim_deadline){node, has_receipts ? now_ns + timeout_ms * MYCO_SIM_MS : 0};
}

void sim_check_outcome_is_known(struct sim_deadline deadline, const struct myco_result *result)
{
    const struct sim_node *node = deadline.node;
    if (result->status != MYCO_EUNKNOWN || !deadline.at_ns || !node->core || node->has_failed)
        return;
    /* A killed thread has no message. */
    bool has_node_ended = !*result->message || strstr(result->message, "the node is closing");
    if (!has_node_ended &&
        myco_sim_host_now_ns(node->world->sim, node->host) + ROUNDING_NS < deadline.at_ns)
        sim_fail(node->world, "a write on node %u has an unknown outcome before its timeout: %s",
            node->host, result->message);
}

struct write {
    struct key *key;
    uint8_t number;
    enum { PENDING, APPLIED, NOT_APPLIED, UNKNOWN } outcome;
    uint64_t known_at; /* The workload's `clock` when the outcome was last set. */
    struct sim_deadline deadline;
};

struct key {
    struct sim_ordered_writes *workload;
    char name[24];
    unsigned node_start_count, write_count;
    struct write writes[WRITES_PER_KEY];
};

struct read {
    struct key *key;
    uint64_t started_at;
};

struct writer {
    struct sim_ordered_writes *workload;
    struct sim_node *node;
    struct key *key;
    struct write *awaited_write; /* If NULL, a blocking call is `awaited_read`. */
    struct read awaited_read;
};

struct sim_ordered_writes {
    struct sim_world *world;
    struct myco_sim_random random;
    struct sim_handle handle;
    struct writer writers[SIM_NODES_MAX];
    uint64_t clock; /* Counts events, to tell which came first. */
    unsigned key_count, in_flight, applied_count, settled_count;
    bool has_started, is_stopped;
};

static uint64_t random_below(struct sim_ordered_writes *workload, uint64_t bound)
{
    return myco_sim_random_below(&workload->random, bound);
}

/* ── Results ── */

static void on_written(const struct myco_result *result, void *data)
{
    struct write *write = data;
    struct sim_ordered_writes *workload = write->key->workload;
    sim_check_outcome_is_known(write->deadline, result);
    write->outcome = result->status == MYCO_EUNKNOWN ? UNKNOWN
                     : result->status                ? NOT_APPLIED
                                                     : APPLIED;
    write->known_at = ++workload->clock;
    workload->applied_count += !result->status;
    workload->in_flight--;
}

static void on_all_written(const struct myco_result *results, size_t count, void *first)
{
    for (size_t i = 0; i < count; i++) on_written(&results[i], (struct write *)first + i);
}

/* Sets `is_applied` for each write in the value. Only writes with receipts must be in order. */
static void check_order(const struct key *key, struct myco_slice value, bool *is_applied)
{
    struct sim_world *world = key->workload->world;
    unsigned newest = 0;
    for (size_t i = 0; i < value.size; i++) {
        unsigned number = ((const uint8_t *)value.data)[i];
        if (is_applied[number])
            sim_fail(world, "%s: write %u took effect twice", key->name, number);
        is_applied[number] = true;
        if (!key->writes[number].deadline.at_ns) continue;
        if (number < newest)
            sim_fail(world, "%s: write %u took effect after write %u", key->name, number, newest);
        newest = number;
    }
}

static void check_read(const struct read *read, const struct myco_result *result)
{
    struct key *key = read->key;
    struct sim_ordered_writes *workload = key->workload;
    bool is_applied[WRITES_PER_KEY] = {0};
    workload->in_flight--;
    if (result->status && result->status != MYCO_ENOTFOUND) return;
    check_order(key, result->value, is_applied);
    for (struct write *write = key->writes; write < key->writes + key->write_count; write++) {
        bool was_known = write->known_at && write->known_at < read->started_at;
        if (is_applied[write->number] ? write->outcome == NOT_APPLIED
                                      : write->outcome == APPLIED && was_known)
            sim_fail(workload->world, "%s: write %u is %s, although it was known to be %s",
                key->name, write->number, is_applied[write->number] ? "present" : "missing",
                is_applied[write->number] ? "without effect" : "applied");
        if (write->outcome != UNKNOWN || !was_known || !write->deadline.at_ns) continue;
        write->outcome = is_applied[write->number] ? APPLIED : NOT_APPLIED;
        write->known_at = ++workload->clock;
        workload->settled_count++;
        sim_reach(workload->world, SIM_MARK_READ_AFTER_UNKNOWN);
    }
}

static void run_writer(void *data);

static void schedule_writer(struct writer *writer, uint64_t delay_ns_max)
{
    struct sim_ordered_writes *workload = writer->workload;
    myco_sim_schedule(
        workload->world->sim, 1 + random_below(workload, delay_ns_max), run_writer, writer);
}

/* After an EUNKNOWN, the thread goes on at once, while the write may still be under way. */
static void on_blocking_result(size_t index, const struct myco_result *result, void *data)
{
    struct writer *writer = data;
    (void)index;
    if (writer->awaited_write)
        on_written(result, writer->awaited_write);
    else
        check_read(&writer->awaited_read, result);
    schedule_writer(writer, result->status == MYCO_EUNKNOWN ? 1 : THINK_TIME_NS_MAX);
}

/* ── Calls ── */

static unsigned random_timeout_ms(struct sim_ordered_writes *workload)
{
    static const unsigned timeouts_ms[] = {5, 100, 600, 3000};
    return timeouts_ms[random_below(workload, sizeof timeouts_ms / sizeof *timeouts_ms)];
}

static struct myco_change begin_write(const struct writer *writer, unsigned timeout_ms)
{
    struct key *key = writer->key;
    struct write *write = &key->writes[key->write_count];
    *write = (struct write){
        key, (uint8_t)key->write_count++, .deadline = sim_deadline_of(writer->node, timeout_ms)};
    writer->workload->in_flight++;
    return (struct myco_change){.kind = MYCO_CHANGE_APPEND,
        .key = myco_str(key->name),
        .value = myco_bytes(&write->number, 1),
        .if_absent = random_below(writer->workload, 5) == 0};
}

static void on_touched(const struct myco_result *result, void *data)
{
    struct write *touch = data;
    sim_check_outcome_is_known(touch->deadline, result);
    touch->key->workload->in_flight--;
}

/* The result of this write is the whole value, which the shard must keep until the caller has it. */
static void touch_key(const struct writer *writer)
{
    struct sim_ordered_writes *workload = writer->workload;
    unsigned timeout_ms = random_timeout_ms(workload);
    struct write *touch = sim_alloc(workload->world, sizeof *touch);
    struct myco_change change = {.kind = MYCO_CHANGE_TOUCH, .key = myco_str(writer->key->name)};
    *touch = (struct write){writer->key, .deadline = sim_deadline_of(writer->node, timeout_ms)};
    workload->in_flight++;
    myco_core_change(writer->node->core, workload->handle.septum.id, &change, timeout_ms, NULL,
        on_touched, touch);
}

static void write_asynchronously(const struct writer *writer)
{
    struct sim_ordered_writes *workload = writer->workload;
    struct myco_core *core = writer->node->core;
    struct write *first = &writer->key->writes[writer->key->write_count];
    uint64_t septum = workload->handle.septum.id, variant = random_below(workload, 4);
    unsigned timeout_ms = random_timeout_ms(workload);
    struct myco_change changes[2] = {begin_write(writer, timeout_ms)};
    struct myco_buf list = {0};
    if (variant >= 2) {
        myco_core_change(core, septum, changes, timeout_ms, NULL, on_written, first);
        return;
    }
    bool is_batch = variant == 0;
    if (is_batch) changes[1] = begin_write(writer, timeout_ms);
    core_change_list_encode(
        (const struct myco_change *[]){changes, changes + 1}, 1 + is_batch, &list);
    (is_batch ? myco_core_write_batch : myco_core_commit)(
        core, septum, myco_buf_as_slice(&list), timeout_ms, NULL, on_all_written, first);
    myco_buf_free(&list);
}

static void call_and_wait(struct writer *writer, bool is_read)
{
    struct sim_ordered_writes *workload = writer->workload;
    struct key *key = writer->key;
    struct sim_call call = {.handle = &workload->handle,
        .changes = {{.kind = MYCO_CHANGE_GET, .key = myco_str(key->name)}},
        .count = 1,
        .timeout_ms = is_read ? READ_TIMEOUT_MS : random_timeout_ms(workload),
        .on_result = on_blocking_result,
        .data = writer};
    writer->awaited_write = is_read ? NULL : &key->writes[key->write_count];
    writer->awaited_read = (struct read){key, ++workload->clock};
    if (is_read)
        workload->in_flight++;
    else
        call.changes[0] = begin_write(writer, call.timeout_ms);
    sim_thread_call(
        workload->world, writer->node->host * SIM_THREADS_PER_NODE + SIM_SHORTCUT_THREADS, &call);
}

static void take_new_key(struct writer *writer)
{
    struct sim_ordered_writes *workload = writer->workload;
    struct key *key = writer->key = sim_alloc(workload->world, sizeof *key);
    key->workload = workload;
    key->node_start_count = writer->node->start_count;
    snprintf(key->name, sizeof key->name, "ordered%u", ++workload->key_count);
}

static void run_writer(void *data)
{
    struct writer *writer = data;
    struct sim_ordered_writes *workload = writer->workload;
    const struct sim_node *node = writer->node;
    if (workload->is_stopped || workload->world->violation[0]) return;
    if (sim_node_is_usable(node))
        sim_create_septum(&workload->handle.septum, node->core, SIM_DIRECT_SEPTUM, SIM_DIRECT_SPEC);
    if (!sim_node_is_usable(node) || node->is_leaving || !workload->handle.septum.id) {
        schedule_writer(writer, THINK_TIME_NS_MAX);
        return;
    }
    if (!writer->key || writer->key->node_start_count != node->start_count ||
        writer->key->write_count + 2 * BURST_MAX >= WRITES_PER_KEY)
        take_new_key(writer);
    bool has_burst = random_below(workload, 3) == 0;
    for (uint64_t i = has_burst ? 1 + random_below(workload, BURST_MAX) : 0; i > 0; i--)
        write_asynchronously(writer);
    if (has_burst && random_below(workload, 2)) touch_key(writer);
    if (has_burst && random_below(workload, 2))
        schedule_writer(writer, THINK_TIME_NS_MAX / 10);
    else
        call_and_wait(writer, random_below(workload, 2));
}

/* ── The actor ── */

static void open_workload(struct sim_world *world)
{
    world->ordered_writes = sim_alloc(world, sizeof *world->ordered_writes);
    world->ordered_writes->world = world;
    myco_sim_random_init(&world->ordered_writes->random, world->options.seed, RANDOM_STREAM);
}

/* Only the first call starts the threads, because the simulation's later phases lose data. */
static void start_workload(struct sim_world *world)
{
    struct sim_ordered_writes *workload = world->ordered_writes;
    if (workload->has_started) return;
    workload->has_started = true;
    for (unsigned host = 0; host < world->options.nodes; host++) {
        workload->writers[host] = (struct writer){workload, &world->nodes[host]};
        schedule_writer(&workload->writers[host], THINK_TIME_NS_MAX);
    }
}

static void stop_workload(struct sim_world *world)
{
    world->ordered_writes->is_stopped = true;
}

static bool is_workload_idle(const struct sim_world *world)
{
    return world->ordered_writes->in_flight == 0;
}

static void report_workload(struct sim_world *world, FILE *file)
{
    fprintf(file, "  ordered writes: %u applied, %u settled by a read\n",
        world->ordered_writes->applied_count, world->ordered_writes->settled_count);
}

const struct sim_actor_hooks sim_ordered_writes_actor = {
    .open = open_workload,
    .start = start_workload,
    .stop = stop_workload,
    .is_idle = is_workload_idle,
    .report = report_workload,
};
