/* The verbs on septa and keys. */
#include <stdlib.h>

#include "driver.h"

#define KEY   bytes(call, "key")
#define VALUE bytes(call, "value")

static const char processor_source[] =
    "return { kind = 'processor', doc = 'Appends.', process = { concat = function(value, suffix)"
    " return (value or '') .. suffix, value or '' end },"
    " examples = { { given = { name = 'concat', args = 'a' },"
    " expect = function(a) return a.result == '' end } } }";

uint64_t ttl_of(const struct call *call)
{
    return is(call, "ttl", "never") ? MYCO_TTL_NEVER : (uint64_t)number(call, "ttl");
}

struct myco_change_options change_options(const struct call *call)
{
    OPTIONS(myco_change_options, MYCO_CHANGE_OPTIONS_INIT);
    SET(timeout_ms, TIMEOUT);
    SET(fence, call->fence);
    return options;
}

static void on_septum(struct myco_septum *septum, int status, const char *message, void *call)
{
    (void)septum;
    on_result(&(struct myco_result){status, .message = message}, call);
}

static void septum(struct call *call)
{
    const char *name = text(call, "name"), *spec = text(call, "spec");
    if (call->is_async)
        started(call, USE(myco_septum_async)(call->node, name, spec, 0, on_septum, call));
    else
        finished(call, USE(myco_septum)(call->node, name, spec, &call->septum, ERR));
}

static void septum_delete(struct call *call)
{
    CALL_TIMED(myco_septum_delete, (call->node, text(call, "name")), ERR);
}

static void alter(struct call *call)
{
    const char *name = text(call, "name"), *spec = text(call, "spec");
    if (text(call, "if_version"))
        CALL(myco_septum_alter_if, (call->node, name, count_of(call, "if_version"), spec, 0), NULL,
            ERR);
    else
        CALL_TIMED(myco_septum_alter, (call->node, name, spec), ERR);
}

static void processor(struct call *call)
{
    CALL(myco_policy_apply, (call->node, "processor", "model", myco_str(processor_source), NULL, 0),
        NULL, ERR);
}

/* ── Single keys ── */

static enum myco_change_kind kind_of(const char *verb)
{
#define KIND(name, kind)                                                                           \
    if (strcmp(verb, name) == 0) return USE(kind)
    KIND("get", MYCO_CHANGE_GET);
    KIND("put", MYCO_CHANGE_PUT);
    KIND("del", MYCO_CHANGE_DEL);
    KIND("incr", MYCO_CHANGE_INCR);
    KIND("append", MYCO_CHANGE_APPEND);
    KIND("touch", MYCO_CHANGE_TOUCH);
    KIND("expire", MYCO_CHANGE_EXPIRE);
    KIND("swap", MYCO_CHANGE_SWAP);
    KIND("take", MYCO_CHANGE_TAKE);
    KIND("process", MYCO_CHANGE_PROCESS);
    return USE(MYCO_CHANGE_CHECK);
}

static void change(struct call *call)
{
    struct myco_change_options call_options = change_options(call);
    struct myco_changed changed = {0};
    OPTIONS(myco_change, {0});
    SET(kind, kind_of(call->verb));
    SET(key, KEY);
    SET(value, VALUE);
    SET(if_absent, text(call, "if_absent"));
    SET(if_present, text(call, "if_present"));
    SET(keep_ttl, text(call, "keep_ttl"));
    SET(if_version, call->if_version);
    SET(ttl_ms, ttl_of(call));
    SET(delta, number(call, "delta"));
    SET(initial, number(call, "initial"));
    SET(processor, options.kind == MYCO_CHANGE_PROCESS ? "concat" : NULL);
    char packed[32]; /* A short MessagePack string */
    if (options.processor && call->id % 2) {
        snprintf(
            packed, sizeof packed, "%c%s", (int)(0xa0 + options.value.size), text(call, "value"));
        SET(packed, true);
        SET(value, myco_str(packed));
    }
    if (call->is_async) {
        started(
            call, USE(myco_change_async)(call->septum, &options, &call_options, on_result, call));
        return;
    }
    int status = USE(myco_change)(call->septum, &options, &call_options, &changed, ERR);
    call->value = changed.value;
    call->count = changed.count;
    finished(call, status);
}

