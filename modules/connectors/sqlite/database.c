/* Runs the requests to an SQLite database on a worker thread. See sqlite.h. */
#include <sqlite3.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/mem.h"
#include "connectors/worker_thread.h"
#include "platform/thread.h"
#include "sqlite.h"

struct sq_database {
    struct worker worker;

    /* The following fields belong to the thread while a request is in flight. */
    char *path, *sql;
    int flags, busy_timeout_ms;
    struct myco_buf rows;
    uint32_t row_count, column_count;
    bool requires_changed_row;
    size_t page_size; /* Bytes of rows to read for a paged query; otherwise 0. */
    struct sq_response response;
    sqlite3 *handle; /* Set under the lock, as sq_close() uses it to interrupt a statement. */
};

/* Functions that run on the worker thread */

static void save_error(struct sq_database *database, int code)
{
    struct sq_response *response = &database->response;
    const char *message =
        database->handle ? sqlite3_errmsg(database->handle) : sqlite3_errstr(code);
    response->error_code = database->handle ? sqlite3_extended_errcode(database->handle) : code;
    if (!response->error_code) response->error_code = code;
    snprintf(response->message, sizeof response->message, "%s", message);
}

static uint64_t hash_value(sqlite3_value *value)
{
    int type = sqlite3_value_type(value);
    if (type == SQLITE_FLOAT) { /* Its conversion to text would lose digits. */
        double number = sqlite3_value_double(value);
        return myco_hash(&number, sizeof number);
    }
    const void *bytes = sqlite3_value_blob(value);
    return myco_hash(bytes ? bytes : "", (size_t)sqlite3_value_bytes(value)) + (uint64_t)type;
}

/* The SQL function mycorrizal_digest(name, value, ...), whose results sqlite-changes stores. A null
 * does not count, so an empty new column changes no digest. Sums of the 56-bit results fit in SQL. */
static void digest_columns(sqlite3_context *context, int count, sqlite3_value **arguments)
{
    uint64_t sum = 0;
    for (int i = 0; i + 1 < count; i += 2) {
        if (sqlite3_value_type(arguments[i + 1]) == SQLITE_NULL) continue;
        sum += myco_hash_mix(hash_value(arguments[i]), hash_value(arguments[i + 1]));
    }
    sqlite3_result_int64(context, (int64_t)(sum >> 8));
}

static void open_file(struct sq_database *database)
{
    sqlite3 *handle = NULL;
    int rc = sqlite3_open_v2(database->path, &handle, database->flags | SQLITE_OPEN_NOMUTEX, NULL);
    myco_mutex_lock(&database->worker.lock);
    database->handle = handle;
    myco_mutex_unlock(&database->worker.lock);
    if (!rc)
        rc = sqlite3_create_function(
            handle, "mycorrizal_digest", -1, SQLITE_UTF8, NULL, digest_columns, NULL, NULL);
    if (rc) {
        save_error(database, rc);
        return;
    }
    sqlite3_extended_result_codes(handle, 1);
    sqlite3_busy_timeout(handle, database->busy_timeout_ms);
}

static void add_value(struct myco_buf *values, sqlite3_stmt *statement, int column)
{
    int64_t integer = sqlite3_column_int64(statement, column);
    double number;
    switch (sqlite3_column_type(statement, column)) {
    case SQLITE_INTEGER:
        myco_buf_u8(values, SQ_TAG_INTEGER);
        myco_buf_u64(values, (uint64_t)integer);
        return;
    case SQLITE_FLOAT:
        number = sqlite3_column_double(statement, column);
        myco_buf_u8(values, SQ_TAG_FLOAT);
        myco_buf_bytes(values, &number, sizeof number);
        return;
    case SQLITE_NULL: myco_buf_u8(values, SQ_TAG_NULL); return;
    default: break;
    }
    bool is_text = sqlite3_column_type(statement, column) == SQLITE_TEXT;
    const void *bytes = is_text ? (const void *)sqlite3_column_text(statement, column)
                                : sqlite3_column_blob(statement, column);
    size_t value_size = (size_t)sqlite3_column_bytes(statement, column);
    myco_buf_u8(values, is_text ? SQ_TAG_TEXT : SQ_TAG_BYTES);
    myco_buf_slice(values, (struct myco_slice){bytes ? bytes : "", value_size});
}

