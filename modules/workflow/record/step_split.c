/* The step `split` copies a record once for each element of one of its lists, in order. */
#include <string.h>

#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/field_ref.h"
#include "record/nested_json.h"
#include "record/option.h"
#include "record/value.h"

struct split_step {
    struct rec_step step;
    char *field, *into;
    bool spread;
    struct rec_field_ref ref;
    struct rec_lookup lookup;
    uint32_t *new_indexes; /* Each original row's new index, for updating failures. */
    uint32_t index_capacity;
};

/* Appends a copy of a row. Its cells are copied too, not shared. */
static struct rec_row *copy_row(struct rec_batch *batch, uint32_t index)
{
    struct rec_row *copy = rec_row_add(batch, 0, 0);
    const struct rec_row *row = &batch->rows[index];
    if (!copy || !rec_cells_reserve(batch, row->cell_count)) return NULL;
    uint32_t first_cell = batch->cell_count;
    memcpy(batch->cells + first_cell, batch->cells + row->first_cell,
        row->cell_count * sizeof *batch->cells);
    *copy = *row;
    copy->first_cell = first_cell;
    batch->cell_count += row->cell_count;
    return copy;
}

static void add_map_as_fields(struct rec_batch *batch, struct rec_row *row, struct rec_cell map)
{
    struct rec_json_iter iter = rec_json_iter(batch, &map);
    while (rec_json_iter_next(&iter) && !batch->failed) {
        struct rec_cell key_cell = {.key_offset = iter.key_offset, .id = REC_NO_ID};
        struct myco_slice name = rec_cell_name(batch, &key_cell);
        uint16_t id = rec_intern_field_name(batch->keys, name);
        struct rec_cell *cell =
            id == REC_NO_ID ? rec_cell_add(batch, row, id) : rec_ensure_field(batch, row, id);
        iter.data = batch->data; /* The data may have moved. */
        if (!cell) return;
        rec_cell_assign(cell, rec_json_iter_cell(&iter));
        cell->key_offset = iter.key_offset;
    }
    if (row->shape_id == REC_SHAPE_UNKNOWN) rec_remove_duplicate_fields(batch, row);
}

static void split_row(
    struct split_step *split, struct rec_batch *batch, uint32_t index, struct rec_cell list)
{
    struct rec_json_iter iter = rec_json_iter(batch, &list);
    while (rec_json_iter_next(&iter)) {
        struct rec_cell element = rec_json_iter_cell(&iter);
        struct rec_row *row = copy_row(batch, index);
        if (!row) return;
        if (split->into || (split->spread && element.type == REC_MAP))
            rec_ref_remove(&split->ref, batch, row);
        if (split->spread && element.type == REC_MAP) {
            add_map_as_fields(batch, row, element);
        } else if (split->into) {
            rec_lookup_set(&split->lookup, batch, row, element);
        } else {
            rec_ref_set(&split->ref, batch, row, element);
        }
        iter.data = batch->data;
    }
}

static bool reserve_indexes(struct split_step *split, uint32_t count)
{
    if (count <= split->index_capacity) return true;
    uint32_t *grown_indexes = myco_try_realloc(split->new_indexes, count * sizeof *grown_indexes);
    if (!grown_indexes) return false;
    split->new_indexes = grown_indexes;
    split->index_capacity = count;
    return true;
}

/* Runs the step `split`. Its output rows are added after the input rows, and then replace them. */
static void run_split(struct rec_step *step, struct rec_batch *batch)
{
    struct split_step *split = (struct split_step *)step;
    uint32_t input_rows = batch->row_count;
    if (!reserve_indexes(split, input_rows)) batch->failed = true;
    for (uint32_t i = 0; i < input_rows && !batch->failed; i++) {
        struct rec_cell list = {.type = REC_ABSENT};
        split->new_indexes[i] = batch->row_count - input_rows;
        if (!batch->rows[i].flags) list = rec_ref_value(&split->ref, batch, &batch->rows[i]);
        if (list.type == REC_LIST) {
            split_row(split, batch, i, list);
            continue;
        }
        struct rec_row *unchanged = rec_row_add(batch, 0, 0);
        if (unchanged) *unchanged = batch->rows[i];
    }
    if (batch->failed) return;
    batch->row_count -= input_rows;
    memmove(batch->rows, batch->rows + input_rows, batch->row_count * sizeof *batch->rows);
    for (uint32_t i = 0; i < batch->failure_count; i++)
        batch->failures[i].row = split->new_indexes[batch->failures[i].row];
}

static const struct myco_option scalar_options[] = {
    {"field", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct split_step, field),
        .doc = "field that contains the list"},
    {"into", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct split_step, into),
        .doc = "field in which to store each element"},
    {"spread", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct split_step, spread),
        .doc = "if an element is a map, add its entries as fields of the record"},
    {0}};

static void free_split(struct rec_step *step)
{
    struct split_step *split = (struct split_step *)step;
    rec_ref_free(&split->ref);
    myco_free(split->new_indexes);
    myco_options_release(scalar_options, split);
    myco_free(split);
}

static int create_split_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    struct split_step *split = myco_alloc(sizeof *split);
    split->step = (struct rec_step){run_split, free_split};
    int result = rec_options_read(given, scalar_options, split, NULL, err);
    if (!result)
        result =
            rec_options_require(given, "field", "specify the field that contains the list", err);
    if (!result) result = rec_ref_init(&split->ref, keys, myco_str(split->field), err);
    if (!result && split->into)
        result = rec_lookup_init(&split->lookup, keys, myco_str(split->into), err);
    return rec_step_finish_init(step, &split->step, result);
}

const struct rec_step_kind rec_step_split = {"split", create_split_step};
