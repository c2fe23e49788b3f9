/* The internal form of an expression: a tree of nodes in one array. Values are cells, so a result
 * can be assigned directly to a field. Strings that evaluation produces are stored in the batch. */
#pragma once

#include "platform/text.h"
#include "record/expr.h"
#include "record/field_ref.h"
#include "record/regex.h"
#include "record/value.h"

enum rec_op {
    REC_OP_CONSTANT,
    REC_OP_FIELD,
    REC_OP_CALL,
    REC_OP_AND,
    REC_OP_OR,
    REC_OP_NOT,
    REC_OP_IN,
    REC_OP_EQUAL,
    REC_OP_NOT_EQUAL,
    REC_OP_LESS,
    REC_OP_LESS_EQUAL,
    REC_OP_GREATER,
    REC_OP_GREATER_EQUAL,
    REC_OP_ADD,
    REC_OP_SUBTRACT,
    REC_OP_MULTIPLY,
    REC_OP_DIVIDE,
    REC_OP_MODULO
};

/* A node's type, as far as it is known at compile time. */
enum rec_static_type { REC_KIND_ANY, REC_KIND_NULL, REC_KIND_BOOL, REC_KIND_NUMBER, REC_KIND_TEXT };

struct rec_expr;
struct rec_node;
typedef struct rec_cell (*rec_eval_cb)(struct rec_expr *expr, const struct rec_node *node);
/* Evaluates a node for several rows at once. See rec_expr_eval_group(). */
typedef bool (*rec_eval_group_cb)(struct rec_expr *expr, const struct rec_node *node,
    const struct rec_row_group *group, struct rec_cell *values);

struct rec_node {
    uint8_t op, kind;
    uint16_t first_child, next_sibling; /* Node indexes; 0 means none. */
    uint32_t source_pos;                /* The position in the source text. */
    rec_eval_cb eval;                   /* NULL for constants and fields. */
    rec_eval_group_cb eval_group;       /* NULL if there is no fast path. */
    union {
        struct {
            struct rec_cell cell;
            uint32_t text_offset; /* The text's offset in `literal_text`. */
        };
        struct rec_field_ref *ref;
        struct {
            const struct rec_aggregate_function *function;
            struct rec_regex *regex; /* The pattern of matches(). */
        };
        struct rec_small_number limit; /* The constant of a vectorized comparison. */
    };
};

struct rec_expr {
    struct rec_node *nodes; /* Index 0 is unused and means "no node". */
    uint32_t count, capacity;
    uint16_t root_node;
    struct myco_buf literal_text;
    uint64_t batch_generation; /* Identifies the batch that `literal_text` was last copied into. */
    char *source;
    struct rec_batch *batch; /* `batch`, `row` and `failed` describe the current evaluation. */
    struct rec_row *row;
    bool failed;
};

struct rec_aggregate_function {
    const char *name;
    uint8_t min_args, max_args;
    uint8_t result_kind; /* enum rec_static_type */
    rec_eval_cb evaluate;
};
const struct rec_aggregate_function *rec_function_find(const char *name);
const char *rec_function_suggest(const char *name); /* Suggests a name, or returns NULL. */

/* Chooses the evaluation function of each node of the expression tree. */
void rec_eval_prepare(struct rec_expr *expr);
/* Returns the vectorized evaluator for a node that has operands, or NULL if there is none. */
rec_eval_group_cb rec_find_vectorized_eval(struct rec_expr *expr, struct rec_node *node);
static inline uint16_t rec_second_operand(const struct rec_expr *expr, const struct rec_node *node)
{
    return expr->nodes[node->first_child].next_sibling;
}

static inline struct rec_cell rec_eval(struct rec_expr *expr, uint16_t index)
{
    const struct rec_node *node = &expr->nodes[index];
    if (node->op == REC_OP_CONSTANT) return node->cell;
    if (node->op == REC_OP_FIELD) return rec_ref_value(node->ref, expr->batch, expr->row);
    return node->eval(expr, node);
}
static inline bool rec_is_padded(const struct rec_cell *value)
{
    return value->flags & REC_SQL_COLUMN && value->type == REC_STRING;
}
/* Returns a value of a char(n) column without its trailing spaces, and any other unchanged. */
static inline struct rec_cell rec_unpadded(const struct rec_batch *batch, struct rec_cell value)
{
    if (!rec_is_padded(&value)) return value;
    while (value.size && batch->data[value.offset + value.size - 1] == ' ') value.size--;
    value.flags = (value.flags & (uint8_t)~REC_SQL_COLUMN) | REC_DIRTY;
    return value;
}
/* Marks the current row as failed, and returns null. */
struct rec_cell rec_eval_fail(struct rec_expr *expr, const char *format, ...) MYCO_PRINTF(2, 3);
bool rec_eval_bool(struct rec_expr *expr, uint16_t node);
