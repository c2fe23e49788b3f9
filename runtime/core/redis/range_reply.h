/* Replies that consist of consecutive elements of a container. */
#ifndef MYCO_CORE_REDIS_RANGE_REPLY_H
#define MYCO_CORE_REDIS_RANGE_REPLY_H

#include "core/redis/run.h"

enum redis_style {
    REDIS_STYLE_KEYS,   /* the key of each element */
    REDIS_STYLE_VALUES, /* the value */
    REDIS_STYLE_FIELDS, /* the key, then the value */
    REDIS_STYLE_SCORES, /* the key, then the score; a two-element array in RESP3 */
};

struct redis_range {
    const struct myco_container *container; /* may be NULL if count is 0 */
    uint64_t from, count;                   /* positions from … from + count - 1 exist */
    enum redis_style style;
    bool reverse; /* the last position comes first */
};

/* Appends the elements to the reply. The caller has written the array, set or map header. */
void redis_reply_range(const struct redis_call *call, const struct redis_range *range);

#endif
