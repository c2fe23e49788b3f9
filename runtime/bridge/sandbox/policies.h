/* Stores the active policy of each kind, and implements the interface in consensus/state/policy.h.
 * Policies run in a sandbox (sandbox.h) without I/O, clock or randomness, and with limits on
 * instructions and memory. Evaluation is deterministic: pairs() is ordered, and sorting is
 * stable. */
#pragma once

#include "base/log.h"
#include "consensus/state/policy.h"

struct myco_policies;
/* Loads the default policy of every kind. Lua files in the directory `override` take precedence.
 * If `override` is NULL, no defaults are loaded. */
int myco_policies_new(const char *override, struct myco_log *log, struct myco_policies **policies,
    struct myco_err *err);
/* Enables the CPU time limit and background evaluation. The deterministic simulator omits this. */
void myco_policies_use_cpu_clock(struct myco_policies *policies);
void myco_policies_free(struct myco_policies *policies);
struct myco_policy_engine myco_policies_engine(struct myco_policies *policies);
