/* Runs the S3 requests for one bucket on a worker thread, so that signing, TLS and fetching
 * credentials never stall an event loop. Any number of requests may be in flight.
 *
 *     event loop                            worker thread
 *     s3_worker_submit() ── submitted ────> signs, sends and retries (modules/s3/request.c)
 *     s3_worker_pop_completed_job()   <─ completed, wakeup ───┘ */
#pragma once

#include "platform/socket.h"
#include "s3/private.h"

/* The IDs of jobs that the worker creates itself: the result of opening, and log messages. */
enum { S3_JOB_ID_OPEN = 0, S3_JOB_ID_LOG = -1 };

/* A reference-counted request body. Retries resend it, so it is immutable once submitted. */
struct s3_body {
    unsigned ref_count; /* updated atomically */
    struct myco_buf bytes;
};
struct s3_body *s3_body_new(size_t size_max);
struct s3_body *s3_body_ref(struct s3_body *body);
void s3_body_unref(struct s3_body *body); /* accepts NULL */

/* A request and, once it has completed, its response. */
struct s3_job {
    int64_t id; /* chosen by the caller; at least 1 */
    /* The request. The job owns and frees its strings, except those marked as static. */
    const char *method; /* static */
    char *key;          /* the full key; NULL for the bucket itself */
    struct myco_s3_parameter query[S3_QUERY_PARAMETERS_MAX]; /* sorted by name; names are static */
    size_t query_count;
    struct myco_http_header headers[S3_HEADERS_MAX - 1]; /* sorted; names are static */
    size_t header_count;
    size_t response_size_max;
    struct s3_body *request_body; /* an owned reference, or NULL */
    /* The response. */
    struct myco_buf response_body;
    int status;      /* 0 or a MYCO_E* code */
    int http_status; /* of a successful response */
    bool has_store_header;
    char content_range[80];
    char message[512];   /* the error or log message */
    char error_code[64]; /* S3's code, such as "SlowDown" */
    char etag[128], checksum[MYCO_S3_CHECKSUM_SIZE];
    char upload_marker[32]; /* the response header x-amz-meta-myco-upload */
    /* The remaining fields are private to the worker. */
    struct myco_list link;
    struct s3_worker *worker;
    struct s3_call *call;
};
void s3_job_free(struct s3_job *job);

struct s3_worker;

/* Starts a worker for s3://BUCKET?…, or returns NULL. Without a key ID, it uses the AWS credential
 * chain. The first completed job, S3_JOB_ID_OPEN, reports whether the client opened. */
struct s3_worker *s3_worker_open(const char *url, const char *key_id, const char *secret);
/* Returns a descriptor, owned by the worker, that is readable when a job has completed. */
myco_socket_t s3_worker_wakeup(const struct s3_worker *worker);
void s3_worker_submit(struct s3_worker *worker, struct s3_job *job); /* Takes ownership of `job`. */
struct s3_job *s3_worker_pop_completed_job(
    struct s3_worker *worker); /* NULL if none; the caller frees it */
/* Stops the worker. It cancels the requests in flight, which may still take effect. */
void s3_worker_close(struct s3_worker *worker);
