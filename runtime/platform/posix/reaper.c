/* As process 1, the program forks and works in the child, for two reasons. The kernel discards
 * signals that process 1 does not handle, even that of abort(). And reaping orphans with
 * waitpid(-1) would take the exit status of the program's own children away from libuv. */
#include "platform/process.h"

#include <errno.h>
#include <signal.h>
#include <stdbool.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef __linux__

static void reap_children(pid_t child)
{
    int status;
    for (pid_t exited; (exited = waitpid(-1, &status, WNOHANG)) > 0;)
        if (exited == child)
            _exit(WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status));
}

/* Detects Ctrl-C, which reaches the child directly. A second signal would abort its shutdown. */
static bool is_from_terminal(const siginfo_t *info)
{
    return info->si_signo == SIGINT && info->si_code == SI_KERNEL;
}

static _Noreturn void supervise_child(pid_t child, const sigset_t *signals)
{
    for (;;) {
        siginfo_t info;
        int signal_number = sigwaitinfo(signals, &info);
        if (signal_number == SIGCHLD)
            reap_children(child);
        else if (signal_number > 0 && !is_from_terminal(&info))
            kill(child, signal_number);
    }
}

int myco_os_start_reaper(void)
{
    static const int handled[] = {SIGCHLD, SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGABRT};
    sigset_t signals, previous;
    if (getpid() != 1) return 0;
    sigemptyset(&signals);
    for (size_t i = 0; i < sizeof handled / sizeof *handled; i++) sigaddset(&signals, handled[i]);
    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would discard the child's status. */
    sigprocmask(SIG_BLOCK, &signals, &previous);
    pid_t child = fork();
    if (child > 0) supervise_child(child, &signals);
    int rc = child < 0 ? -errno : 0;
    sigprocmask(SIG_SETMASK, &previous, NULL);
    return rc;
}

#else

int myco_os_start_reaper(void)
{
    return 0; /* Only Linux has PID namespaces. */
}

#endif
