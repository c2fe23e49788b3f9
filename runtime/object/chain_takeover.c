/* Finds the newest manifest, to read it or to take over as the backup's writer. Each writer has an
 * epoch, whose objects form a chain: a claim, manifests, and a seal that ends the chain.
 *
 * Keys sort by (epoch, sequence), so the search walks the listing backwards. A takeover writes its
 * claim before it lists. It seals each older chain, up to the first that has (or had) a manifest:
 * that chain's writer already sealed all older ones, and a late writer with an older epoch sees the
 * newer claim and gives up. So a takeover reads two or three objects, however many epochs exist.
 *
 *   m/3/0 m/3/1 m/3/2 m/3/3    m/5/0 m/5/1    m/7/0
 *   claim  man.  man.  seal    claim  seal    claim (ours)
 *                 └ newest; stop       └ no manifest: on to the next older chain */
#include <inttypes.h>

#include "object/chain_private.h"

static void load_next_candidate(struct chain_task *task);

/* Lists the manifests again. A listed one was deleted meanwhile, so a newer one must exist. */
static void retry_latest_listing(struct chain_task *task)
{
    if (++task->retry_count <= MYCO_CHAIN_RETRIES_MAX)
        myco__chain_list(task, "m/", load_next_candidate);
    else
        myco__chain_fail(task, MYCO_EUNAVAILABLE,
            "cannot find the newest manifest: the store's listing keeps changing");
}

static bool manifest_matches_key(const struct chain_task *task, uint64_t epoch, uint64_t sequence)
{
    return task->found.epoch == epoch && task->found.sequence == sequence;
}

static void on_takeover_manifest_loaded(struct chain_task *task)
{
    const struct listed_manifest *entry = &task->entries[task->index];
    myco_manifest_free(&task->found);
    task->found = task->loaded_catalog.manifest;
    task->loaded_catalog.manifest = (struct myco_manifest){0};
    if (task->status == MYCO_ENOTFOUND) {
        retry_latest_listing(task);
    } else if (task->status != 0) {
        myco__chain_end(task, NULL);
    } else if (!manifest_matches_key(task, entry->epoch, entry->sequence)) {
        myco__chain_fail(
            task, MYCO_ECORRUPT, "the contents of manifest %s do not match its name", task->key);
    } else if (task->found.is_seal) {
        load_next_candidate(task);
    } else {
        task->chain->has_read_latest = true;
        myco__chain_finish(task, 0, "", &task->found);
    }
}

static void load_next_candidate(struct chain_task *task)
{
    /* Skips the entries with sequence 0, which only reserve an epoch. */
    while (task->index > 0 && task->entries[task->index - 1].sequence == 0) task->index--;
    if (task->index == 0) {
        myco__chain_finish(task, 0, "", NULL);
        return;
    }
    const struct listed_manifest *entry = &task->entries[--task->index];
    myco_manifest_key(task->key, entry->epoch, entry->sequence);
    myco__chain_load_whole_manifest(task, on_takeover_manifest_loaded);
}

void myco_chain_read_latest(struct myco_chain *chain, myco_chain_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    myco__chain_list(myco__chain_task_new(chain, cb, NULL, data), "m/", load_next_candidate);
}

static void on_segments_listed(struct chain_task *task)
{
    if (task->key_count > 0)
        myco__chain_finish(task, MYCO_EEXISTS, "the object store already holds backup data", NULL);
    else
        myco__chain_end(task, NULL);
}

static void on_data_objects_listed(struct chain_task *task)
{
    if (task->key_count == 0)
        myco__chain_list(task, "t/", on_segments_listed);
    else
        on_segments_listed(task);
}

void myco_chain_check_store_empty(struct myco_chain *chain, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    myco__chain_list(myco__chain_task_new(chain, NULL, cb, data), "d/", on_data_objects_listed);
}

static void visit_older_chain(struct chain_task *task);

static void fail_fenced(struct chain_task *task, uint64_t newer_epoch)
{
    task->chain->is_fenced = true;
    myco__chain_fail(task, MYCO_EFENCED,
        "another node has taken over the backup: backup epoch %" PRIu64
        " was superseded by epoch %" PRIu64,
        task->epoch, newer_epoch);
}

/* Makes this node the backup's writer. It continues from task->loaded_catalog, and from the
 * manifest whose header is in task->newest_manifest, if there is one. */
static void complete_takeover(struct chain_task *task)
{
    struct myco_chain *chain = task->chain;
    const struct myco_manifest *newest = &task->newest_manifest;
    chain->epoch = task->epoch;
    chain->empty_since_epoch = newest->epoch ? 0 : task->walk_epoch;
    chain->first_unconfirmed_sequence = chain->next_sequence =
        newest->epoch == task->epoch ? newest->sequence + 1 : 1;
    chain->last_key[0] = '\0';
    if (newest->epoch > 0) myco_manifest_key(chain->last_key, newest->epoch, newest->sequence);
    myco_catalog_free(&chain->catalog);
    chain->catalog = task->loaded_catalog;
    task->loaded_catalog = (struct myco_catalog){0};
    myco__chain_reindex_dropped_objects(chain);
    chain->incremental |= chain->catalog.checkpoint_sequence > 0;
    chain->wants_checkpoint = true;
    myco_manifest_copy(&task->manifest, &chain->catalog.manifest);
    myco__chain_finish(task, 0, "", task->manifest.epoch > 0 ? &task->manifest : NULL);
}

