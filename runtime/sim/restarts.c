/* `mycorrizal sim --restarts`: checks that a damaged disk loses no data while a replica is intact.
 *
 * Clients write unique keys (unique_writes.c). In each round, one node is killed, alone or with the
 * others, and its disk is damaged before it starts again. These invariants are checked:
 * - Every acknowledged key can be read after the round.
 * - No primary serves a shard while it lacks committed writes (invariants.c).
 * - A stream never assigns an offset twice, although its newest message is deleted in each round.
 * - All remaining messages can be read, and each replica has all its segment files again.
 * - The cluster becomes fully replicated again without an operator.
 *
 * The last round resets a Raft follower's disk to an earlier run, under the same leader. */
#include <stdio.h>
#include <string.h>

#include "core/stream/stream.h"
#include "env/sim/disk_damage.h"
#include "sim/harsh/harsh.h"
#include "sim/segments.h"
#include "sim/unique_writes.h"
#include "stream/message_codec.h"
#include "stream/offsets.h"

#define ROUND_COUNT        12
#define MESSAGES_PER_ROUND 40
#define TIMEOUT_MS         10000
#define REJOIN_TIMEOUT_MS  15000

enum disk_damage {
    TRUNCATED_JOURNAL,
    DELETED_JOURNAL,
    OLDER_SEGMENT,
    OLDER_JOURNAL,
    OLDER_DIRECTORY,
    CORRUPTED_JOURNAL,
    TORN_STREAM_FILES,
    LOST_STREAM_FILES,
    OLDER_STREAM_FILES,
    TRUNCATED_RAFT_LOG, /* Only with the feature lost-synced-data. */
    DAMAGE_COUNT
};
static const char *const damage_names[DAMAGE_COUNT] = {"a truncated journal", "a deleted journal",
    "an older segment", "an older journal", "an older directory", "a corrupted journal",
    "torn stream files", "lost stream files", "older stream files", "a truncated Raft log"};

enum outage_kind {
    OUTAGE_ALONE,    /* The damaged node restarts before the others notice. */
    OUTAGE_ALL,      /* All nodes are killed, and start at about the same time. */
    OUTAGE_PROMOTED, /* Another node is killed too and stays down, so the damaged one takes over. */
    OUTAGE_OTHER_LATE, /* All nodes are killed, and one of the intact nodes starts late. */
    OUTAGE_COUNT
};
static const char *const outage_names[OUTAGE_COUNT] = {
    "alone", "with all nodes", "while another node dies", "with all nodes, one of them late"};

struct restarts_run {
    struct sim_world *world;
    struct sim_writers *writers;
    struct myco_sim_random random;
    uint64_t stream_id, newest_offset;
    struct myco_offsets messages; /* Maps each offset to the number in its message's payload. */
    uint64_t sent_count;
    struct myco_result result;
    bool has_result;
};

static uint64_t random_between(struct restarts_run *run, uint64_t low, uint64_t high)
{
    return myco_sim_random_between(&run->random, low, high);
}

static bool has_violation(const struct restarts_run *run)
{
    return run->world->violation[0] != 0;
}

static void wait_or_fail(struct restarts_run *run, bool (*is_done)(void *data), const char *failure)
{
    if (!sim_run_until(run->world, is_done, run, SIM_RECOVERY_MS))
        sim_fail(run->world, "%s", failure);
}

static bool is_holder_generation_current(
    const struct sim_world *world, const struct myco_replica_holder *holder)
{
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (world->nodes[i].identity.id == holder->node)
            return world->nodes[i].identity.generation == holder->generation;
    return false;
}

static bool is_fully_replicated(
    const struct sim_world *world, const struct myco_septum_record *septum)
{
    for (uint32_t h = 0; h < septum->options.shard_count; h++) {
        const struct myco_replica_set *set = &septum->shards[h].set;
        if (set->in_sync_count != septum->options.replica_count || set->joining_count) return false;
        for (uint8_t i = 0; i < set->in_sync_count; i++)
            if (!is_holder_generation_current(world, &set->in_sync[i])) return false;
    }
    return true;
}

