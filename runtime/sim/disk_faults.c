/* Injects disk faults: slow disks, full disks, temporary errors, I/O errors, bit rot, and a power failure of all
 * machines, which leaves only synced data. A node must report a fault that it cannot tolerate, and
 * never trust bad data. It must outlast a full disk and temporary errors. A node that stops is restarted. One that rejects its corrupt data gets an
 * empty disk and joins under a new identity.
 *
 * Bit rot never destroys the only copy of any data. A bit is flipped only while every shard has
 * another in-sync replica and every voter is running, on a node that is restarted at that instant.
 * If the restart does not notice the flip, the bit was in unread data, and the flip is undone. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "consensus/leader/command_submission.h"
#include "sim/world.h"

#define FAULT_INTERVAL_MS 2500 /* The mean time between two faults. */
#define BIT_ROT_ATTEMPTS  8    /* Attempts to find a safe moment for each bit flip. */

enum fault_kind {
    SLOW_DISK,
    FULL_DISK,
    IO_ERRORS,
    BIT_ROT,
    STORE_ERRORS,
    POWER_FAILURE,
    TEMPORARY_ERRORS,
    FAULT_COUNT
};

struct sim_disks {
    struct sim_world *world;
    struct myco_sim_random random, store_random;
    uint64_t faults_end_ns;
    uint64_t fault_counts[FAULT_COUNT], detected_rot_count, store_flip_count;
    bool are_faults_stopped;
};

static void init_disk_faults(struct sim_world *world)
{
    struct sim_disks *disks = sim_alloc(world, sizeof *disks);
    disks->world = world;
    myco_sim_random_init(&disks->random, world->options.seed, 77);
    myco_sim_random_init(&disks->store_random, world->options.seed, 79);
    world->disks = disks;
}

static struct myco_sim_disk_options default_disk_options(
    const struct sim_world *world, bool is_shared)
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, world->options.seed, world->options.nodes);
    return is_shared ? options.shared_disk : options.disk;
}

static void repair_disks(struct sim_world *world, unsigned host)
{
    struct myco_sim_disk_options disk_options = default_disk_options(world, false),
                                 shared = default_disk_options(world, true);
    myco_sim_disk_options(myco_sim_disk(world->sim, host), &disk_options);
    myco_sim_disk_options(myco_sim_shared_disk(world->sim, host), &shared);
}

static void repair_node_disk(void *data)
{
    struct sim_node *node = data;
    repair_disks(node->world, node->host);
}

static bool is_holder_running(
    const struct sim_world *world, const struct myco_replica_holder *holder)
{
    const struct sim_node *node = sim_find_running_node(world, holder->node);

    return node && node->identity.generation == holder->generation;
}

static bool has_spare_replica(const struct sim_world *world, const struct myco_shard_record *shard)
{
    if (shard->from_store || !shard->set.primary || shard->set.in_sync_count < 2) return false;
    for (uint8_t i = 0; i < shard->set.in_sync_count; i++)
        if (!is_holder_running(world, &shard->set.in_sync[i])) return false;
    return true;
}

bool sim_voters_are_running(const struct sim_world *world, struct myco_core *core)
{
    struct myco_raft_server servers[64];
    size_t server_count = myco_raft_log_servers(core->log, servers, 64), voters = 0;
    for (size_t i = 0; i < server_count; i++) {
        if (!sim_find_running_node(world, servers[i].id)) return false;
        voters += servers[i].role == MYCO_ROLE_VOTER;
    }
    return voters >= 3;
}

/* Returns whether the node has no Raft command in flight. Such a command could shrink a replica set
 * until only the replica that the simulator is about to damage remains. */
static bool has_no_pending_commands(struct myco_core *core, const struct myco_core *newest_core)
{
    return myco_commands_pending_count(core->commands) == 0 &&
           myco_raft_log_last_index(core->log) <= myco_raft_log_applied_index(newest_core->log);
}

/* Returns true if any one disk can be lost safely, according to the most up-to-date node. */
static bool can_lose_one_disk(const struct sim_world *world)
{
    struct myco_core *newest_core = NULL;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct myco_core *core = world->nodes[i].core;
        if (!core || !core->ready || world->nodes[i].has_failed ||
            world->nodes[i].has_damaged_disk || world->nodes[i].is_leaving)
            return false;
        if (!newest_core ||
            myco_raft_log_applied_index(core->log) > myco_raft_log_applied_index(newest_core->log))
            newest_core = core;
    }
    if (!newest_core || !sim_voters_are_running(world, newest_core)) return false;
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (!has_no_pending_commands(world->nodes[i].core, newest_core)) return false;
    for (uint32_t s = 0; s < newest_core->state->septum_count; s++) {
        const struct myco_septum_record *septum = newest_core->state->septa[s];
        if (septum->options.kind != MYCO_SEPTUM_DURABLE) continue;
        for (uint32_t h = 0; h < septum->options.shard_count; h++)
            if (!has_spare_replica(world, &septum->shards[h])) return false;
    }
    return true;
}

