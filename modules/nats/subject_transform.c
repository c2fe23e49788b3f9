/* Implements NATS subject mappings, which rewrite a message's subject. See subject_transform.h. */
#include "nats/subject_transform.h"

#include <string.h>

#include "nats/nats.h"
#include "platform/text.h"
#include "stream/subjects.h"

static uint32_t take_number(struct myco_slice *list)
{
    uint64_t number;
    return nats_parse_number(nats_take_token(list, ','), &number) && (uint32_t)number
               ? (uint32_t)number
               : 1;
}

/* Computes the mapping function partition(), with the 32-bit FNV-1a hash that NATS uses. */
static uint32_t hash_partition(struct myco_slice arguments, struct myco_slice subject)
{
    uint32_t partition_count = take_number(&arguments), hash = 2166136261u;
    do {
        struct myco_slice key =
            arguments.size ? myco_subject_token(subject, take_number(&arguments)) : subject;
        for (size_t i = 0; i < key.size; i++)
            hash = (hash ^ ((const uint8_t *)key.data)[i]) * 16777619u;
    } while (arguments.size);
    return hash % partition_count;
}

static void put_random(struct myco_buf *out, uint32_t count)
{
    uint64_t random_bits = 0;
    if (uv_random(NULL, NULL, &random_bits, sizeof random_bits, 0, NULL)) out->failed = true;
    myco_buf_printf(out, "%u", (uint32_t)(random_bits % count));
}

/* Writes `text` as several tokens: the first has `first` bytes, and the others `step` bytes. */
static void put_as_tokens(struct myco_buf *out, struct myco_slice text, size_t first, size_t step)
{
    for (size_t i = 0; i < text.size; i++) {
        if (i && i >= first && (i - first) % step == 0) myco_buf_u8(out, '.');
        myco_buf_u8(out, ((const uint8_t *)text.data)[i]);
    }
}

/* Writes `text` as tokens that are split at `delimiter`, omitting empty ones. */
static void put_split(struct myco_buf *out, struct myco_slice text, struct myco_slice delimiter)
{
    const char *cursor = text.data, *end = cursor + text.size;
    size_t start_offset = out->size;
    while (cursor < end && delimiter.size) {
        const char *found =
            myco_memmem(cursor, (size_t)(end - cursor), delimiter.data, delimiter.size);
        if (found != cursor && out->size > start_offset) myco_buf_u8(out, '.');
        myco_buf_bytes(out, cursor, (size_t)((found ? found : end) - cursor));
        cursor = found ? found + delimiter.size : end;
    }
}

static void put_substring(struct myco_buf *out, char kind, struct myco_slice text, size_t size)
{
    if (!text.size) return;
    if (size > text.size) size = text.size;
    switch (kind) {
    case 'l': myco_buf_bytes(out, text.data, size); break;
    case 'r': myco_buf_bytes(out, (const char *)text.data + text.size - size, size); break;
    case 'L': put_as_tokens(out, text, size, text.size); break;
    case 'R': put_as_tokens(out, text, text.size - size, text.size); break;
    case 's': put_as_tokens(out, text, size, size); break;
    default: put_as_tokens(out, text, text.size % size, size);
    }
}

static void put_token(struct myco_buf *out, struct myco_slice token, struct myco_slice subject)
{
    if (!token.size) return;
    const char *kind = token.data, *end = (const char *)subject.data + subject.size;
    struct myco_slice arguments = myco_bytes(kind + 1, token.size - 1);
    switch (*kind) {
    case '=': myco_buf_bytes(out, arguments.data, arguments.size); return;
    case '%': myco_buf_printf(out, "%u", hash_partition(arguments, subject)); return;
    case '?': put_random(out, take_number(&arguments)); return;
    default: break;
    }
    struct myco_slice text = myco_subject_token(subject, take_number(&arguments));
    switch (*kind) {
    case '*': myco_buf_bytes(out, text.data, text.size); break;
    case '>': myco_buf_bytes(out, text.data, (size_t)(end - (const char *)text.data)); break;
    case '/': put_split(out, text, arguments); break;
    default: put_substring(out, *kind, text, take_number(&arguments));
    }
}

bool nats_map_subject(struct myco_slice mapping, struct myco_slice subject, struct myco_buf *out)
{
    if (!myco_subject_matches(nats_take_token(&mapping, ' '), subject) || !mapping.size)
        return false;
    while (mapping.size) {
        put_token(out, nats_take_token(&mapping, ' '), subject);
        myco_buf_u8(out, mapping.size ? '.' : 0);
    }
    return true;
}
