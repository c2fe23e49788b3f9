/* Describes errors of Windows that have no errno value. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#include "platform/optional_result.h"

/* Writes "cannot OPERATION OBJECT: REASON" for an error code of Windows. Returns false. */
MYCO_OPTIONAL_RESULT bool myco__os_fail(
    char *message, size_t size, unsigned long code, const char *operation, const char *object);
