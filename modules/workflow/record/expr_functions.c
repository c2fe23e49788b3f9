/* The built-in functions of expressions. A null argument gives null, or false for a predicate. */
#include <string.h>

#include "base/option.h"
#include "base/utf8.h"
#include "platform/text.h"
#include "record/expr_tree.h"
#include "record/nested_json.h"
#include "record/number.h"
#include "record/redact.h"
#include "record/utf8.h"

/* Evaluates an operand that is only searched, and may therefore hold any bytes. */
static inline struct rec_cell searched_operand(struct rec_expr *expr, uint16_t node)
{
    return rec_cell_as_text(expr->batch, rec_eval(expr, node));
}

/* As in PostgreSQL, only concat() and matches() see the trailing spaces of a char(n) column. */
static inline struct rec_cell padded_operand(struct rec_expr *expr, uint16_t node)
{
    struct rec_cell value = rec_eval(expr, node);
    if (value.type == REC_BYTES && !myco_is_utf8(expr->batch->data + value.offset, value.size))
        return rec_eval_fail(expr, "a value has bytes that are not UTF-8 text");
    return rec_cell_as_text(expr->batch, value);
}

static inline struct rec_cell text_operand(struct rec_expr *expr, uint16_t node)
{
    return rec_unpadded(expr->batch, padded_operand(expr, node));
}

static struct rec_cell convert_case(struct rec_expr *expr, const struct rec_node *node, bool upper)
{
    struct rec_cell text = text_operand(expr, node->first_child);
    uint8_t *out = rec_is_null(text) ? NULL : rec_batch_reserve(expr->batch, text.size);
    if (!out) return rec_null();
    rec_utf8_convert_case(out, rec_cell_text(expr->batch, text), upper);
    return rec_commit_string_like(expr->batch, text.size, text.flags);
}

static struct rec_cell call_lower(struct rec_expr *expr, const struct rec_node *node)
{
    return convert_case(expr, node, false);
}

static struct rec_cell call_upper(struct rec_expr *expr, const struct rec_node *node)
{
    return convert_case(expr, node, true);
}

static inline struct rec_cell substring(struct rec_cell text, size_t from, size_t size)
{
    text.offset += (uint32_t)from;
    text.size = (uint32_t)size;
    text.flags |= REC_DIRTY;
    return text;
}

static struct rec_cell call_trim(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text = text_operand(expr, node->first_child);
    if (rec_is_null(text)) return text;
    struct myco_slice trimmed = rec_utf8_trim(rec_cell_text(expr->batch, text));
    return substring(text,
        (size_t)((const uint8_t *)trimmed.data - expr->batch->data) - text.offset, trimmed.size);
}

static struct rec_cell call_length(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = rec_eval(expr, node->first_child);
    struct rec_number length = {0};
    if (value.type == REC_LIST || value.type == REC_MAP) {
        struct rec_json_iter iter = rec_json_iter(expr->batch, &value);
        while (rec_json_iter_next(&iter)) length.digits.low++;
        return rec_cell_from_number(expr->batch, &length);
    }
    value = rec_cell_as_text(expr->batch, rec_unpadded(expr->batch, value));
    if (rec_is_null(value)) return value;
    length.digits.low = rec_utf8_length(rec_cell_text(expr->batch, value));
    return rec_cell_from_number(expr->batch, &length);
}

static const uint8_t *find_substring(struct myco_slice text, struct myco_slice needle)
{
    if (needle.size == 1) return memchr(text.data, *(const uint8_t *)needle.data, text.size);
    return needle.size ? myco_memmem(text.data, text.size, needle.data, needle.size) : text.data;
}

/* Evaluates both arguments as strings. Returns false if either is null. */
static inline bool eval_two_strings(struct rec_expr *expr, const struct rec_node *node,
    struct rec_cell *a, struct myco_slice *left, struct myco_slice *right)
{
    *a = node->kind == REC_KIND_TEXT ? text_operand(expr, node->first_child)
                                     : searched_operand(expr, node->first_child);
    struct rec_cell b = searched_operand(expr, rec_second_operand(expr, node));
    if (rec_is_null(*a) || rec_is_null(b) || expr->batch->failed) return false;
    *left = rec_cell_text(expr->batch, rec_unpadded(expr->batch, *a));
    *right = rec_cell_text(expr->batch, b);
    return true;
}

static struct rec_cell call_starts_with(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text;
    struct myco_slice haystack, prefix;
    if (!eval_two_strings(expr, node, &text, &haystack, &prefix)) return rec_boolean(false);
    return rec_boolean(
        haystack.size >= prefix.size && memcmp(haystack.data, prefix.data, prefix.size) == 0);
}

static struct rec_cell call_ends_with(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text;
    struct myco_slice haystack, suffix;
    if (!eval_two_strings(expr, node, &text, &haystack, &suffix) || haystack.size < suffix.size)
        return rec_boolean(false);
    const uint8_t *tail = (const uint8_t *)haystack.data + haystack.size - suffix.size;
    return rec_boolean(memcmp(tail, suffix.data, suffix.size) == 0);
}

