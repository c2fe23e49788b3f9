/* The `workflow` commands. Their arguments are parsed here, so that --help and shell completion use
 * the same option tables as all other commands. mycorrizal.workflow.cli.main implements them. */
#include <string.h>

#include "base/mem.h"
#include "bridge/bridge.h"
#include "cli/lua_commands.h"
#include "module_commands.h"

struct workflow_options {
    char *data_dir, *from, *config, *control, *control_ca, *token_file, *connect, *note;
    uint64_t record_count, timeout_ms;
    bool once, yes, json, prune, dry_run;
    const char **table_names; /* Arguments after the file; NULL if the command takes none. */
    size_t table_count;
};

/* Parses the command line. Options may appear before and after the file. */
static int parse_arguments(const struct myco_command *command, struct workflow_options *options,
    int argc, char **argv, const char **file, struct myco_option_set *given, struct myco_err *err)
{
    while (argc > 0) {
        int used = 0;
        int rc = myco_options_parse_args(command->options, options, argc, argv, &used, given, err);
        if (rc) return rc;
        argc -= used;
        argv += used;
        if (argc == 0) break;
        if (!command->argument_name)
            return myco_err(err, MYCO_EINVAL,
                "unexpected argument \"%.80s\": this command accepts only options", *argv);
        if (*file && !options->table_names)
            return myco_err(
                err, MYCO_EINVAL, "unexpected argument \"%.80s\": specify only one file", *argv);
        if (*file)
            options->table_names[options->table_count++] = *argv++;
        else
            *file = *argv++;
        argc--;
    }
    if (*file || !command->argument_name) return 0;
    return myco_err(err, MYCO_EINVAL, "the argument %s is missing", command->argument_name);
}

/* Option callback that skips the node options in a config file; `mycorrizal check` checks them. */
static int ignore_node_option(const char *name, const char *value, struct myco_err *err, void *data)
{
    (void)name;
    (void)value;
    (void)err;
    (void)data;
    return 0;
}

/* Appends "declared=" and the config file's declarations (such as connections), as Lua source. */
static int read_config(const char *file, struct myco_buf *out, struct myco_err *err)
{
    struct myco_buf declarations = {0};
    int rc = myco_bridge_read_config(file, ignore_node_option, NULL, &declarations, err);
    if (rc == 0)
        myco_buf_printf(out, "declared=%.*s", (int)declarations.size, (char *)declarations.data);
    myco_buf_free(&declarations);
    return rc;
}

static int call_lua_cli(const struct myco_command *command, const struct workflow_options *options,
    const char *file, const struct myco_option_set *given, struct myco_err *err)
{
    struct myco_buf config = {0};
    int rc = options->config ? read_config(options->config, &config, err) : 0;
    if (rc) return rc;
    struct myco_lua_command_call call = {.script_name = "mycorrizal/workflow/cli/main.lua",
        .options = options,
        .given = given,
        .positional_argument = file ? file : "",
        .tables = options->table_names,
        .table_count = options->table_count};
    if (config.size > 0) {
        myco_buf_u8(&config, '\0');
        call.extra_argument = (const char *)config.data;
    }
    int status = myco_lua_command_call(command, &call);
    myco_buf_free(&config);
    return status;
}

static int run_subcommand(
    const struct myco_command *command, int argc, char **argv, struct myco_err *err)
{
    struct workflow_options options = {0};
    struct myco_option_set given_options = {{0}};
    const char *file = NULL;
    myco_options_set_defaults(command->options, &options);
    if (command == &myco_workflow_verify_command || command == &myco_workflow_resync_command)
        options.table_names = myco_alloc(((size_t)argc + 1) * sizeof *options.table_names);
    int rc = parse_arguments(command, &options, argc, argv, &file, &given_options, err);
    if (rc == 0) rc = call_lua_cli(command, &options, file, &given_options, err);
    myco_options_release(command->options, &options);
    myco_free(options.table_names);
    return rc;
}

#define AT(field) MYCO_OPTION_AT(struct workflow_options, field)
#define JSON_OPTION                                                                                \
    {                                                                                              \
        "json", MYCO_OPTION_BOOL, AT(json), .doc = "print the output as JSON"                      \
    }

#define CONFIG_OPTION                                                                              \
    {                                                                                              \
        "config", MYCO_OPTION_TEXT, AT(config),                                                    \
            .value_hint = "FILE.lua",                                                              \
            .doc = "node configuration file whose connections the workflow may use"                \
    }

static const struct myco_option run_options[] = {
    {"once", MYCO_OPTION_BOOL, AT(once),
        .doc = "exit at the end of the input instead of waiting for more"},
    {"data", MYCO_OPTION_TEXT, AT(data_dir), .value_hint = "DIR",
        .doc = "directory for source positions and failed records",
        .default_help = "NAME.myco next to the workflow file"},
    CONFIG_OPTION,
    {"from", MYCO_OPTION_TEXT, AT(from), .value_hint = "start|now|TIME",
        .doc = "where to start reading: 'start' (the beginning of the sources), 'now', a time such "
               "as 2026-12-24T10:00:00Z, or an age such as 90m",
        .default_help = "resume from the saved position"},
    {"yes", MYCO_OPTION_BOOL, AT(yes), .doc = "do not ask for confirmation"},
    {"patience", MYCO_OPTION_DURATION, AT(timeout_ms), .default_text = "30s",
        .doc = "with --once, how long to wait for an unreachable source or destination"},
    {"json", MYCO_OPTION_BOOL, AT(json), .doc = "print progress as JSON lines, even on a terminal"},
    {0}};

