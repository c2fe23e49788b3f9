/* An HTTP client on libcurl's multi interface. It collects the sockets that libcurl waits for in a
 * socket set, so that its owner has only one descriptor to watch. */
#include "curl/client.h"

#include <curl/curl.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/http_proxy_and_retry.h"
#include "base/list.h"
#include "base/mem.h"
#include "base/system_files.h"
#include "base/tls_session.h"
#include "platform/clock.h"
#include "platform/process.h"
#include "platform/socket_set.h"
#include "platform/thread.h"
#include "platform/uv_errno.h"

#define RESPONSE_HEAD_SIZE_MAX         ((size_t)256 * 1024)
#define IDLE_TIMEOUT_CHECK_INTERVAL_MS 100

struct myco_curl {
    CURLM *multi;
    struct myco_os_socket_set *sockets;
    struct myco_list transfers;
    uint64_t next_idle_check_at_ms; /* The time of the next check for idle timeouts. */
};

struct myco_curl_transfer {
    struct myco_list link;
    struct myco_curl *client;
    CURL *easy;
    struct curl_slist *headers;
    struct myco_http_response response;
    struct myco_buf body;
    size_t body_max, head_size;
    bool is_too_big;
    curl_socket_t socket;   /* CURL_SOCKET_BAD while the transfer has no connection. */
    int64_t progress_bytes; /* The result of bytes_transferred() at `progress_ms`. */
    uint64_t progress_ms, idle_timeout_ms;
    char message[CURL_ERROR_SIZE];
    char *ca_file;
    struct myco_err ca_error;
    myco_http_cb cb;
    void *data;
};

static struct myco_curl_transfer *transfer_of(CURL *easy)
{
    char *transfer = NULL;
    curl_easy_getinfo(easy, CURLINFO_PRIVATE, &transfer);
    return (void *)transfer;
}

static int on_socket(CURL *easy, curl_socket_t socket, int action, void *data, void *socket_data)
{
    const struct myco_curl *client = data;
    struct myco_curl_transfer *transfer = transfer_of(easy);
    int events = 0;
    (void)socket_data;
    if (transfer != NULL) transfer->socket = action == CURL_POLL_REMOVE ? CURL_SOCKET_BAD : socket;
    if (action == CURL_POLL_IN || action == CURL_POLL_INOUT) events |= MYCO_OS_READABLE;
    if (action == CURL_POLL_OUT || action == CURL_POLL_INOUT) events |= MYCO_OS_WRITABLE;
    return myco_os_socket_set_watch(client->sockets, (myco_socket_t)socket, events) ? -1 : 0;
}

/* Creates libcurl's sockets in such a way that child processes do not inherit them. */
static curl_socket_t open_socket(void *data, curlsocktype purpose, struct curl_sockaddr *address)
{
    myco_socket_t socket;
    (void)data, (void)purpose;
    int rc = myco_os_socket_open(address->family, address->socktype, address->protocol, &socket);
    return rc ? CURL_SOCKET_BAD : (curl_socket_t)socket;
}

static size_t on_header(const char *line, size_t item_size, size_t size, void *data)
{
    struct myco_curl_transfer *transfer = data;
    long status = 0;
    (void)item_size;
    transfer->head_size += size;
    transfer->is_too_big = transfer->head_size > RESPONSE_HEAD_SIZE_MAX;
    if (transfer->is_too_big) return 0;
    curl_easy_getinfo(transfer->easy, CURLINFO_RESPONSE_CODE, &status);
    bool is_end = size > 0 && (line[0] == '\r' || line[0] == '\n');
    if (is_end && status >= 200) transfer->response.status = (int)status;
    return size;
}

static size_t on_body(const char *bytes, size_t item_size, size_t size, void *data)
{
    struct myco_curl_transfer *transfer = data;
    size_t free_bytes = transfer->body_max - transfer->body.size;
    (void)item_size;
    transfer->is_too_big = size > free_bytes;
    myco_buf_bytes(&transfer->body, bytes, transfer->is_too_big ? free_bytes : size);
    return transfer->is_too_big || transfer->body.failed ? 0 : size;
}

