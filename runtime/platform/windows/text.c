/* See platform/text.h. */
#include "platform/text.h"

#include <locale.h>
#include <stdio.h>
#include <stdlib.h>

void *myco_memmem(const void *haystack, size_t size, const void *needle, size_t needle_size)
{
    const char *pos = haystack, *end = pos + size;
    if (needle_size == 0) return (void *)(uintptr_t)pos;
    while ((size_t)(end - pos) >= needle_size) {
        char *start = memchr(pos, *(const char *)needle, (size_t)(end - pos) - needle_size + 1);
        if (!start || memcmp(start, needle, needle_size) == 0) return start;
        pos = start + 1;
    }
    return NULL;
}

const char *myco_os_strerror(int number, char *text, size_t size)
{
    if (strerror_s(text, size, number)) snprintf(text, size, "error %d", number);
    return text;
}

struct myco_locale {
    int thread_mode; /* whether the thread had a locale of its own */
    char name[];
};

struct myco_locale *myco_use_c_locale(void)
{
    const char *name = setlocale(LC_ALL, NULL);
    if (!name || strcmp(name, "C") == 0) return NULL;
    size_t size = strlen(name) + 1;
    struct myco_locale *previous = malloc(sizeof *previous + size);
    if (!previous) abort();
    memcpy(previous->name, name, size);
    previous->thread_mode = _configthreadlocale(_ENABLE_PER_THREAD_LOCALE);
    setlocale(LC_ALL, "C");
    return previous;
}

void myco_restore_locale(struct myco_locale *previous)
{
    if (!previous) return;
    setlocale(LC_ALL, previous->name);
    _configthreadlocale(previous->thread_mode);
    free(previous);
}
