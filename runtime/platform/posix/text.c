/* See platform/text.h. */
#include "platform/text.h"

#include <locale.h>
#include <stdio.h>
#if defined(__APPLE__)
#include <xlocale.h>
#endif

#include "platform/thread.h"

void *myco_memmem(const void *haystack, size_t size, const void *needle, size_t needle_size)
{
    /* macOS does not find an empty needle. */
    return needle_size ? memmem(haystack, size, needle, needle_size) : (void *)(uintptr_t)haystack;
}

const char *myco_os_strerror(int number, char *text, size_t size)
{
#if defined(__GLIBC__) /* GNU's strerror_r() returns the message. */
    return strerror_r(number, text, size);
#else
    if (strerror_r(number, text, size)) snprintf(text, size, "error %d", number);
    return text;
#endif
}

static locale_t c_locale; /* 0 if newlocale() failed. Threads then keep their own locale. */

static void create_c_locale(void)
{
    c_locale = newlocale(LC_ALL_MASK, "C", (locale_t)0);
}

struct myco_locale *myco_use_c_locale(void)
{
    static myco_once once = MYCO_ONCE_INIT;
    myco_call_once(&once, create_c_locale);
    return (struct myco_locale *)uselocale(c_locale);
}

void myco_restore_locale(struct myco_locale *previous)
{
    uselocale((locale_t)previous);
}
