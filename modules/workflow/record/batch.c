/* Manages a batch's memory, its input and the fields of its rows. See batch.h. */
#include "record/batch.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "base/utf8.h"
#include "record/character_encoding.h"
#include "record/json_string.h"
#include "record/simd_scan.h"

#define DEFAULT_BATCH_SIZE_MAX (64u * 1024 * 1024)

/* The slow path of grow_array(). It is not inlined, to keep the per-field code small. */
static __attribute__((noinline)) bool grow_array_slow(
    struct rec_batch *batch, void **items, uint32_t *capacity, uint64_t needed, size_t size)
{
    uint64_t new_capacity = *capacity ? (uint64_t)*capacity * 2 : 256;
    while (new_capacity < needed) new_capacity *= 2;
    bool fits = new_capacity <= UINT32_MAX && new_capacity <= SIZE_MAX / size;
    void *larger = fits ? myco_try_realloc(*items, (size_t)new_capacity * size) : NULL;
    if (!larger) {
        batch->failed = true;
        return false;
    }
    *items = larger;
    *capacity = (uint32_t)new_capacity;
    return true;
}

static inline bool grow_array(
    struct rec_batch *batch, void **items, uint32_t *capacity, uint64_t needed, size_t size)
{
    return needed <= *capacity || grow_array_slow(batch, items, capacity, needed, size);
}

void rec_batch_init(struct rec_batch *batch, struct rec_keys *keys, uint32_t size_max)
{
    memset(batch, 0, sizeof *batch);
    batch->keys = keys;
    batch->generation = ++keys->last_batch_generation;
    batch->size_max = size_max ? size_max : DEFAULT_BATCH_SIZE_MAX;
}

static void free_memory(struct rec_batch *batch)
{
    myco_free(batch->data);
    myco_free(batch->cells);
    myco_free(batch->rows);
    myco_free(batch->failures);
}

void rec_batch_free(struct rec_batch *batch)
{
    myco_free((void *)batch->name.data);
    free_memory(batch);
    memset(batch, 0, sizeof *batch);
}

/* Ensures that `size` bytes and the padding fit at offset `pos`, and returns a pointer to them. */
static uint8_t *reserve_at(struct rec_batch *batch, uint32_t pos, uint32_t size)
{
    uint64_t needed_size = (uint64_t)pos + size + REC_PAD;
    if (needed_size > (uint64_t)batch->size_max + REC_PAD) {
        batch->failed = true;
        return NULL;
    }
    if (!grow_array(batch, (void **)&batch->data, &batch->capacity, needed_size, 1)) return NULL;
    return batch->data + pos;
}

/* Reserves space for `size` raw bytes, followed by their decoded text. */
static uint8_t *reserve_for_decoding(struct rec_batch *batch, uint32_t size)
{
    uint64_t needed_size = (uint64_t)size * 4;
    return reserve_at(
        batch, batch->input_size, needed_size > UINT32_MAX ? UINT32_MAX : (uint32_t)needed_size);
}

uint8_t *rec_batch_input_buffer(struct rec_batch *batch, uint32_t size)
{
    MYCO_ASSERT(batch->row_count == 0);
    if (!batch->encoding || batch->encoding == REC_ASCII)
        return reserve_at(batch, batch->input_size, size);
    uint8_t *undecoded = reserve_for_decoding(batch, batch->partial_size + size);
    if (!undecoded) return NULL;
    memcpy(undecoded, batch->partial_char, batch->partial_size);
    return undecoded + batch->partial_size;
}

static void zero_pad_input(struct rec_batch *batch)
{
    memset(batch->data + batch->input_size, 0, REC_PAD);
    batch->size = batch->input_size + REC_PAD;
    batch->generation = ++batch->keys->last_batch_generation;
}

/* Decodes the `size` raw bytes after the input to UTF-8, and returns the decoded size. */
static uint32_t decode_input(struct rec_batch *batch, uint32_t size)
{
    uint8_t *undecoded = batch->data + batch->input_size;
    size_t used,
        decoded_size = rec_to_utf8(batch->encoding, undecoded + size, undecoded, size, &used);
    MYCO_ASSERT(size - used <= sizeof batch->partial_char);
    batch->partial_size = (uint8_t)(size - used);
    memcpy(batch->partial_char, undecoded + used, batch->partial_size);
    memmove(undecoded, undecoded + size, decoded_size);
    return (uint32_t)decoded_size;
}

