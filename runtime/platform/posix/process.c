/* See process.h. */
#include "platform/process.h"

#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "platform/descriptors.h"

const bool myco_os_is_windows = false;

int myco_os_program_init(int *argc, char ***argv)
{
    (void)argc, (void)argv;
#if defined(__APPLE__)
    myco_os_raise_descriptor_limit(4096);
#endif
    return 0;
}

/* Fills the descriptor with /dev/null, opened in the wrong direction. */
void myco_os_reserve_closed_stdio(void)
{
    for (int standard = STDIN_FILENO; standard <= STDOUT_FILENO; standard++) {
        if (fcntl(standard, F_GETFD) >= 0) continue;
        /* If this fails, myco_descriptors_ensure_standard() later reports the error. */
        if (open("/dev/null", standard == STDIN_FILENO ? O_WRONLY : O_RDONLY) < 0) return;
    }
}

const char *myco_os_getenv(const char *name)
{
    return getenv(name);
}

const char *myco_os_secure_getenv(const char *name)
{
#if defined(__linux__)
    return secure_getenv(name);
#else
    return issetugid() ? NULL : getenv(name);
#endif
}

void myco_os_exit_now(int status)
{
    _exit(status);
}

void myco_os_kill_self(void)
{
    kill(getpid(), SIGKILL);
    for (;;) pause();
}
