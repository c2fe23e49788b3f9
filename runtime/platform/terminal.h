/* What pulse's binding of libedit needs from the terminal. libedit exists only on POSIX systems;
 * without it, pulse uses an editor that is written in Lua on libuv's terminal handles. */
#pragma once

#include <stdbool.h>

bool myco_os_stdout_is_terminal(void);

/* Changes nothing unless standard output is a terminal that knows its size. */
void myco_os_terminal_size(int *columns, int *rows);

/* Calls `enter_mode`, which changes the terminal's mode. Until the signals are released, one that
 * ends or stops the process first restores the mode and prints `leave`. If the process continues,
 * it returns to the changed mode and prints `enter`. SIGINT also interrupts a read. */
void myco_os_terminal_catch_signals(void (*enter_mode)(void), const char *enter, const char *leave);
void myco_os_terminal_release_signals(void);

bool myco_os_stdin_has_input(void);

/* Reads one byte of standard input, without buffering. Returns false if none is pending. */
bool myco_os_stdin_take_byte(char *byte);

/* Switches the calling thread to the locale that setlocale() has set. Pass the result to
 * myco_restore_locale(). */
struct myco_locale *myco_os_use_program_locale(void);
