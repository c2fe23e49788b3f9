/* Catches: a program that does not report errors, reports readiness too early, does not exit on a
 * signal, or lets the configuration override the command line. The node is a fake. */
#include <signal.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/mem.h"
#include "bridge/bridge.h"
#include "cli/command.h"
#include "cli/init_and_token.h"
#include "cli/options.h"
#include "cli/run.h"
#include "node/advertised_address.h"
#include "node/node.h"
#include "node/object_store_open.h"
#include "node/shutdown_watchdog.h"
#include "platform/process.h"
#include "proc_kit.h"

/* ── The fake node ── */

static struct {
    int open_result, ready_after; /* Calls of myco_wait_ready(), or -1 for never. */
    bool hang_in_close;
} fake;
static int slices;

int myco_open(struct myco **node, const struct myco_options *options, struct myco_err *err)
{
    static int some;
    if (fake.open_result < 0)
        return myco_err(err, fake.open_result, "listen on %s: no", options->listen);
    fprintf(stderr, "open name=%s listen=%s join=%s timeout=%u log=%d\n", options->name,
        options->listen, options->join != NULL ? options->join : "", options->timeout_ms,
        options->log_level);
    if (options->config != NULL) fprintf(stderr, "config:\n%s", options->config);
    *node = (struct myco *)&some;
    return 0;
}

int node_open_standalone(
    struct myco **node, const struct myco_options *options, struct myco_err *err)
{
    return myco_open(node, options, err);
}

int myco_wait_ready(struct myco *node, unsigned timeout_ms, struct myco_err *err)
{
    (void)node;
    myco_os_sleep_us(timeout_ms * 100);
    return fake.ready_after >= 0 && slices++ >= fake.ready_after
               ? 0
               : myco_err(err, MYCO_ETIMEDOUT, "not yet");
}

int myco_wait_ready_async(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    (void)node, (void)timeout_ms;
    cb(&(struct myco_result){0}, data);
    return 0;
}

/* The fake node has no modules, and so no events. */
int myco_watch_events(struct myco *node, uint64_t from, myco_event_cb cb, void *data,
    struct myco_event_watch **watch, struct myco_err *err)
{
    (void)node, (void)from, (void)cb, (void)data, (void)err;
    *watch = NULL;
    return 0;
}

void myco_unwatch_events(struct myco_event_watch *watch, void (*done)(void *data), void *data)
{
    (void)watch, (void)done, (void)data;
}

void node_close_with_watchdog(struct myco *node, void (*on_hung)(void))
{
    (void)on_hung;
    (void)node;
    fprintf(stderr, "close\n");
    while (fake.hang_in_close) kit_sleep_ms(1000);
}

int myco_close_status(struct myco *node, struct myco_err *err)
{
    (void)node, (void)err;
    return 0;
}

void myco_ref(struct myco *node)
{
    (void)node;
}

void myco_unref(struct myco *node)
{
    (void)node;
}

int node_advertise_check(const char *text, struct myco_err *err)
{
    (void)text, (void)err;
    return 0;
}

const char *myco_name(const struct myco *node)
{
    (void)node;
    return "a\"b";
}
uint64_t myco_id(const struct myco *node)
{
    (void)node;
    return 0xabc;
}
const char *myco_listen_address(const struct myco *node)
{
    (void)node;
    return "127.0.0.1:4711";
}
const char *myco_admin_address(const struct myco *node)
{
    (void)node;
    return "";
}
const char *myco_socket_path(const struct myco *node)
{
    (void)node;
    return "/x/pulse";
}

int node_store_check(const char *url, struct myco_err *err)
{
    if (strncmp(url, "file:", 5) == 0) return 0;
    return myco_err(err, MYCO_EINVAL, "%s: no", url);
}

void get_node_name(const char *given_name, char *name, size_t size)
{
    snprintf(name, size, "%s", given_name ? given_name : "host");
}

int myco_init_tls(struct myco_run_options *options, struct myco_err *err)
{
    (void)options, (void)err;
    return 0;
}

void myco_reload_options(struct myco *node, struct myco_run_options *running,
    struct myco_run_options *new_options, struct myco_err *err)
{
    (void)node, (void)running, (void)new_options, (void)err;
}

int myco_register_options_function(
    struct myco *node, const struct myco_run_options *options, struct myco_err *err)
{
    (void)node, (void)options, (void)err;
    return 0;
}

