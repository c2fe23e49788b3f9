/* Defines the name, type, limits, default and help text of every node option. */
#include "cli/options.h"

#include <string.h>

#include "base/addr.h"
#include "core/common/event_log.h"
#include "node/advertised_address.h"
#include "node/seed_addresses.h"

#define NODE_FIELD(field) MYCO_OPTION_AT(struct myco_run_options, node.field)
#define RUN_FIELD(field)  MYCO_OPTION_AT(struct myco_run_options, field)

#define NAME_SIZE_MAX 63
#define NAME_CHARS    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"

static int check_addr(const char *value, struct myco_err *err)
{
    struct myco_addr addr;
    return myco_addr_parse(&addr, value, err);
}

static int check_name(const char *value, struct myco_err *err)
{
    size_t name_size = strlen(value);
    if (name_size > 0 && name_size <= NAME_SIZE_MAX && strspn(value, NAME_CHARS) == name_size)
        return 0;
    return myco_err(err, MYCO_EINVAL,
        "\"%.80s\" is not a valid name: use 1 to %d letters, digits, dots, dashes and underscores",
        value, NAME_SIZE_MAX);
}

static int check_label(const char *value, struct myco_err *err)
{
    const char *equals_sign = strchr(value, '=');
    if (equals_sign != NULL && equals_sign > value && equals_sign[1] != '\0') return 0;
    return myco_err(err, MYCO_EINVAL, "\"%.80s\" is not a valid label: use KEY=VALUE", value);
}

/* Returns whether the value can be embedded in a Lua string literal without escaping. */
static bool is_quotable(const char *value)
{
    return strpbrk(value, "\"\\\n\r") == NULL;
}

static int check_control_url(const char *value, struct myco_err *err)
{
    bool is_http = strncmp(value, "http://", 7) == 0 || strncmp(value, "https://", 8) == 0;
    if (is_http && is_quotable(value)) return 0;
    return myco_err(
        err, MYCO_EINVAL, "\"%.80s\" is not a valid URL: use https://HOST[:PORT]", value);
}

static int check_quotable(const char *value, struct myco_err *err)
{
    if (is_quotable(value)) return 0;
    return myco_err(err, MYCO_EINVAL, "the value must not contain quotes, backslashes or newlines");
}

static int check_script(const char *value, struct myco_err *err)
{
    size_t path_size = strlen(value);
    if (is_quotable(value) && path_size > 4 && strcmp(value + path_size - 4, ".lua") == 0) return 0;
    return myco_err(err, MYCO_EINVAL,
        "\"%.80s\" is not a script: specify a file name that ends in .lua", value);
}

static int check_store_url(const char *value, struct myco_err *err)
{
    size_t scheme_size = strspn(value, "abcdefghijklmnopqrstuvwxyz0123456789-");
    if (scheme_size > 0 && value[scheme_size] == ':' && value[scheme_size + 1] != '\0') return 0;
    return myco_err(
        err, MYCO_EINVAL, "\"%.80s\" is not a store URL: use file:DIR or s3://…", value);
}

