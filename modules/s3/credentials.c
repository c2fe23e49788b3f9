/* Selects the source of the credentials, and reads those that need no server. The order is that of
 * the AWS CLI: keys in the environment, the profile's role, a web identity, the profile's keys or
 * process, a container agent, and the instance metadata service. */
#include "s3/credentials.h"

#include <string.h>

#include "base/calendar.h"
#include "base/json_reader.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "base/slice.h"
#include "platform/shell.h"
#include "platform/text.h"

#define PROCESS_OUTPUT_BYTES_MAX (64 * 1024)
#define JSON_DEPTH_MAX           16
#define DIGITS                   "0123456789"

/* ── The responses of providers ── */

void myco_s3_credentials_free(struct myco_s3_credentials *credentials)
{
    myco_aws_free_secret(credentials->token);
    myco_wipe(credentials, sizeof(*credentials));
}

static void skip_value(struct myco_json *json)
{
    struct myco_slice name;
    if (json->token == MYCO_JSON_ARRAY)
        while (myco_json_next_element(json)) skip_value(json);
    else if (json->token == MYCO_JSON_OBJECT)
        while (myco_json_next_member(json, &name)) skip_value(json);
}

static char **response_field(struct myco_aws_response *response, struct myco_slice name)
{
    if (myco__bytes_equal(name, myco_str("AccessKeyId"))) return &response->key_id;
    if (myco__bytes_equal(name, myco_str("SecretAccessKey"))) return &response->secret;
    if (myco__bytes_equal(name, myco_str("SessionToken")) ||
        myco__bytes_equal(name, myco_str("Token")))
        return &response->token;
    return myco__bytes_equal(name, myco_str("Expiration")) ? &response->expiration : NULL;
}

static void free_response(struct myco_aws_response *response)
{
    myco_free(response->key_id);
    myco_aws_free_secret(response->secret);
    myco_aws_free_secret(response->token);
    myco_free(response->expiration);
    *response = (struct myco_aws_response){0};
}

struct myco_aws_response myco_aws_response_from_json(const char *text)
{
    struct myco_aws_response response = {0};
    struct myco_json json = myco_json_reader(myco_str(text + strcspn(text, "{")), JSON_DEPTH_MAX);
    struct myco_slice name;
    if (!myco_json_next_value(&json)) return response;
    while (myco_json_next_member(&json, &name)) {
        char **field = response_field(&response, name);
        if (field != NULL && *field == NULL && json.token == MYCO_JSON_STRING) {
            *field = myco_alloc(json.text.size + 1);
            myco_json_unescape((uint8_t *)*field, json.text, true);
        }
        skip_value(&json);
    }
    if (json.error != MYCO_JSON_OK) free_response(&response);
    return response;
}

/* Removes two digits from the start of *text, and returns their value. Returns 0 without them. */
static int take_two_digits(const char **text)
{
    if (strspn(*text, DIGITS) < 2) return 0;
    *text += 2;
    return ((*text)[-2] - '0') * 10 + (*text)[-1] - '0';
}

/* Parses a time such as "2030-01-01T01:00:00.5+01:00". A time without an offset is in UTC. */
static bool parse_expiration(char *text, uint64_t *unix_ms)
{
    int64_t seconds;
    if (strlen(text) > 10 && text[10] == ' ') text[10] = 'T';
    const char *rest = myco_parse_iso_time(text, &seconds);
    if (rest == NULL) return false;
    if (*rest == '.') rest += 1 + strspn(rest + 1, DIGITS);
    if (*rest == '+' || *rest == '-') {
        int sign = *rest++ == '+' ? 1 : -1, hours = take_two_digits(&rest);
        if (*rest == ':') rest++;
        seconds -= sign * (hours * 3600 + take_two_digits(&rest) * 60);
    }
    *unix_ms = seconds > 0 ? (uint64_t)seconds * 1000 : 1;
    return *rest == '\0' || myco_strcasecmp(rest, "Z") == 0 || strcmp(rest, "UTC") == 0;
}

static int set_keys(const char *key_id, const char *secret, const char *token,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    if (token == NULL) token = "";
    if (strpbrk(key_id, "\r\n") != NULL || strpbrk(token, "\r\n") != NULL)
        return myco_err(err, MYCO_EDENIED, "the access key or session token contains a line break");
    if (strlen(key_id) >= sizeof out->key_id || strlen(secret) >= sizeof out->secret)
        return myco_err(err, MYCO_EDENIED, "the access key or secret key is over 128 bytes long");
    *out = (struct myco_s3_credentials){.token = token[0] != '\0' ? myco_strdup(token) : NULL};
    myco_text_copy(out->key_id, sizeof out->key_id, key_id);
    myco_text_copy(out->secret, sizeof out->secret, secret);
    return 0;
}

