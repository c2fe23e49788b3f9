/* Parses the AWS files into one list of settings. A nested setting gets a dotted name, such as
 * "s3.endpoint_url" here:
 *
 *     [profile local]
 *     services = mine
 *
 *     [services mine]
 *     s3 =
 *       endpoint_url = http://localhost:9000 */
#include "s3/aws_config.h"

#include <errno.h>
#include <string.h>

#include "base/mem.h"
#include "base/text_file.h"
#include "platform/file.h"
#include "platform/process.h"
#include "platform/text.h"

#define FILE_BYTES_MAX (16 * 1024 * 1024)
#define WHITE_SPACE    " \t\r\n"
#define BOTH_FILES     (MYCO_AWS_CONFIG_FILE | MYCO_AWS_CREDENTIALS_FILE)

/* Each section also has an entry with an empty name, so that an empty profile exists. */
struct myco_aws_setting {
    struct myco_aws_setting *next;
    enum myco_aws_file file;
    char *section_type, *section, *name, *value;
};

static char *trim_end(char *text)
{
    size_t size = strlen(text);
    while (size > 0 && strchr(WHITE_SPACE, text[size - 1]) != NULL) text[--size] = '\0';
    return text;
}

static char *trim(char *text)
{
    return trim_end(text + strspn(text, WHITE_SPACE));
}

void myco_aws_free_secret(char *text)
{
    if (text != NULL) myco_wipe(text, strlen(text));
    myco_free(text);
}

char *myco_aws_read_text(FILE *stream, size_t size_max)
{
    struct myco_buf bytes = {0};
    char chunk[4096];
    for (size_t size; (size = fread(chunk, 1, sizeof chunk, stream)) > 0;)
        if (bytes.size < size_max) myco_buf_bytes(&bytes, chunk, size);
    char *text = myco_alloc(bytes.size + 1);
    if (bytes.size > 0) memcpy(text, bytes.data, bytes.size);
    myco_wipe(chunk, sizeof chunk);
    if (bytes.size > 0) myco_wipe(bytes.data, bytes.size);
    myco_buf_free(&bytes);
    return text;
}

int myco_aws_read_file(const char *path, char **out, struct myco_err *err)
{
    FILE *file = myco_os_fopen(path, "r");
    if (file == NULL) return myco_err_sys(err, errno, "cannot read %.150s", path);
    char *text = myco_aws_read_text(file, FILE_BYTES_MAX);
    size_t size = strlen(text);
    int rc = ferror(file) ? myco_err(err, MYCO_EIO, "cannot read %.150s", path)
                          : myco_text_file_decode(path, text, &size, err);
    fclose(file);
    text[size] = '\0';
    if (rc)
        myco_aws_free_secret(text);
    else
        *out = trim_end(text);
    return rc;
}

struct parser {
    struct myco_aws_config *config;
    enum myco_aws_file file;
    const char *section_type, *section;
    const char *parent; /* the last setting without a value, if others may be nested in it */
    size_t parent_indent;
};

static void add_setting(struct parser *parser, const char *name, const char *value)
{
    struct myco_aws_setting *setting = myco_alloc(sizeof *setting);
    char full_name[128];
    snprintf(full_name, sizeof full_name, "%s%s%s", parser->parent != NULL ? parser->parent : "",
        parser->parent != NULL ? "." : "", name);
    *setting = (struct myco_aws_setting){parser->config->entries, parser->file,
        myco_strdup(parser->section_type), myco_strdup(parser->section), myco_strdup(full_name),
        myco_strdup(value)};
    parser->config->entries = setting;
}

/* In the config file, the type precedes the name of each section except [default]. */
static void begin_section(struct parser *parser, char *header)
{
    parser->parent = NULL;
    parser->section_type = "profile";
    if (parser->file == MYCO_AWS_CONFIG_FILE && strcmp(header, "default") != 0) {
        parser->section_type = myco_strsep(&header, WHITE_SPACE);
        if (header != NULL) header = trim(header);
        if (header != NULL && (*header == '"' || *header == '\'')) {
            char *rest = header + 1;
            header = myco_strsep(&rest, *header == '"' ? "\"" : "'");
        }
    }
    parser->section = header != NULL ? header : "";
    add_setting(parser, "", "");
}

static bool selects_identity(const char *name)
{
    static const char *const prefixes[] = {
        "aws_", "role_", "credential_", "web_", "sso_", "login_"};
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (myco_strncasecmp(name, prefixes[i], strlen(prefixes[i])) == 0) return true;
    return false;
}

