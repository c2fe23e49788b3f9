/* Sends one S3 request with retries. Each attempt is signed again.
 *
 *   myco__s3_send → send_attempt ─→ HTTP ─→ on_response ─ success ───────────→ callback
 *                        ↑                    ├─ busy or unreachable ─ backoff ─┐
 *                        │                    ├─ skew, region or credentials ───┤ corrected once
 *                        └────────────────────┴─────────────────────────────────┘ */
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/assert.h"
#include "base/backoff.h"
#include "base/calendar.h"
#include "base/err.h"
#include "base/http_proxy_and_retry.h"
#include "base/mem.h"
#include "platform/text.h"
#include "s3/private.h"

#define DEFAULT_REQUEST_ATTEMPTS 6
#define ATTEMPT_TIMEOUT_MS       30000
#define CONNECT_TIMEOUT_MS       10000
#define RESPONSE_SIZE_MAX        ((size_t)64 * 1024 * 1024)
#define BACKOFF_BASE_MS          100
#define BACKOFF_MAX_MS           5000
#define CLOCK_SKEW_THRESHOLD_MS  60000
#define RENEW_AHEAD_MS           300000 /* Credentials are renewed this long before they expire. */
#define RENEW_RETRY_MS           10000
#define CREDENTIALS_POLL_MS      20
#define ERROR_DOCUMENT_SIZE_MAX  ((size_t)64 * 1024)

struct s3_call {
    struct s3_store *store;
    void *http_request; /* NULL unless in flight */
    struct myco_timer attempt_timer;
    unsigned attempt_count;
    bool fixed_skew, fixed_region, fixed_credentials;
    unsigned credentials_version;     /* of the credentials that signed the last attempt */
    uint64_t credentials_deadline_ms; /* not 0 while the call waits for new credentials */
    const struct myco_s3_dialect *dialect;
    char method[8];
    char *key; /* with the prefix; NULL for the bucket itself */
    struct myco_s3_parameter query[S3_QUERY_PARAMETERS_MAX];
    size_t query_count;
    struct myco_http_header headers[S3_HEADERS_MAX];
    size_t header_count;
    struct myco_slice body; /* borrowed, or points into `body_copy` */
    struct myco_buf body_copy;
    char body_sha[MYCO_S3_HASH_SIZE];
    size_t response_max;
    s3_call_cb cb;
    void *data;
};

void myco__s3_full_key(const struct s3_store *store, const char *key, struct myco_buf *out)
{
    if (store->prefix[0]) myco_buf_printf(out, "%s/", store->prefix);
    myco_buf_printf(out, "%s", key);
    myco_buf_u8(out, 0);
}

static void free_call(struct s3_call *call)
{
    myco_timer_stop(&call->attempt_timer);
    for (size_t i = 0; i < call->query_count; i++) myco_free((void *)call->query[i].value);
    for (size_t i = 0; i < call->header_count; i++) myco_free((void *)call->headers[i].value);
    myco_free(call->key);
    myco_buf_free(&call->body_copy);
    myco_free(call);
}

static void finish_call(struct s3_call *call, int status, const char *message,
    const struct myco_http_response *response)
{
    call->cb(status, message, response, call->data);
    free_call(call);
}

static bool is_one_of(const char *code, const char *const *codes)
{
    for (; *codes != NULL; codes++)
        if (strcmp(code, *codes) == 0) return true;
    return false;
}

static bool is_busy(const struct myco_http_response *response, const struct myco_s3_error *error)
{
    static const char *const codes[] = {"SlowDown", "RequestTimeout", "InternalError",
        "ServiceUnavailable", "OperationAborted", "ConditionalRequestConflict", "Throttling",
        "ThrottlingException", "RequestLimitExceeded", NULL};
    return myco_http_status_is_transient(response->status) || is_one_of(error->code, codes);
}

static bool is_credential_error(const struct myco_s3_error *error)
{
    static const char *const codes[] = {"ExpiredToken", "ExpiredTokenException", "InvalidToken",
        "TokenRefreshRequired", "InvalidAccessKeyId", "AuthorizationHeaderMalformed",
        "SignatureDoesNotMatch", NULL};
    return is_one_of(error->code, codes);
}

/* Parses a date such as "Tue, 27 Mar 2007 19:36:42 GMT" to Unix milliseconds, or returns 0. */
static uint64_t parse_http_date(const char *text)
{
    int64_t seconds;
    if (text == NULL || myco_parse_http_time(text, &seconds) == NULL) return 0;
    return seconds > 0 ? (uint64_t)seconds * 1000 : 0;
}