/* Detects the encoding of an input that has been ASCII so far, from its first non-ASCII character.
 * If that character is incomplete, it stays at the end of the input and is examined again. */
static uint32_t detect_encoding(struct rec_batch *batch, uint32_t size)
{
    while (batch->input_size > batch->parsed && batch->data[batch->input_size - 1] >= 0x80) {
        batch->input_size--;
        size++;
    }
    const uint8_t *undecoded = batch->data + batch->input_size;
    size_t ascii_size = myco_ascii_prefix_size(undecoded, size);
    int encoding = ascii_size == size
                       ? REC_ASCII
                       : rec_guess_encoding_after_ascii(undecoded + ascii_size, size - ascii_size);
    batch->encoding = (uint8_t)encoding;
    return size;
}

void rec_batch_commit_input(struct rec_batch *batch, uint32_t size)
{
    if (batch->encoding == REC_ASCII)
        size = detect_encoding(batch, size);
    else if (batch->encoding)
        size = decode_input(batch, batch->partial_size + size);
    batch->input_size += size;
    zero_pad_input(batch);
}

bool rec_batch_add_input(struct rec_batch *batch, const void *bytes, size_t size)
{
    uint8_t *buffer = rec_batch_input_buffer(batch, (uint32_t)size);
    if (!buffer) return false;
    if (size) memcpy(buffer, bytes, size);
    rec_batch_commit_input(batch, (uint32_t)size);
    return true;
}

uint64_t rec_batch_input_offset(const struct rec_batch *batch, uint32_t pos)
{
    return batch->input_offset + rec_encoded_size(batch->encoding, batch->data, pos);
}

static uint64_t count_lines_before(const struct rec_batch *batch, uint32_t pos)
{
    if (pos < batch->counted_size) return rec_scan_count(batch->data, pos, '\n');
    return batch->counted_lines +
           rec_scan_count(batch->data + batch->counted_size, pos - batch->counted_size, '\n');
}

uint64_t rec_count_parsed_lines(struct rec_batch *batch)
{
    batch->counted_lines = (uint32_t)count_lines_before(batch, batch->parsed);
    batch->counted_size = batch->parsed;
    return batch->lines_before_batch + batch->counted_lines;
}

/* Discards all records, and moves the last `remaining` bytes of the input to the front. */
static void keep_input_tail(struct rec_batch *batch, uint32_t remaining)
{
    uint32_t discarded_size = batch->input_size - remaining;
    if (remaining && discarded_size) memmove(batch->data, batch->data + discarded_size, remaining);
    batch->scanned_end =
        batch->scanned_end > discarded_size ? batch->scanned_end - discarded_size : 0;
    batch->parsed = batch->counted_size = batch->counted_lines = 0;
    batch->cell_count = batch->row_count = batch->failure_count = 0;
    batch->running_step = 0;
    batch->failed = false;
    batch->spare_cells = batch->next_spare_cells;
    batch->input_size = remaining;
    if (batch->data) zero_pad_input(batch);
}

void rec_batch_clear_records(struct rec_batch *batch)
{
    batch->input_offset = rec_batch_input_offset(batch, batch->parsed);
    batch->lines_before_batch += count_lines_before(batch, batch->parsed);
    keep_input_tail(batch, batch->input_size - batch->parsed);
}

void rec_batch_shrink(struct rec_batch *batch)
{
    rec_batch_clear_records(batch);
    uint32_t new_capacity = batch->input_size + REC_PAD;
    uint8_t *shrunk_data = batch->data ? myco_try_realloc(batch->data, new_capacity) : NULL;
    if (shrunk_data) {
        batch->data = shrunk_data;
        batch->capacity = new_capacity;
    }
    myco_free(batch->cells);
    myco_free(batch->rows);
    myco_free(batch->failures);
    batch->cells = NULL;
    batch->rows = NULL;
    batch->failures = NULL;
    batch->cell_capacity = batch->row_capacity = batch->failure_capacity = 0;
}

