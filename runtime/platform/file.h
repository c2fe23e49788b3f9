/* Files, by path or by descriptor. All functions block, and may be called from any thread.
 *
 * Unless stated otherwise, they return 0 (or a descriptor or a size) on success, and a negated errno
 * value on failure. Paths are UTF-8; see path.h. A descriptor is one of the C library, like libuv's
 * uv_file, and is never a socket. Files are binary, child processes do not inherit them, and they
 * can be renamed or deleted while they are open. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

enum { MYCO_OS_STDIN, MYCO_OS_STDOUT, MYCO_OS_STDERR };

enum {
    MYCO_OS_READ = 1,
    MYCO_OS_WRITE = 2,
    MYCO_OS_APPEND = 4,     /* With MYCO_OS_WRITE: every write goes to the end of the file. */
    MYCO_OS_TRUNCATE = 8,   /* With MYCO_OS_WRITE: empties the file. */
    MYCO_OS_CREATE = 16,    /* Creates a missing file. */
    MYCO_OS_EXCLUSIVE = 32, /* Fails with EEXIST if the name to be created exists. */
    MYCO_OS_PRIVATE = 64,   /* Only the owner may access what is created. */
};

enum myco_os_file_type { MYCO_OS_REGULAR_FILE, MYCO_OS_DIRECTORY, MYCO_OS_SPECIAL_FILE };

/* Identifies a file while it exists, whatever its name: the device and inode, or on Windows the
 * volume's serial number and the file ID. */
struct myco_os_file_id {
    uint64_t volume, file, file_high;
};

struct myco_os_file_info {
    enum myco_os_file_type type;
    struct myco_os_file_id id;
    uint64_t size;
    int64_t modified_ns; /* since 1970 */
    bool is_read_only;   /* marked so that even its owner should not write it */
};

static inline bool myco_os_is_same_file(struct myco_os_file_id a, struct myco_os_file_id b)
{
    return a.volume == b.volume && a.file == b.file && a.file_high == b.file_high;
}

/* Opening */

/* Replaces fopen(). `mode` is "r", "w" or "a", with an optional "+". Returns NULL and sets errno on
 * failure. */
FILE *myco_os_fopen(const char *path, const char *mode);
/* Returns a descriptor. A new file has mode 0640, or on Windows the ACL that it inherits. */
int myco_os_file_open(const char *path, int flags);
/* Returns the descriptor of a new private file in myco_os_temp_dir(), which is open for reading and
 * writing, and is deleted when it is closed. `flags` is 0 or MYCO_OS_APPEND. */
int myco_os_file_open_temporary(int flags);
int myco_os_file_duplicate(int fd);
void myco_os_file_close(int fd);

/* Reading and writing. These transfer all bytes or fail, except that a read stops at the end of the
 * file. After a call with an offset, the descriptor's own position is unspecified. */

int64_t myco_os_file_read(int fd, void *bytes, size_t size);
int64_t myco_os_file_read_at(int fd, void *bytes, size_t size, uint64_t offset);
int myco_os_file_write(int fd, const void *bytes, size_t size);
int myco_os_file_write_at(int fd, const void *bytes, size_t size, uint64_t offset);
int myco_os_file_truncate(int fd, uint64_t size);
/* Makes the file's data and size survive a power failure. */
int myco_os_file_sync(int fd);
/* Also includes the rest of its metadata, such as its owner and permissions. */
int myco_os_file_sync_all(int fd);
/* Reserves disk space without changing the file's size. Does nothing where that is unsupported. */
int myco_os_file_preallocate(int fd, uint64_t offset, uint64_t size);
/* Makes writes bypass the page cache, or stops that. Such writes must be aligned to the disk's
 * blocks, or they fail with EINVAL. Returns false where that is unsupported. */
bool myco_os_file_set_direct(int fd, bool is_direct);
/* Skips a hole of a sparse file. Returns the offset of the next data, which is `offset` if holes
 * cannot be detected, or -1 if no data follows. May move the descriptor's position. */
int64_t myco_os_file_next_data(int fd, int64_t offset);

/* Metadata. Symbolic links are followed. */

int myco_os_file_info(int fd, struct myco_os_file_info *info);
int myco_os_path_info(const char *path, struct myco_os_file_info *info);
/* Checks that `path` exists, and allows `flags`: any of MYCO_OS_READ and MYCO_OS_WRITE, or 0. */
int myco_os_check_access(const char *path, int flags);
/* Returns whether `path` is a mount point or a link, so that its parent may be on another disk. */
bool myco_os_is_mount(const char *path);

/* Names */

/* Renames a file or directory atomically, and replaces a file at `to` unless `flags` is
 * MYCO_OS_EXCLUSIVE, which is for files only. The new name is durable after myco_os_sync_names().
 * Windows cannot rename a directory that has open files, and on some file systems cannot replace an
 * open file, for which the call waits up to a second. */
int myco_os_rename(const char *from, const char *to, int flags);
/* Deletes a file, a link or an empty directory. */
int myco_os_remove(const char *path);
/* Creates a directory whose parent exists. `flags` is 0 or MYCO_OS_PRIVATE. */
int myco_os_make_directory(const char *path, int flags);
/* Makes earlier changes to the names in a directory durable. */
int myco_os_sync_names(const char *directory);
/* Calls `visit` for each name in a directory except "." and "..", in no particular order. Stops at
 * the first result other than 0, and returns it. */
int myco_os_list(const char *directory, int (*visit)(const char *name, void *data), void *data);

/* Permissions. A file is private if only its owner and the system's administrators can access it. */

/* The command that makes a file private, for messages of the form "run %s on it". */
extern const char myco_os_make_private_command[];

/* Returns false only if other users are known to have access. */
bool myco_os_file_is_private(int fd);
int myco_os_file_make_private(int fd);
/* On Windows, what is later created in a private directory is private too. */
int myco_os_path_make_private(const char *path);
/* Prepares a new private file in `directory` to replace `path`: gives it the owner and permissions
 * of `path`. Otherwise, a service could not read what an administrator wrote for it. If `path` is
 * missing, a file that root creates gets the owner of `directory`; on Windows, the file inherits
 * the ACL of a private `directory`. */
int myco_os_file_inherit_owner(int fd, const char *directory, const char *path);
