/* Finds credentials and the region where the AWS tools do: in the environment, then in files like
 *
 *     [default]
 *     aws_access_key_id = AKIA…
 *     aws_secret_access_key = …
 *
 * Instead of keys, a profile may have `credential_process = COMMAND`, which prints them as JSON. */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/calendar.h"
#include "base/err.h"
#include "base/json_reader.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "platform/file.h"
#include "platform/process.h"
#include "platform/shell.h"
#include "platform/text.h"
#include "s3/url.h"

#define AWS_PATH_SIZE            4096
#define FILE_BYTES_MAX           (16 * 1024 * 1024)
#define PROCESS_OUTPUT_BYTES_MAX (64 * 1024) /* bytes read from a credential process */

static char *trim_whitespace(char *text)
{
    while (isspace((unsigned char)*text)) text++;
    char *end = text + strlen(text);
    while (end > text && isspace((unsigned char)end[-1])) *--end = '\0';
    return text;
}

static bool is_profile_header(char *line, const char *profile)
{
    char *close_bracket = strchr(line, ']');
    if (close_bracket == NULL) return false;
    *close_bracket = '\0';
    char *name = trim_whitespace(line + 1);
    if (strncmp(name, "profile ", 8) == 0) name = trim_whitespace(name + 8);
    return strcmp(name, profile) == 0;
}

/* Reads a stream to its end, and returns at most about `size_max` bytes of it as a string. */
static char *read_text(FILE *stream, size_t size_max)
{
    struct myco_buf bytes = {0};
    char chunk[4096];
    for (size_t size; (size = fread(chunk, 1, sizeof chunk, stream)) > 0;)
        if (bytes.size < size_max) myco_buf_bytes(&bytes, chunk, size);
    char *text = myco_alloc(bytes.size + 1);
    if (bytes.size > 0) memcpy(text, bytes.data, bytes.size);
    myco_wipe(chunk, sizeof chunk);
    myco_wipe(bytes.data, bytes.size);
    myco_buf_free(&bytes);
    return text;
}

char *myco_s3_read_file(const char *path)
{
    FILE *file = myco_os_fopen(path, "r");
    if (file == NULL) return NULL;
    char *text = read_text(file, FILE_BYTES_MAX);
    fclose(file);
    return text;
}

/* Calls `on_setting` for each setting of the profile. Does nothing if the file is unreadable. */
static void read_profile(const char *path, const char *profile,
    void (*on_setting)(const char *name, const char *value, void *data), void *data)
{
    bool in_profile = false;
    char *contents = myco_s3_read_file(path), *rest = contents;
    if (contents == NULL) return;
    size_t size = strlen(contents);
    for (char *line; (line = myco_strsep(&rest, "\n")) != NULL;) {
        char *text = trim_whitespace(line);
        if (*text == '[') {
            in_profile = is_profile_header(text, profile);
            continue;
        }
        char *value = strchr(text, '=');
        if (!in_profile || *text == '#' || *text == ';' || value == NULL) continue;
        *value++ = '\0';
        on_setting(trim_whitespace(text), trim_whitespace(value), data);
    }
    myco_wipe(contents, size);
    myco_free(contents);
}

static const char *get_env(const char *name)
{
    const char *value = myco_os_getenv(name);
    return value != NULL && value[0] ? value : NULL;
}

static const char *profile_or_default(const char *profile)
{
    if (profile == NULL) profile = get_env("AWS_PROFILE");
    return profile != NULL ? profile : "default";
}

static void aws_file_path(const char *name, const char *file, char path[AWS_PATH_SIZE])
{
    const char *home = get_env("HOME");
    if (home == NULL) home = get_env("USERPROFILE"); /* Windows */
    if (get_env(name) != NULL)
        snprintf(path, AWS_PATH_SIZE, "%s", get_env(name));
    else
        snprintf(path, AWS_PATH_SIZE, "%s/.aws/%s", home != NULL ? home : "", file);
}

void myco_s3_credentials_free(struct myco_s3_credentials *credentials)
{
    if (credentials->token != NULL) myco_wipe(credentials->token, strlen(credentials->token));
    myco_free(credentials->token);
    myco_wipe(credentials, sizeof(*credentials));
}

void myco_s3_source_free(struct myco_s3_source *source)
{
    myco_s3_credentials_free(&source->keys);
    myco_free(source->process_command);
    myco_free(source->token_file);
    myco_free(source->role_arn);
    myco_free(source->role_session);
    memset(source, 0, sizeof(*source));
}

static void replace_string(char **text, const char *value)
{
    myco_free(*text);
    *text = myco_strdup(value);
}

