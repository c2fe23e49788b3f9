/* The functions of path.h that follow from a system's separators and roots. */
#include "platform/path.h"

const char *myco_os_path_name(const char *path)
{
    const char *name = path + myco_os_path_root_size(path);
    for (const char *cursor = name; *cursor; cursor++)
        if (myco_os_is_separator(*cursor)) name = cursor + 1;
    return name;
}
