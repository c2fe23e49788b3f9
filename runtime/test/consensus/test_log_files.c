/* Opens directories whose files have valid checksums but do not fit together, as after a partial
 * restore or a deleted file. The log must either load all entries, or name the file that is wrong.
 * Also fails each disk call of a start and of a quorum recovery in turn. */
#include "consensus/raft/internal.h"
#include "log_cluster.h"
#include "tap.h"

struct segment {
    uint64_t sequence;
    /* INDEX:TERM for each record. A suffix changes a command to a configuration (c), an invalid
     * configuration (x), an unknown type (?), or a record that was written for a later offset (>). */
    const char *records;
    uint64_t reset_at; /* The index of the snapshot that replaces all older segments. */
    size_t cut_bytes;
    bool is_renamed, follows_longer_segment;
};

struct layout {
    const char *error; /* Part of the message, or NULL if the log opens. */
    struct segment segments[3];
    uint64_t snapshot_index, snapshot_term;
    uint64_t last_index; /* If the log opens. */
    bool is_snapshot_renamed, is_snapshot_cut;
};

#define STORED_TERM 3

static const struct layout layouts[] = {
    {NULL, {{1, "1:1c 2:1"}, {2, "3:2 4:3"}}, .last_index = 4},
    {NULL, {{1, "1:1c 2:1 3:1"}, {2, "2:2"}}, .last_index = 2},
    {NULL, {{1, "1:1c 2:1 3:1", .cut_bytes = 1}}, .last_index = 2},
    {NULL, {{4, "6:2 7:2"}, {5, "5:2 6:3"}}, 4, 2, .last_index = 6},
    {NULL, {{1, "1:1c 2:1 3:1 4:1"}}, 3, 2, .last_index = 3},
    {NULL, {{1, "1:1c 2:1"}, {2, "6:2", .reset_at = 5}}, 5, 2, .last_index = 6},
    {NULL, {{0}}, 5, 2, .last_index = 5},
    {NULL, {{1, "1:1c 2:1 3:1>"}}, .last_index = 2},
    {NULL, {{1, "1:1c 2:1 3:1"}}, 2, 1, .last_index = 3, .is_snapshot_cut = true},
    {"log-0000000000000002 at offset 0: the file is missing", {{1, "1:1c"}, {3, "2:1"}}},
    {"log-0000000000000002 at offset 48: the log does not begin", {{2, "3:1 4:1"}}},
    {"does not begin with entry 1", {{1, "1:1 2:1"}}},
    {"entries are missing", {{1, "1:1c 3:1"}}},
    {"term is lower than", {{1, "1:1c 2:2 3:1"}}},
    {"configuration in this consensus log entry is invalid", {{1, "1:1c 2:1x"}}},
    {"out of sequence", {{1, "1:1c 2:1>"}, {2, "3:1"}}},
    {"record header", {{1, "1:1c 2:1?"}, {2, "3:1"}}},
    {"record header", {{1, "1:1c 0:1"}, {2, "3:1"}}},
    {"record header", {{1, "1:1c 2:0"}, {2, "3:1"}}},
    {"meta at offset 0: the stored Raft term is older", {{1, "1:1c 2:4"}}},
    {"record is truncated", {{1, "1:1c 2:1", .cut_bytes = 1}, {2, "3:1"}}},
    {"record is truncated", {{1, "1:1c 2:1", .cut_bytes = 20}, {2, "3:1"}}},
    {"segment header", {{1, "", .cut_bytes = 1}}},
    {"segment header", {{1, "1:1c", .is_renamed = true}}},
    {"does not have the size", {{1, "1:1c"}, {2, "2:1", .follows_longer_segment = true}}},
    {"snapshot that precedes this segment is missing", {{2, "6:2", .reset_at = 5}}},
    {"snapshot that precedes this segment is missing", {{2, "6:2", .reset_at = 5}}, 3, 1},
    {"entries after the snapshot are missing", {{2, "6:2"}}, 4, 2},
    {"snapshot's term is higher", {{0}}, 4, STORED_TERM + 1},
    {"snapshot-0000000000000004 at offset 0", {{0}}, 4, 0},
    {"snapshot-0000000000000004 at offset 0", {{0}}, 4, 2, .is_snapshot_cut = true},
    {"snapshot-0000000000000004 at offset 0", {{1, "1:1c 2:1"}}, 4, 2, .is_snapshot_cut = true},
    {"snapshot-0000000000000005 at offset 0", {{0}}, 4, 2, .is_snapshot_renamed = true},
};

static const struct myco__raft_config two_voters = {
    .index = 1, .server_count = 2, .servers = {{1, MYCO_ROLE_VOTER}, {2, MYCO_ROLE_VOTER}}};

static struct world world;

/* Stores `bytes` as the file with this prefix and number, and frees them. */
static void put_file(const char *prefix, uint64_t number, struct myco_buf *bytes)
{
    struct myco_disk *disk = &world.servers[0].disk.disk;
    char path[64];
    snprintf(path, sizeof path, "consensus/%s%.*llx", prefix, number ? 16 : 0,
        (unsigned long long)number);
    if (disk->ops->put_blocking(disk, path, myco_buf_as_slice(bytes), 0)) bail_out("put %s", path);
    myco_buf_free(bytes);
}

