/* The Redis commands for sets, such as SADD and SINTER. */
#include "redis/engine/containers.h"
#include "redis/engine/random_elements.h"
#include "redis/engine/range_reply.h"
#include "redis/engine/work_budget.h"

static bool open_set(struct redis_call *call, uint32_t argument, const struct myco_container **set)
{
    return redis_lookup_container(call, call->arguments[argument], MYCO_TYPE_SET, set);
}

static bool has_member(const struct myco_container *set, struct myco_slice member)
{
    struct myco__element element;
    return set && myco_container_find(set, member, &element, NULL);
}

static void put_member(struct myco_buf *edits, struct myco_slice member)
{
    struct myco__element element = {.key = member};
    myco_edit_put(edits, &element);
}

void redis_do_sismember(struct redis_call *call)
{
    const struct myco_container *set;
    if (!open_set(call, 1, &set)) return;
    bool is_many = call->command == REDIS_DO_smismember;
    if (is_many) myco_resp_array(call->out, call->argc - 2);
    for (uint32_t i = 2; i < call->argc && (!is_many || redis_charge_argument_search(call, i)); i++)
        myco_resp_integer(call->out, has_member(set, call->arguments[i]));
}

void redis_do_smembers(struct redis_call *call)
{
    const struct myco_container *set;
    if (!open_set(call, 1, &set)) return;
    myco_resp_set_header(call->out, redis_count(set), call->run->resp_version);
    redis_reply_range(
        call, &(struct redis_range){set, 0, redis_count(set), REDIS_STYLE_KEYS, false});
}

/* Implements SADD, SREM and ZREM. */
void redis_do_sadd(struct redis_call *call)
{
    enum myco_type type = call->command == REDIS_DO_zrem ? MYCO_TYPE_SORTED : MYCO_TYPE_SET;
    bool adds = call->command == REDIS_DO_sadd;
    const struct myco_container *set;
    struct myco_buf edits = {0};
    if (!redis_lookup_container(call, call->arguments[1], type, &set)) return;
    uint64_t old_count = redis_count(set);
    myco_edits_begin(&edits, type);
    for (uint32_t i = 2; i < call->argc && redis_charge_argument_search(call, i); i++) {
        if (has_member(set, call->arguments[i]) == adds) continue;
        if (adds)
            put_member(&edits, call->arguments[i]);
        else
            myco_edit_delete(&edits, call->arguments[i]);
    }
    if (edits.size == 1)
        myco_buf_free(&edits);
    else if (!redis_apply_edits(call, call->arguments[1], &edits, &set))
        return;
    uint64_t new_count = redis_count(set);
    myco_resp_integer(call->out,
        (int64_t)(new_count > old_count ? new_count - old_count : old_count - new_count));
}

struct spop_state {
    const struct redis_call *call;
    struct myco_buf *edits;
};

static bool pop_member(const struct myco__element *element, void *data)
{
    const struct spop_state *state = data;
    myco_resp_bytes(state->call->out, element->key);
    myco_edit_delete(state->edits, element->key);
    return redis_charge_bytes(state->call->run, 6, 2 * element->key.size);
}

/* SPOP key [count]: the log names the chosen members, so replicas need no randomness. */
void redis_do_spop(struct redis_call *call)
{
    const struct myco_container *set;
    struct myco_buf edits = {0};
    int64_t requested_count;
    bool has_count = call->argc == 3;
    if (!redis_parse_pop_count(call, &requested_count)) return;
    if (!open_set(call, 1, &set)) return;
    uint64_t set_size = redis_count(set),
             popped = (uint64_t)requested_count < set_size ? (uint64_t)requested_count : set_size;
    if (!has_count && !set_size) {
        myco_resp_null(call->out, call->run->resp_version);
        return;
    }
    if (!redis_check_work_budget_for(call->run, popped * 5 * REDIS_SEARCH_WORK)) return;
    if (has_count) myco_resp_set_header(call->out, popped, call->run->resp_version);
    myco_edits_begin(&edits, MYCO_TYPE_SET);
    redis_sample_elements(call->run, set, popped, pop_member, &(struct spop_state){call, &edits});
    if (popped)
        redis_apply_edits(call, call->arguments[1], &edits, &set);
    else
        myco_buf_free(&edits);
}

