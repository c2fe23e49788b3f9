/* What goes into the next object of the store: the new records of hyphae whose primaries are here,
 * or their tables as a whole. Those are written a little in each turn of the loop, while writes go
 * on (store/shard_snapshot.c). */
#include <string.h>

#include "base/hash.h"
#include "core/backup/maintenance.h"
#include "core/backup/moves.h"
#include "core/shards/active.h"
#include "env/time_slice.h"
#include "store/shard_compare.h"

#define OBJECT_SIZE_MAX (8u * 1024 * 1024) /* a section that is larger stands alone */
#define PATIENCE_MAX_MS 500
#define RUN_SECTIONS    16 /* Consecutive small sections are merged from this many on. */
#define SEGMENTS_FACTOR 16 /* at most so many times as many sections as the plan says */

/* A whole table, when the sections are many and weigh as much: so what is written stays in
 * proportion to what is new. A primary that does not know what they weigh waits longer. */
static bool wants_snapshot(
    const struct core_hypha *copy, const struct persist_uploaded *known, uint32_t segments)
{
    if (!known || !known->to) return true;
    /* What the store holds of before a loss goes further than what is there now, or less far. */
    if (known->to < myco_hypha_set(copy->hypha)->floor) return true;
    if (known->sections < segments) return false;
    uint64_t table = myco_table_bytes(myco_hypha_table(copy->hypha));
    return known->appended >= table || known->sections >= SEGMENTS_FACTOR * segments;
}

/* Below level disk, a shard can lose records that the store already has. Its new records then do
 * not continue the stored ones, even if their offsets do. */
static bool has_diverged(const struct core_hypha *copy, const struct persist_uploaded *known)
{
    return known && known->epoch && myco_hypha_epoch_at(copy->hypha, known->to) != known->epoch;
}

static struct persist_uploaded *known_of(
    struct core_persist *persist, const struct core_hypha *copy, bool make)
{
    uint64_t key = persist_hypha_key(copy->septum, copy->index);
    struct persist_uploaded *known = myco_map_get(&persist->uploaded, key);
    if (!known && make) myco_map_put(&persist->uploaded, key, known = myco_alloc(sizeof *known));
    return known;
}

/* From here on it is in the section that was begun: what is committed later counts anew. */
static void note_begun(struct core_hypha *copy)
{
    copy->fresh_bytes = copy->fresh_writes = 0;
    copy->sent_bytes = copy->behind_bytes;
    copy->sent_ms = myco_now_ms(copy->core->env) + 1;
}

static void include_section(struct core_persist *persist, struct core_hypha *copy)
{
    struct persist_gather *gather = &persist->gather;
    struct persist_uploaded *known = known_of(persist, copy, true);
    struct myco_section *section = &gather->section;
    struct persist_vouch *vouch = &gather->vouch;
    bool appends = !section->snapshot && section->from == known->to;
    if (section->snapshot) known->appended = 0;
    if (appends) known->appended += section->size;
    if (appends && !known->run_sections) known->run_from = section->from, known->run_bytes = 0;
    known->run_sections =
        appends && section->size < PERSIST_SMALL_SIZE / 4 ? known->run_sections + 1 : 0;
    known->run_bytes += section->size;
    vouch->rewrites |= section->to <= known->to;
    if (!vouch->count || gather->patience_ms < vouch->patience_ms)
        vouch->patience_ms = (uint16_t)gather->patience_ms;
    vouch->sections = myco_realloc(vouch->sections, (vouch->count + 1) * sizeof *vouch->sections);
    vouch->sections[vouch->count++] =
        (struct persist_section){.septum = copy->septum, .hypha = copy->index, .section = *section};
}

static void end_section(struct core_persist *persist, struct core_hypha *copy)
{
    struct persist_gather *gather = &persist->gather;
    struct myco_section *section = &gather->section;
    section->size = gather->bytes.size - section->at;
    section->crc = myco_crc32c(
        section->crc, gather->bytes.data + gather->summed, gather->bytes.size - gather->summed);
    if (!persist_moves_hold(persist, copy)) include_section(persist, copy);
}

