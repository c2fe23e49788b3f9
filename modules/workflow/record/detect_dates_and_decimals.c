/* Infers each column's date order or decimal separator (its "notation") from what its values look
 * like. Other columns also count as evidence, because one program wrote the whole file. */
#include "record/detect_dates_and_decimals.h"

#include <stdio.h>
#include <string.h>

#include "base/mem.h"

/* How far to look for values that contradict a local notation, which would convert other values. */
#define LOCAL_SAMPLE_BYTES (16u * 1024 * 1024)

int rec_profile_init(struct rec_profile *profile, uint32_t width)
{
    size_t columns_size = (width + 1) * sizeof *profile->columns;
    profile->columns = myco_try_alloc(columns_size);
    if (!profile->columns) return MYCO_ENOMEM;
    memset(profile->columns, 0, columns_size);
    profile->width = width;
    return 0;
}

void rec_profile_free(struct rec_profile *profile)
{
    myco_free(profile->columns);
    profile->columns = NULL;
}

static void save_example(
    struct rec_example_value *example, const struct rec_batch *batch, const struct rec_cell *cell)
{
    size_t text_size = cell->size < sizeof example->text ? cell->size : sizeof example->text - 1;
    memcpy(example->text, batch->data + cell->offset, text_size);
    example->text[text_size] = '\0';
    example->line = rec_line_number(batch, cell->offset);
}

static void add_short_date(struct rec_short_dates *dates, const uint8_t *text, size_t size)
{
    struct rec_short_date date;
    if (!rec_short_date_read(&date, text, size)) return;
    dates->count++;
    dates->familiar_count += date.has_date_separators;
    dates->year_first_count += date.may_start_with_year;
    dates->first_parts |= 1ull << date.first;
    dates->second_parts |= 1ull << date.second;
    dates->years |= 1ull << date.year % 64;
}

void rec_profile_add_rows(struct rec_profile *profile, const struct rec_batch *batch)
{
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        for (uint32_t k = 0; k < row->cell_count && k < profile->width; k++) {
            const struct rec_cell *cell = &batch->cells[row->first_cell + k];
            struct rec_column_profile *column = &profile->columns[k];
            profile->byte_count += cell->size + 1;
            if (cell->type != REC_STRING || column->kind == REC_COLUMN_OTHER) continue;
            enum rec_hint hint = rec_classify_notation(batch->data + cell->offset, cell->size);
            if (hint >= REC_HINT_DAY_FIRST && hint <= REC_HINT_DOTTED_DATE) {
                add_short_date(&column->short_dates, batch->data + cell->offset, cell->size);
                column->unlikely_year_count +=
                    rec_has_unlikely_year(batch->data + cell->offset, cell->size);
            }
            if (hint == REC_HINT_MANY_POINTS || hint == REC_HINT_MANY_COMMAS)
                column->grouped_sizes |= 1u << cell->size % 32;
            if (!column->hint_counts[hint]++) save_example(&column->examples[hint], batch, cell);
        }
    }
}

static uint64_t sum_hints(
    const struct rec_column_profile *column, enum rec_hint from, enum rec_hint to)
{
    uint64_t hint_total = 0;
    for (int hint = from; hint <= (int)to; hint++) hint_total += column->hint_counts[hint];
    return hint_total;
}

static uint64_t count_dates(const struct rec_column_profile *column)
{
    return sum_hints(column, REC_HINT_DAY_FIRST, REC_HINT_DOTTED_DATE);
}

static uint64_t count_numbers(const struct rec_column_profile *column)
{
    return sum_hints(column, REC_HINT_INTEGER, REC_HINT_EITHER_POINT);
}

/* Returns whether a column has at most one other value for every 8 `matching` values. */
static bool is_mostly(const struct rec_column_profile *column, uint64_t matching)
{
    return matching &&
           (sum_hints(column, REC_HINT_OTHER, REC_HINT_EITHER_POINT) - matching) * 8 <= matching;
}

static bool has_hint(const struct rec_column_profile *column, enum rec_hint hint)
{
    return column->hint_counts[hint] > 0;
}

/* Returns whether values with two-digit years are real dates, rather than codes, versions or dates
 * that start with the year. Real dates show many different days in few different years. */
static bool are_real_dates(const struct rec_short_dates *dates)
{
    int distinct_days = __builtin_popcountll(dates->first_parts),
        distinct_years = __builtin_popcountll(dates->years);
    if (dates->familiar_count == dates->count)
        return dates->year_first_count < dates->count || distinct_years <= distinct_days;
    int distinct_second_parts = __builtin_popcountll(dates->second_parts);
    if (distinct_second_parts > distinct_days && !(dates->first_parts >> 13) &&
        dates->year_first_count < dates->count)
        distinct_days = distinct_second_parts;
    return distinct_days >= 10 && distinct_years * 2 <= distinct_days;
}