static bool correct_clock_skew(struct s3_call *call, const struct myco_http_response *response,
    const struct myco_s3_error *error)
{
    struct s3_store *store = call->store;
    uint64_t server_ms = parse_http_date(response->header(response, "Date"));
    if (call->fixed_skew || response->status != 403 || server_ms == 0) return false;
    int64_t skew_ms = (int64_t)server_ms - (int64_t)store->base.env->ops->wall_ms(store->base.env);
    int64_t change_ms = skew_ms - store->clock_skew_ms;
    bool is_skew_error = strcmp(error->code, "RequestTimeTooSkewed") == 0;
    if (!is_skew_error && change_ms < CLOCK_SKEW_THRESHOLD_MS &&
        change_ms > -CLOCK_SKEW_THRESHOLD_MS)
        return false;
    MYCO_WARN(store->base.env->log, "store", "this node's clock differs from the S3 server's clock",
        "seconds=%lld", (long long)skew_ms / 1000);
    store->clock_skew_ms = skew_ms;
    call->fixed_skew = true;
    return true;
}

static bool correct_region(struct s3_call *call, const struct myco_http_response *response,
    const struct myco_s3_error *error)
{
    struct s3_store *store = call->store;
    const char *region = response->header(response, "x-amz-bucket-region");
    bool may_have_moved =
        response->status == 301 || response->status == 307 || response->status == 400;
    if (region == NULL || !region[0]) region = error->region;
    if (call->fixed_region || !may_have_moved || !region[0] || strcmp(region, store->region) == 0 ||
        strlen(region) >= sizeof(store->region))
        return false;
    MYCO_WARN(store->base.env->log, "store",
        "the S3 bucket is in another region: set the region in the store's URL",
        "bucket=%s region=%s", store->bucket, region);
    myco__s3_set_region(store, region);
    call->fixed_region = true;
    return true;
}

/* Reloads the credentials. On failure, as when their file is half written, the old ones stay. */
static int read_credentials(struct s3_store *store, struct myco_err *err)
{
    struct myco_s3_credentials fresh = {0};
    int rc = store->options.credentials(&fresh, err, store->options.credentials_data);
    if (rc) return rc;
    myco_s3_credentials_free(&store->credentials);
    store->credentials = fresh;
    store->credentials_version++;
    store->lacks_credentials = false;
    return 0;
}

/* Requests new temporary credentials shortly before the current ones expire. */
static void renew_credentials(struct s3_store *store)
{
    uint64_t now_ms = store->base.env->ops->wall_ms(store->base.env);
    uint64_t expires_ms = store->credentials.expires_ms;
    if (expires_ms == 0 || now_ms + RENEW_AHEAD_MS < expires_ms || now_ms < store->renew_at_ms)
        return;
    store->renew_at_ms = now_ms + RENEW_RETRY_MS;
    struct myco_err err;
    int rc = read_credentials(store, &err);
    if (rc != 0 && rc != MYCO_EBUSY)
        MYCO_WARN(store->base.env->log, "store",
            "cannot refresh the S3 credentials; still using the previous ones", "error=\"%s\"",
            err.message);
}

/* Recognises the quota errors of Ceph and MinIO, which have the statuses 403, 400 and 507. */
static bool is_quota_error(
    const struct myco_http_response *response, const struct myco_s3_error *error)
{
    static const char *const codes[] = {
        "QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull", NULL};
    return response->status == 507 || is_one_of(error->code, codes);
}

static int status_of(const struct myco_http_response *response, const struct myco_s3_error *error)
{
    if (strcmp(error->code, "NoSuchBucket") == 0) return MYCO_EINVAL;
    if (is_quota_error(response, error)) return MYCO_ENOSPC;
    switch (response->status) {
    case 404: /* With any other code, the response may be from a proxy. */
        return strcmp(error->code, "NoSuchKey") == 0 ? MYCO_ENOTFOUND : MYCO_EUNAVAILABLE;
    case 412: return MYCO_EEXISTS;
    case 401:
    case 403: return MYCO_EDENIED;
    case 413: return MYCO_ETOOBIG;
    case 501: return MYCO_ENOTSUP;
    }
    if (strcmp(error->code, "EntityTooLarge") == 0) return MYCO_ETOOBIG;
    return myco_http_status_is_transient(response->status) ? MYCO_EUNAVAILABLE : MYCO_EIO;
}