static void encode_column_names_and_types(struct myco_buf *names, sqlite3_stmt *statement)
{
    for (int i = 0; i < sqlite3_column_count(statement); i++) {
        const char *type = sqlite3_column_decltype(statement, i);
        myco_buf_str(names, sqlite3_column_name(statement, i));
        myco_buf_u8(names, type && sqlite3_strnicmp(type, "bool", 4) == 0);
        myco_buf_str(names, type ? type : "");
    }
}

static int run_statement(struct sq_database *database, sqlite3_stmt *statement)
{
    struct sq_response *response = &database->response;
    int rc, columns = sqlite3_column_count(statement);
    if (response->has_row_page) encode_column_names_and_types(&response->columns, statement);
    if (columns > 0) {
        myco_buf_clear(&response->encoded_values);
        response->row_count = 0;
        response->column_count = (uint32_t)columns;
    }
    while ((rc = sqlite3_step(statement)) == SQLITE_ROW) {
        for (int i = 0; i < columns; i++) add_value(&response->encoded_values, statement, i);
        response->row_count++;
        response->has_more =
            response->has_row_page && response->encoded_values.size >= database->page_size;
        if (response->has_more) return 0;
    }
    return rc == SQLITE_DONE ? 0 : rc;
}

static void run_sql(struct sq_database *database)
{
    const char *remaining_sql = database->sql;
    while (*remaining_sql) {
        sqlite3_stmt *statement = NULL;
        int rc =
            sqlite3_prepare_v2(database->handle, remaining_sql, -1, &statement, &remaining_sql);
        if (!rc && statement) rc = run_statement(database, statement);
        if (rc) save_error(database, rc);
        sqlite3_finalize(statement);
        if (rc) return;
    }
}

/* Binds the row's next value to a parameter, without copying: the request outlives the binding. */
static void bind_value(sqlite3_stmt *statement, int index, struct myco_reader *row)
{
    uint8_t type = myco_read_u8(row);
    switch (type) {
    case SQ_TAG_NULL: sqlite3_bind_null(statement, index); return;
    case SQ_TAG_INTEGER: sqlite3_bind_int64(statement, index, (int64_t)myco_read_u64(row)); return;
    case SQ_TAG_FLOAT: sqlite3_bind_double(statement, index, sq_read_float(row)); return;
    default: break;
    }
    struct myco_slice bytes = myco_read_slice(row);
    if (type == SQ_TAG_BYTES)
        sqlite3_bind_blob64(statement, index, bytes.data, bytes.size, SQLITE_STATIC);
    else
        sqlite3_bind_text64(statement, index, bytes.data, bytes.size, SQLITE_STATIC, SQLITE_UTF8);
}

static bool is_row_error(int code)
{
    int primary_code = code & 0xff;
    return primary_code == SQLITE_CONSTRAINT || primary_code == SQLITE_MISMATCH ||
           primary_code == SQLITE_TOOBIG;
}

static void add_rejected_row(struct sq_response *response, uint32_t row, const char *reason)
{
    myco_buf_u32(&response->rejected_rows, row);
    myco_buf_str(&response->rejected_rows, reason);
    response->failure_count++;
}

static void write_rows(struct sq_database *database)
{
    struct sq_response *response = &database->response;
    struct myco_reader rows = myco_reader(database->rows.data, database->rows.size);
    sqlite3_stmt *statement = NULL;
    int rc = sqlite3_prepare_v2(database->handle, database->sql, -1, &statement, NULL);
    for (uint32_t row = 0; !rc && row < database->row_count; row++) {
        for (uint32_t i = 0; i < database->column_count; i++)
            bind_value(statement, (int)i + 1, &rows);
        rc = sqlite3_step(statement);
        if (rc == SQLITE_DONE) rc = 0;
        if (!rc && database->requires_changed_row && sqlite3_changes(database->handle) == 0)
            add_rejected_row(
                response, row, ""); /* An empty reason means that the row was not found. */
        if (is_row_error(rc)) {
            add_rejected_row(response, row, sqlite3_errmsg(database->handle));
            rc = 0;
        }
        if (rc) save_error(database, rc);
        sqlite3_reset(statement);
    }
    if (rc && !response->error_code) save_error(database, rc);
    sqlite3_finalize(statement);
}

