/* Replaces an unreadable claim of an incarnation. Claims exclude each other by their names alone, so
 * new contents under the same name do not affect fencing. */
#include <inttypes.h>
#include <stdio.h>

#include "object/chain_private.h"

static void finish(struct chain_task *task, struct myco_manifest *claim)
{
    myco__chain_finish(task, task->status, task->message, task->status ? NULL : claim);
}

static void reread(struct chain_task *task)
{
    finish(task, &task->found);
}

static void replaced(struct chain_task *task)
{
    if (task->status)
        finish(task, NULL);
    else
        myco__chain_read(task, task->key, reread);
}

static void claim_read(struct chain_task *task)
{
    if (!myco_chain_is_unreadable(task->status)) {
        finish(task, NULL);
        return;
    }
    task->own.seal = true;
    task->own.incarnation = task->number_max;
    task->own.nonce = myco__chain_nonce(task->chain);
    myco_manifest_encode(&task->own, &task->bytes);
    if (task->bytes.failed)
        myco__chain_fail(task, MYCO_ENOMEM, "out of memory for the backup manifest %s", task->key);
    else
        myco__chain_overwrite(task, task->key, myco_buf_as_slice(&task->bytes), replaced);
}

static void listed(struct chain_task *task)
{
    char key[64];
    snprintf(key, sizeof key, "cluster/%" PRIu64, task->number_max);
    if (task->status || !task->number_max)
        finish(task, NULL);
    else
        myco__chain_read(task, key, claim_read);
}

void myco_chain_repair_claim(
    struct myco_chain *chain, uint64_t cluster, myco_chain_cb cb, void *data)
{
    struct chain_task *task = myco__chain_task(chain, cb, NULL, data);
    task->own.cluster = cluster;
    myco__chain_list(task, "cluster/", listed);
}
