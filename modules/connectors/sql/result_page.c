/* See result_page.h. */
#include "connectors/sql/result_page.h"

void page_intern_fields(struct page_field *fields, uint32_t count, struct rec_keys *keys)
{
    uint32_t shape_id = REC_SHAPE_EMPTY;
    for (uint32_t i = 0; i < count; i++) {
        fields[i].id = rec_intern_field_name(keys, fields[i].name);
        fields[i].prefix_shape_id = shape_id = rec_shape_append(keys, shape_id, fields[i].id);
    }
}

void page_add_row(struct rec_batch *batch, const struct page_field *fields, uint32_t count,
    void (*write)(struct rec_batch *batch, struct rec_cell *cell, const struct page_field *field,
        struct myco_reader *values),
    struct myco_reader *values)
{
    struct rec_row *row = rec_row_add(batch, 0, 0);
    for (uint32_t i = 0; row && i < count; i++) {
        struct rec_cell *cell =
            rec_cell_add_with_shape(batch, row, fields[i].id, fields[i].prefix_shape_id);
        if (!cell) return;
        if (fields[i].id == REC_NO_ID) cell->key_offset = rec_batch_add_key(batch, fields[i].name);
        cell->flags = REC_DIRTY;
        cell->type = REC_NULL;
        write(batch, cell, &fields[i], values);
    }
    if (row &&
        (row->shape_id == REC_SHAPE_UNKNOWN || batch->keys->shapes[row->shape_id].has_duplicates))
        rec_remove_duplicate_fields(batch, row);
}

enum rec_type page_number_type(const uint8_t *text, size_t size)
{
    if (size == 0 || text[size - 1] < '0' || text[size - 1] > '9') return REC_STRING;
    for (size_t i = 0; i < size; i++)
        if (text[i] == '.' || text[i] == 'e' || text[i] == 'E') return REC_DECIMAL;
    return REC_INTEGER;
}

void page_decode_json(uint8_t *text, struct rec_cell *cell)
{
    for (uint32_t i = 0; i < cell->size; i++)
        if (text[i] == '\n' || text[i] == '\r' || text[i] == '\t') text[i] = ' ';
    while (cell->size && text[0] == ' ') text++, cell->offset++, cell->size--;
    while (cell->size && text[cell->size - 1] == ' ') cell->size--;
    if (cell->size == 0) return;
    switch (text[0]) {
    case '"':
        cell->offset++, cell->size -= 2;
        cell->flags |= REC_ESCAPED;
        return;
    case '[': cell->type = REC_LIST; return;
    case 't': cell->type = REC_TRUE; return;
    case 'f': cell->type = REC_FALSE; return;
    case '{':
    case 'n': cell->type = REC_MAP; return; /* Keeps JSON null distinct from SQL NULL. */
    default: cell->type = (uint8_t)page_number_type(text, cell->size);
    }
}
