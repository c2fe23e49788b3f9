/* How messages of a partition go, through its log, oldest first: what ttl and limits don't keep,
 * what all readers have, what somebody trims, and single ones.
 *
 * So many at once, and with them the offset where the stream begins then, are one record. Who trims
 * asks until it begins there. A segment in the object store goes as a whole; until then the stream
 * may begin amid it. */
#include <stdio.h>

#include "core/backup/moves.h"
#include "core/shards/replicas.h"
#include "core/stream/deadlines.h"
#include "core/stream/removal.h"
#include "core/stream/removed_ids.h"

#define DROPS_MAX     16384 /* messages, each time */
#define DROPS_AT_ONCE 512
#define RETAIN_BYTES                                                                               \
    (1024 * 1024) /* So many appended bytes, or DROPS_AT_ONCE messages, start a pass. */

struct dropping {
    struct myco_write writes[DROPS_AT_ONCE + 1];
    uint8_t keys[DROPS_AT_ONCE][MYCO_ENTRY_KEY_SIZE];
    size_t count;
};

struct myco_write core_part_head(const struct myco_buf *head)
{
    return (struct myco_write){
        .op = MYCO_OP_PUT, .key = myco_str(CORE_HEAD_KEY), .value = myco_buf_as_slice(head)};
}

static void add_drop(struct dropping *dropping, uint64_t offset)
{
    uint8_t *key = dropping->keys[dropping->count];
    myco_entry_key(offset, key);
    dropping->writes[dropping->count++] =
        (struct myco_write){.op = MYCO_OP_DEL, .key = myco_bytes(key, MYCO_ENTRY_KEY_SIZE)};
}

/* The last offset is deleted even if it has no message, because that advances `hot`. */
uint64_t core_part_delete(struct core_part *part, uint64_t from, uint64_t to)
{
    struct dropping *dropping = myco_alloc(sizeof *dropping);
    struct core_token nobody = {0};
    struct myco_entry entry;
    if (to - from > DROPS_MAX) to = from + DROPS_MAX;
    uint64_t at = from;
    for (; at < to && dropping->count < DROPS_AT_ONCE; at++)
        if (at + 1 == to || myco_offsets_has(&part->live, at) || core_part_latest(part, at, &entry))
            add_drop(dropping, at);
    int rc = core_removed_ids_save(part, &part->live, from, at - 1);
    if (!rc)
        rc = core_give_group(
            part->copy->core, part->copy, dropping->writes, dropping->count, &nobody);
    myco_free(dropping);
    return rc ? 0 : at;
}

int core_part_begins(struct core_part *part, struct core_token *token,
    const struct myco_write *writes, size_t count, uint64_t begin, bool more)
{
    myco_buf_u8(&core_part_place(part, token, begin)->value, more);
    int rc = core_part_give(part, token, writes, count);
    if (!rc) part->dropping = begin;
    return rc;
}

/* Returns the first message at or after `offset`, but at most `limit`. */
static uint64_t next_message(const struct core_part *part, uint64_t offset, uint64_t limit)
{
    uint64_t next = myco_offsets_next(&part->live, offset);
    return next && next < limit ? next : limit;
}

/* All below `to`. The last record has the token. */
static int drop_until(struct core_part *part, uint64_t to, struct core_token *token, bool more)
{
    int rc = core_removed_ids_save(part, &part->live, 1, to - 1);
    for (uint64_t at = part->first; at < to && !rc;) {
        struct dropping *dropping = myco_alloc(sizeof *dropping);
        struct core_token nobody = {0};
        struct myco_buf head = {0};
        for (; at < to && dropping->count < DROPS_AT_ONCE; at = next_message(part, at + 1, to))
            add_drop(dropping, at);
        myco_buf_u64(&head, at > part->evicting ? at : part->evicting);
        dropping->writes[dropping->count] = core_part_head(&head);
        rc = core_part_begins(
            part, at == to ? token : &nobody, dropping->writes, dropping->count + 1, at, more);
        if (!rc) MYCO_METRIC_ADD(part->copy->core->env->metrics, STREAM_DROPS, dropping->count);
        myco_buf_free(&head);
        myco_free(dropping);
    }
    return rc;
}

/* The first offset that one pass does not drop. */
static uint64_t pass_limit(const struct core_part *part)
{
    return part->live.count > DROPS_MAX ? myco_offsets_at_rank(&part->live, DROPS_MAX)
                                        : part->last + 1;
}

/* ── one ── */

/* `pulse dlq retry` deletes a dead letter after it has copied it back to its stream. */
static void note_retry(struct core_part *part, uint64_t offset)
{
    struct myco_entry entry;
    struct myco_slice origin;
    char name[MYCO_STATE_NAME_MAX + 1];
    if (core_part_find(part, offset, NULL, &entry) != CORE_FOUND ||
        !myco_msg_header(&(struct myco_msg){.headers = entry.headers}, "Dead-Stream", &origin))
        return;
    snprintf(name, sizeof name, "%.*s", (int)origin.size, (const char *)origin.data);
    const struct myco_septum_record *stream =
        myco_state_septum_named(part->copy->core->state, name);
    if (stream) core_backup_note_move(part->copy, stream->id, CORE_MOVE_ANY_SHARD);
}