/* Makes the batch use `data`, and the cell, row and failure arrays of `from`. */
static void adopt_batch_buffers(
    struct rec_batch *batch, const struct rec_batch *from, uint8_t *data, uint32_t capacity)
{
    batch->data = data;
    batch->capacity = capacity;
    batch->cells = from->cells;
    batch->cell_capacity = from->cell_capacity;
    batch->rows = from->rows;
    batch->row_capacity = from->row_capacity;
    batch->failures = from->failures;
    batch->failure_capacity = from->failure_capacity;
}

void rec_batch_lend_memory(struct rec_batch *batch, struct rec_batch *spare)
{
    static const struct rec_batch empty_batch;
    rec_batch_clear_records(batch);
    uint32_t unparsed_size = batch->input_size ? batch->input_size + REC_PAD : 0;
    uint8_t *unparsed = unparsed_size ? myco_try_alloc(unparsed_size) : NULL;
    if (!batch->data || (unparsed_size && !unparsed)) {
        myco_free(unparsed);
        return;
    }
    if (unparsed_size) memcpy(unparsed, batch->data, unparsed_size);
    if (spare->data)
        free_memory(batch);
    else
        adopt_batch_buffers(spare, batch, batch->data, batch->capacity);
    adopt_batch_buffers(batch, &empty_batch, unparsed, unparsed_size);
    batch->size = unparsed_size;
}

void rec_batch_borrow_memory(struct rec_batch *batch, struct rec_batch *spare)
{
    static const struct rec_batch empty_batch;
    if (!spare->data || spare->capacity < batch->input_size + REC_PAD) return;
    if (batch->input_size) memcpy(spare->data, batch->data, batch->input_size + REC_PAD);
    free_memory(batch);
    adopt_batch_buffers(batch, spare, spare->data, spare->capacity);
    adopt_batch_buffers(spare, &empty_batch, NULL, 0);
}

void rec_batch_seek(struct rec_batch *batch, uint64_t begin, uint64_t lines)
{
    keep_input_tail(batch, 0);
    batch->input_offset = begin;
    batch->lines_before_batch = lines;
    batch->partial_size = 0;
    batch->scanned_end = 0;
}

int rec_batch_copy(struct rec_batch *to, const struct rec_batch *from)
{
    struct rec_batch copy = *from;
    copy.generation = ++to->keys->last_batch_generation;
    copy.name = to->name;
    adopt_batch_buffers(&copy, to, to->data, to->capacity);
    bool ok =
        grow_array(&copy, (void **)&copy.data, &copy.capacity, (uint64_t)from->size + REC_PAD, 1) &&
        grow_array(&copy, (void **)&copy.cells, &copy.cell_capacity, from->cell_count,
            sizeof *from->cells) &&
        grow_array(
            &copy, (void **)&copy.rows, &copy.row_capacity, from->row_count, sizeof *from->rows) &&
        grow_array(&copy, (void **)&copy.failures, &copy.failure_capacity, from->failure_count,
            sizeof *from->failures);
    if (ok) {
        if (from->size) memcpy(copy.data, from->data, from->size);
        if (from->cell_count)
            memcpy(copy.cells, from->cells, from->cell_count * sizeof *from->cells);
        if (from->row_count) memcpy(copy.rows, from->rows, from->row_count * sizeof *from->rows);
        if (from->failure_count)
            memcpy(copy.failures, from->failures, from->failure_count * sizeof *from->failures);
    } else {
        copy.size = copy.input_size = copy.parsed = 0;
        copy.cell_count = copy.row_count = copy.failure_count = 0;
    }
    *to = copy;
    rec_batch_set_input_name(to, from->name);
    return ok ? 0 : MYCO_ENOMEM;
}

void rec_batch_set_input_name(struct rec_batch *batch, struct myco_slice name)
{
    if (name.size == batch->name.size &&
        (!name.size || memcmp(name.data, batch->name.data, name.size) == 0))
        return;
    myco_free((void *)batch->name.data);
    batch->name =
        (struct myco_slice){name.size ? myco_memdup(name.data, name.size) : NULL, name.size};
}

uint8_t *rec_batch_reserve_slow(struct rec_batch *batch, uint32_t size)
{
    return reserve_at(batch, batch->size, size);
}

uint32_t rec_batch_add_text(struct rec_batch *batch, const void *bytes, uint32_t size)
{
    const uint8_t *source = bytes;
    bool aliases_batch = batch->data && source >= batch->data && source < batch->data + batch->size;
    size_t offset = aliases_batch ? (size_t)(source - batch->data) : 0;
    uint8_t *dest = rec_batch_reserve(batch, size);
    if (!dest) return 0;
    if (size) memcpy(dest, aliases_batch ? batch->data + offset : source, size);
    return rec_batch_commit_reserved(batch, size);
}

