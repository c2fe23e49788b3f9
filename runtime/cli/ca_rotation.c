/* CA rotation, in the TLS directory that has ca.key:
 *
 *                ca.pem       ca.key   ca.next.key   node.pem signed by
 *     before     old          old      -             old
 *     prepare    old + new    old      new           old
 *     switch     old + new    new      -             new
 *     finish     new          new      -             new
 *
 * A step that was interrupted can be run again. */

#include <stdio.h>
#include <time.h>

#include "cli/init_and_token.h"
#include "node/secret_files.h"

#define NEXT_CA_KEY_FILE "ca.next.key"

static const struct myco_option ca_option_table[] = {
    {"dir", MYCO_OPTION_TEXT, 0, sizeof(char *), .value_hint = "DIR",
        .doc = "TLS directory that contains ca.key",
        .default_help =
            "the *.tls directory that contains ca.key, if the current directory has exactly one"},
    {0}};

/* Creates the next CA. Writes its key first, as a key is unused until ca.pem has its cert. */
static int add_new_ca(const char *dir, struct myco_err *err)
{
    struct myco_buf key = {0}, bundle = {0};
    int rc = myco_secret_read(dir, "ca.pem", &bundle, err);
    if (rc == 0 && bundle.data[bundle.size - 1] != '\n') myco_buf_u8(&bundle, '\n');
    if (rc == 0) rc = myco_ca_key_new(&key, err);
    if (rc == 0) rc = myco_ca_new(myco_buf_as_slice(&key), (uint64_t)time(NULL), &bundle, err);
    if (rc == 0) rc = myco_secret_replace(dir, NEXT_CA_KEY_FILE, myco_buf_as_slice(&key), err);
    if (rc == 0) rc = myco_secret_replace(dir, "ca.pem", myco_buf_as_slice(&bundle), err);
    myco_secret_free(&key);
    myco_buf_free(&bundle);
    return rc;
}

static int prepare_rotation(const char *dir, const struct myco_ca *ca, struct myco_err *err)
{
    if (myco_ca_trusted_count(ca) > 1)
        return myco_err(err, MYCO_EEXISTS,
            "%s/ca.pem already has several CAs, so a CA rotation is in progress: continue with "
            "`mycorrizal ca %s`",
            dir, myco_secret_exists(dir, NEXT_CA_KEY_FILE) ? "switch" : "finish");
    if (myco_secret_exists(dir, "crl.pem"))
        return myco_err(err, MYCO_EEXISTS,
            "cannot rotate the CA while %s/crl.pem exists, because nodes would reject the new CA's "
            "certificates. Revoke the nodes that it lists with `pulse revoke`, then remove crl.pem "
            "from every node",
            dir);
    int rc = add_new_ca(dir, err);
    if (rc == 0)
        printf(
            "Added a new CA to %s/ca.pem.\nCopy that file to every node. Then run `mycorrizal ca "
            "switch`.\n",
            dir);
    return rc;
}

static int switch_ca_key(const char *dir, const struct myco_ca *ca, struct myco_err *err)
{
    if (myco_ca_trusted_count(ca) < 2)
        return myco_err(
            err, MYCO_ENOTFOUND, "%s/ca.pem has no new CA: run `mycorrizal ca prepare` first", dir);
    int rc = 0;
    if (myco_secret_exists(dir, NEXT_CA_KEY_FILE)) {
        struct myco_ca *next = NULL;
        rc = myco_secret_open_ca(dir, NEXT_CA_KEY_FILE, &next, err);
        myco_ca_close(next);
        if (rc == 0) rc = myco_secret_rename(dir, NEXT_CA_KEY_FILE, "ca.key", err);
    }
    if (rc == 0 && myco_secret_exists(dir, "node.pem")) rc = myco_renew_tls_directory(dir, err);
    if (rc == 0)
        printf("%s/ca.key is now the key of the new CA.\nRun `mycorrizal renew` for every other "
               "node, and issue new user tokens. Then run `mycorrizal ca finish`.\n",
            dir);
    return rc;
}

