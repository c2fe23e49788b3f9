/* A MySQL session, which runs libmariadb's blocking calls on a worker thread. See mysql.h. */
#include <errmsg.h>
#include <mysql.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/system_files.h"
#include "connectors/mysql/mysql.h"
#include "connectors/worker_thread.h"
#include "platform/process.h"
#include "platform/thread.h"

#define CONNECT_TIMEOUT_S 10
#define CLOSE_TIMEOUT_MS  1000 /* How long closing waits for the thread. */

struct my_session {
    struct worker worker; /* Must be first. */
    struct my_server_config server;
    MYSQL *handle;
    myco_socket_t socket; /* Guarded by the worker's lock: my_session_close() shuts it down. */
    struct myco_buf sql;
    enum my_request request;
    size_t page_size;
    MYSQL_RES *cursor; /* A result with unread rows. */
    struct my_response response;
};

/* Functions that run on the worker thread */

static void save_error(struct my_session *session)
{
    struct my_response *response = &session->response;
    response->error_code = mysql_errno(session->handle);
    snprintf(response->sqlstate, sizeof response->sqlstate, "%s", mysql_sqlstate(session->handle));
    snprintf(response->message, sizeof response->message, "%s", mysql_error(session->handle));
}

static void set_options(MYSQL *handle, const struct my_server_config *server)
{
    unsigned connect_s = CONNECT_TIMEOUT_S, protocol = MYSQL_PROTOCOL_TCP;
    my_bool verify = server->verifies_tls, encrypt = !server->disables_tls, disabled = 0;
    mysql_options(handle, MYSQL_SET_CHARSET_NAME, "utf8mb4");
    mysql_options(handle, MYSQL_OPT_CONNECT_TIMEOUT, &connect_s);
    mysql_options(handle, MYSQL_OPT_READ_TIMEOUT, &server->timeout_s);
    mysql_options(handle, MYSQL_OPT_WRITE_TIMEOUT, &server->timeout_s);
    mysql_options(handle, MYSQL_OPT_LOCAL_INFILE, &disabled); /* Denies access to local files. */
    if (!server->socket) mysql_options(handle, MYSQL_OPT_PROTOCOL, &protocol);
    char path[MYCO_INSTALLED_PATH_MAX];
    if (myco_bundled_path("mariadb", path)) mysql_options(handle, MYSQL_PLUGIN_DIR, path);
    if (!encrypt || server->socket) return;
    const char *ca_file = server->ca_file;
    if (!ca_file && verify && !myco_os_getenv("SSL_CERT_DIR"))
        ca_file = myco_fallback_ca_file(path);
    mysql_ssl_set(handle, server->certificate, server->certificate, ca_file, NULL, NULL);
    mysql_options(handle, MYSQL_OPT_SSL_ENFORCE,
        &encrypt); /* This still allows plaintext, unless the certificate is verified too. */
    mysql_options(handle, MYSQL_OPT_SSL_VERIFY_SERVER_CERT, &verify);
}

static void connect_to_server(struct my_session *session)
{
    const struct my_server_config *server = &session->server;
    session->handle = mysql_init(NULL);
    if (!session->handle) {
        session->response.error_code = CR_OUT_OF_MEMORY;
        return;
    }
    set_options(session->handle, server);
    if (!mysql_real_connect(session->handle, server->host, server->user, server->password,
            server->database, server->port, server->socket,
            CLIENT_MULTI_STATEMENTS | CLIENT_FOUND_ROWS)) {
        save_error(session);
        return;
    }
    myco_mutex_lock(&session->worker.lock);
    session->socket = (myco_socket_t)mysql_get_socket(session->handle);
    myco_mutex_unlock(&session->worker.lock);
}

static void store_result(struct my_session *session)
{
    struct my_response *response = &session->response;
    MYSQL_RES *rows = mysql_store_result(session->handle);
    if (rows) {
        mysql_free_result(response->rows);
        response->rows = rows;
    } else if (mysql_field_count(session->handle) == 0) {
        response->matched_rows = mysql_affected_rows(session->handle);
    } else {
        save_error(session);
    }
}

