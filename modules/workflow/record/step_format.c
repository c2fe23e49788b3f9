/* The step `format` builds strings from templates, in which field names appear in braces:
 * { "format", fields = { label = "{name} <{customer.mail}>", day = "{at:%d.%m.%Y}" } }
 *
 * A colon introduces a time pattern, or a number of decimal places as in {euros:.2}. {{ and }} are
 * literal braces. */
#include <ctype.h>
#include <string.h>

#include "base/mem.h"
#include "base/utf8.h"
#include "record/builtin_steps.h"
#include "record/field_ref.h"
#include "record/number.h"
#include "record/option.h"
#include "record/time_options.h"
#include "record/value.h"

enum segment_kind { SEGMENT_LITERAL, SEGMENT_FIELD, SEGMENT_TIME, SEGMENT_NUMBER };

struct template_segment {
    enum segment_kind kind;
    struct rec_field_ref ref;
    char *text; /* The literal text, or the time pattern. */
    size_t text_size;
    int decimal_places;
};

struct text_template {
    struct rec_lookup lookup;
    struct template_segment *segments;
    size_t segment_count;
};

struct format_step {
    struct rec_step step;
    struct rec_time_options times;
    struct myco_buf text;
    size_t template_count;
    struct text_template templates[];
};

static bool write_time(struct format_step *format, const struct template_segment *segment,
    struct rec_batch *batch, struct rec_row *row, struct rec_cell value)
{
    struct rec_datetime datetime;
    char excerpt[48];
    bool has_text = value.type >= REC_INTEGER && value.type <= REC_TIMESTAMP;
    struct myco_slice text = has_text ? rec_cell_text(batch, value) : myco_str("");
    if (!rec_time_read(&format->times, &datetime, text)) {
        const char *remedy = rec_time_remedy(&format->times, text);
        rec_fail_row(batch, row, "%s is %s, which is not a valid time%s", segment->ref.name,
            rec_describe_value(batch, value, excerpt), remedy);
        return false;
    }
    datetime = rec_time_in_zone(&format->times, datetime);
    rec_datetime_format(
        &datetime, (struct myco_slice){segment->text, segment->text_size}, &format->text);
    return true;
}

static bool write_number(struct format_step *format, const struct template_segment *segment,
    struct rec_batch *batch, struct rec_row *row, struct rec_cell value)
{
    struct rec_number number;
    char excerpt[48], text[REC_NUMBER_TEXT_MAX];
    if (!rec_cell_is_number(batch, value) ||
        !rec_number_read(&number, rec_cell_text(batch, value))) {
        rec_fail_row(batch, row, "%s is %s, which is not a number", segment->ref.name,
            rec_describe_value(batch, value, excerpt));
        return false;
    }
    number = rec_number_round(number, segment->decimal_places);
    size_t text_size = rec_number_write(&number, text);
    const char *decimal_point = memchr(text, '.', text_size);
    int decimal_places = decimal_point ? (int)(text + text_size - decimal_point) - 1 : 0;
    myco_buf_bytes(&format->text, text, text_size);
    if (!decimal_point && segment->decimal_places) myco_buf_u8(&format->text, '.');
    for (; decimal_places < segment->decimal_places; decimal_places++)
        myco_buf_u8(&format->text, '0');
    return true;
}

static bool write_segment(struct format_step *format, struct template_segment *segment,
    struct rec_batch *batch, struct rec_row *row)
{
    if (segment->kind == SEGMENT_LITERAL) {
        myco_buf_bytes(&format->text, segment->text, segment->text_size);
        return true;
    }
    struct rec_cell value = rec_cell_unescaped(batch, rec_ref_value(&segment->ref, batch, row));
    if (rec_is_null(value)) return true;
    if (segment->kind == SEGMENT_TIME) return write_time(format, segment, batch, row, value);
    if (segment->kind == SEGMENT_NUMBER) return write_number(format, segment, batch, row, value);
    struct myco_slice text = rec_cell_text(batch, rec_cell_as_text(batch, value));
    if (value.type == REC_BYTES && !myco_is_utf8(text.data, text.size)) {
        rec_fail_row(batch, row, "%s has bytes that are not UTF-8 text", segment->ref.name);
        return false;
    }
    myco_buf_bytes(&format->text, text.data, text.size);
    return true;
}

static void format_row(struct format_step *format, struct rec_batch *batch, struct rec_row *row)
{
    for (size_t i = 0; i < format->template_count; i++) {
        struct text_template *template = &format->templates[i];
        myco_buf_clear(&format->text);
        for (size_t k = 0; k < template->segment_count; k++)
            if (!write_segment(format, &template->segments[k], batch, row)) return;
        struct rec_cell value = rec_copy_string(batch, myco_buf_unchecked_slice(&format->text));
        if (!rec_lookup_set(&template->lookup, batch, row, value)) return;
        batch->failed = batch->failed || format->text.failed;
    }
}

