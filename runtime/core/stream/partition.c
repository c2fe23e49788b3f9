/* A partition of a stream: what its table holds, as numbers. Messages are appended in
 * core/stream/append.c, and go in core/stream/retention.c.
 *
 * Every copy keeps the numbers, from what is committed; so a new primary does not have to count
 * first. Only the primary knows `next`: messages that are on their way into the log have their
 * offsets already. When it is replaced they are lost or kept, as all writes are, and the next one
 * goes on behind what was kept. */
#include <string.h>

#include "base/parse_units.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"
#include "core/stream/deadlines.h"
#include "core/stream/indexing.h"
#include "core/stream/rebuild_index.h"
#include "core/stream/removal.h"
#include "core/stream/removed_ids.h"

#define DEDUPE_MS     120000
#define IDS_KNOWN_MIN 4096 /* of the newest messages, whatever their times are */

static const struct myco_septum_options *options_of(const struct core_hypha *copy)
{
    const struct myco_septum_record *septum = myco_state_septum(copy->core->state, copy->septum);
    return septum ? &septum->options : NULL;
}

bool core_is_stream(const struct core_hypha *copy)
{
    const struct myco_septum_options *options = options_of(copy);
    return options && options->stream;
}

const struct myco_septum_options *core_part_options(const struct core_part *part)
{
    return options_of(part->copy);
}

bool core_part_has_index_feature(const struct core_part *part)
{
    return myco_state_feature(part->copy->core->state, MYCO_FEATURE_SUBJECT_INDEX);
}

/* ── reading ── */

bool core_part_latest(const struct core_part *part, uint64_t offset, struct myco_entry *entry)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_table_item item;
    myco_entry_key(offset, key);
    return myco_hypha_latest(part->copy->hypha, myco_bytes(key, sizeof key), &item) &&
           myco_entry_read(item.value, entry);
}

size_t core_part_latest_cost(const struct core_part *part, uint64_t offset)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_table_item item;
    myco_entry_key(offset, key);
    if (!myco_hypha_latest(part->copy->hypha, myco_bytes(key, sizeof key), &item)) return 0;
    return myco_table_cost(myco_hypha_table(part->copy->hypha), sizeof key, item.value.size, 0);
}

enum core_found core_part_find(const struct core_part *part, uint64_t offset,
    struct myco_slice *bytes, struct myco_entry *entry)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_table_item item;
    const struct myco_segment *segment =
        offset <= core_tier_cold(part) ? core_tier_segment(part, offset) : NULL;
    if (segment && myco_segment_is_gone(segment, offset)) return CORE_GONE;
    myco_entry_key(offset, key);
    if (!myco_table_find(myco_hypha_table(part->copy->hypha), myco_bytes(key, sizeof key), &item))
        return segment ? core_tier_find(part, segment, offset, bytes, entry) : CORE_GONE;
    if (bytes) *bytes = item.value;
    return myco_entry_read(item.value, entry) ? CORE_FOUND : CORE_GONE;
}

/* The first in [low, high) that is not older; high: none. 0: not known yet. */
static uint64_t first_since(
    const struct core_part *part, uint64_t low, uint64_t high, uint64_t time_ms)
{
    while (low < high) {
        uint64_t middle = low + (high - low) / 2, at = middle;
        enum core_found found = CORE_GONE;
        struct myco_entry entry;
        while ((at = myco_offsets_next(&part->live, at)) && at < high &&
               (found = core_part_find(part, at, NULL, &entry)) == CORE_GONE)
            at++;
        if (found == CORE_LATER) return 0;
        if (found == CORE_FOUND && entry.time_ms < time_ms)
            low = at + 1;
        else
            high = middle;
    }
    return low;
}

/* The times of segments are known: at most one of them is to be read. */
static uint64_t begin_at_time(const struct core_part *part, uint64_t time_ms)
{
    for (uint32_t i = 0; i < part->segment_count; i++) {
        const struct myco_segment *segment = &part->segments[i];
        if (segment->last_ms >= time_ms)
            return first_since(part, segment->first, segment->last + 1, time_ms);
    }
    uint64_t cold = core_tier_cold(part);
    return first_since(part, cold ? cold + 1 : part->first, part->last + 1, time_ms);
}

uint64_t core_part_begin(const struct core_part *part, enum myco_from from, uint64_t at)
{
    if (from == MYCO_FROM_END) return part->last + 1;
    if (from == MYCO_FROM_TIME) {
        uint64_t begin = begin_at_time(part, at);
        return begin && begin < part->first ? part->first : begin;
    }
    if (from == MYCO_FROM_START || at < part->first) return part->first;
    /* An offset that no message can have means the end. Older nodes expect that of any later one. */
    if (at <= MYCO_ENTRY_OFFSET_MAX && core_part_has_index_feature(part)) return at;
    return at > part->last + 1 ? part->last + 1 : at;
}

/* ── counting ── */

static uint64_t read_offset(const struct core_part *part, const char *key, uint64_t if_absent)
{
    struct myco_table_item item;
    if (!myco_table_find(myco_hypha_table(part->copy->hypha), myco_str(key), &item))
        return if_absent;
    struct myco_reader in = myco_reader(item.value.data, item.value.size);
    return myco_read_u64(&in);
}

