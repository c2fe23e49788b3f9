/* Tables that map keys to shards. A pin assigns a key prefix to one shard, and the longest matching
 * pin wins. The sharding strategy spreads all other keys over the shards that have no pin. A split
 * is a boundary between two key ranges.
 *
 *   encoding   u8 strategy, u8 segment, u8 separator
 *              u32 count, each: slice split            in ascending order
 *              u32 count, each: slice prefix, u32 shard    in ascending order */
#include "consensus/state/sharding.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/slice.h"
#include "consensus/state/policy_msgpack.h"
#include "consensus/state/state.h"

#define KEY_SEGMENT_NUMBER_MAX 32
#define NO_PINNED_SHARD        UINT32_MAX

enum sharding_strategy { STRATEGY_HASH, STRATEGY_SEGMENT, STRATEGY_RANGE };

/* A boundary between two key ranges (a split), or a key prefix assigned to one shard (a pin). */
struct sharding_entry {
    struct myco_slice key;
    uint32_t shard;
    uint32_t parent_index; /* The index of the longest assigned prefix that this `key` extends. */
};

struct myco_sharding {
    uint8_t *encoded_bytes; /* The encoding. The entries point into it. */
    size_t size;
    uint8_t strategy, segment, separator;
    uint32_t shards, split_count, pin_count, unpinned_count;
    struct sharding_entry *splits, *pins;
    uint32_t *unpinned_shards;
};

/* Returns the number of entries that sort before `key` or equal it. */
static uint32_t upper_bound(
    const struct sharding_entry *entries, uint32_t count, struct myco_slice key)
{
    uint32_t low = 0;
    while (low < count) {
        uint32_t middle = low + (count - low) / 2;
        if (myco_key_compare(entries[middle].key, key) <= 0)
            low = middle + 1;
        else
            count = middle;
    }
    return low;
}

/* Returns the index of the longest pin (a prefix assigned to a shard) matching `key`, or
 * NO_PINNED_SHARD. The search starts at the last pin <= `key`, because every match is a prefix of
 * that pin. */
static uint32_t find_longest_pinned_prefix(
    const struct sharding_entry *pins, uint32_t count, struct myco_slice key)
{
    uint32_t index = upper_bound(pins, count, key);
    index = index ? index - 1 : NO_PINNED_SHARD;
    while (index != NO_PINNED_SHARD && !myco__bytes_start_with(key, pins[index].key))
        index = pins[index].parent_index;
    return index;
}

/* Returns the part of the key, between separators, to hash, or the whole key if it has too few.
 * Sets *is_complete if a separator ends that part, so that any longer key hashes the same. */
static struct myco_slice hashed_segment(
    const struct myco_sharding *table, struct myco_slice key, bool *is_complete)
{
    const uint8_t *bytes = key.data;
    size_t start = 0;
    unsigned segment_number = 1;
    *is_complete = false;
    for (size_t index = 0; index < key.size; index++) {
        if (bytes[index] != table->separator) continue;
        *is_complete = segment_number == table->segment;
        if (*is_complete) return myco_bytes(bytes + start, index - start);
        segment_number++;
        start = index + 1;
    }
    return start && segment_number == table->segment ? myco_bytes(bytes + start, key.size - start)
                                                     : key;
}

static uint32_t shard_of_range(const struct myco_sharding *table, uint32_t range)
{
    return table->unpinned_shards[range % table->unpinned_count];
}

static uint32_t shard_by_key_hash(const struct myco_sharding *table, struct myco_slice hashed)
{
    uint64_t hash = myco_hash(hashed.data, hashed.size);
    return table->unpinned_shards[myco__shard_for_tagged_key(table->unpinned_count, hashed, hash)];
}

uint32_t myco_sharding_lookup(const struct myco_sharding *table, struct myco_slice key)
{
    bool is_complete;
    uint32_t pin_index = find_longest_pinned_prefix(table->pins, table->pin_count, key);
    if (pin_index != NO_PINNED_SHARD) return table->pins[pin_index].shard;
    if (table->strategy == STRATEGY_RANGE)
        return shard_of_range(table, upper_bound(table->splits, table->split_count, key));
    if (table->strategy == STRATEGY_SEGMENT) key = hashed_segment(table, key, &is_complete);
    return shard_by_key_hash(table, key);
}

/* Returns whether the prefix has a complete {tag}, which all keys with that prefix then share. */
static bool has_hash_tag(struct myco_slice prefix)
{
    const char *open_brace = prefix.size ? memchr(prefix.data, '{', prefix.size) : NULL;
    if (!open_brace) return false;
    const char *close_brace =
        memchr(open_brace, '}', prefix.size - (size_t)(open_brace - (const char *)prefix.data));
    return close_brace && close_brace > open_brace + 1;
}

