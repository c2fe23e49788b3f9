/* A policy evaluation on a separate thread: see background_eval.h. */
#include "sandbox/background_eval.h"

#include <stdatomic.h>

#include "base/mem.h"
#include "platform/race_detector.h"
#include "platform/thread.h"
#include "sandbox/policy_source.h"

struct myco__background_eval {
    myco_thread thread;
    atomic_bool is_done;
    int kind, status;
    char *name;
    struct myco_buf source, input, result;
    struct myco_err err;
};

static void *evaluation_main(void *data)
{
    struct myco__background_eval *evaluation = data;
    evaluation->status = myco__policy_evaluate(evaluation->kind, evaluation->name,
        myco_buf_as_slice(&evaluation->source), myco_buf_as_slice(&evaluation->input),
        &evaluation->result, NULL, &evaluation->err);
    myco_race_release(evaluation);
    atomic_store(&evaluation->is_done, true);
    return NULL;
}

static void free_evaluation(struct myco__background_eval *evaluation)
{
    myco_buf_free(&evaluation->source);
    myco_buf_free(&evaluation->input);
    myco_buf_free(&evaluation->result);
    myco_free(evaluation->name);
    myco_free(evaluation);
}

struct myco__background_eval *myco__evaluation_start(
    int kind, const char *name, struct myco_slice source, struct myco_slice input)
{
    struct myco__background_eval *evaluation = myco_alloc(sizeof *evaluation);
    evaluation->kind = kind;
    evaluation->name = myco_strdup(name);
    myco_buf_bytes(&evaluation->source, source.data, source.size);
    myco_buf_bytes(&evaluation->input, input.data, input.size);
    if (!evaluation->source.failed && !evaluation->input.failed &&
        myco_thread_start(&evaluation->thread, evaluation_main, evaluation) == 0)
        return evaluation;
    free_evaluation(evaluation);
    return NULL;
}

bool myco__evaluation_is_done(const struct myco__background_eval *evaluation)
{
    return atomic_load(&evaluation->is_done);
}

int myco__evaluation_result(
    const struct myco__background_eval *evaluation, struct myco_buf *result, struct myco_err *err)
{
    myco_race_acquire(evaluation);
    if (evaluation->status) return myco_err(err, evaluation->status, "%s", evaluation->err.message);
    myco_buf_append(result, &evaluation->result);
    return result->failed
               ? myco_err(err, MYCO_ENOMEM, "out of memory while storing the policy's result")
               : 0;
}

void myco__evaluation_free(struct myco__background_eval *evaluation)
{
    if (!evaluation) return;
    myco_thread_join(evaluation->thread);
    free_evaluation(evaluation);
}
