/* Interprets dates and numbers whose meaning depends on the locale: 05/02/2023 is in February or in
 * May, and 1,234 is about a thousand or about one. All rows of a column use the same notation. */
#pragma once

#include "record/batch.h"

enum rec_notation {
    REC_AS_WRITTEN,
    REC_DAY_FIRST,     /* "dmy": 28/02/2023 */
    REC_MONTH_FIRST,   /* "mdy": 02/28/2023 */
    REC_DECIMAL_COMMA, /* "comma": 1.234,5 */
    REC_DECIMAL_POINT, /* "point": 1,234.5 */
    REC_NOTATION_COUNT
};
const char *rec_notation_name(enum rec_notation notation);
int rec_notation_find(struct myco_slice name); /* Returns -1 if the name is unknown. */

/* What a single value reveals about its column's notation. */
enum rec_hint {
    REC_HINT_EMPTY, /* Empty, or a placeholder such as n/a, null or -. */
    REC_HINT_OTHER, /* Neither a date nor a number, or has leading zeros. */
    REC_HINT_ISO,   /* A time like 2026-12-24T18:30:00, which suggests machine-written numbers. */
    REC_HINT_DAY_FIRST, /* 28/02/2023: a date that can only start with the day. */
    REC_HINT_MONTH_FIRST,
    REC_HINT_AMBIGUOUS_DATE, /* A date that is valid in either order. */
    REC_HINT_SAME_DATE,      /* 05/05/2023: both orders give the same date */
    REC_HINT_NO_CENTURY,     /* 6/17/58: ambiguous, as Excel reads 1958 but POSIX reads 2058. */
    REC_HINT_DOTTED_DATE,    /* 05.02.2023: dotted dates never start with the month. */
    REC_HINT_INTEGER,        /* up to three digits */
    REC_HINT_LONG_INTEGER,   /* 1234: no thousands separator. */
    REC_HINT_COMMA,          /* 12,5 */
    REC_HINT_GROUPS_COMMA,   /* 1.234,5: a decimal comma and thousands dots. */
    REC_HINT_POINT,          /* 12.5 */
    REC_HINT_GROUPS_POINT,   /* 1,234.5 or 1,234,567: thousands commas. */
    REC_HINT_MANY_POINTS,    /* 1.234.567: a number, a version or a phone number */
    REC_HINT_MANY_COMMAS,    /* 100,200,300: a number or a list */
    REC_HINT_EITHER_COMMA,   /* 1,234 */
    REC_HINT_EITHER_POINT,   /* 1.234 */
    REC_HINT_COUNT
};
enum rec_hint rec_classify_notation(const uint8_t *text, size_t size);

/* The parts of a value that looks like a date with a two-digit year, such as 20-10-12. */
struct rec_short_date {
    uint8_t first, second, year;
    /* Has slashes, or dots and a time, so is probably a date, not a code. */
    bool has_date_separators;
    bool may_start_with_year;
};
/* Parses a date with a two-digit year. Returns false for other text. */
bool rec_short_date_read(struct rec_short_date *date, const uint8_t *text, size_t size);

/* Returns whether the text looks like a date, but its year suggests a code: 15.2.1118. */
bool rec_has_unlikely_year(const uint8_t *text, size_t size);

/* Converts the cell to a date, timestamp or number, and leaves other text unchanged. Returns false
 * if it is a date or number that is invalid in this notation. */
bool rec_apply_notation(struct rec_batch *batch, struct rec_cell *cell, enum rec_notation notation);

/* Which later values may need a notation in a column whose first rows needed none. The parser's
 * option `undecided` has one of these letters for each column, and is stored with positions. */
enum rec_undecided {
    REC_DECIDED = '-',           /* None: the column has a notation, or holds text. */
    REC_UNDECIDED_ANY = 'a',     /* The column was empty. */
    REC_UNDECIDED_DATES = 'd',   /* It holds dates, but none has shown their order. */
    REC_UNDECIDED_NUMBERS = 'n', /* It had only integers. */
    REC_UNDECIDED_GROUPING = 'g' /* It had decimal points, but no thousands separators. */
};

/* Returns which values may need a notation in an empty column of a type such as "date". */
enum rec_undecided rec_undecided_for_type(const char *type);

/* The notations that the undecided columns of a table follow. REC_AS_WRITTEN means unknown. */
struct rec_convention {
    enum rec_notation dates, decimal;
    bool keeps_dates;         /* Dates stay as written. */
    bool has_comma_separator; /* 12,5 may therefore be a pair of values. */
};

/* Chooses the notation for one value of an undecided column. The choice does not depend on earlier
 * values, so a restart cannot change it. Returns NULL, or why the value is ambiguous. */
const char *rec_choose_notation(const struct rec_convention *convention,
    enum rec_undecided undecided, struct myco_slice text, enum rec_notation *notation);
