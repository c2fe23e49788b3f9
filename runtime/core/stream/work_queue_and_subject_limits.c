/* Removes individual messages that a stream's options no longer retain.
 *
 * With keep=queue, an acknowledgement removes its message. The removal enters the log before the
 * group's state does (core_group_save()), so no failover leaves an acknowledged message behind.
 *
 * With keep=interest or per_subject, an event such as an acknowledgement adds the offset to a list
 * of messages to check for removal. A new primary, or a change of options, checks all messages. */
#include "core/stream/delete_and_purge.h"
#include "core/stream/stream_internal.h"
#include "core/stream/subject_index_build.h"
#include "stream/consumer_group.h"
#include "stream/subject_index.h"

void core_release_queue_unneeded(struct core_partition *partition, uint64_t first, uint64_t last)
{
    if (!partition->release.keeps_by_interest || first > last) return;
    myco_offsets_add(&partition->release.to_review, first, last, NULL);
    core_partition_schedule_pending_work(partition);
}

void core_release_message_on_ack(struct core_partition *partition, uint64_t offset)
{
    const struct myco_septum_options *options = core_partition_options(partition);
    if (!options || !myco_offsets_has(&partition->live, offset)) return;
    if (options->retention == MYCO_KEEP_QUEUE)
        myco_offsets_add(&partition->release.acknowledged, offset, offset, NULL);
    core_release_queue_unneeded(partition, offset, offset);
}

static bool is_needed_by_group(
    const struct core_partition *partition, uint64_t offset, struct myco_slice subject)
{
    if (partition->has_corrupt_group) return true;
    MYCO_LIST_EACH (item, &partition->groups) {
        const struct myco_group *group = MYCO_CONTAINER(item, struct core_group, link)->state;
        if (myco_group_needs_message(group, offset) &&
            myco_filter_matches(myco_str(myco_group_options(group)->filter), subject))
            return true;
    }
    return false;
}

static bool passes_retention_rules(const struct core_partition *partition, uint64_t offset)
{
    const struct myco_indexed_subject *subject =
        myco_subject_index_at(core_index_get(partition), offset);
    uint64_t subject_limit = partition->release.per_subject;
    if (!subject) return true;
    const struct myco_offsets *offsets = &subject->offsets;
    if (subject_limit && offsets->count > subject_limit &&
        myco_offsets_count(offsets, 1, offset) <= offsets->count - subject_limit)
        return false;
    return !partition->release.keeps_by_interest ||
           is_needed_by_group(partition, offset, subject->name);
}

/* Adds one batch of removable `candidates` to `victims`. Returns the last offset examined. */
static uint64_t collect_removals(const struct core_partition *partition,
    const struct myco_offsets *candidates, bool needs_review, struct myco_offsets *victims)
{
    uint64_t last_examined = 0, last_removable = partition->last;
    for (unsigned budget = CORE_REMOVAL_BATCH_MAX; budget; budget--) {
        uint64_t offset = myco_offsets_next(candidates, last_examined + 1);
        if (offset) offset = myco_offsets_next(&partition->live, offset);
        if (!offset || offset > last_removable) return last_removable;
        last_examined = offset;
        if (!myco_offsets_has(candidates, offset) ||
            (needs_review && passes_retention_rules(partition, offset)))
            continue;
        if (!victims->count) last_removable = core_last_removable_offset(partition, offset);
        core_removal_add_message(partition, victims, offset);
    }
    return last_examined;
}

/* Removes a batch of the `candidates` messages. If the log is full, a later call retries them. */
static void remove_candidates(
    struct core_partition *partition, struct myco_offsets *candidates, bool needs_review)
{
    struct myco_offsets victims = {0};
    uint64_t last_examined = collect_removals(partition, candidates, needs_review, &victims);
    if (!victims.count || core_partition_remove(partition, &victims, NULL, NULL, 0) == 0) {
        myco_offsets_remove(candidates, 1, last_examined);
        if (last_examined < partition->last) core_partition_schedule_pending_work(partition);
    }
    myco_offsets_free(&victims);
}

static bool options_changed(
    const struct core_release *release, const struct myco_septum_options *options)
{
    return release->per_subject != options->per_subject_max ||
           release->keeps_by_interest != (options->retention == MYCO_KEEP_INTEREST);
}

bool core_release_has_work(
    const struct core_partition *partition, const struct myco_septum_options *options)
{
    const struct core_release *release = &partition->release;
    return release->acknowledged.count || release->to_review.count ||
           options_changed(release, options);
}

void core_release_run(struct core_partition *partition, const struct myco_septum_options *options)
{
    struct core_release *release = &partition->release;
    if (options_changed(release, options)) {
        release->per_subject = options->per_subject_max;
        release->keeps_by_interest = options->retention == MYCO_KEEP_INTEREST;
        myco_offsets_add(&release->to_review, partition->first, partition->next - 1, NULL);
    }
    if (release->acknowledged.count) remove_candidates(partition, &release->acknowledged, false);
    if (release->to_review.count && partition->pending_removals.count < CORE_REMOVAL_BATCH_MAX &&
        core_index_ensure_built(partition) == 0)
        remove_candidates(partition, &release->to_review, true);
}

void core_message_retention_reset(struct core_partition *partition)
{
    myco_offsets_free(&partition->release.acknowledged);
    myco_offsets_free(&partition->release.to_review);
    myco_offsets_free(&partition->pending_removals);
    partition->release = (struct core_release){0};
}
