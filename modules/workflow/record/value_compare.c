/* Equality and order of values. See value_compare.h. */
#include "record/value_compare.h"

#include "record/datetime.h"
#include "record/json_string.h"
#include "record/number.h"

enum { DATE_SIZE = 10, LOCAL_TIMESTAMP_SIZE = 19, SECONDS_COLON_OFFSET = 16, NANO_DIGITS = 9 };

static bool contains_byte(struct myco_slice text, char byte)
{
    return memchr(text.data, byte, text.size) != NULL;
}

/* Appends a number in canonical form, or as is if it has an exponent and over 38 digits. */
static void put_number(struct myco_buf *out, struct myco_slice text)
{
    const char *digits = text.data;
    char number_text[REC_NUMBER_TEXT_MAX];
    struct rec_number number;
    if (!contains_byte(text, 'e') && !contains_byte(text, 'E')) {
        if (contains_byte(text, '.')) {
            while (digits[text.size - 1] == '0') text.size--;
            text.size -= digits[text.size - 1] == '.';
        }
        if (text.size == 2 && memcmp(digits, "-0", 2) == 0) text = myco_str("0");
    } else if (rec_number_read(&number, text)) {
        rec_number_normalize(&number);
        text = (struct myco_slice){number_text, rec_number_write(&number, number_text)};
    }
    myco_buf_bytes(out, text.data, text.size);
}

/* Appends a timestamp in canonical form. Returns false if the text needs no such rewriting. */
static bool put_normalized_timestamp(struct myco_buf *out, struct myco_slice text)
{
    struct rec_datetime datetime;
    char formatted[REC_DATETIME_TEXT_MAX];
    if (!rec_may_need_time_rewrite(text.data, text.size) || !rec_datetime_read(&datetime, text))
        return false;
    if (datetime.has_zone) datetime = rec_datetime_to_zone(datetime, 0);
    datetime.fraction_digits = datetime.nanos ? NANO_DIGITS : 0;
    size_t formatted_size = rec_datetime_write(&datetime, formatted);
    if (!datetime.has_zone) formatted[DATE_SIZE] = ((const char *)text.data)[DATE_SIZE];
    myco_buf_bytes(out, formatted, formatted_size);
    return true;
}

static size_t put_unescaped(struct myco_buf *out, struct myco_slice escaped)
{
    if (!myco_buf_reserve(out, escaped.size + 1)) return 0;
    size_t unescaped_size = rec_json_unescape(out->data + out->size, escaped);
    out->size += unescaped_size;
    return unescaped_size;
}

/* Appends the string whose opening quote is at `pos`, and returns the position after it. */
static const char *put_string(struct myco_buf *out, const char *pos, const char *end)
{
    struct myco_buf unescaped = {0};
    const char *text_start = ++pos;
    while (pos < end && *pos != '"') pos += *pos == '\\' && pos + 1 < end ? 2 : 1;
    struct myco_slice text = {text_start, (size_t)(pos - text_start)};
    if (contains_byte(text, '\\')) {
        text.size = put_unescaped(&unescaped, text);
        if (unescaped.failed)
            out->failed = true;
        else
            text.data = unescaped.data;
    }
    myco_buf_u8(out, '"');
    if (!put_normalized_timestamp(out, text)) rec_json_escape(out, text);
    myco_buf_u8(out, '"');
    myco_buf_free(&unescaped);
    return pos < end ? pos + 1 : end;
}

static bool is_number_char(char byte)
{
    return rec_is_digit(byte) || (byte && strchr(".eE+-", byte));
}

void rec_canonical_json(struct myco_buf *out, struct myco_slice json)
{
    for (const char *pos = json.data, *end = pos + json.size; pos < end;) {
        const char *begin = pos;
        if (*pos == '"') {
            pos = put_string(out, pos, end);
        } else if (*pos == '-' || rec_is_digit(*pos)) {
            while (pos < end && is_number_char(*pos)) pos++;
            put_number(out, (struct myco_slice){begin, (size_t)(pos - begin)});
        } else {
            if (!*pos || !strchr(" \t\r\n", *pos)) myco_buf_u8(out, (uint8_t)*pos);
            pos++;
        }
    }
}

struct rec_cell rec_canonical_text_slow(struct rec_batch *batch, struct rec_cell value)
{
    if (value.type == REC_STRING || rec_is_canonical_json(batch, value))
        return rec_cell_to_text(batch, value);
    struct myco_buf out = {0};
    if (value.type != REC_TIMESTAMP)
        rec_canonical_json(&out, rec_cell_text(batch, value));
    else if (!put_normalized_timestamp(&out, rec_cell_text(batch, value)))
        return rec_cell_to_text(batch, value);
    if (out.failed)
        batch->failed = true;
    else
        value = rec_copy_string(batch, myco_buf_as_slice(&out));
    myco_buf_free(&out);
    return value;
}

/* Returns whether two times have the same common layout and zone, so that they sort bytewise. */
static bool have_same_time_layout(struct myco_slice a, struct myco_slice b)
{
    const char *a_text = a.data, *b_text = b.data;
    if (a.size != b.size || a.size < DATE_SIZE) return false;
    if (a.size == DATE_SIZE) return a_text[4] == '-';
    if (a.size < LOCAL_TIMESTAMP_SIZE || a_text[DATE_SIZE] != b_text[DATE_SIZE]) return false;
    if (a.size == LOCAL_TIMESTAMP_SIZE)
        return a_text[SECONDS_COLON_OFFSET] == ':' && b_text[SECONDS_COLON_OFFSET] == ':';
    return a_text[a.size - 1] == 'Z' && b_text[a.size - 1] == 'Z';
}

int rec_compare_texts(struct myco_slice a, struct myco_slice b)
{
    struct rec_datetime left, right;
    if (a.size && rec_is_digit(*(const char *)a.data) && !have_same_time_layout(a, b) &&
        rec_datetime_read(&left, a) && rec_datetime_read(&right, b) &&
        left.has_date == right.has_date)
        return rec_datetime_compare(&left, &right);
    int order = memcmp(a.data, b.data, a.size < b.size ? a.size : b.size);
    return order ? order : (a.size > b.size) - (a.size < b.size);
}

/* Appends a string without its quotes and escapes, or the JSON of another value. */
static size_t put_unquoted_json(struct myco_buf *out, struct myco_slice json)
{
    const char *text = json.data;
    if (json.size >= 2 && *text == '"')
        return put_unescaped(out, (struct myco_slice){text + 1, json.size - 2});
    myco_buf_bytes(out, text, json.size);
    return json.size;
}

/* Like rec_is_number(), but also accepts a short number with a leading point, such as ".5". */
static bool is_number(struct myco_slice text)
{
    struct rec_small_number small;
    return rec_is_number(text) ||
           (rec_small_read(&small, text) && rec_is_digit(((const char *)text.data)[text.size - 1]));
}

int rec_compare_json(struct myco_buf *scratch, struct myco_slice a, struct myco_slice b)
{
    myco_buf_clear(scratch);
    a.size = put_unquoted_json(scratch, a);
    b.size = put_unquoted_json(scratch, b);
    if (!myco_buf_reserve(scratch, 1) || scratch->failed) return 0;
    a.data = scratch->data;
    b.data = scratch->data + a.size;
    return is_number(a) && is_number(b) ? rec_number_compare(a, b) : rec_compare_texts(a, b);
}
