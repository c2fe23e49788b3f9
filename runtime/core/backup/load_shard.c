/* Loads a shard that has no replica from the object store, before it serves requests.
 *
 * Sections are downloaded in pieces, with some read-ahead, and imported in short time slices. A
 * section that is one piece is verified before it is imported, so a failure repeats only that
 * piece. Earlier releases wrote larger sections, whose checksums are known only at their last
 * piece. A mismatch there empties the shard, and the load starts again. At the end, the whole state
 * is written to the journal at the pace of the disk.
 *
 * A septum's loads on a node start only if all of them fit. They may use memory up to the critical
 * pressure level, because the cluster that wrote the backup may have been that full. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/internal_limits.h"
#include "base/parse_units.h"
#include "consensus/leader/command_submission.h"
#include "consensus/leader/placement_space_check.h"
#include "consensus/state/policy_msgpack.h"
#include "core/backup/backup_internal.h"
#include "core/object_store/manifest_source.h"
#include "core/object_store/same_store_proof.h"
#include "core/serve/memory_pressure.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"
#include "env/time_slice.h"
#include "store/journal.h"
#include "store/shard_load.h"

#define JOURNAL_WINDOW_SIZE    (1024u * 1024) /* Loads wait for the disk after this many bytes. */
#define SHARD_LOAD_RETRY_MS    500
#define NO_SPACE_RETRY_MS      2000  /* The retry delay for a septum that did not fit. */
#define OUT_OF_MEMORY_RETRY_MS 30000 /* The retry delay for a load that ran out of memory. */
#define MIB                    (1024.0 * 1024.0)

struct section_to_load {
    struct myco_backup_section section;
    char *key;
};

/* A range of a section that has been requested from the store. */
struct section_piece {
    struct myco_list link;
    struct core_backup *backup;
    struct backup_load *load; /* NULL if the load no longer needs the piece. */
    uint32_t section_index;
    uint64_t offset, size; /* The range within the section. */
    bool has_arrived;
    struct myco_buf bytes;
    size_t checksummed, imported;
};

struct backup_load {
    struct myco_list link;
    struct core_backup *backup;
    /* The replica's ID, and the epoch of the replica set that is being loaded. */
    uint64_t replica_id, epoch;
    uint64_t septum;
    uint32_t shard;
    bool is_restored; /* The whole shard is in the journal, but may not be on disk yet. */
    uint64_t retry_at_ms;
    /* The manifest to load from. If an operator has accepted data loss, its epoch is 0, which
     * selects the newest manifest as read after the load began. */
    struct myco_septum_restore_source source;
    bool awaits_manifest, has_sections;
    struct section_to_load *sections;
    uint32_t section_count;
    struct myco_space space;
    bool has_passed_space_check; /* The node had enough free space for the load. */
    char failure_text[200];      /* Why the last attempt failed, or empty. */
    const char *failure_cause;   /* A code for that failure, such as "space" or "manifest". */
    bool is_data_lost;           /* The store has answered, and the data is missing or corrupt. */
    uint32_t failed_section;     /* The section that failed. Importing it clears `failure_text`. */
    struct myco_list pieces;
    uint32_t next_section; /* With `next_offset`, the position of the next piece to request. */
    uint64_t next_offset;
    uint32_t crc; /* The running checksum of the section that is being imported. */
    uint8_t export_kind;
    struct core_offset_gap gap;
};

static void run_loads(void *data);

static struct core_replica *find_replica(struct backup_load *load)
{
    struct core_replica *replica = myco_map_get(&load->backup->core->replicas, load->replica_id);
    return replica && replica->backup.loading_epoch == load->epoch ? replica : NULL;
}

static struct section_piece *first_piece(const struct backup_load *load)
{
    if (myco_list_empty(&load->pieces)) return NULL;
    return MYCO_CONTAINER(load->pieces.next, struct section_piece, link);
}

