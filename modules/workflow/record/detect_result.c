/* Builds the result of format detection, and its description. See detect.h. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "platform/text.h"
#include "record/detect_private.h"

MYCO_PRINTF(2, 3)
static void describe(struct rec_detected_format *detection, const char *format, ...)
{
    size_t size = strlen(detection->description);
    va_list args;
    va_start(args, format);
    vsnprintf(detection->description + size, sizeof detection->description - size, format, args);
    va_end(args);
}

static void describe_encoding(struct rec_detected_format *detection, int encoding)
{
    char name[REC_ENCODING_NAME_MAX];
    if (encoding == REC_MIXED) encoding = REC_WINDOWS_1252;
    rec_encoding_name(encoding & ~REC_CR_LINE_ENDS, name);
    bool is_code_page = (encoding & ~REC_CR_LINE_ENDS) >= REC_WINDOWS_1252;
    for (char *pos = name; *pos && !is_code_page; pos++)
        if (*pos >= 'a' && *pos <= 'z') *pos = (char)(*pos - 32);
    describe(detection, "%s", name);
    if (encoding & REC_CR_LINE_ENDS) describe(detection, ", lines end with CR");
}

static void describe_table(
    struct rec_detected_format *detection, const struct rec_table_layout *table)
{
    if (table->dialect.separator == '\t')
        describe(detection, ", separator tab");
    else
        describe(detection, ", separator %c", table->dialect.separator);
    if (table->header_line)
        describe(detection, ", header in row %u", table->header_line);
    else
        describe(detection, ", no header");
    if (table->title_row_count)
        describe(detection, ", %u row%s above the table %s", table->title_row_count,
            table->title_row_count == 1 ? "" : "s", table->has_data_above ? "rejected" : "skipped");
}

static void describe_notations(
    struct rec_detected_format *detection, const bool is_used[REC_NOTATION_COUNT])
{
    static const char *const descriptions[REC_NOTATION_COUNT] = {
        [REC_DAY_FIRST] = "dates day first",
        [REC_MONTH_FIRST] = "dates month first",
        [REC_DECIMAL_COMMA] = "decimal comma",
        [REC_DECIMAL_POINT] = "comma as thousands separator"};
    for (int i = REC_DAY_FIRST; i < REC_NOTATION_COUNT; i++)
        if (is_used[i]) describe(detection, ", %s", descriptions[i]);
    detection->date_order = is_used[REC_DAY_FIRST] == is_used[REC_MONTH_FIRST] ? NULL
                            : is_used[REC_DAY_FIRST]                           ? "dmy"
                                                                               : "mdy";
    detection->decimal = is_used[REC_DECIMAL_COMMA] == is_used[REC_DECIMAL_POINT] ? NULL
                         : is_used[REC_DECIMAL_COMMA]                             ? ","
                                                                                  : ".";
}

static void add_text_option(struct rec_sniffer *sniffer, const char *name, const char *value)
{
    rec_sniffer_add_option(sniffer, name, myco_str(""), myco_str(value));
}

/* Tells the parser how to treat later values in the columns that have no notation. */
static void add_convention_options(struct rec_sniffer *sniffer, const enum rec_notation *notations)
{
    char *undecided = myco_alloc(sniffer->profile.width + 1);
    for (uint32_t i = 0; i < sniffer->profile.width; i++)
        undecided[i] =
            (char)(notations[i] ? REC_DECIDED : rec_profile_undecided(&sniffer->profile, i));
    add_text_option(sniffer, "undecided", undecided);
    myco_free(undecided);
    struct rec_convention convention = rec_profile_convention(&sniffer->profile);
    if (convention.keeps_dates)
        add_text_option(sniffer, "dates", "text");
    else if (convention.dates)
        add_text_option(sniffer, "dates", rec_notation_name(convention.dates));
    if (convention.decimal)
        add_text_option(sniffer, "decimal", convention.decimal == REC_DECIMAL_COMMA ? "," : ".");
}

