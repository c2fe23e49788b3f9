/* Renews a node's certificate, with a local CA key or from a running node in exchange for a token.
 * Each certificate gets a new private key, so that renewing also recovers from a leak. */

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/calendar.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "cli/init_and_token.h"
#include "net/enrol_client.h"
#include "node/secret_files.h"
#include "platform/file.h"

#define SECONDS_PER_DAY UINT64_C(86400)

struct renew_options {
    char *dir, *ca_dir, *name, *join, *token, *only, *hosts;
    uint64_t ttl_ms;
};
#define FIELD(name) MYCO_OPTION_AT(struct renew_options, name)

static const struct myco_option renew_option_table[] = {
    {"dir", MYCO_OPTION_TEXT, FIELD(dir), .value_hint = "DIR", .doc = "TLS directory of the node",
        .default_help =
            "the directory NAME.tls if --name is given; otherwise, the only *.tls directory "
            "in the current directory"},
    {"ca", MYCO_OPTION_TEXT, FIELD(ca_dir), .value_hint = "DIR",
        .doc = "directory that contains ca.key and ca.pem", .default_help = "the value of --dir"},
    {"name", MYCO_OPTION_TEXT, FIELD(name), .value_hint = "NODE",
        .doc = "node name; needed if the directory has no certificate yet",
        .default_help = "the name in node.pem"},
    {"join", MYCO_OPTION_LIST, FIELD(join), .value_hint = "HOST:PORT,…",
        .doc = "address of a running node that has ca.key and will sign the certificate; an "
               "alternative to --ca"},
    {"token", MYCO_OPTION_TEXT, FIELD(token), .is_secret = true, .value_hint = "TOKEN",
        .doc = "token from `mycorrizal token --name NODE`, for --join"},
    {"only", MYCO_OPTION_CHOICE_TEXT, FIELD(only), .choices = "certificate,admin-token",
        .value_hint = "WHAT", .doc = "renew only the node certificate, or only the admin token",
        .default_help = "renew the certificate, and also admin.token if it exists"},
    {"hosts", MYCO_OPTION_LIST, FIELD(hosts), .value_hint = "HOST,…",
        .doc = "also write listener.pem and listener.key, a certificate for the client listeners "
               "that is valid for these DNS names and IP addresses"},
    {"ttl", MYCO_OPTION_DURATION, FIELD(ttl_ms), .min = 1000,
        .max = MYCO_CA_VALID_DAYS * SECONDS_PER_DAY * 1000,
        .doc = "validity period; cannot be combined with --join",
        .default_help = "825d for a certificate, 365d for a token"},
    {0}};

struct tls_directory_search {
    const char *file;
    char found[256];
};

/* Stops the listing at a second match. */
static int match_tls_directory(const char *name, void *data)
{
    struct tls_directory_search *search = data;
    const char *extension = strrchr(name, '.');
    if (*name == '.' || !extension || strcmp(extension, ".tls") != 0 ||
        !myco_secret_exists(name, search->file))
        return 0;
    return *search->found || !myco_text_copy(search->found, sizeof search->found, name);
}

int myco_choose_tls_directory(char **dir, const char *file, struct myco_err *err)
{
    struct tls_directory_search search = {.file = file};
    if (!*dir && myco_os_list(".", match_tls_directory, &search) == 0 && *search.found)
        *dir = myco_strdup(search.found);
    if (*dir) return 0;
    return myco_err(err, MYCO_EINVAL,
        "the current directory does not contain exactly one *.tls/%s: pass the TLS directory as "
        "--dir",
        file);
}

static uint64_t lifetime_s(const struct renew_options *options, uint64_t default_days)
{
    return options->ttl_ms ? options->ttl_ms / 1000 : default_days * SECONDS_PER_DAY;
}

static void print_renewed(const char *dir, const char *file, uint64_t expires_s)
{
    char expiry_date[32];
    struct tm tm;
    strftime(expiry_date, sizeof expiry_date, "%Y-%m-%d", myco_utc_fields((int64_t)expires_s, &tm));
    printf("Wrote %s/%s, valid until %s.\n", dir, file, expiry_date);
}

static int read_node_name(
    const struct renew_options *options, char name[MYCO_CA_NAME_MAX + 1], struct myco_err *err)
{
    if (options->name && myco_text_copy(name, MYCO_CA_NAME_MAX + 1, options->name)) return 0;
    if (options->name)
        return myco_err(err, MYCO_EINVAL, "--name is longer than %d bytes", MYCO_CA_NAME_MAX);
    struct myco_buf cert_pem = {0};
    int rc = myco_secret_read(options->dir, "node.pem", &cert_pem, err);
    if (rc == 0) rc = myco_ca_node_name(myco_buf_as_slice(&cert_pem), name, err);
    myco_buf_free(&cert_pem);
    return rc ? myco_err_wrap(err, rc, "cannot determine the node's name (pass --name)") : 0;
}

