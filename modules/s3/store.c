/* Implements the object store interface with S3 requests. */
#include "s3/store.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "platform/text.h"
#include "platform/thread.h"
#include "s3/private.h"
#include "s3/url.h"

#define DEFAULT_CONCURRENT_REQUESTS_MAX 1024
#define OBJECT_SIZE_MAX                 (1024u * 1024 * 1024) /* for one get */
#define LIST_PAGE_SIZE_MAX              (16u * 1024 * 1024)   /* bytes of XML */

/* One operation of the object store interface, which can take several requests. */
struct s3_task {
    struct myco_list link;
    struct s3_store *store;
    struct s3_call *call;
    struct s3_upload *upload;
    struct myco_buf body;          /* a put's data, borrowed by `call` or `upload` */
    struct myco_deferred deferred; /* reports `reject_status` later, if no request is sent */
    int reject_status;
    bool is_put, is_whole_object, is_retry;
    uint64_t offset, size; /* the range of a get */
    char *key;             /* the key of a get or a delete, or a listing's prefix */
    struct myco_s3_listing listing;
    uint32_t page_count;
    myco_object_cb cb;
    myco_object_get_cb get_cb;
    myco_object_list_cb list_cb;
    void *data;
};

static void send_get(struct s3_task *task);
static void list_page(struct s3_task *task);

static void update_store_metrics(struct s3_task *task, int status)
{
    struct myco_metrics *metrics = task->store->base.env->metrics;
    bool is_expected = status == 0 || status == MYCO_EEXISTS || status == MYCO_ENOTFOUND;
    if (!is_expected && status != MYCO_ECANCELED) MYCO_METRIC_ADD(metrics, STORE_ERRORS, 1);
    if (task->is_put && status == 0) MYCO_METRIC_ADD(metrics, STORE_PUTS, 1);
}

static void finish_task(
    struct s3_task *task, int status, const char *message, struct myco_buf *bytes)
{
    myco_list_remove(&task->link);
    task->store->task_count--;
    myco_buf_free(&task->body);
    update_store_metrics(task, status);
    if (task->cb != NULL) task->cb(status, message, task->data);
    if (task->get_cb != NULL)
        task->get_cb(status, message, bytes != NULL ? bytes : &(struct myco_buf){0}, task->data);
    if (task->list_cb != NULL)
        task->list_cb(status, message, task->listing.infos, status == 0 ? task->listing.count : 0,
            task->data);
    myco_s3_listing_free(&task->listing);
    myco_free(task->key);
    myco_free(task);
}

static void fail_rejected_task(void *data)
{
    struct s3_task *task = data;
    finish_task(task, task->reject_status,
        task->reject_status == MYCO_EFULL ? "too many requests are queued for the object store"
                                          : myco_strerror(task->reject_status),
        NULL);
}

static struct s3_store *store_of(struct myco_object_store *base)
{
    return MYCO_CONTAINER(base, struct s3_store, base);
}

static void reject_task(struct s3_task *task, int status)
{
    task->reject_status = status;
    myco_defer(task->store->base.env, &task->deferred, fail_rejected_task, task);
}

/* Creates a task. Rejects it if the queue is full or `key` is invalid. `key` may be NULL. */
static struct s3_task *new_task(struct myco_object_store *base, const char *key, void *data)
{
    struct s3_store *store = store_of(base);
    struct s3_task *task = myco_alloc(sizeof(*task));
    size_t max_tasks =
        store->options.requests_max ? store->options.requests_max : DEFAULT_CONCURRENT_REQUESTS_MAX;
    task->store = store;
    task->data = data;
    if (key != NULL && !myco_object_key_is_valid(key))
        reject_task(task, MYCO_EINVAL);
    else if (store->task_count >= max_tasks)
        reject_task(task, MYCO_EFULL);
    myco_list_append(&store->tasks, &task->link);
    store->task_count++;
    return task;
}

