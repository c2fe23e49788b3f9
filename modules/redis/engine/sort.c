/* SORT, which orders a list, set or sorted set by its elements or by the values of other keys. */
#include <string.h>

#include "base/clamp_size.h"
#include "platform/text.h"
#include "redis/engine/containers.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/string_value.h"
#include "redis/engine/work_budget.h"

struct sort_item {
    struct myco_slice element, sort_key; /* sort_key.data is NULL if BY found nothing */
    double score;
};

struct sort_state {
    struct redis_call *call;
    const struct myco_slice *by_pattern, *store_key; /* NULL if not given */
    bool descending, is_alpha, skips_sorting;
    int64_t offset, limit;            /* from the LIMIT option; a negative `limit` means no limit */
    uint32_t *get_indexes, get_count; /* positions of the GET patterns */
    struct sort_item *items;
    size_t item_count;
};

static const char *find_star(struct myco_slice pattern)
{
    return pattern.size ? memchr(pattern.data, '*', pattern.size) : NULL;
}

static bool read_sort_options(struct sort_state *sort)
{
    const struct redis_call *call = sort->call;
    for (uint32_t i = 2; i < call->argc; i++) {
        struct myco_slice word = call->arguments[i];
        uint32_t args_left = call->argc - i - 1;
        if (redis_is_word(word, "asc") || redis_is_word(word, "desc")) {
            sort->descending = redis_is_word(word, "desc");
        } else if (redis_is_word(word, "alpha")) {
            sort->is_alpha = true;
        } else if (args_left >= 2 && redis_is_word(word, "limit")) {
            if (!redis_parse_int(call, ++i, &sort->offset)) return false;
            if (!redis_parse_int(call, ++i, &sort->limit)) return false;
        } else if (args_left && call->command == REDIS_DO_sort && redis_is_word(word, "store")) {
            sort->store_key = &call->arguments[++i];
        } else if (args_left && redis_is_word(word, "by")) {
            sort->by_pattern = &call->arguments[++i];
            sort->skips_sorting |= !find_star(*sort->by_pattern);
        } else if (args_left && redis_is_word(word, "get")) {
            sort->get_indexes[sort->get_count++] = ++i;
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    return true;
}

/* Resolves a BY or GET pattern: "#" is the element, "weight:*" the value of the key with the
 * element in place of the star, and "user:*->age" a hash field. If missing, `data` is NULL. */
static struct myco_slice lookup_by_pattern(
    struct redis_run *run, struct myco_slice pattern, struct myco_slice element)
{
    static const struct myco_slice missing = {NULL, 0};
    if (!redis_charge_bytes(run, 10, pattern.size + element.size)) return missing;
    const char *star = find_star(pattern);
    if (!star) return redis_is_word(pattern, "#") ? element : missing;
    const char *begin = pattern.data, *end = begin + pattern.size;
    const char *arrow = myco_memmem(star, (size_t)(end - star - 1), "->", 2);
    size_t prefix_size = (size_t)(star - begin),
           suffix_size = (size_t)((arrow ? arrow : end) - star - 1);
    char *key = redis_alloc(run, prefix_size + element.size + suffix_size);
    if (!key) return missing;
    memcpy(myco_mempcpy(myco_mempcpy(key, begin, prefix_size), element.data, element.size),
        star + 1, suffix_size);
    struct redis_entry entry;
    struct myco_slice value;
    if (!redis_lookup(run, myco_bytes(key, prefix_size + element.size + suffix_size), &entry))
        return missing;
    if (!arrow && !redis_string_flatten(run, &entry)) return missing;
    if (!arrow && !entry.container) return entry.value.size ? entry.value : myco_str("");
    if (!arrow || !entry.container || entry.container->type != MYCO_TYPE_HASH) return missing;
    struct myco_slice name = myco_bytes(arrow + 2, (size_t)(end - arrow - 2));
    return redis_hash_find(run, entry.container, name, &value) ? value : missing;
}

static int compare_scores(const void *a, const void *b, struct redis_run *run)
{
    const struct sort_item *first = a, *second = b;
    if (first->score != second->score) return first->score < second->score ? -1 : 1;
    return redis_metered_compare(run, first->element, second->element);
}

static int compare_text_sort_keys(const void *a, const void *b, struct redis_run *run)
{
    const struct sort_item *first = a, *second = b;
    int order = (first->sort_key.data != NULL) - (second->sort_key.data != NULL);
    if (!order) order = redis_metered_compare(run, first->sort_key, second->sort_key);
    return order ? order : redis_metered_compare(run, first->element, second->element);
}

static bool sort_items(struct sort_state *sort)
{
    struct redis_run *run = sort->call->run;
    for (size_t i = 0; i < sort->item_count && redis_charge(run, sort->is_alpha ? 1 : 15); i++) {
        struct sort_item *item = &sort->items[i];
        item->sort_key = item->element;
        if (sort->by_pattern)
            item->sort_key = lookup_by_pattern(run, *sort->by_pattern, item->element);
        if (!sort->is_alpha && item->sort_key.size &&
            !redis_read_score(item->sort_key, &item->score, NULL))
            return redis_reject(
                sort->call, "ERR One or more scores can't be converted into double");
    }
    return redis_sort(run, sort->items, sort->item_count, sizeof(struct sort_item),
        sort->is_alpha ? compare_text_sort_keys : compare_scores);
}

static bool collect_value(const struct myco__element *element, void *data)
{
    struct sort_state *sort = data;
    sort->items[sort->item_count++] = (struct sort_item){.element = element->value};
    return redis_charge(sort->call->run, 3);
}

static bool collect_element_key(const struct myco__element *element, void *data)
{
    return collect_value(&(struct myco__element){.value = element->key}, data);
}

static bool load_and_sort(struct sort_state *sort)
{
    struct redis_call *call = sort->call;
    struct redis_entry entry;
    if (!redis_lookup(call->run, call->arguments[1], &entry)) return true;
    const struct myco_container *container = entry.container;
    enum myco_type type = container ? container->type : MYCO_TYPE_STRING;
    if (type != MYCO_TYPE_LIST && type != MYCO_TYPE_SET && type != MYCO_TYPE_SORTED)
        return redis_reject(call, REDIS_WRONGTYPE);
    if (!redis_check_work_budget_for(
            call->run, redis_count(container) * (sort->skips_sorting ? 3 : 50)))
        return false;
    sort->items = redis_alloc(call->run, container->element_count * sizeof(struct sort_item));
    if (!sort->items) return false;
    redis_each_element(
        container, 0, type == MYCO_TYPE_LIST ? collect_value : collect_element_key, sort);
    if (call->run->status) return false;
    if (sort->skips_sorting && type != MYCO_TYPE_SET) return true;
    if (sort->skips_sorting) { /* A set has no order, so sort it alphabetically. */
        sort->by_pattern = NULL;
        sort->is_alpha = true;
    }
    return sort_items(sort);
}

/* Appends a value to the edits of the destination list, or to the reply if `edits` is NULL. */
static void output_value(
    const struct sort_state *sort, struct myco_buf *edits, struct myco_slice value)
{
    if (edits)
        myco_edit_insert(edits, -1, value);
    else if (value.data)
        myco_resp_bytes(sort->call->out, value);
    else
        myco_resp_null(sort->call->out, sort->call->run->resp_version);
    redis_charge_bytes(sort->call->run, 10, value.size);
}

static void output_sorted_items(const struct sort_state *sort, struct myco_buf *edits)
{
    struct redis_call *call = sort->call;
    size_t start_index = sort->offset > 0 ? myco_clamp_size(sort->offset) : 0;
    size_t output_count = start_index < sort->item_count ? sort->item_count - start_index : 0;
    if (sort->limit >= 0 && (uint64_t)sort->limit < output_count)
        output_count = (size_t)sort->limit;
    if (!edits) myco_resp_array(call->out, output_count * (sort->get_count ? sort->get_count : 1));
    for (size_t i = start_index; i < start_index + output_count && !call->run->status; i++) {
        struct myco_slice element =
            sort->items[sort->descending ? sort->item_count - i - 1 : i].element;
        if (!sort->get_count) output_value(sort, edits, element);
        for (uint32_t get = 0; get < sort->get_count && !call->run->status; get++)
            output_value(sort, edits,
                lookup_by_pattern(call->run, call->arguments[sort->get_indexes[get]], element));
    }
}

void redis_do_sort(struct redis_call *call)
{
    struct sort_state sort = {.call = call, .limit = -1};
    sort.get_indexes = redis_alloc(call->run, call->argc * sizeof *sort.get_indexes);
    if (!sort.get_indexes || !read_sort_options(&sort) || !load_and_sort(&sort)) return;
    if (!sort.store_key) {
        output_sorted_items(&sort, NULL);
        return;
    }
    struct myco_buf edits = redis_begin_replacing_edits(MYCO_TYPE_LIST);
    output_sorted_items(&sort, &edits);
    redis_store_result(call, *sort.store_key, &edits);
}
