/* Simulated clients of a durable septum: two per node, each with one operation in flight.
 * linearizability.c checks their history at the end. Two rules are checked immediately: each
 * version has one value, and no operation returns an older version than was already known. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "core/serve/direct_reads.h"
#include "sim/client_nodes.h"
#include "sim/ordered_writes.h"

#define KEYS              24
#define CLIENTS_PER_NODE  2
#define THINK_TIME_NS_MAX (120 * MYCO_SIM_MS)
#define TIMEOUT_MS        2000

struct client {
    struct sim_clients *clients;
    unsigned host;
    struct sim_deadline deadline;
    struct sim_operation *operation; /* The operation in flight, or NULL. */
    unsigned node_start_count;       /* Detects a restart of the node since the call began. */
    uint64_t call_number; /* Identifies the current call, so that older responses are ignored. */
};

struct client_call {
    struct client *client;
    uint64_t call_number;
};

struct sim_clients {
    struct sim_world *world;
    struct client *all_clients;
    unsigned client_count;
    struct myco_buf history;
    struct sim_septum septum;
    uint64_t next_value;
    bool is_stopped;
    uint64_t success_counts[5], direct_read_count, unknown_count, rejected_count, unavailable_count;
    struct myco_map value_by_key_version; /* Maps the hash of (key, version) to the value. */
    uint64_t next_final_read_ms;          /* A refused read is repeated after a pause. */
    bool was_key_read[KEYS];
    uint64_t last_read_value[KEYS];
    struct final_scan *scan; /* The final scan while it is in progress, or NULL. */
    bool is_scan_done, has_started;
    uint64_t known_version[KEYS], known_value[KEYS];
};

static void schedule_next_step(struct client *client);

static void new_clients_workload(struct sim_world *world)
{
    struct sim_clients *clients = myco_alloc(sizeof *clients);
    clients->world = world;
    clients->client_count =
        sim_host_count(world) * (world->options.is_swarm ? 1 : CLIENTS_PER_NODE);
    clients->all_clients = myco_alloc(clients->client_count * sizeof *clients->all_clients);
    for (unsigned i = 0; i < clients->client_count; i++)
        clients->all_clients[i] =
            (struct client){.clients = clients, .host = i % sim_host_count(world)};
    world->clients = clients;
}

static void free_key_value_clients(struct sim_world *world)
{
    struct sim_clients *clients = world->clients;
    myco_buf_free(&clients->history);
    myco_free(clients->all_clients);
    myco_map_free(&clients->value_by_key_version);
    myco_free(clients);
}

static struct client_call *begin_call(
    struct client *client, enum sim_operation_kind kind, unsigned key)
{
    struct sim_clients *clients = client->clients;
    bool is_write = kind == SIM_PUT || kind == SIM_ADD || kind == SIM_CAS;
    struct sim_operation operation = {.kind = kind,
        .key = key,
        .value = is_write ? ++clients->next_value : 0,
        .expected_value = kind == SIM_CAS ? clients->known_value[key] : 0,
        .newest_version_at_start = clients->known_version[key],
        .host = client->host};
    struct client_call call = {client, ++client->call_number};

    client->operation = sim_history_add(clients->world, &clients->history, operation);
    client->node_start_count = clients->world->nodes[client->host].start_count;
    client->deadline = sim_deadline_of(&clients->world->nodes[client->host], TIMEOUT_MS);
    return myco_memdup(&call, sizeof call);
}

static void check_version(
    struct sim_clients *clients, const struct sim_operation *operation, uint64_t version)
{
    unsigned key = operation->key;
    uint64_t hash = myco_hash_mix(myco_hash_mix(key, version), 7);
    uint64_t known_value = myco_map_get_u64(&clients->value_by_key_version, hash);
    if (!known_value)
        myco_map_put_u64(&clients->value_by_key_version, hash, operation->value);
    else if (known_value != operation->value)
        sim_fail(clients->world, "k%u: version %llx has two values, %llu and %llu", key,
            (unsigned long long)version, (unsigned long long)known_value,
            (unsigned long long)operation->value);
    bool is_write = operation->kind != SIM_GET;
    if (version < operation->newest_version_at_start + is_write)
        sim_fail(clients->world, "k%u: answered version %llx after %llx was known", key,
            (unsigned long long)version, (unsigned long long)operation->newest_version_at_start);
    if (version <= clients->known_version[key]) return;
    clients->known_version[key] = version;
    clients->known_value[key] = operation->value;
}

