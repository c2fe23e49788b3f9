/* The entry point of the `mycorrizal` program, which dispatches to a subcommand. */
#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "base/descriptors.h"
#include "bridge/bridge.h"
#include "cli/command.h"
#include "dependency_versions.h"
#include "module_commands.h"

#if __has_include("sim/sim.h")
#include "base/err.h"
#include "platform/process.h"
#include "platform/service.h"
#include "sim/sim.h"
#define HAS_SIMULATOR 1
#else
#define HAS_SIMULATOR 0
#endif

static const struct myco_option no_options[] = {{0}};

static int lua_command(int argc, char **argv, struct myco_err *err)
{
    if (argc < 1) return myco_err(err, MYCO_EINVAL, "the argument FILE is missing");
    return myco_bridge_main(argv[0], argc - 1, argv + 1);
}

static const struct myco_command myco_lua_command = {.name = "lua",
    .usage = "FILE [ARGUMENT…]",
    .summary = "run a Lua program that uses the `mycorrizal` library",
    .doc = "Runs a Lua program in which the modules `mycorrizal` and `luv` are available. If FILE "
           "is -, the program is read from standard input.",
    .options = no_options,
    .argument_name = "FILE",
    .forwards_args = true,
    .run = lua_command};

#if HAS_SIMULATOR
static const struct myco_command myco_sim_command = {.name = "sim",
    .usage = "[OPTION…]",
    .summary = "simulate a cluster with network and disk faults",
    .doc = "Simulates a cluster of complete nodes in virtual time, and injects network and disk "
           "faults. Checks that no acknowledged write is lost, that no two nodes hold the same "
           "leadership or lock at the same time, and that every history is linearizable. The same "
           "seed reproduces the same run exactly.",
    .options = myco_sim_options,
    .run = myco_sim_main};
#endif

const struct myco_command *const myco_commands[] = {&myco_run_command, &myco_check_command,
#if HAS_SIMULATOR
    &myco_sim_command, &myco_recover_command,
#endif
    &myco_backup_list_command, &myco_backup_verify_command, &myco_restore_command,
#ifdef MYCO_MODULE_COMMANDS
    MYCO_MODULE_COMMANDS,
#endif
    &myco_init_command, &myco_token_command, &myco_renew_command, &myco_ca_prepare_command,
    &myco_ca_switch_command, &myco_ca_finish_command, &myco_keygen_command, &myco_lua_command,
    NULL};

static int print_usage(FILE *file)
{
    int width = 0;
    for (size_t i = 0; myco_commands[i]; i++) {
        int size = (int)strlen(myco_commands[i]->name);
        if (size > width) width = size;
    }
    fprintf(file, "usage: mycorrizal COMMAND [OPTION…]\n\n");
    for (size_t i = 0; myco_commands[i]; i++) {
        fprintf(file, "  %-*s  %s\n", width, myco_commands[i]->name, myco_commands[i]->summary);
    }
    fprintf(file,
        "\n"
        "Run `mycorrizal COMMAND --help` for details, or `mycorrizal --version` for the version.\n"
        "With `--version --verbose`, it also prints the libraries that it was built with.\n"
        "Enable shell completion with: source <(mycorrizal --completion bash) (also zsh, fish).\n");
    return file == stdout ? MYCO_EXIT_OK : MYCO_EXIT_USAGE;
}

static int report_unknown_command(int count, char **words)
{
    int status = myco_command_report_unknown(count, words);
#ifndef MYCO_MODULE_COMMANDS
    fputs(
        "mycorrizal: this program has only the core's commands. For those of the modules, install "
        "a build without MYCO_CORE_ONLY.\n",
        stderr);
#endif
    return status;
}

static int dispatch_command(int count, char **words)
{
    int words_used = 0;
    const struct myco_command *command = myco_command_find(count, words, &words_used);
    if (command) return myco_command_run(command, count - words_used, words + words_used);
    if (count > 1 && myco_command_is_help(words[1]) && myco_command_print_group_help(words[0]))
        return MYCO_EXIT_OK;
    return report_unknown_command(count, words);
}

/* Implements `help COMMAND`, which is the same as `COMMAND --help`. */
static int run_help(int count, char **words)
{
    int words_used = 0;
    const struct myco_command *command = myco_command_find(count, words, &words_used);
    if (count == 0) return print_usage(stdout);
    if (command) myco_command_print_help(command);
    if (command || (count == 1 && myco_command_print_group_help(words[0]))) return MYCO_EXIT_OK;
    return report_unknown_command(count, words);
}

struct service_command {
    int count;
    char **words;
    int status;
};

static int run_service_command(void *data)
{
    struct service_command *command = data;
    return command->status = dispatch_command(command->count, command->words);
}

/* Implements `--service LOG_FILE COMMAND…`, with which Windows starts a service. */
static int run_service(int count, char **words)
{
    char error[MYCO_OS_SERVICE_ERROR_MAX];
    struct service_command command = {count - 1, words + 1, MYCO_EXIT_FAILED};
    if (count < 2 || (strcmp(words[1], "run") != 0 && strcmp(words[1], "daemon") != 0)) {
        fputs("usage: mycorrizal --service LOG_FILE run|daemon [OPTION…]\n", stderr);
        return MYCO_EXIT_USAGE;
    }
    if (!myco_os_service_run(words[0], run_service_command, &command, error))
        fprintf(stderr, "mycorrizal: %s\n", error);
    return command.status;
}

int main(int argc, char **argv)
{
    struct myco_err err;
    int rc = myco_os_program_init(&argc, &argv);
    if (rc == 0) rc = myco_os_start_reaper();
    if (rc) myco_err(&err, MYCO_EIO, "cannot start: %s", uv_strerror(rc));
    if (rc || myco_descriptors_ensure_standard(&err)) return myco_perror(&err);
    if (argc < 2) return print_usage(stderr);
    const char *first_arg = argv[1];
    if (myco_command_is_help(first_arg)) return print_usage(stdout);
    if (strcmp(first_arg, "help") == 0) return run_help(argc - 2, argv + 2);
    if (strcmp(first_arg, "--service") == 0) return run_service(argc - 2, argv + 2);
    if (strcmp(first_arg, "--complete") == 0) return myco_print_completions(argc - 2, argv + 2);
    if (strcmp(first_arg, "--completion") == 0)
        return myco_print_completion_script(argc > 2 ? argv[2] : "");
    if (strcmp(first_arg, "--version") != 0) return dispatch_command(argc - 1, argv + 1);
    printf("mycorrizal %s\n", myco_version());
    if (argc > 2 && strcmp(argv[2], "--verbose") == 0) fputs(MYCO_DEPENDENCY_VERSIONS, stdout);
    return MYCO_EXIT_OK;
}
