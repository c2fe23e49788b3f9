/* Completes a `mycorrizal` command line from the tables of commands and options. */

#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "cli/command.h"
#include "platform/file.h"
#include "sandbox/lua_files.h"

/* Completes a placeholder from --help (`hint`) with the installed files DIRECTORY/NAME + SUFFIX. */
static const struct value_source {
    const char *hint, *directory, *suffix;
} value_sources[] = {
    {"TOPOLOGY", "mycorrizal/policy/topology", ".lua"}, {"MODULE", "modules", "/init.lua"}};

struct completion_request {
    const char *partial_word;
    char prefix[64]; /* The start of the word, such as "--log=", or empty. */
};

static void offer_candidate(
    const struct completion_request *completion, const char *value, int size, const char *doc)
{
    char candidate[256];
    snprintf(candidate, sizeof candidate, "%s%.*s", completion->prefix, size, value);
    if (strncmp(candidate, completion->partial_word, strlen(completion->partial_word)) == 0)
        printf("%s%s%s\n", candidate, doc ? "\t" : "", doc ? doc : "");
}

static void offer_installed_files(
    const struct completion_request *completion, const struct value_source *source)
{
    char directory[MYCO_LUA_PATH_MAX + 64], path[sizeof directory + 320];
    uv_fs_t listing;
    uv_dirent_t entry;
    if (!myco_lua_installed_dir(path)) return;
    snprintf(directory, sizeof directory, "%.*s/%s", MYCO_LUA_PATH_MAX, path, source->directory);
    uv_fs_scandir(NULL, &listing, directory, 0, NULL); /* It sorts the names. */
    while (uv_fs_scandir_next(&listing, &entry) == 0) {
        int size = (int)strcspn(entry.name, ".");
        snprintf(path, sizeof path, "%s/%.*s%s", directory, size, entry.name, source->suffix);
        if (myco_os_check_access(path, 0) == 0) offer_candidate(completion, entry.name, size, NULL);
    }
    uv_fs_req_cleanup(&listing);
}

static void offer_value_completions(
    const struct completion_request *completion, const char *hint, const char *choices)
{
    for (size_t i = 0; hint && i < sizeof value_sources / sizeof *value_sources; i++)
        if (strcmp(value_sources[i].hint, hint) == 0)
            offer_installed_files(completion, &value_sources[i]);
    if (hint && (strncmp(hint, "FILE", 4) == 0 || strcmp(hint, "DIR") == 0)) printf("/\n");
    for (const char *cursor = choices; cursor && *cursor; cursor += cursor[0] == ',') {
        int size = (int)strcspn(cursor, ",");
        offer_candidate(completion, cursor, size, NULL);
        cursor += size;
    }
}

static void offer_options(
    const struct completion_request *completion, const struct myco_option *options)
{
    for (; options->name; options++) {
        char word[64];
        snprintf(word, sizeof word, "--%s", options->name);
        for (char *cursor = word; *cursor; cursor++)
            if (*cursor == '_') *cursor = '-';
        offer_candidate(completion, word, (int)sizeof word, options->doc);
    }
    offer_candidate(completion, "--help", 6, "show help");
}

/* Returns the option whose value is being completed (`--name VALUE` or `--name=VALUE`), or NULL. */
static const struct myco_option *find_pending_option(const struct myco_command *command, int count,
    char **words, struct completion_request *completion)
{
    const char *last_word = words[count - 1], *previous = count > 1 ? words[count - 2] : "";
    size_t name_size = strcspn(last_word, "=");
    if (strncmp(last_word, "--", 2) == 0 && last_word[name_size] == '=' &&
        name_size < sizeof completion->prefix - 1) {
        snprintf(
            completion->prefix, sizeof completion->prefix, "%.*s", (int)name_size + 1, last_word);
        char name[sizeof completion->prefix];
        snprintf(name, sizeof name, "%.*s", (int)name_size - 2, last_word + 2);
        return myco_options_find(command->options, name);
    }
    if (strncmp(previous, "--", 2) != 0 || strchr(previous, '=')) return NULL;
    const struct myco_option *option = myco_options_find(command->options, previous + 2);
    return option && option->type != MYCO_OPTION_BOOL ? option : NULL;
}

