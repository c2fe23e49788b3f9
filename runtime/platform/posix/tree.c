/* A tree is accessed through the descriptor of its root, so it can be renamed while it is open.
 * Syncing a file does not make its name durable: the directory that holds the name is synced too.
 * Symbolic links below the root are not followed. */
#include "platform/tree.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/statvfs.h>
#include <unistd.h>
#if defined(__APPLE__)
#include <sys/mount.h>
#endif

#include "platform/descriptors.h"
#include "platform/path.h"
#include "platform/posix/file_internal.h"

struct myco_os_tree {
    int fd;
};

int myco_os_tree_open(const char *root, struct myco_os_tree **tree)
{
    int fd = myco__os_open_at(AT_FDCWD, root, MYCO_OS_READ, O_DIRECTORY);
    if (fd < 0) return fd;
    *tree = malloc(sizeof **tree);
    if (!*tree) {
        close(fd);
        return -ENOMEM;
    }
    (*tree)->fd = fd;
    myco_os_close_on_fork(fd); /* A forked child must not keep the lock. */
    return 0;
}

void myco_os_tree_close(struct myco_os_tree *tree)
{
    flock(tree->fd, LOCK_UN); /* A child that has not yet called exec() shares the lock. */
    close(tree->fd);
    free(tree);
}

int myco_os_tree_lock(struct myco_os_tree *tree, const char *lock_path, int *holder_pid)
{
    (void)lock_path;
    if (flock(tree->fd, LOCK_EX | LOCK_NB) == 0) return 0;
    if (errno != EWOULDBLOCK) return -errno;
    *holder_pid = myco__os_lock_holder(tree->fd);
    return -EBUSY;
}

uint64_t myco_os_tree_free_space(const struct myco_os_tree *tree)
{
#if defined(__APPLE__) /* Its fstatvfs() truncates the counts of blocks to 32 bits. */
    struct statfs status;
    if (fstatfs(tree->fd, &status) < 0 || status.f_blocks == 0) return UINT64_MAX;
    return status.f_bavail * status.f_bsize;
#else
    struct statvfs status;
    if (fstatvfs(tree->fd, &status) < 0 || status.f_blocks == 0) return UINT64_MAX;
    return (uint64_t)status.f_bavail * status.f_frsize;
#endif
}

static int open_directory(int dir_fd, const char *name)
{
    return myco__os_open_at(dir_fd, name, MYCO_OS_READ, O_DIRECTORY | O_NOFOLLOW);
}

/* A directory that this process may not read or change has no names that it created. */
static int ignore_if_forbidden(int result)
{
    return result == -EACCES || result == -EPERM || result == -EROFS ? 0 : result;
}

/* Makes the whole path of a directory durable, as far as it is on one file system. */
static int sync_ancestors(int fd)
{
    struct stat inner, outer;
    int parent = open_directory(fd, "..");
    if (parent < 0) return ignore_if_forbidden(parent);
    int result = fstat(fd, &inner) < 0 || fstat(parent, &outer) < 0 ? -errno : 0;
    if (result == 0 && inner.st_dev == outer.st_dev && inner.st_ino != outer.st_ino) {
        result = myco__os_sync_directory(parent);
        if (result == 0) result = sync_ancestors(parent);
    }
    close(parent);
    return ignore_if_forbidden(result);
}

static int stop_at_first_name(const char *name, void *data)
{
    (void)name, (void)data;
    return 1;
}

/* Whoever has created a directory may not have synced it: that call is still running, or it failed,
 * or its process died. So the call that is about to put the first name into it does that. */
static int sync_path_if_empty(int fd)
{
    int copy = open_directory(fd, ".");
    int result = copy < 0 ? copy : myco__os_list_fd(copy, stop_at_first_name, NULL);
    return result == 0 ? sync_ancestors(fd) : result;
}

/* Opens a subdirectory. With MYCO_OS_CREATE, durably creates a missing one. */
static int open_subdirectory(int dir_fd, const char *name, int flags)
{
    int fd = open_directory(dir_fd, name);
    if (!(flags & MYCO_OS_CREATE)) return fd;
    if (fd == -ENOENT) {
        if (mkdirat(dir_fd, name, MYCO__DIRECTORY_MODE) < 0 && errno != EEXIST) return -errno;
        fd = open_directory(dir_fd, name);
    }
    int result = fd < 0 || (flags & MYCO_OS_TEMPORARY) ? 0 : sync_path_if_empty(fd);
    if (result >= 0) return fd;
    close(fd);
    return result;
}

static void close_parent(const struct myco_os_tree *tree, int fd)
{
    if (fd != tree->fd) close(fd);
}

