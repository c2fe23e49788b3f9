/* Replacements for string.find(), match(), gmatch() and gsub(). Lua's own versions can backtrack
 * for hours without calling a hook, and recurse on the C stack as deeply as a pattern is long.
 * These check the clock, and keep their backtracking points in an array. */
#include <ctype.h>
#include <string.h>

#include "platform/text.h"
#include "redis/scripting/engine.h"

#define CAPTURES_MAX         32
#define BACKTRACK_DEPTH_MAX  200  /* a quantifier uses one backtrack point, and a capture two */
#define STEPS_PER_TIME_CHECK 4096 /* matching steps between checks of the time limit */

enum { CAPTURE_OPEN = -1, CAPTURE_POSITION = -2 }; /* special values of a capture's size */

struct backtrack_point {
    char kind; /* On backtracking, '*' repeats once less, '-' once more; '(' and ')' are undone. */
    const char *item, *pattern_next; /* the repeated item; the pattern after its quantifier */
    const char *text_at, *text_min;  /* text position last tried; for '*', the lowest one to try */
    int capture_index;
};

struct pattern_matcher {
    lua_State *L;
    const char *text, *text_end, *pattern, *pattern_end;
    const char *text_at, *pattern_at; /* the current positions */
    size_t steps_since_check;
    int capture_count, choice_count;
    struct {
        const char *text_at;
        ptrdiff_t size;
    } captures[CAPTURES_MAX];
    struct backtrack_point backtrack_stack[BACKTRACK_DEPTH_MAX];
};

static void charge_match_steps(struct pattern_matcher *matcher, size_t steps)
{
    matcher->steps_since_check += steps;
    if (matcher->steps_since_check < STEPS_PER_TIME_CHECK) return;
    matcher->steps_since_check = 0;
    engine_check_limits(matcher->L);
}

/* ── Items, which match one character ── */

static bool in_class(uint8_t byte, uint8_t letter)
{
    static int (*const tests[])(int) = {
        isalpha, iscntrl, isdigit, islower, ispunct, isspace, isupper, isalnum, isxdigit};
    static const char letters[] = "acdlpsuwxz";
    const char *class_letter = isalpha(letter) ? strchr(letters, tolower(letter)) : NULL;
    if (!class_letter) return byte == letter;
    bool is_member = *class_letter == 'z' ? byte == 0 : tests[class_letter - letters](byte) != 0;
    return is_member == (islower(letter) != 0);
}

/* Returns whether `byte` is in the set [set, end), which includes both brackets. */
static bool in_set(uint8_t byte, const char *set, const char *end)
{
    const uint8_t *cursor = (const uint8_t *)set + 1, *last = (const uint8_t *)end - 1;
    bool is_inclusive_set = *cursor != '^';
    for (cursor += !is_inclusive_set; cursor < last;) {
        int size = *cursor == '%' ? 2 : cursor + 2 < last && cursor[1] == '-' ? 3 : 1;
        if (size == 2 ? in_class(byte, cursor[1]) : cursor[0] <= byte && byte <= cursor[size - 1])
            return is_inclusive_set;
        cursor += size;
    }
    return !is_inclusive_set;
}

static const char *pattern_item_end(struct pattern_matcher *matcher, const char *item)
{
    const char *cursor = item + 1, *end = matcher->pattern_end;
    if (*item == '%' && cursor == end) luaL_error(matcher->L, "malformed pattern (ends with '%%')");
    if (*item != '[') return cursor + (*item == '%');
    const char *set_start = cursor += cursor < end && *cursor == '^'; /* A leading ] is literal. */
    while (cursor < end && (*cursor != ']' || cursor == set_start))
        cursor += *cursor == '%' ? 2 : 1;
    if (cursor >= end) luaL_error(matcher->L, "malformed pattern (missing ']')");
    return cursor + 1;
}

static bool item_matches(
    struct pattern_matcher *matcher, const char *at, const char *item, const char *end)
{
    charge_match_steps(matcher, (size_t)(end - item));
    if (at == matcher->text_end) return false;
    if (*item == '[') return in_set((uint8_t)*at, item, end);
    return *item == '%' ? in_class((uint8_t)*at, (uint8_t)item[1]) : *item == '.' || *item == *at;
}

/* ── Matching ── Each function consumes one pattern element, or returns false on a mismatch. */

static void push_choice(struct pattern_matcher *matcher, struct backtrack_point choice)
{
    if (matcher->choice_count == BACKTRACK_DEPTH_MAX) luaL_error(matcher->L, "pattern too complex");
    matcher->backtrack_stack[matcher->choice_count++] = choice;
}

