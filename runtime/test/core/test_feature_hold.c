/* After an upgrade, the cluster waits for a period (the hold) before it activates new features, so
 * that a rollback remains possible. These tests run on simulated nodes with an object store. */
#include "backup_kit.h"
#include "consensus/state/feature_hold.h"
#include "consensus/state/internal.h"
#include "core/election/election.h"

#define HOLD_MS     60000
#define NEW_FEATURE 200  /* Upgraded nodes have it, whether or not this build has a new feature. */
#define LATE_MS     8000 /* An idle leader checks the hold only every few seconds. */

static struct {
    enum myco_release old_release;
    bool is_old[BACKUP_NODES_MAX];
    uint64_t hold_ms;
    unsigned founder_count;
} world;

static void on_start(struct myco_sim *sim, unsigned host, void *data)
{
    struct myco_core_options options = {.cluster = "hold",
        .expected_nodes = host < world.founder_count ? world.founder_count : 0,
        .store = backup_kit_store(host),
        .store_config_hash = 1,
        .feature_hold_ms = world.hold_ms};
    (void)data;
    if (world.is_old[host])
        options.hidden_features = myco_features_without(
            myco_features_supported(), myco_features_of_release(world.old_release));
    else
        myco_features_add(&options.added_features, NEW_FEATURE);
    core_kit_start_with(&kit.nodes[host], sim, host, options, &(struct myco_core_events){0});
    for (unsigned other = 0; other < world.founder_count; other++) {
        struct myco_addr seed = myco_sim_addr(other);
        if (other != host) myco_core_add_seed_address(kit.nodes[host].core, &seed);
    }
}

static struct myco_core *core_of(unsigned host)
{
    return kit.nodes[host].core;
}

static void run_for(uint64_t ms)
{
    myco_sim_run_for(kit.sim, ms);
}

static bool is_ready(void *node)
{
    return myco_core_is_ready(((struct core_kit *)node)->core);
}

static void start(unsigned host, bool is_old)
{
    world.is_old[host] = is_old;
    myco_sim_start(kit.sim, host);
    backup_kit_await(is_ready, &kit.nodes[host], "a node");
}

static void start_founders(bool are_old)
{
    for (unsigned i = 0; i < world.founder_count; i++) {
        world.is_old[i] = are_old;
        myco_sim_start(kit.sim, i);
    }
    for (unsigned i = 0; i < world.founder_count; i++)
        backup_kit_await(is_ready, &kit.nodes[i], "the cluster");
}

static void create_cluster(unsigned count, bool is_old, uint64_t hold_ms)
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, 1, BACKUP_NODES_MAX);
    options.on_start = on_start;
    options.on_crash = backup_kit_on_crash;
    world.hold_ms = hold_ms;
    world.founder_count = count;
    kit.sim = myco_sim_new(&options);
    start_founders(is_old);
}

static void crash(unsigned host)
{
    myco_sim_crash_kind(kit.sim, host, MYCO_SIM_KILL);
    run_for(10);
}

struct reply {
    bool done;
    int status;
    char message[256];
};

static void on_reply(const struct myco_result *result, void *data)
{
    struct reply *reply = data;
    *reply = (struct reply){true, result->status};
    snprintf(reply->message, sizeof reply->message, "%s", result->message);
}

static void on_left(void *data)
{
    ((struct reply *)data)->done = true;
}

static bool is_done(void *data)
{
    return ((struct reply *)data)->done;
}

static void stop(unsigned host)
{
    struct reply reply = {0};
    myco_core_leave(core_of(host), 10000, on_left, &reply);
    backup_kit_await(is_done, &reply, "a shutdown");
    crash(host);
}

static void restart(unsigned host, bool is_old)
{
    stop(host);
    start(host, is_old);
}

static void restart_founders(bool are_old)
{
    for (unsigned i = 0; i < world.founder_count; i++) restart(i, are_old);
}

static void restore(void)
{
    run_for(2000);
    stop(0);
    myco_sim_disk_wipe(myco_sim_disk(kit.sim, 0));
    start(0, false);
}

static bool is_active(void)
{
    return !myco_features_has_all(
        myco_features_of_release(world.old_release), core_of(0)->state->features_active);
}

static bool is_active_after(uint64_t ms)
{
    run_for(ms);
    return is_active();
}

static struct reply activate(bool force)
{
    struct reply reply = {0};
    myco_core_activate_features(core_of(0), force, 10000, on_reply, &reply);
    backup_kit_await(is_done, &reply, "the activation");
    return reply;
}

