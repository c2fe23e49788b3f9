/* Table passes in steps (table_scan.h). They run one at a time, so only one holds selected keys. */
#include "core/serve/table_scan.h"

#include <stdlib.h>
#include <string.h>

#include "core/shards/replicas.h"
#include "store/hash_expiry.h"

#define STEP_BUCKETS 2048
#define PASSES_MAX   1024

struct core_pass {
    struct myco_list link;
    struct core_pass_query query;
    struct myco_buf prefix, after;
    struct core_hypha *copy; /* Valid during a step. */
    uint64_t septum, epoch, token, cursor, now_ms, count;
    uint32_t index;
    struct myco_buf *keys; /* Room for twice the limit. */
    size_t key_count;
    bool truncated, failed; /* If truncated, keys[limit - 1] bounds the selection. */
};

static int compare(struct myco_slice a, struct myco_slice b)
{
    size_t size = a.size < b.size ? a.size : b.size;
    int order = size ? memcmp(a.data, b.data, size) : 0;
    return order ? order : (a.size > b.size) - (a.size < b.size);
}

static int by_key(const void *a, const void *b)
{
    return compare(myco_buf_as_slice(a), myco_buf_as_slice(b));
}

static void keep_first(struct core_pass *pass, size_t count)
{
    while (pass->key_count > count) myco_buf_free(&pass->keys[--pass->key_count]);
}

static void keep_smallest(struct core_pass *pass)
{
    if (pass->key_count) qsort(pass->keys, pass->key_count, sizeof *pass->keys, by_key);
    pass->truncated |= pass->key_count > pass->query.limit;
    keep_first(pass, pass->query.limit);
}

static bool matches(const struct core_pass *pass, const struct myco_table_item *item)
{
    const struct myco_buf *prefix = &pass->prefix;
    if (myco_item_expired(item, pass->now_ms)) return false;
    if (item->key.size < prefix->size) return false;
    if (prefix->size && memcmp(item->key.data, prefix->data, prefix->size) != 0) return false;
    if (compare(item->key, myco_buf_as_slice(&pass->after)) <= 0) return false;
    return !pass->query.matches || pass->query.matches(item, pass->query.flags);
}

static bool select_key(const struct myco_table_item *item, void *data)
{
    struct core_pass *pass = data;
    size_t limit = pass->query.limit;
    if (pass->truncated && compare(item->key, myco_buf_as_slice(&pass->keys[limit - 1])) > 0)
        return true;
    if (!matches(pass, item)) return true;
    pass->count++;
    if (!limit) return true;
    if (!pass->keys) pass->keys = myco_alloc(2 * limit * sizeof *pass->keys);
    struct myco_buf *key = &pass->keys[pass->key_count++];
    *key = (struct myco_buf){0};
    myco_buf_bytes(key, item->key.data, item->key.size);
    pass->failed |= key->failed;
    if (pass->key_count == 2 * limit) keep_smallest(pass);
    return true;
}

bool core_pass_each(const struct core_pass *pass, myco_table_cb cb, void *data)
{
    const struct myco_table *table = myco_hypha_table(pass->copy->hypha);
    struct myco_table_item item;
    for (size_t i = 0; i < pass->key_count; i++) {
        bool found = myco_table_find(table, myco_buf_as_slice(&pass->keys[i]), &item);
        if (found && matches(pass, &item) && !cb(&item, data)) break;
    }
    return pass->truncated;
}

static bool note_found(const struct myco_table_item *item, void *data)
{
    (void)item;
    *(bool *)data = true;
    return false;
}

/* An empty page cannot say where to continue. If every selected key has been deleted since, the
 * pass starts again behind them. */
static bool restart_if_empty(struct core_pass *pass)
{
    bool found = false;
    if (!core_pass_each(pass, note_found, &found) || found) return false;
    myco_buf_move(&pass->after, &pass->keys[pass->key_count - 1]);
    keep_first(pass, 0);
    pass->truncated = false;
    return true;
}

