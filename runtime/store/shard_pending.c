/* An index of the latest uncommitted change of each key. Records are indexed lazily, at the next
 * lookup, because most of them commit before that. */
#include <string.h>

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/slice.h"
#include "store/shard_internal.h"
#include "store/table_lookup.h"

static struct myco__key_change **pending_index_slot(const struct myco_shard *shard, uint64_t hash)
{
    return &shard->pending_index[hash & (shard->index_size - 1)];
}

bool myco__pending_reserve(struct myco_shard *shard, size_t extra)
{
    if (shard->index_count + extra <= shard->index_size) return true;
    size_t slot_count = shard->index_size ? shard->index_size * 2 : 64;
    while (slot_count < shard->index_count + extra) slot_count *= 2;
    struct myco__key_change **index = myco_try_alloc(slot_count * sizeof(*index));
    if (index == NULL) return shard->index_size > 0; /* Keep the old index, with longer chains. */
    memset(index, 0, slot_count * sizeof(*index));
    for (size_t i = 0; i < shard->index_size; i++) {
        for (struct myco__key_change *change = shard->pending_index[i], *next; change;
             change = next) {
            next = change->hash_next;
            change->hash_next = index[change->hash & (slot_count - 1)];
            index[change->hash & (slot_count - 1)] = change;
        }
    }
    myco_free(shard->pending_index);
    shard->pending_index = index;
    shard->index_size = slot_count;
    return true;
}

static struct myco__key_change *find_change(
    const struct myco_shard *shard, struct myco_slice key, bool internal, uint64_t hash)
{
    for (struct myco__key_change *change = *pending_index_slot(shard, hash); change;
         change = change->hash_next) {
        if (change->hash == hash && change->write->is_internal == internal &&
            myco__keys_equal(change->write->key, key))
            return change;
    }
    return NULL;
}

static void index_remove(struct myco_shard *shard, struct myco__key_change *change)
{
    if (!change->is_indexed) return;
    struct myco__key_change **link = pending_index_slot(shard, change->hash);
    while (*link != change) link = &(*link)->hash_next;
    *link = change->hash_next;
    change->hash_next = NULL;
    change->is_indexed = false;
    shard->index_count--;
}

static void add_to_pending_index(struct myco_shard *shard, struct myco__record *record)
{
    if (myco__is_large_write(record)) return; /* It runs alone, so no write needs to look it up. */
    (void)myco__pending_reserve(shard, record->change_count); /* Cannot fail: an index exists. */
    for (uint32_t i = 0; i < record->change_count; i++) {
        struct myco__key_change *change = &record->changes[i];
        struct myco__key_change *old =
            find_change(shard, change->write->key, change->write->is_internal, change->hash);
        if (old != NULL) index_remove(shard, old);
        struct myco__key_change **slot = pending_index_slot(shard, change->hash);
        change->hash_next = *slot;
        *slot = change;
        change->is_indexed = true;
        shard->index_count++;
    }
}

static struct myco__record *first_unindexed_record(const struct myco_shard *shard)
{
    return myco__log_at(&shard->log, shard->log.count - shard->unindexed_record_count);
}

void myco__pending_index_last_record(struct myco_shard *shard)
{
    shard->unindexed_record_count++;
}

struct myco__key_change *myco__pending_change_find(
    struct myco_shard *shard, struct myco_slice key, bool internal)
{
    for (; shard->unindexed_record_count > 0; shard->unindexed_record_count--)
        add_to_pending_index(shard, first_unindexed_record(shard));
    return shard->index_count > 0 ? find_change(shard, key, internal, myco_hash(key.data, key.size))
                                  : NULL;
}

void myco__pending_writes_remove_record(struct myco_shard *shard, struct myco__record *record)
{
    if (shard->unindexed_record_count > 0 && record == first_unindexed_record(shard))
        shard->unindexed_record_count--;
    else
        for (uint32_t i = 0; i < record->change_count; i++)
            index_remove(shard, &record->changes[i]);
}

void myco__pending_writes_free(struct myco_shard *shard)
{
    for (size_t i = shard->log.applied_count; i < shard->log.count; i++) {
        myco__pending_writes_remove_record(shard, myco__log_at(&shard->log, i));
    }
    MYCO_ASSERT(shard->index_count == 0 && shard->unindexed_record_count == 0);
    myco_free(shard->pending_index);
    shard->pending_index = NULL;
    shard->index_size = 0;
}

bool myco_shard_has_pending_write(
    const struct myco_shard *shard, struct myco_slice first, const struct myco_slice *end)
{
    for (size_t i = shard->log.applied_count; i < shard->log.count; i++) {
        const struct myco__record *record = myco__log_at(&shard->log, i);
        if (myco__is_large_write(record)) return true; /* Its later records may not exist yet. */
        for (uint32_t j = 0; j < record->change_count; j++) {
            struct myco_slice key = record->changes[j].write->key;
            int order = myco_key_compare(key, first);
            if (end == NULL ? order == 0
                            : order >= 0 && (end->size == 0 || myco_key_compare(key, *end) < 0))
                return true;
        }
    }
    return false;
}
