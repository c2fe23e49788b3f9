/* Simulated clients, one per node, that write their own keys and read them from a local replica or
 * a near cache. Every read must see the last acknowledged write, even if the primary has moved or
 * died, or the node itself has restarted. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "core/serve/direct_read_gate.h"
#include "sim/world.h"

#define THINK_TIME_MS 40
#define TIMEOUT_MS    2000

struct client {
    struct sim_near_cache *near_cache;
    unsigned host;
    uint64_t key_number; /* A new key is used after a failed write, which may still take effect. */
    uint64_t last_written, last_acked; /* Write numbers. An even number is a deletion. */
    bool awaits_response;
};

struct sim_near_cache {
    struct sim_world *world;
    struct client clients[SIM_NODES_MAX];
    struct sim_septum septum;
    uint64_t writes, reads, direct_reads;
    struct sim_workload_loop loop;
};

static void open_near_cache_workload(struct sim_world *world)
{
    struct sim_near_cache *near_cache = world->near_cache = sim_alloc(world, sizeof *near_cache);
    near_cache->world = world;
    for (unsigned i = 0; i < world->options.nodes; i++)
        near_cache->clients[i] = (struct client){.near_cache = near_cache, .host = i};
}

static const char *format_key(const struct client *client, char key_text[32])
{
    snprintf(key_text, 32, "%u.%llu", client->host, (unsigned long long)client->key_number);
    return key_text;
}

static void check_read(struct client *client, const struct myco_result *result)
{
    char key[32];
    uint64_t read_value = 0;
    if (result->status && result->status != MYCO_ENOTFOUND) return;
    if (result->value.size == sizeof read_value)
        memcpy(&read_value, result->value.data, sizeof read_value);
    bool expects_absent = client->last_acked % 2 == 0;
    client->near_cache->reads++;
    sim_mark_exercised(client->near_cache->world, SIM_NEAR_CACHE);
    if (expects_absent ? read_value != 0 : read_value != client->last_acked)
        sim_fail(client->near_cache->world, "n%u wrote %llu to %s, and reads %llu there",
            client->host + 1, (unsigned long long)(expects_absent ? 0 : client->last_acked),
            format_key(client, key), (unsigned long long)read_value);
}

static void on_read(const struct myco_result *result, void *data)
{
    struct client *client = data;
    client->awaits_response = false;
    if (client->near_cache->world->nodes[client->host].core) check_read(client, result);
}

/* Reads a key as an application thread does. Returns false if the read needs the event loop. */
static bool read_directly(struct client *client, struct myco_core *core, struct myco_slice key)
{
    struct core_gates *gates = core_gates_of(core, client->near_cache->septum.id);
    struct myco_value value = {0};
    int status = gates ? core_reads_get(gates, key, &value) : MYCO_EUNAVAILABLE;
    if (status && status != MYCO_ENOTFOUND) return false;
    struct myco_result result = {.status = status, .value = myco_bytes(value.data, value.size)};
    client->near_cache->direct_reads++;
    enum core_direct_read_source source =
        gates->gates[shard_of_key(gates, key, myco_hash(key.data, key.size))].kind;
    if (source == CORE_GATE_NEAR) sim_reach(client->near_cache->world, SIM_MARK_GET_NEAR);
    if (source == CORE_GATE_STALE_REPLICA) sim_reach(client->near_cache->world, SIM_MARK_GET_LOCAL);
    check_read(client, &result);
    myco_value_release(&value);
    return true;
}

static void on_written(const struct myco_result *result, void *data)
{
    struct client *client = data;
    client->awaits_response = false;
    bool succeeded =
        result->status == 0 || (client->last_written % 2 == 0 && result->status == MYCO_ENOTFOUND);
    if (succeeded) {
        client->last_acked = client->last_written;
        client->near_cache->writes++;
        return;
    }
    client->key_number++;
    client->last_written = client->last_acked = 0;
}

static void send_random_request(struct client *client, struct myco_core *core)
{
    struct sim_near_cache *near_cache = client->near_cache;
    struct myco_put_options options = {.timeout_ms = TIMEOUT_MS};
    uint64_t op_choice = sim_random_below(near_cache->world, 8);
    char key_text[32];
    struct myco_slice key = myco_str(format_key(client, key_text));
    if (op_choice >= 3 && read_directly(client, core, key)) return;
    if (myco_sim_is_paused(near_cache->world->sim, client->host)) return;
    client->awaits_response = true;
    if (op_choice >= 3) {
        myco_core_get(core, near_cache->septum.id, key, TIMEOUT_MS, on_read, client);
    } else if (op_choice == 0 && client->last_written % 2) {
        client->last_written++;
        myco_core_del(core, near_cache->septum.id, key, &options, on_written, client);
    } else {
        client->last_written += 1 + client->last_written % 2;
        myco_core_put(core, near_cache->septum.id, key, myco_bytes(&client->last_written, 8),
            &options, on_written, client);
    }
}

static void run_step(void *data)
{
    struct sim_near_cache *near_cache = data;
    struct sim_world *world = near_cache->world;
    /* Creating this septum fails while a member runs an older version, so it is retried. */
    const char *septum_spec = world->options.seed % 2
                                  ? "kind=durable hyphae=4 replicas=1 read=near"
                                  : "kind=durable hyphae=4 replicas=1 read=local";

    if (!sim_workload_loop_continues(world, &near_cache->loop)) return;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct myco_core *core = world->nodes[i].core;
        if (!core || !myco_core_is_ready(core) || near_cache->clients[i].awaits_response) continue;
        if (near_cache->septum.id)
            send_random_request(&near_cache->clients[i], core);
        else
            sim_create_septum(&near_cache->septum, core, "nearby", septum_spec);
    }
    myco_sim_schedule(world->sim, THINK_TIME_MS * MYCO_SIM_MS, run_step, near_cache);
}

static void start_near_cache_workload(struct sim_world *world)
{
    sim_workload_loop_start(world, &world->near_cache->loop, run_step, world->near_cache);
}

static void stop_near_cache_workload(struct sim_world *world)
{
    world->near_cache->loop.is_stopped = true;
}

static bool near_cache_idle(const struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (world->near_cache->clients[i].awaits_response) return false;
    return !world->near_cache->septum.is_creating;
}

static void report_near_cache_workload(struct sim_world *world, FILE *file)
{
    const struct sim_near_cache *near_cache = world->near_cache;
    if (!near_cache->writes) return;
    fprintf(file, "  nearby: %llu writes, %llu reads of them, %llu past the loop\n",
        (unsigned long long)near_cache->writes, (unsigned long long)near_cache->reads,
        (unsigned long long)near_cache->direct_reads);
}

const struct sim_actor_hooks sim_near_cache_actor = {
    .open = open_near_cache_workload,
    .start = start_near_cache_workload,
    .stop = stop_near_cache_workload,
    .is_idle = near_cache_idle,
    .report = report_near_cache_workload,
};
