/* A run of Redis' commands at its primary: they are computed one after the other in one turn, and
 * what they write becomes one record of the log. So each is atomic, and a whole run costs the log
 * as much as one write.
 *
 * A run that only reads is answered at once, by what is committed. One that may write looks at the
 * latest writes, as changes do (serve/change_serve.c), and is answered once its record is committed;
 * or, when nothing came to be written, what it looked at. What does not fit into one record is left
 * for the next run, which the one who asked sends. */
#include "core/redis/run.h"

#include <stdio.h>

#include "base/mem.h"
#include "core/hypha/copies.h"
#include "core/redis/ahead.h"
#include "core/redis/redis.h"
#include "core/redis/tell.h"
#include "core/redis/types.h"
#include "core/serve/serve.h"
#include "core/serve/stored.h"
#include "mycorrizal_redis.h"

#define REPLY_MAX    (12u * 1024 * 1024) /* bytes: a message between nodes has 16 MiB */
#define ENOUGH_SIZE  (1024u * 1024)      /* bytes of replies or of writes: the rest comes next */
#define ENOUGH_WORDS 2048 /* arguments, likewise: each may be an element, and a turn is short */
#define ENOUGH_KEYS  512  /* that are written, likewise */
#define ENOUGH_MADE  (16u * 1024 * 1024) /* bytes of values on their way, likewise */
#define REPLY_ROOM   1000                /* at first: what malloc has at hand */
#define LOOKED_MAX   256                 /* keys that are noted */
#define ALL          UINT32_MAX

struct redis_block {
    struct redis_block *next;
    _Alignas(16) char bytes[];
};

struct redis_held {
    struct redis_held *next;
    struct myco_container *container;
};

void redis_hold(struct redis_run *run, struct myco_container *container)
{
    struct redis_held *held = myco_alloc(sizeof *held);
    *held = (struct redis_held){run->held, container};
    run->held = held;
}

char *redis_make(struct redis_run *run, size_t size)
{
    struct redis_block *block = myco_try_alloc(sizeof *block + size);
    if (!block) {
        run->status = MYCO_ENOMEM;
        return NULL;
    }
    run->made_size += size;
    block->next = run->blocks;
    run->blocks = block;
    return block->bytes;
}

static void run_free(struct redis_run *run)
{
    while (run->held) {
        struct redis_held *next = run->held->next;
        myco_hypha_let_go(run->copy->hypha, run->held->container);
        myco_free(run->held);
        run->held = next;
    }
    while (run->blocks) {
        struct redis_block *next = run->blocks->next;
        myco_free(run->blocks);
        run->blocks = next;
    }
    redis_draft_free(&run->draft);
    myco_free(run->looked);
    myco_buf_free(&run->reply);
    myco_buf_free(&run->told);
}

/* ── keys ── */

/* As it was written: values of septa with compression lie there as they are stored. */
static bool load(struct redis_run *run, struct myco_slice *value)
{
    struct myco_buf room = {0};
    struct myco_slice plain;
    if (!run->septum->options.compressed) return true;
    int rc = core_load_value(&run->septum->options, *value, &room, &plain);
    if (rc) {
        run->status = rc;
    } else if (room.size) {
        char *kept = redis_make(run, plain.size);
        if (kept) memcpy(kept, plain.data, plain.size);
        *value = myco_bytes(kept, plain.size);
    } else {
        *value = plain;
    }
    myco_buf_free(&room);
    return !run->status;
}

/* If nothing comes to be written, the answer waits until what it rests on is committed. */
static void note_look(struct redis_run *run, struct myco_slice key)
{
    if (run->draft.count || run->looked_count == LOOKED_MAX) {
        run->looked_at_more = true;
        return;
    }
    if (run->looked_count == run->looked_capacity) {
        run->looked_capacity = run->looked_capacity ? run->looked_capacity * 2 : 4;
        run->looked = myco_realloc(run->looked, run->looked_capacity * sizeof *run->looked);
    }
    run->looked[run->looked_count++] =
        (struct myco_write){.op = MYCO_OP_DEL, .key = key, .look = true};
}

/* A look counts as a use where that is kept track of, as it does in a run that only reads. */
static void note_use(const struct redis_run *run, struct myco_slice key)
{
    struct myco_table *table = myco_hypha_table(run->copy->hypha);
    struct myco_table_item applied;
    if (myco_table_hinted(table) && myco_table_find(table, key, &applied))
        myco_table_touch(table, &applied);
}

static bool is_key(struct myco_slice key)
{
    return key.size > 0 && key.size <= MYCO_KEY_SIZE_MAX;
}

