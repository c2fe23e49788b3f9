/* Escapes and unescapes JSON strings. */
#pragma once

#include "base/buf.h"
#include "base/json_reader.h"

/* Appends the escaped text without quotes. Does not validate UTF-8, because the parsers do. */
void rec_json_escape(struct myco_buf *out, struct myco_slice plain);
/* Like rec_json_escape(), but adds the quotes. */
void rec_json_quote(struct myco_buf *out, struct myco_slice plain);
void rec_write_hex(struct myco_buf *out, struct myco_slice bytes);
void rec_write_base64(struct myco_buf *out, struct myco_slice bytes);
/* Decodes base64 into `out`, which must be as large as the text. Returns the size, or -1. */
int64_t rec_read_base64(uint8_t *out, struct myco_slice text);
/* Returns the value of a base64 digit, or -1. */
static inline int rec_base64_digit(uint8_t c)
{
    if (c >= 'A' && c <= 'Z') return c - 'A';
    if (c >= 'a' && c <= 'z') return c - 'a' + 26;
    if (c >= '0' && c <= '9') return c - '0' + 52;
    return c == '+' ? 62 : c == '/' ? 63 : -1;
}

static inline bool rec_is_space(uint8_t byte)
{
    return byte == ' ' || byte == '\t' || byte == '\r' || byte == '\n';
}

/* Unescapes validated text into `out`, which must be as large as the input, and returns the new
 * size. An unpaired surrogate becomes U+FFFD. */
static inline size_t rec_json_unescape(uint8_t *out, struct myco_slice escaped)
{
    return myco_json_unescape(out, escaped, true);
}
