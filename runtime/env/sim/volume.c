/* The contents of a simulated disk: its files, and the unsynced writes of each file.
 *
 * A file's `data` is what readers see. Each unsynced write records both the old and the new bytes.
 * On a power failure, these writes are undone in reverse order and then replayed in order. Each is
 * randomly kept, lost, or torn so that only a prefix survives. A write can be lost while a later
 * one is kept. On a volume that tears (torn_disk.h), each sector has its own fate instead.
 *
 * Data whose sync failed is also readable, but counts as clean.
 * It reaches the disk only if the same range is written and synced again. */
#include "base/numbers.h"
#include "env/sim/private.h"

#define FREED_BYTES_MAX 65536

struct unsynced_write {
    struct myco_list link;
    uint64_t offset, size, old_file_size;
    uint64_t overwritten_size;
    uint8_t bytes[]; /* the new bytes, followed by the overwritten ones */
};

struct unsynced_overwrite {
    struct myco_list link;
    uint64_t offset, size;
    uint8_t bytes[]; /* the old contents, which are still on disk */
};

void myco__sim_volume_init(struct sim_volume *volume, const struct myco_sim_disk_options *options,
    uint64_t seed, uint64_t stream)
{
    volume->options = *options;
    myco_list_init(&volume->unsynced_names);
    myco_sim_random_init(&volume->random, seed, stream);
}

static void clear_unsynced_writes(struct sim_inode *inode)
{
    struct myco_list *write_link;
    while ((write_link = myco_list_pop(&inode->unsynced_writes)) != NULL) {
        myco_free(MYCO_CONTAINER(write_link, struct unsynced_write, link));
    }
}

static void clear_stale_ranges(struct sim_inode *inode)
{
    struct myco_list *range_link;
    while ((range_link = myco_list_pop(&inode->failed_sync_ranges)) != NULL) {
        myco_free(MYCO_CONTAINER(range_link, struct unsynced_overwrite, link));
    }
}

