/* The system calls of events.c. The Go package is compiled outside the library's source tree, so it
 * cannot use runtime/platform/. Go chooses system_windows.c or system_posix.c. */
#ifndef MYCO_GO_SYSTEM_H
#define MYCO_GO_SYSTEM_H

#include <stdbool.h>
#include <stdint.h>

/* Returns NULL if memory is exhausted. */
struct mygo_mutex *mygo_mutex_new(void);
void mygo_mutex_free(struct mygo_mutex *mutex);
void mygo_mutex_lock(struct mygo_mutex *mutex);
void mygo_mutex_unlock(struct mygo_mutex *mutex);

/* Writes one byte to a pipe, given as Go's File.Fd() returns it. */
bool mygo_write_byte(uintptr_t pipe);

#endif
