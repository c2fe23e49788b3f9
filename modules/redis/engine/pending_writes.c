/* A batch's uncommitted writes. A few are searched linearly, and more get a hash index. */
#include "redis/engine/pending_writes.h"

#include <string.h>

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/slice.h"

#define LINEAR_SEARCH_MAX      8
#define FIRST_INDEXED_CAPACITY 128

struct redis_undo_entry {
    uint32_t index;
    struct myco_write previous_write;
};

void redis_pending_writes_free(struct redis_pending_writes *pending)
{
    myco_free(pending->writes);
    myco_free(pending->index);
    myco_free(pending->undos);
}

/* Returns the index slot that holds the key, or the free slot where it would be inserted. */
static uint32_t *slot_of(const struct redis_pending_writes *pending, struct myco_slice key)
{
    uint32_t mask = pending->index_size - 1;
    uint32_t slot = (uint32_t)myco_hash(key.data, key.size) & mask;
    while (pending->index[slot] &&
           !myco__bytes_equal(pending->writes[pending->index[slot] - 1].key, key))
        slot = (slot + 1) & mask;
    return &pending->index[slot];
}

static struct myco_write *find_write(
    const struct redis_pending_writes *pending, struct myco_slice key)
{
    if (pending->index_size) {
        uint32_t index = *slot_of(pending, key);
        return index ? &pending->writes[index - 1] : NULL;
    }
    for (uint32_t i = 0; i < pending->write_count; i++)
        if (myco__bytes_equal(pending->writes[i].key, key)) return &pending->writes[i];
    return NULL;
}

const struct myco_write *redis_pending_find(
    const struct redis_pending_writes *pending, struct myco_slice key)
{
    return find_write(pending, key);
}

static void rebuild_index(struct redis_pending_writes *pending)
{
    pending->index_size = pending->capacity * 2;
    myco_free(pending->index);
    pending->index = myco_alloc(pending->index_size * sizeof *pending->index);
    for (uint32_t i = 0; i < pending->write_count; i++)
        *slot_of(pending, pending->writes[i].key) = i + 1;
}

/* Grows the array in large steps: commands that make more than a few writes usually make many. */
static void ensure_pending_write_capacity(struct redis_pending_writes *pending)
{
    if (pending->writes && pending->write_count < pending->capacity) return;
    pending->capacity = !pending->capacity                       ? LINEAR_SEARCH_MAX
                        : pending->capacity == LINEAR_SEARCH_MAX ? FIRST_INDEXED_CAPACITY
                                                                 : pending->capacity * 2;
    pending->writes = myco_realloc(pending->writes, pending->capacity * sizeof *pending->writes);
    if (pending->capacity > LINEAR_SEARCH_MAX) rebuild_index(pending);
}

static void record_undo(struct redis_pending_writes *pending, const struct myco_write *before)
{
    if (pending->undo_count == pending->undo_capacity) {
        pending->undo_capacity =
            pending->undo_capacity ? pending->undo_capacity * 2 : LINEAR_SEARCH_MAX;
        pending->undos =
            myco_realloc(pending->undos, pending->undo_capacity * sizeof *pending->undos);
    }
    uint32_t index = (uint32_t)(before - pending->writes);
    pending->undos[pending->undo_count++] = (struct redis_undo_entry){index, *before};
}

static size_t write_size(const struct myco_write *write)
{
    return write->key.size + write->value.size;
}

void redis_pending_add(struct redis_pending_writes *pending, const struct myco_write *write)
{
    ensure_pending_write_capacity(pending);
    MYCO_ASSERT(pending->writes);
    uint32_t *slot = pending->index_size ? slot_of(pending, write->key) : NULL;
    struct myco_write *existing = !slot   ? find_write(pending, write->key)
                                  : *slot ? &pending->writes[*slot - 1]
                                          : NULL;
    pending->total_bytes += write_size(write);
    if (!existing) {
        if (slot) *slot = pending->write_count + 1;
        pending->writes[pending->write_count++] = *write;
        return;
    }
    pending->total_bytes -= write_size(existing);
    record_undo(pending, existing);
    *existing = *write;
}

void redis_pending_forget_result(
    struct redis_pending_writes *pending, const struct myco_write *write)
{
    pending->writes[write - pending->writes].edited = NULL;
    pending->writes[write - pending->writes].has_edited_container = false;
}

struct redis_savepoint redis_pending_savepoint(struct redis_pending_writes *pending)
{
    struct redis_savepoint previous = pending->savepoint;
    pending->savepoint = (struct redis_savepoint){pending->write_count, pending->undo_count};
    return previous;
}

void redis_pending_clear_undo(struct redis_pending_writes *pending)
{
    pending->undo_count = 0;
    redis_pending_savepoint(pending);
}

const struct myco_write *redis_pending_next(
    const struct redis_pending_writes *pending, uint32_t *cursor)
{
    uint32_t undo_count = pending->undo_count - pending->savepoint.undo_count;
    while (*cursor < undo_count) {
        uint32_t index = pending->undos[pending->savepoint.undo_count + (*cursor)++].index;
        if (index < pending->savepoint.count) return &pending->writes[index];
    }
    uint32_t index = pending->savepoint.count + (*cursor)++ - undo_count;
    return index < pending->write_count ? &pending->writes[index] : NULL;
}

/* Removes the newest writes first, so clearing a slot never breaks another key's probe chain. */
void redis_pending_rollback(struct redis_pending_writes *pending)
{
    while (pending->undo_count > pending->savepoint.undo_count) {
        const struct redis_undo_entry *undo = &pending->undos[--pending->undo_count];
        struct myco_write *existing = &pending->writes[undo->index];
        pending->total_bytes += write_size(&undo->previous_write) - write_size(existing);
        *existing = undo->previous_write;
        redis_pending_forget_result(pending, existing); /* The cached result may be stale now. */
    }
    while (pending->write_count > pending->savepoint.count) {
        struct myco_write *last = &pending->writes[pending->write_count - 1];
        if (pending->index_size) *slot_of(pending, last->key) = 0;
        pending->total_bytes -= write_size(last);
        pending->write_count--;
    }
}
