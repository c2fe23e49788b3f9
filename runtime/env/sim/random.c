/* The simulator's random numbers: xoshiro256** (Blackman and Vigna, 2018), seeded by splitmix64.
 * Each purpose has its own stream, so an extra draw by the network does not affect the disks. */
#include "base/wide_multiply.h"
#include "env/sim/private.h"

static uint64_t splitmix64(uint64_t *state)
{
    uint64_t mixed = *state += 0x9e3779b97f4a7c15;
    mixed = (mixed ^ (mixed >> 30)) * 0xbf58476d1ce4e5b9;
    mixed = (mixed ^ (mixed >> 27)) * 0x94d049bb133111eb;
    return mixed ^ (mixed >> 31);
}

static uint64_t rotate_left(uint64_t value, int bits)
{
    return value << bits | value >> (64 - bits);
}

void myco_sim_random_init(struct myco_sim_random *random, uint64_t seed, uint64_t stream)
{
    uint64_t state = seed;
    state = splitmix64(&state) ^ stream * 0xd1342543de82ef95;
    for (int i = 0; i < 4; i++) random->state[i] = splitmix64(&state);
}

uint64_t myco_sim_random_u64(struct myco_sim_random *random)
{
    uint64_t *state = random->state;
    uint64_t result = rotate_left(state[1] * 5, 7) * 9, shifted = state[1] << 17;
    state[2] ^= state[0];
    state[3] ^= state[1];
    state[1] ^= state[2];
    state[0] ^= state[3];
    state[2] ^= shifted;
    state[3] = rotate_left(state[3], 45);
    return result;
}

/* Multiplies instead of using rejection sampling. The bias, below bound / 2^64, is negligible. */
uint64_t myco_sim_random_below(struct myco_sim_random *random, uint64_t bound)
{
    return bound == 0 ? 0 : myco_multiply_high(myco_sim_random_u64(random), bound);
}

uint64_t myco_sim_random_between(struct myco_sim_random *random, uint64_t low, uint64_t high)
{
    return high <= low ? low : low + myco_sim_random_below(random, high - low + 1);
}

bool myco_sim_random_chance(struct myco_sim_random *random, uint32_t ppm)
{
    return ppm > 0 && myco_sim_random_below(random, 1000000) < ppm;
}
