/* Describes lock-free code to the ThreadSanitizer of a host.
 *
 * That sanitizer cannot see our atomics, but it does see our calls of memcpy(), free() and close(),
 * and everything that the host's callbacks do. Without these annotations, it reports races that do
 * not exist. In any other process, each of them costs one predictable branch. If the library itself
 * is instrumented, they do nothing, so that they cannot hide its own races. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#if defined(__ELF__) && !defined(__SANITIZE_THREAD__)
/* Not __tsan_release(), which Go's race detector defines with other parameters. */
__attribute__((weak)) void AnnotateHappensBefore(const char *file, int line, const void *address);
#define MYCO_HAS_RACE_DETECTOR __builtin_expect(AnnotateHappensBefore != 0, 0)
#else
#define MYCO_HAS_RACE_DETECTOR false
#endif

enum myco__race_event { MYCO__RACE_RELEASE, MYCO__RACE_ACQUIRE, MYCO__RACE_HIDE, MYCO__RACE_SHOW };

void myco__race_annotate(enum myco__race_event event, const void *object);

/* Stands for the data and the requests of all nodes. A thread releases it before it submits a
 * request or a write, and acquires it after it has received one, or has read data. */
#define MYCO_RACE_NODES ((const void *)0)

/* What a thread did before it released `object` precedes what a thread does after acquiring it. */
static inline void myco_race_release(const void *object)
{
    if (MYCO_HAS_RACE_DETECTOR) myco__race_annotate(MYCO__RACE_RELEASE, object);
}

static inline void myco_race_acquire(const void *object)
{
    if (MYCO_HAS_RACE_DETECTOR) myco__race_annotate(MYCO__RACE_ACQUIRE, object);
}

/* These enclose a shortcut, whose accesses to memory and descriptors are then not checked. The end
 * acquires MYCO_RACE_NODES. A read releases nothing, so it hides no race between two readers. */
static inline void myco_race_shortcut_begin(void)
{
    if (MYCO_HAS_RACE_DETECTOR) myco__race_annotate(MYCO__RACE_HIDE, MYCO_RACE_NODES);
}

static inline void myco_race_shortcut_end(void)
{
    if (MYCO_HAS_RACE_DETECTOR) myco__race_annotate(MYCO__RACE_SHOW, MYCO_RACE_NODES);
}

/* Decrements an atomic reference count. Returns true if the caller must free the object. */
#define MYCO_DROP_REFERENCE(count)                                                                 \
    (myco_race_release(count),                                                                     \
        __atomic_sub_fetch(count, 1, __ATOMIC_ACQ_REL) == 0 && (myco_race_acquire(count), true))

/* Erases the history of a descriptor's number. The sanitizer sees neither libuv's close(), nor
 * openat() and fcntl(), so it would mistake a reused number for a shared descriptor. */
void myco_race_forget_descriptor(intptr_t descriptor);
