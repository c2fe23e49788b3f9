/* Encodes and decodes manifest format 1.
 *
 *   "MYCM" | version u16 | seal u8 | 0 u8 | cluster | incarnation | epoch | sequence | nonce
 *   | written_at_ms | sealed_by                                  (u64 each; a seal ends here)
 *   | previous | definitions                                  (u32 size, bytes)
 *   | objects: count u32, then key, size u64
 *   | shards: count u32, then septum u64, shard u32, sections: count u32, then 49 bytes each
 *   | dropped: count u32, then keys
 *   | CRC32C u32 of everything before it
 *
 * A decoded manifest is valid: its object indexes exist, its sections lie inside their objects, and
 * each shard's sections follow one another without gaps. */
#include "object/manifest.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "object/encryption_at_rest.h"

#define MANIFEST_MAGIC 0x4d43594d /* "MYCM", little-endian */
#define KEY_SIZE_MAX   1024

/* Minimum encoded sizes. They keep a corrupt count from causing a huge allocation. */
enum {
    OBJECT_SIZE_MIN = 4 + 8,
    SHARD_SIZE_MIN = 8 + 4 + 4,
    SECTION_SIZE = 4 + 1 + 8 + 8 + 4 + 8 + 8 + 8,
    DROPPED_SIZE_MIN = 4
};

void myco_manifest_clear_dropped_keys(struct myco_manifest *manifest)
{
    for (uint32_t i = 0; i < manifest->dropped_count; i++) myco_free(manifest->dropped_keys[i]);
    manifest->dropped_count = 0;
}

void myco_manifest_free(struct myco_manifest *manifest)
{
    for (uint32_t i = 0; i < manifest->object_count; i++) myco_free(manifest->objects[i].key);
    for (uint32_t i = 0; i < manifest->shard_count; i++) myco_free(manifest->shards[i].sections);
    myco_manifest_clear_dropped_keys(manifest);
    myco_free(manifest->objects);
    myco_free(manifest->shards);
    myco_free(manifest->dropped_keys);
    myco_free(manifest->previous_key);
    myco_buf_free(&manifest->definitions);
    memset(manifest, 0, sizeof(*manifest));
}

static void *copy_items(const void *items, size_t count, size_t size)
{
    return count ? myco_memdup(items, count * size) : NULL;
}

void myco_manifest_copy(struct myco_manifest *to, const struct myco_manifest *from)
{
    *to = *from;
    to->previous_key = myco_strdup(from->previous_key ? from->previous_key : "");
    to->definitions = (struct myco_buf){0};
    myco_buf_append(&to->definitions, &from->definitions);
    to->objects = copy_items(from->objects, from->object_count, sizeof *to->objects);
    for (uint32_t i = 0; i < to->object_count; i++)
        to->objects[i].key = myco_strdup(from->objects[i].key);
    to->shards = copy_items(from->shards, from->shard_count, sizeof *to->shards);
    for (uint32_t i = 0; i < to->shard_count; i++)
        to->shards[i].sections = copy_items(from->shards[i].sections, from->shards[i].section_count,
            sizeof(struct myco_backup_section));
    to->dropped_keys =
        copy_items(from->dropped_keys, from->dropped_count, sizeof *to->dropped_keys);
    for (uint32_t i = 0; i < to->dropped_count; i++)
        to->dropped_keys[i] = myco_strdup(from->dropped_keys[i]);
}

void myco_manifest_key(char key[64], uint64_t epoch, uint64_t sequence)
{
    snprintf(key, 64, "m/%016llx/%016llx", (unsigned long long)epoch, (unsigned long long)sequence);
}

bool myco_manifest_key_parse(const char *key, uint64_t *epoch, uint64_t *sequence)
{
    static const char digits[] = "0123456789abcdef";
    if (strlen(key) != 2 + 16 + 1 + 16 || strncmp(key, "m/", 2) != 0 || key[18] != '/' ||
        strspn(key + 2, digits) != 16 || strspn(key + 19, digits) != 16)
        return false;
    *epoch = strtoull(key + 2, NULL, 16);
    *sequence = strtoull(key + 19, NULL, 16);
    return true;
}

static void put_section(struct myco_buf *out, const struct myco_backup_section *section)
{
    myco_buf_u32(out, section->object);
    myco_buf_u8(out, section->is_snapshot);
    myco_buf_u64(out, section->offset);
    myco_buf_u64(out, section->size);
    myco_buf_u32(out, section->crc);
    myco_buf_u64(out, section->epoch);
    myco_buf_u64(out, section->from);
    myco_buf_u64(out, section->to);
}

static void put_shard(struct myco_buf *out, const struct myco_manifest_shard *shard)
{
    myco_buf_u64(out, shard->septum);
    myco_buf_u32(out, shard->shard);
    myco_buf_u32(out, shard->section_count);
    for (uint32_t i = 0; i < shard->section_count; i++) put_section(out, &shard->sections[i]);
}

