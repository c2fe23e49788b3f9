/* Checks, appends and completes writes on the primary. A write's condition is checked against the
 * key's latest write, committed or not (shard_pending.c). A rejection caused by an uncommitted
 * write is reported only after that write commits, because it would reveal data that could still be
 * lost. */
#include "store/shard_internal.h"
#include "store/shard_time.h"

#include <string.h>

#include "base/assert.h"
#include "base/fixed_sizeof.h"
#include "base/hash.h"
#include "base/mem.h"
#include "store/hash_expiry.h"
#include "store/table_lookup.h"

#define PREFETCH_MAX     8 /* The most table entries to prefetch for a new record. */
#define COMPLETION_BYTES MYCO_FIXED_SIZEOF(struct myco__completion, 32)

static void deliver_completions(struct myco_shard *shard, struct myco__completion **first)
{
    struct myco__completion *completion = *first;
    *first = NULL;
    while (completion != NULL) {
        struct myco__completion *next = completion->next;
        shard->completions_bytes -= COMPLETION_BYTES;
        shard->effects.complete(
            completion->token, completion->status, completion->version, shard->effects.data);
        myco_free(completion);
        completion = next;
    }
}

/* Makes the pending results EUNAVAILABLE, because the writes that they depend on may be lost. */
static void mark_completions_unavailable(struct myco__completion *completion)
{
    for (; completion != NULL; completion = completion->next) {
        completion->status = MYCO_EUNAVAILABLE;
        completion->version = 0;
    }
}

void myco__shard_deliver_ready_completions(struct myco_shard *shard)
{
    shard->completions_end = &shard->completions;
    deliver_completions(shard, &shard->completions);
}

void myco__shard_complete_record(struct myco_shard *shard, struct myco__record *record)
{
    if (record->has_waiting_caller) {
        record->has_waiting_caller = false;
        shard->effects.complete(record->waiter_token, 0, record->offset, shard->effects.data);
    }
    deliver_completions(shard, &record->completions);
}

void myco__shard_fail_pending(struct myco_shard *shard)
{
    mark_completions_unavailable(shard->completions);
    myco__shard_deliver_ready_completions(shard);
    for (size_t i = shard->log.applied_count; i < shard->log.count; i++) {
        struct myco__record *record = myco__log_at(&shard->log, i);
        if (record->has_waiting_caller) {
            record->has_waiting_caller = false;
            shard->effects.complete(record->waiter_token, MYCO_EUNKNOWN, 0, shard->effects.data);
        }
        mark_completions_unavailable(record->completions);
        deliver_completions(shard, &record->completions);
    }
}

/* Delays a write's result until the record `after` commits, or if NULL until the next flush. */
static int defer_write_result(struct myco_shard *shard, struct myco__record *after, uint64_t token,
    int status, uint64_t version)
{
    struct myco__completion *completion = myco_try_alloc(sizeof(*completion));
    if (completion == NULL) return MYCO_ENOMEM;
    *completion = (struct myco__completion){.token = token, .status = status, .version = version};
    shard->completions_bytes += COMPLETION_BYTES;
    if (after != NULL) {
        completion->next = after->completions;
        after->completions = completion;
        return 0;
    }
    *shard->completions_end = completion;
    shard->completions_end = &completion->next;
    myco__shard_schedule_flush(shard);
    return 0;
}

struct key_state {
    struct myco__record *pending_record; /* The record that wrote it, if that is uncommitted. */
    bool exists, expired;
    struct myco_table_item item; /* Valid if the key exists. */
};

static struct key_state find_key_state(struct myco_shard *shard, struct myco_slice key)
{
    struct key_state state = {0};
    const struct myco__key_change *change = myco__pending_change_find(shard, key, false);
    if (change != NULL) {
        const struct myco_write *write = change->write;
        state.pending_record = change->record;
        state.exists = write->op == MYCO_OP_PUT || change->result != NULL;
        state.item = (struct myco_table_item){.key = write->key,
            .value = change->result != NULL ? myco_bytes(NULL, 0) : write->value,
            .version = state.pending_record->offset,
            .expires_ms = write->expires_ms,
            .container = change->result,
            .from_loader = write->cache_only};
    } else {
        state.exists = myco_table_find(shard->table, key, &state.item);
    }
    uint64_t expires_ms = state.exists ? myco_item_deadline_ms(&state.item) : 0;
    state.expired = expires_ms != 0 && expires_ms <= myco_shard_log_time_ms(shard);
    return state;
}

bool myco_shard_find_latest(
    struct myco_shard *shard, struct myco_slice key, struct myco_table_item *item)
{
    struct key_state state = find_key_state(shard, key);
    *item = state.item;
    return state.exists && !state.expired;
}