static void select_shards_by_prefix_ignoring_pins(
    const struct myco_sharding *table, struct myco_slice prefix, bool *selected)
{
    bool is_complete = has_hash_tag(prefix);
    if (table->strategy == STRATEGY_RANGE) {
        uint32_t range = upper_bound(table->splits, table->split_count, prefix);
        selected[shard_of_range(table, range)] = true;
        while (
            range < table->split_count && myco__bytes_start_with(table->splits[range].key, prefix))
            selected[shard_of_range(table, ++range)] = true;
        return;
    }
    if (table->strategy == STRATEGY_SEGMENT) prefix = hashed_segment(table, prefix, &is_complete);
    if (is_complete) {
        selected[shard_by_key_hash(table, prefix)] = true;
        return;
    }
    for (uint32_t i = 0; i < table->unpinned_count; i++) selected[table->unpinned_shards[i]] = true;
}

bool *myco_sharding_shards_for_prefix(
    const struct myco_sharding *table, uint32_t shards, struct myco_slice prefix)
{
    bool *is_selected = myco_alloc(shards * sizeof *is_selected);
    if (!table) {
        if (has_hash_tag(prefix))
            is_selected[myco__shard_for_tagged_key(shards, prefix, 0)] = true;
        else
            memset(is_selected, true, shards);
        return is_selected;
    }
    for (uint32_t i = upper_bound(table->pins, table->pin_count, prefix);
         i < table->pin_count && myco__bytes_start_with(table->pins[i].key, prefix); i++)
        is_selected[table->pins[i].shard] = true;
    uint32_t pin_index = find_longest_pinned_prefix(table->pins, table->pin_count, prefix);
    if (pin_index != NO_PINNED_SHARD)
        is_selected[table->pins[pin_index].shard] = true;
    else
        select_shards_by_prefix_ignoring_pins(table, prefix, is_selected);
    return is_selected;
}

static struct sharding_entry *read_entries(struct myco_reader *in, bool are_pins, uint32_t *count)
{
    *count = myco_read_u32(in);
    if (*count > myco_read_left(in) / 4) in->failed = true;
    if (in->failed) *count = 0;
    struct sharding_entry *entries = myco_alloc((*count + 1) * sizeof *entries);
    for (uint32_t i = 0; i < *count && !in->failed; i++) {
        entries[i].key = myco_read_slice(in);
        if (!entries[i].key.size ||
            (i && myco_key_compare(entries[i - 1].key, entries[i].key) >= 0))
            in->failed = true;
        if (!are_pins || in->failed) continue;
        entries[i].shard = myco_read_u32(in);
        entries[i].parent_index = find_longest_pinned_prefix(entries, i, entries[i].key);
    }
    return entries;
}

static bool list_unpinned_shards(struct myco_sharding *table)
{
    uint32_t *unpinned = table->unpinned_shards = myco_alloc(table->shards * sizeof *unpinned);
    for (uint32_t i = 0; i < table->pin_count; i++) {
        if (table->pins[i].shard >= table->shards) return false;
        unpinned[table->pins[i].shard] = NO_PINNED_SHARD;
    }
    for (uint32_t shard = 0; shard < table->shards; shard++)
        if (unpinned[shard] != NO_PINNED_SHARD) unpinned[table->unpinned_count++] = shard;
    return table->unpinned_count > 0;
}

bool myco_sharding_decode(
    struct myco_slice bytes, uint32_t shards, struct myco_sharding **table_out)
{
    *table_out = NULL;
    if (!bytes.size) return true;
    if (bytes.size > MYCO_SHARDING_SIZE_MAX || !shards || shards > MYCO_SHARDS_MAX) return false;
    struct myco_sharding *table = myco_alloc(sizeof *table);
    table->encoded_bytes = myco_memdup(bytes.data, bytes.size);
    table->size = bytes.size;
    struct myco_reader in = myco_reader(table->encoded_bytes, bytes.size);
    table->shards = shards;
    table->strategy = myco_read_u8(&in);
    table->segment = myco_read_u8(&in);
    table->separator = myco_read_u8(&in);
    table->splits = read_entries(&in, false, &table->split_count);
    table->pins = read_entries(&in, true, &table->pin_count);
    bool is_valid =
        myco_read_done(&in) && table->strategy <= STRATEGY_RANGE && list_unpinned_shards(table);
    if (is_valid)
        *table_out = table;
    else
        myco_sharding_free(table);
    return is_valid;
}

struct myco_sharding *myco_sharding_read(struct myco_reader *in, uint32_t shards)
{
    struct myco_sharding *sharding = NULL;
    struct myco_slice bytes = myco_read_slice(in);
    if (!in->failed && !myco_sharding_decode(bytes, shards, &sharding)) in->failed = true;
    return sharding;
}