static void retry_with_backoff(struct s3_call *call)
{
    uint64_t backoff_ms = myco_backoff(BACKOFF_BASE_MS, BACKOFF_MAX_MS, call->attempt_count);
    struct myco_env *env = call->store->base.env;
    myco_timer_start(&call->attempt_timer, 1 + myco_random_below(env, backoff_ms), 0);
}

static bool has_attempts_left(const struct s3_call *call)
{
    unsigned max_attempts = call->store->options.max_attempts;
    return call->attempt_count < (max_attempts ? max_attempts : DEFAULT_REQUEST_ATTEMPTS);
}

static void fail_call(
    struct s3_call *call, int status, const char *detail, const struct myco_http_response *response)
{
    char message[512];
    snprintf(message, sizeof(message), "S3 %s %s: %s%s", call->method,
        call->key != NULL ? call->key : call->store->bucket, detail,
        call->attempt_count > 1 ? " (after several attempts)" : "");
    finish_call(call, status, message, response);
}

static unsigned timeout_ms(const struct s3_store *store)
{
    return store->options.timeout_ms ? store->options.timeout_ms : ATTEMPT_TIMEOUT_MS;
}

/* Waits until the rejected credentials are replaced, and then sends the next attempt. If their
 * provider fails, the call fails with the provider's error, which may be transient. */
static void await_credentials(struct s3_call *call)
{
    struct s3_store *store = call->store;
    struct myco_err err;
    char detail[400];
    bool is_replaced = call->credentials_version != store->credentials_version;
    int rc = is_replaced ? 0 : read_credentials(store, &err);
    bool has_time = myco_now_ms(store->base.env) < call->credentials_deadline_ms;
    bool is_transient = rc == MYCO_EUNAVAILABLE || myco_http_error_is_transient(rc);
    if (rc == 0) {
        call->credentials_deadline_ms = 0;
        myco_timer_start(&call->attempt_timer, 0, 0);
    } else if (has_time && rc == MYCO_EBUSY) {
        myco_timer_start(&call->attempt_timer, CREDENTIALS_POLL_MS, 0);
    } else if (has_time && is_transient && has_attempts_left(call)) {
        call->attempt_count++;
        retry_with_backoff(call);
    } else {
        /* The message omits the request, so that the cause fits into a node's status. */
        snprintf(detail, sizeof(detail), "no valid S3 credentials: %s", err.message);
        finish_call(call, rc == MYCO_EBUSY ? MYCO_ETIMEDOUT : rc, detail, NULL);
    }
}

/* Schedules a retry with new credentials, if the response rejects them. Static keys are read again
 * only once. A provider may repeat temporary credentials for a while. */
static bool replace_credentials(struct s3_call *call, const struct myco_http_response *response,
    const struct myco_s3_error *error)
{
    struct s3_store *store = call->store;
    bool is_temporary = store->credentials.expires_ms > 0;
    /* A response to HEAD has no error code. The status for an expired token is 400. */
    bool may_be_expired = is_temporary && response->status == 400 && error->code[0] == '\0';
    if (!is_credential_error(error) && !may_be_expired) return false;
    if (!call->fixed_credentials)
        myco_timer_start(&call->attempt_timer, 0, 0);
    else if (is_temporary && has_attempts_left(call))
        retry_with_backoff(call);
    else
        return false;
    call->fixed_credentials = true;
    call->credentials_deadline_ms = myco_now_ms(store->base.env) + timeout_ms(store);
    return true;
}

static void on_error_response(struct s3_call *call, const struct myco_http_response *response,
    const struct myco_s3_error *error)
{
    char detail[400];
    if (correct_clock_skew(call, response, error) || correct_region(call, response, error)) {
        myco_timer_start(&call->attempt_timer, 0, 0);
        return;
    }
    if (replace_credentials(call, response, error)) return;
    if (is_busy(response, error) && has_attempts_left(call)) {
        retry_with_backoff(call);
        return;
    }
    snprintf(detail, sizeof(detail), "%d %s%s%s", response->status, error->code,
        error->message[0] ? ": " : "", error->message);
    fail_call(call, response->status == 200 ? MYCO_EUNAVAILABLE : status_of(response, error),
        detail, response);
}

/* Some stores omit the ETag, and Filen misspells it. */
bool myco__s3_has_store_header(const struct myco_http_response *response)
{
    return response->header(response, "ETag") || response->header(response, "E-Tag") ||
           response->header(response, "x-amz-request-id");
}

