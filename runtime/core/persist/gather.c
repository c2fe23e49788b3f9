/* What goes into the next object of the store: the new records of hyphae whose primaries are here,
 * or their tables as a whole. Those are written a little in each turn of the loop, while writes go
 * on (store/hypha_image.c). */
#include <string.h>

#include "base/hash.h"
#include "core/hypha/copies.h"
#include "core/persist/persist.h"
#include "env/turn.h"

#define OBJECT_SIZE_MAX (8u * 1024 * 1024) /* a section that is larger stands alone */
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

static void end_section(struct core_persist *persist, struct core_hypha *copy)
{
    struct persist_gather *gather = &persist->gather;
    struct persist_uploaded *known = known_of(persist, copy, true);
    struct myco_section *section = &gather->section;
    struct persist_vouch *vouch = &gather->vouch;
    section->size = gather->bytes.size - section->at;
    section->crc = myco_crc32c(
        section->crc, gather->bytes.data + gather->summed, gather->bytes.size - gather->summed);
    known->appended = section->snapshot ? 0 : known->appended + section->size;
    vouch->sections = myco_realloc(vouch->sections, (vouch->count + 1) * sizeof *vouch->sections);
    vouch->sections[vouch->count++] =
        (struct persist_section){.septum = copy->septum, .hypha = copy->index, .section = *section};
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

static void begin_section(struct core_persist *persist, struct core_hypha *copy, uint32_t segments)
{
    struct persist_gather *gather = &persist->gather;
    const struct persist_uploaded *known = known_of(persist, copy, false);
    uint64_t from = known ? known->to : 0, to = myco_hypha_committed(copy->hypha);
    if (to <= from) return;
    bool snapshot = wants_snapshot(copy, known, segments);
    gather->summed = gather->bytes.size;
    gather->section = (struct myco_section){.snapshot = snapshot,
        .at = gather->bytes.size,
        .epoch = myco_hypha_epoch(copy->hypha),
        .from = snapshot ? 0 : from,
        .to = to};
    int rc = snapshot ? MYCO_ENOTFOUND
                      : myco_hypha_export(copy->hypha, from, false, &gather->bytes, &to);
    if (rc && rc != MYCO_ENOTFOUND) return;
    note_begun(copy);
    if (rc == 0) {
        end_section(persist, copy);
        return;
    }
    gather->section.snapshot = true;
    gather->section.from = 0;
    gather->image = myco_hypha_export_begin(copy->hypha, &gather->bytes);
}

static struct persist_plan *plan_of(struct core_persist *persist, uint64_t septum)
{
    for (uint32_t i = 0; i < persist->plan_count; i++)
        if (persist->plans[i].septum == septum) return &persist->plans[i];
    return NULL;
}

/* The next septum that is due and was not looked at; false: there is none. */
static bool next_plan(struct core_persist *persist)
{
    struct persist_gather *gather = &persist->gather;
    for (; gather->plan < persist->plan_count; gather->plan++) {
        struct persist_plan *plan = &persist->plans[gather->plan];
        if (!persist->flushed && !persist_plan_due(persist, plan)) continue;
        gather->septum = plan->septum;
        gather->hypha = 0;
        return true;
    }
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
        gather->all = !gather->septum && !next_plan(persist);
        if (gather->all) break;
        step(persist);
        size_t done = gather->bytes.size > before ? gather->bytes.size - before : 0;
        if (myco_turn_over(persist->core->env, began_ns, done)) return false;
    }
    gather->busy = false;
    return true;
}

void persist_gather_next(struct core_persist *persist)
{
    const struct persist_gather *gather = &persist->gather;
    struct persist_gather next = {.flushes = gather->flushes,
        .plan = gather->plan,
        .septum = gather->septum,
        .hypha = gather->hypha};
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
