/* The S3 worker thread, which runs the client of modules/s3 on its own libuv loop. */
#include "request_thread.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "curl/uv_client.h"
#include "env/uv_env.h"
#include "platform/clock.h"
#include "platform/race_detector.h"
#include "platform/thread.h"
#include "platform/uv_errno.h"
#include "platform/wakeup.h"
#include "s3/aws_config.h"
#include "s3/temporary_credentials.h"

#define CLOSE_TIMEOUT_S 1 /* for the thread to exit; a DNS lookup can take longer */

struct s3_worker {
    myco_mutex lock;
    myco_cond thread_exited;
    struct myco_list submitted, completed;
    unsigned ref_count; /* one for the thread and one for the caller of s3_worker_open() */
    bool is_closing;
    struct myco_os_wakeup completion; /* Set when a job has completed. */
    uv_async_t wakeup_async;

    /* Only the worker thread uses the remaining fields. */
    uv_loop_t loop;
    char *url;
    struct myco_s3_credentials static_keys; /* if they were passed to s3_worker_open() */
    struct myco_log log;
    struct myco_metrics metrics;
    struct myco_uv_env *env;
    struct myco_http *http;
    struct myco_s3_provider *credential_provider;
    struct myco_object_store *store;
    struct myco_list in_flight;
};

struct s3_body *s3_body_new(size_t size_max)
{
    struct s3_body *body = myco_alloc(sizeof *body);
    body->ref_count = 1;
    body->bytes.size_max = size_max;
    return body;
}

struct s3_body *s3_body_ref(struct s3_body *body)
{
    __atomic_add_fetch(&body->ref_count, 1, __ATOMIC_RELAXED);
    return body;
}

void s3_body_unref(struct s3_body *body)
{
    if (body == NULL || !MYCO_DROP_REFERENCE(&body->ref_count)) return;
    myco_buf_free(&body->bytes);
    myco_free(body);
}

void s3_job_free(struct s3_job *job)
{
    for (size_t i = 0; i < job->query_count; i++) myco_free((void *)job->query[i].value);
    for (size_t i = 0; i < job->header_count; i++) myco_free((void *)job->headers[i].value);
    myco_free(job->key);
    s3_body_unref(job->request_body);
    myco_buf_free(&job->response_body);
    myco_free(job);
}

static void free_jobs(struct myco_list *jobs)
{
    for (struct myco_list *link; (link = myco_list_pop(jobs)) != NULL;)
        s3_job_free(MYCO_CONTAINER(link, struct s3_job, link));
}

static void free_worker(struct s3_worker *worker)
{
    free_jobs(&worker->submitted);
    free_jobs(&worker->completed);
    myco_os_wakeup_close(&worker->completion);
    myco_cond_destroy(&worker->thread_exited);
    myco_mutex_destroy(&worker->lock);
    myco_s3_credentials_free(&worker->static_keys);
    myco_free(worker->url);
    myco_free(worker);
}

/* Drops a reference and releases the lock, which the caller must hold. */
static void unref_and_unlock(struct s3_worker *worker)
{
    bool is_last = --worker->ref_count == 0;
    myco_mutex_unlock(&worker->lock);
    if (is_last) free_worker(worker);
}

/* ── Worker thread ── */

static void complete_job(struct s3_worker *worker, struct s3_job *job)
{
    myco_mutex_lock(&worker->lock);
    myco_list_append(&worker->completed, &job->link);
    myco_mutex_unlock(&worker->lock);
    myco_os_wakeup_signal(&worker->completion);
}

static void on_log(
    int level, const char *subsystem, const char *message, const char *fields, void *data)
{
    struct s3_job *job = myco_alloc(sizeof *job);
    (void)level, (void)subsystem;
    job->id = S3_JOB_ID_LOG;
    snprintf(job->message, sizeof job->message, "%s%s%s%s", message, fields[0] ? " (" : "", fields,
        fields[0] ? ")" : "");
    complete_job(data, job);
}

/* Records S3's error code, such as NoSuchBucket, which is more specific than the job's status. */
static void set_s3_error_code(struct s3_job *job, const struct myco_http_response *http)
{
    struct myco_s3_error error;
    /* A proxy can also respond with 404, so only the code proves that an object is gone. */
    const char *not_found = strcmp(job->method, "HEAD") == 0 ? "NoSuchKey" : "NotFound";
    myco_s3_read_error(myco_buf_as_slice(http->body), &error);
    snprintf(job->error_code, sizeof job->error_code, "%s",
        error.code[0]         ? error.code
        : http->status == 403 ? "AccessDenied" /* HEAD responses have no body. */
        : http->status == 404 ? not_found
        : http->status == 412 ? "PreconditionFailed"
        : http->status == 416 ? "InvalidRange"
                              : "");
}

