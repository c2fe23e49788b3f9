/* A policy evaluation on a separate thread: see background.h. */
#include "sandbox/background.h"

#include <pthread.h>
#include <stdatomic.h>

#include "base/mem.h"
#include "base/thread.h"
#include "sandbox/source.h"

struct myco__evaluation {
    pthread_t thread;
    atomic_bool done;
    int kind, status;
    char *name;
    struct myco_buf source, world, answer;
    struct myco_err err;
};

static void *evaluate(void *data)
{
    struct myco__evaluation *evaluation = data;
    evaluation->status =
        myco__policy_ask(evaluation->kind, evaluation->name, myco_buf_as_slice(&evaluation->source),
            myco_buf_as_slice(&evaluation->world), &evaluation->answer, NULL, &evaluation->err);
    atomic_store(&evaluation->done, true);
    return NULL;
}

static void release(struct myco__evaluation *evaluation)
{
    myco_buf_free(&evaluation->source);
    myco_buf_free(&evaluation->world);
    myco_buf_free(&evaluation->answer);
    myco_free(evaluation->name);
    myco_free(evaluation);
}

struct myco__evaluation *myco__evaluation_start(
    int kind, const char *name, struct myco_slice source, struct myco_slice world)
{
    struct myco__evaluation *evaluation = myco_alloc(sizeof *evaluation);
    evaluation->kind = kind;
    evaluation->name = myco_strdup(name);
    myco_buf_bytes(&evaluation->source, source.data, source.size);
    myco_buf_bytes(&evaluation->world, world.data, world.size);
    if (!evaluation->source.failed && !evaluation->world.failed &&
        myco_thread_start(&evaluation->thread, evaluate, evaluation) == 0)
        return evaluation;
    release(evaluation);
    return NULL;
}

bool myco__evaluation_done(const struct myco__evaluation *evaluation)
{
    return atomic_load(&evaluation->done);
}

int myco__evaluation_result(
    const struct myco__evaluation *evaluation, struct myco_buf *answer, struct myco_err *err)
{
    if (evaluation->status) return myco_err(err, evaluation->status, "%s", evaluation->err.message);
    myco_buf_bytes(answer, evaluation->answer.data, evaluation->answer.size);
    return answer->failed
               ? myco_err(err, MYCO_ENOMEM, "out of memory while storing the policy's result")
               : 0;
}

void myco__evaluation_free(struct myco__evaluation *evaluation)
{
    if (!evaluation) return;
    pthread_join(evaluation->thread, NULL);
    release(evaluation);
}
