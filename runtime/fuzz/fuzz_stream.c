/* Fuzzes the stored formats of streams (entries, segments, objects and consumer groups) and the
 * options of consumers, as the first byte selects. Any input is decoded or rejected, and survives a
 * round trip. A segment's index leads to exactly its messages. A decoded group can deliver,
 * acknowledge and fail messages, and be saved again. */
#include "fuzz.h"

#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "stream/consumer_group.h"
#include "stream/segment_file.h"

#define SPAN 64u

enum { ENTRY, SEGMENT, OBJECT, GROUP, OPTIONS, DELTA, KINDS };

static void check_same(struct myco_slice bytes, struct myco_buf *again)
{
    MYCO_ASSERT(again->size == bytes.size);
    MYCO_ASSERT(memcmp(again->data, bytes.data, bytes.size) == 0);
}

static void try_entry(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_stream_entry entry;
    if (!myco_entry_read(bytes, &entry)) return;
    myco_entry_write(&entry, again);
    check_same(bytes, again);
}

static void try_segment(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_segment segment, copy;
    struct myco_offsets members = {0}, copied = {0};
    if (myco_segment_read(bytes, &segment, &members)) {
        myco_segment_write(&segment, &members, again);
        if (segment.is_legacy_format) check_same(bytes, again);
        MYCO_ASSERT(myco_segment_read(myco_buf_as_slice(again), &copy, &copied));
        MYCO_ASSERT(copied.count == members.count && copied.run_count == members.run_count);
        MYCO_ASSERT(
            members.count <= segment.initial_count && copy.initial_count == segment.initial_count);
    }
    myco_offsets_free(&members);
    myco_offsets_free(&copied);
}

/* Returns how many of the catalog's messages the directory and the blocks lead to. */
static uint32_t count_reachable(
    struct myco_slice catalog, struct myco_slice directory, struct myco_slice file)
{
    struct myco_segment_catalog_reader reader;
    struct myco_segment_block block;
    struct myco_slice entry;
    uint32_t count = 0;
    for (myco_catalog_reader_init(&reader, catalog); myco_catalog_next(&reader);) {
        myco_segment_find_block_before_time(directory, reader.offset, &block);
        if (!myco_segment_find_block_by_offset(directory, reader.offset, &block) ||
            block.position > file.size || block.size > file.size - block.position)
            continue;
        struct myco_slice frame = myco_bytes((const char *)file.data + block.position, block.size);
        count += myco_block_find(&block, frame, reader.offset, &entry) &&
                 entry.size == reader.entry_size;
    }
    return count;
}

/* The input is tried as each kind of frame, and as a legacy object. */
static void try_object(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_segment_builder builder = {0};
    const struct myco_segment *segment = &builder.segment;
    struct myco_slice entry;
    (void)again;
    MYCO_ASSERT(myco_segment_intact_size("", 0, bytes) <= bytes.size);
    count_reachable(bytes, bytes, bytes);
    myco_block_find(&(struct myco_segment_block){.first = 1}, bytes, 1, &entry);
    if (myco_segment_add_legacy(&builder, bytes) && myco_segment_builder_finish(&builder) == 0) {
        struct myco_slice file = myco_buf_as_slice(&builder.file_bytes);
        const uint8_t *at = builder.file_bytes.data;
        MYCO_ASSERT(myco_segment_intact_size("", 0, file) == file.size);
        MYCO_ASSERT(segment->initial_count ==
                    count_reachable(myco_bytes(at + segment->catalog_position,
                                        segment->directory_position - segment->catalog_position),
                        myco_bytes(at + segment->directory_position,
                            file.size - segment->directory_position),
                        file));
    }
    myco_segment_builder_free(&builder);
}

static enum myco_group_verdict look(uint64_t offset, uint64_t *key, void *data)
{
    (void)data;
    *key = offset % 3;
    return offset % 5 ? MYCO_GROUP_DELIVER : MYCO_GROUP_SKIP;
}