/* Returns the descriptor of the parent of *path, and advances *path to its last component. */
static int open_parent(const struct myco_os_tree *tree, const char **path, int flags)
{
    char name[MYCO_OS_NAME_MAX + 1];
    int fd = tree->fd;
    for (const char *slash; fd >= 0 && (slash = strchr(*path, '/')); *path = slash + 1) {
        int parent = fd, size = snprintf(name, sizeof name, "%.*s", (int)(slash - *path), *path);
        fd = size > MYCO_OS_NAME_MAX ? -ENAMETOOLONG : open_subdirectory(parent, name, flags);
        close_parent(tree, parent);
    }
    return fd;
}

static int create_durably(int parent, const char *name, int flags)
{
    int fd = myco__os_open_at(parent, name, flags, O_NOFOLLOW);
    int result = fd < 0 || (flags & MYCO_OS_TEMPORARY) ? 0 : myco__os_sync_directory(parent);
    if (result == 0) return fd;
    unlinkat(parent, name, 0); /* A retry would take the name for durable. */
    close(fd);
    return result;
}

int myco_os_tree_open_file(const struct myco_os_tree *tree, const char *path, int flags)
{
    int parent = open_parent(tree, &path, flags), fd = -ENOENT;
    if (parent < 0) return parent;
    if (!(flags & MYCO_OS_EXCLUSIVE))
        fd = myco__os_open_at(parent, path, flags & ~MYCO_OS_CREATE, O_NOFOLLOW);
    if (fd == -ENOENT && (flags & MYCO_OS_CREATE)) fd = create_durably(parent, path, flags);
    close_parent(tree, parent);
    return fd;
}

int myco_os_tree_rename(
    const struct myco_os_tree *tree, const char *from, const char *to, int flags)
{
    int parent = open_parent(tree, &to, flags);
    if (parent < 0) return parent;
    int result = myco__os_rename_at(tree->fd, from, parent, to, flags);
    /* An existing file may come from a call that did not get to sync it. */
    bool must_sync = (result == 0 || result == -EEXIST) && !(flags & MYCO_OS_TEMPORARY);
    int sync_result = must_sync ? myco__os_sync_directory(parent) : 0;
    close_parent(tree, parent);
    return sync_result < 0 ? sync_result : result;
}

int myco_os_tree_remove(const struct myco_os_tree *tree, const char *path, int flags)
{
    int parent = open_parent(tree, &path, 0);
    if (parent < 0) return parent;
    int result = myco__os_result(unlinkat(parent, path, 0));
    /* The file may be missing because an earlier call removed it, and then failed to sync. */
    bool must_sync = (result == 0 || result == -ENOENT) && !(flags & MYCO_OS_TEMPORARY);
    int sync_result = must_sync ? myco__os_sync_directory(parent) : 0;
    close_parent(tree, parent);
    return sync_result < 0 ? sync_result : result;
}

int myco_os_tree_info(
    const struct myco_os_tree *tree, const char *path, struct myco_os_file_info *info)
{
    struct stat status;
    if (!*path) return myco_os_file_info(tree->fd, info);
    if (fstatat(tree->fd, path, &status, 0) < 0) return -errno;
    myco__os_convert_stat(&status, info);
    return 0;
}

struct listing {
    int fd;
    myco_os_tree_visit visit;
    void *data;
};

static int visit_name(const char *name, void *data)
{
    const struct listing *listing = data;
    struct stat status;
    struct myco_os_file_info info;
    if (fstatat(listing->fd, name, &status, AT_SYMLINK_NOFOLLOW) < 0)
        return errno == ENOENT ? 0 : -errno;
    myco__os_convert_stat(&status, &info);
    return listing->visit(name, &info, listing->data);
}

int myco_os_tree_list(
    const struct myco_os_tree *tree, const char *path, myco_os_tree_visit visit, void *data)
{
    struct listing listing = {open_subdirectory(tree->fd, *path ? path : ".", 0), visit, data};
    return listing.fd < 0 ? listing.fd : myco__os_list_fd(listing.fd, visit_name, &listing);
}

static int sync_if_directory(const char *name, const struct myco_os_file_info *info, void *root_fd)
{
    if (info->type != MYCO_OS_DIRECTORY) return 0;
    int fd = open_directory(*(int *)root_fd, name);
    int result = fd < 0 ? fd : myco__os_sync_directory(fd);
    if (fd >= 0) close(fd);
    return result == -ENOENT ? 0 : ignore_if_forbidden(result);
}

int myco_os_tree_sync_names(const struct myco_os_tree *tree)
{
    int root_fd = tree->fd, result = myco_os_tree_list(tree, "", sync_if_directory, &root_fd);
    return result < 0 ? result : myco__os_sync_directory(root_fd);
}