struct byte_location {
    struct sim_disks *disks;
    char path[128];
    uint64_t offset, file_size;
};

static void pick_byte(int status, const struct myco_disk_entry *entries, size_t count, void *data)
{
    struct byte_location *location = data;
    (void)status;
    location->file_size = 0;
    if (!count) return;
    const struct myco_disk_entry *entry =
        &entries[myco_sim_random_below(&location->disks->random, count)];
    snprintf(location->path, sizeof location->path, "%s", entry->path);
    location->file_size = entry->size;
    location->offset = myco_sim_random_below(&location->disks->random, entry->size);
}

static int read_byte(struct myco_disk *disk, const struct byte_location *location)
{
    struct myco_file *file;
    struct myco_err err = {0};
    uint8_t byte = 0;
    uint64_t file_size = 0;
    size_t read_size = 0;
    if (disk->ops->open(disk, location->path, 0, &file, &err)) return -1;
    int rc = disk->ops->size(file, &file_size);
    if (rc == 0) rc = disk->ops->read(file, location->offset, &byte, 1, &read_size);
    disk->ops->close(file);
    return rc || read_size != 1 || file_size != location->file_size ? -1 : byte;
}

static void try_flip_bit(void *data)
{
    struct sim_node *node = data;
    struct sim_world *world = node->world;
    struct sim_disks *disks = world->disks;
    struct myco_disk *disk = myco_sim_disk(world->sim, node->host);
    struct byte_location location = {.disks = disks};
    if (disks->are_faults_stopped || !can_lose_one_disk(world)) return;
    if (disk->ops->list_blocking(disk, "", pick_byte, &location) || !location.file_size) return;
    int original_byte = read_byte(disk, &location);
    myco_sim_crash_kind(world->sim, node->host, MYCO_SIM_KILL);
    unsigned bit = (unsigned)myco_sim_random_below(&disks->random, 8);
    if (!myco_sim_disk_flip_bit(disk, location.path, location.offset, bit)) {
        myco_sim_start(world->sim, node->host);
        return;
    }
    myco_sim_note(world->sim, node->host, "bit %u of byte %llu of %s (%llu bytes) is inverted", bit,
        (unsigned long long)location.offset, location.path, (unsigned long long)location.file_size);
    disks->fault_counts[BIT_ROT]++;
    sim_mark_exercised(world, SIM_DISK_FAULTS);
    node->has_damaged_disk = true;
    myco_sim_start(world->sim, node->host);
    bool was_detected = !node->core || node->has_failed;
    disks->detected_rot_count += was_detected;
    if (was_detected) return; /* The node will get a new disk. */
    node->has_damaged_disk = false;
    if (original_byte >= 0 && read_byte(disk, &location) == (original_byte ^ 1 << bit))
        (void)myco_sim_disk_flip_bit(
            disk, location.path, location.offset, bit); /* It was just read. */
}

/* Cuts the power of all machines, just after some of their disks have become slow to sync. */

static void cut_power(void *data)
{
    struct sim_disks *disks = data;
    struct sim_world *world = disks->world;
    if (disks->are_faults_stopped) return;
    disks->fault_counts[POWER_FAILURE]++;
    sim_mark_exercised(world, SIM_DISK_FAULTS);
    for (unsigned i = 0; i < world->options.nodes; i++) {
        uint64_t ms = myco_sim_random_between(&disks->random, 20, 4000);
        if (!myco_sim_is_running(world->sim, i)) continue;
        myco_sim_crash_kind(world->sim, i, MYCO_SIM_POWER_LOSS);
        sim_node_restart(&world->nodes[i], ms);
    }
}

static void schedule_power_failure(struct sim_disks *disks)
{
    struct sim_world *world = disks->world;
    struct myco_sim_disk_options options = default_disk_options(world, false);
    uint64_t delay_ms = myco_sim_random_between(&disks->random, 100, 800);
    options.tail_latency_ppm = 500000;
    options.sync_tail_latency_ns = 300 * MYCO_SIM_MS;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        if (myco_sim_random_below(&disks->random, 2)) continue;
        myco_sim_disk_options(myco_sim_disk(world->sim, i), &options);
        myco_sim_schedule(
            world->sim, 2 * delay_ms * MYCO_SIM_MS, repair_node_disk, &world->nodes[i]);
    }
    myco_sim_schedule(world->sim, delay_ms * MYCO_SIM_MS, cut_power, disks);
}

