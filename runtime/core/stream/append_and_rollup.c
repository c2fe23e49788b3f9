/* Appends messages to a partition, in one record of its log. */
#include "core/stream/append.h"

#include <stdio.h>

#include "base/parse_units.h"
#include "base/slice.h"
#include "core/serve/producer_marks.h"
#include "core/stream/delete_and_purge.h"
#include "core/stream/message_ttl.h"
#include "core/stream/segments.h"
#include "core/stream/subject_index_build.h"
#include "store/shard_time.h"
#include "stream/headers.h"
#include "stream/subject_index.h"

#define ROLLUP_DELETES_MAX 60000u /* The deletions and the new messages must fit into one record. */
#define EXTRA_WRITES       3 /* To store a producer's sequence, a deadline and the first offset. */

static const struct myco_fence no_fence = {NULL, 0};

bool core_append_fields_fit(
    const struct append_request *request, const struct append_message *message)
{
    return message->subject.size <= MYCO_LONG_SUBJECT_SIZE_MAX &&
           request->id.size <= MYCO_ENTRY_TEXT_MAX && message->id.size <= MYCO_ENTRY_TEXT_MAX &&
           message->key.size <= MYCO_ENTRY_TEXT_MAX &&
           message->headers.size <= MYCO_ENTRY_HEADERS_SIZE_MAX;
}

static int read_single_append(
    struct myco_reader *in, struct myco_slice key, struct append_request *request)
{
    request->message_count = 1;
    request->messages = &request->single;
    request->publisher = myco_read_u64(in);
    request->if_next = myco_read_u64(in);
    request->single.subject = myco_read_slice(in);
    request->single.key = key;
    request->id = myco_read_slice(in);
    request->single.headers = myco_read_slice(in);
    request->single.data = myco_read_bytes(in, myco_read_left(in));
    return !in->failed && core_append_fields_fit(request, &request->single) ? 0 : MYCO_EPROTO;
}

/* Decodes APPEND_MANY. The caller frees request->messages, even after a failure. */
static int read_multi_append(
    struct myco_reader *in, struct myco_slice key, struct append_request *request)
{
    request->publisher = myco_read_u64(in);
    request->if_next = myco_read_u64(in);
    request->id = myco_read_slice(in);
    request->message_count = myco_read_u32(in);
    if (in->failed || !request->message_count || request->message_count > MYCO_GROUP_MAX)
        return MYCO_EPROTO;
    request->messages = myco_try_array(request->message_count, sizeof *request->messages);
    if (!request->messages) return MYCO_ENOMEM;
    bool is_valid = true;
    for (uint32_t i = 0; i < request->message_count; i++) {
        struct append_message *message = &request->messages[i];
        message->subject = myco_read_slice(in);
        message->key = key;
        message->headers = myco_read_slice(in);
        message->data = myco_read_slice(in);
        is_valid = is_valid && !in->failed && core_append_fields_fit(request, message);
    }
    return is_valid && myco_read_done(in) ? 0 : MYCO_EPROTO;
}

/* Reads the fields of CORE_VERB_APPEND_OPTIONS, and the verb of the append that follows them. */
static bool read_append_options(
    struct myco_reader *in, struct append_request *request, enum core_stream_verb *verb)
{
    request->rollup_mode = myco_read_u8(in);
    request->if_subject = myco_read_slice(in);
    request->if_subject_last = myco_read_u64(in);
    request->if_last_id = myco_read_slice(in);
    request->ttl_ms = myco_read_u64(in);
    *verb = (enum core_stream_verb)myco_read_u8(in);
    return !in->failed && request->rollup_mode <= MYCO_ROLLUP_ALL &&
           !myco_filter_check(request->if_subject, NULL) &&
           (*verb == CORE_VERB_APPEND || (*verb == CORE_VERB_APPEND_MANY && !request->ttl_ms));
}

/* Returns the offset of the message (even if uncommitted) that recently had this ID, or 0. */
static uint64_t find_duplicate(const struct core_partition *partition, struct myco_slice id)
{
    struct myco_stream_entry entry;
    uint64_t offset = id.size ? core_ids_find(&partition->ids, id) : 0;
    if (!offset) return 0;
    if (!core_partition_find_latest_message(partition, offset, &entry))
        return core_ids_is_committed(&partition->ids, id) ? offset : 0;
    return myco__bytes_equal(entry.id, id) ? offset : 0;
}

