/* Rejoins the cluster as a new node after the data is found to be corrupt: see data_directory.h. */
#include <errno.h>
#include <stdio.h>
#include <time.h>

#include "base/calendar.h"
#include "node/data_directory.h"
#include "node/node.h"
#include "platform/clock.h"
#include "platform/file.h"

#define GOSSIP_KEY_FILE_SIZE_MAX 4096
/* A file in DATA.anew: the cluster has admitted the node, but the directories were not swapped. */
#define ADMITTED_MARKER "admitted"

/* Returns true for a mount point or symlink, because its parent may be on another disk. */
static bool is_mount_or_symlink(const char *directory)
{
    char *path = node_path_with_suffix(directory, ""); /* A trailing '/' would resolve a symlink. */
    bool is_mount = myco_os_is_mount(path);
    myco_free(path);
    return is_mount;
}

/* Copies the stored gossip keys, which may be newer than those in the options. */
static int copy_gossip_keys(struct myco_disk *from, struct myco_disk *to, struct myco_err *err)
{
    uint8_t text[GOSSIP_KEY_FILE_SIZE_MAX];
    size_t size;
    int rc = myco_disk_read_start(from, "keys", text, sizeof text, &size, err);
    if (rc == 0 && size) {
        rc = to->ops->put_blocking(to, "keys", myco_bytes(text, size), MYCO_DISK_PRIVATE);
        if (rc) myco_disk_err(err, rc, to, "keys", "copy the gossip keys");
    }
    myco_wipe(text, sizeof text);
    return myco_disk_error_is_temporary(rc) ? rc : 0; /* The damage may include this file. */
}

/* Opens the directory of the new node, and gives it what it needs from the corrupt one. */
static int open_rejoin_directory(struct myco *node, struct myco_err *err)
{
    uint64_t new_cluster_id = 0;
    int rc = myco_cluster_id_read(node->corrupt_disk, &node->rejoin_cluster_id, err);
    if (myco_disk_error_is_temporary(rc)) return rc;
    rc = node_data_open_disk(node, err);
    if (rc == 0) rc = myco_cluster_id_read(node->disk, &new_cluster_id, err);
    if (rc == 0 && !new_cluster_id) rc = copy_gossip_keys(node->corrupt_disk, node->disk, err);
    return rc;
}

int node_data_start_rejoin(struct myco *node, struct myco_err *err)
{
    struct myco_disk *corrupt_disk = node->disk; /* Stays locked until it is moved aside. */
    struct myco_err corruption_err = *err;
    if (node->options.no_rejoin || !node->join || node->rejoin_dir) return corruption_err.code;
    if (is_mount_or_symlink(node->data))
        return myco_err(err, corruption_err.code,
            "%.160s; the data directory is a mount point or symbolic link, so it cannot be moved "
            "aside: move its contents to join as a new node",
            corruption_err.message);
    MYCO_ERROR(&node->log, "hypha",
        "this node's data is corrupted. The node is rejoining as a new member and will copy data "
        "from the others. Its old directory will be renamed, not deleted. This needs a majority of "
        "the voters",
        "data=%s damage=\"%s\"", node->data, corruption_err.message);
    node->rejoin_dir = node_path_with_suffix(node->data, ".anew");
    node->options.expect = 0;
    node->corrupt_disk = corrupt_disk;
    node->disk = NULL;
    if (open_rejoin_directory(node, err) == 0) return 0;
    struct myco_err cause = *err;
    return myco_err(err, corruption_err.code, "%.120s; the node cannot rejoin automatically: %.90s",
        corruption_err.message, cause.message);
}

static bool is_node_data_file(const char *name)
{
    static const char *const data_files[] = {ADMITTED_MARKER, "node", "cluster", "pledge", "keys",
        "address", "consensus", "journal", "streams", "progress", "incomplete"};
    for (size_t i = 0; i < sizeof data_files / sizeof *data_files; i++)
        if (strcmp(name, data_files[i]) == 0) return true;
    return strncmp(name, ".tmp", 4) == 0;
}

struct file_move {
    const char *from, *to;
};

