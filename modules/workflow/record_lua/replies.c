/* Replaces records with an external program's replies. JSON has fewer types than a record, and the
 * program's JSON library spells values in its own way. Therefore each value that comes back as it
 * was sent is replaced with the original. */
#include <math.h>
#include <stdio.h>

#include "base/slice.h"
#include "platform/optional_result.h"
#include "record/field_ref.h"
#include "record/float.h"
#include "record/json_string.h"
#include "record/nested_json.h"
#include "record/value.h"
#include "record/writer.h"
#include "record_lua/bindings.h"

enum { DOUBLE_DIGITS = 15 }; /* A double holds every integer of this many digits. */

struct comparison {
    struct rec_batch *batch; /* It holds both values. */
    struct myco_buf *out;
    bool is_typed;           /* The program states types, and retains digits and key order. */
    bool has_exact_integers; /* The program does not convert integers to doubles. */
};

static bool is_number(struct rec_cell value)
{
    return value.type == REC_INTEGER || value.type == REC_DECIMAL;
}

static bool has_exponent(struct myco_slice number)
{
    return memchr(number.data, 'e', number.size) || memchr(number.data, 'E', number.size);
}

/* Returns whether a number is what a program prints for a double: its shortest form, or 17 digits. */
static bool is_printed_double(struct myco_slice number)
{
    char text[REC_FLOAT_TEXT_MAX];
    double value = rec_float_read(number.data, number.size);
    if (!isfinite(value)) return false;
    if (rec_number_compare(number, myco_bytes(text, rec_float_write(value, text))) == 0)
        return true;
    struct myco_slice digits = {text, (size_t)snprintf(text, sizeof text, "%.17g", value)};
    return rec_is_number(digits) && rec_number_compare(number, digits) == 0;
}

static bool is_same_number(
    const struct comparison *compare, struct rec_cell sent, struct rec_cell reply)
{
    struct myco_slice a = rec_cell_text(compare->batch, sent);
    struct myco_slice b = rec_cell_text(compare->batch, reply);
    if (myco__bytes_equal(a, b))
        return !compare->is_typed || !(reply.flags & ~sent.flags & REC_EXACT);
    if (compare->is_typed) return rec_text_equals(a, "-0") && rec_text_equals(b, "0");
    /* A library drops zeros or moves the point. A program that adds zeros means it. */
    if (rec_number_compare(a, b) == 0) return b.size < a.size || has_exponent(a) || has_exponent(b);
    if (sent.type == REC_INTEGER && compare->has_exact_integers) return false;
    return rec_float_read(a.data, a.size) == rec_float_read(b.data, b.size) && is_printed_double(b);
}

static bool is_same_scalar(
    const struct comparison *compare, struct rec_cell sent, struct rec_cell reply)
{
    struct rec_batch *batch = compare->batch;
    if (is_number(sent)) return is_number(reply) && is_same_number(compare, sent, reply);
    if (sent.type == REC_MAP) return reply.type == REC_NULL && batch->data[sent.offset] == 'n';
    if (sent.type < REC_STRING) return sent.type == reply.type;
    if (sent.type > REC_UUID || reply.type != REC_STRING) return false;
    sent = rec_cell_unescaped(batch, sent);
    reply = rec_cell_unescaped(batch, reply);
    if (sent.type == REC_BYTES) { /* It is never nested, so `out` is free. */
        myco_buf_clear(compare->out);
        rec_write_base64(compare->out, rec_cell_text(batch, sent));
        batch->failed |= compare->out->failed;
        return !compare->is_typed && myco__bytes_equal(myco_buf_unchecked_slice(compare->out),
                                         rec_cell_text(batch, reply));
    }
    return myco__bytes_equal(rec_cell_text(batch, sent), rec_cell_text(batch, reply));
}

