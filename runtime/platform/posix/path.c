#include "platform/path.h"

#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/un.h>
#include <unistd.h>
#if defined(__APPLE__)
#include <mach-o/dyld.h>
#endif

#include "platform/process.h"

_Static_assert(MYCO_OS_PATH_MAX >= PATH_MAX, "realpath() writes up to PATH_MAX bytes");

bool myco_os_is_separator(char c)
{
    return c == '/';
}

bool myco_os_path_is_absolute(const char *path)
{
    return path[0] == '/';
}

size_t myco_os_path_root_size(const char *path)
{
    return path[0] == '/';
}

static int join(const char *directory, const char *name, char path[MYCO_OS_PATH_MAX])
{
    int size =
        snprintf(path, MYCO_OS_PATH_MAX, "%s%s%s", directory, *directory && *name ? "/" : "", name);
    return size < MYCO_OS_PATH_MAX ? 0 : -ENAMETOOLONG;
}

int myco_os_absolute_path(const char *path, char absolute[MYCO_OS_PATH_MAX])
{
    char directory[MYCO_OS_PATH_MAX] = "";
    if (path[0] != '/' && !getcwd(directory, sizeof directory)) return -errno;
    return join(directory, path, absolute);
}

int myco_os_real_path(const char *path, char real[MYCO_OS_PATH_MAX])
{
    return realpath(path, real) ? 0 : -errno;
}

int myco_os_temp_dir(char path[MYCO_OS_PATH_MAX])
{
    const char *directory = myco_os_secure_getenv("TMPDIR");
    return join(directory && *directory ? directory : "/tmp", "", path);
}

bool myco_os_program_path(char *path, size_t size)
{
#if defined(__APPLE__)
    char launched[MYCO_OS_PATH_MAX], real[MYCO_OS_PATH_MAX];
    uint32_t capacity = sizeof launched;
    return _NSGetExecutablePath(launched, &capacity) == 0 && realpath(launched, real) &&
           (size_t)snprintf(path, size, "%s", real) < size;
#else
    ssize_t length = readlink("/proc/self/exe", path, size);
    if (length <= 0 || (size_t)length == size) return false;
    path[length] = '\0';
    return true;
#endif
}

int myco_os_image_path(const void *address, char path[MYCO_OS_PATH_MAX])
{
    Dl_info image;
    if (!dladdr(address, &image) || !image.dli_fname) return -ENOENT;
    return myco_os_real_path(image.dli_fname, path);
}

/* /proc/self/fd gives any directory a short name (lua/mycorrizal/io/local_socket.lua). */
size_t myco_os_socket_path_max(void)
{
    return access("/proc/self/fd", X_OK) == 0 ? MYCO_OS_PATH_MAX
                                              : sizeof((struct sockaddr_un){0}).sun_path;
}