/* Returns true if the next disk may be damaged: every node has verified its replicas, all shards
 * are fully replicated, and all voters are running. */
static bool is_cluster_healthy(void *data)
{
    struct restarts_run *run = data;
    struct sim_world *world = run->world;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct myco_core *core = world->nodes[i].core;
        if (!core || !myco_core_is_ready(core) || world->nodes[i].has_failed) return false;
        if (myco_state_is_unverified(core->state, core->identity.id)) return false;
        if (!myco_state_septum(core->state, sim_writers_septum_id(run->writers))) return false;
        for (uint32_t s = 0; s < core->state->septum_count; s++)
            if (!is_fully_replicated(world, core->state->septa[s])) return false;
        if (!sim_voters_are_running(world, core)) return false;
    }
    return sim_segments_are_intact(world);
}

static void on_result(const struct myco_result *result, void *data)
{
    struct restarts_run *run = data;
    run->result = (struct myco_result){.status = result->status, .version = result->version};
    run->has_result = true;
}

static bool has_result(void *data)
{
    return ((struct restarts_run *)data)->has_result;
}

/* Waits for the pending stream operation to succeed, and returns the version in its result. */
static uint64_t await_result(struct restarts_run *run, const char *description)
{
    wait_or_fail(run, has_result, "an operation on the stream does not end");
    run->has_result = false;
    if (run->result.status)
        sim_fail(run->world, "%s failed: %s", description, myco_errname(run->result.status));
    return run->result.version;
}

/* Appends enough messages to fill segments, whose files the imminent crash leaves incomplete. */
static void append_messages(struct restarts_run *run)
{
    for (unsigned i = 0; i < MESSAGES_PER_ROUND && !has_violation(run); i++) {
        uint64_t payload[24] = {++run->sent_count};
        struct core_append message = {.subject = myco_str("tea"),
            .id = myco_bytes(payload, sizeof *payload),
            .data = myco_bytes(payload, sizeof payload),
            .timeout_ms = TIMEOUT_MS};
        core_stream_append(run->world->nodes[0].core, run->stream_id, &message, on_result, run);
        uint64_t offset = await_result(run, "an append");
        if (offset)
            myco_offsets_add(&run->messages, offset, offset, (void *)(uintptr_t)run->sent_count);
    }
}

static void read_messages(struct restarts_run *run)
{
    MYCO_OFFSET_RUNS_EACH (entry_run, &run->messages, 1) {
        struct myco_stream_entry entry;
        uint64_t number = 0;
        if (has_violation(run)) return;
        if (sim_read_message(run->world, run->stream_id, 0, entry_run.first, &entry))
            memcpy(&number, entry.data.data, sizeof number);
        if (number != (uintptr_t)entry_run.value)
            sim_fail(run->world, "message %llu is lost", (unsigned long long)entry_run.first);
    }
}

static void append_then_delete_message(struct restarts_run *run, unsigned round)
{
    char id[16];
    if (has_violation(run)) return;
    struct myco_core *core = run->world->nodes[0].core;
    snprintf(id, sizeof id, "m%u", round);
    struct core_append message = {
        .subject = myco_str("tea"), .id = myco_str(id), .timeout_ms = TIMEOUT_MS};
    core_stream_append(core, run->stream_id, &message, on_result, run);
    struct myco_position position = {.offset = await_result(run, "an append")};
    if (position.offset <= run->newest_offset)
        sim_fail(run->world, "the stream assigned offset %llu again",
            (unsigned long long)position.offset);
    if (has_violation(run)) return;
    run->newest_offset = position.offset;
    core_stream_delete_message(core, run->stream_id, &position, TIMEOUT_MS, on_result, run);
    await_result(run, "deleting a message");
}

