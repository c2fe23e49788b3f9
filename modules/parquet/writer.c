/* Writes a Parquet file with DuckDB (see writer.h). DuckDB pulls the rows from a table function and
 * writes to a descriptor, so no file name or column name appears in an SQL statement. */
#include "writer.h"

#include <string.h>

#include "footer.h"
#include "infer_schema.h"
#include "platform/conventions.h"
#include "platform/text.h"
#include "scalar.h"

enum { CHUNK_BYTES = 4 << 20, DICTIONARIES_BYTES = 32 << 20 };

struct parquet_writer {
    struct pq_spool *spool;
    struct pq_type root;              /* The schema, with the field names of the records. */
    struct pq_type file_column_names; /* The file's column names, which may differ from `root`. */
    bool has_overflow;                /* The last column holds the fields that have no column. */
    int64_t row_count;
    struct myco_buf scratch, overflow;
};

static bool put_value(struct parquet_writer *writer, const struct pq_type *type, void *vector,
    uint64_t row, struct pq_value value);

static void put_null(const struct pq_type *type, void *vector, uint64_t row)
{
    duck.vector_ensure_validity_writable(vector);
    duck.vector_get_validity(vector)[row / 64] &= ~(UINT64_C(1) << row % 64);
    for (uint32_t i = 0; type->id == DUCK_STRUCT && i < type->child_count; i++)
        put_null(&type->children[i], duck.struct_vector_get_child(vector, i), row);
}

static bool put_struct(struct parquet_writer *writer, const struct pq_type *type, void *vector,
    uint64_t row, struct pq_value value)
{
    for (uint32_t i = 0; i < type->child_count; i++)
        put_null(&type->children[i], duck.struct_vector_get_child(vector, i), row);
    struct pq_member_iter members = pq_member_iter(value);
    bool ok = true;
    for (int index = -1; ok && pq_members_next(&members);) {
        index = pq_type_find_child(type, members.key.text, (uint32_t)(index + 1));
        ok = index >= 0 &&
             put_value(writer, &type->children[index],
                 duck.struct_vector_get_child(vector, (uint64_t)index), row, members.value);
    }
    pq_member_iter_free(&members);
    return ok;
}

static bool put_elements(struct parquet_writer *writer, const struct pq_type *type, void *vector,
    uint64_t row, struct pq_value value)
{
    struct pq_member_iter members = pq_member_iter(value);
    struct duck_list_entry range = {.offset = duck.list_vector_get_size(vector)};
    for (struct rec_json_iter inner = members.json; rec_json_iter_next(&inner);) range.length++;
    ((struct duck_list_entry *)duck.vector_get_data(vector))[row] = range;
    bool ok = duck.list_vector_reserve(vector, range.offset + range.length) == 0 &&
              duck.list_vector_set_size(vector, range.offset + range.length) == 0;
    void *child_vector = duck.list_vector_get_child(vector);
    for (uint64_t i = range.offset; ok && pq_members_next(&members); i++)
        if (type->id == DUCK_LIST)
            ok = put_value(writer, &type->children[0], child_vector, i, members.value);
        else
            ok = put_value(writer, &type->children[0],
                     duck.struct_vector_get_child(child_vector, 0), i, members.key) &&
                 put_value(writer, &type->children[1],
                     duck.struct_vector_get_child(child_vector, 1), i, members.value);
    pq_member_iter_free(&members);
    return ok;
}

static bool put_text(struct parquet_writer *writer, const struct pq_type *type, void *vector,
    uint64_t row, struct pq_value value)
{
    struct myco_buf *scratch = &writer->scratch;
    myco_buf_clear(scratch);
    if (type->flags & PQ_JSON) {
        pq_write_json(scratch, value);
        value.text = myco_buf_as_slice(scratch);
    } else if (type->id == DUCK_BYTES && value.type != REC_BYTES) {
        if (!myco_buf_reserve(scratch, value.text.size + 1)) return false;
        int64_t size = pq_bytes_decode(scratch->data, value.text);
        if (size < 0) return false;
        value.text = (struct myco_slice){scratch->data, (size_t)size};
    }
    if (scratch->failed) return false;
    duck.vector_assign_string_element_len(
        vector, row, value.text.size ? value.text.data : "", value.text.size);
    const uint64_t *valid_mask = duck.vector_get_validity(vector);
    /* DuckDB turns invalid UTF-8 into NULL, so report a failure if the value became NULL. */
    return !valid_mask || valid_mask[row / 64] >> row % 64 & 1;
}