uint64_t core_part_trimmed(const struct core_part *part)
{
    const struct myco_septum_options *options = core_part_options(part);
    return read_offset(
               part, CORE_HEAD_KEY, options && options->first_offset ? options->first_offset : 1) -
           1;
}

static uint64_t dedupe_ms(const struct core_hypha *copy)
{
    const struct myco_septum_options *options = options_of(copy);
    return options && options->dedupe_ms ? options->dedupe_ms : DEDUPE_MS;
}

static uint64_t before(uint64_t now, uint64_t window)
{
    return now > window ? now - window : 0;
}

void core_part_know(struct core_part *part, uint64_t offset, const struct myco_entry *entry)
{
    uint64_t now = myco_now_ms(part->copy->core->env);
    core_ids_add(&part->ids, entry->id, offset, entry->time_ms, now);
    if (offset <= part->last || part->recount) core_ids_commit(&part->ids, entry->id, offset);
}

/* Of messages within the window, and of the newest in any case: nobody knows here how the times in
 * the log relate to what has passed. For offloaded messages, see removed_ids.h. */
uint64_t core_part_ids_from(const struct core_part *part)
{
    uint64_t cold = core_tier_cold(part), from = part->hot > cold ? part->hot : cold + 1;
    uint64_t newest = before(part->last + 1, IDS_KNOWN_MIN);
    uint64_t since_ms = before(core_expiry_now(part->copy), dedupe_ms(part->copy));
    uint64_t at = first_since(part, from, part->last + 1, since_ms);
    if (at > newest) at = newest > from ? newest : from;
    return at;
}

void core_part_set_range(struct core_part *part, uint64_t low, uint64_t high)
{
    uint64_t cold = core_tier_cold(part);
    uint64_t head = core_part_trimmed(part) + 1, end = read_offset(part, CORE_END_KEY, 0);
    part->last = high > cold ? high : cold;
    if (part->last < head - 1) part->last = head - 1;
    if (part->last < end) part->last = end;
    core_part_removed(part, 1, head - 1); /* The stream can begin within a segment. */
    part->hot = low ? low : part->last + 1;
}

struct core_part *core_part_of(struct core_hypha *copy)
{
    if (!copy->part && !copy->loading_epoch && core_is_stream(copy)) {
        struct core_part *part = copy->part = myco_alloc(sizeof *part);
        part->copy = copy;
        myco_list_init(&part->groups);
        myco_list_init(&part->asked);
        core_deadlines_init(part);
        core_recount_start(part);
    }
    return copy->part && !copy->part->recount ? copy->part : NULL;
}

void core_part_free(struct core_hypha *copy)
{
    struct core_part *part = copy->part;
    if (!part) return;
    core_recount_stop(part);
    core_groups_close(part);
    core_ids_free(&part->ids);
    myco_offsets_free(&part->removed_ids.offsets);
    myco_map_free(&part->undecided);
    core_deadlines_free(part);
    core_index_free(part);
    myco_offsets_free(&part->live);
    myco_offsets_free(&part->growth.before);
    core_tier_free(part);
    MYCO_MAP_EACH (char, name, &part->names) myco_free(name);
    myco_map_free(&part->names);
    copy->part = NULL;
    myco_free(part);
}

/* Others may have led since, and what was on its way may be lost. */
void core_part_lead(struct core_part *part)
{
    uint64_t epoch = myco_hypha_set(part->copy->hypha)->epoch;
    if (part->epoch == epoch) return;
    part->epoch = epoch;
    myco_map_free(&part->undecided);
    part->next = part->last;
    part->evicting = part->dropping = part->cooling = part->deleting = part->cool_at_ms = 0;
    part->tidy_at_ms = part->tidy_offset = part->removed_ids.pruned = 0;
    part->retention = (struct core_retention){0};
    if (part->segment_count) core_tier_untidy(part);
    part->segments_changed = true;
    myco_offsets_free(&part->growth.before);
    for (size_t cost; (cost = core_part_latest_cost(part, ++part->next)) != 0;)
        core_part_grow(part, (int64_t)cost);
    core_groups_close(part);
    core_groups_load(part);
    core_index_reset_pending(part);
}

static void appended(struct core_part *part, uint64_t offset, struct myco_slice value)
{
    struct myco_entry entry;
    part->last = offset;
    if (part->growth.before.count) myco_offsets_remove(&part->growth.before, 1, offset);
    if (!myco_entry_read(value, &entry)) return;
    myco_offsets_add(&part->live, offset, offset, NULL);
    core_part_know(part, offset, &entry);
    if (core_index_of(part)) myco_subject_index_add(core_index_of(part), offset, entry.subject);
    core_release_interest(part, offset, offset);
}

