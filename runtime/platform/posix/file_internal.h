/* What the POSIX implementations of file.h and tree.h share. */
#pragma once

#include <errno.h>
#include <sys/stat.h>

#include "platform/file.h"

#define MYCO__DIRECTORY_MODE 0750

/* Converts the result of a system call to the convention of file.h. */
static inline int myco__os_result(int result)
{
    return result < 0 ? -errno : result;
}

/* Like myco_os_file_open(), with further flags of open(2). */
int myco__os_open_at(int dir_fd, const char *path, int flags, int posix_flags);
int myco__os_rename_at(int from_fd, const char *from, int to_fd, const char *to, int flags);
/* Like myco_os_sync_names(). */
int myco__os_sync_directory(int fd);
/* Like myco_os_list(). Closes `fd`. */
int myco__os_list_fd(int fd, int (*visit)(const char *name, void *data), void *data);
void myco__os_convert_stat(const struct stat *status, struct myco_os_file_info *info);

/* Returns the process that holds the flock(2) lock of a file, or 0 if it is unknown. */
int myco__os_lock_holder(int fd);