/* Returns whether a duplicate check must wait: the ID's message is uncommitted, yet replaced. */
static bool is_id_check_pending(const struct core_partition *partition, struct myco_slice id)
{
    uint64_t offset = id.size ? core_ids_find(&partition->ids, id) : 0;
    return offset > partition->last && myco_offsets_has(&partition->pending_removals, offset);
}

int core_append_find_offset_by_id(
    const struct core_partition *partition, struct myco_slice id, uint64_t *offset)
{
    *offset = find_duplicate(partition, id);
    return is_id_check_pending(partition, id) ? MYCO_EFULL : 0;
}

int core_append_find_newest_matching(
    struct core_partition *partition, struct myco_slice filter, uint64_t *offset)
{
    const struct myco_offsets *matching_offsets;
    int rc = core_index_select(partition, filter, 0, &matching_offsets);
    if (rc) return rc;
    *offset = myco_offsets_previous(matching_offsets, UINT64_MAX);
    return myco_offsets_has(&partition->pending_removals, *offset) ? MYCO_EFULL : 0;
}

static bool is_last_message_id(const struct core_partition *partition, struct myco_slice id)
{
    struct myco_stream_entry entry;
    if (!core_partition_find_latest_message(partition, partition->next - 1, &entry))
        return partition->next > 1 && find_duplicate(partition, id) == partition->next - 1;
    return myco__bytes_equal(entry.id, id);
}

/* Delays the reply until the last write to `key` has committed, because the reply depends on that
 * write. If `status` is 0, the reply says that the message is a duplicate. */
int core_append_defer_reply(struct core_partition *partition, struct core_token *token,
    const struct myco_fence *fence, struct myco_slice key, uint64_t version, int status,
    const char *message)
{
    struct core_reply *reply = core_partition_new_reply(partition, token, version);
    struct myco_write barrier = {.op = MYCO_OP_DEL,
        .key = key,
        .is_barrier = true,
        .fence_name = myco_str(fence->name),
        .fence_epoch = fence->epoch};
    reply->is_read_only = true;
    reply->status = status;
    if (!status) myco_buf_u8(&reply->value, true);
    myco_text_copy(reply->message, sizeof reply->message, message);
    return core_partition_write(partition, token, &barrier, 1);
}

static int reply_after_commit(struct core_partition *partition, struct core_token *token,
    const struct myco_fence *fence, uint64_t offset, int status, const char *message)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    return core_append_defer_reply(partition, token, fence,
        myco_offset_key(MYCO_ENTRY_KIND, offset, key), offset, status, message);
}

/* Heap space for the keys and writes of an append with several messages. */
struct append_buffers {
    uint8_t keys[MYCO_GROUP_MAX][MYCO_ENTRY_KEY_SIZE];
    struct myco_write writes[];
};

static struct myco_stream_entry make_entry(
    const struct append_request *request, uint32_t index, uint64_t time_ms)
{
    const struct append_message *message = &request->messages[index];
    return (struct myco_stream_entry){time_ms, request->publisher, message->subject, message->key,
        index || request->is_batch ? message->id : request->id, message->headers, message->data};
}

/* Returns the append's net growth in bytes, or 0 if the stream has no limit that rejects it. */
static int64_t net_growth_bytes(const struct core_partition *partition,
    const struct append_request *request, const struct myco_write *writes)
{
    const struct myco_septum_options *options = core_partition_options(partition);
    int64_t bytes = 0;
    if (!options->size_max || !myco_septum_rejects_when_full(options)) return 0;
    for (uint32_t i = 0; i < request->message_count; i++)
        bytes += (int64_t)myco_message_bytes(writes[i].value.size);
    MYCO_OFFSETS_EACH (offset, &request->replaced, 1, UINT64_MAX)
        bytes -= (int64_t)core_partition_message_size(partition, offset);
    return bytes;
}

