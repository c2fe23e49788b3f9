/* Deletes old manifests, and the objects that only they needed (PROTOCOL rule 20).
 *
 * Every manifest is a restore point. A group is a full manifest with the deltas that are based on
 * it. As a group ages, it first loses its deltas. Its full manifest then survives only if it is the
 * last one in its interval of the thinning schedule, and only until its successor is older than the
 * longest retention. Ownership claims, end-of-epoch markers and the newest group are never deleted.
 *
 * A dropped object is deleted when no listed manifest names it, or when the retention of all septa
 * with data in it has ended. A manifest protects its objects even during the cleanup that deletes
 * it, so it always disappears before them. All ages are measured by the store's clock. */
#include "base/mem.h"
#include "base/numbers.h"
#include "base/parse_units.h"
#include "object/chain_private.h"

#define DELETE_FAILURES_MAX         8 /* A cleanup stops after this many refused deletes. */
#define CONCURRENT_DELETES_MAX      8
#define WINDOW_MIN_MS               (60 * 1000)
#define STORE_CLOCK_STEADY_MS       (60 * 1000)
#define FORCED_THINNING_INTERVAL_MS (10 * 60 * 1000)

struct manifest_group {
    size_t first, end; /* The range [first, end) of prune_sweep.manifests. */
    uint64_t stored_ms;
    struct myco_catalog_checkpoint *checkpoint; /* NULL for manifests in format version 1. */
};

struct prune_sweep {
    struct myco_chain *chain;
    struct chain_task *task;
    /* Oldest first, without the epochs' start and end markers. */
    struct listed_manifest *manifests;
    size_t manifest_count;
    struct manifest_group *groups;
    size_t group_count;
    uint64_t now_ms, longest_retain_ms;
    uint64_t retain_ms
        [64]; /* The retention for each bit of myco_backup_object_provenance.septum_mask. */
};

static struct myco_chain_position entry_position(const struct listed_manifest *entry)
{
    return (struct myco_chain_position){entry->epoch, entry->sequence};
}

static uint64_t elapsed_ms(const struct prune_sweep *sweep, uint64_t time_ms)
{
    return saturating_sub(sweep->now_ms, time_ms);
}

void myco_chain_set_history_thinning_rules(
    struct myco_chain *chain, const struct myco_thinning_rule *rules, size_t count)
{
    myco_free(chain->thinning_rules);
    chain->thinning_rules = count ? myco_memdup(rules, count * sizeof *rules) : NULL;
    chain->thinning_rule_count = count;
}

uint64_t myco_chain_retention_ms(const struct myco_chain *chain, uint64_t septum)
{
    const struct myco_septum_backup_retention *retention =
        myco_catalog_find_retention(&chain->catalog, septum);
    return retention ? retention->retain_ms : 0;
}

void myco_chain_set_retention(struct myco_chain *chain, uint64_t septum, uint64_t retain_ms)
{
    struct myco_catalog *catalog = &chain->catalog;
    struct myco_septum_backup_retention *retention = myco_catalog_find_retention(catalog, septum);
    if (retention && retention->retain_ms == retain_ms && !retention->deleted_ms) return;
    if (!retention) {
        catalog->retentions =
            myco_realloc(catalog->retentions, (catalog->retention_count + 1) * sizeof *retention);
        retention = &catalog->retentions[catalog->retention_count++];
        for (; retention > catalog->retentions && retention[-1].septum > septum; retention--)
            *retention = retention[-1];
    }
    *retention = (struct myco_septum_backup_retention){.septum = septum, .retain_ms = retain_ms};
    chain->last_definition_sequence = chain->next_sequence + chain->writing;
}

/* Drops a deleted septum's retention setting once the retention period has passed. */
static void expire_retentions(struct prune_sweep *sweep, const struct myco_sweep_options *options)
{
    struct myco_catalog *catalog = &sweep->chain->catalog;
    size_t kept_count = 0;
    for (size_t i = 0; i < catalog->retention_count; i++) {
        struct myco_septum_backup_retention retention = catalog->retentions[i];
        if (!retention.deleted_ms && options->is_deleted &&
            options->is_deleted(retention.septum, options->data))
            retention.deleted_ms = sweep->now_ms;
        if (!retention.deleted_ms || elapsed_ms(sweep, retention.deleted_ms) <= retention.retain_ms)
            catalog->retentions[kept_count++] = retention;
    }
    catalog->retention_count = kept_count;
}

