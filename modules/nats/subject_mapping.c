/* See subject_mapping.h. */
#include "nats/subject_mapping.h"

#include <string.h>

#include "nats/nats.h"
#include "stream/subjects.h"

static struct myco_slice take(struct myco_slice *text, char separator)
{
    const char *begin = text->data, *end = memchr(begin, separator, text->size);
    size_t size = end ? (size_t)(end - begin) : text->size, used = size + (end != NULL);
    *text = myco_bytes(begin + used, text->size - used);
    return myco_bytes(begin, size);
}

static uint32_t take_number(struct myco_slice *list)
{
    uint64_t number;
    return nats_read_number(take(list, ','), &number) && (uint32_t)number ? (uint32_t)number : 1;
}

/* NATS partitions by the 32-bit FNV-1a hash. */
static uint32_t partition(struct myco_slice arguments, struct myco_slice subject)
{
    uint32_t count = take_number(&arguments), hash = 2166136261u;
    do {
        struct myco_slice key =
            arguments.size ? myco_subject_token(subject, take_number(&arguments)) : subject;
        for (size_t i = 0; i < key.size; i++)
            hash = (hash ^ ((const uint8_t *)key.data)[i]) * 16777619u;
    } while (arguments.size);
    return hash % count;
}

static void put_token(struct myco_buf *out, struct myco_slice token, struct myco_slice subject)
{
    if (!token.size) return;
    const char *kind = token.data, *end = (const char *)subject.data + subject.size;
    struct myco_slice text = myco_bytes(kind + 1, token.size - 1);
    if (*kind == '%') {
        myco_buf_printf(out, "%u", partition(text, subject));
        return;
    }
    if (*kind != '=') text = myco_subject_token(subject, take_number(&text));
    if (*kind == '>') text.size = (size_t)(end - (const char *)text.data);
    myco_buf_bytes(out, text.data, text.size);
}

bool nats_map_subject(struct myco_slice mapping, struct myco_slice subject, struct myco_buf *out)
{
    if (!myco_subject_match(take(&mapping, ' '), subject) || !mapping.size) return false;
    while (mapping.size) {
        put_token(out, take(&mapping, ' '), subject);
        myco_buf_u8(out, mapping.size ? '.' : 0);
    }
    return true;
}