/* Returns whether nearly all years are plausible, which tells dates from part numbers. */
static bool has_plausible_years(const struct rec_column_profile *column)
{
    uint64_t likely_years =
        count_dates(column) - column->short_dates.count - column->unlikely_year_count;
    return column->unlikely_year_count * 8 <= likely_years;
}

static bool is_date_column(const struct rec_column_profile *column)
{
    if (column->kind) return column->kind == REC_COLUMN_DATES;
    if (!is_mostly(column, count_dates(column)) || has_hint(column, REC_HINT_NO_CENTURY))
        return false;
    if (!has_plausible_years(column)) return false;
    return column->short_dates.count < count_dates(column) || are_real_dates(&column->short_dates);
}

static bool is_number_column(const struct rec_column_profile *column)
{
    if (column->kind) return column->kind == REC_COLUMN_NUMBERS;
    return is_mostly(column, count_numbers(column));
}

/* Returns whether to read 1.234.567 as a number: yes if the column also has smaller numbers. */
static bool has_millions(const struct rec_column_profile *column, enum rec_hint multi_group_hint,
    enum rec_hint ambiguous_hint)
{
    return has_hint(column, multi_group_hint) &&
           (has_hint(column, ambiguous_hint) || has_hint(column, REC_HINT_INTEGER) ||
               column->kind == REC_COLUMN_NUMBERS);
}

/* Returns the column's date order, or REC_AS_WRITTEN if its rows are ambiguous or contradictory. */
static enum rec_notation infer_date_order(const struct rec_column_profile *column)
{
    bool day = has_hint(column, REC_HINT_DAY_FIRST), month = has_hint(column, REC_HINT_MONTH_FIRST);
    if (day != month) return day ? REC_DAY_FIRST : REC_MONTH_FIRST;
    bool only_points =
        has_hint(column, REC_HINT_DOTTED_DATE) && !has_hint(column, REC_HINT_AMBIGUOUS_DATE);
    return !day && only_points ? REC_DAY_FIRST : REC_AS_WRITTEN;
}

static bool has_only_three_digit_groups(const struct rec_column_profile *column)
{
    return !sum_hints(column, REC_HINT_COMMA, REC_HINT_MANY_COMMAS);
}

static enum rec_notation infer_decimal(const struct rec_column_profile *column)
{
    bool has_comma = has_hint(column, REC_HINT_COMMA) || has_hint(column, REC_HINT_GROUPS_COMMA);
    bool has_point = has_hint(column, REC_HINT_POINT) || has_hint(column, REC_HINT_GROUPS_POINT);
    has_comma |= has_millions(column, REC_HINT_MANY_POINTS, REC_HINT_EITHER_POINT);
    has_point |= has_millions(column, REC_HINT_MANY_COMMAS, REC_HINT_EITHER_COMMA);
    if (has_comma != has_point) return has_comma ? REC_DECIMAL_COMMA : REC_DECIMAL_POINT;
    if (has_comma || column->is_integer || !has_hint(column, REC_HINT_LONG_INTEGER))
        return REC_AS_WRITTEN;
    /* The column has an ungrouped integer like 5678, so the dot in 1.234 is a decimal point. */
    if (has_hint(column, REC_HINT_EITHER_COMMA) == has_hint(column, REC_HINT_EITHER_POINT))
        return REC_AS_WRITTEN;
    return has_hint(column, REC_HINT_EITHER_COMMA) ? REC_DECIMAL_COMMA : REC_DECIMAL_POINT;
}

/* Returns the notation on which all unambiguous columns agree, or REC_AS_WRITTEN. */
static enum rec_notation find_common_notation(const struct rec_profile *profile, bool for_dates)
{
    enum rec_notation common = REC_AS_WRITTEN;
    for (uint32_t i = 0; i < profile->width; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        if (for_dates ? !is_date_column(column) : !is_number_column(column)) continue;
        enum rec_notation notation = for_dates ? infer_date_order(column) : infer_decimal(column);
        if (notation == REC_AS_WRITTEN) continue;
        if (common != REC_AS_WRITTEN && common != notation) return REC_AS_WRITTEN;
        common = notation;
    }
    return common;
}