/* Returns whether a line has none of the arguments in a list, and so may use a simpler function. */
static bool lacks(const struct call *call, const char *names)
{
    char *parts[ITEMS_MAX];
    for (size_t count = split(names, ' ', parts); count--;)
        if (text(call, parts[count])) return false;
    return call->form != 0;
}

#define CONDITIONS "fence if_absent if_present if_version initial"

static void get(struct call *call)
{
    const struct call *source = find_call(text(call, "version_min"));
    if (lacks(call, "fence version_min") && call->form < 3) {
        CALL_TIMED(myco_get, (call->septum, KEY), &call->value, ERR);
    } else if (lacks(call, "version_min") && call->form < 5) {
        OPTIONS(myco_get_options, {0});
        SET(timeout_ms, TIMEOUT);
        SET(fence, call->fence);
        CALL(myco_get_with, (call->septum, KEY, &options), &call->value, ERR);
    } else if (call->form || source) {
        OPTIONS(myco_read_options, MYCO_READ_OPTIONS_INIT);
        SET(timeout_ms, TIMEOUT);
        SET(fence, call->fence);
        SET(version_min, source ? __atomic_load_n(&source->version, __ATOMIC_RELAXED) : 0);
        CALL(myco_read, (call->septum, KEY, &options), &call->value, ERR);
    } else {
        change(call);
    }
}

static void try_get(struct call *call)
{
    finished(call, USE(myco_try_get)(call->septum, KEY, &call->value));
}

static void put_or_del(struct call *call)
{
    OPTIONS(myco_put_options, {0});
    if (!lacks(call, "if_present keep_ttl") || is(call, "ttl", "never")) {
        change(call);
        return;
    }
    SET(if_version, call->if_version);
    SET(ttl_ms, ttl_of(call));
    SET(if_absent, text(call, "if_absent"));
    SET(timeout_ms, TIMEOUT);
    SET(fence, call->fence);
    if (strcmp(call->verb, "put") == 0)
        CALL(myco_put, (call->septum, KEY, VALUE, &options), &call->version, ERR);
    else
        CALL(myco_del, (call->septum, KEY, &options), ERR);
}

static void incr(struct call *call)
{
    if (lacks(call, CONDITIONS " ttl"))
        CALL(myco_incr, (call->septum, KEY, number(call, "delta")), (int64_t *)&call->count, ERR);
    else
        change(call);
}

static void append(struct call *call)
{
    _Static_assert(sizeof(size_t) == sizeof call->count, "the size is stored in `count`");
    if (lacks(call, CONDITIONS " ttl"))
        CALL(myco_append, (call->septum, KEY, VALUE), (size_t *)&call->count, ERR);
    else
        change(call);
}

static void touch(struct call *call)
{
    if (lacks(call, CONDITIONS))
        CALL(myco_touch, (call->septum, KEY, ttl_of(call)), &call->value, ERR);
    else
        change(call);
}

static void process(struct call *call)
{
    if (lacks(call, CONDITIONS))
        CALL(myco_process, (call->septum, KEY, "concat", VALUE), &call->value, ERR);
    else
        change(call);
}

static void invalidate(struct call *call)
{
    CALL(myco_invalidate, (call->septum, KEY), ERR);
}

/* ── Batches and transactions ── */

static size_t parse_changes(const struct call *call, struct myco_change *changes)
{
    char *items[ITEMS_MAX], *fields[ITEMS_MAX];
    size_t count = split(text(call, "changes"), ',', items);
    for (size_t i = 0; i < count; i++) {
        const char *condition = split(items[i], ':', fields) > 3 ? fields[3] : "";
        changes[i] = (struct myco_change){.kind = kind_of(fields[0]),
            .key = myco_str(fields[1]),
            .if_absent = strcmp(condition, "if_absent") == 0,
            .if_present = strcmp(condition, "if_present") == 0};
        if (changes[i].kind == MYCO_CHANGE_INCR)
            changes[i].delta = strtoll(fields[2], NULL, 10);
        else
            changes[i].value = myco_str(fields[2]);
    }
    return count;
}