void redis_do_smove(struct redis_call *call)
{
    const struct myco_container *from, *to;
    struct myco_buf source_edits = {0}, target_edits = {0};
    struct myco_slice member = call->arguments[3];
    if (!open_set(call, 1, &from)) return;
    if (!from) {
        myco_resp_integer(call->out, 0);
        return;
    }
    if (!open_set(call, 2, &to)) return;
    bool is_member = has_member(from, member);
    bool should_move = is_member && myco_key_compare(call->arguments[1], call->arguments[2]) != 0;
    /* Do not write to a target that already has the member, as that would trigger a WATCH. */
    bool should_add = should_move && !has_member(to, member);
    if (should_move) {
        myco_edits_begin(&source_edits, MYCO_TYPE_SET);
        myco_edit_delete(&source_edits, member);
        if (!redis_apply_edits(call, call->arguments[1], &source_edits, &from)) return;
    }
    if (should_add) {
        myco_edits_begin(&target_edits, MYCO_TYPE_SET);
        put_member(&target_edits, member);
        if (!redis_apply_edits(call, call->arguments[2], &target_edits, &to)) return;
    }
    myco_resp_integer(call->out, is_member);
}

enum set_operation { SET_INTER, SET_UNION, SET_DIFF };

#define UNSORTED_UNION_MAX 8 /* A union of more sets finds duplicates by sorting. */

struct set_combination {
    struct redis_run *run;
    const struct myco_container **inputs;
    uint32_t input_count;
    enum set_operation operation;
    struct myco_buf *out; /* Gets the result: a reply, or edits if `is_store`. NULL: only count. */
    bool is_store;
    uint64_t result_count, limit;
    uint32_t input_index; /* the input being iterated; a union skips members of earlier inputs */
};

static bool belongs_in_result(const struct set_combination *state, struct myco_slice member)
{
    uint32_t input_end = state->operation == SET_UNION ? state->input_index : state->input_count;
    for (uint32_t i = 0; i < input_end; i++) {
        if (i == state->input_index) continue;
        if (!redis_charge_bytes(state->run, REDIS_SEARCH_WORK, member.size)) return false;
        if (has_member(state->inputs[i], member) != (state->operation == SET_INTER)) return false;
    }
    return true;
}

static bool add_result_member(struct set_combination *state, struct myco_slice member)
{
    if (state->is_store)
        put_member(state->out, member);
    else if (state->out)
        myco_resp_bytes(state->out, member);
    return redis_charge_bytes(state->run, 4, member.size) && ++state->result_count != state->limit;
}

static bool add_member_if_in_result(const struct myco__element *element, void *data)
{
    struct set_combination *state = data;
    return belongs_in_result(state, element->key) ? add_result_member(state, element->key)
                                                  : !state->run->status;
}

struct member_list {
    struct redis_run *run;
    struct myco_slice *members;
    size_t member_count;
};

static bool append_member(const struct myco__element *element, void *data)
{
    struct member_list *list = data;
    list->members[list->member_count++] = element->key;
    return redis_charge(list->run, 2);
}

static int compare_members(const void *a, const void *b, struct redis_run *run)
{
    return redis_metered_compare(run, *(const struct myco_slice *)a, *(const struct myco_slice *)b);
}

static bool union_by_sorting(struct set_combination *state)
{
    struct redis_run *run = state->run;
    uint64_t member_count = 0;
    for (uint32_t i = 0; i < state->input_count && redis_charge(run, 1); i++)
        member_count += redis_count(state->inputs[i]);
    struct myco_slice *members = redis_alloc(run, member_count * sizeof *members);
    struct member_list list = {run, members, 0};
    for (uint32_t i = 0; i < state->input_count && redis_charge(run, 1); i++)
        if (state->inputs[i]) redis_each_element(state->inputs[i], 0, append_member, &list);
    if (!redis_sort(run, members, member_count, sizeof *members, compare_members)) return false;
    for (size_t i = 0; i < member_count && redis_charge(run, 3); i++)
        if (!i || redis_metered_compare(run, members[i - 1], members[i]) != 0)
            /* A union has no limit, and the loop's condition notices if the run must stop. */
            (void)add_result_member(state, members[i]);
    return !run->status;
}

