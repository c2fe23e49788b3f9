/* See system.h. */
#include "system.h"

#include <stdlib.h>
#include <windows.h>

struct mygo_mutex {
    SRWLOCK lock;
};

struct mygo_mutex *mygo_mutex_new(void)
{
    struct mygo_mutex *mutex = malloc(sizeof *mutex);
    if (mutex) InitializeSRWLock(&mutex->lock);
    return mutex;
}

void mygo_mutex_free(struct mygo_mutex *mutex)
{
    free(mutex);
}

void mygo_mutex_lock(struct mygo_mutex *mutex)
{
    AcquireSRWLockExclusive(&mutex->lock);
}

void mygo_mutex_unlock(struct mygo_mutex *mutex)
{
    ReleaseSRWLockExclusive(&mutex->lock);
}

bool mygo_write_byte(uintptr_t pipe)
{
    DWORD size;
    return WriteFile((HANDLE)pipe, "", 1, &size, NULL);
}
