/* Escapes and unescapes JSON strings. */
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

void rec_json_escape(struct myco_buf *out, struct myco_slice plain)
{
    const uint8_t *bytes = plain.data;
    size_t run_start = 0;
    for (size_t i = 0; i < plain.size; i++) {
        if (bytes[i] >= 0x20 && bytes[i] != '"' && bytes[i] != '\\') continue;
        myco_buf_bytes(out, bytes + run_start, i - run_start);
        run_start = i + 1;
        const char *escape = short_escape(bytes[i]);
        if (escape)
            myco_buf_bytes(out, escape, 2);
        else
            myco_buf_printf(out, "\\u%04x", bytes[i]);
    }
    myco_buf_bytes(out, bytes + run_start, plain.size - run_start);
}

void rec_write_base64(struct myco_buf *out, struct myco_slice bytes)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const uint8_t *pos = bytes.data;
    for (size_t remaining = bytes.size; remaining; pos += 3) {
        size_t count = remaining < 3 ? remaining : 3;
        uint32_t bits =
            (uint32_t)pos[0] << 16 | (count > 1 ? pos[1] << 8 : 0) | (count > 2 ? pos[2] : 0);
        char quad[4] = {
            digits[bits >> 18], digits[bits >> 12 & 63], digits[bits >> 6 & 63], digits[bits & 63]};
        memset(quad + 1 + count, '=', 3 - count);
        myco_buf_bytes(out, quad, 4);
        remaining -= count;
    }
}

void rec_json_quote(struct myco_buf *out, struct myco_slice plain)
{
    myco_buf_u8(out, '"');
    rec_json_escape(out, plain);
    myco_buf_u8(out, '"');
}

void rec_write_hex(struct myco_buf *out, struct myco_slice bytes)
{
    static const char digits[] = "0123456789abcdef";
    const uint8_t *source = bytes.data;
    if (!myco_buf_reserve(out, 2 * bytes.size)) return;
    for (size_t i = 0; i < bytes.size; i++) {
        out->data[out->size++] = (uint8_t)digits[source[i] >> 4];
        out->data[out->size++] = (uint8_t)digits[source[i] & 15];
    }
}

int64_t rec_read_base64(uint8_t *out, struct myco_slice text)
{
    const uint8_t *digits = text.data;
    uint32_t bits = 0, bit_count = 0;
    int64_t size = 0;
    while (text.size && digits[text.size - 1] == '=') text.size--;
    for (size_t i = 0; i < text.size; i++) {
        int digit = rec_base64_digit(digits[i]);
        if (digit < 0) return -1;
        bits = bits << 6 | (uint32_t)digit;
        bit_count += 6;
        if (bit_count < 8) continue;
        bit_count -= 8;
        out[size++] = (uint8_t)(bits >> bit_count);
    }
    return bit_count == 6 ? -1 : size;
}