/* Returns the proxy that the environment specifies for a URL, or "" for a direct connection. */
static const char *proxy_for(const char *text)
{
    char *scheme = NULL, *host = NULL, *port = NULL;
    const char *proxy_url = NULL;
    CURLU *url = curl_url();
    if (url != NULL && !curl_url_set(url, CURLUPART_URL, text, 0) &&
        !curl_url_get(url, CURLUPART_SCHEME, &scheme, 0) &&
        !curl_url_get(url, CURLUPART_HOST, &host, 0) &&
        !curl_url_get(url, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT))
        proxy_url =
            myco_http_proxy(!strcmp(scheme, "https"), host, (unsigned)strtoul(port, NULL, 10));
    curl_url_cleanup(url);
    curl_free(scheme);
    curl_free(host);
    curl_free(port);
    return proxy_url != NULL ? proxy_url : "";
}

/* Sets a path option. Leaves libcurl's default in place if `path` is NULL or empty. */
static bool set_path_option(CURL *easy, CURLoption option, const char *path)
{
    return path == NULL || path[0] == '\0' || curl_easy_setopt(easy, option, path) == CURLE_OK;
}

static bool set_empty_store(SSL_CTX *context)
{
    X509_STORE *store = X509_STORE_new();
    if (store != NULL) SSL_CTX_set_cert_store(context, store);
    return store != NULL;
}

/* Verifies with the shared store. Some versions of libcurl change the context's store after this
 * callback, so that is an empty one. Like libcurl, accepts an intermediate CA as a trust anchor. */
static CURLcode on_tls_context(CURL *easy, void *context, void *data)
{
    struct myco_curl_transfer *transfer = data;
    (void)easy;
    if (!set_empty_store(context)) return CURLE_OUT_OF_MEMORY;
    X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
    if (myco_tls_trust_cas(context, transfer->ca_file, &transfer->ca_error))
        return CURLE_SSL_CACERT_BADFILE;
    bool is_set = SSL_CTX_set1_verify_cert_store(context, SSL_CTX_get_cert_store(context)) &&
                  SSL_CTX_set1_chain_cert_store(context, SSL_CTX_get_cert_store(context));
    return is_set && set_empty_store(context) ? CURLE_OK : CURLE_OUT_OF_MEMORY;
}

static bool curl_uses_our_openssl(void)
{
    const char *version = curl_version_info(CURLVERSION_NOW)->ssl_version;
    return version != NULL && !strncmp(version, "OpenSSL/", 8) &&
           !strcmp(version + 8, OpenSSL_version(OPENSSL_VERSION_STRING));
}

/* Trusts `ca`, or else the CAs that OpenSSL would use by default, as base/tls_session.c does.
 * libcurl would parse them for each connection, so it gets that file's cache where possible. It
 * would also apply the callback to an HTTPS proxy, for which `ca` is not meant. */
static bool set_trusted_cas(struct myco_curl_transfer *transfer, const char *ca, const char *proxy)
{
    char path_buffer[MYCO_INSTALLED_PATH_MAX];
    CURL *easy = transfer->easy;
    if (curl_uses_our_openssl() && !curl_strnequal(proxy, "https:", 6)) {
        transfer->ca_file = myco_strdup(ca != NULL ? ca : "");
        curl_easy_setopt(easy, CURLOPT_CAINFO, NULL);
        curl_easy_setopt(easy, CURLOPT_SSL_CTX_DATA, transfer);
        /* This directory is never read. libcurl reuses only connections that have the same one. */
        return set_path_option(easy, CURLOPT_CAPATH, *transfer->ca_file ? ca : "<system>") &&
               curl_easy_setopt(easy, CURLOPT_SSL_CTX_FUNCTION, on_tls_context) == CURLE_OK;
    }
    if (ca != NULL && ca[0] != '\0') {
        curl_easy_setopt(easy, CURLOPT_CAPATH, NULL); /* Do not also trust the system's CAs. */
        return set_path_option(easy, CURLOPT_CAINFO, ca);
    }
    const char *file = myco_os_getenv("SSL_CERT_FILE");
    if (file == NULL) { /* Windows has its CAs in a certificate store. */
        curl_easy_setopt(easy, CURLOPT_SSL_OPTIONS, (long)CURLSSLOPT_NATIVE_CA);
        curl_easy_setopt(easy, CURLOPT_PROXY_SSL_OPTIONS, (long)CURLSSLOPT_NATIVE_CA);
    }
    return set_path_option(
               easy, CURLOPT_CAINFO, file != NULL ? file : myco_fallback_ca_file(path_buffer)) &&
           set_path_option(easy, CURLOPT_CAPATH, myco_os_getenv("SSL_CERT_DIR"));
}

