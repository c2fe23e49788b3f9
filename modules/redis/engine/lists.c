/* List commands. */
#include "base/list.h"
#include "platform/optional_result.h"
#include "redis/engine/containers.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/range_reply.h"
#include "redis/engine/work_budget.h"

static bool open_list(struct redis_call *call, const struct myco_container **list)
{
    return redis_lookup_container(call, call->arguments[1], MYCO_TYPE_LIST, list);
}

/* Resolves an index that may be negative, counting from the end. Returns false if out of range. */
static bool resolve_index(const struct myco_container *list, int64_t index, uint64_t *resolved)
{
    int64_t list_length = (int64_t)redis_count(list);
    if (index < 0) index += list_length;
    *resolved = (uint64_t)index;
    return index >= 0 && index < list_length;
}

void redis_do_lindex(struct redis_call *call)
{
    const struct myco_container *list;
    struct myco__element element;
    int64_t index = 0;
    uint64_t position;
    if (!open_list(call, &list) || (list && !redis_parse_int(call, 2, &index))) return;
    if (resolve_index(list, index, &position) && myco_container_at(list, position, &element))
        myco_resp_bytes(call->out, element.value);
    else
        myco_resp_null(call->out, call->run->resp_version);
}

void redis_do_lrange(struct redis_call *call)
{
    const struct myco_container *list;
    int64_t first, last;
    uint64_t start_index;
    if (!redis_parse_int(call, 2, &first) || !redis_parse_int(call, 3, &last)) return;
    if (!open_list(call, &list)) return;
    uint64_t range_length = redis_resolve_range(redis_count(list), first, last, &start_index);
    myco_resp_array(call->out, range_length);
    redis_reply_range(
        call, &(struct redis_range){list, start_index, range_length, REDIS_STYLE_VALUES, false});
}

void redis_do_lpush(struct redis_call *call)
{
    int64_t index = call->command == REDIS_DO_rpush || call->command == REDIS_DO_rpushx ? -1 : 0;
    bool must_exist = call->command == REDIS_DO_lpushx || call->command == REDIS_DO_rpushx;
    const struct myco_container *list;
    struct myco_buf edits = {0};
    if (!open_list(call, &list)) return;
    if (list || !must_exist) {
        myco_edits_begin(&edits, MYCO_TYPE_LIST);
        for (uint32_t i = 2;
             i < call->argc && redis_charge_bytes(call->run, 3, call->arguments[i].size); i++)
            myco_edit_insert(&edits, index, call->arguments[i]);
        if (!redis_apply_edits(call, call->arguments[1], &edits, &list)) return;
    }
    myco_resp_integer(call->out, (int64_t)redis_count(list));
}

/* Fails like redis_apply_edits(). */
MYCO_OPTIONAL_RESULT static bool remove_values(
    struct redis_call *call, int64_t index, uint64_t count)
{
    const struct myco_container *list;
    struct myco_buf edits = {0};
    myco_edits_begin(&edits, MYCO_TYPE_LIST);
    myco_edit_remove_range(&edits, index, count);
    return redis_apply_edits(call, call->arguments[1], &edits, &list);
}

void redis_do_lpop(struct redis_call *call)
{
    bool from_tail = call->command == REDIS_DO_rpop;
    const struct myco_container *list;
    int64_t requested_count;
    bool has_count = call->argc == 3;
    if (call->argc > 3) {
        redis_reject_arity(call);
        return;
    }
    if (!redis_parse_pop_count(call, &requested_count)) return;
    if (!open_list(call, &list)) return;
    if (!list) {
        (has_count ? myco_resp_null_array : myco_resp_null)(call->out, call->run->resp_version);
        return;
    }
    uint64_t length = redis_count(list),
             popped = (uint64_t)requested_count < length ? (uint64_t)requested_count : length;
    if (has_count) myco_resp_array(call->out, popped);
    uint64_t start_index = from_tail ? length - popped : 0;
    redis_reply_range(
        call, &(struct redis_range){list, start_index, popped, REDIS_STYLE_VALUES, from_tail});
    if (popped) remove_values(call, (int64_t)start_index, popped);
}

void redis_do_lset(struct redis_call *call)
{
    const struct myco_container *list;
    struct myco_buf edits = {0};
    int64_t index = 0;
    uint64_t position;
    if (!open_list(call, &list) || (list && !redis_parse_int(call, 2, &index))) return;
    if (!list || !resolve_index(list, index, &position)) {
        myco_resp_error(call->out, list ? "ERR index out of range" : "ERR no such key");
        return;
    }
    myco_edits_begin(&edits, MYCO_TYPE_LIST);
    myco_edit_set_list_element(&edits, (int64_t)position, call->arguments[3]);
    if (redis_apply_edits(call, call->arguments[1], &edits, &list)) myco_resp_text(call->out, "OK");
}

