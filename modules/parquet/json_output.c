/* See json_output.h. Never change this output: workflow checkpoints are byte offsets into it. */
#include "json_output.h"

#include "record/datetime.h"
#include "record/json.h"
#include "record/json_string.h"
#include "record/value.h"
#include "scalar.h"

static void write_value(struct myco_buf *out, const struct pq_type *type, void *vector,
    uint64_t row, struct rec_batch *scratch);

static bool is_valid_json(struct myco_slice text, struct rec_batch *scratch, struct rec_cell *cell)
{
    rec_batch_seek(scratch, 0, 0);
    if (!rec_batch_add_input(scratch, text.data, text.size)) return false;
    struct rec_json_parser json = {.batch = scratch};
    uint32_t value_end = rec_json_parse_value(&json, rec_json_skip_space(&json, 0), cell);
    return value_end && rec_json_skip_space(&json, value_end) == text.size;
}

static void write_text(struct myco_buf *out, const struct pq_type *type,
    const struct duck_string *string, struct rec_batch *scratch)
{
    const char *inline_data = (const char *)string + sizeof string->length;
    struct myco_slice text = {
        string->length <= 12 ? inline_data : string->heap_data, string->length};
    struct rec_cell parsed;
    if (type->id == DUCK_BYTES) {
        myco_buf_u8(out, '"');
        rec_write_base64(out, text);
        myco_buf_u8(out, '"');
    } else if (type->flags & PQ_JSON && is_valid_json(text, scratch, &parsed)) {
        if (parsed.type == REC_NULL) text = myco_str(" null"); /* The space marks a JSON null. */
        size_t start = out->size;
        myco_buf_bytes(out, text.data, text.size);
        for (size_t i = start; i < out->size; i++)
            if (out->data[i] == '\n' || out->data[i] == '\r') out->data[i] = ' ';
    } else {
        rec_json_quote(out, text);
    }
}

/* Writes a map's key. A key that is not a string becomes the string of its JSON text. */
static void write_key(struct myco_buf *out, const struct pq_type *type, void *vector, uint64_t row,
    struct rec_batch *scratch)
{
    size_t key_offset = out->size;
    write_value(out, type, vector, row, scratch);
    if (out->failed || out->data[key_offset] == '"') return;
    struct myco_buf key = {0};
    myco_buf_bytes(&key, out->data + key_offset, out->size - key_offset);
    out->size = key_offset;
    rec_json_quote(out, myco_buf_unchecked_slice(&key));
    if (key.failed) out->failed = true;
    myco_buf_free(&key);
}

static void write_elements(struct myco_buf *out, const struct pq_type *type, void *vector,
    uint64_t row, struct rec_batch *scratch)
{
    struct duck_list_entry range =
        ((const struct duck_list_entry *)duck.vector_get_data(vector))[row];
    void *child_vector = duck.list_vector_get_child(vector);
    myco_buf_u8(out, type->id == DUCK_MAP ? '{' : '[');
    for (uint64_t i = range.offset; i < range.offset + range.length && !out->failed; i++) {
        if (i > range.offset) myco_buf_u8(out, ',');
        if (type->id == DUCK_LIST) {
            write_value(out, &type->children[0], child_vector, i, scratch);
            continue;
        }
        write_key(
            out, &type->children[0], duck.struct_vector_get_child(child_vector, 0), i, scratch);
        myco_buf_u8(out, ':');
        write_value(
            out, &type->children[1], duck.struct_vector_get_child(child_vector, 1), i, scratch);
    }
    myco_buf_u8(out, type->id == DUCK_MAP ? '}' : ']');
}

static void write_fields(struct myco_buf *out, const struct pq_type *type, void *parent,
    void *(*get_child)(void *, uint64_t), uint64_t row, struct rec_batch *scratch)
{
    myco_buf_u8(out, '{');
    for (uint32_t i = 0; i < type->child_count; i++) {
        const struct pq_type *child = &type->children[i];
        if (i) myco_buf_u8(out, ',');
        rec_json_quote(out, (struct myco_slice){child->name, child->name_size});
        myco_buf_u8(out, ':');
        write_value(out, child, get_child(parent, i), row, scratch);
    }
    myco_buf_u8(out, '}');
}

static void write_value(struct myco_buf *out, const struct pq_type *type, void *vector,
    uint64_t row, struct rec_batch *scratch)
{
    const uint64_t *valid_mask = duck.vector_get_validity(vector);
    if (type->id == DUCK_NULL || (valid_mask && !(valid_mask[row / 64] >> row % 64 & 1))) {
        myco_buf_bytes(out, "null", 4);
    } else if (type->id == DUCK_STRUCT) {
        write_fields(out, type, vector, duck.struct_vector_get_child, row, scratch);
    } else if (type->child_count) {
        write_elements(out, type, vector, row, scratch);
    } else if (type->id == DUCK_TEXT || type->id == DUCK_BYTES) {
        const struct duck_string *strings = duck.vector_get_data(vector);
        write_text(out, type, &strings[row], scratch);
    } else {
        const uint8_t *values = duck.vector_get_data(vector);
        char text[PQ_TEXT_MAX];
        bool is_string;
        size_t size = pq_scalar_format(type, values + row * pq_scalar_size(type), text, &is_string);
        if (is_string) myco_buf_u8(out, '"');
        myco_buf_bytes(out, text, size);
        if (is_string) myco_buf_u8(out, '"');
    }
}

void pq_write_row(struct myco_buf *out, const struct pq_type *root, void *chunk, uint64_t row,
    struct rec_batch *scratch)
{
    write_fields(out, root, chunk, duck.data_chunk_get_vector, row, scratch);
    myco_buf_u8(out, '\n');
}

static void restore_cell_type(
    struct rec_batch *batch, struct rec_cell *cell, const struct pq_type *type)
{
    struct rec_datetime moment;
    if (type->id == DUCK_TEXT || type->id == DUCK_INTERVAL) return;
    if (type->id == DUCK_BYTES) {
        uint8_t *buffer = rec_batch_reserve(batch, cell->size);
        int64_t size = buffer ? pq_base64_decode(buffer, rec_cell_text(batch, *cell)) : -1;
        if (size < 0) return;
        cell->offset = rec_batch_commit_reserved(batch, (uint32_t)size);
        cell->size = (uint32_t)size;
        cell->type = REC_BYTES;
    } else if (type->id == DUCK_UUID) {
        cell->type = REC_UUID;
    } else if (rec_datetime_read(&moment, rec_cell_text(batch, *cell))) {
        cell->type = (uint8_t)rec_datetime_type(&moment);
    } else {
        return; /* NaN, infinity, or an out-of-range year stays a string. */
    }
    cell->flags = REC_DIRTY;
}

void pq_restore_types(struct rec_batch *batch, const struct pq_type *root)
{
    batch->matches_input = false;
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        for (uint32_t column = 0;
             !row->flags && column < row->cell_count && column < root->child_count; column++) {
            struct rec_cell *cell = &batch->cells[row->first_cell + column];
            if (cell->type == REC_STRING) restore_cell_type(batch, cell, &root->children[column]);
            if (root->children[column].id == DUCK_DECIMAL) cell->flags |= REC_EXACT;
            /* A space marks JSON null (not SQL NULL), stored as a map with the text `null`. */
            if (cell->type == REC_NULL && batch->data[cell->offset - 1] == ' ')
                rec_set_text(batch, cell, REC_MAP, myco_str("null"));
        }
    }
}