/* The status of the call is that of the first change that failed. */
static void on_results(const struct myco_result *results, size_t count, void *data)
{
    struct record record;
    const struct myco_result *failure = NULL;
    record_begin(&record);
    record_text(&record, "items", myco_str(""));
    for (const struct myco_result *result = results; result < results + count; result++) {
        int status = result->status;
        record_item(&record, myco_str(status ? myco_errname(status) : "OK"));
        record_text(&record, NULL, result->value);
        record_number(&record, NULL, (int64_t)result->version);
        record_number(&record, NULL, (int64_t)result->count);
        if (status && status != MYCO_ENOTFOUND && (!failure || failure->status == MYCO_ECANCELED))
            failure = result;
    }
    finish_record(data, &record, failure ? failure->status : 0, failure ? failure->message : "");
}

static void finish_changes(
    struct call *call, int status, struct myco_changed *changed, size_t count)
{
    struct myco_result results[ITEMS_MAX];
    bool has_failed_change = false;
    for (size_t i = 0; i < count; i++) {
        const struct myco_value *value = &changed[i].value;
        results[i] = (struct myco_result){changed[i].status, call->err.message,
            {value->data, value->size}, value->version, .count = changed[i].count};
        has_failed_change |= changed[i].status == status;
    }
    if (status && !has_failed_change)
        finish_status(call, status);
    else
        on_results(results, count, call);
    for (size_t i = 0; i < count; i++) myco_value_release(&changed[i].value);
}

