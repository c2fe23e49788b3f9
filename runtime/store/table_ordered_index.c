/* The ordered index (table_ordered_index.h) is a B+ tree that does not store the keys.
 *
 * A slot of a leaf refers to a key by its shard and 42 bits of its hash, which are enough to find
 * the entry in the shard's table. An overwrite replaces the entry but not the hash, so it does not
 * touch the tree. If two keys of a table share those bits, their slots point to copies of the keys
 * instead.
 *
 * Each node stores the prefix that its keys share, and each slot has the next four bytes of its
 * key, called the head. A search reads a key from a table only when the heads are equal. Nodes are
 * reallocated as they grow and shrink, so a key takes little more than its 12-byte slot.
 *
 * btree.h cannot replace this tree, because it would store a second copy of each key. For 200,000
 * random keys of 32 bytes, it takes 39 bytes per key, and this tree 15. */
#include "store/table_ordered_index.h"

#include "base/assert.h"
#include "base/fixed_sizeof.h"
#include "base/mem.h"
#include "store/table_internal.h"

#define NODE_SLOTS_MIN    24 /* A node with fewer slots is merged with a sibling. */
#define NODE_SLOTS_MAX    95
#define MERGED_SLOTS_MAX  72 /* Two nodes with more slots are rebalanced instead of merged. */
#define MALLOC_OVERHEAD   16
#define BATCH_ENTRIES_MAX 128 /* Entries that a walk loads from memory at the same time. */

_Static_assert(NODE_SLOTS_MAX <= BATCH_ENTRIES_MAX, "a node is resolved in one batch");

/* A leaf's reference to a key: 12 bits shard, 1 bit REF_KEY_COPIED, 51 bits hash or key_copy *. */
#define REF_SHARD_SHIFT   52
#define REF_KEY_COPIED    (UINT64_C(1) << 51)
#define BUCKET_INDEX_BITS (MYCO__INDEX_SEGMENTS_MAX - 1)

struct __attribute__((packed)) slot {
    uint32_t head;
    uint64_t ref; /* In an inner node, a pointer to the child whose keys start at this slot's. */
};

struct node {
    uint8_t level, count, capacity; /* Leaves have level 0. */
    uint32_t low_size, prefix_size, bytes_size;
    /* Holds the lowest key, the common key prefix (if not a prefix of that key), and the slots. */
    uint8_t bytes[];
};

struct key_copy {
    uint64_t size;
    uint8_t key_bytes[];
};

struct myco__indexed_shard {
    struct ordered_index *order;
    struct myco_table *table; /* The shard's table; NULL until it is added to the index. */
    uint64_t cursor; /* Keys before this position of myco_table_scan_bucket() are indexed. */
    bool complete, is_creator;
};

struct ordered_index {
    struct node *root;
    size_t memory_bytes;
    uint32_t shard_count;
    struct myco__indexed_shard shards[];
};

/* ── References ── */

/* Returns the 42 hash bits that locate an entry: its bucket, and the bits stored in its slot. */
static uint64_t hash_fingerprint(uint64_t hash)
{
    uint64_t tag = myco__hash_tag(hash);
    return (hash & ((UINT64_C(1) << BUCKET_INDEX_BITS) - 1)) | tag << BUCKET_INDEX_BITS;
}

static uint64_t make_entry_ref(const struct myco__indexed_shard *member, uint64_t payload)
{
    return (uint64_t)(member - member->order->shards) << REF_SHARD_SHIFT | payload;
}

static void *ref_pointer(uint64_t ref)
{
    return (void *)(uintptr_t)(ref & (REF_KEY_COPIED - 1));
}

static struct myco_slice entry_key(const struct myco__entry *entry)
{
    return myco_bytes(myco__entry_key(entry), myco__entry_header(entry).key_size);
}

static const struct myco__bucket *home_bucket(const struct ordered_index *order, uint64_t ref)
{
    const struct myco__hash_index *index = &order->shards[ref >> REF_SHARD_SHIFT].table->index;
    return myco__index_home_bucket(index, index->bucket_count, ref);
}

