/* A trie of subscription patterns, which finds all patterns that match a subject.
 *
 *   "orders.*.created" → A     "orders.>" → B     "orders.7.created" → C
 *
 *        (root)
 *          └ orders ── tail: [B]                    patterns that continue with `>`
 *               ├ *  └ created ── values: [A]
 *               └ 7  └ created ── values: [C]
 *
 * Each node is one token. The literal children of all nodes share one hash table, keyed by the
 * parent's id and the token. So a node with a hundred thousand children, such as inboxes, is as
 * fast as one with two, and a leaf needs no table. The `*` child is a pointer, because every step
 * checks it. Matching follows both children, and costs one lookup per token if there are no
 * wildcards.
 *
 * Values are returned in insertion order. Each has a serial number, by which the results are sorted
 * unless they all come from one list.
 *
 * A few subjects get most of the lookups, so a result is cached at its second lookup, until the
 * trie changes. A subject that is looked up only once, such as an inbox, costs one extra hash. */
#include "stream/subjects.h"

#include <stdlib.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"

#define STACK_TOKENS_MAX  ((MYCO_SUBJECT_SIZE_MAX + 1) / 2)
#define BUCKETS_MIN       16
#define CACHE_SLOTS       256
#define CACHED_VALUES_MAX 64 /* Larger results are not cached: search is not their main cost. */

struct trie_value {
    void *value;
    uint64_t insert_serial; /* Increases with each insertion. */
};

struct value_list {
    struct trie_value *items;
    size_t count, capacity;
};

struct trie_node {
    struct trie_node *parent, *star;
    struct trie_node *next; /* The next node in its bucket. */
    uint64_t id;            /* Never reused. Part of each child's key in the hash table. */
    uint64_t hash;
    struct value_list values, tail;
    size_t child_count; /* The number of literal children. */
    uint16_t token_size;
    char token[];
};

struct cached_match {
    size_t count, subject_size;
    void *values[]; /* The subject's bytes follow. */
};

struct cache_slot {
    uint64_t hash, version;      /* The last subject's hash, and the trie's version then. */
    struct cached_match *cached; /* NULL until the same subject is looked up a second time. */
};

struct myco_trie {
    struct cache_slot *cache; /* CACHE_SLOTS of them. */
    uint64_t change_count;
    struct trie_node *root;
    struct trie_node **buckets;
    size_t bucket_count; /* A power of two. */
    size_t node_count;   /* The nodes in `buckets`. */
    size_t value_count;
    uint64_t last_node_id, last_serial;
};

struct token {
    const char *text;
    size_t size;
    uint64_t hash;
};

static struct trie_node *node_new(
    struct myco_trie *trie, struct trie_node *parent, struct token token)
{
    struct trie_node *node = myco_alloc(sizeof(*node) + token.size);
    node->parent = parent;
    node->id = ++trie->last_node_id;
    node->token_size = (uint16_t)token.size;
    memcpy(node->token, token.text, token.size);
    return node;
}

static uint64_t child_hash(const struct trie_node *parent, const struct token *token)
{
    return myco_hash_mix(parent->id, token->hash);
}

static struct trie_node *child_get(
    const struct myco_trie *trie, const struct trie_node *parent, const struct token *token)
{
    if (parent->child_count == 0) return NULL;
    uint64_t hash = child_hash(parent, token);
    struct trie_node *node = trie->buckets[hash & (trie->bucket_count - 1)];
    for (; node; node = node->next) {
        if (node->hash == hash && node->parent == parent && node->token_size == token->size &&
            memcmp(node->token, token->text, token->size) == 0) {
            return node;
        }
    }
    return NULL;
}

static void bucket_add(struct myco_trie *trie, struct trie_node *node)
{
    struct trie_node **bucket = &trie->buckets[node->hash & (trie->bucket_count - 1)];
    node->next = *bucket;
    *bucket = node;
}

