/* The step `set` assigns constant values to fields. */
#include <string.h>

#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/field_ref.h"
#include "record/option.h"
#include "record/value.h"

struct constant_field {
    struct rec_lookup lookup;
    struct rec_cell value;
    uint32_t text_offset; /* The value's offset in `constant_texts`. */
};

struct set_step {
    struct rec_step step;
    struct myco_buf constant_texts;
    size_t constant_count;
    struct constant_field constants[];
};

static void run_set_step(struct rec_step *step, struct rec_batch *batch)
{
    struct set_step *set = (struct set_step *)step;
    uint32_t texts_offset =
        rec_batch_add_text(batch, set->constant_texts.data, (uint32_t)set->constant_texts.size);
    if (batch->failed) return;
    for (size_t i = 0; i < set->constant_count; i++)
        set->constants[i].value.offset = texts_offset + set->constants[i].text_offset;
    struct rec_row_group group;
    for (uint32_t next = 0; rec_row_group_next(&group, batch, &next);)
        for (size_t i = 0; i < set->constant_count; i++)
            rec_lookup_assign_group(
                &set->constants[i].lookup, batch, &group, &set->constants[i].value, 0);
}

static void free_set(struct rec_step *step)
{
    struct set_step *set = (struct set_step *)step;
    myco_buf_free(&set->constant_texts);
    myco_free(set);
}

static int add_constant(struct set_step *set, struct rec_keys *keys,
    const struct rec_option *option, struct myco_err *err)
{
    if (option->type == REC_DECIMAL && memchr(option->value.data, 'n', option->value.size))
        return myco_err(err, MYCO_EINVAL,
            "%.*s is not a valid field value: a number must be finite", (int)option->value.size,
            (const char *)option->value.data);
    struct constant_field *constant = &set->constants[set->constant_count++];
    constant->text_offset = (uint32_t)set->constant_texts.size;
    constant->value.type = (uint8_t)(option->type ? option->type : REC_STRING);
    constant->value.flags = rec_text_json_safe_flag(option->value);
    constant->value.size = (uint32_t)option->value.size;
    myco_buf_bytes(&set->constant_texts, option->value.data, option->value.size);
    return rec_lookup_init(&constant->lookup, keys, option->key, err);
}

static int create_set_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    int result = rec_options_require_fields(
        given, "specify the fields and their values, such as { env = \"prod\" }", err);
    if (result) return result;
    struct set_step *set = myco_alloc(sizeof *set + given.item_count * sizeof *set->constants);
    set->step = (struct rec_step){run_set_step, free_set};
    const struct rec_option *option;
    for (size_t cursor = 0; !result && (option = rec_options_next(given, "fields", &cursor));)
        result = add_constant(set, keys, option, err);
    return rec_step_finish_init(step, &set->step, result);
}

const struct rec_step_kind rec_step_set = {"set", create_set_step};
