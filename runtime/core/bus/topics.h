/* Compares the result of a topics policy with the cluster's streams. */
#ifndef MYCO_CORE_BUS_TOPICS_H
#define MYCO_CORE_BUS_TOPICS_H

#include "core/core.h"

struct msgpack_packer;
struct myco_state;

/* Writes the policy's input. */
void core_topics_world(const struct myco_state *state, struct myco_buf *world);
/* Fails with the reason if the cluster cannot apply a validated result. */
int core_topics_check(struct myco_core *core, const struct myco_buf *answer, struct myco_err *err);
/* The topic `topics_policy`: {pending = the first difference from the active policy}, or {}. */
void core_topics_pack(struct myco_core *core, struct msgpack_packer *pack);

#endif
