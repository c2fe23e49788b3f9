/* Decodes the events of the binary log. A transaction is a GTID event, followed either by one
 * statement, or by table maps, rows and a commit. */
#include <string.h>
#include <zlib.h>

#include "base/mem.h"
#include "base/slice.h"
#include "connectors/mysql/binlog.h"

enum binlog_event_type {
    QUERY = 2,
    STOP = 3,
    ROTATE = 4,
    INTVAR = 5,
    APPEND_BLOCK = 9,
    DELETE_FILE = 11,
    RAND = 13,
    USER_VAR = 14,
    FORMAT_DESCRIPTION = 15,
    XID = 16,
    BEGIN_LOAD_QUERY = 17,
    EXECUTE_LOAD_QUERY = 18,
    TABLE_MAP = 19,
    WRITE_ROWS_V1 = 23,
    UPDATE_ROWS_V1 = 24,
    DELETE_ROWS_V1 = 25,
    INCIDENT = 26,
    HEARTBEAT = 27,
    ROWS_QUERY = 29,
    WRITE_ROWS = 30,
    UPDATE_ROWS = 31,
    DELETE_ROWS = 32,
    GTID = 33,
    ANONYMOUS_GTID = 34,
    PREVIOUS_GTIDS = 35,
    TRANSACTION_CONTEXT = 36,
    VIEW_CHANGE = 37,
    XA_PREPARE = 38,
    PARTIAL_UPDATE_ROWS = 39,
    TRANSACTION_PAYLOAD = 40,
    TAGGED_GTID = 42,
    MARIADB_ANNOTATE_ROWS = 160,
    MARIADB_CHECKPOINT = 161,
    MARIADB_GTID = 162,
    MARIADB_GTID_LIST = 163,
    MARIADB_START_ENCRYPTION = 164,
    MARIADB_FIRST_COMPRESSED = 165,
    MARIADB_LAST_COMPRESSED = 171
};

enum { HEADER_SIZE = 19, CHECKSUM_SIZE = 4, UUID_SIZE = 16, TABLE_SLOTS_MAX = 512 };
enum { EVENT_IGNORABLE = 0x80, ROWS_WITHOUT_FOREIGN_KEYS = 2 };
enum { MARIADB_STANDALONE = 1, MARIADB_PREPARED_XA = 64 };

struct binlog_event {
    uint32_t time, server_id, end_offset;
    uint16_t flags;
    uint8_t type;
    struct myco_reader body;
};

static bool parse_event(
    const struct binlog_decoder *log, struct myco_slice bytes, struct binlog_event *event)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    event->time = (uint32_t)binlog_read_le(&in, 4);
    event->type = myco_read_u8(&in);
    event->server_id = (uint32_t)binlog_read_le(&in, 4);
    uint64_t event_size = binlog_read_le(&in, 4);
    event->end_offset = (uint32_t)binlog_read_le(&in, 4);
    event->flags = (uint16_t)binlog_read_le(&in, 2);
    event->body = in;
    if (in.failed || event_size != bytes.size) return false;
    if (!log->has_checksums || event->type == FORMAT_DESCRIPTION) return true;
    if (event_size < HEADER_SIZE + CHECKSUM_SIZE) return false;
    event->body.end -= CHECKSUM_SIZE;
    in.at = event->body.end;
    return binlog_read_le(&in, CHECKSUM_SIZE) == crc32_z(0, bytes.data, event_size - CHECKSUM_SIZE);
}

static void forget_tables(struct binlog_decoder *log)
{
    for (uint32_t i = 0; i < log->slot_count; i++) myco_buf_free(&log->table_slots[i].table_map);
    log->slot_count = 0;
    log->current = NULL;
}

/* Reads a MySQL varint. The trailing 1 bits of its first byte count the bytes that follow. */
static uint64_t read_varint(struct myco_reader *in)
{
    unsigned first_byte = myco_read_u8(in), extra_bytes = 0;
    while (extra_bytes < 8 && first_byte >> extra_bytes & 1) extra_bytes++;
    uint64_t high_bits = binlog_read_le(in, extra_bytes);
    return extra_bytes == 8 ? high_bits
                            : high_bits << (7 - extra_bytes) | first_byte >> (extra_bytes + 1);
}

