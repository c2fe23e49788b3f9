/* ZUNION, ZINTER, ZDIFF and their variants. The members of a plain set have the score 1. */
#include <math.h>

#include "redis/engine/containers.h"
#include "redis/engine/work_budget.h"

enum set_operation { SET_INTER, SET_UNION, SET_DIFF };
enum output_mode { OUTPUT_REPLY, OUTPUT_STORE, OUTPUT_COUNT };

struct source {
    const struct myco_container *container; /* NULL if the key is absent */
    double weight;
};

struct member {
    struct myco_slice name;
    double score;
};

struct zset_combination {
    struct redis_run *run;
    enum set_operation operation;
    enum output_mode output;
    enum { SUM, MIN, MAX } aggregate;
    bool with_scores;
    int64_t member_limit; /* 0 for no limit */
    struct source *sources;
    uint32_t source_count, current; /* current: the source being iterated */
    struct member *members;         /* NULL if they are only counted */
    size_t member_count;
};

/* Parses a key count and that many keys, from argument number `*argument`, which it advances. */
static bool parse_key_list(
    struct redis_call *call, uint32_t *argument, struct zset_combination *state)
{
    int64_t source_count;
    if (!redis_parse_int(call, (*argument)++, &source_count)) return false;
    if (source_count < 1) {
        myco_resp_error(call->out, "ERR at least 1 input key is needed for '%s' command",
            redis_specs[call->command].name);
        return false;
    }
    if (source_count > call->argc - *argument) return redis_reject(call, REDIS_ERR_SYNTAX);
    state->source_count = (uint32_t)source_count;
    state->sources = redis_alloc(call->run, (size_t)source_count * sizeof(struct source));
    for (uint32_t i = 0; state->sources && i < source_count; i++, ++*argument) {
        struct redis_entry entry;
        if (!redis_charge(call->run, 1)) return false;
        bool exists = redis_lookup(call->run, call->arguments[*argument], &entry);
        enum myco_type type = entry.container ? entry.container->type : MYCO_TYPE_STRING;
        if (exists && type != MYCO_TYPE_SET && type != MYCO_TYPE_SORTED)
            return redis_reject(call, REDIS_WRONGTYPE);
        state->sources[i] = (struct source){entry.container, 1};
    }
    return state->sources != NULL;
}

static bool parse_aggregate_option(
    const struct redis_call *call, uint32_t argument, struct zset_combination *state)
{
    struct myco_slice word = call->arguments[argument];
    state->aggregate = redis_is_word(word, "min") ? MIN : redis_is_word(word, "max") ? MAX : SUM;
    return state->aggregate != SUM || redis_is_word(word, "sum") ||
           redis_reject(call, REDIS_ERR_SYNTAX);
}