void myco__manifest_put_header(
    struct myco_buf *out, const struct myco_manifest *manifest, unsigned version)
{
    myco_buf_u32(out, MANIFEST_MAGIC);
    myco_buf_u16(out, (uint16_t)version);
    myco_buf_u8(out, manifest->is_seal);
    myco_buf_u8(out, 0);
    myco_buf_u64(out, manifest->cluster);
    myco_buf_u64(out, manifest->incarnation);
    myco_buf_u64(out, manifest->epoch);
    myco_buf_u64(out, manifest->sequence);
    myco_buf_u64(out, manifest->nonce);
    myco_buf_u64(out, manifest->written_at_ms);
    myco_buf_u64(out, manifest->sealed_by);
}

static void put_body(struct myco_buf *out, const struct myco_manifest *manifest)
{
    myco_buf_str(out, manifest->previous_key != NULL ? manifest->previous_key : "");
    myco_buf_nest(out, &manifest->definitions);
    myco_buf_u32(out, manifest->object_count);
    for (uint32_t i = 0; i < manifest->object_count; i++) {
        myco_buf_str(out, manifest->objects[i].key);
        myco_buf_u64(out, manifest->objects[i].size);
    }
    myco_buf_u32(out, manifest->shard_count);
    for (uint32_t i = 0; i < manifest->shard_count; i++) put_shard(out, &manifest->shards[i]);
    myco_buf_u32(out, manifest->dropped_count);
    for (uint32_t i = 0; i < manifest->dropped_count; i++)
        myco_buf_str(out, manifest->dropped_keys[i]);
}

void myco_manifest_encode(const struct myco_manifest *manifest, struct myco_buf *out)
{
    size_t start_offset = out->size;
    myco__manifest_put_header(out, manifest, MYCO_MANIFEST_FULL);
    if (!manifest->is_seal) put_body(out, manifest);
    if (out->failed) return;
    myco_buf_u32(out, myco_crc32c(0, out->data + start_offset, out->size - start_offset));
}

/* Reads a count, and allocates that many zeroed items. Too little input fails the reader. So does
 * too little memory, which also sets `*lacks_memory`. */
static void *read_items(
    struct myco_reader *reader, uint32_t *count, size_t wire_size, size_t size, bool *lacks_memory)
{
    uint32_t encoded_count = myco_read_u32(reader);
    void *items = NULL;
    *count = 0;
    if (reader->failed || encoded_count == 0) return NULL;
    if (encoded_count <= myco_read_left(reader) / wire_size) {
        items = myco_try_array(encoded_count, size);
        *lacks_memory |= items == NULL;
    }
    if (items == NULL) {
        reader->failed = true;
        return NULL;
    }
    *count = encoded_count;
    return items;
}

static void read_section(struct myco_reader *reader, struct myco_backup_section *section)
{
    section->object = myco_read_u32(reader);
    section->is_snapshot = myco_read_u8(reader) != 0;
    section->offset = myco_read_u64(reader);
    section->size = myco_read_u64(reader);
    section->crc = myco_read_u32(reader);
    section->epoch = myco_read_u64(reader);
    section->from = myco_read_u64(reader);
    section->to = myco_read_u64(reader);
}

static void read_shard(
    struct myco_reader *reader, struct myco_manifest_shard *shard, bool *lacks_memory)
{
    shard->septum = myco_read_u64(reader);
    shard->shard = myco_read_u32(reader);
    shard->sections = read_items(reader, &shard->section_count, SECTION_SIZE,
        sizeof(struct myco_backup_section), lacks_memory);
    for (uint32_t i = 0; i < shard->section_count; i++) read_section(reader, &shard->sections[i]);
}

static void read_header(struct myco_reader *reader, struct myco_manifest *manifest)
{
    manifest->is_seal = myco_read_u8(reader) != 0;
    myco_read_u8(reader);
    manifest->cluster = myco_read_u64(reader);
    manifest->incarnation = myco_read_u64(reader);
    manifest->epoch = myco_read_u64(reader);
    manifest->sequence = myco_read_u64(reader);
    manifest->nonce = myco_read_u64(reader);
    manifest->written_at_ms = myco_read_u64(reader);
    manifest->sealed_by = myco_read_u64(reader);
}

static void read_body(
    struct myco_reader *reader, struct myco_manifest *manifest, bool *lacks_memory)
{
    manifest->previous_key = myco_read_strdup(reader, KEY_SIZE_MAX);
    struct myco_slice definitions = myco_read_slice(reader);
    myco_buf_bytes(&manifest->definitions, definitions.data, definitions.size);
    manifest->objects = read_items(reader, &manifest->object_count, OBJECT_SIZE_MIN,
        sizeof(struct myco_manifest_object), lacks_memory);
    for (uint32_t i = 0; i < manifest->object_count; i++) {
        manifest->objects[i].key = myco_read_strdup(reader, KEY_SIZE_MAX);
        manifest->objects[i].size = myco_read_u64(reader);
    }
    manifest->shards = read_items(reader, &manifest->shard_count, SHARD_SIZE_MIN,
        sizeof(struct myco_manifest_shard), lacks_memory);
    for (uint32_t i = 0; i < manifest->shard_count; i++)
        read_shard(reader, &manifest->shards[i], lacks_memory);
    manifest->dropped_keys = read_items(
        reader, &manifest->dropped_count, DROPPED_SIZE_MIN, sizeof(char *), lacks_memory);
    for (uint32_t i = 0; i < manifest->dropped_count; i++) {
        manifest->dropped_keys[i] = myco_read_strdup(reader, KEY_SIZE_MAX);
    }
}

