/* Restores one septum from a backup into the running cluster. The log creates a septum with the
 * options that the backup had, and its primaries load their shards from that backup (load_shard.c). */
#include "base/err.h"
#include "base/parse_units.h"
#include "core/backup/backup.h"
#include "core/backup/manifest_source.h"

struct restore {
    struct myco_core *core;
    char septum[MYCO_STATE_NAME_MAX + 1], name[MYCO_STATE_NAME_MAX + 1];
    bool replace;
    unsigned timeout_ms;
    myco_result_cb cb;
    void *data;
};

static void fail(const char *septum, struct myco_err *err, myco_result_cb cb, void *data)
{
    myco_err_wrap(err, "cannot restore septum %s", septum);
    cb(&(struct myco_result){.status = err->code, .message = err->message}, data);
}

static int submit(const struct restore *restore, const struct myco_manifest *manifest,
    const struct myco_septum_record *saved, struct myco_err *err)
{
    const struct myco_septum_record *old =
        myco_state_septum_named(restore->core->state, restore->name);
    struct myco_buf body = {0};
    if (!saved) return myco_err(err, MYCO_ENOTFOUND, "the backup has no septum with this name");
    if (saved->options.kind != MYCO_SEPTUM_DURABLE)
        return myco_err(err, MYCO_ENOTSUP, "the septum is a cache, and caches are not backed up");
    if (saved->options.stream || (old && old->options.stream))
        return myco_err(err, MYCO_ENOTSUP,
            "a single stream cannot be restored or replaced. Restore the backup to another store "
            "with --to, and read the stream from a second cluster");
    if (old && !restore->replace)
        return myco_err(err, MYCO_EEXISTS,
            "septum %s exists. Choose another name with --as, or replace it with --force",
            restore->name);
    if (saved->sharding && !myco_state_feature(restore->core->state, MYCO_FEATURE_SHARDING))
        return myco_err(err, MYCO_EVERSION,
            "the septum has a sharding policy, which a node with an older version does not support "
            "yet: see pulse features");
    struct myco_septum_source source = {saved->id, manifest->epoch, manifest->sequence};
    myco_command_septum_restore(&body, restore->name, &saved->options, &source, old ? old->id : 0);
    bool has_layout =
        saved->layout && myco_state_feature(restore->core->state, MYCO_FEATURE_RESHARD);
    if (saved->sharding || has_layout) myco_buf_slice(&body, myco_sharding_bytes(saved->sharding));
    if (has_layout) myco_buf_u32(&body, saved->layout);
    myco_core_submit(restore->core, MYCO_COMMAND_SEPTUM_RESTORE, &body, restore->timeout_ms,
        restore->cb, restore->data);
    return 0;
}

static void on_manifest(int status, const char *message, struct myco_manifest *manifest, void *data)
{
    struct restore *restore = data;
    struct myco_err err = {0};
    if (status) {
        myco_err(&err, status, "reading the backup failed: %.150s", message);
    } else if (manifest->incarnation > restore->core->state->incarnation) {
        /* Its records have epochs that this cluster's primaries could never exceed. */
        myco_err(&err, MYCO_EFENCED,
            "the backup belongs to another cluster, which took over the store. Run `pulse backup "
            "claim`");
    } else {
        struct myco_state *saved =
            myco_state_from_definitions(myco_buf_as_slice(&manifest->definitions));
        submit(restore, manifest, myco_state_septum_named(saved, restore->septum), &err);
        myco_state_free(saved);
    }
    if (err.code) fail(restore->septum, &err, restore->cb, restore->data);
    myco_free(restore);
}

void core_restore_septum(struct myco_core *core, const char *manifest, const char *septum,
    const char *name, bool replace, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct myco_err err = {0};
    uint64_t epoch = 0, sequence = 0;
    if (!myco_manifest_key_parse(manifest, &epoch, &sequence) || !epoch)
        myco_err(
            &err, MYCO_EINVAL, "\"%.60s\" is not the object name of a backup manifest", manifest);
    else if (name[0] == '_')
        myco_err(&err, MYCO_EINVAL,
            "the name %.63s is reserved for the cluster's internal use. Choose another with --as",
            name);
    else if (!core_persist_store(core))
        myco_err(&err, MYCO_EINVAL, "this node has no object store: start it with --store");
    if (err.code) {
        fail(septum, &err, cb, data);
        return;
    }
    struct restore *restore = myco_alloc(sizeof *restore);
    *restore = (struct restore){
        .core = core, .replace = replace, .timeout_ms = timeout_ms, .cb = cb, .data = data};
    myco_text_copy(restore->septum, sizeof restore->septum, septum);
    myco_text_copy(restore->name, sizeof restore->name, name);
    persist_source_read(core, epoch, sequence, on_manifest, restore);
}

bool core_store_restoring(const struct myco_core *core)
{
    return persist_loading_septum(core) != NULL;
}
