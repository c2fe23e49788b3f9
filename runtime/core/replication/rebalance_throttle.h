/* Background work of replicas, done in small steps: transfers of tables to joining members
 * (rebalance_throttle.c), and snapshots for the journal (journal_snapshot_writer.c). */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct core_replica;
struct myco_full_sync_status;
struct myco_core;

void core_moves_open(struct myco_core *core);
void core_moves_close(struct myco_core *core);
void core_moves_invalidate_policy(
    struct myco_core *core); /* Call after a change of policy or septa. */
/* Returns how many bytes of its table the shard may send to a joining replica now. */
size_t core_move_allowance_bytes(void *replica);
void core_transfer_on_lag(const struct myco_full_sync_status *move, void *replica);
void core_move_release_slot(struct core_replica *replica); /* Stops counting it as transferring. */

void core_snapshots_open(struct myco_core *core);
void core_snapshots_close(struct myco_core *core);
bool core_snapshot_is_due(const struct core_replica *replica);
void core_snapshot_cancel(struct core_replica *replica);