static struct rec_cell call_matches(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text = searched_operand(expr, node->first_child);
    if (rec_is_null(text) || expr->batch->failed) return rec_boolean(false);
    return rec_boolean(rec_regex_matches(node->regex, rec_cell_text(expr->batch, text)));
}

static struct rec_cell list_contains(
    struct rec_expr *expr, struct rec_cell list, struct rec_cell needle)
{
    struct rec_json_iter iter = rec_json_iter(expr->batch, &list);
    while (rec_json_iter_next(&iter)) {
        struct rec_cell element = rec_json_iter_cell(&iter);
        if (rec_cell_compare(expr->batch, element, needle) == REC_ORDER_EQUAL)
            return rec_boolean(true);
        iter.data = expr->batch->data; /* The data may have moved. */
    }
    return rec_boolean(false);
}

static struct rec_cell call_contains(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text = rec_eval(expr, node->first_child);
    if (text.type == REC_LIST)
        return list_contains(expr, text, rec_eval(expr, rec_second_operand(expr, node)));
    struct myco_slice haystack, needle;
    if (!eval_two_strings(expr, node, &text, &haystack, &needle)) return rec_boolean(false);
    return rec_boolean(find_substring(haystack, needle) != NULL);
}

/* before() and after() return the whole string if it does not contain the separator. */
static struct rec_cell eval_substring_before(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text;
    struct myco_slice haystack, separator;
    if (!eval_two_strings(expr, node, &text, &haystack, &separator)) return rec_null();
    const uint8_t *match = find_substring(haystack, separator);
    return match ? substring(text, 0, (size_t)(match - (const uint8_t *)haystack.data)) : text;
}

static struct rec_cell call_substring_after(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell text;
    struct myco_slice haystack, separator;
    if (!eval_two_strings(expr, node, &text, &haystack, &separator)) return rec_null();
    const uint8_t *match = find_substring(haystack, separator);
    if (!match) return text;
    size_t tail_offset = (size_t)(match - (const uint8_t *)haystack.data) + separator.size;
    return substring(text, tail_offset, haystack.size - tail_offset);
}

static struct rec_cell call_concat(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell joined = {.type = REC_STRING, .flags = REC_DIRTY, .id = REC_NO_ID};
    for (uint16_t i = node->first_child; i && !expr->batch->failed;
         i = expr->nodes[i].next_sibling) {
        struct rec_cell next = padded_operand(expr, i);
        if (rec_is_null(next)) continue;
        uint8_t *out = rec_batch_reserve(expr->batch, joined.size + next.size);
        if (!out) return rec_null();
        memcpy(out, expr->batch->data + joined.offset, joined.size);
        memcpy(out + joined.size, expr->batch->data + next.offset, next.size);
        joined = rec_commit_string(expr->batch, (size_t)joined.size + next.size, false);
    }
    return joined;
}

static struct rec_cell call_replace(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_batch *batch = expr->batch;
    struct rec_cell text = text_operand(expr, node->first_child);
    struct rec_cell search = text_operand(expr, rec_second_operand(expr, node));
    struct rec_cell replacement =
        text_operand(expr, expr->nodes[rec_second_operand(expr, node)].next_sibling);
    if (rec_is_null(text) || rec_is_null(search) || search.size == 0) return text;
    uint64_t match_count = 0;
    struct myco_slice remaining = rec_cell_text(batch, text), needle = rec_cell_text(batch, search);
    for (const uint8_t *pos; (pos = find_substring(remaining, needle)); match_count++) {
        const uint8_t *end = (const uint8_t *)remaining.data + remaining.size;
        remaining = (struct myco_slice){pos + search.size, (size_t)(end - pos) - search.size};
    }
    uint64_t result_size = text.size - match_count * search.size + match_count * replacement.size;
    uint8_t *out =
        result_size <= batch->size_max ? rec_batch_reserve(batch, (uint32_t)result_size) : NULL;
    if (!out) return rec_eval_fail(expr, "the resulting string is too large");
    remaining = rec_cell_text(batch, text);
    needle = rec_cell_text(batch, search);
    for (const uint8_t *pos; (pos = find_substring(remaining, needle));) {
        size_t prefix_size = (size_t)(pos - (const uint8_t *)remaining.data);
        memcpy(out, remaining.data, prefix_size);
        memcpy(out + prefix_size, batch->data + replacement.offset, replacement.size);
        out += prefix_size + replacement.size;
        remaining =
            (struct myco_slice){pos + search.size, remaining.size - prefix_size - search.size};
    }
    memcpy(out, remaining.data, remaining.size);
    return rec_commit_string(batch, (size_t)result_size, false);
}

/* Implements mask(text) and mask(text, 'email', 'card'). */
static struct rec_cell call_mask(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = rec_eval(expr, node->first_child);
    uint32_t redaction_kinds = 0;
    if (rec_is_null(value)) return value;
    for (uint16_t i = rec_second_operand(expr, node); i; i = expr->nodes[i].next_sibling) {
        struct rec_cell name = text_operand(expr, i);
        uint32_t kind = rec_redact_kind_bit_by_name(rec_cell_text(expr->batch, name));
        char excerpt[48];
        if (!kind)
            return rec_eval_fail(expr, "mask() accepts " REC_REDACT_KINDS ", not %s",
                rec_describe_value(expr->batch, name, excerpt));
        redaction_kinds |= kind;
    }
    rec_redact(expr->batch, &value, redaction_kinds);
    return value;
}

