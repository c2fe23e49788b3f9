/* Evaluates compiled expressions. See expr.h. */
#include "record/expr.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "record/cast.h"
#include "record/expr_tree.h"
#include "record/number.h"

struct rec_cell rec_eval_fail(struct rec_expr *expr, const char *format, ...)
{
    if (expr->failed) return rec_null();
    char message[256];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    expr->failed = true;
    struct myco_slice source = myco_str(expr->source);
    int excerpt_size = rec_truncated_size(source, 80);
    rec_fail_row(expr->batch, expr->row, "%s, in `%.*s%s`", message, excerpt_size, expr->source,
        (size_t)excerpt_size < source.size ? "…" : "");
    return rec_null();
}

/* Converts a value that is not true, false or null to a boolean, or fails the row. */
static __attribute__((noinline)) bool coerce_to_bool(struct rec_expr *expr, struct rec_cell value)
{
    if (value.type == REC_INTEGER && value.flags & REC_SQL_COLUMN)
        return !rec_text_equals(rec_cell_text(expr->batch, value), "0");
    if (value.type == REC_STRING && value.flags & REC_UNTYPED) {
        struct myco_slice text = rec_cell_text(expr->batch, value);
        if (text.size == 4 && memcmp(text.data, "true", 4) == 0) return true;
        if (text.size == 0 || (text.size == 5 && memcmp(text.data, "false", 5) == 0)) return false;
    }
    char excerpt[48];
    rec_eval_fail(expr, "the value %s is not a boolean (true or false)",
        rec_describe_value(expr->batch, value, excerpt));
    return false;
}

bool rec_eval_bool(struct rec_expr *expr, uint16_t index)
{
    struct rec_cell value = rec_eval(expr, index);
    if (value.type == REC_TRUE) return true;
    return value.type != REC_FALSE && !rec_is_null(value) && coerce_to_bool(expr, value);
}

static struct rec_cell eval_logical(struct rec_expr *expr, const struct rec_node *node)
{
    bool short_circuit_value = node->op == REC_OP_OR;
    for (uint16_t i = node->first_child; i; i = expr->nodes[i].next_sibling)
        if (rec_eval_bool(expr, i) == short_circuit_value) return rec_boolean(short_circuit_value);
    return rec_boolean(!short_circuit_value);
}

/* Returns `other` in the type of the column that it is compared with, if it has such a form. */
static __attribute__((noinline)) struct rec_cell to_column_type(
    struct rec_batch *batch, struct rec_cell column, struct rec_cell other)
{
    bool is_number = column.type == REC_INTEGER || column.type == REC_DECIMAL;
    bool is_boolean = column.type == REC_TRUE || column.type == REC_FALSE;
    if (is_number && (other.type == REC_TRUE || other.type == REC_FALSE))
        other = rec_copy_string(batch, myco_str(other.type == REC_TRUE ? "1" : "0"));
    if (other.type != REC_STRING && !(is_boolean && other.type == REC_INTEGER)) return other;
    const char *type = is_number                 ? "number"
                       : is_boolean              ? "boolean"
                       : column.type == REC_UUID ? "uuid"
                                                 : NULL;
    other = rec_cell_unescaped(batch, other);
    /* A value that does not fit the type is compared unchanged. */
    if (type) (void)rec_cast_value(batch, &other, rec_cast_find_type(myco_str(type)));
    if (column.type == REC_BYTES) other.type = REC_BYTES;
    if (column.type == REC_STRING) other.flags |= REC_SQL_COLUMN;
    return other;
}

/* Prepares the operands of a comparison, of which one may be a SQL column. */
static inline void align_operands(struct rec_batch *batch, struct rec_cell *a, struct rec_cell *b)
{
    if (!((a->flags | b->flags) & REC_SQL_COLUMN)) return;
    if (a->flags & REC_SQL_COLUMN)
        *b = to_column_type(batch, *a, *b);
    else
        *a = to_column_type(batch, *b, *a);
    *a = rec_unpadded(batch, *a);
    *b = rec_unpadded(batch, *b);
}

static bool are_equal(struct rec_batch *batch, struct rec_cell a, struct rec_cell b)
{
    if (rec_is_null(a) || rec_is_null(b)) return rec_is_null(a) && rec_is_null(b);
    align_operands(batch, &a, &b);
    return rec_cell_equal(batch, a, b);
}

static struct rec_cell eval_in_operator(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = rec_eval(expr, node->first_child);
    for (uint16_t i = rec_second_operand(expr, node); i && !expr->failed;
         i = expr->nodes[i].next_sibling)
        if (are_equal(expr->batch, value, rec_eval(expr, i))) return rec_boolean(true);
    return rec_boolean(false);
}

static struct rec_cell eval_equality(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell a = rec_eval(expr, node->first_child),
                    b = rec_eval(expr, rec_second_operand(expr, node));
    return rec_boolean(are_equal(expr->batch, a, b) == (node->op == REC_OP_EQUAL));
}

