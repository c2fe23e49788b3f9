/* Compiles a regular expression to the program that regex_code.h describes. */
#include <ctype.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/utf8.h"
#include "platform/text.h"
#include "record/regex_code.h"

enum { DEPTH_MAX = 50, REPEAT_MAX = 1000, SETS_MAX = 256, RANGES_MAX = 128 };
#define REPEAT_UNBOUNDED UINT_MAX

struct char_range {
    unsigned from, to; /* Code points, inclusive. */
};

struct char_class {
    struct char_range ranges[RANGES_MAX];
    size_t range_count;
};

struct regex_parser {
    struct rec_regex_program *program;
    const char *text, *pos, *end;
    struct myco_err *err;
    int depth;
    bool failed, ignores_case;
};

static void parse_alternation(struct regex_parser *parser);

MYCO_PRINTF(3, 4)
static void syntax_error(struct regex_parser *parser, const char *pos, const char *format, ...)
{
    if (parser->failed) return;
    parser->failed = true;
    char message[160];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    size_t character = 1;
    for (const char *byte = parser->text; byte < pos; byte++) character += (*byte & 0xc0) != 0x80;
    myco_err(parser->err, MYCO_EINVAL, "at character %zu of the pattern: %s", character, message);
}

static bool accept_symbol(struct regex_parser *parser, const char *symbol)
{
    size_t symbol_size = strlen(symbol);
    if ((size_t)(parser->end - parser->pos) < symbol_size ||
        memcmp(parser->pos, symbol, symbol_size) != 0)
        return false;
    parser->pos += symbol_size;
    return true;
}

/* Inserts space for `count` instructions at `pos`. Returns NULL if the program is too large. */
static struct rec_instruction *insert_code(struct regex_parser *parser, size_t pos, size_t count)
{
    struct rec_regex_program *program = parser->program;
    if (program->count + count > REC_INSTRUCTIONS_MAX) {
        syntax_error(parser, parser->pos, "the pattern is too large");
        return NULL;
    }
    if (program->count + count > program->capacity) {
        program->capacity = (program->count + count) * 2;
        program->code = myco_realloc(program->code, program->capacity * sizeof *program->code);
    }
    struct rec_instruction *code = program->code + pos;
    memmove(code + count, code, (program->count - pos) * sizeof *code);
    program->count += count;
    return code;
}

static void emit_instruction(struct regex_parser *parser, struct rec_instruction code)
{
    struct rec_instruction *to = insert_code(parser, parser->program->count, 1);
    if (to) *to = code;
}

static void insert_fork(struct regex_parser *parser, size_t pos, long first, long second, bool lazy)
{
    struct rec_instruction *fork = insert_code(parser, pos, 1);
    if (!fork) return;
    *fork = (struct rec_instruction){.op = REC_CODE_FORK,
        .target = (int16_t)(lazy ? second : first),
        .alternative = (int16_t)(lazy ? first : second)};
}

/* Adds a byte sequence as another alternative to the code from `begin` on. The result is:
 * FORK (to old or new); the old code; JUMP to the end; the new bytes. */
static void emit_byte_sequence(
    struct regex_parser *parser, size_t begin, const uint8_t *from, const uint8_t *to, int size)
{
    struct rec_regex_program *program = parser->program;
    size_t existing_instruction_count = program->count - begin;
    if (existing_instruction_count) {
        insert_fork(parser, begin, 1, (long)existing_instruction_count + 2, false);
        emit_instruction(
            parser, (struct rec_instruction){.op = REC_CODE_JUMP, .target = (int16_t)(size + 1)});
    }
    for (int i = 0; i < size; i++)
        emit_instruction(
            parser, (struct rec_instruction){.op = REC_CODE_BYTE, .from = from[i], .to = to[i]});
}

