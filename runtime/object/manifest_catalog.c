/* Manifest format 2: the encoding of checkpoints and deltas.
 *
 *   the header of format 1 (manifest.c) with version 2 | checkpoint u64
 *   | the body, in compressed blocks of up to 1 MiB (u32 size, then base/zstd_value.h) | CRC32C u32
 *
 * Numbers in the body are LEB128 varints. Each list starts with its length.
 *
 *   previous | defined: 0, or 1 followed by definitions and retentions
 *   | objects added since the base | changed shards: index, septum, shard, sections kept, new ones
 *   | objects dropped since the base | earlier checkpoints (only in a checkpoint)
 *
 * Format 3 adds the size of the shard to each section. It is written only if a size is known. */
#include "object/manifest_catalog.h"

#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/varint.h"
#include "base/zstd_value.h"

#define BLOCK_SIZE             (1024u * 1024)
#define MANIFEST_BODY_SIZE_MAX (512u * BLOCK_SIZE)
#define KEY_SIZE_MAX           1024

void myco_catalog_free(struct myco_catalog *catalog)
{
    for (size_t i = 0; i < catalog->drop_count; i++) myco_free(catalog->drops[i].key);
    myco_manifest_free(&catalog->manifest);
    myco_free(catalog->origins);
    myco_free(catalog->drops);
    myco_free(catalog->checkpoints);
    myco_free(catalog->retentions);
    memset(catalog, 0, sizeof *catalog);
}

void myco_catalog_add_dropped_object(struct myco_catalog *catalog, struct myco_dropped_object drop)
{
    MYCO_ARRAY_PUSH(catalog->drops, catalog->drop_count, catalog->drop_capacity, drop);
}

void myco_catalog_add_checkpoint(struct myco_catalog *catalog, struct myco_chain_position position)
{
    MYCO_ARRAY_APPEND(catalog->checkpoints, catalog->checkpoint_count,
        (struct myco_catalog_checkpoint){.position = position});
}

/* Returns the number of the manifest that manifest `sequence` is a delta of; 0 for a checkpoint. */
static uint64_t delta_base_sequence(uint64_t checkpoint, uint64_t sequence)
{
    uint64_t since_checkpoint = sequence - checkpoint;
    return since_checkpoint ? checkpoint + (since_checkpoint & (since_checkpoint - 1)) : 0;
}

unsigned myco_catalog_delta_path(
    uint64_t checkpoint, uint64_t sequence, uint64_t path[MYCO_CATALOG_DEPTH_MAX])
{
    unsigned path_length = (unsigned)__builtin_popcountll(sequence - checkpoint) + 1;
    for (unsigned i = path_length; i-- > 0; sequence = delta_base_sequence(checkpoint, sequence))
        path[i] = sequence;
    return path_length;
}

struct catalog_encoder {
    const struct myco_catalog *catalog;
    struct myco_chain_position base; /* The manifest that this delta builds on; zero if none. */
    uint32_t *object_numbers;        /* For each object: 1 + its index among those written, or 0. */
    bool has_section_sizes;
    struct myco_buf body;
};

static void put_position(struct myco_buf *out, struct myco_chain_position position)
{
    myco_varint_write(out, position.epoch);
    myco_varint_write(out, position.sequence);
}

static void put_origin(struct myco_buf *out, const struct myco_backup_object_provenance *origin)
{
    put_position(out, origin->added);
    myco_varint_write(out, origin->septum_mask);
}

static bool is_after_base(
    const struct catalog_encoder *encoder, struct myco_chain_position position)
{
    return !encoder->base.sequence || myco_chain_position_before(encoder->base, position);
}

static void put_septum_definitions(struct myco_buf *out, const struct myco_catalog *catalog)
{
    myco_buf_nest(out, &catalog->manifest.definitions);
    myco_varint_write(out, catalog->retention_count);
    for (size_t i = 0; i < catalog->retention_count; i++) {
        myco_varint_write(out, catalog->retentions[i].septum);
        myco_varint_write(out, catalog->retentions[i].retain_ms);
        myco_varint_write(out, catalog->retentions[i].deleted_ms);
    }
}

