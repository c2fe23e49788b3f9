/* A node uploads its septa in turn. Would catch: a scan that loses its position when a septum is
 * created or altered, so that a busy septum keeps the others out of the backup. */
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

static void create_septum(unsigned round)
{
    char name[32];
    snprintf(name, sizeof name, "other%u", round);
    backup_kit_septum(name, "kind=durable hyphae=1");
}

static void alter_busy_septum(unsigned round)
{
    char spec[32];
    struct backup_reply reply = {0};
    snprintf(spec, sizeof spec, "entries=%u", 100000 + round);
    myco_core_septum_alter(
        kit.nodes[0].core, "busy", MYCO_CORE_ANY_VERSION, spec, 5000, backup_kit_on_reply, &reply);
    if (backup_kit_wait(&reply)) bail_out("an alteration failed: %s", reply.message);
}

/* In each round, the busy septum becomes due with the data of many objects. */
static void test_beside_busy_septum(void (*change)(unsigned round), const char *situation)
{
    struct backup_reply replies[2] = {{0}};
    uint64_t quiet[2];
    bool is_stored = false;
    kit.object_size = 16 * 1024;
    backup_kit_start(1);
    struct myco_core *core = kit.nodes[0].core;
    quiet[0] = backup_kit_septum("before", "kind=durable hyphae=1");
    uint64_t busy = backup_kit_septum("busy", "kind=durable hyphae=64");
    quiet[1] = backup_kit_septum("after", "kind=durable hyphae=1");
    for (unsigned round = 0; round < 300 && !is_stored; round++) {
        for (unsigned key = 0; key < BUSY_KEYS; key++) put(busy, key, ignore_result, NULL);
        backup_upload_now(core, busy);
        change(round);
        myco_sim_run_for(kit.sim, 40);
        is_stored = true;
        for (int i = 0; i < 2; i++) {
            if (round == 10) put(quiet[i], 0, backup_kit_on_reply, &replies[i]);
            is_stored &= replies[i].done && replies[i].status == 0 &&
                         core_backup_offset(core, quiet[i], 0) >= replies[i].version;
        }
    }
    ok(is_stored, "writes are backed up beside a busy septum, while %s", situation);
    backup_kit_stop();
}

int main(void)
{
    test_beside_busy_septum(create_septum, "septa are created");
    test_beside_busy_septum(alter_busy_septum, "it is altered");
    return plan_done();
}
