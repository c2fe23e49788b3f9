/* A blocking object-store client for the command line, with its own event loop. */
#include "cli/blocking_store_client.h"

#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "env/wakeup.h"
#include "node/store_key_file.h"
#include "object/cluster_marker.h"

struct store_response {
    bool done;
    struct myco_err *err;
    int status;
    struct myco_buf *bytes;
    struct backup_manifest_entry *list;
    size_t manifest_count;
    uint64_t newest_epoch; /* Includes the epochs that are reserved, but have no manifest. */
    struct myco_manifest *manifest;
    struct myco_cluster_marker_summary markers;
};

static int wait_for_response(struct backup_store *store, struct store_response *response)
{
    while (!response->done && uv_run(&store->loop, UV_RUN_ONCE)) {
    }
    if (response->done) return response->status;
    return myco_err(response->err, MYCO_EIO, "the object store did not respond");
}

static void set_result(int status, const char *message, void *data)
{
    struct store_response *response = data;
    response->done = true;
    response->status = status;
    if (status) myco_err(response->err, status, "%.200s", message);
}

static void on_get(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct store_response *response = data;
    if (status == 0) myco_buf_move(response->bytes, bytes);
    set_result(status, message, response);
}

static void on_manifests_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct store_response *response = data;
    response->list = myco_alloc((count + 1) * sizeof *response->list);
    for (size_t i = 0; i < count; i++) {
        struct backup_manifest_entry *entry = &response->list[response->manifest_count];
        if (!myco_manifest_key_parse(infos[i].key, &entry->epoch, &entry->sequence)) continue;
        response->newest_epoch = entry->epoch;
        if (entry->sequence == 0) continue;
        strcpy(entry->key, infos[i].key);
        entry->modified_ms = infos[i].modified_ms;
        response->manifest_count++;
    }
    set_result(status, message, response);
}

static void on_markers_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct store_response *response = data;
    response->markers = myco_markers_summarize(infos, count, 0);
    set_result(status, message, response);
}

static void on_chain_result(
    int status, const char *message, struct myco_manifest *manifest, void *data)
{
    struct store_response *response = data;
    if (manifest && response->manifest) {
        *response->manifest = *manifest;
        memset(manifest, 0, sizeof *manifest);
    }
    set_result(status, message, response);
}

/* Claims new incarnations until one exceeds `above` and those of the store's epochs, which must
 * never be reused. The claims can lag behind both: the restored records may come from another
 * store, and `mycorrizal recover` raises the incarnation without a claim. A copy's second claim
 * skips ahead. The claims of a store in use have no gaps, because its nodes read only the next. */
static int claim_incarnation(struct backup_store *store, struct myco_chain *chain, uint64_t cluster,
    uint64_t above, bool in_place, uint64_t *incarnation, struct myco_err *err)
{
    struct store_response listing = {.err = err};
    store->node_store.object->ops->list(
        store->node_store.object, "m/", on_manifests_listed, &listing);
    int rc = wait_for_response(store, &listing);
    myco_free(listing.list);
    if (rc) return rc;
    for (*incarnation = 0; *incarnation <= above || *incarnation <= listing.newest_epoch >> 48;) {
        struct myco_manifest claim = {0};
        struct store_response response = {.err = err, .manifest = &claim};
        if (!in_place && *incarnation && *incarnation < above)
            myco_chain_claim_as_founder(chain, cluster, above, 0, on_chain_result, &response);
        else
            myco_chain_claim_incarnation(chain, cluster, on_chain_result, &response);
        if (wait_for_response(store, &response))
            return myco_err_wrap(err, myco_err_code(err),
                "cannot make the restored cluster the owner of the object store");
        *incarnation = claim.incarnation;
        myco_manifest_free(&claim);
    }
    return 0;
}

int backup_read_owner(struct backup_store *store, uint64_t *cluster, struct myco_err *err)
{
    struct myco_chain *chain = myco_chain_new(store->node_store.object);
    struct myco_manifest owner_manifest = {0};
    struct store_response response = {.err = err, .manifest = &owner_manifest};
    myco_chain_read_owner(chain, on_chain_result, &response);
    int rc = wait_for_response(store, &response);
    *cluster = owner_manifest.cluster;
    myco_manifest_free(&owner_manifest);
    myco_chain_free(chain);
    return rc ? myco_err_wrap(err, rc, "cannot determine which cluster owns the store") : 0;
}

