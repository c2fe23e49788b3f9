/* A client that writes large values until it hits a limit, and checks that the limits hold:
 *
 *   - A node's memory use stays below its limit.
 *   - A shard stays within its share of the septum's size.
 *   - A stream that offloads to the object store keeps a bounded amount on the nodes.
 *   - When idle, a node's journal and segment files are not much larger than its data.
 *
 * Only a node's tables count as its memory use. While faults are injected, other allocations are
 * assumed to use most of the limit, so that a small amount of data is enough to reach it. */
#include <inttypes.h>

#include "base/mem.h"
#include "core/serve/serve_internal.h"
#include "core/stream/stream_internal.h"
#include "sim/swarm/swarm.h"
#include "store/journal.h"
#include "store/shard_load.h"
#include "store/table_ordered_index.h"
#include "store/table_slab.h"

#define MEMORY_LIMIT_BYTES (UINT64_C(8) << 20)
/* Caches evict at 70 %, and writes fail at 75 %. */
#define FAKE_USAGE_BYTES (MEMORY_LIMIT_BYTES / 100 * 69)
/* Above the critical level (85 %), with room for the writes before a node's next measurement. */
#define INITIAL_USAGE_BYTES_MAX (MEMORY_LIMIT_BYTES / 100 * 90)
#define LARGE_VALUE_SIZE        32768
#define SMALL_VALUE_SIZE        4096 /* The value size in a run without a memory limit. */
#define KEYS_TO_EXCEED_LIMIT    48   /* This many small values exceed the septum's size limit. */
#define WRITE_INTERVAL_MS       15
#define CHECK_INTERVAL_MS       50
#define CLEANUP_POLL_MS         500
#define TIMEOUT_MS              1000
#define PENDING_OPS_MAX         4
#define JOURNAL_SEGMENTS_MAX    7 /* With a margin: above four, the journal requests snapshots. */

struct sim_limits_workload {
    struct sim_world *world;
    struct myco_sim_random random;
    uint64_t septum_id, oldest_key, next_key;
    uint64_t writes_ok, writes_failed, peak_memory, offloaded_bytes;
    uint64_t peak_data_bytes[SIM_NODES_MAX];
    uint64_t fake_usage_bytes;
    unsigned pending_requests;
    bool under_pressure;
};

/* A global, because the measure_memory callback receives only the node's memory limit. The callback
 * identifies the node by that limit, which is MEMORY_LIMIT_BYTES plus the host index. */
static struct sim_world *measured_world;

static size_t value_size(const struct sim_world *world)
{
    return sim_has_feature(world, SIM_MEMORY_LIMIT) ? LARGE_VALUE_SIZE : SMALL_VALUE_SIZE;
}

static uint64_t table_memory(const struct myco_table *table)
{
    return table ? myco_table_bytes(table) + myco_ordered_index_bytes(table) : 0;
}

static uint64_t data_bytes(const struct myco_core *core)
{
    uint64_t bytes = 0;
    MYCO_MAP_EACH (const struct core_replica, replica, &core->replicas)
        bytes += table_memory(myco_shard_table(replica->shard)) +
                 table_memory(myco_shard_staging_table(replica->shard));
    return bytes;
}

static uint64_t used_memory(const struct sim_node *node)
{
    return data_bytes(node->core) + node->world->limits->fake_usage_bytes;
}

static bool measure_simulated_memory(uint64_t limit, struct myco_memory_usage *usage)
{
    const struct sim_node *node = &measured_world->nodes[limit - MEMORY_LIMIT_BYTES];
    if (!node->core) return false;
    /* Add the reusable allocator memory (up to 10 % of the limit) that the node will subtract. */
    uint64_t slab_free_bytes = myco_domain_reusable_bytes(node->core->domain),
             max_bytes = limit / 100 * 10;
    *usage = (struct myco_memory_usage){
        used_memory(node) + (slab_free_bytes < max_bytes ? slab_free_bytes : max_bytes), limit,
        "--memory"};
    return true;
}

