/* Converts between a value and its stored form, which differ only in septa with compression
 * (base/zstd_value.h).
 *
 * The client's node compresses a put once, on the caller's thread if possible. The request, all
 * replicas, journals, snapshots and backups then hold the stored form. So does the response to a
 * get, which the client's node decompresses. A primary decompresses only what it has to read: the
 * input of changes, pages of scans, and events of watches. A near cache holds plain values. */
#pragma once

#include "mycorrizal.h"

struct myco_buf;
struct myco_septum_options;
struct myco_table_item;

extern const char core_corrupt_value_message[]; /* Describes ECORRUPT from the functions below. */

/* Returns the size of the smallest value that is compressed. */
size_t core_compress_min_bytes(const struct myco_septum_options *options);

/* Sets `*stored` to `plain`, or to bytes in `scratch`, which the caller frees. Errors: ENOMEM. */
int core_compress_value(const struct myco_septum_options *options, struct myco_slice plain,
    struct myco_buf *scratch, struct myco_slice *stored);
/* The inverse of core_compress_value(). Fails with ECORRUPT or ENOMEM. */
int core_decompress_value(const struct myco_septum_options *options, struct myco_slice stored,
    struct myco_buf *scratch, struct myco_slice *plain);
/* Gets a stored value's original size without decompressing it. Fails with ECORRUPT. */
int core_uncompressed_size(
    const struct myco_septum_options *options, struct myco_slice stored, size_t *size);

/* Returns whether the item is a large string that is split into pages, because commands
 * updated parts of it. Other code sees an ordinary value. Never true in a compressed septum. */
bool core_is_paged_string(const struct myco_table_item *item);
/* If the item is a large string stored in pages, copies it into `scratch` and points the item
 * there. The caller frees `scratch`. Other items are left alone. Fails with ENOMEM. */
int core_flatten_paged_string(struct myco_table_item *item, struct myco_buf *scratch);
/* Sets `item->value` to contiguous, uncompressed bytes, which may be in `scratch`. */
int core_read_plain_value(const struct myco_septum_options *options, struct myco_table_item *item,
    struct myco_buf *scratch);