/* Compiles a code point range into UTF-8 byte ranges: é..ÿ becomes [c3][a9-bf]. */
static void emit_range(struct regex_parser *parser, size_t begin, unsigned from, unsigned to)
{
    static const unsigned ends[] = {0x7f, 0x7ff, 0xffff};
    for (size_t i = 0; i < 3; i++) {
        if (from > ends[i] || to <= ends[i]) continue;
        emit_range(parser, begin, from, ends[i]);
        emit_range(parser, begin, ends[i] + 1, to);
        return;
    }
    for (unsigned bits = 6; bits < 24 && from > 0x7f; bits += 6) {
        unsigned low = (1u << bits) - 1;
        if ((from & ~low) == (to & ~low)) continue;
        if (from & low) {
            emit_range(parser, begin, from, from | low);
            emit_range(parser, begin, (from | low) + 1, to);
            return;
        }
        if ((to & low) != low) {
            emit_range(parser, begin, from, (to & ~low) - 1);
            emit_range(parser, begin, to & ~low, to);
            return;
        }
    }
    uint8_t first[4], last[4];
    int utf8_size = (int)(myco_utf8_encode(first, from) - first);
    myco_utf8_encode(last, to);
    emit_byte_sequence(parser, begin, first, last, utf8_size);
}

static void emit_ascii_set(struct regex_parser *parser, const struct char_class *class)
{
    struct rec_ascii_bitset set = {{0}};
    for (size_t i = 0; i < class->range_count; i++)
        for (unsigned byte = class->ranges[i].from; byte <= class->ranges[i].to && byte < 128;
             byte++)
            set.bits[byte / 64] |= 1ull << (byte % 64);
    if (!set.bits[0] && !set.bits[1]) return;
    struct rec_regex_program *program = parser->program;
    size_t index = 0;
    while (index < program->bitset_count && memcmp(&program->sets[index], &set, sizeof set) != 0)
        index++;
    if (index == SETS_MAX) {
        syntax_error(parser, parser->pos, "the pattern has too many character classes");
        return;
    }
    if (index == program->bitset_count) {
        program->sets = myco_realloc(program->sets, (index + 1) * sizeof set);
        program->sets[program->bitset_count++] = set;
    }
    emit_instruction(parser, (struct rec_instruction){.op = REC_CODE_SET, .to = (uint8_t)index});
}

static void add_to_class(
    struct regex_parser *parser, struct char_class *class, unsigned from, unsigned to)
{
    if (class->range_count == RANGES_MAX)
        syntax_error(parser, parser->pos,
            "the regular expression has too many ranges in one character class");
    else
        class->ranges[class->range_count++] = (struct char_range){from, to};
}

static int compare_ranges(const void *a, const void *b)
{
    const struct char_range *left = a, *right = b;
    return (left->from > right->from) - (left->from < right->from);
}

static void merge_ranges(struct char_class *class)
{
    size_t merged_count = 0;
    qsort(class->ranges, class->range_count, sizeof *class->ranges, compare_ranges);
    for (size_t i = 0; i < class->range_count; i++) {
        struct char_range *last = merged_count ? &class->ranges[merged_count - 1] : NULL;
        if (last && class->ranges[i].from <= last->to + 1) {
            if (class->ranges[i].to > last->to) last->to = class->ranges[i].to;
        } else {
            class->ranges[merged_count++] = class->ranges[i];
        }
    }
    class->range_count = merged_count;
}

#define CODE_POINT_MAX 0x10ffffu

static void negate_class(struct regex_parser *parser, struct char_class *class)
{
    struct char_class complement = {.range_count = 0};
    unsigned gap_start = 0;
    merge_ranges(class);
    for (size_t i = 0; i < class->range_count; i++) {
        if (class->ranges[i].from > gap_start)
            add_to_class(parser, &complement, gap_start, class->ranges[i].from - 1);
        gap_start = class->ranges[i].to + 1;
    }
    if (gap_start <= CODE_POINT_MAX) add_to_class(parser, &complement, gap_start, CODE_POINT_MAX);
    *class = complement;
}