static bool match_item(struct pattern_matcher *matcher)
{
    const char *pattern_item = matcher->pattern_at, *end = pattern_item_end(matcher, pattern_item),
               *from = matcher->text_at;
    char quantifier = end < matcher->pattern_end && *end && strchr("*+?-", *end) ? *end : 0;
    size_t count_max = quantifier == '-'                        ? 0
                       : quantifier == '*' || quantifier == '+' ? SIZE_MAX
                                                                : 1;
    const char *min_match_end = from + (!quantifier || quantifier == '+');
    for (; count_max && item_matches(matcher, matcher->text_at, pattern_item, end); count_max--)
        matcher->text_at++;
    matcher->pattern_at = end + (quantifier != 0);
    if (quantifier == '-' || matcher->text_at > min_match_end)
        push_choice(matcher, (struct backtrack_point){quantifier == '-' ? '-' : '*', pattern_item,
                                 matcher->pattern_at, matcher->text_at, min_match_end, 0});
    return matcher->text_at >= min_match_end;
}

static bool open_capture(struct pattern_matcher *matcher)
{
    bool is_position =
        matcher->pattern_at + 1 < matcher->pattern_end && matcher->pattern_at[1] == ')';
    if (matcher->capture_count == CAPTURES_MAX) luaL_error(matcher->L, "too many captures");
    matcher->captures[matcher->capture_count].text_at = matcher->text_at;
    matcher->captures[matcher->capture_count++].size =
        is_position ? CAPTURE_POSITION : CAPTURE_OPEN;
    matcher->pattern_at += 1 + is_position;
    push_choice(matcher, (struct backtrack_point){.kind = '('});
    return true;
}

static bool close_capture(struct pattern_matcher *matcher)
{
    int capture_index = matcher->capture_count - 1;
    while (capture_index >= 0 && matcher->captures[capture_index].size != CAPTURE_OPEN)
        capture_index--;
    if (capture_index < 0) return luaL_error(matcher->L, "invalid pattern capture");
    matcher->captures[capture_index].size =
        matcher->text_at - matcher->captures[capture_index].text_at;
    matcher->pattern_at++;
    push_choice(matcher, (struct backtrack_point){.kind = ')', .capture_index = capture_index});
    return true;
}

static bool match_balanced(struct pattern_matcher *matcher)
{
    const char *delimiters = matcher->pattern_at + 2;
    if (matcher->pattern_end - delimiters < 2) return luaL_error(matcher->L, "unbalanced pattern");
    matcher->pattern_at += 4;
    if (matcher->text_at == matcher->text_end || *matcher->text_at != delimiters[0]) return false;
    size_t depth = 1;
    for (matcher->text_at++; depth && matcher->text_at < matcher->text_end; matcher->text_at++) {
        depth = *matcher->text_at == delimiters[1] ? depth - 1
                                                   : depth + (*matcher->text_at == delimiters[0]);
        charge_match_steps(matcher, 1);
    }
    return depth == 0;
}

static bool match_frontier(struct pattern_matcher *matcher)
{
    const char *char_set = matcher->pattern_at + 2;
    if (char_set == matcher->pattern_end || *char_set != '[')
        return luaL_error(matcher->L, "missing '[' after '%%f' in pattern");
    matcher->pattern_at = pattern_item_end(matcher, char_set);
    charge_match_steps(matcher, (size_t)(matcher->pattern_at - char_set));
    uint8_t previous_char = matcher->text_at > matcher->text ? (uint8_t)matcher->text_at[-1] : 0;
    return !in_set(previous_char, char_set, matcher->pattern_at) &&
           in_set((uint8_t)*matcher->text_at, char_set, matcher->pattern_at);
}

static bool match_backreference(struct pattern_matcher *matcher)
{
    int capture_index = matcher->pattern_at[1] - '1';
    if (capture_index < 0 || capture_index >= matcher->capture_count ||
        matcher->captures[capture_index].size == CAPTURE_OPEN)
        return luaL_error(matcher->L, "invalid capture index");
    ptrdiff_t size = matcher->captures[capture_index].size;
    if (size < 0 || size > matcher->text_end - matcher->text_at) return false;
    charge_match_steps(matcher, (size_t)size / 16);
    matcher->pattern_at += 2;
    matcher->text_at += size;
    return memcmp(matcher->text_at - size, matcher->captures[capture_index].text_at,
               (size_t)size) == 0;
}

static bool match_next(struct pattern_matcher *matcher)
{
    const char *pattern_item = matcher->pattern_at;
    bool is_last = pattern_item + 1 == matcher->pattern_end;
    if (*pattern_item == '(') return open_capture(matcher);
    if (*pattern_item == ')') return close_capture(matcher);
    if (*pattern_item == '$' && is_last) {
        matcher->pattern_at++;
        return matcher->text_at == matcher->text_end;
    }
    if (*pattern_item != '%' || is_last) return match_item(matcher);
    if (pattern_item[1] == 'b') return match_balanced(matcher);
    if (pattern_item[1] == 'f') return match_frontier(matcher);
    return isdigit((uint8_t)pattern_item[1]) ? match_backreference(matcher) : match_item(matcher);
}

