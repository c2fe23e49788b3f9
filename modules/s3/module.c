/* The transport of the module `s3`, which sends its requests with libcurl. */
#include "base/mem.h"
#include "curl/uv_client.h"
#include "s3/store.h"
#include "s3/temporary_credentials.h"
#include "s3/transport.h"

static int check_url(const struct myco_s3_url *url, struct myco_err *err)
{
    (void)url, (void)err;
    return 0;
}

struct curl_transport {
    struct myco_http *http;
    struct myco_s3_provider *provider;
};

static int open_transport(
    void *loop, const struct myco_s3_url *url, void **out, struct myco_err *err)
{
    struct myco_http *http;
    int rc = myco_curl_open(loop, url->ca, &http, err);
    if (rc) return rc;
    struct curl_transport *transport = myco_alloc(sizeof(*transport));
    transport->http = http;
    *out = transport;
    return 0;
}

static int open_store(struct myco_env *env, void *data, const struct myco_s3_url *url,
    struct myco_object_store **store, struct myco_err *err)
{
    struct curl_transport *transport = data;
    int rc = myco_s3_provider_open(url, true, &transport->provider, err);
    if (rc) return rc;
    struct myco_s3_options options = {.http = transport->http,
        .endpoint = url->endpoint,
        .bucket = url->bucket,
        .prefix = url->prefix,
        .region = url->region,
        .path_style = url->path_style,
        .max_attempts = url->max_attempts,
        .timeout_ms = (unsigned)url->timeout_ms,
        .credentials = myco_s3_provider_get,
        .credentials_data = transport->provider};
    return myco_s3_store_open(env, &options, store, err);
}

static void close_transport(void *data, void (*closed)(void *data), void *closed_data)
{
    struct curl_transport *transport = data;
    struct myco_http *http = transport->http;
    myco_s3_provider_close(transport->provider);
    myco_free(transport);
    myco_curl_close(http, closed, closed_data);
}

const struct myco_s3_transport myco_s3_transport = {
    .check = check_url,
    .open = open_transport,
    .open_store = open_store,
    .close = close_transport,
};
