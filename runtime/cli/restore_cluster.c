/* `mycorrizal restore` prepares an object store so that the next cluster with empty data
 * directories starts from a backup. It copies each object of the chosen manifest to a new key,
 * because one that a later manifest dropped may be deleted at any time. It then claims the next
 * incarnation, ends the manifest history of all earlier epochs, and writes one manifest. This
 * fences any cluster still using the store.
 *
 * Stream segments (core/stream/segments.c) keep their keys, because stream data refers to them.
 * Restoring in the same store protects the segments dropped since the backup from deletion.
 * Restoring to another store copies all referenced segments. */
#include <stdio.h>

#include "base/mem.h"
#include "base/numbers.h"
#include "cli/backup_internal.h"
#include "consensus/state/state.h"

#define RECENT_WRITE_MS    30000 /* A write this recent means that a cluster uses the store. */
#define SEGMENT_KEY_PREFIX "t/"  /* The prefix of archived stream segments. */
/* Exists while a copy to another store is unfinished: it is written first, and deleted after the
 * manifest. No cluster forms from a store that has objects under d/ but no manifest. */
#define INCOMPLETE_COPY_KEY "d/restored/incomplete"

/* ── Finding the septa whose objects are missing, before anything is changed ── */

/* Sets missing[i] to whether the store lacks object i of the manifest. */
static int probe_objects(struct backup_store *store, const struct myco_manifest *manifest,
    bool *missing, struct myco_err *err)
{
    for (uint32_t i = 0; i < manifest->object_count; i++) {
        struct myco_buf bytes = {0};
        struct myco_err failure = {0};
        int rc = backup_store_get_range(store, manifest->objects[i].key, 0, 1, &bytes, &failure);
        myco_buf_free(&bytes);
        missing[i] = rc == MYCO_ENOTFOUND;
        if (rc && !missing[i]) return myco_err(err, rc, "%s", failure.message);
    }
    return 0;
}

static int stop_if_object_missing(
    int status, const char *message, const char *key, struct myco_slice bytes, void *data)
{
    (void)message, (void)key, (void)bytes, (void)data;
    return status == MYCO_ENOTFOUND;
}

static bool lacks_segment(
    struct backup_store *store, const struct myco_manifest *manifest, uint32_t shard)
{
    struct myco_manifest single_shard_manifest = *manifest;
    single_shard_manifest.shards += shard;
    single_shard_manifest.shard_count = 1;
    return backup_read_segments(store, &single_shard_manifest, stop_if_object_missing, NULL);
}

static bool has_missing_backup_object(const struct myco_manifest_shard *shard, const bool *missing)
{
    for (uint32_t i = 0; i < shard->section_count; i++)
        if (missing[shard->sections[i].object]) return true;
    return false;
}

/* Removes all shards of the septum that owns shards[index]. Returns how many preceded `index`. */
static uint32_t remove_shards_of_septum(struct myco_manifest *manifest, uint32_t index)
{
    uint64_t septum = manifest->shards[index].septum;
    uint32_t kept_count = 0, removed_before = 0;
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        if (manifest->shards[i].septum != septum) {
            manifest->shards[kept_count++] = manifest->shards[i];
            continue;
        }
        myco_free(manifest->shards[i].sections);
        removed_before += i < index;
    }
    manifest->shard_count = kept_count;
    return removed_before;
}

/* Fails with ENOTFOUND if a septum lacks a data object. With `skip_missing`, it instead empties
 * each such septum (or stream that lacks a segment) in the manifest, and lists it on stderr. */