/* Combines `count` sets, named from argument `first` on. Returns false after an error. */
static bool combine_sets(
    struct redis_call *call, uint32_t first, uint32_t count, struct set_combination *state)
{
    state->inputs = redis_alloc(call->run, count * sizeof *state->inputs);
    state->input_count = count;
    state->run = call->run;
    if (!state->inputs) return false;
    for (uint32_t i = 0; i < count; i++)
        if (!redis_charge(call->run, 1) || !open_set(call, first + i, &state->inputs[i]))
            return false;
    if (state->operation == SET_UNION && count > UNSORTED_UNION_MAX) return union_by_sorting(state);
    if (state->operation == SET_INTER) /* Iterate over the smallest set. */
        for (uint32_t i = 1; i < count; i++)
            if (redis_count(state->inputs[i]) < redis_count(state->inputs[state->input_index]))
                state->input_index = i;
    uint32_t last_input = state->operation == SET_UNION ? count - 1 : state->input_index;
    for (; state->input_index <= last_input && !call->run->status; state->input_index++) {
        const struct myco_container *set = state->inputs[state->input_index];
        if (set) redis_each_element(set, 0, add_member_if_in_result, state);
    }
    return !call->run->status;
}

void redis_do_sinter(struct redis_call *call)
{
    enum set_operation operation = call->command == REDIS_DO_sinter   ? SET_INTER
                                   : call->command == REDIS_DO_sunion ? SET_UNION
                                                                      : SET_DIFF;
    struct myco_buf members = {0};
    struct set_combination state = {.operation = operation, .out = &members};
    if (combine_sets(call, 1, call->argc - 1, &state)) {
        myco_resp_set_header(call->out, state.result_count, call->run->resp_version);
        redis_metered_append(call->run, call->out, &members);
    }
    myco_buf_free(&members);
}

void redis_do_sinterstore(struct redis_call *call)
{
    enum set_operation operation = call->command == REDIS_DO_sinterstore   ? SET_INTER
                                   : call->command == REDIS_DO_sunionstore ? SET_UNION
                                                                           : SET_DIFF;
    struct myco_buf edits = redis_begin_replacing_edits(MYCO_TYPE_SET);
    struct set_combination combination = {.operation = operation, .out = &edits, .is_store = true};
    if (combine_sets(call, 2, call->argc - 2, &combination))
        redis_store_result(call, call->arguments[1], &edits);
    else
        myco_buf_free(&edits);
}

/* SINTERCARD numkeys key … [LIMIT limit] */
void redis_do_sintercard(struct redis_call *call)
{
    int64_t count, limit = 0;
    struct set_combination state = {.operation = SET_INTER};
    if (!myco_resp_number(call->arguments[1], &count) || count < 1) {
        myco_resp_error(call->out, "ERR numkeys should be greater than 0");
        return;
    }
    uint64_t arguments_left = (uint64_t)call->argc - 2 - (uint64_t)count;
    if ((uint64_t)count > call->argc - 2) {
        myco_resp_error(call->out, "ERR Number of keys can't be greater than number of args");
        return;
    }
    if (arguments_left &&
        (arguments_left != 2 || !redis_is_word(call->arguments[call->argc - 2], "limit"))) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (arguments_left &&
        (!myco_resp_number(call->arguments[call->argc - 1], &limit) || limit < 0)) {
        myco_resp_error(call->out, "ERR LIMIT can't be negative");
        return;
    }
    state.limit = (uint64_t)limit;
    if (combine_sets(call, 2, (uint32_t)count, &state))
        myco_resp_integer(call->out, (int64_t)state.result_count);
}
