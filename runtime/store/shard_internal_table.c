/* A shard's second key space, for the library's own entries. See shard_internal_table.h. */
#include "store/shard_internal_table.h"

#include "store/shard_internal.h"

const struct myco_table *myco_shard_internal_table(const struct myco_shard *shard)
{
    return shard->internal_table;
}

bool myco_shard_find_latest_internal(
    struct myco_shard *shard, struct myco_slice key, struct myco_table_item *item)
{
    const struct myco__key_change *change = myco__pending_change_find(shard, key, true);
    if (change == NULL)
        return shard->internal_table != NULL && myco_table_find(shard->internal_table, key, item);
    *item = (struct myco_table_item){.key = change->write->key,
        .value = change->write->value,
        .version = change->record->offset};
    return change->write->op == MYCO_OP_PUT;
}

int myco__internal_apply(struct myco_shard *shard, const struct myco_write *write, uint64_t offset)
{
    if (shard->internal_table == NULL)
        shard->internal_table = myco_table_new(shard->options.domain);
    if (write->op == MYCO_OP_PUT)
        return myco_table_put(shard->internal_table, write->key, write->value, offset, 0, NULL);
    myco_table_del(shard->internal_table, write->key);
    return 0;
}

struct internal_item_encoder {
    struct myco_buf *out;
    uint64_t applied, count;
    bool writes_entry_kind;
    uint8_t item_kind;
};

/* Writes an entry. Skips those of a log record that is only half applied for lack of memory. */
static bool write_item(const struct myco_table_item *item, void *data)
{
    struct internal_item_encoder *writer = data;
    struct myco_table_item flagged_item = *item;
    if (item->version > writer->applied) return true;
    flagged_item.version |= MYCO__VERSION_FLAG_SHARD_METADATA;
    if (writer->writes_entry_kind) myco_buf_u8(writer->out, writer->item_kind);
    myco__state_write_item(&flagged_item, false, writer->out);
    writer->count++;
    return true;
}

static void write_receipts(const struct myco_shard *shard, struct internal_item_encoder *writer)
{
    struct myco_buf receipts = {0};
    myco_shard_export_receipts(shard, SIZE_MAX, &receipts);
    struct myco_table_item item = {.key = myco_str(MYCO__RECEIPTS_KEY),
        .value = myco_buf_unchecked_slice(&receipts),
        .version = writer->applied};
    /* The result only continues a scan. */
    if (receipts.size > 0 && writer->applied > 0) (void)write_item(&item, writer);
    writer->out->failed |= receipts.failed;
    myco_buf_free(&receipts);
}

uint64_t myco__internal_encode(const struct myco_shard *shard, bool is_feed, struct myco_buf *out)
{
    struct internal_item_encoder writer = {.out = out,
        .applied = shard->log.applied,
        .writes_entry_kind = is_feed || myco_table_has_containers(shard->table),
        .item_kind = is_feed ? MYCO__FEED_PUT : 0};
    if (shard->internal_table != NULL) myco_table_each(shard->internal_table, write_item, &writer);
    write_receipts(shard, &writer);
    return writer.count;
}