bool myco__s3_is_web_page(const struct myco_http_response *response)
{
    char start[64] = "";
    struct myco_slice body = myco_buf_unchecked_slice(response->body);
    size_t size = body.size < sizeof(start) ? body.size : sizeof(start) - 1;
    if (size == 0) return false;
    memcpy(start, body.data, size);
    const char *tag = start + strspn(start, " \t\r\n");
    return myco_strncasecmp(tag, "<html", 5) == 0 || myco_strncasecmp(tag, "<!doctype", 9) == 0;
}

/* S3 confirms a PUT with a strong ETag and no body. A proxy may serve its own page instead. */
static bool confirms_write(const struct s3_call *call, const struct myco_http_response *response)
{
    if (strcmp(call->method, "PUT") != 0)
        return strcmp(call->method, "DELETE") != 0 || !myco__s3_is_web_page(response);
    const char *etag = response->header(response, "ETag");
    bool is_message = response->body->size > 0 && etag != NULL && strncmp(etag, "W/", 2) == 0;
    return myco__s3_has_store_header(response) && !is_message && !myco__s3_is_web_page(response);
}

static void on_response(const struct myco_http_response *response, void *data)
{
    struct s3_call *call = data;
    struct myco_s3_error error = {0};
    call->http_request = NULL;
    bool is_long_error_page = response->error == MYCO_ETOOBIG && response->status >= 300;
    if (response->error != 0 && !is_long_error_page) {
        if (myco_http_error_is_transient(response->error) && has_attempts_left(call))
            retry_with_backoff(call);
        else
            fail_call(call, response->error, response->message, NULL);
        return;
    }
    bool is_success = response->status >= 200 && response->status < 300;
    /* A write can fail after its status 200 was sent, as when it completes a multipart upload. */
    if (!is_success || strcmp(call->method, "GET") != 0)
        myco_s3_read_error(myco_buf_as_slice(response->body), &error);
    if (is_success && error.code[0] == '\0' && !confirms_write(call, response))
        fail_call(call, MYCO_EUNAVAILABLE, S3_FOREIGN_RESPONSE, response);
    else if (is_success && error.code[0] == '\0')
        finish_call(call, 0, "", response);
    else
        on_error_response(call, response, &error);
}

/* Builds the unencoded path: "/bucket/key", or "/key" if the bucket is part of the host. */
static void build_path(const struct s3_call *call, struct myco_buf *out)
{
    if (call->store->path_style) myco_buf_printf(out, "/%s", call->store->bucket);
    if (call->key != NULL || !call->store->path_style) myco_buf_u8(out, '/');
    if (call->key != NULL) myco_buf_printf(out, "%s", call->key);
    myco_buf_u8(out, 0);
}

static void build_url(const struct s3_call *call, const char *path, struct myco_buf *out)
{
    myco_buf_printf(out, "%s%s", call->store->scheme, call->store->host);
    myco_s3_uri_encode(out, path, false);
    if (call->query_count > 0) myco_buf_u8(out, '?');
    myco_s3_write_query(out, call->query, call->query_count);
    myco_buf_u8(out, 0);
}

static void send_signed(struct s3_call *call, const char *path, const char *url)
{
    struct s3_store *store = call->store;
    struct myco_env *env = store->base.env;
    struct myco_buf authorization = {0};
    char amz_date[17];
    uint64_t now_ms = (uint64_t)((int64_t)env->ops->wall_ms(env) + store->clock_skew_ms);
    /* Google's front ends modify Accept-Encoding, which sorts first, so it is not signed. */
    size_t unsigned_count =
        call->header_count > 0 && strcmp(call->headers[0].name, "accept-encoding") == 0;
    struct myco_s3_signing_input input = {.dialect = call->dialect,
        .method = call->method,
        .host = store->host,
        .path = path,
        .query = call->query,
        .query_count = call->query_count,
        .headers = call->headers + unsigned_count,
        .header_count = call->header_count - unsigned_count,
        .content_hash = call->body_sha,
        .region = store->region,
        .time_ms = now_ms};
    myco_s3_format_time(now_ms, amz_date);
    myco_s3_sign(&input, &store->credentials, &authorization);

    struct myco_http_header headers[S3_HEADERS_MAX + 4];
    size_t header_count = 0;
    headers[header_count++] =
        (struct myco_http_header){"Authorization", (const char *)authorization.data};
    headers[header_count++] = (struct myco_http_header){call->dialect->hash_header, call->body_sha};
    headers[header_count++] = (struct myco_http_header){call->dialect->date_header, amz_date};
    if (store->credentials.token != NULL)
        headers[header_count++] =
            (struct myco_http_header){call->dialect->token_header, store->credentials.token};
    for (size_t i = 0; i < call->header_count; i++) headers[header_count++] = call->headers[i];
    struct myco_http_request request = {.method = call->method,
        .url = url,
        .headers = headers,
        .header_count = header_count,
        .body = call->body,
        .connect_timeout_ms = CONNECT_TIMEOUT_MS,
        .idle_timeout_ms = timeout_ms(store),
        .response_max = call->response_max};
    call->http_request =
        store->options.http->ops->send(store->options.http, &request, on_response, call);
    myco_buf_free(&authorization);
}

