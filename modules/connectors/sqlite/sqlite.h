/* Internal interface of the SQLite connector. Each database has its own worker thread, because
 * SQLite blocks on the disk and on other writers. It runs one request at a time: the event loop
 * submits it, as with sq_execute(), waits for the wakeup, and calls sq_response(). */
#pragma once

#include "connectors/batch.h"
#include "connectors/sql/rows.h"
#include "platform/socket.h"

/* A column's type affinity, which determines how SQLite converts values. */
enum sq_affinity { SQ_TEXT, SQ_INTEGER, SQ_REAL, SQ_NUMERIC, SQ_BLOB, SQ_JSON };

/* The type tag of an encoded value. An 8-byte number or a slice follows it, except for NULL. */
enum {
    SQ_TAG_NULL = 'n',
    SQ_TAG_INTEGER = 'i',
    SQ_TAG_FLOAT = 'f',
    SQ_TAG_TEXT = 't',
    SQ_TAG_BYTES = 'b'
};

extern const struct rows_format sq_rows_format;

static inline double sq_read_float(struct myco_reader *values)
{
    uint64_t bits = myco_read_u64(values);
    double value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

struct sq_response {
    int error_code; /* SQLite's extended result code; 0 on success. */
    char message[512];
    uint32_t row_count; /* The number of rows in the last result set. */
    uint32_t column_count;
    struct myco_buf encoded_values;
    uint32_t failure_count;
    /* Per rejected row: u32 row number, then the message as a slice. */
    struct myco_buf rejected_rows;
    /* The remaining fields describe a page of rows. */
    bool has_row_page;
    bool has_more;           /* More rows may follow. */
    struct myco_buf columns; /* Per column: its name as a slice, then u8 is_boolean. */
};

struct sq_database;

/* Opens a file with the `flags` of sqlite3_open_v2(). The first response reports the outcome. */
struct sq_database *sq_open(const char *path, int flags, int busy_timeout_ms);
/* Returns a descriptor that becomes readable when a response is ready. The database owns it. */
myco_socket_t sq_response_wakeup(const struct sq_database *database);
/* Runs one or more statements if `page_size` is 0. Otherwise runs one query, and reads about that
 * many bytes of its rows. The statement and its transaction then end, because an open reader would
 * keep SQLite from resetting the write-ahead log. */
void sq_execute(struct sq_database *database, const char *sql, size_t page_size);
/* Runs the statement once per row. `rows` is encoded by sq_rows_format, and is copied. Rows that
 * SQLite rejects, or that match nothing although `must_find` is set, are reported as failures
 * without stopping the others. Returns false if memory runs out. */
bool sq_write_rows(struct sq_database *database, const char *sql, struct myco_slice rows,
    uint32_t row_count, uint32_t column_count, bool must_find);
/* Returns the response, which is valid until the next request, or NULL if it is not ready. */
const struct sq_response *sq_response(struct sq_database *database);
/* Interrupts the request in flight. The thread then closes the file and frees the database.
 * Uncommitted changes are rolled back. */
void sq_close(struct sq_database *database);

/* Implements fill(batch, extra_columns, delete_columns): adds the page's rows to the batch, without
 * their last `extra_columns` columns. A row whose first value is 'delete' keeps only its first
 * `delete_columns` columns. Returns the row count, the last row's extra columns as SQL literals,
 * and whether more rows may follow. */
int sq_add_page_rows_to_batch(lua_State *L, const struct sq_response *response);