/* Reads a tagged GTID event: a version, a size and a field number, followed by numbered fields. */
static void read_tagged_gtid(struct myco_reader *in, struct binlog_gtid_range *gtid)
{
    for (int i = 0; i < 3; i++) read_varint(in);
    if (read_varint(in) != 0) in->failed = true;
    read_varint(in); /* Skip the flags. */
    if (read_varint(in) != 1) in->failed = true;
    for (int i = 0; i < UUID_SIZE; i++) gtid->source[i] = (uint8_t)read_varint(in);
    if (read_varint(in) != 2) in->failed = true;
    gtid->first = read_varint(in) >> 1; /* The lowest bit is the sign. */
    if (read_varint(in) != 3) in->failed = true;
    struct myco_slice gtid_tag = myco_read_bytes(in, read_varint(in));
    if (gtid_tag.size > BINLOG_SOURCE_MAX - UUID_SIZE) in->failed = true;
    if (in->failed) return;
    if (gtid_tag.size) memcpy(gtid->source + UUID_SIZE, gtid_tag.data, gtid_tag.size);
    gtid->source_size = (uint8_t)(UUID_SIZE + gtid_tag.size);
}

static void read_gtid_source(struct myco_reader *in, struct binlog_gtid_range *gtid, uint8_t size)
{
    for (gtid->source_size = 0; gtid->source_size < size;)
        gtid->source[gtid->source_size++] = myco_read_u8(in);
}

static enum binlog_result begin_transaction(struct binlog_decoder *log, struct binlog_event *event)
{
    enum { LOGICAL_CLOCK_SIZE = 17, COMMIT_TIME_SIZE = 7 };
    struct myco_reader *in = &event->body;
    struct binlog_gtid_range gtid = {0};
    if (log->in_transaction) return BINLOG_CORRUPT;
    log->commit_time_us = (uint64_t)event->time * 1000000;
    log->is_standalone = true;
    log->is_xa = false;
    if (event->type == MARIADB_GTID) {
        gtid.server_id = event->server_id;
        gtid.first = binlog_read_le(in, 8);
        read_gtid_source(in, &gtid, 4);
        uint8_t flags = myco_read_u8(in);
        log->is_standalone = flags & MARIADB_STANDALONE;
        log->is_xa = flags & MARIADB_PREPARED_XA;
    } else if (event->type == TAGGED_GTID) {
        read_tagged_gtid(in, &gtid);
    } else {
        myco_read_u8(in); /* Skip the flags. */
        read_gtid_source(in, &gtid, UUID_SIZE);
        gtid.first = binlog_read_le(in, 8);
        if (myco_read_left(in) >= LOGICAL_CLOCK_SIZE + COMMIT_TIME_SIZE) {
            myco_read_bytes(in, LOGICAL_CLOCK_SIZE);
            log->commit_time_us = binlog_read_le(in, COMMIT_TIME_SIZE) & ~(UINT64_C(1) << 55);
        }
    }
    if (in->failed) return BINLOG_CORRUPT;
    gtid.last = gtid.first;
    log->gtid = gtid;
    log->in_transaction = true;
    log->transaction_seq++;
    if (log->slot_count > TABLE_SLOTS_MAX) forget_tables(log);
    return BINLOG_CONTINUE;
}

static enum binlog_result end_transaction(struct binlog_decoder *log)
{
    if (!log->in_transaction || log->event_count < log->skip_count) return BINLOG_CORRUPT;
    const struct binlog_gtid_range *gtid = &log->gtid;
    struct binlog_gtid_range *range =
        log->gtid_range_count ? &log->gtid_ranges[log->gtid_range_count - 1] : NULL;
    if (range && range->last + 1 == gtid->first && range->server_id == gtid->server_id &&
        memcmp(range->source, gtid->source, sizeof range->source) == 0)
        range->last++;
    else
        log->gtid_ranges[log->gtid_range_count++] = *gtid;
    log->in_transaction = false;
    log->event_count = log->skip_count = 0;
    return log->is_stepping ? BINLOG_ADVANCED : BINLOG_CONTINUE;
}

static enum binlog_result advance_event_count(struct binlog_decoder *log)
{
    log->event_count++;
    return log->is_stepping ? BINLOG_ADVANCED : BINLOG_CONTINUE;
}

