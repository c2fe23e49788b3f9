/* Finds the keys that this node serves most often, by sampling into a bounded table. */
#pragma once

#include "mycorrizal.h"

struct myco_core;
struct core_replica;
/* Records a read or write of a key that this node has served. */
void core_hot_keys_sample(
    struct myco_core *core, uint64_t septum, uint32_t shard, struct myco_slice key);
/* Like core_hot_keys_sample(), and also counts the operation for the replica. */
void core_hot_keys_record(struct core_replica *replica, struct myco_slice key);
/* Records the keys that application threads sampled during their `read_count` direct reads. */
void core_hot_keys_add_samples(struct myco_core *core, uint64_t read_count);
struct msgpack_packer;
/* Packs [{septum, key, shard, hypha, per_second}], the hottest key first. */
void core_hot_keys_pack(struct myco_core *core, struct msgpack_packer *pack);