static void write_records(struct myco_buf *file, const char *records)
{
    for (char *end; *records; records = end + strspn(end, "cx?> ")) {
        uint64_t index = strtoull(records, &end, 10), term = strtoull(end + 1, &end, 10);
        struct myco_buf body = {0};
        if (*end == 'c')
            myco__raft_config_write(&body, &two_voters);
        else
            myco_buf_u64(&body, index);
        uint8_t type = *end == 'c' || *end == 'x' ? RAFT_CHANGE : *end == '?' ? 9 : RAFT_COMMAND;
        struct myco__raft_entry entry = {
            .term = term, .type = type, .body = body.data, .body_size = (uint32_t)body.size};
        myco__raft_record_write(file, index, &entry, file->size + (*end == '>'));
        myco_buf_free(&body);
    }
}

static void write_snapshot(const struct layout *layout)
{
    static const uint8_t empty_state[24];
    struct myco_buf file = {0};
    myco__raft_snapshot_write(&file, &(struct myco__raft_snapshot){.index = layout->snapshot_index,
                                         .term = layout->snapshot_term,
                                         .config = two_voters,
                                         .state_bytes = {empty_state, sizeof empty_state}});
    file.size -= layout->is_snapshot_cut;
    put_file("snapshot-", layout->snapshot_index + layout->is_snapshot_renamed, &file);
}

static void create_world(const struct layout *layout)
{
    struct myco_buf file = {0};
    uint64_t previous_size = 0;
    world_init(&world, 1, 1);
    world.logs = true;
    myco__raft_meta_write(&file, &(struct myco__raft_meta){.self = 1, .term = STORED_TERM});
    put_file("meta", 0, &file);
    put_file("log-notes", 0, &file); /* Unrelated files are ignored. */
    if (layout->snapshot_index) write_snapshot(layout);
    for (const struct segment *segment = layout->segments; segment->sequence; segment++) {
        myco__raft_segment_write(
            &file, &(struct myco__raft_segment){.sequence = segment->sequence + segment->is_renamed,
                       .base_index = segment->reset_at,
                       .previous_segment_size = previous_size + segment->follows_longer_segment,
                       .obsoletes_older = segment->reset_at != 0});
        write_records(&file, segment->records);
        previous_size = file.size -= segment->cut_bytes;
        put_file("log-", segment->sequence, &file);
    }
}

static bool opens_with(uint64_t last_index)
{
    bool matches = world_start(&world, 0, NULL) == 0 &&
                   myco_raft_log_last_index(world.servers[0].log) == last_index;
    world_run(&world, 50); /* It deletes obsolete files. */
    world_crash(&world, 0);
    return matches;
}

static void test_corrupt_layout(const struct layout *layout)
{
    struct myco_err err = {0};
    create_world(layout);
    ok(world_start(&world, 0, &err) == MYCO_ECORRUPT && strstr(err.message, layout->error) &&
            world_recover(&world, 0, NULL) == MYCO_ECORRUPT,
        "a start and a recovery fail: %s", err.message);
    world_free(&world);
}

static unsigned calls_until_failure;

static int fail_nth_call(struct server *server, enum operation operation, const char *path)
{
    (void)server, (void)operation, (void)path;
    return --calls_until_failure == 0 ? MYCO_ENOMEM : 0;
}

/* A recovery that reports a failure may still have stored its snapshot. */
static bool recovers_with(uint64_t last_index)
{
    return world_recover(&world, 0, NULL) == 0 && world_start(&world, 0, NULL) == 0 &&
           world_commit(&world, 1) && myco_raft_log_last_index(world.servers[0].log) > last_index;
}

static void test_failing_calls(const struct layout *layout, bool is_recovery)
{
    unsigned nth = 0, wrong = 0;
    for (int status = -1; status != 0;) {
        struct myco_err err = {0};
        create_world(layout);
        world.fault = fail_nth_call;
        calls_until_failure = ++nth;
        status = is_recovery ? world_recover(&world, 0, &err) : world_start(&world, 0, &err);
        wrong += status != (calls_until_failure - 1 >= nth ? MYCO_ENOMEM : 0);
        wrong += status != 0 && (err.code != status || !err.message[0]);
        world.fault = NULL;
        world_crash(&world, 0);
        wrong += !(is_recovery ? recovers_with : opens_with)(layout->last_index);
        wrong += world.violation[0] != '\0';
        world_free(&world);
    }
    ok(nth > 5 && wrong == 0, "%s reports each of %u failed calls, and can be repeated",
        is_recovery ? "a recovery" : "a start", nth - 1);
}

int main(void)
{
    for (size_t i = 0; i < sizeof layouts / sizeof *layouts; i++) {
        if (layouts[i].error) {
            test_corrupt_layout(&layouts[i]);
            continue;
        }
        create_world(&layouts[i]);
        ok(opens_with(layouts[i].last_index) && opens_with(layouts[i].last_index),
            "layout %zu opens twice with the same entries", i);
        world_free(&world);
        test_failing_calls(&layouts[i], false);
        test_failing_calls(&layouts[i], true);
    }
    return plan_done();
}
