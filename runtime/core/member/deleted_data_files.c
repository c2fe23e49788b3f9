/* Detects deleted data files. Writes to them would succeed, so after each sync the node checks that
 * its open files still have their names. Idle nodes sync too (disk_stalls.c).
 *
 * The node keeps running after such a loss, because its memory may hold a shard's last replica,
 * which only a graceful shutdown or a backup can save. */
#include <string.h>

#include "base/parse_units.h"
#include "core/member/adaptive_latency.h"
#include "core/member/member_state.h"

#define CHECK_INTERVAL_MS 1000

/* A pending check for deleted files. It outlives the core if that is freed meanwhile. */
struct core_lost_files_check {
    struct myco_core *core; /* NULL once the core is freed. */
};

static bool is_data_file_path(const char *path)
{
    return strncmp(path, "journal/", strlen("journal/")) == 0 ||
           strncmp(path, "consensus/", strlen("consensus/")) == 0;
}

static void report_lost_file(struct myco_core *core, const char *path)
{
    struct core_lost_file_detector *lost = &core->member->lost_file_detector;
    myco_text_copy(lost->path, sizeof lost->path, path);
    MYCO_METRIC_SET(core->env->metrics, DATA_FILES_LOST, 1);
    MYCO_ERROR(core->env->log, "hypha",
        "a file in the data directory was deleted or replaced, so this node's writes are not "
        "durable: run pulse doctor before you stop the node",
        "file=%s", path);
}

static void on_lost_files_listed(
    int status, const struct myco_disk_entry *entries, size_t count, void *data)
{
    struct core_lost_files_check *check = data;
    struct myco_core *core = check->core;
    myco_free(check);
    if (!core) return;
    core->member->lost_file_detector.check = NULL;
    for (size_t i = 0; !status && i < count && !*core->member->lost_file_detector.path; i++)
        if (is_data_file_path(entries[i].path)) report_lost_file(core, entries[i].path);
}

void core_lost_files_check_tick(struct myco_core *core)
{
    struct core_lost_file_detector *lost = &core->member->lost_file_detector;
    struct myco_disk *disk = core->options.disk;
    uint64_t now_ms = myco_now_ms(core->env), syncs = core->latency->disk.sync_count;
    if (!disk->ops->list_lost || lost->check || *lost->path) return;
    if (syncs == lost->syncs || now_ms < lost->next_ms) return;
    lost->syncs = syncs;
    lost->next_ms = now_ms + CHECK_INTERVAL_MS;
    lost->check = myco_alloc(sizeof *lost->check);
    lost->check->core = core;
    disk->ops->list_lost(disk, on_lost_files_listed, lost->check);
}

void core_lost_files_close(struct myco_core *core)
{
    struct core_lost_file_detector *lost = &core->member->lost_file_detector;
    if (lost->check) lost->check->core = NULL;
    lost->check = NULL;
}