static int run_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_run_command, argc, argv, err);
}

const struct myco_command myco_workflow_run_command = {.name = "workflow run",
    .usage = "FILE.lua [OPTION…]",
    .summary = "run a workflow from a file",
    .doc = "Runs the workflow in FILE.lua, which moves records from sources through steps to "
           "destinations. SIGINT or SIGTERM stops it gracefully, and a second signal stops it "
           "immediately. After a restart, it resumes from its saved position. Only the workflow's "
           "`stdout` destination writes to standard output. Progress, the log and the summary are "
           "written to standard error.\n\n"
           "Exit status: 0 if every record was delivered; 1 if some records failed, a table is "
           "paused or the workflow could not continue; 2 if the arguments or the file are invalid.",
    .options = run_options,
    .argument_name = "FILE.lua",
    .run = run_command};

static const struct myco_option try_options[] = {
    {"records", MYCO_OPTION_U64, AT(record_count), .default_text = "10", .min = 1, .max = 10000,
        .doc = "number of records to read"},
    CONFIG_OPTION, JSON_OPTION, {0}};

static int run_try_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_try_command, argc, argv, err);
}

const struct myco_command myco_workflow_try_command = {.name = "workflow try",
    .usage = "FILE.lua [OPTION…]",
    .summary = "show real records before and after each step",
    .doc = "Reads the first records of the sources, and shows them before and after each step. "
           "Nothing is written, and the saved positions do not change.",
    .options = try_options,
    .argument_name = "FILE.lua",
    .run = run_try_command};

#define DATA_DIR_OPTION                                                                            \
    {                                                                                              \
        "data", MYCO_OPTION_TEXT, AT(data_dir),                                                    \
            .value_hint = "DIR",                                                                   \
            .doc = "data directory that `workflow run` uses for this workflow",                    \
            .default_help = "NAME.myco next to the workflow file"                                  \
    }

static const struct myco_option verify_options[] = {DATA_DIR_OPTION, CONFIG_OPTION,
    {"patience", MYCO_OPTION_DURATION, AT(timeout_ms), .default_text = "30s",
        .doc = "how long to wait for a destination that is behind and receives no changes"},
    JSON_OPTION, {0}};

static int verify_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_verify_command, argc, argv, err);
}

const struct myco_command myco_workflow_verify_command = {.name = "workflow verify",
    .usage = "FILE.lua [TABLE…] [OPTION…]",
    .summary = "compare a synced database with its source",
    .doc = "Compares the tables of a change data capture (CDC) source with those of its "
           "postgres, mysql and sqlite destinations, by checksums. The command only reads. The "
           "workflow can keep running, and the source can keep changing: rows that differ are "
           "checked again after the destination has caught up.\n\n"
           "Exit status: 0 if all tables are equal; 1 if a table differs or is paused; 2 if the "
           "arguments or the file are invalid; 3 if no table differs, but a table could not be "
           "compared.",
    .options = verify_options,
    .argument_name = "FILE.lua",
    .run = verify_command};

static const struct myco_option resync_options[] = {DATA_DIR_OPTION, CONFIG_OPTION, {0}};

static int resync_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_resync_command, argc, argv, err);
}

const struct myco_command myco_workflow_resync_command = {.name = "workflow resync",
    .usage = "FILE.lua TABLE [OPTION…]",
    .summary = "copy one table of a synced database again",
    .doc = "Makes `workflow run` copy TABLE again and replace its rows in the destinations. A "
           "running workflow starts the copy within seconds, and a stopped one when it next runs. "
           "The command does not wait for the copy.\n\n"
           "Exit status: 0 if the request was stored; 1 if it could not be stored; 2 if the "
           "arguments or the file are invalid.",
    .options = resync_options,
    .argument_name = "FILE.lua",
    .run = resync_command};

static const struct myco_option finish_options[] = {DATA_DIR_OPTION, CONFIG_OPTION,
    {"dry_run", MYCO_OPTION_BOOL, AT(dry_run),
        .doc = "print the SQL statements without waiting, changing or verifying anything"},
    {"patience", MYCO_OPTION_DURATION, AT(timeout_ms), .default_text = "30s",
        .doc = "how long to wait for a destination that is behind and receives no changes"},
    JSON_OPTION, {0}};

static int finish_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_finish_command, argc, argv, err);
}

