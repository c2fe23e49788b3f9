/* What streams keep in tables, journals and objects, and what consumers ask. The first byte says
 * which. Promises: any bytes are read or refused; what was read is written to the same bytes; a
 * segment's index leads to each message that can be read, and to nothing else; a group that was
 * read can be asked for messages, be told that they failed, and comes to an end. */
#include "fuzz.h"

#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "stream/consumer_group.h"
#include "stream/segment.h"

enum { ENTRY, SEGMENT, OBJECT, GROUP, OPTIONS, DELTA, KINDS };

#define SPAN 64u

static void check_same(struct myco_slice bytes, struct myco_buf *again)
{
    MYCO_ASSERT(again->size == bytes.size);
    MYCO_ASSERT(memcmp(again->data, bytes.data, bytes.size) == 0);
}

static void try_entry(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_entry entry;
    if (!myco_entry_read(bytes, &entry)) return;
    myco_entry_write(&entry, again);
    check_same(bytes, again);
}

static void try_segment(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_segment segment;
    if (!myco_segment_read(bytes, &segment)) return;
    myco_segment_write(&segment, again);
    check_same(bytes, again);
    myco_segment_add_gone(&segment, segment.last);
    MYCO_ASSERT(myco_segment_is_gone(&segment, segment.last));
    myco_segment_free(&segment);
}

static void try_object(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_entry entry;
    uint32_t *places = myco_segment_index(bytes, 1, SPAN);
    if (!places) return;
    myco_segment_begin(again);
    for (uint32_t i = 0; i < SPAN; i++) {
        if (!places[i]) continue;
        MYCO_ASSERT(myco_entry_read(myco_segment_at(bytes, places[i]), &entry));
        myco_segment_append(again, i + 1, myco_segment_at(bytes, places[i]));
    }
    check_same(bytes, again);
    myco_free(places);
}

static enum myco_group_look look(uint64_t offset, uint64_t *key, void *data)
{
    (void)data;
    *key = offset % 3;
    return offset % 5 ? MYCO_GROUP_WANTS : MYCO_GROUP_SKIPS;
}

/* Takes the group. */
static void use_group(struct myco_group *group, struct myco_buf *again)
{
    struct myco_group_counts counts;
    myco_group_count(group, &counts);
    struct myco_group_world world = {counts.floor + SPAN, 2000, look, NULL, NULL};
    struct myco_group_given given;
    for (unsigned i = 0; i < SPAN && myco_group_take(group, &world, 1, &given); i++) {
        MYCO_ASSERT(given.offset > counts.floor && given.offset <= world.last);
        if (i % 2)
            myco_group_settle(group, given.offset);
        else
            myco_group_fail(group, 1, given.offset, 5, "dice", 2000);
    }
    myco_group_tick(group, 3000);
    myco_group_write(group, again);
    myco_group_trim(group, world.last);
    myco_group_count(group, &counts);
    MYCO_ASSERT(counts.floor >= world.last);
    myco_group_free(group);
    group = myco_group_read(myco_buf_as_slice(again), 1000);
    MYCO_ASSERT(group);
    myco_group_free(group);
}

static void try_group(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_group *group = myco_group_read(bytes, 1000);
    if (group) use_group(group, again);
}

static void write_group(bool relayed, struct myco_buf *out, struct myco_buf *delta);

static void try_delta(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_buf base = {0};
    write_group(true, &base, NULL);
    struct myco_group *group = myco_group_read(myco_buf_as_slice(&base), 1000);
    myco_buf_free(&base);
    if (myco_group_read_delta(group, bytes)) {
        myco_group_resume(group, 1000);
        use_group(group, again);
    } else {
        myco_group_free(group);
    }
}

static void try_options(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    struct myco_group_options options;
    if (!myco_group_options_read(&in, &options) || !myco_read_done(&in)) return;
    myco_group_options_write(&options, again);
    check_same(bytes, again);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size)
{
    static void (*const tries[KINDS])(struct myco_slice, struct myco_buf *) = {
        try_entry, try_segment, try_object, try_group, try_options, try_delta};
    struct myco_buf again = {0};
    if (!size) return 0;
    tries[*bytes % KINDS](myco_bytes(bytes + 1, size - 1), &again);
    myco_buf_free(&again);
    return 0;
}

/* ── samples ── one of each kind */

/* `delta` may be NULL. */
static void write_group(bool relayed, struct myco_buf *out, struct myco_buf *delta)
{
    struct myco_group *group = myco_group_new(7);
    struct myco_group_world world = {40, 10, look, NULL, NULL};
    struct myco_group_given given;
    myco_group_set(group, &(struct myco_group_options){.relayed = relayed});
    for (unsigned i = 0; i < 8 && myco_group_take(group, &world, 1, &given); i++) {
        if (i % 2) myco_group_settle(group, given.offset);
        if (i % 4 == 0) myco_group_fail(group, 1, given.offset, 5, "no", 10);
    }
    myco_group_write(group, out);
    if (delta) {
        myco_group_written(group);
        myco_group_settle(group, 8);
        myco_group_take(group, &world, 1, &given);
        myco_group_write_delta(group, delta);
    }
    myco_group_free(group);
}

static void write_object(struct myco_slice entry, struct myco_buf *out)
{
    myco_segment_begin(out);
    myco_segment_append(out, 1, entry);
    myco_segment_append(out, 3, entry);
}

size_t myco_fuzz_sample(unsigned kind, uint8_t *bytes, size_t size)
{
    struct myco_buf out = {0}, entry = {0};
    uint8_t gone[] = {0x03};
    struct myco_entry said = {.time_ms = 9,
        .publisher = 3,
        .subject = myco_str("a.b"),
        .key = myco_str("k"),
        .id = myco_str("m1"),
        .data = myco_str("three apples")};
    struct myco_segment segment = {
        .first = 5, .last = 9, .gone_count = 2, .gone = gone, .name = "t/1/0/2-3"};
    struct myco_group_options options = {
        .ack_ms = 5, .filter = "a.* b", .dead_letters = "dead", .ack_step_count = 1};
    myco_buf_u8(&out, (uint8_t)kind);
    myco_entry_write(&said, &entry);
    if (kind == ENTRY) myco_buf_bytes(&out, entry.data, entry.size);
    if (kind == SEGMENT) myco_segment_write(&segment, &out);
    if (kind == OBJECT) write_object(myco_buf_as_slice(&entry), &out);
    if (kind % KINDS == GROUP) write_group(kind >= KINDS, &out, NULL);
    if (kind == DELTA) write_group(true, &entry, &out);
    if (kind == OPTIONS) myco_group_options_write(&options, &out);
    size_t written = kind <= KINDS + GROUP && out.size <= size ? out.size : 0;
    memcpy(bytes, out.data, written);
    myco_buf_free(&entry);
    myco_buf_free(&out);
    return written;
}
