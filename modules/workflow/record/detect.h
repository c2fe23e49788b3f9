/* Detects an input's encoding and format and, for a table, its separator, header, date order and
 * decimal separator. Feed it the raw input from the first byte on. It usually needs 64 KiB, and
 * reads further only if a later row could resolve an ambiguity. Other inputs are never evidence. */
#pragma once

#include "record/character_encoding.h"
#include "record/option.h"

struct rec_sniffer;

struct rec_detected_format {
    const char *format;         /* For rec_format_find(); NULL if there is no record yet. */
    struct rec_options options; /* The options to pass to the format's parser. */
    char encoding_name[REC_ENCODING_NAME_MAX]; /* The encoding to set on the batch. */
    uint64_t start_offset, lines;     /* The first record's offset, and the lines before it. */
    const char *date_order, *decimal; /* As detected, such as "dmy" and ","; or NULL. */
    char description[256];            /* "UTF-16LE, separator ;, header in row 1" */
};

struct rec_sniffer_input {
    const char *name;         /* The file name, whose extension is a hint; or NULL. */
    struct rec_options given; /* The user's options, such as format and encoding. */
    bool cannot_reread;       /* The input cannot be reread, so use only its first bytes. */
};

/* Creates a format detector. The data in `input` must outlive it. EINVAL: an option is bad. */
int rec_sniffer_new(
    struct rec_sniffer **sniffer, const struct rec_sniffer_input *input, struct myco_err *err);
void rec_sniffer_free(struct rec_sniffer *sniffer);
/* Supplies the next bytes of the input. Returns true if format detection needs more. */
bool rec_sniffer_feed(struct rec_sniffer *sniffer, struct myco_slice bytes, bool is_eof);
/* Returns the result after the last feed; its pointers are valid until the sniffer is freed. Fails
 * with EINVAL if the input is ambiguous, and `err` then names the rows and the option to set. */
int rec_sniffer_result(
    struct rec_sniffer *sniffer, struct rec_detected_format *detection, struct myco_err *err);
