/* Orders entries in one heap by due time, and one heap per job queue. An entry is in at most one
 * heap. */
#include "stream/scheduler/due_and_priority_index.h"

#include <string.h>

#include "base/hash.h"
#include "base/heap.h"
#include "base/invariants.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "stream/subjects.h"

struct queue {
    struct myco_heap ready_jobs;
    uint32_t counts[MYCO_JOB_DEAD + 1];
    char name[MYCO_TIMED_KEY_LENGTH_MAX + 1];
};

struct due_index_entry {
    struct myco_due_index_item item;   /* Must be first. Its key points to `bytes`. */
    struct due_index_entry *hash_next; /* The next entry with the same hash. */
    struct myco_heap *heap;            /* NULL if it is in no heap. */
    struct myco_heap_node node;        /* Its key is the wake time, or the job's rank if ready. */
    int32_t priority;
    uint64_t due_ms, order;
    struct queue *queue; /* NULL unless it is a job. */
    char bytes[];
};

struct myco_due_index {
    struct myco_map entries; /* By the hash of the key. */
    struct myco_map queues;  /* By the hash of the name, while a queue has jobs. */
    struct myco_heap due_heap;
    uint32_t count, job_counts[MYCO_JOB_DEAD + 1], kind_counts[MYCO_TIMED_JOB + 1];
};

static struct due_index_entry *entry_of(const struct myco_heap_node *node)
{
    return MYCO_CONTAINER(node, struct due_index_entry, node);
}

static bool was_pushed_first(const struct myco_heap_node *a, const struct myco_heap_node *b)
{
    return entry_of(a)->order < entry_of(b)->order;
}

static bool was_due_first(const struct myco_heap_node *a, const struct myco_heap_node *b)
{
    uint64_t a_ms = entry_of(a)->due_ms, b_ms = entry_of(b)->due_ms;
    return a_ms != b_ms ? a_ms < b_ms : was_pushed_first(a, b);
}

/* Moves the entry to `heap`, or to none if that is NULL. */
static void move_to_heap(struct due_index_entry *entry, struct myco_heap *heap, uint64_t key)
{
    if (entry->heap) myco_heap_remove(entry->heap, &entry->node);
    entry->heap = heap;
    if (heap) myco_heap_put(heap, &entry->node, key);
}

struct myco_slice myco_timed_queue_name(struct myco_slice key)
{
    const char *text = key.data;
    if (key.size < 2 || text[0] != 'j' || text[1] != '/') return myco_bytes(NULL, 0);
    const char *name_end = memchr(text + 2, '/', key.size - 2);
    return name_end ? myco_bytes(text + 2, (size_t)(name_end - text - 2)) : myco_bytes(NULL, 0);
}

static struct queue *get_job_queue(
    struct myco_due_index *due_index, struct myco_slice name, bool create)
{
    uint64_t hash = myco_hash(name.data, name.size);
    struct queue *queue = myco_map_get(&due_index->queues, hash);
    if (queue || !create || !name.size || name.size >= sizeof queue->name) return queue;
    queue = myco_alloc(sizeof *queue);
    queue->ready_jobs.wins_tie = was_pushed_first;
    memcpy(queue->name, name.data, name.size);
    myco_map_put(&due_index->queues, hash, queue);
    return queue;
}

bool myco_job_queue_stats(
    const struct myco_due_index *due_index, uint32_t *cursor, struct myco_job_queue_stats *out)
{
    const struct queue *queue = myco_map_next(&due_index->queues, cursor, NULL);
    if (!queue) return false;
    *out = (struct myco_job_queue_stats){queue->name, queue->counts[MYCO_JOB_WAITING],
        queue->counts[MYCO_JOB_RUNNING], queue->counts[MYCO_JOB_DEAD],
        (uint32_t)queue->ready_jobs.count};
    return true;
}

