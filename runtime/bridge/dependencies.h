/* Checks that the host's libraries do not conflict with ours (base/library_conflict.h). */
#pragma once

#include "mycorrizal.h"

/* Fails with MYCO_ENOTSUP on a conflict. Call it before any function of a dependency. May be called
 * from any thread. */
int myco_dependencies_check(bool uses_lua, struct myco_err *err);