static struct rec_cell eval_comparison(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell a = rec_eval(expr, node->first_child),
                    b = rec_eval(expr, rec_second_operand(expr, node));
    align_operands(expr->batch, &a, &b);
    switch (rec_cell_compare_fast(expr->batch, a, b)) {
    case REC_ORDER_LESS:
        return rec_boolean(node->op == REC_OP_LESS || node->op == REC_OP_LESS_EQUAL);
    case REC_ORDER_GREATER:
        return rec_boolean(node->op == REC_OP_GREATER || node->op == REC_OP_GREATER_EQUAL);
    case REC_ORDER_EQUAL:
        return rec_boolean(node->op == REC_OP_LESS_EQUAL || node->op == REC_OP_GREATER_EQUAL);
    case REC_ORDER_NULL: return rec_boolean(false);
    default: break;
    }
    char left[48], right[48];
    return rec_eval_fail(expr, "cannot compare %s with %s",
        rec_describe_value(expr->batch, a, left), rec_describe_value(expr->batch, b, right));
}

static bool to_number(struct rec_expr *expr, struct rec_cell value, struct rec_number *number)
{
    char excerpt[48];
    if (!rec_cell_is_number(expr->batch, value))
        rec_eval_fail(
            expr, "the value %s is not a number", rec_describe_value(expr->batch, value, excerpt));
    else if (!rec_number_read(number, rec_cell_text(expr->batch, value)))
        rec_eval_fail(expr, "the number %s has too many digits for arithmetic",
            rec_describe_value(expr->batch, value, excerpt));
    return !expr->failed;
}

static struct rec_cell eval_arithmetic(struct rec_expr *expr, const struct rec_node *node)
{
    static const char operators[] = {[REC_OP_ADD] = '+',
        [REC_OP_SUBTRACT] = '-',
        [REC_OP_MULTIPLY] = '*',
        [REC_OP_DIVIDE] = '/',
        [REC_OP_MODULO] = '%'};
    struct rec_cell a = rec_eval(expr, node->first_child),
                    b = rec_eval(expr, rec_second_operand(expr, node));
    struct rec_number left = {0}, right = {0}, result;
    if (rec_is_null(a) || rec_is_null(b)) return rec_null();
    if (!to_number(expr, a, &left) || !to_number(expr, b, &right)) return rec_null();
    const char *error = rec_number_calculate(&result, operators[node->op], left, right);
    char excerpt[48];
    if (!error) return rec_cell_from_number(expr->batch, &result);
    return rec_eval_fail(expr, "%s %s", rec_describe_value(expr->batch, a, excerpt), error);
}

static struct rec_cell eval_not(struct rec_expr *expr, const struct rec_node *node)
{
    return rec_boolean(!rec_eval_bool(expr, node->first_child));
}

/* Evaluates a comparison for a single row, by passing a one-row group to its vectorized code. */
static struct rec_cell eval_one_row_vectorized(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_row_group one_row;
    struct rec_cell value;
    one_row.row_count = 1;
    one_row.rows[0] = expr->row;
    if (node->eval_group(expr, node, &one_row, &value)) return rec_boolean(value.type == REC_TRUE);
    return node->op <= REC_OP_NOT_EQUAL ? eval_equality(expr, node) : eval_comparison(expr, node);
}

void rec_eval_prepare(struct rec_expr *expr)
{
    static const rec_eval_cb evaluators[] = {[REC_OP_AND] = eval_logical,
        [REC_OP_OR] = eval_logical,
        [REC_OP_NOT] = eval_not,
        [REC_OP_IN] = eval_in_operator,
        [REC_OP_EQUAL] = eval_equality,
        [REC_OP_NOT_EQUAL] = eval_equality,
        [REC_OP_LESS] = eval_comparison,
        [REC_OP_LESS_EQUAL] = eval_comparison,
        [REC_OP_GREATER] = eval_comparison,
        [REC_OP_GREATER_EQUAL] = eval_comparison,
        [REC_OP_ADD] = eval_arithmetic,
        [REC_OP_SUBTRACT] = eval_arithmetic,
        [REC_OP_MULTIPLY] = eval_arithmetic,
        [REC_OP_DIVIDE] = eval_arithmetic,
        [REC_OP_MODULO] = eval_arithmetic};
    for (uint32_t i = 1; i < expr->count; i++) {
        struct rec_node *node = &expr->nodes[i];
        if (node->op <= REC_OP_FIELD) continue;
        node->eval = node->op == REC_OP_CALL ? node->function->evaluate : evaluators[node->op];
        node->eval_group = rec_find_vectorized_eval(expr, node);
        if (node->eval_group && node->op >= REC_OP_EQUAL) node->eval = eval_one_row_vectorized;
    }
}