static void encode_manifest_objects(struct catalog_encoder *encoder)
{
    const struct myco_catalog *catalog = encoder->catalog;
    const struct myco_manifest *manifest = &catalog->manifest;
    uint32_t added_count = 0;
    for (uint32_t i = 0; i < manifest->object_count; i++)
        if (is_after_base(encoder, catalog->origins[i].added))
            encoder->object_numbers[i] = ++added_count;
    myco_varint_write(&encoder->body, added_count);
    for (uint32_t i = 0; i < manifest->object_count; i++) {
        if (!encoder->object_numbers[i]) continue;
        myco_buf_str(&encoder->body, manifest->objects[i].key);
        myco_varint_write(&encoder->body, manifest->objects[i].size);
        put_origin(&encoder->body, &catalog->origins[i]);
    }
}

/* Counts the shard's sections that the base manifest already has. They precede all new ones. */
static uint32_t count_base_sections(
    const struct catalog_encoder *encoder, const struct myco_manifest_shard *shard)
{
    uint32_t section_count = shard->section_count;
    while (section_count > 0 && encoder->object_numbers[shard->sections[section_count - 1].object])
        section_count--;
    return section_count;
}

static bool has_shard_changed(
    const struct catalog_encoder *encoder, const struct myco_manifest_shard *shard)
{
    return !encoder->base.sequence || count_base_sections(encoder, shard) < shard->section_count;
}

/* Epochs and offsets are stored relative to the previous section, which makes them short. */
static void encode_shard(struct catalog_encoder *encoder, const struct myco_manifest_shard *shard)
{
    struct myco_buf *out = &encoder->body;
    uint32_t base_section_count = count_base_sections(encoder, shard);
    myco_varint_write(out, shard->septum);
    myco_varint_write(out, shard->shard);
    myco_varint_write(out, base_section_count);
    myco_varint_write(out, shard->section_count - base_section_count);
    for (uint32_t i = base_section_count; i < shard->section_count; i++) {
        const struct myco_backup_section *section = &shard->sections[i];
        myco_varint_write(out,
            (uint64_t)(encoder->object_numbers[section->object] - 1) << 1 | section->is_snapshot);
        myco_varint_write(out, section->offset);
        myco_varint_write(out, section->size);
        myco_buf_u32(out, section->crc);
        myco_varint_write(out, section->epoch ^ (i ? section[-1].epoch : 0));
        if (i == 0) myco_varint_write(out, section->from);
        myco_varint_write(out, section->to - section->from);
        if (!encoder->has_section_sizes) continue;
        myco_varint_write(out, section->memory_kib);
        myco_varint_write(out, section->disk_kib);
    }
}

static void put_shards(struct catalog_encoder *encoder)
{
    const struct myco_manifest *manifest = &encoder->catalog->manifest;
    uint32_t changed_count = 0;
    for (uint32_t i = 0; i < manifest->shard_count; i++)
        changed_count += has_shard_changed(encoder, &manifest->shards[i]);
    myco_varint_write(&encoder->body, changed_count);
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        if (!has_shard_changed(encoder, &manifest->shards[i])) continue;
        myco_varint_write(&encoder->body, i);
        encode_shard(encoder, &manifest->shards[i]);
    }
}

/* Writes the objects that became unused since the base manifest. They are last in `drops`. */
static void put_newly_unused_objects(struct catalog_encoder *encoder)
{
    const struct myco_catalog *catalog = encoder->catalog;
    size_t first_new_drop = catalog->drop_count;
    while (
        first_new_drop > 0 && is_after_base(encoder, catalog->drops[first_new_drop - 1].dropped_at))
        first_new_drop--;
    myco_varint_write(&encoder->body, catalog->drop_count - first_new_drop);
    for (size_t i = first_new_drop; i < catalog->drop_count; i++) {
        myco_buf_str(&encoder->body, catalog->drops[i].key);
        put_origin(&encoder->body, &catalog->drops[i].origin);
        put_position(&encoder->body, catalog->drops[i].dropped_at);
        myco_varint_write(&encoder->body, catalog->drops[i].dropped_ms);
    }
}

static void put_checkpoints(struct myco_buf *out, const struct myco_catalog *catalog)
{
    myco_varint_write(out, catalog->checkpoint_count);
    for (size_t i = 0; i < catalog->checkpoint_count; i++) {
        put_position(out, catalog->checkpoints[i].position);
        myco_varint_write(out, catalog->checkpoints[i].stored_ms);
    }
}

