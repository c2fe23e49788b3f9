/* The process's file descriptors: their limit, and what a forked child does with them. Windows has
 * neither a limit nor fork(). Errors are libuv's negative codes. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define MYCO_OS_DESCRIPTORS_UNLIMITED UINT64_MAX

/* Opens the null device in place of a closed stdin, stdout or stderr. */
int myco_os_open_standard_descriptors(void);

/* Returns whether an event loop could open the descriptors that it needs. */
bool myco_os_has_descriptors_for_loop(void);

/* Raises the limit on open descriptors by up to `increase`, which may be 0, and returns it. */
uint64_t myco_os_raise_descriptor_limit(unsigned increase);

/* Makes a forked child of the host release a socket or file lock. A child that does not call exec
 * would otherwise keep it, and prevent the node from restarting. Any thread may call this. A
 * negative descriptor is ignored, and a closed one need not be unregistered. */
void myco_os_close_on_fork(intptr_t descriptor);

/* Makes each forked child restore SIGPIPE (sigpipe.h), and then call `in_child`, which may use only
 * async-signal-safe functions. Call this once per function. */
void myco_os_handle_forks(void (*in_child)(void));