static enum binlog_result read_statement(struct binlog_decoder *log, struct binlog_event *event)
{
    struct myco_reader *in = &event->body;
    myco_read_bytes(in, 8); /* Skip the thread ID and the duration. */
    size_t database_size = myco_read_u8(in);
    myco_read_bytes(in, 2); /* Skip the error code. */
    size_t variables_size = binlog_read_le(in, 2);
    if (event->type == EXECUTE_LOAD_QUERY) myco_read_bytes(in, 13);
    log->detail.variables = myco_read_bytes(in, variables_size);
    log->detail.database = myco_read_bytes(in, database_size);
    myco_read_u8(in);
    struct myco_slice text = log->detail.text = myco_read_bytes(in, myco_read_left(in));
    if (in->failed) return BINLOG_CORRUPT;
    if (!log->in_transaction) return BINLOG_NO_GTID;
    if (rec_text_equals(text, "COMMIT")) return end_transaction(log);
    if (myco__bytes_start_with(text, myco_str("SAVEPOINT "))) return BINLOG_CONTINUE;
    if (rec_text_equals(text, "BEGIN") || myco__bytes_start_with(text, myco_str("XA START "))) {
        log->is_standalone = false;
        log->is_xa = !rec_text_equals(text, "BEGIN");
        return BINLOG_CONTINUE;
    }
    log->detail.ends_transaction = log->is_standalone || rec_text_equals(text, "ROLLBACK");
    if (log->event_count >= log->skip_count) return BINLOG_STATEMENT;
    return log->detail.ends_transaction ? BINLOG_CORRUPT : advance_event_count(log);
}

static struct binlog_table_slot *find_table_slot(struct binlog_decoder *log, uint64_t id)
{
    if (log->current && log->current->table_id == id) return log->current;
    for (uint32_t i = 0; i < log->slot_count; i++)
        if (log->table_slots[i].table_id == id) return &log->table_slots[i];
    return NULL;
}

static enum binlog_result read_table_map(struct binlog_decoder *log, struct myco_reader *in)
{
    uint64_t id = binlog_read_le(in, 6);
    myco_read_bytes(in, 2); /* Skip the flags. */
    struct myco_slice table_map = myco_read_bytes(in, myco_read_left(in));
    if (in->failed || table_map.size == 0) return BINLOG_CORRUPT;
    struct binlog_table_slot *slot = find_table_slot(log, id);
    if (!slot) {
        log->table_slots =
            myco_realloc(log->table_slots, (log->slot_count + 1) * sizeof *log->table_slots);
        slot = &log->table_slots[log->slot_count++];
        *slot = (struct binlog_table_slot){.table_id = id};
    }
    log->current = slot;
    slot->last_transaction = log->transaction_seq;
    if (slot->table_map.size == table_map.size &&
        memcmp(slot->table_map.data, table_map.data, table_map.size) == 0)
        return BINLOG_CONTINUE;
    slot->table = NULL;
    myco_buf_clear(&slot->table_map);
    myco_buf_bytes(&slot->table_map, table_map.data, table_map.size);
    return slot->table_map.failed ? BINLOG_NO_MEMORY : BINLOG_CONTINUE;
}

static bool has_all_columns(struct myco_reader *in, uint32_t count)
{
    const uint8_t *column_bitmap = myco_read_bytes(in, (count + 7) / 8).data;
    for (uint32_t i = 0; i < count && !in->failed; i++)
        if (!(column_bitmap[i / 8] >> i % 8 & 1)) return false;
    return true;
}

/* Validates the header of a rows event, and advances to the first row image. */
static enum binlog_result read_rows_header(
    struct myco_reader *in, uint8_t type, enum binlog_op op, const struct binlog_table *table)
{
    enum { TWO_BYTES_FOLLOW = 252 };
    if (type == PARTIAL_UPDATE_ROWS) return BINLOG_PARTIAL_JSON;
    if (type >= WRITE_ROWS) myco_read_bytes(in, binlog_read_le(in, 2) - 2); /* extra data */
    uint64_t column_count = myco_read_u8(in);
    if (column_count == TWO_BYTES_FOLLOW) column_count = binlog_read_le(in, 2);
    if (column_count == 0 || column_count != table->column_count) return BINLOG_CORRUPT;
    for (int i = 0; i < (op == BINLOG_UPDATE ? 2 : 1); i++)
        if (!has_all_columns(in, table->column_count)) return BINLOG_PARTIAL_ROW;
    return in->failed ? BINLOG_CORRUPT : BINLOG_CONTINUE;
}

