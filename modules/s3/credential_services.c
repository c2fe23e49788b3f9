/* The clients of the servers that issue credentials. Their requests contain tokens, and their
 * responses secrets, so only TLS connections to STS may pass through a proxy. */
#include "s3/credential_services.h"

#include <string.h>

#include "base/backoff.h"
#include "base/http_proxy_and_retry.h"
#include "base/mem.h"
#include "curl/client.h"
#include "platform/address.h"
#include "platform/clock.h"
#include "platform/text.h"
#include "s3/xml.h"

#define ATTEMPT_TIMEOUT_MS      5000
#define CONNECT_TIMEOUT_MS      2000
#define PROBE_TIMEOUT_MS        1000
#define PROBE_ATTEMPTS          2
#define BACKOFF_BASE_MS         100
#define BACKOFF_MAX_MS          2000
#define CANCEL_POLL_INTERVAL_MS 10
#define RESPONSE_SIZE_MAX       ((size_t)64 * 1024)
#define URL_SIZE                2048
#define ECS_HOST                "169.254.170.2"

static const struct myco_s3_dialect sts_dialect = {"AWS4-HMAC-SHA256", "AWS4", "sts",
    "aws4_request", "x-amz-content-sha256", "x-amz-date", "x-amz-security-token"};

/* ── Requests with retries ── */

struct exchange {
    const struct myco_aws_client *client;
    struct myco_http_request request;
    bool is_probe; /* The server may not exist, so give up early if it does not respond. */
    int status;    /* of the last response, or 0 */
    char *body;    /* of a successful response; the caller frees it */
    struct myco_err err;
};

static bool is_transient_sts_error(const char *code)
{
    return strncmp(code, "Throttling", 10) == 0 || strcmp(code, "RequestLimitExceeded") == 0 ||
           strcmp(code, "IDPCommunicationError") == 0;
}

static void on_response(const struct myco_http_response *response, void *data)
{
    struct exchange *exchange = data;
    struct myco_slice body = myco_buf_as_slice(response->body);
    char code[64], message[160];
    exchange->status = response->status;
    if (response->error != 0 && response->status < 300) {
        myco_err(&exchange->err, response->error, "%s", response->message);
    } else if (response->status == 200) {
        exchange->err.code = 0;
        exchange->body = myco_alloc(body.size + 1);
        if (body.size > 0) memcpy(exchange->body, body.data, body.size);
    } else {
        if (!myco_s3_read_element(body, "Code", code, sizeof code)) code[0] = '\0';
        if (!myco_s3_read_element(body, "Message", message, sizeof message))
            snprintf(message, sizeof message, "%.*s", (int)body.size,
                body.size > 0 && code[0] == '\0' ? (const char *)body.data : "");
        bool is_transient =
            myco_http_status_is_transient(response->status) || is_transient_sts_error(code);
        myco_err(&exchange->err, is_transient ? MYCO_EUNAVAILABLE : MYCO_EDENIED,
            "status %d %s%s%.*s", response->status, code, code[0] != '\0' ? ": " : "",
            (int)strcspn(message, "\r\n"), message);
    }
    if (body.size > 0) myco_wipe(response->body->data, body.size);
}

static bool is_cancelled(const struct exchange *exchange)
{
    return exchange->client->is_cancelled(exchange->client->data);
}

static int send_once(struct exchange *exchange)
{
    struct myco_curl *curl = NULL;
    exchange->status = 0;
    myco_err(&exchange->err, MYCO_ECANCELED, "the object store is closing");
    if (is_cancelled(exchange) || myco_curl_new(1, &curl, &exchange->err) != 0)
        return exchange->err.code;
    if (myco_curl_send(curl, &exchange->request, on_response, exchange) == NULL)
        myco_err(&exchange->err, MYCO_ENOMEM, "libcurl cannot start the request");
    while (!is_cancelled(exchange) && myco_curl_step(curl) >= 0)
        /* After a timeout, the next step checks the request's own timers. */
        (void)myco_os_socket_wait(
            myco_curl_poll_fd(curl), MYCO_OS_READABLE, CANCEL_POLL_INTERVAL_MS);
    myco_curl_free(curl);
    return exchange->err.code;
}

static void back_off(const struct exchange *exchange, unsigned attempt)
{
    uint64_t jitter, limit_ms = myco_backoff(BACKOFF_BASE_MS, BACKOFF_MAX_MS, attempt);
    myco_os_random(&jitter, sizeof jitter);
    uint64_t delay_ms = limit_ms / 2 + jitter % (limit_ms / 2);
    for (unsigned ms = 0; ms < delay_ms && !is_cancelled(exchange); ms += CANCEL_POLL_INTERVAL_MS)
        myco_os_sleep_us(CANCEL_POLL_INTERVAL_MS * 1000);
}

