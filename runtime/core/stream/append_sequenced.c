/* Appends messages that their producer has numbered. The same log record stores the producer's last
 * number (its "mark", see core/serve/producer_marks.h), to detect duplicates and gaps. */
#include "consensus/state/policy_msgpack.h"
#include "core/serve/producer_marks.h"
#include "core/stream/append.h"
#include "core/stream/segments.h"

/* Decodes APPEND_SEQUENCED, whose numbers must increase. The caller frees request->messages. */
int core_append_read_sequenced(struct myco_reader *in, struct append_request *request)
{
    request->publisher = myco_read_u64(in);
    request->producer_name = myco_read_slice(in);
    request->previous_mark = myco_read_u64(in);
    request->new_mark = myco_read_u64(in);
    uint32_t message_count = myco_read_u32(in);
    if (in->failed || message_count > CORE_SEQUENCED_MESSAGES_MAX || !request->producer_name.size)
        return MYCO_EPROTO;
    if (request->producer_name.size > MYCO_ENTRY_TEXT_MAX) return MYCO_EPROTO;
    request->messages = myco_try_array(message_count + 1, sizeof *request->messages);
    if (!request->messages) return MYCO_ENOMEM;
    for (uint64_t last = request->previous_mark; request->message_count < message_count;
         last = request->messages[request->message_count++].sequence) {
        struct append_message *message = &request->messages[request->message_count];
        message->sequence = myco_read_u64(in);
        message->subject = myco_read_slice(in);
        message->key = myco_read_slice(in);
        message->headers = myco_read_slice(in);
        message->data = myco_read_slice(in);
        if (in->failed || !core_append_fields_fit(request, message) || message->sequence <= last)
            return MYCO_EPROTO;
        if (message->sequence > request->new_mark) return MYCO_EPROTO;
    }
    return myco_read_done(in) ? 0 : MYCO_EPROTO;
}

/* Appends only the messages whose sequence numbers exceed the last one stored for the producer. */
int core_append_with_sequence(
    struct core_partition *partition, struct append_request *request, struct core_token *token)
{
    struct core_producer_mark mark = core_producer_mark_for(request->producer_name, false);
    uint64_t producer_mark = core_mark_latest(partition->replica, &mark);
    const struct myco_fence no_fence = {NULL, 0};
    struct myco_slice mark_key = core_mark_key(&mark);
    if (producer_mark < request->previous_mark)
        return core_append_defer_reply(partition, token, &no_fence, mark_key, producer_mark,
            MYCO_ECONFLICT,
            "cannot append: earlier messages from this producer are missing from the stream (gap "
            "in the sequence numbers); send those first");
    if (producer_mark >= request->new_mark)
        return core_append_defer_reply(partition, token, &no_fence, mark_key, producer_mark, 0, "");
    while (request->message_count && request->messages->sequence <= producer_mark)
        request->messages++, request->message_count--;
    return core_append_check_limits_and_log(partition, request, token);
}

void core_partition_pack_producer_mark(
    const struct core_partition *partition, struct myco_slice producer, struct myco_buf *out)
{
    msgpack_packer pack;
    struct myco_table_item item = {.version = 0};
    struct core_producer_mark mark = core_producer_mark_for(producer, false);
    bool exists =
        myco_table_find(myco_shard_table(partition->replica->shard), core_mark_key(&mark), &item);
    myco_pack_init(&pack, out);
    msgpack_pack_map(&pack, 3);
    myco_pack_key_u64(&pack, "partition", partition->replica->index);
    myco_pack_key_u64(&pack, "number", exists ? core_mark_decode_sequence(item.value) : 0);
    myco_pack_key_u64(&pack, "version", item.version);
}

int core_partition_delete_producer_mark(
    struct core_partition *partition, struct myco_slice producer, struct core_token *token)
{
    struct core_producer_mark mark = core_producer_mark_for(producer, false);
    struct myco_write deletion = {.op = MYCO_OP_DEL, .key = core_mark_key(&mark)};
    core_partition_new_reply(partition, token, 0);
    return core_partition_write(partition, token, &deletion, 1);
}
