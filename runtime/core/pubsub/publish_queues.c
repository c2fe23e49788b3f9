/* The order in which waiting messages are retried.
 *
 *     blocker "orders.>"  →  queue "orders.7.created"  →  message 1, message 4
 *                            queue "orders.7.paid"     →  message 2
 *     blocker "logs"      →  queue "logs"              →  message 3
 *
 * Messages are numbered as they arrive, and wait in one queue per subject. Each queue belongs to a
 * *blocker*: the pattern of a subscription that had no capacity. A message waits for all older
 * messages of the blockers that match its subject. A full subscriber therefore receives its
 * subjects in order, and delays no subject outside its pattern. A retry starts with a blocker's
 * oldest message, and ends if the same subscription is still full. If another one is full, the
 * message's queue moves to that blocker. */
#include <string.h>

#include "base/heap.h"
#include "base/slice.h"
#include "core/pubsub/pubsub_internal.h"
#include "pubsub/bus.h"
#include "stream/subjects.h"

struct blocker {
    struct myco_list link;   /* In messages->blockers, or in the list of a retry. */
    struct myco_heap queues; /* Never empty. The key is the number of a queue's first message. */
    size_t pattern_size;
    char pattern[];
};

struct subject_queue {
    struct myco_list messages; /* Never empty. core->publish_queues points to this field. */
    struct myco_heap_node node;
    struct blocker *blocker;
};

static struct subject_queue *queue_of(const struct myco_core *core, const struct myco_msg *msg)
{
    struct myco_list *messages = core_subject_queue(core, msg);
    return messages ? MYCO_CONTAINER(messages, struct subject_queue, messages) : NULL;
}

static struct myco_pending_publish *first_message(const struct subject_queue *queue)
{
    return MYCO_CONTAINER(queue->messages.next, struct myco_pending_publish, subject_link);
}

static struct myco_slice pattern_of(const struct blocker *blocker)
{
    return myco_bytes(blocker->pattern, blocker->pattern_size);
}

struct blocker_search {
    struct myco_slice pattern; /* For match_pattern() */
    uint64_t number;           /* For match_older() */
    struct blocker *found;
};

static void match_pattern(void *blocker, void *data)
{
    struct blocker_search *search = data;
    if (myco__bytes_equal(pattern_of(blocker), search->pattern)) search->found = blocker;
}

static void match_older(void *value, void *data)
{
    struct blocker *blocker = value;
    struct blocker_search *search = data;
    uint64_t oldest = myco_heap_first(&blocker->queues)->key;
    if (oldest >= search->number) return;
    search->number = oldest;
    search->found = blocker;
}

/* Returns a blocker that matches the subject and has a message before `number`, or NULL. */
static struct blocker *find_older_blocker(
    const struct myco_core *core, struct myco_slice subject, uint64_t number)
{
    struct blocker_search search = {.number = number};
    if (core->publish_queues.count && !myco_subject_check_lenient(subject, true, NULL))
        myco_trie_match(core->messages->blocker_patterns, subject, match_older, &search);
    return search.found;
}

/* Finds or creates the blocker of a subject for which the bus has just returned EFULL. If the bus
 * has not seen the message, the blocker is a guess, which the first retry corrects. */
static struct blocker *blocker_of_full_subscriber(struct myco_core *core, struct myco_slice subject)
{
    struct core_messaging_state *state = core->messages;
    struct blocker_search search = {.pattern = myco_bus_full_pattern(core->bus)};
    if (!search.pattern.size || !myco_subject_matches(search.pattern, subject))
        search.pattern = myco_str(">");
    if (!state->blocker_patterns) state->blocker_patterns = myco_trie_new();
    myco_trie_match(state->blocker_patterns, subject, match_pattern, &search);
    if (search.found) return search.found;
    struct blocker *blocker = myco_alloc(sizeof *blocker + search.pattern.size);
    blocker->pattern_size = search.pattern.size;
    memcpy(blocker->pattern, search.pattern.data, search.pattern.size);
    myco_list_append(&state->blockers, &blocker->link);
    myco_trie_add(state->blocker_patterns, search.pattern, blocker);
    return blocker;
}

