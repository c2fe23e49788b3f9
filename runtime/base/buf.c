/* Implements the growable byte buffer that buf.h declares. */
#include "base/buf.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "platform/bytes.h"

#define CAPACITY_MIN 64

struct myco_buf myco_buf_message(uint8_t kind, uint64_t value)
{
    struct myco_buf out = {0};
    myco_buf_u8(&out, kind);
    myco_buf_u64(&out, value);
    return out;
}

void myco_buf_free(struct myco_buf *buf)
{
    if (buf->data) myco_free(buf->data);
    *buf = (struct myco_buf){.size_max = buf->size_max};
}

void myco_buf_clear(struct myco_buf *buf)
{
    buf->size = 0;
    buf->failed = buf->lacks_memory = false;
}

/* Always returns false, for callers that return it. */
MYCO_OPTIONAL_RESULT static bool mark_failed(struct myco_buf *buf)
{
    buf->failed = true;
    return false;
}

/* Always returns false, like mark_failed(). */
MYCO_OPTIONAL_RESULT static bool mark_out_of_memory(struct myco_buf *buf)
{
    buf->lacks_memory = true;
    return mark_failed(buf);
}

/* Doubles the capacity, up to the limit, so that appending takes amortised constant time. The first
 * allocation is exact, to waste no memory. */
static size_t grown_capacity(const struct myco_buf *buf, size_t needed_size)
{
    size_t capacity = buf->capacity ? buf->capacity : needed_size;
    if (capacity < CAPACITY_MIN) capacity = CAPACITY_MIN;
    while (capacity < needed_size) capacity = capacity > SIZE_MAX / 2 ? needed_size : capacity * 2;
    if (buf->size_max != 0 && capacity > buf->size_max) capacity = buf->size_max;
    return capacity;
}

/* The slow path of a write. Not inlined, so that writes that fit need not save registers. */
__attribute__((noinline)) static bool reserve_checked(struct myco_buf *buf, size_t more)
{
    if (buf->failed) return false;
    if (more > SIZE_MAX - buf->size) return mark_failed(buf);
    size_t needed = buf->size + more;
    if (buf->size_max != 0 && needed > buf->size_max) return mark_failed(buf);
    if (needed <= buf->capacity) return true;

    size_t capacity = grown_capacity(buf, needed);
    uint8_t *data = myco_try_realloc(buf->data, capacity);
    if (data == NULL) return mark_out_of_memory(buf);
    buf->data = data;
    buf->capacity = capacity;
    return true;
}

/* Makes room for `size` more bytes, with a fast path for an unlimited buffer that has it. */
static inline bool ensure_capacity(struct myco_buf *buf, size_t size)
{
    bool is_unlimited = !buf->failed && buf->size_max == 0;
    return (is_unlimited && size <= buf->capacity - buf->size) || reserve_checked(buf, size);
}

bool myco_buf_reserve(struct myco_buf *buf, size_t more)
{
    return ensure_capacity(buf, more);
}

void myco_buf_bytes(struct myco_buf *buf, const void *bytes, size_t size)
{
    if (size == 0 || !ensure_capacity(buf, size)) return;
    uint8_t *end = buf->data + buf->size;
    buf->size += size;
    memcpy(end, bytes, size);
}

/* Appends a little-endian integer of `size` bytes. With a constant size, this is one store. */
static inline void put_le(struct myco_buf *buf, uint64_t value, size_t size)
{
    if (!ensure_capacity(buf, size)) return;
    myco_store_le(buf->data + buf->size, value, size);
    buf->size += size;
}

void myco_buf_u8(struct myco_buf *buf, uint8_t value)
{
    put_le(buf, value, 1);
}

void myco_buf_u16(struct myco_buf *buf, uint16_t value)
{
    put_le(buf, value, 2);
}

void myco_buf_u32(struct myco_buf *buf, uint32_t value)
{
    put_le(buf, value, 4);
}

void myco_buf_u64(struct myco_buf *buf, uint64_t value)
{
    put_le(buf, value, 8);
}

void myco_buf_slice(struct myco_buf *buf, struct myco_slice slice)
{
    if (slice.size > UINT32_MAX) {
        mark_failed(buf);
        return;
    }
    myco_buf_u32(buf, (uint32_t)slice.size);
    myco_buf_bytes(buf, slice.data, slice.size);
}

static void inherit_failure(struct myco_buf *buf, const struct myco_buf *part)
{
    if (!part->failed) return;
    buf->failed = true;
    buf->lacks_memory |= part->lacks_memory;
}

void myco_buf_append(struct myco_buf *buf, const struct myco_buf *part)
{
    inherit_failure(buf, part);
    myco_buf_bytes(buf, part->data, part->size);
}

void myco_buf_nest(struct myco_buf *buf, const struct myco_buf *part)
{
    inherit_failure(buf, part);
    myco_buf_slice(buf, myco_bytes(part->data, part->size));
}

void myco_buf_str(struct myco_buf *buf, const char *text)
{
    myco_buf_slice(buf, myco_str(text));
}

void myco_buf_printf(struct myco_buf *buf, const char *format, ...)
{
    char text[512]; /* large enough that nearly all output is formatted only once */
    va_list args, args_copy;
    va_start(args, format);
    va_copy(args_copy, args);
    int text_size = vsnprintf(text, sizeof text, format, args);
    if (text_size < 0) {
        mark_failed(buf);
    } else if ((size_t)text_size < sizeof text) {
        myco_buf_bytes(buf, text, (size_t)text_size);
    } else {
        char *large = myco_try_alloc((size_t)text_size + 1);
        if (large == NULL) {
            mark_out_of_memory(buf);
        } else {
            vsnprintf(large, (size_t)text_size + 1, format, args_copy);
            myco_buf_bytes(buf, large, (size_t)text_size);
        }
        myco_free(large);
    }
    va_end(args_copy);
    va_end(args);
}

void myco_buf_drop_front(struct myco_buf *buf, size_t size)
{
    MYCO_ASSERT(size <= buf->size);
    if (size == 0) return;
    memmove(buf->data, buf->data + size, buf->size - size);
    buf->size -= size;
}

struct myco_slice myco_buf_as_slice(const struct myco_buf *buf)
{
    if (buf->failed && buf->lacks_memory) myco_abort_out_of_memory(buf->size + 1);
    return myco_bytes(buf->data, buf->size);
}

struct myco_slice myco_buf_unchecked_slice(const struct myco_buf *buf)
{
    return myco_bytes(buf->data, buf->size);
}

void myco_result_set_value(struct myco_result *result, const struct myco_buf *value)
{
    result->value = myco_bytes(value->data, value->failed ? 0 : value->size);
    if (!value->failed || result->status) return;
    result->status = MYCO_ENOMEM;
    result->message = "out of memory for the result";
}

void myco_buf_move(struct myco_buf *to, struct myco_buf *from)
{
    if (to == from) return;
    size_t from_size_max = from->size_max, to_size_max = to->size_max;
    myco_buf_free(to);
    *to = *from;
    to->size_max = to_size_max;
    *from = (struct myco_buf){.size_max = from_size_max};
}
