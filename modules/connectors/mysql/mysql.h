/* Internal interface of the MySQL connector. The rows of a batch are encoded as SQL values, and a
 * session sends them to the server. Each session has its own thread, because libmariadb blocks, and
 * runs one request at a time. */
#pragma once

#include "connectors/batch.h"
#include "connectors/sql/rows.h"
#include "platform/socket.h"

/* A column's type, which selects its encoding. Below, `size` means rows_column.type_modifier. */
enum my_column_kind {
    MY_TEXT,      /* At most `size` characters. */
    MY_LONG_TEXT, /* At most `size` bytes; 0 means the server's limit. */
    MY_INTEGER,   /* `size` bytes wide; a negative size means unsigned. */
    MY_DECIMAL,   /* `size` is 256 * (digits before the point) + (digits after the point). */
    MY_FLOAT,     /* `size` bytes wide. */
    MY_BYTES,
    MY_FIXED_BYTES, /* Exactly `size` bytes; the server would pad a shorter value. */
    MY_JSON,
    MY_YEAR,
    MY_ENUM, /* ENUM or SET; the server would read a number as an index. */
    MY_DATE,
    MY_TIME,     /* For this and the next two, `size` counts fractional digits. */
    MY_DATETIME, /* Has no time zone. */
    MY_TIMESTAMP /* In UTC, which is the session's time zone. */
};

extern const struct rows_format my_rows_format; /* Comma-separated SQL literals. */

enum my_decoding_kind {
    MY_DECODE_TEXT,
    MY_DECODE_ENUM, /* An ENUM or SET, which sorts by index rather than by label. */
    MY_DECODE_NUMBER,
    MY_DECODE_FLOAT, /* A 4-byte float, queried as a double. */
    MY_DECODE_BITS,
    MY_DECODE_BYTES,
    MY_DECODE_JSON,
    MY_DECODE_DATE,
    MY_DECODE_TIME,
    MY_DECODE_DATETIME,
    MY_DECODE_TIMESTAMP,
    MY_DECODE_UUID,
    MY_DECODE_DECIMAL
};

enum { MY_MESSAGE_MAX = 512, MY_SQLSTATE_SIZE = 6 };

struct my_response {
    unsigned error_code; /* 0 on success; 2000 to 2999 are connection errors. */
    char sqlstate[MY_SQLSTATE_SIZE], message[MY_MESSAGE_MAX];
    uint64_t matched_rows;     /* Rows matched by the last statement, even if unchanged. */
    struct st_mysql_res *rows; /* The last result set, or NULL. */
    /* The remaining fields describe a page of rows. */
    bool has_more; /* More rows may follow. */
    uint32_t row_count, column_count;
    struct myco_buf columns; /* Per column: u8 enum my_decoding_kind, then the name as a slice. */
    struct myco_buf encoded_values; /* Per value: u8 0 for NULL, or 1 followed by a slice. */
};

struct my_server_config { /* The strings are heap-allocated, or NULL if not set. */
    char *host, *socket, *user, *password, *database;
    char *ca_file, *certificate; /* File paths; the certificate file also holds the key. */
    unsigned port, timeout_s;
    bool disables_tls; /* Disables TLS, which is otherwise used if available. */
    bool verifies_tls; /* Requires TLS with a valid server certificate. */
};

struct my_session;

/* Starts to connect; the first response reports the outcome. Takes ownership of the strings in
 * `server`. Returns NULL if the thread cannot start. */
struct my_session *my_session_open(const struct my_server_config *server);
/* Returns a descriptor that becomes readable when a response is ready. The session owns it. */
myco_socket_t my_response_wakeup(const struct my_session *session);
enum my_request {
    MY_REQUEST_SQL,    /* Runs semicolon-separated statements, and stops at the first failure. */
    MY_REQUEST_PAGE,   /* Runs one query, and reads a page of its rows. */
    MY_REQUEST_CURSOR, /* Like PAGE, but keeps the unread rows. Empty SQL reads the next page. */
    /* Reads a page of binary log events into `encoded_values`. The first request carries the
     * command that starts the log stream, and later requests are empty. */
    MY_REQUEST_EVENTS
};
/* Takes ownership of `sql`. A page has about `page_size` bytes. */
void my_submit_request(
    struct my_session *session, enum my_request request, struct myco_buf *sql, size_t page_size);
/* Returns the response, which is valid until the next request, or NULL if it is not ready. */
struct my_response *my_response(struct my_session *session);
/* Returns whether the server has closed an idle session, judging by its socket being readable. */
bool my_is_disconnected(const struct my_session *session);
/* Aborts the request in flight and closes the session. Uncommitted changes are rolled back. */
void my_session_close(struct my_session *session);

/* Sets a cell to a value that the server has printed. */
void my_decode_text(struct rec_batch *batch, struct rec_cell *cell, enum my_decoding_kind decoding,
    struct myco_slice text);

/* Implements fill(batch, extra_columns, floats): adds the page's rows to the batch, without their
 * last `extra_columns` columns. `floats` marks the 4-byte float columns, as in {[3] = true}.
 * Returns the row count, the last row's extra columns as SQL literals, and whether more rows may
 * follow. */
int my_decode_rows_into_batch(lua_State *L, const struct my_response *response);
