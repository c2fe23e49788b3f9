/* The decoder of MySQL's binary log. The first six bytes of the input describe a column. The rest
 * is read both as one value of that column, and as the events of a table that has only that column.
 * Any bytes must be decoded or rejected. */
#include "fuzz.h"

#include <string.h>

#include "base/assert.h"
#include "connectors/mysql/binlog.h"

enum { COLUMN_SIZE = 6, BATCH_MAX = 1 << 20 };

static void read_events(struct rec_batch *batch, struct binlog_column *column, struct myco_slice in)
{
    struct page_field fields[] = {{.name = myco_str("_op"), .decoding_code = -3},
        {.name = myco_str("_table"), .decoding_code = -2},
        {.name = myco_str("_time"), .decoding_code = -1}, {.name = myco_str("value")}};
    struct myco_slice before, after;
    struct binlog_table table = {.name = myco_str("db.t"),
        .emits_records = true,
        .report_next_update = true,
        .update_actions = myco_str("{}"),
        .column_count = 1,
        .field_count = BINLOG_META_FIELDS + 1,
        .key_field_count = BINLOG_META_FIELDS + 1,
        .columns = column,
        .fields = fields,
        .key_fields = fields,
        .before = &before,
        .after = &after};
    page_intern_fields(fields, BINLOG_META_FIELDS + 1, batch->keys);
    struct binlog_decoder log = {.input = myco_reader(in.data, in.size)};
    enum binlog_result result;
    do {
        result = binlog_decode(&log, batch, BATCH_MAX);
        if (result == BINLOG_NEED_TABLE) log.current->table = &table;
        if (result == BINLOG_STATEMENT) binlog_skip_statement(&log);
        log.gtid_range_count = 0;
    } while (result >= BINLOG_ADVANCED && result < BINLOG_CORRUPT);
    binlog_free(&log);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size)
{
    if (size < COLUMN_SIZE) return 0;
    struct myco_slice rest = {bytes + COLUMN_SIZE, size - COLUMN_SIZE};
    struct myco_slice labels[] = {myco_str("ab"), myco_str(""), myco_str("\xff")};
    struct binlog_column column = {.kind = bytes[0] % BINLOG_KIND_COUNT,
        .encoding = bytes[1] % (BINLOG_UTF32 + 1),
        .prefix_size = bytes[2],
        .fixed_size = bytes[3],
        .precision = bytes[4],
        .scale = bytes[5],
        .is_cascade_parent = true,
        .charset_map = rest,
        .labels = labels,
        .label_count = 3};
    struct rec_keys keys;
    struct rec_batch batch;
    struct rec_cell cell = {0};
    struct myco_buf scratch = {0};
    MYCO_ASSERT(rec_keys_init(&keys) == 0);
    rec_batch_init(&batch, &keys, BATCH_MAX);
    if (binlog_read_value(&batch, &cell, &column, rest, &scratch) && !batch.failed)
        MYCO_ASSERT(cell.offset + cell.size <= batch.size);
    read_events(&batch, &column, rest);
    myco_buf_free(&scratch);
    rec_batch_free(&batch);
    rec_keys_free(&keys);
    return 0;
}

static void add_event(struct myco_buf *out, uint8_t type, const void *body, size_t size)
{
    uint8_t event[128] = {[4] = type, [9] = (uint8_t)(19 + size)};
    memcpy(event + 19, body, size);
    myco_buf_slice(out, (struct myco_slice){event, 19 + size});
}

/* Each kind of column has two samples: a JSON document, and a transaction that updates a row. */
size_t myco_fuzz_sample(unsigned n, uint8_t *bytes, size_t size)
{
    static const char json[] = "\0\1\0\x1b\0\x0b\0\1\0\2\x0c\0k\2\0\x0f\0\5\7\0\x0c\x0a\0\4text";
    static const char update[] = "\1\0\0\0\0\0\0\0\2\0\1\1\1\0\4\x80\0\0\1\0\4\x80\0\0\2";
    static const uint8_t gtid[25] = {[17] = 1};
    if (n >= 2 * BINLOG_KIND_COUNT) return 0;
    const uint8_t column[COLUMN_SIZE] = {(uint8_t)(n / 2), 0, 1, 4, 9, 0};
    struct myco_buf out = {0};
    myco_buf_bytes(&out, column, sizeof column);
    if (n % 2) {
        myco_buf_bytes(&out, json, sizeof json - 1);
    } else {
        add_event(&out, 33, gtid, sizeof gtid);
        add_event(&out, 19, "\1\0\0\0\0\0\0\0map", 11);
        add_event(&out, 31, update, sizeof update - 1);
        add_event(&out, 16, gtid, 8);
    }
    size_t written = out.size <= size ? out.size : 0;
    memcpy(bytes, out.data, written);
    myco_buf_free(&out);
    return written;
}
