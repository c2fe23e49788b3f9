/* Reads memory usage and limits from /proc, the cgroup file system and getrlimit(). */
#include <limits.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "platform/linux/cgroup.h"
#include "platform/memory.h"

enum {
    STATM_MAPPED,
    STATM_RESIDENT,
    STATM_SHARED,
    STATM_TEXT,
    STATM_LIB,
    STATM_DATA,
    STATM_FIELDS
};

static bool read_first_line(const char *path, char *line, int size)
{
    FILE *file = fopen(path, "re");
    if (!file) return false;
    bool has_line = fgets(line, size, file) != NULL;
    fclose(file);
    return has_line;
}

/* Returns the minimum of `limit` and the limit file `name` of `group` and each of its ancestors. */
static uint64_t lowest_cgroup_limit(
    uint64_t limit, const char *mount, const char *group, const char *name)
{
    for (int length = (int)strlen(group); length >= 0; length--) {
        char path[PATH_MAX], line[32];
        if (group[length] != '/' && group[length] != 0) continue;
        int size = snprintf(path, sizeof path, "%s%.*s/%s", mount, length, group, name);
        bool found = size < (int)sizeof path && read_first_line(path, line, sizeof line);
        uint64_t value = found ? strtoull(line, NULL, 10) : 0; /* "max" (no limit) parses as 0. */
        if (value && value < limit) limit = value;
    }
    return limit;
}

uint64_t myco_memory_cgroup_limit(const char *cgroup_file, const char *mount)
{
    static const char v1[] = ":memory:", v2[] = "0::";
    uint64_t limit_bytes = UINT64_MAX;
    char line[PATH_MAX / 2], v1_mount[PATH_MAX / 2];
    FILE *file = fopen(cgroup_file, "re");
    if (!file) return limit_bytes;
    snprintf(v1_mount, sizeof v1_mount, "%s/memory", mount);
    while (fgets(line, sizeof line, file)) {
        line[strcspn(line, "\n")] = 0;
        char *pos = strstr(line, v1);
        if (pos)
            limit_bytes = lowest_cgroup_limit(
                limit_bytes, v1_mount, pos + strlen(v1), "memory.limit_in_bytes");
        if (strncmp(line, v2, strlen(v2)) != 0) continue;
        limit_bytes = lowest_cgroup_limit(limit_bytes, mount, line + strlen(v2), "memory.max");
        /* Above memory.high, the kernel throttles the process so much that it loses its leases. */
        limit_bytes = lowest_cgroup_limit(limit_bytes, mount, line + strlen(v2), "memory.high");
    }
    fclose(file);
    return limit_bytes;
}

uint64_t myco_os_available_memory(void)
{
    uint64_t physical_bytes = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
    uint64_t cgroup_limit = myco_memory_cgroup_limit("/proc/self/cgroup", "/sys/fs/cgroup");
    uint64_t bytes = cgroup_limit < physical_bytes ? cgroup_limit : physical_bytes;
    /* A 32-bit process has about 3 GiB of addresses, and code and thread stacks use some of them. */
    return bytes < PTRDIFF_MAX ? bytes : PTRDIFF_MAX;
}

static void update_if_closer_to_limit(
    struct myco_memory_usage *usage, uint64_t used, rlim_t limit, const char *source)
{
    if (limit == RLIM_INFINITY || limit == 0) return;
    if ((double)used / (double)limit > (double)usage->used / (double)usage->limit)
        *usage = (struct myco_memory_usage){used, limit, source};
}

bool myco_memory_measure(uint64_t limit, struct myco_memory_usage *usage)
{
    char line[160], *pos = line;
    uint64_t bytes[STATM_FIELDS], page_size = (uint64_t)sysconf(_SC_PAGESIZE);
    struct rlimit rlimit;
    if (!read_first_line("/proc/self/statm", line, sizeof line)) return false;
    for (int i = 0; i < STATM_FIELDS; i++) bytes[i] = strtoull(pos, &pos, 10) * page_size;
    *usage =
        (struct myco_memory_usage){bytes[STATM_RESIDENT] - bytes[STATM_SHARED], limit, "--memory"};
    if (!limit) return true;
    if (getrlimit(RLIMIT_AS, &rlimit) == 0)
        update_if_closer_to_limit(usage, bytes[STATM_MAPPED], rlimit.rlim_cur, "ulimit -v");
    if (getrlimit(RLIMIT_DATA, &rlimit) == 0)
        update_if_closer_to_limit(usage, bytes[STATM_DATA], rlimit.rlim_cur, "ulimit -d");
    return true;
}

void myco_memory_trim(void)
{
#ifdef __GLIBC__
    malloc_trim(0);
#endif
}