bool myco_shard_find_expired(
    struct myco_shard *shard, struct myco_slice key, struct myco_table_item *item)
{
    struct key_state state = find_key_state(shard, key);
    *item = state.item;
    return state.expired;
}

/* Returns 0 if the write may proceed, or else its result. Sets *version to the key's version. */
static int check_conditions(
    const struct key_state *state, const struct myco_write *write, uint64_t *version)
{
    bool is_live = state->exists && !state->expired;
    *version = is_live ? state->item.version : 0;
    if (write->is_barrier) return MYCO_ECONFLICT;
    if (write->if_expired) {
        if (!state->exists) return MYCO_ENOTFOUND;
        return state->expired ? 0 : MYCO_ECONFLICT;
    }
    if (write->if_version != 0 && *version != write->if_version) return MYCO_ECONFLICT;
    if (write->op == MYCO_OP_PUT && write->if_absent && is_live) return MYCO_ECONFLICT;
    if (write->op == MYCO_OP_DEL && !is_live) return MYCO_ENOTFOUND;
    if (write->op != MYCO_OP_EDIT || !is_live || myco_edits_replace_value(write->value)) return 0;
    const struct myco_container *container = state->item.container;
    enum myco_type type = container != NULL ? container->type : MYCO_TYPE_STRING;
    return type == myco_edits_type(write->value) ? 0 : MYCO_EINVAL;
}

static int validate_write(const struct myco_write *write)
{
    if (write->fence_name.size > MYCO_FENCE_NAME_MAX) return MYCO_EINVAL;
    if (write->fence_name.size > 0) {
        bool has_nul = memchr(write->fence_name.data, 0, write->fence_name.size) != NULL;
        if (has_nul || write->fence_epoch == 0) return MYCO_EINVAL;
    }
    if (write->op == MYCO_OP_NOOP) {
        return write->key.size == 0 && write->value.size == 0 ? 0 : MYCO_EINVAL;
    }
    if (write->key.size == 0) return MYCO_EINVAL;
    if (write->op == MYCO_OP_DEL && write->value.size > 0) return MYCO_EINVAL;
    if (write->key.size > MYCO_KEY_SIZE_MAX) return MYCO_ETOOBIG;
    if (write->value.size > MYCO_VALUE_SIZE_MAX) return MYCO_ETOOBIG;
    return write->op == MYCO_OP_EDIT && !myco_edits_are_valid(write->value) ? MYCO_EINVAL : 0;
}

/* Appends to the journal first, so that an error leaves no gap in the log. */
int myco__shard_append_record(struct myco_shard *shard, struct myco__record *record)
{
    struct myco__log *log = &shard->log;
    uint64_t sequence = 0;
    int rc = myco__log_reserve_record(log) ? 0 : MYCO_ENOMEM;
    if (shard->set.offset_limit != 0 && record->offset > shard->set.offset_limit)
        rc = MYCO_EUNAVAILABLE;
    if (rc == 0 && shard->options.level != MYCO_LEVEL_MEMORY)
        rc = shard->effects.append_journal(record->offset, MYCO__KIND_RECORD,
            myco_bytes(record->bytes, record->size), &sequence, shard->effects.data);
    if (rc != 0) {
        myco__record_free(record);
        return rc;
    }
    for (uint32_t i = 0; i < record->change_count && i < PREFETCH_MAX; i++)
        myco_table_prefetch_entry(shard->table, record->changes[i].hash);
    myco__log_push(log, record, sequence);
    myco__shard_update_clock(shard);
    myco__pending_index_last_record(shard);
    if (record->write.fence_name.size > 0) myco__fence_note_logged(shard, record);
    return 0;
}

/* Creates and appends a log record. `writes` lists the writes of a MYCO_OP_GROUP, or is NULL. */
static int append_write(struct myco_shard *shard, const struct myco_write *write,
    const struct myco_write *writes, const struct myco__encoded_receipts *receipts, uint64_t offset,
    struct myco__record **out)
{
    struct myco__record *record = myco__record_new(write, receipts, shard->set.epoch, offset,
        myco_shard_log_time_ms(shard), shard->log.commit);
    if (record == NULL) return MYCO_ENOMEM;
    int rc = myco__pending_reserve(shard, record->change_count) ? 0 : MYCO_ENOMEM;
    if (rc == 0 && record->has_edits)
        rc = myco__edits_compute(shard, record, writes != NULL ? writes : write);
    if (rc != 0) {
        myco__record_free(record);
        return rc;
    }
    rc = myco__shard_append_record(shard, record);
    if (rc == 0 && out != NULL) *out = record;
    return rc;
}

