/* Removes NUL characters from a value, for the option nul = "remove" and for its verification. */
#pragma once

#include <string.h>

#include "record/batch.h"

/* Returns the offset of the first NUL character at or after `from`, or the size of `text`. In JSON,
 * the character is spelled \u0000, and `from` must not be inside an escape sequence. */
static inline size_t rec_find_nul(struct myco_slice text, size_t from, bool is_json)
{
    const char *chars = text.data;
    while (from < text.size) {
        const char *found = memchr(chars + from, is_json ? '\\' : 0, text.size - from);
        if (!found) break;
        from = (size_t)(found - chars);
        if (!is_json || (text.size - from >= 6 && memcmp(found, "\\u0000", 6) == 0)) return from;
        from += 2;
    }
    return text.size;
}

/* Returns `text` without its NUL characters. If it has any, the result is stored in `storage`. */
static inline struct myco_slice rec_remove_nul(
    struct myco_slice text, bool is_json, struct myco_buf *storage)
{
    size_t nul = rec_find_nul(text, 0, is_json);
    if (nul == text.size) return text;
    myco_buf_clear(storage);
    for (size_t from = 0; from < text.size; nul = rec_find_nul(text, from, is_json)) {
        myco_buf_bytes(storage, (const char *)text.data + from, nul - from);
        from = nul + (is_json ? 6 : 1);
    }
    return storage->size ? myco_buf_as_slice(storage) : myco_str("");
}
