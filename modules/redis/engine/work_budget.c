/* Sorting and copying that count against a command batch's work budget, and can be stopped. */
#include "redis/engine/work_budget.h"

#include "redis/engine/glob.h"

#include <string.h>

#include "base/mem.h"
#include "redis/engine/containers.h"

#define COPY_STEP_BYTES    (256u * 1024) /* bytes */
#define COMPARE_COST       5
#define STACK_SCRATCH_SIZE 512 /* bytes of scratch space that need no allocation */

bool redis_metered_copy(struct redis_run *run, void *to, const void *from, size_t size)
{
    for (size_t copied = 0, step; copied < size; copied += step) {
        step = size - copied < COPY_STEP_BYTES ? size - copied : COPY_STEP_BYTES;
        memcpy((char *)to + copied, (const char *)from + copied, step);
        if (!redis_charge_bytes(run, 0, step)) return false;
    }
    return !run->status;
}

void redis_metered_append(
    struct redis_run *run, struct myco_buf *out, const struct myco_buf *source)
{
    out->failed |= source->failed;
    if (source->size && myco_buf_reserve(out, source->size) &&
        redis_metered_copy(run, out->data + out->size, source->data, source->size))
        out->size += source->size;
}

int redis_metered_compare(struct redis_run *run, struct myco_slice a, struct myco_slice b)
{
    run->work_units += (a.size < b.size ? a.size : b.size) / 128;
    return myco_key_compare(a, b);
}

struct merge_sorter {
    struct redis_run *run;
    redis_comparator *compare;
    size_t item_size;
    char *scratch; /* temporary space for half of the items */
};

static bool merge_sort(const struct merge_sorter *sorter, char *items, size_t count)
{
    if (count < 2) return true;
    struct redis_run *run = sorter->run;
    size_t item_size = sorter->item_size, half = count / 2;
    char *right = items + half * item_size, *right_end = items + count * item_size;
    if (!merge_sort(sorter, items, half) || !merge_sort(sorter, right, count - half)) return false;
    if (sorter->compare(right - item_size, right, run) <= 0) return redis_charge(run, COMPARE_COST);
    char *left = sorter->scratch, *left_end = left + half * item_size;
    if (!redis_metered_copy(run, left, items, half * item_size)) return false;
    for (; left < left_end && right < right_end; items += item_size) {
        char **next = sorter->compare(left, right, run) <= 0 ? &left : &right;
        memcpy(items, *next, item_size);
        *next += item_size;
        if (!redis_charge(run, COMPARE_COST)) return false;
    }
    return redis_metered_copy(run, items, left, (size_t)(left_end - left));
}

bool redis_sort(
    struct redis_run *run, void *items, size_t count, size_t size, redis_comparator *compare)
{
    _Alignas(max_align_t) char on_stack[STACK_SCRATCH_SIZE];
    if (count < 2 || run->status) return !run->status;
    size_t scratch_size = count / 2 * size;
    struct merge_sorter sorter = {run, compare, size,
        scratch_size <= sizeof on_stack ? on_stack : myco_try_alloc(scratch_size)};
    if (!sorter.scratch) {
        run->status = MYCO_ENOMEM;
        return false;
    }
    bool is_sorted = merge_sort(&sorter, items, count);
    if (sorter.scratch != on_stack) myco_free(sorter.scratch);
    return is_sorted;
}

static bool charge_glob_steps(size_t steps, void *run)
{
    return redis_charge(run, 1 + steps / 4);
}

bool redis_metered_match(struct redis_run *run, struct myco_slice pattern, struct myco_slice text)
{
    return charge_glob_steps(pattern.size + text.size, run) &&
           redis_glob_metered(pattern, text, charge_glob_steps, run);
}
