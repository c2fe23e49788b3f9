/* Provides a store's credentials. Those from a process or a server are refreshed on a thread, so
 * the event loop never blocks. */
#pragma once

#include "s3/url.h"

struct myco_s3_provider;

/* Creates a provider for a completed URL, and waits for its first result. MYCO_EUNAVAILABLE and the
 * HTTP client's transient errors mean that a later call may succeed. With `outlasts_outage`, the
 * provider then opens without credentials, and myco_s3_provider_get() searches again. */
int myco_s3_provider_open(const struct myco_s3_url *url, bool outlasts_outage,
    struct myco_s3_provider **provider, struct myco_err *err);
/* The `credentials` callback of struct myco_s3_options. Its data is the provider. */
int myco_s3_provider_get(struct myco_s3_credentials *out, struct myco_err *err, void *provider);
void myco_s3_provider_close(struct myco_s3_provider *provider);
