/* The step `cast` converts values without loss: '12.0' is an integer, but '12.5' is not. */
#include <ctype.h>
#include <string.h>

#include "base/utf8.h"
#include "platform/text.h"
#include "record/builtin_steps.h"
#include "record/cast.h"
#include "record/number.h"
#include "record/time_options.h"
#include "record/utf8.h"
#include "record/value.h"
#include "record/value_steps.h"

struct cast_step {
    struct rec_value_step base;
    enum rec_otherwise otherwise;
    struct rec_time_options times;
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
    if (value->type == REC_BYTES && !myco_is_utf8(batch->data + value->offset, value->size))
        return false;
    if (value->type != REC_STRING || value->flags & REC_UNTYPED)
        *value = rec_cell_as_text(batch, *value);
    value->flags &= (uint8_t)~REC_UNTYPED;
    return true;
}

static bool to_datetime(struct rec_batch *batch, struct rec_cell *value, enum rec_type type,
    const struct rec_time_options *times)
{
    struct rec_datetime datetime;
    char text[REC_DATETIME_TEXT_MAX];
    if (value->type == (uint8_t)type && !times->zone) return true;
    if (value->type < REC_INTEGER || value->type > REC_TIMESTAMP || value->type == REC_BYTES)
        return false;
    if (!rec_time_read(times, &datetime, rec_cell_text(batch, *value))) return false;
    if (type == REC_TIME ? !datetime.has_time : !datetime.has_date) return false;
    datetime = rec_time_in_zone(times, datetime);
    if (type == REC_TIME) datetime.has_date = datetime.has_zone = false;
    datetime.has_time = type != REC_DATE;
    *value = with_type(
        rec_copy_string(batch, myco_bytes(text, rec_datetime_write(&datetime, text))), type);
    return true;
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
    cast_cb cast;            /* NULL for dates and times. */
    enum rec_type time_type; /* The result of to_datetime(), if `cast` is NULL. */
} cast_types[] = {{"integer", to_integer}, {"number", cast_to_number}, {"boolean", cast_to_boolean},
    {"text", cast_to_text}, {"date", NULL, REC_DATE}, {"time", NULL, REC_TIME},
    {"timestamp", NULL, REC_TIMESTAMP}, {"uuid", to_uuid}};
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

static inline __attribute__((always_inline)) bool convert_value(struct rec_batch *batch,
    struct rec_cell *value, size_t type, const struct rec_time_options *times)
{
    cast_cb cast = cast_types[type].cast;
    struct rec_cell plain = rec_cell_unescaped(batch, *value);
    if (cast != cast_to_text && plain.type == REC_STRING) {
        struct myco_slice text = rec_cell_text(batch, plain), trimmed = rec_utf8_trim(text);
        plain.offset += (uint32_t)((const uint8_t *)trimmed.data - (const uint8_t *)text.data);
        plain.size = (uint32_t)trimmed.size;
        if (trimmed.size == 0) plain.type = REC_NULL;
    }
    if (plain.type != REC_NULL &&
        !(cast ? cast(batch, &plain)
               : to_datetime(batch, &plain, cast_types[type].time_type, times)))
        return false;
    *value = plain;
    return true;
}

bool rec_cast_value(struct rec_batch *batch, struct rec_cell *value, int type)
{
    return convert_value(batch, value, (size_t)type, &(const struct rec_time_options){0});
}

static void cast_field(struct rec_value_step *base, struct rec_batch *batch, struct rec_row *row,
    size_t index, struct rec_cell *value)
{
    size_t type = base->fields.prepared_arguments[index];
    struct cast_step *step = (struct cast_step *)base;
    char excerpt[48];
    if (convert_value(batch, value, type, &step->times)) return;
    bool may_be_time =
        !cast_types[type].cast && value->type >= REC_INTEGER && value->type <= REC_STRING;
    const char *remedy =
        may_be_time ? rec_time_remedy(&step->times, rec_cell_text(batch, *value)) : "";
    rec_handle_invalid(step->otherwise, batch, row, value, "%s is %s, which is not a valid %s%s",
        base->fields.refs[index].name, rec_describe_value(batch, *value, excerpt),
        cast_types[type].name, remedy);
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
    return rec_time_options_load(&((struct cast_step *)base)->times, err);
}

static void free_cast(struct rec_value_step *base)
{
    rec_time_options_unload(&((struct cast_step *)base)->times);
}

static const struct myco_option scalar_options[] = {
    REC_OTHERWISE_OPTION(struct cast_step), REC_TIME_OPTIONS(struct cast_step, times), {0}};

static const struct rec_value_step_ops cast_ops = {.struct_size = sizeof(struct cast_step),
    .options = scalar_options,
    .why_fields_required = "specify the fields and their types, such as { cents = \"integer\" }",
    .transform = cast_field,
    .prepare = resolve_types,
    .free = free_cast};

const struct rec_step_kind rec_step_cast = {"cast", .value_ops = &cast_ops};