static bool put_value(struct parquet_writer *writer, const struct pq_type *type, void *vector,
    uint64_t row, struct pq_value value)
{
    if (value.type == REC_NULL && !(value.follows_space && type->flags & PQ_SPACED_NULL)) {
        put_null(type, vector, row);
        return true;
    }
    uint64_t *valid_mask = duck.vector_get_validity(vector);
    if (valid_mask) valid_mask[row / 64] |= UINT64_C(1) << row % 64;
    if (type->id == DUCK_STRUCT) return put_struct(writer, type, vector, row, value);
    if (type->child_count) return put_elements(writer, type, vector, row, value);
    if (type->id == DUCK_TEXT || type->id == DUCK_BYTES)
        return put_text(writer, type, vector, row, value);
    uint8_t *vector_data = duck.vector_get_data(vector);
    return pq_scalar_parse(type, value.text, vector_data + row * pq_scalar_size(type));
}

static bool put_row(
    struct parquet_writer *writer, void *chunk, uint64_t row, struct myco_reader *fields)
{
    struct pq_type row_type = writer->root;
    struct myco_buf *overflow = &writer->overflow;
    struct myco_slice name;
    struct pq_value value;
    for (uint32_t i = 0; i < row_type.child_count; i++)
        put_null(&row_type.children[i], duck.data_chunk_get_vector(chunk, i), row);
    row_type.child_count -= writer->has_overflow;
    myco_buf_clear(overflow);
    for (int index = -1; pq_row_next_field(fields, &name, &value);) {
        index = pq_type_find_child(&row_type, name, (uint32_t)(index + 1));
        if (index < 0) {
            myco_buf_u8(overflow, overflow->size ? ',' : '{');
            pq_write_json(overflow, (struct pq_value){.type = REC_STRING, .text = name});
            myco_buf_u8(overflow, ':');
            pq_write_json(overflow, value);
        } else if (!put_value(writer, &row_type.children[index],
                       duck.data_chunk_get_vector(chunk, (uint64_t)index), row, value)) {
            return false;
        }
    }
    if (!overflow->size && !overflow->failed) return true;
    myco_buf_u8(overflow, '}');
    return writer->has_overflow && !overflow->failed &&
           put_value(writer, &row_type.children[row_type.child_count],
               duck.data_chunk_get_vector(chunk, row_type.child_count), row,
               (struct pq_value){.type = REC_MAP, .text = myco_buf_as_slice(overflow)});
}

static void on_table_function_bind(void *info)
{
    const struct parquet_writer *writer = duck.bind_get_extra_info(info);
    for (uint32_t i = 0; i < writer->root.child_count; i++) {
        void *logical_type = pq_type_to_duck(&writer->root.children[i]);
        duck.bind_add_result_column(info, writer->file_column_names.children[i].name, logical_type);
        duck.destroy_logical_type(&logical_type);
    }
}

static void on_table_function_init(void *info)
{
    (void)info;
}

static void on_table_function_scan(void *info, void *chunk)
{
    struct parquet_writer *writer = duck.function_get_extra_info(info);
    struct pq_failure *failure = writer->spool->failure;
    struct myco_reader fields;
    uint64_t row_count = 0, limit = duck.vector_size();
    for (size_t bytes = 0; row_count < limit && bytes < CHUNK_BYTES && !failure->code &&
                           pq_spool_next(writer->spool, PQ_ENTRY_ROW, &fields);) {
        bytes += myco_read_left(&fields);
        if (!put_row(writer, chunk, row_count++, &fields))
            pq_fail(failure, "EIO", "cannot convert record %lld", (long long)writer->row_count + 1);
        writer->row_count++;
    }
    if (failure->code) duck.function_set_error(info, failure->message);
    duck.data_chunk_set_size(chunk, failure->code ? 0 : row_count);
}

static uint32_t count_leaves(const struct pq_type *type)
{
    uint32_t leaf_count = type->child_count == 0;
    for (uint32_t i = 0; i < type->child_count; i++) leaf_count += count_leaves(&type->children[i]);
    return leaf_count;
}

static bool copy_rows(struct parquet_writer *writer, int fd, struct pq_failure *failure)
{
    struct duck_session session = {0};
    struct duck_result result = {0};
    /* DuckDB reserves a dictionary for each column, so the columns of a wide file get smaller
     * ones. */
    uint32_t leaf_count = count_leaves(&writer->root);
    uint32_t dictionary_size = DICTIONARIES_BYTES / (leaf_count < 32 ? 32 : leaf_count);
    char sql[320];
    snprintf(sql, sizeof sql,
        "COPY (SELECT * FROM spool()) TO '%s/%d' (FORMAT parquet, COMPRESSION snappy, "
        "ROW_GROUP_SIZE_BYTES '32MiB', STRING_DICTIONARY_PAGE_SIZE_LIMIT %u, "
        "DICTIONARY_SIZE_LIMIT %u, USE_TMP_FILE false)",
        MYCO_OS_DESCRIPTOR_DIRECTORY, fd, dictionary_size, dictionary_size / 64);
    if (duck_open(&session, failure)) {
        void *function = duck.create_table_function();
        duck.table_function_set_name(function, "spool");
        duck.table_function_set_extra_info(function, writer, NULL);
        duck.table_function_set_bind(function, on_table_function_bind);
        duck.table_function_set_init(function, on_table_function_init);
        duck.table_function_set_function(function, on_table_function_scan);
        pq_spool_rewind(writer->spool);
        if (duck.register_table_function(session.connection, function))
            pq_fail(failure, "EIO", "cannot register a function with libduckdb");
        else if (duck.query(session.connection, sql, &result))
            duck_fail(failure, "EIO", "libduckdb failed", duck.result_error(&result));
        duck.destroy_result(&result);
        duck.destroy_table_function(&function);
    }
    duck_close(&session);
    return !failure->code;
}

