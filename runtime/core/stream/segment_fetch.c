/* Fetches the segment files that this node lacks, one at a time. A new replica, a restored cluster
 * and a node with corrupt files all get their files in this way.
 *
 * An attempt tries the local file, each other replica, and then the object store. The record's
 * checksum identifies the right bytes, so any source will do. If every source lacks the file
 * several times in a row, the segment is lost. The attempts continue, but they no longer keep the
 * replica out of the in-sync set.
 *
 *     request   u8 1 │ u64 request ID │ str name of the segment
 *     reply     u8 2 │ u64 request ID │ u32 status │ the file */
#include "core/backup/backup.h"
#include "core/backup/same_store_proof.h"
#include "core/stream/segments.h"
#include "env/transport.h"
#include "object/object.h"

#define FILE_SIZE_MAX             (MYCO_MESSAGE_SIZE_MAX - 64)
#define CONCURRENT_PEER_READS_MAX 4 /* Files that a node reads for its peers at a time. */
#define TIMEOUT_MS                10000
#define BYTES_PER_MS_MIN          64 /* The slowest transfer rate that the timeout allows for. */
#define RATE_LIMIT_BURST_MS       500
#define FETCH_RETRY_DELAY_MS      1000
#define FAILURES_UNTIL_LOST       3
#define LOST_SEGMENT_RETRY_MS     30000
#define SEGMENTS_PER_STEP_MAX     64 /* The most segments examined per event-loop step. */

enum { MSG_REQUEST = 1, MSG_REPLY };

struct core_segment_fetch {
    struct core_segment_io io;
    uint64_t peers[2 * MYCO_REPLICAS_MAX]; /* The peers that have not been tried yet. */
    unsigned untried_peer_count;
    /* The request in flight. `peer` is 0 if there is none. */
    uint64_t peer, request_id, deadline_ms;
    bool has_read_file, has_tried_store;
    bool had_unreachable_source; /* A source may have the file, but was unreachable. */
};

static void end_fetch(struct core_segment_fetch *fetch)
{
    struct myco_core *core = fetch->io.core;
    core_segment_io_free(&fetch->io);
    if (!core) return;
    core->streams->storage.fetcher.current = NULL;
    core_storage_wake(core);
}

static void report_loss(const struct core_segment *segment)
{
    const struct core_replica *replica = segment->partition->replica;
    const struct myco_septum_record *stream = core_septum_of(replica);
    char path[CORE_SEGMENT_PATH_SIZE];
    core_segment_path(segment->record.name, path);
    MYCO_ERROR(replica->core->env->log, "cytoplasm",
        "messages of a stream are lost: no replica or backup has their segment file. Put the file "
        "back, or purge these offsets",
        "stream=%s partition=%u first=%llu last=%llu file=%s", stream ? stream->name : "?",
        replica->index, (unsigned long long)segment->record.first,
        (unsigned long long)segment->record.last, path);
}

static void record_failed_fetch(struct core_segment_fetch *fetch)
{
    struct core_segment *segment = fetch->io.segment;
    if (segment->failed_fetches < FAILURES_UNTIL_LOST)
        segment->failed_fetches = fetch->had_unreachable_source ? 1 : segment->failed_fetches + 1;
    if (segment->failed_fetches == FAILURES_UNTIL_LOST && !core_segment_is(segment, CORE_LOST)) {
        core_segment_set_flag(segment, CORE_LOST, true);
        report_loss(segment);
    }
    segment->last_failed_fetch_ms = myco_now_ms(fetch->io.core->env);
    core_partition_resume_background_work(segment->partition);
}

static void request_from_peer(struct core_segment_fetch *fetch, uint64_t peer)
{
    struct myco_core *core = fetch->io.core;
    const struct myco_segment *record = &fetch->io.segment->record;
    struct myco_buf out = {0};
    fetch->peer = peer;
    fetch->request_id = ++core->streams->storage.fetcher.last_request_id;
    fetch->deadline_ms = myco_now_ms(core->env) + TIMEOUT_MS + record->file_size / BYTES_PER_MS_MIN;
    myco_buf_u8(&out, MSG_REQUEST);
    myco_buf_u64(&out, fetch->request_id);
    myco_buf_str(&out, record->name);
    core_send(core, peer, MYCO_MESSAGE_SEGMENT, &out);
}

static void on_object_read(int status, const char *message, struct myco_buf *bytes, void *data);

