/* A disk that stores nothing, for client nodes. Every write succeeds, and no file ever exists. */
#pragma once

#include "env/disk.h"
#include "env/env.h"

struct myco_disk *myco_null_disk_new(struct myco_env *env);
void myco_null_disk_free(struct myco_disk *disk); /* First runs the callbacks that are due. */
