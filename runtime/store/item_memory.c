/* Measures the memory that one key and its value use. */
#include "store/item_memory.h"

#include "store/hash_expiry.h"
#include "store/table_internal.h"
#include "store/table_slab.h"

struct memory_tally {
    uint64_t leaves_left;
    myco_leaf_measured_cb *on_leaf;
    void *data;
    uint64_t allocated_bytes, element_bytes; /* Totals over the tree nodes visited so far. */
};

static bool measure_subtree(struct memory_tally *tally, const struct myco__tree_link *link)
{
    const struct myco__chunk *chunk = link->chunk;
    tally->allocated_bytes += myco__slabs_item_size(sizeof(*chunk) + chunk->capacity);
    if (chunk->level == 0) {
        tally->element_bytes += link->size;
        return tally->on_leaf(tally->data) && --tally->leaves_left > 0;
    }
    for (unsigned i = 0; i < chunk->item_count; i++)
        if (!measure_subtree(tally, &myco__chunk_links(chunk)[i])) return false;
    return true;
}

static uint64_t tree_memory(struct memory_tally tally, const struct myco__tree_link *tree)
{
    if (tree->chunk == NULL || measure_subtree(&tally, tree)) return tally.allocated_bytes;
    double allocated_bytes = (double)tally.allocated_bytes;
    return (uint64_t)(allocated_bytes * (double)tree->size / (double)tally.element_bytes);
}

uint64_t myco_item_memory(const struct myco_table *table, const struct myco_table_item *item,
    uint64_t leaves_max, myco_leaf_measured_cb *on_leaf, void *data)
{
    const struct myco_container *container = item->container;
    struct memory_tally empty_tally = {.leaves_left = leaves_max, .on_leaf = on_leaf, .data = data};
    size_t value_size = container != NULL ? MYCO_CONTAINER_ADDRESS_SIZE : item->value.size;
    size_t entry_size = myco_table_entry_size(table, item->key.size, value_size, item->expires_ms);
    uint64_t bytes =
        myco__slabs_item_size(entry_size) + sizeof(struct myco__bucket) / MYCO__BUCKET_SLOTS;
    if (container == NULL) return bytes;
    bytes += myco__slabs_item_size(myco__container_header_size(container));
    if (container->flat) return bytes;
    bytes += tree_memory(empty_tally, &myco__as_trees(container)->tree);
    bytes += tree_memory(empty_tally, &myco__as_trees(container)->member_index);
    if (myco_hash_has_expiry(container))
        bytes += tree_memory(empty_tally, &myco__as_expiring_hash(container)->by_time);
    return bytes;
}
