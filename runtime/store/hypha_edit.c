/* Edits of containers in a hypha.
 *
 * The primary applies an edit to the latest container of its key when it is written, and keeps what
 * comes of it beside the record: the next edit goes on from there, committed or not. The commit
 * puts it into the table. Whoever only follows, or starts again, applies the same edits to what its
 * table has. Both take a container that had expired by the record's time for none. */
#include "store/hypha_internal.h"
#include "store/table_internal.h"

static struct myco__chunks *chunks_of(const struct myco_hypha *hypha)
{
    return myco__domain_chunks(hypha->options.domain);
}

static struct myco_container *living(
    struct myco_container *container, uint64_t expires_ms, const struct myco__record *record)
{
    return myco__expired(expires_ms, record->time_ms) ? NULL : container;
}

static struct myco_container *in_table(
    const struct myco_hypha *hypha, struct myco_slice key, const struct myco__record *record)
{
    struct myco_table_item item;
    if (!myco_table_find(hypha->table, key, &item)) return NULL;
    return living(item.container, item.expires_ms, record);
}

int myco_hypha_edit(struct myco_hypha *hypha, const struct myco_container *former,
    struct myco_slice edits, struct myco_container **next)
{
    return myco__container_edit(chunks_of(hypha), former, edits, next);
}

void myco_hypha_let_go(struct myco_hypha *hypha, struct myco_container *container)
{
    myco__container_drop(chunks_of(hypha), container);
}

int myco__edits_compute(struct myco_hypha *hypha, struct myco__record *record)
{
    int rc = 0;
    record->edited = true;
    for (uint32_t i = 0; i < record->part_count && rc == 0; i++) {
        const struct myco_write *write = record->parts[i].write;
        if (write->op != MYCO_OP_EDIT) continue;
        const struct myco__part *pending = myco__pending_find(hypha, write->key);
        const struct myco_container *former =
            pending != NULL ? living(pending->next, pending->write->expires_ms, record)
                            : in_table(hypha, write->key, record);
        rc = myco__container_edit(chunks_of(hypha), former, write->value, &record->parts[i].next);
    }
    return rc;
}

void myco__edits_forget(struct myco_hypha *hypha, struct myco__record *record)
{
    record->edited = false;
    for (uint32_t i = 0; i < record->part_count; i++) {
        myco__container_drop(chunks_of(hypha), record->parts[i].next);
        record->parts[i].next = NULL;
    }
}

int myco__edit_apply(struct myco_hypha *hypha, struct myco__record *record, struct myco__part *part)
{
    const struct myco_write *write = part->write;
    struct myco_container *next = part->next;
    if (!record->edited) {
        const struct myco_container *former = in_table(hypha, write->key, record);
        int rc = myco__container_edit(chunks_of(hypha), former, write->value, &next);
        if (rc != 0) return rc;
    }
    int rc = 0;
    if (next == NULL)
        myco_table_del(hypha->table, write->key);
    else
        rc = myco_table_put_container(
            hypha->table, write->key, next, record->offset, write->expires_ms, NULL);
    if (!record->edited) myco__container_drop(chunks_of(hypha), next);
    return rc;
}
