/* Parses S3 URLs (s3://BUCKET/PREFIX?NAME=VALUE&…), and finds credentials, region and endpoint. */
#pragma once

#include "base/err.h"
#include "s3/signature_v4.h"

#define MYCO_S3_LISTED_OBJECTS_MAX 1000000u /* objects in one listing */
#define MYCO_S3_PAGES_MAX          10000u /* per listing; a store may return empty pages endlessly */

struct myco_s3_url {
    char *bucket, *prefix;
    char *endpoint, *region, *profile, *ca; /* NULL if not set */
    bool path_style;
    unsigned signature_choice; /* 0 for V4; 1 for V2, which needs modules/s3-libs3 */
    bool single_writer;
    uint64_t timeout_ms;
    uint32_t max_attempts;
};
/* Parses a URL. Fails with EINVAL and an explanation. */
int myco_s3_url_parse(const char *text, struct myco_s3_url *url, struct myco_err *err);
void myco_s3_url_release(struct myco_s3_url *url);

/* Where the credentials come from. The search order is that of the AWS tools: the environment
 * (AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN), the
 * profile (AWS_PROFILE or "default") in ~/.aws/credentials and then ~/.aws/config, and finally
 * AWS_CONTAINER_CREDENTIALS_FULL_URI. If `profile` is not NULL, only that profile is used. No
 * built-in address, such as a metadata service, is ever contacted. */
struct myco_s3_source {
    enum { MYCO_S3_KEYS, MYCO_S3_PROCESS, MYCO_S3_WEB_IDENTITY, MYCO_S3_CONTAINER } kind;
    struct myco_s3_credentials keys;
    char *process_command;                      /* a shell command */
    char *token_file, *role_arn, *role_session; /* for a web identity */
};
/* Finds the source of the credentials. Fails with EDENIED if there is none. */
int myco_s3_source_find(const char *profile, struct myco_s3_source *out, struct myco_err *err);
void myco_s3_source_free(struct myco_s3_source *source);
/* Runs a credential_process command, waits for it, and parses its output. */
int myco_s3_run_process(const char *command, struct myco_s3_credentials *out, struct myco_err *err);
/* Parses credentials from the JSON of a credential_process or container agent, or from the XML of
 * AWS STS. Fails with EPROTO if AccessKeyId or SecretAccessKey is missing. */
int myco_s3_credentials_read(
    const char *json, struct myco_s3_credentials *out, struct myco_err *err);
/* Finds credentials that need no network. The caller frees *out. An error leaves it unchanged. */
int myco_s3_credentials_find(
    const char *profile, struct myco_s3_credentials *out, struct myco_err *err);
/* Returns Amazon's domain for a region, which depends on its AWS partition. */
const char *myco_s3_domain(const char *region);
/* Returns AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL or the profile's endpoint_url in ~/.aws/config, or
 * NULL for Amazon's endpoint. The caller frees the result. */
char *myco_s3_endpoint_find(const char *profile);
/* Finds the region in the URL, AWS_REGION, AWS_DEFAULT_REGION, or the profile in AWS_CONFIG_FILE or
 * ~/.aws/config. The default is "us-east-1". */
void myco_s3_region_find(const struct myco_s3_url *url, char *region, size_t size);

/* Returns the text of a configuration or token file, or NULL. The caller frees it. */
char *myco_s3_read_file(const char *path);
