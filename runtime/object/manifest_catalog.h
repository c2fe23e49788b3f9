/* A catalog is a backup manifest together with the records that garbage collection needs. This file
 * also declares manifest format 2, which stores a catalog incrementally.
 *
 * A checkpoint holds the whole catalog. The manifests that follow it in the same epoch are deltas.
 * The delta at distance n from its checkpoint holds the changes since distance n & (n - 1), so a
 * reader needs at most MYCO_CATALOG_DEPTH_MAX objects and can request them in parallel. */
#pragma once

#include "object/manifest.h"
#include "object/object.h"

#define MYCO_CATALOG_DELTAS_MAX 1023 /* The most deltas that follow one checkpoint. */
#define MYCO_CATALOG_DEPTH_MAX  11   /* The most objects needed to read one manifest. */

/* The position of a manifest in the backup history. Zero precedes all manifests. */
struct myco_chain_position {
    uint64_t epoch, sequence;
};

static inline bool myco_chain_position_before(
    struct myco_chain_position a, struct myco_chain_position b)
{
    return a.epoch < b.epoch || (a.epoch == b.epoch && a.sequence < b.sequence);
}

struct myco_backup_object_provenance {
    struct myco_chain_position added; /* No earlier manifest lists the object. 0 if unknown. */
    uint64_t septum_mask; /* Bit (id % 64) is set for each septum with data in the object. */
};

/* An object awaiting deletion. Only manifests from origin.added to before dropped_at list it. */
struct myco_dropped_object {
    char *key;
    struct myco_backup_object_provenance origin;
    struct myco_chain_position dropped_at;
    uint64_t dropped_ms; /* When it became unused, by the store's clock. 0 until known. */
    bool is_uncommitted; /* In memory only: the manifest that drops it is uncommitted. */
    bool is_needed;      /* In memory only: a restore point needed it at the last cleanup. */
};

struct myco_catalog_checkpoint {
    struct myco_chain_position position;
    uint64_t stored_ms; /* When the object store received it, by its clock. 0: unknown. */
    bool is_needed;     /* Not stored. The last cleanup found this checkpoint and kept it. */
};

struct myco_septum_backup_retention {
    uint64_t septum, retain_ms;
    uint64_t deleted_ms; /* When the septum was deleted, by the store's clock. 0 while it exists. */
};

struct myco_catalog {
    struct myco_manifest manifest; /* Its `dropped_keys` is empty; `drops` is used instead. */
    uint64_t checkpoint_sequence;  /* The last full manifest's sequence. 0 in format 1. */
    struct myco_backup_object_provenance *origins; /* One for each object of the manifest. */
    struct myco_dropped_object *drops;
    size_t drop_count, drop_capacity;
    struct myco_catalog_checkpoint *checkpoints; /* Oldest first. */
    size_t checkpoint_count;
    struct myco_septum_backup_retention *retentions;
    size_t retention_count;
};

void myco_catalog_free(struct myco_catalog *catalog); /* Frees the contents and zeroes it. */
void myco_catalog_add_dropped_object(struct myco_catalog *catalog,
    struct myco_dropped_object drop); /* Takes ownership of `drop.key`. */
void myco_catalog_add_checkpoint(struct myco_catalog *catalog, struct myco_chain_position position);

/* Returns the septum's retention setting, or NULL. */
struct myco_septum_backup_retention *myco_catalog_find_retention(
    const struct myco_catalog *catalog, uint64_t septum);
/* Moves the objects that no section refers to into `dropped_keys`. `origins` may be NULL. */
void myco_manifest_drop_unused_objects(
    struct myco_manifest *manifest, struct myco_backup_object_provenance *origins);
/* Fills `path` with the sequence numbers of the manifests needed to rebuild manifest `sequence`:
 * the full one (`checkpoint`), then the incremental ones. Returns their count. */
unsigned myco_catalog_delta_path(
    uint64_t checkpoint, uint64_t sequence, uint64_t path[MYCO_CATALOG_DEPTH_MAX]);
/* Appends the catalog in format 2. An incremental manifest includes the definitions and retention
 * settings only if their last change (in manifest `defined_sequence`) is newer than its base. */
void myco_catalog_encode(
    const struct myco_catalog *catalog, uint64_t defined_sequence, struct myco_buf *out);
/* Verifies a manifest's checksum and reads its header. For format 1, it also reads the body and
 * sets *checkpoint to 0. Fails like myco_manifest_decode(). */
int myco_catalog_peek(struct myco_manifest *manifest, uint64_t *checkpoint, struct myco_slice bytes,
    struct myco_err *err);
/* Applies an incremental manifest to its base's catalog, or replaces the catalog with a full
 * manifest. The catalog is empty after a failure. */
int myco_catalog_apply(struct myco_catalog *catalog, struct myco_slice bytes, struct myco_err *err);

/* These functions read the manifest at `key` and the manifests that it is based on. The result is
 * valid during the callback; to keep it, copy the struct and zero it. It is NULL after a failure:
 * ENOTFOUND if `key` is missing, ECORRUPT if it is corrupt or a base is missing or corrupt. */
typedef void (*myco_catalog_cb)(
    int status, const char *message, struct myco_catalog *catalog, void *data);
void myco_catalog_load(
    struct myco_object_store *store, const char *key, myco_catalog_cb cb, void *data);
typedef void (*myco_manifest_cb)(
    int status, const char *message, struct myco_manifest *manifest, void *data);
void myco_manifest_load(
    struct myco_object_store *store, const char *key, myco_manifest_cb cb, void *data);
