/* Simulated clients of the updates that a primary computes, one on each node. The objects are
 * counters (incr), lists (append), registers (swap) and key pairs. Only transactions write a pair,
 * so its two keys act as one register. Each object's history must be linearizable
 * (linearizability.c). */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "core/serve/batch_codec.h"
#include "sim/ordered_writes.h"

#define OBJECTS_PER_KIND  3
#define OBJECT_COUNT      (4u * OBJECTS_PER_KIND)
#define THINK_TIME_NS_MAX (200 * MYCO_SIM_MS)
#define TIMEOUT_MS        2000

enum object_kind { COUNTER, LIST, REGISTER, KEY_PAIR };

struct client {
    struct sim_key_updates *updates;
    unsigned host, node_starts;
    uint64_t call_number; /* The current call. Responses to earlier calls are ignored. */
    struct sim_operation *operation;
    struct sim_deadline deadline;
};

struct client_call {
    struct client *client;
    uint64_t call_number;
};

struct sim_key_updates {
    struct sim_world *world;
    struct client clients[SIM_NODES_MAX];
    struct myco_buf history;
    struct sim_septum septum;
    uint64_t next_value, success_count, rejected_count, unknown_count;
    uint64_t known_version[OBJECT_COUNT], known_value[OBJECT_COUNT];
    bool has_started, is_stopped;
};

static enum object_kind object_kind_of(unsigned object)
{
    return (enum object_kind)(object / OBJECTS_PER_KIND);
}

static void key_updates_new(struct sim_world *world)
{
    struct sim_key_updates *updates = myco_alloc(sizeof *updates);
    updates->world = world;
    for (unsigned i = 0; i < world->options.nodes; i++)
        updates->clients[i] = (struct client){.updates = updates, .host = i};
    world->updates = updates;
}

static void key_updates_free(struct sim_world *world)
{
    myco_buf_free(&world->updates->history);
    myco_free(world->updates);
}

/* Returns the checker's state for a value: a counter's sum, a list's hash or a register's value. */
static uint64_t value_to_state(enum object_kind kind, struct myco_slice value)
{
    char text[32] = "";
    uint64_t model_state = 0, element;
    if (kind == COUNTER) {
        if (value.size < sizeof text) memcpy(text, value.data, value.size);
        return strtoull(text, NULL, 10);
    }
    for (size_t offset = 0; offset + sizeof element <= value.size; offset += sizeof element) {
        memcpy(&element, (const char *)value.data + offset, sizeof element);
        model_state = kind == LIST ? myco_hash_mix(model_state, element) : element;
    }
    return model_state;
}

static void finish_operation(struct client *client, const struct myco_result *result)
{
    struct sim_key_updates *updates = client->updates;
    struct sim_operation *operation = client->operation;
    enum object_kind kind = object_kind_of(operation->key);
    client->operation = NULL;
    operation->status = result->status;
    sim_check_outcome_is_known(client->deadline, result);
    if (result->status == MYCO_EUNKNOWN) {
        updates->unknown_count++;
        return;
    }
    operation->end_ns = myco_sim_now_ns(updates->world->sim);
    ++*(result->status ? &updates->rejected_count : &updates->success_count);
    if (result->status) return;
    if (kind == KEY_PAIR) sim_mark_exercised(updates->world, SIM_TRANSACTIONS);
    if (operation->kind != SIM_GET && sim_has_feature(updates->world, SIM_OBJECT_LEVEL))
        sim_mark_exercised(updates->world, SIM_OBJECT_LEVEL);
    if (operation->kind == SIM_GET) operation->value = value_to_state(kind, result->value);
    if (operation->kind == SIM_SWAP)
        operation->expected_value = value_to_state(kind, result->value);
    if (operation->kind == SIM_INCR) operation->expected_value = result->count;
    if (kind != KEY_PAIR || result->version <= updates->known_version[operation->key]) return;
    updates->known_version[operation->key] = result->version;
    updates->known_value[operation->key] = operation->value;
}

static void schedule_next_step(struct client *client);