static void grow_buckets(struct myco_trie *trie)
{
    struct trie_node **old_buckets = trie->buckets;
    size_t old_count = trie->bucket_count;
    trie->bucket_count = old_count * 2;
    trie->buckets = myco_alloc(trie->bucket_count * sizeof(*trie->buckets));
    for (size_t i = 0; i < old_count; i++) {
        for (struct trie_node *node = old_buckets[i], *next; node; node = next) {
            next = node->next;
            bucket_add(trie, node);
        }
    }
    myco_free(old_buckets);
}

static struct trie_node *add_child_node(
    struct myco_trie *trie, struct trie_node *parent, struct token token)
{
    if (trie->node_count >= trie->bucket_count) grow_buckets(trie);
    struct trie_node *node = node_new(trie, parent, token);
    node->hash = child_hash(parent, &token);
    bucket_add(trie, node);
    trie->node_count++;
    parent->child_count++;
    return node;
}

static void bucket_remove(struct myco_trie *trie, struct trie_node *node)
{
    struct trie_node **link = &trie->buckets[node->hash & (trie->bucket_count - 1)];
    while (*link != node) link = &(*link)->next;
    *link = node->next;
    trie->node_count--;
    node->parent->child_count--;
}

static bool is_trie_node_used(const struct trie_node *node)
{
    return !node->parent || node->star || node->child_count > 0 || node->values.count > 0 ||
           node->tail.count > 0;
}

static void node_free(struct trie_node *node)
{
    while (node) { /* A `*` child is not in the hash table, so its parent frees it. */
        struct trie_node *star = node->star;
        myco_free(node->values.items);
        myco_free(node->tail.items);
        myco_free(node);
        node = star;
    }
}

static void prune_unused(struct myco_trie *trie, struct trie_node *node)
{
    while (!is_trie_node_used(node)) {
        struct trie_node *parent = node->parent;
        if (parent->star == node) {
            parent->star = NULL;
        } else {
            bucket_remove(trie, node);
        }
        node_free(node);
        node = parent;
    }
}

/* Returns an array for a subject's tokens. The caller frees it, unless it is `on_stack`. */
static struct token *alloc_tokens(
    struct myco_slice subject, struct token on_stack[STACK_TOKENS_MAX])
{
    return myco_subject_is_long(subject) ? myco_alloc((subject.size + 1) / 2 * sizeof *on_stack)
                                         : on_stack;
}

/* Splits at the dots, and returns the number of tokens, or 0 if there are too many. */
static size_t split_tokens(struct myco_slice subject, struct token *tokens)
{
    const char *pos = subject.data, *end = pos + subject.size;
    size_t token_count = 0;
    for (;;) {
        if (token_count >= STACK_TOKENS_MAX && token_count >= (subject.size + 1) / 2) return 0;
        const char *dot = memchr(pos, '.', (size_t)(end - pos));
        struct token *token = &tokens[token_count++];
        token->text = pos;
        token->size = (size_t)((dot ? dot : end) - pos);
        token->hash = myco_hash(pos, token->size);
        if (!dot) return token_count;
        pos = dot + 1;
    }
}

static bool is_wildcard(const struct token *token, char wildcard)
{
    return token->size == 1 && token->text[0] == wildcard;
}

static struct trie_node *step_to_child(
    struct myco_trie *trie, struct trie_node *node, const struct token *token, bool create)
{
    if (!is_wildcard(token, '*')) {
        struct trie_node *child = child_get(trie, node, token);
        return child || !create ? child : add_child_node(trie, node, *token);
    }
    if (!node->star && create) node->star = node_new(trie, node, *token);
    return node->star;
}

