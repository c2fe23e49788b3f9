/* See shard_internal_table.h. */
#include "store/shard_internal_table.h"

#include "store/shard_internal.h"

const struct myco_table *myco_hypha_internal_table(const struct myco_hypha *hypha)
{
    return hypha->internal;
}

bool myco_hypha_internal_latest(
    struct myco_hypha *hypha, struct myco_slice key, struct myco_table_item *item)
{
    const struct myco__part *part = myco__pending_find(hypha, key, true);
    if (part == NULL) return hypha->internal != NULL && myco_table_find(hypha->internal, key, item);
    *item = (struct myco_table_item){
        .key = part->write->key, .value = part->write->value, .version = part->record->offset};
    return part->write->op == MYCO_OP_PUT;
}

int myco__internal_apply(struct myco_hypha *hypha, const struct myco_write *write, uint64_t offset)
{
    if (hypha->internal == NULL) hypha->internal = myco_table_new(hypha->options.domain);
    if (write->op == MYCO_OP_PUT)
        return myco_table_put(hypha->internal, write->key, write->value, offset, 0, NULL);
    myco_table_del(hypha->internal, write->key);
    return 0;
}

struct writer {
    struct myco_buf *out;
    uint64_t applied, count;
    bool has_kind;
    uint8_t kind;
};

/* A record that ran out of memory halfway can have left entries that are newer than the state. */
static bool write_item(const struct myco_table_item *item, void *data)
{
    struct writer *writer = data;
    struct myco_table_item marked = *item;
    if (item->version > writer->applied) return true;
    marked.version |= MYCO__VERSION_INTERNAL;
    if (writer->has_kind) myco_buf_u8(writer->out, writer->kind);
    myco__state_write_item(&marked, false, writer->out);
    writer->count++;
    return true;
}

uint64_t myco__internal_write(const struct myco_hypha *hypha, bool is_feed, struct myco_buf *out)
{
    struct writer writer = {.out = out,
        .applied = hypha->log.applied,
        .has_kind = is_feed || myco_table_contained(hypha->table),
        .kind = is_feed ? MYCO__FEED_PUT : 0};
    if (hypha->internal != NULL) myco_table_each(hypha->internal, write_item, &writer);
    return writer.count;
}
