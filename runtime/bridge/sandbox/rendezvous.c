/* Weighted rendezvous hashing for placement policies. It is in C because it scores every pair of a
 * shard and a member, which is too slow in Lua for a large cluster.
 *
 * pick() groups members by label value, and takes each group's best member, then each one's second
 * best, and so on, up to `count`. One pass suffices, as a displaced member never qualifies
 * again. */
#include "sandbox/rendezvous.h"

#include <lauxlib.h>
#include <math.h>

#include "base/hash.h"
#include "consensus/state/state.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/sandbox.h"

#define CHOSEN_NODES_MAX        32
#define MEMBERS_PER_INSTRUCTION 8.0

enum {
    SLOT_INPUT = 1,
    SLOT_MEMBERS,
    SLOT_COUNT,
    SLOT_LABEL,
    SLOT_WEIGHTS,
    SLOT_SEPTUM,
    SLOT_IDS,
    SLOT_GROUPS
}; /* The Lua stack indexes of the values above. */

struct member {
    uint64_t seed;
    double weight;
    struct member *group; /* The first member with the same label value. */
    int chosen_count;     /* Set in a group's first member: the number of chosen group members. */
};

struct best_members {
    struct choice {
        double score;
        struct member *member;
        int rank;
    } best[CHOSEN_NODES_MAX + 1]; /* By descending score. */
    int size, wanted_count, worst_rank;
};

static double read_weight(lua_State *L, lua_Integer index)
{
    if (lua_isnil(L, SLOT_WEIGHTS)) return 1;
    if (lua_geti(L, SLOT_WEIGHTS, index) != LUA_TNUMBER)
        luaL_error(L, "rendezvous hashing: the weight of member %d is not a number", (int)index);
    return lua_tonumber(L, -1);
}

/* Returns the index of the first member with the same label value as the member on top of the
 * stack. Members without the label form one group. */
static lua_Integer find_label_group(lua_State *L, lua_Integer index)
{
    if (lua_isnil(L, SLOT_LABEL)) return 1;
    if (lua_getfield(L, -1, "labels") != LUA_TTABLE ||
        lua_getfield(L, -1, lua_tostring(L, SLOT_LABEL)) != LUA_TSTRING)
        lua_pushliteral(L, "");
    lua_pushvalue(L, -1);
    if (lua_rawget(L, SLOT_GROUPS) == LUA_TNUMBER) return lua_tointeger(L, -1);
    lua_pop(L, 1);
    lua_pushinteger(L, index);
    lua_rawset(L, SLOT_GROUPS);
    return index;
}

static void read_member(lua_State *L, struct member *members, lua_Integer index)
{
    int saved_top = lua_gettop(L);
    size_t seed_size;
    if (lua_geti(L, SLOT_MEMBERS, index) != LUA_TTABLE || lua_getfield(L, -1, "id") != LUA_TSTRING)
        luaL_error(L, "rendezvous hashing: member %d has no id", (int)index);
    lua_pushfstring(L, "%s/%s", lua_tostring(L, SLOT_SEPTUM), lua_tostring(L, -1));
    const char *seed = lua_tolstring(L, -1, &seed_size);
    struct member *member = &members[index - 1];
    *member = (struct member){.seed = myco_hash(seed, seed_size)};
    lua_pop(L, 1);
    lua_rawseti(L, SLOT_IDS, index);
    member->group = &members[find_label_group(L, index) - 1];
    member->weight = read_weight(L, index);
    lua_settop(L, saved_top);
}

static void reset_group_chosen_counts(struct best_members *selection)
{
    for (int i = 0; i < selection->size; i++) selection->best[i].member->group->chosen_count = 0;
}

/* Ranks the chosen members within each label value. Returns the index of the worst-ranked one. */
static int update_ranks(struct best_members *selection)
{
    int worst_index = 0;
    reset_group_chosen_counts(selection);
    for (int i = 0; i < selection->size; i++) {
        selection->best[i].rank = selection->best[i].member->group->chosen_count++;
        if (selection->best[i].rank >= selection->best[worst_index].rank) worst_index = i;
    }
    selection->worst_rank = selection->best[worst_index].rank;
    return worst_index;
}

