/* See reader.h. DuckDB opens the file by descriptor, so no statement contains a file name. */
#include "reader.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "footer.h"
#include "json_output.h"
#include "platform/conventions.h"
#include "platform/file.h"
#include "platform/path.h"
#include "platform/text.h"

enum { READ_CHUNK_SIZE = 256 << 10, ROW_SIZE_MAX = 32 << 20 };

static const char corrupt_message[] = "the Parquet file is corrupt or unsupported";

int pq_open_temporary_file(int flags, struct pq_failure *failure)
{
    char directory[MYCO_OS_PATH_MAX] = "";
    int fd = myco_os_file_open_temporary(flags);
    if (fd >= 0) return fd;
    pq_fail(failure, "EIO", "cannot create a temporary file in %.500s: %s. Set TMPDIR",
        myco_os_temp_dir(directory) == 0 ? directory : "the temporary directory", strerror(-fd));
    return -1;
}

static bool is_same_name(const struct pq_schema_element *a, const struct pq_schema_element *b)
{
    if (a->parent_index != b->parent_index || a->name.size != b->name.size) return false;
    if (!a->name.size) return true;
    /* DuckDB would rename nested fields that differ only in case, so they count as duplicates. */
    return (a->parent_index ? myco_strncasecmp(a->name.data, b->name.data, a->name.size)
                            : memcmp(a->name.data, b->name.data, a->name.size)) == 0;
}

/* Rejects files that DuckDB cannot read, or would silently alter. */
static bool check_schema(
    const struct pq_footer *footer, struct myco_buf *warnings, struct pq_failure *failure)
{
    if (footer->unsupported && footer->row_count)
        return pq_fail(failure, "ECORRUPT",
            "the Parquet file uses %s, which is not supported. Write it with the default encodings "
            "and one of the codecs UNCOMPRESSED, SNAPPY, GZIP, ZSTD, BROTLI or LZ4_RAW",
            footer->unsupported);
    for (uint32_t i = 1; i < footer->element_count; i++) {
        const struct pq_schema_element *element = &footer->elements[i];
        int size = element->name.size < 200 ? (int)element->name.size : 200;
        const char *name = size ? element->name.data : "";
        if (element->is_geospatial)
            return pq_fail(failure, "ECORRUPT",
                "the column '%.*s' has the type GEOMETRY or GEOGRAPHY, which is not supported. "
                "Write it as plain WKB bytes, as GeoParquet 1 does",
                size, name);
        if (element->precision > PQ_DECIMAL_DIGITS_MAX)
            return pq_fail(failure, "ECORRUPT",
                "the decimal column '%.*s' has more than 38 digits, which is not supported", size,
                name);
        for (uint32_t j = element->parent_index + 1; j < i; j++)
            if (is_same_name(element, &footer->elements[j]))
                return pq_fail(failure, "ECORRUPT",
                    "the field name '%.*s' occurs twice, which is not supported", size, name);
        if (!element->is_int96) continue;
        myco_buf_printf(warnings,
            "the Parquet column '%.*s' has the obsolete type INT96, which is read to the "
            "microsecond only",
            size, name);
        myco_buf_u8(warnings, 0);
    }
    return true;
}

static bool copy_to_temporary_file(struct pq_reader *reader, int fd, struct pq_failure *failure)
{
    reader->patched_copy_fd = pq_open_temporary_file(0, failure);
    reader->has_copy = reader->patched_copy_fd >= 0;
    if (!reader->has_copy) return false;
    uint8_t *chunk = myco_alloc(READ_CHUNK_SIZE);
    int64_t size;
    int rc;
    uint64_t offset = 0;
    do {
        size = myco_os_file_read_at(fd, chunk, READ_CHUNK_SIZE, offset);
        rc =
            size < 0 ? (int)size : myco_os_file_write(reader->patched_copy_fd, chunk, (size_t)size);
        offset += READ_CHUNK_SIZE;
    } while (rc == 0 && size == READ_CHUNK_SIZE);
    myco_free(chunk);
    return rc == 0 ||
           pq_fail(failure, "EIO", "cannot make a temporary copy of the file: %s", strerror(-rc));
}

/* Changes the types of nanosecond columns in a copy of the file, or DuckDB would truncate them. */
static bool retag_nanosecond_columns(
    struct pq_reader *reader, int fd, const struct pq_footer *footer, struct pq_failure *failure)
{
    for (uint32_t i = 1; i < footer->element_count; i++) {
        const struct pq_schema_element *element = &footer->elements[i];
        if (element->unit != PQ_UNIT_NANOS || !(element->is_utc || element->is_time)) continue;
        if (!reader->has_copy && !copy_to_temporary_file(reader, fd, failure)) return false;
        if (!pq_footer_set_utc_flag(reader->patched_copy_fd, element, false, failure)) return false;
        if (!pq_footer_mark_as_time_type(reader->patched_copy_fd, element, false, failure))
            return false;
    }
    return true;
}

/* DuckDB also calls some faults in a file's content I/O errors, but a retry cannot help there. */
static bool fail_to_decode(struct pq_failure *failure, const char *error)
{
    if (error && strncmp(error, "IO Error", 8) == 0 && !strstr(error, MYCO_OS_DESCRIPTOR_DIRECTORY))
        return pq_fail(failure, "ECORRUPT", "%s: %s", corrupt_message, error);
    return duck_fail(failure, "ECORRUPT", corrupt_message, error);
}

