/* Subjects, their offsets and the views of filters: see subject_index.h. */
#include "stream/subject_index.h"

#include <string.h>

#include "base/hash.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"

#define STEP_RUNS 32768 /* Scanned for a view in one call. */
#define VIEWS_MAX 16384
/* All views together may hold this many runs, plus VIEW_RUNS_FACTOR times those of the index. */
#define VIEW_RUNS_MIN    (1024u * 1024)
#define VIEW_RUNS_FACTOR 4u
/* Each `latest_at` has its own view, which is soon abandoned but slows down every change. So a new
 * view evicts those that have been unused for this long. */
#define LATEST_IDLE_MS 1000
#define COMPLETE       UINT64_MAX

struct view {
    struct myco_list link; /* The least recently used view is the first. */
    struct myco_offsets offsets;
    struct myco_slice filter;
    uint64_t hash, latest_at, used_ms;
    uint64_t cursor; /* The scan has covered the offsets below it. */
};

struct myco_subject_index {
    struct myco_offsets offsets;     /* The values are subjects. */
    struct myco_map subjects, views; /* By hash. */
    struct myco_list recent_views;
    struct myco_trie *patterns; /* The values are views. */
    uint64_t subject_count;
};

static const struct myco_offsets no_offsets;

static bool equal(struct myco_slice a, struct myco_slice b)
{
    return a.size == b.size && (!a.size || memcmp(a.data, b.data, a.size) == 0);
}

/* ── Subjects ── */

static struct myco_indexed_subject *find_subject(
    const struct myco_subject_index *index, struct myco_slice name)
{
    struct myco_indexed_subject *subject =
        myco_map_get(&index->subjects, myco_hash(name.data, name.size));
    while (subject && !equal(subject->name, name)) subject = subject->next;
    return subject;
}

static struct myco_indexed_subject *new_subject(
    struct myco_subject_index *index, struct myco_slice name)
{
    struct myco_indexed_subject *subject = myco_alloc(sizeof *subject + name.size);
    if (name.size) memcpy(subject + 1, name.data, name.size);
    subject->name = myco_bytes(subject + 1, name.size);
    subject->next = myco_map_put(&index->subjects, myco_hash(name.data, name.size), subject);
    index->subject_count++;
    return subject;
}

static void free_subject(struct myco_subject_index *index, struct myco_indexed_subject *subject)
{
    uint64_t hash = myco_hash(subject->name.data, subject->name.size);
    struct myco_indexed_subject *head = myco_map_get(&index->subjects, hash), **link = &head;
    while (*link != subject) link = &(*link)->next;
    *link = subject->next;
    if (head)
        myco_map_put(&index->subjects, hash, head);
    else
        myco_map_del(&index->subjects, hash);
    index->subject_count--;
    myco_offsets_free(&subject->offsets);
    myco_free(subject);
}

const struct myco_indexed_subject *myco_subject_index_at(
    const struct myco_subject_index *index, uint64_t offset)
{
    return myco_offsets_value(&index->offsets, offset);
}

uint64_t myco_subject_index_subjects(const struct myco_subject_index *index)
{
    return index->subject_count;
}

/* ── Views ── */

static void free_view(struct myco_subject_index *index, struct view *view)
{
    struct myco_slice pattern;
    while (myco_filter_next(&view->filter, &pattern))
        myco_trie_remove(index->patterns, pattern, view);
    myco_map_del(&index->views, view->hash);
    myco_list_remove(&view->link);
    myco_offsets_free(&view->offsets);
    myco_free(view);
}

/* Views under construction are spared if possible, or they could evict each other without end. */
static void evict_views(struct myco_subject_index *index, uint64_t now_ms)
{
    uint64_t runs = 0,
             runs_max = VIEW_RUNS_MIN + (uint64_t)index->offsets.run_count * VIEW_RUNS_FACTOR;
    MYCO_MAP_EACH (const struct view, view, &index->views) runs += view->offsets.run_count;
    MYCO_LIST_EACH (item, &index->recent_views) {
        struct view *view = MYCO_CONTAINER(item, struct view, link);
        bool abandoned = view->latest_at && view->used_ms + LATEST_IDLE_MS < now_ms;
        bool too_large = runs > runs_max && view->cursor == COMPLETE;
        if (!abandoned && !too_large && index->views.count < VIEWS_MAX) continue;
        runs -= view->offsets.run_count;
        free_view(index, view);
    }
}

static struct view *open_view(
    struct myco_subject_index *index, struct myco_slice filter, uint64_t latest_at, uint64_t now_ms)
{
    uint64_t hash = myco_hash_mix(myco_hash(filter.data, filter.size), latest_at);
    struct view *view = myco_map_get(&index->views, hash);
    struct myco_slice pattern;
    if (view && view->latest_at == latest_at && equal(view->filter, filter)) {
        myco_list_remove(&view->link);
    } else {
        if (view) free_view(index, view);
        evict_views(index, now_ms);
        view = myco_alloc(sizeof *view + filter.size);
        view->filter = myco_bytes(memcpy(view + 1, filter.data, filter.size), filter.size);
        view->hash = hash;
        view->latest_at = latest_at;
        myco_map_put(&index->views, hash, view);
        while (myco_filter_next(&filter, &pattern)) myco_trie_add(index->patterns, pattern, view);
    }
    myco_list_append(&index->recent_views, &view->link);
    return view;
}

