/* Runs a node as a standalone program. This file is also an example of how to embed a node.
 *
 *     read options -> catch requests -> myco_open -> wait until ready, report it on stdout
 *                  -> reload at each request, until a stop request -> myco_close
 *
 * The exit status is 0 after a stop request, and 1 if the node could not start, could not hand over its
 * data, or had a hung disk at shutdown. It is 2 for an invalid option or configuration, and 130 if
 * a second stop request arrived during the shutdown. */
#include "cli/run.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "base/hash.h"
#include "base/json.h"
#include "base/mem.h"
#include "bridge/bridge.h"
#include "cli/environment_variables.h"
#include "cli/init_and_token.h"
#include "node/node.h"
#include "node/object_store_open.h"
#include "node/seed_addresses.h"
#include "node/shutdown_watchdog.h"
#include "platform/memory.h"
#include "platform/process.h"
#include "platform/sigpipe.h"
#include "platform/stop_request.h"

#define READY_POLL_MS   100  /* How often requests are checked until the node is ready. */
#define MODULE_WAIT_MS  1000 /* How long starting modules can delay the ready line. */
#define HEALTH_CHECK_MS 3000 /* The interval between checks of the node's health and memory. */

/* Begins Lua source that runs the config file's `declarations` and stores the resulting table in
 * the local `declared`, so that code for command-line options can add to it. */
static void begin_declarations(struct myco_buf *chunk, const struct myco_buf *declarations)
{
    myco_buf_printf(chunk, "local declared = (function(...)\n");
    myco_buf_bytes(chunk, declarations->data, declarations->size);
    myco_buf_printf(chunk, "\nend)(...) or {}\ndeclared.modules = declared.modules or {}\n");
}

static void finish_lua_declarations_chunk(struct myco_buf *chunk, struct myco_buf *declarations)
{
    myco_buf_printf(chunk, "return declared\n");
    myco_buf_move(declarations, chunk);
}

static void add_module_declarations(struct myco_buf *declarations, const char *modules)
{
    struct myco_buf lua_source = {0};
    begin_declarations(&lua_source, declarations);
    while (*modules != '\0') {
        size_t size = strcspn(modules, ",");
        myco_buf_printf(
            &lua_source, "table.insert(declared.modules, \"%.*s\")\n", (int)size, modules);
        modules += size + (modules[size] == ',');
    }
    finish_lua_declarations_chunk(&lua_source, declarations);
}

/* Adds the `daemon` module to the Lua configuration. The validated options need no escaping. */
static void declare_daemon(struct myco_buf *declarations, const struct myco_run_options *options)
{
    struct myco_buf lua_source = {0};
    begin_declarations(&lua_source, declarations);
    myco_buf_printf(&lua_source,
        "table.insert(declared.modules, { \"daemon\", control = \"%s\", token = \"%s\", ca = "
        "\"%s\" })\n"
        "declared.workflows = declared.workflows or {}\n"
        "declared.workflows.published = declared.workflows.published or \"connections\"\n",
        options->control_url, options->token ? options->token : "",
        options->control_plane_ca ? options->control_plane_ca : "");
    finish_lua_declarations_chunk(&lua_source, declarations);
}

struct run_context {
    int argc;
    char **argv;
    struct myco_run_options options;
};

static int read_overrides(
    struct myco_run_options *options, int argc, char **argv, struct myco_err *err)
{
    int rc =
        myco_command_parse(&myco_run_command, options, argc, argv, &options->on_command_line, err);
    if (rc < 0) return rc;
    return myco_environment_read_options(
        myco_run_options, options, &options->on_command_line, &options->in_environment, err);
}

/* Reads the command line and the environment twice: first to find the configuration file, and then
 * to override the file's settings. On an error in that file, sets *in_file. */
