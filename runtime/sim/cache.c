/* Simulated clients of a cache, and of a septum that acknowledges writes before they are on disk.
 * Both may lose recent writes, but a read must return a complete value that was written to that
 * key. A cache must serve again after the faults end, even if replicas are permanently lost. Even
 * after a loss, a write gets a higher version than its key ever had, and each version has one
 * value. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "core/serve/direct_reads.h"
#include "sim/world.h"

#define KEYS          16
#define THINK_TIME_MS 60
#define TIMEOUT_MS    1000
#define VALUE_SIZE    48

struct cache_workload {
    struct sim_world *world;
    const char *name, *spec;
    struct sim_septum septum;
    uint64_t write_count, in_flight;
    uint32_t read_keys_mask; /* One bit for each key read since sim_cache_begin_final_reads(). */
    struct sim_workload_loop loop;
    uint64_t newest_versions[KEYS]; /* Per key, the highest version that a client has seen. */
    struct myco_map value_numbers;  /* Maps (version, key) to the value's number. */
};

struct sim_cache {
    struct cache_workload cache,
        replicated; /* `replicated` is a durable septum with level=replicated. */
};

struct request {
    struct cache_workload *cache;
    unsigned key;
    uint64_t value_number, prior_version; /* The value to put, and the key's version before it. */
    bool checks_version;
};

static void cache_workloads_new(struct sim_world *world)
{
    struct sim_cache *caches = world->cache = myco_alloc(sizeof *caches);
    caches->cache = (struct cache_workload){
        .world = world, .name = "cache", .spec = "kind=cache hyphae=4 replicas=1"};
    caches->replicated = (struct cache_workload){.world = world,
        .name = "loose",
        .spec = "kind=durable level=replicated hyphae=4 replicas=1"};
}

static void cache_free(struct sim_world *world)
{
    myco_map_free(&world->cache->cache.value_numbers);
    myco_map_free(&world->cache->replicated.value_numbers);
    myco_free(world->cache);
}

/* Fills `value` with repetitions of its key and its number, so that a torn value is detected. */
static void fill_value(uint8_t value[VALUE_SIZE], unsigned key, uint64_t number)
{
    uint64_t value_tag = (uint64_t)key << 56 | number;
    for (size_t i = 0; i < VALUE_SIZE; i += sizeof value_tag)
        memcpy(value + i, &value_tag, sizeof value_tag);
}

/* Returns whether the key's shard has reserved a range of offsets, which makes versions unique. */
static bool has_reserved_offsets(
    const struct cache_workload *cache, const struct myco_core *core, const char *key)
{
    const struct myco_septum_record *septum = myco_state_septum(core->state, cache->septum.id);
    return septum && septum->shards[myco_shard_for_key(septum, myco_str(key))].set.offset_limit;
}

static void check_unique_version(const struct request *request, uint64_t version, uint64_t number)
{
    struct cache_workload *cache = request->cache;
    uint64_t version_key = version * KEYS + request->key;
    uint64_t known_number = myco_map_get_u64(&cache->value_numbers, version_key);
    if (!request->checks_version) return;
    if (known_number && known_number != number)
        sim_fail(cache->world, "%s: version %llu of c%u has two values", cache->name,
            (unsigned long long)version, request->key);
    if (version <= request->prior_version)
        sim_fail(cache->world, "%s: c%u was written with version %llu after %llu", cache->name,
            request->key, (unsigned long long)version, (unsigned long long)request->prior_version);
    if (!known_number) myco_map_put_u64(&cache->value_numbers, version_key, number);
    if (version > cache->newest_versions[request->key])
        cache->newest_versions[request->key] = version;
}

static void on_get_result(const struct myco_result *result, void *data)
{
    struct request *request = data;
    struct cache_workload *cache = request->cache;
    uint8_t expected_value[VALUE_SIZE];
    uint64_t value_tag = 0;
    cache->in_flight--;
    if (result->status == 0 && result->value.size >= 8) memcpy(&value_tag, result->value.data, 8);
    uint64_t value_number = value_tag & 0xffffffffffffff;
    fill_value(expected_value, request->key, value_number);
    if (result->status == 0 && (result->value.size != VALUE_SIZE || value_number == 0 ||
                                   value_number > cache->write_count ||
                                   memcmp(result->value.data, expected_value, VALUE_SIZE) != 0))
        sim_fail(cache->world, "%s returned for c%u what nobody wrote there (%llx)", cache->name,
            request->key, (unsigned long long)value_tag);
    if (result->status == 0) check_unique_version(request, result->version, value_number);
    if (result->status == 0 || result->status == MYCO_ENOTFOUND)
        cache->read_keys_mask |= UINT32_C(1) << request->key;
    myco_free(request);
}

static void on_written(const struct myco_result *result, void *data)
{
    struct request *request = data;
    if (result->status == 0 && request->value_number)
        check_unique_version(request, result->version, request->value_number);
    struct cache_workload *cache = request->cache;
    if (result->status == 0)
        sim_mark_exercised(
            cache->world, cache == &cache->world->cache->replicated ? SIM_REPLICATED : SIM_CACHE);
    cache->in_flight--;
    myco_free(request);
}