struct myco_sharding *myco_sharding_copy(const struct myco_sharding *table)
{
    struct myco_sharding *copy = NULL;
    if (!table) return NULL;
    bool is_valid = myco_sharding_decode(myco_sharding_encoded_bytes(table), table->shards, &copy);
    MYCO_ASSERT(is_valid); /* `table` was decoded from the same bytes. */
    return copy;
}

void myco_sharding_free(struct myco_sharding *table)
{
    if (!table) return;
    myco_free(table->encoded_bytes);
    myco_free(table->splits);
    myco_free(table->pins);
    myco_free(table->unpinned_shards);
    myco_free(table);
}

struct myco_slice myco_sharding_encoded_bytes(const struct myco_sharding *table)
{
    return table ? myco_bytes(table->encoded_bytes, table->size) : myco_bytes(NULL, 0);
}

const char *myco_sharding_describe(const struct myco_sharding *table, char *out, size_t size)
{
    char pins_text[40] = "";
    if (table && table->pin_count)
        snprintf(pins_text, sizeof pins_text, ", pins: %u", table->pin_count);
    if (!table || table->strategy == STRATEGY_HASH)
        snprintf(out, size, "hash%s", pins_text);
    else if (table->strategy == STRATEGY_SEGMENT)
        snprintf(out, size, "segment %u%s", table->segment, pins_text);
    else
        snprintf(out, size, "%u ranges%s", table->split_count + 1, pins_text);
    return out;
}

static struct myco_slice msgpack_string_bytes(const msgpack_object *object)
{
    if (object->type == MSGPACK_OBJECT_STR)
        return myco_bytes(object->via.str.ptr, object->via.str.size);
    if (object->type == MSGPACK_OBJECT_BIN)
        return myco_bytes(object->via.bin.ptr, object->via.bin.size);
    return myco_bytes(NULL, 0);
}

/* An empty Lua table can arrive as a list or as a map. */
static bool is_empty_table(const msgpack_object *object)
{
    return !object || (object->type == MSGPACK_OBJECT_ARRAY && !object->via.array.size) ||
           (object->type == MSGPACK_OBJECT_MAP && !object->via.map.size);
}

static int check_sharding_result_fields(const msgpack_object *result, struct myco_err *err)
{
    static const char *const names[] = {"strategy", "segment", "separator", "splits", "pins"};
    if (result->type != MSGPACK_OBJECT_MAP)
        return myco_err(err, MYCO_EPOLICY,
            "the sharding policy's result is not a table with the field 'strategy'");
    for (uint32_t i = 0; i < result->via.map.size; i++) {
        const msgpack_object *key = &result->via.map.ptr[i].key;
        struct myco_slice name = msgpack_string_bytes(key);
        bool known = false;
        for (size_t n = 0; n < sizeof names / sizeof *names; n++)
            known |= myco_doc_equals_str(key, names[n]);
        if (!known)
            return myco_err(err, MYCO_EPOLICY,
                "unknown field '%.*s': use strategy, segment, separator, splits or pins",
                (int)name.size, name.size ? (const char *)name.data : "");
    }
    return 0;
}

static int compile_strategy(
    const msgpack_object *result, struct myco_buf *out, struct myco_err *err)
{
    const msgpack_object *strategy = myco_doc_get(result, "strategy");
    const msgpack_object *segment = myco_doc_get(result, "segment");
    const msgpack_object *separator = myco_doc_get(result, "separator");
    bool by_segment = myco_doc_equals_str(strategy, "segment"),
         by_range = myco_doc_equals_str(strategy, "range");
    struct myco_slice delimiter = separator ? msgpack_string_bytes(separator) : myco_str(":");
    uint64_t segment_number = 1;
    if (!by_segment && !by_range && !myco_doc_equals_str(strategy, "hash"))
        return myco_err(
            err, MYCO_EPOLICY, "the sharding strategy must be \"hash\", \"segment\" or \"range\"");
    if (!by_segment && (segment || separator))
        return myco_err(
            err, MYCO_EPOLICY, "the fields segment and separator require strategy = \"segment\"");
    if (!by_range && myco_doc_get(result, "splits"))
        return myco_err(err, MYCO_EPOLICY, "the field 'splits' requires strategy = \"range\"");
    if (segment && (!myco_doc_to_u64(segment, &segment_number) || segment_number < 1 ||
                       segment_number > KEY_SEGMENT_NUMBER_MAX))
        return myco_err(err, MYCO_EPOLICY, "the field segment must be an integer from 1 to %d",
            KEY_SEGMENT_NUMBER_MAX);
    if (delimiter.size != 1)
        return myco_err(err, MYCO_EPOLICY, "the field separator must be a string of one byte");
    myco_buf_u8(out, by_segment ? STRATEGY_SEGMENT : by_range ? STRATEGY_RANGE : STRATEGY_HASH);
    myco_buf_u8(out, (uint8_t)segment_number);
    myco_buf_bytes(out, delimiter.data, 1);
    return 0;
}