static void trim_memory_stub(void)
{
}

void sim_set_node_resource_limits(const struct sim_node *node, struct myco_core_options *options)
{
    options->memory_max = node->world->options.memory_max;
    options->trim_memory = trim_memory_stub;
    if (!sim_has_feature(node->world, SIM_MEMORY_LIMIT)) return;
    measured_world = node->world;
    options->memory_max = MEMORY_LIMIT_BYTES + node->host;
    options->measure_memory = measure_simulated_memory;
}

static void check_memory(struct sim_limits_workload *limits, const struct sim_node *node)
{
    uint64_t used_bytes = used_memory(node);
    if (used_bytes > limits->peak_memory) limits->peak_memory = used_bytes;
    if (limits->under_pressure && node->core->serve->memory.pressure >= CORE_PRESSURE_EVICT)
        sim_mark_exercised(node->world, SIM_MEMORY_LIMIT);
    if (used_bytes > MEMORY_LIMIT_BYTES)
        sim_fail(node->world, "n%u uses %" PRIu64 " bytes, more than its memory limit",
            node->host + 1, used_bytes);
}

static void check_shard_size(struct sim_world *world, const struct core_replica *replica,
    const struct myco_septum_record *septum)
{
    uint64_t bytes = myco_table_bytes(myco_shard_table(replica->shard));
    uint64_t share_bytes = septum->options.size_max / septum->options.shard_count;
    if (bytes + 2 * value_size(world) > share_bytes) sim_mark_exercised(world, SIM_SIZE_LIMIT);
    /* After resharding a shard may exceed its share, so only the septum's limit applies. */
    if (bytes >
        (septum->reshard_count ? septum->options.size_max : share_bytes) + 2 * LARGE_VALUE_SIZE)
        sim_fail(world, "%s/%u has %" PRIu64 " bytes, and its share of the size is %" PRIu64,
            septum->name, replica->index, bytes, share_bytes);
}

/* Checks that a stream keeps at most 3 × `memory` on a node. (Appends block at 2 × `memory`.) */
static void check_offload_limit(struct sim_world *world, const struct core_partition *partition,
    const struct myco_septum_record *septum)
{
    uint64_t local_bytes = partition->storage.unsealed_bytes + partition->storage.local_bytes;
    /* Skip the check during an upgrade: the older version cannot move segments to the store. */
    if (!sim_has_feature(world, SIM_UPGRADE) &&
        local_bytes > 3 * septum->options.memory_max / septum->options.shard_count)
        sim_fail(world, "%s/%u keeps %" PRIu64 " bytes on the nodes, with memory=%" PRIu64,
            septum->name, partition->replica->index, local_bytes, septum->options.memory_max);
}

/* Checks the size limits of the node's primary shards. Returns the bytes offloaded to the store. */
static uint64_t check_shard_size_limits(struct sim_world *world, const struct myco_core *core)
{
    uint64_t offloaded_bytes = 0;
    MYCO_MAP_EACH (const struct core_replica, replica, &core->replicas) {
        if (!myco_shard_is_serving(replica->shard)) continue;
        const struct myco_septum_record *septum = myco_state_septum(core->state, replica->septum);
        if (!septum || septum->is_hidden) continue;
        if (septum->origin_id == world->limits->septum_id && septum->options.size_max)
            check_shard_size(world, replica, septum);
        if (!replica->stream.partition || replica->stream.partition->rebuild ||
            !septum->options.memory_max)
            continue;
        check_offload_limit(world, replica->stream.partition, septum);
        offloaded_bytes += replica->stream.partition->storage.offloaded_bytes;
    }
    return offloaded_bytes;
}

