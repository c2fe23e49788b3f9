/* Parses the XML responses of S3: errors, listings and single elements. */
#pragma once

#include "object/object.h"

#define MYCO_S3_XML_TEXT_LENGTH_MAX 1024

struct myco_s3_error {
    char code[64]; /* such as "SlowDown"; empty if the document is not an error */
    char message[256];
    char region[64]; /* the bucket's region, if the server reports it */
};
void myco_s3_read_error(struct myco_slice xml, struct myco_s3_error *error);

/* Returns whether the XML is a complete document whose root element has this name. */
bool myco_s3_is_document(struct myco_slice xml, const char *name);

/* The objects of all pages so far. It owns their keys, which include the store's prefix. */
struct myco_s3_listing {
    struct myco_object_info *infos;
    size_t count, capacity;
    char next_token[MYCO_S3_XML_TEXT_LENGTH_MAX + 1]; /* empty after the last page */
    bool is_truncated;
};
/* Appends one page to the listing. Fails with EPROTO if the XML is not a valid listing. */
int myco_s3_read_listing(struct myco_slice xml, struct myco_s3_listing *listing);
void myco_s3_listing_free(struct myco_s3_listing *listing);

/* Copies the text of the first element with this name. Returns false if missing or too long. */
bool myco_s3_read_element(struct myco_slice xml, const char *name, char *text, size_t size);

/* Like myco_s3_read_element(), for a text of any length. Returns a new string, or NULL. */
char *myco_s3_copy_element(struct myco_slice xml, const char *name);

/* Calls `on_element` for each element with one of the NULL-terminated `names`, in document order.
 * Returns false if the document is incomplete or a text is too long. */
bool myco_s3_each_element(struct myco_slice xml, const char *const *names,
    void (*on_element)(const char *name, const char *text, void *data), void *data);