static int load_options(struct myco_run_options *options, struct myco_buf *declarations, int argc,
    char **argv, bool *in_file, struct myco_err *err)
{
    int rc = read_overrides(options, argc, argv, err);
    if (rc < 0) return rc;
    if (options->config != NULL) {
        char *file = options->config;
        options->config = NULL;
        myco_options_release(myco_run_options, options);
        myco_run_options_init(options);
        rc =
            myco_bridge_read_config(file, myco_run_options_from_config, options, declarations, err);
        if (rc == 0) rc = read_overrides(options, argc, argv, err);
        myco_free(file);
        *in_file = rc < 0;
        if (rc < 0) return rc;
        options->declarations_hash =
            declarations->size ? myco_hash(declarations->data, declarations->size) : 0;
    }
    if (options->modules != NULL) add_module_declarations(declarations, options->modules);
    if (options->script_paths != NULL) add_module_declarations(declarations, options->script_paths);
    if (options->control_url != NULL) declare_daemon(declarations, options);
    if (declarations->size > 0) {
        myco_buf_u8(declarations, '\0');
        options->node.config = (const char *)declarations->data;
    }
    return declarations->failed ? myco_err(err, MYCO_ENOMEM, "out of memory") : 0;
}

/* Runs the startup checks that are possible without opening the node. */
static int check_node_options(const struct myco_options *options, struct myco_err *err)
{
    int rc = options->store ? node_store_check(options->store, err) : 0;
    return rc ? rc : myco_join_check_all(options->join, options->store, options->no_lua != 0, err);
}

void myco_report_service_status(enum myco_os_service_state state, const char *status)
{
    char error[MYCO_OS_SERVICE_ERROR_MAX];
    if (!myco_os_service_notify(state, status, error)) fprintf(stderr, "mycorrizal: %s\n", error);
}

static void reload_config(struct myco *node, struct run_context *program)
{
    struct myco_run_options new_options;
    struct myco_buf declarations = {0};
    struct myco_err err = {0};
    bool in_file = false;
    myco_run_options_init(&new_options);
    int rc =
        load_options(&new_options, &declarations, program->argc, program->argv, &in_file, &err);
    if (rc == 0) rc = check_node_options(&new_options.node, &err);
    if (rc == 0) err = (struct myco_err){0};
    myco_reload_options(node, &program->options, &new_options, &err);
    new_options.node.config = NULL;
    myco_options_release(myco_run_options, &new_options);
    myco_buf_free(&declarations);
}

static int check_caught(int rc, struct myco_err *err)
{
    if (rc == 0) return 0;
    return myco_err(err, rc == UV_EMFILE ? MYCO_EMFILE : MYCO_EIO,
        "cannot set up signal handling: %s", uv_strerror(rc));
}

/* Waits up to `wait_ms` for a request, and serves a reload. Returns true for a stop request. */
static bool should_stop(struct myco *node, struct run_context *program, unsigned wait_ms)
{
    enum myco_os_request request = myco_os_wait_for_request(wait_ms);
    if (request == MYCO_OS_REQUEST_RELOAD) reload_config(node, program);
    return request == MYCO_OS_REQUEST_STOP;
}

static void append_json_field(struct myco_buf *line, const char *name, const char *value)
{
    myco_buf_printf(line, ",\"%s\":", name);
    myco_buf_json(line, value, strlen(value));
}

/* Prints the only line on stdout, from which the parent process can learn the node's addresses. */
static void print_ready_line(const struct myco *node, const char *cluster)
{
    struct myco_buf line = {0};
    myco_buf_printf(&line, "{\"event\":\"ready\"");
    append_json_field(&line, "name", myco_name(node));
    myco_buf_printf(&line, ",\"id\":\"%016" PRIx64 "\"", myco_id(node));
    append_json_field(&line, "cluster", cluster);
    append_json_field(&line, "listen", myco_listen_address(node));
    append_json_field(&line, "admin", myco_admin_address(node));
    append_json_field(&line, "socket", myco_socket_path(node));
    myco_buf_printf(&line, ",\"pid\":%ld}\n", (long)uv_os_getpid());
    fwrite(line.data, 1, line.size, stdout);
    fflush(stdout);
    myco_buf_free(&line);
}

