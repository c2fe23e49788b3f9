/* Restores one septum from a backup into the running cluster. A Raft command creates a septum with
 * the saved options, and its primaries load their shards from that backup (load_shard.c). */
#include "base/parse_units.h"
#include "consensus/leader/controller.h"
#include "core/backup/backup_internal.h"
#include "core/capacity/free_space_report.h"
#include "core/election/election.h"
#include "core/object_store/manifest_source.h"

#define MIB (1024.0 * 1024.0)

struct restore_request {
    struct myco_core *core;
    char septum[MYCO_STATE_NAME_MAX + 1], new_name[MYCO_STATE_NAME_MAX + 1];
    bool should_replace;
    unsigned timeout_ms;
    myco_result_cb cb;
    void *data;
};

static void fail_restore(
    struct myco_core *core, const char *septum, struct myco_err *err, myco_result_cb cb, void *data)
{
    myco_err_wrap(err, myco_err_code(err), "cannot restore septum %s", septum);
    core_fail_later(core, err->code, err->message, cb, data);
}

/* A node that could hold replicas. The space check simulates a placement, as none exists yet. */

struct candidate_node {
    const struct myco_member_record *member;
    struct myco_space free_space;
    /* 1 + the last shard that the simulated placement put here, or 0. */
    uint32_t last_placed_shard_number;
};

static uint64_t add_space(uint64_t free_space, uint64_t extra)
{
    return free_space == UINT64_MAX ? free_space : free_space + extra;
}

/* Fills `candidates` and returns their count. The space of the replaced `old` counts as free. */
static uint32_t find_candidate_nodes(
    struct myco_core *core, const struct myco_septum_record *old, struct candidate_node *candidates)
{
    uint32_t found_count = 0;
    MYCO_MAP_EACH (struct myco_member_record, member, &core->state->members) {
        if (member->has_left || member->is_draining || member->is_replaced) continue;
        struct myco_space free_space = core_capacity_available_space(core, member->id);
        for (uint32_t i = 0; old && i < old->options.shard_count; i++) {
            if (!myco_set_has_in_sync(&old->shards[i].set, member->id, 0)) continue;
            struct myco_space size = core_capacity_shard_size(core, old->id, i);
            free_space = (struct myco_space){
                add_space(free_space.memory, size.memory), add_space(free_space.disk, size.disk)};
        }
        uint64_t soft_headroom =
            myco_capacity_headroom(&core->controller->capacity, member->id).soft_limit.memory;
        /* Stay below the soft limit: sizes are inexact, as copied collections share memory. */
        if (free_space.memory > soft_headroom) free_space.memory = soft_headroom;
        candidates[found_count++] = (struct candidate_node){member, free_space, 0};
    }
    return found_count;
}

static bool has_space_for(struct myco_space size, const struct candidate_node *candidate)
{
    struct myco_space needed = myco_space_needed_to_receive(size);
    return needed.memory <= candidate->free_space.memory &&
           needed.disk <= candidate->free_space.disk;
}

/* Picks a node that lacks the shard. Prefers one with enough space, then the most free memory. */
static struct candidate_node *choose_candidate(
    struct candidate_node *candidates, uint32_t count, uint32_t shard, struct myco_space size)
{
    struct candidate_node *best = NULL;
    for (struct candidate_node *next = candidates; next < candidates + count; next++) {
        if (next->last_placed_shard_number == shard + 1) continue;
        if (!best || (has_space_for(size, next) != has_space_for(size, best)
                             ? has_space_for(size, next)
                             : next->free_space.memory > best->free_space.memory))
            best = next;
    }
    return best;
}

static int fail_no_space(const struct candidate_node *best, uint32_t shard, struct myco_space size,
    struct myco_space total, struct myco_err *err)
{
    bool lacks_memory = size.memory > best->free_space.memory;
    struct myco_space needed = myco_space_needed_to_receive(size);
    return myco_err(err, lacks_memory ? MYCO_ENOMEM : MYCO_ENOSPC,
        "each copy of the septum takes %.1f MiB of %s. Shard %u needs %.1f MiB, and %.32s has %.1f "
        "MiB left for it: add a node, or %s",
        (double)(lacks_memory ? total.memory : total.disk) / MIB,
        lacks_memory ? "memory" : "disk space", shard,
        (double)(lacks_memory ? needed.memory : needed.disk) / MIB, best->member->name,
        (double)(lacks_memory ? best->free_space.memory : best->free_space.disk) / MIB,
        lacks_memory ? "raise --memory" : "free some space");
}