static int send_with_retries(struct exchange *exchange, struct myco_err *err)
{
    const struct myco_aws_client *client = exchange->client;
    struct myco_http_request *request = &exchange->request;
    request->response_max = RESPONSE_SIZE_MAX;
    request->connect_timeout_ms = exchange->is_probe ? PROBE_TIMEOUT_MS : CONNECT_TIMEOUT_MS;
    request->total_timeout_ms = exchange->is_probe ? PROBE_TIMEOUT_MS : ATTEMPT_TIMEOUT_MS;
    for (unsigned attempt = 1;; attempt++) {
        int rc = send_once(exchange);
        if (rc == MYCO_EDENIED && exchange->status == 0 && client->store_ca != NULL &&
            request->ca_file != client->store_ca) {
            request->ca_file = client->store_ca; /* A private store is often its own provider. */
            rc = send_once(exchange);
        }
        if (rc == 0) return 0;
        bool is_absent = exchange->is_probe && attempt >= PROBE_ATTEMPTS &&
                         (rc == MYCO_ENOTCONN || rc == MYCO_ETIMEDOUT);
        bool is_transient = rc == MYCO_EUNAVAILABLE || myco_http_error_is_transient(rc);
        if (!is_transient || is_absent || attempt >= client->max_attempts)
            return myco_err(err, rc, "%s", exchange->err.message);
        back_off(exchange, attempt);
    }
}

static struct exchange new_exchange(const struct myco_aws_client *client,
    const struct myco_aws_config *config, const char *method, const char *url)
{
    return (struct exchange){.client = client,
        .request = {.method = method,
            .url = url,
            .proxy_url = "",
            .ca_file = myco_aws_env_or_profile(config, "AWS_CA_BUNDLE", "ca_bundle")}};
}

/* Sends a request whose response contains credentials, as JSON or as XML. */
static int request_credentials(
    struct exchange *exchange, struct myco_s3_credentials *out, struct myco_err *err)
{
    int rc = send_with_retries(exchange, err);
    if (rc) return rc;
    struct myco_slice body = myco_str(exchange->body);
    struct myco_aws_response response;
    if (exchange->body[strspn(exchange->body, " \t\r\n")] == '<')
        response = (struct myco_aws_response){myco_s3_copy_element(body, "AccessKeyId"),
            myco_s3_copy_element(body, "SecretAccessKey"),
            myco_s3_copy_element(body, "SessionToken"), myco_s3_copy_element(body, "Expiration")};
    else
        response = myco_aws_response_from_json(exchange->body);
    myco_aws_free_secret(exchange->body);
    return myco_aws_response_finish(response, out, err);
}

static bool is_https(const char *url)
{
    return myco_strncasecmp(url, "https://", 8) == 0;
}

/* Copies the host and port of a URL, and returns the rest of the URL. */
static const char *split_url(const char *url, char *authority, size_t size)
{
    const char *scheme_end = strstr(url, "://"), *start = scheme_end != NULL ? scheme_end + 3 : url;
    size_t length = strcspn(start, "/?#");
    snprintf(authority, size, "%.*s", (int)length, start);
    return start + length;
}

/* ── Container agents (ECS, EKS Pod Identity) ── */

static bool is_agent_host(const char *url)
{
    static const uint8_t loopback[16] = {[15] = 1}, eks[16] = {0xfd, 0, 0x0e, 0xc2, [15] = 0x23};
    char authority[URL_SIZE];
    uint8_t ip[16];
    split_url(url, authority, sizeof authority);
    if (strpbrk(authority, "@\\") != NULL) return false;
    bool is_ipv6 = authority[0] == '[';
    char *rest = authority + is_ipv6, *host = myco_strsep(&rest, is_ipv6 ? "]" : ":");
    if (is_ipv6)
        return myco_os_ip_parse(6, host, ip) &&
               (memcmp(ip, loopback, sizeof ip) == 0 || memcmp(ip, eks, sizeof ip) == 0);
    return myco_strcasecmp(host, "localhost") == 0 || strcmp(host, ECS_HOST) == 0 ||
           strcmp(host, "169.254.170.23") == 0 || (myco_os_ip_parse(4, host, ip) && ip[0] == 127);
}

