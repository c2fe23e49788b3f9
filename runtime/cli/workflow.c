/* The commands of `workflow`: their lines are read here, so that --help and completion come from the same tables as
 * everywhere, and mycorrizal.workflow.program does them. */
#include "cli/workflow.h"

#include <string.h>

#include "bridge/bridge.h"
#include "cli/program.h"

struct workflow_options {
    char *data, *from, *config, *control, *control_ca, *token_file, *connect, *note;
    uint64_t records, patience_ms;
    bool once, yes, json, prune, dry_run;
};

/* Options may stand before and behind the file. */
static int read_line(const struct myco_command *command, struct workflow_options *options, int argc,
    char **argv, const char **file, struct myco_option_set *given, struct myco_err *err)
{
    while (argc > 0) {
        int used = 0;
        int rc = myco_options_args(command->options, options, argc, argv, &used, given, err);
        if (rc) return rc;
        argc -= used;
        argv += used;
        if (argc == 0) break;
        if (!command->argument)
            return myco_err(err, MYCO_EINVAL, "it takes options alone, and no \"%.80s\"", *argv);
        if (*file) return myco_err(err, MYCO_EINVAL, "it takes one file, and no \"%.80s\"", *argv);
        *file = *argv++;
        argc--;
    }
    if (*file || !command->argument) return 0;
    return myco_err(err, MYCO_EINVAL, "%s is missing", command->argument);
}

/* What else a configuration says is for a node, and was checked by `mycorrizal check`. */
static int pass_over(const char *name, const char *value, struct myco_err *err, void *data)
{
    (void)name;
    (void)value;
    (void)err;
    (void)data;
    return 0;
}

/* "declared=", and what the configuration declares as Lua source. */
static int read_config(const char *file, struct myco_buf *word, struct myco_err *err)
{
    struct myco_buf declarations = {0};
    int rc = myco_bridge_config(file, pass_over, NULL, &declarations, err);
    if (rc == 0)
        myco_buf_printf(word, "declared=%.*s", (int)declarations.size, (char *)declarations.data);
    myco_buf_free(&declarations);
    return rc;
}

static int call_program(const struct myco_command *command, const struct workflow_options *options,
    const char *file, const struct myco_option_set *given, struct myco_err *err)
{
    struct myco_buf config = {0};
    int rc = options->config ? read_config(options->config, &config, err) : 0;
    if (rc) return rc;
    struct myco_program_call call = {.script = "workflow/program.lua",
        .options = options,
        .given = given,
        .argument = file ? file : ""};
    if (config.size > 0) {
        myco_buf_u8(&config, '\0');
        call.more = (const char *)config.data;
    }
    int status = myco_program_call(command, &call, err);
    myco_buf_free(&config);
    return status;
}

static int run(const struct myco_command *command, int argc, char **argv, struct myco_err *err)
{
    struct workflow_options options = {0};
    struct myco_option_set given = {{0}};
    const char *file = NULL;
    myco_options_init(command->options, &options);
    int rc = read_line(command, &options, argc, argv, &file, &given, err);
    if (rc == 0) rc = call_program(command, &options, file, &given, err);
    myco_options_release(command->options, &options);
    return rc;
}

#define AT(field) MYCO_OPTION_AT(struct workflow_options, field)
#define JSON_OPTION                                                                                \
    {                                                                                              \
        "json", MYCO_OPTION_BOOL, AT(json), .doc = "as JSON, for scripts"                          \
    }

#define CONFIG_OPTION                                                                              \
    {                                                                                              \
        "config", MYCO_OPTION_TEXT, AT(config),                                                    \
            .hint = "FILE.lua",                                                                    \
            .doc = "a node's configuration, whose connections the workflow may use"                \
    }

/* ── run ── */

static const struct myco_option run_options[] = {
    {"once", MYCO_OPTION_BOOL, AT(once),
        .doc = "end at the end of the input, rather than wait for more"},
    {"data", MYCO_OPTION_TEXT, AT(data), .hint = "DIR",
        .doc = "folder of positions and failed records", .shown = "NAME.myco beside the file"},
    CONFIG_OPTION,
    {"from", MYCO_OPTION_TEXT, AT(from), .hint = "start|now|TIME",
        .doc =
            "begin anew: at the start of the sources, with what comes from now on, or where it was "
            "then: 2026-12-24T10:00:00Z, or how long ago: 90m",
        .shown = "go on where it was"},
    {"yes", MYCO_OPTION_BOOL, AT(yes), .doc = "ask nothing"},
    {"patience", MYCO_OPTION_DURATION, AT(patience_ms), .initial = "30s",
        .doc = "with --once: how long a source or destination may be away"},
    {"json", MYCO_OPTION_BOOL, AT(json), .doc = "progress as JSON lines, on a terminal, too"}, {0}};

static int run_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_run_command, argc, argv, err);
}

const struct myco_command myco_workflow_run_command = {.name = "workflow run",
    .usage = "FILE.lua [OPTION…]",
    .summary = "move records as a file says",
    .doc = "Moves records from sources through steps to destinations, as the file says, until "
           "SIGINT or SIGTERM, of which a second one ends it at once; started again, it goes on "
           "where it was. Standard output belongs to the destination `stdout`; progress, log and "
           "summary go to standard error.\n\nExit status: 0, every record arrived; 1, some failed, "
           "or it could not go on; 2, the call or the file is wrong.",
    .options = run_options,
    .argument = "FILE.lua",
    .run = run_command};