static void try_next_source(struct core_segment_fetch *fetch)
{
    struct myco_core *core = fetch->io.core;
    struct myco_object_store *store = core_backup_store(core);
    while (fetch->untried_peer_count) {
        uint64_t peer = fetch->peers[--fetch->untried_peer_count];
        if (core_peer_supports(core, peer, MYCO_FEATURE_LARGE_DATA)) {
            request_from_peer(fetch, peer);
            return;
        }
        fetch->had_unreachable_source = true;
    }
    if (store && !fetch->has_tried_store) {
        fetch->has_tried_store = true;
        fetch->had_unreachable_source |= !core_store_is_usable(core);
        store->ops->get(store, fetch->io.segment->record.name, 0, 0, on_object_read, fetch);
        return;
    }
    record_failed_fetch(fetch);
    end_fetch(fetch);
}

/* Writes a fetched file to disk. If a reader is waiting for it, also caches it immediately. */
static void store_fetched_file(struct core_segment *segment, struct myco_buf *file)
{
    struct myco_core *core = segment->partition->replica->core;
    struct core_segment_fetcher *fetcher = &core->streams->storage.fetcher;
    struct myco_buf file_copy = {0};
    uint64_t now_ms = myco_now_ms(core->env);
    if (fetcher->next_us / 1000 + RATE_LIMIT_BURST_MS < now_ms)
        fetcher->next_us = (now_ms - RATE_LIMIT_BURST_MS) * 1000;
    fetcher->next_us += file->size * 1000000 / core_moves_bytes_per_s(core);
    MYCO_METRIC_ADD(core->env->metrics, MOVED_BYTES, file->size);
    if (segment->partition->storage.awaited_segment_first_offset == segment->record.first) {
        segment->partition->storage.awaited_segment_first_offset = 0;
        myco_buf_append(&file_copy, file);
        if (!file_copy.failed) core_segment_cache_fill(segment, &file_copy);
        myco_buf_free(&file_copy);
    }
    core_segment_file_write(segment, file);
}

static void on_fetch_attempt_done(
    struct core_segment_fetch *fetch, int status, struct myco_buf *file)
{
    struct core_segment *segment = fetch->io.segment;
    bool is_local_file_result = !fetch->has_read_file;
    fetch->has_read_file = true;
    fetch->peer = 0;
    if (!segment || status == MYCO_ECANCELED || !core_segment_is(segment, CORE_MISSING)) {
        end_fetch(fetch);
    } else if (!status && core_segment_is_intact(&segment->record, myco_buf_as_slice(file))) {
        if (is_local_file_result)
            core_segment_file_mark_present(segment);
        else
            store_fetched_file(segment, file);
        end_fetch(fetch);
    } else {
        if (!is_local_file_result && status && status != MYCO_ENOTFOUND && status != MYCO_ECORRUPT)
            fetch->had_unreachable_source = true;
        try_next_source(fetch);
    }
}

static void on_object_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    (void)message;
    on_fetch_attempt_done(data, status, bytes);
}

static void on_file_read(int status, struct myco_buf *bytes, void *data)
{
    on_fetch_attempt_done(data, status, bytes);
}

static void begin_fetch(struct core_segment *segment)
{
    struct core_replica *replica = segment->partition->replica;
    struct myco_core *core = replica->core;
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    struct core_segment_fetch *fetch = core_segment_io_new(core, segment, sizeof *fetch);
    char path[CORE_SEGMENT_PATH_SIZE];
    core->streams->storage.fetcher.current = fetch;
    for (uint8_t i = 0; i < set->joining_count; i++)
        if (set->joining[i].node != core->identity.id &&
            core_peer_is_up(core, set->joining[i].node))
            fetch->peers[fetch->untried_peer_count++] = set->joining[i].node;
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        if (set->in_sync[i].node != core->identity.id)
            fetch->peers[fetch->untried_peer_count++] = set->in_sync[i].node;
    core_segment_path(segment->record.name, path);
    core->options.disk->ops->get(
        core->options.disk, path, 0, segment->record.file_size + 1, on_file_read, fetch);
}

static bool is_fetch_due(const struct core_segment *segment, bool is_wanted)
{
    bool retries_slowly = core_segment_is(segment, CORE_LOST) && !is_wanted;
    return core_segment_is(segment, CORE_MISSING) && !segment->is_writing &&
           (!segment->failed_fetches ||
               segment->last_failed_fetch_ms +
                       (retries_slowly ? LOST_SEGMENT_RETRY_MS : FETCH_RETRY_DELAY_MS) <=
                   myco_now_ms(segment->partition->replica->core->env));
}

