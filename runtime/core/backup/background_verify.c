/* Checks in the background that the store still holds the newest backup. Each check ("pass") lists
 * the store, and looks for the needed objects: the leader for manifests and data objects, each
 * primary for its stream segments. It then reads the object checked longest ago, and any whose
 * modification time changed. A damaged manifest is replaced by a full one, and a damaged data
 * object by new uploads (reupload.c). A segment is uploaded again if a node has its file, and is
 * otherwise reported as lost.
 *
 * Passes average one request every 10 seconds, or, if that is more, one per WRITES_PER_REQUEST
 * manifests and dropped segments. The leader's listings also drive garbage collection, so at a
 * fixed rate a busy cluster's garbage would lengthen them, and delay its own deletion without
 * bound. */
#include <stdio.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/parse_units.h"
#include "core/backup/maintenance.h"
#include "core/object_store/same_store_proof.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"
#include "object/encryption_at_rest.h"
#include "stream/segment.h"

#define PAUSE_PER_STORE_REQUEST_MS 10000
#define WRITES_PER_REQUEST         50
#define PASS_INTERVAL_MIN_MS       30000
#define PAUSE_PER_PAGE_MS          100 /* Gap between requested checks, per listing page. */
#define CLAIM_CHECK_INTERVAL_MS    (60 * 60 * 1000)
#define VERIFY_PAUSE_MS_PER_MIB    30000
#define READ_PIECE_SIZE            (8u * 1024 * 1024)
/* A verification on request reads a sample of this many objects, up to READ_PIECE_SIZE bytes. */
#define SAMPLED_OBJECTS_MAX     32
#define BAD_READS_UNTIL_CORRUPT 2 /* A single bad read may be a transfer error. */

static const char missing_message[] = "the file is missing";

static struct backup_verification *verification_of(struct core_backup *backup)
{
    return &backup->maintenance->verify;
}

static uint64_t count_writes(const struct core_backup *backup)
{
    return backup->maintenance->manifests_written + backup->maintenance->dropped_segment_count;
}

static bool is_still_leader(struct core_backup *backup)
{
    return backup_is_leader(backup) && backup->uploads->epoch == verification_of(backup)->epoch &&
           core_store_is_usable(backup->core);
}

static struct backup_needed_object *add_needed_object(
    struct core_backup *backup, const char *key, uint64_t size)
{
    struct backup_verification *verification = verification_of(backup);
    uint64_t hash = myco_hash_str(key);
    struct backup_needed_object *object = myco_map_get(&verification->needed_objects, hash);
    if (!object) {
        myco_map_put(&verification->needed_objects, hash, object = myco_alloc(sizeof *object));
        myco_text_copy(object->key, sizeof object->key, key);
        object->last_read_ms = myco_now_ms(backup->core->env) + 1;
    }
    object->size = size;
    object->needed_pass = verification->passes_begun;
    return object;
}

static void add_manifest_object(const char *key, uint64_t size, void *data)
{
    struct backup_needed_object *object = add_needed_object(data, key, size);
    if (verification_of(data)->depth & BACKUP_VERIFY_DATA) object->last_read_ms = 0;
}

static bool must_read_segment(
    const struct backup_verification *verify, const struct backup_needed_object *object)
{
    return (verify->depth & BACKUP_VERIFY_SEGMENTS) ||
           (verify->depth & BACKUP_VERIFY_SAMPLE && object->bad_reads) ||
           (verify->depth & BACKUP_VERIFY_UNCHECKED_SEGMENTS &&
               object->checked_pass < verify->segments.first_pass);
}

static void add_needed_segment(
    const struct core_replica *replica, const struct myco_segment *segment)
{
    struct core_backup *backup = replica->core->backup;
    struct backup_needed_object *object =
        add_needed_object(backup, segment->name, segment->file_size);
    object->septum = replica->septum;
    object->partition = replica->index;
    object->first_offset = segment->first;
    object->last_offset = segment->last;
    object->crc = segment->crc;
    if (must_read_segment(verification_of(backup), object)) object->last_read_ms = 0;
    verification_of(backup)->has_segments = true;
}