static void send_attempt(void *data)
{
    struct s3_call *call = data;
    struct myco_buf path = {0}, url = {0};
    if (call->store->lacks_credentials && call->credentials_deadline_ms == 0)
        call->credentials_deadline_ms =
            myco_now_ms(call->store->base.env) + timeout_ms(call->store);
    if (call->credentials_deadline_ms != 0) {
        await_credentials(call);
        return;
    }
    call->attempt_count++;
    MYCO_METRIC_ADD(call->store->base.env->metrics, S3_REQUESTS, 1);
    MYCO_METRIC_ADD(call->store->base.env->metrics, S3_SENT_BYTES, call->body.size);
    renew_credentials(call->store);
    call->credentials_version = call->store->credentials_version;
    build_path(call, &path);
    build_url(call, (const char *)path.data, &url);
    send_signed(call, (const char *)path.data, (const char *)url.data);
    myco_buf_free(&path);
    myco_buf_free(&url);
}

/* Adds a checksum header, which buckets with Object Lock require for each PUT. */
static void add_checksum(struct s3_call *call)
{
    char checksum[MYCO_S3_CHECKSUM_SIZE];
    MYCO_ASSERT(call->header_count < S3_HEADERS_MAX);
    myco_s3_checksum_base64(call->body_sha, checksum);
    call->headers[call->header_count++] =
        (struct myco_http_header){"x-amz-checksum-sha256", myco_strdup(checksum)};
}

struct s3_call *myco__s3_send(
    struct s3_store *store, const struct s3_request *request, s3_call_cb cb, void *data)
{
    struct s3_call *call = myco_alloc(sizeof(*call));
    call->store = store;
    call->dialect = request->dialect != NULL ? request->dialect : &myco_s3_amazon;
    call->cb = cb;
    call->data = data;
    call->response_max = request->response_max ? request->response_max : RESPONSE_SIZE_MAX;
    if (call->response_max < ERROR_DOCUMENT_SIZE_MAX) call->response_max = ERROR_DOCUMENT_SIZE_MAX;
    snprintf(call->method, sizeof(call->method), "%s", request->method);
    if (request->key != NULL) {
        struct myco_buf key = {0};
        myco__s3_full_key(store, request->key, &key);
        call->key = (char *)key.data;
    }
    for (size_t i = 0; i < request->query_count; i++) {
        call->query[i] = request->query[i];
        call->query[i].value = myco_strdup(request->query[i].value);
    }
    call->query_count = request->query_count;
    for (size_t i = 0; i < request->header_count; i++) {
        call->headers[i] = request->headers[i];
        call->headers[i].value = myco_strdup(request->headers[i].value);
    }
    call->header_count = request->header_count;
    if (!request->borrows_body)
        myco_buf_bytes(&call->body_copy, request->body.data, request->body.size);
    call->body = request->borrows_body ? request->body : myco_buf_as_slice(&call->body_copy);
    myco_s3_sha256_hex(request->body, call->body_sha);
    if (strcmp(call->method, "PUT") == 0 && call->dialect == &myco_s3_amazon) add_checksum(call);
    myco_timer_init(&call->attempt_timer, store->base.env, send_attempt, call);
    myco_timer_start(&call->attempt_timer, 0, 0);
    return call;
}

const char *myco__s3_body_hash(const struct s3_call *call)
{
    return call->body_sha;
}

void myco__s3_cancel(struct s3_call *call)
{
    struct myco_http *http = call->store->options.http;
    if (call->http_request != NULL) http->ops->cancel(http, call->http_request);
    free_call(call);
}