/* Returns false for a setting that belongs to no section, and that would select an identity. */
static bool parse_line(struct parser *parser, char *line)
{
    size_t indent = strspn(line, WHITE_SPACE);
    char *rest = line + indent;
    if (*rest == '#' || *rest == ';') return true;
    if (*rest == '[') {
        rest++;
        begin_section(parser, trim(myco_strsep(&rest, "]")));
        return true;
    }
    char *name = trim(myco_strsep(&rest, "=:"));
    if (rest == NULL || parser->section == NULL) return rest == NULL || !selects_identity(name);
    if (indent <= parser->parent_indent) parser->parent = NULL;
    char *value = trim(rest);
    add_setting(parser, name, value);
    if (parser->parent == NULL && *value == '\0') {
        parser->parent = name;
        parser->parent_indent = indent;
    }
    return true;
}

static void load_file(struct myco_aws_config *config, enum myco_aws_file file, const char *variable,
    const char *default_path)
{
    const char *given = myco_aws_env(variable), *home = myco_aws_env("HOME");
    char *path = config->credentials_path, *text = NULL; /* That file is loaded last. */
    if (given == NULL) given = default_path;
    if (home == NULL) home = myco_aws_env("USERPROFILE"); /* Windows */
    bool is_in_home = given[0] == '~' && (given[1] == '/' || given[1] == '\\');
    snprintf(path, sizeof config->credentials_path, "%s%s", is_in_home && home != NULL ? home : "",
        given + is_in_home);
    if (myco_os_check_access(path, 0) != 0) {
        if (strchr(given, '$') != NULL) /* The AWS CLI would find another file. */
            myco_err(&config->err, MYCO_EINVAL,
                "cannot find %.150s: variables are not expanded in %s", path, variable);
        return;
    }
    if (myco_aws_read_file(path, &text, &config->err) != 0 || text == NULL) return;
    struct parser parser = {.config = config, .file = file};
    size_t size = strlen(text), number = 1;
    for (char *rest = text, *line; (line = myco_strsep(&rest, "\n")) != NULL; number++)
        if (!parse_line(&parser, line) && config->err.code == 0)
            myco_err(&config->err, MYCO_EINVAL,
                "line %zu of %.150s precedes the first section: add a header such as [default]",
                number, path);
    myco_wipe(text, size);
    myco_free(text);
}

void myco_aws_config_load(struct myco_aws_config *config, const char *profile)
{
    if (profile == NULL) profile = myco_aws_env("AWS_PROFILE");
    if (profile == NULL) profile = myco_aws_env("AWS_DEFAULT_PROFILE");
    *config = (struct myco_aws_config){
        .profile = profile != NULL ? profile : "default", .is_profile_named = profile != NULL};
    load_file(config, MYCO_AWS_CONFIG_FILE, "AWS_CONFIG_FILE", "~/.aws/config");
    load_file(
        config, MYCO_AWS_CREDENTIALS_FILE, "AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");
}

void myco_aws_config_free(struct myco_aws_config *config)
{
    for (struct myco_aws_setting *setting; (setting = config->entries) != NULL;) {
        config->entries = setting->next;
        myco_free(setting->section_type);
        myco_free(setting->section);
        myco_free(setting->name);
        myco_aws_free_secret(setting->value);
        myco_free(setting);
    }
}

static const char *find_own(const struct myco_aws_config *config, unsigned files,
    const char *section_type, const char *section, const char *name)
{
    for (const struct myco_aws_setting *at = config->entries; at != NULL; at = at->next)
        if ((at->file & files) && strcmp(at->section_type, section_type) == 0 &&
            strcmp(at->section, section) == 0 && myco_strcasecmp(at->name, name) == 0)
            return at->value;
    return NULL;
}

/* As in the AWS CLI, each section inherits from the section [DEFAULT] of its own file. */
static const char *find(const struct myco_aws_config *config, unsigned files,
    const char *section_type, const char *section, const char *name)
{
    const char *value = NULL;
    for (unsigned file = MYCO_AWS_CREDENTIALS_FILE; file != 0 && value == NULL; file >>= 1) {
        if (find_own(config, file & files, section_type, section, "") == NULL) continue;
        value = find_own(config, file, section_type, section, name);
        if (value != NULL) break;
        value = file == MYCO_AWS_CONFIG_FILE ? find_own(config, file, "DEFAULT", "", name)
                                             : find_own(config, file, "profile", "DEFAULT", name);
    }
    return value;
}

/* Looks in a section that is named as in the other file: [profile NAME] in the credentials file, or
 * [NAME] in the config file. The AWS CLI ignores these, so a role or SSO in them does not override
 * the keys that it would use. */
