/* Parses an S3 URL and the options in its query string. */
#include <string.h>

#include "base/mem.h"
#include "base/option.h"
#include "base/parse_units.h"
#include "platform/text.h"
#include "s3/url.h"

#define URL_FIELD(field) MYCO_OPTION_AT(struct myco_s3_url, field)

static const struct myco_option s3_options[] = {
    {"endpoint", MYCO_OPTION_TEXT, URL_FIELD(endpoint), .value_hint = "URL",
        .doc = "URL of an S3-compatible server other than Amazon S3."},
    {"region", MYCO_OPTION_TEXT, URL_FIELD(region), .doc = "Region of the bucket."},
    {"path_style", MYCO_OPTION_BOOL, URL_FIELD(path_style), .default_text = "false",
        .doc = "Puts the bucket name in the URL path instead of the host name."},
    {"profile", MYCO_OPTION_TEXT, URL_FIELD(profile),
        .doc = "Profile to use from the AWS credentials file."},
    {"ca", MYCO_OPTION_TEXT, URL_FIELD(ca), .value_hint = "FILE",
        .doc = "CA certificates to trust instead of the system's."},
    {"timeout", MYCO_OPTION_DURATION, URL_FIELD(timeout_ms), .default_text = "30s", .min = 100,
        .max = 3600000,
        .doc = "How long a request can go without transferring data before the attempt times out."},
    {"attempts", MYCO_OPTION_U64, URL_FIELD(max_attempts), .default_text = "6", .min = 1,
        .max = 100, .doc = "Maximum attempts per request when the store is busy or unreachable."},
    {"signature", MYCO_OPTION_CHOICE, URL_FIELD(signature_choice), .choices = "v4,v2",
        .default_text = "v4",
        .doc = "Version of the AWS request signature. Use v2 only for older stores; it requires "
               "the libs3 library."},
    {"single_writer", MYCO_OPTION_BOOL, URL_FIELD(single_writer), .default_text = "false",
        .doc = "Your confirmation that only one node writes to the object store. Required for "
               "signature=v2."},
    {0}};

static int set_option(struct myco_s3_url *url, char *pair, struct myco_err *err)
{
    char *value = strchr(pair, '=');
    if (value == NULL || !myco_percent_decode(value + 1))
        return myco_err(
            err, MYCO_EINVAL, "the URL parameter '%s' must have the form NAME=VALUE", pair);
    *value++ = '\0';
    return myco_options_set(s3_options, url, pair, value, err);
}

static int parse_in_place(char *text, struct myco_s3_url *url, struct myco_err *err)
{
    char *query = strchr(text, '?');
    if (query != NULL) *query++ = '\0';
    char *prefix = strchr(text, '/');
    if (prefix != NULL) *prefix++ = '\0';
    if (prefix != NULL && prefix[0] && prefix[strlen(prefix) - 1] == '/')
        prefix[strlen(prefix) - 1] = '\0';
    if (text[0] == '\0')
        return myco_err(err, MYCO_EINVAL, "the URL must have the form s3://BUCKET/PREFIX");
    url->bucket = myco_strdup(text);
    url->prefix = myco_strdup(prefix != NULL ? prefix : "");
    int rc = 0;
    char *query_rest = query;
    for (char *pair;
         rc == 0 && query_rest != NULL && (pair = myco_strsep(&query_rest, "&")) != NULL;)
        if (*pair) rc = set_option(url, pair, err);
    return rc;
}

int myco_s3_url_parse(const char *text, struct myco_s3_url *url, struct myco_err *err)
{
    memset(url, 0, sizeof(*url));
    myco_options_set_defaults(s3_options, url);
    char *url_copy = myco_strdup(strncmp(text, "s3://", 5) == 0 ? text + 5 : "");
    int rc = parse_in_place(url_copy, url, err);
    myco_free(url_copy);
    if (rc) myco_s3_url_release(url);
    return rc;
}

void myco_s3_url_release(struct myco_s3_url *url)
{
    myco_free(url->bucket);
    myco_free(url->prefix);
    url->bucket = url->prefix = NULL;
    myco_options_release(s3_options, url);
}
