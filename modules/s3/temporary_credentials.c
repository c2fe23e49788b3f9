/* Fetches and refreshes a store's credentials.
 *
 *   get ─┬─ a search has ended ──→ its result, once
 *        ├─ static keys ─────────→ read the files again
 *        └─ otherwise ───────────→ EBUSY, while a thread searches
 *
 * Closing cancels an HTTP request immediately and waits for that, because no thread may use libcurl
 * while the process exits. A running credential process is not waited for. */
#include "s3/temporary_credentials.h"

#include "base/http_proxy_and_retry.h"
#include "base/list.h"
#include "base/mem.h"
#include "platform/thread.h"
#include "s3/credential_services.h"

struct myco_s3_provider {
    struct myco_aws_chain chain;
    struct myco_aws_client client;
    char *profile, *region, *ca;

    myco_mutex mutex;    /* guards the remaining fields */
    myco_cond curl_done; /* signalled when `uses_curl` becomes false */
    bool uses_curl, is_closing, is_refreshing;
    unsigned ref_count; /* the store, and a running refresh thread */
    bool has_result;    /* The next three fields have a result that the store has not taken. */
    int status;
    struct myco_err err;
    struct myco_s3_credentials credentials;
};

static bool is_closing(void *data)
{
    struct myco_s3_provider *provider = data;
    myco_mutex_lock(&provider->mutex);
    bool result = provider->is_closing;
    myco_mutex_unlock(&provider->mutex);
    return result;
}

static void set_uses_curl(struct myco_s3_provider *provider, bool uses_curl)
{
    myco_mutex_lock(&provider->mutex);
    provider->uses_curl = uses_curl;
    myco_cond_broadcast(&provider->curl_done);
    myco_mutex_unlock(&provider->mutex);
}

static int fetch(struct myco_aws_chain *chain, const struct myco_aws_request *request,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_s3_provider *provider = MYCO_CONTAINER(chain, struct myco_s3_provider, chain);
    set_uses_curl(provider, true);
    int rc = myco_aws_fetch(&provider->client, request, out, err);
    set_uses_curl(provider, false);
    return rc;
}

static void provider_unref(struct myco_s3_provider *provider)
{
    myco_mutex_lock(&provider->mutex);
    bool is_last = --provider->ref_count == 0;
    myco_mutex_unlock(&provider->mutex);
    if (!is_last) return;
    myco_cond_destroy(&provider->curl_done);
    myco_mutex_destroy(&provider->mutex);
    myco_s3_credentials_free(&provider->credentials);
    myco_free(provider->profile);
    myco_free(provider->region);
    myco_free(provider->ca);
    myco_free(provider);
}

/* The store does not read the result before `has_result` is set, so writing it needs no lock. */
static void *refresh_thread(void *data)
{
    struct myco_s3_provider *provider = data;
    provider->status = myco_aws_chain_get(&provider->chain, &provider->credentials, &provider->err);
    myco_mutex_lock(&provider->mutex);
    provider->has_result = true;
    provider->is_refreshing = false;
    myco_mutex_unlock(&provider->mutex);
    provider_unref(provider);
    return NULL;
}

/* Starts the refresh thread. The caller holds the mutex. On failure, the next call tries again. */
static void start_refresh(struct myco_s3_provider *provider)
{
    if (provider->is_refreshing || myco_thread_start(NULL, refresh_thread, provider) != 0) return;
    provider->is_refreshing = true;
    provider->ref_count++;
}

/* An instance metadata service that does not respond may not exist. */
static bool is_outage(const struct myco_aws_chain *chain, int rc)
{
    return rc == MYCO_EUNAVAILABLE ||
           (chain->source > MYCO_AWS_PROCESS && chain->source != MYCO_AWS_INSTANCE &&
               myco_http_error_is_transient(rc));
}

int myco_s3_provider_open(const struct myco_s3_url *url, bool outlasts_outage,
    struct myco_s3_provider **out, struct myco_err *err)
{
    struct myco_s3_provider *provider = myco_alloc(sizeof(*provider));
    myco_mutex_init(&provider->mutex);
    myco_cond_init(&provider->curl_done);
    provider->ref_count = 1;
    provider->profile = url->profile != NULL ? myco_strdup(url->profile) : NULL;
    provider->region = myco_strdup(url->region);
    provider->ca = url->ca != NULL ? myco_strdup(url->ca) : NULL;
    provider->chain = (struct myco_aws_chain){.profile = provider->profile, .fetch = fetch};
    provider->client = (struct myco_aws_client){.region = provider->region,
        .store_ca = provider->ca,
        .max_attempts = url->max_attempts,
        .is_cancelled = is_closing,
        .data = provider};
    int rc = myco_aws_chain_get(&provider->chain, &provider->credentials, err);
    provider->has_result = rc == 0;
    provider->client.is_refresh = true;
    if (outlasts_outage && is_outage(&provider->chain, rc)) rc = 0;
    if (rc)
        provider_unref(provider);
    else
        *out = provider;
    return rc;
}

int myco_s3_provider_get(struct myco_s3_credentials *out, struct myco_err *err, void *data)
{
    struct myco_s3_provider *provider = data;
    int rc;
    myco_mutex_lock(&provider->mutex);
    if (provider->has_result) {
        rc = provider->status;
        if (rc)
            *err = provider->err;
        else
            *out = provider->credentials;
        myco_wipe(&provider->credentials, sizeof provider->credentials);
        provider->has_result = false;
    } else if (provider->chain.source < MYCO_AWS_PROCESS) {
        rc = myco_aws_chain_get(&provider->chain, out, err);
    } else {
        start_refresh(provider);
        rc = myco_err(err, MYCO_EBUSY, "the credential provider has not responded");
    }
    myco_mutex_unlock(&provider->mutex);
    return rc;
}

void myco_s3_provider_close(struct myco_s3_provider *provider)
{
    if (provider == NULL) return;
    myco_mutex_lock(&provider->mutex);
    provider->is_closing = true;
    while (provider->uses_curl) myco_cond_wait(&provider->curl_done, &provider->mutex);
    myco_mutex_unlock(&provider->mutex);
    provider_unref(provider);
}
