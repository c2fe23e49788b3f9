/* The type of a column, as a tree. The root is a struct whose children are the columns of a file. A
 * list has one child, and a map has two: its key and its value. */
#pragma once

#include "base/buf.h"
#include "duckdb_api.h"

enum { PQ_DEPTH_MAX = 64, PQ_DECIMAL_DIGITS_MAX = 38 };
enum {
    PQ_UTC = 1,         /* A timestamp with a time zone. */
    PQ_JSON = 2,        /* A string that holds JSON. */
    PQ_SPACED_NULL = 4, /* In JSON from Parquet input, " null" is JSON null; "null" is SQL NULL. */
    PQ_ANY_ZONE = 8,    /* In a declaration: the timestamp's values decide about PQ_UTC. */
    PQ_EXACT = 16,      /* In a declaration: a value that does not fit is an error. */
    PQ_PUBLISHED = 32,  /* In a declaration: an existing file has this type. */
    PQ_ASSUME_UTC = 64, /* A value without a zone is UTC. With PQ_ANY_ZONE: if it has no values. */
    PQ_BASE64 = 128,    /* Bytes that a step took out of a list or a struct, as a string. */
};

struct pq_type {
    uint8_t id; /* enum duck_type */
    uint8_t flags, precision, scale;
    uint32_t child_count, name_size;
    char *name; /* NUL-terminated. */
    struct pq_type *children;
};

void pq_type_free(struct pq_type *type);
void pq_type_set_name(struct pq_type *type, struct myco_slice name);
static inline struct myco_slice pq_type_name(const struct pq_type *type)
{
    return (struct myco_slice){type->name, type->name_size};
}
/* Makes a type DUCK_UNKNOWN. It keeps its name. */
void pq_type_forget(struct pq_type *type);
/* Copies a type into an empty one. */
void pq_type_copy(struct pq_type *copy, const struct pq_type *type);
/* Appends an empty child and returns it. Pointers to earlier children become invalid. */
struct pq_type *pq_type_add_child(struct pq_type *type);
/* Returns the index of a child, or -1. The search starts at `hint`. */
int pq_type_find_child(const struct pq_type *type, struct myco_slice name, uint32_t hint);
/* Returns whether DuckDB can write the field names: non-empty, NUL-free, unique ignoring case. */
bool pq_type_has_writable_field_names(const struct pq_type *type);

/* Serializes a type, as parquet_types.lua does: id, flags, precision and scale as one byte each,
 * the name with a 32-bit length, the 32-bit number of children, and the children. Big-endian. */
void pq_type_pack(const struct pq_type *type, struct myco_buf *out);
bool pq_type_unpack(struct pq_type *type, struct myco_reader *in, int depth);

/* Converts and destroys a DuckDB type. Returns false if the type is not supported. */
bool pq_type_from_duck(struct pq_type *type, void *logical_type, int depth);
void *pq_type_to_duck(const struct pq_type *type);
