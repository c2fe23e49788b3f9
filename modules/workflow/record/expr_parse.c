/* A recursive-descent parser for expressions. It also checks the operand types that it knows. */
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "platform/text.h"
#include "record/expr_tree.h"
#include "record/number.h"

#define EXPR_NODES_MAX 4096
#define NESTING_MAX    100
#define FIELD_NAME_MAX 256

struct expr_parser {
    struct rec_expr *expr;
    struct rec_keys *keys;
    const char *text, *pos, *end;
    struct myco_err *err;
    int depth;
    bool failed;
};

static uint16_t parse_or(struct expr_parser *parser);

static size_t column_number(const struct expr_parser *parser, const char *pos)
{
    size_t column = 1;
    for (const char *byte = parser->text; byte < pos; byte++) column += (*byte & 0xc0) != 0x80;
    return column;
}

/* Records the first syntax error, with its column and the text there. Returns 0: no node. */
MYCO_PRINTF(3, 4)
static uint16_t syntax_error(struct expr_parser *parser, const char *pos, const char *format, ...)
{
    if (parser->failed) return 0;
    parser->failed = true;
    char message[160];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    int remaining = (int)(parser->end - pos);
    if (remaining > 0)
        myco_err(parser->err, MYCO_EINVAL, "column %zu, at `%.*s`: %s", column_number(parser, pos),
            remaining < 24 ? remaining : 24, pos, message);
    else
        myco_err(parser->err, MYCO_EINVAL, "column %zu, at the end of the expression: %s",
            column_number(parser, pos), message);
    return 0;
}

static struct rec_node *node_at(struct expr_parser *parser, uint16_t node)
{
    return &parser->expr->nodes[node];
}

static uint16_t add_node(
    struct expr_parser *parser, enum rec_op op, enum rec_static_type kind, const char *pos)
{
    struct rec_expr *expr = parser->expr;
    if (parser->failed) return 0;
    if (expr->count == EXPR_NODES_MAX)
        return syntax_error(parser, pos, "the expression is too long");
    if (expr->count == expr->capacity) {
        expr->capacity *= 2;
        expr->nodes = myco_realloc(expr->nodes, expr->capacity * sizeof *expr->nodes);
    }
    struct rec_node *node = &expr->nodes[expr->count];
    memset(node, 0, sizeof *node);
    node->op = (uint8_t)op;
    node->kind = (uint8_t)kind;
    node->source_pos = (uint32_t)(pos - parser->text);
    return (uint16_t)expr->count++;
}

static uint16_t add_constant(struct expr_parser *parser, const char *pos, enum rec_static_type kind,
    enum rec_type type, struct myco_slice text)
{
    uint16_t node = add_node(parser, REC_OP_CONSTANT, kind, pos);
    if (!node) return 0;
    struct myco_buf *constants = &parser->expr->literal_text;
    node_at(parser, node)->text_offset = (uint32_t)constants->size;
    node_at(parser, node)->cell = (struct rec_cell){.type = (uint8_t)type,
        .flags = REC_DIRTY | rec_text_json_safe_flag(text),
        .id = REC_NO_ID,
        .size = (uint32_t)text.size};
    myco_buf_bytes(constants, text.data, text.size);
    return node;
}

/* Reports an error if the node's type is known and differs from `kind`. */
static void expect_kind(
    struct expr_parser *parser, uint16_t node, enum rec_static_type kind, const char *context)
{
    static const char *const kind_names[] = {"", "null", "a boolean", "a number", "text"};
    enum rec_static_type actual = node_at(parser, node)->kind;
    if (actual == REC_KIND_ANY || actual == REC_KIND_NULL || actual == kind) return;
    syntax_error(parser, parser->text + node_at(parser, node)->source_pos,
        "this value is %s, but %s requires %s", kind_names[actual], context, kind_names[kind]);
}

static uint16_t add_binary_node(struct expr_parser *parser, enum rec_op op,
    enum rec_static_type kind, uint16_t left, uint16_t right, const char *pos)
{
    uint16_t node = add_node(parser, op, kind, pos);
    if (!node) return 0;
    node_at(parser, node)->first_child = left;
    node_at(parser, left)->next_sibling = right;
    return node;
}

