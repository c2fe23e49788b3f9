/* The calls of the C API that scripts/bench/cost measures. */
#ifndef MYCO_SCRIPTS_C_OPERATIONS_H
#define MYCO_SCRIPTS_C_OPERATIONS_H

#include "mycorrizal.h"

/* Opens the septa and streams that probe.lua has filled with `size` items each. */
void c_operations_open(struct myco *node, unsigned size);
/* Runs a step of c.txt, and exits if the step fails. */
void c_operations_run(const char *name);

#endif