const struct myco_option myco_run_options[] = {
    {"config", MYCO_OPTION_TEXT, RUN_FIELD(config), .value_hint = "FILE.lua",
        .doc = "configuration file; the command line and environment variables override it"},
    {"name", MYCO_OPTION_TEXT, NODE_FIELD(name), .check = check_name, .value_hint = "NAME",
        .doc = "name of this node, unique in the cluster", .default_help = "the host name"},
    {"cluster", MYCO_OPTION_TEXT, NODE_FIELD(cluster), .default_text = "default",
        .check = check_name, .value_hint = "NAME",
        .doc = "name of the cluster; nodes with another cluster name are rejected"},
    {"listen", MYCO_OPTION_TEXT, NODE_FIELD(listen), .default_text = "127.0.0.1:0",
        .check = check_addr, .value_hint = "HOST:PORT",
        .doc = "TCP and UDP address for connections from other nodes; port 0 selects a free port"},
    {"advertise", MYCO_OPTION_TEXT, NODE_FIELD(advertise), .check = node_advertise_check,
        .value_hint = "HOST:PORT",
        .doc = "address that other nodes connect to, if it differs from --listen"},
    {"admin", MYCO_OPTION_TEXT, NODE_FIELD(admin), .check = check_addr, .value_hint = "HOST:PORT",
        .doc = "TCP address on which to accept connections from pulse",
        .default_help = "no TCP port; pulse connects through a Unix socket in the data directory"},
    {"join", MYCO_OPTION_LIST, NODE_FIELD(join), .check = myco_join_check_entry,
        .value_hint = "HOST:PORT,…",
        .doc = "addresses or discovery sources through which to find the cluster: HOST:PORT, "
               "dns:NAME, srv:NAME, multicast:GROUP:PORT, consul:URL, store:, policy:FILE.lua"},
    {"expect", MYCO_OPTION_U64, NODE_FIELD(expect), .value_hint = "N", .max = 4096,
        .doc = "bootstrap a new cluster once N new nodes have found each other",
        .default_help =
            "1 if --join is not given; otherwise, the node only joins an existing cluster"},
    {"data", MYCO_OPTION_TEXT, NODE_FIELD(data), .value_hint = "DIR",
        .doc = "directory in which this node stores its data", .default_help = "NAME.myco"},
    {"no_rejoin", MYCO_OPTION_BOOL, NODE_FIELD(no_rejoin),
        .doc = "fail to start if the data directory is corrupt. Without this option, the node "
               "moves the directory aside and rejoins through --join as a new node"},
    {"store", MYCO_OPTION_TEXT, NODE_FIELD(store), .check = check_store_url, .value_hint = "URL",
        .doc = "object store for backups: file:DIR or s3://…", .default_help = "none"},
    {"labels", MYCO_OPTION_LIST, NODE_FIELD(labels), .check = check_label,
        .value_hint = "KEY=VALUE,…",
        .doc = "labels of this node for use by policies, such as zone=a"},
    {"tls", MYCO_OPTION_TEXT, NODE_FIELD(tls), .value_hint = "DIR",
        .doc = "directory with ca.pem, node.pem and node.key for TLS between nodes, as created by "
               "`mycorrizal init`",
        .default_help = "the directory NAME.tls if it exists; otherwise, TLS is disabled"},
    {"tls_mode", MYCO_OPTION_CHOICE_TEXT, NODE_FIELD(tls_mode), .default_text = "require",
        .choices = "require,prefer,accept", .value_hint = "MODE",
        .doc = "whether peers must use TLS. 'accept' and 'prefer' also allow peers without TLS. To "
               "enable TLS in a running cluster, set all nodes to 'accept', then 'prefer', then "
               "'require'. Modes"},
    {"token", MYCO_OPTION_TEXT, RUN_FIELD(token), .is_secret = true, .check = check_quotable,
        .value_hint = "TOKEN",
        .doc = "join token. Create it with `mycorrizal token` for a node that uses --join, or with "
               "`pulse daemon invite` for a daemon that uses --control"},
    {"control", MYCO_OPTION_LIST, RUN_FIELD(control_url), .check = check_control_url,
        .value_hint = "URL,…",
        .doc = "run this node as a daemon of the control plane at this URL, which assigns "
               "workflows to it"},
    {"control_ca", MYCO_OPTION_TEXT, RUN_FIELD(control_plane_ca), .check = check_quotable,
        .value_hint = "FILE", .doc = "CA certificates with which to verify the control plane",
        .default_help = "the system's CA certificates"},
    {"insecure_network", MYCO_OPTION_BOOL, NODE_FIELD(insecure_network),
        .doc = "allow listening without TLS on an address that other machines can reach; peers are "
               "then not authenticated"},
    {"key", MYCO_OPTION_TEXT, NODE_FIELD(key), .value_hint = "FILE",
        .doc = "gossip encryption keys, one per line; the first encrypts, and any can decrypt",
        .default_help = "gossip.key in the TLS directory; without it, gossip is not encrypted"},
    {"store_key", MYCO_OPTION_TEXT, NODE_FIELD(store_key), .value_hint = "FILE",
        .doc = "encryption keys for the object store, one per line in a file or in env:NAME; the "
               "first encrypts, and any can decrypt",
        .default_help = "no encryption"},
    {"module", MYCO_OPTION_LIST, RUN_FIELD(modules), .check = check_name, .value_hint = "MODULE",
        .doc = "load this module in addition to those in the configuration file; can be repeated"},
    {"script", MYCO_OPTION_LIST, RUN_FIELD(script_paths), .check = check_script,
        .value_hint = "FILE.lua",
        .doc = "run this Lua script in the node, and reload it when the file changes; can be "
               "repeated"},
    {"timeout", MYCO_OPTION_DURATION, NODE_FIELD(timeout_ms), .min = 1,
        .doc = "timeout for calls that do not specify their own; the default increases "
               "automatically on slow disks and networks",
        .implied_default = "5s"},
    {"lease", MYCO_OPTION_DURATION, NODE_FIELD(lease_ms), .default_text = "300ms", .min = 50,
        .max = 60000,
        .doc = "minimum duration of the lease that lets a node act as a leader or primary, for a "
               "new cluster; change it later with `pulse lease set`"},
    {"no_nap", MYCO_OPTION_BOOL, NODE_FIELD(no_nap),
        .doc = "disable idle mode, in which an unused node wakes up less often. This avoids a "
               "short delay on the first operation after an idle period, but an idle node uses "
               "several times as much CPU"},
    {"value_size_max", MYCO_OPTION_SIZE, NODE_FIELD(value_size_max), .default_text = "8MiB",
        .min = 1024, .max = MYCO_VALUE_SIZE_MAX, .doc = "maximum size of one value"},
    {"disk_reserve", MYCO_OPTION_SIZE, NODE_FIELD(disk_reserve), .default_text = "64MiB", .min = 1,
        .doc = "free space to keep on the disk of the data directory; when less is free, streams "
               "reject new messages"},
    {"diskless", MYCO_OPTION_BOOL, NODE_FIELD(diskless),
        .doc = "for instances that never keep their data directory: restore from --store "
               "automatically after a crash, and serve only while the store's lease is renewed"},
    {"store_lease", MYCO_OPTION_DURATION, NODE_FIELD(store_lease_ms), .min = 2000, .max = 3600000,
        .doc = "with --diskless, the period of the cluster's lease on the object store. A longer "
               "outage of the store stops the service",
        .implied_default = "10s"},
    {"shutdown_upload", MYCO_OPTION_DURATION, NODE_FIELD(shutdown_upload_ms), .min = 1,
        .doc = "maximum time for which a stopping node uploads to the object store. If the backup "
               "then lacks writes that no running node holds, the exit status is 1",
        .implied_default = "50s"},
    {"feature_hold", MYCO_OPTION_TEXT, NODE_FIELD(feature_hold), .value_hint = "DURATION",
        .doc = "how long an upgraded cluster holds back new features, so that the upgrade can be "
               "undone: a duration, 0s for no hold, or manual",
        .implied_default = "24h"},
    {"memory", MYCO_OPTION_SIZE, NODE_FIELD(memory_max), .min = 1 << 20,
        .doc = "memory limit of the process. Close to the limit, caches evict entries and other "
               "writes fail (default: 90 % of the cgroup limit or of the machine's memory)"},
    {"script_time", MYCO_OPTION_DURATION, NODE_FIELD(script_ms), .max = 60000,
        .doc = "CPU time limit for one Redis script", .implied_default = "5s"},
    {"script_memory", MYCO_OPTION_SIZE, NODE_FIELD(script_size_max), .default_text = "128MiB",
        .min = 1 << 20, .max = 1u << 31, .doc = "memory limit for all Redis scripts together"},
    {"lua_time", MYCO_OPTION_DURATION, NODE_FIELD(lua_ms), .min = 400, .max = 86400000,
        .doc = "how long Lua code may block the event loop before it is aborted",
        .implied_default = "10s"},
    {"lua_path", MYCO_OPTION_TEXT, NODE_FIELD(lua_path), .value_hint = "DIR",
        .doc = "directory whose files override the library's built-in Lua files",
        .default_help = "$MYCORRIZAL_LUA, or none"},
    {"no_lua", MYCO_OPTION_BOOL, NODE_FIELD(no_lua),
        .doc = "run without a Lua state. Pulse cannot connect, and the configuration cannot "
               "declare septa or modules"},
    {"events_max", MYCO_OPTION_U64, NODE_FIELD(events_max), .value_hint = "N", .min = 16,
        .max = MYCO_EVENTS_MAX, .doc = "number of events to retain in memory for `pulse events`",
        .implied_default = "4096"},
    {"log", MYCO_OPTION_CHOICE, NODE_FIELD(log_level), .default_text = "info",
        .choices = "trace,debug,info,warn,error,off", .value_hint = "LEVEL",
        .doc = "minimum level of the messages logged to standard error"},
    {"log_format", MYCO_OPTION_CHOICE, RUN_FIELD(log_format), .default_text = "text",
        .choices = "text,json", .value_hint = "FORMAT", .doc = "format of log lines"},
    {0}};

