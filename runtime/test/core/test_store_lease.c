/* A diskless cluster holds a lease in its object store. It may release the lease only if all data
 * is uploaded, because otherwise the next cluster must report a possible loss. Also tests renewals,
 * which write objects called heads, on stores that are slow or deny some requests. */
#include "consensus/leader/lease.h"
#include "control_kit.h"
#include "core/backup/backup.h"
#include "core/lifecycle/lifecycle_internal.h"
#include "core/object_store/same_store_proof.h"
#include "core/object_store/store_lease_keys.h"
#include "core/reshard/reshard.h"
#include "env/sim/store_requests.h"

#define PERIOD_MS  UINT64_C(2000)
#define HOST_COUNT 4
#define NEXT_HOST  3 /* The host that starts the next cluster. */
#define KEY_COUNT  32
#define NS_PER_MS  UINT64_C(1000000)
#define SPEC       "kind=durable hyphae=8 replicas=0"

static struct fault {
    char kind;
    const char *prefix;
    int status;
} faults[HOST_COUNT];
static unsigned head_listing_count;
static bool expects_reset;

static bool has_prefix(const char *key, const char *prefix)
{
    return strncmp(key, prefix, strlen(prefix)) == 0;
}

static int apply_fault(unsigned host, char kind, const char *key)
{
    head_listing_count += kind == 'l' && has_prefix(key, LEASE_HEAD_PREFIX);
    return kind == faults[host].kind && has_prefix(key, faults[host].prefix) ? faults[host].status
                                                                             : 0;
}

static void on_obsolete(const struct myco_store_silence *silence, void *data)
{
    (void)silence, (void)data;
    if (!expects_reset) bail_out("a node discards its data");
}

static void create_hosts(bool has_blocks)
{
    memset(faults, 0, sizeof faults);
    cluster_create(HOST_COUNT, 0, SHARED_STORE);
    cluster.store_fault = apply_fault;
    cluster.events.on_obsolete = on_obsolete;
    for (unsigned host = 0; host < HOST_COUNT; host++) {
        struct myco_core_options *options = &cluster.nodes[host].options;
        options->store_lease_ms = PERIOD_MS;
        options->is_embedded = options->disables_idle_mode = true;
        if (!has_blocks) myco_features_add(&options->hidden_features, MYCO_FEATURE_LEASE_BLOCKS);
    }
}

static void add_node(unsigned host)
{
    start_node(host);
    await_ready();
    run_for(PERIOD_MS);
}

static bool next_cluster_reports_loss(void)
{
    add_node(NEXT_HOST);
    return core_store_lease(core_of(NEXT_HOST))->owner.takeover_ms != 0;
}

static void kill_stopped_node(void *host)
{
    kill_node((unsigned)((struct cluster_node *)host - cluster.nodes));
}

static void on_stopped(void *host)
{
    myco_sim_schedule(cluster.sim, 0, kill_stopped_node, host);
}

static void begin_stop(unsigned host)
{
    myco_core_leave(core_of(host), 10000, on_stopped, &cluster.nodes[host]);
}

static bool have_all_stopped(void *data)
{
    (void)data;
    return !core_of(0) && !core_of(1) && !core_of(2);
}

static bool is_shard_loading(void *data)
{
    const struct myco_septum_record *septum = septum_named(0, "orders");
    (void)data;
    for (uint32_t i = 0; i < septum->options.shard_count; i++)
        if (septum->shards[i].from_store) return true;
    return false;
}

static void test_stop_while_lost_shard_loads(void)
{
    create_hosts(true);
    for (unsigned host = 0; host < 3; host++) add_node(host);
    put_keys(0, create_septum("orders", SPEC), 0, KEY_COUNT, 1);
    back_up(0);
    faults[0] = faults[1] = (struct fault){'g', "d/", MYCO_EUNAVAILABLE};
    kill_node(2);
    run_until(is_shard_loading, NULL, "the loss to be accepted");
    run_for(PERIOD_MS);
    begin_stop(0);
    begin_stop(1);
    run_until(have_all_stopped, NULL, "the nodes to stop");
    ok(next_cluster_reports_loss(),
        "the next cluster reports a loss after a shutdown during a shard's restore");
    cluster_stop();
}