int myco_bridge_read_config(const char *file, myco_config_set_cb set, void *data,
    struct myco_buf *declarations, struct myco_err *err)
{
    if (strcmp(file, "bad.lua") == 0) {
        int result = set("tymeout", "1s", err, data);
        myco_err_wrap(err, myco_err_code(err), "bad.lua:3");
        return result;
    }
    int result = set("timeout", "1s", err, data);
    if (result == 0) result = set("listen", "127.0.0.1:1", err, data);
    if (result == 0) result = set("join", "127.0.0.1:1,127.0.0.1:2", err, data);
    myco_buf_printf(declarations, "return { modules = { \"resp\" } }");
    return result;
}

const struct myco_command *const myco_commands[] = {&myco_run_command, &myco_check_command, NULL};

/* ── Running the program as a child process ── */

static struct proc child;

/* The child's arguments are the three fields of `fake`, and then the command line. */
static int run_as_child(int argc, char **argv)
{
    int words_used;
    if (myco_os_program_init(&argc, &argv)) return 99;
    fake.open_result = (int)strtol(argv[1], NULL, 10);
    fake.ready_after = (int)strtol(argv[2], NULL, 10);
    fake.hang_in_close = *argv[3] == '1';
    return myco_command_run(myco_command_find(1, argv + 4, &words_used), argc - 5, argv + 5);
}

static void start(const char *const *words)
{
    char open_result[16], ready_after[16];
    const char *argv[16] = {proc_self(), open_result, ready_after, fake.hang_in_close ? "1" : "0"};
    snprintf(open_result, sizeof open_result, "%d", fake.open_result);
    snprintf(ready_after, sizeof ready_after, "%d", fake.ready_after);
    for (size_t i = 0; words[i]; i++) argv[4 + i] = words[i];
    proc_start(&child, "child", argv);
}

#define START(...) start((const char *const[]){__VA_ARGS__, NULL})

static const char *read_line(void)
{
    const char *line = proc_line(&child, KIT_WAIT_MS);
    return line ? line : "";
}

static void await_log(const char *text)
{
    for (uint64_t until = kit_now_ms() + KIT_WAIT_MS; !strstr(proc_log(&child), text);
         kit_sleep_ms(1))
        if (kit_now_ms() > until) bail_out("the child never logged %s", text);
}

static int run_wrong(const char *first, const char *second)
{
    START("run", first, second);
    return proc_end(&child);
}

#ifdef __linux__
/* Reads one of the child's signal masks from /proc. Programs that the child starts would inherit
 * it. */
static unsigned long long signals_of_child(const char *which)
{
    char path[64], line[256], *found = NULL;
    snprintf(path, sizeof path, "/proc/%d/status", child.pid);
    FILE *file = fopen(path, "r");
    while (file != NULL && found == NULL && fgets(line, sizeof line, file) != NULL)
        if (strncmp(line, which, strlen(which)) == 0) found = line + strlen(which);
    if (file != NULL) fclose(file);
    return found != NULL ? strtoull(found, NULL, 16) : UINT64_MAX;
}
#endif

static void test_start_and_stop(void)
{
    fake.ready_after = 3;
    START("run", "--name", "api-1", "--cluster=shop", "--listen", ":0", "--log", "warn");
    char want[300];
    snprintf(want, sizeof want,
        "{\"event\":\"ready\",\"name\":\"a\\\"b\",\"id\":\"0000000000000abc\",\"cluster\":\"shop\","
        "\"listen\":"
        "\"127.0.0.1:4711\",\"admin\":\"\",\"socket\":\"/x/pulse\",\"pid\":%d}",
        child.pid);
    is_str(read_line(), want, "a ready node prints a JSON event on stdout");
#ifdef __linux__
    is_int(signals_of_child("SigBlk:\t"), 0,
        "the program blocks no signals, so its child processes inherit no mask");
    is_int(signals_of_child("SigIgn:\t") >> (SIGPIPE - 1) & 1, 0,
        "the program does not ignore SIGPIPE");
#endif
    proc_request_stop(&child);
    is_int(proc_end(&child), 0, "the program exits with 0 after SIGTERM");
    is_str(proc_log(&child), "open name=api-1 listen=:0 join= timeout=0 log=3\nclose\n",
        "SIGTERM closes the node");

    START(
        "run", "--config", "good.lua", "--join=127.0.0.1:9", "--module", "metrics", "--module=s3");
    read_line();
#ifdef _WIN32 /* Ctrl-C would reach this process too. spec/ports/ tests it. */
    proc_request_stop(&child);
#else
    kill(child.pid, SIGINT);
#endif
    is_int(proc_end(&child), 0, "the program exits with 0 after SIGINT");
    ok(strstr(proc_log(&child), "listen=127.0.0.1:1 join=127.0.0.1:9 timeout=1000") != NULL,
        "the command line overrides the configuration, which overrides the defaults");
    ok(strstr(proc_log(&child), "return { modules = { \"resp\" } }\n") != NULL &&
            strstr(proc_log(&child), "table.insert(declared.modules, \"metrics\")\n") != NULL &&
            strstr(proc_log(&child), "table.insert(declared.modules, \"s3\")\nreturn declared\n") !=
                NULL,
        "--module adds to the modules of the configuration");

    fake.ready_after = -1;
    START("run", "--name", "x");
    await_log("open ");
    proc_request_stop(&child);
    is_str(read_line(), "", "a node that is not ready prints nothing");
    is_int(proc_end(&child), 0, "a stop request also stops a node that is not ready");
    fake.ready_after = 0;
}

