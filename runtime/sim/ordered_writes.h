/* Checks that writes happen once and in order, and that EUNKNOWN only follows a timeout. */
#pragma once

#include "sim/world.h"

/* A write's deadline on its node's clock. It is 0 if the write may fail with EUNKNOWN earlier. */
struct sim_deadline {
    const struct sim_node *node;
    uint64_t at_ns;
};

/* Call it before a write to a durable septum or a stream starts. */
struct sim_deadline sim_deadline_of(const struct sim_node *node, unsigned timeout_ms);
/* Fails the run if the write has given up on its outcome before its deadline. */
void sim_check_outcome_is_known(struct sim_deadline deadline, const struct myco_result *result);

extern const struct sim_actor_hooks sim_ordered_writes_actor;
