/* See character_encoding.h. */
#include "record/character_encoding.h"

#include <stdio.h>
#include <string.h>

#include "base/utf8.h"

static const char *const encoding_names[REC_ENCODING_COUNT] = {"utf-8", "utf-16le", "utf-16be",
    "ascii", "utf-8/windows-1252", "windows-1252", "windows-1250", "windows-1251", "windows-1253",
    "windows-1254", "windows-1257", "koi8-r", "cp437", "cp850", "cp866", "macintosh"};

static const struct {
    const char *name;
    int encoding;
} encoding_aliases[] = {{"utf16", REC_UTF16_LE}, {"cp1252", REC_WINDOWS_1252},
    {"latin1", REC_WINDOWS_1252}, {"iso88591", REC_WINDOWS_1252}};

/* Lowercases an encoding name, and removes its dashes and underscores. */
static bool normalize_name(char normalized[REC_ENCODING_NAME_MAX], const char *name)
{
    size_t name_size = 0;
    for (; *name && *name != '+'; name++) {
        if (*name == '-' || *name == '_') continue;
        if (name_size + 1 == REC_ENCODING_NAME_MAX) return false;
        normalized[name_size++] = (char)(*name >= 'A' && *name <= 'Z' ? *name + 32 : *name);
    }
    normalized[name_size] = '\0';
    return true;
}

int rec_encoding_find(const char *name)
{
    char normalized[REC_ENCODING_NAME_MAX], known[REC_ENCODING_NAME_MAX];
    const char *suffix = strchr(name, '+');
    if (!normalize_name(normalized, name) || (suffix && strcmp(suffix, "+cr") != 0)) return -1;
    for (int i = 0; i < REC_ENCODING_COUNT; i++)
        if (normalize_name(known, encoding_names[i]) && strcmp(known, normalized) == 0)
            return i | (suffix ? REC_CR_LINE_ENDS : 0);
    for (size_t i = 0; i < sizeof encoding_aliases / sizeof *encoding_aliases; i++)
        if (strcmp(encoding_aliases[i].name, normalized) == 0)
            return encoding_aliases[i].encoding | (suffix ? REC_CR_LINE_ENDS : 0);
    return -1;
}

const char *rec_encoding_names(void)
{
    return "utf-8, utf-16le, utf-16be, windows-1250 to 1254 and 1257, koi8-r, cp437, cp850, cp866, "
           "macintosh";
}

void rec_encoding_name(int encoding, char text[REC_ENCODING_NAME_MAX])
{
    snprintf(text, REC_ENCODING_NAME_MAX, "%s%s", encoding_names[encoding & ~REC_CR_LINE_ENDS],
        encoding & REC_CR_LINE_ENDS ? "+cr" : "");
}

/* Detects UTF-16 by the zero bytes of its ASCII characters, which are all odd or all even. */
static int guess_utf16(const uint8_t *bytes, size_t size)
{
    size_t zero_counts[2] = {0, 0};
    for (size_t i = 0; i < size; i++) zero_counts[i % 2] += bytes[i] == 0;
    size_t min_zeros = size / 8 + 1;
    if (zero_counts[1] >= min_zeros && zero_counts[0] <= zero_counts[1] / 16) return REC_UTF16_LE;
    if (zero_counts[0] >= min_zeros && zero_counts[1] <= zero_counts[0] / 16) return REC_UTF16_BE;
    return REC_UTF8;
}

static bool is_partial_utf8(const uint8_t *bytes, size_t size)
{
    size_t full_size = *bytes >= 0xf0 ? 4 : *bytes >= 0xe0 ? 3 : 2;
    for (size_t i = 1; i < size; i++)
        if ((bytes[i] & 0xc0) != 0x80) return false;
    return *bytes >= 0xc2 && *bytes < 0xf5 && size < full_size;
}

static bool is_letter(uint8_t byte)
{
    return ((byte | 32) >= 'a' && (byte | 32) <= 'z') || byte >= 0xc0;
}

static bool is_one_of(uint8_t byte, const char *bytes)
{
    return byte && strchr(bytes, byte);
}

/* Returns whether this byte is plausible in Windows-1252. Text in another code page is implausible
 * when read that way: it has symbols inside words ("by\xb3o") or side by side, capitals after
 * lowercase letters ("caf\x8e"), or words without any ASCII. */