static void collect_needed_objects(struct core_backup *backup)
{
    struct backup_verification *verify = verification_of(backup);
    verify->has_segments = false;
    if (verify->epoch)
        myco_chain_each_needed_object(backup->uploads->chain, add_manifest_object, backup);
    MYCO_MAP_EACH (struct core_replica, replica, &backup->core->replicas)
        core_stream_each_uploaded_segment(replica, add_needed_segment);
    MYCO_MAP_EACH_PAIR (struct backup_needed_object, object, hash, &verify->needed_objects)
        if (object->needed_pass != verify->passes_begun)
            myco_free(myco_map_del(&verify->needed_objects, hash));
}

/* Starts to repair a corrupt backup object. Returns false if the corruption is harmless: the object
 * was replaced during this check, or it is a stream segment that the nodes still have. */
static bool start_repair(struct core_backup *backup, const struct backup_needed_object *object)
{
    if (object->septum) {
        const struct core_replica *replica =
            core_replica_find(backup->core, object->septum, object->partition);
        return replica && core_stream_on_corrupt_object(replica, object->last_offset, object->key);
    }
    if (!is_still_leader(backup)) return false;
    if (object->key[0] != 'm')
        return backup_rewrite_mark(backup, object->key, BACKUP_REASON_CORRUPT);
    myco_chain_request_checkpoint(backup->uploads->chain);
    backup->manifest_dirty = true;
    return true;
}

static void report_corruption(
    struct core_backup *backup, struct backup_needed_object *object, const char *corruption)
{
    struct backup_maintenance_state *maintenance = backup->maintenance;
    struct myco_core *core = backup->core;
    bool was_known = object->corruption_reason;
    object->corruption_reason = start_repair(backup, object) ? corruption : NULL;
    if (was_known || !object->corruption_reason) return;
    core_note_activity(core);
    MYCO_METRIC_ADD(core->env->metrics, BACKUP_DAMAGE_FOUND, 1);
    if (!object->septum) {
        maintenance->corrupt_count++;
        snprintf(maintenance->last_corruption, sizeof maintenance->last_corruption, "%s %s",
            object->key, corruption);
    }
    if (maintenance->verify.warning_count++ >= 8) return;
    MYCO_WARN(core->env->log, "mycel",
        object->septum ? "old messages of a stream are lost: the object store had the only copy"
                       : "the backup is damaged; uploading the affected data again",
        "object=%s reason=\"%s\"", object->key, corruption);
}

static void compare_with_listing(
    struct core_backup *backup, char kind, const struct myco_object_info *infos, size_t count)
{
    verification_of(backup)->pages += (unsigned)(count / MYCO_OBJECT_BATCH_MAX) + 1;
    MYCO_MAP_EACH (struct backup_needed_object, object, &verification_of(backup)->needed_objects) {
        if (object->key[0] != kind) continue;
        const struct myco_object_info *info = myco_object_find(infos, count, object->key);
        bool was_listed = object->is_listed;
        object->is_listed = info != NULL;
        if (!info) {
            report_corruption(backup, object, missing_message);
            continue;
        }
        /* A wrong size only prompts a read: encrypted stores misreport unencrypted objects. */
        bool has_changed =
            info->modified_ms != object->modified_ms || info->size != object->listed_size;
        if (was_listed ? has_changed : info->size != object->size || object->corruption_reason)
            object->last_read_ms = 0;
        object->modified_ms = info->modified_ms;
        object->listed_size = info->size;
    }
}

static void end_verification_pass(struct core_backup *backup)
{
    struct backup_verification *verify = verification_of(backup);
    uint64_t now_ms = myco_now_ms(backup->core->env);
    uint64_t pause_ms = (uint64_t)(verify->pages + 1) * PAUSE_PER_STORE_REQUEST_MS;
    verify->passes_ended = verify->passes_begun;
    verify->ended_ms = now_ms;
    verify->due_writes = count_writes(backup) + (uint64_t)(verify->pages + 1) * WRITES_PER_REQUEST;
    verify->due_ms = now_ms + (pause_ms > PASS_INTERVAL_MIN_MS ? pause_ms : PASS_INTERVAL_MIN_MS);
    if (verify->read_count)
        verify->next_read_ms = now_ms + (verify->read_bytes * VERIFY_PAUSE_MS_PER_MIB >> 20);
    myco_text_copy(verify->error, sizeof verify->error, verify->pass_error);
    backup_update_metrics(backup);
}

