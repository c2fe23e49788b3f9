/* Verifies the checksums of segment files in turn, because a replica would otherwise never read its
 * files. */
#include "core/stream/scrub.h"

#include "core/stream/segments.h"
#include "env/disk.h"

#define SCRUB_PERIOD_MS 60000

struct core_scrub {
    uint64_t due_ms, verified_count;
};

static void on_file_read(int status, struct myco_buf *bytes, void *data)
{
    struct core_segment *segment = ((struct core_segment_io *)data)->segment;
    core_segment_io_free(data);
    if (segment && !status && !core_segment_is_intact(&segment->record, myco_buf_as_slice(bytes)))
        status = MYCO_ECORRUPT;
    if (segment && status && status != MYCO_ECANCELED)
        core_segment_files_on_read_error(segment, status);
}

static void verify_file(struct myco_core *core, struct core_segment *segment)
{
    char path[CORE_SEGMENT_PATH_SIZE];
    core_segment_path(segment->record.name, path);
    core->options.disk->ops->get(core->options.disk, path, 0, segment->record.file_size,
        on_file_read, core_segment_io_new(core, segment, sizeof(struct core_segment_io)));
}

void core_scrub_tick(struct myco_core *core)
{
    struct core_scrub *scrub = core->streams->storage.scrub;
    uint64_t file_count = core->streams->storage.marked[CORE_LOCAL];
    if (!file_count || myco_now_ms(core->env) < scrub->due_ms) return;
    scrub->due_ms = myco_now_ms(core->env) + SCRUB_PERIOD_MS;
    uint64_t skipped_count = scrub->verified_count++ % file_count;
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas)
        if (replica->partition)
            CORE_EACH_FLAGGED_SEGMENT (segment, replica->partition, CORE_LOCAL)
                if (skipped_count-- == 0 && core_segment_has_file(segment))
                    verify_file(core, segment);
}

void core_scrub_open(struct myco_core *core)
{
    struct core_scrub *scrub = core->streams->storage.scrub = myco_alloc(sizeof *scrub);
    scrub->due_ms = myco_now_ms(core->env) + SCRUB_PERIOD_MS;
}

void core_scrub_free(struct myco_core *core)
{
    myco_free(core->streams->storage.scrub);
}