static int check_signed_by_new_ca(const char *dir, const struct myco_ca *ca, struct myco_err *err)
{
    struct myco_buf cert_pem = {0};
    int rc = myco_secret_read(dir, "node.pem", &cert_pem, err);
    if (rc == 0 && !myco_ca_is_issuer_of(ca, myco_buf_as_slice(&cert_pem)))
        rc = myco_err(err, MYCO_EBUSY,
            "%s/node.pem is still signed by the old CA: run `mycorrizal renew` first", dir);
    myco_buf_free(&cert_pem);
    return rc;
}

static int finish_rotation(const char *dir, const struct myco_ca *ca, struct myco_err *err)
{
    if (myco_ca_trusted_count(ca) < 2)
        return myco_err(
            err, MYCO_ENOTFOUND, "%s/ca.pem has only one CA: no rotation is in progress", dir);
    if (myco_secret_exists(dir, NEXT_CA_KEY_FILE))
        return myco_err(
            err, MYCO_EBUSY, "the new CA is not in use yet: run `mycorrizal ca switch` first");
    struct myco_buf cert_pem = {0};
    int rc = myco_secret_exists(dir, "node.pem") ? check_signed_by_new_ca(dir, ca, err) : 0;
    if (rc == 0) rc = myco_ca_write_pem(ca, &cert_pem, err);
    if (rc == 0) rc = myco_secret_replace(dir, "ca.pem", myco_buf_as_slice(&cert_pem), err);
    myco_buf_free(&cert_pem);
    if (rc == 0) printf("Removed the old CA from %s/ca.pem.\nCopy that file to every node.\n", dir);
    return rc;
}

typedef int rotation_step_fn(const char *dir, const struct myco_ca *ca, struct myco_err *err);

static int run_rotation_step(const struct myco_command *command, rotation_step_fn *step, int argc,
    char **argv, struct myco_err *err)
{
    char *dir = NULL;
    struct myco_ca *ca = NULL;
    int status = myco_command_parse(command, &dir, argc, argv, NULL, err);
    if (status == 0) status = myco_choose_tls_directory(&dir, "ca.key", err);
    if (status == 0 && (myco_secret_open_ca(dir, "ca.key", &ca, err) || step(dir, ca, err)))
        status = myco_perror(err);
    myco_ca_close(ca);
    myco_options_release(ca_option_table, &dir);
    return status;
}

static int prepare_command(int argc, char **argv, struct myco_err *err)
{
    return run_rotation_step(&myco_ca_prepare_command, prepare_rotation, argc, argv, err);
}

const struct myco_command myco_ca_prepare_command = {.name = "ca prepare",
    .usage = "[--dir DIR]",
    .summary = "start a CA rotation: create the new CA",
    .doc = "Creates a new CA and appends its certificate to ca.pem. New certificates are still "
           "signed by the old CA. Copy ca.pem to every node before the next step, `mycorrizal ca "
           "switch`.",
    .options = ca_option_table,
    .run = prepare_command};

static int ca_switch_command(int argc, char **argv, struct myco_err *err)
{
    return run_rotation_step(&myco_ca_switch_command, switch_ca_key, argc, argv, err);
}

const struct myco_command myco_ca_switch_command = {.name = "ca switch",
    .usage = "[--dir DIR]",
    .summary = "continue a CA rotation: sign with the new CA",
    .doc = "Replaces ca.key with the key of the new CA, and renews the node certificate and the "
           "admin token in the same directory. Renew the certificates of all other nodes before "
           "the last step, `mycorrizal ca finish`.",
    .options = ca_option_table,
    .run = ca_switch_command};

static int ca_finish_command(int argc, char **argv, struct myco_err *err)
{
    return run_rotation_step(&myco_ca_finish_command, finish_rotation, argc, argv, err);
}

const struct myco_command myco_ca_finish_command = {.name = "ca finish",
    .usage = "[--dir DIR]",
    .summary = "finish a CA rotation: remove the old CA",
    .doc = "Removes the old CA from ca.pem. Once a node has the updated ca.pem, it rejects all "
           "certificates and tokens of the old CA.",
    .options = ca_option_table,
    .run = ca_finish_command};
