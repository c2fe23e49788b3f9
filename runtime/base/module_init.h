/* A native module is linked with its own copies of the library's stateless code, and of mem.c.
 * Memory passes between the library and its modules, so all of them must use the same allocator. */
#pragma once

#include "mycorrizal.h"

/* Returns the allocator that myco_set_allocator() installed, or NULL for the C library's. */
const struct myco_allocator *myco_host_allocator(void);

/* Every module of this project exports this function (modules/module_init.c). The library calls it
 * with its host allocator, if there is one, before it calls anything else in the module. */
MYCO_API void myco_module_init(const struct myco_allocator *allocator);

/* Also exported by every module, and called with myco_descriptors_shortage_counter(). */
MYCO_API void myco_module_set_shortage_counter(uint64_t *counter);