static void run_sql(struct my_session *session)
{
    int rc = mysql_real_query(
        session->handle, (const char *)session->sql.data, (unsigned long)session->sql.size);
    for (; rc == 0; rc = mysql_next_result(session->handle)) store_result(session);
    if (rc > 0) save_error(session); /* -1 means that there are no more results. */
}

enum { BINARY_CHARSET = 63 };

static bool has_attribute(
    const MYSQL_FIELD *field, enum mariadb_field_attr_t attribute, const char *expected)
{
    MARIADB_CONST_STRING text;
    return mariadb_field_attr(&text, field, attribute) == 0 && text.length == strlen(expected) &&
           memcmp(text.str, expected, text.length) == 0;
}

static enum my_decoding_kind choose_decoding(const MYSQL_FIELD *field)
{
    switch (field->type) {
    case MYSQL_TYPE_TINY:
    case MYSQL_TYPE_SHORT:
    case MYSQL_TYPE_INT24:
    case MYSQL_TYPE_LONG:
    case MYSQL_TYPE_LONGLONG:
    case MYSQL_TYPE_YEAR:
    case MYSQL_TYPE_DOUBLE: return MY_DECODE_NUMBER;
    case MYSQL_TYPE_DECIMAL:
    case MYSQL_TYPE_NEWDECIMAL: return MY_DECODE_DECIMAL;
    case MYSQL_TYPE_FLOAT: return MY_DECODE_FLOAT;
    case MYSQL_TYPE_BIT: return MY_DECODE_BITS;
    case MYSQL_TYPE_JSON: return MY_DECODE_JSON;
    case MYSQL_TYPE_NEWDATE:
    case MYSQL_TYPE_DATE: return MY_DECODE_DATE;
    case MYSQL_TYPE_TIME: return MY_DECODE_TIME;
    case MYSQL_TYPE_DATETIME: return MY_DECODE_DATETIME;
    case MYSQL_TYPE_TIMESTAMP: return MY_DECODE_TIMESTAMP;
    case MYSQL_TYPE_GEOMETRY: return MY_DECODE_BYTES;
    default: break;
    }
    if (field->flags & (ENUM_FLAG | SET_FLAG)) return MY_DECODE_ENUM;
    if (has_attribute(field, MARIADB_FIELD_ATTR_FORMAT_NAME, "json")) return MY_DECODE_JSON;
    if (has_attribute(field, MARIADB_FIELD_ATTR_DATA_TYPE_NAME, "uuid")) return MY_DECODE_UUID;
    return field->charsetnr == BINARY_CHARSET ? MY_DECODE_BYTES : MY_DECODE_TEXT;
}

/* Appends a column's type in SQL, without a string's length. It is empty for the type of NULL. */
static void save_column_type(struct myco_buf *out, const MYSQL_FIELD *field)
{
    static const char *const names[] = {[MY_DECODE_FLOAT] = "float",
        [MY_DECODE_BYTES] = "longblob",
        [MY_DECODE_UUID] = "uuid",
        [MY_DECODE_JSON] = "json",
        [MY_DECODE_DATE] = "date",
        [MY_DECODE_TIME] = "time",
        [MY_DECODE_DATETIME] = "datetime",
        [MY_DECODE_TIMESTAMP] = "timestamp"};
    char sql[48];
    size_t decoding = choose_decoding(field);
    const char *name = decoding < sizeof names / sizeof *names ? names[decoding] : NULL;
    bool is_unsigned = field->flags & UNSIGNED_FLAG;
    switch (field->type) {
    case MYSQL_TYPE_NULL: myco_buf_str(out, ""); return;
    case MYSQL_TYPE_TINY: name = "tinyint"; break;
    case MYSQL_TYPE_SHORT: name = "smallint"; break;
    case MYSQL_TYPE_INT24: name = "mediumint"; break;
    case MYSQL_TYPE_LONG: name = "int"; break;
    case MYSQL_TYPE_LONGLONG: name = "bigint"; break;
    case MYSQL_TYPE_YEAR: name = "year"; break;
    case MYSQL_TYPE_BIT: name = "bit"; break;
    case MYSQL_TYPE_DOUBLE: name = "double"; break;
    default: break;
    }
    if (field->type == MYSQL_TYPE_NEWDECIMAL) /* Its length includes the point and the sign. */
        snprintf(sql, sizeof sql, "decimal(%lu,%u)",
            field->length - (field->decimals > 0) - !is_unsigned, field->decimals);
    else
        snprintf(sql, sizeof sql, "%s(%lu)%s", name ? name : "longtext",
            field->type == MYSQL_TYPE_BIT ? field->length
            : field->decimals < 6         ? field->decimals
                                          : 6,
            is_unsigned ? " unsigned" : "");
    myco_buf_str(out, sql);
}

