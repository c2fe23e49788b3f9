/* Stores a node's identity in the file `node`: u64 magic, u64 ID, u64 generation, u64 hash of the
 * cluster's name, u32 CRC. */
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "consensus/raft/log.h"
#include "core/member/member.h"
#include "env/disk.h"

#define IDENTITY_MAGIC 0x314f43594d444e49ull /* "INDMYCO1" */

/* A start that fails before it opens the Raft log raises only the generation. */
#define FAILED_STARTS_MAX 1000

static int read_file(struct myco_disk *disk, struct myco_identity *identity, struct myco_err *err)
{
    uint8_t bytes[36];
    size_t read_size;
    int rc = myco_disk_read_start(disk, "node", bytes, sizeof bytes, &read_size, err);
    if (rc) return rc;
    struct myco_reader in = myco_reader(bytes, read_size);
    uint64_t magic = myco_read_u64(&in);
    identity->id = myco_read_u64(&in);
    identity->generation = myco_read_u64(&in);
    identity->cluster_name_hash = myco_read_u64(&in);
    uint32_t crc = myco_read_u32(&in);
    bool is_intact = magic == IDENTITY_MAGIC && !in.failed && crc == myco_crc32c(0, bytes, 32);
    return is_intact ? 0 : MYCO_ECORRUPT;
}

int myco_identity_write(struct myco_disk *disk, const struct myco_identity *identity)
{
    struct myco_buf out = {0};
    myco_buf_u64(&out, IDENTITY_MAGIC);
    myco_buf_u64(&out, identity->id);
    myco_buf_u64(&out, identity->generation);
    myco_buf_u64(&out, identity->cluster_name_hash);
    myco_buf_u32(&out, myco_crc32c(0, out.data, out.size));
    int rc = disk->ops->put_blocking(disk, "node", myco_buf_as_slice(&out), 0);
    myco_buf_free(&out);
    return rc;
}

/* If the file is lost, the Raft log still knows the ID, but not the cluster's name. */
int myco_identity_read(struct myco_disk *disk, struct myco_identity *identity, struct myco_err *err)
{
    int file_rc = read_file(disk, identity, err);
    if (file_rc != MYCO_ENOTFOUND && file_rc != MYCO_ECORRUPT) return file_rc;
    *identity = (struct myco_identity){0};
    int rc = myco_raft_log_read_owner(disk, "consensus", &identity->id, &identity->generation, err);
    if (rc == 0) identity->generation += FAILED_STARTS_MAX;
    if (rc != MYCO_ENOTFOUND && rc != MYCO_ECORRUPT) return rc;
    if (rc == MYCO_ENOTFOUND && file_rc == MYCO_ENOTFOUND) return 0;
    return myco_err(err, MYCO_ECORRUPT,
        "the file 'node' in the data directory is corrupted, and so is its substitute "
        "'consensus/meta': move the directory away to join as a new node");
}

static void skip_command(uint64_t index, uint64_t term, struct myco_slice command, void *data)
{
    (void)index, (void)term, (void)command, (void)data;
}

static int skip_snapshot(uint64_t index, struct myco_slice bytes, struct myco_err *err, void *data)
{
    (void)index, (void)bytes, (void)err, (void)data;
    return 0;
}

/* A directory without the file may be a copy. With a rebuilt identity, it would supersede the
 * running original with an old log and vote, unless its Raft group has no other server. */
static int check_rebuild_is_safe(
    struct myco_disk *disk, struct myco_env *env, uint64_t id, struct myco_err *err)
{
    struct myco_identity stored;
    int rc = read_file(disk, &stored, err);
    if (rc != MYCO_ENOTFOUND) return rc == MYCO_ECORRUPT ? 0 : rc;
    struct myco_raft_log_options options = {
        .env = env, .disk = disk, .dir = "consensus", .self = id};
    struct myco_raft_log_events events = {.apply = skip_command, .restore = skip_snapshot};
    struct myco_raft_log_recovery group;
    struct myco_raft_log *log;
    rc = myco_raft_log_recover_open(&options, &events, &log, &group, err);
    if (rc) return rc;
    myco_raft_log_close(log);
    if (group.server_count == 1 && group.servers[0].id == id) return 0;
    return myco_err(err, MYCO_EINVAL,
        "the file 'node' is missing, so the data directory may be a copy of another node's. If it "
        "is the node's newest directory, create an empty file 'node' to have it rebuilt. If not, "
        "move it away to join as a new node");
}

struct myco_identity myco_identity_of_new_client(struct myco_env *env, const char *cluster)
{
    struct myco_identity identity = {
        .generation = MYCO_CLIENT_GENERATION, .cluster_name_hash = myco_hash_str(cluster)};
    while (!identity.id) identity.id = myco_random_u64(env);
    return identity;
}

int myco_identity_load(struct myco_disk *disk, struct myco_env *env, const char *cluster,
    struct myco_identity *identity, struct myco_err *err)
{
    memset(identity, 0, sizeof *identity);
    uint64_t hash = myco_hash_str(cluster);
    /* Everything that this run writes depends on the files that it finds. */
    int rc = disk->ops->sync_names ? disk->ops->sync_names(disk) : 0;
    if (rc) return myco_disk_err(err, rc, disk, "", "sync the data directory");
    rc = myco_identity_read(disk, identity, err);
    bool is_rebuilt = identity->id && !identity->cluster_name_hash;
    if (rc == 0 && is_rebuilt) rc = check_rebuild_is_safe(disk, env, identity->id, err);
    if (rc) return rc;
    if (is_rebuilt)
        MYCO_WARN(env->log, "hypha",
            "the file 'node' is missing or corrupted, and is rebuilt from the consensus log", NULL);
    else if (identity->id && identity->cluster_name_hash != hash)
        return myco_err(err, MYCO_EWRONGCLUSTER,
            "the data directory belongs to a cluster other than '%s'", cluster);
    while (!identity->id) identity->id = myco_random_u64(env);
    identity->generation++;
    identity->cluster_name_hash = hash;
    rc = myco_identity_write(disk, identity);
    return rc ? myco_err(err, rc, "cannot write the file 'node' in the data directory: %s",
                    myco_strerror(rc))
              : 0;
}
