/* The part of the replicated state that concerns backups (feature store_identity). */
#pragma once

#include "base/buf.h"
#include "consensus/state/septum.h"

/* Which object store belongs to the cluster. See core/object_store/same_store_proof.h. */
struct myco_store_ownership_record {
    /* The incarnation in which the cluster marked the store as its own, or 0 if it has none. */
    uint64_t bound_incarnation;
    /* The incarnation in which `pulse backup claim` last ran and began a new backup, or 0. */
    uint64_t claimed_incarnation;
    bool is_detached; /* An operator detached the store; only `backup claim` attaches one. */
};

enum myco_store_action { MYCO_STORE_BIND, MYCO_STORE_CLAIM, MYCO_STORE_RELEASE };
void myco_command_store(struct myco_buf *out, enum myco_store_action action, uint64_t incarnation);

/* The backup from which a single septum is restored. */
struct myco_septum_restore_source {
    uint64_t septum; /* The septum's ID in the manifest. 0: it is not restored from a backup. */
    uint64_t epoch, sequence; /* These identify the manifest. */
};

/* Creates a septum whose shards are loaded from `source`. `replaced_id` is the ID of the existing
 * septum with this name, which is deleted, or 0 if there is none. */
void myco_command_septum_restore(struct myco_buf *out, const char *name,
    const struct myco_septum_options *options, const struct myco_septum_restore_source *source,
    uint64_t replaced_id);

struct myco_state;
/* Returns a new state with the septa and policies of a manifest's definitions. The caller frees
 * it. */
struct myco_state *myco_state_from_definitions(struct myco_slice definitions);
