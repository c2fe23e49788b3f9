/* Values that are given to callers: copies, in buffers that each thread keeps for its next ones.
 *
 *     | next, or kind | the value … | 0 |      `owner` points to the start, and one byte further
 *
 * malloc and free took a quarter of a get. What is released goes to the list of its kind in the
 * thread that released it, which keeps KEPT_MAX bytes until it ends. Values over 1 KiB, and those
 * that came to their caller in another way, have an `owner` from malloc, which is even. */
#include <string.h>

#include "base/buf.h"
#include "base/mem.h"
#include "base/os.h"

#define ROOM_STEP 64 /* bytes: 64, 128 … 1,024 */
#define KINDS     16
#define KEPT_MAX  (256 * 1024)

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__) /* they watch malloc and free */
#define KEEPS false
#else
#define KEEPS true
#endif

struct buffer {
    union {
        struct buffer *next; /* while it is kept */
        size_t kind;         /* while it is given */
    };
    _Alignas(16) char bytes[];
};

static __thread struct {
    struct buffer *first[KINDS];
    size_t size; /* of all */
    bool hooked;
} kept __attribute__((tls_model("initial-exec"))); /* small enough for a library loaded late */

static size_t room_of(size_t kind)
{
    return (kind + 1) * ROOM_STEP;
}

static void thread_ends(void *data)
{
    (void)data;
    for (size_t kind = 0; kind < KINDS; kind++) {
        for (struct buffer *buffer = kept.first[kind], *next; buffer != NULL; buffer = next) {
            next = buffer->next;
            myco_free(buffer);
        }
        kept.first[kind] = NULL;
    }
    kept.size = KEPT_MAX; /* whatever else ends after this keeps nothing */
}

/* By comparing, one step after the other. The size of a value that is not in the cache yet is
 * guessed this way, as branches are, and the caller's next steps begin before it came from memory;
 * were it computed, all of them would wait for it: a get in a large table took twice as long. */
static size_t kind_of(size_t size)
{
    size_t kind = 0;
    while (room_of(kind) < size) {
        kind++;
        __asm__("" : "+r"(kind)); /* or the compiler computes it */
    }
    return kind;
}

/* What is rare has functions of its own: what is left needs hardly any stack. */
static __attribute__((noinline)) int give_large(
    struct myco_value *value, struct myco_slice bytes, uint64_t version, uint64_t expires_in_ms)
{
    char *copy = myco_try_alloc(bytes.size + 1);
    if (copy == NULL) return MYCO_ENOMEM;
    memcpy(copy, bytes.data, bytes.size);
    copy[bytes.size] = '\0';
    *value = (struct myco_value){copy, bytes.size, version, expires_in_ms, copy};
    return 0;
}

static void keep(struct buffer *buffer)
{
    size_t kind = buffer->kind;
    buffer->next = kept.first[kind];
    kept.first[kind] = buffer;
    kept.size += room_of(kind);
}

/* The first one of a thread, or one too many. */
static __attribute__((noinline)) void keep_or_free(struct buffer *buffer)
{
    if (!KEEPS || kept.size + room_of(buffer->kind) > KEPT_MAX) {
        myco_free(buffer);
        return;
    }
    if (!kept.hooked) myco_os_at_thread_end(thread_ends, NULL);
    kept.hooked = true;
    keep(buffer);
}

static __attribute__((noinline)) int give_new(struct myco_value *value, struct myco_slice bytes,
    uint64_t version, uint64_t expires_in_ms, size_t kind)
{
    struct buffer *buffer = myco_try_alloc(sizeof *buffer + room_of(kind));
    if (buffer == NULL) return MYCO_ENOMEM;
    buffer->kind = kind;
    keep(buffer);
    return myco_value_give(value, bytes, version, expires_in_ms);
}

int myco_value_give(
    struct myco_value *value, struct myco_slice bytes, uint64_t version, uint64_t expires_in_ms)
{
    if (bytes.size >= room_of(KINDS - 1)) return give_large(value, bytes, version, expires_in_ms);
    size_t kind = kind_of(bytes.size + 1);
    struct buffer *buffer = kept.first[kind];
    if (buffer == NULL) return give_new(value, bytes, version, expires_in_ms, kind);
    kept.first[kind] = buffer->next;
    kept.size -= room_of(kind);
    buffer->kind = kind;
    *value =
        (struct myco_value){buffer->bytes, bytes.size, version, expires_in_ms, (char *)buffer + 1};
    buffer->bytes[bytes.size] = '\0';
    if (bytes.size > 0) memcpy(buffer->bytes, bytes.data, bytes.size);
    return 0;
}

void myco_value_release(struct myco_value *value)
{
    if (value == NULL) return;
    char *owner = value->owner;
    *value = (struct myco_value){0};
    if ((uintptr_t)owner % 2 == 0) {
        myco_free(owner);
        return;
    }
    struct buffer *buffer = (struct buffer *)(void *)(owner - 1);
    if (kept.hooked && kept.size + room_of(buffer->kind) <= KEPT_MAX)
        keep(buffer);
    else
        keep_or_free(buffer);
}
