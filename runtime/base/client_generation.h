/* A client node has no data directory, so it has a new ID at each start, and no starts to count.
 * Its generation is a constant that no other node reaches. Gossip, handshakes and Raft commands all
 * carry their sender's generation, so each of them identifies a client node without a lookup. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define MYCO_CLIENT_GENERATION (UINT64_C(1) << 32 | 1)

static inline bool myco_generation_is_client(uint64_t generation)
{
    return generation == MYCO_CLIENT_GENERATION;
}
