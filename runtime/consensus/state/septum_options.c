/* Parses, validates, formats and encodes the options of septa. See septum.h. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "base/option.h"
#include "base/parse_units.h"
#include "consensus/state/septum.h"
#include "platform/thread.h"

/* The options as users write them. The rest of the code uses struct myco_septum_options. */
struct option_spec {
    unsigned kind, level, eviction, stream, read, spread, compression, keep, subject_eviction,
        rollup, bucket, types, replica_reads; /* Indexes into each option's choices. */
    uint32_t hyphae, replicas, min_in_sync, value_size, key, compression_min, message_size;
    uint64_t ttl, idle, size, entries, dedupe, memory, near, per_subject, marker_ttl, first_offset;
};

static const struct myco_option option_table[] = {
#define X(number, name, type, initial, min, max, choices, other, fixed, doc)                       \
    {#name, MYCO_OPTION_##type, MYCO_OPTION_AT(struct option_spec, name), initial, doc, choices,   \
        NULL, NULL, min, max, .aliases = (other)},
    MYCO_SEPTUM_OPTIONS(X)
#undef X
        {0}};

struct option_encoding {
    uint8_t wire_id;
    const char *immutable_reason;
};
static const struct option_encoding encodings[] = {
#define X(number, name, type, initial, min, max, choices, other, fixed, doc) {number, fixed},
    MYCO_SEPTUM_OPTIONS(X)
#undef X
};
#define OPTION_COUNT (sizeof encodings / sizeof *encodings)

static struct option_spec parsed_defaults;

static void parse_defaults(void)
{
    myco_options_set_defaults(option_table, &parsed_defaults);
}

/* The defaults are parsed only once, because each manifest compares all septa with them. */
static const struct option_spec *default_spec(void)
{
    static myco_once once = MYCO_ONCE_INIT;
    myco_call_once(&once, parse_defaults);
    return &parsed_defaults;
}

enum durability_level_choice {
    LEVEL_AUTO,
    LEVEL_OBJECT = 4
}; /* The rest: myco_durability_level + 1. */

static const char *const level_names[] = {"memory", "replicated", "disk", "object"};

const char *myco_septum_level_name(const struct myco_septum_options *options)
{
    return level_names[options->object_level ? LEVEL_OBJECT - 1 : (int)options->level];
}

/* The options with the same value in both forms: X(struct option_spec, struct myco_septum_options). */
#define PLAIN_OPTIONS(X)                                                                           \
    X(kind, kind)                                                                                  \
    X(eviction, eviction)                                                                          \
    X(spread, spread_label_index)                                                                  \
    X(hyphae, shard_count)                                                                         \
    X(min_in_sync, min_in_sync)                                                                    \
    X(value_size, value_max)                                                                       \
    X(ttl, ttl_ms)                                                                                 \
    X(idle, idle_ms)                                                                               \
    X(size, size_max)                                                                              \
    X(entries, entries_max)                                                                        \
    X(stream, stream)                                                                              \
    X(dedupe, dedupe_ms)                                                                           \
    X(memory, memory_max)                                                                          \
    X(key, key_token)                                                                              \
    X(keep, retention)                                                                             \
    X(per_subject, per_subject_max)                                                                \
    X(subject_eviction, reject_full_subject)                                                       \
    X(rollup, allows_rollup)                                                                       \
    X(bucket, is_kv_bucket)                                                                        \
    X(message_size, payload_size_max)                                                              \
    X(marker_ttl, marker_ttl_ms)                                                                   \
    X(first_offset, first_offset)                                                                  \
    X(read, read_mode)                                                                             \
    X(near, near_cache_bytes_max)                                                                  \
    X(compression, is_compressed)                                                                  \
    X(compression_min, compress_min_bytes)                                                         \
    X(types, has_collections)                                                                      \
    X(replica_reads, disables_replica_reads)