static void join_blocker(struct subject_queue *queue, struct blocker *blocker)
{
    queue->blocker = blocker;
    myco_heap_put(&blocker->queues, &queue->node, first_message(queue)->number);
}

static void leave_blocker(struct myco_core *core, struct subject_queue *queue)
{
    struct blocker *blocker = queue->blocker;
    myco_heap_remove(&blocker->queues, &queue->node);
    if (blocker->queues.count) return;
    myco_trie_remove(core->messages->blocker_patterns, pattern_of(blocker), blocker);
    myco_list_remove(&blocker->link);
    myco_heap_free(&blocker->queues);
    myco_free(blocker);
}

bool core_publish_must_queue(const struct myco_core *core, const struct myco_msg *msg)
{
    if (!core->publish_queues.count) return false;
    return core_subject_queue(core, msg) || find_older_blocker(core, msg->subject, UINT64_MAX);
}

void core_publish_queue_add(struct myco_core *core, struct myco_pending_publish *pending)
{
    struct myco_slice subject = pending->msg.subject;
    struct subject_queue *queue = queue_of(core, &pending->msg);
    pending->number = ++core->messages->last_waiting_number;
    myco_list_append(&core->messages->waiting, &pending->link);
    if (queue) {
        myco_list_append(&queue->messages, &pending->subject_link);
        return;
    }
    struct blocker *older = find_older_blocker(core, subject, pending->number);
    queue = myco_alloc(sizeof *queue);
    myco_list_init(&queue->messages);
    myco_list_append(&queue->messages, &pending->subject_link);
    myco_map_put(&core->publish_queues, core_subject_hash(subject), &queue->messages);
    join_blocker(queue, older ? older : blocker_of_full_subscriber(core, subject));
}

void core_publish_queue_remove(struct myco_core *core, struct myco_pending_publish *pending)
{
    struct subject_queue *queue = queue_of(core, &pending->msg);
    myco_list_remove(&pending->link);
    myco_list_remove(&pending->subject_link);
    if (!myco_list_empty(&queue->messages)) {
        join_blocker(queue, queue->blocker); /* Updates its key. */
        return;
    }
    leave_blocker(core, queue);
    myco_map_del(&core->publish_queues, core_subject_hash(pending->msg.subject));
    myco_free(queue);
}

/* Retries a blocker's oldest message. Returns false if it still waits for the same blocker. */
static bool retry_oldest(struct myco_core *core, struct blocker *blocker, core_publish_retry retry)
{
    struct subject_queue *queue =
        MYCO_CONTAINER(myco_heap_first(&blocker->queues), struct subject_queue, node);
    struct myco_pending_publish *pending = first_message(queue);
    struct blocker *next = find_older_blocker(core, pending->msg.subject, pending->number);
    if (!next && retry(pending)) return true;
    if (!next) next = blocker_of_full_subscriber(core, pending->msg.subject);
    if (next == blocker) return false;
    leave_blocker(core, queue);
    join_blocker(queue, next);
    return true;
}

void core_publish_queues_retry(
    struct myco_core *core, core_publish_retry retry, unsigned failures_max)
{
    struct myco_list *blockers = &core->messages->blockers, untried;
    myco_list_init(&untried);
    myco_list_move_all(&untried, blockers);
    for (unsigned failures = 0; failures < failures_max && !myco_list_empty(&untried);) {
        struct blocker *blocker = MYCO_CONTAINER(untried.next, struct blocker, link);
        if (retry_oldest(core, blocker, retry)) continue;
        myco_list_move(blockers, &blocker->link);
        failures++;
    }
    myco_list_move_all(&untried, blockers); /* The next call starts with the untried ones. */
    myco_list_move_all(blockers, &untried);
}