static void run_format_step(struct rec_step *step, struct rec_batch *batch)
{
    for (uint32_t i = 0; i < batch->row_count && !batch->failed; i++)
        if (!batch->rows[i].flags) format_row((struct format_step *)step, batch, &batch->rows[i]);
}

static struct template_segment *add_segment(struct text_template *template)
{
    template->segments = myco_realloc(
        template->segments, (template->segment_count + 1) * sizeof *template->segments);
    struct template_segment *segment = &template->segments[template->segment_count++];
    memset(segment, 0, sizeof *segment);
    return segment;
}

/* Reads literal text up to the next single brace. {{ and }} each produce one brace. */
static const char *read_literal(struct text_template *template, const char *pos, const char *end)
{
    struct template_segment *segment = add_segment(template);
    segment->text = myco_alloc((size_t)(end - pos) + 1);
    while (pos < end) {
        bool brace = *pos == '{' || *pos == '}';
        if (brace && (pos + 1 == end || pos[1] != *pos)) break;
        segment->text[segment->text_size++] = *pos;
        pos += brace ? 2 : 1;
    }
    return pos;
}

static int read_format_spec(
    struct template_segment *segment, struct myco_slice spec, struct myco_err *err)
{
    const char *text = spec.data;
    if (spec.size == 2 && text[0] == '.' && isdigit((unsigned char)text[1])) {
        segment->kind = SEGMENT_NUMBER;
        segment->decimal_places = text[1] - '0';
        return 0;
    }
    if (!memchr(text, '%', spec.size))
        return myco_err(err, MYCO_EINVAL,
            "the format in {%s:…} must be a time pattern such as %%H:%%M, or a precision such as "
            ".2",
            segment->ref.name);
    segment->kind = SEGMENT_TIME;
    segment->text = myco_memdup(text, spec.size);
    segment->text_size = spec.size;
    return rec_datetime_check_pattern(spec, err);
}

static int parse_field_placeholder(struct text_template *template, struct rec_keys *keys,
    struct myco_slice placeholder, struct myco_err *err)
{
    struct template_segment *segment = add_segment(template);
    const char *text = placeholder.data, *colon = memchr(text, ':', placeholder.size);
    size_t name_size = colon ? (size_t)(colon - text) : placeholder.size;
    segment->kind = SEGMENT_FIELD;
    int result = rec_ref_init(&segment->ref, keys, (struct myco_slice){text, name_size}, err);
    if (result || !colon) return result;
    return read_format_spec(
        segment, (struct myco_slice){colon + 1, placeholder.size - name_size - 1}, err);
}

static int read_template(struct text_template *template, struct rec_keys *keys,
    struct myco_slice text, struct myco_err *err)
{
    const char *pos = text.data, *end = pos + text.size;
    while (pos < end) {
        pos = read_literal(template, pos, end);
        if (pos == end) break;
        const char *close = *pos == '{' ? memchr(pos, '}', (size_t)(end - pos)) : NULL;
        if (!close)
            return myco_err(err, MYCO_EINVAL,
                "unmatched %c in '%.*s'; write it twice for a literal brace", *pos, (int)text.size,
                (const char *)text.data);
        int result = parse_field_placeholder(
            template, keys, (struct myco_slice){pos + 1, (size_t)(close - pos) - 1}, err);
        if (result) return result;
        pos = close + 1;
    }
    return 0;
}

static const struct myco_option scalar_options[] = {
    REC_TIME_OPTIONS(struct format_step, times), {0}};

static void free_format(struct rec_step *step)
{
    struct format_step *format = (struct format_step *)step;
    for (size_t i = 0; i < format->template_count; i++) {
        struct text_template *template = &format->templates[i];
        for (size_t k = 0; k < template->segment_count; k++) {
            rec_ref_free(&template->segments[k].ref);
            myco_free(template->segments[k].text);
        }
        myco_free(template->segments);
    }
    rec_time_options_unload(&format->times);
    myco_options_release(scalar_options, format);
    myco_buf_free(&format->text);
    myco_free(format);
}

static int read_templates(struct format_step *format, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    const struct rec_option *option;
    int result = rec_time_options_load(&format->times, err);
    for (size_t cursor = 0; !result && (option = rec_options_next(given, "fields", &cursor));) {
        struct text_template *template = &format->templates[format->template_count++];
        result = rec_lookup_init(&template->lookup, keys, option->key, err);
        if (!result) result = read_template(template, keys, option->value, err);
    }
    return result;
}

static int create_format_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    static const char *const list_names[] = {"fields", NULL};
    struct format_step *format =
        myco_alloc(sizeof *format + given.item_count * sizeof *format->templates);
    format->step = (struct rec_step){run_format_step, free_format};
    int result = rec_options_read(given, scalar_options, format, list_names, err);
    if (!result)
        result = rec_options_require(given, "fields",
            "specify the fields and their templates, such as { label = \"{name} ({city})\" }", err);
    if (!result) result = read_templates(format, keys, given, err);
    return rec_step_finish_init(step, &format->step, result);
}

const struct rec_step_kind rec_step_format = {"format", create_format_step};