void redis_do_ltrim(struct redis_call *call)
{
    const struct myco_container *list;
    struct myco_buf edits = {0};
    int64_t first, last;
    uint64_t start_index;
    if (!redis_parse_int(call, 2, &first) || !redis_parse_int(call, 3, &last)) return;
    if (!open_list(call, &list)) return;
    uint64_t length = redis_count(list),
             count = redis_resolve_range(length, first, last, &start_index);
    if (!count) start_index = length;
    if (count < length) {
        myco_edits_begin(&edits, MYCO_TYPE_LIST);
        if (start_index + count < length)
            myco_edit_remove_range(
                &edits, (int64_t)(start_index + count), length - start_index - count);
        if (start_index) myco_edit_remove_range(&edits, 0, start_index);
        if (!redis_apply_edits(call, call->arguments[1], &edits, &list)) return;
    } else if (list) {
        redis_notify(call->run, 'l', "ltrim", call->arguments[1]);
    }
    myco_resp_text(call->out, "OK");
}

struct list_search {
    struct redis_run *run;
    struct myco_slice value;
    bool is_reverse;
    uint64_t skip_count;                          /* matches to skip first */
    uint64_t matches_max, compared_max;           /* 0 for no limit */
    void (*on_match)(struct list_search *search); /* may be NULL */
    struct myco_buf *out;                         /* the reply buffer that `on_match` appends to */
    uint64_t match_count, match_index;            /* matches so far; index of the latest one */
    uint64_t length, seen;
};

static bool match_searched_element(const struct myco__element *element, void *data)
{
    struct list_search *search = data;
    bool is_same_size = element->value.size == search->value.size;
    size_t compare_size = is_same_size ? element->value.size : 0;
    bool is_match = is_same_size && (!compare_size || memcmp(element->value.data,
                                                          search->value.data, compare_size) == 0);
    search->seen++;
    if (is_match && search->skip_count) {
        search->skip_count--;
    } else if (is_match) {
        search->match_index = search->is_reverse ? search->length - search->seen : search->seen - 1;
        if (search->on_match) search->on_match(search);
        if (++search->match_count == search->matches_max) return false;
    }
    return redis_charge_bytes(search->run, is_match ? 4 : 1, compare_size) &&
           search->seen != search->compared_max;
}

/* Searches the list, which may be NULL. Returns false if the command batch must stop. */
static bool search_list_elements(
    struct redis_call *call, const struct myco_container *list, struct list_search *search)
{
    search->run = call->run;
    search->length = redis_count(list);
    if (search->is_reverse)
        redis_each_element_reversed(list, search->length, match_searched_element, search);
    else if (list)
        redis_each_element(list, 0, match_searched_element, search);
    return !call->run->status;
}

/* The state of LREM. Adjacent matches are removed by one edit. */
struct list_removal {
    struct list_search search;
    uint64_t from, count; /* The next run to remove. `from` allows for earlier removals. */
};

static void flush_removed_range(struct list_removal *removal)
{
    struct myco_buf *edits = removal->search.out;
    if (!removal->count) return;
    if (!edits->size) myco_edits_begin(edits, MYCO_TYPE_LIST);
    myco_edit_remove_range(edits, (int64_t)removal->from, removal->count);
    removal->count = 0;
}

static void queue_match_for_removal(struct list_search *search)
{
    struct list_removal *removal = MYCO_CONTAINER(search, struct list_removal, search);
    uint64_t index =
        search->is_reverse ? search->match_index : search->match_index - search->match_count;
    if (index + search->is_reverse != removal->from) flush_removed_range(removal);
    removal->from = index;
    removal->count++;
}

/* LREM key count value: a negative count removes from the tail, and 0 removes all matches. */
void redis_do_lrem(struct redis_call *call)
{
    const struct myco_container *list;
    struct myco_buf edits = {0};
    int64_t signed_limit;
    if (!redis_parse_signed_count(call, 2, &signed_limit) || !open_list(call, &list)) return;
    struct list_removal removal = {
        .search = {.value = call->arguments[3],
            .matches_max = signed_limit < 0 ? 0 - (uint64_t)signed_limit : (uint64_t)signed_limit,
            .is_reverse = signed_limit < 0,
            .on_match = queue_match_for_removal,
            .out = &edits}};
    if (!search_list_elements(call, list, &removal.search)) {
        myco_buf_free(&edits);
        return;
    }
    flush_removed_range(&removal);
    if (!removal.search.match_count || redis_apply_edits(call, call->arguments[1], &edits, &list))
        myco_resp_integer(call->out, (int64_t)removal.search.match_count);
}

/* LINSERT key BEFORE|AFTER pivot value */
void redis_do_linsert(struct redis_call *call)
{
    const struct myco_container *list;
    struct myco_buf edits = {0};
    bool is_after = redis_is_word(call->arguments[2], "after");
    if (!is_after && !redis_is_word(call->arguments[2], "before")) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (!open_list(call, &list)) return;
    struct list_search search = {.value = call->arguments[3], .matches_max = 1};
    if (!search_list_elements(call, list, &search)) return;
    if (!search.match_count) {
        myco_resp_integer(call->out, list ? -1 : 0);
        return;
    }
    myco_edits_begin(&edits, MYCO_TYPE_LIST);
    myco_edit_insert(&edits, (int64_t)search.match_index + is_after, call->arguments[4]);
    if (redis_apply_edits(call, call->arguments[1], &edits, &list))
        myco_resp_integer(call->out, (int64_t)redis_count(list));
}