/* Adds a copy of the class's characters within from..to, with code points shifted by `step`. */
static void add_case_shifted_ranges(
    struct regex_parser *parser, struct char_class *class, unsigned from, unsigned to, int step)
{
    for (size_t i = 0, count = class->range_count; i < count; i++) {
        struct char_range range = class->ranges[i];
        if (range.from < from) range.from = from;
        if (range.to > to) range.to = to;
        if (range.from <= range.to)
            add_to_class(parser, class, range.from + (unsigned)step, range.to + (unsigned)step);
    }
}

static void add_other_case_letters(struct regex_parser *parser, struct char_class *class)
{
    add_case_shifted_ranges(parser, class, 'a', 'z', -32);
    add_case_shifted_ranges(parser, class, 'A', 'Z', 32);
    merge_ranges(class);
}

/* Emits code that matches one character of the class. */
static void emit_class(struct regex_parser *parser, struct char_class *class)
{
    if (parser->ignores_case) add_other_case_letters(parser, class);
    merge_ranges(class);
    size_t code_start = parser->program->count;
    emit_ascii_set(parser, class);
    for (size_t i = 0; i < class->range_count && !parser->failed; i++) {
        unsigned from = class->ranges[i].from < 0x80 ? 0x80 : class->ranges[i].from;
        if (class->ranges[i].to >= from) emit_range(parser, code_start, from, class->ranges[i].to);
    }
    if (parser->program->count == code_start)
        syntax_error(parser, parser->pos, "the character class is empty");
}

static unsigned read_code_point(struct regex_parser *parser)
{
    unsigned lead_byte = (uint8_t)*parser->pos++;
    int extra_bytes = lead_byte < 0xc0 ? 0 : lead_byte < 0xe0 ? 1 : lead_byte < 0xf0 ? 2 : 3;
    unsigned code_point = extra_bytes ? lead_byte & (0x3fu >> extra_bytes) : lead_byte;
    for (; extra_bytes && parser->pos < parser->end; extra_bytes--)
        code_point = code_point << 6 | ((uint8_t)*parser->pos++ & 0x3f);
    return code_point;
}

/* Adds the class \d, \w or \s, or its uppercase complement. Returns false for any other letter. */
static bool add_shorthand_class(struct regex_parser *parser, struct char_class *class, char letter)
{
    struct char_class shorthand = {.range_count = 0};
    switch (tolower((unsigned char)letter)) {
    case 'd': add_to_class(parser, &shorthand, '0', '9'); break;
    case 'w':
        add_to_class(parser, &shorthand, '0', '9');
        add_to_class(parser, &shorthand, 'A', 'Z');
        add_to_class(parser, &shorthand, 'a', 'z');
        add_to_class(parser, &shorthand, '_', '_');
        break;
    case 's':
        add_to_class(parser, &shorthand, '\t', '\r');
        add_to_class(parser, &shorthand, ' ', ' ');
        break;
    default: return false;
    }
    if (isupper((unsigned char)letter)) negate_class(parser, &shorthand);
    for (size_t i = 0; i < shorthand.range_count; i++)
        add_to_class(parser, class, shorthand.ranges[i].from, shorthand.ranges[i].to);
    return true;
}

/* Reads the escape after a backslash, and returns its code point. */
static unsigned parse_escape(struct regex_parser *parser)
{
    const char *backslash = parser->pos - 1;
    if (parser->pos == parser->end) {
        syntax_error(parser, backslash, "expected a character after \\");
        return 0;
    }
    static const char letters[] = "nrtfv", bytes[] = "\n\r\t\f\v";
    const char *letter = memchr(letters, *parser->pos, sizeof letters - 1);
    if (letter) {
        parser->pos++;
        return (unsigned char)bytes[letter - letters];
    }
    if (isalnum((unsigned char)*parser->pos))
        syntax_error(parser, backslash, "the escape \\%c is not supported", *parser->pos);
    return read_code_point(parser);
}

