/* See event_log.h. Event n is stored in ring[n % capacity], overwriting the oldest. A reader that
 * falls behind skips to the oldest retained event. An event is one immutable allocation: the
 * struct, then its subject, text and fields. It is reference-counted, so that it stays valid during
 * a callback even if the ring drops it. */
#include "core/common/event_log.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "consensus/state/policy_msgpack.h"
#include "env/env.h"

struct stored_event {
    unsigned refcount;
    struct myco_event view;
};

struct event_follower {
    struct myco_list link;
    struct myco_event_log *event_log;
    uint64_t next_sequence;
    myco_event_cb cb;
    void *data;
};

struct myco_event_log {
    struct myco_env *env;
    struct stored_event **ring;
    uint32_t capacity, follower_count;
    uint64_t first, last; /* The retained event numbers. Empty if first > last. */
    struct myco_list followers;
    struct myco_deferred deferred_delivery;
};

static const struct {
    const char *name, *subsystem;
    int level, metric;
} event_kinds[] = {
#define X(symbol, kind, at, from, counter)                                                         \
    {.name = kind, .subsystem = from, .level = MYCO_LOG_##at, .metric = MYCO_METRIC_##counter},
    MYCO_EVENT_KINDS(X)
#undef X
};

struct myco_event_log *event_log_new(struct myco_env *env, uint32_t events_max)
{
    struct myco_event_log *event_log = myco_alloc(sizeof *event_log);
    event_log->env = env;
    event_log->capacity = events_max ? events_max : MYCO_EVENT_CAPACITY_DEFAULT;
    event_log->ring = myco_alloc(event_log->capacity * sizeof(struct stored_event *));
    event_log->first = 1;
    myco_list_init(&event_log->followers);
    return event_log;
}

static void event_release(struct stored_event *event)
{
    if (event && --event->refcount == 0) myco_free(event);
}

void event_log_free(struct myco_event_log *event_log)
{
    if (!event_log) return;
    myco_defer_cancel(&event_log->deferred_delivery);
    MYCO_LIST_EACH_OF (struct event_follower, follower, &event_log->followers, link)
        myco_free(follower);
    for (uint32_t i = 0; i < event_log->capacity; i++) event_release(event_log->ring[i]);
    myco_free(event_log->ring);
    myco_free(event_log);
}

struct event_builder event_builder(enum myco_event_kind kind, const char *subject)
{
    return (struct event_builder){.kind = kind, .subject = subject};
}

void event_add_text(struct event_builder *builder, const char *key, const char *text)
{
    if (builder->field_count == EVENT_FIELDS_MAX) return;
    builder->fields[builder->field_count++] = (struct event_field){key, text ? text : "", 0};
}

void event_add_number(struct event_builder *builder, const char *key, uint64_t number)
{
    if (builder->field_count == EVENT_FIELDS_MAX) return;
    builder->fields[builder->field_count++] = (struct event_field){key, NULL, number};
}

static void pack_fields(const struct event_builder *builder, struct myco_buf *out)
{
    msgpack_packer pack;
    myco_pack_init(&pack, out);
    msgpack_pack_map(&pack, builder->field_count);
    for (unsigned i = 0; i < builder->field_count; i++) {
        const struct event_field *field = &builder->fields[i];
        if (field->text)
            myco_pack_key_str(&pack, field->key, field->text);
        else
            myco_pack_key_u64(&pack, field->key, field->number);
    }
}

static char *append_with_nul(char **cursor, const void *bytes, size_t size)
{
    char *start = *cursor;
    if (size) memcpy(start, bytes, size);
    start[size] = 0;
    *cursor += size + 1;
    return start;
}

static struct stored_event *make_event(
    struct myco_event_log *event_log, const struct event_builder *builder, const char *text)
{
    struct myco_buf fields = {0};
    pack_fields(builder, &fields);
    size_t subject_size = strlen(builder->subject), text_size = strlen(text);
    struct stored_event *event =
        myco_alloc(sizeof *event + subject_size + text_size + fields.size + 3);
    char *cursor = (char *)(event + 1);
    event->refcount = 1;
    event->view = (struct myco_event){.sequence = event_log->last + 1,
        .time_ms = event_log->env->ops->wall_ms(event_log->env),
        .kind = event_kinds[builder->kind].name,
        .subject = append_with_nul(&cursor, builder->subject, subject_size),
        .text = append_with_nul(&cursor, text, text_size),
        .fields = {append_with_nul(&cursor, fields.data, fields.size), fields.size}};
    myco_buf_free(&fields);
    return event;
}

static void deliver_events(void *data);

static void store_event(struct myco_event_log *event_log, struct stored_event *event)
{
    struct stored_event **slot = &event_log->ring[event->view.sequence % event_log->capacity];
    event_release(*slot);
    *slot = event;
    event_log->last = event->view.sequence;
    if (event_log->last - event_log->first >= event_log->capacity)
        event_log->first = event_log->last - event_log->capacity + 1;
    if (!myco_list_empty(&event_log->followers))
        myco_defer(event_log->env, &event_log->deferred_delivery, deliver_events, event_log);
}

void event_log_emit(
    struct myco_event_log *event_log, const struct event_builder *builder, const char *format, ...)
{
    char text[EVENT_TEXT_MAX + 1];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    struct stored_event *event = make_event(event_log, builder, text);
    MYCO_LOG_AT(event_log->env->log, event_kinds[builder->kind].level,
        event_kinds[builder->kind].subsystem, text, "event=%s number=%llu",
        event_kinds[builder->kind].name, (unsigned long long)event->view.sequence);
    __atomic_fetch_add(
        &event_log->env->metrics->values[event_kinds[builder->kind].metric], 1, __ATOMIC_RELAXED);
    store_event(event_log, event);
}

static void pack_event(msgpack_packer *pack, const struct myco_event *event)
{
    msgpack_pack_map(pack, 6);
    myco_pack_key_u64(pack, "sequence", event->sequence);
    myco_pack_key_u64(pack, "time_ms", event->time_ms);
    myco_pack_key_str(pack, "kind", event->kind);
    myco_pack_key_str(pack, "subject", event->subject);
    myco_pack_key_str(pack, "text", event->text);
    myco_pack_str(pack, "fields");
    /* `fields` is already MessagePack, so this appends its bytes unchanged. */
    msgpack_pack_str_body(pack, event->fields.data, event->fields.size);
}

void event_log_pack(const struct myco_event_log *event_log, msgpack_packer *pack)
{
    msgpack_pack_array(pack, event_log->last + 1 - event_log->first);
    for (uint64_t number = event_log->first; number <= event_log->last; number++)
        pack_event(pack, &event_log->ring[number % event_log->capacity]->view);
}

static struct event_follower *find_lagging_follower(
    const struct myco_event_log *event_log, uint64_t last)
{
    MYCO_LIST_EACH_OF (struct event_follower, follower, &event_log->followers, link)
        if (follower->next_sequence <= last) return follower;
    return NULL;
}

/* Delivers the current events. Those that a callback emits wait for a later loop iteration. */
static void deliver_events(void *data)
{
    struct myco_event_log *event_log = data;
    struct event_follower *follower;
    for (uint64_t last = event_log->last; (follower = find_lagging_follower(event_log, last));) {
        if (follower->next_sequence < event_log->first) follower->next_sequence = event_log->first;
        struct stored_event *event =
            event_log->ring[follower->next_sequence++ % event_log->capacity];
        event->refcount++;
        follower->cb(&event->view, follower->data);
        event_release(event);
    }
}

struct event_follower *event_log_follow(
    struct myco_event_log *event_log, uint64_t from, myco_event_cb cb, void *data)
{
    if (event_log->follower_count == EVENT_FOLLOWERS_MAX) return NULL;
    struct event_follower *follower = myco_alloc(sizeof *follower);
    *follower = (struct event_follower){
        .event_log = event_log, .next_sequence = from ? from : 1, .cb = cb, .data = data};
    if (follower->next_sequence > event_log->last) follower->next_sequence = event_log->last + 1;
    event_log->follower_count++;
    myco_list_append(&event_log->followers, &follower->link);
    myco_defer(event_log->env, &event_log->deferred_delivery, deliver_events, event_log);
    return follower;
}

void event_log_unfollow(struct event_follower *follower)
{
    if (!follower) return;
    follower->event_log->follower_count--;
    myco_list_remove(&follower->link);
    myco_free(follower);
}
