/* Simulated readers that test lease-based reads from replicas (--replica-reads). Every node reads
 * every key every few milliseconds, and after each acknowledged write. Like an application thread,
 * it bypasses the event loop, which may be paused. The history is linearizable if no operation
 * returns a lower version than one returned before it began. A simulated operator keeps changing
 * the number of replicas, which removes healthy lease holders from the in-sync set. */
#include <stdio.h>

#include "base/mem.h"
#include "core/serve/direct_reads.h"
#include "sim/world.h"

#define KEYS                       4
#define READ_PAUSE_NS_MAX          (4 * MYCO_SIM_MS)
#define WRITE_PAUSE_NS_MAX         (20 * MYCO_SIM_MS)
#define OPTION_CHANGE_PAUSE_NS_MAX (3000 * MYCO_SIM_MS)
#define TIMEOUT_MS                 1000

struct sim_readers {
    struct sim_world *world;
    uint64_t septum_id, newest_versions[KEYS];
    uint64_t reads, replica_reads, writes;
    unsigned in_flight;
    bool has_started, is_stopped;
    bool is_get_pending[SIM_NODES_MAX][KEYS];
};

struct reader_call {
    struct sim_readers *readers;
    unsigned host, key;
    uint64_t min_version; /* The key's newest version when the call began. */
};

static const char *const keys[KEYS] = {"a", "b", "c", "d"};

static void check_version(const struct reader_call *call, const char *description, uint64_t version)
{
    struct sim_readers *readers = call->readers;
    if (version < call->min_version)
        sim_fail(readers->world, "%s of '%s' on node %u returned version %llu after %llu",
            description, keys[call->key], call->host, (unsigned long long)version,
            (unsigned long long)call->min_version);
    if (version > readers->newest_versions[call->key])
        readers->newest_versions[call->key] = version;
}

static struct reader_call *begin_call(struct sim_readers *readers, unsigned host, unsigned key)
{
    struct reader_call call = {readers, host, key, readers->newest_versions[key]};
    readers->in_flight++;
    return myco_memdup(&call, sizeof call);
}

static void end_call(struct reader_call *call)
{
    call->readers->in_flight--;
    myco_free(call);
}

static bool is_primary(const struct myco_core *core, uint64_t id, unsigned key)
{
    const struct myco_septum_record *septum = myco_state_visible_septum(core->state, id);
    uint32_t shard = myco_shard_for_key(septum, myco_str(keys[key]));
    return septum->shards[shard].set.primary == core->identity.id;
}

static bool read_directly(struct sim_readers *readers, unsigned host, unsigned key)
{
    struct myco_core *core = readers->world->nodes[host].core;
    struct core_gates *gates = core ? core_gates_of(core, readers->septum_id) : NULL;
    struct myco_value value = {0};
    int status = gates ? core_reads_get(gates, myco_str(keys[key]), &value) : MYCO_EUNAVAILABLE;
    if (status && status != MYCO_ENOTFOUND) return false;
    check_version(&(struct reader_call){readers, host, key, readers->newest_versions[key]},
        "a direct get", value.version);
    myco_value_release(&value);
    readers->reads++;
    if (is_primary(core, readers->septum_id, key)) return true;
    readers->replica_reads++;
    sim_mark_exercised(readers->world, SIM_REPLICA_READS);
    return true;
}

static void on_read(const struct myco_result *result, void *data)
{
    struct reader_call *call = data;
    if (result->status == 0) check_version(call, "a get", result->version);
    if (result->status == MYCO_ENOTFOUND) check_version(call, "a get", 0);
    call->readers->is_get_pending[call->host][call->key] = false;
    end_call(call);
}

static void read_key(struct sim_readers *readers, unsigned key)
{
    struct sim_world *world = readers->world;
    for (unsigned host = 0; host < world->options.nodes; host++) {
        /* One get in 16 also goes through the event loop, even if the direct read succeeded. */
        bool is_done = read_directly(readers, host, key) && sim_random_below(world, 16);
        if (is_done || readers->is_get_pending[host][key] ||
            !sim_node_is_usable(&world->nodes[host]))
            continue;
        readers->is_get_pending[host][key] = true;
        myco_core_get(world->nodes[host].core, readers->septum_id, myco_str(keys[key]), TIMEOUT_MS,
            on_read, begin_call(readers, host, key));
    }
}