static void read_retentions(struct prune_sweep *sweep)
{
    const struct myco_catalog *catalog = &sweep->chain->catalog;
    uint64_t known_septa_mask = 0;
    sweep->longest_retain_ms = catalog->retention_count ? 0 : sweep->chain->deletion_grace_ms;
    for (size_t i = 0; i < catalog->retention_count; i++) {
        const struct myco_septum_backup_retention *retention = &catalog->retentions[i];
        uint64_t *bit_ms = &sweep->retain_ms[retention->septum % 64];
        known_septa_mask |= UINT64_C(1) << (retention->septum % 64);
        if (retention->retain_ms > *bit_ms) *bit_ms = retention->retain_ms;
        if (retention->retain_ms > sweep->longest_retain_ms)
            sweep->longest_retain_ms = retention->retain_ms;
    }
    for (unsigned bit = 0; bit < 64; bit++)
        if (!(known_septa_mask >> bit & 1)) sweep->retain_ms[bit] = sweep->longest_retain_ms;
}

/* Keeps fewer restore points if too many objects await deletion, but never shortens retention. */
static void adjust_restore_point_thinning(struct prune_sweep *sweep)
{
    struct myco_backup_history_stats *history = &sweep->chain->history;
    size_t drop_count = sweep->chain->catalog.drop_count;
    if (drop_count > sweep->chain->dropped_objects_max) {
        uint64_t window_ms = history->forced_thinning_ms;
        if (!window_ms) window_ms = elapsed_ms(sweep, sweep->groups[0].stored_ms);
        history->forced_thinning_ms = window_ms / 2 > WINDOW_MIN_MS ? window_ms / 2 : WINDOW_MIN_MS;
    } else if (drop_count < sweep->chain->dropped_objects_max / 4) {
        history->forced_thinning_ms = 0;
    }
}

/* Returns the interval between restore points of this age, or 0 to keep all of them. */
static uint64_t thinning_interval_ms(const struct myco_chain *chain, uint64_t age_ms)
{
    const struct myco_thinning_rule *rules = chain->thinning_rules;
    uint64_t every_ms = 0, window_ms = chain->history.forced_thinning_ms;
    for (size_t i = 0; i < chain->thinning_rule_count && rules[i].after_ms <= age_ms; i++)
        every_ms = rules[i].every_ms;
    if (!window_ms || age_ms < window_ms) return every_ms;
    return every_ms < FORCED_THINNING_INTERVAL_MS ? FORCED_THINNING_INTERVAL_MS : every_ms;
}

/* Collects the listed manifests, skipping each epoch's start marker and each older epoch's end
 * marker (its last key). Returns false if the listing has a newer epoch. */
static bool collect_listed_manifests(
    struct prune_sweep *sweep, const struct myco_object_info *infos, size_t count)
{
    struct listed_manifest *entries = sweep->manifests = myco_alloc((count + 1) * sizeof *entries);
    uint64_t own_epoch = sweep->chain->epoch;
    size_t parsed_count = 0;
    for (size_t i = 0; i < count; i++) {
        entries[parsed_count].modified_ms = infos[i].modified_ms;
        parsed_count += myco_manifest_key_parse(
            infos[i].key, &entries[parsed_count].epoch, &entries[parsed_count].sequence);
    }
    for (size_t i = 0; i < parsed_count; i++) {
        if (entries[i].epoch > own_epoch) return false;
        bool is_last = i + 1 == parsed_count || entries[i + 1].epoch != entries[i].epoch;
        bool is_seal = is_last && entries[i].epoch < own_epoch;
        if (entries[i].sequence > 0 && !is_seal) entries[sweep->manifest_count++] = entries[i];
    }
    return true;
}

static void find_manifest_groups(struct prune_sweep *sweep)
{
    struct myco_catalog *catalog = &sweep->chain->catalog;
    struct manifest_group *group = NULL;
    size_t next = 0;
    sweep->groups = myco_alloc(sweep->manifest_count * sizeof *sweep->groups);
    for (size_t i = 0; i < sweep->manifest_count; i++) {
        const struct listed_manifest *entry = &sweep->manifests[i];
        while (
            next < catalog->checkpoint_count &&
            !myco_chain_position_before(entry_position(entry), catalog->checkpoints[next].position))
            next++;
        struct myco_catalog_checkpoint *checkpoint = next ? &catalog->checkpoints[next - 1] : NULL;
        if (checkpoint && checkpoint->position.epoch != entry->epoch) checkpoint = NULL;
        if (checkpoint && !checkpoint->stored_ms) checkpoint->stored_ms = entry->modified_ms;
        if (!group || !checkpoint || group->checkpoint != checkpoint) {
            group = &sweep->groups[sweep->group_count++];
            *group = (struct manifest_group){.first = i,
                .stored_ms = checkpoint ? checkpoint->stored_ms : entry->modified_ms,
                .checkpoint = checkpoint};
        }
        group->end = i + 1;
    }
}

