/* Finds entries by their key, and orders them in one heap by due time. */
#include "jobs/due_and_priority_index.h"

#include <string.h>

#include "base/hash.h"
#include "base/invariants.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "base/slice.h"

struct due_index_entry {
    struct myco_due_index_item item;   /* Its key points to `bytes`. */
    struct due_index_entry *hash_next; /* The next entry with the same hash. */
    uint64_t due_ms;
    struct myco_queued_job job; /* Other kinds have only its `order` and `time_node`. */
    char bytes[];
};

struct myco_due_index {
    struct myco_map entries; /* By the hash of the key. */
    struct myco_heap due_heap;
    struct myco_job_queues *queues;
    uint32_t count, kind_counts[MYCO_JOBS_QUEUE + 1];
    uint32_t freed_cursor;
};

static struct due_index_entry *entry_of(const struct myco_heap_node *node)
{
    return MYCO_CONTAINER(node, struct due_index_entry, job.time_node);
}

static bool was_due_first(const struct myco_heap_node *a, const struct myco_heap_node *b)
{
    uint64_t a_ms = entry_of(a)->due_ms, b_ms = entry_of(b)->due_ms;
    return a_ms != b_ms ? a_ms < b_ms : entry_of(a)->job.order < entry_of(b)->job.order;
}

static bool is_waiting_job(const struct due_index_entry *entry)
{
    return entry->item.kind == MYCO_JOBS_JOB && entry->job.state == MYCO_JOB_WAITING;
}

static struct due_index_entry *find_entry(
    const struct myco_due_index *due_index, uint64_t hash, struct myco_slice key)
{
    struct due_index_entry *entry = myco_map_get(&due_index->entries, hash);
    while (entry && !myco__bytes_equal(entry->item.key, key)) entry = entry->hash_next;
    return entry;
}

static void free_entry(
    struct myco_due_index *due_index, uint64_t hash, struct due_index_entry *entry)
{
    MYCO_MAP_UNCHAIN(&due_index->entries, hash, entry, hash_next);
    if (!myco_heap_node_is_queued(&entry->job.ready_node))
        myco_heap_remove(&due_index->due_heap, &entry->job.time_node);
    if (entry->item.kind == MYCO_JOBS_JOB) myco_queued_job_remove(&entry->job);
    due_index->count--;
    due_index->kind_counts[entry->item.kind]--;
    myco_free(entry);
}

void myco_due_index_remove(struct myco_due_index *due_index, struct myco_slice key)
{
    uint64_t hash = myco_hash(key.data, key.size);
    struct due_index_entry *entry = find_entry(due_index, hash, key);
    if (!entry) return;
    if (entry->item.kind == MYCO_JOBS_QUEUE)
        myco_job_queues_configure(due_index->queues, myco_jobs_queue_name(key), NULL);
    free_entry(due_index, hash, entry);
}

/* The old entry is removed last, so that a running job never frees its slot in between. */
void myco_due_index_put(struct myco_due_index *due_index, struct myco_slice key,
    const struct myco_jobs_record *record, uint64_t version, uint64_t now_ms)
{
    uint64_t hash = myco_hash(key.data, key.size);
    struct due_index_entry *old = find_entry(due_index, hash, key);
    if (old && old->item.version == version && old->due_ms == record->due_ms) return;
    if (!myco_jobs_key_is_of_kind(key, record->kind)) {
        myco_due_index_remove(due_index, key);
        return;
    }
    struct due_index_entry *entry = myco_alloc(sizeof *entry + key.size);
    memcpy(entry->bytes, key.data, key.size);
    entry->item = (struct myco_due_index_item){
        .key = myco_bytes(entry->bytes, key.size), .version = version, .kind = record->kind};
    entry->due_ms = record->due_ms;
    entry->job.order = record->queue_order;
    if (record->kind == MYCO_JOBS_JOB)
        myco_job_queues_add(due_index->queues, myco_jobs_queue_name(key), record, &entry->job);
    if (record->kind == MYCO_JOBS_QUEUE)
        myco_job_queues_configure(due_index->queues, myco_jobs_queue_name(key), record);
    if (old) free_entry(due_index, hash, old);
    entry->hash_next = myco_map_put(&due_index->entries, hash, entry);
    due_index->count++;
    due_index->kind_counts[record->kind]++;
    if (is_waiting_job(entry) && record->due_ms <= now_ms)
        myco_queued_job_mark_ready(&entry->job, max_u64(record->due_ms, record->created_ms));
    else if (record->due_ms)
        myco_heap_put(&due_index->due_heap, &entry->job.time_node, record->due_ms);
}

