/* Completes a key rotation: every object that has an older encryption key is rewritten in place
 * with the current one. Its contents and name stay the same, so the whole history remains
 * restorable. */
#include "core/backup/maintenance.h"
#include "core/serve/memory_pressure.h"

#define REWRITES_IN_FLIGHT_MAX 4
#define IN_FLIGHT_BYTES_MAX    (8u * 1024 * 1024) /* A larger object is rewritten alone. */

struct reencrypt_request {
    struct backup_reencryption_state *reencrypt;
    char key[128];
    uint64_t size;
};

static void send_more_requests(struct backup_reencryption_state *reencrypt);

/* Skips an object that no key can decrypt: it is already lost, and must not stop key rotation. */
static void on_reencrypted(int status, const char *message, void *data)
{
    struct reencrypt_request *request = data;
    struct backup_reencryption_state *reencrypt = request->reencrypt;
    reencrypt->requests_in_flight--;
    reencrypt->in_flight_bytes -= request->size;
    reencrypt->rewritten += status == 0;
    if (status == MYCO_ECORRUPT)
        reencrypt->unreadable++;
    else if (status && status != MYCO_EEXISTS && status != MYCO_ENOTFOUND)
        myco_err(&reencrypt->err, status, "re-encrypt %.80s: %.150s", request->key, message);
    else if (status == 0 && backup_manifest_has_object(&reencrypt->backup->manifest, request->key))
        myco_err(&reencrypt->err, MYCO_ECONFLICT,
            "a node just uploaded %.80s with an old encryption key: put the new key first in "
            "--store-key, restart every node, then repeat the command",
            request->key);
    myco_free(request);
    send_more_requests(reencrypt);
}

/* Checks that the object fits in memory, because it is re-encrypted in one request. Objects from
 * earlier releases can be as large as a shard. */
static int check_object_fits_in_memory(
    const struct core_backup *backup, const struct reencrypt_request *request, struct myco_err *err)
{
    if (request->size <= IN_FLIGHT_BYTES_MAX ||
        core_memory_has_room_for(backup->core, 2 * request->size))
        return 0;
    return myco_err(err, MYCO_ENOMEM,
        "re-encrypting the old object %.80s needs %llu MiB of free memory: raise --memory, or keep "
        "the old key until the restore points that use the object have expired",
        request->key, (unsigned long long)(2 * request->size >> 20));
}

static void send_more_requests(struct backup_reencryption_state *reencrypt)
{
    struct core_backup *backup = reencrypt->backup;
    if (!backup_is_leader(backup) && !reencrypt->err.code)
        myco_err(&reencrypt->err, MYCO_ENOTLEADER,
            "another node took over coordinating backups: repeat the command");
    while (!reencrypt->err.code && reencrypt->requests_in_flight < REWRITES_IN_FLIGHT_MAX &&
           myco_read_left(&reencrypt->unsent_keys)) {
        struct reencrypt_request next = {.reencrypt = reencrypt};
        struct myco_reader in = reencrypt->unsent_keys;
        myco_read_str(&in, next.key, sizeof next.key);
        next.size = myco_read_u64(&in);
        if (reencrypt->requests_in_flight &&
            reencrypt->in_flight_bytes + next.size > IN_FLIGHT_BYTES_MAX)
            break;
        if (check_object_fits_in_memory(backup, &next, &reencrypt->err)) break;
        reencrypt->unsent_keys = in;
        reencrypt->requests_in_flight++;
        reencrypt->in_flight_bytes += next.size;
        backup->uploads->store->ops->reencrypt(
            backup->uploads->store, next.key, on_reencrypted, myco_memdup(&next, sizeof next));
    }
    if (reencrypt->requests_in_flight) return;
    myco_buf_free(&reencrypt->keys);
    reencrypt->is_running = false;
}

/* Returns whether this is a backup object that is never rewritten, so it needs re-encrypting. */
static bool is_write_once_object(const char *key)
{
    bool is_claim = strncmp(key, "cluster/", 8) == 0 && !key[8 + strspn(key + 8, "0123456789")];
    return strlen(key) < sizeof(((struct reencrypt_request *)0)->key) &&
           (is_claim || strcmp(key, "probe") == 0 || (strchr("dmt", key[0]) && key[1] == '/'));
}

static void on_objects_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct backup_reencryption_state *reencrypt = data;
    if (status) myco_err(&reencrypt->err, status, "cannot list the object store: %.200s", message);
    for (size_t i = 0; i < count; i++) {
        if (!is_write_once_object(infos[i].key)) continue;
        myco_buf_str(&reencrypt->keys, infos[i].key);
        myco_buf_u64(&reencrypt->keys, infos[i].size);
    }
    if (reencrypt->keys.failed)
        myco_err(&reencrypt->err, MYCO_ENOMEM, "not enough memory to list the object store");
    reencrypt->unsent_keys = myco_reader(reencrypt->keys.data, reencrypt->keys.size);
    send_more_requests(reencrypt);
}

void backup_reencrypt_start(struct core_backup *backup)
{
    struct backup_reencryption_state *reencrypt = &backup->maintenance->reencrypt;
    *reencrypt = (struct backup_reencryption_state){.backup = backup};
    if (!backup->uploads->store->ops->reencrypt) return;
    reencrypt->is_running = true;
    backup->uploads->store->ops->list(backup->uploads->store, "", on_objects_listed, reencrypt);
}