static int sign_locally(const struct renew_options *options, const struct myco_ca *ca,
    const char *name, struct myco_slice request, struct myco_enrolment *enrolment,
    struct myco_err *err)
{
    const char *ca_dir = options->ca_dir ? options->ca_dir : options->dir;
    int rc = myco_ca_sign_for(ca, request, name, (uint64_t)time(NULL),
        lifetime_s(options, MYCO_CA_NODE_CERT_DAYS), &enrolment->certificate, err);
    if (rc == 0) rc = myco_secret_read(ca_dir, "ca.pem", &enrolment->ca, err);
    if (rc == 0 && myco_secret_exists(ca_dir, "gossip.key"))
        rc = myco_secret_read(ca_dir, "gossip.key", &enrolment->gossip_key, err);
    return rc;
}

/* Checks that the node's ca.pem trusts the new certificate, in case --ca or --token is wrong. */
static int check_issuer(const char *dir, const struct myco_buf *certificate, struct myco_err *err)
{
    struct myco_ca *trusted_ca = NULL;
    int rc = myco_secret_open_ca(dir, NULL, &trusted_ca, err);
    if (rc == 0 && !myco_ca_trusts(trusted_ca, myco_buf_as_slice(certificate)))
        rc = myco_err(err, MYCO_EDENIED,
            "the signing CA is not in %s/ca.pem. During a CA rotation, copy the new ca.pem to "
            "every node first",
            dir);
    myco_ca_close(trusted_ca);
    return rc;
}

/* Writes both files in full before it replaces either, so that a full disk changes neither. */
static int replace_key_pair(const char *dir, const char *stem, const struct myco_buf *key,
    const struct myco_buf *certificate, struct myco_err *err)
{
    const struct myco_buf *contents[] = {key, certificate};
    char names[2][32], staged[sizeof names + sizeof ".new"];
    int rc = 0;
    for (int i = 0; i < 2 && rc == 0; i++) {
        snprintf(names[i], sizeof names[i], "%s.%s", stem, i ? "pem" : "key");
        rc = myco_secret_write_staged(dir, names[i], myco_buf_as_slice(contents[i]), err);
    }
    for (int i = 0; i < 2 && rc == 0; i++) {
        snprintf(staged, sizeof staged, "%s.new", names[i]);
        rc = myco_secret_rename(dir, staged, names[i], err);
    }
    return rc;
}

/* Writes the new TLS files. node.pem is last, because it marks a directory as complete. */
static int install_certificate(const char *dir, const struct myco_buf *key,
    const struct myco_enrolment *enrolment, struct myco_err *err)
{
    bool is_new = !myco_secret_exists(dir, "node.pem");
    int rc = myco_secret_exists(dir, "ca.pem")
                 ? check_issuer(dir, &enrolment->certificate, err)
                 : myco_secret_create(dir, "ca.pem", myco_buf_as_slice(&enrolment->ca), err);
    if (rc == 0 && is_new && enrolment->gossip_key.size && !myco_secret_exists(dir, "gossip.key"))
        rc = myco_secret_create(dir, "gossip.key", myco_buf_as_slice(&enrolment->gossip_key), err);
    return rc ? rc : replace_key_pair(dir, "node", key, &enrolment->certificate, err);
}

/* Renews node.pem and node.key. If `ca` is NULL, a node in --join signs the certificate. */
static int renew_certificate(
    const struct renew_options *options, const struct myco_ca *ca, struct myco_err *err)
{
    struct myco_buf key = {0}, request = {0};
    struct myco_enrolment enrolment = {{0}};
    char name[MYCO_CA_NAME_MAX + 1];
    int rc = read_node_name(options, name, err);
    if (rc == 0) rc = myco_ca_key_new(&key, err);
    if (rc == 0) rc = myco_ca_create_csr(myco_buf_as_slice(&key), &request, err);
    if (rc == 0)
        rc = ca ? sign_locally(options, ca, name, myco_buf_as_slice(&request), &enrolment, err)
                : myco_request_certificate(options->join, options->token, name,
                      myco_buf_as_slice(&request), &enrolment, err);
    if (rc == 0) rc = install_certificate(options->dir, &key, &enrolment, err);
    if (rc == 0)
        print_renewed(options->dir, "node.pem",
            (uint64_t)time(NULL) + lifetime_s(options, MYCO_CA_NODE_CERT_DAYS));
    myco_secret_free(&key);
    myco_secret_free(&enrolment.gossip_key);
    myco_buf_free(&enrolment.ca);
    myco_buf_free(&enrolment.certificate);
    myco_buf_free(&request);
    return rc ? myco_err_wrap(err, rc, "cannot renew the certificate") : 0;
}