static void parse_bracket(struct regex_parser *parser)
{
    const char *open_bracket = parser->pos - 1;
    struct char_class class = {.range_count = 0};
    bool is_negated = accept_symbol(parser, "^"), first = true;
    for (; !parser->failed && (first || !accept_symbol(parser, "]")); first = false) {
        if (parser->pos == parser->end) {
            syntax_error(parser, open_bracket, "this [ has no closing ]");
            return;
        }
        bool is_escaped = accept_symbol(parser, "\\");
        if (is_escaped && parser->pos < parser->end &&
            add_shorthand_class(parser, &class, *parser->pos)) {
            parser->pos++;
            continue;
        }
        unsigned from = is_escaped ? parse_escape(parser) : read_code_point(parser), to = from;
        if (parser->end - parser->pos >= 2 && parser->pos[0] == '-' && parser->pos[1] != ']') {
            parser->pos++;
            to = accept_symbol(parser, "\\") ? parse_escape(parser) : read_code_point(parser);
        }
        if (to < from)
            syntax_error(
                parser, open_bracket, "a range in this character class ends before it starts");
        add_to_class(parser, &class, from, to);
    }
    if (parser->ignores_case && is_negated) add_other_case_letters(parser, &class);
    if (is_negated) negate_class(parser, &class);
    if (!parser->failed) emit_class(parser, &class);
}

static void parse_group_name(struct regex_parser *parser, struct rec_group *group)
{
    const char *name_start = parser->pos,
               *end = memchr(name_start, '>', (size_t)(parser->end - name_start));
    if (!end || end == name_start) {
        syntax_error(parser, name_start, "a group name in the regular expression has no closing >");
        return;
    }
    group->name = (size_t)(name_start - parser->text);
    group->name_size = (size_t)(end - name_start);
    parser->pos = end + 1;
}

static void parse_group(struct regex_parser *parser)
{
    const char *open_paren = parser->pos - 1;
    struct rec_regex_program *program = parser->program;
    bool is_non_capturing = accept_symbol(parser, "?:"),
         named = !is_non_capturing && (accept_symbol(parser, "?<") || accept_symbol(parser, "?P<"));
    if (!is_non_capturing && !named && accept_symbol(parser, "?"))
        syntax_error(
            parser, open_paren, "unsupported group type: only (?: ) and (?<name> ) are supported");
    uint8_t index = (uint8_t)program->group_count;
    if (!is_non_capturing) {
        if (program->group_count == REC_REGEX_GROUPS_MAX)
            syntax_error(parser, open_paren, "too many groups");
        if (parser->failed) return;
        program->groups[program->group_count++] = (struct rec_group){0};
        if (named) parse_group_name(parser, &program->groups[index]);
        emit_instruction(
            parser, (struct rec_instruction){.op = REC_CODE_SAVE, .to = (uint8_t)(2 * index)});
    }
    parse_alternation(parser);
    if (!accept_symbol(parser, ")")) syntax_error(parser, open_paren, "this ( has no closing )");
    if (!is_non_capturing)
        emit_instruction(
            parser, (struct rec_instruction){.op = REC_CODE_SAVE, .to = (uint8_t)(2 * index + 1)});
}