static struct rec_cell member_name(struct rec_batch *batch, const struct rec_json_iter *iter)
{
    struct myco_slice name =
        rec_cell_name(batch, &(struct rec_cell){.key_offset = iter->key_offset, .id = REC_NO_ID});
    uint32_t offset = name.size ? (uint32_t)((const uint8_t *)name.data - batch->data) : 0;
    return (struct rec_cell){.type = REC_STRING, .offset = offset, .size = (uint32_t)name.size};
}

static bool next_member(const struct rec_batch *batch, struct rec_json_iter *iter)
{
    iter->data = batch->data; /* Unescaping may have moved it. */
    return rec_json_iter_next(iter);
}

/* Advances `iter` to the member with this name, and wraps around at the end. Returns the number of
 * members that it passed over, or -1. */
static int seek_member(
    struct rec_batch *batch, struct rec_json_iter *iter, struct rec_cell map, struct rec_cell name)
{
    uint32_t start = iter->next;
    int skipped = 0;
    do {
        if (!next_member(batch, iter))
            *iter = rec_json_iter(batch, &map);
        else if (rec_cell_equal(batch, member_name(batch, iter), name))
            return skipped;
        skipped++;
    } while (iter->next != start);
    return -1;
}

/* Writes the reply, with the original text of its untouched parts. Returns true if all are. */
MYCO_OPTIONAL_RESULT static bool merge_value(
    struct comparison *compare, struct rec_cell sent, struct rec_cell reply);

static bool merge_members(struct comparison *compare, struct rec_cell sent, struct rec_cell reply)
{
    struct rec_batch *batch = compare->batch;
    struct rec_json_iter old = rec_json_iter(batch, &sent), new = rec_json_iter(batch, &reply);
    uint32_t count = 0;
    bool is_same = true;
    myco_buf_u8(compare->out, new.is_list ? '[' : '{');
    while (next_member(batch, &new)) {
        struct rec_cell member = rec_json_iter_cell(&new), counterpart = {.type = REC_ABSENT};
        if (count++) myco_buf_u8(compare->out, ',');
        myco_buf_bytes(compare->out, batch->data + new.key_offset, new.offset - new.key_offset);
        int skipped = new.is_list ? next_member(batch, &old) - 1
                                  : seek_member(batch, &old, sent, member_name(batch, &new));
        old.data = batch->data;
        if (skipped >= 0) counterpart = rec_json_iter_cell(&old);
        is_same &= merge_value(compare, counterpart, member) && !(skipped && compare->is_typed);
    }
    myco_buf_u8(compare->out, new.is_list ? ']' : '}');
    for (old = rec_json_iter(batch, &sent); rec_json_iter_next(&old);) count--;
    return is_same && !count;
}

static bool merge_value(struct comparison *compare, struct rec_cell sent, struct rec_cell reply)
{
    size_t start = compare->out->size;
    bool are_nested = reply.type == sent.type && (reply.type == REC_MAP || reply.type == REC_LIST);
    bool is_same =
        are_nested ? merge_members(compare, sent, reply) : is_same_scalar(compare, sent, reply);
    if (are_nested && !is_same) return false;
    compare->out->size = start;
    rec_write_json_value(compare->out, compare->batch, is_same ? &sent : &reply);
    return is_same;
}

static void restore_value(struct comparison *compare, struct rec_cell sent, struct rec_cell *reply)
{
    struct rec_batch *batch = compare->batch;
    if (reply->type != sent.type || (sent.type != REC_MAP && sent.type != REC_LIST)) {
        if (is_same_scalar(compare, sent, *reply)) rec_cell_assign(reply, sent);
        return;
    }
    if (myco__bytes_equal(rec_cell_text(batch, sent), rec_cell_text(batch, *reply))) return;
    if (batch->data[sent.offset] == 'n' || batch->data[reply->offset] == 'n') return;
    myco_buf_clear(compare->out);
    merge_value(compare, sent, *reply);
    batch->failed |= compare->out->failed;
    if (!batch->failed) rec_set_text(batch, reply, sent.type, myco_buf_as_slice(compare->out));
}