/* ── try ── */

static const struct myco_option try_options[] = {
    {"records", MYCO_OPTION_U64, AT(records), .initial = "10", .min = 1, .max = 10000,
        .doc = "how many"},
    CONFIG_OPTION, JSON_OPTION, {0}};

static int try_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_try_command, argc, argv, err);
}

const struct myco_command myco_workflow_try_command = {.name = "workflow try",
    .usage = "FILE.lua [OPTION…]",
    .summary = "show real records before and after each step",
    .doc = "Reads the first records of the sources, and shows them before and after each step. "
           "Nothing is written, and no position moves.",
    .options = try_options,
    .argument = "FILE.lua",
    .run = try_command};

/* ── check, test, new ── */

static const struct myco_option json_options[] = {CONFIG_OPTION, JSON_OPTION, {0}};

static int check_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_check_command, argc, argv, err);
}

const struct myco_command myco_workflow_check_command = {.name = "workflow check",
    .usage = "FILE.lua [OPTION…]",
    .summary = "say all that is wrong with a workflow",
    .doc = "Says all that is wrong with a workflow, with file and line. Nothing is opened.",
    .options = json_options,
    .argument = "FILE.lua",
    .run = check_command};

static int test_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_test_command, argc, argv, err);
}

const struct myco_command myco_workflow_test_command = {.name = "workflow test",
    .usage = "FILE.lua [OPTION…]",
    .summary = "run the examples that a workflow bears",
    .doc = "Sends the records of each example through the steps, and compares what comes out:\n\n"
           "    examples = { { given = { { id = 1 } }, expect = { { id = 1, new = true } } } }",
    .options = json_options,
    .argument = "FILE.lua",
    .run = test_command};

static const struct myco_option no_options[] = {{0}};

static int new_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_new_command, argc, argv, err);
}

const struct myco_command myco_workflow_new_command = {.name = "workflow new",
    .usage = "FILE.lua",
    .summary = "write a first workflow by asking",
    .doc = "Asks for a source and a destination, and writes a workflow that runs.",
    .options = no_options,
    .argument = "FILE.lua",
    .run = new_command};

/* ── apply, list, export ── */

#define CONTROL_OPTIONS                                                                            \
    {"control", MYCO_OPTION_TEXT, AT(control), .hint = "URL",                                      \
        .doc = "a control plane, such as https://control.example",                                 \
        .shown = "a node of this machine"},                                                        \
        {"token_file", MYCO_OPTION_TEXT, AT(token_file), .hint = "FILE",                           \
            .doc = "a user's credential: the file that $PULSE_TOKEN names, unless you say"},       \
        {"control_ca", MYCO_OPTION_TEXT, AT(control_ca), .hint = "FILE",                           \
            .doc = "certificates to trust instead of the system's"},                               \
    {                                                                                              \
        "connect", MYCO_OPTION_TEXT, AT(connect),                                                  \
            .hint = "ADDRESS", .doc = "without --control: which node, as pulse has it"             \
    }

static const struct myco_option apply_options[] = {CONTROL_OPTIONS,
    {"prune", MYCO_OPTION_BOOL, AT(prune), .doc = "remove workflows that are not in the folder"},
    {"dry_run", MYCO_OPTION_BOOL, AT(dry_run), .doc = "only say what would change"},
    {"note", MYCO_OPTION_TEXT, AT(note), .hint = "TEXT", .doc = "why, for the history"},
    JSON_OPTION, {0}};

static int apply_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_apply_command, argc, argv, err);
}

const struct myco_command myco_workflow_apply_command = {.name = "workflow apply",
    .usage = "PATH [OPTION…]",
    .summary = "have a cluster run what a file or folder says",
    .doc = "Publishes a workflow, or a folder with all that a cluster is to have: workflows, and "
           "perhaps roles and policies, as `workflow export` writes it. The same again changes "
           "nothing, so CI may do it at each commit.",
    .options = apply_options,
    .argument = "PATH",
    .run = apply_command};

static const struct myco_option control_options[] = {CONTROL_OPTIONS, JSON_OPTION, {0}};

static int list_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_list_command, argc, argv, err);
}

const struct myco_command myco_workflow_list_command = {.name = "workflow list",
    .usage = "[OPTION…]",
    .summary = "show the workflows of a cluster",
    .doc = "Shows the workflows of a cluster: where they run, and how far they are.",
    .options = control_options,
    .run = list_command};

static int export_command(int argc, char **argv, struct myco_err *err)
{
    return run(&myco_workflow_export_command, argc, argv, err);
}

const struct myco_command myco_workflow_export_command = {.name = "workflow export",
    .usage = "DIR [OPTION…]",
    .summary = "write into a folder what a cluster has, for `apply`",
    .doc =
        "Writes all workflows that were published, roles, policies, and the names of connections: "
        "no secret. An empty cluster is as this one after `workflow apply DIR`.",
    .options = control_options,
    .argument = "DIR",
    .run = export_command};
