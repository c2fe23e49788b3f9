/* Backup manifests and their encoding. A manifest holds the cluster's definitions and lists the
 * objects that store each shard. The keys in the object store are:
 * - `cluster/<incarnation>` (decimal): the claim of an incarnation.
 * - `m/<epoch>/<sequence>` (16 hex digits each): a manifest, claim or seal (see chain.h).
 * - `d/<node>/<generation>-<counter>`: data, either sections of many shards or a part of a large
 *   one. */
#pragma once

#include "base/buf.h"

/* The bytes [offset, offset + size) of an object, which hold data that one shard exported. */
struct myco_backup_section {
    uint32_t object;  /* An index into the manifest's `objects`. */
    bool is_snapshot; /* A whole table. Otherwise the section holds the log records (from, to]. */
    uint64_t offset, size;
    uint32_t crc; /* CRC32C of the section */
    uint64_t epoch, from, to;
    uint32_t memory_kib, disk_kib; /* The shard's size at offset `to`. 0 if small or unknown. */
};

/* Returns whether the section is a later piece of a snapshot or log range that spans several
 * objects. Only the first piece states the range; later ones have an empty range. */
static inline bool myco_section_is_continuation(const struct myco_backup_section *section)
{
    return !section->is_snapshot && section->from == section->to;
}

struct myco_manifest_shard {
    uint64_t septum;
    uint32_t shard;
    uint32_t section_count; /* Sections are contiguous, starting with a snapshot or offset 0. */
    struct myco_backup_section *sections;
};
struct myco_manifest_object {
    char *key;
    uint64_t size;
};
struct myco_manifest {
    bool is_seal; /* Marks the end of an epoch; only epoch, sequence, nonce, sealed_by apply. */
    /* For an end marker: the epoch of the writer that stored it. For `cluster/<n>`: the node that
     * is forming a cluster with this claim, or 0. */
    uint64_t sealed_by;
    uint64_t cluster, incarnation, epoch, sequence, nonce;
    uint64_t written_at_ms;
    char *previous_key;          /* The key of the preceding manifest, or "". */
    struct myco_buf definitions; /* Septa and policies, as in a snapshot of the Raft state. */
    struct myco_manifest_object *objects;
    uint32_t object_count;
    struct myco_manifest_shard *shards;
    uint32_t shard_count;
    char **dropped_keys; /* Objects that may be deleted once this manifest is stored. */
    uint32_t dropped_count;
};

#define MYCO_MANIFEST_EACH_SECTION(section, manifest)                                              \
    for (uint32_t section##_shard = 0; section##_shard < (manifest)->shard_count;                  \
         section##_shard++)                                                                        \
        for (struct myco_backup_section                                                            \
                 *section = (manifest)->shards[section##_shard].sections,                          \
                 *section##_end =                                                                  \
                     section ? section + (manifest)->shards[section##_shard].section_count : NULL; \
             section != section##_end; section++)

/* Format versions. Version 3 is version 2 plus the sizes of shards. */
enum { MYCO_MANIFEST_FULL = 1, MYCO_MANIFEST_INCREMENTAL = 2, MYCO_MANIFEST_SIZED = 3 };

void myco_manifest_copy(struct myco_manifest *to, const struct myco_manifest *from);
void myco_manifest_clear_dropped_keys(struct myco_manifest *manifest);
void myco_manifest_free(struct myco_manifest *manifest); /* Frees the contents and zeroes it. */
/* Encodes and decodes format 1 only. To read a manifest of any format, see manifest_catalog.h. */
void myco_manifest_encode(const struct myco_manifest *manifest, struct myco_buf *out);
int myco_manifest_decode(struct myco_manifest *manifest, struct myco_slice bytes,
    struct myco_err *err); /* Fails with ECORRUPT or EVERSION. */
void myco_manifest_key(char key[64], uint64_t epoch, uint64_t sequence);
bool myco_manifest_key_parse(const char *key, uint64_t *epoch, uint64_t *sequence);

/* Shared with manifest_catalog.c. */
unsigned myco__manifest_version(struct myco_slice bytes);
void myco__manifest_put_header(
    struct myco_buf *out, const struct myco_manifest *manifest, unsigned version);
/* Checks the magic, checksum and version, reads the header, and points `body` at the rest. */
int myco__manifest_read_header(struct myco_manifest *manifest, struct myco_slice bytes,
    unsigned version, struct myco_reader *body, struct myco_err *err);
const char *myco__manifest_find_error(const struct myco_manifest *manifest); /* NULL if valid. */