static void count_result(struct sim_clients *clients, const struct sim_operation *operation)
{
    int status = operation->status;
    if (status == 0)
        clients->success_counts[operation->kind]++;
    else if (status == MYCO_EUNKNOWN)
        clients->unknown_count++;
    else if (status == MYCO_ENOTFOUND || status == MYCO_ECONFLICT)
        clients->rejected_count++;
    else
        clients->unavailable_count++;
}

static void on_response(const struct myco_result *result, void *data)
{
    struct client_call *call = data;
    struct client *client = call->client;
    struct sim_clients *clients = client->clients;
    const struct sim_node *node = &clients->world->nodes[client->host];
    bool is_stale = call->call_number != client->call_number ||
                    client->node_start_count != node->start_count || !client->operation;
    myco_free(call);
    if (is_stale || !node->core) return; /* A dead process delivers no responses. */
    struct sim_operation *operation = client->operation;
    client->operation = NULL;
    operation->status = result->status;
    if (result->status != MYCO_EUNKNOWN) operation->end_ns = myco_sim_now_ns(clients->world->sim);
    if (result->status == MYCO_EUNKNOWN) sim_reach(clients->world, SIM_MARK_WRITE_UNKNOWN);
    sim_check_outcome_is_known(client->deadline, result);
    if (result->status == MYCO_EFULL)
        clients->next_final_read_ms = myco_sim_now_ms(clients->world->sim) + 10;
    count_result(clients, operation);
    if (operation->kind == SIM_GET && result->status == 0 && result->value.size == 8)
        memcpy(&operation->value, result->value.data, 8);
    if (result->status == 0 && operation->kind != SIM_DEL)
        check_version(clients, operation, result->version);
    if (operation->kind == SIM_GET && (result->status == 0 || result->status == MYCO_ENOTFOUND))
        clients->was_key_read[operation->key] = true,
        clients->last_read_value[operation->key] = operation->value;
    myco_sim_note(clients->world->sim, client->host, "client %s k%u %llu: %s",
        (const char *[]){"get", "put", "del", "add", "cas"}[operation->kind], operation->key,
        (unsigned long long)operation->value, myco_errname(result->status));
    schedule_next_step(client);
}

static void send_request(struct client *client, enum sim_operation_kind kind, unsigned key)
{
    struct sim_clients *clients = client->clients;
    struct sim_node *node = &clients->world->nodes[client->host];
    struct client_call *call = begin_call(client, kind, key);
    char key_text[16];
    struct myco_put_options options = {.if_absent = kind == SIM_ADD,
        .if_version = kind == SIM_CAS ? clients->known_version[key] : 0,
        .timeout_ms = TIMEOUT_MS};
    snprintf(key_text, sizeof key_text, "k%u", key);
    if (kind == SIM_GET)
        myco_core_get(
            node->core, clients->septum.id, myco_str(key_text), TIMEOUT_MS, on_response, call);
    else if (kind == SIM_DEL)
        myco_core_del(
            node->core, clients->septum.id, myco_str(key_text), &options, on_response, call);
    else
        myco_core_put(node->core, clients->septum.id, myco_str(key_text),
            myco_bytes(&client->operation->value, 8), &options, on_response, call);
}

/* Reads a key as an application thread does, bypassing the event loop, which may be paused. */
static bool read_directly(struct client *client, unsigned key)
{
    struct sim_clients *clients = client->clients;
    struct sim_node *node = &clients->world->nodes[client->host];
    struct core_gates *gates = core_gates_of(node->core, clients->septum.id);
    struct myco_value value = {0};
    char key_text[16];
    snprintf(key_text, sizeof key_text, "k%u", key);
    int status = gates ? core_reads_get(gates, myco_str(key_text), &value) : MYCO_EUNAVAILABLE;
    if (status && status != MYCO_ENOTFOUND) return false;
    struct myco_result result = {.status = status,
        .message = "",
        .value = myco_bytes(value.data, value.size),
        .version = value.version};
    clients->direct_read_count++;
    on_response(&result, begin_call(client, SIM_GET, key));
    myco_value_release(&value);
    return true;
}