/* Guesses the decimal separator from values like 1.234 in columns that also have integers. The
 * integers show that trailing zeros are omitted, so one in ten fractions would have fewer digits.
 * If 100 values all have three, their separator must mark thousands. */
static enum rec_notation guess_decimal_by_frequency(const struct rec_profile *profile)
{
    uint64_t comma_count = 0, point_count = 0;
    for (uint32_t i = 0; i < profile->width; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        if (!has_hint(column, REC_HINT_INTEGER) || !is_mostly(column, count_numbers(column)))
            continue;
        comma_count += column->hint_counts[REC_HINT_EITHER_COMMA];
        point_count += column->hint_counts[REC_HINT_EITHER_POINT];
    }
    if (comma_count >= 100 && !point_count) return REC_DECIMAL_POINT;
    return point_count >= 100 && !comma_count ? REC_DECIMAL_COMMA : REC_AS_WRITTEN;
}

/* ISO timestamps suggest that a program wrote the table, and so that it has decimal points. */
static enum rec_notation guess_decimal_by_iso_dates(const struct rec_profile *profile)
{
    for (uint32_t i = 0; i < profile->width; i++)
        if (has_hint(&profile->columns[i], REC_HINT_ISO)) return REC_DECIMAL_POINT;
    return REC_AS_WRITTEN;
}

enum notation_verdict {
    VERDICT_CLEAR,
    VERDICT_AMBIGUOUS,
    VERDICT_UNPROVEN, /* No value so far can be misread, but none shows the column's notation. */
    VERDICT_BORROWED, /* Only indirect evidence converts its values. A later row can overrule it. */
    VERDICT_CONFLICT
};

static enum notation_verdict choose_date_notation(const struct rec_profile *profile,
    const struct rec_column_profile *column, enum rec_notation *notation)
{
    if (profile->skips_date_conversion && !column->kind) return VERDICT_CLEAR;
    if ((*notation = profile->dates)) return VERDICT_CLEAR;
    if ((*notation = infer_date_order(column))) return VERDICT_CLEAR;
    if (has_hint(column, REC_HINT_DAY_FIRST)) return VERDICT_CONFLICT;
    *notation = find_common_notation(profile, true);
    if (has_hint(column, REC_HINT_AMBIGUOUS_DATE))
        return *notation ? VERDICT_BORROWED : VERDICT_AMBIGUOUS;
    return !*notation && count_dates(column) ? VERDICT_UNPROVEN : VERDICT_CLEAR;
}

/* Returns whether "12,5" may be two values: the separator is a comma, and no 1.234,5 was seen. */
static bool comma_may_separate_numbers(const struct rec_profile *profile)
{
    for (uint32_t i = 0; i < profile->width; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        if (has_hint(column, REC_HINT_GROUPS_COMMA)) return false;
        if (has_millions(column, REC_HINT_MANY_POINTS, REC_HINT_EITHER_POINT)) return false;
    }
    return profile->separator == ',' && !profile->decimal;
}

static enum rec_notation guess_decimal_from_table(const struct rec_profile *profile)
{
    enum rec_notation decimal_notation = find_common_notation(profile, false);
    if (!decimal_notation) decimal_notation = guess_decimal_by_frequency(profile);
    return decimal_notation ? decimal_notation : guess_decimal_by_iso_dates(profile);
}

/* Chooses a column's decimal separator. An ambiguous 1,234 can safely stay text, but an ambiguous
 * 1.234 is an error, because it would silently be read as a number. */
