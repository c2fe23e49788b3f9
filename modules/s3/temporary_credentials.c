/* Fetches and refreshes a store's credentials.
 *
 *   get ── static keys ─────────────────────→ read the files again
 *    └──── temporary ── refresh has ended ──→ the new credentials
 *                        └── otherwise ─────→ the old ones, while a thread refreshes them
 *
 * Closing cancels an HTTP request immediately and waits for that, because no thread may use libcurl
 * while the process exits. A running credential process is not waited for. */
#include "s3/temporary_credentials.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/http_proxy_and_retry.h"
#include "base/mem.h"
#include "curl/client.h"
#include "platform/process.h"
#include "platform/text.h"
#include "platform/thread.h"

#define ATTEMPT_TIMEOUT_MS     5000
#define CONNECT_TIMEOUT_MS     2000
#define CLOSE_POLL_INTERVAL_MS 10
#define RESPONSE_SIZE_MAX      ((size_t)64 * 1024)

struct myco_s3_provider {
    myco_mutex mutex;
    myco_cond curl_done; /* signalled when `uses_curl` becomes false */
    bool uses_curl, closing;
    int status; /* of the last refresh */
    struct myco_err err;
    unsigned ref_count; /* the store, and a running refresh thread */
    bool is_refreshing, is_fresh, is_temporary;
    char *profile, *region;
    struct myco_s3_credentials credentials;
};

/* Records whether the thread is using libcurl. Returns false once the provider is closing. */
static bool set_uses_curl(struct myco_s3_provider *provider, bool uses_curl)
{
    if (provider == NULL) return true;
    myco_mutex_lock(&provider->mutex);
    bool is_open = !provider->closing;
    if (is_open || !uses_curl) provider->uses_curl = uses_curl;
    if (!uses_curl) myco_cond_broadcast(&provider->curl_done);
    myco_mutex_unlock(&provider->mutex);
    return is_open;
}

struct provider_result {
    int code;
    struct myco_s3_credentials *credentials;
    struct myco_err *err;
};

static void on_response(const struct myco_http_response *response, void *data)
{
    struct provider_result *result = data;
    myco_buf_u8(response->body, 0);
    const char *body = response->body->failed ? "" : (const char *)response->body->data;
    if (response->error != 0) {
        result->code = myco_err(result->err, response->error, "%s", response->message);
    } else if (response->status != 200) {
        int code =
            myco_http_status_is_transient(response->status) ? MYCO_EUNAVAILABLE : MYCO_EDENIED;
        result->code = myco_err(result->err, code, "%d %.100s", response->status, body);
    } else {
        result->code = myco_s3_credentials_read(body, result->credentials, result->err);
    }
    if (response->body->size > 0) myco_wipe(response->body->data, response->body->size);
}

/* Sends a request for credentials. Blocks until it has ended or the provider is closed. */
static int request_credentials(struct myco_s3_provider *provider, struct myco_http_request *request,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_curl *client = NULL;
    struct provider_result result = {.credentials = out, .err = err};
    result.code = myco_err(err, MYCO_ECANCELED, "the object store is closing");
    request->response_max = RESPONSE_SIZE_MAX;
    request->connect_timeout_ms = CONNECT_TIMEOUT_MS;
    request->total_timeout_ms = ATTEMPT_TIMEOUT_MS;
    if (!set_uses_curl(provider, true)) return result.code;
    int rc = myco_curl_new(1, &client, err);
    if (rc == 0 && myco_curl_send(client, request, on_response, &result) == NULL)
        rc = myco_err(err, MYCO_ENOMEM, "libcurl cannot start the request");
    while (rc == 0 && set_uses_curl(provider, true) && myco_curl_step(client) >= 0)
        myco_os_socket_wait(myco_curl_poll_fd(client), MYCO_OS_READABLE, CLOSE_POLL_INTERVAL_MS);
    myco_curl_free(client);
    set_uses_curl(provider, false);
    return rc ? rc : result.code;
}

/* Returns a file's text without trailing white space, or NULL. The caller frees it. */
static char *read_token_file(const char *path)
{
    char *text = path != NULL ? myco_s3_read_file(path) : NULL;
    size_t length = text != NULL ? strlen(text) : 0;
    while (length > 0 && strchr(" \t\r\n", text[length - 1]) != NULL) text[--length] = '\0';
    if (length > 0) return text;
    myco_free(text);
    return NULL;
}

