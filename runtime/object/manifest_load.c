/* Reads a manifest in at most two round trips: first the manifest itself, and then, in parallel,
 * the full manifest (checkpoint) that it is based on and the incremental ones in between. */

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "object/manifest_catalog.h"

struct catalog_load {
    struct myco_object_store *store;
    myco_catalog_cb catalog_cb;
    myco_manifest_cb manifest_cb;
    void *data;
    struct myco_err err;
    unsigned pending_reads, base_count;
    struct manifest_read {
        struct catalog_load *load;
        char key[64];
        struct myco_buf bytes;
    } requested, bases[MYCO_CATALOG_DEPTH_MAX - 1];
};

static void apply_manifest(
    struct catalog_load *load, struct manifest_read *fetch, struct myco_catalog *catalog)
{
    if (!load->err.code &&
        myco_catalog_apply(catalog, myco_buf_as_slice(&fetch->bytes), &load->err))
        myco_err_wrap(&load->err, myco_err_code(&load->err), "%s", fetch->key);
    myco_buf_free(&fetch->bytes);
}

static void finish_load(struct catalog_load *load)
{
    struct myco_catalog catalog = {0};
    for (unsigned i = 0; i < load->base_count; i++) apply_manifest(load, &load->bases[i], &catalog);
    apply_manifest(load, &load->requested, &catalog);
    int status = load->err.code;
    if (load->catalog_cb)
        load->catalog_cb(status, load->err.message, status ? NULL : &catalog, load->data);
    else
        load->manifest_cb(status, load->err.message, status ? NULL : &catalog.manifest, load->data);
    myco_catalog_free(&catalog);
    myco_free(load);
}

static void on_base_manifest(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct manifest_read *manifest_read = data;
    struct catalog_load *load = manifest_read->load;
    if (status == 0)
        myco_buf_move(&manifest_read->bytes, bytes);
    else if (!load->err.code || status == MYCO_ECANCELED)
        myco_err(&load->err, status == MYCO_ENOTFOUND ? MYCO_ECORRUPT : status,
            "the backup manifest %s is based on %s, which cannot be loaded: %.140s",
            load->requested.key, manifest_read->key, message);
    if (--load->pending_reads == 0) finish_load(load);
}

static void fetch_base_manifests(
    struct catalog_load *load, const struct myco_manifest *header, uint64_t checkpoint)
{
    uint64_t path[MYCO_CATALOG_DEPTH_MAX];
    load->pending_reads = load->base_count =
        myco_catalog_delta_path(checkpoint, header->sequence, path) - 1;
    for (unsigned i = 0; i < load->base_count; i++) {
        struct manifest_read *fetch = &load->bases[i];
        fetch->load = load;
        myco_manifest_key(fetch->key, header->epoch, path[i]);
        load->store->ops->get(load->store, fetch->key, 0, 0, on_base_manifest, fetch);
    }
}

static void on_manifest_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct catalog_load *load = data;
    struct myco_manifest header = {0};
    uint64_t checkpoint_seq = 0;
    if (status)
        myco_err(&load->err, status, "%s: %.200s", load->requested.key, message);
    else if (myco_catalog_peek(&header, &checkpoint_seq, myco_buf_as_slice(bytes), &load->err))
        myco_err_wrap(&load->err, myco_err_code(&load->err), "%s", load->requested.key);
    else
        myco_buf_move(&load->requested.bytes, bytes);
    if (!load->err.code && checkpoint_seq && checkpoint_seq != header.sequence)
        fetch_base_manifests(load, &header, checkpoint_seq);
    else
        finish_load(load);
    myco_manifest_free(&header);
}

static struct catalog_load *start_load(struct myco_object_store *store, const char *key, void *data)
{
    struct catalog_load *load = myco_alloc(sizeof *load);
    load->store = store;
    load->data = data;
    myco_text_copy(load->requested.key, sizeof load->requested.key, key);
    store->ops->get(store, key, 0, 0, on_manifest_read, load);
    return load;
}

void myco_catalog_load(
    struct myco_object_store *store, const char *key, myco_catalog_cb cb, void *data)
{
    start_load(store, key, data)->catalog_cb = cb;
}

void myco_manifest_load(
    struct myco_object_store *store, const char *key, myco_manifest_cb cb, void *data)
{
    start_load(store, key, data)->manifest_cb = cb;
}