static const char *find_misnamed(
    const struct myco_aws_config *config, unsigned files, const char *profile, const char *name)
{
    if (selects_identity(name) && find(config, BOTH_FILES, "profile", profile, "aws_access_key_id"))
        return NULL;
    char header[256];
    snprintf(header, sizeof header, "profile %s", profile);
    const char *value = find(config, files & MYCO_AWS_CREDENTIALS_FILE, "profile", header, name);
    return value != NULL ? value : find(config, files & MYCO_AWS_CONFIG_FILE, profile, "", name);
}

static const char *find_in_profile(
    const struct myco_aws_config *config, unsigned files, const char *profile, const char *name)
{
    const char *value = find(config, files, "profile", profile, name);
    return value != NULL ? value : find_misnamed(config, files, profile, name);
}

static const char *unless_empty(const char *value)
{
    return value != NULL && value[0] != '\0' ? value : NULL;
}

bool myco_aws_has_profile(const struct myco_aws_config *config, const char *profile)
{
    return find_in_profile(config, BOTH_FILES, profile, "") != NULL;
}

const char *myco_aws_find_boto_keys(void)
{
    static const char *const paths[] = {"/etc/boto.cfg", "~/.boto"};
    const char *found = NULL;
    for (size_t i = 0; i < 2 && found == NULL; i++) {
        struct myco_aws_config config = {0};
        load_file(&config, MYCO_AWS_CREDENTIALS_FILE, "BOTO_CONFIG", paths[i]);
        if (myco_aws_get(&config, "Credentials", "aws_access_key_id") != NULL) found = paths[i];
        myco_aws_config_free(&config);
    }
    return found != NULL && myco_aws_env("BOTO_CONFIG") != NULL ? "BOTO_CONFIG" : found;
}

const char *myco_aws_env(const char *variable)
{
    return unless_empty(myco_os_getenv(variable));
}

const char *myco_aws_get_in(
    const struct myco_aws_config *config, unsigned files, const char *profile, const char *name)
{
    return unless_empty(find_in_profile(config, files, profile, name));
}

const char *myco_aws_get(
    const struct myco_aws_config *config, const char *profile, const char *name)
{
    return myco_aws_get_in(config, BOTH_FILES, profile, name);
}

const char *myco_aws_env_or_profile(
    const struct myco_aws_config *config, const char *variable, const char *name)
{
    const char *value = myco_aws_env(variable);
    return value != NULL ? value : myco_aws_get(config, config->profile, name);
}

bool myco_aws_is_true(const char *value)
{
    return value != NULL && myco_strcasecmp(value, "true") == 0;
}

const char *myco_aws_endpoint(
    const struct myco_aws_config *config, const char *service, const char *variable)
{
    if (myco_aws_is_true(myco_aws_env_or_profile(
            config, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls")))
        return NULL;
    char name[64];
    snprintf(name, sizeof name, "%s.endpoint_url", service);
    const char *services = myco_aws_get(config, config->profile, "services");
    const char *url = myco_aws_env(variable);
    if (url == NULL) url = myco_aws_env("AWS_ENDPOINT_URL");
    if (url == NULL && services != NULL)
        url = unless_empty(find(config, MYCO_AWS_CONFIG_FILE, "services", services, name));
    if (url == NULL) url = myco_aws_get(config, config->profile, "endpoint_url");
    /* Some stores recommend nesting the setting in the profile, for a plugin of the AWS CLI. */
    return url != NULL ? url : myco_aws_get(config, config->profile, name);
}

static void set_default(char **field, const char *value)
{
    if (*field == NULL && value != NULL) *field = myco_strdup(value);
}

void myco_aws_complete_url(struct myco_s3_url *url)
{
    struct myco_aws_config config;
    myco_aws_config_load(&config, url->profile);
    set_default(&url->region, myco_aws_env("AWS_REGION"));
    set_default(&url->region, myco_aws_env_or_profile(&config, "AWS_DEFAULT_REGION", "region"));
    set_default(&url->region, "us-east-1");
    set_default(&url->endpoint, myco_aws_endpoint(&config, "s3", "AWS_ENDPOINT_URL_S3"));
    if (url->endpoint == NULL || strncmp(url->endpoint, "http://", 7) != 0)
        set_default(&url->ca, myco_aws_env_or_profile(&config, "AWS_CA_BUNDLE", "ca_bundle"));
    size_t size = url->endpoint != NULL ? strlen(url->endpoint) : 0;
    if (size > 0 && url->endpoint[size - 1] == '/') url->endpoint[size - 1] = '\0';
    myco_aws_config_free(&config);
}

const char *myco_s3_domain(const char *region)
{
    return strncmp(region, "cn-", 3) == 0 ? "amazonaws.com.cn" : "amazonaws.com";
}