bool redis_look(struct redis_run *run, struct myco_slice key, struct redis_entry *entry)
{
    struct myco_table_item item;
    bool there = false;
    *entry = (struct redis_entry){0};
    if (!is_key(key)) return false;
    const struct myco_write *drafted = redis_draft_find(&run->draft, key);
    if (drafted) {
        bool edited = drafted->op == MYCO_OP_EDIT;
        *entry = (struct redis_entry){.value = drafted->value, .expires_ms = drafted->expires_ms};
        if (edited) entry->value = myco_bytes(NULL, 0);
        if (edited) entry->container = redis_drafted(run, drafted);
        return edited ? entry->container != NULL : drafted->op == MYCO_OP_PUT;
    }
    if (run->writes) {
        there = core_limits_latest(run->core, run->copy, key, &item);
        note_look(run, key);
        if (there) note_use(run, key);
    } else {
        there = core_limits_find(run->core, run->copy, key, &item);
    }
    if (!there) return false;
    *entry = (struct redis_entry){item.value, item.container, item.version, item.expires_ms};
    return item.container || load(run, &entry->value);
}

bool redis_put(
    struct redis_call *call, struct myco_slice key, struct myco_slice value, uint64_t expires_ms)
{
    uint32_t value_max = call->run->core->options.value_size_max;
    struct myco_write *write = &call->run->put;
    bool fits = is_key(key) && value.size <= value_max;
    write->key = key;
    write->value = value;
    write->expires_ms = expires_ms;
    if (fits)
        redis_draft_write(&call->run->draft, write);
    else if (value.size > value_max)
        myco_resp_error(call->out, "ERR string exceeds maximum allowed size: %u bytes", value_max);
    else
        myco_resp_error(
            call->out, key.size ? "ERR a key has at most 64 KiB" : "ERR the key is empty");
    return fits;
}

bool redis_string(
    struct redis_call *call, struct myco_slice key, struct redis_entry *entry, bool *there)
{
    *there = redis_look(call->run, key, entry);
    if (!*there || !entry->container) return true;
    myco_resp_error(call->out, REDIS_WRONGTYPE);
    return false;
}

void redis_del(struct redis_run *run, struct myco_slice key)
{
    struct myco_write write = {.op = MYCO_OP_DEL, .key = key};
    redis_draft_write(&run->draft, &write);
}

uint64_t redis_default_expiry(const struct redis_run *run)
{
    uint64_t ttl_ms = run->septum->options.ttl_ms;
    return ttl_ms ? run->now_ms + ttl_ms : 0;
}

bool redis_integer(const struct redis_call *call, uint32_t argument, int64_t *number)
{
    if (myco_resp_number(call->arguments[argument], number)) return true;
    myco_resp_error(call->out, REDIS_NO_INTEGER);
    return false;
}

/* ── commands ── */

static void refuse_call(struct redis_call *call)
{
    struct myco_slice name = call->arguments[0];
    if (call->command == REDIS_COMMAND_COUNT || call->command >= REDIS_FIRST_TALK)
        myco_resp_error(call->out, "ERR unknown command '%.*s'",
            (int)(name.size < 128 ? name.size : 128), (const char *)name.data);
    else if (!redis_arity_fits(call->command, call->count))
        myco_resp_error(call->out, "ERR wrong number of arguments for '%s' command",
            redis_names[call->command].name);
    else
        myco_resp_error(
            call->out, "ERR %s writes, and this run is to read", redis_names[call->command].name);
}

static void run_command(struct redis_run *run, struct myco_buf *out, enum redis_command command,
    uint32_t count, const struct myco_slice *arguments)
{
    static redis_do *const calls[] = {
#define X(name, arity, flags, first, last, step, family, doc) redis_do_##name,
        REDIS_AT_PRIMARY(X)
#undef X
    };
    struct redis_call call = {
        .run = run, .out = out, .command = command, .count = count, .arguments = arguments};
    bool runs = call.command < REDIS_FIRST_TALK && redis_arity_fits(call.command, count) &&
                (run->writes || !(redis_names[call.command].flags & REDIS_WRITE));
    if (!runs) {
        refuse_call(&call);
        return;
    }
    struct redis_mark outer = redis_draft_mark(&run->draft);
    size_t outer_told = run->told_before;
    uint32_t number = ++run->calls;
    run->told_before = run->told.size;
    calls[call.command](&call);
    if (run->has_events && number == run->calls)
        redis_tell_events(&call); /* else those within have */
    run->told_before = outer_told;
    run->draft.mark = outer;
}

void redis_run_call(
    struct redis_run *run, struct myco_buf *out, uint32_t count, const struct myco_slice *arguments)
{
    run_command(run, out, redis_find_command(arguments[0]), count, arguments);
}

