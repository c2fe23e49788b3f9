/* Decodes the binary log of MySQL and MariaDB into change records. Rare events that need the
 * server's catalog, such as DDL and a table's first rows, are left to the Lua code in
 * mysql-changes/. */
#pragma once

#include "connectors/mysql/mysql.h"
#include "connectors/sql/result_page.h"

enum binlog_column_kind {
    BINLOG_INTEGER,
    BINLOG_FLOAT,
    BINLOG_DOUBLE,
    BINLOG_DECIMAL,
    BINLOG_BIT,
    BINLOG_YEAR,
    BINLOG_DATE,
    BINLOG_TIME,
    BINLOG_DATETIME,
    BINLOG_TIMESTAMP,
    BINLOG_TEXT,
    BINLOG_BYTES,
    BINLOG_JSON_TEXT,
    BINLOG_JSON,
    BINLOG_ENUM,
    BINLOG_SET,
    BINLOG_UUID,
    BINLOG_INET6,
    BINLOG_INET4,
    BINLOG_KIND_COUNT
};

enum binlog_encoding {
    BINLOG_UTF8,
    BINLOG_CHARSET_MAP,
    BINLOG_UTF16,
    BINLOG_UTF16LE,
    BINLOG_UTF32
};

enum { BINLOG_ANY_SCALE = 255 };
enum { BINLOG_UNMAPPED = 0xfffe, BINLOG_LEAD_BYTE = 0xffff }; /* Special values of `charset_map`. */

struct binlog_column {
    uint8_t kind, encoding;
    uint8_t prefix_size;      /* The size of a value's length prefix; 0 if the size is fixed. */
    uint8_t fixed_size;       /* The fixed size, or the size to which bytes are padded. */
    uint8_t precision, scale; /* `scale` is also the number of fractional digits of a time. */
    bool is_unsigned, is_key;
    bool is_hidden;         /* Records omit the column. */
    bool is_cascade_parent; /* A foreign key with a cascading action references this column. */
    /* For BINLOG_CHARSET_MAP: a 16-bit code point for each byte, then for each pair of bytes. */
    struct myco_slice charset_map;
    struct myco_slice *labels; /* The labels of an ENUM or SET, in the column's encoding. */
    uint32_t label_count;
};

/* These read a little-endian or big-endian unsigned integer of up to 8 bytes. */
uint64_t binlog_read_le(struct myco_reader *reader, size_t size);

/* These functions append a value as the server prints it, and return false if it is invalid. */
bool binlog_print_double(struct myco_buf *out, double value);
bool binlog_print_decimal(
    struct myco_buf *out, struct myco_slice value, unsigned precision, unsigned scale);
bool binlog_print_json(struct myco_buf *out, struct myco_slice value);

/* Sets a cell to the value that a query would give. Returns false if the value is invalid. */
bool binlog_read_value(struct rec_batch *batch, struct rec_cell *cell,
    const struct binlog_column *column, struct myco_slice value, struct myco_buf *scratch);

enum { BINLOG_META_FIELDS = 3 }; /* The number of leading fields: _op, _table and _time. */
enum binlog_op { BINLOG_INSERT, BINLOG_UPDATE, BINLOG_DELETE };

struct binlog_table {
    struct myco_slice name;
    bool emits_records; /* The table's changes are delivered as records. */
    bool is_keyless;    /* No primary key, so all columns count as key columns. */
    /* Each flag pauses the decoder at the next change, delete or update, and is then cleared. */
    bool report_next_change, report_next_delete, report_next_update;
    /* JSON that describes the foreign key actions of a delete and of an update, or empty. */
    struct myco_slice delete_actions, update_actions;
    uint32_t column_count, field_count, key_field_count;
    struct binlog_column *columns;
    struct page_field *fields, *key_fields; /* Each one's `decoding_code` is its column index. */
    struct myco_slice *before, *after;      /* Old and new values. NULL `data` is SQL NULL. */
};

struct binlog_rows {
    /* Must be first: write_field() casts its address to this struct. */
    struct myco_reader row_images;
    struct binlog_table *table;
    enum binlog_op op;
    uint64_t commit_time_us; /* The commit time, in microseconds since 1970. */
    struct myco_buf *scratch;
    const struct binlog_column *invalid_column; /* Set if a value cannot be converted. */
    /* The remaining fields are private. */
    const struct myco_slice *column_values;
    struct rec_cell meta_cells[BINLOG_META_FIELDS];
};

