//go:build !windows

/* See system.h. */
#include "system.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

struct mygo_mutex {
    pthread_mutex_t mutex;
};

struct mygo_mutex *mygo_mutex_new(void)
{
    struct mygo_mutex *mutex = malloc(sizeof *mutex);
    if (mutex) pthread_mutex_init(&mutex->mutex, NULL);
    return mutex;
}

void mygo_mutex_free(struct mygo_mutex *mutex)
{
    pthread_mutex_destroy(&mutex->mutex);
    free(mutex);
}

void mygo_mutex_lock(struct mygo_mutex *mutex)
{
    pthread_mutex_lock(&mutex->mutex);
}

void mygo_mutex_unlock(struct mygo_mutex *mutex)
{
    pthread_mutex_unlock(&mutex->mutex);
}

bool mygo_write_byte(uintptr_t pipe)
{
    while (write((int)pipe, "", 1) < 0)
        if (errno != EINTR) return false;
    return true;
}