static void on_done(
    int status, const char *message, const struct myco_http_response *http, void *data)
{
    struct s3_task *task = data;
    (void)http;
    task->call = NULL;
    finish_task(task, status, message, NULL);
}

/* A proxy or the store may have sent a 404 without the code NoSuchKey, so a listing must decide. */
static bool is_bare_404(int status, const struct myco_http_response *http)
{
    return status == MYCO_EUNAVAILABLE && http != NULL && http->status == 404;
}

static void on_deleted(
    int status, const char *message, const struct myco_http_response *http, void *data)
{
    if (is_bare_404(status, http))
        list_page(data);
    else if (status == MYCO_ENOTFOUND)
        on_done(0, "", http, data);
    else
        on_done(status, message, http, data);
}

static void on_uploaded(int status, const char *message, void *data)
{
    struct s3_task *task = data;
    task->upload = NULL;
    finish_task(task, status, message, NULL);
}

static void s3_put_buf(struct myco_object_store *base, const char *key, struct myco_buf *body,
    int flags, myco_object_cb cb, void *data)
{
    struct s3_task *task = new_task(base, key, data);
    char hash[MYCO_S3_HASH_SIZE];
    task->cb = cb;
    task->is_put = true;
    myco_buf_move(&task->body, body);
    if (task->body.failed && !task->reject_status) reject_task(task, MYCO_ENOMEM);
    if (task->reject_status) return;
    struct myco_slice bytes = myco_buf_unchecked_slice(&task->body);
    myco_s3_sha256_hex(bytes, hash);
    if (bytes.size > MYCO_S3_PART_SIZE && !(flags & MYCO_OBJECT_IF_ABSENT)) {
        task->upload = myco__s3_upload(task->store, key, bytes, hash, on_uploaded, task);
        return;
    }
    struct s3_request request = {.method = "PUT",
        .key = key,
        .headers = {{"x-amz-meta-myco-sha256", hash}, {"if-none-match", "*"}},
        .header_count = flags & MYCO_OBJECT_IF_ABSENT ? 2 : 1,
        .body = bytes,
        .borrows_body = true};
    if (flags & MYCO_OBJECT_IF_ABSENT && task->store->is_google) {
        request.dialect = &myco_s3_google;
        request.headers[0].name = "x-goog-meta-myco-sha256";
        request.headers[1] = (struct myco_http_header){"x-goog-if-generation-match", "0"};
    }
    task->call = myco__s3_send(task->store, &request, on_done, task);
}

static void s3_put(struct myco_object_store *base, const char *key, struct myco_slice bytes,
    int flags, myco_object_cb cb, void *data)
{
    struct myco_buf body_copy = {0};
    myco_buf_bytes(&body_copy, bytes.data, bytes.size);
    s3_put_buf(base, key, &body_copy, flags, cb, data);
}

static void s3_del(struct myco_object_store *base, const char *key, myco_object_cb cb, void *data)
{
    struct s3_task *task = new_task(base, key, data);
    task->cb = cb;
    if (task->reject_status) return;
    task->key = myco_strdup(key);
    struct s3_request request = {.method = "DELETE", .key = key};
    task->call = myco__s3_send(task->store, &request, on_deleted, task);
}

/* Handles DeleteObjects' response. In quiet mode, it lists only the keys that were not deleted. */
static void on_deleted_many(
    int status, const char *message, const struct myco_http_response *http, void *data)
{
    char code[64];
    if (status == 0) {
        struct myco_slice body = myco_buf_unchecked_slice(http->body);
        if (!myco_s3_is_document(body, "DeleteResult") ||
            myco_s3_read_element(body, "Code", code, sizeof(code)))
            status = MYCO_EIO,
            message = "the S3 request DeleteObjects did not delete all of the listed objects";
    }
    on_done(status, message, http, data);
}