static void on_response(
    int status, const char *message, const struct myco_http_response *http, void *data)
{
    struct s3_job *job = data;
    const char *etag = http != NULL ? http->header(http, "ETag") : NULL;
    const char *upload_marker = http != NULL ? http->header(http, "x-amz-meta-myco-upload") : NULL;
    s3_body_unref(job->request_body);
    job->request_body = NULL;
    job->status = status;
    snprintf(job->message, sizeof job->message, "%s", message);
    if (status == 0 && http != NULL) {
        const char *range = http->header(http, "Content-Range");
        struct myco_buf empty = {0};
        job->http_status = http->status;
        job->has_store_header = myco__s3_has_store_header(http);
        if (range != NULL) myco_text_copy(job->content_range, sizeof job->content_range, range);
        job->response_body = *http->body;
        *http->body = empty;
        myco_s3_checksum_base64(myco__s3_body_hash(job->call), job->checksum);
        if (etag != NULL) myco_text_copy(job->etag, sizeof job->etag, etag);
        if (upload_marker != NULL)
            myco_text_copy(job->upload_marker, sizeof job->upload_marker, upload_marker);
    } else if (http != NULL) {
        set_s3_error_code(job, http);
    }
    job->call = NULL;
    myco_list_remove(&job->link);
    complete_job(job->worker, job);
}

static void send_job(struct s3_worker *worker, struct s3_job *job)
{
    struct s3_request request = {.method = job->method,
        .key = job->key,
        .query_count = job->query_count,
        .header_count = job->header_count,
        .borrows_body = true,
        .response_max = job->response_size_max};
    if (job->request_body != NULL) request.body = myco_buf_as_slice(&job->request_body->bytes);
    memcpy(request.query, job->query, sizeof job->query);
    memcpy(request.headers, job->headers, sizeof job->headers);
    job->worker = worker;
    myco_list_append(&worker->in_flight, &job->link);
    job->call = myco__s3_send(
        MYCO_CONTAINER(worker->store, struct s3_store, base), &request, on_response, job);
}

static int get_static_keys(struct myco_s3_credentials *out, struct myco_err *err, void *data)
{
    const struct s3_worker *worker = data;
    (void)err;
    *out = worker->static_keys;
    return 0;
}

static int open_store(struct s3_worker *worker, const struct myco_s3_url *url, struct myco_err *err)
{
    struct myco_s3_options options = {.http = worker->http,
        .endpoint = url->endpoint,
        .bucket = url->bucket,
        .prefix = "",
        .region = url->region,
        .path_style = url->path_style,
        .max_attempts = url->max_attempts,
        .timeout_ms = (unsigned)url->timeout_ms,
        .credentials = get_static_keys,
        .credentials_data = worker};
    if (!worker->static_keys.key_id[0]) {
        int rc = myco_s3_provider_open(url, false, &worker->credential_provider, err);
        if (rc) return rc;
        options.credentials = myco_s3_provider_get;
        options.credentials_data = worker->credential_provider;
    }
    return myco_s3_store_open(myco_uv_env(worker->env), &options, &worker->store, err);
}

static int open_client(struct s3_worker *worker, struct myco_err *err)
{
    struct myco_s3_url url;
    int rc = myco_s3_url_parse(worker->url, &url, err);
    if (rc) return rc;
    myco_aws_complete_url(&url);
    if (url.signature_choice != 0)
        rc = myco_err(err, MYCO_EINVAL,
            "the s3 connector supports only signature v4: remove signature=v2 from the URL");
    if (!rc)
        rc = myco_uv_env_open(
            &worker->env, &worker->loop, NULL, NULL, &worker->log, &worker->metrics, err);
    if (!rc) rc = myco_curl_open(&worker->loop, url.ca, &worker->http, err);
    if (!rc) rc = open_store(worker, &url, err);
    myco_s3_url_release(&url);
    return rc;
}

static void close_client(struct s3_worker *worker)
{
    for (struct myco_list *link; (link = myco_list_pop(&worker->in_flight)) != NULL;) {
        struct s3_job *job = MYCO_CONTAINER(link, struct s3_job, link);
        myco__s3_cancel(job->call);
        s3_job_free(job);
    }
    if (worker->store != NULL) worker->store->ops->close(worker->store);
    myco_s3_provider_close(worker->credential_provider);
    if (worker->http != NULL) myco_curl_close(worker->http, NULL, NULL);
    if (worker->env != NULL) myco_uv_env_close(worker->env, NULL, NULL);
    uv_close((uv_handle_t *)&worker->wakeup_async, NULL);
}

