/* `mycorrizal recover` rewrites a stopped node's data directory so that it forms a Raft group by
 * itself. The operator must name every other voter as lost. Those cannot rejoin, and data that only
 * they had is lost. All members are probed first, because any may have replaced a voter since this
 * node stopped. If one responds, it may still be serving, so nothing is changed. If one times out,
 * the operator must confirm with --yes that it is not serving. */
#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "base/json.h"
#include "base/mem.h"
#include "cli/command.h"
#include "consensus/raft/log.h"
#include "consensus/state/state.h"
#include "core/core.h"
#include "env/uv_disk.h"
#include "env/uv_env.h"
#include "env/wakeup.h"
#include "platform/file.h"
#include "platform/process.h"

/* ── Probing the members over TCP. Only a refused connection proves that one is stopped. ── */

#define CONCURRENT_PROBES 256 /* A process may be limited to 1,024 descriptors. */

/* Allows for one SYN retransmission, after a second. Windows retries for two seconds even after a
 * refusal. */
#define PROBE_TIMEOUT_MS (myco_os_is_windows ? 3000 : 1500)

enum recover_probe_result {
    PROBE_TIMED_OUT, /* No response in time: the node is lost, or serves behind a partition. */
    PROBE_REFUSED,   /* The machine refuses the connection, so the node is stopped. */
    PROBE_CONNECTED
};

struct recover_probe {
    const struct myco_member_record *member; /* Owned by the cluster state. */
    enum recover_probe_result result;
};

struct probe_batch {
    uv_timer_t timeout;
    size_t count, open_count; /* `open_count` includes the timer. */
    struct {
        uv_tcp_t tcp;
        uv_connect_t request;
    } attempts[CONCURRENT_PROBES];
};

static const char *recover_probe_result_name(enum recover_probe_result result)
{
    static const char *const names[] = {"silent", "refused", "answers"};
    return names[result];
}

static void on_closed(uv_handle_t *handle)
{
    struct probe_batch *batch = handle->data;
    if (--batch->open_count == 1 && !uv_is_closing((uv_handle_t *)&batch->timeout))
        uv_close((uv_handle_t *)&batch->timeout, on_closed);
}

static void close_attempt(uv_tcp_t *tcp)
{
    if (!uv_is_closing((uv_handle_t *)tcp)) uv_close((uv_handle_t *)tcp, on_closed);
}

static void finish_probe(struct recover_probe *probe, uv_tcp_t *tcp, int status)
{
    if (status == 0) probe->result = PROBE_CONNECTED;
    if (status == UV_ECONNREFUSED) probe->result = PROBE_REFUSED;
    close_attempt(tcp);
}

static void on_connect(uv_connect_t *request, int status)
{
    finish_probe(request->data, (uv_tcp_t *)request->handle, status);
}

static void on_timeout(uv_timer_t *timer)
{
    struct probe_batch *batch = timer->data;
    for (size_t i = 0; i < batch->count; i++) close_attempt(&batch->attempts[i].tcp);
}

static void probe_concurrently(uv_loop_t *loop, struct recover_probe *probes, size_t count)
{
    struct probe_batch *batch = myco_alloc(sizeof *batch);
    batch->count = count;
    batch->open_count = count + 1;
    uv_update_time(loop);
    uv_timer_init(loop, &batch->timeout);
    batch->timeout.data = batch;
    uv_timer_start(&batch->timeout, on_timeout, PROBE_TIMEOUT_MS, 0);
    for (size_t i = 0; i < count; i++) {
        struct sockaddr_storage address = {0};
        uv_tcp_t *tcp = &batch->attempts[i].tcp;
        uv_connect_t *request = &batch->attempts[i].request;
        myco_addr_to_sockaddr(&probes[i].member->addr, &address);
        probes[i].result = PROBE_TIMED_OUT;
        uv_tcp_init(loop, tcp);
        tcp->data = batch;
        request->data = &probes[i];
        int rc = uv_tcp_connect(request, tcp, (struct sockaddr *)&address, on_connect);
        if (rc) finish_probe(&probes[i], tcp, rc);
    }
    while (batch->open_count > 0) uv_run(loop, UV_RUN_ONCE);
    myco_free(batch);
}

/* Probes each member and sets its `result`. Runs `loop` for up to 1.5 s (on Windows 3 s) per 256
 * members. */
static void recover_probe_members(uv_loop_t *loop, struct recover_probe *probes, size_t count)
{
    for (size_t first = 0; first < count; first += CONCURRENT_PROBES)
        probe_concurrently(loop, probes + first,
            count - first < CONCURRENT_PROBES ? count - first : CONCURRENT_PROBES);
}