static void count_starting_modules(const struct myco_event *event, void *count)
{
    bool has_ended =
        !strcmp(event->kind, "module.started") || !strcmp(event->kind, "module.failed");
    atomic_fetch_add((atomic_int *)count, !strcmp(event->kind, "module.starting") - has_ended);
}

static void on_events_replayed(const struct myco_result *result, void *count)
{
    (void)result;
    atomic_fetch_sub((atomic_int *)count, 1);
}

/* Waits for the modules that listen only once the node is ready, such as the Redis server. */
static int await_modules(struct myco *node, struct myco_err *err)
{
    static atomic_int pending_count = 1; /* The replay of earlier events counts too. */
    struct myco_event_watch *watch;
    int rc = myco_watch_events(node, 0, count_starting_modules, &pending_count, &watch, err);
    if (rc) return rc;
    rc = myco_wait_ready_async(node, MODULE_WAIT_MS, on_events_replayed, &pending_count);
    for (int ms = 0; !rc && pending_count > 0 && ms < MODULE_WAIT_MS; ms++) uv_sleep(1);
    myco_unwatch_events(watch, NULL, NULL);
    return rc ? myco_err(err, rc, "cannot wait for the modules: %s", myco_strerror(rc)) : 0;
}

static int serve_until_stopped(struct myco *node, struct run_context *program)
{
    struct myco_err err = {0};
    int result;
    myco_report_service_status(MYCO_OS_SERVICE_RUNNING, "Waiting for the cluster to become ready");
    while ((result = myco_wait_ready(node, READY_POLL_MS, &err)) == MYCO_ETIMEDOUT) {
        if (should_stop(node, program, 0)) return MYCO_EXIT_OK;
    }
    if (result < 0 || await_modules(node, &err)) return myco_perror(&err);
    print_ready_line(node, program->options.node.cluster);
    myco_report_service_status(MYCO_OS_SERVICE_READY, "Serves");
    while (!should_stop(node, program, HEALTH_CHECK_MS)) {
        result = myco_wait_ready(node, 1, &err);
        if (result < 0 && result != MYCO_ETIMEDOUT) return myco_perror(&err); /* The node failed. */
        myco_trim_resident_memory();
    }
    return MYCO_EXIT_OK;
}

/* Exits when a hung disk blocks the shutdown. Skips exit handlers, as node threads still run. */
static void exit_on_hung_disk(void)
{
    myco_os_exit_now(MYCO_EXIT_FAILED);
}

static int run_program(struct run_context *program, struct myco_log *log)
{
    struct myco_run_options *options = &program->options;
    log->level = options->node.log_level;
    get_node_name(options->node.name, log->name, sizeof log->name);
    options->node.log =
        options->log_format == MYCO_LOG_FORMAT_JSON ? myco_log_sink_json : myco_log_sink_text;
    options->node.log_data = log;
    log->sink = options->node.log;
    log->data = log;
    myco_environment_warn_about_typos(myco_run_options, log);

    struct myco_err err = {0};
    struct myco *node;
    if (check_caught(myco_os_catch_stop_requests(), &err)) return myco_perror(&err);
    myco_os_sigpipe_ignore(); /* A peer that disconnects must not kill the process. */
    if (myco_init_tls(options, &err) < 0) return myco_perror(&err);
    if (node_open_standalone(&node, &options->node, &err) < 0) return myco_perror(&err);
    int status =
        myco_register_options_function(node, options, &err) ? myco_perror(&err) : MYCO_EXIT_OK;
    if (status == MYCO_EXIT_OK) status = serve_until_stopped(node, program);
    myco_os_exit_on_stop_request(MYCO_EXIT_INTERRUPTED); /* Aborts the graceful shutdown. */
    myco_report_service_status(MYCO_OS_SERVICE_STOPPING, "Leaving the cluster");
    myco_ref(node);
    node_close_with_watchdog(node, exit_on_hung_disk);
    if (status == MYCO_EXIT_OK && myco_close_status(node, &err)) status = myco_perror(&err);
    myco_unref(node);
    return status;
}

