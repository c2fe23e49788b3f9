/* The environment of a process whose footprint is measured. The process loads this library twice:
 * with LD_PRELOAD, and as the Lua module that probe_api.lua describes.
 *
 * Time is virtual. It advances by a microsecond for each reading, and it skips to the event loop's
 * next timer when the whole process is idle. So timeouts and periodic work do not depend on the load
 * of the machine, and waiting costs little. All nodes and clients must share the main thread's loop.
 *
 * Writes to a data directory or an object store are counted, and the data directories can be full.
 * That needs no privileges. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <limits.h>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>
#include <zstd.h>

#define THREADS_MAX     128
#define DESCRIPTORS_MAX 1024
#define YIELDS_MAX      20
#define BLOCK_BYTES     4096
#define DISK_BYTES      (UINT64_C(64) << 30)
#define SECOND_US       UINT64_C(1000000)
/* Both clocks are far ahead of the kernel's, so that a thread's timed wait never ends early. */
#define MONOTONIC_START_US (UINT64_C(400) * 86400 * SECOND_US * 10)
#define WALL_START_US      (UINT64_C(2114380800) * SECOND_US) /* 2037-01-01 */

#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

enum place { ELSEWHERE, JOURNAL, DISK, STORE, PLACE_COUNT };

static _Atomic uint64_t busy_us, skipped_us, written_bytes[PLACE_COUNT];
static _Atomic bool is_disk_full;
static unsigned step_ms = 1;

/* ── Time ── */

static struct timespec read_clock(clockid_t clock)
{
    uint64_t us = ++busy_us;
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)
        us += skipped_us + WALL_START_US;
    else if (clock >= 0 && clock != CLOCK_THREAD_CPUTIME_ID && clock != CLOCK_PROCESS_CPUTIME_ID)
        us += skipped_us + MONOTONIC_START_US;
    return (struct timespec){(time_t)(us / SECOND_US), (long)(us % SECOND_US) * 1000};
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    *now = read_clock(clock);
    return 0;
}

