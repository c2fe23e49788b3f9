/* See shell.h. */
#include "platform/shell.h"

#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#if defined(__APPLE__) /* Only a program, not a shared library, can refer to `environ`. */
#include <crt_externs.h>
#define environ (*_NSGetEnviron())
#else
extern char **environ; /* NOLINT(readability-redundant-declaration): only glibc declares it. */
#endif

/* Spawns the shell, with `fd` (unless -1) as its descriptor `child_fd`. */
static int spawn_shell(struct myco_os_shell *shell, const char *command, int fd, int child_fd)
{
    const char *argv[] = {"sh", "-c", command, NULL};
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t empty_mask;
    pid_t pid = -1;
    sigemptyset(&empty_mask);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &empty_mask);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    posix_spawn_file_actions_init(&actions);
    int rc = fd < 0 ? 0 : posix_spawn_file_actions_adddup2(&actions, fd, child_fd);
    if (rc == 0) rc = posix_spawn(&pid, "/bin/sh", &actions, &attributes, (char **)argv, environ);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    shell->process = pid;
    return rc;
}

static int spawn_piped(struct myco_os_shell *shell, const char *command, const char *mode)
{
    int pipe_fds[2], child_fd = *mode == 'r' ? STDOUT_FILENO : STDIN_FILENO;
    int rc = -uv_pipe(pipe_fds, 0, 0); /* Both ends are closed on exec. */
    if (rc) return rc;
    int child_end = pipe_fds[child_fd], parent_end = pipe_fds[!child_fd];
    shell->stream = fdopen(parent_end, mode);
    rc = shell->stream ? spawn_shell(shell, command, child_end, child_fd) : errno;
    close(child_end);
    if (!shell->stream)
        close(parent_end);
    else if (rc)
        fclose(shell->stream);
    return rc;
}

int myco_os_shell_start(struct myco_os_shell *shell, const char *command, const char *mode)
{
    *shell = (struct myco_os_shell){0};
    return mode ? spawn_piped(shell, command, mode) : spawn_shell(shell, command, -1, -1);
}

int myco_os_shell_wait(struct myco_os_shell *shell)
{
    int status;
    if (shell->stream) fclose(shell->stream);
    while (waitpid((pid_t)shell->process, &status, 0) < 0)
        if (errno != EINTR) return errno;
    shell->is_signaled = WIFSIGNALED(status);
    shell->status = shell->is_signaled ? WTERMSIG(status) : WEXITSTATUS(status);
    return 0;
}
