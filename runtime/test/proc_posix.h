/* The POSIX part of proc_kit.h. */
#pragma once

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>
#ifdef __linux__
#include <sys/prctl.h>
#endif

static inline void proc_pipe(int ends[2])
{
    if (pipe(ends) || fcntl(ends[0], F_SETFD, FD_CLOEXEC) || fcntl(ends[1], F_SETFD, FD_CLOEXEC))
        bail_out("cannot create a pipe");
}

/* Under qemu-user, a program for the same CPU needs the emulator too. TEST_EMULATOR is its command. */
static inline void proc_exec(const char *const argv[])
{
    const char *words[64] = {"/bin/sh", "-c", "exec $TEST_EMULATOR \"$@\"", "sh"};
    if (getenv("TEST_EMULATOR")) {
        for (size_t i = 0; argv[i] && i + 5 < sizeof words / sizeof *words; i++)
            words[i + 4] = argv[i];
        argv = words;
    }
    execv(argv[0], (char **)(uintptr_t)argv);
}

static inline void proc_spawn(struct proc *proc, const char *const argv[], const int stdio[3])
{
    pid_t parent = getpid();
    proc->pid = fork();
    if (proc->pid < 0) bail_out("cannot start %s", argv[0]);
    if (proc->pid > 0) return;
#ifdef __linux__
    prctl(PR_SET_PDEATHSIG, SIGKILL);
#endif
    if (getppid() != parent) _exit(127);
    for (int i = 0; i < 3; i++) dup2(stdio[i], i);
    proc_exec(argv);
    _exit(127);
}

static inline size_t proc_read(struct proc *proc, char *bytes, size_t size, unsigned within_ms)
{
    struct pollfd wait = {.fd = proc->out, .events = POLLIN};
    ssize_t count = poll(&wait, 1, (int)within_ms) > 0 ? read(proc->out, bytes, size) : 0;
    return count > 0 ? (size_t)count : 0;
}

static inline bool proc_collect(struct proc *proc, int *status)
{
    int how = 0;
    if (waitpid(proc->pid, &how, WNOHANG) == 0) return false;
    *status = WIFEXITED(how) ? WEXITSTATUS(how) : -WTERMSIG(how);
    return true;
}

static inline void proc_terminate(int pid)
{
    kill(pid, SIGKILL);
}

static inline void proc_request_stop(struct proc *proc)
{
    kill(proc->pid, SIGTERM);
}

/* Waits, because the threads may run for a while after kill() has returned. */
static inline bool proc_suspend(struct proc *proc)
{
    int how;
    return kill(proc->pid, SIGSTOP) == 0 && waitpid(proc->pid, &how, WUNTRACED) == proc->pid &&
           WIFSTOPPED(how);
}