/* Exercises the group, and frees it. */
static void use_group(struct myco_group *group, struct myco_buf *again)
{
    struct myco_group_counts counts;
    myco_group_get_counts(group, &counts);
    struct myco_partition_view world = {counts.ack_floor + SPAN, 2000, look, NULL, NULL};
    struct myco_group_delivery given;
    for (unsigned i = 0; i < SPAN && myco_group_take_message(group, &world, 1, &given); i++) {
        MYCO_ASSERT(given.offset > counts.ack_floor && given.offset <= world.last_offset);
        if (i % 2)
            myco_group_ack(group, given.offset);
        else
            myco_group_fail(group, 1, given.offset, 5, "dice", 2000);
    }
    myco_group_tick(group, 3000);
    myco_group_write(group, again);
    myco_group_on_messages_trimmed(group, world.last_offset);
    myco_group_get_counts(group, &counts);
    MYCO_ASSERT(counts.ack_floor >= world.last_offset);
    myco_group_free(group);
    group = myco_group_decode(myco_buf_as_slice(again), 1000);
    MYCO_ASSERT(group);
    myco_group_free(group);
}

static void try_group(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_group *group = myco_group_decode(bytes, 1000);
    if (group) use_group(group, again);
}

static void write_group(bool relayed, struct myco_buf *out, struct myco_buf *delta);

static void try_delta(struct myco_slice bytes, struct myco_buf *again)
{
    struct myco_buf base = {0};
    write_group(true, &base, NULL);
    struct myco_group *group = myco_group_decode(myco_buf_as_slice(&base), 1000);
    myco_buf_free(&base);
    if (myco_group_apply_delta(group, bytes)) {
        myco_group_rebase_timers(group, 1000, 0);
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

/* ── Samples, one of each kind ── */

/* `delta` may be NULL. */
static void write_group(bool relayed, struct myco_buf *out, struct myco_buf *delta)
{
    struct myco_group *group = myco_group_new(7);
    struct myco_partition_view world = {40, 10, look, NULL, NULL};
    struct myco_group_delivery given;
    myco_group_set_options(group, &(struct myco_group_options){.is_relayed = relayed});
    for (unsigned i = 0; i < 8 && myco_group_take_message(group, &world, 1, &given); i++) {
        if (i % 2) myco_group_ack(group, given.offset);
        if (i % 4 == 0) myco_group_fail(group, 1, given.offset, 5, "no", 10);
    }
    myco_group_write(group, out);
    if (delta) {
        myco_group_mark_state_saved(group);
        myco_group_ack(group, 8);
        myco_group_take_message(group, &world, 1, &given);
        myco_group_write_delta(group, delta);
    }
    myco_group_free(group);
}

static void write_object(struct myco_slice entry, struct myco_buf *out)
{
    myco_buf_u8(out, 1);
    for (uint64_t offset = 1; offset <= 3; offset += 2) {
        myco_buf_u64(out, offset);
        myco_buf_slice(out, entry);
    }
}

static void write_segment(bool is_legacy, struct myco_buf *out)
{
    struct myco_offsets members = {0};
    struct myco_segment segment = {.first = 5,
        .last = 9,
        .file_size = 90,
        .directory_position = 60,
        .is_legacy_format = is_legacy,
        .name = "t/1/0/2-3"};
    myco_offsets_add(&members, 5, 5, NULL);
    myco_offsets_add(&members, 8, 9, NULL);
    myco_segment_write(&segment, &members, out);
    myco_offsets_free(&members);
}

size_t myco_fuzz_sample(unsigned kind, uint8_t *bytes, size_t size)
{
    struct myco_buf out = {0}, entry = {0};
    struct myco_stream_entry said = {.time_ms = 9,
        .publisher_id = 3,
        .subject = myco_str("a.b"),
        .key = myco_str("k"),
        .id = myco_str("m1"),
        .data = myco_str("three apples")};
    struct myco_group_options options = {.ack_timeout_ms = 5,
        .filter = "a.* b",
        .dead_letter_stream = "dead",
        .ack_timeout_step_count = 1};
    myco_buf_u8(&out, (uint8_t)kind);
    myco_entry_write(&said, &entry);
    if (kind == ENTRY) myco_buf_bytes(&out, entry.data, entry.size);
    if (kind % KINDS == SEGMENT) write_segment(kind >= KINDS, &out);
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
