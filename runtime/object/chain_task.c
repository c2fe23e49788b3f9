/* The object store requests behind chain.h, including resolving puts with unknown outcomes. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "object/chain_private.h"

#define INCARNATION_MAX (1ull << 48) /* Keys with larger incarnation numbers are ignored. */

struct chain_task *myco__chain_task_new(
    struct myco_chain *chain, myco_chain_cb manifest_cb, myco_object_cb status_cb, void *data)
{
    struct chain_task *task = myco_alloc(sizeof(*task));
    task->chain = chain;
    task->manifest_cb = manifest_cb;
    task->status_cb = status_cb;
    task->data = data;
    myco_list_append(&chain->tasks, &task->link);
    return task;
}

static void free_task(struct chain_task *task)
{
    myco_list_remove(&task->link);
    myco_defer_cancel(&task->deferred);
    myco_manifest_free(&task->found);
    myco_manifest_free(&task->newest_manifest);
    myco_manifest_free(&task->manifest);
    myco_catalog_free(&task->loaded_catalog);
    for (size_t i = 0; i < task->delete_count; i++) myco_free(task->keys_to_delete[i]);
    myco_free(task->keys_to_delete);
    myco_free(task->origins);
    myco_buf_free(&task->bytes);
    myco_free(task->entries);
    myco_free(task);
}

static void invoke_callback(
    struct chain_task *task, int status, const char *message, struct myco_manifest *manifest)
{
    if (task->manifest_cb != NULL)
        MYCO_COMPLETE(task->manifest_cb, task->data, status, message, manifest);
    if (task->status_cb != NULL) MYCO_COMPLETE(task->status_cb, task->data, status, message);
}

/* Unlinks the task before its callback runs, because the callback may free the chain. */
void myco__chain_finish(
    struct chain_task *task, int status, const char *message, struct myco_manifest *manifest)
{
    myco_list_remove(&task->link);
    if (task->busy_flag != NULL) *task->busy_flag = false;
    invoke_callback(task, status, message, manifest);
    free_task(task);
}

void myco__chain_end(struct chain_task *task, struct myco_manifest *manifest)
{
    myco__chain_finish(task, task->status, task->message, task->status ? NULL : manifest);
}

void myco__chain_fail(struct chain_task *task, int status, const char *format, ...)
{
    char message[252];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof(message), format, args);
    va_end(args);
    myco__chain_finish(task, status, message, NULL);
}

static void on_deferred_finish(void *data)
{
    myco__chain_end(data, NULL);
}

void myco__chain_finish_deferred(struct chain_task *task, int status, const char *message)
{
    task->status = status;
    myco_text_copy(task->message, sizeof(task->message), message);
    myco_defer(task->chain->store->env, &task->deferred, on_deferred_finish, task);
}

void myco__chain_task_cancel(struct chain_task *task)
{
    myco_list_remove(&task->link);
    task->chain = NULL;
    invoke_callback(task, MYCO_ECANCELED, myco_strerror(MYCO_ECANCELED), NULL);
    if (task->request_in_flight)
        task->manifest_cb = NULL, task->status_cb = NULL;
    else
        free_task(task);
}

/* Returns the nonce for a new manifest. Nonces count up from a random start, so that this writer
 * can recognise its own manifest if the store's reply to the put was lost. */
uint64_t myco__chain_next_nonce(struct myco_chain *chain)
{
    return chain->nonce_first + chain->nonce_count++;
}

bool myco__chain_is_own_nonce(const struct myco_chain *chain, uint64_t nonce)
{
    return nonce - chain->nonce_first < chain->nonce_count;
}

/* Records the store's response. Frees the task and returns false if it was cancelled. */
static bool record_store_response(struct chain_task *task, int status, const char *message)
{
    task->request_in_flight = false;
    task->status = status;
    myco_text_copy(task->message, sizeof(task->message), message != NULL ? message : "");
    if (task->chain != NULL) return true;
    free_task(task);
    return false;
}

static void on_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct chain_task *task = data;
    struct myco_err err = {0};
    uint64_t checkpoint_seq;
    if (!record_store_response(task, status, message)) return;
    if (status == 0)
        task->status =
            myco_catalog_peek(&task->found, &checkpoint_seq, myco_buf_as_slice(bytes), &err);
    if (err.code != 0)
        snprintf(task->message, sizeof(task->message), "%s: %.150s", task->key, err.message);
    task->next(task);
}

void myco__chain_read(struct chain_task *task, chain_step_fn next)
{
    struct myco_object_store *store = task->chain->store;
    myco_manifest_free(&task->found);
    task->next = next;
    task->request_in_flight = true;
    store->ops->get(store, task->key, 0, 0, on_read, task);
}

static void on_claims_listed(struct chain_task *task)
{
    snprintf(task->key, sizeof(task->key), "cluster/%" PRIu64, task->highest_listed_incarnation);
    if (task->highest_listed_incarnation)
        myco__chain_read(task, task->after_claim);
    else
        task->after_claim(task);
}

void myco__chain_read_newest_claim(struct chain_task *task, chain_step_fn next)
{
    task->after_claim = next;
    myco__chain_list(task, "cluster/", on_claims_listed);
}

static void on_loaded(int status, const char *message, struct myco_catalog *catalog, void *data)
{
    struct chain_task *task = data;
    if (!record_store_response(task, status, message)) return;
    if (catalog != NULL) {
        task->loaded_catalog = *catalog;
        memset(catalog, 0, sizeof *catalog);
    }
    task->next(task);
}

