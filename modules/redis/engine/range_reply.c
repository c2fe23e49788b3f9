/* Replies that consist of consecutive elements of a container. */
#include "redis/engine/range_reply.h"

#include "redis/engine/large_reply_store.h"
#include "redis/engine/work_budget.h"

#define REVERSE_BATCH_ELEMENTS 64 /* elements that a reverse walk reads with one search */

struct reverse_element_batch {
    struct myco__element elements[REVERSE_BATCH_ELEMENTS];
    size_t count, wanted;
};

static bool add_to_batch(const struct myco__element *element, void *data)
{
    struct reverse_element_batch *batch = data;
    batch->elements[batch->count++] = *element;
    return batch->count < batch->wanted;
}

void redis_each_element_reversed(
    const struct myco_container *container, uint64_t end, myco__element_cb visit, void *data)
{
    struct reverse_element_batch batch;
    for (size_t step = 1; end;
         step = step * 4 < REVERSE_BATCH_ELEMENTS ? step * 4 : REVERSE_BATCH_ELEMENTS) {
        batch.count = 0;
        batch.wanted = end < step ? (size_t)end : step;
        end -= batch.wanted;
        redis_each_element(container, end, add_to_batch, &batch);
        while (batch.count)
            if (!visit(&batch.elements[--batch.count], data)) return;
    }
}

struct range_writer {
    const struct redis_call *call;
    enum redis_range_reply_format style;
    uint64_t elements_left;
    size_t size_max;
};

static uint64_t work_per_element(enum redis_range_reply_format style)
{
    return style >= REDIS_STYLE_SCORES ? 8 : 3;
}

static bool write_element(const struct myco__element *element, void *data)
{
    struct range_writer *writer = data;
    const struct redis_call *call = writer->call;
    enum redis_range_reply_format style = writer->style;
    size_t start_size = call->out->size;
    if (style == REDIS_STYLE_PAIRS || (style == REDIS_STYLE_SCORES && call->run->resp_version == 3))
        myco_resp_array(call->out, 2);
    if (style != REDIS_STYLE_VALUES) myco_resp_bytes(call->out, element->key);
    if (style >= REDIS_STYLE_SCORES)
        redis_reply_score(call, myco_score_decode(element->value));
    else if (style != REDIS_STYLE_KEYS)
        myco_resp_bytes(call->out, element->value);
    writer->elements_left--;
    return redis_charge_bytes(call->run, work_per_element(style), call->out->size - start_size) &&
           writer->elements_left && call->out->size <= writer->size_max;
}

static void encode_range(const struct redis_call *call, struct redis_range *range, size_t size_max)
{
    struct range_writer writer = {call, range->style, range->count, size_max};
    if (!range->count) return;
    if (range->is_reversed) {
        redis_each_element_reversed(
            range->container, range->from + range->count, write_element, &writer);
    } else {
        redis_each_element(range->container, range->from, write_element, &writer);
        range->from += range->count - writer.elements_left;
    }
    range->count = writer.elements_left;
}

void redis_range_encode(
    struct redis_range *range, unsigned version, struct myco_buf *out, size_t size_max)
{
    struct redis_run unmetered_run = {.resp_version = version, .work_max = UINT64_MAX};
    encode_range(&(struct redis_call){.run = &unmetered_run, .out = out}, range, size_max);
}

/* Returns whether a large range may be encoded later: only in a batch's first, top-level read. */
static bool can_defer_encoding(const struct redis_call *call)
{
    const struct redis_run *run = call->run;
    return run->allows_chunked_reply && !run->is_atomic && run->started_command_count == 1 &&
           call->out == &run->reply && !(redis_specs[call->command].flags & REDIS_WRITE);
}

void redis_reply_range(const struct redis_call *call, const struct redis_range *range)
{
    struct redis_run *run = call->run;
    struct redis_range remaining = *range;
    if (!redis_check_work_budget_for(run, range->count * work_per_element(range->style))) return;
    encode_range(call, &remaining, can_defer_encoding(call) ? REDIS_REPLY_SIZE_MAX : SIZE_MAX);
    if (!remaining.count || run->status) return;
    run->unencoded_reply_range = redis_alloc(run, sizeof remaining);
    if (run->unencoded_reply_range) *run->unencoded_reply_range = remaining;
}