/* Returns true if the request failed. Errors other than ECANCELED also end the verification. */
static bool stop_if_failed(
    struct core_backup *backup, int status, const char *operation, const char *message)
{
    struct backup_verification *verify = verification_of(backup);
    if (status == 0 || status == MYCO_ECANCELED) return status != 0;
    snprintf(verify->pass_error, sizeof verify->pass_error, "%.40s: %.150s", operation, message);
    if (!verify->error[0])
        MYCO_WARN(backup->core->env->log, "mycel", "cannot verify the backup in the object store",
            "error=\"%s\"", verify->pass_error);
    end_verification_pass(backup);
    return true;
}

static void read_next_object(struct core_backup *backup);
static void read_next_object_piece(struct core_backup *backup);

static void add_checksum_range(
    struct backup_object_read *reading, uint64_t offset, uint64_t size, uint32_t crc)
{
    MYCO_ARRAY_APPEND(reading->ranges, reading->range_count,
        (struct backup_checksum_range){offset, size, crc, 0});
}

static void find_checksummed_ranges(struct core_backup *backup, struct backup_object_read *reading)
{
    const struct backup_needed_object *object = reading->object;
    const struct myco_manifest *manifest = &backup->manifest;
    uint32_t index = 0;
    if (object->septum) add_checksum_range(reading, 0, object->size, object->crc);
    if (object->key[0] != 'd') return;
    while (index < manifest->object_count && strcmp(manifest->objects[index].key, object->key) != 0)
        index++;
    MYCO_MANIFEST_EACH_SECTION (section, manifest)
        if (section->object == index)
            add_checksum_range(reading, section->offset, section->size, section->crc);
}

static bool is_read_whole(const struct backup_needed_object *object)
{
    return object->size <= READ_PIECE_SIZE || object->key[0] == 'm';
}

/* Adds the next piece to the checksums. Returns a description of any corruption, or NULL. */
static const char *verify_piece(struct backup_object_read *reading, const struct myco_buf *bytes)
{
    const struct backup_needed_object *object = reading->object;
    uint64_t bytes_left = object->size - reading->offset, offset = reading->offset,
             end = offset + bytes->size;
    if (bytes->size !=
        (is_read_whole(object) || bytes_left < READ_PIECE_SIZE ? bytes_left : READ_PIECE_SIZE))
        return "has the wrong size";
    reading->offset = end;
    if (object->key[0] == 'm') {
        struct myco_manifest head;
        uint64_t checkpoint;
        int rc = myco_catalog_peek(&head, &checkpoint, myco_buf_as_slice(bytes), NULL);
        myco_manifest_free(&head);
        return rc ? "has a wrong checksum" : NULL;
    }
    for (size_t i = 0; i < reading->range_count; i++) {
        struct backup_checksum_range *range = &reading->ranges[i];
        uint64_t from = max_u64(range->offset, offset),
                 to = min_u64(range->offset + range->size, end);
        if (from < to)
            range->actual_crc =
                myco_crc32c(range->actual_crc, bytes->data + (from - offset), to - from);
        if (end == object->size && range->actual_crc != range->expected_crc)
            return "has a wrong checksum";
    }
    return NULL;
}

/* Schedules all objects to be read, as a missing encryption key is likely to affect others too. */
static void schedule_reading_all_objects(struct backup_verification *verify)
{
    MYCO_MAP_EACH (struct backup_needed_object, object, &verify->needed_objects)
        if (object->read_pass != verify->passes_begun) object->last_read_ms = 0;
}

