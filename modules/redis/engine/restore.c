/* Builds a key from the items of an RDB value, for RESTORE and for `pulse import`. A command that
 * fails is undone, so the key keeps its former value. */
#include <math.h>

#include "redis/engine/dump.h"
#include "redis/engine/expiry.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/stream_storage.h"
#include "redis/formats/rdb.h"

#define BAD_DATA "ERR Bad data format"
/* The largest element, plus room for its encoding. */
#define RDB_STRING_SIZE_MAX (MYCO_VALUE_SIZE_MAX + 1024 * 1024)
#define WORK_UNITS_PER_ITEM 20
#define ITEM_OVERHEAD       32 /* bytes counted for each item, besides its strings */

struct value_builder {
    struct redis_call *call;
    struct myco_slice key;
    enum myco_type type;
    uint64_t element_count; /* including the elements that the key already had */
    size_t total_bytes;
    bool has_items;
    struct myco_buf edits;
    struct stream stream;
    struct myco_buf fields; /* an array of slices */
};

/* ── Items ── Functions return false after an error reply, or if the run cannot continue. */

static bool begin_value(struct value_builder *builder, enum myco_type type)
{
    const struct myco_container *container;
    builder->type = type;
    if (type == MYCO_TYPE_STRING) return true;
    if (type == MYCO_TYPE_STREAM) return stream_open(builder->call, builder->key, &builder->stream);
    if (!redis_lookup_container(builder->call, builder->key, type, &container)) return false;
    builder->element_count = redis_count(container);
    myco_edits_begin(&builder->edits, type);
    return true;
}

static bool put_string(const struct value_builder *builder, struct myco_slice value)
{
    struct redis_run *run = builder->call->run;
    char *value_copy = redis_alloc(run, value.size);
    return value_copy && redis_metered_copy(run, value_copy, value.data, value.size) &&
           redis_put(builder->call, builder->key, myco_bytes(value_copy, value.size),
               redis_default_expiry(run));
}

static bool add_element(struct value_builder *builder, const struct rdb_item *item)
{
    const struct redis_call *call = builder->call;
    struct myco_buf *edits = &builder->edits;
    if (item->kind != RDB_ITEM_ELEMENT) return redis_reject(call, BAD_DATA);
    switch (builder->type) {
    case MYCO_TYPE_LIST:
        if (item->number < builder->element_count) return true; /* Already added before a retry. */
        if (item->number > builder->element_count) return redis_reject(call, BAD_DATA);
        myco_edit_insert(edits, -1, item->value);
        break;
    case MYCO_TYPE_SORTED:
        if (isnan(item->score)) return redis_reject(call, BAD_DATA);
        redis_put_score(edits, item->name, item->score);
        break;
    case MYCO_TYPE_HASH: {
        uint64_t lead_ms = item->number ? redis_clock_lead_ms(call->run) : 0;
        if (item->number > INT64_MAX - lead_ms) return redis_reject(call, BAD_DATA);
        if (redis_is_past(call->run, item->number + lead_ms)) return true;
        if (item->number && !redis_require_field_ttl_feature(call)) return false;
        myco_edit_put_expiring(
            edits, &(struct myco__element){item->name, item->value}, item->number + lead_ms);
        break;
    }
    case MYCO_TYPE_SET: myco_edit_put(edits, &(struct myco__element){.key = item->name}); break;
    default: return put_string(builder, item->value);
    }
    builder->element_count++;
    return true;
}

static bool add_entry(struct value_builder *builder, struct stream_id id, struct myco_slice encoded)
{
    struct myco_reader in = myco_reader(encoded.data, encoded.size);
    uint32_t field_count = 0;
    myco_buf_clear(&builder->fields);
    for (; myco_read_left(&in) && !in.failed; field_count++) {
        struct myco_slice field = myco_read_slice(&in);
        myco_buf_bytes(&builder->fields, &field, sizeof field);
    }
    if (in.failed || !field_count || field_count % 2) return redis_reject(builder->call, BAD_DATA);
    if (builder->fields.failed)
        builder->call->run->status = MYCO_ENOMEM;
    else
        stream_put_entry(&builder->stream, id, (const void *)builder->fields.data, field_count);
    return !builder->call->run->status;
}

