/* The state of a consumer group as bytes, as the partition keeps it:
 *
 *     u8 format │ options │ u64 floor │ slice bits: which of floor + 1 … are settled
 *     u32 count │ of each failed one: u32 offset - floor, u16 attempts, u64 ms left, u8 dead,
 *                 str reason (of the dead) */
#include <string.h>

#include "base/mem.h"
#include "stream/consumer_group_internal.h"
#include "stream/entry.h"

#define FORMAT 1

void myco_group_options_write(const struct myco_group_options *options, struct myco_buf *out)
{
    myco_buf_u32(out, options->ack_ms);
    myco_buf_u32(out, options->attempts_max);
    myco_buf_u32(out, options->backoff_ms);
    myco_buf_u32(out, options->backoff_ms_max);
    myco_buf_u32(out, options->pending_max);
    myco_buf_u32(out, options->idle_ms);
    myco_buf_u8(out, options->order);
    myco_buf_str(out, options->filter);
    myco_buf_str(out, options->dead_letters);
}

bool myco_group_options_read(struct myco_reader *in, struct myco_group_options *options)
{
    memset(options, 0, sizeof *options);
    options->ack_ms = myco_read_u32(in);
    options->attempts_max = myco_read_u32(in);
    options->backoff_ms = myco_read_u32(in);
    options->backoff_ms_max = myco_read_u32(in);
    options->pending_max = myco_read_u32(in);
    options->idle_ms = myco_read_u32(in);
    options->order = myco_read_u8(in);
    myco_read_str(in, options->filter, sizeof options->filter);
    myco_read_str(in, options->dead_letters, sizeof options->dead_letters);
    if (options->order > MYCO_ORDER_ALL) in->bad = true;
    return !in->bad;
}

static bool settled(const struct myco_group *group, uint64_t offset)
{
    return offset < group->end && myco__group_at(group, offset)->state == MYCO__SLOT_SETTLED;
}

static void write_bits(const struct myco_group *group, struct myco_buf *out)
{
    uint64_t top = group->end;
    while (top > group->floor + 1 && !settled(group, top - 1)) top--;
    uint32_t size = (uint32_t)((top - group->floor - 1 + 7) / 8);
    myco_buf_u32(out, size);
    for (uint64_t at = group->floor + 1, left = size; left > 0; left--) {
        uint8_t bits = 0;
        for (int i = 0; i < 8; i++, at++) bits |= (uint8_t)(settled(group, at) << i);
        myco_buf_u8(out, bits);
    }
}

/* A message that was never refused needs no word: it is given again when the primary changes. */
static bool told(const struct myco__slot *slot)
{
    return slot->attempts && slot->state != MYCO__SLOT_SETTLED;
}

void myco_group_write(const struct myco_group *group, struct myco_buf *out)
{
    uint32_t count = 0;
    myco_buf_u8(out, FORMAT);
    myco_group_options_write(&group->options, out);
    myco_buf_u64(out, group->floor);
    write_bits(group, out);
    for (uint64_t at = group->floor + 1; at < group->end; at++)
        count += told(myco__group_at(group, at));
    myco_buf_u32(out, count);
    for (uint64_t at = group->floor + 1; at < group->end; at++) {
        const struct myco__slot *slot = myco__group_at(group, at);
        if (!told(slot)) continue;
        myco_buf_u32(out, (uint32_t)(at - group->floor));
        myco_buf_u16(out, slot->attempts);
        bool waits = slot->state == MYCO__SLOT_WAITING && slot->due_ms > group->now_ms;
        myco_buf_u64(out, waits ? slot->due_ms - group->now_ms : 0);
        myco_buf_u8(out, slot->state == MYCO__SLOT_DEAD);
        myco_buf_str(out, slot->reason ? slot->reason : "");
    }
}

static void read_failed(struct myco_group *group, struct myco_reader *in)
{
    char reason[MYCO_GROUP_REASON_MAX + 1];
    uint64_t offset = group->floor + myco_read_u32(in);
    uint16_t attempts = myco_read_u16(in);
    uint64_t left_ms = myco_read_u64(in);
    uint8_t dead = myco_read_u8(in);
    myco_read_str(in, reason, sizeof reason);
    if (in->bad || offset == group->floor || !attempts || !myco__group_reach(group, offset)) {
        in->bad = true;
        return;
    }
    struct myco__slot *slot = myco__group_at(group, offset);
    if (slot->state != MYCO__SLOT_NEW) {
        in->bad = true;
        return;
    }
    slot->attempts = attempts;
    if (!dead) {
        slot->due_ms =
            left_ms ? group->now_ms + left_ms : 0; /* take() minds it, when its turn comes */
        return;
    }
    slot->state = MYCO__SLOT_DEAD;
    slot->reason = myco_strdup(reason);
    group->pending++;
}

struct myco_group *myco_group_read(struct myco_slice bytes, uint64_t now_ms)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    struct myco_group_options options;
    uint8_t format = myco_read_u8(&in);
    if (format != FORMAT || !myco_group_options_read(&in, &options)) return NULL;
    uint64_t floor = myco_read_u64(&in);
    if (floor > MYCO_ENTRY_OFFSET_MAX) return NULL;
    struct myco_group *group = myco_group_new(floor);
    group->now_ms = now_ms;
    myco_group_set(group, &options);
    struct myco_slice bits = myco_read_slice(&in);
    const uint8_t *set = bits.data;
    for (uint64_t i = 0; i < bits.size * 8 && !in.bad; i++) {
        uint64_t offset = group->floor + 1 + i;
        if (!(set[i / 8] >> (i % 8) & 1)) continue;
        if (!myco__group_reach(group, offset)) {
            in.bad = true;
            break;
        }
        myco__group_at(group, offset)->state = MYCO__SLOT_SETTLED;
        group->settled++;
    }
    for (uint32_t count = myco_read_u32(&in); count > 0 && !in.bad; count--)
        read_failed(group, &in);
    if (myco_read_done(&in)) {
        group->kept = group->changes;
        return group;
    }
    myco_group_free(group);
    return NULL;
}
