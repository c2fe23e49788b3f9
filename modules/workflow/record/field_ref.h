/* A reference to a field by its name in a workflow, such as `cents` or the nested `customer.city`.
 * The field's index is cached per shape (a record's sequence of field names). A top-level field
 * with a dot in its name takes precedence over a nested one. */
#pragma once

#include "base/err.h"
#include "platform/optional_result.h"
#include "record/row_group.h"

enum { REC_LOOKUP_CACHE_SIZE = 8 };

struct rec_lookup {
    struct {
        uint32_t shape; /* The ID of a sequence of field names; never REC_SHAPE_UNKNOWN. */
        int32_t index;
        uint32_t extended_shape; /* The shape with this field added; 0 if not cached. */
    } cache[REC_LOOKUP_CACHE_SIZE];
    uint16_t id;
};

struct rec_field_ref {
    struct rec_lookup full_name, parent; /* The whole name (`a.b`); the part before a dot (`a`). */
    char *name;
    struct myco_slice path; /* `city` of `customer.city`; data is NULL if the name has no dot. */
};

/* Fails with EINVAL if `name` is empty, or if `keys` has no room for another field name. */
int rec_ref_init(
    struct rec_field_ref *ref, struct rec_keys *keys, struct myco_slice name, struct myco_err *err);
void rec_ref_free(struct rec_field_ref *ref);

/* Removes the field from its record, or from the map that contains it. */
void rec_ref_remove(struct rec_field_ref *ref, struct rec_batch *batch, struct rec_row *row);
/* Overwrites the existing value, or else adds a top-level field with the full dotted name. */
void rec_ref_set(
    struct rec_field_ref *ref, struct rec_batch *batch, struct rec_row *row, struct rec_cell value);

/* Assigns a value to a cell, keeping the cell's key. An absent value becomes null. */
static inline void rec_cell_assign(struct rec_cell *cell, struct rec_cell value)
{
    cell->type = value.type == REC_ABSENT ? REC_NULL : value.type;
    cell->flags = value.flags | REC_DIRTY;
    cell->offset = value.offset;
    cell->size = value.size;
}

/* These return the field's index in the row, or -1. rec_lookup_find() tries the cache first. */
int rec_lookup_uncached(
    struct rec_lookup *lookup, const struct rec_batch *batch, const struct rec_row *row);
static inline int rec_lookup_find(
    struct rec_lookup *lookup, const struct rec_batch *batch, const struct rec_row *row)
{
    unsigned slot = row->shape_id % REC_LOOKUP_CACHE_SIZE;
    if (lookup->cache[slot].shape != row->shape_id) return rec_lookup_uncached(lookup, batch, row);
    int index = lookup->cache[slot].index;
    /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): a row's place is one of its cells */
    return index >= 0 && batch->cells[row->first_cell + (uint32_t)index].type != REC_ABSENT ? index
                                                                                            : -1;
}
struct rec_cell rec_ref_nested_value(
    struct rec_field_ref *ref, struct rec_batch *batch, struct rec_row *row);
/* Returns the field's value, or a REC_ABSENT cell. Nested values have no key, and are REC_DIRTY. */
static inline struct rec_cell rec_ref_value(
    struct rec_field_ref *ref, struct rec_batch *batch, struct rec_row *row)
{
    int index = rec_lookup_find(&ref->full_name, batch, row);
    /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): a row with this field has cells */
    if (index >= 0) return batch->cells[row->first_cell + (uint32_t)index];
    if (ref->path.data) return rec_ref_nested_value(ref, batch, row);
    return (struct rec_cell){.type = REC_ABSENT};
}

/* These return a writable cell, or NULL if out of memory. They may invalidate cell pointers. */
struct rec_cell *rec_lookup_add_cell_to_row(
    struct rec_lookup *lookup, struct rec_batch *batch, struct rec_row *row);
static inline struct rec_cell *rec_lookup_find_or_add_cell(
    struct rec_lookup *lookup, struct rec_batch *batch, struct rec_row *row)
{
    int index = rec_lookup_find(lookup, batch, row);
    if (index >= 0) return &batch->cells[row->first_cell + (uint32_t)index];
    struct rec_cell *cell = rec_lookup_add_cell_to_row(lookup, batch, row);
    if (!cell && !batch->failed && !row->flags)
        rec_fail_row(batch, row, "cannot add a field: the record already has 65,535 fields");
    return cell;
}
/* Sets the field, adding it if necessary. Returns false if the row or the batch has failed. */
MYCO_OPTIONAL_RESULT static inline bool rec_lookup_set(
    struct rec_lookup *lookup, struct rec_batch *batch, struct rec_row *row, struct rec_cell value)
{
    struct rec_cell *cell = rec_lookup_find_or_add_cell(lookup, batch, row);
    if (cell) rec_cell_assign(cell, value);
    return cell != NULL;
}
int rec_lookup_init(
    struct rec_lookup *lookup, struct rec_keys *keys, struct myco_slice name, struct myco_err *err);

/* Caches a field's index while consecutive rows have the same fields. Add no cells meanwhile. */
struct rec_field_cursor {
    struct rec_lookup *lookup;
    const struct rec_batch *batch;
    uint32_t shape_id;
    struct rec_cell *cells; /* Index this with a row's `first_cell` to get the field's cell. */
};

static inline struct rec_field_cursor rec_field_cursor(
    struct rec_lookup *lookup, const struct rec_batch *batch)
{
    return (struct rec_field_cursor){lookup, batch, REC_NO_SHAPE, NULL};
}

/* Returns the field's cell, which may be REC_ABSENT, or NULL if the row has none. */
static inline struct rec_cell *rec_field_cursor_get(
    struct rec_field_cursor *cursor, const struct rec_row *row)
{
    if (__builtin_expect(row->shape_id != cursor->shape_id, 0)) {
        int index = rec_lookup_find(cursor->lookup, cursor->batch, row);
        if (index < 0) return NULL;
        cursor->shape_id = row->shape_id == REC_SHAPE_UNKNOWN ? REC_NO_SHAPE : row->shape_id;
        cursor->cells = cursor->batch->cells + index;
    }
    return cursor->cells + row->first_cell;
}

/* Sets the field in each row of the group that has not failed. Row i gets values[i * stride]. */
void rec_lookup_assign_group(struct rec_lookup *lookup, struct rec_batch *batch,
    const struct rec_row_group *group, const struct rec_cell *values, size_t stride);
