/* Simulates an operator who writes a number, takes a backup, restores the septum under another
 * name, and reads the number back. The backup must contain every write acknowledged before the
 * backup was requested. After a failure, the step or the whole sequence is repeated. */
#include <inttypes.h>
#include <string.h>

#include "base/mem.h"
#include "core/object_store/same_store_proof.h"
#include "sim/swarm/swarm.h"

#define THINK_TIME_MS 50
#define TIMEOUT_MS    3000

enum backup_step { STEP_CREATE, STEP_WRITE, STEP_BACK_UP, STEP_RESTORE, STEP_READ };

struct backup_workload {
    struct sim_world *world;
    struct myco_sim_random random;
    enum backup_step step;
    struct sim_node *node; /* The node with the request in flight, or NULL. */
    uint64_t septum_id, restored_id, last_number;
    uint64_t backup_count, restore_count;
    struct sim_workload_loop loop;
};

static void check_restored_number(struct backup_workload *backups, const struct myco_result *result)
{
    uint64_t stored_number = 0;
    if (result->value.size == sizeof stored_number)
        memcpy(&stored_number, result->value.data, sizeof stored_number);
    if (result->status || stored_number != backups->last_number)
        sim_fail(backups->world, "a restored septum has %" PRIu64 " instead of %" PRIu64 " (%s)",
            stored_number, backups->last_number, myco_errname(result->status));
    backups->restore_count++;
    sim_mark_exercised(backups->world, SIM_SEPTUM_RESTORE);
}

static enum backup_step next_step(struct backup_workload *backups, const struct myco_result *result)
{
    const struct myco_core *core = backups->node->core;
    bool ok = result->status == 0;
    switch (backups->step) {
    case STEP_CREATE: backups->septum_id = result->version; return ok ? STEP_WRITE : STEP_CREATE;
    case STEP_WRITE: return ok ? STEP_BACK_UP : STEP_WRITE;
    case STEP_BACK_UP:
        if (!ok) return STEP_BACK_UP;
        backups->backup_count++;
        sim_mark_exercised(backups->world, SIM_BACKUP);
        return sim_has_feature(backups->world, SIM_SEPTUM_RESTORE) ? STEP_RESTORE : STEP_WRITE;
    case STEP_RESTORE: backups->restored_id = result->version; return ok ? STEP_READ : STEP_WRITE;
    case STEP_READ:
        if (!core || !myco_state_septum(core->state, backups->restored_id)) return STEP_WRITE;
        if (!ok && result->status != MYCO_ENOTFOUND) return STEP_READ;
        check_restored_number(backups, result);
    }
    return STEP_WRITE;
}

static void on_result(const struct myco_result *result, void *data)
{
    struct backup_workload *backups = data;
    backups->step = next_step(backups, result);
    backups->node = NULL;
}

/* Sends the request for the current step. Each write stores a new number under a new key, so a
 * delayed write whose outcome is unknown cannot overwrite a later one. */
static void send_request(struct backup_workload *backups, struct myco_core *core)
{
    struct myco_slice number_bytes = myco_bytes(&backups->last_number, sizeof backups->last_number);
    char manifest_key[64] = "";
    switch (backups->step) {
    case STEP_CREATE:
        myco_core_septum_open(
            core, "saved", backups->world->options.durable_spec, TIMEOUT_MS, on_result, backups);
        break;
    case STEP_WRITE:
        backups->last_number++;
        myco_core_put(core, backups->septum_id, number_bytes, number_bytes,
            &(struct myco_put_options){.timeout_ms = TIMEOUT_MS}, on_result, backups);
        break;
    case STEP_BACK_UP:
        myco_core_backup(core, myco_sim_random_below(&backups->random, 4) ? 0 : MYCO_BACKUP_FULL,
            TIMEOUT_MS, on_result, backups);
        break;
    case STEP_RESTORE:
        sim_store_newest_manifest_key(backups->world, manifest_key);
        core_restore_septum(
            core, manifest_key, "saved", "restored", true, TIMEOUT_MS, on_result, backups);
        break;
    case STEP_READ:
        myco_core_get(core, backups->restored_id, number_bytes, TIMEOUT_MS, on_result, backups);
    }
}

static void on_tick(void *data)
{
    struct backup_workload *backups = data;
    backups->loop.is_running = !backups->loop.is_stopped;
    if (!backups->loop.is_running) return;
    myco_sim_schedule(backups->world->sim, THINK_TIME_MS * MYCO_SIM_MS, on_tick, backups);
    if (backups->node) return;
    backups->node = sim_pick_node(backups->world, &backups->random);
    if (backups->node) send_request(backups, backups->node->core);
}

static void on_open(struct sim_world *world)
{
    world->backups = sim_alloc(world, sizeof *world->backups);
    world->backups->world = world;
    myco_sim_random_init(&world->backups->random, world->options.seed, 6111);
}

static void start_backups_workload(struct sim_world *world)
{
    struct backup_workload *backups = world->backups;
    backups->step = STEP_CREATE;
    sim_workload_loop_start(world, &backups->loop, on_tick, backups);
}

static void stop_backups_workload(struct sim_world *world)
{
    world->backups->loop.is_stopped = true;
}

static bool is_idle(const struct sim_world *world)
{
    return !world->backups->node;
}

static void on_report(struct sim_world *world, FILE *file)
{
    fprintf(file, "  %" PRIu64 " backups on demand, %" PRIu64 " restored septa\n",
        world->backups->backup_count, world->backups->restore_count);
}

const struct sim_actor_hooks sim_backups_actor = {.open = on_open,
    .start = start_backups_workload,
    .stop = stop_backups_workload,
    .is_idle = is_idle,
    .report = on_report};
