/* Reads S3's XML with expat, and extracts the text of elements by name. External entities are never
 * followed, and expat bounds the expansion of internal ones. */
#include "s3/xml.h"

#include <ctype.h>
#include <expat.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/calendar.h"
#include "base/mem.h"

struct xml_document {
    XML_Parser parser;
    char text[MYCO_S3_XML_TEXT_LENGTH_MAX + 1]; /* of the current element */
    size_t text_size;
    struct myco_buf *full_text; /* If set, it also receives the text, without a limit. */
    bool too_long, out_of_memory;
    unsigned depth;
    void (*on_start)(struct xml_document *document, const char *name);
    void (*on_end)(struct xml_document *document, const char *name);
    void *data;
};

static const char *local_name(const char *name)
{
    const char *colon = strrchr(name, ':');
    return colon != NULL ? colon + 1 : name;
}

static void on_element_start(void *data, const char *name, const char **attributes)
{
    struct xml_document *document = data;
    (void)attributes;
    document->text_size = 0;
    document->too_long = false;
    document->depth++;
    if (document->on_start != NULL) document->on_start(document, local_name(name));
}

static void on_text(void *data, const char *bytes, int size)
{
    struct xml_document *document = data;
    if (document->full_text != NULL) myco_buf_bytes(document->full_text, bytes, (size_t)size);
    document->too_long |= (size_t)size > MYCO_S3_XML_TEXT_LENGTH_MAX - document->text_size;
    if (document->too_long) return;
    memcpy(document->text + document->text_size, bytes, (size_t)size);
    document->text_size += (size_t)size;
}

static void on_element_end(void *data, const char *name)
{
    struct xml_document *document = data;
    document->text[document->text_size] = '\0';
    if (document->on_end != NULL) document->on_end(document, local_name(name));
    document->text_size = 0;
    document->depth--;
}

/* Skips the white space that a server sends to keep the connection alive during slow operations. */
static struct myco_slice skip_leading_space(struct myco_slice xml)
{
    const char *text = xml.data;
    size_t space_count = 0;
    while (space_count < xml.size && isspace((unsigned char)text[space_count])) space_count++;
    return myco_bytes(text + space_count, xml.size - space_count);
}

static bool read_document(struct xml_document *document, struct myco_slice xml)
{
    xml = skip_leading_space(xml);
    if (xml.size == 0 || xml.size > INT32_MAX) return false;
    document->parser = XML_ParserCreate(NULL);
    if (document->parser == NULL) return false;
    XML_SetUserData(document->parser, document);
    XML_SetElementHandler(document->parser, on_element_start, on_element_end);
    XML_SetCharacterDataHandler(document->parser, on_text);
    bool ok = XML_Parse(document->parser, xml.data, (int)xml.size, 1) == XML_STATUS_OK;
    XML_ParserFree(document->parser);
    return ok && !document->out_of_memory;
}

static void on_error_element_end(struct xml_document *document, const char *name)
{
    struct myco_s3_error *error = document->data;
    if (document->depth != 2 || document->too_long) return;
    if (strcmp(name, "Code") == 0)
        snprintf(error->code, sizeof(error->code), "%.63s", document->text);
    if (strcmp(name, "Message") == 0)
        snprintf(error->message, sizeof(error->message), "%.255s", document->text);
    if (strcmp(name, "Region") == 0)
        snprintf(error->region, sizeof(error->region), "%.63s", document->text);
}

static void on_error_element_start(struct xml_document *document, const char *name)
{
    if (document->depth == 1 && strcmp(name, "Error") != 0)
        XML_StopParser(document->parser, XML_FALSE);
}

void myco_s3_read_error(struct myco_slice xml, struct myco_s3_error *error)
{
    struct xml_document document = {
        .on_start = on_error_element_start, .on_end = on_error_element_end, .data = error};
    memset(error, 0, sizeof(*error));
    if (!read_document(&document, xml)) memset(error, 0, sizeof(*error));
}

struct root_element_matcher {
    const char *name;
    bool is_match;
};

static void on_root_start(struct xml_document *document, const char *name)
{
    struct root_element_matcher *reader = document->data;
    if (document->depth == 1) reader->is_match = strcmp(name, reader->name) == 0;
}

bool myco_s3_is_document(struct myco_slice xml, const char *name)
{
    struct root_element_matcher reader = {name, false};
    struct xml_document document = {.on_start = on_root_start, .data = &reader};
    return read_document(&document, xml) && reader.is_match;
}

struct element_copy {
    const char *name;
    bool is_found;
    struct myco_buf text;
};

static void on_copied_element_start(struct xml_document *document, const char *name)
{
    struct element_copy *copy = document->data;
    if (copy->is_found || strcmp(name, copy->name) != 0) return;
    copy->is_found = true;
    document->full_text = &copy->text;
}

static void on_copied_element_end(struct xml_document *document, const char *name)
{
    (void)name;
    document->full_text = NULL;
}

char *myco_s3_copy_element(struct myco_slice xml, const char *name)
{
    struct element_copy copy = {.name = name};
    struct xml_document document = {
        .on_start = on_copied_element_start, .on_end = on_copied_element_end, .data = &copy};
    bool is_found = read_document(&document, xml) && copy.is_found;
    myco_buf_u8(&copy.text, 0);
    if (is_found && !copy.text.failed) return (char *)copy.text.data;
    myco_buf_free(&copy.text);
    return NULL;
}