static void put_compressed_blocks(struct myco_buf *out, const struct myco_buf *body)
{
    struct myco_buf block = {0};
    for (size_t offset = 0; offset < body->size; offset += BLOCK_SIZE) {
        size_t size = body->size - offset < BLOCK_SIZE ? body->size - offset : BLOCK_SIZE;
        myco_buf_clear(&block);
        myco_compress(myco_bytes(body->data + offset, size), 0, &block);
        myco_buf_nest(out, &block);
    }
    out->failed |= body->failed;
    myco_buf_free(&block);
}

void myco_catalog_encode(
    const struct myco_catalog *catalog, uint64_t defined_sequence, struct myco_buf *out)
{
    const struct myco_manifest *manifest = &catalog->manifest;
    uint64_t delta_base = delta_base_sequence(catalog->checkpoint_sequence, manifest->sequence);
    bool has_definitions = !delta_base || defined_sequence > delta_base;
    size_t start_offset = out->size;
    struct catalog_encoder encoder = {.catalog = catalog,
        .base = {delta_base ? manifest->epoch : 0, delta_base},
        .object_numbers = myco_alloc((manifest->object_count + 1) * sizeof *encoder.object_numbers),
        .body = {.size_max = MANIFEST_BODY_SIZE_MAX}};
    MYCO_MANIFEST_EACH_SECTION (section, manifest)
        encoder.has_section_sizes |= section->memory_kib || section->disk_kib;
    myco_buf_str(&encoder.body, manifest->previous_key ? manifest->previous_key : "");
    myco_varint_write(&encoder.body, has_definitions);
    if (has_definitions) put_septum_definitions(&encoder.body, catalog);
    encode_manifest_objects(&encoder);
    put_shards(&encoder);
    put_newly_unused_objects(&encoder);
    if (!delta_base) put_checkpoints(&encoder.body, catalog);
    myco__manifest_put_header(
        out, manifest, encoder.has_section_sizes ? MYCO_MANIFEST_SIZED : MYCO_MANIFEST_INCREMENTAL);
    myco_buf_u64(out, catalog->checkpoint_sequence);
    put_compressed_blocks(out, &encoder.body);
    if (!out->failed)
        myco_buf_u32(out, myco_crc32c(0, out->data + start_offset, out->size - start_offset));
    myco_buf_free(&encoder.body);
    myco_free(encoder.object_numbers);
}

struct body_reader {
    struct myco_reader in;
    bool lacks_memory; /* `in` has failed for this reason, so the manifest may be intact. */
};

/* Reads a length and extends *items, which has `count` items, by that many zeroed items. Each item
 * takes at least 3 bytes of input, which bounds the memory. Returns the new count. */
static size_t read_list(struct body_reader *reader, void *items, size_t count, size_t item_size)
{
    struct myco_reader *in = &reader->in;
    uint64_t added_count = myco_varint_read(in);
    void *old, *grown = NULL;
    if (in->failed || added_count == 0) return count;
    if (added_count <= myco_read_left(in) / 3) {
        grown = myco_try_alloc((count + added_count) * item_size);
        reader->lacks_memory |= !grown;
    }
    if (!grown) {
        in->failed = true;
        return count;
    }
    memcpy(&old, items, sizeof old);
    memset(grown, 0, (count + added_count) * item_size);
    if (count) memcpy(grown, old, count * item_size);
    myco_free(old);
    memcpy(items, &grown, sizeof grown);
    return count + added_count;
}

static struct myco_chain_position read_position(struct myco_reader *in)
{
    struct myco_chain_position position;
    position.epoch = myco_varint_read(in);
    position.sequence = myco_varint_read(in);
    return position;
}

static struct myco_backup_object_provenance read_origin(struct myco_reader *in)
{
    struct myco_backup_object_provenance origin;
    origin.added = read_position(in);
    origin.septum_mask = myco_varint_read(in);
    return origin;
}

static int compare_retentions(const void *a, const void *b)
{
    const struct myco_septum_backup_retention *first = a, *second = b;
    return (first->septum > second->septum) - (first->septum < second->septum);
}

struct myco_septum_backup_retention *myco_catalog_find_retention(
    const struct myco_catalog *catalog, uint64_t septum)
{
    struct myco_septum_backup_retention key = {.septum = septum};
    if (!catalog->retention_count) return NULL;
    return bsearch(
        &key, catalog->retentions, catalog->retention_count, sizeof key, compare_retentions);
}