static void on_verify_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct core_backup *backup = data;
    struct backup_verification *verification = verification_of(backup);
    struct backup_needed_object *object = verification->current_read.object;
    const char *corruption_text = NULL;
    if (status == MYCO_ENOTFOUND)
        corruption_text = missing_message;
    else if (status == MYCO_ECORRUPT)
        corruption_text = "is corrupted";
    else if (myco_object_lacks_key(status, message) && backup->uploads->store->ops->reencrypt)
        corruption_text = "cannot be read with this node's store keys";
    else if (stop_if_failed(backup, status, "cannot read an object of the backup", message))
        return;
    else
        corruption_text = verify_piece(&verification->current_read, bytes);
    if (status == MYCO_EDENIED) schedule_reading_all_objects(verification);
    verification->read_bytes += bytes->size;
    if (!corruption_text && verification->current_read.offset < object->size) {
        read_next_object_piece(backup);
        return;
    }
    object->bad_reads = corruption_text ? object->bad_reads + 1 : 0;
    bool is_conclusive = !corruption_text || object->bad_reads >= BAD_READS_UNTIL_CORRUPT;
    object->last_read_ms = is_conclusive ? myco_now_ms(backup->core->env) + 1 : 0;
    if (!corruption_text) object->corruption_reason = NULL;
    if (corruption_text && is_conclusive) report_corruption(backup, object, corruption_text);
    read_next_object(backup);
}

static void read_next_object_piece(struct core_backup *backup)
{
    const struct backup_object_read *reading = &verification_of(backup)->current_read;
    backup->uploads->store->ops->get(backup->uploads->store, reading->object->key, reading->offset,
        is_read_whole(reading->object) ? 0 : READ_PIECE_SIZE, on_verify_read, backup);
}

static bool is_read_needed(struct core_backup *backup, const struct backup_needed_object *object)
{
    const struct backup_verification *verify = verification_of(backup);
    if (object->last_read_ms == 0) return true;
    if (object->read_pass == verify->passes_begun || verify->depth == BACKUP_VERIFY_LISTING)
        return false;
    if (verify->depth == BACKUP_VERIFY_BACKGROUND)
        return !verify->read_count && myco_now_ms(backup->core->env) >= verify->next_read_ms;
    return verify->read_count < SAMPLED_OBJECTS_MAX &&
           verify->read_bytes + object->size <= READ_PIECE_SIZE;
}

/* Picks the next object to check: one whose `last_read_ms` is 0, else the least recently read. */
static struct backup_needed_object *choose_next_object(struct core_backup *backup)
{
    struct backup_verification *verify = verification_of(backup);
    struct backup_needed_object *next = NULL;
    bool is_leader = is_still_leader(backup);
    while ((next = myco_map_next(&verify->needed_objects, &verify->needed_objects_cursor, NULL)))
        if (next->last_read_ms == 0 && (next->septum || is_leader) && next->is_listed) return next;
    verify->needed_objects_cursor = 0;
    MYCO_MAP_EACH (struct backup_needed_object, object, &verify->needed_objects) {
        if (next && next->last_read_ms <= object->last_read_ms) continue;
        if ((object->septum || is_leader) && object->is_listed && is_read_needed(backup, object))
            next = object;
    }
    return next;
}

static void read_next_object(struct core_backup *backup)
{
    struct backup_verification *verify = verification_of(backup);
    struct backup_needed_object *next = choose_next_object(backup);
    myco_free(verify->current_read.ranges);
    verify->current_read = (struct backup_object_read){.object = next};
    if (!next) {
        backup_segment_check_on_pass_complete(verify);
        end_verification_pass(backup);
        return;
    }
    verify->read_count++;
    next->read_pass = verify->passes_begun;
    find_checksummed_ranges(backup, &verify->current_read);
    read_next_object_piece(backup);
}

/* ── Listing: manifests, garbage collection, ownership record, data objects, segments ── */

static bool can_delete_garbage(struct core_backup *backup);

static void on_segments_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    if (stop_if_failed(data, status, "cannot list archived stream messages", message)) return;
    compare_with_listing(data, 't', infos, count);
    if (can_delete_garbage(data)) backup_drop_deleted_streams(data, infos, count);
    read_next_object(data);
}

static void list_stream_segment_objects(struct core_backup *backup)
{
    if (verification_of(backup)->has_segments ||
        (can_delete_garbage(backup) && backup_must_search_deleted_streams(backup)))
        backup->uploads->store->ops->list(backup->uploads->store, "t/", on_segments_listed, backup);
    else
        read_next_object(backup);
}

