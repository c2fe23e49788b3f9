/* Usage hints: four bytes per entry that track accesses, for eviction and idle times.
 *
 *     | usage 8 | seconds 24 |
 *
 * `usage` is a logarithmic counter (Morris 1978): the higher it is, the less likely an access
 * increments it, so 255 means a million accesses. It starts at USAGE_INITIAL, so that a new entry
 * is not evicted first. Reader threads update hints without synchronisation: a lost update is
 * harmless, and most accesses change nothing, because the clock advances once per second. */
#include "store/container.h"
#include "store/table_internal.h"

#define USAGE_CLOCK_MASK 0xffffffu
#define USAGE_INITIAL    5
#define USAGE_LOG_FACTOR 10
#define LFU_COUNTER_MAX  255

static uint32_t next_random(struct myco_table *table) /* xorshift32 */
{
    uint32_t state = table->random_state != 0 ? table->random_state : 0x9e3779b9u;
    state ^= state << 13;
    state ^= state >> 17;
    state ^= state << 5;
    return table->random_state = state;
}

void myco_table_track_usage(struct myco_table *table, bool enabled, uint32_t clock)
{
    __atomic_store_n(&table->tracks_usage, enabled, __ATOMIC_RELAXED);
    __atomic_store_n(&table->clock_s, clock & USAGE_CLOCK_MASK, __ATOMIC_RELAXED);
}

bool myco_table_tracks_usage(const struct myco_table *table)
{
    return myco__table_tracks_usage(table);
}

static uint32_t load_relaxed(const uint32_t *pos)
{
    return __atomic_load_n(pos, __ATOMIC_RELAXED);
}

static void record_access(const struct myco_table *table, uint32_t *hint, uint32_t random)
{
    uint32_t old_hint = load_relaxed(hint), usage = old_hint >> 24;
    uint32_t usage_above_new = usage > USAGE_INITIAL ? usage - USAGE_INITIAL : 0;
    if (usage < LFU_COUNTER_MAX && random % (usage_above_new * USAGE_LOG_FACTOR + 1) == 0) usage++;
    uint32_t new_usage_hint = usage << 24 | load_relaxed(&table->clock_s);
    if (new_usage_hint != old_hint) __atomic_store_n(hint, new_usage_hint, __ATOMIC_RELAXED);
}

void myco_table_touch(struct myco_table *table, const struct myco_table_item *item)
{
    if (item->usage_hint != NULL) record_access(table, item->usage_hint, next_random(table));
}

void myco_table_touch_from_reader(const struct myco_table *table, uint32_t *hint, uint32_t random)
{
    if (hint != NULL) record_access(table, hint, random);
}

void myco__usage_hint_init(
    struct myco_table *table, struct myco__entry *entry, const struct myco__entry *old)
{
    uint32_t *usage_hint = myco__entry_usage_hint(entry);
    if (usage_hint == NULL) return;
    const uint32_t *old_hint = old != NULL ? myco__entry_usage_hint(old) : NULL;
    *usage_hint =
        old_hint != NULL ? load_relaxed(old_hint) : (uint32_t)USAGE_INITIAL << 24 | table->clock_s;
    if (old_hint != NULL) record_access(table, usage_hint, next_random(table));
}

void myco__usage_hint_set(const struct myco_table *table, const struct myco_table_item *item,
    int64_t idle_s, int64_t usage)
{
    if (item->usage_hint == NULL) return;
    /* Cap it at half of the clock's range, so that the idle time does not wrap around soon. */
    if (idle_s > USAGE_CLOCK_MASK / 2) idle_s = USAGE_CLOCK_MASK / 2;
    uint32_t clamped_idle_s = idle_s < 0 ? 0 : (uint32_t)idle_s;
    uint32_t usage_bits = (uint32_t)(usage < 0 ? USAGE_INITIAL : usage) << 24;
    __atomic_store_n(item->usage_hint,
        usage_bits | ((load_relaxed(&table->clock_s) - clamped_idle_s) & USAGE_CLOCK_MASK),
        __ATOMIC_RELAXED);
}

uint32_t myco_table_idle_seconds(const struct myco_table *table, const struct myco_table_item *item)
{
    if (item->usage_hint == NULL) return UINT32_MAX;
    return (load_relaxed(&table->clock_s) - load_relaxed(item->usage_hint)) & USAGE_CLOCK_MASK;
}

unsigned myco_table_access_frequency(
    const struct myco_table *table, const struct myco_table_item *item, uint32_t decay)
{
    if (item->usage_hint == NULL) return 0;
    uint32_t frequency = load_relaxed(item->usage_hint) >> 24,
             decayed = decay ? myco_table_idle_seconds(table, item) / decay : 0;
    return frequency > decayed ? frequency - decayed : 0;
}

size_t myco_table_item_bytes(const struct myco_table_item *item)
{
    bool has_long_header = item->expires_ms >> MYCO__EXPIRES_BITS != 0 || item->key.size > 255 ||
                           item->value.size >= MYCO__ENTRY_LONG;
    size_t value_size = item->value.size;
    if (item->container != NULL)
        value_size = MYCO_CONTAINER_ADDRESS_SIZE + myco_container_memory(item->container);
    return sizeof(struct myco__entry) + (item->usage_hint != NULL ? sizeof(uint32_t) : 0) +
           (has_long_header ? sizeof(struct myco__entry_header) : 0) + item->key.size + value_size;
}

size_t myco_table_entry_size(
    const struct myco_table *table, size_t key_size, size_t value_size, uint64_t expires_ms)
{
    bool is_long =
        expires_ms >> MYCO__EXPIRES_BITS != 0 || key_size > 255 || value_size >= MYCO__ENTRY_LONG;
    return sizeof(struct myco__entry) + (table->tracks_usage ? sizeof(uint32_t) : 0) +
           (is_long ? sizeof(struct myco__entry_header) : 0) + key_size + value_size;
}