void redis_undo(struct redis_run *run)
{
    redis_draft_undo(&run->draft);
    run->told.size = run->told_before;
}

/* Can all of it be one record, and one answer? */
static bool fits(const struct redis_run *run)
{
    return run->draft.count <= MYCO_LARGE_GROUP_MAX && run->told.size <= REPLY_MAX &&
           (run->draft.count < 2 || run->draft.size <= MYCO_VALUE_SIZE_MAX) &&
           run->reply.size <= REPLY_MAX;
}

static bool is_enough(const struct redis_run *run)
{
    return run->reply.size >= ENOUGH_SIZE || run->draft.size >= ENOUGH_SIZE ||
           run->draft.count >= ENOUGH_KEYS || run->told.size >= ENOUGH_SIZE ||
           run->made_size >= ENOUGH_MADE;
}

struct taken {
    size_t done;    /* bytes of commands that were run */
    uint32_t count; /* of them */
    bool too_large; /* the next one does not fit, and would not alone */
    bool bad;       /* there are no commands from there on */
};

/* Takes commands from the beginning, as many as one record has room for. */
static struct taken take(
    struct redis_run *run, struct myco_slice commands, uint32_t count_max, bool atomic)
{
    struct redis_ahead ahead;
    struct taken taken = {0};
    size_t words = 0;
    redis_ahead_init(&ahead, commands);
    while (taken.done < commands.size && taken.count < count_max && !run->status && !run->refused) {
        const struct redis_read *read = redis_ahead_next(&ahead, run);
        taken.bad = !read && !run->status;
        if (!read || run->status) break;
        enum redis_command command = read->command;
        bool sees_whole = command < REDIS_COMMAND_COUNT && redis_names[command].flags & REDIS_WHOLE;
        if (!atomic && run->draft.count && sees_whole) break;
        size_t replied = run->reply.size;
        redis_draft_settle(&run->draft);
        run->told_before = run->told.size;
        run_command(run, &run->reply, command, read->count, read->arguments);
        bool later =
            run->status == MYCO_EUNAVAILABLE && taken.count && !atomic; /* without those before */
        if (later) run->status = 0;
        if (later || !fits(run)) {
            redis_undo(run);
            run->reply.size = replied;
            taken.too_large = atomic || !taken.count;
            break;
        }
        taken.done += read->size;
        taken.count++;
        words += read->count;
        if (!atomic && (is_enough(run) || words >= ENOUGH_WORDS)) break;
    }
    redis_ahead_close(&ahead);
    return taken;
}

/* ── answers ── */

static void answer_now(const struct redis_run *run, size_t done, const struct core_token *token)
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
    return count == 1 && (writes->op == MYCO_OP_PUT || writes->op == MYCO_OP_NOOP || writes->look ||
                             myco_hypha_latest(run->copy->hypha, writes->key, &item));
}

/* 0: the token is answered once that is committed. */
static int give(struct redis_run *run, size_t done, const struct core_token *token)
{
    static const struct myco_write behind_all = {.op = MYCO_OP_NOOP};
    bool look = !run->draft.count;
    const struct myco_write *writes = look ? run->looked : run->draft.writes;
    uint32_t count = look ? run->looked_count : run->draft.count;
    struct core_token replies = *token;
    if (look && run->looked_at_more) writes = &behind_all, count = 1;
    if (!count) {
        core_redis_tell(run->core, myco_buf_as_slice(&run->told));
        answer_now(run, done, token);
        return 0;
    }
    int rc = !look && run->septum->options.compressed ? store_all(run) : 0;
    if (rc) return rc;
    replies.reply = myco_alloc(sizeof *replies.reply);
    replies.reply->look = look;
    replies.reply->count = done;
    myco_buf_move(&replies.reply->value, &run->reply);
    myco_buf_move(&replies.reply->told, &run->told);
    rc = is_single(run, writes, count)
             ? core_give_token(run->core, run->copy, writes, &replies)
             : core_give_group(run->core, run->copy, writes, count, &replies);
    if (rc) core_reply_free(replies.reply);
    return rc;
}

/* What will not be otherwise a little later: the command hears it. */
static bool is_final(int status)
{
    return status == MYCO_ENOSPC || status == MYCO_ETOOBIG || status == MYCO_ENOMEM ||
           status == MYCO_ECORRUPT || status == MYCO_EINVAL;
}

