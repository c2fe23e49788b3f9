/* Writes a backup's chain of manifests, and claims incarnations of the cluster. See chain.h. */
#include "object/chain.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/mem.h"
#include "object/chain_private.h"
#include "object/encryption_at_rest.h"

struct myco_chain *myco_chain_new(struct myco_object_store *store)
{
    struct myco_chain *chain = myco_alloc(sizeof(*chain));
    chain->store = store;
    chain->deletion_grace_ms = MYCO_CHAIN_DELETION_GRACE_MS;
    chain->nonce_first = myco_random_u64(store->env) & ~(uint64_t)0xfffff;
    chain->next_sequence = 1;
    chain->dropped_objects_max = MYCO_CHAIN_UNUSED_OBJECTS_MAX;
    myco_list_init(&chain->tasks);
    return chain;
}

void myco_chain_set_incremental(struct myco_chain *chain)
{
    chain->incremental = true;
}

bool myco_chain_is_incremental(const struct myco_chain *chain)
{
    return chain->incremental;
}

void myco_chain_skip_unreadable_manifests(struct myco_chain *chain)
{
    chain->salvage_mode = true;
}

void myco_chain_free(struct myco_chain *chain)
{
    if (chain == NULL) return;
    while (!myco_list_empty(&chain->tasks)) {
        myco__chain_task_cancel(MYCO_CONTAINER(chain->tasks.next, struct chain_task, link));
    }
    myco_catalog_free(&chain->catalog);
    myco_map_free(&chain->drop_index);
    myco_free(chain->thinning_rules);
    myco_free(chain);
}

static void on_manifest_written(struct chain_task *task);

/* Writes the manifest under the sequence number that follows the last one known to be stored. */
static void write_next_manifest(struct chain_task *task)
{
    struct myco_chain *chain = task->chain;
    task->manifest.sequence = chain->next_sequence;
    myco_free(task->manifest.previous_key);
    task->manifest.previous_key = myco_strdup(chain->last_key);
    myco_manifest_key(task->key, chain->epoch, chain->next_sequence);
    myco__chain_put_manifest_if_absent(task, &task->manifest, on_manifest_written);
}

static void advance_manifest_sequence(struct myco_chain *chain)
{
    myco_manifest_key(chain->last_key, chain->epoch, chain->next_sequence);
    chain->next_sequence++;
    chain->committed_at_ms = myco_now_ms(chain->store->env);
}

static void fail_as_superseded(struct chain_task *task)
{
    task->chain->is_fenced = true;
    if (task->found.is_seal)
        myco__chain_fail(task, MYCO_EFENCED,
            "another node has taken over the backup: backup epoch %" PRIu64
            " was superseded by epoch %" PRIu64,
            task->manifest.epoch, task->found.sealed_by);
    else
        myco__chain_fail(task, MYCO_EFENCED,
            "cannot write the backup manifest %s: another node has already written it", task->key);
}

static void on_manifest_written(struct chain_task *task)
{
    struct myco_chain *chain = task->chain;
    if (task->status != 0 && task->checkpoint_seq == task->manifest.sequence)
        chain->wants_checkpoint = true;
    if (task->status == 0) {
        myco__chain_commit_manifest(task);
        advance_manifest_sequence(chain);
        MYCO_METRIC_ADD(chain->store->env->metrics, MANIFESTS, 1);
        myco__chain_finish(task, 0, "", NULL);
    } else if (task->status != MYCO_EEXISTS) {
        myco__chain_end(task, NULL);
    } else if (!task->found.is_seal && myco__chain_is_own_nonce(chain, task->found.nonce)) {
        /* The existing manifest is our own, from a write whose result was lost. Write the next. */
        advance_manifest_sequence(chain);
        write_next_manifest(task);
    } else {
        fail_as_superseded(task);
    }
}

static int check_can_write_manifest(const struct myco_chain *chain, struct myco_err *err)
{
    if (chain->writing || chain->taking_over) {
        return myco_err(err, MYCO_EBUSY,
            "another operation on the backup manifests is in progress; retry later");
    }
    if (chain->is_fenced)
        return myco_err(err, MYCO_EFENCED,
            "another node has taken over the backup: backup epoch %" PRIu64
            " was superseded by a newer one",
            chain->epoch);
    if (chain->epoch == 0)
        return myco_err(
            err, MYCO_ENOTLEADER, "this node is not the one that writes the backup manifests");
    return 0;
}

static void fill_manifest_header(const struct myco_chain *chain, struct myco_manifest *manifest)
{
    manifest->is_seal = false;
    manifest->epoch = chain->epoch;
    manifest->sequence = chain->next_sequence;
    manifest->written_at_ms = myco_trusted_wall_ms(chain->store->env);
    myco_free(manifest->previous_key);
    manifest->previous_key = myco_strdup(chain->last_key);
}

/* Copies the manifest into the task. Rejects an invalid one, which readers could not decode. */
static int copy_manifest(
    struct chain_task *task, const struct myco_manifest *manifest, struct myco_err *err)
{
    const char *error_text = myco__manifest_find_error(manifest);
    if (error_text != NULL) return myco_err(err, MYCO_EINVAL, "manifest: %s", error_text);
    myco_manifest_copy(&task->manifest, manifest);
    if (manifest->definitions.failed || task->manifest.definitions.failed)
        return myco_err(err, MYCO_ENOMEM, "out of memory for a backup manifest");
    return 0;
}