static void skip_space(struct expr_parser *parser)
{
    while (parser->pos < parser->end && isspace((unsigned char)*parser->pos)) parser->pos++;
}

static bool is_name_char(char byte)
{
    return isalnum((unsigned char)byte) || byte == '_' || byte & 0x80;
}

static bool accept_word(struct expr_parser *parser, const char *keyword)
{
    size_t word_size = strlen(keyword);
    skip_space(parser);
    if ((size_t)(parser->end - parser->pos) < word_size ||
        myco_strncasecmp(parser->pos, keyword, word_size) != 0)
        return false;
    const char *word_end = parser->pos + word_size;
    if (word_end < parser->end && (is_name_char(*word_end) || *word_end == '.')) return false;
    parser->pos = word_end;
    return true;
}

static bool accept_symbol(struct expr_parser *parser, const char *symbol)
{
    size_t symbol_size = strlen(symbol);
    skip_space(parser);
    if ((size_t)(parser->end - parser->pos) < symbol_size ||
        memcmp(parser->pos, symbol, symbol_size) != 0)
        return false;
    parser->pos += symbol_size;
    return true;
}

static void expect_symbol(struct expr_parser *parser, const char *symbol, const char *message)
{
    if (!accept_symbol(parser, symbol)) syntax_error(parser, parser->pos, "%s", message);
}

/* Parses a string literal, in which a quote is doubled: 'it''s'. */
static uint16_t parse_string(struct expr_parser *parser)
{
    const char *open_quote = parser->pos, quote = *parser->pos++;
    struct myco_buf text = {0};
    for (;;) {
        const char *end = memchr(parser->pos, quote, (size_t)(parser->end - parser->pos));
        if (!end) {
            myco_buf_free(&text);
            return syntax_error(
                parser, open_quote, "unterminated string: the closing %c is missing", quote);
        }
        bool is_doubled = end + 1 < parser->end && end[1] == quote;
        myco_buf_bytes(&text, parser->pos, (size_t)(end - parser->pos) + is_doubled);
        parser->pos = end + 1 + is_doubled;
        if (!is_doubled) break;
    }
    uint16_t node =
        add_constant(parser, open_quote, REC_KIND_TEXT, REC_STRING, myco_buf_as_slice(&text));
    myco_buf_free(&text);
    return node;
}

static uint16_t parse_number(struct expr_parser *parser)
{
    const char *token_start = parser->pos;
    bool is_integer = true;
    if (*parser->pos == '-') parser->pos++;
    for (; parser->pos < parser->end; parser->pos++) {
        char byte = *parser->pos, before = parser->pos > token_start ? parser->pos[-1] : '\0';
        bool sign = (byte == '-' || byte == '+') && (before == 'e' || before == 'E');
        if (!is_name_char(byte) && byte != '.' && !sign) break;
        is_integer = is_integer && isdigit((unsigned char)byte);
    }
    struct myco_slice text = {token_start, (size_t)(parser->pos - token_start)};
    const char *digits = token_start + (*token_start == '-');
    if (!rec_is_number(text) ||
        (digits[0] == '0' && text.size > 1 && isdigit((unsigned char)digits[1])))
        return syntax_error(parser, token_start, "invalid number");
    return add_constant(
        parser, token_start, REC_KIND_NUMBER, is_integer ? REC_INTEGER : REC_DECIMAL, text);
}

static bool is_keyword(const char *name, size_t size)
{
    static const char *const keywords[] = {"and", "or", "not", "in", "is"};
    for (size_t i = 0; i < sizeof keywords / sizeof *keywords; i++)
        if (strlen(keywords[i]) == size && myco_strncasecmp(keywords[i], name, size) == 0)
            return true;
    return false;
}

/* Returns the end of the name component at *from, or NULL if its closing backtick is missing.
 * Advances *from past an opening backtick. */