static void put_delete_key(const struct s3_store *store, const char *key, struct myco_buf *body)
{
    struct myco_buf full_key = {0};
    myco__s3_full_key(store, key, &full_key);
    myco_buf_printf(body, "<Object><Key>");
    for (size_t i = 0; i + 1 < full_key.size; i++) {
        if (strchr("<>&\"'", full_key.data[i]) != NULL)
            myco_buf_printf(body, "&#%u;", full_key.data[i]);
        else
            myco_buf_u8(body, full_key.data[i]);
    }
    myco_buf_printf(body, "</Key></Object>");
    body->failed |= full_key.failed;
    myco_buf_free(&full_key);
}

/* Deletes several objects at once. It needs Content-MD5, so it fails in OpenSSL's FIPS mode. */
static void s3_del_many(struct myco_object_store *base, const char *const *keys, size_t count,
    myco_object_cb cb, void *data)
{
    struct myco_buf body = {0};
    unsigned char md5[16], md5_text[25];
    bool is_valid = count <= MYCO_OBJECT_BATCH_MAX;
    myco_buf_printf(&body, "<Delete><Quiet>true</Quiet>");
    for (size_t i = 0; i < count; i++) {
        is_valid &= myco_object_key_is_valid(keys[i]);
        put_delete_key(store_of(base), keys[i], &body);
    }
    myco_buf_printf(&body, "</Delete>");
    if (is_valid) {
        MYCO_DEFER_FORK();
        is_valid = !body.failed && EVP_Digest(body.data, body.size, md5, NULL, EVP_md5(), NULL);
    }
    struct s3_task *task = new_task(base, is_valid ? NULL : "", data);
    task->cb = cb;
    if (!task->reject_status) {
        EVP_EncodeBlock(md5_text, md5, sizeof(md5));
        struct s3_request request = {.method = "POST",
            .query = {{"delete", ""}},
            .query_count = 1,
            .headers = {{"content-md5", (const char *)md5_text}},
            .header_count = 1,
            .body = myco_buf_unchecked_slice(&body),
            .response_max = LIST_PAGE_SIZE_MAX};
        task->call = myco__s3_send(task->store, &request, on_deleted_many, task);
    }
    myco_buf_free(&body);
}

/* Verifies the checksum stored with an object. Objects without one, from other programs, pass. */
static bool has_valid_checksum(const struct myco_http_response *http)
{
    char hash[MYCO_S3_HASH_SIZE];
    const char *expected_hash = http->header(http, "x-amz-meta-myco-sha256");
    if (expected_hash == NULL) return true;
    myco_s3_sha256_hex(myco_buf_as_slice(http->body), hash);
    return strcmp(expected_hash, hash) == 0;
}

/* Reduces a whole object to the requested range, which a store is free to ignore. */
static void keep_range(const struct s3_task *task, struct myco_buf *bytes)
{
    if (task->offset > 0)
        myco_buf_drop_front(bytes, task->offset < bytes->size ? (size_t)task->offset : bytes->size);
    if (task->size > 0 && task->size < bytes->size) bytes->size = (size_t)task->size;
}

/* Returns false for a proxy's own response, and for another range than the one requested. */
static bool is_requested_content(const struct s3_task *task, const struct myco_http_response *http)
{
    const char *type = http->header(http, "Content-Type");
    bool is_message =
        http->body->size == 0 || (type != NULL && (strstr(type, "text/") || strstr(type, "json")));
    if (http->status != 206)
        return http->header(http, "x-amz-meta-myco-sha256") != NULL ||
               (!myco__s3_is_web_page(http) && (!is_message || myco__s3_has_store_header(http)));
    const char *range = http->header(http, "Content-Range");
    unsigned long long first, last, total = 0;
    if (range == NULL || sscanf(range, "bytes %llu-%llu/%llu", &first, &last, &total) < 2)
        return !task->is_whole_object;
    return first == task->offset && last + 1 - first == http->body->size &&
           (http->body->size == task->size || total == 0 || last + 1 == total);
}

