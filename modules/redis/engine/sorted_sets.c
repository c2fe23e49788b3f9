/* Sorted set commands. Unions, intersections and differences are in sorted_sets_combine.c. */
#include <math.h>

#include "platform/optional_result.h"
#include "redis/engine/containers.h"
#include "redis/engine/range_reply.h"
#include "redis/engine/work_budget.h"

static bool open_sorted_set(struct redis_call *call, const struct myco_container **sorted)
{
    return redis_lookup_container(call, call->arguments[1], MYCO_TYPE_SORTED, sorted);
}

static bool find_member(
    const struct myco_container *sorted, struct myco_slice member, double *score, uint64_t *rank)
{
    struct myco__element element;
    if (!sorted || !myco_container_find(sorted, member, &element, rank)) return false;
    *score = myco_score_decode(element.value);
    return true;
}

/* ── ZADD ── */

enum { IF_ABSENT = 1, IF_PRESENT = 2, IF_GREATER = 4, IF_LESS = 8, CHANGED = 16, INCREMENT = 32 };

/* Parses ZADD's options. Returns the position of the first score, or 0 after an error reply. */
static uint32_t read_options(const struct redis_call *call, unsigned *options)
{
    static const char *const names[] = {"nx", "xx", "gt", "lt", "ch", "incr"};
    uint32_t arg_index = 2;
    *options = 0;
    for (; arg_index < call->argc; arg_index++) {
        unsigned option = 0;
        while (option < 6 && !redis_is_word(call->arguments[arg_index], names[option])) option++;
        if (option == 6) break;
        *options |= 1u << option;
    }
    uint32_t arguments_left = call->argc - arg_index;
    bool has_nx_and_xx = *options & IF_ABSENT && *options & IF_PRESENT;
    bool has_gt_or_lt = *options & (IF_GREATER | IF_LESS);
    if (!arguments_left || arguments_left % 2)
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
    else if (has_nx_and_xx)
        myco_resp_error(call->out, "ERR XX and NX options at the same time are not compatible");
    else if ((*options & IF_ABSENT && has_gt_or_lt) ||
             (*options & IF_GREATER && *options & IF_LESS))
        myco_resp_error(
            call->out, "ERR GT, LT, and/or NX options at the same time are not compatible");
    else if (*options & INCREMENT && arguments_left != 2)
        myco_resp_error(call->out, "ERR INCR option supports a single increment-element pair");
    else
        return arg_index;
    return 0;
}

static bool zadd_conditions_hold(unsigned options, bool exists, double old_score, double new_score)
{
    if (options & IF_ABSENT) return !exists;
    if (!exists) return !(options & IF_PRESENT);
    if (options & IF_GREATER) return new_score > old_score;
    return !(options & IF_LESS) || new_score < old_score;
}

struct zadd_result {
    uint64_t added_count, changed_count;
    double score;
    bool was_applied;
};

struct score_pair {
    const struct myco_slice *member; /* points to an argument */
    double score;
};

static int compare_members(const void *a, const void *b, struct redis_run *run)
{
    const struct score_pair *first = a, *second = b;
    return redis_metered_compare(run, *first->member, *second->member);
}

/* Parses score-member pairs, and sorts them stably by member. A lone pair is stored in `single`, to
 * avoid an allocation. Returns NULL after an error reply, or if the batch cannot continue. */
static const struct score_pair *read_score_pairs(
    struct redis_call *call, uint32_t from, uint32_t count, struct score_pair *single)
{
    struct score_pair *pairs = count == 1 ? single : redis_alloc(call->run, count * sizeof *pairs);
    if (!pairs) return NULL;
    for (uint32_t i = 0; i < count && redis_charge(call->run, 15); i++, from += 2) {
        pairs[i].member = &call->arguments[from + 1];
        if (redis_read_score(call->arguments[from], &pairs[i].score, NULL)) continue;
        myco_resp_error(call->out, "ERR value is not a valid float");
        return NULL;
    }
    return redis_sort(call->run, pairs, count, sizeof *pairs, compare_members) ? pairs : NULL;
}

