/* Resharding: sends large collections in parts, and then only their edits.
 *
 * During the transfer, the new shard has the first `sent_elements` elements. Each part is read from
 * the live collection, and each edit is reduced to its effect on those elements. So no old version
 * is retained, and a collection that changes all the time is still sent only once. Any change that
 * cannot be forwarded queues the key, and the collection is sent again from its start. */
#include "core/reshard/reshard_internal.h"
#include "store/hash_expiry.h"
#include "store/shard_partial_copy.h"

#define EDIT_FORWARDING_SIZE_MIN 4096  /* Smaller collections are resent whole on each change. */
#define TRACKED_COLLECTIONS_MAX  16384 /* Per node. Collections sent in parts are always tracked. */

struct collection_transfer {
    struct myco_list link; /* In sender->unsent_collections while it has data to send. */
    /* The collection as of its last edit. Holds a reference while parts remain to be sent. */
    struct myco_table_item item;
    enum myco_type type;
    uint64_t deadline_ms, sent_elements;
    bool is_new;            /* No part of it has been sent to its new shard yet. */
    uint64_t scanned_bytes; /* The collection's size if the table scan queued it, or 0. */
    /* Unsent edits, in order, each as a slice without the type byte. */
    struct myco_buf unsent_edits;
    size_t backlog_bytes; /* The bytes of `unsent_edits` that count towards the node's backlog. */
    uint8_t key[];
};

static struct collection_transfer *collection_of(const struct myco_table_item *entry)
{
    struct collection_transfer *transfer;
    memcpy(&transfer, entry->value.data, sizeof transfer);
    return transfer;
}

static struct collection_transfer *find_collection(
    const struct core_sender *sender, struct myco_slice key)
{
    struct myco_table_item entry;
    return myco_table_find(sender->collections, key, &entry) ? collection_of(&entry) : NULL;
}

static void reduce_collection_backlog_bytes(
    struct core_sender *sender, struct collection_transfer *collection, size_t size)
{
    if (size > collection->backlog_bytes) size = collection->backlog_bytes;
    collection->backlog_bytes -= size;
    core_sender_reduce_backlog(sender, size);
}

static void close_collection(struct core_sender *sender, struct collection_transfer *collection)
{
    if (!collection->item.container) return;
    myco_shard_unref_container(sender->replica->shard, collection->item.container);
    collection->item.container = NULL;
    sender->open_count--;
}

static void free_collection(struct core_sender *sender, struct collection_transfer *collection)
{
    close_collection(sender, collection);
    reduce_collection_backlog_bytes(sender, collection, SIZE_MAX);
    myco_list_remove(&collection->link);
    myco_buf_free(&collection->unsent_edits);
    myco_free(collection);
    sender->core->reshard->tracked_collections--;
}

void core_collections_forget(struct core_sender *sender, struct myco_slice key)
{
    struct collection_transfer *transfer = find_collection(sender, key);
    if (!transfer) return;
    myco_table_del(sender->collections, key);
    free_collection(sender, transfer);
}

static bool free_entry(const struct myco_table_item *entry, void *data)
{
    free_collection(data, collection_of(entry));
    return true;
}

void core_collections_free(struct core_sender *sender)
{
    myco_table_each(sender->collections, free_entry, sender);
    myco_table_free(sender->collections);
}

static void copy_metadata(
    struct collection_transfer *collection, const struct myco_table_item *item)
{
    collection->item.version = item->version;
    collection->item.expires_ms = item->expires_ms;
    collection->item.from_loader = item->from_loader;
    collection->deadline_ms = myco_item_deadline_ms(item);
}

bool core_collections_should_track(
    const struct core_sender *sender, const struct myco_table_item *item)
{
    return myco_container_bytes(item->container) >= EDIT_FORWARDING_SIZE_MIN &&
           sender->core->reshard->tracked_collections < TRACKED_COLLECTIONS_MAX &&
           core_import_flags_supported(sender->core);
}

void core_collections_add(
    struct core_sender *sender, const struct myco_table_item *item, uint64_t walked_bytes)
{
    struct collection_transfer *collection = myco_alloc(sizeof *collection + item->key.size);
    if (myco_table_put(sender->collections, item->key, myco_bytes(&collection, sizeof collection),
            1, 0, NULL)) {
        myco_free(collection);
        core_sender_fail(sender, MYCO_ENOMEM);
        return;
    }
    memcpy(collection->key, item->key.data, item->key.size);
    collection->item.key = myco_bytes(collection->key, item->key.size);
    collection->item.container = myco__container_ref(item->container);
    collection->type = item->container->type;
    collection->is_new = true;
    collection->scanned_bytes = walked_bytes;
    copy_metadata(collection, item);
    myco_list_append(&sender->unsent_collections, &collection->link);
    sender->open_count++;
    sender->core->reshard->tracked_collections++;
}

/* Returns whether this write can be forwarded as an edit of the collection's last known state. A
 * large write can edit a key in several records, but the table shows only their combined result. */
static bool is_next_edit(const struct collection_transfer *collection,
    const struct myco_write *write, const struct myco_table_item *item, uint64_t time_ms)
{
    return write->op == MYCO_OP_EDIT && !myco_edits_replace_value(write->value) &&
           item->container && myco_edits_type(write->value) == collection->type &&
           item->version != collection->item.version &&
           (!collection->deadline_ms || collection->deadline_ms > time_ms);
}

