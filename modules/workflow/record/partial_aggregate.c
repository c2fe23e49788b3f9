/* Reduces a batch to one partial result per group, for the `aggregate` transform. */
#include "record/partial_aggregate.h"

#include "base/hash.h"
#include "base/mem.h"
#include "record/datetime.h"
#include "record/value.h"
#include "record/value_compare.h"
#include "record/writer.h"

enum { WIDE_EXPONENT_MAX = 60 };

static bool is_absent(struct rec_cell value)
{
    return rec_is_null(value) || value.type == REC_UNCHANGED;
}

static bool is_text(struct rec_cell value)
{
    return rec_is_plain_text(&value) || value.type == REC_DATE || value.type == REC_TIMESTAMP;
}

static bool read_number(
    const struct rec_batch *batch, struct rec_cell value, struct rec_small_number *number)
{
    if (value.type != REC_INTEGER && value.type != REC_DECIMAL && !rec_is_plain_text(&value))
        return false;
    struct myco_slice text = rec_cell_text(batch, value);
    return (rec_small_read_short(number, text) || rec_small_read(number, text)) &&
           (unsigned)(((const char *)text.data)[text.size - 1] - '0') <= 9;
}

/* Returns REC_ORDER_TIME or REC_ORDER_TEXT, or 0 if the text needs escapes or may be a number. */
static uint8_t text_order_kind(const struct rec_batch *batch, struct rec_cell value)
{
    if (!is_text(value)) return 0;
    struct myco_slice text = rec_cell_text(batch, value);
    const char *chars = text.data;
    if (value.type == REC_STRING && !(rec_text_json_safe_flag(text) & REC_JSON_SAFE)) return 0;
    if (text.size > 2 && (unsigned)(chars[0] - '0') <= 9 &&
        ((text.size > 7 && chars[4] == '-' && chars[7] == '-') || chars[2] == ':'))
        return REC_ORDER_TIME;
    if (value.type != REC_STRING) return REC_ORDER_TEXT;
    for (size_t i = 0; i < text.size; i++)
        if (!strchr("0123456789abcdefABCDEFxXpP.+- ", chars[i])) return REC_ORDER_TEXT;
    return 0;
}

/* Adds a value to a fixed-point sum. Returns false, changing nothing, if it would not fit. */
static bool add_to_sum(
    struct rec_small_number *sum, const struct rec_batch *batch, struct rec_cell value)
{
    struct rec_small_number number, total = *sum;
    if (!read_number(batch, value, &number) || !rec_small_rescale(&number, total.decimal_places) ||
        !rec_small_rescale(&total, number.decimal_places) ||
        __builtin_add_overflow(total.digits, number.digits, &total.digits))
        return false;
    *sum = total;
    return true;
}

struct rec_number rec_sum_overflow_part(
    const struct rec_summary *summary, const struct rec_partial_result *partial)
{
    struct rec_number sum = {0};
    if (partial->wide_index)
        memcpy(&sum, summary->wide_sums.data + (partial->wide_index - 1) * sizeof sum, sizeof sum);
    return sum;
}

/* Adds a value that overflows `partial->number`. Keeps the old sum, so the row can be undone. */
static __attribute__((noinline)) bool add_to_wide_sum(struct rec_summary *summary,
    struct rec_partial_result *partial, const struct rec_batch *batch, struct rec_cell value)
{
    struct rec_number number, sum;
    if (value.type != REC_INTEGER && value.type != REC_DECIMAL && !rec_is_plain_text(&value))
        return false;
    struct myco_slice text = rec_cell_text(batch, value);
    if (!rec_is_number(text) || !rec_number_read(&number, text) ||
        number.exponent > WIDE_EXPONENT_MAX || number.exponent < -WIDE_EXPONENT_MAX ||
        rec_number_calculate(&sum, '+', rec_sum_overflow_part(summary, partial), number))
        return false;
    myco_buf_bytes(&summary->wide_sums, &sum, sizeof sum);
    partial->wide_index = (uint32_t)(summary->wide_sums.size / sizeof sum);
    return !summary->wide_sums.failed;
}

/* Updates a minimum or maximum. Of two equal values, the later one is kept. */
static bool update_min_or_max(struct rec_partial_result *partial, const struct rec_batch *batch,
    struct rec_cell value, bool is_min)
{
    struct rec_small_number number = {0};
    bool is_number = read_number(batch, value, &number);
    int order = 0;
    uint8_t kind = is_number ? REC_ORDER_NUMBER : text_order_kind(batch, value);
    if (!kind) return false;
    if (partial->value_count) {
        if (kind != partial->kind) return false;
        if (!is_number)
            order =
                rec_compare_texts(rec_cell_text(batch, value), rec_cell_text(batch, partial->cell));
        else if (!rec_small_number_compare(number, partial->number, &order))
            return false;
    }
    if (is_min ? order <= 0 : order >= 0)
        *partial = (struct rec_partial_result){partial->value_count, kind, number, {value}};
    return true;
}