static bool is_plausible_cp1252(const uint8_t *bytes, size_t size, size_t i)
{
    uint8_t byte = bytes[i], before = i ? bytes[i - 1] : 0, after = i + 1 < size ? bytes[i + 1] : 0;
    if (is_one_of(byte, "\x81\x8d\x8f\x90\x9d")) return false;
    if (byte >= 0xc0) return !(i > 1 && before >= 0xc0 && bytes[i - 2] >= 0xc0);
    if (before >= 0x80 && before < 0xc0) return false;
    if (!is_letter(before)) return true;
    if (is_one_of(byte, "\x82\x83\x84\x88\x8b\x98")) return false;
    if (is_one_of(byte, "\x8a\x8c\x8e\x9f")) return before < 'a';
    return !is_letter(after) ||
           !is_one_of(byte, "\x86\x87\x89\x95\x9b\xa3\xa5\xaf\xb1\xb3\xb9\xbc\xbe\xbf");
}

/* Returns the size of the multi-byte UTF-8 character at the start of `bytes`, or 0 if there is
 * none. */
static size_t utf8_sequence_size(const uint8_t *bytes, size_t size)
{
    size_t full_size = *bytes >= 0xf0 ? 4 : *bytes >= 0xe0 ? 3 : 2;
    return *bytes >= 0xc2 && full_size <= size && myco_is_utf8(bytes, full_size) ? full_size : 0;
}

/* Chooses UTF-8 if at least half of the sequences are valid, and otherwise tries Windows-1252. */
static int guess_utf8_or_cp1252(const uint8_t *bytes, size_t size, bool is_eof)
{
    size_t valid_count = 0, invalid = 0, implausible = 0;
    for (size_t i = 0; i < size;) {
        if (bytes[i] < 0x80) {
            i++;
            continue;
        }
        size_t sequence_size = utf8_sequence_size(bytes + i, size - i);
        if (sequence_size) {
            valid_count++;
            i += sequence_size;
        } else if (!is_eof && is_partial_utf8(bytes + i, size - i)) {
            break;
        } else {
            invalid++;
            implausible += !is_plausible_cp1252(bytes, size, i);
            i++;
        }
    }
    if (invalid <= valid_count) return REC_UTF8;
    return implausible * 4 >= invalid ? -1 : REC_WINDOWS_1252;
}

int rec_encoding_guess(const uint8_t *bytes, size_t size, bool is_eof, unsigned *bom_size)
{
    *bom_size = 0;
    if (size >= 3 && memcmp(bytes, "\xef\xbb\xbf", 3) == 0) return *bom_size = 3, REC_UTF8;
    if (size >= 2 && memcmp(bytes, "\xff\xfe", 2) == 0) return *bom_size = 2, REC_UTF16_LE;
    if (size >= 2 && memcmp(bytes, "\xfe\xff", 2) == 0) return *bom_size = 2, REC_UTF16_BE;
    int utf16 = guess_utf16(bytes, size);
    return utf16 != REC_UTF8 ? utf16 : guess_utf8_or_cp1252(bytes, size, is_eof);
}

int rec_guess_encoding_after_ascii(const uint8_t *bytes, size_t size)
{
    if (is_partial_utf8(bytes, size)) return REC_ASCII;
    const uint8_t *newline = memchr(bytes, '\n', size); /* Use one line; more may not have come. */
    int encoding =
        guess_utf8_or_cp1252(bytes, newline ? (size_t)(newline - bytes) + 1 : size, false);
    return encoding == REC_WINDOWS_1252 ? REC_MIXED : REC_UTF8;
}

size_t rec_count_non_ascii_lines(const uint8_t *bytes, size_t size)
{
    size_t lines = 0;
    bool is_counted = false;
    for (size_t i = 0; i < size; i++) {
        if (bytes[i] == '\n' || bytes[i] == '\r') is_counted = false;
        if (bytes[i] < 0x80 || is_counted) continue;
        is_counted = true;
        lines++;
    }
    return lines;
}