/* Stores the hold's elapsed time as `elapsed_ms`, so that the test need not wait for it. */
static void skip_to(uint64_t elapsed_ms)
{
    struct reply reply = {0};
    struct myco_buf body = {0};
    struct myco_hold hold = myco_state_hold(core_of(0)->state);
    hold.elapsed_ms = elapsed_ms;
    myco_command_hold(&body, core_of(0)->state, hold);
    myco_core_submit(core_of(0), MYCO_COMMAND_ACCESS, &body, 10000, on_reply, &reply);
    backup_kit_await(is_done, &reply, "the progress to be stored");
    if (reply.status) bail_out("cannot store the progress: %s", reply.message);
}

static void test_new_cluster(void)
{
    create_cluster(1, false, MYCO_HOLD_MANUAL_MS);
    ok(is_active(), "a new cluster has all features when it is ready");
    is_int(activate(false).status, 0, "activating features that are already active succeeds");
    restore();
    ok(myco_features_has_all(core_of(0)->state->features_active, myco_features_supported()),
        "a cluster restored from a new cluster's backup has all features");
    backup_kit_stop();
}

static void test_held_command(void)
{
    struct reply reply = {0};
    create_cluster(1, true, 0);
    restart(0, false);
    myco_core_submit(
        core_of(0), MYCO_COMMAND_FORGET, &(struct myco_buf){0}, 1000, on_reply, &reply);
    backup_kit_await(is_done, &reply, "the refusal");
    ok(reply.status == MYCO_EVERSION && strstr(reply.message, "run `pulse features activate`"),
        "the error for a feature that is on hold names the command that activates it");
    backup_kit_stop();
}

static void test_default_length(void)
{
    create_cluster(1, true, 0);
    restart(0, false);
    myco_sim_jump_wall_clock(kit.sim, 0, 3 * MYCO_HOLD_DEFAULT_MS);
    ok(!is_active_after(10000), "a jump of the wall clock does not end the hold on a single node");
    skip_to(MYCO_HOLD_DEFAULT_MS - 10000);
    ok(!is_active_after(8000), "new features are still inactive just before 24 hours have passed");
    ok(is_active_after(4000), "new features are activated after the default hold of 24 hours");
    backup_kit_stop();
}

static void test_restarts(void)
{
    create_cluster(3, true, HOLD_MS);
    restart(0, false);
    restart(1, false);
    ok(!is_active_after(HOLD_MS + 2000), "an older node blocks new features");
    is_int(activate(true).status, MYCO_EVERSION,
        "a forced activation fails while an older node is running");
    restart(2, false);
    ok(!is_active_after(HOLD_MS - LATE_MS), "the hold begins with the last node's upgrade");
    for (unsigned i = 0; i < 3; i++) crash(i);
    run_for(10 * HOLD_MS);
    start_founders(false);
    ok(!is_active_after(1000), "an outage of the whole cluster does not count towards the hold");
    ok(is_active_after(HOLD_MS * 3 / 4),
        "the time before the outage still counts towards the hold");
    backup_kit_stop();
}

static void test_second_upgrade(unsigned count)
{
    create_cluster(count, true, HOLD_MS);
    restart_founders(false);
    run_for(HOLD_MS - LATE_MS);
    restart_founders(true);
    skip_to(HOLD_MS - LATE_MS); /* The real previous release leaves the stored progress as it is. */
    restart_founders(false);
    ok(!is_active_after(HOLD_MS - 2000),
        "%u nodes: an upgrade after a rollback starts a new hold of full length", count);
    ok(is_active_after(LATE_MS), "the hold after the second upgrade ends on time");
    backup_kit_stop();
}

static void test_restore(void)
{
    create_cluster(1, true, MYCO_HOLD_MANUAL_MS);
    restart(0, false);
    run_for(1000);
    skip_to(2 * MYCO_HOLD_DEFAULT_MS);
    world.hold_ms = 0;
    restore();
    ok(!is_active_after(2000),
        "a restore preserves a manual hold, even if the option is no longer set");
    ok(myco_state_hold(core_of(0)->state).elapsed_ms >= 2 * MYCO_HOLD_DEFAULT_MS,
        "a restore preserves the hold's elapsed time");
    ok(!activate(false).status && is_active(),
        "the activation call returns once the features are active");
    backup_kit_stop();
}

