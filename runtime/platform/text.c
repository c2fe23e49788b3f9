/* The functions of text.h that are the same on all systems. */
#include "platform/text.h"

static int to_lower(unsigned char byte)
{
    return byte >= 'A' && byte <= 'Z' ? byte - 'A' + 'a' : byte;
}

int myco_strncasecmp(const char *a, const char *b, size_t size)
{
    for (size_t i = 0; i < size; i++) {
        int difference = a[i] == b[i] ? 0 : to_lower(a[i]) - to_lower(b[i]);
        if (difference || !a[i]) return difference;
    }
    return 0;
}

void *myco_memrchr(const void *bytes, int byte, size_t size)
{
    const unsigned char *start = bytes;
    while (size--)
        if (start[size] == (unsigned char)byte) return (void *)(uintptr_t)(start + size);
    return NULL;
}

char *myco_strsep(char **rest, const char *separators)
{
    char *field = *rest;
    if (!field) return NULL;
    char *end = field + strcspn(field, separators);
    *rest = *end ? end + 1 : NULL;
    *end = '\0';
    return field;
}

void myco_wipe(void *bytes, size_t size)
{
    memset(bytes, 0, size);
    __asm__ volatile("" : : "r"(bytes) : "memory");
}
