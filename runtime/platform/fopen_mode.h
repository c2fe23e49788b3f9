/* Converts a mode of fopen() to the flags of file.h, for the implementations of myco_os_fopen(). */
#pragma once

#include <string.h>

#include "platform/file.h"

static inline int myco__os_mode_flags(const char *mode)
{
    int flags = mode[0] == 'r' ? MYCO_OS_READ : MYCO_OS_WRITE | MYCO_OS_CREATE;
    if (mode[0] == 'w') flags |= MYCO_OS_TRUNCATE;
    if (mode[0] == 'a') flags |= MYCO_OS_APPEND;
    return strchr(mode, '+') ? flags | MYCO_OS_READ | MYCO_OS_WRITE : flags;
}
