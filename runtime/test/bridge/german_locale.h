/* A host may use a German locale, where "a" comes before "B" and 1.5 is written as 1,5. */
#pragma once

#include <locale.h>

#include "os_kit.h"

/* Sets the program's locale, and compiles it first if the system lacks it. Returns false if neither
 * is possible. */
static inline bool use_german_locale(void)
{
#ifdef _WIN32
    return setlocale(LC_ALL, "German_Germany.1252") != NULL;
#else
    char command[256];
    snprintf(command, sizeof command, "localedef -i de_DE -f UTF-8 %s/de_DE.UTF-8 >/dev/null 2>&1",
        kit_folder());
    if (system(command) == 0) setenv("LOCPATH", kit_folder(), 1);
    return setlocale(LC_ALL, "de_DE.UTF-8") != NULL;
#endif
}