static int check_missing_objects(struct backup_store *store, struct myco_manifest *manifest,
    bool skip_missing, struct myco_err *err)
{
    struct myco_state *state =
        myco_state_from_definitions(myco_buf_as_slice(&manifest->definitions));
    bool *is_missing = myco_alloc(manifest->object_count + 1);
    int rc = probe_objects(store, manifest, is_missing, err);
    for (uint32_t i = 0; rc == 0 && i < manifest->shard_count;) {
        const struct myco_septum_record *septum =
            myco_state_septum(state, manifest->shards[i].septum);
        const char *name = septum ? septum->name : "(deleted)";
        bool is_uploaded = manifest->shards[i].section_count > 0;
        if (is_uploaded && !has_missing_backup_object(&manifest->shards[i], is_missing) &&
            !(skip_missing && septum && septum->options.stream &&
                lacks_segment(store, manifest, i))) {
            i++;
        } else if (skip_missing) {
            fprintf(stderr,
                "septum %s is restored empty: its objects are missing from the backup\n", name);
            i -= remove_shards_of_septum(manifest, i);
        } else if (!is_uploaded) {
            rc = myco_err(err, MYCO_ENOTFOUND,
                "nothing was restored: the restore point is incomplete, because septum %.64s had "
                "not been uploaded yet. Choose another time, or pass "
                "--skip-missing to restore that septum empty",
                name);
        } else {
            rc = myco_err(err, MYCO_ENOTFOUND,
                "nothing was restored: objects of septum %.64s have expired or are lost. Choose "
                "another time, or pass --skip-missing to restore that septum empty",
                name);
        }
    }
    if (rc == 0) myco_manifest_drop_unused_objects(manifest, NULL);
    myco_free(is_missing);
    myco_state_free(state);
    return rc;
}

/* ── Restoring ── */

static bool is_seal(struct backup_store *store, const char *key)
{
    struct myco_manifest manifest;
    struct myco_err ignored = {0}; /* An unreadable object counts as a cluster's data. */
    bool result = backup_read_manifest(store, key, &manifest, &ignored) == 0 && manifest.is_seal;
    myco_manifest_free(&manifest);
    return result;
}

static int check_target_store(
    struct backup_command *backup, struct backup_store *target, struct myco_err *err)
{
    struct backup_manifest_entry *manifests = NULL;
    size_t manifest_count = 0;
    int rc = backup_list_manifests(target, &manifests, &manifest_count, err);
    uint64_t newest_ms = 0;
    /* Interrupted copies leave only seals. */
    while (backup->to_url && manifest_count && is_seal(target, manifests[manifest_count - 1].key))
        manifest_count--;
    if (rc == 0) rc = backup_read_heartbeat_time(target, &newest_ms, err);
    for (size_t i = 0; i < manifest_count; i++)
        if (manifests[i].modified_ms > newest_ms) newest_ms = manifests[i].modified_ms;
    if (rc == 0 && backup->to_url && manifest_count > 0)
        rc = myco_err(err, MYCO_EEXISTS,
            "--to %.100s already contains a cluster's data: choose an empty store", backup->to_url);
    else if (rc == 0 && !backup->force && newest_ms + RECENT_WRITE_MS > backup_wall_ms(backup))
        rc = myco_err(err, MYCO_EBUSY,
            "a cluster wrote to the store %llu s ago: stop it, or pass --force to block its "
            "further writes",
            (unsigned long long)saturating_sub(backup_wall_ms(backup), newest_ms) / 1000);
    myco_free(manifests);
    return rc;
}

static int copy_object(struct backup_command *backup, struct backup_store *target,
    struct myco_manifest *manifest, uint32_t object, uint64_t incarnation, struct myco_err *err)
{
    struct myco_buf bytes = {0};
    char key[96];
    if (!myco_buf_reserve(&bytes, manifest->objects[object].size))
        return myco_err(err, MYCO_ENOMEM,
            "nothing was restored: not enough memory to copy the %llu bytes of %.100s",
            (unsigned long long)manifest->objects[object].size, manifest->objects[object].key);
    int rc = backup_read_object(backup, manifest, object, &bytes, err);
    if (rc == 0 && backup->corrupt_count)
        rc = myco_err(err, MYCO_ECORRUPT, "the backup is damaged: nothing was restored");
    snprintf(key, sizeof key, "d/restored/%llu-%u", (unsigned long long)incarnation, object + 1);
    /* The claim makes the key unique. A put-if-absent would fail when it is retried. */
    if (rc == 0) rc = backup_store_put_buf(target, key, &bytes, 0, err);
    if (rc == 0) {
        myco_free(manifest->objects[object].key);
        manifest->objects[object].key = myco_strdup(key);
    }
    myco_buf_free(&bytes);
    return rc;
}

struct segment_copy {
    struct backup_store *target;
    struct myco_err *err;
    uint64_t incarnation; /* The one that this restore has claimed in the target. */
};

