/* Each connection uses a file descriptor, and a node without free descriptors cannot write its
 * journal. So a listener raises the process's limit, and caps its connections below that limit. */
#pragma once

#include "platform/descriptors.h"

#define LISTENER_RESERVED_FILES 256

/* Raises the open-file limit by up to `connections`. Returns how many connections to allow. */
static inline unsigned listener_raise_fd_limit(unsigned connections)
{
    uint64_t files = myco_os_raise_descriptor_limit(connections);
    uint64_t available =
        files / 2 > LISTENER_RESERVED_FILES ? files - LISTENER_RESERVED_FILES : files / 2;
    return available < connections ? (unsigned)available : connections;
}
