/* Objects of a partition that no record names: retention dropped their segments, or a primary died
 * before it could name them. Its primary lists them, and tells the leader of `mycel`, whose next
 * manifest has them among what is dropped: so they are deleted as everything else is (PROTOCOL rule
 * 20), after the time for which manifests are kept that may need them.
 *
 * It waits until a manifest holds the partition as it was when it began to look: an older one may
 * be what a lost cluster comes back from. A name is never used twice; so what nobody names and this
 * primary is not about to name, nobody ever will.
 *
 * A busy partition drops segments all the time, so no manifest is ever up to date. Names grow, so
 * those below the oldest one that was in use when the wait began can be reported in any case. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "core/backup/backup.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"

#define LOOK_MS 60000
#define MORE_MS 2000 /* Until the next listing, if one had more than TOLD_MAX to report. */
/* Names in one report. A partition uploads one segment at a time, so it cannot drop this many
 * between two reports. The leader accepts 1 MiB of names for each manifest. */
#define TOLD_MAX 16000

struct looking {
    struct myco_core *core;
    uint64_t septum, epoch;
    struct core_tidy_start start;
    uint32_t index;
};

static void prefix_of(const struct core_part *part, char *out, size_t size)
{
    snprintf(out, size, "t/%" PRIx64 "/%u/", part->copy->septum, part->copy->index);
}

static uint64_t next_number(const struct myco_core *core)
{
    return core_persist_key_base(core) + core->streams->segments_named + 1;
}

void core_tier_name(struct core_part *part, char name[MYCO_SEGMENT_NAME_SIZE])
{
    char prefix[48];
    prefix_of(part, prefix, sizeof prefix);
    snprintf(name, MYCO_SEGMENT_NAME_SIZE, "%s%016" PRIx64 "-%" PRIu64, prefix, part->epoch,
        next_number(part->copy->core));
    part->copy->core->streams->segments_named++;
}

void core_tier_untidy(struct core_part *part)
{
    part->tidy_round++;
    if (!part->tidy_at_ms) part->tidy_at_ms = myco_now_ms(part->copy->core->env) + LOOK_MS;
}

/* A collision of two hashes only keeps an unused object for longer. */
static uint64_t name_hash(const char *name)
{
    return myco_hash(name, strlen(name));
}

/* Reads what core_tier_name() wrote. */
static bool parse_name(const char *name, uint64_t *epoch, uint64_t *number)
{
    const char *slash = strrchr(name, '/');
    char *end;
    if (!slash) return false;
    *epoch = strtoull(slash + 1, &end, 16);
    if (*end != '-') return false;
    *number = strtoull(end + 1, &end, 10);
    return !*end;
}

static bool precedes(uint64_t epoch, uint64_t number, const struct core_tidy_start *start)
{
    return epoch < start->epoch || (epoch == start->epoch && number < start->number);
}

static bool was_unused(const char *name, const struct core_tidy_start *start)
{
    uint64_t epoch, number;
    return parse_name(name, &epoch, &number) && precedes(epoch, number, start);
}

/* The name of a segment that is being uploaded is not kept here. It follows all that this primary
 * has recorded; if there are none, no name of its epoch counts as unused. */
static void begin_waiting(struct core_part *part)
{
    struct core_tidy_start *start = &part->tidy_start;
    part->tidy_offset = myco_hypha_committed(part->copy->hypha);
    *start = (struct core_tidy_start){
        .round = part->tidy_round, .epoch = part->epoch, .number = next_number(part->copy->core)};
    bool has_own = false;
    for (uint32_t i = 0; i < part->segment_count; i++) {
        uint64_t epoch, number;
        if (!parse_name(part->segments[i].name, &epoch, &number)) epoch = number = 0;
        has_own |= epoch == part->epoch;
        if (precedes(epoch, number, start)) start->epoch = epoch, start->number = number;
    }
    if (part->cooling && !has_own && start->epoch == part->epoch) start->number = 0;
}

static void listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct looking looking = *(struct looking *)data;
    struct myco_core *core = looking.core;
    struct myco_buf names = {0};
    uint32_t unnamed = 0;
    (void)message;
    myco_free(data);
    if (status) return; /* it looks again */
    struct core_hypha *copy = core_hypha_find(core, looking.septum, looking.index);
    struct core_part *part = copy ? copy->part : NULL;
    if (!part || part->epoch != looking.epoch) return;
    /* What is being put now is not named yet. */
    bool settled = part->tidy_round == looking.start.round && !part->cooling;
    size_t seen = 0;
    struct myco_map named = {0};
    for (uint32_t i = 0; i < part->segment_count; i++)
        myco_map_put(&named, name_hash(part->segments[i].name), part);
    for (size_t i = 0; i < count && unnamed < TOLD_MAX; i++) {
        if (!settled && !was_unused(infos[i].key, &looking.start)) continue;
        /* Reported objects stay listed until their grace period ends. */
        if (myco_map_get(&named, name_hash(infos[i].key)) || seen++ < part->tidy_reported) continue;
        myco_buf_str(&names, infos[i].key);
        unnamed++;
    }
    myco_map_free(&named);
    part->tidy_reported = unnamed == TOLD_MAX ? seen : 0;
    if (unnamed == TOLD_MAX) part->tidy_at_ms = myco_now_ms(core->env) + MORE_MS;
    if (unnamed) core_persist_unnamed(core, unnamed, &names);
    if (settled && !seen) part->tidy_at_ms = 0;
    myco_buf_free(&names);
}

void core_tier_tidy(struct core_part *part)
{
    struct myco_core *core = part->copy->core;
    struct myco_object *store = core_persist_store(core);
    uint64_t now = myco_now_ms(core->env);
    char prefix[48];
    if (!store || !part->tidy_at_ms || now < part->tidy_at_ms) return;
    if (!part->tidy_offset) begin_waiting(part);
    if (core_persist_offset(core, part->copy->septum, part->copy->index) < part->tidy_offset)
        return;
    struct looking *looking = myco_alloc(sizeof *looking);
    *looking = (struct looking){
        core, part->copy->septum, part->epoch, part->tidy_start, part->copy->index};
    part->tidy_at_ms = now + LOOK_MS;
    part->tidy_offset = 0;
    prefix_of(part, prefix, sizeof prefix);
    store->ops->list(store, prefix, listed, looking);
}