/* More of the table whose section is being written. */
static void go_on(struct core_persist *persist, struct core_hypha *copy)
{
    struct persist_gather *gather = &persist->gather;
    bool whole = false;
    int rc = copy && myco_hypha_serving(copy->hypha)
                 ? myco_image_read(gather->image, MYCO_TURN_PIECE, &gather->bytes, &whole)
                 : MYCO_ECANCELED;
    if (rc == 0 && !whole) {
        size_t size = gather->bytes.size - gather->summed;
        gather->section.crc =
            myco_crc32c(gather->section.crc, gather->bytes.data + gather->summed, size);
        gather->summed = gather->bytes.size;
        return;
    }
    if (rc == 0)
        end_section(persist, copy);
    else
        gather->bytes.size = gather->section.at; /* as if it had not been begun */
    myco_image_free(gather->image);
    gather->image = NULL;
    gather->hypha++;
}

/* Returns false if the records are no longer in memory. */
static bool add_records(struct core_persist *persist, struct core_hypha *copy, uint64_t from)
{
    struct persist_gather *gather = &persist->gather;
    gather->section.from = from;
    int rc = myco_hypha_export(copy->hypha, from, false, &gather->bytes, &gather->section.to);
    if (rc) return rc != MYCO_ENOTFOUND;
    note_begun(copy);
    end_section(persist, copy);
    return true;
}

static void begin_snapshot(struct core_persist *persist, struct core_hypha *copy)
{
    struct persist_gather *gather = &persist->gather;
    note_begun(copy);
    gather->section.snapshot = true;
    gather->section.from = 0;
    gather->image = myco_hypha_export_begin(copy->hypha, &gather->bytes);
}

/* Starts a section that replaces stored ones: those that the leader wants gone, or else a run of
 * small ones, before its first records leave memory. Returns false if it replaces nothing. */
static bool begin_rewrite(
    struct core_persist *persist, struct core_hypha *copy, struct persist_uploaded *known)
{
    if (known->rewrite) {
        bool is_small = myco_table_bytes(myco_hypha_table(copy->hypha)) < PERSIST_SMALL_SIZE;
        if (known->rewrite_from && add_records(persist, copy, known->rewrite_from)) return true;
        if (known->rewrite == PERSIST_REWRITE_REQUIRED || is_small) {
            begin_snapshot(persist, copy);
            return true;
        }
    }
    bool is_long = known->run_sections >= RUN_SECTIONS && known->run_bytes >= PERSIST_SMALL_SIZE;
    bool is_wanted = known->rewrite && known->run_sections > 1;
    if (!persist->leader_rewrites || !(is_long || is_wanted)) return false;
    /* Only the leader's request allows a section that adds no records. */
    if (!is_wanted && myco_hypha_committed(copy->hypha) == known->to) return false;
    known->run_sections = 0;
    return known->run_from < known->to && add_records(persist, copy, known->run_from);
}

static void begin_section(struct core_persist *persist, struct core_hypha *copy, uint32_t segments)
{
    struct persist_gather *gather = &persist->gather;
    enum persist_hold hold = persist_moves_release(persist, copy);
    if (hold == PERSIST_RELEASED) include_section(persist, copy);
    if (hold != PERSIST_NOT_HELD) return;
    struct persist_uploaded *known = known_of(persist, copy, false);
    uint64_t from = known ? known->to : 0, to = myco_hypha_committed(copy->hypha);
    bool diverged = has_diverged(copy, known);
    bool replaces = diverged && persist_may_shorten(persist, copy->septum);
    if (!replaces && (to < from || (to == from && !(known && known->rewrite)))) return;
    core_activate(copy);
    gather->summed = gather->bytes.size;
    gather->section = (struct myco_section){
        .at = gather->bytes.size, .epoch = myco_hypha_epoch(copy->hypha), .to = to};
    if (diverged || (to > from && wants_snapshot(copy, known, segments))) {
        begin_snapshot(persist, copy);
        return;
    }
    if (!begin_rewrite(persist, copy, known) && to > from && !add_records(persist, copy, from))
        begin_snapshot(persist, copy);
}