/* Lost stream segments do not count: nothing repairs them, so the garbage would stay forever. */
bool backup_is_newest_damaged(struct core_backup *backup)
{
    MYCO_MAP_EACH (struct backup_needed_object, object, &verification_of(backup)->needed_objects)
        if (object->corruption_reason && !object->septum) return true;
    return false;
}

/* Returns whether garbage may be deleted. That is unsafe during a restore, which reads an older
 * manifest, during re-encryption, which could recreate a deleted object, and while an expired
 * restore point may be the last intact one (core/common/deletion_rule.h). A shutdown has no time for it. */
static bool can_delete_garbage(struct core_backup *backup)
{
    return is_still_leader(backup) && backup->maintenance->is_retention_set &&
           !backup->are_plans_stale && !backup->maintenance->reencrypt.is_running &&
           !backup_name_of_septum_being_loaded(backup->core) && !backup_is_newest_damaged(backup) &&
           verification_of(backup)->depth != BACKUP_VERIFY_LISTING;
}

static void on_data_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_backup *backup = data;
    if (stop_if_failed(backup, status, "cannot list the data objects of the backup", message))
        return;
    compare_with_listing(backup, 'd', infos, count);
    if (is_still_leader(backup))
        myco_chain_check_dropped_objects_exist(backup->uploads->chain, "d/", infos, count);
    if (can_delete_garbage(backup)) backup_delete_orphans(backup, infos, count);
    list_stream_segment_objects(backup);
}

/* Calls stop_if_failed(). ECANCELED (leadership lost, or closing) also ends the verification. */
static bool handle_chain_failure(
    struct core_backup *backup, int status, const char *operation, const char *message)
{
    if (status == MYCO_ECANCELED)
        verification_of(backup)->passes_ended = verification_of(backup)->passes_begun;
    return stop_if_failed(backup, status, operation, message);
}

static void on_claim(int status, const char *message, struct myco_manifest *replaced, void *data)
{
    struct core_backup *backup = data;
    struct myco_env *env = backup->core->env;
    if (handle_chain_failure(backup, status, "cannot check who owns the object store", message))
        return;
    verification_of(backup)->ownership_check_due_ms = myco_now_ms(env) + CLAIM_CHECK_INTERVAL_MS;
    if (replaced) {
        MYCO_METRIC_ADD(env->metrics, BACKUP_DAMAGE_FOUND, 1);
        MYCO_WARN(env->log, "mycel",
            "replaced the object store's ownership record, which was unreadable",
            "object=cluster/%llu", (unsigned long long)replaced->incarnation);
    }
    backup->uploads->store->ops->list(backup->uploads->store, "d/", on_data_listed, backup);
}

static void check_claim_and_list_data(int status, const char *message, void *data)
{
    struct core_backup *backup = data;
    const struct backup_verification *verify = verification_of(backup);
    if (handle_chain_failure(
            backup, status, "cannot maintain the manifests of the backup", message))
        return;
    bool is_claim_check_due = verify->depth != BACKUP_VERIFY_BACKGROUND ||
                              myco_now_ms(backup->core->env) >= verify->ownership_check_due_ms;
    if (is_claim_check_due && is_still_leader(backup))
        myco_chain_repair_claim(
            backup->uploads->chain, backup->core->identity.cluster_name_hash, on_claim, backup);
    else
        backup->uploads->store->ops->list(backup->uploads->store, "d/", on_data_listed, backup);
}

static bool is_septum_deleted(uint64_t septum, void *data)
{
    return myco_state_septum_is_deleted(data, septum);
}

static bool has_lost_claim(
    const struct core_backup *backup, const struct myco_object_info *infos, size_t count)
{
    char key[64];
    uint64_t epoch, sequence;
    for (size_t i = 0; i < count; i++)
        if (myco_manifest_key_parse(infos[i].key, &epoch, &sequence) &&
            epoch > backup->uploads->epoch)
            return false;
    myco_manifest_key(key, backup->uploads->epoch, 0);
    return !myco_object_find(infos, count, key);
}

static void list_manifests(struct core_backup *backup);