/* Discards a piece. If its request is still in flight, the callback frees it. */
static void drop_piece(struct section_piece *piece)
{
    myco_list_remove(&piece->link);
    piece->load = NULL;
    if (!piece->has_arrived) return;
    piece->backup->download_ranges_in_flight--;
    myco_buf_free(&piece->bytes);
    myco_free(piece);
}

/* Drops the downloaded range `first` and all later ones, so that they are requested again. */
static void rewind_to(struct backup_load *load, struct section_piece *first)
{
    load->next_section = first->section_index;
    load->next_offset = first->offset;
    for (bool is_done = false; !is_done;) {
        struct section_piece *last = MYCO_CONTAINER(load->pieces.prev, struct section_piece, link);
        is_done = last == first;
        drop_piece(last);
    }
}

/* Discards what a shard's load from the backup has downloaded or imported, so it starts over. */
static void restart_load(struct backup_load *load)
{
    struct core_replica *replica = find_replica(load);
    if (first_piece(load)) rewind_to(load, first_piece(load));
    load->next_section = 0;
    load->next_offset = 0;
    load->has_passed_space_check = false;
    load->gap = (struct core_offset_gap){0};
    if (replica) myco_shard_import_reset(replica->shard);
}

static void free_sections(struct backup_load *load)
{
    for (uint32_t i = 0; i < load->section_count; i++) myco_free(load->sections[i].key);
    myco_free(load->sections);
    load->sections = NULL;
    load->section_count = 0;
    load->has_sections = false;
}

static void free_load(struct backup_load *load)
{
    myco_list_remove(&load->link);
    if (first_piece(load)) rewind_to(load, first_piece(load));
    free_sections(load);
    myco_free(load);
}

static void fail_load(struct backup_load *load, const char *cause, const char *message)
{
    struct myco_core *core = load->backup->core;
    MYCO_METRIC_ADD(core->env->metrics, STORE_ERRORS, 1);
    if (strncmp(load->failure_text, message, sizeof load->failure_text - 1) != 0)
        MYCO_ERROR(core->env->log, "mycel", "cannot load a shard from the object store; retrying",
            "septum=%llu hypha=%u what=%s error=\"%s\"", (unsigned long long)load->septum,
            load->shard, cause, message);
    myco_text_copy(load->failure_text, sizeof load->failure_text, message);
    load->failure_cause = cause;
    load->is_data_lost = false;
    load->retry_at_ms = myco_now_ms(core->env) + SHARD_LOAD_RETRY_MS;
}

/* Records the completed load in the Raft log. The command applies only to the current version of
 * the replica set, so it is submitted again if the set changes meanwhile. */
static void submit_load_completed(struct core_replica *replica)
{
    struct myco_core *core = replica->core;
    const struct myco_septum_record *septum = core_septum_of(replica);
    const struct myco_replica_set *set = &septum->shards[replica->index].set;
    struct myco_buf body = {0};
    myco_command_change_set(&body, MYCO_SET_LOADED, replica->septum, replica->index, set->epoch,
        set->version, core->identity.id, core->identity.generation);
    /* No timeout is set, because the shard stays unavailable without this command. */
    replica->backup.is_load_unreported =
        myco_commands_submit(core->commands, MYCO_COMMAND_SETS, &body, UINT32_MAX, NULL, NULL) != 0;
    core->backup->has_unreported_loads |= replica->backup.is_load_unreported;
}

/* Repeats the commands that were refused because too many were in flight. */
static void resubmit_completed_loads(struct core_backup *backup)
{
    backup->has_unreported_loads = false;
    MYCO_MAP_EACH (struct core_replica, replica, &backup->core->replicas) {
        if (replica->backup.is_load_unreported && core_septum_of(replica))
            submit_load_completed(replica);
        if (backup->has_unreported_loads) return;
    }
}