static void scan_run(struct view *view, struct myco_run run)
{
    const struct myco_indexed_subject *subject = run.value;
    if (!myco_filter_match(view->filter, subject->name)) return;
    if (run.first <= view->latest_at)
        run.first = myco_offsets_previous(&subject->offsets, view->latest_at);
    myco_offsets_add(&view->offsets, run.first, run.last, NULL);
}

static bool build_view(struct view *view, const struct myco_offsets *candidates)
{
    unsigned budget = STEP_RUNS;
    MYCO_RUNS_EACH (run, candidates, view->cursor) {
        if (!budget--) return false;
        scan_run(view, run);
        view->cursor = run.last + 1;
    }
    view->cursor = COMPLETE;
    return true;
}

const struct myco_offsets *myco_subject_index_select(
    struct myco_subject_index *index, struct myco_slice filter, uint64_t latest_at, uint64_t now_ms)
{
    const struct myco_offsets *candidates = &index->offsets;
    bool is_subject = filter.size && myco_subject_check_lenient(filter, false, NULL) == 0;
    if (is_subject) {
        const struct myco_indexed_subject *subject = find_subject(index, filter);
        candidates = subject ? &subject->offsets : &no_offsets;
    }
    if (!latest_at && (is_subject || !filter.size)) return candidates;
    struct view *view = open_view(index, filter.size ? filter : myco_str(">"), latest_at, now_ms);
    view->used_ms = now_ms;
    return build_view(view, candidates) ? &view->offsets : NULL;
}

void myco_subject_index_expire(struct myco_subject_index *index, uint64_t before_ms)
{
    MYCO_LIST_EACH (item, &index->recent_views) {
        struct view *view = MYCO_CONTAINER(item, struct view, link);
        if (view->used_ms >= before_ms) return;
        free_view(index, view);
    }
}

/* ── Changes ── */

static void add_to_view(void *value, void *data)
{
    struct view *view = value;
    const uint64_t *offset = data;
    if (*offset < view->cursor) myco_offsets_add(&view->offsets, *offset, *offset, NULL);
}

static void remove_from_view(void *value, void *data)
{
    struct view *view = value;
    const struct myco_run *run = data;
    const struct myco_indexed_subject *subject = run->value;
    myco_offsets_remove(&view->offsets, run->first, run->last);
    if (run->first > view->latest_at) return;
    uint64_t latest = myco_offsets_previous(&subject->offsets, view->latest_at);
    if (latest) add_to_view(view, &latest);
}

const struct myco_indexed_subject *myco_subject_index_add(
    struct myco_subject_index *index, uint64_t offset, struct myco_slice name)
{
    struct myco_indexed_subject *subject = myco_offsets_value(&index->offsets, offset);
    if (subject && equal(subject->name, name)) return subject;
    if (subject) myco_subject_index_remove(index, offset, offset);
    subject = find_subject(index, name);
    if (!subject) subject = new_subject(index, name);
    myco_offsets_add(&index->offsets, offset, offset, subject);
    myco_offsets_add(&subject->offsets, offset, offset, subject);
    if (index->views.count) myco_trie_match(index->patterns, name, add_to_view, &offset);
    return subject;
}

void myco_subject_index_remove(struct myco_subject_index *index, uint64_t first, uint64_t last)
{
    MYCO_RUNS_EACH (run, &index->offsets, first) {
        struct myco_indexed_subject *subject = run.value;
        if (run.first > last) break;
        if (run.last > last) run.last = last;
        myco_offsets_remove(&subject->offsets, run.first, run.last);
        if (index->views.count)
            myco_trie_match(index->patterns, subject->name, remove_from_view, &run);
        if (!subject->offsets.count) free_subject(index, subject);
    }
    myco_offsets_remove(&index->offsets, first, last);
}

struct myco_subject_index *myco_subject_index_new(void)
{
    struct myco_subject_index *index = myco_alloc(sizeof *index);
    myco_list_init(&index->recent_views);
    index->patterns = myco_trie_new();
    return index;
}

bool myco_subject_index_shrink(struct myco_subject_index *index, unsigned count)
{
    myco_subject_index_expire(index, UINT64_MAX);
    MYCO_RUNS_EACH (run, &index->offsets, 1) {
        if (!count--) return false;
        myco_subject_index_remove(index, run.first, run.last);
    }
    return true;
}

void myco_subject_index_free(struct myco_subject_index *index)
{
    if (!index) return;
    myco_subject_index_expire(index, UINT64_MAX);
    MYCO_MAP_EACH (struct myco_indexed_subject, subject, &index->subjects) {
        while (subject->next) free_subject(index, subject->next);
        free_subject(index, subject);
    }
    myco_map_free(&index->subjects);
    myco_map_free(&index->views);
    myco_offsets_free(&index->offsets);
    myco_trie_free(index->patterns);
    myco_free(index);
}