static int fetch_from_container(
    struct myco_s3_provider *provider, struct myco_s3_credentials *out, struct myco_err *err)
{
    const char *uri = myco_os_getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    const char *env_token = myco_os_getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN");
    char *token = read_token_file(myco_os_getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
    struct myco_http_header authorization = {"Authorization", token != NULL ? token : env_token};
    /* Bypass any proxy: the credential agent is local, and its token must stay secret. */
    struct myco_http_request request = {.method = "GET",
        .url = uri,
        .headers = &authorization,
        .header_count = authorization.value != NULL && authorization.value[0] != '\0',
        .proxy_url = ""};
    int rc = request_credentials(provider, &request, out, err);
    myco_free(token);
    return rc ? myco_err_wrap(err, "cannot get credentials from %.100s", uri) : 0;
}

static void add_form_field(struct myco_buf *body, const char *name, const char *value)
{
    myco_buf_printf(body, "&%s=", name);
    myco_s3_uri_encode(body, value, true);
}

static int fetch_for_web_identity(struct myco_s3_provider *provider,
    const struct myco_s3_source *source, const char *region, struct myco_s3_credentials *out,
    struct myco_err *err)
{
    const char *sts_url = myco_os_getenv("AWS_ENDPOINT_URL_STS");
    char url[256], *token = read_token_file(source->token_file);
    struct myco_buf body = {0};
    if (token == NULL)
        return myco_err(err, MYCO_ENOTFOUND, "cannot read a web identity token from %.150s",
            source->token_file);
    snprintf(url, sizeof(url), "https://sts.%s.%s", region, myco_s3_domain(region));
    myco_buf_printf(&body, "Action=AssumeRoleWithWebIdentity&Version=2011-06-15");
    add_form_field(&body, "RoleArn", source->role_arn);
    add_form_field(&body, "RoleSessionName",
        source->role_session != NULL ? source->role_session : "mycorrizal");
    add_form_field(&body, "WebIdentityToken", token);
    struct myco_http_request request = {.method = "POST",
        .url = sts_url != NULL && sts_url[0] ? sts_url : url,
        .headers = &(struct myco_http_header){"Content-Type", "application/x-www-form-urlencoded"},
        .header_count = 1,
        .body = myco_buf_as_slice(&body)};
    int rc = request_credentials(provider, &request, out, err);
    myco_buf_free(&body);
    myco_free(token);
    return rc ? myco_err_wrap(err, "cannot get credentials for the role %.100s", source->role_arn)
              : 0;
}

/* Fetches credentials from their source, and may block. `provider` is NULL while it is opening. */
static int fetch_credentials(struct myco_s3_provider *provider, const char *profile,
    const char *region, struct myco_s3_credentials *out, bool *is_temporary, struct myco_err *err)
{
    struct myco_s3_source source;
    int rc = myco_s3_source_find(profile, &source, err);
    if (rc) return rc;
    *is_temporary = source.kind != MYCO_S3_KEYS;
    switch (source.kind) {
    case MYCO_S3_KEYS:
        *out = source.keys;
        memset(&source.keys, 0, sizeof(source.keys));
        break;
    case MYCO_S3_PROCESS: rc = myco_s3_run_process(source.process_command, out, err); break;
    case MYCO_S3_CONTAINER: rc = fetch_from_container(provider, out, err); break;
    case MYCO_S3_WEB_IDENTITY:
        rc = fetch_for_web_identity(provider, &source, region, out, err);
        break;
    }
    myco_s3_source_free(&source);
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
    myco_free(provider);
}

static void *refresh_thread(void *data)
{
    struct myco_s3_provider *provider = data;
    struct myco_s3_credentials fetched = {0};
    struct myco_err err = {0};
    bool is_temporary;
    int rc = fetch_credentials(
        provider, provider->profile, provider->region, &fetched, &is_temporary, &err);
    myco_mutex_lock(&provider->mutex);
    if (rc == 0) {
        myco_s3_credentials_free(&provider->credentials);
        provider->credentials = fetched;
        provider->is_temporary = is_temporary;
        provider->is_fresh = true;
    }
    provider->status = rc;
    provider->err = err;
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

/* Looks up the credentials again: takes static keys, or else starts a refresh. Hold the mutex. */
static int reload_source(struct myco_s3_provider *provider, struct myco_err *err)
{
    struct myco_s3_source source;
    int rc = myco_s3_source_find(provider->profile, &source, err);
    if (rc) return rc;
    if (source.kind == MYCO_S3_KEYS) {
        myco_s3_credentials_free(&provider->credentials);
        provider->credentials = source.keys;
        memset(&source.keys, 0, sizeof(source.keys));
    } else {
        start_refresh(provider);
    }
    myco_s3_source_free(&source);
    return 0;
}

int myco_s3_provider_open(
    const char *profile, const char *region, struct myco_s3_provider **out, struct myco_err *err)
{
    struct myco_s3_credentials initial_credentials = {0};
    bool is_temporary;
    int rc = fetch_credentials(NULL, profile, region, &initial_credentials, &is_temporary, err);
    if (rc) return rc;
    struct myco_s3_provider *provider = myco_alloc(sizeof(*provider));
    myco_mutex_init(&provider->mutex);
    myco_cond_init(&provider->curl_done);
    provider->ref_count = 1;
    provider->is_fresh = true;
    provider->is_temporary = is_temporary;
    provider->profile = profile != NULL ? myco_strdup(profile) : NULL;
    provider->region = myco_strdup(region);
    provider->credentials = initial_credentials;
    *out = provider;
    return 0;
}

int myco_s3_provider_get(struct myco_s3_credentials *out, struct myco_err *err, void *data)
{
    struct myco_s3_provider *provider = data;
    int rc = 0;
    myco_mutex_lock(&provider->mutex);
    if (!provider->is_fresh && provider->is_temporary) {
        rc = provider->status; /* the last refresh's error, if any */
        if (rc) *err = provider->err;
        provider->status = 0;
        start_refresh(provider);
    } else if (!provider->is_fresh) {
        rc = reload_source(provider, err);
    }
    provider->is_fresh = false;
    if (rc == 0) {
        *out = provider->credentials;
        if (out->token != NULL) out->token = myco_strdup(out->token);
    }
    myco_mutex_unlock(&provider->mutex);
    return rc;
}

void myco_s3_provider_close(struct myco_s3_provider *provider)
{
    if (provider == NULL) return;
    myco_mutex_lock(&provider->mutex);
    provider->closing = true;
    while (provider->uses_curl) myco_cond_wait(&provider->curl_done, &provider->mutex);
    myco_mutex_unlock(&provider->mutex);
    provider_unref(provider);
}