static unsigned slots_matching_tag(const struct myco__bucket *bucket, uint64_t ref)
{
    return myco__bucket_match_tag(bucket, (uint16_t)(ref >> BUCKET_INDEX_BITS));
}

/* Returns an entry other than `except` that has the hash bits stored in `ref`, or NULL. */
static const struct myco__entry *find_entry(
    const struct myco__bucket *bucket, uint64_t ref, const struct myco__entry *except)
{
    for (; bucket; bucket = bucket->next) {
        for (unsigned match = slots_matching_tag(bucket, ref); match; match &= match - 1) {
            const struct myco__entry *entry = myco__slot_entry(bucket->slots[__builtin_ctz(match)]);
            if (!entry || entry == except) continue;
            if (hash_fingerprint(myco__index_hash(entry_key(entry))) ==
                (ref & (REF_KEY_COPIED - 1)))
                return entry;
        }
    }
    return NULL;
}

/* Finds the entry that `ref` refers to. Keys are hashed only if several slots could match. */
static const struct myco__entry *resolve_ref(const struct ordered_index *order, uint64_t ref)
{
    if (ref & REF_KEY_COPIED) {
        const struct key_copy *copy = ref_pointer(ref);
        struct myco_slice key = myco_bytes(copy->key_bytes, (size_t)copy->size);
        const struct myco_table *table = order->shards[ref >> REF_SHARD_SHIFT].table;
        return myco__index_find(table, key, myco__index_hash(key)).entry;
    }
    const struct myco__bucket *home = home_bucket(order, ref);
    const struct myco__entry *entry = NULL;
    for (const struct myco__bucket *bucket = home; bucket; bucket = bucket->next) {
        unsigned match = slots_matching_tag(bucket, ref);
        if (!match) continue;
        if (entry || match & (match - 1)) return find_entry(home, ref, NULL);
        entry = myco__slot_entry(bucket->slots[__builtin_ctz(match)]);
    }
    return entry;
}

static uint64_t make_key_copy_ref(const struct myco__indexed_shard *member, struct myco_slice key)
{
    struct key_copy *copy = myco_alloc(sizeof *copy + key.size);
    copy->size = key.size;
    memcpy(copy->key_bytes, key.data, key.size);
    member->order->memory_bytes += sizeof *copy + key.size;
    return make_entry_ref(member, REF_KEY_COPIED | (uintptr_t)copy);
}

static void release_ref(struct ordered_index *order, uint64_t ref)
{
    if (!(ref & REF_KEY_COPIED)) return;
    struct key_copy *copy = ref_pointer(ref);
    order->memory_bytes -= sizeof *copy + (size_t)copy->size;
    myco_free(copy);
}

/* ── Nodes ── */

static struct slot *node_slots(const struct node *node)
{
    return (struct slot *)(uintptr_t)(node->bytes + node->bytes_size);
}

static struct node *node_child(const struct node *node, unsigned index)
{
    return ref_pointer(node_slots(node)[index].ref);
}

static struct myco_slice node_low_key(const struct node *node)
{
    return myco_bytes(node->bytes, node->low_size);
}

static struct myco_slice node_prefix(const struct node *node)
{
    size_t index = node->bytes_size > node->low_size ? node->low_size : 0;
    return myco_bytes(node->bytes + index, node->prefix_size);
}

static struct myco_slice slot_key(const struct ordered_index *order, unsigned level, uint64_t ref)
{
    return level ? node_low_key(ref_pointer(ref)) : entry_key(resolve_ref(order, ref));
}

static uint32_t four_key_bytes_at(struct myco_slice key, size_t from)
{
    const uint8_t *bytes = key.data;
    uint32_t key_prefix = 0;
    for (size_t index = from; index < from + 4; index++)
        key_prefix = key_prefix << 8 | (index < key.size ? bytes[index] : 0);
    return key_prefix;
}

static size_t node_size(size_t bytes_size, unsigned capacity)
{
    return sizeof(struct node) + bytes_size + capacity * sizeof(struct slot);
}

