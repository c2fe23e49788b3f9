/* myco_os_at_thread_end() of platform/thread.h. */
#include "platform/thread.h"

#if defined(__GLIBC__)

/* glibc's hook for destructors of C++ thread_local. Unlike a pthread key, needs no static state. */
extern int __cxa_thread_atexit_impl(void (*run)(void *), void *data, void *library);
extern void *__dso_handle;

void myco_os_at_thread_end(void (*run)(void *data), void *data)
{
    /* glibc returns 0, or aborts if it has no memory. */
    (void)__cxa_thread_atexit_impl(run, data, &__dso_handle);
}

#else
#include "platform/generic/thread_end.c" /* NOLINT(bugprone-suspicious-include) */
#endif