static void on_wake(uv_async_t *wake)
{
    struct s3_worker *worker = wake->data;
    struct myco_list submitted_jobs;
    myco_list_init(&submitted_jobs);
    myco_mutex_lock(&worker->lock);
    bool is_closing = worker->is_closing;
    for (struct myco_list *link; (link = myco_list_pop(&worker->submitted)) != NULL;)
        myco_list_append(&submitted_jobs, link);
    myco_mutex_unlock(&worker->lock);
    if (worker->store == NULL || is_closing) free_jobs(&submitted_jobs);
    for (struct myco_list *link; (link = myco_list_pop(&submitted_jobs)) != NULL;)
        send_job(worker, MYCO_CONTAINER(link, struct s3_job, link));
    if (is_closing) close_client(worker);
}

static void *run_thread(void *data)
{
    struct s3_worker *worker = data;
    struct s3_job *open_job = myco_alloc(sizeof *open_job);
    struct myco_err err = {0};
    open_job->id = S3_JOB_ID_OPEN;
    open_job->status = open_client(worker, &err);
    snprintf(open_job->message, sizeof open_job->message, "%s", err.message);
    complete_job(worker, open_job);
    uv_run(&worker->loop, UV_RUN_DEFAULT);
    uv_loop_close(&worker->loop);
    myco_mutex_lock(&worker->lock);
    myco_cond_signal(&worker->thread_exited);
    unref_and_unlock(worker);
    return NULL;
}

/* ── Caller's thread ── */

struct s3_worker *s3_worker_open(const char *url, const char *key_id, const char *secret)
{
    struct myco_os_wakeup completion;
    int rc = myco_os_wakeup_open(&completion);
    if (rc) {
        errno = myco_os_errno_from_uv(rc);
        return NULL;
    }
    struct s3_worker *worker = myco_alloc(sizeof *worker);
    worker->completion = completion;
    myco_mutex_init(&worker->lock);
    myco_cond_init(&worker->thread_exited);
    myco_list_init(&worker->submitted);
    myco_list_init(&worker->completed);
    myco_list_init(&worker->in_flight);
    worker->ref_count = 2;
    worker->url = myco_strdup(url);
    worker->log = (struct myco_log){.level = MYCO_LOG_WARN, .sink = on_log, .data = worker};
    if (key_id != NULL)
        myco_text_copy(worker->static_keys.key_id, sizeof worker->static_keys.key_id, key_id);
    if (secret != NULL)
        myco_text_copy(worker->static_keys.secret, sizeof worker->static_keys.secret, secret);
    if (uv_loop_init(&worker->loop) == 0) {
        uv_async_init(&worker->loop, &worker->wakeup_async, on_wake);
        worker->wakeup_async.data = worker;
        if (myco_thread_start(NULL, run_thread, worker) == 0) return worker;
        uv_close((uv_handle_t *)&worker->wakeup_async, NULL);
        uv_run(&worker->loop, UV_RUN_DEFAULT);
        uv_loop_close(&worker->loop);
    }
    free_worker(worker);
    return NULL;
}

myco_socket_t s3_worker_wakeup(const struct s3_worker *worker)
{
    return worker->completion.reader;
}

void s3_worker_submit(struct s3_worker *worker, struct s3_job *job)
{
    myco_mutex_lock(&worker->lock);
    myco_list_append(&worker->submitted, &job->link);
    myco_mutex_unlock(&worker->lock);
    uv_async_send(&worker->wakeup_async);
}

struct s3_job *s3_worker_pop_completed_job(struct s3_worker *worker)
{
    myco_mutex_lock(&worker->lock);
    struct myco_list *link = myco_list_pop(&worker->completed);
    if (link == NULL) myco_os_wakeup_clear(&worker->completion);
    myco_mutex_unlock(&worker->lock);
    return link != NULL ? MYCO_CONTAINER(link, struct s3_job, link) : NULL;
}

/* Waits for the thread to exit, because no thread may use TLS while the process exits. */
void s3_worker_close(struct s3_worker *worker)
{
    uint64_t deadline_ns = myco_os_monotonic_ns() + CLOSE_TIMEOUT_S * UINT64_C(1000000000);
    myco_mutex_lock(&worker->lock);
    worker->is_closing = true;
    uv_async_send(&worker->wakeup_async);
    while (worker->ref_count == 2 &&
           myco_cond_wait_until(&worker->thread_exited, &worker->lock, deadline_ns)) {
    }
    unref_and_unlock(worker);
}
