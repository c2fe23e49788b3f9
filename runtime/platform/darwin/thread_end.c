/* myco_os_at_thread_end() of platform/thread.h. A thread-specific key would not do: its destructor
 * may run after the system has freed the thread's thread-local variables. */
#include "platform/thread.h"

/* The hook of libSystem for destructors of C++ thread_local. */
extern void _tlv_atexit(void (*run)(void *), void *data);

void myco_os_at_thread_end(void (*run)(void *data), void *data)
{
    _tlv_atexit(run, data);
}