int gettimeofday(struct timeval *now, void *zone)
{
    (void)zone;
    struct timespec wall = read_clock(CLOCK_REALTIME);
    *now = (struct timeval){wall.tv_sec, wall.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *out)
{
    time_t now = read_clock(CLOCK_REALTIME).tv_sec;
    if (out) *out = now;
    return now;
}

/* Without the name of the kernel's clock source, a node does not use the CPU's counter. */
static FILE *open_file(__typeof__(&fopen) next, const char *path, const char *mode)
{
    return next(strstr(path, "/clocksource/") ? "/dev/null" : path, mode);
}

FILE *fopen(const char *path, const char *mode)
{
    return open_file(NEXT(fopen), path, mode);
}

FILE *fopen64(const char *path, const char *mode)
{
    return open_file(NEXT(fopen64), path, mode);
}

/* The status files of the threads other than the main one. */
static struct {
    int files[THREADS_MAX], count;
    nlink_t directory_links; /* Changes with the number of threads. */
} threads;

static void list_threads(nlink_t directory_links)
{
    char path[PATH_MAX];
    DIR *directory = opendir("/proc/self/task");
    if (!directory) abort();
    while (threads.count) close(threads.files[--threads.count]);
    for (const struct dirent *entry; (entry = readdir(directory));) {
        if (entry->d_name[0] == '.' || atoi(entry->d_name) == getpid()) continue;
        if (threads.count == THREADS_MAX) abort();
        snprintf(path, sizeof path, "%s/stat", entry->d_name);
        threads.files[threads.count++] = openat(dirfd(directory), path, O_RDONLY | O_CLOEXEC);
    }
    closedir(directory);
    threads.directory_links = directory_links;
}

static bool are_other_threads_asleep(void)
{
    struct stat directory;
    if (stat("/proc/self/task", &directory)) abort();
    if (directory.st_nlink != threads.directory_links) list_threads(directory.st_nlink);
    for (int i = 0; i < threads.count; i++) {
        char status[64] = "";
        bool has_ended = pread(threads.files[i], status, sizeof status - 1, 0) <= 0;
        if (has_ended) threads.directory_links = 0;
        if (!strstr(status, ") S ")) return false;
    }
    return true;
}

static bool is_tcp[DESCRIPTORS_MAX];

int setsockopt(int fd, int level, int name, const void *value, socklen_t size)
{
    if (level == IPPROTO_TCP && fd >= 0 && fd < DESCRIPTORS_MAX) is_tcp[fd] = true;
    return (int)syscall(SYS_setsockopt, fd, level, name, value, size);
}

/* TCP can hold data back until one of the kernel's timers expires, and those run in real time. */
static bool has_unsent_data(void)
{
    for (int fd = 0; fd < DESCRIPTORS_MAX; fd++) {
        int size = 0;
        if (is_tcp[fd] && ioctl(fd, SIOCOUTQNSD, &size)) is_tcp[fd] = false;
        if (size) return true;
    }
    return false;
}

static int poll_events(int epoll, struct epoll_event *events, int count, int timeout_ms)
{
    return (int)syscall(SYS_epoll_pwait, epoll, events, count, timeout_ms, NULL, 0);
}

static int wait_or_skip(int epoll, struct epoll_event *events, int count, int timeout_ms)
{
    int found = poll_events(epoll, events, count, 0);
    for (int attempt = 0; !found && !are_other_threads_asleep(); attempt++) {
        sched_yield();
        found = poll_events(epoll, events, count, attempt >= YIELDS_MAX);
    }
    if (!found) found = poll_events(epoll, events, count, has_unsent_data() ? timeout_ms : 0);
    if (found) return found;
    uint64_t step_us = step_ms * UINT64_C(1000), now_us = busy_us + skipped_us;
    uint64_t due_ms = now_us / 1000 + (uint64_t)timeout_ms;
    skipped_us += (due_ms + step_ms - 1) / step_ms * step_us - now_us;
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms)
{
    if (timeout_ms <= 0) return poll_events(epoll, events, count, timeout_ms);
    CALLGRIND_TOGGLE_COLLECT;
    int found = wait_or_skip(epoll, events, count, timeout_ms);
    CALLGRIND_TOGGLE_COLLECT;
    return found;
}

int epoll_pwait(
    int epoll, struct epoll_event *events, int count, int timeout_ms, const sigset_t *mask)
{
    if (mask) abort(); /* Only libuv's profiling mode passes one. */
    return epoll_wait(epoll, events, count, timeout_ms);
}

/* ── Files ── */

static enum place find_place(int fd, struct stat *status)
{
    char link[64], path[PATH_MAX] = "";
    if (fstat(fd, status) || !S_ISREG(status->st_mode)) return ELSEWHERE;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0) abort();
    if (!strstr(path, ".myco/")) return strstr(path, ".store/") ? STORE : ELSEWHERE;
    return strstr(path, "/journal/") && strstr(path, ".log") ? JOURNAL : DISK;
}

/* A full disk accepts only writes to space that the file has already. */
static bool lacks_space(enum place place, const struct stat *status, off_t end)
{
    bool is_refused = is_disk_full && (place == JOURNAL || place == DISK) &&
                      end > status->st_size && end > status->st_blocks * 512 - BLOCK_BYTES;
    if (is_refused) errno = ENOSPC;
    return is_refused;
}

static bool is_preallocation(const char *bytes, size_t size)
{
    return size >= BLOCK_BYTES && !bytes[0] && !memcmp(bytes, bytes + 1, size - 1);
}

/* `offset` is -1 for the file's position. */
static ssize_t write_and_count(int fd, const void *bytes, size_t size, off_t offset)
{
    struct stat status;
    enum place place = find_place(fd, &status);
    if (place && lacks_space(place, &status, (offset < 0 ? status.st_size : offset) + (off_t)size))
        return -1;
    ssize_t written = offset < 0 ? syscall(SYS_write, fd, bytes, size)
                                 : syscall(SYS_pwrite64, fd, bytes, size, offset);
    if (written <= 0 || !place) return written;
    if (!is_preallocation(bytes, size)) written_bytes[place] += (uint64_t)written;
    struct timespec now = read_clock(CLOCK_REALTIME); /* File times are the store's clock. */
    if (futimens(fd, (struct timespec[]){now, now})) abort();
    return written;
}

static ssize_t write_unmeasured(int fd, const void *bytes, size_t size, off_t offset)
{
    CALLGRIND_TOGGLE_COLLECT;
    ssize_t written = write_and_count(fd, bytes, size, offset);
    CALLGRIND_TOGGLE_COLLECT;
    return written;
}

ssize_t write(int fd, const void *bytes, size_t size)
{
    return write_unmeasured(fd, bytes, size, -1);
}

ssize_t pwrite(int fd, const void *bytes, size_t size, off_t offset)
{
    return write_unmeasured(fd, bytes, size, offset);
}