struct listing_reader {
    struct myco_s3_listing *listing;
    bool has_root, is_invalid;
    struct myco_object_info item;
};

/* Parses a time such as "2009-10-12T17:50:30.000Z" to Unix milliseconds, or returns 0. */
static uint64_t parse_iso_time(const char *text)
{
    int64_t seconds;
    const char *after_seconds = myco_parse_iso_time(text, &seconds);
    if (after_seconds == NULL) return 0;
    unsigned fraction_ms = 0;
    if (*after_seconds == '.') sscanf(after_seconds, ".%3u", &fraction_ms);
    return seconds < 0 ? 0 : (uint64_t)seconds * 1000 + fraction_ms;
}

static bool add_listed_object(struct myco_s3_listing *listing, const struct myco_object_info *item)
{
    if (listing->count == listing->capacity) {
        size_t capacity = listing->capacity ? 2 * listing->capacity : 64;
        void *infos = myco_try_realloc(listing->infos, capacity * sizeof(*listing->infos));
        if (infos == NULL) return false;
        listing->infos = infos;
        listing->capacity = capacity;
    }
    listing->infos[listing->count++] = *item;
    return true;
}

static void on_listing_start(struct xml_document *document, const char *name)
{
    struct listing_reader *reader = document->data;
    if (document->depth == 1) reader->has_root = strcmp(name, "ListBucketResult") == 0;
    if (document->depth == 2 && strcmp(name, "Contents") == 0) {
        myco_free((void *)reader->item.key);
        memset(&reader->item, 0, sizeof(reader->item));
    }
}

static void on_item_field_end(struct xml_document *document, const char *name)
{
    struct listing_reader *reader = document->data;
    if (strcmp(name, "Key") == 0) {
        reader->is_invalid |= document->too_long;
        myco_free((void *)reader->item.key);
        reader->item.key = myco_strdup(document->text);
    }
    if (strcmp(name, "Size") == 0) reader->item.size = strtoull(document->text, NULL, 10);
    if (strcmp(name, "LastModified") == 0)
        reader->item.modified_ms = parse_iso_time(document->text);
}

static void on_listing_element_end(struct xml_document *document, const char *name)
{
    struct listing_reader *reader = document->data;
    struct myco_s3_listing *listing = reader->listing;
    if (document->depth == 3) on_item_field_end(document, name);
    if (document->depth != 2) return;
    if (strcmp(name, "Contents") == 0 && reader->item.key != NULL) {
        document->out_of_memory |= !add_listed_object(listing, &reader->item);
        if (!document->out_of_memory) reader->item.key = NULL;
    }
    if (strcmp(name, "IsTruncated") == 0)
        listing->is_truncated = strcmp(document->text, "true") == 0;
    if (strcmp(name, "NextContinuationToken") == 0) {
        reader->is_invalid |= document->too_long;
        memcpy(listing->next_token, document->text, document->text_size + 1);
    }
}

int myco_s3_read_listing(struct myco_slice xml, struct myco_s3_listing *listing)
{
    struct listing_reader reader = {.listing = listing};
    struct xml_document document = {
        .on_start = on_listing_start, .on_end = on_listing_element_end, .data = &reader};
    listing->is_truncated = false;
    listing->next_token[0] = '\0';
    bool ok = read_document(&document, xml);
    myco_free((void *)reader.item.key);
    bool lacks_token = listing->is_truncated && listing->next_token[0] == '\0';
    return ok && reader.has_root && !reader.is_invalid && !lacks_token ? 0 : MYCO_EPROTO;
}

void myco_s3_listing_free(struct myco_s3_listing *listing)
{
    for (size_t i = 0; i < listing->count; i++) myco_free((void *)listing->infos[i].key);
    myco_free(listing->infos);
    memset(listing, 0, sizeof(*listing));
}

bool myco_s3_read_element(struct myco_slice xml, const char *name, char *text, size_t size)
{
    char *copy = myco_s3_copy_element(xml, name);
    bool fits = copy != NULL && strlen(copy) < size;
    if (fits) memcpy(text, copy, strlen(copy) + 1);
    myco_free(copy);
    return fits;
}

struct elements_reader {
    const char *const *names;
    void (*on_element)(const char *name, const char *text, void *data);
    void *data;
    bool is_invalid;
};

static void on_any_element_end(struct xml_document *document, const char *name)
{
    struct elements_reader *reader = document->data;
    for (const char *const *wanted = reader->names; *wanted != NULL; wanted++) {
        if (strcmp(name, *wanted) != 0) continue;
        reader->is_invalid |= document->too_long;
        reader->on_element(name, document->text, reader->data);
    }
}

bool myco_s3_each_element(struct myco_slice xml, const char *const *names,
    void (*on_element)(const char *name, const char *text, void *data), void *data)
{
    struct elements_reader reader = {names, on_element, data, false};
    struct xml_document document = {.on_end = on_any_element_end, .data = &reader};
    return read_document(&document, xml) && !reader.is_invalid;
}