static void save_columns(struct my_response *response, MYSQL_RES *rows)
{
    const MYSQL_FIELD *fields = mysql_fetch_fields(rows);
    response->column_count = mysql_num_fields(rows);
    for (uint32_t i = 0; i < response->column_count; i++) {
        myco_buf_u8(&response->columns, (uint8_t)choose_decoding(&fields[i]));
        myco_buf_slice(
            &response->columns, (struct myco_slice){fields[i].name, fields[i].name_length});
        save_column_type(&response->columns, &fields[i]);
    }
}

static void fetch_page(struct my_session *session)
{
    struct my_response *response = &session->response;
    MYSQL_RES *rows = session->cursor;
    if (!rows && !mysql_real_query(session->handle, (const char *)session->sql.data,
                     (unsigned long)session->sql.size))
        rows = mysql_use_result(session->handle);
    if (rows) save_columns(response, rows);
    for (MYSQL_ROW row; rows && !response->has_more && (row = mysql_fetch_row(rows)) != NULL;) {
        const unsigned long *sizes = mysql_fetch_lengths(rows);
        for (uint32_t i = 0; i < response->column_count; i++) {
            myco_buf_u8(&response->encoded_values, row[i] != NULL);
            if (row[i])
                myco_buf_slice(&response->encoded_values, (struct myco_slice){row[i], sizes[i]});
        }
        response->row_count++;
        response->has_more = response->encoded_values.size >= session->page_size;
    }
    if (mysql_errno(session->handle)) save_error(session);
    session->cursor = session->request == MY_REQUEST_CURSOR && response->has_more ? rows : NULL;
    if (!session->cursor) mysql_free_result(rows); /* Discards unread rows; LIMIT bounds them. */
    if (!response->encoded_values.failed && !response->columns.failed) return;
    response->error_code = CR_OUT_OF_MEMORY;
    snprintf(
        response->message, sizeof response->message, "out of memory while reading a page of rows");
}

/* Returns whether reading the next event may block, given the `type` of the last one. It cannot
 * block in the middle of a transaction, because the server sends transactions whole. */
static bool next_event_may_block(const struct my_session *session, uint8_t type)
{
    static const uint8_t mid_transaction_types[] = {19, 23, 24, 25, 29, 30, 31, 32, 33, 160, 162};
    return !memchr(mid_transaction_types, type, sizeof mid_transaction_types) &&
           !myco_os_socket_wait(session->socket, MYCO_OS_READABLE, 0);
}

