/* Evaluates the most common expressions for many rows at once: operations on a field and a constant
 * (status == 'paid', cents > 100, upper(level), before(host, '.')), and conditions joined by `and`
 * or `or`. These fast paths never fail a row: they mark rows with unusual values REC_UNEVALUATED,
 * for the general evaluator in expr.c. */
#include "record/expr_tree.h"
#include "record/simd_scan.h"
#include "record/utf8.h"

/* Evaluates a node whose first operand is `field`. Returns false to use the general evaluator. */
typedef bool (*kernel_cb)(const struct rec_node *node, const struct rec_cell *constant,
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value);

/* The loop of all vectorized evaluators. It is inlined into each, together with its `kernel`. */
static inline __attribute__((always_inline)) bool run_kernel(struct rec_expr *expr,
    const struct rec_node *node, const struct rec_row_group *group, struct rec_cell *values,
    kernel_cb kernel)
{
    const struct rec_node *first = &expr->nodes[node->first_child], node_copy = *node;
    const struct rec_cell constant = expr->nodes[first->next_sibling].cell;
    struct rec_batch *batch = expr->batch;
    struct rec_field_cursor cursor = rec_field_cursor(&first->ref->full_name, batch);
    bool all_evaluated = true;
    for (size_t i = 0, count = group->row_count; i < count; i++) {
        const struct rec_cell *field = rec_field_cursor_get(&cursor, group->rows[i]);
        if (field && !rec_is_padded(field) &&
            kernel(&node_copy, &constant, batch, field, &values[i]))
            continue;
        values[i].type = REC_UNEVALUATED;
        all_evaluated = false;
    }
    return all_evaluated;
}

/* Stores a boolean without a branch, because the results are unpredictable. */
static inline void set_boolean(struct rec_cell *value, bool truth)
{
    *value = rec_boolean(false);
    value->type += truth;
}

static inline bool eval_text_equality(const struct rec_node *node, const struct rec_cell *constant,
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value)
{
    if (!rec_is_plain_text(field)) return false;
    const uint8_t *text = batch->data + field->offset;
    bool is_equal = field->size == constant->size;
    if (constant->size > 16)
        is_equal =
            is_equal && rec_equal_padded(text, batch->data + constant->offset, constant->size);
    else
        is_equal &= rec_equal_up_to_16_bytes(text, batch->data + constant->offset, constant->size);
    set_boolean(value, is_equal == (node->op == REC_OP_EQUAL));
    return true;
}

static inline bool eval_number_comparison(const struct rec_node *node,
    const struct rec_cell *constant, struct rec_batch *batch, const struct rec_cell *field,
    struct rec_cell *value)
{
    static const bool results[][3] = {/* Indexed by less, equal and greater. */
        [REC_OP_LESS] = {true, false, false},
        [REC_OP_LESS_EQUAL] = {true, true, false},
        [REC_OP_GREATER] = {false, false, true},
        [REC_OP_GREATER_EQUAL] = {false, true, true}};
    struct myco_slice text = rec_cell_text(batch, *field);
    struct rec_small_number small_number;
    int order;
    (void)constant; /* Unused, because node->limit holds the same constant, already parsed. */
    if ((field->type != REC_INTEGER && field->type != REC_DECIMAL) ||
        (!rec_small_read_short(&small_number, text) && !rec_small_read(&small_number, text)) ||
        !rec_small_number_compare(small_number, node->limit, &order))
        return false;
    set_boolean(value, results[node->op][order + 1]);
    return true;
}

/* Evaluates `and` and `or`. A later operand sets the result only for rows still undecided. */
static bool eval_group_logical(struct rec_expr *expr, const struct rec_node *node,
    const struct rec_row_group *group, struct rec_cell *values)
{
    const struct rec_node *operand = &expr->nodes[node->first_child];
    uint8_t undecided_type = node->op == REC_OP_AND ? REC_TRUE : REC_FALSE;
    bool all_evaluated = operand->eval_group(expr, operand, group, values);
    while (operand->next_sibling) {
        struct rec_cell next[REC_ROW_GROUP_MAX];
        operand = &expr->nodes[operand->next_sibling];
        all_evaluated &= operand->eval_group(expr, operand, group, next);
        for (size_t i = 0; i < group->row_count; i++)
            values[i].type = values[i].type == undecided_type ? next[i].type : values[i].type;
    }
    return all_evaluated;
}

