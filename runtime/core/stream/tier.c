/* Old messages of a stream go to the object store: with the option `memory`, a partition whose
 * table weighs more moves its oldest messages, a segment at a time.
 *
 *      segments, in the store         │ the table, in memory and on disks
 *     ────────────────────────────────┼──────────────────────────────────
 *     first                       cold│hot                            last
 *
 * The happy path: the primary puts the object under a name that nobody used before, then writes the
 * record of it into the partition's log, and only when that is committed deletes the messages from
 * the table. So each message is always in one of the two, every copy knows where, and a primary
 * that was replaced can name nothing: its log refuses. How it fails: the store is away: the
 * messages stay, and once twice the memory is used new ones wait. The primary dies between the
 * object and its record: nobody names the object, and core/stream/tier_cleanup.c finds it. Retention
 * drops whole segments; their objects stay as long as a manifest that is kept may need them. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "core/backup/backup.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"
#include "core/stream/removal.h"

#define SEGMENT_SIZE_MAX (4u * 1024 * 1024)
#define AGAIN_MS         1000
#define DELETES_MAX      2048 /* on their way into the log */
#define DROPS_MAX        64   /* segments at once */

/* ── the list ── sorted by offset */

/* How many end before `offset`. */
static uint32_t ending_before(const struct core_part *part, uint64_t offset)
{
    uint32_t low = 0, high = part->segment_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (part->segments[middle].last < offset)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct myco_segment *core_tier_segment(const struct core_part *part, uint64_t offset)
{
    uint32_t at = ending_before(part, offset);
    bool there = at < part->segment_count && part->segments[at].first <= offset;
    return there ? &part->segments[at] : NULL;
}

uint64_t core_tier_cold(const struct core_part *part)
{
    return part->segment_count ? part->segments[part->segment_count - 1].last : 0;
}

static uint64_t record_cost(const struct core_part *part, const struct myco_segment *segment)
{
    return myco_table_cost(myco_hypha_table(part->copy->hypha), MYCO_SEGMENT_KEY_SIZE,
        myco_segment_record_size(segment), 0);
}

/* Bytes of what can go to the store: the records of what is there already stay, however many. */
static uint64_t hot_bytes(const struct core_part *part)
{
    uint64_t all = core_part_bytes(part);
    return all > part->named ? all - part->named : 0;
}

/* Applies the removals that `segment` has in addition to `known`, which may be NULL. */
static void apply_removals(
    struct core_part *part, const struct myco_segment *segment, const uint8_t *known)
{
    part->segments_changed = true;
    for (uint64_t at = segment->first; segment->gone && at <= segment->last; at++) {
        uint64_t bit = at - segment->first, first = at;
        if (segment->gone[bit / 8] == (known ? known[bit / 8] : 0)) {
            at += 7 - bit % 8;
            continue;
        }
        while (myco_segment_is_gone(segment, at)) at++;
        if (at > first) core_part_removed(part, first, at - 1);
    }
}

void core_tier_add(struct core_part *part, struct myco_slice record)
{
    struct myco_segment segment;
    if (!myco_segment_read(record, &segment)) {
        MYCO_ERROR(part->copy->core->env->log, "cytoplasm",
            "the metadata of a stream segment is malformed: its messages cannot be read",
            "partition=%u", part->copy->index);
        return;
    }
    uint32_t at = ending_before(part, segment.first);
    part->named += record_cost(part, &segment);
    if (at < part->segment_count && part->segments[at].first == segment.first) {
        part->named -= record_cost(part, &part->segments[at]);
        apply_removals(part, &segment, part->segments[at].gone);
        myco_segment_free(&part->segments[at]); /* a message was taken out of it */
        part->segments[at] = segment;
        return;
    }
    if (part->recount) myco_offsets_add(&part->live, segment.first, segment.last, NULL);
    if (part->hot > core_tier_cold(part) && part->hot < segment.first) part->hot = segment.first;
    apply_removals(part, &segment, NULL);
    part->segments =
        myco_realloc(part->segments, (part->segment_count + 1) * sizeof *part->segments);
    memmove(&part->segments[at + 1], &part->segments[at],
        (part->segment_count++ - at) * sizeof *part->segments);
    part->segments[at] = segment;
    part->stored += segment.size;
}

static void remove_segment(struct core_part *part, uint64_t first)
{
    struct myco_segment *segment = core_tier_segment(part, first);
    if (!segment) return;
    uint32_t at = (uint32_t)(segment - part->segments);
    part->stored -= segment->size;
    part->named -= record_cost(part, segment);
    myco_segment_free(segment);
    memmove(segment, segment + 1, (--part->segment_count - at) * sizeof *segment);
}

void core_tier_committed(struct core_part *part, const struct myco_write *write)
{
    uint64_t first = myco_segment_first(write->key);
    if (!first) return;
    if (write->op == MYCO_OP_PUT) {
        core_tier_add(part, write->value);
        if (first == part->cooling) part->cooling = 0;
    } else {
        remove_segment(part, first);
        core_tier_untidy(part);
    }
    core_tier_due(part);
}

void core_tier_free(struct core_part *part)
{
    for (uint32_t i = 0; i < part->segment_count; i++) myco_segment_free(&part->segments[i]);
    myco_free(part->segments);
}

/* ── moving the oldest ── */

struct cooling {
    struct myco_core *core;
    uint64_t septum, epoch;
    uint32_t index;
    struct myco_segment segment;
};

static struct core_part *part_of(const struct cooling *cooling)
{
    struct core_hypha *copy = core_hypha_find(cooling->core, cooling->septum, cooling->index);
    struct core_part *part = copy ? copy->part : NULL;
    bool same = part && part->epoch == cooling->epoch && part->cooling == cooling->segment.first;
    return same ? part : NULL;
}

/* Marks the offsets whose messages were removed before or during the upload. */
static void mark_gaps(const struct core_part *part, struct myco_segment *segment)
{
    uint64_t at = segment->first;
    MYCO_RUNS_EACH (run, &part->live, at > part->dropping ? at : part->dropping) {
        if (run.first > segment->last) break;
        while (at < run.first) myco_segment_add_gone(segment, at++);
        at = run.last + 1;
    }
    while (at <= segment->last) myco_segment_add_gone(segment, at++);
    MYCO_OFFSETS_EACH (offset, &part->removing, segment->first, segment->last)
        myco_segment_add_gone(segment, offset);
    /* Without the feature, nothing is removed during an upload, so the object has these gaps too. */
    if (segment->gone_count > MYCO_SEGMENT_GONE_MAX && !core_part_has_index_feature(part))
        myco_segment_free(segment);
}

static bool name_it(struct core_part *part, struct myco_segment *segment)
{
    uint8_t key[MYCO_SEGMENT_KEY_SIZE];
    struct myco_buf record = {0};
    struct core_token token = {0}; /* nobody waits */
    myco_segment_key(segment->first, key);
    mark_gaps(part, segment);
    myco_segment_write(segment, &record);
    myco_segment_free(segment);
    struct myco_write write = {
        .op = MYCO_OP_PUT, .key = myco_bytes(key, sizeof key), .value = myco_buf_as_slice(&record)};
    bool begun = !record.failed && !core_give_token(part->copy->core, part->copy, &write, &token);
    myco_buf_free(&record);
    return begun;
}

static void stored(int status, const char *message, void *data)
{
    struct cooling *cooling = data;
    struct myco_core *core = cooling->core;
    struct core_part *part = status == MYCO_ECANCELED ? NULL : part_of(cooling);
    if (status == 0) {
        persist_succeeded(core->persist);
        MYCO_METRIC_ADD(core->env->metrics, STREAM_SEGMENTS, 1);
    } else if (status != MYCO_ECANCELED) {
        persist_failed(
            core->persist, "cannot upload old stream messages; they remain in memory", message);
    }
    if (part && (status || !name_it(part, &cooling->segment))) {
        part->cooling = 0;
        part->cool_at_ms = myco_now_ms(core->env) + AGAIN_MS;
        core_tier_untidy(part);
    }
    myco_free(cooling);
}

/* Messages from `first` on, up to `size` bytes. Until the cluster can store IDs separately
 * (removed_ids.h), this stops at the first message whose ID is still needed. */
static void gather(const struct core_part *part, uint64_t first, size_t size,
    struct myco_segment *segment, struct myco_buf *object)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_table_item item;
    struct myco_entry entry;
    bool stores_ids = core_part_has_index_feature(part);
    myco_buf_reserve(object, size + size / 4); /* the last message may pass the size */
    myco_segment_begin(object);
    MYCO_OFFSETS_EACH (at, &part->live, first, part->last) {
        if (object->size >= size) break;
        if (segment->first && at - segment->first >= MYCO_SEGMENT_SPAN_MAX) break;
        myco_entry_key(at, key);
        bool there = myco_hypha_latest(part->copy->hypha, myco_bytes(key, sizeof key), &item) &&
                     myco_entry_read(item.value, &entry);
        if (!there) continue; /* taken out */
        if (!stores_ids && entry.id.size && core_ids_find(&part->ids, entry.id) == at) break;
        myco_segment_append(object, at, item.value);
        if (!segment->first) segment->first = at, segment->first_ms = entry.time_ms;
        segment->last = at;
        segment->last_ms = entry.time_ms;
    }
}

