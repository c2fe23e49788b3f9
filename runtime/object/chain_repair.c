/* Replaces an unreadable `cluster/<n>`, the object that names the store's owner. This is safe
 * because other clusters are fenced off by the object's name, and not by its contents. */

#include "object/chain_private.h"

static void on_claim_reread(struct chain_task *task)
{
    myco__chain_end(task, &task->found);
}

static void on_repair_put(struct chain_task *task)
{
    if (task->status)
        myco__chain_end(task, NULL);
    else
        myco__chain_read(task, on_claim_reread);
}

static void on_claim_read(struct chain_task *task)
{
    if (!myco_chain_is_unreadable(task->status, task->message)) {
        myco__chain_end(task, NULL);
        return;
    }
    task->manifest.is_seal = true;
    task->manifest.incarnation = task->highest_listed_incarnation;
    task->manifest.nonce = myco__chain_next_nonce(task->chain);
    myco_manifest_encode(&task->manifest, &task->bytes);
    if (task->bytes.failed)
        myco__chain_fail(task, MYCO_ENOMEM, "out of memory for the backup manifest %s", task->key);
    else
        myco__chain_put_bytes(task, task->key, myco_buf_as_slice(&task->bytes), 0, on_repair_put);
}

void myco_chain_repair_claim(
    struct myco_chain *chain, uint64_t cluster, myco_chain_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct chain_task *task = myco__chain_task_new(chain, cb, NULL, data);
    task->manifest.cluster = cluster;
    myco__chain_read_newest_claim(task, on_claim_read);
}
