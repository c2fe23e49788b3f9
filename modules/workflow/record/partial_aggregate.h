/* Reduces a batch's rows to one partial result per group, for the `aggregate` transform to merge
 * into its windows. This fast path stops at the first row with a late or invalid time, an unusual
 * number or a sum of over 38 digits. The caller adds the remaining rows one by one. */
#pragma once

#include "base/buf.h"
#include "base/map.h"
#include "record/field_ref.h"
#include "record/number.h"
#include "record/time_options.h"

enum rec_aggregate_function { REC_COUNT, REC_SUM, REC_MIN, REC_MAX, REC_FIRST, REC_LAST };

/* The kinds of value that min and max compare. The bits match aggregate/value_kinds.lua. */
enum rec_comparable_kind { REC_ORDER_NUMBER = 1, REC_ORDER_TIME = 2, REC_ORDER_TEXT = 4 };

struct rec_aggregate_spec {
    enum rec_aggregate_function function;
    struct rec_field_ref *field; /* NULL counts rows. */
};

struct rec_partial_result {
    uint32_t value_count;           /* Rows that had a value. */
    uint8_t kind;                   /* The rec_comparable_kind of a minimum or maximum. */
    struct rec_small_number number; /* The sum so far, or the numeric value of `cell`. */
    union {
        struct rec_cell cell; /* The selected value. */
        uint32_t wide_index; /* If the sum overflowed: 1 + its index in `wide_sums`. Otherwise 0. */
    };
};

struct rec_group {
    int64_t window_start_ms;
    size_t key_offset,
        key_size; /* The group's key in `keys`: its values as canonical JSON, separated by NUL. */
    size_t original_key_size; /* Size of the non-canonical key, stored after it; 0 if identical. */
    struct rec_partial_result partials[];
};

/* Zero this struct, then set `group_by` through `watermark_ms`. The caller owns what they point
 * to. */
struct rec_summary {
    struct rec_field_ref *group_by, *time; /* Without `time`, every row has the time `now_ms`. */
    const struct rec_aggregate_spec *measures;
    size_t group_by_count, measure_count;
    const struct rec_time_options *times;
    int64_t now_ms, window_ms; /* A `window_ms` of 0 puts all rows into one window. */
    int64_t watermark_ms;      /* A row is late if its window ends at or before this time. */

    struct myco_map groups; /* Holds struct rec_group, in the order of their first rows. */
    struct myco_buf keys, scratch;
    struct myco_buf wide_sums; /* An array of struct rec_number: the overflow of large sums. */
    struct rec_partial_result *updated;
    int64_t latest_row_time_ms; /* The latest time of a summarized row, or INT64_MIN. */
};

/* Aggregates the batch's rows. Returns the index of the first row left out, or the row count. */
uint32_t rec_aggregate_batch(struct rec_summary *summary, struct rec_batch *batch);
/* Returns the overflow of a large sum: the part that did not fit into `partial->number`. */
struct rec_number rec_sum_overflow_part(
    const struct rec_summary *summary, const struct rec_partial_result *partial);
void rec_summary_free(struct rec_summary *summary);
