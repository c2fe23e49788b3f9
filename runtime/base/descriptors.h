/* The file descriptors that the process needs to start, and the budget of its connections.
 *
 * The system allocates the lowest free descriptor. So the budget needs no count of connections: a
 * connection is rejected if its descriptor is among the highest, which stay free for more important
 * uses. That holds for all listeners and nodes of the process together, and takes into account the
 * descriptors that the host has open.
 *
 *      0                                   limit - 256      -192     -96     -64    limit
 *      | clients ...............................|
 *      | the admin port .......................................|
 *      | peers .........................................................|
 *      | the admin socket ......................................................|
 *      | files and outgoing connections ................................................|
 *
 * Under a limit of less than 512, the reserve is half of the limit, in the same proportions. */
#pragma once

#include "mycorrizal.h"

/* Opens /dev/null in place of a closed stdin, stdout or stderr. Otherwise, a socket or data file
 * would get that number: libuv aborts when it closes one, and the host's output would go into the
 * file. Fails with MYCO_EMFILE if too few descriptors are free for an event loop, which would also
 * make libuv abort. */
int myco_descriptors_ensure_standard(struct myco_err *err);

/* Fails with MYCO_EMFILE if almost no descriptors are free. Only start-up reports this code. A
 * running node reports MYCO_EUNAVAILABLE, which its callers retry, and which older peers
 * understand. */
int myco_descriptors_check_free(struct myco_err *err);

/* What a connection is for. The value is the eighths of the reserve that it must leave free. */
enum myco_descriptor_use {
    MYCO_DESCRIPTOR_CLIENT = 8,
    MYCO_DESCRIPTOR_ADMIN_PORT = 6,
    MYCO_DESCRIPTOR_PEER = 3,
    MYCO_DESCRIPTOR_ADMIN_SOCKET = 2,
};

/* Returns whether an accepted connection fits the budget. If not, this counts a shortage, and the
 * caller must close the connection immediately. Any thread may call this. */
bool myco_descriptors_admit(intptr_t fd, enum myco_descriptor_use use);

/* Raises the process's limit by up to `clients`. Returns how many of them can fit the budget. */
unsigned myco_descriptors_raise_limit(unsigned clients);

/* The process has one atomic counter of shortages, which each node reports. A native module has
 * its own copy of this code, and is given the library's counter (base/module_init.h). */
void myco_descriptors_count_shortage(void);
uint64_t *myco_descriptors_shortage_counter(void);
void myco_descriptors_use_shortage_counter(uint64_t *counter);

/* Returns whether a pool that holds `count` optional connections may add `fd`. A pool may use 1/16
 * of the process's descriptor limit, but may not grow once half of the limit is in use. */
bool myco_connection_pool_may_keep_fd(intptr_t fd, size_t count);