static void test_second_signal(void)
{
    fake.hang_in_close = true;
    START("run", "--name", "x");
    read_line();
    proc_request_stop(&child);
    await_log("close\n");
    proc_request_stop(&child);
    is_int(proc_end(&child), 130, "a second signal exits with 130 while closing hangs");
    fake.hang_in_close = false;
}

static void test_invalid_options(void)
{
    is_int(run_wrong("--lissten", ":0"), 2, "an unknown option exits with 2");
    is_str(proc_log(&child),
        "mycorrizal run: unknown option --lissten: did you mean --listen? (see mycorrizal run "
        "--help)\n",
        "the error for an unknown option suggests a similar option");
    static const char *const wrong[][2] = {{"--listen", "nowhere"}, {"--timeout", "0"},
        {"--lease", "1s0"}, {"--name", "a b"}, {"--labels", "zone"}, {"--store", "/x"},
        {"--log", "loud"}, {"--expect", "-1"}, {"--module", "a;b"}, {"word", NULL},
        {"--join", "a,,b"}};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        is_int(run_wrong(wrong[i][0], wrong[i][1]), 2, "%s", wrong[i][0]);
        note("%.*s", (int)strcspn(proc_log(&child), "\n"), proc_log(&child));
    }
    is_int(run_wrong("--config", "bad.lua"), 2, "an invalid configuration exits with 2");
    is_str(proc_log(&child), "bad.lua:3: unknown option tymeout: did you mean timeout?\n",
        "the configuration error names the file and the line");
    fake.open_result = MYCO_EADDRINUSE;
    is_int(run_wrong("--listen", "127.0.0.1:1"), 1, "a node that cannot start exits with 1");
    is_str(proc_log(&child), "mycorrizal: listen on 127.0.0.1:1: no (EADDRINUSE)\n",
        "a failed start prints its cause");
    fake.open_result = 0;

    struct myco_run_options options;
    struct myco_err err;
    myco_run_options_init(&options);
    ok(myco_run_options_from_config("config", "x", &err, &options) < 0 &&
            myco_run_options_from_config("module", "x", &err, &options) < 0,
        "a configuration file cannot set the options config and module");
    is_int(
        options.node.size, sizeof(struct myco_options), "initialising the options sets their size");
    is_int(options.node.lease_ms, 300, "initialising the options sets the default lease");
    myco_options_release(myco_run_options, &options);
}

static void test_check_and_help(void)
{
    START("check", "--config", "good.lua");
    is_str(read_line(), "good.lua: ok", "check accepts a valid configuration");
    is_int(proc_end(&child), 0, "check exits with 0 for a valid configuration");
    START("check", "good.lua");
    is_str(read_line(), "good.lua: ok", "check accepts a file name without --config");
    is_int(proc_end(&child), 0, "check without --config exits with 0 for a valid configuration");
    START("check", "--config", "bad.lua");
    read_line();
    is_int(proc_end(&child), 2, "check exits with 2 for an invalid configuration");
    START("check", "bad.lua");
    read_line();
    is_int(proc_end(&child), 2, "check without --config exits with 2 for an invalid configuration");
    START("run", "--help");
    static char help[16384];
    size_t size = 0;
    for (const char *line; size < sizeof help && (line = proc_line(&child, KIT_WAIT_MS));)
        size += (size_t)snprintf(help + size, sizeof help - size, "%s\n", line);
    proc_end(&child);
    size_t missing = 0;
    for (const struct myco_option *option = myco_run_options; option->name != NULL; option++) {
        char name[64] = "\n  --", *at = name;
        strncat(name, option->name, sizeof name - 6);
        while ((at = strchr(at, '_'))) *at = '-';
        missing += strstr(help, name) == NULL;
    }
    is_int(missing, 0, "--help shows every option");
}

int main(int argc, char **argv)
{
    if (argc > 4) return run_as_child(argc, argv);
    test_start_and_stop();
    test_second_signal();
    test_invalid_options();
    test_check_and_help();
    return plan_done();
}
