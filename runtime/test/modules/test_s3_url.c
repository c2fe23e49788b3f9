/* Catches: a URL that is misread, a mistake in it that is not named, credentials that are looked
 * for elsewhere than the tools of AWS look. */
#include <stdlib.h>
#include <uv.h>

#include "base/buf.h"
#include "base/mem.h"
#include "os_kit.h"
#include "s3/url.h"

#ifdef _WIN32
#define QUOTE "" /* The echo of cmd.exe prints its arguments as they are. */
#else
#define QUOTE "'"
#endif

static void urls(void)
{
    struct myco_s3_url url;
    struct myco_err err;
    is_int(myco_s3_url_parse("s3://acme-prod/shop/eu/?region=eu-central-1&path-style=yes&"
                             "endpoint=http%3A%2F%2F127.0.0.1:9000&timeout=5s",
               &url, &err),
        0, "a whole URL");
    is_str(url.bucket, "acme-prod", "bucket");
    is_str(url.prefix, "shop/eu", "prefix, without its last slash");
    is_str(url.region, "eu-central-1", "region");
    is_str(url.endpoint, "http://127.0.0.1:9000", "endpoint, decoded");
    ok(url.path_style && url.timeout_ms == 5000 && url.max_attempts == 6, "options and defaults");
    myco_s3_url_release(&url);
    is_int(myco_s3_url_parse("s3://b", &url, &err), 0, "a bucket is enough");
    is_str(url.prefix, "", "without a prefix");
    myco_s3_url_release(&url);
    static const struct {
        const char *url, *says;
    } wrong[] = {{"s3://", "BUCKET"}, {"s3:///x", "BUCKET"}, {"s3://b?regoin=x", "region"},
        {"s3://b?region", "NAME=VALUE"}, {"s3://b?endpoint=%zz", "NAME=VALUE"},
        {"s3://b?endpoint=a%00b", "NAME=VALUE"}, {"s3://b?timeout=soon", "timeout"},
        {"s3://b?attempts=0", "attempts"}, {"s3://b?signature=v3", "signature"}};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        int rc = myco_s3_url_parse(wrong[i].url, &url, &err);
        ok(rc == MYCO_EINVAL && strstr(err.message, wrong[i].says) != NULL, "%s: %s", wrong[i].url,
            err.message);
    }
}

/* Keys in the file of configuration, and a process that prints them. */
static void elsewhere(const char *config)
{
    struct myco_s3_credentials found;
    struct myco_err err;
    struct myco_buf text = {0};
    myco_buf_printf(&text, "[profile keys]\naws_access_key_id=A5\naws_secret_access_key=S5\n");
    myco_buf_printf(&text, "aws_session_token=");
    for (int i = 0; i < 20000; i++) myco_buf_u8(&text, 'T');
    myco_buf_printf(&text,
        "\n[profile run]\ncredential_process = echo " QUOTE
        "{\"Version\": 1, \"AccessKeyId\" : \"A6\", "
        "\"SecretAccessKey\": \"S\\/6\", \"SessionToken\":\"T6\", \"Expiration\": "
        "\"2030-01-01T00:00:00Z\"}" QUOTE "\n[profile fails]\ncredential_process = exit 3\n"
        "[profile talks]\ncredential_process = echo hello\n");
    myco_buf_u8(&text, 0);
    kit_write_file(config, (const char *)text.data);
    myco_buf_free(&text);
    is_int(myco_s3_credentials_find("keys", &found, &err), 0, "keys in the file of configuration");
    ok(strcmp(found.key_id, "A5") == 0 && strlen(found.token) == 20000,
        "with a token of any length");
    myco_s3_credentials_free(&found);
    is_int(myco_s3_credentials_find("run", &found, &err), 0, "a process gives them");
    ok(strcmp(found.key_id, "A6") == 0 && strcmp(found.secret, "S/6") == 0 &&
            strcmp(found.token, "T6") == 0 && found.expires_ms == 1893456000000,
        "and says until when");
    is_int(myco_s3_credentials_find("fails", &found, &err), MYCO_EDENIED, "one that fails: %s",
        err.message);
    is_int(myco_s3_credentials_find("talks", &found, &err), MYCO_EPROTO, "one that talks: %s",
        err.message);
    is_str(found.key_id, "A6", "what there was stays");
    myco_s3_credentials_free(&found);
}