/* Logs the messages. The caller checks `fence` first, as a rejection here would skip offsets. */
static int log_append(struct core_partition *partition, struct core_token *token,
    const struct append_request *request, const struct myco_fence *fence)
{
    struct myco_write inline_writes[1 + EXTRA_WRITES], *writes = inline_writes;
    uint8_t key[1][MYCO_ENTRY_KEY_SIZE], (*keys)[MYCO_ENTRY_KEY_SIZE] = key;
    uint32_t message_count = request->message_count;
    uint64_t now_ms = myco_shard_date_ms(partition->replica->shard);
    size_t writes_size = (message_count + request->deadline_count + EXTRA_WRITES) * sizeof *writes;
    struct append_buffers *buffers =
        message_count > 1 ? myco_try_alloc(sizeof *buffers + writes_size) : NULL;
    if (message_count > 1 && !buffers) return MYCO_ENOMEM;
    struct myco_buf encoded_entries = {0}, head = {0};
    struct core_deadline_write_buffer deadline_buffer;
    if (buffers) writes = buffers->writes, keys = buffers->keys;
    for (uint32_t i = 0; i < request->message_count; i++) {
        struct myco_stream_entry entry = make_entry(request, i, now_ms);
        size_t old_size = encoded_entries.size;
        myco_entry_write(&entry, &encoded_entries);
        writes[i] = (struct myco_write){.op = MYCO_OP_PUT,
            .key = myco_offset_key(MYCO_ENTRY_KIND, partition->next + i, keys[i]),
            .value = myco_bytes(NULL, encoded_entries.size - old_size),
            .if_absent = true};
    }
    const char *cursor = (const char *)encoded_entries.data;
    for (uint32_t i = 0; i < request->message_count; cursor += writes[i++].value.size)
        writes[i].value.data = cursor;
    struct core_producer_mark mark =
        core_producer_mark_for(request->producer_name, request->is_outbox);
    if (request->producer_name.size)
        writes[message_count++] = core_mark_make_write(&mark, request->new_mark);
    if (request->ttl_ms)
        writes[message_count++] = core_make_deadline_write(partition, partition->next,
            request->ttl_ms, request->rollup_mode && !request->single.data.size, &deadline_buffer);
    for (uint32_t i = 0; i < request->deadline_count; i++)
        writes[message_count++] = request->deadline_writes[i];
    if (request->new_first) {
        myco_buf_u64(&head, request->new_first);
        writes[message_count++] = core_partition_make_head_put(&head);
    }
    writes[0].fence_name = myco_str(fence->name);
    writes[0].fence_epoch = fence->epoch;
    writes[0].fence_epoch_max =
        core_fence_max_epoch(partition->replica->core, writes[0].fence_name);
    core_partition_new_reply(
        partition, token, request->producer_name.size ? request->new_mark : partition->next);
    if (request->reply) myco_buf_move(&token->reply->value, request->reply);
    int64_t growth_bytes = net_growth_bytes(partition, request, writes);
    int rc = MYCO_ENOMEM;
    if (encoded_entries.failed)
        core_reply_free(token->reply);
    else
        rc = core_partition_remove(partition, &request->replaced, token, writes, message_count);
    myco_buf_free(&encoded_entries);
    myco_buf_free(&head);
    myco_free(buffers);
    if (rc) return rc;
    if (growth_bytes) core_partition_add_pending_growth(partition, growth_bytes);
    if (request->new_first) partition->evicted_first = request->new_first;
    for (uint32_t i = 0; i < request->message_count; i++) {
        struct myco_stream_entry entry = make_entry(request, i, now_ms);
        core_partition_remember_id(partition, partition->next++, &entry);
    }
    MYCO_METRIC_ADD(partition->replica->core->env->metrics, STREAM_APPENDS, request->message_count);
    return 0;
}

int core_partition_append_expiry_marker(
    struct core_partition *partition, struct myco_slice subject, const struct myco_offsets *expired)
{
    struct core_token no_client = {0};
    struct myco_buf headers = {0};
    char ttl_text[MYCO_QUANTITY_TEXT_SIZE];
    struct append_request request = {.publisher = partition->replica->core->identity.id,
        .message_count = 1,
        .messages = &request.single,
        .ttl_ms = core_partition_options(partition)->marker_ttl_ms,
        .rollup_mode = MYCO_ROLLUP_SUBJECT,
        .replaced = *expired};
    snprintf(ttl_text, sizeof ttl_text, "%llu", (unsigned long long)request.ttl_ms);
    struct myco_header header = {myco_str(MYCO_EXPIRY_MARKER), myco_str(ttl_text)};
    int rc = myco_headers_write(&headers, &header, 1, NULL);
    request.single =
        (struct append_message){.subject = subject, .headers = myco_buf_unchecked_slice(&headers)};
    if (!rc)
        rc = headers.failed ? MYCO_ENOMEM : log_append(partition, &no_client, &request, &no_fence);
    if (!rc) myco_subject_index_add(core_index_get(partition), partition->next - 1, subject);
    myco_buf_free(&headers);
    return rc;
}