void myco_run_options_init(struct myco_run_options *options)
{
    *options = (struct myco_run_options){.node = MYCO_OPTIONS_INIT};
    options->node.long_subjects = 1;
    myco_options_set_defaults(myco_run_options, options);
}

int myco_run_options_from_config(
    const char *name, const char *value, struct myco_err *err, void *data)
{
    const struct myco_option *option = myco_options_find(myco_run_options, name);
    if (option != NULL && strcmp(option->name, "config") == 0) {
        return myco_err(err, MYCO_EINVAL, "the option 'config' is only valid on the command line");
    }
    bool is_module = option != NULL && strcmp(option->name, "module") == 0;
    if (is_module || (option != NULL && strcmp(option->name, "script") == 0)) {
        return myco_err(err, MYCO_EINVAL,
            "option %s is only valid on the command line: in a configuration file, use modules = { "
            "… }",
            option->name);
    }
    if (strcmp(name, "log_level") == 0) name = "log"; /* The option's name in the Lua and C APIs. */
    struct myco_run_options *options = data;
    int rc = myco_options_set(myco_run_options, options, name, value, err);
    if (rc == 0) {
        option = myco_options_find(myco_run_options, name);
        myco_option_set_add(&options->in_file, (size_t)(option - myco_run_options));
    }
    return rc;
}