/* Appends a row that has the origin of row `index`, and the fields of the reply. */
static void add_reply(struct comparison *compare, uint32_t index, struct rec_batch *replies,
    const struct rec_row *reply)
{
    struct rec_batch *batch = compare->batch;
    struct rec_row sent = batch->rows[index];
    struct rec_row *row = rec_row_add(batch, sent.line_offset, sent.line_size);
    if (!row) return;
    row->original = sent.original;
    batch->failed |= rec_row_copy_fields(batch, row, replies, reply) != 0;
    for (uint32_t i = 0; i < sent.cell_count && !batch->failed; i++) {
        struct rec_cell value = batch->cells[sent.first_cell + i];
        if (value.type == REC_ABSENT) continue;
        int found = value.id != REC_NO_ID
                        ? rec_find_field(batch, row, value.id)
                        : rec_find_by_name(batch, row, rec_cell_name(batch, &value));
        if (found >= 0) {
            restore_value(compare, value, &batch->cells[row->first_cell + (uint32_t)found]);
        } else if (value.type == REC_UNCHANGED) { /* The program never saw this field. */
            struct rec_cell *cell = rec_cell_add(batch, row, value.id);
            if (cell) *cell = value;
        }
    }
}

static bool has_integer_beyond_double(const struct rec_batch *replies)
{
    for (const struct rec_row *row = replies->rows; row < replies->rows + replies->row_count; row++)
        for (uint32_t i = row->first_cell; i < row->first_cell + row->cell_count; i++) {
            struct rec_cell value = replies->cells[i];
            if (value.type == REC_INTEGER && value.size > DOUBLE_DIGITS &&
                !is_printed_double(rec_cell_text(replies, value)))
                return true;
        }
    return false;
}

/* replace(replies, rows, program): replaces records with replies. `rows` maps a row number to the
 * list of its rows in `replies`. `program` has the fields of struct comparison, and is updated.
 * Returns the new number of each row, which is that of its first reply. */
int myco__batch_replace_with_replies(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct rec_batch *replies = &myco__check_record_batch(L, 2)->batch;
    luaL_argcheck(L, replies != batch && replies->keys == batch->keys, 2,
        "the argument must be another batch from the same record.engine()");
    luaL_checktype(L, 3, LUA_TTABLE);
    luaL_checktype(L, 4, LUA_TTABLE);
    lua_settop(L, 4);
    struct comparison compare = {batch, &myco__record_engine_of(L, 1)->scratch,
        record_get_boolean(L, 4, "is_typed"),
        record_get_boolean(L, 4, "has_exact_integers") || has_integer_beyond_double(replies)};
    myco__set_boolean(L, "has_exact_integers", compare.has_exact_integers);
    uint32_t input_rows = batch->row_count;
    uint32_t *new_indexes = lua_newuserdatauv(L, input_rows * sizeof *new_indexes, 0);
    for (uint32_t i = 0; i < input_rows && !batch->failed; i++, lua_pop(L, 1)) {
        new_indexes[i] = batch->row_count - input_rows;
        if (lua_rawgeti(L, 3, (lua_Integer)i + 1) != LUA_TTABLE) {
            struct rec_row *kept = rec_row_add(batch, 0, 0);
            if (kept) *kept = batch->rows[i];
            continue;
        }
        for (lua_Integer k = 1; lua_rawgeti(L, 6, k) != LUA_TNIL; k++, lua_pop(L, 1))
            add_reply(&compare, i, replies, myco__check_row(L, -1, replies));
        lua_pop(L, 1);
    }
    if (batch->failed) return luaL_error(L, "out of memory while storing a program's replies");
    myco__remove_leading_rows(batch, input_rows, new_indexes);
    lua_createtable(L, (int)input_rows, 0);
    for (uint32_t i = 0; i < input_rows; i++) {
        lua_pushinteger(L, (lua_Integer)new_indexes[i] + 1);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}