static size_t share(const struct myco_septum_options *options)
{
    return options->memory_max / options->hyphae;
}

static void cool(struct core_part *part, const struct myco_septum_options *options)
{
    struct myco_core *core = part->copy->core;
    struct myco_object *store = core_persist_store(core);
    size_t size = share(options) / 2;
    struct myco_buf object = {0};
    struct cooling *cooling = myco_alloc(sizeof *cooling);
    struct myco_segment *segment = &cooling->segment;
    *cooling = (struct cooling){core, part->copy->septum, part->epoch, part->copy->index, {0}};
    gather(part, part->hot, size < SEGMENT_SIZE_MAX ? size : SEGMENT_SIZE_MAX, segment, &object);
    if (!segment->first || object.failed) {
        part->cool_at_ms = myco_now_ms(core->env) + AGAIN_MS;
        myco_buf_free(&object);
        myco_free(cooling);
        return;
    }
    segment->size = object.size;
    segment->crc = myco_crc32c(0, object.data, object.size);
    core_tier_name(part, segment->name);
    part->cooling = segment->first;
    part->cooling_last = segment->last;
    myco_object_put_buf(store, segment->name, &object, 0, stored, cooling);
}

/* What is in the store for certain goes from the table. */
static void delete_cold(struct core_part *part, uint64_t cold)
{
    uint64_t from = part->deleting > part->hot ? part->deleting : part->hot;
    while (from <= cold && from - part->hot < DELETES_MAX) {
        uint64_t next = core_part_delete(part, from, cold + 1);
        if (!next) return; /* again with the next tick */
        part->deleting = from = next;
    }
}

