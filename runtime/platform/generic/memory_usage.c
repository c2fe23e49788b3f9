/* The memory usage and limits of platform/memory.h, as far as libuv reports them. */
#include <uv.h>
#if defined(__APPLE__)
#include <mach/mach.h>
#include <malloc/malloc.h>
#elif defined(__GLIBC__)
#include <malloc.h>
#endif

#include "platform/memory.h"

uint64_t myco_os_available_memory(void)
{
    uint64_t total = uv_get_total_memory(), limit = uv_get_constrained_memory();
    return limit && limit < total ? limit : total;
}

bool myco_memory_measure(uint64_t limit, struct myco_memory_usage *usage)
{
#if defined(__APPLE__) /* Unlike the resident size, the footprint includes compressed pages. */
    task_vm_info_data_t info;
    mach_msg_type_number_t count = TASK_VM_INFO_COUNT;
    if (task_info(mach_task_self(), TASK_VM_INFO, (task_info_t)&info, &count)) return false;
    uint64_t used = info.phys_footprint;
#else
    size_t used;
    if (uv_resident_set_memory(&used)) return false;
#endif
    *usage = (struct myco_memory_usage){used, limit, "--memory"};
    return true;
}

void myco_memory_trim(void)
{
#if defined(__APPLE__)
    malloc_zone_pressure_relief(NULL, 0);
#elif defined(__GLIBC__)
    malloc_trim(0);
#endif
}
