/* The step `cast` converts values without loss: '12.0' is an integer, but '12.5' is not. */
#include <ctype.h>
#include <string.h>

#include "platform/text.h"
#include "record/builtin_steps.h"
#include "record/cast.h"
#include "record/datetime.h"
#include "record/number.h"
#include "record/utf8.h"
#include "record/value.h"
#include "record/value_steps.h"

struct cast_step {
    struct rec_value_step base;
    enum rec_otherwise otherwise;
};

/* Converts *value in place. Returns false if that is not possible. */
typedef bool (*cast_cb)(struct rec_batch *batch, struct rec_cell *value);

static struct rec_cell with_type(struct rec_cell value, enum rec_type type)
{
    value.type = (uint8_t)type;
    value.flags = REC_DIRTY;
    return value;
}

/* Returns whether the text is a valid JSON number. Others, such as +7 and 007, need rewriting. */
static bool is_json_number(struct myco_slice text)
{
    const char *digits = text.data;
    digits += text.size && *digits == '-';
    return *digits != '+' && !(digits[0] == '0' && isdigit((unsigned char)digits[1])) &&
           rec_is_number(text);
}

static bool cast_to_number(struct rec_batch *batch, struct rec_cell *value)
{
    struct rec_number number;
    struct myco_slice text = rec_cell_text(batch, *value);
    if (value->type == REC_INTEGER || value->type == REC_DECIMAL) return true;
    if (value->type != REC_STRING || !rec_is_number(text)) return false;
    if (is_json_number(text)) {
        bool is_integer = !memchr(text.data, '.', text.size) &&
                          !memchr(text.data, 'e', text.size) && !memchr(text.data, 'E', text.size);
        *value = with_type(*value, is_integer ? REC_INTEGER : REC_DECIMAL);
        return true;
    }
    if (!rec_number_read(&number, text)) return false;
    *value = rec_cell_from_number(batch, &number);
    return true;
}

static bool to_integer(struct rec_batch *batch, struct rec_cell *value)
{
    struct rec_number number;
    if (!cast_to_number(batch, value)) return false;
    if (value->type == REC_INTEGER) return true;
    if (!rec_number_read(&number, rec_cell_text(batch, *value))) return false;
    struct rec_cell rounded;
    number = rec_number_round(number, 0);
    rounded = rec_cell_from_number(batch, &number);
    if (rounded.type != REC_INTEGER ||
        rec_number_compare(rec_cell_text(batch, rounded), rec_cell_text(batch, *value)) != 0)
        return false;
    *value = rounded;
    return true;
}

static bool cast_to_boolean(struct rec_batch *batch, struct rec_cell *value)
{
    static const char *const spellings[] = {
        "false", "true", "no", "yes", "off", "on", "0", "1", "f", "t", "n", "y"};
    struct myco_slice text = rec_cell_text(batch, *value);
    if (value->type == REC_TRUE || value->type == REC_FALSE) return true;
    if (value->type != REC_STRING && value->type != REC_INTEGER) return false;
    for (size_t i = 0; i < sizeof spellings / sizeof *spellings; i++) {
        if (strlen(spellings[i]) != text.size ||
            myco_strncasecmp(spellings[i], text.data, text.size) != 0)
            continue;
        *value = rec_boolean(i % 2);
        return true;
    }
    return false;
}

static bool cast_to_text(struct rec_batch *batch, struct rec_cell *value)
{
    if (value->type != REC_STRING || value->flags & REC_UNTYPED)
        *value = rec_cell_as_text(batch, *value);
    value->flags &= (uint8_t)~REC_UNTYPED;
    return true;
}

static bool to_datetime(struct rec_batch *batch, struct rec_cell *value, enum rec_type type)
{
    struct rec_datetime datetime;
    char text[REC_DATETIME_TEXT_MAX];
    if (value->type == (uint8_t)type) return true;
    if (value->type != REC_STRING && value->type != REC_DATE && value->type != REC_TIMESTAMP)
        return false;
    if (!rec_datetime_read(&datetime, rec_cell_text(batch, *value))) return false;
    if (type == REC_TIME ? !datetime.has_time : !datetime.has_date) return false;
    if (type == REC_TIME) datetime.has_date = datetime.has_zone = false;
    datetime.has_time = type != REC_DATE;
    *value = with_type(
        rec_copy_string(batch, myco_bytes(text, rec_datetime_write(&datetime, text))), type);
    return true;
}

static bool cast_to_date(struct rec_batch *batch, struct rec_cell *value)
{
    return to_datetime(batch, value, REC_DATE);
}