static void explain(struct redis_run *run, int status)
{
    char why[160];
    snprintf(why, sizeof why, "%s", myco_strerror(status));
    core_limits_why(run->core, run->copy->septum, run->copy->index, status, why, sizeof why);
    myco_buf_clear(&run->reply);
    if (status == MYCO_ENOSPC || status == MYCO_ENOMEM)
        myco_resp_error(&run->reply, "OOM command not allowed: %s", why);
    else if (status == MYCO_ECORRUPT)
        myco_resp_error(&run->reply, "ERR %s", core_stored_damaged);
    else
        myco_resp_error(&run->reply, "ERR %s", why);
}

static void explain_size(struct redis_run *run)
{
    myco_buf_clear(&run->reply);
    myco_resp_error(&run->reply,
        "ERR too much at once: a command or transaction writes at most %d keys with 8 MiB, and its "
        "replies have at most 12 MiB",
        MYCO_LARGE_GROUP_MAX);
}

/* Where the first command ends; of a transaction: all of it. */
static size_t end_of_first(struct myco_slice commands, bool atomic)
{
    struct myco_resp_reader reader = {.argument_max = SIZE_MAX / 4,
        .command_max = SIZE_MAX / 4,
        .count_max = MYCO_RESP_ARGUMENTS_MAX};
    if (atomic) return commands.size;
    myco_resp_read(&reader, commands);
    myco_resp_reader_free(&reader);
    return reader.at;
}

/* The replies of a transaction are one array; none, when what it watched has changed. */
static void wrap(struct redis_run *run, uint32_t count)
{
    struct myco_buf replies = run->reply;
    run->reply = (struct myco_buf){0};
    if (run->refused)
        myco_resp_null_array(&run->reply, run->version);
    else
        myco_resp_array(&run->reply, count);
    if (!run->refused) myco_buf_bytes(&run->reply, replies.data, replies.size);
    run->reply.failed |= replies.failed;
    myco_buf_free(&replies);
}

static void begin(struct redis_run *run, struct myco_core *core, struct core_hypha *copy,
    const struct myco_septum_record *septum, unsigned flags)
{
    *run = (struct redis_run){.core = core,
        .copy = copy,
        .septum = septum,
        .put = {.op = MYCO_OP_PUT},
        .version = flags & MYCO_REDIS_VERSION_3 ? 3 : 2,
        .now_ms = core_expiry_now(copy),
        .writes = !(flags & MYCO_REDIS_READS),
        .atomic = flags & MYCO_REDIS_ATOMIC,
        .is_mute = flags & MYCO_REDIS_MUTE};
    myco_buf_reserve(&run->reply, REPLY_ROOM);
    run->has_events = run->writes && core_redis_has_events(core, septum);
}

/* The first one alone has this to say. */
static int answer_error(struct redis_run *run, struct myco_slice commands, unsigned flags,
    const struct core_token *token)
{
    if (run->reply.failed) return MYCO_ENOMEM;
    answer_now(run, end_of_first(commands, flags & MYCO_REDIS_ATOMIC), token);
    return 0;
}

/* Of `commands` as many as fit, count_max at most. Returns as core_serve_redis(); *count: how many
 * it took. */
static int serve(struct redis_run *run, struct myco_slice commands, unsigned flags,
    uint32_t count_max, const struct core_token *token, uint32_t *count)
{
    bool atomic = flags & MYCO_REDIS_ATOMIC;
    struct taken taken = take(run, commands, count_max, atomic);
    *count = taken.count;
    if (taken.bad && (atomic || !taken.count)) return MYCO_EPROTO;
    if (run->status || run->reply.failed || run->told.failed)
        return run->status ? run->status : MYCO_ENOMEM;
    if (taken.too_large) {
        explain_size(run);
        return answer_error(run, commands, flags, token);
    }
    if (atomic) wrap(run, taken.count - run->silent);
    if (run->refused) run->draft.count = 0;
    return give(run, atomic ? commands.size : taken.done, token);
}

int core_serve_redis(struct myco_core *core, struct core_hypha *copy, struct myco_slice commands,
    unsigned flags, const struct core_token *token)
{
    const struct myco_septum_record *septum = myco_state_septum(core->state, copy->septum);
    struct redis_run run;
    uint32_t count = 0, count_max = ALL;
    if (!septum) return MYCO_ENOTFOUND;
    if (septum->options.hyphae != 1 || septum->options.stream) return MYCO_EINVAL;
    for (;;) {
        begin(&run, core, copy, septum, flags);
        int rc = serve(&run, commands, flags, count_max, token, &count);
        bool alone = count <= 1 || flags & MYCO_REDIS_ATOMIC;
        if (is_final(rc) && alone) {
            explain(&run, rc);
            rc = answer_error(&run, commands, flags, token);
        }
        run_free(&run);
        if (!is_final(rc) || alone) return rc;
        count_max = 1; /* one of them is to blame: the others are not */
    }
}