/* Appends to `out` the part of `edits` that affects elements already sent. False if it cannot. */
static bool reduce_edits(struct core_sender *sender, struct collection_transfer *collection,
    struct myco_slice edits, struct myco_container *after, struct myco_buf *out)
{
    struct myco_shard *shard = sender->replica->shard;
    struct myco_container *before = collection->item.container;
    if (collection->sent_elements) {
        /* Give up on large edits, which would block the event loop for too long. */
        if (edits.size > CORE_ROUND_SIZE) return false;
        if (myco_partial_copy_apply_edits(
                shard, before, after, edits, &collection->sent_elements, out))
            return false;
        if (!collection->sent_elements) return false;
    }
    collection->item.container = myco__container_ref(after);
    myco_shard_unref_container(shard, before);
    return true;
}

bool core_collections_forward_edit(
    struct core_sender *sender, const struct myco_write *write, uint64_t time_ms)
{
    struct collection_transfer *transfer = find_collection(sender, write->key);
    struct myco_table_item item;
    struct myco_buf reduced_edits = {0};
    if (!transfer || !core_import_flags_supported(sender->core) ||
        !myco_table_find(myco_shard_table(sender->replica->shard), write->key, &item) ||
        !is_next_edit(transfer, write, &item, time_ms))
        return false;
    struct myco_slice edits =
        myco_bytes((const uint8_t *)write->value.data + 1, write->value.size - 1);
    bool can_forward = true;
    if (transfer->item.container) {
        can_forward = reduce_edits(sender, transfer, write->value, item.container, &reduced_edits);
        edits = myco_buf_as_slice(&reduced_edits);
    }
    /* Forward the edits even if they are empty, because they carry the new version and TTL. */
    size_t old_size = transfer->unsent_edits.size;
    if (can_forward && transfer->sent_elements) myco_buf_slice(&transfer->unsent_edits, edits);
    myco_buf_free(&reduced_edits);
    if (!can_forward || transfer->unsent_edits.failed) return false;
    copy_metadata(transfer, &item);
    if (myco_list_empty(&transfer->link))
        myco_list_append(&sender->unsent_collections, &transfer->link);
    transfer->backlog_bytes += transfer->unsent_edits.size - old_size;
    core_sender_add_backlog(sender, transfer->unsent_edits.size - old_size);
    return true;
}

/* Queues a collection's next part, halving it until it fits in one record or has one element. */
static void add_collection_part(struct core_sender *sender, struct collection_transfer *collection)
{
    const struct myco_container *container = collection->item.container;
    struct myco_buf part = {0};
    uint64_t next = collection->sent_elements;
    for (size_t size = CORE_ROUND_SIZE; collection->sent_elements < container->element_count;
         size /= 2) {
        myco_buf_clear(&part);
        next = myco_container_encode(container, collection->sent_elements, size, &part);
        if (part.size <= CORE_IMPORT_BATCH_SIZE_MAX || next == collection->sent_elements + 1) break;
    }
    if (part.size)
        myco_buf_slice(&collection->unsent_edits, myco_bytes(part.data + 1, part.size - 1));
    if (part.failed || collection->unsent_edits.failed) core_sender_fail(sender, MYCO_ENOMEM);
    myco_buf_free(&part);
    collection->sent_elements = next;
    if (next >= container->element_count) close_collection(sender, collection);
}

/* Sends a collection's pending edits as one entry. False if some must wait for the next batch. */
static bool send_pending_edits(
    struct core_sender *sender, struct collection_transfer *collection, struct core_round *round)
{
    struct myco_reader in =
        myco_reader(collection->unsent_edits.data, collection->unsent_edits.size);
    struct myco_buf edits = {0};
    size_t consumed_bytes = 0;
    myco_edits_begin(&edits, collection->type);
    if (collection->is_new) myco_edit_clear(&edits);
    while (consumed_bytes < collection->unsent_edits.size && edits.size < CORE_ROUND_SIZE) {
        struct myco_slice next = myco_read_slice(&in);
        if ((consumed_bytes || round->count) &&
            round->size + edits.size + next.size > CORE_IMPORT_BATCH_SIZE_MAX)
            break;
        myco_buf_bytes(&edits, next.data, next.size);
        consumed_bytes = collection->unsent_edits.size - myco_read_left(&in);
    }
    bool fits = consumed_bytes == collection->unsent_edits.size || edits.size >= CORE_ROUND_SIZE;
    if (edits.failed) core_sender_fail(sender, MYCO_ENOMEM);
    if (consumed_bytes) {
        struct myco_table_item item = collection->item;
        item.value = myco_buf_unchecked_slice(&edits);
        core_round_add(round, MYCO_OP_EDIT | (collection->is_new ? 0 : CORE_IMPORT_EXTENDS), &item,
            collection->is_new ? collection->scanned_bytes : 0);
        collection->is_new = false;
    }
    myco_buf_free(&edits);
    myco_buf_drop_front(&collection->unsent_edits, consumed_bytes);
    if (!collection->unsent_edits.size) myco_buf_free(&collection->unsent_edits);
    reduce_collection_backlog_bytes(sender, collection, consumed_bytes);
    return fits;
}

void core_collections_send(struct core_sender *sender, struct core_round *round)
{
    struct myco_list *last_link = sender->unsent_collections.prev, *link = NULL;
    while (link != last_link && !myco_list_empty(&sender->unsent_collections) &&
           !sender->failure_reason && round->size < CORE_ROUND_SIZE &&
           round->count < MYCO_GROUP_MAX / 2) {
        link = sender->unsent_collections.next;
        struct collection_transfer *collection =
            MYCO_CONTAINER(link, struct collection_transfer, link);
        if (collection->item.container && collection->unsent_edits.size < CORE_ROUND_SIZE)
            add_collection_part(sender, collection);
        if (!send_pending_edits(sender, collection, round)) return;
        myco_list_remove(link);
        if (collection->item.container || collection->unsent_edits.size)
            myco_list_append(&sender->unsent_collections, link);
    }
}
