/* Messages appended at the end of a partition, in one record of its log.
 *
 * Who numbers its messages itself, a producer, has a mark: the number of its last one here. It lies
 * in the partition's table, and goes into the log in the same record as the messages, so every
 * later primary knows it, and so does a cluster that comes back from its object store. What is sent
 * again, after a lost answer or after weeks, is not above the mark, and left out. */
#include <string.h>

#include "base/parse_units.h"
#include "consensus/state/policy_docs.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"

static const struct myco_fence no_fence = {NULL, 0};

struct message {
    struct myco_slice subject, key, headers, data;
    uint64_t number; /* of a producer */
};

/* One message, or several that are together: their id is that of the first. */
struct append {
    uint64_t publisher, if_next;
    struct myco_slice id;
    struct myco_slice producer; /* of messages that it numbered; empty: nobody did */
    uint64_t after, upto;       /* what came before them, and what its mark is to be */
    uint32_t count;
    struct message one, *messages;
};

static bool fits(const struct append *ask, const struct message *message)
{
    return message->subject.size <= MYCO_ENTRY_TEXT_MAX && ask->id.size <= MYCO_ENTRY_TEXT_MAX &&
           message->key.size <= MYCO_ENTRY_TEXT_MAX &&
           message->headers.size <= MYCO_ENTRY_HEADERS_MAX;
}

static bool read_one(struct myco_reader *in, struct myco_slice key, struct append *ask)
{
    ask->count = 1;
    ask->messages = &ask->one;
    ask->publisher = myco_read_u64(in);
    ask->if_next = myco_read_u64(in);
    ask->one.subject = myco_read_slice(in);
    ask->one.key = key;
    ask->id = myco_read_slice(in);
    ask->one.headers = myco_read_slice(in);
    ask->one.data = myco_read_bytes(in, myco_read_left(in));
    return !in->bad && fits(ask, &ask->one);
}

/* ask->messages is given. */
static bool read_many(struct myco_reader *in, struct myco_slice key, struct append *ask)
{
    ask->publisher = myco_read_u64(in);
    ask->if_next = myco_read_u64(in);
    ask->id = myco_read_slice(in);
    ask->count = myco_read_u32(in);
    if (in->bad || !ask->count || ask->count > MYCO_GROUP_MAX) return false;
    ask->messages = myco_alloc(ask->count * sizeof *ask->messages);
    bool good = true;
    for (uint32_t i = 0; i < ask->count; i++) {
        struct message *message = &ask->messages[i];
        message->subject = myco_read_slice(in);
        message->key = key;
        message->headers = myco_read_slice(in);
        message->data = myco_read_slice(in);
        good = good && !in->bad && fits(ask, message);
    }
    return good && myco_read_done(in);
}

/* The same, with numbers that rise; there may be none. */
static bool read_numbered(struct myco_reader *in, struct append *ask)
{
    ask->publisher = myco_read_u64(in);
    ask->producer = myco_read_slice(in);
    ask->after = myco_read_u64(in);
    ask->upto = myco_read_u64(in);
    uint32_t count = myco_read_u32(in);
    if (in->bad || count > CORE_NUMBERED_MAX || !ask->producer.size) return false;
    if (ask->producer.size > MYCO_ENTRY_TEXT_MAX) return false;
    ask->messages = myco_alloc((count + 1) * sizeof *ask->messages);
    for (uint64_t last = ask->after; ask->count < count;
         last = ask->messages[ask->count++].number) {
        struct message *message = &ask->messages[ask->count];
        message->number = myco_read_u64(in);
        message->subject = myco_read_slice(in);
        message->key = myco_read_slice(in);
        message->headers = myco_read_slice(in);
        message->data = myco_read_slice(in);
        if (in->bad || !fits(ask, message) || message->number <= last) return false;
        if (message->number > ask->upto) return false;
    }
    return myco_read_done(in);
}

/* ── marks ── */

/* 'p' and the name of the producer. */
struct mark_key {
    char bytes[1 + MYCO_ENTRY_TEXT_MAX];
    size_t size;
};

static struct mark_key mark_key(struct myco_slice producer)
{
    struct mark_key key = {.bytes = "p", .size = 1 + producer.size};
    if (producer.size) memcpy(key.bytes + 1, producer.data, producer.size);
    return key;
}

static uint64_t mark_of(struct myco_slice value)
{
    struct myco_reader in = myco_reader(value.data, value.size);
    return myco_read_u64(&in);
}

/* Committed or not. */
static uint64_t latest_mark(const struct core_part *part, const struct mark_key *key)
{
    struct myco_table_item item;
    return myco_hypha_latest(part->copy->hypha, myco_bytes(key->bytes, key->size), &item)
               ? mark_of(item.value)
               : 0;
}

