/* The `s3:` driver: Signature V4 over any HTTP client (curl/http.h). It uses only what
 * S3-compatible stores have in common: PUT (with If-None-Match: * for put-if-absent), GET with
 * ranges, DELETE, ListObjectsV2 and multipart uploads.
 *
 * While the store is busy or unreachable (5xx, 429, SlowDown, timeouts), a request is retried up to
 * `max_attempts` times, with exponential backoff and jitter. Clock skew, a wrong region and expired
 * credentials are each corrected once per request. Downloads are verified with a checksum. */
#pragma once

#include "curl/http.h"
#include "object/object.h"
#include "s3/signature_v4.h"

/* The part size of multipart uploads, which are used for larger puts, except put-if-absent. */
#define MYCO_S3_PART_SIZE (8u * 1024 * 1024)

struct myco_s3_options {
    struct myco_http *http; /* must outlive the store */
    const char *endpoint;   /* such as "https://s3.example.com"; NULL for Amazon */
    const char *bucket;
    const char *prefix; /* for all keys, without surrounding slashes; may be "" */
    const char *region;
    bool path_style;       /* puts the bucket in the path; implied by a dotted name or an IP */
    unsigned max_attempts; /* default: 6 */
    unsigned timeout_ms;   /* longest inactivity in one attempt; default: 30,000 */
    unsigned requests_max; /* unfinished operations before EFULL; default: 1,024 */
    /* Provides credentials, which the store then owns. It is called when the store opens, before
     * they expire, and when the server rejects them. It must not block: while a refresh is in
     * progress, it fails with EBUSY, and the store then opens without credentials. */
    int (*credentials)(struct myco_s3_credentials *out, struct myco_err *err, void *data);
    void *credentials_data;
};

/* Opens a store, which the caller closes with ops->close. Copies the strings. Fails with EINVAL for
 * an invalid option, or with the error of `credentials`. */
int myco_s3_store_open(struct myco_env *env, const struct myco_s3_options *options,
    struct myco_object_store **store, struct myco_err *err);
