/* Linked into every native module to share the library's state with it. See base/module_init.h. */
#include "base/module_init.h"

#include "base/descriptors.h"
#include "platform/thread.h"

void myco_module_init(const struct myco_allocator *allocator)
{
    static myco_mutex mutex = MYCO_MUTEX_INIT;
    myco_mutex_lock(&mutex);
    /* Each Lua state calls this function. Calls after the first get MYCO_EBUSY, which is fine. */
    (void)myco_set_allocator(allocator);
    myco_mutex_unlock(&mutex);
}

void myco_module_set_shortage_counter(uint64_t *counter)
{
    myco_descriptors_use_shortage_counter(counter);
}
