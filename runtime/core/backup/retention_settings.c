/* Combines all septa's retention rules into the settings that decide which backup manifests are
 * kept. It runs only when a septum or the policy changes, to avoid running Lua per object. */
#include "base/array.h"
#include "core/backup/maintenance.h"

#define MINUTE_MS UINT64_C(60000)
/* Manifest format 1 repeats every object awaiting deletion in every manifest, which makes a long
 * history costly. While it is in use, tiered retention keeps restore points only this long. */
#define FORMAT_1_RETAIN_MS (10 * MINUTE_MS)

static uint64_t clamp(uint64_t value, uint64_t low, uint64_t high)
{
    return value < low ? low : value > high ? high : value;
}

static uint64_t effective_retention_ms(
    const struct core_backup *backup, const struct backup_plan *plan)
{
    uint64_t previous_ms = myco_chain_retention_ms(backup->uploads->chain, plan->septum);
    if ((plan->uses_fallback_defaults || plan->must_keep_history) && previous_ms > plan->retain_ms)
        return previous_ms;
    if (plan->rule_count && !myco_chain_is_incremental(backup->uploads->chain))
        return clamp(plan->retain_ms, 0, FORMAT_1_RETAIN_MS);
    return plan->retain_ms;
}

/* Returns the shortest interval between restore points of age `age_ms` that any septum requires, or
 * UINT64_MAX if no septum is retained that long. */
static uint64_t thinning_interval_at(const struct core_backup *backup, uint64_t age_ms)
{
    uint64_t shortest_ms = UINT64_MAX;
    for (uint32_t i = 0; i < backup->upload_plan_count; i++) {
        const struct backup_plan *plan = &backup->plans[i];
        uint64_t every_ms = 0;
        if (plan->must_keep_history) return age_ms ? UINT64_MAX : 0; /* Keep all restore points. */
        for (uint32_t s = 0; s < plan->rule_count && plan->thinning[s].after_ms <= age_ms; s++)
            every_ms = plan->thinning[s].every_ms;
        if (age_ms < plan->retain_ms && every_ms < shortest_ms) shortest_ms = every_ms;
    }
    return shortest_ms;
}

/* Returns the next age above `age_ms` at which any septum's retention changes, or UINT64_MAX. */
static uint64_t next_retention_change_age_ms(const struct core_backup *backup, uint64_t age_ms)
{
    uint64_t next_ms = UINT64_MAX;
    for (uint32_t i = 0; i < backup->upload_plan_count; i++) {
        const struct backup_plan *plan = &backup->plans[i];
        for (uint32_t s = 0; s <= plan->rule_count; s++) {
            uint64_t at_ms = s < plan->rule_count ? plan->thinning[s].after_ms : plan->retain_ms;
            if (at_ms > age_ms && at_ms < next_ms) next_ms = at_ms;
        }
    }
    return next_ms;
}

/* Merges all backup plans' rules for thinning restore points. Returns their shortest interval. */
static uint64_t set_retention_thinning_rules(struct core_backup *backup)
{
    struct myco_thinning_rule *thinning_rules = NULL;
    size_t step_count = 0;
    uint64_t shortest_ms = UINT64_MAX, every_ms;
    for (uint64_t age_ms = 0; (every_ms = thinning_interval_at(backup, age_ms)) != UINT64_MAX;
         age_ms = next_retention_change_age_ms(backup, age_ms)) {
        MYCO_ARRAY_APPEND(
            thinning_rules, step_count, (struct myco_thinning_rule){age_ms, every_ms});
        if (every_ms && every_ms < shortest_ms) shortest_ms = every_ms;
    }
    myco_chain_set_history_thinning_rules(backup->uploads->chain, thinning_rules, step_count);
    myco_free(thinning_rules);
    return shortest_ms;
}

void backup_update_retention(struct core_backup *backup)
{
    struct backup_maintenance_state *maintenance = backup->maintenance;
    uint64_t shortest_ms = UINT64_MAX, longest_ms = 0;
    if (!myco_chain_is_incremental(backup->uploads->chain) &&
        myco_state_feature(backup->core->state, MYCO_FEATURE_BACKUP_HISTORY)) {
        myco_chain_set_incremental(backup->uploads->chain);
        maintenance->is_retention_set = false;
    }
    if (maintenance->is_retention_set || backup->are_plans_stale) return;
    maintenance->is_retention_set = true;
    for (uint32_t i = 0; i < backup->upload_plan_count; i++) {
        uint64_t retain_ms = effective_retention_ms(backup, &backup->plans[i]);
        backup->manifest_dirty |=
            retain_ms != myco_chain_retention_ms(backup->uploads->chain, backup->plans[i].septum);
        myco_chain_set_retention(backup->uploads->chain, backup->plans[i].septum, retain_ms);
        if (retain_ms < shortest_ms) shortest_ms = retain_ms;
        if (retain_ms > longest_ms) longest_ms = retain_ms;
    }
    /* Write full manifests often enough for thinning the history, which keeps only those. An
     * incremental manifest expires with the full one that it builds on. */
    uint64_t checkpoint_interval_ms = set_retention_thinning_rules(backup);
    if (backup->upload_plan_count && longest_ms < checkpoint_interval_ms)
        checkpoint_interval_ms = longest_ms;
    maintenance->checkpoint_every_ms = clamp(checkpoint_interval_ms, 5000, 10 * MINUTE_MS);
    maintenance->expiry_every_ms = clamp(shortest_ms / 2, 5000, 60 * MINUTE_MS);
}