static void read_definitions(struct body_reader *reader, struct myco_catalog *catalog)
{
    struct myco_reader *in = &reader->in;
    struct myco_slice definitions = myco_read_slice(in);
    myco_buf_clear(&catalog->manifest.definitions);
    myco_buf_bytes(&catalog->manifest.definitions, definitions.data, definitions.size);
    catalog->retention_count =
        read_list(reader, &catalog->retentions, 0, sizeof *catalog->retentions);
    for (size_t i = 0; i < catalog->retention_count; i++) {
        catalog->retentions[i].septum = myco_varint_read(in);
        catalog->retentions[i].retain_ms = myco_varint_read(in);
        catalog->retentions[i].deleted_ms = myco_varint_read(in);
    }
    if (catalog->retention_count) /* Earlier releases did not sort them. */
        qsort(catalog->retentions, catalog->retention_count, sizeof *catalog->retentions,
            compare_retentions);
}

static void read_manifest_objects(struct body_reader *reader, struct myco_catalog *catalog)
{
    struct myco_reader *in = &reader->in;
    struct myco_manifest *manifest = &catalog->manifest;
    uint32_t first_new = manifest->object_count;
    manifest->object_count =
        (uint32_t)read_list(reader, &manifest->objects, first_new, sizeof *manifest->objects);
    catalog->origins =
        myco_realloc(catalog->origins, (manifest->object_count + 1) * sizeof *catalog->origins);
    for (uint32_t i = first_new; i < manifest->object_count; i++) {
        manifest->objects[i].key = myco_read_strdup(in, KEY_SIZE_MAX);
        manifest->objects[i].size = myco_varint_read(in);
        catalog->origins[i] = read_origin(in);
    }
}

static void read_shard(struct body_reader *reader, struct myco_manifest_shard *shard,
    uint32_t first_new_object, bool has_sizes)
{
    struct myco_reader *in = &reader->in;
    shard->septum = myco_varint_read(in);
    shard->shard = (uint32_t)myco_varint_read(in);
    uint64_t base_section_count = myco_varint_read(in);
    if (base_section_count > shard->section_count) in->failed = true;
    if (in->failed) return;
    shard->section_count =
        (uint32_t)read_list(reader, &shard->sections, base_section_count, sizeof *shard->sections);
    for (uint32_t i = (uint32_t)base_section_count; i < shard->section_count; i++) {
        struct myco_backup_section *section = &shard->sections[i];
        uint64_t object = myco_varint_read(in);
        section->object = first_new_object + (uint32_t)(object >> 1);
        section->is_snapshot = object & 1;
        section->offset = myco_varint_read(in);
        section->size = myco_varint_read(in);
        section->crc = myco_read_u32(in);
        section->epoch = myco_varint_read(in) ^ (i ? section[-1].epoch : 0);
        section->from = i ? section[-1].to : myco_varint_read(in);
        section->to = section->from + myco_varint_read(in);
        section->memory_kib = has_sizes ? (uint32_t)myco_varint_read(in) : 0;
        section->disk_kib = has_sizes ? (uint32_t)myco_varint_read(in) : 0;
    }
}

/* `first_new_object` is the index of the first object that this manifest adds. */
static void read_shards(struct body_reader *reader, struct myco_manifest *manifest,
    uint32_t first_new_object, bool has_sizes)
{
    struct myco_reader *in = &reader->in;
    uint32_t old_count = manifest->shard_count;
    uint32_t capacity =
        (uint32_t)read_list(reader, &manifest->shards, old_count, sizeof *manifest->shards);
    for (uint32_t remaining = capacity - old_count; remaining > 0 && !in->failed; remaining--) {
        uint64_t index = myco_varint_read(in);
        if (index > manifest->shard_count) in->failed = true;
        if (in->failed) return;
        if (index == manifest->shard_count) manifest->shard_count++;
        read_shard(reader, &manifest->shards[index], first_new_object, has_sizes);
    }
}

