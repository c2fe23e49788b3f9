/* Summarizes the values of a column, and chooses a Parquet type that holds all of them exactly. */
#pragma once

#include "column_type.h"
#include "spool.h"

/* What is known about the values of a column or of a nested field. It starts zeroed. */
struct pq_stats {
    uint16_t seen_types, excluded; /* Bit masks of the types seen, and of the types ruled out. */
    uint8_t integer_digits, fraction_digits; /* The maximum digits before and after the point. */
    bool needs_json_column;                  /* Its objects or lists can only be stored as JSON. */
    bool has_untyped_text;                   /* A format without types, such as CSV, gave text. */
    bool has_exact_numbers;                  /* A decimal column gave numbers. */
    struct pq_type child_names;              /* The names of `children`. */
    struct pq_stats *children, *element;
};

/* The state that all columns of a file share. */
struct pq_inference {
    uint32_t nested_count;
    struct myco_buf scratch;
};

void pq_stats_free(struct pq_stats *stats);
void pq_stats_pack(const struct pq_stats *stats, struct myco_buf *out);
bool pq_stats_unpack(
    struct pq_inference *inference, struct pq_stats *stats, struct myco_reader *in, int depth);

/* Returns whether a value is a string that cannot change the summary, because earlier strings have
 * ruled out all types but the last candidate, which is text. */
static inline bool pq_stats_cover_string(const struct pq_stats *stats, const struct pq_value *value)
{
    return value->type == REC_STRING && stats->seen_types == 1u << REC_STRING &&
           stats->excluded == UINT16_MAX >> 1 && stats->has_untyped_text == value->is_untyped &&
           !value->is_exact;
}

/* Adds a value to the summary. */
void pq_observe(struct pq_inference *inference, struct pq_stats *stats,
    const struct pq_value *value, int depth);
bool pq_value_fits(
    struct pq_inference *inference, const struct pq_type *type, struct pq_value value);
/* Returns whether the summary proves that all of its values fit a type. */
bool pq_stats_fit(const struct pq_stats *stats, const struct pq_type *type);
/* Sets `type` from the summary. Returns false if it had to fall back to JSON or text. */
bool pq_infer_type(const struct pq_stats *stats, struct pq_type *type);

/* Makes room for a value in a type: the parts that cannot hold it, and the members that it adds,
 * become DUCK_UNKNOWN. Returns false if a part has lost its type. */
bool pq_type_admit(struct pq_inference *inference, struct pq_type *type, struct pq_value value);
/* Like pq_infer_type(), but sets only the unknown parts of a type that has admitted all values. */
bool pq_infer_unknown_parts(const struct pq_stats *stats, struct pq_type *type);
