/* Tracks every copy of every stream segment (segment_copies.c), and damages some (segment_damage.c).
 *
 * A copy is in a *place*: the disk of a host, which may be down, or the object store. Hosts are
 * numbered from 0, and the store follows the last one. Copies are compared frame by frame
 * (stream/segment_file.h), so a damaged copy still counts for its intact frames. */
#pragma once

#include "core/stream/segments.h"
#include "sim/world.h"

#define SIM_NO_PLACE UINT32_MAX

struct sim_segment {
    char name[MYCO_SEGMENT_NAME_SIZE], path[CORE_SEGMENT_PATH_SIZE];
    uint64_t stream, first;
    uint32_t partition;
    struct myco_buf bytes; /* The intact contents. */
    bool had_damaged_file, had_damaged_object;
    struct sim_segment_copy {
        uint64_t verified_ms; /* When a node last read all of it and found it intact, or 0. */
        bool is_damaged;      /* segment_damage.c has damaged it since then. */
    } copies[];               /* One for each place. */
};

struct sim_segment_copies {
    struct myco_map by_path;       /* Hash of the path → struct sim_segment. */
    struct sim_segment **segments; /* Oldest first. */
    size_t count;
    struct myco_map last_deleters; /* Hash of the path → 1 + the host that deleted its last copy. */
    uint64_t started_ms[SIM_NODES_MAX];
    struct myco_sim_random damage_random;
    uint64_t damage_end_ms;
};

extern const struct sim_actor_hooks sim_segment_copies_actor;

/* ── segment_copies.c ── */

static inline unsigned sim_store_place(const struct sim_world *world)
{
    return world->options.nodes;
}

/* Returns the copy's bytes, which are empty if there is no copy. */
struct myco_slice sim_copy_bytes(
    const struct sim_world *world, const struct sim_segment *segment, unsigned place);
/* Replaces a copy, or deletes it if `bytes` is NULL. */
void sim_copy_replace(const struct sim_world *world, const struct sim_segment *segment,
    unsigned place, const struct myco_slice *bytes);
bool sim_copy_is_intact(
    const struct sim_world *world, const struct sim_segment *segment, unsigned place);
/* Returns whether each frame is intact in some place other than `except`, or SIM_NO_PLACE. */
bool sim_segment_is_recoverable(
    const struct sim_world *world, const struct sim_segment *segment, unsigned except);
/* Returns the tracked segment, or NULL if none of its copies has been written yet. */
struct sim_segment *sim_segment_find(const struct sim_world *world, const char *name);
/* Returns the segment as its serving primary knows it, or NULL unless it has live messages. */
struct core_segment *sim_segment_on_primary(
    const struct sim_world *world, const struct sim_segment *segment);
/* Fails if a needed segment has lost its last copy, or counts as lost although it has one. */
void sim_segment_copies_check(struct sim_world *world);

/* ── segment_damage.c ── These do nothing without the feature `segment-damage`. */

void sim_segment_damage_start(struct sim_world *world, uint64_t duration_ms);
/* Reports all remaining damage to the nodes, and waits until they have repaired it. */
void sim_segment_damage_await_repair(struct sim_world *world);
/* Moves a partition away from a stopped node that has the only intact copy of a segment. */
void sim_segment_damage_with_absent_holder(struct sim_world *world);