void core_part_mark(const struct core_part *part, struct myco_slice producer, struct myco_buf *out)
{
    msgpack_packer pack;
    struct myco_table_item item = {.version = 0};
    struct mark_key key = mark_key(producer);
    bool known = myco_table_find(
        myco_hypha_table(part->copy->hypha), myco_bytes(key.bytes, key.size), &item);
    myco_pack_init(&pack, out);
    msgpack_pack_map(&pack, 3);
    myco_pack_key_u64(&pack, "partition", part->copy->index);
    myco_pack_key_u64(&pack, "number", known ? mark_of(item.value) : 0);
    myco_pack_key_u64(&pack, "version", item.version);
}

int core_part_unmark(struct core_part *part, struct myco_slice producer, struct core_token *token)
{
    struct mark_key key = mark_key(producer);
    struct myco_write gone = {.op = MYCO_OP_DEL, .key = myco_bytes(key.bytes, key.size)};
    core_part_place(part, token, 0);
    return core_part_give(part, token, &gone, 1);
}

/* ── judging ── */

/* The message that bears this id already; 0: none within the window. Pending ones count. */
static uint64_t find_same(const struct core_part *part, struct myco_slice id)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_table_item item;
    struct myco_entry entry;
    uint64_t offset = id.size ? core_ids_find(&part->ids, id) : 0;
    if (!offset) return 0;
    myco_entry_key(offset, key);
    bool there = myco_hypha_latest(part->copy->hypha, myco_bytes(key, sizeof key), &item) &&
                 myco_entry_read(item.value, &entry);
    bool same = there && entry.id.size == id.size && memcmp(entry.id.data, id.data, id.size) == 0;
    return same ? offset : 0;
}

/* What rests on an entry that may not be committed yet is said once it is. Without a refusal it was
 * there already, which the value says. */
static int answer_after(struct core_part *part, struct core_token *token,
    const struct myco_fence *fence, struct myco_slice key, uint64_t version, int status,
    const char *message)
{
    struct core_reply *reply = core_part_place(part, token, version);
    struct myco_write look = {.op = MYCO_OP_DEL,
        .key = key,
        .look = true,
        .fence = myco_str(fence->name),
        .fence_epoch = fence->epoch};
    reply->look = true;
    reply->status = status;
    if (!status) myco_buf_u8(&reply->value, true);
    myco_text_copy(reply->message, sizeof reply->message, message);
    return core_part_give(part, token, &look, 1);
}

static int answer_after_message(struct core_part *part, struct core_token *token,
    const struct myco_fence *fence, uint64_t offset, int status, const char *message)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    myco_entry_key(offset, key);
    return answer_after(part, token, fence, myco_bytes(key, sizeof key), offset, status, message);
}

/* ── writing ── */

/* What goes into the log for the messages of an append. */
struct adding {
    struct myco_write writes[MYCO_GROUP_MAX];
    uint8_t keys[MYCO_GROUP_MAX][MYCO_ENTRY_KEY_SIZE];
};

static struct myco_entry entry_of(
    const struct core_part *part, const struct append *ask, uint32_t index)
{
    const struct message *message = &ask->messages[index];
    struct myco_slice none = {NULL, 0};
    return (struct myco_entry){core_expiry_now(part->copy), ask->publisher, message->subject,
        message->key, index ? none : ask->id, message->headers, message->data};
}

/* The mark of a producer, behind its messages. */
static struct myco_write write_of_mark(
    const struct append *ask, const struct mark_key *key, struct myco_buf *value)
{
    myco_buf_u64(value, ask->upto);
    return (struct myco_write){.op = MYCO_OP_PUT,
        .key = myco_bytes(key->bytes, key->size),
        .value = myco_buf_as_slice(value)};
}

/* Under the next offsets. Their fence stands, so that none is left out. */
static int append(struct core_part *part, struct core_token *token, const struct append *ask,
    const struct myco_fence *fence)
{
    struct myco_write one, *writes = &one;
    uint8_t key[1][MYCO_ENTRY_KEY_SIZE], (*keys)[MYCO_ENTRY_KEY_SIZE] = key;
    uint32_t count = ask->count + (ask->producer.size > 0);
    struct adding *adding = count > 1 ? myco_alloc(sizeof *adding) : NULL;
    struct myco_buf bytes = {0}, mark = {0};
    if (adding) writes = adding->writes, keys = adding->keys;
    for (uint32_t i = 0; i < ask->count; i++) {
        struct myco_entry entry = entry_of(part, ask, i);
        size_t before = bytes.size;
        myco_entry_write(&entry, &bytes);
        myco_entry_key(part->next + i, keys[i]);
        writes[i] = (struct myco_write){.op = MYCO_OP_PUT,
            .key = myco_bytes(keys[i], MYCO_ENTRY_KEY_SIZE),
            .value = myco_bytes(NULL, bytes.size - before),
            .if_absent = true};
    }
    const char *at = (const char *)bytes.data;
    for (uint32_t i = 0; i < ask->count; at += writes[i++].value.size) writes[i].value.data = at;
    struct mark_key marked = mark_key(ask->producer);
    if (ask->producer.size) writes[ask->count] = write_of_mark(ask, &marked, &mark);
    writes[0].fence = myco_str(fence->name);
    writes[0].fence_epoch = fence->epoch;
    writes[0].fence_limit = core_fence_limit(part->copy->core, writes[0].fence);
    core_part_place(part, token, ask->producer.size ? ask->upto : part->next);
    int rc = bytes.failed || mark.failed ? MYCO_ENOMEM : core_part_give(part, token, writes, count);
    myco_buf_free(&bytes);
    myco_buf_free(&mark);
    myco_free(adding);
    if (rc) return rc;
    for (uint32_t i = 0; i < ask->count; i++) {
        struct myco_entry entry = entry_of(part, ask, i);
        core_part_know(part, part->next++, &entry);
    }
    MYCO_METRIC_ADD(part->copy->core->env->metrics, STREAM_APPENDS, ask->count);
    return 0;
}