static void complete_line(const struct myco_command *command, int count, char **words,
    struct completion_request *completion)
{
    const struct myco_option *option = find_pending_option(command, count, words, completion);
    if (option)
        offer_value_completions(completion, option->value_hint, option->choices);
    else if (*completion->partial_word == '-')
        offer_options(completion, command->options);
    else
        offer_value_completions(completion, command->argument_name, NULL);
}

/* Describes a command by its summary, and a group by its subcommands, such as "list, verify". */
static void describe_command(const char *word, char *text, size_t size)
{
    char *name[] = {(char *)(uintptr_t)word};
    int words_used;
    struct myco_command_names words;
    const struct myco_command *command = myco_command_find(1, name, &words_used);
    size_t name_count = myco_command_names(word, &words), length = 0;
    if (command) snprintf(text, size, "%s", command->summary);
    for (size_t i = 0; i < name_count && length < size; i++)
        length +=
            (size_t)snprintf(text + length, size - length, "%s%s", i ? ", " : "", words.names[i]);
}

static void suggest_commands(const struct completion_request *completion, const char *group)
{
    struct myco_command_names words;
    size_t name_count = myco_command_names(group, &words);
    for (size_t i = 0; i < name_count; i++) {
        char doc[128] = "";
        if (!*group) describe_command(words.names[i], doc, sizeof doc);
        offer_candidate(completion, words.names[i], (int)strlen(words.names[i]), *doc ? doc : NULL);
    }
}

int myco_print_completions(int count, char **words)
{
    if (count < 1) return MYCO_EXIT_USAGE;
    struct completion_request completion = {.partial_word = words[count - 1]};
    int words_used = 0;
    bool is_help = strcmp(words[0], "help") == 0 && count > 1;
    count -= is_help;
    words += is_help;
    const struct myco_command *command = myco_command_find(count - 1, words, &words_used);
    if (command && !is_help) {
        complete_line(command, count - words_used, words + words_used, &completion);
    } else if (count == 1 && *completion.partial_word != '-') {
        suggest_commands(&completion, "");
        if (!is_help) offer_candidate(&completion, "help", 4, "show the help of a command");
    } else if (count == 1) {
        offer_candidate(&completion, "--help", 6, "show help");
        offer_candidate(&completion, "--version", 9, "print the version");
        offer_candidate(&completion, "--completion", 12, "print a shell completion script");
    } else if (count == 2 && strcmp(words[0], "--completion") == 0) {
        offer_value_completions(&completion, NULL, "bash,zsh,fish");
    } else if (count == 2) {
        suggest_commands(&completion, words[0]);
    }
    return MYCO_EXIT_OK;
}

int myco_print_completion_script(const char *shell)
{
    static const char *const shells[] = {"bash", "zsh", "fish"};
    char name[32], path[MYCO_LUA_PATH_MAX];
    struct myco_buf script = {0};
    struct myco_err err = {0};
    size_t shell_index = 0;
    while (shell_index < 3 && strcmp(shells[shell_index], shell) != 0) shell_index++;
    if (shell_index == 3) {
        myco_err(&err, MYCO_EINVAL, "--completion requires bash, zsh or fish");
        return myco_command_usage_error("", &err);
    }
    snprintf(name, sizeof name, "pulse/complete.%s", shell);
    int rc = myco_lua_file_read("", name, &script, path, &err);
    if (rc == 0) fwrite(script.data, 1, script.size, stdout);
    myco_buf_free(&script);
    return rc ? myco_perror(&err) : MYCO_EXIT_OK;
}