static void apply_setting(const char *name, const char *value, void *data)
{
    struct myco_s3_source *out = data;
    if (strcmp(name, "aws_access_key_id") == 0)
        myco_text_copy(out->keys.key_id, sizeof(out->keys.key_id), value);
    if (strcmp(name, "aws_secret_access_key") == 0)
        myco_text_copy(out->keys.secret, sizeof(out->keys.secret), value);
    if (strcmp(name, "aws_session_token") == 0) replace_string(&out->keys.token, value);
    if (strcmp(name, "credential_process") == 0) replace_string(&out->process_command, value);
    if (strcmp(name, "web_identity_token_file") == 0) replace_string(&out->token_file, value);
    if (strcmp(name, "role_arn") == 0) replace_string(&out->role_arn, value);
    if (strcmp(name, "role_session_name") == 0) replace_string(&out->role_session, value);
}

static void apply_env_var(const char *variable_name, const char *name, struct myco_s3_source *out)
{
    const char *value = get_env(variable_name);
    if (value != NULL) apply_setting(name, value, out);
}

/* Sets the source's kind if its settings are complete. Otherwise clears them and returns false. */
static bool resolve_credential_source_kind(struct myco_s3_source *out)
{
    if (out->keys.key_id[0] && out->keys.secret[0]) {
        out->kind = MYCO_S3_KEYS;
    } else if (out->token_file != NULL && out->role_arn != NULL) {
        out->kind = MYCO_S3_WEB_IDENTITY;
    } else if (out->process_command != NULL) {
        out->kind = MYCO_S3_PROCESS;
    } else {
        myco_s3_source_free(out);
        return false;
    }
    return true;
}

static bool read_environment(struct myco_s3_source *out)
{
    apply_env_var("AWS_ACCESS_KEY_ID", "aws_access_key_id", out);
    apply_env_var("AWS_SECRET_ACCESS_KEY", "aws_secret_access_key", out);
    apply_env_var("AWS_SESSION_TOKEN", "aws_session_token", out);
    if (resolve_credential_source_kind(out)) return true;
    apply_env_var("AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file", out);
    apply_env_var("AWS_ROLE_ARN", "role_arn", out);
    apply_env_var("AWS_ROLE_SESSION_NAME", "role_session_name", out);
    return resolve_credential_source_kind(out);
}

int myco_s3_source_find(const char *profile, struct myco_s3_source *out, struct myco_err *err)
{
    char path[AWS_PATH_SIZE], config[AWS_PATH_SIZE];
    bool has_profile = profile != NULL;
    memset(out, 0, sizeof(*out));
    if (!has_profile && read_environment(out)) return 0;
    profile = profile_or_default(profile);
    aws_file_path("AWS_SHARED_CREDENTIALS_FILE", "credentials", path);
    aws_file_path("AWS_CONFIG_FILE", "config", config);
    read_profile(path, profile, apply_setting, out);
    if (resolve_credential_source_kind(out)) return 0;
    read_profile(config, profile, apply_setting, out);
    if (resolve_credential_source_kind(out)) return 0;
    out->kind = MYCO_S3_CONTAINER;
    if (!has_profile && get_env("AWS_CONTAINER_CREDENTIALS_FULL_URI") != NULL) return 0;
    return myco_err(err, MYCO_EDENIED,
        "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add them to "
        "the profile '%.40s' in %.100s",
        profile, path);
}

/* Returns the text of the element <name>, or NULL. The caller frees it. */
static char *find_xml_element(const char *xml, const char *name)
{
    char open_tag[64];
    snprintf(open_tag, sizeof(open_tag), "<%s>", name);
    const char *element_start = strstr(xml, open_tag);
    if (element_start == NULL) return NULL;
    element_start += strlen(open_tag);
    size_t text_size = strcspn(element_start, "<");
    char *text = myco_alloc(text_size + 1);
    memcpy(text, element_start, text_size);
    return text;
}

/* Returns the string member `name`, at any depth, or NULL. The caller frees it. */
static char *find_string_member(const char *response, const char *name)
{
    if (response[strspn(response, " \t\r\n")] == '<') return find_xml_element(response, name);
    struct myco_json json = myco_json_reader(myco_str(response + strcspn(response, "{")), 0);
    while (myco_json_next_token(&json) != MYCO_JSON_END && json.token != MYCO_JSON_INVALID) {
        bool is_name = json.token == MYCO_JSON_STRING && json.text.size == strlen(name) &&
                       memcmp(json.text.data, name, json.text.size) == 0;
        if (!is_name || myco_json_next_token(&json) != MYCO_JSON_COLON) continue;
        if (myco_json_next_token(&json) != MYCO_JSON_STRING) return NULL;
        uint8_t *text = myco_alloc(json.text.size + 1);
        myco_json_unescape(text, json.text, true);
        return (char *)text;
    }
    return NULL;
}