/* Schedules `action` after a random delay. Returns false instead if the actor has stopped. */
static bool schedule_unless_stopped(
    struct sim_readers *readers, void (*action)(void *data), uint64_t delay_ns_max)
{
    struct myco_sim *sim = readers->world->sim;
    if (readers->is_stopped || readers->world->violation[0]) return false;
    myco_sim_schedule(
        sim, myco_sim_random_below(myco_sim_random(sim), delay_ns_max), action, readers);
    return true;
}

static void read_all_keys(void *data)
{
    struct sim_readers *readers = data;
    if (!schedule_unless_stopped(readers, read_all_keys,
            readers->world->options.is_swarm ? 4 * READ_PAUSE_NS_MAX : READ_PAUSE_NS_MAX) ||
        !readers->septum_id)
        return;
    for (unsigned key = 0; key < KEYS; key++) read_key(readers, key);
}

static void on_written(const struct myco_result *result, void *data)
{
    struct reader_call *call = data;
    struct sim_readers *readers = call->readers;
    if (result->status == 0) {
        call->min_version++;
        check_version(call, "a put", result->version);
        readers->writes++;
        for (unsigned host = 0; host < readers->world->options.nodes; host++)
            (void)read_directly(readers, host, call->key); /* A closed gate is not an error. */
    }
    end_call(call);
}

static void write_key(void *data)
{
    struct sim_readers *readers = data;
    struct sim_world *world = readers->world;
    struct myco_sim_random *random = myco_sim_random(world->sim);
    unsigned host = (unsigned)myco_sim_random_below(random, world->options.nodes);
    unsigned key = (unsigned)myco_sim_random_below(random, KEYS);
    if (!schedule_unless_stopped(readers, write_key, WRITE_PAUSE_NS_MAX) || !readers->septum_id ||
        !sim_node_is_usable(&world->nodes[host]))
        return;
    myco_core_put(world->nodes[host].core, readers->septum_id, myco_str(keys[key]),
        myco_str("value"), &(struct myco_put_options){.timeout_ms = TIMEOUT_MS}, on_written,
        begin_call(readers, host, key));
}

static void on_created(const struct myco_result *result, void *data)
{
    if (result->status == 0) ((struct sim_readers *)data)->septum_id = result->version;
}

/* Creates the septum or changes its replica count. Failures are ignored, as this runs again. */
static void change_replica_count(void *data)
{
    struct sim_readers *readers = data;
    struct myco_core *core = sim_find_leader(readers->world);
    if (!schedule_unless_stopped(readers, change_replica_count,
            readers->septum_id ? OPTION_CHANGE_PAUSE_NS_MAX : OPTION_CHANGE_PAUSE_NS_MAX / 20) ||
        !core)
        return;
    bool use_two_replicas = sim_random_below(readers->world, 2);
    readers->world->disturbance_count++;
    if (readers->septum_id)
        myco_core_septum_alter(core, "leased", MYCO_CORE_ANY_VERSION,
            use_two_replicas ? "replicas=2" : "replicas=1", TIMEOUT_MS, sim_ignore_result, NULL);
    else
        myco_core_septum_open(
            core, "leased", "kind=durable hyphae=2 replicas=2", TIMEOUT_MS, on_created, readers);
}

static void open_readers(struct sim_world *world)
{
    world->readers = sim_alloc(world, sizeof *world->readers);
    world->readers->world = world;
}

/* Only the first call starts the readers, because the simulation's later phases lose data. */
static void start_readers(struct sim_world *world)
{
    struct sim_readers *readers = world->readers;
    if (readers->has_started) return;
    readers->has_started = true;
    myco_sim_schedule(world->sim, 0, change_replica_count, readers);
    myco_sim_schedule(world->sim, 0, write_key, readers);
    myco_sim_schedule(world->sim, 0, read_all_keys, readers);
}

static void stop_readers(struct sim_world *world)
{
    world->readers->is_stopped = true;
}

static bool are_readers_idle(const struct sim_world *world)
{
    return world->readers->in_flight == 0;
}

static void report_read_lease_counts(struct sim_world *world, FILE *file)
{
    const struct sim_readers *readers = world->readers;
    if (!readers->has_started) return;
    fprintf(file, "  read leases: %llu writes, %llu direct gets, %llu of them on replicas\n",
        (unsigned long long)readers->writes, (unsigned long long)readers->reads,
        (unsigned long long)readers->replica_reads);
}

const struct sim_actor_hooks sim_readers_actor = {
    .open = open_readers,
    .start = start_readers,
    .stop = stop_readers,
    .is_idle = are_readers_idle,
    .report = report_read_lease_counts,
};
