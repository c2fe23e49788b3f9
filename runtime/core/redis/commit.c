/* The end of a run: its writes go to the log, and its replies wait for the commit. */
#include "core/redis/commit.h"

#include "base/mem.h"
#include "core/redis/redis.h"
#include "core/serve/serve.h"
#include "core/serve/value_compression.h"
#include "core/shards/replicas.h"

static bool has_large_writes(const struct redis_run *run)
{
    return myco_state_feature(run->core->state, MYCO_FEATURE_LARGE_WRITES);
}

struct redis_write_limits redis_write_limits(const struct redis_run *run)
{
    if (has_large_writes(run))
        return (struct redis_write_limits){MYCO_LARGE_WRITE_KEYS_MAX, MYCO_LARGE_WRITE_SIZE_MAX};
    return (struct redis_write_limits){MYCO_LARGE_GROUP_MAX, MYCO_VALUE_SIZE_MAX};
}

bool redis_writes_fit(const struct redis_run *run)
{
    struct redis_write_limits limits = redis_write_limits(run);
    return run->draft.count <= limits.keys &&
           (run->draft.count < 2 || run->draft.size <= limits.size);
}

void redis_answer_now(const struct redis_run *run, size_t done, const struct core_token *token)
{
    struct myco_result result = {
        .message = "", .value = myco_buf_as_slice(&run->reply), .count = done};
    token->answered(token, &result);
}

/* Values as they are to be stored. */
static int store_all(struct redis_run *run)
{
    struct myco_buf room = {0};
    struct myco_slice stored;
    int rc = 0;
    for (uint32_t i = 0; i < run->draft.count && !rc; i++) {
        struct myco_write *write = &run->draft.writes[i];
        if (write->op != MYCO_OP_PUT) continue;
        rc = core_store_value(&run->septum->options, write->value, &room, &stored);
        char *kept = rc ? NULL : redis_make(run, stored.size);
        if (kept && stored.size) memcpy(kept, stored.data, stored.size);
        write->value = myco_bytes(kept, stored.size);
        if (!kept && !rc) rc = MYCO_ENOMEM;
    }
    myco_buf_free(&room);
    return rc;
}

/* One that was put and deleted again in this run is not there: alone, that would be an error. */
static bool is_single(const struct redis_run *run, const struct myco_write *writes, uint32_t count)
{
    struct myco_table_item item;
    if (writes->op == MYCO_OP_EDIT && writes->value.size > MYCO_VALUE_SIZE_MAX) return false;
    return count == 1 && (writes->op == MYCO_OP_PUT || writes->op == MYCO_OP_NOOP || writes->look ||
                             core_limits_latest(run->core, run->copy, writes->key, &item));
}

int redis_commit(struct redis_run *run, size_t done, const struct core_token *token)
{
    static const struct myco_write behind_all = {.op = MYCO_OP_NOOP};
    bool look = !run->draft.count;
    const struct myco_write *writes = look ? run->keyspace.looked : run->draft.writes;
    uint32_t count = look ? run->keyspace.looked_count : run->draft.count;
    struct core_token replies = *token;
    if (look && run->keyspace.looked_at_more) writes = &behind_all, count = 1;
    if (!count) {
        core_redis_tell(run->core, myco_buf_as_slice(&run->told));
        redis_answer_now(run, done, token);
        return 0;
    }
    int rc = !look && run->septum->options.compressed ? store_all(run) : 0;
    if (!rc && (run->has_events || core_expire_is_due(run->copy)))
        rc = core_expire_replaced(run->copy, writes, count);
    if (rc) return rc;
    replies.reply = myco_alloc(sizeof *replies.reply);
    replies.reply->look = look;
    replies.reply->count = done;
    myco_buf_move(&replies.reply->value, &run->reply);
    myco_buf_move(&replies.reply->told, &run->told);
    struct myco_view view = {.offset = myco_hypha_offset(run->copy->hypha),
        .now_ms = run->now_ms,
        .large = has_large_writes(run)};
    if (!look) run->draft.writes[0].view = &view;
    rc = is_single(run, writes, count)
             ? core_give_token(run->core, run->copy, writes, &replies)
             : core_give_group(run->core, run->copy, writes, count, &replies);
    if (!look) run->draft.writes[0].view = NULL;
    if (rc) core_reply_free(replies.reply);
    return rc;
}