static inline bool convert_case(
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value, bool to_upper)
{
    uint8_t *out = rec_is_plain_text(field) ? rec_batch_reserve(batch, field->size) : NULL;
    if (!out) return false;
    *value = rec_commit_string_like(batch, field->size, field->flags);
    rec_utf8_convert_case(out, rec_cell_text(batch, *field), to_upper);
    return true;
}

static inline bool eval_to_lower(const struct rec_node *node, const struct rec_cell *constant,
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value)
{
    (void)node, (void)constant;
    return convert_case(batch, field, value, false);
}

static inline bool eval_to_upper(const struct rec_node *node, const struct rec_cell *constant,
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value)
{
    (void)node, (void)constant;
    return convert_case(batch, field, value, true);
}

/* Returns the number of bytes before a one-byte separator. */
static inline uint32_t size_before_separator(
    const struct rec_batch *batch, const struct rec_cell *field, const struct rec_cell *separator)
{
    const uint8_t *text = batch->data + field->offset;
    return (
        uint32_t)(rec_scan_byte(text, text + field->size, batch->data[separator->offset]) - text);
}

static inline bool eval_text_before(const struct rec_node *node, const struct rec_cell *separator,
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value)
{
    (void)node;
    if (!rec_is_plain_text(field)) return false;
    uint32_t prefix_size = size_before_separator(batch, field, separator);
    *value = *field;
    value->size = prefix_size;
    return true;
}

static inline bool eval_text_after(const struct rec_node *node, const struct rec_cell *separator,
    struct rec_batch *batch, const struct rec_cell *field, struct rec_cell *value)
{
    (void)node;
    if (!rec_is_plain_text(field)) return false;
    uint32_t prefix_size = size_before_separator(batch, field, separator),
             from = prefix_size < field->size ? prefix_size + 1 : 0;
    *value = *field;
    value->offset += from;
    value->size -= from;
    return true;
}

#define DEFINE_GROUP_EVAL(kernel)                                                                  \
    static bool group_##kernel(struct rec_expr *expr, const struct rec_node *node,                 \
        const struct rec_row_group *group, struct rec_cell *values)                                \
    {                                                                                              \
        return run_kernel(expr, node, group, values, kernel);                                      \
    }
DEFINE_GROUP_EVAL(eval_text_equality)
DEFINE_GROUP_EVAL(eval_number_comparison)
DEFINE_GROUP_EVAL(eval_to_lower)
DEFINE_GROUP_EVAL(eval_to_upper)
DEFINE_GROUP_EVAL(eval_text_before)
DEFINE_GROUP_EVAL(eval_text_after)

static rec_eval_group_cb find_call_eval(const struct rec_node *node, const struct rec_node *second)
{
    const char *name = node->function->name;
    if (strcmp(name, "lower") == 0) return group_eval_to_lower;
    if (strcmp(name, "upper") == 0) return group_eval_to_upper;
    if (!second || second->op != REC_OP_CONSTANT || !rec_is_plain_text(&second->cell) ||
        second->cell.size != 1)
        return NULL;
    if (strcmp(name, "before") == 0) return group_eval_text_before;
    return strcmp(name, "after") == 0 ? group_eval_text_after : NULL;
}

static rec_eval_group_cb find_logical_eval(struct rec_expr *expr, const struct rec_node *node)
{
    for (uint16_t i = node->first_child; i; i = expr->nodes[i].next_sibling)
        if (expr->nodes[i].op <= REC_OP_CALL || !rec_find_vectorized_eval(expr, &expr->nodes[i]))
            return NULL;
    return eval_group_logical;
}

rec_eval_group_cb rec_find_vectorized_eval(struct rec_expr *expr, struct rec_node *node)
{
    if (node->op == REC_OP_AND || node->op == REC_OP_OR) return find_logical_eval(expr, node);
    const struct rec_node *first = &expr->nodes[node->first_child];
    const struct rec_node *second = first->next_sibling ? &expr->nodes[first->next_sibling] : NULL;
    if (first->op != REC_OP_FIELD) return NULL;
    if (node->op == REC_OP_CALL) return find_call_eval(node, second);
    if (!second || second->op != REC_OP_CONSTANT) return NULL;
    if (node->op == REC_OP_EQUAL || node->op == REC_OP_NOT_EQUAL)
        return second->kind == REC_KIND_TEXT ? group_eval_text_equality : NULL;
    if (node->op < REC_OP_LESS || node->op > REC_OP_GREATER_EQUAL ||
        second->kind != REC_KIND_NUMBER)
        return NULL;
    struct myco_slice limit_text = {
        expr->literal_text.data + second->text_offset, second->cell.size};
    return rec_small_read(&node->limit, limit_text) ? group_eval_number_comparison : NULL;
}
