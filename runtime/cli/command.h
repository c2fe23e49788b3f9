/* Describes each subcommand of the `mycorrizal` program as data. Argument parsing, --help, shell
 * completion and usage errors are derived from that description. */
#pragma once

#include "base/option.h"

enum { MYCO_EXIT_OK = 0, MYCO_EXIT_FAILED = 1, MYCO_EXIT_USAGE = 2, MYCO_EXIT_INTERRUPTED = 130 };

struct myco_command {
    const char *name;    /* One or two words, such as "backup list". */
    const char *usage;   /* The synopsis after the name: "--data DIR [OPTION…]". */
    const char *summary; /* One line for the list of commands. */
    const char *doc;     /* The description that --help prints. */
    const struct myco_option *options;
    const char *argument_name; /* The positional argument's name, such as "FILE", or NULL. */
    bool forwards_args; /* The positional argument is a program, which gets all later arguments. */
    /* Runs the command. argv[0] is the first argument after the command's name. Returns the exit
     * status, or a negative code and a message in `err` for a usage error. */
    int (*run)(int argc, char **argv, struct myco_err *err);
};

extern const struct myco_command myco_run_command, myco_check_command, myco_recover_command,
    myco_backup_list_command, myco_backup_verify_command, myco_restore_command, myco_init_command,
    myco_token_command, myco_renew_command, myco_ca_prepare_command, myco_ca_switch_command,
    myco_ca_finish_command, myco_keygen_command;

/* The NULL-terminated list of all commands, defined in main.c. */
extern const struct myco_command *const myco_commands[];

/* Runs the command, or prints its help if the arguments request that. Returns the exit status. */
int myco_command_run(const struct myco_command *command, int argc, char **argv);
/* Parses the arguments into `object`, which already holds the defaults. Fails with EINVAL if an
 * option is invalid or missing, or if there is an extra argument. `given` may be NULL. */
int myco_command_parse(const struct myco_command *command, void *object, int argc, char **argv,
    struct myco_option_set *given, struct myco_err *err);
/* Prints a usage error for command `name` ("" for the program), and returns the exit status. */
int myco_command_usage_error(const char *name, const struct myco_err *err);
bool myco_command_is_help(const char *word);
void myco_command_print_help(const struct myco_command *command);

/* Finds the command that the first one or two words name, or returns NULL. Sets *used to 1 or 2. */
const struct myco_command *myco_command_find(int count, char **words, int *used);
#define MYCO_COMMAND_NAMES_MAX 32
struct myco_command_names {
    const char *names[MYCO_COMMAND_NAMES_MAX + 1]; /* NULL-terminated. */
    char storage[MYCO_COMMAND_NAMES_MAX][16];
};
/* Lists a group's subcommands, or all top-level names if `group` is "". Returns their number. */
size_t myco_command_names(const char *group, struct myco_command_names *words);
/* Prints the usage of a group's subcommands. Returns false if there is no such group. */
bool myco_command_print_group_help(const char *group);
/* Reports an unknown command, and suggests the closest name. Returns the exit status. */
int myco_command_report_unknown(int count, char **words);

/* ── Shell completion. The scripts pulse/complete.bash, .zsh and .fish call the program for it. ── */

/* Prints the completion script for a shell to source. Returns the exit status. */
int myco_print_completion_script(const char *shell);
/* Prints the completions of the last of `words`, which exclude the program name. Each line has a
 * candidate, and optionally a tab and a description. The line "/" requests path completion. */
int myco_print_completions(int count, char **words);
