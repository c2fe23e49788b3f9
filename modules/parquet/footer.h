/* Reads and patches the schema in a Parquet file's footer, for details that DuckDB does not
 * preserve. DuckDB would truncate two nanosecond types to microseconds, so one footer byte is
 * patched for each before DuckDB sees the file. A timestamp with a time zone loses its flag
 * isAdjustedToUTC, and a TIME becomes a TIMESTAMP, which has the same parameters. */
#pragma once

#include "base/buf.h"
#include "failure.h"

enum pq_time_unit { PQ_NO_UNIT, PQ_UNIT_MILLIS, PQ_UNIT_MICROS, PQ_UNIT_NANOS };

struct pq_schema_element {
    struct myco_slice name;
    int64_t child_count, precision;
    uint32_t parent_index; /* The parent's index; the root is element 0. */
    enum pq_time_unit unit;
    bool is_leaf, is_int96, is_utc, is_time, is_geospatial;
    uint64_t utc_flag_offset; /* The file offset of isAdjustedToUTC, or 0 if absent. */
    uint64_t time_tag_offset; /* The file offset of the TIME/TIMESTAMP tag, or 0. */
    uint8_t utc_flag_thrift_header;
};

struct pq_footer {
    uint8_t *bytes;
    struct pq_schema_element *elements; /* In depth-first order. */
    uint32_t element_count;
    int64_t row_count;
    uint64_t footer_offset;  /* The footer's file offset. */
    uint64_t data_end;       /* The end of the last page, index or Bloom filter. */
    const char *unsupported; /* Names a codec or an encoding that DuckDB cannot read; or NULL. */
};

/* Reads and parses a file's footer. Fails with EUNAVAILABLE if the file has no footer yet. */
bool pq_footer_read(struct pq_footer *footer, int fd, struct pq_failure *failure);
/* Fails if the file is really several Parquet files, concatenated. */
bool pq_footer_check_single_file(
    const struct pq_footer *footer, int fd, struct pq_failure *failure);
void pq_footer_free(struct pq_footer *footer);
/* Returns the next leaf (data column) after element *index and updates *index, or returns NULL. */
const struct pq_schema_element *pq_footer_next_leaf(
    const struct pq_footer *footer, uint32_t *index);
bool pq_footer_set_utc_flag(
    int fd, const struct pq_schema_element *element, bool is_utc, struct pq_failure *failure);
bool pq_footer_mark_as_time_type(
    int fd, const struct pq_schema_element *element, bool is_time, struct pq_failure *failure);
