/* Replies that consist of consecutive elements of a container. */
#include "core/redis/range_reply.h"

#include "core/redis/types.h"
#include "core/redis/work.h"

struct writer {
    const struct redis_call *call;
    enum redis_style style;
    uint64_t left;
};

static bool write_element(const struct myco__element *element, void *data)
{
    struct writer *writer = data;
    const struct redis_call *call = writer->call;
    size_t before = call->out->size;
    if (writer->style == REDIS_STYLE_SCORES && call->run->version == 3)
        myco_resp_array(call->out, 2);
    if (writer->style != REDIS_STYLE_VALUES) myco_resp_bytes(call->out, element->key);
    if (writer->style == REDIS_STYLE_SCORES)
        redis_reply_score(call, myco_score_of(element->value));
    else if (writer->style != REDIS_STYLE_KEYS)
        myco_resp_bytes(call->out, element->value);
    return redis_work(call->run, 3 + (call->out->size - before) / 32) && --writer->left > 0;
}

void redis_reply_range(const struct redis_call *call, const struct redis_range *range)
{
    struct writer writer = {call, range->style, range->count};
    struct myco__element element;
    if (!range->count) return;
    if (!range->reverse) {
        myco_container_each(range->container, range->from, write_element, &writer);
        return;
    }
    do myco_container_at(range->container, range->from + writer.left - 1, &element);
    while (write_element(&element, &writer));
}
