/* Coroutines as threads with a strict hand-off. */
#include "env/coroutine.h"

#include <pthread.h>
#include <signal.h>
#include <uv.h>

#include "base/mem.h"

#define STACK_SIZE (8u * 1024 * 1024)

struct myco_coroutine {
    pthread_t thread;
    uv_sem_t resumed, paused;
    void (*function)(void *data);
    void *data;
    bool returned;
};

static void *thread_main(void *data)
{
    struct myco_coroutine *coroutine = data;
    uv_sem_wait(&coroutine->resumed);
    coroutine->function(coroutine->data);
    coroutine->returned = true;
    uv_sem_post(&coroutine->paused);
    return NULL;
}

/* The thread blocks all signals: they belong to the host program. */
static bool start_thread(struct myco_coroutine *coroutine)
{
    pthread_attr_t attributes;
    sigset_t all, before;
    if (pthread_attr_init(&attributes)) return false;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    bool started = !pthread_attr_setstacksize(&attributes, STACK_SIZE) &&
                   !pthread_create(&coroutine->thread, &attributes, thread_main, coroutine);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    pthread_attr_destroy(&attributes);
    return started;
}

struct myco_coroutine *myco_coroutine_new(void (*function)(void *data), void *data)
{
    struct myco_coroutine *coroutine = myco_alloc(sizeof *coroutine);
    coroutine->function = function;
    coroutine->data = data;
    if (!uv_sem_init(&coroutine->resumed, 0)) {
        if (!uv_sem_init(&coroutine->paused, 0)) {
            if (start_thread(coroutine)) return coroutine;
            uv_sem_destroy(&coroutine->paused);
        }
        uv_sem_destroy(&coroutine->resumed);
    }
    myco_free(coroutine);
    return NULL;
}

bool myco_coroutine_resume(struct myco_coroutine *coroutine)
{
    uv_sem_post(&coroutine->resumed);
    uv_sem_wait(&coroutine->paused);
    if (!coroutine->returned) return true;
    pthread_join(coroutine->thread, NULL);
    uv_sem_destroy(&coroutine->resumed);
    uv_sem_destroy(&coroutine->paused);
    myco_free(coroutine);
    return false;
}

void myco_coroutine_yield(struct myco_coroutine *coroutine)
{
    uv_sem_post(&coroutine->paused);
    uv_sem_wait(&coroutine->resumed);
}
