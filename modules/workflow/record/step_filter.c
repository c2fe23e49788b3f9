/* The step `filter` keeps the records that satisfy a condition. With `changes`, it also keeps the
 * deletes and truncates of CDC that may concern such a record, because they lack its columns. */
#include <string.h>

#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/expr.h"
#include "record/field_ref.h"
#include "record/option.h"
#include "record/value.h"

struct filter_step {
    struct rec_step step;
    struct rec_expr *condition;
    bool changes;
    struct rec_lookup operation; /* The field `_op`, if `changes` is set. */
};

static const struct myco_option scalar_options[] = {
    {"changes", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct filter_step, changes),
        .doc = "whether a destination applies the change records that pass"},
    {0}};

static bool is_removal(struct filter_step *filter, struct rec_batch *batch, struct rec_row *row)
{
    int index = rec_lookup_find(&filter->operation, batch, row);
    if (index < 0) return false;
    struct rec_cell cell = batch->cells[row->first_cell + (uint32_t)index];
    if (cell.type != REC_STRING) return false;
    struct myco_slice name = rec_cell_text(batch, cell);
    return (name.size == 6 && memcmp(name.data, "delete", 6) == 0) ||
           (name.size == 8 && memcmp(name.data, "truncate", 8) == 0);
}

static void run_filter(struct rec_step *step, struct rec_batch *batch)
{
    struct filter_step *filter = (struct filter_step *)step;
    struct rec_row_group group;
    struct rec_cell results[REC_ROW_GROUP_MAX];
    rec_expr_bind_batch(filter->condition, batch);
    for (uint32_t next = 0; rec_row_group_next(&group, batch, &next);) {
        /* The loop below evaluates the rows whose result is REC_UNEVALUATED. */
        (void)rec_expr_eval_group(filter->condition, &group, results);
        for (size_t i = 0; i < group.row_count; i++) {
            uint8_t type = results[i].type;
            struct rec_row *row = group.rows[i];
            if (filter->changes && is_removal(filter, batch, row)) {
                if (!rec_expr_may_be_true(filter->condition, row)) row->flags |= REC_DROPPED;
            } else if (type == REC_TRUE || type == REC_FALSE) {
                row->flags = type == REC_TRUE ? 0 : REC_DROPPED; /* No branch on the value. */
            } else if (!rec_expr_is_true(filter->condition, row)) {
                row->flags |= REC_DROPPED;
            }
        }
    }
}

static void free_filter(struct rec_step *step)
{
    struct filter_step *filter = (struct filter_step *)step;
    rec_expr_free(filter->condition);
    myco_free(filter);
}

static int create_filter_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    static const char *const list_names[] = {"where", NULL};
    size_t cursor = 0;
    struct filter_step *filter = myco_alloc(sizeof *filter);
    filter->step = (struct rec_step){run_filter, free_filter};
    int result = rec_options_read(given, scalar_options, filter, list_names, err);
    if (!result)
        result = rec_options_require(
            given, "where", "specify a condition, such as \"status == 'paid'\"", err);
    if (!result && filter->changes)
        result = rec_lookup_init(&filter->operation, keys, myco_str("_op"), err);
    const struct rec_option *where_option = rec_options_next(given, "where", &cursor);
    if (!result && rec_expr_compile(&filter->condition, keys, where_option->value, true, err))
        result = myco_err_wrap(err, myco_err_code(err), "where");
    return rec_step_finish_init(step, &filter->step, result);
}

const struct rec_step_kind rec_step_filter = {"filter", create_filter_step};
