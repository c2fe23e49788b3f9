/* Streaming decompression of input of any size, in constant memory. */
#pragma once

#include "base/buf.h"

/* The base struct that begins each format's state. Less common formats are in modules/unpack. */
struct myco_decompressor {
    /* Like myco_decompressor_next(), but fills `output` up to *size, and updates *size. */
    int (*next)(struct myco_decompressor *decompressor, struct myco_slice input, size_t *consumed,
        uint8_t *output, size_t *size, struct myco_err *err);
    void (*free)(struct myco_decompressor *decompressor); /* also frees this struct */
    bool is_complete;
    bool has_failed; /* Set by an error, after which libbz2 would write out of bounds. */
};

/* Creates a decompressor of `kind` gzip, zlib, deflate or zstd. Errors: EINVAL, ENOMEM. */
int myco_decompressor_new(
    struct myco_decompressor **decompressor, const char *kind, struct myco_err *err);

/* Decompresses up to `size_max` bytes into `out`. The next call must pass the input that is left
 * after *consumed. No output and no input left means that it needs more. Errors: ECORRUPT. */
int myco_decompressor_next(struct myco_decompressor *decompressor, struct myco_slice input,
    size_t *consumed, size_t size_max, struct myco_buf *out, struct myco_err *err);
/* Returns whether the input may end here. If not, the input is truncated. */
bool myco_decompressor_is_complete(const struct myco_decompressor *decompressor);