/* Adds the rows of an event to the batch. Returns false if the event is invalid. */
bool binlog_add_rows(struct binlog_rows *rows, struct rec_batch *batch);
/* Returns true if an update event is invalid, or changes a column that a foreign key references. */
bool binlog_changes_referenced_column(struct binlog_rows rows);
/* Adds the cascade record (connector/sql_cascade.lua) for the rows of a delete or an update event,
 * without consuming them. Returns false if the event is invalid. */
bool binlog_add_cascade(
    struct binlog_rows *rows, struct rec_batch *batch, struct myco_slice actions);
/* Adds a truncate record. It has no _time if `time` is 0. */
void binlog_add_truncate(struct rec_batch *batch, struct myco_slice name, uint64_t time);

enum binlog_result {
    BINLOG_CONTINUE,
    BINLOG_NEED_INPUT,
    BINLOG_BATCH_FULL,
    BINLOG_AT_MARK,    /* Reached the location `stop_at`, between two transactions. */
    BINLOG_ADVANCED,   /* Paused in single-step mode, or because `gtid_ranges` is full. */
    BINLOG_NEW_FILE,   /* A log file begins. */
    BINLOG_STATEMENT,  /* `detail` is SQL text. Call binlog_skip_statement() to continue. */
    BINLOG_NEED_TABLE, /* The caller must define the table `current`. */
    BINLOG_CHANGED,    /* This and the next two: a change that a `report_next_*` flag asked for. */
    BINLOG_DELETED,
    BINLOG_UPDATED,
    BINLOG_CORRUPT,      /* This result and all the following ones are fatal errors. */
    BINLOG_NO_CHARACTER, /* The column `detail.column` has bytes that its character set lacks. */
    BINLOG_UNKNOWN_EVENT,
    BINLOG_COMPRESSED,
    BINLOG_PARTIAL_ROW,
    BINLOG_PARTIAL_JSON,
    BINLOG_XA,
    BINLOG_NO_GTID,
    BINLOG_INCIDENT,
    BINLOG_NO_MEMORY
};

enum { BINLOG_SOURCE_MAX = 48, BINLOG_GTID_RANGES_MAX = 64, BINLOG_FILE_SHIFT = 36 };

/* A range of global transaction IDs. `source` is a UUID and tag (MySQL) or a domain (MariaDB). */
struct binlog_gtid_range {
    uint8_t source[BINLOG_SOURCE_MAX], source_size;
    uint32_t server_id; /* MariaDB only. */
    uint64_t first, last;
};

struct binlog_table_slot {
    uint64_t table_id;
    uint64_t last_transaction;  /* The latest transaction that changed the table. */
    struct myco_buf table_map;  /* The table map event, after the ID and the flags. */
    struct binlog_table *table; /* Borrowed. NULL until the table is defined. */
};

struct binlog_decoder {
    struct myco_reader input; /* The undecoded events, each with a length prefix. Borrowed. */
    bool has_checksums, is_stepping;
    uint64_t location, stop_at; /* Each is (file number << BINLOG_FILE_SHIFT) | offset. */
    uint32_t file_created_time; /* When the server created the current file. */

    bool in_transaction, is_standalone, is_xa; /* These describe the current transaction. */
    struct binlog_gtid_range gtid;
    uint64_t transaction_seq, commit_time_us;
    /* Events seen in this transaction, and how many to skip because an earlier run sent them. */
    uint64_t event_count, skip_count;

    /* GTIDs of finished transactions. The caller empties the array. */
    struct binlog_gtid_range gtid_ranges[BINLOG_GTID_RANGES_MAX];
    uint32_t gtid_range_count;
    struct binlog_table_slot *table_slots, *current;
    uint32_t slot_count;
    struct {
        uint8_t type;
        uint32_t column;
        struct myco_slice variables, database, text;
        bool ends_transaction;
    } detail;
    struct myco_buf scratch;
};

/* Decodes events until one needs the caller's attention. Never returns BINLOG_CONTINUE. */
enum binlog_result binlog_decode(
    struct binlog_decoder *log, struct rec_batch *batch, size_t batch_size);
/* Moves past the statement that binlog_decode() has returned. */
void binlog_skip_statement(struct binlog_decoder *log);
void binlog_free(struct binlog_decoder *log);

/* Adds the decoder's constructor to the Lua table on the stack, as the field `binlog`. */
void binlog_register(lua_State *L);
