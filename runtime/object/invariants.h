/* The check of the manifest chain. See base/invariants.h. */
#ifndef MYCO_OBJECT_INVARIANTS_H
#define MYCO_OBJECT_INVARIANTS_H

#include "base/invariants.h"

struct myco_chain;

void myco_chain_check_invariants(const struct myco_chain *chain);

#endif