static enum binlog_result read_rows_event(struct binlog_decoder *log, struct binlog_event *event,
    enum binlog_op op, struct rec_batch *batch)
{
    struct myco_reader *in = &event->body;
    if (!log->in_transaction) return BINLOG_NO_GTID;
    if (log->event_count < log->skip_count) return advance_event_count(log);
    log->current = find_table_slot(log, binlog_read_le(in, 6));
    bool may_cascade = !(binlog_read_le(in, 2) & ROWS_WITHOUT_FOREIGN_KEYS);
    if (in->failed || !log->current) return BINLOG_CORRUPT;
    struct binlog_table *table = log->current->table;
    if (!table) return BINLOG_NEED_TABLE;
    bool reports_delete = may_cascade && op == BINLOG_DELETE && table->report_next_delete;
    bool reports_update = may_cascade && op == BINLOG_UPDATE && table->report_next_update;
    if (log->is_xa && table->column_count) return BINLOG_XA;
    if (table->report_next_change) {
        table->report_next_change = false;
        return BINLOG_CHANGED;
    }
    if (reports_delete) {
        table->report_next_delete = false;
        return BINLOG_DELETED;
    }
    struct myco_slice actions = {0};
    if (may_cascade && op != BINLOG_INSERT)
        actions = op == BINLOG_DELETE ? table->delete_actions : table->update_actions;
    if (!table->emits_records && !reports_update && !actions.size) return advance_event_count(log);
    enum binlog_result result = read_rows_header(in, event->type, op, table);
    if (result != BINLOG_CONTINUE) return result;
    struct binlog_rows rows = {.row_images = *in,
        .table = table,
        .op = op,
        .commit_time_us = log->commit_time_us,
        .scratch = &log->scratch};
    if (reports_update && binlog_changes_referenced_column(rows)) {
        table->report_next_update = false;
        return BINLOG_UPDATED;
    }
    if ((!actions.size || binlog_add_cascade(&rows, batch, actions)) &&
        (!table->emits_records || binlog_add_rows(&rows, batch)))
        return advance_event_count(log);
    if (!rows.invalid_column || rows.invalid_column->encoding != BINLOG_CHARSET_MAP)
        return BINLOG_CORRUPT;
    log->detail.column = (uint32_t)(rows.invalid_column - table->columns);
    return BINLOG_NO_CHARACTER;
}

/* Parses the number at the end of a log file's name, such as "binlog.000042". */
static uint64_t parse_file_number(struct myco_reader name)
{
    uint64_t file_number = 0;
    while (!name.failed && myco_read_left(&name)) {
        uint8_t digit = (uint8_t)(myco_read_u8(&name) - '0');
        file_number = digit < 10 ? file_number * 10 + digit : 0;
    }
    return file_number;
}

static enum binlog_result read_rotate(struct binlog_decoder *log, struct myco_reader *in)
{
    myco_read_bytes(in, 8); /* Skip the offset, which is always the start of the file. */
    uint64_t file_number = parse_file_number(*in);
    if (file_number != log->location >> BINLOG_FILE_SHIFT) {
        log->location = file_number << BINLOG_FILE_SHIFT;
        log->file_created_time = 0;
    }
    return in->failed ? BINLOG_CORRUPT : BINLOG_CONTINUE;
}

/* Reads a format description event, which ends with the checksum algorithm and a checksum. */
static enum binlog_result read_format_description(
    struct binlog_decoder *log, const struct binlog_event *event)
{
    if (myco_read_left(&event->body) <= CHECKSUM_SIZE) return BINLOG_CORRUPT;
    log->has_checksums = event->body.end[-CHECKSUM_SIZE - 1] == 1;
    log->file_created_time = event->time;
    return BINLOG_NEW_FILE;
}

