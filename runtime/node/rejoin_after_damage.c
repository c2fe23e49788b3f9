/* Rejoins the cluster as a new node after the data is found to be corrupt: see data_directory.h. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/os.h"
#include "node/data_directory.h"
#include "node/node.h"
#include "platform/text.h"

#define GOSSIP_KEY_FILE_SIZE_MAX 4096

/* Recovers from a crash between the two renames of swap_directories(). */
void node_data_finish_renaming(const struct myco *node)
{
    char *rejoin_dir = node_path_with_suffix(node->data, ".anew");
    if (access(node->data, F_OK) && errno == ENOENT && access(rejoin_dir, F_OK) == 0)
        rename(rejoin_dir, node->data); /* On failure, the node starts with a new directory. */
    myco_free(rejoin_dir);
}

/* Returns true for a mount point or symlink, because its parent may be on another disk. */
static bool is_mount_or_symlink(const char *directory)
{
    char *path = node_path_with_suffix(directory, ""); /* A trailing '/' would resolve a symlink. */
    bool is_mount = myco_os_is_mount(path);
    myco_free(path);
    return is_mount;
}

/* Copies the stored gossip keys, which may be newer than those in the options. */
static void copy_gossip_keys(struct myco_disk *from, struct myco_disk *to)
{
    struct myco_file *file;
    uint8_t text[GOSSIP_KEY_FILE_SIZE_MAX];
    size_t read_size = 0;
    if (from->ops->open(from, "keys", 0, &file, NULL)) return;
    if (from->ops->read(file, 0, text, sizeof text, &read_size) == 0 && read_size)
        to->ops->put_blocking(to, "keys", myco_bytes(text, read_size), MYCO_DISK_PRIVATE);
    from->ops->close(file);
    myco_wipe(text, sizeof text);
}

int node_data_start_rejoin(struct myco *node, struct myco_err *err)
{
    struct myco_disk *corrupt_disk = node->disk; /* Stays locked until it is moved aside. */
    struct myco_err corruption_err = *err;
    if (node->options.no_rejoin || !node->join || node->rejoin_dir) return corruption_err.code;
    if (is_mount_or_symlink(node->data))
        return myco_err(err, corruption_err.code,
            "%.160s; the data directory is a mount point or symbolic link, so it cannot be moved "
            "aside: empty it to join as a new node",
            corruption_err.message);
    MYCO_ERROR(&node->log, "hypha",
        "this node's data is corrupted. The node is rejoining as a new member and will copy data "
        "from the others. Its old directory will be renamed, not deleted. If most nodes are "
        "corrupted, run `mycorrizal recover` on an intact one",
        "data=%s damage=\"%s\"", node->data, corruption_err.message);
    node->rejoin_dir = node_path_with_suffix(node->data, ".anew");
    node->rejoin_cluster_id = myco_cluster_id_read(corrupt_disk);
    node->options.expect = 0;
    node->corrupt_disk = corrupt_disk;
    node->disk = NULL;
    int rc = node_data_open_disk(node, err);
    if (rc == 0 && !myco_cluster_id_read(node->disk)) copy_gossip_keys(corrupt_disk, node->disk);
    if (rc == 0) return 0;
    struct myco_err cause = *err;
    return myco_err(err, corruption_err.code, "%.120s; the node cannot rejoin automatically: %.90s",
        corruption_err.message, cause.message);
}

static bool is_node_data_file(const char *name)
{
    static const char *const data_files[] = {".", "..", "node", "cluster", "pledge", "keys",
        "consensus", "journal", "streams", "progress", "incomplete"};
    for (size_t i = 0; i < sizeof data_files / sizeof *data_files; i++)
        if (strcmp(name, data_files[i]) == 0) return true;
    return strncmp(name, ".tmp", 4) == 0;
}

/* Moves the files that do not belong to the node's data, such as pulse's socket and the audit log,
 * so that they keep their paths after the directories are swapped. */
static void move_unrelated_files(const char *from, const char *to)
{
    DIR *directory = opendir(from);
    int target_fd = open(to, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (struct dirent *entry; directory && (entry = readdir(directory));)
        if (!is_node_data_file(entry->d_name))
            renameat(dirfd(directory), entry->d_name, target_fd, entry->d_name);
    if (target_fd >= 0) close(target_fd);
    if (directory) closedir(directory);
}

static int swap_directories(const struct myco *node, const char *corrupt_path)
{
    move_unrelated_files(node->data, node->rejoin_dir);
    int error = rename(node->data, corrupt_path) ? errno : 0;
    if (!error && rename(node->rejoin_dir, node->data) == 0) return 0;
    if (!error) {
        error = errno;
        rename(corrupt_path, node->data);
    }
    move_unrelated_files(node->rejoin_dir, node->data);
    return error;
}

void node_data_on_joined(void *data)
{
    struct myco *node = data;
    char timestamp[24], suffix[48];
    struct myco_env *env = myco_uv_env(node->env);
    uint64_t now_ms = env->ops->wall_ms(env);
    time_t now_s = (time_t)(now_ms / 1000);
    struct tm utc;
    if (!node->rejoin_dir) return;
    strftime(timestamp, sizeof timestamp, "%Y%m%dT%H%M%S", gmtime_r(&now_s, &utc));
    snprintf(suffix, sizeof suffix, ".damaged-%s.%03uZ", timestamp, (unsigned)(now_ms % 1000));
    char *corrupt_path = node_path_with_suffix(node->data, suffix);
    int error = swap_directories(node, corrupt_path);
    if (error) {
        MYCO_ERROR(&node->log, "hypha",
            "cannot move the corrupted data directory aside: this node continues in the new "
            "directory, and retries at its next start",
            "data=%s new=%s error=\"%s\"", node->data, node->rejoin_dir, strerror(error));
    } else {
        myco_free(node->rejoin_dir);
        node->rejoin_dir = NULL;
        myco_uv_disk_close(node->corrupt_disk, NULL, NULL);
        node->corrupt_disk = NULL;
        myco_core_report_rejoin(node->core, corrupt_path);
    }
    myco_free(corrupt_path);
}