static void on_downloaded(
    int status, const char *message, const struct myco_http_response *http, void *data)
{
    struct s3_task *task = data;
    task->call = NULL;
    if (status != 0 && http != NULL && http->status == 416 && !task->is_whole_object) {
        finish_task(task, 0, "", NULL); /* The range starts past the end. */
    } else if (is_bare_404(status, http)) {
        list_page(task);
    } else if (status != 0) {
        finish_task(task, status, message, NULL);
    } else if (!is_requested_content(task, http)) {
        finish_task(task, MYCO_EUNAVAILABLE, S3_FOREIGN_RESPONSE, NULL);
    } else if (task->is_whole_object && !has_valid_checksum(http)) {
        MYCO_WARN(task->store->base.env->log, "store",
            "an object downloaded from S3 has a wrong checksum", "key=%s again=%s", task->key,
            task->is_retry ? "no" : "yes");
        if (task->is_retry)
            finish_task(task, MYCO_ECORRUPT,
                "the object's checksum was wrong in two consecutive downloads", NULL);
        else
            task->is_retry = true, send_get(task);
    } else {
        if (http->status == 200) keep_range(task, http->body);
        finish_task(task, 0, "", http->body);
    }
}

static void send_get(struct s3_task *task)
{
    uint64_t offset = task->offset, size = task->size;
    char range_header[64];
    if (size > 0)
        snprintf(range_header, sizeof(range_header), "bytes=%llu-%llu", (unsigned long long)offset,
            (unsigned long long)(offset + size - 1));
    else
        snprintf(range_header, sizeof(range_header), "bytes=%llu-", (unsigned long long)offset);
    struct s3_request request = {.method = "GET",
        .key = task->key,
        .headers = {{"range", range_header}},
        .header_count = task->is_whole_object ? 0 : 1,
        .response_max = OBJECT_SIZE_MAX};
    task->call = myco__s3_send(task->store, &request, on_downloaded, task);
}

static void s3_get(struct myco_object_store *base, const char *key, uint64_t offset, uint64_t size,
    myco_object_get_cb cb, void *data)
{
    struct s3_task *task = new_task(base, key, data);
    task->get_cb = cb;
    if (task->reject_status) return;
    task->key = myco_strdup(key);
    task->is_whole_object = offset == 0 && size == 0;
    task->offset = offset;
    task->size = size;
    send_get(task);
}

/* Removes the store's prefix from the listed keys. Returns false if a key lacks it. */
static bool strip_prefix(struct s3_task *task)
{
    size_t prefix_size = strlen(task->store->prefix);
    if (prefix_size == 0) return true;
    for (size_t i = 0; i < task->listing.count; i++) {
        const char *key = task->listing.infos[i].key;
        if (strncmp(key, task->store->prefix, prefix_size) != 0 || key[prefix_size] != '/')
            return false;
        char *stripped = myco_strdup(key + prefix_size + 1);
        myco_free((void *)key);
        task->listing.infos[i].key = stripped;
    }
    return true;
}

/* Ends a get or a delete that got a bare 404. */
static void finish_bare_404(struct s3_task *task, int list_status, const char *message)
{
    bool is_listed = task->listing.count > 0 && strcmp(task->listing.infos[0].key, task->key) == 0;
    if (list_status != 0)
        finish_task(task, MYCO_EUNAVAILABLE, message, NULL);
    else if (is_listed)
        finish_task(task, MYCO_EUNAVAILABLE, S3_FOREIGN_RESPONSE, NULL);
    else if (task->get_cb != NULL)
        finish_task(task, MYCO_ENOTFOUND, "the object does not exist", NULL);
    else
        finish_task(task, 0, "", NULL);
}