int myco__shard_append(struct myco_shard *shard, const struct myco_write *write, uint64_t offset)
{
    return append_write(shard, write, NULL, NULL, offset, NULL);
}

/* Appends a record, and completes `token` when it commits. */
static int append_for_caller(struct myco_shard *shard, const struct myco_write *write,
    const struct myco_write *writes, const struct myco__encoded_receipts *receipts, uint64_t token)
{
    struct myco__record *record;
    int rc = append_write(shard, write, writes, receipts, shard->log.last + 1, &record);
    if (rc != 0) return rc;
    record->waiter_token = token;
    record->has_waiting_caller = true;
    myco__shard_schedule_flush(shard);
    return 0;
}

struct write_request {
    struct myco_write write; /* For a group, the record that combines the writes. */
    const struct myco_write *writes;
    size_t atomic_count; /* The number of writes in an atomic group, or 0 for a single write. */
    const struct myco_receipt *receipt; /* May be NULL. */
};

/* Reports a rejection once `after` has committed. If the write has a newer fencing token, or a
 * receipt that must be kept, logs only those, and waits for that record instead. */
static int reject_write(struct myco_shard *shard, const struct write_request *request,
    struct myco__record *after, uint64_t token, int status, uint64_t version)
{
    const struct myco_receipt *receipt = request->receipt;
    struct myco_write noop = {.op = MYCO_OP_NOOP,
        .fence_name = request->write.fence_name,
        .fence_epoch = request->write.fence_epoch};
    struct myco__encoded_receipts encoded;
    if (noop.fence_name.size == 0 && (receipt == NULL || !receipt->keeps_rejection))
        return defer_write_result(shard, after, token, status, version);
    if (receipt != NULL) myco__receipt_encode(shard, receipt, status, version, &encoded);
    int rc = append_write(
        shard, &noop, NULL, receipt != NULL ? &encoded : NULL, shard->log.last + 1, &after);
    if (rc != 0) return rc;
    myco__shard_schedule_flush(shard);
    return defer_write_result(shard, after, token, status, version);
}

/* Checks each write's conditions. Sets *after to the newest uncommitted record of their keys. */
static int check_atomic_conditions(struct myco_shard *shard, const struct write_request *request,
    struct myco__record **after, uint64_t *version)
{
    int status = 0;
    *after = NULL;
    for (size_t i = 0; i < request->atomic_count; i++) {
        if (request->writes[i].is_internal) continue;
        struct key_state state = find_key_state(shard, request->writes[i].key);
        uint64_t key_version;
        int rejection = check_conditions(&state, &request->writes[i], &key_version);
        if (rejection == MYCO_ENOTFOUND) rejection = 0;
        if (state.pending_record &&
            (*after == NULL || state.pending_record->offset > (*after)->offset))
            *after = state.pending_record;
        if (status == 0) status = rejection, *version = key_version;
    }
    return status;
}

static bool are_unconditional_puts(const struct myco_write *writes, size_t count)
{
    for (const struct myco_write *write = writes; write < writes + count; write++)
        if (write->op != MYCO_OP_PUT || write->if_version != 0 || write->if_absent ||
            write->if_expired || write->is_barrier)
            return false;
    return true;
}

static int check_request_conditions(struct myco_shard *shard, const struct write_request *request,
    struct myco__record **after, uint64_t *version)
{
    if (request->atomic_count > 0 ? are_unconditional_puts(request->writes, request->atomic_count)
                                  : are_unconditional_puts(&request->write, 1))
        return 0;
    if (request->atomic_count > 0) return check_atomic_conditions(shard, request, after, version);
    struct key_state state = find_key_state(shard, request->write.key);
    *after = state.pending_record;
    return check_conditions(&state, &request->write, version);
}