/* Returns whether the partition's log, committed or not, has a newer epoch of this fence. */
static bool has_seen_newer_fence(
    const struct core_partition *partition, const struct myco_fence *fence)
{
    return fence->name && myco_shard_latest_fence_epoch(
                              partition->replica->shard, myco_str(fence->name)) > fence->epoch;
}

static bool is_too_large(
    const struct core_partition *partition, const struct append_request *request)
{
    uint64_t size_max = partition->replica->core->options.value_size_max;
    size_max = min_u64(
        size_max, or_default(core_partition_options(partition)->payload_size_max, size_max));
    for (uint32_t i = 0; i < request->message_count; i++)
        if (request->messages[i].data.size > size_max) return true;
    return false;
}

static int collect_rollup(struct core_partition *partition, struct append_request *request)
{
    bool is_rollup_all = request->rollup_mode == MYCO_ROLLUP_ALL,
         is_per_message = request->is_batch && !is_rollup_all;
    uint64_t replaced_count = 0;
    for (uint32_t i = 0; i < (is_per_message ? request->message_count : 1); i++) {
        if (is_per_message && !request->messages[i].replaces_earlier_messages) continue;
        struct myco_slice filter = is_rollup_all ? myco_str("") : request->messages[i].subject;
        if (myco_filter_check(filter, NULL)) return MYCO_EPROTO;
        const struct myco_offsets *previous = myco_subject_index_select(
            core_index_get(partition), filter, 0, partition->index.used_ms);
        if (!previous || previous->count > ROLLUP_DELETES_MAX - replaced_count) return MYCO_ETOOBIG;
        replaced_count += previous->count;
        MYCO_OFFSETS_EACH (offset, previous, 1, UINT64_MAX)
            core_removal_add_message(partition, &request->replaced, offset);
    }
    return 0;
}

/* Indexes the new messages, and collects the old ones to remove under the per-subject limit. */
static int index_messages(struct core_partition *partition, struct append_request *request,
    const struct myco_septum_options *options)
{
    for (uint32_t i = 0; i < request->message_count && core_index_get(partition); i++) {
        const struct myco_indexed_subject *subject = myco_subject_index_add(
            core_index_get(partition), partition->next + i, request->messages[i].subject);
        const struct myco_offsets *offsets = &subject->offsets;
        if (!options->per_subject_max || offsets->count <= options->per_subject_max) continue;
        uint64_t oldest =
            myco_offsets_at_rank(offsets, offsets->count - options->per_subject_max - 1);
        if (myco_offsets_has(&partition->pending_removals, oldest) ||
            myco_offsets_has(&request->replaced, oldest))
            continue;
        if (options->reject_full_subject) return MYCO_ENOSPC;
        if (oldest >= partition->next) myco_offsets_add(&request->superseded, oldest, oldest, NULL);
        /* Defer the removal if the message is in this append, or in an old-format segment. */
        if (oldest >= partition->next || (i && oldest <= partition->storage.sealed_offset &&
                                             !core_segments_enabled(partition->replica->core)))
            myco_offsets_add(&partition->release.to_review, oldest, oldest, NULL);
        else
            core_removal_add_message(partition, &request->replaced, oldest);
    }
    return 0;
}

/* Removes messages that a later message in the same append replaces, so that they cause no
 * evictions. */
static void remove_superseded(
    struct core_partition *partition, const struct append_request *request)
{
    if (request->superseded.count)
        /* If the log is too full, work_queue_and_subject_limits.c removes them later. */
        (void)core_partition_remove(partition, &request->superseded, NULL, NULL, 0);
}

/* Returns whether an append replaces at least as much as it adds. A full stream accepts it, because
 * otherwise nobody could delete a key from a full NATS key-value bucket. */
