/* Septum handles for code that acts for users. Implemented in node/api/septa.c. */
#pragma once

#include "mycorrizal.h"

/* Returns a handle for the same septum that is bound to the name with which `septum` was opened.
 * While the septum has another name, its operations fail and its watches end, with MYCO_ECLOSED. */
struct myco_septum *myco__bound_septum(const struct myco_septum *septum);