void myco__chain_load_whole_manifest(struct chain_task *task, chain_step_fn next)
{
    myco_catalog_free(&task->loaded_catalog);
    task->next = next;
    task->request_in_flight = true;
    myco_catalog_load(task->chain->store, task->key, on_loaded, task);
}

static void on_done(int status, const char *message, void *data)
{
    struct chain_task *task = data;
    if (record_store_response(task, status, message)) task->next(task);
}

static void on_object_deleted(int status, const char *message, void *data)
{
    struct chain_task *task = data;
    if (status) task->status = status;
    if (--task->deletes_in_flight == 0) on_done(task->status, message, task);
}

void myco__chain_delete_objects(
    struct chain_task *task, const char *const *keys, size_t count, chain_step_fn next)
{
    struct myco_object_store *store = task->chain->store;
    task->next = next;
    task->request_in_flight = true;
    if (count > 1 && task->delete_method == DELETE_IN_ONE_REQUEST) {
        store->ops->del_many(store, keys, count, on_done, task);
        return;
    }
    task->status = 0;
    task->deletes_in_flight = count;
    for (size_t i = 0; i < count; i++) store->ops->del(store, keys[i], on_object_deleted, task);
}

static void add_listed_key(struct chain_task *task, const struct myco_object_info *info)
{
    struct listed_manifest entry = {.modified_ms = info->modified_ms};
    uint64_t incarnation;
    if (myco_manifest_key_parse(info->key, &entry.epoch, &entry.sequence)) {
        task->entries[task->entry_count++] = entry;
    } else if (strncmp(info->key, "cluster/", 8) == 0 &&
               myco_parse_u64(info->key + 8, &incarnation, NULL) == 0) {
        if (incarnation > task->highest_listed_incarnation && incarnation < INCARNATION_MAX)
            task->highest_listed_incarnation = incarnation;
    }
}

static void on_list(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct chain_task *task = data;
    if (!record_store_response(task, status, message)) return;
    myco_free(task->entries);
    task->entry_count = 0;
    task->key_count = count;
    task->highest_listed_incarnation = 0;
    task->entries = myco_try_alloc((count + 1) * sizeof(*task->entries));
    if (task->entries == NULL) {
        myco__chain_fail(task, MYCO_ENOMEM, "out of memory for a listing");
    } else if (status) {
        myco__chain_end(task, NULL);
    } else {
        for (size_t i = 0; i < count; i++) add_listed_key(task, &infos[i]);
        task->index = task->entry_count;
        task->next(task);
    }
}

void myco__chain_list(struct chain_task *task, const char *prefix, chain_step_fn next)
{
    struct myco_object_store *store = task->chain->store;
    task->next = next;
    task->request_in_flight = true;
    store->ops->list(store, prefix, on_list, task);
}

/* ── Put-if-absent with verification ──
 *
 *   put if absent ── 0 ──> stored
 *        └── any error ──> get ── our nonce ──────> stored after all
 *                           ├──── another nonce ──> EEXISTS
 *                           └──── not found ──────> the put's error; it may still take effect
 *
 * A store without put-if-absent is read first. It has one declared writer (PROTOCOL rule 21). */

static void resolve_put_outcome(struct chain_task *task)
{
    if (task->status == 0 && task->found.nonce != task->nonce) {
        task->status = MYCO_EEXISTS;
    } else if (task->status == MYCO_ENOTFOUND) {
        task->status = task->put_status == MYCO_EEXISTS ? MYCO_EUNKNOWN : task->put_status;
        myco_text_copy(task->message, sizeof(task->message), task->put_error_message);
    }
    task->after_put(task);
}

static void on_put_response(struct chain_task *task)
{
    task->put_status = task->status;
    myco_text_copy(task->put_error_message, sizeof(task->put_error_message), task->message);
    if (task->status == 0 || task->status == MYCO_ECANCELED) /* ECANCELED: the store is closing. */
        task->after_put(task);
    else
        myco__chain_read(task, resolve_put_outcome);
}

void myco__chain_put_bytes(struct chain_task *task, const char *key, struct myco_slice bytes,
    int flags, chain_step_fn next)
{
    struct myco_object_store *store = task->chain->store;
    task->next = next;
    task->request_in_flight = true;
    store->ops->put(store, key, bytes, flags, on_done, task);
}

static void upload_encoded_manifest(struct chain_task *task)
{
    int flags = task->chain->store->ops->has_put_if_absent ? MYCO_OBJECT_IF_ABSENT : 0;
    myco__chain_put_bytes(task, task->key, myco_buf_as_slice(&task->bytes), flags, on_put_response);
}

static void put_if_not_found(struct chain_task *task)
{
    if (task->status == MYCO_ENOTFOUND)
        upload_encoded_manifest(task);
    else
        resolve_put_outcome(task);
}

static void run_after_put(void *data)
{
    struct chain_task *task = data;
    task->after_put(task);
}

void myco__chain_put_manifest_if_absent(
    struct chain_task *task, struct myco_manifest *manifest, chain_step_fn next)
{
    manifest->nonce = task->nonce = myco__chain_next_nonce(task->chain);
    myco_buf_clear(&task->bytes);
    if (manifest->is_seal)
        myco_manifest_encode(manifest, &task->bytes);
    else
        myco__chain_encode_manifest(task);
    task->after_put = next;
    if (task->bytes.failed) {
        task->status = MYCO_ENOMEM;
        myco_text_copy(task->message, sizeof(task->message), "out of memory for a backup manifest");
        myco_defer(task->chain->store->env, &task->deferred, run_after_put, task);
        return;
    }
    if (task->chain->store->ops->has_put_if_absent)
        upload_encoded_manifest(task);
    else
        myco__chain_read(task, put_if_not_found);
}