static bool append_adds_no_net_bytes(
    const struct core_partition *partition, const struct append_request *request)
{
    uint64_t oldest_offset = myco_offsets_next(&request->replaced, 1);
    const struct append_message *message = request->messages;
    struct myco_stream_entry old;
    if (!oldest_offset || request->message_count > 1) return false;
    if (!message->data.size || request->replaced.count > 1) return true;
    if (core_partition_find_latest_message(partition, oldest_offset, &old))
        return message->data.size <= old.data.size;
    return myco_message_bytes(MYCO_ENTRY_HEADER_SIZE + message->subject.size + message->key.size +
                              message->data.size) <=
           core_partition_message_size(partition, oldest_offset);
}

/* Returns ENOSPC if the stream is full, or EFULL if that is unknown until its size is measured. */
static int check_limits(const struct core_partition *partition,
    const struct append_request *request, const struct myco_septum_options *options)
{
    uint64_t message_count = partition->live.count + (partition->next - 1 - partition->last) -
                             partition->pending_removals.count - request->replaced.count;
    /* A single outbox transaction may exceed the limit, because its sender cannot split it. */
    bool can_split_batch = request->is_outbox && request->messages[0].sequence != request->new_mark;
    if (request->is_batch || can_split_batch) message_count += request->message_count - 1;
    if (options->entries_max &&
        message_count >= myco_septum_shard_share(options->entries_max, options))
        return MYCO_ENOSPC;
    if (!options->size_max) return 0;
    uint64_t total_bytes = core_partition_size_with_pending(partition),
             limit = myco_septum_shard_share(options->size_max, options);
    if (total_bytes <= limit || append_adds_no_net_bytes(partition, request)) return 0;
    return total_bytes > limit + partition->storage.estimated_part_of_bytes ? MYCO_ENOSPC
                                                                            : MYCO_EFULL;
}

static const char *exceeded_limit(const struct core_partition *partition)
{
    const struct myco_septum_options *options = core_partition_options(partition);
    uint64_t size_max = myco_septum_shard_share(options->size_max, options);
    bool is_too_large = options->size_max && core_partition_size_with_pending(partition) > size_max;
    return is_too_large || !options->entries_max ? "bytes" : "messages";
}

static int check_capacity(const struct core_partition *partition,
    const struct append_request *request, const struct myco_septum_options *options)
{
    struct myco_core *core = partition->replica->core;
    if (core_disk_below_reserve(core)) {
        /* The journal will not see this rejected write, so report the full disk here. That moves
         * the primary role to another node. */
        if (!core_disk_space(core)->out_of_space_since_ms) core_disk_space_on_full(core);
        return MYCO_ENOSPC;
    }
    int rc = myco_septum_rejects_when_full(options) ? check_limits(partition, request, options) : 0;
    if (rc == MYCO_ENOSPC) partition->replica->stream.exceeded_limit = exceeded_limit(partition);
    if (rc) return rc;
    if (core_sealing_blocks_appends(partition, options)) return MYCO_EFULL;
    return core_retention_blocks_appends(partition) ? MYCO_EFULL : 0;
}

static int admit_append(struct core_partition *partition, struct append_request *request,
    const struct myco_fence *fence, struct core_token *token)
{
    const struct myco_septum_options *options = core_partition_options(partition);
    if (request->rollup_mode && !options->allows_rollup)
        return core_append_reject(partition, token, partition->next - 1, MYCO_ENOTSUP,
            "the stream does not allow roll-ups: set its option rollup=yes");
    int rc =
        options->per_subject_max || request->rollup_mode ? core_index_ensure_built(partition) : 0;
    if (!rc && request->rollup_mode) rc = collect_rollup(partition, request);
    if (rc) myco_offsets_free(&request->replaced);
    if (rc == MYCO_ETOOBIG)
        return core_append_reject(partition, token, partition->next - 1, rc,
            "a roll-up can replace at most 60,000 messages: purge the older ones first");
    if (rc) return rc;
    if (index_messages(partition, request, options)) {
        rc = core_append_reject(partition, token, partition->next - 1, MYCO_ENOSPC,
            "maximum messages per subject exceeded");
    } else {
        rc = request->message_count ? check_capacity(partition, request, options) : 0;
        uint64_t replaced_before = request->replaced.count;
        uint32_t added = request->message_count - (uint32_t)request->superseded.count;
        if (!rc)
            request->new_first =
                core_retention_select_evictions(partition, options, added, &request->replaced);
        if (!rc) rc = log_append(partition, token, request, fence);
        if (!rc) remove_superseded(partition, request);
        if (!rc && request->new_first)
            MYCO_METRIC_ADD(partition->replica->core->env->metrics, STREAM_DROPS,
                request->replaced.count - replaced_before);
    }
    /* Removes the messages from the subject index again, if the append failed. */
    if (core_index_get(partition))
        myco_subject_index_remove(core_index_get(partition), partition->next, UINT64_MAX);
    myco_offsets_free(&request->replaced);
    myco_offsets_free(&request->superseded);
    return rc;
}

