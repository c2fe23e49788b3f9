/* Finds the files that were installed with the library, wherever the installation was moved. */
#pragma once

#include <stdbool.h>

#include "platform/path.h"

#define MYCO_INSTALLED_PATH_MAX MYCO_OS_PATH_MAX

/* Writes PREFIX/`name` to `path`, for the first prefix under which that path, followed by `probe`,
 * is readable. The prefixes are that of the program, that of the calling library or module, the
 * one given to CMake, and /usr (not on Windows). Returns false if there is no such prefix. Blocking. */
bool myco_installed_path(const char *name, const char *probe, char path[MYCO_INSTALLED_PATH_MAX]);
