/* What a node can be told, once: names, types, limits, defaults and words. */
#include "cli/options.h"

#include <string.h>

#include "base/addr.h"
#include "core/look/chronicle.h"
#include "node/address.h"
#include "node/join.h"

#define NODE(field) MYCO_OPTION_AT(struct myco_run_options, node.field)
#define RUN(field)  MYCO_OPTION_AT(struct myco_run_options, field)

#define NAME_SIZE_MAX 63
#define NAME_CHARS                                                                                 \
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"                               \
    "_.-"

static int check_addr(const char *value, struct myco_err *err)
{
    struct myco_addr addr;
    return myco_addr_parse(&addr, value, err);
}

static int check_name(const char *value, struct myco_err *err)
{
    size_t size = strlen(value);
    if (size > 0 && size <= NAME_SIZE_MAX && strspn(value, NAME_CHARS) == size) return 0;
    return myco_err(err, MYCO_EINVAL,
        "\"%.80s\" is not a name: 1 to %d letters, digits, dots, dashes and underscores", value,
        NAME_SIZE_MAX);
}

static int check_label(const char *value, struct myco_err *err)
{
    const char *equals = strchr(value, '=');
    if (equals != NULL && equals > value && equals[1] != '\0') return 0;
    return myco_err(err, MYCO_EINVAL, "\"%.80s\" is not a label: write KEY=VALUE", value);
}

/* They become strings of Lua's. */
static bool is_quotable(const char *value)
{
    return strpbrk(value, "\"\\\n\r") == NULL;
}

static int check_control(const char *value, struct myco_err *err)
{
    bool is_http = strncmp(value, "http://", 7) == 0 || strncmp(value, "https://", 8) == 0;
    if (is_http && is_quotable(value)) return 0;
    return myco_err(err, MYCO_EINVAL, "\"%.80s\" is not https://HOST[:PORT]", value);
}

static int check_plain(const char *value, struct myco_err *err)
{
    if (is_quotable(value)) return 0;
    return myco_err(err, MYCO_EINVAL, "it has quotes, backslashes or newlines");
}

static int check_script(const char *value, struct myco_err *err)
{
    size_t size = strlen(value);
    if (is_quotable(value) && size > 4 && strcmp(value + size - 4, ".lua") == 0) return 0;
    return myco_err(err, MYCO_EINVAL, "\"%.80s\" is not a script: the name of a file.lua", value);
}

static int check_store(const char *value, struct myco_err *err)
{
    size_t scheme_size = strspn(value, "abcdefghijklmnopqrstuvwxyz0123456789-");
    if (scheme_size > 0 && value[scheme_size] == ':' && value[scheme_size + 1] != '\0') return 0;
    return myco_err(err, MYCO_EINVAL, "\"%.80s\" is not a store: file:DIR or s3://…", value);
}

