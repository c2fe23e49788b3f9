/* Carries the types that JSON lacks, wherever records are stored or passed on as JSON text. The
 * types are a JSON object that names each such field. It travels beside the record, or as its last
 * member:
 *
 *     {"digest":"/wD+","price":1.10,"\u0001types":{"digest":"bytes","price":"decimal"}}
 */
#pragma once

#include "record/batch.h"

#define REC_TYPES_FIELD "\1types"

/* Returns the name of a value's type, or NULL if JSON has that type. */
const char *rec_extra_type_name(const struct rec_batch *batch, const struct rec_cell *cell);
/* Appends the types of a row's fields. Appends nothing if JSON has all of them. */
void rec_write_types(struct myco_buf *out, struct rec_batch *batch, const struct rec_row *row);
/* Applies and removes each row's REC_TYPES_FIELD. A value that does not fit its type is kept. */
void rec_restore_types(struct rec_batch *batch);
/* Does the same for one field and the name of its type. A date can become a timestamp at midnight. */
void rec_restore_type(struct rec_batch *batch, struct rec_row *row, struct myco_slice name,
    struct myco_slice type_name);

/* Saves the fields of each row that parsing its input line would not reproduce, so that a record
 * can be retried from the start after steps have changed it. Sets `failed` if memory runs out. */
void rec_save_originals(struct rec_batch *batch);
/* Returns the row with the fields that were saved for it, or else with its current fields. */
struct rec_row rec_original_row(const struct rec_batch *batch, const struct rec_row *row);