static enum notation_verdict choose_number_notation(const struct rec_profile *profile,
    const struct rec_column_profile *column, enum rec_notation *notation)
{
    bool is_numeric = is_number_column(column),
         may_have_pairs = !column->kind && comma_may_separate_numbers(profile);
    bool has_many_points = has_hint(column, REC_HINT_MANY_POINTS);
    bool has_multiple_commas = has_hint(column, REC_HINT_MANY_COMMAS);
    bool either_point = has_hint(column, REC_HINT_EITHER_POINT);
    bool has_ambiguous_comma = has_hint(column, REC_HINT_EITHER_COMMA);
    bool has_comma = has_hint(column, REC_HINT_COMMA) || has_hint(column, REC_HINT_GROUPS_COMMA);
    enum rec_notation decimal = profile->decimal ? profile->decimal : infer_decimal(column);
    /* An ungrouped integer is too little evidence to overrule the other columns. */
    if (decimal && !profile->decimal && is_numeric && has_only_three_digit_groups(column) &&
        !find_common_notation(profile, false))
        return VERDICT_AMBIGUOUS;
    if (!decimal && !has_comma && (either_point || has_ambiguous_comma)) {
        decimal = guess_decimal_from_table(profile);
        if (decimal == REC_DECIMAL_COMMA && may_have_pairs) decimal = REC_AS_WRITTEN;
        if (!decimal && (either_point || column->kind || (is_numeric && profile->separator != ',')))
            return VERDICT_AMBIGUOUS;
    }
    bool has_varied_lengths =
        __builtin_popcount(column->grouped_sizes) > 1; /* IDs have a fixed length. */
    if (!decimal && has_varied_lengths) decimal = find_common_notation(profile, false);
    if (!is_numeric) return VERDICT_CLEAR;
    if (decimal == REC_DECIMAL_POINT &&
        (has_ambiguous_comma || has_multiple_commas || has_hint(column, REC_HINT_GROUPS_POINT)))
        *notation = decimal;
    if (decimal == REC_DECIMAL_COMMA && !may_have_pairs &&
        (has_comma || has_ambiguous_comma || either_point || has_many_points))
        *notation = decimal;
    if (*notation)
        return !profile->decimal && has_only_three_digit_groups(column) ? VERDICT_BORROWED
                                                                        : VERDICT_CLEAR;
    return !column->kind && (has_comma || has_ambiguous_comma) ? VERDICT_UNPROVEN : VERDICT_CLEAR;
}

/* Returns whether the option `dates` applies to a column whose values may or may not be dates. It
 * applies only if no other column clearly holds dates. */
static bool dates_option_applies(
    const struct rec_profile *profile, const struct rec_column_profile *column)
{
    if (!profile->dates || !is_mostly(column, count_dates(column)) ||
        has_hint(column, REC_HINT_NO_CENTURY))
        return false;
    for (uint32_t i = 0; i < profile->width; i++)
        if (is_date_column(&profile->columns[i])) return false;
    return true;
}

static enum notation_verdict choose_notation(const struct rec_profile *profile,
    const struct rec_column_profile *column, enum rec_notation *notation)
{
    *notation = REC_AS_WRITTEN;
    uint64_t number_count = count_numbers(column);
    if (column->kind == REC_COLUMN_NUMBERS)
        return choose_number_notation(profile, column, notation);
    if (is_date_column(column) || dates_option_applies(profile, column))
        return choose_date_notation(profile, column, notation);
    if (number_count && number_count >= column->hint_counts[REC_HINT_OTHER])
        return choose_number_notation(profile, column, notation);
    return VERDICT_CLEAR;
}

bool rec_profile_needs_more_rows(const struct rec_profile *profile)
{
    enum rec_notation notation;
    for (uint32_t i = 0; i < profile->width; i++) {
        enum notation_verdict verdict = choose_notation(profile, &profile->columns[i], &notation);
        if (verdict != VERDICT_CLEAR && verdict != VERDICT_CONFLICT) return true;
        bool is_given = notation >= REC_DECIMAL_COMMA ? profile->decimal : profile->dates;
        if (notation && !is_given && profile->byte_count < LOCAL_SAMPLE_BYTES) return true;
    }
    return false;
}

static int report_ambiguous_date(
    const struct rec_example_value *date, const char *column, struct myco_err *err)
{
    static const char *const months[] = {"January", "February", "March", "April", "May", "June",
        "July", "August", "September", "October", "November", "December"};
    unsigned first_part = 1, second_part = 1;
    sscanf(date->text, "%u%*c%u", &first_part, &second_part);
    return myco_err(err, MYCO_EINVAL,
        "column %s, row %llu: the date %s could be %u %s or %u %s; set dates = \"dmy\" (day first) "
        "or \"mdy\" (month first)",
        column, (unsigned long long)date->line, date->text, first_part,
        months[(second_part - 1) % 12], second_part, months[(first_part - 1) % 12]);
}

static int report_ambiguous_dates(struct myco_slice column, struct myco_err *err)
{
    return myco_err(err, MYCO_EINVAL,
        "column %.*s: no row shows whether the day or the month comes first; set dates = \"dmy\" "
        "or \"mdy\"",
        (int)column.size, (const char *)column.data);
}

static int report_ambiguous_number(
    const struct rec_example_value *number, const char *column, struct myco_err *err)
{
    return myco_err(err, MYCO_EINVAL,
        "column %s, row %llu: the number %s is ambiguous, because its separator could mark "
        "decimals or thousands; set decimal = \".\" or decimal = \",\"",
        column, (unsigned long long)number->line, number->text);
}

