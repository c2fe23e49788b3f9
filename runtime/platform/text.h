/* String functions that ISO C lacks, and control of the locale. */
#pragma once

#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* Makes the compiler check a function's format string by the rules of ISO C. */
#if defined(__MINGW32__) && !defined(__clang__)
#define MYCO_PRINTF(format_at, arguments_at)                                                       \
    __attribute__((format(gnu_printf, format_at, arguments_at)))
#else
#define MYCO_PRINTF(format_at, arguments_at)                                                       \
    __attribute__((format(printf, format_at, arguments_at)))
#endif

/* Compares at most `size` bytes, and ignores the case of ASCII letters, whatever the locale. */
int myco_strncasecmp(const char *a, const char *b, size_t size);

static inline int myco_strcasecmp(const char *a, const char *b)
{
    return myco_strncasecmp(a, b, SIZE_MAX);
}

/* Returns the first occurrence of `needle`, or NULL. */
void *myco_memmem(const void *haystack, size_t size, const void *needle, size_t needle_size);
/* Returns the last occurrence of `byte`, or NULL. */
void *myco_memrchr(const void *bytes, int byte, size_t size);

/* Ends the field at *rest at the next of `separators`, and returns the field. *rest then points
 * past the separator, or is NULL after the last field. Returns NULL if *rest is NULL. */
char *myco_strsep(char **rest, const char *separators);

/* Copies, and returns the end of the copy. */
static inline void *myco_mempcpy(void *to, const void *from, size_t size)
{
    return (char *)memcpy(to, from, size) + size;
}

/* Copies, and returns the address of the copy's terminating NUL. */
static inline char *myco_stpcpy(char *to, const char *from)
{
    return (char *)myco_mempcpy(to, from, strlen(from) + 1) - 1;
}

/* Zeroes a secret. The compiler cannot remove the call, as it can a final memset(). */
void myco_wipe(void *bytes, size_t size);

/* A thread-safe strerror(). The result is `text` or a static string. */
const char *myco_os_strerror(int number, char *text, size_t size);

/* Switches the calling thread to the C locale, and returns the previous locale, which must be
 * passed to myco_restore_locale(). In a host's German locale, for example, 1.5 would be printed as
 * 1,5, and "a" would sort before "B". */
struct myco_locale *myco_use_c_locale(void);
void myco_restore_locale(struct myco_locale *previous);
