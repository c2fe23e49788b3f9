/* See exchange.h. */
#include "http/exchange.h"

#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "http/server.h"
#include "platform/race_detector.h"
#include "platform/thread.h"
#include "platform/uv_errno.h"

struct http_exchange *http_exchange_new(struct http_server *server, struct myco_slice text)
{
    struct http_exchange *exchange = myco_try_alloc(sizeof *exchange);
    char *text_copy = myco_try_alloc(text.size);
    if (!exchange || !text_copy) {
        myco_free(exchange);
        myco_free(text_copy);
        return NULL;
    }
    memset(exchange, 0, sizeof *exchange);
    memcpy(text_copy, text.data, text.size);
    atomic_init(&exchange->refcount, 1);
    exchange->server = server;
    exchange->head_text = text_copy;
    exchange->head_text_size = text.size;
    return exchange;
}

bool http_exchange_parse_head(struct http_exchange **exchange, struct http_rejection *rejection)
{
    struct http_head *head = &(*exchange)->head;
    if (!http_head_parse(head, (*exchange)->head_text, (*exchange)->head_text_size, rejection))
        return false;
    size_t unused_bytes = (HTTP_FIELDS_MAX - head->field_count) * sizeof *head->fields;
    *exchange = myco_realloc(*exchange, sizeof **exchange - unused_bytes);
    return true;
}

void http_exchange_free_head(struct http_exchange *exchange)
{
    struct http_head *head = &exchange->head;
    head->method = head->path = head->query = (struct myco_slice){NULL, 0};
    head->field_count = 0;
    myco_free(exchange->head_text);
    exchange->head_text = NULL;
}

static void http_exchange_ref(struct http_exchange *exchange)
{
    atomic_fetch_add(&exchange->refcount, 1);
}

static void remove_from_pending_count(struct http_exchange *exchange)
{
    if (atomic_exchange(&exchange->awaits_response, false))
        atomic_fetch_sub(&exchange->inbox->pending_requests, 1);
}

void http_exchange_unref(struct http_exchange *exchange)
{
    if (!exchange) return;
    myco_race_release(exchange);
    if (atomic_fetch_sub(&exchange->refcount, 1) != 1) return;
    myco_race_acquire(exchange);
    /* This releases bytes, so the limit does not apply. */
    (void)http_server_add_buffered(exchange->server, -(ptrdiff_t)exchange->charged_body_bytes);
    if (exchange->inbox) {
        remove_from_pending_count(exchange);
        http_inbox_unref(exchange->inbox);
    }
    myco_buf_free(&exchange->body);
    myco_free(exchange->head_text);
    myco_free(exchange);
}

void http_exchange_send_output(struct http_exchange *exchange, struct http_output output)
{
    struct http_output *posted = myco_memdup(&output, sizeof output);
    http_exchange_ref(exchange);
    posted->exchange = exchange;
    remove_from_pending_count(exchange);
    atomic_fetch_add(&exchange->unsent_bytes, output.bytes.size);
    http_server_post_output(exchange->server, posted);
}

void http_exchange_send(
    struct http_exchange *exchange, struct myco_buf *bytes, bool is_last, bool closes_connection)
{
    http_exchange_send_output(
        exchange, (struct http_output){
                      .bytes = *bytes, .is_last = is_last, .closes_connection = closes_connection});
    *bytes = (struct myco_buf){0};
}

void http_exchange_consume_message(struct http_exchange *exchange, size_t size)
{
    size_t unread_bytes = atomic_fetch_sub(&exchange->unread_bytes, size + 1) - size - 1;
    if (unread_bytes < HTTP_UNREAD_LOW_WATER && atomic_exchange(&exchange->is_paused, false))
        http_exchange_send_output(exchange, (struct http_output){.resumes_reading = true});
}

void http_output_free(struct http_output *output)
{
    myco_buf_free(&output->bytes);
    http_exchange_unref(output->exchange);
    myco_free(output);
}