int backup_store_open(
    struct backup_store *store, const char *url, const char *key_file, struct myco_err *err)
{
    struct myco_store_keys keys;
    memset(store, 0, sizeof *store);
    int rc = key_file ? node_store_keys_read(key_file, &store->log, &keys, err) : 0;
    if (rc == 0) rc = myco_loop_open(&store->loop, err);
    if (rc) return rc;
    store->has_loop = true;
    rc = myco_uv_env_open(&store->env, &store->loop, NULL, NULL, &store->log, &store->metrics, err);
    if (rc == 0)
        rc = node_store_open(&store->node_store, &store->loop, myco_uv_env(store->env), url, err);
    if (rc == 0 && key_file)
        store->node_store.object = myco_object_encrypted_new(store->node_store.object, &keys);
    if (key_file) myco_wipe(&keys, sizeof keys);
    return rc;
}

static void on_closed(void *data)
{
    *(bool *)data = true;
}

void backup_store_close(struct backup_store *store)
{
    bool is_closed = false;
    if (!store->has_loop) return;
    node_store_close(&store->node_store, on_closed, &is_closed);
    while (!is_closed && uv_run(&store->loop, UV_RUN_ONCE)) {
    }
    if (store->env) myco_uv_env_close(store->env, NULL, NULL);
    uv_run(&store->loop, UV_RUN_DEFAULT);
    uv_loop_close(&store->loop);
}

int backup_store_get_range(struct backup_store *store, const char *key, uint64_t offset,
    uint64_t size, struct myco_buf *bytes, struct myco_err *err)
{
    struct store_response response = {.bytes = bytes, .err = err};
    store->node_store.object->ops->get(
        store->node_store.object, key, offset, size, on_get, &response);
    return wait_for_response(store, &response) ? myco_err_wrap(err, myco_err_code(err), "%s", key)
                                               : 0;
}

int backup_store_put(struct backup_store *store, const char *key, struct myco_slice bytes,
    int flags, struct myco_err *err)
{
    struct store_response response = {.err = err};
    store->node_store.object->ops->put(
        store->node_store.object, key, bytes, flags, set_result, &response);
    return wait_for_response(store, &response) ? myco_err_wrap(err, myco_err_code(err), "%s", key)
                                               : 0;
}

int backup_store_put_buf(struct backup_store *store, const char *key, struct myco_buf *bytes,
    int flags, struct myco_err *err)
{
    struct store_response response = {.err = err};
    myco_object_put_buf(store->node_store.object, key, bytes, flags, set_result, &response);
    return wait_for_response(store, &response) ? myco_err_wrap(err, myco_err_code(err), "%s", key)
                                               : 0;
}

int backup_store_delete(struct backup_store *store, const char *key, struct myco_err *err)
{
    struct store_response response = {.err = err};
    store->node_store.object->ops->del(store->node_store.object, key, set_result, &response);
    return wait_for_response(store, &response) ? myco_err_wrap(err, myco_err_code(err), "%s", key)
                                               : 0;
}

int backup_list_manifests(struct backup_store *store, struct backup_manifest_entry **list,
    size_t *count, struct myco_err *err)
{
    struct store_response response = {.err = err};
    store->node_store.object->ops->list(
        store->node_store.object, "m/", on_manifests_listed, &response);
    int rc = wait_for_response(store, &response);
    *list = response.list;
    *count = response.manifest_count;
    return rc;
}

static int read_newest_marker(
    struct backup_store *store, struct myco_cluster_marker *marker, struct myco_err *err)
{
    struct store_response response = {.err = err};
    struct myco_object_store *object_store = store->node_store.object;
    object_store->ops->list(object_store, MYCO_MARKER_PREFIX, on_markers_listed, &response);
    int rc = wait_for_response(store, &response);
    *marker = response.markers.foreign_marker;
    return rc;
}

int backup_read_heartbeat_time(struct backup_store *store, uint64_t *ms, struct myco_err *err)
{
    struct myco_cluster_marker marker;
    int rc = read_newest_marker(store, &marker, err);
    *ms = marker.modified_ms;
    return rc;
}