/* ── Recovering ── */

#define LOST_NODES_MAX 32

struct recover_context {
    char *data_dir, *lost_option;
    const char *lost_names[LOST_NODES_MAX];
    size_t lost_count;
    bool dry_run, json, confirmed;
    uv_loop_t loop;
    struct myco_log log;
    struct myco_metrics metrics;
    struct myco_uv_env *env;
    struct myco_disk *disk;
    struct myco_identity identity;
    struct myco_state *state;
    struct myco_raft_log *raft_log;
    struct myco_raft_log_recovery recovery;
    uint64_t lost_ids[LOST_NODES_MAX];
    size_t lost_id_count;
    struct recover_probe *probes; /* All members that have not left, including this node. */
    size_t probe_count;
    bool has_unknown_command; /* The log has a command that this version does not support. */
};

static void apply_command(uint64_t index, uint64_t term, struct myco_slice command, void *data)
{
    struct recover_context *recover = data;
    struct myco_command_result result;
    (void)index, (void)term;
    if (myco_state_apply(recover->state, command, &result)) recover->has_unknown_command = true;
}

static int restore_snapshot(
    uint64_t index, struct myco_slice bytes, struct myco_err *err, void *data)
{
    struct recover_context *recover = data;
    (void)index;
    return myco_state_load(recover->state, bytes, err);
}

static void save_snapshot(struct myco_buf *out, void *data)
{
    struct recover_context *recover = data;
    myco_state_save(recover->state, out);
}

static int load_state(struct recover_context *recover, struct myco_err *err)
{
    static const struct myco_state_events no_events = {0};
    struct myco_raft_log_events events = {.apply = apply_command,
        .restore = restore_snapshot,
        .snapshot = save_snapshot,
        .data = recover};
    int rc = myco_uv_disk_open(&recover->loop, recover->data_dir, &recover->disk, err);
    if (rc == 0) rc = myco_uv_disk_lock(recover->disk, err);
    if (rc == 0) rc = myco_identity_read(recover->disk, &recover->identity, err);
    if (rc) return rc;
    if (!recover->identity.id)
        return myco_err(err, MYCO_ENOTFOUND,
            "the directory contains no node data: check the path given as --data");
    recover->state = myco_state_new(&no_events);
    struct myco_raft_log_options options = {.env = myco_uv_env(recover->env),
        .disk = recover->disk,
        .dir = "consensus",
        .self = recover->identity.id};
    rc = myco_raft_log_recover_open(&options, &events, &recover->raft_log, &recover->recovery, err);
    if (rc == 0 && recover->has_unknown_command)
        return myco_err(err, MYCO_EVERSION,
            "the node's log has entries that this version does not support: run recover with the "
            "version that the node ran");
    return rc;
}

static const char *member_name(const struct recover_context *recover, uint64_t id)
{
    const struct myco_member_record *member = myco_state_member(recover->state, id);
    return member ? member->name : "?";
}

static void probe_members(struct recover_context *recover)
{
    for (size_t i = 0; i < recover->recovery.server_count; i++) {
        uint64_t id = recover->recovery.servers[i].id;
        if (id != recover->identity.id && recover->lost_id_count < LOST_NODES_MAX)
            recover->lost_ids[recover->lost_id_count++] = id;
    }
    recover->probes = myco_alloc((recover->state->members.count + 1) * sizeof *recover->probes);
    MYCO_MAP_EACH (struct myco_member_record, member, &recover->state->members)
        if (!member->has_left) recover->probes[recover->probe_count++].member = member;
    recover_probe_members(&recover->loop, recover->probes, recover->probe_count);
}

static bool is_listed_as_lost(const struct recover_context *recover, uint64_t id)
{
    for (size_t i = 0; i < recover->lost_count; i++)
        if (strcmp(recover->lost_names[i], member_name(recover, id)) == 0) return true;
    return false;
}

/* Returns the first member with this probe result, or NULL. Ignores a timeout at this node's own
 * recorded address, because the data directory may have been moved here from another machine. */
static const struct recover_probe *find_probe_with_result(
    const struct recover_context *recover, enum recover_probe_result result)
{
    for (size_t i = 0; i < recover->probe_count; i++) {
        const struct recover_probe *probe = &recover->probes[i];
        bool is_own_timeout =
            probe->member->id == recover->identity.id && result == PROBE_TIMED_OUT;
        if (probe->result == result && !is_own_timeout) return probe;
    }
    return NULL;
}

