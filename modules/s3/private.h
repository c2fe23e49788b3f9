/* The internals of the S3 driver: the store, requests with retries, and multipart uploads. */
#pragma once

#include "s3/store.h"
#include "s3/xml.h"

#define S3_QUERY_PARAMETERS_MAX 4
#define S3_HEADERS_MAX          4 /* including the checksum that is added to a PUT */

struct s3_store {
    struct myco_object_store base;
    struct myco_s3_options options;
    char *endpoint, *bucket, *prefix; /* owned copies; endpoint is NULL for Amazon */
    char region[64];
    char *scheme;
    char *host; /* prefixed with the bucket, unless `path_style` */
    bool path_style;
    struct myco_s3_credentials credentials;
    unsigned credentials_version; /* incremented when they are replaced */
    bool lacks_credentials;       /* The provider has not responded since the store opened. */
    uint64_t renew_at_ms;
    bool is_google;         /* Cloud Storage has its own conditional headers. */
    int64_t clock_skew_ms;  /* the server's clock minus the local clock */
    struct myco_list tasks; /* unfinished operations of struct myco_object_ops */
    size_t task_count;
};

/* A request. `key` is NULL for the bucket itself. All values are copied, except a borrowed body. */
struct s3_request {
    const char *method, *key;
    const struct myco_s3_dialect *dialect; /* the signature variant; NULL for Amazon's */
    struct myco_s3_parameter query[S3_QUERY_PARAMETERS_MAX]; /* sorted by name */
    size_t query_count;
    struct myco_http_header headers[S3_HEADERS_MAX]; /* sorted; names in lower case */
    size_t header_count;
    struct myco_slice body;
    bool borrows_body; /* The body stays valid until the callback or cancellation. */
    size_t response_max;
};

/* `response` is NULL if the server did not respond. The callback may take ownership of its body. */
typedef void (*s3_call_cb)(
    int status, const char *message, const struct myco_http_response *response, void *data);

/* Sets the bucket's region, and derives the host and the addressing style. */
void myco__s3_set_region(struct s3_store *store, const char *region);

struct s3_call;
struct s3_call *myco__s3_send(
    struct s3_store *store, const struct s3_request *request, s3_call_cb cb, void *data);
/* Returns the SHA-256 of the request's body in hex. It is valid until the call ends. */
const char *myco__s3_body_hash(const struct s3_call *call);
void myco__s3_cancel(struct s3_call *call); /* The callback is not called. */
/* These tell the responses of a proxy from those of the store. */
bool myco__s3_is_web_page(const struct myco_http_response *response);
bool myco__s3_has_store_header(const struct myco_http_response *response);
#define S3_FOREIGN_RESPONSE "the response is not from the object store: check the endpoint"
/* Appends the key with the store's prefix, and a terminating zero. */
void myco__s3_full_key(const struct s3_store *store, const char *key, struct myco_buf *out);

/* A multipart upload. It borrows the bytes until it ends. */
struct s3_upload;
struct s3_upload *myco__s3_upload(struct s3_store *store, const char *key, struct myco_slice bytes,
    const char *hash, myco_object_cb cb, void *data);
void myco__s3_upload_cancel(struct s3_upload *upload); /* The callback is not called. */