static const char *find_name_component_end(const struct expr_parser *parser, const char **from)
{
    const char *end = *from;
    if (*end == '`') {
        ++*from;
        return memchr(*from, '`', (size_t)(parser->end - *from));
    }
    while (end < parser->end && (is_name_char(*end) || *end == '@' || *end == '$')) end++;
    return end;
}

/* Reads a field name such as customer.city or `a name with spaces`.city. */
static size_t read_name(struct expr_parser *parser, char name[FIELD_NAME_MAX])
{
    const char *name_start = parser->pos;
    size_t name_size = 0;
    do {
        if (name_size) name[name_size++] = '.';
        const char *from = parser->pos, *end = find_name_component_end(parser, &from);
        if (!end)
            return syntax_error(
                parser, from - 1, "unterminated field name: the closing ` is missing");
        if ((size_t)(end - from) + name_size + 2 > FIELD_NAME_MAX)
            return syntax_error(parser, name_start, "the field name is too long");
        memcpy(name + name_size, from, (size_t)(end - from));
        name_size += (size_t)(end - from);
        parser->pos = end + (end < parser->end && *end == '`');
    } while (parser->pos + 1 < parser->end && *parser->pos == '.' &&
             (is_name_char(parser->pos[1]) || parser->pos[1] == '`') && parser->pos++);
    name[name_size] = '\0';
    if (parser->pos + 1 < parser->end && *parser->pos == '-' && is_name_char(parser->pos[1]) &&
        name_size)
        return syntax_error(parser, name_start,
            "a hyphen is ambiguous here: put the field name in backticks, or put spaces around - "
            "to subtract");
    if (name_size == 0 || is_keyword(name_start, name_size))
        syntax_error(parser, name_start, "expected a value");
    return name_size;
}

static uint16_t add_field_node(
    struct expr_parser *parser, const char *begin, const char *name, size_t size)
{
    uint16_t node = add_node(parser, REC_OP_FIELD, REC_KIND_ANY, begin);
    if (!node) return 0;
    struct rec_field_ref *ref = myco_alloc(sizeof *ref);
    struct myco_err err;
    node_at(parser, node)->ref = ref;
    if (rec_ref_init(ref, parser->keys, (struct myco_slice){name, size}, &err))
        return syntax_error(parser, begin, "%s", err.message);
    return node;
}

/* Compiles the pattern of matches(), which must be a constant. */
static void compile_pattern(struct expr_parser *parser, uint16_t node)
{
    uint16_t pattern_node_index = node_at(parser, node_at(parser, node)->first_child)->next_sibling;
    struct rec_node *pattern = node_at(parser, pattern_node_index);
    const char *pattern_pos = parser->text + pattern->source_pos;
    if (pattern->op != REC_OP_CONSTANT) {
        syntax_error(parser, pattern_pos, "the pattern must be a string literal, such as '^a'");
        return;
    }
    struct myco_err err;
    struct myco_slice text = {
        parser->expr->literal_text.data + pattern->text_offset, pattern->cell.size};
    if (rec_regex_compile(&node_at(parser, node)->regex, text, &err))
        syntax_error(parser, pattern_pos, "%s", err.message);
}

static uint16_t parse_call(struct expr_parser *parser, const char *begin, const char *name)
{
    const struct rec_aggregate_function *function = rec_function_find(name);
    if (!function) {
        const char *suggestion = rec_function_suggest(name);
        return syntax_error(parser, begin, "unknown function %s()%s%s%s", name,
            suggestion ? "; did you mean " : "", suggestion ? suggestion : "",
            suggestion ? "()?" : "");
    }
    uint16_t node = add_node(parser, REC_OP_CALL, function->result_kind, begin), last = 0;
    int arg_count = 0;
    if (!node) return 0;
    node_at(parser, node)->function = function;
    if (!accept_symbol(parser, ")")) {
        do {
            uint16_t operand = parse_or(parser);
            if (parser->failed) return 0;
            if (last)
                node_at(parser, last)->next_sibling = operand;
            else
                node_at(parser, node)->first_child = operand;
            last = operand;
            arg_count++;
        } while (accept_symbol(parser, ","));
        expect_symbol(parser, ")", "expected `)` after the function's arguments");
    }
    if (arg_count < function->min_args || arg_count > function->max_args)
        return syntax_error(parser, begin, "%s() takes %d argument%s%s, not %d", name,
            function->min_args, function->min_args == 1 ? "" : "s",
            function->max_args > function->min_args ? " or more" : "", arg_count);
    if (strcmp(name, "matches") == 0 && !parser->failed) compile_pattern(parser, node);
    return parser->failed ? 0 : node;
}