static bool add_stream_item(struct value_builder *builder, const struct rdb_item *item)
{
    struct stream *stream = &builder->stream;
    struct stream_id id = {item->id.ms, item->id.sequence};
    int64_t time_ms = (int64_t)item->time_ms, number = (int64_t)item->number;
    switch (item->kind) {
    case RDB_ITEM_ENTRY: return add_entry(builder, id, item->value);
    case RDB_ITEM_COUNTERS:
        stream->last_id = id;
        stream->max_deleted = (struct stream_id){item->deleted.ms, item->deleted.sequence};
        stream->added = item->number;
        stream_put_metadata(stream);
        return true;
    case RDB_ITEM_GROUP:
        stream_put_group(stream, &(struct stream_group){item->group, id, number});
        return true;
    case RDB_ITEM_CONSUMER:
        stream_put_consumer(
            stream, &(struct stream_consumer){item->group, item->name, time_ms, number});
        return true;
    case RDB_ITEM_PENDING:
        stream_put_pending(
            stream, &(struct stream_pending_entry){item->group, item->name, id, time_ms, number});
        return true;
    default: return redis_reject(builder->call, BAD_DATA);
    }
}

/* Adds an item, but limits the total size: a small compressed payload can describe a huge value. */
static bool add_item(struct value_builder *builder, const struct rdb_item *item)
{
    size_t item_size = item->name.size + item->value.size + item->group.size;
    builder->has_items = true;
    builder->total_bytes += ITEM_OVERHEAD + item_size;
    if (builder->total_bytes > MYCO_LARGE_WRITE_SIZE_MAX)
        return redis_reject(builder->call, "ERR the restored value would be larger than 1 GiB");
    if (!redis_charge_bytes(builder->call->run, WORK_UNITS_PER_ITEM, item_size)) return false;
    return builder->type == MYCO_TYPE_STREAM ? add_stream_item(builder, item)
                                             : add_element(builder, item);
}

static bool save_value(struct value_builder *builder, bool rejects_duplicates)
{
    const struct myco_container *container;
    if (builder->type == MYCO_TYPE_STREAM) return stream_apply_edits(&builder->stream);
    if (!builder->element_count) return true;
    if (!redis_apply_edits(builder->call, builder->key, &builder->edits, &container)) return false;
    return !rejects_duplicates || redis_count(container) == builder->element_count ||
           redis_reject(builder->call, BAD_DATA);
}

static bool set_expiry(const struct value_builder *builder, uint64_t expires_ms)
{
    struct redis_entry entry;
    return !expires_ms || !redis_lookup(builder->call->run, builder->key, &entry) ||
           redis_set_expiry(builder->call, builder->key, &entry, expires_ms);
}

static void finish_restore(struct value_builder *builder, bool succeeded)
{
    myco_buf_free(&builder->edits);
    myco_buf_free(&builder->fields);
    stream_close(&builder->stream);
    if (succeeded)
        myco_resp_text(builder->call->out, "OK");
    else
        redis_rollback_command(builder->call->run);
}

struct restore_options {
    bool replaces, is_absolute;
    int64_t idle_s, frequency; /* -1 if not given */
};

