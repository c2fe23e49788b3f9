/* How messages of a partition go, through its log, oldest first: what ttl and limits don't keep,
 * what all readers have, what somebody trims, and single ones.
 *
 * So many at once, and with them the offset where the stream begins then, are one record. Who trims
 * asks until it begins there. A segment in the object store goes as a whole; until then the stream
 * may begin amid it. */
#include <stdio.h>

#include "core/backup/moves.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"

#define DROPS_MAX     16384 /* messages, each time */
#define DROPS_AT_ONCE 512
#define RETAIN_BYTES                                                                               \
    (1024 * 1024) /* So many appended bytes, or DROPS_AT_ONCE messages, start a pass. */

struct dropping {
    struct myco_write writes[DROPS_AT_ONCE + 1];
    uint8_t keys[DROPS_AT_ONCE][MYCO_ENTRY_KEY_SIZE];
};

struct myco_write core_part_head(const struct myco_buf *head)
{
    return (struct myco_write){
        .op = MYCO_OP_PUT, .key = myco_str(CORE_HEAD_KEY), .value = myco_buf_as_slice(head)};
}

/* Those below `to`, at most DROPS_AT_ONCE. token: who hears where the stream begins then; NULL: it
 * begins where it did. */
static int drop_some(
    struct core_part *part, uint64_t from, uint64_t to, struct core_token *token, bool more)
{
    struct dropping *dropping = myco_alloc(sizeof *dropping);
    struct core_token nobody = {0};
    struct myco_buf head = {0};
    size_t count = to - from;
    myco_buf_u64(&head, to);
    for (size_t i = 0; i < count; i++) {
        myco_entry_key(from + i, dropping->keys[i]);
        dropping->writes[i] = (struct myco_write){
            .op = MYCO_OP_DEL, .key = myco_bytes(dropping->keys[i], MYCO_ENTRY_KEY_SIZE)};
    }
    dropping->writes[count] = core_part_head(&head);
    int rc = token
                 ? core_part_begins(part, token, dropping->writes, count + 1, to, more)
                 : core_give_group(part->copy->core, part->copy, dropping->writes, count, &nobody);
    myco_buf_free(&head);
    myco_free(dropping);
    return rc;
}

uint64_t core_part_delete(struct core_part *part, uint64_t from, uint64_t to)
{
    uint64_t next = to - from > DROPS_AT_ONCE ? from + DROPS_AT_ONCE : to;
    return drop_some(part, from, next, NULL, false) ? 0 : next;
}

int core_part_begins(struct core_part *part, struct core_token *token,
    const struct myco_write *writes, size_t count, uint64_t begin, bool more)
{
    myco_buf_u8(&core_part_place(part, token, begin)->value, more);
    int rc = core_part_give(part, token, writes, count);
    if (!rc) part->dropping = begin;
    return rc;
}

/* All below `to`. The last record has the token. */
static int drop_until(struct core_part *part, uint64_t to, struct core_token *token, bool more)
{
    uint64_t from = part->first;
    while (from < to) {
        uint64_t next = to - from > DROPS_AT_ONCE ? from + DROPS_AT_ONCE : to;
        struct core_token nobody = {0};
        int rc = drop_some(part, from, next, next == to ? token : &nobody, more);
        if (rc) return rc;
        MYCO_METRIC_ADD(part->copy->core->env->metrics, STREAM_DROPS, next - from);
        from = next;
    }
    return 0;
}

/* ── one ── */

/* The end of a partition is rebuilt from its keys after a restart or a move. So the record that
 * deletes the newest message also stores its offset, which must never be assigned again. */
static int drop_newest(
    struct core_part *part, uint64_t offset, const struct myco_write *del, struct core_token *token)
{
    struct myco_buf end = {0};
    myco_buf_u64(&end, offset);
    struct myco_write writes[] = {
        *del, {.op = MYCO_OP_PUT, .key = myco_str(CORE_END_KEY), .value = myco_buf_as_slice(&end)}};
    int rc =
        end.failed ? MYCO_ENOMEM : core_give_group(part->copy->core, part->copy, writes, 2, token);
    myco_buf_free(&end);
    return rc;
}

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
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    if (offset <= core_tier_cold(part)) return core_tier_drop(part, offset, token);
    if (part->cooling && offset <= part->cooling_last) return MYCO_EFULL; /* once it is named */
    note_retry(part, offset);
    myco_entry_key(offset, key);
    struct myco_write write = {.op = MYCO_OP_DEL, .key = myco_bytes(key, sizeof key)};
    struct myco_table_item item;
    if (offset + 1 == part->next && myco_hypha_latest(part->copy->hypha, write.key, &item))
        return drop_newest(part, offset, &write, token);
    return core_give_token(part->copy->core, part->copy, &write, token);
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
    if (to > part->first + DROPS_MAX) to = part->first + DROPS_MAX;
    return drop_until(part, to, token, to < wanted);
}

/* ── what is not to be kept any more ── */

/* The first that is to be kept. */
static uint64_t keep_from(const struct core_part *part, const struct myco_septum_options *options)
{
    const struct myco_table *table = myco_hypha_table(part->copy->hypha);
    uint64_t at = part->first, size = 0;
    struct myco_entry entry;
    struct myco_slice bytes;
    for (; at <= part->last && at - part->first < DROPS_MAX; at++) {
        if (core_part_find(part, at, &bytes, &entry) != CORE_FOUND) continue; /* taken out before */
        bool full =
            !myco_septum_refuses(options) && core_part_over(part, options, at - part->first, size);
        if (!full && !core_part_too_old(part, options, entry.time_ms)) break;
        size += myco_table_cost(table, MYCO_ENTRY_KEY_SIZE, bytes.size, 0);
    }
    return at;
}

static void drop_excess(struct core_part *part, const struct myco_septum_options *options)
{
    struct core_token nobody = {0};
    uint64_t to = keep_from(part, options);
    bool limited = to - part->first == DROPS_MAX;
    int rc = drop_until(part, to, &nobody, false);
    part->retention.behind = limited || rc;
    if (!rc) part->retention.next = part->next;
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
    uint64_t read = options->unread ? core_groups_have(part) : 0;
    if (part->dropping > part->first) return;
    part->retention = (struct core_retention){.next = part->retention.next};
    if (read >= part->first)
        core_part_trim(part, read + 1, &nobody);
    else if (part->segment_count)
        core_tier_retain(part, options);
    else if (!part->cooling && myco_state_feature(part->copy->core->state, MYCO_FEATURE_GROUPS))
        drop_excess(part, options);
}