/* Returns a pattern's node and sets *list to its value list, or returns NULL if it is absent. */
static struct trie_node *find_pattern(
    struct myco_trie *trie, struct myco_slice pattern, bool create, struct value_list **list)
{
    struct token on_stack[STACK_TOKENS_MAX], *tokens = alloc_tokens(pattern, on_stack);
    MYCO_ASSERT(pattern.size > 0 && pattern.size <= MYCO_LONG_SUBJECT_SIZE_MAX);
    size_t token_count = split_tokens(pattern, tokens);
    MYCO_ASSERT(token_count > 0);
    bool has_tail_wildcard = is_wildcard(&tokens[token_count - 1], '>');
    struct trie_node *node = trie->root;
    for (size_t i = 0; i < token_count - has_tail_wildcard && node; i++)
        node = step_to_child(trie, node, &tokens[i], create);
    if (tokens != on_stack) myco_free(tokens);
    if (node) *list = has_tail_wildcard ? &node->tail : &node->values;
    return node;
}

void myco_trie_add(struct myco_trie *trie, struct myco_slice pattern, void *value)
{
    struct value_list *list = NULL;
    find_pattern(trie, pattern, true, &list);
    MYCO_ASSERT(list != NULL);
    MYCO_ARRAY_PUSH(
        list->items, list->count, list->capacity, (struct trie_value){value, ++trie->last_serial});
    trie->value_count++;
    trie->change_count++;
}

bool myco_trie_remove(struct myco_trie *trie, struct myco_slice pattern, void *value)
{
    struct value_list *list;
    struct trie_node *node = find_pattern(trie, pattern, false, &list);
    if (!node) return false;
    size_t index = 0;
    while (index < list->count && list->items[index].value != value) index++;
    if (index == list->count) return false;
    MYCO_ARRAY_REMOVE(list->items, list->count, index, 1);
    trie->value_count--;
    trie->change_count++;
    prune_unused(trie, node);
    return true;
}

static void *cached_subject(struct cached_match *cached)
{
    return &cached->values[cached->count];
}

static const struct cached_match *cache_get(
    const struct cache_slot *slot, uint64_t hash, uint64_t version, struct myco_slice subject)
{
    struct cached_match *cached = slot->cached;
    if (slot->hash != hash || slot->version != version || !cached) return NULL;
    bool is_same = cached->subject_size == subject.size &&
                   memcmp(cached_subject(cached), subject.data, subject.size) == 0;
    return is_same ? cached : NULL;
}

/* Caches a result only when the same subject reaches this slot twice in a row. */
static void cache_put(struct cache_slot *slot, uint64_t hash, uint64_t version,
    struct myco_slice subject, const struct trie_value *items, size_t count)
{
    bool is_repeat = slot->hash == hash && slot->version == version;
    myco_free(slot->cached);
    *slot = (struct cache_slot){hash, version, NULL};
    if (!is_repeat || count > CACHED_VALUES_MAX) return;
    size_t values_size = count * sizeof(void *);
    struct cached_match *cached = myco_try_alloc(sizeof *cached + values_size + subject.size);
    if (!cached) return; /* Without a cache entry, the next lookup just searches again. */
    cached->count = count;
    cached->subject_size = subject.size;
    for (size_t i = 0; i < count; i++) cached->values[i] = items[i].value;
    memcpy(cached_subject(cached), subject.data, subject.size);
    slot->cached = cached;
}

#define VALUES_ON_STACK_MAX 64

struct match_state {
    const struct myco_trie *trie;
    const struct token *tokens;
    size_t token_count;
    const struct value_list *sole_match; /* Set while exactly one list has matched. */
    struct trie_value inline_values[VALUES_ON_STACK_MAX];
    struct trie_value *matches; /* Points to `on_stack` or to the heap. */
    size_t count, capacity;
};

static void append_values(struct match_state *search, const struct value_list *list)
{
    if (search->count + list->count > search->capacity) {
        while (search->capacity < search->count + list->count) search->capacity *= 2;
        struct trie_value *old = search->matches;
        search->matches = myco_realloc(
            old == search->inline_values ? NULL : old, search->capacity * sizeof(*search->matches));
        if (old == search->inline_values) {
            memcpy(
                search->matches, search->inline_values, search->count * sizeof(*search->matches));
        }
    }
    memcpy(&search->matches[search->count], list->items, list->count * sizeof(*list->items));
    search->count += list->count;
}

