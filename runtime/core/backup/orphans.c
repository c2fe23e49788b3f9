/* Orphans: data that was uploaded and that no manifest came to name, because its node died between
 * the upload and its word, or was refused.
 *
 * Nobody can vouch for an object any more once the life of the node that uploaded it is over: what
 * a node vouches for, it knows from memory only. So an object is an orphan when the replicated
 * state knows a newer generation of its node (or none of it, or that it left), the newest manifest
 * does not name it, and it is not on the list of what was dropped. It goes after ten
 * minutes, by the store's clock. Orphans of a life that goes on stay until it ends.
 *
 * Segments of a stream that was deleted have no primary that would tell of them
 * (core/stream/tier_cleanup.c): the leader looks for them, at one such stream each time. */
#include <stdio.h>
#include <string.h>

#include "core/backup/maintenance.h"
#include "object/chain.h"

#define ORPHAN_MS   (10 * 60 * 1000) /* a JOIN may be on its way */
#define SEGMENTS_MS 60000            /* Between listings of deleted streams. */
#define ORPHANS_MAX 100              /* deleted at a time */

static bool life_is_over(const struct myco_core *core, uint64_t node, uint64_t generation)
{
    const struct myco_member_record *member = myco_state_member(core->state, node);
    return !member || member->left || member->generation > generation;
}

static bool is_named(const struct core_persist *persist, const char *key)
{
    for (uint32_t i = 0; i < persist->manifest.object_count; i++)
        if (strcmp(persist->manifest.objects[i].key, key) == 0) return true;
    return false;
}

/* d/<node>/<generation>-<counter>; what a restore copied has no such name, and is never one. */
static bool is_orphan(const struct core_persist *persist, const char *key)
{
    unsigned long long node, generation, counter;
    int end = 0;
    if (sscanf(key, "d/%16llx/%llu-%llu%n", &node, &generation, &counter, &end) != 3 || key[end])
        return false;
    return life_is_over(persist->core, node, generation) &&
           !myco_chain_dropped(persist->chain, key) && !is_named(persist, key);
}

static void deleted(int status, const char *message, void *data)
{
    struct core_persist *persist = data;
    (void)message;
    if (status == 0) MYCO_METRIC_ADD(persist->core->env->metrics, STORE_ORPHANS, 1);
}

static void delete_orphans(
    struct core_persist *persist, const struct myco_object_info *infos, size_t count)
{
    uint64_t now = 0;
    unsigned found = 0;
    for (size_t i = 0; i < count; i++)
        if (infos[i].modified_ms > now) now = infos[i].modified_ms;
    for (size_t i = 0; i < count && found < ORPHANS_MAX; i++) {
        if (now - infos[i].modified_ms < ORPHAN_MS || !is_orphan(persist, infos[i].key)) continue;
        found++;
        persist->store->ops->del(persist->store, infos[i].key, deleted, persist);
    }
}

/* ── segments of streams that were deleted ── */

static void listed_segments(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_persist *persist = data;
    struct myco_buf names = {0};
    (void)message;
    persist->looking_for_segments = false;
    if (status) return; /* it comes to this one again */
    myco_buf_u32(&names, (uint32_t)count);
    for (size_t i = 0; i < count; i++) myco_buf_str(&names, infos[i].key);
    struct myco_reader in = myco_reader(names.data, names.size);
    persist_leader_unnamed(persist, &in);
    myco_buf_free(&names);
}

/* The next id behind the last one that no septum has; 0: none. */
static uint64_t next_deleted(const struct core_persist *persist)
{
    const struct myco_state *state = persist->core->state;
    uint64_t ids = state->next_septum - 1, id = persist->looked_deleted;
    if (state->septum_count == ids) return 0;
    do id = id % ids + 1;
    while (!myco_state_septum_gone(state, id));
    return id;
}

static bool look_for_segments(struct core_persist *persist)
{
    char prefix[32];
    uint64_t id = next_deleted(persist), now_ms = myco_now_ms(persist->core->env);
    if (!id || persist->looking_for_segments || now_ms < persist->upkeep->segments_at_ms)
        return false;
    persist->upkeep->segments_at_ms = now_ms + SEGMENTS_MS;
    persist->looking_for_segments = true;
    persist->looked_deleted = id;
    snprintf(prefix, sizeof prefix, "t/%llx/", (unsigned long long)id);
    persist->store->ops->list(persist->store, prefix, listed_segments, persist);
    return true;
}

unsigned persist_orphans_collect(
    struct core_persist *persist, const struct myco_object_info *infos, size_t count)
{
    delete_orphans(persist, infos, count);
    return look_for_segments(persist);
}
