/* Compares keys in byte order, and builds ranges of keys. */
#include "store/key_range.h"

size_t myco_key_common_prefix_size(struct myco_slice a, struct myco_slice b)
{
    const uint8_t *a_bytes = a.data, *b_bytes = b.data;
    size_t common = 0;
    while (common < a.size && common < b.size && a_bytes[common] == b_bytes[common]) common++;
    return common;
}

static void set_bound(struct myco_buf *bound, struct myco_slice key)
{
    bound->size = 0; /* myco_buf_clear() would also reset the buffer's `failed` flag. */
    myco_buf_bytes(bound, key.data, key.size);
}

void myco_key_range_start_at(struct myco_key_range *range, struct myco_slice key)
{
    if (myco_key_compare(key, myco_buf_unchecked_slice(&range->low)) > 0)
        set_bound(&range->low, key);
}

void myco_key_range_limit_after(struct myco_key_range *range, struct myco_slice key)
{
    if (!key.size || myco_key_compare(key, myco_buf_unchecked_slice(&range->low)) < 0) return;
    set_bound(&range->low, key);
    myco_buf_u8(&range->low, 0);
}

void myco_key_range_end_before(struct myco_key_range *range, struct myco_slice key)
{
    struct myco_slice high_key = myco_buf_unchecked_slice(&range->high);
    if (key.size && (!high_key.size || myco_key_compare(key, high_key) < 0))
        set_bound(&range->high, key);
}

/* Limits the range to keys with `prefix`. The upper bound is the prefix plus one, in base 256. */
void myco_key_range_limit_to_prefix(struct myco_key_range *range, struct myco_slice prefix)
{
    const uint8_t *bytes = prefix.data;
    struct myco_buf upper_bound = {0};
    myco_key_range_start_at(range, prefix);
    while (prefix.size && bytes[prefix.size - 1] == UINT8_MAX) prefix.size--;
    if (!prefix.size) return;
    myco_buf_bytes(&upper_bound, bytes, prefix.size - 1);
    myco_buf_u8(&upper_bound, (uint8_t)(bytes[prefix.size - 1] + 1));
    myco_key_range_end_before(range, myco_buf_unchecked_slice(&upper_bound));
    range->high.failed |= upper_bound.failed;
    myco_buf_free(&upper_bound);
}

bool myco_key_range_failed(const struct myco_key_range *range)
{
    return range->low.failed || range->high.failed;
}

void myco_key_range_free(struct myco_key_range *range)
{
    myco_buf_free(&range->low);
    myco_buf_free(&range->high);
}