static void apply_damage(struct restarts_run *run, struct myco_disk *disk, enum disk_damage damage,
    const struct myco_sim_disk_image *backup, const char *segment)
{
    uint64_t offset = random_between(run, 0, myco_sim_disk_used_size(disk, segment) - 1);
    switch (damage) {
    case TRUNCATED_RAFT_LOG:
    case TRUNCATED_JOURNAL: myco_sim_disk_truncate(disk, segment, offset); break;
    case DELETED_JOURNAL: myco_sim_disk_delete_by_prefix(disk, "journal/"); break;
    case OLDER_SEGMENT: myco_sim_disk_roll_back(disk, backup, segment); break;
    case OLDER_JOURNAL: myco_sim_disk_roll_back(disk, backup, "journal/"); break;
    case OLDER_DIRECTORY: myco_sim_disk_roll_back(disk, backup, ""); break;
    case TORN_STREAM_FILES: sim_segments_truncate(disk, &run->random); break;
    case LOST_STREAM_FILES: myco_sim_disk_delete_by_prefix(disk, "streams/"); break;
    case OLDER_STREAM_FILES: myco_sim_disk_roll_back(disk, backup, "streams/"); break;
    default:
        /* An empty segment has no bit to flip, and the node then restarts undamaged. */
        (void)myco_sim_disk_flip_bit(disk, segment, offset, (unsigned)random_between(run, 0, 7));
    }
}

static void kill_and_restart(struct restarts_run *run, unsigned host, uint64_t downtime_ms)
{
    myco_sim_crash_kind(
        run->world->sim, host, random_between(run, 0, 1) ? MYCO_SIM_KILL : MYCO_SIM_POWER_LOSS);
    sim_node_restart(&run->world->nodes[host], downtime_ms);
}

static void kill_nodes(struct restarts_run *run, unsigned victim, enum outage_kind outage)
{
    unsigned node_count = run->world->options.nodes;
    unsigned other_host = (victim + (unsigned)random_between(run, 1, node_count - 1)) % node_count;
    bool kills_all = outage == OUTAGE_ALL || outage == OUTAGE_OTHER_LATE;
    kill_and_restart(run, victim, random_between(run, 1, outage == OUTAGE_ALL ? 1000 : 100));
    for (unsigned i = 0; i < node_count; i++) {
        if (i == other_host && (outage == OUTAGE_PROMOTED || outage == OUTAGE_OTHER_LATE))
            kill_and_restart(run, i, random_between(run, 3000, 8000));
        else if (i != victim && kills_all)
            kill_and_restart(run, i, random_between(run, 1, 1000));
    }
}

static void damage_one_disk(struct restarts_run *run)
{
    struct sim_world *world = run->world;
    unsigned victim_host = (unsigned)random_between(run, 0, world->options.nodes - 1);
    enum disk_damage damage = (enum disk_damage)random_between(run, 0, OLDER_STREAM_FILES);
    if (sim_has_feature(world, SIM_LOST_SYNCED_DATA) && random_between(run, 0, 1))
        damage = TRUNCATED_RAFT_LOG;
    enum outage_kind outage = (enum outage_kind)random_between(run, 0, OUTAGE_COUNT - 1);
    struct myco_disk *disk = myco_sim_disk(world->sim, victim_host);
    char segment_path[SIM_LOG_PATH_MAX];
    sim_writers_start(run->writers);
    sim_run_for(world, random_between(run, 50, 300));
    struct myco_sim_disk_image *backup = myco_sim_disk_copy_image(disk);
    if (random_between(run, 0, 3) == 0) { /* Make the disk backup stem from an earlier run. */
        kill_and_restart(run, victim_host, 1);
        wait_or_fail(run, is_cluster_healthy, "a node does not recover from an ordinary restart");
    }
    sim_run_for(world, random_between(run, 100, 600));
    append_messages(run);
    if (!has_violation(run)) {
        sim_find_newest_log(disk, damage == TRUNCATED_RAFT_LOG, segment_path);
        kill_nodes(run, victim_host, outage);
        myco_sim_note(world->sim, victim_host, "restarts %s, with %s", outage_names[outage],
            damage_names[damage]);
        apply_damage(run, disk, damage, backup, segment_path);
        world->nodes[victim_host].has_damaged_disk = true;
    }
    wait_or_fail(run, is_cluster_healthy, "the cluster does not recover from a damaged disk");
    world->nodes[victim_host].has_damaged_disk = false;
    sim_writers_stop(run->writers);
    myco_sim_disk_image_free(backup);
}