static uint16_t parse_primary(struct expr_parser *parser)
{
    skip_space(parser);
    const char *token_start = parser->pos;
    if (token_start == parser->end) return syntax_error(parser, token_start, "expected a value");
    if (*token_start == '\'' || *token_start == '"') return parse_string(parser);
    if (isdigit((unsigned char)*token_start) ||
        (*token_start == '-' && token_start + 1 < parser->end &&
            isdigit((unsigned char)token_start[1])))
        return parse_number(parser);
    if (accept_symbol(parser, "(")) {
        uint16_t node = parse_or(parser);
        expect_symbol(parser, ")", "expected `)` to close the `(`");
        return node;
    }
    if (accept_word(parser, "true"))
        return add_constant(parser, token_start, REC_KIND_BOOL, REC_TRUE, (struct myco_slice){0});
    if (accept_word(parser, "false"))
        return add_constant(parser, token_start, REC_KIND_BOOL, REC_FALSE, (struct myco_slice){0});
    if (accept_word(parser, "null"))
        return add_constant(parser, token_start, REC_KIND_NULL, REC_NULL, (struct myco_slice){0});
    char name[FIELD_NAME_MAX];
    size_t name_size = read_name(parser, name);
    if (parser->failed) return 0;
    if (*token_start != '`' && accept_symbol(parser, "("))
        return parse_call(parser, token_start, name);
    return add_field_node(parser, token_start, name, name_size);
}

struct operator_symbol {
    const char *text;
    enum rec_op op;
};

static const struct operator_symbol *accept_operator(
    struct expr_parser *parser, const struct operator_symbol *operators)
{
    for (; operators->text; operators++)
        if (accept_symbol(parser, operators->text)) return operators;
    return NULL;
}

static uint16_t parse_arithmetic(struct expr_parser *parser,
    const struct operator_symbol *operators, uint16_t (*operand)(struct expr_parser *))
{
    uint16_t left = operand(parser);
    const struct operator_symbol *symbol;
    for (int count = 0; !parser->failed && (symbol = accept_operator(parser, operators)); count++) {
        const char *pos = parser->pos - 1;
        if (count == NESTING_MAX) return syntax_error(parser, pos, "the expression is too long");
        uint16_t right = operand(parser);
        if (parser->failed) return 0;
        if (symbol->op == REC_OP_ADD && (node_at(parser, left)->kind == REC_KIND_TEXT ||
                                            node_at(parser, right)->kind == REC_KIND_TEXT))
            return syntax_error(
                parser, pos, "the operator + only adds numbers; join strings with concat(a, b)");
        expect_kind(parser, left, REC_KIND_NUMBER, symbol->text);
        expect_kind(parser, right, REC_KIND_NUMBER, symbol->text);
        left = add_binary_node(parser, symbol->op, REC_KIND_NUMBER, left, right, pos);
    }
    return left;
}

static uint16_t parse_product(struct expr_parser *parser)
{
    static const struct operator_symbol operators[] = {
        {"*", REC_OP_MULTIPLY}, {"/", REC_OP_DIVIDE}, {"%", REC_OP_MODULO}, {0}};
    return parse_arithmetic(parser, operators, parse_primary);
}

static uint16_t parse_sum(struct expr_parser *parser)
{
    static const struct operator_symbol operators[] = {
        {"+", REC_OP_ADD}, {"-", REC_OP_SUBTRACT}, {0}};
    return parse_arithmetic(parser, operators, parse_product);
}