/* Resumes at the latest point that has an alternative. Returns false if there is none. */

static bool backtrack(struct pattern_matcher *matcher)
{
    for (; matcher->choice_count; matcher->choice_count--) {
        struct backtrack_point *choice = &matcher->backtrack_stack[matcher->choice_count - 1];
        if (choice->kind == '(') matcher->capture_count--;
        if (choice->kind == ')') matcher->captures[choice->capture_index].size = CAPTURE_OPEN;
        if (choice->kind == '*' && choice->text_at > choice->text_min)
            choice->text_at--;
        else if (choice->kind == '-' &&
                 item_matches(matcher, choice->text_at, choice->item, choice->pattern_next - 1))
            choice->text_at++;
        else
            continue;
        matcher->text_at = choice->text_at;
        matcher->pattern_at = choice->pattern_next;
        return true;
    }
    return false;
}

/* Returns whether the pattern matches at `from`. If so, `text_at` is the end of the match. */
static bool matches_at(struct pattern_matcher *matcher, const char *from)
{
    matcher->text_at = from;
    matcher->pattern_at = matcher->pattern;
    matcher->capture_count = matcher->choice_count = 0;
    for (charge_match_steps(matcher, 1); matcher->pattern_at < matcher->pattern_end;
         charge_match_steps(matcher, 1))
        if (!match_next(matcher) && !backtrack(matcher)) return false;
    return true;
}

static void init_matcher(struct pattern_matcher *matcher, lua_State *L, int text, int pattern)
{
    size_t string_size;
    matcher->L = L;
    matcher->steps_since_check = 0;
    matcher->text = luaL_checklstring(L, text, &string_size);
    matcher->text_end = matcher->text + string_size;
    matcher->pattern = luaL_checklstring(L, pattern, &string_size);
    matcher->pattern_end = matcher->pattern + string_size;
}

/* Skips a leading ^ in the pattern, and returns whether there was one. */
static bool take_anchor(struct pattern_matcher *matcher)
{
    bool is_anchored = *matcher->pattern == '^';
    matcher->pattern += is_anchored;
    return is_anchored;
}

/* Pushes a capture. If the pattern has no captures, capture 0 is the whole match. */
static void push_capture(const struct pattern_matcher *matcher, const char *from, int capture)
{
    lua_State *L = matcher->L;
    if (capture >= matcher->capture_count && capture)
        luaL_error(L, "invalid capture index");
    else if (!matcher->capture_count)
        lua_pushlstring(L, from, (size_t)(matcher->text_at - from));
    else if (matcher->captures[capture].size == CAPTURE_OPEN)
        luaL_error(L, "unfinished capture");
    else if (matcher->captures[capture].size == CAPTURE_POSITION)
        lua_pushinteger(L, matcher->captures[capture].text_at - matcher->text + 1);
    else
        lua_pushlstring(
            L, matcher->captures[capture].text_at, (size_t)matcher->captures[capture].size);
}

static int push_captures(const struct pattern_matcher *matcher, const char *from, int at_least)
{
    int result_count = matcher->capture_count ? matcher->capture_count : at_least;
    luaL_checkstack(matcher->L, result_count, "too many captures");
    for (int i = 0; i < result_count; i++) push_capture(matcher, from, i);
    return result_count;
}

/* Returns the start of the first match at or after `from`, or NULL. */
static const char *first_match(struct pattern_matcher *matcher, const char *from, bool anchored)
{
    for (; from <= matcher->text_end; from++) {
        if (matches_at(matcher, from)) return from;
        if (anchored) break;
    }
    return NULL;
}

/* Converts argument 3, a position from 1 or, if negative, from the end, to a pointer. */
static const char *start_position(const struct pattern_matcher *matcher)
{
    ptrdiff_t size = matcher->text_end - matcher->text,
              position = luaL_optinteger(matcher->L, 3, 1);
    if (position < 0) position += size + 1;
    return matcher->text + (position < 1 ? 0 : position > size ? size : position - 1);
}

static int string_find(lua_State *L)
{
    struct pattern_matcher matcher;
    init_matcher(&matcher, L, 1, 2);
    const char *match_start = start_position(&matcher);
    size_t pattern_size = (size_t)(matcher.pattern_end - matcher.pattern);
    if (lua_toboolean(L, 4) || !strpbrk(matcher.pattern, "^$*+?.([%-")) {
        match_start = myco_memmem(
            match_start, (size_t)(matcher.text_end - match_start), matcher.pattern, pattern_size);
        matcher.text_at = match_start ? match_start + pattern_size : NULL;
        matcher.capture_count = 0;
    } else {
        match_start = first_match(&matcher, match_start, take_anchor(&matcher));
    }
    lua_pushnil(L);
    if (!match_start) return 1;
    lua_pushinteger(L, match_start - matcher.text + 1);
    lua_pushinteger(L, matcher.text_at - matcher.text);
    return 2 + push_captures(&matcher, match_start, 0);
}