/* The table must hold none of their messages, which only a segment's record marks as removed. */
static void drop_empty_segments(struct core_part *part)
{
    unsigned budget = DROPS_MAX;
    for (uint32_t i = 0; i < part->segment_count; i++) {
        const struct myco_segment *segment = &part->segments[i];
        uint8_t key[MYCO_SEGMENT_KEY_SIZE];
        struct myco_table_item item;
        struct core_token nobody = {0};
        if (myco_offsets_previous(&part->live, segment->last) >= segment->first) continue;
        myco_segment_key(segment->first, key);
        if (!myco_hypha_latest(part->copy->hypha, myco_bytes(key, sizeof key), &item)) continue;
        struct myco_buf end = {0}; /* The segment may be the only record of the last offset. */
        myco_buf_u64(&end, part->next - 1);
        struct myco_write writes[] = {{.op = MYCO_OP_DEL, .key = myco_bytes(key, sizeof key)},
            {.op = MYCO_OP_PUT, .key = myco_str(CORE_END_KEY), .value = myco_buf_as_slice(&end)}};
        int rc = end.failed ? MYCO_ENOMEM : core_part_give(part, &nobody, writes, 2);
        myco_buf_free(&end);
        if (rc || !--budget) return;
    }
    part->segments_changed = false;
}