static uint16_t add_not_node(struct expr_parser *parser, uint16_t node, const char *pos)
{
    uint16_t not_node = add_node(parser, REC_OP_NOT, REC_KIND_BOOL, pos);
    if (not_node) node_at(parser, not_node)->first_child = node;
    return not_node;
}

static void expect_comparable(
    struct expr_parser *parser, uint16_t left, uint16_t right, const char *pos)
{
    static const char *const kind_names[] = {"", "null", "a boolean", "a number", "text"};
    enum rec_static_type a = node_at(parser, left)->kind, b = node_at(parser, right)->kind;
    if (a > REC_KIND_NULL && b > REC_KIND_NULL && a != b)
        syntax_error(parser, pos, "cannot compare %s with %s", kind_names[a], kind_names[b]);
}

static uint16_t parse_in_list(struct expr_parser *parser, uint16_t left, const char *pos)
{
    expect_symbol(
        parser, "(", "expected `(` after `in` to start the list, as in: country in ('DE', 'AT')");
    uint16_t last_child = left, node = add_node(parser, REC_OP_IN, REC_KIND_BOOL, pos);
    if (!node) return 0;
    node_at(parser, node)->first_child = left;
    do {
        uint16_t element = parse_sum(parser);
        if (parser->failed) return 0;
        expect_comparable(
            parser, left, element, parser->text + node_at(parser, element)->source_pos);
        node_at(parser, last_child)->next_sibling = element;
        last_child = element;
    } while (accept_symbol(parser, ","));
    expect_symbol(parser, ")", "expected `)` after the values of `in`");
    return node;
}

static uint16_t parse_is_null(struct expr_parser *parser, uint16_t left, const char *pos)
{
    bool is_negated = accept_word(parser, "not");
    if (!accept_word(parser, "null"))
        return syntax_error(parser, parser->pos, "expected `null` or `not null` after `is`");
    uint16_t null_node = add_constant(parser, pos, REC_KIND_NULL, REC_NULL, (struct myco_slice){0});
    return add_binary_node(
        parser, is_negated ? REC_OP_NOT_EQUAL : REC_OP_EQUAL, REC_KIND_BOOL, left, null_node, pos);
}

static uint16_t parse_comparison(struct expr_parser *parser)
{
    static const struct operator_symbol operators[] = {{"==", REC_OP_EQUAL},
        {"!=", REC_OP_NOT_EQUAL}, {"~=", REC_OP_NOT_EQUAL}, {"<>", REC_OP_NOT_EQUAL},
        {"<=", REC_OP_LESS_EQUAL}, {">=", REC_OP_GREATER_EQUAL}, {"<", REC_OP_LESS},
        {">", REC_OP_GREATER}, {"=", REC_OP_EQUAL}, {0}};
    uint16_t left = parse_sum(parser);
    if (parser->failed) return 0;
    skip_space(parser);
    const char *operator_pos = parser->pos;
    if (accept_word(parser, "in")) return parse_in_list(parser, left, operator_pos);
    if (accept_word(parser, "is")) return parse_is_null(parser, left, operator_pos);
    if (accept_word(parser, "not")) {
        if (accept_word(parser, "in"))
            return add_not_node(parser, parse_in_list(parser, left, operator_pos), operator_pos);
        return syntax_error(parser, operator_pos, "expected `and`, `or` or a comparison");
    }
    const struct operator_symbol *sign = accept_operator(parser, operators);
    if (!sign) return left;
    uint16_t right = parse_sum(parser);
    if (parser->failed) return 0;
    expect_comparable(parser, left, right, operator_pos);
    uint16_t node = add_binary_node(parser, sign->op, REC_KIND_BOOL, left, right, operator_pos);
    skip_space(parser);
    const char *next_pos = parser->pos;
    if (accept_operator(parser, operators))
        return syntax_error(
            parser, next_pos, "comparisons cannot be chained: join them with `and`");
    return node;
}

