/* Patterns as Redis' clients write them: * ? [abc] [^a-z] and \ before what is meant as it stands. */
#ifndef MYCO_CORE_REDIS_GLOB_H
#define MYCO_CORE_REDIS_GLOB_H

#include "mycorrizal.h"

/* Takes at most as many steps as both are long, multiplied. */
bool redis_glob_fits(struct myco_slice pattern, struct myco_slice text);

#endif