/* Lists the manifests again after restoring the ownership records, to count lost restore points. */
static void on_ownership_restored(int status, const char *message, void *data)
{
    if (status)
        check_claim_and_list_data(status, message, data);
    else
        list_manifests(data);
}

static void on_manifests_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_backup *backup = data;
    struct backup_verification *verify = verification_of(backup);
    struct myco_core *core = backup->core;
    uint64_t elapsed_ms = myco_now_ms(core->env) - verify->list_began_ms;
    verify->list_began_ms = verify->list_latency_ms = 0;
    if (stop_if_failed(backup, status, "cannot list the manifests of the backup", message)) return;
    verify->manifest_pages = (unsigned)(count / MYCO_OBJECT_BATCH_MAX) + 1;
    verify->list_latency_ms = elapsed_ms / verify->manifest_pages;
    compare_with_listing(backup, 'm', infos, count);
    struct myco_sweep_options options = {is_septum_deleted, core->state};
    if (is_still_leader(backup) && !verify->has_reclaimed && has_lost_claim(backup, infos, count)) {
        verify->has_reclaimed = true;
        core_store_refresh_owner_marker(core);
        myco_chain_recreate_claims(backup->uploads->chain, core->identity.cluster_name_hash,
            core->state->incarnation, on_ownership_restored, backup);
    } else if (can_delete_garbage(backup)) {
        myco_chain_sweep(
            backup->uploads->chain, infos, count, &options, check_claim_and_list_data, backup);
    } else {
        check_claim_and_list_data(0, "", backup);
    }
}

static void list_manifests(struct core_backup *backup)
{
    verification_of(backup)->list_began_ms = myco_now_ms(backup->core->env);
    backup->uploads->store->ops->list(backup->uploads->store, "m/", on_manifests_listed, backup);
}

void backup_verify_tick(struct core_backup *backup)
{
    struct backup_verification *verify = verification_of(backup);
    uint64_t now_ms = myco_now_ms(backup->core->env);
    if (!verify->due_ms) verify->due_ms = now_ms + PASS_INTERVAL_MIN_MS;
    bool is_requested_check_due =
        verify->next_depth != BACKUP_VERIFY_BACKGROUND &&
        now_ms >= verify->ended_ms + (uint64_t)verify->pages * PAUSE_PER_PAGE_MS;
    bool is_due_after_writes = verify->due_writes && count_writes(backup) >= verify->due_writes &&
                               now_ms >= verify->ended_ms + PASS_INTERVAL_MIN_MS;
    /* A diskless cluster may never run for a whole interval. */
    bool is_due_at_start = backup->core->options.store_lease_ms && !verify->passes_begun &&
                           backup->maintenance->manifests_written &&
                           backup->maintenance->is_retention_set && !backup->are_plans_stale &&
                           !backup_name_of_septum_being_loaded(backup->core);
    bool is_due = is_due_at_start || now_ms >= verify->due_ms || is_requested_check_due ||
                  is_due_after_writes;
    if (verify->passes_begun != verify->passes_ended || !is_due) return;
    verify->passes_begun++;
    verify->depth = verify->next_depth;
    verify->next_depth = BACKUP_VERIFY_BACKGROUND;
    verify->pages = verify->read_count = verify->warning_count = 0;
    verify->read_bytes = verify->needed_objects_cursor = 0;
    verify->has_reclaimed = false;
    verify->pass_error[0] = '\0';
    verify->epoch = backup->uploads->epoch;
    if (!is_still_leader(backup) || !myco_chain_last_committed(backup->uploads->chain))
        verify->epoch = 0;
    collect_needed_objects(backup);
    if (verify->epoch)
        list_manifests(backup);
    else
        list_stream_segment_objects(backup);
}

uint64_t backup_request_verification(struct core_backup *backup, unsigned depth)
{
    struct backup_verification *verify = verification_of(backup);
    verify->next_depth |= depth;
    core_note_activity(backup->core);
    return verify->passes_begun + 1;
}

void backup_verify_close(struct core_backup *backup)
{
    struct backup_verification *verification = verification_of(backup);
    myco_map_free_with_values(&verification->needed_objects);
    myco_map_free_with_values(&verification->segments.end_offsets);
    myco_free(verification->current_read.ranges);
}
