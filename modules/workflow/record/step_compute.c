/* The step `compute` sets fields to expressions, which all see the unmodified record. */
#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/expr.h"
#include "record/field_ref.h"
#include "record/option.h"

struct computed_field {
    struct rec_lookup lookup;
    struct rec_expr *expr;
    struct rec_cell values[REC_ROW_GROUP_MAX];
};

struct compute_step {
    struct rec_step step;
    size_t formula_count;
    struct computed_field formulas[];
};

/* Evaluates what the vectorized path skipped, row by row so that failures stay in order. */
static void compute_skipped_cells(struct compute_step *compute, const struct rec_row_group *group)
{
    for (size_t row = 0; row < group->row_count; row++) {
        for (size_t i = 0; i < compute->formula_count; i++) {
            struct rec_cell *value = &compute->formulas[i].values[row];
            if (value->type == REC_UNEVALUATED &&
                !rec_expr_eval(compute->formulas[i].expr, group->rows[row], value))
                break;
        }
    }
}

static void run_compute(struct rec_step *step, struct rec_batch *batch)
{
    struct compute_step *compute = (struct compute_step *)step;
    struct computed_field *first = compute->formulas, *end = first + compute->formula_count,
                          *formula;
    struct rec_row_group group;
    for (formula = first; formula < end; formula++) rec_expr_bind_batch(formula->expr, batch);
    for (uint32_t next = 0; rec_row_group_next(&group, batch, &next);) {
        bool all_evaluated = true;
        for (formula = first; formula < end; formula++)
            all_evaluated &= rec_expr_eval_group(formula->expr, &group, formula->values);
        if (!all_evaluated) compute_skipped_cells(compute, &group);
        if (batch->failed) return;
        for (formula = first; formula < end; formula++)
            rec_lookup_assign_group(&formula->lookup, batch, &group, formula->values, 1);
    }
}

static void free_compute(struct rec_step *step)
{
    struct compute_step *compute = (struct compute_step *)step;
    for (size_t i = 0; i < compute->formula_count; i++) rec_expr_free(compute->formulas[i].expr);
    myco_free(compute);
}

static int add_formula(struct compute_step *compute, struct rec_keys *keys,
    const struct rec_option *option, struct myco_err *err)
{
    struct computed_field *formula = &compute->formulas[compute->formula_count++];
    int result = rec_lookup_init(&formula->lookup, keys, option->key, err);
    if (result) return result;
    result = rec_expr_compile(&formula->expr, keys, option->value, false, err);
    return result ? myco_err_wrap(
                        err, result, "%.*s", (int)option->key.size, (const char *)option->key.data)
                  : 0;
}

static int create_compute_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    int result = rec_options_require_fields(given,
        "specify the fields and their expressions, such as { euros = \"cents / 100\" }", err);
    if (result) return result;
    struct compute_step *compute =
        myco_alloc(sizeof *compute + given.item_count * sizeof *compute->formulas);
    compute->step = (struct rec_step){run_compute, free_compute};
    const struct rec_option *option;
    for (size_t cursor = 0; !result && (option = rec_options_next(given, "fields", &cursor));)
        result = add_formula(compute, keys, option, err);
    return rec_step_finish_init(step, &compute->step, result);
}

const struct rec_step_kind rec_step_compute = {"compute", create_compute_step};
