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

/* Makes a new name durable, or else removes it, because a retry would take it for durable. */
static int sync_new_name(int dir_fd, const char *name, int unlink_flags)
{
    int result = myco__os_sync_directory(dir_fd);
    if (result < 0) unlinkat(dir_fd, name, unlink_flags);
    return result;
}

/* Opens a subdirectory. With MYCO_OS_CREATE, durably creates a missing one. */
static int open_subdirectory(int dir_fd, const char *name, int flags)
{
    int fd = myco__os_open_at(dir_fd, name, MYCO_OS_READ, O_DIRECTORY | O_NOFOLLOW);
    if (fd != -ENOENT || !(flags & MYCO_OS_CREATE)) return fd;
    int result = myco__os_result(mkdirat(dir_fd, name, MYCO__DIRECTORY_MODE));
    if (result == 0 && !(flags & MYCO_OS_TEMPORARY))
        result = sync_new_name(dir_fd, name, AT_REMOVEDIR);
    if (result < 0 && result != -EEXIST) return result; /* EEXIST: another call just created it. */
    return open_subdirectory(dir_fd, name, 0);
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
    int result = fd < 0 || (flags & MYCO_OS_TEMPORARY) ? 0 : sync_new_name(parent, name, 0);
    if (result == 0) return fd;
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
    if (result == 0 && !(flags & MYCO_OS_TEMPORARY)) result = myco__os_sync_directory(parent);
    close_parent(tree, parent);
    return result;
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