static enum binlog_result read_event(
    struct binlog_decoder *log, struct binlog_event *event, struct rec_batch *batch)
{
    switch (event->type) {
    case GTID:
    case TAGGED_GTID:
    case MARIADB_GTID: return begin_transaction(log, event);
    case XID:
    case XA_PREPARE: return end_transaction(log);
    case QUERY:
    case EXECUTE_LOAD_QUERY: return read_statement(log, event);
    case TABLE_MAP: return read_table_map(log, &event->body);
    case WRITE_ROWS_V1:
    case WRITE_ROWS: return read_rows_event(log, event, BINLOG_INSERT, batch);
    case UPDATE_ROWS_V1:
    case UPDATE_ROWS:
    case PARTIAL_UPDATE_ROWS: return read_rows_event(log, event, BINLOG_UPDATE, batch);
    case DELETE_ROWS_V1:
    case DELETE_ROWS: return read_rows_event(log, event, BINLOG_DELETE, batch);
    case ROTATE: return read_rotate(log, &event->body);
    case FORMAT_DESCRIPTION: return read_format_description(log, event);
    case ANONYMOUS_GTID: return BINLOG_NO_GTID;
    case INCIDENT: return BINLOG_INCIDENT;
    case TRANSACTION_PAYLOAD: return BINLOG_COMPRESSED;
    case STOP:
    case INTVAR:
    case APPEND_BLOCK:
    case DELETE_FILE:
    case RAND:
    case USER_VAR:
    case BEGIN_LOAD_QUERY:
    case HEARTBEAT:
    case ROWS_QUERY:
    case PREVIOUS_GTIDS:
    case TRANSACTION_CONTEXT:
    case VIEW_CHANGE:
    case MARIADB_ANNOTATE_ROWS:
    case MARIADB_CHECKPOINT:
    case MARIADB_GTID_LIST:
    case MARIADB_START_ENCRYPTION: return BINLOG_CONTINUE;
    default: break;
    }
    if (event->type >= MARIADB_FIRST_COMPRESSED && event->type <= MARIADB_LAST_COMPRESSED)
        return BINLOG_COMPRESSED;
    return event->flags & EVENT_IGNORABLE ? BINLOG_CONTINUE : BINLOG_UNKNOWN_EVENT;
}

static void consume_event(struct binlog_decoder *log, const struct binlog_event *event)
{
    myco_read_slice(&log->input);
    uint64_t file_number = log->location >> BINLOG_FILE_SHIFT,
             end = file_number << BINLOG_FILE_SHIFT | event->end_offset;
    if (event->type == HEARTBEAT && parse_file_number(event->body) != file_number) return;
    if (event->type != ROTATE && end > log->location) log->location = end;
}

static bool peek_event(const struct binlog_decoder *log, struct binlog_event *event)
{
    struct myco_reader input = log->input;
    struct myco_slice bytes = myco_read_slice(&input);
    return !input.failed && parse_event(log, bytes, event);
}

enum binlog_result binlog_decode(
    struct binlog_decoder *log, struct rec_batch *batch, size_t batch_size)
{
    for (;;) {
        if (log->gtid_range_count == BINLOG_GTID_RANGES_MAX) return BINLOG_ADVANCED;
        if (log->stop_at && log->location >= log->stop_at && !log->in_transaction)
            return BINLOG_AT_MARK;
        if (!myco_read_left(&log->input)) return BINLOG_NEED_INPUT;
        struct binlog_event event;
        if (!peek_event(log, &event)) return BINLOG_CORRUPT;
        bool is_full = batch->failed || batch->size + (size_t)batch->cell_count >= batch_size;
        if (is_full && batch->row_count && event.type != XID) return BINLOG_BATCH_FULL;
        log->detail.type = event.type;
        enum binlog_result result = read_event(log, &event, batch);
        if (result == BINLOG_CONTINUE || result == BINLOG_ADVANCED || result == BINLOG_NEW_FILE)
            consume_event(log, &event);
        if (result != BINLOG_CONTINUE) return result;
    }
}

void binlog_skip_statement(struct binlog_decoder *log)
{
    struct binlog_event event;
    if (log->gtid_range_count == BINLOG_GTID_RANGES_MAX || !peek_event(log, &event)) return;
    consume_event(log, &event);
    /* The statement passed these functions' checks when it was reported as BINLOG_STATEMENT. */
    (void)(log->detail.ends_transaction ? end_transaction(log) : advance_event_count(log));
}

void binlog_free(struct binlog_decoder *log)
{
    forget_tables(log);
    myco_free(log->table_slots);
    myco_buf_free(&log->scratch);
    *log = (struct binlog_decoder){0};
}