static void run_client_step(void *data)
{
    struct client *client = data;
    struct sim_clients *clients = client->clients;
    struct sim_node *node = &clients->world->nodes[client->host];
    struct myco_sim_random *random = myco_sim_random(clients->world->sim);
    if (clients->is_stopped || clients->world->violation[0]) return;
    if (client->operation && (!node->core || node->start_count != client->node_start_count))
        client->operation = NULL; /* The operation was lost with the node. */
    if (client->operation || !node->core || !myco_core_is_ready(node->core) ||
        !clients->septum.id) {
        schedule_next_step(client);
        return;
    }
    static const enum sim_operation_kind operation_mix[] = {
        SIM_GET, SIM_GET, SIM_GET, SIM_PUT, SIM_PUT, SIM_CAS, SIM_ADD, SIM_DEL};
    unsigned key = (unsigned)myco_sim_random_below(random, KEYS);
    enum sim_operation_kind kind = operation_mix[myco_sim_random_below(random, 8)];
    if (kind == SIM_GET && read_directly(client, key)) return;
    if (myco_sim_is_paused(clients->world->sim, client->host)) {
        schedule_next_step(client);
        return;
    }
    send_request(client, kind == SIM_CAS && !clients->known_version[key] ? SIM_PUT : kind, key);
}

static void schedule_next_step(struct client *client)
{
    struct sim_world *world = client->clients->world;

    myco_sim_schedule(
        world->sim, sim_random_below(world, THINK_TIME_NS_MAX), run_client_step, client);
}

static void resume_after_crashes(void *data)
{
    struct sim_clients *clients = data;
    for (unsigned i = 0; i < clients->client_count; i++) {
        struct client *client = &clients->all_clients[i];
        struct sim_node *node = &clients->world->nodes[client->host];
        if (!client->operation || (node->core && node->start_count == client->node_start_count))
            continue;
        client->operation = NULL;
        schedule_next_step(client);
    }
    myco_sim_schedule(clients->world->sim, 50 * MYCO_SIM_MS, resume_after_crashes, clients);
}

static void create_septum(void *data)
{
    struct sim_clients *clients = data;
    struct sim_node *node = &clients->world->nodes[0];
    if (clients->septum.id || clients->world->violation[0]) return;
    if (node->core)
        sim_create_septum(
            &clients->septum, node->core, "registers", clients->world->options.durable_spec);
    myco_sim_schedule(clients->world->sim, 100 * MYCO_SIM_MS, create_septum, clients);
}

void sim_clients_start(struct sim_world *world)
{
    struct sim_clients *clients = world->clients;
    clients->is_stopped = false;
    if (!clients->has_started) {
        clients->has_started = true;
        myco_sim_schedule(world->sim, 0, create_septum, clients);
        myco_sim_schedule(world->sim, 0, resume_after_crashes, clients);
    }
    for (unsigned i = 0; i < clients->client_count; i++)
        schedule_next_step(&clients->all_clients[i]);
}

void sim_clients_stop(struct sim_world *world)
{
    world->clients->is_stopped = true;
    world->clients->is_scan_done = false;
    memset(world->clients->was_key_read, 0, sizeof world->clients->was_key_read);
}

static bool is_clients_workload_idle(const struct sim_world *world)
{
    for (unsigned i = 0; i < world->clients->client_count; i++)
        if (world->clients->all_clients[i].operation) return false;
    return true;
}

/* Returns whether every key has been read. While the clients run, they read the keys themselves.
 * Once they have stopped, each call of this function starts a read of one unread key. */
bool sim_clients_poll_reads(struct sim_world *world)
{
    struct sim_clients *clients = world->clients;
    struct client *reader = &clients->all_clients[0];
    if (!clients->septum.id) return false;
    for (unsigned key = 0; key < KEYS; key++) {
        if (clients->was_key_read[key]) continue;
        if (clients->is_stopped && !reader->operation && world->nodes[reader->host].core &&
            myco_sim_now_ms(world->sim) >= clients->next_final_read_ms)
            send_request(reader, SIM_GET, key);
        return false;
    }
    return true;
}

/* The final scan, whose pages must agree with the last read of each key. */

struct final_scan {
    struct sim_clients *clients;
    struct myco_buf cursor;
    bool was_seen[KEYS];
};

