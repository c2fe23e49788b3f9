/* Masks email addresses, payment card numbers and IP addresses in strings. See redact.h. */
#include "record/redact.h"

#include <ctype.h>
#include <string.h>

#include "platform/address.h"
#include "record/simd_scan.h"

/* Each mask_*() function checks for one kind of data at `pos`. If it matches, the function writes
 * the replacement and returns the length of the match. Otherwise it returns 0. */

static inline void append_bytes(uint8_t **out, const void *bytes, size_t size)
{
    *out = rec_copy_padded(*out, bytes, size);
}

/* In an email address, CHAR_LOCAL is invalid after the @, and CHAR_INNER at a domain's ends. */
enum { CHAR_WORD = 1, CHAR_LOCAL = 2, CHAR_INNER = 3 };
static const uint8_t char_classes[256] = {['0' ... '9'] = CHAR_WORD,
    ['A' ... 'Z'] = CHAR_WORD,
    ['a' ... 'z'] = CHAR_WORD,
    [0x80 ... 0xff] = CHAR_WORD,
    ['.'] = CHAR_INNER,
    ['_'] = CHAR_LOCAL,
    ['-'] = CHAR_INNER,
    ['+'] = CHAR_LOCAL,
    ['%'] = CHAR_LOCAL};

/* Masks ada@example.com as a***@example.com. */
static size_t mask_email(const uint8_t *pos, const uint8_t *end, uint8_t **out)
{
    const uint8_t *at_sign = rec_skip_word_chars(pos, end);
    while (at_sign < end && char_classes[*at_sign] == CHAR_LOCAL)
        at_sign = rec_skip_word_chars(at_sign + 1, end);
    if (at_sign == pos || at_sign == end || *at_sign != '@') return 0;
    const uint8_t *match_end = rec_skip_word_chars(at_sign + 1, end);
    while (char_classes[match_end[-1]] == CHAR_INNER) match_end--;
    if (char_classes[at_sign[1]] != CHAR_WORD ||
        rec_scan_byte(at_sign, match_end, '.') == match_end)
        return 0;
    const uint8_t *first_character_end = pos + 1;
    while (first_character_end < at_sign && (*first_character_end & 0xc0) == 0x80)
        first_character_end++;
    append_bytes(out, pos, (size_t)(first_character_end - pos));
    memcpy(*out, "***", 3);
    *out += 3;
    append_bytes(out, at_sign, (size_t)(match_end - at_sign));
    return (size_t)(match_end - pos);
}

static bool is_card_number(const uint8_t *digits, size_t count)
{
    unsigned luhn_sum = 0;
    for (size_t i = 0; i < count; i++) {
        unsigned digit = digits[count - 1 - i] - '0';
        if (i % 2) digit = digit > 4 ? 2 * digit - 9 : 2 * digit;
        luhn_sum += digit;
    }
    return count >= 13 && luhn_sum % 10 == 0;
}

/* Masks 4111 1111 1111 1111 as **** **** **** 1111. */
static size_t mask_card(const uint8_t *pos, const uint8_t *end, uint8_t **out)
{
    uint8_t digits[19];
    size_t digit_count = 0, seen = 0;
    const uint8_t *next = pos, *match_end = pos;
    while (next < end) {
        if (isdigit(*next)) {
            if (digit_count == sizeof digits) return 0;
            digits[digit_count++] = *next++;
            match_end = next;
        } else if ((*next == ' ' || *next == '-') && next == match_end && next > pos) {
            next++;
        } else {
            break;
        }
    }
    if (!is_card_number(digits, digit_count) || (match_end < end && isalpha(*match_end))) return 0;
    for (const uint8_t *byte = pos; byte < match_end; byte++) {
        bool hidden = isdigit(*byte) && seen++ < digit_count - 4;
        *(*out)++ = hidden ? '*' : *byte;
    }
    return (size_t)(match_end - pos);
}

