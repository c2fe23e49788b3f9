/* The check of the membership protocol. See base/invariants.h. */
#ifndef MYCO_GOSSIP_INVARIANTS_H
#define MYCO_GOSSIP_INVARIANTS_H

#include "base/invariants.h"

struct myco_swim;

void myco_swim_check_invariants(const struct myco_swim *swim);

#endif
