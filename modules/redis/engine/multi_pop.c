/* LMPOP and ZMPOP, which pop elements from one end of the first non-empty key. */
#include "redis/engine/containers.h"
#include "redis/engine/range_reply.h"
#include "redis/engine/work_budget.h"

struct pop_options {
    uint32_t key_count; /* The number of keys, which start at argument 2. */
    bool pops_from_end;
    int64_t pop_limit;
};

/* Parses numkeys key … FIRST|LAST [COUNT count], where `first` and `last` name the two ends. */
static bool read_pop_options(
    const struct redis_call *call, const char *first, const char *last, struct pop_options *options)
{
    int64_t key_count;
    if (!myco_resp_number(call->arguments[1], &key_count) || key_count < 1)
        return redis_reject(call, "ERR numkeys should be greater than 0");
    if (key_count >= call->argc - 2) return redis_reject(call, REDIS_ERR_SYNTAX);
    uint32_t arg_index = 2 + (uint32_t)key_count;
    *options = (struct pop_options){
        (uint32_t)key_count, redis_is_word(call->arguments[arg_index], last), 1};
    if (!options->pops_from_end && !redis_is_word(call->arguments[arg_index], first))
        return redis_reject(call, REDIS_ERR_SYNTAX);
    if (arg_index + 2 < call->argc && redis_is_word(call->arguments[arg_index + 1], "count")) {
        arg_index += 2;
        if (!myco_resp_number(call->arguments[arg_index], &options->pop_limit) ||
            options->pop_limit < 1)
            return redis_reject(call, "ERR count should be greater than 0");
    }
    return arg_index + 1 == call->argc || redis_reject(call, REDIS_ERR_SYNTAX);
}

static void pop_from_key(struct redis_call *call, const struct pop_options *options,
    struct myco_slice key, const struct myco_container *container)
{
    const struct myco_container *remaining;
    struct myco_buf edits = {0};
    uint64_t length = container->element_count;
    uint64_t pop_count =
        (uint64_t)options->pop_limit < length ? (uint64_t)options->pop_limit : length;
    myco_resp_array(call->out, 2);
    myco_resp_bytes(call->out, key);
    myco_resp_array(call->out, pop_count);
    redis_reply_range(call,
        &(struct redis_range){container, options->pops_from_end ? length - pop_count : 0, pop_count,
            container->type == MYCO_TYPE_LIST ? REDIS_STYLE_VALUES : REDIS_STYLE_PAIRS,
            options->pops_from_end});
    myco_edits_begin(&edits, container->type);
    myco_edit_remove_range(&edits, options->pops_from_end ? -1 : 0, pop_count);
    redis_apply_edits(call, key, &edits, &remaining);
}

void redis_do_lmpop(struct redis_call *call)
{
    bool is_list = call->command == REDIS_DO_lmpop;
    enum myco_type type = is_list ? MYCO_TYPE_LIST : MYCO_TYPE_SORTED;
    const struct myco_container *container;
    struct pop_options options = {0};
    if (!read_pop_options(call, is_list ? "left" : "min", is_list ? "right" : "max", &options))
        return;
    for (uint32_t i = 2; i < 2 + options.key_count && redis_charge(call->run, 1); i++) {
        if (!redis_lookup_container(call, call->arguments[i], type, &container)) return;
        if (!container) continue;
        pop_from_key(call, &options, call->arguments[i], container);
        return;
    }
    myco_resp_null_array(call->out, call->run->resp_version);
}
