/* Creates the certificates and tokens of a cluster.
 *
 * - `init` creates a CA, the first node's certificate, a gossip key and an admin token.
 * - `token` uses the CA key to sign a token for a new node or for a user. */
#include "cli/init_and_token.h"

#include <stdio.h>
#include <time.h>
#include <uv.h>

#include "base/aes_gcm.h"
#include "base/certificate_authority.h"
#include "base/parse_units.h"
#include "node/secret_files.h"

#define DEFAULT_TOKEN_TTL "1h"

struct init_options {
    char *dir, *name, *user;
    uint64_t ttl_ms;
};
#define FIELD(name) MYCO_OPTION_AT(struct init_options, name)

static const struct myco_option init_option_table[] = {
    {"name", MYCO_OPTION_TEXT, FIELD(name), .value_hint = "NAME", .doc = "name of the first node",
        .default_help = "the host name"},
    {"dir", MYCO_OPTION_TEXT, FIELD(dir), .value_hint = "DIR",
        .doc = "directory in which to create the files",
        .default_help = "the directory NAME.tls, which `mycorrizal run` uses automatically"},
    {0}};
static const struct myco_option token_option_table[] = {
    {"dir", MYCO_OPTION_TEXT, FIELD(dir), .value_hint = "DIR",
        .doc = "directory that contains ca.key",
        .default_help =
            "the *.tls directory that contains ca.key, if the current directory has exactly one"},
    {"name", MYCO_OPTION_TEXT, FIELD(name), .value_hint = "NODE",
        .doc = "restrict the token to the node with this name, which can be a new node or an "
               "existing member",
        .default_help = "the token is valid for any one new node"},
    {"user", MYCO_OPTION_TEXT, FIELD(user), .value_hint = "USER",
        .doc = "issue the token for this user instead of for a node; the user's roles determine "
               "its permissions"},
    {"ttl", MYCO_OPTION_DURATION, FIELD(ttl_ms), .min = 1000, .doc = "lifetime of the token",
        .default_help = DEFAULT_TOKEN_TTL ", or 365d with --user"},
    {0}};

static uint64_t unix_time_s(void)
{
    return (uint64_t)time(NULL);
}

/* The files that `init` creates. All are generated before any is written, so that a failure to
 * generate one leaves the directory unchanged. */
enum { CA_KEY, CA_CERT, NODE_KEY, NODE_CERT, GOSSIP_KEY, ADMIN_TOKEN, FILE_COUNT };
static const char *const file_names[FILE_COUNT] = {
    "ca.key", "ca.pem", "node.key", "node.pem", "gossip.key", "admin.token"};

static int generate_credentials(struct myco_buf *files, const char *name, struct myco_err *err)
{
    struct myco_buf request = {0};
    struct myco_ca *ca = NULL;
    int rc = myco_ca_key_new(&files[CA_KEY], err);
    if (rc == 0)
        rc = myco_ca_new(myco_buf_as_slice(&files[CA_KEY]), unix_time_s(), &files[CA_CERT], err);
    if (rc == 0)
        rc = myco_ca_open(
            myco_buf_as_slice(&files[CA_CERT]), myco_buf_as_slice(&files[CA_KEY]), &ca, err);
    if (rc == 0) rc = myco_ca_key_new(&files[NODE_KEY], err);
    if (rc == 0) rc = myco_ca_create_csr(myco_buf_as_slice(&files[NODE_KEY]), &request, err);
    if (rc == 0)
        rc = myco_ca_sign(
            ca, myco_buf_as_slice(&request), name, unix_time_s(), &files[NODE_CERT], err);
    struct myco_cipher_key key;
    char text[MYCO_TICKET_TEXT_SIZE_MAX];
    struct myco_ticket admin_ticket = {.kind = MYCO_TICKET_LOGIN,
        .signed_at_s = unix_time_s(),
        .expires_s = unix_time_s() + (uint64_t)MYCO_CA_USER_TOKEN_VALID_DAYS * 86400,
        .name = "admin"};
    if (rc == 0) rc = myco_ticket_write(ca, &admin_ticket, text, err);
    if (rc == 0) {
        myco_buf_printf(&files[ADMIN_TOKEN], "%s\n", text);
        myco_cipher_key_random(&key);
        myco_cipher_key_format(&key, text);
        myco_buf_printf(&files[GOSSIP_KEY], "%s\n", text);
        myco_wipe(&key, sizeof key);
    }
    myco_wipe(text, sizeof text);
    myco_buf_free(&request);
    myco_ca_close(ca);
    return rc;
}

static int write_credential_files(
    const struct myco_buf *files, const char *dir, struct myco_err *err)
{
    int rc = 0;
    for (size_t i = 0; i < FILE_COUNT; i++)
        if (myco_secret_exists(dir, file_names[i]))
            return myco_err(err, MYCO_EEXISTS, "%s/%s already exists: choose another --dir", dir,
                file_names[i]);
    for (size_t i = 0; i < FILE_COUNT && rc == 0; i++)
        rc = myco_secret_create(dir, file_names[i], myco_buf_as_slice(&files[i]), err);
    return rc;
}

