/* Derives the names of environment variables from a table of options, and reads them. */
#include "cli/environment.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/encryption.h"

#define FILE_SIZE_MAX (64 << 10)

struct variable {
    char name[96];
    const char *value; /* NULL if the variable is unset or empty. */
};

static struct variable look_up(const struct myco_option *option, const char *suffix)
{
    struct variable variable = {0};
    snprintf(variable.name, sizeof variable.name, "MYCORRIZAL_%s%s", option->name, suffix);
    for (char *at = variable.name; *at; at++) *at = (char)toupper((unsigned char)*at);
    const char *value = getenv(variable.name);
    if (value && *value) variable.value = value;
    return variable;
}

/* Reads a file without its trailing whitespace. */
static int read_text(const char *path, char text[FILE_SIZE_MAX + 1], struct myco_err *err)
{
    FILE *file = fopen(path, "re");
    if (!file) return myco_err_sys(err, errno, "cannot read %s", path);
    size_t size = fread(text, 1, FILE_SIZE_MAX + 1, file);
    int rc = ferror(file) ? myco_err_sys(err, errno, "cannot read %s", path) : 0;
    fclose(file);
    if (rc) return rc;
    if (size > FILE_SIZE_MAX || memchr(text, '\0', size))
        return myco_err(
            err, MYCO_EINVAL, "%s is not a text file of at most %d bytes", path, FILE_SIZE_MAX);
    while (size > 0 && isspace((unsigned char)text[size - 1])) size--;
    text[size] = '\0';
    return size ? 0 : myco_err(err, MYCO_EINVAL, "%s is empty: write the value to it", path);
}

/* An option that takes a file gets the path itself. Otherwise, MYCORRIZAL_KEY_FILE would turn a key
 * into a file name, and the resulting error would print the key. */
static int set_from_file(
    const struct myco_option *option, void *object, const char *path, struct myco_err *err)
{
    if (option->hint && strncmp(option->hint, "FILE", 4) == 0)
        return myco_options_set(option, object, option->name, path, err);
    char text[FILE_SIZE_MAX + 1];
    int rc = read_text(path, text, err);
    if (rc == 0) rc = myco_options_set(option, object, option->name, text, err);
    myco_seal_wipe(text, sizeof text);
    return rc;
}

int myco_environment_read(const struct myco_option *options, void *object,
    const struct myco_option_set *overridden, struct myco_option_set *given, struct myco_err *err)
{
    for (size_t i = 0; options[i].name; i++) {
        const struct myco_option *option = &options[i];
        struct variable direct = look_up(option, ""), file = look_up(option, "_FILE");
        if (myco_option_in(overridden, i) || (!direct.value && !file.value)) continue;
        if (direct.value && file.value)
            return myco_err(err, MYCO_EINVAL, "both %s and %s are set: unset one of them",
                direct.name, file.name);
        int rc = file.value ? set_from_file(option, object, file.value, err)
                            : myco_options_set(option, object, option->name, direct.value, err);
        if (rc) return myco_err_wrap(err, "%s", file.value ? file.name : direct.name);
        myco_option_add(given, i);
    }
    return 0;
}