static void endpoints(const char *config)
{
    kit_write_file(config, "[default]\nendpoint_url = http://one:9000/\n[profile two]\nregion=r\n");
    char *endpoint = myco_s3_endpoint_find("default");
    is_str(endpoint, "http://one:9000", "the endpoint of a profile, without its slash");
    myco_free(endpoint);
    ok(myco_s3_endpoint_find("two") == NULL, "none is Amazon's");
    uv_os_setenv("AWS_ENDPOINT_URL", "http://three");
    endpoint = myco_s3_endpoint_find("default");
    is_str(endpoint, "http://three", "the environment goes before it");
    myco_free(endpoint);
    uv_os_setenv("AWS_ENDPOINT_URL_S3", "http://four");
    endpoint = myco_s3_endpoint_find("default");
    is_str(endpoint, "http://four", "and what is for S3 before what is for all");
    myco_free(endpoint);
}

/* A web identity: who it is, and what its answer says. Nobody is asked. */
static void web_identity(void)
{
    struct myco_s3_source source;
    struct myco_s3_credentials found;
    struct myco_err err;
    uv_os_unsetenv("AWS_ACCESS_KEY_ID");
    uv_os_setenv("AWS_ROLE_ARN", "arn:aws:iam::1:role/r");
    uv_os_setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "/var/run/token");
    is_int(myco_s3_source_find(NULL, &source, &err), 0, "a role for a web identity");
    ok(source.kind == MYCO_S3_WEB_IDENTITY && strcmp(source.token_file, "/var/run/token") == 0,
        "by the variables that say so");
    myco_s3_source_free(&source);
    is_int(
        myco_s3_credentials_read("<R><Credentials><AccessKeyId>A7</AccessKeyId><SecretAccessKey>S7"
                                 "</SecretAccessKey><SessionToken>T7</SessionToken><Expiration>"
                                 "2030-01-01T00:00:00Z</Expiration></Credentials></R>",
            &found, &err),
        0, "its answer is XML");
    ok(strcmp(found.key_id, "A7") == 0 && strcmp(found.token, "T7") == 0 &&
            found.expires_ms == 1893456000000,
        "and is read");
    myco_s3_credentials_free(&found);
}

static void credentials(void)
{
    static const char *const names[] = {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN", "AWS_PROFILE", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_S3", "AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI"};
    struct myco_s3_credentials found;
    struct myco_err err;
    char file[160], config[160], region[64];
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) uv_os_unsetenv(names[i]);
    kit_path("credentials", file);
    kit_path("config", config);
    uv_os_setenv("AWS_SHARED_CREDENTIALS_FILE", file);
    uv_os_setenv("AWS_CONFIG_FILE", config);
    is_int(myco_s3_credentials_find(NULL, &found, &err), MYCO_EDENIED, "none: EDENIED");
    ok(strstr(err.message, file) != NULL && strstr(err.message, "AWS_ACCESS_KEY_ID") != NULL,
        "says where they should be: %s", err.message);
    kit_write_file(file,
        "# mine\n[default]\naws_access_key_id = A1\naws_secret_access_key=S1 \r\n\n"
        "[ other ]\naws_access_key_id=A2\naws_secret_access_key=S2\n"
        "aws_session_token = T2=\n");
    kit_write_file(config, "[default]\nregion = r1\n[profile other]\nregion = r2\n");
    is_int(myco_s3_credentials_find(NULL, &found, &err), 0, "of the file");
    ok(strcmp(found.key_id, "A1") == 0 && strcmp(found.secret, "S1") == 0 && found.token == NULL,
        "the default profile");
    uv_os_setenv("AWS_PROFILE", "other");
    is_int(myco_s3_credentials_find(NULL, &found, &err), 0, "of AWS_PROFILE");
    ok(strcmp(found.key_id, "A2") == 0 && strcmp(found.token, "T2=") == 0, "with its token");
    myco_s3_credentials_free(&found);
    struct myco_s3_url url = {0};
    myco_s3_region_find(&url, region, sizeof region);
    is_str(region, "r2", "its region");
    uv_os_setenv("AWS_ACCESS_KEY_ID", "A3");
    uv_os_setenv("AWS_SECRET_ACCESS_KEY", "S3");
    uv_os_setenv("AWS_REGION", "r3");
    is_int(myco_s3_credentials_find(NULL, &found, &err), 0, "of the environment");
    is_str(found.key_id, "A3", "which goes before the file");
    myco_s3_region_find(&url, region, sizeof region);
    is_str(region, "r3", "as its region does");
    is_int(myco_s3_credentials_find("default", &found, &err), 0, "of a profile that is named");
    is_str(found.key_id, "A1", "which goes before the environment");
    char said[] = "r4";
    url.region = said;
    myco_s3_region_find(&url, region, sizeof region);
    is_str(region, "r4", "a region that is named, too");
    elsewhere(config);
    endpoints(config);
    web_identity();
}

int main(void)
{
    urls();
    credentials();
    return plan_done();
}
