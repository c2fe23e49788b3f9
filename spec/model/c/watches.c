/* The verbs on watches, loaders and write-behind writers. */
#include "driver.h"

static void print_change(struct call *owner, const struct myco_change_event *change)
{
    static const char *const kinds[] = {"", "put", "del", "expire", "edit"};
    struct record record;
    record_event(&record, kinds[change->kind]);
    record_text(&record, "key", change->key);
    record_text(&record, "value", change->value);
    record_number(&record, "version", (int64_t)change->version);
    handle_event(owner, &record);
}

static bool is_closed(struct call *owner)
{
    pthread_mutex_lock(&driver.mutex);
    bool is_closed = owner->is_done && !owner->is_open;
    pthread_mutex_unlock(&driver.mutex);
    return is_closed;
}

static void resume_later(void *data)
{
    struct call *owner = data;
    sleep_ms(5);
    if (!borrow(owner)) return;
    USE(myco_watch_resume)(owner->handle);
    give_back(owner);
}

static bool on_watch_page(const struct myco_watch_page *page, void *data)
{
    struct call *owner = data;
    struct record record;
    const struct call *previous = find_call(text(owner, "resume"));
    if (page->status) {
        record_event(&record, page->status == MYCO_ECOMPACTED ? "resync" : "end");
        record_text(&record, "code", myco_str(myco_errname(page->status)));
        record_print(&record, "event", owner->id);
    }
    if (page->ready && count_word("ready %u", owner->id) == 1) {
        record_event(&record, "ready");
        if (previous && owner->resume_token.size) record_number(&record, "resumed", 1);
        record_print(&record, "event", owner->id);
    }
    /* A line that runs inside this callback can close the watch. */
    for (size_t i = 0; i < page->count && (i == 0 || !is_closed(owner)); i++)
        print_change(owner, &page->events[i]);
    if (owner->form != 5 || !page->count || !borrow(owner)) return true;
    start_thread(resume_later, owner);
    give_back(owner);
    return false;
}

DEFINE_CLOSE(close_watch, myco_unwatch, handle, NULL, NULL)

static void watch(struct call *call)
{
    struct myco_slice prefix = bytes(call, "prefix");
    const struct call *previous = find_call(text(call, "resume"));
    pthread_mutex_lock(&driver.mutex);
    if (previous) call->resume_token = previous->value;
    pthread_mutex_unlock(&driver.mutex);
    struct myco_slice token = {call->resume_token.data, call->resume_token.size};
    call->close = close_watch;
    if (text(call, "keys_only"))
        OPEN(myco_watch, myco_watch_keys_async, myco_watch_keys,
            (call->septum, prefix, on_watch_page, call));
    else
        OPEN(myco_watch, myco_watch_async, myco_watch,
            (call->septum, prefix, token, on_watch_page, call));
}

/* The token is kept as the value of the line that opened the watch. */
static void on_token(const struct myco_result *result, void *data)
{
    struct call *call = data;
    pthread_mutex_lock(&driver.mutex);
    call->target->value = (struct myco_value){keep_text(result->value), .size = result->value.size};
    pthread_mutex_unlock(&driver.mutex);
    on_result(&(struct myco_result){result->status, .message = result->message}, call);
}

static void watch_token(struct call *call)
{
    struct myco_value token = {0};
    if (PREFERS_ASYNC) {
        started(call, USE(myco_watch_token_async)(call->target->handle, on_token, call));
        return;
    }
    int status = USE(myco_watch_token)(call->target->handle, &token, ERR);
    on_token(
        &(struct myco_result){status, call->err.message, .value = {token.data, token.size}}, call);
    myco_value_release(&token);
}

static void on_load(struct myco_load *load, void *data)
{
    struct call *owner = data;
    struct record record;
    char value[32];
    if (((const char *)load->key.data)[load->key.size - 1] == '2') {
        USE(myco_load_failed)(load, MYCO_ENOTFOUND, NULL);
        return;
    }
    snprintf(value, sizeof value, "L%un%u", owner->id, count_word("load %u", owner->id));
    record_event(&record, "load");
    record_text(&record, "key", load->key);
    record_text(&record, "value", myco_str(value));
    handle_event(owner, &record);
    USE(myco_load_complete)(load, myco_str(value), 0);
}

DEFINE_CLOSE(close_loader, myco_loader_close, handle, NULL, NULL)

static void loader(struct call *call)
{
    OPTIONS(myco_loader_options, MYCO_LOADER_OPTIONS_INIT);
    SET(ttl_ms, ttl_of(call));
    SET(timeout_ms, TIMEOUT);
    SET(loads_max, count_of(call, "loads_max"));
    call->close = close_loader;
    OPEN(myco_loader, myco_loader_async, myco_loader, (call->septum, &options, on_load, call));
}

static void load(struct call *call)
{
    CALL(myco_loader_get, (call->target->handle, bytes(call, "key")), &call->value, ERR);
}

static void on_batch(struct myco_batch *batch, void *data)
{
    struct call *owner = data;
    bool fails = text(owner, "fails") && count_word("batch %u", owner->id) == 1;
    for (size_t i = 0; !fails && i < batch->count; i++) {
        struct myco_slice value = batch->changes[i].value;
        print_change(owner, &batch->changes[i]);
        if (value.size) count_word("written-%.*s", (int)value.size, (const char *)value.data);
    }
    USE(myco_batch_complete)(batch, fails ? MYCO_EIO : 0, NULL);
}

DEFINE_CLOSE(close_writer, myco_write_behind_close, handle, NULL, NULL)

static void writer(struct call *call)
{
    OPTIONS(myco_write_behind_options, MYCO_WRITE_BEHIND_OPTIONS_INIT);
    SET(prefix, bytes(call, "prefix"));
    SET(count_max, count_of(call, "size"));
    SET(wait_ms, count_of(call, "every"));
    call->close = close_writer;
    OPEN(myco_write_behind_writer, myco_write_behind_async, myco_write_behind,
        (call->septum, text(call, "name"), &options, on_batch, call));
}

static void writer_flush(struct call *call)
{
    CALL(myco_write_behind_flush, (call->septum), ERR);
}

static void writer_remove(struct call *call)
{
    CALL(myco_write_behind_remove, (call->septum, text(call, "name")), ERR);
}

const struct verb watch_verbs[] = {{"watch", watch}, {"watch_token", watch_token},
    {"loader", loader}, {"load", load}, {"writer", writer}, {"writer_flush", writer_flush},
    {"writer_remove", writer_remove}, {0}};
