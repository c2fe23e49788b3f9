/* Reads an object store's encryption keys from a file or an environment variable. */
#include "node/store_key_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/err.h"
#include "core/member/gossip_key_format.h"
#include "platform/text.h"

#define KEY_FILE_SIZE_MAX 16384

static int read_file(
    const char *path, struct myco_log *log, char text[KEY_FILE_SIZE_MAX + 1], struct myco_err *err)
{
    struct stat stat;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        int cause = errno, rc = myco_keys_reject_inline_key("store key", path, err);
        return rc ? rc : myco_err_sys(err, cause, "store key %s", path);
    }
    ssize_t read_size = read(fd, text, KEY_FILE_SIZE_MAX + 1);
    int status = read_size < 0 ? errno : 0;
    if (fstat(fd, &stat) == 0 && (stat.st_mode & (S_IRWXG | S_IRWXO)))
        MYCO_WARN(log, "mycel", "the key file is readable by other users: run chmod 600 on it",
            "file=%s mode=%03o", path, stat.st_mode & 0777);
    close(fd);
    if (status) return myco_err_sys(err, status, "store key %s", path);
    if (read_size > KEY_FILE_SIZE_MAX)
        return myco_err(err, MYCO_ETOOBIG, "store key %s: longer than %d bytes, which is the limit",
            path, KEY_FILE_SIZE_MAX);
    text[read_size] = '\0';
    return 0;
}

static int read_env_var(const char *name, char text[KEY_FILE_SIZE_MAX + 1], struct myco_err *err)
{
    const char *value = getenv(name);
    if (!value && myco_keys_reject_inline_key("store key", name, err)) return MYCO_EINVAL;
    if (!value)
        return myco_err(
            err, MYCO_ENOTFOUND, "store key: the environment variable %s is not set", name);
    if (strlen(value) > KEY_FILE_SIZE_MAX)
        return myco_err(err, MYCO_ETOOBIG, "store key %s: longer than %d bytes, which is the limit",
            name, KEY_FILE_SIZE_MAX);
    strcpy(text, value);
    for (char *cursor = text; *cursor; cursor++)
        if (*cursor == ',' || *cursor == ' ') *cursor = '\n';
    return 0;
}

static int parse_key_line(
    struct myco_store_keys *keys, char *line, unsigned number, struct myco_err *err)
{
    line[strcspn(line, "#")] = '\0';
    line += strspn(line, " \t\r");
    for (size_t size = strlen(line); size && strchr(" \t\r", line[size - 1]); size--)
        line[size - 1] = '\0';
    struct myco_cipher_key key;
    if (!*line) return 0;
    if (strcmp(line, "plain") == 0) {
        keys->allow_plaintext = true;
        return 0;
    }
    if (!myco_cipher_key_parse(&key, myco_str(line)))
        return myco_err(err, MYCO_EINVAL,
            "line %u is not a key: expected 44 characters, as printed by `mycorrizal keygen`, or "
            "the word 'plain'",
            number);
    for (unsigned i = 0; i < keys->key_count; i++)
        if (memcmp(&keys->keys[i], &key, sizeof key) == 0)
            return myco_err(err, MYCO_EEXISTS, "line %u: duplicate key", number);
    if (keys->key_count == MYCO_STORE_KEYS_MAX)
        return myco_err(err, MYCO_ETOOBIG,
            "the store key list has more than %d keys, which is the limit", MYCO_STORE_KEYS_MAX);
    keys->keys[keys->key_count++] = key;
    return 0;
}

int node_store_keys_read(
    const char *source, struct myco_log *log, struct myco_store_keys *keys, struct myco_err *err)
{
    char text[KEY_FILE_SIZE_MAX + 1], *rest = text, *line;
    bool is_variable = strncmp(source, "env:", 4) == 0;
    *keys = (struct myco_store_keys){0};
    int rc = is_variable ? read_env_var(source + 4, text, err) : read_file(source, log, text, err);
    if (rc) return rc;
    for (unsigned number = 1; rc == 0 && (line = myco_strsep(&rest, "\n")); number++)
        rc = parse_key_line(keys, line, number, err);
    if (rc == 0 && keys->key_count == 0)
        rc = myco_err(
            err, MYCO_ENOTFOUND, "the file contains no key: create one with `mycorrizal keygen`");
    myco_wipe(text, sizeof text);
    return rc ? myco_err_wrap(err, "store key %s", source) : 0;
}
