/* Checks a primary's stream segments for `pulse backup now`. Manifests do not list segments, so the
 * leader cannot check them. A primary reports a partition's offset only when a verification pass
 * that began after the request has examined each segment that existed then. A damaged object is
 * uploaded again, and examined in another pass.
 *
 * The backup then reaches that offset, so it needs no segment that was dropped before its check. */
#include <inttypes.h>

#include "base/hash.h"
#include "core/backup/maintenance.h"
#include "core/object_store/same_store_proof.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"
#include "stream/segment.h"

#define DAMAGED_PASSES_MAX 3

struct partition_check {
    struct core_backup *backup;
    struct backup_segment_report *report;
    uint64_t septum;
    bool is_pending;
};

void backup_segment_check_begin(struct core_backup *backup, uint64_t serial, bool reads_objects)
{
    struct backup_verification *verify = &backup->maintenance->verify;
    if (verify->segments.serial == serial) return;
    myco_map_free_with_values(&verify->segments.end_offsets);
    verify->segments = (struct backup_segment_check){.serial = serial,
        .depth = BACKUP_VERIFY_SAMPLE | (reads_objects ? BACKUP_VERIFY_UNCHECKED_SEGMENTS : 0),
        .first_pass = verify->passes_begun + 1};
}

void backup_segment_check_on_pass_complete(struct backup_verification *verify)
{
    bool awaits_repair = false;
    if ((verify->depth & verify->segments.depth) != verify->segments.depth) return;
    MYCO_MAP_EACH (struct backup_needed_object, object, &verify->needed_objects) {
        if (!object->septum) continue;
        bool is_decided = object->corruption_reason || (object->is_listed && !object->bad_reads);
        object->checked_pass = is_decided ? verify->passes_begun : 0;
        awaits_repair |= !is_decided;
    }
    verify->segments.damaged_passes += awaits_repair;
}

static void report_loss(
    struct partition_check *check, const struct myco_segment *segment, const char *reason)
{
    myco_err(&check->report->problem, MYCO_ECORRUPT,
        "the backup lacks messages %" PRIu64 " to %" PRIu64
        " of stream %.40s, and no node has them (%.70s: %s). Put that object back, or trim the "
        "stream",
        segment->first, segment->last, backup_septum_name(check->backup, check->septum),
        segment->name, reason);
}

static void await_verification(struct partition_check *check)
{
    struct core_backup *backup = check->backup;
    const struct backup_verification *verify = &backup->maintenance->verify;
    if (verify->passes_ended >= verify->segments.first_pass && verify->error[0]) {
        myco_err(
            &check->report->problem, MYCO_EIO, "the backup cannot be checked: %s", verify->error);
    } else if (verify->segments.damaged_passes >= DAMAGED_PASSES_MAX) {
        myco_err(&check->report->problem, MYCO_ECORRUPT,
            "segments of stream %.63s keep getting damaged in the object store, although they were "
            "uploaded again several times",
            backup_septum_name(backup, check->septum));
    } else {
        check->is_pending = true;
        if (!core_store_is_usable(backup->core)) return;
        check->report->is_busy = true;
        if (verify->passes_ended == verify->passes_begun)
            backup_request_verification(backup, verify->segments.depth);
    }
}

static void check_segment(
    const struct myco_segment *segment, enum core_upload_state state, void *data)
{
    struct partition_check *check = data;
    const struct backup_verification *verify = &check->backup->maintenance->verify;
    const struct backup_needed_object *object =
        myco_map_get(&verify->needed_objects, myco_hash_str(segment->name));
    if (state == CORE_UPLOAD_IMPOSSIBLE) {
        report_loss(check, segment, "missing or corrupted");
    } else if (state != CORE_UPLOAD_DONE) {
        check->is_pending = true;
        check->report->is_busy |= state == CORE_UPLOAD_RUNNING;
    } else if (!object || object->checked_pass < verify->segments.first_pass) {
        await_verification(check);
    } else if (object->corruption_reason) {
        report_loss(check, segment, object->corruption_reason);
    }
}

bool backup_segment_check_is_done(
    struct core_backup *backup, struct core_replica *replica, struct backup_segment_report *report)
{
    struct myco_map *end_offsets = &backup->maintenance->verify.segments.end_offsets;
    struct partition_check check = {.backup = backup, .report = report, .septum = replica->septum};
    uint64_t *end = myco_map_ensure(end_offsets, backup_replica_map_key(replica), sizeof *end);
    return core_stream_each_needed_segment(replica, end, check_segment, &check) &&
           !check.is_pending;
}
