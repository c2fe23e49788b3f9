/* Partial aggregation of a batch. See summary.h. */
#include "record/summary.h"

#include "base/hash.h"
#include "base/mem.h"
#include "record/datetime.h"
#include "record/value.h"
#include "record/writer.h"

enum { DATE_SIZE = 10, SECONDS_COLON_AT = 16, MS_PER_SECOND = 1000, NS_PER_MS = 1000000 };

static bool is_absent(struct rec_cell value)
{
    return rec_is_null(value) || value.type == REC_UNCHANGED;
}

static bool is_text(struct rec_cell value)
{
    return rec_is_plain_text(&value) || value.type == REC_DATE || value.type == REC_TIMESTAMP;
}

static bool read_number(
    const struct rec_batch *batch, struct rec_cell value, struct rec_small *number)
{
    if (value.type != REC_INTEGER && value.type != REC_DECIMAL && !rec_is_plain_text(&value))
        return false;
    struct myco_slice text = rec_cell_text(batch, value);
    return rec_small_read(number, text) &&
           (unsigned)(((const char *)text.data)[text.size - 1] - '0') <= 9;
}

/* Whether a value sorts by its bytes: it needs no escapes, and no notation reads it as a number. */
static bool sorts_as_text(const struct rec_batch *batch, struct rec_cell value)
{
    if (!is_text(value)) return false;
    if (value.type != REC_STRING) return true;
    struct myco_slice text = rec_cell_text(batch, value);
    if (!(rec_text_flags(text) & REC_CLEAN)) return false;
    for (size_t i = 0; i < text.size; i++)
        if (!strchr("0123456789abcdefABCDEFxXpP.+- ", ((const char *)text.data)[i])) return true;
    return false;
}

static int compare_text(struct myco_slice a, struct myco_slice b)
{
    int order = memcmp(a.data, b.data, a.size < b.size ? a.size : b.size);
    return order ? order : (a.size > b.size) - (a.size < b.size);
}

static bool add_to_sum(struct rec_small *sum, const struct rec_batch *batch, struct rec_cell value)
{
    struct rec_small number;
    return read_number(batch, value, &number) && rec_small_widen(&number, sum->places) &&
           rec_small_widen(sum, number.places) &&
           !__builtin_add_overflow(sum->digits, number.digits, &sum->digits);
}

/* Of equal values the later one is kept. */
static bool keep_extreme(
    struct rec_partial *partial, const struct rec_batch *batch, struct rec_cell value, bool is_min)
{
    struct rec_small number = {0};
    bool is_number = read_number(batch, value, &number);
    int order = 0;
    if (!is_number && !sorts_as_text(batch, value)) return false;
    if (partial->count) {
        if (is_number != partial->is_number) return false;
        if (!is_number)
            order = compare_text(rec_cell_text(batch, value), rec_cell_text(batch, partial->cell));
        else if (!rec_small_compare(number, partial->number, &order))
            return false;
    }
    if (is_min ? order <= 0 : order >= 0)
        *partial = (struct rec_partial){partial->count, is_number, number, value};
    return true;
}

static bool update(struct rec_partial *partial, const struct rec_measure *measure,
    struct rec_batch *batch, struct rec_row *row)
{
    struct rec_cell value = measure->of ? rec_ref_value(measure->of, batch, row) : rec_truth(true);
    enum rec_function function = measure->function;
    if (is_absent(value)) return true;
    if (function == REC_SUM && !add_to_sum(&partial->number, batch, value)) return false;
    if ((function == REC_MIN || function == REC_MAX) &&
        !keep_extreme(partial, batch, value, function == REC_MIN))
        return false;
    if (function == REC_LAST || (function == REC_FIRST && !partial->count)) partial->cell = value;
    partial->count++;
    return true;
}

