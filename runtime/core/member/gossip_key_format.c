#include "core/member/gossip_key_format.h"

#include <string.h>

#include "base/err.h"
#include "base/log.h"
#include "base/text_file.h"
#include "platform/file.h"
#include "platform/text.h"

const struct myco_cipher_key *myco_keys_find(const struct myco_keys *keys, uint64_t fingerprint)
{
    for (unsigned i = 0; i < keys->count; i++)
        if (myco_key_fingerprint(&keys->keys[i]) == fingerprint) return &keys->keys[i];
    return NULL;
}

bool myco_keys_equal(const struct myco_keys *a, const struct myco_keys *b)
{
    return a->count == b->count && memcmp(a->keys, b->keys, a->count * sizeof *a->keys) == 0;
}

void myco_keys_add(struct myco_keys *keys, const struct myco_cipher_key *key)
{
    if (keys->count == MYCO_KEYRING_KEYS_MAX || myco_keys_find(keys, myco_key_fingerprint(key)))
        return;
    keys->keys[keys->count++] = *key;
}

static bool is_space(char c)
{
    return c == ' ' || c == '\t' || c == '\r';
}

static int parse_line(
    struct myco_slice line, unsigned number, struct myco_keys *keys, struct myco_err *err)
{
    const char *from = line.data, *to = from + line.size;
    const char *comment = memchr(from, '#', line.size);
    if (comment) to = comment;
    while (from < to && is_space(*from)) from++;
    while (to > from && is_space(to[-1])) to--;
    if (from == to) return 0;
    struct myco_cipher_key key;
    if (!myco_cipher_key_parse(&key, myco_bytes(from, (size_t)(to - from))))
        return myco_err(err, MYCO_EINVAL,
            "line %u is not a key: expected 44 characters, as printed by `mycorrizal keygen`",
            number);
    if (myco_keys_find(keys, myco_key_fingerprint(&key)))
        return myco_err(err, MYCO_EEXISTS, "line %u: duplicate key", number);
    if (keys->count == MYCO_KEYRING_KEYS_MAX)
        return myco_err(
            err, MYCO_ETOOBIG, "line %u: more than %d keys", number, MYCO_KEYRING_KEYS_MAX);
    keys->keys[keys->count++] = key;
    return 0;
}

int myco_keys_parse(struct myco_slice text, struct myco_keys *keys, struct myco_err *err)
{
    const char *line = text.data, *end = line + text.size;
    keys->count = 0;
    for (unsigned number = 1; line < end; number++) {
        const char *newline = memchr(line, '\n', (size_t)(end - line));
        const char *stop = newline ? newline : end;
        int rc = parse_line(myco_bytes(line, (size_t)(stop - line)), number, keys, err);
        if (rc) return rc;
        line = stop + 1;
    }
    return keys->count ? 0
                       : myco_err(err, MYCO_ENOTFOUND,
                             "the file contains no key: create one with `mycorrizal keygen`");
}

void myco_keys_format_file(const struct myco_keys *keys, struct myco_buf *out)
{
    for (unsigned i = 0; i < keys->count; i++) {
        char text[MYCO_CIPHER_KEY_TEXT_MAX];
        myco_cipher_key_format(&keys->keys[i], text);
        myco_buf_printf(out, "%s\n", text);
        myco_wipe(text, sizeof text);
    }
}

int myco_keys_reject_inline_key(const char *option, const char *name, struct myco_err *err)
{
    const size_t key_size = MYCO_CIPHER_KEY_TEXT_MAX - 1, size = strlen(name);
    struct myco_cipher_key key;
    bool has_key = false;
    for (size_t offset = 0; !has_key && offset + key_size <= size; offset++)
        has_key = myco_cipher_key_parse(&key, myco_bytes(name + offset, key_size));
    myco_wipe(&key, sizeof key);
    if (!has_key) return 0;
    return myco_err(err, MYCO_EINVAL,
        "%s: the value is a key (not shown), but a file is required: save the key in a file, and "
        "specify its path",
        option);
}

static void warn_of_exposed_file(struct myco_log *log, const char *subsystem, const char *path)
{
    char message[160];
    snprintf(message, sizeof message, "the key file is readable by other users: run %s on it",
        myco_os_make_private_command);
    MYCO_WARN(log, subsystem, message, "file=%s", path);
}

int myco_keys_read_text(const char *option, const char *path, struct myco_log *log,
    const char *subsystem, char text[MYCO_KEY_FILE_SIZE_MAX + 1], size_t *size,
    struct myco_err *err)
{
    int fd = myco_os_file_open(path, MYCO_OS_READ);
    if (fd < 0) {
        int rc = myco_keys_reject_inline_key(option, path, err);
        return rc ? rc : myco_err_sys(err, -fd, "%s %s", option, path);
    }
    int64_t result = myco_os_file_read(fd, text, MYCO_KEY_FILE_SIZE_MAX + 1);
    if (!myco_os_file_is_private(fd)) warn_of_exposed_file(log, subsystem, path);
    myco_os_file_close(fd);
    if (result < 0) return myco_err_sys(err, (int)-result, "%s %s", option, path);
    if (result > MYCO_KEY_FILE_SIZE_MAX)
        return myco_err(err, MYCO_ETOOBIG, "%s %s: longer than %d bytes, which is the limit",
            option, path, MYCO_KEY_FILE_SIZE_MAX);
    *size = (size_t)result;
    int rc = myco_text_file_decode(path, text, size, err);
    text[*size] = '\0';
    return rc;
}

int myco_keys_read(
    const char *path, struct myco_log *log, struct myco_keys *keys, struct myco_err *err)
{
    char text[MYCO_KEY_FILE_SIZE_MAX + 1];
    size_t size = 0;
    int rc = myco_keys_read_text("key", path, log, "gossip", text, &size, err);
    if (rc == 0 && (rc = myco_keys_parse(myco_bytes(text, size), keys, err)))
        rc = myco_err_wrap(err, rc, "key %s", path);
    myco_wipe(text, sizeof text);
    return rc;
}
