/* Persistence policies. An upload counts as overdue only relative to the policy's own schedule, and
 * a policy rollback deletes no restore point. Without a policy, a write is uploaded as soon as its
 * septum's level requires. */
#include "backup_kit.h"
#include "core/backup/backup.h"
#include "core/shards/replicas.h"
#include "sandbox/policies.h"

static struct myco_policies *policies;
static uint64_t carts;

/* Applies a policy whose result has `fields`. If `fails`, it raises an error for the septum
 * "bad". */
static void apply(const char *fields, bool fails)
{
    char source[512];
    struct myco_buf body = {0};
    struct backup_reply reply = {0};
    snprintf(source, sizeof source,
        "return { kind = 'persistence', doc = 'A test.', plan = function(world)\n"
        "  assert(%s) return { snapshot_segments = 16, %s } end,\n"
        "  examples = { { given = {}, expect = function() end } } }",
        fails ? "world.septum ~= 'bad'" : "true", fields);
    myco_command_policy(&body, MYCO_POLICY_PERSISTENCE, "test", myco_str(source), "test", 0);
    myco_core_submit(
        kit.nodes[0].core, MYCO_COMMAND_POLICY, &body, 5000, backup_kit_on_reply, &reply);
    if (backup_kit_wait(&reply)) bail_out("apply: %s", reply.message);
    myco_sim_run_for(kit.sim, 1000);
}

static void start(const char *fields)
{
    struct myco_err err = {0};
    if (myco_policies_new(MYCO_LUA_DIR, NULL, &policies, &err)) bail_out("%s", err.message);
    kit.policy = myco_policies_engine(policies);
    backup_kit_start(1);
    carts = backup_kit_septum("carts", "kind=durable hyphae=1 replicas=0");
    myco_sim_run_for(kit.sim, 10000);
    apply(fields, false);
}

static void stop(void)
{
    backup_kit_stop();
    myco_policies_free(policies);
}

/* Writes every ten seconds, and returns the highest value that a metric had. */
static uint64_t write_for(unsigned minutes, int metric)
{
    uint64_t highest = 0;
    for (unsigned i = 0; i < minutes * 6; i++) {
        struct backup_reply reply = {0};
        myco_core_put(kit.nodes[0].core, carts, myco_str("key"), myco_str("value"),
            &(struct myco_put_options){0}, backup_kit_on_reply, &reply);
        if (backup_kit_wait(&reply)) bail_out("put: %s", reply.message);
        myco_sim_run_for(kit.sim, 10000);
        uint64_t value = backup_kit_metric(metric, false);
        if (value > highest) highest = value;
    }
    return highest;
}

static bool refuse_all(size_t size)
{
    (void)size;
    return true;
}

/* `fields` must describe a schedule that uploads every ten minutes. */
static void test_overdue(const char *fields)
{
    start(fields);
    ok(write_for(21, MYCO_METRIC_STORE_BEHIND_MS) > 9 * MINUTE_MS,
        "%s: writes wait for the scheduled upload", fields);
    ok(write_for(21, MYCO_METRIC_STORE_OVERDUE_MS) < 5000,
        "no upload counts as overdue while the schedule is met");
    kit.refuses = refuse_all;
    uint64_t overdue_ms = write_for(16, MYCO_METRIC_STORE_OVERDUE_MS);
    ok(overdue_ms > 5 * MINUTE_MS && overdue_ms < 17 * MINUTE_MS,
        "16 minutes into an outage, an upload is overdue by %u s", (unsigned)(overdue_ms / 1000));
    kit.refuses = NULL;
    write_for(11, MYCO_METRIC_STORE_OVERDUE_MS);
    ok(backup_kit_metric(MYCO_METRIC_STORE_OVERDUE_MS, false) < 5000,
        "no upload is overdue after the outage");
    stop();
}

