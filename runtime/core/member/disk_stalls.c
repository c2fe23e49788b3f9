/* Measures how long this node's disk takes to sync, and detects when it hangs. Ordinary writes
 * provide the measurements. While there are none, the node syncs the file `probe`.
 *
 *     stalled   A write is overdue. The peers are notified, and probe their own disks.
 *     hung      It is still unfinished after the peers have had time to report their own stalls.
 *               The node now hands over its leader roles, but only to peers that reported none.
 *
 * If all nodes share storage that pauses, they all report a stall, and so no role moves. */
#include "core/common/event_log.h"
#include "core/member/adaptive_latency.h"
#include "core/member/member.h"

#define DISK_STALLED_AFTER_MS       1200
#define HUNG_AFTER_MS               3000
#define RECOVERED_AFTER_MS          10000 /* The time without a hang before the node may lead again. */
#define DISK_PROBE_AFTER_IDLE_MS    10000 /* The time without any sync before a probe. */
#define SLOW_DISK_PROBE_INTERVAL_MS 1000  /* The time between probes while syncs are slow. */
#define SLOW_SYNC_US                20000

/* Tests the disk with small writes. If the core is freed during a write, this outlives it. */
struct core_disk_start_sync_probe {
    struct myco_core *core; /* NULL once the core is freed. */
    struct myco_file *file;
    uint64_t write_counter; /* The value that each test write stores. */
    bool writing, failed;
};

static void close_probe_file(struct core_disk_start_sync_probe *probe)
{
    if (probe->file) probe->file->disk->ops->close(probe->file);
    probe->file = NULL;
}

static int open_probe_file(struct core_disk_start_sync_probe *probe)
{
    struct myco_disk *disk = probe->core->options.disk;
    return probe->file ? 0 : disk->ops->open(disk, "probe", MYCO_DISK_CREATE, &probe->file, NULL);
}

static void on_probe_written(int status, void *data)
{
    struct core_disk_start_sync_probe *probe = data;
    if (!probe->core) {
        myco_free(probe);
        return;
    }
    if (status) close_probe_file(probe); /* After a failed sync, it must be opened again. */
    if (status && !probe->failed)
        MYCO_WARN(probe->core->env->log, "hypha",
            "cannot write the file 'probe' in the data directory: check the disk", "error=%s",
            myco_strerror(status));
    probe->failed = status != 0;
    probe->writing = false;
}

void core_disk_start_sync_probe(struct myco_core *core)
{
    struct core_disk_start_sync_probe *probe = core->latency->disk.probe;
    if (!probe || probe->writing) return;
    probe->writing = true;
    probe->write_counter++;
    core->latency->disk.synced_ms = myco_now_ms(core->env);
    int status = open_probe_file(probe);
    if (status) {
        on_probe_written(status, probe);
        return;
    }
    core->options.disk->ops->write(probe->file, 0,
        myco_bytes(&probe->write_counter, sizeof probe->write_counter), true, on_probe_written,
        probe);
}

void core_disk_health_open(struct myco_core *core)
{
    if (!core->options.disk->ops->latency) return;
    struct core_disk_start_sync_probe *probe = myco_alloc(sizeof *probe);
    probe->core = core;
    core->latency->disk.probe = probe;
    int status = open_probe_file(probe); /* Now, because creating the file blocks on a sync. */
    if (status) on_probe_written(status, probe);
}

void core_disk_health_close(struct myco_core *core)
{
    struct core_disk_start_sync_probe *probe = core->latency->disk.probe;
    core->latency->disk.probe = NULL;
    if (!probe) return;
    probe->core = NULL;
    close_probe_file(probe);
    if (!probe->writing) myco_free(probe);
}

static uint64_t median_sync_us(const struct myco_disk_latency *latency)
{
    uint64_t sorted_us[MYCO_DISK_SYNC_SAMPLES] = {0};
    size_t count = min_u64(latency->sync_count, MYCO_DISK_SYNC_SAMPLES);
    for (size_t i = 0; i < count; i++) {
        size_t position = i;
        for (; position > 0 && sorted_us[position - 1] > latency->sync_us[i]; position--)
            sorted_us[position] = sorted_us[position - 1];
        sorted_us[position] = latency->sync_us[i];
    }
    return count ? sorted_us[(count - 1) / 2] : 0;
}

/* Returns how long an idle disk waits for a test write: 0 if the last sync time was an outlier. */
static uint64_t disk_probe_delay_ms(
    const struct core_disk_health *health, const struct myco_disk_latency *latency)
{
    if (latency->sync_count == 0) return SLOW_DISK_PROBE_INTERVAL_MS;
    uint64_t last_fsync_us = latency->sync_us[(latency->sync_count - 1) % MYCO_DISK_SYNC_SAMPLES];
    bool is_last_sync_outlier = last_fsync_us > 2 * health->fsync_us + SLOW_SYNC_US ||
                                health->fsync_us > 2 * last_fsync_us + SLOW_SYNC_US;
    if (is_last_sync_outlier && !health->probe->failed) return 0;
    return health->fsync_us >= SLOW_SYNC_US ? SLOW_DISK_PROBE_INTERVAL_MS
                                            : DISK_PROBE_AFTER_IDLE_MS;
}

bool core_disk_is_hung(const struct myco_core *core)
{
    return core->latency->disk.waiting_ms >= HUNG_AFTER_MS;
}

static void report_hang_change(struct myco_core *core)
{
    bool is_hung = core->env->is_disk_hung;
    struct event_builder event =
        event_builder(is_hung ? MYCO_EVENT_DISK_HUNG : MYCO_EVENT_DISK_RECOVERED, core->name);
    if (is_hung)
        event_log_emit(core->event_log, &event,
            "this node's disk has not completed a write for %d s, so other nodes take over its "
            "leader roles; check the disk",
            HUNG_AFTER_MS / 1000);
    else
        event_log_emit(core->event_log, &event, "this node's disk completes writes again");
}

void core_disk_health_tick(struct myco_core *core)
{
    struct core_disk_health *health = &core->latency->disk;
    struct myco_disk *disk = core->options.disk;
    struct myco_disk_latency latency;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!disk->ops->latency) return;
    disk->ops->latency(disk, &latency);
    if (latency.sync_count != health->sync_count) health->synced_ms = now_ms;
    health->sync_count = latency.sync_count;
    health->fsync_us = median_sync_us(&latency);
    health->waiting_ms = latency.waiting_ms;
    core->env->is_sync_overdue = core_disk_is_hung(core);
    if (core->env->is_sync_overdue) health->last_hung_at_ms = now_ms;
    bool is_hung = health->last_hung_at_ms && now_ms < health->last_hung_at_ms + RECOVERED_AFTER_MS;
    health->is_stalled = is_hung || latency.waiting_ms >= DISK_STALLED_AFTER_MS;
    if (is_hung != core->env->is_disk_hung) {
        core->env->is_disk_hung = is_hung;
        report_hang_change(core);
    }
    if (health->probe && !latency.waiting_ms &&
        now_ms >= health->synced_ms + disk_probe_delay_ms(health, &latency))
        core_disk_start_sync_probe(core);
    MYCO_METRIC_SET(core->env->metrics, FSYNC, health->fsync_us);
    MYCO_METRIC_SET(core->env->metrics, DISK_WAIT, health->waiting_ms);
    MYCO_METRIC_SET(core->env->metrics, DISK_HUNG, is_hung);
}