static void print_next_steps(const char *dir, const char *name)
{
    printf("Created these files in %s, readable only by you:\n"
           "  ca.pem ca.key       the cluster's CA. Anyone with ca.key can add nodes: keep a copy "
           "safe\n"
           "  node.pem node.key   the certificate of the node %s, valid for %d days\n"
           "  gossip.key          encrypts gossip between nodes\n"
           "  admin.token         gives pulse full access, valid for %d days\n\n"
           "Next, replace HOST with this machine's address and run:\n"
           "  mycorrizal run --name %s --tls %s --listen HOST:7946\n"
           "  mycorrizal token --dir %s       # one token per additional node; on that node, run:\n"
           "  mycorrizal run --name OTHER --listen OTHERHOST:7946 --join HOST:7946 --token TOKEN\n",
        dir, name, MYCO_CA_NODE_CERT_DAYS, MYCO_CA_USER_TOKEN_VALID_DAYS, name, dir, dir);
}

void get_node_name(const char *given_name, char *name, size_t size)
{
    char host[UV_MAXHOSTNAMESIZE];
    if (!given_name) given_name = uv_os_gethostname(host, &(size_t){sizeof host}) ? "node" : host;
    myco_text_copy(name, size, given_name);
}

static int check_name_length(const char *name, struct myco_err *err)
{
    if (!name || strlen(name) <= MYCO_CA_NAME_MAX) return 0;
    return myco_err(err, MYCO_EINVAL, "--name is longer than %d characters", MYCO_CA_NAME_MAX);
}

static int init_command(int argc, char **argv, struct myco_err *err)
{
    struct init_options options = {0};
    struct myco_buf files[FILE_COUNT] = {{0}};
    char name[MYCO_CA_NAME_MAX + 1] = "", default_dir[MYCO_CA_NAME_MAX + 8];
    int status = myco_command_parse(&myco_init_command, &options, argc, argv, NULL, err);
    if (status == 0) {
        get_node_name(options.name, name, sizeof name);
        snprintf(default_dir, sizeof default_dir, "%s.tls", name);
        const char *target_dir = options.dir ? options.dir : default_dir;
        if (check_name_length(options.name, err) || generate_credentials(files, name, err) ||
            write_credential_files(files, target_dir, err))
            status = myco_perror(err);
        else
            print_next_steps(target_dir, name);
    }
    for (size_t i = 0; i < FILE_COUNT; i++) myco_secret_free(&files[i]);
    myco_options_release(init_option_table, &options);
    return status;
}

const struct myco_command myco_init_command = {.name = "init",
    .usage = "[--name NAME] [--dir DIR]",
    .summary = "create the certificates and keys for a secure cluster",
    .doc = "Creates the files that a cluster needs for mutual TLS: a certificate authority (CA), "
           "the certificate of the first node, a gossip encryption key, and an admin token that "
           "gives pulse full access.",
    .options = init_option_table,
    .run = init_command};

static int make_token(struct init_options *options, char *text, struct myco_err *err)
{
    struct myco_ca *ca = NULL;
    struct myco_ticket ticket = {.kind = options->user ? MYCO_TICKET_LOGIN : MYCO_TICKET_JOIN};
    const char *name = options->user ? options->user : options->name ? options->name : "";
    if (options->user && options->name)
        return myco_err(err, MYCO_EINVAL,
            "pass either --user (a token for a person) or --name (a token for a node), not both");
    if (!myco_text_copy(ticket.name, sizeof ticket.name, name))
        return myco_err(err, MYCO_EINVAL,
            "the name is longer than %d bytes: choose a shorter --name or --user",
            MYCO_CA_NAME_MAX);
    uint64_t ttl_s = options->ttl_ms / 1000;
    if (ttl_s == 0) ttl_s = options->user ? (uint64_t)MYCO_CA_USER_TOKEN_VALID_DAYS * 86400 : 3600;
    ticket.expires_s = unix_time_s() + ttl_s;
    if (options->user) ticket.signed_at_s = unix_time_s();
    if (myco_choose_tls_directory(&options->dir, "ca.key", err))
        return myco_err(err, MYCO_EINVAL,
            "cannot find ca.key: pass the directory that `mycorrizal init` created as --dir");
    int rc = myco_secret_open_ca(options->dir, "ca.key", &ca, err);
    if (rc) return rc;
    rc = myco_ticket_write(ca, &ticket, text, err);
    myco_ca_close(ca);
    return rc;
}

static int token_command(int argc, char **argv, struct myco_err *err)
{
    struct init_options options = {0};
    char text[MYCO_TICKET_TEXT_SIZE_MAX];
    int status = myco_command_parse(&myco_token_command, &options, argc, argv, NULL, err);
    if (status == 0 && (make_token(&options, text, err) || myco_print_secret(text, err)))
        status = myco_perror(err);
    myco_wipe(text, sizeof text);
    myco_options_release(token_option_table, &options);
    return status;
}

const struct myco_command myco_token_command = {.name = "token",
    .usage = "[OPTION…]",
    .summary = "print a token for a new node or for a user",
    .doc = "Prints a secret, single-use token. A new node uses the token to verify the cluster's "
           "identity and to get its certificate from a node that has ca.key. With --user, the "
           "token authenticates a person until it expires. If the output is redirected to a file, "
           "the file is made readable only by you.",
    .options = token_option_table,
    .run = token_command};