void core_part_committed(struct core_hypha *copy, const struct myco_write *write)
{
    struct core_part *part = copy->part;
    const char *kind = write->key.data;
    uint64_t offset = myco_entry_offset(write->key);
    if (!part) return;
    if (*kind == CORE_DEADLINE_KIND) {
        core_deadline_stored(
            part, write->key, write->op == MYCO_OP_PUT ? write->value : myco_bytes(NULL, 0));
    } else if (*kind == CORE_REMOVED_ID_KIND) {
        size_t bytes =
            myco_table_cost(myco_hypha_table(copy->hypha), write->key.size, write->value.size, 0);
        core_removed_id_stored(part, write->key, write->op == MYCO_OP_PUT ? bytes : 0);
    } else if (part->recount) {
        core_recount_committed(part, write);
    } else if (offset > part->last && write->op == MYCO_OP_PUT) {
        appended(part, offset, write->value);
        core_tier_due(part);
        part->retention.count++;
        part->retention.bytes += write->value.size;
        core_retention_check(part);
    } else if (offset >= part->hot && offset <= core_tier_cold(part)) {
        part->hot = offset + 1; /* deleted in their order */
        core_tier_due(part);
    } else if (offset > core_tier_cold(part) && write->op == MYCO_OP_DEL) {
        core_part_removed(part, offset, offset);
    } else if (*kind == CORE_GROUP_KIND || *kind == CORE_GROUP_DELTA_KIND) {
        core_group_committed(part, write);
    } else if (*kind == 't') {
        core_tier_committed(part, write);
    } else if (*kind == 'h') {
        struct myco_reader in = myco_reader(write->value.data, write->value.size);
        uint64_t head = myco_read_u64(&in);
        core_part_removed(part, 1, head - 1);
        if (part->hot < head) part->hot = head;
        part->segments_changed = true;
        core_retention_check(part);
    }
}

/* ── for those that write ── */

struct core_reply *core_part_place(
    const struct core_part *part, struct core_token *token, uint64_t offset)
{
    struct core_reply *reply = token->reply = myco_alloc(sizeof *reply);
    reply->placed = true;
    reply->offset = offset;
    reply->count = part->copy->index;
    return reply;
}

/* The fence of the write ends with a zero, as all names that are shown. */
int core_part_give(
    struct core_part *part, struct core_token *token, const struct myco_write *writes, size_t count)
{
    struct myco_core *core = part->copy->core;
    struct myco_fence fence = {writes->fence.data, writes->fence_epoch};
    token->fence = core_fence_new(part->copy, &fence);
    int rc = count > 1 ? core_give_group(core, part->copy, writes, count, token)
                       : core_give_token(core, part->copy, writes, token);
    if (rc == 0) return 0;
    core_reply_free(token->reply);
    myco_free(token->fence);
    return rc;
}

uint64_t core_part_share(uint64_t whole, const struct myco_septum_options *options)
{
    return whole / options->hyphae + (whole % options->hyphae != 0);
}

uint64_t core_part_bytes(const struct core_part *part)
{
    uint64_t all = myco_table_bytes(myco_hypha_table(part->copy->hypha));
    return all > part->removed_ids.bytes ? all - part->removed_ids.bytes : 0;
}

void core_part_grow(struct core_part *part, int64_t bytes)
{
    myco_offsets_add(&part->growth.before, part->next, part->next, (void *)part->growth.total);
    part->growth.total += (uintptr_t)bytes;
}

uint64_t core_part_latest_size(const struct core_part *part)
{
    struct myco_run oldest = myco_offsets_run(&part->growth.before, part->last + 1);
    int64_t size = (int64_t)(core_part_bytes(part) + part->stored);
    if (oldest.first) size += (intptr_t)(part->growth.total - (uintptr_t)oldest.value);
    return size > 0 ? (uint64_t)size : 0;
}

bool core_part_over(const struct core_part *part, const struct myco_septum_options *options,
    uint64_t dropped, uint64_t dropped_size)
{
    uint64_t size = core_part_bytes(part) + part->stored;
    uint64_t count = before(part->live.count, dropped);
    return (options->size_max &&
               size - dropped_size > core_part_share(options->size_max, options)) ||
           (options->entries_max && count > core_part_share(options->entries_max, options));
}

bool core_part_too_old(
    const struct core_part *part, const struct myco_septum_options *options, uint64_t time_ms)
{
    return options->ttl_ms && !core_deadlines_apply_ttl(part, options) &&
           time_ms <= before(core_expiry_now(part->copy), options->ttl_ms);
}

void core_part_tick(struct core_hypha *copy)
{
    struct core_part *part = core_part_of(copy);
    const struct myco_septum_options *options = options_of(copy);
    if (!part || !options) return;
    core_ids_forget(&part->ids, before(core_expiry_now(copy), dedupe_ms(copy)),
        before(myco_now_ms(copy->core->env), dedupe_ms(copy)));
    core_index_tick(part, options);
    if (!myco_hypha_serving(copy->hypha) || !myco_lease_valid(copy->core->lease)) return;
    core_part_lead(part);
    core_release_run(part, options);
    core_part_retain(part, options);
    core_removed_ids_prune(part);
    core_tier_run(part, options);
    core_tier_tidy(part);
    core_groups_tick(part);
}