/* Fails if any member is serving, or may be serving without the operator's confirmation. */
static int check_members_stopped(const struct recover_context *recover, struct myco_err *err)
{
    char addr_text[MYCO_ADDR_TEXT_MAX];
    const struct recover_probe *probe = find_probe_with_result(recover, PROBE_CONNECTED);
    if (probe)
        return myco_err(err, MYCO_EBUSY,
            "node '%s' is still responding at %s: stop it before you recover the cluster. If it "
            "works, recovery may not be needed",
            probe->member->name, myco_addr_text(&probe->member->addr, addr_text));
    probe = recover->confirmed || recover->dry_run
                ? NULL
                : find_probe_with_result(recover, PROBE_TIMED_OUT);
    if (probe)
        return myco_err(err, MYCO_EBUSY,
            "node '%s' does not respond at %s, and may still be serving behind a network "
            "partition: stop it, or pass --yes if all silent nodes are lost%s",
            probe->member->name, myco_addr_text(&probe->member->addr, addr_text),
            recover->recovery.has_lost_records
                ? ". That also accepts the loss of this log's end: see --dry-run"
                : "");
    return 0;
}

/* Checks that this node is a voter in the last Raft configuration, and --lost names all others. */
static int check_voters(const struct recover_context *recover, struct myco_err *err)
{
    bool is_voter = false;
    for (size_t i = 0; i < recover->recovery.server_count; i++) {
        const struct myco_raft_server *server = &recover->recovery.servers[i];
        if (server->id == recover->identity.id) {
            is_voter = server->role == MYCO_ROLE_VOTER;
            continue;
        }
        bool is_listed = is_listed_as_lost(recover, server->id);
        if (server->role == MYCO_ROLE_VOTER && !is_listed && !recover->dry_run)
            return myco_err(err, MYCO_EINVAL,
                "the voter '%s' is not listed in --lost. If it is lost, add it to that list; "
                "otherwise start it, and no recovery is needed",
                member_name(recover, server->id));
    }
    if (!is_voter)
        return myco_err(err, MYCO_EINVAL,
            "this node was not a voter, so its log may lack committed entries: run recover on a "
            "voter");
    return 0;
}

static void print_survivor(const struct recover_context *recover)
{
    const struct myco_raft_log_recovery *recovery = &recover->recovery;
    printf("node            %s (%016llx)\n", member_name(recover, recover->identity.id),
        (unsigned long long)recover->identity.id);
    printf("cluster         %s, incarnation %llu\n", recover->state->cluster_name,
        (unsigned long long)recover->state->incarnation);
    printf("last log entry  term %llu index %llu\n", (unsigned long long)recovery->last_term,
        (unsigned long long)recovery->last_index);
    if (recovery->has_lost_records)
        printf("damaged log     later entries are lost, and so are the septa that they created\n");
    for (size_t i = 0; i < recovery->server_count; i++)
        printf("%-15s %s (%016llx)\n", myco_role_name(recovery->servers[i].role),
            member_name(recover, recovery->servers[i].id),
            (unsigned long long)recovery->servers[i].id);
    for (size_t i = 0; i < recover->probe_count; i++) {
        char addr[MYCO_ADDR_TEXT_MAX];
        const struct recover_probe *probe = &recover->probes[i];
        printf("%-15s %s at %s\n", recover_probe_result_name(probe->result), probe->member->name,
            myco_addr_text(&probe->member->addr, addr));
    }
}

/* Counts the septum's shards whose in-sync replicas are all on lost nodes. */
static uint32_t count_lost_shards(
    const struct recover_context *recover, const struct myco_septum_record *septum)
{
    uint32_t lost_shards = 0;
    for (uint32_t h = 0; h < septum->options.shard_count; h++) {
        const struct myco_replica_set *set = &septum->shards[h].set;
        unsigned lost_replicas = 0;
        for (unsigned i = 0; i < set->in_sync_count; i++)
            for (size_t l = 0; l < recover->lost_id_count; l++)
                lost_replicas += set->in_sync[i].node == recover->lost_ids[l];
        lost_shards += set->in_sync_count > 0 && lost_replicas == set->in_sync_count;
    }
    return lost_shards;
}

static void print_lost_shards(const struct recover_context *recover, bool next_step)
{
    for (uint32_t s = 0; s < recover->state->septum_count; s++) {
        const struct myco_septum_record *septum = recover->state->septa[s];
        uint32_t lost = count_lost_shards(recover, septum);
        if (lost && next_step)
            printf("next step       pulse hypha accept-loss %s --all-lost --dry-run (%u shards are "
                   "waiting for the lost nodes; run it without --dry-run to make them available)\n",
                septum->name, lost);
        else if (lost)
            printf("lost data       %u of the %u shards of %s had in-sync replicas only on the "
                   "lost nodes\n",
                lost, septum->options.shard_count, septum->name);
    }
}

