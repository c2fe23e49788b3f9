/* Tests that the store supports put-if-absent, on which the chain's fencing depends. Some stores
 * accept such a put and silently overwrite the object, so the probe puts one key twice and expects
 * the second put to fail. It runs once per opened store. The key stays, so later probes need one
 * put.
 *
 *   put if absent ── EEXISTS ──> supported
 *        └── 0 ── once more ──── EEXISTS ──> supported
 *                     └── 0 ──> ENOTSUP: the store is never written to */
#include "object/chain_private.h"

#define PROBE_KEY "probe"
#define PROBE_TEXT                                                                                 \
    "This object tests conditional writes: a second PUT with If-None-Match must fail."

static void put_probe_object(struct chain_task *task, chain_step_fn next)
{
    myco__chain_put_bytes(task, PROBE_KEY, myco_str(PROBE_TEXT), MYCO_OBJECT_IF_ABSENT, next);
}

static void check_conditional_put_result(struct chain_task *task)
{
    if (task->status == MYCO_EEXISTS) {
        task->chain->store->put_if_absent_verified = true;
        task->after_probe(task);
    } else if (task->status == 0) {
        myco__chain_fail(task, MYCO_ENOTSUP,
            "the object store ignores conditional writes (If-None-Match: * on PUT), so it cannot "
            "be used: two clusters could overwrite each other's data");
    } else if (task->status == MYCO_ENOTSUP) {
        myco__chain_fail(task, MYCO_ENOTSUP,
            "the object store does not support conditional writes (put-if-absent), so it cannot be "
            "used: %.140s",
            task->message);
    } else {
        myco__chain_end(task, NULL);
    }
}

static void on_first_probe_put(struct chain_task *task)
{
    if (task->status == 0)
        put_probe_object(task, check_conditional_put_result);
    else
        check_conditional_put_result(task);
}

void myco__chain_require_put_if_absent(struct chain_task *task, chain_step_fn next)
{
    const struct myco_object_store *store = task->chain->store;
    task->after_probe = next;
    if (store->put_if_absent_verified || !store->ops->has_put_if_absent)
        next(task);
    else
        put_probe_object(task, on_first_probe_put);
}

static void on_put_if_absent_verified(struct chain_task *task)
{
    myco__chain_finish(task, 0, "", NULL);
}

void myco_chain_check_put_if_absent(struct myco_chain *chain, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, NULL, cb, data);
    if (chain->store->put_if_absent_verified || !chain->store->ops->has_put_if_absent)
        myco__chain_finish_deferred(task, 0, "");
    else
        myco__chain_require_put_if_absent(task, on_put_if_absent_verified);
}
