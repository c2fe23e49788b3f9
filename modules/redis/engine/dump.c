/* Serializes a key in Redis' format, for DUMP and for `pulse export`. */
#include "redis/engine/dump.h"

#include "platform/bytes.h"
#include "redis/engine/expiry.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/stream_storage.h"
#include "redis/engine/string_value.h"
#include "redis/formats/rdb.h"

#define YIELD_STEP_BYTES          (64u * 1024) /* bytes between two chances to yield */
#define EXPORT_PART_BYTES         (1024u * 1024)
#define ELEMENT_COST              10
#define REDIS_FIELD_EXPIRY_MS_MAX ((UINT64_C(1) << 48) - 1)

struct dump_state {
    struct redis_run *run;
    struct redis_entry entry;
    struct rdb_target target;
    const char *problem; /* why the target cannot hold the key, or NULL */
    enum rdb_type_or_opcode code;
    struct myco_buf out;
    uint64_t index, end;  /* the range of elements that remain to be written */
    size_t part_size;     /* No further elements are written after this many bytes. */
    size_t step_end_size; /* the size of `out` at which the current piece of work stops */
    struct stream stream;
    struct rdb_entry_writer entry_writer;
    struct myco_buf fields;
};

uint64_t redis_dump_payload_crc(struct redis_run *run, struct myco_slice bytes)
{
    uint64_t crc = 0;
    for (size_t at = 0, size; at < bytes.size; at += size) {
        size = bytes.size - at < YIELD_STEP_BYTES ? bytes.size - at : YIELD_STEP_BYTES;
        crc = rdb_crc(crc, myco_bytes((const char *)bytes.data + at, size));
        if (!redis_charge(run, size / 4)) break;
    }
    return crc;
}

static bool can_write(const struct dump_state *dump, enum rdb_type_or_opcode code)
{
    return rdb_min_version(code) <= dump->target.version;
}

static void write_stream_entry(struct dump_state *dump, const struct myco__element *entry)
{
    struct myco_reader key = myco_reader(entry->key.data, entry->key.size);
    struct myco_reader in = myco_reader(entry->value.data, entry->value.size);
    struct myco__element field;
    myco_read_u8(&key);
    struct rdb_id id = {.ms = __builtin_bswap64(myco_read_u64(&key))};
    id.sequence = __builtin_bswap64(myco_read_u64(&key));
    myco_buf_clear(&dump->fields);
    while (myco_element_read(&in, &field)) {
        myco_buf_slice(&dump->fields, field.key);
        myco_buf_slice(&dump->fields, field.value);
    }
    dump->out.failed |= dump->fields.failed;
    rdb_entries_add(&dump->entry_writer, id, myco_buf_unchecked_slice(&dump->fields));
}

/* Redis stores a field's expiry time relative to the earliest one, with 0 for none. */
static void write_field_expiry_delta(struct dump_state *dump, struct myco_slice field)
{
    const struct myco_container *hash = dump->entry.container;
    uint64_t expires_ms = myco_hash_field_expiry(hash, field);
    if (expires_ms > REDIS_FIELD_EXPIRY_MS_MAX) dump->problem = "FARTTL";
    rdb_write_length(&dump->out, expires_ms ? expires_ms - myco_hash_next_expiry(hash) + 1 : 0);
}

static bool write_element(const struct myco__element *element, void *data)
{
    struct dump_state *dump = data;
    struct myco_buf *out = &dump->out;
    enum myco_type type = dump->entry.container->type;
    if (dump->code == RDB_HASH_TTL) write_field_expiry_delta(dump, element->key);
    if (type == MYCO_TYPE_STREAM)
        write_stream_entry(dump, element);
    else
        rdb_write_string(out, type == MYCO_TYPE_LIST ? element->value : element->key);
    if (type == MYCO_TYPE_SORTED) rdb_write_score(out, myco_score_decode(element->value));
    if (type == MYCO_TYPE_HASH) rdb_write_string(out, element->value);
    if (dump->code == RDB_HASH_TTL_VALKEY) {
        uint64_t expires_ms = myco_hash_field_expiry(dump->entry.container, element->key);
        myco_buf_u64(out, expires_ms ? expires_ms - redis_clock_lead_ms(dump->run) : UINT64_MAX);
    }
    return ++dump->index < dump->end && out->size < dump->step_end_size && !out->failed;
}

static bool has_more_elements(const struct dump_state *dump)
{
    return dump->index < dump->end && !dump->out.failed && !dump->run->status;
}

/* Writes one part's elements in steps. Never yields within a step, as that would invalidate stream
 * entries. */
static void write_elements(struct dump_state *dump, uint64_t count)
{
    size_t part_start = dump->out.size;
    dump->end = count;
    redis_check_work_budget_for(dump->run, (count - dump->index) * ELEMENT_COST);
    while (has_more_elements(dump) && dump->out.size - part_start < dump->part_size) {
        uint64_t first = dump->index;
        size_t start = dump->out.size;
        dump->step_end_size = start + YIELD_STEP_BYTES;
        redis_each_element(dump->entry.container, first, write_element, dump);
        redis_charge_bytes(dump->run, (dump->index - first) * ELEMENT_COST, dump->out.size - start);
    }
}