/* Copies a stream segment to the target store under the same key. It replaces an existing object,
 * which an interrupted copy may have left, unless a later restore has sealed this one's epoch. */
static int copy_segment(
    int status, const char *message, const char *key, struct myco_slice bytes, void *data)
{
    struct segment_copy *copy = data;
    struct backup_manifest_entry *manifests = NULL;
    size_t count = 0;
    if (status) return myco_err(copy->err, status, "%.180s: nothing was restored", message);
    int rc = backup_store_put(copy->target, key, bytes, MYCO_OBJECT_IF_ABSENT, copy->err);
    if (rc != MYCO_EEXISTS) return rc;
    rc = backup_list_manifests(copy->target, &manifests, &count, copy->err);
    if (rc == 0 && count > 0 && manifests[count - 1].epoch >> 48 >= copy->incarnation)
        rc = myco_err(copy->err, MYCO_EFENCED, "another restore has taken over the target store");
    myco_free(manifests);
    return rc ? rc : backup_store_put(copy->target, key, bytes, 0, copy->err);
}

/* Marks the objects of the newest manifest for deletion, as the restored one does not need them. */
static void drop_replaced_objects(
    struct myco_manifest *manifest, const struct myco_manifest *newest)
{
    for (uint32_t i = 0; i < manifest->dropped_count; i++) myco_free(manifest->dropped_keys[i]);
    manifest->dropped_keys = myco_realloc(
        manifest->dropped_keys, (newest->object_count + 1) * sizeof *manifest->dropped_keys);
    for (uint32_t i = 0; i < newest->object_count; i++)
        manifest->dropped_keys[i] = myco_strdup(newest->objects[i].key);
    manifest->dropped_count = newest->object_count;
}

static int restore_into_target_store(struct backup_command *backup, struct backup_store *target,
    struct myco_manifest *manifest, struct myco_err *err)
{
    struct myco_chain *chain = myco_chain_new(target->node_store.object);
    struct myco_manifest newest = {0};
    uint64_t incarnation = 0;
    bool in_place = target == &backup->store;
    struct myco_slice marker_text = myco_str("incomplete copy\n");
    int rc = in_place ? 0 : backup_store_put(target, INCOMPLETE_COPY_KEY, marker_text, 0, err);
    if (rc == 0)
        rc = backup_take_over(
            target, chain, manifest->incarnation, in_place, &incarnation, &newest, err);
    if (rc == 0) myco_chain_cancel_drops_with_prefix(chain, SEGMENT_KEY_PREFIX);
    struct segment_copy copy_state = {target, err, incarnation};
    if (rc == 0 && !in_place)
        rc = backup_read_segments(&backup->store, manifest, copy_segment, &copy_state);
    for (uint32_t i = 0; rc == 0 && i < manifest->object_count; i++)
        rc = copy_object(backup, target, manifest, i, incarnation, err);
    if (rc == 0) {
        drop_replaced_objects(manifest, &newest);
        manifest->incarnation = incarnation;
        rc = backup_write_manifest(target, chain, manifest, err);
    }
    if (rc == 0 && !in_place && backup_store_delete(target, INCOMPLETE_COPY_KEY, err))
        fprintf(stderr, "the backup was copied, but an unused object could not be deleted: %s\n",
            err->message);
    myco_manifest_free(&newest);
    myco_chain_free(chain);
    return rc;
}

static int report_damaged_segment(
    int status, const char *message, const char *key, struct myco_slice bytes, void *count)
{
    (void)key, (void)bytes;
    if (status) fprintf(stderr, "%s\n", message);
    *(unsigned *)count += status != 0;
    return 0;
}

/* Damaged segments do not prevent a restore in place, which leaves the other messages readable. */
static int verify_restored_segments(
    struct backup_store *store, const struct myco_manifest *manifest, struct myco_err *err)
{
    unsigned damaged_count = 0;
    /* The callback counts each failure, and never stops the scan. */
    (void)backup_read_segments(store, manifest, report_damaged_segment, &damaged_count);
    if (!damaged_count) return 0;
    return myco_err(err, MYCO_ECORRUPT,
        "the backup was restored, but %u stream segments are damaged or missing. Restore another "
        "time, put those objects back, or start the nodes and purge the lost messages",
        damaged_count);
}