static bool read_options(
    const struct redis_call *call, uint32_t argument, struct zset_combination *state)
{
    bool allows_weights = state->operation != SET_DIFF && state->output != OUTPUT_COUNT;
    for (; argument < call->argc && redis_charge(call->run, 3); argument++) {
        struct myco_slice word = call->arguments[argument];
        uint32_t args_left = call->argc - argument - 1;
        if (allows_weights && args_left >= state->source_count && redis_is_word(word, "weights")) {
            for (uint32_t i = 0; i < state->source_count && redis_charge(call->run, 15); i++)
                if (!redis_read_score(call->arguments[++argument], &state->sources[i].weight, NULL))
                    return redis_reject(call, "ERR weight value is not a float");
        } else if (allows_weights && args_left && redis_is_word(word, "aggregate")) {
            if (!parse_aggregate_option(call, ++argument, state)) return false;
        } else if (state->output == OUTPUT_REPLY && redis_is_word(word, "withscores")) {
            state->with_scores = true;
        } else if (state->output == OUTPUT_COUNT && args_left && redis_is_word(word, "limit")) {
            if (!myco_resp_number(call->arguments[++argument], &state->member_limit) ||
                state->member_limit < 0)
                return redis_reject(call, "ERR LIMIT can't be negative");
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    return true;
}

/* ── Combining ── As in Redis, 0 times infinity gives 0, and so does inf plus -inf. */

static double weighted_score(const struct source *source, const struct myco__element *element)
{
    bool with_scores = source->container->type == MYCO_TYPE_SORTED;
    return source->weight * (with_scores ? myco_score_decode(element->value) : 1);
}

static double aggregate_scores(const struct zset_combination *state, double score, double other)
{
    if (state->aggregate == MIN) return other < score ? other : score;
    if (state->aggregate == MAX) return other > score ? other : score;
    return isnan(score + other) ? 0 : score + other;
}

static bool combine_member_scores(const struct myco__element *element, void *data)
{
    struct zset_combination *state = data;
    double score = weighted_score(&state->sources[state->current], element);
    if (isnan(score)) score = 0;
    for (uint32_t i = 1; state->operation != SET_UNION && i < state->source_count; i++) {
        const struct source *other = &state->sources[i];
        struct myco__element found;
        if (!redis_charge_bytes(state->run, REDIS_SEARCH_WORK, element->key.size)) return false;
        bool is_member =
            other->container && myco_container_find(other->container, element->key, &found, NULL);
        if (is_member != (state->operation == SET_INTER)) return true;
        if (is_member) score = aggregate_scores(state, score, weighted_score(other, &found));
    }
    if (state->members) state->members[state->member_count] = (struct member){element->key, score};
    return ++state->member_count != (uint64_t)state->member_limit && redis_charge(state->run, 3);
}

static int compare_sizes(const void *a, const void *b, struct redis_run *run)
{
    const struct source *first = a, *other = b;
    uint64_t first_count = redis_count(first->container),
             other_count = redis_count(other->container);
    (void)run;
    return (first_count > other_count) - (first_count < other_count);
}

static int compare_names(const void *a, const void *b, struct redis_run *run)
{
    const struct member *first = a, *other = b;
    return redis_metered_compare(run, first->name, other->name);
}

static int compare_scores(const void *a, const void *b, struct redis_run *run)
{
    const struct member *first = a, *other = b;
    if (first->score != other->score) return first->score < other->score ? -1 : 1;
    return redis_metered_compare(run, first->name, other->name);
}

static void merge_duplicates(struct zset_combination *state)
{
    struct member *members = state->members;
    size_t unique_count = 0;
    struct redis_run *run = state->run;
    if (!redis_sort(run, members, state->member_count, sizeof *members, compare_names)) return;
    for (size_t i = 0; i < state->member_count && redis_charge(run, 5); i++) {
        if (unique_count &&
            redis_metered_compare(run, members[unique_count - 1].name, members[i].name) == 0)
            members[unique_count - 1].score =
                aggregate_scores(state, members[unique_count - 1].score, members[i].score);
        else
            members[unique_count++] = members[i];
    }
    state->member_count = unique_count;
}

/* Computes the result. The smallest source comes first, and an intersection iterates only over that
 * one. Returns false if the run cannot continue. */
static bool compute_combination(struct redis_run *run, struct zset_combination *state)
{
    uint32_t scanned_sources = state->operation == SET_UNION ? state->source_count : 1;
    uint64_t count_max = 0;
    if (state->operation != SET_DIFF &&
        !redis_sort(run, state->sources, state->source_count, sizeof(struct source), compare_sizes))
        return false;
    for (uint32_t i = 0; i < scanned_sources; i++)
        count_max += redis_count(state->sources[i].container);
    if (state->output != OUTPUT_COUNT) {
        if (!redis_check_work_budget_for(run, count_max * REDIS_SEARCH_WORK)) return false;
        state->members = redis_alloc(run, count_max * sizeof(struct member));
        if (!state->members) return false;
    }
    for (; state->current < scanned_sources && redis_charge(run, 1); state->current++) {
        const struct myco_container *container = state->sources[state->current].container;
        if (container) redis_each_element(container, 0, combine_member_scores, state);
    }
    if (state->output == OUTPUT_COUNT) return !run->status;
    if (state->operation == SET_UNION) merge_duplicates(state);
    return redis_sort(
        run, state->members, state->member_count, sizeof(struct member), compare_scores);
}

static void reply_members(const struct redis_call *call, const struct zset_combination *state)
{
    bool nests_pairs = state->with_scores && call->run->resp_version == 3;
    myco_resp_array(call->out, state->member_count * (state->with_scores && !nests_pairs ? 2 : 1));
    for (size_t i = 0; i < state->member_count; i++) {
        if (!redis_charge_bytes(call->run, 15, state->members[i].name.size)) return;
        if (nests_pairs) myco_resp_array(call->out, 2);
        myco_resp_bytes(call->out, state->members[i].name);
        if (state->with_scores) redis_reply_score(call, state->members[i].score);
    }
}

static void store_members(struct redis_call *call, const struct zset_combination *state)
{
    struct myco_buf edits = redis_begin_replacing_edits(MYCO_TYPE_SORTED);
    for (size_t i = 0; i < state->member_count && !call->run->status; i++) {
        redis_put_score(&edits, state->members[i].name, state->members[i].score);
        redis_charge_bytes(call->run, 10, state->members[i].name.size);
    }
    redis_store_result(call, call->arguments[1], &edits);
}

void redis_do_zinter(struct redis_call *call)
{
    enum set_operation operation =
        call->command == REDIS_DO_zunion || call->command == REDIS_DO_zunionstore ? SET_UNION
        : call->command == REDIS_DO_zdiff || call->command == REDIS_DO_zdiffstore ? SET_DIFF
                                                                                  : SET_INTER;
    enum output_mode output = redis_specs[call->command].flags & REDIS_WRITE ? OUTPUT_STORE
                              : call->command == REDIS_DO_zintercard         ? OUTPUT_COUNT
                                                                             : OUTPUT_REPLY;
    struct zset_combination state = {.run = call->run, .operation = operation, .output = output};
    uint32_t arg_index = output == OUTPUT_STORE ? 2 : 1;
    if (!parse_key_list(call, &arg_index, &state) || !read_options(call, arg_index, &state)) return;
    if (!state.sources || !compute_combination(call->run, &state)) return;
    if (output == OUTPUT_REPLY)
        reply_members(call, &state);
    else if (output == OUTPUT_STORE)
        store_members(call, &state);
    else
        myco_resp_integer(call->out, (int64_t)state.member_count);
}