/* Returns whether the file was replaced or deleted. A reader would then never see new rows. */
static bool has_file_moved(const struct sq_database *database)
{
    int has_moved = 0;
    if (!database->page_size && !(database->flags & SQLITE_OPEN_READONLY)) return false;
    sqlite3_file_control(database->handle, "main", SQLITE_FCNTL_HAS_MOVED, &has_moved);
    return has_moved;
}

static void run_request(struct worker *worker)
{
    struct sq_database *database = (struct sq_database *)worker;
    struct sq_response *response = &database->response;
    response->error_code = 0;
    response->message[0] = '\0';
    response->row_count = response->column_count = response->failure_count = 0;
    myco_buf_clear(&response->encoded_values);
    myco_buf_clear(&response->rejected_rows);
    myco_buf_clear(&response->columns);
    response->has_row_page = database->page_size > 0;
    response->has_more = false;
    if (!database->sql)
        open_file(database);
    else if (has_file_moved(database))
        response->error_code = SQLITE_READONLY_DBMOVED;
    else if (database->column_count)
        write_rows(database);
    else
        run_sql(database);
    if (!response->encoded_values.failed && !response->rejected_rows.failed &&
        !response->columns.failed)
        return;
    response->error_code = SQLITE_NOMEM;
    snprintf(response->message, sizeof response->message,
        "out of memory while reading an SQLite result");
}

static void close_file(struct worker *worker)
{
    sqlite3_close_v2(((struct sq_database *)worker)->handle);
}

static void free_database(struct worker *worker)
{
    struct sq_database *database = (struct sq_database *)worker;
    myco_buf_free(&database->rows);
    myco_buf_free(&database->response.encoded_values);
    myco_buf_free(&database->response.rejected_rows);
    myco_buf_free(&database->response.columns);
    myco_free(database->path);
    myco_free(database->sql);
    myco_free(database);
}

/* The remaining functions run on the event loop, not on the worker thread. */

struct sq_database *sq_open(const char *path, int flags, int busy_timeout_ms)
{
    static const struct worker_ops ops = {run_request, close_file, free_database};
    struct sq_database *database = myco_alloc(sizeof *database);
    database->path = myco_strdup(path);
    database->flags = flags;
    database->busy_timeout_ms = busy_timeout_ms;
    if (worker_start(&database->worker, &ops)) return database;
    free_database(&database->worker);
    return NULL;
}

myco_socket_t sq_response_wakeup(const struct sq_database *database)
{
    return database->worker.wakeup.reader;
}

static void submit_request(struct sq_database *database, const char *sql)
{
    myco_free(database->sql);
    database->sql = myco_strdup(sql);
    worker_submit(&database->worker);
}

void sq_execute(struct sq_database *database, const char *sql, size_t page_size)
{
    database->column_count = 0;
    database->page_size = page_size;
    submit_request(database, sql);
}

bool sq_write_rows(struct sq_database *database, const char *sql, struct myco_slice rows,
    uint32_t row_count, uint32_t column_count, bool must_find)
{
    myco_buf_clear(&database->rows);
    myco_buf_bytes(&database->rows, rows.data, rows.size);
    if (database->rows.failed) return false;
    database->page_size = 0;
    database->row_count = row_count;
    database->column_count = column_count;
    database->requires_changed_row = must_find;
    submit_request(database, sql);
    return true;
}

const struct sq_response *sq_response(struct sq_database *database)
{
    return worker_has_result(&database->worker) ? &database->response : NULL;
}

void sq_close(struct sq_database *database)
{
    myco_mutex_lock(&database->worker.lock);
    if (database->handle) sqlite3_interrupt(database->handle);
    myco_mutex_unlock(&database->worker.lock);
    worker_close(&database->worker, 0);
}