static bool has_ended_last_upload(void *core)
{
    return ((struct myco_core *)core)->lifecycle->leave.last_upload == LAST_UPLOAD_ENDED;
}

static bool accepts_writes(void *core)
{
    return !((struct myco_core *)core)->uploads->is_backup_final;
}

static void count_success(const struct myco_result *result, void *count)
{
    *(unsigned *)count += !result->status;
}

/* Node 1 confirms its last upload, and accepts writes again when node 2 joins. Node 2 then stops too,
 * and node 1 cannot upload for `outage_ms`. With `lose_message`, the withdrawal of its report is
 * lost, and it crashes. Returns the number of acknowledged keys. */
static unsigned write_after_last_upload(
    uint64_t outage_ms, void (*lose_message)(struct myco_sim *sim, unsigned a, unsigned b))
{
    static unsigned late_count;
    const struct fault no_uploads = {'p', "d/", MYCO_EUNAVAILABLE};
    create_hosts(true);
    add_node(0);
    add_node(1);
    uint64_t septum = create_septum("orders", SPEC);
    faults[0] = no_uploads;
    put_keys(0, septum, 0, KEY_COUNT, 1);
    begin_stop(0);
    begin_stop(1);
    run_until(has_ended_last_upload, core_of(1), "the last upload");
    faults[1] = no_uploads;
    start_node(2);
    run_until(accepts_writes, core_of(1), "a successor");
    if (lose_message) lose_message(cluster.sim, 0, 1);
    late_count = 0;
    for (unsigned i = KEY_COUNT; i < 2 * KEY_COUNT; i++)
        myco_core_put(core_of(1), septum, key_of(i), zeros(1),
            &(struct myco_put_options){.timeout_ms = 20}, count_success, &late_count);
    run_for(20);
    if (!late_count) bail_out("no write was acknowledged after the last upload");
    if (lose_message) kill_node(1);
    begin_stop(2);
    run_for(100);
    faults[0].status = 0;
    run_for(outage_ms);
    faults[1].status = 0;
    run_until(have_all_stopped, NULL, "the nodes to stop");
    return KEY_COUNT + late_count;
}

static void disconnect_for_good(struct myco_sim *sim, unsigned a, unsigned b)
{
    myco_sim_break_connection(sim, a, b);
    myco_sim_cut_both_ways(sim, a, b);
}

static void test_writes_after_last_upload(void)
{
    write_after_last_upload(60000, NULL);
    ok(next_cluster_reports_loss(),
        "the next cluster reports a loss if writes after the final upload are not uploaded");
    cluster_stop();

    unsigned key_count = write_after_last_upload(0, myco_sim_break_connection);
    ok(next_cluster_reports_loss() || count_keys(NEXT_HOST, "orders") == key_count,
        "the next cluster reports a loss if a reset loses a withdrawal, and its sender crashes");
    cluster_stop();

    key_count = write_after_last_upload(0, disconnect_for_good);
    ok(next_cluster_reports_loss() || count_keys(NEXT_HOST, "orders") == key_count,
        "it also does if the two nodes never reconnect");
    cluster_stop();

    key_count = write_after_last_upload(6000, NULL);
    ok(!next_cluster_reports_loss(),
        "the next cluster reports no loss if those writes are only uploaded late");
    is_int(count_keys(NEXT_HOST, "orders"), key_count,
        "the next cluster has the late writes, because the leader waited for their upload");
    cluster_stop();
}