/* Parses the COUNT or MAXLEN of LPOS key value [RANK rank] [COUNT count] [MAXLEN length]. */
static bool read_lpos_limit(
    const struct redis_call *call, uint32_t argument, const char *name, int64_t *limit)
{
    if (myco_resp_number(call->arguments[argument], limit) && *limit >= 0) return true;
    myco_resp_error(call->out, "ERR %s can't be negative", name);
    return false;
}

static bool read_rank(const struct redis_call *call, uint32_t argument, int64_t *rank)
{
    return redis_parse_signed_count(call, argument, rank) &&
           (*rank || redis_reject(call, "ERR RANK can't be zero: use 1 to start from the first "
                                        "match, 2 from the second ... or use negative to start "
                                        "from the end of the list"));
}

static void reply_match_index(struct list_search *search)
{
    myco_resp_integer(search->out, (int64_t)search->match_index);
}

void redis_do_lpos(struct redis_call *call)
{
    const struct myco_container *list;
    int64_t match_rank = 1, count = -1, length = 0;
    for (uint32_t i = 3; i < call->argc; i += 2) {
        bool has_next = i + 1 < call->argc, ok;
        if (has_next && redis_is_word(call->arguments[i], "rank"))
            ok = read_rank(call, i + 1, &match_rank);
        else if (has_next && redis_is_word(call->arguments[i], "count"))
            ok = read_lpos_limit(call, i + 1, "COUNT", &count);
        else if (has_next && redis_is_word(call->arguments[i], "maxlen"))
            ok = read_lpos_limit(call, i + 1, "MAXLEN", &length);
        else
            ok = redis_reject(call, REDIS_ERR_SYNTAX);
        if (!ok) return;
    }
    struct list_search search = {.value = call->arguments[2],
        .is_reverse = match_rank < 0,
        .skip_count = (uint64_t)(match_rank < 0 ? -match_rank : match_rank) - 1,
        .matches_max = count < 0 ? 1 : (uint64_t)count,
        .compared_max = (uint64_t)length,
        .on_match = reply_match_index,
        .out = call->out};
    size_t reply_start = call->out->size;
    if (!open_list(call, &list) || !search_list_elements(call, list, &search)) return;
    if (count >= 0)
        redis_insert_reply_header(
            call->out, reply_start, false, search.match_count, call->run->resp_version);
    if (count < 0 && !search.match_count) myco_resp_null(call->out, call->run->resp_version);
}

static bool read_left_or_right(const struct redis_call *call, uint32_t argument, bool *is_right)
{
    *is_right = redis_is_word(call->arguments[argument], "right");
    if (*is_right || redis_is_word(call->arguments[argument], "left")) return true;
    return redis_reject(call, REDIS_ERR_SYNTAX);
}

/* Implements LMOVE source destination LEFT|RIGHT LEFT|RIGHT, and RPOPLPUSH. If both keys are the same, this rotates the list. */
void redis_do_lmove(struct redis_call *call)
{
    const struct myco_container *from, *to;
    struct myco__element element;
    struct myco_buf edits = {0};
    bool from_last = true, to_last = false;
    if (call->command == REDIS_DO_lmove &&
        !(read_left_or_right(call, 3, &from_last) && read_left_or_right(call, 4, &to_last)))
        return;
    if (!redis_lookup_container(call, call->arguments[1], MYCO_TYPE_LIST, &from)) return;
    if (!from) {
        myco_resp_null(call->out, call->run->resp_version);
        return;
    }
    if (!redis_lookup_container(call, call->arguments[2], MYCO_TYPE_LIST, &to)) return;
    element = redis_element_at(from, from_last ? redis_count(from) - 1 : 0);
    myco_resp_bytes(call->out, element.value);
    char *value_copy = redis_alloc(call->run, element.value.size + 1);
    if (!value_copy) return;
    if (element.value.size) memcpy(value_copy, element.value.data, element.value.size);
    struct myco_slice value = {value_copy, element.value.size};
    /* To rotate a one-element list, overwrite the element: an emptied list would lose its TTL. */
    bool in_place =
        redis_count(from) == 1 && myco_key_compare(call->arguments[1], call->arguments[2]) == 0;
    if (!in_place && !remove_values(call, from_last ? (int64_t)redis_count(from) - 1 : 0, 1))
        return;
    myco_edits_begin(&edits, MYCO_TYPE_LIST);
    if (in_place)
        myco_edit_set_list_element(&edits, 0, value);
    else
        myco_edit_insert(&edits, to_last ? -1 : 0, value);
    redis_apply_edits(call, call->arguments[2], &edits, &to);
}