static void print_outcome(const struct recover_context *recover)
{
    if (recover->dry_run) {
        printf("nothing was changed (--dry-run)\n");
        return;
    }
    printf("recovered: start this node, then start all other nodes with empty data directories, "
           "and keep their old ones\n");
    if (!myco_state_feature(recover->state, MYCO_FEATURE_REMOVAL))
        printf("the cluster runs an older version that cannot ban the lost nodes: never start "
               "them with their old directories\n");
    printf("then run pulse doctor: if a shard is older than its backup, it stays unavailable until "
           "you run `pulse hypha accept-loss`\n");
    print_lost_shards(recover, true);
}

static void append_probes_json(const struct recover_context *recover, struct myco_buf *out)
{
    for (size_t i = 0; i < recover->probe_count; i++) {
        char addr[MYCO_ADDR_TEXT_MAX];
        const struct recover_probe *probe = &recover->probes[i];
        myco_buf_printf(out, "%s{\"name\":", i ? "," : "");
        myco_buf_json(out, probe->member->name, strlen(probe->member->name));
        myco_buf_printf(out, ",\"id\":\"%016llx\",\"addr\":\"%s\",\"reach\":\"%s\"}",
            (unsigned long long)probe->member->id, myco_addr_text(&probe->member->addr, addr),
            recover_probe_result_name(probe->result));
    }
}

/* Prints the whole report as one line of JSON. `failure` is why the recovery failed, or "". */
static void print_json(const struct recover_context *recover, const char *failure)
{
    const struct myco_raft_log_recovery *recovery = &recover->recovery;
    const char *cluster_name = recover->state->cluster_name;
    struct myco_buf out = {0};
    myco_buf_printf(
        &out, "{\"id\":\"%016llx\",\"cluster\":", (unsigned long long)recover->identity.id);
    myco_buf_json(&out, cluster_name, strlen(cluster_name));
    myco_buf_printf(&out,
        ",\"incarnation\":%llu,\"last_term\":%llu,\"last_index\":%llu,\"servers\":[",
        (unsigned long long)recover->state->incarnation, (unsigned long long)recovery->last_term,
        (unsigned long long)recovery->last_index);
    for (size_t i = 0; i < recovery->server_count; i++) {
        const char *name = member_name(recover, recovery->servers[i].id);
        myco_buf_printf(&out, "%s{\"name\":", i ? "," : "");
        myco_buf_json(&out, name, strlen(name));
        myco_buf_printf(&out, ",\"id\":\"%016llx\",\"role\":\"%s\"}",
            (unsigned long long)recovery->servers[i].id, myco_role_name(recovery->servers[i].role));
    }
    myco_buf_printf(&out, "],\"members\":[");
    append_probes_json(recover, &out);
    myco_buf_printf(&out, "],\"septa\":[");
    for (uint32_t s = 0; s < recover->state->septum_count; s++) {
        const struct myco_septum_record *septum = recover->state->septa[s];
        myco_buf_printf(&out, "%s{\"name\":", s ? "," : "");
        myco_buf_json(&out, septum->name, strlen(septum->name));
        myco_buf_printf(&out, ",\"hyphae\":%u,\"lost\":%u}", septum->options.shard_count,
            count_lost_shards(recover, septum));
    }
    myco_buf_printf(
        &out, "],\"lost_records\":%s,\"obstacle\":", recovery->has_lost_records ? "true" : "false");
    myco_buf_json(&out, failure, strlen(failure));
    myco_buf_printf(&out, ",\"recovered\":%s}\n", recover->dry_run || *failure ? "false" : "true");
    fwrite(out.data, 1, out.size, stdout);
    myco_buf_free(&out);
}

static int recover_cluster(struct recover_context *recover, struct myco_err *err)
{
    int rc = load_state(recover, err);
    if (rc) return rc;
    probe_members(recover);
    if (!recover->json) print_survivor(recover);
    rc = check_members_stopped(recover, err);
    if (rc == 0) rc = check_voters(recover, err);
    if (rc == 0 && !recover->json) print_lost_shards(recover, false);
    if (rc == 0 && recover->recovery.has_lost_records && !recover->confirmed && !recover->dry_run)
        rc = myco_err(err, MYCO_ECORRUPT,
            "the end of the consensus log is lost, and recovery deletes the data of the septa that "
            "it created: recover a voter with an intact log, or copy this directory and pass "
            "--yes");
    if (rc == 0)
        fprintf(stderr, "mycorrizal: recover only one node, and only once: no node can detect "
                        "another recovery, which assigns the same versions and fencing tokens\n");
    if (rc == 0 && !recover->dry_run) {
        myco_state_recover(recover->state, recover->lost_ids, recover->lost_id_count);
        rc = myco_raft_log_recover(recover->raft_log, &recover->recovery, err);
    }
    if (recover->json) print_json(recover, rc ? err->message : "");
    if (rc == 0 && !recover->json) print_outcome(recover);
    return rc;
}

