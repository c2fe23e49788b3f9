/* Allocates and frees the memory blocks that hold buffered writes. */
#include "store/write_blocks.h"

#include "base/mem.h"

struct myco_write_block {
    struct myco_write_block *next;
    uint32_t released_count;
    /* The thread that fills the block owns the fields below until it sets is_done_filling. */
    _Alignas(max_align_t) uint32_t used_size, committed_count;
    bool is_done_filling;
    _Alignas(max_align_t) char bytes[];
};

static size_t align_size(size_t size)
{
    return (size + 7) & ~(size_t)7;
}

static struct myco_write_block *take_spare(struct myco_write_blocks *blocks, unsigned index)
{
    if (!__atomic_load_n(&blocks->spares[index], __ATOMIC_RELAXED)) return NULL;
    return __atomic_exchange_n(&blocks->spares[index], NULL, __ATOMIC_ACQUIRE);
}

void *myco_write_blocks_reserve(struct myco_write_blocks *blocks, struct myco_table_reader *reader,
    size_t size, struct myco_write_block **block)
{
    void **block_slot = myco_table_reader_user_data(reader);
    *block = *block_slot;
    if (size > MYCO_WRITE_BLOCK_SIZE) return NULL;
    if (*block && (*block)->used_size + size <= MYCO_WRITE_BLOCK_SIZE)
        return (*block)->bytes + (*block)->used_size;
    if (*block) __atomic_store_n(&(*block)->is_done_filling, true, __ATOMIC_RELEASE);
    *block = NULL;
    for (unsigned i = 0; i < MYCO_WRITE_SPARE_BLOCKS_MAX && !*block; i++)
        *block = take_spare(blocks, i);
    *block_slot = *block;
    return *block ? (*block)->bytes : NULL;
}

void myco_write_block_commit(struct myco_write_block *block, size_t size)
{
    block->used_size += (uint32_t)align_size(size);
    block->committed_count++;
}

void myco_write_block_release(struct myco_write_block *block)
{
    block->released_count++;
}

static void add_spare_blocks(struct myco_write_blocks *blocks)
{
    unsigned spare_count = 0;
    for (unsigned i = 0; i < blocks->spare_count; i++)
        spare_count += __atomic_load_n(&blocks->spares[i], __ATOMIC_RELAXED) != NULL;
    if (!spare_count && blocks->spare_count < MYCO_WRITE_SPARE_BLOCKS_MAX)
        blocks->spare_count = blocks->spare_count ? 2 * blocks->spare_count : 2;
    for (unsigned i = 0; i < blocks->spare_count; i++) {
        if (__atomic_load_n(&blocks->spares[i], __ATOMIC_RELAXED)) continue;
        struct myco_write_block *block = myco_try_alloc(sizeof *block + MYCO_WRITE_BLOCK_SIZE);
        if (!block) return; /* Other threads then send their writes through the event loop. */
        *block = (struct myco_write_block){.next = blocks->all_blocks};
        blocks->all_blocks = block;
        __atomic_store_n(&blocks->spares[i], block, __ATOMIC_RELEASE);
    }
}

void myco_write_blocks_reclaim_and_refill(
    struct myco_write_blocks *blocks, struct myco_reclaim_domain *domain, bool is_needed)
{
    if (is_needed) add_spare_blocks(blocks);
    while (!is_needed && blocks->spare_count > 0) {
        struct myco_write_block *block = take_spare(blocks, --blocks->spare_count);
        if (block) block->is_done_filling = true;
    }
    for (struct myco_write_block **link = &blocks->all_blocks, *block; (block = *link);) {
        if (__atomic_load_n(&block->is_done_filling, __ATOMIC_ACQUIRE) &&
            block->released_count == block->committed_count) {
            *link = block->next;
            myco_domain_retire(domain, block, MYCO_WRITE_BLOCK_SIZE);
        } else {
            link = &block->next;
        }
    }
}

void myco_write_blocks_free(struct myco_write_blocks *blocks)
{
    for (struct myco_write_block *block = blocks->all_blocks, *next; block; block = next) {
        next = block->next;
        myco_free(block);
    }
}
