/* Decompresses gzip and zstd, including concatenated files and zero padding after gzip data. */
#include "base/decompressor.h"

#include <string.h>
#include <zlib.h>
#include <zstd.h>

#include "base/err.h"
#include "base/mem.h"

enum { MAX_WINDOW_BITS = 15, GZIP_HEADER_FLAG = 16 };

struct gzip_decompressor {
    struct myco_decompressor base;
    z_stream stream;
};

struct zstd_decompressor {
    struct myco_decompressor base;
    ZSTD_DStream *stream;
};

static int next_gzip(struct myco_decompressor *decompressor, struct myco_slice input,
    size_t *consumed, uint8_t *output, size_t *size, struct myco_err *err)
{
    z_stream *stream = &((struct gzip_decompressor *)decompressor)->stream;
    const uint8_t *bytes = input.data;
    *consumed = 0;
    while (decompressor->is_complete && *consumed < input.size && bytes[*consumed] == 0)
        ++*consumed;
    stream->next_in = (z_const Bytef *)bytes + *consumed;
    stream->avail_in = (uInt)(input.size - *consumed);
    stream->next_out = output;
    stream->avail_out = (uInt)*size;
    if (stream->avail_in) decompressor->is_complete = false;
    int result =
        stream->avail_in || !decompressor->is_complete ? inflate(stream, Z_NO_FLUSH) : Z_BUF_ERROR;
    *consumed = input.size - stream->avail_in;
    *size -= stream->avail_out;
    if (result == Z_STREAM_END) {
        decompressor->is_complete = true;
        inflateReset(stream);
    } else if (result != Z_OK && result != Z_BUF_ERROR) {
        return myco_err(err, result == Z_MEM_ERROR ? MYCO_ENOMEM : MYCO_ECORRUPT,
            "the data is corrupt or not in gzip format: %s",
            stream->msg ? stream->msg : "no details");
    }
    return 0;
}

static int next_zstd(struct myco_decompressor *decompressor, struct myco_slice input,
    size_t *consumed, uint8_t *output, size_t *size, struct myco_err *err)
{
    ZSTD_inBuffer in = {input.data, input.size, 0};
    ZSTD_outBuffer out = {output, *size, 0};
    size_t result =
        ZSTD_decompressStream(((struct zstd_decompressor *)decompressor)->stream, &out, &in);
    *consumed = in.pos;
    *size = out.pos;
    if (ZSTD_isError(result))
        return myco_err(err, MYCO_ECORRUPT, "the data is corrupt or not in zstd format: %s",
            ZSTD_getErrorName(result));
    if (in.pos || out.pos) decompressor->is_complete = result == 0;
    return 0;
}

static void free_gzip(struct myco_decompressor *decompressor)
{
    inflateEnd(&((struct gzip_decompressor *)decompressor)->stream);
    myco_free(decompressor);
}

static void free_zstd_decompressor(struct myco_decompressor *decompressor)
{
    ZSTD_freeDStream(((struct zstd_decompressor *)decompressor)->stream);
    myco_free(decompressor);
}

static struct myco_decompressor *new_inflate_decompressor(int window)
{
    struct gzip_decompressor *gzip = myco_alloc(sizeof *gzip);
    *gzip =
        (struct gzip_decompressor){.base = {next_gzip, free_gzip, window > MAX_WINDOW_BITS, false}};
    if (inflateInit2(&gzip->stream, window) == Z_OK) return &gzip->base;
    myco_free(gzip);
    return NULL;
}

static struct myco_decompressor *new_zstd_decompressor(void)
{
    struct zstd_decompressor *zstd = myco_alloc(sizeof *zstd);
    *zstd = (struct zstd_decompressor){
        {next_zstd, free_zstd_decompressor, true, false}, ZSTD_createDStream()};
    if (zstd->stream) return &zstd->base;
    myco_free(zstd);
    return NULL;
}

int myco_decompressor_new(
    struct myco_decompressor **decompressor, const char *kind, struct myco_err *err)
{
    if (strcmp(kind, "gzip") == 0)
        *decompressor = new_inflate_decompressor(MAX_WINDOW_BITS + GZIP_HEADER_FLAG);
    else if (strcmp(kind, "zlib") == 0) /* RFC 1950 */
        *decompressor = new_inflate_decompressor(MAX_WINDOW_BITS);
    else if (strcmp(kind, "deflate") == 0) /* RFC 1951, without a header */
        *decompressor = new_inflate_decompressor(-MAX_WINDOW_BITS);
    else if (strcmp(kind, "zstd") == 0)
        *decompressor = new_zstd_decompressor();
    else
        return myco_err(err, MYCO_EINVAL, "unknown compression '%s'; use gzip or zstd", kind);
    return *decompressor
               ? 0
               : myco_err(err, MYCO_ENOMEM, "out of memory while starting %s decompression", kind);
}

int myco_decompressor_next(struct myco_decompressor *decompressor, struct myco_slice input,
    size_t *consumed, size_t size_max, struct myco_buf *out, struct myco_err *err)
{
    if (decompressor->has_failed)
        return myco_err(err, MYCO_ECORRUPT, "the compressed data is corrupt");
    if (!myco_buf_reserve(out, size_max))
        return myco_err(err, MYCO_ENOMEM, "out of memory while decompressing data");
    size_t output_size = size_max;
    int rc =
        decompressor->next(decompressor, input, consumed, out->data + out->size, &output_size, err);
    decompressor->has_failed = rc != 0;
    if (rc == 0) out->size += output_size;
    return rc;
}

bool myco_decompressor_is_complete(const struct myco_decompressor *decompressor)
{
    return decompressor->is_complete;
}