static bool can_skip_unreadable(const struct chain_task *task)
{
    return task->chain->salvage_mode && (myco_chain_is_unreadable(task->status, task->message) ||
                                            task->status == MYCO_ENOTFOUND);
}

static void on_newest_loaded(struct chain_task *task);

/* After a manifest could not be used, tries the next older one in the listing. */
static void load_older_manifest(struct chain_task *task)
{
    struct myco_chain_position failed_position;
    myco_catalog_free(&task->loaded_catalog);
    /* myco_manifest_key() wrote this key. */
    (void)myco_manifest_key_parse(task->key, &failed_position.epoch, &failed_position.sequence);
    for (size_t i = task->entry_count; i-- > 0;) {
        struct myco_chain_position listed = {task->entries[i].epoch, task->entries[i].sequence};
        if (listed.sequence == 0 || !myco_chain_position_before(listed, failed_position)) continue;
        myco_manifest_key(task->key, listed.epoch, listed.sequence);
        myco__chain_load_whole_manifest(task, on_newest_loaded);
        return;
    }
    complete_takeover(task);
}

static void on_newest_loaded(struct chain_task *task)
{
    if (task->status == 0 && !task->loaded_catalog.manifest.is_seal) {
        complete_takeover(task);
    } else if (task->status == 0 || can_skip_unreadable(task)) {
        task->chain->history.lost_objects += task->status != 0;
        load_older_manifest(task);
    } else {
        myco__chain_end(task, NULL);
    }
}

static void load_newest_manifest(struct chain_task *task)
{
    myco_manifest_key(task->key, task->newest_manifest.epoch, task->newest_manifest.sequence);
    if (task->newest_manifest.epoch > 0)
        myco__chain_load_whole_manifest(task, on_newest_loaded);
    else
        complete_takeover(task);
}

static void save_as_newest_manifest(struct chain_task *task)
{
    myco_manifest_free(&task->newest_manifest);
    task->newest_manifest = task->found;
    memset(&task->found, 0, sizeof(task->found));
}

static void on_takeover_listed(struct chain_task *task);

/* Lists again after a manifest vanished, to see if its own writer or a newer one deleted it. */
static void retry_takeover_listing(struct chain_task *task)
{
    myco_manifest_free(&task->newest_manifest);
    if (++task->retry_count <= MYCO_CHAIN_RETRIES_MAX)
        myco__chain_list(task, "m/", on_takeover_listed);
    else
        myco__chain_fail(task, MYCO_ECORRUPT, "%s is missing", task->key);
}

/* Returns true if a read manifest matches its key. Otherwise fails the task or lists again. */
static bool check_read_manifest(struct chain_task *task, uint64_t sequence)
{
    if (can_skip_unreadable(task)) { /* Assume it is a manifest: the epoch ends after it. */
        task->found = (struct myco_manifest){.epoch = task->walk_epoch, .sequence = sequence};
        return true;
    }
    if (task->status == MYCO_ENOTFOUND) {
        retry_takeover_listing(task);
    } else if (task->status != 0) {
        myco__chain_end(task, NULL);
    } else if (!manifest_matches_key(task, task->walk_epoch, sequence)) {
        myco__chain_fail(
            task, MYCO_ECORRUPT, "the contents of manifest %s do not match its name", task->key);
    } else {
        return true;
    }
    return false;
}

static void on_chain_sealed(struct chain_task *task);

static void on_manifest_before_seal(struct chain_task *task)
{
    if (!check_read_manifest(task, task->seal_sequence - 1)) return;
    if (task->found.is_seal) { /* A writer in salvage mode could not read it, and added another. */
        task->seal_sequence--;
        on_chain_sealed(task);
        return;
    }
    save_as_newest_manifest(task);
    load_newest_manifest(task);
}

/* Loads the old epoch's last manifest, just before its end marker, or else tries an older epoch. */
static void on_chain_sealed(struct chain_task *task)
{
    uint64_t last_sequence = task->seal_sequence - 1;
    if (last_sequence == 0) {
        visit_older_chain(task);
    } else if (task->newest_manifest.epoch == task->walk_epoch &&
               task->newest_manifest.sequence == last_sequence) {
        load_newest_manifest(task);
    } else {
        myco_manifest_key(task->key, task->walk_epoch, last_sequence);
        myco__chain_read(task, on_manifest_before_seal);
    }
}

static void put_epoch_end_marker(struct chain_task *task);

/* Handles an object that already has the key where we tried to write the seal that ends the old
 * epoch. It is either another writer's seal, or a manifest, in which case ours goes after it. */