/* Fetches missing segment files: one that a reader awaits first, others at the `balance` rate. */
void core_segment_fetch_run(struct core_partition *partition)
{
    struct myco_core *core = partition->replica->core;
    struct core_segment_storage *storage = &partition->storage;
    const struct core_node_stream_storage *node = &core->streams->storage;
    if (node->fetcher.current || !core_segments_count(partition, CORE_MISSING)) return;
    if (partition->replica->frozen_barrier ||
        node->files.writes_in_flight > CORE_CONCURRENT_FILE_WRITES_MAX)
        return;
    struct core_segment *segment =
        core_segment_at(partition, storage->awaited_segment_first_offset);
    if (segment && is_fetch_due(segment, true)) {
        begin_fetch(segment);
        if (core_segment_is(segment, CORE_LOST)) storage->awaited_segment_first_offset = 0;
        return;
    }
    if (node->fetcher.next_us / 1000 > myco_now_ms(core->env) || core_disk_below_reserve(core) ||
        !core_segment_files_can_write(core))
        return;
    for (unsigned i = 0; i < SEGMENTS_PER_STEP_MAX; i++) {
        segment = core_segment_next_flagged(partition, CORE_MISSING, storage->fetch_cursor);
        storage->fetch_cursor = segment ? segment->record.last + 1 : 0;
        if (segment && is_fetch_due(segment, false)) {
            begin_fetch(segment);
            return;
        }
    }
}

void core_segment_fetch_on_peer_down(struct myco_core *core, uint64_t peer)
{
    struct core_segment_fetch *fetch = core->streams->storage.fetcher.current;
    if (fetch && fetch->peer == peer) on_fetch_attempt_done(fetch, MYCO_ENOTCONN, NULL);
}

void core_segment_fetch_tick(struct myco_core *core)
{
    struct core_segment_fetch *fetch = core->streams->storage.fetcher.current;
    if (fetch && fetch->peer && fetch->deadline_ms <= myco_now_ms(core->env))
        on_fetch_attempt_done(fetch, MYCO_ETIMEDOUT, NULL);
}

void core_segment_fetch_stop(struct myco_core *core)
{
    struct core_segment_fetch *fetch = core->streams->storage.fetcher.current;
    if (fetch && fetch->peer) end_fetch(fetch); /* Without a peer, its I/O callback ends it. */
    core->streams->storage.fetcher.current = NULL;
}

struct peer_segment_read {
    struct core_segment_io io;
    uint64_t peer, request_id;
};

static void send_reply(struct myco_core *core, uint64_t peer, uint64_t request_id, int status,
    const struct myco_buf *file)
{
    struct myco_buf out = {0};
    myco_buf_u8(&out, MSG_REPLY);
    myco_buf_u64(&out, request_id);
    myco_buf_u32(&out, (uint32_t)(status == MYCO_EIO ? MYCO_ECORRUPT : status));
    if (!status) myco_buf_append(&out, file);
    if (out.failed)
        myco_buf_free(&out); /* Out of memory: send nothing, so the peer's request times out. */
    else
        core_send(core, peer, MYCO_MESSAGE_SEGMENT, &out);
}

static void on_peer_file_read(int status, struct myco_buf *bytes, void *data)
{
    struct peer_segment_read *request = data;
    struct myco_core *core = status == MYCO_ECANCELED ? NULL : request->io.core;
    if (core) {
        core->streams->storage.fetcher.peer_reads--;
        send_reply(core, request->peer, request->request_id, status, bytes);
    }
    core_segment_io_free(&request->io);
}

static void serve_request(
    struct myco_core *core, uint64_t peer, uint64_t request_id, struct myco_reader *in)
{
    char name[MYCO_SEGMENT_NAME_SIZE], path[CORE_SEGMENT_PATH_SIZE];
    myco_read_str(in, name, sizeof name);
    if (!myco_read_done(in)) return;
    if (core->streams->storage.fetcher.peer_reads == CONCURRENT_PEER_READS_MAX) {
        send_reply(core, peer, request_id, MYCO_EBUSY, NULL);
        return;
    }
    struct peer_segment_read *request = core_segment_io_new(core, NULL, sizeof *request);
    request->peer = peer;
    request->request_id = request_id;
    core->streams->storage.fetcher.peer_reads++;
    core_segment_path(name, path);
    core->options.disk->ops->get(
        core->options.disk, path, 0, FILE_SIZE_MAX, on_peer_file_read, request);
}

void core_segment_fetch_receive(struct myco_core *core, uint64_t peer, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    struct core_segment_fetch *fetch = core->streams->storage.fetcher.current;
    struct myco_buf file = {0};
    uint8_t kind = myco_read_u8(&in);
    uint64_t request_id = myco_read_u64(&in);
    if (core->streams->is_stopped) return;
    if (kind == MSG_REQUEST) serve_request(core, peer, request_id, &in);
    if (kind != MSG_REPLY || !fetch || fetch->peer != peer || fetch->request_id != request_id)
        return;
    int status = (int)myco_read_u32(&in);
    myco_buf_bytes(&file, in.at, myco_read_left(&in));
    if (file.failed) status = MYCO_ENOMEM;
    on_fetch_attempt_done(fetch, in.failed ? MYCO_EPROTO : status, &file);
    myco_buf_free(&file);
}
