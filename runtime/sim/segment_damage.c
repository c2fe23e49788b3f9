/* Flips bits in the files and objects of stream segments, truncates them and deletes them, while
 * the other faults go on. Each frame stays intact in at least one place, which may be a stopped
 * node or a copy that is damaged elsewhere. So the cluster must lose no message. */
#include "core/stream/stream.h"
#include "sim/segment_copies.h"
#include "sim/segments.h"

#define DAMAGE_INTERVAL_MS 40
#define RECENT_SEGMENTS    48 /* Damage hits the newest segments, as older ones may be offloaded. */
#define REPAIR_POLL_MS     250
#define ABSENCE_MS         8000  /* Long enough for a move, and for several attempts to fetch. */
#define CLEANUP_MS         12000 /* Long enough for a returning node to check its files twice. */

static uint64_t random_below(struct sim_world *world, uint64_t bound)
{
    return myco_sim_random_below(&world->segment_copies->damage_random, bound);
}

/* Damages a copy in a random way, unless that would destroy the last intact copy of a frame. */
static void damage_copy(struct sim_world *world, struct sim_segment *segment, unsigned place)
{
    struct myco_slice old = sim_copy_bytes(world, segment, place);
    if (!old.size) return;
    uint8_t *bytes = myco_memdup(old.data, old.size);
    struct myco_slice copy = myco_bytes(bytes, old.size);
    /* Most bytes belong to the first frame, so the end is chosen more often than by chance. */
    size_t position = random_below(world, 2) ? random_below(world, copy.size)
                                             : copy.size - 1 - random_below(world, copy.size) % 64;
    uint64_t kind = random_below(world, 4);
    bytes[position] ^= 1;
    sim_copy_replace(world, segment, place,
        kind == 0   ? NULL
        : kind == 1 ? &(struct myco_slice){bytes, position}
                    : &copy);
    bytes[position] ^= 1;
    if (sim_segment_is_recoverable(world, segment, SIM_NO_PLACE)) {
        bool is_object = place == sim_store_place(world);
        myco_sim_note(world->sim, is_object ? 0 : place, "%s is damaged",
            is_object ? segment->name : segment->path);
        segment->copies[place].is_damaged = !sim_copy_is_intact(world, segment, place);
        *(is_object ? &segment->had_damaged_object : &segment->had_damaged_file) = true;
        sim_mark_exercised(world, SIM_SEGMENT_DAMAGE);
        if (world->wiped_cluster_incarnation) sim_reach(world, SIM_MARK_RESTORED_AND_DAMAGED);
    } else {
        sim_copy_replace(world, segment, place, &copy);
    }
    myco_free(bytes);
}

static void damage_random_segment(void *data)
{
    struct sim_world *world = data;
    const struct sim_segment_copies *all = world->segment_copies;
    if (myco_sim_now_ms(world->sim) >= all->damage_end_ms) return;
    myco_sim_schedule(world->sim, DAMAGE_INTERVAL_MS * MYCO_SIM_MS, damage_random_segment, world);
    if (!all->count) return;
    struct sim_segment *segment =
        all->segments[all->count - 1 - random_below(world, RECENT_SEGMENTS) % all->count];
    unsigned place_count = sim_store_place(world) + 1;
    for (unsigned i = 0; i < place_count; i++)
        damage_copy(world, segment, (unsigned)random_below(world, place_count));
    for (unsigned host = 0; host < world->options.nodes; host++)
        if (!world->nodes[host].core && !sim_segment_is_recoverable(world, segment, host) &&
            segment->had_damaged_file)
            sim_reach(world, SIM_MARK_LAST_COPY_STOPPED);
}

void sim_segment_damage_start(struct sim_world *world, uint64_t duration_ms)
{
    if (!sim_has_feature(world, SIM_SEGMENT_DAMAGE)) return;
    world->segment_copies->damage_end_ms = myco_sim_now_ms(world->sim) + duration_ms;
    myco_sim_schedule(world->sim, 0, damage_random_segment, world);
}

/* Reports a replica's damaged copies, as the scrub and the verification of the backup would in
 * time. Returns one of them, or NULL if all are intact. */
static const struct sim_segment *report_damage(
    const struct sim_node *node, const struct core_replica *replica)
{
    const struct sim_world *world = node->world;
    const struct sim_segment *damaged = NULL;
    bool checks_store = world->options.has_store && myco_shard_is_serving(replica->shard);
    MYCO_OFFSET_RUNS_EACH (run, &replica->stream.partition->storage.segments, 1) {
        struct core_segment *segment = run.value;
        const struct sim_segment *tracked = sim_segment_find(world, segment->record.name);
        if (!tracked) continue;
        if (core_segment_is(segment, CORE_MISSING) ||
            (core_segment_has_file(segment) && !sim_copy_is_intact(world, tracked, node->host))) {
            core_segment_files_on_read_error(segment, MYCO_ECORRUPT);
            damaged = tracked;
        }
        if (checks_store && tracked->copies[sim_store_place(world)].is_damaged) {
            /* The checker of the copies judges whether the segment is lost. */
            (void)core_stream_on_corrupt_object(
                replica, segment->record.last, segment->record.name);
            damaged = tracked;
        }
    }
    return damaged;
}

