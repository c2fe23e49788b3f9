/* Runs commands with /bin/sh, or with cmd.exe on Windows. system() and popen() would pass the
 * signal mask of the library's threads to the command, system() makes the whole process ignore
 * SIGINT while it waits, and on Windows neither accepts UTF-8. Errors are errno values. */
#pragma once

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

struct myco_os_shell {
    intptr_t process;
    FILE *stream;     /* The caller's end of the pipe, or NULL. */
    int status;       /* After the wait: the exit status, or the number of the signal. */
    bool is_signaled; /* After the wait: a signal terminated the command. */
};

/* Starts `command` with no blocked signals. `mode` is "r" or "w" as in popen(), or NULL for no
 * pipe. Returns 0 or an errno value. After success, call myco_os_shell_wait(). */
int myco_os_shell_start(struct myco_os_shell *shell, const char *command, const char *mode);

/* Closes the pipe, and waits until the command exits. Returns 0 or an errno value. */
int myco_os_shell_wait(struct myco_os_shell *shell);