int core_part_drop(struct core_part *part, uint64_t offset, struct core_token *token)
{
    struct myco_offsets victims = {0};
    if (!myco_offsets_has(&part->live, offset)) return MYCO_ENOTFOUND;
    if (part->cooling && offset <= part->cooling_last && !core_part_has_index_feature(part))
        return MYCO_EFULL; /* once it is named */
    core_removal_add(part, &victims, offset);
    if (!victims.count) return MYCO_EFULL; /* Retried when the earlier removal is committed. */
    if (offset > core_tier_cold(part)) note_retry(part, offset);
    int rc = core_part_remove(part, &victims, token, NULL, 0);
    myco_offsets_free(&victims);
    return rc;
}

/* ── all before an offset ── */

/* Nothing is to go: that is certain once what says so is committed. */
static int begins_there(struct core_part *part, struct core_token *token)
{
    struct myco_write look = {.op = MYCO_OP_DEL, .key = myco_str(CORE_HEAD_KEY), .look = true};
    core_part_place(part, token, part->first)->look = true;
    return core_part_give(part, token, &look, 1);
}

int core_part_trim(struct core_part *part, uint64_t to, struct core_token *token)
{
    uint64_t wanted = to > part->last + 1 ? part->last + 1 : to;
    if (wanted <= part->first) return begins_there(part, token);
    if (part->dropping > part->first) return MYCO_EFULL; /* once that is committed */
    to = wanted;
    if (part->cooling && to > part->cooling) to = part->cooling; /* the rest once it is named */
    if (to <= part->first) return MYCO_EFULL;
    if (part->first <= core_tier_cold(part)) return core_tier_trim(part, to, wanted, token);
    if (part->segment_count) return MYCO_EFULL; /* They are empty, and about to be dropped. */
    if (to > pass_limit(part)) to = pass_limit(part);
    return drop_until(part, to, token, to < wanted);
}

/* ── what is not to be kept any more ── */

/* The first that is to be kept. */
static uint64_t keep_from(const struct core_part *part, const struct myco_septum_options *options)
{
    const struct myco_table *table = myco_hypha_table(part->copy->hypha);
    uint64_t at = part->first, size = 0, limit = pass_limit(part);
    uint64_t count = myco_offsets_count(&part->removing, at, part->last);
    struct myco_entry entry;
    struct myco_slice bytes;
    for (; at < limit; at = next_message(part, at + 1, limit)) {
        bool full = !myco_septum_refuses(options) && core_part_over(part, options, count, size);
        count += !myco_offsets_has(&part->removing, at);
        if (core_part_find(part, at, &bytes, &entry) != CORE_FOUND) continue; /* taken out before */
        if (!full && !core_part_too_old(part, options, entry.time_ms)) break;
        size += myco_table_cost(table, MYCO_ENTRY_KEY_SIZE, bytes.size, 0);
    }
    return at;
}

static void drop_excess(struct core_part *part, const struct myco_septum_options *options)
{
    struct core_token nobody = {0};
    uint64_t to = keep_from(part, options);
    bool limited = to <= part->last && to == pass_limit(part);
    int rc = drop_until(part, to, &nobody, false);
    part->retention.behind = limited || rc;
    if (!rc) part->retention.next = part->next;
}

/* A tiered stream drops whole segments instead, and a lowered limit is left to drop_excess(). */
uint64_t core_retention_evict(const struct core_part *part,
    const struct myco_septum_options *options, uint32_t added, struct myco_offsets *victims)
{
    if (!options->entries_max || myco_septum_refuses(options) || options->memory_max ||
        part->segment_count || part->cooling || !core_part_has_index_feature(part))
        return 0;
    uint64_t at = part->first, head = 0, limit = core_part_share(options->entries_max, options);
    if (at < part->dropping) at = part->dropping;
    if (at < part->evicting) at = part->evicting;
    uint64_t count = part->live.count - myco_offsets_count(&part->live, 1, at - 1) + added +
                     (part->next - (at > part->last ? at : part->last + 1)) -
                     myco_offsets_count(&part->removing, at, part->next) -
                     myco_offsets_count(victims, at, part->next);
    for (; count > limit && added; at++) {
        if (at <= part->last) at = next_message(part, at, part->last + 1);
        if (at >= part->next) break;
        if (myco_offsets_has(&part->removing, at) || myco_offsets_has(victims, at)) continue;
        core_removal_add(part, victims, at);
        head = at + 1;
        count--;
        added--;
    }
    return head;
}

void core_retention_check(struct core_part *part)
{
    struct core_retention *retention = &part->retention;
    bool wanted =
        retention->behind || retention->count >= DROPS_AT_ONCE || retention->bytes >= RETAIN_BYTES;
    if (!wanted || part->dropping > part->first || !myco_hypha_serving(part->copy->hypha)) return;
    retention->due = true;
    core_asked_due(part);
}

/* While retention is behind, each pass admits half as many messages as it drops. */
bool core_retention_blocks(const struct core_part *part)
{
    return part->retention.behind && part->next >= part->retention.next + DROPS_MAX / 2;
}

void core_part_retain(struct core_part *part, const struct myco_septum_options *options)
{
    struct core_token nobody = {0};
    uint64_t read = options->keep == MYCO_KEEP_UNREAD ? core_groups_have(part) : 0;
    core_deadlines_run(part, options);
    if (part->dropping > part->first) return;
    part->retention = (struct core_retention){.next = part->retention.next};
    if (read >= part->first)
        core_part_trim(part, read + 1, &nobody);
    else if (part->segment_count)
        core_tier_retain(part, options);
    else if (!part->cooling && myco_state_feature(part->copy->core->state, MYCO_FEATURE_GROUPS))
        drop_excess(part, options);
}
