/* Keeps new replicas off "unfit" members: live ones that cannot receive them, for example because
 * their disk hangs. A shard would otherwise wait for as long as the fault lasts. In-sync replicas
 * never move for this reason. An unfit member is still chosen if there are too few fit ones, so a
 * fault that all members share changes nothing. */
#include "base/hash.h"
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "consensus/leader/controller.h"

static enum myco_placement_fitness fitness_of(const struct myco_controller *controller, uint64_t id)
{
    const struct myco_controller_options *options = &controller->options;
    return options->fitness ? options->fitness(id, options->data) : MYCO_FIT;
}

bool myco__controller_is_unfit(const struct myco_controller *controller, uint64_t id)
{
    return fitness_of(controller, id) >= MYCO_UNFIT;
}

bool myco__controller_is_unfit_to_vote(const struct myco_controller *controller, uint64_t id)
{
    return fitness_of(controller, id) == MYCO_UNFIT_TO_VOTE;
}

static uint64_t hash_unfit_joiners(const struct myco_controller *controller, uint64_t hash)
{
    MYCO_STATE_EACH_SHARD (at, controller->options.state)
        for (uint8_t i = 0; i < at.shard->set.joining_count; i++)
            if (myco__controller_is_unfit(controller, at.shard->set.joining[i].node))
                hash = myco_hash_mix(hash, at.septum->id << 32 | at.index);
    return hash;
}

bool myco__controller_fitness_changed(struct myco_controller *controller)
{
    uint64_t hash = 0, before = controller->unfit_members_hash;
    controller->eligible_member_count = 0;
    for (size_t i = 0; i < controller->member_count; i++) {
        if (!controller->members[i].can_hold_shards) continue;
        uint64_t id = controller->members[i].record->id;
        enum myco_placement_fitness fitness = fitness_of(controller, id);
        if (fitness == MYCO_FIT)
            controller->eligible_member_count++;
        else
            hash = myco_hash_mix(hash, id + fitness);
    }
    controller->unfit_members_hash = hash ? hash_unfit_joiners(controller, hash) : 0;
    return controller->unfit_members_hash != before;
}

bool myco__controller_should_skip_node(const struct myco_controller *controller,
    const struct myco_shard_record *shard, uint64_t id, const uint64_t *chosen, uint8_t count,
    uint8_t wanted)
{
    enum myco_placement_fitness tolerated =
        myco_set_is_joining(&shard->set, id) ? MYCO_FIT_FOR_CURRENT : MYCO_FIT;
    if (myco_set_has_in_sync(&shard->set, id, 0) || fitness_of(controller, id) <= tolerated)
        return false;
    size_t usable_node_count = controller->eligible_member_count;
    for (uint8_t i = 0; i < count; i++)
        usable_node_count += fitness_of(controller, chosen[i]) != MYCO_FIT;
    return usable_node_count >= wanted;
}

bool myco_member_lacks_engine(const struct myco_swim *swim, uint64_t id)
{
    return myco_node_meta_of(myco_swim_get(swim, id)).lacks_engine;
}

bool myco_member_lacks_engine_for(
    const struct myco_swim *swim, uint64_t id, const struct myco_septum_record *septum)
{
    return septum->options.shard_count == 1 && !septum->options.stream &&
           myco_member_lacks_engine(swim, id);
}

const char *myco_member_without_policy(const struct myco_swim *swim, int kind)
{
    MYCO_SWIM_EACH (member, swim)
        if (member->state <= MYCO_MEMBER_SUSPECT &&
            myco_node_meta_of(member).missing_policies >> kind & 1)
            return member->name;
    return NULL;
}

int myco_controller_missing_policy(const struct myco_controller *controller, uint64_t id)
{
    uint32_t kinds =
        myco_node_meta_of(myco_swim_get(controller->options.swim, id)).missing_policies;
    for (int kind = 0; kinds >> kind; kind++)
        if (kinds >> kind & 1 && myco_state_policy(controller->options.state, kind)) return kind;
    return -1;
}