static void node_prefetch(const struct node *node)
{
    for (size_t index = 0; index < node_size(0, MERGED_SLOTS_MAX); index += 64)
        __builtin_prefetch((const uint8_t *)node + index);
}

static void node_free(struct ordered_index *order, struct node *node)
{
    order->memory_bytes -= node_size(node->bytes_size, node->capacity) + MALLOC_OVERHEAD;
    myco_free(node);
}

static unsigned capacity_for(unsigned count)
{
    unsigned capacity = count + count / 4 + 4;
    return capacity < NODE_SLOTS_MAX + 1 ? capacity : NODE_SLOTS_MAX + 1;
}

static struct node *node_resize(struct ordered_index *order, struct node *node)
{
    unsigned capacity = capacity_for(node->count);
    order->memory_bytes -= node->capacity * sizeof(struct slot);
    order->memory_bytes += capacity * sizeof(struct slot);
    node->capacity = (uint8_t)capacity;
    return myco_realloc(node, node_size(node->bytes_size, capacity));
}

/* Finds the table entry of each index slot. Each step has its own short loop, so that cache misses
 * overlap. Some loops use real loads, not prefetches: see myco_table_prefetch() for why. */
static void resolve_refs(const struct ordered_index *order, const struct slot *slots,
    unsigned count, const struct myco__entry **entries)
{
    const struct myco__bucket *home_buckets[BATCH_ENTRIES_MAX];
    for (unsigned i = 0; i < count; i++) home_buckets[i] = home_bucket(order, slots[i].ref);
    for (unsigned i = 0; i < count; i++) __builtin_prefetch(home_buckets[i]->next);
    for (unsigned i = 0; i < count; i++) entries[i] = resolve_ref(order, slots[i].ref);
    for (unsigned i = 0; i < count; i++) {
        (void)*(const volatile uint64_t *)entries[i];
        __builtin_prefetch((const uint8_t *)entries[i] + 32);
    }
}

/* The input of node_new(). Each slot's `head` holds the key bytes that follow a common prefix of
 * `prefix_size` bytes. If `prefix_size` is SIZE_MAX, the heads must be recomputed. */
struct node_contents {
    unsigned level, count;
    struct myco_slice low_key;
    const struct slot *slots;
    size_t prefix_size;
};

/* Builds a tree node. An inner node's first key is never read, so the common prefix omits it. */
static struct node *node_new(struct ordered_index *order, struct node_contents from)
{
    unsigned first_keyed_slot = from.level > 0, capacity = capacity_for(from.count);
    struct myco_slice prefix = {"", 0};
    if (from.count > first_keyed_slot) {
        prefix = slot_key(order, from.level, from.slots[first_keyed_slot].ref);
        prefix.size = myco_key_common_prefix_size(
            prefix, slot_key(order, from.level, from.slots[from.count - 1].ref));
    }
    size_t extra_size =
        myco_key_common_prefix_size(prefix, from.low_key) == prefix.size ? 0 : prefix.size;
    size_t alloc_size = node_size(from.low_key.size + extra_size, capacity);
    struct node *node = myco_alloc(alloc_size);
    order->memory_bytes += alloc_size + MALLOC_OVERHEAD;
    *node = (struct node){(uint8_t)from.level, (uint8_t)from.count, (uint8_t)capacity,
        (uint32_t)from.low_key.size, (uint32_t)prefix.size,
        (uint32_t)(from.low_key.size + extra_size)};
    if (from.low_key.size) memcpy(node->bytes, from.low_key.data, from.low_key.size);
    memcpy(node->bytes + from.low_key.size, prefix.data, extra_size);
    struct slot *slots = node_slots(node);
    for (unsigned i = 0; i < from.count; i++) slots[i] = from.slots[i];
    if (prefix.size == from.prefix_size) return node;
    const struct myco__entry *entries[NODE_SLOTS_MAX];
    if (!from.level) resolve_refs(order, slots, from.count, entries);
    for (unsigned i = first_keyed_slot; i < from.count; i++)
        slots[i].head = four_key_bytes_at(
            from.level ? node_low_key(node_child(node, i)) : entry_key(entries[i]), prefix.size);
    return node;
}