static bool add_header(struct myco_curl_transfer *transfer, const char *line)
{
    struct curl_slist *headers = curl_slist_append(transfer->headers, line);
    if (headers != NULL) transfer->headers = headers;
    return headers != NULL;
}

/* Sets the headers. For libcurl, "Name:" removes a default one, and "Name;" sends it empty. */
static bool set_headers(
    struct myco_curl_transfer *transfer, const struct myco_http_request *request)
{
    struct myco_buf line = {0};
    bool all_added = true;
    for (size_t i = 0; all_added && i < request->header_count; i++) {
        const char *name = request->headers[i].name, *value = request->headers[i].value;
        value += strspn(value, " \t");
        myco_buf_clear(&line);
        myco_buf_printf(&line, "%s%s%s", name, value[0] != '\0' ? ": " : ";", value);
        myco_buf_u8(&line, 0);
        all_added = !line.failed && add_header(transfer, (const char *)line.data);
    }
    myco_buf_free(&line);
    return all_added && add_header(transfer, "Expect:") && add_header(transfer, "Content-Type:") &&
           curl_easy_setopt(transfer->easy, CURLOPT_HTTPHEADER, transfer->headers) == CURLE_OK;
}

static void set_body(CURL *easy, const char *method, struct myco_slice body)
{
    if (strcmp(method, "HEAD") == 0) {
        curl_easy_setopt(easy, CURLOPT_NOBODY, 1L);
    } else if (body.size > 0 || !strcmp(method, "POST") || !strcmp(method, "PUT") ||
               !strcmp(method, "PATCH")) {
        curl_easy_setopt(easy, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)body.size);
        curl_easy_setopt(easy, CURLOPT_POSTFIELDS, body.size > 0 ? (const char *)body.data : "");
    }
}

static void set_fixed_options(struct myco_curl_transfer *transfer)
{
    CURL *easy = transfer->easy;
    char user_agent[64];
    snprintf(user_agent, sizeof user_agent, "mycorrizal/%s", myco_version());
    curl_easy_setopt(easy, CURLOPT_USERAGENT, user_agent);
    curl_easy_setopt(easy, CURLOPT_PRIVATE, transfer);
    curl_easy_setopt(easy, CURLOPT_ERRORBUFFER, transfer->message);
    curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(easy, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(easy, CURLOPT_NOPROXY, ""); /* libcurl must not read NO_PROXY itself. */
    curl_easy_setopt(easy, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1L);
    curl_easy_setopt(easy, CURLOPT_HTTP_CONTENT_DECODING, 0L); /* See content_encoding.lua. */
    curl_easy_setopt(easy, CURLOPT_TCP_KEEPALIVE, 1L);
    curl_easy_setopt(easy, CURLOPT_KEYPASSWD, ""); /* Never prompt on the terminal. */
    curl_easy_setopt(easy, CURLOPT_OPENSOCKETFUNCTION, open_socket);
    curl_easy_setopt(easy, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(easy, CURLOPT_HEADERDATA, transfer);
    curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(easy, CURLOPT_WRITEDATA, transfer);
#if CURL_AT_LEAST_VERSION(7, 87, 0)
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, "http,https");
    /* Without this option, ending a request waits for a name lookup that is in progress. */
    curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);
#else
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS, (long)(CURLPROTO_HTTP | CURLPROTO_HTTPS));
#endif
}

