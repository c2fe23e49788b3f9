/* Compiles and evaluates the expressions in workflow definitions, such as
 * status == 'paid' and (cents > 100 or customer.country in ('DE', 'AT'))
 *
 * An expression is compiled once, and a syntax error reports its column. Comparisons and arithmetic
 * are exact. A missing field is null, which equals only null and is neither less nor greater than
 * anything. An operation that is invalid for a record's values, such as 'abc' > 5, fails the
 * record.
 *
 * The operators, by increasing precedence, are: or; and; not; == != < <= > >= in, is null; + -; * /
 * %. expr_functions.c defines the functions. */
#pragma once

#include "base/err.h"
#include "record/row_group.h"

struct rec_expr;

/* Compiles an expression, a boolean one if `is_condition`. On EINVAL, `err` has the column. */
int rec_expr_compile(struct rec_expr **expr, struct rec_keys *keys, struct myco_slice text,
    bool is_condition, struct myco_err *err);
void rec_expr_free(struct rec_expr *expr); /* Accepts NULL. */

/* Binds the expression to a batch. Call it before evaluating the batch's rows. */
void rec_expr_bind_batch(struct rec_expr *expr, struct rec_batch *batch);
/* Evaluates a condition. If that fails, marks the row as failed and returns false. */
bool rec_expr_is_true(struct rec_expr *expr, struct rec_row *row);
/* The same for a change record that has only some of its row's columns. Returns false only if the
 * condition is false whatever the values of its null, missing or REC_UNRELIABLE columns are. */
bool rec_expr_may_be_true(struct rec_expr *expr, struct rec_row *row);
/* Sets *value, valid only in this batch and with no field name. False if the row failed. */
bool rec_expr_eval(struct rec_expr *expr, struct rec_row *row, struct rec_cell *value);

/* Evaluates a group of rows on the vectorized fast path, which never fails a row. Rows that need
 * the slow path get the type REC_UNEVALUATED. Returns true if all rows were evaluated. */
enum { REC_UNEVALUATED = REC_FREE_CELL };
bool rec_expr_eval_group(
    struct rec_expr *expr, const struct rec_row_group *group, struct rec_cell *values);
