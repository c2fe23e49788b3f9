/* Parses options from a specification string or the command line, and formats them for --help. */
#include <stdio.h>
#include <string.h>

#include "base/assert.h"
#include "base/option.h"
#include "base/word_wrap.h"

#define OPTION_NAME_MAX 48
#define VALUE_SIZE_MAX  4096

bool myco_option_set_has(const struct myco_option_set *set, size_t position)
{
    MYCO_ASSERT(position < 256);
    return (set->bits[position / 64] >> (position % 64) & 1) != 0;
}

bool myco_option_set_add(struct myco_option_set *set, size_t position)
{
    bool is_new = !myco_option_set_has(set, position);
    set->bits[position / 64] |= UINT64_C(1) << (position % 64);
    return is_new;
}

/* Copies `size` bytes as a string, truncated to fit. A truncated one later fails validation. */
static void copy_truncated(char *to, size_t to_size, const char *from, size_t size)
{
    if (size >= to_size) size = to_size - 1;
    memcpy(to, from, size);
    to[size] = '\0';
}

static int next_pair(const char **spec, char name[OPTION_NAME_MAX], char value[VALUE_SIZE_MAX + 1],
    struct myco_err *err)
{
    size_t name_size = strcspn(*spec, "= ");
    copy_truncated(name, OPTION_NAME_MAX, *spec, name_size);
    if ((*spec)[name_size] != '=') {
        return myco_err(err, MYCO_EINVAL, "\"%s\" has no value: write %s=VALUE", name, name);
    }
    const char *value_start = *spec + name_size + 1;
    bool is_quoted = *value_start == '"';
    if (is_quoted) value_start++;
    size_t value_size = strcspn(value_start, is_quoted ? "\"" : " ");
    copy_truncated(value, VALUE_SIZE_MAX + 1, value_start, value_size);
    value_start += value_size;
    if (is_quoted && *value_start++ != '"') {
        return myco_err(err, MYCO_EINVAL, "option %s: the closing quote is missing", name);
    }
    if (*value_start != '\0' && *value_start != ' ') {
        return myco_err(err, MYCO_EINVAL, "option %s: a space is missing after its value", name);
    }
    *spec = value_start;
    return 0;
}

int myco_options_parse_spec(
    const struct myco_option *options, void *object, const char *spec, struct myco_err *err)
{
    char name[OPTION_NAME_MAX], value[VALUE_SIZE_MAX + 1];
    struct myco_option_set seen = {{0}};
    if (spec == NULL) return 0;
    for (spec += strspn(spec, " "); *spec != '\0'; spec += strspn(spec, " ")) {
        int result = next_pair(&spec, name, value, err);
        if (result < 0) return result;
        const struct myco_option *option = myco_options_find(options, name);
        if (option != NULL && !myco_option_set_add(&seen, (size_t)(option - options))) {
            return myco_err(err, MYCO_EINVAL, "option %s is given twice", name);
        }
        result = myco_options_set(options, object, name, value, err);
        if (result < 0) return result;
    }
    return 0;
}

struct arg_parser {
    const struct myco_option *options;
    void *target_struct;
    struct myco_option_set *given;
};

/* Sets an option from the command line. Repeating a list option appends to the list. */
static int set_arg(struct arg_parser *args, const struct myco_option *option, const char *arg,
    const char *value, struct myco_err *err)
{
    bool is_repeated = !myco_option_set_add(args->given, (size_t)(option - args->options));
    int result = myco__option_set(option, args->target_struct, value, is_repeated, err);
    if (result < 0) myco_err_wrap(err, result, "%.*s", (int)strcspn(arg, "="), arg);
    return result;
}

static bool is_bool(const struct myco_option *option)
{
    return option != NULL && option->type == MYCO_OPTION_BOOL;
}