static struct persist_plan *plan_of(struct core_persist *persist, uint64_t septum)
{
    for (uint32_t i = 0; i < persist->plan_count; i++)
        if (persist->plans[i].septum == septum) return &persist->plans[i];
    return NULL;
}

/* How long the leader may wait for other nodes: only scheduled uploads can wait. */
static uint64_t patience_of(const struct core_persist *persist, const struct persist_plan *plan)
{
    bool is_scheduled = plan->due_ms && myco_now_ms(persist->core->env) >= plan->due_ms;
    if (!is_scheduled || plan->is_hurried || persist->flushed || persist->held_count) return 0;
    return plan->every_ms / 10 < PATIENCE_MAX_MS ? plan->every_ms / 10 : PATIENCE_MAX_MS;
}

/* Moves to the next septum that is due. Returns false at the end of the pass, or at a septum with
 * another retention, which needs an object of its own so that it can expire separately. */
static bool next_plan(struct core_persist *persist)
{
    struct persist_gather *gather = &persist->gather;
    for (; gather->plan < persist->plan_count; gather->plan++) {
        struct persist_plan *plan = &persist->plans[gather->plan];
        if (!persist->flushed && !persist_plan_due(persist, plan)) continue;
        if (gather->vouch.count && plan->retain_ms != gather->retain_ms) return false;
        gather->septum = plan->septum;
        gather->hypha = 0;
        gather->retain_ms = plan->retain_ms;
        gather->patience_ms = patience_of(persist, plan);
        plan->is_hurried = false;
        return true;
    }
    gather->all = true;
    return false;
}

/* One hypha, or a part of it. */
static void step(struct core_persist *persist)
{
    struct persist_gather *gather = &persist->gather;
    struct core_hypha *copy = core_hypha_find(persist->core, gather->septum, gather->hypha);
    const struct myco_septum_record *septum =
        myco_state_septum(persist->core->state, gather->septum);
    struct persist_plan *plan = plan_of(persist, gather->septum);
    if (gather->image) {
        go_on(persist, copy);
    } else if (!septum || !plan || gather->hypha >= septum->options.hyphae) {
        if (plan) persist_plan_done(persist, plan);
        gather->plan++;
        gather->septum = 0;
    } else {
        if (copy && !copy->loading_epoch && myco_hypha_serving(copy->hypha))
            begin_section(persist, copy, plan->snapshot_segments);
        gather->hypha += !gather->image;
    }
}

bool persist_gather_some(struct core_persist *persist)
{
    struct persist_gather *gather = &persist->gather;
    uint64_t began_ns = myco_now_ns(persist->core->env);
    size_t before = gather->bytes.size;
    if (!gather->busy) {
        /* A flush needs a whole pass that began after it did. */
        if (persist->flushed && !gather->flushes) persist_gather_free(persist);
        gather->flushes = persist->flushed != NULL;
    }
    gather->busy = true;
    while (gather->image || gather->bytes.size < OBJECT_SIZE_MAX) { /* the rest at the next tick */
        if (!gather->septum && !next_plan(persist)) break;
        step(persist);
        size_t done = gather->bytes.size > before ? gather->bytes.size - before : 0;
        if (myco_turn_over(persist->core->env, began_ns, done)) return false;
    }
    gather->busy = false;
    if (gather->bytes.size >= OBJECT_SIZE_MAX) gather->vouch.patience_ms = 0;
    return true;
}

void persist_gather_next(struct core_persist *persist)
{
    const struct persist_gather *gather = &persist->gather;
    struct persist_gather next = {.flushes = gather->flushes,
        .plan = gather->plan,
        .septum = gather->septum,
        .hypha = gather->hypha,
        .retain_ms = gather->retain_ms};
    bool finished = gather->all;
    persist_gather_free(persist);
    if (!finished) persist->gather = next;
}

void persist_gather_free(struct core_persist *persist)
{
    struct persist_gather *gather = &persist->gather;
    myco_image_free(gather->image);
    myco_buf_free(&gather->bytes);
    persist_vouch_free(&gather->vouch);
    memset(gather, 0, sizeof *gather);
}