static int move_if_unrelated(const char *name, void *data)
{
    const struct file_move *move = data;
    char from[MYCO_OS_PATH_MAX], to[MYCO_OS_PATH_MAX];
    if (!is_node_data_file(name) &&
        snprintf(from, sizeof from, "%s/%s", move->from, name) < MYCO_OS_PATH_MAX &&
        snprintf(to, sizeof to, "%s/%s", move->to, name) < MYCO_OS_PATH_MAX)
        (void)myco_os_rename(from, to, 0); /* Otherwise it stays in a directory that is retained. */
    return 0;
}

/* Moves the files that do not belong to the node's data, such as pulse's socket and the audit log,
 * so that they keep their paths after the directories are swapped. */
static void move_unrelated_files(const char *from, const char *to)
{
    /* Files that cannot be listed stay in a directory that is retained. */
    (void)myco_os_list(from, move_if_unrelated, &(struct file_move){from, to});
}

static int swap_directories(const char *data_dir, const char *rejoin_dir, const char *corrupt_path)
{
    move_unrelated_files(data_dir, rejoin_dir);
    int result = myco_os_rename(data_dir, corrupt_path, 0);
    if (result == 0) {
        result = myco_os_rename(rejoin_dir, data_dir, 0);
        if (result == 0) return 0;
        /* If this fails too, node_data_finish_renaming() completes the swap at the next start. */
        (void)myco_os_rename(corrupt_path, data_dir, 0);
    }
    move_unrelated_files(rejoin_dir, data_dir);
    return result;
}

/* Returns the path to which a corrupt data directory is moved. The caller frees it. */
static char *new_corrupt_path(const char *data_dir)
{
    char timestamp[24], suffix[48];
    uint64_t now_ms = myco_os_wall_ns() / 1000000;
    struct tm utc;
    strftime(timestamp, sizeof timestamp, "%Y%m%dT%H%M%S",
        myco_utc_fields((int64_t)(now_ms / 1000), &utc));
    snprintf(suffix, sizeof suffix, ".damaged-%s.%03uZ", timestamp, (unsigned)(now_ms % 1000));
    return node_path_with_suffix(data_dir, suffix);
}

/* If this fails, the node finds the corruption again, or starts with a new directory. */
void node_data_finish_renaming(struct myco *node)
{
    char *rejoin_dir = node_path_with_suffix(node->data, ".anew");
    char *marker = node_path_with_suffix(rejoin_dir, "/" ADMITTED_MARKER);
    char *corrupt_path = new_corrupt_path(node->data);
    int result = 0;
    if (myco_os_check_access(node->data, 0) == -ENOENT) { /* A crash came between the renames. */
        if (myco_os_check_access(rejoin_dir, 0) == 0)
            result = myco_os_rename(rejoin_dir, node->data, 0);
    } else if (myco_os_check_access(marker, 0) == 0) {
        result = swap_directories(node->data, rejoin_dir, corrupt_path);
        if (result == 0)
            MYCO_INFO(&node->log, "hypha", "moved the corrupted data directory aside",
                "data=%s old=%s", node->data, corrupt_path);
    }
    if (result < 0)
        MYCO_ERROR(&node->log, "hypha", "cannot rename the new data directory of a rejoin",
            "data=%s new=%s error=\"%s\"", node->data, rejoin_dir, strerror(-result));
    myco_free(corrupt_path);
    myco_free(marker);
    myco_free(rejoin_dir);
}

static void postpone_swap(struct myco *node, int error)
{
    /* Without the marker, the next start finds the corruption again, and resumes this rejoin. */
    (void)node->disk->ops->put_blocking(node->disk, ADMITTED_MARKER, myco_str(""), 0);
    MYCO_ERROR(&node->log, "hypha",
        "cannot move the corrupted data directory aside: this node continues in the new "
        "directory, and retries at its next start",
        "data=%s new=%s error=\"%s\"", node->data, node->rejoin_dir, strerror(error));
    myco_core_report_rejoin(node->core, node->data);
}

void node_data_on_joined(void *data)
{
    struct myco *node = data;
    if (!node->rejoin_dir) return;
    char *corrupt_path = new_corrupt_path(node->data);
    int result = swap_directories(node->data, node->rejoin_dir, corrupt_path);
    if (result < 0) {
        postpone_swap(node, -result);
    } else {
        myco_free(node->rejoin_dir);
        node->rejoin_dir = NULL;
        myco_uv_disk_close(node->corrupt_disk, NULL, NULL);
        node->corrupt_disk = NULL;
        myco_core_report_rejoin(node->core, corrupt_path);
    }
    myco_free(corrupt_path);
}
