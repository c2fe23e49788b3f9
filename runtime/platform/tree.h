/* A directory tree that holds the product's own files, such as a data directory. Changes to its
 * names are durable when a call returns. Errors, flags and descriptors are as in file.h.
 *
 * Paths are relative to the root, have '/' as their only separator, and contain no "." or "..".
 * Windows escapes the names that it cannot store, such as "a:b", "nul" and "a.". Windows and macOS
 * take names that differ only in case for the same. */
#pragma once

#include "platform/file.h"

struct myco_os_tree;

enum { MYCO_OS_TEMPORARY = 128 }; /* A flag: the change to the name need not be durable. */

/* Opens an existing directory. On Windows, it cannot be renamed or deleted until it is closed. */
int myco_os_tree_open(const char *root, struct myco_os_tree **tree);
void myco_os_tree_close(struct myco_os_tree *tree);

/* Locks the tree until it is closed or the process exits. If any other handle holds the lock, fails
 * with EBUSY, and sets *holder_pid to that process or to 0. A system that cannot lock directories
 * creates the file `lock_path`, and locks that. */
int myco_os_tree_lock(struct myco_os_tree *tree, const char *lock_path, int *holder_pid);
/* Returns the file system's free space in bytes, or UINT64_MAX if it is unknown. */
uint64_t myco_os_tree_free_space(const struct myco_os_tree *tree);

/* Returns a descriptor. MYCO_OS_CREATE also creates missing directories. */
int myco_os_tree_open_file(const struct myco_os_tree *tree, const char *path, int flags);
/* Like myco_os_rename(), for a file. MYCO_OS_CREATE creates the missing directories of `to`. */
int myco_os_tree_rename(
    const struct myco_os_tree *tree, const char *from, const char *to, int flags);
int myco_os_tree_remove(const struct myco_os_tree *tree, const char *path, int flags);
/* Makes the names in the root and in its direct subdirectories durable. */
int myco_os_tree_sync_names(const struct myco_os_tree *tree);

/* In the following, the path "" is the root. */

int myco_os_tree_info(
    const struct myco_os_tree *tree, const char *path, struct myco_os_file_info *info);

/* `info` has the type, size and modification time. A link is a MYCO_OS_SPECIAL_FILE. */
typedef int (*myco_os_tree_visit)(
    const char *name, const struct myco_os_file_info *info, void *data);
/* Like myco_os_list(). Skips entries that vanish meanwhile. */
int myco_os_tree_list(
    const struct myco_os_tree *tree, const char *path, myco_os_tree_visit visit, void *data);
