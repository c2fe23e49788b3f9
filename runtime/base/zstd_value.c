/* See zstd_value.h. A zstd frame records its uncompressed size. */
#include "base/zstd_value.h"

#include <zstd.h>

#define ZSTD_LEVEL 1 /* about 400 MB/s on a slow core, with most of the savings of higher levels */

enum { UNCOMPRESSED, ZSTD };

void myco_compress(struct myco_slice plain, size_t size_min, struct myco_buf *out)
{
    size_t start_offset = out->size;
    /* With less space than this, whether zstd succeeds depends on the CPU's word size. */
    size_t space = ZSTD_COMPRESSBOUND(plain.size);
    if (plain.size > 1 && plain.size >= size_min && myco_buf_reserve(out, 1 + space)) {
        size_t size =
            ZSTD_compress(out->data + start_offset + 1, space, plain.data, plain.size, ZSTD_LEVEL);
        if (!ZSTD_isError(size) && size < plain.size) {
            out->data[start_offset] = ZSTD;
            out->size = start_offset + 1 + size;
            return;
        }
    }
    myco_buf_u8(out, UNCOMPRESSED);
    myco_buf_bytes(out, plain.data, plain.size);
}

static struct myco_slice skip_tag(struct myco_slice stored)
{
    return myco_bytes((const char *)stored.data + 1, stored.size - 1);
}

int myco_uncompressed_size(struct myco_slice stored, size_t *size)
{
    uint8_t codec_tag = stored.size ? *(const uint8_t *)stored.data : UINT8_MAX;
    if (codec_tag > ZSTD) return MYCO_ECORRUPT;
    struct myco_slice bytes = skip_tag(stored);
    *size = bytes.size;
    if (codec_tag == UNCOMPRESSED) return 0;
    unsigned long long frame_size = ZSTD_getFrameContentSize(bytes.data, bytes.size);
    /* zstd's error values are huge, so this check rejects them too. */
    if (frame_size > MYCO_VALUE_SIZE_MAX) return MYCO_ECORRUPT;
    *size = (size_t)frame_size;
    return 0;
}

int myco_decompress(
    struct myco_slice stored, size_t size_max, struct myco_buf *scratch, struct myco_slice *plain)
{
    size_t plain_size;
    int rc = myco_uncompressed_size(stored, &plain_size);
    if (rc || plain_size > size_max) return MYCO_ECORRUPT;
    *plain = skip_tag(stored);
    if (*(const uint8_t *)stored.data == UNCOMPRESSED) return 0;
    myco_buf_clear(scratch);
    if (!myco_buf_reserve(scratch, plain_size + 1)) return MYCO_ENOMEM;
    scratch->size = ZSTD_decompress(scratch->data, plain_size, plain->data, plain->size);
    if (ZSTD_isError(scratch->size) || scratch->size != plain_size) {
        myco_buf_clear(scratch);
        return MYCO_ECORRUPT;
    }
    *plain = myco_buf_as_slice(scratch);
    return 0;
}
