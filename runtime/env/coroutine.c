/* Coroutines as threads with a strict hand-off. */
#include "env/coroutine.h"

#include <uv.h>

#include "base/mem.h"
#include "platform/thread.h"

struct myco_coroutine {
    myco_thread thread;
    uv_sem_t resumed, paused;
    void (*function)(void *data);
    void *data;
    bool has_returned;
};

static void *thread_main(void *data)
{
    struct myco_coroutine *coroutine = data;
    uv_sem_wait(&coroutine->resumed);
    coroutine->function(coroutine->data);
    coroutine->has_returned = true;
    uv_sem_post(&coroutine->paused);
    return NULL;
}

struct myco_coroutine *myco_coroutine_new(void (*function)(void *data), void *data)
{
    struct myco_coroutine *coroutine = myco_alloc(sizeof *coroutine);
    coroutine->function = function;
    coroutine->data = data;
    if (!uv_sem_init(&coroutine->resumed, 0)) {
        if (!uv_sem_init(&coroutine->paused, 0)) {
            if (myco_thread_start(&coroutine->thread, thread_main, coroutine) == 0)
                return coroutine;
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
    if (!coroutine->has_returned) return true;
    myco_thread_join(coroutine->thread);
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