static void test_takeover_on_slow_store(void)
{
    create_hosts(true);
    add_node(0);
    kill_node(0);
    myco_sim_set_store_fault(cluster.sim, NEXT_HOST,
        &(struct myco_sim_store_fault){MYCO_SIM_ANY_REQUEST, 0, PERIOD_MS * 35 / 100, UINT64_MAX});
    start_node(NEXT_HOST);
    ok(myco_sim_run_until(cluster.sim, are_running_nodes_ready, NULL, WAIT_MS_MAX),
        "a crashed cluster is restored if each store request takes a third of the lease period");
    cluster_stop();
}

static void store_count(int status, const struct myco_disk_entry *entries, size_t count, void *out)
{
    (void)entries;
    if (status) bail_out("cannot list the store");
    *(size_t *)out = count;
}

static size_t count_heads(void)
{
    size_t count = 0;
    struct myco_disk *disk = myco_sim_shared_disk(cluster.sim, 0);
    disk->ops->list_blocking(disk, LEASE_HEAD_PREFIX, store_count, &count);
    return count;
}

static void signal_node(void *node)
{
    unsigned host = (unsigned)((struct cluster_node *)node - cluster.nodes);
    if (myco_sim_is_paused(cluster.sim, host))
        myco_sim_schedule(cluster.sim, NS_PER_MS, signal_node, node);
    else
        begin_stop(host);
}

static unsigned sent_key_count, acked_key_count;

/* Writes a new key every few milliseconds through each node that has not begun to stop. */
static void write_until_stopped(void *data)
{
    for (unsigned host = 0; host < 3; host++) {
        struct myco_core *core = core_of(host);
        if (!core || core->leave_stage != LEAVE_NONE || myco_sim_is_paused(cluster.sim, host))
            continue;
        myco_core_put(core, septum_named(host, "orders")->origin_id, key_of(sent_key_count++),
            zeros(1), &(struct myco_put_options){0}, count_success, &acked_key_count);
    }
    if (!have_all_stopped(data))
        myco_sim_schedule(cluster.sim, 10 * NS_PER_MS, write_until_stopped, data);
}

static int fail_reads_while_closing(unsigned host, char kind, const char *key)
{
    (void)key;
    return kind == 'g' && core_of(host) && core_of(host)->leave_stage == LEAVE_CLOSE
               ? MYCO_EUNAVAILABLE
               : 0;
}

/* Stops three nodes at slightly different times, on a store with random latency. With an odd seed,
 * the nodes also pause briefly, as on a busy machine. With half of the even ones, connections break.
 * Returns whether the lease was released. */
static bool stop_at_random_times(unsigned seed)
{
    struct myco_sim_random random;
    myco_sim_random_init(&random, seed, 0);
    create_hosts(true);
    for (unsigned host = 0; host < 3; host++) start_node(host);
    await_ready();
    put_keys(0, create_septum("orders", "kind=durable hyphae=4"), 0, 8, 1);
    run_for(myco_sim_random_below(&random, PERIOD_MS / 4));
    sent_key_count = acked_key_count = 8;
    if (seed % 5 == 0) cluster.store_fault = fail_reads_while_closing;
    if (seed % 3 == 0) write_until_stopped(NULL);
    uint64_t spread_ns = NS_PER_MS << myco_sim_random_below(&random, 10);
    uint64_t latency_max_ms = UINT64_C(1) << myco_sim_random_below(&random, 7);
    for (unsigned host = 0; host < 3; host++) {
        myco_sim_set_store_fault(cluster.sim, host,
            &(struct myco_sim_store_fault){MYCO_SIM_ANY_REQUEST, 0,
                myco_sim_random_below(&random, latency_max_ms), UINT64_MAX});
        myco_sim_schedule(cluster.sim, myco_sim_random_below(&random, spread_ns), signal_node,
            &cluster.nodes[host]);
    }
    for (unsigned i = 0; seed % 2 && i < 20; i++) {
        unsigned host = (unsigned)myco_sim_random_below(&random, 3);
        if (core_of(host) && !myco_sim_is_paused(cluster.sim, host))
            myco_sim_pause(cluster.sim, host, myco_sim_random_between(&random, 1, 150));
        run_for(myco_sim_random_below(&random, 100));
    }
    for (unsigned i = 0; seed % 4 == 2 && i < 5; i++) {
        unsigned host = (unsigned)myco_sim_random_below(&random, 3);
        run_for(myco_sim_random_below(&random, latency_max_ms + spread_ns / NS_PER_MS));
        myco_sim_break_connection(cluster.sim, host, (host + 1) % 3);
    }
    run_until(have_all_stopped, NULL, "the nodes to stop");
    bool is_released = count_heads() == 0;
    add_node(NEXT_HOST);
    if (count_keys(NEXT_HOST, "orders") < acked_key_count) bail_out("seed %u loses keys", seed);
    cluster_stop();
    return is_released;
}