static void add_matches(struct match_state *search, const struct value_list *list)
{
    if (list->count == 0) return;
    if (!search->sole_match && search->count == 0) {
        search->sole_match = list;
        return;
    }
    if (search->sole_match) append_values(search, search->sole_match);
    search->sole_match = NULL;
    append_values(search, list);
}

static void match_subtree(struct match_state *search, const struct trie_node *node, size_t depth)
{
    for (; node && depth < search->token_count; depth++) {
        add_matches(search, &node->tail);
        const struct trie_node *child = child_get(search->trie, node, &search->tokens[depth]);
        if (child && node->star) match_subtree(search, child, depth + 1);
        node = node->star ? node->star : child;
    }
    if (node) add_matches(search, &node->values);
}

static int compare_insertion_order(const void *a, const void *b)
{
    uint64_t left = ((const struct trie_value *)a)->insert_serial,
             right = ((const struct trie_value *)b)->insert_serial;
    return left < right ? -1 : left > right;
}

static size_t match_uncached(const struct myco_trie *trie, struct cache_slot *slot, uint64_t hash,
    struct myco_slice subject, myco_trie_cb cb, void *data)
{
    struct token on_stack[STACK_TOKENS_MAX], *tokens = alloc_tokens(subject, on_stack);
    struct match_state search;
    search.trie = trie;
    search.tokens = tokens;
    search.sole_match = NULL;
    search.matches = search.inline_values;
    search.count = 0;
    search.capacity = VALUES_ON_STACK_MAX;
    search.token_count = split_tokens(subject, tokens);
    if (search.token_count) match_subtree(&search, trie->root, 0);
    if (tokens != on_stack) myco_free(tokens);

    const struct trie_value *items = search.sole_match ? search.sole_match->items : search.matches;
    size_t match_count = search.sole_match ? search.sole_match->count : search.count;
    if (!search.sole_match && match_count > 1)
        qsort(search.matches, match_count, sizeof(*search.matches), compare_insertion_order);
    cache_put(slot, hash, trie->change_count, subject, items, match_count);
    for (size_t i = 0; i < match_count; i++) cb(items[i].value, data);
    if (search.matches != search.inline_values) myco_free(search.matches);
    return match_count;
}

size_t myco_trie_match(
    const struct myco_trie *trie, struct myco_slice subject, myco_trie_cb cb, void *data)
{
    if (trie->value_count == 0 || subject.size == 0 || subject.size > MYCO_LONG_SUBJECT_SIZE_MAX)
        return 0;
    uint64_t hash = myco_hash(subject.data, subject.size);
    struct cache_slot *slot = &trie->cache[hash % CACHE_SLOTS];
    const struct cached_match *cached = cache_get(slot, hash, trie->change_count, subject);
    if (!cached) return match_uncached(trie, slot, hash, subject, cb, data);
    size_t match_count = cached->count;
    for (size_t i = 0; i < match_count; i++) cb(cached->values[i], data);
    return match_count;
}

struct myco_trie *myco_trie_new(void)
{
    struct myco_trie *trie = myco_alloc(sizeof(*trie));
    trie->root = node_new(trie, NULL, (struct token){"", 0, 0});
    trie->bucket_count = BUCKETS_MIN;
    trie->buckets = myco_alloc(BUCKETS_MIN * sizeof(*trie->buckets));
    trie->cache = myco_alloc(CACHE_SLOTS * sizeof(*trie->cache));
    return trie;
}

void myco_trie_free(struct myco_trie *trie)
{
    if (!trie) return;
    for (size_t i = 0; i < trie->bucket_count; i++) {
        for (struct trie_node *node = trie->buckets[i], *next; node; node = next) {
            next = node->next;
            node_free(node);
        }
    }
    node_free(trie->root);
    for (size_t i = 0; i < CACHE_SLOTS; i++) myco_free(trie->cache[i].cached);
    myco_free(trie->cache);
    myco_free(trie->buckets);
    myco_free(trie);
}

size_t myco_trie_count(const struct myco_trie *trie)
{
    return trie->value_count;
}
