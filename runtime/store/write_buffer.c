/* See write_buffer.h. A slot holds a write, SLOT_CLOSED, or the number of the write it expects
 * next. Numbers never recur, so a thread with an outdated number cannot fill a slot. */
#include "store/write_buffer.h"

#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "platform/race_detector.h"
#include "store/table_lookup.h"

#define SLOT_CLOSED UINT64_C(0)

#define COMPARE_AND_SWAP(at, expected, value)                                                      \
    __atomic_compare_exchange_n(                                                                   \
        (at), (expected), (value), false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST)

static uint64_t empty_slot_marker(uint64_t number)
{
    return number << 1 | 1;
}

/* Returns the slot's write, or NULL if the slot no longer holds the write with this number. */
static struct myco_buffered_write *write_in_slot(uint64_t slot, uint64_t number)
{
    struct myco_buffered_write *write = slot & 1 ? NULL : (void *)(uintptr_t)slot;
    return write && write->number == number ? write : NULL;
}

/* Mixes the hash, because the keys of one shard have some hash bits in common. */
static size_t bucket_index(uint64_t hash)
{
    return (size_t)(hash * UINT64_C(0x9e3779b97f4a7c15) >> 48) % MYCO_WRITE_BUFFER_HASH_BUCKETS;
}

static uint32_t payload_size_if_large(const struct myco_buffered_write *write)
{
    uint32_t payload_size = write->key_size + write->value_size;
    return payload_size > MYCO_BUFFER_SMALL_WRITE_SIZE ? payload_size : 0;
}

const struct myco_buffered_write *myco_write_buffer_find(
    const struct myco_write_buffer *buffer, struct myco_slice key, uint64_t hash)
{
    uint64_t tail = MYCO__LOAD(&buffer->tail), head = MYCO__LOAD(&buffer->head);
    if (head >= tail) return NULL;
    for (uint64_t number = MYCO__LOAD(&buffer->buckets[bucket_index(hash)]); number >= head;) {
        const struct myco_buffered_write *write =
            write_in_slot(MYCO__LOAD(&buffer->slots[number % MYCO_BUFFER_SLOTS]), number);
        if (!write) break; /* This write and all older ones are already in the table. */
        if (number < tail && write->hash == hash && write->key_size == key.size &&
            memcmp(write->bytes, key.data, key.size) == 0)
            return write;
        number = write->previous;
    }
    return NULL;
}

/* Indexes a write and advances the tail past it. Several threads may do this for the same write. */
static void publish_write(struct myco_write_buffer *buffer, const struct myco_buffered_write *write)
{
    uint64_t previous_number = write->previous, number = write->number;
    COMPARE_AND_SWAP(&buffer->buckets[bucket_index(write->hash)], &previous_number, write->number);
    COMPARE_AND_SWAP(&buffer->tail, &number, write->number + 1);
}

/* Returns the number of the next free slot, or 0 if the buffer is closed. */
static uint64_t next_free_slot_number(struct myco_write_buffer *buffer)
{
    for (;;) {
        uint64_t tail = MYCO__LOAD(&buffer->tail);
        uint64_t slot = MYCO__LOAD(&buffer->slots[tail % MYCO_BUFFER_SLOTS]);
        if (slot == empty_slot_marker(tail)) return tail;
        if (slot == SLOT_CLOSED && MYCO__LOAD(&buffer->tail) == tail) return 0;
        const struct myco_buffered_write *write = write_in_slot(slot, tail);
        if (write) publish_write(buffer, write);
    }
}

uint64_t myco_write_buffer_next_ticket(struct myco_write_buffer *buffer)
{
    uint64_t slot_number = next_free_slot_number(buffer);
    return slot_number < MYCO__LOAD(&buffer->head) + MYCO__LOAD(&buffer->count_max) ? slot_number
                                                                                    : 0;
}

struct myco_buffered_write *myco_buffered_write_new(struct myco_write_blocks *blocks,
    struct myco_table_reader *reader, struct myco_slice key, uint64_t hash, struct myco_slice value)
{
    struct myco_write_block *block;
    struct myco_buffered_write *write =
        myco_write_blocks_reserve(blocks, reader, sizeof *write + key.size + value.size, &block);
    if (!write) return NULL;
    *write = (struct myco_buffered_write){.block = block,
        .hash = hash,
        .key_size = (uint32_t)key.size,
        .value_size = (uint32_t)value.size};
    memcpy(write->bytes, key.data, key.size);
    if (value.size) memcpy(write->bytes + key.size, value.data, value.size);
    return write;
}