static int restore_backup(struct backup_command *backup, struct myco_err *err)
{
    struct myco_manifest manifest = {0};
    struct backup_store copy_store = {0};
    char text[32];
    const char *to_key =
        backup->to_key_file || backup->to_plain ? backup->to_key_file : backup->key;
    if ((backup->to_key_file || backup->to_plain) && !backup->to_url)
        return myco_err(err, MYCO_EINVAL,
            "--to-key and --to-plain apply only when the backup is copied: add --to URL");
    if (backup->to_key_file && backup->to_plain)
        return myco_err(err, MYCO_EINVAL, "specify either --to-key or --to-plain, not both");
    int rc = backup_open_and_list_manifests(backup, err);
    if (rc == 0) rc = backup_choose_manifest(backup, &manifest, err);
    if (rc == 0) rc = check_missing_objects(&backup->store, &manifest, backup->skip_missing, err);
    if (rc == 0 && backup->to_url) rc = backup_store_open(&copy_store, backup->to_url, to_key, err);
    struct backup_store *target = backup->to_url ? &copy_store : &backup->store;
    if (rc == 0) rc = check_target_store(backup, target, err);
    backup_format_time(manifest.written_at_ms, text);
    if (rc == 0) rc = restore_into_target_store(backup, target, &manifest, err);
    if (rc == 0 && !backup->to_url) rc = verify_restored_segments(target, &manifest, err);
    if (rc == 0)
        printf(backup->json ? "{\"restored\":\"%s\",\"hyphae\":%u,\"objects\":%u,\"bytes\":%llu}\n"
                            : "restored the state of %s: %u hyphae, %u objects, %llu bytes\n",
            text, manifest.shard_count, manifest.object_count,
            (unsigned long long)backup_manifest_data_bytes(&manifest));
    if (rc == 0 && !backup->json)
        printf("start all nodes with empty data directories and --store %s%s%s\n",
            backup->to_url ? backup->to_url : backup->url, to_key ? " --store-key " : "",
            to_key ? to_key : "");
    myco_manifest_free(&manifest);
    backup_store_close(&copy_store);
    return rc;
}

static const struct myco_option restore_option_table[] = {STORE_OPTIONS,
    {"at", MYCO_OPTION_TEXT, BACKUP_FIELD(at_time), .value_hint = "TIME", .is_required = true,
        .doc =
            "time to restore: a UTC time such as 2026-11-22T07:30:00Z, or an age such as 90m; "
            "the newest manifest at or before that time is used, and 0s selects the newest of all"},
    {"to", MYCO_OPTION_TEXT, BACKUP_FIELD(to_url), .value_hint = "URL",
        .doc = "copy the backup to this empty object store; a new cluster can start from the copy, "
               "even under a different name"},
    {"to_key", MYCO_OPTION_TEXT, BACKUP_FIELD(to_key_file), .value_hint = "FILE",
        .doc = "keys with which to encrypt the copy given by --to",
        .default_help = "the same keys as --store-key"},
    {"to_plain", MYCO_OPTION_BOOL, BACKUP_FIELD(to_plain),
        .doc = "write the copy without encryption"},
    {"skip_missing", MYCO_OPTION_BOOL, BACKUP_FIELD(skip_missing),
        .doc = "if the backup data of a septum (key-value bucket) has expired or is lost, restore "
               "the septum empty instead of failing"},
    {"force", MYCO_OPTION_BOOL, BACKUP_FIELD(force),
        .doc = "restore even if a cluster appears to be writing to the store, and block its "
               "further writes"},
    {"json", MYCO_OPTION_BOOL, BACKUP_FIELD(json), .doc = "print the result as one line of JSON"},
    {0}};

static int restore_command(int argc, char **argv, struct myco_err *err)
{
    return backup_command_run(&myco_restore_command, restore_backup, argc, argv, err);
}

const struct myco_command myco_restore_command = {.name = "restore",
    .usage = "--store URL --at TIME [OPTION…]",
    .summary = "restore a backup to a point in time",
    .doc = "Prepares the store (or the copy given by --to) so that the next cluster starts from "
           "the chosen point in time. Afterwards, start all nodes with empty data directories.",
    .options = restore_option_table,
    .run = restore_command};