static struct rec_cell call_coalesce(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = rec_null();
    for (uint16_t i = node->first_child; i && rec_is_null(value); i = expr->nodes[i].next_sibling)
        value = rec_eval(expr, i);
    return value;
}

static struct rec_cell call_if(struct rec_expr *expr, const struct rec_node *node)
{
    uint16_t then_node = rec_second_operand(expr, node);
    return rec_eval(expr,
        rec_eval_bool(expr, node->first_child) ? then_node : expr->nodes[then_node].next_sibling);
}

static struct rec_cell call_to_number(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = rec_cell_unescaped(expr->batch, rec_eval(expr, node->first_child));
    if (rec_is_null(value) || value.type == REC_INTEGER || value.type == REC_DECIMAL) return value;
    struct rec_number number;
    char excerpt[48];
    if (value.type != REC_STRING || !rec_is_number(rec_cell_text(expr->batch, value)) ||
        !rec_number_read(&number, rec_cell_text(expr->batch, value)))
        return rec_eval_fail(
            expr, "the value %s is not a number", rec_describe_value(expr->batch, value, excerpt));
    return rec_cell_from_number(expr->batch, &number);
}

static struct rec_cell eval_text_function(struct rec_expr *expr, const struct rec_node *node)
{
    return text_operand(expr, node->first_child);
}

static struct rec_cell call_round(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = call_to_number(expr, node), places = {0};
    if (rec_second_operand(expr, node)) places = rec_eval(expr, rec_second_operand(expr, node));
    struct rec_number number, digits = {0};
    if (rec_is_null(value) || expr->failed) return value;
    if (!rec_number_read(&number, rec_cell_text(expr->batch, value)))
        return rec_eval_fail(expr, "the number has too many digits to be rounded");
    if (!rec_is_null(places) &&
        (places.type != REC_INTEGER ||
            !rec_number_read(&digits, rec_cell_text(expr->batch, places)) || digits.is_negative ||
            rec_u128_is_less(rec_u128(30), digits.digits)))
        return rec_eval_fail(expr, "round() accepts 0 to 30 decimal places");
    number = rec_number_round(number, (int)digits.digits.low);
    return rec_cell_from_number(expr->batch, &number);
}

static struct rec_cell call_abs(struct rec_expr *expr, const struct rec_node *node)
{
    struct rec_cell value = call_to_number(expr, node);
    if (rec_is_null(value) || value.size == 0 || expr->batch->data[value.offset] != '-')
        return value;
    return substring(value, 1, value.size - 1);
}

static const struct rec_aggregate_function builtin_functions[] = {
    {"abs", 1, 1, REC_KIND_NUMBER, call_abs},
    {"after", 2, 2, REC_KIND_TEXT, call_substring_after},
    {"before", 2, 2, REC_KIND_TEXT, eval_substring_before},
    {"coalesce", 1, 255, REC_KIND_ANY, call_coalesce},
    {"concat", 1, 255, REC_KIND_TEXT, call_concat},
    {"contains", 2, 2, REC_KIND_BOOL, call_contains},
    {"ends_with", 2, 2, REC_KIND_BOOL, call_ends_with},
    {"if", 3, 3, REC_KIND_ANY, call_if},
    {"length", 1, 1, REC_KIND_NUMBER, call_length},
    {"lower", 1, 1, REC_KIND_TEXT, call_lower},
    {"mask", 1, 4, REC_KIND_TEXT, call_mask},
    {"matches", 2, 2, REC_KIND_BOOL, call_matches},
    {"number", 1, 1, REC_KIND_NUMBER, call_to_number},
    {"replace", 3, 3, REC_KIND_TEXT, call_replace},
    {"round", 1, 2, REC_KIND_NUMBER, call_round},
    {"starts_with", 2, 2, REC_KIND_BOOL, call_starts_with},
    {"text", 1, 1, REC_KIND_TEXT, eval_text_function},
    {"trim", 1, 1, REC_KIND_TEXT, call_trim},
    {"upper", 1, 1, REC_KIND_TEXT, call_upper},
};
enum { FUNCTION_COUNT = sizeof builtin_functions / sizeof *builtin_functions };

const struct rec_aggregate_function *rec_function_find(const char *name)
{
    for (size_t i = 0; i < FUNCTION_COUNT; i++)
        if (strcmp(builtin_functions[i].name, name) == 0) return &builtin_functions[i];
    return NULL;
}

const char *rec_function_suggest(const char *name)
{
    const char *names[FUNCTION_COUNT + 1] = {0};
    for (size_t i = 0; i < FUNCTION_COUNT; i++) names[i] = builtin_functions[i].name;
    return myco_suggest_similar_name(names, name);
}
