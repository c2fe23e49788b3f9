/* The limits of Linux's control groups. Only tests use this directly. */
#pragma once

#include <stdint.h>

/* Returns the lowest memory limit of a process's cgroups (version 1 or 2) and their ancestors, or
 * UINT64_MAX. In version 2, memory.high counts as well as memory.max. `cgroup_file` is the path of
 * /proc/PID/cgroup, and `mount` is the mount point of the cgroup file system. */
uint64_t myco_memory_cgroup_limit(const char *cgroup_file, const char *mount);