uint32_t rec_batch_add_padded(struct rec_batch *batch, struct myco_slice text)
{
    static const uint8_t padding[REC_PAD];
    uint32_t offset = rec_batch_add_text(batch, text.data, (uint32_t)text.size);
    rec_batch_add_text(batch, padding, sizeof padding);
    return offset;
}

bool rec_rows_reserve_slow(struct rec_batch *batch)
{
    /* Allocate `cells` too, because even a row without cells needs a valid pointer. */
    if (!batch->cells && !rec_cells_reserve(batch, 1)) return false;
    return grow_array(batch, (void **)&batch->rows, &batch->row_capacity,
        (uint64_t)batch->row_count + 1, sizeof *batch->rows);
}

bool rec_cells_reserve_slow(struct rec_batch *batch, uint32_t count)
{
    return grow_array(batch, (void **)&batch->cells, &batch->cell_capacity,
        (uint64_t)batch->cell_count + count, sizeof *batch->cells);
}

/* A row's cells are contiguous, so a row with no free cell after it must move to the end of the
 * array to grow. It then gets spare cells, as a row that gains one field usually gains more. */
enum { SPARE_CELLS = REC_SPARE_CELLS_STEP, SPARE_CELLS_MAX = 12 };

static struct rec_cell *append_cell(struct rec_batch *batch, struct rec_row *row)
{
    uint32_t end_index = row->first_cell + row->cell_count;
    if (end_index < batch->cell_count && batch->cells[end_index].type == REC_FREE_CELL)
        return &batch->cells[end_index];
    if (!rec_cells_reserve(batch, row->cell_count + 1u + SPARE_CELLS)) return NULL;
    if (end_index == batch->cell_count) return &batch->cells[batch->cell_count++];
    memcpy(batch->cells + batch->cell_count, batch->cells + row->first_cell,
        row->cell_count * sizeof *batch->cells);
    row->first_cell = batch->cell_count;
    struct rec_cell *new_cell = batch->cells + row->first_cell + row->cell_count;
    for (int i = 1; i <= SPARE_CELLS; i++) new_cell[i].type = REC_FREE_CELL;
    batch->cell_count += row->cell_count + 1u + SPARE_CELLS;
    if (batch->spare_cells < SPARE_CELLS_MAX)
        batch->next_spare_cells = batch->spare_cells + SPARE_CELLS;
    return new_cell;
}

struct rec_cell *rec_cell_add_with_shape(
    struct rec_batch *batch, struct rec_row *row, uint16_t id, uint32_t shape)
{
    struct rec_cell *cell = row->cell_count < UINT16_MAX ? append_cell(batch, row) : NULL;
    if (!cell) return NULL;
    *cell = (struct rec_cell){.type = REC_NULL, .flags = REC_DIRTY, .id = id};
    row->cell_count++;
    row->shape_id = shape;
    return cell;
}

struct rec_cell *rec_cell_add(struct rec_batch *batch, struct rec_row *row, uint16_t id)
{
    return rec_cell_add_with_shape(
        batch, row, id, rec_shape_append(batch->keys, row->shape_id, id));
}

/* Returns whether the cell has the field name `id`. A cell has no ID if the table of names was full
 * when it was parsed, so its text is compared instead. */
static bool cell_has_name(const struct rec_batch *batch, const struct rec_cell *cell, uint16_t id)
{
    if (cell->id != REC_NO_ID) return cell->id == id;
    struct myco_slice token = rec_name_json_token(batch->keys, id);
    return memcmp(batch->data + cell->key_offset, token.data, token.size - 1) == 0;
}

int rec_find_field(const struct rec_batch *batch, const struct rec_row *row, uint16_t id)
{
    const struct rec_cell *cells = batch->cells + row->first_cell;
    if (row->shape_id != REC_SHAPE_UNKNOWN) {
        int index = rec_shape_find(batch->keys, row->shape_id, id);
        return index >= 0 && cells[index].type != REC_ABSENT ? index : -1;
    }
    for (int i = row->cell_count - 1; i >= 0; i--)
        if (cells[i].type != REC_ABSENT && cell_has_name(batch, &cells[i], id)) return i;
    return -1;
}