int myco_run_node(int argc, char **argv, bool needs_control, struct myco_err *err)
{
    struct run_context program = {.argc = argc, .argv = argv};
    struct myco_run_options *options = &program.options;
    struct myco_log log = {0};
    struct myco_buf declarations = {0};
    bool is_config_file_error = false;
    /* A reload that is requested while the node starts is served once the node is open. */
    if (check_caught(myco_os_catch_reload_requests(), err)) return myco_perror(err);
    myco_run_options_init(options);
    int status = load_options(options, &declarations, argc, argv, &is_config_file_error, err);
    if (is_config_file_error) {
        fprintf(stderr, "%s\n", err->message);
        status = MYCO_EXIT_USAGE;
    }
    if (status == MYCO_ENOMEM) status = myco_perror(err);
    if (status == 0 && needs_control && !options->control_url)
        status = myco_err(
            err, MYCO_EINVAL, "the required option --control https://HOST[:PORT] is missing");
    if (status == 0) status = run_program(&program, &log);
    options->node.config = NULL;
    myco_options_release(myco_run_options, options);
    myco_buf_free(&declarations);
    return status;
}

static int run_command(int argc, char **argv, struct myco_err *err)
{
    return myco_run_node(argc, argv, false, err);
}

const struct myco_command myco_run_command = {.name = "run",
    .usage = "[OPTION…]",
    .summary = "run a node until SIGTERM or SIGINT",
    .doc = "Runs a node until SIGTERM or SIGINT. Prints one line of JSON on stdout once it is "
           "ready. SIGHUP reloads the log level, the labels, the TLS mode and all certificates. "
           "Each option can also be set by an environment variable, such as MYCORRIZAL_LOG_FORMAT, "
           "or be read from the file that a variable such as MYCORRIZAL_TOKEN_FILE names.",
    .options = myco_run_options,
    .run = run_command};

static const struct myco_option check_option_table[] = {
    {"config", MYCO_OPTION_TEXT, 0, sizeof(char *), .value_hint = "FILE.lua",
        .doc = "configuration file to check (the same as passing it as an argument)",
        .is_required = true},
    {0}};

static int check_file(const char *file, struct myco_err *err)
{
    struct myco_run_options options;
    struct myco_buf declarations = {0};
    myco_run_options_init(&options);
    int rc =
        myco_bridge_read_config(file, myco_run_options_from_config, &options, &declarations, err);
    if (rc == 0 && options.node.store) rc = node_store_check(options.node.store, err);
    if (rc == 0) {
        rc = myco_join_check_all(
            options.node.join, options.node.store, options.node.no_lua != 0, err);
        if (rc) myco_err_wrap(err, rc, "%s", file);
    }
    myco_options_release(myco_run_options, &options);
    myco_buf_free(&declarations);
    return rc;
}

static int run_check_command(int argc, char **argv, struct myco_err *err)
{
    char *file = NULL;
    int rc = 0;
    if (argc == 1 && *argv[0] != '-')
        file = myco_strdup(argv[0]);
    else
        rc = myco_command_parse(&myco_check_command, &file, argc, argv, NULL, err);
    if (rc == 0 && check_file(file, err)) {
        fprintf(stderr, "%s\n", err->message);
        rc = MYCO_EXIT_USAGE;
    } else if (rc == 0) {
        printf("%s: ok\n", file);
    }
    myco_options_release(check_option_table, &file);
    return rc;
}

const struct myco_command myco_check_command = {.name = "check",
    .usage = "FILE.lua",
    .summary = "validate a configuration file",
    .doc = "Validates a node's configuration file and reports any errors.",
    .options = check_option_table,
    .argument_name = "FILE.lua",
    .run = run_check_command};