/* Splits the contents into two new nodes. Returns the lower, and stores the upper in *right. */
static struct node *split_into_nodes(
    struct ordered_index *order, struct node_contents from, struct node **right)
{
    struct node_contents upper = from;
    from.count /= 2;
    upper.count -= from.count;
    upper.slots += from.count;
    upper.low_key = slot_key(order, from.level, upper.slots[0].ref);
    if (!from.level)
        upper.low_key.size =
            myco_key_common_prefix_size(upper.low_key, slot_key(order, 0, upper.slots[-1].ref)) + 1;
    *right = node_new(order, upper);
    return node_new(order, from);
}

/* Returns the number of slots that sort before the key, or in an inner node, before or equal to it.
 * `key_ref` is the key's slot reference (UINT64_MAX if unknown), which avoids a table read. */
static unsigned node_search(const struct ordered_index *order, const struct node *node,
    struct myco_slice key, uint64_t key_ref)
{
    const struct slot *slots = node_slots(node);
    unsigned low = node->level > 0, high = node->count;
    struct myco_slice key_prefix = {
        key.data, key.size < node->prefix_size ? key.size : node->prefix_size};
    int comparison = myco_key_compare(key_prefix, node_prefix(node));
    if (comparison || low == high) return comparison < 0 ? low : high;
    uint32_t head_bytes = four_key_bytes_at(key, node->prefix_size);
    for (unsigned left = high - low; left > 1; left -= left / 2) /* This loop does not branch. */
        low += left / 2 & -(unsigned)(slots[low + left / 2 - 1].head < head_bytes);
    low += slots[low].head < head_bytes;
    for (high = low; high < node->count && slots[high].head == head_bytes; high++)
        if (slots[high].ref == key_ref) return high;
    while (low < high) {
        unsigned middle = (low + high) / 2;
        int slot_order = myco_key_compare(slot_key(order, node->level, slots[middle].ref), key);
        if (slot_order < (node->level > 0))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Shortens the node's common key prefix to `size` bytes. The rest moves into each slot's `head`. */
static void shorten_prefix(struct node *node, size_t size)
{
    struct slot *slots = node_slots(node);
    size_t moved_size = node->prefix_size - size;
    uint32_t moved_prefix_head = four_key_bytes_at(node_prefix(node), size);
    for (unsigned i = 0; i < node->count; i++)
        slots[i].head = moved_prefix_head | (moved_size < 4 ? slots[i].head >> 8 * moved_size : 0);
    node->prefix_size = (uint32_t)size;
}

static struct node *insert_slot(struct ordered_index *order, struct node *node, unsigned index,
    struct myco_slice key, uint64_t ref)
{
    bool is_first_or_last = index == (node->level > 0) || index == node->count;
    size_t common =
        is_first_or_last ? myco_key_common_prefix_size(node_prefix(node), key) : node->prefix_size;
    if (common < node->prefix_size) shorten_prefix(node, common);
    if (node->count == node->capacity) node = node_resize(order, node);
    struct slot *slots = node_slots(node);
    memmove(&slots[index + 1], &slots[index], (node->count++ - index) * sizeof *slots);
    slots[index] = (struct slot){four_key_bytes_at(key, common), ref};
    return node;
}

static struct node *remove_slot(struct ordered_index *order, struct node *node, unsigned index)
{
    struct slot *slots = node_slots(node);
    memmove(&slots[index], &slots[index + 1], (--node->count - index) * sizeof *slots);
    return node->capacity > capacity_for(node->count) + 3 ? node_resize(order, node) : node;
}

/* ── The tree ── Functions that change a node return its new address. */

/* Inserts a key below `node`. If the node splits, *right receives the upper half. */
static struct node *tree_insert(struct ordered_index *order, struct node *node,
    struct myco_slice key, uint64_t ref, struct node **right)
{
    if (!node->level) node_prefetch(node);
    unsigned index = node_search(order, node, key, UINT64_MAX);
    if (node->level) {
        struct node *added = NULL;
        node_slots(node)[index - 1].ref =
            (uintptr_t)tree_insert(order, node_child(node, index - 1), key, ref, &added);
        if (!added) return node;
        key = node_low_key(added);
        ref = (uintptr_t)added;
    }
    node = insert_slot(order, node, index, key, ref);
    if (node->count <= NODE_SLOTS_MAX) return node;
    struct node_contents overfull_contents = {
        node->level, node->count, node_low_key(node), node_slots(node), node->prefix_size};
    struct node *left = split_into_nodes(order, overfull_contents, right);
    node_free(order, node);
    return left;
}

/* Merges the children `index` and `index + 1`, or divides their slots evenly. */
static struct node *rebalance_children(
    struct ordered_index *order, struct node *node, unsigned index)
{
    struct node *left = node_child(node, index), *right = node_child(node, index + 1);
    struct node *added = NULL;
    struct slot slots[NODE_SLOTS_MAX + NODE_SLOTS_MIN];
    struct node_contents merged_contents = {
        left->level, left->count + right->count, node_low_key(left), slots, SIZE_MAX};
    if (!left->level && !myco_key_compare(node_prefix(left), node_prefix(right)))
        merged_contents.prefix_size = left->prefix_size;
    memcpy(slots, node_slots(left), left->count * sizeof *slots);
    memcpy(slots + left->count, node_slots(right), right->count * sizeof *slots);
    node_slots(node)[index].ref = (uintptr_t)(merged_contents.count > MERGED_SLOTS_MAX
                                                  ? split_into_nodes(order, merged_contents, &added)
                                                  : node_new(order, merged_contents));
    node_free(order, left);
    node_free(order, right);
    node = remove_slot(order, node, index + 1);
    return added ? insert_slot(order, node, index + 1, node_low_key(added), (uintptr_t)added)
                 : node;
}

static struct node *tree_erase(
    struct ordered_index *order, struct node *node, struct myco_slice key, uint64_t key_ref)
{
    if (!node->level) node_prefetch(node);
    unsigned index = node_search(order, node, key, key_ref);
    if (!node->level) {
        MYCO_ASSERT(index < node->count);
        uint64_t ref = node_slots(node)[index].ref;
        MYCO_ASSERT(ref == key_ref || ref & REF_KEY_COPIED);
        release_ref(order, ref);
        return remove_slot(order, node, index);
    }
    struct node *child = tree_erase(order, node_child(node, --index), key, key_ref);
    node_slots(node)[index].ref = (uintptr_t)child;
    return child->count < NODE_SLOTS_MIN ? rebalance_children(order, node, index ? index - 1 : 0)
                                         : node;
}

/* Handles a hash collision: if `key` is indexed, makes its slot point to a copy of the key. */
static void copy_colliding_key(
    const struct myco__indexed_shard *member, struct myco_slice key, uint64_t ref)
{
    const struct node *node = member->order->root;
    while (node->level)
        node = node_child(node, node_search(member->order, node, key, UINT64_MAX) - 1);
    for (struct slot *slot = node_slots(node); slot < node_slots(node) + node->count; slot++)
        if (slot->ref == ref) slot->ref = make_key_copy_ref(member, key);
}

static void index_entry(
    const struct myco__indexed_shard *member, const struct myco__entry *entry, uint64_t hash)
{
    struct ordered_index *order = member->order;
    struct myco_slice key = entry_key(entry);
    uint64_t entry_ref = make_entry_ref(member, hash_fingerprint(hash));
    const struct myco__entry *collision =
        find_entry(home_bucket(order, entry_ref), entry_ref, entry);
    if (collision) {
        copy_colliding_key(member, entry_key(collision), entry_ref);
        entry_ref = make_key_copy_ref(member, key);
    }
    struct node *right = NULL;
    struct node *left = order->root = tree_insert(order, order->root, key, entry_ref, &right);
    if (!right) return;
    struct slot children[] = {{0, (uintptr_t)left}, {0, (uintptr_t)right}};
    order->root =
        node_new(order, (struct node_contents){left->level + 1u, 2, {0}, children, SIZE_MAX});
}

/* ── Changes of the tables ── */

static bool is_key_indexed(const struct myco__indexed_shard *member, struct myco_slice key)
{
    return member->complete || myco_table_walk_position(key) < member->cursor;
}

void myco__ordered_index_add(
    struct myco_table *table, const struct myco__entry *entry, uint64_t hash)
{
    if (is_key_indexed(table->order, entry_key(entry))) index_entry(table->order, entry, hash);
}

void myco__ordered_index_remove(struct myco_table *table, struct myco_slice key, uint64_t hash)
{
    struct ordered_index *order = table->order->order;
    if (!is_key_indexed(table->order, key)) return;
    struct node *root = order->root =
        tree_erase(order, order->root, key, make_entry_ref(table->order, hash_fingerprint(hash)));
    if (!root->level || root->count > 1) return;
    order->root = node_child(root, 0);
    node_free(order, root);
}

/* Detaches the index, and moves it to a dummy table, because tables are freed in small steps. */
void myco__ordered_index_drop(struct myco_table *table)
{
    struct myco_table *wrapper_table = myco_table_new(table->domain);
    struct ordered_index *order = table->order->order;
    wrapper_table->order = table->order;
    for (uint32_t i = 0; i < order->shard_count; i++)
        if (order->shards[i].table) order->shards[i].table->order = NULL;
    myco__domain_retire_table(table->domain, wrapper_table);
}

static bool free_subtree(struct ordered_index *order, struct node *node, size_t *budget)
{
    if (!*budget) return false;
    for (; node->count; node->count--) {
        uint64_t ref = node_slots(node)[node->count - 1].ref;
        if (node->level && !free_subtree(order, ref_pointer(ref), budget)) return false;
        release_ref(order, ref);
    }
    node_free(order, node);
    *budget -= *budget > 0;
    return true;
}

bool myco__order_free_incrementally(struct myco_table *wrapper, size_t *budget)
{
    struct ordered_index *order = wrapper->order->order;
    if (!free_subtree(order, order->root, budget)) return false;
    myco_free(order);
    wrapper->order = NULL;
    return true;
}

/* ── Building ── */

bool myco_table_has_ordered_index(const struct myco_table *table)
{
    return table->order != NULL;
}

void myco_table_join_ordered_index(
    struct myco_table *table, uint32_t shard, uint32_t shards, const struct myco_table *sibling)
{
    size_t alloc_size = MYCO_FIXED_SIZEOF(struct ordered_index, 24) +
                        shards * MYCO_FIXED_SIZEOF(struct myco__indexed_shard, 32);
    struct ordered_index *order = sibling ? sibling->order->order : myco_alloc(alloc_size);
    if (!sibling) {
        order->shard_count = shards;
        order->memory_bytes = alloc_size;
        order->root = node_new(order, (struct node_contents){0});
    }
    MYCO_ASSERT(shard < order->shard_count && shard >> (64 - REF_SHARD_SHIFT) == 0);
    MYCO_ASSERT(!table->order && !order->shards[shard].table);
    table->order = &order->shards[shard];
    *table->order =
        (struct myco__indexed_shard){.order = order, .table = table, .is_creator = !sibling};
}

struct index_build_state {
    struct myco_table *table;
    size_t *work_budget;
};

static bool add_item_to_index(const struct myco_table_item *item, void *data)
{
    const struct index_build_state *build = data;
    uint64_t hash = myco__index_hash(item->key);
    index_entry(build->table->order, myco__index_find(build->table, item->key, hash).entry, hash);
    myco__spend_budget(build->work_budget, MYCO_ORDER_BUILD_COST);
    return true;
}

bool myco_ordered_index_build(struct myco_table *table, size_t *budget)
{
    struct myco__indexed_shard *indexed = table->order;
    struct index_build_state build = {table, budget};
    while (!indexed->complete && *budget) {
        indexed->cursor = myco_table_scan_bucket(table, indexed->cursor, add_item_to_index, &build);
        indexed->complete = indexed->cursor == 0;
        myco__spend_budget(budget, MYCO_ORDER_VISIT_COST);
    }
    return indexed->complete;
}

size_t myco_ordered_index_bytes(const struct myco_table *table)
{
    return table->order && table->order->is_creator ? table->order->order->memory_bytes : 0;
}

/* ── Walking ── */

enum walk_result { CONTINUE, PAUSED, STOPPED };

struct index_walker {
    const struct ordered_index *order;
    struct myco_ordered_index_walk *walk;
    unsigned batch_count;
    struct slot batch[BATCH_ENTRIES_MAX];
};

/* Calls the walk's callback for each batched key. Returns false if the callback ended the walk. */
static bool visit_batch(struct index_walker *walker)
{
    unsigned batch_count = walker->batch_count;
    walker->batch_count = 0;
    myco__spend_budget(&walker->walk->work_budget, (size_t)batch_count * MYCO_ORDER_VISIT_COST);
    const struct myco__entry *entries[BATCH_ENTRIES_MAX];
    resolve_refs(walker->order, walker->batch, batch_count, entries);
    for (unsigned i = 0; i < batch_count; i++) {
        struct myco_table_item item;
        uint64_t ref = walker->batch[i].ref;
        myco__entry_item(entries[i], &item);
        if (!walker->walk->visit(&item, (uint32_t)(ref >> REF_SHARD_SHIFT), walker->walk->data))
            return false;
    }
    return true;
}

static enum walk_result walk_leaf(
    struct index_walker *walker, const struct node *leaf, unsigned from, unsigned to)
{
    struct myco_ordered_index_walk *walk = walker->walk;
    const struct slot *slots = node_slots(leaf);
    for (unsigned i = from; i < to; i++) {
        struct slot slot = slots[walk->is_reverse ? to - 1 - (i - from) : i];
        uint8_t mode = walk->index_mode_by_shard[slot.ref >> REF_SHARD_SHIFT];
        walk->key_count += mode == MYCO_ORDER_COUNT;
        if (mode != MYCO_ORDER_VISIT) continue;
        walker->batch[walker->batch_count++] = slot;
        if (walker->batch_count == BATCH_ENTRIES_MAX && !visit_batch(walker)) return STOPPED;
    }
    myco__spend_budget(&walk->work_budget, from < to ? to - from : 0);
    return CONTINUE;
}

/* Walks a subtree. `has_low` and `has_high` say whether each bound of the range may lie in it. */
static enum walk_result walk_node(
    struct index_walker *walker, const struct node *node, bool has_low, bool has_high)
{
    struct myco_ordered_index_walk *walk = walker->walk;
    struct myco_slice low_key = myco_buf_as_slice(&walk->range->low);
    struct myco_slice high_key = myco_buf_as_slice(&walk->range->high);
    node_prefetch(node);
    unsigned from =
        has_low ? node_search(walker->order, node, low_key, UINT64_MAX) - (node->level > 0) : 0;
    unsigned end_slot =
        has_high ? node_search(walker->order, node, high_key, UINT64_MAX) : node->count;
    if (!node->level) return walk_leaf(walker, node, from, end_slot);
    for (unsigned i = from; i < end_slot; i++) {
        unsigned index = walk->is_reverse ? end_slot - 1 - (i - from) : i;
        if (!walk->work_budget && walk->is_reverse)
            myco_key_range_end_before(walk->range, node_low_key(node_child(node, index + 1)));
        else if (!walk->work_budget)
            myco_key_range_start_at(walk->range, node_low_key(node_child(node, index)));
        if (!walk->work_budget) return PAUSED;
        enum walk_result progress = walk_node(walker, node_child(node, index),
            has_low && index == from, has_high && index == end_slot - 1);
        if (progress != CONTINUE) return progress;
    }
    return CONTINUE;
}

bool myco_ordered_index_walk(const struct myco_table *table, struct myco_ordered_index_walk *walk)
{
    struct index_walker walker = {.order = table->order->order, .walk = walk};
    MYCO_ASSERT(walk->work_budget > 0);
    enum walk_result progress =
        walk_node(&walker, walker.order->root, walk->range->low.size, walk->range->high.size);
    return progress == STOPPED || !visit_batch(&walker) || progress == CONTINUE;
}