static void test_restore_after_rollback(void)
{
    create_cluster(1, true, HOLD_MS);
    restart(0, false);
    restart(0, true);
    skip_to(HOLD_MS - LATE_MS);
    restore();
    ok(!is_active_after(HOLD_MS - LATE_MS),
        "restoring a backup of the older release starts a hold of full length");
    ok(is_active_after(2 * LATE_MS), "the hold after the restore ends on time");
    backup_kit_stop();
}

static void test_hold_after_earlier_hold(void)
{
    create_cluster(2, true, HOLD_MS);
    world.old_release = MYCO_RELEASE_0_4;
    restart_founders(true);
    is_int(activate(false).status, 0, "an activation ends the hold for an upgrade from 0.3.0");
    ok(!myco_state_hold(core_of(0)->state).is_ended,
        "that activation does not end the hold for the next upgrade, from 0.4.0");
    backup_kit_stop();
}

/* During the hold after an upgrade from 0.3.0, the replicated state cannot record which features
 * 0.4.0 lacks. */
static void test_previous_release_during_earlier_hold(void)
{
    world.old_release = MYCO_RELEASE_0_3;
    create_cluster(3, true, HOLD_MS);
    world.old_release = MYCO_RELEASE_0_4;
    restart(0, false);
    restart(1, false);
    run_for(10000); /* The restarted nodes become voters again, so that one of them leads next. */
    restart(2, true);
    run_for(HOLD_MS - 2 * LATE_MS);
    stop(2);
    ok(!is_active_after(HOLD_MS - LATE_MS),
        "the hold's time does not advance while a node runs 0.4.0");
    start(2, true);
    struct reply reply = activate(false);
    ok(reply.status == MYCO_EVERSION && strstr(reply.message, "n2 runs an older version"),
        "an activation fails, and names the node that runs 0.4.0");
    restart(2, false);
    ok(is_active_after(HOLD_MS + LATE_MS),
        "the hold ends after the last node of 0.4.0 is upgraded");
    backup_kit_stop();
}

static void test_further_upgrade_during_hold(void)
{
    create_cluster(1, true, HOLD_MS);
    restart(0, false);
    skip_to(HOLD_MS / 2);
    struct myco_state *state = core_of(0)->state;
    const struct myco_member_record *member = myco_state_member(state, core_of(0)->identity.id);
    struct myco_member_record joiner = *member;
    myco__hold_on_join(state, member, &joiner);
    ok(myco_state_hold(state).elapsed_ms > 0, "a restart of the same version continues the hold");
    strcpy(joiner.version, "9.9.9");
    myco__hold_on_join(state, member, &joiner);
    ok(myco_state_hold(state).elapsed_ms == 0,
        "a restart with a different version restarts the hold");
    backup_kit_stop();
}

/* Applies the INIT command that restores `definitions` to a new state. */
static int apply_restore(struct myco_state *state, struct myco_buf *definitions)
{
    struct myco_buf command = {0};
    struct myco_command_result result;
    myco_command_begin(&command, MYCO_COMMAND_INIT, 0, 0, 0);
    myco_command_init(&command, 1, "hold", 300, 1, 0, 0, myco_buf_as_slice(definitions));
    int rc = myco_state_apply(state, myco_buf_as_slice(&command), &result);
    myco_buf_free(&command);
    myco_buf_free(definitions);
    return rc;
}

static void test_backups_of_other_releases(void)
{
    struct myco_buf definitions = {0};
    create_cluster(1, true, HOLD_MS);
    restart(0, false);
    run_for(HOLD_MS / 2);
    struct myco_state *source = core_of(0)->state;
    struct myco_state *state = myco_state_new(&(struct myco_state_events){0});
    source->features_active = (struct myco_features){0}; /* Like a manifest without the entry. */
    myco_state_write_definitions(source, &definitions);
    ok(!apply_restore(state, &definitions) && myco_state_hold(source).elapsed_ms &&
            !myco_state_hold(state).elapsed_ms,
        "the hold starts again if the previous release wrote the backup");
    myco_state_free(state);

    state = myco_state_new(&(struct myco_state_events){0});
    myco_features_add(&source->features_active, NEW_FEATURE);
    myco_state_write_definitions(source, &definitions);
    is_int(apply_restore(state, &definitions), MYCO_EVERSION,
        "a restore fails with EVERSION if the backup uses a feature that the node lacks");
    myco_state_free(state);
    backup_kit_stop();
}

/* Upgrades nodes 0 and 1 of three, without a hold. */
static void upgrade_all_but_last(void)
{
    create_cluster(3, true, MYCO_HOLD_IMMEDIATE_MS);
    restart(0, false);
    restart(1, false);
    run_for(10000); /* The restarted nodes become voters again. */
}