static uint32_t count_jobs(const struct queue *queue)
{
    const uint32_t *state_counts = queue->counts;
    return state_counts[MYCO_JOB_WAITING] + state_counts[MYCO_JOB_RUNNING] +
           state_counts[MYCO_JOB_DEAD];
}

static void leave_queue(struct myco_due_index *due_index, const struct due_index_entry *entry)
{
    struct queue *queue = entry->queue;
    queue->counts[entry->item.state]--;
    due_index->job_counts[entry->item.state]--;
    if (count_jobs(queue)) return;
    myco_map_del(&due_index->queues, myco_hash(queue->name, strlen(queue->name)));
    myco_heap_free(&queue->ready_jobs);
    myco_free(queue);
}

void myco_due_index_remove(struct myco_due_index *due_index, struct myco_slice key)
{
    uint64_t hash = myco_hash(key.data, key.size);
    struct due_index_entry *entry = myco_map_get(&due_index->entries, hash);
    while (entry && !myco__bytes_equal(entry->item.key, key)) entry = entry->hash_next;
    if (!entry) return;
    MYCO_MAP_UNCHAIN(&due_index->entries, hash, entry, hash_next);
    move_to_heap(entry, NULL, 0);
    if (entry->queue) leave_queue(due_index, entry);
    due_index->count--;
    due_index->kind_counts[entry->item.kind]--;
    myco_free(entry);
}

void myco_due_index_put(struct myco_due_index *due_index, struct myco_slice key,
    const struct myco_timed_record *timed, uint64_t version)
{
    uint64_t hash = myco_hash(key.data, key.size);
    myco_due_index_remove(due_index, key);
    struct queue *queue =
        get_job_queue(due_index, myco_timed_queue_name(key), timed->kind == MYCO_TIMED_JOB);
    if ((timed->kind == MYCO_TIMED_JOB) != (queue != NULL)) return;
    struct due_index_entry *entry = myco_alloc(sizeof *entry + key.size);
    memcpy(entry->bytes, key.data, key.size);
    entry->item = (struct myco_due_index_item){
        myco_bytes(entry->bytes, key.size), version, timed->kind, timed->state};
    entry->priority = timed->priority;
    entry->due_ms = timed->due_ms;
    entry->order = timed->queue_order;
    entry->queue = queue;
    if (queue) queue->counts[timed->state]++, due_index->job_counts[timed->state]++;
    entry->hash_next = myco_map_put(&due_index->entries, hash, entry);
    due_index->count++;
    due_index->kind_counts[timed->kind]++;
    if (timed->due_ms) move_to_heap(entry, &due_index->due_heap, timed->due_ms);
}

static void check_heap(const struct myco_heap *heap, const struct queue *queue)
{
    myco_heap_check_invariants(heap);
    for (uint32_t index = 0; index < heap->count; index++) {
        const struct due_index_entry *entry = entry_of(heap->nodes[index]);
        MYCO_ASSERT(entry->heap == heap && (!queue || entry->queue == queue));
    }
}

static void check_invariants(const struct myco_due_index *due_index)
{
    const uint32_t *kind_counts = due_index->kind_counts, *jobs = due_index->job_counts;
    uint32_t queued_count = 0;
    MYCO_ASSERT(due_index->count == kind_counts[MYCO_TIMED_DELAYED] + kind_counts[MYCO_TIMED_CRON] +
                                        kind_counts[MYCO_TIMED_JOB]);
    MYCO_ASSERT(kind_counts[MYCO_TIMED_JOB] ==
                jobs[MYCO_JOB_WAITING] + jobs[MYCO_JOB_RUNNING] + jobs[MYCO_JOB_DEAD]);
    if (!myco_invariants_sample(due_index->count)) return;
    check_heap(&due_index->due_heap, NULL);
    MYCO_MAP_EACH (const struct queue, queue, &due_index->queues) {
        check_heap(&queue->ready_jobs, queue);
        queued_count += count_jobs(queue);
    }
    MYCO_ASSERT(queued_count == kind_counts[MYCO_TIMED_JOB]);
    /* An item that will be due is in a heap, or it would never be found. */
    MYCO_MAP_EACH (const struct due_index_entry, entry, &due_index->entries)
        MYCO_ASSERT_IF(entry->due_ms, entry->heap);
}