/* Ends the loads whose data is on disk. If `is_tick`, also ends those whose replica is gone. */
static void finish_restored_loads(struct core_backup *backup, bool is_tick)
{
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (!load->is_restored && !is_tick) continue;
        struct core_replica *replica = find_replica(load);
        if (replica && !(load->is_restored && myco_shard_is_restored(replica->shard))) continue;
        if (replica) {
            replica->backup.loading_epoch = 0;
            replica->backup.loaded_epoch = load->epoch;
            submit_load_completed(replica);
        }
        free_load(load);
    }
}

void core_backup_schedule_loads(struct core_backup *backup)
{
    if (!myco_list_empty(&backup->shard_loads))
        myco_defer(backup->core->env, &backup->deferred_load_step, run_loads, backup);
}

/* Returns the offset at which the restored log continues. It is far above any offset that the lost
 * cluster can have used, even in writes never uploaded, so that key versions never repeat. The
 * shard's newest reservation also begins above the offsets of a septum that it replaces. */
static uint64_t restored_log_offset(const struct backup_load *load)
{
    const struct myco_state *state = load->backup->core->state;
    uint64_t end_offset =
        load->section_count ? load->sections[load->section_count - 1].section.to : 0;
    uint64_t next_epoch_offset = (end_offset | UINT32_MAX) + 1;
    const struct myco_replica_set *set =
        &myco_state_septum(state, load->septum)->shards[load->shard].set;
    if (set->offset_floor) return max_u64(next_epoch_offset, set->offset_floor);
    uint64_t first_offset = max_u64(myco_incarnation_first_log_offset(state->incarnation),
        saturating_sub(set->offset_limit, MYCO_RESERVED_OFFSETS));
    return max_u64(next_epoch_offset, first_offset);
}

static bool awaits_septum_admission(const struct backup_load *load, const struct backup_load *first)
{
    return load->septum == first->septum && load->has_sections && !load->has_passed_space_check;
}

static int check_memory_and_disk_space(
    struct myco_core *core, struct myco_space needed, uint64_t reserved_disk, struct myco_err *err)
{
    uint64_t free_memory_bytes = core_memory_headroom(core, CORE_PRESSURE_CRITICAL, 0);
    uint64_t free_disk = myco_disk_free_space(core->options.disk);
    free_disk = saturating_sub(free_disk, reserved_disk);
    if (needed.memory < BACKUP_SPACE_CHECK_MIN) return 0;
    if (needed.memory > free_memory_bytes)
        return myco_err(err, MYCO_ENOMEM,
            "the septum's shards on this node need %.0f MiB of memory, and %.0f MiB are free: "
            "restart the node with a higher --memory",
            (double)needed.memory / MIB, (double)free_memory_bytes / MIB);
    if (needed.disk > free_disk)
        return myco_err(err, MYCO_ENOSPC,
            "the septum's shards on this node need %.0f MiB of disk space, and %.0f MiB are free: "
            "free some space",
            (double)needed.disk / MIB, (double)free_disk / MIB);
    return 0;
}

/* Starts loading all waiting shards of the septum if they all fit, and otherwise none. Reserves
 * disk space for earlier loads that are not written yet, and for a temporary copy of one shard. */
static void start_septum_loads_if_fit(struct backup_load *first)
{
    struct core_backup *backup = first->backup;
    struct myco_space needed_space = {0};
    struct myco_err err = {0};
    uint64_t reserved_disk = 0, largest = 0;
    MYCO_LIST_EACH_OF (const struct backup_load, load, &backup->shard_loads, link) {
        if (load->has_passed_space_check && !load->is_restored) reserved_disk += load->space.disk;
        if (!awaits_septum_admission(load, first)) continue;
        needed_space.memory += load->space.memory;
        needed_space.disk += load->space.disk;
        if (load->space.memory > largest) largest = load->space.memory;
    }
    needed_space.disk += largest;
    int rc = check_memory_and_disk_space(backup->core, needed_space, reserved_disk, &err);
    if (rc) fail_load(first, "space", err.message);
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (!awaits_septum_admission(load, first)) continue;
        load->has_passed_space_check = rc == 0;
        if (rc == 0) continue;
        myco_text_copy(load->failure_text, sizeof load->failure_text, err.message);
        load->failure_cause = first->failure_cause;
        load->is_data_lost = first->is_data_lost;
        load->retry_at_ms = myco_now_ms(backup->core->env) + NO_SPACE_RETRY_MS;
    }
}

