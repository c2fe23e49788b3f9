/* Tracks which consumer groups and waiting requests of a partition need work. See wakeups.h. */
#include "core/stream/wakeups.h"

#include "stream/filter.h"

void core_wakeups_init(struct core_wakeups *wakeups)
{
    myco_list_init(&wakeups->due_waiters);
    myco_list_init(&wakeups->unfiltered_waiters);
}

void core_wakeups_clear(struct core_wakeups *wakeups)
{
    myco_trie_free(wakeups->patterns);
    wakeups->patterns = NULL;
}

/* Collects a matching waiter in a list, because the trie cannot change during a search. */
static void collect_waiter(void *value, void *data)
{
    struct core_waiter *waiter = value;
    if (myco_list_empty(&waiter->sleep_link)) myco_list_append(data, &waiter->sleep_link);
}

void core_wakeups_on_append(
    struct core_wakeups *wakeups, uint64_t offset, struct myco_slice subject)
{
    if (wakeups->patterns)
        myco_trie_match(wakeups->patterns, subject, collect_waiter, &wakeups->unfiltered_waiters);
    MYCO_LIST_EACH_OF (struct core_waiter, waiter, &wakeups->unfiltered_waiters, sleep_link) {
        core_waiter_cancel_wait(wakeups, waiter);
        core_waiter_enqueue(wakeups, waiter);
        waiter->woken_by_offset = offset;
    }
}

void core_stream_waiter_init(struct core_waiter *waiter, bool is_group)
{
    *waiter = (struct core_waiter){.is_group = is_group};
    myco_list_init(&waiter->due_link);
    myco_list_init(&waiter->sleep_link);
}

void core_stream_waiter_close(struct core_wakeups *wakeups, struct core_waiter *waiter)
{
    core_waiter_cancel_wait(wakeups, waiter);
    myco_list_remove(&waiter->due_link);
}

void core_waiter_enqueue(struct core_wakeups *wakeups, struct core_waiter *waiter)
{
    if (myco_list_empty(&waiter->due_link))
        myco_list_append(&wakeups->due_waiters, &waiter->due_link);
}

void core_waiter_wait_for_matching_message(
    struct core_wakeups *wakeups, struct core_waiter *waiter, struct myco_slice filter)
{
    struct myco_slice pattern;
    if (waiter->is_asleep) return;
    waiter->is_asleep = true;
    waiter->subject_filter = filter;
    if (!filter.size)
        myco_list_append(&wakeups->unfiltered_waiters, &waiter->sleep_link);
    else if (!wakeups->patterns)
        wakeups->patterns = myco_trie_new();
    while (myco_filter_next(&filter, &pattern)) myco_trie_add(wakeups->patterns, pattern, waiter);
}

void core_waiter_cancel_wait(struct core_wakeups *wakeups, struct core_waiter *waiter)
{
    struct myco_slice pattern;
    while (myco_filter_next(&waiter->subject_filter, &pattern))
        myco_trie_remove(wakeups->patterns, pattern, waiter);
    myco_list_remove(&waiter->sleep_link);
    waiter->is_asleep = false;
    waiter->woken_by_offset = 0;
}