/* Returns a segment that may still have a damaged copy in use, or NULL. */
static const struct sim_segment *find_unrepaired_segment(const struct sim_world *world)
{
    const struct sim_segment_copies *all = world->segment_copies;
    const struct sim_segment *damaged = NULL;
    /* Only a serving primary knows whether an object is needed. A new one must be told of the
     * damage again, because pending uploads are not logged. */
    for (size_t i = 0; i < all->count; i++) {
        const struct sim_segment *segment = all->segments[i];
        if (segment->copies[sim_store_place(world)].is_damaged &&
            !sim_find_partition(world, segment->stream, segment->partition))
            damaged = segment;
    }
    for (unsigned i = 0; i < world->options.nodes; i++) {
        if (!world->nodes[i].core) continue;
        MYCO_MAP_EACH (const struct core_replica, replica, &world->nodes[i].core->replicas) {
            if (replica->replication.frozen_barrier || !replica->stream.partition ||
                replica->stream.partition->rebuild)
                continue;
            const struct sim_segment *found = report_damage(&world->nodes[i], replica);
            if (found) damaged = found;
        }
    }
    /* Damaged files that no running replica uses must be deleted. */
    for (size_t i = 0; i < all->count; i++)
        for (unsigned host = 0; host < world->options.nodes; host++)
            if (all->segments[i]->copies[host].is_damaged &&
                sim_copy_bytes(world, all->segments[i], host).size)
                damaged = all->segments[i];
    return damaged;
}

void sim_segment_damage_await_repair(struct sim_world *world)
{
    if (!sim_has_feature(world, SIM_SEGMENT_DAMAGE)) return;
    sim_await_recovery(world, sim_all_nodes_ready, "a node does not become ready after healing");
    const struct sim_segment *damaged;
    for (unsigned ms = 0; !world->violation[0] && (damaged = find_unrepaired_segment(world));
         ms += REPAIR_POLL_MS) {
        if (ms >= SIM_RECOVERY_MS) sim_fail(world, "%s is not repaired", damaged->path);
        sim_run_for(world, REPAIR_POLL_MS);
    }
}

static void on_drained(const struct myco_result *result, void *data)
{
    *(int *)data = result->status;
}

static bool has_status(void *data)
{
    return *(int *)data <= 0;
}

/* Returns whether the command succeeded. */
static bool set_draining(struct sim_world *world, const struct sim_node *node, bool is_draining)
{
    int *status = sim_alloc(world, sizeof *status);
    for (unsigned waited_ms = 0; waited_ms < SIM_RECOVERY_MS; waited_ms += REPAIR_POLL_MS) {
        struct myco_core *core = sim_find_usable_core(world, node->host + 1);
        if (!core) return false;
        *status = 1;
        myco_core_drain(core, core_member_name_or(core, node->identity.id, ""), !is_draining, 0,
            on_drained, status);
        if (!sim_run_until(world, has_status, status, SIM_RECOVERY_MS)) return false;
        if (*status != MYCO_EFULL) break; /* A small window of commands is often full. */
        sim_run_for(world, REPAIR_POLL_MS);
    }
    return *status == 0;
}

/* Returns the newest segment of which the host has an intact file that is in use, or NULL. */
static struct sim_segment *find_segment_on_host(const struct sim_world *world, unsigned host)
{
    for (size_t i = world->segment_copies->count; i-- > 0;) {
        struct sim_segment *segment = world->segment_copies->segments[i];
        if (sim_copy_is_intact(world, segment, host) && sim_segment_on_primary(world, segment))
            return segment;
    }
    return NULL;
}

void sim_segment_damage_with_absent_holder(struct sim_world *world)
{
    if (!sim_has_feature(world, SIM_SEGMENT_DAMAGE) || world->options.nodes < 3 ||
        world->violation[0] || random_below(world, 2))
        return;
    struct sim_node *holder = &world->nodes[random_below(world, world->options.nodes)];
    sim_actors_stop(world);
    bool is_draining = set_draining(world, holder, true);
    struct sim_segment *segment = find_segment_on_host(world, holder->host);
    if (is_draining && segment) {
        sim_node_restart(holder, ABSENCE_MS);
        for (unsigned place = 0; place <= sim_store_place(world); place++)
            if (place != holder->host) damage_copy(world, segment, place);
        sim_run_for(world, ABSENCE_MS - 1);
        const struct core_segment *needed = sim_segment_on_primary(world, segment);
        if (needed && !sim_segment_is_recoverable(world, segment, holder->host) &&
            !myco_set_has_in_sync(
                myco_shard_replica_set(needed->partition->replica->shard), holder->identity.id, 0))
            sim_reach(world, SIM_MARK_HOLDER_RETURNED);
        sim_run_for(world, CLEANUP_MS);
        sim_segment_damage_await_repair(world);
    }
    if (!set_draining(world, holder, false)) sim_fail(world, "a drain cannot be undone");
}