static void rank_candidate(struct best_members *selection, struct member *member, double score)
{
    struct choice *best = selection->best;
    int index = selection->size++;
    for (; index > 0 && best[index - 1].score < score; index--) best[index] = best[index - 1];
    best[index] = (struct choice){.score = score, .member = member};
    int worst_index = update_ranks(selection);
    if (selection->size <= selection->wanted_count) return;
    best[worst_index].member->group->chosen_count--;
    selection->size--;
    memmove(best + worst_index, best + worst_index + 1,
        (size_t)(selection->size - worst_index) * sizeof *best);
    selection->worst_rank = 0;
    for (int i = 0; i < selection->size; i++)
        if (best[i].rank > selection->worst_rank) selection->worst_rank = best[i].rank;
}

/* Selects the members for one shard. Returns how many scores it had to compute exactly. */
static size_t select_members(
    struct best_members *selection, struct member *members, size_t count, uint64_t shard)
{
    size_t scored_count = 0;
    double lowest_score = -INFINITY;
    for (struct member *member = members; member < members + count; member++) {
        double fraction = ((double)(myco_hash_mix(member->seed, shard) >> 11) + 0.5) * 0x1p-53;
        /* Skip the slow log() if the score's upper bound, weight / (1 - fraction), is too low. */
        bool is_too_low = member->weight > 0 ? member->weight < lowest_score * (1 - fraction)
                                             : fraction - 1 < lowest_score;
        if (is_too_low && member->group->chosen_count >= selection->worst_rank) continue;
        rank_candidate(
            selection, member, member->weight > 0 ? -member->weight / log(fraction) : fraction - 1);
        scored_count++;
        if (selection->size == selection->wanted_count)
            lowest_score = selection->best[selection->size - 1].score;
    }
    reset_group_chosen_counts(selection);
    return scored_count;
}

static void push_member_ids_by_rank(
    lua_State *L, const struct best_members *selection, const struct member *members)
{
    lua_createtable(L, selection->size, 0);
    for (int rank = 0, pushed = 0; pushed < selection->size; rank++) {
        for (int i = 0; i < selection->size; i++) {
            if (selection->best[i].rank != rank) continue;
            lua_rawgeti(L, SLOT_IDS, selection->best[i].member - members + 1);
            lua_rawseti(L, -2, ++pushed);
        }
    }
}

int myco__sandbox_rendezvous(lua_State *L)
{
    luaL_checktype(L, SLOT_INPUT, LUA_TTABLE);
    luaL_checktype(L, SLOT_MEMBERS, LUA_TTABLE);
    lua_Integer count =
        myco__check_integer(L, SLOT_COUNT, "the number of members to choose", 1, CHOSEN_NODES_MAX);
    luaL_optstring(L, SLOT_LABEL, NULL);
    if (!lua_isnoneornil(L, SLOT_WEIGHTS)) luaL_checktype(L, SLOT_WEIGHTS, LUA_TTABLE);
    lua_settop(L, SLOT_WEIGHTS);
    luaL_argcheck(
        L, lua_getfield(L, SLOT_INPUT, "septum") == LUA_TSTRING, SLOT_INPUT, "has no septum");
    lua_getfield(L, SLOT_INPUT, "hyphae");
    lua_Integer shard_count = lua_tointeger(L, -1);
    luaL_argcheck(L, shard_count >= 1 && shard_count <= MYCO_SHARDS_MAX, SLOT_INPUT,
        "the policy's input has no valid shard count in its field 'hyphae'");
    lua_pop(L, 1);
    lua_newtable(L);
    lua_newtable(L);
    size_t member_count = lua_rawlen(L, SLOT_MEMBERS);
    myco__sandbox_charge(L, 20 * (double)member_count);
    struct member *members = lua_newuserdatauv(L, member_count * sizeof *members, 0);
    for (size_t i = 1; i <= member_count; i++) read_member(L, members, (lua_Integer)i);
    lua_createtable(L, (int)shard_count, 0);
    for (lua_Integer shard = 1; shard <= shard_count; shard++) {
        struct best_members selection = {.wanted_count = (int)count};
        size_t scored_count = select_members(&selection, members, member_count, (uint64_t)shard);
        myco__sandbox_charge(
            L, 10 + (double)member_count / MEMBERS_PER_INSTRUCTION + 4 * (double)scored_count);
        push_member_ids_by_rank(L, &selection, members);
        lua_rawseti(L, -2, shard);
    }
    return 1;
}
