/* Requests credentials from AWS STS, a container agent or the instance metadata service. */
#pragma once

#include "s3/credentials.h"

struct myco_aws_client {
    const char *region;
    const char *store_ca; /* the store's CA file, which a provider may use too; or NULL */
    unsigned max_attempts;
    bool is_refresh; /* The provider has responded before, so it is known to exist. */
    bool (*is_cancelled)(void *data);
    void *data;
};

/* Blocks until the request has succeeded, failed or been cancelled. Transient errors are retried.
 * If they last, the result is EUNAVAILABLE or the HTTP client's error, and never EDENIED. */
int myco_aws_fetch(const struct myco_aws_client *client, const struct myco_aws_request *request,
    struct myco_s3_credentials *out, struct myco_err *err);

/* Writes the URL of the container agent. Fails with EDENIED if its token would not be safe there. */
int myco_aws_container_url(char *url, size_t size, struct myco_err *err);
