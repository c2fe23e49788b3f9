/* Converts between the platform layer's conventions (UTF-8, errno) and those of Windows. */
#pragma once

#include <windows.h>

#include "platform/path.h"

#define MYCO__WIDE_PATH_MAX (MYCO_OS_PATH_MAX + 8) /* leaves space for the prefix \\?\UNC */

/* All of these return 0 or a negated errno value. */

int myco__os_last_error(void);
/* The sizes count characters, including the terminator. */
int myco__os_to_wide(const char *text, wchar_t *wide, size_t size);
int myco__os_from_wide(const wchar_t *wide, char *text, size_t size);
/* Makes `path` absolute, and adds the prefix \\?\, which lifts the limit of 260 characters. */
int myco__os_wide_path(const char *path, wchar_t wide[MYCO__WIDE_PATH_MAX]);
/* Removes that prefix, and uses '/' as the separator. */
int myco__os_from_wide_path(const wchar_t *wide, char path[MYCO_OS_PATH_MAX]);