static int report_conflict(
    const struct rec_column_profile *profile, const char *column, struct myco_err *err)
{
    const struct rec_example_value *day = &profile->examples[REC_HINT_DAY_FIRST];
    const struct rec_example_value *month = &profile->examples[REC_HINT_MONTH_FIRST];
    return myco_err(err, MYCO_EINVAL,
        "column %s: row %llu (%s) has the day first, but row %llu (%s) has the month first; set "
        "dates = \"dmy\" or \"mdy\", or \"text\" to keep them as strings",
        column, (unsigned long long)day->line, day->text, (unsigned long long)month->line,
        month->text);
}

static int report_ambiguity(const struct rec_column_profile *profile, enum notation_verdict verdict,
    struct myco_slice name, struct myco_err *err)
{
    char column[48];
    snprintf(column, sizeof column, "%.*s", (int)name.size, (const char *)name.data);
    if (verdict == VERDICT_CONFLICT) return report_conflict(profile, column, err);
    if (has_hint(profile, REC_HINT_AMBIGUOUS_DATE) && is_date_column(profile))
        return report_ambiguous_date(&profile->examples[REC_HINT_AMBIGUOUS_DATE], column, err);
    bool has_point = has_hint(profile, REC_HINT_EITHER_POINT);
    return report_ambiguous_number(
        &profile->examples[has_point ? REC_HINT_EITHER_POINT : REC_HINT_EITHER_COMMA], column, err);
}

int rec_profile_choose_notations(const struct rec_profile *profile, enum rec_notation *notations,
    const struct myco_buf *names, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(names->data, names->size);
    for (uint32_t i = 0; i < profile->width; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        struct myco_slice name = myco_read_slice(&reader);
        enum notation_verdict verdict = choose_notation(profile, column, &notations[i]);
        if (verdict == VERDICT_AMBIGUOUS || verdict == VERDICT_CONFLICT)
            return report_ambiguity(column, verdict, name, err);
        if (verdict == VERDICT_UNPROVEN && column->kind) return report_ambiguous_dates(name, err);
    }
    return 0;
}

struct rec_convention rec_profile_convention(const struct rec_profile *profile)
{
    struct rec_convention convention = {.dates = profile->dates, .decimal = profile->decimal};
    if (!convention.dates) convention.dates = find_common_notation(profile, true);
    if (!convention.decimal) convention.decimal = guess_decimal_from_table(profile);
    if (convention.decimal == REC_DECIMAL_COMMA && comma_may_separate_numbers(profile))
        convention.decimal = REC_AS_WRITTEN;
    convention.keeps_dates = profile->skips_date_conversion;
    return convention;
}

enum rec_undecided rec_profile_undecided(const struct rec_profile *profile, uint32_t index)
{
    const struct rec_column_profile *column = &profile->columns[index];
    if (!column->kind && !sum_hints(column, REC_HINT_OTHER, REC_HINT_EITHER_POINT))
        return REC_UNDECIDED_ANY;
    if (is_date_column(column)) return REC_UNDECIDED_DATES;
    uint64_t integers = sum_hints(column, REC_HINT_INTEGER, REC_HINT_LONG_INTEGER);
    uint64_t fractions =
        column->hint_counts[REC_HINT_POINT] + column->hint_counts[REC_HINT_EITHER_POINT];
    if (!is_number_column(column) || integers + fractions < count_numbers(column))
        return REC_DECIDED;
    return fractions ? REC_UNDECIDED_GROUPING : REC_UNDECIDED_NUMBERS;
}

bool rec_profile_has_ambiguous_commas(
    const struct rec_profile *profile, const enum rec_notation *notations)
{
    for (uint32_t i = 0; i < profile->width; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        bool has_commas =
            has_hint(column, REC_HINT_COMMA) || has_hint(column, REC_HINT_EITHER_COMMA);
        if (!notations[i] && has_commas && is_mostly(column, count_numbers(column))) return true;
    }
    return false;
}

bool rec_profile_has_unlikely_dates(
    const struct rec_profile *profile, const enum rec_notation *notations)
{
    for (uint32_t i = 0; i < profile->width && !profile->skips_date_conversion; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        if (!notations[i] && !has_plausible_years(column) && is_mostly(column, count_dates(column)))
            return true;
    }
    return false;
}

bool rec_profile_keeps_short_dates(
    const struct rec_profile *profile, const enum rec_notation *notations)
{
    for (uint32_t i = 0; i < profile->width && !profile->skips_date_conversion; i++) {
        const struct rec_column_profile *column = &profile->columns[i];
        if (!notations[i] && column->short_dates.count && is_mostly(column, count_dates(column)))
            return true;
    }
    return false;
}