/* Applies the (score, member) pairs in order, so that a repeated member sees its earlier score. */
static bool add_scored_members(
    struct redis_call *call, uint32_t from, unsigned options, struct zadd_result *result)
{
    const struct myco_container *sorted;
    struct myco_slice key = call->arguments[1];
    uint32_t pair_count = (call->argc - from) / 2;
    struct score_pair single_pair_storage;
    const struct score_pair *pairs = read_score_pairs(call, from, pair_count, &single_pair_storage);
    if (!pairs || !open_sorted_set(call, &sorted)) return false;
    struct myco_buf edits = {0};
    double old_score = 0;
    bool is_member = false;
    for (uint32_t i = 0; i < pair_count; i++) {
        if (!redis_charge_bytes(call->run, REDIS_SEARCH_WORK, pairs[i].member->size)) break;
        if (!i || myco_key_compare(*pairs[i].member, *pairs[i - 1].member) != 0)
            is_member = find_member(sorted, *pairs[i].member, &old_score, NULL);
        bool adds = options & INCREMENT && is_member && !(options & IF_ABSENT); /* INCR: one pair */
        double score = adds ? old_score + pairs[i].score : pairs[i].score;
        if (isnan(score)) return redis_reject(call, "ERR resulting score is not a number (NaN)");
        result->was_applied = zadd_conditions_hold(options, is_member, old_score, score);
        result->score = score;
        if (!result->was_applied || (is_member && score == old_score)) continue;
        if (!edits.size) myco_edits_begin(&edits, MYCO_TYPE_SORTED);
        redis_put_score(&edits, *pairs[i].member, score);
        ++*(is_member ? &result->changed_count : &result->added_count);
        is_member = true;
        old_score = score;
    }
    return !(result->added_count + result->changed_count) ||
           redis_apply_edits(call, key, &edits, &sorted);
}

void redis_do_zadd(struct redis_call *call)
{
    struct zadd_result result = {0};
    unsigned options;
    uint32_t first_pair = read_options(call, &options);
    if (!first_pair || !add_scored_members(call, first_pair, options, &result)) return;
    if (!(options & INCREMENT))
        myco_resp_integer(call->out,
            (int64_t)(result.added_count + (options & CHANGED ? result.changed_count : 0)));
    else if (result.was_applied)
        redis_reply_score(call, result.score);
    else
        myco_resp_null(call->out, call->run->resp_version);
}

void redis_do_zincrby(struct redis_call *call)
{
    struct zadd_result result = {0};
    if (add_scored_members(call, 2, INCREMENT, &result)) redis_reply_score(call, result.score);
}

/* ── Single members ── */

void redis_do_zscore(struct redis_call *call)
{
    const struct myco_container *sorted;
    double score;
    if (!open_sorted_set(call, &sorted)) return;
    bool is_many = call->command == REDIS_DO_zmscore;
    if (is_many) myco_resp_array(call->out, call->argc - 2);
    for (uint32_t i = 2; i < call->argc && (!is_many || redis_charge_argument_search(call, i)); i++)
        if (find_member(sorted, call->arguments[i], &score, NULL))
            redis_reply_score(call, score);
        else
            myco_resp_null(call->out, call->run->resp_version);
}

void redis_do_zrank(struct redis_call *call)
{
    bool from_last = call->command == REDIS_DO_zrevrank;
    const struct myco_container *sorted;
    double score;
    uint64_t rank;
    bool with_scores = call->argc == 4 && redis_is_word(call->arguments[3], "withscore");
    if (call->argc > 4) {
        redis_reject_arity(call);
        return;
    }
    if (call->argc > 3 && !with_scores) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (!open_sorted_set(call, &sorted)) return;
    if (!find_member(sorted, call->arguments[2], &score, &rank)) {
        (with_scores ? myco_resp_null_array : myco_resp_null)(call->out, call->run->resp_version);
        return;
    }
    if (with_scores) myco_resp_array(call->out, 2);
    myco_resp_integer(call->out, (int64_t)(from_last ? sorted->element_count - rank - 1 : rank));
    if (with_scores) redis_reply_score(call, score);
}

/* ── Ranges ── */

enum range_kind { BY_RANK, BY_SCORE, BY_LEX };

struct zset_range {
    enum range_kind kind;
    struct myco_slice first, last; /* the unparsed bounds; `first` is the lower one */
    bool reverse, with_scores, has_limit;
    int64_t offset, limit; /* LIMIT; a negative count means all */
};

/* Converts a bound ("[a", "(a", "-" or "+") to the rank of the first member in the range or, for an
 * upper bound, of the first member beyond it. Returns false if the bound is invalid. */
static bool find_lex_bound(
    const struct myco_container *sorted, struct myco_slice text, bool is_upper, uint64_t *rank)
{
    const char *chars = text.data;
    uint64_t low = 0, high = redis_count(sorted);
    if (text.size == 1 && (*chars == '-' || *chars == '+')) {
        *rank = *chars == '-' ? 0 : high;
        return true;
    }
    if (!text.size || (*chars != '[' && *chars != '(')) return false;
    struct myco_slice member = {chars + 1, text.size - 1};
    bool skips_equal = (*chars == '(') != is_upper;
    while (low < high) {
        uint64_t middle = low + (high - low) / 2;
        int order = myco_key_compare(redis_element_at(sorted, middle).key, member);
        if (order < 0 || (order == 0 && skips_equal))
            low = middle + 1;
        else
            high = middle;
    }
    *rank = low;
    return true;
}