struct myco_due_index_item *myco_due_index_find(
    struct myco_due_index *due_index, struct myco_slice key, uint64_t version)
{
    struct due_index_entry *entry = find_entry(due_index, myco_hash(key.data, key.size), key);
    return entry && entry->item.version == version ? &entry->item : NULL;
}

void myco_due_index_wake_at(struct myco_due_index *due_index, struct myco_slice key, uint64_t ms)
{
    struct due_index_entry *entry = find_entry(due_index, myco_hash(key.data, key.size), key);
    if (entry && entry->item.kind == MYCO_JOBS_CRON)
        myco_heap_put(&due_index->due_heap, &entry->job.time_node, ms);
}

static void check_invariants(const struct myco_due_index *due_index)
{
    uint32_t job_count = 0;
    for (enum myco_job_state state = MYCO_JOB_WAITING; state <= MYCO_JOB_DEAD; state++)
        job_count += myco_job_queues_count(due_index->queues, state);
    MYCO_ASSERT(due_index->kind_counts[MYCO_JOBS_JOB] == job_count);
    if (!myco_invariants_sample(due_index->count)) return;
    myco_heap_check_invariants(&due_index->due_heap);
    myco_job_queues_check_invariants(due_index->queues);
    /* An item that will be due is in a heap, or it would never be found. */
    MYCO_MAP_EACH (const struct due_index_entry, entry, &due_index->entries)
        MYCO_ASSERT_IF(entry->due_ms, myco_heap_node_is_queued(&entry->job.time_node));
}

struct myco_due_index_item *myco_due_index_pop_due(
    struct myco_due_index *due_index, uint64_t now_ms)
{
    struct myco_heap_node *first = myco_heap_first(&due_index->due_heap);
    MYCO_CHECK_INVARIANTS(check_invariants(due_index));
    if (!first || first->key > now_ms) return NULL;
    struct due_index_entry *entry = entry_of(first);
    if (is_waiting_job(entry)) {
        myco_heap_remove(&due_index->due_heap, first);
        myco_queued_job_mark_ready(&entry->job, entry->due_ms);
    } else {
        myco_heap_put(&due_index->due_heap, first, now_ms + MYCO_DUE_INDEX_RETRY_MS);
    }
    return &entry->item;
}

uint64_t myco_due_index_next_ms(const struct myco_due_index *due_index)
{
    return due_index->due_heap.count ? myco_heap_first(&due_index->due_heap)->key : 0;
}

const struct myco_due_index_item *myco_due_index_next_job(
    const struct myco_due_index *due_index, struct myco_slice queue)
{
    struct myco_queued_job *job = myco_job_queues_next(due_index->queues, queue);
    return job ? &MYCO_CONTAINER(job, struct due_index_entry, job)->item : NULL;
}

struct myco_job_queues *myco_due_index_queues(const struct myco_due_index *due_index)
{
    return due_index->queues;
}

uint32_t myco_due_index_count(const struct myco_due_index *due_index)
{
    return due_index->count;
}

uint32_t myco_due_index_count_kind(const struct myco_due_index *due_index, enum myco_jobs_kind kind)
{
    return due_index->kind_counts[kind];
}

struct myco_due_index *myco_due_index_new(uint64_t elapsed_ms)
{
    struct myco_due_index *due_index = myco_alloc(sizeof *due_index);
    due_index->due_heap.wins_tie = was_due_first;
    due_index->queues = myco_job_queues_new(elapsed_ms);
    return due_index;
}

bool myco_due_index_free_some(struct myco_due_index *due_index, uint32_t count)
{
    for (struct due_index_entry *entry;
         (entry = myco_map_next(&due_index->entries, &due_index->freed_cursor, NULL));) {
        for (struct due_index_entry *next; entry; entry = next) {
            next = entry->hash_next;
            myco_free(entry);
        }
        if (--count == 0) return false;
    }
    if (!myco_job_queues_free_some(due_index->queues, count)) return false;
    myco_map_free(&due_index->entries);
    myco_heap_free(&due_index->due_heap);
    myco_free(due_index);
    return true;
}

void myco_due_index_free(struct myco_due_index *due_index)
{
    /* With this count, it frees everything. */
    if (due_index) (void)myco_due_index_free_some(due_index, UINT32_MAX);
}
