/* The checksum that DUMP and RESTORE share. modules/redis/formats/rdb.h describes their format. */
#pragma once

#include "redis/engine/run.h"
#include "redis/formats/rdb.h"

/* Computes rdb_crc() in steps that can yield. The result is undefined if run->status gets set. */
uint64_t redis_dump_payload_crc(struct redis_run *run, struct myco_slice bytes);
/* Appends an item's RDB record to the reply, and returns the RDB version that it needs. If the
 * target cannot hold the item, replaces the reply with "-CAUSE KEY", and returns 0.
 * A large collection is written in parts. *position is 0 before the first part and after the last. */
unsigned redis_dump_item(struct redis_call *call, const struct myco_table_item *item,
    struct rdb_target target, uint64_t *position);