void rec_expr_bind_batch(struct rec_expr *expr, struct rec_batch *batch)
{
    expr->batch = batch;
    if (!expr->literal_text.size || expr->batch_generation == batch->generation) return;
    expr->batch_generation = batch->generation;
    uint32_t base_offset =
        rec_batch_add_text(batch, expr->literal_text.data, (uint32_t)expr->literal_text.size);
    for (uint32_t i = 1; i < expr->count; i++)
        if (expr->nodes[i].op == REC_OP_CONSTANT)
            expr->nodes[i].cell.offset = base_offset + expr->nodes[i].text_offset;
}

/* Evaluates an expression that is just a constant or a field. Not inlined, as that case is rare. */
static __attribute__((noinline)) struct rec_cell eval_leaf(struct rec_expr *expr)
{
    return rec_eval(expr, expr->root_node);
}

bool rec_expr_eval(struct rec_expr *expr, struct rec_row *row, struct rec_cell *value)
{
    if (expr->batch->failed) return false;
    const struct rec_node *root = &expr->nodes[expr->root_node];
    expr->row = row;
    expr->failed = false;
    *value = root->op > REC_OP_FIELD ? root->eval(expr, root) : eval_leaf(expr);
    return !expr->failed && !expr->batch->failed;
}

bool rec_expr_eval_group(
    struct rec_expr *expr, const struct rec_row_group *group, struct rec_cell *values)
{
    const struct rec_node *root = &expr->nodes[expr->root_node];
    if (root->eval_group && !expr->batch->failed)
        return root->eval_group(expr, root, group, values);
    for (size_t i = 0; i < group->row_count; i++) values[i].type = REC_UNEVALUATED;
    return false;
}

bool rec_expr_is_true(struct rec_expr *expr, struct rec_row *row)
{
    if (expr->batch->failed) return false;
    uint32_t saved_size = expr->batch->size;
    expr->row = row;
    expr->failed = false;
    bool is_true = rec_eval_bool(expr, expr->root_node);
    if (expr->failed) return false;
    expr->batch->size = saved_size; /* Discard the intermediate strings. */
    return is_true;
}

/* Three-valued logic, ordered so that `and` is the minimum and `or` is the maximum. */
enum truth { TRUTH_FALSE, TRUTH_UNKNOWN, TRUTH_TRUE };

/* `_op` and `_table` describe the change, and are not columns. */
static bool is_unknown_column(struct rec_expr *expr, struct rec_field_ref *ref)
{
    if (strcmp(ref->name, "_op") == 0 || strcmp(ref->name, "_table") == 0) return false;
    struct rec_cell value = rec_ref_value(ref, expr->batch, expr->row);
    if (rec_is_null(value) || value.flags & REC_UNRELIABLE) return true;
    int parent = ref->path.data ? rec_lookup_find(&ref->parent, expr->batch, expr->row) : -1;
    return parent >= 0 &&
           expr->batch->cells[expr->row->first_cell + (uint32_t)parent].flags & REC_UNRELIABLE;
}

static bool reads_unknown_column(struct rec_expr *expr, uint16_t index)
{
    const struct rec_node *node = &expr->nodes[index];
    if (node->op == REC_OP_FIELD) return is_unknown_column(expr, node->ref);
    for (uint16_t i = node->first_child; i; i = expr->nodes[i].next_sibling)
        if (reads_unknown_column(expr, i)) return true;
    return false;
}

static enum truth eval_truth(struct rec_expr *expr, uint16_t index)
{
    const struct rec_node *node = &expr->nodes[index];
    if (node->op == REC_OP_NOT) return TRUTH_TRUE - eval_truth(expr, node->first_child);
    if (node->op == REC_OP_AND || node->op == REC_OP_OR) {
        enum truth decisive = node->op == REC_OP_OR ? TRUTH_TRUE : TRUTH_FALSE;
        enum truth result = TRUTH_TRUE - decisive;
        for (uint16_t i = node->first_child; i; i = expr->nodes[i].next_sibling) {
            enum truth operand = eval_truth(expr, i);
            if (operand == decisive) return decisive;
            if (operand == TRUTH_UNKNOWN) result = TRUTH_UNKNOWN;
        }
        return result;
    }
    if (node->op == REC_OP_CALL && strcmp(node->function->name, "if") == 0) {
        enum truth condition = eval_truth(expr, node->first_child);
        if (condition == TRUTH_UNKNOWN) return TRUTH_UNKNOWN;
        uint16_t then = rec_second_operand(expr, node);
        return eval_truth(expr, condition == TRUTH_TRUE ? then : expr->nodes[then].next_sibling);
    }
    if (reads_unknown_column(expr, index)) return TRUTH_UNKNOWN;
    return rec_eval_bool(expr, index) ? TRUTH_TRUE : TRUTH_FALSE;
}

bool rec_expr_may_be_true(struct rec_expr *expr, struct rec_row *row)
{
    if (expr->batch->failed) return false;
    expr->row = row;
    expr->failed = false;
    return eval_truth(expr, expr->root_node) != TRUTH_FALSE && !expr->failed;
}