const struct myco_command myco_workflow_finish_command = {.name = "workflow finish",
    .usage = "FILE.lua [OPTION…]",
    .summary = "prepare a synced database for the cut-over",
    .doc = "Waits until the postgres, mysql and sqlite destinations have caught up with a "
           "postgres-changes or mysql-changes source. If the workflow is stopped, the command runs "
           "it until then. It then gives the destination tables the source's column types, "
           "defaults, indexes, constraints and sequences, verifies all rows, and lists what it "
           "could not translate, such as views and triggers. The command is idempotent, and can be "
           "interrupted and run again.\n\n"
           "Exit status: 0 if all statements succeeded and all tables are equal; 1 if a statement "
           "failed or a table differs; 2 if the arguments or the file are invalid; 3 if a "
           "destination did not catch up, or could not be read or compared.",
    .options = finish_options,
    .argument_name = "FILE.lua",
    .run = finish_command};

static const struct myco_option json_options[] = {CONFIG_OPTION, JSON_OPTION, {0}};

static int check_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_check_command, argc, argv, err);
}

const struct myco_command myco_workflow_check_command = {.name = "workflow check",
    .usage = "FILE.lua [OPTION…]",
    .summary = "validate a workflow file",
    .doc = "Reports all errors in a workflow file, with file names and line numbers. Does not "
           "connect to any source or destination.",
    .options = json_options,
    .argument_name = "FILE.lua",
    .run = check_command};

static int test_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_test_command, argc, argv, err);
}

const struct myco_command myco_workflow_test_command = {.name = "workflow test",
    .usage = "FILE.lua [OPTION…]",
    .summary = "run the examples in a workflow file",
    .doc = "Sends the records of each example through the steps, and compares the output with the "
           "expected records:\n\n"
           "  examples = { { given = { { id = 1 } }, expect = { { id = 1, new = true } } } }",
    .options = json_options,
    .argument_name = "FILE.lua",
    .run = test_command};

static const struct myco_option no_options[] = {{0}};

static int workflow_new_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_new_command, argc, argv, err);
}

const struct myco_command myco_workflow_new_command = {.name = "workflow new",
    .usage = "FILE.lua",
    .summary = "create a workflow file interactively",
    .doc = "Prompts for a source and a destination, and writes a working workflow file.",
    .options = no_options,
    .argument_name = "FILE.lua",
    .run = workflow_new_command};

#define CONTROL_OPTIONS                                                                            \
    {"control", MYCO_OPTION_TEXT, AT(control), .value_hint = "URL",                                \
        .doc = "URL of a control plane, such as https://control.example",                          \
        .default_help = "connect to a node on this machine"},                                      \
        {"token_file", MYCO_OPTION_TEXT, AT(token_file), .value_hint = "FILE",                     \
            .doc =                                                                                 \
                "file that contains the user's token (default: the file named by $PULSE_TOKEN)"},  \
        {"control_ca", MYCO_OPTION_TEXT, AT(control_ca), .value_hint = "FILE",                     \
            .doc = "CA certificates to trust instead of the system's"},                            \
    {                                                                                              \
        "connect", MYCO_OPTION_TEXT, AT(connect),                                                  \
            .value_hint = "ADDRESS",                                                               \
            .doc = "address of the node to connect to if --control is not given, in the format "   \
                   "of `pulse --connect`"                                                          \
    }

static const struct myco_option apply_options[] = {CONTROL_OPTIONS,
    {"prune", MYCO_OPTION_BOOL, AT(prune), .doc = "remove workflows that are not in the directory"},
    {"dry_run", MYCO_OPTION_BOOL, AT(dry_run),
        .doc = "show what would change without changing anything"},
    {"note", MYCO_OPTION_TEXT, AT(note), .value_hint = "TEXT",
        .doc = "reason for the change, recorded in the history"},
    JSON_OPTION, {0}};

static int apply_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_apply_command, argc, argv, err);
}

const struct myco_command myco_workflow_apply_command = {.name = "workflow apply",
    .usage = "PATH [OPTION…]",
    .summary = "deploy a workflow file or directory to a cluster",
    .doc = "Publishes one workflow, or a directory of workflows with optional roles and policies, "
           "in the layout that `workflow export` writes. The command is idempotent, so CI can run "
           "it on every commit.",
    .options = apply_options,
    .argument_name = "PATH",
    .run = apply_command};

static const struct myco_option control_options[] = {CONTROL_OPTIONS, JSON_OPTION, {0}};

static int list_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_list_command, argc, argv, err);
}

const struct myco_command myco_workflow_list_command = {.name = "workflow list",
    .usage = "[OPTION…]",
    .summary = "list the workflows of a cluster",
    .doc = "Lists the workflows of a cluster, with the nodes that run them and their progress.",
    .options = control_options,
    .run = list_command};

static int workflow_export_command(int argc, char **argv, struct myco_err *err)
{
    return run_subcommand(&myco_workflow_export_command, argc, argv, err);
}

const struct myco_command myco_workflow_export_command = {.name = "workflow export",
    .usage = "DIR [OPTION…]",
    .summary = "export a cluster's workflows to a directory for `apply`",
    .doc = "Writes all published workflows, roles, policies and connection names to DIR. Secrets "
           "are not exported. To copy the export to an empty cluster, run `workflow apply DIR`.",
    .options = control_options,
    .argument_name = "DIR",
    .run = workflow_export_command};