int fallocate(int fd, int mode, off_t offset, off_t size)
{
    struct stat status;
    enum place place = find_place(fd, &status);
    if (lacks_space(place, &status, offset + size)) return -1;
    return (int)syscall(SYS_fallocate, fd, mode, offset, size);
}

int fstatvfs(int fd, struct statvfs *status)
{
    (void)fd;
    fsblkcnt_t blocks = DISK_BYTES / BLOCK_BYTES, free_blocks = is_disk_full ? 0 : blocks;
    *status = (struct statvfs){.f_bsize = BLOCK_BYTES,
        .f_frsize = BLOCK_BYTES,
        .f_blocks = blocks,
        .f_bfree = free_blocks,
        .f_bavail = free_blocks};
    return 0;
}

/* No scenario cuts the power. */
int fsync(int fd)
{
    (void)fd;
    return 0;
}

int fdatasync(int fd) __attribute__((alias("fsync")));
ssize_t pwrite64(int, const void *, size_t, off64_t) __attribute__((alias("pwrite")));
int fallocate64(int, int, off64_t, off64_t) __attribute__((alias("fallocate")));
int fstatvfs64(int, struct statvfs64 *) __attribute__((alias("fstatvfs")));

/* ── The Lua module ── */

static int get_written(lua_State *lua)
{
    lua_pushinteger(lua, (lua_Integer)(written_bytes[JOURNAL] + written_bytes[DISK]));
    lua_pushinteger(lua, (lua_Integer)written_bytes[STORE]);
    lua_pushinteger(lua, (lua_Integer)written_bytes[JOURNAL]);
    return 3;
}

static int set_disk_full(lua_State *lua)
{
    is_disk_full = lua_toboolean(lua, 1);
    return 0;
}

static int set_time_step(lua_State *lua)
{
    step_ms = (unsigned)luaL_checkinteger(lua, 1);
    return 0;
}

static int set_ballast(lua_State *lua)
{
    static void *ballast;
    static size_t size;
    if (size) munmap(ballast, size);
    size = (size_t)luaL_checkinteger(lua, 1);
    if (!size) return 0;
    ballast =
        mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
    return ballast == MAP_FAILED ? luaL_error(lua, "cannot allocate the ballast") : 0;
}

/* Appends what the bytes decompress to, up to the end of their first frame or the first error. */
static void add_frame(luaL_Buffer *plain, ZSTD_DCtx *context, ZSTD_inBuffer in)
{
    ZSTD_DCtx_reset(context, ZSTD_reset_session_only);
    for (bool has_more = true; has_more;) {
        ZSTD_outBuffer out = {luaL_prepbuffsize(plain, ZSTD_BLOCKSIZE_MAX), ZSTD_BLOCKSIZE_MAX, 0};
        size_t result = ZSTD_decompressStream(context, &out, &in);
        luaL_addsize(plain, out.pos);
        has_more = result && !ZSTD_isError(result) && out.pos;
    }
}

static int decompress_frames(lua_State *lua)
{
    size_t size;
    const char *at = luaL_checklstring(lua, 1, &size), *end = at + size;
    luaL_Buffer plain;
    ZSTD_DCtx *context = ZSTD_createDCtx();
    luaL_buffinit(lua, &plain);
    for (; (at = memmem(at, (size_t)(end - at), "\x28\xb5\x2f\xfd", 4)); at++)
        add_frame(&plain, context, (ZSTD_inBuffer){at, (size_t)(end - at), 0});
    ZSTD_freeDCtx(context);
    luaL_pushresult(&plain);
    return 1;
}

static int start_counting(lua_State *lua)
{
    (void)lua;
    CALLGRIND_START_INSTRUMENTATION;
    CALLGRIND_ZERO_STATS;
    return 0;
}

static int dump_counts(lua_State *lua)
{
    (void)lua;
    CALLGRIND_DUMP_STATS;
    return 0;
}

static int stop_counting(lua_State *lua)
{
    (void)lua;
    CALLGRIND_STOP_INSTRUMENTATION;
    return 0;
}

int luaopen_probe(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"written", get_written}, {"set_disk_full", set_disk_full},
        {"set_time_step", set_time_step}, {"set_ballast", set_ballast},
        {"decompress_frames", decompress_frames}, {"start_counting", start_counting},
        {"dump_counts", dump_counts}, {"stop_counting", stop_counting}, {NULL, NULL}};
    luaL_newlib(lua, functions);
    return 1;
}