static uint16_t parse_not(struct expr_parser *parser)
{
    skip_space(parser);
    const char *operator_pos = parser->pos;
    if (!accept_word(parser, "not") && !accept_symbol(parser, "!")) return parse_comparison(parser);
    if (++parser->depth > NESTING_MAX)
        return syntax_error(parser, operator_pos, "the expression is nested too deeply");
    uint16_t node = parse_not(parser);
    parser->depth--;
    expect_kind(parser, node, REC_KIND_BOOL, "not");
    return add_not_node(parser, node, operator_pos);
}

/* Parses operands joined by `keyword` or `symbol`, and makes them all children of one node. */
static uint16_t parse_logical_chain(struct expr_parser *parser, enum rec_op op, const char *keyword,
    const char *symbol, uint16_t (*operand)(struct expr_parser *))
{
    uint16_t first_operand = operand(parser), last = first_operand, node = 0;
    while (!parser->failed && (accept_word(parser, keyword) || accept_symbol(parser, symbol))) {
        const char *pos = parser->pos;
        uint16_t right = operand(parser);
        if (parser->failed) return 0;
        expect_kind(parser, last, REC_KIND_BOOL, keyword);
        expect_kind(parser, right, REC_KIND_BOOL, keyword);
        if (node)
            node_at(parser, last)->next_sibling = right;
        else
            node = add_binary_node(parser, op, REC_KIND_BOOL, first_operand, right, pos);
        last = right;
    }
    return node ? node : first_operand;
}

static uint16_t parse_and(struct expr_parser *parser)
{
    return parse_logical_chain(parser, REC_OP_AND, "and", "&&", parse_not);
}

static uint16_t parse_or(struct expr_parser *parser)
{
    if (++parser->depth > NESTING_MAX)
        return syntax_error(parser, parser->pos, "the expression is nested too deeply");
    uint16_t node = parse_logical_chain(parser, REC_OP_OR, "or", "||", parse_and);
    parser->depth--;
    return node;
}

static void parse_expression(struct expr_parser *parser, bool is_condition)
{
    uint16_t root = parse_or(parser);
    skip_space(parser);
    if (!parser->failed && parser->pos < parser->end)
        syntax_error(parser, parser->pos,
            "unexpected text in the expression; is `and`, `or` or an operator missing?");
    if (!parser->failed && is_condition) expect_kind(parser, root, REC_KIND_BOOL, "a condition");
    parser->expr->root_node = root;
}

int rec_expr_compile(struct rec_expr **expr, struct rec_keys *keys, struct myco_slice text,
    bool is_condition, struct myco_err *err)
{
    struct rec_expr *new_expr = myco_alloc(sizeof *new_expr);
    new_expr->capacity = 16;
    new_expr->count = 1;
    new_expr->nodes = myco_alloc(new_expr->capacity * sizeof *new_expr->nodes);
    struct expr_parser parser = {
        .expr = new_expr, .keys = keys, .text = text.size ? text.data : "", .err = err};
    parser.pos = parser.text;
    parser.end = parser.text + text.size;
    if (text.size > UINT16_MAX)
        syntax_error(&parser, parser.text, "the expression is too long");
    else
        parse_expression(&parser, is_condition);
    if (parser.failed) {
        rec_expr_free(new_expr);
        return MYCO_EINVAL;
    }
    new_expr->source = myco_alloc(text.size + 1);
    memcpy(new_expr->source, parser.text, text.size);
    rec_eval_prepare(new_expr);
    *expr = new_expr;
    return 0;
}

void rec_expr_free(struct rec_expr *expr)
{
    if (!expr) return;
    for (uint32_t i = 1; i < expr->count; i++) {
        struct rec_node *node = &expr->nodes[i];
        if (node->op == REC_OP_FIELD && node->ref) {
            rec_ref_free(node->ref);
            myco_free(node->ref);
        }
        if (node->op == REC_OP_CALL) rec_regex_free(node->regex);
    }
    myco_free(expr->nodes);
    myco_free(expr->source);
    myco_buf_free(&expr->literal_text);
    myco_free(expr);
}
