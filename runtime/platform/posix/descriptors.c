/* See descriptors.h. The device and inode of a descriptor reveal that its number was reused. */
#include "platform/descriptors.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "platform/race_detector.h"
#include "platform/sigpipe.h"
#include "platform/thread.h"

#define LOOP_FD_COUNT   8     /* An event loop of libuv needs six, and two are spare. */
#define TRACKED_FDS_MAX 65536 /* Higher descriptors stay open in a forked child. */
#define HASH_FACTOR     0x9e3779b97f4a7c15

/* Per descriptor, its file_identity(), or 0. Atomic. Unused pages cost no memory. */
static uint64_t identities[TRACKED_FDS_MAX];
static int highest_fd; /* atomic */

int myco_os_open_standard_descriptors(void)
{
    for (int standard = STDIN_FILENO; standard <= STDERR_FILENO; standard++) {
        if (fcntl(standard, F_GETFD) >= 0) continue;
        int fd = open("/dev/null", O_RDWR); /* Gets the lowest free fd. No CLOEXEC, like stdio. */
        if (fd < 0) return -errno;
        if (fd > STDERR_FILENO) close(fd); /* Another thread has opened that descriptor first. */
    }
    return 0;
}

bool myco_os_has_descriptors_for_loop(void)
{
    int probes[LOOP_FD_COUNT], count = 0;
    while (count < LOOP_FD_COUNT && (probes[count] = fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 0)) >= 0)
        myco_race_forget_descriptor(probes[count++]);
    bool is_exhausted = count < LOOP_FD_COUNT && errno == EMFILE;
    while (count > 0) close(probes[--count]);
    return !is_exhausted;
}

uint64_t myco_os_raise_descriptor_limit(unsigned increase)
{
    struct rlimit limit = {0};
    rlim_t headroom =
        increase && getrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit.rlim_max - limit.rlim_cur : 0;
    /* macOS has a maximum of its own. Older versions reject a higher limit. Newer ones accept it,
     * and only getdtablesize() shows what they enforce. */
    for (rlim_t step = headroom < increase ? headroom : increase; step > 0; step /= 2) {
        struct rlimit raised = {limit.rlim_cur + step, limit.rlim_max};
        if (setrlimit(RLIMIT_NOFILE, &raised) == 0) break;
    }
    return (uint64_t)getdtablesize();
}

/* IP sockets have no inode on macOS. The registered ones are bound, so their address is used. */
static uint64_t file_identity(int fd)
{
    struct stat file;
    uint64_t address[4] = {0}; /* Fits a struct sockaddr_in6. */
    socklen_t size = sizeof address;
    if (fstat(fd, &file) != 0) return 0;
    if (file.st_ino == 0 && getsockname(fd, (struct sockaddr *)address, &size) != 0) return 0;
    uint64_t hash = (uint64_t)file.st_dev * HASH_FACTOR + (uint64_t)file.st_ino;
    for (size_t i = 0; i < 4; i++) hash = hash * HASH_FACTOR + address[i];
    return hash << 1 | 1;
}

/* Replaces each registered descriptor with an unconnected socket, so that closing or polling its
 * number is harmless. */
static void release_descriptors(void)
{
    int placeholder_fd = -1;
    for (int fd = 0; fd <= highest_fd; fd++) {
        if (identities[fd] == 0 || file_identity(fd) != identities[fd]) continue;
        if (placeholder_fd < 0) placeholder_fd = socket(AF_UNIX, SOCK_DGRAM, 0);
        if (placeholder_fd < 0 || dup2(placeholder_fd, fd) < 0 ||
            fcntl(fd, F_SETFD, FD_CLOEXEC) < 0)
            close(fd);
        identities[fd] = 0;
    }
    if (placeholder_fd >= 0) close(placeholder_fd);
}

/* Each module has its own copy of this file, and so needs its own handler. */
static void register_release(void)
{
    pthread_atfork(NULL, NULL, release_descriptors);
}

void myco_os_close_on_fork(intptr_t descriptor)
{
    static myco_once once = MYCO_ONCE_INIT;
    if (descriptor < 0 || descriptor >= TRACKED_FDS_MAX) return;
    myco_call_once(&once, register_release);
    int fd = (int)descriptor, old_highest = __atomic_load_n(&highest_fd, __ATOMIC_RELAXED);
    __atomic_store_n(&identities[fd], file_identity(fd), __ATOMIC_RELAXED);
    while (fd > old_highest && !__atomic_compare_exchange_n(&highest_fd, &old_highest, fd, false,
                                   __ATOMIC_RELAXED, __ATOMIC_RELAXED))
        continue;
}

void myco_os_handle_forks(void (*in_child)(void))
{
    pthread_atfork(NULL, NULL, myco_os_sigpipe_unprotect_thread);
    pthread_atfork(NULL, NULL, in_child);
}
