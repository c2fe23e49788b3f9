/* The commands `daemon`, which runs a node as a daemon, and `daemon install` and `daemon
 * uninstall`, which mycorrizal.daemon.cli.install_service implements. */
#include "cli/lua_commands.h"
#include "cli/options.h"
#include "cli/run.h"
#include "module_commands.h"

struct install_options {
    char *control_urls, *token, *control_ca, *name, *user;
    bool print_only;
};

#define OPTION_AT(field) MYCO_OPTION_AT(struct install_options, field)

static int run_installer(
    const struct myco_command *command, int argc, char **argv, struct myco_err *err)
{
    struct install_options options = {0};
    struct myco_option_set given = {{0}};
    struct myco_lua_command_call call = {.script_name = "mycorrizal/daemon/cli/install_service.lua",
        .options = &options,
        .given = &given};
    int rc = myco_command_parse(command, &options, argc, argv, &given, err);
    if (rc == 0) rc = myco_lua_command_call(command, &call);
    myco_options_release(command->options, &options);
    return rc;
}

static const struct myco_option install_options[] = {
    {"control", MYCO_OPTION_LIST, OPTION_AT(control_urls), .value_hint = "URL,…",
        .doc = "URL of the control plane, https://HOST[:PORT]: one or more nodes that run the "
               "control module",
        .is_required = true},
    {"token", MYCO_OPTION_TEXT, OPTION_AT(token), .value_hint = "TOKEN",
        .doc = "token from `pulse daemon invite`; - reads it from standard input",
        .is_required = true},
    {"control_ca", MYCO_OPTION_TEXT, OPTION_AT(control_ca), .value_hint = "FILE",
        .doc = "CA certificates with which to verify the control plane",
        .default_help = "the system's CA certificates"},
    {"name", MYCO_OPTION_TEXT, OPTION_AT(name), .value_hint = "NAME",
        .doc = "name of this daemon, unique within the control plane",
        .default_help = "the host name"},
    {"user", MYCO_OPTION_TEXT, OPTION_AT(user), .value_hint = "USER",
        .doc = "system user that runs the daemon; created if it does not exist (Linux only)",
        .default_help = "the user 'mycorrizal', or the current user if you are not root"},
    {"print", MYCO_OPTION_BOOL, OPTION_AT(print_only),
        .doc = "print the files instead of installing them"},
    {0}};

static int install_command(int argc, char **argv, struct myco_err *err)
{
    return run_installer(&myco_daemon_install_command, argc, argv, err);
}

const struct myco_command myco_daemon_install_command = {.name = "daemon install",
    .usage = "--control URL --token TOKEN [OPTION…]",
    .summary = "install a daemon as a systemd or Windows service",
    .doc = "Writes a configuration file for a daemon, creates a systemd unit or a Windows service, "
           "starts it, and enables it at boot. Workflows on this daemon can use the named "
           "connections that its "
           "configuration file declares.",
    .options = install_options,
    .run = install_command};

static const struct myco_option no_options[] = {{0}};

static int uninstall_command(int argc, char **argv, struct myco_err *err)
{
    return run_installer(&myco_daemon_uninstall_command, argc, argv, err);
}

const struct myco_command myco_daemon_uninstall_command = {.name = "daemon uninstall",
    .usage = "",
    .summary = "remove the daemon's service, and list leftover data",
    .doc = "Stops the service that `daemon install` created and removes it. Lists "
           "what remains on this machine and elsewhere, such as data and replication slots, and "
           "how to remove it.",
    .options = no_options,
    .run = uninstall_command};

static int daemon_command(int argc, char **argv, struct myco_err *err)
{
    return myco_run_node(argc, argv, true, err);
}

const struct myco_command myco_daemon_command = {.name = "daemon",
    .usage = "--control URL [--token TOKEN] [OPTION…]",
    .summary = "run workflows for a remote control plane",
    .doc = "Runs a standalone node that connects to a control plane and runs the workflows "
           "assigned to it, until SIGTERM or SIGINT. The workflows keep running while the control "
           "plane is unreachable, and resume when the daemon restarts. The token from `pulse "
           "daemon invite` is needed only for the first start. The daemon's configuration file "
           "declares what workflows can access on this machine:\n\n"
           "  return { connections = { logs = { \"file\", path = \"/var/log/shop/*.jsonl\" } } }",
    .options = myco_run_options,
    .run = daemon_command};