/* Restarts a load that has exhausted the memory, because the recorded size was too low or other
 * data has grown. The next attempt requires at least the size that this one reached. */
static void restart_if_out_of_memory(struct backup_load *load, const struct core_replica *replica)
{
    struct myco_core *core = replica->core;
    const struct myco_table *staged = myco_shard_staging_table(replica->shard);
    uint64_t bytes = myco_table_bytes(staged ? staged : myco_shard_table(replica->shard));
    char message[sizeof load->failure_text];
    if (bytes < BACKUP_SPACE_CHECK_MIN || core_memory_headroom(core, CORE_PRESSURE_CRITICAL, 0))
        return;
    snprintf(message, sizeof message,
        "the node ran out of memory after %.0f MiB of the shard: restart it with a higher --memory",
        (double)bytes / MIB);
    fail_load(load, "space", message);
    restart_load(load);
    if (bytes > load->space.memory) load->space.memory = bytes;
    load->retry_at_ms = myco_now_ms(core->env) + OUT_OF_MEMORY_RETRY_MS;
}

/* Returns whether loading from the backup must wait for the disk, to bound the journal's buffer.
 * One batch of JOURNAL_WINDOW_SIZE bytes may be filled while the previous one is written. */
static bool is_journal_behind(const struct core_backup *backup)
{
    const struct myco_journal *journal = backup->core->journal;
    return journal && myco_journal_durable_sequence(journal) < backup->awaited_sequence;
}

static void journal_restored_slice(struct backup_load *load, struct core_replica *replica)
{
    struct core_backup *backup = load->backup;
    struct myco_err err = {0};
    int rc = myco_shard_restore_step(
        replica->shard, restored_log_offset(load), MYCO_TIME_SLICE_BYTES, &load->is_restored, &err);
    if (rc == MYCO_EFULL) /* Wait for the journal's buffer, which a memory limit can make small. */
        load->retry_at_ms = myco_now_ms(backup->core->env) + 1;
    else if (rc)
        fail_load(load, "restore", err.message);
    if (rc) return;
    load->failure_text[0] = '\0';
    backup->load_journaled_bytes += MYCO_TIME_SLICE_BYTES;
    if (backup->load_journaled_bytes < JOURNAL_WINDOW_SIZE) return;
    backup->load_journaled_bytes = 0;
    backup->awaited_sequence = backup->window_sequence;
    backup->window_sequence = replica->replication.last_sequence;
}

static void leave_offset_gap(struct backup_load *load, struct core_replica *replica)
{
    struct myco_backup_section last = {0};
    if (load->section_count) last = load->sections[load->section_count - 1].section;
    int rc = core_offset_gap_step(&load->gap, replica, last.epoch, last.to);
    if (rc) fail_load(load, "restore", myco_strerror(rc));
}

static bool needs_offset_gap(const struct backup_load *load)
{
    const struct myco_core *core = load->backup->core;
    const struct myco_septum_record *septum = myco_state_septum(core->state, load->septum);
    return septum && core_offset_gap_applies(core, septum) && !load->gap.is_stored;
}