/* Parses one argument, and sets *took_next if it consumes `next` as the value. */
static int parse_arg(struct arg_parser *args, const char *arg, const char *next, bool *took_next,
    struct myco_err *err)
{
    if (arg[1] != '-') {
        return myco_err(
            err, MYCO_EINVAL, "unexpected argument %.40s: options start with two dashes", arg);
    }
    const char *name = arg + 2;
    size_t name_size = strcspn(name, "=");
    const struct myco_option *option = myco__option_find(args->options, name, name_size),
                             *negated = NULL;
    if (name[name_size] == '=' && option != NULL) {
        return set_arg(args, option, arg, name + name_size + 1, err);
    }
    if (name[name_size] == '\0' && strncmp(name, "no-", 3) == 0) {
        negated = myco__option_find(args->options, name + 3, name_size - 3);
    }
    if (option == NULL && is_bool(negated)) return set_arg(args, negated, arg, "false", err);
    if (option == NULL) {
        char shown[OPTION_NAME_MAX];
        copy_truncated(shown, sizeof shown, name, name_size);
        return myco__option_report_unknown(args->options, shown, "--", err);
    }
    if (is_bool(option)) return set_arg(args, option, arg, "true", err);
    if (next == NULL) return myco_err(err, MYCO_EINVAL, "%s requires a value", arg);
    *took_next = true;
    return set_arg(args, option, arg, next, err);
}

int myco_options_parse_args(const struct myco_option *options, void *object, int argc, char **argv,
    int *used, struct myco_option_set *given, struct myco_err *err)
{
    struct arg_parser args = {.options = options, .target_struct = object, .given = given};
    int arg_index = 0, result = 0;
    while (arg_index < argc && argv[arg_index][0] == '-' && result == 0) {
        const char *arg = argv[arg_index++];
        if (strcmp(arg, "--") == 0) break;
        bool took_next = false;
        result = parse_arg(&args, arg, arg_index < argc ? argv[arg_index] : NULL, &took_next, err);
        arg_index += took_next;
    }
    *used = arg_index;
    return result;
}

#define HELP_COLUMN 26

static const char *value_placeholder(const struct myco_option *option)
{
    if (option->value_hint != NULL) return option->value_hint;
    switch (option->type) {
    case MYCO_OPTION_TEXT: return "TEXT";
    case MYCO_OPTION_LIST: return "A,B,…";
    case MYCO_OPTION_CHOICE_TEXT:
    case MYCO_OPTION_CHOICE: return "WORD";
    case MYCO_OPTION_BOOL: return "";
    case MYCO_OPTION_U64: return "NUMBER";
    case MYCO_OPTION_DURATION: return "DURATION";
    case MYCO_OPTION_SIZE: return "SIZE";
    }
    return "";
}

void myco_options_help(const struct myco_option *options, struct myco_buf *text)
{
    for (; options->name != NULL; options++) {
        char left[OPTION_NAME_MAX * 2];
        const char *hint = value_placeholder(options);
        snprintf(left, sizeof left, "  --%s%s%s", options->name, *hint != '\0' ? " " : "", hint);
        for (char *at = left + 4; *at != '\0' && *at != ' '; at++) {
            if (*at == '_') *at = '-';
        }
        size_t width = myco_text_width(left, strlen(left));
        if (width + 2 > HELP_COLUMN) {
            myco_buf_printf(text, "%s\n%*s", left, HELP_COLUMN, "");
        } else {
            myco_buf_printf(text, "%s%*s", left, (int)(HELP_COLUMN - width), "");
        }
        const char *shown =
            options->default_help != NULL ? options->default_help : options->default_text;
        if (shown == NULL) shown = options->implied_default;
        struct myco_buf description = {0};
        myco_buf_printf(&description, "%s", options->doc);
        if (options->choices != NULL) myco_buf_printf(&description, ": %s", options->choices);
        if (shown != NULL) myco_buf_printf(&description, " (default: %s)", shown);
        myco_buf_u8(&description, '\0');
        if (!description.failed) myco_word_wrap(text, (const char *)description.data, HELP_COLUMN);
        myco_buf_printf(text, "\n");
        myco_buf_free(&description);
    }
}