static void on_listed(
    int status, const char *message, const struct myco_http_response *http, void *data)
{
    struct s3_task *task = data;
    task->call = NULL;
    if (status == 0) {
        status = myco_s3_read_listing(myco_buf_as_slice(http->body), &task->listing);
        message = "cannot parse the object listing that S3 returned";
    }
    if (status == 0 && task->listing.is_truncated &&
        task->listing.count < MYCO_S3_LISTED_OBJECTS_MAX &&
        ++task->page_count < MYCO_S3_PAGES_MAX) {
        list_page(task);
        return;
    }
    if (status == 0 && task->listing.is_truncated) {
        status = MYCO_ETOOBIG;
        message = "cannot list objects: the listing exceeds one million objects or 10,000 pages";
    }
    if (status == 0 && !strip_prefix(task)) status = MYCO_EPROTO;
    if (status == 0) myco_object_sort(task->listing.infos, task->listing.count);
    if (task->list_cb == NULL)
        finish_bare_404(task, status, message);
    else
        finish_task(task, status, status == 0 ? "" : message, NULL);
}

static void list_page(struct s3_task *task)
{
    struct myco_buf prefix = {0};
    myco__s3_full_key(task->store, task->key, &prefix);
    struct s3_request request = {.method = "GET", .response_max = LIST_PAGE_SIZE_MAX};
    if (task->listing.next_token[0])
        request.query[request.query_count++] =
            (struct myco_s3_parameter){"continuation-token", task->listing.next_token};
    request.query[request.query_count++] = (struct myco_s3_parameter){"list-type", "2"};
    request.query[request.query_count++] =
        (struct myco_s3_parameter){"prefix", (const char *)prefix.data};
    task->call = myco__s3_send(task->store, &request, on_listed, task);
    myco_buf_free(&prefix);
}

static void s3_list(
    struct myco_object_store *base, const char *prefix, myco_object_list_cb cb, void *data)
{
    struct s3_task *task = new_task(base, NULL, data);
    task->list_cb = cb;
    if (task->reject_status) return;
    task->key = myco_strdup(prefix);
    list_page(task);
}

static void s3_close(struct myco_object_store *base)
{
    struct s3_store *store = store_of(base);
    struct myco_list *link;
    while ((link = myco_list_pop(&store->tasks)) != NULL) {
        struct s3_task *task = MYCO_CONTAINER(link, struct s3_task, link);
        if (task->call != NULL) myco__s3_cancel(task->call);
        if (task->upload != NULL) myco__s3_upload_cancel(task->upload);
        if (task->reject_status) myco_defer_cancel(&task->deferred);
        finish_task(task, MYCO_ECANCELED, myco_strerror(MYCO_ECANCELED), NULL);
    }
    myco_s3_credentials_free(&store->credentials);
    myco_free(store->endpoint);
    myco_free(store->bucket);
    myco_free(store->prefix);
    myco_free(store->scheme);
    myco_free(store->host);
    myco_free(store);
}

static const struct myco_object_ops s3_ops = {
    .name = "s3",
    .has_put_if_absent = true,
    .put = s3_put,
    .get = s3_get,
    .list = s3_list,
    .del = s3_del,
    .close = s3_close,
    .put_buf = s3_put_buf,
    .del_many = s3_del_many,
};

static char *buf_to_c_string(struct myco_buf *buf)
{
    myco_buf_u8(buf, 0);
    return (char *)buf->data;
}

/* Detects Cloud Storage, which accepts If-None-Match on a PUT but overwrites the object anyway. */
static bool is_google_cloud_storage(const char *host)
{
    static const char google[] = "storage.googleapis.com";
    size_t host_size = strcspn(host, ":"), suffix_size = sizeof(google) - 1;
    return host_size >= suffix_size &&
           myco_strncasecmp(host + host_size - suffix_size, google, suffix_size) == 0;
}

/* Detects hosts such as "127.0.0.1:9000" and "[::1]", which cannot be prefixed with a bucket. */
static bool is_ip_address(const char *host)
{
    return host[0] == '[' || host[strspn(host, "0123456789.")] == ':' ||
           host[strspn(host, "0123456789.")] == '\0';
}

