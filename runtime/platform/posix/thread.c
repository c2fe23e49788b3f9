/* See platform/thread.h. */
#include "platform/thread.h"

#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <uv.h>

/* The default stack size depends on libc, `ulimit -s` and the host. Unused stack costs nothing. */
#define STACK_SIZE_MIN ((size_t)8 * 1024 * 1024)

/* Fills the set with all signals except faults, which must reach the host's crash handler. If a
 * fault's signal were blocked, the kernel would kill the process without calling the handler. */
static void fill_async_signals(sigset_t *signals)
{
    static const int faults[] = {SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
    sigfillset(signals);
    for (size_t i = 0; i < sizeof faults / sizeof *faults; i++) sigdelset(signals, faults[i]);
}

int myco_thread_start(myco_thread *thread, void *(*run)(void *data), void *data)
{
    pthread_attr_t attributes;
    pthread_t detached_thread;
    sigset_t blocked, previous;
    size_t stack_size;
    int rc = pthread_attr_init(&attributes);
    if (rc) return rc;
    pthread_attr_getstacksize(&attributes, &stack_size);
    if (stack_size < STACK_SIZE_MIN) pthread_attr_setstacksize(&attributes, STACK_SIZE_MIN);
    if (!thread) pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);

    /* The thread inherits the mask, so that no signal can arrive before it runs. */
    fill_async_signals(&blocked);
    pthread_sigmask(SIG_SETMASK, &blocked, &previous);
    rc = pthread_create(thread ? thread : &detached_thread, &attributes, run, data);
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    pthread_attr_destroy(&attributes);
    return rc;
}

void myco_thread_join(myco_thread thread)
{
    pthread_join(thread, NULL);
}

void myco_thread_detach(myco_thread thread)
{
    pthread_detach(thread);
}

void myco_thread_yield(void)
{
    sched_yield();
}

void myco_mutex_init(myco_mutex *mutex)
{
    pthread_mutex_init(mutex, NULL);
}

void myco_mutex_init_adaptive(myco_mutex *mutex)
{
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
#if defined(__GLIBC__)
    pthread_mutexattr_settype(&attributes, PTHREAD_MUTEX_ADAPTIVE_NP);
#endif
    pthread_mutex_init(mutex, &attributes);
    pthread_mutexattr_destroy(&attributes);
}

void myco_mutex_destroy(myco_mutex *mutex)
{
    pthread_mutex_destroy(mutex);
}

/* libuv makes timed waits independent of the wall clock, which each system does differently. */
void myco_cond_init(myco_cond *cond)
{
    if (uv_cond_init(cond)) abort();
}

void myco_cond_destroy(myco_cond *cond)
{
    uv_cond_destroy(cond);
}

void myco_cond_signal(myco_cond *cond)
{
    pthread_cond_signal(cond);
}

void myco_cond_broadcast(myco_cond *cond)
{
    pthread_cond_broadcast(cond);
}

void myco_cond_wait(myco_cond *cond, myco_mutex *mutex)
{
    pthread_cond_wait(cond, mutex);
}

bool myco_cond_wait_until(myco_cond *cond, myco_mutex *mutex, uint64_t deadline_ns)
{
    uint64_t now_ns = uv_hrtime();
    return now_ns < deadline_ns && uv_cond_timedwait(cond, mutex, deadline_ns - now_ns) == 0;
}
