/* Profiles a table's columns to determine their date order and decimal separator. A single row,
 * anywhere in the table, can decide the notation of a whole column. */
#pragma once

#include "base/err.h"
#include "record/locale_values.h"

struct rec_example_value {
    uint64_t line;
    char text[32];
};

/* What the option `types` specifies for a column. */
enum rec_column_kind { REC_COLUMN_UNKNOWN, REC_COLUMN_DATES, REC_COLUMN_NUMBERS, REC_COLUMN_OTHER };

/* Statistics on those values of a column that look like dates with two-digit years. */
struct rec_short_dates {
    uint64_t count, familiar_count, year_first_count; /* All; with date separators; year first. */
    uint64_t first_parts, second_parts, years; /* Bit n: the number n occurs in that date part. */
};

struct rec_column_profile {
    enum rec_column_kind kind;
    bool is_integer; /* Its specified type is `integer`. */
    struct rec_short_dates short_dates;
    uint64_t unlikely_year_count; /* See rec_has_unlikely_year(). */
    uint32_t grouped_sizes;       /* One bit per length seen among values such as 1.234.567. */
    uint64_t hint_counts[REC_HINT_COUNT];
    struct rec_example_value examples[REC_HINT_COUNT];
};

struct rec_profile {
    struct rec_column_profile *columns;
    uint64_t byte_count; /* The size of the values that have been profiled. */
    uint32_t width;
    uint8_t separator;
    /* The user's date order and decimal separator, or REC_AS_WRITTEN to detect them. */
    enum rec_notation dates, decimal;
    bool skips_date_conversion; /* Dates stay as written. */
};

int rec_profile_init(struct rec_profile *profile, uint32_t width);
void rec_profile_free(struct rec_profile *profile);
void rec_profile_add_rows(struct rec_profile *profile, const struct rec_batch *batch);
/* Returns whether a column's date or number format is still in doubt, so more rows could help. */
bool rec_profile_needs_more_rows(const struct rec_profile *profile);
/* Chooses each column's date or number format. `names` holds the column names as slices. If a
 * column's format is unclear, fails with EINVAL, naming the rows and the option to set. */
int rec_profile_choose_notations(const struct rec_profile *profile, enum rec_notation *notations,
    const struct myco_buf *names, struct myco_err *err);
/* Returns the notations that the table as a whole suggests, or that the user has set. */
struct rec_convention rec_profile_convention(const struct rec_profile *profile);
/* Returns which later values may still need converting in a column that got no notation. */
enum rec_undecided rec_profile_undecided(const struct rec_profile *profile, uint32_t column);
/* Returns whether a column of numbers stays text because the meaning of its commas is unknown. */
bool rec_profile_has_ambiguous_commas(
    const struct rec_profile *profile, const enum rec_notation *notations);
/* Returns whether a column stays text because its values would be dates with unlikely years. */
bool rec_profile_has_unlikely_dates(
    const struct rec_profile *profile, const enum rec_notation *notations);
/* Returns whether a column of dates stays text because its years have two digits. */
bool rec_profile_keeps_short_dates(
    const struct rec_profile *profile, const enum rec_notation *notations);