/* The partition was shown a newer epoch, which may not be committed yet. */
static bool was_shown_newer(const struct core_part *part, const struct myco_fence *fence)
{
    return fence->name &&
           myco_hypha_fence_latest(part->copy->hypha, myco_str(fence->name)) > fence->epoch;
}

static bool is_too_large(const struct core_part *part, const struct append *ask)
{
    size_t largest = 0;
    for (uint32_t i = 0; i < ask->count; i++)
        if (ask->messages[i].data.size > largest) largest = ask->messages[i].data.size;
    return largest > part->copy->core->options.value_size_max;
}

/* Why it has no room; 0: it has. */
static int is_full(const struct core_part *part)
{
    struct myco_core *core = part->copy->core;
    const struct myco_septum_options *options =
        &myco_state_septum(core->state, part->copy->septum)->options;
    if (core_space_low(core)) return MYCO_ENOSPC;
    if (myco_septum_refuses(options) && core_part_over(part, options, 0, 0)) return MYCO_ENOSPC;
    return core_tier_full(part, options) || core_retention_blocks(part) ? MYCO_EFULL : 0;
}

static int judge_append(struct core_part *part, const struct append *ask,
    const struct myco_fence *fence, struct core_token *token)
{
    if (is_too_large(part, ask)) return MYCO_ETOOBIG;
    bool agreed = fence->name && core_fence_newer(part->copy->core, fence);
    bool shown = was_shown_newer(part, fence);
    uint64_t same = find_same(part, ask->id);
    if (same) /* it was taken in while its epoch stood: so it is no refusal now */
        return answer_after_message(part, token, agreed || shown ? &no_fence : fence, same, 0, "");
    if (agreed) return MYCO_EFENCED;
    if (shown) return answer_after_message(part, token, fence, part->next - 1, MYCO_EFENCED, "");
    if (ask->if_next && ask->if_next != part->next)
        return answer_after_message(part, token, fence, part->next - 1, MYCO_ECONFLICT,
            "cannot append: the stream's last offset is not the expected one, because another "
            "producer has appended");
    int full = is_full(part);
    return full ? full : append(part, token, ask, fence);
}

/* Those that are above the mark. */
static int judge_numbered(struct core_part *part, struct append *ask, struct core_token *token)
{
    struct mark_key key = mark_key(ask->producer);
    uint64_t mark = latest_mark(part, &key);
    struct myco_slice bytes = myco_bytes(key.bytes, key.size);
    if (mark < ask->after)
        return answer_after(part, token, &no_fence, bytes, mark, MYCO_ECONFLICT,
            "cannot append: earlier messages from this producer are missing from the stream (gap "
            "in the sequence numbers); send those first");
    if (mark >= ask->upto) return answer_after(part, token, &no_fence, bytes, mark, 0, "");
    while (ask->count && ask->messages->number <= mark) ask->messages++, ask->count--;
    if (is_too_large(part, ask)) return MYCO_ETOOBIG;
    int full = ask->count ? is_full(part) : 0;
    return full ? full : append(part, token, ask, &no_fence);
}

int core_part_append(struct core_part *part, struct myco_slice key, enum core_verb verb,
    struct myco_reader *in, const struct myco_fence *fence, struct core_token *token)
{
    struct append ask = {.count = 0};
    bool good = verb == CORE_VERB_APPEND        ? read_one(in, key, &ask)
                : verb == CORE_VERB_APPEND_MANY ? read_many(in, key, &ask)
                                                : read_numbered(in, &ask);
    struct message *given = ask.messages;
    int rc = !good                               ? MYCO_EPROTO
             : verb == CORE_VERB_APPEND_NUMBERED ? judge_numbered(part, &ask, token)
                                                 : judge_append(part, &ask, fence, token);
    if (given != &ask.one) myco_free(given);
    return rc;
}