int myco_s3_credentials_read(
    const char *json, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_s3_credentials parsed = {0};
    int64_t expires_s;
    char *key_id = find_string_member(json, "AccessKeyId"),
         *secret = find_string_member(json, "SecretAccessKey");
    char *expiry_text = find_string_member(json, "Expiration");
    parsed.token = find_string_member(json, "SessionToken");
    if (parsed.token == NULL) parsed.token = find_string_member(json, "Token");
    bool ok = key_id != NULL && secret != NULL &&
              myco_text_copy(parsed.key_id, sizeof(parsed.key_id), key_id) &&
              myco_text_copy(parsed.secret, sizeof(parsed.secret), secret);
    if (expiry_text != NULL && myco_parse_iso_time(expiry_text, &expires_s) != NULL)
        parsed.expires_ms = (uint64_t)expires_s * 1000;
    if (secret != NULL) myco_wipe(secret, strlen(secret));
    myco_free(key_id);
    myco_free(secret);
    myco_free(expiry_text);
    if (ok) {
        *out = parsed;
        return 0;
    }
    myco_s3_credentials_free(&parsed);
    return myco_err(err, MYCO_EPROTO,
        "the credential provider's response does not contain AccessKeyId and SecretAccessKey");
}

int myco_s3_run_process(const char *command, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_os_shell shell;
    int rc, error = myco_os_shell_start(&shell, command, "r");
    if (error) return myco_err_sys(err, error, "credential_process %.100s", command);
    char *output = read_text(shell.stream, PROCESS_OUTPUT_BYTES_MAX);
    if ((error = myco_os_shell_wait(&shell)))
        rc = myco_err_sys(err, error, "cannot wait for the command");
    else if (shell.status != 0)
        rc = myco_err(err, MYCO_EDENIED, "the credential_process command exited with status %d",
            shell.status);
    else
        rc = myco_s3_credentials_read(output, out, err);
    myco_wipe(output, strlen(output));
    myco_free(output);
    return rc ? myco_err_wrap(err, "credential_process %.100s", command) : 0;
}

int myco_s3_credentials_find(
    const char *profile, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_s3_source source;
    int rc = myco_s3_source_find(profile, &source, err);
    if (rc) return rc;
    if (source.kind == MYCO_S3_KEYS) {
        *out = source.keys;
        memset(&source.keys, 0, sizeof(source.keys));
    } else if (source.kind == MYCO_S3_PROCESS) {
        rc = myco_s3_run_process(source.process_command, out, err);
    } else {
        rc = myco_err(err, MYCO_ENOTSUP,
            "IAM role credentials require signature=v4 in the object store's URL");
    }
    myco_s3_source_free(&source);
    return rc;
}

const char *myco_s3_domain(const char *region)
{
    return strncmp(region, "cn-", 3) == 0 ? "amazonaws.com.cn" : "amazonaws.com";
}

static void on_endpoint_setting(const char *name, const char *value, void *data)
{
    if (strcmp(name, "endpoint_url") == 0) replace_string(data, value);
}

char *myco_s3_endpoint_find(const char *profile)
{
    char path[AWS_PATH_SIZE], *endpoint = NULL;
    const char *configured_url = get_env("AWS_ENDPOINT_URL_S3");
    if (configured_url == NULL) configured_url = get_env("AWS_ENDPOINT_URL");
    if (configured_url != NULL) {
        endpoint = myco_strdup(configured_url);
    } else {
        aws_file_path("AWS_CONFIG_FILE", "config", path);
        read_profile(path, profile_or_default(profile), on_endpoint_setting, &endpoint);
    }
    size_t endpoint_size = endpoint != NULL ? strlen(endpoint) : 0;
    if (endpoint_size > 0 && endpoint[endpoint_size - 1] == '/') endpoint[endpoint_size - 1] = '\0';
    return endpoint;
}

struct region_buffer {
    char *text;
    size_t capacity;
};

static void on_region_setting(const char *name, const char *value, void *data)
{
    struct region_buffer *region = data;
    if (strcmp(name, "region") == 0) myco_text_copy(region->text, region->capacity, value);
}

void myco_s3_region_find(const struct myco_s3_url *url, char *region, size_t size)
{
    const char *configured_region = url->region;
    if (configured_region == NULL) configured_region = get_env("AWS_REGION");
    if (configured_region == NULL) configured_region = get_env("AWS_DEFAULT_REGION");
    region[0] = '\0';
    if (configured_region != NULL) {
        myco_text_copy(region, size, configured_region);
        return;
    }
    char path[AWS_PATH_SIZE];
    aws_file_path("AWS_CONFIG_FILE", "config", path);
    read_profile(path, profile_or_default(url->profile), on_region_setting,
        &(struct region_buffer){region, size});
    if (!region[0]) myco_text_copy(region, size, "us-east-1");
}
