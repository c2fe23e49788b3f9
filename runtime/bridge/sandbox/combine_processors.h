/* Combines the entry processors of several files into one policy, which every release can run. */
#pragma once

#include "base/buf.h"

/* Appends to `out` the policy `active` with the file `name` added or replaced. `active` may be
 * empty. If it is not a combined policy yet, it becomes the file `active_name`. */
void myco__combine_processors(struct myco_buf *out, const char *active_name,
    struct myco_slice active, const char *name, struct myco_slice source);
/* Returns the number of files in a combined policy, or 0 for any other policy. */
unsigned myco__combined_file_count(struct myco_slice policy);