int myco_aws_response_finish(
    struct myco_aws_response response, struct myco_s3_credentials *out, struct myco_err *err)
{
    uint64_t expires_ms = 0;
    int rc;
    if (response.key_id == NULL || response.secret == NULL)
        rc = myco_err(
            err, MYCO_EPROTO, "the response does not contain AccessKeyId and SecretAccessKey");
    else if (response.expiration != NULL && response.expiration[0] != '\0' &&
             !parse_expiration(response.expiration, &expires_ms))
        rc = myco_err(err, MYCO_EPROTO, "the Expiration '%.40s' is not an ISO 8601 time",
            response.expiration);
    else if ((rc = set_keys(response.key_id, response.secret, response.token, out, err)) == 0)
        out->expires_ms = expires_ms;
    free_response(&response);
    return rc;
}

/* ── The sources that need no server ── */

static int read_environment(struct myco_s3_credentials *out, struct myco_err *err)
{
    const char *key_id = myco_aws_env("AWS_ACCESS_KEY_ID");
    const char *secret = myco_aws_env("AWS_SECRET_ACCESS_KEY");
    const char *token = myco_aws_env("AWS_SESSION_TOKEN");
    if (key_id == NULL || secret == NULL)
        return myco_err(err, MYCO_EDENIED,
            "incomplete credentials: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    return set_keys(
        key_id, secret, token != NULL ? token : myco_aws_env("AWS_SECURITY_TOKEN"), out, err);
}

static int read_profile_keys(const struct myco_aws_config *config, enum myco_aws_file file,
    const char *profile, struct myco_s3_credentials *out, struct myco_err *err)
{
    const char *secret = myco_aws_get_in(config, file, profile, "aws_secret_access_key");
    const char *token = myco_aws_get_in(config, file, profile, "aws_session_token");
    if (token == NULL) token = myco_aws_get_in(config, file, profile, "aws_security_token");
    if (secret == NULL)
        return myco_err(err, MYCO_EDENIED,
            "the AWS profile '%.40s' has aws_access_key_id, but no aws_secret_access_key", profile);
    return set_keys(
        myco_aws_get_in(config, file, profile, "aws_access_key_id"), secret, token, out, err);
}

/* Errors omit the command, because its arguments may be secrets. */
static int run_process(const char *command, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_os_shell shell;
    int rc, error = myco_os_shell_start(&shell, command, "r");
    if (error) return myco_err_sys(err, error, "cannot start the command");
    char *output = myco_aws_read_text(shell.stream, PROCESS_OUTPUT_BYTES_MAX);
    if ((error = myco_os_shell_wait(&shell)))
        rc = myco_err_sys(err, error, "cannot wait for the command");
    else if (shell.status != 0)
        rc = myco_err(err, MYCO_EDENIED, "the command exited with status %d", shell.status);
    else
        rc = myco_aws_response_finish(myco_aws_response_from_json(output), out, err);
    myco_aws_free_secret(output);
    return rc;
}

/* ── The chain ── */

/* One step of a search: the selected profile, or a profile that a role takes its credentials from. */
struct step {
    struct myco_aws_chain *chain;
    const struct myco_aws_config *config;
    const char *profile;
    const struct step *parent; /* the step whose role needs these credentials, or NULL */
};

static int read_source(const struct step *step, enum myco_aws_source source,
    struct myco_s3_credentials *out, struct myco_err *err);

static const char *get(const struct step *step, const char *name)
{
    return myco_aws_get(step->config, step->profile, name);
}

static const char *get_web_identity(const struct step *step, const char *variable, const char *name)
{
    const char *value =
        step->parent == NULL && step->chain->profile == NULL ? myco_aws_env(variable) : NULL;
    return value != NULL ? value : get(step, name);
}

static int reject_profile(const struct step *step, const char *problem, struct myco_err *err)
{
    return myco_err(err, MYCO_EDENIED, "the AWS profile '%.40s' %s", step->profile, problem);
}

