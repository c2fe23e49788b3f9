/* Compares offset sets with a plain array under random changes, and checks a view of the subject
 * index that changes while it is being built. */
#include "base/hash.h"
#include "stream/segment.h"
#include "stream/subject_index.h"
#include "tap.h"

#define SIZE 3000

static char values[3];
static void *model[SIZE + 1];

static uint64_t random_below(uint64_t limit)
{
    static uint64_t counter;
    return myco_hash_mix(++counter, 1) % limit;
}

static bool agrees(const struct myco_offsets *set)
{
    uint64_t count = 0, runs = 0, previous = 0, from = 1 + random_below(SIZE), since = 0;
    for (uint64_t at = 1; at <= SIZE; at++) {
        if (model[at]) {
            if (myco_offsets_next(set, previous + 1) != at ||
                myco_offsets_at_rank(set, count++) != at)
                return false;
            runs += model[at] != model[at - 1];
            since += at >= from;
            previous = at;
        }
        if (myco_offsets_value(set, at) != model[at] ||
            myco_offsets_previous(set, at) != previous ||
            myco_offsets_count(set, from, at) != since)
            return false;
    }
    return set->count == count && set->run_count == runs && !myco_offsets_next(set, previous + 1);
}

static void test_random_changes(void)
{
    struct myco_offsets set = {0};
    unsigned wrong = 0, chunks_max = 0;
    for (unsigned i = 0; i < 40000; i++) {
        uint64_t first = 1 + random_below(SIZE), last = first + random_below(i % 500 ? 2 : 600);
        bool adds = random_below(10) < (i / 5000 % 2 ? 1u : 8u);
        void *value = adds ? &values[random_below(sizeof values)] : NULL;
        if (last > SIZE) last = SIZE;
        if (adds)
            myco_offsets_add(&set, first, last, value);
        else
            myco_offsets_remove(&set, first, last);
        while (first <= last) model[first++] = value;
        if (i % 400 == 0) wrong += !agrees(&set);
        if (set.chunk_count > chunks_max) chunks_max = set.chunk_count;
    }
    ok(chunks_max > 8, "the set spans many chunks");
    is_int(wrong, 0, "the set agrees with the model");
    myco_offsets_free(&set);
}

static void test_view_under_construction(void)
{
    struct myco_subject_index *index = myco_subject_index_new();
    struct myco_slice filter = myco_str("a.* *.1");
    for (uint64_t at = 1; at <= 40000; at++)
        myco_subject_index_add(index, at, myco_str(at % 2 ? "a.1" : "b.2"));
    ok(!myco_subject_index_select(index, filter, 0, 1), "a large view takes several steps");
    myco_subject_index_remove(index, 1, 10);
    myco_subject_index_remove(index, 39991, 40000);
    myco_subject_index_add(index, 40001, myco_str("a.2"));
    const struct myco_offsets *view = myco_subject_index_select(index, filter, 0, 1);
    ok(view && view->count == 19991, "it includes the changes between the steps");
    myco_subject_index_add(index, 40001, myco_str("b.2"));
    is_int(myco_subject_index_select(index, filter, 0, 1)->count, 19990,
        "an offset can be reassigned");
    is_int(myco_subject_index_subjects(index), 2, "a subject without messages is forgotten");
    myco_subject_index_free(index);
}

static void test_segment_with_many_removals(void)
{
    struct myco_segment segment = {.first = 11, .last = 10011}, copy;
    struct myco_buf record = {0};
    for (uint64_t at = segment.first; at <= segment.last; at += 2)
        myco_segment_add_gone(&segment, at);
    myco_segment_write(&segment, &record);
    is_int(
        record.size, myco_segment_record_size(&segment), "a segment knows the size of its record");
    ok(!myco_segment_read(myco_bytes(record.data, record.size - 1), &copy),
        "a truncated bitmap is malformed");
    ok(myco_segment_read(myco_buf_as_slice(&record), &copy) && copy.gone_count == 5001 &&
            myco_segment_is_gone(&copy, 10011) && !myco_segment_is_gone(&copy, 10010),
        "the record holds all removals");
    myco_segment_free(&segment);
    myco_segment_free(&copy);
    myco_buf_free(&record);
}

int main(void)
{
    test_random_changes();
    test_view_under_construction();
    test_segment_with_many_removals();
    return plan_done();
}