static struct option_spec to_option_spec(const struct myco_septum_options *options)
{
    struct option_spec spec = {.level = options->object_level ? LEVEL_OBJECT : options->level + 1,
        .replicas = options->replica_count - 1};
#define X(name, field) spec.name = options->field;
    PLAIN_OPTIONS(X)
#undef X
    return spec;
}

static enum myco_durability_level durability_level_of(const struct option_spec *spec)
{
    if (spec->level == LEVEL_OBJECT) return MYCO_LEVEL_DISK;
    if (spec->level != LEVEL_AUTO) return (enum myco_durability_level)(spec->level - 1);
    return spec->kind == MYCO_SEPTUM_DURABLE ? MYCO_LEVEL_DISK : MYCO_LEVEL_MEMORY;
}

static void options_from_spec(struct myco_septum_options *options, const struct option_spec *spec)
{
    *options = (struct myco_septum_options){.level = durability_level_of(spec),
        .object_level = spec->level == LEVEL_OBJECT,
        .replica_count = spec->replicas + 1};
#define X(name, field) options->field = spec->name;
    PLAIN_OPTIONS(X)
#undef X
}

static uint64_t get_option_value(const struct option_spec *spec, size_t index)
{
    const char *field = (const char *)spec + option_table[index].offset;
    uint32_t value32;
    uint64_t value64;
    if (option_table[index].width == sizeof value64)
        return memcpy(&value64, field, sizeof value64), value64;
    return memcpy(&value32, field, sizeof value32), value32;
}

static bool set_option_value(struct option_spec *spec, size_t index, uint64_t value)
{
    char *field = (char *)spec + option_table[index].offset;
    uint32_t value32 = (uint32_t)value;
    if (option_table[index].width == sizeof value) return memcpy(field, &value, sizeof value), true;
    memcpy(field, &value32, sizeof value32);
    return value32 == value;
}

int myco_septum_options_check(const struct myco_septum_options *options, struct myco_err *err)
{
    bool is_cache = options->kind == MYCO_SEPTUM_CACHE;
    if (is_cache && options->level != MYCO_LEVEL_MEMORY)
        return myco_err(err, MYCO_EINVAL,
            "a cache septum supports only level=memory; use kind=durable for other levels");
    if (!is_cache && options->level == MYCO_LEVEL_MEMORY)
        return myco_err(err, MYCO_EINVAL,
            "a durable septum requires level replicated, disk or object; use kind=cache for "
            "level=memory");
    if (options->min_in_sync > options->replica_count)
        return myco_err(err, MYCO_EINVAL,
            "min_in_sync (%u) exceeds the number of copies (%u): lower min_in_sync, or raise "
            "replicas",
            options->min_in_sync, options->replica_count);
    if (!is_cache && (options->eviction == MYCO_EVICT_LFU || options->eviction == MYCO_EVICT_LRU))
        return myco_err(err, MYCO_EINVAL,
            "a durable septum never evicts, and rejects writes when it is full; use kind=cache for "
            "eviction");
    if (is_cache && options->stream)
        return myco_err(err, MYCO_EINVAL, "a stream must be durable: use kind=durable");
    if (options->stream && options->is_compressed)
        return myco_err(err, MYCO_EINVAL, "streams do not support compression");
    if (options->stream && options->has_collections)
        return myco_err(err, MYCO_EINVAL, "streams do not support the option 'types'");
    if (options->stream && options->idle_ms)
        return myco_err(err, MYCO_EINVAL, "streams do not support the option 'idle': use 'ttl'");
    if (options->key_token && !options->stream)
        return myco_err(err, MYCO_EINVAL, "the option 'key' applies only to streams");
    if (options->retention && !options->stream)
        return myco_err(err, MYCO_EINVAL, "the option 'keep' applies only to streams");
    if (myco_septum_needs_subject_index(options) && !options->stream)
        return myco_err(err, MYCO_EINVAL,
            "the options per_subject, subject_eviction, rollup, message_size, marker_ttl, "
            "first_offset and bucket apply only to streams");
    if (options->retention == MYCO_KEEP_UNREAD && options->ttl_ms)
        return myco_err(err, MYCO_EINVAL,
            "keep=unread cannot be combined with ttl: unread messages never expire");
    if (options->memory_max && !options->stream)
        return myco_err(err, MYCO_EINVAL,
            "the option 'memory' applies only to streams: use 'size' to limit a septum");
    if (options->memory_max && options->memory_max / options->shard_count < MYCO_STREAM_MEMORY_MIN)
        return myco_err(
            err, MYCO_EINVAL, "the option 'memory' must be at least 64KiB for each partition");
    return 0;
}