/* Selects the profile's source, which is MYCO_AWS_NO_SOURCE if the profile has none. */
static int select_in_profile(
    const struct step *step, enum myco_aws_source *source, struct myco_err *err)
{
    const struct myco_aws_config *config = step->config;
    if (config->err.code != 0) return myco_err(err, MYCO_EDENIED, "%s", config->err.message);
    if ((step->parent != NULL || config->is_profile_named) &&
        !myco_aws_has_profile(config, step->profile))
        return reject_profile(step,
            "does not exist: add [NAME] to the credentials file, or [profile NAME] to the config "
            "file",
            err);
    bool has_keys = get(step, "aws_access_key_id") != NULL;
    bool has_process = get(step, "credential_process") != NULL;
    bool has_sso = get(step, "sso_account_id") != NULL || get(step, "sso_role_name") != NULL ||
                   get(step, "login_session") != NULL;
    /* The keys of a source profile override its role, so that a profile can be its own source. */
    if (get(step, "role_arn") != NULL && get(step, "web_identity_token_file") == NULL &&
        !(step->parent != NULL && has_keys))
        *source = MYCO_AWS_ROLE;
    else if (get_web_identity(step, "AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file"))
        *source = MYCO_AWS_WEB_IDENTITY;
    else if (has_sso && !has_process)
        return reject_profile(step,
            "uses single sign-on (SSO), which is not supported: use another profile with "
            "credential_process = aws configure export-credentials --profile NAME",
            err);
    else if (!has_sso &&
             myco_aws_get_in(config, MYCO_AWS_CREDENTIALS_FILE, step->profile, "aws_access_key_id"))
        *source = MYCO_AWS_CREDENTIALS_FILE_KEYS;
    else if (has_process)
        *source = MYCO_AWS_PROCESS;
    else
        *source = has_keys ? MYCO_AWS_CONFIG_FILE_KEYS : MYCO_AWS_NO_SOURCE;
    if (*source == MYCO_AWS_NO_SOURCE && (step->parent != NULL || step->chain->profile != NULL))
        return reject_profile(
            step, "has no credentials: add access keys, credential_process or role_arn", err);
    return 0;
}

/* Returns whether a source profile was visited before. One with keys may be its own source. */
static bool is_loop(const struct step *step)
{
    for (const struct step *earlier = step->parent; earlier != NULL; earlier = earlier->parent)
        if (strcmp(earlier->profile, step->profile) == 0)
            return earlier != step->parent || get(step, "aws_access_key_id") == NULL;
    return false;
}

/* Reads the credentials with which the profile's role is assumed. */
static int read_caller(
    const struct step *step, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct step next = {step->chain, step->config, get(step, "source_profile"), step};
    const char *name = get(step, "credential_source");
    enum myco_aws_source source = MYCO_AWS_NO_SOURCE;
    if (get(step, "mfa_serial") != NULL)
        return reject_profile(step,
            "has mfa_serial, but MFA is not supported: use a credential_process that supplies the "
            "code",
            err);
    if ((name == NULL) == (next.profile == NULL))
        return reject_profile(step,
            "has role_arn, so it needs exactly one of source_profile and credential_source", err);
    if (name == NULL && is_loop(&next))
        return reject_profile(step, "is part of a loop of source_profile settings", err);
    if (name == NULL) {
        int rc = select_in_profile(&next, &source, err);
        return rc ? rc : read_source(&next, source, out, err);
    }
    if (myco_strcasecmp(name, "Environment") == 0) source = MYCO_AWS_ENVIRONMENT_KEYS;
    if (myco_strcasecmp(name, "EcsContainer") == 0) source = MYCO_AWS_CONTAINER;
    if (myco_strcasecmp(name, "Ec2InstanceMetadata") == 0) source = MYCO_AWS_INSTANCE;
    if (source != MYCO_AWS_NO_SOURCE) return read_source(step, source, out, err);
    return reject_profile(step,
        "has an unknown credential_source: use Environment, EcsContainer or Ec2InstanceMetadata",
        err);
}

