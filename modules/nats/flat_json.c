/* See flat_json.h. */
#include "nats/flat_json.h"

#include <stdlib.h>
#include <string.h>

#include "base/buf.h"
#include "base/err.h"

static void skip_space(struct myco_reader *in)
{
    while (in->at < in->end && *in->at && strchr(" \t\r\n", *in->at)) in->at++;
}

static bool take(struct myco_reader *in, const char *token)
{
    size_t size = strlen(token);
    skip_space(in);
    if (myco_read_left(in) < size || memcmp(in->at, token, size) != 0) return false;
    in->at += size;
    return true;
}

/* Returns 0 unless the escape stands for an ASCII character. Go writes ">" as \u003e. */
static uint8_t read_escape(struct myco_reader *in)
{
    uint8_t byte = myco_read_u8(in);
    if (byte != 'u') return byte == '"' || byte == '\\' || byte == '/' ? byte : 0;
    char digits[5] = "";
    for (int i = 0; i < 4; i++) digits[i] = (char)myco_read_u8(in);
    unsigned long code =
        strspn(digits, "0123456789abcdefABCDEF") == 4 ? strtoul(digits, NULL, 16) : 0;
    return code < 128 ? (uint8_t)code : 0;
}

/* Accepts only printable ASCII, so that an error can quote a name in a status line. */
static bool read_text(struct myco_reader *in, char *text, size_t capacity)
{
    size_t size = 0;
    if (!take(in, "\"")) return false;
    for (uint8_t byte; (byte = myco_read_u8(in)) != '"'; text[size++] = (char)byte) {
        if (byte == '\\') byte = read_escape(in);
        if (byte < ' ' || byte > '~' || size == capacity - 1) return false;
    }
    text[size] = 0;
    return true;
}

static bool read_number(struct myco_reader *in, uint64_t *number, uint64_t if_negative)
{
    *number = take(in, "true");
    if (*number) return true;
    bool is_negative = take(in, "-");
    const uint8_t *first = in->at;
    for (; in->at < in->end && *in->at >= '0' && *in->at <= '9'; in->at++) {
        uint64_t digit = (uint64_t)(*in->at - '0');
        if (*number > (INT64_MAX - digit) / 10) return false;
        *number = *number * 10 + digit;
    }
    if (is_negative) *number = if_negative;
    return in->at > first;
}

static int malformed(struct myco_err *err)
{
    return myco_err(err, MYCO_EINVAL, "expected a JSON object of integers, booleans and strings");
}

static int read_field(
    struct myco_reader *in, const struct nats_json_field *field, struct myco_err *err)
{
    char name[80];
    if (!read_text(in, name, sizeof name) || !take(in, ":")) return malformed(err);
    if (take(in, "0") || take(in, "false") || take(in, "null") || take(in, "\"\"")) return 0;
    while (field->name && strcmp(name, field->name) != 0) field++;
    if (!field->name) return myco_err(err, MYCO_EINVAL, "the field %s is not supported", name);
    if (field->number && !read_number(in, field->number, field->if_negative))
        return myco_err(err, MYCO_EINVAL, "%s must be an integer or a boolean", name);
    if (!field->number && !read_text(in, field->text, field->capacity))
        return myco_err(err, MYCO_EINVAL, "%s must be a string of at most %zu ASCII characters",
            name, field->capacity - 1);
    return 0;
}

int nats_read_flat_json(
    struct myco_slice text, const struct nats_json_field *fields, struct myco_err *err)
{
    struct myco_reader in = myco_reader(text.data, text.size);
    if (take(&in, "{") && !take(&in, "}")) {
        do {
            if (read_field(&in, fields, err)) return MYCO_EINVAL;
        } while (take(&in, ","));
        if (!take(&in, "}")) return malformed(err);
    }
    skip_space(&in);
    return myco_read_done(&in) ? 0 : malformed(err);
}