#define CALL_CHANGES(function, arguments)                                                          \
    (call->is_async                                                                                \
            ? started(call, USE(function##_async)(LIST arguments, on_results, call))               \
            : finish_changes(call, USE(function)(LIST arguments, changed, ERR), changed, count))

static void get_many(struct call *call, const struct myco_slice *keys, size_t count)
{
    struct myco_value values[ITEMS_MAX] = {0};
    struct myco_changed changed[ITEMS_MAX];
    if (call->is_async) {
        started(call, USE(myco_get_many_async)(call->septum, keys, count, on_results, call));
        return;
    }
    int status = USE(myco_get_many)(call->septum, keys, count, values, ERR);
    for (size_t i = 0; i < count; i++)
        changed[i] =
            (struct myco_changed){values[i], .status = values[i].owner ? 0 : MYCO_ENOTFOUND};
    finish_changes(call, status, changed, count);
}

static void batch(struct call *call)
{
    struct myco_change changes[ITEMS_MAX] = {0};
    struct myco_changed changed[ITEMS_MAX] = {0};
    struct myco_slice keys[ITEMS_MAX], values[ITEMS_MAX];
    struct myco_change_options options = change_options(call);
    size_t count = parse_changes(call, changes);
    for (size_t i = 0; i < count; i++) {
        keys[i] = changes[i].key;
        values[i] = changes[i].value;
    }
    if (call->form % 2 || changes[0].kind == MYCO_CHANGE_DEL)
        CALL_CHANGES(myco_change_many, (call->septum, changes, count, &options));
    else if (changes[0].kind == MYCO_CHANGE_GET)
        get_many(call, keys, count);
    else if (call->is_async)
        started(
            call, USE(myco_put_many_async)(call->septum, keys, values, count, on_results, call));
    else
        finish_changes(
            call, USE(myco_put_many)(call->septum, keys, values, count, ERR), changed, count);
}

static void commit(struct call *call)
{
    struct myco_change changes[ITEMS_MAX];
    struct myco_changed changed[ITEMS_MAX] = {0};
    struct myco_change_options options = change_options(call);
    size_t count = parse_changes(call, changes);
    CALL_CHANGES(myco_commit, (call->septum, changes, count, &options));
}

static struct myco_outbox_item message_item(const struct call *call)
{
    OPTIONS(myco_outbox_item, {0});
    SET(subject, text(call, "subject"));
    SET(data, bytes(call, "message"));
    SET(id, text(call, "message_id"));
    SET(key, bytes(call, "message_key"));
    SET(delay_ms, count_of(call, "message_delay"));
    SET_HEADERS();
    return options;
}

static struct myco_outbox_item job_item(const struct call *call)
{
    OPTIONS(myco_outbox_item, {0});
    SET(queue, text(call, "queue"));
    SET(data, bytes(call, "job"));
    SET(id, text(call, "id"));
    SET(key, bytes(call, "job_key"));
    SET(delay_ms, count_of(call, "delay"));
    SET(at_ms, time_of(call));
    SET(priority, (int)number(call, "priority"));
    SET(retries, retries_of(call));
    SET(job_timeout_ms, count_of(call, "job_timeout"));
    SET(backoff_ms, count_of(call, "backoff"));
    SET(successor, text(call, "successor"));
    return options;
}

static void transact(struct call *call)
{
    struct myco_change changes[] = {{.kind = MYCO_CHANGE_GET, .key = KEY},
        {.kind = MYCO_CHANGE_PUT, .key = bytes(call, "target"), .value = VALUE},
        {.kind = MYCO_CHANGE_DEL, .key = bytes(call, "drop")}};
    struct myco_changed changed[ITEMS_MAX] = {0};
    struct myco_outbox_item items[2];
    struct myco_change_options options = change_options(call);
    size_t count = text(call, "drop") ? 3 : 2, item_count = 0;
    if (text(call, "subject")) items[item_count++] = message_item(call);
    if (text(call, "queue")) items[item_count++] = job_item(call);
    CALL_CHANGES(myco_commit_outbox, (call->septum, changes, count, items, item_count, &options));
}

static void discard_outbox(struct call *call)
{
    CALL(myco_outbox_discard, (call->septum, text(call, "target"), NULL), &call->count, ERR);
}

/* ── Scans ── */

static void request_page(struct call *call, struct myco_slice cursor);

/* Returns the cursor of the next page, or ends the call and returns an empty one. */
static struct myco_slice add_page(struct call *call, const struct myco_page *page)
{
    for (size_t i = 0; page->status == 0 && i < page->count; i++) {
        record_item(&call->items, page->items[i].key);
        record_text(&call->items, NULL, page->items[i].value);
        record_number(&call->items, NULL, (int64_t)page->items[i].version);
    }
    if (page->status == 0 && page->cursor.size)
        return myco_bytes(keep_text(page->cursor), page->cursor.size);
    finish_record(call, &call->items, page->status, page->message);
    return myco_str(NULL);
}

static void on_page(const struct myco_page *page, void *call)
{
    struct myco_slice cursor = add_page(call, page);
    if (cursor.size) request_page(call, cursor);
}

static void request_page(struct call *call, struct myco_slice cursor)
{
    struct myco_page page = {0};
    int status;
    OPTIONS(myco_scan_options, MYCO_SCAN_OPTIONS_INIT);
    SET(prefix, bytes(call, "prefix"));
    SET(start, bytes(call, "start"));
    SET(end, bytes(call, "stop"));
    SET(limit, count_of(call, "limit"));
    SET(timeout_ms, TIMEOUT);
    SET(keys_only, text(call, "keys_only"));
    SET(sorted, text(call, "sorted"));
    SET(reverse, text(call, "reverse"));
    SET(cursor, cursor);
#define SCAN_ARGUMENTS                                                                             \
    call->septum, options.prefix, cursor, options.limit, options.keys_only, TIMEOUT
    bool is_simple = lacks(call, "start stop sorted reverse");
    if (call->is_async && is_simple)
        status = USE(myco_scan_async)(SCAN_ARGUMENTS, on_page, call);
    else if (call->is_async)
        status = USE(myco_scan_with_async)(call->septum, &options, on_page, call);
    else if (is_simple)
        status = USE(myco_scan)(SCAN_ARGUMENTS, &page, ERR);
    else
        status = USE(myco_scan_with)(call->septum, &options, &page, ERR);
    if (status)
        on_page(&(struct myco_page){status, .message = call->err.message}, call);
    else if (!call->is_async)
        on_page(&page, call);
    USE(myco_page_release)(&page);
}

static void scan(struct call *call)
{
    record_begin(&call->items);
    record_text(&call->items, "items", myco_str(""));
    request_page(call, myco_str(NULL));
}

static void count_keys(struct call *call)
{
    if (text(call, "prefix"))
        CALL_TIMED(myco_count_prefix, (call->septum, bytes(call, "prefix")), &call->count, ERR);
    else
        CALL_TIMED(myco_count, (call->septum), &call->count, ERR);
}

/* ── Collections ── */

static void finish_elements(struct call *call, int status, struct myco_elements *elements)
{
    struct record record;
    record_begin(&record);
    record_text(&record, "items", myco_str(""));
    for (size_t i = 0; status == 0 && i < elements->count; i++) {
        record_item(&record, elements->items[i].key);
        record_text(&record, NULL, elements->items[i].value);
        record_number(&record, NULL, (int64_t)elements->items[i].score);
    }
    if (strcmp(call->verb, "elements") == 0)
        record_number(&record, "count", (int64_t)elements->total);
    finish_record(call, &record, status, call->err.message);
    USE(myco_elements_release)(elements);
}

static void on_elements(const struct myco_result *result, void *call)
{
    struct myco_elements elements = {0};
    if (result->status)
        on_result(result, call);
    else
        finish_elements(call,
            USE(myco_elements_unpack)(result->value, result->count, &elements, NULL), &elements);
}

/* Sends packed edits or a packed query as a change, as a transaction would. */
static void send_packed(struct call *call, enum myco_change_kind kind, int status)
{
    struct myco_change_options options = change_options(call);
    struct myco_value packed = call->value;
    struct myco_change change = {kind, .key = KEY, .value = {packed.data, packed.size}};
    started(call,
        status ? status : myco_change_async(call->septum, &change, &options, on_elements, call));
    myco_value_release(&packed);
}

static enum myco_edit_kind edit_kind(const struct call *call)
{
    if (is(call, "edit", "drop")) return USE(MYCO_EDIT_DROP);
    if (is(call, "edit", "set")) return USE(MYCO_EDIT_SET);
    if (is(call, "edit", "remove")) return USE(MYCO_EDIT_REMOVE);
    return is(call, "type", "list") ? USE(MYCO_EDIT_INSERT) : USE(MYCO_EDIT_PUT);
}

static void edit(struct call *call)
{
    enum myco_type type = MYCO_TYPE_HASH;
    while (!is(call, "type", USE(myco_type_name)(type))) type++;
    struct myco_change_options options = change_options(call);
    struct myco_edited edited = {0};
    struct myco_edit edits[] = {{.kind = USE(MYCO_EDIT_CLEAR)},
        {edit_kind(call), {bytes(call, "field"), VALUE, (double)number(call, "score")},
            number(call, "place"), 1}};
    size_t count = is(call, "edit", "replace") ? 2 : 1;
#define EDIT_ARGUMENTS call->septum, KEY, type, edits + 2 - count, count, &options
    if (call->is_async && call->form == 0)
        send_packed(call, USE(MYCO_CHANGE_EDIT),
            USE(myco_edits_pack)(type, edits + 2 - count, count, &call->value, ERR));
    else if (call->is_async)
        started(call, USE(myco_edit_async)(EDIT_ARGUMENTS, on_elements, call));
    else
        finish_elements(call, USE(myco_edit)(EDIT_ARGUMENTS, &edited, ERR), &edited.taken);
}

static void elements(struct call *call)
{
    struct myco_change_options call_options = change_options(call);
    struct myco_elements found = {0};
    struct myco_slice field = bytes(call, "field");
    OPTIONS(myco_query, {0});
    SET(keys, field.size ? &field : NULL);
    SET(key_count, field.size ? 1 : 0);
    SET(from, number(call, "from"));
    SET(max, count_of(call, "max"));
    SET(scored, text(call, "low"));
    SET(low, (double)number(call, "low"));
    SET(high, (double)number(call, "high"));
#define QUERY_ARGUMENTS call->septum, KEY, &options, &call_options
    if (call->is_async && call->form == 0)
        send_packed(
            call, USE(MYCO_CHANGE_ELEMENTS), USE(myco_query_pack)(&options, &call->value, ERR));
    else if (call->is_async)
        started(call, USE(myco_elements_async)(QUERY_ARGUMENTS, on_elements, call));
    else
        finish_elements(call, USE(myco_elements)(QUERY_ARGUMENTS, &found, ERR), &found);
}

const struct verb key_verbs[] = {{"septum", septum}, {"septum_delete", septum_delete},
    {"alter", alter}, {"processor", processor}, {"get", get}, {"try_get", try_get},
    {"put", put_or_del}, {"del", put_or_del}, {"incr", incr}, {"append", append}, {"touch", touch},
    {"process", process}, {"expire", change}, {"swap", change}, {"take", change},
    {"invalidate", invalidate}, {"batch", batch}, {"commit", commit}, {"transact", transact},
    {"discard_outbox", discard_outbox}, {"scan", scan}, {"count", count_keys}, {"edit", edit},
    {"elements", elements}, {0}};