static void parse_atom(struct regex_parser *parser)
{
    struct char_class class = {.range_count = 0};
    const char *atom_start = parser->pos;
    if (accept_symbol(parser, "(")) {
        parse_group(parser);
    } else if (accept_symbol(parser, "[")) {
        parse_bracket(parser);
    } else if (accept_symbol(parser, "^")) {
        emit_instruction(parser, (struct rec_instruction){.op = REC_CODE_BEGIN});
    } else if (accept_symbol(parser, "$")) {
        emit_instruction(parser, (struct rec_instruction){.op = REC_CODE_END});
    } else if (accept_symbol(parser, ".")) {
        add_to_class(parser, &class, '\n', '\n');
        negate_class(parser, &class);
        emit_class(parser, &class);
    } else if (strchr("*+?", *atom_start)) {
        syntax_error(parser, atom_start, "the quantifier %c has nothing to repeat", *atom_start);
    } else if (accept_symbol(parser, "\\")) {
        if (parser->pos < parser->end && add_shorthand_class(parser, &class, *parser->pos)) {
            parser->pos++;
        } else {
            unsigned code_point = parse_escape(parser);
            add_to_class(parser, &class, code_point, code_point);
        }
        emit_class(parser, &class);
    } else {
        unsigned code_point = read_code_point(parser);
        add_to_class(parser, &class, code_point, code_point);
        emit_class(parser, &class);
    }
}

static unsigned parse_repeat_count(struct regex_parser *parser)
{
    unsigned value = 0;
    while (parser->pos < parser->end && isdigit((unsigned char)*parser->pos) && value <= REPEAT_MAX)
        value = value * 10 + (unsigned)(*parser->pos++ - '0');
    return value;
}

/* Parses {2}, {2,} or {2,5}. Returns false if the brace is a literal character. */
static bool parse_repeat_range(
    struct regex_parser *parser, unsigned *min_count, unsigned *max_count)
{
    const char *saved_pos = parser->pos;
    if (!accept_symbol(parser, "{") || parser->pos == parser->end ||
        !isdigit((unsigned char)*parser->pos)) {
        parser->pos = saved_pos;
        return false;
    }
    *min_count = *max_count = parse_repeat_count(parser);
    if (accept_symbol(parser, ",")) {
        bool is_unbounded = parser->pos < parser->end && *parser->pos == '}';
        *max_count = is_unbounded ? REPEAT_UNBOUNDED : parse_repeat_count(parser);
        if (*max_count < *min_count)
            syntax_error(parser, saved_pos, "the maximum repeat count is less than the minimum");
    }
    if (!accept_symbol(parser, "}")) syntax_error(parser, saved_pos, "this { has no closing }");
    if (*min_count > REPEAT_MAX || (*max_count > REPEAT_MAX && *max_count != REPEAT_UNBOUNDED))
        syntax_error(parser, saved_pos, "a repeat count must be at most %d", REPEAT_MAX);
    return true;
}

static void append_instructions(
    struct regex_parser *parser, const struct rec_instruction *fragment, size_t size)
{
    struct rec_instruction *to = insert_code(parser, parser->program->count, size);
    if (to) memcpy(to, fragment, size * sizeof *fragment);
}

/* Repeats the code from `begin` on between `min_count` and `max_count` times. */
static void emit_repetition(
    struct regex_parser *parser, size_t begin, unsigned min_count, unsigned max_count, bool lazy)
{
    struct rec_regex_program *program = parser->program;
    size_t atom_length = program->count - begin;
    if (atom_length == 0) return;
    struct rec_instruction *fragment =
        myco_memdup(program->code + begin, atom_length * sizeof *fragment);
    program->count = begin;
    for (unsigned i = 0; i < min_count && !parser->failed; i++)
        append_instructions(parser, fragment, atom_length);
    if (max_count == REPEAT_UNBOUNDED) {
        size_t fork = program->count;
        append_instructions(parser, fragment, atom_length);
        insert_fork(parser, fork, 1, (long)atom_length + 2, lazy);
        emit_instruction(parser, (struct rec_instruction){.op = REC_CODE_JUMP,
                                     .target = (int16_t)(-(long)atom_length - 1)});
    }
    /* For x{m,n}, emits the n - m optional copies. Before each, a fork can skip all the rest. */
    for (unsigned remaining = max_count == REPEAT_UNBOUNDED ? 0 : max_count - min_count;
         remaining > 0 && !parser->failed; remaining--) {
        size_t fork = program->count;
        append_instructions(parser, fragment, atom_length);
        if ((atom_length + 1) * remaining <= REC_INSTRUCTIONS_MAX)
            insert_fork(parser, fork, 1, (long)((atom_length + 1) * remaining), lazy);
    }
    myco_free(fragment);
}