static bool set_options(
    struct myco_curl_transfer *transfer, const struct myco_http_request *request)
{
    CURL *easy = transfer->easy;
    const char *proxy = request->proxy_url != NULL ? request->proxy_url : proxy_for(request->url);
    set_fixed_options(transfer);
    set_body(easy, request->method, request->body);
    curl_easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, (long)request->connect_timeout_ms);
    curl_easy_setopt(easy, CURLOPT_TIMEOUT_MS, (long)request->total_timeout_ms);
    return curl_easy_setopt(easy, CURLOPT_URL, request->url) == CURLE_OK &&
           curl_easy_setopt(easy, CURLOPT_CUSTOMREQUEST, request->method) == CURLE_OK &&
           curl_easy_setopt(easy, CURLOPT_PROXY, proxy) == CURLE_OK &&
           set_path_option(easy, CURLOPT_SSLCERT, request->certificate) &&
           set_path_option(easy, CURLOPT_SSLKEY, request->key) &&
           set_trusted_cas(transfer, request->ca_file, proxy) && set_headers(transfer, request);
}

struct myco_curl_transfer *myco_curl_send(
    struct myco_curl *client, const struct myco_http_request *request, myco_http_cb cb, void *data)
{
    CURL *easy = curl_easy_init();
    if (easy == NULL) return NULL;
    struct myco_curl_transfer *transfer = myco_alloc(sizeof *transfer);
    transfer->client = client;
    transfer->easy = easy;
    transfer->body_max = request->response_max;
    transfer->socket = CURL_SOCKET_BAD;
    transfer->progress_bytes = -1;
    transfer->idle_timeout_ms = request->idle_timeout_ms;
    transfer->cb = cb;
    transfer->data = data;
    myco_list_append(&client->transfers, &transfer->link);
    if (set_options(transfer, request) && curl_multi_add_handle(client->multi, easy) == CURLM_OK)
        return transfer;
    myco_curl_cancel(transfer);
    return NULL;
}

void myco_curl_cancel(struct myco_curl_transfer *transfer)
{
    MYCO_DEFER_FORK();
    curl_multi_remove_handle(transfer->client->multi, transfer->easy);
    curl_easy_cleanup(transfer->easy);
    curl_slist_free_all(transfer->headers);
    myco_list_remove(&transfer->link);
    myco_buf_free(&transfer->body);
    myco_free(transfer->ca_file);
    myco_free(transfer);
}

static const char *find_header(const struct myco_http_response *response, const char *name)
{
    CURL *easy = MYCO_CONTAINER(response, struct myco_curl_transfer, response)->easy;
    struct curl_header *header;
    if (curl_easy_header(easy, name, 0, CURLH_HEADER, -1, &header) != CURLHE_OK) return NULL;
    return header->value;
}

void myco_curl_each_header(const struct myco_http_response *response,
    void (*visit)(const char *name, const char *value, void *data), void *data)
{
    CURL *easy = MYCO_CONTAINER(response, struct myco_curl_transfer, response)->easy;
    struct curl_header *header = NULL;
    while ((header = curl_easy_nextheader(easy, CURLH_HEADER, -1, header)) != NULL)
        visit(header->name, header->value, data);
}

static void finish_transfer(struct myco_curl_transfer *transfer, int error, const char *message)
{
    transfer->response.error = error;
    transfer->response.message = message;
    transfer->response.body = &transfer->body;
    transfer->response.header = find_header;
    transfer->cb(&transfer->response, transfer->data);
    myco_curl_cancel(transfer);
}

static int status_from_curl(CURLcode result)
{
    switch (result) {
    case CURLE_URL_MALFORMAT: return MYCO_EINVAL;
    case CURLE_UNSUPPORTED_PROTOCOL: /* This is also the result if the response is not HTTP. */
    case CURLE_WEIRD_SERVER_REPLY:
    case CURLE_BAD_CONTENT_ENCODING: return MYCO_EPROTO;
    case CURLE_COULDNT_RESOLVE_HOST:
    case CURLE_COULDNT_RESOLVE_PROXY:
    case CURLE_COULDNT_CONNECT: return MYCO_ENOTCONN;
    case CURLE_PEER_FAILED_VERIFICATION:
    case CURLE_SSL_CACERT_BADFILE:
    case CURLE_SSL_CERTPROBLEM: return MYCO_EDENIED;
    case CURLE_OPERATION_TIMEDOUT: return MYCO_ETIMEDOUT;
    case CURLE_OUT_OF_MEMORY: return MYCO_ENOMEM;
    default: return MYCO_EIO; /* The connection broke, possibly during the TLS handshake. */
    }
}