const struct myco_option myco_run_options[] = {
    {"config", MYCO_OPTION_TEXT, RUN(config), .hint = "FILE.lua",
        .doc = "configuration; what is written here on the command line goes before it"},
    {"name", MYCO_OPTION_TEXT, NODE(name), .check = check_name, .hint = "NAME",
        .doc = "of this node, unique in the cluster", .shown = "the host's name"},
    {"cluster", MYCO_OPTION_TEXT, NODE(cluster), .initial = "default", .check = check_name,
        .hint = "NAME", .doc = "nodes of other clusters are refused"},
    {"listen", MYCO_OPTION_TEXT, NODE(listen), .initial = "127.0.0.1:0", .check = check_addr,
        .hint = "HOST:PORT", .doc = "for peers, TCP and UDP; port 0 is any free one"},
    {"advertise", MYCO_OPTION_TEXT, NODE(advertise), .check = node_advertise_check,
        .hint = "HOST:PORT", .doc = "what peers dial, when it is not what is listened on"},
    {"admin", MYCO_OPTION_TEXT, NODE(admin), .check = check_addr, .hint = "HOST:PORT",
        .doc = "for pulse, over TCP", .shown = "only a Unix socket in the data folder"},
    {"join", MYCO_OPTION_LIST, NODE(join), .check = myco_join_check, .hint = "HOST:PORT,…",
        .doc = "where to look for the cluster: addresses, dns:NAME, srv:NAME, "
               "multicast:GROUP:PORT, consul:URL, store:, policy:FILE.lua"},
    {"expect", MYCO_OPTION_U64, NODE(expect), .hint = "N", .max = 4096,
        .doc = "form the cluster once N new nodes have met",
        .shown = "1 without --join, else never"},
    {"data", MYCO_OPTION_TEXT, NODE(data), .hint = "DIR", .doc = "what this node keeps",
        .shown = "NAME.myco"},
    {"no_rejoin", MYCO_OPTION_BOOL, NODE(no_rejoin),
        .doc = "with damaged data do not start, rather than set it aside and join anew by --join"},
    {"store", MYCO_OPTION_TEXT, NODE(store), .check = check_store, .hint = "URL",
        .doc = "object store: file:DIR or s3://…", .shown = "none"},
    {"labels", MYCO_OPTION_LIST, NODE(labels), .check = check_label, .hint = "KEY=VALUE,…",
        .doc = "for policies, such as zone=a"},
    {"tls", MYCO_OPTION_TEXT, NODE(tls), .hint = "DIR",
        .doc =
            "ca.pem, node.pem and node.key, for TLS between peers, as `mycorrizal init` makes them",
        .shown = "NAME.tls when it is there, else no TLS"},
    {"tls_mode", MYCO_OPTION_CHOICE_TEXT, NODE(tls_mode), .initial = "require",
        .choices = "require,prefer,accept", .hint = "MODE",
        .doc = "accept, then prefer, then require enables TLS in a running cluster; the first two "
               "also admit peers without TLS"},
    {"token", MYCO_OPTION_TEXT, RUN(token), .secret = true, .check = check_plain, .hint = "TOKEN",
        .doc = "of `mycorrizal token`: to get a certificate from a node of --join, when there is "
               "none; with --control of `pulse daemon invite`"},
    {"control", MYCO_OPTION_LIST, RUN(control), .check = check_control, .hint = "URL,…",
        .doc = "makes this node a daemon of the control plane there: it runs the workflows that it "
               "is told"},
    {"control_ca", MYCO_OPTION_TEXT, RUN(control_ca), .check = check_plain, .hint = "FILE",
        .doc = "certificates to trust in its place", .shown = "those of the system"},
    {"insecure_network", MYCO_OPTION_BOOL, NODE(insecure_network),
        .doc = "listen without TLS where other machines can come: whoever does is then let in"},
    {"key", MYCO_OPTION_TEXT, NODE(key), .hint = "FILE",
        .doc = "keys that seal gossip, one a line: the first seals, all open",
        .shown = "gossip.key beside the certificates, else gossip is not sealed"},
    {"store_key", MYCO_OPTION_TEXT, NODE(store_key), .hint = "FILE",
        .doc = "keys that seal what goes into the store, one a line, or env:NAME: the first seals, "
               "all open",
        .shown = "the store is not sealed"},
    {"module", MYCO_OPTION_LIST, RUN(modules), .check = check_name, .hint = "MODULE",
        .doc = "to load, besides those of the configuration; may be there several times"},
    {"script", MYCO_OPTION_LIST, RUN(scripts), .check = check_script, .hint = "FILE.lua",
        .doc = "a program of yours to run in the node, loaded anew when it changes; may be there "
               "several times"},
    {"timeout", MYCO_OPTION_DURATION, NODE(timeout_ms), .min = 1,
        .doc = "default deadline of every call", .shown = "5s, more on slow disks and networks"},
    {"lease", MYCO_OPTION_DURATION, NODE(lease_ms), .initial = "300ms", .min = 50, .max = 60000,
        .doc = "minimum lease of a new cluster; change it later with pulse lease set"},
    {"no_nap", MYCO_OPTION_BOOL, NODE(no_nap),
        .doc =
            "the cluster stays awake while nothing happens: the first operation does not wait for "
            "a lease, and an idle node takes several times the processor"},
    {"value_size_max", MYCO_OPTION_SIZE, NODE(value_size_max), .initial = "8MiB", .min = 1024,
        .max = MYCO_VALUE_SIZE_MAX, .doc = "of one value"},
    {"disk_reserve", MYCO_OPTION_SIZE, NODE(disk_reserve), .initial = "64MiB", .min = 1,
        .doc = "with less left on the disk of --data, streams take no new messages: it is for what "
               "makes room again"},
    {"memory", MYCO_OPTION_SIZE, NODE(memory_max), .min = 1 << 20,
        .doc = "near this limit, caches evict and other writes fail; default: 90 % of the cgroup "
               "limit or of the machine's memory"},
    {"script_time", MYCO_OPTION_DURATION, NODE(script_ms), .max = 60000,
        .doc = "of the processor, that a script of Redis' clients gets; default: 5s"},
    {"script_memory", MYCO_OPTION_SIZE, NODE(script_size_max), .initial = "128MiB", .min = 1 << 20,
        .max = 1u << 31, .doc = "that the scripts of Redis' clients have together"},
    {"lua_path", MYCO_OPTION_TEXT, NODE(lua_path), .hint = "DIR", .doc = "folder of the Lua layer",
        .shown = "$MYCORRIZAL_LUA, or where it is installed"},
    {"no_lua", MYCO_OPTION_BOOL, NODE(no_lua),
        .doc = "neither Lua nor pulse: the built-in policies, and no configuration of septa or "
               "modules"},
    {"events_max", MYCO_OPTION_U64, NODE(events_max), .hint = "N", .min = 16,
        .max = MYCO_EVENTS_MAX, .doc = "events kept in memory for pulse events", .shown = "4096"},
    {"log", MYCO_OPTION_CHOICE, NODE(log_level), .initial = "info",
        .choices = "trace,debug,info,warn,error,off", .hint = "LEVEL", .doc = "on stderr"},
    {"log_format", MYCO_OPTION_CHOICE, RUN(log_format), .initial = "text", .choices = "text,json",
        .hint = "FORMAT", .doc = "one line for each event"},
    {0}};

void myco_run_options_init(struct myco_run_options *options)
{
    *options = (struct myco_run_options){.node = MYCO_OPTIONS_INIT};
    myco_options_init(myco_run_options, options);
}

int myco_run_options_from_config(
    const char *name, const char *value, struct myco_err *err, void *data)
{
    const struct myco_option *option = myco_options_find(myco_run_options, name);
    if (option != NULL && strcmp(option->name, "config") == 0) {
        return myco_err(err, MYCO_EINVAL, "option config is for the command line");
    }
    bool module = option != NULL && strcmp(option->name, "module") == 0;
    if (module || (option != NULL && strcmp(option->name, "script") == 0)) {
        return myco_err(err, MYCO_EINVAL,
            "option %s is for the command line: write modules = { … }", option->name);
    }
    if (strcmp(name, "log_level") == 0) name = "log"; /* as it is called in Lua and C */
    struct myco_run_options *options = data;
    int rc = myco_options_set(myco_run_options, options, name, value, err);
    if (rc == 0) {
        option = myco_options_find(myco_run_options, name);
        myco_option_add(&options->in_file, (size_t)(option - myco_run_options));
    }
    return rc;
}