static uint8_t *decode_utf16(
    uint8_t *out, const uint8_t *bytes, size_t size, unsigned high_byte, size_t *used)
{
    size_t i = 0;
    for (; i + 2 <= size; i += 2) {
        unsigned unit = (unsigned)bytes[i + high_byte] << 8 | bytes[i + 1 - high_byte];
        if (unit >= 0xd800 && unit < 0xdc00) {
            if (i + 4 > size) break;
            unsigned low = (unsigned)bytes[i + 2 + high_byte] << 8 | bytes[i + 3 - high_byte];
            if (low >= 0xdc00 && low < 0xe000) {
                unit = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
                i += 2;
            }
        }
        out = myco_utf8_encode(out, unit >= 0xd800 && unit < 0xe000 ? 0xfffd : unit);
    }
    *used = i;
    return out;
}

static uint8_t *decode_code_page(int page, uint8_t *out, const uint8_t *bytes, size_t size)
{
    for (size_t i = 0; i < size; i++)
        out = myco_utf8_encode(
            out, bytes[i] < 0x80 ? bytes[i] : rec_code_pages[page][bytes[i] - 0x80]);
    return out;
}

/* Returns whether text that is partly Windows-1252 also contains UTF-8. Windows-1252 can be valid
 * UTF-8 by chance, but rarely forms the UTF-8 of accented Latin letters or punctuation. */
static bool has_real_utf8(const uint8_t *bytes, size_t size)
{
    size_t valid_count = 0, invalid = 0;
    for (size_t i = 0; i < size; i++) {
        size_t sequence_size = utf8_sequence_size(bytes + i, size - i);
        if (sequence_size && is_one_of(bytes[i], "\xc2\xc3\xe2\xf0")) return true;
        valid_count += sequence_size != 0;
        invalid += !sequence_size && bytes[i] >= 0x80;
        if (sequence_size) i += sequence_size - 1;
    }
    return valid_count > invalid;
}

size_t rec_decode_mixed_encoding(uint8_t *out, const uint8_t *bytes, size_t size)
{
    bool keeps_utf8 = has_real_utf8(bytes, size);
    uint8_t *out_end = out;
    for (size_t i = 0; i < size;) {
        size_t sequence_size = keeps_utf8 ? utf8_sequence_size(bytes + i, size - i) : 0;
        if (sequence_size) {
            memcpy(out_end, bytes + i, sequence_size);
            out_end += sequence_size;
            i += sequence_size;
        } else {
            out_end = decode_code_page(0, out_end, bytes + i++, 1);
        }
    }
    return (size_t)(out_end - out);
}

/* Converts each lone CR to LF. A final CR is left unconsumed, because an LF may follow. */
static uint8_t *convert_cr_to_lf(
    int encoding, uint8_t *out, uint8_t *end, size_t size, size_t *used)
{
    if (end > out && end[-1] == '\r' && size - *used < 2) {
        end--;
        *used -= (size_t)rec_encoded_size(encoding, end, 1);
    }
    for (uint8_t *pos = out; pos < end; pos++)
        if (*pos == '\r' && (pos + 1 == end || pos[1] != '\n')) *pos = '\n';
    return end;
}

size_t rec_to_utf8(int encoding, uint8_t *out, const uint8_t *bytes, size_t size, size_t *used)
{
    uint8_t *out_end = out;
    *used = size;
    switch (encoding & ~REC_CR_LINE_ENDS) {
    case REC_UTF16_LE: out_end = decode_utf16(out, bytes, size, 1, used); break;
    case REC_UTF16_BE: out_end = decode_utf16(out, bytes, size, 0, used); break;
    case REC_UTF8:
    case REC_ASCII:
    case REC_MIXED:
        memcpy(out, bytes, size);
        out_end = out + size;
        break;
    default:
        out_end =
            decode_code_page((encoding & ~REC_CR_LINE_ENDS) - REC_WINDOWS_1252, out, bytes, size);
    }
    if (encoding & REC_CR_LINE_ENDS) out_end = convert_cr_to_lf(encoding, out, out_end, size, used);
    return (size_t)(out_end - out);
}

uint64_t rec_encoded_size(int encoding, const uint8_t *text, size_t size)
{
    uint64_t char_count = 0, surrogate_pairs = 0;
    encoding &= ~REC_CR_LINE_ENDS;
    if (encoding == REC_UTF8 || encoding == REC_ASCII || encoding == REC_MIXED) return size;
    for (size_t i = 0; i < size; i++) {
        char_count += (text[i] & 0xc0) != 0x80;
        surrogate_pairs += text[i] >= 0xf0;
    }
    return encoding >= REC_WINDOWS_1252 ? char_count : 2 * (char_count + surrogate_pairs);
}