int myco_aws_container_url(char *url, size_t size, struct myco_err *err)
{
    const char *path = myco_aws_env("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    const char *uri = path != NULL ? path : myco_aws_env("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    if (uri == NULL)
        return myco_err(err, MYCO_EDENIED,
            "credential_source = EcsContainer needs AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or "
            "AWS_CONTAINER_CREDENTIALS_FULL_URI");
    snprintf(url, size, "%s%s", path != NULL ? "http://" ECS_HOST : "", uri);
    if (is_https(url) || (myco_strncasecmp(url, "http://", 7) == 0 && is_agent_host(url))) return 0;
    return myco_err(err, MYCO_EDENIED,
        "the container credential provider %.100s is not allowed: use https, a loopback address, "
        "or the address of the ECS or EKS agent",
        url);
}

static int fetch_from_container(const struct myco_aws_client *client,
    const struct myco_aws_config *config, struct myco_s3_credentials *out, struct myco_err *err)
{
    const char *token_file = myco_aws_env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    char url[URL_SIZE], *file_token = NULL;
    int rc = myco_aws_container_url(url, sizeof url, err);
    if (rc == 0 && token_file != NULL) rc = myco_aws_read_file(token_file, &file_token, err);
    if (rc) return rc;
    struct myco_http_header token = {"Authorization",
        file_token != NULL ? file_token : myco_aws_env("AWS_CONTAINER_AUTHORIZATION_TOKEN")};
    struct exchange exchange = new_exchange(client, config, "GET", url);
    exchange.request.headers = &token;
    exchange.request.header_count = token.value != NULL && token.value[0] != '\0';
    if (token.value != NULL && strpbrk(token.value, "\r\n") != NULL)
        rc = myco_err(err, MYCO_EDENIED, "the authorization token contains a line break");
    else
        rc = request_credentials(&exchange, out, err);
    myco_aws_free_secret(file_token);
    return rc ? myco_err_wrap(err, rc, "cannot get credentials from %.100s", url) : 0;
}

/* ── The instance metadata service (IMDSv2) ── */

/* Replaces the response's body with its first line, and returns it. */
static char *first_line(const struct exchange *exchange)
{
    exchange->body[strcspn(exchange->body, "\r\n")] = '\0';
    return exchange->body;
}

/* Requests a session token, then the name of the instance's role, and then its credentials. */
static int query_instance(const struct myco_aws_client *client,
    const struct myco_aws_config *config, const char *endpoint, bool is_probe,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    char url[URL_SIZE];
    int base_size = (int)strlen(endpoint) - (endpoint[strlen(endpoint) - 1] == '/');
    struct myco_http_header header = {"X-aws-ec2-metadata-token-ttl-seconds", "21600"};
    snprintf(url, sizeof url, "%.*s/latest/api/token", base_size, endpoint);
    struct exchange exchange = new_exchange(client, config, "PUT", url);
    exchange.request.headers = &header;
    exchange.request.header_count = 1;
    exchange.is_probe = is_probe;
    int rc = send_with_retries(&exchange, err);
    if (rc) return myco_err_wrap(err, rc, "no IMDSv2 token");

    char *token = first_line(&exchange);
    header = (struct myco_http_header){"X-aws-ec2-metadata-token", token};
    exchange.request.method = "GET";
    exchange.is_probe = false;
    snprintf(
        url, sizeof url, "%.*s/latest/meta-data/iam/security-credentials/", base_size, endpoint);
    rc = send_with_retries(&exchange, err);
    if (exchange.status == 404) myco_err(err, rc, "the instance has no role");
    if (rc == 0) {
        snprintf(url + strlen(url), sizeof url - strlen(url), "%s", first_line(&exchange));
        myco_free(exchange.body);
        rc = request_credentials(&exchange, out, err);
    }
    myco_aws_free_secret(token);
    return rc;
}

static int fetch_from_instance(const struct myco_aws_client *client,
    const struct myco_aws_config *config, struct myco_s3_credentials *out, struct myco_err *err)
{
    if (myco_aws_is_true(myco_aws_env("AWS_EC2_METADATA_DISABLED")))
        return myco_aws_no_credentials(config, MYCO_EDENIED, "disabled", err);
    const char *endpoint = myco_aws_env_or_profile(
        config, "AWS_EC2_METADATA_SERVICE_ENDPOINT", "ec2_metadata_service_endpoint");
    const char *mode = myco_aws_env_or_profile(
        config, "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ec2_metadata_service_endpoint_mode");
    bool is_probe = endpoint == NULL && !client->is_refresh;
    if (endpoint == NULL)
        endpoint = mode != NULL && myco_strcasecmp(mode, "IPv6") == 0 ? "http://[fd00:ec2::254]"
                                                                      : "http://169.254.169.254";
    struct myco_err cause = {0};
    int rc = query_instance(client, config, endpoint, is_probe, out, &cause);
    if (rc == 0) return 0;
    if (is_probe) return myco_aws_no_credentials(config, rc, cause.message, err);
    return myco_err(err, rc, "cannot get credentials from the instance metadata service %.60s: %s",
        endpoint, cause.message);
}

/* ── AWS Security Token Service (STS) ── */

static void add_form_field(struct myco_buf *body, const char *name, const char *value)
{
    if (value == NULL) return;
    myco_buf_printf(body, "&%s=", name);
    myco_s3_uri_encode(body, value, true);
}

/* Sends a form to STS, and signs it unless `caller` is NULL. */
static int post_to_sts(const struct myco_aws_client *client, const struct myco_aws_config *config,
    struct myco_slice form, const struct myco_s3_credentials *caller,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    char regional_url[256], host[256], hash[MYCO_S3_HASH_SIZE], date[17];
    const char *url = myco_aws_endpoint(config, "sts", "AWS_ENDPOINT_URL_STS");
    snprintf(regional_url, sizeof regional_url, "https://sts.%s.%s", client->region,
        myco_s3_domain(client->region));
    if (url == NULL) url = regional_url;
    const char *path = split_url(url, host, sizeof host);
    struct myco_http_header headers[6] = {{"Content-Type", "application/x-www-form-urlencoded"}};
    struct myco_buf authorization = {0};
    size_t count = 1;
    if (caller != NULL) {
        struct myco_s3_signing_input input = {.dialect = &sts_dialect,
            .method = "POST",
            .host = host,
            .path = path[0] == '/' ? path : "/",
            .content_hash = hash,
            .region = client->region,
            .time_ms = myco_os_wall_ns() / 1000000};
        myco_s3_sha256_hex(form, hash);
        myco_s3_format_time(input.time_ms, date);
        myco_s3_sign(&input, caller, &authorization);
        headers[count++] = (struct myco_http_header){"Host", host};
        headers[count++] = (struct myco_http_header){"Authorization", (char *)authorization.data};
        headers[count++] = (struct myco_http_header){sts_dialect.hash_header, hash};
        headers[count++] = (struct myco_http_header){sts_dialect.date_header, date};
        if (caller->token != NULL)
            headers[count++] = (struct myco_http_header){sts_dialect.token_header, caller->token};
    }
    struct exchange exchange = new_exchange(client, config, "POST", url);
    exchange.request.headers = headers;
    exchange.request.header_count = count;
    exchange.request.body = form;
    if (is_https(url)) exchange.request.proxy_url = NULL;
    int rc = request_credentials(&exchange, out, err);
    myco_buf_free(&authorization);
    return rc;
}

static int assume_role(const struct myco_aws_client *client, const struct myco_aws_request *request,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    bool is_web_identity = request->source == MYCO_AWS_WEB_IDENTITY;
    struct myco_buf form = {0};
    char *token = NULL;
    int rc = is_web_identity ? myco_aws_read_file(request->token_file, &token, err) : 0;
    if (rc) return myco_err_wrap(err, rc, "no web identity token");
    myco_buf_printf(
        &form, "Action=AssumeRole%s&Version=2011-06-15", is_web_identity ? "WithWebIdentity" : "");
    add_form_field(&form, "RoleArn", request->role_arn);
    add_form_field(&form, "RoleSessionName",
        request->session_name != NULL ? request->session_name : "mycorrizal");
    add_form_field(&form, "ExternalId", request->external_id);
    add_form_field(&form, "DurationSeconds", request->duration_s);
    add_form_field(&form, "WebIdentityToken", token);
    rc = post_to_sts(client, request->config, myco_buf_as_slice(&form),
        is_web_identity ? NULL : request->caller, out, err);
    myco_wipe(form.data, form.size);
    myco_buf_free(&form);
    myco_aws_free_secret(token);
    return rc ? myco_err_wrap(err, rc, "cannot assume the role %.100s", request->role_arn) : 0;
}

int myco_aws_fetch(const struct myco_aws_client *client, const struct myco_aws_request *request,
    struct myco_s3_credentials *out, struct myco_err *err)
{
    switch (request->source) {
    case MYCO_AWS_CONTAINER: return fetch_from_container(client, request->config, out, err);
    case MYCO_AWS_INSTANCE: return fetch_from_instance(client, request->config, out, err);
    default: return assume_role(client, request, out, err);
    }
}
