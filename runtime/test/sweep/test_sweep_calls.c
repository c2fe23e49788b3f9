/* Fails each system call of one node. See sweep.h. */
#include "sweep.h"

int main(int argc, char **argv)
{
    const struct sweep_options options = {.fails_allocations = false, .node_count = 1};
    return sweep_main(&options, argc, argv);
}