static void test_absent_node(void (*take_down)(unsigned host), const char *how)
{
    upgrade_all_but_last();
    take_down(2);
    ok(!is_active_after(10000), "an older node that has %s blocks new features", how);
    struct reply reply = activate(false);
    ok(reply.status == MYCO_EVERSION && strstr(reply.message, "n2 was stopped"),
        "the failed activation names the absent older node");
    skip_to(MYCO_HOLD_ABSENCE_MS - 5000);
    start(2, true);
    take_down(2);
    ok(!is_active_after(10000), "the older node can rejoin, which restarts the wait for it");
    skip_to(MYCO_HOLD_ABSENCE_MS - 5000);
    ok(!is_active_after(3000) && is_active_after(10000),
        "an absent older node blocks new features for 24 hours");
    start(2, false);
    backup_kit_stop();

    upgrade_all_but_last();
    take_down(2);
    run_for(10000);
    ok(!activate(true).status && is_active(),
        "a forced activation does not wait for an absent older node");
    backup_kit_stop();

    upgrade_all_but_last();
    take_down(2);
    run_for(10000);
    myco_core_remove_member(core_of(0), "n2", false, 10000, on_reply, &reply);
    ok(is_active_after(5000), "removing the absent older node activates the new features");
    backup_kit_stop();

    for (unsigned successor = 2; successor <= 3; successor++) {
        create_cluster(3, true, MYCO_HOLD_IMMEDIATE_MS);
        run_for(1000);
        take_down(2);
        myco_sim_disk_wipe(myco_sim_disk(kit.sim, 2));
        start(successor, true);
        run_for(10000);
        restart(0, false);
        restart(1, false);
        restart(successor, false);
        ok(is_active_after(5000), "an absent older node blocks no feature once n%u has replaced it",
            successor);
        backup_kit_stop();
    }
}

static void test_replacement_before_stop(void)
{
    create_cluster(3, true, MYCO_HOLD_IMMEDIATE_MS);
    restart(0, false);
    start(3, false);
    stop(1);
    stop(2);
    ok(!is_active_after(5000),
        "one new node does not count as the replacement of two stopped older nodes");
    start(4, false);
    ok(is_active_after(5000), "a replacement may start before or after the older node stops");
    backup_kit_stop();
}

static void reload_state(unsigned host)
{
    struct myco_buf snapshot = {0};
    struct myco_err err;
    myco_state_save(core_of(host)->state, &snapshot);
    if (myco_state_load(core_of(host)->state, myco_buf_as_slice(&snapshot), &err))
        bail_out("cannot load the snapshot: %s", err.message);
    myco_buf_free(&snapshot);
}

static void test_snapshot_while_replacement_is_stopped(void)
{
    create_cluster(3, true, MYCO_HOLD_IMMEDIATE_MS);
    stop(2);
    myco_sim_disk_wipe(myco_sim_disk(kit.sim, 2));
    start(2, true);
    restart(0, false);
    restart(1, false);
    run_for(10000);
    stop(2);
    reload_state(0);
    reload_state(1);
    start(2, false);
    ok(is_active_after(10000),
        "a replacement with the same name counts if a snapshot was loaded while it was stopped");
    backup_kit_stop();
}

static void test_close_during_activation(void)
{
    struct reply reply = {0};
    upgrade_all_but_last();
    myco_core_activate_features(core_of(0), false, 10000, on_reply, &reply);
    crash(0);
    is_int(
        reply.status, MYCO_ECLOSED, "a pending activation fails with ECLOSED when its node closes");
    backup_kit_stop();
}

static void test_upgrades_from(enum myco_release release)
{
    world.old_release = release;
    test_default_length();
    test_restarts();
    test_second_upgrade(1);
    test_second_upgrade(3);
    test_restore();
    test_restore_after_rollback();
    test_further_upgrade_during_hold();
    test_absent_node(stop, "stopped");
    test_absent_node(crash, "crashed");
    test_replacement_before_stop();
}

int main(void)
{
    test_upgrades_from(MYCO_RELEASE_PREVIOUS);
    test_new_cluster();
    test_close_during_activation();
    test_snapshot_while_replacement_is_stopped();
    test_upgrades_from(MYCO_RELEASE_0_3);
    test_held_command();
    test_backups_of_other_releases();
    test_hold_after_earlier_hold();
    test_previous_release_during_earlier_hold();
    return plan_done();
}