/* Accepts a date, or a timestamp with seconds. */
static bool read_time(const struct rec_batch *batch, struct rec_cell value, int64_t *time_ms)
{
    struct rec_moment moment;
    if (!is_text(value)) return false;
    struct myco_slice text = rec_cell_text(batch, value);
    bool has_seconds =
        text.size > SECONDS_COLON_AT && ((const char *)text.data)[SECONDS_COLON_AT] == ':';
    if (text.size != DATE_SIZE && !has_seconds) return false;
    if (!rec_moment_read(&moment, text) || !moment.date) return false;
    *time_ms = (moment.second - moment.offset) * MS_PER_SECOND + moment.nano / NS_PER_MS;
    return true;
}

/* Appends the row's key to `keys`. */
static bool write_key(struct rec_summary *summary, struct rec_batch *batch, struct rec_row *row)
{
    for (size_t i = 0; i < summary->by_count; i++) {
        struct rec_cell value = rec_ref_value(&summary->by[i], batch, row);
        if (i) myco_buf_u8(&summary->keys, 0);
        rec_write_json_value(&summary->keys, batch, &value);
    }
    return myco_buf_reserve(&summary->keys, 1) && !summary->keys.failed;
}

/* Finds the group whose key is the end of `keys`. If there is none, `*slot` is free for it. */
static struct rec_group *find_group(
    const struct rec_summary *summary, int64_t start_ms, size_t key_at, uint64_t *slot)
{
    const uint8_t *keys = summary->keys.data;
    size_t size = summary->keys.size - key_at;
    for (*slot = myco_hash(keys + key_at, size) + (uint64_t)start_ms;; ++*slot) {
        struct rec_group *group = myco_map_get(&summary->groups, *slot);
        if (!group || (group->start_ms == start_ms && group->key_size == size &&
                          memcmp(keys + group->key_at, keys + key_at, size) == 0))
            return group;
    }
}

/* Adds the row to all measures of its group, or changes nothing. */
static bool add_row(struct rec_summary *summary, struct rec_batch *batch, struct rec_row *row)
{
    int64_t time_ms = summary->now_ms, start_ms = 0, every_ms = summary->every_ms;
    size_t key_at = summary->keys.size, size = summary->measure_count * sizeof *summary->updated;
    uint64_t slot;
    if (summary->time && !read_time(batch, rec_ref_value(summary->time, batch, row), &time_ms))
        return false;
    if (every_ms > 0) {
        start_ms = time_ms - time_ms % every_ms;
        if (time_ms < 0 || start_ms + every_ms <= summary->closed_ms) return false;
    }
    if (!write_key(summary, batch, row)) return false;
    struct rec_group *group = find_group(summary, start_ms, key_at, &slot);
    for (size_t i = 0; i < summary->measure_count; i++) {
        summary->updated[i] = group ? group->partials[i] : (struct rec_partial){0};
        if (!update(&summary->updated[i], &summary->measures[i], batch, row)) return false;
    }
    if (group) {
        summary->keys.size = key_at;
    } else {
        group = myco_try_alloc(sizeof *group + size);
        if (!group) return false;
        *group = (struct rec_group){start_ms, key_at, summary->keys.size - key_at};
        myco_map_put(&summary->groups, slot, group);
    }
    memcpy(group->partials, summary->updated, size);
    if (time_ms > summary->high_ms) summary->high_ms = time_ms;
    return true;
}

uint32_t rec_summarize(struct rec_summary *summary, struct rec_batch *batch)
{
    uint32_t index = 0;
    summary->updated = myco_alloc((summary->measure_count + 1) * sizeof *summary->updated);
    while (index < batch->row_count &&
           (batch->rows[index].flags || add_row(summary, batch, &batch->rows[index])))
        index++;
    return index;
}

void rec_summary_free(struct rec_summary *summary)
{
    MYCO_MAP_EACH (struct rec_group, group, &summary->groups) myco_free(group);
    myco_map_free(&summary->groups);
    myco_buf_free(&summary->keys);
    myco_free(summary->updated);
    summary->updated = NULL;
}