struct rec_cell *rec_ensure_field(struct rec_batch *batch, struct rec_row *row, uint16_t id)
{
    int index = rec_find_field(batch, row, id);
    if (index < 0) return rec_cell_add(batch, row, id);
    batch->cells[row->first_cell + index].flags |= REC_DIRTY;
    return &batch->cells[row->first_cell + index];
}

void rec_remove_field(struct rec_batch *batch, struct rec_row *row, int index)
{
    struct rec_cell *cell = &batch->cells[row->first_cell + index];
    cell->type = REC_ABSENT;
    cell->flags |= REC_DIRTY;
}

void rec_set_text(
    struct rec_batch *batch, struct rec_cell *cell, enum rec_type type, struct myco_slice text)
{
    cell->offset = rec_batch_add_text(batch, text.data, (uint32_t)text.size);
    cell->type = (uint8_t)type;
    cell->flags = REC_DIRTY;
    cell->size = batch->failed ? 0 : (uint32_t)text.size;
}

static struct myco_slice unescape_text(struct rec_batch *batch, uint32_t pos, uint32_t size)
{
    uint8_t *out = rec_batch_reserve(batch, size);
    if (!out) return (struct myco_slice){"", 0};
    size_t unescaped_size = rec_json_unescape(out, (struct myco_slice){batch->data + pos, size});
    uint32_t text_offset = rec_batch_commit_reserved(batch, (uint32_t)unescaped_size);
    return (struct myco_slice){batch->data + text_offset, unescaped_size};
}

struct myco_slice rec_plain_text(struct rec_batch *batch, const struct rec_cell *cell)
{
    if (cell->type == REC_STRING && cell->flags & REC_ESCAPED)
        return unescape_text(batch, cell->offset, cell->size);
    return (struct myco_slice){batch->data + cell->offset, cell->size};
}

struct myco_slice rec_cell_name(struct rec_batch *batch, const struct rec_cell *cell)
{
    if (cell->id != REC_NO_ID) return rec_name_unescaped(batch->keys, cell->id);
    uint32_t begin = cell->key_offset + 1, end = begin;
    bool has_escapes = false;
    for (; batch->data[end] != '"'; end++) {
        if (batch->data[end] != '\\') continue;
        has_escapes = true;
        end++;
    }
    if (has_escapes) return unescape_text(batch, begin, end - begin);
    return (struct myco_slice){batch->data + begin, end - begin};
}

uint64_t rec_line_number(const struct rec_batch *batch, uint32_t pos)
{
    return batch->lines_before_batch + count_lines_before(batch, pos) + 1;
}

void rec_fail_row(struct rec_batch *batch, struct rec_row *row, const char *format, ...)
{
    char reason[512];
    va_list args;
    va_start(args, format);
    int reason_size = vsnprintf(reason, sizeof reason, format, args);
    va_end(args);
    if (reason_size >= (int)sizeof reason) reason_size = sizeof reason - 1;
    row->flags |= REC_FAILED;
    uint32_t index = (uint32_t)(row - batch->rows);
    uint32_t reason_offset = rec_batch_add_text(batch, reason, (uint32_t)reason_size);
    if (!grow_array(batch, (void **)&batch->failures, &batch->failure_capacity,
            (uint64_t)batch->failure_count + 1, sizeof *batch->failures))
        return;
    batch->failures[batch->failure_count++] = (struct rec_row_failure){.row = index,
        .reason_offset = reason_offset,
        .reason_size = (uint32_t)reason_size,
        .failed_step = batch->running_step};
}

bool rec_has_mixed_encoding(const struct rec_batch *batch)
{
    return (batch->encoding & ~REC_CR_LINE_ENDS) == REC_MIXED;
}

bool rec_mixed_text_to_utf8(struct rec_batch *batch, uint32_t *pos, uint32_t *size)
{
    uint8_t *out = *size < UINT32_MAX / 4 ? rec_batch_reserve(batch, *size * 3 + 1) : NULL;
    if (!out) return false;
    *size = (uint32_t)rec_decode_mixed_encoding(out, batch->data + *pos, *size);
    out[*size] = '\n';
    *pos = rec_batch_commit_reserved(batch, *size + 1);
    return true;
}
