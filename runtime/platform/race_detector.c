/* See race_detector.h. */
#include "platform/race_detector.h"

#if defined(__ELF__) && !defined(__SANITIZE_THREAD__)

__attribute__((weak)) void AnnotateHappensAfter(const char *file, int line, const void *address);
/* ThreadSanitizer also ignores writes between these two. */
__attribute__((weak)) void AnnotateIgnoreReadsBegin(const char *file, int line);
__attribute__((weak)) void AnnotateIgnoreReadsEnd(const char *file, int line);
__attribute__((weak)) void __sanitizer_syscall_pre_impl_close(long descriptor);

void myco__race_annotate(enum myco__race_event event, const void *object)
{
    static long nodes;
    /* A host without a sanitizer may define some of the annotations as empty functions. */
    if (!AnnotateHappensAfter || !AnnotateIgnoreReadsBegin || !AnnotateIgnoreReadsEnd) return;
    if (object == MYCO_RACE_NODES) object = &nodes;
    switch (event) {
    case MYCO__RACE_RELEASE: AnnotateHappensBefore("", 0, object); break;
    case MYCO__RACE_ACQUIRE: AnnotateHappensAfter("", 0, object); break;
    case MYCO__RACE_HIDE: AnnotateIgnoreReadsBegin("", 0); break;
    case MYCO__RACE_SHOW:
        AnnotateIgnoreReadsEnd("", 0);
        AnnotateHappensAfter("", 0, object);
        break;
    }
}

void myco_race_forget_descriptor(intptr_t descriptor)
{
    if (descriptor < 0 || !AnnotateIgnoreReadsBegin || !__sanitizer_syscall_pre_impl_close) return;
    AnnotateIgnoreReadsBegin("", 0);
    __sanitizer_syscall_pre_impl_close(descriptor);
    AnnotateIgnoreReadsEnd("", 0);
}

#else

void myco__race_annotate(enum myco__race_event event, const void *object)
{
    (void)event, (void)object;
}

void myco_race_forget_descriptor(intptr_t descriptor)
{
    (void)descriptor;
}

#endif
