/* The formats in which the step `parse` can read a string inside a record. */
#pragma once

#include "record/option.h"

/* The parsing functions return NULL on success. On failure, they leave the row unchanged and return
 * a message that is valid until the next call. `text` is an unescaped cell. */
struct rec_text_parser {
    /* Parses the text into the row's fields. NULL for formats that yield a single value. */
    const char *(*parse_fields)(struct rec_text_parser *parser, struct rec_batch *batch,
        struct rec_row *row, struct rec_cell text);
    /* Parses the text as one value. If this function is NULL, the value is a map of all fields. */
    const char *(*parse_value)(struct rec_text_parser *parser, struct rec_batch *batch,
        struct rec_cell text, struct rec_cell *value);
    /* Returns whether this text has fields. If this is NULL, every text has. */
    bool (*has_fields)(const struct rec_batch *batch, struct rec_cell text);
    void (*free)(struct rec_text_parser *parser); /* Also frees the parser itself. */
};

struct rec_text_parser_kind {
    const char *name;
    /* The caller frees any parser that this function stores, even if it fails. */
    int (*create)(struct rec_text_parser **parser, struct rec_keys *keys,
        struct rec_options options, struct myco_err *err);
};

extern const struct rec_text_parser_kind rec_parse_json, rec_parse_csv, rec_parse_time,
    rec_parse_logfmt, rec_parse_syslog, rec_parse_access, rec_parse_pattern;