int core_append_check_limits_and_log(
    struct core_partition *partition, struct append_request *request, struct core_token *token)
{
    if (is_too_large(partition, request)) return MYCO_ETOOBIG;
    return admit_append(partition, request, &no_fence, token);
}

int core_append_reject(struct core_partition *partition, struct core_token *token, uint64_t offset,
    int status, const char *reason)
{
    return reply_after_commit(partition, token, &no_fence, offset, status, reason);
}

static int check_and_append(struct core_partition *partition, struct append_request *request,
    const struct myco_fence *fence, struct core_token *token)
{
    if (is_too_large(partition, request)) return MYCO_ETOOBIG;
    if (is_id_check_pending(partition, request->id)) return MYCO_EFULL;
    bool is_stale_in_raft = fence->name && core_fence_newer_epoch(partition->replica->core, fence);
    bool is_stale_in_partition = has_seen_newer_fence(partition, fence);
    uint64_t original_offset = find_duplicate(partition, request->id);
    /* A duplicate succeeds even with a stale fencing token, because its original was accepted. */
    if (original_offset)
        return reply_after_commit(partition, token,
            is_stale_in_raft || is_stale_in_partition ? &no_fence : fence, original_offset, 0, "");
    if (is_stale_in_raft) return MYCO_EFENCED;
    if (is_stale_in_partition)
        return reply_after_commit(partition, token, fence, partition->next - 1, MYCO_EFENCED, "");
    if (request->if_next && request->if_next != partition->next)
        return reply_after_commit(partition, token, fence, partition->next - 1, MYCO_ECONFLICT,
            "cannot append: the stream's last offset is not the expected one, because another "
            "producer has appended");
    if (request->if_last_id.size && !is_last_message_id(partition, request->if_last_id))
        return reply_after_commit(partition, token, fence, partition->next - 1, MYCO_ECONFLICT,
            "cannot append: the ID of the stream's last message is not the expected one");
    if (!request->if_subject.size) return admit_append(partition, request, fence, token);
    uint64_t last_offset;
    int rc = core_append_find_newest_matching(partition, request->if_subject, &last_offset);
    if (rc) return rc;
    if (last_offset != request->if_subject_last)
        return reply_after_commit(partition, token, fence, last_offset, MYCO_ECONFLICT,
            "cannot append: the subject's last offset is not the expected one");
    return admit_append(partition, request, fence, token);
}

int core_partition_append(struct core_partition *partition, struct myco_slice key,
    enum core_stream_verb verb, struct myco_reader *in, const struct myco_fence *fence,
    struct core_token *token)
{
    if (verb == CORE_VERB_APPEND_BATCH)
        return core_partition_append_batch(partition, key, in, token);
    struct append_request request = {.message_count = 0};
    if (verb == CORE_VERB_APPEND_OPTIONS && !read_append_options(in, &request, &verb))
        return MYCO_EPROTO;
    int rc = verb == CORE_VERB_APPEND        ? read_single_append(in, key, &request)
             : verb == CORE_VERB_APPEND_MANY ? read_multi_append(in, key, &request)
                                             : core_append_read_sequenced(in, &request);
    struct append_message *messages = request.messages;
    if (!rc)
        rc = verb == CORE_VERB_APPEND_SEQUENCED
                 ? core_append_with_sequence(partition, &request, token)
                 : check_and_append(partition, &request, fence, token);
    if (messages != &request.single) myco_free(messages);
    return rc;
}
