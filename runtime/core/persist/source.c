/* Reads the manifests from which shards are loaded. */
#include "core/persist/source.h"

#include "core/persist/persist.h"
#include "core/persist/store_internal.h"

struct reading {
    myco_chain_cb cb;
    void *data;
};

static void on_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct reading *reading = data;
    struct myco_manifest manifest = {0};
    struct myco_err err = {0};
    if (status == 0) {
        status = myco_manifest_decode(&manifest, myco_buf_as_slice(bytes), &err);
        message = err.message;
    }
    reading->cb(status, message, status ? NULL : &manifest, reading->data);
    myco_manifest_free(&manifest);
    myco_free(reading);
}

void persist_source_read(
    struct myco_core *core, uint64_t epoch, uint64_t sequence, myco_chain_cb cb, void *data)
{
    struct myco_object *objects = core_persist_store(core);
    char key[64];
    if (!epoch) {
        myco_chain_latest(core->store_check->chain, cb, data);
        return;
    }
    struct reading *reading = myco_alloc(sizeof *reading);
    *reading = (struct reading){cb, data};
    myco_manifest_key(key, epoch, sequence);
    objects->ops->get(objects, key, 0, 0, on_read, reading);
}

bool persist_manifest_is_ours(const struct myco_core *core, const struct myco_manifest *manifest)
{
    const struct myco_state *state = core->state;
    /* `mycorrizal restore` keeps the cluster's id, but writes in a later incarnation. */
    return (manifest->cluster == state->cluster && manifest->incarnation <= state->incarnation) ||
           (manifest->epoch == state->restored_from_epoch &&
               manifest->sequence == state->restored_from_sequence);
}

const struct myco_manifest_hypha *persist_manifest_shard(
    const struct myco_manifest *manifest, uint64_t septum, uint32_t hypha)
{
    for (uint32_t i = 0; i < manifest->hypha_count; i++) {
        const struct myco_manifest_hypha *shard = &manifest->hyphae[i];
        if (shard->septum == septum && shard->hypha == hypha && shard->section_count) return shard;
    }
    return NULL;
}