static void on_response(const struct myco_result *result, void *data)
{
    struct client_call *call = data;
    struct client *client = call->client;
    const struct sim_node *node = &client->updates->world->nodes[client->host];
    bool is_stale =
        call->call_number != client->call_number || client->node_starts != node->start_count;
    myco_free(call);
    if (is_stale || !client->operation || !node->core) return;
    finish_operation(client, result);
    schedule_next_step(client);
}

/* Reports a transaction's result: the rejected change's if there is one, or else the first's. */
static void on_committed(const struct myco_result *results, size_t count, void *data)
{
    struct client_call *call = data;
    struct sim_world *world = call->client->updates->world;
    const struct myco_result *result = &results[0];
    for (size_t i = 1; i < count; i++)
        if (result->status == MYCO_ECANCELED) result = &results[i];
    bool is_read = result->status == 0 && count == 2 && results[0].value.size;
    if (is_read && (results[0].version != results[1].version ||
                       memcmp(results[0].value.data, results[1].value.data, 8) != 0))
        sim_fail(world, "half of a transaction was read: versions %" PRIu64 " and %" PRIu64,
            results[0].version, results[1].version);
    on_response(result, data);
}

static void send_transaction(struct myco_core *core, uint64_t septum,
    const struct sim_operation *operation, uint64_t version, struct client_call *call)
{
    char first_key[24], second_key[24];
    struct myco_buf bytes = {0};
    snprintf(first_key, sizeof first_key, "{t%u}a", operation->key);
    snprintf(second_key, sizeof second_key, "{t%u}b", operation->key);
    struct myco_change changes[2] = {{.kind = MYCO_CHANGE_GET, .key = myco_str(first_key)},
        {.kind = MYCO_CHANGE_GET, .key = myco_str(second_key)}};
    for (int i = 0; i < 2 && operation->kind != SIM_GET; i++) {
        changes[i].kind = MYCO_CHANGE_PUT;
        changes[i].value = myco_bytes(&operation->value, 8);
    }
    if (operation->kind == SIM_CAS) changes[1].if_version = version;
    const struct myco_change *list[] = {&changes[0], &changes[1]};
    core_change_list_encode(list, 2, &bytes);
    myco_core_commit(core, septum, myco_buf_as_slice(&bytes), TIMEOUT_MS, NULL, on_committed, call);
    myco_buf_free(&bytes);
}

static void send_update(struct myco_core *core, uint64_t septum,
    const struct sim_operation *operation, struct client_call *call)
{
    static const enum myco_change_kind kinds[] = {
        [SIM_GET] = MYCO_CHANGE_GET,
        [SIM_DEL] = MYCO_CHANGE_DEL,
        [SIM_SWAP] = MYCO_CHANGE_SWAP,
        [SIM_INCR] = MYCO_CHANGE_INCR,
        [SIM_APPEND] = MYCO_CHANGE_APPEND,
    };
    char key[16];
    snprintf(key, sizeof key, "x%u", operation->key);
    struct myco_change change = {.kind = kinds[operation->kind], .key = myco_str(key)};
    if (operation->kind == SIM_INCR) change.delta = (int64_t)operation->value;
    if (operation->kind == SIM_SWAP || operation->kind == SIM_APPEND)
        change.value = myco_bytes(&operation->value, 8);
    myco_core_change(core, septum, &change, TIMEOUT_MS, NULL, on_response, call);
}

static void send_random_request(struct client *client, unsigned object)
{
    static const enum sim_operation_kind write_kinds[] = {
        [COUNTER] = SIM_INCR, [LIST] = SIM_APPEND, [REGISTER] = SIM_SWAP, [KEY_PAIR] = SIM_PUT};
    struct sim_key_updates *updates = client->updates;
    struct sim_node *node = &updates->world->nodes[client->host];
    enum object_kind kind = object_kind_of(object);
    uint64_t op_choice = sim_random_below(updates->world, 10);
    enum sim_operation_kind op_kind = op_choice < 4 ? SIM_GET : write_kinds[kind];
    if (op_choice == 4 && kind != KEY_PAIR) op_kind = SIM_DEL;
    if (op_choice > 6 && kind == KEY_PAIR && updates->known_version[object]) op_kind = SIM_CAS;
    struct client_call *call = myco_alloc(sizeof *call);
    *call = (struct client_call){client, ++client->call_number};
    client->node_starts = node->start_count;
    client->deadline = sim_deadline_of(node, TIMEOUT_MS);
    struct sim_operation operation = {.kind = op_kind,
        .key = object,
        .value = ++updates->next_value,
        .expected_value = op_kind == SIM_CAS ? updates->known_value[object] : 0,
        .host = client->host};
    client->operation = sim_history_add(updates->world, &updates->history, operation);
    if (kind == KEY_PAIR)
        send_transaction(node->core, updates->septum.id, client->operation,
            updates->known_version[object], call);
    else
        send_update(node->core, updates->septum.id, client->operation, call);
}