static void parse_quantified_atom(struct regex_parser *parser)
{
    size_t code_start = parser->program->count;
    const char *atom_start = parser->pos;
    parse_atom(parser);
    unsigned min_count, max_count;
    bool has_quantifier = false;
    while (!parser->failed && parser->pos < parser->end) {
        const char *quantifier = parser->pos;
        if (accept_symbol(parser, "*"))
            min_count = 0, max_count = REPEAT_UNBOUNDED;
        else if (accept_symbol(parser, "+"))
            min_count = 1, max_count = REPEAT_UNBOUNDED;
        else if (accept_symbol(parser, "?"))
            min_count = 0, max_count = 1;
        else if (!parse_repeat_range(parser, &min_count, &max_count))
            return;
        if (has_quantifier)
            syntax_error(parser, quantifier,
                "one quantifier cannot follow another; enclose the first "
                "in (?: )");
        if (*atom_start == '^' || *atom_start == '$')
            syntax_error(parser, quantifier, "a quantifier has nothing to repeat");
        bool lazy = accept_symbol(parser, "?");
        if (!parser->failed) emit_repetition(parser, code_start, min_count, max_count, lazy);
        has_quantifier = true;
    }
}

static void parse_sequence(struct regex_parser *parser)
{
    while (
        !parser->failed && parser->pos < parser->end && *parser->pos != '|' && *parser->pos != ')')
        parse_quantified_atom(parser);
}

/* Compiles a|b|c as FORK a; JUMP end; FORK b; JUMP end; c. Until the end is known, each JUMP holds
 * the distance back to the previous JUMP. */
static void parse_alternation(struct regex_parser *parser)
{
    if (++parser->depth > DEPTH_MAX)
        syntax_error(parser, parser->pos, "the pattern is nested too deeply");
    struct rec_regex_program *program = parser->program;
    size_t jump_index = 0;
    while (!parser->failed) {
        size_t begin = program->count;
        parse_sequence(parser);
        if (!accept_symbol(parser, "|")) break;
        insert_fork(parser, begin, 1, (long)(program->count - begin) + 2, false);
        size_t last = jump_index;
        jump_index = program->count;
        emit_instruction(parser, (struct rec_instruction){.op = REC_CODE_JUMP,
                                     .target = (int16_t)(last ? jump_index - last : 0)});
    }
    while (jump_index && !parser->failed) {
        size_t back = (size_t)program->code[jump_index].target;
        program->code[jump_index].target = (int16_t)(program->count - jump_index);
        jump_index = back ? jump_index - back : 0;
    }
    parser->depth--;
}

int rec_program_compile(
    struct rec_regex_program *program, struct myco_slice pattern, struct myco_err *err)
{
    const char *text = pattern.size ? pattern.data : "";
    struct regex_parser parser = {
        .program = program, .text = text, .pos = text, .end = text + pattern.size, .err = err};
    *program = (struct rec_regex_program){.group_count = 1};
    parser.ignores_case = accept_symbol(&parser, "(?i)");
    emit_instruction(&parser, (struct rec_instruction){.op = REC_CODE_SAVE, .to = 0});
    parse_alternation(&parser);
    if (parser.pos < parser.end) syntax_error(&parser, parser.pos, "this ) has no opening (");
    emit_instruction(&parser, (struct rec_instruction){.op = REC_CODE_SAVE, .to = 1});
    emit_instruction(&parser, (struct rec_instruction){.op = REC_CODE_MATCH});
    if (!parser.failed) return 0;
    rec_regex_program_free(program);
    return MYCO_EINVAL;
}

void rec_regex_program_free(struct rec_regex_program *program)
{
    myco_free(program->code);
    myco_free(program->sets);
    *program = (struct rec_regex_program){0};
}