static int check_space(struct myco_core *core, const struct myco_manifest *manifest,
    const struct myco_septum_record *saved, const struct myco_septum_record *old,
    struct myco_err *err)
{
    struct candidate_node *candidates =
        myco_alloc((core->state->members.count + 1) * sizeof *candidates);
    struct myco_space total = {0}, *sizes = myco_alloc(saved->options.shard_count * sizeof *sizes);
    uint32_t node_count = find_candidate_nodes(core, old, candidates);
    int rc = 0;
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        const struct myco_manifest_shard *shard = &manifest->shards[i];
        if (shard->septum != saved->id || shard->shard >= saved->options.shard_count) continue;
        sizes[shard->shard] = backup_shard_space(shard);
        total.memory += sizes[shard->shard].memory;
        total.disk += sizes[shard->shard].disk;
    }
    for (uint32_t shard = 0;
         total.memory >= BACKUP_SPACE_CHECK_MIN && shard < saved->options.shard_count; shard++) {
        for (uint32_t i = 0; rc == 0 && i < saved->options.replica_count && i < node_count; i++) {
            struct candidate_node *best =
                choose_candidate(candidates, node_count, shard, sizes[shard]);
            if (!has_space_for(sizes[shard], best))
                rc = fail_no_space(best, shard, sizes[shard], total, err);
            best->last_placed_shard_number = shard + 1;
            best->free_space.memory -= sizes[shard].memory;
            best->free_space.disk -= sizes[shard].disk;
        }
    }
    myco_free(sizes);
    myco_free(candidates);
    return rc;
}

static int submit_restore(const struct restore_request *restore,
    const struct myco_manifest *manifest, const struct myco_septum_record *saved,
    struct myco_err *err)
{
    const struct myco_state *state = restore->core->state;
    const struct myco_septum_record *old = myco_state_septum_named(state, restore->new_name);
    struct myco_buf body = {0};
    if (!saved) return myco_err(err, MYCO_ENOTFOUND, "the backup has no septum with this name");
    if (saved->options.kind != MYCO_SEPTUM_DURABLE)
        return myco_err(err, MYCO_ENOTSUP, "the septum is a cache, and caches are not backed up");
    if (saved->options.stream || (old && old->options.stream))
        return myco_err(err, MYCO_ENOTSUP,
            "a single stream cannot be restored or replaced. Restore the backup to another store "
            "with --to, and read the stream from a second cluster");
    if (old && !restore->should_replace)
        return myco_err(err, MYCO_EEXISTS,
            "septum %s exists. Choose another name with --as, or replace it with --force",
            restore->new_name);
    if (saved->sharding && !myco_state_feature(state, MYCO_FEATURE_SHARDING))
        return myco_err(err, MYCO_EVERSION,
            "the septum has a sharding policy, which a node with an older version does not support "
            "yet: see pulse features");
    int rc = check_space(restore->core, manifest, saved, old, err);
    if (rc) return rc;
    struct myco_septum_restore_source source = {saved->id, manifest->epoch, manifest->sequence};
    myco_command_septum_restore(
        &body, restore->new_name, &saved->options, &source, old ? old->id : 0);
    bool has_layout = saved->reshard_count && myco_state_feature(state, MYCO_FEATURE_RESHARD);
    if (saved->sharding || has_layout)
        myco_buf_slice(&body, myco_sharding_encoded_bytes(saved->sharding));
    if (has_layout) myco_buf_u32(&body, saved->reshard_count);
    myco_core_submit(restore->core, MYCO_COMMAND_SEPTUM_RESTORE, &body, restore->timeout_ms,
        restore->cb, restore->data);
    return 0;
}

static void on_manifest(int status, const char *message, struct myco_manifest *manifest, void *data)
{
    struct restore_request *restore = data;
    struct myco_err err = {0};
    int rc;
    if (status) {
        rc = myco_err(&err, status, "reading the backup failed: %.150s", message);
    } else if (manifest->incarnation > restore->core->state->incarnation) {
        /* The backup's records would have higher epochs than this cluster could ever reach. */
        rc = myco_err(&err, MYCO_EFENCED,
            "the backup belongs to another cluster, which took over the store. Run `pulse backup "
            "claim`");
    } else {
        struct myco_state *saved =
            myco_state_from_definitions(myco_buf_as_slice(&manifest->definitions));
        rc = submit_restore(
            restore, manifest, myco_state_septum_named(saved, restore->septum), &err);
        myco_state_free(saved);
    }
    if (rc) fail_restore(restore->core, restore->septum, &err, restore->cb, restore->data);
    myco_free(restore);
}

void core_restore_septum(struct myco_core *core, const char *manifest, const char *septum,
    const char *name, bool replace, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_err err = {0};
    uint64_t epoch = 0, sequence = 0;
    if (!myco_manifest_key_parse(manifest, &epoch, &sequence) || !epoch)
        myco_err(
            &err, MYCO_EINVAL, "\"%.60s\" is not the object name of a backup manifest", manifest);
    else if (name[0] == '_')
        myco_err(&err, MYCO_EINVAL,
            "the name %.63s is reserved for the cluster's internal use. Choose another with --as",
            name);
    else if (!core_backup_store(core))
        myco_err(&err, MYCO_EINVAL, "this node has no object store: start it with --store");
    if (err.code) {
        fail_restore(core, septum, &err, cb, data);
        return;
    }
    struct restore_request *restore = myco_alloc(sizeof *restore);
    *restore = (struct restore_request){
        .core = core, .should_replace = replace, .timeout_ms = timeout_ms, .cb = cb, .data = data};
    myco_text_copy(restore->septum, sizeof restore->septum, septum);
    myco_text_copy(restore->new_name, sizeof restore->new_name, name);
    backup_fetch_manifest(core, epoch, sequence, on_manifest, restore);
}
