/* The `time` format of the step `parse`: reads a time with a pattern, as ISO 8601 or as a Unix time. */
#include "base/mem.h"
#include "record/text_parser.h"
#include "record/time_options.h"
#include "record/value.h"

struct time_text_parser {
    struct rec_text_parser base;
    struct settings {
        char *pattern;
        struct rec_time_options times;
    } settings;
};

static const char *parse_value(struct rec_text_parser *base, struct rec_batch *batch,
    struct rec_cell text, struct rec_cell *cell)
{
    struct time_text_parser *format = (struct time_text_parser *)base;
    struct myco_slice input = rec_cell_text(batch, text);
    struct rec_datetime datetime;
    char formatted[REC_DATETIME_TEXT_MAX];
    if (!format->settings.pattern
            ? !rec_time_read(&format->settings.times, &datetime, input)
            : !rec_datetime_parse(&datetime, myco_str(format->settings.pattern), input))
        return format->settings.pattern
                   ? "the value does not match the time pattern"
                   : "the value is not in a recognised time format; set "
                     "`pattern` to describe its format, or `unit` for a Unix time";
    if (!datetime.has_zone && datetime.has_date && datetime.has_time)
        datetime = rec_time_in_zone(&format->settings.times, datetime);
    *cell = rec_copy_string(batch, myco_bytes(formatted, rec_datetime_write(&datetime, formatted)));
    cell->type = (uint8_t)rec_datetime_type(&datetime);
    return NULL;
}

static const struct myco_option scalar_options[] = {
    {"pattern", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct settings, pattern),
        .doc = "time format, as for strftime()"},
    REC_TIME_OPTIONS(struct settings, times), {0}};

static void free_parser(struct rec_text_parser *format)
{
    struct settings *settings = &((struct time_text_parser *)format)->settings;
    rec_time_options_unload(&settings->times);
    myco_options_release(scalar_options, settings);
    myco_free(format);
}

static int create_parser(struct rec_text_parser **format, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err)
{
    (void)keys;
    struct time_text_parser *created = myco_alloc(sizeof *created);
    created->base = (struct rec_text_parser){.parse_value = parse_value, .free = free_parser};
    struct settings *settings = &created->settings;
    int result = rec_options_read(options, scalar_options, settings, NULL, err);
    if (!result && settings->pattern)
        result = rec_datetime_check_pattern(myco_str(settings->pattern), err);
    if (!result) result = rec_time_options_load(&settings->times, err);
    *format = &created->base;
    return result;
}

const struct rec_text_parser_kind rec_parse_time = {"time", create_parser};
