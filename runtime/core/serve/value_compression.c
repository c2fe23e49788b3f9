/* Compresses and decompresses the values of septa. See value_compression.h. */
#include "core/serve/value_compression.h"

#include "base/zstd_value.h"
#include "consensus/state/septum.h"
#include "store/container.h"

#define COMPRESS_SIZE_MIN_DEFAULT 1024

const char core_corrupt_value_message[] = "the value is corrupted and cannot be decompressed";

size_t core_compress_min_bytes(const struct myco_septum_options *options)
{
    return options->compress_min_bytes ? options->compress_min_bytes : COMPRESS_SIZE_MIN_DEFAULT;
}

int core_compress_value(const struct myco_septum_options *options, struct myco_slice plain,
    struct myco_buf *scratch, struct myco_slice *stored)
{
    *stored = plain;
    if (!options->is_compressed) return 0;
    myco_buf_clear(scratch);
    myco_compress(plain, core_compress_min_bytes(options), scratch);
    *stored = myco_buf_unchecked_slice(scratch);
    return scratch->failed ? MYCO_ENOMEM : 0;
}

int core_decompress_value(const struct myco_septum_options *options, struct myco_slice stored,
    struct myco_buf *scratch, struct myco_slice *plain)
{
    *plain = stored;
    return options->is_compressed ? myco_decompress(stored, MYCO_VALUE_SIZE_MAX, scratch, plain)
                                  : 0;
}

int core_uncompressed_size(
    const struct myco_septum_options *options, struct myco_slice stored, size_t *size)
{
    *size = stored.size;
    return options->is_compressed ? myco_uncompressed_size(stored, size) : 0;
}

bool core_is_paged_string(const struct myco_table_item *item)
{
    return item->container && item->container->type == MYCO_TYPE_STRING;
}

int core_flatten_paged_string(struct myco_table_item *item, struct myco_buf *scratch)
{
    if (!core_is_paged_string(item)) return 0;
    size_t string_size = (size_t)myco_container_string_length(item->container);
    myco_buf_clear(scratch);
    if (!myco_buf_reserve(scratch, string_size)) return MYCO_ENOMEM;
    myco_container_read_string(item->container, 0, string_size, scratch->data);
    scratch->size = string_size;
    item->value = myco_buf_as_slice(scratch);
    item->container = NULL;
    return 0;
}

int core_read_plain_value(const struct myco_septum_options *options, struct myco_table_item *item,
    struct myco_buf *scratch)
{
    if (item->container) return core_flatten_paged_string(item, scratch);
    return core_decompress_value(options, item->value, scratch, &item->value);
}
