/* Parses option values: durations ("200ms", "30d"), sizes ("64KiB"), numbers and booleans. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "mycorrizal.h"
#include "platform/optional_result.h"

#define MYCO_QUANTITY_TEXT_SIZE 24

/* Parses a duration in ms, s (the default), m, h, d or w. "1.5s" is valid, but "1.5ms" is not. */
int myco_parse_duration(const char *text, uint64_t *ms, struct myco_err *err);
/* Parses a size. A bare number is bytes. The units, in upper or lower case, are B KiB MiB GiB TiB,
 * KB MB GB TB (powers of 1,000), and k m g t (short for KiB MiB GiB TiB). */
int myco_parse_size(const char *text, uint64_t *bytes, struct myco_err *err);
/* These format a value in the largest unit that divides it, such as "90s", and return `text`. */
const char *myco_format_duration(uint64_t ms, char text[MYCO_QUANTITY_TEXT_SIZE]);
const char *myco_format_size(uint64_t bytes, char text[MYCO_QUANTITY_TEXT_SIZE]);
int myco_parse_u64(const char *text, uint64_t *value, struct myco_err *err);
/* Accepts true, false, yes, no, on, off, 1 and 0. */
int myco_parse_bool(const char *text, bool *value, struct myco_err *err);
/* Percent-decodes in place. Returns false for an invalid escape or an encoded NUL. */
bool myco_percent_decode(char *text);
/* Decodes the last query parameter `name`. Returns false if it is absent, malformed or too long. */
bool myco_url_parameter(const char *url, const char *name, char *value, size_t size);
/* Copies at most size - 1 bytes, and a terminator. Returns false if it truncated the string, which
 * a caller may ignore for a message, or for a name whose length has been checked. */
MYCO_OPTIONAL_RESULT bool myco_text_copy(char *to, size_t size, const char *from);