static void finish_with_result(struct myco_curl_transfer *transfer, CURLcode result)
{
    char *message = transfer->message;
    long proxy_status = 0;
    curl_easy_getinfo(transfer->easy, CURLINFO_HTTP_CONNECTCODE, &proxy_status);
    if (result == CURLE_OK) {
        finish_transfer(transfer, 0, NULL);
    } else if (transfer->head_size > RESPONSE_HEAD_SIZE_MAX) {
        finish_transfer(transfer, MYCO_ETOOBIG, "the headers of the response are too large");
    } else if (transfer->is_too_big) {
        snprintf(
            message, CURL_ERROR_SIZE, "the response is larger than %zu bytes", transfer->body_max);
        finish_transfer(transfer, MYCO_ETOOBIG, message);
    } else if (transfer->ca_error.code) {
        finish_transfer(transfer, MYCO_EDENIED, transfer->ca_error.message);
    } else if (proxy_status >= 300) {
        bool is_transient = myco_http_status_is_transient((int)proxy_status);
        snprintf(message, CURL_ERROR_SIZE, "the proxy rejected the connection with status %ld",
            proxy_status);
        finish_transfer(transfer, is_transient ? MYCO_ENOTCONN : MYCO_EDENIED, message);
    } else {
        finish_transfer(
            transfer, status_from_curl(result), message[0] ? message : curl_easy_strerror(result));
    }
}

/* Returns the bytes transferred in both directions. Bytes still in the kernel's send queue do not
 * count, so that the draining of that queue shows as progress during a slow upload. */
static int64_t bytes_transferred(const struct myco_curl_transfer *transfer)
{
    curl_off_t sent = 0, received = 0;
    long request_size = 0;
    curl_easy_getinfo(transfer->easy, CURLINFO_SIZE_UPLOAD_T, &sent);
    curl_easy_getinfo(transfer->easy, CURLINFO_SIZE_DOWNLOAD_T, &received);
    curl_easy_getinfo(transfer->easy, CURLINFO_REQUEST_SIZE, &request_size);
    int64_t unsent_bytes = (int64_t)myco_os_tcp_unacknowledged((myco_socket_t)transfer->socket);
    return (int64_t)transfer->head_size + sent + received + request_size - unsent_bytes;
}

/* Fails one transfer that has timed out. Only one, as its callback may start or cancel others. */
static bool fail_timed_out_transfer(struct myco_curl *client, uint64_t now_ms)
{
    MYCO_LIST_EACH (item, &client->transfers) {
        struct myco_curl_transfer *transfer = MYCO_CONTAINER(item, struct myco_curl_transfer, link);
        if (transfer->idle_timeout_ms == 0) continue;
        /* No idle timeout without a socket: waiting for a connection has its own time limit. */
        int64_t progress = transfer->socket == CURL_SOCKET_BAD ? -1 : bytes_transferred(transfer);
        if (progress == -1 || progress != transfer->progress_bytes) {
            transfer->progress_bytes = progress;
            transfer->progress_ms = now_ms;
        } else if (now_ms - transfer->progress_ms >= transfer->idle_timeout_ms) {
            snprintf(transfer->message, sizeof transfer->message,
                "timed out: no data was transferred for %llu ms",
                (unsigned long long)(now_ms - transfer->progress_ms));
            finish_transfer(transfer, MYCO_ETIMEDOUT, transfer->message);
            return true;
        }
    }
    return false;
}

/* Fails the transfers that are idle too long. Returns the milliseconds until the next check. */
static int check_idle_timeouts(struct myco_curl *client)
{
    uint64_t now_ms = myco_os_monotonic_ns() / 1000000;
    if (now_ms >= client->next_idle_check_at_ms) {
        while (fail_timed_out_transfer(client, now_ms)) continue;
        client->next_idle_check_at_ms = now_ms + IDLE_TIMEOUT_CHECK_INTERVAL_MS;
    }
    return (int)(client->next_idle_check_at_ms - now_ms);
}