/* Reverts a Raft follower's data directory, so that it lacks entries that it has acknowledged. */
static void roll_back_follower(struct restarts_run *run)
{
    struct sim_world *world = run->world;
    if (has_violation(run)) return;
    unsigned victim_host = (unsigned)random_between(run, 0, world->options.nodes - 1);
    if (myco_raft_log_is_leader(world->nodes[victim_host].core->log))
        victim_host = (victim_host + 1) % world->options.nodes;
    struct myco_disk *disk = myco_sim_disk(world->sim, victim_host);
    struct myco_sim_disk_image *backup = myco_sim_disk_copy_image(disk);
    sim_writers_start(run->writers);
    /* Restart only once after the backup: gossip rejects a node rolled back further than that. */
    kill_and_restart(run, victim_host, 1);
    wait_or_fail(run, is_cluster_healthy, "a node does not recover from an ordinary restart");
    if (!has_violation(run)) {
        kill_and_restart(run, victim_host, random_between(run, 1, 100));
        myco_sim_note(
            world->sim, victim_host, "restarts alone, with a directory from an earlier run");
        myco_sim_disk_roll_back(disk, backup, "");
        world->nodes[victim_host].has_damaged_disk = true;
    }
    if (!sim_run_until(world, is_cluster_healthy, run, REJOIN_TIMEOUT_MS))
        sim_fail(world, "a follower whose directory was rolled back does not rejoin in time");
    world->nodes[victim_host].has_damaged_disk = false;
    sim_writers_stop(run->writers);
    myco_sim_disk_image_free(backup);
}

static void run_restart_rounds(struct restarts_run *run, const char *stream_spec)
{
    wait_or_fail(run, is_cluster_healthy, "the septum cannot be created");
    if (has_violation(run)) return;
    myco_core_stream_open(
        run->world->nodes[0].core, "log", stream_spec, TIMEOUT_MS, on_result, run);
    run->stream_id = await_result(run, "creating a stream");
    wait_or_fail(run, is_cluster_healthy, "the stream is not replicated");
    append_then_delete_message(run, 0);
    for (unsigned round = 1; round <= ROUND_COUNT && !has_violation(run); round++) {
        if (round < ROUND_COUNT)
            damage_one_disk(run);
        else
            roll_back_follower(run);
        if (!sim_writers_read_back(run->writers))
            sim_fail(run->world, "acknowledged keys cannot be read after a restart");
        read_messages(run);
        append_then_delete_message(run, round);
    }
    if (!sim_writers_acked_count(run->writers)) sim_fail(run->world, "no write was acknowledged");
}

void sim_restarts_run_seed(const struct sim_options *options, struct sim_outcome *outcome)
{
    const char *replicas_option = options->seed % 2 ? "replicas=2" : "replicas=1";
    char spec[64];
    struct restarts_run run = {.world = sim_world_new(options)};
    myco_sim_random_init(&run.random, options->seed, 97);
    for (unsigned i = 0; i < options->nodes; i++) run.world->nodes[i].is_old_version = false;
    snprintf(spec, sizeof spec, "kind=durable hyphae=6 %s", replicas_option);
    run.writers = sim_writers_new(run.world,
        &(struct sim_writers_options){.septum_name = "kept", .spec = spec, .writers_per_node = 1});
    sim_start_checks(run.world);
    if (sim_form_cluster(run.world)) run_restart_rounds(&run, replicas_option);
    sim_finish_run(run.world, outcome);
    if (!options->quiet) sim_writers_report(run.writers, stdout);
    sim_world_free(run.world);
    sim_writers_free(run.writers);
    myco_offsets_free(&run.messages);
}