static void test_stops_at_random_times(void)
{
    unsigned failure_count = 0;
    for (unsigned seed = 0; seed < 200; seed++) {
        if (stop_at_random_times(seed)) continue;
        note("seed %u leaves the lease behind", seed);
        failure_count++;
    }
    is_int(failure_count, 0, "a graceful stop of all nodes releases the lease, in any order");
    ok(stop_at_random_times(679),
        "the lease is released if a shard moves after its new primary's report");
    ok(stop_at_random_times(929),
        "the lease is released if gossip overtakes the last node's report");
}

static void leave_heads_behind(void)
{
    create_hosts(false);
    add_node(0);
    faults[0] = (struct fault){'d', LEASE_HEAD_PREFIX, MYCO_EDENIED};
    head_listing_count = 0;
    run_for(50 * PERIOD_MS);
    if (count_heads() < 150) bail_out("too few heads were left behind");
    faults[0].status = 0;
}

static void test_leftover_heads(void)
{
    leave_heads_behind();
    is_int(
        head_listing_count, 0, "lease renewals send no list requests while deletions are denied");
    run_for(10 * PERIOD_MS);
    ok(count_heads() <= 2, "the leader deletes old lease heads once deletions are allowed");
    head_listing_count = 0;
    run_for(10 * PERIOD_MS);
    is_int(head_listing_count, 0,
        "the leader sends no more list requests after the old heads are deleted");
    cluster_stop();

    leave_heads_behind();
    stop_gracefully(0);
    ok(!next_cluster_reports_loss(),
        "a lease is released cleanly although old heads were left behind");
    cluster_stop();
}

static int fail_read_after_first_head(unsigned host, char kind, const char *key)
{
    const struct core_store_lease *lease = core_store_lease(core_of(host));
    bool fails = kind == 'g' && has_prefix(key, MYCO_MARKER_PREFIX "2") && lease->block &&
                 lease->block == lease->renewal_count;
    return fails ? MYCO_EUNAVAILABLE : 0;
}

static void test_release_without_own_head(void)
{
    create_hosts(true);
    add_node(0);
    add_node(1);
    cluster.store_fault = fail_read_after_first_head;
    stop_gracefully(0);
    run_for(PERIOD_MS);
    cluster.store_fault = NULL;
    if (*core_store_lease(core_of(1))->keys[CORE_LEASE_HEAD]) bail_out("the read has not failed");
    stop_gracefully(1);
    ok(!next_cluster_reports_loss(), "a leader whose first renewal failed releases the lease");
    cluster_stop();
}

static void on_claim_written(int status, const char *message, void *data)
{
    (void)data;
    if (status) bail_out("cannot write a claim: %s", message);
}