/* Returns the index of the first listed manifest at or after `position`. */
static size_t find_first_manifest(
    const struct prune_sweep *sweep, struct myco_chain_position position)
{
    size_t low = 0, high = sweep->manifest_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (myco_chain_position_before(entry_position(&sweep->manifests[middle]), position))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void queue_deletion(struct chain_task *task, const char *key)
{
    if (task->delete_count % MYCO_OBJECT_BATCH_MAX == 0)
        task->keys_to_delete = myco_realloc(task->keys_to_delete,
            (task->delete_count + MYCO_OBJECT_BATCH_MAX) * sizeof *task->keys_to_delete);
    task->keys_to_delete[task->delete_count++] = myco_strdup(key);
}

static size_t count_retained_manifests(
    const struct prune_sweep *sweep, const struct manifest_group *group)
{
    size_t group_size = group->end - group->first;
    if (group == &sweep->groups[sweep->group_count - 1]) return group_size;
    uint64_t replaced_at_ms = group[1].stored_ms, age_ms = elapsed_ms(sweep, replaced_at_ms);
    if (age_ms >= sweep->longest_retain_ms) return 0;
    uint64_t every_ms = thinning_interval_ms(sweep->chain, age_ms);
    if (!every_ms) return group_size;
    return group->stored_ms / every_ms != replaced_at_ms / every_ms;
}

/* Incremental manifests are deleted newest first, so that the remaining ones stay readable. */
static void select_manifests_to_delete(struct prune_sweep *sweep)
{
    struct myco_backup_history_stats *history = &sweep->chain->history;
    char key[64];
    history->restore_points = history->oldest_ms = 0;
    for (struct manifest_group *group = sweep->groups; group < sweep->groups + sweep->group_count;
         group++) {
        size_t kept_count = count_retained_manifests(sweep, group);
        struct myco_catalog_checkpoint *checkpoint = group->checkpoint;
        if (checkpoint && !kept_count) checkpoint->is_needed = false;
        if (checkpoint && kept_count)
            checkpoint->is_needed |=
                checkpoint->position.sequence == sweep->manifests[group->first].sequence;
        if (kept_count && !history->restore_points) history->oldest_ms = group->stored_ms;
        history->restore_points += kept_count;
        for (size_t i = group->end; i-- > group->first + kept_count;) {
            myco_manifest_key(key, sweep->manifests[i].epoch, sweep->manifests[i].sequence);
            queue_deletion(sweep->task, key);
        }
    }
}

/* Forgets full manifests that are gone with their deltas. If one was needed, counts it as lost. */
static void forget_deleted_checkpoints(struct prune_sweep *sweep, struct myco_chain_position newest)
{
    struct myco_catalog *catalog = &sweep->chain->catalog;
    size_t kept_count = 0, group = 0;
    for (size_t i = 0; i < catalog->checkpoint_count; i++) {
        struct myco_catalog_checkpoint *checkpoint = &catalog->checkpoints[i];
        while (group < sweep->group_count && !sweep->groups[group].checkpoint) group++;
        bool has_group =
            group < sweep->group_count && sweep->groups[group].checkpoint == checkpoint;
        bool is_listed = has_group && sweep->manifests[sweep->groups[group].first].sequence ==
                                          checkpoint->position.sequence;
        group += has_group;
        if (checkpoint->is_needed && !is_listed) sweep->chain->history.lost_objects++;
        checkpoint->is_needed &= is_listed;
        if (has_group || myco_chain_position_before(newest, checkpoint->position))
            catalog->checkpoints[kept_count++] = *checkpoint;
    }
    catalog->checkpoint_count = kept_count;
}

static uint64_t longest_retention_ms(const struct prune_sweep *sweep, uint64_t septum_mask)
{
    uint64_t retain_ms = septum_mask ? 0 : sweep->longest_retain_ms;
    for (; septum_mask; septum_mask &= septum_mask - 1)
        retain_ms = max_u64(retain_ms, sweep->retain_ms[__builtin_ctzll(septum_mask)]);
    return retain_ms;
}

static void queue_object_if_expired(struct prune_sweep *sweep, struct myco_dropped_object *drop)
{
    size_t end_index = find_first_manifest(sweep, drop->dropped_at);
    if (!drop->dropped_ms) drop->dropped_ms = sweep->manifests[end_index].modified_ms;
    uint64_t age_ms = elapsed_ms(sweep, drop->dropped_ms),
             grace_ms = sweep->chain->deletion_grace_ms;
    uint64_t retain_ms = longest_retention_ms(sweep, drop->origin.septum_mask);
    bool is_expired = retain_ms < sweep->longest_retain_ms && age_ms >= retain_ms;
    drop->is_needed = !is_expired && find_first_manifest(sweep, drop->origin.added) < end_index;
    if (!drop->is_needed && age_ms >= (retain_ms < grace_ms ? retain_ms : grace_ms))
        queue_deletion(sweep->task, drop->key);
}

/* Caps the list of objects to delete, which grows if deletes fail. Those cut stay in the store. */
static void limit_pending_object_deletions(struct myco_chain *chain)
{
    struct myco_catalog *catalog = &chain->catalog;
    if (catalog->drop_count <= 4 * chain->dropped_objects_max) return;
    for (size_t i = 0; i < catalog->drop_count - 4 * chain->dropped_objects_max; i++)
        myco__chain_forget_dropped_object(&catalog->drops[i]);
    myco__chain_reindex_dropped_objects(chain);
}

/* Returns the date of the newest manifest, plus its age. A directory dates its files by a wall clock
 * that may have jumped, so the trusted time limits the result. */
static uint64_t store_time_ms(const struct prune_sweep *sweep)
{
    struct myco_env *env = sweep->chain->store->env;
    uint64_t newest_ms = sweep->manifests[sweep->manifest_count - 1].modified_ms;
    uint64_t age_ms = myco_now_ms(env) - sweep->chain->committed_at_ms;
    return min_u64(newest_ms + age_ms, myco_trusted_wall_ms(env) + STORE_CLOCK_STEADY_MS);
}

static void plan_deletions(struct prune_sweep *sweep, const struct myco_sweep_options *options)
{
    struct myco_catalog *catalog = &sweep->chain->catalog;
    const struct listed_manifest *newest = &sweep->manifests[sweep->manifest_count - 1];
    sweep->now_ms = store_time_ms(sweep);
    expire_retentions(sweep, options);
    read_retentions(sweep);
    find_manifest_groups(sweep);
    adjust_restore_point_thinning(sweep);
    select_manifests_to_delete(sweep);
    forget_deleted_checkpoints(sweep, entry_position(newest));
    limit_pending_object_deletions(sweep->chain);
    for (struct myco_dropped_object *drop = catalog->drops;
         drop < catalog->drops + catalog->drop_count; drop++)
        if (!drop->is_uncommitted &&
            myco_chain_position_before(drop->dropped_at, entry_position(newest)))
            queue_object_if_expired(sweep, drop);
}

/* ── Deleting ── Deleted keys move to the front of task->keys_to_delete. */

static void delete_next_batch(struct chain_task *task);

static void forget_deleted_objects(struct chain_task *task)
{
    struct myco_chain *chain = task->chain;
    struct myco_catalog *catalog = &chain->catalog;
    size_t index = 0;
    uint64_t epoch, sequence;
    /* Skip the manifests, which come first. The other keys are in the order of catalog->drops. */
    while (index < task->deleted_count &&
           myco_manifest_key_parse(task->keys_to_delete[index], &epoch, &sequence))
        index++;
    for (size_t i = 0; i < catalog->drop_count && index < task->deleted_count; i++) {
        if (strcmp(catalog->drops[i].key, task->keys_to_delete[index]) != 0) continue;
        myco__chain_forget_dropped_object(&catalog->drops[i]);
        index++;
    }
    if (task->deleted_count) myco__chain_reindex_dropped_objects(chain);
    chain->history.failed_deletes = task->delete_count - task->deleted_count;
    myco_text_copy(chain->history.delete_error, sizeof chain->history.delete_error,
        task->retry_count ? task->put_error_message : "");
    myco__chain_finish(task, 0, "", NULL);
}

static void on_batch_deleted(struct chain_task *task)
{
    if (task->status == 0) {
        for (size_t end = task->index + task->batch_size; task->index < end; task->index++) {
            char *key = task->keys_to_delete[task->index];
            task->keys_to_delete[task->index] = task->keys_to_delete[task->deleted_count];
            task->keys_to_delete[task->deleted_count++] = key;
        }
    } else if (task->batch_size > 1) {
        task->delete_method++; /* The store lacks batch deletes, or refused some keys. */
    } else {
        myco_text_copy(task->put_error_message, sizeof task->put_error_message, task->message);
        task->retry_count++;
        task->index++;
    }
    delete_next_batch(task);
}

/* Nodes upload objects concurrently, so deleting one at a time would fall behind without bound.
 * Manifests are written one at a time, and the order of their deletion matters. */
static size_t next_batch_size_max(const struct chain_task *task)
{
    uint64_t epoch, sequence;
    if (task->delete_method == DELETE_IN_ONE_REQUEST) return MYCO_OBJECT_BATCH_MAX;
    bool is_manifest =
        myco_manifest_key_parse(task->keys_to_delete[task->index], &epoch, &sequence);
    return is_manifest || task->delete_method == DELETE_ONE_AT_A_TIME ? 1 : CONCURRENT_DELETES_MAX;
}

static void delete_next_batch(struct chain_task *task)
{
    size_t deletes_left = task->delete_count - task->index;
    if (!deletes_left || task->retry_count >= DELETE_FAILURES_MAX || task->chain->is_fenced) {
        forget_deleted_objects(task);
        return;
    }
    task->batch_size = min_u64(deletes_left, next_batch_size_max(task));
    myco__chain_delete_objects(task, (const char *const *)task->keys_to_delete + task->index,
        task->batch_size, on_batch_deleted);
}

void myco_chain_sweep(struct myco_chain *chain, const struct myco_object_info *infos, size_t count,
    const struct myco_sweep_options *options, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, NULL, cb, data);
    struct prune_sweep sweep = {.chain = chain, .task = task};
    if (chain->pruning || chain->is_fenced || !myco_chain_last_committed(chain)) {
        myco__chain_finish_deferred(
            task, MYCO_EBUSY, "cannot delete old backup objects now; retry later");
        return;
    }
    task->busy_flag = &chain->pruning;
    chain->pruning = true;
    bool is_newest_writer = collect_listed_manifests(&sweep, infos, count);
    if (is_newest_writer && sweep.manifest_count &&
        sweep.manifests[sweep.manifest_count - 1].epoch == chain->epoch)
        plan_deletions(&sweep, options);
    myco_free(sweep.manifests);
    myco_free(sweep.groups);
    if (task->delete_count) {
        if (!chain->store->ops->del_many) task->delete_method = DELETE_CONCURRENTLY;
        delete_next_batch(task);
        return;
    }
    chain->history.failed_deletes = 0;
    chain->history.delete_error[0] = 0;
    myco__chain_finish_deferred(task, is_newest_writer ? 0 : MYCO_EFENCED,
        is_newest_writer ? "" : "another node has taken over and written newer backup manifests");
}

void myco_chain_check_dropped_objects_exist(struct myco_chain *chain, const char *prefix,
    const struct myco_object_info *infos, size_t count)
{
    uint64_t lost_count = 0;
    for (size_t i = 0; i < chain->catalog.drop_count; i++) {
        struct myco_dropped_object *drop = &chain->catalog.drops[i];
        /* An object of unknown origin is not lost: an earlier writer may have deleted it. */
        if (!drop->is_needed || !drop->origin.added.epoch ||
            strncmp(drop->key, prefix, strlen(prefix)) != 0 ||
            myco_object_find(infos, count, drop->key))
            continue;
        myco__chain_forget_dropped_object(drop);
        lost_count++;
    }
    if (!lost_count) return;
    myco__chain_reindex_dropped_objects(chain);
    chain->history.lost_objects += lost_count;
    chain->wants_checkpoint = true;
}

struct myco_backup_history_stats myco_chain_history_stats(const struct myco_chain *chain)
{
    struct myco_backup_history_stats history = chain->history;
    history.dropped_objects = chain->catalog.drop_count;
    history.is_full = history.dropped_objects >= 2 * chain->dropped_objects_max;
    return history;
}