static int compile_splits(const msgpack_object *splits, struct myco_buf *out, struct myco_err *err)
{
    struct myco_slice previous_split = {NULL, 0};
    if (!is_empty_table(splits) && splits->type != MSGPACK_OBJECT_ARRAY)
        return myco_err(err, MYCO_EPOLICY, "the field splits must be a list of keys");
    uint32_t split_count = is_empty_table(splits) ? 0 : splits->via.array.size;
    myco_buf_u32(out, split_count);
    for (uint32_t i = 0; i < split_count; i++) {
        struct myco_slice split = msgpack_string_bytes(&splits->via.array.ptr[i]);
        if (myco_key_compare(previous_split, split) >= 0)
            return myco_err(err, MYCO_EPOLICY,
                "in the list 'splits', split %u must be a non-empty string that sorts after the "
                "previous split",
                i + 1);
        myco_buf_slice(out, split);
        previous_split = split;
    }
    return 0;
}

static int compare_entries(const void *a, const void *b)
{
    return myco_key_compare(
        ((const struct sharding_entry *)a)->key, ((const struct sharding_entry *)b)->key);
}

static int compile_pinned_prefixes(
    const msgpack_object *pins, uint32_t shards, struct myco_buf *out, struct myco_err *err)
{
    if (!is_empty_table(pins) && pins->type != MSGPACK_OBJECT_MAP)
        return myco_err(
            err, MYCO_EPOLICY, "the field pins must be a table that maps prefixes to shards");
    uint32_t pin_count = is_empty_table(pins) ? 0 : pins->via.map.size;
    struct sharding_entry *entries = myco_alloc((pin_count + 1) * sizeof *entries);
    int rc = 0;
    for (uint32_t i = 0; i < pin_count && !rc; i++) {
        struct myco_slice prefix = msgpack_string_bytes(&pins->via.map.ptr[i].key);
        uint64_t shard = 0;
        if (!prefix.size)
            rc = myco_err(err, MYCO_EPOLICY,
                "in the table 'pins', a pinned prefix must be a non-empty string");
        else if (!myco_doc_to_u64(&pins->via.map.ptr[i].val, &shard) || shard >= shards)
            rc = myco_err(err, MYCO_EPOLICY,
                "in the table 'pins', prefix '%.*s' must be pinned to a shard from 0 to %u",
                (int)prefix.size, (const char *)prefix.data, shards - 1);
        entries[i] = (struct sharding_entry){.key = prefix, .shard = (uint32_t)shard};
    }
    qsort(entries, pin_count, sizeof *entries, compare_entries);
    myco_buf_u32(out, pin_count);
    for (uint32_t i = 0; i < pin_count; i++) {
        myco_buf_slice(out, entries[i].key);
        myco_buf_u32(out, entries[i].shard);
    }
    myco_free(entries);
    return rc;
}

static int compile_sharding_table(
    const msgpack_object *result, uint32_t shards, struct myco_buf *out, struct myco_err *err)
{
    struct myco_sharding *table;
    int rc = check_sharding_result_fields(result, err);
    if (!rc) rc = compile_strategy(result, out, err);
    if (!rc) rc = compile_splits(myco_doc_get(result, "splits"), out, err);
    if (!rc) rc = compile_pinned_prefixes(myco_doc_get(result, "pins"), shards, out, err);
    if (rc) return rc;
    if (out->failed || out->size > MYCO_SHARDING_SIZE_MAX)
        return myco_err(
            err, MYCO_EPOLICY, "the sharding policy's splits and pins are larger than 64 KiB");
    if (!myco_sharding_decode(myco_buf_as_slice(out), shards, &table) || !table)
        return myco_err(err, MYCO_EPOLICY,
            "all %u shards are pinned to key prefixes: leave at least one shard for the other keys",
            shards);
    if (table->strategy == STRATEGY_HASH && !table->pin_count) myco_buf_clear(out);
    myco_sharding_free(table);
    return 0;
}

int myco_sharding_compile(
    struct myco_slice result, uint32_t shards, struct myco_buf *out, struct myco_err *err)
{
    struct myco_buf bytes = {0};
    msgpack_unpacked doc;
    msgpack_unpacked_init(&doc);
    int rc = msgpack_unpack_next(&doc, result.data, result.size, NULL) == MSGPACK_UNPACK_SUCCESS
                 ? compile_sharding_table(&doc.data, shards, &bytes, err)
                 : myco_err(err, MYCO_EPOLICY, "the sharding policy's result cannot be decoded");
    if (!rc && bytes.size) myco_buf_append(out, &bytes);
    msgpack_unpacked_destroy(&doc);
    myco_buf_free(&bytes);
    return rc;
}
