/* Blocking operations on the files under one root directory, as run by the disk's worker threads.
 * They may be called concurrently from any thread. They return 0 or a MYCO_E* code. */
#pragma once

#include "env/disk.h"
#include "platform/tree.h"

#define MYCO_DIR_PATH_MAX    1024
#define MYCO_DIR_ENTRIES_MAX 1000000 /* A longer listing fails with ETOOBIG. */

struct myco_dir {
    struct myco_os_tree *tree;
    uint64_t temp_prefix;   /* random; makes temporary file names unique across processes */
    uint64_t temp_sequence; /* atomic; makes those file names unique in this process */
    int change_flags;       /* MYCO_OS_TEMPORARY if nothing is synced, or else 0 */
};

/* Opens `root`, creating it if necessary, and removes temporary files that are over an hour old. */
int myco__dir_open(struct myco_dir *dir, const char *root, struct myco_err *err);
void myco__dir_close(struct myco_dir *dir);
/* Locks the directory until it is closed. If any other handle holds the lock, returns EBUSY, and
 * sets *holder_pid to that process, or to 0 if it is unknown. */
int myco__dir_lock(struct myco_dir *dir, int *holder_pid);

/* A valid path has 1 to 1,024 bytes, in components of 1 to 255 bytes that are separated by '/'. No
 * component is "." or "..", and the first is not ".tmp". */
bool myco__dir_is_valid_path(const char *path);

int myco__dir_open_file(struct myco_dir *dir, const char *path, int flags, int *fd);
int myco__dir_put_file(struct myco_dir *dir, const char *path, struct myco_slice bytes, int flags);
int myco__dir_rename(struct myco_dir *dir, const char *from, const char *to);
int myco__dir_read_file(struct myco_dir *dir, const char *path, uint64_t offset, uint64_t size_max,
    struct myco_buf *bytes);
int myco__dir_remove(struct myco_dir *dir, const char *path);
int myco__dir_sync_names(struct myco_dir *dir);

struct myco_dir_listing { /* Zero it before use, and free it even after an error. */
    struct myco_disk_entry *entries;
    size_t count, capacity;
};
int myco__dir_list(struct myco_dir *dir, const char *prefix, struct myco_dir_listing *list);
void myco__dir_list_free(struct myco_dir_listing *list);

/* Reads and writes transfer all bytes or fail, except that a read stops at the end of the file. */
int myco__file_read(int fd, uint64_t offset, void *bytes, size_t size, size_t *bytes_read);
int myco__file_write(int fd, uint64_t offset, struct myco_slice bytes);
int myco__file_sync(int fd); /* Syncs the file's data and size. */
int myco__file_size(int fd, uint64_t *size);