static void handle_seal_key_conflict(struct chain_task *task)
{
    if (task->found.is_seal && task->found.sealed_by > task->epoch) {
        fail_fenced(task, task->found.sealed_by);
    } else if (task->found.is_seal) {
        on_chain_sealed(task);
    } else {
        save_as_newest_manifest(task);
        task->seal_sequence++;
        put_epoch_end_marker(task);
    }
}

static void on_epoch_end_marker_written(struct chain_task *task)
{
    if (task->status == 0)
        on_chain_sealed(task);
    else if (task->status != MYCO_EEXISTS)
        myco__chain_end(task, NULL);
    else
        handle_seal_key_conflict(task);
}

static void put_epoch_end_marker(struct chain_task *task)
{
    struct myco_manifest seal = {.is_seal = true,
        .sealed_by = task->epoch,
        .epoch = task->walk_epoch,
        .sequence = task->seal_sequence};
    myco_manifest_key(task->key, seal.epoch, seal.sequence);
    myco__chain_put_manifest_if_absent(task, &seal, on_epoch_end_marker_written);
}

/* Handles the last manifest of an older epoch, which may be the seal that ends that epoch. */
static void on_older_epoch_read(struct chain_task *task)
{
    if (check_read_manifest(task, task->seal_sequence)) handle_seal_key_conflict(task);
}

/* Handles the newest manifest of our own epoch, which is read when a failed takeover is retried. */
static void on_own_chain_read(struct chain_task *task)
{
    if (!check_read_manifest(task, task->seal_sequence)) return;
    if (task->found.is_seal) {
        fail_fenced(task, task->found.sealed_by);
        return;
    }
    save_as_newest_manifest(task);
    load_newest_manifest(task);
}

/* Steps back to the next older epoch in the listing. `seal_sequence` starts at that epoch's last
 * listed sequence, and later advances to where its end marker belongs. */
static void visit_older_chain(struct chain_task *task)
{
    if (task->index == 0) {
        load_newest_manifest(task);
        return;
    }
    const struct listed_manifest *last = &task->entries[task->index - 1];
    task->walk_epoch = last->epoch;
    task->seal_sequence = last->sequence;
    while (task->index > 0 && task->entries[task->index - 1].epoch == task->walk_epoch)
        task->index--;
    bool is_own = task->walk_epoch == task->epoch;
    if (task->seal_sequence == 0) {
        task->seal_sequence = 1;
        if (is_own)
            visit_older_chain(task);
        else
            put_epoch_end_marker(task);
        return;
    }
    myco_manifest_key(task->key, task->walk_epoch, task->seal_sequence);
    myco__chain_read(task, is_own ? on_own_chain_read : on_older_epoch_read);
}

static void on_takeover_listed(struct chain_task *task)
{
    uint64_t newest_epoch = task->index > 0 ? task->entries[task->index - 1].epoch : 0;
    if (newest_epoch > task->epoch)
        fail_fenced(task, newest_epoch);
    else
        visit_older_chain(task);
}

/* Continues the takeover if this writer has reserved its epoch, now or in an earlier attempt. */
static void on_epoch_claim_written(struct chain_task *task)
{
    bool is_own =
        task->status == MYCO_EEXISTS && myco__chain_is_own_nonce(task->chain, task->found.nonce);
    if (task->status == 0 || is_own) {
        myco__chain_list(task, "m/", on_takeover_listed);
    } else if (task->status == MYCO_EEXISTS) {
        task->chain->is_fenced = true;
        myco__chain_fail(task, MYCO_EFENCED,
            "another node has taken over the backup: backup epoch %" PRIu64
            " is claimed by another writer",
            task->epoch);
    } else {
        myco__chain_end(task, NULL);
    }
}

static void put_epoch_claim(struct chain_task *task)
{
    struct myco_manifest claim = {.is_seal = true, .sealed_by = task->epoch, .epoch = task->epoch};
    myco_manifest_key(task->key, task->epoch, 0);
    myco__chain_put_manifest_if_absent(task, &claim, on_epoch_claim_written);
}

void myco_chain_take_over(struct myco_chain *chain, uint64_t epoch, myco_chain_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, cb, NULL, data);
    task->epoch = epoch;
    if (epoch == 0 || epoch < chain->epoch) {
        myco__chain_finish_deferred(task, MYCO_EINVAL,
            "cannot take over the backup: the epoch (the writer's generation number) must be at "
            "least 1, and greater than the previous epoch");
        return;
    }
    if (chain->taking_over || chain->writing) {
        myco__chain_finish_deferred(task, MYCO_EBUSY,
            "another operation on the backup manifests is in progress; retry later");
        return;
    }
    task->busy_flag = &chain->taking_over;
    chain->taking_over = true;
    if (epoch > chain->epoch) chain->is_fenced = false;
    myco__chain_require_put_if_absent(task, put_epoch_claim);
}

uint64_t myco_chain_empty_since_epoch(const struct myco_chain *chain)
{
    return chain->empty_since_epoch;
}
