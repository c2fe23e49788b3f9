/* Fails each allocation that only a cluster of three nodes makes. See sweep.h. */
#include "sweep.h"

int main(int argc, char **argv)
{
    const struct sweep_options options = {.fails_allocations = true, .node_count = 3};
    return sweep_main(&options, argc, argv);
}