static int renew_listener_certificate(
    const struct renew_options *options, const struct myco_ca *ca, struct myco_err *err)
{
    struct myco_buf key = {0}, request = {0}, certificate = {0};
    uint64_t now_s = (uint64_t)time(NULL), valid_s = lifetime_s(options, MYCO_CA_NODE_CERT_DAYS);
    int rc = myco_ca_key_new(&key, err);
    if (rc == 0) rc = myco_ca_create_csr(myco_buf_as_slice(&key), &request, err);
    if (rc == 0)
        rc = myco_ca_sign_listener(
            ca, myco_buf_as_slice(&request), options->hosts, now_s, valid_s, &certificate, err);
    if (rc == 0) rc = replace_key_pair(options->dir, "listener", &key, &certificate, err);
    if (rc == 0) print_renewed(options->dir, "listener.pem", now_s + valid_s);
    myco_secret_free(&key);
    myco_buf_free(&request);
    myco_buf_free(&certificate);
    return rc ? myco_err_wrap(err, rc, "cannot issue the listener certificate") : 0;
}

static int renew_token(
    const struct renew_options *options, const struct myco_ca *ca, struct myco_err *err)
{
    char text[MYCO_TICKET_TEXT_SIZE_MAX + 1];
    uint64_t now_s = (uint64_t)time(NULL);
    struct myco_ticket admin = {.kind = MYCO_TICKET_LOGIN,
        .signed_at_s = now_s,
        .expires_s = now_s + lifetime_s(options, MYCO_CA_USER_TOKEN_VALID_DAYS),
        .name = "admin"};
    int rc = myco_ticket_write(ca, &admin, text, err);
    if (rc == 0) {
        size_t size = strlen(text);
        text[size++] = '\n';
        rc = myco_secret_replace(options->dir, "admin.token", myco_bytes(text, size), err);
    }
    myco_wipe(text, sizeof text);
    if (rc == 0) print_renewed(options->dir, "admin.token", admin.expires_s);
    return rc ? myco_err_wrap(err, rc, "cannot renew the admin token") : 0;
}

static int renew_credentials(const struct renew_options *options, struct myco_err *err)
{
    if (options->join) return renew_certificate(options, NULL, err);
    const char *ca_dir = options->ca_dir ? options->ca_dir : options->dir;
    if (!myco_secret_exists(ca_dir, "ca.key"))
        return myco_err(err, MYCO_ENOTFOUND,
            "cannot renew: %s/ca.key does not exist. Pass --ca DIR, or --join HOST:PORT of a node "
            "that has ca.key and a --token from `mycorrizal token --name NODE`",
            ca_dir);
    bool only_token = options->only && strcmp(options->only, "admin-token") == 0;
    bool also_renews_token = !options->only && myco_secret_exists(options->dir, "admin.token");
    struct myco_ca *ca = NULL;
    int rc = myco_secret_open_ca(ca_dir, "ca.key", &ca, err);
    if (rc == 0 && !only_token) rc = renew_certificate(options, ca, err);
    if (rc == 0 && options->hosts) rc = renew_listener_certificate(options, ca, err);
    if (rc == 0 && (only_token || also_renews_token)) rc = renew_token(options, ca, err);
    myco_ca_close(ca);
    return rc;
}

int myco_renew_tls_directory(const char *dir, struct myco_err *err)
{
    return renew_credentials(&(struct renew_options){.dir = (char *)(uintptr_t)dir}, err);
}

static int check_usage(struct renew_options *options, struct myco_err *err)
{
    if (!options->join != !options->token)
        return myco_err(err, MYCO_EINVAL, "--join and --token must be passed together");
    if (options->join && (options->ca_dir || options->ttl_ms || options->only || options->hosts))
        return myco_err(
            err, MYCO_EINVAL, "--join cannot be combined with --ca, --ttl, --only or --hosts");
    if (!options->dir && options->name) {
        size_t size = strlen(options->name) + sizeof ".tls";
        options->dir = myco_alloc(size);
        snprintf(options->dir, size, "%s.tls", options->name);
    }
    return myco_choose_tls_directory(&options->dir, "node.pem", err);
}

static int renew_command(int argc, char **argv, struct myco_err *err)
{
    struct renew_options options = {0};
    int status = myco_command_parse(&myco_renew_command, &options, argc, argv, NULL, err);
    if (status == 0) status = check_usage(&options, err);
    if (status == 0 && renew_credentials(&options, err)) status = myco_perror(err);
    myco_options_release(renew_option_table, &options);
    return status;
}

const struct myco_command myco_renew_command = {.name = "renew",
    .usage = "[OPTION…]",
    .summary = "renew a node's certificate and the admin token",
    .doc = "Writes a new certificate and private key into a node's TLS directory, and a new admin "
           "token if the directory has one. A running node loads the new files within 10 seconds, "
           "or immediately after SIGHUP. An expired certificate can be renewed too. With --name "
           "and --ca, the command also creates the directory of a node that has none.",
    .options = renew_option_table,
    .run = renew_command};