static const char *find_section_error(const struct myco_manifest *manifest,
    const struct myco_backup_section *section, const struct myco_backup_section *previous)
{
    if (section->object >= manifest->object_count)
        return "a shard's backup refers to an object that is not listed in the manifest";
    uint64_t object_size = manifest->objects[section->object].size;
    if (section->offset > object_size || section->size > object_size - section->offset)
        return "a shard's backup is corrupted: a section extends beyond the end of its object";
    if (section->to < section->from)
        return "a shard's backup is corrupted: a section ends before it begins";
    if (previous == NULL)
        return section->is_snapshot || section->from == 0
                   ? NULL
                   : "a shard's backup is incomplete: the first section is missing";
    return !section->is_snapshot && section->from == previous->to
               ? NULL
               : "a shard's backup is incomplete: there is a gap between two sections of its log";
}

const char *myco__manifest_find_error(const struct myco_manifest *manifest)
{
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        const struct myco_manifest_shard *shard = &manifest->shards[i];
        for (uint32_t k = 0; k < shard->section_count; k++) {
            const struct myco_backup_section *section = &shard->sections[k];
            const char *problem = find_section_error(manifest, section, k > 0 ? section - 1 : NULL);
            if (problem != NULL) return problem;
        }
    }
    return NULL;
}

/* Verifies the checksum before the version, so that corruption is not reported as a new format. */
static int verify_envelope(struct myco_slice bytes, unsigned expected_version, struct myco_err *err)
{
    struct myco_reader header = myco_reader(bytes.data, bytes.size);
    uint32_t magic = myco_read_u32(&header), version = myco_read_u16(&header);
    uint64_t key_id;
    if (myco_object_is_encrypted(bytes, &key_id))
        return myco_err(err, MYCO_EDENIED,
            "the object is encrypted with key %016llx: start the node with --store-key",
            (unsigned long long)key_id);
    if (bytes.size < 12 || magic != MANIFEST_MAGIC)
        return myco_err(err, MYCO_ECORRUPT, "the object is not a manifest of a backup");
    const uint8_t *crc_start = (const uint8_t *)bytes.data + bytes.size - 4;
    struct myco_reader crc_reader = myco_reader(crc_start, 4);
    if (myco_read_u32(&crc_reader) != myco_crc32c(0, bytes.data, bytes.size - 4)) {
        return myco_err(err, MYCO_ECORRUPT, "the checksum of the manifest does not match");
    }
    if (version == expected_version) return 0;
    return myco_err(err, MYCO_EVERSION,
        "the manifest has format version %u, but this node supports version %u", (unsigned)version,
        expected_version);
}

unsigned myco__manifest_version(struct myco_slice bytes)
{
    struct myco_reader header = myco_reader(bytes.data, bytes.size);
    return myco_read_u32(&header) == MANIFEST_MAGIC ? myco_read_u16(&header) : 0;
}

int myco__manifest_read_header(struct myco_manifest *manifest, struct myco_slice bytes,
    unsigned version, struct myco_reader *body, struct myco_err *err)
{
    memset(manifest, 0, sizeof(*manifest));
    int status = verify_envelope(bytes, version, err);
    if (status != 0) return status;
    *body = myco_reader((const uint8_t *)bytes.data + 6, bytes.size - 10);
    read_header(body, manifest);
    return 0;
}

int myco_manifest_decode(
    struct myco_manifest *manifest, struct myco_slice bytes, struct myco_err *err)
{
    struct myco_reader reader;
    int status = myco__manifest_read_header(manifest, bytes, MYCO_MANIFEST_FULL, &reader, err);
    if (status != 0) return status;
    bool lacks_memory = false;
    if (!manifest->is_seal) read_body(&reader, manifest, &lacks_memory);
    const char *error_text = NULL;
    if (lacks_memory || manifest->definitions.failed)
        status = myco_err(err, MYCO_ENOMEM, "out of memory while reading the backup manifest");
    else if (!myco_read_done(&reader))
        error_text = "the backup manifest has unexpected data after its last field";
    else
        error_text = myco__manifest_find_error(manifest);
    if (error_text != NULL) status = myco_err(err, MYCO_ECORRUPT, "manifest: %s", error_text);
    if (status != 0) myco_manifest_free(manifest);
    return status;
}