/* Converts a range to the ranks [*from, *end), before LIMIT. Returns false after an error reply. */
static bool find_range(const struct redis_call *call, const struct myco_container *sorted,
    const struct zset_range *range, uint64_t *from, uint64_t *end)
{
    uint64_t member_count = redis_count(sorted);
    int64_t first, last;
    double low, high;
    bool is_min_exclusive = false, open_high = false;
    *from = *end = 0;
    if (range->kind == BY_SCORE) {
        if (!redis_read_score(range->first, &low, &is_min_exclusive) ||
            !redis_read_score(range->last, &high, &open_high))
            return redis_reject(call, "ERR min or max is not a float");
        if (sorted) *from = myco_container_score_rank(sorted, low, is_min_exclusive);
        if (sorted) *end = myco_container_score_rank(sorted, high, !open_high);
    } else if (range->kind == BY_LEX) {
        if (!find_lex_bound(sorted, range->first, false, from) ||
            !find_lex_bound(sorted, range->last, true, end))
            return redis_reject(call, "ERR min or max not valid string range item");
    } else {
        if (!myco_resp_number(range->first, &first) || !myco_resp_number(range->last, &last))
            return redis_reject(call, REDIS_ERR_NOT_INTEGER);
        uint64_t start, count = redis_resolve_range(member_count, first, last, &start);
        if (count) *from = range->reverse ? member_count - start - count : start;
        *end = *from + count;
    }
    if (*end < *from) *end = *from;
    return true;
}

/* Applies LIMIT, whose offset counts from the high end of a reverse range. */
static void apply_limit(const struct zset_range *range, uint64_t *from, uint64_t *end)
{
    uint64_t range_length = *end - *from;
    if (!range->has_limit) return;
    uint64_t skip = range->offset < 0 || (uint64_t)range->offset > range_length
                        ? range_length
                        : (uint64_t)range->offset;
    uint64_t members_left = range_length - skip;
    if (range->limit >= 0 && (uint64_t)range->limit < members_left)
        members_left = (uint64_t)range->limit;
    if (range->reverse) {
        *end -= skip;
        *from = *end - members_left;
    } else {
        *from += skip;
        *end = *from + members_left;
    }
}

/* Replies with a range. RESP3 nests each member with its score, and RESP2 alternates them. */
static void reply_range(const struct redis_call *call, const struct myco_container *sorted,
    const struct zset_range *range, uint64_t from, uint64_t end)
{
    bool nests_pairs = range->with_scores && call->run->resp_version == 3;
    uint64_t member_count = end - from;
    myco_resp_array(
        call->out, range->with_scores && !nests_pairs ? member_count * 2 : member_count);
    redis_reply_range(
        call, &(struct redis_range){sorted, from, member_count,
                  range->with_scores ? REDIS_STYLE_SCORES : REDIS_STYLE_KEYS, range->reverse});
}

