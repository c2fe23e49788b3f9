/* The step `keep` removes all fields except the listed ones. */
#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/field_ref.h"
#include "record/option.h"

enum { CELL_SELECTED = 128 }; /* Marks cells to keep in a row whose cells may lack field IDs. */

struct keep_step {
    struct rec_step step;
    uint64_t selected[REC_NAMES_MAX / 64]; /* A bitmap of field IDs. */
    size_t field_count;
    uint16_t field_ids[];
};

static bool is_field_selected(const struct keep_step *keep, uint16_t id)
{
    return id != REC_NO_ID && keep->selected[id / 64] >> (id % 64) & 1;
}

/* Flags the cells to keep in a REC_SHAPE_UNKNOWN row, whose cells may lack field IDs. */
static void mark_selected(
    const struct keep_step *keep, struct rec_batch *batch, struct rec_row *row)
{
    for (size_t i = 0; i < keep->field_count; i++) {
        int index = rec_find_field(batch, row, keep->field_ids[i]);
        if (index >= 0) batch->cells[row->first_cell + (uint32_t)index].flags |= CELL_SELECTED;
    }
}

static void project_row(const struct keep_step *keep, struct rec_batch *batch, struct rec_row *row)
{
    if (row->shape_id == REC_SHAPE_UNKNOWN) mark_selected(keep, batch, row);
    for (int i = 0; i < row->cell_count; i++) {
        struct rec_cell *cell = &batch->cells[row->first_cell + (uint32_t)i];
        if (!is_field_selected(keep, cell->id) && !(cell->flags & CELL_SELECTED))
            rec_remove_field(batch, row, i);
        cell->flags &= (uint8_t)~CELL_SELECTED;
    }
}

static void run_keep_fields(struct rec_step *step, struct rec_batch *batch)
{
    for (uint32_t i = 0; i < batch->row_count; i++)
        if (!batch->rows[i].flags) project_row((struct keep_step *)step, batch, &batch->rows[i]);
}

static void free_keep(struct rec_step *step)
{
    myco_free(step);
}

static int create_keep_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    int result = rec_options_require_fields(
        given, "specify the fields to keep, such as { \"id\", \"name\" }", err);
    if (result) return result;
    struct keep_step *keep = myco_alloc(sizeof *keep + given.item_count * sizeof *keep->field_ids);
    keep->step = (struct rec_step){run_keep_fields, free_keep};
    const struct rec_option *name;
    for (size_t cursor = 0; !result && (name = rec_options_next(given, "fields", &cursor));) {
        struct rec_lookup lookup;
        result = rec_lookup_init(&lookup, keys, name->value, err);
        if (result) break;
        keep->selected[lookup.id / 64] |= 1ull << (lookup.id % 64);
        keep->field_ids[keep->field_count++] = lookup.id;
    }
    return rec_step_finish_init(step, &keep->step, result);
}

const struct rec_step_kind rec_step_keep = {"keep", create_keep_step};