static bool start_query(struct pq_reader *reader, int fd, struct pq_failure *failure)
{
    char sql[128];
    if (!duck_open(&reader->session, failure)) return false;
    void *connection = reader->session.connection;
    if (duck.query(connection, "SET enable_geoparquet_conversion = false", NULL))
        return pq_fail(failure, "ENOTSUP", "this build of libduckdb has no Parquet support");
    snprintf(sql, sizeof sql, "SELECT * FROM read_parquet('%s/%d', hive_partitioning = false)",
        MYCO_OS_DESCRIPTOR_DIRECTORY, fd);
    if (duck.prepare(connection, sql, &reader->statement))
        return fail_to_decode(failure, duck.prepare_error(reader->statement));
    reader->has_result = true;
    if (duck.execute_prepared_streaming(reader->statement, &reader->result))
        return fail_to_decode(failure, duck.result_error(&reader->result));
    return true;
}

static bool apply_footer_types(
    struct pq_type *type, const struct pq_footer *footer, uint32_t *index)
{
    for (uint32_t i = 0; i < type->child_count; i++)
        if (!apply_footer_types(&type->children[i], footer, index)) return false;
    if (type->child_count) return true;
    const struct pq_schema_element *leaf = pq_footer_next_leaf(footer, index);
    if (!leaf || (type->id != DUCK_TIMESTAMP && type->id != DUCK_TIMESTAMP_NS)) return leaf != NULL;
    if (leaf->is_time)
        type->id = DUCK_TIME_NS;
    else if (leaf->is_utc)
        type->flags |= PQ_UTC;
    return true;
}

static bool read_column_types(
    struct pq_reader *reader, const struct pq_footer *footer, struct pq_failure *failure)
{
    reader->root.id = DUCK_STRUCT;
    for (uint32_t i = 1; i < footer->element_count; i++) {
        if (footer->elements[i].parent_index) continue;
        struct pq_type *column = pq_type_add_child(&reader->root);
        uint32_t index = reader->root.child_count - 1, leaf = i - 1;
        pq_type_set_name(column, footer->elements[i].name);
        if (index >= duck.column_count(&reader->result) ||
            !pq_type_from_duck(column, duck.column_logical_type(&reader->result, index), 0) ||
            !apply_footer_types(column, footer, &leaf))
            return pq_fail(failure, "ECORRUPT",
                "the type of the Parquet column '%.200s' is not supported", column->name);
    }
    return true;
}

bool pq_reader_open(
    struct pq_reader *reader, int fd, struct myco_buf *warnings, struct pq_failure *failure)
{
    if (rec_keys_init(&reader->keys)) return pq_fail(failure, "ENOMEM", "out of memory");
    rec_batch_init(&reader->scratch, &reader->keys, 0);
    struct pq_footer footer = {0};
    bool ok = duck_load(failure) && pq_footer_read(&footer, fd, failure) &&
              pq_footer_check_single_file(&footer, fd, failure) &&
              check_schema(&footer, warnings, failure) &&
              retag_nanosecond_columns(reader, fd, &footer, failure) &&
              start_query(reader, reader->has_copy ? reader->patched_copy_fd : fd, failure) &&
              read_column_types(reader, &footer, failure);
    reader->rows_left = footer.row_count;
    pq_footer_free(&footer);
    return ok;
}

static bool fetch_next_chunk(struct pq_reader *reader, struct pq_failure *failure)
{
    if (reader->chunk) duck.destroy_data_chunk(&reader->chunk);
    reader->chunk = duck.fetch_chunk(reader->result);
    reader->row = 0;
    if (reader->chunk) return true;
    const char *error = duck.result_error(&reader->result);
    if (error) return fail_to_decode(failure, error);
    reader->is_finished = true;
    return reader->rows_left == 0 ||
           pq_fail(failure, "ECORRUPT", "%s: its rows do not match the count in its footer",
               corrupt_message);
}

bool pq_reader_next(struct pq_reader *reader, struct myco_buf *out, struct pq_failure *failure)
{
    out->size_max = READ_CHUNK_SIZE + ROW_SIZE_MAX;
    while (out->size < READ_CHUNK_SIZE && !reader->is_finished) {
        if (!reader->chunk || reader->row == duck.data_chunk_get_size(reader->chunk)) {
            if (out->size) break; /* Return the rows in `out` first, as the next fetch may fail. */
            if (!fetch_next_chunk(reader, failure)) return false;
            continue;
        }
        pq_write_row(out, &reader->root, reader->chunk, reader->row++, &reader->scratch);
        reader->rows_left--;
        if (out->failed)
            return pq_fail(failure, "ENOMEM",
                "a row of the Parquet file is larger than 32 MiB, or memory is exhausted");
    }
    return true;
}

void pq_reader_close(struct pq_reader *reader)
{
    if (reader->chunk) duck.destroy_data_chunk(&reader->chunk);
    if (reader->has_result) duck.destroy_result(&reader->result);
    if (reader->statement) duck.destroy_prepare(&reader->statement);
    duck_close(&reader->session);
    if (reader->has_copy) myco_os_file_close(reader->patched_copy_fd);
    rec_batch_free(&reader->scratch);
    rec_keys_free(&reader->keys);
    pq_type_free(&reader->root);
}
