/* The error of a background Parquet operation: a code and a message, as Lua receives them. */
#pragma once

#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>

#include "platform/optional_result.h"
#include "platform/text.h"

struct pq_failure {
    const char *code; /* NULL if nothing has failed */
    char message[1024];
};

/* Records the first error. Always returns false. */
MYCO_OPTIONAL_RESULT MYCO_PRINTF(3, 4) static inline bool pq_fail(
    struct pq_failure *failure, const char *code, const char *format, ...)
{
    if (failure->code) return false;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(failure->message, sizeof failure->message, format, arguments);
    va_end(arguments);
    failure->code = code;
    return false;
}