/* Returns the host's length without a default port, which the signed Host header must omit. */
static int signed_host_size(const char *endpoint, const char *host)
{
    const char *port = strncmp(endpoint, "https:", 6) == 0 ? ":443" : ":80";
    size_t host_size = strlen(host), port_size = strlen(port);
    bool is_default_port = host_size > port_size && strcmp(host + host_size - port_size, port) == 0;
    return (int)(is_default_port ? host_size - port_size : host_size);
}

void myco__s3_set_region(struct s3_store *store, const char *region)
{
    struct myco_buf endpoint = {0}, scheme = {0}, full_host = {0};
    if (region != store->region) snprintf(store->region, sizeof(store->region), "%s", region);
    if (store->endpoint != NULL)
        myco_buf_printf(&endpoint, "%s", store->endpoint);
    else
        myco_buf_printf(
            &endpoint, "https://s3.%s.%s", store->region, myco_s3_domain(store->region));
    char *url = buf_to_c_string(&endpoint);
    const char *host = strstr(url, "://") + 3;
    int host_size = signed_host_size(url, host);
    store->is_google = is_google_cloud_storage(host);
    /* A name without a domain, such as that of a container, has no subdomains for buckets. */
    bool has_domain = memchr(host, '.', (size_t)host_size) != NULL && !is_ip_address(host);
    store->path_style = store->options.path_style || strchr(store->bucket, '.') || !has_domain;
    myco_buf_bytes(&scheme, url, (size_t)(host - url));
    myco_buf_printf(&full_host, "%s%s%.*s", store->path_style ? "" : store->bucket,
        store->path_style ? "" : ".", host_size, host);
    myco_free(store->scheme);
    myco_free(store->host);
    store->scheme = buf_to_c_string(&scheme);
    store->host = buf_to_c_string(&full_host);
    myco_free(url);
}

static bool is_valid_endpoint(const char *endpoint)
{
    if (strncmp(endpoint, "https://", 8) != 0 && strncmp(endpoint, "http://", 7) != 0) return false;
    const char *host = strstr(endpoint, "://") + 3;
    return host[0] != '\0' && strpbrk(host, "/?#@ ") == NULL;
}

static int check_options(const struct myco_s3_options *options, struct myco_err *err)
{
    if (options->endpoint != NULL && !is_valid_endpoint(options->endpoint))
        return myco_err(err, MYCO_EINVAL,
            "invalid endpoint '%s': use a URL such as https://s3.example.com or "
            "http://127.0.0.1:9000",
            options->endpoint);
    if (!options->bucket[0] || strpbrk(options->bucket, "/?#@: ") != NULL)
        return myco_err(err, MYCO_EINVAL, "'%s' is not a valid bucket name", options->bucket);
    if (options->prefix[0] && !myco_object_key_is_valid(options->prefix))
        return myco_err(err, MYCO_EINVAL, "'%s' is not a valid key prefix", options->prefix);
    if (!options->region[0] || strlen(options->region) > 63)
        return myco_err(err, MYCO_EINVAL, "'%s' is not a valid region", options->region);
    return 0;
}

int myco_s3_store_open(struct myco_env *env, const struct myco_s3_options *options,
    struct myco_object_store **out, struct myco_err *err)
{
    int rc = check_options(options, err);
    if (rc) return rc;
    struct s3_store *store = myco_alloc(sizeof(*store));
    store->base.ops = &s3_ops;
    store->base.env = env;
    store->options = *options;
    store->endpoint = options->endpoint != NULL ? myco_strdup(options->endpoint) : NULL;
    store->bucket = myco_strdup(options->bucket);
    store->prefix = myco_strdup(options->prefix);
    myco__s3_set_region(store, options->region);
    myco_list_init(&store->tasks);
    rc = options->credentials(&store->credentials, err, options->credentials_data);
    store->lacks_credentials = rc == MYCO_EBUSY;
    if (store->lacks_credentials) rc = 0;
    if (rc)
        s3_close(&store->base);
    else
        *out = &store->base;
    return rc;
}
