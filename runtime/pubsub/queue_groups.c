/* Queue groups, and the choice of the member that gets a message. All subscriptions with the same
 * group name share one object, so a publish can compare groups by pointer. */
#include "pubsub/bus_internal.h"

#include "base/hash.h"

struct myco__queue_group *myco__queue_group_find(const struct myco_bus *bus, struct myco_slice name)
{
    struct myco__queue_group *group =
        myco_map_get(&bus->queue_groups, myco_hash(name.data, name.size));
    while (group && !myco__bytes_equal(name, myco_bytes(group->name, group->name_size)))
        group = group->next;
    return group;
}

struct myco_slice myco__queue_name(const struct myco__queue_group *group)
{
    return group ? myco_bytes(group->name, group->name_size) : myco_bytes(NULL, 0);
}

struct myco__queue_group *myco__queue_group_ref(struct myco_bus *bus, struct myco_slice name)
{
    struct myco__queue_group *group = myco__queue_group_find(bus, name);
    if (!group) {
        uint64_t hash = myco_hash(name.data, name.size);
        group = myco_alloc(sizeof(*group) + name.size);
        group->name_size = name.size;
        memcpy(group->name, name.data, name.size);
        group->next = myco_map_put(&bus->queue_groups, hash, group);
    }
    group->refs++;
    return group;
}

void myco__queue_group_unref(struct myco_bus *bus, struct myco__queue_group *group)
{
    if (!group || --group->refs > 0) return;
    MYCO_MAP_UNCHAIN(&bus->queue_groups, myco_hash(group->name, group->name_size), group, next);
    myco_free(group);
}

static void reset_group_match_state(const struct myco_bus *bus, struct myco__queue_group *group)
{
    group->stamp = bus->match_stamp;
    group->idlest_count = group->seen_count = group->first_candidate = group->candidate_count = 0;
    group->min_load = SIZE_MAX;
    group->has_local_capacity = group->is_in_remote_groups = group->goes_remote = false;
    group->full_member = group->stalled_member = NULL;
}

void myco__queue_group_add_local(struct myco_bus *bus, const struct myco_bus_sub *sub)
{
    struct myco__queue_group *group = sub->interest->group;
    if (group->stamp != bus->match_stamp) reset_group_match_state(bus, group);
    size_t sub_load = myco_bus_unhandled_count(sub);
    if (sub_load < group->min_load) group->idlest_count = 0;
    if (sub_load <= group->min_load) group->idlest_count++;
    if (sub_load < group->min_load) group->min_load = sub_load;
    group->has_local_capacity |= !sub->window || sub_load < sub->window;
}

/* Returns true if this member is chosen, round-robin among the group's least busy members. */
bool myco__is_chosen_member(struct myco_bus *bus, struct myco_bus_sub *sub, bool all_groups)
{
    struct myco__queue_group *group = sub->interest->group;
    if (!all_groups && group->wanted_stamp != bus->match_stamp) return false;
    if (myco_bus_unhandled_count(sub) != group->min_load) return false;
    if (group->seen_count == 0)
        group->picked_index = group->round_robin_counter++ % group->idlest_count;
    return group->seen_count++ == group->picked_index;
}

/* Returns a member's cost: its load plus one, times the node's cost factor, which is cached. */
static uint64_t member_cost(struct myco_bus *bus, const struct myco__queue_group *group,
    struct myco__cached_load_factor *cost, uint64_t node, uint64_t load)
{
    if (cost->cost_version != bus->cost_version) {
        cost->cost_version = bus->cost_version;
        cost->load_multiplier =
            bus->events.queue_cost
                ? bus->events.queue_cost(myco__queue_name(group), node, bus->events.data)
                : MYCO_BUS_COST_MIN;
    }
    return (load + 1) * cost->load_multiplier;
}

static uint64_t local_member_cost(
    struct myco_bus *bus, struct myco__queue_group *group, uint64_t load)
{
    return member_cost(bus, group, &group->load_factor, bus->self, load);
}

void myco__queue_group_add_remote(struct myco_bus *bus, struct myco__interest *interest)
{
    struct myco__queue_group *group = interest->group;
    if (group->stamp != bus->match_stamp) reset_group_match_state(bus, group);
    if (group->has_local_capacity && local_member_cost(bus, group, 0) == MYCO_BUS_COST_MIN) return;
    if (!group->is_in_remote_groups) MYCO__ARRAY_ADD(&bus->remote_groups, group);
    group->is_in_remote_groups = true;
    switch (myco__credit_check(bus, interest, bus->message_size)) {
    case MYCO__CREDIT_OK: break;
    case MYCO__CREDIT_WAIT: myco__keep_widest(&group->full_member, interest); return;
    case MYCO__CREDIT_STALLED: group->stalled_member = interest; return;
    }
    struct myco__queue_group_candidate candidate = {interest, group->first_candidate};
    MYCO__ARRAY_ADD(&bus->candidates, candidate);
    group->first_candidate = bus->candidates.count;
    group->candidate_count++;
}