const struct myco_due_index_item *myco_due_index_pop_due(
    struct myco_due_index *due_index, uint64_t now_ms)
{
    const struct myco_heap_node *first = myco_heap_first(&due_index->due_heap);
    MYCO_CHECK_INVARIANTS(check_invariants(due_index));
    if (!first || first->key > now_ms) return NULL;
    struct due_index_entry *entry = entry_of(first);
    move_to_heap(entry, &due_index->due_heap, now_ms + MYCO_DUE_INDEX_RETRY_MS);
    return &entry->item;
}

uint64_t myco_due_index_next_ms(const struct myco_due_index *due_index)
{
    return due_index->due_heap.count ? myco_heap_first(&due_index->due_heap)->key : 0;
}

const char *myco_due_index_mark_ready(
    struct myco_due_index *due_index, const struct myco_due_index_item *item)
{
    struct due_index_entry *entry = (struct due_index_entry *)item;
    (void)due_index;
    move_to_heap(entry, &entry->queue->ready_jobs, (uint64_t)INT32_MAX - (uint64_t)entry->priority);
    return entry->queue->name;
}

const struct myco_due_index_item *myco_due_index_take_job(
    struct myco_due_index *due_index, struct myco_slice name, uint64_t now_ms)
{
    struct queue *queue = get_job_queue(due_index, name, false);
    if (!queue || !queue->ready_jobs.count) return NULL;
    struct due_index_entry *entry = entry_of(myco_heap_first(&queue->ready_jobs));
    move_to_heap(entry, &due_index->due_heap, now_ms + MYCO_DUE_INDEX_RETRY_MS);
    return &entry->item;
}

uint32_t myco_due_index_count(const struct myco_due_index *due_index)
{
    return due_index->count;
}

uint32_t myco_due_index_count_similar(
    const struct myco_due_index *due_index, struct myco_slice key, enum myco_timed_kind kind)
{
    if (kind != MYCO_TIMED_JOB) return due_index->kind_counts[kind];
    struct myco_slice name = myco_timed_queue_name(key);
    const struct queue *queue = myco_map_get(&due_index->queues, myco_hash(name.data, name.size));
    return queue ? count_jobs(queue) : 0;
}

uint32_t myco_due_index_count_jobs(
    const struct myco_due_index *due_index, enum myco_job_state state)
{
    return due_index->job_counts[state];
}

struct myco_due_index *myco_due_index_new(void)
{
    struct myco_due_index *due_index = myco_alloc(sizeof *due_index);
    due_index->due_heap.wins_tie = was_due_first;
    return due_index;
}

bool myco_due_index_free_some(struct myco_due_index *due_index, uint32_t *cursor, uint32_t count)
{
    for (struct due_index_entry *entry;
         (entry = myco_map_next(&due_index->entries, cursor, NULL));) {
        for (struct due_index_entry *next; entry; entry = next) {
            next = entry->hash_next;
            myco_free(entry);
        }
        if (--count == 0) return false;
    }
    MYCO_MAP_EACH (struct queue, queue, &due_index->queues) {
        myco_heap_free(&queue->ready_jobs);
        myco_free(queue);
    }
    myco_map_free(&due_index->entries);
    myco_map_free(&due_index->queues);
    myco_heap_free(&due_index->due_heap);
    myco_free(due_index);
    return true;
}

void myco_due_index_free(struct myco_due_index *due_index)
{
    uint32_t cursor = 0;
    if (due_index) myco_due_index_free_some(due_index, &cursor, UINT32_MAX);
}