#define FIELD(name) MYCO_OPTION_AT(struct recover_context, name)

static const struct myco_option recover_option_table[] = {
    {"data", MYCO_OPTION_TEXT, FIELD(data_dir), .value_hint = "DIR",
        .doc = "data directory of the surviving node, which must be stopped", .is_required = true},
    {"lost", MYCO_OPTION_LIST, FIELD(lost_option), .value_hint = "NAME,…",
        .doc = "names of all other voters; they are banned from rejoining"},
    {"yes", MYCO_OPTION_BOOL, FIELD(confirmed),
        .doc = "confirm that unresponsive members are permanently lost, and are not still running "
               "behind a network partition; also accept the loss of a damaged log's end"},
    {"dry_run", MYCO_OPTION_BOOL, FIELD(dry_run),
        .doc = "show the node's state and the planned changes without changing anything"},
    {"json", MYCO_OPTION_BOOL, FIELD(json), .doc = "print the result as one line of JSON"}, {0}};

static int parse_arguments(
    struct recover_context *recover, int argc, char **argv, struct myco_err *err)
{
    int rc = myco_command_parse(&myco_recover_command, recover, argc, argv, NULL, err);
    char *unparsed_names = recover->lost_option, *name;
    while (rc == 0 && unparsed_names && (name = myco_strsep(&unparsed_names, ","))) {
        if (recover->lost_count == LOST_NODES_MAX)
            return myco_err(err, MYCO_EINVAL,
                "--lost: more than %d names were given, which is the limit", LOST_NODES_MAX);
        recover->lost_names[recover->lost_count++] = name;
    }
    return rc;
}

static void close_resources(struct recover_context *recover)
{
    if (recover->raft_log) myco_raft_log_close(recover->raft_log);
    myco_free(recover->probes);
    myco_state_free(recover->state);
    if (recover->disk) myco_uv_disk_close(recover->disk, NULL, NULL);
    if (recover->env) myco_uv_env_close(recover->env, NULL, NULL);
    uv_run(&recover->loop, UV_RUN_DEFAULT);
    uv_loop_close(&recover->loop);
}

static int recover_command(int argc, char **argv, struct myco_err *err)
{
    struct recover_context *recover = myco_alloc(sizeof *recover);
    int rc = parse_arguments(recover, argc, argv, err);
    if (rc == 0) rc = myco_loop_open(&recover->loop, err);
    if (rc == 0) {
        rc = myco_os_check_access(recover->data_dir, MYCO_OS_READ | MYCO_OS_WRITE);
        if (rc) rc = myco_err(err, MYCO_ENOTFOUND, "%s", strerror(-rc));
        if (rc == 0)
            rc = myco_uv_env_open(
                &recover->env, &recover->loop, NULL, NULL, &recover->log, &recover->metrics, err);
        if (rc == 0) rc = recover_cluster(recover, err);
        if (rc) fprintf(stderr, "mycorrizal: recover %s: %s\n", recover->data_dir, err->message);
        rc = rc ? MYCO_EXIT_FAILED : MYCO_EXIT_OK;
        close_resources(recover);
    }
    myco_options_release(recover_option_table, recover);
    myco_free(recover);
    return rc;
}

const struct myco_command myco_recover_command = {.name = "recover",
    .usage = "--data DIR [OPTION…]",
    .summary = "recover a cluster from one node after losing its quorum",
    .doc =
        "Recovers a cluster that has permanently lost a majority of its voters. Stop the remaining "
        "nodes, and run this command with --dry-run on each one's data directory. Recover the node "
        "that reports the highest last Raft term. If several nodes tie, choose the one with the "
        "highest last log index. Then start that node, and start all others with empty data "
        "directories, so that they join as new nodes. Log entries that existed only on the lost "
        "nodes are lost.\n\n"
        "The command tries to connect to every member that is recorded in the data directory, and "
        "fails if any member responds. If a member's machine does not respond at all, pass --yes "
        "to confirm that the member is lost. The command cannot detect nodes that joined the "
        "cluster after this node stopped, so stop those nodes yourself first.",
    .options = recover_option_table,
    .run = recover_command};
