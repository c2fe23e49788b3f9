/* What tests need from the operating system, on every system. Each function bails out if it fails.
 * proc_kit.h has child processes, and platform/socket.h has sockets. */
#pragma once

#include <inttypes.h>

#include "platform/clock.h"
#include "platform/file.h"
#include "platform/path.h"
#include "platform/thread.h"
#include "tap.h"

#define KIT_WAIT_MS 30000 /* A test gives up after this time. */

/* ── Files ── */

static char kit_root[72];

static inline void kit_remove_tree(const char *path);

static inline int kit_remove_entry(const char *name, void *directory)
{
    char path[MYCO_OS_PATH_MAX];
    if (snprintf(path, sizeof path, "%s/%s", (char *)directory, name) < (int)sizeof path)
        kit_remove_tree(path);
    return 0;
}

/* Removes as much as it can. Does not follow links. */
static inline void kit_remove_tree(const char *path)
{
    if (myco_os_remove(path) == 0) return;
    myco_os_list(path, kit_remove_entry, (void *)(uintptr_t)path);
    myco_os_remove(path);
}

static inline void kit_clean(void)
{
    if (kit_root[0]) kit_remove_tree(kit_root);
}

/* Returns the test's temporary directory, which is removed at exit. */
static inline const char *kit_folder(void)
{
    char parent[MYCO_OS_PATH_MAX] = "/tmp"; /* macOS's TMPDIR is too long for socket paths. */
    uint32_t number;
    if (kit_root[0]) return kit_root;
#ifdef _WIN32
    myco_os_temp_dir(parent);
#endif
    myco_os_random(&number, sizeof number);
    int size = snprintf(kit_root, sizeof kit_root, "%s/myco-test-%08" PRIx32, parent, number);
    if (size >= (int)sizeof kit_root || myco_os_make_directory(kit_root, MYCO_OS_PRIVATE) < 0)
        bail_out("cannot create a directory in %s", parent);
    atexit(kit_clean);
    return kit_root;
}

/* Returns the path of `name` in the temporary directory. */
static inline const char *kit_path(const char *name, char path[160])
{
    snprintf(path, 160, "%s/%.80s", kit_folder(), name);
    return path;
}

static inline bool kit_exists(const char *path)
{
    return myco_os_check_access(path, 0) == 0;
}

/* Creates or replaces a file, and returns `path`. */
static inline const char *kit_write_file(const char *path, const char *text)
{
    int fd = myco_os_file_open(path, MYCO_OS_WRITE | MYCO_OS_CREATE | MYCO_OS_TRUNCATE);
    if (fd < 0 || myco_os_file_write(fd, text, strlen(text)) < 0) bail_out("cannot write %s", path);
    myco_os_file_close(fd);
    return path;
}

/* ── Time, threads and random numbers ── */

static inline uint64_t kit_now_ms(void)
{
    return myco_os_monotonic_ns() / 1000000;
}

static inline void kit_sleep_ms(unsigned ms)
{
    myco_os_sleep_us(ms * 1000);
}

/* Starts a thread, for myco_thread_join(). */
static inline myco_thread kit_thread(void *(*run)(void *data), void *data)
{
    myco_thread thread;
    if (myco_thread_start(&thread, run, data)) bail_out("cannot start a thread");
    return thread;
}

/* Returns the next of a sequence of numbers below 2^31 that is the same on every system. */
static inline int kit_random(unsigned *seed)
{
    *seed = *seed * 747796405u + 2891336453u;
    return (int)(((*seed ^ *seed >> 15) * 2246822519u) >> 1);
}
