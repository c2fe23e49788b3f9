/* Text as JSON writes it, there and back. */
#include "record/json_string.h"

#include <string.h>

static const char *short_escape(uint8_t byte)
{
    switch (byte) {
    case '"': return "\\\"";
    case '\\': return "\\\\";
    case '\n': return "\\n";
    case '\t': return "\\t";
    case '\r': return "\\r";
    default: return NULL;
    }
}

void rec_escape(struct myco_buf *out, struct myco_slice plain)
{
    const uint8_t *bytes = plain.data;
    size_t from = 0;
    for (size_t i = 0; i < plain.size; i++) {
        if (bytes[i] >= 0x20 && bytes[i] != '"' && bytes[i] != '\\') continue;
        myco_buf_bytes(out, bytes + from, i - from);
        from = i + 1;
        const char *known = short_escape(bytes[i]);
        if (known)
            myco_buf_bytes(out, known, 2);
        else
            myco_buf_printf(out, "\\u%04x", bytes[i]);
    }
    myco_buf_bytes(out, bytes + from, plain.size - from);
}

void rec_base64(struct myco_buf *out, struct myco_slice bytes)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const uint8_t *at = bytes.data;
    for (size_t left = bytes.size; left; at += 3) {
        size_t count = left < 3 ? left : 3;
        uint32_t bits =
            (uint32_t)at[0] << 16 | (count > 1 ? at[1] << 8 : 0) | (count > 2 ? at[2] : 0);
        char four[4] = {
            digits[bits >> 18], digits[bits >> 12 & 63], digits[bits >> 6 & 63], digits[bits & 63]};
        memset(four + 1 + count, '=', 3 - count);
        myco_buf_bytes(out, four, 4);
        left -= count;
    }
}

static unsigned hex4(const uint8_t *at)
{
    unsigned value = 0;
    for (int i = 0; i < 4; i++) {
        unsigned digit = at[i] <= '9' ? at[i] - '0' : (at[i] | 32) - 'a' + 10;
        value = value * 16 + digit;
    }
    return value;
}

static uint8_t *put_utf8(uint8_t *out, unsigned point)
{
    if (point < 0x80) {
        *out++ = (uint8_t)point;
    } else if (point < 0x800) {
        *out++ = (uint8_t)(0xc0 | point >> 6);
        *out++ = (uint8_t)(0x80 | (point & 0x3f));
    } else if (point < 0x10000) {
        *out++ = (uint8_t)(0xe0 | point >> 12);
        *out++ = (uint8_t)(0x80 | (point >> 6 & 0x3f));
        *out++ = (uint8_t)(0x80 | (point & 0x3f));
    } else {
        *out++ = (uint8_t)(0xf0 | point >> 18);
        *out++ = (uint8_t)(0x80 | (point >> 12 & 0x3f));
        *out++ = (uint8_t)(0x80 | (point >> 6 & 0x3f));
        *out++ = (uint8_t)(0x80 | (point & 0x3f));
    }
    return out;
}

/* *at is behind the `u`; a pair of surrogates is one point. */
static unsigned read_point(const uint8_t **at, const uint8_t *end)
{
    unsigned point = hex4(*at);
    *at += 4;
    if (point < 0xd800 || point > 0xdfff) return point;
    if (point < 0xdc00 && end - *at >= 6 && (*at)[0] == '\\' && (*at)[1] == 'u') {
        unsigned low = hex4(*at + 2);
        if (low >= 0xdc00 && low <= 0xdfff) {
            *at += 6;
            return 0x10000 + ((point - 0xd800) << 10) + (low - 0xdc00);
        }
    }
    return 0xfffd;
}

size_t rec_unescape(uint8_t *out, struct myco_slice escaped)
{
    static const char letters[] = "bfnrt", bytes[] = "\b\f\n\r\t";
    const uint8_t *at = escaped.data, *end = at + escaped.size;
    uint8_t *to = out;
    while (at < end) {
        if (*at != '\\') {
            *to++ = *at++;
            continue;
        }
        uint8_t which = at[1];
        at += 2;
        const char *letter = memchr(letters, which, sizeof letters - 1);
        if (which == 'u')
            to = put_utf8(to, read_point(&at, end));
        else
            *to++ = letter ? (uint8_t)bytes[letter - letters] : which;
    }
    return (size_t)(to - out);
}

#define HIGH_BITS 0x8080808080808080

size_t rec_ascii_size(const uint8_t *bytes, size_t size)
{
    typedef uint64_t words __attribute__((vector_size(16), aligned(1)));
    size_t i = 0;
    for (; i + 8 * sizeof(words) <= size; i += 8 * sizeof(words)) {
        const words *at = (const words *)(bytes + i);
        words all = at[0] | at[1] | at[2] | at[3] | at[4] | at[5] | at[6] | at[7];
        if ((all[0] | all[1]) & HIGH_BITS) break;
    }
    for (uint64_t word; i + sizeof word <= size; i += sizeof word) {
        memcpy(&word, bytes + i, sizeof word);
        if (word & HIGH_BITS) break;
    }
    while (i < size && bytes[i] < 0x80) i++;
    return i;
}

/* Of one letter beyond ASCII; 0: it is wrong. */
static size_t letter_size(const uint8_t *at, size_t left)
{
    uint8_t first = at[0];
    size_t size = first >= 0xc2 && first <= 0xdf   ? 2
                  : (first & 0xf0) == 0xe0         ? 3
                  : first >= 0xf0 && first <= 0xf4 ? 4
                                                   : 0;
    if (!size || left < size) return 0;
    uint8_t least = first == 0xe0 ? 0xa0 : first == 0xf0 ? 0x90 : 0x80;
    uint8_t most = first == 0xed ? 0x9f : first == 0xf4 ? 0x8f : 0xbf;
    if (at[1] < least || at[1] > most) return 0;
    for (size_t i = 2; i < size; i++)
        if ((at[i] & 0xc0) != 0x80) return 0;
    return size;
}

size_t rec_utf8_size(const uint8_t *bytes, size_t size)
{
    for (size_t i = 0;;) {
        i += rec_ascii_size(bytes + i, size - i);
        if (i == size) return size;
        size_t letter = letter_size(bytes + i, size - i);
        if (!letter) return i;
        i += letter;
    }
}

bool rec_is_utf8(const uint8_t *bytes, size_t size)
{
    return rec_utf8_size(bytes, size) == size;
}