static void test_overdue_after_skipped_offsets(void)
{
    start("writes = 60, retain_ms = 60000");
    write_for(11, MYCO_METRIC_STORE_OVERDUE_MS);
    backup_kit_restart(true);
    carts = backup_kit_septum("new", "kind=durable hyphae=1 replicas=0 level=disk");
    ok(write_for(6, MYCO_METRIC_STORE_OVERDUE_MS) < 5000,
        "the offsets that a restored cluster's new septum skips do not count as writes");
    stop();
}

static void test_rollback(const char *restored)
{
    start(restored);
    apply("every_ms = 10000, retain_ms = 86400000", true);
    uint64_t points = write_for(30, MYCO_METRIC_BACKUP_RESTORE_POINTS);
    backup_kit_septum("bad", "kind=durable hyphae=1 replicas=0");
    write_for(20, MYCO_METRIC_BACKUP_RESTORE_POINTS);
    is_int(myco_state_policy(kit.nodes[0].core->state, MYCO_POLICY_PERSISTENCE)->failed_version, 2,
        "the policy is rolled back to %s", restored);
    uint64_t after = backup_kit_metric(MYCO_METRIC_BACKUP_RESTORE_POINTS, false);
    ok(points > 100 && after > points + 100, "the rollback deletes no restore point: %u grow to %u",
        (unsigned)points, (unsigned)after);
    apply(restored, false);
    write_for(70, MYCO_METRIC_BACKUP_RESTORE_POINTS);
    ok(backup_kit_metric(MYCO_METRIC_BACKUP_RESTORE_POINTS, false) < points,
        "restore points are deleted when an operator applies the same policy explicitly");
    stop();
}

static void test_upload_delay(const char *spec, unsigned delay_ms)
{
    unsigned late_count = 0;
    backup_kit_start(1);
    uint64_t septum = backup_kit_septum("s", spec);
    struct myco_core *core = kit.nodes[0].core;
    for (unsigned i = 0; i < 5; i++) {
        struct backup_reply reply = {0};
        myco_core_put(
            core, septum, myco_str("k"), myco_str("v"), NULL, backup_kit_on_reply, &reply);
        if (backup_kit_wait(&reply)) bail_out("put: %s", reply.message);
        myco_sim_run_for(kit.sim, delay_ms);
        late_count +=
            core_backup_backed_up_offset(core_replica_find(core, septum, 0)) < reply.version;
    }
    is_int(late_count, 0, "%s: a write is in the backup %u ms after it is acknowledged", spec,
        delay_ms);
    backup_kit_stop();
}

static struct myco_policy_engine node_engine;
static unsigned evaluations;

static int count_evaluation(
    int kind, struct myco_slice input, struct myco_buf *result, struct myco_err *err, void *data)
{
    evaluations += kind == MYCO_POLICY_PERSISTENCE;
    return node_engine.evaluate(kind, input, result, err, data);
}

static void test_evaluations(void)
{
    start("every_ms = 10000, retain_ms = 60000");
    node_engine = kit.nodes[0].core->policy;
    kit.nodes[0].core->policy.evaluate = count_evaluation;
    backup_kit_septum("orders", "kind=durable hyphae=1 replicas=0");
    myco_sim_run_for(kit.sim, 1000);
    is_int(
        evaluations, 1, "creating a septum evaluates the persistence policy only for that septum");
    apply("every_ms = 20000, retain_ms = 60000", false);
    ok(evaluations >= 3, "a new persistence policy is evaluated for all septa");
    stop();
}

int main(void)
{
    test_evaluations();
    test_upload_delay("kind=durable shards=1 replicas=0", 6000);
    test_upload_delay("kind=durable shards=1 replicas=0 level=object", 0);
    test_overdue("every_ms = 600000, retain_ms = 60000");
    test_overdue("cron = '*/10 * * * *', retain_ms = 60000");
    test_overdue("writes = 60, retain_ms = 60000");
    test_overdue_after_skipped_offsets();
    test_rollback("every_ms = 10000, retain_ms = 60000");
    test_rollback("every_ms = 10000, retain_ms = 86400000, "
                  "thin = { { after_ms = 60000, every_ms = 3600000 } }");
    return plan_done();
}
