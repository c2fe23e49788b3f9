/* Fails each allocation of one node. See sweep.h. */
#include "sweep.h"

int main(int argc, char **argv)
{
    const struct sweep_options options = {.fails_allocations = true, .node_count = 1};
    return sweep_main(&options, argc, argv);
}