static int read_spec(struct option_spec *spec, const char *text, struct myco_err *err)
{
    char *spec_copy = myco_strdup(text ? text : "");
    for (char *cursor = spec_copy; *cursor; cursor++)
        if (*cursor == ',') *cursor = ' ';
    int rc = myco_options_parse_spec(option_table, spec, spec_copy, err);
    myco_free(spec_copy);
    return rc ? myco_err_wrap(err, rc, "invalid septum options") : 0;
}

int myco_septum_options_parse_unchecked(struct myco_septum_options *options, const char *defaults,
    const char *spec, struct myco_err *err)
{
    struct option_spec parsed = *default_spec();
    int rc = read_spec(&parsed, defaults, err);
    if (!rc) rc = read_spec(&parsed, spec, err);
    if (!rc) options_from_spec(options, &parsed);
    return rc;
}

int myco_septum_options_parse(
    struct myco_septum_options *options, const char *spec, struct myco_err *err)
{
    int rc = myco_septum_options_parse_unchecked(options, NULL, spec, err);
    return rc ? rc : myco_septum_options_check(options, err);
}

int myco_septum_options_alter(
    struct myco_septum_options *options, const char *spec, struct myco_err *err)
{
    struct option_spec original = to_option_spec(options), after = original;
    struct myco_septum_options altered;
    int rc = read_spec(&after, spec, err);
    if (rc) return rc;
    for (size_t i = 0; i < OPTION_COUNT; i++)
        if (encodings[i].immutable_reason &&
            get_option_value(&original, i) != get_option_value(&after, i))
            return myco_err(err, MYCO_EINVAL, "the option %s cannot be changed: %s; %s",
                option_table[i].name, encodings[i].immutable_reason,
                strcmp(option_table[i].name, "hyphae") == 0 && !original.stream
                    ? "use `pulse septum reshard`"
                    : "create another septum and copy the data");
    options_from_spec(&altered, &after);
    rc = myco_septum_options_check(&altered, err);
    if (!rc) *options = altered;
    return rc;
}

static void format_choice(char *out, size_t size, const char *choices, uint64_t choice_index)
{
    while (choice_index-- > 0) choices = strchr(choices, ',') + 1;
    snprintf(out, size, "%.*s", (int)strcspn(choices, ","), choices);
}

const char *myco_septum_spread_label(
    const struct myco_septum_options *options, char *out, size_t size)
{
    *out = 0;
    if (options->spread_label_index)
        format_choice(out, size, MYCO_SPREAD_LABELS, options->spread_label_index);
    return out;
}

bool myco_septum_option_info_at(
    const struct myco_septum_options *options, size_t index, struct myco_septum_option_info *info)
{
    if (index >= OPTION_COUNT) return false;
    struct option_spec spec = to_option_spec(options);
    uint64_t value = get_option_value(&spec, index);
    const struct myco_option *option = &option_table[index];
    *info = (struct myco_septum_option_info){.name = option->name,
        .default_value = option->default_text,
        .doc = option->doc,
        .immutable_reason = encodings[index].immutable_reason};
    if (option->type == MYCO_OPTION_CHOICE)
        format_choice(info->value, sizeof info->value, option->choices, value);
    else if (option->type == MYCO_OPTION_DURATION)
        myco_format_duration(value, info->value);
    else if (option->type == MYCO_OPTION_SIZE)
        myco_format_size(value, info->value);
    else
        snprintf(info->value, sizeof info->value, "%llu", (unsigned long long)value);
    return true;
}

