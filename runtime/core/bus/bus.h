/* The interface of the bus component: publishing, requests, and the policy `topics`. */
#pragma once

#include "core/common/context.h"

struct myco_bus *core_bus_new(struct myco_core *core);
void core_inbox_cancel(struct myco_core *core, const void *caller);
void core_inbox_on_node_failed(struct myco_core *core); /* Fails all requests soon. */
void core_subscriptions_pack(struct myco_core *core, struct msgpack_packer *pack);

/* Writes the input of the policy `topics`. */
void core_topics_write_policy_input(const struct myco_state *state, struct myco_buf *input);
/* Checks that the cluster can apply a validated result of the policy `topics`. */
int core_topics_check(struct myco_core *core, const struct myco_buf *result, struct myco_err *err);
/* Packs the status of the policy `topics`: {pending = its first unapplied change}, or {}. */
void core_topics_pack_status(struct myco_core *core, struct msgpack_packer *pack);