/* Returns the index of `path` in the sorted files, or the index at which to insert it. */
size_t myco__sim_volume_find(const struct sim_volume *volume, const char *path, bool *found)
{
    size_t low = 0, high = volume->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (strcmp(volume->inodes[middle]->path, path) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    if (found != NULL) *found = low < volume->count && strcmp(volume->inodes[low]->path, path) == 0;
    return low;
}

struct sim_inode *myco__sim_inode_find(struct sim_volume *volume, const char *path)
{
    bool is_found;
    size_t index = myco__sim_volume_find(volume, path, &is_found);
    return is_found ? volume->inodes[index] : NULL;
}

void myco__sim_inode_release(struct sim_volume *volume, struct sim_inode *inode)
{
    if (--inode->ref_count > 0) return;
    volume->used_bytes -= inode->size;
    if (volume->tears && inode->size >= MYCO_SIM_SECTOR_SIZE) {
        myco_buf_clear(&volume->freed_bytes);
        myco_buf_bytes(&volume->freed_bytes, inode->data, min_u64(inode->size, FREED_BYTES_MAX));
    }
    clear_unsynced_writes(inode);
    clear_stale_ranges(inode);
    myco_free(inode->data);
    myco_free(inode->path);
    myco_free(inode);
}

void myco__sim_inode_unlink(struct sim_volume *volume, const char *path)
{
    bool is_found;
    size_t index = myco__sim_volume_find(volume, path, &is_found);
    if (!is_found) return;
    struct sim_inode *inode = volume->inodes[index];
    volume->count--;
    memmove(volume->inodes + index, volume->inodes + index + 1,
        (volume->count - index) * sizeof(*volume->inodes));
    myco__sim_inode_release(volume, inode);
}

void myco__sim_inode_link(struct sim_volume *volume, struct sim_inode *inode)
{
    inode->ref_count++;
    if (volume->count == volume->capacity) {
        volume->capacity = volume->capacity > 0 ? 2 * volume->capacity : 16;
        volume->inodes = myco_realloc(volume->inodes, volume->capacity * sizeof(*volume->inodes));
    }
    size_t index = myco__sim_volume_find(volume, inode->path, NULL);
    memmove(volume->inodes + index + 1, volume->inodes + index,
        (volume->count - index) * sizeof(*volume->inodes));
    volume->inodes[index] = inode;
    volume->count++;
}

struct sim_inode *myco__sim_inode_create(struct sim_volume *volume, const char *path)
{
    struct sim_inode *inode = myco_alloc(sizeof(*inode));
    inode->path = myco_strdup(path);
    myco_list_init(&inode->unsynced_writes);
    myco_list_init(&inode->failed_sync_ranges);
    myco__sim_inode_unlink(volume, path);
    myco__sim_inode_link(volume, inode);
    return inode;
}

void myco__sim_volume_close(struct sim_volume *volume)
{
    myco__sim_sync_all_directories(volume);
    while (volume->count > 0) myco__sim_inode_release(volume, volume->inodes[--volume->count]);
    myco_buf_free(&volume->freed_bytes);
    myco_free(volume->inodes);
    volume->inodes = NULL;
    volume->capacity = 0;
}

static void resize_file(struct sim_volume *volume, struct sim_inode *inode, uint64_t size)
{
    if (size > inode->capacity) {
        inode->capacity = size > 2 * inode->capacity ? size : 2 * inode->capacity;
        inode->data = myco_realloc(inode->data, inode->capacity);
    }
    if (size > inode->size) memset(inode->data + inode->size, 0, size - inode->size);
    volume->used_bytes += size - inode->size;
    inode->size = size;
}

static void store_bytes(struct sim_volume *volume, struct sim_inode *inode, uint64_t offset,
    const void *bytes, uint64_t size)
{
    if (size == 0) return;
    if (offset + size > inode->size) resize_file(volume, inode, offset + size);
    memcpy(inode->data + offset, bytes, size);
}

static void record_unsynced_write(struct sim_inode *inode, uint64_t offset, struct myco_slice bytes)
{
    uint64_t size_to_eof = offset < inode->size ? inode->size - offset : 0;
    uint64_t overwritten_size = size_to_eof < bytes.size ? size_to_eof : bytes.size;
    struct unsynced_write *write = myco_alloc(sizeof(*write) + bytes.size + overwritten_size);
    write->offset = offset;
    write->size = bytes.size;
    write->old_file_size = inode->size;
    write->overwritten_size = overwritten_size;
    memcpy(write->bytes, bytes.data, bytes.size);
    if (overwritten_size > 0)
        memcpy(write->bytes + bytes.size, inode->data + offset, overwritten_size);
    myco_list_append(&inode->unsynced_writes, &write->link);
}

/* Clears the failed-sync state of a range that is being rewritten, and so will reach the disk. If
 * the write begins inside a failed range, only the part before the write remains failed. */
static void forget_failed_sync_range(struct sim_inode *inode, uint64_t offset, uint64_t size)
{
    MYCO_LIST_EACH (item, &inode->failed_sync_ranges) {
        struct unsynced_overwrite *stale = MYCO_CONTAINER(item, struct unsynced_overwrite, link);
        uint64_t end = offset + size, stale_end = stale->offset + stale->size;
        if (end <= stale->offset || offset >= stale_end) continue;
        if (offset > stale->offset) {
            stale->size = offset - stale->offset;
        } else if (end < stale_end) {
            memmove(stale->bytes, stale->bytes + (end - stale->offset), stale_end - end);
            stale->offset = end;
            stale->size = stale_end - end;
        } else {
            myco_list_remove(item);
            myco_free(stale);
        }
    }
}

/* The oldest write comes last in the list, so that a power failure restores what preceded it. */
void myco__sim_inode_fail_sync(struct sim_inode *inode)
{
    for (struct myco_list *link = inode->unsynced_writes.prev; link != &inode->unsynced_writes;
         link = link->prev) {
        const struct unsynced_write *write = MYCO_CONTAINER(link, struct unsynced_write, link);
        struct unsynced_overwrite *range = myco_alloc(sizeof(*range) + write->size);
        range->offset = write->offset;
        range->size = write->size;
        memcpy(range->bytes, write->bytes + write->size, write->overwritten_size);
        myco_list_append(&inode->failed_sync_ranges, &range->link);
    }
    clear_unsynced_writes(inode);
}

int myco__sim_inode_write(struct sim_volume *volume, struct sim_inode *inode, uint64_t offset,
    struct myco_slice bytes, bool sync)
{
    uint64_t end_offset = offset + bytes.size,
             growth = end_offset > inode->size ? end_offset - inode->size : 0;
    if (volume->options.size_max > 0 && volume->used_bytes + growth > volume->options.size_max) {
        return MYCO_ENOSPC;
    }
    forget_failed_sync_range(inode, offset, bytes.size);
    if (!sync && bytes.size > 0) record_unsynced_write(inode, offset, bytes);
    store_bytes(volume, inode, offset, bytes.data, bytes.size);
    if (sync) clear_unsynced_writes(inode);
    return 0;
}

int myco__sim_inode_truncate(struct sim_volume *volume, struct sim_inode *inode, uint64_t size)
{
    uint64_t added_size = size > inode->size ? size - inode->size : 0;
    if (added_size > 0 && volume->options.size_max > 0 &&
        volume->used_bytes + added_size > volume->options.size_max) {
        return MYCO_ENOSPC;
    }
    resize_file(volume, inode, size);
    forget_failed_sync_range(inode, size, UINT64_MAX - size);
    clear_unsynced_writes(inode);
    return 0;
}

static void undo_unsynced_writes(struct sim_volume *volume, struct sim_inode *inode)
{
    for (struct myco_list *item = inode->unsynced_writes.prev; item != &inode->unsynced_writes;
         item = item->prev) {
        struct unsynced_write *write = MYCO_CONTAINER(item, struct unsynced_write, link);
        if (write->overwritten_size > 0) {
            memcpy(
                inode->data + write->offset, write->bytes + write->size, write->overwritten_size);
        }
        resize_file(volume, inode, write->old_file_size);
    }
}

static uint64_t random_surviving_size(struct sim_volume *volume, uint64_t size)
{
    switch (myco_sim_random_below(&volume->random, 3)) {
    case 0: return size;
    case 1: return 0;
    default: return myco_sim_random_below(&volume->random, size);
    }
}

static void revert_stale_ranges(struct sim_inode *inode)
{
    MYCO_LIST_EACH (item, &inode->failed_sync_ranges) {
        const struct unsynced_overwrite *stale =
            MYCO_CONTAINER(item, struct unsynced_overwrite, link);
        uint64_t available = stale->offset < inode->size ? inode->size - stale->offset : 0;
        if (available > 0)
            memcpy(inode->data + stale->offset, stale->bytes,
                available < stale->size ? available : stale->size);
    }
    clear_stale_ranges(inode);
}

static void lose_unsynced_writes(struct sim_volume *volume, struct sim_inode *inode)
{
    undo_unsynced_writes(volume, inode);
    MYCO_LIST_EACH (item, &inode->unsynced_writes) {
        struct unsynced_write *write = MYCO_CONTAINER(item, struct unsynced_write, link);
        store_bytes(
            volume, inode, write->offset, write->bytes, random_surviving_size(volume, write->size));
    }
    clear_unsynced_writes(inode);
}

/* Replays the first few of the unsynced writes that touch the sector at `start`. Returns false if
 * any is lost. */
static bool replay_sector(struct sim_volume *volume, struct sim_inode *inode, uint64_t start)
{
    MYCO_LIST_EACH_OF (const struct unsynced_write, write, &inode->unsynced_writes, link) {
        uint64_t from = max_u64(start, write->offset);
        uint64_t to = min_u64(start + MYCO_SIM_SECTOR_SIZE, write->offset + write->size);
        to = min_u64(to, inode->size);
        if (from >= to) continue;
        if (myco_sim_random_chance(&volume->random, 400000)) return false;
        memcpy(inode->data + from, write->bytes + (from - write->offset), to - from);
    }
    return true;
}

/* Lets a newly allocated sector show what a deleted file had at the same offset, or else noise. */
static void fill_with_stale_data(struct sim_volume *volume, struct sim_inode *inode, uint64_t start)
{
    uint64_t end = min_u64(start + MYCO_SIM_SECTOR_SIZE, inode->size);
    for (uint64_t at = start; at < end; at++)
        inode->data[at] = at < volume->freed_bytes.size
                              ? volume->freed_bytes.data[at]
                              : (uint8_t)myco_sim_random_u64(&volume->random);
}

/* The file's size is metadata, which reaches the disk independently of its sectors. */
static uint64_t draw_surviving_file_size(struct sim_volume *volume, uint64_t synced, uint64_t full)
{
    if (myco_sim_random_chance(&volume->random, 600000)) return full;
    uint64_t size = myco_sim_random_between(&volume->random, synced, full);
    return max_u64(synced, size - size % MYCO_SIM_SECTOR_SIZE);
}

static void tear_unsynced_sectors(struct sim_volume *volume, struct sim_inode *inode)
{
    uint64_t full_size = inode->size, first = UINT64_MAX, lost_count = 0;
    MYCO_LIST_EACH_OF (const struct unsynced_write, write, &inode->unsynced_writes, link)
        first = min_u64(first, write->offset - write->offset % MYCO_SIM_SECTOR_SIZE);
    undo_unsynced_writes(volume, inode);
    uint64_t synced_size = inode->size;
    resize_file(volume, inode, draw_surviving_file_size(volume, synced_size, full_size));
    bool shows_stale_data = myco_sim_random_chance(&volume->random, 500000);
    for (uint64_t start = first; start < inode->size; start += MYCO_SIM_SECTOR_SIZE) {
        bool is_stale = shows_stale_data && start >= synced_size &&
                        myco_sim_random_chance(&volume->random, 300000);
        if (is_stale) fill_with_stale_data(volume, inode, start);
        bool survives = !is_stale && replay_sector(volume, inode, start);
        volume->tear_counts.stale_sectors += is_stale;
        volume->tear_counts.holes += survives ? lost_count : 0;
        lost_count = survives ? 0 : lost_count + 1;
    }
    clear_unsynced_writes(inode);
}

void myco__sim_volume_lose_unsynced(struct sim_volume *volume)
{
    myco__sim_lose_unsynced_names(volume);
    for (size_t i = 0; i < volume->count; i++) {
        if (volume->tears && !myco_list_empty(&volume->inodes[i]->unsynced_writes))
            tear_unsynced_sectors(volume, volume->inodes[i]);
        else
            lose_unsynced_writes(volume, volume->inodes[i]);
        revert_stale_ranges(volume->inodes[i]);
    }
}