static void read_dropped_objects(struct body_reader *reader, struct myco_catalog *catalog)
{
    struct myco_reader *in = &reader->in;
    size_t first_new = catalog->drop_count;
    catalog->drop_count = read_list(reader, &catalog->drops, first_new, sizeof *catalog->drops);
    catalog->drop_capacity = catalog->drop_count;
    for (size_t i = first_new; i < catalog->drop_count; i++) {
        catalog->drops[i].key = myco_read_strdup(in, KEY_SIZE_MAX);
        catalog->drops[i].origin = read_origin(in);
        catalog->drops[i].dropped_at = read_position(in);
        catalog->drops[i].dropped_ms = myco_varint_read(in);
    }
}

static void read_checkpoints(struct body_reader *reader, struct myco_catalog *catalog)
{
    struct myco_reader *in = &reader->in;
    const struct myco_manifest *manifest = &catalog->manifest;
    catalog->checkpoint_count =
        read_list(reader, &catalog->checkpoints, 0, sizeof *catalog->checkpoints);
    for (size_t i = 0; i < catalog->checkpoint_count; i++) {
        catalog->checkpoints[i].position = read_position(in);
        catalog->checkpoints[i].stored_ms = myco_varint_read(in);
    }
    myco_catalog_add_checkpoint(
        catalog, (struct myco_chain_position){manifest->epoch, manifest->sequence});
}

void myco_manifest_drop_unused_objects(
    struct myco_manifest *manifest, struct myco_backup_object_provenance *origins)
{
    uint32_t *new_indexes = myco_alloc((manifest->object_count + 1) * sizeof *new_indexes);
    uint32_t kept_count = 0;
    MYCO_MANIFEST_EACH_SECTION (section, manifest) new_indexes[section->object] = 1;
    for (uint32_t i = 0; i < manifest->object_count; i++) {
        if (!new_indexes[i]) {
            MYCO_ARRAY_APPEND(
                manifest->dropped_keys, manifest->dropped_count, manifest->objects[i].key);
            continue;
        }
        new_indexes[i] = kept_count;
        if (origins) origins[kept_count] = origins[i];
        manifest->objects[kept_count++] = manifest->objects[i];
    }
    manifest->object_count = kept_count;
    MYCO_MANIFEST_EACH_SECTION (section, manifest) section->object = new_indexes[section->object];
    myco_free(new_indexes);
}

static int read_manifest_body(
    struct myco_catalog *catalog, struct myco_slice body, bool has_sizes, struct myco_err *err)
{
    struct myco_manifest *manifest = &catalog->manifest;
    struct body_reader reader = {.in = myco_reader(body.data, body.size)};
    uint32_t first_new_object = manifest->object_count;
    bool is_delta = manifest->sequence != catalog->checkpoint_sequence;
    myco_free(manifest->previous_key);
    manifest->previous_key = myco_read_strdup(&reader.in, KEY_SIZE_MAX);
    if (myco_varint_read(&reader.in)) read_definitions(&reader, catalog);
    read_manifest_objects(&reader, catalog);
    read_shards(&reader, manifest, first_new_object, has_sizes);
    read_dropped_objects(&reader, catalog);
    if (!is_delta) read_checkpoints(&reader, catalog);
    if (reader.lacks_memory || manifest->definitions.failed)
        return myco_err(err, MYCO_ENOMEM, "out of memory while reading the backup manifest");
    const char *problem =
        myco_read_done(&reader.in) ? myco__manifest_find_error(manifest) : "malformed body";
    if (problem) return myco_err(err, MYCO_ECORRUPT, "manifest: %s", problem);
    if (is_delta) myco_manifest_drop_unused_objects(manifest, catalog->origins);
    myco_manifest_clear_dropped_keys(manifest); /* catalog->drops lists them. */
    return 0;
}

static int read_compressed_blocks(
    struct myco_reader *in, struct myco_buf *body, struct myco_err *err)
{
    struct myco_buf scratch = {0};
    struct myco_slice decompressed;
    int rc = 0;
    while (rc == 0 && myco_read_left(in)) {
        struct myco_slice block = myco_read_slice(in);
        rc = in->failed ? MYCO_ECORRUPT
                        : myco_decompress(block, BLOCK_SIZE, &scratch, &decompressed);
        if (rc == 0) myco_buf_bytes(body, decompressed.data, decompressed.size);
        if (body->failed) rc = MYCO_ENOMEM;
    }
    myco_buf_free(&scratch);
    return rc ? myco_err(err, rc, "cannot decompress the manifest: %s", myco_strerror(rc)) : 0;
}

