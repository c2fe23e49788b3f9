/* Writes a Parquet file with DuckDB (see writer.h). DuckDB pulls the rows from a table function and
 * writes to a descriptor, so no file name or column name appears in an SQL statement. */
#include "writer.h"

#include <string.h>

#include "base/mem.h"
#include "column_set.h"
#include "footer.h"
#include "platform/conventions.h"
#include "platform/text.h"
#include "scalar.h"

enum { DICTIONARIES_BYTES = 32 << 20 };

/* A column of the file, and its vector in the chunk that is being filled. */
struct output_column {
    const struct pq_type *type; /* Its name is the field's, and may differ from the column's. */
    size_t value_size;
    void *vector;
    uint8_t *values;
    uint64_t *valid_mask;
};

struct parquet_writer {
    struct pq_spool *spool;
    struct pq_column_set set;
    struct pq_type overflow_type; /* If it has a name, the last column holds all other fields. */
    struct pq_type file_column_names;
    struct output_column *columns;
    uint32_t column_count;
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
        value.text = myco_buf_unchecked_slice(scratch);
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

/* Stores a string without copying it. DuckDB has consumed a chunk before it requests the next. */
static void put_borrowed_text(struct duck_string *string, struct myco_slice text)
{
    static const uint32_t masks[6] = {UINT32_MAX, UINT32_MAX, UINT32_MAX};
    string->length = (uint32_t)text.size;
    if (text.size <= 12) { /* Copies 12 bytes of the padded text, and zeroes those after its end. */
        uint32_t words[3], mask[3];
        memcpy(words, text.data, sizeof words);
        memcpy(mask, (const char *)masks + sizeof mask - text.size, sizeof mask);
        for (size_t i = 0; i < 3; i++) {
            uint32_t word = words[i] & mask[i];
            memcpy((char *)string + sizeof string->length + i * sizeof word, &word, sizeof word);
        }
        return;
    }
    memcpy(string->prefix, text.data, sizeof string->prefix);
    string->heap_data = text.data;
}

static inline bool put_field(struct parquet_writer *writer, const struct output_column *column,
    uint64_t row, const struct pq_value *value)
{
    const struct pq_type *type = column->type;
    if (value->type == REC_NULL) return true;
    if (type->child_count || type->flags & (PQ_JSON | PQ_BASE64))
        return put_value(writer, type, column->vector, row, *value);
    column->valid_mask[row / 64] |= UINT64_C(1) << row % 64;
    if (type->id != DUCK_TEXT && type->id != DUCK_BYTES)
        return pq_scalar_parse(type, value->text, column->values + row * column->value_size);
    put_borrowed_text((struct duck_string *)(void *)column->values + row, value->text);
    return true;
}

static void add_overflow_field(struct myco_buf *overflow, const struct pq_field *field)
{
    myco_buf_u8(overflow, overflow->size ? ',' : '{');
    pq_write_json(overflow, (struct pq_value){.type = REC_STRING, .text = field->name});
    myco_buf_u8(overflow, ':');
    pq_write_json(overflow, field->value);
}

static bool put_row(struct parquet_writer *writer, uint64_t row, struct pq_entry *entry)
{
    const struct pq_column_set *set = &writer->set;
    struct myco_buf *overflow = &writer->overflow;
    struct pq_field field = {0};
    overflow->size = 0;
    for (int index = -1; pq_row_next_field(entry, &field);) {
        index = field.column != PQ_NO_COLUMN
                    ? field.column
                    : pq_type_find_child(&set->types, field.name, (uint32_t)(index + 1));
        if (index < 0) {
            add_overflow_field(overflow, &field);
            continue;
        }
        if ((uint32_t)index >= set->types.child_count) return false;
        uint16_t rank = set->columns[index].rank;
        if (rank && !put_field(writer, &writer->columns[rank - 1], row, &field.value)) return false;
    }
    if (entry->content.failed || overflow->failed) return false;
    if (!overflow->size) return true;
    myco_buf_u8(overflow, '}');
    return writer->overflow_type.name && !overflow->failed &&
           put_field(writer, &writer->columns[writer->column_count - 1], row,
               &(struct pq_value){.type = REC_MAP, .text = myco_buf_as_slice(overflow)});
}

/* Sets all rows of a vector to NULL, and returns its validity mask. */
static uint64_t *clear_vector(const struct pq_type *type, void *vector)
{
    for (uint32_t i = 0; type->id == DUCK_STRUCT && i < type->child_count; i++)
        clear_vector(&type->children[i], duck.struct_vector_get_child(vector, i));
    duck.vector_ensure_validity_writable(vector);
    return memset(duck.vector_get_validity(vector), 0, (size_t)duck.vector_size() / 8);
}

static void on_table_function_bind(void *info)
{
    const struct parquet_writer *writer = duck.bind_get_extra_info(info);
    for (uint32_t i = 0; i < writer->column_count; i++) {
        void *logical_type = pq_type_to_duck(writer->columns[i].type);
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
    struct pq_entry entry;
    uint64_t row_count = 0, limit = duck.vector_size();
    for (uint32_t i = 0; i < writer->column_count; i++) {
        struct output_column *column = &writer->columns[i];
        column->vector = duck.data_chunk_get_vector(chunk, i);
        column->values = duck.vector_get_data(column->vector);
        column->valid_mask = clear_vector(column->type, column->vector);
    }
    /* The chunk ends with the spool's buffer, into which its strings point. */
    while (row_count < limit && !failure->code &&
           (!row_count || pq_spool_has_buffered_entry(writer->spool)) &&
           pq_spool_next(writer->spool, &entry)) {
        if (entry.kind != PQ_ENTRY_ROW && entry.kind != PQ_ENTRY_NAMED_ROW) continue;
        if (!put_row(writer, row_count++, &entry))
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
    uint32_t leaf_count = 0;
    for (uint32_t i = 0; i < writer->column_count; i++)
        leaf_count += count_leaves(writer->columns[i].type);
    uint32_t dictionary_size = DICTIONARIES_BYTES / (leaf_count < 32 ? 32 : leaf_count);
    char sql[320];
    snprintf(sql, sizeof sql,
        "COPY (SELECT * FROM spool()) TO '%s/%d' (FORMAT parquet, COMPRESSION snappy, "
        "ROW_GROUP_SIZE_BYTES '32MiB', STRING_DICTIONARY_PAGE_SIZE_LIMIT %u, "
        "DICTIONARY_SIZE_LIMIT %u, USE_TMP_FILE false)",
        MYCO_OS_DESCRIPTOR_DIRECTORY, fd, dictionary_size, dictionary_size / 64);
    if (duck_open(&session, failure)) {
        /* Reuses one row group's memory for the next. Without that, writing is only slower. */
        (void)duck.query(session.connection, "SET block_allocator_memory = '64MiB'", NULL);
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
    const struct pq_type *others = is_generated ? &writer->set.types : &writer->file_column_names;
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

static void list_columns(struct parquet_writer *writer, struct myco_buf *warnings)
{
    const struct pq_column_set *set = &writer->set;
    writer->column_count = set->rank_count;
    writer->columns = myco_alloc((set->rank_count + 1u) * sizeof *writer->columns);
    for (uint32_t i = 0; i < set->types.child_count; i++)
        if (set->columns[i].rank)
            writer->columns[set->columns[i].rank - 1].type = &set->types.children[i];
    if (set->has_overflow) {
        myco_buf_printf(warnings,
            "the records have more than %d different fields, so the column '_other' holds the "
            "remaining fields as JSON",
            PQ_COLUMNS_MAX);
        myco_buf_u8(warnings, 0);
    }
    if (set->has_overflow || !set->rank_count) { /* A file needs at least one column. */
        writer->overflow_type = (struct pq_type){.id = DUCK_TEXT, .flags = PQ_JSON};
        pq_type_set_name(&writer->overflow_type, myco_str("_other"));
        writer->columns[writer->column_count++].type = &writer->overflow_type;
    }
    for (uint32_t i = 0; i < writer->column_count; i++) {
        writer->columns[i].value_size = pq_scalar_size(writer->columns[i].type);
        set_unique_column_name(writer, writer->columns[i].type, warnings);
    }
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
    bool ok = duck_load(failure) && pq_columns_from_spool(&writer.set, spool, warnings);
    if (ok) list_columns(&writer, warnings);
    ok = ok && copy_rows(&writer, fd, failure) && pq_footer_read(&footer, fd, failure);
    for (uint32_t i = 0; ok && i < writer.column_count; i++)
        ok = patch_footer_time_types(writer.columns[i].type, &footer, &index, fd, failure);
    if (ok && footer.row_count != writer.row_count)
        ok = pq_fail(failure, "EIO", "libduckdb did not write all records");
    pq_footer_free(&footer);
    pq_columns_free(&writer.set);
    myco_free(writer.columns);
    pq_type_free(&writer.overflow_type);
    pq_type_free(&writer.file_column_names);
    myco_buf_free(&writer.scratch);
    myco_buf_free(&writer.overflow);
    return ok;
}
