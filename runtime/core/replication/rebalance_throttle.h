/* Paces the transfers of tables to joining members. See rebalance_throttle.c. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct core_replica;
struct myco_full_sync_status;
struct myco_core;

void core_moves_open(struct myco_core *core);
void core_moves_close(struct myco_core *core);
/* Returns how many bytes of its table the shard may send to a joining replica now. */
size_t core_move_allowance_bytes(void *replica);
void core_transfer_on_lag(const struct myco_full_sync_status *move, void *replica);
void core_move_release_slot(struct core_replica *replica); /* Stops counting it as transferring. */
