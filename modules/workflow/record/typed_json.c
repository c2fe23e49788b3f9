/* See typed_json.h. */
#include "record/typed_json.h"

#include "record/datetime.h"
#include "record/field_ref.h"
#include "record/json_string.h"
#include "record/nested_json.h"
#include "record/value.h"

enum { UUID_SIZE = 36 };

static const char *const type_names[] = {[REC_DECIMAL] = "decimal",
    [REC_BYTES] = "bytes",
    [REC_DATE] = "date",
    [REC_TIME] = "time",
    [REC_TIMESTAMP] = "timestamp",
    [REC_UUID] = "uuid",
    [REC_MAP] = "json",
    [REC_UNCHANGED] = "unchanged"};

const char *rec_extra_type_name(const struct rec_batch *batch, const struct rec_cell *cell)
{
    switch (cell->type) {
    case REC_INTEGER:
    case REC_DECIMAL: return cell->flags & REC_EXACT ? type_names[REC_DECIMAL] : NULL;
    case REC_MAP: /* A JSON column's null is a map with the text `null`. */
        return batch->data[cell->offset] == 'n' ? type_names[REC_MAP] : NULL;
    default: return type_names[cell->type];
    }
}

void rec_write_types(struct myco_buf *out, struct rec_batch *batch, const struct rec_row *row)
{
    size_t start = out->size;
    for (uint32_t i = row->first_cell; i < row->first_cell + row->cell_count; i++) {
        const char *name = rec_extra_type_name(batch, &batch->cells[i]);
        if (!name) continue;
        myco_buf_u8(out, out->size == start ? '{' : ',');
        rec_json_quote(out, rec_cell_name(batch, &batch->cells[i]));
        myco_buf_u8(out, ':');
        rec_json_quote(out, myco_str(name));
    }
    if (out->size > start) myco_buf_u8(out, '}');
}

static enum rec_type find_type(struct myco_slice name)
{
    for (enum rec_type type = REC_DECIMAL; type <= REC_UNCHANGED; type++)
        if (type_names[type] && rec_text_equals(name, type_names[type])) return type;
    return REC_ABSENT;
}

static void restore_string(struct rec_batch *batch, struct rec_cell *cell, enum rec_type type)
{
    struct rec_cell value = rec_cell_unescaped(batch, *cell);
    struct myco_slice text = rec_cell_text(batch, value);
    struct rec_datetime moment;
    if (type == REC_BYTES) {
        uint8_t *buffer = rec_batch_reserve(batch, value.size);
        int64_t size = buffer ? rec_read_base64(buffer, rec_cell_text(batch, value)) : -1;
        if (size < 0) return;
        value = rec_commit_string(batch, (size_t)size, false);
    } else if (type == REC_UUID) {
        if (text.size != UUID_SIZE || !rec_text_json_safe_flag(text)) return;
    } else {
        if (!rec_datetime_read(&moment, text)) return;
        if (type == REC_TIMESTAMP && !moment.has_time) {
            char midnight[REC_DATETIME_TEXT_MAX];
            moment.has_time = true;
            size_t size = rec_datetime_write(&moment, midnight);
            value = rec_copy_string(batch, myco_bytes(midnight, size));
        }
        if (rec_datetime_type(&moment) != type) return;
    }
    value.type = (uint8_t)type;
    value.flags = 0;
    rec_cell_assign(cell, value);
}

void rec_restore_type(struct rec_batch *batch, struct rec_row *row, struct myco_slice name,
    struct myco_slice type_name)
{
    enum rec_type type = find_type(type_name);
    batch->matches_input = false;
    int index = rec_find_by_name(batch, row, name);
    if (index < 0) {
        struct rec_cell *added =
            type == REC_UNCHANGED ? rec_ensure_by_name(batch, row, name) : NULL;
        if (added) added->type = REC_UNCHANGED;
        return;
    }
    struct rec_cell *cell = &batch->cells[row->first_cell + (uint32_t)index];
    if (cell->type == REC_STRING)
        restore_string(batch, cell, type);
    else if (type == REC_DECIMAL && (cell->type == REC_INTEGER || cell->type == REC_DECIMAL))
        cell->flags |= REC_EXACT;
    else if (type == REC_MAP && cell->type == REC_NULL)
        rec_set_text(batch, cell, REC_MAP, myco_str("null"));
}

void rec_restore_types(struct rec_batch *batch)
{
    struct myco_buf name = {0}; /* A copy, because the batch's data may move. */
    uint16_t id = rec_intern_declared_name(batch->keys, myco_str(REC_TYPES_FIELD));
    for (uint32_t i = 0; i < batch->row_count; i++) {
        struct rec_row *row = &batch->rows[i];
        if (row->flags) continue;
        int index = id == REC_NO_ID ? rec_find_by_name(batch, row, myco_str(REC_TYPES_FIELD))
                                    : rec_find_field(batch, row, id);
        if (index < 0 || batch->cells[row->first_cell + (uint32_t)index].type != REC_MAP) continue;
        struct rec_json_iter iter =
            rec_json_iter(batch, &batch->cells[row->first_cell + (uint32_t)index]);
        rec_remove_field(batch, row, index);
        batch->matches_input = false;
        for (; rec_json_iter_next(&iter); iter.data = batch->data) {
            struct rec_cell type = rec_json_iter_cell(&iter);
            struct myco_slice key = rec_cell_name(
                batch, &(struct rec_cell){.key_offset = iter.key_offset, .id = REC_NO_ID});
            myco_buf_clear(&name);
            myco_buf_bytes(&name, key.data, key.size);
            batch->failed |= name.failed;
            rec_restore_type(batch, row, name.size ? myco_buf_unchecked_slice(&name) : myco_str(""),
                rec_cell_text(batch, type));
        }
    }
    myco_buf_free(&name);
}

/* Text is never overwritten, so a copy of the cells is enough. The cell before them has their
 * count. */
void rec_save_originals(struct rec_batch *batch)
{
    for (uint32_t i = 0; !batch->matches_input && i < batch->row_count; i++) {
        struct rec_row *row = &batch->rows[i];
        if (row->flags) continue;
        if (!rec_cells_reserve(batch, row->cell_count + 1u)) return;
        batch->cells[batch->cell_count] = (struct rec_cell){.size = row->cell_count};
        row->original = batch->cell_count + 1;
        memcpy(batch->cells + row->original, batch->cells + row->first_cell,
            row->cell_count * sizeof *batch->cells);
        batch->cell_count = row->original + row->cell_count;
    }
}

struct rec_row rec_original_row(const struct rec_batch *batch, const struct rec_row *row)
{
    if (!row->original) return *row;
    return (struct rec_row){.shape_id = REC_SHAPE_UNKNOWN,
        .first_cell = row->original,
        .cell_count = (uint16_t)batch->cells[row->original - 1].size};
}