static void test_denied_read_of_missing_claim(void)
{
    create_hosts(true);
    add_node(0);
    faults[0] = (struct fault){'g', MYCO_MARKER_PREFIX "2", MYCO_EDENIED};
    run_for(2 * PERIOD_MS);
    ok(myco_lease_can_grant(core_of(0)->lease),
        "the lease remains valid if the store denies reads of a claim that does not exist");

    struct myco_object_store *store = core_backup_store(core_of(0));
    expects_reset = true;
    store->ops->put(store, MYCO_MARKER_PREFIX "2", myco_str("claim"), 0, on_claim_written, NULL);
    run_for(PERIOD_MS / 2);
    ok(core_store_lease_is_superseded(core_of(0)),
        "the leader detects another cluster's claim although it cannot read it");
    cluster_stop();
}

/* Replaces "orders" with an older version, whose objects the newest manifest no longer lists. */
static void restore_older_orders(void)
{
    struct reply reply = {0};
    char manifest[64];
    put_keys(0, create_septum("orders", SPEC), 0, KEY_COUNT, 1);
    back_up(0);
    snprintf(manifest, sizeof manifest, "%s", newest_manifest());
    delete_septum(0, "orders");
    put_keys(0, create_septum("orders", SPEC), 0, 1, 1);
    back_up(0);
    core_restore_septum(core_of(0), manifest, "orders", "orders", true, 0, on_reply, &reply);
    require(&reply, "restore a septum");
}

static void test_end_during_septum_restore(void (*end_node)(unsigned host), const char *what)
{
    create_hosts(true);
    add_node(0);
    restore_older_orders();
    faults[0] = (struct fault){'g', "d/", MYCO_EUNAVAILABLE};
    if (end_node == kill_node) run_for(PERIOD_MS);
    end_node(0);
    add_node(NEXT_HOST);
    is_int(count_keys(NEXT_HOST, "orders"), KEY_COUNT,
        "the next cluster completes the restore of a septum after %s", what);
    put_keys(NEXT_HOST, septum_named(NEXT_HOST, "orders")->id, KEY_COUNT, 2 * KEY_COUNT, 1);
    stop_gracefully(NEXT_HOST);
    add_node(1);
    is_int(count_keys(1, "orders"), 2 * KEY_COUNT, "later writes to that septum are backed up");
    cluster_stop();
}

static bool has_loaded_orders(void *data)
{
    return !is_shard_loading(data);
}

static void test_loss_after_septum_restore(void)
{
    create_hosts(true);
    for (unsigned host = 0; host < 3; host++) add_node(host);
    restore_older_orders();
    faults[2] = (struct fault){'p', "d/", MYCO_EUNAVAILABLE};
    run_until(has_loaded_orders, NULL, "the restore");
    kill_node(2);
    is_int(count_keys(0, "orders"), KEY_COUNT,
        "a restored shard that is lost before its first upload is restored again");
    cluster_stop();
}

static void test_denied_restore_point(bool is_permanent)
{
    create_hosts(true);
    add_node(0);
    restore_older_orders();
    uint64_t manifest_count = metric_of(0, MYCO_METRIC_MANIFESTS);
    faults[0] = (struct fault){'g', "m/", MYCO_EDENIED};
    run_for(is_permanent ? 60000 : PERIOD_MS);
    if (!is_permanent) faults[0] = (struct fault){'g', "d/", MYCO_EUNAVAILABLE};
    run_for(PERIOD_MS);
    ok(metric_of(0, MYCO_METRIC_MANIFESTS) > manifest_count,
        "manifests are written after a %s denial to read a restore point",
        is_permanent ? "permanent" : "brief");
    stop_gracefully(0);
    if (is_permanent) {
        ok(count_heads() > 0, "a stop is not clean if the backup lacks a shard that is loading");
    } else {
        start_node(NEXT_HOST);
        ok(myco_sim_run_until(cluster.sim, are_running_nodes_ready, NULL, WAIT_MS_MAX) &&
                count_keys(NEXT_HOST, "orders") == KEY_COUNT,
            "the next cluster completes the restore of a septum after a brief denial");
    }
    cluster_stop();
}

