/* The check of the overlay. See base/invariants.h. */
#ifndef MYCO_ROUTE_INVARIANTS_H
#define MYCO_ROUTE_INVARIANTS_H

#include "base/invariants.h"

struct myco_route;

void myco_route_check_invariants(const struct myco_route *route);

#endif
