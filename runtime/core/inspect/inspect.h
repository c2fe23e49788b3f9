/* The status documents of myco_core_write_status_topic() that have their own files. Each packs one
 * value. */
#pragma once

#include "core/common/context.h"

/* inspect/inspect_consensus.c */
void inspect_voters(struct myco_core *core, struct msgpack_packer *pack);
void inspect_member_role_counts(struct myco_core *core, struct msgpack_packer *pack);
void inspect_cluster_events(struct myco_core *core, struct msgpack_packer *pack);
/* inspect/inspect_health.c */
void inspect_health(struct myco_core *core, struct msgpack_packer *pack);
void inspect_locks(struct myco_core *core, struct msgpack_packer *pack);
/* Implemented in inspect/inspect_topology.c. */
void inspect_topology(struct myco_core *core, struct msgpack_packer *pack);
void inspect_features(struct myco_core *core, struct msgpack_packer *pack);
void inspect_feature_names(struct msgpack_packer *pack, struct myco_features features);
