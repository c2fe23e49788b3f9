/* The running process: its arguments, environment and standard streams. All strings are UTF-8.
 * Errors are negative UV_E… codes. */
#pragma once

#include <stdbool.h>

extern const bool myco_os_is_windows;

/* Prepares one of the project's own programs; the library never calls this. Converts the arguments
 * to UTF-8. Standard input and output then transfer bytes unchanged, and a terminal displays UTF-8
 * and ANSI escape sequences. On macOS, it raises the limit of 256 open files. */
int myco_os_program_init(int *argc, char ***argv);

/* If stdin or stdout is closed, reserves its descriptor in such a way that I/O on it still fails.
 * A program thus does not report success for output that it discarded. */
void myco_os_reserve_closed_stdio(void);

/* Returns an environment variable, or NULL. The string is valid until the variable is changed. */
const char *myco_os_getenv(const char *name);

/* Like myco_os_getenv(), but returns NULL in a program that has more privileges than its caller
 * (setuid). Use it for variables that select code to load. */
const char *myco_os_secure_getenv(const char *name);

/* Exits without running exit handlers, or the cleanup of libraries, which on Windows _Exit() does
 * run. Those could wait for a lock that a stuck thread holds. */
_Noreturn void myco_os_exit_now(int status);

/* Terminates the process as SIGKILL does: without exit handlers, and without flushing anything. */
_Noreturn void myco_os_kill_self(void);

/* In process 1 of a container, forks and returns in the child. The parent forwards signals, reaps
 * orphans and exits with the child's status. Does nothing in any other process. */
int myco_os_start_reaper(void);