static bool read_restore_options(const struct redis_call *call, struct restore_options *options)
{
    *options = (struct restore_options){.idle_s = -1, .frequency = -1};
    for (uint32_t i = 4; i < call->argc; i++) {
        struct myco_slice word = call->arguments[i];
        bool has_next = i + 1 < call->argc;
        if (redis_is_word(word, "replace")) {
            options->replaces = true;
        } else if (redis_is_word(word, "absttl")) {
            options->is_absolute = true;
        } else if (has_next && options->frequency < 0 && redis_is_word(word, "idletime")) {
            if (!redis_parse_int(call, ++i, &options->idle_s)) return false;
            if (options->idle_s < 0)
                return redis_reject(call, "ERR Invalid IDLETIME value, must be >= 0");
        } else if (has_next && options->idle_s < 0 && redis_is_word(word, "freq")) {
            if (!redis_parse_int(call, ++i, &options->frequency)) return false;
            if (options->frequency < 0 || options->frequency > UINT8_MAX)
                return redis_reject(call, "ERR Invalid FREQ value, must be >= 0 and <= 255");
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    return true;
}

static bool read_ttl(const struct redis_call *call, bool is_absolute, uint64_t *expires_ms)
{
    int64_t ttl_ms;
    *expires_ms = 0;
    if (!redis_parse_int(call, 2, &ttl_ms)) return false;
    if (ttl_ms < 0) return redis_reject(call, "ERR Invalid TTL value, must be >= 0");
    return !ttl_ms || redis_read_time(call, 2, is_absolute ? REDIS_ABSOLUTE : 0, true, expires_ms);
}

static bool read_dump_items(
    struct value_builder *builder, struct rdb_reader *reader, struct myco_slice body)
{
    const struct redis_call *call = builder->call;
    struct rdb_item item;
    for (bool ok = true; ok;) {
        size_t size_before = body.size;
        int rc = rdb_read_next_item(reader, &body, &item);
        if (!redis_charge(call->run, 2 + (size_before - body.size) / 4)) return false;
        if (rc == MYCO_EBUSY || rc == MYCO_ECORRUPT) return redis_reject(call, BAD_DATA);
        if (rc || item.kind == RDB_ITEM_UNSUPPORTED) {
            struct myco_slice reason = rc ? myco_str(rdb_reader_error(reader)) : item.value;
            myco_resp_error(call->out, BAD_DATA ": %.*s", REDIS_PRINT_ARGS(reason));
            return false;
        }
        if (item.kind == RDB_ITEM_KEY_END)
            return (builder->has_items && !body.size) || redis_reject(call, BAD_DATA);
        if (item.kind == RDB_ITEM_KEY)
            ok = begin_value(builder, item.type);
        else if (item.kind != RDB_ITEM_NONE)
            ok = add_item(builder, &item);
    }
    return false;
}

static bool read_payload(struct value_builder *builder, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    struct myco_slice body =
        myco_read_bytes(&in, payload.size > RDB_TRAILER_SIZE ? payload.size - RDB_TRAILER_SIZE : 0);
    unsigned version = myco_read_u16(&in);
    uint64_t crc = myco_read_u64(&in);
    if (in.failed || !rdb_version_supported(version) ||
        crc != redis_dump_payload_crc(
                   builder->call->run, myco_bytes(payload.data, payload.size - sizeof crc)))
        return redis_reject(builder->call, "ERR DUMP payload version or checksum are wrong");
    struct rdb_reader *reader = rdb_payload_reader_new(version, RDB_STRING_SIZE_MAX);
    bool ok = read_dump_items(builder, reader, body);
    rdb_reader_free(reader);
    return ok;
}

/* RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency] */
void redis_do_restore(struct redis_call *call)
{
    struct value_builder builder = {.call = call, .key = call->arguments[1]};
    struct redis_run *run = call->run;
    struct redis_entry entry;
    struct restore_options options;
    uint64_t expires_ms;
    if (!read_restore_options(call, &options)) return;
    bool exists = redis_lookup(run, builder.key, &entry);
    if (exists && !options.replaces) {
        myco_resp_error(call->out, "BUSYKEY Target key name already exists.");
        return;
    }
    if (!read_ttl(call, options.is_absolute, &expires_ms)) return;
    if (exists) redis_del(run, builder.key);
    if (options.idle_s >= 0 || options.frequency >= 0)
        redis_core.add_key_usage(&run->commit_effects, run->shard.septum, builder.key,
            options.idle_s, options.frequency);
    finish_restore(&builder, read_payload(&builder, call->arguments[3]) &&
                                 save_value(&builder, true) && set_expiry(&builder, expires_ms));
    if (!exists && redis_is_past(run, expires_ms)) redis_rollback_command(run);
}

static bool add_part(struct value_builder *builder, int64_t type, struct myco_slice items)
{
    struct myco_reader in = myco_reader(items.data, items.size);
    struct rdb_item item;
    if (type < 0 || type > MYCO_TYPE_STREAM) return redis_reject(builder->call, BAD_DATA);
    bool ok = begin_value(builder, (enum myco_type)type);
    while (ok && myco_read_left(&in))
        ok = rdb_item_decode(&in, &item) ? add_item(builder, &item)
                                         : redis_reject(builder->call, BAD_DATA);
    return ok;
}

/* restorepart KEY EXPIRY TYPE MODE ITEMS: imports one part of a large value. MODE is an
 * rdb_part_mode. Only the last part has an expiry. Retrying the latest parts is idempotent. */
void redis_do_restorepart(struct redis_call *call)
{
    struct value_builder builder = {.call = call, .key = call->arguments[1]};
    struct redis_entry entry;
    int64_t type, mode;
    uint64_t expires_ms;
    if (!read_ttl(call, true, &expires_ms) || !redis_parse_int(call, 3, &type) ||
        !redis_parse_int(call, 4, &mode))
        return;
    bool exists = redis_lookup(call->run, builder.key, &entry);
    if (!exists && redis_is_past(call->run, expires_ms)) {
        myco_resp_text(call->out, "OK");
        return;
    }
    if (!exists && mode == RDB_PART_EXTENDS) {
        myco_resp_error(
            call->out, "ERR the key was deleted or evicted while it was being imported");
        return;
    }
    if (exists && mode == RDB_PART_REPLACES) redis_del(call->run, builder.key);
    finish_restore(&builder, add_part(&builder, type, call->arguments[5]) &&
                                 save_value(&builder, false) && set_expiry(&builder, expires_ms));
}