/* Reads the header of any manifest version. For one with blocks, leaves `in` at the first block. */
static int read_header(struct myco_manifest *manifest, uint64_t *checkpoint,
    struct myco_slice bytes, struct myco_reader *in, struct myco_err *err)
{
    *checkpoint = 0;
    unsigned version = myco__manifest_version(bytes);
    if (version != MYCO_MANIFEST_INCREMENTAL && version != MYCO_MANIFEST_SIZED)
        return myco_manifest_decode(manifest, bytes, err);
    int rc = myco__manifest_read_header(manifest, bytes, version, in, err);
    if (rc) return rc;
    *checkpoint = myco_read_u64(in);
    if (in->failed || manifest->is_seal || !*checkpoint || *checkpoint > manifest->sequence ||
        manifest->sequence - *checkpoint > MYCO_CATALOG_DELTAS_MAX)
        return myco_err(err, MYCO_ECORRUPT, "manifest: malformed header");
    return 0;
}

int myco_catalog_peek(struct myco_manifest *manifest, uint64_t *checkpoint, struct myco_slice bytes,
    struct myco_err *err)
{
    struct myco_reader in;
    return read_header(manifest, checkpoint, bytes, &in, err);
}

/* Format 1 does not record when objects were added or dropped, so assume the longest lifetime. */
static void load_legacy_manifest(struct myco_catalog *catalog, const struct myco_manifest *from)
{
    struct myco_manifest *manifest = &catalog->manifest;
    struct myco_backup_object_provenance unknown_origin = {.septum_mask = UINT64_MAX};
    *manifest = *from;
    catalog->origins = myco_alloc((manifest->object_count + 1) * sizeof *catalog->origins);
    for (uint32_t i = 0; i < manifest->object_count; i++) catalog->origins[i] = unknown_origin;
    for (uint32_t i = 0; i < manifest->dropped_count; i++)
        myco_catalog_add_dropped_object(
            catalog, (struct myco_dropped_object){.key = manifest->dropped_keys[i],
                         .origin = unknown_origin,
                         .dropped_at = {manifest->epoch, manifest->sequence}});
    manifest->dropped_count = 0;
}

static int apply_format_2(struct myco_catalog *catalog, const struct myco_manifest *header,
    uint64_t checkpoint, bool has_sizes, struct myco_reader *in, struct myco_err *err)
{
    struct myco_manifest *manifest = &catalog->manifest;
    struct myco_buf body = {.size_max = MANIFEST_BODY_SIZE_MAX};
    uint64_t delta_base = delta_base_sequence(checkpoint, header->sequence);
    if (delta_base && (catalog->checkpoint_sequence != checkpoint ||
                          manifest->epoch != header->epoch || manifest->sequence != delta_base))
        return myco_err(err, MYCO_ECORRUPT,
            "the backup is corrupted: the incremental manifest does not match the manifest that it "
            "is based on");
    catalog->checkpoint_sequence = checkpoint;
    manifest->cluster = header->cluster;
    manifest->incarnation = header->incarnation;
    manifest->epoch = header->epoch;
    manifest->sequence = header->sequence;
    manifest->nonce = header->nonce;
    manifest->written_at_ms = header->written_at_ms;
    int rc = read_compressed_blocks(in, &body, err);
    if (rc == 0) rc = read_manifest_body(catalog, myco_buf_as_slice(&body), has_sizes, err);
    myco_buf_free(&body);
    return rc;
}

int myco_catalog_apply(struct myco_catalog *catalog, struct myco_slice bytes, struct myco_err *err)
{
    struct myco_manifest header;
    struct myco_reader in;
    uint64_t checkpoint_seq;
    int rc = read_header(&header, &checkpoint_seq, bytes, &in, err);
    if (rc == 0 && (!checkpoint_seq || checkpoint_seq == header.sequence))
        myco_catalog_free(catalog);
    if (rc == 0 && !checkpoint_seq) load_legacy_manifest(catalog, &header);
    bool has_sizes = myco__manifest_version(bytes) == MYCO_MANIFEST_SIZED;
    if (rc == 0 && checkpoint_seq)
        rc = apply_format_2(catalog, &header, checkpoint_seq, has_sizes, &in, err);
    if (rc) myco_catalog_free(catalog);
    return rc;
}
