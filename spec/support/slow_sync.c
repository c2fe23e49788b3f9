/* For LD_PRELOAD. While the file that SLOW_SYNC_FILE names holds a number, each sync takes that
 * many milliseconds longer. The file is read again during the wait, so removing it ends a hang.
 * If SLOW_SYNC_MATCH is set, only paths that contain it are affected. */
#define _GNU_SOURCE
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STEP_MS 20

static long delay_ms(void)
{
    char line[32];
    const char *path = getenv("SLOW_SYNC_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    if (!file) return 0;
    long ms = fgets(line, sizeof line, file) ? strtol(line, NULL, 10) : 0;
    fclose(file);
    return ms;
}

static bool is_affected(int fd)
{
    char link[32], path[4096] = "";
    const char *match = getenv("SLOW_SYNC_MATCH");
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return !match || (readlink(link, path, sizeof path - 1) > 0 && strstr(path, match));
}

static int sync_slowly(long call, int fd)
{
    if (!is_affected(fd)) return (int)syscall(call, fd);
    for (long waited_ms = 0; waited_ms < delay_ms(); waited_ms += STEP_MS) usleep(STEP_MS * 1000);
    return (int)syscall(call, fd);
}

int fsync(int fd)
{
    return sync_slowly(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    return sync_slowly(SYS_fdatasync, fd);
}
