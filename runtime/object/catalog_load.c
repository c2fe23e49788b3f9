/* Reads a manifest from the store in at most two round trips: first the manifest, whose header names
 * its checkpoint, then the checkpoint and the deltas in between, in parallel. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "object/catalog.h"

struct load {
    struct myco_object *store;
    myco_catalog_cb catalog_cb;
    myco_manifest_cb manifest_cb;
    void *data;
    struct myco_err err;
    unsigned waiting, base_count;
    struct part {
        struct load *load;
        char key[64];
        struct myco_buf bytes;
    } requested, bases[MYCO_CATALOG_DEPTH_MAX - 1];
};

static void apply(struct load *load, struct part *part, struct myco_catalog *catalog)
{
    if (!load->err.code && myco_catalog_apply(catalog, myco_buf_as_slice(&part->bytes), &load->err))
        myco_err_wrap(&load->err, "%s", part->key);
    myco_buf_free(&part->bytes);
}

static void finish(struct load *load)
{
    struct myco_catalog catalog = {0};
    for (unsigned i = 0; i < load->base_count; i++) apply(load, &load->bases[i], &catalog);
    apply(load, &load->requested, &catalog);
    int status = load->err.code;
    if (load->catalog_cb)
        load->catalog_cb(status, load->err.message, status ? NULL : &catalog, load->data);
    else
        load->manifest_cb(status, load->err.message, status ? NULL : &catalog.manifest, load->data);
    myco_catalog_free(&catalog);
    myco_free(load);
}

static void on_base(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct part *part = data;
    struct load *load = part->load;
    if (status == 0)
        myco_buf_move(&part->bytes, bytes);
    else if (!load->err.code || status == MYCO_ECANCELED)
        myco_err(&load->err, status == MYCO_ENOTFOUND ? MYCO_ECORRUPT : status,
            "the backup manifest %s is based on %s, which cannot be loaded: %.140s",
            load->requested.key, part->key, message);
    if (--load->waiting == 0) finish(load);
}

static void request_bases(struct load *load, const struct myco_manifest *head, uint64_t checkpoint)
{
    uint64_t path[MYCO_CATALOG_DEPTH_MAX];
    load->waiting = load->base_count = myco_catalog_path(checkpoint, head->sequence, path) - 1;
    for (unsigned i = 0; i < load->base_count; i++) {
        struct part *part = &load->bases[i];
        part->load = load;
        myco_manifest_key(part->key, head->epoch, path[i]);
        load->store->ops->get(load->store, part->key, 0, 0, on_base, part);
    }
}

static void on_requested(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct load *load = data;
    struct myco_manifest head = {0};
    uint64_t checkpoint = 0;
    if (status)
        myco_err(&load->err, status, "%s: %.200s", load->requested.key, message);
    else if (myco_catalog_peek(&head, &checkpoint, myco_buf_as_slice(bytes), &load->err))
        myco_err_wrap(&load->err, "%s", load->requested.key);
    else
        myco_buf_move(&load->requested.bytes, bytes);
    if (!load->err.code && checkpoint && checkpoint != head.sequence)
        request_bases(load, &head, checkpoint);
    else
        finish(load);
    myco_manifest_free(&head);
}

static struct load *begin(struct myco_object *store, const char *key, void *data)
{
    struct load *load = myco_alloc(sizeof *load);
    load->store = store;
    load->data = data;
    myco_text_copy(load->requested.key, sizeof load->requested.key, key);
    store->ops->get(store, key, 0, 0, on_requested, load);
    return load;
}

void myco_catalog_load(struct myco_object *store, const char *key, myco_catalog_cb cb, void *data)
{
    begin(store, key, data)->catalog_cb = cb;
}

void myco_manifest_load(struct myco_object *store, const char *key, myco_manifest_cb cb, void *data)
{
    begin(store, key, data)->manifest_cb = cb;
}