static void import_piece(
    struct backup_load *load, struct core_replica *replica, struct section_piece *piece)
{
    const struct myco_backup_section *section = &load->sections[piece->section_index].section;
    bool ends_section = piece->offset + piece->size == section->size;
    struct myco_err err = {0};
    if (piece->offset == 0 && piece->checksummed == 0) load->crc = load->export_kind = 0;
    if (piece->checksummed < piece->size) {
        size_t size = min_u64(piece->size - piece->checksummed, MYCO_TIME_SLICE_BYTES);
        load->crc = myco_crc32c(load->crc, piece->bytes.data + piece->checksummed, size);
        piece->checksummed += size;
        return;
    }
    if (ends_section && load->crc != section->crc) {
        load->failed_section = piece->section_index;
        fail_load(
            load, "section", "the object is corrupted: its checksum does not match the manifest");
        load->is_data_lost = true;
        if (piece->offset == 0)
            rewind_to(load, piece);
        else
            restart_load(load);
        return;
    }
    struct myco_slice bytes = myco_bytes(piece->bytes.data + piece->imported,
        min_u64(piece->size - piece->imported, MYCO_TIME_SLICE_CHUNK));
    piece->imported += bytes.size;
    bool is_imported = piece->imported == piece->size;
    if (myco_shard_import_piece(
            replica->shard, &load->export_kind, bytes, is_imported && ends_section, &err)) {
        load->failed_section = piece->section_index;
        fail_load(load, "import", err.message);
        load->is_data_lost = err.code == MYCO_ECORRUPT || err.code == MYCO_EPROTO;
        restart_load(load);
    } else if (is_imported) {
        if (ends_section && piece->section_index >= load->failed_section)
            load->failure_text[0] = '\0';
        drop_piece(piece);
        restart_if_out_of_memory(load, replica);
    }
}

static bool can_advance_load(struct backup_load *load, uint64_t now_ms)
{
    const struct section_piece *piece = first_piece(load);
    if (piece) return piece->has_arrived && find_replica(load);
    return load->has_sections && load->next_section == load->section_count && !load->is_restored &&
           now_ms >= load->retry_at_ms && !is_journal_behind(load->backup) && find_replica(load);
}

/* Advances a load until it has to wait. Returns false if the time slice ended first. */
static bool advance_load(struct backup_load *load, uint64_t began_ns, size_t *bytes_done)
{
    struct myco_env *env = load->backup->core->env;
    for (; can_advance_load(load, myco_now_ms(env)); *bytes_done += MYCO_TIME_SLICE_CHUNK) {
        if (myco_time_slice_expired(env, began_ns, *bytes_done)) return false;
        if (first_piece(load))
            import_piece(load, find_replica(load), first_piece(load));
        else if (needs_offset_gap(load))
            leave_offset_gap(load, find_replica(load));
        else
            journal_restored_slice(load, find_replica(load));
    }
    return true;
}

static void request_pieces(struct core_backup *backup);

static void run_loads(void *data)
{
    struct core_backup *backup = data;
    uint64_t began_ns = myco_now_ns(backup->core->env);
    size_t bytes_done = 0;
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (advance_load(load, began_ns, &bytes_done)) continue;
        core_backup_schedule_loads(backup);
        break;
    }
    finish_restored_loads(backup, false);
    request_pieces(backup);
}

static void fail_section_download(struct section_piece *piece, int status, const char *message)
{
    struct backup_load *load = piece->load;
    char failure[sizeof load->failure_text];
    snprintf(failure, sizeof failure, "%.60s: %.90s", load->sections[piece->section_index].key,
        status ? message : "the object is too short for the data that the manifest lists");
    load->failed_section = piece->section_index;
    fail_load(load, "section", failure);
    load->is_data_lost = !status || status == MYCO_ENOTFOUND || status == MYCO_ECORRUPT;
    rewind_to(load, piece);
    if (status != MYCO_ENOTFOUND || load->source.epoch) return;
    restart_load(load); /* The object is gone, so there is probably a newer manifest. */
    free_sections(load);
}