static bool cast_to_time(struct rec_batch *batch, struct rec_cell *value)
{
    return to_datetime(batch, value, REC_TIME);
}

static bool to_timestamp(struct rec_batch *batch, struct rec_cell *value)
{
    return to_datetime(batch, value, REC_TIMESTAMP);
}

/* Accepts 32 hex digits, with or without dashes and braces. */
static bool to_uuid(struct rec_batch *batch, struct rec_cell *value)
{
    struct myco_slice text = rec_cell_text(batch, *value);
    const char *pos = text.data, *end = pos + text.size;
    char uuid[36];
    size_t uuid_size = 0;
    if (value->type == REC_UUID) return true;
    if (value->type != REC_STRING || text.size > 38) return false;
    for (; pos < end; pos++) {
        if (*pos == '-' || *pos == '{' || *pos == '}') continue;
        if (!isxdigit((unsigned char)*pos) || uuid_size == sizeof uuid) return false;
        uuid[uuid_size++] = (char)tolower((unsigned char)*pos);
        if (uuid_size == 8 || uuid_size == 13 || uuid_size == 18 || uuid_size == 23)
            uuid[uuid_size++] = '-';
    }
    if (uuid_size != sizeof uuid) return false;
    *value = with_type(rec_copy_string(batch, myco_bytes(uuid, uuid_size)), REC_UUID);
    return true;
}

static const struct {
    const char *name;
    cast_cb cast;
} cast_types[] = {{"integer", to_integer}, {"number", cast_to_number}, {"boolean", cast_to_boolean},
    {"text", cast_to_text}, {"date", cast_to_date}, {"time", cast_to_time},
    {"timestamp", to_timestamp}, {"uuid", to_uuid}};
enum { TYPE_COUNT = sizeof cast_types / sizeof *cast_types };

int rec_cast_find_type(struct myco_slice name)
{
    for (int i = 0; i < TYPE_COUNT; i++)
        if (rec_text_equals(name, cast_types[i].name)) return i;
    return -1;
}

const char *rec_cast_name(int type)
{
    return cast_types[type].name;
}

static inline __attribute__((always_inline)) bool convert_value(
    struct rec_batch *batch, struct rec_cell *value, size_t type)
{
    struct rec_cell plain = rec_cell_unescaped(batch, *value);
    if (cast_types[type].cast != cast_to_text && plain.type == REC_STRING) {
        struct myco_slice text = rec_cell_text(batch, plain), trimmed = rec_utf8_trim(text);
        plain.offset += (uint32_t)((const uint8_t *)trimmed.data - (const uint8_t *)text.data);
        plain.size = (uint32_t)trimmed.size;
        if (trimmed.size == 0) plain.type = REC_NULL;
    }
    if (plain.type != REC_NULL && !cast_types[type].cast(batch, &plain)) return false;
    *value = plain;
    return true;
}

bool rec_cast_value(struct rec_batch *batch, struct rec_cell *value, int type)
{
    return convert_value(batch, value, (size_t)type);
}

static void cast_field(struct rec_value_step *base, struct rec_batch *batch, struct rec_row *row,
    size_t index, struct rec_cell *value)
{
    size_t type = base->fields.prepared_arguments[index];
    char excerpt[48];
    if (!convert_value(batch, value, type))
        rec_handle_invalid(((struct cast_step *)base)->otherwise, batch, row, value,
            "%s is %s, which is not a valid %s", base->fields.refs[index].name,
            rec_describe_value(batch, *value, excerpt), cast_types[type].name);
}

static int resolve_types(
    struct rec_value_step *base, struct rec_options given, struct myco_err *err)
{
    (void)given;
    for (size_t i = 0; i < base->fields.field_count; i++) {
        struct myco_slice type_name = base->fields.arguments[i];
        int type = rec_cast_find_type(type_name);
        base->fields.prepared_arguments[i] = (uint8_t)type;
        if (type < 0)
            return myco_err(err, MYCO_EINVAL,
                "%s: unknown type '%.*s'; valid types: " REC_CAST_TYPE_NAMES,
                base->fields.refs[i].name, (int)type_name.size, (const char *)type_name.data);
    }
    return 0;
}

static const struct myco_option scalar_options[] = {REC_OTHERWISE_OPTION(struct cast_step), {0}};

static const struct rec_value_step_ops cast_ops = {.struct_size = sizeof(struct cast_step),
    .options = scalar_options,
    .why_fields_required = "specify the fields and their types, such as { cents = \"integer\" }",
    .transform = cast_field,
    .prepare = resolve_types};

const struct rec_step_kind rec_step_cast = {"cast", .value_ops = &cast_ops};