int backup_read_manifest(struct backup_store *store, const char *key,
    struct myco_manifest *manifest, struct myco_err *err)
{
    struct store_response response = {.err = err, .manifest = manifest};
    memset(manifest, 0, sizeof *manifest);
    myco_manifest_load(store->node_store.object, key, on_chain_result, &response);
    return wait_for_response(store, &response);
}

/* Fails if the newest manifest precedes `position`. Lists the store again, because a running
 * cluster may have written more manifests since the caller's listing. */
static int check_manifest_position_reached(
    struct backup_store *store, struct myco_chain_position position, struct myco_err *err)
{
    struct backup_manifest_entry *manifests = NULL;
    struct myco_chain_position last = {0};
    size_t manifest_count = 0;
    char key[64];
    int rc = backup_list_manifests(store, &manifests, &manifest_count, err);
    if (manifest_count)
        last = (struct myco_chain_position){
            manifests[manifest_count - 1].epoch, manifests[manifest_count - 1].sequence};
    myco_free(manifests);
    if (rc || !myco_chain_position_before(last, position)) return rc;
    myco_manifest_key(key, position.epoch, position.sequence);
    return myco_err(
        err, MYCO_ECORRUPT, "the newest manifests of the backup are missing, including %s", key);
}

int backup_check_marker(struct backup_store *store, uint64_t newest_epoch, struct myco_err *err)
{
    struct myco_cluster_marker marker;
    struct myco_buf bytes = {0};
    char key[64];
    int rc = read_newest_marker(store, &marker, err);
    if (rc || !marker.incarnation || newest_epoch >> 48 > marker.incarnation) return rc;
    myco_marker_key(key, marker.incarnation, marker.cluster);
    int read_status = backup_store_get_range(store, key, 0, 0, &bytes, err);
    rc = myco_marker_decode(read_status, &bytes, NULL);
    if (rc == 0)
        rc = check_manifest_position_reached(store, myco_marker_manifest_position(&bytes), err);
    else if (rc == MYCO_ECORRUPT)
        rc = 0; /* A corrupt ownership marker only delays a new cluster by a few seconds. */
    else if (read_status == 0)
        myco_err(err, rc, "%s is encrypted: pass --store-key", key);
    myco_buf_free(&bytes);
    return rc;
}

static int take_over_chain(struct backup_store *store, struct myco_chain *chain,
    uint64_t incarnation, struct myco_manifest *newest, struct myco_err *err)
{
    struct store_response response = {.err = err, .manifest = newest};
    myco_chain_take_over(chain, incarnation << 48 | 1, on_chain_result, &response);
    return wait_for_response(store, &response) ? myco_err_code(err) : 0;
}

/* Salvage mode, which skips unreadable objects, is enabled only after a failure. Otherwise, a
 * manifest that a running cluster has just deleted would look like the end of the history. */
int backup_take_over(struct backup_store *store, struct myco_chain *chain, uint64_t above,
    bool in_place, uint64_t *incarnation, struct myco_manifest *newest, struct myco_err *err)
{
    uint64_t owner_cluster_id;
    memset(newest, 0, sizeof *newest);
    int rc = backup_read_owner(store, &owner_cluster_id, err);
    if (in_place && myco_chain_is_unreadable(rc, err->message)) {
        fprintf(stderr,
            "%s; the store's owner is unknown, so a cluster with any name can start from this "
            "store\n",
            err->message);
        myco_chain_skip_unreadable_manifests(chain);
        rc = 0;
    }
    if (rc == 0)
        rc = claim_incarnation(store, chain, owner_cluster_id, above, in_place, incarnation, err);
    if (rc) return rc;
    rc = take_over_chain(store, chain, *incarnation, newest, err);
    if (in_place && myco_chain_is_unreadable(rc, err->message)) {
        myco_chain_skip_unreadable_manifests(chain);
        rc = take_over_chain(store, chain, *incarnation, newest, err);
    }
    if (rc == 0) return 0;
    return myco_err_wrap(
        err, rc, "cannot take ownership of the backup from the cluster that wrote it");
}

int backup_write_manifest(struct backup_store *store, struct myco_chain *chain,
    struct myco_manifest *manifest, struct myco_err *err)
{
    struct store_response response = {.err = err};
    myco_chain_write_manifest(chain, manifest, set_result, &response);
    if (wait_for_response(store, &response) == 0) return 0;
    return myco_err_wrap(
        err, myco_err_code(err), "cannot write the manifest of the restored backup");
}