static void schedule_bit_rot(struct sim_disks *disks, struct sim_node *node)
{
    for (uint64_t i = 0; i < BIT_ROT_ATTEMPTS; i++)
        myco_sim_schedule(disks->world->sim, i * 300 * MYCO_SIM_MS + 1, try_flip_bit, node);
}

static void set_temporary_errors(struct sim_disks *disks, struct myco_sim_disk_options *options)
{
    static const int errors[] = {MYCO_EMFILE, MYCO_ENOMEM, MYCO_ENOSPC, MYCO_EBUSY};
    static const uint32_t rates_ppm[] = {30000, 100000, 400000, 1000000};
    options->temporary_error = errors[myco_sim_random_below(&disks->random, 4)];
    options->temporary_error_ppm = rates_ppm[myco_sim_random_below(&disks->random, 4)];
}

static void inject_fault(struct sim_disks *disks, enum fault_kind fault, struct sim_node *node)
{
    struct sim_world *world = disks->world;
    bool is_shared_disk = fault == STORE_ERRORS;
    struct myco_disk *disk = is_shared_disk ? myco_sim_shared_disk(world->sim, node->host)
                                            : myco_sim_disk(world->sim, node->host);
    struct myco_sim_disk_options options = default_disk_options(world, is_shared_disk);
    uint64_t duration_ms = myco_sim_random_between(&disks->random, 100, 2500);
    if (fault == BIT_ROT || fault == POWER_FAILURE) {
        if (fault == BIT_ROT)
            schedule_bit_rot(disks, node);
        else
            schedule_power_failure(disks);
        return;
    }
    if (fault == SLOW_DISK) {
        options.tail_latency_ppm = 200000;
        options.sync_tail_latency_ns =
            myco_sim_random_between(&disks->random, 50, 600) * MYCO_SIM_MS;
    } else if (fault == FULL_DISK) {
        uint64_t free_bytes = myco_sim_random_below(&disks->random, 20000);
        options.size_max = myco_sim_disk_used_bytes(disk) + free_bytes;
        duration_ms *= 4; /* Long enough for other nodes to take over. */
    } else if (fault == TEMPORARY_ERRORS) {
        set_temporary_errors(disks, &options);
        duration_ms *= 2;
    } else {
        options.error_ppm = (uint32_t)myco_sim_random_between(&disks->random, 1000, 100000);
        options.keeps_data_after_failed_sync = true;
    }
    disks->fault_counts[fault]++;
    sim_mark_exercised(world, SIM_DISK_FAULTS);
    myco_sim_note(world->sim, node->host, "its disk is %s for %llu ms",
        (const char *[]){"slow", "full", "broken", "rotten", "broken (shared)", "dark",
            "short of resources"}[fault],
        (unsigned long long)duration_ms);
    myco_sim_disk_options(disk, &options);
    myco_sim_schedule(world->sim, duration_ms * MYCO_SIM_MS, repair_node_disk, node);
}

/* Makes one host read flipped bits from the object store for a while, and reschedules itself. */
static void corrupt_store_reads(void *data)
{
    struct sim_disks *disks = data;
    struct sim_world *world = disks->world;
    struct myco_sim_disk_options options = default_disk_options(world, true);
    unsigned host = (unsigned)myco_sim_random_below(&disks->store_random, world->options.nodes);
    uint64_t duration_ms = myco_sim_random_between(&disks->store_random, 100, 2500);
    options.bit_flip_ppm = (uint32_t)myco_sim_random_between(&disks->store_random, 10000, 500000);
    if (disks->are_faults_stopped || myco_sim_now_ns(world->sim) >= disks->faults_end_ns) return;
    disks->store_flip_count++;
    sim_mark_exercised(world, SIM_STORE_BITS);
    myco_sim_note(world->sim, host, "reads wrong bits from the store for %llu ms",
        (unsigned long long)duration_ms);
    myco_sim_disk_options(myco_sim_shared_disk(world->sim, host), &options);
    myco_sim_schedule(world->sim, duration_ms * MYCO_SIM_MS, repair_node_disk, &world->nodes[host]);
    uint64_t wait_ms = myco_sim_random_between(
        &disks->store_random, 1, 4 * sim_scaled_ms(world, FAULT_INTERVAL_MS));
    myco_sim_schedule(world->sim, wait_ms * MYCO_SIM_MS, corrupt_store_reads, disks);
}

