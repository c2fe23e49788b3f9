/* Copies values for callers into buffers from per-thread free lists, because malloc() and free()
 * took a quarter of the time of a get.
 *
 *     | next, or size_class | value ... | NUL |      `owner` is the buffer's address plus 1.
 *
 * A released buffer goes to the releasing thread's list for its size class. Each thread caches up
 * to CACHE_SIZE_MAX bytes until it exits. Values over 1 KiB, and values that were not copied here,
 * have an `owner` from malloc(), which is recognisable by its even address. */
#include <string.h>

#include "base/buf.h"
#include "base/mem.h"
#include "platform/thread.h"

#define SIZE_CLASS_STEP  64 /* Capacities are 64, 128, ... 1,024 bytes. */
#define SIZE_CLASS_COUNT 16
#define CACHE_SIZE_MAX   (256 * 1024)

/* Under a sanitizer, buffers are not cached, so that it sees every free. */
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
#define REUSES_BUFFERS false
#else
#define REUSES_BUFFERS true
#endif

struct value_buffer {
    union {
        struct value_buffer *next; /* while on a free list */
        size_t size_class;         /* while a caller holds the buffer */
    };
    _Alignas(max_align_t) char bytes[];
};

static __thread struct {
    struct value_buffer *free_lists[SIZE_CLASS_COUNT];
    size_t size; /* total capacity of the cached buffers */
    bool has_exit_hook;
} cache;

static size_t class_capacity(size_t size_class)
{
    return (size_class + 1) * SIZE_CLASS_STEP;
}

static void on_thread_exit(void *data)
{
    (void)data;
    for (size_t size_class = 0; size_class < SIZE_CLASS_COUNT; size_class++) {
        for (struct value_buffer *buffer = cache.free_lists[size_class], *next; buffer != NULL;
             buffer = next) {
            next = buffer->next;
            myco_free(buffer);
        }
        cache.free_lists[size_class] = NULL;
    }
    cache.size = CACHE_SIZE_MAX; /* Look full, so that later exit handlers cache no buffers. */
}

/* Returns the smallest size class for `size` bytes and a NUL. It loops instead of dividing, so that
 * the CPU can predict the branches and continue while `size` is still being loaded from memory. A
 * division made all later work wait for that load, which doubled a get's time in a large table. */
static size_t find_size_class(size_t size)
{
    size_t capacity = 0;
    do {
        capacity += SIZE_CLASS_STEP;
        __asm__("" : "+r"(capacity)); /* The compiler must not replace the loop with arithmetic. */
    } while (capacity <= size);
    return capacity / SIZE_CLASS_STEP - 1;
}

/* Copies a value too large for the free lists. Not inlined, to keep the fast path's frame small. */
static __attribute__((noinline)) int copy_large_value(
    struct myco_value *value, struct myco_slice bytes, uint64_t version, uint64_t expires_in_ms)
{
    char *copy = myco_try_alloc(bytes.size + 1);
    if (copy == NULL) return MYCO_ENOMEM;
    memcpy(copy, bytes.data, bytes.size);
    copy[bytes.size] = '\0';
    *value = (struct myco_value){copy, bytes.size, version, expires_in_ms, copy};
    return 0;
}

static void push_free_buffer(struct value_buffer *buffer)
{
    size_t size_class = buffer->size_class;
    buffer->next = cache.free_lists[size_class];
    cache.free_lists[size_class] = buffer;
    cache.size += class_capacity(size_class);
}

/* The slow path of a release: this is the thread's first release, or its cache is full. */
static __attribute__((noinline)) void cache_or_free_buffer(struct value_buffer *buffer)
{
    if (!REUSES_BUFFERS || cache.size + class_capacity(buffer->size_class) > CACHE_SIZE_MAX) {
        myco_free(buffer);
        return;
    }
    if (!cache.has_exit_hook) myco_os_at_thread_end(on_thread_exit, NULL);
    cache.has_exit_hook = true;
    push_free_buffer(buffer);
}

static __attribute__((noinline)) int copy_to_new_buffer(struct myco_value *value,
    struct myco_slice bytes, uint64_t version, uint64_t expires_in_ms, size_t size_class)
{
    struct value_buffer *buffer = myco_try_alloc(sizeof *buffer + class_capacity(size_class));
    if (buffer == NULL) return MYCO_ENOMEM;
    buffer->size_class = size_class;
    push_free_buffer(buffer);
    return myco_value_copy(value, bytes, version, expires_in_ms);
}

int myco_value_copy(
    struct myco_value *value, struct myco_slice bytes, uint64_t version, uint64_t expires_in_ms)
{
    if (bytes.size >= class_capacity(SIZE_CLASS_COUNT - 1))
        return copy_large_value(value, bytes, version, expires_in_ms);
    size_t size_class = find_size_class(bytes.size);
    struct value_buffer *buffer = cache.free_lists[size_class];
    if (buffer == NULL) return copy_to_new_buffer(value, bytes, version, expires_in_ms, size_class);
    cache.free_lists[size_class] = buffer->next;
    cache.size -= class_capacity(size_class);
    buffer->size_class = size_class;
    *value =
        (struct myco_value){buffer->bytes, bytes.size, version, expires_in_ms, (char *)buffer + 1};
    buffer->bytes[bytes.size] = '\0';
    if (bytes.size > 0) memcpy(buffer->bytes, bytes.data, bytes.size);
    return 0;
}

void myco_value_release(struct myco_value *value)
{
    if (value == NULL) return;
    char *tagged_buffer = value->owner;
    *value = (struct myco_value){0};
    if ((uintptr_t)tagged_buffer % 2 == 0) {
        myco_free(tagged_buffer);
        return;
    }
    struct value_buffer *buffer = (struct value_buffer *)(void *)(tagged_buffer - 1);
    if (cache.has_exit_hook && cache.size + class_capacity(buffer->size_class) <= CACHE_SIZE_MAX)
        push_free_buffer(buffer);
    else
        cache_or_free_buffer(buffer);
}