static int string_match(lua_State *L)
{
    struct pattern_matcher matcher;
    init_matcher(&matcher, L, 1, 2);
    const char *match_start =
        first_match(&matcher, start_position(&matcher), take_anchor(&matcher));
    lua_pushnil(L);
    return match_start ? push_captures(&matcher, match_start, 1) : 1;
}

/* The iterator of gmatch(). Its upvalues are the text, the pattern and the current offset. */
static int next_match(lua_State *L)
{
    struct pattern_matcher matcher;
    init_matcher(&matcher, L, lua_upvalueindex(1), lua_upvalueindex(2));
    const char *from =
        first_match(&matcher, matcher.text + lua_tointeger(L, lua_upvalueindex(3)), false);
    if (!from) return 0;
    lua_pushinteger(L, matcher.text_at - matcher.text + (matcher.text_at == from));
    lua_replace(L, lua_upvalueindex(3));
    return push_captures(&matcher, from, 1);
}

static int string_gmatch(lua_State *L)
{
    luaL_checkstring(L, 1);
    luaL_checkstring(L, 2);
    lua_settop(L, 2);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, next_match, 3);
    return 1;
}

/* Appends the replacement string in argument 3, with %0 to %9 replaced by the captures. */
static void expand_replacement(struct pattern_matcher *matcher, const char *from, luaL_Buffer *out)
{
    size_t template_size;
    const char *cursor = lua_tolstring(matcher->L, 3, &template_size),
               *end = cursor + template_size;
    for (charge_match_steps(matcher, template_size); cursor < end; cursor++) {
        bool is_escaped = *cursor == '%';
        cursor += is_escaped;
        if (!is_escaped || !isdigit((uint8_t)*cursor)) {
            luaL_addchar(out, *cursor);
        } else if (*cursor == '0') {
            luaL_addlstring(out, from, (size_t)(matcher->text_at - from));
        } else {
            push_capture(matcher, from, *cursor - '1');
            luaL_addvalue(out);
        }
    }
}

/* For gsub: appends the value from the function or table in argument 3, or the match if none. */
static void add_replacement(
    const struct pattern_matcher *matcher, const char *from, luaL_Buffer *out)
{
    lua_State *L = matcher->L;
    if (lua_istable(L, 3)) {
        push_capture(matcher, from, 0);
        lua_gettable(L, 3);
    } else {
        lua_pushvalue(L, 3);
        lua_call(L, push_captures(matcher, from, 1), 1);
    }
    if (lua_isstring(L, -1)) {
        luaL_addvalue(out);
        return;
    }
    if (lua_toboolean(L, -1))
        luaL_error(L, "invalid replacement value (a %s)", luaL_typename(L, -1));
    lua_pop(L, 1);
    luaL_addlstring(out, from, (size_t)(matcher->text_at - from));
}

static int string_gsub(lua_State *L)
{
    struct pattern_matcher matcher;
    luaL_Buffer out;
    init_matcher(&matcher, L, 1, 2);
    lua_Integer count = 0, count_max = luaL_optinteger(L, 4, matcher.text_end - matcher.text + 1);
    luaL_argcheck(L, lua_isstring(L, 3) || lua_istable(L, 3) || lua_isfunction(L, 3), 3,
        "string/function/table expected");
    bool is_anchored = take_anchor(&matcher);
    const char *copied_end = matcher.text, *next = matcher.text, *from;
    luaL_buffinit(L, &out);
    for (; count < count_max && !(is_anchored && count) &&
           (from = first_match(&matcher, next, is_anchored));
         count++) {
        luaL_addlstring(&out, copied_end, (size_t)(from - copied_end));
        if (lua_isstring(L, 3))
            expand_replacement(&matcher, from, &out);
        else
            add_replacement(&matcher, from, &out);
        copied_end = matcher.text_at;
        next = matcher.text_at + (matcher.text_at == from);
    }
    luaL_addlstring(&out, copied_end, (size_t)(matcher.text_end - copied_end));
    luaL_pushresult(&out);
    lua_pushinteger(L, count);
    return 2;
}

const luaL_Reg engine_pattern_functions[] = {{"find", string_find}, {"match", string_match},
    {"gmatch", string_gmatch}, {"gfind", string_gmatch}, {"gsub", string_gsub}, {NULL, NULL}};