static int fetch_from_server(const struct step *step, enum myco_aws_source source,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_s3_credentials caller = {0};
    struct myco_aws_request request = {.config = step->config, .source = source, .caller = &caller};
    int rc = 0;
    if (step->chain->fetch == NULL && source == MYCO_AWS_INSTANCE)
        return myco_aws_no_credentials(step->config, MYCO_EDENIED, "needs signature=v4", err);
    if (step->chain->fetch == NULL)
        return myco_err(err, MYCO_ENOTSUP,
            "IAM role credentials require signature=v4 in the object store's URL");
    if (source == MYCO_AWS_ROLE) {
        request.role_arn = get(step, "role_arn");
        request.session_name = get(step, "role_session_name");
        request.external_id = get(step, "external_id");
        request.duration_s = get(step, "duration_seconds");
        rc = read_caller(step, &caller, err);
    } else if (source == MYCO_AWS_WEB_IDENTITY) {
        request.role_arn = get_web_identity(step, "AWS_ROLE_ARN", "role_arn");
        request.session_name = get_web_identity(step, "AWS_ROLE_SESSION_NAME", "role_session_name");
        request.token_file =
            get_web_identity(step, "AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file");
        if (request.role_arn == NULL)
            rc = myco_err(err, MYCO_EDENIED,
                "a web identity token needs a role: set AWS_ROLE_ARN, or role_arn in the profile");
    }
    if (rc == 0) rc = step->chain->fetch(step->chain, &request, out, err);
    myco_s3_credentials_free(&caller);
    return rc;
}

static int read_source(const struct step *step, enum myco_aws_source source,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    switch (source) {
    case MYCO_AWS_ENVIRONMENT_KEYS: return read_environment(out, err);
    case MYCO_AWS_CREDENTIALS_FILE_KEYS:
        return read_profile_keys(step->config, MYCO_AWS_CREDENTIALS_FILE, step->profile, out, err);
    case MYCO_AWS_CONFIG_FILE_KEYS:
        return read_profile_keys(step->config, MYCO_AWS_CONFIG_FILE, step->profile, out, err);
    case MYCO_AWS_PROCESS:
        if (run_process(get(step, "credential_process"), out, err) == 0) return 0;
        return myco_err_wrap(err, myco_err_code(err),
            "credential_process of the AWS profile '%.40s'", step->profile);
    default: return fetch_from_server(step, source, out, err);
    }
}

/* Fails if the AWS CLI would take its keys from a legacy file, instead of from `source`. */
static int reject_legacy_keys(enum myco_aws_source source, struct myco_err *err)
{
    const char *name = NULL;
    if (source != MYCO_AWS_NO_SOURCE && source != MYCO_AWS_CONFIG_FILE_KEYS) return 0;
    if (myco_aws_env("AWS_CREDENTIAL_FILE") != NULL)
        name = "AWS_CREDENTIAL_FILE";
    else if (source == MYCO_AWS_NO_SOURCE)
        name = myco_aws_find_boto_keys();
    if (name == NULL) return 0;
    return myco_err(err, MYCO_EDENIED,
        "the legacy credentials in %s are not supported: move them to ~/.aws/credentials, or "
        "remove them",
        name);
}

static int select_source(
    const struct step *step, enum myco_aws_source *source, struct myco_err *err)
{
    *source = MYCO_AWS_ENVIRONMENT_KEYS;
    if (step->chain->profile == NULL && myco_aws_env("AWS_ACCESS_KEY_ID") != NULL) return 0;
    int rc = select_in_profile(step, source, err);
    if (rc == 0) rc = reject_legacy_keys(*source, err);
    if (rc || *source != MYCO_AWS_NO_SOURCE) return rc;
    bool has_agent = myco_aws_env("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != NULL ||
                     myco_aws_env("AWS_CONTAINER_CREDENTIALS_FULL_URI") != NULL;
    *source = has_agent ? MYCO_AWS_CONTAINER : MYCO_AWS_INSTANCE;
    return 0;
}

int myco_aws_chain_get(
    struct myco_aws_chain *chain, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_aws_config config;
    enum myco_aws_source source;
    myco_aws_config_load(&config, chain->profile);
    struct step step = {chain, &config, config.profile, NULL};
    int rc = select_source(&step, &source, err);
    if (rc == 0 && chain->source != MYCO_AWS_NO_SOURCE && chain->source != source)
        rc = reject_profile(&step,
            "no longer selects the same source of credentials: restore it, or restart to change "
            "the identity",
            err);
    if (rc == 0 && chain->source == MYCO_AWS_NO_SOURCE) chain->source = source;
    if (rc == 0) rc = read_source(&step, source, out, err);
    myco_aws_config_free(&config);
    return rc;
}

int myco_aws_no_credentials(
    const struct myco_aws_config *config, int code, const char *detail, struct myco_err *err)
{
    return myco_err(err, code,
        "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add them to "
        "the profile '%.40s' in %.100s (instance metadata: %s)",
        config->profile, config->credentials_path, detail);
}
