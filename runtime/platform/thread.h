/* Threads, mutexes and condition variables. libuv's have no static initialisers, cannot block
 * signals, and would bring <windows.h> into every layer.
 *
 * The header of each system defines these, inline where they are on a hot path:
 *
 *     myco_mutex    MYCO_MUTEX_INIT, myco_mutex_lock(), myco_mutex_unlock()
 *     myco_once     MYCO_ONCE_INIT, myco_call_once()
 *     myco_thread   myco_thread_self(), myco_thread_is_current()
 *     myco_cond
 *
 * It also handles a POSIX host that cancels threads or forks. These macros do nothing on Windows:
 *
 * - MYCO_DEFER_CANCEL() defers cancellation until the block ends. Use it around every system call
 *   on a host's thread, which would otherwise abandon its locks, and leave the loop with pointers
 *   into its stack.
 * - MYCO_DEFER_FORK() makes fork() on other threads wait until the block ends. Use it around calls
 *   that take global locks, such as OpenSSL's, which a child would inherit locked. The block must
 *   not wait. Both sides give up after a time limit (posix/fork_lock.c).
 * - MYCO_CLEANUP_PUSH(run, data) and MYCO_CLEANUP_POP() enclose a block. If the thread ends inside
 *   it, run(data) is called. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#if defined(_WIN32)
#include "platform/windows/thread.h"
#else
#include "platform/posix/thread.h"
#endif

/* Starts a thread that blocks all asynchronous signals, and has a stack of at least 8 MiB. If
 * `thread` is NULL, the thread is detached. Returns 0 or an errno value. */
int myco_thread_start(myco_thread *thread, void *(*run)(void *data), void *data);
void myco_thread_join(myco_thread thread);
void myco_thread_detach(myco_thread thread);
/* Lets another thread use this CPU. */
void myco_thread_yield(void);
/* Calls run(data) when the current thread exits. It also works in a dynamically loaded library. */
void myco_os_at_thread_end(void (*run)(void *data), void *data);

void myco_mutex_init(myco_mutex *mutex);
/* Initialises a mutex that spins briefly before it sleeps, for very short critical sections. */
void myco_mutex_init_adaptive(myco_mutex *mutex);
void myco_mutex_destroy(myco_mutex *mutex);

void myco_cond_init(myco_cond *cond);
void myco_cond_destroy(myco_cond *cond);
void myco_cond_signal(myco_cond *cond);
void myco_cond_broadcast(myco_cond *cond);
void myco_cond_wait(myco_cond *cond, myco_mutex *mutex);
/* Returns false once myco_os_monotonic_ns() has reached `deadline_ns`. */
bool myco_cond_wait_until(myco_cond *cond, myco_mutex *mutex, uint64_t deadline_ns);