static void run_client_step(void *data)
{
    struct client *client = data;
    struct sim_key_updates *updates = client->updates;
    struct sim_world *world = updates->world;
    struct sim_node *node = &world->nodes[client->host];
    if (world->violation[0]) return;
    if (client->operation && (!node->core || node->start_count != client->node_starts))
        client->operation = NULL; /* The operation was lost with the node. */
    bool is_ready = sim_node_is_usable(node) && !updates->is_stopped;
    if (is_ready && !updates->septum.id) {
        /* Even seeds use compression, because lists and counters are very repetitive. */
        char spec[128];
        snprintf(spec, sizeof spec, "%s%s%s", world->options.durable_spec,
            world->options.seed % 2 ? "" : " compression=zstd compression_min=1",
            sim_has_feature(world, SIM_OBJECT_LEVEL) ? " level=object" : "");
        sim_create_septum(&updates->septum, node->core, "changes", spec);
    }
    if (is_ready && updates->septum.id && !client->operation)
        send_random_request(client, (unsigned)sim_random_below(world, OBJECT_COUNT));
    else
        schedule_next_step(client);
}

static void schedule_next_step(struct client *client)
{
    struct sim_world *world = client->updates->world;
    myco_sim_schedule(
        world->sim, sim_random_below(world, THINK_TIME_NS_MAX), run_client_step, client);
}

/* Periodically resumes the clients whose node died while they had an operation in flight. */
static void resume_after_crashes(void *data)
{
    struct sim_key_updates *updates = data;
    struct sim_world *world = updates->world;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct client *client = &updates->clients[i];
        const struct sim_node *node = &world->nodes[i];
        if (!client->operation || (node->core && node->start_count == client->node_starts))
            continue;
        client->operation = NULL;
        schedule_next_step(client);
    }
    myco_sim_schedule(world->sim, 50 * MYCO_SIM_MS, resume_after_crashes, updates);
}

static void start_updates_workload(struct sim_world *world)
{
    world->updates->is_stopped = false;
    if (world->updates->has_started) return;
    world->updates->has_started = true;
    myco_sim_schedule(world->sim, 0, resume_after_crashes, world->updates);
    for (unsigned i = 0; i < world->options.nodes; i++)
        schedule_next_step(&world->updates->clients[i]);
}

static void stop_updates_workload(struct sim_world *world)
{
    world->updates->is_stopped = true;
}

static bool is_updates_workload_idle(const struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (world->updates->clients[i].operation) return false;
    return true;
}

static void verify_updates_workload(struct sim_world *world)
{
    for (unsigned object = 0; object < OBJECT_COUNT; object++) {
        size_t count;
        const char *problem =
            sim_check_history(&world->updates->history, object, SIM_SEARCH_STEPS_MAX, &count);
        if (problem)
            sim_fail(world, "the history of %s %u (%zu operations) %s",
                (const char *[]){"counter", "list", "register", "twins"}[object_kind_of(object)],
                object, count, problem);
    }
}

static void report_updates_workload(struct sim_world *world, FILE *file)
{
    const struct sim_key_updates *updates = world->updates;
    fprintf(file,
        "  %zu changes and transactions: %" PRIu64 " done, %" PRIu64 " refused, %" PRIu64
        " unknown\n",
        updates->history.size / sizeof(struct sim_operation *), updates->success_count,
        updates->rejected_count, updates->unknown_count);
}

const struct sim_actor_hooks sim_key_updates_actor = {
    .open = key_updates_new,
    .close = key_updates_free,
    .start = start_updates_workload,
    .stop = stop_updates_workload,
    .is_idle = is_updates_workload_idle,
    .verify = verify_updates_workload,
    .report = report_updates_workload,
};