static void pass_free(struct myco_core *core, struct core_pass *pass)
{
    myco_list_remove(&pass->link);
    core->copies->maintenance.pass_count--;
    keep_first(pass, 0);
    myco_free(pass->keys);
    myco_buf_free(&pass->prefix);
    myco_buf_free(&pass->after);
    myco_free(pass);
}

/* Returns false if the pass needs another step. The reply is that of a read, which
 * core_serve_complete() delivers for the status ECONFLICT. */
static bool advance(struct myco_core *core, struct core_pass *pass, size_t *budget, int *status)
{
    const struct core_token *token = myco_map_get(&core->serve->tokens, pass->token);
    *status = MYCO_EUNAVAILABLE;
    if (!token->answered || core_serve_table(core, pass->septum, pass->index, &pass->copy) ||
        myco_hypha_set(pass->copy->hypha)->epoch != pass->epoch)
        return true;
    pass->now_ms = core_expiry_now(pass->copy);
    const struct myco_table *table = myco_hypha_table(pass->copy->hypha);
    do {
        pass->cursor = myco_table_walk(table, pass->cursor, select_key, pass);
    } while (--*budget && pass->cursor);
    if (pass->cursor) return false;
    keep_smallest(pass);
    *status = pass->failed ? MYCO_ENOMEM : MYCO_ECONFLICT;
    if (pass->failed) return true;
    if (restart_if_empty(pass)) return false;
    if (pass->query.finish)
        pass->query.finish(pass, pass->copy, &pass->query, token->reply);
    else
        token->reply->count = pass->count;
    return true;
}

static void step(void *data)
{
    struct myco_core *core = data;
    struct core_maintenance *state = &core->copies->maintenance;
    for (size_t budget = STEP_BUCKETS; budget > 0 && state->pass_count;) {
        struct core_pass *pass = MYCO_CONTAINER(state->passes.next, struct core_pass, link);
        uint64_t token = pass->token;
        int status;
        if (!advance(core, pass, &budget, &status)) break;
        pass_free(core, pass);
        core_serve_complete(core, token, status, 0);
    }
    if (state->pass_count) myco_defer(core->env, &state->pass_step, step, core);
}

bool core_pass_needed(const struct core_hypha *copy)
{
    return myco_table_count(myco_hypha_table(copy->hypha)) > CORE_PASS_KEYS_MIN;
}

int core_pass_start(
    struct core_hypha *copy, const struct core_pass_query *query, const struct core_token *token)
{
    struct myco_core *core = copy->core;
    struct core_maintenance *state = &core->copies->maintenance;
    if (state->pass_count >= PASSES_MAX) return MYCO_EFULL;
    struct core_pass *pass = myco_alloc(sizeof *pass);
    *pass = (struct core_pass){.query = *query,
        .septum = copy->septum,
        .index = copy->index,
        .epoch = myco_hypha_set(copy->hypha)->epoch,
        .token = ++core->serve->next_token};
    myco_list_append(&state->passes, &pass->link);
    state->pass_count++;
    myco_buf_bytes(&pass->prefix, query->prefix.data, query->prefix.size);
    myco_buf_bytes(&pass->after, query->after.data, query->after.size);
    pass->query.prefix = myco_buf_as_slice(&pass->prefix);
    pass->query.after = myco_bytes(NULL, 0);
    if (pass->prefix.failed || pass->after.failed) {
        pass_free(core, pass);
        return MYCO_ENOMEM;
    }
    struct core_token *kept = myco_memdup(token, sizeof *token);
    kept->reply = myco_alloc(sizeof *kept->reply);
    kept->reply->look = true;
    if (token->number) *token->number = pass->token;
    myco_map_put(&core->serve->tokens, pass->token, kept);
    myco_defer(core->env, &state->pass_step, step, core);
    return 0;
}

void core_passes_close(struct myco_core *core)
{
    struct core_maintenance *state = &core->copies->maintenance;
    myco_defer_cancel(&state->pass_step);
    MYCO_LIST_EACH (item, &state->passes)
        pass_free(core, MYCO_CONTAINER(item, struct core_pass, link));
}