static void inject_random_fault(void *data)
{
    struct sim_disks *disks = data;
    struct sim_world *world = disks->world;
    uint64_t wait_ms =
        myco_sim_random_between(&disks->random, 1, 2 * sim_scaled_ms(world, FAULT_INTERVAL_MS));
    enum fault_kind fault = (enum fault_kind)myco_sim_random_below(&disks->random, FAULT_COUNT);
    unsigned host = (unsigned)myco_sim_random_below(&disks->random, world->options.nodes);
    if (disks->are_faults_stopped || myco_sim_now_ns(world->sim) >= disks->faults_end_ns) return;
    /* Bit rot can cost a whole disk. That disk may have the last copy of a damaged segment, or at
     * level=replicated, of writes that another node has lost in a restart. */
    bool may_have_last_copy =
        world->options.features & (SIM_BIT(REPLICATED) | SIM_BIT(SEGMENT_DAMAGE));
    bool is_fault_allowed =
        (fault != BIT_ROT || (world->options.nodes > 2 && !may_have_last_copy)) &&
        (fault != STORE_ERRORS || world->options.has_store);
    if (is_fault_allowed) inject_fault(disks, fault, &world->nodes[host]);
    /* Nodes on one machine run short together, and then also meet the errors in elections. */
    if (fault == TEMPORARY_ERRORS && myco_sim_random_below(&disks->random, 2))
        for (unsigned i = 0; i < world->options.nodes; i++)
            if (i != host) inject_fault(disks, fault, &world->nodes[i]);
    myco_sim_schedule(world->sim, wait_ms * MYCO_SIM_MS, inject_random_fault, disks);
}

/* Makes the disks of some new nodes fail while they form or join the cluster. */
static void fail_during_bootstrap(void *data)
{
    struct sim_node *node = data;
    struct sim_disks *disks = node->world->disks;
    if (myco_sim_random_below(&disks->random, 2)) inject_fault(disks, TEMPORARY_ERRORS, node);
}

void sim_disk_faults_before_first_start(struct sim_world *world)
{
    if (!sim_has_feature(world, SIM_DISK_FAULTS)) return;
    for (unsigned i = 0; i < world->options.nodes; i++)
        myco_sim_schedule(world->sim, 0, fail_during_bootstrap, &world->nodes[i]);
}

void sim_disk_faults_start(struct sim_world *world, uint64_t duration_ms)
{
    world->disks->faults_end_ns = myco_sim_now_ns(world->sim) + duration_ms * MYCO_SIM_MS;
    uint64_t interval_ns = sim_scaled_ms(world, FAULT_INTERVAL_MS) * MYCO_SIM_MS;
    if (sim_has_feature(world, SIM_DISK_FAULTS))
        myco_sim_schedule(world->sim, interval_ns / 2, inject_random_fault, world->disks);
    if (sim_has_feature(world, SIM_STORE_BITS))
        myco_sim_schedule(world->sim, interval_ns, corrupt_store_reads, world->disks);
}

void sim_disk_faults_heal(struct sim_world *world)
{
    world->disks->are_faults_stopped = true;
    if (!sim_has_feature(world, SIM_DISK_FAULTS) && !sim_has_feature(world, SIM_STORE_BITS)) return;
    for (unsigned i = 0; i < world->options.nodes; i++) repair_disks(world, i);
}

static void report_disk_faults(struct sim_world *world, FILE *file)
{
    const struct sim_disks *disks = world->disks;
    fprintf(file,
        "  disks: %llu slow, %llu full, %llu broken, %llu rotten (%llu refused), %llu errors of "
        "the store (%llu times wrong bits), %llu power failures, %llu temporary errors\n",
        (unsigned long long)disks->fault_counts[SLOW_DISK],
        (unsigned long long)disks->fault_counts[FULL_DISK],
        (unsigned long long)disks->fault_counts[IO_ERRORS],
        (unsigned long long)disks->fault_counts[BIT_ROT],
        (unsigned long long)disks->detected_rot_count,
        (unsigned long long)disks->fault_counts[STORE_ERRORS],
        (unsigned long long)disks->store_flip_count,
        (unsigned long long)disks->fault_counts[POWER_FAILURE],
        (unsigned long long)disks->fault_counts[TEMPORARY_ERRORS]);
}

const struct sim_actor_hooks sim_disks_actor = {
    .open = init_disk_faults,
    .report = report_disk_faults,
};
