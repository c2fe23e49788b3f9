/* Finds installed files. In an installation and in a build tree alike (cmake/Install.cmake),
 * programs are in PREFIX/bin, and shared objects are in PREFIX/lib or one level below it. */
#include "base/installed_path.h"

#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "platform/path.h"
#include "platform/text.h"

struct path_search {
    const char *name, *probe;
    char *path;
};

/* Returns whether the wanted path exists in the directory `parts` levels above `file`. */
static bool try_ancestor(const char *file, int parts, const struct path_search *search)
{
    const char *dir_end = file + strlen(file);
    while (dir_end && parts-- > 0) dir_end = myco_memrchr(file, '/', (size_t)(dir_end - file));
    if (!dir_end) return false;
    int path_size = snprintf(search->path, MYCO_INSTALLED_PATH_MAX, "%.*s/%s%s",
        (int)(dir_end - file), file, search->name, search->probe);
    if (path_size >= MYCO_INSTALLED_PATH_MAX || access(search->path, R_OK) != 0) return false;
    search->path[(size_t)path_size - strlen(search->probe)] = '\0';
    return true;
}

static bool find_beside_executable(const struct path_search *search)
{
    char file[MYCO_INSTALLED_PATH_MAX];
    return myco_os_program_path(file, sizeof file) && try_ancestor(file, 2, search);
}

static bool find_beside_library(const struct path_search *search)
{
    static const char here; /* Its address lets dladdr() find this shared library. */
    Dl_info library_info;
    if (dladdr(&here, &library_info) == 0 || library_info.dli_fname == NULL) return false;
    char *file = realpath(library_info.dli_fname, NULL);
    if (file == NULL) return false;
    bool is_found = try_ancestor(file, 2, search) || try_ancestor(file, 3, search);
    free(file);
    return is_found;
}

bool myco_installed_path(const char *name, const char *probe, char path[MYCO_INSTALLED_PATH_MAX])
{
    const struct path_search search = {name, probe, path};
    path[0] = '\0';
    return find_beside_executable(&search) || find_beside_library(&search) ||
           try_ancestor(MYCO_PREFIX, 0, &search) || try_ancestor("/usr", 0, &search);
}