static void check_limits(void *data)
{
    struct sim_limits_workload *limits = data;
    struct sim_world *world = limits->world;
    uint64_t offloaded_bytes = 0;
    myco_sim_schedule(world->sim, CHECK_INTERVAL_MS * MYCO_SIM_MS, check_limits, limits);
    for (unsigned i = 0; i < world->options.nodes; i++) {
        if (!world->nodes[i].core) continue;
        uint64_t bytes = data_bytes(world->nodes[i].core);
        if (bytes > limits->peak_data_bytes[i]) limits->peak_data_bytes[i] = bytes;
        if (sim_has_feature(world, SIM_MEMORY_LIMIT)) check_memory(limits, &world->nodes[i]);
        offloaded_bytes += check_shard_size_limits(world, world->nodes[i].core);
    }
    if (offloaded_bytes > limits->offloaded_bytes) sim_mark_exercised(world, SIM_OFFLOADING);
    limits->offloaded_bytes = offloaded_bytes;
}

static void sum_file_sizes(
    int status, const struct myco_disk_entry *entries, size_t count, void *data)
{
    for (size_t i = 0; status == 0 && i < count; i++) *(uint64_t *)data += entries[i].size;
}

static bool check_disk_use_within_limit(
    const struct sim_node *node, const char *prefix, uint64_t max_bytes, bool past_deadline)
{
    struct myco_disk *disk = node->core->options.disk;
    uint64_t bytes = 0;
    /* If an injected fault fails the listing, a later check measures the files. */
    (void)disk->ops->list_blocking(disk, prefix, sum_file_sizes, &bytes);
    if (bytes > max_bytes && past_deadline)
        sim_fail(node->world,
            "at rest, n%u has %" PRIu64 " bytes in %s, and needs at most %" PRIu64, node->host + 1,
            bytes, prefix, max_bytes);
    return bytes <= max_bytes;
}

static bool is_disk_cleaned_up(const struct sim_node *node, bool past_deadline)
{
    struct myco_journal_options journal = {0};
    if (!node->core) return true;
    core_memory_limit_journal(node->core, &journal);
    /* Use the peak data size: an old, larger snapshot stays until the journal has grown again. */
    uint64_t max_bytes = 2 * node->world->limits->peak_data_bytes[node->host] +
                         JOURNAL_SEGMENTS_MAX * journal.segment_size;
    return check_disk_use_within_limit(
               node, "streams/", node->core->streams->storage.file_bytes, past_deadline) &&
           (!journal.segment_size ||
               check_disk_use_within_limit(node, "journal/", max_bytes, past_deadline));
}

void sim_limits_await_disk_cleanup(struct sim_world *world)
{
    uint64_t deadline_ms = myco_sim_now_ms(world->sim) + SIM_RECOVERY_MS;
    for (unsigned i = 0; i < world->options.nodes; i++)
        while (!world->violation[0] &&
               !is_disk_cleaned_up(&world->nodes[i], myco_sim_now_ms(world->sim) >= deadline_ms))
            myco_sim_run_for(world->sim, CLEANUP_POLL_MS);
}

static void on_written(const struct myco_result *result, void *data)
{
    struct sim_limits_workload *limits = data;
    limits->pending_requests--;
    ++*(result->status ? &limits->writes_failed : &limits->writes_ok);
}

static void on_created(const struct myco_result *result, void *data)
{
    struct sim_limits_workload *limits = data;
    limits->pending_requests--;
    if (result->status == 0) limits->septum_id = result->version;
}

static void create_septum(struct sim_limits_workload *limits, struct myco_core *core)
{
    const struct sim_world *world = limits->world;
    bool has_memory_limit = sim_has_feature(world, SIM_MEMORY_LIMIT);
    char spec[64];
    snprintf(spec, sizeof spec, "kind=%s hyphae=2 replicas=1 size=%s",
        world->options.seed % 3 ? "durable" : "cache",
        !sim_has_feature(world, SIM_SIZE_LIMIT) ? "0"
        : has_memory_limit                      ? "512KiB"
                                                : "128KiB");
    limits->pending_requests++;
    myco_core_septum_open(core, "bulk", spec, TIMEOUT_MS, on_created, limits);
}