/* Masks 192.168.1.7 as 192.168.1.0, and 2001:db8:1:2::7 as 2001:db8:1::. */
static size_t mask_ip(const uint8_t *pos, const uint8_t *end, uint8_t **out)
{
    char text[MYCO_OS_IP_TEXT_MAX + 1];
    size_t match_size = 0;
    while (pos + match_size < end && match_size < MYCO_OS_IP_TEXT_MAX &&
           (isxdigit(pos[match_size]) || pos[match_size] == ':' || pos[match_size] == '.'))
        match_size++;
    if (pos + match_size < end && isalnum(pos[match_size])) return 0;
    while (match_size &&
           (pos[match_size - 1] == '.' ||
               (pos[match_size - 1] == ':' && (match_size < 2 || pos[match_size - 2] != ':'))))
        match_size--;
    memcpy(text, pos, match_size);
    text[match_size] = '\0';
    uint8_t address[16];
    int family = match_size && memchr(text, ':', match_size) ? 6 : 4;
    if (match_size < 3 || !myco_os_ip_parse(family, text, address)) return 0;
    if (family == 4)
        address[3] = 0;
    else
        memset(address + 6, 0, 10);
    myco_os_ip_text(family, address, text);
    memcpy(*out, text, strlen(text));
    *out += strlen(text);
    return match_size;
}

static const char *const kind_names[] = {"all", "email", "card", "ip"};
enum {
    KIND_EMAIL = 2,
    KIND_CARD = 4,
    KIND_IP = 8,
    KIND_COUNT = sizeof kind_names / sizeof *kind_names
};

static __attribute__((noinline)) size_t mask_card_or_ip(
    uint32_t kinds, const uint8_t *pos, const uint8_t *end, uint8_t **out)
{
    size_t size = kinds & KIND_CARD ? mask_card(pos, end, out) : 0;
    return !size && kinds & KIND_IP ? mask_ip(pos, end, out) : size;
}

static size_t mask_next_match(uint32_t kinds, const uint8_t *pos, const uint8_t *end, uint8_t **out)
{
    size_t match_size = kinds & KIND_EMAIL ? mask_email(pos, end, out) : 0;
    if (match_size || !(kinds & (KIND_CARD | KIND_IP))) return match_size;
    uint8_t *dest = *out; /* Passing a copy lets the compiler keep *out in a register. */
    match_size = mask_card_or_ip(kinds, pos, end, &dest);
    *out = dest;
    return match_size;
}

static size_t write_redacted(uint32_t kinds, struct myco_slice text, uint8_t *out)
{
    const uint8_t *pos = text.data, *end = pos + text.size;
    uint8_t *dest = out;
    for (bool in_word = false; pos < end;) { /* A match cannot start in the middle of a word. */
        size_t size = in_word ? 0 : mask_next_match(kinds, pos, end, &dest);
        pos += size;
        if (size) continue;
        in_word = char_classes[*pos] == CHAR_WORD;
        *dest++ = *pos++;
    }
    return (size_t)(dest - out);
}

uint32_t rec_redact_kind_bit_by_name(struct myco_slice name)
{
    for (uint32_t i = 0; i < KIND_COUNT; i++)
        if (rec_text_equals(name, kind_names[i])) return 1u << i;
    return 0;
}

void rec_redact(struct rec_batch *batch, struct rec_cell *value, uint32_t kinds)
{
    struct rec_cell converted;
    const struct rec_cell *text = value;
    if (!kinds || kinds & REC_REDACT_ALL) {
        *value = rec_copy_string(batch, myco_str("***"));
        return;
    }
    if (!rec_is_plain_text(value)) {
        converted = rec_cell_to_text(batch, *value);
        text = &converted;
    }
    uint8_t *out = rec_batch_reserve(batch, 2 * text->size + 32);
    if (!out) return;
    size_t redacted_size = write_redacted(kinds, rec_cell_text(batch, *text), out);
    if (redacted_size == text->size && memcmp(out, batch->data + text->offset, redacted_size) == 0)
        return;
    bool is_bytes = value->type == REC_BYTES; /* They need not be valid UTF-8. */
    *value = rec_commit_string(batch, redacted_size, text->flags & REC_JSON_SAFE);
    if (is_bytes) value->type = REC_BYTES;
}
