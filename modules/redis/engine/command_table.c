/* The table of Redis commands, with lookup by name and the extraction of keys. */
#include "redis/engine/command_table.h"

#include <math.h>
#include <stdlib.h>

#include "base/assert.h"
#include "platform/race_detector.h"
#include "platform/text.h"
#include "platform/thread.h"
#include "redis/formats/resp.h"

#define NAME_SIZE_MAX    24
#define NAME_INDEX_SLOTS 1024 /* a power of two */

_Static_assert(REDIS_COMMAND_COUNT * 2 < NAME_INDEX_SLOTS,
    "the command hash table must be more than twice as large as the number of commands");

const struct redis_command_spec redis_specs[REDIS_COMMAND_COUNT] = {
#define X(name, arity, flags, first, last, step, family, doc)                                      \
    {#name, arity, flags, first, last, step, #family, doc},
    REDIS_PRIMARY_COMMANDS(X) REDIS_LOCAL_COMMANDS(X) REDIS_LOCAL_SCRIPT_COMMANDS(X)
#undef X
};

/* Rules for the commands whose key positions depend on their arguments. */
static const struct key_rule {
    const char *name;
    uint32_t argument;   /* index of the key count argument, or where to start seeking `keyword` */
    const char *keyword; /* "streams": keys are half of the later arguments; "store": the next */
} key_rules[] = {{"blmpop", 2}, {"bzmpop", 2}, {"eval", 2}, {"eval_ro", 2}, {"evalsha", 2},
    {"evalsha_ro", 2}, {"fcall", 2}, {"fcall_ro", 2}, {"lmpop", 1}, {"sintercard", 1}, {"zdiff", 1},
    {"zdiffstore", 2}, {"zinter", 1}, {"zintercard", 1}, {"zinterstore", 2}, {"zmpop", 1},
    {"zunion", 1}, {"zunionstore", 2}, {"xread", 1, "streams"}, {"xreadgroup", 4, "streams"},
    {"sort", 2, "store"}, {"georadius", 6, "store"}, {"georadiusbymember", 5, "store"}};

static uint16_t name_index[NAME_INDEX_SLOTS]; /* name hash → command + 1, or 0 for a free slot */
static const struct key_rule *key_rule_of[REDIS_COMMAND_COUNT];
static struct upper_name {
    char letters[NAME_SIZE_MAX];
    size_t size;
} upper_names[REDIS_COMMAND_COUNT];
static bool is_index_built;
static myco_once index_once = MYCO_ONCE_INIT;

static uint32_t command_name_bucket(const char *name, size_t size)
{
    uint32_t hash = (uint32_t)size;
    for (size_t i = 0; i < size; i++) hash = hash * 31 + ((uint32_t)name[i] | 32);
    return (hash ^ hash >> 9) % NAME_INDEX_SLOTS;
}

static struct upper_name to_upper(const char *name)
{
    struct upper_name upper = {.size = strlen(name)};
    MYCO_ASSERT(upper.size <= NAME_SIZE_MAX);
    for (size_t i = 0; i < upper.size; i++)
        upper.letters[i] = (char)(name[i] >= 'a' ? name[i] - 'a' + 'A' : name[i]);
    return upper;
}

static void build_index(void)
{
    for (unsigned i = 0; i < REDIS_COMMAND_COUNT; i++) {
        uint32_t slot = command_name_bucket(redis_specs[i].name, strlen(redis_specs[i].name));
        while (name_index[slot]) slot = (slot + 1) % NAME_INDEX_SLOTS;
        name_index[slot] = (uint16_t)(i + 1);
        upper_names[i] = to_upper(redis_specs[i].name);
        for (size_t k = 0; k < sizeof key_rules / sizeof *key_rules; k++)
            if (strcmp(key_rules[k].name, redis_specs[i].name) == 0) key_rule_of[i] = &key_rules[k];
    }
    myco_race_release(&is_index_built);
    __atomic_store_n(&is_index_built, true, __ATOMIC_RELEASE);
}

static inline void ensure_command_index(void)
{
    if (!__atomic_load_n(&is_index_built, __ATOMIC_ACQUIRE))
        myco_call_once(&index_once, build_index);
    myco_race_acquire(&is_index_built);
}

bool redis_is_word(struct myco_slice text, const char *word)
{
    const char *chars = text.data;
    for (size_t i = 0; i < text.size; i++) {
        char letter = chars[i] >= 'A' && chars[i] <= 'Z' ? (char)(chars[i] | 32) : chars[i];
        if (!word[i] || letter != word[i]) return false;
    }
    return !word[text.size];
}

/* Returns whether `name` names the command. All-upper and all-lower case take a fast path. */
static inline bool is_name_of(struct myco_slice name, unsigned command)
{
    const struct upper_name *upper = &upper_names[command];
    const char *letters = name.data, *lower = redis_specs[command].name;
    if (name.size != upper->size) return false;
    return memcmp(letters, letters[0] >= 'a' ? lower : upper->letters, name.size) == 0 ||
           redis_is_word(name, lower);
}

enum redis_command redis_find_command(struct myco_slice name)
{
    ensure_command_index();
    if (name.size > NAME_SIZE_MAX) return REDIS_COMMAND_COUNT;
    uint32_t slot = command_name_bucket(name.data, name.size);
    for (; name_index[slot]; slot = (slot + 1) % NAME_INDEX_SLOTS)
        if (is_name_of(name, name_index[slot] - 1u))
            return (enum redis_command)(name_index[slot] - 1);
    return REDIS_COMMAND_COUNT;
}

enum redis_command redis_find_command_hinted(struct myco_slice name, enum redis_command previous)
{
    ensure_command_index();
    bool is_same_command = previous < REDIS_COMMAND_COUNT && is_name_of(name, previous);
    return is_same_command ? previous : redis_find_command(name);
}

bool redis_is_arity_valid(enum redis_command command, size_t count)
{
    int arity = redis_specs[command].arity;
    return arity < 0 ? count >= (size_t)-arity : count == (size_t)arity;
}

bool redis_has_movable_keys(enum redis_command command)
{
    ensure_command_index();
    return key_rule_of[command] != NULL;
}

static struct redis_keys fixed_position_keys(const struct redis_command_spec *spec, uint32_t count)
{
    int64_t last_key = spec->last_key < 0 ? (int64_t)count + spec->last_key : spec->last_key;
    if (last_key >= count) last_key = (int64_t)count - 1;
    if (!spec->first_key || last_key < spec->first_key) return (struct redis_keys){0};
    uint32_t first_key = (uint32_t)spec->first_key, step = (uint32_t)spec->key_step;
    return (struct redis_keys){first_key, ((uint32_t)last_key - first_key) / step + 1, step};
}

/* Returns the index of the destination key of SORT or GEORADIUS, or 0. As in Redis, the last STORE
 * counts, and the word "store" after BY or GET is only that option's value. */
static uint32_t store_key_pos(const struct myco_slice *arguments, uint32_t argument, uint32_t count)
{
    uint32_t target_index = 0;
    for (; argument + 1 < count; argument++) {
        struct myco_slice word = arguments[argument];
        if (redis_is_word(word, "store") || redis_is_word(word, "storedist"))
            target_index = ++argument;
        else if (redis_is_word(word, "by") || redis_is_word(word, "get"))
            argument++;
    }
    return target_index;
}

struct redis_keys redis_keys_of(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    struct redis_keys fixed = fixed_position_keys(&redis_specs[command], count);
    if (!redis_has_movable_keys(command)) return fixed;
    const struct key_rule *rule = key_rule_of[command];
    uint32_t arg_index = rule->argument;
    if (!rule->keyword) {
        int64_t key_count;
        if (!myco_resp_number(arguments[arg_index], &key_count) || key_count < 0 ||
            key_count >= count - arg_index)
            return fixed;
        return (struct redis_keys){arg_index + 1, (uint32_t)key_count, 1, fixed.first};
    }
    if (fixed.count)
        return (struct redis_keys){fixed.first, 1, 1, store_key_pos(arguments, arg_index, count)};
    while (arg_index + 1 < count && !redis_is_word(arguments[arg_index], rule->keyword))
        arg_index++;
    if (arg_index + 1 >= count) return fixed;
    return (struct redis_keys){arg_index + 1, (count - arg_index - 1) / 2, 1};
}

const char *redis_parse_timeout(struct myco_slice seconds, uint64_t *ms)
{
    static const char invalid[] = "ERR timeout is not a float or out of range";
    char text[64], *end;
    if (!seconds.size || seconds.size >= sizeof text) return invalid;
    memcpy(text, seconds.data, seconds.size);
    text[seconds.size] = 0;
    struct myco_locale *old_locale = myco_use_c_locale();
    double timeout_ms = strtod(text, &end) * 1000;
    myco_restore_locale(old_locale);
    if (end != text + seconds.size || *text == ' ' || isnan(timeout_ms)) return invalid;
    if (timeout_ms < 0) return "ERR timeout is negative";
    if (timeout_ms >= 9e18) return "ERR timeout is out of range";
    *ms = (uint64_t)timeout_ms;
    if (timeout_ms > (double)*ms) ++*ms; /* Round up, because 0 means no timeout. */
    return NULL;
}