static int add_notation_options(
    struct rec_sniffer *sniffer, struct rec_detected_format *detection, struct myco_err *err)
{
    bool is_notation_used[REC_NOTATION_COUNT] = {false};
    enum rec_notation *notations = myco_alloc((sniffer->profile.width + 1) * sizeof *notations);
    int result =
        rec_profile_choose_notations(&sniffer->profile, notations, &sniffer->table.names, err);
    for (uint32_t i = 0; i < sniffer->profile.width && result == 0; i++) {
        char column[16];
        if (notations[i] == REC_AS_WRITTEN) continue;
        is_notation_used[notations[i]] = true;
        snprintf(column, sizeof column, "%u", i + 1);
        rec_sniffer_add_option(
            sniffer, "read", myco_str(column), myco_str(rec_notation_name(notations[i])));
    }
    if (result == 0) add_convention_options(sniffer, notations);
    if (result == 0) describe_notations(detection, is_notation_used);
    if (result == 0 && rec_profile_has_ambiguous_commas(&sniffer->profile, notations))
        describe(detection,
            ", numbers with commas kept as strings (set decimal = \".\" or \",\" to parse them)");
    if (result == 0 && rec_profile_keeps_short_dates(&sniffer->profile, notations))
        describe(detection, ", dates with two-digit years kept as strings");
    if (result == 0 && rec_profile_has_unlikely_dates(&sniffer->profile, notations))
        describe(detection, ", dates with unlikely years kept as strings");
    myco_free(notations);
    return result;
}

/* Forwards the user's options to the parser, except those that only detection uses. */
static void forward_options_to_parser(struct rec_sniffer *sniffer)
{
    for (size_t i = 0; i < sniffer->input.given.item_count; i++) {
        const struct rec_option *option = &sniffer->input.given.items[i];
        if (strcmp(option->name, "format") == 0 || strcmp(option->name, "encoding") == 0) continue;
        if (strcmp(option->name, "declared") == 0) continue;
        rec_sniffer_add_option(sniffer, option->name, option->key, option->value);
    }
}

/* Returns whether input that looks like Windows-1252 may also have UTF-8 lines, as a log with many
 * writers can. JSON, or a table with over two non-ASCII lines, is assumed to have one encoding. */
static bool may_have_mixed_encodings(const struct rec_sniffer *sniffer)
{
    if (!sniffer->is_encoding_guessed ||
        (sniffer->encoding & ~REC_CR_LINE_ENDS) != REC_WINDOWS_1252)
        return false;
    if (sniffer->parser) return sniffer->non_ascii_lines <= 2;
    return strcmp(sniffer->format, "json") != 0;
}

/* Returns the encoding in which the records are read. */
static int final_encoding(struct rec_sniffer *sniffer)
{
    int encoding = sniffer->encoding & ~REC_CR_LINE_ENDS,
        ends = sniffer->encoding & REC_CR_LINE_ENDS;
    if (may_have_mixed_encodings(sniffer)) encoding = REC_MIXED;
    if (sniffer->parser && ends) { /* Leave CR line ends to the CSV parser, which knows quoting. */
        add_text_option(sniffer, "cr_ends", "true");
        return sniffer->was_ascii ? REC_ASCII : encoding;
    }
    return encoding | ends;
}

static int build_result(struct rec_sniffer *sniffer, struct myco_err *err)
{
    struct rec_detected_format *detection = &sniffer->detected_format;
    if (sniffer->error_code < 0 || !sniffer->format) return sniffer->error_code;
    if (sniffer->parser && !sniffer->row_count) { /* Only a header: no result yet. */
        if (sniffer->table.header_mode == REC_HEADER_DETECT && sniffer->table.header_line)
            describe(detection,
                "the header has no rows below it. If it is a record, set header = false");
        return 0;
    }
    /* Parsing more rows may have changed the encoding that was guessed from the first bytes. */
    if (sniffer->parser) sniffer->encoding = sniffer->batch.encoding;
    detection->format = sniffer->format;
    detection->start_offset = sniffer->start_offset;
    detection->lines = sniffer->start_lines;
    rec_encoding_name(final_encoding(sniffer), detection->encoding_name);
    describe_encoding(detection, sniffer->encoding);
    int result = 0;
    if (sniffer->parser) {
        describe_table(detection, &sniffer->table);
        result = add_notation_options(sniffer, detection, err);
    } else {
        describe(detection, ", %s", sniffer->format);
        forward_options_to_parser(sniffer);
    }
    detection->options = (struct rec_options){sniffer->options, sniffer->option_count};
    return result;
}

int rec_sniffer_result(
    struct rec_sniffer *sniffer, struct rec_detected_format *detection, struct myco_err *err)
{
    if (!sniffer->has_result) sniffer->error_code = build_result(sniffer, &sniffer->err);
    sniffer->has_result = true;
    *detection = sniffer->detected_format;
    return sniffer->error_code < 0 ? myco_err(err, sniffer->error_code, "%s", sniffer->err.message)
                                   : 0;
}