/* Parses the options after the bounds. `is_generic` (ZRANGE) allows BYSCORE, BYLEX and REV. */
static bool read_range(
    const struct redis_call *call, uint32_t argument, bool is_generic, struct zset_range *range)
{
    for (uint32_t i = argument; i < call->argc; i++) {
        struct myco_slice word = call->arguments[i];
        if (call->command != REDIS_DO_zrangestore && redis_is_word(word, "withscores")) {
            range->with_scores = true;
        } else if (redis_is_word(word, "limit") && i + 2 < call->argc) {
            range->has_limit = true;
            if (!redis_parse_int(call, i + 1, &range->offset) ||
                !redis_parse_int(call, i + 2, &range->limit))
                return false;
            i += 2;
        } else if (is_generic && redis_is_word(word, "byscore")) {
            range->kind = BY_SCORE;
        } else if (is_generic && redis_is_word(word, "bylex")) {
            range->kind = BY_LEX;
        } else if (is_generic && redis_is_word(word, "rev")) {
            range->reverse = true;
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    if (range->kind == BY_RANK && range->limit == -1) range->has_limit = false; /* as in Redis */
    if (range->has_limit && range->kind == BY_RANK)
        return redis_reject(call, "ERR syntax error, LIMIT is only supported in combination with "
                                  "either BYSCORE or BYLEX");
    if (range->with_scores && range->kind == BY_LEX)
        return redis_reject(
            call, "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
    return true;
}

/* Parses KEY FIRST LAST [option …] from `argument` on, and finds the ranks [*from, *end) that it
 * selects. A reverse range by score or by member names its upper bound first. */
static bool select_range(struct redis_call *call, uint32_t argument, bool is_generic,
    struct zset_range *range, const struct myco_container **sorted, uint64_t *from, uint64_t *end)
{
    if (!read_range(call, argument + 3, is_generic, range)) return false;
    bool is_max_first = range->reverse && range->kind != BY_RANK;
    range->first = call->arguments[argument + (is_max_first ? 2 : 1)];
    range->last = call->arguments[argument + (is_max_first ? 1 : 2)];
    if (!redis_lookup_container(call, call->arguments[argument], MYCO_TYPE_SORTED, sorted) ||
        !find_range(call, *sorted, range, from, end))
        return false;
    apply_limit(range, from, end);
    return true;
}

/* Returns the kind of range that the name of the command implies. */
static enum range_kind range_kind_of(const struct redis_call *call)
{
    switch (call->command) {
    case REDIS_DO_zcount:
    case REDIS_DO_zrangebyscore:
    case REDIS_DO_zremrangebyscore:
    case REDIS_DO_zrevrangebyscore: return BY_SCORE;
    case REDIS_DO_zlexcount:
    case REDIS_DO_zrangebylex:
    case REDIS_DO_zremrangebylex:
    case REDIS_DO_zrevrangebylex: return BY_LEX;
    default: return BY_RANK;
    }
}

void redis_do_zrange(struct redis_call *call)
{
    struct zset_range range = {.kind = range_kind_of(call),
        .reverse = call->command == REDIS_DO_zrevrange ||
                   call->command == REDIS_DO_zrevrangebyscore ||
                   call->command == REDIS_DO_zrevrangebylex};
    const struct myco_container *sorted;
    uint64_t from, end;
    if (select_range(call, 1, call->command == REDIS_DO_zrange, &range, &sorted, &from, &end))
        reply_range(call, sorted, &range, from, end);
}

struct range_store_state {
    struct redis_run *run;
    struct myco_buf *edits;
    uint64_t members_left;
};

static bool copy_element(const struct myco__element *element, void *data)
{
    struct range_store_state *copy = data;
    myco_edit_put(copy->edits, element);
    return redis_charge_bytes(copy->run, 4, element->key.size) && --copy->members_left > 0;
}

void redis_do_zrangestore(struct redis_call *call)
{
    const struct myco_container *sorted;
    struct zset_range range = {0};
    uint64_t from, end;
    if (!select_range(call, 2, true, &range, &sorted, &from, &end)) return;
    struct myco_buf edits = redis_begin_replacing_edits(MYCO_TYPE_SORTED);
    if (from < end)
        redis_each_element(
            sorted, from, copy_element, &(struct range_store_state){call->run, &edits, end - from});
    redis_store_result(call, call->arguments[1], &edits);
}

/* ── Counting and removing ranges ── */

/* Fails like redis_apply_edits(). */
MYCO_OPTIONAL_RESULT static bool remove_rank_range(
    struct redis_call *call, uint64_t from, uint64_t count)
{
    const struct myco_container *sorted;
    struct myco_buf edits = {0};
    if (!count) return true;
    myco_edits_begin(&edits, MYCO_TYPE_SORTED);
    myco_edit_remove_range(&edits, (int64_t)from, count);
    return redis_apply_edits(call, call->arguments[1], &edits, &sorted);
}

/* Replies with the number of members in a range, which ZREMRANGEBY… also removes. */
void redis_do_zcount(struct redis_call *call)
{
    bool removes = redis_specs[call->command].flags & REDIS_WRITE;
    const struct myco_container *sorted_set;
    struct zset_range range = {
        .kind = range_kind_of(call), .first = call->arguments[2], .last = call->arguments[3]};
    uint64_t from, end;
    if (open_sorted_set(call, &sorted_set) && find_range(call, sorted_set, &range, &from, &end) &&
        (!removes || remove_rank_range(call, from, end - from)))
        myco_resp_integer(call->out, (int64_t)(end - from));
}

/* Implements ZPOPMIN and ZPOPMAX. Without a count, the reply is a flat pair, even in RESP3. */
void redis_do_zpopmin(struct redis_call *call)
{
    bool is_max = call->command == REDIS_DO_zpopmax;
    const struct myco_container *sorted;
    int64_t wanted_count;
    if (!redis_parse_pop_count(call, &wanted_count)) return;
    if (!open_sorted_set(call, &sorted)) return;
    uint64_t set_size = redis_count(sorted),
             popped = (uint64_t)wanted_count < set_size ? (uint64_t)wanted_count : set_size;
    uint64_t start_rank = is_max ? set_size - popped : 0;
    struct zset_range range = {.with_scores = true, .reverse = is_max};
    if (call->argc == 2 && popped) {
        struct myco__element element = redis_element_at(sorted, start_rank);
        myco_resp_array(call->out, 2);
        myco_resp_bytes(call->out, element.key);
        redis_reply_score(call, myco_score_decode(element.value));
    } else {
        reply_range(call, sorted, &range, start_rank, start_rank + popped);
    }
    remove_rank_range(call, start_rank, popped);
}