static struct rdb_id to_rdb_id(struct stream_id id)
{
    return (struct rdb_id){id.ms, id.sequence};
}

static void write_counted(struct dump_state *dump, struct stream_span span,
    void (*write)(struct dump_state *dump, uint64_t index))
{
    rdb_write_length(&dump->out, span.end - span.from);
    for (; span.from < span.end && stream_charge(&dump->stream, 3); span.from++)
        write(dump, span.from);
}

static void write_owned_id(struct dump_state *dump, uint64_t index)
{
    rdb_write_raw_stream_id(&dump->out, to_rdb_id(stream_id_at(&dump->stream, index)));
}

static void write_pending_entry(struct dump_state *dump, uint64_t index)
{
    struct stream_pending_entry pending = stream_pending_entry_at(&dump->stream, index);
    rdb_write_raw_stream_id(&dump->out, to_rdb_id(pending.id));
    myco_buf_u64(&dump->out, (uint64_t)pending.delivered_ms);
    rdb_write_length(&dump->out, (uint64_t)pending.deliveries);
}

static void write_consumer(struct dump_state *dump, uint64_t index)
{
    struct stream *stream = &dump->stream;
    struct stream_consumer consumer = stream_consumer_at(stream, index);
    rdb_write_string(&dump->out, consumer.name);
    myco_buf_u64(&dump->out, (uint64_t)consumer.seen_ms);
    if (dump->code == RDB_STREAM_ACTIVITY) myco_buf_u64(&dump->out, (uint64_t)consumer.active_ms);
    write_counted(dump, stream_all_pending(stream, consumer.group, &consumer.name), write_owned_id);
}

static void write_group(struct dump_state *dump, uint64_t index)
{
    struct stream *stream = &dump->stream;
    struct stream_group group = stream_group_at(stream, index);
    rdb_write_string(&dump->out, group.name);
    rdb_write_id(&dump->out, to_rdb_id(group.last_id));
    if (dump->code != RDB_STREAM) rdb_write_length(&dump->out, (uint64_t)group.entries_read);
    write_counted(dump, stream_all_pending(stream, group.name, NULL), write_pending_entry);
    write_counted(dump, stream_consumers_span(stream, group.name), write_consumer);
}

static bool has_consumers(struct stream *stream)
{
    struct stream_span groups = stream_groups_span(stream);
    for (; groups.from < groups.end && stream_charge(stream, 3); groups.from++) {
        struct stream_span consumers =
            stream_consumers_span(stream, stream_group_at(stream, groups.from).name);
        if (consumers.from < consumers.end) return true;
    }
    return false;
}

/* Writes one part's entries, and returns the number of nodes that they make up. */
static uint32_t write_nodes(struct dump_state *dump)
{
    rdb_entries_begin(&dump->entry_writer, &dump->out, dump->target);
    write_elements(dump, dump->stream.length);
    myco_buf_free(&dump->fields);
    return rdb_entries_end(&dump->entry_writer);
}

/* The number of all nodes comes first, so this also encodes the later parts, and discards them. */
static void write_first_nodes(struct dump_state *dump)
{
    size_t count_offset = dump->out.size + 1;
    rdb_write_length(&dump->out, UINT32_MAX); /* a tag, and four bytes for the number */
    uint32_t count = write_nodes(dump);
    uint64_t next_index = dump->index;
    for (size_t size = dump->out.size; has_more_elements(dump); dump->out.size = size)
        count += write_nodes(dump);
    dump->index = next_index;
    uint32_t count_be = myco_be32(count);
    if (!dump->out.failed) memcpy(dump->out.data + count_offset, &count_be, sizeof count_be);
}

static void write_stream(struct dump_state *dump)
{
    struct stream *stream = &dump->stream;
    if (can_write(dump, RDB_STREAM_ACTIVITY) && has_consumers(stream))
        dump->code = RDB_STREAM_ACTIVITY;
    if (dump->index)
        write_nodes(dump);
    else
        write_first_nodes(dump);
    if (dump->index < dump->end) return;
    rdb_write_length(&dump->out, stream->length);
    rdb_write_id(&dump->out, to_rdb_id(stream->last_id));
    if (dump->code != RDB_STREAM) {
        rdb_write_id(&dump->out, to_rdb_id(stream_first_id(stream)));
        rdb_write_id(&dump->out, to_rdb_id(stream->max_deleted));
        rdb_write_length(&dump->out, stream->added);
    }
    write_counted(dump, stream_groups_span(stream), write_group);
}

/* Returns false if the key is missing (after a null reply), or if execution must stop. */
static bool look_up_key_to_dump(struct redis_call *call, struct dump_state *dump)
{
    *dump =
        (struct dump_state){.run = call->run, .target = RDB_TARGET_NEWEST, .part_size = SIZE_MAX};
    if (redis_lookup(call->run, call->arguments[1], &dump->entry))
        return redis_string_flatten(call->run, &dump->entry) &&
               redis_hide_expired_fields(call->run, &dump->entry.container);
    myco_resp_null(call->out, call->run->resp_version);
    return false;
}