/* Reads a key as a host's thread would. Returns false if the get needs the event loop. */
static bool read_directly(struct myco_core *core, struct request *request, struct myco_slice key)
{
    struct core_gates *gates = core_gates_of(core, request->cache->septum.id);
    struct myco_value value = {0};
    int status = gates ? core_reads_get(gates, key, &value) : MYCO_EUNAVAILABLE;
    if (status == MYCO_EUNAVAILABLE) return false;
    struct myco_result result = {
        .status = status, .value = myco_bytes(value.data, value.size), .version = value.version};
    on_get_result(&result, request);
    myco_value_release(&value);
    return true;
}

static void send_random_request(struct cache_workload *cache, struct myco_core *core)
{
    struct myco_sim_random *random = myco_sim_random(cache->world->sim);
    struct request *request = myco_alloc(sizeof *request);
    struct myco_put_options options = {.timeout_ms = TIMEOUT_MS};
    uint8_t value[VALUE_SIZE];
    char key[16];
    *request = (struct request){cache, (unsigned)myco_sim_random_below(random, KEYS)};
    snprintf(key, sizeof key, "c%u", request->key);
    request->checks_version = has_reserved_offsets(cache, core, key);
    cache->in_flight++;
    uint64_t op_choice = myco_sim_random_below(random, 8);
    if (op_choice < 4) {
        if (op_choice < 2 && read_directly(core, request, myco_str(key))) return;
        myco_core_get(core, cache->septum.id, myco_str(key), TIMEOUT_MS, on_get_result, request);
    } else if (op_choice == 4) {
        myco_core_del(core, cache->septum.id, myco_str(key), &options, on_written, request);
    } else {
        request->value_number = ++cache->write_count;
        request->prior_version = cache->newest_versions[request->key];
        fill_value(value, request->key, request->value_number);
        if (op_choice == 5) options.ttl_ms = 200;
        myco_core_put(core, cache->septum.id, myco_str(key), myco_bytes(value, VALUE_SIZE),
            &options, on_written, request);
    }
}

static void run_step(void *data)
{
    struct cache_workload *cache = data;
    struct sim_world *world = cache->world;
    if (!sim_workload_loop_continues(world, &cache->loop)) return;
    struct sim_node *node = sim_random_node(world);
    if (sim_node_is_usable(node)) {
        if (cache->septum.id)
            send_random_request(cache, node->core);
        else
            sim_create_septum(&cache->septum, node->core, cache->name, cache->spec);
    }
    myco_sim_schedule(
        world->sim, THINK_TIME_MS * MYCO_SIM_MS / world->options.nodes, run_step, cache);
}

static void start_cache_workload(struct sim_world *world)
{
    struct cache_workload *cache = &world->cache->cache, *replicated = &world->cache->replicated;

    if (sim_has_feature(world, SIM_CACHE))
        sim_workload_loop_start(world, &cache->loop, run_step, cache);
    if (sim_has_feature(world, SIM_REPLICATED))
        sim_workload_loop_start(world, &replicated->loop, run_step, replicated);
}

static void stop_cache_workload(struct sim_world *world)
{
    world->cache->cache.loop.is_stopped = world->cache->replicated.loop.is_stopped = true;
}

void sim_cache_begin_final_reads(struct sim_world *world)
{
    world->cache->cache.read_keys_mask = 0;
}

static void read_key(struct cache_workload *cache, struct myco_core *core, unsigned number)
{
    struct request *request = myco_alloc(sizeof *request);
    char key[16];
    *request = (struct request){cache, number};
    snprintf(key, sizeof key, "c%u", number);
    cache->in_flight++;
    myco_core_get(core, cache->septum.id, myco_str(key), TIMEOUT_MS, on_get_result, request);
}

bool sim_cache_poll_reads(struct sim_world *world)
{
    struct cache_workload *cache = &world->cache->cache;
    if (!cache->septum.id || cache->read_keys_mask == (UINT32_C(1) << KEYS) - 1) return true;
    for (unsigned i = 0; i < world->options.nodes && !cache->in_flight; i++) {
        if (!world->nodes[i].core || !myco_core_is_ready(world->nodes[i].core)) continue;
        for (unsigned key = 0; key < KEYS; key++)
            if (!(cache->read_keys_mask >> key & 1)) read_key(cache, world->nodes[i].core, key);
    }
    return false;
}

static bool cache_is_idle(const struct sim_world *world)
{
    return world->cache->cache.in_flight == 0 && world->cache->replicated.in_flight == 0;
}

const struct sim_actor_hooks sim_cache_actor = {
    .open = cache_workloads_new,
    .close = cache_free,
    .start = start_cache_workload,
    .stop = stop_cache_workload,
    .is_idle = cache_is_idle,
};
