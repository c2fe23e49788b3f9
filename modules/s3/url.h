/* Parses S3 URLs (s3://BUCKET/PREFIX?NAME=VALUE&…). */
#pragma once

#include "base/err.h"
#include "s3/signature_v4.h"

#define MYCO_S3_LISTED_OBJECTS_MAX 1000000u /* objects in one listing */
#define MYCO_S3_PAGES_MAX          10000u /* per listing; a store may return empty pages endlessly */

struct myco_s3_url {
    char *bucket, *prefix;
    char *endpoint, *region, *profile, *ca; /* NULL if not set */
    bool path_style;
    unsigned signature_choice; /* 0 for V4; 1 for V2, which needs modules/s3-libs3 */
    bool single_writer;
    uint64_t timeout_ms;
    uint32_t max_attempts;
};
/* Parses a URL. Fails with EINVAL and an explanation. */
int myco_s3_url_parse(const char *text, struct myco_s3_url *url, struct myco_err *err);
void myco_s3_url_release(struct myco_s3_url *url);

/* Returns Amazon's domain for a region, which depends on its AWS partition. */
const char *myco_s3_domain(const char *region);