/* Writes an RDB type byte and the value, or the value's next part. The byte is set last, as
 * encoding may change the type. */
static void write_typed_value(
    struct redis_call *call, struct dump_state *dump, const struct myco_slice *key)
{
    static const enum rdb_type_or_opcode codes[] = {[MYCO_TYPE_HASH] = RDB_HASH,
        [MYCO_TYPE_LIST] = RDB_LIST,
        [MYCO_TYPE_SET] = RDB_SET,
        [MYCO_TYPE_SORTED] = RDB_SORTED,
        [MYCO_TYPE_STREAM] = RDB_STREAM_COUNTERS};
    const struct myco_container *container = dump->entry.container;
    size_t code_offset = dump->out.size;
    bool is_first_part = dump->index == 0;
    dump->code = container ? codes[container->type] : RDB_STRING;
    if (!can_write(dump, dump->code)) dump->code = RDB_STREAM;
    if (myco_hash_has_expiry(container))
        dump->code = can_write(dump, RDB_HASH_TTL_VALKEY) ? RDB_HASH_TTL_VALKEY : RDB_HASH_TTL;
    if (!can_write(dump, dump->code)) dump->problem = "FIELDTTL";
    if (is_first_part) {
        myco_buf_u8(&dump->out, 0);
        if (key) rdb_write_string(&dump->out, *key);
        if (dump->code == RDB_HASH_TTL)
            myco_buf_u64(
                &dump->out, myco_hash_next_expiry(container) - redis_clock_lead_ms(dump->run));
    }
    if (!container) {
        rdb_write_string(&dump->out, dump->entry.value);
    } else if (container->type == MYCO_TYPE_STREAM) {
        stream_open_read_only(call, container, &dump->stream);
        write_stream(dump);
        stream_close(&dump->stream);
    } else {
        if (is_first_part) rdb_write_length(&dump->out, container->element_count);
        write_elements(dump, container->element_count);
    }
    if (is_first_part && !dump->out.failed) dump->out.data[code_offset] = (uint8_t)dump->code;
}

static void reply_and_close(struct redis_call *call, struct dump_state *dump)
{
    myco_buf_printf(call->out, "$%zu\r\n", dump->out.size);
    myco_buf_bytes(&dump->out, "\r\n", 2);
    redis_metered_append(call->run, call->out, &dump->out);
    myco_buf_free(&dump->out);
}

void redis_do_dump(struct redis_call *call)
{
    struct dump_state dump;
    if (!look_up_key_to_dump(call, &dump)) return;
    write_typed_value(call, &dump, NULL);
    myco_buf_u16(&dump.out, (uint16_t)rdb_min_version(dump.code));
    myco_buf_u64(&dump.out, redis_dump_payload_crc(call->run, myco_buf_unchecked_slice(&dump.out)));
    reply_and_close(call, &dump);
}

static void write_record(struct redis_call *call, struct dump_state *dump, struct myco_slice key)
{
    if (dump->entry.expires_ms && dump->index == 0) {
        myco_buf_u8(&dump->out, RDB_OP_EXPIRY_MS);
        myco_buf_u64(&dump->out, dump->entry.expires_ms - redis_clock_lead_ms(dump->run));
    }
    write_typed_value(call, dump, &key);
}

unsigned redis_dump_item(struct redis_call *call, const struct myco_table_item *item,
    struct rdb_target target, uint64_t *position)
{
    struct redis_run *run = call->run;
    struct myco_buf plain = {0};
    struct dump_state dump = {.run = run,
        .target = target,
        .index = *position,
        .part_size = EXPORT_PART_BYTES,
        .entry = {item->value, item->container, .expires_ms = item->expires_ms}};
    if (!item->container && run->septum->options.is_compressed)
        run->status =
            redis_core.decompress(&run->septum->options, item->value, &plain, &dump.entry.value);
    if (redis_charge(run, ELEMENT_COST) && redis_string_flatten(run, &dump.entry) &&
        redis_hide_expired_fields(run, &dump.entry.container)) {
        write_record(call, &dump, item->key);
        redis_metered_append(run, call->out, &dump.out);
    }
    myco_buf_free(&plain);
    myco_buf_free(&dump.out);
    if (!run->status) *position = dump.index < dump.end ? dump.index : 0;
    if (!dump.problem || run->status) return rdb_min_version(dump.code);
    myco_buf_clear(call->out);
    myco_buf_printf(call->out, "-%s ", dump.problem);
    myco_buf_bytes(call->out, item->key.data, item->key.size);
    return 0;
}

/* dumprecord KEY: replies with the RDB version that the key needs (1 byte), and its RDB record.
 * Only nodes of earlier releases send it. */
void redis_do_dumprecord(struct redis_call *call)
{
    struct dump_state dump;
    if (!look_up_key_to_dump(call, &dump)) return;
    myco_buf_u8(&dump.out, 0);
    write_record(call, &dump, call->arguments[1]);
    if (!dump.out.failed) dump.out.data[0] = (uint8_t)rdb_min_version(dump.code);
    reply_and_close(call, &dump);
}