static void request_page(struct final_scan *scan);

static void end_scan(struct final_scan *scan, bool is_complete)
{
    struct sim_clients *clients = scan->clients;
    for (unsigned key = 0; is_complete && key < KEYS; key++)
        if (scan->was_seen[key] != (clients->last_read_value[key] != 0))
            sim_fail(clients->world, "k%u is %s, and a scan says the opposite", key,
                scan->was_seen[key] ? "absent" : "there");
    clients->is_scan_done = is_complete;
    clients->scan = NULL;
    myco_buf_free(&scan->cursor);
    myco_free(scan);
}

static void on_scan_page(const struct myco_page *page, void *data)
{
    struct final_scan *scan = data;
    struct sim_clients *clients = scan->clients;
    for (size_t i = 0; page->status == 0 && i < page->count; i++) {
        char key_text[16] = "";
        unsigned key = KEYS;
        uint64_t value = 0;
        if (page->items[i].key.size < sizeof key_text)
            memcpy(key_text, page->items[i].key.data, page->items[i].key.size);
        if (sscanf(key_text, "k%u", &key) != 1 || key >= KEYS || scan->was_seen[key]) {
            sim_fail(clients->world, "a scan returned '%s', which is not there or twice", key_text);
            break;
        }
        scan->was_seen[key] = true;
        if (page->items[i].value.size == 8) memcpy(&value, page->items[i].value.data, 8);
        if (value != clients->last_read_value[key])
            sim_fail(clients->world, "a scan says that k%u is %llu, a read %llu", key,
                (unsigned long long)value, (unsigned long long)clients->last_read_value[key]);
    }
    myco_buf_clear(&scan->cursor);
    myco_buf_bytes(&scan->cursor, page->cursor.data, page->cursor.size);
    if (page->status || !scan->cursor.size)
        end_scan(scan, page->status == 0);
    else
        request_page(scan);
}

static void request_page(struct final_scan *scan)
{
    struct sim_clients *clients = scan->clients;
    struct myco_scan_options options = {.prefix = myco_str("k"),
        .cursor = myco_buf_as_slice(&scan->cursor),
        .limit = 5,
        .timeout_ms = TIMEOUT_MS};
    myco_core_scan(clients->world->nodes[0].core, clients->septum.id, &options, on_scan_page, scan);
}

bool sim_clients_poll_scan_matches_reads(struct sim_world *world)
{
    struct sim_clients *clients = world->clients;
    if (clients->is_scan_done) return true;
    if (clients->scan || !world->nodes[0].core) return false;
    clients->scan = myco_alloc(sizeof *clients->scan);
    clients->scan->clients = clients;
    request_page(clients->scan);
    return false;
}

static void report_clients_workload(struct sim_world *world, FILE *file)
{
    struct sim_clients *clients = world->clients;
    fprintf(file,
        "  %zu operations: %llu get, %llu put, %llu del, %llu put-if-absent, %llu cas, %llu "
        "refused, %llu unavailable, %llu unknown; %llu read past the loop\n",
        clients->history.size / sizeof(struct sim_operation *),
        (unsigned long long)clients->success_counts[SIM_GET],
        (unsigned long long)clients->success_counts[SIM_PUT],
        (unsigned long long)clients->success_counts[SIM_DEL],
        (unsigned long long)clients->success_counts[SIM_ADD],
        (unsigned long long)clients->success_counts[SIM_CAS],
        (unsigned long long)clients->rejected_count, (unsigned long long)clients->unavailable_count,
        (unsigned long long)clients->unknown_count, (unsigned long long)clients->direct_read_count);
}

static void clients_verify(struct sim_world *world)
{
    for (unsigned key = 0; key < KEYS; key++) {
        size_t count;
        const char *problem =
            sim_check_history(&world->clients->history, key, SIM_SEARCH_STEPS_MAX, &count);
        if (problem) sim_fail(world, "the history of k%u (%zu operations) %s", key, count, problem);
    }
}

const struct sim_actor_hooks sim_clients_actor = {
    .open = new_clients_workload,
    .close = free_key_value_clients,
    .start = sim_clients_start,
    .stop = sim_clients_stop,
    .is_idle = is_clients_workload_idle,
    .verify = clients_verify,
    .report = report_clients_workload,
};
