/* Selects random elements of a collection. See random_elements.h. */
#include "redis/engine/random_elements.h"

#include "redis/engine/work_budget.h"

/* A sample of at least 1/16 of the elements is taken in one pass. */
#define FULL_SCAN_SAMPLE_DIVISOR 16

struct sample_state {
    struct redis_run *run;
    uint64_t unseen, wanted;
    myco__element_cb visit;
    void *data;
};

static bool visit_if_sampled(const struct myco__element *element, void *data)
{
    struct sample_state *sample = data;
    if (!redis_charge(sample->run, 4)) return false;
    if (myco_random_below(sample->run->host->env, sample->unseen--) >= sample->wanted) return true;
    return sample->visit(element, sample->data) && --sample->wanted > 0;
}

static int compare_positions(const void *a, const void *b, struct redis_run *run)
{
    const uint64_t *first = a, *second = b;
    (void)run;
    return (*first > *second) - (*first < *second);
}

/* Fills `positions` with distinct random numbers below `total`, in ascending order. */
static bool draw_random_positions(
    struct redis_run *run, uint64_t *positions, uint64_t count, uint64_t total)
{
    for (uint64_t distinct = 0; distinct < count;) {
        for (uint64_t i = distinct; i < count && redis_charge(run, 3); i++)
            positions[i] = myco_random_below(run->host->env, total);
        if (!redis_sort(run, positions, count, sizeof *positions, compare_positions)) return false;
        distinct = 1;
        for (uint64_t i = 1; i < count && redis_charge(run, 1); i++)
            if (positions[i] != positions[distinct - 1]) positions[distinct++] = positions[i];
    }
    return !run->status;
}

void redis_sample_elements(struct redis_run *run, const struct myco_container *container,
    uint64_t count, myco__element_cb visit, void *data)
{
    struct myco__element element;
    uint64_t single, total = redis_count(container);
    if (!count) return;
    if (count > 1 && count >= total / FULL_SCAN_SAMPLE_DIVISOR) {
        redis_each_element(
            container, 0, visit_if_sampled, &(struct sample_state){run, total, count, visit, data});
        return;
    }
    uint64_t *positions = count == 1 ? &single : redis_alloc(run, count * sizeof single);
    if (!positions || !draw_random_positions(run, positions, count, total)) return;
    for (uint64_t i = 0; i < count && redis_charge(run, REDIS_SEARCH_WORK); i++)
        if (!myco_container_at(container, positions[i], &element) || !visit(&element, data)) return;
}