static bool is_name_taken(const struct parquet_writer *writer, const char *name, bool is_generated)
{
    const struct pq_type *others = is_generated ? &writer->root : &writer->file_column_names;
    for (uint32_t i = 0; i < others->child_count; i++)
        if (myco_strcasecmp(others->children[i].name, name) == 0) return true;
    return is_generated && is_name_taken(writer, name, false);
}

/* Names a column, renaming it if DuckDB cannot write the name (empty, NUL, or a case clash). */
static void set_unique_column_name(
    struct parquet_writer *writer, const struct pq_type *column, struct myco_buf *warnings)
{
    char unique_name[256];
    const char *name = column->name;
    if (!*name || strlen(name) != column->name_size || is_name_taken(writer, name, false)) {
        const char *stem = strlen(name) < 200 ? name : "column";
        int number = 2;
        do snprintf(unique_name, sizeof unique_name, "%s_%d", stem, number++);
        while (is_name_taken(writer, unique_name, true));
        myco_buf_printf(warnings,
            "the field '%.200s' is stored in the column '%s', because Parquet column names must "
            "be printable and differ by more than case",
            name, unique_name);
        myco_buf_u8(warnings, 0);
        name = unique_name;
    }
    pq_type_set_name(pq_type_add_child(&writer->file_column_names), myco_str(name));
}

static void name_columns(struct parquet_writer *writer, struct myco_buf *warnings)
{
    if (writer->has_overflow) {
        myco_buf_printf(warnings,
            "the records have more than %d different fields, so the column '_other' holds the "
            "remaining fields as JSON",
            PQ_COLUMNS_MAX);
        myco_buf_u8(warnings, 0);
    }
    if (!writer->root.child_count)
        writer->has_overflow = true; /* A file needs at least one column, so add `_other`. */
    if (writer->has_overflow) {
        struct pq_type *other = pq_type_add_child(&writer->root);
        pq_type_set_name(other, myco_str("_other"));
        other->id = DUCK_TEXT;
        other->flags = PQ_JSON;
    }
    for (uint32_t i = 0; i < writer->root.child_count; i++)
        set_unique_column_name(writer, &writer->root.children[i], warnings);
}

/* Restores the time types that DuckDB cannot write, by patching the footer. See footer.h. */
static bool patch_footer_time_types(const struct pq_type *type, const struct pq_footer *footer,
    uint32_t *index, int fd, struct pq_failure *failure)
{
    for (uint32_t i = 0; i < type->child_count; i++)
        if (!patch_footer_time_types(&type->children[i], footer, index, fd, failure)) return false;
    if (type->child_count) return true;
    const struct pq_schema_element *leaf = pq_footer_next_leaf(footer, index);
    if (!leaf) return pq_fail(failure, "EIO", "libduckdb did not write all columns");
    if (type->id == DUCK_TIME_NS) return pq_footer_mark_as_time_type(fd, leaf, true, failure);
    return !(type->flags & PQ_UTC) || pq_footer_set_utc_flag(fd, leaf, true, failure);
}

bool pq_convert_spool(struct pq_spool *spool, int fd, struct myco_buf *warnings)
{
    struct parquet_writer writer = {.spool = spool};
    struct pq_failure *failure = spool->failure;
    struct pq_footer footer = {0};
    uint32_t index = 0;
    bool ok =
        duck_load(failure) && pq_infer_schema(spool, &writer.root, &writer.has_overflow, warnings);
    if (ok) name_columns(&writer, warnings);
    ok = ok && copy_rows(&writer, fd, failure) && pq_footer_read(&footer, fd, failure) &&
         patch_footer_time_types(&writer.root, &footer, &index, fd, failure);
    if (ok && footer.row_count != writer.row_count)
        ok = pq_fail(failure, "EIO", "libduckdb did not write all records");
    pq_footer_free(&footer);
    pq_type_free(&writer.root);
    pq_type_free(&writer.file_column_names);
    myco_buf_free(&writer.scratch);
    myco_buf_free(&writer.overflow);
    return ok;
}