void myco_chain_write_manifest(
    struct myco_chain *chain, struct myco_manifest *manifest, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, NULL, cb, data);
    struct myco_err err = {0};
    int status = check_can_write_manifest(chain, &err);
    if (status == 0) {
        fill_manifest_header(chain, manifest);
        status = copy_manifest(task, manifest, &err);
    }
    if (status == 0) status = myco__chain_stage_manifest(task, &err);
    if (status != 0) {
        myco__chain_finish_deferred(task, status, err.message);
        return;
    }
    task->busy_flag = &chain->writing;
    chain->writing = true;
    write_next_manifest(task);
    manifest->nonce = task->manifest.nonce;
}

static void claim_next_incarnation(struct chain_task *task);

static void on_incarnation_claim_written(struct chain_task *task)
{
    if (task->status == 0) {
        struct myco_manifest result = {.incarnation = task->manifest.incarnation};
        myco__chain_finish(task, 0, "", &result);
    } else if (task->status != MYCO_EEXISTS || task->manifest.sealed_by) {
        myco__chain_end(task, NULL);
    } else if (++task->retry_count > MYCO_CHAIN_RETRIES_MAX) {
        myco__chain_fail(task, MYCO_EUNAVAILABLE,
            "cannot take ownership of the object store: other clusters keep trying to do so at the "
            "same time");
    } else {
        claim_next_incarnation(task);
    }
}

static void claim_next_incarnation(struct chain_task *task)
{
    if (task->manifest.incarnation >= UINT16_MAX) { /* An epoch has 16 bits for the incarnation. */
        myco__chain_finish_deferred(task, MYCO_ENOTSUP,
            "cannot take ownership of the object store: it has reached its limit of 65,535 "
            "restores. Start a new cluster with another store");
        return;
    }
    task->manifest.is_seal = true;
    task->manifest.incarnation++;
    snprintf(task->key, sizeof(task->key), "cluster/%" PRIu64, task->manifest.incarnation);
    myco__chain_put_manifest_if_absent(task, &task->manifest, on_incarnation_claim_written);
}

bool myco_chain_is_unreadable(int status, const char *message)
{
    return status == MYCO_ECORRUPT || myco_object_lacks_key(status, message);
}

/* Treats the store as unowned if the object that names its owner is corrupt or encrypted with a
 * retired key, so that it cannot lock out a reader that can read the backup itself. */
static void ignore_unreadable_claim(struct chain_task *task)
{
    const struct myco_chain *chain = task->chain;
    if (!myco_chain_is_unreadable(task->status, task->message)) return;
    if (!chain->has_read_latest && !chain->salvage_mode) return;
    myco_manifest_free(&task->found);
    task->status = 0;
}

static void on_last_claim_read(struct chain_task *task)
{
    task->manifest.incarnation = task->highest_listed_incarnation;
    ignore_unreadable_claim(task);
    if (task->status != 0) {
        myco__chain_end(task, NULL);
    } else if (task->found.cluster != task->manifest.cluster && task->found.cluster != 0) {
        myco__chain_fail(
            task, MYCO_EWRONGCLUSTER, "the store belongs to another cluster (%s)", task->key);
    } else {
        claim_next_incarnation(task);
    }
}

static void on_owner_read(struct chain_task *task)
{
    ignore_unreadable_claim(task);
    myco__chain_end(task, task->highest_listed_incarnation ? &task->found : NULL);
}

void myco_chain_read_owner(struct myco_chain *chain, myco_chain_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    myco__chain_read_newest_claim(myco__chain_task_new(chain, cb, NULL, data), on_owner_read);
}

static void list_cluster_markers(struct chain_task *task)
{
    myco__chain_read_newest_claim(task, on_last_claim_read);
}

void myco_chain_claim_incarnation(
    struct myco_chain *chain, uint64_t cluster, myco_chain_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, cb, NULL, data);
    task->manifest.cluster = cluster;
    myco__chain_require_put_if_absent(task, list_cluster_markers);
}

void myco_chain_claim_as_founder(struct myco_chain *chain, uint64_t cluster, uint64_t previous,
    uint64_t founder, myco_chain_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, cb, NULL, data);
    task->manifest.cluster = cluster;
    task->manifest.incarnation = previous;
    task->manifest.sealed_by = founder;
    myco__chain_require_put_if_absent(task, claim_next_incarnation);
}

static void on_claims_restored(struct chain_task *task)
{
    int status = task->status == MYCO_EEXISTS ? 0 : task->status;
    myco__chain_finish(task, status, task->message, NULL);
}

static void restore_epoch_claim(struct chain_task *task)
{
    uint64_t epoch = task->chain->epoch;
    struct myco_manifest claim = {.is_seal = true, .sealed_by = epoch, .epoch = epoch};
    myco_manifest_key(task->key, epoch, 0);
    if (task->status == 0 || task->status == MYCO_EEXISTS)
        myco__chain_put_manifest_if_absent(task, &claim, on_claims_restored);
    else
        on_claims_restored(task);
}

void myco_chain_recreate_claims(
    struct myco_chain *chain, uint64_t cluster, uint64_t incarnation, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_manifest claim = {.is_seal = true, .cluster = cluster, .incarnation = incarnation};
    struct chain_task *task = myco__chain_task_new(chain, NULL, cb, data);
    snprintf(task->key, sizeof(task->key), "cluster/%" PRIu64, incarnation);
    myco__chain_put_manifest_if_absent(task, &claim, restore_epoch_claim);
}
