/* See error_message.h. */
#include "platform/windows/error_message.h"

#include <stdio.h>

#include "platform/windows/wide.h"

bool myco__os_fail(
    char *message, size_t size, unsigned long code, const char *operation, const char *object)
{
    wchar_t wide[256];
    char reason[3 * ARRAYSIZE(wide)] = "";
    DWORD length = FormatMessageW(
        FORMAT_MESSAGE_FROM_SYSTEM | FORMAT_MESSAGE_IGNORE_INSERTS | FORMAT_MESSAGE_MAX_WIDTH_MASK,
        NULL, code, 0, wide, ARRAYSIZE(wide), NULL);
    while (length > 0 && wcschr(L" .\r\n", wide[length - 1])) length--;
    wide[length] = L'\0';
    /* `reason` has room for any text of `wide`. */
    (void)myco__os_from_wide(wide, reason, sizeof reason);
    snprintf(message, size, "cannot %s %s: %s (error %lu)", operation, object, reason, code);
    return false;
}
