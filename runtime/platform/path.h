/* The syntax of paths, and well-known paths.
 *
 * Paths are UTF-8, and '/' separates their components on every system. Windows also accepts '\',
 * drives (C:/data) and shares (//server/share/data), and is not limited to 260 characters here.
 * The paths that these functions write use only '/'. Functions that return an int return 0, or a
 * negated errno value. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#define MYCO_OS_PATH_MAX 4096 /* bytes, including the terminator */
#define MYCO_OS_NAME_MAX 255  /* bytes of one component */

bool myco_os_is_separator(char c);
/* Returns whether `path` is independent of the working directory and, on Windows, of its drive. */
bool myco_os_path_is_absolute(const char *path);
/* Returns the size of the part of `path` that names no directory entry, such as "/", "C:/", "C:" or
 * "//server/share/". It is 0 exactly if `path` can be appended to the path of a directory. */
size_t myco_os_path_root_size(const char *path);
/* Returns the last component of `path`. The text before it is the directory, or is empty. */
const char *myco_os_path_name(const char *path);

/* Makes `path` absolute. It need not exist, and links are not resolved. */
int myco_os_absolute_path(const char *path, char absolute[MYCO_OS_PATH_MAX]);
/* Writes the canonical path of an existing file: absolute, and without links, "." or "..". */
int myco_os_real_path(const char *path, char real[MYCO_OS_PATH_MAX]);

int myco_os_temp_dir(char path[MYCO_OS_PATH_MAX]);
/* Writes the path of the running program. Returns false if it is unknown or does not fit. */
bool myco_os_program_path(char *path, size_t size);
/* Writes the canonical path of the shared library or program that contains `address`. */
int myco_os_image_path(const void *address, char path[MYCO_OS_PATH_MAX]);

/* Returns the size of the longest path, with its terminator, at which a local socket can listen. */
size_t myco_os_socket_path_max(void);
