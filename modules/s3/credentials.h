/* The AWS credential chain. The first source that is configured decides the identity: if it is
 * incomplete or fails, the search ends with an error and does not continue with the next one. */
#pragma once

#include "s3/aws_config.h"

/* The sources of credentials. Those from MYCO_AWS_PROCESS on can block. */
enum myco_aws_source {
    MYCO_AWS_NO_SOURCE,
    MYCO_AWS_ENVIRONMENT_KEYS,
    MYCO_AWS_CREDENTIALS_FILE_KEYS,
    MYCO_AWS_CONFIG_FILE_KEYS,
    MYCO_AWS_PROCESS,
    MYCO_AWS_ROLE,
    MYCO_AWS_WEB_IDENTITY,
    MYCO_AWS_CONTAINER,
    MYCO_AWS_INSTANCE,
};

/* A request for credentials from a server. The fields after `source` are for the two kinds of role. */
struct myco_aws_request {
    const struct myco_aws_config *config;
    enum myco_aws_source source;
    const char *role_arn, *session_name, *external_id, *duration_s;
    const char *token_file;                   /* for MYCO_AWS_WEB_IDENTITY */
    const struct myco_s3_credentials *caller; /* for MYCO_AWS_ROLE */
};

struct myco_aws_chain {
    const char *profile; /* If it is not NULL, only this profile is used. */
    /* The first search sets the source. Later ones fail if they would use another, so
     * that a file which is deleted or half written does not change the identity. */
    enum myco_aws_source source;
    /* Sends a request. If it is NULL, the sources that need a server fail with ENOTSUP. */
    int (*fetch)(struct myco_aws_chain *chain, const struct myco_aws_request *request,
        struct myco_s3_credentials *out, struct myco_err *err);
};

/* Finds credentials, which the caller frees. An error leaves *out unchanged. A missing, incomplete
 * or unsupported configuration is EDENIED. */
int myco_aws_chain_get(
    struct myco_aws_chain *chain, struct myco_s3_credentials *out, struct myco_err *err);

/* Reports that no source has credentials. `detail` describes the instance metadata service. */
int myco_aws_no_credentials(
    const struct myco_aws_config *config, int code, const char *detail, struct myco_err *err);

/* The fields of a provider's response, as owned strings. Those that are missing are NULL. */
struct myco_aws_response {
    char *key_id, *secret, *token, *expiration;
};
/* Reads the JSON of a credential process, a container agent or the instance metadata service. */
struct myco_aws_response myco_aws_response_from_json(const char *text);
/* Converts and frees the fields. Fails with EPROTO if one is missing or invalid. */
int myco_aws_response_finish(
    struct myco_aws_response response, struct myco_s3_credentials *out, struct myco_err *err);