struct http_inbox *http_inbox_new(
    struct http_server *server, unsigned requests_max, struct myco_err *err)
{
    struct myco_os_wakeup wakeup;
    int rc = myco_os_wakeup_open(&wakeup);
    if (rc) {
        myco_err_sys(
            err, myco_os_errno_from_uv(rc), "cannot create a file descriptor for the HTTP server");
        return NULL;
    }
    struct http_inbox *inbox = myco_alloc(sizeof *inbox);
    atomic_init(&inbox->refcount, 1);
    myco_mutex_init(&inbox->lock);
    inbox->server = server;
    inbox->requests_max = requests_max;
    inbox->tail = &inbox->head;
    inbox->wakeup = wakeup;
    http_server_ref(server);
    return inbox;
}

void http_inbox_ref(struct http_inbox *inbox)
{
    atomic_fetch_add(&inbox->refcount, 1);
}

void http_inbox_unref(struct http_inbox *inbox)
{
    myco_race_release(inbox);
    if (atomic_fetch_sub(&inbox->refcount, 1) != 1) return;
    myco_race_acquire(inbox);
    myco_os_wakeup_close(&inbox->wakeup);
    myco_mutex_destroy(&inbox->lock);
    http_server_unref(inbox->server);
    myco_free(inbox);
}

static void free_event(struct http_event *event)
{
    http_exchange_unref(event->exchange);
    myco_buf_free(&event->data);
    myco_free(event);
}

/* Queues `event` and takes ownership of it. Returns false if the inbox is closed. */
static bool enqueue_event(struct http_inbox *inbox, struct http_event *event)
{
    myco_mutex_lock(&inbox->lock);
    bool is_open = !inbox->is_closed;
    if (is_open) {
        if (!inbox->head) myco_os_wakeup_signal(&inbox->wakeup);
        *inbox->tail = event;
        inbox->tail = &event->next;
    }
    myco_mutex_unlock(&inbox->lock);
    if (!is_open) free_event(event);
    return is_open;
}

bool http_inbox_post(
    struct http_inbox *inbox, enum http_event_kind kind, struct http_exchange *exchange)
{
    struct http_event *event = myco_alloc(sizeof *event);
    *event = (struct http_event){.kind = kind, .exchange = exchange};
    http_exchange_ref(exchange);
    return enqueue_event(inbox, event);
}

bool http_inbox_post_message(
    struct http_inbox *inbox, struct http_exchange *exchange, struct myco_buf *data, bool is_text)
{
    struct http_event *event = myco_alloc(sizeof *event);
    *event =
        (struct http_event){.kind = HTTP_EVENT_MESSAGE, .exchange = exchange, .is_text = is_text};
    http_exchange_ref(exchange);
    myco_buf_move(&event->data, data);
    return enqueue_event(inbox, event);
}

bool http_inbox_post_error(struct http_inbox *inbox, const struct myco_err *err)
{
    struct http_event *event = myco_alloc(sizeof *event);
    event->kind = HTTP_EVENT_ERROR;
    myco_buf_printf(&event->data, "%s", err->message);
    return enqueue_event(inbox, event);
}

bool http_inbox_pop(struct http_inbox *inbox, struct http_event *event)
{
    myco_mutex_lock(&inbox->lock);
    struct http_event *first = inbox->head;
    if (first) {
        inbox->head = first->next;
        if (!inbox->head) inbox->tail = &inbox->head;
    } else {
        myco_os_wakeup_clear(&inbox->wakeup);
    }
    myco_mutex_unlock(&inbox->lock);
    if (!first) return false;
    *event = *first;
    myco_free(first);
    return true;
}

void http_inbox_close(struct http_inbox *inbox)
{
    struct http_event event;
    myco_mutex_lock(&inbox->lock);
    inbox->is_closed = true;
    myco_mutex_unlock(&inbox->lock);
    while (http_inbox_pop(inbox, &event)) {
        if (event.kind == HTTP_EVENT_REQUEST)
            http_send_error(event.exchange, 503, "the server is shutting down");
        http_exchange_unref(event.exchange);
        myco_buf_free(&event.data);
    }
}