static int check_and_append(struct myco_shard *shard, struct write_request *request, uint64_t token)
{
    struct myco_write *write = &request->write;
    bool has_fencing_token = write->fence_name.size > 0, raises_epoch = false;
    struct myco__record *record = NULL;
    uint64_t version = 0;
    if (has_fencing_token) {
        int rc = myco__fence_check(shard, write, &raises_epoch, &version, &record);
        if (!raises_epoch) write->fence_name = myco_bytes(NULL, 0);
        if (rc == MYCO_EFENCED) return reject_write(shard, request, record, token, rc, version);
        if (rc != 0) return rc;
        /* A fenced read whose epoch is already logged writes nothing; it awaits that commit. */
        if (write->op == MYCO_OP_NOOP && !raises_epoch)
            return defer_write_result(shard, record, token, 0, 0);
    }
    if (write->op != MYCO_OP_NOOP) {
        struct myco__record *fence_record = record;
        int status = check_request_conditions(shard, request, &record, &version);
        /* A rejection accepts the fencing token, so it also waits for the record of that epoch. */
        if (fence_record && (!record || record->offset < fence_record->offset))
            record = fence_record;
        if (status != 0) return reject_write(shard, request, record, token, status, version);
    }
    const struct myco_receipt *receipt = request->receipt;
    struct myco__encoded_receipts encoded;
    if (receipt != NULL) myco__receipt_encode(shard, receipt, receipt->status, 0, &encoded);
    return append_for_caller(
        shard, write, request->writes, receipt != NULL ? &encoded : NULL, token);
}

static int check_writable(struct myco_shard *shard)
{
    if (shard->role != MYCO__ROLE_PRIMARY) return MYCO_ENOTLEADER;
    if (!myco_shard_is_serving(shard) || shard->sealed) return MYCO_EUNAVAILABLE;
    if (myco_shard_is_locked(shard)) return MYCO_EFULL;
    return myco__backpressure_blocks_writes(shard) ? MYCO_EFULL : 0;
}

static int write_single(struct myco_shard *shard, const struct myco_write *write,
    const struct myco_receipt *receipt, uint64_t token)
{
    struct write_request request = {.write = *write, .receipt = receipt};
    int rc = write->op == MYCO_OP_GROUP ? MYCO_EINVAL : check_writable(shard);
    if (rc == 0) rc = validate_write(write);
    return rc != 0 ? rc : check_and_append(shard, &request, token);
}

int myco_shard_write(struct myco_shard *shard, const struct myco_write *write, uint64_t token)
{
    return write_single(shard, write, NULL, token);
}

int myco_shard_import_receipts(struct myco_shard *shard, struct myco_slice bytes, uint64_t token)
{
    static const struct myco_write noop = {.op = MYCO_OP_NOOP};
    struct myco__encoded_receipts receipts = {.parts = {bytes}};
    if (bytes.size > MYCO_VALUE_SIZE_MAX || !myco__receipts_read(NULL, bytes, 0))
        return MYCO_EPROTO;
    int rc = check_writable(shard);
    return rc != 0 ? rc : append_for_caller(shard, &noop, NULL, &receipts, token);
}

bool myco_shard_can_reserve_offsets(struct myco_shard *shard, uint64_t count)
{
    const struct myco__log *log = &shard->log;
    return shard->options.level == MYCO_LEVEL_MEMORY && check_writable(shard) == 0 &&
           log->applied == log->last && shard->completions == NULL &&
           (shard->set.offset_limit == 0 || log->last + count <= shard->set.offset_limit);
}

/* The offset is within `offset_limit`, because myco_shard_can_reserve_offsets() has covered it. */
int myco_shard_write_acknowledged(struct myco_shard *shard, const struct myco_write *write)
{
    MYCO_ASSERT(shard->role == MYCO__ROLE_PRIMARY);
    return myco__shard_append(shard, write, shard->log.last + 1);
}

static bool is_same_entry(const struct myco_write *a, const struct myco_write *b)
{
    return a->is_internal == b->is_internal && myco__keys_equal(a->key, b->key);
}

/* Rejects duplicate keys, using a hash table whose slots hold a write's index + 1 (0: empty). */
static int check_unique_keys(const struct myco_write *writes, size_t count)
{
    uint32_t small_index[2 * MYCO_GROUP_MAX];
    size_t slot_count = 4;
    int rc = 0;
    while (slot_count < 2 * count) slot_count *= 2;
    uint32_t *index =
        count <= MYCO_GROUP_MAX ? small_index : myco_try_alloc(slot_count * sizeof(*index));
    if (index == NULL) return MYCO_ENOMEM;
    memset(index, 0, slot_count * sizeof(*index));
    for (size_t i = 0; i < count && rc == 0; i++) {
        size_t slot = myco_hash(writes[i].key.data, writes[i].key.size) & (slot_count - 1);
        while (index[slot] != 0 && !is_same_entry(&writes[index[slot] - 1], &writes[i]))
            slot = (slot + 1) & (slot_count - 1);
        if (index[slot] != 0) rc = MYCO_EINVAL;
        index[slot] = (uint32_t)i + 1;
    }
    if (index != small_index) myco_free(index);
    return rc;
}

static size_t total_size(const struct myco_write *writes, size_t count)
{
    size_t size = 0;
    for (size_t i = 0; i < count; i++) size += writes[i].key.size + writes[i].value.size;
    return size;
}