static CURLMcode run_ready_sockets(const struct myco_curl *client)
{
    MYCO_DEFER_FORK();
    struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX];
    size_t count = myco_os_socket_set_collect(client->sockets, ready);
    int running;
    for (size_t i = 0; i < count; i++) {
        int flags = 0;
        if (ready[i].events & MYCO_OS_READABLE) flags |= CURL_CSELECT_IN;
        if (ready[i].events & MYCO_OS_WRITABLE) flags |= CURL_CSELECT_OUT;
        CURLMcode code = curl_multi_socket_action(
            client->multi, (curl_socket_t)ready[i].socket, flags, &running);
        if (code != CURLM_OK) return code;
    }
    return curl_multi_socket_action(client->multi, CURL_SOCKET_TIMEOUT, 0, &running);
}

int myco_curl_step(struct myco_curl *client)
{
    CURLMcode code = run_ready_sockets(client);
    if (code != CURLM_OK && !myco_list_empty(&client->transfers)) {
        /* libcurl does not say which transfer the error affects, so fail the oldest one. */
        finish_transfer(MYCO_CONTAINER(client->transfers.next, struct myco_curl_transfer, link),
            MYCO_EIO, curl_multi_strerror(code));
        return 0;
    }
    int messages_left;
    for (const CURLMsg *done; (done = curl_multi_info_read(client->multi, &messages_left)) != NULL;)
        if (done->msg == CURLMSG_DONE)
            finish_with_result(transfer_of(done->easy_handle), done->data.result);

    int next_idle_check_ms = check_idle_timeouts(client);
    long timeout_ms = -1;
    if (myco_list_empty(&client->transfers)) return -1;
    curl_multi_timeout(client->multi, &timeout_ms);
    return timeout_ms >= 0 && timeout_ms < next_idle_check_ms ? (int)timeout_ms
                                                              : next_idle_check_ms;
}

static void initialise_libcurl(void)
{
    MYCO_DEFER_FORK();
    curl_global_init(CURL_GLOBAL_DEFAULT);
}

int myco_curl_new(unsigned connections_max, struct myco_curl **out, struct myco_err *err)
{
    static myco_once once = MYCO_ONCE_INIT;
    myco_call_once(&once, initialise_libcurl);
    struct myco_os_socket_set *sockets;
    int rc = myco_os_socket_set_new(&sockets);
    if (rc) return myco_err_sys(err, myco_os_errno_from_uv(rc), "cannot create an HTTP client");
    CURLM *multi = curl_multi_init();
    if (multi == NULL) {
        myco_os_socket_set_free(sockets);
        return myco_err(err, MYCO_ENOMEM, "cannot initialise libcurl");
    }
    struct myco_curl *client = *out = myco_alloc(sizeof *client);
    client->multi = multi;
    client->sockets = sockets;
    myco_list_init(&client->transfers);
    curl_multi_setopt(multi, CURLMOPT_SOCKETFUNCTION, on_socket);
    curl_multi_setopt(multi, CURLMOPT_SOCKETDATA, client);
    curl_multi_setopt(multi, CURLMOPT_MAX_TOTAL_CONNECTIONS, (long)connections_max);
    curl_multi_setopt(multi, CURLMOPT_MAXCONNECTS, (long)connections_max);
    return 0;
}

void myco_curl_free(struct myco_curl *client)
{
    MYCO_DEFER_FORK();
    if (client == NULL) return;
    MYCO_LIST_EACH (item, &client->transfers) {
        myco_curl_cancel(MYCO_CONTAINER(item, struct myco_curl_transfer, link));
    }
    curl_multi_cleanup(client->multi);
    myco_os_socket_set_free(client->sockets);
    myco_free(client);
}

myco_socket_t myco_curl_poll_fd(const struct myco_curl *client)
{
    return myco_os_socket_set_descriptor(client->sockets);
}
