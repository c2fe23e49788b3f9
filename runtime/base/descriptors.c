/* See descriptors.h. */
#include "base/descriptors.h"

#include "base/err.h"
#include "platform/descriptors.h"
#include "platform/uv_errno.h"

#define RESERVE_MAX 256

static uint64_t own_shortage_count;
static uint64_t *shortage_counter = &own_shortage_count; /* atomic */

int myco_descriptors_check_free(struct myco_err *err)
{
    if (myco_os_has_descriptors_for_loop()) return 0;
    return myco_err(err, MYCO_EMFILE, "cannot start: %s", myco_strerror(MYCO_EMFILE));
}

int myco_descriptors_ensure_standard(struct myco_err *err)
{
    int rc = myco_os_open_standard_descriptors();
    if (rc == 0) return myco_descriptors_check_free(err);
    return myco_err_sys(err, myco_os_errno_from_uv(rc),
        "cannot open /dev/null to replace a closed standard file descriptor");
}

/* Returns the lowest descriptor that is not available for `use`. */
static uint64_t budget_end(uint64_t limit, enum myco_descriptor_use use)
{
    uint64_t reserve = limit / 2 < RESERVE_MAX ? limit / 2 : RESERVE_MAX;
    return limit - reserve * use / 8;
}

bool myco_descriptors_admit(intptr_t fd, enum myco_descriptor_use use)
{
    if ((uint64_t)fd < budget_end(myco_os_raise_descriptor_limit(0), use)) return true;
    myco_descriptors_count_shortage();
    return false;
}

unsigned myco_descriptors_raise_limit(unsigned clients)
{
    uint64_t end = budget_end(myco_os_raise_descriptor_limit(clients), MYCO_DESCRIPTOR_CLIENT);
    return end < clients ? (unsigned)end : clients;
}

void myco_descriptors_count_shortage(void)
{
    __atomic_fetch_add(myco_descriptors_shortage_counter(), 1, __ATOMIC_RELAXED);
}

uint64_t *myco_descriptors_shortage_counter(void)
{
    return __atomic_load_n(&shortage_counter, __ATOMIC_RELAXED);
}

void myco_descriptors_use_shortage_counter(uint64_t *counter)
{
    __atomic_store_n(&shortage_counter, counter, __ATOMIC_RELAXED);
}

bool myco_connection_pool_may_keep_fd(intptr_t fd, size_t count)
{
    uint64_t limit = myco_os_raise_descriptor_limit(0);
    return count < limit / 16 && (uint64_t)fd < limit / 2;
}
