/* See descriptors.h. Windows has no fork(), and no limit on handles that a process could reach.
 * Its C runtime reserves the three standard descriptors even if they have no handle. */
#include "platform/descriptors.h"

int myco_os_open_standard_descriptors(void)
{
    return 0;
}

bool myco_os_has_descriptors_for_loop(void)
{
    return true;
}

uint64_t myco_os_raise_descriptor_limit(unsigned increase)
{
    (void)increase;
    return MYCO_OS_DESCRIPTORS_UNLIMITED;
}

void myco_os_close_on_fork(intptr_t descriptor)
{
    (void)descriptor;
}

void myco_os_handle_forks(void (*in_child)(void))
{
    (void)in_child;
}