static bool update_partial(struct rec_summary *summary, struct rec_partial_result *partial,
    const struct rec_aggregate_spec *measure, struct rec_batch *batch, struct rec_row *row)
{
    struct rec_cell value =
        measure->field ? rec_ref_value(measure->field, batch, row) : rec_boolean(true);
    enum rec_aggregate_function function = measure->function;
    if (is_absent(value)) return true;
    if (function == REC_SUM && !add_to_sum(&partial->number, batch, value) &&
        !add_to_wide_sum(summary, partial, batch, value))
        return false;
    if ((function == REC_MIN || function == REC_MAX) &&
        !update_min_or_max(partial, batch, value, function == REC_MIN))
        return false;
    if (function == REC_LAST || (function == REC_FIRST && !partial->value_count))
        partial->cell = value;
    partial->value_count++;
    return true;
}

static bool read_time(
    struct rec_summary *summary, struct rec_batch *batch, struct rec_row *row, int64_t *time_ms)
{
    struct rec_cell value = rec_ref_value(summary->time, batch, row);
    return (is_text(value) || value.type == REC_INTEGER || value.type == REC_DECIMAL) &&
           rec_time_read_ms(summary->times, rec_cell_text(batch, value), time_ms);
}

/* Appends the row's grouping values in their original spelling. Returns whether it is canonical. */
static bool write_values(struct rec_summary *summary, struct rec_batch *batch, struct rec_row *row)
{
    bool is_canonical = true;
    for (size_t i = 0; i < summary->group_by_count; i++) {
        struct rec_cell value = rec_ref_value(&summary->group_by[i], batch, row);
        if (i) myco_buf_u8(&summary->keys, 0);
        is_canonical &= rec_is_canonical_json(batch, value);
        rec_write_json_value(&summary->keys, batch, &value);
    }
    return is_canonical;
}

/* Rewrites the last key as canonical JSON. Puts the original in `scratch`; returns its size. */
static __attribute__((noinline)) size_t rewrite_key(struct rec_summary *summary, size_t key_offset)
{
    struct myco_buf *keys = &summary->keys, *original = &summary->scratch;
    if (keys->failed) return 0;
    myco_buf_clear(original);
    myco_buf_bytes(original, keys->data + key_offset, keys->size - key_offset);
    keys->size = key_offset;
    if (original->failed)
        keys->failed = true;
    else
        rec_canonical_json(keys, myco_buf_as_slice(original));
    return original->size;
}

/* Finds the group whose key is at `key_offset` in `keys`. If there is none, sets a free `*slot`. */
static struct rec_group *find_group(
    const struct rec_summary *summary, int64_t start_ms, size_t key_offset, uint64_t *slot)
{
    const uint8_t *keys = summary->keys.data;
    size_t key_size = summary->keys.size - key_offset;
    for (*slot = myco_hash(keys + key_offset, key_size) + (uint64_t)start_ms;; ++*slot) {
        struct rec_group *group = myco_map_get(&summary->groups, *slot);
        if (!group || (group->window_start_ms == start_ms && group->key_size == key_size &&
                          memcmp(keys + group->key_offset, keys + key_offset, key_size) == 0))
            return group;
    }
}

/* Adds the row to all measures of its group, or changes nothing. */
static bool add_row(struct rec_summary *summary, struct rec_batch *batch, struct rec_row *row)
{
    int64_t time_ms = summary->now_ms, start_ms = 0, window_ms = summary->window_ms;
    size_t key_offset = summary->keys.size,
           size = summary->measure_count * sizeof *summary->updated;
    uint64_t map_key;
    if (summary->time && !read_time(summary, batch, row, &time_ms)) return false;
    if (window_ms > 0) {
        start_ms = rec_window_start_ms(summary->times, window_ms, time_ms);
        if (rec_window_end_ms(summary->times, window_ms, start_ms) <= summary->watermark_ms)
            return false;
    }
    size_t written_size = write_values(summary, batch, row) ? 0 : rewrite_key(summary, key_offset);
    if (!myco_buf_reserve(&summary->keys, written_size + 1) || summary->keys.failed) return false;
    struct rec_group *group = find_group(summary, start_ms, key_offset, &map_key);
    for (size_t i = 0; i < summary->measure_count; i++) {
        summary->updated[i] = group ? group->partials[i] : (struct rec_partial_result){0};
        if (!update_partial(summary, &summary->updated[i], &summary->measures[i], batch, row))
            return false;
    }
    if (group) {
        summary->keys.size = key_offset;
    } else {
        group = myco_try_alloc(sizeof *group + size);
        if (!group) return false;
        *group =
            (struct rec_group){start_ms, key_offset, summary->keys.size - key_offset, written_size};
        if (written_size) myco_buf_bytes(&summary->keys, summary->scratch.data, written_size);
        myco_map_put(&summary->groups, map_key, group);
    }
    memcpy(group->partials, summary->updated, size);
    if (time_ms > summary->latest_row_time_ms) summary->latest_row_time_ms = time_ms;
    return true;
}

uint32_t rec_aggregate_batch(struct rec_summary *summary, struct rec_batch *batch)
{
    uint32_t index = 0;
    summary->latest_row_time_ms = INT64_MIN;
    summary->updated = myco_alloc((summary->measure_count + 1) * sizeof *summary->updated);
    while (index < batch->row_count &&
           (batch->rows[index].flags || add_row(summary, batch, &batch->rows[index])))
        index++;
    return index;
}

void rec_summary_free(struct rec_summary *summary)
{
    myco_map_free_with_values(&summary->groups);
    myco_buf_free(&summary->keys);
    myco_buf_free(&summary->scratch);
    myco_buf_free(&summary->wide_sums);
    myco_free(summary->updated);
    summary->updated = NULL;
}