/* Writes or deletes a key. The deletions free some memory, so other clients' writes can succeed. */
static void write_key(struct sim_limits_workload *limits, struct myco_core *core)
{
    static const char value[LARGE_VALUE_SIZE];
    const struct myco_put_options options = {.timeout_ms = TIMEOUT_MS};
    bool uses_new_keys = sim_has_feature(limits->world, SIM_MEMORY_LIMIT);
    bool is_delete = myco_sim_random_below(&limits->random, 8) == 0;
    uint64_t key = !uses_new_keys ? myco_sim_random_below(&limits->random, KEYS_TO_EXCEED_LIMIT)
                   : is_delete    ? limits->oldest_key++
                                  : limits->next_key++;
    limits->pending_requests++;
    if (is_delete)
        myco_core_del(
            core, limits->septum_id, myco_bytes(&key, sizeof key), &options, on_written, limits);
    else
        myco_core_put(core, limits->septum_id, myco_bytes(&key, sizeof key),
            myco_bytes(value, value_size(limits->world)), &options, on_written, limits);
}

static void on_tick(void *data)
{
    struct sim_limits_workload *limits = data;
    const struct sim_node *node = sim_pick_node(limits->world, &limits->random);
    if (!limits->under_pressure) return;
    myco_sim_schedule(limits->world->sim, WRITE_INTERVAL_MS * MYCO_SIM_MS, on_tick, limits);
    if (!node || limits->pending_requests >= (limits->septum_id ? PENDING_OPS_MAX : 1)) return;
    (limits->septum_id ? write_key : create_septum)(limits, node->core);
}

/* A node can refuse new data, but cannot drop the durable data that it accepted before the pressure
 * began. So the fake usage must fit beside that data. */
static uint64_t choose_fake_usage(const struct sim_world *world)
{
    uint64_t bytes = 0;
    for (unsigned i = 0; i < world->options.nodes; i++)
        bytes = max_u64(bytes, world->limits->peak_data_bytes[i]);
    if (bytes >= INITIAL_USAGE_BYTES_MAX) return 0;
    return min_u64(FAKE_USAGE_BYTES, INITIAL_USAGE_BYTES_MAX - bytes);
}

void sim_limits_set_pressure(struct sim_world *world, bool enabled)
{
    if (!sim_has_feature(world, SIM_MEMORY_LIMIT) && !sim_has_feature(world, SIM_SIZE_LIMIT))
        return;
    world->limits->under_pressure = enabled;
    world->limits->fake_usage_bytes = enabled ? choose_fake_usage(world) : 0;
    if (enabled) myco_sim_schedule(world->sim, 0, on_tick, world->limits);
}

static void open_limits_workload(struct sim_world *world)
{
    world->limits = myco_alloc(sizeof *world->limits);
    world->limits->world = world;
    myco_sim_random_init(&world->limits->random, world->options.seed, 6110);
    if (world->options.is_swarm) myco_sim_schedule(world->sim, 0, check_limits, world->limits);
}

static void close_limits_workload(struct sim_world *world)
{
    myco_free(world->limits);
    measured_world = NULL;
}

static bool has_no_pending_requests(const struct sim_world *world)
{
    return world->limits->pending_requests == 0;
}

static void print_report(struct sim_world *world, FILE *file)
{
    const struct sim_limits_workload *limits = world->limits;
    fprintf(file,
        "  limits: %" PRIu64 " large writes, %" PRIu64 " failed; memory peaked at %" PRIu64 " %%\n",
        limits->writes_ok, limits->writes_failed, limits->peak_memory * 100 / MEMORY_LIMIT_BYTES);
}

const struct sim_actor_hooks sim_limits_actor = {.open = open_limits_workload,
    .close = close_limits_workload,
    .is_idle = has_no_pending_requests,
    .report = print_report};
