/* What a blocking command waits for, and which other commands could affect its reply. */
#include "redis/engine/blocked_request.h"

#include "base/hash.h"

#define WRAPPER_ARGUMENTS 4 /* `awaiting NODE TICKET WAITED`, before the blocking command */

bool redis_parse_blocked_request(
    uint32_t count, const struct myco_slice *arguments, struct request *blocked)
{
    int64_t node, number;
    if (count <= WRAPPER_ARGUMENTS || !myco_resp_number(arguments[1], &node) ||
        !myco_resp_number(arguments[2], &number))
        return false;
    enum redis_command command = redis_find_command(arguments[WRAPPER_ARGUMENTS]);
    if (command == REDIS_COMMAND_COUNT || !(redis_specs[command].flags & REDIS_BLOCKS) ||
        !redis_is_arity_valid(command, count - WRAPPER_ARGUMENTS))
        return false;
    *blocked = (struct request){.node = (uint64_t)node,
        .ticket_number = number,
        .ticket = myco_hash_mix((uint64_t)node, (uint64_t)number) | 1,
        .has_waited = redis_is_word(arguments[3], "1"),
        .command = command,
        .argument_count = count - WRAPPER_ARGUMENTS,
        .arguments = arguments + WRAPPER_ARGUMENTS,
        .keys = redis_keys_of(command, arguments + WRAPPER_ARGUMENTS, count - WRAPPER_ARGUMENTS)};
    bool is_move = command == REDIS_DO_blmove || command == REDIS_DO_brpoplpush;
    blocked->source_key_count = is_move ? 1 : blocked->keys.count;
    for (uint32_t i = 1; command == REDIS_DO_xreadgroup && i + 2 < blocked->keys.first; i++) {
        if (!redis_is_word(blocked->arguments[i], "group")) continue;
        blocked->consumer_group = blocked->arguments[i + 1];
        i += 2;
    }
    return true;
}

struct waiter redis_waiter_for(const struct request *blocked, uint32_t key_index)
{
    struct waiter waiter = {.node = blocked->node,
        .ticket_number = blocked->ticket_number,
        .consumer_group = blocked->consumer_group};
    if (key_index >= blocked->source_key_count) return waiter;
    if (!request_is_for_streams(blocked)) {
        waiter.type =
            redis_specs[blocked->command].name[1] == 'z' ? MYCO_TYPE_SORTED : MYCO_TYPE_LIST;
        waiter.want = WANTS_ELEMENT;
        return waiter;
    }
    struct myco_slice id =
        blocked->arguments[blocked->keys.first + blocked->keys.count + key_index];
    waiter.type = MYCO_TYPE_STREAM;
    if (blocked->command == REDIS_DO_xreadgroup)
        waiter.want = WANTS_FOR_GROUP;
    else if (redis_is_word(id, "+"))
        waiter.want = WANTS_LAST_ENTRY;
    else if (stream_id_parse(id, 0, &waiter.after_id))
        waiter.want = WANTS_AFTER_ID;
    return waiter;
}

bool redis_waiters_wait_for_same_data(const struct waiter *a, const struct waiter *b)
{
    return a->want == b->want && a->type == b->type &&
           stream_id_compare(a->after_id, b->after_id) == 0 &&
           myco_key_compare(a->consumer_group, b->consumer_group) == 0;
}

static uint64_t count_unread(struct stream *stream, const struct waiter *waiter)
{
    struct stream_group group = {.last_id = waiter->after_id};
    uint64_t index;
    if (waiter->want == WANTS_LAST_ENTRY) return stream_find_entry(stream, stream->last_id, &index);
    if (waiter->want == WANTS_FOR_GROUP &&
        !stream_find_group(stream, waiter->consumer_group, &group))
        return 0;
    if (!stream_id_next(&group.last_id)) return 0;
    struct stream_span span = stream_entry_span(stream, group.last_id, STREAM_ID_MAX);
    return span.end - span.from;
}

uint64_t redis_waiter_available_count(
    struct redis_run *run, const struct myco_container *container, const struct waiter *waiter)
{
    if (!container || waiter->want == WANTS_NOTHING || container->type != waiter->type) return 0;
    if (waiter->want == WANTS_ELEMENT) return container->element_count;
    struct redis_call call = {.run = run};
    struct stream stream;
    stream_open_read_only(&call, container, &stream);
    uint64_t unread_count = count_unread(&stream, waiter);
    stream_close(&stream);
    return unread_count;
}

/* XREAD consumes nothing, so only writes conflict with it. Different consumer groups never do. */
bool redis_waiter_conflicts(const struct waiter *waiter, const struct request *request)
{
    if (waiter->type != MYCO_TYPE_STREAM) return true;
    if (request->ticket)
        return request->command == REDIS_DO_xreadgroup && waiter->want == WANTS_FOR_GROUP &&
               myco_key_compare(request->consumer_group, waiter->consumer_group) == 0;
    return waiter->want == WANTS_FOR_GROUP || redis_specs[request->command].flags & REDIS_WRITE;
}