int myco_write_buffer_add(
    struct myco_write_buffer *buffer, uint64_t ticket, struct myco_buffered_write *write)
{
    uint32_t large_size = payload_size_if_large(write);
    uint64_t empty_slot = empty_slot_marker(ticket);
    myco_race_release(MYCO_RACE_NODES);
    write->number = ticket;
    write->previous = MYCO__LOAD(&buffer->buckets[bucket_index(write->hash)]);
    write->version = MYCO__LOAD(&buffer->first_version) + ticket;
    bool has_space = !large_size || __atomic_add_fetch(&buffer->large_size, large_size,
                                        __ATOMIC_RELAXED) <= MYCO__LOAD(&buffer->large_max);
    if (has_space && COMPARE_AND_SWAP(&buffer->slots[ticket % MYCO_BUFFER_SLOTS], &empty_slot,
                         (uintptr_t)write)) {
        publish_write(buffer, write);
        myco_write_block_commit(write->block, sizeof *write + write->key_size + write->value_size);
        return 0;
    }
    if (large_size) __atomic_sub_fetch(&buffer->large_size, large_size, __ATOMIC_RELAXED);
    return has_space ? MYCO_ECONFLICT : MYCO_EFULL;
}

bool myco_write_buffer_is_half_full(const struct myco_write_buffer *buffer, uint64_t ticket)
{
    return ticket == MYCO__LOAD(&buffer->head) + MYCO__LOAD(&buffer->count_max) / 2;
}

/* Write numbers start at 1, because 0 marks an empty bucket. */
struct myco_write_buffer *myco_write_buffer_new(void)
{
    struct myco_write_buffer *buffer = myco_alloc_cache_aligned(sizeof *buffer);
    buffer->head = buffer->tail = 1;
    for (uint64_t number = 2; number <= MYCO_BUFFER_SLOTS; number++)
        buffer->slots[number % MYCO_BUFFER_SLOTS] = empty_slot_marker(number);
    return buffer;
}

void myco_write_buffer_retire(struct myco_write_buffer *buffer, struct myco_reclaim_domain *domain)
{
    MYCO_ASSERT(!next_free_slot_number(buffer) && myco_write_buffer_is_empty(buffer));
    myco_domain_retire(domain, buffer, sizeof *buffer);
}

/* Reopens the buffer. Skips one write number, so a thread's ticket from before the close fails. */
void myco_write_buffer_open(
    struct myco_write_buffer *buffer, uint64_t version, uint32_t count_max, uint32_t large_max)
{
    MYCO_ASSERT(!next_free_slot_number(buffer) && myco_write_buffer_is_empty(buffer));
    MYCO_ASSERT(count_max < MYCO_BUFFER_SLOTS - 1);
    uint64_t closed_slot = buffer->head;
    MYCO__STORE(&buffer->first_version, version - (closed_slot + 1));
    MYCO__STORE(&buffer->count_max, count_max);
    MYCO__STORE(&buffer->large_max, large_max);
    MYCO__STORE(&buffer->tail, closed_slot + 1);
    MYCO__STORE(&buffer->slots[closed_slot % MYCO_BUFFER_SLOTS],
        empty_slot_marker(closed_slot + MYCO_BUFFER_SLOTS));
    MYCO__STORE(&buffer->head, closed_slot + 1);
}

/* Marks the next slot as closed. The retries end, because writers can fill only count_max slots. */
void myco_write_buffer_close(struct myco_write_buffer *buffer)
{
    for (uint64_t number; (number = next_free_slot_number(buffer));) {
        uint64_t marker = empty_slot_marker(number);
        if (COMPARE_AND_SWAP(&buffer->slots[number % MYCO_BUFFER_SLOTS], &marker, SLOT_CLOSED))
            return;
    }
}

size_t myco_write_buffer_peek(
    struct myco_write_buffer *buffer, const struct myco_buffered_write *writes[MYCO_BUFFER_SLOTS])
{
    size_t write_count = (size_t)(__atomic_load_n(&buffer->tail, __ATOMIC_SEQ_CST) - buffer->head);
    MYCO_ASSERT(write_count < MYCO_BUFFER_SLOTS);
    myco_race_acquire(MYCO_RACE_NODES);
    for (size_t i = 0; i < write_count; i++) {
        writes[i] =
            (void *)(uintptr_t)MYCO__LOAD(&buffer->slots[(buffer->head + i) % MYCO_BUFFER_SLOTS]);
        __builtin_prefetch(writes[i]);
    }
    return write_count;
}

void myco_write_buffer_consume(struct myco_write_buffer *buffer, size_t count)
{
    uint32_t large_write_bytes = 0;
    uint64_t new_head = buffer->head + count;
    if (!count) return;
    for (uint64_t number = buffer->head; number < new_head; number++) {
        uint64_t *slot = &buffer->slots[number % MYCO_BUFFER_SLOTS];
        struct myco_buffered_write *write = write_in_slot(MYCO__LOAD(slot), number);
        MYCO_ASSERT(write);
        MYCO__STORE(slot, empty_slot_marker(number + MYCO_BUFFER_SLOTS));
        large_write_bytes += payload_size_if_large(write);
        myco_write_block_release(write->block);
    }
    if (large_write_bytes)
        __atomic_sub_fetch(&buffer->large_size, large_write_bytes, __ATOMIC_RELAXED);
    MYCO__STORE(&buffer->head, new_head);
}
