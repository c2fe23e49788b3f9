/* The command `keygen`, and the safe printing of generated secrets. */
#include "cli/init_and_token.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/aes_gcm.h"
#include "platform/file.h"

int myco_print_secret(const char *secret, struct myco_err *err)
{
    struct myco_os_file_info file;
    bool open_to_others = myco_os_file_info(MYCO_OS_STDOUT, &file) == 0 &&
                          file.type == MYCO_OS_REGULAR_FILE &&
                          !myco_os_file_is_private(MYCO_OS_STDOUT);
    int rc = open_to_others ? myco_os_file_make_private(MYCO_OS_STDOUT) : 0;
    if (rc)
        return myco_err(err, MYCO_EDENIED,
            "the output file is readable by other users, and its permissions cannot be changed: %s",
            strerror(-rc));
    if (printf("%s\n", secret) < 0 || fflush(stdout))
        return myco_err(err, MYCO_EIO, "cannot write the secret: %s", strerror(errno));
    return 0;
}

static const struct myco_option no_options[] = {{0}};

static int keygen_command(int argc, char **argv, struct myco_err *err)
{
    struct myco_cipher_key key;
    char text[MYCO_CIPHER_KEY_TEXT_MAX];
    int rc = myco_command_parse(&myco_keygen_command, NULL, argc, argv, NULL, err);
    if (rc) return rc;
    myco_cipher_key_random(&key);
    myco_cipher_key_format(&key, text);
    int status = myco_print_secret(text, err) ? myco_perror(err) : MYCO_EXIT_OK;
    myco_wipe(&key, sizeof key);
    myco_wipe(text, sizeof text);
    return status;
}

const struct myco_command myco_keygen_command = {.name = "keygen",
    .usage = "",
    .summary = "generate an encryption key for gossip or an object store",
    .doc = "Prints a new secret key for encrypting gossip or an object store. Give all nodes of a "
           "cluster the same key. If the output is redirected to a file, the file is made readable "
           "only by you.\n\n"
           "  mycorrizal keygen > cluster.key\n"
           "  mycorrizal run --key cluster.key …",
    .options = no_options,
    .run = keygen_command};
