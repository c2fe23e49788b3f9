/* What a compressed file is written by, one piece after the other: the other way of decompress.h. The same bytes
 * become the same file, however they are cut. */
#ifndef MYCO_RECORD_PACK_H
#define MYCO_RECORD_PACK_H

#include "base/buf.h"

struct rec_pack;

/* kind: "gzip", "zstd"; or "deflate", as files within an archive (ZIP) are packed: there each piece stands by
 * itself, and another pack can go on behind it. EINVAL: another one; ENOMEM. */
int rec_pack_new(struct rec_pack **pack, const char *kind, struct myco_err *err);
void rec_pack_free(struct rec_pack *pack);

/* Takes all of `bytes`, and appends what is ready; with is_end the rest, and it is as new. ENOMEM. */
int rec_pack_next(struct rec_pack *pack, struct myco_slice bytes, bool is_end, struct myco_buf *out,
    struct myco_err *err);

/* The checksum that gzip and ZIP have; `before`: of the bytes before these, or 0. */
uint32_t rec_pack_crc(uint32_t before, struct myco_slice bytes);

#endif
