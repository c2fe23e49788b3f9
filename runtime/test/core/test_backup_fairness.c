/* A node uploads its septa in turn. Would catch: a scan that starts again at the first septum
 * whenever another septum is created, so that a busy one keeps later ones out of the backup. */
#include "backup_kit.h"
#include "core/backup/backup_internal.h"
#include "core/client/client.h"

#define BUSY_KEYS 256

static void ignore_result(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
}

static void put(uint64_t septum, unsigned number, myco_result_cb cb, void *data)
{
    static const char value[2048];
    myco_core_put(kit.nodes[0].core, septum, myco_bytes(&number, sizeof number),
        myco_bytes(value, sizeof value), NULL, cb, data);
}

/* Makes the septum due with the data of many objects, and creates another septum. */
static void run_busy_round(uint64_t busy, unsigned round)
{
    char name[32];
    for (unsigned key = 0; key < BUSY_KEYS; key++) put(busy, key, ignore_result, NULL);
    backup_upload_now(kit.nodes[0].core, busy);
    snprintf(name, sizeof name, "other%u", round);
    backup_kit_septum(name, "kind=durable hyphae=1");
    myco_sim_run_for(kit.sim, 40);
}

int main(void)
{
    struct backup_reply reply = {0};
    unsigned round = 0;
    kit.object_size = 16 * 1024;
    backup_kit_start(1);
    uint64_t busy = backup_kit_septum("busy", "kind=durable hyphae=64");
    uint64_t quiet = backup_kit_septum("quiet", "kind=durable hyphae=1");
    while (round < 10) run_busy_round(busy, round++);
    put(quiet, 0, backup_kit_on_reply, &reply);
    if (backup_kit_wait(&reply)) bail_out("a put failed: %s", reply.message);
    while (round < 300 && core_backup_offset(kit.nodes[0].core, quiet, 0) < reply.version)
        run_busy_round(busy, round++);
    ok(round < 300, "a write is backed up beside a busy septum, while septa are created");
    backup_kit_stop();
    return plan_done();
}