static int fail_loads_and_manifests(unsigned host, char kind, const char *key)
{
    (void)host;
    return has_prefix(key, kind == 'g' ? "d/" : "m/") ? MYCO_EUNAVAILABLE : 0;
}

static int fail_uploads(unsigned host, char kind, const char *key)
{
    (void)host;
    return kind == 'p' && has_prefix(key, "d/") ? MYCO_EUNAVAILABLE : 0;
}

/* Each restore raises the offsets, so the last one has a source that ends above the new floor. With
 * the feature rising_versions, that happens only if the restore replaces no septum. */
static void test_abandoned_septum_restore(unsigned key_count, bool restarts)
{
    struct reply reply = {0};
    cluster_create(1, 1, SHARED_STORE);
    myco_features_add(&cluster.nodes[0].options.hidden_features, MYCO_FEATURE_RISING_VERSIONS);
    add_node(0);
    run_for(2000);
    put_keys(0, create_septum("orders", "kind=durable hyphae=1 level=disk"), 0, KEY_COUNT, 1);
    uint64_t source_end = 0;
    for (unsigned i = 0; i < 6; i++) {
        run_until(has_loaded_orders, NULL, "the restore");
        run_for(PERIOD_MS);
        back_up(0);
        source_end = core_backup_offset(core_of(0), septum_named(0, "orders")->id, 0);
        if (i == 5) cluster.store_fault = fail_loads_and_manifests;
        core_restore_septum(
            core_of(0), newest_manifest(), "orders", "orders", true, 0, on_reply, &reply);
        require(&reply, "restore a septum");
    }
    run_for(PERIOD_MS);
    myco_core_accept_loss(
        core_of(0), "orders", NULL, 0, MYCO_LOSS_WITHOUT_STORE, "a test", 0, on_reply, &reply);
    require(&reply, "abandon the restore");
    const struct myco_septum_record *septum = septum_named(0, "orders");
    if (septum->shards[0].set.offset_floor >= source_end) bail_out("the floor is too high");
    if (key_count) put_keys(0, septum->id, 0, key_count, 1);
    if (restarts) {
        cluster.store_fault = fail_uploads;
        run_for(5 * PERIOD_MS);
        kill_node(0);
        add_node(0);
    }
    cluster.store_fault = NULL;
    run_for(5 * PERIOD_MS);
    back_up(0);
    core_restore_septum(core_of(0), newest_manifest(), "orders", "copy", 0, 0, on_reply, &reply);
    require(&reply, "restore a septum");
    is_int(count_keys(0, "copy"), key_count,
        "a shard with %u keys is backed up after its restore was abandoned%s", key_count,
        restarts ? " and its node restarted" : "");
    cluster_stop();
}

static bool has_switched_shards(void *data)
{
    (void)data;
    return septum_named(0, "orders")->reshard_count > 0;
}

static void test_loss_after_resharding(bool has_outage)
{
    struct reply reply = {0};
    create_hosts(true);
    for (unsigned host = 0; host < 3; host++) add_node(host);
    put_keys(0, create_septum("orders", SPEC), 0, KEY_COUNT, 1);
    back_up(0);
    if (has_outage) faults[2] = (struct fault){'p', "d/", MYCO_EUNAVAILABLE};
    core_reshard_start(core_of(0), "orders", 12, false, 0, on_reply, &reply);
    require(&reply, "start a resharding");
    if (has_outage) {
        run_for(5 * PERIOD_MS);
        ok(!has_switched_shards(NULL), "a resharding does not switch while a node cannot upload");
        faults[2] = (struct fault){0};
    }
    run_until(has_switched_shards, NULL, "the switch");
    kill_node(2);
    is_int(
        count_keys(0, "orders"), KEY_COUNT, "new shards that are lost at the switch are restored");
    cluster_stop();
}