void core_tier_run(struct core_part *part, const struct myco_septum_options *options)
{
    struct myco_core *core = part->copy->core;
    uint64_t cold = core_tier_cold(part);
    if (part->hot <= cold) {
        delete_cold(part, cold);
        return;
    }
    if (part->segments_changed) drop_empty_segments(part);
    bool full = options->memory_max && hot_bytes(part) > share(options);
    if (!full || part->cooling || !core_store_usable(core) ||
        myco_now_ms(core->env) < part->cool_at_ms)
        return;
    cool(part, options);
}

bool core_tier_full(const struct core_part *part, const struct myco_septum_options *options)
{
    return options->memory_max && hot_bytes(part) > 2 * (uint64_t)share(options);
}

/* ── dropping ── */

bool core_tier_latest(const struct core_part *part, uint64_t offset, struct myco_segment *segment)
{
    const struct myco_segment *known = core_tier_segment(part, offset);
    uint8_t key[MYCO_SEGMENT_KEY_SIZE];
    struct myco_table_item item;
    if (!known && (!part->cooling || offset < part->cooling || offset > part->cooling_last))
        return false;
    myco_segment_key(known ? known->first : part->cooling, key);
    return myco_hypha_latest(part->copy->hypha, myco_bytes(key, sizeof key), &item) &&
           myco_segment_read(item.value, segment);
}

/* The first `count` segments, and with them the stream begins at `to`. */
static int drop_segments(
    struct core_part *part, uint32_t count, uint64_t to, struct core_token *token, bool more)
{
    struct myco_write writes[DROPS_MAX + 1];
    uint8_t keys[DROPS_MAX][MYCO_SEGMENT_KEY_SIZE];
    struct myco_buf head = {0};
    for (uint32_t i = 0; i < count; i++) {
        myco_segment_key(part->segments[i].first, keys[i]);
        writes[i] =
            (struct myco_write){.op = MYCO_OP_DEL, .key = myco_bytes(keys[i], sizeof keys[i])};
    }
    if (to < part->first) to = part->first;
    myco_buf_u64(&head, to);
    writes[count] = core_part_head(&head);
    int rc = core_part_begins(part, token, writes, count + 1, to, more);
    if (!rc)
        MYCO_METRIC_ADD(part->copy->core->env->metrics, STREAM_DROPS,
            myco_offsets_count(&part->live, 1, to - 1));
    myco_buf_free(&head);
    return rc;
}

int core_tier_trim(struct core_part *part, uint64_t to, uint64_t wanted, struct core_token *token)
{
    uint64_t cold = core_tier_cold(part);
    uint32_t count = ending_before(part, to);
    if (part->hot <= cold) return MYCO_EFULL; /* some lie in both: soon they don't */
    if (count > DROPS_MAX) count = DROPS_MAX, to = part->segments[count - 1].last + 1;
    if (to > cold + 1) to = cold + 1; /* the table's are next */
    return drop_segments(part, count, to, token, to < wanted);
}

/* As long as what is left is not less than what is to be kept. */
void core_tier_retain(struct core_part *part, const struct myco_septum_options *options)
{
    struct core_token nobody = {0};
    uint64_t size = 0;
    uint32_t count = 0;
    if (part->hot <= core_tier_cold(part)) return; /* some lie in both: they would count twice */
    for (; count < part->segment_count && count < DROPS_MAX; count++) {
        const struct myco_segment *segment = &part->segments[count];
        bool full = !myco_septum_refuses(options) &&
                    core_part_over(part, options, myco_offsets_count(&part->live, 1, segment->last),
                        size + segment->size);
        if (!full && !core_part_too_old(part, options, segment->last_ms)) break;
        size += segment->size;
    }
    if (count) drop_segments(part, count, part->segments[count - 1].last + 1, &nobody, false);
}