/* Reads binary log events as raw packets, because libmariadb's API lacks MySQL's GTID request. */
static void fetch_binlog_events(struct my_session *session)
{
    enum { EVENT_TYPE_OFFSET = 5 }; /* One status byte, then the event's 4-byte timestamp. */
    struct my_response *response = &session->response;
    MYSQL *handle = session->handle;
    const uint8_t *command = session->sql.data;
    if (session->sql.size && handle->methods->db_command(handle, command[0],
                                 (const char *)command + 1, session->sql.size - 1, 1, NULL)) {
        save_error(session);
        return;
    }
    while (response->encoded_values.size < session->page_size && !response->encoded_values.failed) {
        unsigned long size = mysql_net_read_packet(handle);
        if (mysql_errno(handle)) {
            save_error(session);
            return;
        }
        const uint8_t *packet = handle->net.read_pos;
        if (size <= EVENT_TYPE_OFFSET || packet[0] != 0) {
            response->error_code = CR_SERVER_LOST;
            snprintf(
                response->message, sizeof response->message, "the server ended the binary log");
            return;
        }
        myco_buf_slice(&response->encoded_values, (struct myco_slice){packet + 1, size - 1});
        if (next_event_may_block(session, packet[EVENT_TYPE_OFFSET])) break;
    }
    if (!response->encoded_values.failed) return;
    response->error_code = CR_OUT_OF_MEMORY;
    snprintf(
        response->message, sizeof response->message, "out of memory while reading the binary log");
}

static void run_request(struct worker *worker)
{
    struct my_session *session = (struct my_session *)worker;
    struct my_response *response = &session->response;
    mysql_free_result(response->rows);
    myco_buf_clear(&response->columns);
    myco_buf_clear(&response->encoded_values);
    *response = (struct my_response){
        .columns = response->columns, .encoded_values = response->encoded_values};
    if (!session->handle)
        connect_to_server(session);
    else if (session->request == MY_REQUEST_SQL)
        run_sql(session);
    else if (session->request == MY_REQUEST_EVENTS)
        fetch_binlog_events(session);
    else
        fetch_page(session);
}

static void close_connection(struct worker *worker)
{
    struct my_session *session = (struct my_session *)worker;
    mysql_free_result(session->response.rows);
    if (session->cursor) { /* Without the shutdown, freeing the cursor would read all its rows. */
        myco_os_socket_shutdown(session->socket);
        mysql_free_result(session->cursor);
    }
    if (session->handle) mysql_close(session->handle);
}

/* Functions that run on the event loop */

static void free_session(struct worker *worker)
{
    struct my_session *session = (struct my_session *)worker;
    struct my_server_config *server = &session->server;
    char *owned_strings[] = {server->host, server->socket, server->user, server->password,
        server->database, server->ca_file, server->certificate};
    for (size_t i = 0; i < sizeof owned_strings / sizeof *owned_strings; i++)
        myco_free(owned_strings[i]);
    myco_buf_free(&session->sql);
    myco_buf_free(&session->response.columns);
    myco_buf_free(&session->response.encoded_values);
    myco_free(session);
}

struct my_session *my_session_open(const struct my_server_config *server)
{
    static const struct worker_ops ops = {
        .work = run_request, .cleanup = close_connection, .free = free_session};
    struct my_session *session = myco_alloc(sizeof *session);
    *session = (struct my_session){.server = *server, .socket = MYCO_NO_SOCKET};
    if (worker_start(&session->worker, &ops)) return session;
    free_session(&session->worker);
    return NULL;
}

myco_socket_t my_response_wakeup(const struct my_session *session)
{
    return session->worker.wakeup.reader;
}

void my_submit_request(
    struct my_session *session, enum my_request request, struct myco_buf *sql, size_t page_size)
{
    myco_buf_free(&session->sql);
    myco_buf_move(&session->sql, sql);
    session->request = request;
    session->page_size = page_size ? page_size : 1;
    worker_submit(&session->worker);
}

struct my_response *my_response(struct my_session *session)
{
    return worker_has_result(&session->worker) ? &session->response : NULL;
}

bool my_is_disconnected(const struct my_session *session)
{
    return session->socket != MYCO_NO_SOCKET &&
           myco_os_socket_wait(session->socket, MYCO_OS_READABLE, 0);
}

void my_session_close(struct my_session *session)
{
    myco_mutex_lock(&session->worker.lock);
    bool is_busy = session->worker.has_request;
    if (is_busy && session->socket != MYCO_NO_SOCKET) myco_os_socket_shutdown(session->socket);
    myco_mutex_unlock(&session->worker.lock);
    worker_close(&session->worker, CLOSE_TIMEOUT_MS);
}