/* With `is_one_node_slow`, that node neither requests the upload nor writes the manifests. */
static void test_resharding_on_slow_store(uint64_t latency_ms, bool is_one_node_slow)
{
    struct reply reply = {0};
    cluster_start(3, 3, SHARED_STORE);
    put_keys(0, create_septum("orders", SPEC), 0, KEY_COUNT, 1);
    back_up(0);
    unsigned sender = host_of(septum_named(0, "orders")->shards[0].set.primary);
    for (unsigned host = 0; host < 3; host++)
        if (!is_one_node_slow || (host != sender && host != leader_host(0, "mycel")))
            myco_sim_set_store_fault(cluster.sim, host,
                &(struct myco_sim_store_fault){MYCO_SIM_ANY_REQUEST, 0, latency_ms, UINT64_MAX});
    core_reshard_start(core_of(0), "orders", 12, false, 0, on_reply, &reply);
    require(&reply, "start a resharding");
    ok(myco_sim_run_until(cluster.sim, has_switched_shards, NULL, 20 * latency_ms),
        "a resharding ends if the store takes %u ms per request for %s", (unsigned)latency_ms,
        is_one_node_slow ? "one node" : "all nodes");
    cluster_stop();
}

static bool reports_store_problem(void *core)
{
    char reason[200];
    return core_store_describe_problem(core, reason, sizeof reason);
}

/* A follower neither renews the lease nor writes manifests, and a hanging upload does not fail. */
static void test_hanging_uploads_of_follower(void)
{
    create_hosts(true);
    for (unsigned host = 0; host < 3; host++) add_node(host);
    uint64_t septum = create_septum("orders", SPEC);
    run_for(60000);
    unsigned follower = 0;
    for (unsigned shard = 0; shard < 8; shard++) {
        unsigned host = host_of(septum_named(0, "orders")->shards[shard].set.primary);
        if (host != leader_host(0, "mycel") && !myco_raft_log_is_leader(core_of(host)->log))
            follower = host;
    }
    myco_sim_set_store_fault(cluster.sim, follower,
        &(struct myco_sim_store_fault){MYCO_SIM_ANY_REQUEST, 0, 40000, UINT64_MAX});
    put_keys(0, septum, 0, KEY_COUNT, 1);
    ok(myco_sim_run_until(cluster.sim, reports_store_problem, core_of(follower), 30000),
        "a follower reports within 30 s that the store does not reply");
    cluster_stop();
}

static bool is_ready(void *core)
{
    return myco_core_is_ready(core);
}

static void test_ready_node_votes(bool has_septum)
{
    create_hosts(true);
    add_node(0);
    add_node(1);
    if (has_septum) create_septum("orders", SPEC);
    start_node(2);
    run_until(is_ready, core_of(2), "the third node");
    is_int(myco_raft_log_voters(core_of(0)->log).count, 3, "a ready third node has a vote");
    cluster_stop();
}

int main(void)
{
    test_stops_at_random_times();
    test_stop_while_lost_shard_loads();
    test_writes_after_last_upload();
    test_takeover_on_slow_store();
    test_leftover_heads();
    test_release_without_own_head();
    test_denied_read_of_missing_claim();
    test_end_during_septum_restore(stop_gracefully, "a shutdown");
    test_end_during_septum_restore(kill_node, "a crash");
    test_loss_after_septum_restore();
    test_denied_restore_point(false);
    test_denied_restore_point(true);
    test_abandoned_septum_restore(1, false);
    test_abandoned_septum_restore(0, false);
    test_abandoned_septum_restore(1, true);
    test_loss_after_resharding(false);
    test_loss_after_resharding(true);
    test_resharding_on_slow_store(3000, false);
    test_resharding_on_slow_store(25000, false);
    test_resharding_on_slow_store(25000, true);
    test_hanging_uploads_of_follower();
    test_ready_node_votes(false);
    test_ready_node_votes(true);
    return plan_done();
}