static void on_section_piece(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct section_piece *piece = data;
    struct core_backup *backup = piece->backup;
    piece->has_arrived = true;
    if (!piece->load || status == MYCO_ECANCELED)
        drop_piece(piece);
    else if (status || bytes->size != piece->size)
        fail_section_download(piece, status, message);
    else
        myco_buf_move(&piece->bytes, bytes);
    if (status != MYCO_ECANCELED) core_backup_schedule_loads(backup);
}

static void request_piece(struct backup_load *load)
{
    struct core_backup *backup = load->backup;
    const struct section_to_load *source = &load->sections[load->next_section];
    struct section_piece *piece = myco_alloc(sizeof *piece);
    uint64_t bytes_left = source->section.size - load->next_offset;
    *piece = (struct section_piece){.backup = backup,
        .load = load,
        .section_index = load->next_section,
        .offset = load->next_offset,
        .size = MYCO_CAP_AT_LIMIT(BACKUP_PIECE_BYTES, bytes_left)};
    myco_list_append(&load->pieces, &piece->link);
    backup->download_ranges_in_flight++;
    load->next_section += piece->size == bytes_left;
    load->next_offset = piece->size == bytes_left ? 0 : load->next_offset + piece->size;
    backup->uploads->store->ops->get(backup->uploads->store, source->key,
        source->section.offset + piece->offset, piece->size, on_section_piece, piece);
}

static void request_pieces(struct core_backup *backup)
{
    uint64_t now_ms = myco_now_ms(backup->core->env);
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (MYCO_AT_LIMIT(BACKUP_PIECES, backup->download_ranges_in_flight)) return;
        if (load->section_count && !load->has_passed_space_check && now_ms >= load->retry_at_ms)
            start_septum_loads_if_fit(load);
        while (load->has_passed_space_check && load->next_section < load->section_count &&
               now_ms >= load->retry_at_ms &&
               !MYCO_AT_LIMIT(BACKUP_PIECES, backup->download_ranges_in_flight) &&
               find_replica(load))
            request_piece(load);
    }
}

static void copy_sections(struct backup_load *load, const struct myco_manifest *manifest)
{
    const struct myco_manifest_shard *shard =
        manifest ? backup_manifest_shard(manifest, load->source.septum, load->shard) : NULL;
    /* A stream that was never uploaded is loaded too, for the gap in its offsets. */
    bool can_load = shard || (manifest && needs_offset_gap(load));
    if (!load->source.epoch &&
        !(can_load && backup_manifest_is_ours(load->backup->core, manifest))) {
        fail_load(load, "manifest",
            "the newest backup manifest does not list the shard, or belongs to another cluster");
        return;
    }
    if (manifest && backup_is_shard_incomplete(manifest, load->source.septum, load->shard)) {
        fail_load(load, "manifest",
            "the restore point is incomplete: the shard had not been uploaded yet. "
            "Restore another point with `mycorrizal restore --at TIME`");
        return;
    }
    load->has_sections = true;
    load->space = backup_shard_space(shard);
    load->section_count = shard ? shard->section_count : 0;
    load->sections = myco_alloc((load->section_count + 1) * sizeof *load->sections);
    for (uint32_t i = 0; i < load->section_count; i++) {
        const struct myco_backup_section *section = &shard->sections[i];
        load->sections[i] =
            (struct section_to_load){*section, myco_strdup(manifest->objects[section->object].key)};
    }
}

static void on_manifest(int status, const char *message, struct myco_manifest *manifest, void *data)
{
    struct core_backup *backup = data;
    if (status == MYCO_ECANCELED) return;
    backup->reading_manifest = false;
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (!load->awaits_manifest) continue;
        load->awaits_manifest = false;
        if (status)
            fail_load(load, "manifest", message);
        else
            copy_sections(load, manifest);
    }
    core_backup_schedule_loads(backup);
}

/* Reads one manifest at a time, for all shard loads that need it. It runs periodically, not per
 * shard, so that shards assigned together are also checked for free space together. */