static const struct myco__queue_group_candidate *candidate_at(
    const struct myco_bus *bus, size_t number)
{
    return number ? &bus->candidates.items[number - 1] : NULL;
}

/* Returns true if sending to the peer has failed, or its message cannot name more groups. */
static bool is_peer_unusable(const struct myco_bus *bus, const struct myco__peer *peer)
{
    return peer->failed_stamp == bus->match_stamp ||
           peer->assigned_queue_group_count == MYCO__QUEUE_GROUPS_MAX;
}

/* Returns the candidate with the lowest cost, breaking ties at random, or NULL if none is left. */
static struct myco__interest *pick_cheapest_queue_member(
    struct myco_bus *bus, const struct myco__queue_group *group, uint64_t *min_cost)
{
    const struct myco__queue_group_candidate *candidate = candidate_at(bus, group->first_candidate);
    struct myco__interest *found = NULL;
    bool is_only_member = group->candidate_count == 1 && group->idlest_count == 0;
    uint64_t now_ms = is_only_member ? 0 : myco_now_ms(bus->env), tie_count = 0;
    *min_cost = UINT64_MAX;
    for (; candidate; candidate = candidate_at(bus, candidate->next_index_plus_one)) {
        if (is_peer_unusable(bus, candidate->interest->peer)) continue;
        struct myco__interest *interest = candidate->interest;
        uint64_t cost = is_only_member
                            ? 0
                            : member_cost(bus, group, &interest->load_factor, interest->peer->id,
                                  myco__credit_estimate_load(bus, interest, now_ms));
        if (cost > *min_cost) continue;
        tie_count = cost < *min_cost ? 1 : tie_count + 1;
        *min_cost = cost;
        if (tie_count == 1 || myco_random_below(bus->env, tie_count) == 0) found = interest;
    }
    return found;
}

/* Picks a queue group's receiver, preferring a local one at equal cost. False if there is none. */
bool myco__queue_group_assign(struct myco_bus *bus, struct myco__queue_group *group)
{
    uint64_t min_cost;
    struct myco__interest *interest = pick_cheapest_queue_member(bus, group, &min_cost);
    group->goes_remote = interest && (group->idlest_count == 0 ||
                                         min_cost < local_member_cost(bus, group, group->min_load));
    if (!group->goes_remote) return group->idlest_count > 0;
    struct myco__peer *peer = interest->peer;
    myco__add_target_peer(bus, peer);
    struct myco__queue_group_assignment assignment = {group, interest, peer->first_assigned};
    MYCO__ARRAY_ADD(&bus->assigned, assignment);
    peer->first_assigned = bus->assigned.count;
    peer->assigned_queue_group_count++;
    return true;
}

struct queue_search {
    struct myco_slice subject;
    bool is_prefix;
    uint64_t node; /* The only node to list, or 0 for all. */
    struct myco_buf *names;
};

static void add_queue_if_match(
    struct queue_search *search, struct myco_slice pattern, struct myco_slice queue)
{
    size_t subject_size = search->subject.size;
    if (!queue.size ||
        (search->is_prefix ? pattern.size < subject_size : pattern.size != subject_size) ||
        memcmp(pattern.data, search->subject.data, subject_size) != 0)
        return;
    myco_buf_bytes(search->names, queue.data, queue.size);
    myco_buf_u8(search->names, 0);
}

static void on_interest(void *value, void *data)
{
    const struct myco__interest *interest = value;
    add_queue_if_match(data, myco__interest_pattern(interest), myco__queue_name(interest->group));
}

static void on_subscription(void *value, void *data)
{
    on_interest(((struct myco_bus_sub *)value)->interest, data);
}

static void on_listed_interest(const struct myco_bus_interest *interest, void *data)
{
    struct queue_search *search = data;
    if (!search->node || search->node == interest->node)
        add_queue_if_match(search, interest->pattern, interest->queue);
}

void myco_bus_queue_names(
    const struct myco_bus *bus, const char *subject, bool is_local, struct myco_buf *names)
{
    struct queue_search search = {
        myco_str(subject), subject[strlen(subject) - 1] == '.', is_local ? bus->self : 0, names};
    if (search.is_prefix) {
        myco_bus_each_interest(bus, on_listed_interest, &search);
        return;
    }
    myco_trie_match(bus->local_trie, search.subject, on_subscription, &search);
    if (!is_local) myco_trie_match(bus->remote_trie, search.subject, on_interest, &search);
}
