/* The inspect component's handlers for the core's events (core/common/subsystem.h). */
#include "core/common/subsystem.h"

#include "core/common/event_log.h"
#include "core/inspect/event_sources.h"
#include "core/inspect/inspect_internal.h"

static void open_component(struct myco_core *core)
{
    core->inspect = myco_alloc(sizeof *core->inspect);
    myco_list_init(&core->inspect->subject_traces);
    core->event_log = event_log_new(core->env, core->options.events_max);
    core->inspect->observed = myco_alloc(sizeof *core->inspect->observed);
}

static void take_event_log(struct myco_core *core, struct myco_core *old)
{
    struct myco_event_log *unused = core->event_log;
    core->event_log = old->event_log;
    old->event_log = unused;
}

static void free_component(struct myco_core *core)
{
    myco_map_free_with_values(&core->inspect->observed->elections);
    myco_map_free_with_values(&core->inspect->observed->septa);
    myco_free(core->inspect->observed);
    event_log_free(core->event_log);
    myco_free(core->inspect);
}

const struct core_component core_inspect_component = {.open = open_component,
    .after_tick = events_tick,
    .on_gossip_member = events_on_member,
    .on_lease = events_on_lease,
    .on_election = events_on_election,
    .on_septum = events_on_septum_changed,
    .on_policy = events_on_policy,
    .on_features = events_on_features,
    .take_handles = take_event_log,
    .close = core_subject_traces_close,
    .free = free_component};