static void read_manifest_for_shard_loads(struct core_backup *backup, uint64_t now_ms)
{
    const struct myco_septum_restore_source *source = NULL;
    if (backup->reading_manifest) return;
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (load->has_sections || now_ms < load->retry_at_ms) continue;
        /* Wait until the store is verified: it could be an outdated copy of the bucket. */
        if (!load->source.epoch && !core_store_is_usable(backup->core)) continue;
        if (!source) source = &load->source;
        load->awaits_manifest =
            load->source.epoch == source->epoch && load->source.sequence == source->sequence;
    }
    if (!source) return;
    backup->reading_manifest = true;
    backup_fetch_manifest(backup->core, source->epoch, source->sequence, on_manifest, backup);
}

static struct myco_septum_restore_source find_load_source(
    const struct myco_state *state, const struct myco_septum_record *septum, uint32_t shard)
{
    if (septum->shards[shard].set.offset_floor)
        return (struct myco_septum_restore_source){.septum = septum->id};
    if (septum->source.septum) return septum->source;
    return (struct myco_septum_restore_source){
        septum->id, state->restored_from_epoch, state->restored_from_sequence};
}

void core_backup_load_shard(struct myco_core *core, struct core_replica *replica)
{
    struct core_backup *backup = core->backup;
    const struct myco_septum_record *septum = core_septum_of(replica);
    uint64_t epoch = septum->shards[replica->index].set.epoch;
    if (!backup->uploads->store) {
        MYCO_ERROR(core->env->log, "mycel",
            "this node has no object store to restore from: start it with --store", "septum=%s",
            septum->name);
        return;
    }
    if (replica->backup.loading_epoch == epoch) return;
    /* An earlier epoch loaded the backup, and nothing was written since, so do not reload it. */
    if (replica->backup.loaded_epoch) {
        submit_load_completed(replica);
        return;
    }
    replica->backup.loading_epoch = epoch;
    struct backup_load *load = myco_alloc(sizeof *load);
    *load = (struct backup_load){.backup = backup,
        .replica_id = replica->journal_stream,
        .epoch = epoch,
        .septum = replica->septum,
        .shard = replica->index,
        .source = find_load_source(core->state, septum, replica->index)};
    myco_list_init(&load->pieces);
    myco_list_append(&backup->shard_loads, &load->link);
    restart_load(load); /* Discards what an earlier attempt left in the journal. */
}

static uint32_t count_failing_loads(struct core_backup *backup)
{
    uint32_t failing_count = 0;
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link)
        failing_count += load->failure_text[0] && find_replica(load);
    return failing_count;
}

void backup_pack_failing_loads(struct core_backup *backup, msgpack_packer *pack)
{
    msgpack_pack_array(pack, count_failing_loads(backup));
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) {
        if (!load->failure_text[0] || !find_replica(load)) continue;
        msgpack_pack_map(pack, 6);
        myco_pack_key_str(pack, "septum", backup_septum_name(backup, load->septum));
        myco_pack_key_u64(pack, "shard", load->shard);
        myco_pack_key_u64(pack, "hypha", load->shard);
        myco_pack_key_str(pack, "error", load->failure_text);
        myco_pack_key_str(pack, "cause", load->failure_cause);
        myco_pack_key_bool(pack, "data_lost", load->is_data_lost);
    }
}

void backup_loads_tick(struct core_backup *backup)
{
    if (backup->has_unreported_loads) resubmit_completed_loads(backup);
    finish_restored_loads(backup, true);
    read_manifest_for_shard_loads(backup, myco_now_ms(backup->core->env));
    core_backup_schedule_loads(backup);
    MYCO_METRIC_SET(backup->core->env->metrics, STORE_LOADS_FAILING, count_failing_loads(backup));
}

void backup_loads_close(struct core_backup *backup)
{
    myco_defer_cancel(&backup->deferred_load_step);
    MYCO_LIST_EACH_OF (struct backup_load, load, &backup->shard_loads, link) free_load(load);
}
