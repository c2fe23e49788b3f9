/* Shared code for steps that transform individual values: selecting the fields, and handling values
 * that cannot be converted. { "trim", fields = { "name", "customer.city" } } selects two fields.
 * Without `fields`, a step applies to all top-level strings. */
#pragma once

#include "platform/text.h"
#include "record/field_ref.h"
#include "record/option.h"

struct rec_field_list {
    struct rec_field_ref *refs;
    /* Each field's "argument" from fields = { name = "argument" }. Points into `argument_texts`. */
    struct myco_slice *arguments;
    uint8_t *prepared_arguments; /* What prepare() derived from each argument, if anything. */
    struct myco_buf argument_texts;
    size_t field_count;
};

/* The base of a step that transforms field values. A step with options embeds it first. */
struct rec_value_step {
    struct rec_step step;
    struct rec_field_list fields;
    const struct rec_value_step_ops *ops;
};

struct rec_value_step_ops {
    size_t struct_size;                /* The size of the enclosing struct. */
    const struct myco_option *options; /* Options, with offsets in that struct; may be NULL. */
    const char *why_fields_required;   /* Why `fields` is required; NULL if it is optional. */
    /* Updates *value in place; the type REC_ABSENT removes the field. `index` is the field's
     * position in `fields`, or SIZE_MAX if the step applies to all strings. */
    void (*transform)(struct rec_value_step *base, struct rec_batch *batch, struct rec_row *row,
        size_t index, struct rec_cell *value);
    const char *list_option_name; /* An option besides `fields` that takes a list, or NULL. */
    /* Both are optional. `prepare` validates the options. `free` frees all but the options. */
    int (*prepare)(struct rec_value_step *base, struct rec_options given, struct myco_err *err);
    void (*free)(struct rec_value_step *base);
};

int rec_value_step_new(struct rec_step **step, const struct rec_value_step_ops *ops,
    struct rec_keys *keys, struct rec_options given, struct myco_err *err);

/* The option `otherwise`: what to do with a value that cannot be converted. */
enum rec_otherwise { REC_OTHERWISE_FAIL, REC_OTHERWISE_NULL, REC_OTHERWISE_KEEP };
#define REC_OTHERWISE_OPTION(type)                                                                 \
    {                                                                                              \
        "otherwise", MYCO_OPTION_CHOICE, MYCO_OPTION_AT(type, otherwise),                          \
            .choices = "fail,null,keep", .default_text = "fail",                                   \
            .doc = "what to do with a value that cannot be converted: fail the record, set the "   \
                   "value to null, or keep the value"                                              \
    }
/* Fails the record, or nulls or keeps an invalid value, as the option `otherwise` says. */
void rec_handle_invalid(enum rec_otherwise otherwise, struct rec_batch *batch, struct rec_row *row,
    struct rec_cell *value, const char *format, ...) MYCO_PRINTF(5, 6);