/* Returns the existing options, overridden by the requested ones. */
static struct myco_septum_options merge_options(const struct myco_septum_options *existing,
    const struct myco_septum_options *requested, const char *spec_text)
{
    struct myco_septum_options options;
    struct option_spec spec = to_option_spec(existing);
    spec.stream = requested->stream;
    read_spec(&spec, spec_text, NULL); /* Cannot fail: the text was validated earlier. */
    options_from_spec(&options, &spec);
    return options;
}

bool myco_septum_options_differ(const struct myco_septum_options *existing,
    const struct myco_septum_options *requested, const char *spec, struct myco_buf *differences)
{
    struct myco_septum_options wanted = merge_options(existing, requested, spec);
    struct myco_septum_option_info actual, info;
    for (size_t i = 0; myco_septum_option_info_at(existing, i, &actual); i++) {
        myco_septum_option_info_at(&wanted, i, &info);
        if (strcmp(actual.value, info.value) != 0)
            myco_buf_printf(differences, "%s%s=%s, not %s", differences->size > 0 ? "; " : "",
                actual.name, actual.value, info.value);
    }
    return existing->kind != wanted.kind || existing->shard_count != wanted.shard_count ||
           existing->stream != wanted.stream || existing->level < wanted.level ||
           (wanted.has_collections && !existing->has_collections) ||
           (wanted.object_level && !existing->object_level);
}

/* Returns whether the option has a `wire_id` and a non-default value. Only such options are
 * encoded, so that a septum without any is encoded exactly as in the first release. */
static bool needs_encoding(const struct option_spec *spec, size_t index)
{
    return encodings[index].wire_id &&
           get_option_value(spec, index) != get_option_value(default_spec(), index);
}

bool myco_septum_has_only_basic_options(const struct myco_septum_options *options)
{
    struct option_spec spec = to_option_spec(options);
    for (size_t i = 0; i < OPTION_COUNT; i++)
        if (needs_encoding(&spec, i)) return false;
    return true;
}

void myco__septum_extras_write(struct myco_buf *out, const struct myco_septum_options *options)
{
    struct option_spec spec = to_option_spec(options);
    uint8_t encoded_count = 0;
    for (size_t i = 0; i < OPTION_COUNT; i++) encoded_count += needs_encoding(&spec, i);
    myco_buf_u8(out, encoded_count);
    for (size_t i = 0; i < OPTION_COUNT; i++) {
        if (!needs_encoding(&spec, i)) continue;
        myco_buf_u8(out, encodings[i].wire_id);
        myco_buf_u64(out, get_option_value(&spec, i));
    }
}

static bool set_numbered_option(struct option_spec *spec, uint8_t number, uint64_t value)
{
    for (size_t i = 0; number && i < OPTION_COUNT; i++) {
        if (encodings[i].wire_id != number) continue;
        uint64_t choices = 1;
        for (const char *cursor = option_table[i].choices; cursor && *cursor; cursor++)
            choices += *cursor == ',';
        if (option_table[i].choices && value >= choices) return false;
        return !(option_table[i].max && value > option_table[i].max) &&
               set_option_value(spec, i, value);
    }
    return false;
}

void myco__septum_extras_read(struct myco_reader *in, struct myco_septum_options *options)
{
    struct option_spec spec = to_option_spec(options);
    for (uint8_t count = myco_read_u8(in); count > 0 && !in->failed; count--) {
        uint8_t number = myco_read_u8(in);
        uint64_t value = myco_read_u64(in);
        if (!in->failed && !set_numbered_option(&spec, number, value)) in->failed = true;
    }
    if (!in->failed) options_from_spec(options, &spec);
}