static int validate_write_group(const struct myco_write *writes, size_t count)
{
    if (count == 0) return MYCO_EINVAL;
    if (count > MYCO_LARGE_WRITE_GROUP_MAX) return MYCO_ETOOBIG;
    for (size_t i = 0; i < count; i++) {
        bool is_single_write = writes[i].op != MYCO_OP_NOOP && writes[i].op != MYCO_OP_GROUP;
        int rc = is_single_write ? validate_write(&writes[i]) : MYCO_EINVAL;
        if (rc != 0) return rc;
    }
    if (count == 1 && writes[0].version) return 0; /* A resharded key always fits a record. */
    int rc = writes[0].is_barrier ? 0 : check_unique_keys(writes, count);
    if (rc != 0) return rc;
    return myco__write_group_fits_record(count, total_size(writes, count)) ? 0 : MYCO_ETOOBIG;
}

static bool needs_large_write(const struct myco_write *writes, size_t count)
{
    if (count == 0 || writes[0].view == NULL || !writes[0].view->allows_multi_record_write ||
        writes[0].is_barrier)
        return false;
    if (count == 1) return writes[0].value.size > MYCO_VALUE_SIZE_MAX;
    return count > MYCO_LARGE_WRITE_GROUP_MAX ||
           !myco__write_group_fits_record(count, total_size(writes, count));
}

/* Checks the limits of a multi-record write. Edits may have any size, and are parsed later. */
static int validate_large_write(const struct myco_write *writes, size_t count)
{
    if (count > MYCO_LARGE_WRITE_KEYS_MAX || total_size(writes, count) > MYCO_LARGE_WRITE_SIZE_MAX)
        return MYCO_ETOOBIG;
    for (size_t i = 0; i < count; i++) {
        struct myco_write write = writes[i];
        if (write.op == MYCO_OP_NOOP || write.op == MYCO_OP_GROUP || write.fence_name.size > 0)
            return MYCO_EINVAL;
        if (write.op == MYCO_OP_EDIT && write.value.size > 1) write.value.size = 1;
        int rc = validate_write(&write);
        if (rc != 0) return rc;
    }
    return 0;
}

static int write_large(struct myco_shard *shard, const struct myco_write *writes, size_t count,
    const struct myco_receipt *receipt, uint64_t token)
{
    struct write_request request = {.writes = writes, .atomic_count = count};
    struct myco__record *awaited_record = NULL;
    uint64_t version = 0;
    int rc = validate_large_write(writes, count);
    if (rc != 0) return rc;
    int status = check_request_conditions(shard, &request, &awaited_record, &version);
    return status != 0 ? defer_write_result(shard, awaited_record, token, status, version)
                       : myco__large_write_begin(shard, writes, count, receipt, token);
}

static int write_group(struct myco_shard *shard, const struct myco_write *writes, size_t count,
    const struct myco_receipt *receipt, uint64_t token)
{
    struct myco_buf body = {0};
    int rc = check_writable(shard);
    if (rc == 0 && needs_large_write(writes, count))
        return write_large(shard, writes, count, receipt, token);
    if (rc == 0) rc = validate_write_group(writes, count);
    if (rc != 0) return rc;
    if (!writes[0].is_barrier) myco__write_group_encode(writes, count, &body);
    struct write_request request = {.writes = writes, .atomic_count = count, .receipt = receipt};
    request.write = (struct myco_write){.op = MYCO_OP_GROUP,
        .value = myco_buf_unchecked_slice(&body),
        .fence_name = writes[0].fence_name,
        .fence_epoch = writes[0].fence_epoch,
        .fence_epoch_max = writes[0].fence_epoch_max};
    rc = body.failed ? MYCO_ENOMEM : check_and_append(shard, &request, token);
    myco_buf_free(&body);
    return rc;
}

int myco_shard_write_group(
    struct myco_shard *shard, const struct myco_write *writes, size_t count, uint64_t token)
{
    return write_group(shard, writes, count, NULL, token);
}

int myco_shard_write_with_receipt(struct myco_shard *shard, const struct myco_write *writes,
    size_t group_size, const struct myco_receipt *receipt, uint64_t token)
{
    struct myco_receipt found;
    if (receipt != NULL && receipt->status == 0 &&
        myco_shard_find_receipt(shard, receipt->client, receipt->sequence, &found) !=
            MYCO_ENOTFOUND)
        return MYCO_EUNAVAILABLE;
    return group_size > 0 ? write_group(shard, writes, group_size, receipt, token)
                          : write_single(shard, writes, receipt, token);
}
